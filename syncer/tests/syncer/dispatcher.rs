//! The dispatcher's decisions, over real rows of the ledger.

mod goals;
mod stragglers;

use crate::fixture::*;
use farshore_syncer::*;
use farshore_types::*;
use std::collections::BTreeMap;

const LEASE: LocalTime = 1000;

fn worker(n: u8) -> SessionId {
    SessionId([n; 16])
}

struct Fixture {
    shore: Shore,
    dispatcher: Dispatcher,
    drawn: u128,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture { shore: Shore::new(), dispatcher: Dispatcher::new(LEASE), drawn: 0 }
    }

    fn leases(&mut self, now: LocalTime) -> Vec<(SessionId, Lease)> {
        let (dispatcher, drawn) = (&mut self.dispatcher, &mut self.drawn);
        self.shore.read(|kv| {
            dispatcher
                .next_leases(kv, now, &mut || {
                    *drawn += 1;
                    TaskId(drawn.to_be_bytes())
                })
                .expect("memory does not fail")
        })
    }

    fn allow_deletions(&mut self, horizon: LogIndex) {
        let epoch = self.shore.header().lineage.head_id();
        self.dispatcher.allow_deletions(DeletionWindow { horizon, epoch });
    }

    fn blocks(&mut self, now: LocalTime) -> Vec<BlockKey> {
        self.leases(now).into_iter().map(|(_, lease)| block_of(&lease)).collect()
    }
}

fn block_of(lease: &Lease) -> BlockKey {
    match lease.kind {
        TaskKind::Copy { block, .. } | TaskKind::Delete { block } | TaskKind::Scrub { block } => block,
        TaskKind::List { .. } | TaskKind::Identify => panic!("this task has no block"),
    }
}

#[test]
fn oldest_first_and_never_one_block_to_two_workers() {
    let mut fixture = Fixture::new();
    let all: Vec<_> = (0..5).map(|_| fixture.shore.add(THERE, 1)[0]).collect();
    fixture.dispatcher.offer(worker(1), 2);
    fixture.dispatcher.offer(worker(2), 2);
    assert_eq!(fixture.blocks(0), all[..4]);
    assert_eq!(fixture.blocks(0), [], "all slots are taken");
    fixture.dispatcher.offer(worker(3), 9);
    assert_eq!(fixture.blocks(0), all[4..]);
    assert_eq!(
        (fixture.dispatcher.leased_to(worker(1)), fixture.dispatcher.leased_to(worker(3)), fixture.dispatcher.leases()),
        (2, 1, 5)
    );
}

#[test]
fn slots_are_served_in_turn_so_that_a_large_offer_starves_nobody() {
    let mut fixture = Fixture::new();
    fixture.dispatcher.offer(worker(1), 100);
    fixture.dispatcher.offer(worker(2), 2);
    fixture.shore.add(THERE, 4 * BLOCK);
    let mut held = BTreeMap::new();
    for (who, _) in fixture.leases(0) {
        *held.entry(who).or_insert(0) += 1;
    }
    assert_eq!(held, BTreeMap::from([(worker(1), 2), (worker(2), 2)]));
}

#[test]
fn a_done_block_is_held_until_its_answer_is_applied() {
    let mut fixture = Fixture::new();
    let blocks = fixture.shore.add(THERE, 1);
    fixture.dispatcher.offer(worker(1), 1);
    let task = fixture.leases(0)[0].1.task;
    assert_eq!(fixture.dispatcher.holder(task), Some((worker(1), LEASE)));
    assert!(fixture.dispatcher.done(task) && !fixture.dispatcher.done(task));
    assert_eq!((fixture.dispatcher.leased_to(worker(1)), fixture.blocks(1)), (0, vec![]), "the slot is free, the block is not");
    fixture.shore.copy(&blocks);
    fixture.dispatcher.release(blocks[0]);
    assert_eq!((fixture.dispatcher.leases(), fixture.blocks(2)), (0, vec![]));
}

#[test]
fn an_expired_lease_and_a_lost_worker_are_leased_again() {
    let mut fixture = Fixture::new();
    let blocks = fixture.shore.add(THERE, 2 * BLOCK);
    fixture.dispatcher.offer(worker(1), 1);
    fixture.dispatcher.offer(worker(2), 1);
    assert_eq!(fixture.blocks(0), blocks);
    assert_eq!(fixture.blocks(LEASE - 1), []);
    assert_eq!(fixture.blocks(LEASE), blocks, "both ran out");
    fixture.dispatcher.withdraw(worker(1));
    fixture.dispatcher.withdraw(worker(2));
    fixture.dispatcher.offer(worker(3), 9);
    assert_eq!(fixture.blocks(LEASE), blocks);
}

#[test]
fn what_a_lost_worker_has_reported_is_not_copied_again() {
    let mut fixture = Fixture::new();
    let blocks = fixture.shore.add(THERE, 3 * BLOCK);
    fixture.dispatcher.offer(worker(1), 3);
    for (_, lease) in &fixture.leases(0)[..2] {
        fixture.dispatcher.done(lease.task);
    }
    fixture.dispatcher.withdraw(worker(1));
    fixture.dispatcher.offer(worker(2), 9);
    assert_eq!(fixture.blocks(1), blocks[2..], "two reports are on their way into the log");
    fixture.shore.copy(&blocks[..1]);
    blocks[..2].iter().for_each(|block| fixture.dispatcher.release(*block));
    assert_eq!(fixture.blocks(2), blocks[1..2], "the second report was refused");
}

#[test]
fn a_lease_lives_as_long_as_its_worker_reports_progress() {
    let mut fixture = Fixture::new();
    let blocks = fixture.shore.add(THERE, 2 * BLOCK);
    fixture.dispatcher.offer(worker(1), 2);
    let leases = fixture.leases(0);
    let (moves, stands) = (leases[0].1.task, leases[1].1.task);
    for now in [LEASE / 2, LEASE, 3 * LEASE / 2] {
        assert!(fixture.dispatcher.progress(worker(1), moves, now));
        assert!(!fixture.dispatcher.progress(worker(2), stands, now), "the lease is another's");
        let expired = if now == LEASE { blocks[1..].to_vec() } else { vec![] };
        assert_eq!(fixture.blocks(now), expired, "at {now}");
    }
    assert!(!fixture.dispatcher.progress(worker(1), stands, 2 * LEASE), "it has ended");
    assert_eq!(fixture.blocks(3 * LEASE), blocks, "both stood still");
}

#[test]
fn readers_go_to_the_front_once() {
    let mut fixture = Fixture::new();
    let all: Vec<_> = (0..3).map(|_| fixture.shore.add(THERE, 1)[0]).collect();
    fixture.dispatcher.prioritise(all[2]);
    fixture.dispatcher.prioritise(all[2]);
    fixture.dispatcher.prioritise(BlockKey { slice: SliceId(99), index: 0, size: 1 });
    fixture.dispatcher.offer(worker(1), 9);
    let leases = fixture.leases(0);
    let classes: Vec<_> = leases.iter().map(|(_, lease)| lease.kind.clone()).collect();
    assert_eq!(classes[0], TaskKind::Copy { block: all[2], head_first: false, class: Class::Reader });
    assert_eq!(classes[1], TaskKind::Copy { block: all[0], head_first: false, class: Class::Live });
    assert_eq!(leases.len(), 3);
}

#[test]
fn a_poisoned_block_rests_longer_every_time_and_blocks_nobody() {
    let mut fixture = Fixture::new();
    let (bad, good) = (fixture.shore.add(THERE, 1)[0], fixture.shore.add(THERE, 1)[0]);
    fixture.dispatcher.offer(worker(1), 1);
    let mut now = 0;
    let mut rests = Vec::new();
    for round in 0..12 {
        let (_, lease) = fixture.leases(now).remove(0);
        assert_eq!(block_of(&lease), bad, "round {round}");
        let entry = fixture.dispatcher.failed(lease.task, Reason::NoSource, now);
        let tries = round + 1_u32;
        let expected = tries.is_power_of_two().then_some(LocalOp::Failing { block: bad, reason: Reason::NoSource, tries });
        assert_eq!(entry, expected);
        let next = fixture.leases(now).remove(0).1;
        assert_eq!(block_of(&next), good, "the next block goes on");
        let rest = BACKOFF_MIN_US.checked_shl(round).unwrap().min(BACKOFF_MAX_US);
        // The good block's lease expires while the bad block is in backoff.
        fixture.dispatcher.failed(next.task, Reason::Throttled, now);
        fixture.dispatcher.release(good);
        fixture.dispatcher.owed_again(LogIndex(0));
        fixture.dispatcher.offer(worker(1), 0);
        assert_eq!(fixture.blocks(now + rest - 1), []);
        fixture.dispatcher.offer(worker(1), 1);
        rests.push(rest);
        now += rest;
    }
    assert_eq!(rests.last(), Some(&BACKOFF_MAX_US));
}

#[test]
fn what_becomes_owed_behind_the_cursor_is_found_again() {
    let mut fixture = Fixture::new();
    let old = fixture.shore.add(HERE, 1);
    let to = fixture.shore.applied();
    fixture.shore.drop_slice(&old);
    let new = fixture.shore.add(THERE, 1);
    fixture.dispatcher.offer(worker(1), 1);
    assert_eq!(fixture.blocks(0), new);
    let effects = fixture.shore.rewind(to);
    fixture.dispatcher.owed_again(effects.lowest_owed.unwrap());
    fixture.dispatcher.release(new[0]);
    let leases = fixture.leases(1);
    assert_eq!(leases[0].1.kind, TaskKind::Copy { block: old[0], head_first: true, class: Class::Live }, "HEAD first (law 20)");
}

#[test]
fn copies_come_before_repairs_deletions_and_the_listing() {
    let mut fixture = Fixture::new();
    let (dropped, rotten, owed) = (fixture.shore.add(HERE, 1), fixture.shore.add(HERE, 1), fixture.shore.add(THERE, 1));
    let at = fixture.shore.drop_slice(&dropped);
    fixture.shore.local(LocalOp::Damage { blocks: vec![(rotten[0], DamageKind::Rotten)] });
    fixture.dispatcher.want_listing(Some((1, None)));
    fixture.dispatcher.offer(worker(1), 9);
    let kinds: Vec<_> = fixture.leases(0).into_iter().map(|(_, lease)| lease.kind).collect();
    let copy = TaskKind::Copy { block: owed[0], head_first: false, class: Class::Live };
    let repair = TaskKind::Copy { block: rotten[0], head_first: true, class: Class::Repair };
    assert_eq!(kinds, [copy, repair, TaskKind::List { run: 1, after: None }], "nothing may be deleted yet");
    fixture.allow_deletions(at);
    let kinds: Vec<_> = fixture.leases(1).into_iter().map(|(_, lease)| lease.kind).collect();
    assert_eq!(kinds, [TaskKind::Delete { block: dropped[0] }]);
    assert_eq!(fixture.leases(2), []);
}

#[test]
fn after_a_failed_deletion_all_deletions_rest() {
    let mut fixture = Fixture::new();
    let blocks = fixture.shore.add(HERE, 1);
    let at = fixture.shore.drop_slice(&blocks);
    fixture.allow_deletions(at);
    fixture.dispatcher.offer(worker(1), 1);
    let first = fixture.leases(0);
    fixture.dispatcher.failed(first[0].1.task, Reason::TargetUnreachable, 0);
    // Floors move all the time, and must not end the backoff of a bucket that is down.
    fixture.allow_deletions(at.next());
    assert_eq!(fixture.leases(BACKOFF_MIN_US - 1), []);
    assert_eq!(fixture.leases(BACKOFF_MIN_US).len(), 1);
}

#[test]
fn a_bucket_that_takes_nothing_gets_one_task_at_a_time() {
    const SECOND: LocalTime = 1_000_000;
    let mut fixture = Fixture::new();
    fixture.dispatcher = Dispatcher::new(3600 * SECOND);
    let blocks = fixture.shore.add(THERE, 20 * BLOCK);
    fixture.dispatcher.offer(worker(1), 4);
    for second in 0..=2 {
        let leases = fixture.leases(second * SECOND);
        assert_eq!(leases.len(), 4, "after {second} s it may be a short trouble");
        for (_, lease) in leases {
            fixture.dispatcher.failed(lease.task, Reason::TargetUnreachable, second * SECOND);
        }
    }
    assert_eq!(fixture.dispatcher.failing(), BTreeMap::from([(Reason::TargetUnreachable, 8)]));
    assert_eq!(fixture.leases(3 * SECOND - 1), []);
    let probe = fixture.leases(3 * SECOND);
    assert_eq!(probe.len(), 1);
    assert_eq!(fixture.leases(9 * SECOND), [], "the first is not answered yet");
    fixture.dispatcher.done(probe[0].1.task);
    assert_eq!(fixture.leases(9 * SECOND).len(), 4, "the bucket is back");
    fixture.shore.drop_slice(&blocks);
    fixture.dispatcher.release(block_of(&probe[0].1));
    fixture.dispatcher.withdraw(worker(1));
    fixture.dispatcher.offer(worker(1), 4);
    assert_eq!(fixture.blocks(1000 * SECOND), []);
    assert_eq!(fixture.dispatcher.failing(), BTreeMap::new(), "what was dropped does not fail any more");
}

#[test]
fn law_28_a_listing_and_a_deletion_that_is_due_are_work_although_nothing_is_owed() {
    let mut fixture = Fixture::new();
    let has_upkeep = |fixture: &Fixture| fixture.shore.read(|kv| fixture.dispatcher.has_upkeep(kv).unwrap());
    let dropped = fixture.shore.add(HERE, 1);
    let at = fixture.shore.drop_slice(&dropped);
    assert!(!has_upkeep(&fixture), "a mirror may still need the block");
    fixture.dispatcher.want_listing(Some((1, None)));
    assert!(has_upkeep(&fixture));
    fixture.dispatcher.want_listing(None);
    fixture.allow_deletions(at);
    assert!(has_upkeep(&fixture));
}

#[test]
fn a_full_bucket_gets_its_deletions_while_blocks_are_owed() {
    const SECOND: LocalTime = 1_000_000;
    let mut fixture = Fixture::new();
    fixture.dispatcher = Dispatcher::new(3600 * SECOND);
    let dropped = fixture.shore.add(HERE, 1);
    let at = fixture.shore.drop_slice(&dropped);
    // Enough that some copy is due whenever the bucket may be tried again.
    (0..100).for_each(|_| drop(fixture.shore.add(THERE, 20 * BLOCK)));
    fixture.allow_deletions(at);
    fixture.dispatcher.offer(worker(1), 1);
    let mut kinds = vec![];
    for second in 0..20 {
        for (_, lease) in fixture.leases(second * SECOND) {
            fixture.dispatcher.failed(lease.task, Reason::NoSpace, second * SECOND);
            kinds.push(lease.kind);
        }
    }
    assert!(kinds.contains(&TaskKind::Delete { block: dropped[0] }), "{kinds:?}");
}

#[test]
fn while_a_pause_is_in_force_nobody_gets_anything() {
    let mut fixture = Fixture::new();
    let blocks = fixture.shore.add(THERE, 1);
    fixture.shore.local(LocalOp::Pause { until: ControlTime(5), reason: "r".into(), by: "b".into() });
    fixture.dispatcher.offer(worker(1), 1);
    assert_eq!(fixture.blocks(0), []);
    fixture.shore.local(LocalOp::Tick { delta: ControlTime(5) });
    assert_eq!(fixture.blocks(0), blocks);
}

/// Fifty workers offer two slots each for a minute, on a line that gives so many bytes a second to this number of copies. Returns how many
/// copies run at the end.
fn copies_after_a_minute(bytes_per_second: impl Fn(u64) -> u64) -> usize {
    const SECOND: LocalTime = 1_000_000;
    let mut fixture = Fixture::new();
    // No copy ends, and none is given up.
    fixture.dispatcher = Dispatcher::new(3600 * SECOND);
    (0..10).for_each(|_| drop(fixture.shore.add(THERE, 20 * BLOCK)));
    (1..=50).for_each(|n| fixture.dispatcher.offer(worker(n), 2));
    let mut moved = 0;
    for second in 0..60 {
        fixture.dispatcher.look(second * SECOND, moved);
        fixture.leases(second * SECOND);
        moved += bytes_per_second(fixture.dispatcher.leases() as u64);
    }
    fixture.dispatcher.leases()
}

#[test]
fn fifty_workers_together_get_as_many_copies_as_their_line_is_worth() {
    assert_eq!(copies_after_a_minute(|_| 64 << 10), 4 + 1, "it was full with two; two more and one second copy were tried");
    assert_eq!(copies_after_a_minute(|copies| copies * (64 << 10)), 100, "each moves as much as if it were alone");
}

#[test]
fn a_worker_that_is_alone_gets_what_it_asks_for_and_full_lines_let_deletions_through() {
    let mut fixture = Fixture::new();
    let dropped = fixture.shore.add(HERE, 1);
    let at = fixture.shore.drop_slice(&dropped);
    fixture.shore.add(THERE, 20 * BLOCK);
    fixture.dispatcher.offer(worker(1), 9);
    fixture.dispatcher.look(0, 0);
    assert_eq!(fixture.leases(0).len(), 9);
    fixture.dispatcher.look(1, 0);
    fixture.dispatcher.offer(worker(2), 9);
    assert_eq!(fixture.blocks(1), [], "nine is what the line is known to be worth");
    fixture.allow_deletions(at);
    assert_eq!(fixture.blocks(2), dropped);
}

#[test]
fn law_27_every_block_of_a_long_backlog_is_leased_exactly_once() {
    let mut fixture = Fixture::new();
    let mut all = Vec::new();
    for _ in 0..60 {
        all.extend(fixture.shore.add(THERE, 20 * BLOCK));
    }
    fixture.dispatcher.offer(worker(1), 7);
    let mut given = Vec::new();
    loop {
        let leases = fixture.leases(0);
        if leases.is_empty() {
            break;
        }
        for (_, lease) in leases {
            given.push(block_of(&lease));
            fixture.dispatcher.done(lease.task);
        }
    }
    assert_eq!(given, all);
}

#[test]
fn new_writes_go_before_the_history_of_a_new_bucket() {
    let mut fixture = Fixture::new();
    let old = fixture.shore.add(THERE, 3 * BLOCK);
    let (incarnation, bucket) = (Incarnation(1), Uuid([8; 16]));
    fixture.shore.control(Control::ReplaceBucket { region: HERE, incarnation, bucket, address: String::new() });
    fixture.shore.local(LocalOp::OweHistory { cursor: None, limit: HISTORY_PAGE_MAX });
    fixture.dispatcher.offer(worker(1), 1);
    assert_eq!(fixture.blocks(0), old[..1]);
    let new = fixture.shore.add(THERE, 2 * BLOCK);
    fixture.dispatcher.offer(worker(1), 9);
    assert_eq!(fixture.blocks(0), [&new[..], &old[1..]].concat(), "and each block once");
}

#[test]
fn a_limit_bounds_the_bytes_that_are_leased_and_ends_by_itself() {
    const SECOND: LocalTime = 1_000_000;
    let mut fixture = Fixture { dispatcher: Dispatcher::new(1000 * SECOND), ..Fixture::new() };
    (0..50).for_each(|_| drop(fixture.shore.add(THERE, 100)));
    fixture.dispatcher.offer(worker(1), 100);
    let limit = Limit { bytes_per_second: 200, until: ControlTime(5), reason: "r".into(), by: "b".into() };
    fixture.shore.local(LocalOp::Limit(Some(limit)));
    let leased: usize = (0..=100).map(|tenth| fixture.blocks(tenth * SECOND / 10).len()).sum();
    assert_eq!(leased, 21, "2,000 bytes in ten seconds, and one block ahead");
    assert_eq!(fixture.blocks(100 * SECOND).len(), 3, "idle time saves up one second");
    fixture.shore.local(LocalOp::Tick { delta: ControlTime(5) });
    assert_eq!(fixture.blocks(100 * SECOND).len(), 26);
}

#[test]
fn a_retry_ends_the_backoff_of_the_blocks_with_that_reason() {
    let mut fixture = Fixture::new();
    let blocks = fixture.shore.add(THERE, 2 * BLOCK);
    fixture.dispatcher.offer(worker(1), 2);
    for ((_, lease), reason) in fixture.leases(0).into_iter().zip([Reason::NoSource, Reason::Denied]) {
        fixture.dispatcher.failed(lease.task, reason, 0);
    }
    assert_eq!(fixture.blocks(1), []);
    assert_eq!((fixture.dispatcher.retry(Some(Reason::Denied)), fixture.blocks(1)), (1, vec![blocks[1]]));
}

#[test]
fn blocks_do_not_sit_out_their_backoff_when_a_bucket_is_back() {
    const SECOND: LocalTime = 1_000_000;
    const BACK: LocalTime = 156;
    for reason in [Reason::SourceUnreachable, Reason::TargetUnreachable, Reason::Denied] {
        let mut fixture = Fixture::new();
        let (blocks, lost) = (fixture.shore.add(THERE, 3 * BLOCK), fixture.shore.add(THERE, 1)[0]);
        fixture.dispatcher.offer(worker(1), 4);
        let (mut copied, mut late_failures) = (vec![], 0);
        for second in 0..=BACK + 2 * PROBE_EVERY_US / SECOND {
            for (_, lease) in fixture.leases(second * SECOND) {
                let block = block_of(&lease);
                if second >= BACK && block != lost {
                    fixture.dispatcher.copied(&lease, second * SECOND);
                    copied.push(block);
                } else {
                    let reason = if block == lost { Reason::NoSource } else { reason };
                    fixture.dispatcher.failed(lease.task, reason, second * SECOND);
                    late_failures += u32::from(second >= BACK);
                }
            }
        }
        copied.sort();
        copied.dedup();
        assert_eq!((copied, late_failures), (blocks, 0), "{reason:?}; a block that no bucket has keeps its delay");
    }
}
