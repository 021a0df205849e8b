//! The tokio runtime of this process, and how a thread of Python waits for it.
//!
//! A forked child inherits the memory of its parent's runtime, but none of its threads. So it starts a runtime of its own, and neither
//! uses nor drops what belongs to the parent's ([`Owned`]).

use crate::error;
use crate::gate::Gate;
use farshore_types::Locked;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::mem::ManuallyDrop;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

/// How often a waiting call lets Python run its signal handlers.
const SIGNALS_EVERY: Duration = Duration::from_millis(100);
/// Most worker threads. A data loader has many processes, and each has a runtime.
const WORKERS_MAX: usize = 8;
/// How long a thread for blocking work stays without work. It leaves the gate only when it ends, so a fork may wait this long.
const IDLE_MAX: Duration = Duration::from_millis(20);

/// Only a thread that has the GIL locks it, so it is never locked at a fork.
static LATEST: Mutex<Option<&'static Runtime>> = Mutex::new(None);

pub(crate) struct Runtime {
    pid: u32,
    tokio: tokio::runtime::Runtime,
    gate: &'static Gate,
}

impl Runtime {
    /// The runtime of this process. The first call starts it, and it lasts as long as the process.
    pub fn current(py: Python<'_>) -> PyResult<&'static Runtime> {
        if let Some(runtime) = Runtime::running(py) {
            return Ok(runtime);
        }
        let gate: &'static Gate = Box::leak(Box::default());
        let tokio = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX))
            .thread_name("farshore")
            .thread_keep_alive(IDLE_MAX)
            .on_thread_start(|| gate.enter())
            .on_thread_unpark(|| gate.enter())
            .on_thread_park(|| gate.leave())
            .on_thread_stop(|| gate.leave())
            .enable_all()
            .build()?;
        Ok(LATEST.locked().insert(Box::leak(Box::new(Runtime { pid: std::process::id(), tokio, gate }))))
    }

    fn running(_: Python<'_>) -> Option<&'static Runtime> {
        LATEST.locked().filter(|runtime| runtime.is_of_this_process())
    }

    fn is_of_this_process(&self) -> bool {
        self.pid == std::process::id()
    }

    /// Runs `work` in a task, and waits as [`Runtime::wait`] does.
    ///
    /// All work that draws session ids or salts must run here. The calling thread's generator of random numbers survives a fork, so
    /// parent and children would draw the same ones.
    pub fn run<T: Send + 'static>(&self, py: Python<'_>, work: impl Future<Output = T> + Send + 'static) -> PyResult<T> {
        let ended = self.wait(py, async {
            // Dropping the set cancels its task.
            let mut tasks = tokio::task::JoinSet::new();
            tasks.spawn(work);
            tasks.join_next().await.expect("the set has a task")
        })?;
        ended.map_err(|error| PyRuntimeError::new_err(format!("the client library has failed: {error}")))
    }

    /// Polls `work` on the calling thread, without the GIL. If a signal handler raises an exception, drops `work` and returns that.
    pub fn wait<T: Send>(&self, py: Python<'_>, work: impl Future<Output = T> + Send) -> PyResult<T> {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let mut work = pin!(Some(work));
        loop {
            let polled = py.detach(|| {
                let until = Instant::now() + SIGNALS_EVERY;
                loop {
                    let polled = {
                        let _inside = (self.gate.pass(), self.tokio.enter());
                        let work = work.as_mut().as_pin_mut().expect("it is dropped only at the end");
                        work.poll(&mut Context::from_waker(&waker))
                    };
                    match until.checked_duration_since(Instant::now()) {
                        Some(left) if polled.is_pending() => thread::park_timeout(left),
                        _ => return polled,
                    }
                }
            });
            if let Poll::Ready(value) = polled {
                return Ok(value);
            }
            if let Err(raised) = py.check_signals() {
                // A future may start a task when it is dropped.
                let _context = self.tokio.enter();
                work.set(None);
                return Err(raised);
            }
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// A value of the client library, which only the process that made it may use or drop.
pub(crate) struct Owned<T> {
    runtime: &'static Runtime,
    value: ManuallyDrop<T>,
}

impl<T> Owned<T> {
    pub fn new(runtime: &'static Runtime, value: T) -> Owned<T> {
        Owned { runtime, value: ManuallyDrop::new(value) }
    }

    pub fn is_inherited(&self) -> bool {
        !self.runtime.is_of_this_process()
    }

    pub fn get(&self) -> PyResult<(&'static Runtime, &T)> {
        if self.is_inherited() { Err(error::inherited()) } else { Ok((self.runtime, &self.value)) }
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if !self.is_inherited() {
            let _context = self.runtime.tokio.enter();
            // SAFETY: nothing uses the value after this.
            unsafe { ManuallyDrop::drop(&mut self.value) }
        }
    }
}

/// Stops the library's threads, before a fork.
#[pyfunction]
pub(crate) fn pause(py: Python<'_>) {
    if let Some(runtime) = Runtime::running(py) {
        runtime.gate.close();
    }
}

/// Lets them go on, in the parent after a fork.
#[pyfunction]
pub(crate) fn resume(py: Python<'_>) {
    if let Some(runtime) = Runtime::running(py) {
        runtime.gate.open();
    }
}
