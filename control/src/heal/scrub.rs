//! Scrubs a volume now: has the leaders hurry through a pass over each bucket, follows it, and waits for the repairs.

use super::{HELPER_MAX, Heal, POLL_EVERY, REPAIRS_STILL_MAX, SILENT_MAX, check_bucket};
use crate::Error;
use crate::caller::named;
use crate::observe::zones::sum::scrub_sum;
use crate::progress::Unit;
use crate::text::bytes;
use crate::wait::{Expired, Wait};
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use farshore_wire::scrub::{Hurry, ScrubView};
use farshore_wire::view::{OwedBlock, RegionFigures, ReplicationView};
use futures::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a pass may stand still for a known reason. A worker that restarts is back much sooner.
const STUCK_MAX: Duration = Duration::from_secs(30);
/// Most damaged blocks of a region that a report names.
const NAMED_MAX: u32 = 100;

/// What [`Heal::scrub`] does.
#[derive(Clone, Debug, Default)]
pub struct ScrubOptions {
    /// `None`: all regions.
    pub region: Option<String>,
    /// Finishes a pass that is under way, and does not begin again.
    pub resume: bool,
    /// The limit for each bucket.
    pub bytes_per_second: Option<u64>,
}

/// What a scrub has found in one volume.
#[derive(Debug, Default, Serialize)]
pub struct Scrubbed {
    pub volume: String,
    /// The regions whose pass has ended.
    pub regions: Vec<ScrubReport>,
    /// The same for the backups. Their objects count as blocks.
    pub backups: Vec<ScrubReport>,
    /// Why other passes have not ended.
    #[serde(skip)]
    pub errors: Vec<Error>,
}

/// The result of a pass over one bucket. The counts are as in [`ScrubView`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ScrubReport {
    pub region: String,
    pub blocks: u64,
    pub bytes: u64,
    pub damaged: u64,
    pub unreadable: u64,
    pub skipped: u64,
    /// Why the last unreadable block was not read. In a backup, it may also be about an unrepaired object.
    pub problem: Option<String>,
    /// The blocks that are still damaged after the repairs, whoever has found them.
    pub unrepaired: u64,
    /// The first of them, with their files.
    pub unrepaired_blocks: Vec<OwedBlock>,
}

impl Scrubbed {
    /// Whether every block was read, and none is damaged any more.
    pub fn is_whole(&self) -> bool {
        self.errors.is_empty()
            && self.regions.iter().chain(&self.backups).all(|report| report.unreadable == 0 && report.unrepaired == 0)
    }
}

impl Heal {
    /// Scrubs the buckets at once. If the future is dropped, the passes go on at the rate of the background.
    #[boxed]
    pub async fn scrub(&mut self, options: &ScrubOptions) -> Scrubbed {
        let (mut passes, backup) = (vec![], self.deployment.topology.backup());
        for region in self.deployment.topology.regions() {
            if options.region.as_ref().is_none_or(|name| *name == region.name) {
                let pass = |is_backup| Pass { heal: &*self, region, is_backup, options };
                passes.push(pass(false));
                passes.extend(backup.as_ref().is_some_and(|(spec, _)| spec.to.contains(&region.name)).then(|| pass(true)));
            }
        }
        let mut scrubbed = Scrubbed { volume: self.observer.volume().to_owned(), ..Scrubbed::default() };
        let running = Vec::from_iter(passes.iter().map(Pass::within_timeout));
        for (pass, report) in passes.iter().zip(join_all(running).await) {
            match report {
                Ok(report) if pass.is_backup => scrubbed.backups.push(report),
                Ok(report) => scrubbed.regions.push(report),
                Err(error) => scrubbed.errors.push(error),
            }
        }
        self.stop_workers(HELPER_MAX).await;
        scrubbed
    }
}

/// A pass over the live blocks or the backup in one region's bucket, in all zones.
struct Pass<'a> {
    heal: &'a Heal,
    region: &'a RegionSpec,
    is_backup: bool,
    options: &'a ScrubOptions,
}

fn broken_off(expired: Expired) -> Error {
    Error::timed_out(expired.to_string(), "`farshore scrub --resume` goes on with it")
}

impl Pass<'_> {
    fn title(&self) -> String {
        if self.is_backup { format!("the backup in {}", self.region.name) } else { self.region.name.clone() }
    }

    /// The region whose cluster runs the pass, and the call for it.
    async fn runner(&self, hurry: Option<Hurry>) -> Result<(&RegionSpec, AdminCall), AdminError> {
        if self.is_backup {
            return Ok((
                self.heal.observer.caller.primary().await?,
                AdminCall::ScrubBackup { region: self.region.name.clone(), hurry },
            ));
        }
        let (keeper, region) = self.heal.observer.caller.keeper(self.region).await?;
        Ok((keeper, AdminCall::Scrub { region, hurry }))
    }

    async fn within_timeout(&self) -> Result<ScrubReport, Error> {
        let context = &self.heal.deployment.context;
        let wait = context.wait(format!("the scrub of {}", self.title()), context.limit(Duration::MAX)).quiet();
        wait.attempt(self.run(&wait)).await.map_err(broken_off)?
    }

    async fn run(&self, wait: &Wait) -> Result<ScrubReport, Error> {
        check_bucket(&self.heal.deployment, self.heal.observer.volume(), self.region).await?;
        let ScrubView { blocks, bytes, damaged, unrepaired, unreadable, skipped, problem, .. } = self.read(wait).await?;
        let (unrepaired, unrepaired_blocks) = if self.is_backup { (unrepaired, vec![]) } else { self.repaired().await? };
        let region = self.region.name.clone();
        Ok(ScrubReport { region, blocks, bytes, damaged, unreadable, skipped, problem, unrepaired, unrepaired_blocks })
    }

    /// Keeps the pass of each zone in a hurry until all have ended.
    async fn read(&self, wait: &Wait) -> Result<ScrubView, Error> {
        let (observer, name) = (&self.heal.observer, self.title());
        let further = self.patiently(|| async { observer.further_zones(self.runner(None).await?.0).await }).await?;
        let mut wishes = vec![];
        for zone in [ZoneId::FIRST].into_iter().chain(further) {
            let before = self.patiently(|| self.ask(zone, None)).await?;
            let pass = before.pass + u64::from(!(before.running && self.options.resume));
            wishes.push((zone, Hurry { pass, bytes_per_second: self.options.bytes_per_second }));
        }
        let (progress, mut moved) = (self.heal.deployment.context.task(name.clone(), Unit::Bytes, None), (0, Instant::now()));
        loop {
            let hurry = |(zone, hurry): (ZoneId, Hurry)| self.patiently(move || self.ask(zone, Some(hurry)));
            let asked = Vec::from_iter(wishes.iter().copied().map(hurry));
            let view = try_join_all(asked).await?.into_iter().reduce(scrub_sum).unwrap_or_default();
            if !view.running {
                return Ok(view);
            }
            if let Some(part) = view.progress.filter(|part| *part > 0.0) {
                progress.set_total((view.bytes as f64 / part) as u64);
            }
            progress.set_position(view.bytes);
            let state = view.problem.clone().unwrap_or_else(|| format!("read, {} damaged so far", view.damaged));
            progress.set_message(&state);
            let (done, is_hindered) = (view.blocks + view.unreadable + view.skipped, view.problem.is_some());
            match view.problem.filter(|_| done == moved.0) {
                None => moved = (done, Instant::now()),
                Some(why) if moved.1.elapsed() >= STUCK_MAX => {
                    let fix = "see `farshore status`, and go on with `farshore scrub --resume`";
                    return Err(Error::unavailable(format!("the scrub of {name} stands still: {why}"), fix));
                }
                Some(_) => {}
            }
            let why = if is_hindered { state } else { format!("{} {state}", bytes(view.bytes)) };
            wait.pause(why, POLL_EVERY).await.map_err(broken_off)?;
        }
    }

    /// Waits while repairs go on that can succeed. Returns the number of the damaged blocks that are left, and the first of them.
    async fn repaired(&self) -> Result<(u64, Vec<OwedBlock>), Error> {
        let mut moved = (u64::MAX, Instant::now());
        loop {
            let (RegionFigures { blocks_damaged: left, copy_bytes_per_second, .. }, blocks) = self.damage().await?;
            let is_lost = |block: &OwedBlock| matches!(block.reason.as_deref(), Some("no_source" | "checksum" | "archived"));
            let are_lost = blocks.len() as u64 >= left && blocks.iter().all(is_lost);
            // One block may take minutes on a slow link.
            if left < moved.0 || (copy_bytes_per_second > Some(0) && blocks.iter().any(|block| block.tries == 0)) {
                moved = (left, Instant::now());
            }
            if are_lost || moved.1.elapsed() >= REPAIRS_STILL_MAX {
                return Ok((left, blocks));
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// The region's figures, and its first damaged blocks.
    async fn damage(&self) -> Result<(RegionFigures, Vec<OwedBlock>), Error> {
        let ask = |call: fn(Option<String>) -> AdminCall| self.heal.observer.ask_keepers(self.region, call);
        self.patiently(|| async {
            let (mut blocks, _): (Vec<OwedBlock>, bool) =
                ask(|region| AdminCall::ReplicationFailing { limit: NAMED_MAX, region }).await?.try_into()?;
            let view: ReplicationView = ask(|region| AdminCall::ReplicationStatus { limit: 0, region }).await?.try_into()?;
            blocks.retain(|block| block.class == "repair" && view.figures.blocks_damaged > 0);
            Ok((view.figures, blocks))
        })
        .await
    }

    async fn ask(&self, zone: ZoneId, hurry: Option<Hurry>) -> Result<ScrubView, AdminError> {
        let (runner, call) = self.runner(hurry).await?;
        self.heal.observer.ask_in(zone, runner, &call).await.map_err(|error| named(zone, error))?.try_into()
    }

    /// Asks again while nobody answers, usually for [`SILENT_MAX`].
    async fn patiently<T, F: Future<Output = Result<T, AdminError>>>(&self, ask: impl Fn() -> F) -> Result<T, Error> {
        let name = self.title();
        let wait = self.heal.deployment.context.wait_for_answer(format!("the cluster that scrubs {name}"), SILENT_MAX);
        wait.retry(ask).await.map_err(|error| {
            let fix =
                if error.is_unknown_call() { "upgrade its nodes first" } else { "see `farshore status`, and repeat the command" };
            Error::unavailable(format!("the scrub of {name} cannot be followed: {error}"), fix)
        })
    }
}
