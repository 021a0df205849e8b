//! Uncommitted writes of one inode, as slices in write order. Pure.
//!
//! A write extends an open slice of its chunk if it begins in the slice's last, unfrozen block or right at the slice's
//! end, and overlaps no later slice. Otherwise it starts a new slice. A full block is frozen: it never changes again,
//! since its upload may have begun (law 16). Later slices overwrite earlier ones, here and in metadata, so slices are
//! committed in order.
//!
//! Appended data has slices of its own, because the cluster may move them to where the file ends by then.

use bytes::{Bytes, BytesMut};
use farshore_types::{CHUNK_SIZE, file_offset};
use std::collections::VecDeque;

/// Most slices of one chunk that can still grow. Beyond it the oldest is sealed.
const OPEN_PER_CHUNK_MAX: usize = 8;

/// A block of a slice. It grows until it is frozen.
#[derive(Debug)]
enum Block {
    Growing(BytesMut),
    Frozen(Bytes),
}

impl Block {
    fn bytes(&self) -> &[u8] {
        match self {
            Block::Growing(bytes) => bytes,
            Block::Frozen(bytes) => bytes,
        }
    }
}

/// One slice. `T` is the state of its upload.
#[derive(Debug)]
pub(super) struct PendingSlice<T> {
    pub serial: u64,
    pub chunk: u32,
    /// Offset inside the chunk, in bytes.
    pub position: u32,
    pub upload: T,
    /// Whether the slice goes to the end of the file, wherever that is at its commit.
    pub is_appended: bool,
    blocks: Vec<Block>,
    length: u32,
    sealed: bool,
}

impl<T> PendingSlice<T> {
    pub fn length(&self) -> u32 {
        self.length
    }

    pub fn is_sealed(&self) -> bool {
        self.sealed
    }

    /// The blocks of a sealed slice.
    pub fn frozen(&self) -> Vec<Bytes> {
        let frozen = |block: &Block| match block {
            Block::Frozen(bytes) => bytes.clone(),
            Block::Growing(_) => unreachable!("a sealed slice has no growing block"),
        };
        self.blocks.iter().map(frozen).collect()
    }

    fn end(&self) -> u32 {
        self.position + self.length
    }

    /// Offset of the first byte, relative to the file.
    pub fn file_start(&self) -> u64 {
        file_offset(self.chunk, self.position)
    }

    /// Offset of the first byte that may still change, relative to the chunk.
    fn soft_start(&self) -> u32 {
        let frozen: usize = self.blocks.iter().map(|b| if let Block::Frozen(bytes) = b { bytes.len() } else { 0 }).sum();
        self.position + frozen as u32
    }

    fn accepts(&self, position: u32) -> bool {
        !self.sealed && position >= self.soft_start() && position <= self.end()
    }
}

/// A block that was just frozen and can be uploaded.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FullBlock {
    pub serial: u64,
    pub index: u32,
    pub data: Bytes,
}

/// All uncommitted writes of one inode.
#[derive(Debug)]
pub(super) struct Pending<T> {
    block_size: u32,
    slices: VecDeque<PendingSlice<T>>,
    next_serial: u64,
}

impl<T> Pending<T> {
    pub fn new(block_size: u32) -> Pending<T> {
        assert!(block_size > 0 && u64::from(block_size) <= CHUNK_SIZE, "format refuses other block sizes");
        Pending { block_size, slices: VecDeque::new(), next_serial: 1 }
    }

    pub fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    pub fn slices(&self) -> impl Iterator<Item = &PendingSlice<T>> {
        self.slices.iter()
    }

    pub fn slice_mut(&mut self, serial: u64) -> Option<&mut PendingSlice<T>> {
        self.slices.iter_mut().find(|slice| slice.serial == serial)
    }

    /// End of the last uncommitted byte, as an offset in the file; 0 without any.
    pub fn end(&self) -> u64 {
        self.slices.iter().map(|s| s.file_start() + u64::from(s.length)).max().unwrap_or(0)
    }

    /// Buffers a write. Returns the blocks that it froze, in order.
    pub fn write(&mut self, offset: u64, data: &[u8], upload: impl FnMut() -> T) -> Vec<FullBlock> {
        self.add(offset, false, data, upload)
    }

    /// As [`Pending::write`], for an append. `offset` is the end of the file as this client knows it.
    pub fn append(&mut self, offset: u64, data: &[u8], upload: impl FnMut() -> T) -> Vec<FullBlock> {
        self.add(offset, true, data, upload)
    }

    /// The least number of oldest slices, from `count` on, after which no append goes on. Only the end of a chunk splits an append.
    pub fn whole_appends(&self, count: usize) -> usize {
        let goes_on = |at: &usize| u64::from(self.slices[at - 1].end()) == CHUNK_SIZE && self.slices[*at].is_appended;
        if count == 0 { 0 } else { count + (count..self.slices.len()).take_while(goes_on).count() }
    }

    /// Whether an appended slice is not where it would go in a file of this committed length.
    pub fn is_displaced(&self, mut size: u64) -> bool {
        self.slices.iter().any(|slice| {
            let is_displaced = slice.is_appended && slice.file_start() != size;
            size = size.max(slice.file_start() + u64::from(slice.length));
            is_displaced
        })
    }

    fn add(&mut self, offset: u64, is_appended: bool, data: &[u8], mut upload: impl FnMut() -> T) -> Vec<FullBlock> {
        let mut full = Vec::new();
        let (mut offset, mut data) = (offset, data);
        while !data.is_empty() {
            let chunk = (offset / CHUNK_SIZE) as u32;
            let position = (offset % CHUNK_SIZE) as u32;
            let length = data.len().min((CHUNK_SIZE - u64::from(position)) as usize);
            let (now, later) = data.split_at(length);
            self.write_chunk((chunk, position), is_appended, now, &mut upload, &mut full);
            offset += length as u64;
            data = later;
        }
        full
    }

    fn write_chunk(
        &mut self,
        (chunk, position): (u32, u32),
        is_appended: bool,
        data: &[u8],
        upload: &mut impl FnMut() -> T,
        full: &mut Vec<FullBlock>,
    ) {
        // The parts of an append must be neighbours, so it extends only the newest slice.
        let fits = |at: &usize| self.slices[*at].is_appended == is_appended && (!is_appended || at + 1 == self.slices.len());
        let at = match self.target(chunk, position, data.len() as u32).filter(fits) {
            Some(at) => at,
            None => {
                self.seal_oldest_open(chunk, full);
                let (serial, upload) = (self.next_serial, upload());
                self.next_serial += 1;
                let slice =
                    PendingSlice { serial, chunk, position, upload, is_appended, blocks: Vec::new(), length: 0, sealed: false };
                self.slices.push_back(slice);
                self.slices.len() - 1
            }
        };
        let block_size = self.block_size as usize;
        extend(&mut self.slices[at], position, data, block_size, full);
    }

    /// Finds the slice that a write may extend. No later slice may overlap the write.
    fn target(&self, chunk: u32, position: u32, length: u32) -> Option<usize> {
        for (at, slice) in self.slices.iter().enumerate().rev().filter(|(_, slice)| slice.chunk == chunk) {
            if slice.accepts(position) {
                return Some(at);
            }
            if slice.position < position + length && position < slice.end() {
                return None;
            }
        }
        None
    }

    fn seal_oldest_open(&mut self, chunk: u32, full: &mut Vec<FullBlock>) {
        let open = |slice: &&mut PendingSlice<T>| slice.chunk == chunk && !slice.sealed;
        if self.slices.iter_mut().filter(open).count() >= OPEN_PER_CHUNK_MAX
            && let Some(oldest) = self.slices.iter_mut().find(open)
        {
            full.extend(seal(oldest));
        }
    }

    /// Seals the first `count` slices, so that all their blocks can be uploaded. Returns the blocks that this froze.
    pub fn seal_first(&mut self, count: usize) -> Vec<FullBlock> {
        self.slices.iter_mut().take(count).filter_map(seal).collect()
    }

    /// Removes the `count` oldest slices, after they were committed or discarded.
    pub fn remove_first(&mut self, count: usize) -> Vec<PendingSlice<T>> {
        self.slices.drain(..count).collect()
    }

    /// Whether a write touches these bytes of the file.
    pub fn touches(&self, from: u64, to: u64) -> bool {
        self.slices.iter().any(|slice| slice.file_start() < to && from < slice.file_start() + u64::from(slice.length))
    }

    /// Copies the uncommitted bytes in `offset..offset + out.len()` to `out`. Returns the ranges that it copied, as
    /// offsets in the file.
    pub fn overlay(&self, offset: u64, out: &mut [u8]) -> Vec<(u64, u64)> {
        let to = offset + out.len() as u64;
        let mut covered = Vec::new();
        for slice in &self.slices {
            let mut start = slice.file_start();
            for block in &slice.blocks {
                let bytes = block.bytes();
                let end = start + bytes.len() as u64;
                let (low, high) = (start.max(offset), end.min(to));
                if low < high {
                    out[(low - offset) as usize..(high - offset) as usize]
                        .copy_from_slice(&bytes[(low - start) as usize..(high - start) as usize]);
                    covered.push((low, high));
                }
                start = end;
            }
        }
        covered
    }
}

fn seal<T>(slice: &mut PendingSlice<T>) -> Option<FullBlock> {
    slice.sealed = true;
    let index = slice.blocks.len().checked_sub(1)?;
    freeze(slice, index)
}

fn freeze<T>(slice: &mut PendingSlice<T>, index: usize) -> Option<FullBlock> {
    let Block::Growing(bytes) = &mut slice.blocks[index] else { return None };
    let data = std::mem::take(bytes).freeze();
    slice.blocks[index] = Block::Frozen(data.clone());
    Some(FullBlock { serial: slice.serial, index: index as u32, data })
}

fn extend<T>(slice: &mut PendingSlice<T>, position: u32, data: &[u8], block_size: usize, full: &mut Vec<FullBlock>) {
    assert!(slice.accepts(position), "frozen bytes never change (law 16)");
    let mut at = (position - slice.position) as usize;
    let mut data = data;
    while !data.is_empty() {
        let (index, inside) = (at / block_size, at % block_size);
        if index == slice.blocks.len() {
            // After a full block most slices get another one. Growing step by step would copy most of its bytes.
            let capacity = if index > 0 { block_size } else { 0 };
            slice.blocks.push(Block::Growing(BytesMut::with_capacity(capacity)));
        }
        let Block::Growing(block) = &mut slice.blocks[index] else { unreachable!("`accepts` keeps writes out of frozen blocks") };
        let count = data.len().min(block_size - inside);
        let (now, later) = data.split_at(count);
        let over = count.min(block.len() - inside);
        block[inside..inside + over].copy_from_slice(&now[..over]);
        block.extend_from_slice(&now[over..]);
        if block.len() == block_size {
            full.extend(freeze(slice, index));
        }
        at += count;
        data = later;
    }
    slice.length = slice.length.max(at as u32);
    if u64::from(slice.end()) == CHUNK_SIZE {
        full.extend(seal(slice));
    }
    let sum: usize = slice.blocks.iter().map(|b| b.bytes().len()).sum();
    assert_eq!(sum, slice.length as usize, "a slice is as long as its blocks");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::segments;
    use farshore_types::{ChunkRange, ExtentOrder, ExtentView, Slice, SliceId};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    const BLOCK: u32 = 64;

    #[derive(Clone, Debug)]
    enum Step {
        Write(u64, usize),
        Commit(usize),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        // Around a chunk's border, so that writes cross it.
        let base = CHUNK_SIZE - 512;
        let write = (0..1024u64, 1..300usize).prop_map(move |(at, len)| Step::Write(base + at, len));
        let tail = (0..40u64, 1..100usize).prop_map(move |(n, len)| Step::Write(base + n * 25, len));
        proptest::collection::vec(prop_oneof![3 => write, 3 => tail, 1 => (0..6usize).prop_map(Step::Commit)], 1..60)
    }

    /// The extents and objects that metadata and bucket would hold after the commits.
    #[derive(Default)]
    struct Committed {
        views: BTreeMap<u32, Vec<ExtentView>>,
        objects: BTreeMap<(u64, u32), Bytes>,
    }

    impl Committed {
        fn commit(&mut self, pending: &mut Pending<()>, count: usize, uploaded: &BTreeMap<(u64, u32), Bytes>) {
            let count = count.min(pending.slices.len());
            let last: Vec<FullBlock> = pending.seal_first(count);
            let mut objects = uploaded.clone();
            objects.extend(last.into_iter().map(|b| ((b.serial, b.index), b.data)));
            for slice in pending.remove_first(count) {
                let blocks = slice.frozen();
                for (index, data) in blocks.iter().enumerate() {
                    let sent = &objects[&(slice.serial, index as u32)];
                    assert_eq!(sent, data, "what was handed to the upload never changed");
                    self.objects.insert((slice.serial, index as u32), data.clone());
                }
                let checksums = blocks.iter().map(|b| crc32c::crc32c(b)).collect();
                let id = SliceId(slice.serial);
                let ranges = vec![ChunkRange { position: slice.position, length: slice.length }];
                let view = ExtentView::new(ExtentOrder::INLINE, ranges, Slice { id, size: slice.length, checksums }, None);
                self.views.entry(slice.chunk).or_default().push(view);
            }
        }

        fn read(&self, offset: u64, out: &mut [u8]) {
            for (n, byte) in out.iter_mut().enumerate() {
                let at = offset + n as u64;
                let (chunk, position) = ((at / CHUNK_SIZE) as u32, (at % CHUNK_SIZE) as u32);
                let views = self.views.get(&chunk).map_or(&[][..], |views| views);
                let segment = &segments(views, position, position + 1, BLOCK).unwrap()[0];
                *byte = segment
                    .source
                    .as_ref()
                    .map_or(0, |(block, inside)| self.objects[&(block.key.slice.0, block.key.index)][*inside as usize]);
            }
        }
    }

    proptest! {
        #[test]
        fn buffers_and_commits_read_as_one_file(steps in steps()) {
            let base = CHUNK_SIZE - 512;
            let mut model = vec![0u8; 2048];
            let mut pending = Pending::<()>::new(BLOCK);
            let mut uploaded = BTreeMap::new();
            let mut committed = Committed::default();
            for (n, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Write(offset, len) => {
                        let data: Vec<u8> = (0..len).map(|i| (n * 31 + i + 1) as u8).collect();
                        let at = (offset - base) as usize;
                        model[at..at + len].copy_from_slice(&data);
                        for block in pending.write(offset, &data, || ()) {
                            let before = uploaded.insert((block.serial, block.index), block.data);
                            prop_assert!(before.is_none(), "a block is frozen once");
                        }
                    }
                    Step::Commit(count) => committed.commit(&mut pending, count, &uploaded),
                }
                let mut seen = vec![0u8; 2048];
                committed.read(base, &mut seen);
                pending.overlay(base, &mut seen);
                prop_assert_eq!(&seen, &model);
                for from in (base..base + 2048).step_by(100) {
                    let copied = pending.overlay(from, &mut [0; 16]);
                    prop_assert_eq!(pending.touches(from, from + 16), !copied.is_empty());
                }
            }
        }
    }

    #[test]
    fn a_sequential_writer_makes_one_slice_a_chunk() {
        let mut pending = Pending::<()>::new(1 << 20);
        let data = vec![1u8; 300_000];
        let mut offset = 0;
        let mut full = 0;
        while offset < CHUNK_SIZE + 5_000_000 {
            full += pending.write(offset, &data, || ()).len() as u64;
            offset += data.len() as u64;
        }
        assert_eq!(pending.slices.len(), 2);
        assert_eq!(full, offset >> 20);
        assert!(pending.slices[0].is_sealed() && !pending.slices[1].is_sealed());
        assert_eq!(pending.end(), offset);
    }

    #[test]
    fn an_append_across_two_chunks_is_committed_whole_and_apart_from_other_writes() {
        let mut pending = Pending::<()>::new(BLOCK);
        pending.write(CHUNK_SIZE - 8, b"own", || ());
        pending.append(CHUNK_SIZE - 5, b"0123456789", || ());
        pending.write(CHUNK_SIZE + 5, b"own", || ());
        let slices: Vec<_> = pending.slices().map(|slice| (slice.length(), slice.is_appended)).collect();
        assert_eq!(slices, [(3, false), (5, true), (5, true), (3, false)]);
        assert_eq!([2, 3].map(|count| pending.whole_appends(count)), [3, 3]);
        assert_eq!([0, CHUNK_SIZE - 5, CHUNK_SIZE].map(|size| pending.is_displaced(size)), [false, false, true]);
    }

    #[test]
    fn a_block_behind_a_full_one_has_room_for_all_that_it_may_get() {
        let mut pending = Pending::<()>::new(BLOCK);
        pending.write(0, &[1; BLOCK as usize + 1], || ());
        let Block::Growing(block) = &pending.slices[0].blocks[1] else { panic!("it is not full") };
        assert!(block.capacity() >= BLOCK as usize);
    }

    #[test]
    fn law_27_open_slices_of_a_chunk_are_bounded() {
        let mut pending = Pending::<()>::new(BLOCK);
        for n in 0..100 {
            pending.write(n * 200, b"x", || ());
        }
        let open = pending.slices().filter(|slice| !slice.is_sealed()).count();
        assert_eq!(open, OPEN_PER_CHUNK_MAX);
    }
}
