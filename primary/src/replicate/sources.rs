//! Decides how long the sources of slices are kept, and which slices should be salvaged from them (law 32).
//!
//! A cluster's floor holds the sources of every slice that its bucket lacks (law 14). A region that has only a bucket reports no floor,
//! so its ledger holds them here.

use super::owners::{Owner, Owners, Search};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{
    BlockKey, ClusterId, EndangeredCursor, EndangeredSlice, Ino, LogIndex, Provenance, RegionState, SliceId, SourceSlice,
    blocks_of,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Most owed blocks that one page of endangered slices examines.
const PAGE: usize = 512;
/// Most chunks of a page. The next ones of a slice that has more follow when these are salvaged.
const CHUNKS_MAX: usize = 65_536;
/// The room that a page leaves for the chunks which other zones have of a lent slice.
const LENT_CHUNKS: usize = 4096;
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

/// A page of the slices below `root` that have sources, and that this cluster's bucket lacks since a failover or after a failed copy. It
/// names only the files of this zone.
pub fn endangered(
    kv: &dyn KvRead,
    from: Option<EndangeredCursor>,
    root: Ino,
) -> Result<(Vec<EndangeredSlice>, Option<EndangeredCursor>), StorageError> {
    let page = EndangeredPage::read(kv, from, root)?;
    Ok(page.with(&page.search.run(kv)?.0))
}

/// The slices of such a page, before their files are known.
pub(crate) struct EndangeredPage {
    /// Has one block of each slice.
    pub search: Search,
    next: Option<EndangeredCursor>,
}

impl EndangeredPage {
    pub fn read(kv: &dyn KvRead, from: Option<EndangeredCursor>, root: Ino) -> Result<EndangeredPage, StorageError> {
        let mut search = Search { root, ..Search::new([], CHUNKS_MAX) };
        let Some(first) = farshore_meta::first_with_sources(kv, LogIndex(0))? else {
            return Ok(EndangeredPage { search, next: None });
        };
        let lineage = farshore_meta::header(kv)?.lineage;
        let failover = lineage.0.iter().rfind(|epoch| !epoch.planned).map(|epoch| epoch.start).unwrap_or_default();
        let owed = farshore_syncer::owed_from(kv, from.map_or((first, None), |(added, block)| (added, Some(block))), PAGE + 1)?;
        let (mut slices, mut chunks) = (BTreeSet::new(), 0);
        for &(added, block, _) in owed.iter().take(PAGE).filter(|(added, _, row)| *added <= failover || row.reason.is_some()) {
            if !slices.insert(block.slice) || farshore_meta::sources(kv, block.slice, added)?.is_none() {
                continue;
            }
            chunks += if farshore_meta::borrowers(kv, block.slice)?.is_empty() { 0 } else { LENT_CHUNKS };
            chunks += farshore_meta::slice_owners_after(kv, block.slice, None, CHUNKS_MAX)?.len();
            if chunks > CHUNKS_MAX && !search.blocks.is_empty() {
                return Ok(EndangeredPage { search, next: Some((added, block)) });
            }
            search.blocks.insert(block);
        }
        Ok(EndangeredPage { search, next: owed.get(PAGE).map(|(added, block, _)| (*added, *block)) })
    }

    pub fn is_any_lent(&self, kv: &dyn KvRead) -> Result<bool, StorageError> {
        self.search.blocks.iter().try_fold(false, |any, block| Ok(any || !farshore_meta::borrowers(kv, block.slice)?.is_empty()))
    }

    pub fn with(&self, owners: &Owners) -> (Vec<EndangeredSlice>, Option<EndangeredCursor>) {
        (owners.keys().map(|&(block, (ino, chunk))| EndangeredSlice { ino, chunk, slice: block.slice }).collect(), self.next)
    }
}

/// What is known of the blocks of sources beyond the ledger, which never hears of a copy whose block was dropped meanwhile.
#[derive(Default)]
pub(crate) struct Evidence {
    /// The blocks that somebody has seen in a bucket.
    pub found: BTreeSet<BlockKey>,
    /// Collects the other blocks that were needed, unless they are known to be lost.
    pub unproven: BTreeSet<BlockKey>,
    /// Those of them that this zone had borrowed, so that the ledger of another one may know more.
    pub borrowed: BTreeSet<BlockKey>,
}

/// The bytes that a chunk shows of an owed slice and that no source in this cluster's bucket has, in order.
pub(crate) fn unbacked(
    kv: &dyn KvRead,
    (slice, added): (SliceId, LogIndex),
    owner: &Owner,
    evidence: &mut Evidence,
) -> Result<Vec<Range<u32>>, StorageError> {
    let bytes = Vec::from_iter(owner.shown.iter().map(|(_, bytes)| bytes.clone()));
    let Some(complete) = complete_at(kv)?.filter(|complete| *complete < added) else { return Ok(bytes) };
    let (mut lacking, block_size) = (Vec::new(), farshore_syncer::home(kv)?.map(|home| home.block_size));
    // One missing block holds the watermark back, while later ones are copied.
    let is_here = |source: &SourceSlice, custody, bytes: Range<u32>| -> Result<bool, StorageError> {
        let Some(block_size) = block_size else { return Ok(custody == Custody::Own && source.added <= complete) };
        let (wanted, mut has_all) = (bytes.start / block_size..bytes.end.div_ceil(block_size), true);
        for block in
            blocks_of(source.slice.id, source.slice.size, block_size).take(wanted.end as usize).skip(wanted.start as usize)
        {
            if farshore_syncer::is_lost(kv, block)? {
                return Ok(false);
            }
            let is_proven =
                custody == Custody::Own && (source.added <= complete || farshore_syncer::was_copied(kv, block, source.added)?);
            if !is_proven && !evidence.found.contains(&block) {
                evidence.unproven.insert(block);
                evidence.borrowed.extend((custody == Custody::Borrowed).then_some(block));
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

/// How a zone has come by a source. Its ledger speaks only for its own ones, because any other was `added` when it arrived (law 44).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Custody {
    Own,
    /// It has come from another zone, or its record has, with a borrowed slice.
    Borrowed,
}

/// Follows bytes of a slice through its sources, until they are original, are zeros, or lie in a source that `is_here` accepts. Each wanted
/// range comes with the place at which it begins for the caller, and `found` gets the places of its parts.
pub(super) fn trace(
    kv: &dyn KvRead,
    (slice, added): (SliceId, LogIndex),
    wanted: Vec<(u32, Range<u32>)>,
    mut is_here: impl FnMut(&SourceSlice, Custody, Range<u32>) -> Result<bool, StorageError>,
    mut found: impl FnMut(Range<u32>, Provenance<'_>),
) -> Result<(), StorageError> {
    let header = farshore_meta::header(kv)?;
    let custody_of = |source, copy| match copy {
        Custody::Own if header.owns_slice(source) => Custody::Own,
        _ => Custody::Borrowed,
    };
    // A source is older than its copy, so this ends. It reads each slice once, unless several have arrived together.
    let mut open = BTreeMap::from([((added, slice, custody_of(slice, Custody::Own)), wanted)]);
    while let Some(((added, slice, copy), wanted)) = open.pop_last() {
        let sources = farshore_meta::sources(kv, slice, added)?;
        for (start, bytes) in wanted {
            let parts =
                sources.as_ref().map_or_else(|| vec![(bytes.clone(), Provenance::Original)], |it| it.split(bytes.clone()));
            for (part, provenance) in parts {
                let (at, length) = (start + (part.start - bytes.start), part.end - part.start);
                match provenance {
                    Provenance::Copied(source, offset)
                        if !is_here(source, custody_of(source.slice.id, copy), offset..offset + length)? =>
                    {
                        let key = (source.added, source.slice.id, custody_of(source.slice.id, copy));
                        open.entry(key).or_default().push((at, offset..offset + length));
                    }
                    _ => found(at..at + length, provenance),
                }
            }
        }
    }
    Ok(())
}

/// An owed block of which these files show bytes that a salvage would save. A write-off would let their sources be deleted.
pub(crate) fn salvageable(kv: &dyn KvRead, owners: &Owners, evidence: &mut Evidence) -> Result<Option<BlockKey>, StorageError> {
    for (&(block, _), owner) in owners {
        let Some((added, _)) = farshore_syncer::owed(kv, block)? else { continue };
        let lacking: usize = unbacked(kv, (block.slice, added), owner, evidence)?.iter().map(Range::len).sum();
        if lacking < owner.shown.iter().map(|(_, bytes)| bytes.len()).sum() {
            return Ok(Some(block));
        }
    }
    Ok(None)
}
