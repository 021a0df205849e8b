//! Snapshots. The reference is the tree as queries showed it at the snapshot's index.

use crate::rewind::check_rewind;
use crate::support::random::{Play, Step, random_op};
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{WORK_BUDGET, due_snapshot, expired_snapshot, orphans, snapshot_catalog};
use farshore_types::snapshot::{SnapshotChange, SnapshotRule, SnapshotState, TreeSnapshot};
use farshore_types::*;
use proptest::prelude::*;

fn change(h: &mut History<Memory>, change: SnapshotChange) -> Outcome {
    h.control(Control::Snapshot(change))
}

fn create(name: &str, path: &str, nonce: u32) -> SnapshotChange {
    SnapshotChange::Create { name: name.to_owned(), path: path.to_owned(), nonce }
}

fn listed(h: &History<Memory>) -> Vec<TreeSnapshot> {
    snapshot_catalog(&*h.store.read().unwrap()).unwrap().snapshots
}

pub fn begin(h: &mut History<Memory>, name: &str, path: &str) -> TreeSnapshot {
    change(h, create(name, path, 1)).unwrap();
    listed(h).pop().unwrap()
}

/// Purges all orphans, and returns the slices that were dropped.
pub fn purge_all(h: &mut History<Memory>) -> Vec<SliceId> {
    let inos = orphans(&*h.store.read().unwrap(), None, usize::MAX).unwrap();
    h.apply(SharedBody::Control(Control::Purge { inos })).changes.dropped.iter().map(|slice| slice.id).collect()
}

fn assert_no_faults(h: &History<Memory>) {
    let found = farshore_meta::recount(&*h.store.read().unwrap(), &|_| {}).unwrap();
    assert!(found.faults.is_empty(), "{:?}", found.faults);
}

pub fn finish_jobs(h: &mut History<Memory>) {
    assert!((0..100).any(|_| h.run_jobs().is_none()), "the jobs end");
    assert!(!h.rows(Space::Shared).iter().any(|(key, _)| matches!(key[0], b'b' | b'n')), "no row of a job stays");
    assert_no_faults(h);
}

pub fn find(h: &History<Memory>, parent: Ino, name: &str) -> Option<Ino> {
    if let Ok(QueryReply::Attr(attr)) = h.query(Query::Lookup { parent, name: name.into() }) { Some(attr.ino) } else { None }
}

/// A line for each name below a directory, with all that a snapshot keeps of it.
fn tree_of(h: &History<Memory>, ino: Ino, path: &str) -> Vec<String> {
    let Ok(QueryReply::Entries { entries, .. }) = h.query(Query::ReadDir { ino, after: None, limit: 4096 }) else {
        panic!("{path}")
    };
    let mut lines = Vec::new();
    for DirEntry { name, attr } in entries {
        let path = format!("{path}/{}", String::from_utf8_lossy(&name));
        let views =
            if attr.kind == NodeKind::File { [h.slices(attr.ino, 0), h.slices(attr.ino, 1)].concat() } else { Vec::new() };
        let views: Vec<_> = views.into_iter().map(|view| (view.ranges, view.slice, view.offset)).collect();
        let facts = (attr.kind, attr.mode, attr.uid, attr.nlink, attr.size, attr.mtime, attr.ctime);
        lines.push(format!("{path} {facts:?} {views:?} {:?}", h.xattrs(attr.ino)));
        if attr.kind == NodeKind::Directory {
            lines.extend(tree_of(h, attr.ino, &path));
        }
    }
    lines
}

/// `/d/f` with one slice and an attribute.
fn one_file() -> (History<Memory>, Ino, Ino, SliceId) {
    let mut h = History::newest();
    let dir = h.make(Ino::ROOT, "d", NewNode::Directory);
    let (file, id) = (h.make(dir, "f", NewNode::File), h.alloc(ALICE, 8));
    h.op(commit(file, vec![slice(id, 0, 0, 100)])).unwrap();
    h.op(set_xattr(file, b"user.a", b"old")).unwrap();
    (h, dir, file, id)
}

#[test]
fn law_13_a_snapshot_shows_its_index_and_keeps_its_blocks_whatever_changes_before_the_job() {
    let (mut h, dir, file, id) = one_file();
    h.op(commit(file, vec![slice(SliceId(id.0 + 1), 0, 100, 50)])).unwrap();
    h.op(link(file, Ino::ROOT, "second")).unwrap();
    h.make(dir, "s", NewNode::Symlink(b"f".to_vec()));
    let expected = tree_of(&h, Ino::ROOT, "");
    let snapshot = begin(&mut h, "one", "/");
    let directory = find(&h, Ino::ROOT, ".snapshots").unwrap();
    assert!(h.apply_op(ALICE, commit(file, vec![slice(SliceId(id.0 + 2), 0, 0, 200)])).changes.dropped.is_empty());
    h.op(set_xattr(file, b"user.a", b"new")).unwrap();
    h.op(set_xattr(file, b"user.b", b"new")).unwrap();
    h.make(dir, "later", NewNode::File);
    for op in [unlink(dir, "f"), unlink(Ino::ROOT, "second"), rename(Ino::ROOT, "d", Ino::ROOT, "e", RenameMode::Replace)] {
        h.op(op).unwrap();
    }
    assert_eq!(purge_all(&mut h), [SliceId(id.0 + 2)], "a later slice is not held");
    assert_eq!(find(&h, directory, "one"), None, "it appears only when it is complete");
    assert_no_faults(&h);
    finish_jobs(&mut h);
    assert!(purge_all(&mut h).is_empty());
    assert_eq!(find(&h, directory, "one"), Some(snapshot.top));
    assert_eq!(tree_of(&h, snapshot.top, ""), expected);
    change(&mut h, SnapshotChange::Delete { index: snapshot.index }).unwrap();
    finish_jobs(&mut h);
    assert_eq!(purge_all(&mut h), [id, SliceId(id.0 + 1)]);
    assert!(listed(&h).is_empty() && tree_of(&h, directory, "").is_empty());
    (1..h.log.len()).for_each(|at| drop(check_rewind(Memory::new(), &h.log, at)));
}

#[test]
fn law_27_a_large_snapshot_takes_several_entries_between_which_writers_go_on() {
    let (mut h, dir, ..) = one_file();
    let count = WORK_BUDGET + 200;
    for first in (0..count).step_by(200) {
        h.acknowledged = h.used[&ALICE];
        let requests = (first..first + 200).map(|at| h.request(ALICE, make(dir, &format!("{at:05}"), NewNode::File))).collect();
        h.apply(SharedBody::Batch(requests));
    }
    let expected = tree_of(&h, Ino::ROOT, "");
    let snapshot = begin(&mut h, "large", "/");
    h.run_jobs().unwrap();
    assert_eq!(listed(&h)[0].state, SnapshotState::Taking);
    h.op(rename(dir, "f", dir, "0", RenameMode::Replace)).unwrap();
    h.op(rename(dir, "00001", dir, "z", RenameMode::Replace)).unwrap();
    finish_jobs(&mut h);
    assert_eq!(tree_of(&h, snapshot.top, ""), expected);
}

#[test]
fn nothing_in_a_snapshot_can_be_changed() {
    let (mut h, ..) = one_file();
    let top = begin(&mut h, "one", "/").top;
    finish_jobs(&mut h);
    let (directory, dir) = (find(&h, Ino::ROOT, ".snapshots").unwrap(), find(&h, top, "d").unwrap());
    let (file, id) = (find(&h, dir, "f").unwrap(), h.alloc(ALICE, 1));
    for op in [
        make(directory, "new", NewNode::File),
        make(dir, "new", NewNode::File),
        unlink(dir, "f"),
        link(file, Ino::ROOT, "out"),
        rename(directory, "one", Ino::ROOT, "out", RenameMode::Replace),
        commit(file, vec![slice(id, 0, 100, 1)]),
        set_xattr(file, b"user.a", b"new"),
        Op::Truncate { ino: file, size: 0 },
        Op::SetFlags { ino: file, flags: InodeFlags::NONE },
    ] {
        assert_eq!(h.op(op.clone()), Err(ErrorKind::Protected), "{op:?}");
    }
}

#[test]
fn a_snapshot_that_is_deleted_unfinished_leaves_nothing() {
    let (mut h, _, file, id) = one_file();
    let index = begin(&mut h, "one", "/").index;
    assert_eq!(change(&mut h, create("one", "/", 1)), Ok(Reply::Done), "the call was repeated");
    assert_eq!(change(&mut h, create("one", "/", 2)), Err(ErrorKind::Exists));
    assert_eq!(change(&mut h, create("two", "/", 2)), Err(ErrorKind::Busy));
    assert_eq!(change(&mut h, create(".two", "/", 2)), Err(ErrorKind::InvalidArgument));
    assert_eq!(change(&mut h, create("two", "/d/f", 2)), Err(ErrorKind::NotDirectory));
    h.op(Op::Truncate { ino: file, size: 0 }).unwrap();
    change(&mut h, SnapshotChange::Delete { index }).unwrap();
    finish_jobs(&mut h);
    assert_eq!(purge_all(&mut h), [id]);
    assert!(tree_of(&h, find(&h, Ino::ROOT, ".snapshots").unwrap(), "").is_empty());
}

#[test]
fn a_snapshot_of_a_directory_has_only_the_way_to_it_and_an_entry_named_snapshots_stays() {
    let (mut h, dir, ..) = one_file();
    let own = h.make(Ino::ROOT, ".snapshots", NewNode::Directory);
    let top = begin(&mut h, "one", "/d").top;
    finish_jobs(&mut h);
    assert_eq!(tree_of(&h, find(&h, top, "d").unwrap(), ""), tree_of(&h, dir, ""));
    assert_eq!((find(&h, top, ".snapshots"), find(&h, Ino::ROOT, ".snapshots")), (None, Some(own)));
    assert_eq!(find(&h, find(&h, Ino::ROOT, ".farshore-snapshots").unwrap(), "one"), Some(top));
}

#[test]
fn a_schedule_runs_once_a_period_and_deletes_only_its_own_oldest() {
    [2, farshore_types::MACHINE_VERSION].into_iter().for_each(run_a_schedule_three_times);
}

/// At version 2 apply deletes the oldest snapshot. At later versions the leader does, when it is old enough.
fn run_a_schedule_three_times(version: u32) {
    let mut h = History::in_memory();
    h.control(Control::Version(version)).unwrap();
    begin(&mut h, "manual", "/");
    finish_jobs(&mut h);
    let rule = SnapshotRule { name: "hourly".to_owned(), path: "/".to_owned(), every_seconds: 3600, keep: 2 };
    change(&mut h, SnapshotChange::Schedule(rule)).unwrap();
    let mut taken = Vec::new();
    for hour in 0..3 {
        let time = LogTime(1_800_000_000_000_000 + hour * 3_600_000_000);
        let due = due_snapshot(&*h.store.read().unwrap(), time).unwrap().unwrap();
        let entry = SharedEntry { time, ..h.entry(SharedBody::Control(Control::Snapshot(due))) };
        h.apply_entry(entry);
        taken.push(listed(&h).pop().unwrap().name);
        finish_jobs(&mut h);
        assert_eq!(due_snapshot(&*h.store.read().unwrap(), time).unwrap(), None);
    }
    let expired = expired_snapshot(&*h.store.read().unwrap(), |_| u64::MAX).unwrap();
    assert_eq!(expired.is_some(), version > 2);
    if let Some(delete) = expired {
        change(&mut h, delete).unwrap();
    }
    finish_jobs(&mut h);
    let names: Vec<String> = listed(&h).into_iter().map(|snapshot| snapshot.name).collect();
    assert_eq!(names, ["manual", taken[1].as_str(), "hourly-20270115T100000Z"]);
}

#[test]
fn law_6_a_schedule_deletes_a_snapshot_only_when_its_periods_have_really_passed() {
    const HOUR: u64 = 3_600_000_000;
    let (mut h, begun) = (History::newest(), 500_000 * HOUR);
    let rule = SnapshotRule { name: "hourly".to_owned(), path: "/".to_owned(), every_seconds: 3600, keep: 2 };
    change(&mut h, SnapshotChange::Schedule(rule)).unwrap();
    // The second run is that of a leader whose clock was a month ahead from its start.
    for time in [0, 720, 1, 2].map(|hour| LogTime(begun + hour * HOUR)) {
        for control in [Control::SetTime(time), Control::Snapshot(SnapshotChange::Run { name: "hourly".to_owned() })] {
            let entry = SharedEntry { time, ..h.entry(SharedBody::Control(control)) };
            h.apply_entry(entry);
        }
        finish_jobs(&mut h);
    }
    let mut left_after = |hours: u64| {
        let expired_before = |age: std::time::Duration| begun + hours * HOUR + 1 - age.as_micros() as u64;
        let next = |h: &History<Memory>| expired_snapshot(&*h.store.read().unwrap(), expired_before).unwrap();
        while let Some(delete) = next(&h) {
            change(&mut h, delete).unwrap();
            finish_jobs(&mut h);
        }
        Vec::from_iter(listed(&h).iter().map(|snapshot| (snapshot.time.0 - begun) / HOUR))
    };
    assert_eq!(left_after(1), [0, 720, 1, 2]);
    assert_eq!(left_after(2), [720, 1, 2]);
    assert_eq!(left_after(3), [1, 2]);
    assert_eq!(left_after(9000), [1, 2]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn no_later_operation_changes_what_a_snapshot_shows(
        before in prop::collection::vec(random_op(), 20..80),
        after in prop::collection::vec(random_op(), 1..60),
    ) {
        let mut play = Play::new(Memory::new());
        play.history.raise();
        for op in before {
            play.play(&Step::Op(false, op));
        }
        let expected = tree_of(&play.history, Ino::ROOT, "");
        let top = begin(&mut play.history, "one", "/").top;
        for op in after {
            play.play(&Step::Op(false, op));
        }
        purge_all(&mut play.history);
        let index = listed(&play.history)[0].index;
        play.history.control(Control::RunJobs { from: JobId::TakeSnapshot }).unwrap();
        purge_all(&mut play.history);
        prop_assert_eq!(tree_of(&play.history, top, ""), expected);
        change(&mut play.history, SnapshotChange::Delete { index }).unwrap();
        play.history.control(Control::RunJobs { from: JobId::TakeSnapshot }).unwrap();
        purge_all(&mut play.history);
        assert_no_faults(&play.history);
    }
}
