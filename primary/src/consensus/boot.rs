//! Opens a node's directory: checks which node owns it and which of its files can be trusted, and rebuilds the state if needed.
//!
//! LMDB runs without fsync, so the node trusts the state's file only if a planned stop has flushed it, or else in the same boot of the same
//! machine. The log must hold the state's last applied entry too. Otherwise the node starts from a checkpoint and replays the log (law 24).

mod log_directory;

use super::peers::REMOVED;
use super::raft::log::{LogFailure, RaftLog};
use super::raft::snapshot::{CheckpointError, Checkpoints, restore};
use super::raft::types::{Entry, LogId};
use super::raft::{DiskLog, DiskLogError, stored};
use super::voting::PURGED;
use crate::machine::local;
use farshore_changelog::{Disk, LogError, Options, OsDisk};
use farshore_meta::kv::{Lmdb, StorageError, Store};
use farshore_types::{ClusterId, GroupId, NodeId};
use log_directory::LogDirectory;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How long a new volume waits for the last task of a destroyed one of its name, which keeps that one's state open.
const CLOSED_WITHIN: Duration = Duration::from_secs(30);

/// File in a node's directory that names its owner.
pub const IDENTITY: &str = "node.json";
const MARK: &str = "state.mark";
/// The mark's second line. Releases whose rows have no checksums neither write nor accept it, so each side rebuilds the other's state.
const WITH_CHECKSUMS: &str = "checksums chain the rows\n";
/// The mark's third line, from a planned stop until the next start. Nothing of the state is only in memory then.
const FLUSHED: &str = "flushed\n";
const STATE: &str = "state";
const LOG: &str = "log";
const CHECKPOINTS: &str = "checkpoints";
/// Everything that [`open`] makes in a directory besides [`IDENTITY`].
pub const PARTS: [&str; 4] = [MARK, STATE, LOG, CHECKPOINTS];
/// The first segment of a log with [`Footprint::Small`].
const SMALL_SEGMENT_BYTES: u64 = 1 << 20;
/// The largest state with [`Footprint::Small`]. The states of all volumes must fit into the 128 TiB that a process can address.
const SMALL_STATE_BYTES_MAX: usize = 256 << 30;
const _: () = assert!(SMALL_STATE_BYTES_MAX * farshore_types::topology::VOLUMES_MAX <= 64 << 40, "half stays free");
/// STATX_MNT_ID_UNIQUE; older kernels ignore it.
const MNT_ID_UNIQUE: u32 = 0x4000;

/// A node's directory could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("{path} belongs to {theirs}, this is {ours}: give each node a directory of its own")]
    OtherNode { path: PathBuf, theirs: String, ours: String },
    #[error("{path} cannot be read: {error}")]
    Identity { path: PathBuf, error: serde_json::Error },
    #[error(transparent)]
    Log(#[from] DiskLogError),
    #[error(
        "{0}: a cluster of one node has no peer to recover from; `farshore failover` promotes a mirror, `farshore restore` restores a \
         backup, and `farshore mirror remove` gives up a mirror. Read the runbook node-lost before you put back a copy of its directory"
    )]
    Damaged(String),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Read(#[from] LogFailure),
    #[error(
        "{name} was taken out of its cluster: take it out of the topology as well, or remove {directory} and take it in again as a new node \
         (`farshore node add {name}`)"
    )]
    Removed { name: String, directory: PathBuf },
    #[error(
        "the volume is at version {volume}, and this program knows only version {known}: start the node with a newer program"
    )]
    TooOld { volume: u32, known: u32 },
}

/// Owner of a node's directory. The node's id is drawn when the directory is created, and never reused. A node that lost its
/// directory heals under its old id if its peers still know it (law 24), and is a new node to them otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub volume: String,
    pub cluster: ClusterId,
    pub node: NodeId,
    pub name: String,
}

impl Identity {
    /// Whether both name the same node, apart from its id.
    fn is_same_node(&self, other: &Identity) -> bool {
        (&self.volume, self.cluster, &self.name) == (&other.volume, other.cluster, &other.name)
    }
}

impl std::fmt::Display for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node `{}` ({} of cluster {}) of volume `{}`", self.name, self.node, self.cluster, self.volume)
    }
}

/// How much a volume reserves before it needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Footprint {
    /// For a node's first volume.
    Full,
    /// For each further one: small first segments, and less address space.
    Small,
}

impl Footprint {
    fn log_options(self, group: GroupId) -> Options {
        match self {
            Footprint::Full => Options::new(group),
            Footprint::Small => Options { first_segment_bytes: SMALL_SEGMENT_BYTES, ..Options::new(group) },
        }
    }

    fn open_state(self, path: &Path) -> Result<Lmdb, StorageError> {
        Lmdb::wait_until_closed(path, CLOSED_WITHIN);
        match self {
            Footprint::Full => Lmdb::open(path),
            Footprint::Small => Lmdb::open_within(path, SMALL_STATE_BYTES_MAX),
        }
    }
}

/// An opened node directory.
pub struct OnDisk {
    /// The id that was drawn when the directory was created.
    pub node: NodeId,
    pub store: Lmdb,
    pub log: Arc<DiskLog>,
    pub checkpoints: Arc<Checkpoints>,
}

impl OnDisk {
    /// Refuses a volume above the version `known`. The node could answer from rows that it misreads until an entry stops it (law 4).
    pub fn check_version(&self, known: u32) -> Result<(), BootError> {
        let volume = farshore_meta::header(&*self.store.read()?)?.version;
        if volume > known { Err(BootError::TooOld { volume, known }) } else { Ok(()) }
    }
}

/// Opens or creates a node's directory. `identity.node` is used only for a new directory, and `drawn` says that no node had this
/// id before.
///
/// Discards what cannot be trusted. The node then has no vote until its peers have refilled it (law 24). If the node is `alone`,
/// it has no peers and does not start.
pub fn open(directory: &Path, identity: &Identity, drawn: bool, alone: bool) -> Result<OnDisk, BootError> {
    open_with(directory, identity, drawn, alone, Footprint::Full)
}

/// As [`open`], with this footprint.
pub fn open_with(
    directory: &Path,
    identity: &Identity,
    drawn: bool,
    alone: bool,
    footprint: Footprint,
) -> Result<OnDisk, BootError> {
    create_dir(directory)?;
    let node = claim(directory, identity)?;
    let group = GroupId(u64::from_le_bytes(first_eight(blake3::hash(identity.volume.as_bytes()).as_bytes())));
    let (options, volume) = (footprint.log_options(group), identity.volume.clone());
    let logs = LogDirectory { path: directory.join(LOG), disk: Arc::new(OsDisk), options, volume, alone };
    create_dir(&logs.path)?;
    let checkpoints = Checkpoints::in_directory(&directory.join(CHECKPOINTS)).map_err(|error| io_of(directory, error))?;
    let covered = || last_covered(directory, &checkpoints, footprint);
    let (log, sound) = if drawn && node == identity.node { logs.begin()? } else { logs.open(covered)? };
    if log.load_small(REMOVED)?.is_some() {
        return Err(BootError::Removed { name: identity.name.clone(), directory: directory.to_owned() });
    }
    // If the log lost bytes, the state's file cannot be trusted either, because it was never fsynced (law 24).
    if sound && let Some((store, applied)) = trusted_state(directory, footprint)? {
        if matches_log(applied, &log)? {
            checkpoints.prove_above(applied.map(|id| id.index)).map_err(|error| io_of(directory, error))?;
            return Ok(OnDisk { node, store, log: Arc::new(log), checkpoints: Arc::new(checkpoints) });
        }
        tracing::warn!("the state does not match the log: starting from a checkpoint");
    }
    if let Some(store) = rebuild(directory, &log, &checkpoints, footprint)? {
        return Ok(OnDisk { node, store, log: Arc::new(log), checkpoints: Arc::new(checkpoints) });
    }
    drop(log);
    let log = logs.begin_anew("no checkpoint can be used, and the log does not reach back to the beginning")?;
    let store = rebuild(directory, &log, &checkpoints, footprint)?;
    let store = store.ok_or_else(|| BootError::Damaged("the state cannot be rebuilt from an empty log".to_owned()))?;
    Ok(OnDisk { node, store, log: Arc::new(log), checkpoints: Arc::new(checkpoints) })
}

/// The owner of a directory; `None` if it has none, or the file cannot be read.
pub fn identity_in(directory: &Path) -> Option<Identity> {
    serde_json::from_slice(&fs::read(directory.join(IDENTITY)).ok()?).ok()
}

/// Whether a release whose rows have no checksums has written the state's file in this boot, and has not failed since.
pub fn is_earlier_state_trusted(directory: &Path) -> bool {
    fs::read_to_string(directory.join(MARK)).is_ok_and(|found| found == this_boot(directory))
}

/// Opens the state, and returns it with its last entry, if its file was flushed, or was written in this boot and through this mount, by a
/// node that has not failed since.
fn trusted_state(directory: &Path, footprint: Footprint) -> Result<Option<(Lmdb, Option<LogId>)>, BootError> {
    let (state, mark) = (directory.join(STATE), mark_of(directory));
    let found = fs::read_to_string(directory.join(MARK)).unwrap_or_default();
    let is_flushed = found.strip_suffix(FLUSHED).is_some_and(|rest| rest.ends_with(WITH_CHECKSUMS));
    if !state.exists() || !(is_flushed || found == mark) {
        return Ok(None);
    }
    if is_flushed {
        write_durably(&directory.join(MARK), mark.as_bytes())?;
    }
    let opened = footprint.open_state(&state).and_then(|store| {
        // A start needs the header too, so damage there must be found here.
        let applied = store.read().and_then(|kv| farshore_meta::header(&*kv).and_then(|_| local::applied(&*kv)))?;
        Ok((store, applied.log_id))
    });
    if let Err(error @ StorageError::Corrupt(_)) = &opened {
        tracing::error!(%error, "the state is rebuilt");
        return Ok(None);
    }
    Ok(Some(opened?))
}

/// The last entry that an intact checkpoint has, after one was taken of the state if that can be trusted.
fn last_covered(directory: &Path, checkpoints: &Checkpoints, footprint: Footprint) -> Result<Option<LogId>, BootError> {
    if let Some((store, Some(_))) = trusted_state(directory, footprint)?
        && let Err(error) = checkpoints.take(&store)
    {
        tracing::error!(%error, "the state cannot take the place of the log's damaged entries");
    }
    checkpoints.prove_above(None).map_err(|error| io_of(directory, error))?;
    Ok(checkpoints.newest().and_then(|(meta, _)| meta.last_log_id))
}

/// Whether a node that has stopped for this reason repairs its files when it starts again.
pub fn is_repairable(reason: &str) -> bool {
    StorageError::is_corruption(reason) || LogError::is_damage(reason)
}

/// Records that a node has stopped for this reason. Damage in the log says nothing about the state, which may have to stand in for the
/// damaged entries.
pub fn record_failure(directory: &Path, reason: &str) {
    if !LogError::is_damage(reason) {
        distrust(directory);
    }
}

/// Flushes the state of a node that has stopped as planned, so that the next start trusts it through any mount. systemd gives each start of a
/// unit mounts of its own. Blocks.
pub fn record_stop(directory: &Path) -> io::Result<()> {
    let (state, path, mark) = (directory.join(STATE), directory.join(MARK), mark_of(directory));
    if fs::read_to_string(&path)? != mark {
        return Ok(());
    }
    for entry in fs::read_dir(&state)? {
        let entry = entry?;
        // Closing any descriptor of LMDB's lock file would release this process's locks on it.
        if entry.file_name() != "lock.mdb" {
            fs::File::open(entry.path())?.sync_all()?;
        }
    }
    fs::File::open(&state)?.sync_all()?;
    farshore_disk::write_durably(&path, (mark + FLUSHED).as_bytes(), 0o666)
}

/// Marks the state's file as untrusted after a failure, so that the next start rebuilds it (law 24).
pub fn distrust(directory: &Path) {
    match fs::remove_file(directory.join(MARK)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, "could not remove the state's mark; the next start trusts the state if it matches the log");
        }
        _ => {}
    }
}

fn first_eight(bytes: &[u8; 32]) -> [u8; 8] {
    let mut eight = [0; 8];
    eight.copy_from_slice(&bytes[..8]);
    eight
}

fn create_dir(path: &Path) -> Result<(), BootError> {
    OsDisk.create_dir_all(path).map_err(|error| BootError::Io { path: path.to_owned(), error })
}

fn io_of(path: &Path, error: CheckpointError) -> BootError {
    BootError::Io { path: path.to_owned(), error: io::Error::other(error) }
}

fn write_durably(path: &Path, bytes: &[u8]) -> Result<(), BootError> {
    farshore_disk::write_durably(path, bytes, 0o666).map_err(|error| BootError::Io { path: path.to_owned(), error })
}

fn claim(directory: &Path, identity: &Identity) -> Result<NodeId, BootError> {
    let path = directory.join(IDENTITY);
    match fs::read(&path) {
        Ok(bytes) => {
            let theirs: Identity =
                serde_json::from_slice(&bytes).map_err(|error| BootError::Identity { path: path.clone(), error })?;
            if !theirs.is_same_node(identity) {
                return Err(BootError::OtherNode { path, theirs: theirs.to_string(), ours: identity.to_string() });
            }
            Ok(theirs.node)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            write_durably(&path, &serde_json::to_vec_pretty(identity).expect("an identity always serialises"))?;
            Ok(identity.node)
        }
        Err(error) => Err(BootError::Io { path, error }),
    }
}

/// Names this boot of this machine and this mount of the directory. Unsynced pages can be trusted only if all of them are
/// unchanged: a disk that failed and was repaired without a reboot has been mounted again.
fn this_boot(directory: &Path) -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let mount = mount_of(directory).map_or_else(|error| format!("unknown ({error})"), |id| id.to_string());
    format!("{} {} {mount}\n", read("/proc/sys/kernel/random/boot_id"), read("/etc/machine-id"))
}

fn mark_of(directory: &Path) -> String {
    this_boot(directory) + WITH_CHECKSUMS
}

/// Returns the kernel's id of the mount that holds a directory. Since Linux 6.8 ids are never reused.
fn mount_of(directory: &Path) -> io::Result<u64> {
    use std::os::unix::ffi::OsStrExt;
    let path = std::ffi::CString::new(directory.as_os_str().as_bytes())?;
    // SAFETY: all bytes zero are a valid `statx`, the path ends in a zero byte, and the kernel fills no more than the structure.
    let (failed, stat) = unsafe {
        let mut stat: libc::statx = std::mem::zeroed();
        let failed = libc::statx(libc::AT_FDCWD, path.as_ptr(), 0, libc::STATX_MNT_ID | MNT_ID_UNIQUE, &mut stat);
        (failed, stat)
    };
    if failed == 0 { Ok(stat.stx_mnt_id) } else { Err(io::Error::last_os_error()) }
}

/// Whether the log holds the state's last applied entry at its index.
fn matches_log(applied: Option<LogId>, log: &DiskLog) -> Result<bool, BootError> {
    let Some(at) = applied else { return Ok(log.last().0 == 0 || first_of(log)?.is_some_and(|first| first <= 1)) };
    let index = stored(at.index);
    if index > log.flushed() {
        // The state must not be ahead of its own log (law 5). Only an empty log after a snapshot is allowed.
        return Ok(log.last().0 == 0);
    }
    match log.read(index, index, 1)?.first() {
        Some((_, bytes)) => Ok(postcard::from_bytes::<Entry>(bytes).is_ok_and(|entry| entry.log_id == at)),
        None => Ok(true),
    }
}

fn first_of(log: &DiskLog) -> Result<Option<u64>, BootError> {
    Ok(log.read(stored(0), log.last(), 1)?.first().map(|(index, _)| index.0))
}

/// Rebuilds the state from the newest valid checkpoint, or from nothing if the log begins with the first entry. Returns `None` if
/// neither is possible.
fn rebuild(directory: &Path, log: &DiskLog, checkpoints: &Checkpoints, footprint: Footprint) -> Result<Option<Lmdb>, BootError> {
    let (mark_path, state) = (directory.join(MARK), &directory.join(STATE));
    // Removes the mark first, so that a half-built state is not trusted after a crash.
    if mark_path.exists() {
        fs::remove_file(&mark_path).map_err(|error| BootError::Io { path: mark_path.clone(), error })?;
    }
    if state.exists() {
        fs::remove_dir_all(state).map_err(|error| BootError::Io { path: state.to_owned(), error })?;
    }
    create_dir(state)?;
    let store = footprint.open_state(state)?;
    let mut restored = false;
    let purged = log.load_small(PURGED)?.and_then(|bytes| postcard::from_bytes::<LogId>(&bytes).ok()).map(|id| id.index);
    // The log must go on where the checkpoint ends.
    for (_, body) in checkpoints.all().into_iter().filter(|(meta, _)| meta.last_log_id.map(|id| id.index) >= purged) {
        match restore(&store, &body) {
            Ok(meta) => {
                tracing::info!(at = ?meta.last_log_id, "the state was rebuilt from a checkpoint");
                restored = true;
                break;
            }
            Err(error) if error.is_damage() => checkpoints.discard(&body, &error).map_err(|error| io_of(directory, error))?,
            Err(error) => tracing::error!(%error, "a checkpoint cannot be used; trying the older one"),
        }
    }
    let begins = first_of(log)?.is_none_or(|first| first <= 1) && log.load_small(PURGED)?.is_none();
    if !restored && !begins {
        return Ok(None);
    }
    write_durably(&mark_path, mark_of(directory).as_bytes())?;
    Ok(Some(store))
}
