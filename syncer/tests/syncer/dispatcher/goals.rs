//! Goals: the copies of dropped blocks that keep the watermark moving.

use super::*;

/// Overwrites one page so many times. Returns each version's block and the index at which it alone was live.
fn overwrite(shore: &mut Shore, live: &mut Vec<BlockKey>, times: usize) -> Vec<(BlockKey, LogIndex)> {
    shore.control(Control::Version(MACHINE_VERSION));
    let write = |_| {
        let next = shore.add(THERE, 1);
        let old = std::mem::replace(live, next);
        (live[0], shore.drop_slice(&old))
    };
    (0..times).map(write).collect()
}

fn state(fixture: &mut Fixture) -> GoalState {
    let dispatcher = &mut fixture.dispatcher;
    fixture.shore.read(|kv| dispatcher.goal_state(kv).unwrap().unwrap())
}

#[test]
fn law_13_one_copy_of_a_dropped_block_moves_the_watermark_to_the_goal() {
    let mut fixture = Fixture::new();
    let mut live = fixture.shore.add(THERE, 1);
    let (stuck, versions) = (fixture.shore.marks().data_synced, overwrite(&mut fixture.shore, &mut live, 9));
    let (wanted, goal) = versions[4];
    fixture.dispatcher.aim(Some(goal));
    fixture.dispatcher.offer(worker(1), 9);
    assert_eq!(fixture.blocks(0), [wanted, live[0]]);
    assert!(!fixture.shore.local(LocalOp::Reached { index: goal }).done);
    assert_eq!((state(&mut fixture), fixture.shore.marks().data_synced), (GoalState::Copying, stuck));

    assert_eq!(fixture.shore.copy(&[wanted]).copied, 1);
    assert_eq!(state(&mut fixture), GoalState::Copied);
    assert!(fixture.shore.local(LocalOp::Reached { index: goal }).done);
    assert_eq!((state(&mut fixture), fixture.shore.marks().data_synced), (GoalState::Reached, Some(goal)));
    assert_eq!(fixture.shore.local(LocalOp::CommitFloor { floor: goal }).floor, Some(goal));
}

#[test]
fn law_13_a_goal_waits_for_its_live_blocks_and_fails_with_a_block_that_cannot_be_copied() {
    let mut fixture = Fixture::new();
    let (report, mut live) = (fixture.shore.add(THERE, 1), fixture.shore.add(THERE, 1));
    let (wanted, goal) = overwrite(&mut fixture.shore, &mut live, 2)[0];
    fixture.dispatcher.aim(Some(goal));
    fixture.dispatcher.offer(worker(1), 9);
    assert_eq!(fixture.blocks(0), [report[0], live[0]]);
    fixture.shore.copy(&report);
    fixture.shore.copy(&live);
    for now in [0, 1, 2].map(|attempt| attempt * BACKOFF_MAX_US) {
        assert_eq!(state(&mut fixture), GoalState::Copying);
        let [(_, lease)] = &fixture.leases(now)[..] else { panic!("one block is left") };
        assert_eq!(block_of(lease), wanted);
        fixture.dispatcher.failed(lease.task, Reason::SourceUnreachable, now);
    }
    assert_eq!(state(&mut fixture), GoalState::Failed);
}

#[test]
fn law_13_a_failing_block_that_is_dropped_takes_no_slot_from_the_live_blocks_of_the_goal() {
    let mut fixture = Fixture::new();
    let [dropped, live] = [(); 2].map(|()| fixture.shore.add(THERE, 1));
    fixture.dispatcher.aim(Some(fixture.shore.applied()));
    fixture.dispatcher.offer(worker(1), 1);
    let (_, lease) = fixture.leases(0).remove(0);
    fixture.dispatcher.failed(lease.task, Reason::SourceUnreachable, 0);
    fixture.shore.control(Control::Version(MACHINE_VERSION));
    fixture.shore.drop_slice(&dropped);
    assert_eq!(fixture.blocks(BACKOFF_MAX_US), live);
}

#[test]
fn law_16_a_dropped_block_needs_the_checksum_that_it_had() {
    let mut shore = Shore::new();
    let mut live = shore.add(THERE, 1);
    let (wanted, goal) = overwrite(&mut shore, &mut live, 2)[0];
    let wrong = Completion { crc32c: !crc_of(wanted), ..proof(wanted) };
    assert_eq!(shore.local(LocalOp::Completions(vec![wrong])).rejected.len(), 1);
    assert!(!shore.local(LocalOp::Reached { index: goal }).done);
}
