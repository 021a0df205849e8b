//! A volume as a tree of paths, in the manner of `std::fs` and `tokio::fs`.
//!
//! # Paths
//!
//! A path is bytes, and starts at the volume's root whether or not it begins with a slash. With a token for a subdirectory, that
//! directory is the root. Symbolic links are followed, at most 40 on one path, and neither they nor `..` lead out of the root.
//!
//! # When data is durable
//!
//! A change of names or attributes is durable when its call returns. Written data is buffered for a few seconds. It is durable, and other
//! clients see it at their next open, when [`File::sync_all`] or [`File::close`] has returned `Ok`.
//!
//! A [`File`] that is dropped is closed in the background, which commits its data. If that fails, the error is logged and kept, and
//! [`FileSystem::wait_for_dropped_files`] or [`FileSystem::shutdown`] returns it. **Call `shutdown` before the program ends**: data that
//! is still buffered when the runtime stops is lost.
//!
//! # Cancellation
//!
//! A call whose future is dropped runs to its end in the background, so it may or may not take effect, and it leaves no file open. Only
//! [`File::read_at`] and [`File::write_at`] stop at once, and a part of such a write may have happened. A call that waits for a
//! [lock](File::lock) leaves the queue.
//!
//! # Permissions
//!
//! Every call is checked for a [`Caller`], by the rules of Linux, ACLs included. The checks run in this process, on attributes that may be a second
//! old, as the kernel's do for a mount. They let a gateway keep its users apart. The cluster enforces only what the token allows,
//! and the immutable and append-only flags.
#![warn(missing_docs)]

mod caller;
mod calls;
mod clones;
mod error;
mod file;
mod listing;
mod locks;
mod metadata;
mod names;
#[cfg(feature = "fuse")]
mod need;
mod open;
mod stream;
pub(crate) mod uses;
mod xattrs;

pub use crate::error::Cause;
pub use caller::Caller;
pub use error::{Error, Result};
pub use farshore_types::{Acl, AclTag, Attr, InodeFlags, LockMode, NodeKind, RenameMode, TimeChange, Timestamp, XattrMode};
pub use file::File;
pub use listing::{DirEntry, ReadDir};
pub use metadata::Metadata;
#[cfg(feature = "fuse")]
pub(crate) use need::Need;
pub use open::OpenOptions;
pub use stream::FileStream;

use crate::error::FsError;
use crate::paths;
use crate::volume::{Entry, Permissions, StatFs, Volume, WalkError};
use caller::SEARCH;
use calls::{Call, Calls};
use farshore_macros::boxed;
use farshore_types::{ErrorKind, Ino};
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

/// The result of a step of a call. The call adds its name and its path to the error.
type Step<T> = std::result::Result<T, Cause>;

/// A connected volume, as one [`Caller`] sees it. Clones are cheap, and share the session, the caches and the write buffer.
#[derive(Clone)]
pub struct FileSystem {
    volume: Arc<Volume>,
    calls: Arc<Calls>,
    caller: Caller,
}

impl fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSystem").field("volume", &self.volume.record().name).field("caller", &self.caller).finish()
    }
}

/// Where a path ends.
struct Resolved {
    /// The last name that was looked up. `None` for the root, and for a path that ends in `..`.
    entry: Option<Entry>,
    /// The inode there, or the error which says that the last name does not exist.
    found: std::result::Result<Attr, FsError>,
}

impl FileSystem {
    /// The paths of a volume that is connected already, for the [user of this process](Caller::process).
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime. All later calls run on the present one.
    pub fn new(volume: Arc<Volume>) -> FileSystem {
        FileSystem { volume, calls: Calls::new(), caller: Caller::process() }
    }

    /// The same file system for another caller. It is as cheap as a clone, so a gateway can call it for each request.
    #[must_use]
    pub fn as_caller(&self, caller: Caller) -> FileSystem {
        FileSystem { volume: self.volume.clone(), calls: self.calls.clone(), caller }
    }

    /// The caller whose permissions are checked, and who owns new files.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The connected volume, which a program can mount.
    pub fn volume(&self) -> &Arc<Volume> {
        &self.volume
    }

    /// The bytes and inodes that the volume uses.
    #[boxed]
    pub async fn statfs(&self) -> Result<StatFs> {
        self.on_path("statfs", Path::new("/"), |fs, _| async move { Ok(fs.volume.statfs().await?) }).await
    }

    /// Waits until the files that were dropped before this call are closed. Fails if written data could not be committed and no caller
    /// has heard of it, because its file was dropped or its call was cancelled. It returns the first such error since the last call; the
    /// log has all of them.
    #[boxed]
    pub async fn wait_for_dropped_files(&self) -> Result<()> {
        self.calls.wait_for_writes().await;
        self.calls.take_unheard()
    }

    /// Commits all written data, also that of files that are still open, and ends the session of all clones. Fails if any data could not be
    /// committed, or for the reason that [`wait_for_dropped_files`](Self::wait_for_dropped_files) has.
    #[boxed]
    pub async fn shutdown(&self) -> Result<()> {
        // When nothing moves any more, the volume's shutdown stages what is left, and says so.
        self.volume.while_moving(self.calls.wait_for_writes()).await;
        let volume = self.volume.clone();
        let shutdown = async move { Ok(volume.shutdown().await?) };
        let ended = self.calls.spawn_write(Call::new("shutdown", Path::new("/").into()), shutdown).await;
        ended.and(self.calls.take_unheard())
    }

    /// Runs a call on a path to its end, whether or not the caller waits for it.
    fn on_path<T: Send + 'static, F: Future<Output = Step<T>> + Send + 'static>(
        &self,
        operation: &'static str,
        path: &Path,
        work: impl FnOnce(FileSystem, Arc<Path>) -> F,
    ) -> calls::Running<T> {
        let path: Arc<Path> = path.into();
        self.calls.spawn(Call::new(operation, path.clone()), work(self.clone(), path))
    }

    /// Resolves a path whose last name need not exist. The caller must be allowed to search each directory on the way.
    #[boxed]
    async fn walk(&self, path: &Path, follow: bool) -> Step<Resolved> {
        if path.as_os_str().is_empty() {
            return Err(Cause::refused(ErrorKind::NotFound, "an empty path"));
        }
        let may_search = |directory: &Permissions| self.caller.may(SEARCH, directory);
        let mut trail = self.volume.walk_for(Ino::ROOT, bytes(path), paths::following(follow), Some(&may_search)).await;
        let found = match trail.stop {
            None => Ok(trail.reached.pop().expect("a walk that follows links looks at its top")),
            Some(WalkError::Volume(error)) if trail.entry.is_some() && error.is(ErrorKind::NotFound) => Err(error),
            // Another client has removed a directory on the way.
            Some(WalkError::Volume(error)) if error.is(ErrorKind::Stale) => {
                return Err(Cause::refused(ErrorKind::NotFound, error.context));
            }
            Some(WalkError::Volume(error)) => return Err(Cause::Volume(error)),
            Some(WalkError::TooManyLinks) => return Err(Cause::TooManyLinks),
            Some(WalkError::Denied) => return Err(Cause::PermissionDenied("search a directory on the way")),
        };
        let resolved = Resolved { entry: trail.entry, found };
        if names_directory(path) && resolved.found.as_ref().is_ok_and(|attr| attr.kind != NodeKind::Directory) {
            return Err(Cause::refused(ErrorKind::NotDirectory, "the path ends in a slash"));
        }
        Ok(resolved)
    }

    /// The mode of a new inode, whose name was just found missing in the directory. A mirror may have learnt of a default ACL only during that
    /// lookup, so the directory's attributes from before it do not count.
    async fn new_mode(&self, mode: u16, directory: &Attr) -> Step<u16> {
        let newer = if self.volume.reads_at_mirror() { Some(self.volume.getattr(directory.ino).await?) } else { None };
        Ok(self.caller.new_mode(mode, newer.as_ref().unwrap_or(directory)))
    }

    /// The inode at a path.
    #[boxed]
    async fn find(&self, path: &Path, follow: bool) -> Step<Attr> {
        Ok(self.walk(path, follow || names_directory(path)).await?.found?)
    }
}

fn bytes(path: &Path) -> &[u8] {
    path.as_os_str().as_bytes()
}

/// Whether the path's end says that it is a directory.
fn names_directory(path: &Path) -> bool {
    bytes(path).ends_with(b"/") || bytes(path).ends_with(b"/.")
}
