//! Backs up a volume's metadata to buckets, and restores it from them (decision 0095).
//!
//! ```text
//! VOLUME/backup/FAILOVERS/state/INDEX-TIME/PART      a checkpoint in parts; the part `complete` comes last and has their number
//! VOLUME/backup/FAILOVERS/log/FIRST-LAST-TIME        the entries from FIRST to LAST, both inclusive
//! VOLUME/backup/confirmed/FAILOVERS-FIRST-LAST       the bucket has every block of the states from FIRST to LAST
//! ```
//!
//! A failover begins another history, in which the same indices name other entries. TIME is in microseconds since 1970: no entry in the
//! object is later.

mod catalogue;
mod confirm;
pub mod copy;
pub mod journal;
mod listing;
pub mod moving;
mod older_copy;
pub mod replay;
mod segment;
mod spans;
pub mod upload;

pub use catalogue::{Catalogue, Window};
