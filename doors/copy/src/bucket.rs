//! A bucket as a store.
//!
//! An object appears whole by itself, but the parts of an upload that was killed would stay and cost money. So each multipart upload has
//! a receipt: a small object at the top, named like a draft of `farshore cp`, with the upload's id and key. A later sync aborts the uploads
//! of abandoned receipts, and so never those of other programs.

use crate::entry::{is_own, names};
use crate::{
    Attributes, Content, Entry, Error, ErrorKind, Inherit, Kind, Listing, Missing, OwnNames, PART_BYTES, Reader, Scan, Store,
};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_control::drafts::{DRAFT, draft_name, is_abandoned};
use farshore_objects::{BucketError, BucketUrl, Credentials, Multipart, ObjectMeta, PinnedError, PlainBucket, Tag, Verifier};
use farshore_types::name::quoted;
use farshore_types::{NewNode, Timestamp};
use futures::{FutureExt, StreamExt, TryStreamExt, future, stream};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

/// Largest object that is read as a receipt.
const RECEIPT_BYTES_MAX: u64 = 8 << 10;
/// Largest object of S3 and of Google.
const OBJECT_BYTES_MAX: u64 = 5 << 40;

#[derive(Clone)]
pub struct Bucket {
    objects: PlainBucket,
    place: String,
}

impl Bucket {
    /// Sends no request. Without `credentials`, the cloud SDK's own credential chain is used.
    pub async fn open(url: &BucketUrl, credentials: Option<Credentials>) -> Result<Bucket, Error> {
        let objects =
            PlainBucket::open(url, credentials).await.map_err(|error| Error::new(ErrorKind::Usage, error.to_string()))?;
        let service = url.endpoint().unwrap_or(url.scheme().name);
        Ok(Bucket { objects, place: format!("{service} {} {}/{}", url.namespace(), url.bucket(), url.prefix()) })
    }

    /// Aborts the uploads of commands that were killed. A receipt stays until that has succeeded.
    async fn abort_abandoned(&self) -> Result<(), BucketError> {
        let mut receipts = pin!(self.objects.list(DRAFT, None));
        while let Some(receipt) = receipts.try_next().await? {
            if receipt.size > RECEIPT_BYTES_MAX || !is_abandoned(receipt.name.as_bytes(), modified(&receipt)) {
                continue;
            }
            let Ok(text) = self.objects.read(&receipt, 0..receipt.size).await else { continue };
            let upload = str::from_utf8(&text).ok().and_then(|text| text.split_once('\n'));
            self.discard(upload.map(|(id, name)| Multipart { name: name.to_owned(), id: id.to_owned() }), &receipt.name).await;
        }
        Ok(())
    }

    /// Aborts an upload, if there is one, and then deletes its receipt. If that fails, a later sync tries again.
    async fn discard(&self, upload: Option<Multipart>, receipt: &str) {
        let is_dropped = match upload {
            Some(upload) => self.objects.abort(&upload).await.is_ok(),
            None => true,
        };
        if is_dropped {
            let _ = self.objects.delete(receipt).await;
        }
    }

    async fn write_parts(&self, upload: Multipart, content: Content) -> Result<(), Error> {
        let (receipt, objects) = (draft_name(), &self.objects);
        let write = async {
            objects.put(&receipt, format!("{}\n{}", upload.id, upload.name).into()).await.map_err(refused)?;
            let upload = &upload;
            let puts = content.parts.zip(stream::iter(1..)).map(|(part, number)| async move {
                let part = part?;
                Ok::<_, Error>((number, objects.put_part(upload, number, &part.data).await.map_err(refused)?))
            });
            // The memory for parts bounds their number.
            let mut tags: Vec<(u16, Tag)> = puts.buffer_unordered(usize::MAX).try_collect().await?;
            tags.sort_by_key(|(number, _)| *number);
            objects.complete(upload, &tags.into_iter().map(|(_, tag)| tag).collect::<Vec<_>>()).await.map_err(refused)
        };
        let written = write.boxed().await;
        self.discard(written.is_err().then_some(upload), &receipt).await;
        written
    }

    /// The service sees the parts end early if one cannot be read, and stores nothing.
    async fn write_streamed(&self, name: &str, mut content: Content) -> Result<(), Error> {
        let (sender, parts) = tokio::sync::mpsc::channel(1);
        let put = self.objects.put_streamed(name, content.size, parts);
        let feed = async move {
            while let Some(part) = content.parts.try_next().await? {
                if sender.send(part.data.clone()).await.is_err() {
                    break;
                }
            }
            Ok::<_, Error>(())
        };
        let (fed, put) = tokio::join!(feed, put);
        fed?;
        put.map_err(|error| if error.is_transient() { Error::new(ErrorKind::Again, error.to_string()) } else { refused(error) })
    }
}

fn failed(error: BucketError) -> Error {
    use BucketError::{Corrupt, Damaged, Denied, NotFound, Other, Throttled};
    let kind = match error {
        NotFound { .. } => ErrorKind::Gone,
        Denied { .. } | Throttled { .. } | Corrupt { .. } | Damaged { .. } | Other { .. } => ErrorKind::Entry,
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
    Entry { tag, ..Entry::new(object.name.into_bytes(), kind, object.size, modified) }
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
        // A listing begins after a key, and the selection at one.
        let mut before = scan.selection.start.utf8_chunks().next().map_or("", |chunk| chunk.valid()).to_owned();
        before.pop();
        let bucket = self.clone();
        let objects = stream::once(async move {
            if scan.own_names == OwnNames::Sweep {
                bucket.abort_abandoned().await?;
            }
            Ok::<_, BucketError>(bucket.objects.list("", Some(before.as_str()).filter(|before| !before.is_empty())))
        });
        // The empty key marks the top itself.
        let is_public = |entry: &Entry| future::ready(!entry.key.is_empty() && !names(&entry.key).any(is_own));
        objects.try_flatten().map_ok(entry_of).map_err(general).try_filter(is_public).boxed()
    }

    async fn stat(&self, key: &[u8], _: bool) -> Result<Option<Entry>, Error> {
        Ok(self.objects.head(name(key)?).await.map_err(failed)?.map(entry_of))
    }

    async fn open(&self, entry: &Entry, _: bool) -> Result<Arc<dyn Reader>, Error> {
        let version = ObjectMeta::plain(name(&entry.key)?, entry.size, Some(entry.modified.secs), entry.tag.as_deref());
        Ok(Arc::new(Object { objects: self.objects.clone(), entry: entry.clone(), version }))
    }

    async fn read_link(&self, _: &Entry) -> Result<Vec<u8>, Error> {
        Err(no_links())
    }

    async fn write(&self, key: &[u8], mut content: Content, _: Attributes, _: Inherit) -> Result<(), Error> {
        let name = name(key)?;
        if content.size > OBJECT_BYTES_MAX {
            return Err(Error::new(
                ErrorKind::Entry,
                format!("{} has more than the 5 TiB of an object; exclude it", quoted(key)),
            ));
        }
        if content.size <= PART_BYTES {
            let part = content.parts.try_next().await?.expect("there is at least one part");
            return self.objects.put(name, part.data.clone()).await.map_err(refused);
        }
        match self.objects.begin(name).await.map_err(refused)? {
            Some(upload) => self.write_parts(upload, content).await,
            None => self.write_streamed(name, content).await,
        }
    }

    async fn make(&self, key: &[u8], node: NewNode, _: Attributes) -> Result<(), Error> {
        if node != NewNode::Directory {
            return Err(no_links());
        }
        self.objects.put(name(key)?, Bytes::new()).await.map_err(refused)
    }

    async fn set_attributes(&self, _: &[u8], _: Attributes) -> Result<(), Error> {
        Ok(())
    }

    async fn remove(&self, key: &[u8]) -> Result<bool, Error> {
        self.objects.delete(name(key)?).await.map(|()| true).map_err(refused)
    }
}

struct Object {
    objects: PlainBucket,
    entry: Entry,
    version: ObjectMeta,
}

#[async_trait]
impl Reader for Object {
    fn entry(&self) -> &Entry {
        &self.entry
    }

    async fn read(self: Arc<Self>, range: Range<u64>) -> Result<Bytes, Error> {
        self.objects.read(&self.version, range).await.map_err(|error| match error {
            PinnedError::Bucket(error) => failed(error),
            changed => Error::new(ErrorKind::Entry, format!("{changed}; repeat the command")),
        })
    }

    async fn verifier(&self) -> Result<Option<Verifier>, Error> {
        self.objects.verifier(&self.version).await.map_err(failed)
    }

    async fn verify(&self, verifier: Verifier) -> Result<(), Error> {
        if self.objects.verify(&self.version, verifier).await.map_err(failed)? {
            return Ok(());
        }
        let (bucket, key) = (self.objects.url(), quoted(&self.entry.key));
        let fix = "repeat the command, and if that fails too, the object is damaged";
        Err(Error::new(
            ErrorKind::Again,
            format!("{bucket}: the bytes read of {key} lack the checksum that the service has; {fix}"),
        ))
    }
}
