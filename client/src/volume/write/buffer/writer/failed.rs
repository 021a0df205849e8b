//! What a writer does with buffered data whose commit has failed.

use super::{Attempt, Writer};
use crate::error::{FsError, OpError};
use crate::volume::write::buffer::CommitFailure;
use farshore_types::ErrorKind;

impl Writer {
    /// `serials` are those of the oldest slices in the buffer, which the commit had.
    pub(super) async fn failed(&self, serials: &[u64], error: OpError, context: String) -> Result<Attempt, FsError> {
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
        tracing::warn!(ino = %self.ino, slices = serials.len(), "the cluster refused written data, which is lost: {error}");
        self.forget_first(serials.len());
        self.lock().lost = Some(error.clone());
        // Staged data of a file that is gone becomes a conflict copy.
        if !error.is(ErrorKind::Stale) {
            self.unstage(serials, None).await;
        }
        Err(error)
    }
}
