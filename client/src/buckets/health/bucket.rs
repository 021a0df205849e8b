//! A bucket whose requests are counted, for this client's metrics and for its reports to the clusters.

use super::{EMPTIED, Purpose};
use crate::counters::Counters;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_objects::{Bucket, BucketError, LifecycleRule, ListPage, ObjectMeta, PutOutcome, Retention, Tag};
use farshore_types::BucketIdentity;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

/// Passes every request on to the bucket of a region. A method that `Bucket` gains must be passed on here too, also if the trait
/// has a default for it.
#[derive(Debug)]
pub(crate) struct ObservedBucket {
    region: String,
    bucket: Arc<dyn Bucket>,
    counters: Arc<Counters>,
}

impl ObservedBucket {
    pub fn over(region: &str, bucket: Arc<dyn Bucket>, counters: Arc<Counters>) -> Arc<dyn Bucket> {
        Arc::new(ObservedBucket { region: region.to_owned(), bucket, counters })
    }

    async fn counted<T>(
        &self,
        operation: &'static str,
        name: &str,
        bytes_of: impl FnOnce(&T) -> usize,
        request: impl Future<Output = Result<T, BucketError>>,
    ) -> Result<T, BucketError> {
        let started = Instant::now();
        let result = request.await;
        let purpose = match operation {
            _ if name.ends_with(BucketIdentity::OBJECT) => Purpose::Identity,
            "put" => Purpose::Write,
            _ => Purpose::Read,
        };
        let failure = result.as_ref().err().and_then(|error| failure(error, purpose == Purpose::Identity));
        let outcome = match (&result, failure) {
            (_, Some(reason)) => reason,
            (Err(BucketError::NotFound { .. }), None) => "absent",
            _ => "ok",
        };
        self.counters.request(&self.region, operation, started.elapsed(), outcome);
        let bytes = result.as_ref().map_or(0, bytes_of) as u64;
        self.counters.health.operation(&self.region, operation, (started.elapsed(), bytes), failure);
        // Without a free file descriptor the bucket was not asked.
        if !matches!(result, Err(BucketError::TooManyFiles { .. })) {
            self.counters.health.request(&self.region, purpose, failure);
        }
        result
    }
}

/// Why a request failed; `None` if the error is a proper answer, such as that there is no such block.
fn failure(error: &BucketError, of_identity: bool) -> Option<&'static str> {
    match error {
        BucketError::NotFound { .. } if of_identity => Some(EMPTIED),
        BucketError::NotFound { .. } | BucketError::Conflict { .. } | BucketError::Withheld { .. } => None,
        BucketError::Unreachable { .. } => Some(super::UNREACHABLE),
        BucketError::Throttled { .. } => Some("throttled"),
        BucketError::Denied { .. } | BucketError::Expired { .. } => Some("denied"),
        BucketError::NoBucket { .. } => Some("no_bucket"),
        BucketError::Full { .. } => Some("full"),
        BucketError::Corrupt { .. } | BucketError::Damaged { .. } => Some("damaged"),
        BucketError::Archived { .. } => Some("archived"),
        _ => Some("other"),
    }
}

#[async_trait]
impl Bucket for ObservedBucket {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.counted("get", name, |(data, _): &(Bytes, _)| data.len(), self.bucket.get(name)).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.counted("get", name, |(data, _): &(Bytes, _)| data.len(), self.bucket.get_range(name, range)).await
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        self.counted("head", name, |_| 0, self.bucket.head(name)).await
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        let bytes = data.len();
        self.counted("put", name, |_| bytes, self.bucket.put_new(name, data, crc32c)).await
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let bytes = data.len();
        self.counted("put", name, |_| bytes, self.bucket.put_replace(name, data)).await
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        let bytes = data.len();
        self.counted("put", name, |_| bytes, self.bucket.put_if_same(name, data, was)).await
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.counted("delete", name, |_| 0, self.bucket.delete(name)).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        self.counted("list", prefix, |_| 0, self.bucket.list(prefix, after, limit)).await
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        // Not counted: keys may lack the right to read the rules, which says nothing about the bucket's health.
        self.bucket.lifecycle_rules().await
    }

    async fn retention(&self, name: &str) -> Result<Retention, BucketError> {
        self.bucket.retention(name).await
    }

    #[cfg(feature = "s3")]
    fn locate(self: Arc<Self>, name: &str) -> Option<farshore_objects::Located> {
        // The caller counts its copies.
        self.bucket.clone().locate(name)
    }

    async fn prepare_read(&self, name: &str) {
        self.bucket.prepare_read(name).await;
    }

    fn url(&self) -> &str {
        self.bucket.url()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_objects::MemoryBucket;

    #[tokio::test]
    async fn every_request_counts_and_an_absent_block_is_an_answer() {
        let (counters, inner) = (Arc::new(Counters::new("one")), Arc::new(MemoryBucket::new("b")));
        let bucket = ObservedBucket::over("one", inner.clone(), counters.clone());
        bucket.get("demo/chunks/0/0/1_0_5").await.unwrap_err();
        assert!(!counters.health.is_failing("one"));
        let identity = BucketIdentity::object_of("demo");
        bucket.head(&identity).await.unwrap_err();
        assert!(counters.health.is_failing("one"), "it was emptied");
        inner.put_replace(&identity, Bytes::from_static(b"{}")).await.unwrap();
        bucket.head(&identity).await.unwrap();
        assert!(!counters.health.is_failing("one"));
    }

    #[test]
    fn reasons_are_a_closed_list() {
        let (bucket, object) = (String::new(), String::new());
        let denied = BucketError::Denied { bucket: bucket.clone(), object: object.clone(), detail: String::new() };
        assert_eq!(failure(&denied, false), Some("denied"));
        assert_eq!(failure(&BucketError::Throttled { bucket: bucket.clone(), object: object.clone() }, true), Some("throttled"));
        let conflict = BucketError::Conflict { bucket, object, existing_size: 1, existing_crc32c: 1, size: 2, crc32c: 2 };
        assert_eq!(failure(&conflict, false), None);
    }
}
