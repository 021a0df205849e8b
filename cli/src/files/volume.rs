//! Trees of a volume, as source and as target of a copy.

use super::copy::{About, Entry, MODE_KEPT, Sink, Source, Target, is_hole, keeps_group};
use super::{ENTRIES_AT_ONCE, Failure, IO_SIZE, xattrs};
use crate::error::CliError;
use bytes::Bytes;
use farshore_client::{FileHandle, FsError, OpenFlags, SetAttr, Volume};
use farshore_control::drafts::{DRAFT, Drafts, draft_name, is_abandoned};
use farshore_types::name::quoted;
use farshore_types::xattr::ACCESS_ACL;
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, InodeFlags, NewNode, NodeKind, RenameMode, SeekTarget, TimeChange, Xattr};
use futures::TryFutureExt;
use futures::stream::{self, Stream, TryStreamExt};

/// Entries asked for at once to find drafts. Most directories have none.
const DRAFTS_AT_ONCE: u32 = 16;

pub struct VolumeTree<'a> {
    pub volume: &'a Volume,
    pub drafts: &'a Drafts,
}

/// An inode, and the path at which it was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InodePath {
    pub ino: Ino,
    pub path: Vec<u8>,
}

impl InodePath {
    fn below(&self, ino: Ino, name: &[u8]) -> InodePath {
        InodePath { ino, path: below(&self.path, name) }
    }
}

fn below(path: &[u8], name: &[u8]) -> Vec<u8> {
    let slash: &[u8] = if path.ends_with(b"/") { b"" } else { b"/" };
    [path, slash, name].concat()
}

/// User and group that run this command. They own what it makes.
fn owner() -> (u32, u32) {
    // SAFETY: both calls have no preconditions and cannot fail.
    unsafe { (libc::geteuid(), libc::getegid()) }
}

impl From<&Attr> for About {
    fn from(attr: &Attr) -> About {
        let size = if attr.kind == NodeKind::File { attr.size } else { 0 };
        About {
            kind: attr.kind,
            mode: attr.mode & MODE_KEPT,
            size,
            rdev: attr.rdev,
            mtime: attr.mtime,
            may_have_xattrs: attr.flags.has_any(InodeFlags::XATTRS),
            has_acl: attr.flags.has_any(InodeFlags::ACCESS_ACL),
        }
    }
}

impl Source for VolumeTree<'_> {
    type Node = InodePath;

    fn shown(&self, node: &InodePath) -> String {
        quoted(&node.path)
    }

    fn inode(&self, directory: &InodePath) -> Option<Ino> {
        Some(directory.ino)
    }

    fn entries(&self, directory: &InodePath) -> impl Stream<Item = Result<Entry<InodePath>, Failure>> {
        // The state is the name after which the next page begins; `None` after the last page.
        let pages = stream::try_unfold(Some(None), move |after: Option<Option<Vec<u8>>>| async move {
            let Some(after) = after else { return Ok::<_, Failure>(None) };
            let page = self.volume.readdir(directory.ino, after, ENTRIES_AT_ONCE).await;
            let (entries, more) = page.map_err(|error| Failure::in_volume(&directory.path, &error))?;
            let next = entries.last().filter(|_| more).map(|last| Some(last.name.clone()));
            let found = |DirEntry { name, attr, .. }| {
                Ok::<_, Failure>(Entry { node: directory.below(attr.ino, &name), about: About::from(&attr), name })
            };
            Ok(Some((stream::iter(entries.into_iter().map(found)), next)))
        });
        pages.try_flatten()
    }

    async fn link(&self, node: &InodePath) -> Result<Vec<u8>, Failure> {
        self.volume.readlink(node.ino).await.map_err(|error| Failure::in_volume(&node.path, &error))
    }

    async fn xattrs(&self, node: &InodePath, about: &About) -> Result<Vec<Xattr>, Failure> {
        if !about.may_have_xattrs {
            return Ok(Vec::new());
        }
        let all = async { self.volume.xattrs(&self.volume.getattr(node.ino).await?).await };
        let all = all.await.map_err(|error| Failure::in_volume(&node.path, &error))?;
        Ok(all.iter().filter(|xattr| xattrs::is_copied(&xattr.name)).cloned().collect())
    }

    async fn read(&self, file: &InodePath, to: &mut impl Sink) -> Result<(), Failure> {
        let failed = |error: FsError| Failure::in_volume(&file.path, &error);
        let flags = OpenFlags { read: true, ..OpenFlags::default() };
        let (handle, attr) = self.volume.open(file.ino, flags).await.map_err(failed)?;
        let read = async {
            let (mut offset, mut data_end) = (0, 0);
            loop {
                // Holes are skipped without being read. The last byte is always read, which shows where the file ends.
                if attr.holes > 0 && (data_end..attr.size).contains(&offset) {
                    let seek = |from, target| self.volume.seek(&handle, from, target).map_err(failed);
                    let next = seek(offset, SeekTarget::Data).await?.unwrap_or(u64::MAX).min(attr.size - 1);
                    if next > offset {
                        to.skip(next - offset).await?;
                    }
                    (offset, data_end) = (next, seek(next, SeekTarget::Hole).await?.unwrap_or(0).max(next + 1));
                }
                let length = if offset < data_end { (data_end - offset).min(IO_SIZE as u64) } else { IO_SIZE as u64 };
                let buf = self.volume.read(&handle, offset, length as u32).await.map_err(failed)?;
                if buf.is_empty() {
                    return Ok::<_, Failure>(());
                }
                offset += buf.len() as u64;
                // A hole from before version 2 is not counted, and reads as zeros.
                if is_hole(&buf) { to.skip(buf.len() as u64).await? } else { to.write(buf).await? }
            }
        };
        let read = read.await;
        let closed = self.volume.release(handle).await.map_err(failed);
        read.and(closed)
    }
}

pub struct VolumeDraft<'a> {
    volume: &'a Volume,
    handle: FileHandle,
    written: u64,
    ends_in_hole: bool,
    parent: Ino,
    /// The file's temporary name, if it has one.
    draft: Option<Vec<u8>>,
    name: Vec<u8>,
    path: Vec<u8>,
    about: About,
    /// How many failovers the volume had when the file was begun.
    failovers: u32,
}

impl Sink for VolumeDraft<'_> {
    async fn write(&mut self, buf: Bytes) -> Result<(), Failure> {
        let length = buf.len() as u64;
        let written = self.volume.write(&self.handle, self.written, buf).await;
        written.map_err(|error| Failure::in_volume(&self.path, &error))?;
        self.written += length;
        self.ends_in_hole = false;
        Ok(())
    }

    async fn skip(&mut self, bytes: u64) -> Result<(), Failure> {
        self.written += bytes;
        self.ends_in_hole = true;
        Ok(())
    }
}

impl<'a> VolumeTree<'a> {
    /// As [`Target::begin`], but the file keeps what it inherits from a default ACL. An empty file is complete from the start,
    /// so it gets its name at once if that is free.
    pub async fn begin_inheriting(
        &self,
        directory: &InodePath,
        name: &[u8],
        about: &About,
        free: bool,
    ) -> Result<(VolumeDraft<'a>, Attr), Failure> {
        let (parent, path) = (directory.ino, below(&directory.path, name));
        let draft = (!free || about.size > 0).then(|| draft_name().into_bytes());
        if let Some(draft) = &draft {
            self.drafts.begin_there(parent, draft.clone());
        }
        let present = draft.as_deref().unwrap_or(name);
        let old = if free { None } else { self.volume.lookup(parent, name).await.ok() };
        let group = |old: &Attr| if keeps_group(old.mode_without_acl(), about.mode) { old.gid } else { owner().1 };
        let owner = old.filter(|old| old.kind == NodeKind::File).map_or_else(owner, |old| (old.uid, group(&old)));
        let failovers = self.volume.failovers();
        let made = self.volume.create(parent, present, about.mode_without_acl(), owner, OpenFlags::READ_WRITE).await;
        match made {
            Ok((handle, attr)) => {
                let (volume, name, about) = (self.volume, name.to_vec(), about.clone());
                Ok((
                    VolumeDraft { volume, handle, written: 0, ends_in_hole: false, parent, draft, name, path, about, failovers },
                    attr,
                ))
            }
            Err(error) => {
                self.forget(parent, draft.as_deref());
                Err(Failure::in_volume(&path, &error))
            }
        }
    }

    /// Takes away the access ACL that a copy has from earlier, or has inherited. Inheriting may also have changed its mode.
    async fn remove_acl(&self, copy: &Attr, about: &About) -> Result<(), FsError> {
        if copy.flags.has_any(InodeFlags::ACCESS_ACL) {
            self.volume.setattr(copy.ino, SetAttr { mode: Some(about.mode_without_acl()), ..SetAttr::default() }).await?;
            self.volume.remove_xattr(copy.ino, ACCESS_ACL).await?;
        }
        Ok(())
    }
}

impl<'a> Target for VolumeTree<'a> {
    type Directory = InodePath;
    type Draft = VolumeDraft<'a>;

    fn inode(&self, directory: &InodePath) -> Option<Ino> {
        Some(directory.ino)
    }

    async fn stat(&self, directory: &InodePath, name: &[u8]) -> Result<Option<About>, Failure> {
        match self.volume.lookup(directory.ino, name).await {
            Ok(attr) => Ok(Some(About::from(&attr))),
            Err(error) if error.is(ErrorKind::NotFound) => Ok(None),
            Err(error) => Err(Failure::in_volume(&below(&directory.path, name), &error)),
        }
    }

    async fn is_damaged(&self, directory: &InodePath, name: &[u8]) -> Result<bool, Failure> {
        if !self.volume.may_have_lost_blocks() {
            return Ok(false);
        }
        let look = async { self.volume.has_lost_blocks(self.volume.lookup(directory.ino, name).await?.ino).await };
        look.await.map_err(|error| Failure::in_volume(&below(&directory.path, name), &error))
    }

    async fn clear(&self, directory: &InodePath) {
        // Names are in byte order, so all drafts follow this one.
        let mut after = DRAFT.as_bytes().to_vec();
        while let Ok((mut entries, more)) = self.volume.readdir(directory.ino, Some(after), DRAFTS_AT_ONCE).await {
            let count = entries.len();
            entries.retain(|entry| entry.name.starts_with(DRAFT.as_bytes()));
            for left in entries.iter().filter(|entry| is_abandoned(&entry.name, entry.attr.ctime)) {
                let _ = self.volume.unlink(directory.ino, &left.name).await;
            }
            match entries.pop() {
                Some(last) if more && entries.len() + 1 == count => after = last.name,
                _ => return,
            }
        }
    }

    async fn enter(&self, directory: &InodePath, name: &[u8], about: &About) -> Result<(InodePath, bool), Failure> {
        let path = below(&directory.path, name);
        let failed = |error: FsError| Failure::in_volume(&path, &error);
        let (uid, gid) = owner();
        match self.volume.make(directory.ino, name, NewNode::Directory, about.mode_without_acl(), uid, gid).await {
            Ok(attr) => {
                return self.remove_acl(&attr, about).await.map(|()| (directory.below(attr.ino, name), true)).map_err(failed);
            }
            Err(error) if !error.is(ErrorKind::Exists) => return Err(failed(error)),
            Err(_) => {}
        }
        let there = self.volume.lookup(directory.ino, name).await.map_err(failed)?;
        if there.kind != NodeKind::Directory {
            let what = format!("{} is in the way of a directory", quoted(&path));
            return Err(CliError::failed(what, "move it away, or copy to another place").into());
        }
        let mode = about.narrowed(there.mode, there.flags.has_any(InodeFlags::ACCESS_ACL));
        if mode != there.mode {
            self.volume.setattr(there.ino, SetAttr { mode: Some(mode), ..SetAttr::default() }).await.map_err(failed)?;
        }
        Ok((directory.below(there.ino, name), false))
    }

    async fn set_attributes(&self, directory: &InodePath, about: &About) -> Result<(), Failure> {
        let (mode, mtime) = (Some(about.mode_without_acl()), Some(TimeChange::At(about.mtime)));
        let change = SetAttr { mode, mtime, ..SetAttr::default() };
        let changed = async { self.remove_acl(&self.volume.setattr(directory.ino, change).await?, about).await };
        changed.await.map_err(|error| Failure::in_volume(&directory.path, &error))
    }

    /// A volume of version 1 has no extended attributes, and takes the files without them.
    async fn set_xattrs(&self, directory: &InodePath, name: &[u8], all: &[Xattr]) -> Result<(), Failure> {
        if !self.volume.has_xattrs() {
            return Ok(());
        }
        let set = async { self.volume.replace_xattrs(&self.volume.lookup(directory.ino, name).await?, all, |_| false).await };
        set.await.map_err(|error| Failure::in_volume(&below(&directory.path, name), &error))
    }

    async fn begin(&self, directory: &InodePath, name: &[u8], about: &About, free: bool) -> Result<VolumeDraft<'a>, Failure> {
        let (file, attr) = self.begin_inheriting(directory, name, about, free).await?;
        let Err(error) = self.remove_acl(&attr, about).await else { return Ok(file) };
        let failure = Failure::in_volume(&file.path, &error);
        self.discard(file).await;
        Err(failure)
    }

    async fn finish(&self, file: VolumeDraft<'a>) -> Result<(), Failure> {
        let VolumeDraft { handle, written, ends_in_hole, parent, draft, name, path, about, failovers, .. } = file;
        let extended = if ends_in_hole { self.volume.extend(&handle, written).await } else { Ok(()) };
        let time = SetAttr { mtime: Some(TimeChange::At(about.mtime)), ..SetAttr::default() };
        let timed = extended.and(self.volume.setattr(handle.ino(), time).await);
        // The release reports what could not be written.
        let written = self.volume.release(handle.clone()).await.and(timed.map(drop));
        let publish = async |draft: &[u8]| {
            self.volume.vouch_for_draft(&handle, failovers).await?;
            self.volume.rename(parent, draft, parent, &name, RenameMode::Replace).await?;
            self.volume.vouch_for_draft(&handle, failovers).await
        };
        let finished = match (&draft, written) {
            (Some(draft), Ok(())) => publish(draft).await,
            (_, written) => written,
        };
        if let (Some(draft), Err(_)) = (&draft, &finished) {
            let _ = self.volume.unlink(parent, draft).await;
        }
        self.forget(parent, draft.as_deref());
        finished.map_err(|error| Failure::in_volume(&path, &error))
    }

    async fn discard(&self, file: VolumeDraft<'a>) {
        let present = file.draft.as_deref().unwrap_or(&file.name);
        let _ = self.volume.unlink(file.parent, present).await;
        let _ = self.volume.release(file.handle).await;
        self.forget(file.parent, file.draft.as_deref());
    }

    async fn make(&self, directory: &InodePath, name: &[u8], about: &About, link: Option<Vec<u8>>) -> Result<(), Failure> {
        let node = match (about.kind, link) {
            (NodeKind::Symlink, Some(target)) => NewNode::Symlink(target),
            (NodeKind::Fifo, _) => NewNode::Fifo,
            (NodeKind::CharDevice, _) => NewNode::CharDevice(about.rdev),
            (NodeKind::BlockDevice, _) => NewNode::BlockDevice(about.rdev),
            _ => NewNode::Socket,
        };
        let (uid, gid) = owner();
        let parent = directory.ino;
        let make = |name: Vec<u8>| {
            let node = node.clone();
            async move {
                self.remove_acl(&self.volume.make(parent, &name, node, about.mode_without_acl(), uid, gid).await?, about).await
            }
        };
        let made = match make(name.to_vec()).await {
            Err(error) if error.is(ErrorKind::Exists) => {
                let draft = draft_name().into_bytes();
                self.drafts.begin_there(parent, draft.clone());
                let mut replaced = make(draft.clone()).await;
                if replaced.is_ok() {
                    replaced = self.volume.rename(parent, &draft, parent, name, RenameMode::Replace).await;
                    if replaced.is_err() {
                        let _ = self.volume.unlink(parent, &draft).await;
                    }
                }
                self.forget(parent, Some(&draft));
                replaced
            }
            made => made,
        };
        made.map_err(|error| Failure::in_volume(&below(&directory.path, name), &error))
    }
}

impl VolumeTree<'_> {
    fn forget(&self, parent: Ino, draft: Option<&[u8]>) {
        if let Some(draft) = draft {
            self.drafts.end_there(parent, draft);
        }
    }
}
