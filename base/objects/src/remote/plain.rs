//! A bucket as other programs see it: any keys, objects of any size, and no layout of Farshore's.
//!
//! A [`crate::Bucket`] holds blocks, and may escape their names. A [`PlainBucket`] takes keys verbatim. Its listing names the version of
//! each object, and a read returns bytes of that version or fails. Each answer carries the version of its own bytes, so this needs no
//! condition that a service might ignore.

use super::operations::RemoteBucket;
use super::{Condition, Failure, OwnSum, Service, Target, Upload, Verifier, part_name};
use crate::bucket::check_data;
use crate::limited::Limiter;
use crate::parts::PartSums;
use crate::{BucketError, BucketUrl, Credentials, ObjectMeta, Tag, Transfer};
use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use farshore_types::{BucketLayout, Locked, Timestamp};
use md5::{Digest, Md5};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::Receiver;

/// A request whose quick retries have failed is sent so many more times, after 1, 2 and 4 seconds.
pub(super) const LATE_RETRIES: usize = 3;
/// How long a service may be silent while it joins the parts of an object.
const JOINING_MAX: Duration = Duration::from_secs(600);

/// Why bytes of one version of an object could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PinnedError {
    #[error("{bucket}: `{object}` was replaced after it was listed")]
    Changed { bucket: String, object: String },
    #[error(transparent)]
    Bucket(#[from] BucketError),
}

/// A multipart upload that has begun. Its parts cost storage until it is completed or aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Multipart {
    pub name: String,
    pub id: String,
}

/// The objects below a URL. Names are relative to it.
#[derive(Clone, Debug)]
pub struct PlainBucket {
    pub(super) remote: Arc<RemoteBucket>,
    pub(crate) limiter: Option<Arc<Limiter>>,
    pub(super) late_retries: usize,
    /// Set once an ETag has turned out to be no MD5, although it has that form.
    pub(super) etags_mislead: Arc<AtomicBool>,
    /// What new objects get as their [`ObjectMeta::mtime`].
    pub(super) mtime: Option<Timestamp>,
}

impl PlainBucket {
    /// Sends no request. Without `credentials`, the cloud SDK's own credential chain is used.
    pub async fn open(url: &BucketUrl, credentials: Option<Credentials>) -> Result<PlainBucket, BucketError> {
        let refuse = |detail| Target { bucket: &url.to_string(), prefix: "", object: "" }.other(detail);
        if url.layout() != BucketLayout::PLAIN {
            return Err(refuse("shards and hashed names are for the blocks of a volume; remove these options"));
        }
        if url.directory().is_some() {
            return Err(refuse("a directory has files, not objects; name it by its path"));
        }
        crate::open(url, credentials).await?.plain().ok_or_else(|| refuse("this kind of bucket holds only blocks"))
    }

    /// The bucket's URL, safe to print (law 31).
    pub fn url(&self) -> &str {
        self.remote.target("").bucket
    }

    /// The same bucket, for a caller that repeats failed requests itself.
    pub fn without_late_retries(self) -> PlainBucket {
        PlainBucket { late_retries: 0, ..self }
    }

    /// The same bucket, whose new objects record this as the modification time of their source.
    pub fn with_mtime(self, mtime: Option<Timestamp>) -> PlainBucket {
        PlainBucket { mtime, ..self }
    }

    async fn send_once<T, F>(
        &self,
        name: &str,
        silence: Duration,
        request: impl Fn(Arc<dyn Service>) -> F,
    ) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let _turn = match &self.limiter {
            Some(limiter) => limiter.turn().await,
            None => None,
        };
        let verbatim = |service: Arc<dyn Service>| request(service.verbatim().unwrap_or(service));
        // The watch and the request must find the same transfer, or a wait for this machine would count as silence.
        Transfer::current().run(self.remote.send_within(silence, self.remote.target(name), verbatim)).await
    }

    pub(super) async fn send<T, F>(&self, name: &str, request: impl Fn(Arc<dyn Service>) -> F) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let waits = ExponentialBuilder::default().with_max_times(self.late_retries);
        (|| self.send_once(name, self.remote.silence, &request)).retry(waits).when(BucketError::is_transient).await
    }

    /// The present version of an object; `None` if there is none.
    pub async fn head(&self, name: &str) -> Result<Option<ObjectMeta>, BucketError> {
        let target = self.remote.target(name);
        let head = self.send(name, |service| async move {
            match service.head(target).await {
                Err(Failure::Bare404(_) | Failure::Final(BucketError::NotFound { .. })) => Ok(None),
                found => found.map(Some),
            }
        });
        head.await
    }

    /// Reads exactly `range` of the version that `object` describes, which comes from [`PlainBucket::list`] or [`PlainBucket::head`].
    pub async fn read(&self, object: &ObjectMeta, range: Range<u64>) -> Result<Bytes, PinnedError> {
        let (name, target) = (object.name.as_str(), self.remote.target(&object.name));
        let changed = || PinnedError::Changed { bucket: self.url().to_owned(), object: name.to_owned() };
        if range.start > range.end || range.end > object.size {
            return Err(target.other("the range is not within the object").into());
        }
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let part = &(range != (0..object.size)).then(|| range.clone());
        let (data, found) = match self.send(name, |service| async move { service.fetch(target, part.clone()).await }).await {
            // A shorter version refuses the range.
            Err(error @ BucketError::Other { .. }) => {
                let has_changed = self.head(name).await?.is_some_and(|found| !object.is_version(&found));
                return Err(if has_changed { changed() } else { error.into() });
            }
            fetched => fetched?,
        };
        if !object.is_version(&found) {
            return Err(changed());
        }
        if data.len() as u64 != range.end - range.start {
            return Err(target.other(format!("the service answers {} bytes for the range {range:?}", data.len())).into());
        }
        if let (None, Some(crc32c)) = (part, found.crc32c) {
            check_data(self.url(), name, &data, crc32c)?;
        }
        Ok(data)
    }

    async fn own_sum(&self, name: &str) -> Result<Option<OwnSum>, BucketError> {
        let target = self.remote.target(name);
        let sum = self.send(name, |service| async move {
            match service.own_sum(target).await {
                // A read says better what has become of the object.
                Err(Failure::Bare404(_) | Failure::Final(BucketError::NotFound { .. })) => Ok(None),
                found => found,
            }
        });
        sum.await
    }

    /// Begins to compare a copy of an object with the service's checksum; `None` if it has none. An ETag that seems to be an MD5 saves a request.
    pub async fn verifier(&self, object: &ObjectMeta) -> Result<Option<Verifier>, BucketError> {
        let seeming = object.tag.as_ref().and_then(|Tag(tag)| OwnSum::of_etag(tag));
        Ok(match seeming.filter(|_| !self.etags_mislead.load(Ordering::Relaxed)) {
            Some(seeming) => Some(Verifier::new(seeming, true)),
            None if object.size > 0 => self.own_sum(&object.name).await?.map(|sum| Verifier::new(sum, false)),
            None => None,
        })
    }

    /// Whether the bytes that a verifier has taken count as those of the object. They do not if the service has a checksum that they
    /// lack, or that they were not compared with. The next verifier then has the right one.
    pub async fn verify(&self, object: &ObjectMeta, verifier: Verifier) -> Result<bool, BucketError> {
        let is_guess = verifier.is_guess;
        let Some(missed) = verifier.missed() else { return Ok(true) };
        if !is_guess {
            return Ok(false);
        }
        let own = self.own_sum(&object.name).await?;
        self.etags_mislead.fetch_or(own != Some(missed), Ordering::Relaxed);
        Ok(own.is_none())
    }

    /// Stores an object in one request, and replaces an existing one.
    pub async fn put(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let (target, parts) = (self.remote.target(name), PartSums::of(&data));
        let upload = Upload { data: &data, parts: &parts, condition: Condition::Any, mtime: self.mtime };
        self.send(name, |service| async move { service.put(target, upload).await }).await.map(drop)
    }

    /// Removes an object; an absent one is no error.
    pub async fn delete(&self, name: &str) -> Result<(), BucketError> {
        let target = self.remote.target(name);
        match self.send(name, |service| async move { service.delete(target).await }).await {
            Err(BucketError::NotFound { .. }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Begins a multipart upload. `None`: this service takes large objects by [`PlainBucket::put_streamed`].
    pub async fn begin(&self, name: &str) -> Result<Option<Multipart>, BucketError> {
        let target = self.remote.target(name);
        let id = self.send(name, |service| async move { service.begin_parts(target, self.mtime).await }).await?;
        Ok(id.map(|id| Multipart { name: name.to_owned(), id }))
    }

    /// Stores a part. Numbers go from 1 to 10,000, and each part but the last has 5 MiB at least.
    pub async fn put_part(&self, upload: &Multipart, number: u16, data: &Bytes) -> Result<Tag, BucketError> {
        let target = self.remote.target(&upload.name);
        self.send(&upload.name, |service| async move { service.put_part(target, &upload.id, number, data).await }).await
    }

    /// The parts that an upload has, with their numbers. A service that cannot tell has none.
    pub async fn stored_parts(&self, upload: &Multipart) -> Result<Vec<(u16, Tag)>, BucketError> {
        let target = self.remote.target(&upload.name);
        self.send(&upload.name, |service| async move { service.stored_parts(target, &upload.id).await }).await
    }

    /// Makes the object from its parts, whose tags are in the order of their numbers.
    pub async fn complete(&self, upload: &Multipart, parts: &[Tag]) -> Result<(), BucketError> {
        let target = self.remote.target(&upload.name);
        let join = |service: Arc<dyn Service>| async move { service.join_parts(target, &upload.id, parts, self.mtime).await };
        self.send_once(&upload.name, JOINING_MAX, join).await
    }

    /// Drops the parts of an upload; one that has ended is no error.
    pub async fn abort(&self, upload: &Multipart) -> Result<(), BucketError> {
        let target = self.remote.target(&upload.name);
        let abort = |service: Arc<dyn Service>| async move { service.drop_parts(target, &upload.id).await };
        self.send_once(&upload.name, self.remote.silence, abort).await
    }

    /// Stores an object of `size` bytes from its parts in order, in one call of the service. Stores nothing if `parts` ends early.
    pub async fn put_streamed(&self, name: &str, size: u64, parts: Receiver<Bytes>) -> Result<(), BucketError> {
        let (target, parts) = (self.remote.target(name), &Mutex::new(Some(parts)));
        let put = self.send_once(name, self.remote.silence, |service| async move {
            let parts = parts.locked().take().expect("a final failure is not retried");
            service.put_streamed(target, size, parts, self.mtime).await.map_err(|failure| Failure::Final(failure.error()))
        });
        put.await
    }
}

impl Multipart {
    /// The one of these tags which shows that a stored part has this content. It computes an MD5.
    pub fn find_part(stored: Vec<Tag>, number: u16, data: &[u8]) -> Option<Tag> {
        let md5 = Md5::digest(data);
        stored.into_iter().find(|Tag(tag)| tag.trim_matches('"') == hex::encode(md5) || *tag == part_name(&md5, number))
    }
}

impl ObjectMeta {
    /// Whether both describe the same version. Some services quote a tag in a header and not in a listing. Without a tag, the time decides.
    pub fn is_version(&self, other: &ObjectMeta) -> bool {
        let is_same = match (&self.tag, &other.tag) {
            (Some(Tag(mine)), Some(Tag(others))) => mine.trim_matches('"') == others.trim_matches('"'),
            _ => self.modified_unix_seconds.is_some() && self.modified_unix_seconds == other.modified_unix_seconds,
        };
        is_same && self.size == other.size
    }
}
