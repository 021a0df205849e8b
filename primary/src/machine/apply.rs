//! Applies one entry of the cluster's Raft log: shared state, ledger and local rows change in one transaction. Apply is
//! deterministic, so it uses no async code and no clock (law 4).

mod handover;

use super::local::{self, Position};
use super::{keyring, reset, revocations};
use crate::machine::boundaries;
use crate::machine::proposal::{Proposal, ProposalError};
use crate::machine::response::{LocalAnswer, Refusal, Response};
use crate::machine::{history, losses};
use farshore_changelog::{Offer, Verdict, extend, judge};
use farshore_meta::kv::{KvRead, KvWrite, StorageError};
use farshore_meta::{Applied, Changes, Event, Stamped};
use farshore_syncer::{self as syncer, Home, LocalOp, LocalOutcome, LocalTxn, RegionLedgers};
use farshore_types::{ClusterId, Control, Lineage, LogIndex, RaftIndex, Setting, SharedBody, SharedEntry, VolumeRecord};

/// An error that stops the node: its storage failed, or it does not understand an entry of the log (laws 4, 5).
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Proposal(#[from] ProposalError),
    #[error("the log needs a newer version of the state machine than this node knows: upgrade it")]
    Version,
}

/// The cluster whose log is applied, and the highest version of the state machine that this node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyContext {
    pub cluster: ClusterId,
    pub machine: u32,
}

/// Result of an entry: the answer to its proposer, and the changes that the node's observers must see.
pub struct Effect {
    pub response: Response,
    /// `outcomes` is empty in here, because `response` has them.
    pub applied: Option<Applied>,
}

impl Effect {
    fn refused(why: Refusal, applied: LogIndex) -> Effect {
        Effect { response: Response::Refused { why, applied }, applied: None }
    }

    fn accepted() -> Effect {
        Effect { response: Response::Local(LocalAnswer { done: true, ..LocalAnswer::default() }), applied: None }
    }
}

/// Applies the entry at `at` in the Raft log of the cluster `own`. `old` reads the state as it was when the transaction began.
/// Only a reset needs it, and a reset is always the first entry of its transaction.
pub fn apply(
    kv: &mut dyn KvWrite,
    own: ApplyContext,
    at: RaftIndex,
    proposal: &[u8],
    old: Option<&dyn KvRead>,
) -> Result<Effect, ApplyError> {
    match Proposal::decode(proposal)? {
        Proposal::Shared(canonical) => apply_own(kv, own, at, &canonical),
        Proposal::Mirrored { index, previous, epoch, canonical } => {
            let header = farshore_meta::header(kv)?;
            let followed = local::followed(kv)?;
            let verdict = judge(header.index, &header.chain, &followed, &Offer { index, previous, epoch });
            let why = match verdict {
                _ if syncer::plant::is(syncer::plant::Plant::JudgeOutsideApply) => {
                    return apply_mirrored(kv, own, at, &canonical);
                }
                Verdict::Accept => return apply_mirrored(kv, own, at, &canonical),
                Verdict::Duplicate => Refusal::Duplicate,
                Verdict::Gap { .. } => Refusal::Gap,
                Verdict::Fork => Refusal::Fork,
                Verdict::Fenced => Refusal::Fenced,
            };
            Ok(Effect::refused(why, header.index))
        }
        Proposal::Follow { lineage } => {
            follow_lineage(kv, &lineage)?;
            Ok(Effect::accepted())
        }
        Proposal::Home { volume } => {
            init_home_region(kv, own, &volume)?;
            Ok(Effect::accepted())
        }
        Proposal::Local(op) => {
            let header = farshore_meta::header(kv)?;
            let outcome = syncer::apply_local(&mut LocalTxn::new(kv), &op, header.index, &header.lineage)?;
            Ok(Effect { response: Response::Local(local_answer(outcome)), applied: None })
        }
        Proposal::Rewind { to, lineage } => apply_rewind(kv, to, &lineage),
        Proposal::ResetBegin { snapshot, index, chain, digest, lineage } => {
            reset::begin(kv, &reset::Announced { snapshot, index, chain, digest, lineage })?;
            Ok(Effect::accepted())
        }
        Proposal::ResetRows { snapshot, rows } => {
            reset::stage(kv, snapshot, &rows)?;
            Ok(Effect::accepted())
        }
        Proposal::ResetCommit { snapshot } => apply_reset(kv, own, snapshot, old),
        Proposal::Diverged { index } => {
            local::set_diverged(kv, index)?;
            Ok(Effect::accepted())
        }
        Proposal::Trim { below } => {
            farshore_meta::trim_undo(kv, below)?;
            boundaries::forget(kv, LogIndex(0)..below)?;
            local::forget_positions(kv, LogIndex(0), below, farshore_meta::MAX_TRIM)?;
            Ok(Effect::accepted())
        }
        Proposal::Nodes { cluster, addresses } => {
            local::set_nodes_of(kv, cluster, &addresses)?;
            Ok(Effect::accepted())
        }
        Proposal::Retire => retire(kv, own),
        Proposal::Void { attempt } => handover::void(kv, own, attempt),
        Proposal::Rejoin { chain } => handover::rejoin(kv, chain),
        Proposal::Losses { end, records } => Ok(losses::store(kv, end, &records).map(|()| Effect::accepted())?),
        Proposal::ForgetLosses => Ok(losses::forget(kv).map(|()| Effect::accepted())?),
        Proposal::Promise(bid) => handover::promise(kv, bid),
        Proposal::Halt { rank, evidence } => Ok(history::halt(kv, rank, evidence).map(|()| Effect::accepted())?),
        Proposal::Common { chain, index } => handover::set_common(kv, chain, index),
        Proposal::Holders { added, removed } => Ok(local::change_holders(kv, &added, &removed).map(|()| Effect::accepted())?),
        Proposal::Revoked(ids) => {
            Ok(ids.iter().try_for_each(|id| revocations::remember(kv, *id)).map(|()| Effect::accepted())?)
        }
    }
}

fn retire(kv: &mut dyn KvWrite, own: ApplyContext) -> Result<Effect, ApplyError> {
    let header = farshore_meta::header(kv)?;
    if crate::role(kv, own.cluster)?.is_primary() {
        return Ok(Effect::refused(Refusal::WrongEpoch, header.index));
    }
    local::set_retired(kv)?;
    Ok(Effect::accepted())
}

fn local_answer(outcome: LocalOutcome) -> LocalAnswer {
    let LocalOutcome { done, copied, copied_bytes, rejected, owed, lowest_owed, run, damaged, .. } = outcome;
    LocalAnswer { done, copied, rejected, owed, lowest_owed, run, damaged, copied_bytes }
}

fn decode_entry(canonical: &[u8]) -> Result<SharedEntry, ApplyError> {
    farshore_meta::decode_entry(canonical).map_err(|_| ApplyError::Version)
}

/// Applies a shared entry that this cluster made as primary.
fn apply_own(kv: &mut dyn KvWrite, own: ApplyContext, at: RaftIndex, canonical: &[u8]) -> Result<Effect, ApplyError> {
    let entry = decode_entry(canonical)?;
    if let SharedBody::Control(Control::Start { epoch, slot }) = &entry.body {
        return handover::start(kv, own, epoch, *slot, |kv| apply_entry(kv, own, at, &entry, canonical));
    }
    // After a fence, the followed lineage ends with another cluster's epoch (law 19).
    let is_newest = local::followed(kv)?.head_id() == entry.epoch || crate::plant::fence_ignored();
    if entry.epoch.cluster != own.cluster || !is_newest || history::halted(kv)?.is_some() {
        return Ok(Effect::refused(Refusal::WrongEpoch, farshore_meta::header(kv)?.index));
    }
    apply_entry(kv, own, at, &entry, canonical)
}

/// Applies a shared entry of the followed primary, which the judge has accepted.
fn apply_mirrored(kv: &mut dyn KvWrite, own: ApplyContext, at: RaftIndex, canonical: &[u8]) -> Result<Effect, ApplyError> {
    let entry = decode_entry(canonical)?;
    apply_entry(kv, own, at, &entry, canonical)
}

fn apply_entry(
    kv: &mut dyn KvWrite,
    own: ApplyContext,
    at: RaftIndex,
    entry: &SharedEntry,
    canonical: &[u8],
) -> Result<Effect, ApplyError> {
    let header = farshore_meta::header(kv)?;
    match farshore_meta::admissible_to(own.machine, &header, entry) {
        Ok(()) => {}
        Err(farshore_meta::Refusal::UnknownVersion) => return Err(ApplyError::Version),
        Err(farshore_meta::Refusal::Frozen) => return Ok(Effect::refused(Refusal::Frozen, header.index)),
        Err(_) => return Ok(Effect::refused(Refusal::WrongEpoch, header.index)),
    }
    let index = header.index.next();
    let chain = extend(&header.chain, index, canonical);
    let planted = crate::plant::without_replies(kv, entry)?;
    let stamped = Stamped { index, chain, entry: planted.as_ref().unwrap_or(entry), known: own.machine };
    if header.version < syncer::LACKING_FAILOVER_SINCE
        && matches!(entry.body, SharedBody::Control(Control::Version(version)) if version >= syncer::LACKING_FAILOVER_SINCE)
        && let lacking @ Some(_) = syncer::lacking_failover(kv)?
    {
        // From now on the row says what the version has said so far.
        syncer::apply_local(&mut LocalTxn::new(kv), &LocalOp::LackingFailover(lacking), header.index, &header.lineage)?;
    }
    let mut ledgers = RegionLedgers::default();
    let mut applied = farshore_meta::apply_shared_with(kv, &stamped, &mut ledgers)?;
    local::set_position(kv, index, Position { raft: at, time: entry.time, chain })?;
    local::store_digest(kv, index)?;
    if let SharedBody::Control(control) = &entry.body {
        boundaries::record(kv)?;
        apply_control_locally(kv, own, if applied.outcomes.iter().all(Result::is_ok) { control.original() } else { control })?;
    }
    syncer::apply_changes(&mut LocalTxn::new(kv), &applied.changes, index)?;
    if matches!(entry.body, SharedBody::Control(Control::Start { .. })) {
        history::verify_bucket_if_due(kv)?;
    }
    let ledger = ledgers.outcome.map(|outcome| Box::new(local_answer(outcome)));
    let refusals = std::mem::take(&mut applied.changes.refusals);
    let response = Response::Shared { index, outcomes: std::mem::take(&mut applied.outcomes), ledger, refusals };
    Ok(Effect { response, applied: Some(applied) })
}

/// Updates this cluster's local rows after a control entry.
fn apply_control_locally(kv: &mut dyn KvWrite, own: ApplyContext, control: &Control) -> Result<(), StorageError> {
    match control {
        Control::Start { .. } => farshore_meta::header(kv).and_then(|header| follow_lineage(kv, &header.lineage)),
        Control::Format(volume) => init_home_region(kv, own, volume),
        Control::RevokeToken { id } => revocations::remember(kv, *id),
        Control::Set(Setting::Keyring(_)) => keyring::committed(kv),
        // An operator has removed this cluster as destroyed.
        Control::Region(_) if farshore_meta::volume(kv)?.is_some_and(|it| it.is_retired(own.cluster)) => local::set_retired(kv),
        _ => Ok(()),
    }
}

/// Starts the ledger of this cluster's own region as soon as the cluster knows the volume (law 15).
fn init_home_region(kv: &mut dyn KvWrite, own: ApplyContext, volume: &VolumeRecord) -> Result<(), StorageError> {
    let Some(region) = volume.region_of(own.cluster) else { return Ok(()) };
    let (cluster, block_size) = (Some(own.cluster), volume.block_size);
    let home = Home { cluster, region: region.id, incarnation: region.incarnation, block_size };
    syncer::set_home(&mut LocalTxn::new(kv), &home)?;
    local::set_home_volume(kv, volume)
}

/// Follows a lineage, unless a newer one is followed already. Counts epoch numbers in local rows, which no rewind changes (law 7).
fn follow_lineage(kv: &mut dyn KvWrite, lineage: &Lineage) -> Result<(), StorageError> {
    if lineage.rank() > local::followed(kv)?.rank() {
        local::set_followed(kv, lineage)?;
    }
    let mut counters = local::counters(kv)?;
    counters.heard = counters.heard.max(lineage.0.iter().map(|epoch| epoch.id.number).max().unwrap_or(0));
    local::set_counters(kv, &counters)
}

/// Rewinds the shared state to `to`. The LogIndex goes back, while the RaftIndex goes on (law 20).
fn apply_rewind(kv: &mut dyn KvWrite, to: LogIndex, lineage: &Lineage) -> Result<Effect, ApplyError> {
    let before = farshore_meta::header(kv)?;
    if to > before.index {
        return Ok(Effect::refused(Refusal::Gap, before.index));
    }
    let mut changes = match farshore_meta::rewind(kv, to) {
        Ok(changes) => changes,
        Err(farshore_meta::RewindError::Storage(error)) => return Err(error.into()),
        Err(_) => return Ok(Effect::refused(Refusal::CannotRewind, before.index)),
    };
    follow_lineage(kv, lineage)?;
    history::rewound(kv, to)?;
    boundaries::forget(kv, to.next()..before.index.next())?;
    local::forget_positions(kv, to.next(), before.index.next(), usize::MAX)?;
    let after = farshore_meta::header(kv)?;
    syncer::apply_changes(&mut LocalTxn::new(kv), &changes, to)?;
    changes.events.push(Event::Lineage(after.lineage));
    Ok(Effect {
        response: Response::Shared { index: to, outcomes: vec![], ledger: None, refusals: vec![] },
        applied: Some(Applied { index: to, outcomes: vec![], changes }),
    })
}

/// Makes the snapshot's rows the shared state. The ledger stays and gets only the difference between the old state and the new
/// one (law 2).
fn apply_reset(
    kv: &mut dyn KvWrite,
    own: ApplyContext,
    snapshot: [u8; 16],
    old: Option<&dyn KvRead>,
) -> Result<Effect, ApplyError> {
    let before = farshore_meta::header(kv)?;
    if !handover::may_reset(kv, own)? {
        return Ok(Effect::refused(Refusal::Fenced, before.index));
    }
    let tokens = farshore_meta::tokens(kv)?;
    let Some(announced) = reset::commit(kv, snapshot)? else {
        return Ok(Effect::refused(Refusal::Fork, before.index));
    };
    let continues = history::common(kv)?.is_none() && announced.lineage.reach(before.index, &before.lineage) == before.index;
    // A token that a lost tail has made is absent too, and was not revoked.
    if continues {
        revocations::remember_skipped(kv, &tokens)?;
    }
    history::rewound(kv, LogIndex(0))?;
    follow_lineage(kv, &announced.lineage)?;
    local::forget_digests(kv)?;
    if !reset::keep_way_back(kv, old.filter(|_| continues))? {
        boundaries::forget(kv, LogIndex(0)..before.index.next())?;
    }
    boundaries::record(kv)?;
    local::forget_positions(kv, LogIndex(0), before.index.next(), usize::MAX)?;
    let home = syncer::home(kv)?;
    if let Some(volume) = farshore_meta::volume(kv)? {
        init_home_region(kv, own, &volume)?;
    }
    // If the region's bucket was replaced in the entries that the snapshot skips, the ledger describes the old bucket (law 12).
    let is_same_bucket = home == syncer::home(kv)?;
    let old = old.filter(|_| before.index > LogIndex(0) && is_same_bucket);
    syncer::after_reset(&mut LocalTxn::new(kv), old, announced.index)?;
    history::verify_bucket_if_due(kv)?;
    let lineage = farshore_meta::header(kv)?.lineage;
    let changes = Changes { events: vec![Event::Lineage(lineage)], rewound: Some(announced.index), ..Changes::default() };
    Ok(Effect {
        response: Response::Shared { index: announced.index, outcomes: vec![], ledger: None, refusals: vec![] },
        applied: Some(Applied { index: announced.index, outcomes: vec![], changes }),
    })
}
