//! The places at which the volume's operations meet write-back. Without write-back each of them returns at once.

use super::journal::blocking;
use super::rules::WriteBackOptions;
use super::{Direct, WriteBack};
use crate::config::Durable;
use crate::error::FsError;
use crate::volume::Volume;
use crate::volume::names::attributes::commit;
use crate::volume::read::blocks::Access;
use crate::volume::table::OpenInode;
use crate::volume::write::staging::{Stored, journals_root};
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, Locked, NodeKind, Op, Reply};
use std::ops::Range;
use std::sync::Arc;

/// Most entries of one page of a directory, as in the cluster's answers.
const PAGE_MAX: u32 = 4096;

/// The way that an operation takes.
pub(in crate::volume) enum Way {
    /// It is kept back, and has this answer.
    Kept(Reply),
    /// The caller sends it to the cluster, and keeps this until the answer.
    Direct(Option<Direct>),
}

/// A range of a file, and the place of its bytes in the journal.
type Piece = (Range<u64>, Stored);

#[doc(hidden)]
impl Volume {
    /// Turns write-back on: from now on changes are acknowledged when a journal in the staging directory has them. `fsync` still waits for
    /// the bucket and the commit. Must be called before a file is opened.
    pub fn enable_writeback(&self, options: WriteBackOptions) -> Result<(), FsError> {
        let refused = |kind, why: &str| Err(FsError::refused(kind, format!("write-back {why}")));
        let Some(directory) = &self.config.staging_dir else {
            return refused(ErrorKind::InvalidArgument, "needs a staging directory");
        };
        if self.is_read_only() || self.session.only_appends() {
            return refused(ErrorKind::Denied, "needs a client that may read and write");
        }
        if self.config.durable == Durable::AtClose {
            return refused(ErrorKind::InvalidArgument, "replaces `Durable::AtClose`; leave that out");
        }
        let root = journals_root(directory, self.record.uuid);
        std::fs::create_dir_all(&root).map_err(|error| FsError::io(format!("make the directory {}: {error}", root.display())))?;
        if self.open.writeback.set(Arc::new(WriteBack::new(self.journals.clone(), root, options))).is_err() {
            return refused(ErrorKind::InvalidArgument, "is on already");
        }
        self.uploads.keep_back();
        Ok(())
    }

    fn writeback(&self) -> Option<&Arc<WriteBack>> {
        self.open.writeback.get()
    }

    /// Waits until all that write-back keeps back now is committed. Fails if some of it went to a conflict directory instead.
    #[boxed]
    pub async fn commit_kept(&self) -> Result<(), FsError> {
        let Some(writeback) = self.writeback() else { return Ok(()) };
        writeback.commit(self.config.call_timeout).await
    }

    /// As [`Volume::commit_kept`], for an operation that only must not overtake the changes, and that no conflict concerns.
    pub(in crate::volume) async fn wait_for_kept(&self) -> Result<(), FsError> {
        self.write_through(Vec::new()).await.map(drop)
    }

    /// Prepares a change of these inodes that is never kept back. The caller keeps the result until the change is answered.
    pub(in crate::volume) async fn write_through(&self, inos: Vec<Ino>) -> Result<Option<Direct>, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(None) };
        writeback.direct(inos).await.map(Some)
    }

    /// As [`Volume::commit_kept`], but gives up when commits stall.
    pub(in crate::volume) async fn commit_kept_while_moving(&self) -> Result<(), FsError> {
        let Some(writeback) = self.writeback() else { return Ok(()) };
        writeback.commit(self.config.stalled_after).await
    }

    /// Commits what is kept back, releases its leases and removes its journal. Gives up when commits stall.
    pub(in crate::volume) async fn finish_journal(&self) -> Result<(), FsError> {
        let Some(writeback) = self.writeback() else { return Ok(()) };
        writeback.finish(self.config.stalled_after).await
    }

    /// Waits until the cluster has an inode with all its present changes.
    pub(in crate::volume) async fn commit_kept_of(&self, ino: Ino) -> Result<(), FsError> {
        let Some(writeback) = self.writeback() else { return Ok(()) };
        writeback.commit_of(ino).await
    }

    /// Keeps back an operation on names, or on an inode that is not open, or prepares it for the cluster.
    pub(in crate::volume) async fn way_of(&self, op: &Op, context: impl Fn() -> String) -> Result<Way, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(Way::Direct(None)) };
        if let Some(outcome) = Box::pin(writeback.keep(op, (None, Vec::new()), None)).await? {
            return outcome.map(Way::Kept).map_err(|kind| FsError::refused(kind, context()));
        }
        let mut inos: Vec<Ino> = op.subjects().collect();
        if matches!(
            op,
            Op::Unlink { .. } | Op::UnlinkInode { .. } | Op::UnlinkVersion { .. } | Op::Rmdir { .. } | Op::Rename { .. }
        ) {
            for (parent, name) in op.names() {
                // The operation itself reports any error.
                inos.extend(Box::pin(self.lookup(parent, name)).await.ok().map(|attr| attr.ino));
            }
        }
        Ok(Way::Direct(Some(writeback.direct(inos).await?)))
    }

    /// Keeps back a change of an open file's attributes, after its written data. `None` if it must go to the cluster.
    pub(in crate::volume) async fn keep_attributes(&self, inode: &OpenInode, op: Op) -> Result<Option<Attr>, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(None) };
        commit(inode, &self.session).await?;
        if !inode.locks.has_any() {
            let kept = Box::pin(inode.writer.with_flush_lock(writeback.keep(&op, (None, Vec::new()), Some(inode.ino)))).await?;
            if let Some(Ok(Reply::Attr(attr))) = kept {
                return Ok(Some(self.with_local(attr)));
            }
        }
        inode.leave_journal().await.map(|()| None)
    }

    /// The same for a truncation.
    pub(in crate::volume) async fn keep_truncation(&self, inode: &OpenInode, op: &Op) -> Result<Option<Attr>, FsError> {
        let Some(writeback) = self.writeback().filter(|_| !inode.locks.has_any()) else { return Ok(None) };
        let keep = async {
            inode.writer.check()?;
            writeback.keep(op, (None, Vec::new()), Some(inode.ino)).await
        };
        let kept = Box::pin(inode.writer.flush_then(inode, keep)).await?;
        Ok(if let Some(Ok(Reply::Attr(attr))) = kept { Some(self.with_local(attr)) } else { None })
    }

    /// The attributes of an inode with what is kept back, if it has a lease. They serve a file that is open already.
    pub(in crate::volume) fn kept_attr(&self, ino: Ino) -> Option<Attr> {
        self.writeback()?.attr(ino)
    }

    /// The same for a query by a program, which waits for a lease that is going back.
    pub(in crate::volume) async fn leased_attr(&self, ino: Ino) -> Result<Option<Attr>, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(None) };
        Ok(writeback.look(ino, |state| state.attr(ino)).await?.flatten())
    }

    /// The same for an open. The inode must be in the table of open inodes already.
    pub(in crate::volume) async fn leased_file(&self, ino: Ino, reads: bool) -> Result<Option<Attr>, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(None) };
        let Some(journal) = writeback.current() else { return Ok(None) };
        if journal.state().concerns(ino) {
            // A removal that has not seen the file open is complete after this, and so is a release that has not.
            let _ = journal.exclusively(true, |_, _| Ok(())).await;
        }
        // The cluster may audit reads, and a guess must not hide one from it.
        if reads && journal.state().is_guess(ino) {
            return Ok(None);
        }
        let refused = |kind| Err(FsError::refused(kind, format!("open {ino}")));
        match self.leased_attr(ino).await? {
            // Only the cluster knows whether a removed file lies in the trash, so the lease goes back.
            Some(attr) if attr.nlink == 0 => Box::pin(writeback.direct(vec![ino])).await.map(|_| None),
            Some(attr) if attr.kind == NodeKind::Directory => refused(ErrorKind::IsDirectory),
            Some(attr) if attr.kind != NodeKind::File => refused(ErrorKind::InvalidArgument),
            found => Ok(found),
        }
    }

    /// Looks a name up if its directory has a lease.
    pub(in crate::volume) async fn leased_name(
        &self,
        parent: Ino,
        name: &[u8],
    ) -> Result<Option<Result<Ino, ErrorKind>>, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(None) };
        writeback.look(parent, |state| state.lookup(parent, name)).await
    }

    /// Lists a directory if it and its entries have leases. Otherwise waits until the cluster can list it.
    pub(in crate::volume) async fn leased_entries(
        &self,
        ino: Ino,
        after: Option<&[u8]>,
        limit: u32,
    ) -> Result<Option<(Vec<DirEntry>, bool)>, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(None) };
        match writeback.look(ino, |state| state.list(ino, after, limit.min(PAGE_MAX))).await?.flatten() {
            None => writeback.commit_of(ino).await.map(|()| None),
            listed => Ok(listed),
        }
    }

    /// The target of a symbolic link that the journal has made.
    pub(in crate::volume) async fn leased_target(&self, ino: Ino) -> Result<Option<Vec<u8>>, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(None) };
        Ok(writeback.look(ino, |state| state.target(ino)).await?.flatten())
    }

    /// The parent of a directory that the journal has made. Otherwise waits until the cluster knows the parent.
    pub(in crate::volume) async fn leased_parent(&self, ino: Ino) -> Result<Option<Ino>, FsError> {
        let Some(writeback) = self.writeback() else { return Ok(None) };
        match writeback.look(ino, |state| (state.parent(ino), state.attr(ino))).await? {
            // No change that is kept back gives a directory another parent.
            Some((parent, Some(Attr { kind: NodeKind::Directory, .. }))) => Ok(parent),
            Some(_) => writeback.commit_of(ino).await.map(|()| None),
            None => Ok(None),
        }
    }

    /// As [`Volume::usage`]. For an inode whose creation is kept back, the limits are those of its directory.
    #[cfg(feature = "fuse")]
    pub(crate) async fn limits(&self, mut ino: Ino) -> Result<farshore_types::quota::UsageView, FsError> {
        loop {
            let made_in = self.writeback().and_then(|writeback| writeback.current()?.state().made_in(ino));
            match (self.usage(ino).await, made_in) {
                (Err(error), Some(directory)) if error.is(ErrorKind::Stale) => ino = directory,
                (usage, _) => return usage,
            }
        }
    }

    /// Whether the journal can keep a file of this length back, as far as quotas are concerned.
    pub(in crate::volume) fn has_reserved(&self, ino: Ino, length: u64) -> bool {
        let Some(journal) = self.writeback().and_then(|writeback| writeback.current()) else { return false };
        journal.state().has_reserved(ino, length)
    }

    /// Whether the journal has data of a file, or its truncation.
    pub(in crate::volume) fn keeps_data(&self, ino: Ino) -> bool {
        let Some(journal) = self.writeback().and_then(|writeback| writeback.current()) else { return false };
        journal.state().content(ino).is_some_and(|(_, mut writes)| writes.next().is_some())
    }

    /// The committed length of a leased file, and the pieces of the journal that lie in this range of it, the oldest first.
    fn pieces(&self, ino: Ino, wanted: &Range<u64>) -> Option<(u64, Vec<Piece>)> {
        let journal = self.writeback()?.current()?;
        let state = journal.state();
        let (committed_size, writes) = state.content(ino)?;
        let (stored, mut pieces) = (journal.stored.locked(), Vec::new());
        for record in writes {
            for (slice, data) in stored.get(&record.sequence).into_iter().flat_map(|data| data.slices(record)) {
                let start = slice.file_start();
                let range = start.max(wanted.start)..(start + u64::from(slice.size)).min(wanted.end);
                if !range.is_empty() {
                    pieces.push((range.clone(), data.after(range.start - start)));
                }
            }
        }
        Some((committed_size, pieces))
    }

    /// The committed length of a leased file, and the ranges from `offset` on of which the journal has data.
    pub(in crate::volume) fn kept_ranges(&self, ino: Ino, offset: u64) -> Option<(u64, Vec<Range<u64>>)> {
        let (committed_size, pieces) = self.pieces(ino, &(offset..u64::MAX))?;
        Some((committed_size, pieces.into_iter().map(|(range, _)| range).collect()))
    }

    /// Reads bytes that have left the write buffer: committed ones, and over them those in the journal. It looks into the journal first,
    /// because a commit may move bytes from there to the cluster at any time.
    pub(in crate::volume) async fn flushed(
        &self,
        inode: &OpenInode,
        offset: u64,
        length: usize,
        access: Access,
    ) -> Result<Bytes, FsError> {
        let wanted = offset..offset + length as u64;
        let Some((committed_size, pieces)) = self.pieces(inode.ino, &wanted) else {
            return self.committed(inode, offset, length, access).await;
        };
        let (mut data, below) = (vec![0; length], committed_size.min(wanted.end).saturating_sub(offset) as usize);
        if below > 0 && !pieces.iter().any(|(range, _)| *range == wanted) {
            // The cache keeps slices only together with current attributes.
            self.committed_attr_of(inode).await?;
            data[..below].copy_from_slice(&self.committed(inode, offset, below, access).await?);
        }
        if pieces.is_empty() {
            return Ok(data.into());
        }
        let read = blocking(move || {
            for (range, stored) in pieces {
                stored.read(&mut data[(range.start - offset) as usize..(range.end - offset) as usize])?;
            }
            Ok(Bytes::from(data))
        });
        read.await.map_err(|error| FsError::io(format!("read inode {} from the journal: {error}", inode.ino)))
    }
}
