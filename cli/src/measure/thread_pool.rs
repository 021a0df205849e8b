//! Runs the phases of a load on several threads. The threads of a phase start together, and the phase lasts until the last one
//! has ended. An interruption stops them between two operations.

use super::file_system::FileSystem;
use crate::error::CliError;
use crate::progress::{Progress, Unit};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

/// Most threads (law 27).
pub const THREADS_MAX: u64 = 4096;

/// A request to end the load early. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    pub fn ask(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_asked(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Fails once the end was requested.
    pub fn check(&self) -> Result<(), CliError> {
        if self.is_asked() {
            return Err(CliError::failed("interrupted", ""));
        }
        Ok(())
    }
}

/// Threads with their file systems.
pub struct ThreadPool<G> {
    file_systems: Vec<G>,
    stop: Stop,
    progress: Progress,
}

/// A thread's context for one phase.
pub struct ThreadContext<'a, G> {
    pub fs: &'a G,
    pub thread: usize,
    stop: &'a Stop,
    progress: &'a Progress,
}

impl<G> ThreadContext<'_, G> {
    /// Counts an operation as done. Fails if the load must end.
    pub fn step(&self) -> Result<(), CliError> {
        self.progress.advance(1);
        self.stop.check()
    }
}

impl<G: FileSystem> ThreadPool<G> {
    /// One thread for each of `file_systems`. Progress is shown, unless it is to be `quiet`.
    pub fn new(file_systems: Vec<G>, stop: Stop, quiet: bool) -> ThreadPool<G> {
        assert!(!file_systems.is_empty(), "a pool has a thread");
        ThreadPool { file_systems, stop, progress: Progress::new(Unit::Steps, quiet) }
    }

    pub fn threads(&self) -> usize {
        self.file_systems.len()
    }

    /// The first thread's file system, for what is not measured.
    pub fn fs(&self) -> &G {
        &self.file_systems[0]
    }

    /// Every thread runs `work` once. Returns the time from their common start until the last has ended, or the first error.
    pub fn phase(
        &self,
        name: &str,
        steps: u64,
        work: impl Fn(&ThreadContext<'_, G>) -> Result<(), CliError> + Sync,
    ) -> Result<Duration, CliError> {
        self.some(name, steps, self.file_systems.len(), work)
    }

    /// Like [`ThreadPool::phase`], but only on the first thread.
    pub fn alone(
        &self,
        name: &str,
        steps: u64,
        work: impl Fn(&ThreadContext<'_, G>) -> Result<(), CliError> + Sync,
    ) -> Result<Duration, CliError> {
        self.some(name, steps, 1, work)
    }

    fn some(
        &self,
        name: &str,
        steps: u64,
        threads: usize,
        work: impl Fn(&ThreadContext<'_, G>) -> Result<(), CliError> + Sync,
    ) -> Result<Duration, CliError> {
        self.progress.begin(name, Some(steps));
        let start = Barrier::new(threads + 1);
        let (begun, results) = std::thread::scope(|scope| {
            let spawned = self.file_systems.iter().take(threads).enumerate().map(|(thread, fs)| {
                let context = ThreadContext { fs, thread, stop: &self.stop, progress: &self.progress };
                let (start, work) = (&start, &work);
                scope.spawn(move || {
                    start.wait();
                    self.stop.check().and_then(|()| work(&context))
                })
            });
            let spawned: Vec<_> = spawned.collect();
            start.wait();
            let begun = Instant::now();
            let done = |spawned: std::thread::ScopedJoinHandle<'_, Result<(), CliError>>| match spawned.join() {
                Ok(done) => done,
                Err(panic) => std::panic::resume_unwind(panic),
            };
            (begun, spawned.into_iter().map(done).collect::<Vec<_>>())
        });
        let took = begun.elapsed();
        self.progress.finish();
        results.into_iter().collect::<Result<(), CliError>>().map(|()| took)
    }
}
