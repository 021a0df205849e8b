//! Local rows with the entries by which this zone has entered its cuts. Like before-images, they reach down to the lowest floor.

use crate::machine::local::{load, save};
use farshore_meta::Header;
use farshore_meta::kv::{KvRead, KvWrite, Space, StorageError};
use farshore_types::LogIndex;
use farshore_types::zone::{Boundary, Cut};
use std::ops::Range;

const BOUNDARY: &[u8] = b"Pq";

fn key(index: LogIndex) -> Vec<u8> {
    [BOUNDARY, &index.0.to_be_bytes()[..]].concat()
}

/// Stores the boundary that the last entry has made, if it has made one.
pub(crate) fn record(kv: &mut dyn KvWrite) -> Result<(), StorageError> {
    let header = farshore_meta::header(kv)?;
    header.zones.filter(|_| header.is_at_boundary()).map_or(Ok(()), |own| save(kv, &key(header.index), &own.entered))
}

pub(crate) fn forget(kv: &mut dyn KvWrite, indexes: Range<LogIndex>) -> Result<(), StorageError> {
    if indexes.is_empty() {
        return Ok(());
    }
    crate::machine::reset::clear(kv, Space::Local, &key(indexes.start), Some(&key(indexes.end)))
}

/// The cuts above the first, up to the second (inclusive), at which a zone has no state because a snapshot has skipped them.
pub(crate) type Gap = (Cut, Cut);

pub(crate) fn gaps(kv: &dyn KvRead) -> Result<Vec<Gap>, StorageError> {
    Ok(farshore_meta::skips(kv)?.iter().map(|skip| skip.cuts).collect())
}

/// The last cut up to this one that lies in none of the gaps.
pub(crate) fn below_gaps(gaps: &[Gap], mut cut: Cut) -> Cut {
    while let Some((last, _)) = gaps.iter().find(|(last, end)| *last < cut && cut <= *end) {
        cut = *last;
    }
    cut
}

/// The last boundary up to this index (inclusive).
pub(crate) fn last_until(kv: &dyn KvRead, index: LogIndex) -> Result<Option<Boundary>, StorageError> {
    let row = kv.scan_back(Space::Local, BOUNDARY, Some(&key(index.next())))?.next().transpose()?;
    row.map_or(Ok(None), |(key, _)| load(kv, key))
}

/// The first boundary that has entered this cut or a later one.
pub(crate) fn first_from(kv: &dyn KvRead, header: &Header, cut: Cut) -> Result<Option<Boundary>, StorageError> {
    let Some(mut found) = last_until(kv, header.index)?.filter(|last| last.cut >= cut) else { return Ok(None) };
    let mut low = 0;
    while found.after >= cut && low < found.index.0 {
        let middle = low.midpoint(found.index.0);
        match last_until(kv, LogIndex(middle))?.filter(|earlier| earlier.cut >= cut) {
            Some(earlier) => found = earlier,
            None => low = middle + 1,
        }
    }
    Ok(Some(found))
}

/// This zone's index at a cut of its own history; `None` if it has not reached the cut, or can no longer go back to it.
pub fn index_at(kv: &dyn KvRead, cut: Cut) -> Result<Option<LogIndex>, StorageError> {
    let header = farshore_meta::header(kv)?;
    if header.zone().is_first() {
        return Ok(cut_until(kv, &header, cut)?.filter(|own| *own == cut).map(|own| own.index));
    }
    Ok(first_from(kv, &header, cut)?.filter(|found| found.after < cut).map(|found| found.index))
}

/// In zone 0: its last cut up to an index. Before the volume had a second zone, every entry was one.
pub(crate) fn cut_at(kv: &dyn KvRead, header: &Header, index: LogIndex) -> Result<Option<Cut>, StorageError> {
    if let Some(boundary) = last_until(kv, index)? {
        return Ok(Some(boundary.cut));
    }
    let was_alone = farshore_meta::zone_births(kv)?.first().is_none_or(|birth| index < birth.index);
    Ok(header.lineage.at(index).filter(|_| was_alone).map(|epoch| Cut { rank: epoch.rank(), index }))
}

/// In zone 0: its last cut up to `bound`, which may lie in a tail that a failover has lost.
pub(crate) fn cut_until(kv: &dyn KvRead, header: &Header, bound: Cut) -> Result<Option<Cut>, StorageError> {
    let epochs = &header.lineage.0;
    let end = epochs.iter().find(|epoch| epoch.rank() > bound.rank).map_or(header.index, |next| next.start);
    let is_known = epochs.iter().any(|epoch| epoch.rank() == bound.rank);
    cut_at(kv, header, if is_known { end.min(bound.index) } else { end })
}

/// The last cut up to `bound` at which this zone's ledger lacks no block (law 13); `None` as for `data_synced`.
pub(crate) fn complete_until(kv: &dyn KvRead, header: &Header, bound: Cut) -> Result<Option<Cut>, StorageError> {
    let Some(synced) = farshore_syncer::data_synced(kv, header.index, &header.lineage)? else { return Ok(None) };
    let (is_first, bound) = (header.zone().is_first(), below_gaps(&gaps(kv)?, bound));
    let mut next = if is_first {
        cut_until(kv, header, bound)?.map(|cut| (cut, cut.index))
    } else {
        index_at(kv, bound)?.map(|index| (bound, index))
    };
    while let Some((cut, index)) = next {
        let complete = farshore_syncer::largest_complete(kv, index.min(synced))?;
        if complete == index {
            return Ok(farshore_syncer::may_promise(kv, index, header.index, &header.lineage)?.then_some(cut));
        }
        next = if is_first {
            cut_at(kv, header, complete)?.map(|cut| (cut, cut.index))
        } else {
            last_until(kv, complete)?.map(|boundary| (boundary.cut, boundary.index))
        };
    }
    Ok(None)
}
