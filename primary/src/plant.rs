//! Planted faults of this crate, for the tests that must find them. Builds without debug assertions, as all releases are, have none.

use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Sequence, SharedBody, SharedEntry};
use std::collections::BTreeMap;

thread_local! {
    static IGNORED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    static UNFENCED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    static UNPROVEN: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Breaks law 10 on this thread while `ignored` is true: a retried request is carried out again.
pub fn set_reply_table_ignored(ignored: bool) {
    IGNORED.with(|cell| cell.set(ignored));
}

/// While `unproven` is true, nodes on this thread answer queries without a proof of leadership.
pub fn set_reads_unproven(unproven: bool) {
    UNPROVEN.with(|cell| cell.set(unproven));
}

/// Whether queries are answered without a proof of leadership.
pub(crate) fn reads_unproven() -> bool {
    cfg!(debug_assertions) && UNPROVEN.with(|cell| cell.get())
}

/// Breaks law 19 on this thread while `ignored` is true: a fenced cluster goes on applying its own entries.
pub fn set_fence_ignored(ignored: bool) {
    UNFENCED.with(|cell| cell.set(ignored));
}

pub(crate) fn fence_ignored() -> bool {
    cfg!(debug_assertions) && UNFENCED.with(|cell| cell.get())
}

/// Returns the entry as if no reply were stored: a repeated request gets the next sequence, so it is carried out again.
pub(crate) fn without_replies(kv: &dyn KvRead, entry: &SharedEntry) -> Result<Option<SharedEntry>, StorageError> {
    if !cfg!(debug_assertions) || !IGNORED.with(|cell| cell.get()) {
        return Ok(None);
    }
    let mut highs: BTreeMap<_, _> = farshore_meta::sessions(kv)?.into_iter().map(|session| (session.id, session.high)).collect();
    let mut entry = entry.clone();
    if let SharedBody::Batch(requests) = &mut entry.body {
        for request in requests {
            let Some(high) = highs.get_mut(&request.session) else { continue };
            if request.sequence <= *high {
                request.sequence = Sequence(high.0 + 1);
            }
            if request.sequence.0 == high.0 + 1 {
                *high = request.sequence;
            }
        }
    }
    Ok(Some(entry))
}
