//! The Raft log on disk: segments of `farshore-changelog`, and small durable files for vote and purge point.

use super::log::{Flushed, LogFailure, RaftLog, Record};
use super::log_store::stored;
use super::types::LogId;
use crate::consensus::voting::{PURGED, VOTE, VOTING_STATE, VotingState};
use farshore_changelog::{Disk, FAILURE_MARK, Log, LogError, Options, Recovered, SmallFile, SmallFileError};
use farshore_types::{GroupId, Locked, RaftIndex};
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

const SEGMENTS: &str = "segments";

/// The log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DiskLogError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Small(#[from] SmallFileError),
    #[error("cannot {action} {path}: {error}")]
    Io { action: &'static str, path: PathBuf, error: std::io::Error },
    #[error(transparent)]
    Failed(#[from] LogFailure),
}

/// Contents of a log's directory.
#[derive(Debug, Default)]
pub struct LogContents {
    pub vote: Option<Vec<u8>>,
    pub voting_state: Option<Vec<u8>>,
    /// Whether there are segments.
    pub segments: bool,
    /// Small files of which no copy can be read.
    pub damaged: Vec<PathBuf>,
}

fn listed(directory: &Path, disk: &Arc<dyn Disk>) -> Result<Vec<String>, DiskLogError> {
    match disk.list(directory) {
        Ok(names) => Ok(names),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(vec![]),
        Err(error) => Err(DiskLogError::Io { action: "list", path: directory.to_owned(), error }),
    }
}

/// A node's log on disk.
pub struct DiskLog {
    log: Log,
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    volume: Arc<str>,
    small: Mutex<BTreeMap<String, SmallFile>>,
    /// When each append began that is not durable yet. They end in order.
    unflushed: Arc<Mutex<VecDeque<Instant>>>,
}

/// Converts an index: segments count from 0, the trait counts from 1.
fn below(index: RaftIndex) -> RaftIndex {
    RaftIndex(index.0.saturating_sub(1))
}

fn failed(error: impl std::fmt::Display) -> LogFailure {
    LogFailure(error.to_string())
}

impl DiskLog {
    /// Opens the log in a directory, which is created if needed. Also returns what recovery found.
    pub fn open(directory: &Path, group: GroupId, disk: Arc<dyn Disk>) -> Result<(DiskLog, Recovered), DiskLogError> {
        DiskLog::open_with(directory, Options::new(group), "", disk)
    }

    /// As [`DiskLog::open`], with these options. `volume` labels the log's metrics.
    pub fn open_with(
        directory: &Path,
        mut options: Options,
        volume: &str,
        disk: Arc<dyn Disk>,
    ) -> Result<(DiskLog, Recovered), DiskLogError> {
        // A segment keeps purged entries as long as it has others. Damage among them costs nothing.
        let purged = SmallFile::open(disk.clone(), &directory.join(PURGED))?.load().map(postcard::from_bytes::<LogId>);
        let kept_from = purged.transpose().map_err(failed)?.map_or(RaftIndex(0), |purged| below(stored(purged.index + 1)));
        options.needed_from = options.needed_from.max(kept_from);
        let (log, recovered) = Log::open(&directory.join(SEGMENTS), options, disk.clone())?;
        let (directory, volume) = (directory.to_owned(), Arc::from(volume));
        let opened = DiskLog { log, disk, directory, volume, small: Mutex::default(), unflushed: Arc::default() };
        if opened.log.failure().is_none() {
            opened.finish_purge()?;
        }
        Ok((opened, recovered))
    }

    /// Returns what a directory holds, before its log is opened. Changes nothing.
    pub fn inspect(directory: &Path, disk: &Arc<dyn Disk>) -> Result<LogContents, DiskLogError> {
        let mut found = LogContents::default();
        let mark = Path::new(SEGMENTS).join(FAILURE_MARK);
        for (name, value) in [
            (Path::new(VOTE), &mut found.vote),
            (Path::new(PURGED), &mut None),
            (Path::new(VOTING_STATE), &mut found.voting_state),
            (&mark, &mut None),
        ] {
            match SmallFile::open(disk.clone(), &directory.join(name)) {
                Ok(file) => *value = file.load().map(<[u8]>::to_vec),
                Err(SmallFileError::Damaged { path }) => found.damaged.push(path),
                Err(error) => return Err(error.into()),
            }
        }
        found.segments = !listed(&directory.join(SEGMENTS), disk)?.is_empty();
        Ok(found)
    }

    /// Deletes the whole log, and the vote too if the voting state is `Lost`. Stores the voting state first, so that no crash
    /// leaves a node that votes with a shortened log.
    pub fn give_up(directory: &Path, disk: &Arc<dyn Disk>, voting_state: &VotingState) -> Result<(), DiskLogError> {
        SmallFile::anew(disk.clone(), &directory.join(VOTING_STATE)).store(&voting_state.encode())?;
        let vote = matches!(voting_state, VotingState::Lost { .. }).then_some(VOTE);
        let segments = directory.join(SEGMENTS);
        let mut gone: Vec<PathBuf> = [Some(PURGED), vote].into_iter().flatten().map(|name| directory.join(name)).collect();
        gone.extend(listed(&segments, disk)?.into_iter().map(|name| segments.join(name)));
        for path in gone {
            match disk.remove(&path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(DiskLogError::Io { action: "remove", path, error });
                }
                _ => {}
            }
        }
        for path in [segments.as_path(), directory] {
            match disk.sync_dir(path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(DiskLogError::Io { action: "flush", path: path.to_owned(), error });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes the entries that recovery did not trust. The log then ends before them, or at the purge point (law 24).
    pub fn discard_untrusted(&self) -> Result<(), LogFailure> {
        self.wait(|log, done| log.discard_untrusted(done))?;
        self.finish_purge()
    }

    /// Finishes a purge that a crash interrupted after the purge point was stored. A log that ends below that point, because a
    /// snapshot replaced it or its beginning was damaged, continues after the point.
    fn finish_purge(&self) -> Result<(), LogFailure> {
        let Some(bytes) = self.load_small(PURGED)? else { return Ok(()) };
        let purged: LogId = postcard::from_bytes(&bytes).map_err(failed)?;
        self.purge(stored(purged.index))
    }

    /// Submits a change of the log and waits until it is durable.
    fn wait(&self, submit: impl FnOnce(&Log, farshore_changelog::Done)) -> Result<(), LogFailure> {
        let (done, completion) = mpsc::channel();
        submit(&self.log, Box::new(move |result| drop(done.send(result))));
        completion.recv().map_err(|_| failed("the log's writer is gone"))?.map_err(failed)
    }

    fn with_small<T>(&self, name: &str, act: impl FnOnce(&mut SmallFile) -> Result<T, SmallFileError>) -> Result<T, LogFailure> {
        let mut small = self.small.lock().expect("no one panics while holding the small files");
        if !small.contains_key(name) {
            let file = SmallFile::open(self.disk.clone(), &self.directory.join(name)).map_err(failed)?;
            small.insert(name.to_owned(), file);
        }
        act(small.get_mut(name).expect("it was inserted above")).map_err(failed)
    }
}

impl RaftLog for DiskLog {
    fn append(&self, records: Vec<Record>, done: Flushed) {
        let entries = records.into_iter().map(|(index, bytes)| (below(index), bytes)).collect();
        let (unflushed, volume) = (self.unflushed.clone(), self.volume.clone());
        unflushed.locked().push_back(Instant::now());
        let flushed = move |result: Result<(), LogError>| {
            let began = unflushed.locked().pop_front();
            began.inspect(|began| flushed_in(&volume, began.elapsed()));
            done(result.map_err(failed));
        };
        self.log.append(entries, Box::new(flushed));
    }

    fn read(&self, from: RaftIndex, to: RaftIndex, max_bytes: usize) -> Result<Vec<Record>, LogFailure> {
        let end = RaftIndex(to.0.min(self.log.next().0));
        if end < from {
            return Ok(vec![]);
        }
        let entries = self.log.read(below(from)..end, max_bytes).map_err(failed)?;
        Ok(entries.into_iter().map(|(index, bytes)| (RaftIndex(index.0 + 1), bytes)).collect())
    }

    fn truncate_after(&self, index: RaftIndex) -> Result<(), LogFailure> {
        let last = index.0.checked_sub(1).map(RaftIndex);
        self.wait(|log, done| log.truncate_after(last, done))
    }

    fn purge(&self, upto: RaftIndex) -> Result<(), LogFailure> {
        self.wait(|log, done| log.purge(below(upto), done))
    }

    fn last(&self) -> RaftIndex {
        self.log.last().map_or(RaftIndex(0), |last| RaftIndex(last.0 + 1))
    }

    fn flushed(&self) -> RaftIndex {
        self.log.flushed().map_or(RaftIndex(0), |flushed| RaftIndex(flushed.0 + 1))
    }

    fn bytes_above(&self, index: RaftIndex) -> u64 {
        // Segments count from 0, so this is the first entry above our `index`.
        self.log.bytes_from(index)
    }

    fn retained_bytes(&self) -> u64 {
        self.log.retained_bytes()
    }

    fn flush_wait(&self) -> Duration {
        self.unflushed.locked().front().map_or(Duration::ZERO, Instant::elapsed)
    }

    fn load_small(&self, name: &str) -> Result<Option<Vec<u8>>, LogFailure> {
        self.with_small(name, |file| Ok(file.load().map(<[u8]>::to_vec)))
    }

    fn store_small(&self, name: &str, bytes: &[u8]) -> Result<(), LogFailure> {
        self.with_small(name, |file| file.store(bytes))
    }

    fn failure(&self) -> Option<LogFailure> {
        self.log.failure().map(failed)
    }

    fn forget_failure(&self) -> Result<(), LogFailure> {
        self.wait(|log, done| log.clear_failure(done))
    }
}

/// Records how long appended entries took to become durable.
fn flushed_in(volume: &str, after: std::time::Duration) {
    metrics::histogram!("farshore_log_fsync_duration_seconds", "volume" => volume.to_owned()).record(after.as_secs_f64());
}
