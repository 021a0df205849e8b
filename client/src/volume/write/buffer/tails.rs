//! The ends of the files that this client appends to, so that a file which grows by a few bytes at a time has few slices.
//!
//! A program that flushes its log after each line would make a slice, and so an object, of each line. Instead the client
//! coalesces an append with the short slices before it: it uploads their bytes again together with the new ones, and one
//! commit replaces them.
//!
//! **A slice stays only if it is longer than all that follows it, with the append.** So
//! - a byte that is uploaded again lies in a slice at least twice as long afterwards. For lines of 100 bytes that is at most 10 times
//!   until it is in a slice of [`SHORT`], or 1 KB an append, less than the headers of its requests;
//! - the lengths of the slices that stay at least double, so at most 16 of them are short.
//!
//! Coalescing the whole short tail each time would send 32 KiB for each line. It would also leave no slice for long enough to be
//! copied to other regions, whose `data_synced` can only advance to an index at which no block is missing (law 13). With this
//! rule half of the appends leave the slices before them alone, a quarter leave all but one, and so on: every region catches up
//! as far as its line allows.

use crate::layout::BlockRef;
use crate::session::Session;
use crate::volume::read::blocks::Blocks;
use bytes::Bytes;
use farshore_types::{BlockKey, CHUNK_SIZE, ExtentView, Ino, Locked, MIN_BLOCK_SIZE, Query, QueryReply, SliceId};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Slices of at least this length are never coalesced. A shorter slice is a single block on every volume.
const SHORT: u32 = MIN_BLOCK_SIZE;
/// Most files whose end is known, and most of their bytes in memory. At a limit all are forgotten, and asked for again (law 27).
const FILES_MAX: usize = 4096;
const BYTES_MAX: usize = 16 << 20;
/// How long an append may wait for the bytes before it. After that it is committed without coalescing.
const READ_WITHIN: Duration = Duration::from_secs(1);

/// The short slices at the end of a file. They are the newest of their chunk, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Tail {
    /// Length of the file.
    end: u64,
    /// Each with its bytes, if this client has written them. Then it is never read, and only its key counts.
    slices: Vec<(BlockRef, Option<Bytes>)>,
}

impl Tail {
    fn bytes(&self) -> usize {
        self.slices.iter().filter_map(|(_, data)| data.as_ref()).map(Bytes::len).sum()
    }
}

#[derive(Debug, Default)]
struct KnownTails {
    of: HashMap<Ino, Tail>,
    bytes: usize,
}

impl KnownTails {
    fn remove(&mut self, ino: Ino) -> Option<Tail> {
        let tail = self.of.remove(&ino)?;
        self.bytes -= tail.bytes();
        Some(tail)
    }

    fn insert(&mut self, ino: Ino, tail: Tail) {
        self.remove(ino);
        if self.of.len() >= FILES_MAX || self.bytes + tail.bytes() > BYTES_MAX {
            *self = KnownTails::default();
        }
        self.bytes += tail.bytes();
        self.of.insert(ino, tail);
    }
}

/// The slices that are coalesced with an append, and their bytes.
#[derive(Debug)]
pub(super) struct CoalescedSlices {
    pub slices: Vec<SliceId>,
    pub bytes: Vec<Bytes>,
}

/// The last slice of a commit.
pub(super) struct LastSlice<'a> {
    pub id: SliceId,
    pub blocks: &'a [Bytes],
    /// Where the slice's new bytes begin in the file; `None` if the commit had other slices before it.
    pub begins: Option<u64>,
    /// Where the slice ends in the file.
    pub ends: u64,
    /// How many slices this slice has replaced.
    pub replaced: usize,
}

/// The known ends of files. The commit detects changes that other clients have made since.
pub(crate) struct Tails {
    blocks: Arc<Blocks>,
    session: Arc<Session>,
    known: Mutex<KnownTails>,
}

impl Tails {
    pub fn new(blocks: Arc<Blocks>, session: Arc<Session>) -> Arc<Tails> {
        Arc::new(Tails { blocks, session, known: Mutex::default() })
    }

    fn known(&self) -> MutexGuard<'_, KnownTails> {
        self.known.locked()
    }

    /// The slices to coalesce with an append of `size` bytes at `end`, the end of the file. `None` if there are none, or they
    /// cannot be read now.
    pub(super) async fn coalesce(&self, ino: Ino, end: u64, size: u32) -> Option<CoalescedSlices> {
        if self.session.only_appends() {
            return None;
        }
        let known = self.known().of.get(&ino).filter(|tail| tail.end == end).cloned();
        let tail = match known {
            Some(tail) => tail,
            None => self.ask(ino, end).await?,
        };
        let lengths: Vec<u32> = tail.slices.iter().map(|(slice, _)| slice.key.size).collect();
        let coalesced = &tail.slices[tail.slices.len() - coalesce_count(&lengths, size)..];
        if coalesced.is_empty() {
            return None;
        }
        let read = coalesced.iter().map(|(slice, data)| async {
            match data {
                Some(data) => Ok(data.clone()),
                None => self.blocks.get(*slice).await,
            }
        });
        let bytes = tokio::time::timeout(READ_WITHIN, futures::future::try_join_all(read)).await.ok()?.ok()?;
        Some(CoalescedSlices { slices: coalesced.iter().map(|(slice, _)| slice.key.slice).collect(), bytes })
    }

    /// Asks the cluster for the slices at the end of a file.
    async fn ask(&self, ino: Ino, end: u64) -> Option<Tail> {
        let chunk = (end / CHUNK_SIZE) as u32;
        let QueryReply::Slices(views) = self.session.query(Query::Slices { ino, chunk }).await.ok()? else { return None };
        let slices = short_end(&views, (end % CHUNK_SIZE) as u32).into_iter().map(|slice| (slice, None)).collect();
        let tail = Tail { end, slices };
        self.known().insert(ino, tail.clone());
        Some(tail)
    }

    /// Records the last slice of a commit by this client. `size` is the file's length after it.
    pub(super) fn committed(&self, ino: Ino, last: LastSlice, size: u64) {
        let LastSlice { id, blocks, begins, ends, replaced } = last;
        let continues = |tail: &Tail| begins == Some(tail.end) && !tail.end.is_multiple_of(CHUNK_SIZE);
        let mut known = self.known();
        let mut tail = known.remove(ino).filter(continues).unwrap_or_default();
        tail.slices.truncate(tail.slices.len().saturating_sub(replaced));
        match blocks {
            [data] if data.len() < SHORT as usize && ends == size => {
                let key = BlockKey { slice: id, index: 0, size: data.len() as u32 };
                tail.slices.push((BlockRef::plain(key, crc32c::crc32c(data)), Some(data.clone())));
            }
            // The earlier slices are no longer the newest, or no longer at the end.
            _ => tail.slices.clear(),
        }
        known.insert(ino, Tail { end: size, ..tail });
    }

    /// Drops a file's cached tail, which other clients may have changed.
    pub(super) fn forget(&self, ino: Ino) {
        self.known().remove(ino);
    }
}

/// How many of the last slices to coalesce with an append: back to the earliest slice that is not longer than all that follows it.
fn coalesce_count(lengths: &[u32], size: u32) -> usize {
    let (mut following, mut count) = (size, 0);
    for (before, length) in lengths.iter().rev().enumerate() {
        if *length <= following {
            count = before + 1;
        }
        following += length;
    }
    count
}

/// The short slices at the end of a chunk's list that lie one after the other up to `end`.
fn short_end(views: &[ExtentView], mut end: u32) -> Vec<BlockRef> {
    let mut slices = Vec::new();
    for view in views.iter().rev() {
        let ([range], [_]) = (view.ranges.as_slice(), view.slice.checksums.as_slice()) else { break };
        if range.end() != end || view.slice.size >= SHORT || view.is_partial() {
            break;
        }
        let key = BlockKey { slice: view.slice.id, index: 0, size: view.slice.size };
        slices.extend(BlockRef::of_slice(key, &view.slice.checksums, &view.stored_lengths));
        end = range.position;
    }
    slices.reverse();
    slices
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{ChunkRange, ExtentOrder, Slice};

    /// Simulates appends of these lengths. Returns the lengths at the end, and the bytes that were uploaded.
    fn append(lengths: impl Iterator<Item = u32>) -> (Vec<u32>, u64, usize) {
        let (mut tail, mut uploaded, mut longest) = (Vec::new(), 0, 0);
        for length in lengths {
            let kept = tail.len() - coalesce_count(&tail, length);
            let whole = length + tail.drain(kept..).sum::<u32>();
            uploaded += u64::from(whole);
            match whole < SHORT {
                true => tail.push(whole),
                false => tail.clear(),
            }
            longest = longest.max(tail.len());
        }
        (tail, uploaded, longest)
    }

    #[test]
    fn lines_are_uploaded_a_few_times_and_make_few_slices() {
        for (line, times) in [(1u32, 9), (10, 8), (100, 6), (4096, 4), (60_000, 2)] {
            let count = 200_000;
            let (_, uploaded, longest) = append((0..count).map(|_| line));
            let written = u64::from(line) * count;
            assert!(uploaded <= times * written, "{line}: {uploaded} for {written} bytes");
            assert!(longest <= 17, "{line}: {longest} short slices");
        }
    }

    #[test]
    fn whatever_the_lengths_the_slices_that_stay_double() {
        let mut random = 1u64;
        let lengths = std::iter::from_fn(|| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            Some(1 + (random >> 40) as u32 % [3, 50, 5000][(random >> 33) as usize % 3])
        });
        assert!(append(lengths.take(100_000)).2 <= 17);
        let (falling, ..) = append((1..300).rev());
        assert!(falling.len() <= 17, "{falling:?}");
        for (at, length) in falling.iter().enumerate() {
            assert!(*length > falling[at + 1..].iter().sum::<u32>(), "{falling:?}");
        }
    }

    #[test]
    fn half_of_the_appends_leave_the_others_time_to_be_copied() {
        let mut tail = Vec::new();
        let mut alone = 0;
        for _ in 0..512 {
            let count = coalesce_count(&tail, 100);
            alone += usize::from(count == 0);
            let whole = 100 + tail.drain(tail.len() - count..).sum::<u32>();
            tail.push(whole);
        }
        assert_eq!((alone, tail), (256, vec![51_200]));
    }

    #[test]
    fn law_27_the_known_ends_have_bounds() {
        let mut known = KnownTails::default();
        let block = BlockRef::plain(BlockKey { slice: SliceId(1), index: 0, size: 60_000 }, 0);
        let tail = || Tail { end: 60_000, slices: vec![(block, Some(Bytes::from(vec![0; 60_000])))] };
        for ino in 0..1000 {
            known.insert(Ino(ino), tail());
            known.insert(Ino(ino), tail());
            assert!(known.bytes <= BYTES_MAX && known.bytes == known.of.len() * 60_000);
        }
        for ino in 0..2 * FILES_MAX as u64 {
            known.insert(Ino(ino), Tail::default());
            assert!(known.of.len() <= FILES_MAX);
        }
        assert_eq!(known.remove(Ino(0)), None, "it was forgotten");
    }

    #[test]
    fn only_short_slices_without_anything_above_them_are_the_end() {
        let view = |id: u64, position, length| {
            let slice = Slice { id: SliceId(id), size: length, checksums: if id == 0 { vec![] } else { vec![id as u32] } };
            ExtentView::new(ExtentOrder::INLINE, vec![ChunkRange { position, length }], slice, None)
        };
        let ids = |views: &[ExtentView], end| short_end(views, end).iter().map(|slice| slice.key.slice.0).collect::<Vec<_>>();
        let views = [view(1, 0, SHORT), view(2, SHORT, 5), view(3, SHORT + 5, 2)];
        assert_eq!(ids(&views, SHORT + 7), [2, 3]);
        assert_eq!(ids(&views, SHORT + 8), [0; 0], "another client has made the file longer");
        assert_eq!(ids(&[views.as_slice(), &[view(4, 0, 1)]].concat(), SHORT + 7), [0; 0], "one was written since");
        assert_eq!(ids(&[view(2, 0, 5), view(0, 5, 9), view(3, 14, 2)], 16), [3], "a hole");
    }
}
