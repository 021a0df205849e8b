//! The formats of a volume's backup in a bucket (decision 0095). A node writes them, and a restore reads them.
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
mod listing;
mod schedule;
mod segment;
mod spans;

pub use catalogue::{Catalogue, Checkpoint, Segment, Window};
pub use listing::Listing;
pub use schedule::is_checkpoint_due;
pub use segment::Entries;
pub use spans::{Span, Spans, joined};

/// The name of the object that has an encrypted volume's keyring, as JSON. The checkpoints and segments of such a volume are encrypted.
pub fn keyring_object(volume: &str) -> String {
    format!("{volume}/backup/keyring")
}
