//! [`SharedTxn`] is the only way in which apply reads and writes state. It reaches the shared space alone, so apply of a shared
//! entry has no access to the local part (law 2).
//!
//! It buffers an entry's writes until the entry is done. So each key is read once for its before-image (law 20) and stored once,
//! however many of the entry's requests change it. At the end it stores the rows, the undo row and the digest in the caller's
//! transaction (law 2). Only [`SharedTxn::put_absent`] stores a row at once.

use crate::digest::RowHasher;
use crate::header::put_digest;
use crate::key;
use crate::kv::{KvRead, KvWrite, Order, Rows, Space, StorageError, merged};
use crate::row::{Value, decode, version_of};
use crate::slice_index::LastIndexRow;
use crate::undo::{BeforeImage, encode_undo, undo_key};
use farshore_types::LogIndex;
use foldhash::fast::FixedState;
use indexmap::IndexMap;
use indexmap::map::Entry;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A key and its value.
type KeyValue<'a> = (&'a [u8], &'a [u8]);

/// Reads of the shared space, for apply and for queries.
pub(crate) trait SharedRead {
    fn bytes(&self, key: &[u8]) -> Result<Option<&[u8]>, StorageError>;

    /// Rows with `from <= key`, and `key < to` where `to` is given, in the given order of keys.
    fn ordered<'a>(&'a self, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError>;

    fn rows<'a>(&'a self, from: &[u8], to: &[u8]) -> Result<Rows<'a>, StorageError> {
        self.ordered(from, Some(to), Order::Ascending)
    }

    fn row<T: Value>(&self, key: &[u8]) -> Result<Option<T>, StorageError> {
        self.bytes(key)?.map(|bytes| decode(key, bytes)).transpose()
    }

    /// Where a decoded row of the slice index can be kept for the next read.
    fn last_index_row(&self) -> Option<&RefCell<LastIndexRow>> {
        None
    }
}

impl SharedRead for &dyn KvRead {
    fn bytes(&self, key: &[u8]) -> Result<Option<&[u8]>, StorageError> {
        self.get(Space::Shared, key)
    }

    fn ordered<'a>(&'a self, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        self.range(Space::Shared, from, to, order)
    }
}

/// Reads for a walk over many files. It keeps the last row of the slice index, which neighbouring files share.
pub(crate) struct Walk<'a> {
    pub kv: &'a dyn KvRead,
    index_row: RefCell<LastIndexRow>,
}

impl Walk<'_> {
    pub fn new(kv: &dyn KvRead) -> Walk<'_> {
        Walk { kv, index_row: RefCell::default() }
    }
}

impl SharedRead for Walk<'_> {
    fn bytes(&self, key: &[u8]) -> Result<Option<&[u8]>, StorageError> {
        self.kv.get(Space::Shared, key)
    }

    fn ordered<'a>(&'a self, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        self.kv.range(Space::Shared, from, to, order)
    }

    fn last_index_row(&self) -> Option<&RefCell<LastIndexRow>> {
        Some(&self.index_row)
    }
}

/// A row that the entry has written: its value before the entry, and its present value. `None` means absent.
struct WrittenRow {
    before: Option<Vec<u8>>,
    now: Option<Vec<u8>>,
    stored: Stored,
}

/// Which value of a written row the store has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stored {
    Before,
    Now,
    /// A value that the entry wrote and has changed since.
    Between,
}

impl WrittenRow {
    fn write(&mut self, now: Option<Vec<u8>>) {
        self.now = now;
        if self.stored == Stored::Now {
            self.stored = Stored::Between;
        }
    }
}

/// The rows that an entry has written, in the order of their first writes. No row is ever removed, so positions are stable.
type WrittenRows = IndexMap<Vec<u8>, WrittenRow, FixedState>;

/// The keys that were written lately, each with the value that it had before; `None` means absent.
pub(crate) type Recent = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// A scan sorts new rows into [`SharedTxn::order`] only if there are at most this many.
const FEW: usize = 16;
/// It also does so if there are at least this many, as in a transfer, which scans too often to search them each time.
const MANY: usize = 4096;

/// One entry's changes to the shared space.
pub(crate) struct SharedTxn<'a> {
    kv: &'a mut dyn KvWrite,
    slots: WrittenRows,
    /// Positions in `slots`, sorted by key. The list covers a prefix of `slots`, and a scan extends it while few rows are new.
    /// After many writes a scan searches the unsorted rows linearly, which costs less than sorting them.
    order: RefCell<Vec<u32>>,
    /// The row that was last read from the store. A write mostly follows a read of the same key, and takes its before-image from
    /// here. The row cannot be stale, since a key that the entry has written is found in `slots` first.
    read: RefCell<(Vec<u8>, Vec<u8>)>,
    /// The writes since [`SharedTxn::take_recent`]; `None` on a volume without quotas.
    recent: Option<Recent>,
    pub index_row: RefCell<LastIndexRow>,
}

impl SharedRead for SharedTxn<'_> {
    fn bytes(&self, key: &[u8]) -> Result<Option<&[u8]>, StorageError> {
        match self.slots.get(key) {
            Some(slot) => Ok(slot.now.as_deref()),
            None => {
                let found = self.kv.get(Space::Shared, key)?;
                if let Some(value) = found {
                    let (last, row) = &mut *self.read.borrow_mut();
                    last.clear();
                    last.extend_from_slice(key);
                    row.clear();
                    row.extend_from_slice(value);
                }
                Ok(found)
            }
        }
    }

    fn ordered<'a>(&'a self, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        let stored = self.kv.range(Space::Shared, from, to, order)?;
        let written = self.written(from, to).into_iter().map(|(key, slot)| (key, slot.now.as_deref()));
        Ok(merged(stored, written.collect(), order))
    }

    fn last_index_row(&self) -> Option<&RefCell<LastIndexRow>> {
        Some(&self.index_row)
    }
}

impl<'a> SharedTxn<'a> {
    pub fn new(kv: &'a mut dyn KvWrite) -> Self {
        SharedTxn {
            kv,
            slots: WrittenRows::default(),
            order: RefCell::default(),
            read: RefCell::default(),
            recent: None,
            index_row: RefCell::default(),
        }
    }

    /// The written keys from `from` (inclusive) to `to` (exclusive; `None` to the last), in order.
    fn written(&self, from: &[u8], to: Option<&[u8]>) -> Vec<(&[u8], &WrittenRow)> {
        let is_before_end = |key: &[u8]| to.is_none_or(|to| key < to);
        let slot = |position: &u32| self.slots.get_index(*position as usize).map(|(key, slot)| (key.as_slice(), slot));
        let key = |position: &u32| slot(position).map(|(key, _)| key);
        let mut order = self.order.borrow_mut();
        if self.slots.len() - order.len() <= FEW {
            for position in order.len() as u32..self.slots.len() as u32 {
                let at = order.partition_point(|before| key(before) < key(&position));
                order.insert(at, position);
            }
        } else if self.slots.len() - order.len() >= MANY {
            let sorted = order.len() as u32;
            order.extend(sorted..self.slots.len() as u32);
            order.sort_by_key(key);
        }
        let first = order.partition_point(|position| key(position) < Some(from));
        let mut found: Vec<_> = order[first..].iter().filter_map(slot).take_while(|(key, _)| is_before_end(key)).collect();
        let ordered = found.len();
        let others = (order.len() as u32..self.slots.len() as u32).filter_map(|position| slot(&position));
        found.extend(others.filter(|(key, _)| from <= *key && is_before_end(key)));
        if found.len() > ordered {
            found.sort_unstable_by_key(|(key, _)| *key);
        }
        found
    }

    /// Begins or ends to remember what writes replace.
    pub fn remember_writes(&mut self, is_on: bool) {
        self.recent = is_on.then(Recent::new);
    }

    /// What the writes since the last call have replaced.
    pub fn take_recent(&mut self) -> Recent {
        self.recent.as_mut().map(std::mem::take).unwrap_or_default()
    }

    fn remember(&mut self, key: &[u8]) -> Result<(), StorageError> {
        if self.recent.as_ref().is_some_and(|recent| !recent.contains_key(key)) {
            let value = self.bytes(key)?.map(<[u8]>::to_vec);
            self.recent.get_or_insert_default().insert(key.to_vec(), value);
        }
        Ok(())
    }

    pub fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<(), StorageError> {
        self.set(key, Some(value))
    }

    /// Puts a row whose key the caller knows to be absent. This saves a lookup.
    pub fn put_new(&mut self, key: &[u8], value: Vec<u8>) -> Result<(), StorageError> {
        debug_assert!(matches!(self.bytes(key), Ok(None)), "the key is new");
        self.remember(key)?;
        match self.slots.entry(key.to_vec()) {
            Entry::Occupied(mut slot) => slot.get_mut().write(Some(value)),
            Entry::Vacant(slot) => drop(slot.insert(WrittenRow { before: None, now: Some(value), stored: Stored::Before })),
        }
        Ok(())
    }

    /// Puts a row if its key is absent, and returns whether it did. It stores the row at once, so that the store searches for the
    /// key only once.
    pub fn put_absent(&mut self, key: &[u8], value: Vec<u8>) -> Result<bool, StorageError> {
        self.remember(key)?;
        if let Some(slot) = self.slots.get_mut(key) {
            let absent = slot.now.is_none();
            if absent {
                slot.write(Some(value));
            }
            return Ok(absent);
        }
        let absent = self.kv.put_absent(Space::Shared, key, &value)?;
        if absent {
            self.slots.insert(key.to_vec(), WrittenRow { before: None, now: Some(value), stored: Stored::Now });
        }
        Ok(absent)
    }

    pub fn delete(&mut self, key: &[u8]) -> Result<(), StorageError> {
        self.set(key, None)
    }

    /// The number of rows that the entry has written so far.
    pub fn written_count(&self) -> usize {
        self.slots.len()
    }

    /// The rows that the entry has changed: each with its position among the written ones, its key, and its value before the entry.
    pub fn changed_rows(&self) -> impl Iterator<Item = (usize, &[u8], Option<&[u8]>)> {
        let changed = self.slots.iter().enumerate().filter(|(_, (_, slot))| slot.before != slot.now);
        changed.map(|(position, (key, slot))| (position, key.as_slice(), slot.before.as_deref()))
    }

    /// The value of a row before the entry.
    pub fn bytes_before(&self, key: &[u8]) -> Result<Option<&[u8]>, StorageError> {
        match self.slots.get(key) {
            Some(slot) => Ok(slot.before.as_deref()),
            None => self.kv.get(Space::Shared, key),
        }
    }

    /// The first key from `from` (inclusive) to `to` (exclusive) that had a row before the entry.
    pub fn first_key_before(&self, from: &[u8], to: &[u8]) -> Result<Option<&[u8]>, StorageError> {
        for row in self.kv.scan(Space::Shared, from, Some(to))? {
            let (key, _) = row?;
            if self.slots.get(key).is_none_or(|slot| slot.before.is_some()) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// All keys from `from` (inclusive) to `to` (exclusive), copied so that the caller can delete them.
    pub fn keys(&self, from: &[u8], to: &[u8]) -> Result<Vec<Vec<u8>>, StorageError> {
        self.rows(from, to)?.map(|row| row.map(|(key, _)| key.to_vec())).collect()
    }

    /// The last row from `from` (inclusive) to `to` (exclusive).
    pub fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<KeyValue<'_>>, StorageError> {
        let written = self.written(from, Some(to)).into_iter().rev().find_map(|(key, slot)| Some((key, slot.now.as_deref()?)));
        for row in self.kv.scan_back(Space::Shared, from, Some(to))? {
            let stored = row?;
            if !self.slots.contains_key(stored.0) {
                return Ok(written.max(Some(stored)));
            }
        }
        Ok(written)
    }

    fn set(&mut self, key: &[u8], now: Option<Vec<u8>>) -> Result<(), StorageError> {
        assert!(key != key::DIGEST, "the digest is kept by the transaction itself");
        self.remember(key)?;
        match self.slots.get_mut(key) {
            Some(slot) => slot.write(now),
            None => {
                let (last, row) = self.read.get_mut();
                let before = match last == key {
                    true => Some(row.clone()),
                    false => self.kv.get(Space::Shared, key)?.map(<[u8]>::to_vec),
                };
                self.slots.insert(key.to_vec(), WrittenRow { before, now, stored: Stored::Before });
            }
        }
        Ok(())
    }

    /// Writes the rows, the undo row of `index` and the new digest. Panics if a row is newer than `version`, the volume's: a node that
    /// knows only that version would not have written it.
    pub fn finish(self, index: LogIndex, version: u32) -> Result<(), StorageError> {
        let mut hasher = RowHasher::new(crate::header::digest(self.kv)?);
        let mut images = Vec::with_capacity(self.slots.len());
        for (key, WrittenRow { before, now, stored }) in &self.slots {
            if before == now {
                // The row has the same value as before the entry, so it needs no before-image and leaves the digest as it is.
                if *stored != Stored::Before {
                    self.kv.delete(Space::Shared, key)?;
                }
                continue;
            }
            if let Some(before) = before {
                hasher.subtract(key, before);
            }
            match now {
                Some(now) => {
                    assert!(version_of(key, now) <= version, "law 4: a row is no newer than its volume");
                    hasher.add(key, now);
                    if *stored != Stored::Now {
                        self.kv.put(Space::Shared, key, now)?;
                    }
                }
                None => self.kv.delete(Space::Shared, key)?,
            }
            images.push(BeforeImage { key, value: before.as_deref() });
        }
        put_before_images(self.kv, index, &images)?;
        put_digest(self.kv, hasher.digest())
    }
}

/// Not inlined, so that profiles show the cost of before-images.
#[inline(never)]
fn put_before_images(kv: &mut dyn KvWrite, index: LogIndex, images: &[BeforeImage]) -> Result<(), StorageError> {
    kv.put(Space::Undo, &undo_key(index), &encode_undo(images))
}
