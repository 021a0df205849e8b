//! The walk through a tree, depth first. It holds one page of each directory on the way down.

use crate::error::FsError;
use crate::volume::Volume;
use farshore_types::{Attr, DirEntry, Ino, NodeKind};
use futures::stream::{self, BoxStream, StreamExt};

/// A path, and what is there. An error says that the path could not be read, and the walk goes on after it.
type Visit = (Vec<u8>, Result<Attr, FsError>);

#[doc(hidden)]
impl Volume {
    /// The inode `top`, which is at `path`, and all that is below it. A file comes once for each of its names.
    pub fn tree(&self, top: Ino, path: Vec<u8>) -> BoxStream<'_, Visit> {
        let levels = vec![stream::once(async move { (path, self.getattr(top).await) }).boxed()];
        let next = move |mut levels: Vec<_>| async move { Some((self.next_below(&mut levels).await?, levels)) };
        stream::unfold(levels, next).boxed()
    }

    async fn next_below<'a>(&'a self, levels: &mut Vec<BoxStream<'a, Visit>>) -> Option<Visit> {
        loop {
            let Some((path, found)) = levels.last_mut()?.next().await else {
                levels.pop();
                continue;
            };
            if let Ok(Attr { kind: NodeKind::Directory, ino, .. }) = found {
                let directory = path.clone();
                let visit = move |entry: Result<DirEntry, FsError>| match entry {
                    Ok(entry) => {
                        ([directory.strip_suffix(b"/").unwrap_or(&directory), b"/", &entry.name].concat(), Ok(entry.attr))
                    }
                    Err(error) => (directory.clone(), Err(error)),
                };
                levels.push(Volume::entries(self, ino, None).map(visit).boxed());
            }
            return Some((path, found));
        }
    }
}
