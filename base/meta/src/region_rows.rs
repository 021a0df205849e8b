//! Shows the ledger of a region that has only a bucket as if it were the local space of a store. `farshore-syncer` can then
//! maintain this ledger with the same code as a cluster's own.
//!
//! The rows lie in the shared space under a prefix of their own (law 15). Apply writes them into the entry's transaction: they
//! have before-images, count in the digest, and are in the snapshots for mirrors. These types cannot reach the real local space
//! (law 2).

use crate::key::{self, Key};
use crate::kv::{KvRead, KvWrite, Order, Rows, Space, StorageError};
use crate::txn::{SharedRead, SharedTxn};
use farshore_types::{RegionId, RegionRecord};

/// The ledger of one region in a state. Its rows are the local space; the shared space is that of the state.
pub struct RegionView<'a> {
    kv: &'a dyn KvRead,
    ledger: Key,
}

/// The ledger of a region that has only a bucket; `None` for other regions.
pub fn region_view(kv: &dyn KvRead, region: RegionId) -> Result<Option<RegionView<'_>>, StorageError> {
    let volume = crate::volume(kv)?;
    let record = volume.iter().flat_map(|volume| volume.data_regions()).find(|record| record.id == region);
    Ok(record.map(|record| RegionView { kv, ledger: key::ledger(record.id, record.ledger) }))
}

impl KvRead for RegionView<'_> {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        get(&self.kv, &self.ledger, space, key)
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        range(&self.kv, &self.ledger, space, (from, to), order)
    }
}

/// A region's ledger while an entry is applied. Only the ledger's own rows can be written.
pub(crate) struct RegionRows<'t, 'k> {
    txn: &'t mut SharedTxn<'k>,
    ledger: Key,
}

impl<'t, 'k> RegionRows<'t, 'k> {
    pub fn new(txn: &'t mut SharedTxn<'k>, region: &RegionRecord) -> Self {
        RegionRows { txn, ledger: key::ledger(region.id, region.ledger) }
    }

    /// The shared key of a row of the ledger.
    fn shared_key(&self, space: Space, key: &[u8]) -> Result<Vec<u8>, StorageError> {
        if space == Space::Local { Ok(prefixed(&self.ledger, key)) } else { Err(out_of_reach()) }
    }
}

impl KvRead for RegionRows<'_, '_> {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        get(&*self.txn, &self.ledger, space, key)
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        range(&*self.txn, &self.ledger, space, (from, to), order)
    }
}

impl KvWrite for RegionRows<'_, '_> {
    fn put(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        let key = self.shared_key(space, key)?;
        self.txn.put(&key, value.to_vec())
    }

    fn delete(&mut self, space: Space, key: &[u8]) -> Result<(), StorageError> {
        let key = self.shared_key(space, key)?;
        self.txn.delete(&key)
    }

    fn clear(&mut self, _: Space) -> Result<(), StorageError> {
        Err(out_of_reach())
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        Err(out_of_reach())
    }
}

fn out_of_reach() -> StorageError {
    StorageError::Backend("a region's ledger may only read shared state and write its own rows (law 2)".to_owned())
}

fn prefixed(ledger: &Key, key: &[u8]) -> Vec<u8> {
    [&**ledger, key].concat()
}

fn get<'a>(shared: &'a impl SharedRead, ledger: &Key, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
    match space {
        Space::Shared => shared.bytes(key),
        Space::Local => shared.bytes(&prefixed(ledger, key)),
        Space::Undo | Space::Names => Err(out_of_reach()),
    }
}

fn range<'a>(
    shared: &'a impl SharedRead,
    ledger: &Key,
    space: Space,
    (from, to): (&[u8], Option<&[u8]>),
    order: Order,
) -> Result<Rows<'a>, StorageError> {
    match space {
        Space::Shared => shared.ordered(from, to, order),
        Space::Local => {
            let end = to.map_or_else(|| ledger.end().to_vec(), |to| prefixed(ledger, to));
            let rows = shared.ordered(&prefixed(ledger, from), Some(&end), order)?;
            let prefix = ledger.len();
            Ok(Box::new(rows.map(move |row| row.map(|(key, value)| (&key[prefix..], value)))))
        }
        Space::Undo | Space::Names => Err(out_of_reach()),
    }
}
