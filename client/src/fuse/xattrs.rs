//! Extended attributes and ACLs.
//!
//! The kernel checks ACLs, and who may use which namespace. It leaves three things to the mount: to hide `trusted.` from other users than
//! root, to apply the umask unless the directory has a default ACL, and to decide whether a new ACL clears the set-group-id bit.
//!
//! The mount never answers ENOSYS here, because the kernel would remember that beyond an upgrade of the volume.

use super::ROOT_UID;
use super::attr::MODE_BITS;
use super::file::gone;
use super::shared::{Answer, Shared, errno, errno_of_names};
use super::summaries::Summary;
use crate::FsError;
use crate::fs::Need;
use crate::volume::SetAttr;
use farshore_types::xattr::{ACCESS_ACL, CAPABILITY, Namespace};
use farshore_types::{Acl, Attr, ErrorKind, Ino, InodeFlags, SET_GID, Xattr, XattrMode};
use fuser::{Errno, ReplyEmpty, ReplyXattr, Request};
use std::sync::Arc;
use std::time::Duration;

const PERMISSION_BITS: u16 = 0o777;
/// A summary counts for at least so long, because the kernel asks for the ACL right after it has refreshed the attributes.
const SUMMARY_AGE_MIN: Duration = Duration::from_millis(100);

/// Converts the flags of setxattr(2); `None` for unknown or contradictory flags.
pub(super) fn xattr_mode(flags: i32) -> Option<XattrMode> {
    match flags {
        0 => Some(XattrMode::Set),
        libc::XATTR_CREATE => Some(XattrMode::Create),
        libc::XATTR_REPLACE => Some(XattrMode::Replace),
        _ => None,
    }
}

fn namespace(name: &[u8]) -> Result<Namespace, Errno> {
    Namespace::of(name).map_err(|kind| errno(FsError::refused(kind, "the name of an extended attribute")))
}

/// Answers with the bytes, or with their length if the caller's `room` is 0. A missing attribute is not counted as a failure.
fn send(reply: ReplyXattr, room: u32, bytes: Option<&[u8]>) {
    match bytes {
        None => reply.error(Errno::ENODATA),
        Some(bytes) if room == 0 => reply.size(bytes.len() as u32),
        Some(bytes) if bytes.len() > room as usize => reply.fail(Errno::ERANGE),
        Some(bytes) => reply.data(bytes),
    }
}

/// Whether a thread has a supplementary group. A request names only the primary one.
async fn has_group(thread: u32, gid: u32) -> bool {
    let status = tokio::task::spawn_blocking(move || std::fs::read(format!("/proc/{thread}/status"))).await;
    let Ok(Ok(status)) = status else { return false };
    let status = String::from_utf8_lossy(&status);
    let groups = status.lines().find_map(|line| line.strip_prefix("Groups:")).unwrap_or_default();
    groups.split_whitespace().any(|group| group.parse() == Ok(gid))
}

impl Shared {
    /// The inode's summary, if it is no older than the kernel's attributes may be.
    fn recent_summary(&self, ino: Ino) -> Option<Summary> {
        self.kernel.summaries.recent(ino, self.attr_ttl().max(SUMMARY_AGE_MIN))
    }

    pub(super) async fn summary(&self, ino: Ino) -> Result<Summary, Errno> {
        match self.recent_summary(ino) {
            Some(summary) => Ok(summary),
            None => Ok(self.kernel.summaries.learn(&self.present_attr(ino).await?)),
        }
    }

    /// The mode with which to create an inode. The kernel has just checked the directory's permissions, so its last summary is new enough.
    /// That does not hold for one from a mirror, which may have learnt of a default ACL only when the new name was looked up.
    pub(super) async fn new_mode(&self, parent: Ino, (mode, umask): (u32, u32)) -> Result<u16, Errno> {
        let flags = match self.kernel.summaries.last(parent).filter(|_| !self.volume.reads_at_mirror()) {
            Some(summary) => summary.flags,
            None => self.volume.getattr(parent).await.map_err(errno_of_names)?.flags,
        };
        let umask = if flags.has_any(InodeFlags::DEFAULT_ACL) { 0 } else { umask };
        Ok((mode & !umask & MODE_BITS) as u16)
    }

    /// All extended attributes, or none if the inode lacks the `wanted` kinds.
    async fn xattrs(&self, ino: Ino, wanted: InodeFlags) -> Result<Arc<[Xattr]>, Errno> {
        let summary = self.summary(ino).await?;
        if !summary.flags.has_any(wanted) {
            return Ok(Arc::default());
        }
        match self.volume.xattrs_since(ino, summary.version).await {
            Err(error) if error.is(ErrorKind::Stale) && self.removed.attr(ino).is_some() => Ok(Arc::default()),
            found => found.map_err(gone),
        }
    }

    /// Whether the inode is known to lack this attribute. For the capabilities of an open file any summary will do: the kernel asks in order
    /// to remove them before a write, which the commit does too, and a program's start opens the file anew.
    fn lacks_xattr(&self, ino: Ino, name: &[u8]) -> bool {
        let is_for_write = name == CAPABILITY && self.kernel.is_open(ino);
        let summary = if is_for_write { self.kernel.summaries.last(ino) } else { self.recent_summary(ino) };
        summary.is_some_and(|summary| !summary.flags.has_any(InodeFlags::of_xattr(name)))
    }

    pub(super) fn getxattr(self: &Arc<Self>, request: &Request, ino: Ino, name: &[u8], room: u32, reply: ReplyXattr) {
        if let Err(errno) = namespace(name) {
            return reply.fail(errno);
        }
        if self.lacks_xattr(ino, name) {
            return send(reply, room, None);
        }
        let (shared, name) = (self.clone(), name.to_vec());
        let permit = self.permit(request, || Need::ReadXattr(ino, name.clone()));
        let work = async move {
            permit.check().await?;
            let value = shared
                .xattrs(ino, InodeFlags::of_xattr(&name))
                .await?
                .iter()
                .find(|xattr| xattr.name == name)
                .map(|xattr| xattr.value.clone());
            if let (Some(acl), ACCESS_ACL) = (&value, name.as_slice()) {
                shared.kernel.access.learn_acl(ino, acl, &shared.kernel.changes);
            }
            Ok(value)
        };
        self.answer(request, reply, work, move |reply, value: Option<Vec<u8>>| send(reply, room, value.as_deref()));
    }

    pub(super) fn listxattr(self: &Arc<Self>, request: &Request, ino: Ino, room: u32, reply: ReplyXattr) {
        let (shared, is_root) = (self.clone(), self.ids(request).0 == ROOT_UID);
        let work = async move {
            let all = shared.xattrs(ino, InodeFlags::XATTRS).await?;
            let shown = all.iter().filter(|xattr| Namespace::of(&xattr.name).is_ok_and(|it| is_root || it != Namespace::Trusted));
            Ok(shown.flat_map(|xattr| xattr.name.iter().copied().chain([0])).collect())
        };
        self.answer(request, reply, work, move |reply, names: Vec<u8>| send(reply, room, Some(&names)));
    }

    /// Sets an attribute, or with no value removes it.
    pub(super) fn setxattr(
        self: &Arc<Self>,
        request: &Request,
        ino: Ino,
        (name, value): (Vec<u8>, Option<Vec<u8>>),
        mode: XattrMode,
        reply: ReplyEmpty,
    ) {
        let (shared, ids, visitor) = (self.clone(), self.ids(request), self.visitor(request));
        let permit = self.permit(request, || match (name.as_slice(), &value) {
            // The kernel removes capabilities in the name of whoever writes.
            (CAPABILITY, None) => Need::Open { ino, read: false, write: true },
            _ => Need::ChangeXattr(ino, name.clone()),
        });
        let owner = self.as_owner(visitor, ino);
        let work = async move {
            permit.check().await?;
            shared.guard_attributes(visitor, ino, Need::ChangeXattr(ino, name.clone())).await?;
            if namespace(&name)? == Namespace::Acl {
                return shared.set_acl(ino, (&name, value.as_deref()), ids, visitor.thread.0, owner).await;
            }
            let attr = shared.volume.change_xattr(ino, (&name, value.as_deref()), mode, false, None).await.map_err(gone)?;
            shared.changed_aside(&attr).await;
            Ok(())
        };
        self.answer(request, reply, work, |reply, ()| reply.ok());
    }

    /// Programs such as `cp -p` set a plain mode by setting one ACL and removing the other. That costs no more than a chmod does.
    async fn set_acl(
        &self,
        ino: Ino,
        (name, value): (&[u8], Option<&[u8]>),
        (uid, gid): (u32, u32),
        thread: u32,
        owner: Option<u32>,
    ) -> Result<(), Errno> {
        let summary = self.summary(ino).await?;
        let is_plain = !summary.flags.has_any(InodeFlags::of_xattr(name).with(InodeFlags::PROTECTIONS));
        if is_plain && value.is_none() {
            return Ok(());
        }
        let is_chmod = is_plain && name == ACCESS_ACL && summary.mode & !PERMISSION_BITS == 0;
        let changed = match value.and_then(Acl::parse).filter(|acl| is_chmod && acl.is_minimal()) {
            Some(acl) => {
                let change = SetAttr { mode: Some(acl.over_mode(0)), ..SetAttr::default() };
                self.volume.setattr_as(ino, change, owner).await
            }
            None => {
                let keeps_set_gid = uid == ROOT_UID
                    || gid == summary.gid
                    || (summary.mode & SET_GID != 0 && has_group(thread, summary.gid).await);
                self.volume.change_xattr(ino, (name, value), XattrMode::Set, !keeps_set_gid, owner).await
            }
        };
        let attr = changed.map_err(gone)?;
        self.kernel.access.changed_here(&attr);
        self.changed_aside(&attr).await;
        Ok(())
    }

    /// Takes the attributes after a change whose answer cannot carry them to the kernel.
    pub(super) async fn changed_aside(&self, attr: &Attr) {
        self.changed_to(attr);
        if let Some(attributes) = self.attributes.get() {
            attributes.forget(attr.ino).await;
        }
    }
}
