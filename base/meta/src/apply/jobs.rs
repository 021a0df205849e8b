//! Jobs: work that is too large for one entry. Each entry has a budget. An operation that finds it spent records a job, makes its effect
//! visible at once, and leaves the rest to entries [`farshore_types::Control::RunJobs`], between which other entries commit.
//!
//! A new kind of job is a variant of [`JobId`], a row with its progress, and a function that works until the budget is spent.

use super::Apply;
use crate::jobs::first_from;
use crate::key;
use crate::kv::StorageError;
use farshore_types::JobId;

/// The work after which an entry leaves the rest to jobs. A row that it examines counts 1, and so does a block that it drops. A slice
/// is dropped whole, so an entry may exceed the budget by the blocks of one.
pub const WORK_BUDGET: usize = 1024;
/// The version that introduced jobs. In an older volume every entry does all of its work.
const JOBS_SINCE: u32 = 2;

/// The budget with which an entry of a volume at this version begins.
pub(super) fn budget_at(version: u32) -> usize {
    if version >= JOBS_SINCE { WORK_BUDGET } else { usize::MAX }
}

impl Apply<'_> {
    pub(super) fn spend(&mut self, work: usize) {
        self.budget = self.budget.saturating_sub(work);
    }

    /// Works on the jobs from this one on, until the budget is spent or the last one is finished.
    pub(super) fn run_jobs(&mut self, from: JobId) -> Result<(), StorageError> {
        let mut from = key::job(from);
        while self.budget > 0
            && let Some(job) = first_from(&self.txn, &from)?
        {
            match job {
                JobId::CloneTree(clone) => self.tidy_clone(clone)?,
                JobId::CountUsage => self.count_usage()?,
                JobId::Reclaim(ino) => self.reclaim(ino)?,
                JobId::EmptyTrash => self.empty_trash()?,
                JobId::TakeSnapshot => self.take_snapshot()?,
                JobId::DeleteSnapshot(index) => self.delete_snapshot(index)?,
                JobId::MarkWaste => self.mark_waste()?,
                JobId::Repack(pack) => self.go_on_repacking(pack)?,
            }
            self.spend(1);
            from = key::job(job).end();
        }
        Ok(())
    }
}
