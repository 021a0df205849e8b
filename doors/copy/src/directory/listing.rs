//! Gives the names of a local directory in byte order, which the kernel does not.
//!
//! One pass over a directory keeps the smallest names after the last one, up to a bound. A larger directory takes further passes in place
//! of more memory.

use super::top::{Top, entry_of};
use crate::entry::is_own;
use crate::walk::{Child, Identity, PAGE, Tree};
use crate::{Entry, Error, Kind};
use farshore_control::drafts::is_abandoned;
use farshore_types::Timestamp;
use rustix::fs::{self, AtFlags, Dir, Mode, OFlags};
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

    async fn top(&self) -> Result<Option<(Cursor, Identity)>, Error> {
        let directory = match self.top.directory() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            directory => directory.map_err(|error| self.top.failed("list", b"", &error))?,
        };
        let cursor = Cursor::new(directory.clone(), vec![]);
        let found = self.call(b"", move || stat(&directory, b".", OFlags::empty())).await?;
        Ok(Some((cursor, (found.dev(), found.ino()))))
    }

    async fn enter(&self, parent: &Cursor, child: &Child) -> Result<Cursor, Error> {
        let (above, name, key) =
            (parent.directory.clone(), child.entry.key.clone(), [&parent.key[..], &child.entry.key, b"/"].concat());
        let flags = OFlags::PATH
            | OFlags::DIRECTORY
            | OFlags::CLOEXEC
            | if child.is_followed { OFlags::empty() } else { OFlags::NOFOLLOW };
        let directory = self.call(&key, move || Ok(fs::openat(above, name, flags, Mode::empty())?)).await?;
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
        let page = move || {
            names.into_iter().rev().filter_map(|name| child(&directory, name.into(), follows_links).transpose()).collect()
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
        if is_own(&name) && child(&directory, name.clone(), false)?.is_some_and(|left| is_abandoned(&name, left.changed)) {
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

fn stat(directory: &OwnedFd, name: &[u8], flags: OFlags) -> io::Result<Metadata> {
    File::from(fs::openat(directory.as_fd(), name, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?).metadata()
}

/// `None` if the name was removed meanwhile.
fn child(directory: &OwnedFd, name: Vec<u8>, follows_links: bool) -> io::Result<Option<Child>> {
    let own = match stat(directory, &name, OFlags::NOFOLLOW) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        own => own?,
    };
    let is_followed = follows_links && own.is_symlink();
    let found = if is_followed { stat(directory, &name, OFlags::empty()).unwrap_or(own) } else { own };
    let entry = entry_of(name, &found);
    let kind = if is_followed && entry.kind == Kind::Link { Kind::BrokenLink } else { entry.kind };
    let changed = Timestamp { secs: found.ctime(), nanos: 0 };
    Ok(Some(Child { entry: Entry { kind, ..entry }, is_followed, changed }))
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
