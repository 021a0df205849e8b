//! Records where a merge, an append or a salvage has taken its bytes from, and applies a salvage (law 32).
//!
//! The sources are worked out here, from the chunk's list at the time of the commit, so they do not depend on the client's word.

use super::merge::packed_slice;
use super::{Apply, Fail};
use crate::change::Touched;
use crate::inode::Body;
use crate::inode::take_content;
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::query::chunk_views;
use crate::row::{Extent, Window, encode};
use crate::slice_index::{self, SliceLocation, not_indexed};
use crate::txn::SharedRead;
use farshore_types::{
    ChunkRange, CopiedPiece, ErrorKind, ExtentOrder, ExtentView, Ino, LogIndex, Reply, Salvage, SessionId, Slice, SliceId,
    SourceSlice, Sources, Span, visible_spans,
};
use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;

/// The version that introduced sources, and merges that free space.
const SOURCES_SINCE: u32 = 2;
/// So many bytes of a forgotten row count as one unit of work, since the entry's before-images hold them.
const BYTES_PER_WORK: usize = 256;

/// A piece of a new slice: where it begins there, its length, and its source with the offset in it. Zeros have no source.
type Piece = (u32, u32, Option<(SliceId, u32)>);

impl Apply<'_> {
    pub(super) fn keeps_sources(&self) -> bool {
        self.header.version >= SOURCES_SINCE
    }

    /// Records that the slice `id` begins with the bytes of the live slices `replaced`.
    pub(super) fn record_append(&mut self, ino: Ino, id: SliceId, replaced: &[SliceId]) -> Result<(), StorageError> {
        let (mut pieces, mut at) = (Vec::new(), 0);
        for source in replaced {
            let size = self.source(*source)?.slice.size;
            pieces.push((at, size, Some((*source, 0))));
            at += size;
        }
        self.record_sources(ino, id, &pieces)
    }

    /// Records that the slice `id` has the bytes which the extents up to the order `last` show in these ranges of their chunk. Bytes that
    /// later extents hide get no source, because the extents that held them may be gone.
    pub(super) fn record_copy(
        &mut self,
        (ino, id): (Ino, SliceId),
        ranges: &[ChunkRange],
        views: &[ExtentView],
        last: ExtentOrder,
    ) -> Result<(), StorageError> {
        let (spans, mut pieces, mut start) = (visible_spans(views), Vec::new(), 0);
        for range in ranges {
            let (mut position, inside) = (range.position, move |position: u32| start + (position - range.position));
            for span in within(&spans, *range) {
                let view = &views[span.extent];
                pieces.extend((position < span.range.position).then(|| (inside(position), span.range.position - position, None)));
                let source = (view.slice.id != SliceId::HOLE).then_some((view.slice.id, span.offset));
                pieces.extend((view.order <= last).then(|| (inside(span.range.position), span.range.length, source)));
                position = span.range.end();
            }
            pieces.extend((position < range.end()).then(|| (inside(position), range.end() - position, None)));
            start += range.length;
        }
        self.record_sources(ino, id, &pieces)
    }

    fn source(&self, id: SliceId) -> Result<SourceSlice, StorageError> {
        let (record, _) = slice_index::find(&self.txn, id)?.ok_or_else(|| not_indexed(id))?;
        Ok(SourceSlice { slice: Slice { id, size: record.size, checksums: record.joined_checksums() }, added: record.added })
    }

    pub(super) fn record_sources(&mut self, ino: Ino, id: SliceId, pieces: &[Piece]) -> Result<(), StorageError> {
        let ids: BTreeSet<SliceId> = pieces.iter().filter_map(|(_, _, source)| source.map(|(id, _)| id)).collect();
        let slices = ids.iter().map(|id| self.source(*id)).collect::<Result<_, _>>()?;
        let positions: BTreeMap<SliceId, u32> = ids.into_iter().zip(0..).collect();
        let piece =
            |&(at, length, source): &Piece| CopiedPiece { at, length, from: source.map(|(id, offset)| (positions[&id], offset)) };
        let sources = Sources { ino, slices, pieces: pieces.iter().map(piece).collect() };
        self.txn.put_new(&key::sources(self.index, id), encode(&sources))
    }

    pub(super) fn forget_sources(&mut self, through: LogIndex) -> Result<(), StorageError> {
        let (mut keys, mut left) = (Vec::new(), self.budget);
        for row in self.txn.rows(&Key::tag(key::SOURCES_TAG), &key::sources_at(through).end())? {
            if left == 0 {
                break;
            }
            let (key, value) = row?;
            left = left.saturating_sub(1 + value.len() / BYTES_PER_WORK);
            keys.push(key.to_vec());
        }
        keys.iter().try_for_each(|key| self.txn.delete(key))
    }

    pub(super) fn salvage(&mut self, session: SessionId, window: &mut Window, salvage: &Salvage) -> Result<Reply, Fail> {
        let Salvage { ino, chunk, of, id, ref ranges, ref checksums } = *salvage;
        let mut inode = self.inode(ino)?;
        let views = chunk_views(&self.txn, ino, &inode, chunk)?;
        let (size, mut inline) = take_content(&mut inode)?;
        let slice = packed_slice(chunk, id, ranges, checksums)?;
        if self.check_slices(session, window, ino, from_ref(&slice))?.is_empty() {
            return Ok(Reply::Attr(inode.attr(ino)));
        }
        let spans: Vec<Span> = visible_spans(&views).into_iter().filter(|span| views[span.extent].slice.id == of).collect();
        let mut covered = vec![0; views.len()];
        ranges.iter().flat_map(|range| within(&spans, *range)).for_each(|span| covered[span.extent] += span.range.length);
        if of == SliceId::HOLE || covered.iter().sum::<u32>() != slice.size || !inode.cuts.is_empty() {
            return Err(ErrorKind::Changed.into());
        }
        let origin = self.origin(session)?;
        self.consume_slice(session, window, id)?;
        self.record_copy((ino, id), ranges, &views, self.next_order())?;
        let mut shown = vec![0; views.len()];
        spans.iter().for_each(|span| shown[span.extent] += span.range.length);
        for (_, view) in views.iter().enumerate().filter(|(at, view)| view.slice.id == of && shown[*at] == covered[*at]) {
            let key = key::extent(ino, chunk, view.order);
            match self.txn.row::<Extent>(&key)? {
                Some(extent) => self.drop_extent(ino, &key, extent)?,
                None => self.drop_inline(&mut inline, |_| true)?,
            }
        }
        let extent = self.packed_extent(&slice, ranges, origin);
        let row = self.put_extent(ino, chunk, &extent)?;
        self.overwritten_chunks.insert((ino, chunk));
        self.add_slice(&slice, origin, SliceLocation::new(ino, Some(row)))?;
        inode.body = Body::File { size, inline };
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Slices(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }
}

/// The parts of the spans that lie in a range.
fn within(spans: &[Span], range: ChunkRange) -> impl Iterator<Item = Span> {
    let first = spans.partition_point(|span| span.range.end() <= range.position);
    spans[first..].iter().take_while(move |span| span.range.position < range.end()).map(move |span| {
        let position = span.range.position.max(range.position);
        let length = span.range.end().min(range.end()) - position;
        Span { range: ChunkRange { position, length }, offset: span.offset + (position - span.range.position), ..*span }
    })
}
