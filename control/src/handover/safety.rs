//! Waits until no failover can undo what a volume has. An operation does so before it lets something else be destroyed (law 37).

use super::clusters::Clusters;
use super::copier::Copier;
use crate::observe::Observer;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::view::{LagView, RegionLag};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The wait ends in vain if the mirrors make no progress for so long.
const STILL_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl Deployment {
    /// Returns when every mirror can be recovered to the volume's present state, with its data. Copies blocks meanwhile if nobody else
    /// does, and the caller's token may. `failovers` is their number when the changes that matter began; the wait fails if there was another.
    #[boxed]
    pub async fn wait_until_safe(&self, volume: Option<&str>, failovers: Option<u32>) -> Result<(), Error> {
        let (clusters, mut copier) = (Clusters::of(self, volume)?, Copier::default());
        if clusters.deployment.topology.clusters().count() < 2 {
            return Ok(());
        }
        let observer = clusters.deployment.observer(None)?.for_any_token();
        // A primary that does not answer is the wait's business.
        if clusters.deployment.is_operator(None).await.is_ok_and(|is_operator| !is_operator)
            && observer.caller.ask_primary(&AdminCall::Watermarks).await.is_err_and(|error| error.is_unknown_call())
        {
            let what = format!("the nodes of {} tell only operators whether the mirrors have its changes", clusters.volume);
            return Err(Error::failed(what, "upgrade the nodes, or use an operator's token"));
        }
        let waited = wait(&clusters, &observer, &mut copier, failovers).await;
        copier.stop().await;
        waited
    }
}

async fn wait(clusters: &Clusters, observer: &Observer, copier: &mut Copier, before: Option<u32>) -> Result<(), Error> {
    let Deployment { context, topology, .. } = &clusters.deployment;
    let wait = context.wait(format!("the mirrors of {}", clusters.volume), context.limit(Duration::MAX));
    let unsafe_yet = |why: &str| {
        let what = format!("a failover could still undo the last changes of {}: {why}", clusters.volume);
        Error::failed(what, "see `farshore lag`, and repeat the command when it has caught up")
    };
    let (mut goal, mut progress) = (None, (BTreeMap::new(), Instant::now()));
    loop {
        let view = observer.poll_lag().await;
        goal = goal.or(committed(&view).map(|index| (before.unwrap_or(view.failovers), index)));
        if goal.is_some_and(|(failovers, _)| failovers != view.failovers) {
            return Err(Error::failed("a failover may have undone the last changes", "repeat the command"));
        }
        let is_behind = |line: &&RegionLag| {
            let is_mirror = line.region != view.primary && topology.clusters().any(|region| region.name == line.region);
            is_mirror && (line.has_own_history() || goal.is_none_or(|(_, index)| line.recoverable < Some(index)))
        };
        let behind: Vec<&RegionLag> = view.regions.iter().filter(is_behind).collect();
        let why = match behind.first() {
            _ if goal.is_none() => "the primary does not answer".to_owned(),
            None => return Ok(()),
            Some(RegionLag { region, pause: Some(_), blocks_behind: Some(1..), .. }) => {
                return Err(unsafe_yet(&format!("copying to {region} is paused")));
            }
            Some(RegionLag { region, blocks_behind: Some(blocks @ 1..), .. }) => {
                format!("{region} lacks {}", counted(*blocks, "block"))
            }
            Some(line) => format!("{} has not confirmed them", line.region),
        };
        // Other writers change the number of owed blocks too, so only a new low counts.
        for RegionLag { region, recoverable, blocks_behind, .. } in &behind {
            let (highest, fewest) = progress.0.entry(region.clone()).or_insert((None, u64::MAX));
            let best = ((*recoverable).max(*highest), blocks_behind.unwrap_or(u64::MAX).min(*fewest));
            if best != (*highest, *fewest) {
                ((*highest, *fewest), progress.1) = (best, Instant::now());
            }
        }
        if progress.1.elapsed() > STILL_MAX {
            return Err(unsafe_yet(&why));
        }
        for line in behind.iter().filter(|line| line.outage.is_none()) {
            let Some(region) = topology.region(&line.region) else { continue };
            if !observer.sees_only_watermarks() {
                copier.help(clusters, region).await;
            } else if line.blocks_behind > Some(0) && wants_worker(observer, region).await {
                copier.start(clusters, region);
            }
        }
        wait.pause(why, LOOK_EVERY).await?;
    }
}

async fn wants_worker(observer: &Observer, region: &RegionSpec) -> bool {
    let answer = observer.ask(region, &AdminCall::Watermarks).await;
    matches!(answer, Ok(AdminAnswer::Watermarks { wants_worker: true, .. }))
}

fn committed(view: &LagView) -> Option<u64> {
    view.regions.iter().find(|line| line.region == view.primary && !view.stale)?.committed
}
