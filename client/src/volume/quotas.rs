//! Asks what the quotas mean for an inode, and refuses a write that is known not to fit (decision 0124).
//!
//! The cluster alone enforces quotas, when data is committed. This module only lets a program hear of it earlier, so that the data which
//! it wrote before still fits. Without an answer the write goes on. On a volume without quotas no write waits for it.

use super::Volume;
use crate::error::FsError;
use farshore_macros::boxed;
use farshore_types::quota::{SPACE_UNIT, UsageView};
use farshore_types::{ErrorKind, Ino, Locked, Query, QueryReply};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long an answer about a file is used.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// How long a write waits for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How long the client does not ask again after it has heard of no quota, or got no answer.
const QUIET_FOR: Duration = Duration::from_secs(10);
/// Most files whose answers are kept. At this bound all are forgotten.
const FILES_MAX: usize = 4096;

/// What the client knows about the quotas.
#[derive(Default)]
pub(super) struct KnownQuotas(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    has_quotas: bool,
    quiet_until: Option<Instant>,
    /// The greatest length of each file, and until when that is believed.
    files: HashMap<Ino, (u64, Instant)>,
}

#[doc(hidden)]
impl Volume {
    /// The totals of a directory, and the limits that apply to an inode. Data that is not committed yet is not included.
    #[boxed]
    pub async fn usage(&self, ino: Ino) -> Result<UsageView, FsError> {
        match self.ask(Query::Usage { ino }, || format!("usage of {ino}")).await? {
            QueryReply::Usage(view) => {
                self.quotas.0.locked().has_quotas = view.has_quotas;
                Ok(view)
            }
            other => Err(FsError::io(format!("usage of {ino}: unexpected answer {other:?}"))),
        }
    }

    /// Whether a write that ends here may go on without a question. Must be called in a runtime.
    pub(super) fn has_known_room(&self, ino: Ino, end: u64) -> bool {
        // A file has its first unit from its creation on.
        if end <= SPACE_UNIT {
            return true;
        }
        let (mut known, now) = (self.quotas.0.locked(), Instant::now());
        if known.has_quotas {
            let fits = known.files.get(&ino).is_some_and(|(length, until)| end <= *length && now < *until);
            drop(known);
            return fits || self.has_reserved(ino, end);
        }
        if known.quiet_until.is_none_or(|until| until <= now) {
            known.quiet_until = Some(now + QUIET_FOR);
            let (session, shared) = (self.session.clone(), self.quotas.0.clone());
            tokio::spawn(async move {
                let answer = timeout(ANSWER_WITHIN, session.query(Query::Usage { ino: Ino::ROOT })).await;
                if let Ok(Ok(QueryReply::Usage(view))) = answer {
                    shared.locked().has_quotas = view.has_quotas;
                }
            });
        }
        true
    }

    /// Fails if a quota has no room for a file of this length.
    pub(super) async fn check_room(&self, ino: Ino, end: u64) -> Result<(), FsError> {
        if self.has_known_room(ino, end) {
            return Ok(());
        }
        let ask = async {
            // The cluster may not have a leased file yet, and its answer must count what is kept back.
            if self.kept_attr(ino).is_some() {
                self.wait_for_kept().await?;
            }
            self.usage(ino).await
        };
        // The future of every write would otherwise contain this large one.
        let answer = Box::pin(timeout(ANSWER_WITHIN, ask)).await;
        let (length, kind) = {
            let (mut known, now) = (self.quotas.0.locked(), Instant::now());
            let Ok(answer) = answer else {
                (known.has_quotas, known.quiet_until) = (false, Some(now + QUIET_FOR));
                return Ok(());
            };
            let (length, kind) = answer.ok().and_then(|view| view.max_length).unwrap_or((u64::MAX, ErrorKind::QuotaExceeded));
            if known.files.len() >= FILES_MAX {
                known.files.clear();
            }
            known.files.insert(ino, (length, now + FRESH_FOR));
            (length, kind)
        };
        if end <= length {
            return Ok(());
        }
        self.session.refused_length(ino).await;
        Err(FsError::refused(kind, format!("write to {ino} beyond {length} bytes")))
    }
}
