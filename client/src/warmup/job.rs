//! Runs a cache job. The job handles files concurrently, and also the blocks of each file. It records each file or directory that it cannot
//! read, and goes on.

use super::{CacheAction, CacheFigures, CacheReport, CacheStart, CacheTarget};
use crate::Volume;
use crate::buckets::concurrency::Slots;
use crate::error::FsError;
use crate::layout::BlockRef;
use crate::volume::FileHandle;
use crate::volume::OpenFlags;
use crate::volume::read::blocks::{BlockError, NotKept};
use farshore_types::name::quoted;
use farshore_types::{Attr, CHUNK_SIZE, ErrorKind, Ino, Locked, NodeKind, SeekTarget};
use futures::stream::{self, StreamExt, TryStreamExt};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// Delay before the job adds up the size of all files, to estimate the time left. Most jobs end sooner.
const COUNT_AFTER: Duration = Duration::from_secs(1);
/// Chunks of a file whose blocks are asked for ahead of the work.
const CHUNKS_AHEAD: usize = 4;
/// Most errors that wait to be reported, or that a background job logs. Further ones are only counted.
const ERRORS_MAX: usize = 1024;
/// Most errors in one report, and the longest error in bytes. Such a report fits into a control message.
pub(crate) const REPORTED_MAX: usize = 5;
pub(crate) const ERROR_BYTES_MAX: usize = 1000;

#[derive(Debug, Default)]
struct State {
    figures: CacheFigures,
    errors: VecDeque<String>,
    failure: Option<String>,
    ended: bool,
}

pub(super) struct Job {
    volume: Arc<Volume>,
    start: CacheStart,
    state: Mutex<State>,
    stop: watch::Sender<bool>,
    /// Permits for blocks in memory.
    permits: Semaphore,
    slots: Arc<Slots>,
}

/// Why a file was not finished.
enum Unfinished {
    Unreadable(FsError),
    /// No bucket has one of its blocks.
    Absent(FsError),
    /// The cause concerns all files.
    General(String),
}

impl From<FsError> for Unfinished {
    fn from(error: FsError) -> Unfinished {
        if error.is_general() { Unfinished::General(error.to_string()) } else { Unfinished::Unreadable(error) }
    }
}

/// The bytes of one file that were handled. A second pass over the file does not count them again.
#[derive(Default)]
struct FileProgress {
    in_pass: AtomicU64,
    counted: AtomicU64,
}

impl FileProgress {
    /// Returns how many of these bytes lie beyond what was counted before.
    fn advance(&self, bytes: u64) -> u64 {
        let reached = self.in_pass.fetch_add(bytes, Ordering::Relaxed) + bytes;
        reached.saturating_sub(self.counted.fetch_max(reached, Ordering::Relaxed))
    }
}

impl Job {
    /// Begins the work on the present runtime.
    pub fn begin(volume: Arc<Volume>, start: CacheStart, targets: Vec<CacheTarget>) -> Arc<Job> {
        let permits = Semaphore::new(start.threads as usize);
        // The client does not know how large the other members of a cache group are.
        let limit_bytes = if volume.blocks().group().is_some() { u64::MAX } else { volume.config().cache_size };
        let figures = CacheFigures { limit_bytes, ..CacheFigures::default() };
        let state = Mutex::new(State { figures, ..State::default() });
        let (stop, slots) = (watch::Sender::new(false), Slots::new(start.threads));
        let job = Arc::new(Job { volume, start, state, stop, permits, slots });
        let running = job.clone();
        tokio::spawn(async move { running.run(targets).await });
        job
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    pub fn report(&self) -> CacheReport {
        let mut state = self.state();
        let count = state.errors.len().min(REPORTED_MAX);
        let errors: Vec<String> = state.errors.drain(..count).collect();
        let ended = state.ended && state.errors.is_empty();
        CacheReport { figures: state.figures, errors, ended, failure: state.failure.clone().filter(|_| ended) }
    }

    /// Stops the work, unless it is for the background.
    pub fn leave(&self) {
        if !self.start.background {
            self.stop.send_replace(true);
        }
    }

    async fn stopped(&self) {
        // The wait cannot fail, because the job owns the sender.
        let _ = self.stop.subscribe().wait_for(|stop| *stop).await;
    }

    async fn run(&self, targets: Vec<CacheTarget>) {
        let inodes = || {
            stream::iter(targets.clone()).flat_map(|it| self.volume.tree(Ino::from_number(it.ino), it.path.into_bytes())).boxed()
        };
        let work =
            inodes().take_until(self.stopped()).for_each_concurrent(self.start.threads as usize, |(path, found)| async move {
                let done = match found {
                    Ok(file) if file.kind == NodeKind::File => self.file(&file).await,
                    other => other.map(drop).map_err(Unfinished::from),
                };
                done.unwrap_or_else(|why| self.missed(&path.to_vec(), why));
            });
        let count = async {
            tokio::time::sleep(COUNT_AFTER).await;
            let sizes = inodes().map(|(_, found)| found.ok().filter(|it| it.kind == NodeKind::File).map_or(0, |file| file.size));
            let total = sizes.fold(0, |total, size| std::future::ready(total + size)).await;
            self.state().figures.total_bytes = Some(total);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = work => {}
            () = count => unreachable!("it never ends"),
        }
        self.end();
    }

    fn end(&self) {
        let mut state = self.state();
        state.ended = true;
        if self.start.background {
            let CacheFigures { files, failed, bytes, cached_bytes, .. } = state.figures;
            let failure = state.failure.as_deref().unwrap_or("all is done");
            tracing::info!(action = ?self.start.action, files, failed, bytes, cached_bytes, "work on the cache has ended: {failure}");
        }
    }

    fn missed(&self, path: &[u8], why: Unfinished) {
        let mut state = self.state();
        match why {
            Unfinished::Unreadable(error) | Unfinished::Absent(error) => {
                state.figures.failed += 1;
                let text = cut(format!("{}: {error}", quoted(path)));
                if self.start.background {
                    // No command collects the errors of a background job.
                    if state.figures.failed <= ERRORS_MAX as u64 {
                        tracing::warn!("{text}");
                    }
                    return;
                }
                state.errors.push_back(text);
                if state.errors.len() > ERRORS_MAX {
                    state.errors.pop_front();
                }
            }
            Unfinished::General(reason) => {
                state.failure.get_or_insert(cut(reason));
                drop(state);
                self.stop.send_replace(true);
            }
        }
    }

    async fn file(&self, file: &Attr) -> Result<(), Unfinished> {
        // The open is never cancelled, so that its handle is released even if the job stops.
        let handle = match self.volume.open(file.ino, OpenFlags { read: true, ..OpenFlags::default() }).await {
            // It was removed meanwhile.
            Err(error) if error.is(ErrorKind::Stale) || error.is(ErrorKind::NotFound) => return Ok(()),
            opened => opened?.0,
        };
        let done = tokio::select! {
            done = self.blocks(&handle) => Some(done),
            () = self.stopped() => None,
        };
        self.volume.release_reader(handle).await;
        if done.transpose()?.is_some() {
            self.state().figures.files += 1;
        }
        Ok(())
    }

    async fn blocks(&self, handle: &FileHandle) -> Result<(), Unfinished> {
        let progress = FileProgress::default();
        match self.pass(handle, &progress).await {
            // The slice list may be old, and its blocks deleted. The job asks the leader for the current list, once (law 14).
            Err(Unfinished::Absent(_)) => self.volume.discard_metadata(handle),
            done => return done,
        }
        progress.in_pass.store(0, Ordering::Relaxed);
        self.pass(handle, &progress).await
    }

    async fn pass(&self, handle: &FileHandle, progress: &FileProgress) -> Result<(), Unfinished> {
        let size = self.volume.committed_size(handle).await?;
        // Each step has the bytes of the chunks without data, and the beginning of the chunk after them.
        let steps = stream::try_unfold(0, |at| async move {
            if at >= size {
                return Ok(None);
            }
            let data = self.volume.seek(handle, at, SeekTarget::Data).await?.filter(|data| *data < size);
            let start = data.map_or(size, |data| data - data % CHUNK_SIZE);
            Ok::<_, FsError>(Some(((start - at, start), start + CHUNK_SIZE)))
        });
        let of_step = |(skipped, start): (u64, u64)| async move {
            let mut blocks = if start < size {
                self.volume.blocks_in(handle, (start / CHUNK_SIZE) as u32, size).await?
            } else {
                BTreeMap::new()
            };
            if skipped > 0 {
                *blocks.entry(None).or_default() += skipped;
            }
            Ok(blocks)
        };
        let chunks = steps.boxed().map_ok(of_step).try_buffered(CHUNKS_AHEAD).boxed();
        let blocks = chunks
            .map_ok(|blocks| stream::iter(blocks.into_iter().map(Ok::<_, FsError>)))
            .try_flatten()
            .map_err(Unfinished::from);
        blocks.try_for_each_concurrent(self.start.threads as usize, |(block, bytes)| self.block(block, bytes, progress)).await
    }

    /// Handles a block, or a hole, that covers `bytes` of the file.
    async fn block(&self, block: Option<BlockRef>, bytes: u64, progress: &FileProgress) -> Result<(), Unfinished> {
        let (blocks, timeout) = (self.volume.blocks(), self.volume.config().call_timeout);
        let was_cached = match (block, self.start.action) {
            (None, action) => action != CacheAction::Evict,
            (Some(block), action) => {
                let _permit = self.permits.acquire().await.expect("the semaphore is never closed");
                match action {
                    CacheAction::Check => blocks.is_on_disk(block).await,
                    CacheAction::Evict => blocks.forget(block).await,
                    CacheAction::Fill => match blocks.keep(block, &self.slots, timeout).await {
                        // The cache on disk takes only whole blocks.
                        Err(NotKept::Unreadable(BlockError::Withheld)) => false,
                        kept => kept.map_err(|error| not_kept(block, error))?,
                    },
                }
            }
        };
        let bytes = progress.advance(bytes);
        let mut state = self.state();
        state.figures.bytes += bytes;
        state.figures.cached_bytes += if was_cached { bytes } else { 0 };
        Ok(())
    }
}

fn cut(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    text
}

fn not_kept(block: BlockRef, error: NotKept) -> Unfinished {
    let named = |error: BlockError| FsError::io(format!("block {}: {error}", block.key));
    match error {
        NotKept::Unreadable(BlockError::Absent) => Unfinished::Absent(named(BlockError::Absent)),
        NotKept::Unreadable(error) => Unfinished::Unreadable(named(error)),
        NotKept::Refused(reason) => Unfinished::General(reason),
    }
}
