//! Lets the export of a lost file read the bytes that a merge, an append or a repack has only copied (law 32).
//!
//! The sources of such a copy are rewound or forgotten, and its blocks may lie only in the lost region. So the record of the file's chunk gets
//! further extents, which show the same bytes from older slices. This cluster's bucket has those. It keeps them with the manifest if the tail
//! has made the copy, and otherwise until the copy has arrived or is salvaged.

use crate::replicate::sources::{Custody, complete_at, trace};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ChunkRange, ExtentView, LogIndex, Provenance, Slice, SliceId, SourceSlice, split_checksums};

/// Most further extents of one chunk, counted together with their checksums. Beyond it the export needs the copy (law 27).
const ADDED_MAX: usize = 16_384;

/// Puts such extents on top of each copy among these.
pub(super) fn add_older(kv: &dyn KvRead, extents: &mut Vec<ExtentView>) -> Result<(), StorageError> {
    if farshore_meta::first_with_sources(kv, LogIndex(0))?.is_none() {
        return Ok(());
    }
    let Some((complete, home)) = complete_at(kv)?.zip(farshore_syncer::home(kv)?) else { return Ok(()) };
    let mut room = ADDED_MAX;
    for view in std::mem::take(extents) {
        let (order, older) = (view.order, older_bytes(kv, &view, complete)?);
        extents.push(view);
        for (range, slice, offset) in older {
            let Some(left) = room.checked_sub(1 + slice.checksums.len()) else { break };
            room = left;
            let (checksums, lengths) = split_checksums(&slice.checksums, slice.size, home.block_size);
            let (slice, stored_lengths) = (Slice { checksums: checksums.to_vec(), ..slice }, lengths.to_vec());
            extents.push(ExtentView { offset, stored_lengths, ..ExtentView::new(order, vec![range], slice, None) });
        }
    }
    Ok(())
}

/// The ranges of an extent that were copied from slices which the bucket has, each with that slice and the offset in it. The bucket has
/// every block of this zone that was live at the index `complete`.
fn older_bytes(kv: &dyn KvRead, view: &ExtentView, complete: LogIndex) -> Result<Vec<(ChunkRange, Slice, u32)>, StorageError> {
    let (header, record) = (farshore_meta::header(kv)?, farshore_meta::slice_record(kv, view.slice.id)?);
    // Only the floor speaks for the blocks of all zones (law 42).
    let floor = farshore_syncer::floor(kv, &header.lineage)?;
    let known = if header.owns_slice(view.slice.id) { complete } else { floor };
    let Some(added) = record.map(|record| record.added).filter(|added| *added > known) else { return Ok(Vec::new()) };
    let (mut wanted, mut offset, mut found) = (Vec::new(), view.offset, Vec::new());
    for range in &view.ranges {
        wanted.push((range.position, offset..offset + range.length));
        offset += range.length;
    }
    let is_here = |source: &SourceSlice, custody, _| match custody {
        Custody::Own => Ok(source.added <= complete),
        // The age of a later arrival is unknown, so the export tries the oldest source.
        _ => Ok(source.added <= floor || farshore_meta::sources(kv, source.slice.id, source.added)?.is_none()),
    };
    trace(kv, (view.slice.id, added), wanted, is_here, |place, provenance| {
        let range = ChunkRange { position: place.start, length: place.end - place.start };
        found.extend(match provenance {
            Provenance::Original => None,
            Provenance::Zeros => Some((range, Slice { id: SliceId::HOLE, size: range.length, checksums: Vec::new() }, 0)),
            Provenance::Copied(source, offset) => Some((range, source.slice.clone(), offset)),
        });
    })?;
    Ok(found)
}
