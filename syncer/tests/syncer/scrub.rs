//! The scrubber's decisions, over real rows of the ledger.

use crate::fixture::*;
use farshore_syncer::scrub::*;
use farshore_syncer::*;
use farshore_types::topology::ScrubSpec;
use farshore_types::*;

const SECOND: LocalTime = 1_000_000;
const DAY: LocalTime = 86_400 * SECOND;
const LEASE: LocalTime = 30 * SECOND;
const NEAR: Reader = Reader { is_far: false, is_stopgap: false };
const WORKER: SessionId = SessionId([1; 16]);

struct Leader {
    shore: Shore,
    scrubber: Scrubber,
    now: LocalTime,
    drawn: u128,
    entries: usize,
}

fn intact(block: BlockKey) -> Answer {
    Answer::Bytes { length: block.size, crc32c: crc_of(block) }
}

impl Leader {
    /// A volume of a day's age with a slice of so many blocks, which are returned.
    fn new(blocks: u32) -> (Leader, Vec<BlockKey>) {
        let mut leader = Leader { shore: Shore::new(), scrubber: Scrubber::default(), now: 0, drawn: 0, entries: 0 };
        leader.shore.control(Control::Version(SCRUB_SINCE));
        leader.shore.local(LocalOp::Tick { delta: ControlTime(DAY) });
        let blocks = leader.shore.add(HERE, blocks * BLOCK);
        leader.elect();
        (leader, blocks)
    }

    fn elect(&mut self) {
        self.scrubber = Scrubber::default();
        self.scrubber.offer(WORKER, Some(NEAR));
        self.shore.read(|kv| self.scrubber.open(kv, ScrubSpec::default(), self.now)).unwrap();
    }

    fn state(&self) -> Scrub {
        self.shore.read(|kv| self.scrubber.state(kv)).unwrap()
    }

    /// Lets a time pass, and proposes what is due. Returns the next leases.
    fn leases(&mut self, after: LocalTime) -> Vec<(SessionId, TaskId, BlockKey)> {
        self.now += after;
        let Leader { shore, scrubber, now, drawn, entries } = self;
        let mut random = || {
            *drawn += 1;
            TaskId(drawn.to_be_bytes())
        };
        let leases = shore.read(|kv| scrubber.next_leases(kv, (*now, *now), LEASE, &mut random)).unwrap();
        while let Some(entry) = shore.read(|kv| scrubber.due_entry(kv, *now)).unwrap() {
            shore.local(entry.clone());
            scrubber.applied(&entry, *now);
            *entries += 1;
        }
        let read = |(worker, lease): (SessionId, Lease)| match lease.kind {
            TaskKind::Scrub { block } => (worker, lease.task, block),
            other => panic!("{other:?}"),
        };
        leases.into_iter().map(read).collect()
    }

    /// Answers all leases for so many hundredths of a second. Returns their blocks.
    fn run(&mut self, hundredths: u64, answer: impl Fn(BlockKey) -> Answer) -> Vec<BlockKey> {
        let mut read = vec![];
        for _ in 0..hundredths {
            for (_, task, block) in self.leases(SECOND / 100) {
                self.scrubber.answer(task, answer(block), self.now);
                read.push(block);
            }
        }
        read
    }

    fn damage(&self) -> Vec<(BlockKey, DamageKind)> {
        let rows = self.shore.read(|kv| damage_after(kv, None, 100)).unwrap();
        rows.into_iter().map(|(block, row)| (block, row.kind)).collect()
    }
}

#[test]
fn law_15_a_pass_reads_each_block_once_and_lists_those_that_differ_from_the_metadata() {
    let (mut leader, mut all) = Leader::new(600);
    all.extend((0..300).flat_map(|_| leader.shore.add(HERE, 1)));
    leader.shore.add(THERE, 1);
    let read = leader.run(700, |block| match all.iter().position(|it| *it == block).unwrap() {
        0 => Answer::Bytes { length: block.size, crc32c: !crc_of(block) },
        513 => Answer::Bytes { length: 5, crc32c: crc_of(block) },
        899 => Answer::Damage(DamageKind::Missing),
        _ => intact(block),
    });
    assert_eq!(read, all);
    assert_eq!(
        leader.damage(),
        [(all[0], DamageKind::Rotten), (all[513], DamageKind::WrongSize), (all[899], DamageKind::Missing)]
    );
    let done = leader.shore.read(stored).unwrap();
    assert_eq!((done.is_running, done.read.blocks, done.damaged, done.skipped.blocks), (false, 900, 3, 1));
    assert!(done.verified_us.is_some());
}

#[test]
fn law_27_a_pass_keeps_to_its_rate_and_nothing_happens_until_the_next_one() {
    let (mut leader, _) = Leader::new(400);
    assert_eq!(leader.run(100, intact).len(), 159, "10 MiB are 160 blocks, and the first round begins the pass");
    leader.run(200, intact);
    for _ in 0..29 {
        assert_eq!(leader.leases(DAY), []);
    }
    assert_eq!((leader.entries, leader.state().pass), (2, 1), "its beginning and its end");
    assert_ne!(leader.leases(DAY), []);
}

#[test]
fn the_next_leader_goes_on_from_the_stored_position() {
    let (mut leader, all) = Leader::new(1000);
    leader.run(550, intact);
    leader.elect();
    let done = leader.state().read.blocks as usize;
    assert!(done > 790, "{done}");
    assert_eq!(leader.run(200, intact), all[done..]);
    assert_eq!((leader.state().pass, leader.state().read.blocks, leader.state().is_running), (1, 1000, false));
}

#[test]
fn law_17_a_block_that_is_deleted_while_it_is_read_is_no_damage_and_new_ones_wait_for_the_next_pass() {
    let (mut leader, all) = Leader::new(1);
    let [(_, task, _)] = leader.leases(0)[..] else { panic!("one block") };
    leader.shore.drop_slice(&all);
    leader.shore.add(HERE, 1);
    leader.scrubber.answer(task, Answer::Damage(DamageKind::Missing), 0);
    assert_eq!(leader.run(10, intact), []);
    assert_eq!((leader.damage(), leader.state().damaged, leader.state().is_running), (vec![], 0, false));
}

#[test]
fn a_silent_bucket_holds_the_pass_up_and_a_refused_block_leaves_the_bucket_unverified() {
    let (mut leader, all) = Leader::new(3);
    assert_eq!(leader.run(1200, |_| Answer::Silent("down".into())).len(), 1 + 3 + 3, "it is asked every five seconds");
    assert_eq!(leader.scrubber.obstacle(), Some(&Obstacle::Bucket("down".into())));
    leader.run(1000, |block| if block == all[1] { Answer::Refused("denied".into()) } else { intact(block) });
    let done = leader.state();
    assert_eq!((done.is_running, done.read.blocks, done.unreadable.blocks, done.verified_us), (false, 2, 1, None));
    assert_eq!((leader.damage(), leader.scrubber.refusal()), (vec![], Some("denied")));
}

#[test]
fn the_nearest_worker_reads_and_a_far_one_only_after_the_region_has_had_none_for_long() {
    let (mut leader, all) = Leader::new(1);
    let [mount, far] = [2, 3].map(|id| SessionId([id; 16]));
    leader.scrubber.offer(mount, Some(Reader { is_stopgap: true, ..NEAR }));
    leader.scrubber.offer(far, Some(Reader { is_far: true, ..NEAR }));
    let readers = |leader: &mut Leader, after| Vec::from_iter(leader.leases(after).iter().map(|it| (it.0, it.2)));
    assert_eq!(readers(&mut leader, 0), [(WORKER, all[0])]);
    assert_eq!(readers(&mut leader, LEASE), [(WORKER, all[0])], "the lease has expired");
    leader.scrubber.withdraw(WORKER);
    assert_eq!(readers(&mut leader, SECOND), [(mount, all[0])]);
    leader.scrubber.withdraw(mount);
    assert_eq!([SECOND, 599 * SECOND].map(|after| readers(&mut leader, after).len()), [0, 0]);
    assert_eq!(readers(&mut leader, SECOND), [(far, all[0])]);
}

#[test]
fn law_12_a_replaced_bucket_is_not_verified() {
    let (mut leader, _) = Leader::new(1);
    leader.run(5, intact);
    assert!(leader.state().verified_us.is_some());
    let applied = leader.shore.applied();
    leader.shore.ledger(|txn| replace_bucket(txn, Incarnation(1), applied)).unwrap();
    assert_eq!(leader.state().verified_us, None);
}
