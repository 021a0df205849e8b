//! Finds the buckets to which sessions have written until a moment ago. A late mirror still finds these sessions in its state (law 34).

use crate::header::{header, time_in};
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::row::{SessionRow, decode};
use crate::undo::images_of;
use farshore_types::{BucketId, LogIndex, LogTime};

/// The former buckets of the sessions that entries have ended or changed since this time (inclusive). `None` if there are more than
/// `limit` such entries. Entries without before-images do not count, because every mirror on the roster has applied them.
pub fn former_buckets(kv: &dyn KvRead, since: LogTime, limit: usize) -> Result<Option<Vec<BucketId>>, StorageError> {
    let present = header(kv)?;
    let (mut time, mut buckets) = (present.time, Vec::new());
    for (passed, index) in (1..=present.index.0).rev().enumerate() {
        let Some(images) = images_of(kv, LogIndex(index))?.filter(|_| time >= since) else { break };
        if passed == limit {
            return Ok(None);
        }
        for (changed, row) in images.iter().filter_map(|image| Some((image.key, image.value?))) {
            if changed == key::HEADER {
                time = time_in(row)?;
            } else if changed.first() == Some(&key::SESSION_TAG) {
                buckets.extend(decode::<SessionRow>(changed, row)?.info.bucket);
            }
        }
    }
    Ok(Some(buckets))
}
