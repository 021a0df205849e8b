//! A dispatcher's figures for the leader and operators, and the controls by which operators steer it.

use super::Dispatcher;
use crate::leases::LeaseTarget;
use crate::ledger::deletions::deletable;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, LocalTime, Reason, SessionId, TaskId};
use std::collections::BTreeMap;

impl Dispatcher {
    /// The number of live leases.
    pub fn leases(&self) -> usize {
        self.lease_table.len()
    }

    /// The number of leases that a worker has not answered.
    pub fn leased_to(&self, worker: SessionId) -> u32 {
        self.lease_table.unanswered_by(worker)
    }

    /// Whether any worker owes the answer to a task other than a listing.
    pub fn awaits_answers(&self) -> bool {
        self.lease_table.has_unanswered()
    }

    /// Whether a listing is wanted or a deletion is due. Both need a worker, although no block may be owed.
    pub fn has_upkeep(&self, kv: &dyn KvRead) -> Result<bool, StorageError> {
        Ok(self.listing.is_some() || (self.window.is_open(kv)? && !deletable(kv, self.window.horizon, 1)?.is_empty()))
    }

    /// The number of workers that offer slots.
    pub fn offering(&self) -> usize {
        self.workers.len()
    }

    /// The number of leases that have expired.
    pub fn expired(&self) -> u64 {
        self.expired
    }

    /// The worker that holds a task, and the lease's deadline. `None` if the task has ended.
    pub fn holder(&self, task: TaskId) -> Option<(SessionId, LocalTime)> {
        self.lease_table.get(task).map(|grant| (grant.worker, grant.deadline))
    }

    /// Whether a worker has a lease on the deletion of a block.
    pub fn is_deleting(&self, block: BlockKey) -> bool {
        self.lease_table.is_leased(LeaseTarget::Delete(block))
    }

    /// Whether a worker has a lease on the copy or the repair of a block.
    pub fn is_copying(&self, block: BlockKey) -> bool {
        [LeaseTarget::Copy(block), LeaseTarget::Straggler(block)].into_iter().any(|target| self.lease_table.is_leased(target))
    }

    /// The number of blocks whose last copy failed, by reason. Only this leader knows it, and it counts at most 65,536 blocks.
    pub fn failing(&self) -> BTreeMap<Reason, u64> {
        self.backoff.reasons()
    }

    /// The blocks whose last copy failed, in order.
    pub fn failing_blocks(&self) -> impl Iterator<Item = BlockKey> {
        self.backoff.blocks()
    }

    /// The reason for a block's last failed copy, and the number of failures.
    pub fn failure(&self, block: BlockKey) -> Option<(Reason, u32)> {
        self.backoff.failure(block)
    }

    /// The time since which deletions have kept failing, if they have.
    pub fn deletions_fail_since(&self, now: LocalTime) -> Option<LocalTime> {
        self.failed_deletions.since(now)
    }

    /// Tries all failing blocks again at once, or those that failed for this reason. Returns their number.
    pub fn retry(&mut self, reason: Option<Reason>) -> u64 {
        self.outage.ended();
        self.repairs_idle_until = 0;
        self.backoff.end_delays(reason)
    }
}
