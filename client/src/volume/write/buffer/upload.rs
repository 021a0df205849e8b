//! Uploads frozen blocks to the first bucket, and limits the size of the write buffer.
//!
//! An upload goes on until the bucket takes the block, with pauses between the attempts. It ends earlier only if nobody needs it
//! any more, or if the request itself is wrong. An upload also waits for a bucket that refuses the keys or is full: an operator
//! may fix that while the client runs. A caller that waits for an upload can give up at any time, and the upload goes on.
//!
//! Two bounds apply (law 27). The bucket's slots say how many uploads run at once. The blocks that wait or run lie in the write buffer,
//! whose size is `ClientConfig::buffer_size`. The recovery of staged data bypasses the buffer, and uploads one slice at a time.
//! Journals have a bound of their own.

use super::ids::{Issued, SliceIds};
use super::packer::{Packer, Part};
use super::pressure::Pressure;
use super::progress::{Progress, UploadFailureKind};
use crate::backoff;
use crate::buckets::concurrency::Slot;
use crate::buckets::keeper::UPLOADER;
use crate::buckets::limits::Limiter;
use crate::buckets::stores::Stores;
use crate::error::FsError;
use crate::layout::BlockRef;
use crate::session::{OpError, Session};
use crate::volume::read::blocks::Blocks;
use crate::volume::write::staging::{self, Staging};
use bytes::Bytes;
use farshore_codec::{CodecError, Encoding};
use farshore_macros::SendSync;
use farshore_objects::{BucketError, PutOutcome};
use farshore_types::zone::ZoneId;
use farshore_types::{BlockKey, Compression, Locked, SliceId, join_checksums};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// First and longest delay between attempts to PUT a block.
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// Attempts before a block gives its slot to the next one. An upload keeps its slot during the delays, so that the queued blocks
/// do not all hit a dead bucket. The upload yields the slot eventually, since the bucket may refuse only this block.
const ATTEMPTS_IN_SLOT: u32 = 4;
/// Interval at which a writer that waits for buffer space asks for a flush.
const NUDGE: Duration = Duration::from_millis(500);
/// Interval between checks of how much of a block the bucket has acknowledged.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Largest reservation in a write buffer of any size, in bytes.
const RESERVATION_MAX: usize = (u32::MAX >> 1) as usize;

/// How a client writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteOptions {
    /// Bound of the bytes that are buffered at once.
    pub buffer_size: u64,
    /// How long a caller waits for buffer space or for an upload while nothing moves.
    pub silence_max: Duration,
    /// Whether the disk cache stores full-size blocks too. Shorter blocks are always cached, since small files are often read soon.
    pub cache_whole: bool,
}

/// An upload under way. Clones have the same result.
type Upload = Shared<BoxFuture<'static, Result<BlockRef, UploadError>>>;

#[derive(Debug)]
enum State {
    Missing,
    Running(Upload),
    Done(BlockRef),
}

impl State {
    /// Whether the upload must be started, perhaps once more.
    fn needs_start(&self) -> bool {
        match self {
            State::Missing => true,
            State::Running(upload) => matches!(upload.clone().now_or_never(), Some(Err(_))),
            State::Done(_) => false,
        }
    }
}

#[derive(Clone, Debug, thiserror::Error)]
enum UploadError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("no slice id: {0}")]
    Ids(OpError),
    #[error("the upload was stopped: {0}")]
    Stopped(String),
    /// The session has ended, or another bucket is the first one now. The block must be uploaded again, under a new id.
    #[error("the slice id is void")]
    Void,
}

/// Classifies a bucket's error.
fn failure_kind(error: &BucketError) -> UploadFailureKind {
    use BucketError::{BadUrl, Conflict, Corrupt, Full, NotAvailableYet};
    match error {
        Full { .. } => UploadFailureKind::Full,
        Conflict { .. } | Corrupt { .. } | NotAvailableYet { .. } | BadUrl(_) => UploadFailureKind::Wrong,
        _ => UploadFailureKind::Wait,
    }
}

/// The longest delay between attempts. Several attempts fit into `silence_max`, so a waiting caller does not fail after the bucket is back.
fn retry_max(silence_max: Duration) -> Duration {
    (silence_max / 4).clamp(RETRY_FIRST, RETRY_MAX)
}

/// One slice's upload: its id, and its blocks in order.
#[derive(Debug, Default)]
pub(super) struct SliceUpload {
    issued: OnceCell<Issued>,
    /// It stays the same, so that each attempt sends the same bytes.
    encoding: OnceLock<Encoding>,
    blocks: Mutex<Vec<State>>,
    /// An object with this slice id has other content, so the id must not be used again.
    has_conflict: AtomicBool,
    /// The objects that this upload has made. Any other one under its id may belong to a copy of the cluster (law 19).
    pub created: Mutex<Vec<BlockKey>>,
    /// Set if the bytes were stored in a pack instead.
    pub packed: OnceLock<Part>,
}

impl SliceUpload {
    /// The slice id, once there is one.
    pub fn id(&self) -> Option<SliceId> {
        self.issued.get().map(|issued| issued.id)
    }

    pub fn issued(&self) -> Option<Issued> {
        self.issued.get().cloned()
    }

    fn blocks(&self) -> MutexGuard<'_, Vec<State>> {
        self.blocks.locked()
    }
}

/// The state that all writers of a client share.
#[derive(SendSync)]
pub(crate) struct Uploads {
    stores: Arc<Stores>,
    cache: Arc<Blocks>,
    pub(super) session: Arc<Session>,
    ids: Arc<SliceIds>,
    pub(super) block_size: u32,
    budget: Arc<Semaphore>,
    buffer_bytes: usize,
    options: WriteOptions,
    keeps_back: AtomicBool,
    pub(super) packer: Packer,
    pub pressure: Pressure,
    pub progress: Progress,
    pub staging: Staging,
}

impl Uploads {
    pub fn new(
        stores: Arc<Stores>,
        cache: Arc<Blocks>,
        ids: Arc<SliceIds>,
        block_size: u32,
        options: WriteOptions,
        staging: Staging,
    ) -> Arc<Uploads> {
        let buffer_bytes = options.buffer_size.clamp(1, Semaphore::MAX_PERMITS as u64) as usize;
        Arc::new(Uploads {
            stores,
            cache,
            session: ids.session().clone(),
            ids,
            block_size,
            budget: Arc::new(Semaphore::new(buffer_bytes)),
            buffer_bytes,
            options,
            keeps_back: AtomicBool::new(false),
            packer: Packer::default(),
            pressure: Pressure::default(),
            progress: Progress::new(),
            staging,
        })
    }

    /// Uploads of the same session, through other connections.
    pub fn beside(&self, stores: Arc<Stores>, options: WriteOptions) -> Arc<Uploads> {
        Uploads::new(
            stores,
            self.cache.clone(),
            self.ids.clone(),
            self.block_size,
            options,
            Staging::new(None, None, farshore_types::Ino::ROOT),
        )
    }

    pub fn favour_large_packs(&self) {
        self.packer.is_bulk.store(true, Ordering::Relaxed);
    }

    /// Lets writers pass their data to a journal. They then upload no block before its commit is due.
    pub fn keep_back(&self) {
        self.keeps_back.store(true, Ordering::Release);
        self.ids.use_long_ranges();
    }

    pub(super) fn keeps_back(&self) -> bool {
        self.keeps_back.load(Ordering::Acquire)
    }

    /// Largest size of one reservation, in bytes.
    pub fn reservation_max(&self) -> u32 {
        self.buffer_bytes.min(RESERVATION_MAX) as u32
    }

    pub fn limiter(&self) -> &Limiter {
        &self.stores.limiter
    }

    /// Bytes that are buffered now.
    pub fn buffered(&self) -> u64 {
        (self.buffer_bytes - self.budget.available_permits()) as u64
    }

    /// How long a caller waits while nothing moves.
    pub fn silence_max(&self) -> Duration {
        self.options.silence_max
    }

    /// Time since the first failure of the oldest upload that is still repeated.
    pub fn failing_for(&self) -> Option<Duration> {
        self.stores.counters().health.write_failing_for()
    }

    /// Reserves space in the write buffer, if there is enough.
    pub fn try_reserve(&self, bytes: u32) -> Option<OwnedSemaphorePermit> {
        self.budget.clone().try_acquire_many_owned(bytes).ok()
    }

    /// Reserves space in the write buffer. If it is full, waits until commits free enough.
    pub async fn reserve(&self, bytes: u32) -> Result<OwnedSemaphorePermit, FsError> {
        assert!(bytes <= self.reservation_max(), "the caller cuts writes to what can ever fit");
        if let Some(permit) = self.try_reserve(bytes) {
            return Ok(permit);
        }
        let permit = self.wait_for_commits(self.budget.clone().acquire_many_owned(bytes)).await?;
        permit.map_err(|_| FsError::io("the write buffer was closed"))
    }

    /// Waits for `what`, which depends on commits, and asks the flusher to commit. Fails if the bucket refuses blocks for good,
    /// or progress stops.
    pub async fn wait_for_commits<T>(&self, what: impl Future<Output = T>) -> Result<T, FsError> {
        let (began, mut what) = (Instant::now(), std::pin::pin!(what));
        loop {
            self.pressure.ask();
            if let Ok(there) = tokio::time::timeout(NUDGE, &mut what).await {
                return Ok(there);
            }
            if let Some(refusal) = self.progress.refusal() {
                return Err(FsError::io(format!("the write buffer is full: {refusal}")));
            }
            if self.progress.still_since(began) >= self.silence_max() {
                let reason = self.progress.reason().unwrap_or_default();
                let message = format!("the write buffer of {} bytes stayed full: {reason}", self.buffer_bytes);
                return Err(self.progress.given_up(message));
            }
        }
    }

    /// Starts the upload of a frozen block, unless it runs or is done.
    pub(super) fn start(self: &Arc<Self>, zone: ZoneId, upload: &Arc<SliceUpload>, index: u32, data: Bytes) {
        let mut blocks = upload.blocks();
        while blocks.len() <= index as usize {
            blocks.push(State::Missing);
        }
        if blocks[index as usize].needs_start() {
            // The task does not keep the slice: when nobody needs the upload any more, it ends.
            let put = tokio::spawn(self.clone().put(zone, Arc::downgrade(upload), index, data));
            let done = put.map(|done| done.unwrap_or_else(|error| Err(UploadError::Stopped(error.to_string()))));
            blocks[index as usize] = State::Running(done.boxed().shared());
        }
    }

    async fn put(self: Arc<Self>, zone: ZoneId, of: Weak<SliceUpload>, index: u32, data: Bytes) -> Result<BlockRef, UploadError> {
        let unwanted = || UploadError::Stopped("nobody needs it any more".to_owned());
        let (mut failures, mut waits, mut acked_max) = (0, None, 0);
        loop {
            // The blocks of a zone that issues no ids must not take the slots of all others.
            while let Some(upload) = of.upgrade().filter(|_| self.session.sees_zones())
                && let Err(OpError::Unknown) = upload.issued.get_or_try_init(|| self.ids.next(zone)).await
            {}
            let _turn = self.limiter().upload_turn().await;
            let slot = self.stores.first().upload_slot().await;
            self.limiter().pace(slot.transfer());
            for _ in 0..ATTEMPTS_IN_SLOT {
                let upload = of.upgrade().ok_or_else(unwanted)?;
                match self.put_once(&slot, (zone, &upload), index, &data, &mut acked_max).await {
                    Err(UploadError::Void) => return Err(UploadError::Void),
                    Err(UploadError::Bucket(error)) if failure_kind(&error) != UploadFailureKind::Wrong => {
                        self.progress.failed(error.to_string(), failure_kind(&error));
                    }
                    Err(UploadError::Ids(OpError::SessionLost | OpError::Unknown)) => {}
                    Err(error) => {
                        if let UploadError::Bucket(BucketError::Conflict { .. }) = &error {
                            tracing::error!("an object of this name has other content: {error}");
                            upload.has_conflict.store(true, Ordering::Release);
                        } else {
                            self.progress.failed(error.to_string(), UploadFailureKind::Wrong);
                        }
                        return Err(error);
                    }
                    Ok(block) => {
                        self.progress.uploaded();
                        return Ok(block);
                    }
                }
                drop(upload);
                waits.get_or_insert_with(|| self.stores.counters().write_waits());
                tokio::time::sleep(backoff::delay(RETRY_FIRST, retry_max(self.silence_max()), failures)).await;
                failures += 1;
            }
        }
    }

    /// One attempt to PUT a block. `acked_max` has the most bytes that the bucket has acknowledged in one of the attempts.
    async fn put_once(
        &self,
        slot: &Slot,
        (zone, upload): (ZoneId, &SliceUpload),
        index: u32,
        data: &Bytes,
        acked_max: &mut u64,
    ) -> Result<BlockRef, UploadError> {
        let issued = upload.issued.get_or_try_init(|| self.ids.next(zone)).await.map_err(UploadError::Ids)?;
        let (first, bucket_serial) = self.stores.first_with_serial();
        if issued.bucket_serial != bucket_serial || !self.ids.is_current(issued) {
            return Err(UploadError::Void);
        }
        let key = BlockKey { slice: issued.id, index, size: data.len() as u32 };
        let stored = self.encode(upload, key, data).await?;
        let block = BlockRef { key, crc32c: crc32c::crc32c(&stored), stored_length: stored.len() as u32 };
        let put = UPLOADER.scope(self.session.id(), first.put(slot, &key, stored.clone(), block.crc32c));
        let outcome = self.watched(slot, acked_max, put).await?;
        upload.created.locked().extend((outcome == PutOutcome::Created).then_some(key));
        if self.options.cache_whole || key.size < self.block_size {
            self.cache.remember(block, &stored);
        }
        Ok(block)
    }

    /// The bytes to store for a block.
    async fn encode(&self, upload: &SliceUpload, key: BlockKey, data: &Bytes) -> Result<Bytes, UploadError> {
        let (how, codec, data) =
            (*upload.encoding.get_or_init(|| Encoding::new(self.cache.compression())), self.cache.codec.clone(), data.clone());
        if how.compression == Compression::None && !codec.is_encrypted() {
            return Ok(data);
        }
        let encoded = tokio::task::spawn_blocking(move || codec.encode(key, &data, how)).await;
        Ok(encoded.map_err(|error| UploadError::Stopped(error.to_string()))??)
    }

    pub fn stores(&self) -> &Stores {
        &self.stores
    }

    /// The key of staged data and journals. Fails if the volume is encrypted and the client lacks its key.
    pub fn disk_key(&self) -> Result<staging::Key, FsError> {
        Ok(self.cache.codec.key().map_err(|error| FsError::io(error.to_string()))?.cloned())
    }

    /// Runs an attempt, and records progress whenever the bucket has acknowledged more than in the attempts before. So a bucket that
    /// takes a block and refuses it each time makes no progress.
    async fn watched<T>(&self, slot: &Slot, acked_max: &mut u64, attempt: impl Future<Output = T>) -> T {
        let (before, mut attempt) = (slot.acknowledged(), std::pin::pin!(attempt));
        loop {
            if let Ok(done) = tokio::time::timeout(CHECK_EVERY, &mut attempt).await {
                return done;
            }
            let acknowledged = slot.acknowledged() - before;
            if acknowledged > *acked_max {
                *acked_max = acknowledged;
                self.progress.moved();
            }
        }
    }

    /// Waits for the uploads of all `blocks` of a slice. Starts those that were never started, or that failed before.
    pub(super) async fn finish(
        self: &Arc<Self>,
        zone: ZoneId,
        upload: &Arc<SliceUpload>,
        blocks: &[Bytes],
    ) -> Result<(SliceId, Vec<u32>), FsError> {
        assert!(!blocks.is_empty(), "a slice has at least one byte");
        for (index, data) in blocks.iter().enumerate() {
            self.start(zone, upload, index as u32, data.clone());
        }
        let checksums = self.wait(upload, blocks.len()).await?;
        let id = upload.id().ok_or_else(|| FsError::io("upload: no slice id"))?;
        Ok((id, checksums))
    }

    /// Waits for the uploads of a slice's first `count` blocks, which were all started. Returns [`farshore_types::NewSlice::checksums`].
    pub(super) async fn wait(&self, upload: &SliceUpload, count: usize) -> Result<Vec<u32>, FsError> {
        let given_up = match self.progress.during(self.silence_max(), self.checksums(upload, count)).await {
            Some(Ok(checksums)) => return Ok(checksums),
            Some(Err(error @ UploadError::Void)) => return Err(FsError::io(format!("upload: {error}"))),
            Some(Err(error)) => FsError::io(format!("upload: {error}")),
            None => {
                let reason = self.progress.reason().unwrap_or_else(|| "the bucket does not answer".to_owned());
                self.progress.given_up(format!("upload: nothing moved for {} s: {reason}", self.silence_max().as_secs()))
            }
        };
        self.stores.counters().write_failed();
        Err(given_up)
    }

    async fn checksums(&self, upload: &SliceUpload, count: usize) -> Result<Vec<u32>, UploadError> {
        let mut blocks = Vec::with_capacity(count);
        for index in 0..count {
            let running = match &upload.blocks()[index] {
                State::Done(block) => Err(*block),
                State::Running(running) => Ok(running.clone()),
                State::Missing => unreachable!("the caller has started all uploads"),
            };
            let block = match running {
                Ok(running) => running.await?,
                Err(block) => block,
            };
            upload.blocks()[index] = State::Done(block);
            blocks.push(block);
        }
        let (checksums, lengths): (Vec<u32>, Vec<u32>) = blocks.iter().map(|block| (block.crc32c, block.stored_length)).unzip();
        let has_frames = blocks.iter().any(|block| block.stored_length != block.key.size);
        Ok(if has_frames { join_checksums(&checksums, &lengths) } else { checksums })
    }

    /// Removes cached blocks from the disk that has the staged data, at least `bytes` if there are as many. Returns the removed bytes.
    pub async fn free_cache(&self, bytes: u64) -> u64 {
        match self.staging.path() {
            Some(path) => self.cache.free_disk(&path, bytes).await,
            None => 0,
        }
    }

    /// Whether a commit of the present session may use the slice id.
    pub fn is_current(&self, issued: &Issued) -> bool {
        self.ids.is_current(issued)
    }

    /// Whether the slice's blocks have to be uploaded again, because the session or the first bucket has changed, or they are too new.
    pub(super) fn is_void(&self, upload: &SliceUpload) -> bool {
        upload.issued.get().is_some_and(|issued| !self.is_current(issued))
    }

    /// Whether a commit may use the slice id, once there is one.
    pub(super) fn is_usable(&self, upload: &SliceUpload) -> bool {
        !upload.has_conflict.load(Ordering::Acquire) && !self.is_void(upload)
    }

    /// Lets these uploads, which have connections of their own, go to the same bucket as those of `main`.
    pub async fn follow_first(&self, main: &Uploads) {
        self.stores.follow_first(&main.stores).await;
    }

    /// Discards the slice ids that the client has, because the cluster refuses them.
    pub(super) fn discard_ids(&self) {
        self.ids.discard();
    }

    /// Uploads a slice that is in no write buffer. Returns its checksums, its id, which must be kept until the commit is
    /// answered, and the objects that it has made.
    pub async fn store(self: &Arc<Self>, zone: ZoneId, blocks: &[Bytes]) -> Result<(Issued, Vec<u32>, Vec<BlockKey>), FsError> {
        loop {
            let upload = Arc::new(SliceUpload::default());
            match self.finish(zone, &upload, blocks).await {
                Err(_) if self.is_void(&upload) => {}
                Err(error) => return Err(error),
                Ok((_, checksums)) => {
                    let issued = upload.issued().expect("the upload has an id, since it is done");
                    return Ok((issued, checksums, upload.created.locked().clone()));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
