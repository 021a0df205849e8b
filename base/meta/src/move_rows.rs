//! The keys of the rows about moves between zones.

use crate::key::{Key, MOVE_TAG};
use crate::kv::StorageError;
use crate::row::{Value, decode};
use crate::txn::SharedRead;

/// The kinds of rows, each the second byte of their keys.
#[derive(Clone, Copy)]
pub(crate) enum Row {
    Last,
    Move,
    Visit,
    Open,
    Prepared,
    Mark,
    Cargo,
    Permit,
    Forward,
    Borrowers,
    Lender,
    Noticed,
    Notice,
    Taken,
    Balancing,
    TakenEarly,
    Carry,
    Ready,
}

impl Row {
    pub fn key(self) -> Key {
        Key::tag(MOVE_TAG).with(&[self as u8])
    }

    pub fn of(self, id: impl Into<u64>) -> Key {
        self.key().with(&crate::packed::id(id.into()))
    }

    pub fn all<T: Value>(self, shared: &impl SharedRead) -> Result<Vec<T>, StorageError> {
        shared.rows(&self.key(), &self.key().end())?.map(|row| row.and_then(|(key, value)| decode(key, value))).collect()
    }
}
