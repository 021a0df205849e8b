//! A clock that was a month ahead, and is right again (law 6).

use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{due_snapshot, encode_entry, tokens, trash_page};
use farshore_types::snapshot::{SnapshotChange, SnapshotRule};
use farshore_types::*;

const MONTH_US: u64 = 30 * 86_400_000_000;

/// Lets `act` run while the volume's time is a month ahead. Returns the right time, and the answer to the entry that goes back to it.
fn ahead<T>(h: &mut History<Memory>, act: impl FnOnce(&mut History<Memory>) -> T) -> (T, LogTime, Outcome) {
    let entry = h.entry(SharedBody::Control(Control::Tick(ControlTime(1))));
    h.apply_entry(SharedEntry { time: LogTime(entry.time.0 + MONTH_US), ..entry });
    let (acted, right) = (act(h), h.entry(SharedBody::Batch(vec![])).time);
    (acted, right, h.control(Control::SetTime(right)))
}

#[test]
fn law_6_new_times_are_right_again_and_stored_ones_stay() {
    let mut h = History::newest();
    let ([kept, changed], right, _) = ahead(&mut h, |h| ["kept", "changed"].map(|name| h.make(Ino::ROOT, name, NewNode::File)));
    let new = h.make(Ino::ROOT, "new", NewNode::File);
    h.op(Op::Truncate { ino: changed, size: 1 }).unwrap();
    h.op(Op::SetAtime { ino: changed }).unwrap();
    let is_ahead = |time: Timestamp| time.is_far_ahead_of(Timestamp::from_log_time(right));
    assert_eq!([kept, changed, new, Ino::ROOT].map(|ino| is_ahead(h.attr(ino).mtime)), [true, false, false, false]);
    assert!(is_ahead(h.attr(changed).btime.unwrap()));
    let before = h.header().time;
    h.control(Control::SetTime(LogTime(before.0 - CLOCK_JUMP_US / 2))).unwrap();
    assert!(h.header().time > before, "a small difference between two clocks sets nothing back");
}

#[test]
fn law_4_the_time_of_a_volume_of_version_2_does_not_go_back() {
    let mut h = History::in_memory();
    h.control(Control::Version(2)).unwrap();
    let ((), right, answer) = ahead(&mut h, |_| ());
    assert_eq!((answer, is_far_ahead(h.header().time.0, right.0)), (Err(ErrorKind::Unsupported), true));
}

#[test]
fn law_6_schedules_go_on_tokens_stay_and_the_trash_can_be_emptied() {
    let mut h = History::newest();
    let token = |id, expires| Token {
        id: TokenId([id; 8]),
        hash: [1; 32],
        name: "n".into(),
        grant: Grant::ALL,
        subdir: "/".into(),
        from: vec![],
        expires,
    };
    let rule = SnapshotRule { name: "often".into(), path: "/".into(), every_seconds: 60, keep: 9 };
    let tomorrow = LogTime(h.header().time.0 + MONTH_US / 30);
    for control in
        [Control::TrashDays(1), Control::AddToken(token(1, Some(tomorrow))), Control::Snapshot(SnapshotChange::Schedule(rule))]
    {
        h.control(control).unwrap();
    }
    let ((), right, _) = ahead(&mut h, |h| {
        h.make(Ino::ROOT, "file", NewNode::File);
        h.op(unlink(Ino::ROOT, "file")).unwrap();
        h.control(Control::AddToken(token(2, None))).unwrap();
        h.control(Control::Snapshot(SnapshotChange::Run { name: "often".into() })).unwrap();
        while h.run_jobs().is_some() {}
    });
    h.control(Control::EmptyTrash).unwrap();
    let kv = h.store.read().unwrap();
    assert!(due_snapshot(&*kv, right).unwrap().is_some());
    assert_eq!(tokens(&*kv).unwrap().len(), 2);
    let trash = trash_page(&*kv, Default::default(), 9).unwrap();
    assert_eq!((trash.entries, trash.is_emptying), (vec![], false));
}

#[test]
fn law_26_the_entry_and_the_field_of_version_3_have_golden_bytes() {
    let entry =
        SharedEntry { epoch: EpochId::default(), time: LogTime(1), body: SharedBody::Control(Control::SetTime(LogTime(2))) };
    assert_eq!(encode_entry(&entry), [0, 0, 1, 1, 33, 2]);
    let mut h = History::newest();
    let (file, ..) = ahead(&mut h, |h| h.make(Ino::ROOT, "file", NewNode::File));
    h.op(Op::Truncate { ino: file, size: 0 }).and_then(|_| h.op(Op::SetAtime { ino: file })).unwrap();
    h.op(Op::Link { ino: file, new_parent: Ino::ROOT, new_name: "link".into() }).unwrap();
    let (_, row) = h.rows(farshore_meta::kv::Space::Shared).into_iter().rfind(|(key, _)| key[0] == b'i').unwrap();
    assert_eq!((row[0] >> 4, &row[1..3]), (3, &[1, 11][..]), "the version, the number of fields, and the field");
}
