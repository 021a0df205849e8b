//! The job that copies the tree as it was at a snapshot's index, and what later entries keep for it (decision 0126).
//!
//! An entry keeps the old value of each inode, entry, extent and attribute that it is the first to change. A slice that would be dropped
//! gets a reference from the snapshot's holder instead, so it is still live when the job reaches the extent that showed it.

use super::Apply;
use crate::change::Touched;
use crate::inode::{Body, Inode};
use crate::key::{self, Key};
use crate::kv::{Space, StorageError};
use crate::parts::JUNCTIONS;
use crate::row::{Dentry, Extent, decode, encode, extent_key};
use crate::slice_index::{self, ExtentKey};
use crate::snapshot_parts::{PATH_MISSING, awaits_zones};
use crate::snapshots::{TASKS, Task, first_past, kept_key, linked_key, past, prefix, task_key};
use crate::txn::SharedRead;
use crate::xattrs::XattrRow;
use farshore_types::name::names_of;
use farshore_types::snapshot::{SNAPSHOTS_SINCE, SnapshotState, TreeSnapshot};
use farshore_types::{ExtentOrder, ExtentView, Ino, InodeFlags, JobId, LogIndex, NodeKind, Slice, SliceId, Xattr};

/// The job waits unless so many inode numbers are left, which is more than one entry uses.
const SPARE_INOS: u32 = 1 << 20;
/// So many bytes of a deleted row count as one unit of an entry's work, because they go into its before-image.
const BYTES_PER_WORK: usize = 256;

/// The key right after this one.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0u8][..]].concat()
}

/// As much of an extent as a copy needs.
fn view_of(order: ExtentOrder, extent: &Extent) -> ExtentView {
    let (id, offset) = match (&extent.slice, extent.reference) {
        (Some(slice), _) => (slice.id, 0),
        (None, Some(reference)) => (reference.slice, reference.offset),
        (None, None) => (SliceId::HOLE, 0),
    };
    let slice = Slice { id, size: extent.length, checksums: Vec::new() };
    ExtentView { offset, ..ExtentView::new(order, extent.ranges(), slice, None) }
}

impl Apply<'_> {
    /// The index and the holder of the snapshot for which this entry keeps what it changes.
    fn keeping(&self) -> Result<Option<(LogIndex, Ino)>, StorageError> {
        let taking = if self.header.version >= SNAPSHOTS_SINCE { self.taking()? } else { None };
        Ok(taking.filter(|taking| taking.index < self.index).and_then(|taking| Some((taking.index, taking.holder?))))
    }

    /// Keeps the old values of the rows that this entry has changed, unless an earlier entry has.
    pub(super) fn keep_rows_for_snapshot(&mut self) -> Result<(), StorageError> {
        if self.keeping()?.is_none() {
            return Ok(());
        }
        let mut kept = Vec::new();
        for (position, key, before) in self.txn.changed_rows() {
            let is_needed = match key.first() {
                // No old entry leads to a new inode.
                Some(&key::INODE_TAG) => before.is_some(),
                Some(&(key::ENTRY_TAG | key::EXTENT_TAG | key::XATTR_TAG)) => true,
                Some(&key::PART_TAG) => key.get(1) == Some(&JUNCTIONS),
                _ => false,
            };
            if is_needed && !self.snapshot_rows.contains(&position) && self.txn.bytes(&kept_key(key))?.is_none() {
                kept.push((kept_key(key), encode(&before.unwrap_or_default().to_vec())));
            }
        }
        kept.into_iter().try_for_each(|(key, value)| self.txn.put_new(&key, value))
    }

    /// Gives the holder a reference to a slice that is about to lose its last extent, if the snapshot may show the slice. Each has a
    /// chunk of its own, beyond the holder's length of 0.
    pub(super) fn hold_for_snapshot(&mut self, id: SliceId, size: u32, added: LogIndex) -> Result<(), StorageError> {
        let Some((_, holder)) = self.keeping()?.filter(|(index, _)| added <= *index) else { return Ok(()) };
        if slice_index::location(&self.txn, id)?.is_none_or(|location| location.sharing.references > 0) {
            return Ok(());
        }
        let all = key::extents(holder);
        let last = self.txn.last(&all, &all.end())?.map(|(key, _)| extent_key(key)).transpose()?;
        let ranges = Extent::new(0, size, None).ranges();
        let view = ExtentView::new(ExtentOrder::INLINE, ranges, Slice { id, size, checksums: Vec::new() }, None);
        self.copy_extents(holder, last.map_or(0, |(chunk, _)| chunk + 1), &[view])
    }

    /// Goes on with the job [`JobId::TakeSnapshot`].
    pub(super) fn take_snapshot(&mut self) -> Result<(), StorageError> {
        let Some(mut snapshot) = self.last_snapshot()?.filter(|last| last.state == SnapshotState::Taking) else {
            return self.sweep_snapshot_rows();
        };
        if self.first_id(self.header.next_ino, SPARE_INOS, SPARE_INOS).is_err() {
            return Ok(());
        }
        let (index, first_row, tasks) = (snapshot.index, self.txn.written_count(), prefix(TASKS));
        while self.budget > 0 {
            let first = self.txn.rows(&tasks, &tasks.end())?.next().transpose()?;
            let Some(task) = first.map(|(key, value)| decode::<Task>(key, value)).transpose()? else {
                if awaits_zones(&self.txn, self.header.zone())? {
                    break;
                }
                return self.publish_snapshot(snapshot);
            };
            self.txn.delete(&task_key(task.copy))?;
            let source = self.past_inode(task.source)?;
            // A client may have looked into the unfinished tree.
            let copy = Inode { version: self.index, ..self.named_inode(task.copy)? };
            self.put_inode(task.copy, &copy)?;
            self.touch(Touched::Inode(task.copy));
            self.work_on(&mut snapshot, task, &source)?;
            self.spend(1);
        }
        self.snapshot_rows = first_row..self.txn.written_count();
        self.txn.put(&crate::snapshots::record_key(index), encode(&snapshot))
    }

    fn past_inode(&self, ino: Ino) -> Result<Inode, StorageError> {
        let key = key::inode(ino);
        let bytes = past(&self.txn, &key)?;
        decode(&key, &bytes.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "a snapshot lacks an inode"))?)
    }

    /// Copies a task's entries or extents until the budget is spent, and stores the task if some remain.
    fn work_on(&mut self, snapshot: &mut TreeSnapshot, mut task: Task, source: &Inode) -> Result<(), StorageError> {
        if source.is_directory() {
            // Above the snapshot's directory, only the way to it is copied. So the permissions along that way still hold.
            let only = names_of(snapshot.path.as_bytes()).nth(task.depth as usize).map(<[u8]>::to_vec);
            if let Some(name) = only {
                let key = key::entry(task.source, &name);
                let entry = past(&self.txn, &key)?.map(|value| decode(&key, &value)).transpose()?;
                return match entry {
                    Some(dentry @ Dentry { kind: NodeKind::Directory, .. }) => self.freeze_entry(snapshot, &task, &name, dentry),
                    _ => self.txn.put(PATH_MISSING, encode(&())),
                };
            }
        }
        let all = if source.is_directory() { key::entries(task.source) } else { key::extents(task.source) };
        while let Some((key, value)) = first_past(&self.txn, &task.from, &all.end())? {
            if self.budget == 0 {
                return self.txn.put(&task_key(task.copy), encode(&task));
            }
            self.spend(1);
            task.from = after(&key);
            let Some(value) = value else { continue };
            if source.is_directory() {
                self.freeze_entry(snapshot, &task, &key[all.len()..], decode(&key, &value)?)?;
                continue;
            }
            let ((chunk, order), extent) = (extent_key(&key)?, decode::<Extent>(&key, &value)?);
            if !source.has_cut_off(ExtentKey { chunk, order }, &extent) {
                self.copy_extents(task.copy, chunk, &[view_of(order, &extent)])?;
            }
        }
        Ok(())
    }

    /// Copies an entry of a task's directory with its inode. A subdirectory becomes a task, so the recursion is one level deep.
    fn freeze_entry(&mut self, snapshot: &mut TreeSnapshot, of: &Task, name: &[u8], dentry: Dentry) -> Result<(), StorageError> {
        let (source, parent) = (self.past_inode(dentry.ino)?, of.copy);
        if source.is_junction() {
            return self.note_crossing(dentry.ino, of.depth.saturating_add(1), parent, name);
        }
        let is_linked = !source.is_directory() && source.nlink > 1;
        if is_linked && let Some(ino) = self.txn.row::<Ino>(&linked_key(dentry.ino))? {
            let mut copy = self.named_inode(ino)?;
            if copy.nlink == 1 {
                self.count_link(ino, copy.parent, true)?;
            }
            self.count_link(ino, parent, true)?;
            (copy.nlink, copy.version) = (copy.nlink + 1, self.index);
            self.txn.put(&key::inode(ino), encode(&copy))?;
            self.affect(copy.scope(ino));
            self.touch(Touched::Inode(ino));
            return self.put_entry(parent, name, Dentry { ino, ..dentry });
        }
        let ino = self.put_frozen(snapshot, (dentry.ino, &source), parent)?;
        self.put_entry(parent, name, Dentry { ino, ..dentry })?;
        if is_linked {
            self.txn.put_new(&linked_key(dentry.ino), encode(&ino))?;
        }
        let task = |from: Key| Task { source: dentry.ino, copy: ino, depth: of.depth.saturating_add(1), from: from.to_vec() };
        if let Body::File { inline: Some(inline), .. } = &source.body {
            let extent = Extent::new(0, inline.length, Some(inline.slice.clone()));
            self.copy_extents(ino, 0, &[view_of(ExtentOrder::INLINE, &extent)])?;
        }
        match source.kind() {
            NodeKind::File => self.work_on(snapshot, task(key::extents(dentry.ino)), &source),
            NodeKind::Directory => {
                let mut dir = self.named_inode(parent)?;
                dir.nlink += 1;
                self.txn.put(&key::inode(parent), encode(&dir))?;
                self.txn.put_new(&task_key(ino), encode(&task(key::entries(dentry.ino))))
            }
            _ => Ok(()),
        }
    }

    /// Stores and counts the copy of an inode, with its extended attributes.
    pub(super) fn put_frozen(
        &mut self,
        snapshot: &mut TreeSnapshot,
        (of, source): (Ino, &Inode),
        parent: Ino,
    ) -> Result<Ino, StorageError> {
        let (ino, mut copy) = (self.next_snapshot_ino(), self.frozen_inode(source, parent));
        if source.flags.has_any(InodeFlags::XATTRS) {
            let xattrs = self.past_xattrs(of)?;
            self.copy_xattrs(ino, &mut copy, xattrs)?;
        }
        self.put_new_inode(ino, &copy)?;
        self.charge(0, 1)?;
        (snapshot.inodes, snapshot.bytes) = (snapshot.inodes + 1, snapshot.bytes.saturating_add(source.size()));
        Ok(ino)
    }

    fn past_xattrs(&mut self, ino: Ino) -> Result<Vec<Xattr>, StorageError> {
        let (all, mut xattrs) = (key::xattrs(ino), Vec::new());
        let mut from = all.to_vec();
        while let Some((key, value)) = first_past(&self.txn, &from, &all.end())? {
            from = after(&key);
            match value {
                Some(value) => xattrs.push(Xattr { name: key[all.len()..].to_vec(), value: decode::<XattrRow>(&key, &value)?.0 }),
                None => self.spend(1),
            }
        }
        Ok(xattrs)
    }

    /// Deletes the kept rows and the job's own until the budget is spent, and the job with the last of them.
    fn sweep_snapshot_rows(&mut self) -> Result<(), StorageError> {
        for all in [Key::tag(key::KEPT_TAG), Key::tag(key::SNAPSHOT_WORK_TAG)] {
            let (mut keys, mut left) = (Vec::new(), self.budget);
            for row in self.txn.rows(&all, &all.end())? {
                if left == 0 {
                    break;
                }
                let (key, value) = row?;
                left = left.saturating_sub(1 + value.len() / BYTES_PER_WORK);
                keys.push(key.to_vec());
            }
            self.budget = left;
            keys.iter().try_for_each(|key| self.txn.delete(key))?;
            if left == 0 {
                return Ok(());
            }
        }
        self.txn.delete(&key::job(JobId::TakeSnapshot))
    }
}
