//! The life of a snapshot: its beginning, its publication, its schedule and its deletion (decision 0126).
//!
//! A tree has a name in the snapshots' directory at all times, which begins with a dot while a job works on it. So paths, recounts and
//! lists of absent files need no special case.

use super::{Apply, Fail};
use crate::change::Touched;
use crate::inode::{Body, Inode};
use crate::journals::{JournalRecord, records};
use crate::key;
use crate::kv::{Space, StorageError};
use crate::reserved;
use crate::row::{Dentry, decode, encode};
use crate::snapshots::{
    RECORDS, SCHEDULES, Taking, Task, all, is_busy, prefix, record_key, schedule_key, surplus, task_key, withheld_key,
};
use crate::txn::SharedRead;
use farshore_types::name::names_of;
use farshore_types::snapshot::{
    MAX_SCHEDULES, MAX_SNAPSHOT_PATH, MAX_SNAPSHOTS, MIN_PERIOD_SECONDS, SCHEDULES_EXPIRE_SINCE, SnapshotChange, SnapshotRule,
    SnapshotSchedule, SnapshotState, TreeSnapshot, is_valid_name, timed_name,
};
use farshore_types::zone::SnapshotOrder;
use farshore_types::{ErrorKind, Ino, InodeFlags, JobId, LogIndex, NodeKind, WITHHELD_SINCE, Withheld};

/// Everybody may list the snapshots. Each tree has the permissions of its source.
const DIRECTORY_MODE: u16 = 0o555;
/// Most clients that a snapshot names, and most bytes of a host's name and of a mount point.
pub(super) const WITHHELD_MAX: usize = 8;
const WITHHELD_TEXT: usize = 128;

/// The name that a snapshot's tree has now.
fn entry_name(snapshot: &TreeSnapshot) -> Vec<u8> {
    match snapshot.state {
        SnapshotState::Taking => format!(".taking-{}", snapshot.index.0).into_bytes(),
        SnapshotState::Ready => snapshot.name.clone().into_bytes(),
        SnapshotState::Deleting => format!(".deleting-{}", snapshot.index.0).into_bytes(),
    }
}

fn holder_name(index: LogIndex) -> Vec<u8> {
    format!(".held-{}", index.0).into_bytes()
}

impl Apply<'_> {
    pub(super) fn change_snapshots(&mut self, change: &SnapshotChange) -> Result<(), Fail> {
        match change {
            SnapshotChange::Create { name, .. } | SnapshotChange::Unschedule { name } | SnapshotChange::Run { name }
                if !is_valid_name(name) =>
            {
                Err(ErrorKind::InvalidArgument.into())
            }
            SnapshotChange::Create { name, path, nonce } => self.begin_snapshot(name, path, *nonce, None),
            SnapshotChange::Delete { index } => Ok(self.begin_deleting_snapshot(*index)?),
            SnapshotChange::Schedule(rule) => self.set_schedule(rule),
            SnapshotChange::Unschedule { name } => Ok(self.txn.delete(&schedule_key(name))?),
            SnapshotChange::Run { name } => self.run_schedule(name),
        }
    }

    /// Refuses a path that does not lead to a directory by entries alone. Only the copy can follow it beyond a junction.
    fn check_snapshot_path(&self, path: &str) -> Result<(), Fail> {
        if path.len() > MAX_SNAPSHOT_PATH {
            return Err(ErrorKind::NameTooLong.into());
        }
        let mut at = Ino::ROOT;
        self.inode(at)?;
        for name in names_of(path.as_bytes()) {
            super::op::check_name(name)?;
            if self.is_local(at)? {
                let dentry = self.dentry(at, name)?.ok_or(ErrorKind::NotFound)?;
                at = (dentry.kind == NodeKind::Directory).then_some(dentry.ino).ok_or(ErrorKind::NotDirectory)?;
            }
        }
        Ok(())
    }

    fn set_schedule(&mut self, rule: &SnapshotRule) -> Result<(), Fail> {
        let keeps_some = (1..MAX_SNAPSHOTS).contains(&(rule.keep as usize));
        if !is_valid_name(&rule.name) || rule.every_seconds < MIN_PERIOD_SECONDS || !keeps_some {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.check_snapshot_path(&rule.path)?;
        let key = schedule_key(&rule.name);
        let known: Option<SnapshotSchedule> = self.txn.row(&key)?;
        if known.is_none() && all::<SnapshotSchedule>(&self.txn, SCHEDULES)?.len() >= MAX_SCHEDULES {
            return Err(ErrorKind::TooManyLinks.into());
        }
        let last = known.filter(|known| known.failure.is_none()).and_then(|known| known.last);
        Ok(self.txn.put(&key, encode(&SnapshotSchedule { rule: rule.clone(), last, failure: None }))?)
    }

    /// A run that fails counts for its period, or the leader would propose it in every round.
    fn run_schedule(&mut self, name: &str) -> Result<(), Fail> {
        let (key, now) = (schedule_key(name), self.header.time);
        let known: Option<SnapshotSchedule> = self.txn.row(&key)?;
        let Some(SnapshotSchedule { rule, .. }) = known.filter(|known| known.is_due(now)) else { return Ok(()) };
        let failure = super::outcome(self.begin_snapshot(&timed_name(name, now), &rule.path, 0, Some(name)))?.err();
        if failure == Some(ErrorKind::Busy) {
            return Err(ErrorKind::Busy.into());
        }
        Ok(self.txn.put(&key, encode(&SnapshotSchedule { rule, last: Some(now), failure }))?)
    }

    fn begin_snapshot(&mut self, name: &str, path: &str, nonce: u32, schedule: Option<&str>) -> Result<(), Fail> {
        let known: Vec<TreeSnapshot> = all(&self.txn, RECORDS)?;
        if let Some(same) = known.iter().find(|known| known.name == name && known.state != SnapshotState::Deleting) {
            let is_repeated = schedule.is_none() && same.schedule.is_none() && same.nonce == nonce && same.path == path;
            return if is_repeated { Ok(()) } else { Err(ErrorKind::Exists.into()) };
        }
        self.check_snapshot_path(path)?;
        if known.len() >= MAX_SNAPSHOTS {
            return Err(ErrorKind::TooManyLinks.into());
        }
        if is_busy(&self.txn)? {
            return Err(ErrorKind::Busy.into());
        }
        self.first_id(self.header.next_ino, 3, 3)?;
        let (index, root) = (self.index, self.named_inode(Ino::ROOT)?);
        let directory = self.snapshots_directory(&root)?;
        let mut copy = self.frozen_inode(&root, directory);
        let top = self.next_snapshot_ino();
        let xattrs = crate::xattrs::all(&self.txn, Ino::ROOT, &root)?;
        self.copy_xattrs(top, &mut copy, xattrs)?;
        self.put_new_inode(top, &copy)?;
        self.charge(0, 1)?;
        let (time, state, schedule) = (self.header.time, SnapshotState::Taking, schedule.map(str::to_owned));
        let (name, path) = (name.to_owned(), path.to_owned());
        let snapshot = TreeSnapshot { index, time, name, path, schedule, nonce, state, top, inodes: 1, bytes: 0 };
        self.put_entry(directory, &entry_name(&snapshot), Dentry { ino: top, kind: NodeKind::Directory })?;
        self.put_changed_directory(directory, 1)?;
        let task = Task { source: Ino::ROOT, copy: top, depth: 0, from: key::entries(Ino::ROOT).to_vec() };
        self.txn.put(&task_key(top), encode(&task))?;
        self.begin_keeping(&snapshot)?;
        Ok(self.order_snapshot(SnapshotOrder::Begin(Box::new(snapshot)))?)
    }

    /// Makes this entry the moment of a new snapshot in this zone. The caller has checked that two inode numbers are left.
    pub(super) fn begin_keeping(&mut self, snapshot: &TreeSnapshot) -> Result<(), StorageError> {
        let root = self.named_inode(Ino::ROOT)?;
        let directory = self.snapshots_directory(&root)?;
        let holder = self.put_own_inode(&root, directory, Body::File { size: 0, inline: None }, 0)?;
        self.put_entry(directory, &holder_name(snapshot.index), Dentry { ino: holder, kind: NodeKind::File })?;
        self.txn.put(&record_key(snapshot.index), encode(snapshot))?;
        self.record_withheld(snapshot.index)?;
        self.txn.put(&key::job(JobId::TakeSnapshot), encode(&Taking { index: self.index, holder: Some(holder) }))
    }

    /// Records the clients that keep changes back at the beginning of a snapshot, those with the oldest changes first.
    fn record_withheld(&mut self, index: LogIndex) -> Result<(), StorageError> {
        let mut journals = if self.header.version < WITHHELD_SINCE { Vec::new() } else { records(&self.txn)? };
        journals.sort_by_key(|journal| journal.kept.oldest);
        let cut = |text: &str| text[..text.floor_char_boundary(WITHHELD_TEXT)].to_owned();
        let short = |it: Withheld| Withheld { host: cut(&it.host), mount: cut(&it.mount), ..it };
        let clients: Vec<Withheld> = journals.iter().filter_map(JournalRecord::withheld).take(WITHHELD_MAX).map(short).collect();
        if clients.is_empty() { Ok(()) } else { self.txn.put(&withheld_key(index), encode(&clients)) }
    }

    /// The directory of snapshots. Makes it if it does not exist.
    fn snapshots_directory(&mut self, root: &Inode) -> Result<Ino, StorageError> {
        if let Some(directory) = reserved::SNAPSHOTS.directory(&self.txn)? {
            return Ok(directory);
        }
        let ino = self.put_own_inode(root, Ino::ROOT, Body::Directory { lease: None }, DIRECTORY_MODE)?;
        self.txn.put(reserved::SNAPSHOTS.key, encode(&ino))?;
        // Clients may have cached that the name is missing.
        let name = reserved::SNAPSHOTS.name(&self.txn)?.as_bytes().to_vec();
        self.touch(Touched::Entry { parent: Ino::ROOT, name });
        Ok(ino)
    }

    /// Makes an inode of the user 0 that is a copy of nothing.
    fn put_own_inode(&mut self, root: &Inode, parent: Ino, body: Body, mode: u16) -> Result<Ino, StorageError> {
        let nlink = if matches!(body, Body::Directory { .. }) { 2 } else { 1 };
        let mut inode = Inode { body, mode, nlink, uid: 0, gid: 0, btime: self.birth_time(), ..self.frozen_inode(root, parent) };
        inode.set_times(self.now, self.now, self.now);
        let ino = self.next_snapshot_ino();
        self.put_new_inode(ino, &inode)?;
        self.charge(0, 1)?;
        Ok(ino)
    }

    /// The caller has checked that numbers are left.
    pub(super) fn next_snapshot_ino(&mut self) -> Ino {
        self.header.next_ino += 1;
        Ino(self.header.slot.id(self.header.next_ino - 1))
    }

    /// The read-only copy of an inode. Files and directories are also immutable, by which clients know to keep no change back.
    pub(super) fn frozen_inode(&self, source: &Inode, parent: Ino) -> Inode {
        let mut copy = self.copied_inode(source, parent);
        copy.flags.set(InodeFlags::SNAPSHOT, true);
        copy.flags.set(InodeFlags::IMMUTABLE, matches!(source.kind(), NodeKind::File | NodeKind::Directory));
        copy
    }

    /// Stores a directory whose names have changed, and which has gained so many subdirectories.
    fn put_changed_directory(&mut self, ino: Ino, gained: i32) -> Result<(), StorageError> {
        let mut dir = self.named_inode(ino)?;
        dir.nlink = dir.nlink.saturating_add_signed(gained);
        self.put_modified(ino, dir)
    }

    pub(super) fn taking(&self) -> Result<Option<Taking>, StorageError> {
        self.txn.row(&key::job(JobId::TakeSnapshot))
    }

    /// Only the last snapshot can be unfinished.
    pub(super) fn last_snapshot(&self) -> Result<Option<TreeSnapshot>, StorageError> {
        self.txn.last(&prefix(RECORDS), &prefix(RECORDS).end())?.map(|(key, value)| decode(key, value)).transpose()
    }

    fn snapshot_record(&self, index: LogIndex) -> Result<TreeSnapshot, StorageError> {
        let key = record_key(index);
        self.txn.row(&key)?.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "a job names no snapshot"))
    }

    /// Gives a snapshot its next state and the name of that. If it was being taken, nothing is kept for it from now on.
    fn advance_snapshot(&mut self, mut snapshot: TreeSnapshot, state: SnapshotState) -> Result<(), StorageError> {
        let (index, directory) = (snapshot.index, self.snapshots_directory(&self.named_inode(Ino::ROOT)?)?);
        if let (SnapshotState::Taking, Some(taking @ Taking { holder: Some(holder), .. })) = (snapshot.state, self.taking()?) {
            self.txn.put(&key::job(JobId::TakeSnapshot), encode(&Taking { holder: None, ..taking }))?;
            self.delete_entry(directory, &holder_name(index))?;
            self.drop_name(Dentry { ino: holder, kind: NodeKind::File }, directory)?;
        }
        let former = entry_name(&snapshot);
        snapshot.state = state;
        if self.header.zone().is_first() {
            self.delete_entry(directory, &former)?;
            self.put_entry(directory, &entry_name(&snapshot), Dentry { ino: snapshot.top, kind: NodeKind::Directory })?;
        }
        self.put_changed_directory(directory, 0)?;
        self.txn.put(&record_key(index), encode(&snapshot))
    }

    /// Gives a complete snapshot its name. At version 2, its schedule then deletes the older ones.
    pub(super) fn publish_snapshot(&mut self, snapshot: TreeSnapshot) -> Result<(), StorageError> {
        let name = snapshot.schedule.clone();
        self.order_snapshot(SnapshotOrder::Publish(snapshot.index))?;
        self.advance_snapshot(snapshot, SnapshotState::Ready)?;
        let Some(name) = name.filter(|_| self.header.version < SCHEDULES_EXPIRE_SINCE) else { return Ok(()) };
        let Some(schedule) = self.txn.row::<SnapshotSchedule>(&schedule_key(&name))? else { return Ok(()) };
        let known: Vec<TreeSnapshot> = all(&self.txn, RECORDS)?;
        surplus(&known, &schedule.rule).try_for_each(|old| self.begin_deleting_snapshot(old.index))
    }

    pub(super) fn begin_deleting_snapshot(&mut self, index: LogIndex) -> Result<(), StorageError> {
        let known: Option<TreeSnapshot> = self.txn.row(&record_key(index))?;
        let Some(snapshot) = known.filter(|known| known.state != SnapshotState::Deleting) else { return Ok(()) };
        self.txn.put(&key::job(JobId::DeleteSnapshot(index)), encode(&self.first_top(&snapshot)?))?;
        self.order_snapshot(SnapshotOrder::Delete(index))?;
        self.advance_snapshot(snapshot, SnapshotState::Deleting)
    }

    /// Goes on with the job that removes a snapshot from its leaves up. Its row has the directory that it is in. The inodes become
    /// orphans, so a file that is open stays readable.
    pub(super) fn delete_snapshot(&mut self, index: LogIndex) -> Result<(), StorageError> {
        let job = key::job(JobId::DeleteSnapshot(index));
        let Some(mut at) = self.txn.row::<Ino>(&job)? else { return Ok(()) };
        let snapshot = self.snapshot_record(index)?;
        while self.budget > 0 {
            self.spend(2);
            match self.first_entry(at)? {
                Some((_, dentry)) if dentry.kind == NodeKind::Directory && !self.has_none(&key::entries(dentry.ino))? => {
                    at = dentry.ino;
                }
                Some((name, dentry)) => self.remove_from_snapshot(at, &name, dentry)?,
                None if at == snapshot.top => {
                    if self.header.zone().is_first() {
                        let directory = self.named_inode(at)?.parent;
                        self.remove_from_snapshot(
                            directory,
                            &entry_name(&snapshot),
                            Dentry { ino: at, kind: NodeKind::Directory },
                        )?;
                    }
                    self.txn.delete(&record_key(index))?;
                    self.delete_all(withheld_key(index))?;
                    return self.txn.delete(&job);
                }
                None if self.named_inode(at)?.flags.has_any(InodeFlags::TOP) => {
                    self.remove_copied_top(index, at)?;
                    at = self.first_top(&snapshot)?;
                }
                None => at = self.named_inode(at)?.parent,
            }
        }
        self.txn.put(&job, encode(&at))
    }

    fn remove_from_snapshot(&mut self, parent: Ino, name: &[u8], dentry: Dentry) -> Result<(), StorageError> {
        self.delete_entry(parent, name)?;
        self.drop_copied_name(dentry, parent)?;
        self.put_changed_directory(parent, -i32::from(dentry.kind == NodeKind::Directory))
    }
}
