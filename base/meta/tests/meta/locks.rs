//! Locks on files (law 33), and appends that the cluster places.

use crate::support::*;
use LockAction::{Cancel, Test, Try, Unlock, Wait};
use LockMode::{Exclusive, Shared};
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{Event, MAX_LOCKED_FILES, encode_entry, locked_files, locks_of, rewind};
use farshore_mutate::{hex, unhex};
use farshore_types::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

const CAROL: SessionId = SessionId(*b"carol...........");

/// A volume with one file, and the sessions of Alice, Bob and Carol.
fn with_file() -> (History<Memory>, Ino) {
    let mut h = History::newest();
    [BOB, CAROL].into_iter().for_each(|session| h.open(session));
    let ino = h.make(Ino::ROOT, "file", NewNode::File);
    (h, ino)
}

fn whole(mode: LockMode) -> FileLock {
    FileLock { mode, pid: 7, ..FileLock::whole(LockFamily::Flock, 1) }
}

fn range(owner: u64, mode: LockMode, start: u64, end: u64) -> FileLock {
    FileLock { family: LockFamily::Record, owner, pid: 7, mode, start, end }
}

/// Returns whether nothing was in the way, and the sessions whose turn has come.
fn ask(h: &mut History<Memory>, session: SessionId, ino: Ino, lock: FileLock, action: LockAction) -> (bool, Vec<SessionId>) {
    let applied = h.apply_op(session, Op::Lock { ino, lock, action });
    (!matches!(applied.outcomes[0].as_ref().unwrap(), Reply::Locked(_)), notified(&applied.changes.events))
}

fn notified(events: &[Event]) -> Vec<SessionId> {
    events.iter().filter_map(|event| if let Event::LockReady { waiter, .. } = event { Some(*waiter) } else { None }).collect()
}

fn table(h: &History<Memory>, ino: Ino) -> LockTable {
    locks_of(&*h.store.read().unwrap(), ino).unwrap()
}

fn lock_rows(h: &History<Memory>) -> Rows {
    h.rows(Space::Shared).into_iter().filter(|(key, _)| b"FH".contains(&key[0])).collect()
}

#[test]
fn law_33_waiters_are_served_in_order_and_a_free_lock_is_kept_for_the_first() {
    let (mut h, ino) = with_file();
    assert_eq!(ask(&mut h, ALICE, ino, whole(Shared), Try), (true, vec![]));
    assert_eq!(ask(&mut h, BOB, ino, whole(Exclusive), Wait), (false, vec![]));
    assert_eq!(ask(&mut h, CAROL, ino, whole(Shared), Wait), (false, vec![]), "a reader does not pass a waiting writer");
    let child = FileLock { owner: 2, ..whole(Shared) };
    assert!(ask(&mut h, ALICE, ino, child, Wait).0, "the writer may be waiting for this very request");
    assert_eq!(ask(&mut h, ALICE, ino, child, Unlock), (true, vec![]));
    assert_eq!(ask(&mut h, ALICE, ino, whole(Shared), Unlock), (true, vec![BOB]));
    assert!(!ask(&mut h, ALICE, ino, whole(Exclusive), Try).0 && !ask(&mut h, CAROL, ino, whole(Shared), Wait).0);
    assert_eq!(table(&h, ino).waiting.len(), 2, "a repeated request keeps its place");
    assert_eq!(ask(&mut h, BOB, ino, whole(Exclusive), Cancel), (true, vec![CAROL]));
    assert!(ask(&mut h, CAROL, ino, whole(Shared), Wait).0 && ask(&mut h, BOB, ino, whole(Shared), Try).0);
    // Two readers that both convert do not deadlock.
    assert_eq!(ask(&mut h, BOB, ino, whole(Exclusive), Wait), (false, vec![]));
    assert_eq!(ask(&mut h, CAROL, ino, whole(Exclusive), Wait), (true, vec![]));
    assert_eq!(ask(&mut h, CAROL, ino, whole(Exclusive), Unlock), (true, vec![BOB]));
}

#[test]
fn law_33_locks_survive_a_handover_end_with_their_session_and_are_rewound() {
    let (mut h, ino) = with_file();
    let before = h.header().index;
    ask(&mut h, ALICE, ino, whole(Shared), Try);
    ask(&mut h, ALICE, ino, range(1, Exclusive, 0, 9), Try);
    let refused = h.apply_op(BOB, Op::Lock { ino, lock: range(1, Shared, 9, 20), action: Test });
    assert_eq!(refused.outcomes, [Ok(Reply::Locked(FileLock { pid: 0, ..range(0, Exclusive, 0, 9) }))]);
    assert_eq!(refused.changes.events, [Event::LockContended { holder: ALICE }], "the leader ends a silent holder's session");
    h.control(freeze(EU)).unwrap();
    h.start(EU, 0);
    assert!(!ask(&mut h, BOB, ino, whole(Exclusive), Wait).0);
    let (held, rows) = (h.header().index, lock_rows(&h));
    let ended = h.apply(SharedBody::Control(Control::Expire { session: ALICE }));
    assert_eq!((notified(&ended.changes.events), table(&h, ino).held), (vec![BOB], vec![]));
    h.control(Control::CloseSession { session: BOB }).unwrap();
    assert_eq!(lock_rows(&h), []);
    for (index, expected) in [(held, rows), (before, vec![])] {
        let mut kv = h.store.write().unwrap();
        rewind(&mut *kv, index).unwrap();
        kv.commit().unwrap();
        assert_eq!(lock_rows(&h), expected);
    }
}

#[test]
fn law_27_locks_and_waiters_are_bounded_and_bad_requests_change_nothing() {
    let (mut h, ino) = with_file();
    let mut full = LockTable::default();
    let of = |lock| SessionLock { session: ALICE, lock };
    (0..MAX_FILE_LOCKS as u64).for_each(|n| assert_eq!(full.apply(of(range(1, Exclusive, 4 * n, 4 * n + 2)), Try), Ok(vec![])));
    assert_eq!(full.apply(of(range(2, Shared, 3, 3)), Try), Err(ErrorKind::TooManyLocks));
    assert_eq!(full.apply(of(range(1, Shared, 1, 1)), Unlock), Err(ErrorKind::TooManyLocks));
    (0..=MAX_LOCK_WAITERS as u64).for_each(|n| assert!(!full.apply(of(range(2 + n, Shared, 0, 0)), Wait).unwrap().is_empty()));
    assert_eq!((full.held.len(), full.waiting.len()), (MAX_FILE_LOCKS, MAX_LOCK_WAITERS));

    for (ino, lock, kind) in [
        (ino, range(1, Shared, 5, 4), ErrorKind::InvalidArgument),
        (ino, range(1, Shared, 0, u64::MAX), ErrorKind::InvalidArgument),
        (ino, FileLock { end: 5, ..whole(Shared) }, ErrorKind::InvalidArgument),
        (Ino::ROOT, whole(Shared), ErrorKind::IsDirectory),
        (Ino(999), whole(Shared), ErrorKind::Stale),
    ] {
        assert_eq!((h.op(Op::Lock { ino, lock, action: Wait }), lock_rows(&h)), (Err(kind), vec![]));
    }
    let mut batch = |ops: Vec<Op>| {
        h.acknowledged = h.used[&ALICE];
        let requests = ops.into_iter().map(|op| h.request(ALICE, op)).collect();
        h.apply(SharedBody::Batch(requests)).outcomes
    };
    for round in 0..MAX_LOCKED_FILES / 256 {
        let made = batch((0..256).map(|n| make(Ino::ROOT, &format!("{round}-{n}"), NewNode::File)).collect());
        let lock = |made| match made {
            Ok(Reply::Attr(Attr { ino, .. })) => Op::Lock { ino, lock: whole(Shared), action: Try },
            other => panic!("{other:?}"),
        };
        assert!(batch(made.into_iter().map(lock).collect()).iter().all(Result::is_ok));
    }
    assert_eq!(batch(vec![Op::Lock { ino, lock: whole(Shared), action: Try }]), [Err(ErrorKind::TooManyLocks)]);
    assert_eq!(locked_files(&*h.store.read().unwrap(), ALICE, usize::MAX).unwrap().len(), MAX_LOCKED_FILES as usize);
}

#[test]
fn law_26_locks_and_appends_have_golden_bytes() {
    let (mut h, ino) = with_file();
    ask(&mut h, ALICE, ino, range(1, Exclusive, 2, 3), Try);
    ask(&mut h, BOB, ino, range(4, Shared, 3, 5), Wait);
    let (alice, bob) = (hex(&ALICE.0), hex(&BOB.0));
    let row = format!("1001{alice}01010701020301{bob}010407000305");
    let text: Vec<String> = lock_rows(&h).iter().map(|(key, value)| format!("{} {}", hex(key), hex(value))).collect();
    let of_session = |id: &str| [format!("48{id} 1001"), format!("48{id}0102 10")];
    assert_eq!(text, [&[format!("460102 {row}")][..], &of_session(&alice), &of_session(&bob)].concat());
    farshore_mutate::each(&unhex(&row)[1..], |bytes| postcard::from_bytes::<LockTable>(bytes).is_ok());
    assert!(hex(&encode_entry(h.log.last().unwrap())).ends_with("180201040700030501"));
    let op = Op::AppendSlices { ino, slices: vec![slice(SliceId(0), 1, 2, 3)], clear_set_id: true };
    assert_eq!(hex(&postcard::to_stdvec(&op).unwrap()), "19020101020003010001");
    assert_eq!(hex(&postcard::to_stdvec(&Reply::Locked(range(4, Shared, 3, 5))).unwrap()), "05010407000305");
    assert_eq!(hex(&postcard::to_stdvec(&ErrorKind::TooManyLocks).unwrap()), "1a");
}

#[test]
fn an_append_goes_to_the_present_end_once_and_may_cross_a_chunk() {
    let (mut h, ino) = with_file();
    let id = h.alloc(ALICE, 2);
    h.op(Op::Truncate { ino, size: CHUNK_SIZE - 14 }).unwrap();
    let slices = vec![slice(id, 0, 0, 10), slice(SliceId(id.0 + 1), 0, 10, 10)];
    let op = Op::AppendSlices { ino, slices, clear_set_id: false };
    let applied = h.apply_op(ALICE, op.clone());
    assert!(applied.changes.touched.contains(&(None, farshore_meta::Touched::Inode(ino))), "the appender's caches are wrong too");
    assert_eq!(h.apply_op(BOB, op).changes, Default::default(), "law 10: the next session finds it done");
    let expected = (0..20).map(|n| (CHUNK_SIZE - 14 + n, (SliceId(id.0 + n / 10), n % 10)));
    assert_eq!((h.attr(ino).size, crate::model::content(&h, ino, CHUNK_SIZE + 6)), (CHUNK_SIZE + 6, expected.collect()));
    assert_eq!(h.apply_op(ALICE, Op::Truncate { ino, size: 0 }).changes.dropped.len(), 2);
}

/// The reference: for each owner and byte, the mode in which it is held.
type Model = BTreeMap<(usize, u64), LockMode>;

proptest! {
    #[test]
    fn law_33_ranges_match_a_model_of_single_bytes(steps in prop::collection::vec((0..4usize, 0..12u64, 0..6u64, 0..3u8), 1..60)) {
        let (mut table, mut model) = (LockTable::default(), Model::new());
        for (owner, start, more, verb) in steps {
            let (bytes, mode) = (start..=start + more, if verb == 0 { Shared } else { Exclusive });
            let request = SessionLock { session: [ALICE, BOB][owner / 2], lock: range(owner as u64 % 2, mode, start, start + more) };
            let is_free = !model.iter().any(|((of, at), held)| *of != owner && bytes.contains(at) && (*held, mode) != (Shared, Shared));
            let against = table.apply(request, if verb == 2 { Unlock } else { Try }).unwrap();
            prop_assert_eq!(against.is_empty(), is_free || verb == 2);
            match verb {
                2 => model.retain(|(of, at), _| *of != owner || !bytes.contains(at)),
                _ if is_free => model.extend(bytes.map(|at| ((owner, at), mode))),
                _ => {}
            }
            let owner_of = |it: &SessionLock| 2 * usize::from(it.session == BOB) + it.lock.owner as usize;
            let held = table.held.iter().flat_map(|it| (it.lock.start..=it.lock.end).map(move |at| ((owner_of(it), at), it.lock.mode)));
            prop_assert_eq!(&held.collect::<Model>(), &model);
            let begins = |((of, at), mode): &(&(usize, u64), &LockMode)| *at == 0 || model.get(&(*of, at - 1)) != Some(*mode);
            prop_assert_eq!(table.held.len(), model.iter().filter(begins).count(), "adjacent ranges are joined");
        }
    }
}
