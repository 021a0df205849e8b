//! What the controller shares with the nodes, so that an attachment holds nothing secret (law 26, decision 0133).
//!
//! A node makes a claim's token file from two halves. The attachment has the token's id and a random number. [`Shared`] has the certificate,
//! the buckets' credentials, and the seed from which that number gives the token's secret.

use crate::calls::{TOKEN, internal, repeat};
use crate::mounter;
use farshore_types::{Access, TokenId};
use farshore_wire::token::{self, TokenFile};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::Status;

/// The keys of an attachment's context.
const ID: &str = "id";
const NONCE: &str = "nonce";
const READ_ONLY: &str = "read-only";
/// Interval at which a node compares the token files of its mounts with the shared credentials.
const RENEW_EVERY: Duration = Duration::from_secs(2);

/// It is stored as JSON. The two files lack their secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shared {
    pub seed: String,
    pub read_write: TokenFile,
    pub read_only: TokenFile,
}

fn secret(seed: &str, id: TokenId, nonce: &str) -> String {
    token::secret(
        id,
        blake3::derive_key("farshore 2026-12-31 secret of an attachment", format!("{seed} {id} {nonce}").as_bytes()),
    )
}

impl Shared {
    /// The parser's own message may quote a secret.
    pub fn parse(json: &[u8]) -> Result<Shared, String> {
        serde_json::from_slice(json)
            .map_err(|error| format!("it is not what the controller writes, from line {} on", error.line()))
    }

    /// The secret of a new token, and the context from which a node gets the same.
    pub fn attachment(&self, id: TokenId, access: Access) -> (String, HashMap<String, String>) {
        let nonce = hex::encode(rand::random::<[u8; 16]>());
        let context = [(ID, id.to_string()), (READ_ONLY, (access == Access::ReadOnly).to_string()), (NONCE, nonce.clone())];
        (secret(&self.seed, id, &nonce), context.map(|(key, value)| (key.to_owned(), value)).into())
    }

    fn template(&self, is_read_only: bool) -> TokenFile {
        if is_read_only { &self.read_only } else { &self.read_write }.clone()
    }
}

/// The file in which a node finds [`Shared`].
pub(crate) struct NodeCredentials(pub Option<PathBuf>);

impl NodeCredentials {
    fn read(&self) -> Result<Shared, String> {
        let file = self.0.as_ref().ok_or("this driver was started without --node-credentials")?;
        match std::fs::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err("it is not there yet; does the controller run?".to_owned())
            }
            read => read.map_err(|error| error.to_string()).and_then(|json| Shared::parse(&json)),
        }
        .map_err(|why| format!("{}: {why}", file.display()))
    }

    /// Gives the context of an attachment its token file, as every mounter expects it. One that has a file gets the present credentials.
    pub fn complete(&self, context: &mut HashMap<String, String>) -> Result<(), Status> {
        let file = match (context.get(ID).and_then(|id| TokenId::parse(id)).zip(context.get(NONCE)), context.get(TOKEN)) {
            (Some((id, nonce)), _) => {
                let shared = self.read().map_err(|why| Status::unavailable(format!("the node has no credentials: {why}")))?;
                Some(shared.template(context.get(READ_ONLY).is_some_and(|it| it == "true")).with_secret(secret(
                    &shared.seed,
                    id,
                    nonce,
                )))
            }
            (None, Some(text)) => self.read().ok().and_then(|shared| renewed(&shared, TokenFile::parse(text).ok()?)),
            (None, None) => None,
        };
        if let Some(file) = file {
            *context = [(TOKEN.to_owned(), file.text())].into();
        }
        Ok(())
    }

    /// Keeps the token files in a mounter's directory up to date. Their mounts follow them.
    pub async fn keep_renewed(&self, directory: &Path) -> Infallible {
        repeat(RENEW_EVERY, "the credentials of claims are not renewed", || async {
            let (Ok(shared), directory) = (self.read(), directory.to_owned()) else { return Ok(()) };
            tokio::task::spawn_blocking(move || renew(&shared, &directory).map_err(internal)).await.map_err(internal)?
        })
        .await
    }
}

/// `None` if the file is up to date, or of another deployment.
fn renewed(shared: &Shared, old: TokenFile) -> Option<TokenFile> {
    let new = shared.template(old.access == Some(Access::ReadOnly)).with_secret(old.clone().material().token);
    (new != old && new.world == old.world).then_some(new)
}

fn renew(shared: &Shared, directory: &Path) -> io::Result<()> {
    let _turn = mounter::lock_tokens(directory)?;
    for path in mounter::token_files(directory)? {
        if let Some(new) = TokenFile::read(&path).ok().and_then(|old| renewed(shared, old)) {
            mounter::write_private(&path, &new.text())?;
            tracing::info!("{} has renewed credentials", path.display());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_an_attachment_gives_the_same_secret_in_every_release() {
        assert_eq!(
            secret("seed", TokenId([1; 8]), "nonce"),
            "fst_0101010101010101_c32f46509e20581f32cc9ff0b7977fd7b64510c7a2eb4070cadef8266163c3e6"
        );
    }
}
