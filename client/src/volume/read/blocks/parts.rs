//! Parts of blocks, which random readers fetch from buckets instead of whole blocks.
//!
//! One request fetches all neighbouring parts that a read needs and that are not in memory. Readers of the same part wait for the same
//! request. A block whose reader keeps coming back is worth being fetched whole ([`is_worth_whole`]).

use super::remote::{self, Fetch, Remote};
use super::{BlockError, ByLength};
use crate::buckets::wanted::{Piece, Wanted};
use crate::layout::BlockRef;
use bytes::{Bytes, BytesMut};
use farshore_codec::{FRAME_BYTES, Frames};
use farshore_objects::parts::part_bytes;
use farshore_types::Locked;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

/// Size limit of the parts in memory, in bytes.
const MEMORY_BYTES: u64 = 32 << 20;
/// Estimated number of parts in memory, which sizes the cache's tables.
const MEMORY_PARTS: usize = 1024;
/// Most blocks whose fetched parts are counted. At the limit all counts are forgotten.
const COUNTED_MAX: usize = 1 << 16;
/// Fetched parts after which the whole block is fetched, if the disk cache has free space.
const PARTS_BEFORE_WHOLE: u64 = 4;

/// How the stored bytes of a block are divided into parts.
#[derive(Clone)]
pub(super) enum Division {
    /// As [`farshore_objects::parts`] divides a block that is stored as it is.
    Even,
    /// Each frame is a part.
    Framed(Arc<Frames>),
}

impl Division {
    /// Where these parts are stored.
    fn place(&self, block: &BlockRef, parts: Range<u32>) -> Range<u32> {
        let part_bytes = part_bytes(block.key.size.into()) as u32;
        match self {
            Division::Even => parts.start * part_bytes..block.key.size.min(parts.end * part_bytes),
            Division::Framed(frames) => frames.place(&parts),
        }
    }

    /// Where a part is in a run that begins with the part `first`.
    fn in_run(&self, block: &BlockRef, first: u32, part: u32) -> Range<usize> {
        let (run, own) = (self.place(block, first..part + 1), self.place(block, part..part + 1));
        (own.start - run.start) as usize..run.len()
    }

    /// Where some stored bytes are in a part that they touch.
    fn within(&self, block: &BlockRef, part: u32, bytes: &Range<u32>) -> Range<usize> {
        let own = self.place(block, part..part + 1);
        (own.start.max(bytes.start) - own.start) as usize..(own.end.min(bytes.end) - own.start) as usize
    }
}

/// A part, by its block and its number there.
type Part = (BlockRef, u32);

/// Neighbouring parts that came with one request. `None`: the block can only be read whole.
type Run = Option<(u32, Bytes)>;

#[derive(Default)]
struct State {
    running: HashMap<Part, Fetch<Run>>,
    /// Bytes that were fetched of each block.
    fetched: HashMap<BlockRef, u64>,
}

impl State {
    fn count(&mut self, block: BlockRef, bytes: usize) {
        if self.fetched.len() >= COUNTED_MAX && !self.fetched.contains_key(&block) {
            self.fetched.clear();
        }
        *self.fetched.entry(block).or_default() += bytes as u64;
    }
}

/// Where a part comes from.
enum Source {
    Memory(Bytes),
    Bucket(Fetch<Run>),
}

pub(super) struct Parts {
    remote: Arc<Remote>,
    memory: quick_cache::sync::Cache<Part, Bytes, ByLength>,
    state: Mutex<State>,
}

/// Whether to fetch a whole block of `size` bytes after `fetched` bytes of its parts. In a full disk cache the block evicts others, so its
/// reader must have needed half of it. The client then fetches at most three times what was needed.
fn is_worth_whole(fetched: u64, size: u64, has_space: bool) -> bool {
    let enough = if has_space { PARTS_BEFORE_WHOLE * part_bytes(size) } else { size / 2 };
    fetched >= enough.min(size / 2)
}

/// The numbers of the [even](Division::Even) parts that a range touches.
pub(super) fn touched(block: &BlockRef, range: &Range<u32>) -> Range<u32> {
    let part_bytes = part_bytes(block.key.size.into()) as u32;
    range.start / part_bytes..range.end.div_ceil(part_bytes)
}

impl Parts {
    pub fn new(remote: Arc<Remote>) -> Arc<Parts> {
        let memory = quick_cache::sync::Cache::with_weighter(MEMORY_PARTS, MEMORY_BYTES, ByLength);
        Arc::new(Parts { remote, memory, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Whether to read this range by parts: the block has several parts, and the range is less than half of the block.
    pub fn suit(block: &BlockRef, range: &Range<u32>) -> bool {
        let size = block.key.size;
        u64::from(size) > part_bytes(size.into()) && range.end - range.start < size / 2
    }

    /// The stored bytes, if they lie in one part, and that is in memory.
    pub fn cached(&self, block: &BlockRef, division: &Division, parts: Range<u32>, bytes: &Range<u32>) -> Option<Bytes> {
        let data = (parts.len() == 1).then(|| self.memory.get(&(*block, parts.start)))??;
        Some(data.slice(division.within(block, parts.start, bytes)))
    }

    /// Reads stored bytes, which lie in these parts. `None` if the block can only be read whole.
    pub async fn read(
        self: &Arc<Self>,
        block: &BlockRef,
        division: &Division,
        parts: Range<u32>,
        bytes: &Range<u32>,
    ) -> Result<Option<Bytes>, BlockError> {
        let mut found = BytesMut::new();
        for (part, source) in parts.clone().zip(self.sources(block, division, parts.clone())) {
            let data = match source {
                Source::Memory(data) => data,
                Source::Bucket(fetch) => match fetch.await? {
                    Some((first, run)) => run.slice(division.in_run(block, first, part)),
                    None => return Ok(None),
                },
            };
            let wanted = data.slice(division.within(block, part, bytes));
            if parts.len() == 1 {
                return Ok(Some(wanted));
            }
            found.extend_from_slice(&wanted);
        }
        Ok(Some(found.freeze()))
    }

    /// Whether the block is worth being fetched whole now.
    pub fn want_whole(&self, block: &BlockRef, has_space: bool) -> bool {
        let fetched = self.state().fetched.get(block).copied().unwrap_or(0);
        is_worth_whole(fetched, block.stored_length.into(), has_space)
    }

    /// Resets the block's count of fetched bytes, since the whole block was fetched.
    pub fn fetched_whole(&self, block: &BlockRef) {
        self.state().fetched.remove(block);
    }

    /// Removes all parts of a block from memory.
    pub fn forget(&self, block: &BlockRef) {
        (0..block.key.size.div_ceil(FRAME_BYTES)).for_each(|part| drop(self.memory.remove(&(*block, part))));
    }

    /// Finds a source for each part. Starts fetches for parts that are neither in memory nor in flight.
    fn sources(self: &Arc<Self>, block: &BlockRef, division: &Division, parts: Range<u32>) -> Vec<Source> {
        let mut state = self.state();
        let mut sources: Vec<Source> = Vec::with_capacity(parts.len());
        while sources.len() < parts.len() {
            let next = parts.start + sources.len() as u32;
            let find = |part: u32| {
                // A fetch puts its parts into memory before it leaves `running`, for which it needs the lock.
                let cached = self.memory.get(&(*block, part)).map(Source::Memory);
                cached.or_else(|| state.running.get(&(*block, part)).cloned().map(Source::Bucket))
            };
            match find(next) {
                Some(source) => sources.push(source),
                None => {
                    let end = (next + 1..parts.end).find(|part| find(*part).is_some()).unwrap_or(parts.end);
                    let fetch = self.start(&mut state, block, division.clone(), next..end);
                    sources.extend((next..end).map(|_| Source::Bucket(fetch.clone())));
                }
            }
        }
        sources
    }

    /// Fetches neighbouring parts with one request.
    fn start(self: &Arc<Self>, state: &mut State, block: &BlockRef, division: Division, parts: Range<u32>) -> Fetch<Run> {
        let piece = match &division {
            Division::Even => Piece::Parts,
            Division::Framed(frames) => Piece::Frames(frames.clone(), parts.clone()),
        };
        let wanted = Wanted { bytes: division.place(block, parts.clone()), piece, first: !state.fetched.contains_key(block) };
        let (this, remote, block, first) = (self.clone(), self.remote.clone(), *block, parts.start);
        let fetch = async move { Ok(remote.parts(&block, &wanted).await?.map(|data| (first, data))) };
        let numbers = parts.clone();
        let fetch = remote::start(fetch, move |result| {
            if let Ok(Some((first, run))) = result {
                for part in numbers.clone() {
                    // Each part has its memory to itself, so that the cache can free it.
                    this.memory.insert((block, part), Bytes::copy_from_slice(&run[division.in_run(&block, *first, part)]));
                }
            }
            let mut state = this.state();
            if let Ok(Some((_, run))) = result {
                state.count(block, run.len());
            }
            numbers.for_each(|part| drop(state.running.remove(&(block, part))));
        });
        state.running.extend(parts.map(|part| ((block, part), fetch.clone())));
        fetch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_without_room_whole_blocks_are_fetched_for_those_who_need_much_of_them() {
        let size = 4 << 20;
        assert!(is_worth_whole(128 << 10, size, true) && !is_worth_whole(96 << 10, size, true));
        assert!(is_worth_whole(2 << 20, size, false) && !is_worth_whole(1 << 20, size, false));
        assert!(is_worth_whole(32 << 10, 64 << 10, true), "half of a small block is enough in any case");
    }
}
