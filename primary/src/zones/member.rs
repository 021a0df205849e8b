//! The task of a further zone's leader: it reports to zone 0, and closes the cuts even if it has nothing to write.

use super::link::unexpected;
use super::messages::{Answer, Call, Directive, Report};
use super::{POLL, steps};
use crate::handover::history::{self, Evidence};
use crate::handover::steps::Step;
use crate::{Node, Proposal, ProposeError, Stopped};
use farshore_types::zone::ZoneId;
use farshore_types::{LocalTime, LogIndex, LogTime, Rank};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The pause after a failed round, and between the reports of a zone that waits for blocks or for a handover.
const BUSY_ROUND: Duration = Duration::from_millis(100);

pub(super) async fn run(node: Weak<Node>) {
    let mut tag = 0;
    while let Some(node) = node.upgrade().filter(|node| node.registry.stop_reason().is_none()) {
        let term = node.term();
        if node.observations.zones.in_term(term).directive.is_none() {
            tag = 0;
        }
        if let Some(term) = term {
            match round(&node, term, &mut tag).await.and_then(|()| node.start_errands()) {
                Ok(()) => continue,
                Err(error) => tracing::debug!(%error, "a round of a zone failed; the next one retries"),
            }
        }
        tag = 0;
        let pause = node.host.pause(BUSY_ROUND);
        drop(node);
        pause.await;
    }
}

/// Reports, and obeys the answer unless there is more to report before it comes. `tag` is that of the last directive.
async fn round(node: &Node, term: u64, tag: &mut u64) -> Result<(), ProposeError> {
    let zones = &node.observations.zones;
    if zones.lock().directive.is_none() {
        node.consensus.confirm_lead().await?;
    }
    stand_still(node).await?;
    let (report, asked) = (report(node, term)?, node.host.boot_us());
    let is_settled = report.position.complete.first().is_some_and(|(closed, complete)| Some(closed) == complete.as_ref());
    let patience_us = if is_settled { POLL } else { BUSY_ROUND }.as_micros() as u64;
    let seen = (report.epoch, report.entered);
    let (gaps, report) = (report.position.gaps.clone(), Box::new(report));
    let call = match gaps[..] {
        [] => Call::Report { report, tag: *tag, patience_us },
        _ => Call::ReportWithGaps { report, tag: *tag, patience_us, gaps },
    };
    // In a task of its own, because servers limit the calls that a peer may break off.
    let ((answered, answer), log) = (tokio::sync::oneshot::channel(), node.shared_log.clone());
    node.host.spawn(async move { drop(answered.send(log.link.call(ZoneId::FIRST, &call).await)) });
    let answer = tokio::select! {
        biased;
        answer = answer => answer.map_err(|_| Stopped)??,
        // The next call is answered at once, so frequent news cannot keep all directives away.
        moved = moved(node, seen), if *tag != 0 => {
            *tag = 0;
            return Ok(moved?);
        }
    };
    let Answer::Directive { directive, tag: next, lease_us } = answer else { return Err(unexpected(&answer)) };
    let directive = Arc::<Directive>::from(directive);
    zones.lock().directive = Some(directive.clone());
    if std::mem::replace(tag, next) != next {
        zones.news.notify_waiters();
    }
    obey(node, &directive, asked + lease_us).await?;
    super::steering::follow(node, &directive.steering).await
}

/// Waits until the zone has more to report than this epoch and this open cut.
async fn moved(node: &Node, seen: (Rank, farshore_types::zone::Cut)) -> Result<(), Stopped> {
    loop {
        let (applied, header) = (node.registry.changed.notified(), node.state.header()?);
        if (header.lineage.rank(), header.zones.unwrap_or_default().entered.cut) != seen {
            return Ok(());
        }
        // A primary's own cuts wake this task anyway.
        let follows = header.lineage.head_id().cluster != node.config.cluster || header.is_at_boundary();
        tokio::select! {
            biased;
            () = node.observations.zones.wake.notified() => return Ok(()),
            () = applied, if follows => {}
        }
    }
}

/// Confirms a standstill once the tail has ended, and all that it has proposed is applied.
async fn stand_still(node: &Node) -> Result<(), ProposeError> {
    let zones = &node.observations.zones;
    let asked = zones.lock().directive.as_ref().and_then(|directive| directive.standstill);
    let is_new = zones.lock().standstill != asked;
    if is_new && asked.is_some() && zones.received().is_none() {
        node.consensus.propose(&Proposal::Trim { below: LogIndex(0) }).await?;
        zones.lock().standstill = asked;
    }
    Ok(())
}

fn report(node: &Node, term: u64) -> Result<Report, Stopped> {
    let (zones, is_in_doubt) = (&node.observations.zones, node.awaits_comparison()?);
    let directive = zones.lock().directive.clone().unwrap_or_default();
    let standstill = zones.lock().standstill;
    let may_lack_blocks = node.may_lack_blocks()?;
    node.state.read(|kv| {
        let (header, needs_volume) = (farshore_meta::header(kv)?, crate::local::home_volume(kv)?.is_none());
        let (own, newest) = (header.zones.unwrap_or_default(), crate::newest_lineage(kv)?.rank());
        // Until the chains are compared, the zone does not know which of its cuts the newest history has (law 8).
        let has_position = !is_in_doubt || directive.lineage.rank() < newest;
        Ok(Report {
            zone: node.config.zone(),
            stamp: (term, node.host.boot_us()),
            under: if has_position { directive.lineage.rank() } else { Rank::default() },
            position: steps::position(kv, &header, &directive, zones.received().unwrap_or_default())?,
            epoch: header.lineage.rank(),
            entered: own.entered.cut,
            newest,
            has_changes: !header.is_at_boundary(),
            orders: own.orders,
            halted: history::halted(kv)?,
            generation: node.consensus.generation(),
            standstill,
            has_damage: farshore_syncer::counters(kv)?.damaged.blocks > 0,
            may_lack_blocks,
            throttled: super::steering::throttled(node, kv)?,
            needs_volume,
            nodes: node.consensus.member_addresses(),
            weight: if directive.role.is_primary() { zones.weight(kv, node.host.boot_us())? } else { Default::default() },
        })
    })
}

/// The lease begins only when the orders are carried out. So a zone that lacks a revocation soon serves nobody.
async fn obey(node: &Node, directive: &Directive, leased_until: LocalTime) -> Result<(), ProposeError> {
    let Some(opening) = &directive.opening else {
        node.observations.zones.lock().lease = Default::default();
        return Ok(());
    };
    let lacks_cuts = || node.state.header().map(|header| header.zones.is_some_and(|own| own.entered.cut < opening.known));
    if lacks_cuts()? {
        node.consensus.confirm_lead().await?;
        if lacks_cuts()?
            && node.consensus.generation() <= farshore_wire::recovery::generation_of_epoch(opening.cut.rank.epoch.number)
        {
            return node.halt(opening.cut.rank, Evidence::Zone).await;
        }
    }
    let _turn = node.shared_log.link.turn.lock().await;
    node.shared_log.link.enter(&node.shared_log, opening).await?;
    if !opening.has_more {
        node.observations.zones.lock().lease = (opening.cut.rank, leased_until);
    }
    Ok(())
}

impl Node {
    /// Whether zone 0 lets this zone follow its primary.
    pub fn zone_may_follow(&self) -> Result<bool, Stopped> {
        if self.config.zone().is_first() {
            return Ok(true);
        }
        let directive = self.observations.zones.in_term(self.term()).directive.clone();
        directive.map_or(Ok(false), |directive| self.state.read(|kv| steps::may_follow(kv, &directive)))
    }

    /// The next step by which this further zone follows zone 0 through a handover.
    pub fn zone_step(&self) -> Result<Option<Step>, Stopped> {
        let Some(directive) = self.observations.zones.in_term(self.term()).directive.clone() else { return Ok(None) };
        let (own, time, is_in_doubt) = (self.config.cluster, LogTime(self.host.wall_us()), self.awaits_comparison()?);
        self.state.read(|kv| steps::due(kv, (self.config.zone(), own), &directive, time, is_in_doubt))
    }
}
