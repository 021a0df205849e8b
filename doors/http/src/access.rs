//! Who may use a file or a directory: its owner, its group, its permission bits and its ACL. What replaces it gets the same (law 36).

use crate::actor::OWNER_BITS;
use farshore_client::internal::SetAttr;
use farshore_client::internal::copies::Attributes;
use farshore_client::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::xattr::{ACCESS_ACL, CAPABILITY};
use farshore_types::{Attr, Ino, NodeKind};

/// The bits of a mode without the set-id bits, which new content never gets.
const PERMISSION_BITS: u16 = 0o777;

fn grants_access(name: &[u8]) -> bool {
    name == ACCESS_ACL || name == CAPABILITY
}

#[derive(Clone, Debug)]
pub struct Access(Attributes);

impl Access {
    /// The access that something else may take over from this inode.
    #[boxed]
    pub async fn of(volume: &Volume, attr: &Attr) -> Result<Access, FsError> {
        let Access(mut access) = Access::with_privileges(volume, attr).await?;
        access.xattrs.retain(|xattr| xattr.name == ACCESS_ACL);
        access.change.mode =
            access.change.mode.map(|mode| if attr.kind == NodeKind::Directory { mode } else { mode & PERMISSION_BITS });
        Ok(Access(access))
    }

    /// As [`Access::of`], with the set-id bits and the capabilities. Only the same inode may get these back.
    #[boxed]
    pub async fn with_privileges(volume: &Volume, attr: &Attr) -> Result<Access, FsError> {
        let (mode, xattrs) = match volume.xattrs(attr).await {
            // Another client has replaced it meanwhile. Without its ACL, its group's bits would allow too much.
            Err(error) if error.is_missing() => (attr.mode_without_acl(), vec![]),
            xattrs => (attr.mode, xattrs?.iter().filter(|xattr| grants_access(&xattr.name)).cloned().collect()),
        };
        let change = SetAttr { mode: Some(mode), uid: Some(attr.uid), gid: Some(attr.gid), ..SetAttr::default() };
        Ok(Access(Attributes { change, xattrs, replaces: Some(grants_access) }))
    }

    /// The same, without what the group, others and the ACL's entries may do.
    pub fn for_owner_alone(mut self) -> Access {
        self.0.xattrs.clear();
        self.0.change.mode = self.0.change.mode.map(|mode| mode & OWNER_BITS);
        self
    }

    /// Gives an inode this access, in place of its own ACL and capabilities.
    #[boxed]
    pub async fn give_to(&self, volume: &Volume, ino: Ino) -> Result<(), FsError> {
        self.0.give_to(volume, &volume.getattr(ino).await?).await
    }
}
