//! Calls the leaders of the cluster's other zones, and brings a further zone into the open cut before each of its entries (law 42).

use super::messages::{Answer, Call, Opening};
use super::{LEASE_US, POLL, steps};
use crate::consensus::NodeDeps;
use crate::host::SharedHost;
use crate::ingress::ClientRegistry;
use crate::plant::{ZoneFault, has_zone_fault};
use crate::raft::types::Response;
use crate::raft::{Consensus, PeerCall, PeerTransport, Pending, ProposeError};
use crate::replicate::shared_log::SharedLog;
use crate::{Observations, Peers, State};
use farshore_meta::Header;
use farshore_types::zone::{Cut, ZoneChange, ZoneId};
use farshore_types::{Control, Locked, Role, SessionId, SharedBody};
use farshore_wire::v1::ZoneNodes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// The time for one node's answer, beyond the time for which it may hold the call.
const ANSWER: Duration = Duration::from_secs(1);
/// The pause before another node is asked.
const RETRY: Duration = Duration::from_millis(20);

/// The nodes of the other zones in a node's own cluster.
pub trait ZoneLinks: Send + Sync {
    fn addresses(&self, zone: ZoneId) -> Vec<String>;
    /// A transport whose calls reach that zone's group.
    fn transport(&self, zone: ZoneId) -> Arc<dyn PeerTransport>;
}

pub(crate) struct Link {
    zone: ZoneId,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) state: State,
    pub(crate) host: SharedHost,
    pub(crate) registry: Arc<ClientRegistry>,
    peers: Arc<Peers>,
    pub(super) observations: Arc<Observations>,
    pub(super) links: OnceLock<Arc<dyn ZoneLinks>>,
    /// The node of each zone that is asked next.
    leaders: Mutex<BTreeMap<ZoneId, String>>,
    /// Held from a question until its entry is in the log, so that the entry lies in the cut which zone 0 has named.
    pub(super) turn: tokio::sync::Mutex<()>,
}

pub(super) fn unexpected(answer: &Answer) -> ProposeError {
    ProposeError::Unknown(format!("another zone has given an unexpected answer: {answer:?}"))
}

fn epoch_ended() -> ProposeError {
    ProposeError::Unknown("another epoch has begun".to_owned())
}

/// Asks one node of zone 0 for the open cut, as a zone without orders would. Benchmarks imitate nodes with this.
pub async fn ask_open_cut(transport: &dyn PeerTransport, address: &str, zone: ZoneId) -> Option<Cut> {
    match call_node(transport, address, &Call::Question { zone, orders: u64::MAX }).await? {
        Answer::Open(opening) => Some(opening.cut),
        _ => None,
    }
}

async fn call_node(transport: &dyn PeerTransport, address: &str, call: &Call) -> Option<Answer> {
    let (kind, ttl) = match call {
        Call::Question { .. } => (PeerCall::OpenCut, ANSWER),
        Call::Report { .. } | Call::ReportWithGaps { .. } => (PeerCall::Zone, ANSWER + POLL),
        _ => (PeerCall::Zone, ANSWER),
    };
    farshore_wire::decode(&transport.call(0, address, kind, farshore_wire::encode(call).into(), ttl).await.ok()?).ok()
}

impl Link {
    pub(crate) fn new(
        deps: &NodeDeps,
        registry: Arc<ClientRegistry>,
        peers: Arc<Peers>,
        observations: Arc<Observations>,
    ) -> Link {
        let (consensus, state, host) = (deps.consensus.clone(), deps.state.clone(), deps.host.clone());
        let (links, leaders, turn) = Default::default();
        Link { zone: deps.config.zone(), consensus, state, host, registry, peers, observations, links, leaders, turn }
    }

    /// The nodes that a zone has last reported, and then those in the topology.
    fn nodes_of(&self, zone: ZoneId) -> Vec<String> {
        let declared = self.links.get().map(|links| links.addresses(zone)).unwrap_or_default();
        let known = self.observations.zones.lock();
        let of_first = known.directive.as_ref().filter(|_| zone.is_first()).map(|directive| &directive.nodes);
        let reported = of_first.or(known.board.last(zone).map(|report| &report.nodes)).map_or(&[][..], Vec::as_slice);
        reported.iter().cloned().chain(declared.into_iter().filter(|address| !reported.contains(address))).collect()
    }

    /// In zone 0: the nodes of each further zone, for clients.
    pub(crate) fn zone_nodes(&self, header: &Header) -> Vec<ZoneNodes> {
        let zones = (1..header.zone_count()).filter(|_| self.zone.is_first());
        zones.map(|zone| ZoneNodes { addresses: self.nodes_of(ZoneId(zone)) }).collect()
    }

    /// Looks for the zone's leader for as long as a lease lasts. Every call can be repeated.
    pub(super) async fn call(&self, zone: ZoneId, call: &Call) -> Result<Answer, ProposeError> {
        let silent = || ProposeError::Unknown(format!("zone {zone} has no leader that answers; see `farshore status`"));
        let transport = self.links.get().ok_or_else(silent)?.transport(zone);
        let end = self.host.boot_us() + LEASE_US;
        while self.host.boot_us() < end {
            let known = self.leaders.locked().get(&zone).cloned();
            let address = known.or_else(|| self.nodes_of(zone).into_iter().next()).ok_or_else(silent)?;
            let hint = match call_node(&*transport, &address, call).await {
                Some(Answer::Refused(why)) => return Err(ProposeError::Unknown(format!("zone {zone} does not serve: {why}"))),
                Some(Answer::NotLeader(hint)) => hint,
                Some(answer) => {
                    self.leaders.locked().insert(zone, address);
                    return Ok(answer);
                }
                None => None,
            };
            let all = self.nodes_of(zone);
            let next = all.iter().skip_while(|other| **other != address).nth(1).or(all.first()).cloned();
            self.leaders.locked().extend(hint.or(next).map(|next| (zone, next)));
            self.host.sleep(RETRY).await;
        }
        Err(silent())
    }

    async fn ask_whether(&self, zone: ZoneId, call: &Call) -> Result<bool, ProposeError> {
        match self.call(zone, call).await? {
            Answer::Whether(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    }

    /// Fails unless zone 0 lets this zone renew promises.
    pub(crate) async fn ask_for_promises(&self) -> Result<(), ProposeError> {
        let may = self.ask_whether(ZoneId::FIRST, &Call::Promises).await?;
        may.then_some(()).ok_or_else(|| ProposeError::Unknown("zone 0 allows no promises now".to_owned()))
    }

    /// Hands an entry of this header's epoch to consensus, in a cut that was open after the entry's requests had arrived.
    pub(crate) async fn submit_in_cut(
        &self,
        log: &SharedLog,
        header: &Header,
        body: SharedBody,
    ) -> Result<Pending, ProposeError> {
        if self.zone.is_first() || has_zone_fault(ZoneFault::CarriedCuts) {
            return log.submit_after(header, body).await;
        }
        let _turn = self.turn.lock().await;
        Box::pin(self.enter_open_cut(log)).await?;
        log.submit_after(header, body).await
    }

    /// Carries out all orders that zone 0 has given so far.
    pub(crate) async fn catch_up(&self, log: &SharedLog) -> Result<(), ProposeError> {
        if self.zone.is_first() {
            return Ok(());
        }
        let _turn = self.turn.lock().await;
        self.enter_open_cut(log).await
    }

    /// Carries out the decision about this zone's open transfer, if zone 0 has made it. Until then the zone may show inodes that their new zone
    /// has changed, or lack some that their old zone has given up (law 44). So this follows each proof of lead for a read.
    pub(crate) async fn learn_decision(&self, log: &SharedLog) -> Result<(), ProposeError> {
        if has_zone_fault(ZoneFault::DecisionNotLearned) {
            return Ok(());
        }
        let is_open = !self.zone.is_first() && self.state.read(farshore_meta::open_transfer)?.is_some();
        if !is_open {
            return Ok(());
        }
        match self.state.role()? {
            Role::Primary => Box::pin(self.catch_up(log)).await,
            // It carries out no order any more, although zone 0 may not know of the fence yet.
            Role::Fenced => Err(ProposeError::Unknown(format!("zone {} was fenced during a transfer", self.zone))),
            _ => Ok(()),
        }
    }

    pub(super) async fn prove_lead(&self) -> Result<(), ProposeError> {
        self.observations.zones.proofs.share(self.consensus.prove_lead()).await
    }

    /// Fails unless this is the primary, and its own gates let it write.
    pub(super) fn check_open(&self) -> Result<(), ProposeError> {
        let (tenure, now) = (self.state.tenure()?, self.host.boot_us());
        let closed = self.peers.closed(now, tenure.rank).or_else(|| self.observations.handover().gate.closed(now, tenure.rank));
        let closed = closed.or((tenure.role != Role::Primary).then_some("its cluster may not write"));
        closed.map_or(Ok(()), |why| Err(ProposeError::Unknown(format!("zone {} does not serve: {why}", self.zone))))
    }

    /// The caller has the turn.
    async fn enter_open_cut(&self, log: &SharedLog) -> Result<(), ProposeError> {
        loop {
            let header = self.state.header()?;
            let question = Call::Question { zone: self.zone, orders: header.zones.unwrap_or_default().orders };
            let opening = match self.call(ZoneId::FIRST, &question).await? {
                // The numbers of orders count only within one history.
                Answer::Open(opening) if opening.cut.rank == header.lineage.rank() => opening,
                Answer::Open(_) => return Err(epoch_ended()),
                other => return Err(unexpected(&other)),
            };
            self.enter(log, &opening).await?;
            if !opening.has_more {
                return Ok(());
            }
        }
    }

    /// Commits what zone 0 has named. The caller has the turn. A zone that may have lost entries of its open cut must not close it.
    pub(super) async fn enter(&self, log: &SharedLog, opening: &Opening) -> Result<(), ProposeError> {
        let (header, tenure) = (self.state.header()?, self.state.tenure()?);
        let refused = |why: &str| Err(ProposeError::Unknown(format!("zone {} does not serve: {why}", self.zone)));
        let own = match header.zones.filter(|_| tenure.role.is_primary() && header.lineage.rank() == opening.cut.rank) {
            Some(own) if own.entered.cut >= opening.known => own,
            _ => return refused("it has not caught up with zone 0"),
        };
        if tenure.role == Role::Primary {
            self.check_open()?;
        }
        let changes = steps::entering(own, opening);
        let is_news = !changes.is_empty();
        // One at a time: if the lead changed in between, a cut could otherwise be closed without one of its orders.
        for change in changes {
            let order = if let ZoneChange::Obey { number, .. } = change { number } else { 0 };
            let response = log.submit_after(&header, SharedBody::Control(Control::Zone(change))).await?.await?;
            if !matches!(response, Response::Shared { .. }) || self.state.header()?.zones.unwrap_or_default().orders < order {
                return refused("its epoch or its leader has changed");
            }
        }
        if is_news {
            self.observations.zones.wake.notify_one();
        }
        Ok(())
    }

    /// Opens a session of zone 0 in this further zone, unless it has ended.
    pub(crate) async fn join(&self, log: &SharedLog, session: SessionId) -> Result<(), ProposeError> {
        // Under a backlog zone 0 answers every call too late, but its order arrives all the same.
        let has_joined = self.state.read(|kv| farshore_meta::session(kv, session))?.is_some();
        if !has_joined && self.ask_whether(ZoneId::FIRST, &Call::Join { session, zone: self.zone }).await? {
            self.catch_up(log).await?;
        }
        Ok(())
    }

    /// Ends a silent session in all zones (law 11).
    pub(crate) async fn expire(&self, log: &SharedLog, session: SessionId) -> Result<(), ProposeError> {
        if self.zone.is_first() {
            log.propose(SharedBody::Control(Control::Expire { session })).await.map(drop)
        } else {
            // Every client seems silent to a leader that was replaced.
            self.consensus.prove_lead().await?;
            self.ask_whether(ZoneId::FIRST, &Call::Expire { session }).await.map(drop)
        }
    }

    /// In a further zone: lets zone 0 revoke a token. A failover may have undone a revocation that only this zone has seen (law 20).
    pub(crate) async fn revoke(&self, id: farshore_types::TokenId) -> Result<(), ProposeError> {
        self.ask_whether(ZoneId::FIRST, &Call::Revoke { id }).await.map(drop)
    }

    /// The cut whose dropped blocks all zones copy (law 13).
    pub(crate) async fn goal(&self, given_up: Option<Cut>) -> Result<Cut, ProposeError> {
        if self.zone.is_first() {
            return Ok(self.observations.zones.lock().board.goal(given_up));
        }
        match self.call(ZoneId::FIRST, &Call::Goal { given_up }).await? {
            Answer::Goal(cut) => Ok(cut),
            other => Err(unexpected(&other)),
        }
    }

    /// In zone 0: waits until each zone has carried out all orders so far, or has no lease any more.
    pub(crate) async fn await_orders(&self) -> Result<(), ProposeError> {
        let (header, end) = (self.state.header()?, self.host.boot_us() + LEASE_US);
        let given = header.zones.unwrap_or_default().orders;
        for zone in (1..header.zone_count()).map(ZoneId) {
            let first = || self.state.read(|kv| Ok(farshore_meta::zone_orders(kv, zone, 0, 1)?.pop()));
            while let (applied, left @ 1..) = (self.registry.changed.notified(), end.saturating_sub(self.host.boot_us()))
                && first()?.is_some_and(|order| order.number <= given)
            {
                self.host.timeout(Duration::from_micros(left), applied).await;
            }
        }
        Ok(())
    }
}
