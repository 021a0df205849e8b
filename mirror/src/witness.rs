//! `fencing = "witness"`: at most one epoch acknowledges at any time (decision 0090).
//!
//! The voters are the clusters of the topology and one object in a third bucket. A primary answers only while it has leases from a majority.
//! A cluster that is to take over first gets promises from a majority to give no more of those leases, and then waits until the last
//! ones have run out. Any two majorities share a voter.

use crate::clusters::{ANSWER, Clusters, hears_primary, running};
use farshore_primary::handover::history::{Evidence, Mark, contradicts};
use farshore_primary::handover::{LEASE_US, OUTBID, steps};
use farshore_primary::{Node, Stopped};
use farshore_types::topology::AutomaticFailover;
use farshore_types::{ClusterId, LocalTime, LogIndex, Role};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::handover::{At, Ballot, Failover, HandoverCall, Standing};
use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all, select_all};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long a candidate waits for old leases to expire. Allows for clock rates that differ by an eighth.
const RUN_OUT: Duration = Duration::from_micros(LEASE_US + LEASE_US / 8);
/// Microseconds between two renewals, or two checks by a mirror. Google allows one write of an object in a second.
const RENEW_US: u64 = 2_000_000;
const _: () = assert!(RENEW_US + (ANSWER.as_micros() as u64) < LEASE_US, "a voter that hangs ends no lease");
/// Replaces [`RENEW_US`] while the primary has no lease.
const RETRY_US: u64 = 500_000;
/// With several zones, a cluster leaves the takeover to a better one for so many microseconds. That one may lack a zone, which its
/// standing does not show. The time allows for its wait for the zones, and for its campaign.
const DEFER_US: u64 = 40_000_000;
const ROUND: Duration = Duration::from_millis(100);
/// Most attempts at a compare-and-swap that loses to other writers.
const SWAPS_MAX: usize = 4;
/// Format of the witness object.
const FORMAT: u32 = 1;

/// The witness object. The program provides it, since this crate does not depend on buckets. Errors are sentences for an operator.
pub trait Witness: std::fmt::Debug + Send + Sync {
    /// Returns the object's bytes; `None` if it does not exist.
    fn read(&self) -> BoxFuture<'_, Result<Option<Vec<u8>>, String>>;
    /// Replaces the object atomically if its bytes are still `old`. Returns whether it was replaced.
    fn swap(&self, old: Option<Vec<u8>>, new: Vec<u8>) -> BoxFuture<'_, Result<bool, String>>;
}

#[derive(Clone, Debug)]
pub struct WitnessConfig {
    pub object: Arc<dyn Witness>,
    pub automatic: AutomaticFailover,
    /// Where an automatic failover continues the history.
    pub at: At,
}

/// The witness object's content, as JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    farshore_witness: u32,
    promised: Ballot,
    /// Each swap increments this counter, so a mirror can see that the primary is alive.
    counter: u64,
    /// The primary's last entry at its last renewal. An older copy of its disks lacks that entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reached: Option<Mark>,
}

/// The mark that the witness keeps from now on. Only a primary moves it, and only along the history that it names.
fn advanced(node: &Node, old: Option<Mark>) -> Option<Mark> {
    let own = node.state.read(|kv| {
        let (header, cluster) = (farshore_meta::header(kv)?, node.config.cluster);
        let own = Mark { rank: header.lineage.rank(), index: header.index, chain: Some(header.chain) };
        let continues = match &old {
            Some(old) => old.rank <= own.rank && !contradicts(kv, cluster, old, Evidence::Witness)?,
            None => true,
        };
        Ok((continues && farshore_primary::role(kv, cluster)? == Role::Primary).then_some(own))
    });
    own.ok().flatten().or(old)
}

impl WitnessConfig {
    /// Reads the record, and stores it with the promise that `change` returns, if any. Returns the record as it is afterwards.
    async fn update(&self, node: &Node, change: impl Fn(Ballot) -> Option<Ballot>) -> Result<Record, String> {
        let swapping = async {
            for _ in 0..SWAPS_MAX {
                let old = self.object.read().await?;
                let parse = |bytes: &[u8]| serde_json::from_slice(bytes).ok().filter(|it: &Record| it.farshore_witness == FORMAT);
                let record = old
                    .as_deref()
                    .map_or(Some(Record::default()), parse)
                    .ok_or("its object is damaged, or of a newer version")?;
                let Some(promised) = change(record.promised) else { return Ok(record) };
                let (counter, reached) = (record.counter.wrapping_add(1), advanced(node, record.reached));
                let new = Record { farshore_witness: FORMAT, promised, counter, reached };
                if self.object.swap(old, serde_json::to_vec(&new).expect("numbers always serialise")).await? {
                    return Ok(new);
                }
            }
            Err("others keep changing its object".to_owned())
        };
        node.host.timeout(ANSWER, swapping).await.unwrap_or_else(|| Err(NO_ANSWER.to_owned()))
    }
}

const STANDING: HandoverCall = HandoverCall::Standing { heard: None };
const NO_ANSWER: &str = "no answer";

/// The clusters that vote, and how many of them and the witness are a majority.
fn voters(node: &Node, clusters: &Clusters) -> (Vec<ClusterId>, usize) {
    let all: Vec<_> = clusters.config.others.iter().map(|(cluster, _)| *cluster).chain([node.config.cluster]).collect();
    let with_witness = all.len() + 1;
    (all, with_witness / 2 + 1)
}

/// The ballots that voters have promised; with a bid, only the promises for that bid. Once there is a majority, no other voter is waited for.
async fn promises(node: &Node, clusters: &Clusters, witness: &WitnessConfig, bid: Option<Ballot>) -> Vec<Ballot> {
    let (call, (voters, majority)) = (bid.map_or(STANDING, HandoverCall::Vote), voters(node, clusters));
    let mut open =
        vec![witness.update(node, |promised| Some(promised.after(bid?))).map(|record| Some(record.ok()?.promised)).boxed()];
    for cluster in voters {
        open.push(clusters.standing(node, cluster, call.clone()).map(|standing| Some(standing?.promised)).boxed());
    }
    let mut promises = vec![];
    while !open.is_empty() && promises.len() < majority {
        let (promised, _, rest) = select_all(open).await;
        promises.extend(promised.filter(|promised| bid.is_none_or(|bid| bid == *promised)));
        open = rest;
    }
    promises
}

/// Returns the count of failovers with which this cluster may start an epoch now, above `known`, or why it may not.
pub(crate) async fn campaign(node: &Node, clusters: &Clusters, known: u32) -> Result<u32, String> {
    let Some(witness) = &clusters.config.witness else { return Ok(known.saturating_add(1)) };
    let majority = voters(node, clusters).1;
    let too_few = |count| Err(format!("it needs the votes of {majority} of the clusters and the witness, and gets {count}"));
    // A bid that cannot win would still cost the primary the leases of the voters that receive the bid.
    let before = promises(node, clusters, witness, None).await;
    if before.len() < majority {
        return too_few(before.len());
    }
    let highest = before.iter().map(|promised| promised.failovers).fold(known, u32::max);
    let bid = Ballot { failovers: highest.saturating_add(1), cluster: node.config.cluster };
    let votes = promises(node, clusters, witness, Some(bid)).await.len();
    if votes < majority {
        return too_few(votes);
    }
    node.host.sleep(RUN_OUT).await;
    Ok(bid.failovers)
}

/// The task's state between rounds.
#[derive(Default)]
struct Watch {
    /// When the next round is due, unless the cluster's role or count of failovers changes first.
    due: Option<(LocalTime, Role, u32)>,
    /// The witness's counter, and since when this node has seen it.
    counter: Option<(u64, LocalTime)>,
    /// Since when this cluster could have taken over in every round.
    vacant_since: Option<LocalTime>,
}

pub(crate) async fn run(node: Weak<Node>, clusters: Arc<Clusters>) {
    let Some(witness) = &clusters.config.witness else { return };
    let mut watch = Watch::default();
    while let Some(node) = running(&node) {
        if !node.consensus.is_leader() {
            watch.vacant_since = None;
        } else if round(&node, &clusters, witness, &mut watch).await.is_err() {
            return;
        }
        let pause = node.host.sleep(ROUND);
        drop(node);
        pause.await;
    }
}

/// The facts that decide whether this cluster is a candidate.
#[derive(Clone, Copy, Debug)]
struct Candidacy {
    role: Role,
    /// The cluster is the primary, and its gate is closed.
    is_closed: bool,
    /// The cluster is a mirror, and hears no primary.
    is_unheard: bool,
    /// A promotion is under way already.
    is_promoted: bool,
}

/// A cluster's step if the voters say that no primary renews its leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IfVacant {
    /// The cluster does not ask the voters.
    Nothing,
    /// The cluster only says that it would take over.
    Notify,
    TakeOver,
}

/// The notice of a mirror that hears no primary, and that cannot take over at the point which the topology names (law 28).
fn cannot_take_over(plan: IfVacant, at: At, recoverable: Option<LogIndex>, (volume, region): (&str, &str)) -> Option<String> {
    (plan != IfVacant::Nothing && at == At::Data && recoverable.is_none()).then(|| {
        format!(
            "hears no primary and cannot take over, because automatic_failover_at is \"data\" and it has no `recoverable`; \
             if the primary is lost: `farshore failover {volume} --to {region} --at metadata --confirm-dead REGION`"
        )
    })
}

fn if_vacant(own: Candidacy, automatic: AutomaticFailover) -> IfVacant {
    // A primary is a candidate too: its switchover's target may be lost. An outbid primary still gives itself leases, so it takes over
    // only if a majority without it is idle. Otherwise it could outbid a winner that is still waiting out the old leases.
    let is_candidate = own.is_closed || own.role == Role::Frozen || own.is_unheard;
    if !is_candidate || own.is_promoted {
        return IfVacant::Nothing;
    }
    match automatic {
        AutomaticFailover::Off => IfVacant::Nothing,
        AutomaticFailover::DryRun => IfVacant::Notify,
        AutomaticFailover::On => IfVacant::TakeOver,
    }
}

async fn round(node: &Node, clusters: &Clusters, witness: &WitnessConfig, watch: &mut Watch) -> Result<(), Stopped> {
    let now = node.host.boot_us();
    let here = node.state.read(|kv| node.observations.zones.standing_with_refusals(kv, node.config.cluster, now))?;
    let rank = here.newest.rank();
    if watch.due.is_some_and(|(due, role, failovers)| now < due && (role, failovers) == (here.role, rank.failovers)) {
        return Ok(());
    }
    let mut notice = if here.role == Role::Primary { renew(node, clusters, witness, rank.failovers).await? } else { None };
    // A primary that has halted keeps its leases and is no candidate, because an operator must choose between the two histories.
    let may_serve = here.role == Role::Primary && !node.has_halted()?;
    let is_closed = may_serve && node.observations.handover().gate.closed(node.host.boot_us(), rank).is_some();
    watch.due = Some((now + if is_closed { RETRY_US } else { RENEW_US }, here.role, rank.failovers));
    let is_unheard = here.role == Role::Mirror && !hears_primary(node);
    let is_promoted = node.observations.handover().promotion.is_some();
    let plan = if_vacant(Candidacy { role: here.role, is_closed, is_unheard, is_promoted }, witness.automatic);
    let (at, names) = (steps::automatic_at(witness.at, &here), (node.config.volume.as_str(), node.config.region.as_str()));
    notice = notice.or_else(|| cannot_take_over(plan, at, here.recoverable, names));
    if plan == IfVacant::Nothing {
        watch.vacant_since = None;
    } else if is_vacant(node, clusters, witness, &here, watch).await {
        if plan == IfVacant::TakeOver {
            tracing::warn!("no primary has renewed its leases: this cluster takes over");
            node.observations.handover().promotion.get_or_insert(Failover { at, above: rank });
        } else {
            notice = Some("would take over now, if automatic_failover were \"on\"".to_owned());
        }
    }
    let before = std::mem::replace(&mut node.observations.handover().witness_notice, notice.clone());
    if let Some(notice) = notice.filter(|_| before.is_none()) {
        tracing::warn!("this cluster {notice}");
    }
    Ok(())
}

/// Asks all voters for a lease, and opens the gate as soon as a majority has given one. Returns a notice if any voter gave none.
async fn renew(node: &Node, clusters: &Clusters, witness: &WitnessConfig, failovers: u32) -> Result<Option<String>, Stopped> {
    let (asked, (voters, majority)) = (node.host.boot_us(), voters(node, clusters));
    let volume = node.state.read(farshore_meta::volume)?;
    let mut open = vec![];
    for cluster in voters {
        let name =
            volume.as_ref().and_then(|volume| volume.region_of(cluster)).map(|region| region.name.clone()).unwrap_or_default();
        let answer = clusters.ask(node, cluster, HandoverCall::Lease { failovers }, |answer| match answer {
            AdminAnswer::Done => Some(Ok(())),
            AdminAnswer::Failed { message } => Some(Err(message)),
            _ => None,
        });
        open.push(async move { (name, answer.await.unwrap_or_else(|| Err(NO_ANSWER.to_owned()))) }.boxed());
    }
    let of_witness = async {
        let record = witness.update(node, |promised| promised.allows(failovers).then_some(promised)).await?;
        if let Some(mark) = record.reached {
            node.check_mark(mark, Evidence::Witness).await.map_err(|error| error.to_string())?;
        }
        if record.promised.allows(failovers) { Ok(()) } else { Err(OUTBID.to_owned()) }
    };
    open.push(async { ("the witness".to_owned(), of_witness.await) }.boxed());
    let (mut given, mut refusals, mut outbid) = (0, vec![], false);
    while !open.is_empty() {
        let ((voter, answer), _, rest) = select_all(open).await;
        outbid |= answer.as_ref().is_err_and(|why| why == OUTBID);
        match answer {
            Ok(()) => given += 1,
            Err(why) => refusals.push(format!("{voter} ({why})")),
        }
        if given >= majority {
            node.observations.handover().gate.leased(failovers, asked);
        }
        open = rest;
    }
    node.observations.handover().outbid = outbid;
    Ok((!refusals.is_empty()).then(|| format!("gets no lease from {}", refusals.join(", "))))
}

/// Asks all voters whether this cluster should take over.
async fn is_vacant(node: &Node, clusters: &Clusters, witness: &WitnessConfig, here: &Standing, watch: &mut Watch) -> bool {
    let asked = node.host.boot_us();
    let standings = voters(node, clusters).0.into_iter().map(|cluster| clusters.standing(node, cluster, STANDING));
    let (standings, record) = join(join_all(standings), witness.update(node, |_| None)).await;
    let (standings, record): (Vec<Standing>, _) = (standings.into_iter().flatten().collect(), record.ok());
    let now = node.host.boot_us();
    watch.counter =
        record.map(|record| watch.counter.filter(|(seen, _)| *seen == record.counter).unwrap_or((record.counter, now)));
    let is_witness_idle = watch.counter.is_some_and(|(_, since)| asked >= since + LEASE_US);
    let majority = voters(node, clusters).1;
    let could = steps::could_take_over(witness.at, here, &standings, is_witness_idle, majority);
    watch.vacant_since = could.then_some(watch.vacant_since.unwrap_or(now));
    let is_overdue = watch.vacant_since.is_some_and(|since| now >= since + DEFER_US);
    (is_overdue && node.state.header().is_ok_and(|header| header.zones.is_some()))
        || steps::is_vacant_at(witness.at, here, &standings, is_witness_idle, majority)
}

#[cfg(test)]
mod tests {
    use super::{At, AutomaticFailover, Candidacy, IfVacant, LogIndex, Role, cannot_take_over, if_vacant};

    #[test]
    fn law_28_a_candidate_at_data_without_a_recoverable_says_why_it_stays_a_mirror() {
        let notice = |plan, at, recoverable| cannot_take_over(plan, at, recoverable, ("demo", "eu"));
        for plan in [IfVacant::Notify, IfVacant::TakeOver] {
            assert!(notice(plan, At::Data, None).unwrap().contains("`farshore failover demo --to eu --at metadata"));
            assert_eq!([notice(plan, At::Data, Some(LogIndex(7))), notice(plan, At::Metadata, None)], [None, None]);
        }
        assert_eq!(notice(IfVacant::Nothing, At::Data, None), None);
    }

    #[test]
    fn only_a_candidate_without_a_promotion_takes_over_and_only_if_the_topology_allows_it() {
        let calm = |role| Candidacy { role, is_closed: false, is_unheard: false, is_promoted: false };
        for (own, is_candidate) in [
            (calm(Role::Primary), false),
            (Candidacy { is_closed: true, ..calm(Role::Primary) }, true),
            (calm(Role::Mirror), false),
            (Candidacy { is_unheard: true, ..calm(Role::Mirror) }, true),
            (calm(Role::Frozen), true),
            (calm(Role::Fenced), false),
            (calm(Role::Unassigned), false),
        ] {
            for (automatic, plan) in [
                (AutomaticFailover::Off, IfVacant::Nothing),
                (AutomaticFailover::DryRun, IfVacant::Notify),
                (AutomaticFailover::On, IfVacant::TakeOver),
            ] {
                assert_eq!(if_vacant(own, automatic), if is_candidate { plan } else { IfVacant::Nothing }, "{own:?}");
                assert_eq!(if_vacant(Candidacy { is_promoted: true, ..own }, automatic), IfVacant::Nothing, "{own:?}");
            }
        }
    }
}
