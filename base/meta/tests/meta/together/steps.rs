//! The random steps. Each draws an operation that fits the model's state, and says what it does to the model.

use super::model::{Counting, HOUR, Node, Owner, UNIT, Unnamed};
use super::{World, XATTR, lookup};
use crate::support::{commit, link, rename, rmdir, set_xattr, share, slice, unlink};
use farshore_meta::kv::Store;
use farshore_meta::{TRASH_PAGE, expired_trash, orphans, snapshot_catalog, trash_page};
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::snapshot::{SnapshotChange, SnapshotState};
use farshore_types::trash::{TrashCursor, name_in_trash};
use farshore_types::*;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// The name of a clone's top in its hidden directory.
const TOP: &str = "clone";
/// No clone begins in a larger model, so that each is complete after one step.
const CLONED_MAX: usize = 32;
const SNAPSHOTS_MAX: usize = 3;
/// More entries than the jobs of so small a volume need.
const JOB_ENTRIES: usize = 4;

/// Choices.
impl World {
    fn owner(&self) -> Owner {
        (10 + self.roll(2) as u32, 20 + self.roll(2) as u32)
    }

    fn name(&self) -> &'static str {
        self.pick(&NAMES).unwrap()
    }

    fn mode(&self) -> RenameMode {
        if self.roll(3) == 0 { RenameMode::NoReplace } else { RenameMode::Replace }
    }

    /// A file or a directory that is not hidden. Some lie in the trash or are orphans, as open ones may.
    fn inode(&self, is_directory: bool) -> Option<Ino> {
        let tree = &self.model.tree;
        let mut all = tree.walk(Ino::ROOT);
        if self.roll(4) == 0 {
            all.extend(self.model.trash.keys().copied().chain(self.model.orphans()));
        }
        all.retain(|ino| tree.0[ino].is_directory == is_directory);
        self.pick(&all)
    }

    fn place(&self) -> (Ino, &'static str) {
        (self.inode(true).unwrap(), self.name())
    }

    /// A place that mostly has an entry.
    fn taken_place(&self) -> (Ino, &'static str) {
        let mut places = vec![self.place()];
        for parent in self.model.tree.walk(Ino::ROOT) {
            let names = &self.model.tree.0[&parent].names;
            places.extend(NAMES.into_iter().filter(|name| names.contains_key(*name)).map(|name| (parent, name)));
        }
        self.pick(&places).unwrap()
    }

    /// A position near the start of one of the first units, or rarely in the second chunk.
    fn position(&self) -> u64 {
        self.roll(20) + if self.roll(16) == 0 { CHUNK_SIZE } else { self.roll(4) * UNIT }
    }
}

/// Operations of a client. A step returns `None` if the model has nothing for it to work on.
impl World {
    pub(super) fn step(&mut self) -> Option<()> {
        match self.roll(50) {
            0..9 => self.make(),
            9..15 => self.write()?,
            15..18 => self.share_range()?,
            18..21 => self.change_file()?,
            21..23 => {
                let (ino, place) = (self.inode(false)?, self.place());
                self.attempt("link", link(ino, place.0, place.1), |model, _, _| model.link(ino, place));
            }
            23..26 => {
                let (old, new, mode) = (self.taken_place(), self.place(), self.mode());
                self.attempt("rename", rename(old.0, old.1, new.0, new.1, mode), |model, _, _| model.rename(old, new, mode));
            }
            26..31 => self.remove(),
            31..33 => self.take_from_trash()?,
            33..35 => self.tend_trash(),
            35..37 => self.purge(),
            37..41 => self.clone_tree()?,
            41..44 => self.change_quota()?,
            44..47 => self.change_snapshots(),
            _ => self.run_jobs(),
        }
        Some(())
    }

    fn make(&mut self) {
        let (place, owner, is_directory) = (self.place(), self.owner(), self.roll(3) == 0);
        let node = if is_directory { NewNode::Directory } else { NewNode::File };
        let op = Op::Make { parent: place.0, name: place.1.into(), node, mode: 0o777, uid: owner.0, gid: owner.1 };
        self.attempt("make", op, |model, _, outcome| {
            model.check_free(place)?;
            let ino = if let Ok(Reply::Attr(attr)) = outcome { attr.ino } else { model.spare_number() };
            model.add(ino, Node { is_directory, owner, ..Node::default() });
            model.put(place, ino);
            Ok(())
        });
    }

    /// Applies an operation that makes a file show a part of a slice: `length` bytes from `offset` on.
    fn show(&mut self, label: &str, op: Op, (ino, at): (Ino, u64), (id, offset, length): (SliceId, u64, u64)) {
        self.attempt(label, op, |model, _, _| {
            let node = model.tree.node(ino);
            node.bytes.extend((0..length).map(|byte| (at + byte, (id, offset + byte))));
            node.length = node.length.max(at + length);
            Ok(())
        });
    }

    fn write(&mut self) -> Option<()> {
        let (ino, at, length, id) = (self.inode(false)?, self.position(), 1 + self.roll(20), self.next_slice);
        self.next_slice.0 += 1;
        let op = commit(ino, vec![slice(id, (at / CHUNK_SIZE) as u32, (at % CHUNK_SIZE) as u32, length as u32)]);
        self.show("write", op, (ino, at), (id, 0, length));
        Some(())
    }

    fn share_range(&mut self) -> Option<()> {
        let (source, ino, at) = (self.inode(false)?, self.inode(false)?, self.position());
        let bytes = &self.model.tree.0[&source].bytes;
        let from = self.pick(&bytes.keys().copied().collect::<Vec<u64>>())?;
        let (id, offset) = bytes[&from];
        let length = (0..20_u64).take_while(|byte| bytes.get(&(from + byte)) == Some(&(id, offset + byte))).count() as u64;
        let range = ChunkRange { position: (at % CHUNK_SIZE) as u32, length: length as u32 };
        let shared = SharedRange { chunk: (at / CHUNK_SIZE) as u32, range, slice: id, offset: offset as u32 };
        self.show("share", share(source, ino, vec![shared]), (ino, at), (id, offset, length));
        Some(())
    }

    fn change_file(&mut self) -> Option<()> {
        let (ino, size, owner, value) = (self.inode(false)?, self.position(), self.owner(), vec![self.roll(256) as u8]);
        let chown = Op::SetAttr { ino, mode: None, uid: Some(owner.0), gid: Some(owner.1), atime: None, mtime: None };
        match self.roll(3) {
            0 => self.attempt("truncate", Op::Truncate { ino, size }, |model, _, _| {
                let node = model.tree.node(ino);
                node.bytes.retain(|at, _| *at < size);
                node.length = size;
                Ok(())
            }),
            1 => self.attempt("chown", chown, |model, _, _| {
                model.tree.node(ino).owner = owner;
                Ok(())
            }),
            _ => self.attempt("xattr", set_xattr(ino, XATTR, &value), |model, _, _| {
                model.tree.node(ino).xattr = Some(value.clone());
                Ok(())
            }),
        };
        Some(())
    }

    fn remove(&mut self) {
        let place = self.taken_place();
        let is_directory = self.model.named(place).ok().flatten().is_some_and(|ino| self.model.tree.0[&ino].is_directory);
        let op = if is_directory { rmdir(place.0, place.1) } else { unlink(place.0, place.1) };
        self.attempt("remove", op, |model, _, _| model.remove(place, is_directory));
    }

    /// Restores an inode of the trash, or removes it for good.
    fn take_from_trash(&mut self) -> Option<()> {
        let page = trash_page(&*self.h.store.read().unwrap(), TrashCursor::default(), TRASH_PAGE).unwrap();
        let (entry, mode) = (self.pick(&page.entries)?, self.mode());
        let (ino, parent, name) = (entry.ino, entry.bin, name_in_trash(entry.parent, entry.ino, &entry.name));
        if self.roll(4) > 0 {
            let op = Op::Rename { parent, name, new_parent: entry.parent, new_name: entry.name, mode };
            self.attempt("restore", op, |model, _, _| model.restore(ino, mode));
        } else {
            let op = if entry.kind == NodeKind::Directory { Op::Rmdir { parent, name } } else { Op::Unlink { parent, name } };
            self.attempt("remove for good", op, |model, _, _| model.trash.remove(&ino).map(drop).ok_or(ErrorKind::NotFound));
        }
        Some(())
    }

    /// Begins a clone, or ends the one that waits for its name. So other steps come between the two.
    fn clone_tree(&mut self) -> Option<()> {
        let Some(Unnamed { holder, parent, .. }) = self.model.unnamed else { return self.begin_clone() };
        let name = self.name();
        let finish = Op::CloneTree(CloneAction::Finish { clone: holder, parent, name: name.into() });
        if !self.attempt("finish clone", finish, |model, _, _| model.finish_clone(name)) && self.roll(2) == 0 {
            self.cancel_clone(holder);
        }
        Some(())
    }

    fn cancel_clone(&mut self, clone: Ino) {
        self.attempt("cancel clone", Op::CloneTree(CloneAction::Cancel { clone }), |model, _, _| {
            model.unnamed = None;
            Ok(())
        });
    }

    /// Copies a file, a tree or a whole snapshot.
    fn begin_clone(&mut self) -> Option<()> {
        if self.model.tree.0.len() > CLONED_MAX {
            return None;
        }
        let listed = snapshot_catalog(&*self.h.store.read().unwrap()).unwrap().snapshots;
        let ready = listed.iter().position(|snapshot| snapshot.state == SnapshotState::Ready).filter(|_| self.roll(3) == 0);
        let (label, from, source, stored) = match ready {
            Some(at) => ("copy snapshot", self.model.snapshots[at].tree.clone(), Ino::ROOT, listed[at].top),
            None => {
                let source = self.pick(&self.model.tree.walk(Ino::ROOT))?;
                ("copy tree", self.model.tree.clone(), source, source)
            }
        };
        // The user 0 keeps the owners.
        let (parent, owner) = (self.inode(true)?, (self.roll(2) == 0).then(|| self.owner()));
        let (uid, gid) = owner.unwrap_or_default();
        let cloner = Cloner { uid, gid, preserve: owner.is_none(), ..Cloner::default() };
        let begin = Op::CloneTree(CloneAction::Begin { source: stored, parent, cloner });
        let has_begun = self.attempt("begin clone", begin, |model, h, outcome| {
            model.named((parent, TOP))?;
            let holder = if let Ok(Reply::Cloning(progress)) = outcome { progress.clone } else { model.spare_number() };
            model.add(holder, Node { is_directory: true, owner: (uid, gid), ..Node::default() });
            let top = lookup(h, holder, TOP).unwrap_or(model.spare_number());
            model.add_copy(top, &from.0[&source], owner);
            model.put((holder, TOP), top);
            model.holders.insert(holder);
            model.unnamed = Some(Unnamed { holder, parent, since: model.now });
            Ok(())
        });
        let clone = self.model.unnamed.filter(|_| has_begun)?.holder;
        let top = self.model.tree.0[&clone].names[TOP];
        let is_copied = self.attempt(label, Op::CloneTree(CloneAction::Step { clone }), |model, h, outcome| {
            assert!(!matches!(outcome, Ok(Reply::Cloning(progress)) if !progress.is_complete), "one step copies a small tree");
            model.copy_below((&from, source), top, owner, |parent, name| lookup(h, parent, name));
            Ok(())
        });
        if !is_copied {
            self.cancel_clone(clone);
        }
        Some(())
    }
}

/// Entries of the operator and of the leader.
impl World {
    pub(super) fn set_trash_days(&mut self, days: u32) {
        self.control(Control::TrashDays(days)).unwrap();
        self.model.trash_days = days;
    }

    fn tend_trash(&mut self) {
        match self.roll(6) {
            0 => {
                self.control(Control::EmptyTrash).unwrap();
                self.model.trash.clear();
            }
            1 => self.set_trash_days(self.roll(3) as u32),
            _ => {
                self.model.now += (1 + self.roll(30)) * HOUR;
                let before = self.model.trash.len();
                self.model.expire();
                let due = expired_trash(&*self.h.store.read().unwrap(), LogTime(self.model.now)).unwrap();
                if let Some(through) = due {
                    self.control(Control::ExpireTrash { through }).unwrap();
                }
                self.reached.extend((self.model.trash.len() < before).then(|| "expiry".to_owned()));
            }
        }
    }

    fn purge(&mut self) {
        let inos = orphans(&*self.h.store.read().unwrap(), None, usize::MAX).unwrap();
        self.control(Control::Purge { inos }).unwrap();
        self.model.purge();
    }

    /// Sets a limit near the present usage, deletes one, or counts again.
    fn change_quota(&mut self) -> Option<()> {
        match self.roll(10) {
            0..5 => {
                let (owner, directory) = (self.owner(), self.inode(true).filter(|ino| *ino != Ino::ROOT));
                let directory = directory.filter(|ino| self.model.tree.nlink(*ino) > 0).map(QuotaTarget::Directory);
                let owners = [QuotaTarget::Volume, QuotaTarget::User(owner.0), QuotaTarget::Group(owner.1)];
                let target = directory.filter(|_| self.roll(2) == 0).or(self.pick(&owners))?;
                let near = |used: u64| if self.roll(3) == 0 { 0 } else { (used + self.roll(8)).saturating_sub(1) };
                let [units, inodes] = self.model.tree.usage(target).map(near);
                self.control(Control::Quota(QuotaChange::Set { target, bytes: Some(units * UNIT), inodes: Some(inodes) }))
                    .unwrap();
                self.model.set_quota(target, [units, inodes]);
            }
            5..9 => {
                let target = self.pick(&self.model.limits.keys().copied().collect::<Vec<_>>())?;
                self.control(Control::Quota(QuotaChange::Delete { target })).unwrap();
                self.model.delete_quota(target);
            }
            _ => {
                self.control(Control::Quota(QuotaChange::Recount)).unwrap();
                if self.model.counting == Counting::On {
                    self.model.counting = Counting::Again;
                }
            }
        }
        Some(())
    }

    /// Begins a snapshot or its deletion. The job runs in a later step.
    fn change_snapshots(&mut self) {
        let count = self.model.snapshots.len();
        if count == SNAPSHOTS_MAX || (count > 0 && self.roll(3) == 0) {
            let at = self.roll(count as u64) as usize;
            let index = self.model.snapshots[at].index;
            self.control(Control::Snapshot(SnapshotChange::Delete { index })).unwrap();
            let state = std::mem::replace(&mut self.model.snapshots[at].state, SnapshotState::Deleting);
            self.reached.insert(format!("delete {state:?}"));
            return;
        }
        let (index, only) = (self.h.header().index.next(), (self.roll(4) == 0).then(|| self.name()));
        let create = SnapshotChange::Create { name: format!("s{index}"), path: format!("/{}", only.unwrap_or("")), nonce: 1 };
        let outcome = self.control(Control::Snapshot(create));
        assert_eq!(outcome.map(drop), self.model.take_snapshot(index, only));
    }

    fn run_jobs(&mut self) {
        let last = self.h.header().index;
        if self.model.snapshots.iter().any(|snapshot| snapshot.state == SnapshotState::Taking && snapshot.index.0 + 5 < last.0) {
            self.reached.insert("late snapshot".to_owned());
        }
        for _ in 0..JOB_ENTRIES {
            let first = farshore_meta::next_job(&*self.h.store.read().unwrap(), None).unwrap();
            let Some(from) = first else { break };
            self.control(Control::RunJobs { from }).unwrap();
        }
        self.model.finish_jobs();
    }
}
