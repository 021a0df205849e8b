//! Locks on files (law 33). They are shared state, so they survive a change of the leader and a switchover, and end with their session.
//!
//! A lock is granted only in the answer to a request for it. When the turn of a waiting request has come, apply notifies its session,
//! which repeats the request. So a client that gives up its wait never has to ask whether it has got the lock meanwhile.

use super::{Apply, Fail};
use crate::change::Event;
use crate::inode::take_content;
use crate::key;
use crate::kv::StorageError;
use crate::locks::files_of;
use crate::row::encode;
use crate::txn::SharedRead;
use farshore_types::{ErrorKind, FileLock, Ino, LockAction, LockTable, Reply, SessionId, SessionLock};
use std::collections::BTreeSet;

/// Most files on which one session holds or awaits locks, inclusive. It bounds the work at the session's end.
pub const MAX_LOCKED_FILES: u32 = 4096;

impl Apply<'_> {
    pub(super) fn lock(&mut self, session: SessionId, ino: Ino, lock: FileLock, action: LockAction) -> Result<Reply, Fail> {
        // A session can always give up a lock, even if the file is gone.
        let mut attr = None;
        if !matches!(action, LockAction::Unlock | LockAction::Cancel) {
            let mut inode = self.inode(ino)?;
            attr = Some(inode.attr(ino));
            take_content(&mut inode)?;
        }
        let before: LockTable = self.txn.row(&key::locks(ino))?.unwrap_or_default();
        let mut table = before.clone();
        let against = table.apply(SessionLock { session, lock }, action)?;
        if table.involves(session) != before.involves(session) {
            if table.involves(session) && self.txn.row::<u32>(&key::locked_files(session))? >= Some(MAX_LOCKED_FILES) {
                return Err(ErrorKind::TooManyLocks.into());
            }
            self.list_locked_file(session, ino, table.involves(session))?;
        }
        self.put_locks(ino, &before, &table)?;
        let others: BTreeSet<SessionId> = against.iter().map(|it| it.session).filter(|it| *it != session).collect();
        others.into_iter().for_each(|holder| self.event(Event::LockContended { holder }));
        Ok(match (against.first(), attr) {
            (Some(own), _) if own.session == session => Reply::Locked(own.lock),
            (Some(other), _) => Reply::Locked(other.lock.anonymous()),
            (None, Some(attr)) if action != LockAction::Test => Reply::Attr(attr),
            (None, _) => Reply::Done,
        })
    }

    /// Adds a file to those of a session, or removes it.
    fn list_locked_file(&mut self, session: SessionId, ino: Ino, is_listed: bool) -> Result<(), StorageError> {
        let (of_count, of_file) = (key::locked_files(session), key::locked_file(session, ino));
        let count: u32 = self.txn.row(&of_count)?.unwrap_or_default();
        if is_listed {
            self.txn.put(&of_file, encode(&()))?;
        } else {
            self.txn.delete(&of_file)?;
        }
        let count = if is_listed { count + 1 } else { count.saturating_sub(1) };
        if count == 0 { self.txn.delete(&of_count) } else { self.txn.put(&of_count, encode(&count)) }
    }

    /// Gives a file that changes its zone these locks, also beyond [`MAX_LOCKED_FILES`].
    pub(super) fn replace_locks(&mut self, ino: Ino, table: &LockTable) -> Result<(), StorageError> {
        let before: LockTable = self.txn.row(&key::locks(ino))?.unwrap_or_default();
        for (locks, is_listed) in [(&before, false), (table, true)] {
            let sessions = BTreeSet::from_iter(locks.held.iter().chain(&locks.waiting).map(|lock| lock.session));
            sessions.into_iter().try_for_each(|session| self.list_locked_file(session, ino, is_listed))?;
        }
        self.put_locks(ino, &before, table)
    }

    /// Stores a file's locks, and notifies the sessions whose turn has come.
    fn put_locks(&mut self, ino: Ino, before: &LockTable, table: &LockTable) -> Result<(), StorageError> {
        if table == before {
            return Ok(());
        }
        let notified = before.ready();
        let waiters: BTreeSet<SessionId> =
            table.ready().iter().filter(|it| !notified.contains(it)).map(|it| it.session).collect();
        waiters.into_iter().for_each(|waiter| self.event(Event::LockReady { waiter, ino }));
        if table.is_empty() { self.txn.delete(&key::locks(ino)) } else { self.txn.put(&key::locks(ino), encode(table)) }
    }

    /// Releases the locks of a session that ends, and its places in queues.
    pub(super) fn release_locks(&mut self, session: SessionId) -> Result<(), StorageError> {
        for ino in files_of(&self.txn, session, usize::MAX)? {
            let before: LockTable = self.txn.row(&key::locks(ino))?.unwrap_or_default();
            let mut table = before.clone();
            table.remove_session(session);
            self.put_locks(ino, &before, &table)?;
        }
        self.delete_all(key::locked_files(session))
    }
}
