//! Runs a cluster's state machine as its nodes do, but without consensus: it applies encoded proposals with one transaction
//! per group, on LMDB. It also writes the position in the Raft log, so that a real node can start from this state.

use crate::clock::{Took, time};
use crate::error::{Doing, EngineError};
use crate::skip::SkipUndo;
use farshore_meta::kv::{KvWrite, Lmdb, Store};
use farshore_primary::local::{self, RaftApplied};
use farshore_primary::raft::types::{LeaderId, LogId, Response, StoredMembership};
use farshore_primary::raft::{Member, stored};
use farshore_primary::{ApplyContext, MACHINE_VERSION, Proposal, apply};
use farshore_types::{ClusterId, Control, Epoch, EpochId, LogIndex, LogTime, SharedBody, SharedEntry, Slot, VolumeRecord};
use openraft::Membership;
use std::collections::BTreeMap;
use std::sync::Arc;

pub const US: ClusterId = ClusterId(0);
pub const EU: ClusterId = ClusterId(1);
/// The id of the only member of a cluster.
pub const NODE: u64 = 1;

/// The state of one cluster.
pub struct Cluster {
    pub store: Lmdb,
    own: ClusterId,
    position: RaftApplied,
    epoch: EpochId,
    /// The time of the next entry in microseconds.
    clock: u64,
    keep_undo: bool,
    /// The canonical bytes of all entries that this cluster made as primary, if a mirror needs them.
    pub entries: Option<Vec<Vec<u8>>>,
    /// The total duration of apply, including the commits of its transactions.
    pub took: Took,
    /// The total duration of trims. A node trims in the background, so it is counted as a cost of before-images.
    pub trimming: Took,
}

impl Cluster {
    /// Starts with an empty store. `address` is the address on which a node with this state will listen.
    pub fn new(own: ClusterId, store: Lmdb, keep_undo: bool, address: &str) -> Cluster {
        let members = BTreeMap::from([(NODE, Member::new(crate::node::NAME, address))]);
        let membership = Membership::from(members);
        let first = Some(log_id(0));
        let position = RaftApplied { log_id: first, membership: StoredMembership::new(first, membership) };
        let epoch = EpochId { number: 1, cluster: own };
        let clock = 1_700_000_000_000_000;
        let (took, trimming) = (Took::default(), Took::default());
        Cluster { store, own, position, epoch, clock, keep_undo, entries: None, took, trimming }
    }

    /// Starts the first epoch and formats the volume.
    pub fn format(&mut self) -> Result<(), EngineError> {
        let start = Epoch { id: self.epoch, ..Epoch::default() };
        let slot = Slot::of(self.own, 0).ok_or_else(|| EngineError::new("format", "the cluster has no slot"))?;
        for control in [Control::Start { epoch: start, slot }, Control::Format(volume())] {
            self.control(control)?;
        }
        Ok(())
    }

    pub fn control(&mut self, control: Control) -> Result<(), EngineError> {
        let canonical = self.canonical(SharedBody::Control(control));
        match self.apply(&[Proposal::Shared(canonical).encode()])?.pop() {
            Some(Response::Shared { outcomes, .. }) if outcomes.iter().all(Result::is_ok) => Ok(()),
            other => Err(EngineError::new("apply a control entry", format!("{other:?}"))),
        }
    }

    /// Encodes the next entry of this cluster as primary.
    pub fn canonical(&mut self, body: SharedBody) -> Vec<u8> {
        self.clock += 1000;
        let bytes = farshore_meta::encode_entry(&SharedEntry { epoch: self.epoch, time: LogTime(self.clock), body });
        if let Some(entries) = &mut self.entries {
            entries.push(bytes.clone());
        }
        bytes
    }

    /// Applies a group of Raft entries in one transaction, as a node does, and measures the duration.
    pub fn apply(&mut self, group: &[Arc<[u8]>]) -> Result<Vec<Response>, EngineError> {
        let (responses, took) = time(|| self.apply_group(group));
        self.took.add(took);
        responses
    }

    /// Removes before-images and log positions below an index.
    pub fn trim(&mut self, below: LogIndex) -> Result<(), EngineError> {
        let (done, took) = time(|| self.apply_group(&[Proposal::Trim { below }.encode()]));
        self.trimming.add(took);
        done.map(drop)
    }

    fn apply_group(&mut self, group: &[Arc<[u8]>]) -> Result<Vec<Response>, EngineError> {
        let kv = self.store.write().doing("begin a transaction")?;
        let mut kv: Box<dyn KvWrite + '_> = if self.keep_undo { kv } else { Box::new(SkipUndo(kv)) };
        let mut responses = Vec::with_capacity(group.len());
        let mut at = self.position.log_id.map_or(0, |id| id.index);
        for proposal in group {
            at += 1;
            responses.push(
                apply(&mut *kv, ApplyContext { cluster: self.own, machine: MACHINE_VERSION }, stored(at), proposal, None)
                    .doing("apply")?
                    .response,
            );
        }
        self.position.log_id = Some(log_id(at));
        local::set_applied(&mut *kv, &self.position).doing("write the position")?;
        kv.commit().doing("commit")?;
        Ok(responses)
    }
}

fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 1, node_id: NODE }, index)
}

/// The record of a volume with a primary in region 0 and a mirror in region 1.
pub fn volume() -> VolumeRecord {
    VolumeRecord::sample(VOLUME, &["us-east", "eu-west"])
}

pub const VOLUME: &str = "engine";
