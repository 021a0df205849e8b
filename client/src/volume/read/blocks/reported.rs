//! Rate-limits log messages about blocks, because programs may read a lost block again and again.

use farshore_types::{BlockKey, Locked};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Shortest interval between two messages about one block.
const QUIET: Duration = Duration::from_secs(60);
/// Most blocks that are logged in this interval.
const BLOCKS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Reported(Mutex<VecDeque<(BlockKey, Instant)>>);

impl Reported {
    /// Whether the caller should log the block now. If so, records the block as logged.
    pub fn is_due(&self, block: BlockKey, now: Instant) -> bool {
        let mut named = self.0.locked();
        while named.front().is_some_and(|(_, at)| now.saturating_duration_since(*at) >= QUIET) {
            named.pop_front();
        }
        let due = named.len() < BLOCKS_MAX && named.iter().all(|(known, _)| *known != block);
        if due {
            named.push_back((block, now));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::SliceId;

    #[test]
    fn law_27_a_block_is_named_once_a_minute_and_not_too_many_are() {
        let (reported, now) = (Reported::default(), Instant::now());
        let block = |index| BlockKey { slice: SliceId(1), index, size: 5 };
        assert!(reported.is_due(block(0), now) && !reported.is_due(block(0), now + QUIET / 2));
        assert!(reported.is_due(block(1), now + QUIET / 2));
        assert!(reported.is_due(block(0), now + QUIET) && !reported.is_due(block(1), now + QUIET));
        let named = (0..2 * BLOCKS_MAX as u32).filter(|index| reported.is_due(block(*index), now + 2 * QUIET)).count();
        assert_eq!(named, BLOCKS_MAX);
    }
}
