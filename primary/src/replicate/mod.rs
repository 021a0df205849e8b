//! What a cluster does for other regions: the changelog for mirrors, the copies of blocks, and handovers.

pub(crate) mod backup;
pub(crate) mod dispatch;
pub(crate) mod feed;
pub(crate) mod goals;
pub mod handover;
pub(crate) mod ledgers;
pub(crate) mod listing;
pub(crate) mod observe;
pub(crate) mod owners;
pub(crate) mod scheduler;
pub(crate) mod scrubbing;
pub(crate) mod shared_log;
pub(crate) mod snapshot_feed;
pub mod sources;
