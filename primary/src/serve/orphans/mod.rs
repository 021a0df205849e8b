//! Keeps an unlinked inode, an *orphan*, while a client of a mirror holds it open (decision 0119).
//!
//! Only the leader that a client has asked knows what the client holds open. So a mirror's leader lists the open orphans in each
//! acknowledgement ([`report`]), and the primary purges an orphan only after every mirror has applied the unlink and has not listed it
//! ([`mirrors`]). Such a report stays true, because a mirror lets no further client open an orphan.

mod arrivals;
mod mirrors;
mod report;
#[cfg(test)]
mod tests;

pub use arrivals::Arrivals;
pub use mirrors::{AwaitedMirrors, MirrorOpens, Verdict};
pub use report::Grace;

use std::time::Duration;

/// A new leader waits this long before it counts an orphan as closed, so that clients can report what they hold open.
pub const PURGE_GRACE_US: u64 = 10_000_000;
/// Most orphans that silent sessions may pin: in one search of the primary, and in the report of a mirror.
pub const PINNED_MAX: usize = 128;
/// Most ranges of inode numbers in one report. Beyond it the mirror joins the closest ranges, and the orphans between them wait too.
pub const RANGES_MAX: usize = 256;

/// How long a silent mirror, or a silent client of a mirror, is waited for. A short lease would not outlast an election.
pub(super) fn patience_us(session_lease: Duration) -> u64 {
    (session_lease.as_micros() as u64).max(PURGE_GRACE_US)
}
