//! Reads the locks of files (law 33).

use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::row::key_id;
use crate::txn::SharedRead;
use farshore_types::{FileLock, Ino, LockTable, SessionId, SessionLock};

/// The locks that are held on a file, and the requests that wait for them.
pub fn locks_of(kv: &dyn KvRead, ino: Ino) -> Result<LockTable, StorageError> {
    Ok(kv.row(&key::locks(ino))?.unwrap_or_default())
}

/// The held locks that conflict with one of a client that has no session.
pub fn held_against(kv: &dyn KvRead, ino: Ino, lock: FileLock) -> Result<Vec<SessionLock>, StorageError> {
    Ok(locks_of(kv, ino)?.holders_against(&SessionLock { session: SessionId::default(), lock }).collect())
}

/// The files on which a session holds a lock or waits for one, in order of numbers, at most `limit`.
pub fn locked_files(kv: &dyn KvRead, session: SessionId, limit: usize) -> Result<Vec<Ino>, StorageError> {
    files_of(&kv, session, limit)
}

pub(crate) fn files_of(shared: &impl SharedRead, session: SessionId, limit: usize) -> Result<Vec<Ino>, StorageError> {
    let count = key::locked_files(session);
    let rows = shared.rows(&key::locked_file(session, Ino(0)), &count.end())?;
    rows.take(limit).map(|row| Ok(Ino(key_id(row?.0, count.len())?))).collect()
}
