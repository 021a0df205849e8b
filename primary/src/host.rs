//! A node's clocks, random numbers, threads and tasks. The node takes them as arguments, so that the simulator runs the same code
//! (law 6).

use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The clocks, randomness, threads and tasks that a node takes from its machine.
pub trait Host: Send + Sync + 'static {
    /// Microseconds since 1970 on the wall clock. Used only to stamp files, never for decisions.
    fn wall_us(&self) -> u64;
    /// Microseconds on CLOCK_BOOTTIME, which counts suspended time and never goes back.
    fn boot_us(&self) -> u64;
    /// 128 random bits.
    fn random(&self) -> [u8; 16];
    /// Runs long blocking work, such as a checkpoint, on a thread of its own. The simulator runs it at once.
    fn run(&self, work: Work);
    /// Starts a thread for work that comes repeatedly. The simulator runs that work at once.
    fn worker(&self, name: &str) -> Box<dyn Worker>;
    /// Starts a task.
    fn start(&self, task: Task);
    /// Waits for so long.
    fn sleep(&self, time: Duration) -> Task;
    /// Waits between two rounds of a loop that polls. While the node's group rests, that takes longer.
    fn pause(&self, time: Duration) -> Task {
        self.sleep(time)
    }
    /// Whether the node's group [rests](crate::rest).
    fn is_resting(&self) -> bool {
        false
    }
}

/// A task that runs beside others on the same threads.
pub type Task = BoxFuture<'static, ()>;

impl dyn Host {
    /// [`Host::start`] for any future.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.start(task.boxed());
    }

    /// Waits for `work`, at most for `limit`.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.sleep(limit) => None,
        }
    }
}

/// Runs jobs in order. Ends when it is dropped.
pub trait Worker: Send + Sync {
    /// Queues a job. Callers wait for the job before they queue the next, which bounds the queue (law 27).
    fn run(&self, work: Work);
}

/// A blocking job.
pub type Work = Box<dyn FnOnce() + Send>;

/// A shared [`Host`].
pub type SharedHost = Arc<dyn Host>;

/// The operating system.
#[derive(Debug, Default)]
pub struct OsHost;

impl Host for OsHost {
    fn wall_us(&self) -> u64 {
        farshore_wire::wall_us()
    }

    fn boot_us(&self) -> u64 {
        farshore_wire::boot_us()
    }

    fn random(&self) -> [u8; 16] {
        rand::random()
    }

    fn run(&self, work: Work) {
        std::thread::spawn(work);
    }

    fn worker(&self, name: &str) -> Box<dyn Worker> {
        let (sender, queue) = mpsc::channel::<Work>();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || queue.into_iter().for_each(|work| work()));
        thread.expect("the system has room for one more thread when a node starts");
        Box::new(Thread(sender))
    }

    fn start(&self, task: Task) {
        tokio::spawn(task);
    }

    fn sleep(&self, time: Duration) -> Task {
        tokio::time::sleep(time).boxed()
    }
}

/// A thread that waits for work.
struct Thread(mpsc::Sender<Work>);

impl Worker for Thread {
    fn run(&self, work: Work) {
        // If the thread has died, the work is dropped, and the caller that waits for its result gets an error.
        let _ = self.0.send(work);
    }
}
