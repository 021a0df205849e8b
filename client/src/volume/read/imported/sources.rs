//! Reads the objects of imported files from their buckets.

use super::{ImportCredentials, Reference};
use crate::volume::read::blocks::BlockError;
use bytes::Bytes;
use farshore_objects::{BucketError, BucketUrl, ObjectMeta, PinnedError, PlainBucket};
use quick_cache::sync::Cache;
use std::ops::Range;

/// Most imported URLs whose buckets are open.
const BUCKETS_MAX: usize = 256;

/// An open bucket, and the part of an imported URL's prefix that lies below the bucket's own URL.
type Source = (PlainBucket, String);

pub(super) struct Sources(Cache<String, Source>);

impl Sources {
    pub fn new() -> Sources {
        Sources(Cache::new(BUCKETS_MAX))
    }

    /// Fails if the object is no longer the version that was imported.
    pub async fn read(&self, url: &BucketUrl, reference: &Reference, range: Range<u64>) -> Result<Bytes, BlockError> {
        let (bucket, below) = self.0.get_or_insert_async(&reference.url, open(url)).await.map_err(BlockError::Failed)?;
        let version = ObjectMeta::plain(&(below + &reference.key), reference.size, None, Some(&reference.tag));
        let outdated = |what| {
            BlockError::Failed(format!("{url}: `{}` was {what} after it was imported; repeat `farshore import`", reference.key))
        };
        // The reader repeats the request for as long as it does for the volume's own blocks.
        bucket.without_late_retries().read(&version, range).await.map_err(|error| match error {
            PinnedError::Changed { .. } => outdated("replaced"),
            PinnedError::Bucket(BucketError::NotFound { .. }) => outdated("removed"),
            PinnedError::Bucket(error) if error.is_transient() => BlockError::Unanswered(error.to_string()),
            error => {
                // The next read finds a corrected list.
                self.0.remove(&reference.url);
                BlockError::Failed(error.to_string())
            }
        })
    }
}

async fn open(url: &BucketUrl) -> Result<Source, String> {
    let wanted = url.clone();
    let found = tokio::task::spawn_blocking(move || ImportCredentials::find(&wanted)).await.map_err(|error| error.to_string())?;
    let listed = found.map_err(|error| error.to_string())?;
    let bucket = PlainBucket::open(&listed.url, Some(listed.credentials)).await.map_err(|error| error.to_string())?;
    Ok((bucket, url.prefix()[listed.url.prefix().len()..].to_owned()))
}
