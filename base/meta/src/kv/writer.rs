//! Writes LMDB's databases: in ordinary transactions ([`Writer`]), or as a new state that replaces the old one ([`Replacement`]).

use super::lmdb::{Lmdb, Tables, backend};
use super::tables::{TABLES, space_of, table_of};
use super::view::View;
use super::{KvWrite, Space, StorageError, check_key, names};
use heed::{AnyTls, RoTxn, RwTxn};

/// Approximate bytes of rows in one transaction of a [`Replacement`].
const PART: usize = 16 << 20;

pub(super) struct Writer<'s> {
    txn: RwTxn<'s>,
    tables: &'s Tables,
    store: &'s Lmdb,
    /// The greatest key of each database; empty if the database is empty; `None` if it must be read.
    last: [Option<Vec<u8>>; TABLES],
}

impl View for Writer<'_> {
    fn view(&self) -> Result<(&Tables, &RoTxn<'_, AnyTls>), StorageError> {
        Ok((self.tables, &self.txn))
    }
}

impl<'s> Writer<'s> {
    pub fn new(txn: RwTxn<'s>, tables: &'s Tables, store: &'s Lmdb) -> Writer<'s> {
        Writer { txn, tables, store, last: Default::default() }
    }

    /// Puts a row and indexes it, unless its key is present and it may not `replace` that. Returns whether it did.
    fn store(&mut self, space: Space, key: &[u8], value: &[u8], replace: bool) -> Result<bool, StorageError> {
        check_key(key)?;
        let at = table_of(space, key);
        let table = self.tables[at];
        let last = match &mut self.last[at] {
            Some(last) => last,
            unknown => unknown.insert(table.last(&self.txn)?.to_vec()),
        };
        if key > last.as_slice() {
            table.append(&mut self.txn, last, key, value)?;
            key.clone_into(last);
        } else {
            if replace {
                names::remove(self, space, key)?;
            }
            if !table.put(&mut self.txn, key, value, replace)? {
                return Ok(false);
            }
        }
        names::add(self, space, key, value).and(Ok(true))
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
            let Writer { txn, tables, store, last } = self.writer.take().ok_or_else(broken)?;
            store.commit(txn)?;
            let txn = store.env.write_txn().map_err(backend)?;
            self.writer = Some(Writer { txn, tables, store, last });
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
        self.store(space, key, value, true).map(drop)
    }

    fn put_absent(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<bool, StorageError> {
        self.store(space, key, value, false)
    }

    fn delete(&mut self, space: Space, key: &[u8]) -> Result<(), StorageError> {
        if check_key(key).is_err() {
            return Ok(());
        }
        names::remove(self, space, key)?;
        let at = table_of(space, key);
        self.last[at].take_if(|last| last.as_slice() == key);
        self.tables[at].delete(&mut self.txn, key)
    }

    fn clear(&mut self, space: Space) -> Result<(), StorageError> {
        for table in (0..TABLES).filter(|table| space_of(*table).goes_with(space)) {
            self.tables[table].clear(&mut self.txn)?;
            self.last[table] = Some(Vec::new());
        }
        Ok(())
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        self.store.commit(self.txn)
    }
}
