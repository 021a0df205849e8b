//! Planted faults of journals, packs and zones, for the tests that must find them. Without the feature `planted-faults` nothing can be planted.

/// A broken rule of law 10, 14, 29, 33, 43 or 44.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetaFault {
    /// An open does not wait for the lease on its file, as if a lookup always came first.
    OpenNotHeld,
    /// The grant of a lease recalls no promise.
    GrantRecallsNothing,
    /// A change does not mark a lease that is out of force.
    LeaseNotMarked,
    /// A journal's record is applied although an earlier one was refused.
    RefusalSkipped,
    /// A pack does not use its id up, so a late write adds a dropped pack again.
    PackRevived,
    /// Zone 0 frees the locks of a session that other zones still serve.
    EndedInOneZone,
    /// Zone 0 counts a share as free when it recalls it.
    FreedAtRecall,
    /// Zone 0 believes the share in a tally from before its last grant.
    TallyBeforeGrant,
    /// Zone 0 refuses room before the other zones have given theirs back.
    RefusedUncollected,
    /// A new top gets its junction without its anchors.
    UnanchoredTop,
    /// A rename takes a junction past an anchor.
    RenamedPastAnchor,
    /// A source still changes the files that it has frozen.
    NoFreeze,
    /// A source drops the slices of the files that leave it.
    NoLoan,
    /// A zone takes a repeated notice again.
    NoticeTakenTwice,
    /// A rename looks for a loop only in its own zone.
    LocalLoopCheck,
    /// A late step of an earlier transfer counts for the open one.
    OlderStepAccepted,
    /// A source keeps its shares for the usage that leaves it.
    SharesLeftBehind,
    /// Files arrive without their locks.
    LocksLeftBehind,
}

/// Whether this build has planted faults. It takes debug assertions too, because a release that is built together with the simulator gets
/// the simulator's features.
const ENABLED: bool = cfg!(all(feature = "planted-faults", debug_assertions));

thread_local! {
    static PLANTED: std::cell::Cell<Option<MetaFault>> = const { std::cell::Cell::new(None) };
}

/// Breaks one rule on this thread; `None` restores all.
#[cfg(feature = "planted-faults")]
pub fn set_meta_fault(fault: Option<MetaFault>) {
    PLANTED.with(|cell| cell.set(fault));
}

pub(crate) fn has(fault: MetaFault) -> bool {
    ENABLED && PLANTED.with(|cell| cell.get()) == Some(fault)
}
