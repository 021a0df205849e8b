//! Exactly-once semantics with real processes (law 10): the leader is killed while an answer is in flight, for each kind of
//! operation. Also, a leader that is cut off from the other nodes gives no stale answers.

use crate::disks::wait_equal;
use farshore_live::{Caller, Random, World, WorldOptions, wait_for};
use farshore_types::*;
use std::collections::BTreeSet;
use std::time::Duration;

const REGION: &str = "us-east";
/// The longest delay between a request and the kill of the leader, in microseconds. The kill may come before, during or
/// after the commit.
const MOMENT_US: u64 = 4000;
const BLOCK: u32 = 70_000;

fn make(parent: Ino, name: &str, node: NewNode) -> Op {
    Op::Make { parent, name: name.into(), node, mode: 0o644, uid: 0, gid: 0 }
}

fn made(outcome: &Outcome) -> Ino {
    match outcome {
        Ok(Reply::Attr(attr)) => attr.ino,
        other => panic!("{other:?}"),
    }
}

fn make_leased(name: &str) -> Op {
    let (parent, node) = (Ino::ROOT, NewNode::Directory);
    Op::MakeAs { parent, name: name.into(), node, mode: 0o755, uid: 0, gid: 0, ino: None, lease: true }
}

/// Lets another client lease the directory `theirs`, once the volume's version supports leases.
fn hold_theirs(other: &mut Caller) {
    let mut sequence = 0;
    wait_for("leases", Duration::from_secs(60), || {
        sequence += 1;
        match other.ask(sequence - 1, sequence, &[make_leased("theirs")])[0] {
            Ok(_) => Some(()),
            Err(ErrorKind::Unsupported) => None,
            ref refused => panic!("{refused:?}"),
        }
    });
}

/// Sends the requests 1 to 13, which create the files for the test. Returns one operation of every kind. Each would succeed
/// the first time and fail if it were applied again.
fn every_verb(caller: &mut Caller) -> Vec<Op> {
    let dir = made(&caller.ask(0, 1, &[make(Ino::ROOT, "dir", NewNode::Directory)])[0]);
    let of_dir = [
        make(dir, "gone", NewNode::File),
        make(Ino::ROOT, "empty", NewNode::Directory),
        make(Ino::ROOT, "file", NewNode::File),
        Op::AllocSlices { count: 60 },
        make_leased("mine"),
        make(Ino::ROOT, "staged", NewNode::File),
        make(Ino::ROOT, "grown", NewNode::File),
        make(Ino::ROOT, "crowded", NewNode::File),
        make(Ino::ROOT, "known", NewNode::File),
        make(Ino::ROOT, "seen", NewNode::File),
    ];
    let made_in = caller.ask(1, 2, &of_dir);
    let file = made(&made_in[2]);
    let Ok(Reply::Slices { first, .. }) = made_in[3] else { panic!("{:?}", made_in[3]) };
    let content = NewSlice { chunk: 0, position: 0, id: first, size: BLOCK, checksums: vec![7] };
    let Ok(Reply::Attr(staged)) = &made_in[5] else { panic!("{:?}", made_in[5]) };
    let Ok(Reply::Attr(seen)) = &made_in[9] else { panic!("{:?}", made_in[9]) };
    let of_staged = NewSlice { id: SliceId(first.0 + 5), ..content.clone() };
    let (grown, crowded) = (made(&made_in[6]), made(&made_in[7]));
    let slice = |at: u64, position, size| NewSlice { chunk: 0, position, id: SliceId(first.0 + at), size, checksums: vec![7] };
    let commit = |ino, slices| Op::CommitSlices { ino, slices, clear_set_id: false };
    let many = (0..40).map(|n| slice(10 + n, 2 * n as u32, 1)).collect();
    let written = caller.ask(11, 12, &[commit(grown, vec![slice(6, 0, 10)]), commit(crowded, many)]);
    let Ok(Reply::Attr(Attr { version: since, .. })) = written[1] else { panic!("{:?}", written[1]) };
    let QueryReply::Slices(views) = caller.query(&Query::Slices { ino: crowded, chunk: 0 }) else { panic!("no slices") };
    let merge = Merge {
        ino: crowded,
        chunk: 0,
        since,
        first: views[0].order,
        last: views[39].order,
        id: SliceId(first.0 + 50),
        ranges: vec![ChunkRange { position: 0, length: 79 }],
        checksums: vec![7],
    };
    let shared = SharedRange { chunk: 0, range: ChunkRange { position: 500, length: 5 }, slice: SliceId(first.0 + 7), offset: 1 };
    let ranges = vec![ChunkRange { position: 0, length: 10 }];
    let (new_parent, new_name) = (dir, b"moved".to_vec());
    vec![
        make(Ino::ROOT, "new", NewNode::Symlink(b"t".to_vec())),
        Op::Unlink { parent: dir, name: b"gone".to_vec() },
        Op::Rmdir { parent: Ino::ROOT, name: b"empty".to_vec() },
        Op::Rename { parent: Ino::ROOT, name: b"file".to_vec(), new_parent, new_name, mode: RenameMode::NoReplace },
        Op::Link { ino: file, new_parent: Ino::ROOT, new_name: b"second".to_vec() },
        Op::SetAttr { ino: file, mode: Some(0o600), uid: None, gid: None, atime: Some(TimeChange::Now), mtime: None },
        Op::SetAtime { ino: dir },
        Op::CommitSlices { ino: file, slices: vec![content], clear_set_id: false },
        Op::SetXattr {
            ino: file,
            name: b"user.a".to_vec(),
            value: Some(vec![1]),
            mode: farshore_types::XattrMode::Create,
            clear_set_gid: false,
        },
        Op::SetFlags { ino: file, flags: farshore_types::InodeFlags::NONE },
        Op::Truncate { ino: file, size: 10 },
        Op::AllocSlices { count: 3 },
        Op::CloseSlices { below: SliceId(first.0 + 4) },
        make_leased("held"),
        Op::AllocInos { count: 5 },
        Op::ReleaseLeases { dirs: vec![made(&made_in[4])] },
        Op::Recall { dir: Ino::ROOT, name: b"theirs".to_vec(), take: false },
        Op::CommitStaged { ino: staged.ino, version: staged.version, slices: vec![of_staged], clear_set_id: false },
        Op::ReportStaged { staging: Uuid([3; 16]), data: Some(StagedData::default()) },
        Op::CommitAppend { ino: grown, slice: slice(7, 0, 15), replaced: vec![SliceId(first.0 + 6)], clear_set_id: false },
        Op::Merge(merge),
        Op::Punch { ino: file, offset: 2, length: 3, extend: false, clear_set_id: false },
        Op::CloneTree(farshore_types::CloneAction::Begin { source: file, parent: dir, cloner: Default::default() }),
        Op::MakeUnnamed { parent: dir, mode: 0o644, uid: 0, gid: 0 },
        Op::Extend { ino: file, size: 500 },
        Op::ShareSlices { source: grown, ino: file, ranges: vec![shared], clear_set_id: false },
        Op::Salvage(Salvage { ino: grown, chunk: 0, of: shared.slice, id: SliceId(first.0 + 51), ranges, checksums: vec![7] }),
        Op::Lock { ino: file, lock: FileLock::whole(LockFamily::Flock, 1), action: LockAction::Try },
        Op::AppendSlices { ino: file, slices: vec![slice(8, 0, 5)], clear_set_id: false },
        Op::Journal { journal: Uuid([4; 16]), action: JournalAction::Open { claim: 1, adopt: false, directory: String::new() } },
        Op::UnlinkInode { parent: Ino::ROOT, name: b"known".to_vec(), ino: made(&made_in[8]) },
        Op::UnlinkVersion { parent: Ino::ROOT, name: b"seen".to_vec(), ino: seen.ino, version: seen.version },
        Op::UseBucket { bucket: BucketId { region: RegionId(1), incarnation: Incarnation(0) } },
    ]
}

#[test]
fn law_10_a_reply_lost_with_the_leader_comes_from_the_next_one_for_every_verb() {
    const FIRST: u64 = 14;
    let world = World::start(WorldOptions::default());
    let mut holder = Caller::open(&world, REGION, [8; 16]);
    hold_theirs(&mut holder);
    let mut caller = Caller::open(&world, REGION, [7; 16]);
    let ops = every_verb(&mut caller);
    let verbs: BTreeSet<usize> = ops.iter().map(Op::verb).collect();
    assert_eq!((verbs.len(), ops.len()), (Op::VERBS, Op::VERBS), "each verb once");
    let mut random = Random::new(1);
    let mut answers = vec![];
    let dies = |caller: &mut Caller| {
        world.kill_node(&world.wait_leader(REGION));
        world.up();
        caller.resume(REGION);
    };
    for (sequence, op) in (FIRST..).zip(&ops) {
        let op = std::slice::from_ref(op);
        caller.say(FIRST - 1, sequence, op);
        // A random pause chooses the moment of the kill.
        std::thread::sleep(Duration::from_micros(random.below(MOMENT_US)));
        dies(&mut caller);
        let answer = caller.ask(FIRST - 1, sequence, op);
        assert!(answer[0].is_ok(), "{op:?}: {answer:?}");
        assert_eq!(caller.ask(FIRST - 1, sequence, op), answer, "{op:?}");
        answers.extend(answer);
    }
    let after = caller.tree();
    assert_eq!(after.len(), 10, "dir, new, second, dir/moved, held, mine, staged, theirs, grown, crowded: {after:?}");
    // Repeats all requests at another leader, after their answers were received.
    dies(&mut caller);
    assert_eq!(caller.ask(FIRST - 1, FIRST, &ops), answers);
    assert_eq!(caller.tree(), after, "a verb was done twice");
    drop((caller, holder));
    wait_equal(&world);
}

#[test]
fn law_10_a_failure_stays_the_answer_also_at_the_next_leader() {
    let world = World::start(WorldOptions::default());
    let mut caller = Caller::open(&world, REGION, [7; 16]);
    let unlink = [Op::Unlink { parent: Ino::ROOT, name: b"f".to_vec() }];
    assert_eq!(caller.ask(0, 1, &unlink), [Err(ErrorKind::NotFound)]);
    let mut other = Caller::open(&world, REGION, [8; 16]);
    assert!(other.ask(0, 1, &[make(Ino::ROOT, "f", NewNode::File)])[0].is_ok());
    world.kill_node(&world.wait_leader(REGION));
    world.up();
    caller.resume(REGION);
    assert_eq!(caller.ask(0, 1, &unlink), [Err(ErrorKind::NotFound)], "the name is there now, and the answer is the first one");
    assert_eq!(caller.tree().len(), 1);
}

#[test]
fn law_9_a_leader_that_is_cut_off_gives_no_stale_answer() {
    let world = World::start_with_faults(WorldOptions::default());
    let old = world.wait_leader(REGION);
    let mut caller = Caller::open(&world, REGION, [7; 16]);
    assert_eq!(caller.tree(), []);
    let mut idle = Caller::open(&world, REGION, [9; 16]);
    assert!(idle.renew());
    let others: Vec<&str> = ["use-a", "use-b", "use-c"].into_iter().filter(|name| *name != old).collect();
    world.cut(&[&old], &others);
    let next = wait_for("another leader", Duration::from_secs(60), || others.iter().copied().find(|name| world.leads(name)));
    let mut other = Caller::open_at(&world, next, [8; 16]);
    assert!(other.ask(0, 1, &[make(Ino::ROOT, "f", NewNode::File)])[0].is_ok(), "two of three go on");
    // The old leader still has the first caller's stream. Only the other nodes cannot reach it.
    let list = Query::ReadDir { ino: Ino::ROOT, after: None, limit: 10 };
    let told = caller.query_if_answered(&list);
    assert!(told.is_none(), "{old} does not know what became of the tree: {told:?}");
    // Without answers to its renewals a mount drops its caches (law 11).
    wait_for("the old leader to leave a renewal unanswered", Duration::from_secs(60), || (!idle.renew()).then_some(()));
    assert!(other.renew(), "{next} hears two of three");
    world.mend_cuts();
    drop((caller, idle, other));
    wait_equal(&world);
}
