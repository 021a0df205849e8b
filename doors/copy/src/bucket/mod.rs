//! A bucket as a store.

mod listing;
mod sort;
mod uploads;

use crate::entry::broken_rule;
use crate::{
    Attributes, Content, Entry, Error, ErrorKind, Inherit, Kind, Limit, Listing, Missing, PART_BYTES, Reader, Scan, Store,
};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_control::internal::drafts::draft_name;
use farshore_objects::{BucketError, BucketUrl, Credentials, ObjectMeta, PinnedError, PlainBucket, Verifier};
use farshore_types::name::quoted;
use farshore_types::{NewNode, TimeChange, Timestamp};
use futures::TryStreamExt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

/// How long a bucket may take to show that it answers, after a request for one object has failed.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// After so many objects without an answer in a row, the fault is the bucket's, although it can be listed.
const UNANSWERED_MAX: u32 = 100;
/// Largest object of S3 and of Google.
const OBJECT_BYTES_MAX: u64 = 5 << 40;

#[derive(Clone)]
pub struct Bucket {
    objects: PlainBucket,
    place: String,
    unanswered: Arc<AtomicU32>,
    left: Arc<uploads::Left>,
    keeps_backslashes: Arc<tokio::sync::OnceCell<bool>>,
}

impl Bucket {
    /// Sends no request. Without `credentials`, the cloud SDK's own credential chain is used.
    pub async fn open(url: &BucketUrl, credentials: Option<Credentials>) -> Result<Bucket, Error> {
        let objects =
            PlainBucket::open(url, credentials).await.map_err(|error| Error::new(ErrorKind::Usage, error.to_string()))?;
        let service = url.endpoint().unwrap_or(url.scheme().name);
        let place = format!("{service} {} {}/{}", url.namespace(), url.bucket(), url.prefix());
        Ok(Bucket { objects, place, unanswered: Arc::default(), left: Arc::default(), keeps_backslashes: Arc::default() })
    }

    /// SeaweedFS and Azure store a backslash as a slash, and so replace another object. A small object of our own shows whether this one does.
    async fn writable<'a>(&self, key: &'a [u8]) -> Result<&'a str, Error> {
        let probe = async || {
            let draft = draft_name();
            let probe = format!("{draft}\\probe");
            self.judge(self.objects.put(&probe, Bytes::new()).await, refused).await?;
            let renamed = self.objects.head(&format!("{draft}/probe")).await;
            let _ = self.objects.delete(&probe).await;
            Ok::<_, Error>(self.judge(renamed, failed).await?.is_none())
        };
        if key.contains(&b'\\') && !*self.keeps_backslashes.get_or_try_init(probe).await? {
            let message = format!("the service would store {} with slashes for its backslashes; rename it", quoted(key));
            return Err(Error::new(ErrorKind::Entry, message));
        }
        name(key)
    }

    /// Classifies the outcome of a request for one object. If that gets no answer while the bucket does, the object fails alone.
    async fn judge<T>(&self, outcome: Result<T, BucketError>, classify: fn(BucketError) -> Error) -> Result<T, Error> {
        let Err(error @ BucketError::Unreachable { .. }) = outcome else {
            self.unanswered.store(0, Relaxed);
            return outcome.map_err(classify);
        };
        let is_alone = self.unanswered.fetch_add(1, Relaxed) < UNANSWERED_MAX
            && matches!(
                tokio::time::timeout(ANSWER_WITHIN, self.objects.clone().without_late_retries().has_any("")).await,
                Ok(Ok(_))
            );
        Err(Error::new(if is_alone { ErrorKind::Entry } else { ErrorKind::General }, error.to_string()))
    }
}

fn failed(error: BucketError) -> Error {
    use BucketError::{Archived, Corrupt, Damaged, Denied, NotFound, Other, Throttled};
    let kind = match error {
        NotFound { .. } => ErrorKind::Gone,
        Archived { .. } | Denied { .. } | Throttled { .. } | Corrupt { .. } | Damaged { .. } | Other { .. } => ErrorKind::Entry,
        _ => ErrorKind::General,
    };
    Error::new(kind, error.to_string())
}

/// Credentials that may not write one object usually may write none.
fn refused(error: BucketError) -> Error {
    match error {
        BucketError::Denied { .. } => general(error),
        BucketError::NotFound { .. } => Error::new(ErrorKind::Entry, error.to_string()),
        _ => failed(error),
    }
}

fn general(error: BucketError) -> Error {
    Error::new(ErrorKind::General, error.to_string())
}

fn name(key: &[u8]) -> Result<&str, Error> {
    str::from_utf8(key).map_err(|_| Error::new(ErrorKind::Entry, format!("the key {} is not UTF-8", quoted(key))))
}

fn modified(object: &ObjectMeta) -> Timestamp {
    Timestamp { secs: object.modified_unix_seconds.unwrap_or(0) as i64, nanos: 0 }
}

/// An empty object whose key ends in a slash marks a directory.
fn entry_of(object: ObjectMeta) -> Entry {
    let kind = if object.size == 0 && object.name.ends_with('/') { Kind::Directory } else { Kind::File };
    let (modified, tag) = (modified(&object), object.tag.map(|tag| tag.0));
    Entry { tag, recorded: object.mtime, ..Entry::new(object.name.into_bytes(), kind, object.size, modified) }
}

fn no_links() -> Error {
    Error::new(ErrorKind::Entry, "a bucket has no symbolic links")
}

#[async_trait]
impl Store for Bucket {
    fn place(&self) -> Vec<u8> {
        self.place.clone().into_bytes()
    }

    fn is_file_system(&self) -> bool {
        false
    }

    /// A prefix needs no creation, and the listing finds out whether the bucket exists.
    async fn prepare(&self, _: Missing) -> Result<(), Error> {
        Ok(())
    }

    fn list(&self, scan: Scan) -> Listing {
        self.clone().entries(scan)
    }

    async fn stat(&self, key: &[u8], _: bool) -> Result<Option<Entry>, Error> {
        Ok(self.judge(self.objects.head(name(key)?).await, failed).await?.map(entry_of))
    }

    /// MinIO lists nothing below `NAME/` while there is an object `NAME`.
    async fn check_absent(&self, key: &[u8], skips_markers: bool) -> Result<(), Error> {
        if broken_rule(&Entry::new(key.to_vec(), Kind::File, 0, Timestamp::default()), false).is_some() {
            return Ok(());
        }
        let Some(found) = self.stat(key, false).await? else { return Ok(()) };
        if skips_markers && self.is_marker(&found).await? {
            return Ok(());
        }
        let fix = "repeat the command, and if that fails too, rename the object that has the name of a directory above it";
        let message = format!("the copy of {} stays, because the source has that object but did not list it; {fix}", quoted(key));
        Err(Error::new(ErrorKind::Entry, message))
    }

    async fn open(&self, entry: &Entry, _: bool) -> Result<Arc<dyn Reader>, Error> {
        let version = ObjectMeta::plain(name(&entry.key)?, entry.size, Some(entry.modified.secs), entry.tag.as_deref());
        Ok(Arc::new(Object { bucket: self.clone(), entry: entry.clone(), version }))
    }

    async fn read_link(&self, _: &Entry) -> Result<Vec<u8>, Error> {
        Err(no_links())
    }

    async fn write(&self, key: &[u8], mut content: Content, attributes: Attributes, _: Inherit) -> Result<(), Error> {
        let name = self.writable(key).await?;
        if content.size > OBJECT_BYTES_MAX {
            return Err(Error::new(
                ErrorKind::Entry,
                format!("{} has more than the 5 TiB of an object; exclude it", quoted(key)),
            ));
        }
        let mtime = if let Some(TimeChange::At(time)) = attributes.change.mtime { Some(time) } else { None };
        let dated = Bucket { objects: self.objects.clone().with_mtime(mtime), ..self.clone() };
        if content.size <= PART_BYTES {
            let part = content.parts.try_next().await?.expect("there is at least one part");
            return self.judge(dated.objects.put(name, part.data.clone()).await, refused).await;
        }
        dated.write_large(name, content, mtime).await
    }

    async fn make(&self, key: &[u8], node: NewNode, _: Attributes, _: Limit) -> Result<(), Error> {
        if node != NewNode::Directory {
            return Err(no_links());
        }
        self.judge(self.objects.put(self.writable(key).await?, Bytes::new()).await, refused).await
    }

    async fn set_attributes(&self, _: &[u8], _: Attributes) -> Result<(), Error> {
        Ok(())
    }

    async fn remove(&self, key: &[u8]) -> Result<bool, Error> {
        self.judge(self.objects.delete(name(key)?).await, refused).await.map(|()| true)
    }

    async fn sweep(&self, _: &[u8]) {
        self.abort_left().await;
    }
}

struct Object {
    bucket: Bucket,
    entry: Entry,
    version: ObjectMeta,
}

#[async_trait]
impl Reader for Object {
    fn entry(&self) -> &Entry {
        &self.entry
    }

    async fn read(self: Arc<Self>, range: Range<u64>) -> Result<Bytes, Error> {
        let read = match self.bucket.objects.read(&self.version, range).await {
            Ok(data) => Ok(data),
            Err(PinnedError::Bucket(error)) => Err(error),
            Err(changed) => return Err(Error::new(ErrorKind::Entry, format!("{changed}; repeat the command"))),
        };
        self.bucket.judge(read, failed).await
    }

    async fn verifier(&self) -> Result<Option<Verifier>, Error> {
        self.bucket.judge(self.bucket.objects.verifier(&self.version).await, failed).await
    }

    async fn verify(&self, verifier: Verifier) -> Result<(), Error> {
        if self.bucket.judge(self.bucket.objects.verify(&self.version, verifier).await, failed).await? {
            return Ok(());
        }
        let (bucket, key) = (self.bucket.objects.url(), quoted(&self.entry.key));
        let fix = "repeat the command, and if that fails too, the object is damaged";
        Err(Error::new(
            ErrorKind::Again,
            format!("{bucket}: the bytes read of {key} lack the checksum that the service has; {fix}"),
        ))
    }
}
