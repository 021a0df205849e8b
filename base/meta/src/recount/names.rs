//! Recounts the names of each inode, and compares them with its link count, its parent, its link rows and the list of orphans.
//!
//! Nearly every inode has one name, in the directory that its row names, and costs one bit here. The other names are remembered one by
//! one. If they exceed their bound, a pass takes only the inodes below some number, and the next pass goes on from there.

use super::places::top;
use super::{Counter, difference};
use crate::inode::Inode;
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::packed::Unpack;
use crate::row::{Dentry, decode, key_id};
use crate::txn::SharedRead;
use farshore_types::{Correction, FaultKind, Ino, NodeKind, counted, name};
use std::collections::BTreeMap;

/// Most pairs of an inode and a directory that a pass remembers besides the usual names. The pairs of its first inode may exceed it.
pub(super) const OTHER_NAMES_MAX: usize = 1 << 21;

/// The directories that name an inode, in order, each with the number of its names there.
type Parents = Vec<(Ino, u32)>;

/// The names of the inodes from `from` (inclusive) to `to` (exclusive; `None`: to the last).
struct Pass {
    from: Ino,
    to: Option<Ino>,
    /// A bit for each inode that has a name in the directory which its row names, by the inode's number divided by 64.
    usual: BTreeMap<u64, u64>,
    /// All further names, by inode and directory.
    others: BTreeMap<(Ino, Ino), u32>,
    others_max: usize,
}

impl Pass {
    fn covers(&self, ino: Ino) -> bool {
        ino >= self.from && self.to.is_none_or(|to| ino < to)
    }

    fn has_usual(&self, ino: Ino) -> bool {
        self.usual.get(&(ino.0 / 64)).is_some_and(|bits| bits & (1 << (ino.0 % 64)) != 0)
    }

    fn add(&mut self, ino: Ino, inode: &Inode, parent: Ino) {
        if inode.parent == parent && !self.has_usual(ino) {
            *self.usual.entry(ino.0 / 64).or_default() |= 1 << (ino.0 % 64);
            return;
        }
        *self.others.entry((ino, parent)).or_default() += 1;
        if self.others.len() > self.others_max
            && let Some(&(last, _)) = self.others.keys().next_back()
            && last > self.from
        {
            drop(self.others.split_off(&(last, Ino(0))));
            self.to = Some(last);
        }
    }

    fn parents(&self, ino: Ino, inode: &Inode) -> Parents {
        let others = self.others.range((ino, Ino(0))..=(ino, Ino(u64::MAX)));
        let mut parents: BTreeMap<Ino, u32> = others.map(|((_, parent), names)| (*parent, *names)).collect();
        if self.has_usual(ino) {
            *parents.entry(inode.parent).or_default() += 1;
        }
        parents.into_iter().collect()
    }
}

/// The directory and the name in the key of an entry.
fn entry_key(key: &[u8]) -> Result<(Ino, &[u8]), StorageError> {
    let parent = Ino(key_id(key, 1)?);
    let mut rest = Unpack(key.get(1..).unwrap_or_default());
    rest.id();
    Ok((parent, rest.0))
}

impl Counter<'_> {
    pub(super) fn count_names(&mut self, others_max: usize) -> Result<(), StorageError> {
        let mut next = Some(Ino(0));
        while let Some(from) = next {
            let mut pass = Pass { from, to: None, usual: BTreeMap::new(), others: BTreeMap::new(), others_max };
            let mut directory = None;
            self.each(key::ENTRY_TAG, |counter, key, value| counter.count_entry(&mut pass, &mut directory, key, value))?;
            let (first, end) = (key::inode(from), pass.to.map_or(Key::tag(key::INODE_TAG).end(), key::inode));
            self.each_from((&first[..], &end[..]), |counter, key, value| {
                counter.found.inodes += 1;
                let (ino, inode) = (Ino(key_id(key, 1)?), decode::<Inode>(key, value)?);
                counter.found.inodes -= u64::from(inode.is_directory() && crate::has_junction(counter.kv, ino)?);
                counter.check_import(ino, &inode)?;
                counter.check_inode(ino, &inode, pass.parents(ino, &inode))
            })?;
            next = pass.to;
        }
        self.each(key::ORPHAN_TAG, |counter, key, _| counter.check_orphan(Ino(key_id(key, 1)?)))
    }

    /// Counts one name. The first pass also checks it. `directory` is the last one that was checked.
    fn count_entry(
        &mut self,
        pass: &mut Pass,
        directory: &mut Option<Ino>,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StorageError> {
        let ((parent, entry), Dentry { ino, kind }) = (entry_key(key)?, decode::<Dentry>(key, value)?);
        let is_first_pass = pass.from == Ino(0);
        if !is_first_pass && !pass.covers(ino) {
            return Ok(());
        }
        let inode = self.kv.row::<Inode>(&key::inode(ino))?;
        if let Some(inode) = inode.as_ref().filter(|_| pass.covers(ino)) {
            pass.add(ino, inode, parent);
        }
        if !is_first_pass {
            return Ok(());
        }
        self.found.names += 1;
        if directory.replace(parent) != Some(parent) && self.place_of_directory(parent)?.is_none() {
            self.fault(FaultKind::Tree, Some(parent), "it has entries, and no path leads to it".to_owned(), None);
        }
        let wrong = match inode {
            None => "which does not exist",
            Some(inode) if inode.kind() != kind => "which is of another kind",
            Some(_) => return Ok(()),
        };
        self.fault(FaultKind::Tree, Some(parent), format!("its entry {} names inode {ino}, {wrong}", name::quoted(entry)), None);
        Ok(())
    }

    fn check_inode(&mut self, ino: Ino, inode: &Inode, parents: Parents) -> Result<(), StorageError> {
        let names: u64 = parents.iter().map(|(_, names)| u64::from(*names)).sum();
        let is_top = top(self.kv, ino, inode)?.is_some();
        if names == 0 && inode.nlink == 0 {
            if !is_top && !self.has(&key::orphan(ino))? {
                let what = "it has no name, and waits for no purge".to_owned();
                self.fault(FaultKind::Leak, Some(ino), what, Some(Correction::Orphan { ino }));
            }
        } else if names == 0 && !is_top {
            let what = format!("it records {}, and no directory names it", counted(inode.nlink, "link"));
            self.fault(FaultKind::Tree, Some(ino), what, None);
        } else if !inode.is_directory() {
            self.check_links(ino, inode, (parents, names))?;
        } else if names != u64::from(!is_top) || inode.nlink == 0 {
            let what = format!("the directory has {} and {}", counted(names, "name"), counted(inode.nlink, "link"));
            self.fault(FaultKind::Tree, Some(ino), what, None);
        } else {
            if !is_top && parents != [(inode.parent, 1)] {
                let what = format!("its parent is recorded as inode {}, which does not name it", inode.parent);
                self.fault(FaultKind::Tree, Some(ino), what, Some(Correction::Names { ino, parents }));
            }
            self.check_subdirectories(ino, inode)?;
        }
        Ok(())
    }

    /// Checks an inode that has names, and is not a directory.
    fn check_links(&mut self, ino: Ino, inode: &Inode, (parents, names): (Parents, u64)) -> Result<(), StorageError> {
        let (kv, all, mut rows) = (self.kv, key::links(ino), Parents::new());
        for row in SharedRead::rows(&kv, &all, &all.end())? {
            let (key, value) = row?;
            rows.push((Ino(key_id(key, all.len())?), decode::<u32>(key, value)?));
        }
        let has_right_parents = if names == 1 { rows.is_empty() && parents == [(inode.parent, 1)] } else { rows == parents };
        let what = if u64::from(inode.nlink) != names {
            format!("it records {}, and has {}", counted(inode.nlink, "link"), counted(names, "name"))
        } else if !has_right_parents {
            "its names are not in the directories that it records".to_owned()
        } else {
            return Ok(());
        };
        self.fault(FaultKind::Links, Some(ino), what, Some(Correction::Names { ino, parents }));
        Ok(())
    }

    fn check_subdirectories(&mut self, ino: Ino, inode: &Inode) -> Result<(), StorageError> {
        let (kv, all, mut links) = (self.kv, key::entries(ino), 2);
        for row in SharedRead::rows(&kv, &all, &all.end())? {
            let (key, value) = row?;
            links += u64::from(decode::<Dentry>(key, value)?.kind == NodeKind::Directory);
        }
        if links != u64::from(inode.nlink) {
            let what = format!("it records {}, and has {}", counted(inode.nlink, "link"), counted(links - 2, "subdirectory"));
            let by = difference(links, u64::from(inode.nlink));
            self.fault(FaultKind::Links, Some(ino), what, Some(Correction::Subdirectories { ino, by }));
        }
        Ok(())
    }

    fn check_orphan(&mut self, ino: Ino) -> Result<(), StorageError> {
        if self.kv.row::<Inode>(&key::inode(ino))?.is_none_or(|inode| inode.nlink > 0) {
            let what = "it waits for a purge, although it has links or does not exist".to_owned();
            self.fault(FaultKind::Links, Some(ino), what, Some(Correction::Orphan { ino }));
        }
        Ok(())
    }
}
