//! `farshore heal`: a full sync of every region's bucket against the metadata, now, with progress, and the repairs that follow
//! from it. It also does the upkeep that mounts do in the background, so that a volume without a mount gets it too.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{bytes, note, print, print_json};
use crate::progress::{self, Progress, Unit};
use crate::render;
use crate::shutdown;
use farshore_client::{ClientConfig, Worker, WorkerOptions};
use farshore_control::Deployment;
use farshore_control::connect::{self, ClientOptions};
use farshore_control::deployment::secrets;
use farshore_control::observe::Observer;
use farshore_types::topology::RegionSpec;
use farshore_types::{counted, counted_with};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminError, unexpected};
use farshore_wire::view::{FullSyncView, RegionFigures, ReplicationView};
use indicatif::MultiProgress;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// How long a region's cluster may be silent during a sync; an election takes much less.
const SILENT_MAX: Duration = Duration::from_secs(60);
/// How long a sync may make no progress before this command checks the bucket.
const STILL_MAX: Duration = Duration::from_secs(5);
/// How long repairs may make no progress. Then the command leaves the rest to the clients that copy.
const REPAIRS_STILL_MAX: Duration = Duration::from_secs(30);
/// How long this command's worker may take to return its leases.
const HELPER_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's only one]
    pub volume: Option<String>,
    /// Only report what is missing or unknown
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
The exit code is 0 when everything that was missing is repaired, and 1 when something is not, or when a bucket or cluster does not answer. A \
full sync that was broken off goes on by itself.";

pub async fn run(args: Args) -> Done {
    let world = args.world.location().running()?;
    let observer = world.observer(args.volume.as_deref())?;
    let bars = MultiProgress::with_draw_target(progress::target(args.json));
    // Clients list and repair the buckets. These workers make sure that there is at least one for each.
    let (stop, stopped) = watch::channel(false);
    let config = connect::config(&world, world.volume(args.volume.as_deref())?, &ClientOptions::default()).await?;
    let writer = ClientConfig { options: "heal".to_owned(), ..config };
    let helpers = helpers(&world, &writer);
    let interrupted = shutdown::interrupted();
    let run = move |config| Worker::run(config, WorkerOptions::default(), stopped.clone());
    let mut helper = tokio::spawn(futures::future::join_all(helpers.into_iter().map(run)));
    let synced = world.topology.regions().iter().map(|region| {
        let progress = Progress::among(&bars, Unit::Steps, args.json);
        progress.begin(&region.name, None);
        let sync = Sync { world: &world, observer: &observer, region, progress };
        async move {
            let wait = sync
                .world
                .context
                .wait(format!("the full sync of {}", region.name), sync.world.context.limit(Duration::MAX))
                .quiet();
            wait.attempt(sync.run(args.dry_run)).await.unwrap_or_else(|_| {
                wait.set_reason(Some(sync.progress.message()).filter(|why| !why.is_empty()).unwrap_or("it has not begun".into()));
                Err(wait.expired().into())
            })
        }
    });
    let (all, within) = tokio::select! {
        all = futures::future::join_all(synced) => (Ok(all), HELPER_MAX),
        interrupted = interrupted => (Err(interrupted), crate::world::process::SOON),
    };
    let _ = stop.send(true);
    if let Ok(Ok(ends)) = tokio::time::timeout(within, &mut helper).await {
        ends.into_iter().filter_map(Result::err).for_each(|error| tracing::warn!("a worker of this command: {error}"));
    }
    let all = all.map_err(|interrupted| CliError {
        mend: "the full syncs go on by themselves; `farshore replication status` shows them".to_owned(),
        ..interrupted
    })?;
    let (reports, errors): (Vec<_>, Vec<_>) = all.into_iter().partition(Result::is_ok);
    let reports: Vec<FullSyncView> = reports.into_iter().flatten().collect();
    let mut errors: Vec<CliError> = errors.into_iter().filter_map(Result::err).collect();
    // A lost region fails its own sync, and a salvage is needed most then.
    if !args.dry_run && reports.iter().any(|report| report.region == writer.region) {
        errors.extend(upkeep(writer).await.err());
    }
    if args.json {
        print_json(&serde_json::json!({ "volume": observer.volume(), "dry_run": args.dry_run, "regions": reports }));
    } else {
        reports.iter().for_each(|report| print(&summary(report, args.dry_run)));
    }
    errors.iter().for_each(CliError::print);
    let is_whole = |report: &FullSyncView| unrepaired(report) == 0 && report.unrepairable == 0;
    let healed = errors.is_empty() && (args.dry_run || reports.iter().all(is_whole));
    Ok(if healed { EXIT_DONE } else { EXIT_FAILED })
}

/// Counts the missing or damaged blocks that a full sync has found and that are not repaired yet.
fn unrepaired(report: &FullSyncView) -> u64 {
    (report.missing + report.damaged).saturating_sub(report.repaired)
}

/// Whether blocks are being copied, and some unrepaired block is not failing.
fn is_repairing(report: &FullSyncView, figures: &RegionFigures) -> bool {
    figures.copy_bytes_per_second.is_some_and(|rate| rate > 0) && figures.blocks_failing < unrepaired(report)
}

/// Describes the findings of a full sync, and the outcome of the repairs.
fn summary(report: &FullSyncView, dry_run: bool) -> String {
    let mut text = render::full_sync(&report.region, report);
    let follow = unrepaired(report).saturating_sub(report.unrepairable);
    if !dry_run && report.unrepairable > 0 {
        let (blocks, them) = (counted(report.unrepairable, "block"), if report.unrepairable == 1 { "it" } else { "them" });
        text += &format!("{}: {blocks} cannot be repaired, because no region has {them}\n", report.region);
    }
    if !dry_run && follow > 0 {
        let watch = "repairs go on as soon as a client copies; `farshore replication status` counts what is left as DAMAGED";
        text += &format!("{}: {} not repaired yet; {watch}\n", report.region, counted_with(follow, "block", ["is", "are"]));
    }
    text
}

/// The configurations of the workers that run as long as this command. Each region that has only a bucket gets its own worker, because the
/// region may accept no copies from other regions' workers.
fn helpers(world: &Deployment, config: &ClientConfig) -> Vec<ClientConfig> {
    let alone = world.topology.regions().iter().filter(|region| region.nodes.is_empty());
    let near = alone.map(|region| ClientConfig { region: region.name.clone(), ..config.clone() });
    near.chain([config.clone()]).collect()
}

/// Salvages the slices that no bucket has (law 32), and merges the chunks that are crowded or wasteful.
async fn upkeep(config: ClientConfig) -> Result<(), CliError> {
    let volume = connect::connect(&crate::terminal::context(false), ClientConfig { background_jobs: false, ..config }).await?;
    let saved = volume.salvage_slices().await;
    match volume.merge_chunks().await {
        Ok(0) => {}
        Ok(merges) => note(&format!("chunks that were merged to free space or to read faster: {merges}")),
        Err(error) => note(&format!("not all chunks were merged: {error}")),
    }
    match volume.shutdown().await.and(saved) {
        Ok(0) => {}
        Ok(saved) => note(&format!("salvaged {} from older blocks", bytes(saved))),
        Err(error) => {
            return Err(CliError::failed(
                format!("the salvage failed: {error}"),
                "see `farshore status`, and repeat the command",
            ));
        }
    }
    Ok(())
}

/// The full sync of one region.
struct Sync<'a> {
    world: &'a Deployment,
    observer: &'a Observer,
    region: &'a RegionSpec,
    progress: Progress,
}

impl Sync<'_> {
    /// Starts a full sync, and waits for the sync and its repairs. If a full sync already runs, waits for its end first.
    async fn run(&self, dry_run: bool) -> Result<FullSyncView, CliError> {
        self.check_bucket().await?;
        let before = self.patiently(|| self.view()).await?;
        let before = if before.running { self.finished(None).await? } else { before };
        self.patiently(|| async {
            // An earlier attempt may have started the sync, with its answer lost.
            let now = self.view().await?;
            if now.running || now.runs > before.runs {
                return Ok(());
            }
            self.observer.ask_keeper(self.region, |region| AdminCall::FullSyncStart { dry_run, region }).await.map(|_| ())
        })
        .await?;
        // A dry run is not counted in `runs`, so it is over when no full sync runs any more.
        let report = self.finished((!dry_run).then_some(before.runs)).await?;
        if report.last_finished_us.is_none() {
            let what = format!("the full sync of {} was cut short, perhaps by a new leader", self.region.name);
            return Err(CliError::failed(what, "repeat the command"));
        }
        let report = if dry_run { report } else { self.repaired(report).await? };
        self.progress.finish();
        Ok(report)
    }

    /// Waits until no full sync runs and, if `after` is given, more than `after` have finished. Fails if the bucket does not
    /// answer.
    async fn finished(&self, after: Option<u64>) -> Result<FullSyncView, CliError> {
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
                self.check_bucket().await?;
                moved.1 = Instant::now();
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Waits while repairs go on that can succeed.
    async fn repaired(&self, mut report: FullSyncView) -> Result<FullSyncView, CliError> {
        let total = report.missing + report.damaged;
        self.progress.begin(&self.region.name, Some(total));
        self.progress.set_message("blocks repaired");
        let mut moved = Instant::now();
        while unrepaired(&report) > report.unrepairable && moved.elapsed() < REPAIRS_STILL_MAX {
            self.progress.set_position(report.repaired);
            tokio::time::sleep(POLL_EVERY).await;
            let ReplicationView { figures, full_sync, .. } = self.patiently(|| self.replication()).await?;
            let now = FullSyncView { region: self.region.name.clone(), ..full_sync };
            // One block may take minutes on a slow line.
            if (now.repaired, now.unrepairable) != (report.repaired, report.unrepairable) || is_repairing(&now, &figures) {
                moved = Instant::now();
            }
            report = now;
        }
        Ok(report)
    }

    async fn view(&self) -> Result<FullSyncView, AdminError> {
        match self.observer.ask_keeper(self.region, |region| AdminCall::FullSyncStatus { region }).await? {
            AdminAnswer::FullSync(view) => Ok(view),
            other => Err(unexpected(&self.region.name, &other)),
        }
    }

    async fn replication(&self) -> Result<ReplicationView, AdminError> {
        match self.observer.ask_keeper(self.region, |region| AdminCall::ReplicationStatus { limit: 0, region }).await? {
            AdminAnswer::Replication(view) => Ok(view),
            other => Err(unexpected(&self.region.name, &other)),
        }
    }

    /// Asks again while nobody answers, usually for [`SILENT_MAX`].
    async fn patiently<T, F: Future<Output = Result<T, AdminError>>>(&self, ask: impl Fn() -> F) -> Result<T, CliError> {
        let wait = self
            .world
            .context
            .wait(format!("the cluster that keeps the ledger of {}", self.region.name), self.world.context.patience(SILENT_MAX));
        wait.retry(ask).await.map_err(|error| {
            let what = format!("the full sync of {} cannot be followed: {error}", self.region.name);
            CliError::failed(what, "it may go on by itself; `farshore replication status` shows it")
        })
    }

    /// Checks that the bucket can be listed, which the full sync needs.
    async fn check_bucket(&self) -> Result<(), CliError> {
        let (name, url) = (&self.region.name, &self.region.bucket.url);
        let keys = secrets::of_region(&self.world.dir, &self.world.topology, self.region)?;
        let list = async {
            let bucket = farshore_objects::open(url, Some(keys)).await?;
            bucket.list(&format!("{}/", self.observer.volume()), None, 1).await
        };
        // A request ends by itself when nothing moves on its connection.
        let Err(why) = list.await else { return Ok(()) };
        let what = format!("the bucket of {name} ({url}) cannot be listed: {why}");
        Err(CliError::failed(what, "bring it back, then repeat the command; see `farshore status` and the runbook bucket-lost"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_what_became_of_what_was_missing() {
        let report = |repaired, unrepairable| FullSyncView {
            region: "eu".into(),
            missing: 27,
            repaired,
            unrepairable,
            ..FullSyncView::default()
        };
        assert_eq!(summary(&report(27, 0), false).lines().count(), 1);
        let partly = summary(&report(20, 3), false);
        assert!(partly.contains("3 blocks cannot be repaired") && partly.contains("4 blocks are not repaired yet"), "{partly}");
        assert_eq!(summary(&report(0, 0), true).lines().count(), 1, "a dry run repairs nothing");
        assert_eq!((unrepaired(&report(20, 3)), unrepaired(&report(27, 0))), (7, 0));
    }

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
