//! Writes LMDB's databases: in ordinary transactions ([`Writer`]), or as a new state that replaces the old one ([`Replacement`]).

use super::checksum::{seal, verified};
use super::lmdb::{Lmdb, Tables, backend};
use super::tables::{TABLES, space_of, table_of};
use super::view::View;
use super::{KvRead, KvWrite, Space, StorageError, check_key, names};
use heed::{AnyTls, PutFlags, RoTxn, RwTxn};

/// Approximate bytes of rows in one transaction of a [`Replacement`].
const PART: usize = 16 << 20;

pub(super) struct Writer<'s> {
    txn: RwTxn<'s>,
    tables: &'s Tables,
    store: &'s Lmdb,
    /// An upper bound of each database's keys; empty if the database is empty; `None` if it was not read yet.
    last: [Option<Vec<u8>>; TABLES],
    /// The buffer for a value and its checksum.
    stored: Vec<u8>,
}

impl View for Writer<'_> {
    fn view(&self) -> Result<(&Tables, &RoTxn<'_, AnyTls>), StorageError> {
        Ok((self.tables, &self.txn))
    }
}

impl<'s> Writer<'s> {
    pub fn new(txn: RwTxn<'s>, tables: &'s Tables, store: &'s Lmdb) -> Writer<'s> {
        Writer { txn, tables, store, last: Default::default(), stored: Vec::new() }
    }

    /// Puts a row with its checksum, and indexes it. It `is_last` if its key is greater than all others of the database.
    fn store(&mut self, space: Space, key: &[u8], value: &[u8], is_last: bool) -> Result<(), StorageError> {
        let flags = if is_last { PutFlags::APPEND } else { PutFlags::empty() };
        seal(key, value, &mut self.stored);
        self.tables[table_of(space, key)].put_with_flags(&mut self.txn, flags, key, &self.stored).map_err(backend)?;
        names::add(self, space, key, value)
    }

    /// Whether the key is greater than all others of its database. If so, the caller must put it, since it is recorded as the
    /// last one.
    fn is_last(&mut self, table: usize, key: &[u8]) -> Result<bool, StorageError> {
        if self.last[table].is_none() {
            let last = self.tables[table].last(&self.txn).map_err(backend)?.map(verified).transpose()?;
            self.last[table] = Some(last.map_or(Vec::new(), |(key, _)| key.to_vec()));
        }
        let last = self.last[table].get_or_insert_default();
        let is_last = key > last.as_slice();
        if is_last {
            last.clear();
            last.extend_from_slice(key);
        }
        Ok(is_last)
    }
}

/// A new state that replaces the old one. It is written to the spare set of databases, in several transactions ("parts").
pub(super) struct Replacement<'s> {
    spare: usize,
    /// `None` only between the transactions of two parts, and after a failure there.
    writer: Option<Writer<'s>>,
    /// Bytes of rows in the present part.
    bytes: usize,
}

impl View for Replacement<'_> {
    fn view(&self) -> Result<(&Tables, &RoTxn<'_, AnyTls>), StorageError> {
        self.writer.as_ref().ok_or_else(broken)?.view()
    }
}

impl<'s> Replacement<'s> {
    /// `writer` writes the first part to the set `spare`, which must be empty.
    pub fn new(spare: usize, writer: Writer<'s>) -> Replacement<'s> {
        Replacement { spare, writer: Some(writer), bytes: 0 }
    }

    fn writer(&mut self) -> Result<&mut Writer<'s>, StorageError> {
        self.writer.as_mut().ok_or_else(broken)
    }
}

fn broken() -> StorageError {
    StorageError::Backend("an earlier part of the new state was not committed".to_owned())
}

impl KvWrite for Replacement<'_> {
    fn put(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.bytes += key.len() + value.len();
        if self.bytes > PART {
            self.bytes = 0;
            let Writer { txn, tables, store, last, stored } = self.writer.take().ok_or_else(broken)?;
            store.commit(txn)?;
            let txn = store.env.write_txn().map_err(backend)?;
            self.writer = Some(Writer { txn, tables, store, last, stored });
        }
        self.writer()?.put(space, key, value)
    }

    fn delete(&mut self, space: Space, key: &[u8]) -> Result<(), StorageError> {
        self.writer()?.delete(space, key)
    }

    fn clear(&mut self, space: Space) -> Result<(), StorageError> {
        self.writer()?.clear(space)
    }

    fn commit(mut self: Box<Self>) -> Result<(), StorageError> {
        let Writer { txn, store, .. } = self.writer.take().ok_or_else(broken)?;
        store.choose(self.spare, txn)
    }
}

impl KvWrite for Writer<'_> {
    fn put(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        check_key(key)?;
        let is_last = self.is_last(table_of(space, key), key)?;
        if !is_last {
            names::remove(self, space, key)?;
        }
        self.store(space, key, value, is_last)
    }

    fn put_absent(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<bool, StorageError> {
        check_key(key)?;
        let is_last = self.is_last(table_of(space, key), key)?;
        if !is_last && self.get(space, key)?.is_some() {
            return Ok(false);
        }
        self.store(space, key, value, is_last).and(Ok(true))
    }

    fn delete(&mut self, space: Space, key: &[u8]) -> Result<(), StorageError> {
        if check_key(key).is_err() {
            return Ok(());
        }
        names::remove(self, space, key)?;
        let was_there = self.tables[table_of(space, key)].delete(&mut self.txn, key).map_err(backend)?;
        // A damaged key may have hidden the row.
        if was_there { Ok(()) } else { self.get(space, key).map(drop) }
    }

    fn clear(&mut self, space: Space) -> Result<(), StorageError> {
        for table in (0..TABLES).filter(|table| space_of(*table).goes_with(space)) {
            self.tables[table].clear(&mut self.txn).map_err(backend)?;
            self.last[table] = Some(Vec::new());
        }
        Ok(())
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        self.store.commit(self.txn)
    }
}
