//! One of LMDB's databases, whose rows are chained by their [checksums](super::checksum).
//!
//! Damage in a key, or in LMDB's own structures, can hide rows or lead a search astray. So each row vouches for the key before it, and a
//! record of the database's end vouches for the last key. A key counts as absent, and a range as complete, only within such a verified gap.
//! In return, an insertion or a deletion also rewrites the row that follows it.

use super::checksum::{end_after, sealed, verified};
use super::lmdb::backend;
use super::{Bounds, Hex, Row, Rows, StorageError};
use heed::types::Bytes;
use heed::{AnyTls, Database, PutFlags, RoTxn, RwTxn};
use std::ops::Bound::{Excluded, Included, Unbounded};

pub(super) type Raw = Database<'static, Bytes, Bytes>;
type Pair<'a> = (&'a [u8], &'a [u8]);
type Txn<'e> = RoTxn<'e, AnyTls>;

#[derive(Clone, Copy)]
pub(super) struct Chained {
    pub rows: Raw,
    /// The database and the key of the record of the end.
    pub end: (Raw, [u8; 2]),
}

/// The verified surroundings of a key.
struct Place<'a> {
    /// The last key below it; empty if there is none.
    before: &'a [u8],
    /// The first row that is not below it.
    row: Option<Pair<'a>>,
}

fn key_of(row: Option<Pair<'_>>) -> &[u8] {
    row.map_or(&[], |(key, _)| key)
}

/// Checks that a search for `key` has ended between the keys of these two rows.
fn encloses(key: &[u8], below: Option<Pair>, from: Option<Pair>) -> Result<(), StorageError> {
    if below.is_none_or(|row| row.0 < key) && from.is_none_or(|row| row.0 >= key) {
        return Ok(());
    }
    Err(StorageError::Corrupt(format!("the search for the row {} has gone astray", Hex(key))))
}

fn next<'a>(rows: &mut impl Iterator<Item = heed::Result<Pair<'a>>>) -> Result<Option<Pair<'a>>, StorageError> {
    rows.next().transpose().map_err(backend)
}

impl Chained {
    /// Verifies that this stored row, or else the database's end, directly follows the key `before`.
    fn follows<'a>(&self, txn: &Txn, before: &[u8], row: Option<Pair<'a>>) -> Result<Option<Pair<'a>>, StorageError> {
        if let Some(row) = row {
            return verified(before, row).map(Some);
        }
        let end = self.end.0.get(txn, &self.end.1).map_err(backend)?;
        if end.map_or(before.is_empty(), |end| end == end_after(before)) {
            return Ok(None);
        }
        Err(StorageError::Corrupt(format!("the rows after {} have vanished", Hex(before))))
    }

    /// `key` must not be empty.
    fn find<'a>(&self, txn: &'a Txn, key: &[u8]) -> Result<Place<'a>, StorageError> {
        let range: Bounds = (Unbounded, Included(key));
        let mut down = self.rows.rev_range(txn, &range).map_err(backend)?;
        let (below, from) = match next(&mut down)? {
            Some(row) if row.0 == key => (next(&mut down)?, Some(row)),
            below => (below, self.rows.get_greater_than_or_equal_to(txn, key).map_err(backend)?),
        };
        encloses(key, below, from)?;
        Ok(Place { before: key_of(below), row: self.follows(txn, key_of(below), from)? })
    }

    /// `key` must not be empty.
    pub fn get<'a>(&self, txn: &'a Txn, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        Ok(self.find(txn, key)?.row.filter(|row| row.0 == key).map(|(_, value)| value))
    }

    /// The greatest key; empty if there is none.
    pub fn last<'a>(&self, txn: &'a Txn) -> Result<&'a [u8], StorageError> {
        let last = key_of(self.rows.last(txn).map_err(backend)?);
        self.follows(txn, last, None).and(Ok(last))
    }

    /// The rows of a range. LMDB does not get the bound at which a scan ends, so that the row which ends it is verified.
    pub fn ascending<'a>(self, txn: &'a Txn, from: &[u8], to: Option<&[u8]>) -> Result<Rows<'a>, StorageError> {
        // LMDB refuses to seek to an empty key.
        let start = Some(from).filter(|from| !from.is_empty());
        let below = start.map(|from| self.rows.get_lower_than(txn, from)).transpose().map_err(backend)?.flatten();
        let range: Bounds = (start.map_or(Unbounded, Included), Unbounded);
        let mut up = self.rows.range(txn, &range).map_err(backend)?;
        let first = next(&mut up)?;
        encloses(from, below, first)?;
        let (mut first, mut before, to) = (Some(first), Some(key_of(below)), to.map(<[u8]>::to_vec));
        let rows = std::iter::from_fn(move || {
            let last = before.take()?;
            let row = first.take().map_or_else(|| next(&mut up), Ok).and_then(|row| self.follows(txn, last, row)).transpose()?;
            before = row.as_ref().ok().map(|(key, _)| *key);
            Some(row)
        });
        Ok(Box::new(rows.take_while(move |row: &Row<'a>| !matches!((row, &to), (Ok((key, _)), Some(to)) if *key >= &to[..]))))
    }

    /// As [`Chained::ascending`], from the last row down.
    pub fn descending<'a>(self, txn: &'a Txn, from: &[u8], to: Option<&[u8]>) -> Result<Rows<'a>, StorageError> {
        let above = to.map(|to| self.rows.get_greater_than_or_equal_to(txn, to)).transpose().map_err(backend)?.flatten();
        let range: Bounds = (Unbounded, to.map_or(Unbounded, Excluded));
        let mut down = self.rows.rev_range(txn, &range).map_err(backend)?;
        let mut unverified = next(&mut down)?;
        to.map(|to| encloses(to, unverified, above)).transpose()?;
        self.follows(txn, key_of(unverified), above)?;
        let from = from.to_vec();
        Ok(Box::new(std::iter::from_fn(move || {
            let row = unverified.take().filter(|(key, _)| *key >= &from[..])?;
            Some(next(&mut down).and_then(|below| {
                unverified = below;
                verified(key_of(below), row)
            }))
        })))
    }

    /// Puts a row behind the `last` key. LMDB needs no search for that, and fills its pages.
    pub fn append(&self, txn: &mut RwTxn, last: &[u8], key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.rows.put_with_flags(txn, PutFlags::APPEND, key, &sealed(last, key, value)).map_err(backend)?;
        self.link(txn, key, None)
    }

    /// Puts a row, unless its key is present and it may not `replace` that. Returns whether it did.
    pub fn put(&self, txn: &mut RwTxn, key: &[u8], value: &[u8], replace: bool) -> Result<bool, StorageError> {
        let Place { before, row } = self.find(txn, key)?;
        let stored = sealed(before, key, value);
        if key_of(row) != key {
            let after = row.map(|row| resealed(key, row));
            self.link(txn, key, after)?;
        } else if !replace {
            return Ok(false);
        }
        self.rows.put(txn, key, &stored).map_err(backend).and(Ok(true))
    }

    pub fn delete(&self, txn: &mut RwTxn, key: &[u8]) -> Result<(), StorageError> {
        let Place { before, row } = self.find(txn, key)?;
        if key_of(row) != key {
            return Ok(());
        }
        let after = self.follows(txn, key, self.rows.get_greater_than(txn, key).map_err(backend)?)?;
        let (before, after) = (before.to_vec(), after.map(|row| resealed(before, row)));
        self.link(txn, &before, after)?;
        self.rows.delete(txn, key).map_err(backend).map(drop)
    }

    pub fn clear(&self, txn: &mut RwTxn) -> Result<(), StorageError> {
        self.rows.clear(txn).map_err(backend)?;
        self.link(txn, &[], None)
    }

    /// Stores what now follows the key `before`: a row that was sealed for that, or else the end.
    fn link(&self, txn: &mut RwTxn, before: &[u8], after: Option<(Vec<u8>, Vec<u8>)>) -> Result<(), StorageError> {
        match after {
            Some((key, stored)) => self.rows.put(txn, &key, &stored),
            None => self.end.0.put(txn, &self.end.1, &end_after(before)),
        }
        .map_err(backend)
    }
}

/// The key and the stored value of a row that follows the key `before` from now on.
fn resealed(before: &[u8], (key, value): Pair) -> (Vec<u8>, Vec<u8>) {
    (key.to_vec(), sealed(before, key, value))
}
