//! Lets files that share all their blocks in the backup share them in the new volume too.
//!
//! A clone, and a file's copy in each snapshot, has the extents of its source. The first of them is copied, and the others become clones of
//! that copy. Otherwise a volume with a hundred snapshots would come back at a hundred times its size.

use super::copy::TreeCopy;
use crate::Error;
use farshore_client::FsError;
use farshore_types::{Attr, CHUNK_SIZE, Cloner, Ino, Locked, Query, QueryReply, SliceId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// Most copies that are remembered. Files beyond them are copied each time.
const COPIES_MAX: usize = 4 << 20;

/// The hash of a file's length and extents. Files with the same one have the same content.
pub type Layout = [u8; 32];

/// What the new volume has already.
#[derive(Debug, Default)]
pub struct Copies {
    /// A complete file of the new volume for each layout in the backup.
    by_layout: Mutex<BTreeMap<Layout, Ino>>,
    /// The inodes of the backup that this run has copied with holes.
    partial: Mutex<BTreeSet<Ino>>,
}

impl Copies {
    pub fn add_partial(&self, original: Ino) {
        self.partial.locked().insert(original);
    }

    /// Remembers the copy of an inode of the backup, unless it lacks blocks.
    pub fn add(&self, layout: Layout, original: Ino, copy: Ino) {
        if self.partial.locked().contains(&original) {
            return;
        }
        let mut known = self.by_layout.locked();
        if known.len() < COPIES_MAX || known.contains_key(&layout) {
            known.insert(layout, copy);
        }
    }

    fn get(&self, layout: &Layout) -> Option<Ino> {
        self.by_layout.locked().get(layout).copied()
    }
}

impl TreeCopy<'_> {
    /// The layout of a file of the backup; `None` if it has no blocks.
    pub fn layout(&self, attr: &Attr, path: &[u8]) -> Result<Option<Layout>, Error> {
        let (mut hasher, mut has_blocks) = (blake3::Hasher::new(), false);
        hasher.update(&attr.size.to_be_bytes());
        for chunk in 0..attr.size.div_ceil(CHUNK_SIZE) {
            let query = Query::Slices { ino: attr.ino, chunk: chunk as u32 };
            let QueryReply::Slices(extents) = self.store.ask(path, &query)? else { return Ok(None) };
            for extent in &extents {
                has_blocks |= extent.slice.id != SliceId::HOLE;
                hasher.update(&chunk.to_be_bytes()).update(&extent.slice.id.0.to_be_bytes());
                hasher.update(&extent.offset.to_be_bytes()).update(&extent.ranges.len().to_be_bytes());
                for range in &extent.ranges {
                    hasher.update(&range.position.to_be_bytes()).update(&range.length.to_be_bytes());
                }
            }
        }
        Ok(has_blocks.then(|| *hasher.finalize().as_bytes()))
    }

    /// Makes a file as a clone of an earlier copy. `None` if there is none, or if it is gone or has too many clones. The clone has the
    /// present time, so a repeated restore does not take it for finished.
    pub async fn share(&self, layout: Option<Layout>, parent: Ino, name: &[u8]) -> Result<Option<Attr>, FsError> {
        let Some(source) = layout.and_then(|layout| self.copies.get(&layout)) else { return Ok(None) };
        let cloner = Cloner { uid: 0, gid: 0, groups: Vec::new(), umask: 0o777, preserve: false };
        match self.to.clone_tree(source, (parent, name), cloner, |_| {}).await {
            Ok(made) => Ok(Some(made)),
            Err(error) if error.is_general() => Err(error),
            Err(_) => Ok(None),
        }
    }
}
