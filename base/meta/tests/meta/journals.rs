//! Journals of changes that clients keep back: their order, their leases, and their adoption.

use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{Event, journals, lease_holder, leases_in_the_way};
use farshore_mutate::hex;
use farshore_types::*;

const ID: Uuid = Uuid([4; 16]);

fn of_journal(action: JournalAction) -> Op {
    Op::Journal { journal: ID, action }
}

fn open(claim: u64, adopt: bool) -> Op {
    of_journal(JournalAction::Open { claim, adopt, directory: "d".to_owned() })
}

fn lease(ino: Ino) -> Op {
    of_journal(JournalAction::Lease { ino })
}

fn step(sequence: u64, change: Change) -> Op {
    of_journal(JournalAction::Apply { first: sequence, last: sequence, change })
}

fn new_file(parent: Ino, name: &str, ino: Ino) -> Change {
    Change::Make { parent, name: name.into(), node: NewNode::File, mode: 5, uid: 6, gid: 7, ino }
}

fn chmod(ino: Ino) -> Change {
    Change::SetAttr { ino, mode: Some(5), uid: None, gid: None, atime: None, mtime: Some(Timestamp { secs: 1, nanos: 2 }) }
}

fn bob(h: &mut History<Memory>, op: Op) -> Outcome {
    h.apply_op(BOB, op).outcomes.remove(0)
}

/// A volume on which Alice has a journal, with the lease on the root and ten inode numbers.
fn with_journal() -> (History<Memory>, Ino) {
    let mut h = History::newest();
    h.open(BOB);
    assert_eq!(h.op(open(1, false)), Ok(Reply::Journal { applied: 0 }));
    h.op(lease(Ino::ROOT)).unwrap();
    let Ok(Reply::Inos { first, .. }) = h.op(of_journal(JournalAction::AllocInos { count: 10 })) else { panic!("no numbers") };
    (h, first)
}

#[test]
fn law_10_a_journal_is_applied_once_and_in_order_whoever_adopts_it() {
    let (mut h, ino) = with_journal();
    let (second, third) = (Ino(ino.0 + 1), Ino(ino.0 + 2));
    h.op(step(1, new_file(Ino::ROOT, "a", ino))).unwrap();
    assert_eq!(h.op(step(2, new_file(Ino::ROOT, "a", second))), Err(ErrorKind::Exists));
    assert_eq!(h.op(step(3, new_file(Ino::ROOT, "done", third))), Err(ErrorKind::InvalidArgument), "nothing passes a refusal");
    assert_eq!(h.op(step(2, new_file(Ino::ROOT, "b", ino))), Err(ErrorKind::Changed), "a number is used once");
    assert_eq!(bob(&mut h, open(2, false)), Err(ErrorKind::NotPermitted));
    assert_eq!(bob(&mut h, open(2, true)), Ok(Reply::Journal { applied: 1 }));
    assert_eq!(h.op(step(2, chmod(ino))), Err(ErrorKind::NotPermitted), "the former owner is fenced");
    assert_eq!(h.op(open(1, false)), Err(ErrorKind::NotPermitted));
    assert_eq!(h.op(of_journal(JournalAction::Close)), Ok(Reply::Done));
    assert_eq!(bob(&mut h, step(1, new_file(Ino::ROOT, "c", second))), Err(ErrorKind::InvalidArgument));
    bob(&mut h, step(2, new_file(Ino::ROOT, "b", second))).unwrap();
    let [journal] = journals(&*h.store.read().unwrap()).unwrap().try_into().unwrap();
    assert_eq!((journal.id, journal.owner, journal.applied, journal.is_owner_open), (ID, BOB, 2, true));
    assert_eq!(bob(&mut h, of_journal(JournalAction::Close)), Ok(Reply::Done));
    assert!(h.rows(Space::Shared).iter().all(|(key, _)| !b"JOQ".contains(&key[0])), "nothing of the journal stays");
}

#[test]
fn a_lease_stops_changes_of_names_and_queries_and_no_commit_of_an_older_client() {
    let (mut h, ino) = with_journal();
    h.op(step(1, new_file(Ino::ROOT, "a", ino))).unwrap();
    let in_the_way = |h: &History<Memory>, session| {
        let query = Query::Lookup { parent: Ino::ROOT, name: b"a".to_vec() };
        let answer = h.query(query.clone());
        let leases = leases_in_the_way(&*h.store.read().unwrap(), session, &query, &answer).unwrap();
        leases.iter().map(|lease| lease.ino).collect::<Vec<_>>()
    };
    assert_eq!((in_the_way(&h, BOB), in_the_way(&h, ALICE)), (vec![Ino::ROOT, ino], vec![]));
    let refused = h.apply_op(BOB, make(Ino::ROOT, "b", NewNode::File));
    assert_eq!(refused.outcomes, [Err(ErrorKind::Leased)]);
    assert_eq!(refused.changes.events, [Event::Recalled { holder: ALICE, directory: Ino::ROOT }]);
    for op in [recall(Ino::ROOT, "a"), take(Ino::ROOT, "a")] {
        bob(&mut h, op).unwrap();
    }
    assert_eq!(in_the_way(&h, BOB), [Ino::ROOT, ino], "nobody can take such a lease");
    h.op(of_journal(JournalAction::Release { inos: vec![Ino::ROOT] })).unwrap();
    assert_eq!(bob(&mut h, unlink(Ino::ROOT, "a")), Err(ErrorKind::Leased), "the file has a lease of its own");
    let id = h.alloc(BOB, 1);
    let written = h.apply_op(BOB, commit(ino, vec![slice(id, 0, 0, 10)]));
    assert!(written.outcomes[0].is_ok() && written.changes.events.contains(&Event::Recalled { holder: ALICE, directory: ino }));
    h.op(step(2, chmod(ino))).unwrap();
    assert_eq!(h.op(step(3, chmod(Ino::ROOT))), Err(ErrorKind::Changed), "the lease was released");
}

#[test]
fn law_10_nothing_is_applied_over_what_others_changed_while_the_holder_was_away() {
    for is_stalled in [false, true] {
        let (mut h, ino) = with_journal();
        let other = Ino(ino.0 + 1);
        h.op(step(1, new_file(Ino::ROOT, "a", ino))).unwrap();
        h.op(step(2, new_file(Ino::ROOT, "b", other))).unwrap();
        match is_stalled {
            true => h.op(of_journal(JournalAction::Report { kept: KeptBack::default(), is_stalled })).unwrap(),
            false => h.control(Control::Expire { session: ALICE }).unwrap(),
        };
        assert_eq!(lease_holder(&*h.store.read().unwrap(), ino).unwrap(), None);
        bob(&mut h, Op::Truncate { ino, size: 9 }).unwrap();
        bob(&mut h, make(Ino::ROOT, "theirs", NewNode::File)).unwrap();
        assert_eq!(bob(&mut h, open(2, true)), Ok(Reply::Journal { applied: 2 }));
        bob(&mut h, step(3, chmod(other))).unwrap();
        bob(&mut h, step(4, new_file(Ino::ROOT, "c", Ino(ino.0 + 2)))).unwrap();
        assert_eq!(bob(&mut h, step(5, chmod(ino))), Err(ErrorKind::Changed));
        assert_eq!(bob(&mut h, step(5, Change::Unlink { parent: Ino::ROOT, name: b"theirs".to_vec() })), Err(ErrorKind::Changed));
    }
}

#[test]
fn law_26_journals_have_golden_bytes() {
    let (id, (parent, new_parent, ino)) = (hex(&ID.0), (Ino(1), Ino(2), Ino(3)));
    let (name, new_name) = (|| b"a".to_vec(), || b"b".to_vec());
    let kept = KeptBack { changes: 1, bytes: 2, oldest: Some(LogTime(3)) };
    let write = Change::Write { ino, slices: vec![slice(SliceId(0), 1, 2, 3)], is_append: true, clear_set_id: false };
    for (op, golden) in [
        (open(1, true), "0001010164"),
        (of_journal(JournalAction::AllocInos { count: 3 }), "0103"),
        (lease(Ino(7)), "0207"),
        (of_journal(JournalAction::Release { inos: vec![Ino(7)] }), "030107"),
        (step(1, new_file(parent, "a", Ino(8))), "040101000101610005060708"),
        (step(1, Change::Unlink { parent, name: name() }), "04010101010161"),
        (step(1, Change::Rmdir { parent, name: name() }), "04010102010161"),
        (step(1, Change::Rename { parent, name: name(), new_parent, new_name: new_name() }), "04010103010161020162"),
        (step(1, Change::Link { ino, new_parent, new_name: new_name() }), "0401010403020162"),
        (step(1, chmod(ino)), "04010105030105000000010202"),
        (step(1, write), "0401010603010102000301000100"),
        (of_journal(JournalAction::Report { kept, is_stalled: true }), "050102010301"),
        (of_journal(JournalAction::Close), "06"),
    ] {
        assert_eq!(hex(&postcard::to_stdvec(&op).unwrap()), format!("1d{id}{golden}"), "{op:?}");
        assert_eq!(History::in_memory().op(op), Err(ErrorKind::Unsupported));
    }
    assert_eq!(postcard::to_stdvec(&Reply::Journal { applied: 9 }).unwrap(), [6, 9]);
    let (h, first) = with_journal();
    assert_eq!(first, Ino(2));
    let rows = h.rows(Space::Shared).into_iter().filter(|(key, _)| b"JOQ".contains(&key[0]));
    let rows: Vec<String> = rows.map(|(key, value)| format!("{} {}", hex(&key), hex(&value))).collect();
    let texts = hex(&postcard::to_stdvec(&(info().host, info().mount, "d")).unwrap());
    let journal = format!("4a{id} 10{}01010001020c00000000{texts}", hex(&ALICE.0));
    assert_eq!(rows, [journal, format!("4f0101 10{id}00"), format!("51{id}0101 10")]);
}

#[test]
fn an_adopted_journal_recalls_the_lease_of_its_adopter() {
    let (mut h, _) = with_journal();
    let of_adopted = |action| Op::Journal { journal: Uuid([5; 16]), action };
    h.op(of_adopted(JournalAction::Open { claim: 1, adopt: true, directory: "e".to_owned() })).unwrap();
    let Ok(Reply::Inos { first, .. }) = h.op(of_adopted(JournalAction::AllocInos { count: 1 })) else { panic!("no numbers") };
    let late = of_adopted(JournalAction::Apply { first: 1, last: 1, change: new_file(Ino::ROOT, "late", first) });
    let refused = h.apply_op(ALICE, late.clone());
    assert_eq!(refused.outcomes, [Err(ErrorKind::Leased)]);
    assert_eq!(refused.changes.events, [Event::Recalled { holder: ALICE, directory: Ino::ROOT }]);
    h.op(step(1, chmod(Ino::ROOT))).unwrap();
    h.op(of_journal(JournalAction::Release { inos: vec![Ino::ROOT] })).unwrap();
    h.op(late).unwrap();
}

#[test]
fn a_lease_stops_every_change_by_a_client_that_knows_journals() {
    for (capabilities, waits) in [(Capabilities::CURRENT, true), (Capabilities { version: 1, features: Features::NONE }, false)] {
        let (mut h, ino) = with_journal();
        h.op(step(1, new_file(Ino::ROOT, "a", ino))).unwrap();
        let (session, fields) = (SessionId([3; 16]), vec![SessionField::Capabilities(capabilities)]);
        h.control(Control::OpenSessionWith { session, info: info(), token: None, fields }).unwrap();
        let id = h.alloc(session, 1);
        let ops = [commit(ino, vec![slice(id, 0, 0, 10)]), Op::Truncate { ino, size: 9 }, chmod(ino).op()];
        for op in ops.clone() {
            let applied = h.apply_op(session, op);
            assert_eq!(applied.outcomes == [Err(ErrorKind::Leased)], waits, "{applied:?}");
            assert!(applied.changes.events.contains(&Event::Recalled { holder: ALICE, directory: ino }));
        }
        if waits {
            assert_eq!(h.attr(ino).size, 0);
            h.op(of_journal(JournalAction::Release { inos: vec![ino] })).unwrap();
            for op in ops {
                h.apply_op(session, op).outcomes.remove(0).unwrap();
            }
        }
        assert_eq!(h.attr(ino).size, 9);
    }
}

#[test]
fn law_39_a_path_through_a_leased_directory_needs_at_most_its_attributes() {
    let (mut h, ino) = with_journal();
    let [free, leased] = ["free", "leased"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    let below = h.make(free, "below", NewNode::Directory);
    for ino in [Ino::ROOT, leased, below] {
        h.op(lease(ino)).unwrap();
    }
    h.op(step(1, new_file(Ino::ROOT, "file", ino))).unwrap();
    let in_the_way = |query: Query| {
        let answer = h.query(query.clone());
        let leases = leases_in_the_way(&*h.store.read().unwrap(), BOB, &query, &answer).unwrap();
        leases.iter().map(|lease| (lease.ino, lease.is_on_the_path)).collect::<Vec<_>>()
    };
    let lookup = |parent, name: &str| in_the_way(Query::Lookup { parent, name: name.into() });
    assert_eq!(lookup(Ino::ROOT, "free"), []);
    assert_eq!(
        (in_the_way(Query::GetAttr { ino: Ino::ROOT }), lookup(free, "below")),
        (vec![(Ino::ROOT, true)], vec![(below, true)])
    );
    assert_eq!(lookup(Ino::ROOT, "leased"), [(Ino::ROOT, false), (leased, false)], "the journal may have moved it");
    assert_eq!(lookup(Ino::ROOT, "missing"), [(Ino::ROOT, false)], "the journal may have made it");
    assert_eq!(in_the_way(Query::Open { ino }), [(ino, false)]);
}

#[test]
fn law_38_a_snapshot_names_the_clients_whose_changes_it_lacks_until_it_is_deleted() {
    use farshore_types::snapshot::SnapshotChange;
    let (mut h, _) = with_journal();
    let take = |h: &mut History<Memory>, name: &str| {
        h.control(Control::Snapshot(SnapshotChange::Create { name: name.into(), path: "/".into(), nonce: 1 })).unwrap();
        let index = h.header().index;
        while h.run_jobs().is_some() {}
        index
    };
    let withheld = |h: &History<Memory>| farshore_meta::withheld(&*h.store.read().unwrap()).unwrap();
    take(&mut h, "whole");
    h.op(of_journal(JournalAction::Report { kept: KeptBack { changes: 3, ..KeptBack::default() }, is_stalled: false })).unwrap();
    let index = take(&mut h, "lacking");
    assert_eq!(withheld(&h), [(index, vec![Withheld { host: info().host, mount: info().mount, changes: 3 }])]);
    h.control(Control::Snapshot(SnapshotChange::Delete { index })).unwrap();
    while h.run_jobs().is_some() {}
    assert_eq!(withheld(&h), []);
}
