//! Planted faults: a test breaks one law at a time, to show that the checks find it.
//!
//! Without the feature `planted-faults` nothing can be planted, and [`is`] is always `false`.

/// One broken rule, or one plausible misreading of it. The names are those of the formal model of the laws.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// data_synced ignores uncopied intervals (13).
    SmallestPendingMinusOne,
    /// Objects are deleted when every cluster has applied the drop, not when its floor has passed it (14).
    DeleteAtAck,
    /// Ids come from a counter in shared state alone (7). Planted where ids are issued.
    NoSlots,
    /// An uncopied interval is forgotten one entry after its drop (13).
    ForgetIntervalEarly,
    /// Blocks that a rewind makes live again are not owed (20).
    RewindWithoutReowing,
    /// The deletion rule considers only clusters that are up, not the whole roster (14). Planted where the roster is read.
    LiveInsteadOfRoster,
    /// A cluster reports a floor without committing it (14).
    FloorNotCommitted,
    /// A mirrored entry is judged when proposed, not when applied (3). Planted where entries are applied.
    JudgeOutsideApply,
    /// A reported floor is a bare LogIndex, compared without its lineage (14).
    BareFloor,
    /// An uncopied interval is forgotten when data_synced, not the committed floor, has passed it (13).
    ForgetAtDataSynced,
    /// Uncopied intervals above the floor are merged, and a rewind cuts them (13).
    MergeIntervals,
    /// data_synced is not null below the cluster's own floor or with unverified blocks (20).
    NoNullAfterRewind,
    /// The next slot is read from shared state, which a rewind takes back (7). Planted where slots are taken.
    SlotInSharedState,
    /// An origin names a region without the incarnation, so a replaced bucket seems to hold the block (12).
    OriginIsARegion,
    /// The lease before a deletion counts from the drop, not from when the last floor passed it (14). Planted where deletions are
    /// decided.
    LeaseFromDrop,
    /// The objects of a region without a cluster are deleted as soon as they are dropped, since that region is on no roster
    /// (14). Planted where deletions are decided.
    NoFloorsForABucket,
    /// A full sync deletes every object that no live slice names, even those that a session may still commit (17).
    UnknownIsOrphan,
    /// A goal counts as reached without the blocks that were dropped after it (13).
    GoalSkipsDropped,
    /// An uncopied interval ends when the first of its blocks is copied (13).
    IntervalEndsWithOneBlock,
}

impl Plant {
    pub const ALL: [Plant; 19] = [
        Plant::SmallestPendingMinusOne,
        Plant::DeleteAtAck,
        Plant::NoSlots,
        Plant::ForgetIntervalEarly,
        Plant::RewindWithoutReowing,
        Plant::LiveInsteadOfRoster,
        Plant::FloorNotCommitted,
        Plant::JudgeOutsideApply,
        Plant::BareFloor,
        Plant::ForgetAtDataSynced,
        Plant::MergeIntervals,
        Plant::NoNullAfterRewind,
        Plant::SlotInSharedState,
        Plant::OriginIsARegion,
        Plant::LeaseFromDrop,
        Plant::NoFloorsForABucket,
        Plant::UnknownIsOrphan,
        Plant::GoalSkipsDropped,
        Plant::IntervalEndsWithOneBlock,
    ];
}

/// Whether this build has planted faults. It takes debug assertions too, because a release that is built together with the simulator gets
/// the simulator's features.
const ENABLED: bool = cfg!(all(feature = "planted-faults", debug_assertions));

thread_local! {
    static PLANTED: std::cell::Cell<Option<Plant>> = const { std::cell::Cell::new(None) };
}

/// Breaks one rule on this thread; `None` restores all rules. Panics in a build without debug assertions.
#[cfg(feature = "planted-faults")]
pub fn set(plant: Option<Plant>) {
    assert!(plant.is_none() || ENABLED, "only builds with debug assertions have planted faults");
    PLANTED.with(|cell| cell.set(plant));
}

/// Whether this rule is broken on this thread.
pub fn is(plant: Plant) -> bool {
    ENABLED && PLANTED.with(|cell| cell.get()) == Some(plant)
}
