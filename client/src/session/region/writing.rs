//! What the session's driver does as the writing stream. For a session with one stream, each of these methods changes nothing.

use super::{Region, Replied};
use crate::session::Shared;
use crate::session::driver::{BATCH_MAX, Driver, End};
use crate::session::link::{self, Link};
use crate::session::streams::{QueryClass, Streams, WritingWelcome};
use crate::session::zones::count_of;
use farshore_types::{Grant, Ino, LogIndex, Query};
use farshore_wire::{encode, v1};
use std::collections::BTreeSet;

impl Shared {
    /// Resolves when [`Driver::follow_region`] has work.
    pub(in crate::session) async fn region_changed(&self) {
        match &self.region {
            Some(region) => region.wakes_writing.notified().await,
            None => std::future::pending().await,
        }
    }
}

impl Driver {
    fn region(&self) -> Option<&Region> {
        self.shared.region.as_deref()
    }

    /// Reports an event of the writing stream that has no result.
    pub(in crate::session) fn tell_streams(&self, event: impl FnOnce(&mut Streams<Replied>)) {
        if let Some(region) = self.region() {
            region.update(|streams, _| event(streams));
        }
    }

    /// Takes what the client has seen in its region into the next hello, so that the primary checks it against its history (law 9).
    pub(in crate::session) fn prepare_hello(&mut self) {
        self.declared = self.region().map(|region| region.read(|streams| streams.writing_hello()));
        if let Some(hello) = self.declared {
            self.epoch = hello.history.map_or(self.epoch, |history| history.epoch);
            self.rank = self.rank.max(hello.newest);
            self.observe_index(hello.seen.0);
            self.listed = self.shared.common.opens().tell_all().collect();
        }
    }

    /// Reports the primary's welcome. Returns `false` if the driver must say hello again.
    pub(in crate::session) fn accepts(&mut self, link: &Link) -> bool {
        let (Some(region), Some(hello)) = (self.region(), self.declared) else { return true };
        let welcome = WritingWelcome { session: self.session, rank: link::rank(&link.welcome) };
        let (is_accepted, has_moved) = region.update(|streams, _| {
            let before = streams.source();
            streams.zones_counted(count_of(&link.welcome.zones));
            (streams.writing_welcomed(hello, welcome), streams.source() != before)
        });
        let listed = std::mem::take(&mut self.listed);
        // The driver keeps the caches at a session's first welcome, but the region may have filled them before.
        if has_moved {
            self.observer.reset();
            self.open_unlisted(&listed, &link.grant);
        }
        is_accepted
    }

    /// Opens at the primary what the region has opened since the hello, so that the primary sends the invalidations of these files from now on.
    /// Nobody waits for the answers, and nothing is repeated, because the next hello lists all open inodes.
    fn open_unlisted(&mut self, listed: &BTreeSet<Ino>, grant: &Grant) {
        let unlisted: Vec<Ino> = self.own_opens().into_iter().filter(|ino| !listed.contains(ino)).collect();
        for inos in unlisted.chunks(BATCH_MAX) {
            let open = |(id, ino): (u64, &Ino)| v1::QueryRequest {
                id,
                query: encode(&Query::Open { ino: grant.translate(*ino) }),
                ..Default::default()
            };
            let queries = (self.next_query..).zip(inos).map(open).collect();
            self.next_query += inos.len() as u64;
            self.outbox.push_back(link::frame(v1::client_frame::Frame::Queries(v1::Queries { queries })));
        }
    }

    /// Returns the answer to a change, unless it must wait for the region. It stays in the window meanwhile, so that a new connection asks
    /// for it again.
    pub(in crate::session) fn unless_held(&self, replied: Replied) -> Option<Replied> {
        let index = LogIndex(replied.0.log_index);
        match self.region() {
            Some(region) => region.update(|streams, now_us| streams.replied(index, replied, now_us)),
            None => Some(replied),
        }
    }

    /// Whether the primary's answer to a query may be handed on.
    pub(in crate::session) fn may_answer(&self, class: QueryClass, index: LogIndex) -> bool {
        self.region().is_none_or(|region| region.update(|streams, _| streams.primary_answered(class, index)))
    }

    /// Hands on the answers whose changes the region has applied. Ends the connection if the client needs another one.
    pub(in crate::session) fn follow_region(&mut self) -> Option<End> {
        let (released, is_outdated) =
            self.region()?.update(|streams, _| (streams.take_released(), streams.is_writing_outdated()));
        for (reply, outcome) in released {
            self.deliver(&reply, outcome);
        }
        is_outdated.then(|| End::Broken("the client reads at another cluster from now on".to_owned()))
    }

    /// The next renewal. It tells operators if this client cannot read in its region.
    pub(in crate::session) fn renewal(&mut self) -> v1::Renew {
        let mut renewal = v1::Renew { wants_answer: true, ..self.health_report() };
        if let Some(region) = self.region()
            && region.read(|streams| streams.is_detoured())
        {
            let why = format!("the cluster of {} is late, silent, or too far from the primary; see `farshore lag`", region.name);
            let separator = if renewal.trouble.is_empty() { "" } else { "; " };
            renewal.trouble = format!("{}{separator}reads at the primary, because {why}", renewal.trouble);
        }
        renewal
    }
}
