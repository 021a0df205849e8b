//! The workers that a topology declares, so that blocks are copied also while nothing is mounted.

use crate::deployment::hosts;
use crate::observe::RegionReplication;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_wire::view::SessionView;

/// The word among a session's options that marks a declared worker.
pub const DECLARED: &str = "declared";
pub(crate) const FIX: &str =
    "write `worker = true` under each region of the topology once all programs know that key, and run `farshore apply`";

pub(crate) fn is_declared(session: &SessionView) -> bool {
    session.kind == "worker" && session.options.split(',').any(|option| option == DECLARED)
}

/// Says that nothing is copied for a deployment's only volume, if no worker is declared and a region is known to have none.
pub(crate) async fn lack(part: &Deployment) -> Option<String> {
    let regions = part.topology.regions();
    if regions.len() < 2 || regions.iter().any(|region| part.topology.has_worker(&region.name)) {
        return None;
    }
    let status = part.observer(None).ok()?.replication(0).await;
    let idle = status.regions.iter().filter_map(RegionReplication::known).find(|view| view.figures.workers == 0)?;
    Some(format!("no worker is declared or runs, so only mounts will copy the blocks of {} to {}", status.volume, idle.region))
}

impl Deployment {
    /// Makes a note about the first volume for which no worker is declared and none runs.
    #[boxed]
    pub async fn note_missing_workers(&self) {
        for part in self.created_volumes(None).unwrap_or_default() {
            if let Some(lack) = lack(&part).await {
                return self.context.note(&format!("{lack}; {FIX}"));
            }
        }
    }

    /// The regions whose declared workers have ended. On several hosts the units start them again.
    pub(crate) fn missing_workers(&self) -> Vec<String> {
        let local = self.supervisor.as_ref().filter(|_| hosts::has_hosts(self).is_ok_and(|has_hosts| !has_hosts));
        local.map(|supervisor| supervisor.missing_workers(self)).unwrap_or_default()
    }

    /// Starts and stops the workers of this machine as the topology declares them. On several hosts, those beside the nodes follow it.
    pub(crate) async fn run_declared_workers(&self) -> Result<(), Error> {
        match &self.supervisor {
            Some(supervisor) if !hosts::has_hosts(self)? => supervisor.run_workers(self).await,
            _ => Ok(()),
        }
    }
}
