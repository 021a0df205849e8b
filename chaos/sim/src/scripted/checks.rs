//! Judges the volume at each cut, at each `recoverable` and floor, in each failover, and at the end.

use super::truth::{State, Truth};
use super::world::{Record, World, ZONES};
use crate::net::Group;
use crate::oracle::or_unreadable;
use crate::zones::census::Census;
use crate::zones::survey::Atlas;
use farshore_meta::kv::Store;
use farshore_primary::handover::losses;
use farshore_types::zone::{Cut, PartOp, ZoneId};
use farshore_types::{AnyOp, ClusterId, ErrorKind, ExtendedOp, Freeze, LogIndex, Op, Rank};
use farshore_wire::handover::{At, Standing};
use farshore_wire::manifest::{Manifest, Part};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Judges a cluster until the world ends.
pub async fn watch(world: Arc<World>, cluster: ClusterId) {
    let mut judged = BTreeSet::new();
    while !world.common.is_over() {
        world.dawdle(50, 150).await;
        let left = world.truth().left.clone();
        let standing = world.standing(cluster.into()).await;
        let truth = world.truth();
        if let Some(standing) = &standing {
            world.judge(check_rewinds(&left, standing).and_then(|()| check_start(&world, &truth, standing)));
        }
        let Some(heads) = heads(&world.record(), &truth, cluster) else { continue };
        if let Some(standing) = standing.filter(|standing| standing.chain == Some(heads[0].chain())) {
            world.judge(check_recoverable(&world, &heads, &standing).and_then(|()| check_floor(&world, &heads, &standing)));
        }
        let own = (1..=heads[0].index.0).rev().map(|index| heads[0].at(LogIndex(index)));
        let cuts = own.filter(|state| state.facts().cut.index == state.index && state.facts().rank.epoch.cluster == cluster);
        for volume in cuts.filter_map(|cut| volume_at(&heads, cut.index)).take_while(|volume| judged.insert(volume[0].chain())) {
            world.judge(check_cut(&world, &volume));
        }
    }
}

/// The states of a cluster's zones, unless one has yet to leave a history that zone 0 has left, or is in one that zone 0 lacks.
fn heads<'a>(record: &Record, truth: &'a Truth, cluster: ClusterId) -> Option<Vec<State<'a>>> {
    let first = truth.head(cluster.into())?.facts();
    let head = |zone: &ZoneId| truth.head(Group { cluster, zone: *zone });
    ZONES[..first.zones()]
        .iter()
        .map(|zone| head(zone).filter(|head| record.history(head.facts().rank) == record.history(first.rank)))
        .collect()
}

/// The zones at the last cut up to this index of zone 0, if all have closed the earlier ones.
fn volume_at<'a>(heads: &[State<'a>], index: LogIndex) -> Option<Vec<State<'a>>> {
    let first = heads[0].at(index);
    let cut = first.facts().cut;
    // A zone is empty at the cut that adds it.
    let zones = first.at(cut.index).before().facts().zones();
    // What a zone keeps at a failover is decided by its start, even if it never enters a cut after that. But a primary that is promoted
    // itself keeps its orders, and a zone carries those out between its start and the cut.
    let is_takeover = first.is_failover() && first.before().facts().rank.epoch.cluster != cut.rank.epoch.cluster;
    let at_cut = |head: &State<'a>| if is_takeover { head.first(|facts| facts.rank >= cut.rank) } else { head.at_cut(cut) };
    std::iter::once(Some(first)).chain(heads[1..zones].iter().map(at_cut)).collect()
}

/// No zone gives up entries before its zone 0 knows of a newer epoch. `left` must be older than the standing.
fn check_rewinds(left: &BTreeMap<Group, Rank>, standing: &Standing) -> Result<(), String> {
    match left.iter().find(|(group, epoch)| group.cluster == standing.cluster && **epoch >= standing.newest.rank()) {
        Some((group, rank)) => {
            Err(format!("rewind: {group:?} has given up entries of epoch {}, which its zone 0 keeps", rank.epoch))
        }
        None => Ok(()),
    }
}

/// Every zone can go back to the cut at which its zone 0 has started an epoch.
fn check_start(world: &World, truth: &Truth, standing: &Standing) -> Result<(), String> {
    let [.., parent, epoch] = &standing.lineage.0[..] else { return Ok(()) };
    let cut = Cut { rank: parent.rank(), index: epoch.start };
    for group in world.script.groups().filter(|group| group.cluster == standing.cluster && standing.role.is_primary()) {
        if let Some(start) = truth.head(group).filter(|head| head.facts().rank == cut.rank).and_then(|head| head.at_cut(cut))
            && let Some(life) = world.leader(group)
            && or_unreadable(life.node.state.read(|kv| farshore_meta::reachable_until(kv, start.index)))? != Some(start.index)
        {
            return Err(format!("start: epoch {} needs {group:?} at {}, to which it cannot go back", epoch.id, start.index));
        }
    }
    Ok(())
}

fn describe(volume: &[State]) -> String {
    format!("{:?} of epoch {}", volume.iter().map(|state| state.index.0).collect::<Vec<_>>(), volume[0].facts().rank.epoch)
}

fn check_cut(world: &World, volume: &[State]) -> Result<(), String> {
    check_causes(&world.record(), volume)?;
    for junction in volume.iter().flat_map(|state| &state.facts().junctions) {
        if !volume.iter().any(|state| state.facts().tops.contains(junction)) {
            return Err(format!("junction: {junction} has no top at {}", describe(volume)));
        }
    }
    check_land(world, volume)
        .and_then(|()| check_site(world, volume))
        .map_err(|what| format!("{what} at {}", describe(volume)))?;
    let (rank, before) = (volume[0].facts().rank, volume[0].before().facts());
    let is_drained = before.frozen == Some(Freeze { to: rank.epoch.cluster, allow_behind: false });
    let automatic =
        world.common.witness.get().filter(|_| before.rank.epoch.cluster != rank.epoch.cluster).map(|witness| witness.at);
    let at = world.record().promotions.get(&(rank.failovers, rank.epoch.cluster)).copied().or(automatic);
    let has_all_data = if volume[0].is_failover() { at == Some(At::Data) } else { is_drained };
    if has_all_data {
        world.note("start with all data");
        check_blocks("start", world, rank.epoch.cluster, volume)?;
    }
    Ok(())
}

/// Law 44.
fn check_land(world: &World, volume: &[State]) -> Result<(), String> {
    let Some((land, atlas)) = world.land.get().zip(Atlas::of(volume)) else { return Ok(()) };
    if volume[0].facts().rank != volume[0].before().facts().rank && volume.iter().any(|state| state.facts().is_in_transfer) {
        world.note(if volume[0].is_failover() { "failover in a transfer" } else { "switchover in a transfer" });
    }
    atlas.check(land)
}

/// Law 43.
fn check_site(world: &World, volume: &[State]) -> Result<(), String> {
    let Some((site, census)) = world.site.get().zip(Census::of_volume(volume)) else { return Ok(()) };
    census.check_anchors()?;
    let before = volume_at(volume, volume[0].before().facts().cut.index).filter(|it| it[0].has_exact_quotas(&world.record()));
    let Some(before) = before.and_then(|before| Census::of_volume(&before)) else { return Ok(()) };
    if volume[0].is_failover() {
        world.note("failover with exact quotas");
    }
    census.check_quotas(&before, site)?;
    Atlas::of(volume).map_or(Ok(()), |atlas| census.usage(site).iter().try_for_each(|usage| atlas.check_shares(usage)))
}

/// Law 42: a request that had succeeded before another was sent may be its cause. Only a failover between the two can part them, and
/// within a session not even that (law 9).
fn check_causes(record: &Record, volume: &[State]) -> Result<(), String> {
    let (mut of_history, mut of_session, mut kept) = (BTreeMap::new(), BTreeMap::new(), vec![]);
    for (key @ (zone, request), sent) in &record.requests {
        match (volume.get(usize::from(zone.0)).and_then(|state| state.after(request)), sent.succeeded) {
            (Some(state), _) => kept.push((key, sent.sent_us, record.history(state.facts().rank))),
            (None, Some((at_us, history))) => {
                for first in
                    [of_history.entry(history).or_insert((at_us, key)), of_session.entry(request.0).or_insert((at_us, key))]
                {
                    *first = (at_us, key).min(*first);
                }
            }
            (None, None) => {}
        }
    }
    for ((zone, (session, sequence)), sent_us, history) in kept {
        let mut missing = of_history.get(&history).into_iter().chain(of_session.get(session));
        if let Some((_, (other, cause))) = missing.find(|(at_us, _)| *at_us <= sent_us) {
            let (at, cause) = (describe(volume), format!("{}#{}", cause.0, cause.1));
            return Err(format!("cause: at {at}, zone {zone} has {session}#{sequence}, and zone {other} lacks {cause}"));
        }
    }
    Ok(())
}

fn check_blocks(check: &str, world: &World, region: ClusterId, volume: &[State]) -> Result<(), String> {
    for (zone, state) in volume.iter().enumerate() {
        for (block, interval) in state.branch.model.blocks.iter().filter(|(_, interval)| interval.lives_at(state.index)) {
            if world.common.buckets.get(region, *block).is_none_or(|object| object.crc32c != interval.crc32c) {
                return Err(format!("{check}: region {region} lacks {block} of zone {zone} at {}", describe(volume)));
            }
        }
    }
    Ok(())
}

fn check_recoverable(world: &World, heads: &[State], standing: &Standing) -> Result<(), String> {
    let Some(index) = standing.recoverable else { return Ok(()) };
    let history = world.record().history(standing.lineage.rank());
    match volume_at(heads, index) {
        Some(volume) => check_blocks("recoverable", world, standing.cluster, &volume),
        // The zones leave a lost history one by one.
        None if world.record().is_challenged(history) => Ok(()),
        None => Err(format!("recoverable: cluster {} names {index}, and is only at {}", standing.cluster, describe(heads))),
    }
}

/// A cluster never starts an epoch below its floor (law 14), so all its zones must have their blocks there.
fn check_floor(world: &World, heads: &[State], standing: &Standing) -> Result<(), String> {
    let Some(life) = world.leader(standing.cluster.into()) else { return Ok(()) };
    let (header, floor) = or_unreadable(
        life.node.state.read(|kv| Ok((farshore_meta::header(kv)?, farshore_syncer::floor(kv, &standing.lineage)?))),
    )?;
    // A failover lowers a floor to its own start, where blocks may be lacking.
    let is_promised =
        header.chain == heads[0].chain() && floor <= header.index && heads[0].at(floor).facts().rank == standing.newest.rank();
    let volume = if is_promised { volume_at(heads, floor) } else { None };
    volume.map_or(Ok(()), |volume| check_blocks("floor", world, standing.cluster, &volume))
}

/// Says why the clusters do not have all entries and all blocks of the winning history.
pub async fn check_converged(world: &World) -> Result<(), String> {
    let count = world.truth().winner(ZoneId::FIRST).facts().zones();
    for group in world.script.groups().filter(|group| usize::from(group.zone.0) < count) {
        let standing = world.standing(group).await.ok_or_else(|| format!("{group:?} has no leader"))?;
        let Standing { chain, applied, recoverable, blocks_behind, role, .. } = standing;
        let (is_current, epoch) = (standing.lineage.rank() == world.rank(), standing.lineage.head_id());
        if !is_current
            || chain != Some(world.truth().winner(group.zone).chain())
            || recoverable != Some(applied)
            || blocks_behind > 0
        {
            return Err(format!(
                "{group:?} is {role} at {epoch}/{applied}, recoverable is {recoverable:?}, {blocks_behind} blocks are owed"
            ));
        }
    }
    Ok(())
}

/// Says what the clients of a converged world have left behind, or what is missing.
pub fn check_tidy(world: &World) -> Result<(), String> {
    let truth = world.truth();
    let volume = ZONES.map(|zone| truth.winner(zone));
    for (zone, state) in volume.iter().enumerate() {
        if or_unreadable(state.branch.model.store.read().and_then(|kv| farshore_meta::header(&*kv)))?.sessions > 0 {
            return Err(format!("zone {zone} keeps a session"));
        }
        if let Some(top) = state.facts().tops.iter().find(|top| !volume.iter().any(|other| other.facts().junctions.contains(top)))
        {
            return Err(format!("the top {top} of zone {zone} has no junction"));
        }
    }
    Census::of_volume(&volume).iter().try_for_each(Census::check_settled)?;
    Atlas::of(&volume).iter().try_for_each(Atlas::check_settled)?;
    world.script.regions.iter().copied().try_for_each(|region| check_blocks("copies", world, region, &volume))?;
    let blocks = volume.iter().flat_map(|state| &state.branch.model.blocks);
    for (block, _) in blocks.filter(|(_, interval)| interval.dropped.is_some()) {
        if let Some(region) =
            world.script.regions.iter().copied().find(|region| world.common.buckets.get(*region, *block).is_some())
        {
            return Err(format!("region {region} keeps the dropped block {block}"));
        }
    }
    Ok(())
}

fn is_listed(op: &AnyOp) -> bool {
    match op {
        AnyOp::Basic(op) => matches!(op, Op::Make { .. } | Op::CommitSlices { .. } | Op::Truncate { .. }),
        AnyOp::Extended(op) => matches!(op, ExtendedOp::Part(PartOp::Attach { .. } | PartOp::Detach { .. })),
    }
}

async fn manifest(world: &World, zone: ZoneId) -> Result<Manifest, String> {
    let (primary, mut parts, mut last_sequences) = (world.rank().epoch.cluster, vec![], vec![]);
    for group in world.script.groups().filter(|group| group.zone == zone) {
        let (standing, life) =
            world.standing(group).await.zip(world.leader(group)).ok_or_else(|| format!("{group:?} has no leader"))?;
        let (mut records, mut next) = (vec![], Some(vec![]));
        while let Some(from) = next {
            let page = or_unreadable(life.node.state.read(|kv| losses::page(kv, &from)))?;
            records.extend(page.0);
            next = page.1;
        }
        if group.cluster == primary {
            last_sequences = or_unreadable(life.node.state.read(farshore_meta::last_sequences))?;
        }
        parts.push(Part { standing, records });
    }
    Ok(Manifest::merge_in(zone, &parts[usize::from(primary.0)].standing, &last_sequences, &parts))
}

/// Law 22 in a converged world: only a failover loses anything, and a zone's manifest names exactly that.
pub async fn check_losses(world: &World, zone: ZoneId) -> Result<(), String> {
    let manifest = manifest(world, zone).await?;
    let (truth, mut record) = (world.truth(), world.record());
    if !manifest.is_complete() && !record.has_lost_logs {
        let Manifest { unread_entries, unread_clusters, .. } = manifest;
        return Err(format!("losses: zone {zone} has not read {unread_entries} entries and the clusters {unread_clusters:?}"));
    }
    let (winner, branches) = (truth.winner(zone), &truth.branches[usize::from(zone.0)]);
    let listed: BTreeSet<_> = manifest.operations.iter().map(|line| (line.session, line.sequence)).collect();
    for ((_, request), sent) in record.requests.iter().filter(|((of, _), _)| *of == zone) {
        let is_kept = winner.branch.model.outcomes.get(request).is_some_and(|outcome| *outcome != Err(ErrorKind::SessionLost));
        let is_lost = !is_kept && branches.iter().any(|branch| branch.succeeded.contains_key(request));
        let why = match (is_lost, listed.contains(request)) {
            _ if !is_kept && sent.succeeded.is_some_and(|(_, history)| history == record.history(winner.facts().rank)) => {
                "lost without a failover"
            }
            (true, false) if is_listed(&sent.op) && manifest.is_complete() && record.reverted != Some(zone) => {
                "lost and not listed"
            }
            (false, true) => "listed and not lost",
            _ => continue,
        };
        return Err(format!("losses: {}#{} of zone {zone} is {why}: {:?}", request.0, request.1, sent.op));
    }
    record.events.extend((!listed.is_empty() && !zone.is_first()).then_some("loss in a further zone"));
    Ok(())
}
