//! A switchover asks the primary to freeze, and watches the two clusters decide (law 21).

use super::absent::{self, Gaps};
use super::clusters::{Clusters, Mount, NEEDED, USUAL, render_mounts};
use super::copier::Copier;
use super::inspection::{self, Inspection};
use super::kept;
use super::survey::Survey;
use crate::text::seconds;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_types::{Freeze, Lineage, Role};
use farshore_wire::admin_client::AdminError;
use farshore_wire::handover::Standing;
use farshore_wire::journal::JournalView;
use serde::Serialize;
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Most attempts. Each one stalls the writers.
const ATTEMPTS_MAX: u32 = 8;
/// Pause after a void attempt, so that writers can recover.
const AFTER_VOID: Duration = Duration::from_secs(2);
const FREEZE_EVERY: Duration = Duration::from_millis(100);
/// The default of [`SwitchoverOptions::timeout`].
const TIMEOUT: Duration = Duration::from_secs(300);

/// The options of [`Deployment::switchover`].
#[derive(Clone, Debug)]
pub struct SwitchoverOptions {
    /// `None` means the only volume of the topology.
    pub volume: Option<String>,
    /// The mirror that becomes the primary.
    pub to: String,
    /// Changes nothing, and only reports whether the target is ready.
    pub dry_run: bool,
    /// Does not wait for blocks. The target reads them from other buckets until they are copied. Does not wait for the changes that
    /// clients keep back either.
    pub allow_behind: bool,
    /// The longest wait until the target is near enough, unless the context has a timeout.
    pub timeout: Duration,
}

impl SwitchoverOptions {
    /// The defaults, for a switchover to this region.
    pub fn new(to: impl Into<String>) -> SwitchoverOptions {
        SwitchoverOptions { volume: None, to: to.into(), dry_run: false, allow_behind: false, timeout: TIMEOUT }
    }
}

/// The outcome of [`Deployment::switchover`].
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Switchover {
    pub volume: String,
    pub from: String,
    pub to: String,
    pub epoch: u64,
    pub dry_run: bool,
    pub changed: bool,
    pub ready: bool,
    /// Why a switchover would wait now. Only a dry run has this.
    pub waits_for: Option<String>,
    pub attempts: u32,
    /// From the call that froze the primary until this command saw the next epoch.
    pub stall_seconds: Option<f64>,
    /// The files whose blocks the target still lacks; `None` if they could not be listed.
    pub skipped: Option<Vec<Gaps>>,
    pub mounts: Vec<Mount>,
    /// The journals that were not drained: those of lost clients, or all in a dry run and with `allow_behind`. `None` if they could not be
    /// listed.
    pub journals: Option<Vec<JournalView>>,
    #[serde(skip)]
    allow_behind: bool,
}

impl fmt::Display for Switchover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&render(self))
    }
}

impl Deployment {
    /// Makes a mirror the primary without losing anything. The primary freezes only when the target can have the rest in about a second.
    /// Before that, clients with write-back commit what they keep back. If nobody copies blocks to the target, a worker runs in this
    /// process meanwhile.
    #[boxed]
    pub async fn switchover(&self, options: &SwitchoverOptions) -> Result<Switchover, Error> {
        let clusters = Clusters::of(self, options.volume.as_deref())?;
        let mut copier = Copier::default();
        let outcome = Box::pin(execute(&clusters, options, &mut copier)).await;
        copier.stop().await;
        outcome
    }
}

pub(super) async fn execute(clusters: &Clusters, options: &SwitchoverOptions, copier: &mut Copier) -> Result<Switchover, Error> {
    let to = clusters.region(&options.to)?;
    let survey = clusters.survey(Some(to), USUAL).await?;
    let mut report = Switchover {
        volume: clusters.volume.clone(),
        from: survey.primary(),
        to: to.name.clone(),
        epoch: survey.epoch(),
        dry_run: options.dry_run,
        skipped: Some(vec![]),
        journals: Some(vec![]),
        mounts: clusters.mounts(&survey).await,
        allow_behind: options.allow_behind,
        ..Switchover::default()
    };
    let switchover = Run { clusters, to, options, end: Instant::now() + clusters.deployment.context.limit(options.timeout) };
    let mut epoch = None;
    let trusts_bucket = !options.allow_behind && next(&survey, &to.name)? == Next::Freeze;
    let lost = if trusts_bucket { inspection::sample(clusters, to).await } else { None };
    if next(&survey, &to.name)? == Next::Freeze {
        let from = clusters.region(&report.from)?;
        report.journals = match options.dry_run || options.allow_behind {
            true => Box::pin(kept::list(clusters, from)).await,
            false => Box::pin(kept::drain(clusters, from, switchover.end)).await?,
        };
    }
    if options.dry_run {
        let kept_back = report.journals.as_deref().filter(|_| !options.allow_behind).and_then(kept::obstacle);
        report.waits_for = kept_back.or(switchover.waits_for(&survey).await?).or(lost);
    } else {
        if let Some(lost) = lost {
            clusters.remark(&format!("{lost}; it is listed and repaired first"));
            Box::pin(Inspection::begin(clusters, to).await?.repair(options.timeout, copier)).await?;
        }
        let newest = Box::pin(switchover.make(survey, copier, &mut report)).await?;
        report.epoch = newest.head_id().number;
        report.changed = report.from != report.to || report.attempts > 0;
        epoch = newest.head().copied();
    }
    report.ready = report.waits_for.is_none();
    if options.allow_behind && report.from != report.to {
        report.skipped = absent::list(clusters, to, epoch.as_ref(), None).await;
    }
    Ok(report)
}

#[derive(Debug, PartialEq, Eq)]
enum Next {
    Nothing,
    Freeze,
    /// The primary is frozen until this region has decided.
    WaitFor(String),
}

fn next(survey: &Survey, to: &str) -> Result<Next, Error> {
    let (volume, from) = (&survey.record.name, survey.primary());
    if let Some(decider) = survey.decider() {
        let answers = survey.leader(&decider).is_some();
        return if answers { Ok(Next::WaitFor(decider)) } else { Err(undecided(volume, &from, &decider)) };
    }
    let target = survey.needed(to)?;
    if from == to {
        return Ok(Next::Nothing);
    }
    if survey.leader(&from).is_none() {
        let fix = format!("a switchover needs it; if it is lost: `farshore failover {volume} --to {to} --dry-run`");
        return Err(Error::unavailable(format!("the primary {from} does not answer"), fix));
    }
    if target.is_fenced(&survey.newest) {
        let fix = format!("`farshore failback {volume} --to {to}` brings it back");
        return Err(Error::refused(format!("{to} is fenced: it has entries that {from} lacks"), fix));
    }
    // A new mirror only has to catch up, and the command waits for that.
    match target.obstacle().filter(|_| target.diverged || target.role == Role::Retired) {
        Some(why) => Err(Error::refused(format!("{to} cannot become the primary: {why}"), "see `farshore status`")),
        None => Ok(Next::Freeze),
    }
}

fn undecided(volume: &str, from: &str, decider: &str) -> Error {
    let fix = format!(
        "it goes on by itself when the two regions reach each other; see `farshore status`\n\
         if {decider} is lost: `farshore failover {volume} --to {from} --confirm-dead {decider}`\n\
         if {from} is lost: `farshore failover {volume} --to {decider} --dry-run`"
    );
    Error::unavailable(format!("{from} is frozen, and nobody can write until it has heard the decision of {decider}"), fix)
}

/// Fails if there was a failover since the survey. Then the command must not say that nothing is lost.
fn check_planned(before: &Survey, newest: &Lineage) -> Result<(), Error> {
    if newest.rank().failovers <= before.newest.rank().failovers {
        return Ok(());
    }
    let what = format!("there was a failover meanwhile, and {} is the primary", before.name(newest.head_id().cluster));
    Err(Error::failed(what, format!("it may have lost operations: see `farshore manifest show {}`", before.record.name)))
}

/// A call whose answer was lost may have frozen the primary. Returns `error` only if the primary's leader confirms that it is not frozen.
fn check_frozen(before: &Survey, now: &Survey, error: Error) -> Result<(), Error> {
    let from = before.primary();
    if now.newest.rank() > before.newest.rank() || now.decider().is_some() {
        return Ok(());
    }
    if now.leader(&from).is_some() {
        return Err(error);
    }
    let what = format!("it is not known whether {from} is frozen: it does not answer any more");
    Err(Error::unavailable(what, "see `farshore status`, and repeat the command"))
}

struct Run<'a> {
    clusters: &'a Clusters,
    to: &'a RegionSpec,
    options: &'a SwitchoverOptions,
    end: Instant,
}

impl Run<'_> {
    fn order(&self, survey: &Survey) -> Result<Freeze, Error> {
        Ok(Freeze { to: survey.needed(&self.to.name)?.cluster, allow_behind: self.options.allow_behind })
    }

    /// The dry run: why the primary would not freeze now.
    async fn waits_for(&self, survey: &Survey) -> Result<Option<String>, Error> {
        match next(survey, &self.to.name)? {
            Next::Nothing => Ok(None),
            Next::WaitFor(decider) => Ok(Some(format!("a switchover to {decider} is being decided"))),
            Next::Freeze => match self
                .clusters
                .freeze(self.clusters.region(&survey.primary())?, survey.newest.head_id(), self.order(survey)?, true)
                .await
            {
                Ok(()) => Ok(None),
                Err(AdminError::NotYet { message, .. }) => Ok(Some(message)),
                Err(error) => Err(error.into()),
            },
        }
    }

    /// Returns the lineage in which the target is the primary.
    async fn make(&self, mut survey: Survey, copier: &mut Copier, report: &mut Switchover) -> Result<Lineage, Error> {
        let to = &self.to.name;
        loop {
            let (decider, frozen) = match next(&survey, to)? {
                Next::Nothing => return self.clusters.wait_for_start(self.to, &survey.newest).await.map(|()| survey.newest),
                Next::WaitFor(decider) => (self.clusters.region(&decider)?, None),
                Next::Freeze => {
                    report.attempts += 1;
                    match self.freeze(&survey, copier).await {
                        Ok(frozen) => (self.to, Some(frozen)),
                        Err(error) => {
                            let now = self.clusters.survey(Some(self.to), USUAL).await?;
                            check_frozen(&survey, &now, error)?;
                            (self.clusters.region(now.decider().as_ref().unwrap_or(to))?, None)
                        }
                    }
                }
            };
            let from = self.clusters.region(&survey.primary())?;
            let newest = self.decision(from, decider, &survey.newest).await?;
            check_planned(&survey, &newest)?;
            let primary = survey.name(newest.head_id().cluster);
            if primary == *to {
                self.clusters.wait_for_start(self.to, &newest).await?;
                report.stall_seconds = frozen.map(|frozen| frozen.elapsed().as_secs_f64());
                let follows = |old: &Standing| old.lineage.rank() >= newest.rank();
                if self.clusters.watch(from, Some(&newest), USUAL, follows).await.is_none() {
                    self.clusters.remark(&format!("{} does not follow {to} yet; see `farshore status`", from.name));
                } else if let Err(late) = self.clusters.watch_zones(from, USUAL, &format!("followed {to}"), &follows).await {
                    self.clusters.remark(&late.what);
                }
                return Ok(newest);
            }
            let what = format!("the attempt was void: {to} has not taken over in time, and {primary} is the primary");
            if report.attempts >= ATTEMPTS_MAX || Instant::now() + AFTER_VOID >= self.end {
                return Err(self.too_far(what));
            }
            self.clusters.remark(&format!("{what}; trying again"));
            sleep(AFTER_VOID).await;
            let now = self.clusters.survey(Some(self.to), USUAL).await?;
            check_planned(&survey, &now.newest)?;
            survey = now;
        }
    }

    /// Asks the primary until it freezes. Returns the time of the last request.
    async fn freeze(&self, survey: &Survey, copier: &mut Copier) -> Result<Instant, Error> {
        let (from, to, order) = (self.clusters.region(&survey.primary())?, &self.to.name, self.order(survey)?);
        let progress = self.clusters.spinner(&format!("waiting for {to}"));
        let mut last_answer = Instant::now();
        loop {
            if !self.options.allow_behind {
                copier.help(self.clusters, self.to).await;
            }
            let asked = Instant::now();
            match self.clusters.freeze(from, survey.newest.head_id(), order, false).await {
                Ok(()) => return Ok(asked),
                Err(AdminError::NotYet { message, .. }) if asked >= self.end => {
                    return Err(self.too_far(format!("{to} is not near enough to take over from {}: {message}", from.name)));
                }
                Err(AdminError::NotYet { message, .. }) => {
                    if !self.options.allow_behind {
                        self.clusters.check_unpaused(self.to, self.end.saturating_duration_since(asked)).await?;
                    }
                    progress.set_message(&message);
                    last_answer = Instant::now();
                }
                Err(error) if !error.is_transient() => return Err(error.into()),
                Err(error) if last_answer.elapsed() < self.clusters.deployment.context.at_most(NEEDED) => {
                    progress.set_message(&error.to_string())
                }
                Err(error) => {
                    let what = format!("it is not known whether {} is frozen: {error}", from.name);
                    return Err(Error::unavailable(what, "see `farshore status`, and repeat the command"));
                }
            }
            sleep(FREEZE_EVERY).await;
        }
    }

    /// Waits until one of the two clusters knows an epoch after the frozen one.
    async fn decision(&self, from: &RegionSpec, decider: &RegionSpec, frozen: &Lineage) -> Result<Lineage, Error> {
        let _progress = self.clusters.spinner(&format!("{} is frozen until {} decides", from.name, decider.name));
        // The wait for the target must not use up the time for the decision, since writers stall until then.
        self.clusters.deployment.context.next_step();
        let is_later = |standing: &Standing| standing.newest.rank() > frozen.rank();
        let decided = tokio::select! {
            standing = self.clusters.watch(from, None, NEEDED, is_later) => standing,
            standing = self.clusters.watch(decider, None, NEEDED, is_later) => standing,
        };
        decided.map(|standing| standing.newest).ok_or_else(|| undecided(&self.clusters.volume, &from.name, &decider.name))
    }

    fn too_far(&self, what: String) -> Error {
        let fix = format!(
            "nothing is frozen, and nothing is lost; see `farshore lag {}`\n\
             repeat the command with a longer --timeout or with fewer writes; --allow-behind does not wait for blocks",
            self.clusters.volume
        );
        Error::timed_out(what, fix)
    }
}

fn render(report: &Switchover) -> String {
    let Switchover { volume, from, to, epoch, .. } = report;
    let mut text = match &report.waits_for {
        Some(why) => format!("{volume}: a switchover from {from} to {to} would wait: {why}\n"),
        None if from == to && !report.changed => return format!("{to} is the primary of {volume} already, in epoch {epoch}\n"),
        None if report.dry_run => format!("{volume}: {to} is ready to take over from {from}; nothing would be lost\n"),
        None => format!("{to} is the primary of {volume} now, in epoch {epoch}; nothing is lost\n"),
    };
    if let Some(stall) = report.stall_seconds {
        text += &format!("writes were frozen for {}\n", seconds(stall));
    }
    if report.allow_behind {
        let files = report.skipped.as_deref();
        text += &format!("skipped files, which {to} reads from other buckets until they are copied: {}\n", absent::count(files));
        text += &absent::table(files, "--json");
    }
    text += &kept::render_left(report.journals.as_deref());
    if report.dry_run {
        let (mounts, flag) = (render_mounts(&report.mounts), if report.allow_behind { " --allow-behind" } else { "" });
        return format!("{text}{mounts}nothing was changed; next: farshore switchover {volume} --to {to}{flag}\n");
    }
    format!("{text}next: farshore status {volume}\nback: farshore switchover {volume} --to {from}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{ClusterId, Epoch, EpochId};

    #[test]
    fn a_switchover_needs_both_clusters() {
        let survey = Survey::sample([Some(9), Some(9), None]);
        assert_eq!([next(&survey, "us"), next(&survey, "eu")], [Ok(Next::Nothing), Ok(Next::Freeze)]);
        assert!(next(&survey, "ap").unwrap_err().what.contains("ap does not answer"));
        assert!(next(&Survey::sample([None, Some(9), None]), "eu").unwrap_err().fix.contains("failover demo --to eu --dry-run"));
    }

    #[test]
    fn law_21_a_frozen_primary_waits_for_the_decision_or_for_the_operator() {
        let mut survey = Survey::sample([Some(9), Some(9), Some(9)]);
        survey.regions[0].standing.as_mut().unwrap().frozen = Some(Freeze { to: ClusterId(1), allow_behind: false });
        assert_eq!(next(&survey, "us"), Ok(Next::WaitFor("eu".into())));
        survey.regions[1].standing = None;
        assert!(next(&survey, "eu").unwrap_err().fix.contains("failover demo --to us --confirm-dead eu"));
    }

    #[test]
    fn a_failover_to_the_target_is_no_switchover() {
        let (survey, id) = (Survey::sample([Some(9); 3]), EpochId { number: 2, cluster: ClusterId(1) });
        let after = |failovers: u32| Lineage(vec![survey.newest.0[0], Epoch { id, failovers, ..Epoch::default() }]);
        assert_eq!(check_planned(&survey, &after(0)), Ok(()));
        assert!(check_planned(&survey, &after(1)).unwrap_err().fix.contains("manifest show demo"));
    }

    #[test]
    fn only_the_primary_can_say_that_nothing_is_frozen() {
        let (before, error) = (Survey::sample([Some(9); 3]), Error::timed_out("too far", "nothing is frozen"));
        assert_eq!(check_frozen(&before, &before, error.clone()), Err(error.clone()));
        let mut now = Survey::sample([None, Some(9), None]);
        assert!(check_frozen(&before, &now, error.clone()).unwrap_err().what.contains("not known"));
        now.regions[1].standing.as_mut().unwrap().frozen = Some(Freeze { to: ClusterId(1), allow_behind: false });
        assert_eq!(check_frozen(&before, &now, error), Ok(()));
    }
}
