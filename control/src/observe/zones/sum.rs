//! Adds a further zone's answer to that of zone 0. Pure.
//!
//! Indexes stay those of zone 0, whose watermarks cover all zones in a region with a cluster (law 42). Amounts are added, and of ages the
//! greatest counts. A figure that one zone does not know is unknown. Clients report on their buckets to every zone alike, so those reports
//! are not added.

use crate::caller::Member;
use crate::observe::RegionProbe;
use farshore_types::Role;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminError, unexpected};
use farshore_wire::journal::{JOURNALS_SHOWN, JournalView};
use farshore_wire::parts::Parts;
use farshore_wire::roles::RegionRole;
use farshore_wire::scrub::ScrubView;
use farshore_wire::view::{
    FullSyncView, LagView, LedgerView, OwedBlock, RegionFigures, RegionLag, ReplicationView, SessionView, WorkerView,
};
use std::collections::BTreeMap;

pub(super) fn add(all: &mut AdminAnswer, zone: ZoneId, answer: AdminAnswer) -> Result<(), AdminError> {
    match (all, answer) {
        (AdminAnswer::Lag(all), AdminAnswer::Lag(view)) => add_lag(all, zone, view),
        (AdminAnswer::Replication(all), AdminAnswer::Replication(view)) => add_replication(all, view),
        (AdminAnswer::Sessions { sessions: all }, AdminAnswer::Sessions { sessions }) => add_sessions(all, sessions),
        (AdminAnswer::Sample { blocks: all }, AdminAnswer::Sample { blocks }) => all.extend(blocks),
        (AdminAnswer::Blocks { blocks: all, more: has_more }, AdminAnswer::Blocks { blocks, more }) => {
            all.extend(blocks);
            *has_more |= more;
        }
        (_, other) => return Err(unexpected(&other)),
    }
    Ok(())
}

/// Most blocks in the sample of all zones. Each costs a request to the bucket.
const SAMPLE_MAX: usize = 256;

/// Orders and bounds the lists, when all zones of the cluster in the region `keeper` are added.
///
/// The zones share no watermark for a region that has only a bucket. While it lacks blocks it has no index, but only the time of the
/// zone that is furthest behind.
pub(super) fn finish(all: &mut AdminAnswer, call: &AdminCall, keeper: &str, now_us: u64) {
    let bound = |blocks: &mut Vec<OwedBlock>, more: &mut bool, limit: u32| {
        *more |= blocks.len() > limit as usize;
        blocks.truncate(limit as usize);
    };
    match (all, call) {
        (AdminAnswer::Lag(view), _) => {
            for line in view.regions.iter_mut().filter(|line| line.role == RegionRole::Data && line.blocks_behind != Some(0)) {
                let since = line.data_seconds_behind.map(|seconds| now_us.saturating_sub((seconds * 1e6) as u64));
                (line.recoverable_us, line.data_synced) = (line.recoverable.take().and(since), None);
            }
            let age = |journal: &JournalView| journal.oldest_seconds.unwrap_or(0.0);
            view.journals
                .sort_by(|one, other| other.state.is_lost().cmp(&one.state.is_lost()).then(age(other).total_cmp(&age(one))));
            view.more_journals += view.journals.len().saturating_sub(JOURNALS_SHOWN) as u64;
            view.journals.truncate(JOURNALS_SHOWN);
            view.quotas.sort_by(|one, other| other.fullness().total_cmp(&one.fullness()));
        }
        (
            AdminAnswer::Replication(ReplicationView { region, figures, owed, more, .. }),
            AdminCall::ReplicationStatus { limit, .. },
        ) => {
            bound(owed, more, *limit);
            if region != keeper && figures.blocks_behind > 0 {
                (figures.recoverable_us, figures.data_synced) = (figures.recoverable.take().and(figures.oldest_owed_us), None);
            }
        }
        (AdminAnswer::Blocks { blocks, more }, AdminCall::ReplicationFailing { limit, .. }) => bound(blocks, more, *limit),
        (AdminAnswer::Sample { blocks }, _) => {
            *blocks = blocks.iter().copied().step_by(blocks.len().div_ceil(SAMPLE_MAX).max(1)).collect();
        }
        _ => {}
    }
}

/// Combines a figure that each zone must know.
fn both<T>(all: &mut Option<T>, own: Option<T>, combine: fn(T, T) -> T) {
    *all = all.take().zip(own).map(|(all, own)| combine(all, own));
}

/// Combines a figure that a zone has only at times.
fn either<T>(all: &mut Option<T>, own: Option<T>, combine: fn(T, T) -> T) {
    *all = all.take().into_iter().chain(own).reduce(combine);
}

fn by_name<T: Copy>(all: &mut BTreeMap<String, T>, own: BTreeMap<String, T>, combine: fn(T, T) -> T) {
    for (name, figure) in own {
        all.entry(name).and_modify(|all| *all = combine(*all, figure)).or_insert(figure);
    }
}

fn add_parts(all: &mut Parts, own: Parts) {
    by_name(all, own, f64::max);
}

fn add_lag(all: &mut LagView, zone: ZoneId, view: LagView) {
    let is_late = (view.failovers, view.epoch) < (all.failovers, all.epoch);
    for line in &mut all.regions {
        let mut own = view.regions.iter().find(|own| own.region == line.region).cloned().unwrap_or_default();
        if line.role == Role::Primary && line.region == all.observer && line.closed.is_none() {
            let late = is_late.then(|| format!("zone {zone} has not started epoch {} yet", all.epoch));
            line.closed = late.or(own.closed.take().map(|why| format!("in zone {zone} {why}")));
        }
        add_line(line, own);
    }
    all.journals.extend(view.journals);
    all.more_journals += view.more_journals;
    all.quotas.extend(view.quotas);
    all.has_imports |= view.has_imports;
}

fn add_line(all: &mut RegionLag, own: RegionLag) {
    both(&mut all.blocks_behind, own.blocks_behind, u64::saturating_add);
    both(&mut all.bytes_behind, own.bytes_behind, u64::saturating_add);
    both(&mut all.failing_blocks, own.failing_blocks, u64::saturating_add);
    both(&mut all.damaged_blocks, own.damaged_blocks, u64::saturating_add);
    both(&mut all.written_off_blocks, own.written_off_blocks, u64::saturating_add);
    both(&mut all.verified_us, own.verified_us, u64::min);
    both(&mut all.data_seconds_behind, own.data_seconds_behind, f64::max);
    both(&mut all.age_seconds, own.age_seconds, f64::max);
    all.pause = all.pause.take().or(own.pause);
    all.copy = all.copy.take().or(own.copy);
    either(&mut all.catch_up, own.catch_up, |one, other| if other.seconds_left > one.seconds_left { other } else { one });
    by_name(&mut all.failing, own.failing, u64::saturating_add);
    add_parts(&mut all.stopped, own.stopped);
    all.at_least |= own.at_least;
    all.diverged |= own.diverged;
    if all.role == RegionRole::Data && own.recoverable.is_none() {
        (all.recoverable, all.recoverable_us) = (None, None);
    }
}

/// A worker has another session in each zone, and that of zone 0 stands for all.
fn add_sessions(all: &mut Vec<SessionView>, sessions: Vec<SessionView>) {
    let places: BTreeMap<String, usize> = all.iter().map(|session| session.id.clone()).zip(0..).collect();
    for own in sessions.into_iter().filter(|session| session.kind != "worker") {
        let Some(known) = places.get(&own.id).map(|at| &mut all[*at]) else {
            all.push(own);
            continue;
        };
        known.locks.extend(own.locks);
        known.more_locks |= own.more_locks;
        if let Some((all, own)) = known.activity.as_mut().zip(own.activity) {
            all.count(own);
        }
    }
}

fn add_replication(all: &mut ReplicationView, own: ReplicationView) {
    if all.state == "running" || own.figures.paused {
        all.state = own.state;
    }
    // Indexes of different zones cannot be compared, so the zone with the oldest block comes first.
    let is_older = own.figures.oldest_owed_us < all.figures.oldest_owed_us;
    let at = if is_older { 0 } else { all.owed.len() };
    all.owed.splice(at..at, own.owed);
    all.more |= own.more;
    add_figures(&mut all.figures, own.figures);
    own.workers.into_iter().for_each(|worker| add_worker(&mut all.workers, worker));
    add_full_sync(&mut all.full_sync, own.full_sync);
    both(&mut all.scrub, own.scrub, scrub_sum);
    both(&mut all.ledger, own.ledger, ledger_sum);
}

fn add_figures(all: &mut RegionFigures, own: RegionFigures) {
    match (all.blocks_behind, own.blocks_behind) {
        (_, 0) => {}
        (0, _) => all.copy_seconds_left = own.copy_seconds_left,
        _ => both(&mut all.copy_seconds_left, own.copy_seconds_left, u64::max),
    }
    all.blocks_behind += own.blocks_behind;
    all.bytes_behind += own.bytes_behind;
    all.blocks_failing += own.blocks_failing;
    all.blocks_damaged += own.blocks_damaged;
    all.blocks_unverified += own.blocks_unverified;
    all.blocks_written_off += own.blocks_written_off;
    all.copied_blocks_total += own.copied_blocks_total;
    all.copied_bytes_total += own.copied_bytes_total;
    all.fallback_blocks_total += own.fallback_blocks_total;
    all.deletions_held += own.deletions_held;
    all.history_pending |= own.history_pending;
    all.paused |= own.paused;
    all.diverged |= own.diverged;
    all.workers = all.workers.min(own.workers);
    all.oldest_owed_index.take_if(|_| own.oldest_owed_index.is_some());
    either(&mut all.oldest_owed_us, own.oldest_owed_us, u64::min);
    either(&mut all.copy_bytes_per_second, own.copy_bytes_per_second, u64::saturating_add);
    either(&mut all.full_sync_next_in_seconds, own.full_sync_next_in_seconds, u64::min);
    all.pause = all.pause.take().or(own.pause);
    both(&mut all.full_sync_last_us, own.full_sync_last_us, u64::min);
    both(&mut all.verified_us, own.verified_us, u64::min);
    by_name(&mut all.failing, own.failing, u64::saturating_add);
    add_parts(&mut all.stopped, own.stopped);
    if own.recoverable.is_none() {
        (all.recoverable, all.recoverable_us) = (None, None);
    }
}

fn add_worker(all: &mut Vec<WorkerView>, own: WorkerView) {
    let is_same =
        |it: &&mut WorkerView| (&it.host, it.pid, &it.region, &it.mount) == (&own.host, own.pid, &own.region, &own.mount);
    let Some(known) = all.iter_mut().find(is_same) else { return all.push(own) };
    known.leases += own.leases;
    known.done += own.done;
    known.rejected += own.rejected;
    known.done_bytes += own.done_bytes;
    if own.state == "active" {
        known.state = own.state;
    }
}

fn ledger_sum(mut all: LedgerView, own: LedgerView) -> LedgerView {
    for (class, amount) in own.classes {
        let sum = all.classes.entry(class).or_default();
        (sum.blocks, sum.bytes) = (sum.blocks + amount.blocks, sum.bytes + amount.bytes);
    }
    all.owed_bytes_total += own.owed_bytes_total;
    all.copied_bytes_total += own.copied_bytes_total;
    all.rejected_completions_total += own.rejected_completions_total;
    all.expired_leases_total += own.expired_leases_total;
    all.deletion_held_bytes += own.deletion_held_bytes;
    all.deletion_held_by = all.deletion_held_by.or(own.deletion_held_by);
    if own.workers.get("active") > all.workers.get("active") {
        all.workers = own.workers;
    }
    add_parts(&mut all.parts, own.parts);
    all
}

/// A bucket is verified when the blocks of each zone are.
pub(crate) fn scrub_sum(mut all: ScrubView, own: ScrubView) -> ScrubView {
    // The problem of a pass that still runs comes first.
    all.problem = if own.running { own.problem.or(all.problem) } else { all.problem.or(own.problem) };
    all.running |= own.running;
    all.pass = all.pass.max(own.pass);
    either(&mut all.progress, own.progress, f64::min);
    both(&mut all.verified_us, own.verified_us, u64::min);
    all.unverified_seconds = all.unverified_seconds.max(own.unverified_seconds);
    all.blocks += own.blocks;
    all.bytes += own.bytes;
    all.damaged += own.damaged;
    all.unrepaired += own.unrepaired;
    all.unreadable += own.unreadable;
    all.skipped += own.skipped;
    all
}

/// The volume's full sync has finished when that of each zone has.
pub(crate) fn add_full_sync(all: &mut FullSyncView, own: FullSyncView) {
    all.running |= own.running;
    all.runs = all.runs.min(own.runs);
    either(&mut all.progress, own.progress, f64::min);
    either(&mut all.next_in_seconds, own.next_in_seconds, u64::min);
    both(&mut all.last_finished_us, own.last_finished_us, u64::min);
    all.listed += own.listed;
    all.missing += own.missing;
    all.archived += own.archived;
    all.repaired += own.repaired;
    all.unknown += own.unknown;
    all.damaged += own.damaged;
    all.unrepairable += own.unrepairable;
    all.findings.extend(own.findings);
}

/// `set` has the nodes that the topology declares for the zone. A node is shown in the role that it has in its first zone.
pub(super) fn add_probe(all: &mut RegionProbe, zone: ZoneId, set: &RegionSpec, own: RegionProbe) {
    let known = Vec::from_iter(all.health.values().flat_map(|node| node.notices.clone()));
    let named = |text: String| format!("zone {zone}: {text}");
    let mut notices = vec![];
    for (address, mut health) in own.health {
        notices.extend(health.notices.drain(..).filter(|notice| !known.contains(notice)).map(named));
        if let Some(node) = all.health.get_mut(&address) {
            node.trouble = node.trouble.take().or(health.trouble.map(named));
            add_parts(&mut node.parts, health.parts);
        } else if !all.errors.contains_key(&address) {
            all.health.insert(address, health);
        }
    }
    for (address, error) in own.errors {
        match all.health.get_mut(&address) {
            Some(node) => node.trouble.get_or_insert(named(error)),
            None => all.errors.entry(address).or_insert(error),
        };
    }
    all.clock_offsets.extend(own.clock_offsets);
    if let Some(members) = &mut all.members {
        let declared = || set.nodes.iter().map(|node| Member { name: node.name.clone(), address: node.address() }).collect();
        let mut further = own.members.unwrap_or_else(declared);
        further.retain(|own| members.iter().all(|member| member.name != own.name));
        members.extend(further);
    }
    if let Some(status) = &mut all.status {
        match (&mut status.traffic, own.status.as_ref().and_then(|own| own.traffic)) {
            (Some(all), Some(own)) => *all += own,
            (all, _) => *all = None,
        }
    }
    match (all.status.as_mut().and_then(|status| status.volume.as_mut()), own.status.and_then(|status| status.volume)) {
        (Some(all), Some(own)) => {
            all.used_bytes += own.used_bytes;
            // No program sees the zone's own root.
            all.used_inodes += own.used_inodes.saturating_sub(1);
        }
        (Some(_), None) => {
            notices.push(format!("zone {zone} does not answer in {}, so its files are not counted there", all.region))
        }
        (None, _) => {}
    }
    // The status has the notices of one leader in each region.
    let earlier = Vec::from_iter(all.health.values_mut().filter(|node| node.is_leader).flat_map(|node| node.notices.drain(..)));
    if let Some(leader) = all.health.values_mut().max_by_key(|node| (node.is_leader, node.applied)) {
        leader.notices.extend(earlier.into_iter().chain(notices));
    }
}
