//! Derives a cluster's role, and the volume's newest epoch, from the cluster's state. All code that depends on which cluster writes the
//! volume uses this.

use super::local;
use crate::replicate::handover::history;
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
