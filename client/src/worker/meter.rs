//! Measures the bytes that a worker's copies transfer. Pure.
//!
//! A copy reads a block from one bucket and then writes it to another. Usually one phase crosses a slow link, and the other comes in
//! bursts, which say nothing about the rate. So only the slower phase counts: the one that more copies are in.

use farshore_types::TRANSFER_COST;

/// The phase of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum CopyPhase {
    Read = 0,
    #[default]
    Write = 1,
}

/// Weight of one tick in the moving average of the copies in each phase.
const WEIGHT: f64 = 0.1;

/// How far a copy is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub phase: CopyPhase,
    /// Bytes of the block that are read, and those that are written.
    pub bytes: [u64; 2],
}

#[derive(Debug, Default)]
pub(super) struct CopyMeter {
    /// Mean number of copies in each phase.
    copies: [f64; 2],
    /// Bytes of the copies that have ended.
    ended: u64,
    /// Bytes that each phase had transferred at the last tick.
    last_bytes: [u64; 2],
    work: u64,
}

impl CopyMeter {
    /// Records that a copy of `bytes`, or another task, has succeeded.
    pub fn ended(&mut self, bytes: u64) {
        self.ended += bytes;
        self.work += TRANSFER_COST;
    }

    /// Samples the running copies. Returns the total work so far, which never decreases.
    pub fn tick(&mut self, running: impl Iterator<Item = Position>) -> u64 {
        let (mut copies, mut moved) = ([0.0; 2], [self.ended; 2]);
        for position in running {
            copies[position.phase as usize] += 1.0;
            (0..2).for_each(|phase| moved[phase] += position.bytes[phase]);
        }
        (0..2).for_each(|phase| self.copies[phase] += WEIGHT * (copies[phase] - self.copies[phase]));
        let slower = self.slower() as usize;
        self.work += moved[slower].saturating_sub(self.last_bytes[slower]);
        // Bytes that are moved again after a failure count again, since the line has carried them.
        self.last_bytes = moved;
        self.work
    }

    pub fn slower(&self) -> CopyPhase {
        if self.copies[0] > self.copies[1] { CopyPhase::Read } else { CopyPhase::Write }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bursts_of_the_fast_half_do_not_count() {
        let mut meter = CopyMeter::default();
        let block = 4 << 20;
        let mut work = vec![];
        for second in 0..64 {
            // Two copies are written at 32 KiB/s each; once in a while another block is read at once.
            let written = (second % 16) * (32 << 10);
            if second % 16 == 0 && second > 0 {
                meter.ended(16 * (32 << 10));
            }
            let copy = Position { phase: CopyPhase::Write, bytes: [block, written] };
            work.push(meter.tick([copy].into_iter()));
        }
        let steps = work.windows(2).map(|pair| pair[1] - pair[0]);
        assert!(steps.into_iter().all(|step| (32 << 10..=(32 << 10) + TRANSFER_COST).contains(&step)), "{work:?}");
        assert_eq!(meter.slower(), CopyPhase::Write);
    }

    #[test]
    fn a_far_source_is_the_slower_half() {
        let mut meter = CopyMeter::default();
        let copy = |bytes| Position { phase: CopyPhase::Read, bytes: [bytes, 0] };
        meter.tick([copy(0)].into_iter());
        assert_eq!(meter.tick([copy(100)].into_iter()), 100);
        assert_eq!(meter.slower(), CopyPhase::Read);
        // It fails, and begins again.
        assert_eq!(meter.tick([copy(0)].into_iter()), 100);
        assert_eq!(meter.tick([copy(150)].into_iter()), 250);
    }
}
