//! The interface of a node's Raft log, which lies on disk in segments of `farshore-changelog` or, in the simulator, in memory.

use farshore_types::RaftIndex;
use std::sync::Arc;
use std::time::Duration;

/// An entry's index and bytes.
pub type Record = (RaftIndex, Arc<[u8]>);
/// Called once, when the entries are durable or can never be.
pub type Flushed = Box<dyn FnOnce(Result<(), LogFailure>) + Send>;

/// The log's disk failed. The node stops: a failed fsync is never retried as if it had not failed (law 24).
#[derive(Clone, Debug, thiserror::Error)]
#[error("the log failed: {0}")]
pub struct LogFailure(pub String);

/// One node's log. Entries are visible to `read` as soon as `append` returns, durable when its callback says so.
pub trait RaftLog: Send + Sync + 'static {
    fn append(&self, records: Vec<Record>, done: Flushed);
    /// Entries with `from <= index <= to`, at least one if there is any, at most about `max_bytes`.
    fn read(&self, from: RaftIndex, to: RaftIndex, max_bytes: usize) -> Result<Vec<Record>, LogFailure>;
    /// Removes everything above `index`; durable when it returns.
    fn truncate_after(&self, index: RaftIndex) -> Result<(), LogFailure>;
    /// Allows removal of everything up to `upto`, inclusive.
    fn purge(&self, upto: RaftIndex) -> Result<(), LogFailure>;
    /// The last entry, 0 when there was none.
    fn last(&self) -> RaftIndex;
    /// The last durable entry (law 5).
    fn flushed(&self) -> RaftIndex;
    /// Bytes of the entries above `index`, accurate to 64 KiB.
    fn bytes_above(&self, index: RaftIndex) -> u64;
    /// Size of the whole log, in bytes.
    fn retained_bytes(&self) -> u64;
    /// How long the oldest append has waited that is not durable yet; zero if there is none.
    fn flush_wait(&self) -> Duration {
        Duration::ZERO
    }
    /// A small durable value: the vote, the purge point.
    fn load_small(&self, name: &str) -> Result<Option<Vec<u8>>, LogFailure>;
    /// Durable when it returns.
    fn store_small(&self, name: &str, bytes: &[u8]) -> Result<(), LogFailure>;
    /// The failure of the log, if there was one. After a failure the log returns only flushed entries.
    fn failure(&self) -> Option<LogFailure>;
    /// Deletes the record of an earlier failed flush, once the entries after it have been refilled (law 24).
    fn forget_failure(&self) -> Result<(), LogFailure>;
}
