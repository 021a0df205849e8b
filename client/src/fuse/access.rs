//! Records whom each directory has admitted, as far as the kernel was told, and through which names the kernel reaches inodes.
//!
//! [`guard`](super::guard) decides by this whether the kernel may have checked a request against an access that has changed. It does not
//! check an inode whose record was evicted.

use super::changes::{ChangeOrder, Stamp, Subject};
use crate::copies::OWNER_BITS;
use crate::volume::Permissions;
use farshore_types::{Acl, Attr, Ino, InodeFlags, Locked, LogIndex, NodeKind};
use quick_cache::unsync::Cache;
use serde::{Deserialize, Serialize};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Most directories, and most names, that have a record.
const DIRECTORIES_MAX: usize = 1 << 17;
const NAMES_MAX: usize = 1 << 18;
/// Most former accesses of one directory. Beyond that the oldest count as admitting only their owner.
const FORMER_MAX: usize = 8;
/// Most directories of one way.
const DEPTH_MAX: usize = 256;
/// For at least so long after a query, the cluster reports an inode's changes before any answer that shows them (law 29).
const REPORTED_FOR: Duration = Duration::from_secs(2);
/// A thread may still be on its way so long after the kernel's time for a name or for attributes has ended.
const MARGIN: Duration = Duration::from_millis(500);

/// The mode, the owner, the group, and whether there is an ACL.
type Access = (u16, u32, u32, bool);

fn access_of(attr: &Attr) -> Access {
    (attr.mode, attr.uid, attr.gid, attr.flags.has_any(InodeFlags::ACCESS_ACL))
}

/// The inode's version, if it can be compared with others of its zone.
pub(super) fn comparable_version(attr: &Attr) -> Option<LogIndex> {
    (!attr.flags.has_any(InodeFlags::MOVED.with(InodeFlags::JUNCTION))).then_some(attr.version)
}

/// An access that a directory has had, with its ACL if the kernel had asked for that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FormerAccess(Access, Option<Box<[u8]>>);

impl FormerAccess {
    /// An unknown ACL counts as one that keeps out all but the owner.
    pub fn permissions(&self) -> Permissions {
        let &FormerAccess((mode, uid, gid, has_acl), ref acl) = self;
        let acl = acl.as_deref().and_then(Acl::parse).filter(|_| has_acl);
        let mode = if has_acl && acl.is_none() { mode & OWNER_BITS } else { mode };
        Permissions::new(Attr { mode, uid, gid, ..Attr::zero(Ino::ROOT, NodeKind::Directory) }, acl)
    }

    /// One that admits nobody whom either keeps out.
    fn and(&self, other: &FormerAccess) -> FormerAccess {
        let ((mode, uid, gid, _), (its_mode, its_uid, ..)) = (self.0, other.0);
        FormerAccess((if uid == its_uid { mode & its_mode & OWNER_BITS } else { 0 }, uid, gid, false), None)
    }
}

#[derive(Debug)]
struct Directory {
    /// Each has the place of its end in the order of changes. The oldest comes first.
    former: Vec<(FormerAccess, u64)>,
    access: Access,
    /// `None` until the kernel has asked for it.
    acl: Option<Box<[u8]>>,
    version: Option<LogIndex>,
    asked: Stamp,
    /// When the kernel stops using the attributes.
    until: Instant,
    /// The place of the last change by another client in the order of changes, and that of the last one which the kernel has heard of.
    changed: u64,
    dropped: u64,
}

impl Directory {
    /// Records that another client has ended the present access.
    fn end_access(&mut self, order: &ChangeOrder) {
        let ended = FormerAccess(self.access, self.acl.take());
        self.changed = order.next();
        self.former.retain(|(former, _)| *former != ended);
        self.former.push((ended, self.changed));
        if self.former.len() > FORMER_MAX {
            let (oldest, _) = self.former.remove(0);
            self.former[0].0 = self.former[0].0.and(&oldest);
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Name {
    parent: Ino,
    asked: Stamp,
    until: Instant,
}

/// A directory whose access the kernel may have checked on its way to an inode.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub directory: Ino,
    /// As in [`Directory`]; 0 if the access has never changed.
    pub changed: u64,
    pub is_dropped: bool,
    /// The lowest inode of the way whose name is older than that change, and so may have left the directory before it.
    pub older_name: Option<Ino>,
    /// The accesses that the directory has had since the oldest name of the way.
    pub former: Vec<FormerAccess>,
    /// The directory had the recorded access at this version.
    pub version: Option<LogIndex>,
    pub has_acl: bool,
    /// Whether the cluster still reports the directory's changes, and whether it has reported one since the record was made.
    pub is_reported: bool,
    pub is_touched: bool,
}

#[derive(Debug)]
struct State {
    directories: Cache<Ino, Directory>,
    names: Cache<Ino, Name>,
}

/// A directory, its access and its ACL, whether these have ever changed, and for how long the kernel still uses them.
type DirectoryState = (Ino, Access, Option<Box<[u8]>>, bool, Duration);

/// What a takeover passes on.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AccessState {
    directories: Vec<DirectoryState>,
    /// Each inode with its parent, and for how long the kernel still uses its name.
    names: Vec<(Ino, Ino, Duration)>,
}

#[derive(Debug)]
pub(super) struct KernelAccess(Mutex<State>);

impl Default for KernelAccess {
    fn default() -> KernelAccess {
        KernelAccess(Mutex::new(State { directories: Cache::new(DIRECTORIES_MAX), names: Cache::new(NAMES_MAX) }))
    }
}

fn end_of(ttl: Duration) -> Instant {
    const TTL_MAX: Duration = Duration::from_secs(1 << 30);
    Instant::now() + ttl.min(TTL_MAX) + MARGIN
}

impl KernelAccess {
    /// Records attributes that were asked for at `asked`. The kernel gets them for `ttl`, or not at all.
    pub fn learn(&self, attr: &Attr, ttl: Option<Duration>, (order, asked): (&ChangeOrder, Stamp)) {
        if attr.kind != NodeKind::Directory {
            return;
        }
        let (access, version, until) = (access_of(attr), comparable_version(attr), ttl.map(end_of));
        let directories = &mut self.0.locked().directories;
        if let Some(mut known) = directories.get_mut(&attr.ino) {
            if known.access != access {
                known.end_access(order);
                (known.access, known.version, known.asked) = (access, version, asked);
            } else if asked.time() >= known.asked.time() {
                (known.version, known.asked) = (version, asked);
            }
            known.until = known.until.max(until.unwrap_or(known.until));
            return;
        }
        if let Some(until) = until {
            let former = Vec::new();
            directories.insert(attr.ino, Directory { former, access, acl: None, version, asked, until, changed: 0, dropped: 0 });
        }
    }

    pub fn learn_acl(&self, ino: Ino, acl: &[u8], order: &ChangeOrder) {
        if let Some(mut known) = self.0.locked().directories.get_mut(&ino) {
            if known.acl.as_deref().is_some_and(|former| former != acl) {
                known.end_access(order);
            }
            known.acl = Some(acl.into());
        }
    }

    pub fn owner(&self, directory: Ino) -> Option<u32> {
        self.0.locked().directories.get(&directory).map(|known| known.access.1)
    }

    /// The records that the kernel may still rely on, for another process.
    pub fn state(&self) -> AccessState {
        let (state, now) = (self.0.locked(), Instant::now());
        let directories = state.directories.iter().filter_map(|(ino, known)| {
            Some((*ino, known.access, known.acl.clone(), known.changed != 0, known.until.checked_duration_since(now)?))
        });
        let names =
            state.names.iter().filter_map(|(ino, name)| Some((*ino, name.parent, name.until.checked_duration_since(now)?)));
        AccessState { directories: directories.collect(), names: names.collect() }
    }

    /// Takes the records of another process. All of them are in doubt, and each name counts as older than every change.
    pub fn adopt(&self, adopted: AccessState, order: &ChangeOrder) {
        let (mut state, asked) = (self.0.locked(), order.stamp());
        for (ino, access, acl, has_changed, left) in adopted.directories {
            let (until, changed) = (end_of(left), if has_changed { order.next() } else { 0 });
            let former = Vec::from_iter(has_changed.then_some((FormerAccess(Access::default(), None), changed)));
            state.directories.insert(ino, Directory { former, access, acl, version: None, asked, until, changed, dropped: 0 });
        }
        for (ino, parent, left) in adopted.names {
            state.names.insert(ino, Name { parent, asked, until: end_of(left) });
        }
        order.record_everything();
    }

    /// Records a change of the access that the kernel has made itself.
    pub fn changed_here(&self, attr: &Attr) {
        if let Some(mut known) = self.0.locked().directories.get_mut(&attr.ino) {
            (known.access, known.acl) = (access_of(attr), None);
        }
    }

    /// Records that the kernel has dropped a directory's attributes after the change of this step.
    pub fn dropped(&self, step: &Step) {
        if let Some(mut known) = self.0.locked().directories.get_mut(&step.directory) {
            known.dropped = known.dropped.max(step.changed);
        }
    }

    /// Records that the kernel gets a name of an inode in `parent`.
    pub fn named(&self, ino: Ino, parent: Ino, ttl: Duration, asked: Stamp) {
        self.0.locked().names.insert(ino, Name { parent, asked, until: end_of(ttl) });
    }

    /// The directories from an inode upwards, as far as a request that has arrived at `since` can have passed through them.
    pub fn way(&self, ino: Ino, (order, since): (&ChangeOrder, Stamp)) -> Vec<Step> {
        let (state, mut way, mut names, mut next) = (self.0.locked(), Vec::new(), Vec::<(Ino, Stamp)>::new(), ino);
        for _ in 0..DEPTH_MAX {
            if let Some(known) = state.directories.get(&next) {
                // Without attributes in the kernel, no walk can have relied on outdated ones.
                let is_used = next == ino || known.until > since.time();
                let former = known.former.iter().filter(|(_, end)| names.last().is_some_and(|(_, asked)| asked.is_before(*end)));
                way.push(Step {
                    former: former.map(|(former, _)| former.clone()).collect(),
                    directory: next,
                    changed: known.changed,
                    is_dropped: known.dropped == known.changed,
                    older_name: names.iter().find(|(_, asked)| asked.is_before(known.changed)).map(|(ino, _)| *ino),
                    version: known.version.filter(|_| order.has_lost_nothing(known.asked)),
                    has_acl: known.access.3 && known.acl.is_some(),
                    is_reported: !is_used || since.time() < known.asked.time() + REPORTED_FOR,
                    is_touched: is_used && !order.is_unchanged(Subject::Reported(next), known.asked),
                });
            }
            let Some(name) = state.names.get(&next).filter(|name| name.until > since.time()) else { break };
            // A name that is newer than one below it decides nothing.
            if names.last().is_none_or(|(_, below)| name.asked.time() < below.time()) {
                names.push((next, name.asked));
            }
            next = name.parent;
        }
        way
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_36_a_way_shows_a_changed_access_and_the_names_from_before_it() {
        let (access, order, ttl) = (KernelAccess::default(), ChangeOrder::default(), Duration::from_secs(60));
        let (top, inner, file) = (Ino(2), Ino(3), Ino(4));
        let directory = |ino, mode| Attr { mode, ..Attr::zero(ino, NodeKind::Directory) };
        let learn = |ino, mode| access.learn(&directory(ino, mode), Some(ttl), (&order, order.stamp()));
        let name = |ino, parent| access.named(ino, parent, ttl, order.stamp());
        let above = || access.way(file, (&order, order.stamp())).remove(1);
        [top, inner].into_iter().for_each(|ino| learn(ino, 0o755));
        name(inner, top);
        name(file, inner);
        access.changed_here(&directory(top, 0o700));
        learn(top, 0o700);
        order.record(Subject::Reported(top));
        assert!(above().changed == 0 && above().is_touched && above().older_name.is_none());

        learn(top, 0o755);
        assert!(!above().is_dropped && !above().is_touched && above().older_name == Some(file));
        assert_eq!(Vec::from_iter(above().former.iter().map(|former| former.permissions().mode)), [0o700]);
        access.dropped(&above());
        name(file, inner);
        assert!(above().is_dropped && above().older_name == Some(inner));
        name(inner, top);
        assert_eq!((above().older_name, above().former), (None, vec![]));

        (0..=FORMER_MAX as u16).for_each(|others| learn(top, 0o710 + others));
        let modes = Vec::from_iter(above().former.iter().map(|former| former.permissions().mode));
        assert_eq!((modes.len(), &modes[..2]), (FORMER_MAX, &[0o700, 0o711][..]));
    }
}
