//! Finds all files below the named paths, page by page.

use super::CacheTarget;
use crate::Volume;
use crate::error::FsError;
use farshore_types::{Attr, DirEntry, Ino, NodeKind};
use futures::stream::{self, Stream};
use std::sync::Arc;

/// Entries of a directory in one request.
const PAGE: u32 = 1000;
/// Most directories that wait in a walk (law 27). Further ones are left out, with an error.
const PENDING_MAX: usize = 1 << 20;

/// A file or a directory, and the path at which it was found.
#[derive(Clone, Debug, Default)]
pub(super) struct WalkEntry {
    pub ino: Ino,
    pub path: Vec<u8>,
    pub size: u64,
}

/// A path that could not be read, and the error.
#[derive(Debug)]
pub(super) struct Missed {
    pub path: Vec<u8>,
    pub error: FsError,
}

struct Walk {
    volume: Arc<Volume>,
    targets: std::vec::IntoIter<CacheTarget>,
    pending: Vec<WalkEntry>,
    /// The directory that is being read, and the entries of its present page.
    here: WalkEntry,
    page: std::vec::IntoIter<DirEntry>,
    /// The name after which its next page begins; `None` after the last page.
    next_page: Option<Option<Vec<u8>>>,
}

/// All files below the targets. A path that cannot be read yields an error, after which the walk goes on.
pub(super) fn files(volume: &Arc<Volume>, targets: Vec<CacheTarget>) -> impl Stream<Item = Result<WalkEntry, Missed>> + use<> {
    let walk = Walk {
        volume: volume.clone(),
        targets: targets.into_iter(),
        pending: vec![],
        here: WalkEntry::default(),
        page: vec![].into_iter(),
        next_page: None,
    };
    stream::unfold(walk, |mut walk| async move { walk.next().await.map(|found| (found, walk)) })
}

impl Walk {
    async fn next(&mut self) -> Option<Result<WalkEntry, Missed>> {
        loop {
            let (path, attr) = if let Some(entry) = self.page.next() {
                let slash: &[u8] = if self.here.path.ends_with(b"/") { b"" } else { b"/" };
                ([&self.here.path, slash, &entry.name].concat(), entry.attr)
            } else if let Some(after) = self.next_page.take() {
                match self.read(after).await {
                    Ok(()) => continue,
                    Err(error) => return Some(Err(Missed { path: self.here.path.clone(), error })),
                }
            } else if let Some(directory) = self.pending.pop() {
                (self.here, self.next_page) = (directory, Some(None));
                continue;
            } else {
                let target = self.targets.next()?;
                let path = target.path.into_bytes();
                match self.volume.getattr(Ino(target.ino)).await {
                    Ok(attr) => (path, attr),
                    Err(error) => return Some(Err(Missed { path, error })),
                }
            };
            let Attr { ino, kind, size, .. } = attr;
            let found = WalkEntry { ino, path, size };
            match kind {
                NodeKind::File => return Some(Ok(found)),
                NodeKind::Directory if self.pending.len() >= PENDING_MAX => {
                    let error = FsError::io(format!("more than {PENDING_MAX} directories at once"));
                    return Some(Err(Missed { path: found.path, error }));
                }
                NodeKind::Directory => self.pending.push(found),
                _ => {}
            }
        }
    }

    /// Reads the next page of the present directory.
    async fn read(&mut self, after: Option<Vec<u8>>) -> Result<(), FsError> {
        let (entries, more) = self.volume.readdir(self.here.ino, after, PAGE).await?;
        self.next_page = entries.last().filter(|_| more).map(|last| Some(last.name.clone()));
        self.page = entries.into_iter();
        Ok(())
    }
}
