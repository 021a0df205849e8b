//! The zones of a volume: the Raft groups over which it spreads its directories (decision 0145).
//!
//! An operation that covers all zones gets one [`Deployment`] for each, and works on it as on a volume with one zone.

pub(crate) mod anchors;
mod balance;
mod cuts;
mod list;
pub(crate) mod moves;
pub(crate) mod paths;
pub(crate) mod trees;

pub use balance::{BalancePlan, PlannedZoneMove};
pub use list::{ZoneCluster, ZoneLine, Zones};
pub use moves::{MoveState, StayedDirectory, ZoneMove};

use crate::caller::CALL_DEADLINE;
use crate::caller::Caller;
use crate::deployment::record::Record;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::zone::ZoneId;
use farshore_wire::admin_client::AdminError;
use farshore_wire::zone::ZoneView;
use futures::StreamExt;
use futures::future::{OptionFuture, join};
use futures::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the first cluster may take to name the number of zones, if a topology file names it too.
const FIRST_ANSWER: Duration = Duration::from_secs(2);
/// How long each other cluster may take to name another number.
const CONTRADICTION: Duration = Duration::from_millis(500);
/// How long a caller without a topology file waits for a leader; an election takes much less.
const SILENT_MAX: Duration = Duration::from_secs(20);

impl Deployment {
    /// The first volume alone, as by [`Deployment::for_volume`], with all of an operator's calls going to this zone's group.
    #[doc(hidden)]
    pub fn for_zone(&self, zone: ZoneId) -> Result<Deployment, Error> {
        let mut part = self.for_volume(None)?;
        (part.topology, part.zone) = (part.topology.in_zone(zone), zone);
        Ok(part)
    }

    #[doc(hidden)]
    pub fn zone(&self) -> ZoneId {
        self.zone
    }

    /// The name of the Raft group that gets the calls.
    #[doc(hidden)]
    pub fn group_name(&self) -> Result<String, Error> {
        Ok(self.zone.group_name(&self.volume(None)?.name))
    }

    /// One deployment for each zone that the first volume has now, zone 0 first. If no cluster answers, the topology file decides.
    #[doc(hidden)]
    #[boxed]
    pub async fn zones(&self) -> Result<Vec<Deployment>, Error> {
        let mut first = self.for_zone(ZoneId::FIRST)?;
        let count = if self.topology.text.is_empty() { first.learn_zones().await? } else { first.count_zones().await? };
        first.first_zones(count)
    }

    /// One deployment for each zone that the topology declares. The volume has fewer before `apply`, and after some failovers.
    #[doc(hidden)]
    pub fn declared_zones(&self) -> Result<Vec<Deployment>, Error> {
        self.first_zones(self.topology.zones(&self.volume(None)?.name))
    }

    fn first_zones(&self, count: u16) -> Result<Vec<Deployment>, Error> {
        (0..count).map(|zone| self.for_zone(ZoneId(zone))).collect()
    }

    /// The most zones that the volume can have, if the whole deployment is on this machine. A file on another host may be outdated.
    pub(crate) fn recorded_zones(&self) -> Option<u16> {
        let record = Record::load(&self.dir).ok()?.filter(|record| !record.has_hosts() && record.name == self.topology.name)?;
        let volume = &self.volume(None).ok()?.name;
        if record.topology == self.topology.text {
            Some(self.topology.zones(volume))
        } else {
            Some(record.declared(&self.dir).ok()?.zones(volume))
        }
    }

    /// Returns the number of zones to a caller without a topology file, and records their nodes.
    async fn learn_zones(&mut self) -> Result<u16, Error> {
        let (caller, wait) = (self.caller(CALL_DEADLINE)?, self.context.wait_for_answer("a cluster to answer", SILENT_MAX));
        // Most volumes have one zone, and the primary's word is enough for that.
        if let Ok(primary) = caller.primary().await
            && caller.zone_view(primary).await.is_ok_and(|view| view.count == 1)
        {
            return Ok(1);
        }
        let (count, views) = wait.retry(|| self.ask_count(&caller, None)).await?;
        for (region, view) in views {
            self.topology.learn_zones(&region, &view.nodes);
        }
        Ok(count)
    }

    async fn count_zones(&self) -> Result<u16, Error> {
        let declared = match self.recorded_zones() {
            Some(1) => return Ok(1),
            Some(recorded) => recorded,
            None => self.topology.zones(&self.volume(None)?.name),
        };
        let caller = self.caller(CALL_DEADLINE)?;
        // The calls that follow need the primary, so a silent region is waited for once.
        let search = OptionFuture::from((declared > 1).then(|| tokio::time::timeout(FIRST_ANSWER, caller.primary())));
        let (counted, _) = join(self.ask_count(&caller, Some(declared)), search).await;
        Ok(counted.map_or(declared, |(count, _)| count))
    }

    /// Returns the number, and the answers by region. A mirror may know of fewer zones than the primary, and a former primary of more.
    async fn ask_count(&self, caller: &Caller, declared: Option<u16>) -> Result<(u16, BTreeMap<String, ZoneView>), AdminError> {
        let (nodes, mut views, mut asked) =
            (crate::caller::all_addresses(&self.topology), BTreeMap::new(), FuturesUnordered::new());
        for region in caller.responsive_clusters() {
            asked.push(async move { (region.name.clone(), caller.zone_view(region).await) });
        }
        // Without a file, each answer is needed for the addresses in it.
        let (mut patience, for_others) =
            if declared.is_some() { (FIRST_ANSWER, CONTRADICTION) } else { (2 * CALL_DEADLINE, CALL_DEADLINE) };
        let mut failure = AdminError::NoLeader { asked: nodes.join(", "), detail: "no answer in time".to_owned() };
        while let Ok(Some((region, view))) = tokio::time::timeout(patience, asked.next()).await {
            match view {
                Ok(view) if view.count == 1 && declared == Some(1) && views.is_empty() => return Ok((1, views)),
                Ok(view) => {
                    views.insert(region, view);
                    patience = for_others;
                }
                Err(error) => failure = error,
            }
        }
        let most = views.values().map(|view| view.count).max().ok_or(failure)?;
        let primary = if views.values().all(|view| view.count == most) { None } else { caller.primary().await.ok() };
        let count = primary.and_then(|primary| views.get(&primary.name)).map_or(most, |view| view.count);
        Ok((count.max(1), views))
    }
}
