//! Backoff for failed blocks: each failure doubles the delay before the next attempt, so that one bad block does not hold
//! up others.
//!
//! Blocks that failed because of a bucket, as source or as target, must not wait for minutes after that bucket is back. So one of them
//! is tried early at a fixed interval, and the success of one ends the delays of all.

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
/// The interval of these early attempts. A success ends the delays at most as often, which bounds the retries of blocks that go on failing.
pub const PROBE_EVERY_US: LocalTime = 5_000_000;
/// A block waits for a bucket after this many failures. After fewer, its delay is shorter than [`PROBE_EVERY_US`].
const WAITING_TRIES: u32 = 4;
const _: () = assert!(BACKOFF_MIN_US << (WAITING_TRIES - 2) <= PROBE_EVERY_US);

#[derive(Clone, Copy, Debug)]
struct Delay {
    tries: u32,
    until: LocalTime,
    added: LogIndex,
    reason: Reason,
    failed_at: LocalTime,
}

impl Delay {
    /// Whether the block has failed several times, and last because of a bucket instead of its own object.
    fn waits_for_bucket(&self) -> bool {
        use Reason::{Denied, KeyUnusable, NoSpace, SourceUnreachable, TargetUnreachable, Throttled, WrongBucket};
        self.tries >= WAITING_TRIES
            && matches!(
                self.reason,
                SourceUnreachable | TargetUnreachable | Throttled | Denied | KeyUnusable | NoSpace | WrongBucket
            )
    }
}

/// The failed blocks: those that are delayed, and those whose delay is over and whose next result is not known yet.
#[derive(Default)]
pub(crate) struct Backoff {
    delays: BTreeMap<BlockKey, Delay>,
    wakes: BTreeSet<(LocalTime, BlockKey)>,
    /// The lowest add index of a block that failed while the table was full.
    overflow_from: Option<LogIndex>,
    next_probe: LocalTime,
    /// Whether a block that waited for a bucket was copied since the last probe.
    has_recovered: bool,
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
        self.delays.insert(block, Delay { tries, until, added, reason, failed_at: now });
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

    /// Records that a block was copied.
    pub fn succeeded(&mut self, block: BlockKey) {
        self.has_recovered |= self.delays.get(&block).is_some_and(Delay::waits_for_bucket);
    }

    /// Once in [`PROBE_EVERY_US`], ends delays of blocks that wait for a bucket. After a success it ends all. Otherwise it ends one for
    /// each reason: that of the block which has rested longest, so that all get their turn.
    pub fn probe(&mut self, now: LocalTime) {
        if now < self.next_probe {
            return;
        }
        self.next_probe = now.saturating_add(PROBE_EVERY_US);
        if std::mem::take(&mut self.has_recovered) {
            self.end_delays_if(|_, delay| delay.waits_for_bucket());
            return;
        }
        let mut longest = BTreeMap::new();
        for (block, delay) in self.delays.iter().filter(|(_, delay)| delay.waits_for_bucket() && delay.until > now) {
            let rested = (delay.failed_at, *block);
            longest.entry(delay.reason).and_modify(|other| *other = rested.min(*other)).or_insert(rested);
        }
        self.end_delays_if(|block, delay| longest.get(&delay.reason).is_some_and(|(_, chosen)| *chosen == block));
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
        self.end_delays_if(|_, delay| reason.is_none_or(|reason| reason == delay.reason))
    }

    fn end_delays_if(&mut self, is_meant: impl Fn(BlockKey, &Delay) -> bool) -> u64 {
        let mut count = 0;
        for (block, delay) in self.delays.iter_mut().filter(|(block, delay)| is_meant(**block, delay)) {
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
