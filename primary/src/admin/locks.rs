//! Adds to a list of sessions the locks that each holds or waits for.

use farshore_meta::kv::{KvRead, StorageError};
use farshore_meta::{locked_files, locks_of, path_of};
use farshore_types::name::text;
use farshore_types::{FileLock, Ino, LOCK_TO_END, LockFamily, LockMode, SessionId};
use farshore_wire::view::{LockView, SessionView};

/// Most locks that are listed of one session, and of all together.
const OF_SESSION_MAX: usize = 100;
const LISTED_MAX: usize = 2000;
/// A longer path is not shown, so that the answer fits into a message.
const PATH_BYTES_MAX: usize = 1024;

pub(super) fn add_locks(kv: &dyn KvRead, sessions: &mut [SessionView]) -> Result<(), StorageError> {
    let mut left = LISTED_MAX;
    for listed in sessions {
        let Some(session) = SessionId::parse(&listed.id) else { continue };
        let limit = left.min(OF_SESSION_MAX);
        for ino in locked_files(kv, session, limit + 1)? {
            let path = path_of(kv, ino)?.map(|path| text(&path)).filter(|path| path.len() <= PATH_BYTES_MAX);
            let table = locks_of(kv, ino)?;
            let held = table.held.iter().map(|held| (held, None));
            let own = held.chain(table.waiting.iter().zip((1..).map(Some))).filter(|(it, _)| it.session == session);
            let room = limit + 1 - listed.locks.len();
            listed.locks.extend(own.take(room).map(|(it, place)| view(ino, path.clone(), it.lock, place)));
        }
        listed.more_locks = listed.locks.len() > limit;
        listed.locks.truncate(limit);
        left -= listed.locks.len();
    }
    Ok(())
}

fn view(ino: Ino, path: Option<String>, lock: FileLock, waiting: Option<u32>) -> LockView {
    let kind = match lock.family {
        LockFamily::Flock => "flock",
        LockFamily::Record => "fcntl",
    };
    let (exclusive, end) = (lock.mode == LockMode::Exclusive, Some(lock.end).filter(|end| *end < LOCK_TO_END));
    LockView { inode: ino.number(), path, kind: kind.to_owned(), exclusive, start: lock.start, end, pid: lock.pid, waiting }
}
