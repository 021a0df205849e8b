//! Tests the rules of write-back without a disk or a cluster.

use super::*;
use farshore_types::{NewNode, NewSlice, RenameMode, SliceId, TimeChange, Timestamp};
use std::time::Duration;

const ROOT: Ino = Ino::ROOT;
const AT: LogTime = LogTime(5);

/// A journal with the lease on a root that has one name, `theirs`.
fn journal(options: WriteBackOptions) -> WriteBackState {
    let mut state = WriteBackState::new(options, 0);
    assert_eq!(state.plan(&make("a", NewNode::File), AT), Plan::Lease(ROOT));
    assert!(state.ask(ROOT, 0) && !state.ask(ROOT, 0));
    state.granted(Attr { nlink: 2, ..Attr::zero(ROOT, NodeKind::Directory) }, Some([(b"theirs".to_vec(), Ino(7))].into()), 0);
    assert_eq!(state.plan(&make("a", NewNode::File), AT), Plan::Numbers);
    state.add_numbers(Ino(100), 1 << 20);
    state
}

fn make(name: &str, node: NewNode) -> Op {
    Op::Make { parent: ROOT, name: name.into(), node, mode: 0o644, uid: 0, gid: 0 }
}

fn slices(position: u32, size: u32) -> Vec<NewSlice> {
    vec![NewSlice { chunk: 0, position, id: SliceId::HOLE, size, checksums: vec![0] }]
}

fn write(ino: Ino, size: u32) -> Op {
    Op::CommitSlices { ino, slices: slices(0, size), clear_set_id: false }
}

fn set(ino: Ino, mode: Option<u16>, mtime: Option<TimeChange>) -> Op {
    Op::SetAttr { ino, mode, uid: None, gid: None, atime: None, mtime }
}

/// Keeps an operation back, and returns the inode of its answer.
fn keep(state: &mut WriteBackState, op: Op) -> Ino {
    let Plan::Keep(change) = state.plan(&op, AT) else { panic!("{op:?} is not kept back") };
    let record = Record { sequence: state.last_sequence() + 1, at: AT, failovers: 0, change };
    match state.keep(record, 0) {
        Reply::Attr(attr) | Reply::Removed(attr) => attr.ino,
        _ => ROOT,
    }
}

fn steps(state: &mut WriteBackState) -> Vec<Step> {
    std::iter::from_fn(|| state.next_step()).collect()
}

#[test]
fn law_10_steps_have_the_order_of_the_calls_and_go_on_where_the_cluster_is() {
    let mut state = journal(WriteBackOptions::default());
    let file = keep(&mut state, make("a", NewNode::File));
    for op in [write(file, 9), set(file, Some(1), Some(TimeChange::Now)), set(file, Some(2), None), make("done", NewNode::File)] {
        keep(&mut state, op);
    }
    let all = steps(&mut state);
    assert_eq!(all.iter().map(|step| (step.first, step.record.sequence)).collect::<Vec<_>>(), [(1, 1), (2, 2), (3, 4), (5, 5)]);
    let mtime = Some(Timestamp::from_log_time(AT));
    assert_eq!(all[2].record.change, Change::SetAttr { ino: file, mode: Some(2), uid: None, gid: None, atime: None, mtime });
    assert_eq!(state.content(file).map(|(size, writes)| (size, writes.count())), Some((0, 1)));
    let mut adopted = WriteBackState::adopted(state.records().cloned().collect(), 0);
    for state in [&mut state, &mut adopted] {
        state.resume(2, 0);
        assert_eq!(steps(state), all[2..]);
        assert_eq!(state.kept(), KeptBack { changes: 3, bytes: 0, oldest: Some(AT) });
    }
    assert_eq!(state.content(file).map(|(size, writes)| (size, writes.count())), Some((9, 0)));
    adopted.applied(5, 0);
    assert!(adopted.is_finished() && !state.is_finished());
}

#[test]
fn a_recalled_directory_goes_back_after_the_data_of_its_files() {
    for is_planted in [false, true] {
        let mut state = journal(WriteBackOptions::default());
        if is_planted {
            state.plant(Fault::ReleasedEarly);
        }
        let file = keep(&mut state, make("a", NewNode::File));
        keep(&mut state, write(file, 9));
        assert!(state.wanted(ROOT, 0) && !state.wanted(Ino(7), 0) && state.is_wanted() && state.is_leaving(ROOT));
        assert_eq!(state.plan(&make("b", NewNode::File), AT), Plan::Direct);
        keep(&mut state, write(file, 10));
        state.applied(1, 0);
        let early = state.releasable();
        assert_eq!(early.is_empty(), !is_planted, "the name is committed, and its data is not");
        state.applied(2, 0);
        assert_eq!([early, state.releasable()].concat(), [ROOT], "a later write does not hold it up");
        state.released(&[ROOT]);
        assert!(!state.is_wanted() && !state.concerns(ROOT) && state.is_held(file));
        assert_eq!(state.idle(1), []);
        state.applied(3, 0);
        assert_eq!(state.idle(1), [file], "the next inode that the other client will want");
    }
}

#[test]
fn a_journal_that_ends_releases_also_what_was_on_its_way() {
    let mut state = journal(WriteBackOptions::default());
    let Plan::Keep(change) = state.plan(&make("a", NewNode::File), AT) else { panic!("not kept back") };
    assert!(state.ask(Ino(7), 0));
    state.end();
    state.keep(Record { sequence: 1, at: AT, failovers: 0, change }, 0);
    state.granted(Attr::zero(Ino(7), NodeKind::File), Some(BTreeMap::new()), 0);
    assert!(!state.ask(Ino(8), 0));
    assert_eq!(state.releasable(), [Ino(7)]);
    state.applied(1, 0);
    assert_eq!(state.releasable(), [ROOT, Ino(100)]);
    assert!(!state.is_finished());
    state.released(&[ROOT, Ino(7), Ino(100)]);
    assert!(state.is_finished());
}

#[test]
fn only_what_the_cluster_is_certain_to_accept_is_kept_back() {
    let mut state = journal(WriteBackOptions::default());
    let (file, directory) = (keep(&mut state, make("f", NewNode::File)), keep(&mut state, make("d", NewNode::Directory)));
    keep(&mut state, make("e", NewNode::Directory));
    keep(&mut state, Op::Link { ino: file, new_parent: directory, new_name: b"l".to_vec() });
    let rename = |name: &str, new_parent, new_name: &str, mode| Op::Rename {
        parent: ROOT,
        name: name.into(),
        new_parent,
        new_name: new_name.into(),
        mode,
    };
    for (op, plan) in [
        (make("theirs", NewNode::File), Plan::Refuse(ErrorKind::Exists)),
        (make("a/b", NewNode::File), Plan::Direct),
        (make("s", NewNode::Symlink(vec![])), Plan::Direct),
        (Op::Unlink { parent: ROOT, name: b"theirs".to_vec() }, Plan::Lease(Ino(7))),
        (Op::Unlink { parent: ROOT, name: b"none".to_vec() }, Plan::Refuse(ErrorKind::NotFound)),
        (Op::Unlink { parent: ROOT, name: b"d".to_vec() }, Plan::Direct),
        (Op::Rmdir { parent: ROOT, name: b"d".to_vec() }, Plan::Refuse(ErrorKind::NotEmpty)),
        (rename("f", ROOT, "theirs", RenameMode::Replace), Plan::Lease(Ino(7))),
        (rename("f", ROOT, "theirs", RenameMode::NoReplace), Plan::Refuse(ErrorKind::Exists)),
        (rename("f", directory, "l", RenameMode::Replace), Plan::Direct),
        (rename("e", directory, "e", RenameMode::Replace), Plan::Direct),
        (rename("f", ROOT, "e", RenameMode::Exchange), Plan::Direct),
        (Op::AppendSlices { ino: file, slices: slices(3, 1), clear_set_id: false }, Plan::Direct),
        (Op::Truncate { ino: file, size: 1 }, Plan::Direct),
    ] {
        assert_eq!(state.plan(&op, AT), plan, "{op:?}");
    }
    assert_eq!(state.loses_name(&Change::Unlink { parent: ROOT, name: b"f".to_vec() }), Some(file));
    assert_eq!(state.list(ROOT, Some(&b"d"[..]), 2).map(|(entries, more)| (entries.len(), more)), Some((2, true)));
    assert_eq!(state.list(ROOT, None, 9), None, "only the cluster knows `theirs`");
}

#[test]
fn law_27_the_backlog_is_bounded_in_bytes_in_time_and_in_memory() {
    const SECOND: u64 = 1_000_000;
    let mut state = journal(WriteBackOptions { bytes_max: 100, drain_max: Duration::from_secs(60), ..Default::default() });
    let file = keep(&mut state, make("a", NewNode::File));
    keep(&mut state, write(file, 99));
    assert!(state.has_room(59 * SECOND) && !state.has_room(60 * SECOND), "the oldest change is too old");
    keep(&mut state, write(file, 1));
    assert!(!state.has_room(0));
    state.applied(3, 0);
    assert!(state.has_room(100 * SECOND));

    let mut state = journal(WriteBackOptions::default());
    let file = keep(&mut state, make("a", NewNode::File));
    for _ in 0..100 {
        keep(&mut state, write(file, 1 << 20));
    }
    assert!(state.has_room(0));
    (1..=8).for_each(|second| state.applied(1 + second, second * SECOND));
    assert!(!state.has_room(8 * SECOND), "92 MiB at about 1 MiB/s");

    let mut state = journal(WriteBackOptions { bytes_max: u64::MAX, drain_max: Duration::MAX, ..Default::default() });
    let mut fill = |count: u64, op: &dyn Fn(u64) -> Op| {
        (0..count).position(|n| {
            let is_over = !state.has_room(0) || state.plan(&op(n), AT) == Plan::Direct;
            if !is_over {
                keep(&mut state, op(n));
            }
            is_over
        })
    };
    assert!(fill(100_000, &|n| make(&n.to_string(), NewNode::File)).is_some_and(|made| made > 20_000), "inodes");
    assert!(fill(200_000, &|_| set(ROOT, Some(1), None)).is_some(), "records");
}

#[test]
fn an_idle_lease_makes_no_call_wait_for_the_backlog() {
    let mut state = journal(WriteBackOptions::default());
    let file = keep(&mut state, make("a", NewNode::File));
    keep(&mut state, write(file, 9));
    state.applied(1, 0);
    assert_eq!(state.idle(SHORT_IDLE_US), [], "the directory could go back only after its file's data");
    state.applied(2, 0);
    assert_eq!(state.idle(SHORT_IDLE_US), [ROOT]);
    state.recall(ROOT);
    let (of_root, of_file) = (set(ROOT, Some(1), None), set(file, Some(1), None));
    assert!(!state.may_plan(&of_root, 0) && state.may_plan(&of_file, 0));
    let inos = state.releasable();
    state.released(&inos);
    assert!(state.may_plan(&of_root, 0));
    assert_eq!(state.plan(&of_root, AT), Plan::Lease(ROOT));
}

#[test]
fn a_journal_keeps_back_only_what_it_has_reserved_and_ends_when_that_is_used() {
    let mut state = journal(WriteBackOptions::default());
    state.reserved(Amount { bytes: 1 << 20, inodes: 16 });
    let file = keep(&mut state, make("a", NewNode::File));
    assert_eq!(state.plan(&write(file, (1 << 20) + 1), AT), Plan::Direct);
    assert!(!state.is_ending());
    keep(&mut state, write(file, 1 << 20));
    assert!(state.is_ending());
}

#[test]
fn a_recall_of_the_whole_journal_ends_it() {
    let mut state = journal(WriteBackOptions::default());
    state.wanted(WHOLE_JOURNAL, 0);
    assert_eq!((state.is_ending(), state.releasable()), (true, vec![ROOT]));
}

#[test]
fn a_write_beyond_the_reservation_is_checked_and_makes_the_journal_return_its_room() {
    let mut state = journal(WriteBackOptions::default());
    assert!(!state.is_outgrown_by(&write(Ino(7), u32::MAX)), "without a quota");
    state.reserved(Amount { bytes: 1 << 20, inodes: 16 });
    let file = keep(&mut state, make("a", NewNode::File));
    assert_eq!([1 << 20, (1 << 20) + 1].map(|length| state.has_reserved(file, length)), [true, false]);
    assert!(!state.has_reserved(Ino(7), 1), "it has no lease");
    assert_eq!([4096, 2 << 20].map(|size| state.is_outgrown_by(&write(file, size))), [false, true]);
    assert!(!state.is_returning_room());
    state.end();
    assert!(state.is_returning_room() && !state.has_reserved(file, 1));
}

#[test]
fn a_batch_is_due_when_it_is_old_full_or_awaited() {
    let options = WriteBackOptions::default();
    let gathering = |options| {
        let mut state = journal(options);
        for sequence in 1..=8 {
            keep(&mut state, set(ROOT, Some(1), None));
            assert!(state.next_batch(0).is_some(), "the first records go out at once");
            state.applied(sequence, 0);
        }
        assert_eq!(state.batch_due_in(0), None);
        let file = keep(&mut state, make("a", NewNode::File));
        keep(&mut state, write(file, 9));
        (state, file)
    };
    let due = |state: &mut WriteBackState, now_us| state.next_batch(now_us).map_or(0, |batch| batch.len());
    let (mut state, file) = gathering(options);
    assert_eq!([249_999, 250_000, 250_000].map(|now_us| due(&mut state, now_us)), [0, 2, 0]);
    (0..257).for_each(|_| assert_eq!(keep(&mut state, write(file, 9)), file));
    assert_eq!([0, 0].map(|now_us| due(&mut state, now_us)), [256, 0]);
    keep(&mut state, write(file, 4 << 20));
    assert_eq!(due(&mut state, 0), 2);
    state.resume(10, 0);
    assert_eq!([0, 0].map(|now_us| due(&mut state, now_us)), [256, 2]);
    let waits: [fn(&mut WriteBackState); 3] =
        [|state| state.hurry(9), |state| assert!(state.wanted(ROOT, 0)), WriteBackState::end];
    for wait in waits {
        let (mut state, _) = gathering(options);
        wait(&mut state);
        assert_eq!(due(&mut state, 0), 2);
    }
    assert_eq!(due(&mut gathering(WriteBackOptions { bytes_max: 18, ..options }).0, 0), 2, "no program waits for the timer");
}

#[test]
fn a_write_that_is_applied_below_a_kept_truncation_stays_hidden() {
    let mut state = journal(WriteBackOptions::default());
    let ino = keep(&mut state, make("a", NewNode::File));
    for op in [Op::Truncate { ino, size: 1 }, Op::CommitSlices { ino, slices: vec![], clear_set_id: false }] {
        assert_eq!(state.plan(&op, AT), Plan::Direct);
    }
    for op in [write(ino, 9), Op::Truncate { ino, size: 0 }, write(ino, 3)] {
        keep(&mut state, op);
    }
    for (applied, content) in [(2, (0, 2)), (3, (0, 1)), (4, (3, 0))] {
        state.applied(applied, 0);
        assert_eq!(state.content(ino).map(|(size, writes)| (size, writes.count())), Some(content));
    }
}

#[test]
fn law_27_wrong_guesses_cost_two_leases_for_each_that_is_needed() {
    let (mut state, mut guesses) = (journal(WriteBackOptions::default()), 0);
    for missed in 1..=80 {
        let limit = state.missed(0);
        assert_eq!(limit > 0, missed % 8 == 0);
        if limit > 0 {
            state.guessed(limit);
        }
        guesses += limit;
    }
    assert_eq!(guesses, 160);
}

#[test]
fn searches_that_find_nothing_become_rare_until_one_finds_something() {
    let mut state = journal(WriteBackOptions::default());
    let mut searches = |misses, found| {
        let mut count = 0;
        for _ in 0..misses {
            if state.missed(0) > 0 {
                state.guessed(found);
                count += 1;
            }
        }
        count
    };
    assert!((8..=16).contains(&searches(1000, 0)));
    assert!(searches(1000, 16) > 100);
}
