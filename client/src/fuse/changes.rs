//! The order in which the mount confirms changes. It says whether an answer of the volume has been overtaken on its way to the kernel.
//!
//! Whoever asks the volume takes a [`Stamp`] first. Whoever changes something, or learns of a change, records that after the volume shows it,
//! and before the kernel hears of it. Subjects share a fixed number of slots, so nothing is ever evicted, and a collision only makes an
//! answer count as overtaken.

use farshore_types::Ino;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Instant;

/// The number of slots. A page of a listing then loses about one entry in a hundred to collisions.
const SLOTS: usize = 1 << 18;

/// A place in the order of changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stamp(u64, Instant);

impl Stamp {
    /// Whether it was taken before [`ChangeOrder::next`] returned this number.
    pub fn is_before(self, number: u64) -> bool {
        self.0 < number
    }

    pub fn time(self) -> Instant {
        self.1
    }
}

/// What can change.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Subject<'a> {
    /// The attributes of an inode.
    Inode(Ino),
    /// The same, by another client.
    Reported(Ino),
    /// The inode to which a name leads.
    Name(Ino, &'a [u8]),
    /// The link count of any file with several names. The answer to a removal does not say which file it was.
    LinkCounts,
    /// The attributes that the kernel was sent last.
    SentAttributes(Ino),
    /// The inode that the kernel was sent last for a name.
    SentName(Ino, &'a [u8]),
}

#[derive(Debug)]
pub(super) struct ChangeOrder {
    last: AtomicU64,
    slots: Box<[AtomicU64]>,
    /// When anything may last have changed.
    everything: AtomicU64,
    hasher: RandomState,
}

impl Default for ChangeOrder {
    fn default() -> ChangeOrder {
        let slots = std::iter::repeat_with(AtomicU64::default).take(SLOTS).collect();
        ChangeOrder { last: AtomicU64::new(0), slots, everything: AtomicU64::new(0), hasher: RandomState::new() }
    }
}

impl ChangeOrder {
    pub fn stamp(&self) -> Stamp {
        Stamp(self.last.load(SeqCst), Instant::now())
    }

    pub fn record(&self, subject: Subject<'_>) {
        self.slot(subject).fetch_max(self.next(), SeqCst);
    }

    /// Records that invalidations were lost.
    pub fn record_everything(&self) {
        self.everything.fetch_max(self.next(), SeqCst);
    }

    /// Whether no change of the subject was recorded after the stamp was taken.
    pub fn is_unchanged(&self, subject: Subject<'_>, since: Stamp) -> bool {
        self.slot(subject).load(SeqCst).max(self.everything.load(SeqCst)) <= since.0
    }

    /// Whether no invalidation was lost after the stamp was taken.
    pub fn has_lost_nothing(&self, since: Stamp) -> bool {
        self.everything.load(SeqCst) <= since.0
    }

    /// Returns a number above 0 that was never returned before.
    pub fn next(&self) -> u64 {
        self.last.fetch_add(1, SeqCst) + 1
    }

    fn slot(&self, subject: Subject<'_>) -> &AtomicU64 {
        &self.slots[self.hasher.hash_one(subject) as usize % SLOTS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_29_no_number_of_other_changes_hides_a_change() {
        let (order, file) = (ChangeOrder::default(), Subject::Inode(Ino(1)));
        let before = order.stamp();
        assert!(order.is_unchanged(file, before));
        order.record(file);
        (2..2 * SLOTS as u64).for_each(|ino| order.record(Subject::Inode(Ino(ino))));
        let after = order.stamp();
        assert!(!order.is_unchanged(file, before) && order.is_unchanged(file, after));
        order.record_everything();
        assert!(!order.is_unchanged(file, after));
    }
}
