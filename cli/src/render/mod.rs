//! Renders views as text for people. Pure.

mod lag;
mod replication;
mod staged;
mod status;
#[cfg(test)]
mod tests;
mod verdict;

pub use lag::lag;
pub use replication::{archived, blocks, full_sync, replication, workers};
pub use staged::{NOT_REPLAYED, NOT_UPLOADED, staged};
pub use status::{old_clients, status};
pub use verdict::verdicts;
