//! Known histories of mounts: for each rule one that passes, and the nearest one that breaks it.

use farshore_history::mounts::{Change, Checked, Closed, Guarantee, History, Read, Rule, Writer};

const WRITER: u32 = 1;
const READER: u32 = 2;
const EU: u8 = 1;
const AP: u8 = 2;
const DATA: u32 = 0;
const FLAG: u32 = 1;

/// A writer in `EU` makes the data from 10 to 20, the flag from 30 to 40, and other data from 50 to 60. It removes the flag from 70 on,
/// and never gets the answer.
fn writer() -> Writer {
    let closed = |at| Some(Closed { at, failovers: 0, region: Some(EU) });
    let put = |file, began| Change { file, removes: false, began, closed: closed(began + 10) };
    let removal = Change { file: FLAG, removes: true, began: 70, closed: None };
    Writer { mount: WRITER, changes: vec![put(DATA, 10), put(FLAG, 30), put(DATA, 50), removal] }
}

/// A read that takes 2 microseconds.
fn read(guarantee: Guarantee, file: u32, began: u64, found: Option<u64>) -> Read {
    Read { mount: Some(READER), guarantee, writer: 0, file, began, ended: began + 2, failovers: 0, found }
}

fn open(file: u32, began: u64, found: Option<u64>) -> Read {
    read(Guarantee::CloseToOpen, file, began, found)
}

/// A read in another region, which may be late.
fn late(file: u32, began: u64, found: Option<u64>) -> Read {
    read(Guarantee::Region(AP), file, began, found)
}

fn history(reads: &[Read]) -> History {
    History { writers: vec![writer()], reads: reads.to_vec() }
}

fn broken(reads: &[Read]) -> Option<Rule> {
    history(reads).check().err().map(|violation| violation.rule)
}

#[test]
fn an_open_sees_what_was_closed_before_and_may_see_what_is_under_way() {
    for (began, found) in [(15, None), (15, Some(1)), (20, None), (21, Some(1)), (55, Some(1)), (55, Some(3)), (61, Some(3))] {
        assert_eq!(broken(&[open(DATA, began, found)]), None, "{found:?} at {began}");
    }
    for (began, found) in [(21, None), (61, Some(1)), (61, None)] {
        assert_eq!(broken(&[open(DATA, began, found)]), Some(Rule::CloseToOpen), "{found:?} at {began}");
    }
}

#[test]
fn a_violation_names_the_change_that_was_missed_and_a_pass_counts_the_reads_that_could_have_failed() {
    let violation = history(&[open(DATA, 61, Some(1))]).check().unwrap_err();
    assert_eq!(violation.missed, Some((3, writer().changes[2])));
    assert!(violation.to_string().starts_with("close-to-open: ") && violation.to_string().contains("lacks change 3"));
    let passed = history(&[open(FLAG, 21, None), open(DATA, 25, Some(1))]).check();
    assert_eq!(passed, Ok(Checked { changes: 4, reads: 2, bound: 1 }));
}

#[test]
fn nobody_finds_an_empty_file_or_a_change_that_has_not_begun() {
    for (file, began, found) in [(DATA, 99, 0), (DATA, 45, 3), (DATA, 99, 2), (FLAG, 99, 4)] {
        assert_eq!(broken(&[late(file, began, Some(found))]), Some(Rule::Written), "{found} at {began}");
    }
}

#[test]
fn law_10_a_change_without_an_answer_may_take_effect_or_not_but_is_not_undone() {
    assert_eq!(broken(&[open(FLAG, 90, Some(2)), open(FLAG, 95, None)]), None);
    assert_eq!(broken(&[open(FLAG, 90, None), open(FLAG, 95, Some(2))]), Some(Rule::Prefix));
    assert_eq!(broken(&[open(FLAG, 60, None)]), Some(Rule::CloseToOpen));
}

#[test]
fn law_9_a_late_mount_sees_a_prefix_that_never_shrinks() {
    assert_eq!(broken(&[late(DATA, 80, None), late(FLAG, 85, Some(2)), late(DATA, 90, Some(1))]), None);
    assert_eq!(broken(&[late(FLAG, 85, Some(2)), late(DATA, 90, None)]), Some(Rule::Prefix));
    assert_eq!(broken(&[late(DATA, 90, Some(1)), late(DATA, 85, Some(3))]), Some(Rule::Prefix), "in any order of recording");
    assert_eq!(broken(&[late(FLAG, 85, Some(2)), late(DATA, 86, None)]), None, "these two overlap");
    for mount in [None, Some(3)] {
        assert_eq!(broken(&[late(FLAG, 85, Some(2)), Read { mount, ..late(DATA, 90, None) }]), None);
    }
}

#[test]
fn a_region_sees_its_own_closes_and_a_mount_its_own_changes() {
    assert_eq!(broken(&[read(Guarantee::Region(EU), DATA, 21, Some(1))]), None);
    assert_eq!(broken(&[read(Guarantee::Region(EU), DATA, 21, None)]), Some(Rule::Region));
    assert_eq!(broken(&[Read { mount: Some(WRITER), ..late(DATA, 21, None) }]), Some(Rule::Own));
}

#[test]
fn cached_attributes_are_bounded_by_their_age_alone() {
    let cached = |began| read(Guarantee::Age(100), DATA, began, Some(1));
    assert_eq!(broken(&[open(DATA, 61, Some(3)), cached(160)]), None);
    assert_eq!(broken(&[cached(161)]), Some(Rule::Age));
}

#[test]
fn law_9_a_failover_may_lose_changes_and_a_mount_never_returns_to_them() {
    let after = |read: Read| Read { failovers: 1, ..read };
    assert_eq!(broken(&[open(DATA, 80, Some(3)), after(open(DATA, 85, None))]), None);
    assert_eq!(broken(&[after(open(DATA, 80, None)), open(DATA, 85, Some(3))]), Some(Rule::LostHistory));
    assert_eq!(broken(&[after(open(FLAG, 80, Some(2))), after(open(DATA, 85, None))]), Some(Rule::Prefix));
    let mut written = history(&[open(DATA, 85, Some(3))]);
    let closed = Some(Closed { at: 80, failovers: 1, region: None });
    written.writers.push(Writer { mount: READER, changes: vec![Change { file: DATA, removes: false, began: 75, closed }] });
    assert_eq!(written.check().unwrap_err().rule, Rule::LostHistory);
}
