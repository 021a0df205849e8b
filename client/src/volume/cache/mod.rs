//! The metadata cache. It decides whether cached attributes, a missing name or a list of slices may be used, or the client must
//! send a query. The session may then answer that query under a promise.
//!
//! Owns the cluster's answers, what this client knows from its own operations, and the leases on directories. Assumes
//! that the cluster sends a client invalidations for changes by other clients to what it has cached, in order with its
//! answers, and none for its own changes (law 29).
//!
//! The cache has no clock, never waits and sends no requests. Callers pass the time ([`CacheTime`]) and report what arrives.
//!
//! There is one rule of freshness: **an answer may be used until the client learns of a later change**. Each query to
//! the cluster records a [`ChangeSeq`], and the cache does not rely on an answer that crossed a change. An answer that is *shown*
//! to programs is also at most [`AGE_MAX`] old: the cache shows it only if a message from the cluster arrived within
//! [`CONTACT_AGE_MAX`], and the kernel keeps it for [`ATTRIBUTE_TTL`]. After a silence of a session lease nothing may be used
//! (law 11).
//!
//! | question | answered without the cluster if |
//! |---|---|
//! | attributes of an open inode, to show | a message from the cluster arrived within `CONTACT_AGE_MAX`; the answer includes all operations of this client on names or attributes; no other client changed the inode since the query, or the answer arrived within `CONTACT_AGE_MAX` |
//! | attributes of a directory, to show | the same; since then this client has only created and removed files in the directory, whose times it takes; this client created it, or has asked for it or changed it within `AGE_MAX` |
//! | attributes of a name | a message from the cluster arrived within `CONTACT_AGE_MAX`; this client has listed the name within `AGE_MAX`; since then nobody changed the name or its inode, and no other client the directory |
//! | length and attributes for reads and appends | the inode is open, and no other client changed it since the query |
//! | slices of a chunk | the same, and this client committed nothing to the inode since the query; or the inode has the version that they were asked for at an earlier open, and the chunk needed no merge then |
//! | whether a name is missing | a message from the cluster arrived within `CONTACT_AGE_MAX`; this client created the directory, no other client has touched it, no operation of this client there has failed, and this client has never tried to create the name; it has a lease on the directory, and the connection has lasted since; the cluster has answered a request that is younger than a recall takes |
//! | whether a file may be created locally | the name is missing, and the directory has no default ACL and is not immutable |
//! | the kernel's names and attributes | for `ATTRIBUTE_TTL`; an open drops attributes of another version (`KernelCache`) |
//! | the kernel's pages | the file has the same version as at its last open (`KernelCache`) |
//!
//! | event | open inodes | directories, names | leases | kernel |
//! |---|---|---|---|---|
//! | change by another client | asked for again | forgotten | released | dropped |
//! | a merge of extents by another client | slices are asked for again | | | |
//! | lost messages, a new connection (law 29), a silence of a lease (law 11) | dropped | forgotten | not relied on | dropped |
//! | the end of the session, a new epoch (law 9) | dropped | forgotten | ended | dropped |
//! | commit of data or attributes by this client | attributes are those of the answer; slices are asked for again | the name is asked for again | | |
//! | creation or removal of a file by this client | attributes are those of the answer | takes the file's times | used | |
//! | other operation of this client on names or attributes | attributes are those of the answer; after a rename not shown until a newer answer | attributes of the directories that it names are asked for again | | |
//! | the same, in one log entry with another change of the inode | asked for again | | | |
//! | the same, refused or without an answer | | forgotten | | |
//!
//! Opening a file always takes a query (law 29). `creations` has the files that the cluster does not know yet, and
//! decides when to send them. [`Volume::with_local`](super::Volume) adds uncommitted changes to the cache's answers.

#[cfg(feature = "fuse")]
mod atime;
mod attributes;
mod changes;
mod directories;
mod found;
mod inode;
mod leases;
mod listed;
mod lists;
#[cfg(test)]
mod tests;
mod time;

pub(crate) use attributes::changed_at;
pub(crate) use changes::ChangeSeq;
pub(crate) use time::CacheTime;

use crate::invalidation::Invalidation;
use changes::{ChangeTarget, Changes, OwnChanges};
use directories::Directories;
use farshore_types::{Attr, CloneAction, ExtentView, Ino, Locked, LogIndex, NewNode, NodeKind, Op, RenameMode, Reply};
use inode::CachedInode;
use leases::Leases;
use listed::Listed;
use lists::SliceLists;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// Largest age of the names and attributes that a program is shown, as `docs/concepts/SEMANTICS.md` promises.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(1);
/// The cache shows something only if a message from the cluster arrived within this time. Invalidations for all earlier
/// changes arrived before that message.
const CONTACT_AGE_MAX: Duration = Duration::from_millis(100);

/// How long a kernel or another cache above a [`Volume`](crate::Volume) may use the attributes and names that it returns, so that programs
/// see none that are older than a second.
pub const ATTRIBUTE_TTL: Duration = AGE_MAX.saturating_sub(CONTACT_AGE_MAX);

/// The result of an operation of this client.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome<'a> {
    Done(&'a Reply),
    Refused,
    /// The operation may take effect at any time.
    Unknown,
}

#[derive(Debug, Default)]
struct State {
    changes: Changes,
    own: OwnChanges,
    /// The open inodes of this client.
    inodes: HashMap<Ino, CachedInode>,
    directories: Directories,
    listed: Listed,
    found: found::Found,
    leases: Leases,
}

#[derive(Debug, Default)]
pub(crate) struct MetadataCache {
    state: Mutex<State>,
    lists: SliceLists,
    /// Signals that there are leases to release.
    pub recalled: Notify,
}

/// Lookups.
impl MetadataCache {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Attributes to show to a program.
    pub fn attributes(&self, ino: Ino, moment: CacheTime) -> Option<Attr> {
        let state = self.state();
        let cached = match state.inodes.get(&ino) {
            Some(inode) => &inode.attributes,
            None => state.directories.attributes(ino).filter(|known| !known.is_current() || moment.has_heard_primary())?,
        };
        let may_show = moment.has_recent_contact()
            && cached.is_valid_at(moment.now)
            && state.changes.includes_own_operations(moment.zone, cached.as_of());
        cached.get().filter(|_| may_show).cloned()
    }

    /// Attributes on which reads and appends of an open inode may rely.
    pub fn content_attributes(&self, ino: Ino, moment: CacheTime) -> Option<Attr> {
        let state = self.state();
        let cached = &state.inodes.get(&ino)?.attributes;
        cached.get().filter(|_| cached.is_current() && !moment.cut_off).cloned()
    }

    /// The last known committed length, for an append that has asked for it.
    pub fn length(&self, ino: Ino) -> u64 {
        self.state().inodes.get(&ino).and_then(|inode| inode.attributes.get()).map_or(0, |attr| attr.size)
    }

    /// The last known attributes of an open inode, however old.
    pub fn last_known(&self, ino: Ino) -> Option<Attr> {
        self.state().inodes.get(&ino)?.attributes.get().cloned()
    }

    pub fn slices(&self, ino: Ino, chunk: u32, moment: CacheTime) -> Option<Arc<[ExtentView]>> {
        let state = self.state();
        let inode = state.inodes.get(&ino).filter(|_| !moment.cut_off)?;
        inode.slices(chunk).or_else(|| self.lists.get(ino, chunk, inode.current_version()?))
    }

    /// Whether the directory certainly has no such name. Without a lease, another client may have made it while its invalidation is on its way.
    pub fn lacks_name(&self, dir: Ino, name: &[u8], moment: CacheTime) -> bool {
        let state = self.state();
        moment.has_its_leases() && state.directories.lacks(dir, name) && state.leases.is_reliable(dir)
    }

    /// Whether this client may create a file of this name before the cluster knows of it. Returns the file's group, for
    /// a program of the group `gid`.
    pub fn may_create_locally(&self, dir: Ino, name: &[u8], gid: u32, moment: CacheTime) -> Option<u32> {
        let mut state = self.state();
        let is_free = moment.has_its_leases() && state.directories.lacks(dir, name);
        if is_free { state.leases.group_in(dir, gid, moment.now) } else { None }
    }

    /// Gives a directory the times that the cluster will report after it has created all pending files there.
    pub fn add_pending_times(&self, dir: &mut Attr) {
        self.state().directories.add_pending_times(dir);
    }
}

/// Answers of the cluster.
impl MetadataCache {
    /// The sequence number for a new query. The caller hands it back with the answer.
    pub fn seq(&self) -> ChangeSeq {
        self.state().changes.seq()
    }

    /// Starts to cache the state of an inode, which is now open.
    pub fn begin_use(&self, ino: Ino) {
        let before = self.state().inodes.insert(ino, CachedInode::default());
        assert!(before.is_none(), "the use of an inode begins once, with its first user");
    }

    pub fn end_use(&self, ino: Ino) {
        self.state().inodes.remove(&ino);
    }

    /// Takes the attributes of an open inode, from the state at the index `as_of`.
    pub fn answered(&self, (attr, as_of): &(Attr, LogIndex), since: ChangeSeq, moment: CacheTime) {
        let mut state = self.state();
        let at = state.changes.next();
        if let Some(inode) = state.inodes.get_mut(&attr.ino) {
            inode.answered(attr, *as_of, since, at, moment.now);
        }
    }

    /// Takes the attributes of an inode. Caches only those of directories.
    pub fn directory_answered(&self, attr: &Attr, since: ChangeSeq, moment: CacheTime) {
        let mut state = self.state();
        let is_known = state.directories.attributes(attr.ino).is_some();
        if attr.kind == NodeKind::Directory && (is_known || state.is_unchanged_since(attr.ino, since)) {
            state.directories.answered(attr, since, moment.now);
        }
    }

    pub fn slices_answered(&self, ino: Ino, chunk: u32, slices: Arc<[ExtentView]>, since: ChangeSeq) {
        if let Some(inode) = self.state().inodes.get_mut(&ino)
            && inode.slices_answered(chunk, slices.clone(), since)
            && let Some(version) = inode.current_version()
        {
            self.lists.insert(ino, chunk, version, slices);
        }
    }

    /// Invalidates all that is cached of an open inode, for example because blocks of its slices are gone.
    pub fn discard(&self, ino: Ino) {
        self.discard_all(vec![ino]);
    }

    pub fn discard_all(&self, inos: Vec<Ino>) {
        let mut state = self.state();
        let at = state.changes.next();
        for ino in &inos {
            if let Some(inode) = state.inodes.get_mut(ino) {
                inode.discard(at);
            }
        }
        self.lists.forget(inos);
    }
}

/// Changes by other clients.
impl MetadataCache {
    pub fn invalidated(&self, item: &Invalidation) {
        let mut state = self.state();
        match item {
            Invalidation::Inode(ino) | Invalidation::Entry { parent: ino, .. } => {
                let at = state.changes.invalidated(*ino);
                state.directories.forget(*ino);
                state.listed.forget(*ino);
                if matches!(item, Invalidation::Inode(_))
                    && let Some(inode) = state.inodes.get_mut(ino)
                {
                    inode.invalidated(at);
                }
            }
            Invalidation::Slices(ino) => {
                let at = state.changes.next();
                if let Some(inode) = state.inodes.get_mut(ino) {
                    inode.merged(at);
                }
                self.lists.forget_first(*ino);
            }
            Invalidation::Reset => {
                let at = state.changes.reset();
                state.directories.clear();
                state.listed.clear();
                state.inodes.values_mut().for_each(|inode| inode.discard(at));
                self.lists.clear();
            }
        }
        if state.leases.invalidated(item) {
            self.recalled.notify_one();
        }
    }

    /// Forgets all leases, which end with their session. The caller has already reset everything else.
    pub fn session_lost(&self) {
        self.state().leases.session_lost();
    }

    /// Takes the leases to release. The client must create nothing more under them.
    pub fn take_recalled(&self, moment: CacheTime) -> Vec<Ino> {
        self.state().leases.take_recalled(moment.now)
    }

    /// Puts back leases that could not be released yet.
    pub fn put_back(&self, recalled: &[Ino]) {
        self.state().leases.put_back(recalled);
    }
}

/// Changes by this client.
impl MetadataCache {
    /// Records that an operation on names, or on attributes of an inode that is not open, is about to be sent. Returns
    /// the `since` for [`MetadataCache::end`].
    pub fn begin(&self, op: &Op) -> ChangeSeq {
        let mut state = self.state();
        let since = state.changes.seq();
        state.begin(op);
        since
    }

    /// Records the result of the operation. Without this call, the operation counts as one without an answer.
    pub fn end(&self, op: &Op, since: ChangeSeq, outcome: Outcome<'_>, moment: CacheTime) {
        if self.state().end(op, since, outcome, moment) {
            self.recalled.notify_one();
        }
    }

    /// Takes the attributes after a commit to an open inode, and the index of its log entry.
    pub fn committed(&self, attr: &Attr, as_of: LogIndex) {
        let mut state = self.state();
        let at = state.changes.next();
        if let Some(inode) = state.changed_inode(attr.ino, at) {
            inode.committed(attr, as_of, at);
        }
    }

    /// Takes the attributes of a file that the cluster has created, and that is now open.
    pub fn created(&self, attr: &Attr, as_of: LogIndex, moment: CacheTime) {
        if let Some(inode) = self.state().inodes.get_mut(&attr.ino) {
            inode.created(attr, as_of, moment.now);
        }
    }

    /// Records that this client creates a file before the cluster knows of it. Returns `false`, and records nothing, if
    /// the name may exist.
    pub fn begin_local_create(&self, dir: Ino, name: &[u8], file: &Attr) -> bool {
        let mut state = self.state();
        let is_free = state.directories.add_name(dir, name);
        if is_free {
            let at = state.changes.next();
            state.directories.begin_change(dir, at);
            state.directories.set_times(dir, file);
        }
        is_free
    }

    /// Stores the attributes of a locally created file, which is now open.
    pub fn created_locally(&self, file: &Attr) {
        if let Some(inode) = self.state().inodes.get_mut(&file.ino) {
            inode.created_locally(file);
        }
    }

    /// Takes the cluster's answer to the creation of a locally created file.
    pub fn end_local_create(&self, dir: Ino, file: &Attr, as_of: LogIndex, moment: CacheTime) {
        let mut state = self.state();
        let at = state.changes.next();
        state.directories.end_change(dir, file, at, moment.now);
        state.own.changed(ChangeTarget::Inode(dir), at);
        if let Some(inode) = state.inodes.get_mut(&file.ino) {
            inode.created_at_cluster(file, as_of, at);
        }
    }

    /// Records that the cluster has not created a locally created file, or that the outcome is unknown.
    pub fn fail_local_create(&self, dir: Ino, file: Ino) {
        self.state().directories.forget(dir);
        self.discard(file);
    }
}

/// Whether the answer to an operation names every inode that it changes, besides the directories of its names.
fn is_answered_in_full(op: &Op) -> bool {
    !matches!(op, Op::Rename { .. })
}

/// The inodes whose cached attributes an operation makes invalid.
fn changed_by(op: &Op) -> Vec<Ino> {
    match op {
        Op::Unlink { parent, .. }
        | Op::UnlinkInode { parent, .. }
        | Op::UnlinkVersion { parent, .. }
        | Op::Rmdir { parent, .. } => vec![*parent],
        Op::Rename { parent, new_parent, .. } => vec![*parent, *new_parent],
        Op::Link { new_parent, .. } => vec![*new_parent],
        Op::CloneTree(CloneAction::Finish { parent, .. }) => vec![*parent],
        Op::SetAttr { ino, .. } | Op::SetXattr { ino, .. } | Op::SetFlags { ino, .. } => vec![*ino],
        _ => vec![],
    }
}

impl State {
    /// Whether it is certain that no client has changed the inode after `since`.
    fn is_unchanged_since(&self, ino: Ino, since: ChangeSeq) -> bool {
        self.changes.is_untouched_since(ino, since) && self.own.is_unchanged_since(&ChangeTarget::Inode(ino), since)
    }

    /// Records that this client has changed an inode, and returns it if it is open.
    fn changed_inode(&mut self, ino: Ino, at: ChangeSeq) -> Option<&mut CachedInode> {
        self.own.changed(ChangeTarget::Inode(ino), at);
        self.inodes.get_mut(&ino)
    }

    fn begin(&mut self, op: &Op) {
        let at = self.changes.next();
        match op {
            Op::Make { parent, name, node, .. } | Op::MakeAs { parent, name, node, .. } => {
                self.directories.add_name(*parent, name);
                if *node == NewNode::Directory {
                    self.directories.drop_attributes(*parent, at);
                } else {
                    self.directories.begin_change(*parent, at);
                }
                return;
            }
            Op::Unlink { parent, .. } | Op::UnlinkInode { parent, .. } | Op::UnlinkVersion { parent, .. } => {
                return self.directories.begin_change(*parent, at);
            }
            Op::Link { new_parent, new_name, .. }
            | Op::CloneTree(CloneAction::Finish { parent: new_parent, name: new_name, .. }) => {
                self.directories.add_name(*new_parent, new_name);
            }
            Op::Rename { parent, name, new_parent, new_name, mode } => {
                self.directories.add_name(*new_parent, new_name);
                if matches!(mode, RenameMode::Exchange | RenameMode::Whiteout { .. }) {
                    self.directories.add_name(*parent, name);
                }
                self.leases.moved(*parent, name);
                self.leases.moved(*new_parent, new_name);
            }
            _ => {}
        }
        changed_by(op).into_iter().for_each(|ino| self.directories.drop_attributes(ino, at));
        if !is_answered_in_full(op) {
            self.changes.begin_own();
        }
    }

    /// Returns whether there are leases to release.
    fn end(&mut self, op: &Op, since: ChangeSeq, outcome: Outcome<'_>, moment: CacheTime) -> bool {
        let at = self.changes.next();
        for (dir, name) in op.names() {
            self.own.changed(ChangeTarget::Name(dir, name.to_vec()), at);
            self.own.changed(ChangeTarget::Inode(dir), at);
        }
        match op {
            Op::Make { parent, name, node, .. } => return self.end_make((*parent, name, node), false, since, outcome, moment),
            Op::MakeAs { parent, name, node, lease, .. } => {
                return self.end_make((*parent, name, node), *lease, since, outcome, moment);
            }
            _ => {}
        }
        if let Outcome::Done(Reply::Attr(attr) | Reply::Removed(attr)) = outcome {
            if let Some(inode) = self.changed_inode(attr.ino, at) {
                inode.named(attr, changed_at(attr), at);
            }
            if attr.nlink == 0 {
                self.directories.forget(attr.ino);
            }
        }
        for ino in changed_by(op) {
            match (op, outcome) {
                (Op::Unlink { .. } | Op::UnlinkInode { .. } | Op::UnlinkVersion { .. }, Outcome::Done(Reply::Removed(file))) => {
                    self.directories.end_change(ino, file, at, moment.now)
                }
                (_, Outcome::Done(_)) => self.directories.drop_attributes(ino, at),
                (_, Outcome::Refused | Outcome::Unknown) => self.directories.forget(ino),
            }
        }
        match (is_answered_in_full(op), outcome) {
            (true, Outcome::Unknown) => self.changes.begin_own(),
            (false, Outcome::Done(_) | Outcome::Refused) => self.changes.end_own(moment.zone, moment.index),
            _ => {}
        }
        match (op, outcome) {
            (Op::Rmdir { parent, name }, Outcome::Done(_)) => self.leases.removed(*parent, name),
            (_, Outcome::Done(Reply::Attr(attr))) => self.leases.changed(attr),
            _ => {}
        }
        false
    }

    fn end_make(
        &mut self,
        (parent, name, node): (Ino, &[u8], &NewNode),
        lease: bool,
        since: ChangeSeq,
        outcome: Outcome<'_>,
        moment: CacheTime,
    ) -> bool {
        let at = self.changes.next();
        let Outcome::Done(Reply::Attr(made)) = outcome else {
            // The name exists after all, or may come to exist later.
            self.directories.forget(parent);
            return false;
        };
        if *node != NewNode::Directory {
            self.directories.end_change(parent, made, at, moment.now);
            return false;
        }
        self.directories.drop_attributes(parent, at);
        if self.changes.is_untouched_since(made.ino, since) {
            self.directories.add(made, at);
        }
        lease && self.leases.granted(made, parent, name, moment.now)
    }
}
