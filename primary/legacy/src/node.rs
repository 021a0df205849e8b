//! Reads one node's directory of the release, without writing to it.

use crate::Error;
use crate::layout::{self, WHOLENESS};
use farshore_changelog::{Disk, DiskFile, LogFiles, Options, OsDisk, SmallFile};
use farshore_meta::DumpError;
use farshore_meta::kv::{Lmdb, Store};
use farshore_primary::boot;
use farshore_primary::raft::types::{Entry, LogId};
use farshore_primary::voting::{PURGED, VOTING_STATE};
use farshore_types::{GroupId, NodeId, RaftIndex};
use serde::Deserialize;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Most bytes of entries that are read at once.
const READ_BYTES: usize = 4 << 20;
/// The stored right to vote of a node that has lost nothing.
const MEMBER: &[u8] = &[0];

/// A node whose log has every entry that it has acknowledged.
pub struct OldNode {
    pub directory: PathBuf,
    pub id: NodeId,
    /// The last entry that the node has or had; `None` before the first.
    pub last: Option<LogId>,
    log: LogFiles,
}

/// A state from which a replay can begin.
pub enum Base {
    StateFile(PathBuf),
    Checkpoint(PathBuf),
    /// The state before the first entry of the log in this directory.
    Empty(PathBuf),
}

#[derive(Deserialize)]
struct Identity {
    volume: String,
    node: NodeId,
}

fn identity(directory: &Path) -> Result<Identity, Error> {
    let path = directory.join("node.json");
    let bytes = fs::read(&path).map_err(|error| Error::unreadable(&path, error))?;
    serde_json::from_slice(&bytes).map_err(|error| Error::unreadable(&path, error))
}

fn small_file(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    let file = SmallFile::open(Arc::new(ReadOnly), path).map_err(|error| Error::Unreadable(error.to_string()))?;
    Ok(file.load().map(<[u8]>::to_vec))
}

/// The id of the node in this directory; `None` if it is lost, or if the node was taken out of its cluster.
pub fn usable_id(directory: &Path) -> Option<NodeId> {
    let is_removed = directory.join("log").join(farshore_primary::REMOVED).exists();
    identity(directory).ok().filter(|_| !is_removed).map(|identity| identity.node)
}

impl OldNode {
    pub fn open(directory: &Path, volume: &str) -> Result<OldNode, Error> {
        let identity = identity(directory)?;
        if identity.volume != volume {
            return Err(Error::unreadable(directory, format!("it belongs to volume {}", identity.volume)));
        }
        // A later release that was started here by mistake has its own file for this.
        for path in [directory.join(WHOLENESS), directory.join("log").join(VOTING_STATE)] {
            if small_file(&path)?.is_some_and(|state| state != MEMBER) {
                return Err(Error::unreadable(directory, "the node has lost a part of its log, and was not refilled yet"));
            }
        }
        let hash = blake3::hash(volume.as_bytes());
        let group = GroupId(u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")));
        let segments = directory.join("log/segments");
        let opened = LogFiles::open(&segments, Options::new(group), Arc::new(ReadOnly));
        let (log, recovered) = opened.map_err(|error| Error::unreadable(&segments, error))?;
        if let Some(damage) = recovered.damage {
            return Err(Error::unreadable(&damage.segment, format!("the log is damaged at byte {}", damage.offset)));
        }
        if let Some(failure) = recovered.failure {
            return Err(Error::unreadable(&segments, format!("a flush of the log has failed: {}", failure.cause)));
        }
        let path = directory.join("log").join(PURGED);
        let purged = small_file(&path)?.map(|bytes| postcard::from_bytes::<LogId>(&bytes)).transpose();
        let purged = purged.map_err(|error| Error::unreadable(&path, error))?;
        let mut node = OldNode { directory: directory.to_owned(), id: identity.node, last: purged, log };
        if let Some(last) = recovered.last {
            node.last = purged.max(node.entries(last.0)?.first().map(|entry| entry.log_id));
        }
        Ok(node)
    }

    /// Some entries from this index of Raft on; none if the log does not have the index.
    pub fn entries(&self, from: u64) -> Result<Vec<Entry>, Error> {
        let (from, end) = (RaftIndex(from), self.log.next());
        if from >= end || self.log.first().is_none_or(|first| from < first) {
            return Ok(Vec::new());
        }
        let records = self.log.read(from..end, READ_BYTES).map_err(|error| Error::unreadable(&self.directory, error))?;
        let entries: Result<_, _> = records.iter().map(|(_, bytes)| postcard::from_bytes(bytes)).collect();
        entries.map_err(|error| Error::unreadable(&self.directory, format!("an entry of the log cannot be read: {error}")))
    }

    /// The states from which a replay may begin, the newest first. The release itself tries them in this order at a start.
    pub fn bases(&self) -> Vec<Base> {
        let files = fs::read_dir(self.directory.join("checkpoints")).into_iter().flatten().flatten();
        let mut checkpoints: Vec<PathBuf> = files.map(|file| file.path()).collect();
        checkpoints.retain(|path| path.extension().is_some_and(|extension| extension == "checkpoint"));
        checkpoints.sort();
        let state =
            boot::is_earlier_state_trusted(&self.directory).then(|| Base::StateFile(self.directory.join("state/data.mdb")));
        let checkpoints = checkpoints.into_iter().rev().map(Base::Checkpoint);
        state.into_iter().chain(checkpoints).chain([Base::Empty(self.directory.join("log"))]).collect()
    }
}

impl Base {
    pub fn path(&self) -> &Path {
        let (Base::StateFile(path) | Base::Checkpoint(path) | Base::Empty(path)) = self;
        path
    }

    /// Copies the rows, as they are, into a store in `directory`.
    pub fn load(&self, directory: &Path) -> Result<Lmdb, Error> {
        let open = || File::open(self.path()).map_err(|error| Error::unreadable(self.path(), error));
        match self {
            Base::Empty(_) => layout::empty_store(directory),
            // LMDB writes to a file that it opens, so it gets a copy.
            Base::StateFile(path) => {
                layout::empty_directory(directory)?;
                let (mut from, to) = (open()?, directory.join("data.mdb"));
                let copied = File::create(&to).and_then(|mut to| io::copy(&mut from, &mut to));
                copied.map_err(|error| Error::unwritable(&to, error))?;
                Lmdb::open_without_checksums(directory).map_err(|error| Error::unreadable(path, error))
            }
            Base::Checkpoint(path) => {
                let store = layout::empty_store(directory)?;
                let mut kv = store.replace()?;
                match farshore_meta::read_dump(&mut BufReader::new(open()?), &mut |space, key, value| kv.put(space, key, value)) {
                    Ok(_) => kv.commit()?,
                    Err(DumpError::Storage(error)) => return Err(error.into()),
                    Err(error) => return Err(Error::unreadable(path, error)),
                }
                Ok(store)
            }
        }
    }
}

/// A disk that skips the repairs with which a log is opened: removing unfinished files, and zeroing a torn tail.
struct ReadOnly;

struct ReadOnlyFile(File);

fn refused<T>() -> io::Result<T> {
    Err(io::Error::other("the log has no segment"))
}

impl Disk for ReadOnly {
    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(ReadOnlyFile(File::open(path)?)))
    }

    fn create(&self, _: &Path) -> io::Result<Arc<dyn DiskFile>> {
        refused()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        OsDisk.list(dir)
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        refused()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl DiskFile for ReadOnlyFile {
    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        DiskFile::read_at(&self.0, offset, bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn preallocate(&self, _: u64) -> io::Result<()> {
        refused()
    }

    fn len(&self) -> io::Result<u64> {
        DiskFile::len(&self.0)
    }
}
