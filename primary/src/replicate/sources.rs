//! Decides how long the sources of slices are kept, and which slices should be salvaged from them (law 32).
//!
//! A cluster's floor holds the sources of every slice that its bucket lacks (law 14). A region that has only a bucket reports no floor,
//! so its ledger holds them here.

use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{
    BlockKey, ClusterId, EndangeredCursor, EndangeredSlice, Ino, LogIndex, Provenance, RegionState, SliceId, SourceSlice,
    blocks_of,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Most owed blocks that one page of endangered slices examines.
const PAGE: usize = 512;
/// A page takes no further slice once it has so many chunks. It names no more than these of one slice, whose next ones follow when they are salvaged.
const CHUNKS_MAX: usize = 65_536;
const UNLIMITED: LogIndex = LogIndex(u64::MAX);

/// An index at which the bucket of this ledger has every block; `None` while its history is being listed.
pub(super) fn complete_at(ledger: &dyn KvRead) -> Result<Option<LogIndex>, StorageError> {
    if farshore_syncer::history(ledger)?.pending {
        return Ok(None);
    }
    let header = farshore_meta::header(ledger)?;
    let synced = farshore_syncer::data_synced(ledger, header.index, &header.lineage)?;
    Ok(Some(synced.unwrap_or(farshore_syncer::floor(ledger, &header.lineage)?)))
}

/// Blocks that were dropped after this index are sources of a slice that some region without a cluster may lack.
pub fn deletion_limit(kv: &dyn KvRead) -> Result<LogIndex, StorageError> {
    let mut limit = UNLIMITED;
    let volume = farshore_meta::volume(kv)?;
    for region in volume.iter().flat_map(|volume| volume.data_regions()).filter(|region| region.state == RegionState::Active) {
        if let Some(ledger) = farshore_meta::region_view(kv, region.id)?
            && let Some(complete) = complete_at(&ledger)?
            && let Some(first) = farshore_meta::first_with_sources(kv, complete)?
        {
            limit = limit.min(LogIndex(first.0 - 1));
        }
    }
    Ok(limit)
}

/// The index up to which sources can be forgotten now, if there are any. They go with the before-images, so that few entries are spent
/// on them.
pub fn forgettable(kv: &dyn KvRead, roster: &[ClusterId]) -> Result<Option<LogIndex>, StorageError> {
    let Some(first) = farshore_meta::first_with_sources(kv, LogIndex(0))? else { return Ok(None) };
    let floor = farshore_syncer::lowest_floor(kv, &farshore_meta::header(kv)?.lineage, roster)?;
    let through = floor.min(farshore_meta::lowest_reachable(kv)?).min(deletion_limit(kv)?);
    Ok((first <= through).then_some(through))
}

/// A page of the slices below `root` that have sources, and that this cluster's bucket lacks since a failover or after a failed copy.
pub fn endangered(
    kv: &dyn KvRead,
    from: Option<EndangeredCursor>,
    root: Ino,
) -> Result<(Vec<EndangeredSlice>, Option<EndangeredCursor>), StorageError> {
    let Some(first) = farshore_meta::first_with_sources(kv, LogIndex(0))? else { return Ok((vec![], None)) };
    let lineage = farshore_meta::header(kv)?.lineage;
    let failover = lineage.0.iter().rfind(|epoch| !epoch.planned).map(|epoch| epoch.start).unwrap_or_default();
    let owed = farshore_syncer::owed_from(kv, from.map_or((first, None), |(added, block)| (added, Some(block))), PAGE + 1)?;
    let doubtful = owed.iter().take(PAGE).filter(|(added, _, row)| *added <= failover || row.reason.is_some());
    let mut slices = Vec::new();
    for (added, slice) in doubtful.map(|(added, block, _)| (*added, block.slice)).collect::<BTreeSet<_>>() {
        if farshore_meta::sources(kv, slice, added)?.is_none() {
            continue;
        }
        if slices.len() >= CHUNKS_MAX {
            return Ok((
                slices,
                owed.iter().find(|(_, block, _)| block.slice == slice).map(|(added, block, _)| (*added, *block)),
            ));
        }
        for (ino, chunk) in farshore_meta::slice_owners_after(kv, slice, None, CHUNKS_MAX)? {
            if farshore_meta::is_within(kv, ino, root)? {
                slices.push(EndangeredSlice { ino, chunk, slice });
            }
        }
    }
    Ok((slices, owed.get(PAGE).map(|(added, block, _)| (*added, *block))))
}

/// What is known of the blocks of sources beyond the ledger, which never hears of a copy whose block was dropped meanwhile.
#[derive(Default)]
pub(crate) struct Evidence {
    /// The blocks that somebody has seen in a bucket.
    pub found: BTreeSet<BlockKey>,
    /// Collects the other blocks that were needed, unless they are known to be lost.
    pub unproven: BTreeSet<BlockKey>,
}

/// Those of these bytes of an owed slice that no source in this cluster's bucket has, in order.
pub fn unbacked(kv: &dyn KvRead, slice: (SliceId, LogIndex), bytes: Vec<Range<u32>>) -> Result<Vec<Range<u32>>, StorageError> {
    unbacked_with(kv, slice, bytes, &mut Evidence::default())
}

pub(crate) fn unbacked_with(
    kv: &dyn KvRead,
    (slice, added): (SliceId, LogIndex),
    bytes: Vec<Range<u32>>,
    evidence: &mut Evidence,
) -> Result<Vec<Range<u32>>, StorageError> {
    let Some(complete) = complete_at(kv)?.filter(|complete| *complete < added) else { return Ok(bytes) };
    let (mut lacking, block_size) = (Vec::new(), farshore_syncer::home(kv)?.map(|home| home.block_size));
    // One missing block holds the watermark back, while later ones are copied.
    let is_here = |source: &SourceSlice, bytes: Range<u32>| -> Result<bool, StorageError> {
        let Some(block_size) = block_size else { return Ok(source.added <= complete) };
        let (wanted, mut has_all) = (bytes.start / block_size..bytes.end.div_ceil(block_size), true);
        for block in
            blocks_of(source.slice.id, source.slice.size, block_size).take(wanted.end as usize).skip(wanted.start as usize)
        {
            if farshore_syncer::is_lost(kv, block)? {
                return Ok(false);
            }
            if source.added > complete
                && !evidence.found.contains(&block)
                && !farshore_syncer::was_copied(kv, block, source.added)?
            {
                evidence.unproven.insert(block);
                has_all = false;
            }
        }
        Ok(has_all)
    };
    let wanted = bytes.into_iter().map(|bytes| (bytes.start, bytes)).collect();
    trace(kv, (slice, added), wanted, is_here, |place, provenance| {
        lacking.extend((provenance == Provenance::Original).then_some(place));
    })?;
    lacking.sort_unstable_by_key(|bytes| bytes.start);
    Ok(lacking)
}

/// Follows bytes of a slice through its sources, until they are original, are zeros, or lie in a source that `is_here` accepts. Each wanted
/// range comes with the place at which it begins for the caller, and `found` gets the places of its parts.
pub(super) fn trace(
    kv: &dyn KvRead,
    (slice, added): (SliceId, LogIndex),
    wanted: Vec<(u32, Range<u32>)>,
    mut is_here: impl FnMut(&SourceSlice, Range<u32>) -> Result<bool, StorageError>,
    mut found: impl FnMut(Range<u32>, Provenance<'_>),
) -> Result<(), StorageError> {
    // A source is older than its copy, so each slice is read once.
    let mut open = BTreeMap::from([((added, slice), wanted)]);
    while let Some(((added, slice), wanted)) = open.pop_last() {
        let sources = farshore_meta::sources(kv, slice, added)?;
        for (start, bytes) in wanted {
            let parts =
                sources.as_ref().map_or_else(|| vec![(bytes.clone(), Provenance::Original)], |it| it.split(bytes.clone()));
            for (part, provenance) in parts {
                let (at, length) = (start + (part.start - bytes.start), part.end - part.start);
                match provenance {
                    Provenance::Copied(source, offset) if !is_here(source, offset..offset + length)? => {
                        open.entry((source.added, source.slice.id)).or_default().push((at, offset..offset + length));
                    }
                    _ => found(at..at + length, provenance),
                }
            }
        }
    }
    Ok(())
}

/// Whether a file shows bytes of this owed block that a salvage would save. A write-off would let their sources be deleted.
pub(crate) fn can_be_salvaged(kv: &dyn KvRead, block: BlockKey) -> Result<bool, StorageError> {
    let Some((added, _)) = farshore_syncer::owed(kv, block)? else { return Ok(false) };
    let length = |all: &[Range<u32>]| all.iter().map(Range::len).sum::<usize>();
    for owner in farshore_meta::slice_owners(kv, block.slice)? {
        let shown: Vec<_> = super::handover::lacking::shown(kv, owner, block)?.into_iter().map(|(_, bytes)| bytes).collect();
        if length(&shown) > length(&unbacked(kv, (block.slice, added), shown.clone())?) {
            return Ok(true);
        }
    }
    Ok(false)
}
