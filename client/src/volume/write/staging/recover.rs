//! Uploads staged data that earlier clients have left, or makes conflict copies of it.
//!
//! Every step can be repeated after a crash. Data is committed only to the version of the file that it was written to, which the
//! cluster checks. Staged slices are removed after the answer to their commit. If the client dies before that answer, the next
//! client finds the commit by the ids that were recorded before.
//!
//! Data from before a failover is committed to no file. It stays, and is reported. Only `farshore staged upload` makes conflict
//! copies of it.

use super::{Directory, FileRecord, Rest, STRANDED, Sent, StagedFile, UNMATCHED, on, plan};
use crate::backoff;
use crate::error::FsError;
use crate::invalidation::Invalidation;
use crate::session::{Observer, OpError};
use crate::volume::names::entries::unexpected;
use crate::volume::read::content::READ_MAX;
use crate::volume::write::buffer::CommitFailure;
use crate::volume::write::staging;
use crate::volume::{OWNER_BITS, OpenFlags, Volume, Walk};
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::{
    Attr, ErrorKind, Ino, InodeFlags, MAX_NAME, MAX_STAGED_TEXT, NewSlice, NodeKind, Op, Query, QueryReply, RenameMode, Reply,
    SliceId, StagedData, Uuid, file_offset,
};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// Interval between scans for data of clients that have ended.
const SCAN_EVERY: Duration = Duration::from_secs(60);
/// Most slices, and roughly the most blocks, of one commit.
const COMMIT_MAX: usize = 128;
const COMMIT_BLOCKS_MAX: usize = 8192;
/// First and longest delay before a commit is planned anew.
const AGAIN_FIRST: Duration = Duration::from_millis(10);
const AGAIN_MAX: Duration = Duration::from_secs(5);
/// Mode of a conflict copy if the file's own is not known.
const UNKNOWN_MODE: u16 = 0o600;

/// The outcome of the recovery of staged data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Files whose data was uploaded and committed, and its size.
    pub files: u64,
    pub bytes: u64,
    /// Paths of conflict copies, of files that were changed or removed since.
    pub conflicts: Vec<String>,
}

/// Recovers the staged data of ended clients until `stop` is true or the volume is gone.
pub(in crate::volume) async fn run(volume: Weak<Volume>, root: PathBuf, mut stop: watch::Receiver<bool>) {
    loop {
        let Some(volume) = volume.upgrade() else { return };
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            done = volume.recover(&root, false) => match done {
                Ok(Recovered { files: 0, .. }) => {}
                Ok(Recovered { files, bytes, .. }) => {
                    tracing::info!("{bytes} staged bytes of {} are uploaded now", farshore_types::counted(files, "file"))
                }
                Err(error) => tracing::warn!("staged data could not be uploaded yet: {error}"),
            },
        }
        drop(volume);
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            _ = tokio::time::sleep(SCAN_EVERY) => {}
        }
    }
}

fn local(error: io::Error) -> FsError {
    FsError::io(format!("the staging directory: {error}"))
}

/// The name of the conflict copy of a file: unique for the staging directory and the file.
fn conflict_name(name: &str, staging: Uuid, ino: Ino) -> String {
    let suffix = format!(".conflict-{}-{}", &staging.to_string()[..8], ino.0);
    let mut end = name.len().min(MAX_NAME - PART.len() - suffix.len());
    while !name.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{suffix}", &name[..end])
}

/// Added to the name of a conflict copy until it is complete.
const PART: &str = ".part";

#[doc(hidden)]
impl Volume {
    /// Uploads what clients that have ended have staged below `directory`, which was their cache directory.
    #[boxed]
    pub async fn upload_staged(&self, directory: &Path) -> Result<Recovered, FsError> {
        self.recover(&staging::root(directory, self.record.uuid), true).await
    }

    /// Recovers all abandoned directories below `root`. With `is_manual` (an operator's request), includes data from before a failover.
    async fn recover(&self, root: &Path, is_manual: bool) -> Result<Recovered, FsError> {
        let (root, key, top) = (root.to_owned(), self.uploads.disk_key()?, self.confined_to().unwrap_or(Ino::ROOT));
        let taken = tokio::task::spawn_blocking(move || Directory::take_abandoned(&root, key, top)).await;
        let taken = taken.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(local)?;
        let (mut all, mut full) = (Recovered::default(), Ok(()));
        for directory in taken {
            let directory = Arc::new(directory);
            if self.may_recover(&directory).await? && (is_manual || !self.leave_stranded(&directory).await?) {
                match self.recover_directory(&directory, &mut all).await {
                    Err(error) if error.is(ErrorKind::QuotaExceeded) => full = Err(error),
                    done => done?,
                }
            }
        }
        full.map(|()| all)
    }

    /// A client of a subdirectory takes a directory that does not name its top only if it can see all of its files, or their directories.
    async fn may_recover(&self, directory: &Arc<Directory>) -> Result<bool, FsError> {
        if !self.is_confined() || directory.names_its_top() {
            return Ok(true);
        }
        let is_seen = async |ino: Ino| match self.ask_attr(Query::GetAttr { ino }, || format!("attributes of {ino}")).await {
            Err(error) if error.is(ErrorKind::Stale) => Ok(false),
            found => found.map(|_| ino != Ino::ROOT),
        };
        for StagedFile { record, .. } in on(directory, Directory::files).await.map_err(local)? {
            if !is_seen(record.ino).await? && !is_seen(record.parent.unwrap_or(Ino::ROOT)).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the directory has data from before a failover. Reports it once: the failover may have lost an earlier report.
    async fn leave_stranded(&self, directory: &Arc<Directory>) -> Result<bool, FsError> {
        let files = on(directory, Directory::files).await.map_err(local)?;
        if files.iter().any(|file| file.record.version == STRANDED) {
            return Ok(true);
        }
        let failovers = self.session.failovers();
        let Some(file) = files.iter().find(|file| file.record.failovers != failovers) else { return Ok(false) };
        let (path, bytes) = (directory.path.display().to_string(), files.iter().map(StagedFile::bytes).sum());
        let data = StagedData { directory: path, files: files.len() as u64, bytes, conflicts: vec![] };
        self.report(directory.id, Some(data)).await?;
        let record = FileRecord { version: STRANDED, ..file.record.clone() };
        on(directory, move |directory| directory.write_file(&record)).await.map_err(local)?;
        Ok(true)
    }

    async fn recover_directory(&self, directory: &Arc<Directory>, all: &mut Recovered) -> Result<(), FsError> {
        let (mut conflicts, mut full) = (Vec::new(), Ok(()));
        for file in on(directory, Directory::files).await.map_err(local)? {
            let bytes = file.bytes();
            match self.recover_file(directory, file).await {
                Ok(Some(path)) => conflicts.push(path),
                Ok(None) => (all.files, all.bytes) = (all.files + 1, all.bytes + bytes),
                // This file stays staged, and the next one may have another quota.
                Err(error) if error.is(ErrorKind::QuotaExceeded) => full = Err(error),
                Err(error) => return Err(error),
            }
        }
        full?;
        if on(directory, |directory| directory.has_data()).await.map_err(local)? {
            return Ok(());
        }
        // A report of conflict copies stays until an operator has seen it. `conflict_copy` has already reported each copy.
        if conflicts.is_empty() {
            self.report(directory.id, None).await?;
        }
        all.conflicts.extend(conflicts);
        on(directory, Directory::discard).await.map_err(local)
    }

    async fn report(&self, staging: Uuid, data: Option<StagedData>) -> Result<(), FsError> {
        match self.session.call(Op::ReportStaged { staging, data }).await {
            Ok(_) => Ok(()),
            Err(OpError::Refused(kind)) => {
                tracing::warn!("cannot report the staged data to the cluster: {kind}");
                Ok(())
            }
            Err(error) => Err(FsError::of_op(error, "report staged data")),
        }
    }

    /// Commits the staged slices of one file, or makes a conflict copy and returns its path.
    async fn recover_file(&self, directory: &Arc<Directory>, mut file: StagedFile) -> Result<Option<String>, FsError> {
        for failures in 0.. {
            let ino = file.record.ino;
            let now = match self.ask_attr(Query::GetAttr { ino }, || format!("attributes of {ino}")).await {
                Ok(attr) => Some(attr).filter(|attr| attr.kind == NodeKind::File && attr.nlink > 0),
                Err(error) if error.is(ErrorKind::Stale) => None,
                Err(error) => return Err(error),
            };
            if file.record.failovers != self.session.failovers() {
                file.record.version = STRANDED;
            }
            let found = if now.is_some() { self.committed_ids(&file).await? } else { BTreeSet::new() };
            let (committed, rest) = plan(&file, now.as_ref(), &found);
            remove(directory, &mut file, committed).await?;
            match rest {
                Rest::Nothing => return Ok(None),
                Rest::Upload if self.commit_staged(directory, &mut file).await? => {
                    self.caches.invalidated(vec![Invalidation::Inode(ino)]);
                    return Ok(None);
                }
                // The session ended, or somebody changed the file.
                Rest::Upload => tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, failures)).await,
                Rest::Copy if now.is_some() && self.contains_staged(directory, &mut file).await? => {
                    let all = file.slices.keys().copied().collect();
                    remove(directory, &mut file, all).await?;
                    return Ok(None);
                }
                Rest::Copy => return self.conflict_copy(directory, file, now).await.map(Some),
            }
        }
        unreachable!("the loop ends by a return")
    }

    /// Whether the file already contains the staged bytes. Then their commit took effect, and the slices were merged with others since.
    async fn contains_staged(&self, directory: &Arc<Directory>, file: &mut StagedFile) -> Result<bool, FsError> {
        let flags = OpenFlags { read: true, ..OpenFlags::default() };
        let Ok((handle, _)) = self.open(file.record.ino, flags).await else { return Ok(false) };
        let mut is_equal = true;
        for serial in file.slices.keys().copied().collect::<Vec<_>>() {
            let Some((record, data)) = read(directory, file, serial).await? else { continue };
            let start = file_offset(record.chunk, record.position);
            for (offset, expected) in (start..).step_by(READ_MAX as usize).zip(data.chunks(READ_MAX as usize)) {
                is_equal =
                    is_equal && self.read(&handle, offset, expected.len() as u32).await.is_ok_and(|actual| actual == expected);
            }
        }
        self.release(handle).await?;
        Ok(is_equal)
    }

    /// Ids of the slices in those chunks of the file to which a commit may have been sent.
    async fn committed_ids(&self, file: &StagedFile) -> Result<BTreeSet<SliceId>, FsError> {
        let ino = file.record.ino;
        let chunks: BTreeSet<u32> = file.record.sent.values().map(|sent| sent.chunk).collect();
        let mut found = BTreeSet::new();
        for chunk in chunks {
            let context = || format!("slices of chunk {chunk} of {ino}");
            match self.ask(Query::Slices { ino, chunk }, context).await? {
                QueryReply::Slices(views) => found.extend(views.iter().map(|view| view.slice.id)),
                other => return Err(unexpected(&other, context())),
            }
        }
        Ok(found)
    }

    /// Uploads slices under new ids and commits them, if the file still has the version that they were written to. Returns
    /// `false` if the caller must plan again.
    async fn commit_staged(&self, directory: &Arc<Directory>, file: &mut StagedFile) -> Result<bool, FsError> {
        let ino = file.record.ino;
        while !file.slices.is_empty() {
            let (mut slices, mut blocks, mut clear, mut sent, mut issued) = (vec![], 0, false, vec![], vec![]);
            for serial in file.slices.keys().copied().collect::<Vec<_>>() {
                if slices.len() >= COMMIT_MAX || blocks >= COMMIT_BLOCKS_MAX {
                    break;
                }
                let Some((record, data)) = read(directory, file, serial).await? else { continue };
                let (of, checksums, _) = self.uploads.store(self.session.zone_of(ino.0), &self.cut_blocks(&data)).await?;
                let id = of.id;
                // The id stays open until the commit is answered.
                issued.push(of);
                blocks += checksums.len();
                clear |= record.clear_set_id;
                sent.push((serial, Sent { chunk: record.chunk, id }));
                slices.push(NewSlice { chunk: record.chunk, position: record.position, id, size: data.len() as u32, checksums });
            }
            if slices.is_empty() {
                continue;
            }
            if !issued.iter().all(|of| self.uploads.is_current(of)) || file.record.failovers != self.session.failovers() {
                return Ok(false);
            }
            let serials = sent.iter().map(|(serial, _)| *serial).collect();
            file.record.sent.extend(sent);
            let record = file.record.clone();
            on(directory, move |directory| directory.write_file(&record)).await.map_err(local)?;
            let op = Op::CommitStaged { ino, version: file.record.version, slices, clear_set_id: clear };
            match self.session.call_at(op, Some(file.record.modified)).await {
                Ok((Reply::Attr(attr), _)) => file.record.version = attr.version,
                Ok((other, _)) => return Err(unexpected(&other, format!("commit staged data of {ino}"))),
                Err(error) => match self.uploads.commit_failed(error) {
                    CommitFailure::VoidIds | CommitFailure::Refused(ErrorKind::Changed | ErrorKind::Stale) => return Ok(false),
                    CommitFailure::Refused(ErrorKind::Protected) => {
                        file.record.version = UNMATCHED;
                        return Ok(false);
                    }
                    _ => return Err(FsError::of_op(error, format!("commit staged data of {ino}"))),
                },
            }
            remove(directory, file, serials).await?;
        }
        Ok(true)
    }

    fn cut_blocks(&self, data: &Bytes) -> Vec<Bytes> {
        let size = self.record.block_size as usize;
        (0..data.len()).step_by(size).map(|at| data.slice(at..data.len().min(at + size))).collect()
    }

    /// Writes the staged slices to a new file beside the one that they were written to. Returns the new file's path.
    async fn conflict_copy(
        &self,
        directory: &Arc<Directory>,
        mut file: StagedFile,
        now: Option<Attr>,
    ) -> Result<String, FsError> {
        let ino = file.record.ino;
        let (parent, name, is_beside) = self.conflict_location(&file.record, now.is_some()).await?;
        let above = self.path_for_log(parent).await;
        let (above, original) = (above.trim_end_matches('/'), name);
        let name = conflict_name(&original, directory.id, ino);
        let copy = format!("{above}/{name}");
        let (name, part) = (name.as_bytes(), format!("{name}{PART}"));
        let attr = now.unwrap_or_else(|| Attr {
            mode: if file.record.mode == 0 { UNKNOWN_MODE } else { file.record.mode },
            uid: file.record.uid,
            gid: file.record.gid,
            ..Attr::zero(ino, NodeKind::File)
        });
        // An earlier attempt may have ended in the middle, or right after the rename.
        match self.unlink(parent, part.as_bytes()).await {
            Err(error) if !error.is(ErrorKind::NotFound) => return Err(error),
            _ => {}
        }
        // The file's own directory may have kept others out.
        let mode = attr.mode_without_acl() & if is_beside { u16::MAX } else { OWNER_BITS };
        let (handle, _) = self.create(parent, part.as_bytes(), mode, (attr.uid, attr.gid), OpenFlags::READ_WRITE).await?;
        for serial in file.slices.keys().copied().collect::<Vec<_>>() {
            if let Some((record, data)) = read(directory, &mut file, serial).await? {
                let offset = file_offset(record.chunk, record.position);
                self.write(&handle, offset, data).await?;
            }
        }
        self.release(handle).await?;
        match self.rename(parent, part.as_bytes(), parent, name, RenameMode::NoReplace).await {
            Err(error) if error.is(ErrorKind::Exists) => self.unlink(parent, part.as_bytes()).await?,
            renamed => renamed?,
        }
        tracing::warn!(
            "data of {original} is now in {copy}: the file was changed or removed meanwhile, or the data was written under a lock"
        );
        let listed = if copy.len() <= MAX_STAGED_TEXT { copy.clone() } else { String::from_utf8_lossy(name).into_owned() };
        self.report(directory.id, Some(StagedData { conflicts: vec![listed], ..StagedData::default() })).await?;
        let serials = file.slices.keys().copied().collect();
        remove(directory, &mut file, serials).await?;
        Ok(copy)
    }

    /// The directory for a conflict copy, and the name of the file as text: where the file is, or was. If that directory is gone, or
    /// its flags would refuse the copy's rename, the next one above it. Also says whether it is the file's own directory.
    async fn conflict_location(&self, file: &FileRecord, exists: bool) -> Result<(Ino, String, bool), FsError> {
        // For a removed file, the cluster would name its place in the trash, or refuse to answer a confined client.
        let (path, present) =
            if exists { (self.path_of(file.ino).await, self.parent(file.ino).await.ok()) } else { (Ok(None), None) };
        let path = path.or_else(|error| if error.is(ErrorKind::NameTooLong) { Ok(None) } else { Err(error) })?;
        let path = path.or_else(|| file.path.clone());
        let (above, name) = path.as_deref().and_then(|path| path.rsplit_once('/')).unwrap_or_default();
        let name = match &file.created {
            _ if !name.is_empty() => name.to_owned(),
            Some(name) => farshore_types::name::text(name),
            None => format!("inode-{}", file.ino),
        };
        // A path is text, and may be too long for an answer. The number of the directory leads to it in any case.
        match present.or(file.parent) {
            Some(parent) if self.is_fit_directory(parent).await? => Ok((parent, name, true)),
            _ => Ok((self.nearest_directory(above).await?, name, false)),
        }
    }

    /// Whether an inode is a directory that still exists, and allows copies.
    async fn is_fit_directory(&self, ino: Ino) -> Result<bool, FsError> {
        match self.ask_attr(Query::GetAttr { ino }, || format!("attributes of {ino}")).await {
            Ok(attr) => Ok(attr.kind == NodeKind::Directory && attr.nlink > 0 && allows_copies(&attr)),
            Err(error) if error.is(ErrorKind::Stale) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The deepest directory on a path that still exists, and allows copies.
    async fn nearest_directory(&self, path: &str) -> Result<Ino, FsError> {
        let directories = self.walk(Ino::ROOT, path.as_bytes(), Walk::default()).await.directories()?;
        Ok(directories.iter().rfind(|attr| allows_copies(attr)).map_or(Ino::ROOT, |attr| attr.ino))
    }
}

/// Whether a directory is neither immutable nor append-only, and lies outside the trash.
fn allows_copies(directory: &Attr) -> bool {
    directory.flags.protections().is_empty() && !directory.flags.has_any(InodeFlags::TRASH)
}

/// Reads a slice. Puts a damaged one aside, and returns `None`.
async fn read(
    directory: &Arc<Directory>,
    file: &mut StagedFile,
    serial: u64,
) -> Result<Option<(staging::SliceRecord, Bytes)>, FsError> {
    let ino = file.record.ino;
    match on(directory, move |directory| directory.read_slice(ino, serial)).await {
        Ok(slice) => Ok(Some(slice)),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::error!(directory = %directory.path.display(), %ino, serial, "staged data is damaged, and stays there: {error}");
            file.slices.remove(&serial);
            on(directory, move |directory| directory.set_aside(ino, serial)).await.map_err(local)?;
            Ok(None)
        }
        Err(error) => Err(local(error)),
    }
}

/// Removes slices that are committed, or in a conflict copy.
async fn remove(directory: &Arc<Directory>, file: &mut StagedFile, serials: Vec<u64>) -> Result<(), FsError> {
    if serials.is_empty() {
        return Ok(());
    }
    file.slices.retain(|serial, _| !serials.contains(serial));
    let (record, is_last) = (file.record.clone(), file.slices.is_empty());
    let removed = on(directory, move |directory| {
        directory.remove(record.ino, &serials, is_last)?;
        if is_last { Ok(()) } else { directory.write_file(&record) }
    });
    removed.await.map_err(local)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_copy_has_a_name_of_its_own_that_is_not_too_long() {
        let staging = Uuid([0xab; 16]);
        assert_eq!(conflict_name("f.txt", staging, Ino(7)), "f.txt.conflict-abababab-7");
        let long = "ä".repeat(MAX_NAME / 2);
        let name = conflict_name(&long, staging, Ino(u64::MAX));
        assert!(name.len() + PART.len() <= MAX_NAME && name.ends_with("-18446744073709551615"), "{name}");
    }
}
