//! What the driver of zone 0 announces to those of the further zones, and what they ask of it.

use super::count_of;
use super::histories::Histories;
use crate::session::driver::{Driver, End};
use crate::session::takeover::SessionState;
use crate::session::{Common, OpError, Session, link};
use farshore_types::zone::ZoneId;
use farshore_types::{Rank, SessionId};
use farshore_wire::v1::{self, hello::Kind};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// Where zone 0 has last welcomed the present session. All other streams go to the same cluster, in the same epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Anchor {
    pub session: SessionId,
    pub cluster: u32,
    rank: Rank,
    pub kind: Kind,
}

/// A reason for zone 0's driver to end its connection. Each includes the effects of those before it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::session) enum Appeal {
    Recount,
    SessionLost(String),
    Stale(String),
}

/// The further zones' part of another process's session, and the generation and the history that it has here.
#[derive(Debug, Default)]
pub(super) struct Adopted {
    pub zones: BTreeMap<ZoneId, SessionState>,
    pub generation: u64,
    pub history: u64,
}

#[derive(Debug, Default)]
pub(in crate::session) struct Lead {
    /// These two follow the session's counters, once the observer has heard of the change.
    pub(super) generation: u64,
    pub(super) history: u64,
    pub(super) anchor: Option<Anchor>,
    /// From zone 1 on.
    pub(super) nodes: Vec<v1::ZoneNodes>,
    pub(super) is_denied: bool,
    /// Whether a reader needs the session of a writer, because it takes locks.
    pub is_registering: bool,
    pub(super) histories: Histories,
    pub(super) appeal: Option<Appeal>,
    pub(super) adopted: Adopted,
}

impl Lead {
    pub fn new() -> Lead {
        Lead { generation: 1, history: 1, ..Lead::default() }
    }

    pub(super) fn raise(&mut self, appeal: Appeal) {
        self.appeal = self.appeal.take().max(Some(appeal));
    }

    /// Staged data and journals carry the number of failovers as proof of their history. So it changes only when all zones have checked that.
    pub(super) fn publish_failovers(&self, common: &Common) {
        if let Some(anchor) = self.anchor.filter(|_| self.histories.may_use()) {
            common.failovers.store(anchor.rank.failovers, Ordering::Release);
        }
    }

    /// Whether zone 0 has welcomed the session, and is not about to connect again.
    pub(super) fn is_settled(&self) -> bool {
        self.anchor.is_some() && self.appeal.is_none()
    }
}

impl Appeal {
    pub(super) fn end(&self) -> End {
        match self {
            Appeal::Recount => End::Broken("the volume may have more zones".to_owned()),
            Appeal::SessionLost(reason) => End::SessionLost(reason.clone()),
            Appeal::Stale(reason) => End::Stale(reason.clone()),
        }
    }
}

impl Session {
    /// Gives a reader a session in the shared state, as a writer has. Only such a session can hold locks, and it stays until the client ends.
    pub(crate) async fn register(&self) -> Result<(), OpError> {
        self.common.lead.send_if_modified(|lead| !std::mem::replace(&mut lead.is_registering, true));
        let (mut lead, mut closed) = (self.common.lead.subscribe(), self.router.closed.subscribe());
        let is_registered = |lead: &Lead| lead.anchor.is_some_and(|anchor| anchor.kind == Kind::Writer);
        tokio::select! {
            Ok(lead) = lead.wait_for(|lead| lead.is_denied || is_registered(lead)) => {
                if lead.is_denied { Err(OpError::Denied) } else { Ok(()) }
            }
            _ = closed.wait_for(|closed| *closed) => Err(OpError::Closed),
        }
    }
}

impl crate::session::Session {
    /// The id of the current session, once zone 0 has welcomed it.
    pub(crate) fn id(&self) -> Option<SessionId> {
        self.common.lead.borrow().anchor.map(|anchor| anchor.session)
    }
}

impl Driver {
    pub(in crate::session) fn announce_welcome(&self, welcome: &v1::Welcome) {
        let (common, rank, count) = (&self.shared.common, link::rank(welcome), count_of(&welcome.zones));
        common.lead.send_modify(|lead| {
            common.zone_count.store(count, Ordering::Release);
            lead.anchor = Some(Anchor { session: self.session, cluster: welcome.cluster, rank, kind: self.config.kind });
            (lead.nodes, lead.is_denied) = (welcome.zones.clone(), false);
            lead.appeal.take_if(|appeal| *appeal == Appeal::Recount);
            if !lead.histories.first_welcomed(rank, count) {
                lead.raise(Appeal::Stale("the client has used a zone that is not in this history".to_owned()));
            }
            lead.publish_failovers(common);
        });
    }

    /// Takes news of the zones. The first further one ends the reading stream, which takes a new connection.
    pub(in crate::session) fn announce_zones(&self, nodes: Vec<v1::ZoneNodes>) -> Option<End> {
        let (common, count) = (&self.shared.common, count_of(&nodes));
        if count == 1 || count < common.zone_count() {
            return None;
        }
        common.lead.send_modify(|lead| lead.nodes = nodes);
        self.tell_streams(|streams| streams.zones_counted(count));
        (common.zone_count.swap(count, Ordering::AcqRel) == 1).then(|| End::Broken("the volume has got zones".to_owned()))
    }

    pub(in crate::session) fn announce_generation(&mut self) {
        let common = &self.shared.common;
        let (generation, history) = (common.generation.load(Ordering::Acquire), common.history.load(Ordering::Acquire));
        (self.ties.generation, self.ties.history) = (generation, history);
        common.lead.send_modify(|lead| {
            let has_left = std::mem::replace(&mut lead.history, history) != history;
            if has_left {
                lead.histories.left();
            }
            lead.appeal.take_if(|appeal| has_left || !matches!(appeal, Appeal::Stale(_)));
            (lead.generation, lead.anchor) = (generation, None);
        });
    }

    pub(in crate::session) fn announce_denial(&self) {
        self.shared.common.lead.send_modify(|lead| lead.is_denied = true);
    }

    pub(in crate::session) fn announce_adoption(&self, zones: BTreeMap<ZoneId, SessionState>) {
        self.shared.common.lead.send_modify(|lead| {
            zones.iter().for_each(|(zone, state)| lead.histories.adopted(*zone, state.rank));
            lead.adopted = Adopted { zones, generation: lead.generation, history: lead.history };
        });
    }

    /// Lets zone 0's driver end the session or the history of this further zone's driver, unless it has done so already.
    pub(in crate::session) fn appeal(&self, appeal: Appeal) {
        self.shared.common.lead.send_modify(|lead| {
            let is_stale = matches!(appeal, Appeal::Stale(_)) && lead.history == self.ties.history;
            if is_stale || lead.generation == self.ties.generation {
                lead.raise(appeal);
            }
        });
    }
}
