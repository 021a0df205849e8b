//! Applies the entries by which this cluster takes the volume or gives it up. A leader proposes these entries from an earlier state, so
//! apply checks every safety condition again (laws 19 to 22).

use super::{ApplyContext, ApplyError, Effect, apply_rewind};
use crate::machine::history::{self, fork};
use crate::machine::losses;
use crate::machine::response::Refusal;
use crate::machine::{keyring, local, reset};
use farshore_meta::Header;
use farshore_meta::kv::{KvRead, KvWrite, StorageError};
use farshore_types::{Chain, Epoch, EpochId, LogIndex, Role, SLOT_STRIPES, Slot};
use farshore_wire::handover::Ballot;

/// Starts an epoch of this cluster. A start below the last entry rewinds first, in the same transaction.
pub fn start(
    kv: &mut dyn KvWrite,
    own: ApplyContext,
    epoch: &Epoch,
    slot: Slot,
    apply_entry: impl FnOnce(&mut dyn KvWrite) -> Result<Effect, ApplyError>,
) -> Result<Effect, ApplyError> {
    let header = farshore_meta::header(kv)?;
    let rewinds = epoch.start < header.index;
    if !is_fresh(kv, own, epoch, slot)? || (rewinds && !may_rewind(kv, &header, epoch)?) {
        return Ok(Effect::refused(Refusal::StaleStart, header.index));
    }
    let newest_keyring = keyring::newest(kv)?;
    if rewinds {
        apply_rewind(kv, epoch.start, &header.lineage)?;
    }
    let mut effect = apply_entry(kv)?;
    assert!(!rewinds || effect.applied.is_some(), "law 20: a start that has rewound continues the history");
    if let Some(applied) = &mut effect.applied {
        applied.changes.rewound = rewinds.then_some(epoch.start);
        let counters = local::Counters { starts: slot.0 / SLOT_STRIPES + 1, ..local::counters(kv)? };
        local::set_counters(kv, &counters)?;
        local::store_first_start(kv, epoch.id.number)?;
        history::promoted(kv, (header.lineage.rank(), header.index))?;
        keyring::started(kv, header.version, newest_keyring)?;
    }
    Ok(effect)
}

/// Whether slot and number are new (law 7), the epoch outranks all that are known, and no decision stands against it (law 21).
fn is_fresh(kv: &dyn KvRead, own: ApplyContext, epoch: &Epoch, slot: Slot) -> Result<bool, StorageError> {
    let (counters, newest) = (local::counters(kv)?, crate::newest_lineage(kv)?.rank());
    if !farshore_meta::header(kv)?.zone().is_first() {
        // Zone 0 has checked the rest for the same epoch and slot.
        return Ok(epoch.rank() > newest && epoch.id.cluster == own.cluster);
    }
    let start = slot.0 / SLOT_STRIPES;
    let is_new = Slot::of(own.cluster, start) == Some(slot) && start >= counters.starts && epoch.id.number > counters.heard;
    let is_next = if epoch.planned {
        newest.epoch == epoch.parent && local::decisions(kv)?.voided != Some(epoch.parent)
    } else {
        epoch.failovers > newest.failovers || newest.epoch == EpochId::default()
    };
    Ok(is_new && is_next && epoch.id.cluster == own.cluster && !local::is_retired(kv)?)
}

/// Whether the epoch continues an earlier state of this history, at or above the floor (law 14), whose tail is recorded (law 22).
fn may_rewind(kv: &dyn KvRead, header: &Header, epoch: &Epoch) -> Result<bool, StorageError> {
    // Zone 0 keeps the floor for all zones. It must go below it if one of them has lost entries.
    let has_lost = farshore_wire::recovery::is_recovery(epoch) || history::halted(kv)?.is_some();
    let ignores_floor = header.zones.is_some_and(|own| !own.zone.is_first() || has_lost);
    Ok(!epoch.planned
        && header.lineage.has(epoch.parent, epoch.start)
        && farshore_meta::chain_at(kv, epoch.start)? == Some(epoch.chain)
        && (ignores_floor || epoch.start >= farshore_syncer::floor(kv, &header.lineage)?)
        && losses::is_recorded(kv, epoch.start)?)
}

pub fn void(kv: &mut dyn KvWrite, own: ApplyContext, attempt: EpochId) -> Result<Effect, ApplyError> {
    let header = farshore_meta::header(kv)?;
    let is_open = header.lineage.head_id() == attempt && crate::newest_lineage(kv)?.head_id() == attempt;
    if !is_open || header.frozen.is_none_or(|freeze| freeze.to != own.cluster) {
        return Ok(Effect::refused(Refusal::WrongEpoch, header.index));
    }
    local::decide(kv, |all| all.voided = Some(attempt))?;
    Ok(Effect::accepted())
}

pub fn promise(kv: &mut dyn KvWrite, bid: Ballot) -> Result<Effect, ApplyError> {
    local::decide(kv, |all| all.promised = all.promised.after(bid))?;
    Ok(Effect::accepted())
}

pub fn set_common(kv: &mut dyn KvWrite, chain: Chain, index: LogIndex) -> Result<Effect, ApplyError> {
    if history::set_common(kv, chain, index)? {
        return Ok(Effect::accepted());
    }
    Ok(Effect::refused(Refusal::Fork, farshore_meta::header(kv)?.index))
}

pub fn rejoin(kv: &mut dyn KvWrite, chain: Chain) -> Result<Effect, ApplyError> {
    let header = farshore_meta::header(kv)?;
    let to = match fork(kv)? {
        Some(to) if header.chain == chain && losses::is_recorded(kv, to)? => to,
        _ => return Ok(Effect::refused(Refusal::Fork, header.index)),
    };
    let Some(to) = farshore_meta::reachable_until(kv, to)? else {
        local::decide(kv, |all| all.yielded = Some(header.lineage.head_id()))?;
        return Ok(Effect::accepted());
    };
    apply_rewind(kv, to, &header.lineage)
}

/// Whether the announced snapshot may replace the state: the snapshot belongs to the newest history, and all entries that it discards are
/// recorded as losses.
pub fn may_reset(kv: &dyn KvRead, own: ApplyContext) -> Result<bool, StorageError> {
    let Some(snapshot) = reset::announced(kv)? else { return Ok(true) };
    let header = farshore_meta::header(kv)?;
    let kept = snapshot.lineage.reach(history::common(kv)?.unwrap_or(header.index), &header.lineage);
    let newest = crate::newest_lineage(kv)?;
    let is_newest = snapshot.lineage.rank() >= newest.rank() || newest.reach(snapshot.index, &snapshot.lineage) == snapshot.index;
    let follows = matches!(crate::role(kv, own.cluster)?, Role::Mirror | Role::Unassigned);
    Ok(follows && is_newest && (kept == header.index || losses::is_recorded(kv, kept)?))
}
