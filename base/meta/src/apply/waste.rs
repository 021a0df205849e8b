//! The job [`JobId::MarkWaste`]. Version 1 marks no chunk for its hidden bytes, and later versions look at a chunk only when it changes. So
//! after the version is raised, this job looks at every chunk once, and the space of files at rest comes back too.
//!
//! The job's row names the file and the chunk at which it goes on.

use super::Apply;
use crate::crowded::CrowdedMark;
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::row::encode;
use crate::txn::SharedRead;
use farshore_types::{Ino, JobId};

impl Apply<'_> {
    /// Records the job, unless no chunk has a row of extents. The work does not depend on the size of the volume.
    pub(super) fn begin_marking_waste(&mut self) -> Result<(), StorageError> {
        match self.first_chunk(&Key::tag(key::EXTENT_TAG))? {
            Some(first) => self.txn.put(&key::job(JobId::MarkWaste), encode(&first)),
            None => Ok(()),
        }
    }

    /// Goes on with the job until the budget is spent.
    pub(super) fn mark_waste(&mut self) -> Result<(), StorageError> {
        let job = key::job(JobId::MarkWaste);
        let Some((ino, chunk)) = self.txn.row::<(Ino, u32)>(&job)? else { return Ok(()) };
        let mut from = key::chunk(ino, chunk);
        while let Some((ino, chunk)) = self.first_chunk(&from)? {
            if self.budget == 0 {
                return self.txn.put(&job, encode(&(ino, chunk)));
            }
            // A crowded chunk has its mark, so every list that is read here is short.
            let mark = key::crowded(ino, chunk);
            if self.txn.bytes(&mark)?.is_none() && self.is_wasteful(ino, chunk)? {
                // A client of any region may merge it, because the region that once wrote it may have no writers any more.
                self.txn.put(&mark, encode(&CrowdedMark { since: self.index, bucket: None }))?;
            }
            self.spend(1 + self.count_extents(ino, chunk)?);
            from = key::chunk(ino, chunk).end();
        }
        self.txn.delete(&job)
    }

    /// The chunk of the first row of extents whose key is not below `from`.
    fn first_chunk(&self, from: &[u8]) -> Result<Option<(Ino, u32)>, StorageError> {
        let mut rows = self.txn.rows(from, &Key::tag(key::EXTENT_TAG).end())?;
        rows.next().map(|row| key::chunk_of(row?.0)).transpose()
    }
}
