//! Floors: the promises of this cluster, and the floors that other clusters reported (law 14).
//!
//! With a floor a cluster promises to start no epoch below it on this lineage. The promise belongs to the lineage on which
//! it was made. A floor of another lineage counts only up to the index where the two lineages diverge. There is one row per
//! lineage, and a row that another one covers on every lineage is dropped. So there are at most as many rows as abandoned epochs,
//! and in most volumes one.

use crate::home;
use crate::plant::{self, Plant};
use crate::rows::{self, Key, end_of, prefix};
use crate::txn::LocalTxn;
use farshore_meta::kv::{KvRead, Space, StorageError};
use farshore_types::{ClusterId, Epoch, Lineage, LogIndex};
use serde::{Deserialize, Serialize};

/// A floor as it is committed, reported and remembered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    pub floor: LogIndex,
    pub lineage: Lineage,
}

impl Floor {
    /// The part of this floor that counts on `lineage`.
    fn reach(&self, lineage: &Lineage) -> LogIndex {
        if plant::is(Plant::BareFloor) { self.floor } else { lineage.reach(self.floor, &self.lineage) }
    }

    /// Whether `other` promises at least as much on every lineage, including future ones.
    fn is_covered_by(&self, other: &Floor) -> bool {
        let (mine, theirs) = (&self.lineage.0, &other.lineage.0);
        match theirs.strip_prefix(mine.as_slice()) {
            Some([]) => self.floor <= other.floor,
            // On lineages that diverge from `other` here, `other` counts only up to its next epoch's start.
            Some([next, ..]) => self.floor <= other.floor && self.floor <= next.start,
            None => false,
        }
    }
}

/// Identifies a lineage by its newest epoch, whose chain fixes all earlier history (law 8).
fn lineage_key(key: Key, head: Option<&Epoch>) -> Vec<u8> {
    match head {
        None => key.number(0).done(),
        Some(epoch) => epoch
            .chain
            .0
            .iter()
            .fold(key.number(epoch.id.number).byte(epoch.id.cluster.0).number(epoch.start.0), |key, byte| key.byte(*byte))
            .done(),
    }
}

fn floors_under(kv: &dyn KvRead, prefix: &[u8]) -> Result<Vec<(Vec<u8>, Floor)>, StorageError> {
    kv.scan(Space::Local, prefix, Some(&end_of(prefix)))?
        .map(|row| {
            let (key, bytes) = row?;
            Ok((key.to_vec(), rows::decode(key, bytes)?))
        })
        .collect()
}

fn best(kv: &dyn KvRead, prefix: &[u8], lineage: &Lineage) -> Result<LogIndex, StorageError> {
    let rows = floors_under(kv, prefix)?;
    Ok(rows.iter().map(|(_, floor)| floor.reach(lineage)).max().unwrap_or_default())
}

fn known_prefix(cluster: ClusterId) -> Vec<u8> {
    Key::new(prefix::KNOWN).byte(cluster.0).done()
}

/// Stores a floor under a prefix and drops the rows that it covers. Does nothing if a stored row covers it.
fn remember(txn: &mut LocalTxn<'_>, under: &[u8], floor: &Floor) -> Result<(), StorageError> {
    let rows = floors_under(txn.read(), under)?;
    if rows.iter().any(|(_, other)| floor.is_covered_by(other)) {
        return Ok(());
    }
    for (key, _) in rows.iter().filter(|(_, other)| other.is_covered_by(floor)) {
        txn.delete(key)?;
    }
    let mut key = Key::new(&[]);
    for byte in under {
        key = key.byte(*byte);
    }
    rows::put(txn, &lineage_key(key, floor.lineage.head()), floor)
}

/// Stores a promise of this cluster. The caller must have checked that the index is complete.
pub(crate) fn promise(txn: &mut LocalTxn<'_>, floor: LogIndex, lineage: &Lineage) -> Result<(), StorageError> {
    remember(txn, prefix::PROMISE, &Floor { floor, lineage: lineage.clone() })
}

/// The version from which on a cluster has [`lacking_failover`].
pub const LACKING_FAILOVER_SINCE: u32 = 4;

/// The count of the last failover to this cluster, if that may have kept entries whose blocks its bucket lacked. The uncopied intervals tell
/// that only until the floor has passed them. Nothing is known of a failover below [`LACKING_FAILOVER_SINCE`], so that counts too.
pub fn lacking_failover(kv: &dyn KvRead) -> Result<Option<u32>, StorageError> {
    let header = farshore_meta::header(kv)?;
    if header.version < LACKING_FAILOVER_SINCE {
        return Ok(Some(header.lineage.rank().failovers).filter(|failovers| *failovers > 0));
    }
    Ok(rows::get(kv, prefix::LACKING_FAILOVER)?.flatten())
}

/// Stores the floor that another cluster reported.
pub(crate) fn learn(txn: &mut LocalTxn<'_>, cluster: ClusterId, floor: &Floor) -> Result<(), StorageError> {
    remember(txn, &known_prefix(cluster), floor)
}

/// The committed floor of this cluster, as far as it counts on `lineage`.
pub fn floor(kv: &dyn KvRead, lineage: &Lineage) -> Result<LogIndex, StorageError> {
    best(kv, prefix::PROMISE, lineage)
}

/// The known floor of another cluster, as far as it counts on `lineage`; 0 if the cluster never reported one.
pub fn known_floor(kv: &dyn KvRead, cluster: ClusterId, lineage: &Lineage) -> Result<LogIndex, StorageError> {
    best(kv, &known_prefix(cluster), lineage)
}

/// Like [`known_floor`], for deletions. After a failover only a report from the last epoch of `lineage` counts. Since an earlier
/// report, the cluster may have followed a rival failover below its floor, and could be promoted on that lineage.
pub fn binding_floor(kv: &dyn KvRead, cluster: ClusterId, lineage: &Lineage) -> Result<LogIndex, StorageError> {
    let last = lineage.head().filter(|epoch| epoch.failovers > 0);
    let rows = floors_under(kv, &known_prefix(cluster))?;
    let binding = rows.iter().filter(|(_, floor)| last.is_none_or(|epoch| floor.lineage.0.contains(epoch)));
    Ok(binding.map(|(_, floor)| floor.reach(lineage)).max().unwrap_or_default())
}

/// The lowest floor of this cluster and the roster, as far as they count on `lineage`. No cluster returns to a state below
/// it, so before-images (law 20) and the log may be trimmed up to it.
pub fn lowest_floor(kv: &dyn KvRead, lineage: &Lineage, roster: &[ClusterId]) -> Result<LogIndex, StorageError> {
    let own = home::require(kv)?.cluster;
    let mut lowest = floor(kv, lineage)?;
    for cluster in roster.iter().filter(|cluster| Some(**cluster) != own) {
        lowest = lowest.min(binding_floor(kv, *cluster, lineage)?);
    }
    Ok(lowest)
}

/// The objects of blocks dropped up to this index may be deleted: every cluster on the roster, including those that are
/// down, has promised not to return to a state below it (law 14).
pub fn deletion_horizon(kv: &dyn KvRead, lineage: &Lineage, roster: &[ClusterId]) -> Result<LogIndex, StorageError> {
    if plant::is(Plant::DeleteAtAck) || plant::is(Plant::FloorNotCommitted) {
        let own = home::require(kv)?.cluster;
        let mut deletion_horizon = LogIndex(u64::MAX);
        for cluster in roster.iter().filter(|cluster| Some(**cluster) != own) {
            deletion_horizon = deletion_horizon.min(known_floor(kv, *cluster, lineage)?);
        }
        return Ok(deletion_horizon);
    }
    lowest_floor(kv, lineage, roster)
}
