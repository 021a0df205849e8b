//! Answers the calls of other zones. Each answer comes from a state that was read after a proof of lead, which began after the call came.

use super::errand::Errand;
use super::memory::kept_lineage;
use super::messages::{Answer, Call, Directive, Marks, Opening, Report};
use super::{LEASE_US, POLL, boundaries};
use crate::handover::history::{Evidence, Mark};
use crate::plant::{ZoneFault, has_zone_fault};
use crate::raft::types::Response;
use crate::{Node, ProposeError};
use farshore_meta::Header;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::{Cut, ZONES_SINCE, ZoneChange, ZoneId};
use farshore_types::{Control, Rank, Role, SharedBody};
use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

/// Most orders in one answer.
const ORDERS_MAX: usize = 64;

pub(super) fn refused(why: &str) -> ProposeError {
    ProposeError::Unknown(why.to_owned())
}

fn tag_of(directive: &Directive) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(&farshore_wire::encode(directive));
    hasher.finish()
}

impl Node {
    pub(crate) async fn answer_zone(&self, call: Call) -> Answer {
        if !self.consensus.is_leader() {
            return Answer::NotLeader(self.consensus.leader_address().await);
        }
        self.lead_zones(call).await.unwrap_or_else(|error| match error {
            ProposeError::NotLeader { leader } => Answer::NotLeader(leader),
            ProposeError::Unknown(why) => Answer::Refused(why),
            error => Answer::Refused(error.to_string()),
        })
    }

    async fn lead_zones(&self, call: Call) -> Result<Answer, ProposeError> {
        let control = match call {
            Call::InEpoch(epoch, request) => {
                let errand = Errand::new(self.shared_log.clone())?;
                if errand.epoch() != epoch {
                    return Err(refused("it is in another epoch"));
                }
                return errand.serve(request).await;
            }
            Call::Question { zone, orders } => return self.open_cut(zone, orders).await.map(Answer::Open),
            Call::Report { report, tag, patience_us } => return self.direct(&report, tag, patience_us).await,
            Call::ReportWithGaps { mut report, tag, patience_us, gaps } => {
                report.position.gaps = gaps;
                return self.direct(&report, tag, patience_us).await;
            }
            Call::Owners(search) => {
                return self.shared_log.search_here(&search).await.map(|(owners, borrowers)| Answer::Owners(owners, borrowers));
            }
            Call::Blocks { region, request, blocks } => {
                self.shared_log.link.prove_lead().await?;
                return crate::admin::Admin(self).answer_borrower(region, &request, &blocks).await.map(Answer::Blocks);
            }
            Call::Goal { given_up } => return self.shared_log.link.goal(given_up).await.map(Answer::Goal),
            Call::Promises => return self.lends_promises().await.map(Answer::Whether),
            Call::Join { session, zone } => Control::Zone(ZoneChange::Join { session, zone }),
            Call::Expire { session } => Control::Expire { session },
            Call::Revoke { id } => Control::RevokeToken { id },
        };
        self.check_writing()?;
        match self.shared_log.propose(SharedBody::Control(control)).await? {
            Response::Shared { outcomes, .. } => Ok(Answer::Whether(outcomes.iter().all(Result::is_ok))),
            _ => Err(refused("its epoch has ended")),
        }
    }

    /// Returns the epoch in which this node may write now.
    pub(super) fn check_writing(&self) -> Result<Rank, ProposeError> {
        self.has_halted()?;
        let tenure = self.state.tenure()?;
        if tenure.role != Role::Primary {
            return Err(refused(&format!("its cluster is {}", tenure.role)));
        }
        self.closed(tenure.rank).map_or(Ok(tenure.rank), |why| Err(refused(why)))
    }

    /// Names the open cut, once zone 0 has an entry in it. So zone 0's log alone shows whether a cut is due, whether a mirror is behind, and
    /// whether a failover has lost anything.
    async fn open_cut(&self, zone: ZoneId, orders: u64) -> Result<Opening, ProposeError> {
        if !has_zone_fault(ZoneFault::UnprovenCut) {
            self.shared_log.link.prove_lead().await?;
        }
        loop {
            self.check_writing()?;
            self.observations.zones.lock().was_asked = true;
            let (is_unchanged, opening) = self.state.read(|kv| {
                let header = farshore_meta::header(kv)?;
                Ok((header.is_at_boundary(), self.opening(kv, &header, zone, orders)?))
            })?;
            match opening {
                None => return Err(refused("it has not added this zone; run `farshore apply`")),
                Some(_) if is_unchanged => self.mark_changed().await?,
                Some(opening) => return Ok(opening),
            }
        }
    }

    /// What a zone that has carried out so many orders must commit; `None` if the volume does not have that zone.
    fn opening(&self, kv: &dyn KvRead, header: &Header, zone: ZoneId, orders: u64) -> Result<Option<Opening>, StorageError> {
        let births = farshore_meta::zone_births(kv)?;
        let birth = usize::from(zone.0).checked_sub(1).and_then(|at| births.get(at));
        let Some((own, birth)) = header.zones.zip(birth) else { return Ok(None) };
        let floor = boundaries::cut_at(kv, header, farshore_syncer::floor(kv, &header.lineage)?)?;
        let floor = floor.filter(|floor| floor > birth && !has_zone_fault(ZoneFault::OwnFloors)).unwrap_or_default();
        // The floor outlasts this leader, but stands still while any zone lacks a block.
        let reported = self.observations.zones.lock().board.entered(zone);
        let known = match reported.rank == own.entered.cut.rank {
            _ if has_zone_fault(ZoneFault::OlderCopyServes) => Cut::default(),
            true => floor.max(reported),
            false => floor,
        };
        let orders = farshore_meta::zone_orders(kv, zone, orders, ORDERS_MAX)?;
        Ok(Some(Opening { cut: own.entered.cut, freeze: header.frozen, has_more: orders.len() == ORDERS_MAX, orders, known }))
    }

    /// Questions that come together share one entry.
    pub(super) async fn mark_changed(&self) -> Result<(), ProposeError> {
        let _turn = self.shared_log.link.turn.lock().await;
        if self.state.header()?.is_at_boundary() {
            self.shared_log.propose(SharedBody::Control(Control::Zone(ZoneChange::Changed))).await?;
        }
        Ok(())
    }

    /// Takes a report, and waits until there is something new to say.
    async fn direct(&self, report: &Report, tag: u64, patience_us: u64) -> Result<Answer, ProposeError> {
        let (zones, came) = (&self.observations.zones, self.host.boot_us());
        zones.in_term(self.term()).board.take(report.clone(), came);
        zones.wake.notify_one();
        self.check_mark(Mark { rank: report.entered.rank, index: report.entered.index, chain: None }, Evidence::Zone).await?;
        if let Some(evidence) = report.halted.filter(|_| self.state.tenure().is_ok_and(|own| own.rank == report.epoch)) {
            self.halt(report.epoch, evidence).await?;
        }
        let changed = async {
            loop {
                let news = zones.news.notified();
                if !self.directive(report).is_ok_and(|directive| tag_of(&directive) == tag) {
                    return;
                }
                news.await;
            }
        };
        self.host.timeout(Duration::from_micros(patience_us).min(POLL), changed).await;
        if zones.lock().board.last(report.zone).is_some_and(|last| last.stamp > report.stamp) {
            return Err(refused("it has a later report"));
        }
        let proven = self.host.boot_us();
        self.shared_log.link.prove_lead().await?;
        let directive = self.directive(report)?;
        let until = self.observations.handover().gate.leased_until().min(proven + LEASE_US);
        Ok(Answer::Directive { tag: tag_of(&directive), directive: Box::new(directive), lease_us: until.saturating_sub(came) })
    }

    fn directive(&self, report: &Report) -> Result<Directive, ProposeError> {
        let (own, writing) = (self.config.cluster, self.check_writing().ok());
        let compared = self.observations.handover().compared;
        // Read before the state: a standstill ends only after the start of its epoch is applied.
        let (under, marks, standstill) = {
            let known = self.observations.zones.lock();
            (known.board.under, known.board.marks, known.standstill)
        };
        Ok(self.state.read(|kv| {
            let (header, role, lineage) = (farshore_meta::header(kv)?, crate::role(kv, own)?, kept_lineage(kv, own, compared)?);
            if role.is_primary() && header.version < ZONES_SINCE && report.needs_volume {
                return Ok(Directive::default());
            }
            let is_open = role == Role::Frozen || (role == Role::Primary && writing == Some(header.lineage.rank()));
            // The numbers of orders count only within one history.
            let is_open = is_open && report.epoch == header.lineage.rank();
            Ok(Directive {
                role,
                slots: (header.slots.first().map_or(header.slot, |(slot, _)| *slot), header.slot),
                opening: if is_open { self.opening(kv, &header, report.zone, report.orders)? } else { None },
                marks: if under == lineage.rank() && report.zone.0 < header.zone_count() { marks } else { Marks::default() },
                lineage,
                standstill,
                // The shared record of a new mirror may be from before its region was added.
                volume: if report.needs_volume { crate::local::home_volume(kv)? } else { None },
                steering: self.observations.zones.lock().steering.clone(),
                nodes: self.consensus.member_addresses(),
            })
        })?)
    }
}
