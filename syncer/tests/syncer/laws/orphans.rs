//! Objects that are uploaded long before their commit, and some that are never committed. A full sync has only those deleted that nobody can
//! commit any more (law 17).

use super::cluster::BLOCK_SIZE;
use super::{REGIONS, Step, World};
use farshore_syncer::LocalOp;
use farshore_syncer::fullsync::{Comparer, Finding, Listed};
use farshore_types::*;

/// A slice in a bucket, for which its session has the id.
pub struct Uploaded {
    bucket: BucketId,
    slice: NewSlice,
}

impl World {
    /// Uploads, commits or forgets a slice, or runs a full sync.
    pub(super) fn forget_some(&mut self, k: usize) -> Step {
        let at = self.r.below(100);
        match at {
            0..12 => self.upload_early(),
            12..16 => self.commit_late(),
            16..18 => {
                self.end_a_session();
                Ok(())
            }
            18..30 => {
                self.full_sync(k);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Uploads a slice, and does not commit it yet.
    fn upload_early(&mut self) -> Step {
        let region = self.r.below(REGIONS);
        if !self.c[self.primary].up || self.wiped.contains(&region) {
            return Ok(());
        }
        let bucket = self.c[region].bucket();
        self.session(bucket);
        let size = 1 + self.r.below(2 * BLOCK_SIZE as usize) as u32;
        let slice = self.upload(region, 0, size)?;
        self.requests(bucket, vec![Op::AllocSlices { count: 1 }]);
        self.uploaded.push(Uploaded { bucket, slice });
        Ok(())
    }

    fn commit_late(&mut self) -> Step {
        if self.uploaded.is_empty() || !self.c[self.primary].up {
            return Ok(());
        }
        let at = self.r.below(self.uploaded.len());
        let Uploaded { bucket, slice } = self.uploaded.swap_remove(at);
        // A client uploads a slice again if its bucket is gone, so this upload is not committed.
        let region = usize::from(bucket.region.0);
        if self.wiped.contains(&region) || bucket != self.c[region].bucket() {
            return Ok(());
        }
        let (ino, make) = self.new_file();
        self.requests(bucket, vec![make, Op::CommitSlices { ino, slices: vec![slice], clear_set_id: false }]);
        Ok(())
    }

    /// A client is gone, and has not committed all that it had uploaded.
    fn end_a_session(&mut self) {
        if !self.c[self.primary].up {
            return;
        }
        if let Some((bucket, (session, _))) = self.sessions.pop_first() {
            self.write(SharedBody::Control(Control::Expire { session }));
            self.uploaded.retain(|uploaded| uploaded.bucket != bucket);
        }
    }

    /// Compares a cluster's bucket with its state, as far as it has objects that no live slice names.
    fn full_sync(&mut self, k: usize) {
        let begin = self.c[k].applied();
        if !self.c[k].up || self.wiped.contains(&k) || begin == LogIndex(0) {
            return;
        }
        let mut names: Vec<Listed> =
            self.bucket[k].iter().map(|block| (block.object_name(), Some(u64::from(block.size)))).collect();
        names.sort();
        let found = self.c[k].read(|kv| Comparer::new(begin, BLOCK_SIZE).page(kv, &names, true).expect("the listing is sound"));
        let findings = found.into_iter().filter(|finding| matches!(finding, Finding::Unknown { .. })).collect();
        if let Some(run) = self.c[k].local(&LocalOp::FullSyncStart { begin }).run {
            self.c[k].local(&LocalOp::FullSyncFindings { run, findings });
            self.c[k].local(&LocalOp::FullSyncFinish { run, listed: names.len() as u64, partial: false });
        }
    }
}
