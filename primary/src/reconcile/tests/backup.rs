//! The deletions that a backup holds back.

use super::*;

#[test]
fn law_14_deletions_stop_where_the_oldest_backup_begins() {
    let (mut primary, mut memory, nobody) = (Primary::new(), PlanState::new(LED), FakeClients::default());
    let (kept, epoch) = (primary.header().index, primary.header().lineage.head_id());
    for from in [Some(kept), None] {
        primary.control(Control::KeepBlocks { from });
        let (floor, mut allowed) = (primary.header().index, vec![]);
        primary.execute(vec![Command::Ledger(LocalOp::CommitFloor { floor })]);
        for delta in [1, 1, LEASE_US] {
            primary.apply([Proposal::Local(LocalOp::Tick { delta: ControlTime(delta) })]);
            allowed = primary.due(plan::allow_deletions, &observed(LED, &nobody), &mut memory);
        }
        assert_eq!(allowed, [Command::AllowDeletions(DeletionWindow { horizon: from.unwrap_or(floor), epoch })]);
    }
}

#[test]
fn entries_are_trimmed_only_when_an_upload_has_had_time_for_them() {
    let mut primary = Primary::new();
    let (epoch, tick) = (primary.header().lineage.head_id(), SharedBody::Control(Control::Tick(ControlTime(1))));
    primary.control(Control::KeepBlocks { from: Some(LogIndex(1)) });
    primary.shared(epoch, vec![tick.clone(); TRIM as usize]);
    primary.execute(primary.due_by_state(plan::commit_floor));
    assert_eq!(primary.due_by_state(plan::trim), []);
    let later = SharedEntry { epoch, time: LogTime(primary.header().time.0 + 121_000_000), body: tick };
    primary.apply([Proposal::Shared(farshore_meta::encode_entry(&later))]);
    assert_eq!(primary.due_by_state(plan::trim).len(), 1);
}
