//! Takes a snapshot across junctions (law 45). [`crate::snapshot_parts`] describes the rows.

use crate::apply::op::check_name;
use crate::apply::snapshots::WITHHELD_MAX;
use crate::apply::{Apply, Fail};
use crate::inode::Inode;
use crate::key;
use crate::kv::{Space, StorageError};
use crate::parts::{JUNCTIONS, part_key};
use crate::row::{Dentry, decode, encode};
use crate::snapshot_parts::{Crossing, PATH_MISSING, UNSWEPT, crossing_key, top_key, tops_key};
use crate::snapshots::{Task, linked_key, past, record_key, schedule_key, task_key, withheld_key};
use crate::txn::SharedRead;
use farshore_types::name::names_of;
use farshore_types::snapshot::{SnapshotSchedule, SnapshotState, TreeSnapshot};
use farshore_types::zone::{Order, SnapshotOrder, SnapshotStep, ZoneId, parent_in};
use farshore_types::{ErrorKind, Ino, InodeFlags, LogIndex, NodeKind};

impl Apply<'_> {
    /// Does nothing unless this is zone 0 of several.
    pub(in crate::apply) fn order_snapshot(&mut self, order: SnapshotOrder) -> Result<(), StorageError> {
        if !self.header.zones.is_some_and(|own| own.zone.is_first()) {
            return Ok(());
        }
        if let SnapshotOrder::Begin(snapshot) = &order {
            self.txn.put(UNSWEPT, encode(&snapshot.index))?;
        }
        self.order(self.further_zones(), Order::Snapshot(order))
    }

    /// A zone that was added after a snapshot's beginning has no record of it.
    pub(in crate::apply) fn follow_snapshot(&mut self, order: &SnapshotOrder) -> Result<(), Fail> {
        match order {
            SnapshotOrder::Begin(snapshot) => {
                names_of(snapshot.path.as_bytes()).try_for_each(check_name)?;
                if self.taking()?.is_some() || self.last_snapshot()?.is_some_and(|last| last.index >= snapshot.index) {
                    return Err(ErrorKind::Changed.into());
                }
                self.inode(Ino::ROOT)?;
                self.first_id(self.header.next_ino, 2, 2)?;
                let (state, top) = (SnapshotState::Taking, parent_in(ZoneId::FIRST));
                Ok(self.begin_keeping(&TreeSnapshot { state, top, inodes: 0, ..(**snapshot).clone() })?)
            }
            SnapshotOrder::Publish(index) => Ok(self.unfinished(*index)?.map_or(Ok(()), |own| self.publish_snapshot(own))?),
            SnapshotOrder::Delete(index) => Ok(self.begin_deleting_snapshot(*index)?),
        }
    }

    fn unfinished(&self, index: LogIndex) -> Result<Option<TreeSnapshot>, StorageError> {
        Ok(self.last_snapshot()?.filter(|last| (last.index, last.state) == (index, SnapshotState::Taking)))
    }

    pub(in crate::apply) fn step_snapshot(&mut self, index: LogIndex, step: &SnapshotStep) -> Result<(), Fail> {
        match (step, self.unfinished(index)?) {
            (SnapshotStep::CopyTops { above, tops }, Some(snapshot)) => self.copy_tops(snapshot, *above, tops),
            (SnapshotStep::Attach(copies), Some(_)) => self.attach_copies(copies),
            (&SnapshotStep::Publish { inodes, bytes, ref withheld }, Some(snapshot)) => {
                if !withheld.is_empty() {
                    self.txn.put(&withheld_key(index), encode(&withheld[..withheld.len().min(WITHHELD_MAX)].to_vec()))?;
                }
                Ok(self.publish_snapshot(TreeSnapshot { inodes, bytes, ..snapshot })?)
            }
            (SnapshotStep::Fail, Some(snapshot)) => {
                if let Some(key) = snapshot.schedule.as_deref().map(schedule_key)
                    && let Some(schedule) = self.txn.row(&key)?
                {
                    self.txn.put(&key, encode(&SnapshotSchedule { failure: Some(ErrorKind::NotFound), ..schedule }))?;
                }
                Ok(self.begin_deleting_snapshot(index)?)
            }
            (SnapshotStep::Swept, None) if self.txn.row(UNSWEPT)? == Some(index) => Ok(self.txn.delete(UNSWEPT)?),
            _ => Err(ErrorKind::Changed.into()),
        }
    }

    /// Leaves the junction `source` to zone 0's leader.
    pub(in crate::apply) fn note_crossing(
        &mut self,
        source: Ino,
        depth: u32,
        parent: Ino,
        name: &[u8],
    ) -> Result<(), StorageError> {
        let key = part_key(JUNCTIONS, source);
        let row = past(&self.txn, &key)?.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "a junction names no zone"))?;
        let crossing = Crossing { source, zone: decode(&key, &row)?, depth, parent, name: name.to_vec() };
        self.txn.put(&crossing_key(source), encode(&crossing))
    }

    /// A top that another zone wrongly expects here lets the snapshot fail, and stops no node.
    fn copy_tops(&mut self, mut snapshot: TreeSnapshot, above: ZoneId, tops: &[(Ino, u32)]) -> Result<(), Fail> {
        self.check_other_zone(above)?;
        self.first_id(self.header.next_ino, tops.len() as u32, u32::MAX)?;
        for &(source, depth) in tops {
            let original =
                past(&self.txn, &key::inode(source))?.map(|row| decode::<Inode>(&key::inode(source), &row)).transpose()?;
            let Some(original) = original.filter(|inode| inode.flags.has_any(InodeFlags::TOP)) else {
                self.txn.put(PATH_MISSING, encode(&()))?;
                continue;
            };
            if self.txn.bytes(&linked_key(source))?.is_none() {
                let copy = self.put_frozen(&mut snapshot, (source, &original), Ino::ROOT)?;
                self.store_top(copy, above, None)?;
                self.txn.put(&linked_key(source), encode(&copy))?;
                self.txn.put(&top_key(snapshot.index, copy), encode(&copy))?;
                self.txn.put(&task_key(copy), encode(&Task { source, copy, depth, from: key::entries(source).to_vec() }))?;
            }
        }
        Ok(self.txn.put(&record_key(snapshot.index), encode(&snapshot))?)
    }

    fn attach_copies(&mut self, copies: &[(Ino, Ino)]) -> Result<(), Fail> {
        for &(source, copy) in copies {
            if let Some(Crossing { zone, parent, name, .. }) = self.txn.row(&crossing_key(source))? {
                self.check_foreign_top(copy, zone)?;
                self.attach_copy((parent, &name), copy)?;
                self.txn.delete(&crossing_key(source))?;
            }
        }
        Ok(())
    }

    /// The first top that a snapshot has in this zone, or else its root.
    pub(in crate::apply) fn first_top(&self, snapshot: &TreeSnapshot) -> Result<Ino, StorageError> {
        let all = tops_key(snapshot.index);
        self.txn.rows(&all, &all.end())?.next().map_or(Ok(snapshot.top), |row| row.and_then(|(key, value)| decode(key, value)))
    }

    /// The top must be empty.
    pub(in crate::apply) fn remove_copied_top(&mut self, snapshot: LogIndex, top: Ino) -> Result<(), StorageError> {
        self.txn.delete(&top_key(snapshot, top))?;
        self.dissolve_top(top, &mut self.named_inode(top)?)?;
        self.drop_name(Dentry { ino: top, kind: NodeKind::Directory }, Ino::ROOT).map(drop)
    }
}
