//! An *anchor* is a directory that has a token or a quota. These name it by its inode, so they do not pass to a new directory at its path.

use crate::{Deployment, connect};
use farshore_client::internal::paths::{IMPLICIT, resolve};
use farshore_client::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::Ino;
use farshore_types::name::quoted;
use farshore_types::quota::{Amount, QuotaTarget};
use std::time::Duration;

/// A token or a quota does not wait longer for a client to connect, or for a leased directory.
const KEPT_WITHIN: Duration = Duration::from_secs(5);

/// An anchor, with what it has, as in "the token 3f2a91c0".
pub(crate) struct Anchor {
    pub ino: Ino,
    pub what: String,
    /// The path for which a token was made.
    pub first_path: Option<String>,
    /// The most that a quota allows below it.
    pub limit: Option<Amount>,
}

impl Deployment {
    pub(crate) async fn anchors(&self) -> Result<Vec<Anchor>, crate::Error> {
        let (tokens, _) = crate::token::tokens(self, None).await?;
        let of_tokens = tokens.into_iter().map(|token| Anchor {
            ino: token.grant.root,
            what: format!("the token {}", token.id),
            first_path: Some(token.subdir),
            limit: None,
        });
        let limited = self
            .quotas(None)
            .await?
            .quotas
            .into_iter()
            .filter(|quota| quota.is_of(QuotaTarget::Directory(Ino::from_number(quota.id))));
        let of_quotas = limited.map(|quota| {
            let [bytes, inodes] = [quota.max_bytes, quota.max_inodes].map(|max| max.unwrap_or(u64::MAX));
            Anchor {
                ino: Ino::from_number(quota.id),
                what: "the quota".to_owned(),
                first_path: None,
                limit: Some(Amount { bytes, inodes }),
            }
        });
        Ok(of_tokens.chain(of_quotas).collect())
    }

    /// Makes a new anchor outlast its last object, if a gateway has made it for one. No token or quota fails for that.
    #[boxed]
    pub(crate) async fn keep_anchor(&self, path: &[u8]) {
        if path.iter().all(|byte| *byte == b'/') {
            return;
        }
        let mut client = None;
        let keep = async {
            let connected = async { connect::for_metadata(self, self.volume(None)?).await }.await;
            make_explicit(client.insert(connected.map_err(|error| error.what)?), path).await
        };
        let kept = tokio::time::timeout(KEPT_WITHIN, keep).await.unwrap_or_else(|_| Err("the answer took too long".to_owned()));
        if let Err(why) = kept {
            self.context.note(&format!(
                "if a gateway has made {}, it may still go with its last object ({why}); a change of its mode keeps it",
                quoted(path)
            ));
        }
        if let Some(client) = client {
            let _ = tokio::time::timeout(KEPT_WITHIN, client.shutdown()).await;
        }
    }
}

async fn make_explicit(client: &Volume, path: &[u8]) -> Result<(), String> {
    let attr = resolve(client, path, false).await.map_err(|error| error.to_string())?;
    let remove = async {
        if client.xattrs(&attr).await?.iter().any(|xattr| xattr.name == IMPLICIT.as_bytes()) {
            client.remove_xattr(attr.ino, IMPLICIT.as_bytes()).await?;
        }
        Ok(())
    };
    remove.await.map_err(|error: FsError| error.to_string())
}
