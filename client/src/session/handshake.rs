//! Begins a driver's connections: it says hello to one node after the other, and takes in the welcome.

use super::driver::{Driver, SILENCE_CHECK_EVERY};
use super::link::{self, Link, LinkError};
use farshore_types::{EpochId, Locked, Query, SessionInfo};
use farshore_wire::{boot_us, encode, v1};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Driver {
    /// Returns `None` if the cluster that a reader has chosen is fenced.
    pub(super) async fn connect(&mut self) -> Option<Link> {
        if !self.is_first() {
            return Some(self.join().await);
        }
        let mut answers = BTreeMap::new();
        loop {
            self.expire_caches(boot_us());
            let node = self.finder.node();
            self.tried.send_replace(node.clone());
            self.prepare_hello();
            if self.shared.common.lead.borrow().is_registering {
                self.config.kind = v1::hello::Kind::Writer;
            }
            let opened = self.open(&node).await;
            self.tried.send_replace(String::new());
            if self.is_destroyed(&mut answers, &node, &opened) {
                self.denied("its nodes do not have the volume any more, so it was destroyed: unmount it").await;
            }
            match opened {
                Err(LinkError::Refused(why)) if why.kind() == v1::refused::Kind::Fenced && self.config.mirror.is_some() => {
                    return None;
                }
                Err(LinkError::Refused(why)) if why.kind() == v1::refused::Kind::Denied => {
                    self.denied(&why.text).await;
                    self.finder.failed(None);
                }
                Ok(link) if link.welcome.mirror && self.config.mirror.is_none() => {
                    tracing::debug!(volume = self.config.volume, node, "the node leads a mirror, not the primary");
                    tokio::time::sleep(self.finder.failed(None)).await;
                }
                Ok(link) if !self.accepts(&link) => {}
                Ok(link) => {
                    self.finder.served();
                    self.finder.learn(&link.welcome.nodes);
                    return Some(link);
                }
                Err(error) => {
                    let wait = self.refused(&node, &error);
                    tokio::time::sleep(wait).await;
                }
            }
        }
    }

    /// Opens a stream to `node`, unless another node turns out to lead its group. The lease may run out meanwhile.
    pub(super) async fn open(&mut self, node: &str) -> Result<Link, LinkError> {
        let identity = self.config.identity.clone();
        let mut open = std::pin::pin!(link::open(&identity, node, self.finder.connect_timeout(), self.hello()));
        let mut successor = self.successor_of(node);
        loop {
            tokio::select! {
                opened = &mut open => return opened,
                leader = &mut successor => {
                    let (kind, text) = (v1::refused::Kind::NotLeader.into(), format!("it is silent, and {leader} leads"));
                    return Err(LinkError::Refused(v1::Refused { kind, text, leader }));
                }
                () = tokio::time::sleep(SILENCE_CHECK_EVERY) => self.expire_caches(boot_us()),
            }
        }
    }

    pub(super) fn refused(&mut self, node: &str, error: &LinkError) -> Duration {
        tracing::debug!(volume = self.config.volume, "no session: {}", error.text(node));
        self.tell_of_expiry();
        if let LinkError::Refused(refused) = error {
            match refused.kind() {
                v1::refused::Kind::SessionLost if self.opened => {
                    self.lose_session(&refused.text);
                    return Duration::ZERO;
                }
                v1::refused::Kind::Stale if self.epoch != EpochId::default() => {
                    self.leave_history(&refused.text);
                    return Duration::ZERO;
                }
                _ => {}
            }
        }
        if !self.opened {
            // This hello may have opened a session, so the next one needs a new id.
            self.session = link::new_session_id();
        }
        self.finder.not_opened(error)
    }

    fn hello(&self) -> v1::Hello {
        let info = SessionInfo { bucket: self.shared.common.bucket(), ..self.config.info.clone() };
        let mut hello = link::hello(&self.config.volume, self.config.group, self.session, self.config.kind, encode(&info));
        hello.rank = encode(&self.rank);
        hello.epoch_number = self.epoch.number;
        hello.epoch_cluster = u32::from(self.epoch.cluster.0);
        hello.highest_index = self.shared.highest_index.load(Ordering::Acquire);
        (hello.chain_index, hello.chain) = self.welcomed_at.clone();
        // A writer's session is shared state and must still exist. A reader's session exists only in the memory of one leader.
        hello.resumes = self.opened && self.is_registered;
        hello.reads_at = self.declared.and_then(|declared| declared.reads_at).map(|cluster| u32::from(cluster.0));
        hello.open = self.own_opens().into_iter().map(|ino| self.grant.translate(ino).0).collect();
        hello
    }

    /// Starts a connection: drops the caches, since invalidations may have been lost in between (law 29).
    /// [`Driver::follow_zones`] then resends the requests without an answer (law 10).
    pub(super) fn welcome(&mut self, link: &Link) {
        let (welcome, rank) = (&link.welcome, link::rank(&link.welcome));
        self.grant = link.grant;
        self.members = welcome.nodes.iter().cloned().collect();
        (self.epoch, self.rank) = (rank.epoch, self.rank.max(rank));
        self.observe_index(welcome.log_index);
        self.welcomed_at = (welcome.log_index, welcome.chain.clone());
        self.shared.learn_losses(welcome.lacks_blocks, true);
        if self.is_first() {
            self.learn_volume(link);
        }
        let first = !self.opened;
        (self.opened, self.is_registered) = (true, self.config.kind == v1::hello::Kind::Writer);
        self.shared.connections.fetch_add(1, Ordering::AcqRel);
        if !first {
            self.observer.reset();
        }
        self.expired = false;
        self.shared.contact.begin(link.lease(), boot_us());
        self.gets_promises = welcome.gives_promises;
        self.begin_promises();
        // The hello has said what is open, which may include a file that was closed, and opened again under a promise.
        self.asked.retain(|_, waiter| !matches!(waiter.query, Query::Close { ino } if self.shared.common.opens().tell(ino)));
        (self.resends, self.resend_at, self.ties.is_held) = (0, None, true);
    }

    /// Takes what zone 0's welcome says of the whole volume.
    fn learn_volume(&mut self, Link { welcome, now_us, grant, .. }: &Link) {
        self.granted(*grant);
        let (common, rank) = (&self.shared.common, link::rank(welcome));
        // A failover may have gone back to before the version was raised.
        common.machine.store(welcome.machine, Ordering::Release);
        common.packing.store(welcome.packing, Ordering::Release);
        common.networks.locked().clone_from(&welcome.networks);
        common.clock.begin(*now_us, boot_us());
        self.config.stores.on_volume_record(rank, &welcome.volume, &mut self.config.reports);
        self.announce_welcome(welcome);
    }
}
