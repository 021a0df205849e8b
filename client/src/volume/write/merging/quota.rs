//! Bounds one call of [`crate::Volume::merge_chunks`] (law 27). Pure.
//!
//! Each merge removes the mark of its chunk or renews it, so the marks from before the call run out. Newer marks come from chunks that
//! need several merges, and from writers, who may never stop. Only these are limited.

use farshore_types::LogIndex;

/// The merges of newer marks that a call may always make. Each merge of an older mark allows one more. At the bound the call ends.
const NEWER_MARKS_MAX: u64 = 64;

pub(super) struct Quota {
    began: LogIndex,
    left: u64,
}

impl Quota {
    /// For a call that has begun at this index.
    pub fn new(began: LogIndex) -> Quota {
        Quota { began, left: NEWER_MARKS_MAX }
    }

    /// Whether the call may merge a chunk whose mark is from this index. Counts the merge.
    pub fn admits(&mut self, since: LogIndex) -> bool {
        let left = if since <= self.began { Some(self.left + 1) } else { self.left.checked_sub(1) };
        self.left = left.unwrap_or(0);
        left.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_all_older_marks_are_merged_and_a_steady_writer_does_not_prolong_the_call() {
        let mut quota = Quota::new(LogIndex(1000));
        assert!((1..=1000).all(|since| quota.admits(LogIndex(since))));
        let newer = (1001..100_000).take_while(|since| quota.admits(LogIndex(*since))).count();
        assert_eq!(newer as u64, 1000 + NEWER_MARKS_MAX);
    }
}
