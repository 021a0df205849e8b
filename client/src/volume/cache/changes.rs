//! The order in which the cache learns of changes, and this client's own changes whose answers do not say what they changed.
//!
//! Every query to the cluster records the current [`ChangeSeq`]. The answer is valid for everything that has not changed since.

use farshore_types::zone::ZoneId;
use farshore_types::{Ino, LogIndex};
use std::collections::{BTreeMap, HashMap, VecDeque};

/// Most invalidations that are remembered. They decide about answers for inodes that were not cached when the query was sent.
pub(super) const INVALIDATIONS_MAX: usize = 1024;
/// Most own changes that are remembered.
const OWN_MAX: usize = 8192;

/// A sequence number in the order in which the cache learns of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangeSeq(u64);

#[derive(Debug, Default)]
pub(super) struct Changes {
    last: ChangeSeq,
    /// The last changes by other clients, the newest at the end.
    invalidated: VecDeque<(ChangeSeq, Ino)>,
    /// `invalidated` has all changes by other clients after this sequence number.
    complete_since: ChangeSeq,
    /// Number of this client's operations without an answer that change inodes which no answer names, such as the target of a
    /// rename. An operation whose outcome is unknown counts for ever, since it may take effect at any time.
    own_under_way: usize,
    /// The highest index at which such an operation has ended in each zone.
    own_ended: BTreeMap<ZoneId, LogIndex>,
}

impl Changes {
    pub fn seq(&self) -> ChangeSeq {
        self.last
    }

    /// Returns the sequence number for a new change.
    pub fn next(&mut self) -> ChangeSeq {
        self.last.0 += 1;
        self.last
    }

    pub fn invalidated(&mut self, ino: Ino) -> ChangeSeq {
        let at = self.next();
        self.invalidated.push_back((at, ino));
        if self.invalidated.len() > INVALIDATIONS_MAX
            && let Some((dropped, _)) = self.invalidated.pop_front()
        {
            self.complete_since = dropped;
        }
        at
    }

    /// Records that invalidations may have been lost.
    pub fn reset(&mut self) -> ChangeSeq {
        self.invalidated.clear();
        self.complete_since = self.next();
        self.last
    }

    /// Whether it is certain that no other client has changed the inode after `since`.
    pub fn is_untouched_since(&self, ino: Ino, since: ChangeSeq) -> bool {
        let mut later = self.invalidated.iter().rev().take_while(|(at, _)| *at > since);
        since >= self.complete_since && !later.any(|(_, touched)| *touched == ino)
    }

    pub fn begin_own(&mut self) {
        self.own_under_way += 1;
    }

    /// Records that an operation was done or refused, at this index at most.
    pub fn end_own(&mut self, zone: ZoneId, index: LogIndex) {
        self.own_under_way -= 1;
        let ended = self.own_ended.entry(zone).or_default();
        *ended = index.max(*ended);
    }

    /// Whether the state at this index certainly includes all operations of this client. One log entry may have both an
    /// operation and the answered change, in any order, so the index must be higher than those of the operations.
    pub fn includes_own_operations(&self, zone: ZoneId, index: LogIndex) -> bool {
        self.own_under_way == 0 && index > self.own_ended.get(&zone).copied().unwrap_or_default()
    }
}

/// An inode or a name that this client changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ChangeTarget {
    Inode(Ino),
    Name(Ino, Vec<u8>),
}

/// This client's last changes whose answers say what they changed. They decide about answers to earlier queries, for inodes and names
/// of which nothing was cached then.
#[derive(Debug, Default)]
pub(super) struct OwnChanges {
    last: HashMap<ChangeTarget, ChangeSeq>,
    /// `last` has all changes after this sequence number.
    complete_since: ChangeSeq,
}

impl OwnChanges {
    pub fn changed(&mut self, what: ChangeTarget, at: ChangeSeq) {
        if self.last.len() >= OWN_MAX {
            self.last.clear();
            self.complete_since = at;
        }
        self.last.insert(what, at);
    }

    /// Whether this client has certainly not changed `what` after `since`.
    pub fn is_unchanged_since(&self, what: &ChangeTarget, since: ChangeSeq) -> bool {
        since >= self.complete_since && self.last.get(what).is_none_or(|at| *at <= since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_own_changes_are_bounded_and_what_was_forgotten_counts_as_changed() {
        let (mut changes, mut own) = (Changes::default(), OwnChanges::default());
        let before = changes.seq();
        own.changed(ChangeTarget::Inode(Ino(1)), changes.next());
        let between = changes.seq();
        assert!(
            !own.is_unchanged_since(&ChangeTarget::Inode(Ino(1)), before)
                && own.is_unchanged_since(&ChangeTarget::Inode(Ino(1)), between)
        );
        assert!(own.is_unchanged_since(&ChangeTarget::Name(Ino(1), b"a".to_vec()), before));
        for ino in 0..OWN_MAX as u64 {
            own.changed(ChangeTarget::Inode(Ino(100 + ino)), changes.next());
        }
        assert!(own.last.len() <= OWN_MAX && !own.is_unchanged_since(&ChangeTarget::Inode(Ino(1)), between));
        assert!(own.is_unchanged_since(&ChangeTarget::Inode(Ino(1)), changes.seq()));
    }
}
