//! The keyring that this cluster had applied when a failover took it back to an earlier state (law 20).
//!
//! An operator may have destroyed the keys of that state. So the promoted cluster keeps the later keyring in a local row, and its leader
//! commits it again. A cluster that goes back to follow another one keeps nothing.

use super::local::{load, save};
use farshore_meta::kv::{KvRead, KvWrite, Space, StorageError};
use farshore_types::{EpochId, Keyring};

/// The keyring, and the epoch in which it is to be committed.
const UNDONE: &[u8] = b"Pr";
/// The version of a volume from which on its clusters store this row (law 4).
const SINCE: u32 = 3;

/// The keyring that the start of the present epoch has undone, until it is committed again.
pub fn undone(kv: &dyn KvRead) -> Result<Option<Keyring>, StorageError> {
    let Some((epoch, keyring)) = load::<(EpochId, Keyring)>(kv, UNDONE)? else { return Ok(None) };
    Ok((farshore_meta::header(kv)?.lineage.head_id() == epoch).then_some(keyring))
}

/// The keyring that clients and backups get; `None` if the volume is not encrypted.
pub fn newest(kv: &dyn KvRead) -> Result<Option<Keyring>, StorageError> {
    undone(kv)?.map_or_else(|| Ok(farshore_meta::settings(kv)?.keyring), |keyring| Ok(Some(keyring)))
}

/// Follows the start of an epoch of this cluster, which had this version and this keyring before.
pub(crate) fn started(kv: &mut dyn KvWrite, version: u32, before: Option<Keyring>) -> Result<(), StorageError> {
    let (epoch, now) = (farshore_meta::header(kv)?.lineage.head_id(), farshore_meta::settings(kv)?.keyring);
    match before.filter(|before| version >= SINCE && now.is_some_and(|now| now != *before)) {
        Some(before) => save(kv, UNDONE, &(epoch, before)),
        None => Ok(()),
    }
}

/// Follows an entry that sets the keyring.
pub(crate) fn committed(kv: &mut dyn KvWrite) -> Result<(), StorageError> {
    if kv.get(Space::Local, UNDONE)?.is_some() { kv.delete(Space::Local, UNDONE) } else { Ok(()) }
}
