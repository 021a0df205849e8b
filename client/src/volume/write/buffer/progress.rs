//! Tracks the progress of written data: when the bucket last accepted part of a block or the cluster last answered a commit, and
//! why the last upload failed.

use crate::error::FsError;
use farshore_types::{ErrorKind, Locked};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Why a bucket takes no blocks.
#[derive(Clone, Debug)]
struct UploadFailure {
    reason: String,
    kind: UploadFailureKind,
}

/// How a writer responds to a failed upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UploadFailureKind {
    /// The writer waits until the bucket answers, or accepts the keys.
    Wait,
    /// The writer waits until the full bucket has space again.
    Full,
    /// Waiting does not help, because the request itself is wrong.
    Wrong,
}

#[derive(Debug)]
pub(crate) struct Progress {
    began: Instant,
    /// When something moved last, in milliseconds since `began`.
    moved_ms: AtomicU64,
    last_failure: Mutex<Option<UploadFailure>>,
}

impl Progress {
    pub fn new() -> Progress {
        Progress { began: Instant::now(), moved_ms: AtomicU64::new(0), last_failure: Mutex::default() }
    }

    fn last_failure(&self) -> MutexGuard<'_, Option<UploadFailure>> {
        self.last_failure.locked()
    }

    /// Records that the bucket took a block.
    pub fn uploaded(&self) {
        *self.last_failure() = None;
        self.moved();
    }

    /// Records that the cluster answered a commit, or that the bucket took a part of a block.
    pub fn moved(&self) {
        self.moved_ms.store(self.began.elapsed().as_millis() as u64, Ordering::Release);
    }

    /// Records that the bucket did not take a block.
    pub fn failed(&self, reason: String, kind: UploadFailureKind) {
        *self.last_failure() = Some(UploadFailure { reason, kind });
    }

    /// Time since anything moved.
    pub fn still_for(&self) -> Duration {
        self.began.elapsed().saturating_sub(Duration::from_millis(self.moved_ms.load(Ordering::Acquire)))
    }

    /// Time without progress, counted from `began` at the earliest.
    pub fn still_since(&self, began: Instant) -> Duration {
        self.still_for().min(began.elapsed())
    }

    /// Waits for `work` as long as anything moves. `None` if nothing has for `silence_max` (law 27).
    pub async fn during<T>(&self, silence_max: Duration, work: impl Future<Output = T>) -> Option<T> {
        let (began, mut work) = (Instant::now(), pin!(work));
        loop {
            let left = silence_max.saturating_sub(self.still_since(began));
            if let Ok(done) = tokio::time::timeout(left, &mut work).await {
                return Some(done);
            }
            if self.still_since(began) >= silence_max {
                return None;
            }
        }
    }

    /// Why the bucket takes no blocks; `None` if it took the last one.
    pub fn reason(&self) -> Option<String> {
        self.last_failure().as_ref().map(|failure| failure.reason.clone())
    }

    /// As [`Progress::reason`], but only if waiting does not help.
    pub fn refusal(&self) -> Option<String> {
        self.last_failure()
            .as_ref()
            .filter(|failure| failure.kind == UploadFailureKind::Wrong)
            .map(|failure| failure.reason.clone())
    }

    /// The error for a caller that has waited for as long as it may.
    pub fn given_up(&self, context: String) -> FsError {
        let is_full = self.last_failure().as_ref().is_some_and(|failure| failure.kind == UploadFailureKind::Full);
        FsError::refused(if is_full { ErrorKind::NoSpace } else { ErrorKind::Io }, context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_that_takes_a_block_is_well_again_and_an_answered_commit_says_nothing_about_it() {
        let progress = Progress::new();
        progress.failed("the URL is wrong".to_owned(), UploadFailureKind::Wrong);
        assert_eq!(progress.refusal().as_deref(), Some("the URL is wrong"));
        progress.failed("no answer".to_owned(), UploadFailureKind::Wait);
        progress.moved();
        assert_eq!((progress.reason().as_deref(), progress.refusal()), (Some("no answer"), None));
        progress.uploaded();
        assert_eq!(progress.reason(), None);
    }

    // With one thread, a machine that stands still for a moment delays what moves and who looks at it alike.
    #[tokio::test]
    async fn law_27_who_waits_gives_up_after_a_silence_however_long_it_takes() {
        const SILENCE: Duration = Duration::from_millis(100);
        let progress = Progress::new();
        tokio::time::sleep(2 * SILENCE).await;
        let slow = async {
            for _ in 0..20 {
                tokio::time::sleep(SILENCE / 10).await;
                progress.moved();
            }
        };
        assert_eq!(progress.during(SILENCE, slow).await, Some(()));
        assert_eq!(progress.during(SILENCE, std::future::pending::<()>()).await, None);
        assert_eq!(progress.during(Duration::ZERO, std::future::ready(())).await, Some(()), "what is there is taken");
    }

    #[test]
    fn who_waits_no_longer_learns_that_the_bucket_is_full() {
        let progress = Progress::new();
        progress.failed("no room".to_owned(), UploadFailureKind::Full);
        assert_eq!((progress.refusal(), progress.given_up("write".to_owned()).errno()), (None, libc::ENOSPC));
        progress.failed("no answer".to_owned(), UploadFailureKind::Wait);
        assert_eq!(progress.given_up("write".to_owned()).errno(), libc::EIO);
    }
}
