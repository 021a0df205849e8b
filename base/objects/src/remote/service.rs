//! The trait that each SDK implements, and the values that pass through it.

use super::{Failure, OwnSum, Target, TimeFormat};
use crate::keeper::Presigned;
use crate::parts::PartSums;
use crate::{Credentials, LifecycleRule, ObjectMeta, OldVersions, Retention, Tag};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_types::Timestamp;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::Receiver;

/// An SDK's client for one bucket, with one set of keys. Each call is one attempt, and runs in its caller's task.
#[async_trait]
pub trait Service: Send + Sync + 'static {
    /// Makes a client with other keys. For the cloud's own chain, the new client searches again. The error holds no secret.
    async fn with_keys(&self, credentials: &Credentials) -> Result<Arc<dyn Service>, String>;

    /// Reads the whole object, or a range that is not empty. The attributes are those of the whole object.
    async fn fetch(&self, target: Target<'_>, range: Option<Range<u64>>) -> Result<(Bytes, ObjectMeta), Failure>;

    async fn head(&self, target: Target<'_>) -> Result<ObjectMeta, Failure>;

    /// A checksum of the whole object, if the service has one. The default is the one that Farshore stores with its own objects.
    async fn own_sum(&self, target: Target<'_>) -> Result<Option<OwnSum>, Failure> {
        Ok(self.head(target).await?.crc32c.map(OwnSum::of_crc32c))
    }

    /// Writes the object in one request. Fails with [`Failure::Unmet`] if the condition does not hold.
    async fn put(&self, target: Target<'_>, upload: Upload<'_>) -> Result<Tag, Failure>;

    /// Copies an object of the same service, and returns the new object's attributes as [`ObjectMeta::confirmed`] has them. Fails with
    /// [`Failure::Unmet`] if the target exists.
    async fn copy(&self, target: Target<'_>, _original: Original<'_>) -> Result<ObjectMeta, Failure> {
        Err(Failure::Final(target.other("this kind of bucket copies no objects")))
    }

    /// Writes an object of which the service keeps no CRC-32C that it could repeat for a copy. The default suits a service that computes
    /// one for every object.
    async fn put_probe(&self, target: Target<'_>, data: &Bytes) -> Result<(), Failure> {
        self.put(target, Upload { data, parts: &PartSums::of(data), condition: Condition::Any, mtime: None }).await.map(drop)
    }

    async fn delete(&self, target: Target<'_>) -> Result<(), Failure>;

    /// Signs a GET, or a PUT that creates an object with these checksums, as if that was done `age` ago by the service's clock. Fails while
    /// the service has not answered any request.
    async fn presign(&self, target: Target<'_>, _upload: Option<&PartSums>, _age: Duration) -> Result<Presigned, Failure> {
        Err(Failure::Final(target.other("this kind of bucket signs no requests")))
    }

    /// Lists one page of the keys that begin with the target's key, in the service's order. For the names of blocks that is byte order.
    async fn list(&self, target: Target<'_>, listing: Listing<'_>) -> Result<Listed, Failure>;

    /// See [`crate::Bucket::lifecycle_rules`].
    async fn lifecycle_rules(&self, target: Target<'_>) -> Result<Option<Vec<LifecycleRule>>, Failure>;

    /// See [`crate::Bucket::retention`].
    async fn retention(&self, _target: Target<'_>) -> Result<Retention, Failure> {
        Ok(OldVersions::Unknown.into())
    }

    /// Tells the client that a request ended in silence. A client whose requests share a connection gives that connection up.
    fn fell_silent(&self) {}

    /// The same client, which takes and lists keys as they are; `None` if this one escapes none.
    fn verbatim(&self) -> Option<Arc<dyn Service>> {
        None
    }

    /// Begins a multipart upload, and returns its id. `None` if large objects go by [`Service::put_streamed`].
    async fn begin_parts(&self, _target: Target<'_>, _mtime: Option<Timestamp>) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    /// See [`super::PlainBucket::put_part`].
    async fn put_part(&self, target: Target<'_>, _id: &str, _number: u16, _data: &Bytes) -> Result<Tag, Failure> {
        Err(no_large_objects(target))
    }

    /// See [`super::PlainBucket::stored_parts`].
    async fn stored_parts(&self, _target: Target<'_>, _id: &str) -> Result<Vec<(u16, Tag)>, Failure> {
        Ok(Vec::new())
    }

    /// See [`super::PlainBucket::complete`]. It gets the same `mtime` as [`Service::begin_parts`], and a service takes either.
    async fn join_parts(&self, target: Target<'_>, _id: &str, _parts: &[Tag], _mtime: Option<Timestamp>) -> Result<(), Failure> {
        Err(no_large_objects(target))
    }

    /// See [`super::PlainBucket::abort`]. The default suits a service that drops abandoned parts by itself.
    async fn drop_parts(&self, _target: Target<'_>, _id: &str) -> Result<(), Failure> {
        Ok(())
    }

    /// See [`super::PlainBucket::put_streamed`]. A wait for the next part must be inside [`crate::Transfer::hold`].
    async fn put_streamed(
        &self,
        target: Target<'_>,
        _size: u64,
        _parts: Receiver<Bytes>,
        _mtime: Option<Timestamp>,
    ) -> Result<(), Failure> {
        Err(no_large_objects(target))
    }
}

fn no_large_objects(target: Target<'_>) -> Failure {
    Failure::Final(target.other("this kind of bucket takes no object in parts"))
}

/// The precondition of an upload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Condition<'a> {
    /// Only if no object has the name.
    Absent,
    /// Always.
    Any,
    /// Only if the object is this version.
    Same(&'a Tag),
}

/// The data of a write, with its checksums and its condition.
#[derive(Clone, Copy)]
pub struct Upload<'a> {
    pub data: &'a Bytes,
    pub parts: &'a PartSums,
    pub condition: Condition<'a>,
    /// See [`ObjectMeta::mtime`].
    pub mtime: Option<Timestamp>,
}

impl Upload<'_> {
    /// The metadata of the new object.
    pub fn metadata(&self, names: &SumNames, format: TimeFormat) -> HashMap<String, String> {
        names.metadata(self.parts).into_iter().chain(format.entry(self.mtime)).collect()
    }
}

/// The object that a service is to copy.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Original<'a> {
    /// The name of its bucket.
    pub bucket: &'a str,
    pub key: &'a str,
    pub parts: &'a PartSums,
}

impl Original<'_> {
    /// The metadata of the copy.
    pub fn metadata(&self) -> HashMap<String, String> {
        SumNames::COPIED.metadata(self.parts)
    }
}

/// Which page of a listing is wanted.
#[derive(Clone, Copy)]
pub struct Listing<'a> {
    /// The caller drops the keys up to this one (inclusive), so a service may begin earlier.
    pub after: Option<&'a str>,
    /// [`Listed::next`] of the page before.
    pub token: Option<&'a str>,
    /// How many keys the caller can use.
    pub limit: usize,
}

impl<'a> Listing<'a> {
    /// The key to start from, for a service whose token says where each later page starts.
    pub fn start(self) -> Option<&'a str> {
        self.after.filter(|_| self.token.is_none())
    }
}

/// One page of a listing. Its names are whole keys, with the bucket's prefix.
pub struct Listed {
    pub objects: Vec<ObjectMeta>,
    /// The token of the next page; `None` on the last one.
    pub next: Option<String>,
    /// What the service says about some of the objects, by their whole keys.
    pub marks: HashMap<String, Mark>,
}

/// What a listing says about an object besides its attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mark {
    /// It stands for a directory, whatever its key ends in.
    Directory,
}

/// The names under which an object's metadata holds its checksum, and those of its parts.
pub struct SumNames {
    pub whole: &'static str,
    pub parts: &'static str,
}

impl SumNames {
    pub const USUAL: SumNames = SumNames { whole: "farshore-crc32c", parts: "farshore-crc32c-parts" };
    /// For an object that the service has copied. Nobody has compared its bytes with these checksums before it was stored.
    pub(crate) const COPIED: SumNames = SumNames { whole: "farshore-source-crc32c", ..SumNames::USUAL };

    /// The checksum that an object should have, if the service has copied it.
    pub(crate) fn of_source(metadata: Option<&HashMap<String, String>>) -> Option<u32> {
        u32::from_str_radix(metadata?.get(SumNames::COPIED.whole)?, 16).ok()
    }

    /// The metadata of a new object.
    pub fn metadata(&self, parts: &PartSums) -> HashMap<String, String> {
        let sums = [(self.whole, Some(format!("{:08x}", parts.crc32c()))), (self.parts, parts.to_text())];
        sums.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?))).collect()
    }

    /// Adds to `meta` the checksums that `stored` finds by their names.
    pub fn read<'a>(&self, meta: ObjectMeta, stored: impl Fn(&str) -> Option<&'a str>) -> ObjectMeta {
        let crc32c = stored(self.whole).and_then(|text| u32::from_str_radix(text, 16).ok());
        // JuiceFS stores the checksum of a block in decimal. Other programs may mean something else by that name.
        let crc32c = crc32c.or_else(|| stored("crc32c").filter(|_| meta.name.contains("/chunks/"))?.parse().ok());
        ObjectMeta { crc32c, parts: stored(self.parts).and_then(|text| PartSums::parse(text, meta.size)), ..meta }
    }
}

impl ObjectMeta {
    /// Gives a copy the checksum of its source. This is for a read, whose bytes are then verified against it.
    pub fn expecting(self, metadata: Option<&HashMap<String, String>>) -> ObjectMeta {
        ObjectMeta { crc32c: self.crc32c.or(SumNames::of_source(metadata)), ..self }
    }

    /// Gives the object a checksum only if it is a copy, and the service has `computed` that of its source (law 16).
    pub fn confirmed(self, metadata: Option<&HashMap<String, String>>, computed: Option<u32>) -> ObjectMeta {
        ObjectMeta { crc32c: SumNames::of_source(metadata).filter(|source| Some(*source) == computed), ..self }
    }
}

/// The name of a part at a service that lets the client choose it. Azure wants one length for all names, which is 21 in every release.
pub fn part_name(md5: &[u8], number: u16) -> String {
    format!("{}{number:05}", hex::encode(&md5[..8]))
}

/// The size of the whole object in the header `Content-Range` of a part, such as `bytes 0-9/100`.
pub fn size_of_whole(range: &str) -> Option<u64> {
    range.rsplit_once('/')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_an_object_is_read_from_a_part_of_it() {
        assert_eq!(size_of_whole("bytes 32768-65535/4194304"), Some(4_194_304));
        assert_eq!((size_of_whole("bytes 0-9/*"), size_of_whole("")), (None, None), "a service need not know it");
    }
}
