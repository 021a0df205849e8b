//! The open top of a local tree, and the way from it to a key.

use super::attributes;
use crate::entry::split;
use crate::store::TOP;
use crate::{Entry, Error, ErrorKind, Kind, Limit, Missing, Permissions};
use farshore_client::internal::copies::OWNER_BITS;
use farshore_control::internal::drafts::Drafts;
use farshore_types::name::quoted;
use farshore_types::{NodeKind, Timestamp};
use rustix::fs::{self, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::{DirBuilder, File, Metadata};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

const DIRECTORY: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

pub(super) struct Top {
    /// Unless `is_as_given`, it is absolute, and without symbolic links as far as it exists.
    pub path: PathBuf,
    /// `cp` takes paths as they are, because its user may be unable to search the directories above the present one. And it keeps none open
    /// before [`Top::prepare`], because it may have more of them than descriptors.
    is_as_given: bool,
    /// Whether the one file that is read from it may be reached by a symbolic link.
    pub follows_file: bool,
    /// Whether symbolic links may lead out of it.
    pub follows_unsafe_links: bool,
    pub drafts: Arc<Drafts>,
    /// Unset while the directory does not exist.
    opened: OnceLock<Arc<OwnedFd>>,
}

fn resolved(path: &Path) -> io::Result<PathBuf> {
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == io::ErrorKind::NotFound => Ok(resolved(parent)?.join(name)),
        (resolved, _) => resolved,
    }
}

fn no_directory(path: &Path, error: &io::Error) -> Error {
    let fix = "name a directory that this user may enter";
    Error::new(ErrorKind::General, format!("cannot open {}: {error}; {fix}", quoted(path.as_os_str().as_bytes())))
}

impl Top {
    pub fn new(path: &Path) -> Result<Top, Error> {
        let path = std::path::absolute(path).and_then(|path| resolved(&path)).map_err(|error| no_directory(path, &error))?;
        Ok(Top { is_as_given: false, follows_unsafe_links: false, ..Top::as_given(&path, Arc::default()) })
    }

    pub fn as_given(path: &Path, drafts: Arc<Drafts>) -> Top {
        Top {
            path: path.to_owned(),
            is_as_given: true,
            follows_file: false,
            follows_unsafe_links: true,
            drafts,
            opened: OnceLock::new(),
        }
    }

    fn open_itself(&self) -> io::Result<OwnedFd> {
        Ok(fs::open(self.path.join("."), DIRECTORY, Mode::empty())?)
    }

    pub fn prepare(&self, missing: Missing) -> Result<(), Error> {
        let open = || self.open_itself();
        let opened = match (open(), missing) {
            (Err(error), Missing::Accept) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            (Err(error), Missing::Create(limit)) if error.kind() == io::ErrorKind::NotFound => {
                self.create(limit).and_then(|()| open())
            }
            (opened, _) => opened,
        };
        let opened = opened.map_err(|error| no_directory(&self.path, &error))?;
        self.opened.get_or_init(|| Arc::new(opened));
        Ok(())
    }

    fn create(&self, limit: Limit) -> io::Result<()> {
        let above = self.path.parent().ok_or(Errno::NOENT)?;
        std::fs::create_dir_all(above)?;
        let mode = mode_in(fs::open(above, DIRECTORY, Mode::empty())?, limit)? | OWNER_BITS;
        DirBuilder::new().recursive(true).mode(mode.into()).create(&self.path)
    }

    pub fn directory(&self) -> io::Result<Arc<OwnedFd>> {
        match self.opened.get() {
            None if self.is_as_given => self.open_itself().map(Arc::new),
            opened => opened.cloned().ok_or(Errno::NOENT.into()),
        }
    }

    /// The directory that a key is in, and its name there. Follows no link.
    pub fn parent<'a>(&self, key: &'a [u8], creates: bool) -> io::Result<(Arc<OwnedFd>, &'a [u8])> {
        let ((above, name), mut parent) = (split(key), self.directory()?);
        for step in above {
            let open = || fs::openat(&parent, step, DIRECTORY | OFlags::NOFOLLOW, Mode::empty());
            let opened = match open() {
                Err(Errno::NOENT) if creates => match fs::mkdirat(&parent, step, Mode::from(0o777)) {
                    Ok(()) | Err(Errno::EXIST) => open(),
                    Err(error) => Err(error),
                },
                opened => opened,
            };
            parent = Arc::new(opened?);
        }
        Ok((parent, name))
    }

    /// Opens what the links in a key lead to, or fails with `EXDEV` if that is outside. The open itself follows no link, so it stays
    /// inside even if somebody changes one meanwhile.
    fn open_inside(&self, key: &[u8], flags: OFlags) -> io::Result<File> {
        match self.open(key, flags, false) {
            Ok(file) if file.metadata()?.is_symlink() => {}
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::LOOP | Errno::NOTDIR)) => {}
            plain => return plain,
        }
        self.open(&self.target(key)?, flags, false)
    }

    /// The key without links that a key leads to. Fails with `EXDEV` if that is outside.
    pub fn target(&self, key: &[u8]) -> io::Result<Vec<u8>> {
        let real = self.path.join(OsStr::from_bytes(key)).canonicalize()?;
        let below = real.strip_prefix(&self.path).map_err(|_| Errno::XDEV)?.as_os_str().as_bytes();
        Ok(if below.is_empty() { TOP } else { below }.to_vec())
    }

    pub fn open(&self, key: &[u8], flags: OFlags, follows_links: bool) -> io::Result<File> {
        if follows_links && !self.follows_unsafe_links {
            return self.open_inside(key, flags);
        }
        let (parent, name) = if follows_links { (self.directory()?, key) } else { self.parent(key, false)? };
        let links = if follows_links { OFlags::empty() } else { OFlags::NOFOLLOW };
        let kind = if key.ends_with(b"/") { OFlags::DIRECTORY } else { OFlags::empty() };
        Ok(fs::openat(parent, name, flags | links | kind | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    /// Opens an entry for the calls of [`attributes`].
    pub fn open_inode(&self, key: &[u8], follows_links: bool) -> io::Result<File> {
        attributes::open(|flags| self.open(key, flags, follows_links))
    }

    pub fn shown(&self, key: &[u8]) -> String {
        quoted(&[self.path.join("").as_os_str().as_bytes(), if key == TOP { b"" } else { key }].concat())
    }

    pub fn failed(&self, verb: &str, key: &[u8], error: &io::Error) -> Error {
        let kind = match Errno::from_io_error(error) {
            Some(Errno::NOTDIR | Errno::ISDIR | Errno::LOOP) if verb == "write" => return Error::in_the_way(&self.shown(key)),
            Some(Errno::NOTDIR | Errno::ISDIR | Errno::LOOP) => ErrorKind::InTheWay,
            Some(Errno::NOENT) => ErrorKind::Gone,
            Some(Errno::NOSPC | Errno::DQUOT | Errno::ROFS) => ErrorKind::General,
            _ => ErrorKind::Entry,
        };
        Error::of(kind, farshore_control::internal::io_failed(&format!("{verb} {}", self.shown(key)), error))
    }
}

/// The bits that a new entry of this directory may have. The kernel applies the umask or a default ACL to them.
pub(super) fn mode_in(directory: impl AsFd, limit: Limit) -> io::Result<u16> {
    let found = fs::fstat(directory)?;
    Ok(limit.in_directory(found.st_mode as u16, found.st_gid))
}

pub(super) fn entry_of(key: Vec<u8>, found: &Metadata) -> Entry {
    let kind = match found.file_type() {
        kind if kind.is_file() => Kind::File,
        kind if kind.is_dir() => Kind::Directory,
        kind if kind.is_symlink() => Kind::Link,
        kind if kind.is_fifo() => Kind::Special(NodeKind::Fifo, 0),
        kind if kind.is_socket() => Kind::Special(NodeKind::Socket, 0),
        kind if kind.is_char_device() => Kind::Special(NodeKind::CharDevice, encode_device(found.rdev())),
        _ => Kind::Special(NodeKind::BlockDevice, encode_device(found.rdev())),
    };
    let permissions = Some(Permissions { mode: (found.mode() & 0o7777) as u16, uid: found.uid(), gid: found.gid() });
    let modified = Timestamp { secs: found.mtime(), nanos: found.mtime_nsec() as u32 };
    let entry = Entry::new(key, kind, if kind == Kind::File { found.len() } else { 0 }, modified);
    let changed = Timestamp { secs: found.ctime(), nanos: found.ctime_nsec() as u32 };
    Entry { changed, permissions, identity: (found.dev(), found.ino()), may_have_xattrs: true, ..entry }
}

/// The device number as the kernel encodes it for FUSE, in 32 bits.
fn encode_device(device: u64) -> u32 {
    let (major, minor) = (fs::major(device), fs::minor(device));
    (minor & 0xff) | (major << 8) | ((minor & !0xff) << 12)
}

pub(super) fn decode_device(device: u32) -> u64 {
    fs::makedev((device & 0xfff00) >> 8, (device & 0xff) | ((device >> 12) & 0xfff00))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_numbers_come_back() {
        for device in [0, fs::makedev(8, 1), fs::makedev(259, 70_000), fs::makedev(4095, 0xfffff)] {
            assert_eq!(decode_device(encode_device(device)), device);
        }
    }
}
