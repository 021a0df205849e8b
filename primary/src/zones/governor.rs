//! The task of zone 0's leader: it begins the cuts, keeps the volume's watermarks, and stops the other zones for a failover.

use super::POLL;
use super::board::Own;
use super::boundaries::{complete_until, cut_at, gaps};
use super::memory::{Whole, ZoneMemory, kept_lineage};
use super::messages::Marks;
use crate::handover::steps::failover_point;
use crate::handover::unfinished_recovery;
use crate::plant::{ZoneFault, has_zone_fault};
use crate::{Node, ProposeError, Stopped};
use farshore_meta::Header;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::{Cut, ZoneChange, ZoneHeader, ZoneId};
use farshore_types::{ClusterId, Control, LocalTime, Rank, Role, SharedBody};
use farshore_wire::handover::{At, Refusals, Standing};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The shortest time between two cuts, in microseconds.
pub(super) const CUT_US: u64 = 200_000;
/// Zone 0 has a backlog if one of its entries takes longer than so many microseconds.
const SLOW_CUT_US: u64 = 20_000;
/// The pause between two rounds while something is under way.
const BUSY_ROUND: Duration = Duration::from_millis(20);
/// The same for a node that has nothing to govern. A report ends it.
const ALONE_ROUND: Duration = Duration::from_secs(60);
/// A failover waits so long for the other zones, in microseconds. It allows for an election in each.
const STANDSTILL_US: u64 = 15_000_000;

/// All by which a directive can change.
type News = (Marks, Cut, Option<ZoneHeader>, Role, Rank, bool);

/// When the next round is due, unless a report comes first.
enum Next {
    After(Duration),
    /// All is at rest, and only an entry changes that.
    AfterEntry,
}

#[derive(Default)]
struct Governor {
    cut_us: LocalTime,
    /// Whether the last cut took longer than [`SLOW_CUT_US`] to be applied.
    is_slow: bool,
    told: Option<News>,
}

pub(super) async fn run(node: Weak<Node>) {
    let mut governor = Governor::default();
    while let Some(node) = node.upgrade().filter(|node| node.registry.stop_reason().is_none()) {
        let (host, registry, observations) = (node.host.clone(), node.registry.clone(), node.observations.clone());
        let applied = registry.changed.notified();
        let next = governor.round(&node).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "a round of zone 0 failed; the next one retries");
            Next::After(BUSY_ROUND)
        });
        drop(node);
        let due = async {
            match next {
                Next::After(pause) => host.sleep(pause).await,
                Next::AfterEntry => host.timeout(POLL, applied).await.unwrap_or_default(),
            }
        };
        tokio::select! {
            biased;
            () = observations.zones.wake.notified() => {}
            () = due => {}
        }
    }
}

impl Governor {
    async fn round(&mut self, node: &Arc<Node>) -> Result<Next, ProposeError> {
        let (zones, term) = (&node.observations.zones, node.term());
        let has_reports = zones.in_term(term).board.reports().next().is_some();
        if term.is_none() || (!has_reports && node.state.header()?.zones.is_none()) {
            return Ok(Next::After(ALONE_ROUND));
        }
        let (header, writes) = (node.advance_marks()?, node.check_writing().is_ok());
        super::steering::publish(node, header.zone_count())?;
        let role = node.state.role()?;
        let news =
            Some(zones.lock()).map(|it| (it.board.marks, it.board.closed_by_others, header.zones, role, it.board.under, writes));
        if std::mem::replace(&mut self.told, news) != news {
            zones.news.notify_waiters();
        }
        if header.zones.is_none() {
            return Ok(Next::After(POLL / 10));
        }
        if writes {
            node.start_errands()?;
            self.keep_time(node, &header).await?;
        }
        let rests = header.is_at_boundary() && zones.marks().recoverable == Some(zones.marks().closed);
        Ok(if rests { Next::AfterEntry } else { Next::After(BUSY_ROUND) })
    }

    /// Commits what the zones have acknowledged, and the next cut if the open one has a change.
    async fn keep_time(&mut self, node: &Node, header: &Header) -> Result<(), ProposeError> {
        let (mut acknowledged, mut is_changed) = (vec![], false);
        let (zones, open) = (&node.observations.zones, header.zones.unwrap_or_default().entered.cut);
        node.state.read(|kv| {
            for report in zones.lock().board.reports().filter(|report| report.epoch == open.rank) {
                let first = farshore_meta::zone_orders(kv, report.zone, 0, 1)?.pop();
                acknowledged.extend(first.filter(|first| first.number <= report.orders).map(|_| (report.zone, report.orders)));
                is_changed |= report.has_changes && report.entered == open;
            }
            Ok(())
        })?;
        // Under a backlog both are due in every round, so neither may displace the other.
        if !acknowledged.is_empty() {
            let body = SharedBody::Control(Control::Zone(ZoneChange::Acknowledge(acknowledged)));
            node.shared_log.submit_after(header, body).await?.await?;
            zones.wake.notify_one();
        }
        let is_confirmed = zones.lock().board.confirms(open, header.zone_count());
        match header.is_at_boundary() {
            true if is_changed => node.mark_changed().await,
            false if is_confirmed && node.host.boot_us() >= self.cut_us + CUT_US => self.begin_cut(node, header).await,
            _ => Ok(()),
        }
    }

    /// No other zone can write between a cut and zone 0's next entry. If these would wait behind a backlog, that entry follows at once. It
    /// may then cause one cut more than the changes need.
    async fn begin_cut(&mut self, node: &Node, header: &Header) -> Result<(), ProposeError> {
        let (zones, log) = (&node.observations.zones, &node.shared_log);
        let submit = |change| log.submit_after(header, SharedBody::Control(Control::Zone(change)));
        let _turn = log.link.turn.lock().await;
        let was_asked = std::mem::take(&mut zones.lock().was_asked);
        self.cut_us = node.host.boot_us();
        let cut = submit(ZoneChange::Cut).await?;
        if was_asked && self.is_slow {
            submit(ZoneChange::Changed).await?.await?;
        }
        cut.await?;
        self.is_slow = node.host.boot_us() > self.cut_us + SLOW_CUT_US;
        zones.wake.notify_one();
        Ok(())
    }
}

/// The other zones follow nobody while this exists.
pub struct Standstill<'a>(&'a Node, u64);

impl Drop for Standstill<'_> {
    fn drop(&mut self) {
        self.0.observations.zones.lock().standstill = None;
        self.0.observations.zones.news.notify_waiters();
    }
}

impl Node {
    /// Returns the header of the state from which it has computed them.
    fn advance_marks(&self) -> Result<Header, Stopped> {
        let (zones, compared) = (&self.observations.zones, self.observations.handover().compared);
        let received = zones.received().unwrap_or_default();
        self.state.read(|kv| {
            let header = farshore_meta::header(kv)?;
            let closed = header.zones.unwrap_or_default().entered.cut;
            let own = Own {
                under: kept_lineage(kv, self.config.cluster, compared)?.rank(),
                births: farshore_meta::zone_births(kv)?,
                received: received.max(closed),
                closed,
                floor: cut_at(kv, &header, farshore_syncer::floor(kv, &header.lineage)?)?,
                gaps: gaps(kv)?,
            };
            let complete = |bound| header.zones.map_or(Ok(None), |_| complete_until(kv, &header, bound));
            zones.lock().board.advance(own, complete, self.host.boot_us())?;
            Ok(header)
        })
    }

    /// Asks the other zones to stop following, so that none leaves the cut that a failover is about to choose.
    pub fn stop_zones(&self) -> Standstill<'_> {
        let (zones, term) = (&self.observations.zones, self.term());
        // No two failovers of a group begin in the same term at the same time.
        let name = term.unwrap_or(0).reverse_bits() ^ self.host.boot_us();
        zones.in_term(term).standstill = Some(name);
        zones.news.notify_waiters();
        Standstill(self, name)
    }
}

impl Standstill<'_> {
    /// Waits until all zones have stopped, and returns where a failover may begin; `None` with one zone. The error says why it cannot.
    pub async fn points(&self) -> Result<Option<Whole>, String> {
        let (node, zones) = (self.0, &self.0.observations.zones);
        let (end, mut has_stopped) = (node.host.boot_us() + STANDSTILL_US, false);
        loop {
            let header = node.advance_marks().map_err(|stopped| stopped.to_string())?;
            if header.zones.is_none() {
                return Ok(None);
            }
            let (now, under) = (node.host.boot_us(), zones.lock().board.under);
            let late = zones.zones_unless(&header, now, |report| report.standstill == Some(self.1) && report.under == under);
            if late.is_empty() && !std::mem::replace(&mut has_stopped, true) {
                zones.lock().board.search_again();
            } else if late.is_empty() && (zones.marks().probe.is_none() || now >= end) {
                return self.reachable().map_err(|stopped| stopped.to_string());
            } else if now >= end {
                let names = late.iter().map(ZoneId::to_string).collect::<Vec<_>>().join(", ");
                return Err(format!("it needs all its zones, and these have no leader that answers: {names}; start their nodes"));
            } else {
                zones.wake.notify_one();
                node.host.sleep(BUSY_ROUND).await;
            }
        }
    }

    fn reachable(&self) -> Result<Option<Whole>, Stopped> {
        let (node, zones) = (self.0, &self.0.observations.zones);
        let (own, has_halted) = (node.config.cluster, node.has_halted()?);
        let generation = node.consensus.generation().max(zones.generation());
        node.state.read(|kv| {
            let has_lost = has_halted || unfinished_recovery(kv, own, generation)?.is_some();
            // The zones of a primary that has lost nothing have the causes of all their entries.
            let keeps_all = crate::role(kv, own)?.is_primary() && (!has_lost || has_zone_fault(ZoneFault::RecoveryKeepsHeads));
            zones.reachable(kv, &farshore_meta::header(kv)?, keeps_all)
        })
    }
}

impl ZoneMemory {
    /// In zone 0: the points to which all zones can go back; `None` with one zone.
    fn reachable(&self, kv: &dyn KvRead, header: &Header, keeps_all: bool) -> Result<Option<Whole>, StorageError> {
        let forgotten = if has_zone_fault(ZoneFault::SnapshotIgnored) { Cut::default() } else { self.lock().board.forgotten };
        let Some(whole) = self.whole(kv, header)? else { return Ok(None) };
        let applied = if keeps_all {
            Some(header.index)
        } else {
            self.closed_cut(kv, header)?.filter(|closed| *closed > forgotten).map(|closed| closed.index)
        };
        let recoverable = whole.recoverable.filter(|_| self.marks().recoverable > Some(forgotten));
        Ok(Some(Whole { applied, recoverable, ..whole }))
    }

    /// Whether this is zone 0 of several, and its marks do not follow from present reports of all others.
    pub(crate) fn lacks_reports(&self, header: &Header, now: LocalTime) -> bool {
        let known = self.lock();
        let report = |zone| known.board.heard(ZoneId(zone), now).filter(|report| report.under == known.board.under);
        let closed = (1..header.zone_count()).map(|zone| Some(report(zone)?.position.closed)).min().flatten();
        header.zones.is_some() && header.zone().is_first() && closed.is_none_or(|closed| closed > known.board.closed_by_others)
    }

    /// As [`ZoneMemory::standing`], with the reasons for which a promotion would be refused now.
    pub fn standing_with_refusals(&self, kv: &dyn KvRead, own: ClusterId, now: LocalTime) -> Result<Standing, StorageError> {
        let (here, header) = (self.standing(kv, own)?, farshore_meta::header(kv)?);
        if !header.zone().is_first() {
            return without_snapshots_after(kv, here, self.whole(kv, &header)?);
        }
        if self.lacks_reports(&header, now) {
            return Ok(here);
        }
        let whole = self.reachable(kv, &header, here.role.is_primary())?;
        let refusal = |at| failover_point(kv, &here, whole, at).map(|point| point.err().map(str::to_owned));
        let refusals =
            Refusals { metadata: refusal(At::Metadata)?, data: refusal(At::Data)?.filter(|_| here.recoverable.is_some()) };
        without_snapshots_after(kv, Standing { refusals, ..here }, whole)
    }
}

/// A snapshot that a failover would undo does not count as applied. Otherwise this mirror would seem to keep more than another one.
fn without_snapshots_after(kv: &dyn KvRead, here: Standing, whole: Option<Whole>) -> Result<Standing, StorageError> {
    let Some(applied) = whole.and_then(|whole| whole.applied).filter(|_| here.role == Role::Mirror) else { return Ok(here) };
    if farshore_meta::skips(kv)?.last().is_none_or(|skip| skip.to <= applied) {
        return Ok(here);
    }
    Ok(Standing { applied, chain: farshore_meta::chain_at(kv, applied)?, ..here })
}
