//! Open files: opening, writing, lengths, closing. Reading is in `content`.

#[cfg(feature = "fuse")]
mod reopen;

use super::Volume;
use super::names::attributes::{commit, commit_in_background, learn};
use super::names::entries::Created;
use super::names::queries::attr_in;
use super::read::blocks::Readahead;
use super::table::{OpenInode, Unsent};
use super::write::buffer::{Committed, WriteOffset};
use super::write::flusher::end_use;
use crate::config::Durable;
use crate::error::{FsError, FsErrorKind};
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, MAX_FILE_SIZE, NewNode, NodeKind, Op, Query, Timestamp};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// How a file is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenFlags {
    pub read: bool,
    pub write: bool,
    /// Every write goes to the end of the file, whatever its offset says.
    pub append: bool,
    pub truncate: bool,
    /// The opener is privileged, so its writes do not clear set-id bits.
    pub keep_set_id: bool,
}

impl OpenFlags {
    /// For reading and writing, and nothing else.
    pub const READ_WRITE: OpenFlags = OpenFlags { read: true, write: true, append: false, truncate: false, keep_set_id: false };
}

/// An open file. Clones are the same handle; [`Volume::release`] ends it.
#[derive(Clone, Debug)]
pub struct FileHandle(Arc<HandleInner>);

#[derive(Debug)]
struct HandleInner {
    inode: Arc<OpenInode>,
    flags: OpenFlags,
    /// The history in which it was opened (law 9).
    history: u64,
    ahead: Mutex<Readahead>,
    /// Each fetch ahead holds a clone.
    in_flight: Arc<()>,
    released: AtomicBool,
}

impl FileHandle {
    pub(super) fn new(inode: Arc<OpenInode>, flags: OpenFlags, history: u64) -> FileHandle {
        let (ahead, in_flight, released) = Default::default();
        if flags.write {
            inode.add_writable_handle();
        }
        FileHandle(Arc::new(HandleInner { inode, flags, history, ahead, in_flight, released }))
    }

    pub fn ino(&self) -> Ino {
        self.0.inode.ino
    }

    pub fn flags(&self) -> OpenFlags {
        self.0.flags
    }

    /// Tells this handle from all others that are open.
    pub(crate) fn id(&self) -> usize {
        Arc::as_ptr(&self.0) as usize
    }

    /// Whether the file has changes that are not committed.
    #[cfg(feature = "fuse")]
    pub(crate) fn is_dirty(&self) -> bool {
        !self.0.inode.is_clean()
    }

    /// Whether the handle has ended, or is ending.
    pub(super) fn is_released(&self) -> bool {
        self.0.released.load(Ordering::Acquire)
    }

    pub(super) fn inode(&self) -> &Arc<OpenInode> {
        &self.0.inode
    }

    pub(super) fn ahead(&self) -> &Mutex<Readahead> {
        &self.0.ahead
    }

    /// The number of blocks that are on their way from buckets for later reads through this handle.
    pub(super) fn in_flight(&self) -> u64 {
        Arc::strong_count(&self.0.in_flight) as u64 - 1
    }

    /// Returns a function that registers one more prefetch, if the file is still open and its reader still approaches `offset`.
    pub(super) fn fetches_towards(&self, offset: u64) -> impl Fn() -> Option<Arc<()>> + Clone + use<> {
        let handle = Arc::downgrade(&self.0);
        move || {
            let handle = handle.upgrade()?;
            let is_wanted = handle.ahead.lock().is_ok_and(|ahead| ahead.approaches(offset));
            is_wanted.then(|| handle.in_flight.clone())
        }
    }
}

#[doc(hidden)]
impl Volume {
    /// Opens a file. Asks the leader for its version, unless it is only read and a promise covers it (law 29).
    #[boxed]
    pub async fn open(&self, ino: Ino, flags: OpenFlags) -> Result<(FileHandle, Attr), FsError> {
        if flags.write || flags.truncate {
            self.writable(|| format!("open {ino} for writing"))?;
        }
        let mut inode = self.open.enter(ino);
        let mut opened = self.open_inode(&inode, flags).await;
        if opened.is_ok() && inode.writer.is_stranded() {
            // The open has waited through a failover, and the program has seen nothing of the file yet.
            inode = self.open.enter(ino);
            opened = self.open_inode(&inode, flags).await;
        }
        match opened {
            Ok((history, mut attr)) => {
                let handle = FileHandle::new(inode, flags, history);
                if (flags.write || flags.truncate) && attr.flags.has_any(InodeFlags::IMPORTED) {
                    let _ = self.release(handle).await;
                    return Err(FsError::refused(ErrorKind::Protected, format!("open the imported file {ino} for writing")));
                }
                if flags.truncate && attr.size > 0 {
                    match self.truncate(ino, 0).await {
                        Ok(truncated) => attr = truncated,
                        Err(error) => {
                            let _ = self.release(handle).await;
                            return Err(error);
                        }
                    }
                }
                Ok((handle, self.with_local(attr)))
            }
            Err(error) => {
                self.open.leave(&inode);
                Err(error)
            }
        }
    }

    async fn open_inode(&self, inode: &OpenInode, flags: OpenFlags) -> Result<(u64, Attr), FsError> {
        let ino = inode.ino;
        let _guard = inode.opening.lock().await;
        let leased = self.leased_file(ino, flags.read).await?;
        let only_reads = !flags.write && !flags.truncate;
        let history =
            if only_reads || leased.is_some() { self.session.count_untold_open(ino) } else { self.session.count_open(ino) };
        if let Some(attr) = leased {
            return Ok((history, attr));
        }
        let since = self.cache().seq();
        let (query, context) = (Query::Open { ino }, || format!("open {ino}"));
        let attr =
            if only_reads { attr_in(self.read_metadata(query).await, context) } else { self.ask_attr_at(query, context).await };
        let refusal = match &attr {
            Ok((attr, _)) if attr.kind == NodeKind::Directory => Some(ErrorKind::IsDirectory),
            Ok((attr, _)) if attr.kind != NodeKind::File => Some(ErrorKind::InvalidArgument),
            _ => None,
        };
        let attr = match refusal {
            Some(kind) => Err(FsError::refused(kind, format!("open {ino}"))),
            None => attr,
        };
        match attr {
            Ok(answer) => {
                self.cache().answered(&answer, since, self.cache_time(ino));
                Ok((history, answer.0))
            }
            Err(error) => {
                if self.session.count_close(ino, history) && refusal.is_some() {
                    self.session.close_soon(ino);
                }
                Err(error)
            }
        }
    }

    /// Creates a file and opens it, in one step. Fails with [`ErrorKind::Exists`] if the name exists.
    #[boxed]
    pub async fn create(
        &self,
        parent: Ino,
        name: &[u8],
        mode: u16,
        (uid, gid): (u32, u32),
        flags: OpenFlags,
    ) -> Result<(FileHandle, Attr), FsError> {
        if self.config.durable == Durable::AtClose
            && !self.is_read_only()
            && let Some(file) = self.creations.create(parent, name, (mode, uid, gid), |ino| self.open.enter(ino)).await
        {
            file.inode.made_as.get_or_init(|| (parent, name.to_vec()));
            self.removals.created_in(parent);
            return Ok((FileHandle::new(file.inode, flags, file.history), file.attr));
        }
        let Created { attr, index, opened } = self.make_node(parent, name, (NewNode::File, mode, uid, gid), true).await?;
        let Some(history) = opened else { return self.open(attr.ino, flags).await };
        let inode = self.open.enter(attr.ino);
        inode.made_as.get_or_init(|| (parent, name.to_vec()));
        self.cache().created(&attr, index, self.cache_time(parent));
        Ok((FileHandle::new(inode, flags, history), attr))
    }

    /// Writes all of `data`; returns its length. The data is buffered until flush, fsync or release, or for a few seconds.
    #[boxed]
    pub async fn write(&self, handle: &FileHandle, offset: u64, data: Bytes) -> Result<usize, FsError> {
        if handle.flags().append { self.append(handle, data).await } else { self.write_at(handle, offset, data).await }
    }

    /// As [`Volume::write`], but at the offset even if the handle was opened for appending.
    #[boxed]
    pub async fn write_at(&self, handle: &FileHandle, offset: u64, data: Bytes) -> Result<usize, FsError> {
        self.check_write(handle, offset, data.len())?;
        let inode = handle.inode();
        self.check_room(inode.ino, offset + data.len() as u64).await?;
        inode.unsynced.add(offset..offset + data.len() as u64, &self.session);
        inode.writer.write(WriteOffset::At(offset), data, !handle.flags().keep_set_id, inode.as_ref()).await
    }

    /// As [`Volume::write`], but writes nothing and returns `None` if that would have to wait, or fail. Must be called in a
    /// runtime, because it may start uploads.
    pub fn write_now(&self, handle: &FileHandle, offset: u64, data: &[u8]) -> Option<usize> {
        self.check_write(handle, offset, data.len()).ok()?;
        let inode = handle.inode();
        let (mut at, mut start) = (WriteOffset::At(offset), offset);
        if handle.flags().append {
            start = self.cache().content_attributes(inode.ino, self.cache_time(inode.ino))?.size.max(inode.writer.dirty_end());
            at = WriteOffset::End;
        }
        self.has_known_room(inode.ino, start + data.len() as u64).then_some(())?;
        inode.unsynced.add(start..start + data.len() as u64, &self.session);
        inode.writer.write_now(at, data, !handle.flags().keep_set_id, inode.as_ref()).then_some(data.len())
    }

    /// Fails if so many bytes cannot be written through this handle.
    pub(super) fn check_write(&self, handle: &FileHandle, offset: u64, length: usize) -> Result<(), FsError> {
        let context = || format!("write to {}", handle.ino());
        self.writable(context)?;
        self.valid(handle)?;
        if !handle.flags().write {
            return Err(FsError::new(FsErrorKind::BadHandle, context()));
        }
        if offset.checked_add(length as u64).is_none_or(|end| end > MAX_FILE_SIZE) {
            return Err(FsError::refused(ErrorKind::FileTooLarge, context()));
        }
        Ok(())
    }

    /// Sets a file's length. Commits earlier writes first.
    #[boxed]
    pub async fn truncate(&self, ino: Ino, size: u64) -> Result<Attr, FsError> {
        let context = || format!("truncate {ino} to {size}");
        self.writable(context)?;
        let op = Op::Truncate { ino, size };
        let Some(inode) = self.open.get(ino) else { return self.change_attr(op, context).await };
        match self.keep_truncation(&inode, &op).await? {
            Some(attr) => Ok(attr),
            None => self.resize(&inode, op, context).await,
        }
    }

    /// Changes the length or the holes of an open inode, after earlier writes were committed.
    pub(super) async fn resize(&self, inode: &OpenInode, op: Op, context: impl Fn() -> String) -> Result<Attr, FsError> {
        let change = async {
            inode.begin().await?;
            let answer = self.session.call(op).await;
            learn(inode, answer.map_err(|error| FsError::of_op(error, context()))?, &context)
        };
        let attr = inode.writer.flush_then(inode, change).await?;
        Ok(self.with_local(attr))
    }

    /// Makes a file at least `size` bytes long, for fallocate(2). The cluster decides whether it must grow, because another client may
    /// have appended to it. Reserves no space, since buckets have no limit.
    #[boxed]
    pub async fn extend(&self, handle: &FileHandle, size: u64) -> Result<(), FsError> {
        let ino = handle.ino();
        let context = || format!("extend {ino} to {size}");
        self.writable(context)?;
        self.valid(handle)?;
        if !handle.flags().write {
            return Err(FsError::new(FsErrorKind::BadHandle, context()));
        }
        let inode = handle.inode();
        if self.attr_of(inode).await?.size.max(inode.writer.dirty_end()) < size {
            self.resize(inode, Op::Extend { ino, size }, context).await?;
        }
        Ok(())
    }

    /// Uploads and commits what was written; reports errors of earlier writes. For close(2). With write-back it waits only for the journal.
    #[boxed]
    pub async fn flush(&self, handle: &FileHandle) -> Result<(), FsError> {
        commit(handle.inode(), &self.session).await?;
        if !handle.flags().write || self.keeps_data(handle.ino()) { Ok(()) } else { self.vouch_for_writes(handle).await }
    }

    /// As [`Volume::flush`], for a caller that has not written the data: an error is kept for the next write or flush.
    #[boxed]
    pub async fn flush_for_writer(&self, handle: &FileHandle) {
        commit_in_background(handle.inode(), &self.session).await;
    }

    /// As [`Volume::flush`], since committed data is durable. With write-back it also commits all that is kept back.
    #[boxed]
    pub async fn fsync(&self, handle: &FileHandle) -> Result<(), FsError> {
        let written = handle.inode().unsynced.count();
        commit(handle.inode(), &self.session).await?;
        self.commit_kept().await?;
        if written == 0 {
            return self.vouch_for_earlier_writes(handle).await;
        }
        self.vouch_for_writes(handle).await?;
        handle.inode().unsynced.forget(written);
        Ok(())
    }

    /// Waits until all names that this client has created in a directory are durable. For fsync(2) of the directory.
    #[boxed]
    pub async fn fsync_names(&self, dir: Ino) -> Result<(), FsError> {
        self.creations.wait_in(dir).await?;
        self.commit_kept().await
    }

    /// Flushes, and ends a handle. The end of an inode's last handle also tells the cluster. Changes that could not be
    /// committed are committed later; until then the inode stays open.
    #[boxed]
    pub async fn release(&self, handle: FileHandle) -> Result<(), FsError> {
        let vouched = if handle.inode().unsynced.is_in_doubt(&self.session) { self.flush(&handle).await } else { Ok(()) };
        vouched.and(self.end_handle(handle, false).await)
    }

    /// As [`Volume::release`], for a caller that cannot report the result. The kernel ends a handle some time after close(2), and
    /// another handle may have written by then. An error is kept for that handle's next write or flush.
    #[boxed]
    pub async fn release_unheard(&self, handle: FileHandle) -> Result<(), FsError> {
        let keeps_errors = handle.inode().has_other_writer(handle.0.flags.write);
        self.end_handle(handle, keeps_errors).await
    }

    async fn end_handle(&self, handle: FileHandle, keeps_errors: bool) -> Result<(), FsError> {
        if handle.0.released.swap(true, Ordering::AcqRel) {
            return Err(FsError::new(FsErrorKind::BadHandle, format!("release {} twice", handle.ino())));
        }
        self.release_locks(&handle).await;
        let inode = handle.inode().clone();
        let has_failed = keeps_errors && !commit_in_background(&inode, &self.session).await;
        let mut flushed = if keeps_errors { Ok(()) } else { commit(&inode, &self.session).await };
        if handle.0.flags.write {
            inode.remove_writable_handle();
            // Attributes may have been set since the commit began.
            if flushed.is_ok() && !inode.is_writable() && inode.dirty_attributes().is_some() {
                flushed = commit(&inode, &self.session).await;
            }
        }
        if (has_failed || flushed.is_err()) && !inode.is_clean() {
            self.open.linger(inode, handle.0.history);
        } else {
            end_use(&self.open, &self.session, &inode, handle.0.history).await;
        }
        flushed
    }

    /// Ends a handle that was only read. Does not wait for what others have written to the file.
    pub(crate) async fn release_reader(&self, handle: FileHandle) {
        if !handle.0.released.swap(true, Ordering::AcqRel) {
            self.release_locks(&handle).await;
            end_use(&self.open, &self.session, handle.inode(), handle.0.history).await;
        }
    }

    /// Commits everything, or stages what cannot be committed. Then stops the background tasks and ends the session. Also fails if
    /// changes that write-back had kept have gone to a conflict directory at any time.
    #[boxed]
    pub async fn shutdown(&self) -> Result<(), FsError> {
        let mut committed = self.commit_all().await;
        if committed.is_ok() || self.kept_back().changes == 0 {
            committed = committed.and(self.finish_journal().await);
        }
        let committed = committed.and_then(|()| self.open.writeback.get().map_or(Ok(()), |it| it.check_conflicts()));
        let result = self.stall_monitor.leave().await.map_or(committed, Err);
        self.background.stop().await;
        self.session.shutdown().await;
        result
    }

    /// Adds this client's uncommitted changes to committed attributes.
    pub(super) fn with_local(&self, mut attr: Attr) -> Attr {
        if attr.kind == NodeKind::Directory {
            self.cache().add_pending_times(&mut attr);
        }
        let Some(inode) = self.open.get(attr.ino) else { return self.kept_attr(attr.ino).unwrap_or(attr) };
        if let Some(locked) = inode.locks.version() {
            return locked.over(attr);
        }
        let (end, (modified, is_dirty), dirty) = (inode.writer.dirty_end(), inode.writer.modified(), inode.dirty_attributes());
        let buffered = inode.writer.uncommitted_bytes();
        // A commit may have taken data out of the buffer after the cluster had answered. The cache then has the newer attributes.
        if let Some(committed) = self.cache().last_known(attr.ino).filter(|known| known.version > attr.version) {
            attr = committed;
        }
        attr = self.kept_attr(attr.ino).unwrap_or(attr);
        if is_dirty {
            // Buffered bytes count as new data, since only the cluster knows which of them lie over older ones.
            let allocated = attr.allocated() + buffered;
            attr.size = attr.size.max(end);
            attr.holes = attr.size.saturating_sub(allocated);
            attr.ctime = Timestamp::from_log_time(modified).not_before(attr.ctime);
            attr.mtime = attr.ctime;
        }
        if let Some(Unsent { change, at, .. }) = dirty {
            change.over(&mut attr);
            attr.ctime = Timestamp::from_log_time(at).not_before(attr.ctime);
        }
        attr
    }

    /// Fails if the cluster has another history since the open: the handle's inode number may name another file there (law 9).
    /// The end of a session alone makes no handle stale (law 11).
    pub(crate) fn valid(&self, handle: &FileHandle) -> Result<(), FsError> {
        if handle.0.history == self.session.history() {
            return handle.inode().writer.check();
        }
        Err(FsError::refused(ErrorKind::Stale, format!("inode {} was opened in another history of the volume", handle.ino())))
    }

    /// Attributes on which reads and appends may rely. Asks the cluster if other clients may have changed the inode.
    pub(super) async fn attr_of(&self, inode: &OpenInode) -> Result<Attr, FsError> {
        match inode.locks.version().map(|locked| locked.content_attributes()).or_else(|| self.kept_attr(inode.ino)) {
            Some(attr) => Ok(attr),
            None => self.committed_attr_of(inode).await,
        }
    }

    /// As [`Volume::attr_of`], without what write-back keeps.
    pub(super) async fn committed_attr_of(&self, inode: &OpenInode) -> Result<Attr, FsError> {
        if let Some(attr) = self.cache().content_attributes(inode.ino, self.cache_time(inode.ino)) {
            return Ok(attr);
        }
        let since = self.cache().seq();
        let query = Query::GetAttr { ino: inode.ino };
        let answer = self.ask_attr_at(query, || format!("attributes of {}", inode.ino)).await?;
        self.cache().answered(&answer, since, self.cache_time(inode.ino));
        Ok(answer.0)
    }

    /// A path for messages, or the inode number if there is no path.
    pub(super) async fn path_for_log(&self, ino: Ino) -> String {
        self.path_of(ino).await.ok().flatten().unwrap_or_else(|| format!("inode {ino}"))
    }
}
