//! The trait that every bucket implements, and the types that its methods return.

use crate::parts::PartSums;
use crate::{BucketError, LifecycleRule, OldVersions, Retention};
use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::ops::Range;

/// The result of a successful conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PutOutcome {
    /// The object did not exist and was created.
    Created,
    /// The object existed already, with the same length and checksum (law 16).
    Existed,
}

/// Names one version of an object, as its bucket does: an ETag, or the number of a generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tag(pub String);

/// Whether an object can be read at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tier {
    Online,
    /// It is in an archive, and can be read only while it is restored.
    Archived,
    /// A listing has the object in a class that may archive it, and only [`Bucket::head`] tells.
    Unknown,
}

/// An object's attributes, as its bucket reports them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectMeta {
    /// The name below the bucket's URL.
    pub name: String,
    /// Length in bytes.
    pub size: u64,
    /// CRC-32C of the content; `None` if the bucket does not report it, as in S3 listings.
    pub crc32c: Option<u32>,
    /// Checksums of the object's parts; `None` if it has only one, or if the bucket does not report them, as in S3 listings.
    pub parts: Option<PartSums>,
    /// When the object was written, in seconds since 1970 by the bucket's clock; `None` if the bucket does not report it.
    pub modified_unix_seconds: Option<u64>,
    /// The modification time of its source, if its metadata has one and the bucket reports that.
    pub mtime: Option<farshore_types::Timestamp>,
    /// This version of the object; `None` in the listings of a [`Bucket`].
    pub tag: Option<Tag>,
    pub tier: Tier,
}

impl ObjectMeta {
    /// The attributes that a service itself keeps, without checksums.
    pub fn plain(name: &str, size: u64, modified_unix_seconds: Option<i64>, tag: Option<&str>) -> ObjectMeta {
        let modified_unix_seconds = modified_unix_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let tag = tag.map(|tag| Tag(tag.to_owned()));
        let (name, tier) = (name.to_owned(), Tier::Online);
        ObjectMeta { name, size, crc32c: None, parts: None, modified_unix_seconds, mtime: None, tag, tier }
    }

    pub fn is_archived(&self) -> bool {
        self.tier == Tier::Archived
    }
}

/// One page of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPage {
    pub objects: Vec<ObjectMeta>,
    /// Whether more objects follow the last one.
    pub more: bool,
}

/// A store of objects. Names are relative to the bucket's URL.
///
/// The effect of a successful operation is durable. After an error with [`BucketError::is_transient`], the operation may or may
/// not have taken effect. All operations can be repeated.
#[async_trait]
pub trait Bucket: Send + Sync + 'static + Debug {
    /// Reads the whole object, and verifies its checksum if one is stored with it.
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError>;

    /// Reads the bytes of `range`, truncated at the object's end, and the attributes of the whole object. An empty range returns the
    /// attributes alone. Any other range that starts at or after the end is an error. The bytes are not verified: the caller does that
    /// with [`ObjectMeta::parts`].
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError>;

    /// Reads the object's attributes.
    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError>;

    /// Stores the object if none has the name. `crc32c` must be the checksum of `data`; the bucket stores it with the object, along with
    /// the checksums of the parts.
    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError>;

    /// Stores the object, and replaces an existing one. Callers replace a block only if it is damaged or archived (law 16).
    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError>;

    /// Replaces the object if it is still the version `was`, and returns the new one. `None`: it is another version by now, or gone. Of
    /// several writers that replace one version at the same time, exactly one succeeds.
    ///
    /// It also succeeds if the object has this content already, since an earlier attempt may have put it there. So writers that compete
    /// need different contents.
    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError>;

    /// Removes the object; an absent one is no error.
    async fn delete(&self, name: &str) -> Result<(), BucketError>;

    /// Lists at most `limit` objects whose names start with `prefix` and follow `after` (exclusive), in byte order.
    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError>;

    /// The enabled rules by which the service deletes or archives current objects below the bucket's URL. `None` if the service cannot
    /// tell. Keys without the right to read the rules get [`BucketError::Denied`].
    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError>;

    /// What becomes of the objects in the directory of `name` when they are deleted or replaced. `name` must have been written just now.
    async fn retention(&self, _name: &str) -> Result<Retention, BucketError> {
        Ok(OldVersions::Unknown.into())
    }

    /// The same bucket as other programs see it; `None` unless a service is behind it.
    #[cfg(feature = "s3")]
    fn plain(self: std::sync::Arc<Self>) -> Option<crate::PlainBucket> {
        None
    }

    /// Does now what would delay a read of this object, which the caller expects soon. That read reports any failure.
    async fn prepare_read(&self, _: &str) {}

    /// Where the service keeps the object of this name; `None` if the service cannot be asked to copy it. Sends no request.
    #[cfg(feature = "s3")]
    fn locate(self: std::sync::Arc<Self>, name: &str) -> Option<crate::Located> {
        crate::Located::new(self.plain()?, name)
    }

    /// The bucket's URL, safe to print (law 31).
    fn url(&self) -> &str;
}

/// Replaces an object that is of no use. Azure does not overwrite an archived blob, so that one is deleted first.
pub async fn replace(bucket: &dyn Bucket, name: &str, data: Bytes) -> Result<(), BucketError> {
    match bucket.put_replace(name, data.clone()).await {
        Err(BucketError::Archived { .. }) => {
            bucket.delete(name).await?;
            bucket.put_replace(name, data).await
        }
        stored => stored,
    }
}

/// Fails if `crc32c` is not the checksum of `data`.
pub fn check_data(bucket: &str, name: &str, data: &[u8], crc32c: u32) -> Result<(), BucketError> {
    check_sum(bucket, name, crc32c::crc32c(data), crc32c)
}

/// Computes the checksums of the parts of `data`. Fails if `crc32c` is not the checksum of the whole.
pub(crate) fn part_sums(bucket: &str, name: &str, data: &[u8], crc32c: u32) -> Result<PartSums, BucketError> {
    let parts = PartSums::of(data);
    check_sum(bucket, name, parts.crc32c(), crc32c)?;
    Ok(parts)
}

fn check_sum(bucket: &str, name: &str, found: u32, crc32c: u32) -> Result<(), BucketError> {
    if found == crc32c {
        return Ok(());
    }
    Err(BucketError::Corrupt { bucket: bucket.to_owned(), object: name.to_owned(), expected: crc32c, found })
}

/// Decides whether a conditional replacement that found another version has succeeded: only if that version has the same length and
/// checksum.
pub(crate) fn resolve_version_mismatch(
    found: Result<ObjectMeta, BucketError>,
    size: u64,
    crc32c: u32,
) -> Result<Option<Tag>, BucketError> {
    match found {
        Ok(found) if found.size == size && found.crc32c == Some(crc32c) => Ok(found.tag),
        Ok(_) | Err(BucketError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Decides whether a conditional write that found an existing object has succeeded: only if length and checksum agree (law 16).
pub(crate) fn compare_existing(
    bucket: &str,
    existing: &ObjectMeta,
    existing_crc32c: u32,
    data: &[u8],
    crc32c: u32,
) -> Result<PutOutcome, BucketError> {
    if existing.size == data.len() as u64 && existing_crc32c == crc32c {
        return Ok(PutOutcome::Existed);
    }
    Err(BucketError::Conflict {
        bucket: bucket.to_owned(),
        object: existing.name.clone(),
        existing_size: existing.size,
        existing_crc32c,
        size: data.len() as u64,
        crc32c,
    })
}
