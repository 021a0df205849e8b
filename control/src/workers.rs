//! The workers that a topology declares, so that blocks are copied also while nothing is mounted.

use crate::deployment::running::has_hosts;
use crate::doctor::Report;
use crate::observe::RegionReplication;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use farshore_wire::doctor::Severity;
use farshore_wire::view::{RegionFigures, SessionView};

/// The word among a session's options that marks a declared worker.
pub const DECLARED: &str = "declared";
const FIX: &str = "remove `worker = false` from the regions of the topology, and run `farshore apply`";

pub(crate) fn is_declared(session: &SessionView) -> bool {
    session.kind == "worker" && session.options.split(',').any(|option| option == DECLARED)
}

/// The figures of the regions to which no client copies the deployment's only volume.
async fn unserved(part: &Deployment) -> Vec<RegionFigures> {
    let Some(observer) = part.observer(None).ok().filter(|_| part.topology.regions().len() > 1) else { return vec![] };
    let status = observer.replication(0).await;
    let known = status.regions.iter().filter_map(RegionReplication::known);
    known.map(|view| RegionFigures { region: view.region.clone(), ..view.figures.clone() }).filter(|it| it.workers == 0).collect()
}

pub(crate) fn is_any_declared(part: &Deployment) -> bool {
    part.topology.regions().iter().any(|region| part.topology.has_worker(&region.name))
}

fn lack(part: &Deployment, region: &str) -> String {
    let why = if is_any_declared(part) { "no declared worker is connected" } else { "no worker is declared or runs" };
    format!("{why}, so only mounts will copy the blocks of {} to {region}", part.topology.volumes()[0].name)
}

/// Warns of each region to which nobody copies the deployment's only volume. The check fails if that region lacks blocks already.
pub(crate) async fn examine(part: &Deployment, report: &mut Report) {
    let declared = "see the worker's log; it needs the credentials of the buckets. `farshore up` starts one that does not run";
    let fix = if is_any_declared(part) { declared } else { FIX };
    for RegionFigures { region, blocks_behind, paused, .. } in unserved(part).await {
        let lack = lack(part, &region);
        if blocks_behind == 0 || paused {
            report.add("workers", Severity::Warning, lack, fix);
        } else {
            report.add("workers", Severity::Failed, format!("{region} lacks {}: {lack}", counted(blocks_behind, "block")), fix);
        }
    }
}

impl Deployment {
    /// Makes a note about the first volume for which no worker is declared and none runs.
    #[doc(hidden)]
    #[boxed]
    pub async fn note_missing_workers(&self) {
        for part in self.created_volumes(None).unwrap_or_default() {
            if !is_any_declared(&part)
                && let Some(figures) = unserved(&part).await.first()
            {
                return self.context.note(&format!("{}; {FIX}", lack(&part, &figures.region)));
            }
        }
    }

    /// The regions whose declared workers have ended. On several hosts the units start them again.
    pub(crate) fn missing_workers(&self) -> Vec<String> {
        let local = self.supervisor.as_ref().filter(|_| has_hosts(self).is_ok_and(|has_hosts| !has_hosts));
        local.map(|supervisor| supervisor.missing_workers(self)).unwrap_or_default()
    }

    /// Starts and stops the workers of this machine as the topology declares them. On several hosts, those beside the nodes follow it.
    pub(crate) async fn run_declared_workers(&self) -> Result<(), Error> {
        match &self.supervisor {
            Some(supervisor) if !has_hosts(self)? => supervisor.run_workers(self).await,
            _ => Ok(()),
        }
    }
}
