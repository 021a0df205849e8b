//! The ledgers that this cluster keeps (law 15): that of its own region, which is local state, and while it is the primary those of
//! the regions that have only a bucket, which are shared state. The rest of the node need not know which is which.

#[cfg(test)]
mod tests;

use super::handover::history::Ownership;
use crate::consensus::NodeDeps;
use crate::consensus::raft::types::{LocalAnswer, Response};
use crate::consensus::raft::{Consensus, ProposeError};
use crate::machine::local;
use crate::machine::proposal::Proposal;
use crate::machine::state::State;
use crate::replicate::shared_log::SharedLog;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::LocalOp;
use farshore_types::{ClusterId, Control, Locked, RegionId, RegionRecord, RegionState, Role, SharedBody};
use std::sync::{Arc, Mutex, MutexGuard};

/// Finds and changes the ledgers that this cluster keeps.
pub(crate) struct Ledgers {
    cluster: ClusterId,
    consensus: Arc<dyn Consensus>,
    state: State,
    shared_log: Arc<SharedLog>,
    ownership: Mutex<Ownership>,
}

/// Reads a region's ledger: `reader` sees its rows as the local space. `None` if this cluster's state does not have that ledger.
pub(crate) fn read<T>(
    kv: &dyn KvRead,
    region: RegionId,
    reader: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>,
) -> Result<Option<T>, StorageError> {
    if farshore_syncer::home(kv)?.is_some_and(|home| home.region == region) {
        return reader(kv).map(Some);
    }
    farshore_meta::region_view(kv, region)?.map(|ledger| reader(&ledger)).transpose()
}

impl Ledgers {
    pub(crate) fn new(deps: &NodeDeps, shared_log: Arc<SharedLog>) -> Ledgers {
        Ledgers {
            cluster: deps.config.cluster,
            consensus: deps.consensus.clone(),
            state: deps.state.clone(),
            shared_log,
            ownership: Mutex::default(),
        }
    }

    /// Whether the buckets of these ledgers are this cluster's alone.
    pub fn ownership(&self) -> MutexGuard<'_, Ownership> {
        self.ownership.locked()
    }

    /// The regions whose ledgers this cluster keeps, its own first. Empty before it knows its volume.
    pub fn regions(&self, kv: &dyn KvRead) -> Result<Vec<RegionRecord>, StorageError> {
        let (Some(home), Some(volume)) = (farshore_syncer::home(kv)?, local::known_volume(kv)?) else { return Ok(vec![]) };
        let role = crate::role(kv, self.cluster)?;
        // A new mirror may still apply entries from before it joined. Somebody else kept the ledger then.
        if role == Role::Retired || volume.region_of(self.cluster).is_none() {
            return Ok(vec![]);
        }
        let is_primary = role == Role::Primary && super::handover::history::halted(kv)?.is_none();
        // Nothing is copied into the bucket of a region that leaves.
        let is_data_region = |region: &RegionRecord| region.cluster.is_none() && region.state == RegionState::Active;
        let is_kept = |region: &RegionRecord| region.id == home.region || (is_primary && is_data_region(region));
        let mut kept: Vec<RegionRecord> = volume.regions.into_iter().filter(is_kept).collect();
        kept.sort_by_key(|region| region.id != home.region);
        Ok(kept)
    }

    /// Updates the volume's record after a worker has found a newer bucket than the recorded one (law 15).
    pub async fn adopt(&self, replacement: Control) {
        tracing::warn!(?replacement, "a bucket is newer than the volume's record, and is owed all blocks");
        if let Err(error) = self.shared_log.propose(SharedBody::Control(replacement)).await {
            tracing::debug!(%error, "the bucket's identity will be read again");
        }
    }

    /// Changes a region's ledger by an entry: a local one, or a shared one if the ledger is shared state.
    pub async fn propose(&self, region: RegionId, op: LocalOp) -> Result<LocalAnswer, ProposeError> {
        let is_own = self.state.read(farshore_syncer::home)?.is_some_and(|home| home.region == region);
        let op = op.at_version(self.state.header()?.version);
        let response = if is_own {
            self.consensus.propose(&Proposal::Local(op)).await?
        } else {
            self.state.check_version(op.since())?;
            self.shared_log.propose(SharedBody::Control(Control::Ledger { region, op: op.encode() })).await?
        };
        match response {
            Response::Local(answer) => Ok(answer),
            Response::Shared { ledger: Some(answer), .. } => Ok(*answer),
            // The cluster has ceased to be the primary meanwhile.
            other => Err(ProposeError::Unknown(format!("the entry was refused: {other:?}"))),
        }
    }
}
