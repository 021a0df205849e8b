//! The tasks on one region's bucket, and how many of them may run at once.
//!
//! Each bucket has its own limit, because each has its own network link. So a bucket that does not answer takes no slots from others.

use super::meter::CopyMeter;
use super::running::Goal;
use super::task::{Progress, is_bucket_failure};
use bytes::Bytes;
use farshore_types::AdaptiveLimit;
use farshore_wire::v1::{self, completion::Result as Done};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The limit counts as reached once 1/`FULL` of it is used, because tasks come in batches and rarely fill all slots.
const FULL: usize = 3;

pub(super) struct Running {
    /// The lease's id; `None` after its stream has ended.
    pub lease: Option<Bytes>,
    /// How long the task may stand still, or run without a lease.
    pub patience: Duration,
    pub began: Instant,
    pub progress: Arc<Progress>,
    /// The task's progress at the last tick that found it advancing, and the time of that tick.
    pub moved: (u64, Instant),
    pub task: AbortHandle,
    /// The result, until it is reported. A task that ended without a lease waits for the next one.
    pub result: Option<Done>,
}

pub(super) struct Target {
    pub running: HashMap<Goal, Running>,
    limit: AdaptiveLimit,
    meter: CopyMeter,
    /// Most tasks that ran at once since the last tick.
    peak: usize,
}

impl Target {
    /// At most `slots` tasks ever run at once.
    pub fn new(slots: u32) -> Target {
        Target { running: HashMap::new(), limit: AdaptiveLimit::new(slots), meter: CopyMeter::default(), peak: 0 }
    }

    /// How many leases the worker can run at once, including its present ones. `free_blocks`: how many more blocks fit into memory.
    pub fn slots(&self, free_blocks: usize) -> u32 {
        let fitting = self.running.len() + free_blocks;
        self.limit.get().min(u32::try_from(fitting).unwrap_or(u32::MAX)).max(1)
    }

    /// How long the next task, which moves so many bytes, waits before it begins. `now` counts from the start of the worker.
    pub fn pace(&mut self, now: Duration, bytes: u32) -> Duration {
        self.limit.pace(now, bytes.into())
    }

    /// Adds a task.
    pub fn begin(&mut self, goal: Goal, task: Running) {
        self.running.insert(goal, task);
        self.peak = self.peak.max(self.running.len());
    }

    /// Records a result. `now` counts from the start of the worker. `is_source_down` says whether some bucket has been silent for long.
    pub fn end(&mut self, now: Duration, goal: Goal, result: Done, is_source_down: bool) {
        let is_full = self.is_full();
        let Some(running) = self.running.get_mut(&goal) else { return };
        match &result {
            Done::Failed(failure) if is_bucket_failure(&failure.reason, is_source_down) => self.limit.broke(now),
            Done::Failed(_) => {}
            _ => {
                self.meter.ended(running.progress.size());
                self.limit.succeeded(now, (running.progress.size(), running.began.elapsed()), is_full);
            }
        }
        running.result = Some(result);
    }

    /// Removes the tasks that have both a result and a lease to report it for. Tasks that the caller does not iterate over stay.
    pub fn take_ended(&mut self) -> impl Iterator<Item = Running> {
        let ended = self.running.extract_if(|_, running| running.result.is_some() && running.lease.is_some());
        ended.map(|(_, running)| running)
    }

    fn is_full(&self) -> bool {
        self.peak.max(self.running.len()) * FULL >= self.limit.get() as usize
    }

    /// Adds to `moved` each leased task that has advanced since the last tick, or waits for one of the worker's own limits.
    pub fn collect_progress(&mut self, moved: &mut Vec<v1::TaskProgress>) {
        let slower = self.meter.slower() as usize;
        for running in self.running.values_mut() {
            let Some(task) = running.lease.clone() else { continue };
            let now = running.progress.transfer.progress();
            if now > running.moved.0 || running.progress.transfer.is_held() {
                running.moved = (now, Instant::now());
                moved.push(v1::TaskProgress { task, bytes: running.progress.position().bytes[slower] });
            }
        }
    }

    /// Adapts the limit to what the tasks have moved.
    pub fn tick(&mut self, now: Duration) {
        let is_full = self.is_full();
        let unfinished = self.running.values().filter(|running| running.result.is_none());
        let work = self.meter.tick(unfinished.map(|running| running.progress.position()));
        self.limit.look(now, work, is_full);
        tracing::trace!(limit = self.limit.get(), running = self.running.len(), work, "tasks on a bucket");
        self.peak = self.running.len();
    }
}
