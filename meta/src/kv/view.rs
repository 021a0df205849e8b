//! Reads LMDB's databases. A write transaction sees the inodes in its write buffer instead of the stored ones.

use super::lmdb::{Tables, backend};
use super::readahead::{Readahead, will_need};
use super::tables::{INODES, parts, table_of};
use super::write_buffer::{WriteBuffer, Written, merged};
use super::{Bounds, KvRead, Order, Rows, Space, StorageError, bounds, check_key};
use heed::{AnyTls, RoTxn, WithoutTls};
use std::ops::Bound;

fn get<'a>(tables: &Tables, txn: &'a RoTxn<'_, AnyTls>, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
    // LMDB returns an error for a key of an invalid length, but no row has such a key.
    if check_key(key).is_err() { Ok(None) } else { tables[table_of(space, key)].get(txn, key).map_err(backend) }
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
        let Some(range) = bounds(from, to) else { continue };
        let (table, range) = (&tables[table], unbound_empty(range));
        let more: Rows = match order {
            Order::Ascending => Box::new(table.range(txn, &range).map_err(backend)?.map(|row| row.map_err(backend))),
            Order::Descending => Box::new(table.rev_range(txn, &range).map_err(backend)?.map(|row| row.map_err(backend))),
        };
        rows = Some(match (rows, order) {
            (None, _) => more,
            (Some(rows), Order::Ascending) => Box::new(rows.chain(more)),
            (Some(rows), Order::Descending) => Box::new(more.chain(rows)),
        });
    }
    Ok(rows.unwrap_or_else(|| Box::new(std::iter::empty())))
}

/// LMDB refuses to seek to an empty key, so a range from the empty key gets no lower bound.
fn unbound_empty(range: Bounds<'_>) -> Bounds<'_> {
    match range {
        (Bound::Included([]), to) => (Bound::Unbounded, to),
        range => range,
    }
}

/// The access to the tables that reads need, from either a read or a write transaction.
pub(super) trait View {
    fn view(&self) -> Result<(&Tables, &RoTxn<'_, AnyTls>), StorageError>;

    /// The write buffer, if the transaction has one.
    fn buffered(&self) -> Option<&WriteBuffer> {
        None
    }

    /// Whether scans read ahead.
    fn reads_ahead(&self) -> bool {
        false
    }
}

impl<T: View> KvRead for T {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        let (tables, txn) = self.view()?;
        match self.buffered().filter(|_| table_of(space, key) == INODES).and_then(|buffered| buffered.get(key)) {
            Some(buffered) => Ok(buffered),
            None => get(tables, txn, space, key),
        }
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        let rows = merged(stored(self.view()?, space, (from, to), order)?, buffered_rows(self, space, from, to), order);
        if !self.reads_ahead() {
            return Ok(rows);
        }
        let mut readahead = Readahead::new(will_need);
        Ok(Box::new(rows.inspect(move |row| row.iter().for_each(|(key, _)| readahead.at(key.as_ptr().expose_provenance())))))
    }
}

/// The buffered rows of a range, in order of keys.
fn buffered_rows<'a>(view: &'a impl View, space: Space, from: &[u8], to: Option<&[u8]>) -> Vec<Written<'a>> {
    let Some(buffered) = view.buffered().filter(|buffered| buffered.len() > 0) else { return vec![] };
    match parts(space, from, to).find(|(table, ..)| *table == INODES) {
        Some((_, from, to)) if bounds(from, to).is_some() => buffered.rows(|key| from <= key && to.is_none_or(|to| key < to)),
        _ => vec![],
    }
}

/// A snapshot of a store.
pub(super) struct Reader<'s> {
    pub txn: RoTxn<'s, WithoutTls>,
    pub tables: &'s Tables,
    /// Set for scans of a whole state, which may not be in memory.
    pub readahead: bool,
}

impl View for Reader<'_> {
    fn view(&self) -> Result<(&Tables, &RoTxn<'_, AnyTls>), StorageError> {
        Ok((self.tables, &self.txn))
    }

    fn reads_ahead(&self) -> bool {
        self.readahead
    }
}
