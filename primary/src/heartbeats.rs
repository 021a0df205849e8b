//! Tracks how long each part of a node has had work without making progress (law 28).

use crate::consensus::raft::log::RaftLog;
use crate::node::Node;
use farshore_types::{LocalTime, Locked};
use farshore_wire::parts::{Part, Parts};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// How often a part that a test has stopped checks whether it may continue.
const STOPPED_POLL: Duration = Duration::from_millis(200);

/// For each part that is needed: since when progress is expected of it; `None` while it has no work.
#[derive(Default)]
pub struct Heartbeats(Mutex<BTreeMap<Part, Option<LocalTime>>>);

/// The entry of a part in a view.
pub(crate) fn entry(part: Part, since: Option<LocalTime>, now: LocalTime) -> (String, f64) {
    (part.label().to_owned(), since.map_or(0.0, |since| now.saturating_sub(since) as f64 / 1e6))
}

impl Heartbeats {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Part, Option<LocalTime>>> {
        self.0.locked()
    }

    /// Records that the part has work. A timer that is already running continues.
    pub fn expect(&self, part: Part, now: LocalTime) {
        self.all().entry(part).or_default().get_or_insert(now);
    }

    /// The part has done all its work.
    pub fn rest(&self, part: Part) {
        self.all().insert(part, None);
    }

    /// The part is not needed in the node's present role.
    pub fn forget(&self, part: Part) {
        self.all().remove(&part);
    }

    /// All parts of the node that has this log.
    pub(crate) fn of_node(&self, log: &dyn RaftLog, now: LocalTime) -> Parts {
        let disk = (Part::Disk.label().to_owned(), log.flush_wait().as_secs_f64());
        self.all().iter().map(|(part, since)| entry(*part, *since, now)).chain([disk]).collect()
    }
}

impl Node {
    /// Begins a round of a part that always has work. A test can stop the part here.
    pub async fn begin(&self, part: Part) {
        self.observations.heartbeats.expect(part, self.host.boot_us());
        while part.is_stopped_by_test() {
            self.host.sleep(STOPPED_POLL).await;
        }
    }

    /// Records progress of a part that always has work.
    pub fn alive(&self, part: Part) {
        self.observations.heartbeats.all().insert(part, Some(self.host.boot_us()));
    }
}
