//! Copies the missed blocks that were live at one index, the *goal* (law 13).
//!
//! While a program overwrites a page faster than it can be copied, every index lacks a block that is dropped by the time of its copy. So the
//! watermark moves only if some dropped blocks are copied all the same. A goal lives in the leader's memory, and any index is a safe one.

use super::Dispatcher;
use crate::ledger::counters::Class;
use crate::ledger::missed::{MissedKey, missed, missed_after};
use crate::ledger::owed::{first_owed, owed};
use crate::ledger::uncopied::uncopied_at;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, LocalTime, LogIndex};
use std::collections::VecDeque;

/// The most rows that are read at once. No more are read while so many of their blocks wait.
const ROWS_MAX: usize = 16_384;
/// A goal fails with a block whose copy has failed so often. Its source may be lost, and a later goal does not need it.
const TRIES_MAX: u32 = 3;

/// How far the copies for a goal are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GoalState {
    Copying,
    /// Its blocks have arrived, and [`crate::LocalOp::Reached`] is due.
    Copied,
    /// The ledger knows that no block is lacking there.
    Reached,
    /// One of its blocks cannot be copied.
    Failed,
}

/// A block to copy: its add index, whether it needs a HEAD first, and its class.
pub(super) type Lacking = (LogIndex, bool, Class);

pub(super) struct Goal {
    index: LogIndex,
    /// The last row that was read, and whether no other has followed it then.
    read: Option<MissedKey>,
    has_read_all: bool,
    /// The blocks of those rows that may still be lacking. The first `handed_out` of them have been offered.
    blocks: VecDeque<BlockKey>,
    handed_out: usize,
    /// Whether its live blocks are here. They come first, because the watermark may then pass the goal by itself.
    has_live_blocks: bool,
    /// It takes turns with the owed blocks, so that it cannot delay that for long.
    has_turn: bool,
    has_failed: bool,
}

impl Goal {
    pub fn advance(&mut self, kv: &dyn KvRead) -> Result<(), StorageError> {
        self.has_live_blocks = first_owed(kv)?.is_none_or(|(added, _, _)| added > self.index);
        self.has_read_all = false;
        if self.has_live_blocks && self.blocks.len() < ROWS_MAX {
            let page = missed_after(kv, self.index, self.read, ROWS_MAX)?;
            (self.read, self.has_read_all) = (page.last().copied().or(self.read), page.len() < ROWS_MAX);
            self.blocks.extend(page.into_iter().filter(|(_, added, _)| *added <= self.index).map(|(_, _, block)| block));
        }
        while let Some(block) = self.blocks.front()
            && missed(kv, *block)?.is_none()
        {
            self.blocks.pop_front();
            self.handed_out = self.handed_out.saturating_sub(1);
        }
        Ok(())
    }

    pub fn copy_failed(&mut self, block: BlockKey, tries: u32) {
        self.has_failed |= tries >= TRIES_MAX && self.blocks.contains(&block);
    }

    fn wants_copies(&self) -> bool {
        self.has_live_blocks && !self.has_failed
    }
}

impl Dispatcher {
    pub fn goal(&self) -> Option<LogIndex> {
        self.goal.as_ref().map(|goal| goal.index)
    }

    /// Names the goal. The present one goes on if it is named again.
    pub fn aim(&mut self, index: Option<LogIndex>) {
        if self.goal() != index {
            let (read, has_read_all, blocks, handed_out, has_live_blocks, has_turn, has_failed) = Default::default();
            self.goal =
                index.map(|index| Goal { index, read, has_read_all, blocks, handed_out, has_live_blocks, has_turn, has_failed });
        }
    }

    /// `None` without a goal.
    pub fn goal_state(&mut self, kv: &dyn KvRead) -> Result<Option<GoalState>, StorageError> {
        let Some(goal) = &mut self.goal else { return Ok(None) };
        goal.advance(kv)?;
        Ok(Some(if goal.has_live_blocks && uncopied_at(kv, goal.index)?.is_none() {
            GoalState::Reached
        } else if goal.has_failed {
            GoalState::Failed
        } else if goal.has_read_all && goal.blocks.is_empty() {
            GoalState::Copied
        } else {
            GoalState::Copying
        }))
    }

    /// `None` unless the block is owed, or is missed and the goal wants it now.
    pub(super) fn lacking(&self, kv: &dyn KvRead, block: BlockKey) -> Result<Option<Lacking>, StorageError> {
        if let Some((added, row)) = owed(kv, block)? {
            return Ok(Some((added, row.unverified, row.class)));
        }
        let Some(goal) = self.goal.as_ref().filter(|goal| goal.wants_copies()).map(|goal| goal.index) else { return Ok(None) };
        Ok(missed(kv, block)?.filter(|row| (row.added..row.dropped).contains(&goal)).map(|row| (row.added, false, Class::Live)))
    }

    /// Whether the goal goes before the owed blocks this time.
    pub(super) fn is_goals_turn(&mut self) -> bool {
        self.goal.as_mut().is_some_and(|goal| {
            goal.has_turn = !goal.has_turn;
            goal.has_turn
        })
    }

    /// The first block is offered each time, because the table of backoffs may have had no room for it.
    pub(super) fn next_for_goal(&mut self, kv: &dyn KvRead, now: LocalTime) -> Result<Option<(BlockKey, Lacking)>, StorageError> {
        let mut at = 0;
        while let Some(goal) = self.goal.as_mut().filter(|goal| goal.wants_copies())
            && let Some(&block) = goal.blocks.get(at)
        {
            goal.handed_out = goal.handed_out.max(at + 1);
            at = goal.handed_out;
            if let Some(lacking) = self.leasable(kv, block, now)? {
                return Ok(Some((block, lacking)));
            }
        }
        Ok(None)
    }
}
