//! A log that begins with a small segment.

use super::{MemDisk, dir, entry, everything, options};
use crate::{LogFiles, Options};
use farshore_types::RaftIndex;
use std::sync::Arc;

const FIRST: u64 = 128 << 10;
const FULL: u64 = 1 << 20;

fn open(disk: &MemDisk) -> LogFiles {
    let (files, recovered) =
        LogFiles::open(dir(), Options { first_segment_bytes: FIRST, ..options(FULL) }, Arc::new(disk.clone())).unwrap();
    assert_eq!((recovered.torn, recovered.damage), (None, None));
    files
}

#[test]
fn segments_grow_with_the_log_up_to_their_full_size() {
    let disk = MemDisk::default();
    let mut files = open(&disk);
    let mut steps = vec![files.retained_bytes()];
    let all: Vec<_> = (0..400).map(|index| entry(index, 0, 10_000)).collect();
    for one in all.chunks(1) {
        let before = files.retained_bytes();
        files.append(one).unwrap();
        steps.extend(Some(files.retained_bytes() - before).filter(|step| *step > 0));
    }
    assert!(steps.is_sorted() && steps[0] == FIRST && steps.last() == Some(&FULL), "{steps:?}");
    files.sync().unwrap();
    drop(files);
    assert_eq!(everything(&open(&disk)), all);
}

#[test]
fn an_entry_that_is_larger_than_the_first_segment_gets_one_that_fits() {
    let disk = MemDisk::default();
    let mut files = open(&disk);
    let all = [entry(0, 0, 100), entry(1, 0, 3 * FIRST as usize), entry(2, 0, 100)];
    all.chunks(1).for_each(|one| files.append(one).unwrap());
    files.sync().unwrap();
    assert_eq!(files.retained_bytes(), FIRST + 4 * FIRST);
    drop(files);
    assert_eq!(everything(&open(&disk)), all);
}

#[test]
fn a_log_that_is_purged_often_stays_small() {
    let mut files = open(&MemDisk::default());
    for index in 0..1000 {
        files.append(&[entry(index, 0, 2000)]).unwrap();
        if index % 10 == 9 {
            files.purge(RaftIndex(index - 5)).unwrap();
        }
        assert!(files.retained_bytes() <= 3 * FIRST, "{} bytes at {index}", files.retained_bytes());
    }
}
