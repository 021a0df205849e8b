//! Detects sequential readers, and decides how far to read ahead of them. Pure.
//!
//! A read that starts near the end of the last one doubles the window, up to [`WINDOW_BLOCKS_MAX`]. Any other read closes the window. The
//! allowed distance depends on the read's length: the kernel reads ahead in long requests, while short ones come from programs that may
//! seek.

/// Largest window, in blocks.
const WINDOW_BLOCKS_MAX: u64 = 8;
/// Largest window in bytes, unless a single block is larger.
const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// Blocks in flight widen the window by up to this many bytes, because a link with high latency needs a larger window.
const IN_FLIGHT_BYTES_MAX: u64 = 64 << 20;
/// The same in a cache group. Blocks fall to members at random, so the window must have many for each member to keep all links busy.
const IN_GROUP_BYTES_MAX: u64 = 224 << 20;
/// There, each block in flight widens the window by so many blocks, and the window is at most so many times what was read in sequence.
const IN_GROUP_FACTOR: u64 = 4;
/// A shorter read is sequential only if it starts exactly where the last one ended.
const SHORT: u64 = 64 << 10;
/// A read of this length is one of several that the kernel has sent at once, and they arrive in any order.
const LONG: u64 = 128 << 10;
/// Largest distance from the end of the last read at which a long read, and a medium one, is still sequential.
const NEAR_LONG: u64 = 4 << 20;
const NEAR: u64 = 1 << 20;

/// How a program reads a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Sequential,
    Random,
}

/// Readahead state of one file handle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Readahead {
    /// Where a sequential reader has got to.
    expected: u64,
    window: u64,
    /// Offset up to which data was read ahead already (exclusive).
    ahead: u64,
    /// Where the reader has jumped to last.
    began: u64,
    /// Whether blocks come from a cache group.
    pub is_in_group: bool,
}

impl Readahead {
    /// Classifies the next read, without recording it.
    pub fn access(&self, offset: u64, length: u64) -> Access {
        let near = match length {
            ..SHORT => 0,
            SHORT..LONG => NEAR,
            LONG.. => NEAR_LONG,
        };
        if offset.abs_diff(self.expected) <= near { Access::Sequential } else { Access::Random }
    }

    /// Whether the reader is still on its way to `offset`, up to which [`Readahead::advance`] has asked for data.
    pub fn approaches(&self, offset: u64) -> bool {
        self.expected < offset && offset <= self.ahead
    }

    /// Records a read of `offset..end`, while `in_flight` blocks are fetched ahead. Returns the range to read ahead, which may be empty.
    pub fn advance(&mut self, offset: u64, end: u64, block_size: u64, in_flight: u64) -> std::ops::Range<u64> {
        let in_group = IN_GROUP_FACTOR * (in_flight * block_size).min(end.saturating_sub(self.began));
        let in_group = if self.is_in_group { in_group.min(IN_GROUP_BYTES_MAX) } else { 0 };
        let max = WINDOW_BYTES_MAX.min(WINDOW_BLOCKS_MAX * block_size).max(block_size)
            + (in_flight * block_size).min(IN_FLIGHT_BYTES_MAX).max(in_group);
        if self.access(offset, end - offset) == Access::Sequential {
            self.window = (self.window * 2).clamp(block_size, max);
            self.expected = self.expected.max(end);
        } else {
            *self = Readahead { expected: end, window: 0, ahead: 0, began: end, ..*self };
        }
        let from = self.expected.max(self.ahead);
        let to = self.expected + self.window;
        // Readahead fetches whole blocks, so it waits until another block fits into the window.
        if self.window == 0 || to < from + block_size.min(self.window) {
            return from..from;
        }
        self.ahead = to;
        from..to
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_a_sequential_reader_opens_a_window_that_is_bounded() {
        let block = 1 << 20;
        let mut habit = Readahead::default();
        let mut fetched = 0;
        let mut at = 0;
        for _ in 0..4096 {
            let range = habit.advance(at, at + (128 << 10), block, 0);
            at += 128 << 10;
            assert!(range.is_empty() || range.start >= fetched, "nothing is fetched twice");
            assert!(range.end <= at + WINDOW_BLOCKS_MAX * block);
            fetched = fetched.max(range.end);
        }
        assert!(fetched > at, "it stays ahead");
        assert!(habit.advance(3 << 30, (3 << 30) + 4096, block, 0).is_empty(), "a jump closes the window");
        assert!(!habit.advance((3 << 30) + 4096, (3 << 30) + 8192, block, 0).is_empty(), "the next in line opens it");
    }

    #[test]
    fn a_far_line_widens_the_window_and_a_jump_gives_up_what_waits() {
        const MIB: u64 = 1 << 20;
        for (in_flight, window) in [(0, 32), (4, 48), (100, 96)] {
            let mut habit = Readahead::default();
            let end = (0..100).map(|at| habit.advance(at * MIB, (at + 1) * MIB, 4 * MIB, in_flight).end).max().unwrap();
            assert_eq!(habit.window, window * MIB);
            assert!(habit.approaches(end) && !habit.approaches(50 * MIB));
            habit.advance(0, MIB, 4 * MIB, in_flight);
            assert!(!habit.approaches(end));
        }
    }

    #[test]
    fn requests_of_one_reader_may_arrive_in_any_order() {
        let block = 4 << 20;
        for request in [64 << 10, 128 << 10, 1 << 20] {
            let mut habit = Readahead::default();
            for four in (0..1000).step_by(4) {
                for number in [four + 3, four + 1, four, four + 2] {
                    assert_eq!(habit.access(number * request, request), Access::Sequential);
                    habit.advance(number * request, (number + 1) * request, block, 0);
                }
            }
            assert!(habit.ahead > 1000 * request, "the window stays open");
            assert_eq!((habit.access(0, request), habit.access(1 << 40, request)), (Access::Random, Access::Random));
        }
    }

    #[test]
    fn small_reads_near_each_other_open_no_window() {
        let (block, page) = (4 << 20, 4096);
        let mut habit = Readahead::default();
        for number in [9, 3, 200, 5, 4, 7, 100, 11] {
            let (offset, end) = (number * page, (number + 1) * page);
            assert_eq!(habit.access(offset, page), Access::Random, "page {number}");
            assert!(habit.advance(offset, end, block, 0).is_empty(), "page {number}");
        }
        assert!(!habit.advance(12 * page, 13 * page, block, 0).is_empty(), "the next in line opens one");
    }
}
