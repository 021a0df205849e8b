//! An *anchor* is a directory that has a token or a quota. These name it by its inode, so they do not pass to a new directory at its path.

use crate::Deployment;
use crate::connect::{self, ClientOptions};
use crate::deployment::running::call_primary;
use farshore_client::paths::{IMPLICIT, resolve};
use farshore_macros::boxed;
use farshore_types::Ino;
use farshore_types::quota::QuotaTarget;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::unexpected;
use std::time::Duration;

/// A token or a quota does not wait longer for a client to connect, or for a leased directory.
const KEPT_WITHIN: Duration = Duration::from_secs(3);

/// An anchor, with what it has, as in "the token 3f2a91c0".
pub(crate) struct Anchor {
    pub ino: Ino,
    pub what: String,
    /// The path for which a token was made.
    pub first_path: Option<String>,
}

impl Deployment {
    pub(crate) async fn anchors(&self) -> Result<Vec<Anchor>, crate::Error> {
        match (call_primary(self, &AdminCall::Tokens).await?, call_primary(self, &AdminCall::Quotas).await?) {
            (AdminAnswer::Tokens { tokens, .. }, AdminAnswer::Quotas(list)) => {
                let of_tokens = tokens.into_iter().map(|token| Anchor {
                    ino: token.grant.root,
                    what: format!("the token {}", token.id),
                    first_path: Some(token.subdir),
                });
                let limited = list.quotas.iter().filter(|quota| quota.is_of(QuotaTarget::Directory(Ino(quota.id))));
                let of_quotas =
                    limited.map(|quota| Anchor { ino: Ino(quota.id), what: "the quota".to_owned(), first_path: None });
                Ok(of_tokens.chain(of_quotas).collect())
            }
            (other, _) => Err(unexpected("the primary", &other).into()),
        }
    }

    /// Makes a new anchor outlast its last object, if a gateway has made it for one. No token or quota fails for that.
    #[boxed]
    pub(crate) async fn keep_anchor(&self, path: &str) {
        if path.split('/').all(str::is_empty) {
            return;
        }
        let connecting = async {
            let config = connect::config(self, self.volume(None).ok()?, &ClientOptions::default()).await.ok()?;
            let mut config = connect::without_key(config);
            config.background_jobs = false;
            farshore_client::Volume::connect(config).await.ok()
        };
        let Ok(Some(client)) = tokio::time::timeout(KEPT_WITHIN, connecting).await else { return };
        let keep = async {
            let attr = resolve(&client, path.as_bytes(), false).await.ok()?;
            client.xattrs(&attr).await.ok()?.iter().find(|xattr| xattr.name == IMPLICIT.as_bytes())?;
            client.remove_xattr(attr.ino, IMPLICIT.as_bytes()).await.ok()
        };
        let _ = tokio::time::timeout(KEPT_WITHIN, keep).await;
        let _ = tokio::time::timeout(KEPT_WITHIN, client.shutdown()).await;
    }
}
