//! Makes this cluster's own shared entries: gives them the present epoch and a time, and proposes them.

use crate::consensus::NodeDeps;
use crate::consensus::raft::{Consensus, Pending, ProposeError};
use crate::host::SharedHost;
use crate::machine::proposal::Proposal;
use crate::machine::response::Response;
use crate::machine::state::State;
use crate::replicate::handover::steps::{self, Start};
use crate::zones::link::Link;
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
    pub(crate) link: Link,
    pub(crate) shown: crate::serve::shown::ShownLately,
    /// The time of the last entry, in microseconds.
    last_time: AtomicU64,
}

impl SharedLog {
    pub(crate) fn new(deps: &NodeDeps, link: Link) -> SharedLog {
        let (own, last_time) = (deps.config.cluster, AtomicU64::new(0));
        let (consensus, state, host) = (deps.consensus.clone(), deps.state.clone(), deps.host.clone());
        SharedLog { own, consensus, state, host, link, shown: Default::default(), last_time }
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
        self.link.submit_in_cut(self, &self.state.header()?, body).await
    }

    /// Hands an entry to consensus, which counts only in the epoch of this header.
    pub(crate) async fn submit_after(&self, header: &Header, body: SharedBody) -> Result<Pending, ProposeError> {
        let entry = self.entry(header, body);
        self.consensus.submit(&Proposal::Shared(farshore_meta::encode_entry(&entry))).await
    }

    /// Proposes an entry of the present epoch, and waits until it is applied here. A change of the whole volume waits for all zones.
    pub async fn propose(&self, body: SharedBody) -> Result<Response, ProposeError> {
        let is_volume_wide = matches!(&body, SharedBody::Control(control) if control.is_volume_wide());
        let response = self.submit(body).await?.await?;
        if is_volume_wide {
            self.link.await_orders().await?;
        }
        Ok(response)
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
