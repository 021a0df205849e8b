//! The end of a mount: gets the dirty pages of mapped files out of the kernel, and keeps the first reason why data may be lost.
//!
//! syncfs(2) on a FUSE mount does not wait for the pages, and needs a path to the mount, which a lazy unmount has taken away. So the
//! mount invalidates each file that may be mapped. The kernel then writes each dirty page, waits for the answer, and drops the page.
//!
//! Before that, the mount begins to refuse opens, reads and write(2). So no page comes back into the kernel's cache: a program that
//! stores into a mapping afterwards gets SIGBUS, and no store that has succeeded is lost.

use super::connection::Connection;
use super::file::OpenFile;
use super::shared::Shared;
use crate::{FsError, FsErrorKind};
use farshore_types::{ErrorKind, Ino};
use fuser::{Errno, Notifier};
use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// Write-back is over when no page has arrived for this long. Linux before 6.16 does not wait for pages that its flusher has queued.
const QUIET_FOR: Duration = Duration::from_millis(100);
/// Write-back is given up when no page was taken for this long, and uploads do not move either.
const STILL_MAX: Duration = Duration::from_secs(10);

/// Why data that programs have written may be lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EndError {
    #[error("written data was discarded: {0}")]
    Discarded(FsError),
    #[error("changed pages of a mapped file are lost, because they could not be written: {0}")]
    PagesRefused(String),
    #[error("changed pages of mapped files may be lost, because the kernel did not write them back: {0}")]
    NotWrittenBack(String),
    #[error(
        "the connection to the kernel was aborted, as by `umount -f`, while files were open for reading and writing; what programs had stored into mappings of them is lost"
    )]
    Aborted,
}

/// How far the end of a mount has come.
#[derive(Debug, Default)]
pub(super) struct Ending {
    /// The value of `begun`, for the paths of reads and writes, which take no lock.
    has_begun: AtomicBool,
    begun: watch::Sender<bool>,
    /// Whether the kernel has sent its last request.
    pub disconnected: watch::Sender<bool>,
    /// Writes of cached pages that were answered, and those that wait for room in the write buffer.
    pages_answered: AtomicU64,
    pages_waiting: AtomicU64,
    is_written_back: AtomicBool,
    loss: OnceLock<EndError>,
}

impl Ending {
    fn begin(&self) {
        self.has_begun.store(true, Ordering::SeqCst);
        self.begun.send_replace(true);
    }

    /// Ends a mount that another process serves. The kernel keeps its pages, so nothing is lost.
    pub fn let_go(&self) {
        self.begin();
        self.disconnected.send_replace(true);
    }

    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::SeqCst)
    }

    pub fn is_disconnected(&self) -> bool {
        *self.disconnected.borrow()
    }

    pub fn loss(&self) -> Option<EndError> {
        self.loss.get().cloned()
    }

    fn lose(&self, error: EndError) {
        if self.loss.set(error.clone()).is_ok() {
            tracing::error!("{error}");
        }
    }

    /// Runs a read, unless the end begins first. A read that waits keeps its pages locked, and write-back would wait for them.
    pub async fn unless_begun<T>(&self, read: impl Future<Output = Result<T, Errno>>) -> Result<T, Errno> {
        let mut begun = self.begun.subscribe();
        tokio::select! {
            biased;
            done = read => done,
            _ = begun.wait_for(|begun| *begun) => Err(Errno::EIO),
        }
    }

    /// Counts a write of cached pages that was buffered at once.
    pub fn pages_taken(&self) {
        self.pages_answered.fetch_add(1, Ordering::SeqCst);
    }

    /// Runs a write of cached pages. Before the end, a program learns of its failure from msync(2) or close(2).
    pub async fn take_pages<T>(&self, write: impl Future<Output = Result<T, Errno>>) -> Result<T, Errno> {
        self.pages_waiting.fetch_add(1, Ordering::SeqCst);
        let done = write.await;
        if let Err(errno) = &done
            && self.has_begun()
        {
            self.lose(EndError::PagesRefused(io::Error::from_raw_os_error(i32::from(*errno)).to_string()));
        }
        self.pages_taken();
        self.pages_waiting.fetch_sub(1, Ordering::SeqCst);
        done
    }

    /// Keeps the error of a commit that no program hears of, if the cluster has refused the data. A writer reports that only once.
    /// Data that waits for an answer, or is from before a failover, stays buffered, and the volume's shutdown stages it.
    pub fn commit_failed(&self, error: &FsError) {
        if matches!(error.kind, FsErrorKind::Refused(kind) if !matches!(kind, ErrorKind::Io | ErrorKind::Stale)) {
            self.lose(EndError::Discarded(error.clone()));
        }
    }

    /// Called after the kernel's last request, with the files that it has not released. An ordinary unmount may drop the release
    /// of a closed file too, but then the kernel's file system is gone. Blocks for a moment if it is not.
    pub fn disconnect(&self, files: &[Arc<OpenFile>], connection: Option<&Connection>) {
        self.begin();
        self.disconnected.send_replace(true);
        let may_have_pages = files.iter().any(|file| file.is_mappable()) && !self.is_written_back.load(Ordering::SeqCst);
        if may_have_pages && connection.is_some_and(Connection::stays) {
            self.lose(EndError::Aborted);
        }
    }

    fn answered(&self) -> u64 {
        self.pages_answered.load(Ordering::SeqCst)
    }

    async fn quiet(&self) {
        loop {
            let before = self.answered();
            tokio::time::sleep(QUIET_FOR).await;
            if self.pages_waiting.load(Ordering::SeqCst) == 0 && self.answered() == before {
                return;
            }
        }
    }
}

impl Shared {
    /// Begins the end, and moves all dirty pages into the volume's write buffer.
    pub(super) async fn write_back(&self, notifier: Notifier) {
        self.ending.begin();
        let files = self.files.close();
        let inodes: BTreeSet<Ino> = files.iter().filter(|file| file.is_mappable()).map(|file| file.handle.ino()).collect();
        if inodes.is_empty() {
            return;
        }
        let done = self.while_pages_move(async {
            let root = self.root();
            let invalidate = move || inodes.into_iter().try_for_each(|ino| notifier.inval_inode(root.node(ino), 0, 0));
            let done = tokio::task::spawn_blocking(invalidate).await.unwrap_or_else(|error| Err(io::Error::other(error)));
            self.ending.quiet().await;
            done
        });
        match done.await {
            // Somebody else has ended the connection meanwhile, and `disconnect` decides what that means.
            _ if self.ending.is_disconnected() => {}
            Ok(()) => self.ending.is_written_back.store(true, Ordering::SeqCst),
            Err(error) => self.ending.lose(EndError::NotWrittenBack(error.to_string())),
        }
    }

    /// Pages fit into the write buffer also while the bucket is away, so a stall of uploads alone does not end the work.
    async fn while_pages_move(&self, work: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let mut work = std::pin::pin!(work);
        loop {
            let before = self.ending.answered();
            if let Ok(done) = tokio::time::timeout(STILL_MAX, &mut work).await {
                return done;
            }
            if self.ending.answered() == before && self.volume.while_moving(tokio::time::sleep(QUIET_FOR)).await.is_none() {
                return Err(io::Error::other("the write buffer is full, or the bucket or the cluster does not answer"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_data_that_is_gone_and_that_no_program_hears_of_counts_as_a_loss() {
        let refused = || std::future::ready(Err::<(), _>(Errno::ESTALE));
        let ending = Ending::default();
        ending.commit_failed(&FsError::io("the bucket does not answer"));
        ending.commit_failed(&FsError::refused(ErrorKind::Stale, "from before a failover"));
        ending.take_pages(refused()).await.unwrap_err();
        assert_eq!(ending.loss(), None);
        ending.begin();
        ending.take_pages(refused()).await.unwrap_err();
        assert!(matches!(ending.loss(), Some(EndError::PagesRefused(why)) if why.contains("Stale")));
        let (ending, full) = (Ending::default(), FsError::refused(ErrorKind::NoSpace, "commit"));
        ending.commit_failed(&full);
        assert_eq!(ending.loss(), Some(EndError::Discarded(full)));
    }
}
