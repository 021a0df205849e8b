//! A journal reserves room only from the quotas that apply to its leases.

use super::*;

const WRITER: SessionId = SessionId([3; 16]);
const JOURNAL: Uuid = Uuid([7; 16]);
const MOST_INODES: u64 = 1 << 20;

fn act(h: &mut History<Memory>, action: JournalAction) -> Outcome {
    h.apply_op(WRITER, Op::Journal { journal: JOURNAL, action }).outcomes.remove(0)
}

/// Begins a journal, and returns the inodes of its reservation.
fn begin(h: &mut History<Memory>) -> u64 {
    let opened = act(h, JournalAction::Open { claim: 1, adopt: false, directory: "/j".into() });
    let Ok(Reply::Reserved { room, .. }) = opened else { panic!("no reservation") };
    room.inodes
}

fn lease(h: &mut History<Memory>, ino: Ino) -> Option<ErrorKind> {
    act(h, JournalAction::Lease { ino }).err()
}

fn again(h: &mut History<Memory>) -> u64 {
    act(h, JournalAction::Close).unwrap();
    begin(h)
}

/// A directory with a quota of so many inodes, and one without a quota.
fn with_writer(inodes: u64) -> (History<Memory>, Ino, Ino) {
    let (mut h, limited, _) = with_directory(0, inodes);
    let (free, fields) = (h.make(Ino::ROOT, "free", NewNode::Directory), vec![SessionField::Capabilities(Capabilities::CURRENT)]);
    h.control(Control::OpenSessionWith { session: WRITER, info: info(), token: None, fields }).unwrap();
    (h, limited, free)
}

fn scope_rows(h: &History<Memory>) -> Vec<String> {
    let hex = farshore_mutate::hex;
    h.rows(Space::Shared)
        .iter()
        .filter(|(key, _)| key[0] == b'%')
        .map(|(key, value)| hex(&key[..2]) + " " + &hex(value))
        .collect()
}

#[test]
fn law_39_a_nearly_full_quota_stops_leases_only_where_it_applies() {
    let (mut h, limited, free) = with_writer(2);
    assert_eq!(begin(&mut h), MOST_INODES);
    assert_eq!([free, limited].map(|ino| lease(&mut h, ino)), [None, Some(ErrorKind::QuotaExceeded)]);
    let made = ["a", "b", "c"].map(|name| h.apply_op(ALICE, make(limited, name, NewNode::File)));
    assert_eq!(made.each_ref().map(|made| made.outcomes[0].is_ok()), [true, true, false], "nothing of it is reserved");
    assert!(made.iter().all(|made| made.changes.events.is_empty()), "and its refusal recalls nobody");
    set(&mut h, OWNER, 0, 10);
    again(&mut h);
    assert_eq!(lease(&mut h, free), Some(ErrorKind::QuotaExceeded), "its owner's quota applies to it");
}

#[test]
fn a_journal_that_meets_a_smaller_quota_is_followed_by_one_that_fits_and_then_by_a_large_one() {
    let (mut h, limited, free) = with_writer(800);
    begin(&mut h);
    assert_eq!(lease(&mut h, limited), Some(ErrorKind::Changed));
    assert_eq!(again(&mut h), 100);
    assert_eq!(lease(&mut h, limited), None);
    assert_eq!(quotas(&*h.store.read().unwrap()).unwrap().reserved.inodes, 100);
    assert_eq!(scope_rows(&h), ["2500 10010102010102", "2501 10808080804064", "2502 10010102"], "law 26");
    assert_eq!(again(&mut h), 100);
    assert_eq!(lease(&mut h, free), None);
    assert_eq!(again(&mut h), MOST_INODES);
    lease(&mut h, limited);
    act(&mut h, JournalAction::Close).unwrap();
    h.control(Control::CloseSession { session: WRITER }).unwrap();
    assert_eq!(scope_rows(&h), [""; 0]);
}

#[test]
fn a_leased_directory_moves_under_a_quota_only_when_that_has_the_journal_s_room() {
    let (mut h, limited, free) = with_writer(800);
    let (below, moves) =
        (h.make(free, "below", NewNode::Directory), rename(Ino::ROOT, "free", limited, "in", RenameMode::Replace));
    h.make(Ino::ROOT, "other", NewNode::Directory);
    begin(&mut h);
    assert_eq!(lease(&mut h, below), None);
    h.op(rename(Ino::ROOT, "other", limited, "other", RenameMode::Replace)).unwrap();
    assert_eq!(h.op(moves.clone()), Err(ErrorKind::Leased));
    assert_eq!((again(&mut h), lease(&mut h, below)), (99, None));
    h.op(moves).unwrap();
    let fitting = (0..800).filter(|number| {
        h.acknowledged = h.used[&ALICE];
        h.op(make(limited, &number.to_string(), NewNode::File)).is_ok()
    });
    assert_eq!(fitting.count(), 800 - 3 - 99, "the journal's room stays free");
}

#[test]
fn law_39_a_directory_moves_under_a_quota_without_room_for_a_journal_once_that_has_ended() {
    let (mut h, limited, free) = with_writer(100);
    let moves = rename(Ino::ROOT, "free", limited, "in", RenameMode::Replace);
    begin(&mut h);
    assert_eq!(lease(&mut h, free), None);
    assert_eq!(h.op(moves.clone()), Err(ErrorKind::Leased));
    again(&mut h);
    h.op(moves).unwrap();
}
