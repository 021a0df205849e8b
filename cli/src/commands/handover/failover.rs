//! `farshore failover`: promotes a cluster without its primary (law 22). Writers wait for the promotion, so all slow work is done
//! afterwards.

use super::clusters::{Clusters, NEEDED, USUAL, step};
use super::export::Outputs;
use super::losses::{Losses, Reading};
use super::survey::Survey;
use super::{Common, preview, remark, spinner};
use crate::error::CliError;
use crate::output::{print, print_json, seconds};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use farshore_control::buckets::Buckets;
use farshore_types::topology::RegionSpec;
use farshore_types::{Lineage, Role};
use farshore_wire::handover::{At, Failover, HandoverCall, Standing};
use std::time::{Duration, Instant};

/// Longest wait for a promotion. Under a witness the old leases must run out first, and again for each new leader.
const PROMOTION_MAX: Duration = Duration::from_secs(120);

pub const HELP: &str = "\
Begin with --dry-run: it shows what each choice of --at loses. A failover cannot be undone. What it loses is listed by `farshore manifest`, \
and `farshore failback` brings the old region back. The command needs only the target's region, and can be repeated.";

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    order: Order,
    /// Only show both choices of --at; write no file
    #[arg(long)]
    dry_run: bool,
    /// How long another cluster may take to answer before it counts as silent; raise it on a far or full line
    #[arg(long, default_value = "1s", value_name = "DURATION", value_parser = crate::moment::duration)]
    patience: Duration,
    #[command(flatten)]
    outputs: Outputs,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Default, clap::Args)]
struct Order {
    /// The region that becomes the primary
    #[arg(long, value_name = "REGION")]
    to: String,
    /// `metadata` keeps the newest names, and files may lack blocks; `data` goes back to where the target has every block
    #[arg(long, value_parser = at_parser())]
    at: Option<At>,
    /// The old primary, or the target of its switchover, of which you know that it serves nobody; may be repeated
    #[arg(long, value_name = "REGION", conflicts_with = "accept_divergence")]
    confirm_dead: Vec<String>,
    /// Go on although the old primary may still take writes; they are lost, and listed in the manifest
    #[arg(long)]
    accept_divergence: bool,
    /// Promote a region that is behind another one, is fenced, or is the primary already
    #[arg(long)]
    force: bool,
}

fn at_parser() -> impl TypedValueParser<Value = At> {
    PossibleValuesParser::new(["metadata", "data"]).map(|word: String| if word == "data" { At::Data } else { At::Metadata })
}

pub async fn run(Args { order, dry_run, patience, outputs, common }: Args) -> Result<(), CliError> {
    let began = Instant::now();
    let clusters = Clusters::of(&common)?;
    let (volume, to, target) = (&clusters.volume, &order.to, clusters.region(&order.to)?);
    if dry_run {
        return preview::run(&clusters, target, order.force, patience.max(USUAL), common.json).await;
    }
    if order.confirm_dead.is_empty() && !order.accept_divergence {
        let mend = format!("the old primary may still take writes; see `farshore failover {volume} --to {to} --dry-run`");
        return Err(CliError::usage("a failover needs --confirm-dead REGION or --accept-divergence", mend));
    }
    let mut survey = clusters.survey(Some(target), patience).await?;
    let (from, at, changed) = (survey.primary(), continues_at(&survey, &order), promotes(&survey, &order)?);
    outputs.check()?;
    if changed {
        if order.at.is_some_and(|asked| asked != at) {
            remark(&format!("{to} is the primary, so it keeps all its entries in spite of --at data"));
        }
        survey.newest = promote(&clusters, target, Failover { at, above: survey.newest.rank() }).await?;
    }
    clusters.world.context.next_step();
    let (epoch, took) = (survey.epoch(), began.elapsed().as_secs_f64());
    let when = if changed { format!("after {}", seconds(took)) } else { "already".to_owned() };
    let done = format!("{to} is the primary of {volume} {when}, in epoch {epoch}");
    if common.json {
        remark(&done);
    } else {
        print(&format!("{done}\n"));
    }
    let afterwards = |error: CliError| CliError { what: format!("{done}; but {}", error.what), ..error };
    let buckets = Buckets::new(&clusters.world, &survey.record);
    // Reading also announces the new epoch to every cluster. If the old primary was just silent, the wait is short.
    let patience = if survey.leader(&from).is_some() { USUAL.max(patience) } else { patience };
    let losses =
        Losses::read(&clusters, &survey, &buckets, Reading { announces_lineage: true, patience }).await.map_err(afterwards)?;
    outputs.write(&losses, &buckets).await.map_err(afterwards)?;
    if common.json {
        print_json(&serde_json::json!({
            "volume": volume, "from": from, "to": to, "epoch": epoch, "at": at, "changed": changed, "seconds": took,
            "absent": losses.absent, "manifest": losses.summary(),
        }));
        return Ok(());
    }
    print(&format!(
        "{}{}{}next: farshore manifest show {volume}\n",
        losses.render(),
        losses.changes_table(),
        losses.absent_table()
    ));
    if from != *to {
        print(&format!("when {from} is back: farshore failback {volume} --to {from}\n"));
    }
    Ok(())
}

/// Returns the new lineage.
async fn promote(clusters: &Clusters, target: &RegionSpec, order: Failover) -> Result<Lineage, CliError> {
    let _progress = spinner(&format!("promoting {}", target.name));
    let unknown = |why: &str| {
        let what = format!("it is not known whether {} is the primary: {why}", target.name);
        CliError::failed(what, "see `farshore status`, and repeat the command")
    };
    let answer = clusters
        .ask_with_retry(target, &step(HandoverCall::Promote(order)), clusters.world.context.patience(PROMOTION_MAX))
        .await;
    answer.map_err(|error| if error.is_transient() { unknown(&error.to_string()) } else { error.into() })?;
    let promoted = clusters.watch(target, None, NEEDED, |now| now.newest.rank() > order.above).await;
    let promoted = promoted.filter(|now| now.role.is_primary());
    promoted.map(|now| now.newest).ok_or_else(|| unknown("it was promoted, and does not answer as the primary any more"))
}

/// The primary is never rewound: a repeated command would undo what was written since the first one.
fn continues_at(survey: &Survey, order: &Order) -> At {
    order.at.filter(|_| survey.primary() != order.to).unwrap_or(At::Metadata)
}

/// Whether the order starts an epoch, or why it is refused.
fn promotes(survey: &Survey, order: &Order) -> Result<bool, CliError> {
    let (volume, to) = (&survey.record.name, &order.to);
    let (target, is_primary) = (survey.needed(to)?, survey.primary() == *to);
    if is_primary && target.role == Role::Primary {
        if target.halted && !order.force {
            let mend = "promote a mirror, or add --force to keep the history of this copy; see runbooks/older-copy.md";
            return Err(CliError::failed(format!("{to} runs on an older copy of its disks, and does not serve"), mend));
        }
        // Voters that have promised a bid that lost give no lease until the primary outbids it (decision 0090).
        // Only the primary knows what the witness has promised.
        let is_outbid = target.leader.as_ref().is_some_and(|leader| leader.outbid);
        return Ok(order.force
            || is_outbid
            || survey.standings().any(|voter| !voter.promised.allows(survey.newest.rank().failovers)));
    }
    let compare = format!("`farshore failover {volume} --to {to} --dry-run` shows both choices of --at");
    if order.at.is_none() && !is_primary {
        return Err(CliError::usage("a failover needs --at metadata or --at data", compare));
    }
    let rivals = rivals(survey, to);
    for dead in &order.confirm_dead {
        if !rivals.contains(dead) {
            let what = format!("--confirm-dead {dead}: the region that must be dead is {}", rivals.join(" or "));
            return Err(CliError::failed(what, format!("the primary is {}; see `farshore status`", survey.primary())));
        }
        // A primary that has halted answers, and serves nobody.
        if survey.is_alive(dead) && !survey.leader(dead).is_some_and(|standing| standing.halted) {
            let mend =
                format!("`farshore switchover {volume} --to {to}` loses nothing; --accept-divergence fails over all the same");
            return Err(CliError::failed(format!("--confirm-dead {dead}: it is not dead, most of its nodes answer"), mend));
        }
    }
    let unnamed = rivals.iter().find(|rival| !survey.is_alive(rival) && !order.confirm_dead.contains(rival));
    if let Some(rival) = unnamed.filter(|_| !order.accept_divergence) {
        let mend = format!("add --confirm-dead {rival} if it serves nobody, or use --accept-divergence instead");
        return Err(CliError::usage(format!("{rival} is silent too, and may be the primary after the switchover"), mend));
    }
    match objection(survey, target, continues_at(survey, order), order.force) {
        Some(why) => Err(CliError::failed(format!("{to} is not promoted: {why}"), compare)),
        None => Ok(true),
    }
}

/// The other regions that may be writing: the primary, and the target of its switchover.
pub fn rivals(survey: &Survey, to: &str) -> Vec<String> {
    std::iter::once(survey.primary()).chain(survey.decider()).filter(|region| region != to).collect()
}

/// Returns the reason, if any, why the target must not be promoted with these options.
pub fn objection(survey: &Survey, target: &Standing, at: At, force: bool) -> Option<String> {
    if at == At::Data && target.cluster == survey.newest.head_id().cluster {
        return Some("it is the primary, which keeps all its entries".to_owned());
    }
    let Some(kept) = target.keeps(&survey.newest, at) else {
        return Some(target.obstacle().unwrap_or("it knows no state whose blocks are all in its bucket").to_owned());
    };
    if force {
        return None;
    }
    if survey.fences(target) {
        let primary = survey.primary();
        return Some(format!("it is fenced, and all that {primary} wrote would be lost; use `farshore failback`, or --force"));
    }
    let others: Vec<Standing> = survey.standings().cloned().collect();
    let ahead = target.is_behind(&others, &survey.newest, at)?;
    let (name, more) = (survey.name(ahead.cluster), ahead.keeps(&survey.newest, at)?.0 - kept.0);
    let more = farshore_types::counted(more, "entry");
    Some(format!("it is behind {name}, which would keep {more} more; use --to {name}, or --force"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{ClusterId, Epoch, EpochId, Freeze, LogIndex};

    fn order(to: &str, dead: &str) -> Order {
        Order { to: to.into(), at: Some(At::Metadata), confirm_dead: vec![dead.into()], ..Order::default() }
    }

    fn refusal(survey: &Survey, order: &Order) -> String {
        promotes(survey, order).unwrap_err().to_string()
    }

    #[test]
    fn only_a_primary_that_does_not_answer_is_confirmed_dead() {
        let (alive, dead) = (Survey::sample([Some(12), Some(9), None]), Survey::sample([None, Some(9), None]));
        assert_eq!(promotes(&dead, &order("eu", "us")), Ok(true));
        assert_eq!(promotes(&dead, &Order { at: None, ..order("eu", "us") }).unwrap_err().exit, 2);
        assert!(refusal(&dead, &order("eu", "ap")).contains("must be dead is us"));
        assert!(refusal(&alive, &Order { force: true, ..order("eu", "us") }).contains("switchover demo --to eu"));
        assert_eq!(promotes(&alive, &Order { confirm_dead: vec![], accept_divergence: true, ..order("eu", "us") }), Ok(true));
    }

    #[test]
    fn law_22_a_target_that_is_behind_or_fenced_needs_force() {
        let survey = Survey::sample([None, Some(9), Some(12)]);
        assert!(refusal(&survey, &order("eu", "us")).contains("behind ap, which would keep 3"));
        assert_eq!(promotes(&survey, &Order { force: true, ..order("eu", "us") }), Ok(true));
        assert_eq!(promotes(&survey, &Order { at: Some(At::Data), ..order("eu", "us") }), Ok(true));
        let mut survey = Survey::sample([Some(12), None, None]);
        let id = EpochId { number: 2, cluster: ClusterId(1) };
        survey.newest.0.push(Epoch { id, start: LogIndex(9), failovers: 1, ..Epoch::default() });
        assert!(refusal(&survey, &order("us", "eu")).contains("fenced"));
    }

    #[test]
    fn the_primary_itself_is_promoted_only_if_it_is_outbid_or_frozen() {
        let running = Survey::sample([Some(9), None, Some(9)]);
        let again = Order { at: None, ..order("us", "eu") };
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
    fn the_primary_is_never_rewound() {
        let mut survey = Survey::sample([Some(9), None, Some(9)]);
        let data = |to: &str| Order { at: Some(At::Data), force: true, ..order(to, "eu") };
        assert_eq!(["us", "ap"].map(|to| continues_at(&survey, &data(to))), [At::Metadata, At::Data]);
        let primary = survey.regions[0].standing.as_mut().unwrap();
        (primary.role, primary.frozen) = (Role::Frozen, Some(Freeze { to: ClusterId(1), allow_behind: false }));
        assert_eq!((promotes(&survey, &data("us")), continues_at(&survey, &data("us"))), (Ok(true), At::Metadata));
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
        assert_eq!(promotes(&survey, &Order { confirm_dead: vec!["us".into(), "eu".into()], ..order("ap", "us") }), Ok(true));
        assert_eq!(promotes(&survey, &Order { confirm_dead: vec![], accept_divergence: true, ..order("ap", "us") }), Ok(true));
    }
}
