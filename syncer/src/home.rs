//! [`Home`] identifies the ledger's cluster, region and bucket. It is stored when the node joins its volume; a new bucket
//! changes the incarnation.

use crate::rows::{self, prefix};
use crate::txn::LocalTxn;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BucketId, ClusterId, Incarnation, RegionId};
use serde::{Deserialize, Serialize};

/// A region, its cluster and its present bucket (laws 12, 15).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// `None` for a region that has only a bucket.
    pub cluster: Option<ClusterId>,
    pub region: RegionId,
    /// The incarnation of the present bucket. In a cluster's own ledger it is local state, so that no rewind restores an older
    /// one.
    pub incarnation: Incarnation,
    /// The size of a full block of this volume, in bytes.
    pub block_size: u32,
}

impl Home {
    /// The bucket whose contents this ledger tracks.
    pub fn bucket(&self) -> BucketId {
        BucketId { region: self.region, incarnation: self.incarnation }
    }
}

/// Stores the ledger's identity. Use [`crate::replace_bucket`] to change the incarnation; it also owes the history.
pub fn set_home(txn: &mut LocalTxn<'_>, home: &Home) -> Result<(), StorageError> {
    assert!(home.block_size > 0, "a volume's block size is never 0");
    rows::put(txn, prefix::HOME, home)
}

/// The ledger's identity; `None` before [`set_home`].
pub fn home(kv: &dyn KvRead) -> Result<Option<Home>, StorageError> {
    rows::get(kv, prefix::HOME)
}

pub(crate) fn require(kv: &dyn KvRead) -> Result<Home, StorageError> {
    home(kv)?.ok_or_else(|| StorageError::damaged(farshore_meta::kv::Space::Local, prefix::HOME, "the ledger has no home row"))
}

/// Whether a worker has to read the bucket's identity object before the ledger is trusted again. The start of an epoch may have
/// lost the entry that replaced the bucket of a region without a cluster (law 15).
pub fn is_identity_due(kv: &dyn KvRead) -> Result<bool, StorageError> {
    Ok(rows::get::<()>(kv, prefix::IDENTITY_DUE)?.is_some())
}

pub(crate) fn require_identity_check(txn: &mut LocalTxn<'_>) -> Result<(), StorageError> {
    rows::put(txn, prefix::IDENTITY_DUE, &())
}

/// Records that the bucket has this incarnation. Returns whether that completed a pending identity check.
pub(crate) fn confirm_identity(txn: &mut LocalTxn<'_>, incarnation: Incarnation) -> Result<bool, StorageError> {
    let confirms = is_identity_due(txn.read())? && require(txn.read())?.incarnation == incarnation;
    if confirms {
        txn.delete(prefix::IDENTITY_DUE)?;
    }
    Ok(confirms)
}
