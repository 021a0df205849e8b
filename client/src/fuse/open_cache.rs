//! The open cache: for some time after the leader has answered an open, further opens for reading need no query.
//!
//! The mount keeps a handle of its own for that time. So the leader goes on sending the file's invalidations, and keeps the file if it is
//! removed. An invalidation or a reset makes the next open ask again. What is given up is the order: an open may come after another
//! client's close, but before its invalidation (law 29).

use super::shared::Shared;
use crate::FsError;
use crate::volume::{FileHandle, OpenFlags};
use farshore_types::{Attr, Ino, Locked};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Most files that are kept open. At the limit further files are not cached.
const FILES_MAX: usize = 10_000;
/// Interval at which handles are released whose time is over, or whose file was removed or changed.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

struct Kept {
    handle: FileHandle,
    /// When the query was sent that the leader has answered last.
    asked: Instant,
}

/// A handle is released only after it has left the table, so one in the table can be reopened under the lock.
#[derive(Default)]
pub(super) struct OpenCache(Mutex<HashMap<Ino, Kept>>);

impl Shared {
    /// Opens a file, from the open cache if possible. An open for writing always asks the leader.
    pub(super) async fn open_file(&self, ino: Ino, flags: OpenFlags) -> Result<(FileHandle, Attr), FsError> {
        if self.settings.open_cache.is_zero() || flags.write {
            return self.volume.open(ino, flags).await;
        }
        if let Some(opened) = self.open_kept(ino) {
            return Ok(opened);
        }
        let asked = Instant::now();
        let (handle, attr) = self.volume.open(ino, flags).await?;
        if let Some(replaced) = self.keep(&handle, asked) {
            self.volume.release_reader(replaced).await;
        }
        Ok((handle, attr))
    }

    fn open_kept(&self, ino: Ino) -> Option<(FileHandle, Attr)> {
        let files = self.open_cache.0.locked();
        self.volume.reopen(&files.get(&ino).filter(|kept| kept.asked.elapsed() < self.settings.open_cache)?.handle)
    }

    /// Returns the handle that was kept for the file before.
    fn keep(&self, opened: &FileHandle, asked: Instant) -> Option<FileHandle> {
        let mut files = self.open_cache.0.locked();
        if files.len() >= FILES_MAX && !files.contains_key(&opened.ino()) {
            return None;
        }
        let (handle, _) = self.volume.reopen(opened)?;
        files.insert(opened.ino(), Kept { handle, asked }).map(|replaced| replaced.handle)
    }

    /// Releases the kept handles that no open can use any more, or all of them.
    async fn sweep_open_cache(&self, all: bool) {
        let is_useless = |_: &Ino, kept: &mut Kept| {
            all || kept.asked.elapsed() >= self.settings.open_cache || self.volume.reopenable(&kept.handle).is_none()
        };
        let useless: Vec<(Ino, Kept)> = self.open_cache.0.locked().extract_if(is_useless).collect();
        for (_, kept) in useless {
            self.volume.release_reader(kept.handle).await;
        }
    }
}

/// Sweeps the open cache until the mount has ended, and empties it then.
pub(super) async fn sweep(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(SWEEP_EVERY).await;
        let has_ended = shared.ending.is_disconnected();
        shared.sweep_open_cache(has_ended).await;
        if has_ended {
            return;
        }
    }
}
