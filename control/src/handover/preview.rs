//! The dry run of a failover: both choices of `--at`, side by side. The dry run changes nothing, and announces no lineage.

use super::absent::{self, Gaps};
use super::changes::{self, Change};
use super::clusters::{Clusters, Mount, NEEDED, USUAL, render_mounts, step};
use super::failover::{FailoverOptions, NEEDS_FORCE, objection, rivals};
use super::kept;
use super::survey::Survey;
use super::zones::Renames;
use crate::buckets::Buckets;
use crate::text::{Table, bytes, known, seconds};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::LogIndex;
use farshore_types::topology::RegionSpec;
use farshore_wire::handover::{At, HandoverCall, Preview, Standing};
use farshore_wire::journal::JournalView;
use serde::Serialize;
use std::fmt;

/// The outcome of [`Deployment::preview_failover`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct FailoverPreview {
    pub volume: String,
    pub from: String,
    pub to: String,
    pub dry_run: bool,
    /// `answers`, `refuses connections` or `silent`.
    pub old_primary: &'static str,
    /// Seconds since the target last heard from the primary.
    pub knowledge_age_seconds: Option<f64>,
    pub mounts: Vec<Mount>,
    /// What clients keep back, as the target knows it; `None` if that could not be listed.
    pub journals: Option<Vec<JournalView>>,
    pub metadata: Choice,
    pub data: Choice,
    #[serde(skip)]
    advice: String,
    /// Names a further zone of the old primary that has no leader, although its zone 0 has one.
    #[serde(skip)]
    leaderless_zone: Option<String>,
}

/// What a failover would do at one value of [`At`]. A figure is `None` if it is not known (law 28).
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Choice {
    pub possible: bool,
    pub why_not: Option<String>,
    pub index: Option<LogIndex>,
    /// Operations that the target has applied and this choice discards.
    pub operations_lost: Option<u64>,
    pub bytes_lost: Option<u64>,
    /// Whether `operations_lost` and `bytes_lost` are lower bounds, because the target counts for only a second.
    pub lost_at_least: bool,
    /// Entries that are known to exist, and that the target never got.
    pub unread_entries_at_least: u64,
    pub absent: Option<Vec<Gaps>>,
    /// The changes of regions, tokens and settings that the target has applied and this choice undoes.
    pub changes_undone: Option<Vec<Change>>,
}

impl fmt::Display for FailoverPreview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", render(self), self.advice)
    }
}

impl Deployment {
    /// Shows what a failover would lose at each value of [`At`], and changes nothing. Of the options it uses only `volume`, `to`, `force` and
    /// `patience`.
    #[boxed]
    pub async fn preview_failover(&self, options: &FailoverOptions) -> Result<FailoverPreview, Error> {
        let (clusters, force) = (&Clusters::of(self, options.volume.as_deref())?, options.force);
        let to = clusters.region(&options.to)?;
        let mut survey = clusters.survey(Some(to), options.patience).await?;
        if awaits_zones(survey.needed(&to.name)?) {
            // The promotion would wait for them too.
            Box::pin(clusters.watch(to, None, USUAL, |now| !awaits_zones(now))).await;
            survey = clusters.survey(Some(to), options.patience).await?;
        }
        let target = survey.needed(&to.name)?;
        let mut report = FailoverPreview { mounts: clusters.mounts(&survey).await, ..outline(&survey, target, force) };
        report.journals = kept::list(clusters, to).await;
        // The ledger does not know what the bucket has lost or archived since its last full sync.
        if let Some(lost) = super::inspection::sample(clusters, to).await {
            clusters.remark(&format!(
                "{lost} are missing, damaged or archived; `farshore heal` finds all, and the dry run lists their files then"
            ));
        }
        let buckets = Buckets::new(&clusters.deployment, &survey.record);
        count(clusters, to, target, &buckets, &mut report).await?;
        for zone in clusters.further_zones(to).await? {
            // Without one of its zones, the target cannot be promoted.
            let standing = zone.standing(to).await?;
            let mut own = outline(&survey, target, force);
            count(&zone, to, &standing, &buckets, &mut own).await?;
            report.metadata.add(own.metadata, &standing);
            report.data.add(own.data, &standing);
        }
        if survey.leader(&report.from).is_some() {
            let from = clusters.region(&report.from)?;
            report.leaderless_zone = clusters.leaderless_zone(from, USUAL).await.unwrap_or_default();
        }
        report.advice = advice(&report, &survey, force);
        Ok(report)
    }
}

fn awaits_zones(target: &Standing) -> bool {
    target.leader.as_ref().is_some_and(|leader| leader.awaits_zones)
}

/// Fills in what one zone of the target would lose and lack.
#[boxed]
async fn count(
    clusters: &Clusters,
    to: &RegionSpec,
    target: &Standing,
    buckets: &Buckets<'_>,
    report: &mut FailoverPreview,
) -> Result<(), Error> {
    if target.recoverable.is_some() {
        match clusters.ask_with_retry(to, &step(HandoverCall::Preview), NEEDED).await.and_then(Preview::try_from) {
            Ok(mut lost) => {
                let mut names = clusters.observer.path_names(to);
                changes::translate(&mut names, &mut Renames::default(), clusters.deployment.zone(), &mut lost.changes).await;
                (report.data.operations_lost, report.data.bytes_lost) = (Some(lost.operations), Some(lost.bytes));
                report.data.lost_at_least = lost.at_least;
                report.data.changes_undone = Some(lost.changes.iter().map(Change::from).collect());
            }
            Err(error) => clusters.remark(&format!("it is not known what --at data loses: {error}")),
        }
    }
    let lacking = absent::blocks(clusters, to, target.applied, Some(buckets)).await;
    if let Some(index) = target.recoverable {
        // Damaged blocks, and those that are written off, do not hold `recoverable` back.
        let older = lacking.as_ref().map(|all| all.iter().filter(|block| block.added <= index).cloned().collect());
        report.data.absent = older.map(absent::by_file);
    }
    report.metadata.absent = lacking.map(absent::by_file);
    Ok(())
}

impl Choice {
    /// Adds the figures of a further zone of the target, which has this standing.
    fn add(&mut self, own: Choice, standing: &Standing) {
        let sum = |all: Option<u64>, own: Option<u64>| Some(all? + own?);
        (self.operations_lost, self.bytes_lost) =
            (sum(self.operations_lost, own.operations_lost), sum(self.bytes_lost, own.bytes_lost));
        self.lost_at_least |= own.lost_at_least;
        let heard = standing.leader.as_ref().and_then(|leader| leader.heard).filter(|_| !standing.role.is_primary());
        self.unread_entries_at_least += heard.map_or(0, |heard| heard.0.saturating_sub(standing.applied.0));
        self.absent = self.absent.take().zip(own.absent).map(|(all, own)| absent::united(all.into_iter().chain(own)));
        self.changes_undone =
            self.changes_undone.take().zip(own.changes_undone).map(|(all, own)| all.into_iter().chain(own).collect());
    }
}

/// Builds the report from the survey alone.
fn outline(survey: &Survey, target: &Standing, force: bool) -> FailoverPreview {
    let reach = |standing: &Standing| {
        // A primary's `heard` index dates from its time as a mirror.
        let heard = standing.leader.as_ref().and_then(|leader| leader.heard).filter(|_| !standing.role.is_primary());
        survey.newest.reach(standing.applied.max(heard.unwrap_or_default()), &standing.lineage)
    };
    let committed = survey.standings().map(reach).max().unwrap_or_default();
    let choice = |at: At, index: Option<LogIndex>, lost: Option<u64>| {
        let silent = awaits_zones(target).then(|| "its zone 0 does not hear all other zones; see `farshore status`".to_owned());
        let why_not = silent.or_else(|| objection(survey, target, at, force));
        Choice {
            possible: why_not.is_none(),
            why_not,
            index,
            operations_lost: lost,
            bytes_lost: lost,
            lost_at_least: false,
            unread_entries_at_least: committed.0.saturating_sub(survey.newest.reach(target.applied, &target.lineage).0),
            absent: Some(vec![]),
            changes_undone: lost.map(|_| vec![]),
        }
    };
    FailoverPreview {
        volume: survey.record.name.clone(),
        from: survey.primary(),
        to: survey.name(target.cluster),
        dry_run: true,
        old_primary: match survey.status_of(&survey.primary()) {
            Some(status) if survey.is_alive(&status.region) => "answers",
            Some(status) if status.refuses => "refuses connections",
            _ => "silent",
        },
        knowledge_age_seconds: target.leader.as_ref().and_then(|leader| leader.silent_seconds),
        mounts: vec![],
        journals: None,
        metadata: choice(At::Metadata, Some(target.applied), Some(0)),
        data: choice(At::Data, target.recoverable, None),
        advice: String::new(),
        leaderless_zone: None,
    }
}

fn render(report: &FailoverPreview) -> String {
    let FailoverPreview { volume, from, to, metadata, data, .. } = report;
    let mut text = format!("{volume}: dry run of a failover from {from} to {to}\n");
    text += &match report.old_primary {
        "answers" => match &report.leaderless_zone {
            Some(zone) => format!("{zone} has no leader; its other zones may still take writes, which no mirror applies\n"),
            None if from == to => format!("{from} is the primary already\n"),
            None => format!("{from} answers: it is not dead\n"),
        },
        "silent" => format!("{from} is silent: it may be dead, or cut off and still taking writes\n"),
        _ => format!("{from} refuses connections: its nodes do not run, unless a firewall answers for them\n"),
    };
    if from != to {
        let when = report.knowledge_age_seconds.map_or("at an unknown time".to_owned(), |age| format!("{} ago", seconds(age)));
        text += &format!("{to} last heard it {when}; what it has committed since then is lost too\n");
    }
    let mut table = Table::new(&["", "--at metadata", "--at data"]);
    let mut row = |title: &str, cell: fn(&Choice) -> String| table.row(vec![title.to_owned(), cell(metadata), cell(data)]);
    row("possible", |choice| {
        String::from(choice.why_not.as_deref().map_or("yes", |why| if why == NEEDS_FORCE { "with --force" } else { "no" }))
    });
    row("keeps entries up to", |choice| known(choice.index, |index| index.to_string()));
    row("lost: entries that never arrived", |choice| format!("at least {}", choice.unread_entries_at_least));
    row("lost: operations that did arrive", |choice| known(choice.operations_lost, |lost| counted(choice, lost.to_string())));
    row("lost: bytes that these wrote", |choice| known(choice.bytes_lost, |lost| counted(choice, bytes(lost))));
    row("undone: regions, tokens, settings", |choice| {
        known(choice.changes_undone.as_ref(), |changes| counted(choice, changes.len().to_string()))
    });
    row("files with absent blocks (EIO)", |choice| absent::count(choice.absent.as_deref()));
    let undone = changes::table("--at data undoes", data.changes_undone.as_deref().unwrap_or_default(), "--json");
    let (absent, kept_back) =
        (absent::table(metadata.absent.as_deref(), "--json"), kept::render_at_failover(report.journals.as_deref()));
    let parts = [text, table.render(), undone, absent, kept_back, render_mounts(&report.mounts)];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

fn counted(choice: &Choice, figure: String) -> String {
    if choice.lost_at_least { format!("at least {figure}") } else { figure }
}

/// The commands among which the operator chooses.
fn advice(report: &FailoverPreview, survey: &Survey, force: bool) -> String {
    let FailoverPreview { volume, to, .. } = report;
    let rivals = rivals(survey, to);
    if rivals.is_empty() && survey.has_halted() {
        return format!(
            "nothing was changed; to keep this older copy: farshore failover {volume} --to {to} --accept-divergence --force\n"
        );
    }
    if rivals.is_empty() && survey.leader(to).is_some_and(|primary| objection(survey, primary, At::Data, true).is_none()) {
        return format!(
            "nothing was changed; {to} is the primary already, and lacks blocks of entries that its failover has kept\n\
             to undo those entries, and all later ones: farshore failover {volume} --to {to} --at data --accept-divergence --force\n"
        );
    }
    if rivals.is_empty() {
        return format!("nothing was changed; {to} is the primary already; next: farshore status {volume}\n");
    }
    let silent = rivals.iter().filter(|rival| !survey.is_alive(rival) || survey.has_halted());
    let mut flags: Vec<String> = silent.map(|rival| format!("--confirm-dead {rival}")).collect();
    let mut text = "nothing was changed; next, one of:\n".to_owned();
    if flags.is_empty() {
        text += &match &report.leaderless_zone {
            Some(zone) => format!("  (start the nodes of {zone}, which loses nothing; see runbooks/set-lost.md)\n"),
            None => format!("  farshore switchover {volume} --to {to}    # loses nothing\n"),
        };
        flags.push("--accept-divergence".to_owned());
    }
    flags.extend(force.then(|| "--force".to_owned()));
    for (at, choice) in [("data", &report.data), ("metadata", &report.metadata)] {
        text += &match &choice.why_not {
            None => format!("  farshore failover {volume} --to {to} --at {at} {}\n", flags.join(" ")),
            Some(why) => format!("  (not --at {at}: {why})\n"),
        };
    }
    if report.metadata.possible && report.metadata.absent.as_ref().is_none_or(|files| !files.is_empty()) {
        text += "only --at data leaves a state that existed, which databases and repositories need\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_shows_both_choices_and_offers_only_commands_that_would_work() {
        let shown = |applied| {
            let survey = Survey::sample(applied);
            let report = outline(&survey, survey.needed("eu").unwrap(), false);
            [render(&report), advice(&report, &survey, false)].concat().split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let lost = shown([None, Some(9), Some(12)]);
        for part in ["us is silent", "possible no yes", "up to 9 5", "arrived at least 3", "--at data --confirm-dead us"] {
            assert!(lost.contains(part), "no {part:?} in {lost}");
        }
        assert!(lost.contains("not --at metadata: it is behind ap"), "{lost}");
        let alive = shown([Some(9), Some(9), None]);
        assert!(alive.contains("farshore switchover demo --to eu") && !alive.contains("--confirm-dead"), "{alive}");
    }

    #[test]
    fn law_42_a_dry_run_offers_nothing_before_the_target_has_heard_its_zones() {
        let mut survey = Survey::sample([None, Some(9), None]);
        survey.regions[1].standing.as_mut().unwrap().leader.as_mut().unwrap().awaits_zones = true;
        let report = outline(&survey, survey.needed("eu").unwrap(), true);
        assert_eq!([report.metadata.possible, report.data.possible], [false; 2]);
    }

    #[test]
    fn law_42_a_dry_run_reports_the_refusal_of_the_targets_leader_also_with_force() {
        let mut survey = Survey::sample([None, Some(9), None]);
        survey.regions[1].standing.as_mut().unwrap().refusals.metadata = Some("its zones have no state in common".to_owned());
        let choice = outline(&survey, survey.needed("eu").unwrap(), true).metadata;
        assert_eq!((choice.possible, choice.why_not.as_deref()), (false, Some("its zones have no state in common")));
    }
}
