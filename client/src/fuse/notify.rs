//! Invalidations of one inode, for which a request waits (law 29).
//!
//! The thread `farshore-attrs` invalidates only attributes, which never blocks on a request. An open waits for it unless all attributes that the
//! kernel may have are of the leader's version. So a read after that open sees the new size (close-to-open).

use super::root::Root;
use farshore_types::Ino;
use fuser::Notifier;
use std::io;
use tokio::sync::{mpsc, oneshot};

/// Limit of queued requests to invalidate attributes. Beyond it further opens wait.
const ATTRIBUTES_MAX: usize = 1024;

/// Sends requests to the thread `farshore-attrs`.
#[derive(Clone, Debug)]
pub(super) struct Attributes {
    asked: mpsc::Sender<(Ino, oneshot::Sender<()>)>,
    notifier: Notifier,
    root: Root,
}

impl Attributes {
    /// Starts the thread. It ends with the last clone of the returned value, or with the connection.
    pub fn start(notifier: Notifier, root: Root) -> io::Result<Attributes> {
        let (asked, mut asks) = mpsc::channel::<(Ino, oneshot::Sender<()>)>(ATTRIBUTES_MAX);
        let attributes = Attributes { asked, notifier: notifier.clone(), root };
        let run = move || {
            while let Some((ino, done)) = asks.blocking_recv() {
                // A negative offset invalidates only the attributes.
                let result = notifier.inval_inode(root.node(ino), -1, 0);
                // An error means that the caller no longer waits.
                let _ = done.send(());
                if let Err(error) = result
                    && is_gone(&error)
                {
                    return;
                }
            }
        };
        std::thread::Builder::new().name("farshore-attrs".into()).spawn(run)?;
        Ok(attributes)
    }

    /// As [`Attributes::forget`], and the kernel also writes back and drops the inode's pages from `offset` on. That may wait
    /// for reads and write-back of the inode, so it has a thread of its own, and none of those may wait for it.
    pub async fn forget_with_pages(&self, ino: Ino, offset: u64) {
        self.forget_with_range(ino, offset, None).await;
    }

    /// As [`Attributes::forget_with_pages`], for `length` bytes or else up to the end.
    pub async fn forget_with_range(&self, ino: Ino, offset: u64, length: Option<u64>) {
        let (notifier, node, length) = (self.notifier.clone(), self.root.node(ino), length.unwrap_or(0) as i64);
        // After an error the kernel has nothing of the inode, or the connection has ended.
        let _ = tokio::task::spawn_blocking(move || notifier.inval_inode(node, offset as i64, length)).await;
    }

    /// Waits until the kernel has dropped the inode's attributes, or the connection has ended.
    pub async fn forget(&self, ino: Ino) {
        let (done, wait) = oneshot::channel();
        if self.asked.send((ino, done)).await.is_ok() {
            // An error means that the thread ended with the connection.
            let _ = wait.await;
        }
    }
}

/// Whether the connection has ended. Every other error concerns one inode or name that the kernel no longer knows.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENODEV | libc::ENOTCONN | libc::EBADF | libc::EPERM))
}
