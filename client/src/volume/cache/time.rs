//! The time that callers pass to the metadata cache, which has no clock of its own.

use super::CONTACT_AGE_MAX;
use crate::session::RECALL_GRACE;
use farshore_types::LogIndex;
use farshore_types::zone::ZoneId;
use std::time::{Duration, Instant};

/// The time of a call to the cache, and what the session had received by then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheTime {
    pub now: Instant,
    /// Time since the last message from the cluster that answers queries.
    pub silent_for: Duration,
    /// Time since the last message from the cluster that takes changes. Only that one recalls leases, and watches the directories that
    /// this client has created.
    pub primary_silent_for: Duration,
    /// Time since the latest request was made which that cluster has answered.
    pub unconfirmed_for: Duration,
    /// Whether this client or the cluster was silent for longer than a session lease. Nothing in the cache counts then (law 11).
    pub cut_off: bool,
    /// The zone of the inode in question. Indexes of different zones cannot be compared.
    pub zone: ZoneId,
    /// The highest index in any answer of that zone.
    pub index: LogIndex,
}

impl CacheTime {
    pub(super) fn has_recent_contact(&self) -> bool {
        !self.cut_off && self.silent_for < CONTACT_AGE_MAX
    }

    /// Whether no other client can have taken a lease on a directory without this one's knowledge. The other half is a margin.
    pub(super) fn has_its_leases(&self) -> bool {
        self.has_heard_primary() && self.unconfirmed_for < RECALL_GRACE / 2
    }

    pub(super) fn has_heard_primary(&self) -> bool {
        !self.cut_off && self.primary_silent_for < CONTACT_AGE_MAX
    }
}
