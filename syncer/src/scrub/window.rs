//! The blocks that a pass is working on. Their reads end in any order, and the pass's position moves past them in the order of their keys.

use super::Scrub;
use crate::ledger::damage::DamageKind;
use crate::slices::live_slices_in;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, LocalTime, SessionId, SliceId, TaskId};
use std::collections::VecDeque;

/// The most blocks in a window. It is filled again when half of them are left.
const BLOCKS_MAX: usize = 512;
/// The most slices that one filling reads.
const SLICES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Waiting {
        until: LocalTime,
    },
    Leased {
        task: TaskId,
        worker: SessionId,
        deadline: LocalTime,
    },
    /// The ledger does not list the damage yet.
    Found(DamageKind),
    Ended(Outcome),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Intact,
    Damaged,
    Unreadable,
    Skipped,
    /// The block was added or dropped during the pass.
    Passing,
}

pub(super) struct Read {
    pub block: BlockKey,
    /// The length and the checksum that its object must have.
    pub expected: (u32, Option<u32>),
    pub refusals: u32,
    pub step: Step,
}

#[derive(Default)]
pub(super) struct Window {
    pub reads: VecDeque<Read>,
    /// Whether no block follows those in the window.
    is_last: bool,
}

impl Window {
    /// Moves the pass past the blocks that have ended, and takes in further ones. Returns whether any are left.
    pub fn advance(&mut self, kv: &dyn KvRead, scrub: &mut Scrub, block_size: u32) -> Result<bool, StorageError> {
        while let Some(&Read { block, step: Step::Ended(outcome), .. }) = self.reads.front() {
            match outcome {
                Outcome::Intact | Outcome::Damaged => scrub.read.add(block.size),
                Outcome::Unreadable => scrub.unreadable.add(block.size),
                Outcome::Skipped => scrub.skipped.add(block.size),
                Outcome::Passing => {}
            }
            scrub.damaged += u64::from(outcome == Outcome::Damaged);
            scrub.after = Some(block);
            self.reads.pop_front();
        }
        if !self.is_last && self.reads.len() <= BLOCKS_MAX / 2 {
            self.fill(kv, scrub, block_size)?;
        }
        Ok(!self.is_last || !self.reads.is_empty())
    }

    fn fill(&mut self, kv: &dyn KvRead, scrub: &Scrub, block_size: u32) -> Result<(), StorageError> {
        let after = self.reads.back().map(|read| read.block).or(scrub.after);
        let slices = live_slices_in(kv, after.map_or(SliceId(0), |block| block.slice), None, SLICES_MAX)?;
        for slice in &slices {
            let step = if slice.added > scrub.begin { Step::Ended(Outcome::Passing) } else { Step::Waiting { until: 0 } };
            for block in slice.blocks(block_size).filter(|block| Some(*block) > after) {
                if self.reads.len() == BLOCKS_MAX {
                    return Ok(());
                }
                let expected = (slice.stored_length(block), slice.checksums.get(block.index as usize).copied());
                self.reads.push_back(Read { block, expected, refusals: 0, step });
            }
        }
        self.is_last = slices.len() < SLICES_MAX;
        Ok(())
    }

    /// The read that is leased under this id.
    pub fn leased(&mut self, id: TaskId) -> Option<&mut Read> {
        self.reads.iter_mut().find(|read| matches!(read.step, Step::Leased { task, .. } if task == id))
    }

    /// Ends the leases for whose worker and deadline `is_over` holds. Returns the number of the others.
    pub fn end_leases(&mut self, is_over: impl Fn(SessionId, LocalTime) -> bool) -> usize {
        let mut left = 0;
        for read in &mut self.reads {
            match read.step {
                Step::Leased { worker, deadline, .. } if is_over(worker, deadline) => read.step = Step::Waiting { until: 0 },
                Step::Leased { .. } => left += 1,
                _ => {}
            }
        }
        left
    }
}
