//! Decides what the primary's leader must do for a region that has only a bucket. Each change of its ledger is a shared entry,
//! which every cluster stores (law 15). So nothing is proposed for such a region while it is idle, except that its clock advances
//! now and then.

use super::plan::{Command, Observed, PlanState, Reconciler, full_sync, owe_history};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::{LocalOp, fullsync::fullsync};
use farshore_types::ControlTime;

/// Control time advances this often while copying is paused or limited, and this often at other times. A new leader measures anew, so this
/// much of a pause, or of the time until the next full sync, may count twice.
pub const PAUSED_TICK_US: u64 = 60_000_000;
pub const IDLE_TICK_US: u64 = 3_600_000_000;

/// The reconcilers that the primary's leader runs for each region that has only a bucket, in the same way as [`super::plan::REGION`]. For such a
/// region no floor is proposed, since apply commits it, and its deletions follow the floors of the roster.
pub const DATA_REGION: [Reconciler; 3] = [tick, owe_history, full_sync];

/// Advances control time at the end of a pause or a limit, when a full sync is due, and now and then before. It advances by no more than
/// this leader measured on its own clock (law 6).
pub fn tick(ledger: &dyn KvRead, observed: &Observed<'_>, memory: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let ends = [farshore_syncer::pause(ledger)?.map(|pause| pause.until), farshore_syncer::limit(ledger)?.map(|it| it.until)];
    if ends != memory.ends {
        // A pause or a limit began, or ended early. Time that was measured before does not count for it.
        memory.ends = ends;
        memory.ticked_us = observed.now;
    }
    let passed = observed.now.saturating_sub(memory.ticked_us);
    let stored = farshore_syncer::control_time(ledger)?;
    let now = ControlTime(stored.0.saturating_add(passed));
    let ends_now = ends.into_iter().chain([fullsync(ledger)?.next]).flatten().any(|end| stored < end && end <= now);
    let every = if ends != [None; 2] { PAUSED_TICK_US } else { IDLE_TICK_US };
    if !ends_now && passed < every {
        return Ok(vec![]);
    }
    memory.ticked_us = observed.now;
    Ok(vec![Command::Ledger(LocalOp::Tick { delta: ControlTime(passed) })])
}

#[cfg(test)]
mod tests {
    use super::super::tests::{FakeClients, LED, observed};
    use super::*;
    use farshore_meta::kv::{self, Store};
    use farshore_syncer::{LocalTxn, apply_local};
    use farshore_types::LogIndex;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn law_6_control_time_of_an_idle_region_advances_hourly_and_at_the_end_of_a_pause() {
        let (ledger, nobody, mut memory) = (kv::Memory::new(), FakeClients::default(), PlanState::new(LED));
        let apply = |op: &LocalOp| {
            let mut kv = ledger.write().unwrap();
            apply_local(&mut LocalTxn::new(&mut *kv), op, LogIndex(0), &Default::default()).unwrap();
            kv.commit().unwrap();
        };
        let mut ticked = |at| {
            let due = tick(&*ledger.read().unwrap(), &observed(at, &nobody), &mut memory).unwrap();
            let [Command::Ledger(op @ LocalOp::Tick { delta })] = due.as_slice() else { return None };
            apply(op);
            Some(delta.0)
        };
        let hour = LED + IDLE_TICK_US;
        assert_eq!([hour - 1, hour, hour + 1].map(&mut ticked), [None, Some(IDLE_TICK_US), None]);
        let (reason, by) = (String::new(), String::new());
        apply(&LocalOp::Pause { until: ControlTime(IDLE_TICK_US + 90 * SECOND), reason, by });
        let paused = hour + 600 * SECOND;
        assert_eq!(ticked(paused), None, "the time before the pause does not count for it");
        let after = [59, 60, 89, 90, 91].map(|seconds| ticked(paused + seconds * SECOND));
        assert_eq!(after, [None, Some(60 * SECOND), None, Some(30 * SECOND), None]);
        assert_eq!(farshore_syncer::pause(&*ledger.read().unwrap()).unwrap(), None);
    }
}
