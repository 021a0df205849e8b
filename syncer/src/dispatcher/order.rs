//! Chooses the next task, in the order that [`super`] states.

use super::goal::Lacking;
use super::{Dispatcher, IDLE_US};
use crate::cursor::PAGE;
use crate::leases::{LeaseTarget, TaskKind};
use crate::ledger::counters::Class;
use crate::ledger::damage::{damage, damage_after};
use crate::ledger::deletions::{deletable, pending_deletion};
use crate::ledger::history::history;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, LocalTime, LogIndex};

impl Dispatcher {
    pub(super) fn next_task(
        &mut self,
        kv: &dyn KvRead,
        is_identity_due: bool,
        now: LocalTime,
    ) -> Result<Option<(TaskKind, LeaseTarget, LogIndex)>, StorageError> {
        if self.outage.lasts() && (self.lease_table.has_unanswered() || !self.outage.may_probe(now)) {
            return Ok(None);
        }
        if is_identity_due {
            if now < self.identity_idle_until || self.lease_table.is_leased(LeaseTarget::Identity) {
                return Ok(None);
            }
            self.identity_idle_until = now.saturating_add(IDLE_US);
            return Ok(Some((TaskKind::Identify, LeaseTarget::Identity, LogIndex(0))));
        }
        // Only deletions free space in a full bucket. Without this check, copies of owed blocks would starve them.
        if std::mem::take(&mut self.outage.is_full)
            && let Some(block) = self.next_deletion(kv, now)?
        {
            return Ok(Some((TaskKind::Delete { block }, LeaseTarget::Delete(block), LogIndex(0))));
        }
        if self.may_copy() {
            if let Some((block, (added, head_first, class))) = self.next_copy(kv, now)? {
                return Ok(Some((TaskKind::Copy { block, head_first, class }, LeaseTarget::Copy(block), added)));
            }
            if let Some(block) = self.next_repair(kv, now)? {
                let kind = TaskKind::Copy { block, head_first: true, class: Class::Repair };
                return Ok(Some((kind, LeaseTarget::Copy(block), LogIndex(0))));
            }
        }
        if let Some(block) = self.next_deletion(kv, now)? {
            return Ok(Some((TaskKind::Delete { block }, LeaseTarget::Delete(block), LogIndex(0))));
        }
        match &self.listing {
            Some((run, after)) if !self.lease_table.is_leased(LeaseTarget::List) => {
                Ok(Some((TaskKind::List { run: *run, after: after.clone() }, LeaseTarget::List, LogIndex(0))))
            }
            _ => Ok(None),
        }
    }

    fn next_copy(&mut self, kv: &dyn KvRead, now: LocalTime) -> Result<Option<(BlockKey, Lacking)>, StorageError> {
        while let Some(block) = self.priority.pop_front() {
            self.prioritised.remove(&block);
            if let Some((added, head_first, _)) = self.leasable(kv, block, now)? {
                self.ready.remove(&(added, block));
                return Ok(Some((block, (added, head_first, Class::Reader))));
            }
        }
        while let Some((_, block)) = self.ready.pop_first() {
            if let Some(lacking) = self.leasable(kv, block, now)? {
                return Ok(Some((block, lacking)));
            }
            if self.lacking(kv, block)?.is_none() {
                self.backoff.forget(block);
            }
        }
        if self.is_goals_turn()
            && let Some(copy) = self.next_for_goal(kv, now)?
        {
            return Ok(Some(copy));
        }
        while let Some(block) = self.next_in_order(kv)? {
            if let Some(lacking) = self.leasable(kv, block, now)? {
                return Ok(Some((block, lacking)));
            }
        }
        self.next_for_goal(kv, now)
    }

    /// `None` unless the block is lacking, and neither leased nor delayed.
    pub(super) fn leasable(&self, kv: &dyn KvRead, block: BlockKey, now: LocalTime) -> Result<Option<Lacking>, StorageError> {
        let waits = self.lease_table.is_leased(LeaseTarget::Copy(block)) || self.backoff.is_delayed(block, now);
        if waits { Ok(None) } else { self.lacking(kv, block) }
    }

    /// The next owed row after the cursor. When the rows are exhausted, the cursor starts over at the lowest block that
    /// overflowed the backoff table.
    fn next_in_order(&mut self, kv: &dyn KvRead) -> Result<Option<BlockKey>, StorageError> {
        let until = history(kv)?.until;
        if until > LogIndex(0) && self.cursor.index() <= until {
            if self.new_writes.index() <= until {
                self.new_writes.seek(until.next());
            }
            if let Some(block) = self.new_writes.next(kv)? {
                return Ok(Some(block));
            }
        }
        let next = self.cursor.next(kv)?;
        if next.is_none()
            && let Some(lowest) = self.backoff.take_overflow()
        {
            self.cursor.seek(lowest);
        }
        Ok(next)
    }

    fn next_repair(&mut self, kv: &dyn KvRead, now: LocalTime) -> Result<Option<BlockKey>, StorageError> {
        if self.repairs.is_empty() && now >= self.repairs_idle_until {
            let rows = damage_after(kv, self.damage_after, PAGE)?;
            self.damage_after = rows.last().map(|(block, _)| *block);
            self.repairs = rows.into_iter().map(|(block, _)| block).collect();
            if self.repairs.len() < PAGE {
                self.damage_after = None;
                self.repairs_idle_until = now.saturating_add(IDLE_US);
            }
        }
        while let Some(block) = self.repairs.pop_front() {
            let free = !self.lease_table.is_leased(LeaseTarget::Copy(block)) && !self.backoff.is_delayed(block, now);
            if free && damage(kv, block)?.is_some() {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }

    fn next_deletion(&mut self, kv: &dyn KvRead, now: LocalTime) -> Result<Option<BlockKey>, StorageError> {
        if now < self.deletions_backoff_until || !self.window.is_open(kv)? {
            return Ok(None);
        }
        if self.deletions.is_empty() && now >= self.deletions_idle_until {
            // Deletions in flight are still at the head of the queue, so the page must be longer by their number.
            let limit = PAGE + self.lease_table.len();
            let found = deletable(kv, self.window.horizon, limit)?;
            self.deletions = found.into_iter().filter(|block| !self.lease_table.is_leased(LeaseTarget::Delete(*block))).collect();
            if self.deletions.is_empty() {
                self.deletions_idle_until = now.saturating_add(IDLE_US);
            }
        }
        while let Some(block) = self.deletions.pop_front() {
            let tasks = [LeaseTarget::Delete(block), LeaseTarget::Copy(block), LeaseTarget::Straggler(block)];
            let free = !tasks.into_iter().any(|task| self.lease_table.is_leased(task));
            // A rewind may have moved the drop beyond the deletion horizon since the page was read.
            if free && pending_deletion(kv, block)?.is_some_and(|dropped| dropped <= self.window.horizon) {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }
}
