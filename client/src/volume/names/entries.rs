//! Operations on names and attributes.

use super::attributes::SetAttr;
use super::queries::attr_in;
use super::removals::Remover;
use super::sending::outcome;
use crate::config::Durable;
use crate::error::FsError;
use crate::session::Done;
use crate::volume::Volume;
use crate::volume::write::writeback::Way;
use crate::volume::zones::{is_beside, may_remove_junction};
use farshore_macros::boxed;
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, LogIndex, NewNode, NodeKind, Op, Query, QueryReply, RenameMode, Reply};
use futures::{Stream, TryStreamExt};
use std::fmt;
use std::ops::Deref;
use std::time::Duration;

/// Entries of a directory in one request.
pub(crate) const PAGE: u32 = 1000;
/// Names that are listed at once for a program that looks up one after the other.
const LIST_AHEAD: u32 = 256;

/// Figures of the whole volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatFs {
    pub used_bytes: u64,
    pub used_inodes: u64,
    pub block_size: u32,
}

impl StatFs {
    /// The free space that a volume without a quota shows: 1 PiB, as JuiceFS reports. Object stores have no limit.
    pub const FREE_BYTES: u64 = 1 << 50;
}

/// A name that the cluster has created.
pub(in crate::volume) struct Created {
    pub attr: Attr,
    /// Index of the log entry that created it.
    pub index: LogIndex,
    /// Generation of the session that holds it open; `None` if none does.
    pub opened: Option<u64>,
}

/// Displays a name in messages.
struct Named<'a>(&'a [u8]);

impl fmt::Display for Named<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&farshore_types::name::quoted(self.0))
    }
}

#[doc(hidden)]
impl Volume {
    #[boxed]
    pub async fn lookup(&self, parent: Ino, name: &[u8]) -> Result<Attr, FsError> {
        let found = self.lookup_in_zone(parent, name).await;
        if self.may_leave_zone(&found) { self.leave_zone(parent, name, found, false).await } else { found }
    }

    /// Looks a name up in the zone of its directory. The result may be a junction.
    async fn lookup_in_zone(&self, parent: Ino, name: &[u8]) -> Result<Attr, FsError> {
        let context = || format!("look up {} in {parent}", Named(name));
        let is_reserved = parent == Ino::ROOT && !self.is_confined() && farshore_types::trash::is_reserved_name(name);
        match self.leased_name(parent, name).await? {
            // No listing has these names, and a removal that is kept back may make the trash.
            Some(Err(ErrorKind::NotFound)) if is_reserved => self.wait_for_kept().await?,
            Some(found) => return self.getattr(found.map_err(|kind| FsError::refused(kind, context()))?).await,
            None => {}
        }
        if !is_reserved && self.cache().lacks_name(parent, name, self.cache_time(parent)) {
            return Err(FsError::refused(ErrorKind::NotFound, context()));
        }
        let query = Query::Lookup { parent, name: name.to_vec() };
        self.creations.wait_for_query(&query).await;
        if let Some(answer) = self.session.promised(&query).await {
            return Ok(self.with_local(attr_in(answer, context)?.0));
        }
        let attr = match self.find_listed(parent, name).await {
            Some(attr) => attr,
            None => {
                let since = self.cache().seq();
                let (attr, as_of) = attr_in(self.session.query_and_keep(query, false).await, context)?;
                self.cache().found(Some(&attr).filter(|attr| is_beside(attr)), (since, as_of), self.cache_time(parent));
                attr
            }
        };
        self.cache().looked_up(parent, name);
        Ok(self.with_local(attr))
    }

    /// Finds a name among those that were listed a moment ago. If a program looks up one name after the other, lists the next ones.
    async fn find_listed(&self, parent: Ino, name: &[u8]) -> Option<Attr> {
        let moment = self.cache_time(parent);
        if let Some(attr) = self.cache().listed(parent, name, moment) {
            return Some(attr);
        }
        let after = self.cache().list_after(parent, name, moment)?;
        // Ignores an error, because the caller then sends a lookup of its own.
        self.list(parent, Some(after), LIST_AHEAD).await.ok()?;
        self.cache().listed(parent, name, self.cache_time(parent))
    }

    /// As [`Volume::lookup`], but reflects every change that was acknowledged in any region before the call, and none that this client
    /// keeps back. It is for servers whose protocols promise that. It costs what an open costs.
    #[boxed]
    pub async fn lookup_current(&self, parent: Ino, name: &[u8]) -> Result<Attr, FsError> {
        let found = self.lookup_current_in_zone(parent, name).await;
        if self.may_leave_zone(&found) { self.leave_zone(parent, name, found, true).await } else { found }
    }

    pub(in crate::volume) async fn lookup_current_in_zone(&self, parent: Ino, name: &[u8]) -> Result<Attr, FsError> {
        let context = || format!("look up {} in {parent}", Named(name));
        let lookup = || Query::Lookup { parent, name: name.to_vec() };
        self.creations.wait_for_query(&lookup()).await;
        Ok(attr_in(self.session.read(lookup(), true).await, context)?.0)
    }

    #[boxed]
    pub async fn getattr(&self, ino: Ino) -> Result<Attr, FsError> {
        if let Some(attr) = self.leased_attr(ino).await?.or_else(|| self.cache().attributes(ino, self.cache_time(ino))) {
            return Ok(self.with_local(attr));
        }
        let since = self.cache().seq();
        let (attr, _) = attr_in(self.read_metadata(Query::GetAttr { ino }).await, || format!("attributes of {ino}"))?;
        self.cache().directory_answered(&attr, since, self.cache_time(ino));
        Ok(self.with_local(attr))
    }

    /// The attributes of an inode that was looked up or listed a moment ago, with their age. A second call returns `None`.
    pub fn just_found(&self, ino: Ino) -> Option<(Attr, Duration)> {
        self.cache().take_found(ino, self.cache_time(ino)).map(|(attr, age)| (self.with_local(attr), age))
    }

    /// Changes attributes. Commits written data first, since a later commit would replace the new times and mode.
    #[boxed]
    pub async fn setattr(&self, ino: Ino, change: SetAttr) -> Result<Attr, FsError> {
        self.setattr_as(ino, change, None).await
    }

    /// `owner` is for a directory, and as in [`Volume::change_attr_as`].
    pub(crate) async fn setattr_as(&self, ino: Ino, change: SetAttr, owner: Option<u32>) -> Result<Attr, FsError> {
        self.writable(|| format!("set attributes of {ino}"))?;
        let mut attr = None;
        if let Some(size) = change.size {
            attr = Some(self.truncate(ino, size).await?);
        }
        let rest = SetAttr { size: None, ..change };
        if rest != SetAttr::default() {
            attr = Some(self.change_attributes(ino, rest, owner).await?);
        }
        match attr {
            Some(attr) => Ok(attr),
            None => self.getattr(ino).await,
        }
    }

    /// Creates a name. The caller has already applied the umask to `mode`, unless the directory has a default ACL.
    #[boxed]
    pub async fn make(&self, parent: Ino, name: &[u8], node: NewNode, mode: u16, uid: u32, gid: u32) -> Result<Attr, FsError> {
        let is_directory = node == NewNode::Directory;
        if is_directory && self.session.sees_zones() && !self.is_read_only() && self.spreads_away(parent, name).await? {
            return self.make_spread(parent, name, (mode, uid, gid)).await;
        }
        match self.make_node(parent, name, (node, mode, uid, gid), false).await {
            Err(error) if is_directory && error.is(ErrorKind::Changed) => self.make_spread(parent, name, (mode, uid, gid)).await,
            made => made.map(|created| created.attr),
        }
    }

    /// As [`Volume::make`], but returns all that the answer says. `open` is as in [`Session::call_to`].
    ///
    /// [`Session::call_to`]: crate::session::Session::call_to
    pub(in crate::volume) async fn make_node(
        &self,
        parent: Ino,
        name: &[u8],
        (node, mode, uid, gid): (NewNode, u16, u32, u32),
        open: bool,
    ) -> Result<Created, FsError> {
        let context = || format!("make {} in {parent}", Named(name));
        self.writable(context)?;
        let op = |lease| match (name.to_vec(), node.clone(), lease) {
            (name, node, true) => Op::MakeAs { parent, name, node, mode, uid, gid, ino: None, lease },
            (name, node, false) => Op::Make { parent, name, node, mode, uid, gid },
        };
        let lease = node == NewNode::Directory && self.config.durable == Durable::AtClose;
        let op = op(lease);
        self.removals.created_in(parent);
        let _direct = match self.way_of(&op, context).await? {
            Way::Kept(Reply::Attr(attr)) => return Ok(Created { index: attr.version, attr, opened: None }),
            Way::Kept(other) => return Err(unexpected(&other, context())),
            Way::Direct(direct) => direct,
        };
        let since = self.cache().begin(&op);
        let done = self.call(&op, open).await.map_err(|error| FsError::of_op(error, context()));
        self.cache().end(&op, since, outcome(done.as_ref().map(|done| &done.reply)), self.cache_time(parent));
        let Done { reply, index, opened } = done?;
        match reply {
            Reply::Attr(attr) => Ok(Created { attr, index, opened }),
            other => Err(unexpected(&other, context())),
        }
    }

    #[boxed]
    pub async fn unlink(&self, parent: Ino, name: &[u8]) -> Result<(), FsError> {
        self.change_names(Op::Unlink { parent, name: name.to_vec() }, Remover::OWN).await.map(drop)
    }

    /// As [`Volume::unlink`], but fails with [`ErrorKind::Changed`] unless the name has the file as it was `seen`. A volume of
    /// version 3 compares only the inode's number.
    #[boxed]
    pub async fn unlink_unchanged(&self, parent: Ino, name: &[u8], seen: &Attr) -> Result<(), FsError> {
        let (ino, version) = (seen.ino, seen.version);
        let op = Op::UnlinkVersion { parent, name: name.to_vec(), ino, version };
        let op = if self.session.knows(op.since()) { op } else { Op::UnlinkInode { parent, name: name.to_vec(), ino } };
        self.change_names(op, Remover::OWN).await.map(drop)
    }

    #[boxed]
    pub async fn rmdir(&self, parent: Ino, name: &[u8]) -> Result<(), FsError> {
        self.change_names(Op::Rmdir { parent, name: name.to_vec() }, Remover::OWN).await.map(drop)
    }

    #[boxed]
    pub async fn rename(
        &self,
        parent: Ino,
        name: &[u8],
        new_parent: Ino,
        new_name: &[u8],
        mode: RenameMode,
    ) -> Result<(), FsError> {
        let op = Op::Rename { parent, name: name.to_vec(), new_parent, new_name: new_name.to_vec(), mode };
        self.change_names(op, Remover::OWN).await.map(drop)
    }

    /// Unlinks, removes a directory or renames. Returns the inode that lost its last name by this, if one did.
    pub(crate) async fn change_names(&self, op: Op, remover: Remover) -> Result<Option<Attr>, FsError> {
        let context = || match &op {
            Op::Unlink { parent, name } | Op::UnlinkInode { parent, name, .. } | Op::UnlinkVersion { parent, name, .. } => {
                format!("unlink {} in {parent}", Named(name))
            }
            Op::Rmdir { parent, name } => format!("remove the directory {} in {parent}", Named(name)),
            Op::Rename { parent, name, new_parent, new_name, .. } => {
                format!("rename {} in {parent} to {} in {new_parent}", Named(name), Named(new_name))
            }
            other => format!("{other:?}"),
        };
        self.writable(context)?;
        if let Op::Rmdir { parent, name } = &op {
            Box::pin(self.mark_before_removal(*parent, name, remover)).await;
        }
        let is_of_directory = match &op {
            _ if !self.session.sees_zones() => false,
            Op::Rename { parent, name, .. } => {
                let (history, moved) = (self.session.history(), self.lookup(*parent, name).await?);
                if self.rename_top(&op, (history, &moved), context()).await? {
                    return Ok(None);
                }
                moved.kind == NodeKind::Directory
            }
            other => may_remove_junction(other),
        };
        let reply = self.change(&op, None, is_of_directory, context).await?;
        if self.has_trash() {
            self.removals.changed(&op, &reply, remover.thread);
        }
        let Reply::Removed(attr @ Attr { nlink: 0, .. }) = reply else { return Ok(None) };
        if matches!(op, Op::Rmdir { .. }) {
            Box::pin(self.mark_removal(&attr, remover)).await;
        }
        Ok(Some(attr))
    }

    #[boxed]
    pub async fn link(&self, ino: Ino, new_parent: Ino, new_name: &[u8]) -> Result<Attr, FsError> {
        let context = || format!("link {ino} as {} in {new_parent}", Named(new_name));
        self.writable(context)?;
        self.commit_unnamed(ino).await?;
        self.removals.created_in(new_parent);
        self.change_attr(Op::Link { ino, new_parent, new_name: new_name.to_vec() }, context)
            .await
            .inspect(|_| self.mark_named(ino))
    }

    #[boxed]
    pub async fn readlink(&self, ino: Ino) -> Result<Vec<u8>, FsError> {
        let context = || format!("read the link {ino}");
        if let Some(target) = self.leased_target(ino).await? {
            return Ok(target);
        }
        match self.read_metadata(Query::ReadLink { ino }).await.map_err(|error| FsError::of_op(error, context()))?.0 {
            QueryReply::Target(target) => Ok(target),
            other => Err(unexpected(&other, context())),
        }
    }

    /// Entries after the name `after` (exclusive), at most `limit`, in byte order of names, and whether more follow.
    /// `.` and `..` are not among them.
    #[boxed]
    pub async fn readdir(&self, ino: Ino, after: Option<Vec<u8>>, limit: u32) -> Result<(Vec<DirEntry>, bool), FsError> {
        self.readdir_for(Remover::OWN.thread, ino, after, limit, true).await
    }

    /// As [`Volume::readdir`], but waits for no subdirectory's zone. One in another zone comes with only its number and its kind.
    #[boxed]
    pub async fn readdir_names(&self, ino: Ino, after: Option<Vec<u8>>, limit: u32) -> Result<(Vec<DirEntry>, bool), FsError> {
        self.readdir_for(Remover::OWN.thread, ino, after, limit, false).await
    }

    /// All entries after the name `after`, as [`Volume::readdir`] gives them. A page is read when the one before is used up. `volume` is a
    /// reference or an `Arc`.
    pub fn entries(
        volume: impl Deref<Target = Volume> + Send + Sync,
        directory: Ino,
        after: Option<Vec<u8>>,
    ) -> impl Stream<Item = Result<DirEntry, FsError>> + Send {
        let pages = futures::stream::try_unfold((volume, after, true), move |(volume, after, more)| async move {
            if !more {
                return Ok::<_, FsError>(None);
            }
            let (page, more) = volume.readdir(directory, after, PAGE).await?;
            let last = page.last().map(|entry| entry.name.clone());
            Ok(Some((futures::stream::iter(page.into_iter().map(Ok)), (volume, last, more))))
        });
        pages.try_flatten()
    }

    /// As [`Volume::readdir`], for this thread of a program. Without `asks_tops` it is as [`Volume::readdir_names`].
    pub(crate) async fn readdir_for(
        &self,
        thread: u32,
        ino: Ino,
        after: Option<Vec<u8>>,
        limit: u32,
        asks_tops: bool,
    ) -> Result<(Vec<DirEntry>, bool), FsError> {
        let is_first = after.is_none();
        // The close of each file returns the error of its creation.
        let _ = self.creations.wait_in(ino).await;
        let leased = self.leased_entries(ino, after.as_deref(), limit).await?;
        let (mut entries, mut more) = match leased {
            Some(page) => page,
            None => self.list(ino, after.clone(), limit).await?,
        };
        if self.session.sees_zones() || entries.iter().any(|entry| !is_beside(&entry.attr)) {
            self.show_tops(&mut entries, asks_tops).await?;
            more = self.list_grafts(ino, (after, limit), &mut entries, more).await?;
        }
        for entry in &mut entries {
            entry.attr = self.with_local(entry.attr.clone());
        }
        if is_first && self.has_trash() {
            self.removals.listed(ino, thread, entries.is_empty() && !more);
        }
        Ok((entries, more))
    }

    /// Lists entries as the cluster has them, and keeps them for lookups.
    async fn list(&self, ino: Ino, after: Option<Vec<u8>>, limit: u32) -> Result<(Vec<DirEntry>, bool), FsError> {
        let (context, since) = (|| format!("list the directory {ino}"), self.cache().seq());
        let answer = self.session.read(Query::ReadDir { ino, after, limit }, false).await;
        match answer.map_err(|error| FsError::of_op(error, context()))? {
            (QueryReply::Entries { entries, more }, as_of) => {
                self.cache().entries_answered(ino, &entries, (since, as_of), self.cache_time(ino));
                let found = entries.iter().map(|entry| &entry.attr).filter(|attr| is_beside(attr));
                self.cache().found(found, (since, as_of), self.cache_time(ino));
                Ok((entries, more))
            }
            (other, _) => Err(unexpected(&other, context())),
        }
    }

    /// On a volume with several zones, a further zone that does not answer within two seconds counts with its last known figures.
    #[boxed]
    pub async fn statfs(&self) -> Result<StatFs, FsError> {
        let context = || "figures of the volume".to_owned();
        let own = self.session.query_zone(self.session.zone_of(Ino::ROOT.0), Query::StatFs).await;
        match own.map_err(|error| FsError::of_op(error, context()))? {
            QueryReply::StatFs { used_bytes, used_inodes, block_size } => {
                let (bytes, inodes) = self.session.further_usage().await;
                Ok(StatFs {
                    used_bytes: used_bytes.saturating_add(bytes),
                    used_inodes: used_inodes.saturating_add(inodes),
                    block_size,
                })
            }
            other => Err(unexpected(&other, context())),
        }
    }

    /// The parent of a directory, or a directory that names another inode.
    #[boxed]
    pub async fn parent(&self, ino: Ino) -> Result<Ino, FsError> {
        let context = || format!("parent of {ino}");
        if let Some(parent) = self.leased_parent(ino).await? {
            return Ok(parent);
        }
        match self.read_metadata(Query::Parent { ino }).await.map_err(|error| FsError::of_op(error, context()))?.0 {
            QueryReply::Parent(parent) if self.session.sees_zones() => self.parent_across_zones(ino, parent).await,
            QueryReply::Parent(parent) => Ok(parent),
            other => Err(unexpected(&other, context())),
        }
    }

    /// One path of an inode, as text; `None` if it has none. Fails with `NameTooLong` for a path of more than 1 MiB.
    #[boxed]
    pub async fn path_of(&self, ino: Ino) -> Result<Option<String>, FsError> {
        let context = || format!("path of {ino}");
        match self.ask(Query::PathOf { ino }, context).await? {
            QueryReply::Path(path) => Ok(path),
            other => Err(unexpected(&other, context())),
        }
    }
}

/// The error for an answer that does not fit the request. The peer is faulty, and the caller gets EIO.
pub(in crate::volume) fn unexpected(answer: &impl fmt::Debug, context: String) -> FsError {
    FsError::refused(ErrorKind::Io, format!("{context}: unexpected answer {answer:?}"))
}
