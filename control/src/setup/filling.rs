//! Waits for the copies that a change of regions needs: into new buckets, and out of one that leaves. Shows how far they are.

use crate::deployment::Deployment;
use crate::deployment::running::Running;
use crate::error::Error;
use crate::handover::Clusters;
use crate::observe::Observer;
use crate::progress::{Task, Unit};
use crate::text::{bytes, seconds};
use crate::wait::Expired;
use farshore_types::topology::RegionSpec;
use farshore_types::{counted, counted_with};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::view::RegionFigures;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// How often a removal looks for pauses.
const PAUSES_EVERY: Duration = Duration::from_secs(2);

/// Waits for the regions in `changed`, and for those that an earlier command has left without their history. Each must have all data
/// that there is now, whatever is written meanwhile, and need no former bucket any more. Returns the regions that it waited for, or fails
/// after `within`.
pub async fn wait(
    deployment: &Deployment,
    running: &mut Running,
    changed: &[&str],
    within: Duration,
) -> Result<Vec<String>, Error> {
    let (observer, context) = (deployment.observer(None)?, &deployment.context);
    let clusters = Clusters::of(deployment, Some(observer.volume()))?;
    let now = running.status().await?.volume.map(|volume| volume.log_index);
    let (mut filled, wait) = (vec![], context.wait("the copies", context.limit(within)).quiet());
    for region in deployment.topology.regions() {
        let has_former = |running: &Running| running.volume.region(&region.name).is_some_and(|record| !record.former.is_empty());
        let poll = async || observer.ask_keepers(region, |region| AdminCall::ReplicationStatus { limit: 0, region }).await;
        let is_new = match poll().await {
            Ok(AdminAnswer::Replication(view)) => view.figures.recoverable.or(view.figures.recoverable_us).is_none(),
            Ok(_) => false,
            // A new mirror refuses the query until it has applied the entry with which it joined.
            Err(error) => !error.is_transient(),
        };
        if !(is_new || has_former(running) || changed.contains(&region.name.as_str())) {
            continue;
        }
        let task = context.task(format!("copying to {}", region.name), Unit::Nothing, None);
        let unfinished = |Expired { why, .. }| {
            let what = format!("{} has no copy of all data yet: {why}", region.name);
            Error::timed_out(what, "the copies go on; `farshore apply --wait` waits longer")
        };
        let mut goals = vec![];
        loop {
            let why = match wait.attempt(poll()).await.map_err(unfinished)? {
                Ok(AdminAnswer::Replication(view)) if !has_reached(&observer, region, &view.figures, now, &mut goals).await => {
                    clusters.check_pause(&region.name, &view.figures, wait.left())?;
                    how_far(&view.figures)
                }
                Ok(_) if !has_former(running) => break,
                Ok(_) => {
                    clusters.check_none_paused(&region.name, wait.left()).await?;
                    running.refresh().await?;
                    "other regions still copy from its former bucket".to_owned()
                }
                Err(error) => error.to_string(),
            };
            task.set_message(&why);
            wait.pause(why, POLL_EVERY).await.map_err(unfinished)?;
        }
        filled.push(region.name.clone());
    }
    Ok(filled)
}

/// Whether a region has the data up to an index of the volume, or up to the `goals` of its zones while they share no watermark.
async fn has_reached(
    observer: &Observer,
    region: &RegionSpec,
    figures: &RegionFigures,
    index: Option<u64>,
    goals: &mut Vec<u64>,
) -> bool {
    let has_only_time = region.nodes.is_empty() && figures.recoverable.is_none() && figures.recoverable_us.is_some();
    if has_only_time { observer.has_copied(region, goals).await.unwrap_or(false) } else { figures.recoverable >= index }
}

/// Asks the primary to remove a region until it does. It waits for the other regions to have the blocks that only this one has.
pub async fn remove_region(
    deployment: &Deployment,
    running: &Running,
    name: &str,
    task: &Task,
    within: Duration,
) -> Result<(), Error> {
    let (call, context) = (AdminCall::RegionRemove { region: name.to_owned() }, &deployment.context);
    let ask = || async { running.caller.ask_primary(&call).await.inspect_err(|error| task.set_message(&error.to_string())) };
    let wait = context.wait("the primary to let it go", context.limit(within)).quiet();
    let unfinished = |error| Error::failed(format!("{name} is not removed yet: {error}"), "repeat the command to go on");
    let clusters = Clusters::of(deployment, Some(&running.volume.name))?;
    let paused = async {
        loop {
            tokio::time::sleep(PAUSES_EVERY).await;
            clusters.check_none_paused(name, wait.left()).await?;
        }
    };
    tokio::select! {
        removed = wait.retry(ask) => removed.map(drop).map_err(unfinished),
        paused = paused => paused,
    }
}

fn how_far(figures: &RegionFigures) -> String {
    let mut parts = vec![format!("{} in {} to go", bytes(figures.bytes_behind), counted(figures.blocks_behind, "block"))];
    parts.extend(figures.copy_bytes_per_second.map(|rate| format!("{}/s", bytes(rate))));
    parts.extend(figures.copy_seconds_left.map(|left| format!("{} left", seconds(left as f64))));
    if figures.workers == 0 {
        parts.push("nobody copies: mount the volume, or start `farshore worker`".to_owned());
    }
    if figures.blocks_failing > 0 {
        parts.push(format!(
            "{}: see `farshore replication status`",
            counted_with(figures.blocks_failing, "block", ["fails", "fail"])
        ));
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_the_rate_and_the_time_left_or_says_why_nothing_moves() {
        let idle = RegionFigures { bytes_behind: 40 << 20, blocks_behind: 10, ..RegionFigures::default() };
        assert!(how_far(&idle).ends_with("start `farshore worker`"));
        let moving = RegionFigures { copy_bytes_per_second: Some(10 << 20), copy_seconds_left: Some(4), workers: 1, ..idle };
        assert_eq!(how_far(&moving), "40.0 MiB in 10 blocks to go, 10.0 MiB/s, 4.0 s left");
    }
}
