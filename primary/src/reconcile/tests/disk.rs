//! When checkpoints and purges of the log are due.

use super::*;
use crate::reconcile::disk::{CHECKPOINT_BYTES, CHECKPOINT_PAUSE_US, Disk, LogTask, due_tasks, lowest_in_use, read_by_mirrors};

#[test]
fn law_25_a_checkpoint_is_due_after_entries_or_bytes_or_a_loss() {
    let primary = Primary::new();
    let disk = Disk { now: LED, applied: 99, checkpoint_entries: 100, ..Disk::default() };
    let due = |disk: &Disk, asked: &mut LocalTime| due_tasks(&*primary.store.read().unwrap(), disk, asked).unwrap();
    assert_eq!(due(&disk, &mut 0), []);
    for wanted in [
        Disk { applied: 100, ..disk },
        Disk { bytes_since_checkpoint: CHECKPOINT_BYTES, ..disk },
        Disk { lost_checkpoint: true, ..disk },
    ] {
        let mut asked = LED - CHECKPOINT_PAUSE_US;
        assert_eq!(due(&wanted, &mut asked), [LogTask::Checkpoint], "{wanted:?}");
        assert_eq!(due(&wanted, &mut asked), [], "one at a time");
    }
}

#[test]
fn law_25_the_log_is_purged_behind_two_checkpoints_and_behind_the_mirrors() {
    let mut primary = Primary::new();
    let due = |primary: &Primary, disk| due_tasks(&*primary.store.read().unwrap(), &disk, &mut 0).unwrap();
    let disk = Disk { checkpoint_entries: 100, purgeable: Some(90), log_bytes: 7, log_retention: 7, ..Disk::default() };
    assert_eq!(due(&primary, Disk { purgeable: None, ..disk }), []);
    assert_eq!(due(&primary, disk), [LogTask::PurgeLog(90)]);
    assert_eq!(due(&primary, Disk { purged: 40, ..disk }), [], "a purge that frees little waits");
    primary.control(Control::RosterAdd { cluster: EU });
    assert_eq!(due(&primary, disk), [], "the mirror needs the log from its beginning");
    assert_eq!(due(&primary, Disk { log_bytes: 8, ..disk }), [LogTask::PurgeLog(90)], "no longer than the log may be");
}

#[test]
fn law_25_the_log_that_a_mirror_or_peer_goes_on_with_stays_within_the_limit() {
    let mut primary = Primary::new();
    primary.control(Control::RosterAdd { cluster: EU });
    let due = |disk| due_tasks(&*primary.store.read().unwrap(), &disk, &mut 0).unwrap();
    let full = Disk { checkpoint_entries: 10, purgeable: Some(90), log_bytes: 8, log_retention: 7, ..Disk::default() };
    assert_eq!(due(Disk { in_use: Some(60), ..full }), [LogTask::PurgeLog(60)], "a snapshot at 60 is on its way to a mirror");
    assert_eq!(due(Disk { in_use: Some(95), ..full }), [LogTask::PurgeLog(90)]);
    let bytes_after = |index| 10 - index;
    assert_eq!(lowest_in_use(vec![9, 4, 6], bytes_after, 6), Some(4));
    assert_eq!(lowest_in_use(vec![9, 4, 6], bytes_after, 5), Some(6), "who is at 4 must take a new snapshot");
    assert_eq!(lowest_in_use(vec![4], bytes_after, 5), None);
    let kv = primary.store.read().unwrap();
    let readers = |applied: Option<LogIndex>| read_by_mirrors(&*kv, US, |_| applied).unwrap();
    // Entry 2 has index 2 in this log, which openraft counts as 1. A mirror that has entry 1 does not need openraft's entry 0.
    assert_eq!((readers(Some(LogIndex(1))), readers(Some(primary.header().index)), readers(None)), (vec![0], vec![], vec![]));
}

#[test]
fn law_27_a_resting_volume_of_any_size_keeps_a_bounded_log() {
    let primary = Primary::new();
    let kv = primary.store.read().unwrap();
    for (shared, kept_max) in [(0, 1024), (10_001, 1024), (20_000, 2000), (1 << 40, 4096)] {
        let checkpoint_entries = crate::reconcile::disk::resting_checkpoint_entries(farshore_types::LogIndex(shared));
        // The log is longer than its retention, so that no mirror holds it.
        let (mut disk, mut asked, mut longest) = (Disk { checkpoint_entries, log_bytes: 1, ..Disk::default() }, 0, 0);
        for tick in 1..=10_000 {
            (disk.applied, disk.now) = (tick, tick * CHECKPOINT_PAUSE_US);
            for task in due_tasks(&*kv, &disk, &mut asked).unwrap() {
                match task {
                    LogTask::Checkpoint => (disk.purgeable, disk.checkpoint) = (Some(disk.checkpoint), tick),
                    LogTask::PurgeLog(upto) => disk.purged = upto,
                }
            }
            longest = longest.max(tick - disk.purged);
        }
        assert_eq!(longest, kept_max, "{shared} shared entries");
    }
}

#[test]
fn law_27_checkpoints_copy_no_more_for_an_entry_of_a_large_volume_than_for_one_of_a_small_one() {
    let primary = Primary::new();
    let kv = primary.store.read().unwrap();
    let copied = |checkpoint_bytes: u64, entry_bytes: u64| {
        let checkpoint_entries = crate::reconcile::disk::busy_checkpoint_entries(100_000, checkpoint_bytes);
        let (mut disk, mut copied) = (Disk { now: LED, checkpoint_bytes, checkpoint_entries, ..Disk::default() }, 0);
        for applied in (0..=8_000_000).step_by(10_000) {
            (disk.applied, disk.bytes_since_checkpoint) = (applied, (applied - disk.checkpoint) * entry_bytes);
            if due_tasks(&*kv, &disk, &mut 0).unwrap() == [LogTask::Checkpoint] {
                (disk.checkpoint, copied) = (applied, copied + checkpoint_bytes);
            }
        }
        copied
    };
    for entry_bytes in [100, 10_000] {
        assert!((1..=copied(1 << 30, entry_bytes) * 11 / 10).contains(&copied(10 << 30, entry_bytes)));
    }
}
