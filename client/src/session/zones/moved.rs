//! Follows the inodes that change their zones (law 44): sends requests after them, and holds them open where they are.

use super::Router;
use crate::invalidation::Invalidation;
use crate::session::driver::Driver;
use crate::session::streams::QueryClass;
use crate::session::{Common, Observer, OpAnswer, OpError, QueryOptions, Session};
use farshore_types::zone::{Meeting, MeetingKind, NEEDS_MEETING, ZoneId};
use farshore_types::{AnyOp, Attr, ErrorKind, Ino, InodeFlags, Locked, Query};
use farshore_wire::v1;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A request has had no effect, and the session knows better now where its inodes are. The driver handles a node's own `NotLeader`.
pub(crate) const MOVED: OpError = OpError::Refused(ErrorKind::NotLeader);
/// How often a request is sent on to another zone, and how often to the same one, before it fails as stale.
const HOPS_MAX: u32 = 1024;
const RETURNS_MAX: u32 = 2;
/// The pause before an open is tried again.
const REOPEN_AGAIN: Duration = Duration::from_millis(200);

impl Common {
    /// Returns whether that is news.
    pub(in crate::session) fn learn_place(&self, ino: Ino, zone: ZoneId) -> bool {
        if self.zone_of(ino.0) == zone {
            return false;
        }
        let opens = self.opens();
        self.places.locked().set(ino, zone, |ino| opens.count(ino) > 0);
        self.has_places.store(true, Ordering::Release);
        if opens.count(ino) > 0 {
            self.reopen_soon(ino);
        }
        true
    }

    pub(in crate::session) fn reopen_soon(&self, ino: Ino) {
        self.departed.locked().insert(ino);
        self.has_departed.notify_one();
    }
}

impl Driver {
    /// Takes what an answer says about zones: these attributes are from this one, and the other inodes lie in their `places`.
    pub(in crate::session) fn learn_places<'a>(&self, attrs: impl Iterator<Item = &'a Attr>, places: &[v1::Place]) {
        let common = &self.shared.common;
        for attr in attrs.filter(|attr| attr.flags.has_any(InodeFlags::MOVED)) {
            common.learn_place(attr.ino, self.shared.zone);
        }
        for place in places.iter().filter(|place| place.zone < u32::from(farshore_types::zone::MAX_ZONES)) {
            let ino = self.grant.translate(Ino(place.ino));
            // The former zone's invalidation may be late, and the caches no longer watch that stream.
            if common.learn_place(ino, ZoneId(place.zone as u16)) {
                self.observer.invalidated(vec![Invalidation::Inode(ino)]);
            }
        }
    }
}

/// The error for a refusal that has come with these places.
pub(in crate::session) fn refusal(kind: ErrorKind, places: &[v1::Place]) -> OpError {
    if places.is_empty() { OpError::Refused(kind) } else { MOVED }
}

/// Keeps two inodes in one zone for a moment. Other clients' renames between zones wait until it is dropped.
pub(crate) struct Met(Session, u64);

impl Drop for Met {
    fn drop(&mut self) {
        let (session, id) = (self.0.in_zone(ZoneId::FIRST), self.1);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { session.send_meeting(Meeting::Leave { id }).await });
        }
    }
}

impl Session {
    /// Repeats a request while zones say that its inodes have moved. Fails with [`NEEDS_MEETING`] once they lie in two zones.
    pub(crate) async fn following<T, F: Future<Output = Result<T, OpError>>>(
        &self,
        inos: [Option<Ino>; 2],
        attempt: impl Fn() -> F,
    ) -> Result<T, OpError> {
        let (zones, history, mut returns) = (|| inos.map(|ino| Some(self.zone_of(ino?.0))), self.history(), 0);
        for _ in 0..HOPS_MAX {
            let asked = zones();
            if matches!(asked, [Some(one), Some(other)] if one != other) {
                return Err(OpError::Refused(NEEDS_MEETING));
            }
            // An answer can name a zone before the news of it has arrived.
            if asked[0].is_some_and(|zone| zone.0 >= self.zone_count()) {
                Box::pin(self.recount_zones()).await?;
            }
            match attempt().await {
                Err(MOVED) => returns += u32::from(zones() == asked),
                answer => return answer,
            }
            if returns > RETURNS_MAX || self.history() != history {
                break;
            }
        }
        Err(OpError::Refused(ErrorKind::Stale))
    }

    /// Executes an operation in the session of this generation, and waits for its answer without a limit.
    pub(crate) async fn call_in(&self, op: AnyOp, generation: u64) -> OpAnswer {
        let attempt = || async { self.begin(op.clone(), (false, None), generation).await?.await.unwrap_or(Err(OpError::Closed)) };
        self.following(op.residents(), attempt).await
    }

    /// Fails with `Unsupported` if neither inode can go to the zone of the other.
    pub(crate) async fn meet(&self, inos: [Ino; 2], kind: MeetingKind) -> Result<Met, OpError> {
        let (grant, met) = (*self.common.grant.locked(), Met(self.in_zone(ZoneId::FIRST), rand::random()));
        self.send_meeting(Meeting::Arrange { id: met.1, inos: inos.map(|ino| grant.translate(ino)), kind }).await.map(|()| met)
    }

    async fn send_meeting(&self, meeting: Meeting) -> Result<(), OpError> {
        let options = QueryOptions { meeting: Some(meeting), ..QueryOptions::default() };
        self.query_stream(&self.router.first, Query::StatFs, QueryClass::Primary, options).await.map(drop)
    }

    /// Records where another process has held an inode open.
    #[cfg(feature = "fuse")]
    pub(crate) fn adopt_place(&self, ino: Ino, zone: ZoneId) {
        self.common.learn_place(ino, zone);
    }

    /// Opens departed inodes again, until the session is closed. Each waits only for its own zones.
    pub(in crate::session) fn keep_open(&self, observer: Arc<dyn Observer>) {
        let (router, mut closed): (Weak<Router>, _) = (Arc::downgrade(&self.router), self.router.closed.subscribe());
        let (common, call_timeout) = (self.common.clone(), self.call_timeout);
        tokio::spawn(async move {
            let mut reopening = FuturesUnordered::new();
            loop {
                tokio::select! {
                    () = async { drop(closed.wait_for(|closed| *closed).await) } => return,
                    Some(()) = reopening.next() => {}
                    () = common.has_departed.notified() => {}
                }
                let Some(router) = router.upgrade() else { return };
                let session =
                    Session { zone: ZoneId::FIRST, router, common: common.clone(), call_timeout, calls: Arc::default() };
                let departed = std::mem::take(&mut *common.departed.locked());
                reopening.extend(departed.into_iter().map(|ino| session.in_zone(ZoneId::FIRST).reopen(ino, &*observer)));
            }
        });
    }

    async fn reopen(self, ino: Ino, observer: &dyn Observer) {
        let options = QueryOptions { reopens: true, is_guess: true, ..QueryOptions::default() };
        while self.common.opens().tell(ino) {
            if let Ok(_) | Err(OpError::Refused(_)) = self.send_query(Query::Open { ino }, QueryClass::Primary, options).await {
                observer.invalidated(vec![Invalidation::Inode(ino)]);
                observer.lock_ready(ino);
                // This does nothing while the inode is open.
                return self.close_soon(ino);
            }
            tokio::time::sleep(REOPEN_AGAIN).await;
        }
    }
}
