//! Keeps and logs what the cluster says about quotas that lack room. A program only gets an errno value.

use super::zones::Router;
use super::{Common, Session};
use crate::error::FsError;
use farshore_types::name::printable;
use farshore_types::quota::QuotaTarget;
use farshore_types::zone::ZoneId;
use farshore_types::{ErrorKind, Ino, Locked, Query, QueryReply};
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The same reason is logged at most this often.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// Most reasons, and most files, that are remembered. At this bound all are forgotten.
const REMEMBERED_MAX: usize = 4096;
/// A refusal waits so long for the path of its quota.
const PATH_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct QuotaReasons {
    /// Why each file cannot grow beyond its greatest length.
    files: HashMap<Ino, String>,
    /// When each reason was logged, and in which words.
    logged: HashMap<String, (Instant, String)>,
    last: Option<String>,
    pub router: Weak<Router>,
}

impl QuotaReasons {
    pub fn limits(&mut self, file: Ino, reason: &str) {
        if self.files.len() >= REMEMBERED_MAX {
            self.files.clear();
        }
        self.files.insert(file, reason.to_owned());
    }

    fn log(&mut self, reason: String, words: String) {
        tracing::warn!("a change was refused, because {words}");
        self.logged.insert(reason, (Instant::now(), words.clone()));
        self.last = Some(words);
    }
}

/// The directory that a reason names only by its number, and the offset after that number. No zone knows a path that leads through others.
fn without_path(reason: &str) -> Option<(Ino, usize)> {
    let (_, rest) = reason.split_once("the quota of directory ")?;
    let (number, rest) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit())?);
    (!rest.starts_with(" (")).then_some((Ino(number.parse().ok()?), reason.len() - rest.len()))
}

impl Common {
    /// Records a refusal. If its reason lacks a path, the returned future asks the zones for that, and should end before the caller is told.
    pub(super) fn quota_refused(self: &Arc<Self>, reason: &str) -> Option<BoxFuture<'static, ()>> {
        let may_ask = self.zone_count() > 1 && !self.grant.locked().is_confined();
        let (reason, reasons) = (printable(reason), &mut *self.quotas.locked());
        if let Some((_, words)) = reasons.logged.get(&reason).filter(|(at, _)| at.elapsed() < LOG_EVERY) {
            reasons.last = Some(words.clone());
            return None;
        }
        if reasons.logged.len() >= REMEMBERED_MAX {
            reasons.logged.clear();
        }
        let Some(((ino, offset), router)) = without_path(&reason).filter(|_| may_ask).zip(reasons.router.upgrade()) else {
            reasons.log(reason.clone(), reason);
            return None;
        };
        reasons.logged.insert(reason.clone(), (Instant::now(), reason.clone()));
        reasons.last = Some(reason.clone());
        let session =
            Session { zone: ZoneId::FIRST, router, common: self.clone(), call_timeout: PATH_WITHIN, calls: Arc::default() };
        Some(Box::pin(async move {
            let mut words = reason.clone();
            if let Ok(Ok(QueryReply::Path(Some(path)))) =
                tokio::time::timeout(PATH_WITHIN, session.query(Query::PathOf { ino })).await
            {
                words.insert_str(offset, &format!(" ({})", printable(&path)));
            }
            session.common.quotas.locked().log(reason, words);
        }))
    }
}

impl Session {
    /// A quota's refusal recalls the room that mounts with write-back have reserved. They get these pauses to give it back.
    #[doc(hidden)]
    pub const RECALL_PAUSES: [Duration; 3] = [Duration::from_millis(100), Duration::from_millis(500), Duration::from_secs(2)];

    /// Records that the client itself has refused a write beyond a file's greatest length.
    pub(crate) async fn refused_length(&self, file: Ino) {
        let reason = self.common.quotas.locked().files.remove(&file);
        if let Some(naming) = reason.and_then(|reason| self.common.quota_refused(&reason)) {
            naming.await;
        }
    }

    /// What the cluster has said about the quota that has caused an error. The nodes of an earlier release say nothing.
    #[doc(hidden)]
    pub fn quota_refusal(&self, error: &FsError) -> Option<String> {
        // The volume's quota gives the same error as a full disk. Nodes name a quota only in words.
        let is_of_volume =
            |reason: &str| error.is(ErrorKind::NoSpace) && reason.contains(&format!("quota of {}", QuotaTarget::Volume));
        self.common.quotas.locked().last.clone().filter(|reason| error.is(ErrorKind::QuotaExceeded) || is_of_volume(reason))
    }
}
