//! The reference model of a volume with a trash, quotas, clones and snapshots. It keeps no counts: links and usage are added up from the
//! names whenever they are needed, a snapshot is a copy of the whole model, and a quota compares the states before and after a change.

use crate::model::Bytes;
use farshore_types::quota::QuotaTarget;
use farshore_types::snapshot::SnapshotState;
use farshore_types::{ErrorKind, Ino, LogIndex, RenameMode};
use std::collections::{BTreeMap, BTreeSet};

/// Bytes of a unit of space.
pub const UNIT: u64 = 4096;
/// Microseconds of an hour.
pub const HOUR: u64 = 3_600_000_000;

pub type Verdict = Result<(), ErrorKind>;
/// A user and a group.
pub type Owner = (u32, u32);
/// Units of space, and inodes. As a limit, 0 means none.
pub type Usage = [u64; 2];
/// A directory, and a name in it.
pub type Place<'a> = (Ino, &'a str);

/// A file or a directory.
#[derive(Clone, Debug, Default)]
pub struct Node {
    pub is_directory: bool,
    pub owner: Owner,
    pub length: u64,
    pub bytes: Bytes,
    /// The value of its only extended attribute.
    pub xattr: Option<Vec<u8>>,
    pub names: BTreeMap<String, Ino>,
}

impl Node {
    fn usage(&self) -> Usage {
        [self.length.div_ceil(UNIT).max(1), 1]
    }
}

/// Inodes by their numbers.
#[derive(Clone, Debug, Default)]
pub struct Tree(pub BTreeMap<Ino, Node>);

fn sum(all: impl Iterator<Item = Usage>) -> Usage {
    all.fold([0, 0], |total, one| [total[0] + one[0], total[1] + one[1]])
}

impl Tree {
    pub fn node(&mut self, ino: Ino) -> &mut Node {
        self.0.get_mut(&ino).unwrap()
    }

    fn count_names(&self, ino: Ino) -> usize {
        self.0.values().flat_map(|node| node.names.values()).filter(|named| **named == ino).count()
    }

    fn has_name(&self, ino: Ino) -> bool {
        ino == Ino::ROOT || self.count_names(ino) > 0
    }

    pub fn nlink(&self, ino: Ino) -> usize {
        let node = &self.0[&ino];
        if node.is_directory && self.has_name(ino) {
            2 + node.names.values().filter(|child| self.0[*child].is_directory).count()
        } else {
            self.count_names(ino)
        }
    }

    /// The inode itself, and then the inode of each name below it.
    pub fn walk(&self, ino: Ino) -> Vec<Ino> {
        let mut found = vec![ino];
        for child in self.0[&ino].names.values() {
            found.extend(self.walk(*child));
        }
        found
    }

    /// An owner is charged once for each inode, and a directory for each name below it.
    pub fn usage(&self, target: QuotaTarget) -> Usage {
        let of_owners = |is_counted: &dyn Fn(Owner) -> bool| {
            sum(self.0.iter().filter(|(ino, node)| **ino != Ino::ROOT && is_counted(node.owner)).map(|(_, node)| node.usage()))
        };
        match target {
            QuotaTarget::Volume => of_owners(&|_| true),
            QuotaTarget::User(uid) => of_owners(&|owner| owner.0 == uid),
            QuotaTarget::Group(gid) => of_owners(&|owner| owner.1 == gid),
            QuotaTarget::Directory(ino) => sum(self.walk(ino).iter().skip(1).map(|below| self.0[below].usage())),
        }
    }
}

/// When an inode went to the trash, and from where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    pub time: u64,
    pub parent: Ino,
    pub name: String,
}

#[derive(Clone, Debug)]
pub struct Snapshot {
    pub index: LogIndex,
    pub state: SnapshotState,
    pub tree: Tree,
}

/// Whether quotas are enforced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Counting {
    #[default]
    Off,
    On,
    /// The figures are void until the jobs have run.
    Again,
}

/// A complete copy that waits for its name.
#[derive(Clone, Copy, Debug)]
pub struct Unnamed {
    pub holder: Ino,
    pub parent: Ino,
    pub since: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Model {
    /// Microseconds since 1970.
    pub now: u64,
    pub tree: Tree,
    pub trash_days: u32,
    pub trash: BTreeMap<Ino, Removal>,
    pub limits: BTreeMap<QuotaTarget, Usage>,
    pub counting: Counting,
    /// The hidden directories of clones.
    pub holders: BTreeSet<Ino>,
    pub unnamed: Option<Unnamed>,
    pub snapshots: Vec<Snapshot>,
    /// Whether a snapshot has begun since the jobs ran.
    pub is_taking: bool,
}

/// Names and the trash.
impl Model {
    pub fn new(now: u64) -> Model {
        let root = Node { is_directory: true, ..Node::default() };
        Model { now, tree: Tree(BTreeMap::from([(Ino::ROOT, root)])), ..Model::default() }
    }

    /// What a name refers to, or the error of an operation that would change its directory.
    pub fn named(&self, (parent, name): Place) -> Result<Option<Ino>, ErrorKind> {
        let directory = self.tree.0.get(&parent).ok_or(ErrorKind::Stale)?;
        if self.tree.has_name(parent) { Ok(directory.names.get(name).copied()) } else { Err(ErrorKind::NotFound) }
    }

    pub fn check_free(&self, place: Place) -> Verdict {
        if self.named(place)?.is_some() { Err(ErrorKind::Exists) } else { Ok(()) }
    }

    pub fn put(&mut self, (parent, name): Place, ino: Ino) {
        self.tree.node(parent).names.insert(name.to_owned(), ino);
    }

    pub fn add(&mut self, ino: Ino, node: Node) {
        assert!(self.tree.0.insert(ino, node).is_none(), "law 7: an inode number is used once");
    }

    pub fn link(&mut self, ino: Ino, place: Place) -> Verdict {
        self.check_free(place)?;
        if !self.tree.has_name(ino) {
            return Err(ErrorKind::NotFound);
        }
        self.put(place, ino);
        Ok(())
    }

    /// Removes a name, which must be that of an empty directory or that of a file.
    pub fn remove(&mut self, (parent, name): Place, is_directory: bool) -> Verdict {
        let ino = self.named((parent, name))?.ok_or(ErrorKind::NotFound)?;
        let node = &self.tree.0[&ino];
        match (is_directory, node.is_directory) {
            (true, false) => return Err(ErrorKind::NotDirectory),
            (false, true) => return Err(ErrorKind::IsDirectory),
            _ if !node.names.is_empty() => return Err(ErrorKind::NotEmpty),
            _ => {}
        }
        self.tree.node(parent).names.remove(name);
        if self.trash_days > 0 && !self.tree.has_name(ino) {
            self.trash.insert(ino, Removal { time: self.now, parent, name: name.to_owned() });
        }
        Ok(())
    }

    /// Gives a name to an inode, and removes what had it.
    fn replace(&mut self, ino: Ino, place: Place, mode: RenameMode) -> Verdict {
        if mode == RenameMode::NoReplace {
            self.check_free(place)?;
        } else if self.named(place)?.is_some() {
            let is_directory = self.tree.0[&ino].is_directory;
            self.remove(place, is_directory)?;
        }
        self.put(place, ino);
        Ok(())
    }

    /// The mode is `Replace` or `NoReplace`.
    pub fn rename(&mut self, old: Place, new: Place, mode: RenameMode) -> Verdict {
        let (source, target) = (self.named(old)?, self.named(new)?);
        let source = source.ok_or(ErrorKind::NotFound)?;
        if self.tree.walk(source).contains(&new.0) {
            return Err(ErrorKind::InvalidArgument);
        }
        if target != Some(source) || mode == RenameMode::NoReplace {
            self.replace(source, new, mode)?;
            self.tree.node(old.0).names.remove(old.1);
        }
        Ok(())
    }

    pub fn restore(&mut self, ino: Ino, mode: RenameMode) -> Verdict {
        let Removal { parent, name, .. } = self.trash.remove(&ino).unwrap();
        self.replace(ino, (parent, name.as_str()), mode)
    }

    /// An hour expires `trash_days` after its end.
    pub fn expire(&mut self) {
        let (now, kept) = (self.now, u64::from(self.trash_days) * 24 * HOUR);
        self.trash.retain(|_, removal| now < (removal.time / HOUR + 1) * HOUR + kept);
    }

    pub fn orphans(&self) -> Vec<Ino> {
        let is_kept = |ino: Ino| self.tree.has_name(ino) || self.trash.contains_key(&ino) || self.holders.contains(&ino);
        self.tree.0.keys().copied().filter(|ino| !is_kept(*ino)).collect()
    }

    pub fn purge(&mut self) {
        for ino in self.orphans() {
            self.tree.0.remove(&ino);
            self.delete_quota(QuotaTarget::Directory(ino));
        }
    }
}

/// Quotas, clones, snapshots and their jobs.
impl Model {
    /// Refuses a later state in which some usage has grown and is above its limit.
    pub fn admits(&self, next: &Model) -> Verdict {
        for (target, limits) in self.limits.iter().filter(|_| self.counting == Counting::On) {
            let (before, after) = (self.tree.usage(*target), next.tree.usage(*target));
            if (0..2).any(|part| limits[part] > 0 && after[part] > before[part].max(limits[part])) {
                return Err(if *target == QuotaTarget::Volume { ErrorKind::NoSpace } else { ErrorKind::QuotaExceeded });
            }
        }
        Ok(())
    }

    pub fn set_quota(&mut self, target: QuotaTarget, limits: Usage) {
        self.limits.insert(target, limits);
        if self.counting == Counting::Off {
            self.counting = Counting::On;
        }
    }

    pub fn delete_quota(&mut self, target: QuotaTarget) {
        if self.limits.remove(&target).is_some() && self.limits.is_empty() {
            self.counting = Counting::Again;
        }
    }

    /// Adds a copy of an inode without its names. It keeps its owner unless it gets one.
    pub fn add_copy(&mut self, ino: Ino, source: &Node, owner: Option<Owner>) {
        self.add(ino, Node { owner: owner.unwrap_or(source.owner), names: BTreeMap::new(), ..source.clone() });
    }

    /// Copies all that lies below `source` of a tree into `top`. `number` knows the number of the copy at a place, unless the state
    /// machine has refused it.
    pub fn copy_below(
        &mut self,
        (from, source): (&Tree, Ino),
        top: Ino,
        owner: Option<Owner>,
        number: impl Fn(Ino, &str) -> Option<Ino>,
    ) {
        let mut copies = BTreeMap::from([(source, top)]);
        for directory in from.walk(source) {
            for (name, child) in &from.0[&directory].names {
                let parent = copies[&directory];
                let copy = *copies.entry(*child).or_insert_with(|| {
                    let copy = number(parent, name).unwrap_or(self.spare_number());
                    self.add_copy(copy, &from.0[child], owner);
                    copy
                });
                self.put((parent, name.as_str()), copy);
            }
        }
    }

    /// A number for an inode that the state machine has refused to make.
    pub fn spare_number(&self) -> Ino {
        Ino(u64::MAX - self.tree.0.len() as u64)
    }

    pub fn finish_clone(&mut self, name: &str) -> Verdict {
        let Unnamed { holder, parent, .. } = self.unnamed.take().unwrap();
        self.check_free((parent, name))?;
        self.holders.remove(&holder);
        let top = self.tree.0.remove(&holder).unwrap().names.into_values().next().unwrap();
        self.put((parent, name), top);
        Ok(())
    }

    /// Takes a snapshot of the root, or of one of its directories.
    pub fn take_snapshot(&mut self, index: LogIndex, only: Option<&str>) -> Verdict {
        let mut tree = self.tree.clone();
        if let Some(only) = only {
            let ino = self.named((Ino::ROOT, only))?.ok_or(ErrorKind::NotFound)?;
            if !tree.0[&ino].is_directory {
                return Err(ErrorKind::NotDirectory);
            }
            tree.node(Ino::ROOT).names.retain(|name, _| name.as_str() == only);
        }
        if std::mem::replace(&mut self.is_taking, true) {
            return Err(ErrorKind::Busy);
        }
        let reached = tree.walk(Ino::ROOT);
        tree.0.retain(|ino, _| reached.contains(ino));
        self.snapshots.push(Snapshot { index, state: SnapshotState::Taking, tree });
        Ok(())
    }

    /// The effect of all jobs.
    pub fn finish_jobs(&mut self) {
        let now = self.now;
        self.unnamed = self.unnamed.filter(|unnamed| now - unnamed.since < farshore_meta::CLONE_SILENCE_US);
        let waiting = self.unnamed.map(|unnamed| unnamed.holder);
        for holder in std::mem::replace(&mut self.holders, waiting.into_iter().collect()) {
            if Some(holder) != waiting {
                let hidden = self.tree.walk(holder);
                self.tree.0.retain(|ino, _| !hidden.contains(ino));
            }
        }
        self.snapshots.retain(|snapshot| snapshot.state != SnapshotState::Deleting);
        for snapshot in &mut self.snapshots {
            snapshot.state = SnapshotState::Ready;
        }
        self.is_taking = false;
        self.counting = if self.limits.is_empty() { Counting::Off } else { Counting::On };
    }
}
