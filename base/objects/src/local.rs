//! A directory as a bucket: `file:///directory`.
//!
//! Each object's file ends in a footer with its checksum (see [`crate::store`]). Several processes may use the directory at once,
//! but not beside the embedded server, which needs it for itself. File operations run on tokio's blocking threads.

use crate::bucket::{compare_existing, part_sums, resolve_version_mismatch};
use crate::parts::PartSums;
use crate::store::{Condition, ListRequest, Listed, ObjectInfo, Published, Sharing, Store, StoreError};
use crate::{
    Bucket, BucketError, BucketUrl, BucketUrlError, LifecycleRule, ListPage, ObjectMeta, OldVersions, PutOutcome, Retention, Tag,
    Tier, Transfer,
};
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{OnceCell, Semaphore};

/// Most attempts of a conditional write. It starts over if the existing object is deleted before its checksum is read.
const PUT_TRIES_MAX: u32 = 3;
/// Where the checksums of the parts are among an object's headers. An upload to the embedded server puts them there too.
const PARTS_HEADER: &str = "x-amz-meta-farshore-crc32c-parts";

/// Most threads that work in one directory at a time.
const THREADS_MAX: usize = 64;

/// A bucket in a directory.
#[derive(Clone, Debug)]
pub struct LocalBucket {
    directory: PathBuf,
    store: Arc<OnceCell<Arc<Store>>>,
    /// Bounds this bucket's blocking threads. A thread stuck on a hung disk cannot be stopped, and must not exhaust the process's pool.
    thread_permits: Arc<Semaphore>,
    url: String,
}

impl LocalBucket {
    /// Takes the directory that a `file` URL names, without accessing it.
    pub fn open(url: &BucketUrl) -> Result<LocalBucket, BucketError> {
        let text = url.to_string();
        let directory = url.directory().ok_or_else(|| BucketUrlError {
            url: text.clone(),
            rule: "it names no directory",
            fix: "write file:///DIRECTORY".to_owned(),
        })?;
        Ok(LocalBucket { directory, store: Arc::default(), thread_permits: Arc::new(Semaphore::new(THREADS_MAX)), url: text })
    }

    /// The open store. Only a write creates it: where a reader finds none, the directory is another machine's or is not mounted.
    async fn store(&self, name: &str, creates: bool) -> Result<Arc<Store>, BucketError> {
        let directory = self.directory.clone();
        let opening = self.blocking(name, move || {
            let is_there = creates || Store::is_at(&directory);
            is_there.then(|| Store::open(&directory, Sharing::Shared).map(Arc::new)).transpose()
        });
        let opened = || async { opening.await?.ok_or_else(|| BucketError::NoBucket { bucket: self.url.clone() }) };
        self.store.get_or_try_init(opened).await.cloned()
    }

    /// Runs `work` on a thread that may block, once a permit is free.
    async fn blocking<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, BucketError> {
        let permit = self.thread_permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let with_permit = move || {
            let _permit = permit;
            work()
        };
        blocking(&self.url, name, with_permit).await
    }

    /// Runs `work` on the store, which must be there.
    async fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Store, &str) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, BucketError> {
        let (store, key) = (self.store(name, false).await?, name.to_owned());
        let result = self.blocking(name, move || work(&store, &key)).await;
        Transfer::current().answered();
        result
    }

    /// Runs a read, and keeps to the bandwidth of the caller's transfer.
    async fn read(
        &self,
        name: &str,
        work: impl FnOnce(&Store, &str) -> Result<(Bytes, ObjectMeta), StoreError> + Send + 'static,
    ) -> Result<(Bytes, ObjectMeta), BucketError> {
        let (data, meta) = self.run(name, work).await?;
        Transfer::current().pass_down(data.len()).await;
        Ok((data, meta))
    }

    /// Returns the tag of the new object; `None` if the condition did not hold.
    async fn put(&self, name: &str, data: Bytes, parts: &PartSums, condition: Condition) -> Result<Option<Tag>, BucketError> {
        self.store(name, true).await?;
        Transfer::current().pass_up(data.len()).await;
        let headers = BTreeMap::from_iter(parts.to_text().map(|text| (PARTS_HEADER.to_owned(), text)));
        self.run(name, move |store, key| {
            let mut writer = store.write()?;
            writer.append(&data)?;
            let (published, info) = store.publish(key, writer, None, headers, crate::store::now_unix_ms(), &condition)?;
            Ok((published == Published::Stored).then(|| Tag(info.tag())))
        })
        .await
    }
}

#[async_trait]
impl Bucket for LocalBucket {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.read(name, |store, key| {
            let reader = store.read(key)?;
            let data = reader.all()?;
            Ok((Bytes::from(data), meta(key, reader.info())))
        })
        .await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.read(name, move |store, key| {
            let reader = store.read(key)?;
            let data = reader.range(range)?;
            Ok((Bytes::from(data), meta(key, reader.info())))
        })
        .await
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        self.run(name, |store, key| Ok(meta(key, store.read(key)?.info()))).await
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        let parts = part_sums(&self.url, name, &data, crc32c)?;
        for _ in 0..PUT_TRIES_MAX {
            if self.put(name, data.clone(), &parts, Condition::Absent).await?.is_some() {
                return Ok(PutOutcome::Created);
            }
            match self.head(name).await {
                Ok(found) => {
                    let existing_crc32c = found.crc32c.expect("a local object's footer always has its checksum");
                    return compare_existing(&self.url, &found, existing_crc32c, &data, crc32c);
                }
                Err(BucketError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let detail = format!("it was deleted {PUT_TRIES_MAX} times while it was written");
        Err(BucketError::Other { bucket: self.url.clone(), object: name.to_owned(), detail })
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let parts = PartSums::of(&data);
        self.put(name, data, &parts, Condition::Any).await.map(|_| ())
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        let (parts, size) = (PartSums::of(&data), data.len() as u64);
        match self.put(name, data, &parts, Condition::Same(was.0.clone())).await {
            Ok(None) => resolve_version_mismatch(self.head(name).await, size, parts.crc32c()),
            Err(BucketError::NotFound { .. }) => Ok(None),
            stored => stored,
        }
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.run(name, |store, key| store.delete(key)).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        let after = after.map(str::to_owned);
        self.run(prefix, move |store, prefix| {
            let page = store.list(&ListRequest { prefix, after: after.as_deref(), fold: false, limit })?;
            let objects = page.entries.into_iter().filter_map(|entry| match entry {
                Listed::Object { key, info: Ok(info) } => Some(ObjectMeta { tag: None, ..meta(&key, &info) }),
                Listed::Object { key, info: Err(size) } => Some(ObjectMeta::plain(&key, size, None, None)),
                Listed::Folded { .. } => None,
            });
            Ok(ListPage { objects: objects.collect(), more: page.more })
        })
        .await
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        Ok(Some(Vec::new()))
    }

    async fn retention(&self, _: &str) -> Result<Retention, BucketError> {
        Ok(OldVersions::Dropped.into())
    }

    fn url(&self) -> &str {
        &self.url
    }
}

/// Runs blocking work. Its error names the bucket and the object.
async fn blocking<T: Send + 'static>(
    bucket: &str,
    name: &str,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, BucketError> {
    let other = |detail| BucketError::Other { bucket: bucket.to_owned(), object: name.to_owned(), detail };
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(|error| translate(bucket, name, error)),
        Err(stopped) => Err(other(format!("the work was stopped: {stopped}"))),
    }
}

fn translate(bucket: &str, name: &str, error: StoreError) -> BucketError {
    let (bucket, object) = (bucket.to_owned(), name.to_owned());
    match error {
        StoreError::NotFound { .. } => BucketError::NotFound { bucket, object },
        StoreError::Corrupt { expected, found, .. } => BucketError::Corrupt { bucket, object, expected, found },
        StoreError::Damaged { why, .. } => BucketError::Damaged { bucket, object, detail: why.to_string() },
        StoreError::Full { .. } => BucketError::Full { bucket, object, detail: error.to_string() },
        StoreError::Io { source, .. } if source.kind() == std::io::ErrorKind::PermissionDenied => {
            BucketError::Denied { bucket, object, detail: source.to_string() }
        }
        other => BucketError::Other { bucket, object, detail: other.to_string() },
    }
}

fn meta(name: &str, info: &ObjectInfo) -> ObjectMeta {
    ObjectMeta {
        name: name.to_owned(),
        size: info.size,
        crc32c: Some(info.crc32c),
        parts: info.headers.get(PARTS_HEADER).and_then(|text| PartSums::parse(text, info.size)),
        modified_unix_seconds: Some(info.modified_unix_ms / 1000),
        mtime: None,
        tag: Some(Tag(info.tag())),
        tier: Tier::Online,
    }
}
