//! Advisory locks on files, and the rules by which they are granted (law 33, decision 0110).
//!
//! [`LockTable`] has the locks of one file. Apply keeps one for each locked file. A client keeps one with its own locks, which is the
//! only one if its locks are local. The order of fields and variants is part of the persisted and wire formats: append, never reorder.

use crate::{ErrorKind, SessionId};
use serde::{Deserialize, Serialize};

/// Most locks that are held on one file, inclusive. Adjacent ranges of one owner and mode count as one.
pub const MAX_FILE_LOCKS: usize = 1024;
/// Most requests in the queue of one file, inclusive. A further request waits without a place, and gets one when there is room.
pub const MAX_LOCK_WAITERS: usize = 256;
/// The last byte of a lock that reaches to the end of the file, however long that grows.
pub const LOCK_TO_END: u64 = i64::MAX as u64;

/// Locks of different families never conflict, as on Linux.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockFamily {
    /// The locks of flock(2), which cover the whole file.
    Flock,
    /// The locks of fcntl(2) on ranges of bytes: POSIX locks and OFD locks.
    Record,
}

/// Whether others may hold a lock on the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockMode {
    Shared,
    Exclusive,
}

/// A lock that is held or asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileLock {
    pub family: LockFamily,
    /// Names a process or an open file within its session. The locks of one owner never conflict with each other.
    pub owner: u64,
    /// The process that asked, on the client's machine; 0 if it is not known.
    pub pid: u32,
    pub mode: LockMode,
    /// The first and the last byte, both inclusive.
    pub start: u64,
    pub end: u64,
}

impl FileLock {
    /// An exclusive lock on the whole file.
    pub fn whole(family: LockFamily, owner: u64) -> FileLock {
        FileLock { family, owner, pid: 0, mode: LockMode::Exclusive, start: 0, end: LOCK_TO_END }
    }

    /// The lock as other clients see it. Its owner and its process mean nothing on another machine.
    pub fn anonymous(self) -> FileLock {
        FileLock { owner: 0, pid: 0, ..self }
    }

    /// Whether both are of one family and have a byte in common.
    pub fn overlaps(&self, other: &FileLock) -> bool {
        self.family == other.family && self.start <= other.end && other.start <= self.end
    }

    fn is_valid(&self) -> bool {
        let is_whole = (self.start, self.end) == (0, LOCK_TO_END);
        self.start <= self.end && self.end <= LOCK_TO_END && (is_whole || self.family == LockFamily::Record)
    }
}

/// What [`crate::Op::Lock`] does with its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockAction {
    /// Takes the lock if it is free.
    Try,
    /// Takes the lock if it is free, and else keeps a place in the queue. The client repeats the request to take the lock.
    Wait,
    /// Gives up the place in the queue.
    Cancel,
    /// Releases what the owner holds in the range, in either mode.
    Unlock,
    /// Only asks which held lock is in the way.
    Test,
}

/// A lock with its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionLock {
    pub session: SessionId,
    pub lock: FileLock,
}

impl SessionLock {
    fn has_owner_of(&self, other: &SessionLock) -> bool {
        (self.session, self.lock.family, self.lock.owner) == (other.session, other.lock.family, other.lock.owner)
    }

    fn conflicts_with(&self, other: &SessionLock) -> bool {
        let is_exclusive = self.lock.mode == LockMode::Exclusive || other.lock.mode == LockMode::Exclusive;
        is_exclusive && self.lock.overlaps(&other.lock) && !self.has_owner_of(other)
    }
}

/// The locks of one file, and the requests that wait for them.
///
/// Requests that wait are served in order: none passes an earlier one with which it conflicts. There are two exceptions, which yield
/// only to a request whose turn has come. One is a request that does not wait. The other is a request of a session that holds a lock on
/// the file, because the earlier request may be waiting for that very session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockTable {
    pub held: Vec<SessionLock>,
    /// The oldest first.
    pub waiting: Vec<SessionLock>,
}

impl LockTable {
    pub fn is_empty(&self) -> bool {
        self.held.is_empty() && self.waiting.is_empty()
    }

    /// Whether the session holds a lock or waits for one.
    pub fn involves(&self, session: SessionId) -> bool {
        self.held.iter().chain(&self.waiting).any(|it| it.session == session)
    }

    /// Carries out a request. Returns what is in its way; if nothing is, it is done. After an error the table is unchanged.
    pub fn apply(&mut self, request: SessionLock, action: LockAction) -> Result<Vec<SessionLock>, ErrorKind> {
        if !request.lock.is_valid() {
            return Err(ErrorKind::InvalidArgument);
        }
        match action {
            LockAction::Try | LockAction::Wait => return self.take(request, action == LockAction::Wait),
            LockAction::Test => return Ok(self.holders_against(&request).collect()),
            LockAction::Cancel => self.waiting.retain(|waiter| *waiter != request),
            LockAction::Unlock => self.replace_held(self.held_without(&request))?,
        }
        Ok(Vec::new())
    }

    /// Removes all that a session holds or waits for.
    pub fn remove_session(&mut self, session: SessionId) {
        self.held.retain(|it| it.session != session);
        self.waiting.retain(|it| it.session != session);
    }

    /// The waiting requests whose turn has come: each is granted when it is repeated.
    pub fn ready(&self) -> Vec<SessionLock> {
        self.waiting.iter().zip(self.turns()).filter(|(_, is_ready)| *is_ready).map(|(waiter, _)| *waiter).collect()
    }

    fn take(&mut self, request: SessionLock, waits: bool) -> Result<Vec<SessionLock>, ErrorKind> {
        let mut against: Vec<SessionLock> = self.holders_against(&request).collect();
        let place = self.waiting.iter().position(|waiter| waits && *waiter == request);
        let turns = self.turns();
        against.extend(self.waiters_against(&request, waits, &turns[..place.unwrap_or(turns.len())]));
        if against.is_empty() {
            self.replace_held(self.held_with(request))?;
            self.waiting.retain(|waiter| !waits || *waiter != request);
            return Ok(against);
        }
        if request.lock.family == LockFamily::Flock {
            // As on Linux, a conversion that fails gives up the old lock. Otherwise two readers that both convert would deadlock.
            self.held.retain(|held| !held.has_owner_of(&request));
        }
        if waits && place.is_none() && self.waiting.len() < MAX_LOCK_WAITERS {
            self.waiting.push(request);
        }
        Ok(against)
    }

    /// The held locks that conflict with a request.
    pub fn holders_against<'a>(&'a self, request: &'a SessionLock) -> impl Iterator<Item = SessionLock> + 'a {
        self.held.iter().copied().filter(move |held| held.conflicts_with(request))
    }

    /// The waiters to which a request yields. `turns` says of each waiter before it whether its turn has come.
    fn waiters_against(&self, request: &SessionLock, waits: bool, turns: &[bool]) -> Vec<SessionLock> {
        let queues = waits && !self.held.iter().any(|held| held.session == request.session);
        let earlier = self.waiting.iter().zip(turns);
        earlier.filter(|(waiter, is_ready)| (queues || **is_ready) && waiter.conflicts_with(request)).map(|(it, _)| *it).collect()
    }

    /// For each waiter, whether its turn has come.
    fn turns(&self) -> Vec<bool> {
        let mut turns = Vec::with_capacity(self.waiting.len());
        for waiter in &self.waiting {
            let is_ready = self.holders_against(waiter).next().is_none() && self.waiters_against(waiter, true, &turns).is_empty();
            turns.push(is_ready);
        }
        turns
    }

    /// The held locks, after the request's range is cut out of those of its owner.
    fn held_without(&self, request: &SessionLock) -> Vec<SessionLock> {
        let FileLock { start, end, .. } = request.lock;
        let mut rest = Vec::with_capacity(self.held.len() + 2);
        for &held in &self.held {
            if !held.has_owner_of(request) || !held.lock.overlaps(&request.lock) {
                rest.push(held);
                continue;
            }
            if held.lock.start < start {
                rest.push(SessionLock { lock: FileLock { end: start - 1, ..held.lock }, ..held });
            }
            if held.lock.end > end {
                rest.push(SessionLock { lock: FileLock { start: end + 1, ..held.lock }, ..held });
            }
        }
        rest
    }

    /// The held locks with this one, which absorbs the adjacent ranges of its owner and mode.
    fn held_with(&self, mut new: SessionLock) -> Vec<SessionLock> {
        let mut all = self.held_without(&new);
        all.retain(|held| {
            let is_adjacent = held.lock.end + 1 == new.lock.start || new.lock.end + 1 == held.lock.start;
            let is_absorbed = is_adjacent && held.has_owner_of(&new) && held.lock.mode == new.lock.mode;
            if is_absorbed {
                (new.lock.start, new.lock.end) = (new.lock.start.min(held.lock.start), new.lock.end.max(held.lock.end));
            }
            !is_absorbed
        });
        all.push(new);
        all
    }

    fn replace_held(&mut self, held: Vec<SessionLock>) -> Result<(), ErrorKind> {
        if held.len() > MAX_FILE_LOCKS {
            return Err(ErrorKind::TooManyLocks);
        }
        self.held = held;
        Ok(())
    }
}
