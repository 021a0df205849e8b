//! A bucket in memory, for tests and simulations.

use crate::bucket::{check_data, compare_existing, part_sums, resolve_version_mismatch};
use crate::parts::PartSums;
use crate::{Bucket, BucketError, LifecycleRule, ListPage, ObjectMeta, OldVersions, PutOutcome, Retention, Tag};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_types::Locked;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{Bound, Range};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

/// A bucket in memory.
#[derive(Debug)]
pub struct MemoryBucket {
    url: String,
    objects: Mutex<BTreeMap<String, Object>>,
    /// Versions so far, of all objects.
    versions: AtomicU64,
}

/// An object, with the checksums that it was stored with.
#[derive(Debug)]
struct Object {
    data: Bytes,
    crc32c: u32,
    parts: PartSums,
    version: u64,
}

impl Object {
    fn meta(&self, name: &str) -> ObjectMeta {
        let parts = Some(self.parts.clone()).filter(|parts| parts.sums().len() > 1);
        let (size, crc32c) = (self.data.len() as u64, Some(self.crc32c));
        let tag = Some(Tag(self.version.to_string()));
        ObjectMeta { crc32c, parts, tag, ..ObjectMeta::plain(name, size, None, None) }
    }
}

impl MemoryBucket {
    /// An empty bucket, called `memory://NAME` in messages.
    pub fn new(name: &str) -> MemoryBucket {
        MemoryBucket { url: format!("memory://{name}"), objects: Mutex::default(), versions: AtomicU64::new(0) }
    }

    /// Replaces an object's bytes and keeps its checksums, as bit rot does.
    pub fn rot(&self, name: &str, data: Bytes) {
        if let Some(object) = self.objects().get_mut(name) {
            object.data = data;
        }
    }

    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Object>> {
        self.objects.locked()
    }

    fn object(&self, data: Bytes, parts: PartSums) -> Object {
        Object { data, crc32c: parts.crc32c(), parts, version: self.versions.fetch_add(1, Ordering::Relaxed) }
    }

    fn find(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        let objects = self.objects();
        let object = objects.get(name).ok_or_else(|| self.absent(name))?;
        Ok((object.data.clone(), object.meta(name)))
    }

    fn absent(&self, name: &str) -> BucketError {
        BucketError::NotFound { bucket: self.url.clone(), object: name.to_owned() }
    }
}

#[async_trait]
impl Bucket for MemoryBucket {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        let (data, meta) = self.find(name)?;
        check_data(&self.url, name, &data, meta.crc32c.expect("objects in memory always have a checksum"))?;
        Ok((data, meta))
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        let (data, meta) = self.find(name)?;
        if range.is_empty() {
            return Ok((Bytes::new(), meta));
        }
        if range.start >= meta.size {
            let detail = format!("the range starts at byte {}, the object has {}", range.start, meta.size);
            return Err(BucketError::Other { bucket: self.url.clone(), object: name.to_owned(), detail });
        }
        Ok((data.slice(range.start as usize..range.end.min(meta.size) as usize), meta))
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        self.find(name).map(|(_, meta)| meta)
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        let parts = part_sums(&self.url, name, &data, crc32c)?;
        match self.objects().entry(name.to_owned()) {
            Entry::Vacant(vacant) => {
                vacant.insert(self.object(data, parts));
                Ok(PutOutcome::Created)
            }
            Entry::Occupied(occupied) => {
                let existing = occupied.get();
                compare_existing(&self.url, &existing.meta(name), existing.crc32c, &data, crc32c)
            }
        }
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let parts = PartSums::of(&data);
        self.objects().insert(name.to_owned(), self.object(data, parts));
        Ok(())
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        let new = self.object(data.clone(), PartSums::of(&data));
        let mut objects = self.objects();
        match objects.get_mut(name) {
            Some(old) if old.version.to_string() == was.0 => {
                *old = new;
                Ok(old.meta(name).tag)
            }
            Some(other) => resolve_version_mismatch(Ok(other.meta(name)), data.len() as u64, new.crc32c),
            None => Ok(None),
        }
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.objects().remove(name);
        Ok(())
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        let objects = self.objects();
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let mut wanted = objects.range::<str, _>((start, Bound::Unbounded)).take_while(|(name, _)| name.starts_with(prefix));
        let page: Vec<ObjectMeta> =
            wanted.by_ref().take(limit).map(|(name, object)| ObjectMeta { tag: None, ..object.meta(name) }).collect();
        Ok(ListPage { more: limit > 0 && wanted.next().is_some(), objects: page })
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
