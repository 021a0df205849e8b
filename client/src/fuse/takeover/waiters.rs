//! The requests that wait for other holders of a lock. They may wait for ever, so a takeover passes them on unanswered.
//!
//! A request may have been granted or interrupted without its task having run yet. So a takeover begins a round, and counts only the
//! requests that have looked at their result since then.

use crate::fuse::caller::Thread;
use farshore_types::{FileLock, Locked};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Mutex;
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::fuse) struct Waiter {
    /// The id that the kernel has given the request.
    pub request: u64,
    pub thread: Thread,
    pub handle: u64,
    pub lock: FileLock,
}

#[derive(Default)]
pub(in crate::fuse) struct Waiters {
    round: watch::Sender<u64>,
    /// By their ids, each with the last round that it has seen. Their number is bounded by that of the admitted requests.
    listed: Mutex<BTreeMap<u64, (u64, Waiter)>>,
}

struct Listed<'a>(&'a Waiters, u64);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.listed.locked().remove(&self.1);
    }
}

impl Waiters {
    /// Lists a request until `end` resolves. Whenever its task runs, it must poll the request's result before this.
    pub async fn list_until(&self, waiter: Waiter, end: impl Future<Output = ()>) {
        let _listed = Listed(self, waiter.request);
        let follow = async {
            let mut rounds = self.round.subscribe();
            loop {
                let round = *rounds.borrow_and_update();
                tokio::task::yield_now().await;
                self.listed.locked().insert(waiter.request, (round, waiter));
                if rounds.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = end => {}
            () = follow => {}
        }
    }

    pub(super) fn begin_round(&self) -> u64 {
        self.round.send_modify(|round| *round += 1);
        *self.round.borrow()
    }

    /// The requests that still waited after the round had begun, the oldest first.
    pub(super) fn of_round(&self, round: u64) -> Vec<Waiter> {
        self.listed.locked().values().filter(|(seen, _)| *seen == round).map(|(_, waiter)| *waiter).collect()
    }
}
