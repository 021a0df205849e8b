//! Copies the tree of a moment into an empty volume, with owners, modes, times, holes, hard links, extended attributes and flags.
//!
//! A file gets its time of modification last, when its content is committed. So a repeated copy recognises the finished files, and
//! replaces the others. The immutable and append-only flags are set after the whole tree, since they would refuse its hard links.

use super::journal::Journal;
use super::shared::Copies;
use super::state::State;
use crate::buckets::Buckets;
use crate::progress::Task;
use crate::{Context, Error, volume_error};
use farshore_client::internal::copies::Attributes;
use farshore_client::internal::{FileHandle, Fragment, OpenFlags, SetAttr, chunk_fragments};
use farshore_client::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::name::quoted;
use farshore_types::{
    Attr, CHUNK_SIZE, DirEntry, ErrorKind, Ino, InodeFlags, NewNode, NodeKind, Query, QueryReply, SliceId, Sources, TimeChange,
};
use futures::stream::{self, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Most files that are copied at once. Each has one block in memory.
pub const AT_ONCE: usize = 16;
/// Entries of a directory that are read from the restored state at once.
pub const ENTRIES_AT_ONCE: u32 = 1000;

/// What has become of a chunk.
#[derive(Default)]
struct Filled {
    /// The bytes that no bucket has.
    missing: u64,
    /// The offset in the file after the last byte that was written.
    end: u64,
}

/// The fragments of the sources that have the same bytes, sorted by block, and the number of bytes that no source has.
fn trace_all(fragments: &[Fragment], sources: Option<&Sources>, block_size: u32) -> (Vec<Fragment>, u64) {
    let (mut older, mut missing) = (Vec::new(), 0);
    for (found, lost) in fragments.iter().map(|fragment| fragment.trace(sources, block_size)) {
        missing += lost.iter().map(|range| range.len() as u64).sum::<u64>();
        older.extend(found);
    }
    older.sort_unstable();
    (older, missing)
}

/// The counts of copied names and bytes.
#[derive(Debug, Default)]
pub struct Counts {
    /// Names of all kinds.
    pub names: AtomicU64,
    pub bytes: AtomicU64,
    /// Files with holes where no bucket has a block.
    pub partial: AtomicU64,
    /// Bytes of the files that an earlier run has finished.
    pub kept_bytes: AtomicU64,
}

pub struct TreeCopy<'a> {
    pub store: &'a State,
    pub buckets: &'a Buckets<'a>,
    pub journal: &'a Journal,
    /// Whether an earlier run has copied a part of the tree.
    pub is_resumed: bool,
    pub to: &'a Volume,
    pub context: &'a Context,
    pub progress: Task,
    pub counts: Counts,
    pub copies: Copies,
}

/// A directory in the backup, and the inode of its copy.
struct Directory {
    path: Vec<u8>,
    attr: Attr,
    copy: Ino,
}

/// Whether the copy gets flags. Those of a snapshot's inode are not its source's.
fn is_protected(attr: &Attr) -> bool {
    !attr.flags.protections().is_empty() && !attr.flags.has_any(InodeFlags::SNAPSHOT)
}

fn is_reserved(attr: &Attr) -> bool {
    attr.flags.has_any(InodeFlags::TRASH) || attr.flags.has_any(InodeFlags::SNAPSHOT)
}

impl TreeCopy<'_> {
    /// Makes the new volume's root a copy of the directory `top`, which is at `path`.
    pub async fn run(&self, path: &[u8], top: Attr) -> Result<(), Error> {
        let copy = Ino::ROOT;
        let of_top = is_protected(&top).then_some((copy, top.flags));
        let mut pending = vec![Directory { path: path.strip_suffix(b"/").unwrap_or(path).to_vec(), attr: top, copy }];
        let mut linked = BTreeMap::new();
        let (mut protected, refused) = (vec![], |error: FsError| volume_error(&quoted(path), &error));
        self.unprotect(&self.to.getattr(copy).await.map_err(refused)?).await.map_err(refused)?;
        while let Some(directory) = pending.pop() {
            let mut after = None;
            loop {
                let query = Query::ReadDir { ino: directory.attr.ino, after, limit: ENTRIES_AT_ONCE };
                let QueryReply::Entries { entries, more } = self.store.ask(&directory.path, &query)? else { break };
                pending.extend(self.page(&directory, &entries, &mut linked).await?);
                for entry in entries.iter().filter(|entry| is_protected(&entry.attr)) {
                    protected.push((self.to.lookup(directory.copy, &entry.name).await.map_err(refused)?.ino, entry.attr.flags));
                }
                after = entries.last().filter(|_| more).map(|last| last.name.clone());
                if after.is_none() {
                    break;
                }
            }
            self.finish(directory.copy, &directory.attr, &directory.path).await?;
        }
        for (copy, flags) in protected.into_iter().chain(of_top) {
            self.to.set_flags(copy, flags.protections()).await.map_err(refused)?;
        }
        Ok(())
    }

    /// Copies entries of a directory, and returns the directories among them, which are still empty. `linked` has the copies of the inodes
    /// with several names.
    async fn page(
        &self,
        directory: &Directory,
        entries: &[DirEntry],
        linked: &mut BTreeMap<Ino, Ino>,
    ) -> Result<Vec<Directory>, Error> {
        let path = |entry: &DirEntry| [&directory.path[..], b"/", &entry.name].concat();
        let (shared, single): (Vec<_>, Vec<_>) =
            entries.iter().partition(|entry| entry.attr.kind != NodeKind::Directory && entry.attr.nlink > 1);
        for entry in shared {
            if let Some(copy) = linked.get(&entry.attr.ino) {
                self.link(*copy, directory.copy, &entry.name)
                    .await
                    .map_err(|error| volume_error(&quoted(&path(entry)), &error))?;
            } else {
                linked.insert(entry.attr.ino, self.node(directory.copy, entry, &path(entry)).await?);
            }
        }
        let copies: Vec<_> = single.into_iter().map(|entry| self.child(directory.copy, entry, path(entry))).collect();
        let made: Vec<_> = stream::iter(copies).buffer_unordered(AT_ONCE).try_collect().await?;
        self.counts.names.fetch_add(entries.len() as u64, Relaxed);
        Ok(made.into_iter().flatten().collect())
    }

    /// Copies an entry that has no other name. Returns it if it is a directory.
    async fn child(&self, parent: Ino, entry: &DirEntry, path: Vec<u8>) -> Result<Option<Directory>, Error> {
        let copy = self.node(parent, entry, &path).await?;
        Ok((entry.attr.kind == NodeKind::Directory).then(|| Directory { path, attr: entry.attr.clone(), copy }))
    }

    /// What an earlier run has made under this name, if it `is_finished`. Otherwise the name is free afterwards.
    async fn earlier(&self, parent: Ino, name: &[u8], is_finished: impl Fn(&Attr) -> bool) -> Result<Option<Attr>, FsError> {
        if !self.is_resumed {
            return Ok(None);
        }
        let found = self.to.lookup(parent, name).await;
        if let Ok(found) = &found
            && !is_reserved(found)
        {
            self.unprotect(found).await?;
        }
        match found {
            // The volume's own trash or snapshots answer to a name that no entry has yet.
            Ok(found) if is_reserved(&found) => Ok(None),
            Ok(found) if is_finished(&found) => Ok(Some(found)),
            Ok(_) => self.to.unlink(parent, name).await.map(|()| None),
            Err(error) if error.is(ErrorKind::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Clears the flags that an earlier run has set.
    async fn unprotect(&self, copy: &Attr) -> Result<(), FsError> {
        if !copy.flags.protections().is_empty() {
            self.to.set_flags(copy.ino, InodeFlags::NONE).await?;
        }
        Ok(())
    }

    async fn link(&self, copy: Ino, parent: Ino, name: &[u8]) -> Result<(), FsError> {
        if self.earlier(parent, name, |found| found.ino == copy).await?.is_none() {
            self.to.link(copy, parent, name).await?;
        }
        Ok(())
    }

    /// Makes the copy of an inode under its name, and returns its number.
    #[boxed]
    pub async fn node(&self, parent: Ino, DirEntry { name, attr }: &DirEntry, path: &[u8]) -> Result<Ino, Error> {
        let refused = |error: FsError| volume_error(&quoted(path), &error);
        let target = match attr.kind {
            NodeKind::Symlink => match self.store.ask(path, &Query::ReadLink { ino: attr.ino })? {
                QueryReply::Target(target) => target,
                other => unreachable!("a link's target is answered by {other:?}"),
            },
            _ => Vec::new(),
        };
        let has_content =
            |found: &Attr| (found.size, found.mtime) == (attr.size, attr.mtime) && !self.journal.has_holes(attr.ino);
        let is_finished = |found: &Attr| found.kind == attr.kind && (attr.kind != NodeKind::File || has_content(found));
        let copy = if let Some(found) = self.earlier(parent, name, is_finished).await.map_err(refused)? {
            self.counts.kept_bytes.fetch_add(if found.kind == NodeKind::File { found.size } else { 0 }, Relaxed);
            // Only extended attributes may come after the time.
            if found.kind == NodeKind::File && !attr.flags.has_any(InodeFlags::XATTRS) {
                return Ok(found.ino);
            }
            found
        } else if attr.kind == NodeKind::File {
            self.file(parent, name, attr, path).await?
        } else {
            let node = NewNode::of(attr.kind, attr.rdev, target);
            self.to.make(parent, name, node, attr.mode_without_acl(), attr.uid, attr.gid).await.map_err(refused)?
        };
        // A directory gets its attributes after its entries, which would inherit its default ACL.
        if attr.kind != NodeKind::Directory {
            self.attributes(attr, path)?.give_to(self.to, &copy).await.map_err(refused)?;
        }
        Ok(copy.ino)
    }

    /// Makes a file with its content.
    async fn file(&self, parent: Ino, name: &[u8], attr: &Attr, path: &[u8]) -> Result<Attr, Error> {
        let (refused, layout) = (|error: FsError| volume_error(&quoted(path), &error), self.layout(attr, path)?);
        if let Some(made) = self.share(layout, parent, name).await.map_err(refused)? {
            return Ok(made);
        }
        let (file, made) = self
            .to
            .create(parent, name, attr.mode_without_acl(), (attr.uid, attr.gid), OpenFlags::READ_WRITE)
            .await
            .map_err(refused)?;
        let filled = self.fill(&file, attr, path).await;
        filled.and(self.to.release(file).await.map_err(refused))?;
        if let Some(layout) = layout {
            self.copies.add(layout, attr.ino, made.ino);
        }
        Ok(made)
    }

    async fn fill(&self, file: &FileHandle, attr: &Attr, path: &[u8]) -> Result<(), Error> {
        let (refused, mut missing, mut end) = (|error: FsError| volume_error(&quoted(path), &error), 0, 0);
        let block_size = self.buckets.record.block_size;
        for chunk in 0..attr.size.div_ceil(CHUNK_SIZE) {
            let (start, query) = (chunk * CHUNK_SIZE, Query::Slices { ino: attr.ino, chunk: chunk as u32 });
            let length = (attr.size - start).min(CHUNK_SIZE);
            let QueryReply::Slices(extents) = self.store.ask(path, &query)? else { continue };
            let Some(fragments) = chunk_fragments(&extents, length as u32, block_size) else {
                missing += length;
                continue;
            };
            let filled = self.fill_chunk(file, attr.ino, start, fragments, path).await?;
            missing += filled.missing;
            end = end.max(filled.end);
        }
        if missing > 0 {
            self.journal.add_holes(attr.ino)?;
            self.copies.add_partial(attr.ino);
            self.counts.partial.fetch_add(1, Relaxed);
            self.context.note(&format!("{} has holes: no bucket has {missing} of its bytes", quoted(path)));
        }
        if end < attr.size { self.to.extend(file, attr.size).await.map_err(refused) } else { Ok(()) }
    }

    /// Writes the fragments of the chunk that begins at `start`, from their blocks or from their sources.
    async fn fill_chunk(
        &self,
        file: &FileHandle,
        ino: Ino,
        start: u64,
        fragments: Vec<Fragment>,
        path: &[u8],
    ) -> Result<Filled, Error> {
        let (refused, mut filled) = (|error: FsError| volume_error(&quoted(path), &error), Filled::default());
        // Each list is sorted by block, and comes with the sources that have named its slices. A source is older than its copy.
        let mut lists = vec![(fragments, None)];
        while let Some((fragments, named_by)) = lists.pop() {
            for fragments in fragments.chunk_by(|one, next| one.block == next.block) {
                let Some(block) = self.buckets.read(fragments[0].block).await else {
                    let sources = self.sources(ino, fragments[0].block.key.slice, named_by.as_ref(), path)?;
                    let (older, missing) = trace_all(fragments, sources.as_ref(), self.buckets.record.block_size);
                    filled.missing += missing;
                    lists.push((older, sources));
                    continue;
                };
                for fragment in fragments {
                    let (offset, inside, length) =
                        (start + u64::from(fragment.at), fragment.inside as usize, u64::from(fragment.length));
                    self.to.write(file, offset, block.slice(inside..inside + length as usize)).await.map_err(refused)?;
                    filled.end = filled.end.max(offset + length);
                    self.counts.bytes.fetch_add(length, Relaxed);
                    self.progress.advance(length);
                }
            }
        }
        Ok(filled)
    }

    /// The older slices from which a merge or a repack has copied a slice that no bucket has (law 32).
    fn sources(&self, ino: Ino, slice: SliceId, named_by: Option<&Sources>, path: &[u8]) -> Result<Option<Sources>, Error> {
        let added = named_by.and_then(|it| it.slices.iter().find(|source| source.slice.id == slice)).map(|source| source.added);
        match self.store.ask(path, &Query::Sources { ino, slice, added })? {
            QueryReply::Sources(sources) => Ok(sources),
            other => unreachable!("sources are answered by {other:?}"),
        }
    }

    /// Gives the copy of a directory its attributes.
    pub async fn finish(&self, copy: Ino, attr: &Attr, path: &[u8]) -> Result<(), Error> {
        let attributes = self.attributes(attr, path)?;
        let given = async { attributes.give_to(self.to, &self.to.getattr(copy).await?).await };
        given.await.map_err(|error| volume_error(&quoted(path), &error))
    }

    /// A copy loses all other extended attributes. It may have inherited an ACL from a directory that an earlier run has finished.
    fn attributes(&self, attr: &Attr, path: &[u8]) -> Result<Attributes, Error> {
        let QueryReply::Xattrs { xattrs, .. } = self.store.ask(path, &Query::Xattrs { ino: attr.ino })? else {
            unreachable!("extended attributes are answered by their own reply")
        };
        let (atime, mtime) = (Some(TimeChange::At(attr.atime)), Some(TimeChange::At(attr.mtime)));
        let mode = Some(attr.mode).filter(|_| attr.kind != NodeKind::Symlink);
        let change = SetAttr { mode, uid: Some(attr.uid), gid: Some(attr.gid), atime, mtime, size: None };
        Ok(Attributes { change, xattrs, replaces: Some(|_| true) })
    }
}
