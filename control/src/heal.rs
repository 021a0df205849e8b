//! Heals a volume: a full sync of every region's bucket against the metadata, and the repairs that follow from it. It also does the upkeep
//! that mounts do in the background, so that a volume without a mount gets it too.

mod scrub;

pub use scrub::{ScrubOptions, ScrubReport, Scrubbed};

use crate::connect::{self, ClientOptions};
use crate::deployment::storage::open_bucket;
use crate::keys::KEY_VARIABLE;
use crate::observe::zones::sum::add_full_sync;
use crate::observe::{Observer, halt};
use crate::progress::{Task, Unit};
use crate::replication::check_unpaused;
use crate::text::bytes;
use crate::{Deployment, Error, ErrorKind};
use farshore_client::internal::{ClientConfig, Worker, WorkerError, WorkerOptions};
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminError;
use farshore_wire::view::{FullSyncView, RegionFigures, ReplicationView};
use futures::future::{join_all, try_join, try_join_all};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// How long a region's cluster may be silent during a sync; an election takes much less.
const SILENT_MAX: Duration = Duration::from_secs(60);
/// How long a sync may make no progress before the operation checks the bucket.
const STILL_MAX: Duration = Duration::from_secs(5);
/// The longest pause of copying that a sync waits out.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long repairs may make no progress. Then the operation leaves the rest to the clients that copy.
const REPAIRS_STILL_MAX: Duration = Duration::from_secs(30);
/// How long the operation's workers may take to return their leases.
const HELPER_MAX: Duration = Duration::from_secs(10);

/// A heal that has its workers. Clients list and repair the buckets, and these workers make sure that each bucket has at least one.
pub struct Heal {
    deployment: Deployment,
    observer: Observer,
    writer: ClientConfig,
    stop: watch::Sender<bool>,
    workers: Option<JoinHandle<Vec<Result<(), WorkerError>>>>,
}

/// What a heal has found and repaired.
#[derive(Debug)]
pub struct Healed {
    pub volume: String,
    /// The regions whose full sync has ended.
    pub regions: Vec<FullSyncView>,
    /// Why other regions, or the upkeep, have failed.
    pub errors: Vec<Error>,
}

impl Healed {
    /// Whether everything that was missing or damaged is repaired.
    pub fn is_whole(&self) -> bool {
        self.errors.is_empty() && self.regions.iter().all(|report| unrepaired(report) == 0 && report.unrepairable == 0)
    }
}

impl Deployment {
    /// Starts the workers of a heal. `volume` may be left out if the topology has only one.
    #[boxed]
    pub async fn begin_heal(&self, volume: Option<&str>) -> Result<Heal, Error> {
        let observer = self.observer(volume)?;
        if let Ok(AdminAnswer::Health(health)) = observer.caller.ask_primary(&AdminCall::Health).await
            && let Some(notice) = halt(&health)
        {
            return Err(Error::refused(notice.clone(), "repeat the command after the failover"));
        }
        let part = self.for_volume(volume)?;
        let config = connect::without_key(connect::config(&part, part.volume(None)?, &ClientOptions::default()).await?);
        let writer = ClientConfig { options: "heal".to_owned(), ..config };
        let (stop, stopped) = watch::channel(false);
        let run = move |config| Worker::run(config, WorkerOptions::default(), stopped.clone());
        let workers = Some(tokio::spawn(join_all(helpers(&part, &writer).into_iter().map(run))));
        Ok(Heal { deployment: part, observer, writer, stop, workers })
    }
}

impl Heal {
    /// Syncs all regions at once, and waits for their repairs. A dry run only reports. If the future is dropped, the full syncs go on by
    /// themselves.
    #[boxed]
    pub async fn run(&mut self, dry_run: bool) -> Healed {
        self.run_without(dry_run, &[]).await
    }

    /// Like [`Heal::run`], but it leaves out the regions with these names.
    pub(crate) async fn run_without(&mut self, dry_run: bool, skipped: &[String]) -> Healed {
        let Heal { deployment, observer, .. } = &*self;
        let mut syncs = vec![];
        for region in deployment.topology.regions() {
            if !skipped.contains(&region.name) {
                syncs.push(sync_zones(deployment, observer, region, dry_run));
            }
        }
        let (mut regions, mut errors) = (vec![], vec![]);
        for synced in join_all(syncs).await {
            match synced {
                Ok(report) => regions.push(report),
                Err(error) => errors.push(error),
            }
        }
        self.stop_workers(HELPER_MAX).await;
        // A lost region fails its own sync, and a salvage is needed most then.
        if !dry_run && regions.iter().any(|report| report.region == self.writer.region) {
            errors.extend(upkeep(&self.deployment, self.writer.clone()).await.err());
        }
        Healed { volume: self.observer.volume().to_owned(), regions, errors }
    }

    /// Stops the workers, and waits until they have returned their leases, so that other workers need not wait for these to expire.
    #[boxed]
    pub async fn stop_workers(&mut self, within: Duration) {
        self.stop.send_replace(true);
        if let Some(workers) = self.workers.take()
            && let Ok(Ok(ends)) = tokio::time::timeout(within, workers).await
        {
            ends.into_iter().filter_map(Result::err).for_each(|error| tracing::warn!("a worker of this heal: {error}"));
        }
    }
}

impl Drop for Heal {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}

/// Counts the missing or damaged blocks that a full sync has found and that are not repaired yet.
#[doc(hidden)]
pub fn unrepaired(report: &FullSyncView) -> u64 {
    (report.missing + report.damaged).saturating_sub(report.repaired)
}

/// Whether blocks are being copied, and some unrepaired block is not failing.
fn is_repairing(report: &FullSyncView, figures: &RegionFigures) -> bool {
    figures.copy_bytes_per_second.is_some_and(|rate| rate > 0) && figures.blocks_failing < unrepaired(report)
}

/// The configurations of the workers that run during a heal. Each region that has only a bucket gets its own worker, because the
/// region may accept no copies from other regions' workers.
fn helpers(deployment: &Deployment, config: &ClientConfig) -> Vec<ClientConfig> {
    let alone = deployment.topology.regions().iter().filter(|region| region.nodes.is_empty());
    let near = alone.map(|region| ClientConfig { region: region.name.clone(), ..config.clone() });
    near.chain([config.clone()]).collect()
}

/// Salvages the slices that no bucket has (law 32), and merges the chunks that are crowded or wasteful.
async fn upkeep(deployment: &Deployment, config: ClientConfig) -> Result<(), Error> {
    let (context, encryption_key) = (&deployment.context, deployment.key_of(&config.volume));
    let config = ClientConfig { background_jobs: false, ..config };
    let mut volume = connect::connect(context, config.clone()).await?;
    // Only this step of a heal reads and writes content, so a missing key must not fail the others.
    if volume.record().encrypted {
        let _ = volume.shutdown().await;
        match connect::connect(context, ClientConfig { encryption_key, key_is_optional: false, ..config }).await {
            Ok(unlocked) => volume = unlocked,
            Err(error) if error.kind == ErrorKind::Invalid => {
                context.note(&format!("nothing was salvaged or merged: {}; set ${KEY_VARIABLE} to the key's path", error.what));
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    }
    let wait = context.wait("the salvage and the merges", context.limit(Duration::MAX));
    wait.set_reason("slices that no bucket has are written again from older blocks");
    let saved = wait.attempt(volume.salvage_slices()).await;
    if saved.is_ok() {
        wait.set_reason("crowded and wasteful chunks are merged");
        match wait.attempt(volume.merge_chunks()).await {
            Ok(Ok(0)) => {}
            Ok(Ok(merges)) => context.note(&format!("chunks that were merged to free space or to read faster: {merges}")),
            Ok(Err(error)) => context.note(&format!("not all chunks were merged: {error}")),
            Err(expired) => context.note(&format!("not all chunks were merged: {expired}")),
        }
    }
    match volume.shutdown().await.and(saved?) {
        Ok(0) => {}
        Ok(saved) => context.note(&format!("salvaged {} from older blocks", bytes(saved))),
        Err(error) => {
            return Err(Error::failed(format!("the salvage failed: {error}"), "see `farshore status`, and repeat the command"));
        }
    }
    Ok(())
}

/// Syncs a region in all zones at once, and adds up their reports.
#[boxed]
async fn sync_zones(
    deployment: &Deployment,
    observer: &Observer,
    region: &RegionSpec,
    dry_run: bool,
) -> Result<FullSyncView, Error> {
    let first = FullSync::new(deployment, observer, region, deployment.zone());
    let further = async {
        let zones = first.patiently(|| async { observer.further_zones(observer.caller.keeper(region).await?.0).await }).await?;
        let sync = |zone| async move { FullSync::new(deployment, observer, region, zone).within_timeout(dry_run).await };
        try_join_all(zones.into_iter().map(sync)).await
    };
    let (mut all, further) = try_join(first.within_timeout(dry_run), further).await?;
    further.into_iter().for_each(|report| add_full_sync(&mut all, report));
    Ok(all)
}

/// The full sync of one region in one zone.
struct FullSync<'a> {
    deployment: &'a Deployment,
    observer: &'a Observer,
    region: &'a RegionSpec,
    zone: ZoneId,
    progress: Task,
}

impl<'a> FullSync<'a> {
    fn new(deployment: &'a Deployment, observer: &'a Observer, region: &'a RegionSpec, zone: ZoneId) -> FullSync<'a> {
        let title = if zone.is_first() { region.name.clone() } else { format!("{}, zone {zone}", region.name) };
        FullSync { deployment, observer, region, zone, progress: deployment.context.task(title, Unit::Steps, None) }
    }

    async fn within_timeout(&self, dry_run: bool) -> Result<FullSyncView, Error> {
        let context = &self.deployment.context;
        let wait = context.wait(format!("the full sync of {}", self.region.name), context.limit(Duration::MAX)).quiet();
        wait.attempt(self.run(dry_run)).await.unwrap_or_else(|_| {
            wait.set_reason(Some(self.progress.message()).filter(|why| !why.is_empty()).unwrap_or("it has not begun".into()));
            Err(wait.expired().into())
        })
    }

    /// Starts a full sync, and waits for the sync and its repairs. If a full sync already runs, waits for its end first.
    async fn run(&self, dry_run: bool) -> Result<FullSyncView, Error> {
        check_bucket(self.deployment, self.observer.volume(), self.region).await?;
        let before = self.patiently(|| self.view()).await?;
        let before = if before.running { self.finished(None).await? } else { before };
        self.patiently(|| async {
            // An earlier attempt may have started the sync, with its answer lost.
            let now = self.view().await?;
            if now.running || now.runs > before.runs {
                return Ok(());
            }
            self.observer
                .caller
                .for_zone(self.zone)
                .ask_keeper(self.region, |region| AdminCall::FullSyncStart { dry_run, region })
                .await
                .map(|_| ())
        })
        .await?;
        // A dry run is not counted in `runs`, so it is over when no full sync runs any more.
        let report = self.finished((!dry_run).then_some(before.runs)).await?;
        if report.last_finished_us.is_none() {
            let what = format!("the full sync of {} was cut short, perhaps by a new leader", self.region.name);
            return Err(Error::failed(what, "repeat the command"));
        }
        if dry_run { Ok(report) } else { self.repaired(report).await }
    }

    /// Waits until no full sync runs and, if `after` is given, more than `after` have finished. Fails if the bucket does not
    /// answer.
    async fn finished(&self, after: Option<u64>) -> Result<FullSyncView, Error> {
        let mut moved = (0, Instant::now());
        loop {
            let now = self.patiently(|| self.view()).await?;
            if !now.running && after.is_none_or(|runs| now.runs > runs) {
                return Ok(FullSyncView { region: self.region.name.clone(), ..now });
            }
            if let Some(progress) = now.progress.filter(|progress| *progress > 0.0) {
                self.progress.set_total((now.listed as f64 / progress) as u64);
            }
            self.progress.set_position(now.listed);
            self.progress.set_message(&format!("objects listed, {} missing", now.missing));
            if now.listed > moved.0 {
                moved = (now.listed, Instant::now());
            } else if moved.1.elapsed() >= STILL_MAX {
                check_bucket(self.deployment, self.observer.volume(), self.region).await?;
                let figures = self.patiently(|| self.replication()).await?.figures;
                check_unpaused(self.observer.volume(), &self.region.name, &figures, PAUSE_MAX)?;
                moved.1 = Instant::now();
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Waits while repairs go on that can succeed.
    async fn repaired(&self, mut report: FullSyncView) -> Result<FullSyncView, Error> {
        let total = report.missing + report.damaged;
        self.progress.set_position(0);
        self.progress.set_total(total);
        self.progress.set_message("blocks repaired");
        let mut moved = Instant::now();
        while unrepaired(&report) > report.unrepairable && moved.elapsed() < REPAIRS_STILL_MAX {
            self.progress.set_position(report.repaired);
            tokio::time::sleep(POLL_EVERY).await;
            let ReplicationView { figures, full_sync, .. } = self.patiently(|| self.replication()).await?;
            let now = FullSyncView { region: self.region.name.clone(), ..full_sync };
            // One block may take minutes on a slow link.
            if (now.repaired, now.unrepairable) != (report.repaired, report.unrepairable) || is_repairing(&now, &figures) {
                moved = Instant::now();
            }
            report = now;
        }
        Ok(report)
    }

    async fn view(&self) -> Result<FullSyncView, AdminError> {
        self.observer
            .caller
            .for_zone(self.zone)
            .ask_keeper(self.region, |region| AdminCall::FullSyncStatus { region })
            .await?
            .try_into()
    }

    async fn replication(&self) -> Result<ReplicationView, AdminError> {
        self.observer
            .caller
            .for_zone(self.zone)
            .ask_keeper(self.region, |region| AdminCall::ReplicationStatus { limit: 0, region })
            .await?
            .try_into()
    }

    /// Asks again while nobody answers, usually for [`SILENT_MAX`].
    async fn patiently<T, F: Future<Output = Result<T, AdminError>>>(&self, ask: impl Fn() -> F) -> Result<T, Error> {
        let what = format!("the cluster that keeps the ledger of {}", self.region.name);
        let wait = self.deployment.context.wait_for_answer(what, SILENT_MAX);
        wait.retry(ask).await.map_err(|error| {
            let what = format!("the full sync of {} cannot be followed: {error}", self.region.name);
            Error::unavailable(what, "it may go on by itself; `farshore replication status` shows it")
        })
    }
}

/// Checks that the bucket can be listed.
async fn check_bucket(deployment: &Deployment, volume: &str, region: &RegionSpec) -> Result<(), Error> {
    let (name, url) = (&region.name, &region.bucket.url);
    let bucket = open_bucket(&deployment.dir, &deployment.topology, region).await?;
    // A request ends by itself when nothing moves on its connection.
    let Err(why) = bucket.list(&format!("{volume}/chunks"), None, 1).await else { return Ok(()) };
    let what = format!("the bucket of {name} ({url}) cannot be listed: {why}");
    Err(Error::unavailable(what, "bring it back, then repeat the command; see `farshore status` and the runbook bucket-lost"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repairs_go_on_while_bytes_move_unless_all_that_is_left_fails() {
        let report = FullSyncView { missing: 2, repaired: 1, ..FullSyncView::default() };
        let repairing = |rate, blocks_failing| {
            is_repairing(&report, &RegionFigures { copy_bytes_per_second: rate, blocks_failing, ..RegionFigures::default() })
        };
        assert!(repairing(Some(100), 0));
        assert!(!repairing(Some(0), 0) && !repairing(None, 0) && !repairing(Some(100), 1));
    }
}
