//! What a leader knows about the other zones of its cluster, and what follows from it for the rest of the node.

use super::board::Board;
use super::boundaries::cut_until;
use super::held::Release;
use super::messages::{Directive, Marks, Report};
use super::steps;
use crate::handover::history::awaits_comparison;
use crate::plant::{ZoneFault, has_zone_fault};
use farshore_meta::Header;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::quota::QuotaTarget;
use farshore_types::zone::{Cut, ZoneId};
use farshore_types::{ClusterId, Lineage, LocalTime, Locked, LogIndex, Rank};
use farshore_wire::handover::Standing;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct ZoneMemory {
    of_term: Mutex<OfTerm>,
    /// The last cut that the tail has received; `None` while the node does not follow.
    received: Mutex<Option<Cut>>,
    pub(super) proofs: super::proofs::Proofs,
    pub(super) needed_loans: tokio::sync::Mutex<Option<Arc<super::notices::NeededLoans>>>,
    pub(crate) mover: super::moves::Mover,
    pub(crate) traffic: Mutex<super::balance::Traffic>,
    /// Each query that waits for its cut has a clone.
    pub(crate) readers: Arc<()>,
    /// Wakes the task that reports, or in zone 0 the one that reads the reports.
    pub wake: Notify,
    /// Wakes all that wait for other marks or another directive.
    pub news: Notify,
}

/// Is forgotten when the node's lead ends.
#[derive(Debug, Default)]
pub(super) struct OfTerm {
    pub term: Option<u64>,
    pub errands: super::errands::Errands,
    /// In zone 0.
    pub board: Board,
    pub balancing: super::balance::Balancing,
    /// Whether zone 0 has named a cut to another zone, or made one wait for it, since it has proposed its last cut.
    pub was_asked: bool,
    /// What zone 0 tells the others, or what this zone has last followed.
    pub steering: Vec<super::steering::Steering>,
    /// The failover for which zone 0 has asked the others to stop, or for which this zone has stopped.
    pub standstill: Option<u64>,
    /// In a further zone.
    pub directive: Option<Arc<Directive>>,
    /// The epoch in which it may serve, and until when.
    pub lease: (Rank, LocalTime),
}

/// The watermarks of the whole volume, as indexes of one zone. Each is `None` while it is not known.
#[derive(Clone, Copy, Debug, Default)]
pub struct Whole {
    /// The last cut that all zones have applied.
    pub applied: Option<LogIndex>,
    pub recoverable: Option<LogIndex>,
    /// What this zone may commit as its floor.
    pub floor: Option<LogIndex>,
}

/// Exists while the tail may propose entries or a snapshot.
pub struct Following<'a>(&'a ZoneMemory);

impl Following<'_> {
    /// Tells the other zones that this one has all entries of a cut.
    pub fn received(&self, cut: Cut) {
        if self.0.received.locked().replace(cut) != Some(cut) {
            self.0.wake.notify_one();
        }
    }
}

impl Drop for Following<'_> {
    fn drop(&mut self) {
        *self.0.received.locked() = None;
        self.0.wake.notify_one();
    }
}

/// In zone 0: the history that the cluster keeps. That is its own for as long as it has entries which the newest one lacks.
pub(super) fn kept_lineage(kv: &dyn KvRead, own: ClusterId, compared: Rank) -> Result<Lineage, StorageError> {
    let is_apart = crate::handover::fork(kv)?.is_some() || awaits_comparison(kv, own, compared)?;
    if is_apart { Ok(farshore_meta::header(kv)?.lineage) } else { crate::newest_lineage(kv) }
}

impl ZoneMemory {
    pub(super) fn lock(&self) -> MutexGuard<'_, OfTerm> {
        self.of_term.locked()
    }

    /// Forgets what the node has learned in another term.
    pub(super) fn in_term(&self, term: Option<u64>) -> MutexGuard<'_, OfTerm> {
        let mut known = self.lock();
        if known.term != term {
            *known = OfTerm { term, ..OfTerm::default() };
        }
        known
    }

    pub(super) fn received(&self) -> Option<Cut> {
        *self.received.locked()
    }

    /// The tail must check again that it may follow, after it has got this.
    pub fn follow(&self) -> Following<'_> {
        *self.received.locked() = Some(Cut::default());
        Following(self)
    }

    pub(super) fn marks(&self) -> Marks {
        let known = self.lock();
        known.directive.as_ref().map_or(known.board.marks, |directive| directive.marks)
    }

    /// What the tail of this zone may apply. When its stream `has_ended`, zone 0 no longer waits for the others to go first.
    pub fn release(&self, zone: ZoneId, header: &Header, has_ended: bool) -> Release {
        let received = self.marks().received;
        match zone.is_first() {
            _ if has_zone_fault(ZoneFault::MirrorShowsAll) => Release::All,
            true if header.zones.is_none() => Release::All,
            true if !has_ended => Release::Until(received.min(self.lock().board.closed_by_others)),
            _ => Release::Until(received),
        }
    }

    /// Whether queries wait until the other zones have applied what this one has.
    pub fn has_readers(&self) -> bool {
        Arc::strong_count(&self.readers) > 1
    }

    /// Why a further zone must not serve as the primary of this epoch now; `None` if it may (law 19).
    pub(crate) fn closed(&self, zone: ZoneId, now: LocalTime, epoch: Rank) -> Option<&'static str> {
        let is_leased = |(leased, until)| (leased == epoch && now < until) || has_zone_fault(ZoneFault::EndlessLease);
        (!zone.is_first() && !is_leased(self.lock().lease)).then_some("zone 0 does not serve, or has not added this zone")
    }

    /// A zone that has not given back its share of a quota.
    pub(crate) fn debtor_of(&self, target: QuotaTarget) -> Option<ZoneId> {
        self.lock().errands.debtors.get(&target).copied()
    }

    /// In zone 0: the further zones that are silent, or whose report does not pass the test.
    pub(crate) fn zones_unless(&self, header: &Header, now: LocalTime, test: impl Fn(&Report) -> bool) -> Vec<ZoneId> {
        let known = self.lock();
        (1..header.zone_count()).map(ZoneId).filter(|zone| !known.board.heard(*zone, now).is_some_and(&test)).collect()
    }

    /// In zone 0: whether another zone may lack blocks. After a failover each counts until it has reported.
    pub(crate) fn any_may_lack_blocks(&self, header: &Header) -> bool {
        let (known, failovers) = (self.lock(), header.lineage.rank().failovers);
        let reports =
            || known.board.reports().filter(|report| report.zone.0 < header.zone_count() && report.epoch.failovers == failovers);
        reports().any(|report| report.may_lack_blocks) || (failovers > 0 && reports().count() + 1 < header.zone_count().into())
    }

    /// In zone 0: the highest generation in which another zone was recovered.
    pub fn generation(&self) -> u32 {
        self.lock().board.reports().map(|report| report.generation).max().unwrap_or(0)
    }

    /// In zone 0: the newest epoch that another zone knows.
    pub fn newest(&self) -> Rank {
        self.lock().board.reports().map(|report| report.newest).max().unwrap_or_default()
    }

    /// The last cut that all zones have applied.
    pub(crate) fn closed_cut(&self, kv: &dyn KvRead, header: &Header) -> Result<Option<Cut>, StorageError> {
        let closed = Some(self.marks().closed).filter(|cut| header.zones.is_some() && *cut != Cut::default());
        closed.filter(|_| header.zone().is_first()).map_or(Ok(closed), |closed| cut_until(kv, header, closed))
    }

    /// Whether some cut is known at which no zone lacks a block.
    pub(crate) fn has_recovery_point(&self) -> bool {
        self.marks().recoverable.is_some()
    }

    /// This zone's index at a cut of the history that the cluster keeps.
    pub(crate) fn index_of(&self, kv: &dyn KvRead, header: &Header, cut: Cut) -> Result<Option<LogIndex>, StorageError> {
        let directive = self.lock().directive.clone();
        match directive {
            Some(directive) => steps::index_of(kv, header, &directive, cut),
            None if header.zone().is_first() => super::index_at(kv, cut),
            None => Ok(None),
        }
    }

    /// `None` if the volume has one zone.
    pub fn whole(&self, kv: &dyn KvRead, header: &Header) -> Result<Option<Whole>, StorageError> {
        let Some(own) = header.zones else { return Ok(None) };
        let index = |cut: Option<Cut>| cut.map_or(Ok(None), |cut| self.index_of(kv, header, cut));
        let complete = |cut| match index(cut)? {
            Some(at) => farshore_syncer::may_promise(kv, at, header.index, &header.lineage).map(|is| is.then_some(at)),
            None => Ok(None),
        };
        let marks = self.marks();
        let recoverable = complete(marks.recoverable)?;
        let floor = match own.zone.is_first() {
            _ if has_zone_fault(ZoneFault::OwnFloors) => farshore_syncer::data_synced(kv, header.index, &header.lineage)?,
            true => recoverable,
            false => complete(marks.floor)?,
        };
        Ok(Some(Whole { applied: index(self.closed_cut(kv, header)?)?, recoverable, floor }))
    }

    /// The last index whose changes a mirror may show, because all zones have their causes.
    pub(crate) fn shown(&self, kv: &dyn KvRead, header: &Header) -> Result<LogIndex, StorageError> {
        if header.is_at_boundary() && header.zones.is_some_and(|own| own.entered.cut == self.marks().closed) {
            return Ok(header.index);
        }
        match self.whole(kv, header)?.filter(|_| !has_zone_fault(ZoneFault::MirrorShowsAll)) {
            Some(whole) => Ok(farshore_syncer::floor(kv, &header.lineage)?.max(whole.applied.unwrap_or_default())),
            None => Ok(header.index),
        }
    }

    /// As [`crate::handover::standing`], with the `recoverable` of all zones.
    pub fn standing(&self, kv: &dyn KvRead, own: ClusterId) -> Result<Standing, StorageError> {
        let (here, whole) = (crate::handover::standing(kv, own)?, self.whole(kv, &farshore_meta::header(kv)?)?);
        Ok(Standing { recoverable: whole.map_or(here.recoverable, |whole| whole.recoverable), ..here })
    }
}
