//! Decides when a directory is worth a promise. A promise costs a request, often a listing, and the next writer a wait. So a client asks only
//! after some queries, and after more where promises do not last.

use farshore_types::Ino;
use std::collections::HashMap;

/// The queries after which a directory is asked for: at first, and at most.
pub(super) const MISSES: u32 = 3;
const MISSES_MAX: u32 = 192;
/// A promise that is recalled sooner than this, in microseconds, multiplies the queries before the next one.
const LASTING_US: u64 = 10_000_000;
const BACKOFF: u32 = 4;
/// After so many promises in a row, without a change or a pause of [`LASTING_US`], a program is reading a tree. One query is enough then.
pub(super) const WALK: u32 = 8;
/// Most directories that are counted. At the limit all are forgotten (law 27).
const COUNTED_MAX: usize = 1 << 17;

#[derive(Debug, Default)]
struct Count {
    misses: u32,
    /// How many misses it takes, if that is more than usual.
    needed: Option<u32>,
    given_us: u64,
    refused_until: u64,
}

#[derive(Debug, Default)]
pub(super) struct Demand {
    counts: HashMap<Ino, Count>,
    in_a_row: u32,
    last_given_us: u64,
}

impl Demand {
    fn count(&mut self, directory: Ino) -> &mut Count {
        if self.counts.len() >= COUNTED_MAX && !self.counts.contains_key(&directory) {
            self.counts.clear();
        }
        self.counts.entry(directory).or_default()
    }

    /// Counts a query that a promise would have spared, and returns whether to ask for one.
    pub fn missed(&mut self, directory: Ino, now_us: u64) -> bool {
        if now_us >= self.last_given_us + LASTING_US {
            self.in_a_row = 0;
        }
        let usual = if self.in_a_row >= WALK { 1 } else { MISSES };
        let count = self.count(directory);
        count.misses = count.misses.saturating_add(1);
        count.misses >= count.needed.unwrap_or(usual) && now_us >= count.refused_until
    }

    pub fn given(&mut self, directory: Ino, now_us: u64) {
        (self.in_a_row, self.last_given_us) = (self.in_a_row.saturating_add(1), now_us);
        let count = self.count(directory);
        (count.misses, count.given_us) = (0, now_us);
    }

    pub fn refused(&mut self, directory: Ino, until_us: u64) {
        let count = self.count(directory);
        (count.misses, count.refused_until) = (0, until_us);
    }

    pub fn recalled(&mut self, directory: Ino, now_us: u64) {
        self.in_a_row = 0;
        let count = self.count(directory);
        let more = (count.needed.unwrap_or(MISSES) * BACKOFF).min(MISSES_MAX);
        count.needed = (now_us < count.given_us + LASTING_US).then_some(more);
    }

    pub fn changing(&mut self, directory: Ino) {
        self.in_a_row = 0;
        if let Some(count) = self.counts.get_mut(&directory) {
            count.misses = 0;
        }
    }
}
