//! Keeps and logs what the cluster says about quotas that lack room. A program only gets an errno value.

use super::Session;
use farshore_types::{Ino, Locked};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The same reason is logged at most this often.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// Most reasons, and most files, that are remembered. At this bound all are forgotten.
const REMEMBERED_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct QuotaReasons {
    /// Why each file cannot grow beyond its greatest length.
    files: HashMap<Ino, String>,
    logged: HashMap<String, Instant>,
    last: Option<String>,
}

impl QuotaReasons {
    pub fn limits(&mut self, file: Ino, reason: &str) {
        if self.files.len() >= REMEMBERED_MAX {
            self.files.clear();
        }
        self.files.insert(file, reason.to_owned());
    }

    pub fn refused(&mut self, reason: &str) {
        let reason = farshore_types::name::printable(reason);
        if self.logged.len() >= REMEMBERED_MAX {
            self.logged.clear();
        }
        if self.logged.get(&reason).is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            tracing::warn!("a change was refused, because {reason}");
            self.logged.insert(reason.clone(), Instant::now());
        }
        self.last = Some(reason);
    }
}

impl Session {
    /// Records that the client itself has refused a write beyond a file's greatest length.
    pub(crate) fn refused_length(&self, file: Ino) {
        let mut reasons = self.common.quotas.locked();
        if let Some(reason) = reasons.files.remove(&file) {
            reasons.refused(&reason);
        }
    }

    /// Why a quota has last refused a change of this client. The nodes of an earlier release do not say that.
    #[doc(hidden)]
    pub fn last_quota_refusal(&self) -> Option<String> {
        self.common.quotas.locked().last.clone()
    }
}
