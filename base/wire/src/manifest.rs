//! The loss manifest: what was committed in some epoch, is not in the primary's history, and is not dismissed (law 22; decision 0089).
//!
//! Each cluster keeps the records of the tails that it has left. Tails overlap, and some have come back with a later failover. This
//! module merges the records into one list, and says whether it is complete.

use crate::handover::Standing;
use crate::recovery::is_recovery;
use farshore_types::loss::{LossRecord, LostBranch, LostChange, LostChunk, LostOperation, LostTail, LostXattrs, Verb};
use farshore_types::zone::{FOUNDED, ZoneId};
use farshore_types::{ClusterId, EpochId, Ino, Lineage, LogIndex, Rank, Sequence, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// One cluster's part: its leader's standing, and all records that it gave afterwards.
#[derive(Clone, Debug)]
pub struct Part {
    pub standing: Standing,
    pub records: Vec<LossRecord>,
}

impl Part {
    fn branches(&self) -> Vec<LostBranch> {
        self.records
            .iter()
            .filter_map(|record| if let LossRecord::Branch(branch) = record { Some(*branch) } else { None })
            .collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Manifest {
    /// By epoch and index.
    pub operations: Vec<LostOperation>,
    /// The changes of regions, tokens and settings, by epoch and index.
    pub changes: Vec<LostChange>,
    /// The last content of the files that these operations have made or changed: by the tail's last epoch, inode and chunk.
    pub chunks: Vec<LostChunk>,
    /// The last extended attributes of the inodes that these operations have made or changed: by the tail's last epoch, and inode.
    pub xattrs: Vec<LostXattrs>,
    /// A lower bound on the lost entries that no cluster has recorded. An entry has up to 256 operations, or none.
    pub unread_entries: u64,
    /// The paths that the files of the operations have in the history that is kept. A merge leaves this empty.
    pub kept_paths: BTreeMap<Ino, BTreeSet<Vec<u8>>>,
    /// The clusters that may know of more losses.
    pub unread_clusters: Vec<ClusterId>,
}

impl Manifest {
    /// `primary` is its leader's standing, and `last_sequences` its answer after all parts were read. `parts` has the primary's too.
    pub fn merge(primary: &Standing, last_sequences: &[(SessionId, Sequence)], parts: &[Part]) -> Manifest {
        let mut manifest = Manifest::merge_in(ZoneId::FIRST, primary, last_sequences, parts);
        manifest.keep_changed_inodes();
        manifest
    }

    /// As [`Manifest::merge`], for the answers of any zone. Another zone may have the operations of an inode that has moved, so the caller
    /// joins all zones and then calls [`Manifest::keep_changed_inodes`].
    pub fn merge_in(zone: ZoneId, primary: &Standing, last_sequences: &[(SessionId, Sequence)], parts: &[Part]) -> Manifest {
        let records = || parts.iter().flat_map(|part| &part.records);
        let tails = records().filter_map(|record| if let LossRecord::Tail(tail) = record { Some(tail) } else { None });
        let tails: Vec<&LostTail> = tails.filter(|tail| tail.lineage.rank() >= primary.dismissed).collect();
        let last: BTreeMap<_, _> = last_sequences.iter().copied().collect();
        let mut operations: BTreeMap<(SessionId, Sequence), LostOperation> = BTreeMap::new();
        let (mut changes, mut chunks, mut xattrs, mut all_branches) = (BTreeMap::new(), vec![], vec![], vec![]);
        for part in parts {
            let branches = part.branches();
            let is_lost = |epoch: EpochId, index: LogIndex| {
                // Check the entry's own epoch, because a newer epoch's tail may begin with entries whose loss was dismissed.
                let mut epochs = tails.iter().filter(|tail| tail.after < index).filter_map(|tail| tail.lineage.at(index));
                let is_open = epochs.any(|open| open.id == epoch && open.rank() >= primary.dismissed);
                let is_on_branch = branches.iter().any(|branch| branch.common < index && index <= branch.end.1);
                is_open && (is_on_branch || !primary.lineage.has(epoch, index))
            };
            let is_repeated = |op: &LostOperation| last.get(&op.session).is_some_and(|last| op.sequence <= *last);
            for record in &part.records {
                match record {
                    LossRecord::Operation(op) if is_lost(op.epoch, op.index) && !is_repeated(op) && !op.is_of_transfer() => {
                        let known = operations.entry((op.session, op.sequence)).or_insert_with(|| op.clone());
                        if (op.acknowledged, op.epoch) > (known.acknowledged, known.epoch) {
                            known.clone_from(op);
                        }
                    }
                    LossRecord::Change(change) if is_lost(change.epoch, change.index) => {
                        changes.insert((change.epoch, change.index, change.time), change.clone());
                    }
                    LossRecord::Chunk(chunk) if is_lost(chunk.end.0.epoch, chunk.end.1) => chunks.push(chunk),
                    LossRecord::Xattrs(of) if !of.xattrs.is_empty() && is_lost(of.end.0.epoch, of.end.1) => xattrs.push(of),
                    _ => {}
                }
            }
            all_branches.extend(branches);
        }
        let mut operations: Vec<_> = operations.into_values().collect();
        operations.sort_by_key(|op| (op.epoch, op.index));
        // A branch has other entries than the remaining tails have at the same indexes, so reading one says nothing about the other.
        let is_branch = |tail: &&LostTail| all_branches.iter().any(|branch| branch.end == (tail.lineage.rank(), tail.through));
        let (branched, others): (Vec<&LostTail>, Vec<&LostTail>) = tails.iter().copied().partition(is_branch);
        let unread_of_branches = branched.iter().map(|tail| tail.read_after.0 - tail.after.0).max().unwrap_or(0);
        Manifest {
            kept_paths: BTreeMap::new(),
            chunks: last_of(chunks, |chunk| (chunk.end, chunk.attr.ino, chunk.chunk), (&others, &branched)),
            xattrs: last_of(xattrs, |of| (of.end, of.ino, 0), (&others, &branched)),
            operations,
            changes: changes.into_values().collect(),
            unread_entries: unread_entries(&primary.lineage, &others) + unread_of_branches,
            unread_clusters: unread_clusters(zone, primary, &tails, parts),
        }
    }

    /// Drops the contents and attributes of the inodes that no lost operation has changed.
    #[doc(hidden)]
    pub fn keep_changed_inodes(&mut self) {
        let mut is_written = BTreeMap::<Option<Ino>, bool>::new();
        for op in &self.operations {
            *is_written.entry(op.ino).or_default() |=
                matches!(op.verb, Verb::Create | Verb::Write | Verb::Truncate | Verb::Clone | Verb::Link);
        }
        self.chunks.retain(|chunk| is_written.get(&Some(chunk.attr.ino)) == Some(&true));
        self.xattrs.retain(|of| is_written.contains_key(&Some(of.ino)));
    }

    /// Whether the manifest lists everything that was lost.
    pub fn is_complete(&self) -> bool {
        self.unread_entries == 0 && self.unread_clusters.is_empty()
    }
}

/// The records of inodes from the longest tail of each epoch, and from its longest branch. `key` gives a record's
/// tail, its inode, and its number among the records of that inode.
fn last_of<T: Clone>(
    all: Vec<&T>,
    key: impl Fn(&T) -> ((Rank, LogIndex), Ino, u32),
    (tails, branches): (&[&LostTail], &[&LostTail]),
) -> Vec<T> {
    let end = |of: &[&LostTail], rank| of.iter().filter(|tail| tail.lineage.rank() == rank).map(|tail| tail.through).max();
    let is_last = |(rank, index): (Rank, LogIndex)| [tails, branches].into_iter().any(|of| end(of, rank) == Some(index));
    let keyed = all.into_iter().map(|record| (key(record), record));
    let unique: BTreeMap<_, _> = keyed.filter(|((tail, ..), _)| is_last(*tail)).collect();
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
fn unread_clusters(zone: ZoneId, primary: &Standing, tails: &[&LostTail], parts: &[Part]) -> Vec<ClusterId> {
    let Some(last_failover) = primary.lineage.0.iter().rfind(|epoch| !epoch.planned).filter(|epoch| epoch.failovers > 0) else {
        return vec![];
    };
    if last_failover.rank() <= primary.dismissed && tails.is_empty() {
        return vec![];
    }
    let failovers = primary.lineage.0.iter().skip(1).filter(|epoch| !epoch.planned && epoch.rank() > primary.dismissed);
    let ends =
        failovers.map(|epoch| (epoch.parent, epoch.start)).chain(tails.iter().map(|tail| (tail.lineage.head_id(), tail.through)));
    // The first entries of a further zone belong to the volume's first epoch, although a later primary may have made them.
    let ended: Vec<EpochId> = ends.filter(|(_, last)| zone.is_first() || *last != FOUNDED).map(|(epoch, _)| epoch).collect();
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
    // A recovery has read the log of one node, and not those of a majority.
    let recoveries = primary.lineage.0.iter().filter(|epoch| is_recovery(epoch) && epoch.rank() > primary.dismissed);
    unread.extend(recoveries.map(|epoch| epoch.id.cluster));
    unread.into_iter().collect()
}
