//! The syncer: tracks the blocks that each region owes, assigns copies to workers, decides deletions, and runs the full sync.
//!
//! The crate is pure: clock and randomness are arguments, there is no async, and no data passes through it. The ledger
//! lives in the Local space of the metadata store, under keys that start with `L` (ledger), `F` (floors) and `W` (full
//! sync). Every cluster keeps the ledger of its own region, also as primary. The ledger of a region that has only a bucket is
//! shared state (law 15): `farshore-meta` shows its rows as such a Local space, so the same functions read and change it.
//!
//! - [`apply_changes`] runs in the transaction of each shared entry, and [`apply_local`] in that of each cluster-local entry.
//! - [`RegionLedgers`] does both for regions that have only a bucket, while shared entries are applied.
//! - [`watermarks`], [`deletion_horizon`], [`deletable`] read the rows.
//! - [`Dispatcher`] holds the leases in the leader's memory. Losing it costs only duplicate copies.
//! - [`CopyRate`] says how fast copies go, and when they will be done.
//! - [`fullsync`] compares a listing with metadata.
//! - [`scrub`] has the blocks read, and compares them with metadata.

mod apply;
mod backoff;
mod cursor;
mod dispatcher;
mod failures;
mod floors;
mod forecast;
pub mod fullsync;
#[cfg(test)]
mod golden;
mod home;
mod leases;
mod ledger;
mod limit;
mod local;
mod outage;
pub mod plant;
mod presence;
mod rows;
pub mod scrub;
mod shared;
mod slices;
mod txn;
mod watermarks;
mod workers;

pub use apply::{LedgerEffects, after_reset, apply_changes};
pub use backoff::{BACKOFF_MAX_US, BACKOFF_MIN_US, PROBE_EVERY_US};
pub use dispatcher::{Dispatcher, GoalState, LEASES_MAX};
pub use failures::Failures;
pub use floors::{
    Floor, LACKING_FAILOVER_SINCE, binding_floor, deletion_horizon, floor, known_floor, lacking_failover, lowest_floor,
};
pub use forecast::{CopyRate, Forecast, Sample};
pub use home::{Home, home, is_identity_due, set_home};
pub use leases::{Lease, TaskKind};
pub use ledger::counters::{Class, Counters, Tally, counters};
pub use ledger::damage::{DamageKind, DamageRow, damage, damage_after};
pub use ledger::deletions::{DeletionDelay, DeletionWindow, deletable, dropped_after, pending_deletion};
pub use ledger::history::{HISTORY_PAGE_MAX, History, history, replace_bucket};
pub use ledger::missed::{MISSED_SINCE, MissedRow, missed};
pub use ledger::owed::{OwedRow, owed, owed_from};
pub use ledger::writeoff::{WriteOffState, WrittenOff, written_off, written_off_after};
pub use limit::{Limit, limit};
pub use local::{Completion, LocalOp, LocalOutcome, Pause, apply_local, control_time, pause};
pub use presence::{is_lost, presence, was_copied, was_lent_block_copied};
pub use shared::RegionLedgers;
pub use txn::LocalTxn;
pub use watermarks::{Watermarks, data_synced, has_gaps, largest_complete, may_promise, watermarks};
pub use workers::{SLOTS_MAX, WORKERS_MAX};
