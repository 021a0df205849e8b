//! The effects of planned and unplanned starts on ids, sessions and the roster (laws 10, 14, 17, 21, 22).

use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{IssuedSlices, admissible, last_sequences, roster};
use farshore_types::*;

#[test]
fn law_10_issued_ids_outlive_a_planned_start_and_no_unplanned_one() {
    let mut h = History::in_memory();
    let Ok(Reply::Attr(dir)) = h.op(make_as(Ino::ROOT, "dir", NewNode::Directory, None, true)) else { panic!() };
    let Ok(Reply::Inos { first, .. }) = h.op(Op::AllocInos { count: 3 }) else { panic!() };
    let id = h.alloc(ALICE, 3);
    let errors = |h: &mut History<Memory>, n: u64| {
        let made = h.op(make_as(dir.ino, &n.to_string(), NewNode::File, Some(Ino(first.0 + n)), false));
        (made.err(), h.op(commit(first, vec![slice(SliceId(id.0 + n), 0, 0, 1)])).err())
    };
    let refused = (Some(ErrorKind::Stale), Some(ErrorKind::SliceOfOlderEpoch));
    h.control(freeze(EU)).unwrap();
    h.start(EU, 0);
    assert_eq!(errors(&mut h, 0), (None, None));
    h.start(EU, 1);
    assert_eq!(errors(&mut h, 1), refused, "a failover to the primary itself");
    h.control(freeze(US)).unwrap();
    h.start(US, 2);
    assert_eq!(errors(&mut h, 2), refused, "a later switchover does not bring them back");
}

#[test]
fn law_21_a_planned_start_follows_a_freeze_and_is_that_of_one_of_its_two_clusters() {
    let admits = |h: &History<Memory>, cluster, failovers| {
        let SharedBody::Control(Control::Start { epoch, slot }) = h.start_body(cluster, 1) else { panic!() };
        let start = Control::Start { epoch: Epoch { planned: true, failovers, ..epoch }, slot };
        admissible(&h.header(), &h.entry(SharedBody::Control(start))).is_ok()
    };
    let mut h = History::in_memory();
    assert!(!admits(&h, EU, 0));
    assert_eq!(h.control(freeze(US)), Err(ErrorKind::InvalidArgument), "nobody would decide");
    h.control(freeze(EU)).unwrap();
    assert_eq!([US, EU, ClusterId(2)].map(|cluster| admits(&h, cluster, 0)), [true, true, false]);
    assert!(!admits(&h, EU, 1), "a switchover counts no failover");
}

#[test]
fn law_14_a_start_puts_the_old_primary_on_the_roster() {
    let mut h = History::in_memory();
    let has_us = |h: &History<Memory>| roster(&*h.store.read().unwrap()).unwrap().iter().any(|member| member.cluster == US);
    assert!(!has_us(&h));
    h.start(EU, 0);
    assert!(has_us(&h));
}

#[test]
fn law_17_ids_from_before_a_failover_are_unknown_until_its_losses_are_dismissed() {
    let used_up = |h: &History<Memory>, id| IssuedSlices::read(&*h.store.read().unwrap()).unwrap().is_used_up(id);
    let mut h = History::in_memory();
    let closed = h.alloc(ALICE, 2);
    let (open, of_the_tail) = (SliceId(closed.0 + 1), SliceId(closed.0 + 2));
    h.op(Op::CloseSlices { below: open }).unwrap();
    let old = |h: &History<Memory>| [closed, open, of_the_tail].map(|id| used_up(h, id));
    assert_eq!(old(&h), [true, false, false]);
    h.start(EU, 0);
    let fresh = h.alloc(ALICE, 1);
    assert_eq!(old(&h), [false; 3]);
    h.control(Control::DismissLosses).unwrap();
    assert_eq!((old(&h), used_up(&h, fresh), used_up(&h, SliceId::HOLE)), ([true; 3], false, false));
    h.start(US, 1);
    assert_eq!((old(&h), used_up(&h, fresh)), ([true; 3], false), "the next failover needs its own dismissal");
}

#[test]
fn law_22_the_last_sequence_of_a_session_that_saw_a_failover_is_kept_until_the_dismissal() {
    let last = |h: &History<Memory>| last_sequences(&*h.store.read().unwrap()).unwrap();
    let mut h = History::in_memory();
    h.start(EU, 0);
    h.open(BOB);
    h.make(Ino::ROOT, "repeated", NewNode::File);
    assert_eq!(last(&h), [(ALICE, Sequence(1))]);
    h.control(Control::CloseSession { session: ALICE }).unwrap();
    assert_eq!(last(&h), [(ALICE, Sequence(1))]);
    h.control(Control::DismissLosses).unwrap();
    assert!(last(&h).is_empty());
}
