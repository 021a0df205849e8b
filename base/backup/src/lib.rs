//! The formats of a volume's backup in a bucket (decision 0095). A node writes them, and a restore reads them.
//!
//! ```text
//! VOLUME/backup/FAILOVERS/state/INDEX-TIME/PART      a checkpoint in parts; the part `complete` comes last and has their number
//! VOLUME/backup/FAILOVERS/log/FIRST-LAST-TIME        the entries from FIRST to LAST, both inclusive
//! VOLUME/backup/confirmed/FAILOVERS-FIRST-LAST       the bucket has every block of the states from FIRST to LAST
//! VOLUME/backup/FAILOVERS/count/INDEX-COUNT          from INDEX on, the volume has COUNT zones
//! VOLUME/backup/FAILOVERS/cut/INDEX-CUT              with several zones: the state at INDEX is this zone at the cut CUT
//! VOLUME/backup/FAILOVERS/state/INDEX-TIME/damaged   a scrub has found this checkpoint damaged; `-damaged` after its name marks a segment
//! VOLUME/backup/scrub.1                              how far the scrub has come
//! VOLUME/zones/ZONE/backup/...                       the same for each further zone, with its own indices
//! ```
//!
//! A failover begins another history, in which the same indices name other entries. TIME is in microseconds since 1970: no entry in the
//! object is later.

mod catalogue;
mod keyring;
mod listing;
mod misdated;
mod schedule;
mod scrub;
mod segment;
mod spans;

pub use catalogue::{Catalogue, Checkpoint, Item, Segment, Window, ZoneMark, further_zones, zone_root};
pub use keyring::{StoredKeyring, keyring_object};
pub use listing::Listing;
pub use schedule::is_checkpoint_due;
pub use scrub::{ScrubPosition, ScrubRecord, scrub_object};
pub use segment::Entries;
pub use spans::{Span, Spans, joined};
