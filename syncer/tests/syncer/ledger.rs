//! Tests of the ledger over real shared state, one law at a time.

use crate::fixture::*;
use farshore_meta::kv::Store;
use farshore_syncer::*;
use farshore_types::*;

const ONE: u32 = 1000;

fn below(index: LogIndex) -> Option<LogIndex> {
    Some(LogIndex(index.0 - 1))
}

#[test]
fn law_12_a_block_is_owed_unless_the_present_bucket_held_it_first() {
    let mut shore = Shore::new();
    shore.add(HERE, ONE);
    assert_eq!((shore.owed().len(), shore.marks().data_synced), (0, Some(shore.applied())));
    let there = shore.add(THERE, 2 * BLOCK + 1);
    assert_eq!(shore.owed(), there, "all three blocks of the slice, in order");
    assert_eq!(shore.marks().bytes_behind, ByteCount(2 * u64::from(BLOCK) + 1));
}

#[test]
fn law_12_a_replaced_bucket_owes_its_history_again_by_pages() {
    let mut shore = Shore::new();
    let old: Vec<_> = (0..3).map(|_| shore.add(HERE, ONE)[0]).collect();
    shore.copy(&old);
    let effects = shore.control(Control::ReplaceBucket {
        region: HERE,
        incarnation: Incarnation(1),
        bucket: Uuid([5; 16]),
        address: String::new(),
    });
    assert!(effects.history_restarted);
    assert_eq!(shore.read(|kv| home(kv).unwrap().unwrap().incarnation), Incarnation(1));
    assert_eq!((shore.marks().data_synced, shore.marks().history_pending), (None, true));
    // The block is dropped before the cursor reaches it. The new bucket lacks it, so that it leaves an uncopied interval.
    let dropped = shore.drop_slice(&[old[2]]);
    let page = |shore: &mut Shore| {
        let history = shore.read(|kv| history(kv).unwrap());
        shore.local(LocalOp::OweHistory { cursor: history.cursor, limit: 1 })
    };
    assert!(!page(&mut shore).done);
    assert!(!shore.local(LocalOp::OweHistory { cursor: None, limit: 9 }).done, "a page that was owed already is a no-op");
    assert_eq!(shore.owed(), old[..1]);
    assert!(!page(&mut shore).done && page(&mut shore).done);
    assert_eq!(shore.owed(), old[..2]);
    assert_eq!(shore.copy(&old[..2]).stale, 2, "a copy into the replaced bucket proves nothing of the new one");
    let again = |block: BlockKey| Completion { incarnation: Incarnation(1), ..proof(block) };
    let outcome = shore.local(LocalOp::Completions(old[..2].iter().map(|block| again(*block)).collect()));
    assert_eq!(outcome.copied, 2);
    assert_eq!(shore.marks().data_synced, Some(dropped));
}

#[test]
fn law_13_a_block_that_was_dropped_before_it_was_copied_leaves_its_interval() {
    let mut shore = Shore::new();
    let third = shore.add(THERE, ONE);
    let added = shore.applied();
    let second = shore.add(THERE, ONE);
    shore.drop_slice(&third);
    assert_eq!(shore.marks().data_synced, below(added), "not the smallest pending minus one");
    shore.copy(&second);
    assert_eq!(shore.marks().data_synced, Some(shore.applied()), "beyond the interval");
}

#[test]
fn law_13_intervals_are_forgotten_at_the_committed_floor_and_not_before() {
    let mut shore = Shore::new();
    let gone = shore.add(THERE, ONE);
    let dropped = shore.drop_slice(&gone);
    shore.local(LocalOp::Tick { delta: ControlTime(1) });
    let uncopied = |shore: &Shore| shore.read(|kv| counters(kv).unwrap().uncopied);
    assert_eq!((shore.marks().data_synced, uncopied(&shore)), (Some(dropped), 1));
    assert_eq!(shore.local(LocalOp::CommitFloor { floor: dropped }).floor, Some(dropped));
    assert_eq!(uncopied(&shore), 0);
}

#[test]
fn law_13_a_rewind_takes_the_intervals_of_later_drops_back_and_only_those() {
    let mut shore = Shore::new();
    let (one, two) = (shore.add(THERE, ONE), shore.add(THERE, ONE));
    let first_drop = shore.drop_slice(&one);
    shore.drop_slice(&two);
    shore.rewind(first_drop);
    assert_eq!(shore.owed(), two);
    assert_eq!(shore.read(|kv| counters(kv).unwrap().uncopied), 1, "that of the first drop");
    assert_eq!(shore.marks().data_synced, None, "unverified");
    shore.copy(&two);
    assert_eq!(shore.marks().data_synced, Some(first_drop));
}

#[test]
fn law_14_only_a_complete_index_is_promised() {
    let mut shore = Shore::new();
    let owed = shore.add(THERE, ONE);
    let added = shore.applied();
    assert_eq!(shore.local(LocalOp::CommitFloor { floor: added }).floor, None, "a block of it is owed");
    assert_eq!(shore.local(LocalOp::CommitFloor { floor: added.next() }).floor, None, "not applied");
    assert_eq!(shore.local(LocalOp::CommitFloor { floor: LogIndex(added.0 - 1) }).floor, below(added));
    shore.copy(&owed);
    assert!(shore.local(LocalOp::CommitFloor { floor: added }).done);
    assert_eq!(shore.local(LocalOp::CommitFloor { floor: LogIndex(added.0 - 1) }).floor, None, "a promise never sinks");
    assert_eq!(shore.marks().floor, added);
}

#[test]
fn law_14_a_floor_of_another_lineage_counts_up_to_where_the_two_divide() {
    let mut shore = Shore::new();
    shore.add(HERE, ONE);
    let mine = shore.header().lineage;
    let mut theirs = mine.clone();
    theirs.0.push(Epoch {
        id: EpochId { number: 2, cluster: ClusterId(1) },
        parent: mine.head_id(),
        start: LogIndex(3),
        chain: Chain([1; 32]),
        planned: false,
        failovers: 1,
    });
    let other = ClusterId(1);
    shore.local(LocalOp::KnownFloors(vec![(other, LogIndex(50), theirs.clone())]));
    shore.read(|kv| {
        assert_eq!(known_floor(kv, other, &mine).unwrap(), LogIndex(3));
        assert_eq!(known_floor(kv, other, &theirs).unwrap(), LogIndex(50));
        assert_eq!(known_floor(kv, ClusterId(2), &mine).unwrap(), LogIndex(0), "who never reported holds everything");
    });
}

#[test]
fn law_14_after_a_failover_only_a_floor_of_the_present_epoch_allows_deletions() {
    let mut shore = Shore::new();
    shore.add(HERE, ONE);
    let (floor, before, other) = (shore.applied(), shore.header().lineage, ClusterId(1));
    shore.local(LocalOp::CommitFloor { floor });
    shore.local(LocalOp::KnownFloors(vec![(other, floor, before.clone())]));
    let [switched, failed_over] = [0, 1].map(|failovers| {
        let id = EpochId { number: 2, cluster: ClusterId(0) };
        let next = Epoch { id, parent: before.head_id(), start: floor, planned: failovers == 0, failovers, ..Epoch::default() };
        Lineage([before.0.clone(), vec![next]].concat())
    });
    let horizon = |shore: &Shore, lineage: &Lineage| shore.read(|kv| deletion_horizon(kv, lineage, &[other]).unwrap());
    assert_eq!(horizon(&shore, &switched), floor);
    assert_eq!(horizon(&shore, &failed_over), LogIndex(0), "the other may have followed a rival since its report");
    let lower = LogIndex(floor.0 - 1);
    shore.local(LocalOp::KnownFloors(vec![(other, lower, failed_over.clone())]));
    assert_eq!(horizon(&shore, &failed_over), lower);
}

#[test]
fn law_14_deletion_waits_for_every_floor_of_the_roster_and_then_for_the_longest_lease() {
    let mut shore = Shore::new();
    let roster = [ClusterId(0), ClusterId(1)];
    let blocks = shore.add(HERE, ONE);
    let dropped = shore.drop_slice(&blocks);
    let lineage = shore.header().lineage;
    let mut delay = DeletionDelay::default();
    let mut due = |shore: &Shore, control: u64| {
        shore.read(|kv| {
            let present = DeletionWindow { horizon: deletion_horizon(kv, &lineage, &roster).unwrap(), epoch: lineage.head_id() };
            deletable(kv, delay.advance(ControlTime(control), present, ControlTime(10)).horizon, 9).unwrap()
        })
    };
    assert!(due(&shore, 1000).is_empty());
    shore.local(LocalOp::CommitFloor { floor: dropped });
    assert!(due(&shore, 2000).is_empty(), "the other has not promised");
    shore.local(LocalOp::KnownFloors(vec![(ClusterId(1), LogIndex(dropped.0 - 1), lineage.clone())]));
    assert!(due(&shore, 3000).is_empty(), "the other's floor is one too low");
    shore.local(LocalOp::KnownFloors(vec![(ClusterId(1), dropped, lineage.clone())]));
    assert!(due(&shore, 4000).is_empty(), "a mount there read the old list a moment ago");
    assert!(due(&shore, 4005).is_empty());
    assert!(due(&shore, 4014).is_empty(), "its lease began with the tick that ended at 4005");
    assert_eq!(due(&shore, 4015), blocks);
    assert_eq!(shore.marks().deletion_held.blocks, 1);
    shore.local(LocalOp::Deleted { blocks: blocks.clone(), incarnation: Incarnation(0) });
    assert!(due(&shore, 4016).is_empty());
    assert_eq!(shore.marks().deletion_held, Tally::default());
}

#[test]
fn law_14_the_mounts_of_a_cluster_that_joins_the_roster_get_their_lease_too() {
    let mut delay = DeletionDelay::default();
    let mut at = |number, now, horizon| {
        let epoch = EpochId { number, cluster: ClusterId(0) };
        delay.advance(ControlTime(now), DeletionWindow { horizon: LogIndex(horizon), epoch }, ControlTime(10)).horizon.0
    };
    assert_eq!((at(1, 1, 5), at(1, 2, 5), at(1, 12, 5)), (0, 0, 5));
    assert_eq!((at(1, 13, 2), at(1, 14, 5)), (2, 2), "the new one had reached 2, and then 5");
    assert_eq!((at(1, 15, 5), at(1, 24, 5), at(1, 25, 5)), (2, 2, 5));
    assert_eq!((at(2, 26, 5), at(2, 36, 5), at(2, 46, 5)), (0, 0, 5), "in a new epoch the same indexes name other entries");
}

#[test]
fn law_14_nothing_is_deleted_by_the_horizon_of_an_older_epoch() {
    let mut shore = Shore::new();
    let window = |shore: &Shore| DeletionWindow { horizon: LogIndex(9), epoch: shore.header().lineage.head_id() };
    let old = window(&shore);
    assert!(shore.read(|kv| old.is_open(kv).unwrap()));
    shore.start(2, 1);
    assert!(!shore.read(|kv| old.is_open(kv).unwrap()));
}

#[test]
fn law_15_damage_is_listed_counted_and_does_not_move_the_watermark() {
    let mut shore = Shore::new();
    let blocks = shore.add(HERE, ONE);
    let synced = shore.marks().data_synced;
    let damage_op = || LocalOp::Damage { blocks: vec![(blocks[0], DamageKind::Rotten)] };
    assert_eq!(shore.local(damage_op()).damaged, 1);
    shore.local(damage_op());
    let marks = shore.marks();
    assert_eq!((marks.damaged, marks.blocks_behind, marks.data_synced), (1, 1, synced));
    shore.local(LocalOp::Failing { block: blocks[0], reason: Reason::NoSource, tries: 4 });
    assert_eq!(shore.marks().failing.get(&Reason::NoSource), Some(&1));
    assert_eq!(shore.copy(&blocks).copied, 1);
    assert_eq!((shore.marks().damaged, shore.marks().failing.len()), (0, 0));
}

#[test]
fn law_15_a_write_off_is_audited_shown_for_ever_and_can_be_undone() {
    let mut shore = Shore::new();
    let blocks = shore.add(THERE, ONE);
    let added = shore.applied();
    assert!(
        !shore.local(LocalOp::WriteOff { block: BlockKey { index: 5, ..blocks[0] }, reason: "x".into(), by: "y".into() }).done,
        "it is not owed"
    );
    assert!(shore.local(LocalOp::WriteOff { block: blocks[0], reason: "lost with its only disk".into(), by: "ann".into() }).done);
    assert_eq!((shore.marks().data_synced, shore.marks().written_off, shore.owed().len()), (Some(added), 1, 0));
    assert!(shore.local(LocalOp::UndoWriteOff { block: blocks[0], by: "bob".into() }).done);
    assert_eq!((shore.marks().written_off, shore.owed().len()), (0, 1));
    let row = shore.read(|kv| written_off(kv, blocks[0]).unwrap().unwrap());
    assert_eq!((row.state, row.by.as_str(), row.reason.as_str()), (WriteOffState::Undone, "bob", "lost with its only disk"));
}

#[test]
fn law_35_a_dropped_block_that_was_damaged_or_written_off_is_no_source() {
    let mut shore = Shore::new();
    shore.control(Control::Version(MACHINE_VERSION));
    let [whole, damaged, repaired, given_up] = [(); 4].map(|()| (shore.add(THERE, ONE)[0], shore.applied()));
    shore.copy(&[whole.0, damaged.0, repaired.0]);
    shore.local(LocalOp::Damage { blocks: vec![(damaged.0, DamageKind::Rotten), (repaired.0, DamageKind::Missing)] });
    shore.copy(&[repaired.0]);
    shore.local(LocalOp::WriteOff { block: given_up.0, reason: "x".into(), by: "y".into() });
    let (all, before) = ([whole, damaged, repaired, given_up], shore.applied());
    let copied = |shore: &Shore| all.map(|(block, added)| shore.read(|kv| was_copied(kv, block, added).unwrap()));
    assert_eq!(copied(&shore), [true, false, true, false]);
    for (block, _) in all {
        shore.drop_slice(&[block]);
    }
    assert_eq!((copied(&shore), shore.marks().damaged), ([true, false, true, false], 0));
    shore.rewind(before);
    shore.copy(&[damaged.0]);
    assert!(copied(&shore)[1], "the damage has left the queue with its block");
}

#[test]
fn law_16_evidence_must_agree_with_metadata() {
    let mut shore = Shore::new();
    let blocks = shore.add(THERE, BLOCK + 5);
    let good = proof(blocks[1]);
    let wrong = [Completion { crc32c: good.crc32c + 1, ..good }, Completion { length: good.length + 1, ..good }];
    for wrong in wrong {
        let outcome = shore.local(LocalOp::Completions(vec![wrong]));
        assert_eq!((outcome.copied, outcome.rejected.len()), (0, 1), "{wrong:?}");
    }
    assert_eq!(shore.read(|kv| counters(kv).unwrap().rejected), 2);
    assert_eq!(shore.marks().failing.get(&Reason::Evidence), Some(&1));
    let unknown = Completion { block: BlockKey { size: 6, ..blocks[1] }, ..good };
    assert_eq!(shore.local(LocalOp::Completions(vec![unknown])).stale, 1);
    assert_eq!(
        shore.local(LocalOp::Completions(vec![good, good])),
        LocalOutcome { copied: 1, copied_bytes: 5, stale: 1, done: true, ..LocalOutcome::default() }
    );
    assert_eq!(shore.owed(), blocks[..1]);
}

#[test]
fn law_20_what_a_rewind_revives_is_owed_unverified_and_what_it_unmakes_is_forgotten() {
    let mut shore = Shore::new();
    let old = shore.add(HERE, ONE);
    let to = shore.applied();
    shore.drop_slice(&old);
    shore.add(THERE, ONE);
    let effects = shore.rewind(to);
    assert_eq!((effects.owed, effects.lowest_owed, effects.rewound), (1, Some(to), true));
    assert_eq!(shore.owed(), old, "and not what was added beyond");
    let marks = shore.marks();
    assert_eq!((marks.unverified, marks.data_synced, marks.deletion_held.blocks), (1, None, 0));
    shore.local(LocalOp::Absent { blocks: old.clone(), incarnation: Incarnation(0) });
    assert_eq!((shore.marks().unverified, shore.marks().data_synced), (0, below(to)));
}

#[test]
fn law_20_a_figure_below_the_own_floor_is_null() {
    let mut shore = Shore::new();
    let lost = shore.add(THERE, ONE);
    let added = shore.applied();
    shore.local(LocalOp::WriteOff { block: lost[0], reason: "r".into(), by: "b".into() });
    shore.local(LocalOp::CommitFloor { floor: added });
    shore.local(LocalOp::UndoWriteOff { block: lost[0], by: "b".into() });
    shore.local(LocalOp::Absent { blocks: lost.clone(), incarnation: Incarnation(0) });
    assert_eq!((shore.marks().data_synced, shore.marks().floor), (None, added));
    shore.copy(&lost);
    assert_eq!(shore.marks().data_synced, Some(added));
}

#[test]
fn a_reset_without_an_old_state_owes_everything_unverified() {
    let mut shore = Shore::new();
    let blocks = shore.add(THERE, ONE);
    shore.copy(&blocks);
    let applied = shore.applied();
    shore.ledger(|txn| after_reset(txn, None, applied).unwrap());
    assert_eq!(shore.marks().data_synced, None);
    shore.local(LocalOp::OweHistory { cursor: None, limit: 100 });
    assert_eq!((shore.marks().unverified, shore.marks().data_synced), (1, None));
    shore.copy(&blocks);
    assert_eq!(shore.marks().data_synced, Some(applied));
}

#[test]
fn a_reset_makes_the_ledger_the_difference_of_old_and_new() {
    // The old state has one copied block, one owed block, and one that the new state lacks.
    let mut old = Shore::new();
    let (kept, owed, gone) = (old.add(HERE, ONE), old.add(THERE, ONE), old.add(HERE, ONE));
    // The new state has the same beginning and more entries.
    let mut new = Shore::new();
    new.add(HERE, ONE);
    new.add(THERE, ONE);
    let (third, fourth) = (new.add(HERE, ONE), new.add(THERE, ONE));
    assert_eq!(third, gone);
    new.drop_slice(&third);
    let applied = new.applied();
    // Gives the old cluster's Local rows to the new shared state.
    let mut kv = new.store.write().unwrap();
    let before = old.store.read().unwrap();
    let rows: Vec<_> = before
        .scan(farshore_meta::kv::Space::Local, &[], None)
        .unwrap()
        .map(|row| row.map(|(k, v)| (k.to_vec(), v.to_vec())).unwrap())
        .collect();
    let stale: Vec<_> = kv.scan(farshore_meta::kv::Space::Local, &[], None).unwrap().map(|row| row.unwrap().0.to_vec()).collect();
    for key in stale {
        kv.delete(farshore_meta::kv::Space::Local, &key).unwrap();
    }
    for (key, value) in rows {
        kv.put(farshore_meta::kv::Space::Local, &key, &value).unwrap();
    }
    let effects = after_reset(&mut LocalTxn::new(&mut *kv), Some(&*before), applied).unwrap();
    kv.commit().unwrap();
    assert_eq!((effects.owed, effects.queued), (1, 1));
    assert_eq!(new.owed(), [owed.clone(), fourth.clone()].concat());
    assert_eq!(new.read(|kv| pending_deletion(kv, gone[0]).unwrap()), Some(applied));
    assert_eq!(new.read(|kv| pending_deletion(kv, kept[0]).unwrap()), None);
    assert_eq!(new.marks().data_synced, None, "until all of it is in");
    new.copy(&owed);
    new.copy(&fourth);
    assert_eq!(new.marks().data_synced, Some(applied));
}

#[test]
fn a_pause_ends_by_itself_in_local_control_time() {
    let mut shore = Shore::new();
    shore.local(LocalOp::Pause { until: ControlTime(50), reason: "quota".into(), by: "ann".into() });
    assert_eq!(shore.read(|kv| pause(kv).unwrap().unwrap().reason), "quota");
    shore.local(LocalOp::Tick { delta: ControlTime(49) });
    assert!(shore.read(|kv| pause(kv).unwrap()).is_some());
    shore.local(LocalOp::Tick { delta: ControlTime(1) });
    assert_eq!(shore.read(|kv| pause(kv).unwrap()), None);
}
