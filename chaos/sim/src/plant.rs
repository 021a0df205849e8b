//! Planted faults. Tests plant one at a time, to show that the simulator finds it. Builds without debug assertions have none of those in
//! the product's own crates.

pub use farshore_client::internal::promises::Fault as HolderFault;
pub use farshore_client::internal::streams::Fault as StreamFault;
pub use farshore_client::internal::writeback::Fault as WriteBackFault;
pub use farshore_meta::MetaFault;
pub use farshore_primary::plant::{PromiseFault, PurgeFault, ZoneFault};

/// A broken law, planted in the ledger, in apply, in a mount's streams, or in the simulator's own wiring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// data_synced is the smallest pending block's add index minus one (13).
    SmallestPending,
    /// An uncopied interval is forgotten one entry after the drop (13).
    ForgetIntervalEarly,
    /// The acknowledged index counts as a floor (14).
    DeleteAtAck,
    /// A new session resends the unanswered requests of an ended one (10).
    RetryUnderNewSession,
    /// A retried request is applied again instead of returning the stored reply (10).
    ReplyTableIgnored,
    /// A node answers queries without proving that it still leads (9).
    StaleRead,
    /// A mirror judges an entry only before the proposal, not in apply (3).
    JudgeOutsideApply,
    /// Blocks that a rewind makes live again are not owed (20).
    RewindWithoutReowing,
    /// A node applies entries that its own log has not flushed (5).
    ApplyAheadOfLog,
    /// A node keeps its vote after it has lost acknowledged entries (24).
    VoteAfterLoss,
    /// Messages are accepted without checking their checksum.
    FlippedBitsBelieved,
    /// A row of the state is read without checking its checksum (5).
    FlippedRowBelieved,
    /// A row with a wrong checksum counts as absent (5).
    FlippedRowSkipped,
    /// No node verifies its state in the background (5).
    StateNeverVerified,
    /// No leader names a goal, so no dropped block is copied (13).
    NoGoals,
    /// A worker's evidence does not match the object in the bucket (16).
    FalseEvidence,
    /// A broken rule of a mount's two streams (9, 29).
    Streams(StreamFault),
    /// A broken rule of marks and promises in a cluster (29, 34).
    Promises(PromiseFault),
    /// The same in a mount (29).
    Holder(HolderFault),
    /// A broken rule of the purge, by which a file ends while it is open at a mirror.
    Purge(PurgeFault),
    /// The lease before a deletion counts from the drop, not from the last floor that has passed it (14).
    LeaseFromDrop,
    /// A broken rule of a journal's order or leases (10).
    WriteBack(WriteBackFault),
    /// A broken rule of journals or packs in the state machine (10, 14, 29).
    Meta(MetaFault),
    /// An operation that a write-back mount sends directly does not wait for the changes that are kept back (10).
    JournalOvertaken,
    /// A standby node gets a vote without an operator's command.
    StandbyVotes,
    /// The timer that resting groups share forgets a follower once it rests.
    RestingFollowerForgotten,
    /// The same for a leader.
    RestingLeaderForgotten,
    /// A broken rule between the zones of a volume (42).
    Zones(ZoneFault),
    /// After a failover, a client goes on in one zone before the others have welcomed it (9).
    HistoryOfOneZone,
    /// A client gives a top up before it has removed the junction.
    TopRemovedFirst,
}

impl Fault {
    /// The corresponding fault in the syncer, if this one is planted there.
    fn of_syncer(self) -> Option<farshore_syncer::plant::Plant> {
        use farshore_syncer::plant::Plant;
        match self {
            Fault::SmallestPending => Some(Plant::SmallestPendingMinusOne),
            Fault::ForgetIntervalEarly => Some(Plant::ForgetIntervalEarly),
            Fault::DeleteAtAck => Some(Plant::DeleteAtAck),
            Fault::JudgeOutsideApply => Some(Plant::JudgeOutsideApply),
            Fault::RewindWithoutReowing => Some(Plant::RewindWithoutReowing),
            Fault::LeaseFromDrop => Some(Plant::LeaseFromDrop),
            _ => None,
        }
    }
}

thread_local! {
    static PLANTED: std::cell::Cell<Option<Fault>> = const { std::cell::Cell::new(None) };
}

/// Plants one fault on this thread; `None` removes it.
pub fn set(fault: Option<Fault>) {
    PLANTED.with(|cell| cell.set(fault));
    farshore_syncer::plant::set(fault.and_then(Fault::of_syncer));
    farshore_meta::set_meta_fault(if let Some(Fault::Meta(fault)) = fault { Some(fault) } else { None });
    farshore_primary::plant::set_reads_unproven(fault == Some(Fault::StaleRead));
    farshore_primary::plant::set_goals_unnamed(fault == Some(Fault::NoGoals));
    farshore_primary::plant::set_reply_table_ignored(fault == Some(Fault::ReplyTableIgnored));
    farshore_primary::plant::set_promise_fault(if let Some(Fault::Promises(fault)) = fault { Some(fault) } else { None });
    farshore_primary::plant::set_zone_fault(if let Some(Fault::Zones(fault)) = fault { Some(fault) } else { None });
    farshore_primary::plant::set_purge_fault(if let Some(Fault::Purge(fault)) = fault { Some(fault) } else { None });
}

/// The fault that is planted on this thread.
pub(crate) fn planted() -> Option<Fault> {
    PLANTED.with(|cell| cell.get())
}

/// Whether this fault is planted on this thread.
pub fn is(fault: Fault) -> bool {
    planted() == Some(fault)
}
