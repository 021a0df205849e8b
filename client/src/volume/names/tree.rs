//! The walk through a tree, depth first. It holds one page and the name of each directory on the way down.

use crate::error::FsError;
use crate::volume::Volume;
use farshore_types::{Attr, DirEntry, Ino, NodeKind};
use futures::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;

/// A path, and what is there. An error says that the path could not be read, and the walk goes on after it.
type Visit = (TreePath, Result<Attr, FsError>);

/// A path that shares its directory's, so that it costs the same at any depth.
#[doc(hidden)]
pub struct TreePath(Arc<Step>);

struct Step {
    above: Option<Arc<Step>>,
    /// An entry's name. The first step, which has none above it, has a whole path instead.
    name: Vec<u8>,
}

impl Drop for Step {
    /// The default would recurse once for each level.
    fn drop(&mut self) {
        let mut above = self.above.take();
        while let Some(mut step) = above.and_then(Arc::into_inner) {
            above = step.above.take();
        }
    }
}

impl TreePath {
    fn new(above: Option<Arc<Step>>, name: Vec<u8>) -> TreePath {
        TreePath(Arc::new(Step { above, name }))
    }

    pub fn is_top(&self) -> bool {
        self.0.above.is_none()
    }

    pub fn to_vec(&self) -> Vec<u8> {
        let steps = std::iter::successors(Some(&self.0), |step| step.above.as_ref());
        let mut names = Vec::from_iter(steps.map(|step| &step.name[..]));
        names.reverse();
        if !self.is_top() {
            names[0] = names[0].strip_suffix(b"/").unwrap_or(names[0]);
        }
        names.join(&b'/')
    }
}

#[doc(hidden)]
impl Volume {
    /// The inode `top`, which is at `path`, and all that is below it. A file comes once for each of its names.
    pub fn tree(&self, top: Ino, path: Vec<u8>) -> BoxStream<'_, Visit> {
        let levels = vec![stream::once(async move { (TreePath::new(None, path), self.getattr(top).await) }).boxed()];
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
                let directory = path.0.clone();
                let visit = move |entry: Result<DirEntry, FsError>| match entry {
                    Ok(entry) => (TreePath::new(Some(directory.clone()), entry.name), Ok(entry.attr)),
                    Err(error) => (TreePath(directory.clone()), Err(error)),
                };
                levels.push(Volume::entries(self, ino, None).map(visit).boxed());
            }
            return Some((path, found));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_a_path_of_any_depth_is_spelled_and_dropped() {
        let below = |top: &str, depth: usize| {
            (0..depth).fold(TreePath::new(None, top.into()), |above, _| TreePath::new(Some(above.0), b"d".to_vec())).to_vec()
        };
        assert_eq!([below("/", 0), below("/", 1), below("a/", 0), below("a", 2)], ["/", "/d", "a/", "a/d/d"].map(Vec::from));
        assert_eq!(below("", 200_000).len(), 400_000);
    }
}
