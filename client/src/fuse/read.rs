//! Reads of open files. A read tries three paths in order:
//!
//! 1. The thread that has taken the request, if all that it needs is in memory.
//! 2. One other thread, which may wait for the disks of the cache. The disk access costs less than waking further threads would.
//! 3. A task, which may wait for buckets and the cluster.
//!
//! A hung disk blocks the thread that reads from it. So [`PendingReads`] tracks the reads on the second path, and [`watch`] moves overdue
//! ones to the third, where the cache times out on the disk.

use super::caller::Caller;
use super::file::OpenFile;
use super::profile::Timing;
use super::shared::{Answer, Shared, errno};
use crate::volume::ReadBuffer;
use crate::volume::read::blocks::Pages;
use farshore_types::Locked;
use fuser::{FileHandle, ReplyData, Request};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// Longest read on the second path, in bytes: the kernel's longest request. Each thread of that path keeps a buffer for such a read.
const FROM_DISK_MAX: u32 = 1 << 20;
/// How long a read may wait for a disk on the second path. The read moves to the third path within twice this time.
const DISK_WITHIN: Duration = Duration::from_secs(1);

thread_local! {
    /// The buffer of a thread that answers reads. It grows to the largest read that the thread has answered.
    static BUFFER: RefCell<ReadBuffer> = RefCell::default();
}

/// A read without an answer.
pub(super) struct Read {
    caller: Caller,
    file: Arc<OpenFile>,
    offset: u64,
    size: u32,
    reply: ReplyData,
    timing: Option<Timing>,
}

/// Reads that wait for a disk, with their start times. The thread that removes a read must answer it.
pub(super) struct PendingReads<T> {
    next: AtomicU64,
    reads: Mutex<BTreeMap<u64, (Instant, T)>>,
}

impl<T> Default for PendingReads<T> {
    fn default() -> PendingReads<T> {
        PendingReads { next: AtomicU64::new(0), reads: Mutex::default() }
    }
}

impl<T> PendingReads<T> {
    /// Returns the number with which the read is taken out.
    fn add(&self, read: T, now: Instant) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.reads.locked().insert(number, (now, read));
        number
    }

    fn take(&self, number: u64) -> Option<T> {
        self.reads.locked().remove(&number).map(|(_, read)| read)
    }

    /// Takes out all that began before this time.
    fn take_older(&self, than: Instant) -> Vec<T> {
        let older = self.reads.locked().extract_if(.., |_, (began, _)| *began < than).collect::<Vec<_>>();
        older.into_iter().map(|(_, (_, read))| read).collect()
    }
}

impl Shared {
    pub(super) fn read(self: &Arc<Self>, request: &Request, handle: FileHandle, offset: u64, size: u32, reply: ReplyData) {
        let file = match self.file(handle) {
            Ok(_) if self.ending.has_begun() => return reply.fail(fuser::Errno::EIO),
            Ok(file) => file,
            Err(errno) => return reply.fail(errno),
        };
        self.open_completed(&file);
        // Reading ahead starts tasks.
        let runtime = self.runtime.enter();
        let left = BUFFER.with_borrow_mut(|buffer| match self.volume.read_now(&file.handle, offset, size, buffer) {
            Some(data) => {
                self.send(reply, &data);
                None
            }
            None => Some(reply),
        });
        drop(runtime);
        let Some(reply) = left else { return };
        let read = Read { caller: Caller::of_read(request), file, offset, size, reply, timing: Timing::keep() };
        if size <= FROM_DISK_MAX && self.volume.blocks().has_disk() {
            self.read_from_disk(read)
        } else {
            self.read_anywhere(read)
        }
    }

    /// The second path: reads from the disk cache on a blocking thread.
    fn read_from_disk(self: &Arc<Self>, read: Read) {
        let (shared, file, offset, size) = (self.clone(), read.file.clone(), read.offset, read.size);
        let number = self.disk_reads.add(read, Instant::now());
        let busy = self.takeover.busy.clone();
        self.runtime.spawn_blocking(move || {
            let _busy = busy;
            BUFFER.with_borrow_mut(|buffer| {
                let data = shared.volume.read_cached(&file.handle, offset, size, buffer, Pages::All);
                match (shared.disk_reads.take(number), data) {
                    (Some(read), Some(data)) => shared.send(read.reply, &data),
                    (Some(read), None) => shared.read_anywhere(read),
                    (None, _) => {}
                }
            });
        });
    }

    /// The third path: reads in a task, which may wait for buckets and the cluster.
    fn read_anywhere(self: &Arc<Self>, read: Read) {
        let Read { caller, file, offset, size, reply, timing } = read;
        let run = move |shared: Arc<Shared>, reply: ReplyData| async move {
            let read = shared.wait_for(caller, shared.volume.read(&file.handle, offset, size));
            match shared.ending.unless_begun(read).await {
                Ok(Ok(data)) => shared.send(reply, &data),
                Ok(Err(error)) => reply.fail(errno(error)),
                Err(errno) => reply.fail(errno),
            }
        };
        Timing::during(timing, || self.admit(reply, run));
    }

    fn send(&self, reply: ReplyData, data: &[u8]) {
        self.profile.read(data.len());
        reply.data(data);
    }
}

/// Moves reads that have waited too long for a disk from the second path to the third. Ends soon after the mount.
pub(super) async fn watch(shared: Weak<Shared>) {
    loop {
        tokio::time::sleep(DISK_WITHIN).await;
        let Some(shared) = shared.upgrade() else { return };
        if let Some(before) = Instant::now().checked_sub(DISK_WITHIN) {
            shared.disk_reads.take_older(before).into_iter().for_each(|read| shared.read_anywhere(read));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_a_read_that_waits_long_for_a_disk_is_answered_by_others_and_only_once() {
        let (pending, began) = (PendingReads::default(), Instant::now());
        let numbers = ["hangs", "is answered", "hangs too", "is young"].map(|read| {
            let is_young = u32::from(read == "is young");
            pending.add(read, began + is_young * DISK_WITHIN)
        });
        assert_eq!(pending.take(numbers[1]), Some("is answered"));
        assert_eq!(pending.take_older(began + DISK_WITHIN), ["hangs", "hangs too"]);
        assert_eq!(pending.take(numbers[0]), None, "the disk's answer comes too late");
        assert!(pending.take_older(began + DISK_WITHIN).is_empty());
        assert_eq!(pending.take(numbers[3]), Some("is young"));
        assert!(pending.take_older(began + 9 * DISK_WITHIN).is_empty());
    }
}
