//! What operators see of the journals in which clients with write-back keep changes back.

use serde::{Deserialize, Serialize};

/// Most journals in one view.
pub const JOURNALS_SHOWN: usize = 1000;

/// How the owner of a journal stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JournalState {
    /// The owner is in contact with the primary, and commits its changes.
    Active,
    /// The owner is in contact with the primary, and has given up its leases because its commits make no progress.
    Stalled,
    /// The owner still has its session, but the primary does not hear it.
    Away,
    /// The owner's session has ended.
    Ended,
    /// Only the primary knows the state, and it has not answered.
    #[default]
    #[serde(other)]
    Unknown,
}

impl JournalState {
    pub fn word(self) -> &'static str {
        match self {
            JournalState::Active => "active",
            JournalState::Stalled => "stalled",
            JournalState::Away => "away",
            JournalState::Ended => "ended",
            JournalState::Unknown => "unknown",
        }
    }

    /// Whether nobody commits the journal's changes, until its host returns or another one uploads them.
    pub fn is_lost(self) -> bool {
        matches!(self, JournalState::Away | JournalState::Ended)
    }
}

/// A client's journal. The figures are those of its last report, so a client that has died may have kept back more.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JournalView {
    pub id: String,
    /// The owner's session.
    pub session: String,
    pub host: String,
    pub mount: String,
    /// The directory on that host which `farshore staged upload --cache-dir` takes.
    pub cache_dir: String,
    pub state: JournalState,
    /// Changes that programs have completed and that are not committed, and the bytes of their data.
    pub changes: u64,
    pub bytes: u64,
    /// The age of the oldest of them; `null` if there is none.
    pub oldest_seconds: Option<f64>,
}

impl JournalView {
    /// Whether the owner is known to have committed everything.
    pub fn is_idle(&self) -> bool {
        self.state == JournalState::Active && self.changes == 0
    }

    /// `host:/mount`, or the host alone for a client that has no mount.
    pub fn client(&self) -> String {
        if self.mount.is_empty() { self.host.clone() } else { format!("{}:{}", self.host, self.mount) }
    }
}
