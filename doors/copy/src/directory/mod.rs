//! A directory of this machine as a store.
//!
//! Each change reaches its directory name by name from the open top, and follows no symbolic link. So it stays inside even if somebody
//! exchanges a directory for a link meanwhile.

mod acl;
mod draft;
mod listing;
mod top;

use crate::{Attributes, Content, Entry, Error, ErrorKind, Kind, Listing, Missing, Reader, Scan, Store, VolumeDirectory, walk};
use async_trait::async_trait;
use bytes::Bytes;
use draft::Draft;
use farshore_types::Ino;
use futures::TryStreamExt;
use rustix::fs::{self, AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use top::{Top, entry_of};

pub struct Directory {
    top: Arc<Top>,
    /// The mounts of Farshore that have all or a part of the directory.
    mounts: Vec<Mount>,
}

struct Mount {
    point: PathBuf,
    device: u64,
    volume: Option<VolumeDirectory>,
}

impl Directory {
    /// The directory need not exist. Symbolic links in this path are followed.
    pub fn new(path: &Path) -> Result<Directory, Error> {
        Top::new(path).map(|top| Directory { top: Arc::new(top), mounts: Vec::new() })
    }

    /// Absolute, and without symbolic links as far as it exists.
    pub fn path(&self) -> &Path {
        &self.top.path
    }

    /// Says that a mount of Farshore has all or a part of the directory. With its volume, sources are deleted only when no failover can undo
    /// their copies.
    pub fn add_mount(&mut self, (point, device): (&Path, u64), volume: Option<VolumeDirectory>) {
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
        // A FIFO that has taken the name would block an ordinary open.
        let opened = self.call("read", &entry.key, move |top, key| {
            let file = top.open(key, OFlags::RDONLY | OFlags::NONBLOCK, follows_links)?;
            Ok((entry_of(key.to_vec(), &file.metadata()?), file))
        });
        match opened.await {
            Ok((entry, file)) if entry.kind == Kind::File => Ok(Arc::new(OpenFile { top: self.top.clone(), entry, file })),
            Err(error) if error.kind != ErrorKind::InTheWay => Err(error),
            _ => Err(Error::changed(&self.top.shown(&entry.key))),
        }
    }

    async fn read_link(&self, key: &[u8]) -> Result<Vec<u8>, Error> {
        let read = self.call("read", key, |top, key| {
            let (parent, name) = top.parent(key, false)?;
            Ok(fs::readlinkat(parent, name, [])?.into_bytes())
        });
        read.await
    }

    /// A file of one part takes one turn on another thread.
    async fn write(&self, key: &[u8], mut content: Content, attributes: Attributes) -> Result<(), Error> {
        let (mut draft, size): (Option<Draft>, u64) = (None, content.size);
        while let Some(part) = content.parts.try_next().await? {
            let step = self.create(key, move |top, key| {
                let draft = draft.map_or_else(|| Draft::create(top, key, attributes), Ok)?;
                draft.write(part.offset, &part.data)?;
                if part.offset + (part.data.len() as u64) < size {
                    Ok(Some(draft))
                } else {
                    draft.publish(attributes).map(|()| None)
                }
            });
            draft = step.await?;
        }
        Ok(())
    }

    async fn make_directory(&self, key: &[u8]) -> Result<(), Error> {
        self.create(&[key, b"."].concat(), |top, key| top.parent(key, true).map(drop)).await
    }

    async fn make_link(&self, key: &[u8], target: &[u8], owner: Option<(u32, u32)>) -> Result<(), Error> {
        let target = target.to_vec();
        self.create(key, move |top, key| draft::link(top, key, &target, owner)).await
    }

    async fn set_attributes(&self, key: &[u8], attributes: Attributes) -> Result<(), Error> {
        self.call("change", key, move |top, key| {
            draft::apply(&top.open(key, OFlags::RDONLY | OFlags::NONBLOCK, false)?, attributes)
        })
        .await
    }

    async fn acl(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let read = |top: &Top, key: &[u8]| {
            let path = top.path.join(OsStr::from_bytes(key));
            acl::read(|name, value| fs::getxattr(&path, name, value))
        };
        self.call("read the ACL of", key, read).await
    }

    async fn set_acl(&self, key: &[u8], value: Option<Vec<u8>>) -> Result<(), Error> {
        let set =
            move |top: &Top, key: &[u8]| acl::write(&top.open(key, OFlags::RDONLY | OFlags::NONBLOCK, false)?, value.as_deref());
        self.call("set the ACL of", key, set).await
    }

    /// A mount shows the volume's inode numbers.
    async fn is_damaged(&self, key: &[u8]) -> Result<bool, Error> {
        let volumes = self.mounts.iter().filter_map(|mount| Some((mount.device, mount.volume.as_ref()?)));
        for (device, store) in volumes.filter(|(_, store)| store.volume.may_have_lost_blocks()).collect::<Vec<_>>() {
            let found = self.call("look at", key, |top, key| top.open(key, OFlags::PATH, false)?.metadata()).await?;
            if found.dev() == device {
                return store.volume.has_lost_blocks(Ino(found.ino())).await.map_err(|error| store.failed(key, &error));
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
        for volume in self.mounts.iter().filter_map(|mount| mount.volume.as_ref()).collect::<Vec<_>>() {
            volume.persist().await?;
        }
        Ok(())
    }
}

struct OpenFile {
    top: Arc<Top>,
    entry: Entry,
    file: File,
}

#[async_trait]
impl Reader for OpenFile {
    fn entry(&self) -> &Entry {
        &self.entry
    }

    fn is_local(&self) -> bool {
        true
    }

    async fn read(self: Arc<Self>, range: Range<u64>) -> Result<Bytes, Error> {
        let read = move || {
            let (key, mut data) = (&self.entry.key, vec![0; (range.end - range.start) as usize]);
            let read = self.file.read_exact_at(&mut data, range.start);
            let failed = |error| self.top.failed("read", key, &error);
            if !self.entry.is_unchanged(&entry_of(vec![], &self.file.metadata().map_err(failed)?)) {
                return Err(Error::changed(&self.top.shown(key)));
            }
            read.map(|()| data.into()).map_err(failed)
        };
        tokio::task::spawn_blocking(read).await?
    }
}
