//! Decides what a member gives to a reader, by asking the cluster about the reader's certificate.

use super::Group;
use farshore_types::{Ino, SliceId};
use farshore_wire::cache_group::{CacheAnswer, CacheCall, Verdict};
use farshore_wire::pinned::Fingerprint;
use std::time::{Duration, Instant};

/// How long a permission holds before the cluster is asked again, and how long it holds while the cluster gives no verdict.
const FRESH: Duration = Duration::from_secs(10);
const STALE_MAX: Duration = Duration::from_secs(60);
/// How long a reader waits for the cluster's verdict.
const VERDICT_WITHIN: Duration = Duration::from_secs(2);
const PERMISSIONS_MAX: usize = 1 << 16;

#[derive(Clone, Copy, Debug)]
struct Permission {
    given: Instant,
    asked: Instant,
}

/// What a reader asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Subject {
    Slice(SliceId),
    /// An imported file, whose slices the cluster does not know.
    Imported(Ino),
}

/// The permissions of readers: for one subject, or for all.
pub(super) struct Admission(quick_cache::sync::Cache<(Fingerprint, Option<Subject>), Permission>);

impl Admission {
    pub fn new() -> Admission {
        Admission(quick_cache::sync::Cache::new(PERMISSIONS_MAX))
    }

    pub async fn allows(&self, group: &Group, reader: Fingerprint, subject: Subject) -> bool {
        let (keys, now) = ([(reader, None), (reader, Some(subject))], Instant::now());
        let known = keys.iter().find_map(|key| Some((*key, self.0.get(key).filter(|it| now - it.given < STALE_MAX)?)));
        if let Some((key, permission)) = known {
            if now - permission.asked < FRESH {
                return true;
            }
            // The reader's other requests do not ask too, and a silent cluster delays only one request in each period.
            self.0.insert(key, Permission { asked: now, ..permission });
        }
        let (slice, file) = match subject {
            Subject::Slice(slice) => (slice, None),
            Subject::Imported(ino) => (SliceId::HOLE, Some(ino.0)),
        };
        let call = group.keeper.call(CacheCall::Check { group: group.name.clone(), reader, slice: slice.0, file });
        let Ok(Ok(CacheAnswer::Verdict { verdict: Some(verdict) })) = tokio::time::timeout(VERDICT_WITHIN, call).await else {
            return known.is_some();
        };
        let granted = match verdict {
            Verdict::AllSlices => keys[0],
            Verdict::ThisSlice => keys[1],
            Verdict::NotThisSlice | Verdict::Nothing => {
                for key in &keys {
                    self.0.remove(key);
                }
                return false;
            }
        };
        self.0.insert(granted, Permission { given: now, asked: now });
        true
    }
}
