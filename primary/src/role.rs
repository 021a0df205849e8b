//! Derives a cluster's role, and the volume's newest epoch, from the cluster's state. All code that depends on which cluster writes the
//! volume uses this.

use crate::local;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ClusterId, EpochId, Lineage, Role};

/// Returns the role of the cluster `own` by its own state `kv` (laws 8, 19, 21).
pub fn role(kv: &dyn KvRead, own: ClusterId) -> Result<Role, StorageError> {
    let header = farshore_meta::header(kv)?;
    let primary_of = |lineage: &Lineage| lineage.head().map(|epoch| epoch.id.cluster);
    if primary_of(&header.lineage) != Some(own) {
        if local::is_retired(kv)? {
            return Ok(Role::Retired);
        }
        // A mirror knows its volume before it has applied the first entry.
        return Ok(if local::home_volume(kv)?.is_some() { Role::Mirror } else { Role::Unassigned });
    }
    let fenced = primary_of(&local::followed(kv)?).is_some_and(|primary| primary != own);
    Ok(match header.frozen {
        _ if fenced => Role::Fenced,
        true => Role::Frozen,
        false => Role::Primary,
    })
}

/// Returns the newest epoch that the cluster knows; `None` before the first start. Its cluster is the volume's primary.
///
/// A cluster may follow a lineage whose newest epoch it has not applied yet. A fenced cluster never applies it, so its own history
/// still names the cluster itself.
pub fn newest_epoch(kv: &dyn KvRead) -> Result<Option<EpochId>, StorageError> {
    let own = farshore_meta::header(kv)?.lineage;
    let heads = [own, local::followed(kv)?].map(|lineage| lineage.head().map(|epoch| epoch.id));
    // Of two epochs with one number the followed one counts, because the last of equal elements is returned.
    Ok(heads.into_iter().flatten().max_by_key(|epoch| epoch.number))
}
