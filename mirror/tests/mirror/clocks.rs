//! A wall clock that was ahead for a moment hides no lag.

use crate::node::{applied, leader_on, volume};
use farshore_primary::MirrorStatus;
use farshore_primary::host::{Host, OsHost, Task, Work, Worker};
use farshore_primary::raft::MemoryLog;
use farshore_types::{ClusterId, LogIndex};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const SECOND: u64 = 1_000_000;

/// This machine with clocks that can be put forward, in microseconds.
#[derive(Default)]
struct Clocks {
    wall_ahead: AtomicU64,
    boot_ahead: AtomicU64,
}

impl Host for Clocks {
    fn wall_us(&self) -> u64 {
        OsHost.wall_us() + self.wall_ahead.load(Ordering::SeqCst)
    }

    fn boot_us(&self) -> u64 {
        OsHost.boot_us() + self.boot_ahead.load(Ordering::SeqCst)
    }

    fn random(&self) -> [u8; 16] {
        OsHost.random()
    }

    fn run(&self, work: Work) {
        OsHost.run(work);
    }

    fn worker(&self, name: &str) -> Box<dyn Worker> {
        OsHost.worker(name)
    }

    fn start(&self, task: Task) {
        OsHost.start(task);
    }

    fn sleep(&self, time: Duration) -> Task {
        OsHost.sleep(time)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_28_a_clock_that_was_ahead_does_not_hide_what_a_mirror_lacks() {
    let clocks = Arc::new(Clocks::default());
    clocks.wall_ahead.store(3600 * SECOND, Ordering::SeqCst);
    let (us, _) = leader_on(0, "us", MemoryLog::default(), clocks.clone()).await;
    assert_eq!(us.admin(AdminCall::Format { volume: volume() }).await, AdminAnswer::Done);
    assert_eq!(us.admin(AdminCall::RosterAdd { cluster: 1 }).await, AdminAnswer::Done);
    clocks.wall_ahead.store(0, Ordering::SeqCst);
    let last = applied(&us);
    clocks.boot_ahead.fetch_add(2 * SECOND, Ordering::SeqCst);
    us.lag().await.unwrap();
    clocks.boot_ahead.fetch_add(30 * SECOND, Ordering::SeqCst);
    let seen = MirrorStatus {
        applied: LogIndex(last - 1),
        floor: LogIndex(0),
        lineage: Default::default(),
        figures: Default::default(),
        catch_up: None,
        machine: 0,
        heard_us: clocks.boot_us(),
        connected: true,
    };
    us.observations.mirrors().insert(ClusterId(1), seen);
    let lag = us.lag().await.unwrap();
    let mirror = lag.regions.iter().find(|line| line.role == farshore_types::Role::Mirror).unwrap();
    assert!(mirror.metadata_seconds_behind.unwrap() >= 30.0, "{mirror:?}");
    us.shutdown().await;
}
