//! Says in the log why a client with write-back commits changes before their calls return.

use crate::session::Session;
use farshore_types::name::printable;
use farshore_types::{Ino, Locked, Query, QueryReply};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// How often one reason is given at most.
const SAY_EVERY: Duration = Duration::from_secs(600);

/// Why an inode has no lease that the client can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unleased {
    /// A quota that applies to it has no room to reserve.
    Quota,
    /// It has an ACL, capabilities or flags.
    Protected,
    /// It is a directory with too many names.
    Large,
    /// One of its quotas needs a journal with a smaller reservation.
    NeedsNextJournal,
    /// Another client uses it, or the answer is missing.
    Passing,
}

/// When each reason was last given.
#[derive(Default)]
pub(super) struct Explanations(Mutex<BTreeMap<Unleased, Instant>>);

impl Explanations {
    pub async fn give(&self, session: &Session, ino: Ino, reason: Unleased) {
        let why = match reason {
            Unleased::Quota => "a quota there has less than 8 MiB or 128 inodes left; see `farshore quota list`",
            Unleased::Protected => "it has an ACL, capabilities or a flag of chattr",
            Unleased::Large => "the directory has too many entries",
            Unleased::NeedsNextJournal | Unleased::Passing => return,
        };
        {
            let mut given = self.0.locked();
            if given.get(&reason).is_some_and(|at| at.elapsed() < SAY_EVERY) {
                return;
            }
            given.insert(reason, Instant::now());
        }
        let path = match session.query(Query::PathOf { ino }).await {
            Ok(QueryReply::Path(Some(path))) => printable(&path),
            _ => format!("inode {ino}"),
        };
        tracing::warn!("changes of {path} are written through, and not kept back, because {why}");
    }
}
