//! Sends each request to the zone of its inode (decision 0145).
//!
//! A session has one id, and a stream with a driver to each zone that it has used. Each stream has its own sequences and indexes. The driver of
//! zone 0 *leads*: it finds the cluster, and begins every session and every history (`lead`). The others follow it (`follow`).

mod follow;
pub mod histories;
mod lead;
mod moved;
mod places;
mod router;
mod usage;

pub(super) use follow::{OUTDATED, Ties};
pub(super) use lead::{Appeal, Lead};
pub(crate) use moved::MOVED;
pub(super) use moved::refusal;
pub(super) use places::Places;
pub(super) use router::{Router, Stream};
pub(super) use usage::Usage;

use super::streams::QueryClass;
use super::{Common, OpError, QueryOptions, Session, Shared, within};
use farshore_types::zone::{Climb, MAX_ZONES, ZoneId, top_name};
use farshore_types::{AnyOp, CloneAction, ErrorKind, ExtendedOp, Ino, Locked, LogIndex, Op, Query, QueryReply, SliceId};
use farshore_wire::{boot_us, v1};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The number of a volume's zones, by the list of its further ones.
pub(super) fn count_of(further: &[v1::ZoneNodes]) -> u16 {
    (further.len() + 1).min(MAX_ZONES.into()) as u16
}

/// What the caches may conclude from the stream to one zone.
pub(crate) struct ZoneContact {
    pub zone: ZoneId,
    pub silent_for: Duration,
    pub unconfirmed_for: Duration,
    pub cut_off: bool,
    pub index: LogIndex,
}

impl Common {
    pub(super) fn zone_count(&self) -> u16 {
        self.zone_count.load(Ordering::Acquire)
    }

    fn issuer_of(&self, id: u64) -> ZoneId {
        if self.zone_count() == 1 { ZoneId::FIRST } else { ZoneId::of_id(id) }
    }

    fn zone_of(&self, ino: u64) -> ZoneId {
        let known = if self.has_places.load(Ordering::Acquire) { self.places.locked().get(Ino(ino)) } else { None };
        known.unwrap_or_else(|| self.issuer_of(if ino == Ino::ROOT.0 { self.root.load(Ordering::Acquire) } else { ino }))
    }
}

impl Session {
    pub(crate) fn zone_count(&self) -> u16 {
        self.common.zone_count()
    }

    pub(crate) fn sees_zones(&self) -> bool {
        self.zone_count() > 1
    }

    fn is_confined(&self) -> bool {
        self.common.root.load(Ordering::Acquire) != Ino::ROOT.0
    }

    /// The zone in which an inode was last heard of.
    pub(crate) fn zone_of(&self, ino: u64) -> ZoneId {
        self.common.zone_of(ino)
    }

    /// The zone whose ledger has a slice.
    pub(crate) fn issuer_of(&self, slice: SliceId) -> ZoneId {
        self.common.issuer_of(slice.0)
    }

    /// The same session. It sends to `zone` the requests of journals and those that name no inode, and has that zone's indexes.
    pub(crate) fn in_zone(&self, zone: ZoneId) -> Session {
        let (router, common, calls) = (self.router.clone(), self.common.clone(), self.calls.clone());
        Session { zone, router, common, call_timeout: self.call_timeout, calls }
    }

    pub(crate) fn zone(&self) -> ZoneId {
        self.zone
    }

    /// The zones to which the session has a stream.
    pub(crate) fn used_zones(&self) -> Vec<ZoneId> {
        self.streams().map(|stream| stream.shared.zone).collect()
    }

    /// Whether a further zone that the session uses does not answer.
    pub(crate) fn is_silent(&self, zone: ZoneId) -> bool {
        self.common.silent_zones.locked().contains(&zone)
    }

    pub(crate) fn contact_for(&self, ino: Ino) -> ZoneContact {
        let (shared, now_us) = (&self.stream_of(ino.0).shared, boot_us());
        let cut_off = shared.contact.is_cut_off(now_us) || self.first().contact.is_cut_off(now_us);
        ZoneContact {
            zone: shared.zone,
            silent_for: if self.holds_timers() { Duration::ZERO } else { shared.contact.silent_for(now_us) },
            unconfirmed_for: if self.holds_timers() { Duration::ZERO } else { shared.contact.unconfirmed_for(now_us) },
            cut_off,
            index: LogIndex(shared.highest_index()),
        }
    }

    pub(super) fn first(&self) -> &Shared {
        &self.router.first.shared
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = &Stream> {
        (0..self.zone_count()).filter_map(|zone| self.router.opened(ZoneId(zone)))
    }

    pub(super) fn stream(&self) -> &Stream {
        self.router.stream(self.zone)
    }

    pub(super) fn stream_of(&self, id: u64) -> &Stream {
        self.router.stream(self.zone_of(id))
    }

    pub(super) fn stream_for(&self, op: &AnyOp) -> &Stream {
        let ino = match op {
            AnyOp::Extended(ExtendedOp::WritePacked(write)) => Some(write.ino),
            AnyOp::Extended(ExtendedOp::AsOwner { op, .. }) => op.subjects().next(),
            AnyOp::Extended(_) | AnyOp::Basic(Op::Journal { .. }) => None,
            AnyOp::Basic(Op::Lock { ino, .. }) => Some(*ino),
            AnyOp::Basic(Op::CloneTree(CloneAction::Step { clone } | CloneAction::Cancel { clone })) => Some(*clone),
            AnyOp::Basic(op) => op.subjects().next(),
        };
        ino.map_or_else(|| self.stream(), |ino| self.stream_of(ino.0))
    }

    pub(super) fn zone_of_query(&self, query: &Query) -> ZoneId {
        let ino = if let Query::Close { ino } = query { Some(*ino) } else { query.subject() };
        ino.map_or(self.zone, |ino| self.zone_of(ino.0))
    }

    /// Asks this zone, whatever inode the query names: a junction has the number of its top, and each zone has a root of its own.
    pub(crate) async fn query_zone(&self, zone: ZoneId, query: Query) -> Result<QueryReply, OpError> {
        let class = QueryClass::of(&query, false);
        Ok(self.query_stream(self.router.stream(zone), query, class, QueryOptions::default()).await?.0)
    }

    /// Turns a path that a zone has reported into one from the client's root.
    pub(super) async fn complete_path(&self, zone: ZoneId, path: String) -> Result<Option<String>, OpError> {
        let mut climb = Climb::new(zone, path.into());
        while let Some((above, top)) = climb.junction().filter(|(above, _)| above.0 < self.zone_count()) {
            match self.query_zone(above, Query::PathOf { ino: top }).await {
                Ok(QueryReply::Path(Some(junction))) => climb.cross(junction.as_bytes()),
                // The junction has left that zone.
                Err(MOVED) => climb.cross(&[b"/", &top_name(self.zone_of(top.0), top)[..]].concat()),
                Ok(_) | Err(OpError::Refused(ErrorKind::Stale | ErrorKind::NotFound | ErrorKind::Denied)) => break,
                Err(error) => return Err(error),
            }
        }
        let path = if self.is_confined() { climb.finish_confined() } else { climb.finish().ok() };
        Ok(path.and_then(|path| String::from_utf8(path).ok()))
    }

    /// Asks for the number of zones, with a new connection.
    pub(crate) async fn recount_zones(&self) -> Result<u16, OpError> {
        let mut lead = self.common.lead.subscribe();
        self.common.lead.send_modify(|lead| lead.raise(Appeal::Recount));
        let welcomed = async { lead.wait_for(Lead::is_settled).await.map(drop).map_err(|_| OpError::Closed) };
        within(self.call_timeout, welcomed).await.map(|()| self.zone_count())
    }
}
