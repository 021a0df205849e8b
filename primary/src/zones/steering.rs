//! Extends an operator's pauses and limits to all zones, also to one that was down then or is added later.
//!
//! Only the ledgers of zone 0 get them from the operator. Each other zone copies a pause into its own ledger, so that the pause outlasts
//! its leader. It keeps its share of a limit in memory, because the shares follow the load.

use crate::replicate::ledgers;
use crate::{Node, ProposeError, Stopped};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::{LocalOp, Pause};
use farshore_types::zone::ZoneId;
use farshore_types::{ControlTime, RegionId};
use serde::{Deserialize, Serialize};

/// A throttled zone gets more than so many times as much as all unthrottled ones together. These need some share to show their demand.
const THROTTLED_WEIGHT: u64 = 16;

/// How the zones copy into one region's bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Steering {
    pub region: RegionId,
    /// With the microseconds that are left of it, since each ledger has its own time (law 6).
    pub pause: Option<(Pause, u64)>,
    pub limit: Option<SharedLimit>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SharedLimit {
    pub bytes_per_second: u64,
    pub zones: u16,
    /// The zones that have lately used up their shares.
    pub throttled: Vec<ZoneId>,
}

impl SharedLimit {
    fn share(&self, zone: ZoneId) -> u64 {
        let (zones, bonus) = (u128::from(self.zones), u128::from(THROTTLED_WEIGHT * u64::from(self.zones)));
        let (own, all) = (1 + bonus * u128::from(self.throttled.contains(&zone)), zones + bonus * self.throttled.len() as u128);
        (u128::from(self.bytes_per_second) * own).div_ceil(all) as u64
    }
}

fn pause_and_time(ledger: &dyn KvRead) -> Result<(Option<Pause>, ControlTime), StorageError> {
    Ok((farshore_syncer::pause(ledger)?, farshore_syncer::control_time(ledger)?))
}

/// The regions in which this zone has lately used up its share.
pub(super) fn throttled(node: &Node, kv: &dyn KvRead) -> Result<Vec<RegionId>, StorageError> {
    let (regions, now) = (node.ledgers.regions(kv)?, node.host.boot_us());
    let mut dispatch = node.dispatch.inner();
    let is_throttled = |region: &RegionId| dispatch.open_scheduler(*region).is_some_and(|it| it.dispatcher.is_throttled(now));
    Ok(regions.iter().map(|region| region.id).filter(is_throttled).collect())
}

/// In zone 0 of so many: reads the pauses and divides the limits, for the next directives.
pub(super) fn publish(node: &Node, zones: u16) -> Result<(), Stopped> {
    let (memory, now) = (&node.observations.zones, node.host.boot_us());
    let all = node.state.read(|kv| {
        let mut all = vec![];
        for region in node.ledgers.regions(kv)?.into_iter().map(|region| region.id) {
            let (pause, time) = ledgers::read(kv, region, pause_and_time)?.unwrap_or_default();
            let left = pause.as_ref().map(|pause| pause.until.0.saturating_sub(time.0));
            let mut steering = Steering { region, pause: pause.zip(left), limit: None };
            if let Some(limit) = ledgers::read(kv, region, farshore_syncer::limit)?.flatten().filter(|_| zones > 1) {
                let own = throttled(node, kv)?.contains(&region).then_some(ZoneId::FIRST);
                let known = memory.lock();
                let reports = (1..zones).filter_map(|zone| known.board.heard(ZoneId(zone), now));
                let throttled = reports.filter(|it| it.throttled.contains(&region)).map(|it| it.zone).chain(own).collect();
                steering.limit = Some(SharedLimit { bytes_per_second: limit.bytes_per_second, zones, throttled });
            }
            all.push(steering);
        }
        Ok(all)
    })?;
    take_shares(node, &all)?;
    if memory.lock().steering != all {
        memory.lock().steering = all;
        memory.news.notify_waiters();
    }
    Ok(())
}

/// Returns the entries for the regions whose ledgers this zone keeps now.
fn take_shares<'a>(node: &Node, all: &'a [Steering]) -> Result<Vec<&'a Steering>, Stopped> {
    let mut kept = vec![];
    for region in node.state.read(|kv| node.ledgers.regions(kv))? {
        let Some(steering) = all.iter().find(|it| it.region == region.id) else { continue };
        let share = steering.limit.as_ref().map(|limit| limit.share(node.config.zone()));
        node.dispatch.inner().scheduler(&region).dispatcher.set_share(share);
        kept.push(steering);
    }
    Ok(kept)
}

/// In a further zone: does what a directive says.
pub(super) async fn follow(node: &Node, all: &[Steering]) -> Result<(), ProposeError> {
    let before = node.observations.zones.lock().steering.clone();
    for Steering { region, pause, .. } in take_shares(node, all)? {
        let Some((own, now)) = node.state.read(|kv| ledgers::read(kv, *region, pause_and_time))? else { continue };
        let copied = before.iter().find(|it| it.region == *region).and_then(|it| it.pause.as_ref()).map(|(pause, _)| pause);
        let change = match pause {
            Some((pause, left)) if own.is_none() || copied != Some(pause) => LocalOp::Pause {
                until: ControlTime(now.0.saturating_add(*left)),
                reason: pause.reason.clone(),
                by: pause.by.clone(),
            },
            None if own.is_some() => LocalOp::Resume,
            _ => continue,
        };
        node.ledgers.propose(*region, change).await?;
    }
    node.observations.zones.lock().steering = all.to_vec();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_add_up_to_the_limit_and_go_to_the_throttled_zones() {
        let shares = |throttled: &[u16]| {
            let limit =
                SharedLimit { bytes_per_second: 1683, zones: 3, throttled: throttled.iter().copied().map(ZoneId).collect() };
            [0, 1, 2].map(|zone| limit.share(ZoneId(zone)))
        };
        assert_eq!([shares(&[]), shares(&[1]), shares(&[0, 2])], [[561; 3], [33, 1617, 33], [833, 17, 833]]);
    }
}
