//! Checks that the clusters of a running deployment have leaders, and that its primary serves. Nodes that answer prove neither.

use super::Report;
use crate::deployment::Deployment;
use crate::error::Error;
use crate::observe::{Observer, why_not_serving};
use crate::workers;
use farshore_types::topology::Topology;
use farshore_wire::doctor::{Finding, Severity};
use farshore_wire::health::OutageKind;

/// `running` is the topology that the nodes run on. A cluster that cannot be reached is left to the checks of its nodes.
pub async fn examine(deployment: &Deployment, running: &Topology) -> Result<Vec<Finding>, Error> {
    let volume = &deployment.volume(None)?.name;
    let lag = Observer::new(deployment.identity()?, running.clone(), volume).poll_lag().await;
    let mut report = Report::about(format!("volume {volume}"));
    for line in &lag.regions {
        if let Some(outage) = line.outage.as_ref().filter(|outage| outage.kind == OutageKind::NoLeader) {
            let found = format!("{} has no leader: {}", line.region, outage.cause);
            report.add("leaders", Severity::Failed, found, "bring a majority of its nodes back, as runbooks/node-lost.md says");
        }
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
    if let Some(found) = workers::lack(deployment).await {
        report.add("workers", Severity::Warning, found, workers::FIX);
    }
    Ok(report.findings)
}
