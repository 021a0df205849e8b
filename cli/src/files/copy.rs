//! Copies trees between this machine and a volume, in either direction.
//!
//! Files, directories, symbolic links, FIFOs, sockets and devices are copied, with their modes, and files and directories with
//! their times of modification. Each hard link becomes a file of its own, and owner and set-id bits are not kept, as with `cp
//! -r`. A file that is there with the same size, mode and time is not copied again, so that a copy that was broken off goes on
//! with the rest. Holes in files stay holes.
//!
//! Extended attributes and ACLs are set once an entry has its name, also on an entry that was there already. So the content arrives even
//! if the target cannot hold them. Until an entry has its source's ACL, only its owner has access, and it keeps no other ACL (law 36).

use super::{FILES_AT_ONCE, Failure, Tally};
use crate::error::CliError;
use bytes::Bytes;
use farshore_types::xattr::ACCESS_ACL;
use farshore_types::{Ino, NodeKind, Timestamp, Xattr};
use futures::stream::{Stream, StreamExt};
use std::pin::pin;
use std::time::Duration;

/// Most directories that a walk queues (law 27). The copy of a wider tree fails.
const QUEUE_MAX: usize = 1 << 20;
/// How long a copy runs before it counts what there is to copy, for the time left. Most copies are over by then.
const COUNT_AFTER: Duration = Duration::from_secs(1);

/// The attributes of an entry that a copy preserves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct About {
    pub kind: NodeKind,
    /// Without set-id bits, because the copy may have another owner.
    pub mode: u16,
    pub size: u64,
    /// As the kernel encodes devices for FUSE.
    pub rdev: u32,
    pub mtime: Timestamp,
    /// If not, the entry certainly has no extended attributes.
    pub may_have_xattrs: bool,
    /// Whether it is known to have an access ACL. The listing of a source need not say so.
    pub has_acl: bool,
}

impl About {
    /// The mode of a copy that does not have the ACL yet. The group's bits of `mode` are the ACL's mask.
    pub fn mode_without_acl(&self) -> u16 {
        if self.has_acl { self.mode & !0o077 } else { self.mode }
    }

    /// The mode of a directory that exists with `present`, while entries are copied into it: others get no more than the source allows.
    /// One that `has_acl` has it from an earlier copy, so its users are not shut out meanwhile.
    pub fn narrowed(&self, present: u16, has_acl: bool) -> u16 {
        present & (!0o077 | if has_acl { self.mode } else { self.mode_without_acl() })
    }

    fn with(&self, xattrs: &[Xattr]) -> About {
        About { has_acl: xattrs.iter().any(|xattr| xattr.name == ACCESS_ACL), ..*self }
    }

    /// Whether the existing entry `there` is already a copy of this entry. Links are always made again, which costs no more than a
    /// comparison.
    fn is_copied_by(&self, there: &About) -> bool {
        match self.kind {
            NodeKind::File => *self == About { may_have_xattrs: self.may_have_xattrs, ..*there },
            NodeKind::Symlink => false,
            _ => (self.kind, self.mode, self.rdev, self.has_acl) == (there.kind, there.mode, there.rdev, there.has_acl),
        }
    }
}

/// The bits of a mode that a copy keeps.
pub const MODE_KEPT: u16 = 0o1777;

/// Whether a copy with the mode `new` may get the group of the file that it replaces. It may not if the group would gain access by that
/// (law 36). `old` must not count the mask of an ACL.
pub fn keeps_group(old: u16, new: u16) -> bool {
    new & 0o070 & !old & !(new << 3) == 0
}

/// An entry of a directory.
pub struct Entry<N> {
    pub name: Vec<u8>,
    pub node: N,
    pub about: About,
}

/// The zeros that replace a hole where holes are not possible.
const ZEROS: &[u8] = &[0; 64 << 10];

/// Whether a buffer has only zeros.
pub fn is_hole(buf: &[u8]) -> bool {
    buf.chunks(ZEROS.len()).all(|part| *part == ZEROS[..part.len()])
}

/// Receives a file's content, buffer by buffer.
pub trait Sink {
    async fn write(&mut self, buf: Bytes) -> Result<(), Failure>;

    /// Appends this many zeros. A file gets a hole.
    async fn skip(&mut self, mut bytes: u64) -> Result<(), Failure> {
        while bytes > 0 {
            let buf = Bytes::from_static(&ZEROS[..bytes.min(ZEROS.len() as u64) as usize]);
            bytes -= buf.len() as u64;
            self.write(buf).await?;
        }
        Ok(())
    }
}

impl<K: Sink> Sink for &mut K {
    async fn write(&mut self, buf: Bytes) -> Result<(), Failure> {
        (**self).write(buf).await
    }

    async fn skip(&mut self, bytes: u64) -> Result<(), Failure> {
        (**self).skip(bytes).await
    }
}

/// The tree that is copied.
pub trait Source {
    /// Refers to an entry, and knows its path for messages.
    type Node: Clone;

    /// The path, as it is to be shown.
    fn shown(&self, node: &Self::Node) -> String;

    /// The inode of a directory that is in the volume, also if it is reached through a mount.
    fn inode(&self, directory: &Self::Node) -> Option<Ino>;

    fn entries(&self, directory: &Self::Node) -> impl Stream<Item = Result<Entry<Self::Node>, Failure>>;

    /// The target of a symbolic link.
    async fn link(&self, node: &Self::Node) -> Result<Vec<u8>, Failure>;

    /// The extended attributes that a copy takes along.
    async fn xattrs(&self, node: &Self::Node, about: &About) -> Result<Vec<Xattr>, Failure>;

    async fn read(&self, file: &Self::Node, to: &mut impl Sink) -> Result<(), Failure>;
}

/// The tree that the copy goes to.
pub trait Target {
    type Directory: Clone;
    /// A file that is not complete yet.
    type Draft: Sink;

    /// As in [`Source`].
    fn inode(&self, directory: &Self::Directory) -> Option<Ino>;

    async fn stat(&self, directory: &Self::Directory, name: &[u8]) -> Result<Option<About>, Failure>;

    /// Whether a file is known to have lost some of its content (law 35).
    async fn is_damaged(&self, _directory: &Self::Directory, _name: &[u8]) -> Result<bool, Failure> {
        Ok(false)
    }

    /// Removes the unfinished files that killed commands have left in a directory, as far as that is possible.
    async fn clear(&self, directory: &Self::Directory);

    /// Makes a directory, or enters and [narrows](About::narrowed) the one that is there. Returns whether it is new.
    async fn enter(&self, directory: &Self::Directory, name: &[u8], about: &About) -> Result<(Self::Directory, bool), Failure>;

    /// Gives a directory its mode and time and takes its ACL away, after everything in it was copied.
    async fn set_attributes(&self, directory: &Self::Directory, about: &About) -> Result<(), Failure>;

    /// Gives an entry these extended attributes, and leaves it its others.
    async fn set_xattrs(&self, directory: &Self::Directory, name: &[u8], xattrs: &[Xattr]) -> Result<(), Failure>;

    /// Begins a file, which gets the owner of one that it replaces, and [perhaps](keeps_group) its group. `free`: the name is not taken.
    async fn begin(&self, directory: &Self::Directory, name: &[u8], about: &About, free: bool) -> Result<Self::Draft, Failure>;

    /// Gives a complete file its final name.
    async fn finish(&self, draft: Self::Draft) -> Result<(), Failure>;

    async fn discard(&self, draft: Self::Draft);

    /// Makes a symbolic link, FIFO, socket or device.
    async fn make(&self, directory: &Self::Directory, name: &[u8], about: &About, link: Option<Vec<u8>>) -> Result<(), Failure>;
}

/// An entry to copy, and its destination.
pub struct Job<N, D> {
    pub node: N,
    pub about: About,
    pub directory: D,
    /// `None`: the content of a directory goes into `directory` itself.
    pub name: Option<Vec<u8>>,
}

enum Step<N, D> {
    Enter(Job<N, D>),
    /// The job of a directory whose entries are copied, and its copy.
    Leave(Job<N, D>, D),
}

pub struct Copier<'a, S, T> {
    pub from: &'a S,
    pub to: &'a T,
    pub tally: &'a Tally,
    pub recursive: bool,
    /// Copy also what is there with the same size, mode and time.
    pub everything: bool,
}

impl<S: Source, T: Target> Copier<'_, S, T> {
    /// Copies all jobs. Fails only if the work cannot go on at all.
    pub async fn run(&self, jobs: Vec<Job<S::Node, T::Directory>>) -> Result<(), CliError> {
        self.tally.progress.begin("copying", None);
        // All jobs go into the same directory.
        if let Some(job) = jobs.first() {
            self.to.clear(&job.directory).await;
        }
        let tops: Vec<_> = jobs.iter().map(|job| (job.node.clone(), job.about.clone())).collect();
        let copying = async {
            for job in jobs {
                self.copy(job).await?;
            }
            Ok(())
        };
        let counting = async {
            tokio::time::sleep(COUNT_AFTER).await;
            let total = self.count(tops).await;
            self.tally.progress.set_total(total);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            done = copying => done,
            () = counting => unreachable!("it never ends"),
        }
    }

    /// Bytes of all files. Errors are left to the copy itself.
    async fn count(&self, mut pending: Vec<(S::Node, About)>) -> u64 {
        let mut total = 0;
        while let Some((node, about)) = pending.pop() {
            if about.kind != NodeKind::Directory {
                total += about.size;
                continue;
            }
            let mut entries = pin!(self.from.entries(&node));
            while let Some(entry) = entries.next().await {
                match entry {
                    Ok(entry) if entry.about.kind == NodeKind::Directory => pending.push((entry.node, entry.about)),
                    Ok(entry) => total += entry.about.size,
                    Err(_) => {}
                }
            }
            // Reading a local directory never yields, so this loop would starve the copy.
            tokio::task::yield_now().await;
        }
        total
    }

    async fn copy(&self, job: Job<S::Node, T::Directory>) -> Result<(), CliError> {
        if job.about.kind != NodeKind::Directory {
            let name = job.name.expect("only a directory's content goes into a directory itself");
            let copied = self.entry(&job.node, &job.about, &job.directory, &name, false).await;
            return copied.or_else(|failure| self.tally.leave_out(failure));
        }
        if !self.recursive {
            let what = format!("{} is a directory", self.from.shown(&job.node));
            return self.tally.leave_out(CliError::failed(what, "copy it with -r"));
        }
        // The steps are a stack, so a directory gets its attributes after everything in it.
        let mut steps = vec![Step::Enter(job)];
        // The directory that the copy goes into. The tree may lead there through a mount, and the copy would never end.
        let mut into: Option<Ino> = None;
        while let Some(step) = steps.pop() {
            let done = match step {
                Step::Enter(job) if into.is_some() && self.from.inode(&job.node) == into => {
                    let what = format!("{} is the directory that the copy goes into", self.from.shown(&job.node));
                    Err(CliError::failed(what, "").into())
                }
                Step::Enter(job) => self.enter(job, &mut steps, &mut into).await,
                Step::Leave(job, directory) => self.leave(job, &directory).await,
            };
            done.or_else(|failure| self.tally.leave_out(failure))?;
            if steps.len() > QUEUE_MAX {
                return Err(CliError::failed(format!("more than {QUEUE_MAX} directories at once"), "copy the tree in parts"));
            }
        }
        Ok(())
    }

    /// Copies the files of a directory at the same time, and queues its subdirectories.
    async fn enter(
        &self,
        job: Job<S::Node, T::Directory>,
        steps: &mut Vec<Step<S::Node, T::Directory>>,
        into: &mut Option<Ino>,
    ) -> Result<(), Failure> {
        let (directory, new) = match &job.name {
            Some(name) => {
                let about = job.about.with(&self.from.xattrs(&job.node, &job.about).await?);
                self.to.enter(&job.directory, name, &about).await?
            }
            None => (job.directory.clone(), false),
        };
        if !new && job.name.is_some() {
            self.to.clear(&directory).await;
        }
        *into = into.or_else(|| self.to.inode(&directory));
        if job.name.is_some() {
            let own = Job { node: job.node.clone(), about: job.about, directory: job.directory, name: job.name };
            steps.push(Step::Leave(own, directory.clone()));
        }
        let directory = &directory;
        let copies = self.from.entries(&job.node).map(|entry| async move {
            let Entry { name, node, about } = entry?;
            if about.kind == NodeKind::Directory {
                return Ok(Some(Job { node, about, directory: directory.clone(), name: Some(name) }));
            }
            self.entry(&node, &about, directory, &name, new).await.map(|()| None)
        });
        let mut copies = pin!(copies.buffer_unordered(FILES_AT_ONCE));
        while let Some(copied) = copies.next().await {
            match copied {
                Ok(below) => steps.extend(below.map(Step::Enter)),
                Err(failure) => self.tally.leave_out(failure).map_err(|error| Failure { error, general: true })?,
            }
        }
        Ok(())
    }

    /// The entries must not inherit the default ACL, so it comes after them. The mode may forbid to set attributes, and would change the
    /// access ACL, so it comes between these.
    async fn leave(&self, job: Job<S::Node, T::Directory>, directory: &T::Directory) -> Result<(), Failure> {
        let (xattrs, name) = (self.from.xattrs(&job.node, &job.about).await?, job.name.unwrap_or_default());
        let about = job.about.with(&xattrs);
        let (acl, others): (Vec<Xattr>, Vec<Xattr>) = xattrs.into_iter().partition(|xattr| xattr.name == ACCESS_ACL);
        let others = self.set_xattrs(&job.directory, &name, &others).await;
        self.to.set_attributes(directory, &about).await?;
        self.set_xattrs(&job.directory, &name, &acl).await.and(others)
    }

    /// Copies an entry that is no directory. `new`: nothing else is in the target's directory.
    async fn entry(
        &self,
        node: &S::Node,
        about: &About,
        directory: &T::Directory,
        name: &[u8],
        new: bool,
    ) -> Result<(), Failure> {
        let there = if new { None } else { self.to.stat(directory, name).await? };
        let xattrs = self.from.xattrs(node, about).await?;
        let about = &about.with(&xattrs);
        if !self.everything
            && there.as_ref().is_some_and(|there| about.is_copied_by(there))
            && !self.to.is_damaged(directory, name).await?
        {
            self.tally.progress.spare(about.size);
            self.tally.add_unchanged();
            return self.set_xattrs(directory, name, &xattrs).await;
        }
        self.tally.progress.set_message(&self.from.shown(node));
        if about.kind != NodeKind::File {
            let link = if about.kind == NodeKind::Symlink { Some(self.from.link(node).await?) } else { None };
            self.to.make(directory, name, about, link).await?;
            self.tally.add(0);
            return self.set_xattrs(directory, name, &xattrs).await;
        }
        let draft = self.to.begin(directory, name, about, there.is_none()).await?;
        let mut counted = Counted { sink: draft, bytes: 0, tally: self.tally };
        let read = self.from.read(node, &mut counted).await;
        let Counted { sink: draft, bytes, .. } = counted;
        match read {
            Ok(()) => self.to.finish(draft).await?,
            Err(failure) => {
                self.to.discard(draft).await;
                return Err(failure);
            }
        }
        self.tally.add(bytes);
        self.set_xattrs(directory, name, &xattrs).await
    }

    async fn set_xattrs(&self, directory: &T::Directory, name: &[u8], xattrs: &[Xattr]) -> Result<(), Failure> {
        if xattrs.is_empty() { Ok(()) } else { self.to.set_xattrs(directory, name, xattrs).await }
    }
}

/// A sink that counts its bytes.
pub struct Counted<'a, K> {
    pub sink: K,
    pub bytes: u64,
    pub tally: &'a Tally,
}

impl<K: Sink> Sink for Counted<'_, K> {
    async fn write(&mut self, buf: Bytes) -> Result<(), Failure> {
        let length = buf.len() as u64;
        self.sink.write(buf).await?;
        self.count(length);
        Ok(())
    }

    async fn skip(&mut self, bytes: u64) -> Result<(), Failure> {
        self.sink.skip(bytes).await?;
        self.count(bytes);
        Ok(())
    }
}

impl<K> Counted<'_, K> {
    fn count(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.tally.progress.advance(bytes);
    }
}
