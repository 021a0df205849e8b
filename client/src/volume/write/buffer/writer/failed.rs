//! What a writer does with buffered data whose commit has failed.

use super::{Attempt, Committed, Writer};
use crate::error::{FsError, OpError};
use crate::volume::write::buffer::CommitFailure;
use farshore_types::ErrorKind;

impl Writer {
    /// `serials` are those of the oldest slices in the buffer, which the commit had.
    pub(super) async fn failed(
        &self,
        serials: &[u64],
        error: OpError,
        context: String,
        inode: &dyn Committed,
    ) -> Result<Attempt, FsError> {
        let (failure, error) = (self.uploads.commit_failed(error), FsError::of_op(error, context));
        // Only an appender is denied for what it writes.
        let is_for_good = error.is(ErrorKind::Denied) && self.uploads.session.only_appends();
        match failure {
            CommitFailure::VoidIds => return Ok(Attempt::Again),
            CommitFailure::Unknown => return Err(error),
            CommitFailure::NotNow if !is_for_good => return Err(error),
            CommitFailure::NotNow | CommitFailure::Refused(_) => {}
        }
        // Keeping the data would only fill the buffer.
        self.check_refusal(&error)?;
        // A new file's first commit follows its creation without waiting, and is stale if that had no room.
        let is_gone = error.is(ErrorKind::Stale);
        let cause = if is_gone { inode.created().await.err() } else { None };
        let error = cause.filter(|cause| cause.is(ErrorKind::QuotaExceeded) || cause.is(ErrorKind::NoSpace)).unwrap_or(error);
        tracing::warn!(ino = %self.ino, slices = serials.len(), "the cluster refused written data, which is lost: {error}");
        self.forget_first(serials.len());
        self.lock().lost = Some(error.clone());
        // Staged data of a file that is gone becomes a conflict copy.
        if !is_gone {
            self.unstage(serials, None).await;
        }
        Err(error)
    }
}
