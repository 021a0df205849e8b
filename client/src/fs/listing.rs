//! Lists a directory, one page after the other.

use super::caller::{READ, SEARCH};
use super::calls::Running;
use super::{Cause, FileSystem, Metadata, Result};
use crate::volume::PAGE;
use farshore_types::{ErrorKind, Ino, NodeKind};
use futures::Stream;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// One name in a directory.
#[derive(Clone, Debug)]
pub struct DirEntry {
    directory: Arc<Path>,
    name: OsString,
    metadata: Metadata,
}

impl DirEntry {
    /// The name, without its directory.
    pub fn file_name(&self) -> &OsStr {
        &self.name
    }

    /// The listed path, joined with the name.
    pub fn path(&self) -> PathBuf {
        self.directory.join(&self.name)
    }

    /// The attributes, which came with the listing. Those of a symbolic link are the link's own.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }
}

/// A stream of a directory's entries in the byte order of their names, without `.` and `..`. It ends after an error.
///
/// It has one page in memory at a time. A name that exists during the whole listing appears exactly once.
pub struct ReadDir {
    fs: FileSystem,
    path: Arc<Path>,
    ino: Ino,
    entries: std::vec::IntoIter<farshore_types::DirEntry>,
    /// The last name so far.
    after: Option<Vec<u8>>,
    has_more: bool,
    page: Option<Running<(Vec<farshore_types::DirEntry>, bool)>>,
}

impl fmt::Debug for ReadDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReadDir").field(&self.path).finish()
    }
}

impl FileSystem {
    /// Lists a directory.
    pub async fn read_dir(&self, path: impl AsRef<Path>) -> Result<ReadDir> {
        self.list(path.as_ref(), None).await
    }

    /// Lists the entries of a directory that follow `name`, which need not exist. So a gateway can continue a listing in a later request.
    pub async fn read_dir_after(&self, path: impl AsRef<Path>, name: impl AsRef<OsStr>) -> Result<ReadDir> {
        self.list(path.as_ref(), Some(name.as_ref().as_bytes().to_vec())).await
    }

    fn list(&self, path: &Path, after: Option<Vec<u8>>) -> Running<ReadDir> {
        self.on_path("read_dir", path, |fs, path| async move {
            let attr = fs.find(&path, true).await?;
            if attr.kind != NodeKind::Directory {
                return Err(Cause::refused(ErrorKind::NotDirectory, "list"));
            }
            fs.caller.check(READ | SEARCH, &fs.volume.permissions(&attr).await?, "list the directory")?;
            Ok(ReadDir { fs, path, ino: attr.ino, entries: Vec::new().into_iter(), after, has_more: true, page: None })
        })
    }
}

impl Stream for ReadDir {
    type Item = Result<DirEntry>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<DirEntry>>> {
        let this = self.get_mut();
        loop {
            if let Some(farshore_types::DirEntry { name, attr }) = this.entries.next() {
                let entry = DirEntry { directory: this.path.clone(), name: OsString::from_vec(name), metadata: Metadata(attr) };
                return Poll::Ready(Some(Ok(entry)));
            }
            if !this.has_more {
                return Poll::Ready(None);
            }
            let page = this.page.get_or_insert_with(|| {
                let (ino, after) = (this.ino, this.after.take());
                this.fs.on_path("read_dir", &this.path, |fs, _| async move { Ok(fs.volume.readdir(ino, after, PAGE).await?) })
            });
            let page = ready!(Pin::new(page).poll(context));
            (this.page, this.has_more) = (None, false);
            let (entries, has_more) = page?;
            this.after = entries.last().map(|entry| entry.name.clone());
            this.has_more = has_more && this.after.is_some();
            this.entries = entries.into_iter();
        }
    }
}
