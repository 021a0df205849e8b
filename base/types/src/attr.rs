//! File attributes as every part of the system sees them.

use crate::{Ino, LogIndex};
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The set-group-ID bit. A program runs as its group; what is made in a directory inherits the directory's group.
pub const SET_GID: u16 = 0o2000;
const SET_UID: u16 = 0o4000;
const GROUP_EXECUTE: u16 = 0o010;

/// A mode as a write by an ordinary user leaves it. The set-group-ID bit of a file that its group cannot execute gives no privilege, and stays.
pub fn without_set_id(mode: u16) -> u16 {
    mode & !if mode & GROUP_EXECUTE == 0 { SET_UID } else { SET_UID | SET_GID }
}

/// Seconds and nanoseconds since 1970; `nanos` is below 1,000,000,000.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timestamp {
    pub secs: i64,
    pub nanos: u32,
}

impl Timestamp {
    /// Converts an entry's time.
    pub fn from_log_time(time: crate::LogTime) -> Self {
        Timestamp { secs: (time.0 / 1_000_000) as i64, nanos: (time.0 % 1_000_000) as u32 * 1000 }
    }

    /// The time of a change that is made now, to an inode that was last changed at `last`. It is not before that, unless a clock was wrong.
    pub fn not_before(self, last: Timestamp) -> Timestamp {
        if last.is_far_ahead_of(self) { self } else { self.max(last) }
    }

    /// As [`crate::is_far_ahead`], to the second.
    pub fn is_far_ahead_of(self, now: Timestamp) -> bool {
        self.secs.saturating_sub(now.secs) > (crate::CLOCK_JUMP_US / 1_000_000) as i64
    }

    /// `None` for a time that the machine cannot express.
    pub fn to_system_time(self) -> Option<SystemTime> {
        let seconds = Duration::from_secs(self.secs.unsigned_abs());
        let whole = if self.secs < 0 { UNIX_EPOCH.checked_sub(seconds) } else { UNIX_EPOCH.checked_add(seconds) };
        whole?.checked_add(Duration::from_nanos(u64::from(self.nanos)))
    }

    /// The inverse of [`Timestamp::from_log_time`]; `None` before 1970 and for fractions of a microsecond.
    pub fn to_log_time(self) -> Option<crate::LogTime> {
        let micros = u64::try_from(self.secs).ok()?.checked_mul(1_000_000)?.checked_add(u64::from(self.nanos / 1000))?;
        let time = crate::LogTime(micros);
        (Timestamp::from_log_time(time) == self).then_some(time)
    }
}

/// The type of an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NodeKind {
    File,
    Directory,
    Symlink,
    Fifo,
    Socket,
    CharDevice,
    BlockDevice,
}

/// The flags of an inode. Their bits are part of the persisted and wire formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeFlags(pub u32);

impl InodeFlags {
    pub const NONE: InodeFlags = InodeFlags(0);
    /// The file was given an extent that shows only a part of its slice, and has not been empty since.
    pub const PARTIAL_SLICES: InodeFlags = InodeFlags(1 << 0);
    /// Nothing of the inode may change, except these two flags (`chattr +i`).
    pub const IMMUTABLE: InodeFlags = InodeFlags(1 << 1);
    /// A file may only grow at its end, and a directory may only get more names (`chattr +a`).
    pub const APPEND_ONLY: InodeFlags = InodeFlags(1 << 2);
    /// The inode has an access ACL that says more than its mode. This flag and the next three spare clients the query for extended
    /// attributes that an inode lacks.
    pub const ACCESS_ACL: InodeFlags = InodeFlags(1 << 3);
    /// The directory has a default ACL.
    pub const DEFAULT_ACL: InodeFlags = InodeFlags(1 << 4);
    /// The inode has file capabilities.
    pub const CAPABILITY: InodeFlags = InodeFlags(1 << 5);
    /// The inode has another extended attribute than those three.
    pub const OTHER_XATTRS: InodeFlags = InodeFlags(1 << 6);
    /// The file shows an object of another program, which [`crate::xattr::IMPORT_XATTR`] names. Its content cannot change.
    pub const IMPORTED: InodeFlags = InodeFlags(1 << 7);
    /// The inode was removed, and its only name is in the trash. Its attributes show 0 links.
    pub const TRASHED: InodeFlags = InodeFlags(1 << 12);
    /// The directory is the top of the trash, an hour or a bin. Names can only be taken out of it.
    pub const TRASH_DIRECTORY: InodeFlags = InodeFlags(1 << 13);
    /// The flags of all inodes in the trash.
    pub const TRASH: InodeFlags = InodeFlags::TRASHED.with(InodeFlags::TRASH_DIRECTORY);
    /// The inode belongs to a snapshot. Nothing of it may change, not even its flags.
    pub const SNAPSHOT: InodeFlags = InodeFlags(1 << 16);
    /// New subdirectories of this directory are spread over the zones.
    pub const SPREADS: InodeFlags = InodeFlags(1 << 17);
    /// The directory only has the name of one that lies in another zone.
    pub const JUNCTION: InodeFlags = InodeFlags(1 << 18);
    /// The directory has its name in another zone.
    pub const TOP: InodeFlags = InodeFlags(1 << 19);
    /// The inode has changed its zone. So its number does not say where it lies, and its version is no index.
    pub const MOVED: InodeFlags = InodeFlags(1 << 20);
    /// The flags that programs can set.
    pub const PROTECTIONS: InodeFlags = InodeFlags::IMMUTABLE.with(InodeFlags::APPEND_ONLY);
    /// The flags of all extended attributes.
    pub const XATTRS: InodeFlags = InodeFlags::ACCESS_ACL
        .with(InodeFlags::DEFAULT_ACL)
        .with(InodeFlags::CAPABILITY)
        .with(InodeFlags::OTHER_XATTRS)
        .with(InodeFlags::IMPORTED);

    pub const fn with(self, other: InodeFlags) -> InodeFlags {
        InodeFlags(self.0 | other.0)
    }

    /// Whether any of these flags is set.
    pub fn has_any(self, flags: InodeFlags) -> bool {
        self.0 & flags.0 != 0
    }

    /// Those of the flags that programs can set.
    pub fn protections(self) -> InodeFlags {
        InodeFlags(self.0 & InodeFlags::PROTECTIONS.0)
    }

    /// The protections as an argument of chattr(1), such as `=ai`.
    pub fn letters(self) -> String {
        let letter = |flag, letter| if self.has_any(flag) { letter } else { "" };
        format!("={}{}", letter(InodeFlags::APPEND_ONLY, "a"), letter(InodeFlags::IMMUTABLE, "i"))
    }

    /// Whether the flags let a program write to the file. `appends`: it writes only at the end.
    pub fn allow_write(self, appends: bool) -> bool {
        !self.has_any(InodeFlags::SNAPSHOT.with(if appends { InodeFlags::IMMUTABLE } else { InodeFlags::PROTECTIONS }))
    }

    pub fn is_empty(&self) -> bool {
        *self == InodeFlags::NONE
    }

    pub fn set(&mut self, flag: InodeFlags, on: bool) {
        self.0 = if on { self.0 | flag.0 } else { self.0 & !flag.0 };
    }
}

/// An inode's attributes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
// The derived code serves JSON. `crate::encoding` implements the traits, and has the binary form.
#[serde(remote = "Self")]
pub struct Attr {
    pub ino: Ino,
    pub kind: NodeKind,
    /// Permission, set-id and sticky bits: 0o0000 to 0o7777 inclusive.
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    pub nlink: u32,
    /// Length in bytes. For a symbolic link, the length of its target; for a directory, always 4096.
    pub size: u64,
    /// Bytes of a file that are known to lie in holes. It is never too high. A merge may lower it and keep the `version`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub holes: u64,
    /// Device number of a device node, else 0.
    pub rdev: u32,
    pub atime: Timestamp,
    pub mtime: Timestamp,
    pub ctime: Timestamp,
    /// Index of the last entry that changed this inode: equal versions mean equal content and attributes. An inode that has
    /// [moved](InodeFlags::MOVED) counts on from the version that it had, so only its own versions can be compared with it.
    pub version: LogIndex,
    #[serde(default, skip_serializing_if = "InodeFlags::is_empty")]
    pub flags: InodeFlags,
    /// When the inode was created; `None` if the volume was at version 1 then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub btime: Option<Timestamp>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Attr {
    /// Whether the inode has no name, not even in the trash.
    pub fn is_orphan(&self) -> bool {
        self.nlink == 0 && !self.flags.has_any(InodeFlags::TRASHED)
    }

    /// The bytes that are not known to lie in holes. `st_blocks` shows them.
    pub fn allocated(&self) -> u64 {
        self.size.saturating_sub(self.holes)
    }

    /// A mode that allows no more than the inode does, for use without its ACL. The group's bits of an inode with an ACL are the mask,
    /// and its entries may shut users out, so only the owner keeps permissions then.
    pub fn mode_without_acl(&self) -> u16 {
        if self.flags.has_any(InodeFlags::ACCESS_ACL) { self.mode & !0o077 } else { self.mode }
    }

    /// Attributes with one link and zero in every other field.
    pub fn zero(ino: Ino, kind: NodeKind) -> Attr {
        let time = Timestamp::default();
        Attr {
            ino,
            kind,
            mode: 0,
            uid: 0,
            gid: 0,
            nlink: 1,
            size: 0,
            holes: 0,
            rdev: 0,
            atime: time,
            mtime: time,
            ctime: time,
            version: LogIndex(0),
            flags: InodeFlags::NONE,
            btime: None,
        }
    }
}
