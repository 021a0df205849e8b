//! Reads a block for the scrub: from one bucket, past every cache, and without a key. The leader compares the result with the metadata.

use super::{Failed, Progress, Tasks, key_of};
use crate::buckets::site::object_name;
use farshore_objects::BucketError;
use farshore_types::Reason;
use farshore_wire::v1::{self, completion::Result as Done};

impl Tasks {
    /// The reason of a failure is `Checksum` for a damaged object, and `Other` if the bucket refuses only this one. Any further reason says
    /// nothing about the block.
    pub(super) async fn scrub(&self, lease: &v1::Lease, progress: &Progress) -> Result<Done, Failed> {
        let (key, silent) = (key_of(lease)?, |why| Failed(Reason::TargetUnreachable, why));
        let site = self.target(lease).await.map_err(|Failed(_, why)| silent(why))?;
        let permit = progress.transfer.hold(self.memory.take(key.size)).await;
        let error = match site.bucket.get(&object_name(&self.volume, &key)).await {
            Ok((data, _)) => {
                let (length, crc32c) = (data.len() as u32, crc32c::crc32c(&data));
                return Ok(Done::Copied(v1::Copied { length, crc32c, from_region: lease.target_region }));
            }
            Err(error) => error,
        };
        drop(permit);
        // A bucket that is gone, or a disk that is not mounted, lacks every object. So its identity is read again first (law 12).
        site.identity(|_| false).await.map_err(|error| silent(error.to_string()))?;
        self.target(lease).await.map_err(|Failed(_, why)| silent(why))?;
        match error {
            BucketError::NotFound { .. } | BucketError::Archived { .. } => Ok(Done::Absent(true)),
            BucketError::Corrupt { .. } | BucketError::Damaged { .. } => Err(Failed(Reason::Checksum, error.to_string())),
            BucketError::Throttled { .. } | BucketError::TooManyFiles { .. } => Err(silent(error.to_string())),
            _ => Err(Failed(Reason::Other, error.to_string())),
        }
    }
}
