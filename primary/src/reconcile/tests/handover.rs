//! The deletions that a lost tail holds back, and the session expiries that a closed gate holds back.

use super::*;
use farshore_types::loss::{LossRecord, LostTail};

#[test]
fn law_22_deletions_stop_where_a_tail_with_lost_files_began() {
    for files in [0, 1] {
        let mut primary = Primary::new();
        let farshore_meta::Header { index: after, mut lineage, .. } = primary.header();
        let epoch = lineage.head_id();
        primary.open(ALICE);
        let floor = primary.header().index;
        primary.execute(vec![Command::Ledger(LocalOp::CommitFloor { floor })]);
        lineage.0.push(Epoch { id: EpochId { number: 2, cluster: EU }, parent: epoch, start: after, ..Epoch::default() });
        let through = LogIndex(after.0 + 5);
        let end = (lineage.rank(), through);
        let tail = LostTail { lineage, after, through, read_after: after, heard: through, files, roster: vec![] };
        primary.apply([Proposal::Losses { end, records: vec![LossRecord::Tail(tail)] }]);
        let (mut memory, nobody, mut allowed) = (PlanState::new(LED), FakeClients::default(), vec![]);
        for delta in [1, 1, LEASE_US] {
            primary.apply([Proposal::Local(LocalOp::Tick { delta: ControlTime(delta) })]);
            allowed.extend(primary.due(plan::allow_deletions, &observed(LED, &nobody), &mut memory));
        }
        let horizon = if files == 0 { floor } else { after };
        assert_eq!(allowed.pop(), Some(Command::AllowDeletions(DeletionWindow { horizon, epoch })));
    }
}

#[test]
fn law_11_the_time_in_which_a_primary_was_closed_is_no_silence_of_its_clients() {
    let (mut primary, mut memory, opened) = (Primary::new(), PlanState::new(LED), LED + 2 * LEASE_US);
    primary.open(ALICE);
    let clients = heard([(ALICE, LED)]);
    let due = |now, memory: &mut PlanState| {
        memory.recalled.insert(ALICE);
        primary.due(plan::expire_sessions, &observed(now, &clients), memory)
    };
    assert_eq!(due(LED, &mut memory), []);
    assert_eq!(due(opened, &mut memory), [expire(ALICE, LED)], "if it had been open");
    memory.reopen(opened);
    assert_eq!(due(opened, &mut memory), []);
    assert_eq!(due(opened + LEASE_US + 1, &mut memory), [expire(ALICE, opened)]);
}
