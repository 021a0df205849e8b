//! The row of an inode.

use crate::cut::Cut;
use crate::fail::Fail;
use crate::field::Field;
use crate::kv::{Space, StorageError};
use crate::packed::{self, BASE, Unpack, put_number, put_time};
use crate::row::{Extent, KINDS, StoredSlice, Value, kind_number, put_checksums, put_origin, read_checksums, read_origin};
use crate::slice_index::ExtentKey;
use crate::txn::SharedRead;
use crate::unnamed::Unnamed;
use farshore_types::zone::ZoneId;
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, LogIndex, LogTime, NodeKind, SessionId, SliceId, Timestamp};
use serde::{Deserialize, Serialize};

/// Size that `stat` shows for a directory.
const DIRECTORY_SIZE: u64 = 4096;

/// The kind of an inode, with the fields of that kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    File { size: u64, inline: Option<InlineExtent> },
    Directory { lease: Option<Lease> },
    Symlink { target: Vec<u8> },
    Fifo,
    Socket,
    CharDevice { rdev: u32 },
    BlockDevice { rdev: u32 },
}

/// A lease on a directory: only the holder changes names in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub holder: SessionId,
    /// Whether another session has recalled the lease.
    pub recalled: bool,
}

/// A file's extent at its first byte, if it was added when chunk 0 had no other extent. It is stored in the inode. Most files
/// have one block and only this extent, so they need no row for extents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InlineExtent {
    /// Length of the whole slice in bytes.
    pub length: u32,
    /// The entry that committed it.
    pub added: LogIndex,
    pub slice: StoredSlice,
}

/// An inode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Inode {
    pub body: Body,
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    pub nlink: u32,
    /// The directory that names the inode. Stale if the inode has several links: then the `l` rows have its directories.
    pub parent: Ino,
    pub version: LogIndex,
    pub ctime: Timestamp,
    /// `None`: equal to `ctime`.
    pub mtime: Option<Timestamp>,
    /// `None`: equal to `ctime`.
    pub atime: Option<Timestamp>,
    /// `None` for an inode that was made in version 1. It is a time of the log, as `ctime` is, and not after that.
    pub btime: Option<Timestamp>,
    pub flags: InodeFlags,
    /// The truncations and punches of a file that wait for its job.
    pub cuts: Vec<Cut>,
    /// Bytes of a file that are known to lie in holes; at most its length.
    pub holes: u64,
    /// Set until a file that was created without a name gets one.
    pub unnamed: Option<Unnamed>,
    pub moved: Option<Box<Moved>>,
}

/// Reads an inode that another row refers to. Its absence is damage.
pub(crate) fn named(shared: &impl SharedRead, ino: Ino) -> Result<Inode, StorageError> {
    let key = crate::key::inode(ino);
    shared.row(&key)?.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "a name refers to no inode"))
}

/// When a change is made, and by which entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamp {
    /// The client's time of the change, or else the volume's.
    pub time: Timestamp,
    pub version: LogIndex,
    /// The volume's time, if that can have gone back.
    pub clock: Option<Timestamp>,
}

impl Inode {
    /// Whether a truncation or a punch has cut this extent off the file, although it still has its row.
    pub fn has_cut_off(&self, key: ExtentKey, extent: &Extent) -> bool {
        self.cuts.iter().any(|cut| cut.removes(key, extent.position))
    }

    pub fn kind(&self) -> NodeKind {
        match self.body {
            Body::File { .. } => NodeKind::File,
            Body::Directory { .. } => NodeKind::Directory,
            Body::Symlink { .. } => NodeKind::Symlink,
            Body::Fifo => NodeKind::Fifo,
            Body::Socket => NodeKind::Socket,
            Body::CharDevice { .. } => NodeKind::CharDevice,
            Body::BlockDevice { .. } => NodeKind::BlockDevice,
        }
    }

    /// The length of a file; 0 for other kinds.
    pub fn size(&self) -> u64 {
        if let Body::File { size, .. } = self.body { size } else { 0 }
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.body, Body::Directory { .. })
    }

    pub fn is_junction(&self) -> bool {
        self.flags.has_any(InodeFlags::JUNCTION)
    }

    /// The version that clients see.
    pub fn shown_version(&self) -> LogIndex {
        self.moved.as_ref().map_or(self.version, |moved| LogIndex(moved.version.0 + (self.version.0 - moved.arrived.0)))
    }

    pub fn atime(&self) -> Timestamp {
        self.atime.unwrap_or(self.ctime)
    }

    pub fn mtime(&self) -> Timestamp {
        self.mtime.unwrap_or(self.ctime)
    }

    /// Sets all three times; equal ones are stored once.
    pub fn set_times(&mut self, atime: Timestamp, mtime: Timestamp, ctime: Timestamp) {
        self.ctime = ctime;
        self.atime = (atime != ctime).then_some(atime);
        self.mtime = (mtime != ctime).then_some(mtime);
    }

    /// The time of a change. It is never before the last change, because clients know the cluster's clock only roughly, unless a wrong
    /// clock has given that its time.
    pub fn time_of_change(&self, stamp: Stamp) -> Timestamp {
        let is_misdated = stamp.clock.is_some_and(|clock| self.ctime.is_far_ahead_of(clock));
        if is_misdated { stamp.time } else { stamp.time.max(self.ctime) }
    }

    /// Records a change of attributes, but not of content.
    pub fn changed(&mut self, stamp: Stamp) {
        let now = self.time_of_change(stamp);
        self.set_times(self.atime(), self.mtime(), now);
        self.version = stamp.version;
    }

    /// Records a change of content.
    pub fn modified(&mut self, stamp: Stamp) {
        let now = self.time_of_change(stamp);
        self.set_times(self.atime(), now, now);
        self.version = stamp.version;
    }

    pub fn attr(&self, ino: Ino) -> Attr {
        let (size, rdev) = match &self.body {
            Body::File { size, .. } => (*size, 0),
            Body::Directory { .. } => (DIRECTORY_SIZE, 0),
            Body::Symlink { target } => (target.len() as u64, 0),
            Body::CharDevice { rdev } | Body::BlockDevice { rdev } => (0, *rdev),
            Body::Fifo | Body::Socket => (0, 0),
        };
        Attr {
            ino,
            kind: self.kind(),
            mode: self.mode,
            uid: self.uid,
            gid: self.gid,
            // A program that holds a removed file open sees the same with a trash as without one.
            nlink: if self.is_trashed() { 0 } else { self.nlink },
            size,
            holes: self.holes,
            rdev,
            atime: self.atime(),
            mtime: self.mtime(),
            ctime: self.ctime,
            version: self.shown_version(),
            flags: if self.moved.is_some() { self.flags.with(InodeFlags::MOVED) } else { self.flags },
            btime: self.btime,
        }
    }

    /// The scope of a change of this row.
    pub fn scope(&self, ino: Ino) -> crate::Scope {
        crate::Scope::Changed { ino, directory: if self.is_directory() { ino } else { self.parent } }
    }
}

/// The outer `None` means invalid bytes, the inner one a directory without a lease.
fn read_lease(flags: u8, from: &mut Unpack) -> Option<Option<Lease>> {
    if flags & has::LEASE == 0 {
        return Some(None);
    }
    let holder = SessionId(from.bytes(16)?.try_into().ok()?);
    Some(Some(Lease { holder, recalled: flags & has::RECALLED != 0 }))
}

/// Flags of the fields that an inode's row contains because they differ from the usual value.
mod has {
    /// The number of links is not that of a new inode.
    pub const LINKS: u8 = 1 << 0;
    pub const MTIME: u8 = 1 << 1;
    pub const ATIME: u8 = 1 << 2;
    pub const INLINE: u8 = 1 << 3;
    /// The inline extent is not as long as the file.
    pub const INLINE_LENGTH: u8 = 1 << 4;
    /// The inode changed after the inline extent was committed.
    pub const INLINE_ADDED: u8 = 1 << 5;
    /// The inline extent was committed at another time than `mtime`.
    pub const INLINE_TIME: u8 = 1 << 6;
    /// The inline extent's slice has an origin bucket.
    pub const INLINE_ORIGIN: u8 = 1 << 7;
    /// For directories, which have no inline extent: the row has a lease.
    pub const LEASE: u8 = 1 << 3;
    /// For directories: the lease was recalled.
    pub const RECALLED: u8 = 1 << 4;
}

/// Padding in the row of an empty file, which grows by about this much when the first content is committed. LMDB has already
/// filled the row's page by then, and would split the page if the row grew.
const EMPTY_FILE_PADDING: [u8; 18] = [0; 18];

/// Usual modes. A row has the mode's position here instead of the mode.
const MODES: [u16; OTHER_MODE as usize] =
    [0o644, 0o755, 0o600, 0o700, 0o664, 0o775, 0o666, 0o777, 0o640, 0o750, 0o444, 0o555, 0o400, 0o660, 0o440];
/// Escape value for a mode that is not in [`MODES`]. The mode itself follows.
const OTHER_MODE: u8 = 15;
/// The bits above the mode's position are one of the constants in [`owner`].
const OWNER_SHIFT: u32 = 4;

/// How user and group are stored.
mod owner {
    /// Both are root; nothing follows.
    pub const ROOT: u8 = 0;
    /// Both have the same number, which follows.
    pub const SAME_ID: u8 = 1;
    /// The numbers of the user and of the group follow.
    pub const BOTH: u8 = 2;
}

/// Appends mode and owner: one byte for usual values, then the numbers that it does not cover.
fn put_owned(to: &mut Vec<u8>, mode: u16, uid: u32, gid: u32) {
    let number = MODES.iter().position(|usual| *usual == mode).map_or(OTHER_MODE, |at| at as u8);
    let whose = match (uid, gid) {
        (0, 0) => owner::ROOT,
        _ if uid == gid => owner::SAME_ID,
        _ => owner::BOTH,
    };
    to.push(whose << OWNER_SHIFT | number);
    if number == OTHER_MODE {
        put_number(to, mode);
    }
    if whose != owner::ROOT {
        put_number(to, uid);
    }
    if whose == owner::BOTH {
        put_number(to, gid);
    }
}

fn read_owned(from: &mut Unpack) -> Option<(u16, u32, u32)> {
    let first = from.byte()?;
    let number = first & ((1 << OWNER_SHIFT) - 1);
    let mode = if number == OTHER_MODE { from.number()? } else { *MODES.get(usize::from(number))? };
    match first >> OWNER_SHIFT {
        owner::ROOT => Some((mode, 0, 0)),
        owner::SAME_ID => from.number().map(|uid| (mode, uid, uid)),
        owner::BOTH => Some((mode, from.number()?, from.number()?)),
        _ => None,
    }
}

/// Number of links of a new inode.
fn usual_links(kind: NodeKind) -> u32 {
    if kind == NodeKind::Directory { 2 } else { 1 }
}

/// The kind is in the first byte, beside the version. Then follow: a byte of flags from [`has`]; mode and owner; parent; version;
/// ctime; mtime and atime relative to ctime; links; the fields of the kind.
impl Value for Inode {
    fn fields(&self) -> Vec<Field> {
        let flags = (!self.flags.is_empty()).then_some(Field::Flags(self.flags));
        let cuts = (!self.cuts.is_empty()).then(|| Field::Cuts(self.cuts.clone()));
        let of_slice = if let Body::File { inline: Some(inline), .. } = &self.body { inline.slice.field() } else { None };
        let of_space = (self.holes > 0).then_some(Field::Holes(self.holes)).into_iter().chain(self.unnamed.map(Field::Unnamed));
        flags
            .into_iter()
            .chain(cuts)
            .chain(of_space)
            .chain(of_slice)
            .chain(self.birth_field())
            .chain(self.moved.clone().map(Field::Moved))
            .collect()
    }

    fn set(&mut self, field: Field) -> Option<()> {
        match (field, &mut self.body) {
            (Field::Flags(flags), _) => self.flags = flags,
            (Field::Moved(moved), _) if moved.arrived <= self.version => self.moved = Some(moved),
            (Field::BornAtAtime, _) => self.btime = Some(self.atime()),
            (Field::BornBeforeCtime(micros), _) => {
                self.btime = Some(Timestamp::from_log_time(LogTime(self.ctime.to_log_time()?.0.checked_sub(micros)?)));
            }
            (Field::BornAfterCtime(micros @ 1..), _) => {
                self.btime = Some(Timestamp::from_log_time(LogTime(self.ctime.to_log_time()?.0.checked_add(micros)?)));
            }
            (Field::Cuts(cuts), Body::File { .. }) => self.cuts = cuts,
            (Field::Holes(holes), Body::File { size, .. }) if holes <= *size => self.holes = holes,
            (Field::Unnamed(unnamed), Body::File { .. }) => self.unnamed = Some(unnamed),
            (Field::StoredLengths(lengths), Body::File { inline: Some(inline), .. }) => {
                inline.slice.set_stored_lengths(lengths)?
            }
            _ => return None,
        }
        Some(())
    }

    fn low_bits(&self) -> u8 {
        kind_number(self.kind())
    }

    fn write(&self, to: &mut Vec<u8>) {
        let at = to.len();
        let mut flags = 0;
        to.push(flags);
        put_owned(to, self.mode, self.uid, self.gid);
        to.extend_from_slice(&packed::id(self.parent.0));
        put_number(to, self.version.0);
        put_time(to, BASE, self.ctime);
        for (time, bit) in [(self.mtime, has::MTIME), (self.atime, has::ATIME)] {
            if let Some(time) = time {
                flags |= bit;
                put_time(to, self.ctime.secs, time);
            }
        }
        if self.nlink != usual_links(self.kind()) {
            flags |= has::LINKS;
            put_number(to, self.nlink);
        }
        match &self.body {
            Body::File { size, inline } => {
                put_number(to, *size);
                if *size == 0 && inline.is_none() {
                    to.extend_from_slice(&EMPTY_FILE_PADDING);
                }
                if let Some(inline) = inline {
                    flags |= has::INLINE;
                    self.write_inline(to, &mut flags, *size, inline);
                }
            }
            Body::Symlink { target } => to.extend_from_slice(target),
            Body::CharDevice { rdev } | Body::BlockDevice { rdev } => put_number(to, *rdev),
            Body::Directory { lease: Some(lease) } => {
                flags |= has::LEASE;
                to.extend_from_slice(&lease.holder.0);
                if lease.recalled {
                    flags |= has::RECALLED;
                }
            }
            Body::Directory { lease: None } | Body::Fifo | Body::Socket => {}
        }
        to[at] = flags;
    }

    fn read(low_bits: u8, from: &mut Unpack) -> Option<Inode> {
        let kind = *KINDS.get(usize::from(low_bits))?;
        let flags = from.byte()?;
        let (mode, uid, gid) = read_owned(from)?;
        let parent = Ino(from.id()?);
        let version = LogIndex(from.number()?);
        let ctime = from.time(BASE)?;
        let mtime = if flags & has::MTIME != 0 { Some(from.time(ctime.secs)?) } else { None };
        let atime = if flags & has::ATIME != 0 { Some(from.time(ctime.secs)?) } else { None };
        let nlink = if flags & has::LINKS != 0 { from.number()? } else { usual_links(kind) };
        let body = match kind {
            NodeKind::File => {
                let size = from.number()?;
                if size == 0 && flags & has::INLINE == 0 && from.rest() != EMPTY_FILE_PADDING {
                    return None;
                }
                let mut body = Body::File { size, inline: None };
                if flags & has::INLINE != 0 {
                    let inline = read_inline(flags, size, version, (mtime.unwrap_or(ctime), ctime), from)?;
                    body = Body::File { size, inline: Some(inline) };
                }
                body
            }
            NodeKind::Directory => Body::Directory { lease: read_lease(flags, from)? },
            NodeKind::Symlink => Body::Symlink { target: from.rest().to_vec() },
            NodeKind::Fifo => Body::Fifo,
            NodeKind::Socket => Body::Socket,
            NodeKind::CharDevice => Body::CharDevice { rdev: from.number()? },
            NodeKind::BlockDevice => Body::BlockDevice { rdev: from.number()? },
        };
        Some(Inode {
            body,
            mode,
            uid,
            gid,
            nlink,
            parent,
            version,
            ctime,
            mtime,
            atime,
            btime: None,
            flags: InodeFlags::NONE,
            cuts: Vec::new(),
            holes: 0,
            unnamed: None,
            moved: None,
        })
    }
}

impl Inode {
    fn birth_field(&self) -> Option<Field> {
        let btime = self.btime?;
        if btime == self.atime() {
            return Some(Field::BornAtAtime);
        }
        let (changed, born) = (self.ctime.to_log_time()?.0, btime.to_log_time()?.0);
        Some(changed.checked_sub(born).map_or_else(|| Field::BornAfterCtime(born - changed), Field::BornBeforeCtime))
    }

    /// Appends the slice's id; its length, entry and time, each only if it differs from the file's; its origin and checksums.
    fn write_inline(&self, to: &mut Vec<u8>, flags: &mut u8, size: u64, inline: &InlineExtent) {
        let InlineExtent { length, added, slice } = inline;
        to.extend_from_slice(&packed::id(slice.id.0));
        if u64::from(*length) != size {
            *flags |= has::INLINE_LENGTH;
            put_number(to, *length);
        }
        if *added != self.version {
            *flags |= has::INLINE_ADDED;
            put_number(to, self.version.0.checked_sub(added.0).expect("a commit changes the inode"));
        }
        let time = Timestamp::from_log_time(slice.time);
        if time != self.mtime() {
            *flags |= has::INLINE_TIME;
            put_time(to, self.ctime.secs, time);
        }
        if slice.origin.is_some() {
            *flags |= has::INLINE_ORIGIN;
        }
        put_origin(to, slice.origin);
        put_checksums(to, &slice.checksums);
    }
}

fn read_inline(
    flags: u8,
    size: u64,
    version: LogIndex,
    (mtime, ctime): (Timestamp, Timestamp),
    from: &mut Unpack,
) -> Option<InlineExtent> {
    let id = SliceId(from.id()?);
    let length = if flags & has::INLINE_LENGTH != 0 { from.number()? } else { size.try_into().ok()? };
    let distance = if flags & has::INLINE_ADDED != 0 { from.number()? } else { 0 };
    let added = LogIndex(version.0.checked_sub(distance)?);
    let time = if flags & has::INLINE_TIME != 0 { from.time(ctime.secs)? } else { mtime };
    let origin = read_origin(flags & has::INLINE_ORIGIN != 0, from)?;
    let slice = StoredSlice::new(id, time.to_log_time()?, origin, read_checksums(from)?);
    Some(InlineExtent { length, added, slice })
}

/// The field of an inode that has changed its zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Moved {
    /// The entry that has brought it here.
    pub arrived: LogIndex,
    /// The version that clients saw then. Theirs is ahead of the row's by as much ever after, so a move changes none and none goes back.
    pub version: LogIndex,
    /// The zones that have a forward for it.
    pub trail: Vec<ZoneId>,
}

/// Returns a file's length, and takes its inline extent out of the inode. Fails for other kinds of inodes.
pub(crate) fn take_content(inode: &mut Inode) -> Result<(u64, Option<InlineExtent>), Fail> {
    match &mut inode.body {
        Body::File { size, inline } => Ok((*size, inline.take())),
        Body::Directory { .. } => Err(ErrorKind::IsDirectory.into()),
        _ => Err(ErrorKind::InvalidArgument.into()),
    }
}
