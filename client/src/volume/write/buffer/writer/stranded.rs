//! A writer that a failover or a lost lock has stranded accepts no writes and commits nothing (laws 9, 33). It keeps its data until the data is staged.

use super::{Buffer, Writer};
use crate::error::FsError;
use farshore_types::ErrorKind;

impl Writer {
    pub fn strand(&self) {
        self.lock().is_stranded = true;
    }

    /// Protects what a stall has staged from the file's next writer.
    pub fn hold_staged(&self) {
        self.uploads.staging.hold(self.ino);
    }

    pub fn is_stranded(&self) -> bool {
        self.lock().is_stranded
    }

    /// Fails if the writer is stranded.
    pub fn check(&self) -> Result<(), FsError> {
        self.check_in(&self.lock())
    }

    pub(super) fn check_in(&self, buffer: &Buffer) -> Result<(), FsError> {
        if buffer.is_stranded {
            return Err(FsError::refused(
                ErrorKind::Stale,
                format!("inode {} was opened before a failover, or before a lock was lost", self.ino),
            ));
        }
        Ok(())
    }

    /// Fails if the data of a refused commit must be kept. After a failover the cluster refuses to create a file that only this client
    /// knew of, even if the session survives.
    pub(super) fn check_refusal(&self, error: &FsError) -> Result<(), FsError> {
        if error.is(ErrorKind::Stale) && self.uploads.session.failovers() != self.failovers {
            self.strand();
        }
        self.check()
    }

    /// Frees the buffer.
    pub async fn forget_stranded(&self) {
        let _guard = self.flushing.lock().await;
        let count = self.lock().pending.slices().count();
        self.forget_first(count);
    }
}
