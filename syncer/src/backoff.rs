//! Backoff for failed blocks: each failure doubles the delay before the next attempt, so that one bad block does not hold
//! up others.

use farshore_types::{BlockKey, LocalTime, LogIndex, Reason};
use std::collections::{BTreeMap, BTreeSet};

/// The most failed blocks in backoff. At the limit a further block gets no delay; the dispatcher retries it when its cursor
/// starts over.
pub const BACKOFF_BLOCKS_MAX: usize = 65_536;
/// The delay after the first failure. Each further failure doubles it, up to [`BACKOFF_MAX_US`].
pub const BACKOFF_MIN_US: LocalTime = 1_000_000;
pub const BACKOFF_MAX_US: LocalTime = 300_000_000;
/// The most doublings: enough to reach the longest delay, and few enough not to overflow.
const DOUBLINGS_MAX: u32 = 20;
const _: () = assert!(BACKOFF_MIN_US << DOUBLINGS_MAX > BACKOFF_MAX_US);

#[derive(Clone, Copy, Debug)]
struct Delay {
    tries: u32,
    until: LocalTime,
    added: LogIndex,
    reason: Reason,
}

/// The failed blocks: those that are delayed, and those whose delay is over and whose next result is not known yet.
#[derive(Default)]
pub(crate) struct Backoff {
    delays: BTreeMap<BlockKey, Delay>,
    wakes: BTreeSet<(LocalTime, BlockKey)>,
    /// The lowest add index of a block that failed while the table was full.
    overflow_from: Option<LogIndex>,
}

impl Backoff {
    /// Records a failure of this block, and returns how often it has failed.
    pub fn fail(&mut self, block: BlockKey, added: LogIndex, reason: Reason, now: LocalTime) -> u32 {
        let tries = self.delays.get(&block).map_or(0, |delay| delay.tries).saturating_add(1);
        self.cancel_wake(block);
        if self.delays.len() >= BACKOFF_BLOCKS_MAX && !self.delays.contains_key(&block) {
            self.overflow_from = Some(self.overflow_from.map_or(added, |lowest| lowest.min(added)));
            return tries;
        }
        let until = now.saturating_add((BACKOFF_MIN_US << (tries - 1).min(DOUBLINGS_MAX)).min(BACKOFF_MAX_US));
        self.delays.insert(block, Delay { tries, until, added, reason });
        self.wakes.insert((until, block));
        tries
    }

    fn cancel_wake(&mut self, block: BlockKey) {
        if let Some(delay) = self.delays.get(&block) {
            self.wakes.remove(&(delay.until, block));
        }
    }

    /// Forgets the failures of a block.
    pub fn forget(&mut self, block: BlockKey) {
        self.cancel_wake(block);
        self.delays.remove(&block);
    }

    pub fn is_delayed(&self, block: BlockKey, now: LocalTime) -> bool {
        self.delays.get(&block).is_some_and(|delay| delay.until > now)
    }

    /// The number of failed blocks by the reason of their last failure.
    pub fn reasons(&self) -> BTreeMap<Reason, u64> {
        let mut reasons = BTreeMap::new();
        self.delays.values().for_each(|delay| *reasons.entry(delay.reason).or_default() += 1);
        reasons
    }

    /// The reason for a block's last failed copy, and the number of failures.
    pub fn failure(&self, block: BlockKey) -> Option<(Reason, u32)> {
        self.delays.get(&block).map(|delay| (delay.reason, delay.tries))
    }

    /// All failed blocks, in order.
    pub fn blocks(&self) -> impl Iterator<Item = BlockKey> {
        self.delays.keys().copied()
    }

    /// Ends the delays of all blocks, or of those that failed for this reason. Returns their number.
    pub fn end_delays(&mut self, reason: Option<Reason>) -> u64 {
        let mut count = 0;
        for (block, delay) in self.delays.iter_mut().filter(|(_, delay)| reason.is_none_or(|reason| reason == delay.reason)) {
            if self.wakes.remove(&(delay.until, *block)) {
                self.wakes.insert((0, *block));
            }
            (delay.until, count) = (0, count + 1);
        }
        count
    }

    /// Takes the next block whose delay is over, and returns its add index with it.
    pub fn wake_one(&mut self, now: LocalTime) -> Option<(LogIndex, BlockKey)> {
        let &(until, block) = self.wakes.first().filter(|(until, _)| *until <= now)?;
        self.wakes.remove(&(until, block));
        Some((self.delays.get(&block).expect("every block in `wakes` has a delay").added, block))
    }

    /// The index from which the cursor must read the owed blocks again, once no block is delayed.
    pub fn take_overflow(&mut self) -> Option<LogIndex> {
        if self.wakes.is_empty() { self.overflow_from.take() } else { None }
    }
}
