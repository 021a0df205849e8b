//! What a change may take of the quotas, so that a journal keeps back only what it has reserved (decision 0124).

use super::WriteBackState;
use farshore_types::quota::{Amount, QuotaTarget, space_of};
use farshore_types::{Change, Ino, NewSlice, Op, SET_GID};

/// A journal that has less room left ends, so that the next one reserves anew.
const ROOM_LOW: Amount = Amount { bytes: 256 << 10, inodes: 1 };

impl WriteBackState {
    /// Takes the reservation in an answer to `Open`. Only the first one counts, since a later one lacks the changes that are kept back.
    pub fn reserved(&mut self, room: Amount) {
        self.room.get_or_insert(room);
    }

    /// Whether the journal has the lease on a file, and room for it to grow to this length.
    pub fn has_reserved(&self, ino: Ino, length: u64) -> bool {
        let Some(node) = self.tree.get(ino).filter(|_| self.is_held(ino)) else { return false };
        let growth = space_of(length).saturating_sub(space_of(node.attr.size));
        self.room.is_none_or(|room| room.bytes >= growth.saturating_mul(u64::from(node.attr.nlink.max(1))))
    }

    /// Whether an operation writes more than is left of the reservation. The journal must then end, because the write may need its room.
    pub fn is_outgrown_by(&self, op: &Op) -> bool {
        let (Op::CommitSlices { slices, .. } | Op::AppendSlices { slices, .. }) = op else { return false };
        let written: u64 = slices.iter().map(|slice| u64::from(slice.size)).sum();
        self.room.is_some_and(|room| room != Amount::ZERO && room.bytes < space_of(written))
    }

    /// Whether the journal is ending, and gives room back when it is closed.
    pub fn is_returning_room(&self) -> bool {
        self.is_ending && self.room.is_some_and(|room| room != Amount::ZERO)
    }

    pub(super) fn fits(&self, change: &Change) -> bool {
        self.room.is_none_or(|room| room.covers(self.cost(change)) && self.knows_owners(change))
    }

    /// The reservation holds for the quota of a user or a group only once the cluster has granted a lease on one of their inodes.
    fn knows_owners(&self, change: &Change) -> bool {
        let (uid, gid) = match change {
            Change::Make { parent, uid, gid, .. } => {
                let inherits = self.tree.get(*parent).is_some_and(|node| node.attr.mode & SET_GID != 0);
                (Some(*uid), Some(*gid).filter(|_| !inherits))
            }
            Change::SetAttr { uid, gid, .. } => (*uid, *gid),
            _ => (None, None),
        };
        uid.map(QuotaTarget::User).into_iter().chain(gid.map(QuotaTarget::Group)).all(|owner| self.owners.contains(&owner))
    }

    /// Whether the cluster had no room to reserve.
    pub(crate) fn has_no_room(&self) -> bool {
        self.room == Some(Amount::ZERO)
    }

    /// Takes a change off the room, before the tree has it. Returns whether the journal should end.
    pub(super) fn use_room(&mut self, change: &Change) -> bool {
        self.room = self.room.map(|room| room.minus(self.cost(change)));
        self.room.is_some_and(|room| !room.covers(ROOM_LOW))
    }

    /// The most by which the change makes the usage of any quota grow.
    fn cost(&self, change: &Change) -> Amount {
        let whole = |ino: Ino| Amount::of_inode(self.tree.get(ino).map_or(0, |node| node.attr.size));
        match change {
            Change::Make { .. } => Amount::of_inode(0),
            Change::Link { ino, .. } => whole(*ino),
            Change::SetAttr { ino, uid, gid, .. } if uid.is_some() || gid.is_some() => whole(*ino),
            Change::Rename { parent, name, new_parent, .. } if parent != new_parent => {
                self.lookup(*parent, name).map_or(Amount::ZERO, whole)
            }
            Change::Write { ino, slices, .. } => {
                let (size, names) = self.tree.get(*ino).map_or((0, 1), |node| (node.attr.size, node.attr.nlink.max(1)));
                let growth = space_of(slices.iter().map(NewSlice::file_end).fold(size, u64::max)) - space_of(size);
                Amount { bytes: growth.saturating_mul(u64::from(names)), inodes: 0 }
            }
            Change::Unlink { .. } | Change::Rmdir { .. } | Change::SetAttr { .. } | Change::Rename { .. } => Amount::ZERO,
        }
    }
}
