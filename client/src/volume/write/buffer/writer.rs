//! The writer of one inode, shared by all its handles in this client.
//!
//! Slices are uploaded in any order. They are committed in the order in which they were written, by one flush at a
//! time. A slice leaves the buffer only after its commit was answered and the inode's cached state includes it. So a
//! reader finds the data in at least one of the two.

mod append;
mod at_end;
mod batch;
mod failed;
mod keep;
mod store;
mod stranded;
mod uncommitted;

pub(crate) use uncommitted::Uncommitted;

use super::pending::{FullBlock, Pending};
use super::tails::Tails;
use super::upload::{SliceUpload, Uploads};
use crate::backoff;
use crate::error::FsError;
use crate::session::OpError;
use crate::volume::write::staging::Sent;
use bytes::Bytes;
use farshore_types::{Attr, Ino, Locked, LogIndex, LogTime, Op, Reply};
use futures::future::{BoxFuture, OptionFuture};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use store::Stored;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::Instant;

/// Most uncommitted slices of one inode. At the limit a write waits for commits.
const PENDING_MAX: usize = 1024;
/// Largest part of a write that is buffered at a time, in bytes.
const PART_BYTES_MAX: u32 = 1 << 20;
/// First and longest delay before the same bytes are uploaded again under new ids.
const RECOMMIT_FIRST: Duration = Duration::from_millis(5);
const RECOMMIT_MAX: Duration = Duration::from_secs(5);

/// The inode that a writer commits to.
pub(crate) trait Committed: Sync {
    /// Takes the attributes after a change by this client, and the index of the log entry that made it.
    fn committed(&self, attr: Attr, index: LogIndex);
    /// The committed length.
    fn size(&self) -> u64;
    /// Called before every commit: sends the operations that must precede it, such as the inode's creation.
    fn begin(&self) -> BoxFuture<'_, Result<(), FsError>>;
    /// Fails if the cluster has not created the inode.
    fn created(&self) -> BoxFuture<'_, Result<(), FsError>>;
    /// Offers a commit, with its time and its blocks, to the client's journal. Returns whether that has taken it.
    fn keep(&self, op: Op, at: LogTime, blocks: Vec<Bytes>) -> BoxFuture<'_, Result<bool, FsError>>;
}

/// Which data to flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushScope {
    /// Everything written before the call.
    All,
    /// The oldest slices that cannot grow any more.
    Sealed,
}

/// Where a write goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteOffset {
    At(u64),
    /// The end of the file.
    End,
}

struct Buffer {
    pending: Pending<Arc<SliceUpload>>,
    permit: Option<OwnedSemaphorePermit>,
    /// Error about discarded data, until a caller has received it.
    lost: Option<FsError>,
    /// Error about data that could not be committed yet, until a caller has received it.
    failure: Option<FsError>,
    since: Option<Instant>,
    /// The time of the last change of content through this client, on the cluster's clock. The next commit gives it to the file.
    modified: LogTime,
    clear_set_id: bool,
    is_stranded: bool,
    in_doubt: Option<at_end::AppendCommit>,
}

pub(crate) struct Writer {
    ino: Ino,
    /// How many failovers the volume had when the inode was opened.
    failovers: u32,
    uploads: Arc<Uploads>,
    tails: Arc<Tails>,
    buffer: Mutex<Buffer>,
    flushing: tokio::sync::Mutex<()>,
    /// Signals that slices have left the buffer.
    forgotten: Notify,
}

/// One slice of a commit.
struct Sending {
    serial: u64,
    chunk: u32,
    position: u32,
    size: u32,
    is_appended: bool,
    /// Whether it is a small file's beginning, whose upload has not begun.
    may_pack: bool,
    upload: Arc<SliceUpload>,
    blocks: Vec<Bytes>,
}

/// Result of an attempt to commit.
enum Attempt {
    Done,
    /// The slice ids are no longer valid. Upload again under new ones.
    Again,
}

impl Writer {
    pub fn new(ino: Ino, uploads: Arc<Uploads>, tails: Arc<Tails>) -> Writer {
        let pending = Pending::new(uploads.block_size);
        let (permit, lost, failure, since, modified, clear_set_id) = Default::default();
        let buffer = Buffer { pending, permit, lost, failure, since, modified, clear_set_id, is_stranded: false, in_doubt: None };
        let (flushing, forgotten) = Default::default();
        Writer { ino, failovers: uploads.session.failovers(), uploads, tails, buffer: Mutex::new(buffer), flushing, forgotten }
    }

    /// Buffers all of `data`; waits for space. Fails with the error of an earlier write if no caller has received it yet. A
    /// caller who gives up while this waits has written nothing, and interrupts no commit.
    pub async fn write(&self, at: WriteOffset, data: Bytes, clear_set_id: bool, inode: &dyn Committed) -> Result<usize, FsError> {
        let part_max = PART_BYTES_MAX.min(self.uploads.reservation_max()) as usize;
        let mut at = at;
        for part in data.chunks(part_max) {
            let permit = self.uploads.reserve(part.len() as u32).await?;
            if self.lock().pending.slices().count() >= PENDING_MAX {
                self.uploads.wait_for_commits(self.below_limit()).await?;
            }
            let mut buffer = self.lock();
            self.check_in(&buffer)?;
            if let Some(error) = buffer.lost.take().or_else(|| buffer.failure.take()) {
                return Err(error);
            }
            let end = self.add(&mut buffer, permit, (at, part), clear_set_id, inode);
            at = if at == WriteOffset::End { at } else { WriteOffset::At(end) };
        }
        Ok(data.len())
    }

    /// Buffers all of `data`, unless that would have to wait, or fail: then writes nothing and returns `false`. Must be called in a
    /// runtime, because it may start uploads.
    pub fn write_now(&self, at: WriteOffset, data: &[u8], clear_set_id: bool, inode: &dyn Committed) -> bool {
        if data.is_empty() || data.len() > PART_BYTES_MAX as usize {
            return false;
        }
        let Some(permit) = self.uploads.try_reserve(data.len() as u32) else { return false };
        let mut buffer = self.lock();
        let has_failed = buffer.is_stranded || buffer.lost.is_some() || buffer.failure.is_some();
        if has_failed || buffer.pending.slices().count() >= PENDING_MAX {
            return false;
        }
        self.add(&mut buffer, permit, (at, data), clear_set_id, inode);
        true
    }

    /// Adds `part` to the buffer, with the permit for its space. Returns the file offset at which `part` ends.
    fn add(
        &self,
        buffer: &mut Buffer,
        permit: OwnedSemaphorePermit,
        (at, part): (WriteOffset, &[u8]),
        clear_set_id: bool,
        inode: &dyn Committed,
    ) -> u64 {
        let offset = match at {
            WriteOffset::At(offset) => offset,
            WriteOffset::End => inode.size().max(buffer.pending.end()),
        };
        buffer.clear_set_id |= clear_set_id;
        buffer.modified = self.uploads.session.now();
        buffer.since.get_or_insert_with(Instant::now);
        match &mut buffer.permit {
            Some(total) => total.merge(permit),
            none => *none = Some(permit),
        }
        let full = match at {
            WriteOffset::End => buffer.pending.append(offset, part, Arc::default),
            _ => buffer.pending.write(offset, part, Arc::default),
        };
        self.start(buffer, full);
        offset + part.len() as u64
    }

    async fn below_limit(&self) {
        loop {
            let forgotten = self.forgotten.notified();
            if self.lock().pending.slices().count() < PENDING_MAX {
                return;
            }
            forgotten.await;
        }
    }

    fn start(&self, buffer: &mut Buffer, full: Vec<FullBlock>) {
        let is_wanted = !buffer.is_stranded;
        for block in full.into_iter().filter(|_| is_wanted) {
            let slice = buffer.pending.slice_mut(block.serial).expect("a block was frozen in a slice that is there");
            let upload = slice.upload.clone();
            if slice.is_sealed() {
                self.uploads.pressure.work.notify_one();
            }
            if !self.uploads.keeps_back() {
                self.uploads.start(self.zone(), &upload, block.index, block.data);
            }
        }
    }

    /// Uploads and commits. While the bucket or the cluster does not answer, waits, and the data stays buffered. Data that
    /// the cluster refuses is discarded, and the error returned.
    pub async fn flush(&self, scope: FlushScope, inode: &dyn Committed) -> Result<(), FsError> {
        let _guard = self.flushing.lock().await;
        self.flush_locked(scope, inode).await
    }

    /// Flushes, then runs `then` before any other flush: for truncation, which must not overtake writes.
    pub async fn flush_then<T>(
        &self,
        inode: &dyn Committed,
        then: impl Future<Output = Result<T, FsError>>,
    ) -> Result<T, FsError> {
        let _guard = self.flushing.lock().await;
        self.flush_locked(FlushScope::All, inode).await?;
        // A truncation changes the content as well.
        self.lock().modified = self.uploads.session.now();
        then.await
    }

    /// Flushes everything. Runs `then` right after sending the last commit, without waiting for its answer, since the
    /// session keeps the order of operations. If the commit must be repeated, calls `then` again.
    pub async fn flush_with<T, F>(&self, inode: &dyn Committed, then: impl Fn() -> F) -> Result<T, FsError>
    where
        F: Future<Output = Result<T, FsError>>,
    {
        let _guard = self.flushing.lock().await;
        self.settle(inode).await?;
        let target = self.lock().pending.slices().last().map_or(0, |slice| slice.serial);
        let outcome = loop {
            if self.append(target, inode).await? {
                continue;
            }
            let (mut batch, clear_set_id) = self.batch(FlushScope::All, target);
            if batch.is_empty() {
                break then().await;
            }
            if self.lock().pending.slices().nth(batch.len()).is_some_and(|slice| slice.serial <= target) {
                self.commit(batch, clear_set_id, inode).await?;
                continue;
            }
            break self.commit_with(&mut batch, clear_set_id, inode, &then).await?;
        };
        self.report()?;
        outcome
    }

    async fn commit_with<T, F>(
        &self,
        batch: &mut [Sending],
        clear_set_id: bool,
        inode: &dyn Committed,
        then: &impl Fn() -> F,
    ) -> Result<Result<T, FsError>, FsError>
    where
        F: Future<Output = Result<T, FsError>>,
    {
        let mut refused = None;
        for failures in 0.. {
            match Box::pin(self.attempt(batch, clear_set_id, inode, Some(then()))).await? {
                (Attempt::Done, Some(outcome)) => return Ok(outcome),
                (Attempt::Done, None) => return Ok(then().await),
                (Attempt::Again, _) => self.prepare_again(batch, &mut refused, failures).await?,
            }
        }
        unreachable!("the loop ends by a return")
    }

    /// As [`Writer::flush`], but without a caller: keeps an error for the next write, until a flush succeeds. Returns whether all went
    /// well.
    pub async fn flush_in_background(&self, scope: FlushScope, inode: &dyn Committed) -> bool {
        let _guard = self.flushing.lock().await;
        let done = self.commit_pending(scope, inode).await;
        let mut buffer = self.lock();
        let Err(error) = done else {
            buffer.failure = None;
            return true;
        };
        if buffer.lost.is_none() && buffer.failure.replace(error.clone()).is_none() {
            tracing::warn!(ino = %self.ino, "written data could not be committed yet: {error}");
        }
        false
    }

    /// Runs `then` while no flush runs. Does not flush.
    pub async fn with_flush_lock<T>(&self, then: impl Future<Output = T>) -> T {
        let _guard = self.flushing.lock().await;
        then.await
    }

    /// Records that a change of this inode was discarded. The next write or flush returns the error.
    pub fn lose(&self, error: FsError) {
        self.lock().lost.get_or_insert(error);
    }

    async fn flush_locked(&self, scope: FlushScope, inode: &dyn Committed) -> Result<(), FsError> {
        // Many calls may flush, and the future of each would otherwise contain this large one.
        let done = Box::pin(self.commit_pending(scope, inode)).await;
        let reported = self.report();
        done.and(reported)
    }

    /// Returns the error about discarded data, once. Forgets errors about data that could not be committed yet.
    fn report(&self) -> Result<(), FsError> {
        let mut buffer = self.lock();
        buffer.failure = None;
        self.check_in(&buffer)?;
        buffer.lost.take().map_or(Ok(()), Err)
    }

    async fn commit_pending(&self, scope: FlushScope, inode: &dyn Committed) -> Result<(), FsError> {
        self.settle(inode).await?;
        if self.keep(scope, inode).await? {
            return Ok(());
        }
        let target = self.lock().pending.slices().last().map_or(0, |slice| slice.serial);
        loop {
            if scope == FlushScope::All && self.append(target, inode).await? {
                continue;
            }
            let (batch, clear_set_id) = self.batch(scope, target);
            if batch.is_empty() {
                return Ok(());
            }
            self.commit(batch, clear_set_id, inode).await?;
        }
    }

    async fn commit(&self, mut batch: Vec<Sending>, clear_set_id: bool, inode: &dyn Committed) -> Result<(), FsError> {
        let mut refused = None;
        for failures in 0.. {
            match Box::pin(self.attempt(&mut batch, clear_set_id, inode, None::<std::future::Ready<()>>)).await?.0 {
                Attempt::Done => return Ok(()),
                Attempt::Again => self.prepare_again(&mut batch, &mut refused, failures).await?,
            }
        }
        unreachable!("the loop ends by a return")
    }

    /// Lets the slices of a failed attempt be uploaded under new ids, after a pause that grows with the number of failures. `refused`
    /// has the time of the first failure, because the time that the upload took before it does not count (law 27).
    async fn prepare_again(&self, batch: &mut [Sending], refused: &mut Option<Instant>, failures: u32) -> Result<(), FsError> {
        self.renew(batch, |_| true);
        if refused.get_or_insert_with(Instant::now).elapsed() >= self.uploads.silence_max() {
            let seconds = self.uploads.silence_max().as_secs();
            return Err(FsError::io(format!(
                "commit of inode {}: the session, epoch or bucket kept changing for {seconds} s",
                self.ino
            )));
        }
        tokio::time::sleep(backoff::delay(RECOMMIT_FIRST, RECOMMIT_MAX, failures)).await;
        Ok(())
    }

    /// Uploads and commits once. Runs `behind` right after sending the commit, and returns its result. The result is
    /// `None` if no commit was sent, or if `behind` may have overtaken it.
    async fn attempt<T>(
        &self,
        batch: &mut [Sending],
        clear_set_id: bool,
        inode: &dyn Committed,
        behind: Option<impl Future<Output = T>>,
    ) -> Result<(Attempt, Option<T>), FsError> {
        self.check()?;
        let session = &self.uploads.session;
        let Some(Stored { op, uploads }) = self.store(batch, clear_set_id, inode).await? else {
            return Ok((Attempt::Again, None));
        };
        inode.begin().await?;
        let staging = &self.uploads.staging;
        if staging.is_used() {
            let sent = batch
                .iter()
                .zip(&uploads)
                .filter_map(|(of, upload)| Some((of.serial, Sent { chunk: of.chunk, id: upload.id()? })));
            staging.sending(self.ino, sent.collect()).await;
        }
        let context = || format!("commit {} of inode {}", farshore_types::counted(batch.len(), "slice"), self.ino);
        let serials: Vec<u64> = batch.iter().map(|slice| slice.serial).collect();
        // `join` polls `commit` first, so the session sends the commit before the operation of `behind`.
        let modified = self.lock().modified;
        let appended = op.basic().filter(|op| matches!(op, Op::AppendSlices { .. })).cloned();
        let commit = session.call_past_leases(op, false, Some(modified));
        let ((committed, was_repeated), behind) = futures::future::join(commit, OptionFuture::from(behind)).await;
        let (committed, behind) = (committed.map(|done| (done.reply, done.index)), behind.filter(|_| !was_repeated));
        if let (Some(op), &Err(error @ (OpError::SessionLost | OpError::Unknown | OpError::Denied))) = (appended, &committed) {
            return Ok((if self.doubt((op, serials), error, inode).await? { Attempt::Done } else { Attempt::Again }, None));
        }
        let attempt = match committed {
            Ok((Reply::Attr(attr), index)) => {
                self.record_tail(batch, attr.size);
                self.finish_commit(&serials, (attr, index), inode).await;
                Ok(Attempt::Done)
            }
            Ok((other, _)) => Err(FsError::io(format!("{}: unexpected answer {other:?}", context()))),
            Err(error) => self.failed(&serials, error, context(), inode).await,
        };
        Ok((attempt?, behind))
    }

    /// Removes the staged copies of slices that have left the buffer. `version` is the file's new version.
    async fn unstage(&self, serials: &[u64], version: Option<LogIndex>) {
        if self.uploads.staging.is_used() {
            self.uploads.staging.remove(self.ino, serials.to_vec(), version).await;
        }
    }

    /// Replaces the uploads of the selected slices, so that they get new ids.
    fn renew(&self, batch: &mut [Sending], which: impl Fn(&SliceUpload) -> bool) {
        let mut buffer = self.lock();
        for slice in batch.iter_mut().filter(|slice| which(&slice.upload)) {
            slice.upload = Arc::default();
            if let Some(kept) = buffer.pending.slice_mut(slice.serial) {
                kept.upload = slice.upload.clone();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.locked()
    }

    /// Removes the oldest slices from the buffer and frees their space.
    fn forget_first(&self, count: usize) {
        forget_first(&mut self.lock(), count);
        self.forgotten.notify_waiters();
    }
}

fn forget_first(buffer: &mut Buffer, count: usize) {
    buffer.pending.remove_first(count);
    let left: u64 = buffer.pending.slices().map(|slice| u64::from(slice.length())).sum();
    if buffer.pending.is_empty() {
        (buffer.permit, buffer.since, buffer.clear_set_id) = (None, None, false);
        return;
    }
    buffer.since = Some(Instant::now());
    if let Some(permit) = &mut buffer.permit {
        let excess = (permit.num_permits() as u64).saturating_sub(left);
        drop(permit.split(excess as usize));
    }
}
