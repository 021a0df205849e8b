//! The release's compact numbers, and its rows of inodes and extents, which are made of them.
//!
//! This reader shares no code with `farshore-meta`, so that [`crate::verify`] compares two independent readings.

use farshore_types::{BucketId, Incarnation, LogTime, NodeKind, RegionId, SliceId, Timestamp};

/// Times count their seconds from 2026-01-01, unless they are relative to another time of the row.
const BASE: i64 = 1_767_225_600;
/// An id has its slot above a counter of so many bits. Slots from `WIDE_SLOT` on have two bytes of their own.
const COUNTER_BITS: u32 = 48;
const WIDE_SLOT: u64 = 31;
const KINDS: [NodeKind; 7] = [
    NodeKind::File,
    NodeKind::Directory,
    NodeKind::Symlink,
    NodeKind::Fifo,
    NodeKind::Socket,
    NodeKind::CharDevice,
    NodeKind::BlockDevice,
];
/// Modes that are stored as their position in this list.
const MODES: [u16; 15] =
    [0o644, 0o755, 0o600, 0o700, 0o664, 0o775, 0o666, 0o777, 0o640, 0o750, 0o444, 0o555, 0o400, 0o660, 0o440];

/// The flags in the second byte of an inode's row.
pub mod has {
    pub const LINKS: u8 = 1 << 0;
    pub const MTIME: u8 = 1 << 1;
    pub const ATIME: u8 = 1 << 2;
    pub const INLINE: u8 = 1 << 3;
    pub const INLINE_LENGTH: u8 = 1 << 4;
    pub const INLINE_ADDED: u8 = 1 << 5;
    pub const INLINE_TIME: u8 = 1 << 6;
    pub const INLINE_ORIGIN: u8 = 1 << 7;
    /// These two are for directories.
    pub const LEASE: u8 = 1 << 3;
    pub const RECALLED: u8 = 1 << 4;
}

/// The key of an inode's row, in the release and in version 1.
pub fn inode_key(ino: u64) -> Vec<u8> {
    let (slot, counter) = (ino >> COUNTER_BITS, ino & ((1 << COUNTER_BITS) - 1));
    let digits = &counter.to_be_bytes()[counter.leading_zeros() as usize / 8..];
    let length = digits.len() as u8;
    let [high, low] = (slot as u16).to_be_bytes();
    let head = if slot < WIDE_SLOT { vec![low << 3 | length] } else { vec![(WIDE_SLOT as u8) << 3, high, low, length] };
    [b"i", &head[..], digits].concat()
}

/// The kind in the low bits of the first byte of an inode or a directory entry.
pub fn kind(first: u8) -> Option<NodeKind> {
    KINDS.get(usize::from(first & 0x0F)).copied()
}

/// Takes values from the front of bytes. Each is `None` if the bytes are invalid.
pub struct Unpack<'a>(pub &'a [u8]);

impl<'a> Unpack<'a> {
    fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn byte(&mut self) -> Option<u8> {
        Some(self.bytes(1)?[0])
    }

    pub fn id(&mut self) -> Option<u64> {
        let head = self.byte()?;
        let (slot, length) = match u64::from(head >> 3) {
            WIDE_SLOT => (u64::from(u16::from_be_bytes([self.byte()?, self.byte()?])), self.byte()?),
            slot => (slot, head & 7),
        };
        let counter = self.bytes(usize::from(length))?.iter().fold(0, |counter, byte| counter << 8 | u64::from(*byte));
        (counter >> COUNTER_BITS == 0).then_some(slot << COUNTER_BITS | counter)
    }

    /// A number in groups of seven bits, as postcard has it.
    fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let (number, rest) = postcard::take_from_bytes::<u64>(self.0).ok()?;
        self.0 = rest;
        number.try_into().ok()
    }

    fn time(&mut self, base: i64) -> Option<Timestamp> {
        let (zigzag, fraction): (u64, u64) = (self.number()?, self.number()?);
        let secs = base.wrapping_add((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
        let nanos = if fraction & 1 == 0 { (fraction >> 1).checked_mul(1000)? } else { fraction >> 1 };
        Some(Timestamp { secs, nanos: nanos.try_into().ok()? })
    }

    /// The end of a row with a slice: its origin, and the checksums of its blocks.
    fn slice(&mut self, extent: Extent, has_origin: bool) -> Option<Extent> {
        let origin = match has_origin {
            true => Some(BucketId { region: RegionId(self.byte()?), incarnation: Incarnation(self.number()?) }),
            false => None,
        };
        let (checksums, []) = std::mem::take(&mut self.0).as_chunks() else { return None };
        Some(Extent { origin, checksums: checksums.iter().copied().map(u32::from_be_bytes).collect(), ..extent })
    }
}

/// An extent with its whole slice. A hole has the id 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    pub position: u32,
    pub length: u32,
    pub id: SliceId,
    pub origin: Option<BucketId>,
    pub checksums: Vec<u32>,
}

impl Extent {
    pub fn read(row: &[u8]) -> Option<Extent> {
        let mut from = Unpack(row);
        let parts = from.byte()? & 0x0F;
        let hole = Extent { position: from.number()?, length: from.number()?, ..Extent::default() };
        if parts == 0 {
            return from.0.is_empty().then_some(hole);
        }
        let (id, _committed) = (SliceId(from.id()?), from.time(BASE)?);
        from.slice(Extent { id, ..hole }, parts == 2).filter(|_| parts <= 2)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inode {
    pub kind: NodeKind,
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    pub nlink: u32,
    pub size: u64,
    pub rdev: u32,
    /// Access, modification and change.
    pub times: [Timestamp; 3],
    pub version: u64,
    pub parent: u64,
    pub target: Vec<u8>,
    pub inline: Option<Extent>,
    /// When a directory's lease was recalled, and the number of bytes that this time takes at the row's end.
    pub recalled: Option<(LogTime, usize)>,
}

impl Inode {
    pub fn read(row: &[u8]) -> Option<Inode> {
        let mut from = Unpack(row);
        let (kind, flags, owner) = (kind(from.byte()?)?, from.byte()?, from.byte()?);
        let is_set = |flag: u8| flags & flag != 0;
        let mode = MODES.get(usize::from(owner & 0x0F)).copied().or_else(|| from.number())?;
        let (uid, gid) = match owner >> 4 {
            0 => (0, 0),
            1 => from.number().map(|uid| (uid, uid))?,
            2 => (from.number()?, from.number()?),
            _ => return None,
        };
        let (parent, version, ctime) = (from.id()?, from.number()?, from.time(BASE)?);
        let mtime = if is_set(has::MTIME) { from.time(ctime.secs)? } else { ctime };
        let atime = if is_set(has::ATIME) { from.time(ctime.secs)? } else { ctime };
        let nlink = if is_set(has::LINKS) { from.number()? } else { 1 + u32::from(kind == NodeKind::Directory) };
        let (times, target) = ([atime, mtime, ctime], Vec::new());
        let mut inode =
            Inode { kind, mode, uid, gid, nlink, size: 0, rdev: 0, times, version, parent, target, inline: None, recalled: None };
        match kind {
            NodeKind::File => {
                inode.size = from.number()?;
                if is_set(has::INLINE) {
                    inode.inline = Some(read_inline(&mut from, flags, &inode)?);
                } else if inode.size == 0 {
                    // The row of an empty file is padded.
                    from.bytes(18)?;
                }
            }
            NodeKind::Directory => {
                inode.size = 4096;
                if is_set(has::LEASE) {
                    let _holder = from.bytes(16)?;
                    if is_set(has::RECALLED) {
                        let length = from.0.len();
                        inode.recalled = Some((from.time(ctime.secs)?.to_log_time()?, length));
                    }
                }
            }
            NodeKind::Symlink => {
                inode.target = std::mem::take(&mut from.0).to_vec();
                inode.size = inode.target.len() as u64;
            }
            NodeKind::CharDevice | NodeKind::BlockDevice => inode.rdev = from.number()?,
            NodeKind::Fifo | NodeKind::Socket => {}
        }
        from.0.is_empty().then_some(inode)
    }
}

fn read_inline(from: &mut Unpack, flags: u8, inode: &Inode) -> Option<Extent> {
    let id = SliceId(from.id()?);
    let length = if flags & has::INLINE_LENGTH != 0 { from.number()? } else { inode.size.try_into().ok()? };
    if flags & has::INLINE_ADDED != 0 {
        from.number::<u64>()?;
    }
    if flags & has::INLINE_TIME != 0 {
        from.time(inode.times[2].secs)?;
    }
    from.slice(Extent { length, id, ..Extent::default() }, flags & has::INLINE_ORIGIN != 0)
}
