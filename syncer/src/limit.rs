//! An operator's limit on the rate at which all workers together copy into a bucket. The dispatcher enforces the limit by pacing
//! leases, so a block counts in full when it is leased, and again at each retry.

use crate::ledger::writeoff::audit_text;
use crate::local::control_time;
use crate::rows::{self, prefix};
use crate::txn::LocalTxn;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ControlTime, LocalTime};
use serde::{Deserialize, Serialize};

const SECOND_US: i128 = 1_000_000;
/// A bucket counts as throttling for so long after it was last overdrawn, which is longer than a zone waits between two reports.
const THROTTLED_US: u64 = 2_000_000;

/// A limit: how much, until which local control time, why and by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    pub bytes_per_second: u64,
    pub until: ControlTime,
    pub reason: String,
    pub by: String,
}

/// The limit in force; `None` once its end has passed.
pub fn limit(kv: &dyn KvRead) -> Result<Option<Limit>, StorageError> {
    let Some(limit) = rows::get::<Limit>(kv, prefix::LIMIT)? else { return Ok(None) };
    Ok((limit.until > control_time(kv)?).then_some(limit))
}

/// Sets or ends the limit. Returns whether one was set, or was in force.
pub(crate) fn set(txn: &mut LocalTxn<'_>, wanted: Option<&Limit>) -> Result<bool, StorageError> {
    let Some(wanted) = wanted else {
        let was = limit(txn.read())?.is_some();
        return txn.delete(prefix::LIMIT).map(|_| was);
    };
    let row = Limit { reason: audit_text(&wanted.reason), by: audit_text(&wanted.by), ..*wanted };
    rows::put(txn, prefix::LIMIT, &row).map(|()| true)
}

/// A token bucket that holds one second of the limit. It may be overdrawn by one block, which can be larger than that.
#[derive(Default)]
pub(crate) struct TokenBucket {
    /// The balance in millionths of a byte, and the time of the last refill; `None` without a limit.
    left: Option<(i128, LocalTime)>,
    /// Replaces the limit in one of several zones.
    pub share: Option<u64>,
    pub throttled_until: LocalTime,
}

impl TokenBucket {
    pub fn refill(&mut self, bytes_per_second: Option<u64>, now: LocalTime) {
        let (left, at) = self.left.unwrap_or((0, now));
        let passed = i128::from(now.saturating_sub(at));
        if self.is_spent() {
            self.throttled_until = now.saturating_add(THROTTLED_US);
        }
        let rate = self.share.or(bytes_per_second).map(i128::from);
        self.left = rate.map(|rate| (left.saturating_add(rate * passed).min(rate * SECOND_US), now));
    }

    pub fn is_spent(&self) -> bool {
        self.left.is_some_and(|(left, _)| left < 0)
    }

    pub fn spend(&mut self, bytes: u32) {
        if let Some((left, _)) = &mut self.left {
            *left -= i128::from(bytes) * SECOND_US;
        }
    }
}
