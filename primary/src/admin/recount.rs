//! Answers the calls of `farshore fsck`. A recount reads one snapshot of the state on a thread of its own, as a checkpoint does, so apply
//! goes on meanwhile. Only this node's memory has the recounts: at a new leader, the caller's next call begins again.

use super::{Admin, Failure, accepted};
use crate::consensus::raft::types::Response;
use farshore_meta::kv::Store;
use farshore_types::{Control, ErrorKind, FaultKind, Locked, Recount, Role, SharedBody, Uuid};
use farshore_wire::admin::AdminAnswer;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Most finished recounts that wait for their callers. The oldest is forgotten first.
const FINISHED_MAX: usize = 4;

/// The recounts of this node. At most one runs.
#[derive(Default)]
pub(crate) struct Recounts {
    /// The number of rows that the running recount has read.
    running: Option<Arc<AtomicU64>>,
    finished: VecDeque<(Uuid, Recount)>,
}

impl Recounts {
    fn result(&self, run: Uuid) -> Option<&Recount> {
        self.finished.iter().find(|(id, _)| *id == run).map(|(_, recount)| recount)
    }

    fn finish(&mut self, run: Uuid, recount: Option<Recount>) {
        self.running = None;
        self.finished.extend(recount.map(|recount| (run, recount)));
        if self.finished.len() > FINISHED_MAX {
            self.finished.pop_front();
        }
    }
}

impl Admin<'_> {
    /// Begins the recount `run`, or says how far it is. While another one runs, the caller gets that one's progress, and its own begins later.
    pub(super) fn recount(&self, run: Uuid) -> Result<AdminAnswer, Failure> {
        self.volume()?;
        let rows = Arc::new(AtomicU64::new(0));
        {
            let mut recounts = self.operators.recounts.locked();
            if let Some(recount) = recounts.result(run) {
                return Ok(AdminAnswer::Recount { rows: 0, recount: Some(Box::new(recount.clone())) });
            }
            if let Some(rows) = &recounts.running {
                return Ok(AdminAnswer::Recount { rows: rows.load(Ordering::Relaxed), recount: None });
            }
            recounts.running = Some(rows.clone());
        }
        let (state, recounts) = (self.state.clone(), self.operators.recounts.clone());
        self.host.run(Box::new(move || {
            let progress = |read: u64| rows.store(read, Ordering::Relaxed);
            let counted = state.store().read_through().and_then(|kv| farshore_meta::recount(&*kv, &progress));
            // A node whose own copy is damaged stops and rebuilds it, and the caller's next call begins again.
            let is_sound = |recount: &Recount| recount.faults.iter().all(|fault| fault.kind != FaultKind::Store);
            let recount = state.or_stop(counted).ok().filter(|recount| is_sound(recount) || state.verify(&mut || true).is_ok());
            recounts.locked().finish(run, recount);
        }));
        Ok(AdminAnswer::Recount { rows: 0, recount: None })
    }

    /// Proposes the corrections of a finished recount. Whether they took effect is for the next recount to say.
    pub(super) async fn repair(&self, run: Uuid, leaks_only: bool) -> Result<AdminAnswer, Failure> {
        let role = self.state.role()?;
        if role != Role::Primary {
            return Err(Failure::Message(format!("only the primary repairs, and this cluster is {role}; see `farshore status`")));
        }
        let repair = self.operators.recounts.locked().result(run).and_then(|recount| recount.repair(leaks_only));
        let Some(repair) = repair else { return Ok(AdminAnswer::Count { count: 0 }) };
        let count = repair.corrections.len() as u64;
        match self.shared_log.propose(SharedBody::Control(Control::Repair(repair))).await? {
            // Another repair came first, or this call is a repetition.
            Response::Shared { outcomes, .. } if matches!(outcomes.first(), Some(Err(ErrorKind::Changed))) => {
                Ok(AdminAnswer::Count { count: 0 })
            }
            response => accepted(response).map(|_| AdminAnswer::Count { count }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use crate::node::Node;
    use farshore_meta::PlantedFault;
    use farshore_types::RegionId;
    use farshore_wire::admin::AdminCall;
    use std::time::Duration;

    async fn recount(node: &Node, run: Uuid) -> Recount {
        for _ in 0..60_000 {
            if let AdminAnswer::Recount { recount: Some(recount), .. } = node.admin(AdminCall::Recount { run }).await {
                return *recount;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("the recount does not end");
    }

    #[tokio::test]
    async fn a_repair_corrects_what_its_recount_has_found_and_only_once() {
        let (node, _) = fake::node(0);
        fake::write(&node, fake::volume(), RegionId(0), 3).await;
        {
            let mut kv = node.state.store().write().unwrap();
            farshore_meta::plant_fault(&mut *kv, PlantedFault::Usage { bytes: 1000, inodes: 2 }).unwrap();
            kv.commit().unwrap();
        }
        let run = Uuid([1; 16]);
        let found = recount(&node, run).await;
        assert!(found.bytes == 300 && found.faults.iter().map(|fault| fault.kind).eq([FaultKind::Usage]), "{found:?}");
        for (run, leaks_only, count) in [(Uuid([9; 16]), false, 0), (run, true, 0), (run, false, 1), (run, false, 0)] {
            assert_eq!(node.admin(AdminCall::Repair { run, leaks_only }).await, AdminAnswer::Count { count });
        }
        assert_eq!(recount(&node, Uuid([2; 16])).await.fault_count(), 0);
    }
}
