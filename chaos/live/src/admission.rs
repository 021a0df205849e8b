//! Lets a scenario begin only while the processors have time to spare.
//!
//! Most scenarios mostly wait: for elections, leases, or a slow line. So `./verify` gives them more threads than there are processors. But a
//! world takes processor time for as long as it lives, for heartbeats and writers. Scenarios that slow each other down live longer, and take
//! more time in all than they would in turn.

use farshore_types::Locked;
use std::cell::OnceCell;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The span over which the processors are observed. It is longer than the start of a world.
const OBSERVED: Duration = Duration::from_millis(700);
/// The processors have time to spare if they were free for one part in so many.
const SPARE_PARTS: u64 = 6;
/// Most worlds at once for each processor. In a container, `/proc/stat` may show the spare time of processors that it cannot use.
const RUNNING_MAX: usize = 4;
/// A deployment on hosts counts as so many worlds. It begins with seconds of waiting, so its load cannot be observed in time.
const HOSTS_WEIGHT: usize = 3;

/// One scenario observes at a time, so that it sees the load of the one before.
static TURN: Mutex<()> = Mutex::new(());
static RUNNING: AtomicUsize = AtomicUsize::new(0);

/// Its weight counts in [`RUNNING`] until the scenario's thread ends.
struct Running(usize);

impl Drop for Running {
    fn drop(&mut self) {
        RUNNING.fetch_sub(self.0, Ordering::SeqCst);
    }
}

thread_local! {
    static OWN: OnceCell<Running> = const { OnceCell::new() };
}

/// Waits until the calling thread's scenario may begin; returns at once if it has begun. Starting a world calls this. As many worlds as there
/// are processors always run, whatever else the machine does.
pub fn wait_for_processors() {
    admit(1);
}

/// As [`wait_for_processors`], for a deployment on hosts.
pub(crate) fn wait_for_processors_of_hosts() {
    admit(HOSTS_WEIGHT);
}

fn admit(weight: usize) {
    let begin = || {
        let _turn = TURN.locked();
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let running = || RUNNING.load(Ordering::SeqCst);
        while running() >= processors && !(have_time_to_spare() && running() < RUNNING_MAX * processors) {}
        RUNNING.fetch_add(weight, Ordering::SeqCst);
        Running(weight)
    };
    OWN.with(|own| _ = own.get_or_init(begin));
}

fn have_time_to_spare() -> bool {
    let read = || Ticks::of(&std::fs::read_to_string("/proc/stat").expect("/proc is mounted"));
    let before = read();
    std::thread::sleep(OBSERVED);
    let after = read();
    // The kernel's count of waiting for disks can fall.
    after.free.saturating_sub(before.free) * SPARE_PARTS >= after.all.saturating_sub(before.all)
}

/// The time of all processors since the boot.
#[derive(Debug, PartialEq, Eq)]
struct Ticks {
    /// Idle, waiting for a disk, or given to a process of low priority, such as the simulator in `./verify`.
    free: u64,
    all: u64,
}

impl Ticks {
    /// Reads the first line of `/proc/stat` (proc_stat(5)): user, nice, system, idle, iowait, irq, softirq.
    fn of(stat: &str) -> Ticks {
        let ticks: Vec<u64> =
            stat.split_whitespace().skip(1).take(7).map(|word| word.parse().expect("ticks are numbers")).collect();
        Ticks { free: ticks[1] + ticks[3] + ticks[4], all: ticks.iter().sum() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_processes_with_low_priority_is_free() {
        assert_eq!(Ticks::of("cpu  1 2 4 8 16 32 64 128 0 0\ncpu0 1 1 1"), Ticks { free: 26, all: 127 });
    }

    #[test]
    fn a_scenario_counts_once_until_its_thread_ends() {
        let scenario = std::thread::spawn(|| {
            wait_for_processors_of_hosts();
            wait_for_processors();
            RUNNING.load(Ordering::SeqCst)
        });
        assert_eq!((scenario.join().unwrap(), RUNNING.load(Ordering::SeqCst)), (HOSTS_WEIGHT, 0));
    }
}
