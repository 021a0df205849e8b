//! Commits old changes, slices that cannot grow any more, and everything when the write buffer is full.
//!
//! An inode whose commit waits for a bucket or the cluster does not hold up the others.

use super::buffer::{FlushScope, Uploads};
use crate::error::FsError;
use crate::session::Session;
use crate::volume::Volume;
use crate::volume::names::attributes::{self, DIRTY_ATTRIBUTES_MAX, commit};
use crate::volume::table::{OpenInode, OpenInodes};
use farshore_macros::boxed;
use farshore_types::Ino;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Written data waits at most about this long for its commit.
const DIRTY_MAX: Duration = Duration::from_secs(5);
/// Interval between checks for old changes.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Inodes flushed at once.
const PARALLEL_MAX: usize = 256;

/// Runs until `stop` is true.
pub(in crate::volume) async fn run(
    open: Arc<OpenInodes>,
    uploads: Arc<Uploads>,
    session: Arc<Session>,
    mut stop: watch::Receiver<bool>,
) {
    let mut flushes: JoinSet<(Ino, bool)> = JoinSet::new();
    let mut flushing = HashSet::new();
    let mut tick = tokio::time::interval(CHECK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            _ = uploads.pressure.work.notified() => {}
            _ = tick.tick() => {}
            Some(done) = flushes.join_next() => {
                let (mut next, mut any_done) = (Some(done), false);
                while let Some(done) = next {
                    let (ino, is_done) = done.expect("a flush does not panic, and nobody aborts it");
                    flushing.remove(&ino);
                    any_done |= is_done;
                    next = flushes.try_join_next();
                }
                // The next tick retries the flushes that failed.
                if !any_done {
                    continue;
                }
            }
        }
        for (inode, history) in open.take_committed() {
            // An open of the same inode may wait for the cluster, and must not hold up the others.
            let (open, session) = (open.clone(), session.clone());
            tokio::spawn(async move { end_use(&open, &session, &inode, history).await });
        }
        let full = uploads.pressure.take_full();
        for inode in open.dirty() {
            if flushes.len() < PARALLEL_MAX
                && let Some(due) = due(&inode, full)
                && flushing.insert(inode.ino)
            {
                flushes.spawn(flush(inode, due, session.clone()));
            }
        }
    }
}

/// The changes to an inode that are due for a commit.
enum Due {
    Data(FlushScope),
    /// Dirty attributes, and with them all data.
    Attributes,
}

fn due(inode: &OpenInode, full: bool) -> Option<Due> {
    if inode.dirty_attributes_for().is_some_and(|age| age >= DIRTY_ATTRIBUTES_MAX) {
        return Some(Due::Attributes);
    }
    if full || inode.writer.dirty_for().is_some_and(|age| age >= DIRTY_MAX) {
        return Some(Due::Data(FlushScope::All));
    }
    inode.writer.has_sealed().then_some(Due::Data(FlushScope::Sealed))
}

/// Returns whether all went well.
async fn flush(inode: Arc<OpenInode>, due: Due, session: Arc<Session>) -> (Ino, bool) {
    let is_done = match due {
        Due::Data(scope) => inode.writer.flush_in_background(scope, inode.as_ref()).await,
        Due::Attributes => attributes::commit_in_background(&inode, &session).await,
    };
    (inode.ino, is_done)
}

/// Ends a handle's use of its inode. The end of the last one also tells the cluster.
pub(in crate::volume) async fn end_use(open: &OpenInodes, session: &Session, inode: &OpenInode, history: u64) {
    let guard = inode.opening.lock().await;
    let creation = inode.creation();
    session.closed(inode.ino, history);
    drop(guard);
    if open.leave(inode)
        && let Some(creation) = creation
    {
        creation.abandon();
    }
}

#[doc(hidden)]
impl Volume {
    /// Lets the close of a small file wait up to a second for further ones, as suits a bulk copy. Returns whether the volume packs files, and
    /// does nothing otherwise.
    pub fn favour_large_packs(&self) -> bool {
        let packs = self.session.packs();
        if packs {
            self.uploads.favour_large_packs();
        }
        packs
    }

    /// Commits everything. Gives up when progress stops; uncommitted data stays buffered.
    #[boxed]
    pub async fn commit_all(&self) -> Result<(), FsError> {
        let dirty = self.open.dirty();
        let all = async {
            let commits = futures::future::join_all(dirty.iter().map(|inode| commit(inode, &self.session))).await;
            commits.into_iter().collect::<Result<(), FsError>>().and(self.creations.wait_all().await)
        };
        let given_up = || Err(FsError::io("commit of all changes: the bucket or the cluster does not answer"));
        let flushed = self.while_moving(all).await.unwrap_or_else(given_up);
        self.commit_kept_while_moving().await.and(flushed)
    }

    /// Returns when written data has made no progress for `patience`.
    #[cfg(feature = "fuse")]
    pub(crate) async fn stalled(&self, patience: Duration) {
        self.uploads.progress.during(patience, std::future::pending::<()>()).await;
    }

    /// Returns when written data has stalled, or nothing has moved for as long.
    #[cfg(feature = "fuse")]
    pub(crate) async fn until_stalled(&self) {
        self.stall_monitor.until_stalled().await;
    }

    /// Stages all data that is not committed. That goes on if the caller drops the future.
    #[cfg(feature = "fuse")]
    pub(crate) async fn stage_uncommitted(&self) {
        let _ = tokio::spawn(self.stall_monitor.clone().stage_now()).await;
    }

    /// Runs one step of the shutdown. Returns `None` if written data stops making progress.
    pub(crate) async fn while_moving<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.stall_monitor.while_moving(work).await
    }
}
