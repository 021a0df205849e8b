//! Gives the block of a slow copy to a second, faster worker, because one owed block holds a region's watermark back.
//!
//! Both copies go on until the first one is in the ledger. A block has at most one second copy at a time, and that one gets no third. If all
//! workers share a slow link, none of them is faster, and nothing is copied twice.

use super::Dispatcher;
use crate::leases::{Grant, LeaseTarget, TaskKind};
use crate::workers::Pace;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, LocalTime, LogIndex, SessionId, TaskId};

/// No younger copy counts as slow.
const SLOW_AFTER_US: LocalTime = 2_000_000;
/// A copy is slow for a worker when that could have made it so many times.
const SLOWER: u64 = 8;
/// A worker that has copied nothing yet gets a copy of this age, but only one such worker at a time.
const TRIAL_AFTER_US: LocalTime = 10_000_000;
/// How many of the oldest copies one search looks at.
const SEARCHED: usize = 16;

impl Dispatcher {
    /// A slow copy of another worker that this one should make too. The operator's limit on the rate holds for it.
    pub(super) fn second_copy(
        &mut self,
        kv: &dyn KvRead,
        worker: SessionId,
        now: LocalTime,
    ) -> Result<Option<(TaskKind, LeaseTarget, LogIndex)>, StorageError> {
        if self.outage.lasts() || self.rate_limiter.is_spent() {
            return Ok(None);
        }
        let (pace, may_try) = (self.workers.pace(worker), !self.lease_table.has_stragglers());
        let slow = |(task, grant): (TaskId, &Grant)| {
            let (LeaseTarget::Copy(block), age) = (grant.target, now.saturating_sub(grant.began)) else { return None };
            let is_slow = match pace {
                Some(pace) => age >= SLOW_AFTER_US.max(pace.expected_us(block.size).saturating_mul(SLOWER)),
                None => may_try && age >= TRIAL_AFTER_US,
            };
            (is_slow && grant.worker != worker).then_some((task, grant.worker, block, age))
        };
        let Some((task, straggler, block, age)) = self.lease_table.lone_copies().take(SEARCHED).find_map(slow) else {
            return Ok(None);
        };
        self.lease_table.set_aside(task);
        self.workers.set_pace(straggler, Pace { bytes: block.size, took_us: age });
        let Some((added, head_first, class)) = self.lacking(kv, block)? else { return Ok(None) };
        Ok(Some((TaskKind::Copy { block, head_first, class }, LeaseTarget::Copy(block), added)))
    }

    /// Ends the leases for the copies of a block, and returns the one that is not a straggler's. If there are two, the unfinished one is revoked.
    pub(super) fn release_copies(&mut self, block: BlockKey) -> Option<Grant> {
        let [copy, straggler] = [LeaseTarget::Copy(block), LeaseTarget::Straggler(block)].map(|it| self.lease_table.release(it));
        let both = copy.iter().chain(&straggler).filter(|(_, grant)| straggler.is_some() && !grant.answered);
        self.revoked.extend(both.map(|(task, grant)| (grant.worker, *task)));
        copy.map(|(_, grant)| grant)
    }

    /// The tasks that their workers should give up, since the last call.
    pub fn take_revoked(&mut self) -> Vec<(SessionId, TaskId)> {
        std::mem::take(&mut self.revoked)
    }
}
