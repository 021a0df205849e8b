//! Compares the snapshots and counts of any cluster, and the manifest's lines about them, with the truth.

use super::listing::Listing;
use crate::handovers::Checked;
use crate::handovers::oracle::Entry;
use crate::handovers::upkeep::{PAGE, extents, pages};
use crate::handovers::world::{CLUSTERS, World};
use farshore_meta::kv::KvRead;
use farshore_types::snapshot::{SnapshotState, TreeSnapshot};
use farshore_types::{Correction, Recount};
use farshore_wire::manifest::Manifest;
use std::rc::Rc;

/// The actions in a manifest that the truth knows, each with the event of a line that has it.
const ACTIONS: [(&str, &str); 5] = [
    ("snapshot create", "lost snapshot"),
    ("snapshot delete", "lost deletion of a snapshot"),
    ("quota set", "lost quota"),
    ("quota delete", "lost deletion of a quota"),
    ("fsck repair", "lost repair"),
];

impl World {
    /// At random times.
    pub fn check_trees(&mut self, manifest: &Manifest, lost: &[Rc<Entry>]) -> Checked {
        (0..CLUSTERS).try_for_each(|at| self.act(at, World::check_snapshots))?;
        self.check_lost_changes(manifest, lost)
    }

    /// After a cluster has moved on from the entry `former`. It checks the state if that was a handover or a rewind.
    pub fn check_trees_after(&mut self, at: usize, former: &Entry) -> Checked {
        let (head, has_rewound) = (self.clusters[at].head(), !self.clusters[at].has(former));
        if head.rank == former.rank && !has_rewound {
            return Ok(());
        }
        self.act(at, World::check_snapshots)?;
        self.act(at, |world, at, kv| world.recount_of(at, kv).map(drop))?;
        if head.author() == at && head.rank > former.rank {
            for snapshot in self.clusters[at].read(farshore_meta::snapshot_catalog)?.snapshots {
                self.report.events.extend(match (snapshot.state, has_rewound) {
                    (SnapshotState::Ready, true) => Some("snapshot outlives a failover that rewinds"),
                    (SnapshotState::Taking, true) => Some("failover rewinds into a snapshot's job"),
                    _ => None,
                });
            }
        }
        Ok(())
    }

    /// A recount must find the fault that false repairs have planted in this history, and no other.
    pub fn recount_of(&self, at: usize, kv: &dyn KvRead) -> Checked<Recount> {
        let (found, head) = (farshore_meta::recount(kv, &|_| {})?, self.clusters[at].head());
        let planted = (self.trees.excess(head.chain) == 1).then_some(Some(Correction::Usage { bytes: 0, inodes: -1 }));
        if !found.faults.iter().map(|fault| fault.correction.clone()).eq(planted.clone()) {
            return Err(format!("a recount of @{at} at {head} finds {:?}, and planted is {planted:?}", found.faults).into());
        }
        Ok(found)
    }

    /// Each complete snapshot must show the tree of its index in the cluster's own history.
    fn check_snapshots(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let head = self.clusters[at].head();
        for snapshot in farshore_meta::snapshot_catalog(kv)?.snapshots {
            if snapshot.state != SnapshotState::Ready {
                continue;
            }
            let begun = self.clusters[at].log.get(snapshot.index.0 as usize).cloned().ok_or("a snapshot lies in the future")?;
            let truth = self.trees.frozen.get(&begun.chain).ok_or("a snapshot has the index of an entry that took none")?;
            let shown = Listing::read(kv, &self.contents, snapshot.top)?;
            if let Some(what) = shown.difference(truth) {
                return Err(format!("the snapshot of {begun} is wrong in @{at} at {head}: {what}").into());
            }
            if shown.has_content() {
                self.report.events.insert(if head.author() == at { "snapshot in a primary" } else { "snapshot in a mirror" });
                self.report.events.extend((begun.rank < head.rank).then_some("snapshot of an earlier epoch"));
                self.check_blocks(at, kv, &snapshot, &shown)?;
            }
        }
        Ok(())
    }

    /// A region whose `data_synced` has reached a snapshot must be able to read all of it from its own bucket (laws 13, 14, 32).
    fn check_blocks(&mut self, at: usize, kv: &dyn KvRead, snapshot: &TreeSnapshot, shown: &Listing) -> Checked {
        if self.synced_entry(at)?.is_none_or(|synced| synced.index < snapshot.index) {
            return Ok(());
        }
        for ino in &shown.files {
            for (page, slice, offset) in pages(&extents(kv, *ino)?) {
                let content = self.contents[&slice.id][(offset / PAGE) as usize];
                if self.read_page(at, kv, slice, offset)? != Some(content) {
                    return Err(
                        format!("law 14: @{at} cannot read page {page} of inode {ino} in snapshot {}", snapshot.name).into()
                    );
                }
            }
        }
        self.report.events.insert("snapshot read from one bucket");
        Ok(())
    }

    /// Each line must name a lost change and its subject, and a complete manifest must have a line for each.
    fn check_lost_changes(&mut self, manifest: &Manifest, lost: &[Rc<Entry>]) -> Checked {
        for line in &manifest.changes {
            let Some((_, event)) = ACTIONS.into_iter().find(|(action, _)| line.action == *action) else { continue };
            let entry = lost.iter().find(|entry| (entry.rank.epoch, entry.index) == (line.epoch, line.index));
            let truth = entry.and_then(|entry| self.trees.changes.get(&entry.chain));
            if !truth.is_some_and(|truth| line.action == truth.action && line.detail.contains(truth.subject.as_str())) {
                return Err(format!("law 22: precision: no lost entry has made this change: {line:?}").into());
            }
            self.report.events.insert(event);
        }
        for entry in lost.iter().filter(|entry| manifest.is_complete() && !self.oracle.winner.dismissed.contains(&entry.chain)) {
            if let Some(truth) = self.trees.changes.get(&entry.chain)
                && !manifest.changes.iter().any(|line| (line.epoch, line.index) == (entry.rank.epoch, entry.index))
            {
                return Err(format!("law 22: recall: no line has `{}` of {} in {entry}", truth.action, truth.subject).into());
            }
        }
        Ok(())
    }
}
