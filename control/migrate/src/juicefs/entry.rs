//! The parts of an entry as JuiceFS has them, and their meaning in Farshore. The names of the fields are those of its JSON.

use crate::error::Result;
use crate::tree::{Row, Rows};
use farshore_types::load::{InodeRecord, Record};
use farshore_types::{Acl, AclTag, ChunkRange, ExtentOrder, ExtentView, Ino, InodeFlags, NewNode, NodeKind, SliceId, Timestamp};
use serde::{Deserialize, Serialize};

const FLAGS: [(u8, InodeFlags); 2] = [(1, InodeFlags::IMMUTABLE), (2, InodeFlags::APPEND_ONLY)];
const SKIP_TRASH: u8 = 32;
/// The permissions of an entry that an ACL lacks.
const UNSET: u16 = u16::MAX;

/// In the order of their numbers in a binary dump, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    #[default]
    Regular,
    Directory,
    Symlink,
    Fifo,
    Blockdev,
    Chardev,
    Socket,
}

impl Kind {
    pub fn numbered(number: u32) -> Option<Kind> {
        let all = [Kind::Regular, Kind::Directory, Kind::Symlink, Kind::Fifo, Kind::Blockdev, Kind::Chardev, Kind::Socket];
        all.get(number.checked_sub(1)? as usize).copied()
    }
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Attr {
    pub inode: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub flags: u8,
    #[serde(rename = "type")]
    pub kind: Kind,
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    pub atime: i64,
    pub mtime: i64,
    pub ctime: i64,
    pub atimensec: u32,
    pub mtimensec: u32,
    pub ctimensec: u32,
    pub nlink: u32,
    pub length: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub rdev: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub tier: u8,
}

impl Attr {
    pub fn add_to(&self, rows: &mut Rows) -> Result<()> {
        let Attr { mode, uid, gid, .. } = *self;
        let node = match self.kind {
            Kind::Regular => NewNode::File,
            Kind::Directory => NewNode::Directory,
            Kind::Symlink => NewNode::Symlink(Vec::new()),
            Kind::Fifo => NewNode::Fifo,
            Kind::Blockdev => NewNode::BlockDevice(self.rdev),
            Kind::Chardev => NewNode::CharDevice(self.rdev),
            Kind::Socket => NewNode::Socket,
        };
        let times = [(self.atime, self.atimensec), (self.mtime, self.mtimensec), (self.ctime, self.ctimensec)];
        let [atime, mtime, ctime] = times.map(|(secs, nanos)| Timestamp { secs, nanos });
        let (ino, size, mut flags) = (Ino(self.inode), if node == NewNode::File { self.length } else { 0 }, InodeFlags::NONE);
        FLAGS.iter().for_each(|(bit, flag)| flags.set(*flag, self.flags & bit != 0));
        rows.record(Record::Inode(InodeRecord {
            ino,
            node,
            mode,
            uid,
            gid,
            size,
            holes: 0,
            atime,
            mtime,
            ctime,
            btime: None,
            flags,
        }))?;
        let of_windows = FLAGS.iter().fold(self.flags & !SKIP_TRASH, |rest, (bit, _)| rest & !bit);
        let unsupported = [
            (self.flags & SKIP_TRASH != 0).then(|| "the flag that skips the trash (chattr +s)".to_owned()),
            (of_windows != 0).then(|| format!("the flags {of_windows:#x} of Windows")),
            (self.tier != 0).then(|| format!("the storage tier {}", self.tier)),
        ];
        unsupported.into_iter().flatten().try_for_each(|what| rows.push(ino, &Row::Unsupported(what)))
    }

    /// JuiceFS counts the links itself when it loads.
    pub fn of(inode: &InodeRecord, nlink: u32) -> Attr {
        let kind = match inode.node.kind() {
            NodeKind::File => Kind::Regular,
            NodeKind::Directory => Kind::Directory,
            NodeKind::Symlink => Kind::Symlink,
            NodeKind::Fifo => Kind::Fifo,
            NodeKind::BlockDevice => Kind::Blockdev,
            NodeKind::CharDevice => Kind::Chardev,
            NodeKind::Socket => Kind::Socket,
        };
        Attr {
            inode: inode.ino.0,
            flags: FLAGS.iter().filter(|(_, flag)| inode.flags.has_any(*flag)).map(|(bit, _)| bit).sum(),
            kind,
            mode: inode.mode,
            uid: inode.uid,
            gid: inode.gid,
            atime: inode.atime.secs,
            mtime: inode.mtime.secs,
            ctime: inode.ctime.secs,
            atimensec: inode.atime.nanos,
            mtimensec: inode.mtime.nanos,
            ctimensec: inode.ctime.nanos,
            nlink,
            length: inode.size,
            rdev: if let NewNode::BlockDevice(rdev) | NewNode::CharDevice(rdev) = inode.node { rdev } else { 0 },
            tier: 0,
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Chunk {
    pub index: u32,
    pub slices: Option<Vec<Slice>>,
}

/// An extent: `len` bytes from `off` on, of a slice of `size` bytes, at `pos` of the chunk. The id 0 reads as zeros.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Slice {
    /// The id, in the dumps of early versions.
    #[serde(skip_serializing)]
    pub chunkid: u64,
    pub id: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub pos: u32,
    pub size: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub off: u32,
    pub len: u32,
}

impl Chunk {
    pub fn add_to(self, ino: Ino, rows: &mut Rows) -> Result<()> {
        for Slice { chunkid, id, pos, size, off, len } in self.slices.into_iter().flatten().filter(|slice| slice.len > 0) {
            let slice = farshore_types::Slice { id: SliceId(if id == 0 { chunkid } else { id }), size, checksums: Vec::new() };
            let view = ExtentView::new(ExtentOrder::INLINE, vec![ChunkRange { position: pos, length: len }], slice, None);
            rows.record(Record::Extent { ino, chunk: self.index, view: ExtentView { offset: off, ..view } })?;
        }
        Ok(())
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Xattr {
    pub name: String,
    /// Escaped, unlike the name.
    pub value: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Named {
    pub id: u32,
    pub perm: u16,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Rule {
    pub owner: u16,
    pub group: u16,
    pub other: u16,
    pub mask: u16,
    pub users: Option<Vec<Named>>,
    pub groups: Option<Vec<Named>>,
}

impl Rule {
    /// The value of its extended attribute; `None` for a rule without entries. A rule that is no ACL gives a value that is none either.
    pub fn value(&self) -> Option<Vec<u8>> {
        let classes = [
            (AclTag::Owner, self.owner),
            (AclTag::OwningGroup, self.group),
            (AclTag::Other, self.other),
            (AclTag::Mask, self.mask),
        ];
        let users = self.users.iter().flatten().map(|named| (AclTag::User(named.id), named.perm));
        let groups = self.groups.iter().flatten().map(|named| (AclTag::Group(named.id), named.perm));
        let entries: Vec<_> = classes.into_iter().filter(|(_, perm)| *perm != UNSET).chain(users).chain(groups).collect();
        (!entries.is_empty()).then(|| Acl::new(entries).map(|acl| acl.to_bytes()).unwrap_or_default())
    }

    pub fn of(acl: &Acl) -> Rule {
        let [owner, group, other, mask] =
            [AclTag::Owner, AclTag::OwningGroup, AclTag::Other, AclTag::Mask].map(|tag| acl.get(tag).unwrap_or(UNSET));
        let (mut users, mut groups) = (Vec::new(), Vec::new());
        for &(tag, perm) in acl.entries() {
            match tag {
                AclTag::User(id) => users.push(Named { id, perm }),
                AclTag::Group(id) => groups.push(Named { id, perm }),
                _ => {}
            }
        }
        Rule { owner, group, other, mask, users: Some(users), groups: Some(groups) }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Quota {
    pub max_space: i64,
    pub max_inodes: i64,
}
