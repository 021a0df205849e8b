//! The row of the settings that can change while a volume runs. It lists the settings that were set, one of each kind.

use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::row::encode;
use crate::txn::{SharedRead, SharedTxn};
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
