//! Reads LMDB's databases, and verifies each row that it reads.
//!
//! A damaged key hides its row, and can lead a search for another key astray. Such a search ends beside the damaged row, or between rows
//! that do not enclose its key. So a key counts as absent, and a range as complete, only if the rows on both sides are verified too.

use super::checksum::verified;
use super::lmdb::{Table, Tables, backend};
use super::readahead::Requests;
use super::tables::{TABLES, parts, space_of, table_of};
use super::{Bounds, Hex, KvRead, Order, Row, Rows, Space, StorageError, bounds, check_key};
use heed::{AnyTls, RoTxn, WithoutTls};
use std::ops::Bound::{Excluded, Included, Unbounded};

type Pair<'a> = (&'a [u8], &'a [u8]);

/// Verifies a row that a search for `key` has found, and that it lies on the expected side of that key.
fn beside<'a>(key: &[u8], row: Pair<'a>, is_below: bool) -> Row<'a> {
    let row = verified(row)?;
    if (row.0 < key) == is_below {
        return Ok(row);
    }
    Err(StorageError::Corrupt(format!("the search for the row {} has gone astray", Hex(key))))
}

/// The first row whose key is not below `key`, which must not be empty.
fn first_from<'a>(table: &Table, txn: &'a RoTxn<'_, AnyTls>, key: &[u8]) -> Result<Option<Pair<'a>>, StorageError> {
    table.get_greater_than_or_equal_to(txn, key).map_err(backend)?.map(|row| beside(key, row, false)).transpose()
}

/// Verifies the last row below `key`, which must not be empty.
fn verify_below(table: &Table, txn: &RoTxn<'_, AnyTls>, key: &[u8]) -> Result<(), StorageError> {
    table.get_lower_than(txn, key).map_err(backend)?.map_or(Ok(()), |row| beside(key, row, true).map(drop))
}

/// The rows of a range in one database. LMDB does not get the bound at which the scan ends, so that the row which ends it is verified.
fn in_table<'a>(
    table: &Table,
    txn: &'a RoTxn<'_, AnyTls>,
    (from, to): (&[u8], Option<&[u8]>),
    order: Order,
) -> Result<Rows<'a>, StorageError> {
    let verify = |row: heed::Result<Pair<'a>>| verified(row.map_err(backend)?);
    if order == Order::Descending {
        to.map(|to| first_from(table, txn, to)).transpose()?;
        let range: Bounds = (Unbounded, to.map_or(Unbounded, Excluded));
        let mut rows = table.rev_range(txn, &range).map_err(backend)?;
        let Some(first) = rows.next().transpose().map_err(backend)? else { return Ok(Box::new(std::iter::empty())) };
        let (first, from) = (to.map_or_else(|| verified(first), |to| beside(to, first, true)), from.to_vec());
        let is_within = move |row: &Row<'a>| !matches!(row, Ok((key, _)) if *key < &from[..]);
        return Ok(Box::new(std::iter::once(first).chain(rows.map(verify)).take_while(is_within)));
    }
    // LMDB refuses to seek to an empty key.
    let start = Some(from).filter(|from| !from.is_empty());
    start.map(|from| verify_below(table, txn, from)).transpose()?;
    let range: Bounds = (start.map_or(Unbounded, Included), Unbounded);
    let mut rows = table.range(txn, &range).map_err(backend)?;
    let Some(first) = rows.next().transpose().map_err(backend)? else { return Ok(Box::new(std::iter::empty())) };
    let (first, to) = (beside(from, first, false), to.map(<[u8]>::to_vec));
    let is_within = move |row: &Row<'a>| !matches!((row, &to), (Ok((key, _)), Some(to)) if *key >= &to[..]);
    Ok(Box::new(std::iter::once(first).chain(rows.map(verify)).take_while(is_within)))
}

/// The stored rows of a range, which may lie in several databases.
fn stored<'a>(
    (tables, txn): (&Tables, &'a RoTxn<'_, AnyTls>),
    space: Space,
    (from, to): (&[u8], Option<&[u8]>),
    order: Order,
) -> Result<Rows<'a>, StorageError> {
    let mut rows: Option<Rows> = None;
    for (table, from, to) in parts(space, from, to) {
        if bounds(from, to).is_none() {
            continue;
        }
        let more = in_table(&tables[table], txn, (from, to), order)?;
        rows = Some(match (rows, order) {
            (None, _) => more,
            (Some(rows), Order::Ascending) => Box::new(rows.chain(more)),
            (Some(rows), Order::Descending) => Box::new(more.chain(rows)),
        });
    }
    Ok(rows.unwrap_or_else(|| Box::new(std::iter::empty())))
}

/// The access to the tables that reads need, from either a read or a write transaction.
pub(super) trait View {
    fn view(&self) -> Result<(&Tables, &RoTxn<'_, AnyTls>), StorageError>;

    /// `None` if scans do not read ahead.
    fn requests_ahead(&self) -> Option<&Requests> {
        None
    }
}

impl<T: View> KvRead for T {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        let (tables, txn) = self.view()?;
        // LMDB returns an error for a key of an invalid length, but no row has such a key.
        if check_key(key).is_err() {
            return Ok(None);
        }
        let table = &tables[table_of(space, key)];
        match first_from(table, txn, key)? {
            Some((found, value)) if found == key => Ok(Some(value)),
            _ => verify_below(table, txn, key).and(Ok(None)),
        }
    }

    fn counted_rows(&self, space: Space) -> Result<Option<u64>, StorageError> {
        let (tables, txn) = self.view()?;
        let counts = (0..TABLES).filter(|table| space_of(*table) == space).map(|table| tables[table].len(txn));
        counts.sum::<heed::Result<u64>>().map(Some).map_err(backend)
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        let rows = stored(self.view()?, space, (from, to), order)?;
        let Some(mut readahead) = self.requests_ahead().map(Requests::readahead) else { return Ok(rows) };
        Ok(Box::new(rows.inspect(move |row| row.iter().for_each(|(key, _)| readahead.at(key.as_ptr().expose_provenance())))))
    }
}

/// A snapshot of a store.
pub(super) struct Reader<'s> {
    pub txn: RoTxn<'s, WithoutTls>,
    pub tables: &'s Tables,
    /// Set for scans of a whole state, which may not be in memory.
    pub readahead: Option<Requests>,
}

impl View for Reader<'_> {
    fn view(&self) -> Result<(&Tables, &RoTxn<'_, AnyTls>), StorageError> {
        Ok((self.tables, &self.txn))
    }

    fn requests_ahead(&self) -> Option<&Requests> {
        self.readahead.as_ref()
    }
}
