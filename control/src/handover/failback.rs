//! In a failback, an old primary records its tail, rewinds, catches up by the difference, and leads again (laws 20, 22).

use super::clusters::{Clusters, NEEDED, USUAL, step};
use super::copier::{Copier, await_workers};
use super::export::Outputs;
use super::inspection::Inspection;
use super::lines::Summary;
use super::losses::{Losses, Reading, has_recorded};
use super::survey::Survey;
use super::switchover::{self, Switchover, SwitchoverOptions};
use crate::buckets::Buckets;
use crate::error::IS_SET_LOST;
use crate::observe::redirection;
use crate::text::bytes;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_types::{Lineage, LogIndex, counted};
use farshore_wire::handover::{HandoverCall, Standing};
use serde::Serialize;
use std::fmt;
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(200);
/// The default of [`FailbackOptions::timeout`].
const TIMEOUT: Duration = Duration::from_secs(3600);

/// The options of [`Deployment::failback`].
#[derive(Clone, Debug)]
pub struct FailbackOptions {
    /// `None` means the only volume of the topology.
    pub volume: Option<String>,
    /// The region that has come back.
    pub to: String,
    /// Changes nothing and writes no file, and only reports what would happen.
    pub dry_run: bool,
    /// Lets the region catch up as a mirror, and leaves the primary where it is.
    pub stay_mirror: bool,
    pub outputs: Outputs,
    /// The longest wait for each step.
    pub timeout: Duration,
}

impl FailbackOptions {
    /// The defaults, for a failback to this region.
    pub fn new(to: impl Into<String>) -> FailbackOptions {
        FailbackOptions {
            volume: None,
            to: to.into(),
            dry_run: false,
            stay_mirror: false,
            outputs: Outputs::default(),
            timeout: TIMEOUT,
        }
    }
}

/// The outcome of [`Deployment::failback`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Failback {
    pub volume: String,
    pub to: String,
    pub epoch: u64,
    pub dry_run: bool,
    /// The last entry that the region shares with the primary.
    pub common_index: LogIndex,
    pub entries_undone: u64,
    /// The bytes that the region's bucket lacked at the start, plus those that became owed to it until it had caught up. A dry run does not know them.
    pub bytes_diverged: Option<u64>,
    pub bytes_moved: u64,
    /// The blocks that the region's bucket had lost, and that were copied again.
    pub blocks_repaired: u64,
    pub manifest: Summary,
    pub switchover: Option<Switchover>,
    /// The plan of a dry run, or else the last step and what to do next.
    #[serde(skip)]
    text: String,
}

impl fmt::Display for Failback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Deployment {
    /// Brings a region back after a failover. The region records what only it has, goes back to the last common entry, copies the
    /// difference, and takes over by a switchover. Each step is reported when it is done, since a later one may fail.
    #[boxed]
    pub async fn failback(&self, options: &FailbackOptions) -> Result<Failback, Error> {
        let clusters = Clusters::of(self, options.volume.as_deref())?;
        let to = clusters.region(&options.to)?;
        let survey = clusters.survey(Some(to), USUAL).await?;
        check_unrivalled(&survey, &options.to)?;
        let mut copier = Copier::default();
        let run = Run { options, clusters: &clusters, survey: &survey, to };
        let outcome = Box::pin(run.make(&mut copier)).await;
        copier.stop().await;
        if let Some(first) = survey.record.first_bucket_of(&to.name).filter(|first| first.name != to.name) {
            self.context.note(&format!("note: {}", redirection(&survey.record.name, &to.name, &first.name)));
        }
        outcome
    }
}

/// Fails if `to` claims to be the primary while another region is silent. An old primary that missed the failover claims that too.
fn check_unrivalled(survey: &Survey, to: &str) -> Result<(), Error> {
    let roster = survey.needed(to)?.roster.iter().map(|cluster| survey.name(*cluster));
    let silent: Vec<String> = roster.filter(|region| survey.leader(region).is_none()).collect();
    if survey.primary() != to || silent.is_empty() {
        return Ok(());
    }
    let what = format!("{to} takes itself for the primary, but a silent region may have taken over: {}", silent.join(", "));
    Err(Error::unavailable(what, "nothing was changed; repeat the command on a machine that reaches all regions"))
}

/// Whether a cluster has applied the entry `goal` of `newest`, and is owed no block up to it.
fn has_caught_up(now: &Standing, newest: &Lineage, goal: LogIndex) -> bool {
    now.copied_through.is_some_and(|index| newest.reach(index, &now.lineage) >= goal)
}

/// One zone of the region that comes back.
struct Returning {
    clusters: Clusters,
    /// Its standing before it has rejoined.
    before: Standing,
    /// The primary's lineage and last entry in that zone at the same time.
    newest: Lineage,
    goal: LogIndex,
}

struct Run<'a> {
    options: &'a FailbackOptions,
    clusters: &'a Clusters,
    survey: &'a Survey,
    to: &'a RegionSpec,
}

impl Run<'_> {
    fn done(&self, step: &str) {
        self.clusters.deployment.context.done(step);
    }

    async fn make(&self, copier: &mut Copier) -> Result<Failback, Error> {
        let Run { options, clusters, survey, .. } = *self;
        let (volume, to, primary) = (&clusters.volume, &options.to, survey.primary());
        let (before, goal) = (survey.needed(to)?, survey.needed(&primary)?.applied);
        let fenced = if options.dry_run { self.check_zones().await.map(|()| before.clone())? } else { self.fence().await? };
        let buckets = Buckets::new(&clusters.deployment, &survey.record);
        let losses =
            Losses::read(clusters, survey, &buckets, Reading { announces_lineage: !options.dry_run, ..Reading::USUAL }).await?;
        let common_index = fenced.common_index(&survey.newest);
        let mut report = Failback {
            volume: volume.clone(),
            to: to.clone(),
            epoch: survey.epoch(),
            dry_run: options.dry_run,
            common_index,
            entries_undone: fenced.applied.0 - common_index.0,
            bytes_diverged: (!options.dry_run).then_some(0),
            bytes_moved: 0,
            blocks_repaired: 0,
            manifest: losses.summary(),
            switchover: None,
            text: String::new(),
        };
        if options.dry_run {
            report.text = losses.render() + &self.plan(&report, goal);
            return Ok(report);
        }
        self.done(losses.render().trim_end());
        if !losses.answered.contains(&fenced.cluster) {
            return Err(Error::unavailable(
                format!("the losses of {to} were not read, so it has not rejoined"),
                "repeat the command",
            ));
        }
        let exported = options.outputs.write(&clusters.deployment, &losses, &buckets).await?;
        clusters.deployment.context.next_step();
        if primary != *to {
            self.rejoin(before, goal, copier, &mut report).await?;
        }
        if !options.stay_mirror {
            let planned = SwitchoverOptions { timeout: options.timeout, ..SwitchoverOptions::new(to) };
            clusters.deployment.context.next_step();
            let done = switchover::execute(clusters, &planned, copier).await?;
            report.text = done.to_string();
            report.epoch = done.epoch;
            report.switchover = Some(done);
        } else if primary == *to {
            report.text = self.already();
        } else {
            report.text = format!("to make it the primary: farshore switchover {volume} --to {to}\n");
        }
        report.text += &losses.advice(exported);
        Ok(report)
    }

    /// Makes the region a mirror whose bucket has every block up to the entry `goal`. `before` is its standing when the command began.
    async fn rejoin(&self, before: &Standing, goal: LogIndex, copier: &mut Copier, report: &mut Failback) -> Result<(), Error> {
        let (to, primary) = (&self.options.to, self.survey.primary());
        let first = self.clusters.in_zone(ZoneId::FIRST);
        let mut zones = vec![Returning { clusters: first, before: before.clone(), newest: self.survey.newest.clone(), goal }];
        let source = self.clusters.region(&primary)?;
        for clusters in self.clusters.further_zones(source).await? {
            let (before, ahead) = (clusters.standing(self.to).await?, clusters.standing(source).await?);
            zones.push(Returning { clusters, before, newest: ahead.lineage, goal: ahead.applied });
        }
        let inspection = Inspection::begin(self.clusters, self.to).await?;
        self.clusters.ask_with_retry(self.to, &step(HandoverCall::Rejoin), NEEDED).await?;
        let Failback { common_index, entries_undone, .. } = *report;
        self.done(&format!("{to} follows {primary} from entry {common_index}; entries undone: {entries_undone}"));
        await_workers(self.clusters, self.to).await;
        for zone in &zones {
            self.catch_up(zone, copier).await?;
        }
        self.clusters.deployment.context.next_step();
        report.blocks_repaired = inspection.repair(self.options.timeout, copier).await?;
        let (mut moved, mut diverged) = (0, 0);
        for zone in &zones {
            let (before, after) = (&zone.before, self.catch_up(zone, copier).await?);
            moved += after.copied_bytes_total.saturating_sub(before.copied_bytes_total);
            diverged += before.bytes_behind + after.owed_bytes_total.saturating_sub(before.owed_bytes_total);
        }
        if report.blocks_repaired > 0 {
            self.done(&format!("blocks that the bucket of {to} had lost, and has again: {}", report.blocks_repaired));
            // Damaged blocks are never counted as owed.
            diverged = diverged.max(moved);
        }
        (report.bytes_diverged, report.bytes_moved) = (Some(diverged), moved);
        self.done(&format!("{to} has caught up: {} moved for a difference of {}", bytes(moved), bytes(diverged)));
        Ok(())
    }

    /// Announces the newest epoch to the region, and waits until the region has recorded its tail.
    async fn fence(&self) -> Result<Standing, Error> {
        self.options.outputs.check()?;
        let fenced = self.fence_zone(self.clusters, &self.survey.newest).await?;
        self.check_zones().await?;
        let primary = self.clusters.region(&self.survey.primary())?;
        self.clusters.wait_for_start(primary, &self.survey.newest).await?;
        for zone in self.clusters.further_zones(self.to).await? {
            self.fence_zone(&zone, &zone.standing(primary).await?.lineage).await?;
        }
        Ok(fenced)
    }

    async fn check_zones(&self) -> Result<(), Error> {
        let Some(zone) = self.clusters.leaderless_zone(self.to, NEEDED).await? else { return Ok(()) };
        Err(Error::unavailable(format!("{zone} has no leader, and a failback needs all zones"), IS_SET_LOST))
    }

    async fn fence_zone(&self, zone: &Clusters, newest: &Lineage) -> Result<Standing, Error> {
        let to = zone.deployment.place(self.to);
        let _progress = self.clusters.spinner(&format!("{to} records what it loses"));
        let recorded = zone.watch(self.to, Some(newest), self.options.timeout, |now| has_recorded(now, newest)).await;
        let fix = "nothing is undone; see `farshore status`, and repeat the command";
        recorded.ok_or_else(|| Error::timed_out(format!("{to} has not recorded what it loses yet"), fix))
    }

    /// Waits until a zone of the region has caught up with its goal, whatever is written meanwhile.
    async fn catch_up(&self, zone: &Returning, copier: &mut Copier) -> Result<Standing, Error> {
        let (to, newest, goal, began) = (&self.options.to, &zone.newest, zone.goal, Instant::now());
        let progress = self.clusters.spinner(&format!("{to} catches up"));
        loop {
            let status = zone.clusters.poll_region(self.to, None, USUAL).await;
            match status.leader() {
                Some(now) if has_caught_up(now, newest, goal) => return Ok(now.clone()),
                Some(now) => {
                    let entries = goal.0.saturating_sub(newest.reach(now.applied, &now.lineage).0);
                    let (size, blocks) = (bytes(now.bytes_behind), now.blocks_behind);
                    let (entries, blocks) = (counted(entries, "entry"), counted(blocks, "block"));
                    progress.set_message(&format!("{entries}, and {size} in {blocks} to go"));
                    self.clusters.check_unpaused(self.to, self.options.timeout.saturating_sub(began.elapsed())).await?;
                    copier.help(self.clusters, self.to).await;
                }
                None => progress.set_message(&status.silence()),
            }
            if began.elapsed() >= self.options.timeout {
                let fix = "`farshore replication status` shows what holds it up; repeat the command to wait longer\n\
                            blocks that no bucket has never arrive: remove their files, or use `farshore switchover --allow-behind`";
                return Err(Error::timed_out(
                    format!("{to} is a mirror, and has not caught up yet: {}", progress.message()),
                    fix,
                ));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    fn already(&self) -> String {
        format!("{} is the primary of {} already, in epoch {}\n", self.options.to, self.clusters.volume, self.survey.epoch())
    }

    fn plan(&self, report: &Failback, goal: LogIndex) -> String {
        let Failback { volume, to, common_index, entries_undone, .. } = report;
        let (primary, entries) = (self.survey.primary(), goal.0.saturating_sub(common_index.0));
        if primary == *to {
            return self.already();
        }
        let (then, flag) =
            if self.options.stay_mirror { ("stay a mirror", " --stay-mirror") } else { ("become the primary", "") };
        let (undone, entries) = (counted(*entries_undone, "entry"), counted(entries, "entry"));
        format!(
            "{to} would undo {undone} after entry {common_index}, fetch {entries} and the blocks from \
             {primary}, and {then}\nnothing was changed; next: farshore failback {volume} --to {to}{flag}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_is_the_primary_already_only_if_all_others_answer() {
        let survey = Survey::sample([Some(9), None, Some(9)]);
        assert!(check_unrivalled(&survey, "us").unwrap_err().what.ends_with("taken over: eu"));
        assert_eq!(check_unrivalled(&survey, "ap"), Ok(()));
        assert_eq!(check_unrivalled(&Survey::sample([Some(9); 3]), "us"), Ok(()));
    }

    #[test]
    fn a_region_catches_up_while_recoverable_stands_still() {
        let survey = Survey::sample([Some(12); 3]);
        for (through, is_done) in [(None, false), (Some(8), false), (Some(9), true)] {
            let now = Standing { copied_through: through.map(LogIndex), ..survey.needed("eu").unwrap().clone() };
            assert_eq!(has_caught_up(&now, &survey.newest, LogIndex(9)), is_done);
        }
    }
}
