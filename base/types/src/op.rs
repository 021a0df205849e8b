//! The requests of clients: mutating operations ([`Op`], applied exactly once, law 10) and read-only queries ([`Query`]).
//!
//! The order of the variants is part of the persisted and wire formats: append, never reorder.

use crate::{
    Attr, BucketId, CrowdedChunk, ErrorKind, ExtentView, Ino, LogIndex, Merge, NodeKind, SharedRange, SliceId, StagedData,
    Timestamp, Uuid,
};
use serde::{Deserialize, Serialize};

/// Longest name of a directory entry in bytes, inclusive.
pub const MAX_NAME: usize = 255;
/// Longest target of a symbolic link in bytes, inclusive.
pub const MAX_SYMLINK: usize = 4096;
/// Most slices of one [`Op::AppendSlices`], inclusive.
pub const MAX_APPENDED_SLICES: usize = 127;

/// The kind of node that [`Op::Make`] creates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewNode {
    File,
    Directory,
    Symlink(#[serde(with = "serde_bytes")] Vec<u8>),
    Fifo,
    Socket,
    CharDevice(u32),
    BlockDevice(u32),
}

impl NewNode {
    /// The node of this kind. Only a device has a number, and only a symbolic link a target.
    pub fn of(kind: NodeKind, device: u32, target: Vec<u8>) -> NewNode {
        match kind {
            NodeKind::File => NewNode::File,
            NodeKind::Directory => NewNode::Directory,
            NodeKind::Symlink => NewNode::Symlink(target),
            NodeKind::Fifo => NewNode::Fifo,
            NodeKind::Socket => NewNode::Socket,
            NodeKind::CharDevice => NewNode::CharDevice(device),
            NodeKind::BlockDevice => NewNode::BlockDevice(device),
        }
    }

    /// The kind of inode that it makes.
    pub fn kind(&self) -> NodeKind {
        match self {
            NewNode::File => NodeKind::File,
            NewNode::Directory => NodeKind::Directory,
            NewNode::Symlink(_) => NodeKind::Symlink,
            NewNode::Fifo => NodeKind::Fifo,
            NewNode::Socket => NodeKind::Socket,
            NewNode::CharDevice(_) => NodeKind::CharDevice,
            NewNode::BlockDevice(_) => NodeKind::BlockDevice,
        }
    }
}

/// renameat2's flags, and a condition that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenameMode {
    Replace,
    NoReplace,
    Exchange,
    /// Like `Replace`, or without `replace` like `NoReplace`. In the same step the old name becomes a whiteout with this owner: a
    /// character device with the number 0, which hides the name in the lower layers of an overlay.
    Whiteout {
        replace: bool,
        uid: u32,
        gid: u32,
    },
    /// Like `Replace`, but fails with [`ErrorKind::Changed`] unless the new name has this inode in this version. So of the writers that
    /// have read one version, only one replaces it.
    ReplaceVersion {
        ino: Ino,
        version: LogIndex,
    },
}

impl RenameMode {
    /// Whether the rename fails if the new name exists.
    pub fn keeps_target(self) -> bool {
        matches!(self, RenameMode::NoReplace | RenameMode::Whiteout { replace: false, .. })
    }
}

/// A new value of a file time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeChange {
    /// The time of the entry that carries the operation.
    Now,
    At(Timestamp),
}

/// A slice that a client has uploaded and now adds to a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSlice {
    /// Which chunk of the file, from 0.
    pub chunk: u32,
    /// Where the slice starts inside the chunk, in bytes.
    pub position: u32,
    pub id: SliceId,
    /// Length in bytes; `position + size <= CHUNK_SIZE`.
    pub size: u32,
    /// CRC-32C of each block's object, in order, [joined](crate::join_checksums) with their lengths if any object has frames.
    pub checksums: Vec<u32>,
}

impl NewSlice {
    /// The offset in the file of the slice's first byte.
    pub fn file_start(&self) -> u64 {
        crate::file_offset(self.chunk, self.position)
    }

    /// The offset in the file just after its last byte.
    pub fn file_end(&self) -> u64 {
        self.file_start() + u64::from(self.size)
    }
}

/// A mutating operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Creates a name. `mode` holds permission, set-id and sticky bits, with the umask already applied.
    Make {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        node: NewNode,
        mode: u16,
        uid: u32,
        gid: u32,
    },
    Unlink {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    Rmdir {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    Rename {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        new_parent: Ino,
        #[serde(with = "serde_bytes")]
        new_name: Vec<u8>,
        mode: RenameMode,
    },
    Link {
        ino: Ino,
        new_parent: Ino,
        #[serde(with = "serde_bytes")]
        new_name: Vec<u8>,
    },
    /// Changes attributes; `None` leaves one as it is.
    SetAttr {
        ino: Ino,
        mode: Option<u16>,
        uid: Option<u32>,
        gid: Option<u32>,
        atime: Option<TimeChange>,
        mtime: Option<TimeChange>,
    },
    /// Sets a file's length. Content beyond it is dropped; added bytes read as zeros.
    Truncate { ino: Ino, size: u64 },
    /// Adds uploaded slices to a file, and extends the file if they reach beyond its end. Idempotent by slice id.
    /// `clear_set_id` drops the set-user-id and set-group-id bits, as a write by an ordinary user does.
    CommitSlices { ino: Ino, slices: Vec<NewSlice>, clear_set_id: bool },
    /// Issues `count` (1..=65536) consecutive slice ids to the session.
    AllocSlices { count: u32 },
    /// Declares that the session will commit no slice id below this one any more (law 17).
    CloseSlices { below: SliceId },
    /// Like [`Op::Make`]. `ino`, if given, is the new inode's number, from the range issued to the session. `lease` gives the
    /// session the lease on the new directory.
    MakeAs {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        node: NewNode,
        mode: u16,
        uid: u32,
        gid: u32,
        ino: Option<Ino>,
        lease: bool,
    },
    /// Issues `count` (1..=65536) consecutive inode numbers to the session, which uses them in ascending order. Numbers issued
    /// to it before become void.
    AllocInos { count: u32 },
    /// Releases the session's leases on these directories (1..=1024). Directories that it does not hold are skipped.
    ReleaseLeases { dirs: Vec<Ino> },
    /// Recalls the leases of other sessions on `dir` and on the directory `name` in it, and notifies the holders. `take` ends a
    /// lease that the holder has not released; a client sets it one second after the answer to its first recall.
    Recall {
        dir: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        take: bool,
    },
    /// Like [`Op::CommitSlices`], for data that an earlier client has staged. Fails with [`ErrorKind::Changed`] unless the inode
    /// still has this version. Slices that the file already has are no new commit, whatever the version is.
    CommitStaged { ino: Ino, version: LogIndex, slices: Vec<NewSlice>, clear_set_id: bool },
    /// Reports the data that a client could not commit for a while, or, with `None`, withdraws the report.
    /// `staging` is the id of the client's staging directory.
    ReportStaged { staging: Uuid, data: Option<StagedData> },
    /// Adds a slice that begins with the bytes of the slices `replaced` (1..=32), and replaces them. So a file that grows by a
    /// few bytes at a time has few slices. Fails with [`ErrorKind::Changed`] unless they are the newest of their chunk, in order.
    CommitAppend { ino: Ino, slice: NewSlice, replaced: Vec<SliceId>, clear_set_id: bool },
    /// Replaces extents by one that shows the same bytes. The file keeps its attributes and its version. Fails with
    /// [`ErrorKind::Changed`] if the file was cut, or the chunk merged, since its list was read.
    Merge(Merge),
    /// Makes a file at least `size` bytes long. Added bytes read as zeros.
    Extend { ino: Ino, size: u64 },
    /// The session uploads to this bucket from now on (law 12). It closes all slice ids that were issued to the session before, since their
    /// blocks may lie in the previous bucket.
    UseBucket { bucket: BucketId },
    /// Makes ranges (1..=255) of the file `ino` show bytes of slices that the file `source` has, and extends the file if they reach beyond
    /// its end. No block is written. Fails with [`ErrorKind::Changed`] if `source` no longer has one of the slices, and with
    /// [`ErrorKind::TooManyLinks`] if a slice is shared too often.
    ShareSlices { source: Ino, ino: Ino, ranges: Vec<SharedRange>, clear_set_id: bool },
    /// Adds an extent that shows the same bytes as a slice does, and drops that slice if nothing else of it shows. The file keeps its
    /// attributes and its version. Fails with [`ErrorKind::Changed`] unless all the ranges still show that slice.
    Salvage(crate::Salvage),
    /// Makes `length` bytes (at least 1) from `offset` on a hole. With `extend`, a file that ends before them grows to their end.
    Punch { ino: Ino, offset: u64, length: u64, extend: bool, clear_set_id: bool },
    /// Creates a file without a name, as `O_TMPFILE` does in the directory `parent`. It is freed once no session holds it open, unless
    /// [`Op::Link`] has given it a name.
    MakeUnnamed { parent: Ino, mode: u16, uid: u32, gid: u32 },
    /// Takes, tests or gives up a lock on a file (law 33). A lock that was taken is answered with the file's attributes, and one that
    /// another is in the way of with [`Reply::Locked`].
    Lock { ino: Ino, lock: crate::FileLock, action: crate::LockAction },
    /// Like [`Op::CommitSlices`], but adds the slices one after another at the file's end, wherever that is by now. Their `chunk` and
    /// `position` say where the client expects them.
    AppendSlices { ino: Ino, slices: Vec<NewSlice>, clear_set_id: bool },
    /// Sets an extended attribute, or with `None` removes it, and answers with the inode. An access ACL also sets the mode, which loses its
    /// set-group-id bit if `clear_set_gid` says so.
    SetXattr {
        ino: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        #[serde(with = "serde_bytes")]
        value: Option<Vec<u8>>,
        mode: crate::XattrMode,
        clear_set_gid: bool,
    },
    /// Replaces the [`crate::InodeFlags::PROTECTIONS`] of a file or a directory, and answers with the inode.
    SetFlags { ino: Ino, flags: crate::InodeFlags },
    /// Sets the access time to the time of the request, and answers with the inode. The inode keeps its other times and its version.
    SetAtime { ino: Ino },
    /// Acts on the journal in which a client keeps changes back.
    Journal { journal: Uuid, action: crate::JournalAction },
    /// Acts on a copy of a file or a tree that shares all blocks with its source.
    CloneTree(crate::CloneAction),
    /// Like [`Op::Unlink`], but fails with [`ErrorKind::Changed`] if the name has another inode than `ino`.
    UnlinkInode {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        ino: Ino,
    },
    /// Like [`Op::UnlinkInode`], and also fails with [`ErrorKind::Changed`] if the inode has another version.
    UnlinkVersion {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        ino: Ino,
        version: LogIndex,
    },
}

impl Op {
    /// Number of operations.
    pub const VERBS: usize = 33;

    /// The operation's number: 0 to [`Op::VERBS`] (exclusive), in the order of the variants. Raise [`Op::VERBS`] when a variant
    /// is added, so that code which covers all operations notices it.
    pub fn verb(&self) -> usize {
        match self {
            Op::Make { .. } => 0,
            Op::Unlink { .. } => 1,
            Op::Rmdir { .. } => 2,
            Op::Rename { .. } => 3,
            Op::Link { .. } => 4,
            Op::SetAttr { .. } => 5,
            Op::Truncate { .. } => 6,
            Op::CommitSlices { .. } => 7,
            Op::AllocSlices { .. } => 8,
            Op::CloseSlices { .. } => 9,
            Op::MakeAs { .. } => 10,
            Op::AllocInos { .. } => 11,
            Op::ReleaseLeases { .. } => 12,
            Op::Recall { .. } => 13,
            Op::CommitStaged { .. } => 14,
            Op::ReportStaged { .. } => 15,
            Op::CommitAppend { .. } => 16,
            Op::Merge(_) => 17,
            Op::Extend { .. } => 18,
            Op::UseBucket { .. } => 19,
            Op::ShareSlices { .. } => 20,
            Op::Salvage(_) => 21,
            Op::Punch { .. } => 22,
            Op::MakeUnnamed { .. } => 23,
            Op::Lock { .. } => 24,
            Op::AppendSlices { .. } => 25,
            Op::SetXattr { .. } => 26,
            Op::SetFlags { .. } => 27,
            Op::SetAtime { .. } => 28,
            Op::Journal { .. } => 29,
            Op::CloneTree(_) => 30,
            Op::UnlinkInode { .. } => 31,
            Op::UnlinkVersion { .. } => 32,
        }
    }
}

/// The answer to an [`Op`] that succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    /// The inode after the operation (of [`Op::Make`], [`Op::MakeAs`], [`Op::Link`], [`Op::SetAttr`], [`Op::Truncate`],
    /// [`Op::CommitSlices`], [`Op::CommitStaged`], [`Op::CommitAppend`], [`Op::Merge`], [`Op::Extend`],
    /// [`Op::Punch`], [`Op::MakeUnnamed`], [`Op::ShareSlices`], [`Op::Salvage`]).
    Attr(Attr),
    /// The issued ids: `count` of them, from `first` on.
    Slices {
        first: SliceId,
        count: u32,
    },
    /// The issued numbers: `count` of them, from `first` on.
    Inos {
        first: Ino,
        count: u32,
    },
    /// The inode that lost a name, after the operation (of [`Op::Unlink`], [`Op::Rmdir`], and of an [`Op::Rename`] that replaces
    /// one).
    Removed(Attr),
    /// A lock that is in the way of an [`Op::Lock`]. Its owner and process are 0 if it is another session's.
    Locked(crate::FileLock),
    /// The sequence of the last record of a journal that was applied.
    Journal {
        applied: u64,
    },
    Cloning(crate::CloneProgress),
    /// Like [`Reply::Journal`], for a journal that may keep back only changes which take no more than `room` together.
    Reserved {
        applied: u64,
        room: crate::quota::Amount,
    },
}

/// The answer to an [`Op`].
pub type Outcome = Result<Reply, ErrorKind>;

/// A read-only question, answered from one consistent state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    Lookup {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    GetAttr {
        ino: Ino,
    },
    /// Like `GetAttr`. The session then keeps the inode open until [`Query::Close`] or the session's end.
    Open {
        ino: Ino,
    },
    Close {
        ino: Ino,
    },
    ReadLink {
        ino: Ino,
    },
    /// Entries after the name `after` (exclusive; `None` from the first), at most `limit`, in byte order of names.
    ReadDir {
        ino: Ino,
        after: Option<Vec<u8>>,
        limit: u32,
    },
    /// The extents of one chunk, in commit order.
    Slices {
        ino: Ino,
        chunk: u32,
    },
    StatFs,
    /// `..` of a directory. For any other inode, the directory that links to it; if several do, the one with the lowest number.
    Parent {
        ino: Ino,
    },
    /// One path of an inode, for messages to people; `None` when it has no name any more.
    PathOf {
        ino: Ino,
    },
    /// The next chunk that the client should merge. The leader leases it to the session until the session asks again or ends.
    NextMerge,
    /// The sources of a slice that the file shows, or of one of its sources, for which `added` is given.
    Sources {
        ino: Ino,
        slice: SliceId,
        added: Option<LogIndex>,
    },
    /// A page of the slices that the client should try to salvage.
    Endangered {
        from: Option<crate::EndangeredCursor>,
    },
    /// The first byte of committed data, or of a hole, at or after `offset`.
    Seek {
        ino: Ino,
        offset: u64,
        target: crate::SeekTarget,
    },
    /// All extended attributes of an inode.
    Xattrs {
        ino: Ino,
    },
    /// What the quotas mean for an inode.
    Usage {
        ino: Ino,
    },
    /// Which held lock conflicts with this one, for a client that has no session and so can take none.
    TestLock {
        ino: Ino,
        lock: crate::FileLock,
    },
    /// Like [`Query::Slices`], but has no extents if the cluster knows that a bucket has all their blocks (law 35).
    DoubtfulSlices {
        ino: Ino,
        chunk: u32,
    },
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirEntry {
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
    pub attr: Attr,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryReply {
    Done,
    Attr(Attr),
    Target(#[serde(with = "serde_bytes")] Vec<u8>),
    /// `more`: whether entries follow the last one.
    Entries {
        entries: Vec<DirEntry>,
        more: bool,
    },
    Slices(Vec<ExtentView>),
    StatFs {
        used_bytes: u64,
        used_inodes: u64,
        block_size: u32,
    },
    Parent(Ino),
    Path(Option<String>),
    Merge(Option<CrowdedChunk>),
    /// `None` if a program wrote all of the slice, or if every region has passed it.
    Sources(Option<crate::Sources>),
    Endangered {
        slices: Vec<crate::EndangeredSlice>,
        next: Option<crate::EndangeredCursor>,
    },
    Seek(crate::SeekResult),
    /// The attributes in byte order of names, and the version of the inode that has them.
    Xattrs {
        version: LogIndex,
        xattrs: Vec<crate::Xattr>,
    },
    Usage(crate::quota::UsageView),
    /// A lock that is in the way, if one is, and the file's version in the same state.
    TestLock {
        against: Option<crate::FileLock>,
        version: LogIndex,
    },
}
