//! Two rows about the whole volume: the settings that were changed, one of each kind, and how far its load is.

use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::row::encode;
use crate::txn::{SharedRead, SharedTxn};
use farshore_types::load::LoadState;
use farshore_types::{Setting, Settings};
use std::mem::discriminant;

/// The volume's present settings.
pub fn settings(kv: &dyn KvRead) -> Result<Settings, StorageError> {
    read(&kv)
}

pub(crate) fn read(shared: &impl SharedRead) -> Result<Settings, StorageError> {
    let mut settings = Settings::default();
    shared.row::<Vec<Setting>>(key::SETTINGS)?.into_iter().flatten().for_each(|setting| settings.set(setting));
    Ok(settings)
}

pub(crate) fn set(txn: &mut SharedTxn, setting: &Setting) -> Result<(), StorageError> {
    let mut all: Vec<Setting> = txn.row(key::SETTINGS)?.unwrap_or_default();
    all.retain(|other| discriminant(other) != discriminant(setting));
    all.push(setting.clone());
    txn.put(key::SETTINGS, encode(&all))
}

/// How far the volume's load is; `None` if it was not made by one.
pub fn load_state(kv: &dyn KvRead) -> Result<Option<LoadState>, StorageError> {
    kv.row(key::LOAD)
}

/// Whether a load has begun, and lacks records.
pub fn is_loading(kv: &dyn KvRead) -> Result<bool, StorageError> {
    Ok(load_state(kv)?.is_some_and(|state| !state.is_finished()))
}
