//! The index of names, which leads from an inode to the directory entries that name it (decision 0150).
//!
//! [`Space::Names`] has an empty row under `ino parent name` for each entry of the shared space. Both stores derive it where they write an
//! entry, in the same transaction. So it is right after apply, a rewind, a checkpoint's load and a mirror's snapshot, and none of these knows
//! of it. It is in no digest, checkpoint or backup, and apply never reads it.

use super::{KvRead, KvWrite, MAX_KEY_LENGTH, Space, StorageError};
use crate::key::ENTRY_TAG;
use crate::packed;
use crate::row::{Dentry, decode};
use farshore_types::Ino;

/// The first name that an inode has in a directory.
pub(crate) fn name_in(kv: &dyn KvRead, parent: Ino, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
    let prefix = [&*packed::id(ino.0), &*packed::id(parent.0)].concat();
    let first = kv.scan(Space::Names, &prefix, None)?.next().transpose()?;
    Ok(first.and_then(|(key, _)| key.strip_prefix(&prefix[..])).map(<[u8]>::to_vec))
}

fn is_entry(space: Space, key: &[u8]) -> bool {
    space == Space::Shared && key.first() == Some(&ENTRY_TAG)
}

/// The index's key for an entry. A store takes any bytes, so a damaged entry has none, and fails when it is read.
fn key_of(key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let Dentry { ino, .. } = decode(key, value).ok()?;
    Some([&*packed::id(ino.0), &key[1..]].concat()).filter(|key| key.len() <= MAX_KEY_LENGTH)
}

/// A store calls this before it replaces or deletes a row.
pub(super) fn remove(kv: &mut impl KvWrite, space: Space, key: &[u8]) -> Result<(), StorageError> {
    let value = if is_entry(space, key) { kv.get(space, key)? } else { None };
    value.and_then(|value| key_of(key, value)).map_or(Ok(()), |name| kv.delete(Space::Names, &name))
}

/// A store calls this for each row that it puts.
pub(super) fn add(kv: &mut impl KvWrite, space: Space, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
    let name = if is_entry(space, key) { key_of(key, value) } else { None };
    name.map_or(Ok(()), |name| kv.put(Space::Names, &name, &[]))
}
