//! Writeback: a thread that has the kernel write the state file's dirty pages, a few at a time.
//!
//! The state is not fsynced, so no commit waits for these pages. But the kernel writes pages that have been dirty for half a
//! minute (`vm.dirty_expire_centisecs`) all at once. That delays the fsync of the log, which commits wait for: by 0.2 s every 30
//! s in the run of decision 0009. The thread starts writeback for each part of the file in turn, and covers the file in less than
//! half a minute. So the kernel writes each page about as often as before, but never many at a time.
//!
//! The thread also learns of failed writes. The kernel may drop a page that it could not write from its cache, and the next read
//! then returns old data. So after a failed write the store refuses all changes (law 24).

use super::StorageError;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Pause between two parts.
const TICK: Duration = Duration::from_millis(50);
/// Number of parts of the file. A round through all of them takes 20 seconds, and a little more if the file grows meanwhile.
const PARTS: u32 = 400;
/// Rounds after a change. The second round detects failed writes of the first.
const ROUNDS: u32 = 2;
/// Parts are whole pages of this many bytes.
const PAGE: u64 = 4096;

/// The file whose pages are written back.
trait Pages: Send + 'static {
    /// The file's length in bytes.
    fn length(&self) -> io::Result<u64>;
    /// Starts to write the dirty pages in `bytes` bytes from offset `from` on. Fails if an earlier write of the file failed.
    fn write(&self, from: u64, bytes: u64) -> io::Result<()>;
}

#[derive(Default)]
struct Shared {
    /// Pages became dirty since the last round began.
    changed: AtomicBool,
    ending: AtomicBool,
    /// Why dirty pages were lost; empty if none were.
    lost: OnceLock<String>,
}

/// The writeback thread. It ends when this is dropped.
pub(super) struct Writeback {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Writeback {
    /// Starts a thread for the file at `path`.
    pub fn over(path: &Path) -> io::Result<Writeback> {
        Writeback::start(File::open(path)?, TICK)
    }

    fn start(pages: impl Pages, tick: Duration) -> io::Result<Writeback> {
        let shared: Arc<Shared> = Arc::default();
        let run = {
            let shared = shared.clone();
            move || rounds(&shared, &pages, tick)
        };
        let thread = std::thread::Builder::new().name("farshore-state".to_owned()).spawn(run)?;
        Ok(Writeback { shared, thread: Some(thread) })
    }

    /// Tells the thread that the file has dirty pages.
    pub fn mark_dirty(&self) {
        if !self.shared.changed.swap(true, Ordering::AcqRel) {
            self.thread.iter().for_each(|thread| thread.thread().unpark());
        }
    }

    /// Returns an error once pages were lost.
    pub fn check(&self) -> Result<(), StorageError> {
        match self.shared.lost.get() {
            None => Ok(()),
            Some(why) => Err(StorageError::Backend(why.clone())),
        }
    }
}

impl Drop for Writeback {
    fn drop(&mut self) {
        self.shared.ending.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The thread has no result that anybody needs.
            let _ = thread.join();
        }
    }
}

/// The thread's loop: makes [`ROUNDS`] rounds through the file after each change.
fn rounds(shared: &Shared, pages: &impl Pages, tick: Duration) {
    let ending = || shared.ending.load(Ordering::Acquire);
    let pause_until = |end: Instant| {
        loop {
            let rest = end.saturating_duration_since(Instant::now());
            if rest.is_zero() || ending() {
                return;
            }
            std::thread::park_timeout(rest);
        }
    };
    let mut left = 0;
    while !ending() {
        if shared.changed.swap(false, Ordering::AcqRel) {
            left = ROUNDS;
        }
        if left == 0 {
            std::thread::park();
            continue;
        }
        left -= 1;
        let (begun, mut from) = (Instant::now(), 0);
        while !ending() {
            match write_part(pages, from) {
                Ok(to) if to == from => break,
                Ok(to) => from = to,
                Err(error) if is_loss(&error) => {
                    shared.lost.get_or_init(|| {
                        format!("dirty pages could not be written to the disk ({error}), and reads may return old data")
                    });
                    return;
                }
                Err(error) => {
                    tracing::warn!(%error, "the state's writeback has stopped; commits may pause while the kernel writes pages");
                    return;
                }
            }
            pause_until(Instant::now() + tick);
        }
        // A small file has fewer parts. This pause makes its rounds as long as those of a large one.
        pause_until(begun + tick * PARTS);
    }
}

/// Starts to write the part at `from` and returns the part's end, or `from` itself at the end of the file.
fn write_part(pages: &impl Pages, from: u64) -> io::Result<u64> {
    let length = pages.length()?;
    if from >= length {
        return Ok(from);
    }
    let bytes = length.div_ceil(u64::from(PARTS)).next_multiple_of(PAGE);
    pages.write(from, bytes)?;
    Ok(from + bytes)
}

/// Whether the error means that pages could not be written, and not that the call itself failed.
fn is_loss(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::ENOSPC))
}

impl Pages for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn write(&self, from: u64, bytes: u64) -> io::Result<()> {
        let offset = |bytes| libc::off64_t::try_from(bytes).map_err(io::Error::other);
        let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE;
        // SAFETY: the descriptor is open as long as the file is borrowed, and the call touches no memory of this process.
        match unsafe { libc::sync_file_range(self.as_raw_fd(), offset(from)?, offset(bytes)?, flags) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Lmdb, Store};
    use super::*;
    use std::sync::Mutex;
    use std::sync::mpsc::{Receiver, Sender, channel};

    const FAST: Duration = Duration::from_micros(10);
    const PATIENCE: Duration = Duration::from_secs(60);

    /// Reports each call, and fails on request.
    struct ScriptedPages {
        length: u64,
        asked: Sender<(u64, u64)>,
        failure: Failure,
    }

    impl Pages for ScriptedPages {
        fn length(&self) -> io::Result<u64> {
            Ok(self.length)
        }

        fn write(&self, from: u64, bytes: u64) -> io::Result<()> {
            let _ = self.asked.send((from, bytes));
            let (spared, code) = &mut *self.failure.lock().unwrap();
            if *spared > 0 {
                *spared -= 1;
                return Ok(());
            }
            code.map_or(Ok(()), |code| Err(io::Error::from_raw_os_error(code)))
        }
    }

    /// How many more calls succeed, and the error code of those after them.
    type Failure = Arc<Mutex<(u32, Option<i32>)>>;

    fn start(length: u64) -> (Writeback, Receiver<(u64, u64)>, Failure) {
        let ((asked, asking), failure) = (channel(), Arc::default());
        (Writeback::start(ScriptedPages { length, asked, failure: Arc::clone(&failure) }, FAST).unwrap(), asking, failure)
    }

    #[test]
    fn a_changed_file_is_gone_through_twice_and_an_idle_one_is_left_alone() {
        let length = 1000 * PAGE + 1;
        let (writeback, asking, _) = start(length);
        assert!(asking.recv_timeout(Duration::from_millis(50)).is_err(), "nothing has changed");
        writeback.mark_dirty();
        for _ in 0..ROUNDS {
            let mut end = 0;
            while end < length {
                let (from, bytes) = asking.recv_timeout(PATIENCE).unwrap();
                assert_eq!((from, bytes), (end, 3 * PAGE), "part by part, without a gap");
                end += bytes;
            }
        }
        assert!(asking.recv_timeout(Duration::from_millis(50)).is_err(), "no more than that for a change");
        writeback.mark_dirty();
        assert_eq!(asking.recv_timeout(PATIENCE).unwrap().0, 0);
    }

    #[test]
    fn after_a_lost_page_the_store_takes_no_change() {
        let directory = tempfile::tempdir().unwrap();
        let (writeback, asking, failure) = start(PAGE);
        let mut store = Lmdb::open(directory.path()).unwrap();
        store.writeback = Arc::new(writeback);
        // Only the second round gets the error, and nothing else changes before it.
        *failure.lock().unwrap() = (1, Some(libc::EIO));
        store.write().unwrap().commit().unwrap();
        asking.recv_timeout(PATIENCE).unwrap();
        let begun = std::time::Instant::now();
        let refused = loop {
            assert!(begun.elapsed() < PATIENCE, "it goes on without the page");
            match store.check() {
                Ok(()) => std::thread::yield_now(),
                Err(refused) => break refused.to_string(),
            }
        };
        assert!(refused.contains("could not be written to the disk (Input/output error"), "{refused}");
        assert!(store.replace().is_err() && store.write().is_err(), "for good");
    }

    #[test]
    fn a_file_system_that_cannot_do_it_loses_nothing() {
        let (writeback, asking, failure) = start(PAGE);
        *failure.lock().unwrap() = (0, Some(libc::ENOSYS));
        writeback.mark_dirty();
        asking.recv_timeout(PATIENCE).unwrap();
        assert!(asking.recv_timeout(PATIENCE).is_err(), "the thread has ended");
        writeback.check().unwrap();
    }
}
