//! The ledger: the blocks that one region's bucket still lacks (laws 13 to 16, 20).
//!
//! [`Ledger`] is an open transaction on it. All changes of rows go through it, so that the counters always agree with the
//! rows; [`Ledger::close`] writes the counters. A live block is in exactly one state: here (no row), owed, damaged, or
//! written off. A dropped block may wait in the deletion queue. While the history is pending, a live block that the cursor
//! has not reached has no row although it may be absent.

pub(crate) mod counters;
pub(crate) mod damage;
pub(crate) mod deletions;
pub(crate) mod history;
pub(crate) mod missed;
pub(crate) mod owed;
pub(crate) mod uncopied;
pub(crate) mod writeoff;

use crate::home::{self, Home};
use crate::txn::LocalTxn;
use counters::Counters;
use farshore_meta::kv::StorageError;
use farshore_types::LogIndex;

pub(crate) struct Ledger<'t, 'a> {
    pub txn: &'t mut LocalTxn<'a>,
    pub home: Home,
    pub counters: Counters,
    before: Counters,
    /// The union of the uncopied intervals that this transaction has added.
    uncopied: Option<(LogIndex, LogIndex)>,
    /// The lowest add index that became owed. The dispatcher's cursor must not stay beyond it.
    pub lowest_owed: Option<LogIndex>,
}

impl<'t, 'a> Ledger<'t, 'a> {
    pub fn open(txn: &'t mut LocalTxn<'a>) -> Result<Self, StorageError> {
        let home = home::require(txn.read())?;
        let counters = counters::counters(txn.read())?;
        Ok(Ledger { txn, home, before: counters.clone(), counters, uncopied: None, lowest_owed: None })
    }

    /// Writes the counters if they changed, and the union of uncopied intervals.
    pub fn close(mut self) -> Result<Option<LogIndex>, StorageError> {
        if let Some((added, dropped)) = self.uncopied.take() {
            self.join(added, dropped)?;
        }
        if self.counters != self.before {
            counters::save(self.txn, &self.counters)?;
        }
        Ok(self.lowest_owed)
    }
}
