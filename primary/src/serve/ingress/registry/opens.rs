//! What each client holds open, for the purge and for a mirror's report of its open orphans.

use super::ClientRegistry;
use crate::plant::{self, PromiseFault};
use farshore_types::{Ino, LocalTime, SessionId};
use std::collections::BTreeMap;

/// Inodes that one client holds open.
pub struct OpenInodes {
    pub session: SessionId,
    /// When the client last sent a frame, on the boot clock.
    pub heard_us: LocalTime,
    pub inos: Vec<Ino>,
    /// Whether the client only may have opened them, under promises.
    pub is_presumed: bool,
}

impl super::Inner {
    /// Tells the clients that hold an inode open that it has left the zone.
    pub(super) fn departed(&mut self, ino: Ino) {
        self.unpin_unlinked(ino);
        let holders = self.clients.iter().filter(|(_, client)| client.opens.contains(&ino));
        Vec::from_iter(holders.map(|(session, _)| *session)).into_iter().for_each(|session| self.send_on(session, ino));
    }

    fn send_on(&mut self, session: SessionId, ino: Ino) {
        self.close_inode(session, ino);
        if let Some(client) = self.clients.get_mut(&session) {
            client.pending.departed.push(ino.0);
            client.wake.notify_one();
        }
    }
}

impl ClientRegistry {
    /// Tells a client to open an inode again in the zone to which it has gone.
    pub(in crate::serve::ingress) fn send_on(&self, session: SessionId, ino: Ino) {
        self.inner().send_on(session, ino);
    }

    /// Records that the session has closed the inode.
    pub fn close(&self, session: SessionId, ino: Ino) {
        self.close_by(session, ino, u64::MAX);
    }

    /// The same by the query with this id, unless the client has reported the inode as open since it sent that query.
    pub(in crate::serve::ingress) fn close_by(&self, session: SessionId, ino: Ino, query: u64) {
        let mut inner = self.inner();
        let reported = inner.clients.get(&session).and_then(|client| client.reported.get(&ino));
        if reported.is_none_or(|last_query| query > *last_query) && inner.close_inode(session, ino) {
            inner.orphan_hint = true;
        }
    }

    /// The sessions that hold each of these inodes open, as far as this leader has heard, connected or not.
    pub fn holders(&self, inos: &[Ino]) -> BTreeMap<Ino, Vec<SessionId>> {
        let inner = self.inner();
        let connected = inner.clients.iter().map(|(session, client)| (*session, &client.opens));
        let mut holders: BTreeMap<Ino, Vec<SessionId>> = BTreeMap::new();
        for (session, opens) in connected.chain(inner.away.opens()).filter(|(_, opens)| !opens.is_empty()) {
            for ino in inos.iter().filter(|ino| opens.contains(ino)) {
                holders.entry(*ino).or_default().push(session);
            }
        }
        holders
    }

    /// The sessions that may have opened each of these inodes under a promise, and have not answered its recall. An answer makes them
    /// [holders](Self::holders), so ask for those afterwards.
    pub fn presumed_holders(&self, inos: &[Ino]) -> BTreeMap<Ino, Vec<SessionId>> {
        let inner = self.inner();
        let mut holders: BTreeMap<Ino, Vec<SessionId>> = BTreeMap::new();
        let unreported = inos.iter().flat_map(|ino| inner.promised.grantor.maybe_open(*ino..=*ino));
        for (ino, session, _) in unreported.filter(|_| !plant::has(PromiseFault::OpensNotAwaited)) {
            holders.entry(ino).or_default().push(session);
        }
        holders
    }

    /// The open inodes from `first` on (inclusive) of all clients that have any, connected or not.
    pub fn opens_from(&self, first: Ino) -> Vec<OpenInodes> {
        let inner = self.inner();
        let connected = inner.clients.iter().map(|(session, client)| (*session, client.heard_us, &client.opens));
        let away = inner.away.opens().filter_map(|(session, opens)| Some((session, inner.away.last_heard(session)?, opens)));
        let mut all = vec![];
        for (session, heard_us, opens) in connected.chain(away) {
            let inos: Vec<Ino> = opens.range(first..).copied().collect();
            if !inos.is_empty() {
                all.push(OpenInodes { session, heard_us, inos, is_presumed: false });
            }
        }
        let mut unreported: BTreeMap<(SessionId, LocalTime), Vec<Ino>> = BTreeMap::new();
        for (ino, session, heard_us) in inner.promised.grantor.maybe_open(first..=Ino(u64::MAX)) {
            unreported.entry((session, heard_us)).or_default().push(ino);
        }
        all.extend(unreported.into_iter().map(|((session, heard_us), inos)| OpenInodes {
            session,
            heard_us,
            inos,
            is_presumed: true,
        }));
        all
    }
}
