//! Reads a state from LMDB's databases.

use super::lmdb::Tables;
use super::readahead::Requests;
use super::tables::{parts, table_of};
use super::{KvRead, Order, Rows, Space, StorageError, bounds, check_key};
use heed::{AnyTls, RoTxn, WithoutTls};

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
        let more = match order {
            Order::Ascending => tables[table].ascending(txn, from, to)?,
            Order::Descending => tables[table].descending(txn, from, to)?,
        };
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
        tables[table_of(space, key)].get(txn, key)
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
