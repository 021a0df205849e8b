//! Planted faults of this crate, for the tests that must find them. Without the feature `planted-faults` nothing can be planted.

use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Sequence, SharedBody, SharedEntry};
use std::collections::BTreeMap;

/// Whether this build has planted faults. It takes debug assertions too, because a release that is built together with the simulator gets
/// the simulator's features.
const ENABLED: bool = cfg!(all(feature = "planted-faults", debug_assertions));

thread_local! {
    static IGNORED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    static UNFENCED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    static UNPROVEN: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    static AIMLESS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Breaks law 10 on this thread while `ignored` is true: a retried request is carried out again.
#[cfg(feature = "planted-faults")]
pub fn set_reply_table_ignored(ignored: bool) {
    IGNORED.with(|cell| cell.set(ignored));
}

/// While `unproven` is true, nodes on this thread answer queries without a proof of leadership.
#[cfg(feature = "planted-faults")]
pub fn set_reads_unproven(unproven: bool) {
    UNPROVEN.with(|cell| cell.set(unproven));
}

/// Whether queries are answered without a proof of leadership.
pub(crate) fn reads_unproven() -> bool {
    ENABLED && UNPROVEN.with(|cell| cell.get())
}

/// Breaks law 13 on this thread while `unnamed` is true: no leader names a goal.
#[cfg(feature = "planted-faults")]
pub fn set_goals_unnamed(unnamed: bool) {
    AIMLESS.with(|cell| cell.set(unnamed));
}

pub(crate) fn goals_unnamed() -> bool {
    ENABLED && AIMLESS.with(|cell| cell.get())
}

/// Breaks law 19 on this thread while `ignored` is true: a fenced cluster goes on applying its own entries.
#[cfg(feature = "planted-faults")]
pub fn set_fence_ignored(ignored: bool) {
    UNFENCED.with(|cell| cell.set(ignored));
}

pub(crate) fn fence_ignored() -> bool {
    ENABLED && UNFENCED.with(|cell| cell.get())
}

/// A broken rule of the purge, by which a file ends under a program that holds it open at a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeFault {
    /// The primary waits for no mirror.
    RegionsIgnored,
    /// A mirror's report counts although the mirror has not applied the unlink.
    UnlinkNotAwaited,
    /// A mirror's new leader reports before its clients have connected.
    NoGrace,
}

thread_local! {
    static PURGE: std::cell::Cell<Option<PurgeFault>> = const { std::cell::Cell::new(None) };
}

/// Breaks one rule of the purge on this thread; `None` restores all of them.
#[cfg(feature = "planted-faults")]
pub fn set_purge_fault(fault: Option<PurgeFault>) {
    PURGE.with(|cell| cell.set(fault));
}

pub(crate) fn has_purge_fault(fault: PurgeFault) -> bool {
    ENABLED && PURGE.with(|cell| cell.get()) == Some(fault)
}

/// Returns the entry as if no reply were stored: a repeated request gets the next sequence, so it is carried out again.
pub(crate) fn without_replies(kv: &dyn KvRead, entry: &SharedEntry) -> Result<Option<SharedEntry>, StorageError> {
    if !ENABLED || !IGNORED.with(|cell| cell.get()) {
        return Ok(None);
    }
    let mut highs: BTreeMap<_, _> = farshore_meta::sessions(kv)?.into_iter().map(|session| (session.id, session.high)).collect();
    let mut entry = entry.clone();
    if let SharedBody::Batch(requests) = &mut entry.body {
        for request in requests {
            let Some(high) = highs.get_mut(&request.session) else { continue };
            if request.sequence <= *high {
                request.sequence = Sequence(high.0 + 1);
            }
            if request.sequence.0 == high.0 + 1 {
                *high = request.sequence;
            }
        }
    }
    Ok(Some(entry))
}

/// A broken rule of law 29 or 34.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PromiseFault {
    /// The primary reads a mark's index before it proves its lead and records the promises.
    MarkBeforePromise,
    /// A mirror's leader answers reading streams without a proof of lead.
    RegionUnproven,
    /// A mirror trusts promises that have expired.
    AgeIgnored,
    /// A deposed or frozen primary gives marks and renews promises.
    RenewalUnproven,
    /// A new leader of the primary does not wait for the promises of the last one.
    NoGrace,
    /// A session's holds end with its connection, so the reply to a repeated request does not wait.
    RepeatNotHeld,
    /// Changes from the mirror's own region are not recorded, so they do not wait after their mount has given the mirror up.
    OwnRepeatNotHeld,
    /// A change is not held although it was made through a name that a mirror takes for missing.
    NewPathsNotHeld,
    /// A new leader does not wait for the clients that have promises of the last one.
    HoldersForgotten,
    /// A reply does not wait for the recall of a client's promise.
    RecallNotAwaited,
    /// A switchover begins while clients trust their promises.
    FreezeNotDelayed,
    /// A file is purged before a client has said whether it has opened the file under a promise.
    OpensNotAwaited,
    /// A promise also covers an inode that has a journal's lease.
    LeasesCovered,
    /// A promise also covers a file that has a further name.
    LinksCovered,
    /// A promise also covers the attributes of subdirectories.
    SubdirectoriesCovered,
    /// A change for which nobody waits, such as a step of a job, recalls no promise.
    UnawaitedNotRecalled,
}

thread_local! {
    static PROMISE_FAULT: std::cell::Cell<Option<PromiseFault>> = const { std::cell::Cell::new(None) };
}

/// Breaks one rule of promises on this thread; `None` restores all.
#[cfg(feature = "planted-faults")]
pub fn set_promise_fault(fault: Option<PromiseFault>) {
    PROMISE_FAULT.with(|cell| cell.set(fault));
}

pub(crate) fn has(fault: PromiseFault) -> bool {
    ENABLED && PROMISE_FAULT.with(|cell| cell.get()) == Some(fault)
}

/// A broken rule of law 42 or 44.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZoneFault {
    /// A zone proposes a request in the last cut that it has heard of.
    CarriedCuts,
    /// Zone 0 names the open cut without a proof of lead.
    UnprovenCut,
    /// A zone's cut counts by its index alone, in whatever history.
    BareCutNumber,
    /// A zone follows an epoch that its zone 0 does not keep.
    FollowsAlone,
    /// A zone keeps its tail at a failover.
    StartAtHead,
    /// `recoverable` is the least of the zones' own watermarks.
    LeastWatermark,
    /// Each zone commits its own watermark as its floor.
    OwnFloors,
    /// A mirror's zone applies and shows whatever it gets.
    MirrorShowsAll,
    /// A mirror's zone answers readers without a proof of lead.
    UnprovenMirror,
    /// A failover chooses a cut that a zone has left behind by a snapshot.
    SnapshotIgnored,
    /// A zone cannot undo its snapshot.
    SnapshotFinal,
    /// A recovery keeps the last entries of every zone.
    RecoveryKeepsHeads,
    /// A new zone does not count as empty at the cuts before it was added.
    BirthIgnored,
    /// Zone 0 does not tell a zone which cut it is known to have entered.
    OlderCopyServes,
    /// A zone serves although zone 0 no longer vouches for it.
    EndlessLease,
    /// A zone skips the orders that revoke a token and end its sessions.
    RevokedInOneZone,
    /// A zone answers without asking how its open transfer was decided.
    DecisionNotLearned,
    /// An orphan is purged before those who held it open in its former zone have followed it.
    ArrivalsNotAwaited,
}

thread_local! {
    static ZONE_FAULT: std::cell::Cell<Option<ZoneFault>> = const { std::cell::Cell::new(None) };
}

/// Breaks one rule of zones on this thread; `None` restores all.
#[cfg(feature = "planted-faults")]
pub fn set_zone_fault(fault: Option<ZoneFault>) {
    ZONE_FAULT.with(|cell| cell.set(fault));
}

pub(crate) fn has_zone_fault(fault: ZoneFault) -> bool {
    ENABLED && ZONE_FAULT.with(|cell| cell.get()) == Some(fault)
}
