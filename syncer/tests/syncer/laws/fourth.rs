//! The fourth region has only a bucket, and its ledger is shared state, which every cluster has (law 15). The primary leases
//! copies and deletions there, and each result is an entry.

use super::actions::reach;
use super::cluster::{BLOCK_SIZE, Cluster};
use super::judge::{Cover, INF, spans};
use super::{REGIONS, Step, World, demand};
use farshore_meta::kv::KvRead;
use farshore_syncer::plant::{self, Plant};
use farshore_syncer::{Completion, LocalOp, LocalOutcome};
use farshore_types::*;
use std::collections::BTreeSet;

/// Place of the bucket among those of the world.
const FOURTH: usize = REGIONS;
const REGION: RegionId = RegionId(FOURTH as u8);
pub const BUCKET: BucketId = BucketId { region: REGION, incarnation: Incarnation(0) };
const IDENTIFIED: LocalOp = LocalOp::Identified { incarnation: BUCKET.incarnation };

/// Answers and deletions in flight, which may arrive in a later epoch.
#[derive(Default)]
pub struct Errands {
    answers: Vec<Completion>,
    deletions: Vec<BlockKey>,
}

pub fn record() -> RegionRecord {
    RegionRecord::first(REGION, "fourth", None, Uuid([FOURTH as u8; 16]))
}

/// Reads the region's ledger in a cluster's state; `None` while there is no volume.
fn in_ledger<T>(c: &Cluster, look: impl FnOnce(&dyn KvRead) -> T) -> Option<T> {
    c.read(|kv| farshore_meta::region_view(kv, REGION).unwrap().map(|ledger| look(&ledger)))
}

fn owed(ledger: &dyn KvRead) -> BTreeSet<BlockKey> {
    let rows = farshore_syncer::owed_from(ledger, (LogIndex(0), None), usize::MAX).unwrap();
    rows.into_iter().map(|(_, block, _)| block).collect()
}

/// The blocks that are in the bucket according to a cluster's log, found without the ledger.
fn proven(c: &Cluster) -> BTreeSet<BlockKey> {
    let (mut live, mut proven) = (BTreeSet::new(), BTreeSet::new());
    for record in &c.log {
        for slice in &record.changes.added {
            live.insert(slice.id);
            if slice.origin == Some(BUCKET) {
                proven.extend(blocks_of(slice.id, slice.size, BLOCK_SIZE));
            }
        }
        live.retain(|id| record.changes.dropped.iter().all(|slice| slice.id != *id));
        if let SharedBody::Control(Control::Ledger { op, .. }) = &record.entry.body
            && let LocalOp::Completions(copies) = LocalOp::decode(op).unwrap()
        {
            proven.extend(copies.iter().map(|copy| copy.block).filter(|block| live.contains(&block.slice)));
        }
    }
    proven
}

/// Whether nobody has read the bucket's identity since the last promotion in a cluster's log.
fn is_in_doubt(c: &Cluster) -> bool {
    let last = c.log.iter().rev().find_map(|record| match &record.entry.body {
        SharedBody::Control(Control::Start { .. }) => Some(true),
        SharedBody::Control(Control::Format(_)) => Some(false),
        SharedBody::Control(Control::Ledger { op, .. }) => (LocalOp::decode(op).unwrap() == IDENTIFIED).then_some(false),
        _ => None,
    });
    last == Some(true)
}

impl World {
    /// Copies, confirms or deletes something in the fourth region's bucket.
    pub(super) fn serve_fourth(&mut self) -> Step {
        let Some(errands) = &self.fourth else { return Ok(()) };
        let (answers, deletions) = (errands.answers.len(), errands.deletions.len());
        let leads = self.c[self.primary].up;
        match self.r.below(100) {
            0..30 if leads => {
                let owed = in_ledger(&self.c[self.primary], owed).expect("the primary has a volume");
                let block = self.r.pick(&owed.into_iter().collect::<Vec<_>>());
                block.map_or(Ok(()), |block| self.copy_to_fourth(block))
            }
            30..45 if leads && answers > 0 => {
                let at = self.r.below(answers);
                self.confirm(at)
            }
            45..60 if leads => self.decide_for_fourth(),
            60..75 if deletions > 0 => {
                let at = self.r.below(deletions);
                self.delete_from_fourth(at)
            }
            75.. if leads && is_in_doubt(&self.c[self.primary]) => {
                demand(self.operate(&IDENTIFIED).done, 15, || "the fourth bucket was believed after a promotion".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn errands(&mut self) -> &mut Errands {
        self.fourth.as_mut().expect("there is a fourth region")
    }

    fn operate(&mut self, op: &LocalOp) -> LocalOutcome {
        let entry = Control::Ledger { region: REGION, op: op.encode() };
        self.write(SharedBody::Control(entry)).expect("the entry was for a ledger")
    }

    fn copy_to_fourth(&mut self, block: BlockKey) -> Step {
        if !self.bucket.iter().any(|bucket| bucket.contains(&block)) {
            return Ok(());
        }
        self.bucket[FOURTH].insert(block);
        let (crc32c, incarnation) = (self.crc[&block], BUCKET.incarnation);
        let proof = Completion { task: TaskId([0; 16]), block, length: block.size, crc32c, incarnation };
        self.errands().answers.push(proof);
        let last = self.errands().answers.len() - 1;
        if self.r.chance(60) { self.confirm(last) } else { Ok(()) }
    }

    fn confirm(&mut self, at: usize) -> Step {
        let proof = self.errands().answers.swap_remove(at);
        let outcome = self.operate(&LocalOp::Completions(vec![proof]));
        demand(outcome.rejected.is_empty(), 16, || format!("the fourth region's ledger rejected the truth about {}", proof.block))
    }

    /// Decides deletions. Law 14: the region is on no roster, and the floors of those that are hold for its bucket too.
    fn decide_for_fourth(&mut self) -> Step {
        let (k, c) = (self.primary, &self.c[self.primary]);
        if !c.read(|kv| c.window.is_open(kv).unwrap()) {
            return Ok(());
        }
        let planted = plant::is(Plant::NoFloorsForABucket);
        let horizon = if planted { c.applied() } else { c.window.horizon };
        let due = in_ledger(c, |kv| {
            let due = farshore_syncer::deletable(kv, horizon, usize::MAX).unwrap().into_iter();
            due.map(|block| (block, farshore_syncer::pending_deletion(kv, block).unwrap().unwrap())).collect::<Vec<_>>()
        });
        for (block, dropped) in due.expect("the primary has a volume") {
            if self.errands().deletions.contains(&block) {
                continue;
            }
            if !planted {
                self.demand_old(k, block, dropped)?;
            }
            self.errands().deletions.push(block);
        }
        Ok(())
    }

    fn delete_from_fourth(&mut self, at: usize) -> Step {
        let block = self.errands().deletions.swap_remove(at);
        self.bucket[FOURTH].remove(&block);
        if !self.c[self.primary].up {
            return Ok(());
        }
        let outcome = self.operate(&LocalOp::Deleted { blocks: vec![block], incarnation: BUCKET.incarnation });
        demand(outcome.damaged == 0, 14, || format!("{block} was deleted from the fourth region's bucket, and a file names it"))
    }

    /// Compares what a cluster's state says of the bucket with the bucket.
    pub(super) fn check_fourth(&self, k: usize) -> Step {
        if self.fourth.is_none() {
            return Ok(());
        }
        let (c, mine) = (&self.c[k], &self.bucket[FOURTH]);
        let lineage = c.lineage();
        let marks = in_ledger(c, |kv| (farshore_syncer::watermarks(kv, c.applied(), &lineage).unwrap(), owed(kv)));
        let Some((marks, owed)) = marks else { return Ok(()) };
        let (proven, floor, mut holes) = (proven(c), reach(&self.reported[k], &lineage), Cover::new(c.applied()));
        for (block, (a, d)) in spans(c) {
            let is_here = mine.contains(&block);
            demand(d < INF || is_here || owed.contains(&block), 15, || {
                format!("{k}: {block} is live, not in the fourth bucket and not owed")
            })?;
            demand(d == INF || !owed.contains(&block), 13, || {
                format!("{k}: the fourth region owes {block}, which was dropped at {d}")
            })?;
            if !proven.contains(&block) {
                holes.add(a, d);
            } else {
                let is_needed = d > floor.0;
                demand(is_here || !is_needed, 14, || {
                    format!("{k} may go back to where {block} lives, and the fourth bucket has lost it")
                })?;
            }
        }
        let exact = holes.covered().iter().rposition(|hole| !hole).expect("index 0 has no blocks");
        demand(marks.data_synced == (!is_in_doubt(c)).then_some(LogIndex(exact as u64)), 13, || {
            format!("{k}: data_synced of the fourth region is {:?}, by definition {exact}", marks.data_synced)
        })?;
        demand(marks.blocks_behind == owed.len() as u64, 13, || format!("{k}: {marks:?} but {} owed", owed.len()))
    }

    /// Copies all that can be copied.
    pub(super) fn finish_copies_of_fourth(&mut self) -> Step {
        let owed = in_ledger(&self.c[self.primary], owed).unwrap_or_default();
        owed.into_iter().try_for_each(|block| self.copy_to_fourth(block))?;
        while self.fourth.as_ref().is_some_and(|errands| !errands.answers.is_empty()) {
            self.confirm(0)?;
        }
        Ok(())
    }

    /// Deletes all that the floors have passed. Then nothing else may be left of what was dropped, and nothing be missing.
    pub(super) fn finish_deletions_of_fourth(&mut self) -> Step {
        if self.fourth.is_none() {
            return Ok(());
        }
        self.decide_for_fourth()?;
        while !self.errands().deletions.is_empty() {
            self.delete_from_fourth(0)?;
        }
        let all_synced = self.c.iter().all(|c| c.data_synced() == Some(c.applied()));
        for (block, (_, d)) in spans(&self.c[self.primary]) {
            let is_here = self.bucket[FOURTH].contains(&block);
            demand(d < INF || is_here || self.lost.contains(&block), 13, || format!("the fourth region never got {block}"))?;
            demand(d == INF || !is_here || !all_synced, 14, || format!("the fourth bucket still has {block}, dropped at {d}"))?;
        }
        Ok(())
    }
}
