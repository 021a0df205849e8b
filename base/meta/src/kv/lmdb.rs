//! The store of a node: an LMDB environment with a database for each space, and separate ones for entries, inodes and the slice
//! index. Their keys mostly ascend, and a row with a new last key is appended: LMDB then fills its pages, while an insertion
//! would leave them half empty (decision 0032).
//!
//! - `NO_READ_AHEAD`: the kernel reads single pages. If the state is larger than the memory, reading their neighbours would only
//!   evict pages that are needed. Scans of a whole state [read ahead](super::readahead) themselves.
//! - `NO_SYNC`: the log and the checkpoints are durable instead. A node that opens the directory decides by boot id and chain
//!   whether to trust the state. A thread [writes dirty pages back](super::writeback).
//! - No `WRITE_MAP`, so that a stray pointer cannot write into the state.
//!
//! There are two sets of these databases, and a row that says which one is the state. A new state is written to the spare set in
//! many transactions, and the last one makes that set the state.
//!
//! Checksums [chain the rows](super::chained). Releases up to `2bf94daa` store none, so a node never opens a state that one of them has
//! written, and they never open this one: the node's mark tells them apart, and the state is rebuilt.
//!
//! LMDB must not open one environment twice in a process; heed refuses a second [`Lmdb::open`] of a path.

use super::chained::{Chained, Raw};
use super::tables::{TABLES, space_of};
use super::view::Reader;
use super::writeback::Writeback;
use super::writer::{Replacement, Writer};
use super::{KvRead, KvWrite, Space, StorageError, Store};
use heed::types::Bytes;
use heed::{CommitOrAbort, Env, EnvFlags, EnvOpenOptions, MdbError, RwTxn, WithoutTls};
use std::array::from_fn;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

/// Address space for the state; a limit, not an allocation.
const MAP_SIZE: usize = 1 << 40;
/// Concurrent read transactions; one more is a storage error.
const MAX_READERS: u32 = 1024;
/// The databases; the first four are the spaces.
const NAMES: [&str; TABLES] = ["shared", "undo", "local", "names", "entries", "inodes", "slices"];
/// The names of the second set.
const SPARE_NAMES: [&str; TABLES] = ["shared.1", "undo.1", "local.1", "names.1", "entries.1", "inodes.1", "slices.1"];
/// The database with the rows about the store itself.
const CHOICE: &str = "choice";
/// Says which set is the state. Without the row it is the first set.
const CHOSEN: &[u8] = b"chosen";

pub(super) type Tables = [Chained; TABLES];

/// The size of the pages with a database's rows. The file also contains free pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pages {
    pub bytes: u64,
    /// Depth of the B+ tree.
    pub depth: u32,
}

/// The store on disk.
#[derive(Clone)]
pub struct Lmdb {
    pub(super) env: Env<WithoutTls>,
    sets: [Tables; 2],
    choice: Raw,
    /// Which set is the state. Locked while a read transaction begins and while a replacement commits, so that a reader's set
    /// fits its snapshot.
    chosen: Arc<RwLock<usize>>,
    pub(super) writeback: Arc<Writeback>,
}

/// LMDB's file in its directory.
const FILE: &str = "data.mdb";

pub(super) fn backend(error: heed::Error) -> StorageError {
    use MdbError::{Corrupted, Incompatible, Invalid, PageNotFound, VersionMismatch};
    match error {
        heed::Error::Mdb(Corrupted | Incompatible | Invalid | PageNotFound | VersionMismatch) => {
            StorageError::Corrupt(error.to_string())
        }
        _ => StorageError::Backend(error.to_string()),
    }
}

impl Lmdb {
    /// Opens or creates the store in an existing directory. Fails if this process has it open already.
    pub fn open(directory: &Path) -> Result<Lmdb, StorageError> {
        Lmdb::open_within(directory, MAP_SIZE)
    }

    /// Blocks while this process has a store open at this path, even a deleted one, but at most for `limit`.
    pub fn wait_until_closed(directory: &Path, limit: Duration) {
        if let Some(closing) = directory.canonicalize().ok().and_then(heed::env_closing_event) {
            closing.wait_timeout(limit);
        }
    }

    /// As [`Lmdb::open`], for a store that may grow to `bytes_max`, which it takes from the address space of the process.
    pub fn open_within(directory: &Path, bytes_max: usize) -> Result<Lmdb, StorageError> {
        let mut options = EnvOpenOptions::new().read_txn_without_tls();
        options.map_size(bytes_max).max_readers(MAX_READERS).max_dbs(2 * TABLES as u32 + 1);
        // SAFETY: `NO_SYNC` is intended, see the module's description. The directory belongs to this node alone, and heed guards
        // against a second environment on it in this process.
        let env = unsafe { options.flags(EnvFlags::NO_SYNC | EnvFlags::NO_READ_AHEAD).open(directory) }.map_err(backend)?;
        // Readers that a killed process left behind would keep LMDB from ever reusing their pages.
        env.clear_stale_readers().map_err(backend)?;
        let txn = env.write_txn().map_err(backend)?;
        let opened = env
            .create_databases_and_commit(txn, |opener, txn| {
                let mut set = |names: [&str; TABLES]| {
                    let [shared, undo, local, names, entries, inodes, slices] =
                        names.map(|name| opener.create_database::<Bytes, Bytes>(txn, Some(name)));
                    Ok::<_, heed::Error>([shared?, undo?, local?, names?, entries?, inodes?, slices?])
                };
                let sets = [set(NAMES)?, set(SPARE_NAMES)?];
                let choice = opener.create_database(txn, Some(CHOICE))?;
                let unnamed = opener.create_database(txn, None)?;
                Ok::<_, heed::Error>(CommitOrAbort::<_, ()>::Commit((sets, choice, unnamed)))
            })
            .map_err(backend)?;
        let Some((sets, choice, unnamed)) = opened.commit() else {
            unreachable!("the closure above never aborts");
        };
        // Each commit changes the unnamed database anyway, so the records of the ends cost no further page there.
        let chained = |set: usize, at: usize| Chained { rows: sets[set][at], end: (unnamed, [set as u8, at as u8]) };
        let (sets, choice): ([Tables; 2], Raw) = (from_fn(|set| from_fn(|at| chained(set, at))), choice);
        let txn = env.read_txn().map_err(backend)?;
        let chosen = usize::from(choice.get(&txn, CHOSEN).map_err(backend)? == Some([1].as_slice()));
        drop(txn);
        let writeback = Writeback::over(&directory.join(FILE)).map_err(|error| StorageError::Backend(error.to_string()))?;
        let store = Lmdb { env, sets, choice, chosen: Arc::new(RwLock::new(chosen)), writeback: Arc::new(writeback) };
        // Removes the rows of a replacement that was never committed.
        let mut txn = store.env.write_txn().map_err(backend)?;
        clear(&store.sets[1 - chosen], &mut txn)?;
        store.commit(txn)?;
        Ok(store)
    }

    /// Opens a copy of a state whose rows have no checksums, and adds them. For the conversion of a directory of version 0.
    pub fn open_without_checksums(directory: &Path) -> Result<Lmdb, StorageError> {
        let store = Lmdb::open(directory)?;
        let (old, mut new) = (store.reader()?, store.replace()?);
        for (at, table) in old.tables.iter().enumerate().filter(|(at, _)| space_of(*at) != Space::Names) {
            for row in table.rows.iter(&old.txn).map_err(backend)? {
                let (key, value) = row.map_err(backend)?;
                new.put(space_of(at), key, value)?;
            }
        }
        drop(old);
        new.commit()?;
        Ok(store)
    }

    pub(super) fn commit(&self, txn: RwTxn<'_>) -> Result<(), StorageError> {
        txn.commit().map_err(backend)?;
        self.writeback.mark_dirty();
        Ok(())
    }

    fn chosen(&self) -> RwLockReadGuard<'_, usize> {
        self.chosen.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn reader(&self) -> Result<Reader<'_>, StorageError> {
        let chosen = self.chosen();
        let txn = self.env.read_txn().map_err(backend)?;
        Ok(Reader { txn, tables: &self.sets[*chosen], readahead: None })
    }

    /// Makes the set `spare` the state and empties the other set. Commits `txn`, which has filled `spare`.
    pub(super) fn choose(&self, spare: usize, mut txn: RwTxn<'_>) -> Result<(), StorageError> {
        clear(&self.sets[1 - spare], &mut txn)?;
        self.choice.put(&mut txn, CHOSEN, &[spare as u8]).map_err(backend)?;
        let mut chosen = self.chosen.write().unwrap_or_else(PoisonError::into_inner);
        self.commit(txn)?;
        *chosen = spare;
        Ok(())
    }

    /// The size of each database, with its name and space.
    pub fn pages(&self) -> Result<Vec<(&'static str, Space, Pages)>, StorageError> {
        let Reader { txn, tables, .. } = self.reader()?;
        let all = NAMES.into_iter().zip(tables).enumerate();
        all.map(|(at, (name, table))| {
            let stat = table.rows.stat(&txn).map_err(backend)?;
            let count = stat.branch_pages + stat.leaf_pages + stat.overflow_pages;
            Ok((name, space_of(at), Pages { bytes: count as u64 * u64::from(stat.page_size), depth: stat.depth }))
        })
        .collect()
    }
}

/// Removes all rows of a set.
fn clear(tables: &Tables, txn: &mut RwTxn<'_>) -> Result<(), StorageError> {
    tables.iter().try_for_each(|table| table.clear(txn))
}

impl Store for Lmdb {
    fn read(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        Ok(Box::new(self.reader()?))
    }

    fn read_through(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        Ok(Box::new(Reader { readahead: Some(Default::default()), ..self.reader()? }))
    }

    fn write(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        self.check()?;
        let txn = self.env.write_txn().map_err(backend)?;
        Ok(Box::new(Writer::new(txn, &self.sets[*self.chosen()], self)))
    }

    fn replace(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        self.check()?;
        let mut txn = self.env.write_txn().map_err(backend)?;
        let spare = 1 - *self.chosen();
        let tables = &self.sets[spare];
        clear(tables, &mut txn)?;
        Ok(Box::new(Replacement::new(spare, Writer::new(txn, tables, self))))
    }

    fn check(&self) -> Result<(), StorageError> {
        self.writeback.check()
    }
}
