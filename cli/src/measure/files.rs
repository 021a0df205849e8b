//! The load of `juicefs bench`: each thread writes and reads one big file, then writes, reads and stats many small ones.

use super::file_system::FileSystem;
use super::target::Workload;
use super::thread_pool::ThreadPool;
use super::tree::content;
use crate::error::CliError;
use serde::Serialize;
use std::time::Duration;

/// Sizes in bytes.
#[derive(Clone, Debug, Serialize)]
pub struct Sizes {
    pub block: u64,
    pub big_file: u64,
    pub small_file: u64,
    /// Number of small files for each thread.
    pub small_files: u64,
    /// Whether caches are dropped before reading, where that can be done.
    pub drop_caches: bool,
}

/// The figures of one phase, which are one line of the table.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Item {
    pub files: u64,
    pub bytes: u64,
    pub took: Duration,
    pub threads: u64,
}

impl Item {
    pub fn mib_per_second(&self) -> f64 {
        self.bytes as f64 / f64::from(1 << 20) / self.took.as_secs_f64()
    }

    pub fn files_per_second(&self) -> f64 {
        self.files as f64 / self.took.as_secs_f64()
    }

    /// Seconds that one thread needs for one file.
    pub fn seconds_per_file(&self) -> f64 {
        self.took.as_secs_f64() * self.threads as f64 / self.files as f64
    }
}

#[derive(Debug, Default)]
pub struct Report {
    pub write_big: Option<Item>,
    pub read_big: Option<Item>,
    pub write_small: Option<Item>,
    pub read_small: Option<Item>,
    pub stat: Option<Item>,
    /// Whether the kernel's caches were dropped before reading.
    pub caches_dropped: bool,
}

pub struct Files(pub Sizes);

impl Workload for Files {
    type Report = Report;

    const DIRECTORY: &'static str = "farshore-bench";

    fn run<G: FileSystem>(&self, pool: &ThreadPool<G>, work: &G::Dir) -> Result<Report, CliError> {
        let mut report = Report::default();
        if self.0.big_file > 0 {
            let io_count = self.0.big_file.div_ceil(self.0.block);
            let buf = content(self.0.big_file.min(self.0.block) as usize);
            let item = self.item(pool, "Write big file", (1, io_count, &buf), |context| {
                context.fs.create(work, &format!("bigfile.{}.0", context.thread), &buf, io_count, &|| context.step())
            })?;
            report.write_big = Some(item);
            report.caches_dropped = self.forget(pool);
            let item = self.item(pool, "Read big file", (1, io_count, &buf), |context| {
                let name = format!("bigfile.{}.0", context.thread);
                let read = context.fs.read(work, &name, buf.len(), &|| context.step())?;
                whole(&name, read, io_count * buf.len() as u64)
            })?;
            report.read_big = Some(item);
            self.remove(pool, work, "bigfile", 1)?;
        }
        if self.0.small_files > 0 && self.0.small_file > 0 {
            self.small(pool, work, &mut report)?;
        }
        Ok(report)
    }
}

impl Files {
    fn small<G: FileSystem>(&self, pool: &ThreadPool<G>, work: &G::Dir, report: &mut Report) -> Result<(), CliError> {
        let count = self.0.small_files;
        let data = content(self.0.small_file as usize);
        let names = |thread: usize| (0..count).map(move |file| format!("smallfile.{thread}.{file}"));
        let item = self.item(pool, "Write small file", (count, 1, &data), |context| {
            names(context.thread).try_for_each(|name| {
                context.fs.create(work, &name, &data, 1, &|| Ok(()))?;
                context.step()
            })
        })?;
        report.write_small = Some(item);
        report.caches_dropped = self.forget(pool);
        let item = self.item(pool, "Read small file", (count, 1, &data), |context| {
            names(context.thread).try_for_each(|name| {
                let read = context.fs.read(work, &name, data.len(), &|| Ok(()))?;
                whole(&name, read, data.len() as u64)?;
                context.step()
            })
        })?;
        report.read_small = Some(item);
        let item = self.item(pool, "Stat file", (count, 1, &[]), |context| {
            names(context.thread).try_for_each(|name| {
                context.fs.stat(work, &name)?;
                context.step()
            })
        })?;
        report.stat = Some(item);
        self.remove(pool, work, "smallfile", count)
    }

    /// Runs a phase. The tuple is (files of each thread, reads or writes of each file, content of one).
    fn item<G: FileSystem>(
        &self,
        pool: &ThreadPool<G>,
        name: &str,
        (files, io_count, buf): (u64, u64, &[u8]),
        work: impl Fn(&super::thread_pool::ThreadContext<'_, G>) -> Result<(), CliError> + Sync,
    ) -> Result<Item, CliError> {
        let threads = pool.threads() as u64;
        let took = pool.phase(name, files * io_count * threads, work)?;
        Ok(Item { files: files * threads, bytes: files * io_count * threads * buf.len() as u64, took, threads })
    }

    fn remove<G: FileSystem>(&self, pool: &ThreadPool<G>, work: &G::Dir, kind: &str, count: u64) -> Result<(), CliError> {
        let removed = pool.phase("Remove", count * pool.threads() as u64, |context| {
            (0..count).try_for_each(|file| {
                context.fs.remove_file(work, &format!("{kind}.{}.{file}", context.thread))?;
                context.step()
            })
        });
        removed.map(drop)
    }

    fn forget<G: FileSystem>(&self, pool: &ThreadPool<G>) -> bool {
        self.0.drop_caches && pool.fs().drop_caches()
    }
}

fn whole(name: &str, read: u64, written: u64) -> Result<(), CliError> {
    if read == written {
        return Ok(());
    }
    Err(CliError::failed(format!("{name} has {read} bytes, {written} were written"), ""))
}
