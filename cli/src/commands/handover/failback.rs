//! `farshore failback`: an old primary records its tail, rewinds, catches up by the difference, and leads again (laws 20, 22).

use super::clusters::{Clusters, NEEDED, USUAL, step};
use super::copier::Copier;
use super::export::Outputs;
use super::inspection::Inspection;
use super::lines::Summary;
use super::losses::{Losses, Reading, has_recorded};
use super::survey::Survey;
use super::{Common, manifest, spinner, switchover};
use crate::error::CliError;
use crate::output::{bytes, print, print_json};
use farshore_control::buckets::Buckets;
use farshore_types::topology::RegionSpec;
use farshore_types::{Lineage, LogIndex, counted};
use farshore_wire::handover::{HandoverCall, Standing};
use serde::Serialize;
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(200);

pub const HELP: &str = "\
The region records what only it has, goes back to the last common entry, copies the difference and whatever a listing shows its \
bucket to have lost, and takes over by a switchover. What it gives up stays in `farshore manifest` until that is dismissed. The command \
can be interrupted and repeated.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The region that has come back
    #[arg(long, value_name = "REGION")]
    to: String,
    /// Only say what would happen; write no file
    #[arg(long)]
    dry_run: bool,
    /// Let it catch up as a mirror, and leave the primary where it is
    #[arg(long)]
    stay_mirror: bool,
    #[command(flatten)]
    outputs: Outputs,
    /// Longest wait for each step; repeat the command to wait longer
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = crate::moment::duration)]
    timeout: Duration,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Serialize)]
struct Report {
    volume: String,
    to: String,
    epoch: u64,
    dry_run: bool,
    common_index: LogIndex,
    entries_undone: u64,
    /// The bytes that the region's bucket lacked at the start, plus those that became owed to it until it had caught up. A dry run does not know them.
    bytes_diverged: Option<u64>,
    bytes_moved: u64,
    /// The blocks that the region's bucket had lost, and that were copied again.
    blocks_repaired: u64,
    manifest: Summary,
    switchover: Option<switchover::Report>,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let clusters = Clusters::of(&args.common)?;
    let to = clusters.region(&args.to)?;
    let survey = clusters.survey(Some(to), USUAL).await?;
    check_unrivalled(&survey, &args.to)?;
    let mut copier = Copier::default();
    let failback = Failback { args: &args, clusters: &clusters, survey: &survey, to };
    let report = Box::pin(failback.make(&mut copier)).await;
    copier.stop().await;
    let report = report?;
    if args.common.json {
        print_json(&report);
    }
    Ok(())
}

/// Fails if `to` claims to be the primary while another region is silent. An old primary that missed the failover claims that too.
fn check_unrivalled(survey: &Survey, to: &str) -> Result<(), CliError> {
    let roster = survey.needed(to)?.roster.iter().map(|cluster| survey.name(*cluster));
    let silent: Vec<String> = roster.filter(|region| survey.leader(region).is_none()).collect();
    if survey.primary() != to || silent.is_empty() {
        return Ok(());
    }
    let what = format!("{to} takes itself for the primary, but a silent region may have taken over: {}", silent.join(", "));
    Err(CliError::failed(what, "nothing was changed; repeat the command on a machine that reaches all regions"))
}

/// Whether a cluster has applied the entry `goal` of `newest`, and is owed no block up to it.
fn has_caught_up(now: &Standing, newest: &Lineage, goal: LogIndex) -> bool {
    now.copied_through.is_some_and(|index| newest.reach(index, &now.lineage) >= goal)
}

struct Failback<'a> {
    args: &'a Args,
    clusters: &'a Clusters,
    survey: &'a Survey,
    to: &'a RegionSpec,
}

impl Failback<'_> {
    /// Prints the outcome of a step at once, since a later step may fail.
    fn print_step(&self, text: &str) {
        if !self.args.common.json {
            print(text);
        }
    }

    async fn make(&self, copier: &mut Copier) -> Result<Report, CliError> {
        let Failback { args, clusters, survey, .. } = *self;
        let (volume, to, primary) = (&clusters.volume, &args.to, survey.primary());
        let (before, goal) = (survey.needed(to)?, survey.needed(&primary)?.applied);
        let fenced = if args.dry_run { before.clone() } else { self.fence().await? };
        let buckets = Buckets::new(&clusters.world, &survey.record);
        let losses =
            Losses::read(clusters, survey, &buckets, Reading { announces_lineage: !args.dry_run, ..Reading::USUAL }).await?;
        self.print_step(&losses.render());
        let common_index = fenced.common_index(&survey.newest);
        let mut report = Report {
            volume: volume.clone(),
            to: to.clone(),
            epoch: survey.epoch(),
            dry_run: args.dry_run,
            common_index,
            entries_undone: fenced.applied.0 - common_index.0,
            bytes_diverged: (!args.dry_run).then_some(0),
            bytes_moved: 0,
            blocks_repaired: 0,
            manifest: losses.summary(),
            switchover: None,
        };
        if args.dry_run {
            self.print_step(&self.plan(&report, goal));
            return Ok(report);
        }
        if !losses.answered.contains(&fenced.cluster) {
            return Err(CliError::failed(
                format!("the losses of {to} were not read, so it has not rejoined"),
                "repeat the command",
            ));
        }
        let exported = args.outputs.write(&losses, &buckets).await?;
        clusters.world.context.next_step();
        if primary != *to {
            self.rejoin(before, goal, copier, &mut report).await?;
        }
        if !args.stay_mirror {
            let options = switchover::Options { dry_run: false, allow_behind: false, timeout: args.timeout };
            clusters.world.context.next_step();
            let done = switchover::execute(clusters, self.to, options, copier).await?;
            self.print_step(&switchover::render(&done));
            report.epoch = done.epoch;
            report.switchover = Some(done);
        } else if primary == *to {
            self.print_step(&self.already());
        } else {
            self.print_step(&format!("to make it the primary: farshore switchover {volume} --to {to}\n"));
        }
        self.print_step(&manifest::advice(&losses, exported));
        Ok(report)
    }

    /// Makes the region a mirror whose bucket has every block up to the entry `goal`. `before` is its standing when the command began.
    async fn rejoin(&self, before: &Standing, goal: LogIndex, copier: &mut Copier, report: &mut Report) -> Result<(), CliError> {
        let (to, primary) = (&self.args.to, self.survey.primary());
        let inspection = Inspection::begin(self.clusters, self.to).await?;
        self.clusters.ask_with_retry(self.to, &step(HandoverCall::Rejoin), NEEDED).await?;
        let Report { common_index, entries_undone, .. } = *report;
        self.print_step(&format!("{to} follows {primary} from entry {common_index}; entries undone: {entries_undone}\n"));
        self.catch_up(goal, copier).await?;
        self.clusters.world.context.next_step();
        report.blocks_repaired = inspection.repair(self.args.timeout, copier).await?;
        let after = self.catch_up(goal, copier).await?;
        let moved = after.copied_bytes_total.saturating_sub(before.copied_bytes_total);
        let mut diverged = before.bytes_behind + after.owed_bytes_total.saturating_sub(before.owed_bytes_total);
        if report.blocks_repaired > 0 {
            self.print_step(&format!("blocks that the bucket of {to} had lost, and has again: {}\n", report.blocks_repaired));
            // Damaged blocks are never counted as owed.
            diverged = diverged.max(moved);
        }
        (report.bytes_diverged, report.bytes_moved) = (Some(diverged), moved);
        self.print_step(&format!("{to} has caught up: {} moved for a difference of {}\n", bytes(moved), bytes(diverged)));
        Ok(())
    }

    /// Announces the newest epoch to the region, and waits until the region has recorded its tail.
    async fn fence(&self) -> Result<Standing, CliError> {
        self.args.outputs.check()?;
        let (to, newest) = (&self.args.to, &self.survey.newest);
        let _progress = spinner(&format!("{to} records what it loses"));
        let recorded = self.clusters.watch(self.to, Some(newest), self.args.timeout, |now| has_recorded(now, newest)).await;
        let mend = "nothing is undone; see `farshore status`, and repeat the command";
        recorded.ok_or_else(|| CliError::failed(format!("{to} has not recorded what it loses yet"), mend))
    }

    /// Waits until the region has caught up with the entry `goal`, whatever is written meanwhile.
    async fn catch_up(&self, goal: LogIndex, copier: &mut Copier) -> Result<Standing, CliError> {
        let (to, newest, began) = (&self.args.to, &self.survey.newest, Instant::now());
        let progress = spinner(&format!("{to} catches up"));
        loop {
            let status = self.clusters.poll_region(self.to, None, USUAL).await;
            match status.leader() {
                Some(now) if has_caught_up(now, newest, goal) => return Ok(now.clone()),
                Some(now) => {
                    let entries = goal.0.saturating_sub(newest.reach(now.applied, &now.lineage).0);
                    let (size, blocks) = (bytes(now.bytes_behind), now.blocks_behind);
                    let (entries, blocks) = (counted(entries, "entry"), counted(blocks, "block"));
                    progress.set_message(&format!("{entries}, and {size} in {blocks} to go"));
                    copier.help(self.clusters, self.to).await;
                }
                None => progress.set_message(&status.silence()),
            }
            if began.elapsed() >= self.args.timeout {
                let mend = "`farshore replication status` shows what holds it up; repeat the command to wait longer\n\
                            blocks that no bucket has never arrive: remove their files, or use `farshore switchover --allow-behind`";
                return Err(CliError::failed(
                    format!("{to} is a mirror, and has not caught up yet: {}", progress.message()),
                    mend,
                ));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    fn already(&self) -> String {
        format!("{} is the primary of {} already, in epoch {}\n", self.args.to, self.clusters.volume, self.survey.epoch())
    }

    fn plan(&self, report: &Report, goal: LogIndex) -> String {
        let Report { volume, to, common_index, entries_undone, .. } = report;
        let (primary, entries) = (self.survey.primary(), goal.0.saturating_sub(common_index.0));
        if primary == *to {
            return self.already();
        }
        let (then, flag) = if self.args.stay_mirror { ("stay a mirror", " --stay-mirror") } else { ("become the primary", "") };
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
