//! Gives the names of a local directory in byte order, which the kernel does not.
//!
//! One pass over a directory keeps the smallest names after the last one, up to a bound. A larger directory takes further passes in place
//! of more memory.

use super::top::{Top, entry_of};
use crate::entry::is_own;
use crate::walk::{Child, Identity, PAGE, Tree};
use crate::{Directory, Entry, Error, Kind, Store};
use farshore_control::internal::drafts::is_abandoned;
use rustix::fs::{self, AtFlags, Dir, Mode, OFlags};
use rustix::io::Errno;
use std::collections::BinaryHeap;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// Most names of one directory in memory.
const NAMES_MAX: usize = 100_000;

pub(super) struct Names {
    top: Arc<Top>,
    names_max: usize,
}

pub(super) struct Cursor {
    directory: Arc<OwnedFd>,
    key: Vec<u8>,
    /// The names of the last pass that are still to come, the smallest last.
    names: Vec<Box<[u8]>>,
    /// The name after which the next pass begins; `None` after the last pass.
    after: Option<Box<[u8]>>,
}

impl Cursor {
    fn new(directory: Arc<OwnedFd>, key: Vec<u8>) -> Cursor {
        Cursor { directory, key, names: Vec::new(), after: Some(Box::default()) }
    }
}

impl Names {
    pub fn new(top: Arc<Top>) -> Names {
        Names { top, names_max: NAMES_MAX }
    }

    async fn call<T: Send + 'static>(
        &self,
        key: &[u8],
        calls: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        tokio::task::spawn_blocking(calls).await?.map_err(|error| self.top.failed("list", key, &error))
    }
}

impl Tree for Names {
    type Cursor = Cursor;

    fn store(&self) -> impl Store {
        Directory { top: self.top.clone(), mounts: Vec::new() }
    }

    async fn top(&self) -> Result<Option<(Cursor, Identity)>, Error> {
        let directory = match self.top.directory() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            directory => directory.map_err(|error| self.top.failed("list", b"", &error))?,
        };
        let cursor = Cursor::new(directory.clone(), vec![]);
        let found = self.call(b"", move || stat(&directory, b".")).await?;
        Ok(Some((cursor, (found.dev(), found.ino()))))
    }

    async fn enter(&self, parent: &Cursor, child: &Child) -> Result<Cursor, Error> {
        let (above, name, key) =
            (parent.directory.clone(), child.entry.key.clone(), [&parent.key[..], &child.entry.key, b"/"].concat());
        let (top, path, is_followed) =
            (self.top.clone(), child.entry.target.clone().unwrap_or_else(|| key.clone()), child.is_followed);
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let open = move || match is_followed {
            true => top.open(&path, flags, top.follows_unsafe_links).map(OwnedFd::from),
            false => Ok(fs::openat(above, name, flags | OFlags::NOFOLLOW, Mode::empty())?),
        };
        let directory = self.call(&key, open).await?;
        Ok(Cursor::new(Arc::new(directory), key))
    }

    async fn page(&self, cursor: &mut Cursor, follows_links: bool) -> Result<Option<Vec<Child>>, Error> {
        if cursor.names.is_empty() {
            let (Some(after), directory, most) = (cursor.after.take(), cursor.directory.clone(), self.names_max) else {
                return Ok(None);
            };
            cursor.names = self.call(&cursor.key, move || smallest(&directory, &after, most)).await?;
            cursor.after = cursor.names.first().filter(|_| cursor.names.len() == most).cloned();
        }
        let (directory, names) = (cursor.directory.clone(), cursor.names.split_off(cursor.names.len().saturating_sub(PAGE)));
        let (top, key) = (self.top.clone(), cursor.key.clone());
        let page = move || {
            let children = names.into_iter().rev().filter_map(|name| child(&directory, name.into()).transpose());
            let follow =
                |child: Child| if follows_links && child.entry.kind == Kind::Link { followed(&top, &key, child) } else { child };
            children.map(|child| child.map(follow)).collect()
        };
        self.call(&cursor.key, page).await.map(Some)
    }

    async fn sweep(&self, parent: &Cursor, name: &[u8]) {
        let (directory, name) = (parent.directory.clone(), name.to_vec());
        let _ = self.call(&parent.key, move || Ok(fs::unlinkat(directory, name, AtFlags::empty())?)).await;
    }
}

/// Removes the abandoned drafts of a directory.
pub(super) fn sweep(directory: File) -> io::Result<()> {
    let directory = OwnedFd::from(directory);
    for found in Dir::read_from(&directory)? {
        let name = found?.file_name().to_bytes().to_vec();
        if is_own(&name) && child(&directory, name.clone())?.is_some_and(|left| is_abandoned(&name, left.changed)) {
            let _ = fs::unlinkat(&directory, name, AtFlags::empty());
        }
    }
    Ok(())
}

/// The `most` smallest names after `after`, the smallest last.
fn smallest(directory: &OwnedFd, after: &[u8], most: usize) -> io::Result<Vec<Box<[u8]>>> {
    let mut names: BinaryHeap<Box<[u8]>> = BinaryHeap::new();
    for found in Dir::new(fs::openat(directory, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)? {
        let found = found?;
        let name = found.file_name().to_bytes();
        if name <= after || matches!(name, b"." | b"..") {
            continue;
        }
        if names.len() < most {
            names.push(name.into());
        } else if let Some(mut largest) = names.peek_mut().filter(|largest| name < &largest[..]) {
            *largest = name.into();
        }
    }
    let mut names = names.into_sorted_vec();
    names.reverse();
    Ok(names)
}

fn stat(directory: &OwnedFd, name: &[u8]) -> io::Result<Metadata> {
    File::from(fs::openat(directory.as_fd(), name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?).metadata()
}

/// `None` if the name was removed meanwhile.
fn child(directory: &OwnedFd, name: Vec<u8>) -> io::Result<Option<Child>> {
    let found = match stat(directory, &name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        found => found?,
    };
    let entry = entry_of(name, &found);
    Ok(Some(Child { changed: entry.changed, entry, is_followed: false }))
}

/// What a link leads to, which is in the directory with this key.
fn followed(top: &Top, directory: &[u8], link: Child) -> Child {
    let key = [directory, &link.entry.key].concat();
    let follow = || {
        let target = (!top.follows_unsafe_links).then(|| top.target(&key)).transpose()?;
        let found = top.open(target.as_ref().unwrap_or(&key), OFlags::PATH, top.follows_unsafe_links)?.metadata()?;
        Ok::<_, io::Error>((found, target))
    };
    let entry = match follow() {
        Ok((found, target)) => Entry { target, ..entry_of(link.entry.key, &found) },
        Err(error) if Errno::from_io_error(&error) == Some(Errno::XDEV) => Entry { kind: Kind::UnsafeLink, ..link.entry },
        Err(_) => Entry { kind: Kind::BrokenLink, ..link.entry },
    };
    Child { entry, is_followed: true, changed: link.changed }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Missing, OwnNames, Scan, walk};
    use futures::TryStreamExt;

    #[tokio::test]
    async fn keys_come_in_byte_order_however_few_names_a_pass_keeps() {
        let directory = tempfile::tempdir().unwrap();
        let keys = ["a!", "a-/", "a-/x", "a-b", "a.c/", "a/", "a/a", "a/b/", "a/b/c", "a/b0", "a0", "b"];
        for key in keys {
            let path = directory.path().join(key);
            if key.ends_with('/') { std::fs::create_dir(path) } else { std::fs::write(path, "") }.unwrap();
        }
        let top = Arc::new(Top::new(directory.path()).unwrap());
        top.prepare(Missing::Refuse).unwrap();
        for names_max in 1..9 {
            let scan = Scan {
                selection: Arc::default(),
                follows_links: false,
                own_names: OwnNames::Hide,
                markers: crate::Markers::Objects,
            };
            let listing =
                walk::list(Names { top: top.clone(), names_max }, scan).map_ok(|entry| String::from_utf8(entry.key).unwrap());
            assert_eq!(listing.try_collect::<Vec<_>>().await.unwrap(), keys, "{names_max}");
        }
        assert_eq!(smallest(&top.directory().unwrap(), b"a", 2).unwrap(), [b"a-".as_slice().into(), b"a!".as_slice().into()]);
    }
}
