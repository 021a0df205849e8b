//! The rows by which zone 0 governs the other zones: when each was added, its open orders, and the sessions that have joined it.

use crate::key::{Key, ZONE_TAG};
use crate::kv::{KvRead, Space, StorageError};
use crate::row::decode;
use crate::txn::SharedRead;
use farshore_types::SessionId;
use farshore_types::zone::{Cut, NumberedOrder, ZoneId};
use serde::{Deserialize, Serialize};

pub(crate) const BIRTHS: &[u8] = &[ZONE_TAG, 0];

pub(crate) fn orders_key(zone: ZoneId) -> Key {
    Key::tag(ZONE_TAG).with(&[1]).with(&zone.0.to_be_bytes())
}

pub(crate) fn order_key(zone: ZoneId, number: u64) -> Key {
    orders_key(zone).with(&number.to_be_bytes())
}

pub(crate) fn joined_key(session: SessionId) -> Key {
    Key::tag(ZONE_TAG).with(&[2]).with(&session.0)
}

pub(crate) fn endings_key() -> Key {
    Key::tag(ZONE_TAG).with(&[3])
}

pub(crate) fn ending_key(session: SessionId) -> Key {
    endings_key().with(&session.0)
}

/// A session whose requests are refused, but which still has its locks.
#[derive(Serialize, Deserialize)]
pub(crate) struct Ending {
    pub session: SessionId,
    pub has_expired: bool,
    /// The number of the order that fences it in the zones which it has joined.
    pub fence: u64,
}

/// The cuts with which zone 0 has added the further zones, from zone 1 on. A zone is empty up to its cut (inclusive).
pub fn zone_births(kv: &dyn KvRead) -> Result<Vec<Cut>, StorageError> {
    Ok(kv.row(BIRTHS)?.unwrap_or_default())
}

/// At most `limit` of the orders that a zone has not acknowledged, after the one with this number.
pub fn zone_orders(kv: &dyn KvRead, zone: ZoneId, after: u64, limit: usize) -> Result<Vec<NumberedOrder>, StorageError> {
    let rows = kv.scan(Space::Shared, &order_key(zone, after).end(), Some(&orders_key(zone).end()))?;
    rows.take(limit).map(|row| row.and_then(|(key, value)| decode(key, value))).collect()
}

/// Whether a session is fenced, and waits for the zones that it has joined (law 33).
pub fn is_ending(kv: &dyn KvRead, session: SessionId) -> Result<bool, StorageError> {
    Ok(kv.bytes(&ending_key(session))?.is_some())
}
