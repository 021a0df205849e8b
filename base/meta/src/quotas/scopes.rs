//! The rows that say from which quotas a journal's reservation is taken. `apply/reservations.rs` changes them.

use super::with_target;
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::txn::SharedRead;
use farshore_types::quota::{Amount, QuotaTarget};
use farshore_types::{SessionId, Uuid};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Scope {
    /// The quotas from which the reservation is taken.
    pub quotas: Vec<QuotaTarget>,
    /// The quotas under which the journal has asked for leases, the latest first. The session's next journal begins with them.
    pub wanted: Vec<QuotaTarget>,
}

pub(crate) fn scope_key(journal: Uuid) -> Key {
    Key::tag(key::SCOPE_TAG).with(&[0]).with(&journal.0)
}

pub(crate) fn reserved_key(target: QuotaTarget) -> Key {
    with_target(Key::tag(key::SCOPE_TAG).with(&[1]), target)
}

pub(crate) fn wanted_key(session: SessionId) -> Key {
    Key::tag(key::SCOPE_TAG).with(&[2]).with(&session.0)
}

/// The sum of the reservations that have a quota in their scope.
pub(crate) fn reserved_from(shared: &impl SharedRead, target: QuotaTarget) -> Result<Amount, StorageError> {
    Ok(shared.row(&reserved_key(target))?.unwrap_or_default())
}
