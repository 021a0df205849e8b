//! Compares the recorded usage of the volume, and of everything that a quota can limit, with the recount.

use super::{Counter, difference};
use crate::key;
use crate::kv::StorageError;
use crate::quotas::{Miscount, miscounts, quotas};
use crate::row::Usage;
use crate::txn::SharedRead;
use farshore_types::quota::QuotaTarget;
use farshore_types::{Correction, FaultKind};

impl Counter<'_> {
    /// Needs the totals of inodes and slices.
    pub(super) fn check_usage(&mut self) -> Result<(), StorageError> {
        let stored: Usage = self.kv.row(key::USAGE)?.unwrap_or_default();
        let (bytes, inodes) = (self.found.bytes, self.found.inodes);
        if stored != (Usage { bytes, inodes }) {
            let what = format!(
                "the volume records {} bytes and {} inodes, and has {bytes} bytes and {inodes} inodes",
                stored.bytes, stored.inodes
            );
            let (bytes, inodes) = (difference(bytes, stored.bytes), difference(inodes, stored.inodes));
            self.fault(FaultKind::Usage, None, what, Some(Correction::Usage { bytes, inodes }));
        }
        Ok(())
    }

    pub(super) fn check_quotas(&mut self) -> Result<(), StorageError> {
        self.found.quotas = quotas(self.kv)?.quotas.len() as u64;
        // The usage of a directory is that of the tree below it, which means nothing while the names form no tree.
        if self.is_tree_broken {
            return Ok(());
        }
        for Miscount { target, recorded, counted } in miscounts(self.kv)? {
            let (inode, whose) = match target {
                QuotaTarget::Volume => (None, "the volume".to_owned()),
                QuotaTarget::Directory(ino) => (Some(ino), "its tree".to_owned()),
                QuotaTarget::User(uid) => (None, format!("user {uid}")),
                QuotaTarget::Group(gid) => (None, format!("group {gid}")),
            };
            let what = format!(
                "{whose} is charged for {} bytes and {} inodes, and uses {} bytes and {} inodes",
                recorded.bytes, recorded.inodes, counted.bytes, counted.inodes
            );
            self.fault(FaultKind::Quota, inode, what, Some(Correction::Quotas));
        }
        Ok(())
    }
}
