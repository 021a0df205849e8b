//! The server that grants a lock on a file also holds a `flock` on it, so that WebDAV's clients and programs on mounts exclude each other.
//!
//! A PUT gives the name to a new file, and another server may end the lock. So the locks are compared with the volume at short intervals.

use crate::lock_table::{self, LockRecord};
use farshore_client::{FsError, Volume};
use farshore_server::{Reader, names};
use farshore_types::{FileLock, Ino, LockFamily, LockMode, Locked};
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const COMPARE_EVERY: Duration = Duration::from_millis(500);
/// How long a new lock waits for a `flock`. Its holder may be a server that has not yet seen the end of its lock.
const WAIT_MAX: Duration = Duration::from_secs(2);
const TRY_EVERY: Duration = Duration::from_millis(100);

/// The file that is locked, or `None` while the lock's path has none.
type Held = Option<(Reader, FileLock)>;

pub(crate) struct Flocks {
    volume: Arc<Volume>,
    /// By the tokens of the locks.
    held: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Held>>>>,
}

impl Flocks {
    pub fn new(volume: Arc<Volume>) -> Arc<Flocks> {
        Arc::new(Flocks { volume, held: Mutex::default() })
    }

    /// The server's own client.
    pub fn volume(&self) -> &Volume {
        &self.volume
    }

    async fn unlock(&self, held: &mut Held) {
        if let Some((reader, lock)) = held.take() {
            // After an error the client goes on trying.
            let _ = self.volume.unlock(reader.handle(), lock).await;
        }
    }

    /// Locks the file that the record's path has now. Returns `false` if somebody else has locked it.
    async fn follow(&self, record: &LockRecord, held: &mut Held) -> Result<bool, FsError> {
        let mut path = record.names();
        let name = path.pop().unwrap_or_default();
        let parent = names::directory(&self.volume, Ino::ROOT, &path).await?;
        let Some(parent) = parent else { return Ok(true) };
        if names::find(&self.volume, parent, &name).await?.map(|attr| attr.ino)
            == held.as_ref().map(|(reader, _)| reader.attr.ino)
        {
            return Ok(true);
        }
        self.unlock(held).await;
        let Some(reader) = Reader::find(&self.volume, parent, &name).await? else { return Ok(true) };
        let mode = if record.is_shared { LockMode::Shared } else { LockMode::Exclusive };
        let lock = FileLock { mode, ..FileLock::whole(LockFamily::Flock, rand::random()) };
        let is_taken = self.volume.try_lock(reader.handle(), lock).await?.is_none();
        *held = is_taken.then_some((reader, lock));
        Ok(is_taken)
    }

    /// Returns `false` if a program has locked the file.
    pub async fn take(&self, record: &LockRecord) -> Result<bool, FsError> {
        let (began, mut held) = (Instant::now(), None);
        while !self.follow(record, &mut held).await? {
            if began.elapsed() > WAIT_MAX {
                return Ok(false);
            }
            tokio::time::sleep(TRY_EVERY).await;
        }
        self.held.locked().insert(record.token.clone(), Arc::new(held.into()));
        Ok(true)
    }

    pub async fn release(&self, token: &str) {
        let Some(held) = self.held.locked().remove(token) else { return };
        self.unlock(&mut *held.lock().await).await;
    }

    async fn compare(&self) -> Result<(), FsError> {
        // Only the locks that were written before the table is read can be missing from it for good.
        let known = self.held.locked().clone();
        let records = if known.is_empty() { Vec::new() } else { lock_table::read(&self.volume).await? };
        for (token, held) in known {
            let Some(record) = records.iter().find(|record| record.token == token) else {
                self.release(&token).await;
                continue;
            };
            let mut held = held.lock().await;
            if self.held.locked().contains_key(&token) {
                self.follow(record, &mut held).await?;
            }
        }
        Ok(())
    }

    pub async fn keep(&self) -> Infallible {
        loop {
            tokio::time::sleep(COMPARE_EVERY).await;
            if let Err(error) = self.compare().await {
                tracing::debug!("the flocks stay as they are for now: {error}");
            }
        }
    }
}
