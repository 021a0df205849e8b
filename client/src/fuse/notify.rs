//! Sends invalidations to the kernel (law 29).
//!
//! Two threads do this, and answer no requests:
//! - `farshore-notify` invalidates pages, attributes and names that other clients changed. It may block in the kernel
//!   on a page or directory that a request has locked, so nothing ever waits for it. Its queue is bounded. When too
//!   many names are queued, it invalidates their directory instead (a name expires in the kernel by itself). When
//!   too many inodes are queued, it invalidates all inodes.
//! - `farshore-attrs` invalidates only attributes, which never blocks on a request. An open waits for it if the leader
//!   has newer attributes than the kernel was sent. So a read after that open sees the new size (close-to-open).

use super::kernel_cache::KernelCache;
use super::root::Root;
use crate::Invalidation;
use farshore_types::{Ino, Locked};
use fuser::Notifier;
use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use tokio::sync::{mpsc, oneshot};

/// Limit of queued inodes. At the limit one reset replaces them.
const INODES_MAX: usize = 8192;
/// Limit of queued names. Beyond it the directory of a name is invalidated instead.
const ENTRIES_MAX: usize = 8192;
/// Limit of queued requests to invalidate attributes. Beyond it further opens wait.
const ATTRIBUTES_MAX: usize = 1024;

/// The thread's next step.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Entry(Ino, Vec<u8>),
    Inode(Ino),
    Reset,
}

/// Queued invalidations. Each inode is queued only once. Pure.
#[derive(Debug, Default)]
struct InvalidationBacklog {
    inodes: BTreeSet<Ino>,
    entries: VecDeque<(Ino, Vec<u8>)>,
    reset: bool,
    closed: bool,
}

impl InvalidationBacklog {
    fn push(&mut self, invalidation: Invalidation) {
        match invalidation {
            // A reset covers all inodes. It does not cover names, which expire in the kernel by themselves.
            Invalidation::Inode(_) if self.reset => {}
            Invalidation::Inode(ino) => {
                self.inodes.insert(ino);
            }
            Invalidation::Entry { parent, name } if self.entries.len() < ENTRIES_MAX => self.entries.push_back((parent, name)),
            Invalidation::Entry { parent, .. } => return self.push(Invalidation::Inode(parent)),
            Invalidation::Slices(_) => {}
            Invalidation::Reset => self.reset = true,
        }
        if self.inodes.len() >= INODES_MAX {
            self.reset = true;
        }
        if self.reset {
            self.inodes.clear();
        }
        assert!(self.inodes.len() < INODES_MAX && self.entries.len() <= ENTRIES_MAX, "the queue is bounded (law 27)");
    }

    fn pop(&mut self) -> Option<Step> {
        if std::mem::take(&mut self.reset) {
            return Some(Step::Reset);
        }
        if let Some((parent, name)) = self.entries.pop_front() {
            return Some(Step::Entry(parent, name));
        }
        self.inodes.pop_first().map(Step::Inode)
    }
}

/// The queue of the thread `farshore-notify`.
#[derive(Debug, Default)]
pub(super) struct Queue {
    backlog: Mutex<InvalidationBacklog>,
    arrived: Condvar,
}

impl Queue {
    /// Never blocks.
    pub fn push(&self, invalidation: Invalidation) {
        self.backlog.locked().push(invalidation);
        self.arrived.notify_one();
    }

    /// Ends the thread. Queued invalidations are discarded.
    pub fn close(&self) {
        self.backlog.locked().closed = true;
        self.arrived.notify_one();
    }

    fn next(&self) -> Option<Step> {
        let mut backlog = self.backlog.locked();
        loop {
            if backlog.closed {
                return None;
            }
            if let Some(step) = backlog.pop() {
                return Some(step);
            }
            backlog = self.arrived.wait(backlog).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// Starts the thread `farshore-notify`. It ends with its queue or with the connection.
pub(super) fn start(queue: Arc<Queue>, notifier: Notifier, kernel: Arc<KernelCache>, root: Root) -> io::Result<()> {
    let run = move || {
        while let Some(step) = queue.next() {
            let result = match step {
                Step::Entry(parent, name) => expire(&notifier, root.node(parent), OsStr::from_bytes(&name)),
                Step::Inode(ino) => {
                    kernel.summaries.expire(ino);
                    notifier.inval_inode(root.node(ino), 0, 0)
                }
                Step::Reset => kernel.reset().into_iter().try_for_each(|ino| notifier.inval_inode(root.node(ino), 0, 0)),
            };
            if let Err(error) = result
                && is_gone(&error)
            {
                return;
            }
        }
    };
    std::thread::Builder::new().name("farshore-notify".into()).spawn(run).map(drop)
}

/// Makes the kernel look a name up again. Kernels before 6.2 can only drop the name, and `getcwd` below it then fails until the next lookup.
fn expire(notifier: &Notifier, parent: fuser::INodeNo, name: &OsStr) -> io::Result<()> {
    match notifier.expire_entry(parent, name) {
        Err(error) if error.raw_os_error() == Some(libc::ENOTSUP) => notifier.inval_entry(parent, name),
        expired => expired,
    }
}

/// Sends requests to the thread `farshore-attrs`.
#[derive(Clone, Debug)]
pub(super) struct Attributes {
    asked: mpsc::Sender<(Ino, oneshot::Sender<()>)>,
    notifier: Notifier,
}

impl Attributes {
    /// Starts the thread. It ends with the last clone of the returned value, or with the connection.
    pub fn start(notifier: Notifier, root: Root) -> io::Result<Attributes> {
        let (asked, mut asks) = mpsc::channel::<(Ino, oneshot::Sender<()>)>(ATTRIBUTES_MAX);
        let attributes = Attributes { asked, notifier: notifier.clone() };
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
        let (notifier, length) = (self.notifier.clone(), length.unwrap_or(0) as i64);
        // After an error the kernel has nothing of the inode, or the connection has ended.
        let _ = tokio::task::spawn_blocking(move || notifier.inval_inode(fuser::INodeNo(ino.0), offset as i64, length)).await;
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
fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENODEV | libc::ENOTCONN | libc::EBADF | libc::EPERM))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(backlog: &mut InvalidationBacklog) -> Vec<Step> {
        std::iter::from_fn(|| backlog.pop()).collect()
    }

    #[test]
    fn the_same_inode_waits_once() {
        let mut backlog = InvalidationBacklog::default();
        backlog.push(Invalidation::Inode(Ino(4)));
        backlog.push(Invalidation::Entry { parent: Ino(1), name: b"a".to_vec() });
        backlog.push(Invalidation::Inode(Ino(4)));
        backlog.push(Invalidation::Slices(Ino(5)));
        assert_eq!(drain(&mut backlog), [Step::Entry(Ino(1), b"a".to_vec()), Step::Inode(Ino(4))], "pages stay after a merge");
    }

    #[test]
    fn law_27_too_many_names_become_their_directory() {
        let mut backlog = InvalidationBacklog::default();
        for n in 0..ENTRIES_MAX + 10 {
            backlog.push(Invalidation::Entry { parent: Ino(9), name: n.to_string().into_bytes() });
        }
        let steps = drain(&mut backlog);
        assert_eq!(steps.len(), ENTRIES_MAX + 1);
        assert_eq!(steps.last(), Some(&Step::Inode(Ino(9))));
    }

    #[test]
    fn law_27_too_many_inodes_become_a_reset() {
        let mut backlog = InvalidationBacklog::default();
        for ino in 0..2 * INODES_MAX as u64 {
            backlog.push(Invalidation::Inode(Ino(ino)));
        }
        assert_eq!(drain(&mut backlog), [Step::Reset]);
        backlog.push(Invalidation::Inode(Ino(1)));
        assert_eq!(drain(&mut backlog), [Step::Inode(Ino(1))], "after the reset it goes on as before");
    }

    #[test]
    fn a_reset_covers_the_inodes_that_wait() {
        let mut backlog = InvalidationBacklog::default();
        backlog.push(Invalidation::Inode(Ino(4)));
        backlog.push(Invalidation::Reset);
        backlog.push(Invalidation::Inode(Ino(5)));
        assert_eq!(drain(&mut backlog), [Step::Reset]);
    }

    #[test]
    fn a_closed_queue_ends_its_reader() {
        let queue = Queue::default();
        queue.push(Invalidation::Reset);
        queue.close();
        assert_eq!(queue.next(), None);
    }
}
