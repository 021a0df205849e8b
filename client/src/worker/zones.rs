//! A worker's sessions with all zones of one cluster. Each zone has its own ledger, and zone 0 names the nodes of the others.

use super::session::WorkerSession;
use farshore_types::zone::{MAX_ZONES, ZoneId};
use farshore_wire::v1;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The nodes of a cluster's further zones. A zone is never forgotten: a new leader of zone 0 may not have heard of it yet.
#[derive(Clone, Default)]
pub(super) struct KnownZones(watch::Sender<BTreeMap<ZoneId, Vec<String>>>);

impl KnownZones {
    /// Takes the list of zone 0, which begins with zone 1.
    pub fn learn(&self, zones: &[v1::ZoneNodes]) {
        let named = (1..MAX_ZONES).zip(zones).filter(|(_, nodes)| !nodes.addresses.is_empty());
        self.0.send_modify(|known| known.extend(named.map(|(zone, nodes)| (ZoneId(zone), nodes.addresses.clone()))));
    }

    pub fn nodes_of(&self, zone: ZoneId) -> Vec<String> {
        self.0.borrow().get(&zone).cloned().unwrap_or_default()
    }
}

/// Runs the session with zone 0, and one with each zone that it names. Returns when all have ended, and ends them if it is dropped.
pub(super) async fn serve_all(first: WorkerSession, shutdown: watch::Receiver<bool>) {
    let (mut known, mut served, mut sessions) = (first.zones.0.subscribe(), BTreeSet::new(), JoinSet::new());
    sessions.spawn(first.clone().run(shutdown.clone()));
    while !sessions.is_empty() {
        for (&zone, nodes) in known.borrow_and_update().iter().filter(|(zone, _)| served.insert(**zone)) {
            sessions.spawn(WorkerSession { zone, nodes: nodes.clone(), ..first.clone() }.run(shutdown.clone()));
        }
        tokio::select! {
            _ = known.changed() => {}
            _ = sessions.join_next() => {}
        }
    }
}
