//! A bucket for unit tests. It answers uploads as the test says, and no other request.

use async_trait::async_trait;
use bytes::Bytes;
use farshore_objects::{Bucket, BucketError, LifecycleRule, ListPage, ObjectMeta, PutOutcome, Tag};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

type Put = dyn Fn(String) -> BoxFuture<'static, Result<PutOutcome, BucketError>> + Send + Sync;

pub(crate) struct FakeBucket {
    put: Box<Put>,
    /// Requests that got no answer.
    unanswered: AtomicU64,
}

/// The error of a request that got no answer.
pub(crate) fn unreachable(name: &str) -> BucketError {
    BucketError::Unreachable { bucket: "fake".into(), object: name.into(), detail: "refused".into() }
}

impl FakeBucket {
    /// `put` gets the name of the object that is to be stored.
    pub fn new<F>(put: impl Fn(String) -> F + Send + Sync + 'static) -> FakeBucket
    where
        F: Future<Output = Result<PutOutcome, BucketError>> + Send + 'static,
    {
        FakeBucket { put: Box::new(move |name| put(name).boxed()), unanswered: AtomicU64::new(0) }
    }

    /// A bucket behind a dead endpoint.
    pub fn dead() -> FakeBucket {
        FakeBucket::new(|name| std::future::ready(Err(unreachable(&name))))
    }

    pub fn unanswered(&self) -> u64 {
        self.unanswered.load(Ordering::Relaxed)
    }

    fn silence<T>(&self, name: &str) -> Result<T, BucketError> {
        self.unanswered.fetch_add(1, Ordering::Relaxed);
        Err(unreachable(name))
    }
}

impl fmt::Debug for FakeBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FakeBucket")
    }
}

#[async_trait]
impl Bucket for FakeBucket {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.silence(name)
    }
    async fn get_range(&self, name: &str, _: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.silence(name)
    }
    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        self.silence(name)
    }
    async fn put_new(&self, name: &str, _: Bytes, _: u32) -> Result<PutOutcome, BucketError> {
        (self.put)(name.to_owned()).await
    }
    async fn put_replace(&self, name: &str, _: Bytes) -> Result<(), BucketError> {
        self.silence(name)
    }
    async fn put_if_same(&self, name: &str, _: Bytes, _: &Tag) -> Result<Option<Tag>, BucketError> {
        self.silence(name)
    }
    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.silence(name)
    }
    async fn list(&self, prefix: &str, _: Option<&str>, _: usize) -> Result<ListPage, BucketError> {
        self.silence(prefix)
    }
    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        self.silence("")
    }
    fn url(&self) -> &str {
        "fake"
    }
}
