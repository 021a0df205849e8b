//! Local files and links that appear whole. Each is made under a temporary name of `farshore cp`'s kind, and then renamed.

use super::acl;
use super::top::Top;
use crate::Attributes;
use crate::content::is_hole;
use crate::job::SHARED_BITS;
use farshore_control::drafts::draft_name;
use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT, Uid};
use std::fs::File;
use std::io;
use std::os::fd::{IntoRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

/// A temporary name, which is removed when this is dropped.
struct Temporary {
    parent: Arc<OwnedFd>,
    /// `None` after the rename.
    name: Option<String>,
    final_name: Vec<u8>,
}

impl Temporary {
    fn new<T>(top: &Top, key: &[u8], make: impl FnOnce(&OwnedFd, &str) -> rustix::io::Result<T>) -> io::Result<(Temporary, T)> {
        let ((parent, final_name), name) = (top.parent(key, true)?, draft_name());
        let made = make(&parent, &name)?;
        Ok((Temporary { parent, name: Some(name), final_name: final_name.to_vec() }, made))
    }

    fn name(&self) -> &str {
        self.name.as_deref().expect("the rename consumes it")
    }

    fn rename(mut self) -> io::Result<()> {
        fs::renameat(&self.parent, self.name(), &self.parent, &self.final_name)?;
        self.name = None;
        Ok(())
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Some(name) = &self.name {
            // If this fails, a later sync sweeps it.
            let _ = fs::unlinkat(&self.parent, name, AtFlags::empty());
        }
    }
}

pub(super) struct Draft {
    temporary: Temporary,
    file: File,
}

impl Draft {
    /// A file that will get a mode of its own is private until then.
    pub fn create(top: &Top, key: &[u8], attributes: Attributes) -> io::Result<Draft> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mode = Mode::from(if attributes.mode.is_some() { 0o600 } else { 0o666 });
        let (temporary, file) = Temporary::new(top, key, |parent, name| fs::openat(parent, name, flags, mode))?;
        Ok(Draft { temporary, file: file.into() })
    }

    /// Appends a part.
    pub fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if is_hole(data) { self.file.set_len(offset + data.len() as u64) } else { self.file.write_all_at(data, offset) }
    }

    /// A mode without an owner is that of a file which this one replaces.
    pub fn publish(self, mut attributes: Attributes) -> io::Result<()> {
        // A file system behind a network reports a failed write when a descriptor is closed, which `drop` would ignore.
        flush(&self.file)?;
        if attributes.mode.is_some() && attributes.owner.is_none() && self.inherit().is_err() {
            attributes.mode = attributes.mode.map(|mode| mode & !SHARED_BITS);
        }
        apply(&self.file, attributes)?;
        self.temporary.rename()
    }

    /// Takes the group and the ACL of the file that has the name, and its owner if this user may give files away (law 36).
    fn inherit(&self) -> io::Result<()> {
        let Temporary { parent, final_name, .. } = &self.temporary;
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let old = File::from(fs::openat(parent, final_name, flags, Mode::empty())?);
        let (was, is) = (old.metadata()?, self.file.metadata()?);
        if (was.uid(), was.gid()) != (is.uid(), is.gid()) {
            let chown = |uid| std::os::unix::fs::fchown(&self.file, uid, Some(was.gid()));
            chown(Some(was.uid())).or_else(|_| chown(None))?;
        }
        acl::write(&self.file, acl::read(|name, value| fs::fgetxattr(&old, name, value))?.as_deref())
    }
}

fn flush(file: &File) -> io::Result<()> {
    // SAFETY: the descriptor is a new one, which nothing else uses or closes.
    if unsafe { libc::close(file.try_clone()?.into_raw_fd()) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

pub(super) fn link(top: &Top, key: &[u8], target: &[u8], owner: Option<(u32, u32)>) -> io::Result<()> {
    let (temporary, ()) = Temporary::new(top, key, |parent, name| fs::symlinkat(target, parent, name))?;
    if let Some((uid, gid)) = owner {
        let (uid, gid) = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
        fs::chownat(&temporary.parent, temporary.name(), uid, gid, AtFlags::SYMLINK_NOFOLLOW)?;
    }
    temporary.rename()
}

/// The owner comes first, because its change clears the set-id bits.
pub(super) fn apply(file: &File, attributes: Attributes) -> io::Result<()> {
    if let Some((uid, gid)) = attributes.owner {
        std::os::unix::fs::fchown(file, Some(uid), Some(gid))?;
    }
    if let Some(mode) = attributes.mode {
        fs::fchmod(file, Mode::from(u32::from(mode)))?;
    }
    if let Some(time) = attributes.modified {
        let last_modification = Timespec { tv_sec: time.secs, tv_nsec: time.nanos.into() };
        fs::futimens(file, &Timestamps { last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT }, last_modification })?;
    }
    Ok(())
}
