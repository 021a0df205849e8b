//! Shows the blocks that JuiceFS has stored under the names that a volume has for them (decision 0134).
//!
//! Every bucket is opened behind a [`Linked`]. It passes all requests on, except those for the blocks of foreign slices in a bucket that has
//! the volume's [`Link`]. Such a block is read from JuiceFS's object, or else from the volume's own name, to which a repair writes.
//!
//! **This is the only code that knows the names of JuiceFS's blocks, and it deletes or replaces one only if the link says that they are
//! adopted.** So no deletion, full sync, repair or destruction can do that earlier, whatever it believes.

mod link;
mod shards;

pub use link::{JuiceVolume, Link};
pub use shards::JuiceShards;

use crate::bucket::compare_existing;
use crate::{Bucket, BucketError, LifecycleRule, ListPage, ObjectMeta, PutOutcome, Retention, Tag};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_types::{BlockKey, Locked, SliceId};
use shards::{Found, WINDOW};
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// What is known of a volume's link.
#[derive(Clone, Debug)]
struct Known {
    link: Option<Arc<Link>>,
    /// A link is written before any foreign slice exists. So one that was absent when a foreign block was asked for stays so.
    was_asked_for_block: bool,
}

/// What a listing has found of a window, and not returned yet.
#[derive(Debug)]
struct Rest {
    /// The last name of the page that was returned.
    after: String,
    blocks: VecDeque<Found>,
    next_window: u64,
}

#[derive(Debug)]
pub(crate) struct Linked {
    own: Arc<dyn Bucket>,
    shards: JuiceShards,
    known: Mutex<HashMap<String, Known>>,
    rest: Mutex<Option<Rest>>,
}

fn name_of(volume: &str, block: BlockKey) -> String {
    format!("{volume}/{}", block.object_name())
}

/// The volume and the block that a name stands for, if that is of a foreign slice.
fn foreign_block(name: &str) -> Option<(&str, BlockKey)> {
    let (volume, rest) = name.split_once('/')?;
    Some((volume, BlockKey::parse(rest).ok().filter(|block| block.slice.foreign().is_some())?))
}

fn named(name: &str, meta: ObjectMeta) -> ObjectMeta {
    ObjectMeta { name: name.to_owned(), ..meta }
}

impl Linked {
    pub fn new(own: Arc<dyn Bucket>, shards: JuiceShards) -> Linked {
        Linked { own, shards, known: Mutex::default(), rest: Mutex::default() }
    }

    /// Reads a volume's link, unless what is known `suffices`.
    async fn link(
        &self,
        volume: &str,
        is_for_block: bool,
        suffices: impl Fn(&Known) -> bool,
    ) -> Result<Option<Arc<Link>>, BucketError> {
        let known = self.known.locked().get(volume).cloned();
        if let Some(known) = known.filter(suffices) {
            return Ok(known.link);
        }
        let link = Link::read(&*self.own, volume).await?.map(Arc::new);
        self.known.locked().insert(volume.to_owned(), Known { link: link.clone(), was_asked_for_block: is_for_block });
        Ok(link)
    }

    /// JuiceFS's name of an object, and whether it is adopted. A caller that `changes` it gets the link as it is now.
    async fn foreign(&self, name: &str, changes: bool) -> Result<Option<(String, bool)>, BucketError> {
        let Some((volume, block)) = foreign_block(name) else { return Ok(None) };
        let suffices = |known: &Known| match &known.link {
            Some(link) => !changes || link.juicefs.is_adopted,
            None => known.was_asked_for_block,
        };
        let link = self.link(volume, true, suffices).await?;
        Ok(link.and_then(|link| Some((link.juicefs.object_of(block)?, link.juicefs.is_adopted))))
    }

    /// The attributes of JuiceFS's object; `None` if it is missing.
    async fn present(&self, theirs: &str) -> Result<Option<ObjectMeta>, BucketError> {
        match self.shards.of(theirs).head(theirs).await {
            Err(BucketError::NotFound { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// At least `limit` foreign blocks whose names follow `after`, in the order of these names, or else all of them.
    async fn list_foreign(&self, volume: &str, juicefs: &JuiceVolume, after: &str, limit: usize) -> Result<Rest, BucketError> {
        let windows = (juicefs.ids.end - juicefs.ids.start).div_ceil(WINDOW);
        let kept = self.rest.locked().take_if(|rest| rest.after == after);
        let mut rest = kept.unwrap_or_else(|| {
            // All foreign ids have as many digits, so the names of two windows are in the order of their numbers.
            let start = |window: u64| BlockKey { slice: SliceId(juicefs.ids.start + window * WINDOW), index: 0, size: 0 };
            let (mut low, mut high) = (0, windows);
            while high - low > 1 {
                let middle = low.midpoint(high);
                *(if name_of(volume, start(middle)).as_str() <= after { &mut low } else { &mut high }) = middle;
            }
            Rest { after: after.to_owned(), blocks: VecDeque::new(), next_window: low }
        });
        while rest.blocks.len() < limit && rest.next_window < windows {
            let (mut found, covered) = self.shards.list(juicefs, rest.next_window).await?;
            found.retain(|(block, _)| name_of(volume, *block).as_str() > after);
            found.sort_by_cached_key(|(block, _)| block.object_name());
            rest.blocks.extend(found);
            rest.next_window += covered;
        }
        Ok(rest)
    }

    /// Adds the foreign blocks to a page of the volume's own objects.
    async fn merged(
        &self,
        (volume, juicefs): (&str, &JuiceVolume),
        own: ListPage,
        after: &str,
        limit: usize,
    ) -> Result<ListPage, BucketError> {
        let mut rest = self.list_foreign(volume, juicefs, after, limit.saturating_add(1)).await?;
        let (mut own_objects, mut objects) = (VecDeque::from(own.objects), Vec::new());
        // Beyond the last of its own objects, the page could miss further ones.
        while objects.len() < limit && !(own_objects.is_empty() && own.more) {
            let theirs = rest.blocks.front().map(|(block, size)| (name_of(volume, *block), *size));
            match theirs.filter(|(name, _)| own_objects.front().is_none_or(|own| *name <= own.name)) {
                Some((name, size)) => {
                    rest.blocks.pop_front();
                    own_objects.pop_front_if(|own| own.name == name);
                    objects.push(ObjectMeta::plain(&name, size, None, None));
                }
                None if own_objects.is_empty() => break,
                None => objects.extend(own_objects.pop_front()),
            }
        }
        let more = own.more || !own_objects.is_empty() || !rest.blocks.is_empty();
        *self.rest.locked() = objects.last().filter(|_| more).map(|last| Rest { after: last.name.clone(), ..rest });
        Ok(ListPage { objects, more })
    }
}

#[async_trait]
impl Bucket for Linked {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        if let Some((theirs, _)) = self.foreign(name, false).await? {
            match self.shards.of(&theirs).get(&theirs).await {
                Err(BucketError::NotFound { .. }) => {}
                found => return found.map(|(data, meta)| (data, named(name, meta))),
            }
        }
        self.own.get(name).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        if let Some((theirs, _)) = self.foreign(name, false).await? {
            match self.shards.of(&theirs).get_range(&theirs, range.clone()).await {
                Err(BucketError::NotFound { .. }) => {}
                found => return found.map(|(data, meta)| (data, named(name, meta))),
            }
        }
        self.own.get_range(name, range).await
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        if let Some((theirs, _)) = self.foreign(name, false).await?
            && let Some(meta) = self.present(&theirs).await?
        {
            return Ok(named(name, meta));
        }
        self.own.head(name).await
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        if let Some((theirs, _)) = self.foreign(name, false).await?
            && let Some(meta) = self.present(&theirs).await?
        {
            let existing = match meta.crc32c {
                Some(existing) => existing,
                None => crc32c::crc32c(&self.shards.of(&theirs).get(&theirs).await?.0),
            };
            return compare_existing(self.url(), &meta, existing, &data, crc32c);
        }
        self.own.put_new(name, data, crc32c).await
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let Some((theirs, is_adopted)) = self.foreign(name, true).await? else { return self.own.put_replace(name, data).await };
        match self.present(&theirs).await? {
            None => self.own.put_replace(name, data).await,
            Some(_) if is_adopted => self.shards.of(&theirs).put_replace(&theirs, data).await,
            Some(_) => {
                let detail = "it belongs to JuiceFS, and is not replaced before `farshore adopt`".to_owned();
                Err(BucketError::Other { bucket: self.url().to_owned(), object: theirs, detail })
            }
        }
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        self.own.put_if_same(name, data, was).await
    }

    /// JuiceFS's object stays unless it is adopted. A full sync finds it again then.
    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        if let Some((theirs, true)) = self.foreign(name, true).await? {
            self.shards.of(&theirs).delete(&theirs).await?;
        }
        self.own.delete(name).await
    }

    /// Only a listing of exactly `VOLUME/chunks/` has the foreign blocks.
    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        let own = self.own.list(prefix, after, limit).await?;
        let Some(volume) = prefix.strip_suffix("/chunks/").filter(|volume| !volume.contains('/')) else { return Ok(own) };
        match self.link(volume, false, |_| after.is_some()).await? {
            Some(link) => self.merged((volume, &link.juicefs), own, after.unwrap_or_default(), limit).await,
            None => Ok(own),
        }
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        self.own.lifecycle_rules().await
    }

    async fn retention(&self, name: &str) -> Result<Retention, BucketError> {
        self.own.retention(name).await
    }

    #[cfg(feature = "s3")]
    fn plain(self: Arc<Self>) -> Option<crate::PlainBucket> {
        self.own.clone().plain()
    }

    /// A foreign block has two possible places.
    #[cfg(feature = "s3")]
    fn locate(self: Arc<Self>, name: &str) -> Option<crate::Located> {
        self.own.clone().locate(name).filter(|_| foreign_block(name).is_none())
    }

    fn url(&self) -> &str {
        self.own.url()
    }
}
