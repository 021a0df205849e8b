//! Gathers records into batches, whose steps share entries of the changelog, and whose small files share packs (decision 0141).
//!
//! A batch is due when it is full, when its oldest record has waited long enough, or when somebody waits for one of its records.
//! The first few records after a pause wait for nothing, so only a series of changes is delayed.

use super::backlog::Backlog;
use super::{Fault, Step, WriteBackState};
use farshore_types::pack::{MAX_PACKED_BYTES, PackedWrite};
use farshore_types::{AnyOp, Change, ChunkRange, ExtendedChange, ExtendedOp, JournalAction, Op, Slice, Uuid};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

#[doc(hidden)]
impl WriteBackState {
    /// Says that somebody waits for the records up to this one.
    pub fn hurry(&mut self, sequence: u64) {
        self.backlog.hurry(sequence);
    }

    /// Whether somebody waits for one of these records.
    pub fn is_awaited(&self, sequences: RangeInclusive<u64>) -> bool {
        self.backlog.is_awaited(sequences)
    }

    /// How long a change may wait for others.
    pub fn gather(&self) -> Duration {
        self.backlog.gather()
    }

    /// The time until the next batch is due; `None` without any record for it.
    pub fn batch_due_in(&self, now_us: u64) -> Option<Duration> {
        self.backlog.due_in(now_us).map(|time| if self.is_ending { Duration::ZERO } else { time })
    }

    /// The next steps to commit, if they are due.
    pub fn next_batch(&mut self, now_us: u64) -> Option<Vec<Step>> {
        let fault = self.fault;
        self.batch_due_in(now_us).filter(Duration::is_zero).map(|_| self.backlog.next_batch(|backlog| next_step(backlog, fault)))
    }
}

pub(super) fn next_step(backlog: &mut Backlog, fault: Option<Fault>) -> Option<Step> {
    if fault == Some(Fault::WriteOvertaken) {
        backlog.delay_write();
    }
    backlog.next_step()
}

#[doc(hidden)]
impl Step {
    /// The request for this step. A write must have its uploaded slices, or else its pack and its part of that.
    pub fn into_op(self, journal: Uuid, packed: Option<(Slice, ChunkRange)>) -> AnyOp {
        let (first, sequence) = (self.first, self.record.sequence);
        let change = match (self.record.truncated(), self.record.change, packed) {
            (Some(ino), ..) => ExtendedChange::Truncate { ino },
            (None, Change::Write { ino, clear_set_id, .. }, Some((pack, part))) => {
                ExtendedChange::WritePacked(PackedWrite { ino, pack, part, clear_set_id })
            }
            (None, change, _) => {
                return Op::Journal { journal, action: JournalAction::Apply { first, last: sequence, change } }.into();
            }
        };
        ExtendedOp::Apply { journal, sequence, change }.into()
    }

    /// Divides the small files of a batch among packs of one block. Each pack lists the positions of its steps, with their parts.
    ///
    /// A write that the batch follows by another one of the same file stays out. If that dropped the only reference so far, the cluster
    /// would drop the pack, and refuse the writes of its other files.
    pub fn packs(batch: &[Step], block_size: u32) -> Vec<Vec<(usize, ChunkRange)>> {
        let mut last_writes = BTreeMap::new();
        for (at, step) in batch.iter().enumerate() {
            if let Change::Write { ino, slices, is_append, .. } = &step.record.change {
                let is_small = matches!(&slices[..], [only] if only.file_start() == 0 && only.size <= MAX_PACKED_BYTES);
                last_writes.insert(*ino, (is_small && !is_append).then(|| (at, slices[0].size)));
            }
        }
        let (mut packs, mut position) = (Vec::<Vec<_>>::new(), 0);
        for (at, length) in BTreeMap::from_iter(last_writes.into_values().flatten()) {
            if packs.is_empty() || position + length > block_size {
                packs.push(Vec::new());
                position = 0;
            }
            packs.last_mut().expect("one was added if there was none").push((at, ChunkRange { position, length }));
            position += length;
        }
        packs.retain(|pack| pack.len() > 1);
        packs
    }
}
