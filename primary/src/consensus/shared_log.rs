//! Makes this cluster's own shared entries: gives them the present epoch and a time, and proposes them.

use super::proposal::Proposal;
use super::raft::types::Response;
use super::raft::{Consensus, Pending, ProposeError};
use crate::host::SharedHost;
use crate::machine::state::State;
use crate::node::NodeDeps;
use crate::replicate::handover::steps::{self, Start};
use farshore_meta::Header;
use farshore_types::{ClusterId, LogTime, SET_TIME_SINCE, SharedBody, SharedEntry, is_far_ahead};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The entries that this node proposes while its cluster is the primary.
pub struct SharedLog {
    own: ClusterId,
    consensus: Arc<dyn Consensus>,
    state: State,
    host: SharedHost,
    /// The time of the last entry, in microseconds.
    last_time: AtomicU64,
}

impl SharedLog {
    pub(crate) fn new(deps: &NodeDeps) -> SharedLog {
        let (own, last_time) = (deps.config.cluster, AtomicU64::new(0));
        SharedLog { own, consensus: deps.consensus.clone(), state: deps.state.clone(), host: deps.host.clone(), last_time }
    }

    /// An entry of the present epoch. Its time goes back only if the last one is far ahead of the clock (law 6).
    fn entry(&self, header: &Header, body: SharedBody) -> SharedEntry {
        let (floor, wall) = (self.last_time.load(Ordering::Relaxed).max(header.time.0) + 1, self.host.wall_us());
        let time = if header.version >= SET_TIME_SINCE && is_far_ahead(floor, wall) { wall } else { floor.max(wall) };
        self.last_time.store(time, Ordering::Relaxed);
        SharedEntry { epoch: header.lineage.head_id(), time: LogTime(time), body }
    }

    /// Hands an entry of the present epoch to consensus. The versions of clients' operations are checked when they arrive.
    pub async fn submit(&self, body: SharedBody) -> Result<Pending, ProposeError> {
        if let SharedBody::Control(control) = &body {
            self.state.check_version(control.since())?;
        }
        let entry = self.entry(&self.state.header()?, body);
        self.consensus.submit(&Proposal::Shared(farshore_meta::encode_entry(&entry))).await
    }

    /// Proposes an entry of the present epoch, and waits until it is applied here.
    pub async fn propose(&self, body: SharedBody) -> Result<Response, ProposeError> {
        self.submit(body).await?.await
    }

    /// Starts an unplanned epoch of this cluster on top of its present history: the volume's first one (laws 7, 8, 19).
    pub async fn start_epoch(&self) -> Result<Response, ProposeError> {
        let header = self.state.header()?;
        let failovers = header.lineage.head().map_or(0, |epoch| epoch.failovers + 1);
        let how = Start::Unplanned { after: header.index, failovers, above: 0 };
        let start = self.state.read(|kv| steps::start(kv, self.own, how, LogTime(self.host.wall_us())))?;
        let start = start.ok_or_else(|| ProposeError::Unknown("this cluster has used up its stripe of id slots".to_owned()))?;
        self.consensus.propose(&start).await
    }
}
