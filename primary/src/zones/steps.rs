//! What a further zone reports and commits, as a function of its state and of what zone 0 has said.

use super::boundaries::{complete_until, first_from, gaps, index_at, last_until};
use super::messages::{Directive, Opening, Position};
use crate::Proposal;
use crate::handover::steps::Step;
use crate::handover::{fork, losses};
use crate::machine::local;
use crate::plant::{ZoneFault, has_zone_fault};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_meta::{Header, encode_entry};
use farshore_types::zone::{Cut, Order, ZONES_SINCE, ZoneChange, ZoneHeader, ZoneId};
use farshore_types::{Chain, ClusterId, Control, Epoch, EpochId, Lineage, LogIndex, LogTime, Role, SharedBody, SharedEntry};

/// The entries that bring a zone into the open cut. It carries out each order in the cut in which zone 0 has given it.
pub(super) fn entering(own: ZoneHeader, opening: &Opening) -> Vec<ZoneChange> {
    let (mut changes, mut entered, mut after) = (vec![], own.entered.cut, own.orders);
    for given in opening.orders.iter().filter(|given| given.number > own.orders) {
        changes.extend((given.cut > entered).then_some(ZoneChange::Enter { cut: given.cut, freeze: None }));
        let is_skipped = has_zone_fault(ZoneFault::RevokedInOneZone) && shuts_out(&given.order);
        let order = if is_skipped { Order::Count(own.count) } else { given.order.clone() };
        changes.push(ZoneChange::Obey { after, number: given.number, order });
        (entered, after) = (entered.max(given.cut), given.number);
    }
    let Opening { cut, freeze, has_more, .. } = *opening;
    changes.extend((cut > entered && !has_more).then_some(ZoneChange::Enter { cut, freeze }));
    changes
}

fn shuts_out(order: &Order) -> bool {
    let Order::Copy(control) = order else { return matches!(order, Order::Fence(_)) };
    matches!(**control, Control::RevokeToken { .. } | Control::CloseSession { .. } | Control::Expire { .. })
}

/// The positions of the last epoch that both lineages have. A zone may have skipped epochs, or kept one in which it wrote nothing.
fn last_common(own: &Lineage, kept: &Lineage) -> Option<(usize, usize)> {
    let position = |epoch: &Epoch| kept.0.iter().rposition(|other| other.rank() == epoch.rank());
    own.0.iter().enumerate().rev().find_map(|(at, epoch)| Some((at, position(epoch)?)))
}

/// Whether zone 0 keeps the newest epoch that this zone knows. Until then the zone stays as it is, because a failover may need that.
fn is_in_step(kv: &dyn KvRead, directive: &Directive) -> Result<bool, StorageError> {
    let newest = crate::newest_lineage(kv)?;
    let is_kept = newest.head().is_none_or(|head| directive.lineage.0.iter().any(|epoch| epoch.rank() == head.rank()));
    Ok(is_kept || has_zone_fault(ZoneFault::FollowsAlone))
}

/// Whether the zone may take entries or a snapshot from its primary, and rewind for them.
pub(super) fn may_follow(kv: &dyn KvRead, directive: &Directive) -> Result<bool, StorageError> {
    let is_asked = directive.role == Role::Mirror || has_zone_fault(ZoneFault::FollowsAlone);
    Ok(is_asked && directive.standstill.is_none() && is_in_step(kv, directive)?)
}

/// The last cut that the zone has closed in the history which the cluster keeps.
fn closed(kv: &dyn KvRead, header: &Header, directive: &Directive) -> Result<Cut, StorageError> {
    let Some((own, (at, _))) = header.zones.zip(last_common(&header.lineage, &directive.lineage)) else {
        return Ok(Cut::default());
    };
    if has_zone_fault(ZoneFault::BareCutNumber) {
        return Ok(Cut {
            rank: directive.lineage.at(own.entered.cut.index).map(Epoch::rank).unwrap_or_default(),
            ..own.entered.cut
        });
    }
    let forked = if is_in_step(kv, directive)? { fork(kv)? } else { None };
    let end = header.lineage.0.get(at + 1).map_or(header.index, |next| next.start).min(forked.unwrap_or(header.index));
    Ok(if own.entered.index <= end { own.entered.cut } else { last_until(kv, end)?.unwrap_or_default().cut })
}

/// The zone's index at a cut of the history that the cluster keeps.
pub(super) fn index_of(
    kv: &dyn KvRead,
    header: &Header,
    directive: &Directive,
    cut: Cut,
) -> Result<Option<LogIndex>, StorageError> {
    if cut <= closed(kv, header, directive)? { index_at(kv, cut) } else { Ok(None) }
}

/// `received` is what the tail holds.
pub(super) fn position(kv: &dyn KvRead, header: &Header, directive: &Directive, received: Cut) -> Result<Position, StorageError> {
    let (closed, open) = (closed(kv, header, directive)?, header.zones.unwrap_or_default().entered.cut);
    let received = if may_follow(kv, directive)? { received.max(closed) } else { closed };
    let is_sound = local::diverged(kv)?.is_none();
    let first = first_from(kv, header, Cut::default())?.filter(|_| is_sound);
    let mut complete = vec![];
    for bound in [Some(closed), directive.marks.probe, directive.marks.recoverable].into_iter().flatten() {
        complete.push((bound, if first.is_some() && bound <= closed { complete_until(kv, header, bound)? } else { None }));
    }
    let gaps = gaps(kv)?;
    let was_empty = is_sound && gaps.first().is_some_and(|(last, _)| *last == Cut::default());
    let forgotten = if was_empty { Cut::default() } else { first.map_or(open, |first| first.after) };
    Ok(Position { received, closed, forgotten, complete, gaps })
}

/// The next step by which a zone follows zone 0 through the handovers of the cluster `own`, if one is due.
pub(super) fn due(
    kv: &dyn KvRead,
    (zone, own): (ZoneId, ClusterId),
    directive: &Directive,
    time: LogTime,
    is_in_doubt: bool,
) -> Result<Option<Step>, StorageError> {
    let (header, role) = (farshore_meta::header(kv)?, crate::role(kv, own)?);
    let propose = |proposal| Ok(Some(Step::Propose(proposal)));
    if local::home_volume(kv)?.is_none() {
        return directive.volume.clone().map_or(Ok(None), |volume| propose(Proposal::Home { volume }));
    }
    if directive.role == Role::Retired && !role.is_primary() && role != Role::Retired {
        return propose(Proposal::Retire);
    }
    if directive.role.is_primary() && header.zones.is_none() {
        return Ok(founding(zone, &header, &local::followed(kv)?, directive).map(Step::Propose));
    }
    if directive.role.is_primary() && crate::newest_lineage(kv)?.rank() < directive.lineage.rank() {
        return start(kv, &header, directive, time);
    }
    let can_rewind = |to| farshore_meta::reachable_until(kv, to).map(|index| index.is_some());
    match fork(kv)? {
        _ if is_in_doubt => Ok(None),
        Some(after) if !losses::is_recorded(kv, after)? => Ok(Some(Step::Record { after })),
        Some(after) if may_follow(kv, directive)? && (role == Role::Fenced || can_rewind(after)?) => {
            propose(Proposal::Rejoin { chain: header.chain })
        }
        None if losses::has_dismissed(kv)? => propose(Proposal::ForgetLosses),
        _ => Ok(None),
    }
}

/// The next of a zone's first three entries. They are the same whichever cluster makes them, and whenever it does. So all histories of a
/// zone are related (law 19), and a failover to a cut before its birth is an ordinary rewind.
fn founding(zone: ZoneId, header: &Header, followed: &Lineage, directive: &Directive) -> Option<Proposal> {
    let first = *directive.lineage.0.first()?;
    let epoch = Epoch { parent: EpochId::default(), start: LogIndex(0), chain: Chain::default(), planned: false, ..first };
    // A cluster records which epochs it has started itself (law 22).
    let is_own = directive.lineage.rank() == epoch.rank();
    let control = match header.index.0 {
        _ if !is_own && followed.head().is_none() => return Some(Proposal::Follow { lineage: Lineage(vec![epoch]) }),
        0 => Control::Start { epoch, slot: directive.slots.0 },
        1 => Control::Version(ZONES_SINCE),
        2 => Control::Zone(ZoneChange::Found(zone)),
        _ => return None,
    };
    let canonical = encode_entry(&SharedEntry { epoch: epoch.id, time: LogTime(0), body: SharedBody::Control(control) });
    if is_own {
        return Some(Proposal::Shared(canonical));
    }
    Some(Proposal::Mirrored { index: header.index.next(), previous: header.chain, epoch: epoch.id, canonical })
}

/// Starts zone 0's epoch, at the cut where zone 0 has left the last epoch that both have. A zone that has not closed it keeps everything.
fn start(kv: &dyn KvRead, header: &Header, directive: &Directive, time: LogTime) -> Result<Option<Step>, StorageError> {
    let epochs = last_common(&header.lineage, &directive.lineage).map(|(_, at)| &directive.lineage.0[at..]);
    let (Some([common, next, ..]), Some(head)) = (epochs, directive.lineage.head()) else { return Ok(None) };
    let cut = Cut { rank: common.rank(), index: next.start };
    let keeps_all = header.zones.is_none_or(|own| own.entered.cut < cut) || has_zone_fault(ZoneFault::StartAtHead);
    let Some(after) = (if keeps_all { Some(header.index) } else { index_at(kv, cut)? }) else {
        return back_to_empty(kv, header);
    };
    let planned = head.failovers == header.lineage.rank().failovers && after == header.index;
    if !planned && !losses::is_recorded(kv, after)? {
        return Ok(Some(Step::Record { after }));
    }
    let Some((parent, chain)) = header.lineage.at(after).zip(farshore_meta::chain_at(kv, after)?) else { return Ok(None) };
    let epoch = Epoch { parent: parent.id, start: after, chain, planned, ..*head };
    let entry =
        SharedEntry { epoch: epoch.id, time, body: SharedBody::Control(Control::Start { epoch, slot: directive.slots.1 }) };
    Ok(Some(Step::Start(Proposal::Shared(encode_entry(&entry)))))
}

/// Undoes a snapshot that has filled an empty zone. A failover to a cut up to its birth needs that, since the zone has never entered one.
fn back_to_empty(kv: &dyn KvRead, header: &Header) -> Result<Option<Step>, StorageError> {
    let Some(skip) = farshore_meta::skips(kv)?.into_iter().find(|skip| skip.cuts.0 == Cut::default()) else { return Ok(None) };
    if !losses::is_recorded(kv, skip.from)? {
        return Ok(Some(Step::Record { after: skip.from }));
    }
    Ok(Some(Step::Propose(Proposal::Rewind { to: skip.from, lineage: header.lineage.clone() })))
}
