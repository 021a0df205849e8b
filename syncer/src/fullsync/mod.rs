//! The full sync compares a bucket's listing with metadata (laws 15, 17, 18).
//!
//! [`Comparer`] is the pure comparison; the rows store the runs and their findings. The steps of a run:
//! 1. [`crate::LocalOp::FullSyncStart`] starts it.
//! 2. A worker lists the bucket under a lease. Its pages go through [`Comparer::page`], and [`Comparer::sweep`] follows.
//! 3. [`crate::LocalOp::FullSyncFindings`] stores the findings, at most [`FINDINGS_MAX`] per entry.
//! 4. [`crate::LocalOp::FullSyncFinish`] ends it. Damaged blocks are then leased for repair, with a HEAD first.
//!
//! An object that no session can commit any more enters the deletion queue when its finding is stored.

mod compare;
pub(crate) mod state;

pub use compare::{CompareError, Comparer, GROUP_OBJECTS_MAX, GROUP_SLICES, Listed, PAGE_NAMES_MAX, RANGES_MAX};
pub use state::{
    FINDINGS_KEPT, FINDINGS_MAX, FOREIGN_NAME_MAX, Finding, FindingKind, FullSync, Report, findings, fullsync, is_due,
};
