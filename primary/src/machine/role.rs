//! Derives a cluster's role, and the volume's newest epoch, from the cluster's state. All code that depends on which cluster writes the
//! volume uses this.

use super::local;
use crate::machine::history;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ClusterId, Lineage, Rank, Role};

/// Returns the role of the cluster `own` by its own state `kv` (laws 8, 19, 21).
pub fn role(kv: &dyn KvRead, own: ClusterId) -> Result<Role, StorageError> {
    Ok(tenure(kv, own)?.role)
}

/// A role in an epoch. Clients are admitted for one tenure, and a leader's memory is valid for one tenure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenure {
    pub role: Role,
    /// The rank of the last applied entry's epoch.
    pub rank: Rank,
}

pub fn tenure(kv: &dyn KvRead, own: ClusterId) -> Result<Tenure, StorageError> {
    let (header, followed) = (farshore_meta::header(kv)?, local::followed(kv)?);
    let epoch = header.lineage.head_id();
    let is_own = header.lineage.head().is_some() && epoch.cluster == own;
    let role = if is_own && followed.rank() <= header.lineage.rank() {
        if header.frozen.is_some() { Role::Frozen } else { Role::Primary }
    } else if local::is_retired(kv)? {
        Role::Retired
    } else if (followed.cuts_off(own, header.index, &header.lineage) || (is_own && history::common(kv)?.is_some()))
        && local::decisions(kv)?.yielded != Some(epoch)
    {
        Role::Fenced
    } else if local::home_volume(kv)?.is_some() {
        // A mirror knows its volume before it has applied the first entry.
        Role::Mirror
    } else {
        Role::Unassigned
    };
    Ok(Tenure { role, rank: header.lineage.rank() })
}

/// Returns the lineage with the highest rank that the cluster knows. The lineage's last epoch names the volume's primary, though this
/// cluster may not have applied that epoch's start.
pub fn newest_lineage(kv: &dyn KvRead) -> Result<Lineage, StorageError> {
    Ok(std::cmp::max_by_key(farshore_meta::header(kv)?.lineage, local::followed(kv)?, Lineage::rank))
}

/// Returns all clusters on the roster. The primary is always one of them, though no entry adds it: a mirror deletes only blocks
/// that were dropped at or below the primary's floor (law 14).
pub fn roster(kv: &dyn KvRead) -> Result<Vec<ClusterId>, StorageError> {
    let mut roster: Vec<_> = farshore_meta::roster(kv)?.into_iter().map(|member| member.cluster).collect();
    let writes = farshore_meta::header(kv)?.lineage.head().map(|epoch| epoch.id.cluster);
    roster.extend(writes.filter(|cluster| !roster.contains(cluster)));
    Ok(roster)
}
