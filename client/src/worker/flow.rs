//! Adds up what all copies of a worker move. Pure.
//!
//! A copy reads a block from one bucket and then writes it to another. Usually one half crosses a slow line, and the other comes in
//! bursts, which say nothing about the rate. So only the slower half counts: the one that more copies are in.

use farshore_types::TRANSFER_COST;

/// The half of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Half {
    Read = 0,
    #[default]
    Write = 1,
}

/// How much one look at the running copies weighs against the earlier ones.
const WEIGHT: f64 = 0.1;

/// How far a copy is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub half: Half,
    /// Bytes of the block that are read, and those that are written.
    pub bytes: [u64; 2],
}

#[derive(Debug, Default)]
pub(super) struct Flow {
    /// Mean number of copies in each half.
    copies: [f64; 2],
    /// Bytes of the copies that have ended.
    ended: u64,
    /// Bytes that each half had moved at the last look.
    seen: [u64; 2],
    work: u64,
}

impl Flow {
    /// A copy of `bytes`, or another task, has succeeded.
    pub fn ended(&mut self, bytes: u64) {
        self.ended += bytes;
        self.work += TRANSFER_COST;
    }

    /// Looks at the running copies. Returns all the work so far, which never falls.
    pub fn look(&mut self, running: impl Iterator<Item = Position>) -> u64 {
        let (mut copies, mut moved) = ([0.0; 2], [self.ended; 2]);
        for position in running {
            copies[position.half as usize] += 1.0;
            (0..2).for_each(|half| moved[half] += position.bytes[half]);
        }
        (0..2).for_each(|half| self.copies[half] += WEIGHT * (copies[half] - self.copies[half]));
        let slower = self.slower() as usize;
        self.work += moved[slower].saturating_sub(self.seen[slower]);
        // Bytes that are moved again after a failure count again, since the line has carried them.
        self.seen = moved;
        self.work
    }

    pub fn slower(&self) -> Half {
        if self.copies[0] > self.copies[1] { Half::Read } else { Half::Write }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bursts_of_the_fast_half_do_not_count() {
        let mut flow = Flow::default();
        let block = 4 << 20;
        let mut work = vec![];
        for second in 0..64 {
            // Two copies are written at 32 KiB/s each; once in a while another block is read at once.
            let written = (second % 16) * (32 << 10);
            if second % 16 == 0 && second > 0 {
                flow.ended(16 * (32 << 10));
            }
            let copy = Position { half: Half::Write, bytes: [block, written] };
            work.push(flow.look([copy].into_iter()));
        }
        let steps = work.windows(2).map(|pair| pair[1] - pair[0]);
        assert!(steps.into_iter().all(|step| (32 << 10..=(32 << 10) + TRANSFER_COST).contains(&step)), "{work:?}");
        assert_eq!(flow.slower(), Half::Write);
    }

    #[test]
    fn a_far_source_is_the_slower_half() {
        let mut flow = Flow::default();
        let copy = |bytes| Position { half: Half::Read, bytes: [bytes, 0] };
        flow.look([copy(0)].into_iter());
        assert_eq!(flow.look([copy(100)].into_iter()), 100);
        assert_eq!(flow.slower(), Half::Read);
        // It fails, and begins again.
        assert_eq!(flow.look([copy(0)].into_iter()), 100);
        assert_eq!(flow.look([copy(150)].into_iter()), 250);
    }
}
