//! The ordered key-value store under the state: a small trait with two implementations, LMDB ([`Lmdb`]) for nodes and
//! `Memory`, with the feature `test-support`, for the simulator and the models.
//!
//! One store has three spaces (law 2): `Shared`, a function of shared entries alone; `Undo`, before-images of shared
//! keys by LogIndex; `Local`, this cluster's own. From the shared space the store derives a fourth, the index of names.
//! One write transaction spans all of them and there is at most one at a time. Read transactions are snapshots and never
//! wait for the writer. Neither store fsyncs: the log and the checkpoints are durable instead. Keys have 1 to
//! [`MAX_KEY_LENGTH`] bytes; the store refuses to put others, and finds none.

mod chained;
mod checksum;
mod lmdb;
#[cfg(feature = "test-support")]
mod memory;
mod names;
mod overlay;
mod readahead;
mod tables;
mod verify;
mod view;
mod writeback;
mod writer;

pub use lmdb::{Lmdb, Pages};
#[cfg(feature = "test-support")]
pub use memory::Memory;
pub(crate) use names::name_in;
pub(crate) use overlay::merged;
pub use verify::verify_state;

use std::cmp::Ordering;
use std::fmt;
use std::ops::Bound;

/// Longest key in bytes, inclusive. This is LMDB's limit.
pub const MAX_KEY_LENGTH: usize = 511;

/// Part of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Space {
    Shared,
    Undo,
    Local,
    /// The index from inodes to their names. Only the store itself writes it.
    Names,
}

impl Space {
    /// All spaces but the derived one, in the order in which checkpoints list them.
    pub const ALL: [Space; 3] = [Space::Shared, Space::Undo, Space::Local];

    /// Whether [`KvWrite::clear`] of `cleared` empties this space.
    fn goes_with(self, cleared: Space) -> bool {
        self == cleared || (self, cleared) == (Space::Names, Space::Shared)
    }
}

/// The store failed or contains invalid bytes. The node stops; no client gets this as a reply (law 5).
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("the state's store failed: {0}")]
    Backend(String),
    #[error("the state holds damaged bytes at {space:?} {key}: {what}")]
    Damaged { space: Space, key: String, what: &'static str },
    /// The store does not have what was written to it. Only this node has the fault, and a rebuild of its state removes it.
    #[error("{CORRUPT}: {0}")]
    Corrupt(String),
}

const CORRUPT: &str = "this node's copy of the metadata is damaged";

impl StorageError {
    /// Whether a node has stopped for [`StorageError::Corrupt`]. Consensus passes a cause on only as text.
    pub fn is_corruption(reason: &str) -> bool {
        reason.contains(CORRUPT)
    }

    /// Damaged bytes at a key.
    pub fn damaged(space: Space, key: &[u8], what: &'static str) -> Self {
        StorageError::Damaged { space, key: format!("{}", Hex(key)), what }
    }
}

struct Hex<'a>(&'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A key and its value, as a scan yields them.
pub type Row<'a> = Result<(&'a [u8], &'a [u8]), StorageError>;

/// The rows of a scan.
pub type Rows<'a> = Box<dyn Iterator<Item = Row<'a>> + 'a>;

/// The order of keys in which a scan yields rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

impl Order {
    /// How a key compares with the keys that a scan in this order yields later.
    fn ahead(self) -> Ordering {
        if self == Order::Ascending { Ordering::Less } else { Ordering::Greater }
    }
}

/// Reads of one consistent state.
pub trait KvRead {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError>;

    /// Rows with `from <= key`, and `key < to` where `to` is given, in the given order of keys.
    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError>;

    /// [`KvRead::range`] in ascending order.
    fn scan<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>) -> Result<Rows<'a>, StorageError> {
        self.range(space, from, to, Order::Ascending)
    }

    /// [`KvRead::range`] in descending order.
    fn scan_back<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>) -> Result<Rows<'a>, StorageError> {
        self.range(space, from, to, Order::Descending)
    }
}

/// A write transaction. It reads its own writes; others see them only after `commit`. Dropping it without a commit discards
/// them.
pub trait KvWrite: KvRead {
    fn put(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<(), StorageError>;
    /// Puts a row if its key is absent, and returns whether it did. LMDB's implementation needs no search for a new last key.
    fn put_absent(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<bool, StorageError> {
        let absent = self.get(space, key)?.is_none();
        if absent {
            self.put(space, key, value)?;
        }
        Ok(absent)
    }
    /// Deleting an absent key is no error.
    fn delete(&mut self, space: Space, key: &[u8]) -> Result<(), StorageError>;
    /// Deletes every row of a space at once, for a snapshot that replaces the space.
    fn clear(&mut self, space: Space) -> Result<(), StorageError>;
    fn commit(self: Box<Self>) -> Result<(), StorageError>;
}

/// A store. Clones share the same state.
pub trait Store: Clone + Send + Sync + 'static {
    fn read(&self) -> Result<Box<dyn KvRead + '_>, StorageError>;
    /// Like `read`, but reads ahead. For scans of a whole state, which may not be in memory.
    fn read_through(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        self.read()
    }
    fn write(&self) -> Result<Box<dyn KvWrite + '_>, StorageError>;
    /// A write transaction that begins with an empty state and replaces the whole state at its commit, including what others
    /// committed meanwhile. In LMDB its memory use does not grow with the new state, and the disk holds both states until the
    /// commit.
    fn replace(&self) -> Result<Box<dyn KvWrite + '_>, StorageError>;
    /// Returns an error once committed data was lost. `write` and `replace` then do the same.
    fn check(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

fn check_key(key: &[u8]) -> Result<(), StorageError> {
    if (1..=MAX_KEY_LENGTH).contains(&key.len()) {
        return Ok(());
    }
    Err(StorageError::Backend(format!("a key has 1 to {MAX_KEY_LENGTH} bytes, not {}", key.len())))
}

/// A range of keys in the form that both stores take.
type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The range of keys from `from` (inclusive) to `to` (exclusive); `None` when no key can be in it.
fn bounds<'a>(from: &'a [u8], to: Option<&'a [u8]>) -> Option<Bounds<'a>> {
    match to {
        Some(to) if to <= from => None,
        Some(to) => Some((Bound::Included(from), Bound::Excluded(to))),
        None => Some((Bound::Included(from), Bound::Unbounded)),
    }
}
