//! The user on whose behalf calls are made, and Linux's rules for what that user may do.

use super::{Cause, Step};
use crate::volume::{Permissions, SetAttr};
use farshore_types::{Attr, InodeFlags, NodeKind, SET_GID, TimeChange, without_set_id};
use std::sync::Arc;

pub(super) const READ: u16 = 0o4;
pub(super) const WRITE: u16 = 0o2;
pub(super) const SEARCH: u16 = 0o1;
const GROUP_BITS: u16 = 0o070;
pub(super) const STICKY: u16 = 0o1000;
const PERMISSION_BITS: u16 = 0o777;
const MODE_BITS: u16 = 0o7777;
const DEFAULT_UMASK: u16 = 0o022;

/// A user, with the groups and the umask that a process of that user would have. Clones are cheap.
///
/// | to | a caller other than root needs |
/// |---|---|
/// | use a path | search permission on each directory on the way |
/// | read, write or truncate a file | read or write permission on it |
/// | list a directory | read and search permission on it, because each entry has its attributes |
/// | create, remove or rename a name | write permission on the directory |
/// | remove, rename or replace a name in a sticky directory | also to own the file or the directory |
/// | move a directory into another one | also write permission on the moved directory |
/// | make a hard link | to own the file, or read and write permission on a regular file without set-id bits |
/// | change the mode, or set times | to own the file; write permission is enough to set both times to now |
/// | change the group | to own the file, and to be in the new group |
/// | change the owner | to be root |
/// | read or change an extended attribute in `user.` | read or write permission on the file |
/// | change an ACL | to own the file |
/// | use `trusted.`, change `security.`, or change the flags | to be root |
///
/// A file's ACL takes the place of its permission bits. In a directory with a default ACL, that takes the place of the umask.
///
/// A new file belongs to the caller and the caller's primary group. In a set-group-id directory it gets the directory's group, and a new
/// directory inherits the bit. A change of a file's owner or group clears its set-id bits, and so does a write by anybody but root.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Caller {
    uid: u32,
    gid: u32,
    groups: Arc<[u32]>,
    umask: u16,
}

impl Caller {
    /// A user with this primary group, no other groups, and the umask 022.
    pub fn new(uid: u32, gid: u32) -> Caller {
        Caller { uid, gid, groups: Arc::default(), umask: DEFAULT_UMASK }
    }

    /// The user 0, who passes every check.
    pub fn root() -> Caller {
        Caller::new(0, 0)
    }

    /// The effective user and the groups of this process, with the umask 022.
    pub fn process() -> Caller {
        let ((uid, gid), groups) = (crate::user::process_owner(), rustix::process::getgroups().unwrap_or_default());
        Caller::new(uid, gid).with_groups(groups.into_iter().map(|group| group.as_raw()))
    }

    /// Replaces the supplementary groups.
    pub fn with_groups(self, groups: impl IntoIterator<Item = u32>) -> Caller {
        Caller { groups: groups.into_iter().collect(), ..self }
    }

    /// Replaces the permission bits that new files and directories do not get.
    pub fn with_umask(self, umask: u16) -> Caller {
        Caller { umask: umask & PERMISSION_BITS, ..self }
    }

    /// The user's id.
    pub fn uid(&self) -> u32 {
        self.uid
    }

    /// The id of the user's primary group.
    pub fn gid(&self) -> u32 {
        self.gid
    }

    /// This user as the maker of a clone.
    pub fn cloner(&self, preserve: bool) -> farshore_types::Cloner {
        farshore_types::Cloner { uid: self.uid, gid: self.gid, groups: self.groups.to_vec(), umask: self.umask, preserve }
    }

    pub(super) fn is_root(&self) -> bool {
        self.uid == 0
    }

    pub(super) fn acts_as_owner(&self, attr: &Attr) -> bool {
        self.is_root() || self.uid == attr.uid
    }

    pub(super) fn acts_as_member(&self, gid: u32) -> bool {
        self.is_root() || self.gid == gid || self.groups.contains(&gid)
    }

    /// Whether the caller has all of these permissions. Only the first class that matches counts: owner, group, others.
    pub(super) fn may(&self, wanted: u16, attr: &Permissions) -> bool {
        // Linux ignores an ACL whose mask allows nothing.
        if let Some(acl) = attr.acl.as_ref().filter(|_| attr.mode & GROUP_BITS != 0) {
            return self.is_root() || acl.allows(wanted, attr, self.uid, |gid| self.acts_as_member(gid));
        }
        let shift = match (self.uid == attr.uid, self.acts_as_member(attr.gid)) {
            (true, _) => 6,
            (false, true) => 3,
            (false, false) => 0,
        };
        self.is_root() || (attr.mode >> shift) & wanted == wanted
    }

    #[cfg(feature = "fuse")]
    pub(crate) fn may_search(&self, directory: &Permissions) -> bool {
        self.may(SEARCH, directory)
    }

    /// `what` completes "the caller may not".
    pub(super) fn check(&self, wanted: u16, attr: &Permissions, what: &'static str) -> Step<()> {
        if self.may(wanted, attr) { Ok(()) } else { Err(Cause::PermissionDenied(what)) }
    }

    pub(super) fn check_create(&self, directory: &Permissions) -> Step<()> {
        self.check(WRITE | SEARCH, directory, "create names in the directory")
    }

    pub(super) fn check_remove(&self, directory: &Permissions, entry: &Attr) -> Step<()> {
        self.check(WRITE | SEARCH, directory, "remove names from the directory")?;
        let is_allowed = directory.mode & STICKY == 0 || self.acts_as_owner(directory) || self.acts_as_owner(entry);
        permit(is_allowed, "in a sticky directory only the owner of the file or of the directory may remove a name")
    }

    pub(super) fn check_link(&self, attr: &Permissions) -> Step<()> {
        let is_harmless = attr.kind == NodeKind::File && without_set_id(attr.mode) == attr.mode && self.may(READ | WRITE, attr);
        permit(self.acts_as_owner(attr) || is_harmless, "a hard link to a file of another user needs read and write permission")
    }

    /// The mode of a new inode in a directory. The cluster gives it the group of a set-group-id directory.
    pub(super) fn new_mode(&self, mode: u16, directory: &Attr) -> u16 {
        let gets_foreign_group = directory.mode & SET_GID != 0 && !self.acts_as_member(directory.gid);
        let umask = if directory.flags.has_any(InodeFlags::DEFAULT_ACL) { 0 } else { self.umask };
        mode & MODE_BITS & !umask & if gets_foreign_group { !SET_GID } else { MODE_BITS }
    }

    /// The change that sets a file's length. The caller has checked the permission.
    pub(super) fn truncation(&self, attr: &Attr, size: u64) -> SetAttr {
        let mode = Some(without_set_id(attr.mode)).filter(|mode| *mode != attr.mode && !self.is_root());
        SetAttr { size: Some(size), mode, ..SetAttr::default() }
    }

    pub(super) fn chmod(&self, attr: &Attr, mode: u16) -> Step<SetAttr> {
        permit(self.acts_as_owner(attr), "only the owner may change the mode")?;
        let mode = mode & MODE_BITS & if self.acts_as_member(attr.gid) { MODE_BITS } else { !SET_GID };
        Ok(SetAttr { mode: Some(mode), ..SetAttr::default() })
    }

    pub(super) fn chown(&self, attr: &Attr, uid: Option<u32>, gid: Option<u32>) -> Step<SetAttr> {
        if uid.is_none() && gid.is_none() {
            return Ok(SetAttr::default());
        }
        permit(self.is_root() || uid.is_none_or(|uid| uid == attr.uid), "only root may change the owner")?;
        permit(self.acts_as_owner(attr), "only the owner may change the group")?;
        permit(gid.is_none_or(|gid| gid == attr.gid || self.acts_as_member(gid)), "the caller is not in the new group")?;
        let mode = Some(without_set_id(attr.mode)).filter(|mode| *mode != attr.mode && attr.kind != NodeKind::Directory);
        Ok(SetAttr { uid, gid, mode, ..SetAttr::default() })
    }

    pub(super) fn set_times(&self, attr: &Permissions, atime: Option<TimeChange>, mtime: Option<TimeChange>) -> Step<SetAttr> {
        match (atime, mtime) {
            (None, None) => {}
            _ if self.acts_as_owner(attr) => {}
            (Some(TimeChange::Now), Some(TimeChange::Now)) => self.check(WRITE, attr, "write to the file")?,
            _ => return Err(Cause::NotPermitted("only the owner may set times")),
        }
        Ok(SetAttr { atime, mtime, ..SetAttr::default() })
    }
}

fn permit(is_allowed: bool, rule: &'static str) -> Step<()> {
    if is_allowed { Ok(()) } else { Err(Cause::NotPermitted(rule)) }
}
