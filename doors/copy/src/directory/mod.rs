//! A directory of this machine as a store.
//!
//! Each change reaches its directory name by name from the open top, and follows no symbolic link. So it stays inside even if somebody
//! exchanges a directory for a link meanwhile.

mod attributes;
mod draft;
mod listing;
mod reading;
mod top;

use crate::store::TOP;
use crate::{
    Attributes, Content, Entry, Error, ErrorKind, Inherit, Kind, Limit, Listing, Missing, Reader, Scan, Segments, Store,
    VolumeDirectory, walk,
};
use async_trait::async_trait;
use draft::Draft;
use farshore_client::internal::copies::OWNER_BITS;
use farshore_control::internal::drafts::Drafts;
use farshore_types::{Ino, NewNode, Xattr};
use futures::TryStreamExt;
use reading::OpenFile;
use rustix::fs::{self, AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use top::{Top, entry_of, mode_in};

pub struct Directory {
    top: Arc<Top>,
    /// The mounts of Farshore that have all or a part of the directory.
    mounts: Vec<Mount>,
}

struct Mount {
    point: PathBuf,
    device: u64,
    volume: VolumeDirectory,
}

impl Directory {
    /// The directory need not exist. Symbolic links in this path are followed.
    pub fn new(path: &Path) -> Result<Directory, Error> {
        Top::new(path).map(Directory::of)
    }

    /// As [`Directory::new`]. A read follows symbolic links wherever they lead.
    pub fn with_unsafe_links(path: &Path) -> Result<Directory, Error> {
        let mut top = Top::new(path)?;
        top.follows_unsafe_links = true;
        Ok(Directory::of(top))
    }

    fn of(top: Top) -> Directory {
        Directory { top: Arc::new(top), mounts: Vec::new() }
    }

    /// The destination of a `cp`. It notes its unfinished files in `drafts`.
    pub fn for_cp(path: &Path, drafts: Arc<Drafts>) -> Directory {
        Directory::of(Top::as_given(path, drafts))
    }

    /// What is at a path, as an [`Item`](crate::cp::Item) has it. A symbolic link at the path's end is followed only with `follows`.
    pub fn find(path: &Path, follows: bool) -> Result<(Directory, Entry), Error> {
        let unread = |error| Error::of(ErrorKind::Entry, farshore_control::internal::io_error("read", path, &error));
        let found = if follows { path.metadata() } else { path.symlink_metadata() }.map_err(unread)?;
        if found.file_type().is_fifo() && path.is_symlink() {
            let message = format!("{} leads to a pipe; pass its content as stdin, and write - in its place", path.display());
            return Err(Error::new(ErrorKind::Entry, message));
        }
        let above = path.parent().zip(path.file_name()).filter(|_| !found.is_dir());
        let (top, key) = above.map_or((path, TOP), |(parent, name)| (parent, name.as_bytes()));
        let mut top = Top::as_given(top, Arc::default());
        top.follows_file = follows && !found.is_dir();
        Ok((Directory::of(top), entry_of(key.to_vec(), &found)))
    }

    /// Absolute, and without symbolic links as far as it exists.
    pub fn path(&self) -> &Path {
        &self.top.path
    }

    /// Says that a mount of Farshore has all or a part of the directory. Sources are then deleted only when no failover can undo their copies.
    pub fn add_mount(&mut self, (point, device): (&Path, u64), volume: VolumeDirectory) {
        self.mounts.push(Mount { point: point.to_owned(), device, volume });
    }

    /// Runs calls of the system about one key on a thread that may block.
    async fn call<T, F>(&self, verb: &'static str, key: &[u8], calls: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: FnOnce(&Top, &[u8]) -> io::Result<T> + Send + 'static,
    {
        let (top, key) = (self.top.clone(), key.to_vec());
        tokio::task::spawn_blocking(move || calls(&top, &key).map_err(|error| top.failed(verb, &key, &error))).await?
    }

    /// As [`Directory::call`]. A name that is missing is a failure here, and not an entry that has gone.
    async fn create<T, F>(&self, key: &[u8], calls: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: FnOnce(&Top, &[u8]) -> io::Result<T> + Send + 'static,
    {
        let again = |error: Error| if error.kind == ErrorKind::Gone { Error { kind: ErrorKind::Again, ..error } } else { error };
        self.call("write", key, calls).await.map_err(again)
    }
}

#[async_trait]
impl Store for Directory {
    fn place(&self) -> Vec<u8> {
        self.top.path.join("").as_os_str().as_bytes().to_vec()
    }

    fn is_file_system(&self) -> bool {
        true
    }

    async fn prepare(&self, missing: Missing) -> Result<(), Error> {
        let top = self.top.clone();
        tokio::task::spawn_blocking(move || top.prepare(missing)).await?
    }

    fn list(&self, scan: Scan) -> Listing {
        walk::list(listing::Names::new(self.top.clone()), scan)
    }

    async fn stat(&self, key: &[u8], follows_links: bool) -> Result<Option<Entry>, Error> {
        let stat = self.call("look at", key, move |top, key| {
            Ok(entry_of(key.to_vec(), &top.open(key, OFlags::PATH, follows_links)?.metadata()?))
        });
        match stat.await {
            Err(error) if matches!(error.kind, ErrorKind::Gone | ErrorKind::InTheWay) => Ok(None),
            found => found.map(|entry| Some(entry).filter(|entry| (entry.kind == Kind::Directory) == key.ends_with(b"/"))),
        }
    }

    async fn open(&self, entry: &Entry, follows_links: bool) -> Result<Arc<dyn Reader>, Error> {
        let real_key = entry.real_key().to_vec();
        // A FIFO that has taken the name would block an ordinary open.
        let opened = self.call("read", &entry.key, move |top, key| {
            let file = top.open(&real_key, OFlags::RDONLY | OFlags::NONBLOCK, follows_links && top.follows_unsafe_links)?;
            Ok((entry_of(key.to_vec(), &file.metadata()?), file))
        });
        match opened.await {
            Ok((entry, file)) if entry.kind == Kind::File => Ok(Arc::new(OpenFile { top: self.top.clone(), entry, file })),
            Err(error) if error.kind != ErrorKind::InTheWay => Err(error),
            _ => Err(Error::changed(&self.top.shown(&entry.key))),
        }
    }

    fn read(&self, file: &Entry) -> Segments {
        reading::segments(self.top.clone(), file.own_key().to_vec())
    }

    async fn read_link(&self, link: &Entry) -> Result<Vec<u8>, Error> {
        let read = self.call("read", link.own_key(), |top, key| {
            let (parent, name) = top.parent(key, false)?;
            Ok(fs::readlinkat(parent, name, [])?.into_bytes())
        });
        read.await
    }

    async fn xattrs(&self, entry: &Entry) -> Result<Vec<Xattr>, Error> {
        let follows = entry.kind != Kind::Link;
        let read = move |top: &Top, key: &[u8]| attributes::xattrs(&top.open_inode(key, follows)?);
        self.call("read the extended attributes of", entry.own_key(), read).await
    }

    /// A file of one part, whose size is known, takes one turn on another thread.
    async fn write(&self, key: &[u8], mut content: Content, attributes: Attributes, inherit: Inherit) -> Result<(), Error> {
        let mut draft: Option<Draft> = None;
        loop {
            let (part, attributes) = (content.parts.try_next().await?, attributes.clone());
            let step = self.create(key, move |top, key| {
                let draft = draft.map_or_else(|| Draft::create(top, key, attributes, inherit), Ok)?;
                part.iter().try_for_each(|part| draft.write(part.offset, &part.data))?;
                let has_more = part.is_some_and(|part| part.offset + (part.data.len() as u64) < content.size);
                if has_more { Ok(Some(draft)) } else { draft.publish().map(|()| None) }
            });
            draft = step.await?;
            if draft.is_none() {
                return Ok(());
            }
        }
    }

    async fn make(&self, key: &[u8], node: NewNode, attributes: Attributes, limit: Limit) -> Result<(), Error> {
        if node != NewNode::Directory {
            return self.create(key, move |top, key| draft::make(top, key, &node, &attributes)).await;
        }
        let make = move |top: &Top, key: &[u8]| {
            let (parent, name) = top.parent(key, true)?;
            let mode = attributes.closed_mode().map_or_else(|| mode_in(&parent, limit), Ok)? | OWNER_BITS;
            fs::mkdirat(parent, name, Mode::from(u32::from(mode)))
                .or_else(|error| (error == Errno::EXIST).then_some(()).ok_or(error))?;
            let directory = top.open_inode(key, false)?;
            attributes::offer(&directory, &attributes.unfinished(true, directory.metadata()?.mode() as u16))?
        };
        self.create(key, make).await
    }

    async fn set_attributes(&self, key: &[u8], attributes: Attributes) -> Result<(), Error> {
        let set = move |top: &Top, key: &[u8]| {
            let file = top.open_inode(key, false)?;
            if file.metadata()?.is_symlink() { Err(Errno::LOOP.into()) } else { attributes::offer(&file, &attributes)? }
        };
        self.call("change", key, set).await
    }

    async fn sweep(&self, directory: &[u8]) {
        let _ = self.call("list", directory, |top, key| listing::sweep(top.open(key, OFlags::RDONLY, false)?)).await;
    }

    /// A mount shows the volume's inode numbers.
    async fn is_damaged(&self, key: &[u8]) -> Result<bool, Error> {
        let doubtful = self.mounts.iter().filter(|mount| mount.volume.volume.may_have_lost_blocks());
        for Mount { device, volume: store, .. } in doubtful.collect::<Vec<_>>() {
            let found = self.call("look at", key, |top, key| top.open(key, OFlags::PATH, false)?.metadata()).await?;
            if found.dev() == *device {
                let ino = Ino::from_number(found.ino());
                return store.volume.has_lost_blocks(ino).await.map_err(|error| store.failed(key, &error));
            }
        }
        Ok(false)
    }

    fn may_undo(&self) -> bool {
        !self.mounts.is_empty()
    }

    async fn remove(&self, key: &[u8]) -> Result<bool, Error> {
        let removed = self.call("delete", key, |top, key| {
            let (parent, name) = top.parent(key, false)?;
            match fs::unlinkat(parent, name, if key.ends_with(b"/") { AtFlags::REMOVEDIR } else { AtFlags::empty() }) {
                Err(Errno::NOTEMPTY) => Ok(false),
                removed => Ok(removed.map(|()| true)?),
            }
        });
        removed.await.or_else(|error| match error.kind {
            ErrorKind::Gone => Ok(true),
            ErrorKind::InTheWay => Err(Error::behind_link(&self.top.shown(key))),
            _ => Err(error),
        })
    }

    async fn persist(&self) -> Result<(), Error> {
        let points: Vec<PathBuf> = self.mounts.iter().map(|mount| mount.point.clone()).collect();
        let sync = move |top: &Top, _: &[u8]| {
            let own = fs::openat(top.directory()?, ".", OFlags::CLOEXEC, Mode::empty())?;
            fs::syncfs(&own)?;
            // The kernel does not pass syncfs to a mount with FUSE, whose write-back may still keep the files.
            fs::fsync(&own).or_else(|error| if error == Errno::INVAL { Ok(()) } else { Err(error) })?;
            // Nothing was copied into a mount that cannot be opened.
            points.iter().filter_map(|point| File::open(point).ok()).try_for_each(|mount| mount.sync_all())
        };
        self.call("flush", b"", sync).await?;
        for mount in &self.mounts {
            mount.volume.persist().await?;
        }
        Ok(())
    }
}
