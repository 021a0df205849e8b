//! Looks at a bucket before a handover trusts it. The ledger only knows what was copied there once, and a bucket that was out of sight
//! may have lost objects since.

use super::clusters::{Clusters, NEEDED, USUAL};
use super::copier::Copier;
use crate::Error;
use crate::deployment::storage::{bucket_error, open_bucket};
use farshore_macros::boxed;
use farshore_objects::BucketError;
use farshore_types::BlockKey;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::AdminCall;
use farshore_wire::view::{FullSyncView, ReplicationView};
use futures::{StreamExt, TryStreamExt};
use std::time::Duration;
use tokio::time::timeout;

/// Requests of a sample that run at once.
const HEADS: usize = 16;
const POLL_EVERY: Duration = Duration::from_millis(200);

pub struct Inspection<'a> {
    clusters: &'a Clusters,
    region: &'a RegionSpec,
    /// The state of each zone's full syncs before this inspection. They may have seen an earlier state of the bucket.
    before: Vec<FullSyncView>,
}

async fn view(clusters: &Clusters, region: &RegionSpec) -> Result<ReplicationView, Error> {
    Ok(clusters.ask_with_retry(region, &AdminCall::ReplicationStatus { limit: 0, region: None }, NEEDED).await?.try_into()?)
}

/// Asks the region's bucket for some blocks that it should have. Returns a sentence if it lacks any. If the bucket cannot be asked from
/// this machine, the command says so and goes on.
pub async fn sample(clusters: &Clusters, region: &RegionSpec) -> Option<String> {
    let silent = |_| Err(Error::unavailable("it does not answer in time", ""));
    let counted = timeout(USUAL, Box::pin(count_missing(clusters, region))).await.unwrap_or_else(silent);
    let unsampled = |error: &Error| clusters.remark(&format!("the bucket of {} was not sampled: {}", region.name, error.what));
    let (missing, of) = counted.inspect_err(unsampled).ok()?;
    (missing > 0).then(|| format!("the bucket of {} has lost blocks: {missing} of a sample of {of}", region.name))
}

async fn count_missing(clusters: &Clusters, region: &RegionSpec) -> Result<(usize, usize), Error> {
    let blocks: Vec<BlockKey> = clusters.ask_zones(region, &AdminCall::Sample).await?.try_into()?;
    let bucket = &open_bucket(&clusters.deployment.dir, &clusters.deployment.topology, region).await?;
    let is_missing = |block: BlockKey| async move {
        match crate::buckets::is_stored_whole(&**bucket, &format!("{}/{}", clusters.volume, block.object_name()), block).await {
            Ok(is_whole) => Ok(!is_whole),
            Err(BucketError::NotFound { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => Ok(true),
            Err(BucketError::Archived { .. }) => Ok(true),
            Err(error) => Err(bucket_error(region, &error)),
        }
    };
    let answers: Vec<bool> = futures::stream::iter(blocks).map(is_missing).buffer_unordered(HEADS).boxed().try_collect().await?;
    Ok((answers.iter().filter(|is_missing| **is_missing).count(), answers.len()))
}

impl<'a> Inspection<'a> {
    pub async fn begin(clusters: &'a Clusters, region: &'a RegionSpec) -> Result<Inspection<'a>, Error> {
        let mut before = vec![view(clusters, region).await?.full_sync];
        for zone in clusters.further_zones(region).await? {
            before.push(view(&zone, region).await?.full_sync);
        }
        Ok(Inspection { clusters, region, before })
    }

    /// Waits for a full sync that began after [`Inspection::begin`], and for its repairs. Returns the most blocks that the bucket was
    /// seen to lack.
    pub async fn repair(&self, within: Duration, copier: &mut Copier) -> Result<u64, Error> {
        let mut lost = self.repair_zone(self.clusters, within, copier).await?;
        for zone in self.clusters.further_zones(self.region).await? {
            lost += self.repair_zone(&zone, within, copier).await?;
        }
        Ok(lost)
    }

    #[boxed]
    async fn repair_zone(&self, clusters: &Clusters, within: Duration, copier: &mut Copier) -> Result<u64, Error> {
        let (region, before) = (self.region, self.before.get(usize::from(clusters.deployment.zone().0)));
        // The findings of a full sync that was still running are news.
        let (runs_before, was_running) = before.map_or((0, false), |sync| (sync.runs, sync.running));
        let (name, context) = (&region.name, &clusters.deployment.context);
        let wait = context.wait(format!("the bucket of {name} to be listed and repaired"), context.limit(within));
        let progress = clusters.spinner(&format!("listing the bucket of {name}"));
        let mut lost = 0;
        loop {
            let ReplicationView { figures, full_sync: sync, .. } = view(clusters, region).await?;
            let is_listed = !sync.running && sync.runs > runs_before && sync.last_finished_us.is_some();
            let damaged = figures.blocks_damaged;
            let found = if was_running || sync.runs > runs_before { sync.missing + sync.damaged } else { 0 };
            lost = found.max(damaged).max(lost);
            if is_listed && damaged == 0 {
                return Ok(lost);
            }
            if is_listed && sync.unrepairable >= damaged {
                if sync.archived > 0 {
                    let what =
                        format!("the bucket of {name} has archived blocks, and no bucket can give {damaged} of its blocks");
                    return Err(Error::refused(what, "restore the objects with the service's tools, and repeat the command"));
                }
                let fix = "`farshore replication status --failing` names their files; remove those, or write them off, and repeat the \
                            command\n`farshore switchover --allow-behind` does not wait for blocks";
                return Err(Error::refused(format!("the bucket of {name} has lost blocks that no bucket has: {damaged}"), fix));
            }
            if !is_listed && !sync.running {
                clusters.ask_with_retry(region, &AdminCall::FullSyncStart { dry_run: false, region: None }, NEEDED).await?;
            }
            if figures.paused {
                return self.while_paused(clusters, damaged).await.map(|()| 0);
            }
            if figures.workers == 0 {
                copier.start(clusters, region);
            }
            let state = format!("objects listed: {}; blocks to copy again: {damaged}", sync.listed);
            progress.set_message(&state);
            let fix = "the full sync goes on, and `farshore replication status` shows it; repeat the command to wait longer";
            wait.pause(state, POLL_EVERY).await.map_err(|expired| Error::timed_out(expired.to_string(), fix))?;
        }
    }

    /// A pause also stops listings, so a sample has to do.
    async fn while_paused(&self, clusters: &Clusters, damaged: u64) -> Result<(), Error> {
        let region = self.region;
        let known = (damaged > 0).then(|| format!("the bucket of {} has lost blocks: {damaged}", region.name));
        if let Some(lost) = known.or(sample(clusters, region).await) {
            let fix =
                format!("run `farshore replication resume {} --target {}`, and repeat the command", clusters.volume, region.name);
            return Err(Error::refused(format!("{lost}; copying is paused"), fix));
        }
        if clusters.deployment.zone().is_first() {
            clusters.remark(&format!("copying to {} is paused, so its bucket is listed only when that ends", region.name));
        }
        Ok(())
    }
}
