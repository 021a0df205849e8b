//! Keeps data on the client's disk while its commit is stalled.
//!
//! Staging protects written data against a crash or a stop of the client. It acknowledges nothing: `close` and `fsync` still
//! wait for the commit, and the data stays in the write buffer. So a client that lives on never reads its staging directory.
//! The next client with the same staging directory, or `farshore staged upload`, uploads what is left there.
//!
//! A staged slice has no id, since an id belongs to a session (law 17). It is removed only after the answer to its commit.
//!
//! `format` encodes the files, `directory` handles their layout and ownership, and `plan` decides what becomes of data that a
//! client has left. [`Staging`] is the staging area of a running client. `journal` has the files of write-back.
//! `stall_monitor` stages data whose commit has stalled, `stranded` that from before a failover, and `recover` uploads what others have left.

mod directory;
mod export;
mod format;
mod journal;
mod plan;
pub(in crate::volume) mod recover;
mod sealed;
pub(in crate::volume) mod stall_monitor;
pub(in crate::volume) mod stranded;

pub(crate) use directory::{Directory, StagedFile, directories_in};
pub use export::{Export, Exported, export_staged};
pub(crate) use format::{FileRecord, STRANDED, Sent, SliceRecord, UNMATCHED};
pub use journal::{JournalListing, list_journals};
pub(crate) use journal::{Segments, Stored, journals_root};
pub(crate) use plan::{Rest, plan};

use super::buffer::Uncommitted;
use farshore_types::{Ino, Locked, LogIndex, Uuid};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Name of the directory, in the one that the user named, below which each volume has its staging directories.
const TOP: &str = "staged";

/// The key that encrypts what is kept on disk; `None` if the volume is not encrypted.
pub(crate) type Key = Option<Arc<farshore_codec::VolumeKey>>;

/// Where the staging directories of a volume lie.
pub(crate) fn root(directory: &Path, volume: Uuid) -> PathBuf {
    directory.join(TOP).join(volume.to_string())
}

/// A file whose data is staged on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedListing {
    pub volume: Uuid,
    /// Id of the staging directory, as in `farshore status`.
    pub staging: Uuid,
    /// One of the file's paths when its data was staged, if the cluster said it and the volume is not encrypted.
    pub path: Option<String>,
    pub ino: Ino,
    pub bytes: u64,
}

/// Lists what is staged below a directory that clients got as their cache directory.
pub fn list_staged(directory: &Path) -> io::Result<Vec<StagedListing>> {
    let mut all = Vec::new();
    for (root, volume) in directories_in(&directory.join(TOP))? {
        for (path, staging) in directories_in(&root)? {
            let listing = |file: StagedFile| {
                let bytes = file.bytes();
                StagedListing { volume, staging, path: file.record.path, ino: file.record.ino, bytes }
            };
            all.extend(directory::files_in(&path, None)?.into_iter().map(listing));
        }
    }
    Ok(all)
}

/// Bytes of all files that clients of any volume have staged below such a directory.
pub(crate) fn bytes_below(directory: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for (root, _) in directories_in(&directory.join(TOP))? {
        for (path, _) in directories_in(&root)? {
            // A client may remove its files, and the directory, at any moment.
            let files = std::fs::read_dir(path).into_iter().flatten().flatten();
            bytes += files.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>();
        }
    }
    Ok(bytes)
}

/// A client's staged files, and their directory.
#[derive(Debug, Default)]
struct StagingState {
    /// Created on first use.
    directory: Option<Arc<Directory>>,
    files: BTreeMap<Ino, StagedFile>,
}

#[derive(Debug)]
pub(crate) struct Staging {
    /// Where to make the directory; `None`: data stays in memory only.
    root: Option<PathBuf>,
    key: Key,
    /// The directory that the client sees as its root.
    top: Ino,
    /// Names the directory, and the report to the cluster.
    pub id: Uuid,
    used: AtomicBool,
    state: tokio::sync::Mutex<StagingState>,
    /// For each file, the number of stranded writers whose data has no other copy on disk yet.
    stranded_writers: Mutex<BTreeMap<Ino, usize>>,
}

/// Runs blocking work on a directory.
pub(crate) async fn on<T: Send + 'static>(
    directory: &Arc<Directory>,
    work: impl FnOnce(&Directory) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let directory = directory.clone();
    tokio::task::spawn_blocking(move || work(&directory)).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

impl Staging {
    pub fn new(root: Option<PathBuf>, key: Key, top: Ino) -> Staging {
        Staging {
            root,
            key,
            top,
            id: Uuid(rand::random()),
            used: AtomicBool::new(false),
            state: Default::default(),
            stranded_writers: Mutex::default(),
        }
    }

    /// A new, empty staging area under the same root.
    pub fn another(&self) -> Staging {
        Staging::new(self.root.clone(), self.key.clone(), self.top)
    }

    /// The directory for staged data, if the client has one.
    pub fn path(&self) -> Option<PathBuf> {
        Some(self.root.as_ref()?.join(self.id.to_string()))
    }

    /// Whether anything may be staged. If not, commits skip the staging bookkeeping.
    pub fn is_used(&self) -> bool {
        self.used.load(Ordering::SeqCst)
    }

    /// Writes the slices of a file that are not staged yet. They are flushed when this returns. `slices` lists those that are
    /// not committed. If the file already has staged slices, only the time, the failovers and [`UNMATCHED`] of `file` count.
    pub async fn stage(&self, file: FileRecord, slices: impl FnOnce() -> Vec<Uncommitted>) -> io::Result<()> {
        let Some(root) = &self.root else { return Ok(()) };
        // Set before the slices are listed. A flush that commits one of them then calls `remove`, which waits for the lock.
        self.used.store(true, Ordering::SeqCst);
        let mut state = self.state.lock().await;
        let StagingState { directory, files } = &mut *state;
        let (ino, modified, failovers) = (file.ino, file.modified, file.failovers);
        if self.has_stranded_writers(ino) {
            return Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!("it has data of inode {ino} from before a failover"),
            ));
        }
        // The writer has lived through a failover, so the recorded version is one of the new history too.
        if let (Some(directory), Some(staged)) = (directory.as_ref(), files.get_mut(&ino))
            && staged.record.failovers < failovers
        {
            let record = FileRecord { failovers, ..staged.record.clone() };
            on(directory, move |directory| directory.write_file(&record)).await?;
            staged.record.failovers = failovers;
        }
        let is_unmatched = file.version == UNMATCHED;
        let mut staged = files.remove(&ino).unwrap_or(StagedFile { record: file, slices: BTreeMap::new() });
        if is_unmatched {
            staged.record.version = UNMATCHED;
        }
        staged.record.modified = modified;
        let written = write(directory, (root, self.id, self.key.clone(), self.top), &mut staged, slices()).await;
        if !staged.slices.is_empty() {
            files.insert(ino, staged);
        }
        written
    }

    /// Records that slices are about to be committed, so that the next client finds the commit if this client dies before the
    /// answer.
    pub async fn sending(&self, ino: Ino, slices: Vec<(u64, Sent)>) {
        let mut state = self.state.lock().await;
        let StagingState { directory: Some(directory), files } = &mut *state else { return };
        let Some(file) = files.get_mut(&ino).filter(|_| !self.has_stranded_writers(ino)) else { return };
        let mut is_new = false;
        for (serial, sent) in slices.into_iter().filter(|(serial, _)| file.slices.contains_key(serial)) {
            is_new |= file.record.sent.insert(serial, sent) != Some(sent);
        }
        if is_new {
            let record = file.record.clone();
            log(on(directory, move |directory| directory.write_file(&record)).await);
        }
    }

    /// Removes slices that need not be kept any more. `version` is that of the file after their commit.
    pub async fn remove(&self, ino: Ino, serials: Vec<u64>, version: Option<LogIndex>) {
        let mut state = self.state.lock().await;
        let StagingState { directory: Some(directory), files } = &mut *state else { return };
        let Some(file) = files.get_mut(&ino).filter(|_| !self.has_stranded_writers(ino)) else { return };
        let staged: Vec<u64> = serials.into_iter().filter(|serial| file.slices.remove(serial).is_some()).collect();
        if staged.is_empty() {
            return;
        }
        file.record.version = version.filter(|_| file.record.version != UNMATCHED).unwrap_or(file.record.version);
        file.record.sent.retain(|serial, _| file.slices.contains_key(serial));
        let rest = (!file.slices.is_empty()).then(|| file.record.clone());
        if rest.is_none() {
            files.remove(&ino);
        }
        let removed = on(directory, move |directory| {
            directory.remove(ino, &staged, rest.is_none())?;
            rest.map_or(Ok(()), |record| directory.write_file(&record))
        });
        log(removed.await);
    }

    /// Removes everything that is staged of a file that has no name any more.
    pub async fn discard(&self, ino: Ino) {
        let staged = self.state.lock().await.files.get(&ino).map(|file| file.slices.keys().copied().collect());
        if let Some(serials) = staged {
            self.remove(ino, serials, None).await;
        }
    }

    /// Freezes a file's staged data until [`Staging::release`]. The file's writer is stranded, and a new writer would reuse its serials.
    pub fn hold(&self, ino: Ino) {
        *self.stranded_writers().entry(ino).or_default() += 1;
    }

    /// Ends one hold, because another directory has the data now. Ending the last hold removes the data here. Must not run
    /// concurrently with [`Staging::stage`].
    pub async fn release(&self, ino: Ino) {
        self.stranded_writers().retain(|of, holds| {
            *holds -= usize::from(*of == ino);
            *holds > 0
        });
        self.discard(ino).await;
    }

    fn stranded_writers(&self) -> MutexGuard<'_, BTreeMap<Ino, usize>> {
        self.stranded_writers.locked()
    }

    fn has_stranded_writers(&self, ino: Ino) -> bool {
        self.stranded_writers().contains_key(&ino)
    }

    /// Bytes that are staged now.
    pub async fn bytes(&self) -> u64 {
        self.state.lock().await.files.values().map(StagedFile::bytes).sum()
    }

    /// Leaves the staged data to the next client. Called at shutdown.
    pub async fn leave(&self) {
        *self.state.lock().await = StagingState::default();
    }

    /// Removes the directory if nothing is staged any more.
    pub async fn tidy(&self) {
        let mut state = self.state.lock().await;
        if state.files.is_empty()
            && let Some(directory) = state.directory.take()
        {
            log(on(&directory, Directory::discard).await);
        }
    }
}

/// Writes slices, and adds each to `staged` when it is flushed. Makes the directory if there is none.
async fn write(
    directory: &mut Option<Arc<Directory>>,
    (root, id, key, top): (&Path, Uuid, Key, Ino),
    staged: &mut StagedFile,
    mut slices: Vec<Uncommitted>,
) -> io::Result<()> {
    slices.retain(|slice| !staged.slices.contains_key(&slice.serial));
    if slices.is_empty() {
        return Ok(());
    }
    let directory = match directory {
        Some(directory) => directory,
        none => {
            let root = root.to_owned();
            let made = tokio::task::spawn_blocking(move || Directory::create(&root, id, key, top)).await;
            none.insert(Arc::new(made.unwrap_or_else(|error| Err(io::Error::other(error)))?))
        }
    };
    let sent = slices.iter().filter_map(|slice| Some((slice.serial, Sent { chunk: slice.chunk, id: slice.id? })));
    staged.record.sent.extend(sent);
    let (ino, record) = (staged.record.ino, staged.record.clone());
    on(directory, move |directory| directory.write_file(&record)).await?;
    for Uncommitted { serial, chunk, position, clear_set_id, blocks, .. } in slices {
        let bytes = blocks.iter().map(|block| block.len() as u64).sum();
        let record = SliceRecord { ino, serial, chunk, position, clear_set_id };
        on(directory, move |directory| directory.write_slice(&record, &blocks)).await?;
        staged.slices.insert(serial, bytes);
    }
    Ok(())
}

/// Logs an error after which everything is still safe: at worst, a crash now makes the next client write a conflict copy.
fn log<T>(done: io::Result<T>) {
    if let Err(error) = done {
        tracing::warn!("the staging directory cannot be changed: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn staging() -> (tempfile::TempDir, Staging) {
        let cache = tempfile::tempdir().unwrap();
        let staging = Staging::new(Some(root(cache.path(), Uuid([7; 16]))), None, Ino::ROOT);
        (cache, staging)
    }

    async fn stage(staging: &Staging, ino: u64, serial: u64, failovers: u32) -> io::Result<()> {
        let blocks = vec![bytes::Bytes::from_static(b"x")];
        let slice = Uncommitted { serial, chunk: 0, position: serial as u32, id: None, clear_set_id: false, blocks };
        staging.stage(FileRecord { ino: Ino(ino), failovers, ..FileRecord::default() }, || vec![slice]).await
    }

    fn on_disk(staging: &Staging) -> Vec<StagedFile> {
        directory::files_in(&staging.path().unwrap(), None).unwrap()
    }

    #[tokio::test]
    async fn a_new_writer_does_not_touch_the_staged_data_of_a_stranded_one() {
        let (_cache, staging) = staging();
        stage(&staging, 3, 1, 0).await.unwrap();
        let before = on_disk(&staging);
        staging.hold(Ino(3));
        assert!(stage(&staging, 3, 1, 1).await.is_err());
        staging.remove(Ino(3), vec![1], None).await;
        assert_eq!(on_disk(&staging), before);
        staging.release(Ino(3)).await;
        assert!(on_disk(&staging).is_empty());
        stage(&staging, 3, 1, 1).await.unwrap();
    }

    #[tokio::test]
    async fn a_record_follows_a_failover_without_a_new_slice() {
        let (_cache, staging) = staging();
        stage(&staging, 3, 1, 0).await.unwrap();
        stage(&staging, 3, 1, 1).await.unwrap();
        assert_eq!(on_disk(&staging)[0].record.failovers, 1);
    }

    #[tokio::test]
    async fn an_export_names_a_damaged_slice_and_goes_on() {
        let (cache, staging) = staging();
        for (ino, serial) in [(3, 1), (3, 2), (4, 1)] {
            stage(&staging, ino, serial, 0).await.unwrap();
        }
        fs::write(staging.path().unwrap().join(directory::slice_name(Ino(3), 1)), [0; 32]).unwrap();
        let Export { files, skipped } = export_staged(cache.path(), &cache.path().join("out"), None).unwrap();
        assert!(skipped.len() == 1 && skipped[0].contains("3-1.slice"), "{skipped:?}");
        assert!(files[0].file.ends_with("3-unnamed.partial") && files[1].file.ends_with("4-unnamed"), "{files:?}");
        assert_eq!(fs::read(&files[0].file).unwrap(), b"\0\0x");
        assert_eq!(fs::read(&files[1].file).unwrap(), b"\0x");
    }
}
