//! Chooses the workers that read a bucket for its scrub. A pass moves all bytes of the volume, so it keeps off the link between regions
//! if it can, and off the machines of users.

use farshore_types::{LocalTime, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// A worker that can read the bucket. The lowest one in this order is the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reader {
    /// Whether it is in another region than the bucket.
    pub is_far: bool,
    /// Whether it runs beside something else, such as a mount or a command.
    pub is_stopgap: bool,
}

#[derive(Default)]
pub(super) struct Readers {
    /// No set is empty.
    by_kind: BTreeMap<Reader, BTreeSet<SessionId>>,
    /// Since when no near worker is connected.
    far_since: Option<LocalTime>,
    /// The worker that was chosen last.
    last: Option<SessionId>,
}

impl Readers {
    pub fn set(&mut self, worker: SessionId, reader: Option<Reader>) {
        self.by_kind.retain(|_, workers| !workers.remove(&worker) || !workers.is_empty());
        if let Some(reader) = reader {
            self.by_kind.entry(reader).or_default().insert(worker);
        }
    }

    /// The number of the best workers. Far ones count only after the region has had none for `patience_us`: its own may be restarting.
    pub fn count(&mut self, now: LocalTime, patience_us: LocalTime) -> usize {
        let best = self.by_kind.first_key_value();
        self.far_since = best.is_none_or(|(reader, _)| reader.is_far).then(|| self.far_since.unwrap_or(now));
        let waits = self.far_since.is_some_and(|since| now.saturating_sub(since) < patience_us);
        best.filter(|_| !waits).map_or(0, |(_, workers)| workers.len())
    }

    /// The best workers take turns.
    pub fn next(&mut self) -> Option<SessionId> {
        let (_, workers) = self.by_kind.first_key_value()?;
        let later = self.last.and_then(|last| workers.range(last..).find(|worker| **worker != last));
        self.last = later.or(workers.first()).copied();
        self.last
    }
}
