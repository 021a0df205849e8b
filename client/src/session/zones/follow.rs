//! Keeps a driver in step with the session's other drivers, and connects that of a further zone.

use super::lead::{Anchor, Lead};
use crate::session::driver::{Driver, End, SILENCE_CHECK_EVERY};
use crate::session::link::{self, Finder, Link};
use crate::session::{Common, OpError, OpRequest};
use farshore_types::{ErrorKind, Ino, Locked};
use farshore_wire::{boot_us, v1};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

pub(in crate::session) const OUTDATED: &str = "zone 0 has another session, cluster or epoch now";

/// What a driver has taken over from the [`Lead`].
pub(in crate::session) struct Ties {
    pub lead: watch::Receiver<Lead>,
    /// The session to which the driver's sequences belong, and the history of its indexes.
    pub generation: u64,
    pub history: u64,
    /// The generation of the last session that came from another process.
    adopted: u64,
    anchor: Option<Anchor>,
    nodes: Vec<String>,
    /// Whether the connection carries no requests yet, because another zone may still refuse the client's history (law 9).
    pub is_held: bool,
    /// Operations that left the queue when the connection was outdated already. The window has room for them.
    pub taken: Vec<OpRequest>,
}

impl Ties {
    pub fn new(common: &Common) -> Ties {
        let Lead { generation, history, .. } = *common.lead.borrow();
        let lead = common.lead.subscribe();
        Ties { lead, generation, history, adopted: 0, anchor: None, nodes: Vec::new(), is_held: true, taken: Vec::new() }
    }
}

/// What the driver of a further zone does next, while it has no connection.
enum Next {
    Wait,
    Refuse(OpError),
    Greet(Anchor, Vec<String>),
}

impl Driver {
    pub(in crate::session) fn is_first(&self) -> bool {
        self.shared.zone.is_first()
    }

    /// Whether zone 0's driver has gone on without this one, whose connection then counts for nothing.
    pub(in crate::session) fn is_outdated(&self) -> bool {
        let (common, ties) = (&self.shared.common, &self.ties);
        !self.is_first()
            && (common.generation.load(Ordering::Acquire) != ties.generation
                || common.history.load(Ordering::Acquire) != ties.history
                || ties.lead.borrow().anchor != ties.anchor)
    }

    /// Ends the connection if another driver's news demand it. Sends the waiting requests once all zones allow it.
    pub(in crate::session) fn follow_zones(&mut self) -> Option<End> {
        let lead = self.ties.lead.borrow_and_update();
        if let Some(appeal) = lead.appeal.as_ref().filter(|_| self.shared.zone.is_first()) {
            return Some(appeal.end());
        }
        if lead.is_registering && self.shared.zone.is_first() && self.config.kind != v1::hello::Kind::Writer {
            return Some(End::Broken("the reader needs a session for its locks".to_owned()));
        }
        let may_begin = self.ties.is_held && lead.histories.may_use();
        drop(lead);
        if self.is_outdated() {
            return Some(End::Broken(OUTDATED.to_owned()));
        }
        if may_begin {
            self.ties.is_held = false;
            self.resend_all();
            let taken = std::mem::take(&mut self.ties.taken);
            self.send_new(taken.into_iter());
        }
        None
    }

    /// Whether to search for a newer primary. Zone 0's driver does so for all zones, also while it has no requests of its own.
    pub(in crate::session) fn needs_discovery(&self) -> bool {
        if self.is_first() {
            return self.is_node_silent() || !self.shared.common.silent_zones.locked().is_empty();
        }
        self.set_silent(self.is_node_silent());
        false
    }

    fn set_silent(&self, is_silent: bool) {
        let mut silent = self.shared.common.silent_zones.locked();
        if is_silent {
            silent.insert(self.shared.zone)
        } else {
            silent.remove(&self.shared.zone)
        };
    }

    /// The open inodes of this zone, which may know of them from now on.
    pub(in crate::session) fn own_opens(&self) -> Vec<Ino> {
        let common = &self.shared.common;
        common.opens().tell_all().filter(|ino| common.zone_of(ino.0) == self.shared.zone).collect()
    }

    /// Each zone hears of its own blocks. Only zone 0 gets the figures, so that none counts twice.
    pub(in crate::session) fn health_report(&mut self) -> v1::Renew {
        let mut report = self.config.reports.renewal();
        for blocks in [&mut report.absent, &mut report.damaged, &mut report.conflicts] {
            blocks.retain(|block| self.shared.common.issuer_of(block.slice) == self.shared.zone);
        }
        if self.is_first() {
            return report;
        }
        let v1::Renew { region, absent, damaged, conflicts, .. } = report;
        v1::Renew { region, absent, damaged, conflicts, ..v1::Renew::default() }
    }

    /// Connects to a further zone. Only zone 0 denies a client: this zone may not have heard of a new token yet.
    pub(in crate::session) async fn join(&mut self) -> Link {
        let mut lead = self.shared.common.lead.subscribe();
        loop {
            lead.mark_unchanged();
            self.expire_caches(boot_us());
            let next = self.catch_up();
            self.set_silent(!matches!(next, Next::Refuse(_)));
            let wait = match next {
                Next::Wait => SILENCE_CHECK_EVERY,
                Next::Refuse(error) => {
                    self.shared.contact.end();
                    self.shared.learn_losses(false, true);
                    self.refuse_all(error, async { drop(lead.changed().await) }).await;
                    continue;
                }
                Next::Greet(anchor, nodes) => match self.greet(anchor, nodes).await {
                    Ok(link) => return link,
                    Err(wait) => wait,
                },
            };
            let _ = tokio::time::timeout(wait, lead.changed()).await;
        }
    }

    /// Goes over to the session and the history of zone 0's driver.
    fn catch_up(&mut self) -> Next {
        let (zone, lead) = (self.shared.zone, self.ties.lead.borrow());
        let adopted = lead.adopted.zones.get(&zone).filter(|_| lead.adopted.generation != self.ties.adopted);
        let adopted = adopted.map(|state| (state.clone(), lead.adopted.generation, lead.adopted.history));
        let Lead { generation, history, .. } = *lead;
        let next = match (lead.anchor.filter(|_| lead.is_settled()), lead.nodes.get(usize::from(zone.0) - 1)) {
            _ if lead.is_denied => Next::Refuse(OpError::Denied),
            (Some(_), None) => Next::Refuse(OpError::Refused(ErrorKind::Stale)),
            (Some(anchor), Some(nodes)) if !nodes.addresses.is_empty() => Next::Greet(anchor, nodes.addresses.clone()),
            _ => Next::Wait,
        };
        drop(lead);
        if let Some((state, generation, history)) = adopted {
            self.forget_session();
            self.fail_unanswered();
            self.resume(state);
            (self.ties.adopted, self.ties.generation, self.ties.history) = (generation, generation, history);
        }
        if std::mem::replace(&mut self.ties.history, history) != history {
            self.forget_history();
        }
        if std::mem::replace(&mut self.ties.generation, generation) != generation {
            self.forget_session();
            self.carry_over();
        }
        // The process that takes the session over would not know that it has joined this zone.
        if !self.opened && self.shared.orders.is_paused() { Next::Wait } else { next }
    }

    /// Says hello to one node. The error is the delay before the next attempt.
    async fn greet(&mut self, anchor: Anchor, nodes: Vec<String>) -> Result<Link, Duration> {
        if self.ties.nodes != nodes {
            (self.finder, self.ties.nodes) = (Finder::new(nodes.clone()), nodes);
        }
        (self.session, self.config.kind, self.ties.anchor) = (anchor.session, anchor.kind, Some(anchor));
        let (node, mut lead) = (self.finder.node(), self.shared.common.lead.subscribe());
        let opened = tokio::select! {
            opened = self.open(&node) => opened,
            _ = lead.wait_for(|lead| lead.anchor != Some(anchor)) => return Err(Duration::ZERO),
        };
        let link = opened.map_err(|error| self.refused(&node, &error))?;
        let is_accepted = self.shared.common.lead.send_if_modified(|lead| {
            let is_beside = lead.anchor == Some(anchor) && link.welcome.cluster == anchor.cluster;
            let is_accepted = is_beside && lead.histories.welcomed(self.shared.zone, link::rank(&link.welcome));
            if is_accepted {
                // Whoever learns of the failover must also know what it has lost here (law 35).
                self.shared.learn_losses(link.welcome.lacks_blocks, false);
                lead.publish_failovers(&self.shared.common);
            }
            is_accepted
        });
        if !is_accepted {
            tracing::debug!(volume = self.config.volume, node, "the zone is not in the cluster and the epoch of zone 0");
            return Err(self.finder.failed(None));
        }
        self.set_silent(false);
        self.finder.served();
        self.finder.learn(&link.welcome.nodes);
        Ok(link)
    }
}
