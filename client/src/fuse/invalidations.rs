//! Passes the volume's invalidations to the kernel, and says when the kernel has carried them out (law 29).
//!
//! Two threads do this, and answer no requests:
//! - `farshore-names` invalidates names, and then attributes. It may block in the kernel on a directory that a request has locked. The grant of a
//!   lock waits for it, because such a request has locked nothing.
//! - `farshore-pages` invalidates pages. It may block on a page whose read waits for a bucket, so nothing ever waits for it.
//!
//! The queues are bounded. If invalidations are lost, here or on their way, all inodes are invalidated. Names are left to expire then: before
//! Linux 6.2 an invalidation would unmount what is mounted on a directory, and would break `getcwd` below it.

use super::changes::Subject;
use super::kernel_cache::KernelCache;
use super::kernel_names::Name;
use super::notify::is_gone;
use super::root::Root;
use crate::invalidation::{Invalidation, InvalidationStream};
use crate::volume::AGE_MAX;
use farshore_types::{Ino, Locked};
use fuser::Notifier;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Instant;
use tokio::sync::watch;

/// Limit of queued inodes, and of queued names. At the limit they count as lost.
const QUEUED_MAX: usize = 8192;

#[derive(Debug)]
struct OutdatedName {
    name: Name,
    /// Whether the kernel only looks the name up again, and keeps it meanwhile. An earlier lookup whose caller has not run yet can undo that.
    only_expires: bool,
    /// After this time the kernel needs no invalidation any more.
    until: Option<Instant>,
}

/// The invalidations that a thread carries out in one round. Pure.
#[derive(Debug, Default)]
struct Batch {
    names: Vec<OutdatedName>,
    inodes: BTreeSet<Ino>,
    /// It covers all inodes.
    reset: bool,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.names.is_empty() && self.inodes.is_empty() && !self.reset
    }

    /// Returns whether there was room.
    fn add_inode(&mut self, ino: Ino) -> bool {
        let has_room = self.inodes.len() < QUEUED_MAX;
        if has_room {
            self.inodes.insert(ino);
        }
        has_room
    }

    /// Returns whether there was room.
    fn add_name(&mut self, name: OutdatedName) -> bool {
        let has_room = self.names.len() < QUEUED_MAX;
        if has_room {
            self.names.push(name);
        }
        has_room
    }
}

#[derive(Debug, Default)]
struct Backlog {
    batch: Batch,
    /// The number of batches that the thread has taken.
    taken: u64,
    closed: bool,
}

/// The queue of one thread.
#[derive(Debug, Default)]
struct Queue {
    backlog: Mutex<Backlog>,
    arrived: Condvar,
    /// The number of batches that the kernel has carried out.
    completed: watch::Sender<u64>,
}

impl Queue {
    /// Returns the number of batches that cover all that was queued so far. Never blocks.
    fn add(&self, add: impl FnOnce(&mut Batch)) -> u64 {
        let mut backlog = self.backlog.locked();
        add(&mut backlog.batch);
        if backlog.batch.is_empty() {
            return backlog.taken;
        }
        self.arrived.notify_one();
        backlog.taken + 1
    }

    async fn wait_for(&self, batches: u64) {
        // It cannot fail, since `self` has the sender.
        drop(self.completed.subscribe().wait_for(|completed| *completed >= batches).await);
    }

    /// Carries out batches until the queue is closed, or the connection has ended.
    fn run(&self, mut carry_out: impl FnMut(Batch) -> io::Result<()>) {
        loop {
            let is_idle = |backlog: &mut Backlog| backlog.batch.is_empty() && !backlog.closed;
            let mut backlog = self.arrived.wait_while(self.backlog.locked(), is_idle).unwrap_or_else(PoisonError::into_inner);
            backlog.taken += 1;
            let (batch, taken, closed) = (std::mem::take(&mut backlog.batch), backlog.taken, backlog.closed);
            drop(backlog);
            if closed || carry_out(batch).is_err() {
                break;
            }
            self.completed.send_replace(taken);
        }
        self.completed.send_replace(u64::MAX);
    }

    fn close(&self) {
        self.backlog.locked().closed = true;
        self.arrived.notify_one();
    }
}

/// The way of invalidations from the volume to the kernel.
#[derive(Debug)]
pub(super) struct Invalidations {
    stream: InvalidationStream,
    kernel: Arc<KernelCache>,
    names: Queue,
    pages: Queue,
    /// When the last names expire whose invalidations may have been lost.
    doubtful_until: Mutex<Option<Instant>>,
}

impl Invalidations {
    pub fn new(stream: InvalidationStream, kernel: Arc<KernelCache>) -> Invalidations {
        Invalidations { stream, kernel, names: Queue::default(), pages: Queue::default(), doubtful_until: Mutex::default() }
    }

    /// Starts both threads. They end with [`Invalidations::close`], or with the connection.
    pub fn start(self: &Arc<Self>, notifier: &Notifier, root: Root) -> io::Result<()> {
        let (of_names, to) = (self.clone(), notifier.clone());
        let names = move || of_names.names.run(|batch| of_names.invalidate_names(batch, &to, root));
        std::thread::Builder::new().name("farshore-names".into()).spawn(names)?;
        let (of_pages, to) = (self.clone(), notifier.clone());
        let pages = move || of_pages.pages.run(|batch| of_pages.invalidate_pages(batch, &to, root));
        std::thread::Builder::new().name("farshore-pages".into()).spawn(pages).map(drop)
    }

    /// Discards what is queued.
    pub fn close(&self) {
        self.names.close();
        self.pages.close();
    }

    /// Queues invalidations as they arrive. Never returns.
    pub async fn forward(&self) {
        loop {
            self.receive();
            self.stream.arrived().await;
        }
    }

    /// Records and queues all invalidations that the volume has got by now. Returns the number of batches that cover them. Never blocks.
    pub fn receive(&self) -> u64 {
        self.names.add(|batch| {
            while let Some(invalidation) = self.stream.try_next() {
                if !self.queue(invalidation, batch) {
                    self.kernel.changes.record_everything();
                    batch.reset = true;
                    if self.kernel.names.is_used() {
                        self.doubt_names();
                    }
                }
            }
        })
    }

    /// Returns `false` if something was lost.
    fn queue(&self, invalidation: Invalidation, batch: &mut Batch) -> bool {
        match invalidation {
            Invalidation::Inode(ino) => {
                self.kernel.changed(ino);
                self.kernel.changes.record(Subject::Reported(ino));
                self.kernel.summaries.expire(ino);
                batch.add_inode(ino)
            }
            Invalidation::Entry { parent, name } => {
                self.kernel.name_changed(parent, &name);
                let name = (parent, name.into());
                let sent = self.kernel.names.take(&name);
                sent.is_none_or(|sent| {
                    batch.add_name(OutdatedName { name, only_expires: sent.is_directory, until: Some(sent.until) })
                }) && batch.add_inode(parent)
            }
            Invalidation::Slices(_) => true,
            Invalidation::Reset => false,
        }
    }

    /// Records that the kernel may have outdated names of which this mount does not know.
    pub fn doubt_names(&self) {
        *self.doubtful_until.locked() = Some(Instant::now() + AGE_MAX);
    }

    /// Whether a request that has arrived at this time may have come by such a name.
    pub fn doubts_names(&self, arrived: Instant) -> bool {
        self.receive();
        self.doubtful_until.locked().is_some_and(|until| arrived < until)
    }

    /// Waits until the kernel has no name and no attributes whose change the volume has heard of by now. The caller's request must have
    /// locked no directory.
    pub async fn completed(&self) {
        let batches = self.receive();
        let doubtful_until = *self.doubtful_until.locked();
        self.names.wait_for(batches).await;
        if let Some(until) = doubtful_until.filter(|until| *until > Instant::now()) {
            tokio::time::sleep_until(until.into()).await;
        }
    }

    /// Makes the kernel drop a name. That waits for the lock of the name's directory, which the caller's request may have.
    pub async fn drop_name(&self, name: Name) {
        let batches = self.names.add(|batch| _ = batch.add_name(OutdatedName { name, only_expires: false, until: None }));
        self.names.wait_for(batches).await;
    }

    /// Names come first, so that the kernel does not reach a removed inode through a cached name.
    fn invalidate_names(&self, batch: Batch, notifier: &Notifier, root: Root) -> io::Result<()> {
        for OutdatedName { name, only_expires, until } in batch.names {
            if until.is_none_or(|until| until > Instant::now()) {
                unless_gone(invalidate_name(notifier, root.node(name.0), OsStr::from_bytes(&name.1), only_expires))?;
                if !only_expires {
                    self.kernel.names.dropped(&name);
                }
            }
        }
        self.pages.add(|pages| {
            let fit = batch.inodes.iter().filter(|ino| self.kernel.may_have_pages(**ino)).all(|ino| pages.add_inode(*ino));
            pages.reset |= batch.reset || !fit;
        });
        // A negative offset invalidates only the attributes.
        batch.inodes.into_iter().try_for_each(|ino| unless_gone(notifier.inval_inode(root.node(ino), -1, 0)))
    }

    fn invalidate_pages(&self, mut batch: Batch, notifier: &Notifier, root: Root) -> io::Result<()> {
        if batch.reset {
            batch.inodes.append(&mut self.kernel.reset());
        }
        batch.inodes.into_iter().try_for_each(|ino| unless_gone(notifier.inval_inode(root.node(ino), 0, 0)))
    }
}

/// Kernels before 6.2 can only drop a name, and `getcwd` below it then fails until the next lookup.
fn invalidate_name(notifier: &Notifier, parent: fuser::INodeNo, name: &OsStr, only_expires: bool) -> io::Result<()> {
    match only_expires.then(|| notifier.expire_entry(parent, name)) {
        Some(result) if result.as_ref().err().and_then(io::Error::raw_os_error) != Some(libc::ENOTSUP) => result,
        _ => notifier.inval_entry(parent, name),
    }
}

fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if is_gone(&error) { Err(error) } else { Ok(()) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invalidation::Subscribers;
    use crate::volume::ATTRIBUTE_TTL;
    use farshore_types::{Attr, NodeKind};
    use futures::FutureExt;

    fn with_name_a() -> (Subscribers, Invalidations) {
        let (volume, kernel) = (Subscribers::default(), Arc::new(KernelCache::new(0)));
        let order = (&kernel.changes, kernel.changes.stamp());
        assert!(kernel.names.send((Ino(1), b"a"), &Attr::zero(Ino(4), NodeKind::File), ATTRIBUTE_TTL, order));
        let invalidations = Invalidations::new(volume.subscribe(), kernel);
        (volume, invalidations)
    }

    fn entry(name: &[u8]) -> Invalidation {
        Invalidation::Entry { parent: Ino(1), name: name.to_vec() }
    }

    #[tokio::test]
    async fn law_29_invalidations_are_complete_when_the_kernel_has_dropped_the_names_that_it_had() {
        let (volume, invalidations) = with_name_a();
        assert_eq!(invalidations.completed().now_or_never(), Some(()));
        volume.publish(&[entry(b"a"), entry(b"unknown"), Invalidation::Inode(Ino(4)), Invalidation::Slices(Ino(5))]);
        let mut completed = std::pin::pin!(invalidations.completed());
        assert_eq!(completed.as_mut().now_or_never(), None);
        invalidations.names.run(|batch| {
            assert_eq!(Vec::from_iter(batch.names.iter().map(|it| &*it.name.1)), [b"a"]);
            assert_eq!((batch.inodes, batch.reset), (BTreeSet::from([Ino(1), Ino(4)]), false));
            assert_eq!(completed.as_mut().now_or_never(), None, "the kernel is still at work");
            invalidations.close();
            Ok(())
        });
        assert_eq!(completed.now_or_never(), Some(()));
    }

    #[test]
    fn law_27_too_many_inodes_become_a_reset_after_which_all_names_are_in_doubt() {
        let (volume, invalidations) = with_name_a();
        for ino in 0..=QUEUED_MAX as u64 {
            assert_eq!(*invalidations.doubtful_until.locked(), None);
            volume.publish(&[Invalidation::Inode(Ino(ino))]);
            invalidations.receive();
        }
        let backlog = invalidations.names.backlog.locked();
        assert_eq!((backlog.batch.inodes.len(), backlog.batch.reset), (QUEUED_MAX, true));
        assert!(invalidations.doubtful_until.locked().is_some());
    }
}
