//! Verifies a whole state. This finds damage in rows that nobody reads, and what no checksum can: an older row in the place of a newer one.

use super::{KvRead, Space, StorageError};
use crate::digest::RowHasher;
use crate::header::digest;
use crate::key;
use farshore_types::Digest;

/// The caller is asked whether to go on after so many bytes of rows.
const STEP_BYTES: usize = 1 << 20;

/// Reads every row, and compares the shared ones with the stored digest (law 2). Calls `goes_on` after each MiB, and ends
/// without an error if that says no.
pub fn verify_state(kv: &dyn KvRead, goes_on: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
    let (mut hasher, mut bytes) = (RowHasher::new(Digest::default()), 0);
    for space in Space::ALL.into_iter().chain([Space::Names]) {
        for row in kv.scan(space, &[], None)? {
            let (key, value) = row?;
            if space == Space::Shared && key != key::DIGEST {
                hasher.add(key, value);
            }
            bytes += key.len() + value.len();
            if bytes >= STEP_BYTES {
                bytes = 0;
                if !goes_on() {
                    return Ok(());
                }
            }
        }
    }
    let (found, stored) = (hasher.digest(), digest(kv)?);
    if found == stored {
        Ok(())
    } else {
        Err(StorageError::Corrupt(format!("its rows have the digest {found} instead of {stored}")))
    }
}
