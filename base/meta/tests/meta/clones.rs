//! Clones. Their reference model is the source itself: a copy must read as the source did, whatever becomes of either.

use crate::rewind::check_rewind;
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{CLONE_SILENCE_US, ReverseReplay, WORK_BUDGET, live_slices, slice_owners};
use farshore_types::loss::{LossRecord, Verb};
use farshore_types::*;
use std::collections::{BTreeMap, BTreeSet};

type H = History<Memory>;
/// The chunks that the tests write to.
const CHUNKS: u32 = 3;
/// More entries than any clone or job of these tests needs.
const STEPS_MAX: usize = 100;

fn root() -> Cloner {
    Cloner { preserve: true, ..Cloner::default() }
}

fn act(h: &mut H, session: SessionId, action: CloneAction) -> Outcome {
    let applied = h.apply_op(session, Op::CloneTree(action));
    assert!(
        applied.changes.added.is_empty() && applied.changes.dropped.is_empty(),
        "law 13: a clone changes no block's lifetime"
    );
    applied.outcomes[0].clone()
}

fn advance(h: &mut H, session: SessionId, action: CloneAction) -> Result<CloneProgress, ErrorKind> {
    let Reply::Cloning(progress) = act(h, session, action)? else { panic!("no progress") };
    Ok(progress)
}

fn begin(h: &mut H, session: SessionId, source: Ino, cloner: Cloner) -> Result<Ino, ErrorKind> {
    Ok(advance(h, session, CloneAction::Begin { source, parent: Ino::ROOT, cloner })?.clone)
}

fn complete(h: &mut H, clone: Ino, name: &str) -> Result<Ino, ErrorKind> {
    for _ in 0..STEPS_MAX {
        if advance(h, ALICE, CloneAction::Step { clone })?.is_complete {
            let finish = CloneAction::Finish { clone, parent: Ino::ROOT, name: name.into() };
            let Reply::Attr(top) = act(h, ALICE, finish)? else { panic!("no attributes") };
            return Ok(top.ino);
        }
    }
    panic!("the clone does not end");
}

fn clone_as(h: &mut H, source: Ino, name: &str, cloner: Cloner) -> Result<Ino, ErrorKind> {
    let clone = begin(h, ALICE, source, cloner)?;
    complete(h, clone, name)
}

/// Runs all jobs, and returns the number of their entries.
fn settle(h: &mut H) -> usize {
    (0..STEPS_MAX).find(|_| h.run_jobs().is_none()).expect("the jobs end")
}

fn entries(h: &H, ino: Ino) -> Vec<DirEntry> {
    let Ok(QueryReply::Entries { entries, .. }) = h.query(Query::ReadDir { ino, after: None, limit: 4096 }) else {
        return vec![];
    };
    entries
}

fn named(h: &H, parent: Ino, name: &str) -> Attr {
    entries(h, parent).into_iter().find(|entry| entry.name == name.as_bytes()).unwrap().attr
}

/// All that a program can read of a tree, by path. An inode's further names show its first one.
fn seen(h: &H, top: Ino) -> BTreeMap<String, String> {
    let (mut all, mut first, mut pending) = (BTreeMap::new(), BTreeMap::<Ino, String>::new(), vec![(String::new(), h.attr(top))]);
    while let Some((path, attr)) = pending.pop() {
        let Attr { ino, kind, mode, uid, gid, nlink, size, holes, mtime, .. } = attr;
        let mut text = format!("{kind:?} {mode:o} {uid} {gid} {nlink} {size} {holes} {mtime:?} {:?} ", h.xattrs(ino));
        text.push_str(first.entry(ino).or_insert_with(|| path.clone()));
        for chunk in (0..CHUNKS).filter(|_| kind == NodeKind::File) {
            let views = h.slices(ino, chunk);
            for span in visible_spans(&views).into_iter().filter(|span| views[span.extent].slice.id != SliceId::HOLE) {
                text.push_str(&format!(" {chunk} {:?} {:?} {}", span.range, views[span.extent].slice, span.offset));
            }
        }
        text.push_str(&format!(" {:?}", h.query(Query::ReadLink { ino })));
        pending.extend(entries(h, ino).into_iter().map(|it| (format!("{path}/{}", String::from_utf8_lossy(&it.name)), it.attr)));
        all.insert(path, text);
    }
    all
}

/// The rows of files, slices, jobs and clones, and the usage.
fn file_rows(h: &H) -> Rows {
    h.rows(Space::Shared).into_iter().filter(|(key, _)| b"ielaocsyzjCGu".contains(&key[0])).collect()
}

fn live(h: &H) -> BTreeSet<SliceId> {
    let kv = h.store.read().unwrap();
    live_slices(&*kv, SliceId(0), None).unwrap().map(|slice| slice.unwrap().0).collect()
}

fn assert_no_faults(h: &H) {
    let found = farshore_meta::recount(&*h.store.read().unwrap(), &|_| {}).unwrap();
    assert!(found.faults.is_empty(), "{:?}", found.faults);
}

fn write(h: &mut H, ino: Ino, chunk: u32, position: u32, size: u32) -> SliceId {
    let id = h.alloc(ALICE, 1);
    h.op(commit(ino, vec![slice(id, chunk, position, size)])).unwrap();
    id
}

/// Removes a tree without a trace.
fn remove(h: &mut H, parent: Ino, name: &str) {
    let attr = named(h, parent, name);
    for entry in entries(h, attr.ino) {
        remove(h, attr.ino, std::str::from_utf8(&entry.name).unwrap());
    }
    h.op(if attr.kind == NodeKind::Directory { rmdir(parent, name) } else { unlink(parent, name) }).unwrap();
    h.control(Control::Purge { inos: vec![attr.ino] }).unwrap();
}

/// A directory whose copy needs several steps, and whose removal several entries.
fn wide_tree(h: &mut H) -> Ino {
    let top = h.make(Ino::ROOT, "wide", NewNode::Directory);
    let below = h.make(top, "below", NewNode::Directory);
    let file = h.make(top, "file", NewNode::File);
    write(h, file, 0, 0, 100);
    h.op(link(file, below, "again")).unwrap();
    for first in (0..2 * WORK_BUDGET + 128).step_by(128) {
        let requests = (first..first + 128).map(|n| h.request(ALICE, make(below, &format!("f{n}"), NewNode::File))).collect();
        assert!(h.apply(SharedBody::Batch(requests)).outcomes.iter().all(Result::is_ok));
        h.acknowledged = h.used[&ALICE];
    }
    top
}

/// Makes changes that the seed chooses below `top`.
fn scramble(h: &mut H, top: Ino, mut seed: u64, changes: u32) {
    let mut below = move |bound: u32| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as u32 % bound
    };
    for _ in 0..changes {
        let mut dir = top;
        while let Some(sub) = entries(h, dir).iter().find(|it| it.attr.kind == NodeKind::Directory && below(2) == 0) {
            dir = sub.attr.ino;
        }
        let files: Vec<Ino> = entries(h, dir).iter().filter(|it| it.attr.kind == NodeKind::File).map(|it| it.attr.ino).collect();
        let (file, name) = (files.get(below(3) as usize).copied(), format!("n{}", h.header().index));
        let op = match (below(10), file) {
            (0, _) => make(dir, &name, NewNode::Directory),
            (1, _) => make(dir, &name, NewNode::Symlink(b"target".to_vec())),
            (_, None) => make(dir, &name, NewNode::File),
            (2, Some(file)) => link(file, top, &name),
            (3, Some(file)) => set_xattr(file, b"user.a", name.as_bytes()),
            (4, Some(ino)) => Op::Truncate { ino, size: below(300).into() },
            (5, Some(file)) => punch(file, below(200).into(), 30),
            (_, Some(file)) => commit(file, vec![slice(h.alloc(ALICE, 1), below(CHUNKS), below(2) * below(200), 1 + below(200))]),
        };
        h.op(op).unwrap();
    }
}

#[test]
fn law_13_a_clone_reads_as_its_source_did_and_their_slices_go_with_the_last_of_them() {
    for seed in 0..12 {
        let mut h = History::newest();
        let source = h.make(Ino::ROOT, "source", NewNode::Directory);
        scramble(&mut h, source, seed, 50);
        let (before, slices) = (seen(&h, source), live(&h));
        let copy = clone_as(&mut h, source, "copy", root()).unwrap();
        assert_eq!((&seen(&h, copy), &seen(&h, source), &live(&h)), (&before, &before, &slices), "seed {seed}");
        scramble(&mut h, source, seed + 100, 20);
        let second = clone_as(&mut h, copy, "second", root()).unwrap();
        let changed = seen(&h, source);
        scramble(&mut h, copy, seed + 200, 20);
        assert_eq!(seen(&h, source), changed, "seed {seed}");
        remove(&mut h, Ino::ROOT, "source");
        remove(&mut h, Ino::ROOT, "copy");
        assert_eq!(seen(&h, second), before, "seed {seed}");
        assert_no_faults(&h);
        remove(&mut h, Ino::ROOT, "second");
        settle(&mut h);
        assert!(matches!(h.query(Query::StatFs), Ok(QueryReply::StatFs { used_bytes: 0, used_inodes: 1, .. })), "seed {seed}");
        let tags: Vec<u8> = file_rows(&h).iter().map(|(key, _)| key[0]).collect();
        assert_eq!(tags, b"iu", "seed {seed}");
    }
}

#[test]
fn law_20_a_rewind_to_any_step_of_a_clone_is_exact() {
    let mut h = History::newest();
    let source = h.make(Ino::ROOT, "source", NewNode::Directory);
    scramble(&mut h, source, 7, 20);
    let file = h.make(source, "file", NewNode::File);
    write(&mut h, file, 0, 0, 100);
    let first = h.log.len();
    clone_as(&mut h, source, "copy", root()).unwrap();
    remove(&mut h, Ino::ROOT, "source");
    (first..h.log.len()).for_each(|at| drop(check_rewind(Memory::new(), &h.log, at)));
}

#[test]
fn a_clone_appears_whole_after_several_steps_and_may_lie_inside_its_source() {
    let mut h = History::newest();
    wide_tree(&mut h);
    let before = seen(&h, Ino::ROOT);
    let clone = begin(&mut h, ALICE, Ino::ROOT, root()).unwrap();
    let step = advance(&mut h, ALICE, CloneAction::Step { clone }).unwrap();
    assert!(!step.is_complete && step.inodes > 1 && step.inodes <= WORK_BUDGET as u64 + 1, "law 27: {step:?}");
    let early = CloneAction::Finish { clone, parent: Ino::ROOT, name: b"copy".to_vec() };
    assert_eq!(act(&mut h, ALICE, early), Err(ErrorKind::InvalidArgument));
    assert_eq!(h.query(Query::PathOf { ino: Ino(clone.0 + 2) }), Ok(QueryReply::Path(None)));
    assert_eq!(seen(&h, Ino::ROOT), before);
    assert_eq!(complete(&mut h, clone, "wide"), Err(ErrorKind::Exists));
    let copy = complete(&mut h, clone, "copy").unwrap();
    assert_eq!(seen(&h, copy), before);
}

/// JuiceFS's issue 5335.
#[test]
fn a_clone_that_is_killed_midway_leaves_no_row_and_its_job_ends() {
    for end in ["cancel", "expiry", "silence"] {
        let mut h = History::newest();
        let source = wide_tree(&mut h);
        h.acknowledged = 0;
        h.open(BOB);
        let before = file_rows(&h);
        let clone = begin(&mut h, BOB, source, root()).unwrap();
        for _ in 0..2 {
            assert!(!advance(&mut h, BOB, CloneAction::Step { clone }).unwrap().is_complete);
        }
        assert_no_faults(&h);
        let hidden = file_rows(&h);
        h.run_jobs().unwrap();
        assert!(file_rows(&h) == hidden, "the job leaves a living clone alone");
        match end {
            "cancel" => assert_eq!(act(&mut h, BOB, CloneAction::Cancel { clone }), Ok(Reply::Done)),
            "expiry" => assert_eq!(h.control(Control::Expire { session: BOB }), Ok(Reply::Done)),
            _ => {
                let mut entry = h.entry(SharedBody::Control(Control::Tick(ControlTime(1))));
                entry.time = LogTime(entry.time.0 + CLONE_SILENCE_US);
                h.apply_entry(entry);
            }
        }
        assert!(settle(&mut h) > 1, "law 27: {end}");
        assert!(file_rows(&h) == before, "{end}");
        assert!(act(&mut h, BOB, CloneAction::Step { clone }).is_err(), "{end}");
    }
}

#[test]
fn a_merged_extent_is_one_reference_to_a_whole_slice() {
    let mut h = History::newest();
    let (file, id) = (h.make(Ino::ROOT, "file", NewNode::File), h.alloc(ALICE, 41));
    h.op(commit(file, (0..40).map(|n| slice(SliceId(id.0 + n), 0, 2 * n as u32, 1)).collect())).unwrap();
    let merged = SliceId(id.0 + 40);
    let merge = merge(&h.crowded()[0], &h.slices(file, 0), 0, merged);
    h.op(Op::Merge(merge)).unwrap();
    let copy = clone_as(&mut h, file, "copy", root()).unwrap();
    assert_eq!((h.slices(copy, 0), h.slices(copy, 0)[0].ranges.len()), (h.slices(file, 0), 40));
    assert!(!h.attr(copy).flags.has_any(InodeFlags::PARTIAL_SLICES) && h.crowded().is_empty());
    assert_eq!(slice_owners(&*h.store.read().unwrap(), merged).unwrap(), [(file, 0), (copy, 0)]);

    // Law 32: a client that reaches only the copy may read the merged slice from its sources.
    let home = h.make(Ino::ROOT, "home", NewNode::Directory);
    let other = h.make(home, "other", NewNode::File);
    h.op(rename(Ino::ROOT, "copy", home, "copy", RenameMode::Replace)).unwrap();
    let has_sources = |ino| {
        let answer =
            farshore_meta::query_within(&*h.store.read().unwrap(), &Query::Sources { ino, slice: merged, added: None }, home);
        matches!(answer.unwrap(), Ok(QueryReply::Sources(Some(_))))
    };
    assert_eq!([copy, other].map(has_sources), [true, false]);
}

#[test]
fn a_user_clones_only_what_that_user_may_read_and_owns_the_copies() {
    let mut h = History::newest();
    let dir = h.make(Ino::ROOT, "dir", NewNode::Directory);
    let file = h.make(dir, "file", NewNode::File);
    let chmod = |ino, mode| Op::SetAttr { ino, mode: Some(mode), uid: None, gid: None, atime: None, mtime: None };
    for op in [chmod(dir, 0o755), chmod(file, 0o4750), set_xattr(file, b"trusted.a", b"1"), set_xattr(file, b"user.a", b"2")] {
        h.op(op).unwrap();
    }
    let stranger = Cloner { uid: 5, gid: 6, umask: 0o077, ..Cloner::default() };
    assert_eq!(clone_as(&mut h, dir, "copy", stranger.clone()), Err(ErrorKind::Denied));
    for (name, preserve, mode) in [("plain", false, 0o700), ("preserved", true, 0o750)] {
        let top = clone_as(&mut h, dir, name, Cloner { groups: vec![20], preserve, ..stranger.clone() }).unwrap();
        let copy = named(&h, top, "file");
        assert_eq!((copy.uid, copy.gid, copy.mode, copy.mtime == h.attr(file).mtime), (5, 6, mode, preserve));
        assert_eq!(h.xattrs(copy.ino), [(b"user.a".to_vec(), b"2".to_vec())]);
    }
}

#[test]
fn a_clone_gets_its_name_only_if_all_of_it_fits_the_quota_of_its_destination() {
    let mut h = History::newest();
    let [source, parent] = ["source", "limited"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    for name in ["a", "b"] {
        h.make(source, name, NewNode::File);
    }
    let target = quota::QuotaTarget::Directory(parent);
    let limit = |inodes| Control::Quota(quota::QuotaChange::Set { target, bytes: None, inodes: Some(inodes) });
    h.control(limit(2)).unwrap();
    let clone = advance(&mut h, ALICE, CloneAction::Begin { source, parent, cloner: root() }).unwrap().clone;
    assert!(advance(&mut h, ALICE, CloneAction::Step { clone }).unwrap().is_complete);
    let finish = CloneAction::Finish { clone, parent, name: b"copy".to_vec() };
    assert_eq!((act(&mut h, ALICE, finish.clone()), entries(&h, parent)), (Err(ErrorKind::QuotaExceeded), vec![]));
    h.control(limit(3)).unwrap();
    act(&mut h, ALICE, finish).unwrap();
    assert_eq!(h.op(make(parent, "more", NewNode::File)), Err(ErrorKind::QuotaExceeded));
    assert_no_faults(&h);
}

#[test]
fn only_its_session_acts_on_a_clone() {
    let mut h = History::newest();
    h.open(BOB);
    let clone = begin(&mut h, ALICE, Ino::ROOT, root()).unwrap();
    let finish = CloneAction::Finish { clone, parent: Ino::ROOT, name: b"mine".to_vec() };
    for action in [CloneAction::Step { clone }, finish, CloneAction::Cancel { clone }] {
        assert_eq!(act(&mut h, BOB, action), Err(ErrorKind::Stale));
    }
    assert_eq!(begin(&mut History::in_memory(), ALICE, Ino::ROOT, root()), Err(ErrorKind::Unsupported));
}

#[test]
fn a_long_file_that_is_shortened_between_two_steps_fails_its_clone_and_one_that_grows_does_not() {
    let mut h = History::newest();
    let file = h.make(Ino::ROOT, "file", NewNode::File);
    write(&mut h, file, 1, 0, 100);
    let [grown, cut] = [(); 2].map(|()| begin(&mut h, ALICE, file, root()).unwrap());
    write(&mut h, file, 1, 100, 50);
    let copy = complete(&mut h, grown, "grown").unwrap();
    let views = h.slices(copy, 1);
    let data = visible_spans(&views).into_iter().filter(|span| views[span.extent].slice.id != SliceId::HOLE);
    assert_eq!((h.attr(copy).size, data.map(|span| span.range.end()).max()), (CHUNK_SIZE + 100, Some(100)));
    h.op(Op::Truncate { ino: file, size: 5 }).unwrap();
    assert_eq!(complete(&mut h, cut, "cut"), Err(ErrorKind::Changed));
}

#[test]
fn a_clone_waits_for_changes_that_another_client_keeps_back() {
    let mut h = History::newest();
    let dir = h.make(Ino::ROOT, "dir", NewNode::Directory);
    let file = h.make(dir, "file", NewNode::File);
    h.open(BOB);
    let journal = |h: &mut H, action| {
        h.apply_op(BOB, Op::Journal { journal: Uuid([4; 16]), action }).outcomes.remove(0).unwrap();
    };
    journal(&mut h, JournalAction::Open { claim: 1, adopt: false, directory: String::new() });
    journal(&mut h, JournalAction::Lease { ino: file });
    let clone = begin(&mut h, ALICE, dir, root()).unwrap();
    let held = h.apply_op(ALICE, Op::CloneTree(CloneAction::Step { clone }));
    assert!(matches!(held.outcomes[0], Ok(Reply::Cloning(CloneProgress { items: 0, is_complete: false, .. }))));
    assert!(held.changes.events.contains(&farshore_meta::Event::Recalled { holder: BOB, directory: file }));
    journal(&mut h, JournalAction::Release { inos: vec![file] });
    let copy = complete(&mut h, clone, "copy").unwrap();
    assert_eq!(seen(&h, copy), seen(&h, dir));
}

#[test]
fn law_27_a_clone_exceeds_the_references_of_no_slice_before_version_4() {
    let mut h = History::of_version(3);
    let (file, other) = (h.make(Ino::ROOT, "file", NewNode::File), h.make(Ino::ROOT, "other", NewNode::File));
    let id = write(&mut h, file, 0, 0, 100);
    for first in (0..crate::sharing::FORMER_REFERENCES_MAX).step_by(128) {
        h.op(share(file, other, (first..first + 128).map(|position| shared(position, 1, id, 0)).collect())).unwrap();
    }
    assert_eq!(begin(&mut h, ALICE, file, root()), Err(ErrorKind::TooManyLinks));

    h.control(Control::Snapshot(snapshot::SnapshotChange::Create { name: "s".into(), path: "/".into(), nonce: 1 })).unwrap();
    settle(&mut h);
    let top = farshore_meta::snapshot_catalog(&*h.store.read().unwrap()).unwrap().snapshots[0].top;
    let kept = entries(&h, top)[0].attr.ino;
    assert_eq!(begin(&mut h, ALICE, kept, Cloner { uid: 7, ..root() }), Err(ErrorKind::TooManyLinks));
    let restored = clone_as(&mut h, top, "restored", root()).unwrap();
    assert_eq!(entries(&h, restored).len(), 2, "root can restore whatever snapshot was taken");
    h.raise();
    clone_as(&mut h, file, "further", root()).unwrap();
}

#[test]
fn law_22_a_lost_clone_is_one_operation_with_its_path() {
    let mut h = History::newest();
    let dir = h.make(Ino::ROOT, "dir", NewNode::Directory);
    let after = h.log.len();
    clone_as(&mut h, dir, "copy", root()).unwrap();
    let (mut retrace, kv, mut lost) = (ReverseReplay::new(&h.header()), h.store.read().unwrap(), vec![]);
    for record in h.log[after..].iter().rev().flat_map(|entry| retrace.pass(&*kv, entry).unwrap().unwrap()) {
        if let LossRecord::Operation(operation) = record {
            lost.push((operation.verb, operation.path));
        }
    }
    assert_eq!(lost, [(Verb::Clone, Some(b"/copy".to_vec()))]);
}

#[test]
fn law_26_the_actions_of_a_clone_have_golden_bytes() {
    let cloner = Cloner { uid: 3, gid: 4, groups: vec![5], umask: 6, preserve: true };
    let actions = [
        CloneAction::Begin { source: Ino(1), parent: Ino(2), cloner },
        CloneAction::Step { clone: Ino(7) },
        CloneAction::Finish { clone: Ino(7), parent: Ino(2), name: vec![9] },
        CloneAction::Cancel { clone: Ino(7) },
    ];
    let bytes: Vec<u8> = actions.iter().flat_map(|action| postcard::to_stdvec(action).unwrap()).collect();
    assert_eq!(bytes, [0, 1, 2, 3, 4, 1, 5, 6, 1, 1, 7, 2, 7, 2, 1, 9, 3, 7]);
}
