//! Checks that the clusters of a running deployment have leaders, and that its primary serves. Nodes that answer prove neither.

use super::Report;
use crate::caller::{CALL_DEADLINE, addresses};
use crate::deployment::Deployment;
use crate::error::Error;
use crate::observe::{Observer, why_not_serving};
use crate::workers;
use farshore_types::topology::Topology;
use farshore_types::zone::ZoneId;
use farshore_wire::doctor::{Finding, Severity};
use farshore_wire::health::OutageKind;
use futures::future::join_all;

/// `running` is the topology that the nodes run on. A cluster that cannot be reached is left to the checks of its nodes.
pub async fn examine(deployment: &Deployment, running: &Topology) -> Result<Vec<Finding>, Error> {
    let volume = &deployment.volume(None)?.name;
    let lag = Observer::new(deployment.identity()?, running.clone(), volume).poll_lag().await;
    let mut report = Report::about(format!("volume {volume}"));
    for line in &lag.regions {
        if let Some(copy) = &line.copy {
            let found = format!("{} shares its bucket with a copy of its cluster, led by {copy}", line.region);
            report.add("copies", Severity::Failed, found, "stop the clone, as runbooks/older-copy.md says");
        }
        if let Some(outage) = line.outage.as_ref().filter(|outage| outage.kind == OutageKind::NoLeader) {
            let found = format!("{} has no leader: {}", line.region, outage.cause);
            report.add("leaders", Severity::Failed, found, "bring a majority of its nodes back, as runbooks/node-lost.md says");
        }
    }
    if running.zones(volume) > 1 {
        examine_zones(deployment, running, &mut report).await?;
    }
    let primary = lag.regions.iter().find(|line| line.region == lag.primary);
    match (primary.map(|line| &line.outage), why_not_serving(&lag)) {
        (_, None) => report.ok("serving"),
        (Some(None), Some(why)) => report.add("serving", Severity::Failed, why, "`farshore status` has the details"),
        (Some(Some(outage)), Some(why)) if outage.kind == OutageKind::Refused => {
            report.add("serving", Severity::Unknown, why, "ask with an operator's token");
        }
        _ => {}
    }
    if deployment.dir.is_enrolled() && deployment.volume(None)?.backup.is_none() {
        let found = "it has no backup, and a mirror repeats a wrong deletion at once".to_owned();
        report.add("backup", Severity::Warning, found, "declare `backup` in the topology, as docs/operating/BACKUPS.md says");
    }
    workers::examine(deployment, &mut report).await;
    Ok(report.findings)
}

/// Checks that the volume has its declared zones, and that each voter runs its groups. One group can fail while the node's others go on.
async fn examine_zones(deployment: &Deployment, running: &Topology, report: &mut Report) -> Result<(), Error> {
    let (declared, count) = (running.zones(&deployment.volume(None)?.name), deployment.zones().await?.len());
    let (client, before) = (&deployment.admin(CALL_DEADLINE)?, report.findings.len());
    if count < usize::from(declared) {
        report.add(
            "zones",
            Severity::Warning,
            format!("the volume has {count} of its {declared} zones"),
            "`farshore apply` adds the others",
        );
    }
    let mut asked = vec![];
    for zone in (1..declared).map(ZoneId) {
        for region in running.clusters() {
            let (_, set) = running.set_of_zone(region, zone);
            asked.push(async move { (zone, set, client.for_zone(zone).health_of_all(&addresses(set)).await) });
        }
    }
    for (zone, set, health) in join_all(asked).await {
        if !health.iter().flatten().any(|node| node.is_leader) {
            let found = format!("zone {zone} has no leader in {}", set.name);
            report.add("zones", Severity::Failed, found, "bring a majority of its nodes back, as runbooks/node-lost.md says");
        }
        for (node, health) in set.nodes.iter().zip(health) {
            if let Some(why) = health.map_or_else(|error| Some(error.to_string()), |health| health.trouble) {
                report.add("zones", Severity::Warning, format!("zone {zone} on {}: {why}", node.name), "see that node's log");
            }
        }
    }
    if report.findings.len() == before {
        report.ok("zones");
    }
    Ok(())
}
