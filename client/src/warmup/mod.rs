//! Fills, checks or empties the disk cache, for files and whole trees.
//!
//! A command sends [`CacheRequest`]s and shows the [`CacheReport`]s: to a mount (`MountControl`), or to a [`CacheWork`] in its own
//! process. Command and mount may be of different versions, so messages are JSON, and new fields have defaults.

pub(crate) mod job;

use crate::Volume;
use job::Job;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Most files and directories that one command may name.
const TARGETS_MAX: usize = 1 << 20;
/// Most blocks that one command handles at once. Each may be in memory.
const THREADS_MAX: u32 = 1024;

/// The action to take on the blocks of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CacheAction {
    /// Fetch the blocks that are not in the cache.
    Fill,
    /// Only count the blocks that are in the cache.
    Check,
    /// Remove the blocks from the cache.
    Evict,
}

/// A file or a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheTarget {
    pub ino: u64,
    /// Its path, for messages.
    pub path: String,
}

/// The parameters of a new job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheStart {
    pub action: CacheAction,
    /// Blocks handled at once.
    pub threads: u32,
    /// Whether the job goes on after its command has ended.
    #[serde(default)]
    pub background: bool,
}

/// A request without any field only asks for a report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheRequest {
    /// Adds a file or directory to the job, before the job starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<CacheTarget>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<CacheStart>,
}

/// A job's progress counters. Bytes are those of the files, so that holes count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheFigures {
    pub files: u64,
    /// Files and directories that could not be read.
    pub failed: u64,
    pub bytes: u64,
    /// The part of `bytes` that was in the cache.
    pub cached_bytes: u64,
    /// Bytes of all files; `None` until they are counted.
    pub total_bytes: Option<u64>,
    /// Size limit of the cache. A larger set of files does not stay cached in full.
    pub limit_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheReport {
    pub figures: CacheFigures,
    /// Errors about unreadable files and directories since the previous report. There may be more.
    pub errors: Vec<String>,
    /// Whether the work is over, and all errors are reported.
    pub ended: bool,
    /// Why it ended before everything was done.
    pub failure: Option<String>,
}

impl CacheReport {
    pub(crate) fn refused(failure: impl Into<String>) -> CacheReport {
        CacheReport { ended: true, failure: Some(failure.into()), ..CacheReport::default() }
    }
}

/// The job of one command. Dropping this value stops the job, unless it runs in the background.
#[derive(Default)]
pub struct CacheWork {
    targets: Vec<CacheTarget>,
    job: Option<Arc<Job>>,
}

impl CacheWork {
    /// Answers a request. Must be called on a tokio runtime, and never waits.
    pub fn ask(&mut self, volume: &Arc<Volume>, request: CacheRequest) -> CacheReport {
        if self.job.is_none() {
            if self.targets.len() >= TARGETS_MAX {
                return CacheReport::refused(format!("more than {TARGETS_MAX} paths at once"));
            }
            self.targets.extend(request.target);
            let Some(start) = request.start else { return CacheReport::default() };
            if !volume.blocks().has_disk() {
                return CacheReport::refused("the mount has no cache on disk; mount it with a --cache-dir that can be written");
            }
            let start = CacheStart { threads: start.threads.clamp(1, THREADS_MAX), ..start };
            self.job = Some(Job::begin(volume.clone(), start, std::mem::take(&mut self.targets)));
        }
        self.job.as_ref().map(|job| job.report()).unwrap_or_default()
    }
}

impl Drop for CacheWork {
    fn drop(&mut self) {
        if let Some(job) = &self.job {
            job.leave();
        }
    }
}
