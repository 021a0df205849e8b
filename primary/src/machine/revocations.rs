//! The tokens whose revocation this cluster has ever had, in local rows that no rewind and no snapshot changes (law 20).
//!
//! The cluster refuses these tokens although its shared state may have them again, and its leader asks each new primary to revoke them.

use super::local::{load, save};
use farshore_meta::kv::{KvRead, KvWrite, Space, StorageError};
use farshore_types::{Token, TokenId};

/// A row for each token, by its id.
const BY_ID: &[u8] = b"Pt";
/// The same ids by a number that counts the revocations, and the first key after them.
const BY_AGE: &[u8] = b"Pu";
const BY_AGE_END: &[u8] = b"Pv";
/// Most revocations that are kept. At the bound the oldest one is forgotten.
const KEPT_MAX: u64 = 100_000;
/// Most revocations in one heartbeat to a mirror. It learns of older ones from their entries.
const TOLD_MAX: u64 = 1024;
/// The version of a volume from which on its clusters store these rows (law 4).
const SINCE: u32 = 2;

fn id_key(id: TokenId) -> Vec<u8> {
    [BY_ID, &id.0[..]].concat()
}

fn age_key(number: u64) -> Vec<u8> {
    [BY_AGE, &number.to_be_bytes()[..]].concat()
}

pub fn is_revoked(kv: &dyn KvRead, id: TokenId) -> Result<bool, StorageError> {
    Ok(kv.get(Space::Local, &id_key(id))?.is_some())
}

/// The number of the last revocation, and its token.
fn last(kv: &dyn KvRead) -> Result<Option<(u64, TokenId)>, StorageError> {
    let Some((key, _)) = kv.scan_back(Space::Local, BY_AGE, Some(BY_AGE_END))?.next().transpose()? else { return Ok(None) };
    load(kv, key)
}

/// The revocations from the number `next` on, but only the newest [`TOLD_MAX`]. Advances `next` beyond them.
pub(crate) fn take_news(kv: &dyn KvRead, next: &mut u64) -> Result<Vec<TokenId>, StorageError> {
    let end = last(kv)?.map_or(0, |(number, _)| number + 1);
    let numbers = std::mem::replace(next, end).max(end.saturating_sub(TOLD_MAX))..end;
    numbers.filter_map(|number| load::<(u64, TokenId)>(kv, &age_key(number)).transpose()).map(|row| Ok(row?.1)).collect()
}

/// Whether this cluster has had any revocation.
pub fn has_any(kv: &dyn KvRead) -> Result<bool, StorageError> {
    Ok(last(kv)?.is_some())
}

pub(crate) fn remember(kv: &mut dyn KvWrite, id: TokenId) -> Result<(), StorageError> {
    if farshore_meta::header(kv)?.version < SINCE || is_revoked(kv, id)? {
        return Ok(());
    }
    let number = last(kv)?.map_or(0, |(number, _)| number + 1);
    save(kv, &id_key(id), &())?;
    save(kv, &age_key(number), &(number, id))?;
    let Some(oldest) = number.checked_sub(KEPT_MAX).map(age_key) else { return Ok(()) };
    if let Some((_, forgotten)) = load::<(u64, TokenId)>(kv, &oldest)? {
        kv.delete(Space::Local, &id_key(forgotten))?;
    }
    kv.delete(Space::Local, &oldest)
}

/// Remembers the revocations that a snapshot has skipped. `before` are the tokens of the state that the snapshot continues.
pub(crate) fn remember_skipped(kv: &mut dyn KvWrite, before: &[Token]) -> Result<(), StorageError> {
    let now = farshore_meta::header(kv)?.time;
    for token in before.iter().filter(|token| !token.has_expired(now)) {
        if farshore_meta::token(kv, token.id)?.is_none() {
            remember(kv, token.id)?;
        }
    }
    Ok(())
}

/// A token of the shared state, unless this cluster knows that it was revoked.
pub fn unrevoked(kv: &dyn KvRead, id: TokenId) -> Result<Option<Token>, StorageError> {
    if is_revoked(kv, id)? { Ok(None) } else { farshore_meta::token(kv, id) }
}
