//! Finds the jobs that are not finished. Their rows are shared state, so a new leader, a promoted mirror and a state that was rewound
//! or restored all go on where their rows say. [`crate::apply`] does the work.

use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::snapshot_parts::awaits_zones;
use crate::txn::SharedRead;
use farshore_types::JobId;

/// The first unfinished job after this one (exclusive), or with `None` the first of all. It passes over a snapshot that waits for other zones.
pub fn next_job(kv: &dyn KvRead, after: Option<JobId>) -> Result<Option<JobId>, StorageError> {
    match first_from(&kv, &after.map_or(key::Key::tag(key::JOB_TAG), |job| key::job(job).end()))? {
        job @ Some(JobId::TakeSnapshot) if awaits_zones(&kv, crate::header(kv)?.zone())? => next_job(kv, job),
        job => Ok(job),
    }
}

/// The first unfinished job whose key is not below `from`.
pub(crate) fn first_from(shared: &impl SharedRead, from: &[u8]) -> Result<Option<JobId>, StorageError> {
    let mut rows = shared.rows(from, &key::Key::tag(key::JOB_TAG).end())?;
    rows.next().map(|row| key::job_of(row?.0)).transpose()
}
