//! When a backup gets its next checkpoint.

use crate::Checkpoint;
use farshore_types::is_far_ahead;

/// Whether a bucket whose newest checkpoint is `newest` needs a new one. After a gap in the log, `needed` is the index that the next
/// checkpoint must reach, and otherwise 0. `applied` is the state's index.
pub fn is_checkpoint_due(newest: Option<Checkpoint>, needed: u64, applied: u64, every_us: u64, now_us: u64) -> bool {
    let is_due = |time_us: u64| time_us + every_us <= now_us || is_far_ahead(time_us, now_us);
    needed > 0 || newest.is_none_or(|newest| newest.index < applied && is_due(newest.time_us))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_uploaded_at_first_after_a_gap_and_in_time_after_a_change() {
        let last = Some(Checkpoint { failovers: 0, index: 7, time_us: 100 });
        let cases = [
            (None, 0, 7, 0, true),
            (last, 7, 7, 100, true),
            (last, 0, 8, 109, false),
            (last, 0, 8, 110, true),
            (last, 0, 7, 999, false),
            (last.map(|last| Checkpoint { time_us: 1 << 40, ..last }), 0, 8, 109, true),
        ];
        for (newest, needed, applied, now_us, is_due) in cases {
            assert_eq!(is_checkpoint_due(newest, needed, applied, 10, now_us), is_due, "{newest:?} {needed} {applied} {now_us}");
        }
    }
}
