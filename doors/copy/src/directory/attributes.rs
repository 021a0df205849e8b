//! Reads and sets the attributes of a local inode.
//!
//! Each call goes through the descriptor's path in `/proc`. That needs no permission to read, works for every kind of inode, and reaches the
//! same inode even if somebody exchanges its name for a link meanwhile.

use crate::Attributes;
use crate::entry::is_portable;
use farshore_client::SetAttr;
use farshore_client::copies::Step;
use farshore_types::name::quoted;
use farshore_types::xattr::MAX_XATTR_VALUE;
use farshore_types::{TimeChange, Xattr};
use rustix::fs::{self, AtFlags, CWD, Gid, Mode, Timespec, Timestamps, UTIME_OMIT, Uid, XattrFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// The bytes that `get` writes into a buffer. No value and no list of names is longer than that.
fn fetch(get: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> rustix::io::Result<Vec<u8>> {
    let mut bytes = vec![0; MAX_XATTR_VALUE];
    get(&mut bytes).map(|length| bytes[..length].to_vec())
}

/// A file system that has none is no error. Those of a file that this user may not read are left out, but an ACL can always be read.
pub(super) fn xattrs(file: &File) -> io::Result<Vec<Xattr>> {
    let path = path_of(file);
    let names = match fetch(|names| fs::listxattr(&path, names)) {
        Err(Errno::NOTSUP) => Vec::new(),
        names => names?,
    };
    let read = |name: &[u8]| match fetch(|value| fs::getxattr(&path, name, value)) {
        Err(Errno::NODATA | Errno::ACCESS) => None,
        value => Some(value.map(|value| Xattr { name: name.to_vec(), value }).map_err(io::Error::from)),
    };
    names.split(|byte| *byte == 0).filter(|name| is_portable(name)).filter_map(read).collect()
}

/// The inner error is that of a [`Step::Set`].
pub(super) fn offer(file: &File, attributes: &Attributes) -> io::Result<io::Result<()>> {
    let (path, present, mut outcome) = (path_of(file), file.metadata()?, Ok(()));
    let xattrs = if attributes.replaces.is_some() { xattrs(file)? } else { Vec::new() };
    for step in attributes.steps((present.mode() & 0o7777) as u16, (present.uid(), present.gid()), &xattrs) {
        match step {
            Step::Change(change) => apply(file, change)?,
            Step::Remove(name) => fs::removexattr(&path, name)?,
            Step::Set(Xattr { name, value }) => {
                // The number is left out: ENOSPC here means that one file has no room for the attribute, and not that the disk is full.
                let refused = |error| io::Error::other(format!("the extended attribute {}: {error}", quoted(&name)));
                outcome = outcome.and(fs::setxattr(&path, &name[..], &value, XattrFlags::empty()).map_err(refused));
            }
        }
    }
    Ok(outcome)
}

/// The owner comes first, because its change clears the set-id bits.
fn apply(file: &File, SetAttr { mode, uid, gid, mtime, .. }: SetAttr) -> io::Result<()> {
    if uid.or(gid).is_some() {
        fs::chownat(file, "", uid.map(Uid::from_raw), gid.map(Gid::from_raw), AtFlags::EMPTY_PATH)?;
    }
    if let Some(mode) = mode {
        fs::chmod(path_of(file), Mode::from(u32::from(mode)))?;
    }
    if let Some(TimeChange::At(time)) = mtime {
        let last_modification = Timespec { tv_sec: time.secs, tv_nsec: time.nanos.into() };
        let times = Timestamps { last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT }, last_modification };
        fs::utimensat(CWD, path_of(file), &times, AtFlags::empty())?;
    }
    Ok(())
}
