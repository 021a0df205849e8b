//! Backs up a volume's metadata to buckets, and restores it from them (decision 0095).
//!
//! ```text
//! VOLUME/backup/FAILOVERS/state/INDEX-TIME/PART      a checkpoint in parts; the part `complete` comes last and has their number
//! VOLUME/backup/FAILOVERS/log/FIRST-LAST-TIME        the entries from FIRST to LAST, both inclusive
//! ```
//!
//! A failover begins another history, in which the same indices name other entries. TIME is in microseconds since 1970: no entry in the
//! object is later.

mod catalogue;
pub mod copy;
mod older_copy;
pub mod replay;
mod segment;
pub mod upload;

pub use catalogue::Catalogue;
