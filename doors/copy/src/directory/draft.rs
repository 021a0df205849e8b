//! Local files, links and special files that appear whole. Each is made under a temporary name, and then renamed.

use super::attributes::{self, offer, xattrs};
use super::top::{Top, decode_device, mode_in};
use crate::job::is_acl;
use crate::{Attributes, Inherit};
use farshore_client::internal::copies::SHARED_BITS;
use farshore_control::internal::drafts::{Drafts, draft_name};
use farshore_types::NewNode;
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{IntoRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, fchown};
use std::path::PathBuf;
use std::sync::Arc;

/// The mode of a draft that will get one of its own.
const PRIVATE: u32 = 0o600;

/// A temporary name, which is removed when this is dropped.
struct Temporary {
    parent: Arc<OwnedFd>,
    name: String,
    final_name: Vec<u8>,
    is_renamed: bool,
    /// A command that is interrupted drops nothing, and removes the paths that it has noted here.
    noted: (Arc<Drafts>, PathBuf),
}

impl Temporary {
    fn new(top: &Top, key: &[u8]) -> io::Result<Temporary> {
        let ((parent, final_name), name) = (top.parent(key, true)?, draft_name());
        let path = top.path.join(OsStr::from_bytes(key)).with_file_name(&name);
        top.drafts.begin_here(path.clone());
        Ok(Temporary { parent, name, final_name: final_name.to_vec(), is_renamed: false, noted: (top.drafts.clone(), path) })
    }

    fn open(&self, name: &[u8]) -> io::Result<File> {
        attributes::open(|flags| {
            Ok(fs::openat(&self.parent, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?.into())
        })
    }

    /// Gives `file`, which has this name, its attributes and then its final name.
    fn publish(mut self, file: &File, attributes: &Attributes) -> io::Result<()> {
        let outcome = offer(file, attributes)?;
        fs::renameat(&self.parent, &self.name, &self.parent, &self.final_name)?;
        self.is_renamed = true;
        outcome
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.is_renamed {
            // If this fails, a later copy sweeps it.
            let _ = fs::unlinkat(&self.parent, &self.name, AtFlags::empty());
        }
        self.noted.0.end_here(&self.noted.1);
    }
}

pub(super) struct Draft {
    temporary: Temporary,
    file: File,
    attributes: Attributes,
    inherit: Inherit,
}

impl Draft {
    pub fn create(top: &Top, key: &[u8], attributes: Attributes, inherit: Inherit) -> io::Result<Draft> {
        let (temporary, flags) = (Temporary::new(top, key)?, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC);
        let mode = Mode::from(match inherit {
            Inherit::Access(limit) if attributes.change.mode.is_none() => u32::from(mode_in(&temporary.parent, limit)?) & 0o666,
            _ => PRIVATE,
        });
        Ok(Draft { file: fs::openat(&temporary.parent, &temporary.name, flags, mode)?.into(), temporary, attributes, inherit })
    }

    /// Appends a part. One without data ends a hole.
    pub fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if data.is_empty() { self.file.set_len(offset) } else { self.file.write_all_at(data, offset) }
    }

    pub fn publish(mut self) -> io::Result<()> {
        // A file system behind a network reports a failed write when a descriptor is closed, which `drop` would ignore.
        flush(&self.file)?;
        match (self.inherit, self.attributes.change.mode) {
            (Inherit::Owner(uid, gid), _) => drop(self.give_away(uid, gid)),
            (Inherit::Access(_), Some(mode)) if self.take_access().is_err() => {
                self.attributes.change.mode = Some(mode & !SHARED_BITS)
            }
            _ => {}
        }
        self.temporary.publish(&self.file, &self.attributes)
    }

    /// Only root gives files to other owners. Other users give them to their own groups.
    fn give_away(&self, uid: u32, gid: Option<u32>) -> io::Result<()> {
        fchown(&self.file, Some(uid), gid).or_else(|_| fchown(&self.file, None, gid))
    }

    fn take_access(&mut self) -> io::Result<()> {
        let old = self.temporary.open(&self.temporary.final_name)?;
        let (was, is) = (old.metadata()?, self.file.metadata()?);
        if !was.is_file() {
            return Err(Errno::LOOP.into());
        } else if (was.uid(), was.gid()) != (is.uid(), is.gid()) {
            self.give_away(was.uid(), Some(was.gid()))?;
        }
        self.attributes.xattrs = xattrs(&old)?.into_iter().filter(|xattr| is_acl(&xattr.name)).collect();
        self.attributes.replaces = Some(is_acl);
        Ok(())
    }
}

fn flush(file: &File) -> io::Result<()> {
    // SAFETY: the descriptor is a new one, which nothing else uses or closes.
    if unsafe { libc::close(file.try_clone()?.into_raw_fd()) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes a symbolic link, a FIFO, a socket or a device.
pub(super) fn make(top: &Top, key: &[u8], node: &NewNode, attributes: &Attributes) -> io::Result<()> {
    let temporary = Temporary::new(top, key)?;
    let special =
        |kind, device| fs::mknodat(&temporary.parent, &temporary.name, kind, Mode::from(PRIVATE), decode_device(device));
    match node {
        NewNode::Symlink(target) => fs::symlinkat(&target[..], &temporary.parent, &temporary.name),
        NewNode::Fifo => special(FileType::Fifo, 0),
        NewNode::Socket => special(FileType::Socket, 0),
        NewNode::CharDevice(device) => special(FileType::CharacterDevice, *device),
        NewNode::BlockDevice(device) => special(FileType::BlockDevice, *device),
        NewNode::File | NewNode::Directory => Err(Errno::INVAL),
    }?;
    let made = temporary.open(temporary.name.as_bytes())?;
    temporary.publish(&made, attributes)
}
