//! Buckets, and the work that the real ledgers ask for: copies, floors, trims and deletions (laws 13 to 15, 20).

use super::oracle::Entry;
use super::world::{DATA_REGION, REGIONS, World, id};
use super::{Checked, Fault};
use farshore_meta::kv::{KvRead, Store};
use farshore_primary::Proposal;
use farshore_primary::handover::{self, losses};
use farshore_syncer::{Completion, LocalOp};
use farshore_types::{BlockKey, Control, Incarnation, LogIndex, RegionId, Role, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const DATA_REGION_ID: RegionId = RegionId(DATA_REGION as u8);

#[derive(Default)]
pub struct Bucket {
    pub objects: BTreeSet<BlockKey>,
    /// All objects that were ever deleted from it.
    pub deleted: BTreeSet<BlockKey>,
    /// Copies that the region's cluster has committed, each with the index that added its block. None may be made again.
    proven: BTreeMap<BlockKey, LogIndex>,
}

impl Bucket {
    pub fn prove(&mut self, completions: &[Completion], head: &Entry) {
        self.proven.extend(completions.iter().filter_map(|done| Some((done.block, *head.live.get(&done.block)?))));
    }

    /// A block whose entry a cluster has left counts as part of the difference if that entry comes back.
    pub fn forget_proofs_above(&mut self, kept: LogIndex) {
        self.proven.retain(|_, added| *added <= kept);
    }
}

pub fn checksum(block: BlockKey) -> u32 {
    (block.slice.0 as u32) ^ block.index ^ block.size
}

impl World {
    /// Works on the cluster's own bucket, and as primary on the data region's.
    pub fn keep_buckets(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let here = handover::standing(kv, id(at))?;
        let promised = farshore_syncer::floor(kv, &here.lineage)?;
        if let Some(floor) = here.recoverable.filter(|floor| *floor > promised) {
            self.propose(at, Proposal::Local(LocalOp::CommitFloor { floor }));
        }
        if !self.is_calm && self.dice.chance(300) {
            let below = farshore_syncer::lowest_floor(kv, &here.lineage, &here.roster)?;
            if below > farshore_meta::lowest_reachable(kv)? {
                self.propose(at, Proposal::Trim { below });
            }
        }
        if here.role == Role::Primary
            && let Some(through) = farshore_primary::sources::forgettable(kv, &here.roster)?
        {
            self.propose_control(at, Control::ForgetSources { through });
        }
        // Such a cluster admits no workers.
        if handover::fork(kv)?.is_some() {
            return Ok(());
        }
        let horizon = match self.fault {
            Some(Fault::DeletionWithoutFloors) => here.applied,
            _ => farshore_syncer::deletion_horizon(kv, &here.lineage, &here.roster)?.min(losses::deletion_limit(kv)?),
        };
        let kept = farshore_meta::blocks_kept_from(kv)?.filter(|_| self.fault != Some(Fault::BackupsIgnored));
        let horizon = kept.unwrap_or(horizon).min(horizon).min(self.sources_limit(kv)?);
        for op in self.work(at, kv, horizon)? {
            self.propose(at, Proposal::Local(op));
        }
        if here.role == Role::Primary && self.reaches(at, DATA_REGION) {
            let ledger = farshore_meta::region_view(kv, DATA_REGION_ID)?.ok_or("the data region has no ledger")?;
            for op in self.work(DATA_REGION, &ledger, horizon)? {
                self.propose_control(at, Control::Ledger { region: DATA_REGION_ID, op: op.encode() });
            }
        }
        Ok(())
    }

    /// Copies and deletes some objects of a region, and returns the results for its ledger.
    fn work(&mut self, region: usize, ledger: &dyn KvRead, horizon: LogIndex) -> Checked<Vec<LocalOp>> {
        let incarnation = Incarnation(0);
        let (mut ops, mut completions) = (vec![], vec![]);
        if farshore_syncer::is_identity_due(ledger)? {
            ops.push(LocalOp::Identified { incarnation });
        }
        // A data region that is far behind the clusters is the one whose sources no floor holds (law 32).
        let luck = if self.has_slow_data_region && region == DATA_REGION { 100 } else { 850 };
        let is_paused = !self.is_calm && farshore_syncer::pause(ledger)?.is_some();
        for (_, block, row) in farshore_syncer::owed_from(ledger, (LogIndex(0), None), if is_paused { 0 } else { usize::MAX })? {
            if (self.is_calm || self.dice.chance(luck)) && self.fetch(region, block, row.unverified)? {
                let task = TaskId::default();
                completions.push(Completion { task, block, length: block.size, crc32c: checksum(block), incarnation });
            }
        }
        if !completions.is_empty() {
            ops.push(LocalOp::Completions(completions));
        }
        let blocks = farshore_syncer::deletable(ledger, horizon, usize::MAX)?;
        for block in &blocks {
            if self.buckets[region].objects.remove(block) {
                self.buckets[region].deleted.insert(*block);
                self.report.events.insert("block deleted");
                self.report.say(region, format_args!("deletes {block}, with the horizon at {horizon}"));
            }
        }
        if !blocks.is_empty() {
            ops.push(LocalOp::Deleted { blocks, incarnation });
        }
        Ok(ops)
    }

    /// Returns whether the region's bucket has the block afterwards.
    fn fetch(&mut self, region: usize, block: BlockKey, looks_first: bool) -> Checked<bool> {
        let is_here = self.buckets[region].objects.contains(&block);
        if is_here && looks_first {
            self.report.events.insert("block found");
            return Ok(true);
        }
        if is_here && self.buckets[region].proven.contains_key(&block) {
            return Err(format!("law 20: @{region} copies {block} again, which it had proven").into());
        }
        let has_source = (0..REGIONS).any(|from| self.reaches(region, from) && self.buckets[from].objects.contains(&block));
        if has_source {
            self.buckets[region].objects.insert(block);
            self.report.events.insert("block copied");
        }
        Ok(has_source)
    }

    /// The entry at a region's `data_synced`. The winning primary speaks for the data region.
    pub fn synced_entry(&self, region: usize) -> Checked<Option<Rc<Entry>>> {
        let cluster = &self.clusters[if region == DATA_REGION { self.oracle.winner.author() } else { region }];
        let kv = cluster.store.read()?;
        let header = farshore_meta::header(&*kv)?;
        let synced = match farshore_meta::region_view(&*kv, RegionId(region as u8))? {
            Some(ledger) => farshore_syncer::data_synced(&ledger, header.index, &header.lineage)?,
            None => farshore_syncer::data_synced(&*kv, header.index, &header.lineage)?,
        };
        Ok(synced.map(|index| cluster.log[index.0 as usize].clone()))
    }
}
