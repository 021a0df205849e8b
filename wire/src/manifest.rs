//! The loss manifest: what was committed in some epoch, is not in the primary's history, and is not dismissed (law 22; decision 0089).
//!
//! Each cluster keeps the records of the tails that it has left. Tails overlap, and some have come back with a later failover. This
//! module merges the records into one list, and says whether it is complete.

use crate::handover::Standing;
use farshore_types::loss::{LossRecord, LostChunk, LostOperation, LostTail};
use farshore_types::{ClusterId, EpochId, Lineage, LogIndex, Sequence, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// One cluster's part: its leader's standing, and all records that it gave afterwards.
#[derive(Clone, Debug)]
pub struct Part {
    pub standing: Standing,
    pub records: Vec<LossRecord>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Manifest {
    /// By epoch and index.
    pub operations: Vec<LostOperation>,
    /// The last content of the files that these operations have made or changed: by the tail's last epoch, inode and chunk.
    pub chunks: Vec<LostChunk>,
    /// A lower bound on the lost entries that no cluster has recorded. An entry has up to 256 operations, or none.
    pub unread_entries: u64,
    /// The clusters that may know of more losses.
    pub unread_clusters: Vec<ClusterId>,
}

impl Manifest {
    /// `primary` is its leader's standing, and `last_sequences` its answer after all parts were read. `parts` has the primary's too.
    pub fn merge(primary: &Standing, last_sequences: &[(SessionId, Sequence)], parts: &[Part]) -> Manifest {
        let records = || parts.iter().flat_map(|part| &part.records);
        let tails = records().filter_map(|record| if let LossRecord::Tail(tail) = record { Some(tail) } else { None });
        let tails: Vec<&LostTail> = tails.filter(|tail| tail.lineage.rank() >= primary.dismissed).collect();
        let last: BTreeMap<_, _> = last_sequences.iter().copied().collect();
        let mut operations: BTreeMap<(SessionId, Sequence), LostOperation> = BTreeMap::new();
        for record in records() {
            let LossRecord::Operation(op) = record else { continue };
            let is_repeated = last.get(&op.session).is_some_and(|last| op.sequence <= *last);
            // Check the operation's own epoch, because a newer epoch's tail may begin with entries whose loss was dismissed.
            let mut epochs = tails.iter().filter(|tail| tail.after < op.index).filter_map(|tail| tail.lineage.at(op.index));
            let is_open = epochs.any(|epoch| epoch.id == op.epoch && epoch.rank() >= primary.dismissed);
            if is_open && !is_repeated && !primary.lineage.has(op.epoch, op.index) {
                let known = operations.entry((op.session, op.sequence)).or_insert_with(|| op.clone());
                if (op.acknowledged, op.epoch) > (known.acknowledged, known.epoch) {
                    known.clone_from(op);
                }
            }
        }
        let mut operations: Vec<_> = operations.into_values().collect();
        operations.sort_by_key(|op| (op.epoch, op.index));
        let chunks = records().filter_map(|record| if let LossRecord::Chunk(chunk) = record { Some(chunk) } else { None });
        Manifest {
            chunks: last_chunks(chunks.filter(|chunk| !primary.lineage.has(chunk.end.0.epoch, chunk.end.1)), &tails, &operations),
            operations,
            unread_entries: unread_entries(&primary.lineage, &tails),
            unread_clusters: unread_clusters(primary, &tails, parts),
        }
    }

    /// Whether the manifest lists everything that was lost.
    pub fn is_complete(&self) -> bool {
        self.unread_entries == 0 && self.unread_clusters.is_empty()
    }
}

/// The chunks of files with lost operations, from the longest tail of each epoch.
fn last_chunks<'a>(
    all: impl Iterator<Item = &'a LostChunk>,
    tails: &[&LostTail],
    operations: &[LostOperation],
) -> Vec<LostChunk> {
    let files: BTreeSet<_> = operations.iter().filter_map(|op| op.ino).collect();
    let end = |rank| tails.iter().filter(|tail| tail.lineage.rank() == rank).map(|tail| tail.through).max();
    let wanted = all.filter(|chunk| files.contains(&chunk.attr.ino) && end(chunk.end.0) == Some(chunk.end.1));
    let unique: BTreeMap<_, _> = wanted.map(|chunk| ((chunk.end.0, chunk.attr.ino, chunk.chunk), chunk)).collect();
    unique.into_values().cloned().collect()
}

/// Counts the entries that some tail knows of, none has read, and `kept` lacks.
fn unread_entries(kept: &Lineage, tails: &[&LostTail]) -> u64 {
    // All entries between two consecutive bounds belong to the same epochs and tails, so one index stands for them all.
    let mut bounds: BTreeSet<LogIndex> =
        tails.iter().flat_map(|tail| [tail.after, tail.read_after, tail.through, tail.heard]).collect();
    bounds.extend(tails.iter().flat_map(|tail| &tail.lineage.0).chain(&kept.0).map(|epoch| epoch.start));
    let epochs_at = |index: LogIndex, span: fn(&LostTail) -> (LogIndex, LogIndex)| -> BTreeSet<EpochId> {
        let covering = tails.iter().filter(|tail| span(tail).0 < index && index <= span(tail).1);
        covering.filter_map(|tail| Some(tail.lineage.at(index)?.id)).filter(|epoch| !kept.has(*epoch, index)).collect()
    };
    let unread = |(low, high): (&LogIndex, &LogIndex)| {
        let (known, read) =
            (epochs_at(*high, |tail| (tail.after, tail.heard)), epochs_at(*high, |tail| (tail.read_after, tail.through)));
        known.difference(&read).count() as u64 * (high.0 - low.0)
    };
    bounds.iter().zip(bounds.iter().skip(1)).map(unread).sum()
}

/// Any cluster that does not follow the primary's lineage yet may have been a primary meanwhile. A leader's answer covers every entry
/// that its cluster has committed. A cluster that was removed since, or has lost all its disks, stays unread.
fn unread_clusters(primary: &Standing, tails: &[&LostTail], parts: &[Part]) -> Vec<ClusterId> {
    let Some(last_failover) = primary.lineage.0.iter().rfind(|epoch| !epoch.planned).filter(|epoch| epoch.failovers > 0) else {
        return vec![];
    };
    if last_failover.rank() <= primary.dismissed && tails.is_empty() {
        return vec![];
    }
    let failovers = primary.lineage.0.iter().skip(1).filter(|epoch| !epoch.planned && epoch.rank() > primary.dismissed);
    let ended: Vec<EpochId> =
        failovers.map(|epoch| epoch.parent).chain(tails.iter().map(|tail| tail.lineage.head_id())).collect();
    let is_read = |standing: &&Standing| {
        let mut own = ended.iter().filter(|epoch| epoch.cluster == standing.cluster);
        let remembers = own.all(|epoch| standing.first_start.is_some_and(|first| first <= epoch.number));
        remembers && standing.leader.is_some() && !standing.unrecorded && standing.newest.0.contains(last_failover)
    };
    let rosters = primary.roster.iter().chain(tails.iter().flat_map(|tail| &tail.roster)).copied();
    let mut unread: BTreeSet<ClusterId> = rosters.chain(ended.iter().map(|epoch| epoch.cluster)).collect();
    for read in parts.iter().map(|part| &part.standing).filter(is_read) {
        unread.remove(&read.cluster);
    }
    unread.into_iter().collect()
}
