//! Reads and sets the attributes of a local inode.
//!
//! Each call goes through the descriptor's path in `/proc`. That needs no permission to read, works for every kind of inode, and reaches the
//! same inode even if somebody exchanges its name for a link meanwhile. Without `/proc`, the calls take a descriptor that can read, which
//! only files and directories have.

use crate::Attributes;
use crate::entry::is_portable;
use farshore_client::internal::SetAttr;
use farshore_client::internal::copies::Step;
use farshore_types::name::quoted;
use farshore_types::xattr::MAX_XATTR_VALUE;
use farshore_types::{TimeChange, Xattr};
use rustix::fs::{self, AtFlags, CWD, Gid, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT, Uid, XattrFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;

static HAS_PROC: LazyLock<bool> = LazyLock::new(|| std::path::Path::new("/proc/self/fd").is_dir());

fn path_of(file: &File) -> Option<String> {
    HAS_PROC.then(|| format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Calls the first function with the file's path if it has one, and else the second with its descriptor.
macro_rules! call {
    ($by_path:ident, $by_descriptor:ident, $file:expr, $($argument:expr),+) => {
        match path_of($file) {
            Some(path) => fs::$by_path(path, $($argument),+),
            None => fs::$by_descriptor($file, $($argument),+),
        }
    };
}

/// `open` opens an inode with these flags.
pub(super) fn open(open: impl Fn(OFlags) -> io::Result<File>) -> io::Result<File> {
    let file = open(OFlags::PATH)?;
    let needs_reading = !*HAS_PROC && file.metadata().is_ok_and(|found| found.is_file() || found.is_dir());
    if needs_reading { open(OFlags::RDONLY | OFlags::NONBLOCK) } else { Ok(file) }
}

/// The bytes that `get` writes into a buffer. No value and no list of names is longer than that.
fn fetch(get: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> rustix::io::Result<Vec<u8>> {
    let mut bytes = vec![0; MAX_XATTR_VALUE];
    get(&mut bytes).map(|length| bytes[..length].to_vec())
}

/// A file system that has none is no error. Those of a file that this user may not read are left out, but an ACL can always be read.
pub(super) fn xattrs(file: &File) -> io::Result<Vec<Xattr>> {
    let names = match fetch(|names| call!(listxattr, flistxattr, file, names)) {
        Err(Errno::NOTSUP | Errno::BADF) => Vec::new(),
        names => names?,
    };
    let read = |name: &[u8]| match fetch(|value| call!(getxattr, fgetxattr, file, name, value)) {
        Err(Errno::NODATA | Errno::ACCESS) => None,
        value => Some(value.map(|value| Xattr { name: name.to_vec(), value }).map_err(io::Error::from)),
    };
    names.split(|byte| *byte == 0).filter(|name| is_portable(name)).filter_map(read).collect()
}

/// The inner error is that of a [`Step::Set`].
pub(super) fn offer(file: &File, attributes: &Attributes) -> io::Result<io::Result<()>> {
    let (present, mut outcome) = (file.metadata()?, Ok(()));
    let xattrs = if attributes.replaces.is_some() { xattrs(file)? } else { Vec::new() };
    for step in attributes.steps((present.mode() & 0o7777) as u16, (present.uid(), present.gid()), &xattrs) {
        match step {
            Step::Change(change) => apply(file, change)?,
            Step::Remove(name) => call!(removexattr, fremovexattr, file, name)?,
            Step::Set(Xattr { name, value }) => {
                // The number is left out: ENOSPC here means that one file has no room for the attribute, and not that the disk is full.
                let refused = |error| io::Error::other(format!("the extended attribute {}: {error}", quoted(&name)));
                outcome = outcome.and(call!(setxattr, fsetxattr, file, &name[..], &value, XattrFlags::empty()).map_err(refused));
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
        let changed = call!(chmod, fchmod, file, Mode::from(u32::from(mode)));
        changed.map_err(|error| {
            if error == Errno::BADF { io::Error::other("a special file needs /proc; mount it") } else { error.into() }
        })?;
    }
    if let Some(TimeChange::At(time)) = mtime {
        let last_modification = Timespec { tv_sec: time.secs, tv_nsec: time.nanos.into() };
        let times = Timestamps { last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT }, last_modification };
        path_of(file).map_or_else(|| fs::futimens(file, &times), |path| fs::utimensat(CWD, path, &times, AtFlags::empty()))?;
    }
    Ok(())
}
