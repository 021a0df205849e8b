//! What a token file gives a client: an identity, nodes to ask, and perhaps the credentials of buckets.

use super::{AccessError, VolumeUrl};
use crate::config::KeySource;
use crate::hints::HintFile;
use farshore_objects::{BucketUrl, Credentials, CredentialsError};
use farshore_types::Access;
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use std::path::{Path, PathBuf};

/// All that a client needs for its first request.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TokenAccess {
    /// The deployment's name.
    pub deployment: String,
    /// The nodes to ask first: those of the URL, or else those of the token file, and those that earlier runs have learned from these.
    /// There is at least one.
    pub nodes: Vec<String>,
    /// Where this client remembers them.
    pub hints: HintFile,
    /// The certificate and the token. It follows the file, so a running client takes a renewed token from there.
    pub identity: Identity,
    /// Whether the token allows no changes.
    pub is_read_only: bool,
    /// Whether the token's clients may copy blocks and merge small writes.
    pub allows_background_jobs: bool,
}

impl TokenAccess {
    /// Reads the token file at `path`. Makes no network request.
    pub fn read(url: &VolumeUrl, path: &Path) -> Result<TokenAccess, AccessError> {
        let file = TokenFile::read(path)?;
        if !file.has_secret() {
            return Err(AccessError::NoToken { path: path.to_owned() });
        }
        let mut nodes = if url.nodes.is_empty() { file.nodes.clone() } else { url.nodes.clone() };
        if nodes.is_empty() {
            return Err(AccessError::NoNodes { path: path.to_owned(), volume: url.volume.clone() });
        }
        let hints = HintFile::of(&file.clone().material().authority, &url.volume, &nodes);
        let learned = Vec::from_iter(hints.read().nodes.into_iter().filter(|node| !nodes.contains(node)));
        nodes.extend(learned);
        Ok(TokenAccess {
            deployment: file.world,
            nodes,
            hints,
            identity: Identity::of_token_file(path)?,
            is_read_only: file.access == Some(Access::ReadOnly),
            allows_background_jobs: file.background_jobs != Some(false),
        })
    }
}

/// The credentials that a token file has for the bucket at `url`, or else those that the nodes keep. The former follow the file: a running
/// client takes new ones from a new token in the same place.
pub fn token_credentials(file: &Path, url: &BucketUrl) -> Result<Credentials, AccessError> {
    let (Some(credentials), url) = (present_credentials(file, url)?, url.clone()) else { return Ok(Credentials::kept()) };
    Ok(credentials.following(file, move |file| {
        let failed = |reason| CredentialsError::File { path: file.to_owned(), reason };
        let present = present_credentials(file, &url).map_err(|error| failed(error.cause()))?;
        present.ok_or_else(|| failed(format!("it has none for {url} any more")))
    }))
}

fn present_credentials(file: &Path, url: &BucketUrl) -> Result<Option<Credentials>, AccessError> {
    let buckets = TokenFile::read(file)?.buckets;
    let found = buckets.into_iter().find(|bucket| BucketUrl::parse(&bucket.url).is_ok_and(|named| named.has_location_of(url)));
    let parse = |text: Option<String>| text.map_or(Ok(Credentials::chain()), |text| Credentials::from_text(&text, file));
    let parsed = found.map(|bucket| parse(bucket.keys).map(Credentials::or_kept)).transpose();
    parsed.map_err(|error| AccessError::Credentials { why: error.to_string() })
}

/// Finds the credentials of buckets that the volume gets later in the token file at this path.
#[derive(Debug)]
pub(super) struct TokenCredentials(pub PathBuf);

impl KeySource for TokenCredentials {
    fn keys(&self, url: &BucketUrl) -> Option<Credentials> {
        token_credentials(&self.0, url).ok()
    }
}
