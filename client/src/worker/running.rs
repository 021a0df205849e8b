//! The tasks that a worker executes for one cluster.
//!
//! Tasks outlive a stream. The next leader does not know the old leases and leases the same blocks again; a running copy then goes on under
//! the new lease. So a lost connection to a node wastes no transfer between buckets.

use super::target::{Running, Target};
use super::task::{Progress, Tasks};
use crate::buckets::keeper::{LESSOR, Lessor};
use bytes::Bytes;
use farshore_wire::v1::{self, completion::Result as Done};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Most results that wait to be sent, and most pages of listings. Beyond it their tasks wait.
pub(super) const RESULTS_MAX: usize = 256;
const LISTINGS_MAX: usize = 4;
/// Most tasks at a time. The worker ignores further leases, which then expire at the cluster.
const TASKS_MAX: usize = 4096;

/// The task that a lease covers. Two regions may lack the same block at the same time, and a region's bucket may be replaced while a copy to the
/// old one runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Goal {
    kind: i32,
    region: u32,
    incarnation: Option<u32>,
    block: Option<(u64, u32, u32)>,
}

impl Goal {
    pub fn of(lease: &v1::Lease) -> Goal {
        let block = lease.block.as_ref().map(|block| (block.slice, block.index, block.size));
        Goal { kind: lease.kind, region: lease.target_region, incarnation: lease.target_incarnation, block }
    }

    fn target(self) -> (u32, bool) {
        (self.region, self.kind == i32::from(v1::lease::Kind::Scrub))
    }
}

pub(super) type Ended = (Goal, Done);

/// All tasks of one cluster.
pub(super) struct RunningTasks {
    tasks: Arc<Tasks>,
    /// The buckets that have had a task, by region, and by whether the tasks are a scrub's. Those must not sway the limit of copies.
    targets: BTreeMap<(u32, bool), Target>,
    /// Most tasks that run at once on one bucket.
    slots: u32,
    started: Instant,
    /// The leader of the present stream.
    pub lessor: Arc<Lessor>,
    results: mpsc::Sender<Ended>,
    listings: mpsc::Sender<v1::Listing>,
}

impl RunningTasks {
    /// Also returns the receivers of results and of listing pages.
    pub fn new(tasks: Arc<Tasks>, slots: u32) -> (RunningTasks, mpsc::Receiver<Ended>, mpsc::Receiver<v1::Listing>) {
        let (results, ended) = mpsc::channel(RESULTS_MAX);
        let (listings, listed) = mpsc::channel(LISTINGS_MAX);
        let started = Instant::now();
        (
            RunningTasks { tasks, targets: BTreeMap::new(), slots, started, lessor: Arc::default(), results, listings },
            ended,
            listed,
        )
    }

    /// How many leases the worker can run at once for each bucket, including its present ones.
    pub fn capacity(&self) -> v1::Capacity {
        if self.tasks.is_drained.load(Ordering::Relaxed) {
            return v1::Capacity::default();
        }
        let free_blocks = self.tasks.memory.blocks();
        let targets = self.targets.iter().filter(|((_, is_scrub), _)| !is_scrub);
        let mut regions: BTreeMap<u32, u32> = targets.map(|(&(region, _), target)| (region, target.slots(free_blocks))).collect();
        regions.extend(self.tasks.lacking().into_iter().map(|region| (region, 0)));
        let regions = regions.into_iter().map(|(region, slots)| v1::RegionCapacity { region, slots });
        v1::Capacity { slots: Target::new(self.slots).slots(free_blocks), regions: regions.collect() }
    }

    /// Has the worker take no more tasks, from any cluster.
    pub fn drain(&self) {
        if !self.tasks.is_drained.swap(true, Ordering::Relaxed) {
            tracing::info!("an operator drains this worker: it finishes its tasks, and takes no more");
        }
    }

    /// Whether the worker is drained, and has reported all its tasks for this cluster.
    pub fn has_drained(&self) -> bool {
        self.tasks.is_drained.load(Ordering::Relaxed) && self.running().next().is_none()
    }

    fn running(&self) -> impl Iterator<Item = &Running> {
        self.targets.values().flat_map(|target| target.running.values())
    }

    /// How many results to batch into one frame: a quarter of the running tasks. The other tasks keep the link busy until the next leases
    /// arrive.
    pub fn results_due(&self) -> usize {
        let unreported = self.running().filter(|running| running.result.is_none()).count();
        unreported.div_ceil(4).clamp(1, RESULTS_MAX)
    }

    /// Starts leased tasks, or goes on with them. A listing begins anew, since the leader takes its pages for one lease only.
    pub fn take(&mut self, leases: Vec<v1::Lease>) {
        let mut free_slots = TASKS_MAX.saturating_sub(self.running().count());
        for lease in leases {
            let goal = Goal::of(&lease);
            let target = self.targets.entry(goal.target()).or_insert_with(|| Target::new(self.slots));
            if lease.kind() == v1::lease::Kind::List
                && let Some(earlier) = target.running.remove(&goal)
            {
                earlier.task.abort();
            }
            if let Some(running) = target.running.get_mut(&goal) {
                running.lease = Some(lease.task);
                running.moved.1 = Instant::now();
            } else if free_slots > 0 {
                free_slots -= 1;
                let wait = target.pace(self.started.elapsed(), lease.block.as_ref().map_or(0, |block| block.size));
                let task =
                    start(&self.tasks, goal, (lease, self.lessor.clone()), wait, self.results.clone(), self.listings.clone());
                target.begin(goal, task);
            }
        }
    }

    /// Records results.
    pub fn end(&mut self, results: impl Iterator<Item = Ended>) {
        let now = self.started.elapsed();
        let is_source_down = !self.tasks.stores.in_order().iter().all(|site| site.is_soon_back());
        for (goal, result) in results {
            if let Some(target) = self.targets.get_mut(&goal.target()) {
                target.end(now, goal, result, is_source_down);
            }
        }
    }

    /// Takes the tasks that have both a result and a lease to report it for.
    pub fn completions(&mut self) -> Vec<v1::Completion> {
        let ended = self.targets.values_mut().flat_map(Target::take_ended).take(RESULTS_MAX);
        ended.map(|running| v1::Completion { task: running.lease.unwrap_or_default(), result: running.result }).collect()
    }

    /// Drops a listing that has sent its last page.
    pub fn listed(&mut self, lease: &Bytes) {
        self.drop_if(|running| running.lease.as_ref() == Some(lease));
    }

    /// Drops these tasks at once.
    pub fn revoke(&mut self, leases: &[Bytes]) {
        self.drop_if(|running| running.lease.as_ref().is_some_and(|lease| leases.contains(lease)));
    }

    /// Forgets all leases, because their stream has ended. Only copies go on: a listing's pages belong to one leader.
    pub fn unlease(&mut self) {
        self.drop_if(|running| running.progress.size() == 0);
        for running in self.targets.values_mut().flat_map(|target| target.running.values_mut()) {
            running.lease = None;
            running.moved.1 = Instant::now();
        }
    }

    fn drop_if(&mut self, is_over: impl Fn(&Running) -> bool) {
        for target in self.targets.values_mut() {
            target.running.retain(|_, running| {
                let over = is_over(running);
                if over {
                    running.task.abort();
                }
                !over
            });
        }
    }

    /// Runs about every second. Drops tasks that have stalled for a whole lease, and returns the progress of those that advanced. Drops a
    /// task without a lease after the same time, since another worker has its block by then.
    pub fn tick(&mut self) -> v1::Progress {
        let (mut moved, now) = (v1::Progress::default(), self.started.elapsed());
        for target in self.targets.values_mut() {
            // The tick comes first, because it finds the slower phase of the copies, whose bytes are reported.
            target.tick(now);
            target.collect_progress(&mut moved.tasks);
        }
        self.drop_if(|running| running.moved.1.elapsed() >= running.patience);
        moved
    }
}

impl Drop for RunningTasks {
    fn drop(&mut self) {
        self.drop_if(|_| true);
    }
}

fn start(
    tasks: &Arc<Tasks>,
    goal: Goal,
    (lease, lessor): (v1::Lease, Arc<Lessor>),
    wait: Duration,
    results: mpsc::Sender<Ended>,
    listings: mpsc::Sender<v1::Listing>,
) -> Running {
    let now = Instant::now();
    let progress = Progress::new(&lease, tasks.bandwidth.clone());
    let (patience, id) = (Duration::from_millis(u64::from(lease.valid_ms)), lease.task.clone());
    let (tasks, doing) = (tasks.clone(), progress.clone());
    let work = async move {
        if !wait.is_zero() {
            doing.transfer.hold(tokio::time::sleep(wait)).await;
        }
        if lease.kind() == v1::lease::Kind::List {
            return doing.transfer.run(tasks.list(&lease, &doing, &listings)).await;
        }
        let result = doing.transfer.run(tasks.execute(&lease, &doing)).await;
        let _ = results.send((goal, result)).await;
    };
    let task = tokio::spawn(LESSOR.scope(lessor, work)).abort_handle();
    Running { lease: Some(id), patience, began: now + wait, progress, moved: (0, now), task, result: None }
}
