//! The keys of buckets in a token file. A running client takes new ones from a new token in the same file.

use super::secrets;
use crate::error::Error;
use farshore_objects::{BucketUrl, Credentials, CredentialsError};
use std::path::Path;

/// The keys that a token file has for the bucket at this URL, now and later.
pub fn following(file: &Path, url: &BucketUrl) -> Result<Credentials, Error> {
    let (keys, url) = (secrets::of_token(file, url)?, url.clone());
    Ok(keys.following(file, move |file| {
        secrets::of_token(file, &url).map_err(|error| CredentialsError::File { path: file.to_owned(), reason: error.what })
    }))
}
