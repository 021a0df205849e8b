//! A failover promotes a cluster without its primary (law 22). Writers wait for the promotion, so all slow work is done
//! afterwards.

use super::absent::Gaps;
use super::clusters::{Clusters, NEEDED, USUAL, step};
use super::export::Outputs;
use super::kept;
use super::lines::Summary;
use super::losses::{Losses, Reading};
use super::survey::Survey;
use crate::buckets::Buckets;
use crate::error::IS_SET_LOST;
use crate::text::seconds;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_types::{Lineage, Role};
use farshore_wire::handover::{At, Failover as Order, HandoverCall, KEEPS_ALL, Standing};
use farshore_wire::journal::JournalView;
use serde::Serialize;
use std::fmt;
use std::time::{Duration, Instant};

/// Longest wait for a promotion. Under a witness the old leases must run out first, and again for each new leader.
const PROMOTION_MAX: Duration = Duration::from_secs(120);
/// How long the other clusters are waited for after the promotion, if all of them were silent before it.
const ONCE_MORE: Duration = Duration::from_secs(1);
/// Why a primary that may go back does not do so unasked.
pub(super) const NEEDS_FORCE: &str = "it is the primary, and going back to `recoverable` also undoes all that was written since its failover; \
                           add --force to do that";
/// Why a primary does not go back any more.
const PAST_RETURN: &str =
    "`recoverable` has passed its failover, because any blocks that it lacked were overwritten, removed or copied since";

/// The options of [`Deployment::failover`]. It needs either `confirm_dead` or `accept_divergence`.
#[derive(Clone, Debug)]
pub struct FailoverOptions {
    /// `None` means the only volume of the topology.
    pub volume: Option<String>,
    /// The region that becomes the primary.
    pub to: String,
    /// Where the history continues. `None` means [`At::Data`], except that a target which is the primary already keeps all its entries.
    pub at: Option<At>,
    /// The old primary, or the target of its switchover, of which the operator knows that it serves nobody.
    pub confirm_dead: Vec<String>,
    /// Goes on although the old primary may still take writes. They are lost, and listed in the manifest.
    pub accept_divergence: bool,
    /// Promotes a region that is behind another one, is fenced, or is the primary already. With [`At::Data`], a primary that lacks blocks
    /// since its failover goes back to `recoverable`.
    pub force: bool,
    /// How long another cluster may take to answer before it counts as silent.
    pub patience: Duration,
    pub outputs: Outputs,
}

impl FailoverOptions {
    /// The defaults, for a failover to this region.
    pub fn new(to: impl Into<String>) -> FailoverOptions {
        FailoverOptions {
            volume: None,
            to: to.into(),
            at: None,
            confirm_dead: vec![],
            accept_divergence: false,
            force: false,
            patience: USUAL,
            outputs: Outputs::default(),
        }
    }
}

/// The outcome of [`Deployment::failover`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Failover {
    pub volume: String,
    pub from: String,
    pub to: String,
    pub epoch: u64,
    pub at: At,
    /// Whether this call has started an epoch.
    pub changed: bool,
    /// The time until the target was the primary.
    pub seconds: f64,
    /// The files with absent blocks; `None` if they could not be listed.
    pub absent: Option<Vec<Gaps>>,
    pub manifest: Summary,
    /// What clients kept back, as the target knew it before its promotion; `None` if that could not be listed.
    pub journals: Option<Vec<JournalView>>,
    /// The losses as text.
    #[serde(skip)]
    losses: String,
    /// The part of that text which has the undone changes of regions, tokens and settings.
    #[serde(skip)]
    pub(super) undone: String,
}

impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failover { volume, from, to, losses, .. } = self;
        let kept_back = kept::render_at_failover(self.journals.as_deref());
        writeln!(f, "{losses}{kept_back}next: farshore manifest show {volume}")?;
        if from != to {
            writeln!(f, "when {from} is back: farshore failback {volume} --to {from}")?;
        }
        Ok(())
    }
}

impl Deployment {
    /// Makes a mirror the primary without the old primary, which cannot be undone. Reports the promotion as a finished step, and then reads
    /// what was lost. Only the target's region has to answer.
    #[boxed]
    pub async fn failover(&self, options: &FailoverOptions) -> Result<Failover, Error> {
        Box::pin(execute(&Clusters::of(self, options.volume.as_deref())?, options)).await
    }
}

async fn execute(clusters: &Clusters, order: &FailoverOptions) -> Result<Failover, Error> {
    let (began, context, patience, outputs) = (Instant::now(), &clusters.deployment.context, order.patience, &order.outputs);
    let (volume, to, target) = (&clusters.volume, &order.to, clusters.region(&order.to)?);
    if order.confirm_dead.is_empty() && !order.accept_divergence {
        let fix = format!("the old primary may still take writes; see `farshore failover {volume} --to {to} --dry-run`");
        return Err(Error::invalid("a failover needs --confirm-dead REGION or --accept-divergence", fix));
    }
    let mut survey = clusters.survey(Some(target), patience).await?;
    let (from, at) = (survey.primary(), continues_at(&survey, order));
    check_partly_dead(clusters, &survey, order).await?;
    let changed = promotes(&survey, order)?;
    outputs.check()?;
    let journals = Box::pin(kept::before_promotion(clusters, target)).await;
    let undoes = survey.newest.head().map(|epoch| epoch.start).filter(|_| changed && from == *to && at == At::Data);
    if changed {
        survey.newest = promote(clusters, target, Order { at, above: survey.newest.rank() }, order.force).await?;
    }
    // The last absent block may have gone after the check.
    if undoes.zip(survey.newest.head()).is_some_and(|(start, epoch)| epoch.start >= start) {
        return Err(past_return(to));
    }
    context.next_step();
    let unfinished = |error: Error| Error { what: format!("{to} is the primary of {volume}; but {}", error.what), ..error };
    clusters.wait_for_start(target, &survey.newest).await.map_err(unfinished)?;
    let (epoch, took) = (survey.epoch(), began.elapsed().as_secs_f64());
    let when = if changed { format!("after {}", seconds(took)) } else { "already".to_owned() };
    let done = format!("{to} is the primary of {volume} {when}, in epoch {epoch}");
    context.done(&done);
    let afterwards = |error: Error| Error { what: format!("{done}; but {}", error.what), ..error };
    let buckets = Buckets::new(&clusters.deployment, &survey.record);
    // Reading also announces the new epoch to every cluster.
    let were_silent = survey.regions.iter().all(|status| status.region == *to || status.standing.is_none());
    let patience = if were_silent { ONCE_MORE } else { USUAL.max(patience) };
    let losses =
        Losses::read(clusters, &survey, &buckets, Reading { announces_lineage: true, patience }).await.map_err(afterwards)?;
    outputs.write(&clusters.deployment, &losses, &buckets).await.map_err(afterwards)?;
    if !changed && order.at == Some(At::Data) && losses.absent.as_ref().is_some_and(|files| !files.is_empty()) {
        let what = "files have absent blocks, and it cannot go back to a state without them";
        return Err(afterwards(Error::refused(what, format!("`farshore manifest show {volume}` lists the files"))));
    }
    let (manifest, text) = (losses.summary(), [losses.render(), losses.changes_table(), losses.absent_table()].concat());
    Ok(Failover {
        volume: volume.clone(),
        from,
        to: to.clone(),
        epoch,
        at,
        changed,
        seconds: took,
        undone: losses.changes_table(),
        absent: losses.absent,
        manifest,
        journals,
        losses: text,
    })
}

/// Returns the new lineage.
async fn promote(clusters: &Clusters, target: &RegionSpec, order: Order, force: bool) -> Result<Lineage, Error> {
    let _progress = clusters.spinner(&format!("promoting {}", target.name));
    let unknown = |why: &str| {
        let what = format!("it is not known whether {} is the primary: {why}", target.name);
        Error::unavailable(what, "see `farshore status`, and repeat the command")
    };
    let call = step(if force { HandoverCall::ForcePromote(order) } else { HandoverCall::Promote(order) });
    let ask = || clusters.caller.ask(target, &call);
    let wait = clusters.deployment.context.wait_for_answer(format!("the cluster of {}", target.name), PROMOTION_MAX);
    let answer = wait.retry(ask).await;
    answer.map_err(|error| if error.is_transient() { unknown(&error.to_string()) } else { error.into() })?;
    let promoted = clusters.watch(target, None, NEEDED, |now| now.newest.rank() > order.above).await;
    let promoted = promoted.filter(|now| now.role.is_primary());
    promoted.map(|now| now.newest).ok_or_else(|| unknown("it was promoted, and does not answer as the primary any more"))
}

fn continues_at(survey: &Survey, order: &FailoverOptions) -> At {
    order.at.unwrap_or(if survey.primary() == order.to { At::Metadata } else { At::Data })
}

/// Whether the order starts an epoch, or why it is refused.
fn promotes(survey: &Survey, order: &FailoverOptions) -> Result<bool, Error> {
    let (volume, to) = (&survey.record.name, &order.to);
    let (target, is_primary) = (survey.needed(to)?, survey.primary() == *to);
    let compare = format!("`farshore failover {volume} --to {to} --dry-run` shows both choices of --at");
    let decide = || match objection(survey, target, continues_at(survey, order), order.force) {
        Some(why) => Err(Error::refused(format!("{to} is not promoted: {why}"), &compare)),
        None => Ok(true),
    };
    if is_primary && target.role == Role::Primary {
        if target.halted && !order.force {
            let fix = "promote a mirror, or add --force to keep the history of this copy; see runbooks/older-copy.md";
            return Err(Error::refused(format!("{to} runs on an older copy of its disks, and does not serve"), fix));
        }
        // Voters that have promised a bid that lost give no lease until the primary outbids it (decision 0090).
        // Only the primary knows what the witness has promised.
        let is_outbid = target.leader.as_ref().is_some_and(|leader| leader.outbid)
            || survey.standings().any(|voter| !voter.promised.allows(survey.newest.rank().failovers));
        let is_repeated = order.at == Some(At::Data) && !target.halted && survey.newest.rank().failovers > 0;
        let is_due = is_outbid || (order.force && !is_repeated) || goes_back(target, order);
        if order.at == Some(At::Data) && is_past_return(target) {
            return Err(past_return(to));
        }
        return if is_due { decide() } else { Ok(false) };
    }
    let rivals = rivals(survey, to);
    for dead in &order.confirm_dead {
        if !rivals.contains(dead) {
            let what = format!("--confirm-dead {dead}: the region that must be dead is {}", rivals.join(" or "));
            return Err(Error::refused(what, format!("the primary is {}; see `farshore status`", survey.primary())));
        }
        if may_serve(survey, dead) {
            let fix =
                format!("`farshore switchover {volume} --to {to}` loses nothing; --accept-divergence fails over all the same");
            return Err(Error::refused(format!("--confirm-dead {dead}: it is not dead, most of its nodes answer"), fix));
        }
    }
    let unnamed = rivals.iter().find(|rival| !survey.is_alive(rival) && !order.confirm_dead.contains(rival));
    if let Some(rival) = unnamed.filter(|_| !order.accept_divergence) {
        let fix = format!("add --confirm-dead {rival} if it serves nobody, or use --accept-divergence instead");
        return Err(Error::invalid(format!("{rival} is silent too, and may be the primary after the switchover"), fix));
    }
    decide()
}

/// Whether the order asks the primary to undo what a failover `--at metadata` has kept.
pub fn goes_back(primary: &Standing, order: &FailoverOptions) -> bool {
    order.at == Some(At::Data) && (primary.may_go_back() || is_past_return(primary))
}

/// Whether the primary's failover has kept entries without their blocks, and no state before it is recoverable any more.
fn is_past_return(primary: &Standing) -> bool {
    primary.leader.as_ref().is_some_and(|leader| leader.kept_lacking) && primary.recoverable.is_some() && !primary.may_go_back()
}

fn past_return(region: &str) -> Error {
    let fix = "a snapshot or a backup can give an earlier state; to keep the present one, leave out --at";
    Error::refused(format!("{region} is the primary, and cannot go back: {PAST_RETURN}"), fix)
}

/// A primary that has halted answers, and serves nobody.
fn may_serve(survey: &Survey, region: &str) -> bool {
    survey.is_alive(region) && !survey.leader(region).is_some_and(|standing| standing.halted)
}

/// Refuses `--confirm-dead` for a region in which zone 0 serves and a further zone has no leader.
///
/// This runs before [`promotes`], which would advise a switchover. That cannot work, because a switchover needs all zones.
#[boxed]
async fn check_partly_dead(clusters: &Clusters, survey: &Survey, order: &FailoverOptions) -> Result<(), Error> {
    for dead in rivals(survey, &order.to).iter().filter(|rival| order.confirm_dead.contains(rival)) {
        if may_serve(survey, dead)
            && survey.leader(dead).is_some()
            && let Ok(region) = clusters.region(dead)
            && let Ok(Some(zone)) = clusters.leaderless_zone(region, USUAL).await
        {
            let what = format!("--confirm-dead {dead}: {zone} has no leader, but its other zones may still take writes");
            return Err(Error::refused(what, format!("{IS_SET_LOST}; --accept-divergence fails over all the same")));
        }
    }
    Ok(())
}

/// The other regions that may be writing: the primary, and the target of its switchover.
pub fn rivals(survey: &Survey, to: &str) -> Vec<String> {
    std::iter::once(survey.primary()).chain(survey.decider()).filter(|region| region != to).collect()
}

/// Returns the reason, if any, why the target must not be promoted with these options. Its leader checks the same, but this machine may
/// reach clusters that the leader does not.
pub fn objection(survey: &Survey, target: &Standing, at: At, force: bool) -> Option<String> {
    if at == At::Data && target.cluster == survey.newest.head_id().cluster {
        if is_past_return(target) {
            return Some(PAST_RETURN.to_owned());
        }
        if !target.may_go_back() {
            return Some(format!("{KEEPS_ALL}; leave out --at"));
        }
        if !force {
            return Some(target.refusal(at).unwrap_or(NEEDS_FORCE).to_owned());
        }
    }
    if let Some(why) = target.refusal(at) {
        return Some(why.to_owned());
    }
    let others: Vec<Standing> = survey.standings().cloned().collect();
    target.objection(&others, &survey.newest, at, |cluster| survey.name(cluster)).filter(|_| !force)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{ClusterId, Epoch, EpochId, Freeze, LogIndex};

    fn order(to: &str, dead: &str) -> FailoverOptions {
        FailoverOptions { at: Some(At::Metadata), confirm_dead: vec![dead.into()], ..FailoverOptions::new(to) }
    }

    fn refusal(survey: &Survey, order: &FailoverOptions) -> String {
        promotes(survey, order).unwrap_err().to_string()
    }

    #[test]
    fn only_a_primary_that_does_not_answer_is_confirmed_dead() {
        let (alive, dead) = (Survey::sample([Some(12), Some(9), None]), Survey::sample([None, Some(9), None]));
        assert_eq!(promotes(&dead, &order("eu", "us")), Ok(true));
        assert_eq!(["eu", "us"].map(|to| continues_at(&dead, &FailoverOptions::new(to))), [At::Data, At::Metadata]);
        assert!(refusal(&dead, &order("eu", "ap")).contains("must be dead is us"));
        assert!(refusal(&alive, &FailoverOptions { force: true, ..order("eu", "us") }).contains("switchover demo --to eu"));
        assert_eq!(
            promotes(&alive, &FailoverOptions { confirm_dead: vec![], accept_divergence: true, ..order("eu", "us") }),
            Ok(true)
        );
    }

    #[test]
    fn law_22_a_target_that_is_behind_or_fenced_needs_force() {
        let survey = Survey::sample([None, Some(9), Some(12)]);
        assert!(refusal(&survey, &order("eu", "us")).contains("behind ap, which would keep 3"));
        assert_eq!(promotes(&survey, &FailoverOptions { force: true, ..order("eu", "us") }), Ok(true));
        assert_eq!(promotes(&survey, &FailoverOptions { at: Some(At::Data), ..order("eu", "us") }), Ok(true));
        let mut survey = Survey::sample([Some(12), None, None]);
        let id = EpochId { number: 2, cluster: ClusterId(1) };
        survey.newest.0.push(Epoch { id, start: LogIndex(9), failovers: 1, ..Epoch::default() });
        assert!(refusal(&survey, &order("us", "eu")).contains("fenced"));
    }

    #[test]
    fn the_primary_itself_is_promoted_only_if_it_is_outbid_or_frozen() {
        let running = Survey::sample([Some(9), None, Some(9)]);
        let again = FailoverOptions { at: None, ..order("us", "eu") };
        assert_eq!(promotes(&running, &again), Ok(false));
        let (mut outbid, mut at_the_witness, mut frozen) = (running.clone(), running.clone(), running);
        at_the_witness.regions[0].standing.as_mut().unwrap().leader.as_mut().unwrap().outbid = true;
        assert_eq!(promotes(&at_the_witness, &again), Ok(true));
        outbid.regions[2].standing.as_mut().unwrap().promised.failovers = 1;
        assert_eq!(promotes(&outbid, &again), Ok(true));
        let primary = frozen.regions[0].standing.as_mut().unwrap();
        (primary.role, primary.frozen) = (Role::Frozen, Some(Freeze { to: ClusterId(1), allow_behind: false }));
        assert_eq!(promotes(&frozen, &again), Ok(true));
        assert!(refusal(&frozen, &order("us", "ap")).contains("must be dead is eu"));
    }

    #[test]
    fn law_20_the_primary_goes_back_only_by_force_and_only_to_before_its_failover() {
        let mut survey = Survey::sample([Some(9), None, Some(9)]);
        let data = |force| FailoverOptions { at: Some(At::Data), force, ..order("us", "eu") };
        assert!(refusal(&survey, &data(true)).contains(KEEPS_ALL));
        let mut fail_over_at = |start| {
            let id = EpochId { number: 2, cluster: ClusterId(0) };
            survey.newest.0.truncate(1);
            survey.newest.0.push(Epoch { id, start: LogIndex(start), failovers: 1, ..Epoch::default() });
            let primary = survey.regions[0].standing.as_mut().unwrap();
            (primary.lineage, primary.newest) = (survey.newest.clone(), survey.newest.clone());
            survey.clone()
        };
        let (whole, lacking) = (fail_over_at(5), fail_over_at(6));
        assert_eq!([false, true].map(|force| promotes(&whole, &data(force))), [Ok(false), Ok(false)]);
        assert!(refusal(&lacking, &data(false)).contains("add --force"));
        assert_eq!(promotes(&lacking, &data(true)), Ok(true));
        let mut late = whole;
        late.regions[0].standing.as_mut().unwrap().leader.as_mut().unwrap().kept_lacking = true;
        assert!([false, true].iter().all(|force| refusal(&late, &data(*force)).contains(PAST_RETURN)));
        assert_eq!(promotes(&late, &FailoverOptions { at: None, ..data(false) }), Ok(false));
    }

    #[test]
    fn a_region_without_a_leader_may_be_ahead_or_alive() {
        let mut survey = Survey::sample([Some(12), Some(9), Some(12)]);
        for at in [0, 2] {
            survey.regions[at].standing.as_mut().unwrap().leader = None;
        }
        assert!(refusal(&survey, &order("eu", "us")).contains("behind ap"));
        survey.regions[0].has_majority = true;
        assert!(refusal(&survey, &order("eu", "us")).contains("not dead"));
    }

    #[test]
    fn both_silent_sides_of_a_switchover_must_be_named() {
        let mut survey = Survey::sample([None, None, Some(9)]);
        survey.regions[2].standing.as_mut().unwrap().frozen = Some(Freeze { to: ClusterId(1), allow_behind: false });
        assert!(refusal(&survey, &order("ap", "us")).contains("add --confirm-dead eu"));
        assert_eq!(
            promotes(&survey, &FailoverOptions { confirm_dead: vec!["us".into(), "eu".into()], ..order("ap", "us") }),
            Ok(true)
        );
        assert_eq!(
            promotes(&survey, &FailoverOptions { confirm_dead: vec![], accept_divergence: true, ..order("ap", "us") }),
            Ok(true)
        );
    }
}
