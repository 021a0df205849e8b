//! Forms the Raft groups of further zones, and finds the groups that a node has.
//!
//! A group is *formed* once it has its members. Every running cluster has formed the zones of the topology that was applied last. A group
//! is never formed twice, and it stays when a failover takes its zone from the volume.

use super::bootstrap::retry;
use crate::apply::groups::call_each;
use crate::caller::{CALL_DEADLINE, member_addresses};
use crate::deployment::record::Record;
use crate::setup::bootstrap;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::{NodeInRegion, RegionSpec};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use std::ops::Range;

impl Deployment {
    /// Names this zone's group in a region, for a message.
    pub(crate) fn place(&self, region: &RegionSpec) -> String {
        if self.zone.is_first() { region.name.clone() } else { format!("zone {} in {}", self.zone, region.name) }
    }

    /// The first volume's number of zones in the topology that was applied last, or in the declared one if the volume is new.
    pub(crate) fn applied_zones(&self) -> Result<u16, Error> {
        let volume = &self.volume(None)?.name;
        let declared = self.topology.zones(volume);
        let record = if declared > 1 { Record::load(&self.dir)? } else { None };
        let applied = record.map(|record| record.running(&self.dir)).transpose()?.filter(|it| it.volume(volume).is_some());
        Ok(applied.map_or(declared, |applied| applied.zones(volume)))
    }

    /// Whether this zone's group is formed in a region. An unfinished `apply` may have formed some of the new ones.
    pub(crate) async fn is_formed_in(&self, region: &str) -> Result<bool, Error> {
        if self.zone.is_first() || self.zone.0 < self.applied_zones()? {
            return Ok(true);
        }
        let health = self.admin(CALL_DEADLINE)?.health_of_all(&member_addresses(self.region(region)?)).await;
        Ok(health.iter().flatten().any(|node| node.initialized))
    }

    /// One deployment for each formed group to which the topology assigns a node.
    #[boxed]
    pub(crate) async fn groups_on(&self, member: NodeInRegion<'_>) -> Result<Vec<Deployment>, Error> {
        let mut groups = vec![];
        for part in self.created_volumes(Some(&member.region.name))? {
            for zone in part.topology.zones_on(&member.node.name, &part.volume(None)?.name) {
                let group = part.for_zone(zone)?;
                if group.is_formed_in(&member.region.name).await? {
                    groups.push(group);
                }
            }
        }
        Ok(groups)
    }
}

/// Forms the groups of further zones in a region whose nodes run, and waits for their leaders. If `were_formed`, it only waits.
#[boxed]
pub(crate) async fn form(part: &Deployment, region: &str, zones: Range<u16>, were_formed: bool) -> Result<(), Error> {
    for zone in zones {
        let group = part.for_zone(ZoneId(zone))?;
        let set = group.region(region)?;
        if !were_formed {
            let voters = Vec::from_iter(set.nodes.iter().map(|node| (node.name.clone(), node.address())));
            call_each(&group, &voters, &AdminCall::GroupStart).await?;
        }
        bootstrap::initialize(&group, set, were_formed).await?;
    }
    Ok(())
}

/// Waits until a region serves the first `at_least` zones, and all others that its zone 0 knows of.
#[boxed]
pub(crate) async fn await_ready(part: &Deployment, region: &str, at_least: u16) -> Result<(), Error> {
    if part.topology.zones(&part.volume(None)?.name) == 1 {
        return Ok(());
    }
    for zone in 1..await_count(part, region, at_least).await? {
        let group = part.for_zone(ZoneId(zone))?;
        await_count(&group, region, at_least).await?;
        bootstrap::ready(&group, group.region(region)?).await?;
    }
    Ok(())
}

async fn await_count(group: &Deployment, region: &str, at_least: u16) -> Result<u16, Error> {
    let (caller, set) = (group.caller(CALL_DEADLINE)?, group.region(region)?);
    retry(group, &format!("{} to serve", group.place(set)), || async {
        let count = caller.zone_view(set).await?.count;
        let message = format!("it knows of {count} of {at_least} zones");
        if count >= at_least { Ok(count) } else { Err(AdminError::NotYet { address: region.to_owned(), message }) }
    })
    .await
}
