//! Keeps a SQLite database in WAL mode to one client (law 33).
//!
//! The processes of such a database share an index by mapping the file `NAME-shm`, and a mapping is coherent only within one kernel. Each
//! of them holds a shared lock on one byte of that file. A client's first lock on that byte is therefore taken as an exclusive one, and
//! turned into a shared one afterwards. If anything is in its way, another client uses the database.

use super::LockOutcome;
use super::request::LockRequest;
use crate::error::FsError;
use farshore_types::{FileLock, LockAction, LockFamily, LockMode, Query, QueryReply};

/// The byte whose lock says that a process has the index open.
const IN_USE_BYTE: u64 = 128;
const INDEX_SUFFIX: &str = "-shm";

impl LockRequest {
    /// Fails if the request begins this client's use of an index that it cannot have for itself.
    pub(super) async fn claim_wal_index(&self, lock: FileLock, action: LockAction) -> Result<(), FsError> {
        let is_of_byte = (lock.family, lock.start, lock.end) == (LockFamily::Record, IN_USE_BYTE, IN_USE_BYTE);
        if !is_of_byte || self.inode.locks.own().table.held.iter().any(|held| held.lock.overlaps(&lock)) {
            return Ok(());
        }
        self.inode.wait_created().await?;
        let path = match self.ask(Query::PathOf { ino: self.inode.ino }).await? {
            QueryReply::Path(Some(path)) if path.ends_with(INDEX_SUFFIX) => path,
            _ => return Ok(()),
        };
        let action = if action == LockAction::Test { action } else { LockAction::Try };
        let exclusive = FileLock { mode: LockMode::Exclusive, ..lock };
        if self.is_read_only || matches!(self.attempt_in_session(exclusive, action).await?, LockOutcome::Locked(_)) {
            return Err(self.refusal(&format!(
                "{path:?} is the index of a SQLite database in WAL mode, which only one mount can use at a time, and only one that can write; \
                 use that mount, or `PRAGMA journal_mode = DELETE`"
            )));
        }
        Ok(())
    }
}
