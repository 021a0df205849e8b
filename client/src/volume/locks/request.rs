//! Carries out one request about a lock, in a task of its own.
//!
//! The task always waits for the cluster's answer, also when its caller has given up. So this client knows which locks it holds: it
//! returns a lock that nobody waits for any more, and goes on with a release that has failed.

use super::held::Keeper;
use super::{LockAnswer, LockOutcome};
use crate::backoff;
use crate::error::{FsError, FsErrorKind};
use crate::invalidation::Invalidation;
use crate::session::{OpError, Session};
use crate::volume::cache_time;
use crate::volume::files::FileHandle;
use crate::volume::names::attributes::commit_in_background;
use crate::volume::names::entries::unexpected;
use crate::volume::observer::CacheObserver;
use crate::volume::table::{OpenInode, OpenInodes};
use farshore_types::{Access, ErrorKind, FileLock, LockAction, LockFamily, LockMode, LogIndex, Op, READERS_LOCK_SINCE, Reply};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// First and longest time after which a waiting request is repeated without a notice. Each repetition tells the leader that the lock is
/// needed, so that it ends the session of a silent holder (law 11). A release that has failed is repeated at the same pace.
const REPEAT_FIRST: Duration = Duration::from_secs(1);
const REPEAT_MAX: Duration = Duration::from_secs(4);

pub(super) struct LockRequest {
    pub session: Arc<Session>,
    pub open: Arc<OpenInodes>,
    pub caches: Arc<CacheObserver>,
    pub inode: Arc<OpenInode>,
    /// The handle through which the request came.
    pub handle: FileHandle,
    pub is_read_only: bool,
    /// Whether the client has chosen one region's cluster, which may be a mirror.
    pub reads_in_region: bool,
    pub _running: Arc<()>,
}

impl LockRequest {
    /// Takes or tests a lock. Sets `queued` when the request begins to wait for others.
    pub async fn take(
        self,
        lock: FileLock,
        action: LockAction,
        queued: watch::Sender<bool>,
        mut answer: oneshot::Sender<LockAnswer>,
    ) {
        let locks = &self.inode.locks;
        let mut repeats = 0;
        let _turn = loop {
            // The notice may arrive before the answer.
            let (ready, reconnected) = (locks.ready.notified(), self.open.locked.reconnected.notified());
            let turn = locks.turn.lock().await;
            if answer.is_closed() {
                break turn;
            }
            let before = locks.own().held_by(&lock);
            let result = self.attempt(lock, action, &before).await;
            if action == LockAction::Wait && matches!(result, Ok(LockOutcome::Locked(_))) {
                queued.send_replace(true);
                drop(turn);
                tokio::select! {
                    () = ready => {}
                    () = reconnected => {}
                    () = answer.closed() => {}
                    () = tokio::time::sleep(backoff::delay(REPEAT_FIRST, REPEAT_MAX, repeats)) => repeats = repeats.saturating_add(1),
                }
                continue;
            }
            let is_taken = action != LockAction::Test && matches!(result, Ok(LockOutcome::Done(_)));
            // Nothing would release a lock whose handle has ended meanwhile.
            let is_late = is_taken && self.handle.is_released();
            let result = if is_late { Err(FsError::new(FsErrorKind::BadHandle, self.context())) } else { result };
            if (answer.send(result).is_err() || is_late) && is_taken {
                self.undo(lock, &before).await;
            }
            if is_taken {
                return;
            }
            break turn;
        };
        let has_place = *queued.borrow();
        if has_place {
            self.insist(lock, LockAction::Cancel, &mut None).await;
        }
    }

    /// Commits the file's changes, and then releases the lock. After a failure the caller gets the error, and this goes on.
    /// `ends_handle`: the end of the handle asks for it, and not the owner.
    pub async fn release(self, lock: FileLock, ends_handle: bool, answer: oneshot::Sender<LockAnswer>) {
        let _turn = self.inode.locks.turn.lock().await;
        let (mut answer, mut failures) = (Some(answer), 0);
        // The kernel reports a close late. The owner may have locked through another handle since, and then relies on that lock.
        let through = self.inode.locks.own().handles.get(&(lock.family, lock.owner)).copied();
        if ends_handle && through != Some(self.handle.id()) {
            return tell(&mut answer, Ok(LockOutcome::Done(None)));
        }
        while let Err(error) = self.commit().await {
            tell(&mut answer, Err(error));
            if self.session.is_closed() {
                return;
            }
            tokio::time::sleep(backoff::delay(REPEAT_FIRST, REPEAT_MAX, failures)).await;
            failures = failures.saturating_add(1);
        }
        self.insist(lock, LockAction::Unlock, &mut answer).await;
    }

    async fn attempt(&self, lock: FileLock, action: LockAction, before: &[FileLock]) -> LockAnswer {
        let downgrades = lock.mode == LockMode::Shared && before.iter().any(|held| held.mode == LockMode::Exclusive);
        if downgrades && action != LockAction::Test {
            self.commit().await?;
        }
        self.claim_wal_index(lock, action).await?;
        if self.is_read_only {
            if lock.mode == LockMode::Exclusive && action != LockAction::Test {
                return Err(self.refusal("a read-only client takes only shared locks; take such a lock, or mount for writing"));
            }
            if self.is_local() {
                return self.hold_version(lock, action).await;
            }
            self.session.register().await.map_err(|error| FsError::of_op(error, self.context()))?;
        }
        self.attempt_in_session(lock, action).await
    }

    pub(super) async fn attempt_in_session(&self, lock: FileLock, action: LockAction) -> LockAnswer {
        loop {
            // The end of a session raises the generation first, and strands files after that.
            let generation = self.session.generation();
            self.inode.writer.check()?;
            if self.is_local() {
                return self.apply_here(lock, action);
            }
            self.inode.wait_created().await?;
            self.leave_journal().await?;
            match self.send(lock, action, generation).await {
                Err(error) if error.is(ErrorKind::SessionLost) => {}
                result => return result,
            }
        }
    }

    /// Repeats an unlock or a cancellation until the cluster has answered it, or the session has ended.
    async fn insist(&self, lock: FileLock, action: LockAction, answer: &mut Option<oneshot::Sender<LockAnswer>>) {
        let mut failures = 0;
        loop {
            let keeper = self.inode.locks.own().keeper;
            let result = match keeper {
                Keeper::Session(generation) => self.send(lock, action, generation).await,
                // A request can wait in the cluster while this client holds nothing.
                Keeper::Client if action == LockAction::Cancel && !self.is_local() => {
                    self.send(lock, action, self.session.generation()).await
                }
                Keeper::Client | Keeper::Lost => self.apply_here(lock, action),
            };
            let result = match result {
                Err(error) if error.is(ErrorKind::SessionLost) => self.apply_here(lock, action),
                result => result,
            };
            let is_final = |error: &FsError| error.is(ErrorKind::TooManyLocks) || error.is(ErrorKind::InvalidArgument);
            let is_over = result.as_ref().err().is_none_or(is_final) || self.session.is_closed();
            tell(answer, result);
            if is_over {
                return;
            }
            tokio::time::sleep(backoff::delay(REPEAT_FIRST, REPEAT_MAX, failures)).await;
            failures = failures.saturating_add(1);
        }
    }

    /// Gives back what `lock` has added to the locks that its owner held `before`.
    async fn undo(&self, lock: FileLock, before: &[FileLock]) {
        let mut start = lock.start;
        for held in before {
            if start < held.start {
                self.insist(FileLock { start, end: held.start - 1, ..lock }, LockAction::Unlock, &mut None).await;
            }
            if (held.mode, lock.mode) == (LockMode::Shared, LockMode::Exclusive) {
                // After a failure the owner keeps the stronger lock until it releases the range.
                let _ = self.attempt(*held, LockAction::Try, &[]).await;
            }
            start = held.end + 1;
        }
        if start <= lock.end {
            self.insist(FileLock { start, ..lock }, LockAction::Unlock, &mut None).await;
        }
    }

    /// Fails while changes are left that could be committed later. A later write or close reports changes that were refused.
    async fn commit(&self) -> Result<(), FsError> {
        let is_settled = || self.inode.is_clean() || self.inode.writer.is_stranded();
        if is_settled() || commit_in_background(&self.inode, &self.session).await || is_settled() {
            return self.leave_journal().await;
        }
        Err(FsError::io(format!("commit inode {} before its lock is released", self.inode.ino)))
    }

    /// Commits what write-back keeps. After the loss of an exclusive lock nothing is committed until a release, which must not wait for that.
    async fn leave_journal(&self) -> Result<(), FsError> {
        if self.open.locked.is_fenced() || self.inode.writer.is_stranded() { Ok(()) } else { self.inode.leave_journal().await }
    }

    /// Whether the request stays in this client. A file's local locks stay local when the volume's version is raised, until it has none.
    fn is_local(&self) -> bool {
        let may_lock = self.session.grant().access != Access::ReadOnly || self.session.knows(READERS_LOCK_SINCE);
        let own = self.inode.locks.own();
        own.keeper == Keeper::Client && (!own.table.is_empty() || self.reads_in_region || !may_lock)
    }

    pub(super) fn apply_here(&self, lock: FileLock, action: LockAction) -> LockAnswer {
        let shown = self.inode.locks.version();
        let (against, wakes) = self.open.locked.change(&self.inode, |own| {
            (own.apply(lock, action, self.handle.id()), own.table.is_empty() || !own.table.ready().is_empty())
        });
        if let Some(shown) = shown.filter(|_| self.inode.locks.version().is_none()) {
            self.leave_version(&shown);
        }
        if wakes {
            self.inode.locks.ready.notify_waiters();
        }
        let against = against.map_err(|kind| FsError::refused(kind, self.context()))?;
        Ok(against.map_or(LockOutcome::Done(None), LockOutcome::Locked))
    }

    /// Asks the cluster in the session of this generation, and records the answer. Fails with `SessionLost` if that session has ended.
    async fn send(&self, lock: FileLock, action: LockAction, generation: u64) -> LockAnswer {
        let failed = |error| FsError::of_op(error, self.context());
        let op = Op::Lock { ino: self.inode.ino, lock, action };

        let (outcome, recorded) = match self.session.call_in(op.into(), generation).await.map_err(failed)?.reply {
            Reply::Attr(attr) => {
                self.revalidate(attr.version);
                (LockOutcome::Done(Some(attr.version)), Some(LockAction::Try))
            }
            Reply::Done => (LockOutcome::Done(None), Some(action).filter(|action| *action == LockAction::Unlock)),
            // A conversion that fails gives up the old lock.
            Reply::Locked(other) if lock.family == LockFamily::Flock && action != LockAction::Test => {
                (LockOutcome::Locked(other), Some(LockAction::Unlock))
            }
            Reply::Locked(other) => (LockOutcome::Locked(other), None),
            other => return Err(unexpected(&other, self.context())),
        };
        let Some(recorded) = recorded else { return Ok(outcome) };
        self.open.locked.change(&self.inode, |own| {
            if self.session.generation() != generation || own.keeper == Keeper::Lost {
                return Err(failed(OpError::SessionLost));
            }
            own.keeper = Keeper::Session(generation);
            own.apply(lock, recorded, self.handle.id()).map(|_| outcome).map_err(|kind| FsError::refused(kind, self.context()))
        })
    }

    /// Drops what is cached of the file, unless it has the version at which the lock was taken.
    pub(super) fn revalidate(&self, version: LogIndex) {
        let ino = self.inode.ino;
        let cached = self.open.cache.content_attributes(ino, cache_time(&self.session, ino));
        if cached.is_none_or(|cached| cached.version < version) {
            self.open.cache.invalidated(&Invalidation::Inode(ino));
        }
    }

    /// The error for a lock that would not exclude. `why` also names the fix.
    pub(super) fn refusal(&self, why: &str) -> FsError {
        FsError::new(FsErrorKind::LockRefused, format!("{}: {why}", self.context()))
    }

    pub(super) fn context(&self) -> String {
        format!("lock on inode {}", self.inode.ino)
    }
}

/// Gives the caller the first result, if it still waits.
fn tell(answer: &mut Option<oneshot::Sender<LockAnswer>>, result: LockAnswer) {
    if let Some(answer) = answer.take() {
        let _ = answer.send(result);
    }
}
