//! Leases on directories. While this client has the lease on a directory, the cluster lets no other client change its names.
//!
//! If the mount wants it ([`crate::config::Durable::AtClose`]), a client gets a lease on each directory that it
//! creates. It keeps the lease until another client wants the directory; the recall arrives as an invalidation. The
//! client first sends its waiting creations in the directory, and then releases the lease. It also releases all leases
//! that it has not used for [`IDLE`], since a client that wants one directory of a tree often wants the next.
//!
//! A new connection may have missed a recall. So the client no longer relies on its earlier leases, and releases each
//! when another client asks for it.

use crate::invalidation::Invalidation;
use farshore_types::{Attr, Ino, InodeFlags, SET_GID};
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// Most leases at a time. At the limit the oldest is released.
const LEASES_MAX: usize = 16_384;
/// Leases that were not used for this long are released together with a recalled one.
const IDLE: Duration = Duration::from_secs(1);

type Dentry = (Ino, Vec<u8>);

#[derive(Debug)]
struct Lease {
    /// The group that new files inherit from a set-group-id directory.
    group: Option<u32>,
    /// Whether only the cluster can say what becomes of a new file: the directory has a default ACL, or is immutable.
    needs_cluster: bool,
    /// The parent and the name under which the directory was created.
    dentry: Dentry,
    /// Whether the connection has lasted since the lease was granted, so that no recall was missed.
    reliable: bool,
    /// When this client last created something in the directory.
    used: Instant,
}

/// The leases of one client.
#[derive(Debug, Default)]
pub(super) struct Leases {
    leases: HashMap<Ino, Lease>,
    /// Directories that certainly still have the parent and the name under which they were created.
    dentries: HashMap<Dentry, Ino>,
    /// The oldest first; may name leases that have ended.
    order: VecDeque<Ino>,
    recalled: Vec<Ino>,
}

fn inherited_group(dir: &Attr) -> Option<u32> {
    (dir.mode & SET_GID != 0).then_some(dir.gid)
}

fn needs_cluster(dir: &Attr) -> bool {
    dir.flags.has_any(InodeFlags::DEFAULT_ACL.with(InodeFlags::IMMUTABLE))
}

#[cfg(feature = "fuse")]
impl super::MetadataCache {
    /// Treats all leases as recalled.
    pub fn recall_all(&self) {
        let mut state = self.state();
        while !state.leases.order.is_empty() {
            state.leases.recall_oldest();
        }
        self.recalled.notify_one();
    }
}

impl Leases {
    /// Records the lease on a directory that this client has created. Returns whether there is a lease to release.
    pub fn granted(&mut self, dir: &Attr, parent: Ino, name: &[u8], now: Instant) -> bool {
        let is_full = self.leases.len() >= LEASES_MAX;
        if is_full {
            self.recall_oldest();
        }
        let dentry = (parent, name.to_vec());
        self.dentries.insert(dentry.clone(), dir.ino);
        self.leases.insert(
            dir.ino,
            Lease { group: inherited_group(dir), needs_cluster: needs_cluster(dir), dentry, reliable: true, used: now },
        );
        self.order.push_back(dir.ino);
        is_full
    }

    /// Ends the lease on a directory that was removed.
    pub fn removed(&mut self, parent: Ino, name: &[u8]) {
        if let Some(ino) = self.dentries.remove(&(parent, name.to_vec())) {
            self.end(ino);
        }
    }

    /// Records that this name no longer leads to the same directory.
    pub fn moved(&mut self, parent: Ino, name: &[u8]) {
        self.dentries.remove(&(parent, name.to_vec()));
    }

    /// Whether this client has a lease on the directory, and has missed no recall.
    pub fn is_reliable(&self, dir: Ino) -> bool {
        self.leases.get(&dir).is_some_and(|lease| lease.reliable)
    }

    /// The group of a file that a program of the group `gid` creates in the directory; `None` without a reliable lease.
    pub fn group_in(&mut self, dir: Ino, gid: u32, now: Instant) -> Option<u32> {
        let lease = self.leases.get_mut(&dir).filter(|lease| lease.reliable && !lease.needs_cluster)?;
        lease.used = now;
        Some(lease.group.unwrap_or(gid))
    }

    /// Takes the directory's attributes after this client has changed them.
    pub fn changed(&mut self, dir: &Attr) {
        if let Some(lease) = self.leases.get_mut(&dir.ino) {
            lease.group = inherited_group(dir);
            lease.needs_cluster = needs_cluster(dir);
        }
    }

    /// Handles a change or a recall by another client. Returns whether there is a lease to release.
    pub fn invalidated(&mut self, item: &Invalidation) -> bool {
        let ino = match item {
            Invalidation::Slices(_) => return false,
            Invalidation::Inode(ino) => *ino,
            Invalidation::Entry { parent, name } => {
                self.moved(*parent, name);
                *parent
            }
            Invalidation::Reset => {
                self.leases.values_mut().for_each(|lease| lease.reliable = false);
                return false;
            }
        };
        let is_held = self.end(ino);
        if is_held {
            self.recalled.push(ino);
        }
        is_held
    }

    /// Forgets all leases, which end with their session.
    pub fn session_lost(&mut self) {
        *self = Leases::default();
    }

    /// Takes the leases to release. The client must create nothing more under them.
    pub fn take_recalled(&mut self, now: Instant) -> Vec<Ino> {
        let mut recalled = std::mem::take(&mut self.recalled);
        if !recalled.is_empty() {
            let is_idle = |lease: &Lease| now.saturating_duration_since(lease.used) > IDLE;
            let idle: Vec<Ino> = self.leases.iter().filter(|(_, lease)| is_idle(lease)).map(|(ino, _)| *ino).collect();
            idle.iter().for_each(|ino| {
                self.end(*ino);
            });
            recalled.extend(idle);
        }
        recalled
    }

    /// Puts back leases that could not be released yet.
    pub fn put_back(&mut self, recalled: &[Ino]) {
        self.recalled.extend_from_slice(recalled);
    }

    fn end(&mut self, ino: Ino) -> bool {
        let Some(lease) = self.leases.remove(&ino) else { return false };
        if self.dentries.get(&lease.dentry) == Some(&ino) {
            self.dentries.remove(&lease.dentry);
        }
        if self.order.len() > 2 * LEASES_MAX {
            self.order.retain(|ino| self.leases.contains_key(ino));
        }
        true
    }

    fn recall_oldest(&mut self) {
        while let Some(ino) = self.order.pop_front() {
            if self.end(ino) {
                self.recalled.push(ino);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{LogIndex, NodeKind, Timestamp};

    fn dir(ino: u64, mode: u16) -> Attr {
        let (time, kind) = (Timestamp::default(), NodeKind::Directory);
        let (atime, mtime, ctime, version) = (time, time, time, LogIndex(1));
        Attr {
            ino: Ino(ino),
            kind,
            mode,
            uid: 0,
            gid: 7,
            nlink: 2,
            size: 0,
            holes: 0,
            rdev: 0,
            atime,
            mtime,
            ctime,
            version,
            flags: Default::default(),
            btime: None,
        }
    }

    #[test]
    fn a_lease_counts_until_others_want_it_and_is_released_then() {
        let (mut leases, now) = (Leases::default(), Instant::now());
        assert_eq!(leases.group_in(Ino(5), 1, now), None);
        leases.granted(&dir(5, 0o755), Ino(1), b"d", now);
        leases.granted(&dir(6, 0o2755), Ino(1), b"e", now);
        assert_eq!((leases.group_in(Ino(5), 1, now), leases.group_in(Ino(6), 1, now)), (Some(1), Some(7)));
        leases.changed(&dir(5, 0o2755));
        assert_eq!(leases.group_in(Ino(5), 1, now), Some(7));
        leases.invalidated(&Invalidation::Entry { parent: Ino(5), name: b"x".to_vec() });
        leases.invalidated(&Invalidation::Inode(Ino(5)));
        assert_eq!((leases.group_in(Ino(5), 1, now), leases.take_recalled(now)), (None, vec![Ino(5)]), "released once");
        assert_eq!(leases.take_recalled(now), []);
    }

    #[test]
    fn after_a_new_connection_no_lease_is_relied_on_and_all_are_released_on_demand() {
        let (mut leases, now) = (Leases::default(), Instant::now());
        leases.granted(&dir(5, 0o755), Ino(1), b"d", now);
        leases.invalidated(&Invalidation::Reset);
        assert_eq!((leases.group_in(Ino(5), 1, now), leases.take_recalled(now)), (None, vec![]));
        leases.invalidated(&Invalidation::Inode(Ino(5)));
        assert_eq!(leases.take_recalled(now), [Ino(5)]);
        leases.granted(&dir(6, 0o755), Ino(1), b"e", now);
        leases.session_lost();
        leases.invalidated(&Invalidation::Inode(Ino(6)));
        assert_eq!(leases.take_recalled(now), [], "the cluster has forgotten it");
    }

    #[test]
    fn a_lease_that_was_moved_is_not_lost_with_another_directory_of_its_old_name() {
        let (mut leases, now) = (Leases::default(), Instant::now());
        for (ino, how) in [(5, "by this client"), (6, "by others")] {
            leases.granted(&dir(ino, 0o755), Ino(1), b"d", now);
            if how == "by this client" {
                leases.moved(Ino(1), b"d");
            } else {
                leases.invalidated(&Invalidation::Entry { parent: Ino(1), name: b"d".to_vec() });
            }
            leases.removed(Ino(1), b"d");
            assert!(leases.group_in(Ino(ino), 1, now).is_some(), "moved {how}");
        }
        leases.granted(&dir(7, 0o755), Ino(1), b"d", now);
        leases.invalidated(&Invalidation::Inode(Ino(5)));
        leases.removed(Ino(1), b"d");
        assert_eq!(leases.group_in(Ino(7), 1, now), None, "its own dentry is still known");
    }

    #[test]
    fn what_is_not_used_goes_with_what_others_want() {
        let (mut leases, now) = (Leases::default(), Instant::now());
        for (ino, used) in [(5, now), (6, now), (7, now + 2 * IDLE)] {
            leases.granted(&dir(ino, 0o755), Ino(1), b"d", used);
        }
        let now = now + 2 * IDLE;
        assert_eq!(leases.take_recalled(now), [], "nobody wants anything");
        leases.invalidated(&Invalidation::Inode(Ino(5)));
        let recalled = leases.take_recalled(now);
        assert_eq!(recalled, [Ino(5), Ino(6)]);
        leases.put_back(&recalled[1..]);
        assert_eq!(leases.take_recalled(now), [Ino(6)]);
        assert!(leases.group_in(Ino(7), 1, now).is_some());
    }

    #[test]
    fn law_27_leases_are_bounded_and_a_removed_directory_takes_no_place() {
        let (mut leases, now) = (Leases::default(), Instant::now());
        for n in 0..2 * LEASES_MAX as u64 {
            leases.granted(&dir(n + 2, 0o755), Ino(1), b"same", now);
            leases.removed(Ino(1), b"same");
        }
        assert_eq!(leases.take_recalled(now), []);
        for n in 0..=LEASES_MAX as u64 {
            leases.granted(&dir(n + 100_000, 0o755), Ino(1), n.to_string().as_bytes(), now);
        }
        assert_eq!(leases.take_recalled(now), [Ino(100_000)], "the oldest");
        assert_eq!((leases.leases.len(), leases.dentries.len()), (LEASES_MAX, LEASES_MAX));
        assert!(leases.order.len() <= 2 * LEASES_MAX + 1);
    }
}
