//! Second copies of the blocks that slow workers hold.

use super::*;

const SECOND: LocalTime = 1_000_000;
const SLOW: SessionId = SessionId([1; 16]);
const OTHER: SessionId = SessionId([2; 16]);

/// One worker holds a copy from 0 on. Another one has made a copy in `took`, and is idle.
fn with_straggler(took: LocalTime) -> (Fixture, Lease) {
    let mut fixture = Fixture { dispatcher: Dispatcher::new(1000 * SECOND), ..Fixture::new() };
    fixture.shore.add(THERE, 2 * BLOCK);
    fixture.dispatcher.offer(SLOW, 1);
    fixture.dispatcher.offer(OTHER, 1);
    let [(SLOW, held), (OTHER, done)] = &fixture.leases(0)[..] else { panic!("each gets one") };
    finish(&mut fixture, done, took);
    (fixture, held.clone())
}

fn finish(fixture: &mut Fixture, lease: &Lease, now: LocalTime) {
    fixture.dispatcher.copied(lease, now);
    fixture.shore.copy(&[block_of(lease)]);
    fixture.dispatcher.release(block_of(lease));
}

#[test]
fn law_39_a_faster_worker_gets_a_slow_copy_too_once_and_the_loser_gives_up() {
    let (mut fixture, held) = with_straggler(SECOND / 100);
    assert_eq!(fixture.leases(2 * SECOND - 1), []);
    let [(OTHER, second)] = &fixture.leases(2 * SECOND)[..] else { panic!("no second copy") };
    assert_eq!((block_of(second), fixture.dispatcher.leased_to(SLOW)), (block_of(&held), 1));
    fixture.dispatcher.offer(worker(3), 1);
    assert_eq!(fixture.leases(500 * SECOND), [], "there is no third one");
    assert_eq!(fixture.dispatcher.take_revoked(), []);
    finish(&mut fixture, second, 500 * SECOND);
    assert_eq!((fixture.dispatcher.take_revoked(), fixture.dispatcher.leases()), (vec![(SLOW, held.task)], 0));
}

#[test]
fn a_worker_on_an_equally_slow_link_gets_no_second_copy() {
    let (mut fixture, _) = with_straggler(20 * SECOND);
    assert_eq!(fixture.leases(100 * SECOND), []);
}

#[test]
fn a_second_copy_counts_for_the_operator_s_limit() {
    let (mut fixture, _) = with_straggler(SECOND / 100);
    let limit = Limit { bytes_per_second: 1000, until: ControlTime(5), reason: "r".into(), by: "b".into() };
    fixture.shore.local(LocalOp::Limit(Some(limit)));
    fixture.shore.add(THERE, BLOCK);
    let [(_, spending)] = &fixture.leases(SECOND)[..] else { panic!("one block may be ahead") };
    finish(&mut fixture, spending, SECOND + 1000);
    assert_eq!((fixture.blocks(60 * SECOND).len(), fixture.blocks(70 * SECOND).len()), (0, 1));
}

#[test]
fn law_39_a_near_worker_gets_the_copies_until_it_is_full_fails_or_is_slow() {
    let (near, far) = (SLOW, OTHER);
    let mut fixture = Fixture { dispatcher: Dispatcher::new(1000 * SECOND), ..Fixture::new() };
    fixture.dispatcher.offer(far, 9);
    fixture.dispatcher.offer(near, 2);
    fixture.dispatcher.prefer(near);
    fixture.shore.add(THERE, 3 * BLOCK);
    let leases = fixture.leases(0);
    assert_eq!(Vec::from_iter(leases.iter().map(|(worker, _)| *worker)), [near, near, far]);
    leases[1..].iter().for_each(|(_, lease)| finish(&mut fixture, lease, SECOND / 100));
    let [(worker, second)] = &fixture.leases(2 * SECOND)[..] else { panic!("no second copy") };
    assert_eq!((*worker, block_of(second)), (far, block_of(&leases[0].1)), "although the near worker has a free slot");
    finish(&mut fixture, second, 2 * SECOND);

    fixture.shore.add(THERE, BLOCK);
    let [(SLOW, failing)] = &fixture.leases(3 * SECOND)[..] else { panic!("the near worker gets it") };
    fixture.dispatcher.failed(failing.task, Reason::NoSource, 3 * SECOND);
    assert_eq!(fixture.leases(100 * SECOND)[0].0, far);
}
