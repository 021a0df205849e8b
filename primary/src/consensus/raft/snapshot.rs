//! Checkpoints. Each is a dump of the whole state with its Raft position, and is verified when it is written and before it is
//! used (law 25).
//!
//! Two are kept, so that one flipped bit in the newest does not cost the node its state. The log is purged up to the older one. A
//! starting node reads only their headers. [`Checkpoints::prove`] verifies the rest while the node serves, and the log is not
//! purged before that.
//!
//! A peer or a mirror may take hours to read a checkpoint. The holder of a clone of its [`SnapshotBody`] can read it to its end, also
//! after newer ones have replaced it.

use super::Member;
use super::Observer;
use super::paced_file::{PacedFile, UncachedFile, remove_in_steps};
use super::types::LeaderId;
use crate::machine::local;
use farshore_changelog::{Disk, OsDisk};
use farshore_meta::kv::{Space, StorageError, Store};
use farshore_meta::{DumpError, DumpHeader};
use farshore_types::GroupId;
use openraft::SnapshotMeta;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How many checkpoints are kept.
const KEPT: usize = 2;
/// Pause after each [`PROOF_BYTES`] bytes while a checkpoint of an earlier process is verified: clients need the processor and the
/// disk at the same time.
const PROOF_PAUSE: Duration = Duration::from_millis(10);
const PROOF_BYTES: usize = 1 << 20;
/// End of a checkpoint's file name, after the index.
const SUFFIX: &str = ".checkpoint";

/// openraft's description of a snapshot.
pub type Meta = SnapshotMeta<LeaderId, u64, Member>;

/// A checkpoint's bytes. They stay as long as there is a clone.
#[derive(Clone, Debug)]
pub enum SnapshotBody {
    File(Arc<Path>),
    /// In the simulator.
    Memory(Arc<Vec<u8>>),
}

impl SnapshotBody {
    /// A reader over the bytes, from their beginning.
    pub fn open(&self) -> io::Result<Box<dyn Read + Send>> {
        match self {
            SnapshotBody::File(path) => Ok(Box::new(BufReader::with_capacity(1 << 20, UncachedFile::over(File::open(path)?)))),
            SnapshotBody::Memory(bytes) => Ok(Box::new(io::Cursor::new(bytes.clone().to_vec()))),
        }
    }

    /// The length; 0 if the file is lost, which its readers find out.
    pub fn bytes(&self) -> u64 {
        match self {
            SnapshotBody::File(path) => path.metadata().map_or(0, |file| file.len()),
            SnapshotBody::Memory(bytes) => bytes.len() as u64,
        }
    }

    /// Whether anybody but the list of checkpoints holds a clone.
    fn is_in_use(&self) -> bool {
        let clones = match self {
            SnapshotBody::File(path) => Arc::strong_count(path),
            SnapshotBody::Memory(bytes) => Arc::strong_count(bytes),
        };
        clones > 1
    }

    fn is(&self, other: &SnapshotBody) -> bool {
        match (self, other) {
            (SnapshotBody::File(path), SnapshotBody::File(other)) => path == other,
            (SnapshotBody::Memory(bytes), SnapshotBody::Memory(other)) => Arc::ptr_eq(bytes, other),
            _ => false,
        }
    }
}

impl From<PathBuf> for SnapshotBody {
    fn from(path: PathBuf) -> Self {
        SnapshotBody::File(path.into())
    }
}

impl std::fmt::Display for SnapshotBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            SnapshotBody::File(path) => write!(f, "{}", path.display()),
            SnapshotBody::Memory(_) => write!(f, "one in memory"),
        }
    }
}

/// A checkpoint could not be written, or must not be trusted.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("a checkpoint could not be written or read: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the checkpoint cannot be used: {0}")]
    Dump(#[from] DumpError),
    #[error("the checkpoint's Raft position cannot be decoded: {0}")]
    Position(postcard::Error),
    #[error(transparent)]
    Stopped(#[from] crate::Stopped),
}

impl CheckpointError {
    /// Whether the checkpoint's bytes are damaged, so that reading them again cannot help.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            CheckpointError::Position(_) | CheckpointError::Dump(DumpError::Damaged(_) | DumpError::OtherDigest { .. })
        )
    }

    /// Stops the node if the state itself could not be read (law 5).
    pub(crate) fn stop_if_of_state(&self, node: &Arc<impl Observer>) {
        if matches!(self, CheckpointError::Storage(_) | CheckpointError::Dump(DumpError::Storage(_))) {
            node.stopped(&self.to_string());
        }
    }
}

/// The verification status of a stored checkpoint's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    /// An earlier process left the checkpoint, and only its header was read.
    Unread,
    /// All its bytes were verified.
    Whole,
    /// The checkpoint is damaged, and is removed when another one has replaced it.
    Damaged,
}

#[derive(Clone, Debug)]
struct StoredCheckpoint {
    meta: Meta,
    body: SnapshotBody,
    proof: Proof,
}

/// The checkpoints of one node, newest last.
pub struct Checkpoints {
    directory: Option<PathBuf>,
    memory: Mutex<Vec<StoredCheckpoint>>,
    /// Replaced checkpoints that were in use when a newer one was written. A later write removes them once they are unused.
    replaced: Mutex<Vec<StoredCheckpoint>>,
    /// Whether a checkpoint was found damaged and must be replaced soon.
    lost: AtomicBool,
    /// Held while a checkpoint is taken, because two of the same position would use the same file.
    writing: Mutex<()>,
}

impl Checkpoints {
    /// Keeps checkpoints only in memory, for the simulator.
    #[cfg(feature = "test-support")]
    pub fn in_memory() -> Self {
        Checkpoints::empty(None)
    }

    fn empty(directory: Option<PathBuf>) -> Self {
        Checkpoints {
            directory,
            memory: Mutex::default(),
            replaced: Mutex::default(),
            lost: AtomicBool::new(false),
            writing: Mutex::default(),
        }
    }

    /// Opens the checkpoints in a directory, which is created if needed. Removes those that are unfinished or have a damaged
    /// header. [`Checkpoints::prove`] verifies the rest of their bytes.
    pub fn in_directory(directory: &Path) -> Result<Self, CheckpointError> {
        OsDisk.create_dir_all(directory)?;
        let mut names: Vec<PathBuf> = vec![];
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            match path.to_str() {
                Some(name) if name.ends_with(SUFFIX) => names.push(path),
                _ => fs::remove_file(&path)?,
            }
        }
        names.sort();
        let checkpoints = Checkpoints::empty(Some(directory.to_owned()));
        for body in names.into_iter().map(SnapshotBody::from) {
            match read_meta(&body) {
                Ok(meta) => checkpoints.kept().push(StoredCheckpoint { meta, body, proof: Proof::Unread }),
                Err(error) if error.is_damage() => checkpoints.discard(&body, &error)?,
                Err(error) => return Err(error),
            }
        }
        Ok(checkpoints)
    }

    fn kept(&self) -> MutexGuard<'_, Vec<StoredCheckpoint>> {
        self.memory.lock().expect("no one panics while holding the list of checkpoints")
    }

    fn replaced(&self) -> MutexGuard<'_, Vec<StoredCheckpoint>> {
        self.replaced.lock().expect("no one panics while holding the list of replaced checkpoints")
    }

    /// The newest checkpoint that is not known to be damaged. If all are, the newest damaged one.
    pub fn newest(&self) -> Option<(Meta, SnapshotBody)> {
        self.all().into_iter().next()
    }

    /// All checkpoints, newest first, but damaged ones last: their readers find the damage themselves.
    pub fn all(&self) -> Vec<(Meta, SnapshotBody)> {
        let mut all: Vec<StoredCheckpoint> = self.kept().iter().rev().cloned().collect();
        all.sort_by_key(|kept| kept.proof == Proof::Damaged);
        all.into_iter().map(|kept| (kept.meta, kept.body)).collect()
    }

    /// Whether a checkpoint was found damaged and has not been replaced since.
    pub fn lost_one(&self) -> bool {
        self.lost.load(Ordering::Relaxed)
    }

    /// openraft's index up to which the log may be purged: that of the older of two verified checkpoints (law 25).
    pub fn purgeable(&self) -> Option<u64> {
        let kept = self.kept();
        let enough = kept.len() >= KEPT && kept.iter().all(|kept| kept.proof == Proof::Whole);
        kept.first().filter(|_| enough).and_then(|kept| kept.meta.last_log_id).map(|id| id.index)
    }

    /// openraft's indices of the checkpoints that are being read. Each reader needs the log after its checkpoint.
    pub fn in_use(&self) -> Vec<u64> {
        let (kept, replaced) = (self.kept(), self.replaced());
        let used = kept.iter().chain(&*replaced).filter(|checkpoint| checkpoint.body.is_in_use());
        used.filter_map(|checkpoint| checkpoint.meta.last_log_id.map(|id| id.index)).collect()
    }

    /// Verifies the checkpoints that an earlier process left. Replaces a damaged one at once by a new checkpoint of the state,
    /// unless `store` returns `None` because the node is gone.
    pub fn prove<S: Store>(&self, store: impl Fn() -> Option<S>) -> Result<(), CheckpointError> {
        let unread: Vec<StoredCheckpoint> = self.kept().iter().filter(|kept| kept.proof == Proof::Unread).cloned().collect();
        let mut first_error = Ok(());
        for StoredCheckpoint { body, .. } in unread {
            // After an error the other checkpoints are still verified.
            first_error = first_error.and(self.prove_one(&body, &store));
        }
        // The loop held clones of the checkpoints that it replaced, so they can be removed only now.
        first_error.and(self.remove_unused())
    }

    fn prove_one<S: Store>(&self, body: &SnapshotBody, store: impl Fn() -> Option<S>) -> Result<(), CheckpointError> {
        let error = match verify_slowly(body) {
            Ok(()) => {
                self.set_proof(body, Proof::Whole);
                return Ok(());
            }
            Err(error) if error.is_damage() => error,
            Err(error) => return Err(error),
        };
        // A checkpoint that was replaced meanwhile is truncated step by step, and only looks damaged.
        if !self.set_proof(body, Proof::Damaged) {
            return Ok(());
        }
        tracing::error!(checkpoint = %body, %error, "a checkpoint is damaged; another one takes its place");
        self.lost.store(true, Ordering::Relaxed);
        store().map_or(Ok(()), |store| self.take(&store).map(drop))
    }

    /// Verifies the checkpoints above openraft's index `applied`, because consensus uses them as the state when it starts.
    /// Removes damaged ones.
    pub fn prove_above(&self, applied: Option<u64>) -> Result<(), CheckpointError> {
        let above = |kept: &&StoredCheckpoint| kept.meta.last_log_id.map(|id| id.index) > applied;
        let above: Vec<StoredCheckpoint> = self.kept().iter().filter(above).cloned().collect();
        for StoredCheckpoint { body, .. } in above {
            match verify(&body) {
                Ok(_) => drop(self.set_proof(&body, Proof::Whole)),
                Err(error) if error.is_damage() => self.discard(&body, &error)?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Removes a checkpoint that its reader found damaged, before anything else uses it.
    pub fn discard(&self, body: &SnapshotBody, error: &CheckpointError) -> Result<(), CheckpointError> {
        tracing::error!(checkpoint = %body, %error, "a checkpoint is damaged and is removed");
        self.lost.store(true, Ordering::Relaxed);
        self.kept().retain(|kept| !kept.body.is(body));
        if let SnapshotBody::File(path) = body {
            fs::remove_file(path)?;
        }
        Ok(())
    }

    /// Records the result for an unread checkpoint. Returns whether the checkpoint is still kept.
    fn set_proof(&self, body: &SnapshotBody, proof: Proof) -> bool {
        let mut kept = self.kept();
        let unread = kept.iter_mut().find(|kept| kept.body.is(body) && kept.proof == Proof::Unread);
        unread.map(|kept| kept.proof = proof).is_some()
    }

    /// Writes a checkpoint of the present state, reads it back and verifies it, and removes the oldest one.
    pub fn take<S: Store>(&self, store: &S) -> Result<(Meta, SnapshotBody), CheckpointError> {
        // Takes the lock before the read transaction begins, because LMDB reuses no page while that lasts.
        let _writing = self.writing();
        let kv = store.read_through()?;
        let applied = local::applied(&*kv)?;
        let meta = Meta { last_log_id: applied.log_id, last_membership: applied.membership };
        let raft = postcard::to_stdvec(&meta).expect("Raft's messages always serialise into memory");
        let header = farshore_meta::header(&*kv)?;
        let digest = farshore_meta::digest(&*kv)?;
        let group = farshore_meta::volume(&*kv)?.map_or(GroupId(0), |volume| volume.group);
        let spaces = Space::ALL.to_vec();
        let dump = DumpHeader { group, raft, index: header.index, chain: header.chain, digest, spaces: spaces.clone() };
        // The closure owns the read transaction, and so ends it before the dump is verified.
        let body = self.write(&meta, "writing", move |out| Ok(farshore_meta::write_dump(&*kv, &spaces, &dump, out)?));
        match body {
            // The file's checksums were right, so it has the rows as the state gave them.
            Err(CheckpointError::Dump(error @ DumpError::OtherDigest { .. })) => {
                Err(StorageError::Corrupt(error.to_string()).into())
            }
            body => Ok((meta, body?)),
        }
    }

    /// Stores a checkpoint that a peer sends. It is verified and durable when this returns (law 25).
    pub fn receive(&self, meta: &Meta, from: &mut dyn Read) -> Result<SnapshotBody, CheckpointError> {
        // Does not take the `writing` lock, because a sender may be slow. If two senders write to the same file at once, its
        // verification fails.
        self.write(meta, "receiving", |out| {
            io::copy(from, out)?;
            Ok(())
        })
    }

    fn writing(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().expect("no one panics while writing a checkpoint")
    }

    /// Writes a checkpoint. Its file's name ends in `aside` until it is verified.
    fn write(
        &self,
        meta: &Meta,
        aside: &str,
        fill: impl FnOnce(&mut dyn Write) -> Result<(), CheckpointError>,
    ) -> Result<SnapshotBody, CheckpointError> {
        let body = match &self.directory {
            None => {
                let mut bytes = vec![];
                fill(&mut bytes)?;
                let body = SnapshotBody::Memory(Arc::new(bytes));
                verify_written(&body)?;
                body
            }
            Some(directory) => write_file(directory, meta, aside, fill)?.into(),
        };
        let body = self.keep(meta, body);
        self.remove_unused()?;
        Ok(body)
    }

    /// Adds a checkpoint to the list, and moves the checkpoints that it replaces to `replaced`.
    fn keep(&self, meta: &Meta, body: SnapshotBody) -> SnapshotBody {
        let mut kept = self.kept();
        let same = kept.iter().position(|other| other.meta.last_log_id == meta.last_log_id).map(|at| kept.remove(at));
        // The stored state may be older than the applied one, so this checkpoint may duplicate the intact one instead of replacing the
        // lost one.
        if same.as_ref().is_none_or(|same| same.proof == Proof::Damaged) {
            self.lost.store(false, Ordering::Relaxed);
        }
        let same = same.map(|same| same.body);
        // The new file has the name of the old one. They also share the count of users.
        let body = same.filter(|same| matches!(same, SnapshotBody::File(_))).unwrap_or(body);
        let mut replaced: Vec<StoredCheckpoint> = kept.extract_if(.., |other| other.proof == Proof::Damaged).collect();
        kept.push(StoredCheckpoint { meta: meta.clone(), body: body.clone(), proof: Proof::Whole });
        kept.sort_by_key(|kept| kept.meta.last_log_id.map(|id| id.index));
        while kept.len() > KEPT {
            replaced.push(kept.remove(0));
        }
        self.replaced().append(&mut replaced);
        body
    }

    fn remove_unused(&self) -> Result<(), CheckpointError> {
        let unused: Vec<StoredCheckpoint> = self.replaced().extract_if(.., |old| !old.body.is_in_use()).collect();
        for StoredCheckpoint { body, .. } in unused {
            if let SnapshotBody::File(path) = body {
                remove_in_steps(&path)?;
            }
        }
        Ok(())
    }

    /// Directory of the checkpoints, where a peer's snapshot may be collected; `None` in memory.
    pub fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }
}

fn write_file(
    directory: &Path,
    meta: &Meta,
    aside: &str,
    fill: impl FnOnce(&mut dyn Write) -> Result<(), CheckpointError>,
) -> Result<PathBuf, CheckpointError> {
    let index = meta.last_log_id.map_or(0, |id| id.index);
    let path = directory.join(format!("{index:020}{SUFFIX}"));
    let aside = directory.join(format!("{index:020}.{aside}"));
    if let Err(error) = write_proven(&aside, fill) {
        // Removes the unfinished file, which may have filled the disk.
        if let Err(error) = fs::remove_file(&aside) {
            tracing::warn!(path = %aside.display(), %error, "an unfinished checkpoint stays until the next start");
        }
        return Err(error);
    }
    // Renames the file only when it is verified, since it may replace another one of the same position.
    fs::rename(&aside, &path)?;
    farshore_disk::sync_directory(directory)?;
    Ok(path)
}

fn write_proven(path: &Path, fill: impl FnOnce(&mut dyn Write) -> Result<(), CheckpointError>) -> Result<(), CheckpointError> {
    let mut out = BufWriter::with_capacity(1 << 20, PacedFile::over(File::create(path)?));
    fill(&mut out)?;
    out.into_inner().map_err(|error| error.into_error())?.finish()?;
    verify_written(&SnapshotBody::File(path.into()))
}

/// Reads a checkpoint back from the disk, and verifies its bytes and that its rows give the digest that the state stores. A
/// mismatch means that the dumped state, or the one that a peer sent, is damaged.
fn verify_written(body: &SnapshotBody) -> Result<(), CheckpointError> {
    farshore_meta::verify_dump(&mut body.open()?)?;
    Ok(())
}

/// Verifies every block of a checkpoint against its checksums.
fn verify(body: &SnapshotBody) -> Result<DumpHeader, CheckpointError> {
    Ok(farshore_meta::read_dump(&mut body.open()?, &mut |_, _, _| Ok(()))?)
}

/// Like [`verify`], but reads at most a hundred megabytes a second.
fn verify_slowly(body: &SnapshotBody) -> Result<(), CheckpointError> {
    let mut bytes = 0;
    farshore_meta::read_dump(&mut body.open()?, &mut |_, key, value| {
        bytes += key.len() + value.len();
        if bytes >= PROOF_BYTES {
            bytes = 0;
            std::thread::sleep(PROOF_PAUSE);
        }
        Ok(())
    })?;
    Ok(())
}

fn meta_of(header: &DumpHeader) -> Result<Meta, CheckpointError> {
    postcard::from_bytes(&header.raft).map_err(CheckpointError::Position)
}

fn read_meta(body: &SnapshotBody) -> Result<Meta, CheckpointError> {
    meta_of(&farshore_meta::read_dump_header(&mut body.open()?)?)
}

/// Replaces a store's whole content by a checkpoint, or changes nothing if that fails.
pub fn restore<S: Store>(store: &S, body: &SnapshotBody) -> Result<Meta, CheckpointError> {
    meta_of(&farshore_meta::load_into(store, &mut body.open()?)?)
}
