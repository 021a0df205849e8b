//! A bucket as JuiceFS sees it: the FNV-1a of an object's name picks its shard, and Farshore's own layout does not apply.

use super::link::JuiceVolume;
use crate::{Bucket, BucketError};
use farshore_types::{BlockKey, Locked};
use futures::stream::{self, StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// The numbers of slices that are listed together. It is a power of ten, so that their names begin alike.
pub(super) const WINDOW: u64 = 10_000;
/// The numbers in one of JuiceFS's upper directories, and most of their blocks that are listed at once.
const MILLION: u64 = 1_000_000;
const MILLION_BLOCKS_MAX: usize = if cfg!(test) { 3 } else { 500_000 };
/// Most listings that run at once, and the objects that each asks for at a time.
const AT_ONCE: usize = 32;
const PAGE: usize = 1000;

/// A block, and the length of its object.
pub(super) type Found = (BlockKey, u64);

/// The single buckets behind a URL.
#[derive(Clone, Debug)]
pub struct JuiceShards(pub(crate) Vec<Arc<dyn Bucket>>);

impl JuiceShards {
    /// The shard in which JuiceFS keeps the object of this name.
    pub fn of(&self, name: &str) -> &dyn Bucket {
        let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        &*self.0[hash as usize % self.0.len()]
    }

    /// The name of the object that has the uuid of a volume of JuiceFS.
    pub fn uuid_object(volume: &str) -> String {
        format!("{volume}/juicefs_uuid")
    }

    /// The blocks from a window on, in no order, and the number of windows that they cover.
    ///
    /// A volume that has lived long has few blocks for its ids, and a hash prefix takes 256 requests for each listing. So a million of numbers
    /// is listed at once if its blocks fit into memory.
    pub(super) async fn list(&self, volume: &JuiceVolume, window: u64) -> Result<(Vec<Found>, u64), BucketError> {
        let start = window * WINDOW;
        if start.is_multiple_of(MILLION) {
            let found = self.list_span(volume, start..start + MILLION, MILLION_BLOCKS_MAX).await?;
            if found.len() <= MILLION_BLOCKS_MAX {
                return Ok((found, MILLION / WINDOW));
            }
        }
        Ok((self.list_span(volume, start..start + WINDOW, usize::MAX).await?, 1))
    }

    /// The blocks of the slices with these numbers, which are a window or a million. It ends early once it has more than `most`.
    async fn list_span(&self, volume: &JuiceVolume, numbers: Range<u64>, most: usize) -> Result<Vec<Found>, BucketError> {
        let (name, million) = (&volume.name, numbers.start / MILLION);
        let is_window = numbers.start > 0 && numbers.end - numbers.start == WINDOW;
        let digits = if is_window { (numbers.start / WINDOW).to_string() } else { String::new() };
        let prefixes: Vec<String> = match volume.hash_prefix {
            true => (0..256).map(|hash| format!("{name}/chunks/{hash:02X}/{million}/{digits}")).collect(),
            false => vec![format!("{name}/chunks/{million}/{digits}")],
        };
        let (span, mut lanes) = (Span { volume, numbers, most, found: Mutex::default() }, Vec::new());
        for prefix in &prefixes {
            lanes.extend(self.0.iter().map(|shard| self.list_lane(shard, prefix, &span)));
        }
        stream::iter(lanes).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        Ok(std::mem::take(&mut span.found.locked()))
    }

    async fn list_lane(&self, shard: &Arc<dyn Bucket>, prefix: &str, span: &Span<'_>) -> Result<(), BucketError> {
        let mut after = None::<String>;
        while span.found.locked().len() <= span.most {
            let mut page = shard.list(prefix, after.as_deref(), PAGE).await?;
            let is_wanted = |block: &BlockKey| span.numbers.contains(&(block.slice.0 - span.volume.ids.start));
            for object in page.objects.iter().filter(|object| std::ptr::addr_eq(self.of(&object.name), &**shard)) {
                span.found
                    .locked()
                    .extend(span.volume.block_of(&object.name).filter(is_wanted).map(|block| (block, object.size)));
            }
            after = page.objects.pop().map(|object| object.name);
            if !page.more || after.is_none() {
                break;
            }
        }
        Ok(())
    }
}

/// A listing that is under way.
struct Span<'a> {
    volume: &'a JuiceVolume,
    numbers: Range<u64>,
    most: usize,
    found: Mutex<Vec<Found>>,
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::MemoryBucket;
    use farshore_types::Compression;
    use farshore_types::foreign::ForeignEncoding;

    #[tokio::test]
    async fn a_million_with_too_many_blocks_is_listed_by_windows_and_each_block_once() {
        let encoding = ForeignEncoding { compression: Compression::None, cipher: None };
        let block = |number| BlockKey { slice: encoding.id(number).unwrap(), index: 0, size: 1 };
        // The names of 100, 1000 and 100,000 begin like those of the window from 10,000 on.
        let numbers = [1, 100, 1000, 9999, 10_000, 19_999, 100_000, 999_999, MILLION, 2 * MILLION - 1];
        for hash_prefix in [false, true] {
            let (name, ids) = ("old".to_owned(), block(0).slice.0..block(2 * MILLION).slice.0);
            let volume = JuiceVolume { name, uuid: String::new(), hash_prefix, ids, is_adopted: false };
            let shards = JuiceShards(vec![Arc::new(MemoryBucket::new("a")), Arc::new(MemoryBucket::new("b"))]);
            for name in numbers.map(|number| volume.object_of(block(number)).unwrap()) {
                shards.of(&name).put_replace(&name, "x".into()).await.unwrap();
            }
            let (mut window, mut listings, mut all) = (0, 0, Vec::new());
            while window < 2 * MILLION / WINDOW {
                let (mut found, covered) = shards.list(&volume, window).await.unwrap();
                found.sort_unstable();
                all.extend(found);
                (window, listings) = (window + covered, listings + 1);
            }
            assert_eq!((all, listings), (numbers.map(|number| (block(number), 1)).to_vec(), MILLION / WINDOW + 1));
        }
    }
}
