//! The inodes on which a journal has leases, as programs see them: with every change that is kept back. A change has the same effect
//! here as it will have in the cluster's apply.

use super::Record;
use farshore_types::{
    Attr, Change, Ino, InodeFlags, LogIndex, NewNode, NewSlice, NodeKind, Reply, SET_GID, Timestamp, without_set_id,
};
use std::collections::{BTreeMap, VecDeque};

/// Most memory for inodes and names, in bytes. At this bound, new ones are made by the cluster.
const MEMORY_MAX: usize = 32 << 20;
/// About how much memory an inode takes, and a name besides its bytes.
const NODE_MEMORY: usize = 512;
const NAME_MEMORY: usize = 80;
/// The version of an inode that the cluster does not have yet. It is lower than any real one, and not the 0 that means "unknown".
const FIRST_VERSION: LogIndex = LogIndex(1);
const MODE_BITS: u16 = 0o7777;
const SYMLINK_MODE: u16 = 0o777;
const DIRECTORY_SIZE: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lease {
    Held,
    Recalled,
}

#[derive(Debug)]
pub(super) struct Node {
    pub attr: Attr,
    pub lease: Lease,
    /// The sequence of the last record that changes it.
    pub last: u64,
    pub used_us: u64,
    /// The directory in which this journal has made it.
    pub made_in: Option<Ino>,
    /// All entries of a directory.
    pub names: BTreeMap<Vec<u8>, Ino>,
    pub target: Option<Vec<u8>>,
    /// The length of a file without `writes`.
    pub committed_size: u64,
    /// The sequences of the writes that are not applied, from the last truncation on, which is among them.
    pub writes: VecDeque<u64>,
    /// Whether it was leased ahead, and no record has changed it.
    pub is_guess: bool,
    /// Whether it has lost a subdirectory, or was leased ahead below a directory that has.
    pub is_being_emptied: bool,
}

impl Node {
    pub fn new(attr: Attr, names: BTreeMap<Vec<u8>, Ino>, used_us: u64) -> Node {
        let (committed_size, writes) = (attr.size, VecDeque::new());
        Node {
            attr,
            lease: Lease::Held,
            last: 0,
            used_us,
            made_in: None,
            names,
            target: None,
            committed_size,
            writes,
            is_guess: false,
            is_being_emptied: false,
        }
    }

    fn memory(&self) -> usize {
        NODE_MEMORY
            + self.target.as_ref().map_or(0, Vec::len)
            + self.names.keys().map(|name| NAME_MEMORY + name.len()).sum::<usize>()
    }
}

#[derive(Debug, Default)]
pub(super) struct Tree {
    nodes: BTreeMap<Ino, Node>,
    memory: usize,
    /// How many guesses records have changed since this was taken.
    right_guesses: usize,
}

/// A record's place in the order, and its time on both clocks.
#[derive(Clone, Copy)]
struct Stamp {
    sequence: u64,
    time: Timestamp,
    now_us: u64,
}

impl Tree {
    pub fn get(&self, ino: Ino) -> Option<&Node> {
        self.nodes.get(&ino)
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    pub fn inos(&self) -> impl Iterator<Item = Ino> {
        self.nodes.keys().copied()
    }

    /// The sequence of the last record that changes an entry of this directory other than a subdirectory; 0 without any.
    pub fn last_of_files(&self, directory: &Node) -> u64 {
        let entries = directory.names.values().filter_map(|ino| self.get(*ino));
        entries.filter(|entry| entry.attr.kind != NodeKind::Directory).map(|file| file.last).max().unwrap_or(0)
    }

    pub fn is_full(&self) -> bool {
        self.memory >= MEMORY_MAX
    }

    pub fn is_half_full(&self) -> bool {
        self.memory >= MEMORY_MAX / 2
    }

    pub fn insert(&mut self, node: Node) {
        self.memory += node.memory();
        let before = self.nodes.insert(node.attr.ino, node);
        assert!(before.is_none(), "an inode is leased once");
    }

    pub fn remove(&mut self, ino: Ino) {
        self.memory -= self.nodes.remove(&ino).map_or(0, |node| node.memory());
    }

    pub fn set_lease(&mut self, ino: Ino, lease: Lease) {
        if let Some(node) = self.nodes.get_mut(&ino) {
            node.lease = lease;
        }
    }

    pub fn mark_guess(&mut self, ino: Ino) {
        if let Some(node) = self.nodes.get_mut(&ino) {
            (node.is_guess, node.is_being_emptied) = (true, node.attr.kind == NodeKind::Directory);
        }
    }

    pub fn take_right_guesses(&mut self) -> usize {
        std::mem::take(&mut self.right_guesses)
    }

    /// Carries out a change that [`super::plan::plan`] has allowed.
    pub fn apply(&mut self, record: &Record, now_us: u64) -> Reply {
        let stamp = Stamp { sequence: record.sequence, time: Timestamp::from_log_time(record.at), now_us };
        match &record.change {
            Change::Make { parent, name, node, mode, uid, gid, ino } => {
                self.add_name((*parent, name), *ino, stamp);
                let directory = &mut self.changed(*parent, stamp).attr;
                directory.nlink += u32::from(*node == NewNode::Directory);
                let attr = new_attr(directory, (*ino, node), (*mode, *uid, *gid), stamp.time);
                let target = if let NewNode::Symlink(target) = node { Some(target.clone()) } else { None };
                let empty = Node::new(attr.clone(), BTreeMap::new(), now_us);
                self.insert(Node { last: stamp.sequence, made_in: Some(*parent), target, ..empty });
                Reply::Attr(attr)
            }
            Change::Unlink { parent, name } | Change::Rmdir { parent, name } => self.unlink((*parent, name), stamp),
            Change::Rename { parent, name, new_parent, new_name } => {
                let reply = self.unlink((*new_parent, new_name), stamp);
                let moved = self.remove_name((*parent, name), stamp).expect("the plan has found the name");
                self.add_name((*new_parent, new_name), moved, stamp);
                self.changed(moved, stamp);
                reply
            }
            Change::Link { ino, new_parent, new_name } => {
                self.add_name((*new_parent, new_name), *ino, stamp);
                let attr = &mut self.changed(*ino, stamp).attr;
                attr.nlink += 1;
                Reply::Attr(attr.clone())
            }
            Change::SetAttr { ino, mode, uid, gid, atime, mtime } => {
                let attr = &mut self.changed(*ino, stamp).attr;
                attr.mode = mode.map_or(attr.mode, |mode| mode & MODE_BITS);
                (attr.uid, attr.gid) = (uid.unwrap_or(attr.uid), gid.unwrap_or(attr.gid));
                (attr.atime, attr.mtime) = (atime.unwrap_or(attr.atime), mtime.unwrap_or(attr.mtime));
                Reply::Attr(attr.clone())
            }
            Change::Write { ino, .. } if record.truncated().is_some() => {
                let node = self.modified(*ino, stamp);
                (node.writes, node.committed_size, node.attr.size, node.attr.holes) = ([stamp.sequence].into(), 0, 0, 0);
                node.attr.flags.set(InodeFlags::PARTIAL_SLICES, false);
                Reply::Attr(node.attr.clone())
            }
            Change::Write { ino, slices, clear_set_id, .. } => {
                let node = self.modified(*ino, stamp);
                node.writes.push_back(stamp.sequence);
                // Only the cluster knows which holes the data fills, and the count must not be too high.
                let allocated = node.attr.allocated() + record.bytes();
                node.attr.size = node.attr.size.max(end_of(slices));
                node.attr.holes = node.attr.size.saturating_sub(allocated);
                if *clear_set_id {
                    node.attr.mode = without_set_id(node.attr.mode);
                }
                Reply::Attr(node.attr.clone())
            }
        }
    }

    /// Records that the cluster has the oldest record.
    pub fn applied(&mut self, record: &Record) {
        if let Change::Write { ino, slices, .. } = &record.change
            && let Some(node) = self.nodes.get_mut(ino)
            && node.writes.pop_front_if(|oldest| *oldest <= record.sequence).is_some()
        {
            node.committed_size = node.committed_size.max(end_of(slices));
        }
    }

    /// Takes the cluster's count of a file's holes, unless later writes are kept back.
    pub fn recount(&mut self, committed: &Attr) {
        if let Some(node) = self.nodes.get_mut(&committed.ino)
            && node.writes.is_empty()
            && node.attr.size == committed.size
        {
            node.attr.holes = committed.holes;
        }
    }

    fn changed(&mut self, ino: Ino, stamp: Stamp) -> &mut Node {
        let node =
            self.nodes.get_mut(&ino).expect("the plan has found the lease, and none is released before the record is kept");
        self.right_guesses += usize::from(std::mem::take(&mut node.is_guess));
        (node.last, node.used_us) = (stamp.sequence, stamp.now_us);
        node.attr.ctime = stamp.time.not_before(node.attr.ctime);
        node
    }

    fn modified(&mut self, ino: Ino, stamp: Stamp) -> &mut Node {
        let node = self.changed(ino, stamp);
        node.attr.mtime = node.attr.ctime;
        node
    }

    fn add_name(&mut self, (parent, name): (Ino, &Vec<u8>), ino: Ino, stamp: Stamp) {
        self.memory += NAME_MEMORY + name.len();
        let before = self.modified(parent, stamp).names.insert(name.clone(), ino);
        assert!(before.is_none(), "the plan has found the name free");
    }

    fn remove_name(&mut self, (parent, name): (Ino, &Vec<u8>), stamp: Stamp) -> Option<Ino> {
        let ino = self.modified(parent, stamp).names.remove(name)?;
        self.memory -= NAME_MEMORY + name.len();
        Some(ino)
    }

    /// Removes a name, if it exists.
    fn unlink(&mut self, (parent, name): (Ino, &Vec<u8>), stamp: Stamp) -> Reply {
        let Some(ino) = self.remove_name((parent, name), stamp) else { return Reply::Done };
        let attr = &mut self.changed(ino, stamp).attr;
        let is_directory = attr.kind == NodeKind::Directory;
        attr.nlink = if is_directory { 0 } else { attr.nlink - 1 };
        let removed = attr.clone();
        let parent = self.changed(parent, stamp);
        parent.attr.nlink -= u32::from(is_directory);
        parent.is_being_emptied |= is_directory;
        Reply::Removed(removed)
    }
}

/// The offset in the file at which the last of these slices ends.
fn end_of(slices: &[NewSlice]) -> u64 {
    slices.iter().map(NewSlice::file_end).max().unwrap_or(0)
}

fn new_attr(directory: &Attr, (ino, node): (Ino, &NewNode), (mode, uid, gid): (u16, u32, u32), time: Timestamp) -> Attr {
    let (mode, inherited) = (mode & MODE_BITS, directory.mode & SET_GID);
    let gid = if inherited == 0 { gid } else { directory.gid };
    let (mode, nlink, size, rdev) = match node {
        NewNode::Directory => (mode | inherited, 2, DIRECTORY_SIZE, 0),
        NewNode::Symlink(target) => (SYMLINK_MODE, 1, target.len() as u64, 0),
        NewNode::CharDevice(rdev) | NewNode::BlockDevice(rdev) => (mode, 1, 0, *rdev),
        NewNode::File | NewNode::Fifo | NewNode::Socket => (mode, 1, 0, 0),
    };
    let (atime, mtime, ctime, btime, version) = (time, time, time, Some(time), FIRST_VERSION);
    Attr { mode, uid, gid, nlink, size, rdev, atime, mtime, ctime, btime, version, ..Attr::zero(ino, node.kind()) }
}
