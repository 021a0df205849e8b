//! Merges the regions' answers into one lag view. Pure.

use super::buckets::bucket_health;
use super::{CALL_DEADLINE, region_verdicts};
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::{Rank, Role, rfc3339};
use farshore_wire::health::Outage;
use farshore_wire::journal::{JournalState, JournalView};
use farshore_wire::primary;
use farshore_wire::roles::RegionRole;
use farshore_wire::view::{LagView, RegionLag};
use std::collections::BTreeMap;
use std::time::Duration;

/// A region whose figures are older counts as not heard. Well below the 30 s of law 28. Twice as long as a node may take to answer, because
/// the next poll of all regions begins after the slowest answer.
pub const HEARD_SECONDS_MAX: f64 = 2.0 * CALL_DEADLINE.as_secs() as f64;

/// The answer of one region's leader, and its age.
#[derive(Clone, Debug)]
pub struct LagAnswer {
    pub region: String,
    pub view: LagView,
    pub age: Duration,
}

impl LagAnswer {
    fn fresh(&self) -> bool {
        self.age.as_secs_f64() <= HEARD_SECONDS_MAX
    }

    fn by_primary(&self) -> bool {
        self.view.primary == self.region
    }

    fn weight(&self, topology: &Topology) -> (Rank, bool) {
        let cluster = topology.region(&self.view.primary).and_then(|region| region.cluster);
        primary::weight(self.view.failovers, self.view.epoch, cluster, self.by_primary())
    }
}

/// Merges the answers, and computes each region's verdict.
///
/// `outages` says by region why the last question has failed. That counts only for a cluster without a fresh answer, so that an election
/// raises no alarm in the console.
pub(super) fn merge_with_outages(
    topology: &Topology,
    volume: &str,
    answers: &[LagAnswer],
    outages: &BTreeMap<String, Outage>,
    now_us: u64,
) -> LagView {
    let mut view = merge(topology, volume, answers, now_us);
    let buckets: Vec<_> = view.regions.iter().map(|line| bucket_health(&line.region, &view.regions)).collect();
    for (line, bucket) in view.regions.iter_mut().zip(buckets) {
        line.bucket = bucket;
        line.buckets_seen.clear();
        let has_answered = answers.iter().any(|answer| answer.region == line.region && answer.fresh());
        let own = answers.iter().filter(|answer| answer.region == line.region).flat_map(|answer| &answer.view.regions);
        line.refusals =
            own.filter(|own| own.region == line.region).map(|own| own.refusals.clone()).next_back().unwrap_or_default();
        line.outage = outages.get(&line.region).filter(|_| !has_answered).cloned();
    }
    view.verdicts = region_verdicts(topology, &view);
    view
}

/// Uses the primary's answer if it is fresh, or else a mirror's, marked stale. A region's own line replaces an older one.
fn merge(topology: &Topology, volume: &str, answers: &[LagAnswer], now_us: u64) -> LagView {
    let base = answers.iter().max_by(|left, right| {
        let rank = |answer: &LagAnswer| (answer.fresh(), answer.weight(topology), !answer.view.stale);
        rank(left).cmp(&rank(right)).then(right.age.cmp(&left.age))
    });
    let Some(base) = base else {
        let regions = topology.regions().iter().map(empty_line).collect();
        let observed_at = rfc3339(now_us);
        return LagView {
            volume: volume.to_owned(),
            observer: "none".into(),
            observed_at,
            stale: true,
            regions,
            ..LagView::default()
        };
    };
    let stale = base.view.stale || !base.by_primary() || !base.fresh();
    // An old primary's entries may be no part of the present history.
    let of_epoch = answers.iter().filter(|answer| answer.weight(topology).0 == base.weight(topology).0);
    let lines = of_epoch.flat_map(|answer| &answer.view.regions).filter(|line| line.role != Role::Fenced);
    let committed = lines.filter_map(|line| line.committed).max();
    let is_of_the_past = |region: &RegionSpec| {
        answers.iter().any(|it| it.region == region.name && it.weight(topology).0 < base.weight(topology).0)
    };
    let merged = topology.regions().iter().map(|region| merge_line(region, base, answers, committed, is_of_the_past(region)));
    // While the primary does not answer, it may have entries that no other region knows of.
    let silence = base.view.regions.iter().find(|line| line.region == base.view.primary).and_then(|line| line.age_seconds);
    let regions = merged.map(|line| if stale { unheard(line, silence.unwrap_or(0.0)) } else { line }).collect();
    // A mirror answers with its own leader.
    let leader = base.view.leader.clone().filter(|_| !stale);
    let journals = base.view.journals.iter().map(|journal| journal_now(journal, base)).collect();
    LagView { stale, regions, leader, journals, ..base.view.clone() }
}

/// Adjusts a journal to the age of the answer that has it. An old answer does not show that the owner is still in contact.
fn journal_now(journal: &JournalView, answer: &LagAnswer) -> JournalView {
    let state = if answer.fresh() || journal.state.is_lost() { journal.state } else { JournalState::Unknown };
    let oldest_seconds = journal.oldest_seconds.map(|age| age + answer.age.as_secs_f64());
    JournalView { state, oldest_seconds, ..journal.clone() }
}

/// Adjusts a line to a primary that was last heard `silence` seconds ago: the region is behind by at least that much.
fn unheard(line: RegionLag, silence: f64) -> RegionLag {
    let at_least = |seconds: f64| seconds.max(silence);
    RegionLag {
        at_least: true,
        metadata_seconds_behind: line.metadata_seconds_behind.map(at_least),
        data_seconds_behind: line.data_seconds_behind.map(at_least),
        ..line
    }
}

/// The newer line about a region: that of `base`, or the region's own. `is_of_the_past`: its own answer is of an earlier epoch.
fn merge_line(
    region: &RegionSpec,
    base: &LagAnswer,
    answers: &[LagAnswer],
    committed: Option<u64>,
    is_of_the_past: bool,
) -> RegionLag {
    let line_of = |answer: &LagAnswer| {
        let line = answer.view.regions.iter().find(|line| line.region == region.name)?;
        Some(aged(line, answer.age))
    };
    let by_base = line_of(base);
    let by_itself = answers.iter().find(|answer| answer.region == region.name).and_then(line_of);
    let age = |line: &RegionLag| line.age_seconds.unwrap_or(f64::INFINITY);
    let mut line = match (by_base, by_itself) {
        // A mirror that has not heard of this epoch counts the entries of another history.
        (Some(base), Some(itself)) if is_of_the_past && itself.role == Role::Mirror && age(&itself) < age(&base) => RegionLag {
            role: itself.role,
            age_seconds: itself.age_seconds,
            diverged: itself.diverged,
            at_least: true,
            ..empty_line(region)
        },
        // A replaced primary that no longer answers is not a primary any more, and its last figures are of another history.
        (Some(_), Some(itself)) if is_of_the_past && itself.role == Role::Primary && age(&itself) > HEARD_SECONDS_MAX => {
            RegionLag { age_seconds: itself.age_seconds, at_least: true, ..empty_line(region) }
        }
        (Some(base), Some(itself)) if age(&itself) < age(&base) => itself,
        (Some(base), _) => base,
        (None, Some(itself)) => itself,
        (None, None) => return empty_line(region),
    };
    if region.name != base.view.primary && line.has_own_history() {
        (line.committed, line.entries_behind, line.recoverable) = (None, None, None);
        (line.metadata_seconds_behind, line.data_seconds_behind, line.recoverable_us) = (None, None, None);
    }
    line.committed = line.committed.and(committed);
    if let (Some(committed), Some(applied)) = (line.committed, line.mirror_applied) {
        line.entries_behind = Some(committed.saturating_sub(applied));
    }
    line
}

/// Adjusts a line that was received `by` ago: its age grows. Once the region counts as not heard, the seconds are a lower bound,
/// which grows too.
fn aged(line: &RegionLag, by: Duration) -> RegionLag {
    let by = by.as_secs_f64();
    let mut line = line.clone();
    line.age_seconds = line.age_seconds.map(|age| age + by);
    if by > HEARD_SECONDS_MAX {
        line.at_least = true;
        line.metadata_seconds_behind = line.metadata_seconds_behind.map(|seconds| seconds + by);
        line.data_seconds_behind = line.data_seconds_behind.map(|seconds| seconds + by);
    }
    line
}

fn empty_line(region: &RegionSpec) -> RegionLag {
    let role = if region.nodes.is_empty() { RegionRole::Data } else { RegionRole::Unknown };
    RegionLag { region: region.name.clone(), role, ..RegionLag::default() }
}
