//! Attributes and extended attributes of inodes.

use crate::boundary::{Failure, Result, bytes, fill, guard, store, string};
use crate::clients::on_volume;
use farshore_client::Volume;
use farshore_client::internal::SetAttr;
use farshore_types::{Attr, Ino, InodeFlags, LogIndex, NodeKind, TimeChange, Timestamp, XattrMode};
use std::ffi::c_char;

const NANOS_PER_MILLI: u32 = 1_000_000;
const MODE_BITS: u16 = 0o7777;

/// `farshore_stat`.
#[repr(C)]
pub struct Stat {
    inode: u64,
    version: u64,
    size: u64,
    atime_ms: i64,
    mtime_ms: i64,
    mode: u32,
    uid: u32,
    gid: u32,
    flags: u32,
}

impl From<&Attr> for Stat {
    fn from(attr: &Attr) -> Stat {
        let milliseconds = |time: Timestamp| time.secs.saturating_mul(1000).saturating_add((time.nanos / NANOS_PER_MILLI).into());
        let kind = match attr.kind {
            NodeKind::File => libc::S_IFREG,
            NodeKind::Directory => libc::S_IFDIR,
            NodeKind::Symlink => libc::S_IFLNK,
            NodeKind::Fifo => libc::S_IFIFO,
            NodeKind::Socket => libc::S_IFSOCK,
            NodeKind::CharDevice => libc::S_IFCHR,
            NodeKind::BlockDevice => libc::S_IFBLK,
        };
        Stat {
            inode: attr.ino.number(),
            version: attr.version.0,
            size: attr.size,
            atime_ms: milliseconds(attr.atime),
            mtime_ms: milliseconds(attr.mtime),
            mode: kind | u32::from(attr.mode),
            uid: attr.uid,
            gid: attr.gid,
            flags: attr.flags.0 & InodeFlags::ACCESS_ACL.with(InodeFlags::DEFAULT_ACL).0,
        }
    }
}

pub fn checked_mode(mode: i64) -> Result<u16> {
    u16::try_from(mode).ok().filter(|mode| *mode <= MODE_BITS).ok_or_else(|| Failure::invalid("a mode is at most 07777"))
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_getattr(client: i64, inode: u64, stat: *mut Stat) -> i64 {
    guard(|| {
        let attr = on_volume(client, |volume| async move { Ok(volume.getattr(Ino::from_number(inode)).await?) })?;
        unsafe { store(stat, Stat::from(&attr)) }
    })
}

#[unsafe(no_mangle)]
pub extern "C" fn farshore_setattr(
    client: i64,
    inode: u64,
    mode: i64,
    uid: i64,
    gid: i64,
    size: i64,
    atime_ms: i64,
    mtime_ms: i64,
) -> i64 {
    guard(|| {
        let given = |value: i64| (value >= 0).then_some(value);
        let id = |id| u32::try_from(id).map_err(|_| Failure::invalid("the id of a user or a group has 32 bits"));
        let time = |ms: i64| TimeChange::At(Timestamp { secs: ms / 1000, nanos: (ms % 1000) as u32 * NANOS_PER_MILLI });
        let change = SetAttr {
            mode: given(mode).map(checked_mode).transpose()?,
            uid: given(uid).map(id).transpose()?,
            gid: given(gid).map(id).transpose()?,
            size: u64::try_from(size).ok(),
            atime: given(atime_ms).map(time),
            mtime: given(mtime_ms).map(time),
        };
        on_volume(client, |volume| async move { Ok(volume.setattr(Ino::from_number(inode), change).await.map(|_| 0)?) })
    })
}

/// Attributes with which the volume finds extended attributes that are at least as new as `version`. Those in its cache may be older.
async fn at_least(volume: &Volume, inode: u64, version: u64) -> Result<Attr> {
    let attr = volume.getattr(Ino::from_number(inode)).await?;
    Ok(if attr.version.0 < version { Attr { version: LogIndex(version), flags: InodeFlags::XATTRS, ..attr } } else { attr })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_getxattr(
    client: i64,
    inode: u64,
    version: u64,
    name: *const c_char,
    buffer: *mut u8,
    capacity: u32,
) -> i64 {
    guard(|| {
        let name = unsafe { string(name) }?;
        let value = on_volume(client, |volume| async move {
            let value = volume.xattr(&at_least(&volume, inode, version).await?, &name).await?;
            value.ok_or_else(|| Failure::new(libc::ENODATA, format!("there is no attribute {}", name.escape_ascii())))
        })?;
        unsafe { fill(buffer, capacity, &value) }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_listxattr(client: i64, inode: u64, version: u64, buffer: *mut u8, capacity: u32) -> i64 {
    guard(|| {
        let all = on_volume(client, |volume| async move { Ok(volume.xattrs(&at_least(&volume, inode, version).await?).await?) })?;
        let names: Vec<u8> = all.iter().flat_map(|xattr| xattr.name.iter().copied().chain([0])).collect();
        unsafe { fill(buffer, capacity, &names) }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_setxattr(
    client: i64,
    inode: u64,
    name: *const c_char,
    value: *const u8,
    length: u32,
    flags: i32,
) -> i64 {
    guard(|| {
        let (name, value) = unsafe { (string(name)?, bytes(value, length)?) };
        let mode = match flags {
            0 => XattrMode::Set,
            libc::XATTR_CREATE => XattrMode::Create,
            libc::XATTR_REPLACE => XattrMode::Replace,
            _ => return Err(Failure::invalid("the flags must be 0, XATTR_CREATE or XATTR_REPLACE")),
        };
        on_volume(
            client,
            |volume| async move { Ok(volume.set_xattr(Ino::from_number(inode), &name, &value, mode).await.map(|_| 0)?) },
        )
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_removexattr(client: i64, inode: u64, name: *const c_char) -> i64 {
    guard(|| {
        let name = unsafe { string(name) }?;
        on_volume(client, |volume| async move { Ok(volume.remove_xattr(Ino::from_number(inode), &name).await.map(|_| 0)?) })
    })
}
