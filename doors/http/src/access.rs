//! Who may use a file or a directory. What replaces it gets the same (law 36).

use crate::names::is_missing;
use farshore_client::{FsError, SetAttr, Volume};
use farshore_macros::boxed;
use farshore_types::xattr::{ACCESS_ACL, CAPABILITY};
use farshore_types::{Attr, Ino, NodeKind, Xattr};

/// The bits of a mode without the set-id bits, which new content never gets.
const PERMISSION_BITS: u16 = 0o777;

fn grants_access(name: &[u8]) -> bool {
    name == ACCESS_ACL || name == CAPABILITY
}

/// An owner, a group, permission bits, and perhaps an ACL.
#[derive(Clone, Debug)]
pub struct Access {
    mode: u16,
    owner: (u32, u32),
    xattrs: Vec<Xattr>,
}

impl Access {
    #[boxed]
    pub async fn of(volume: &Volume, attr: &Attr) -> Result<Access, FsError> {
        let Access { mode, owner, mut xattrs } = Access::with_privileges(volume, attr).await?;
        xattrs.retain(|xattr| xattr.name == ACCESS_ACL);
        Ok(Access { mode: if attr.kind == NodeKind::Directory { mode } else { mode & PERMISSION_BITS }, owner, xattrs })
    }

    /// Also has the set-id bits and the capabilities, so it is only for giving the same inode its access back.
    #[boxed]
    pub async fn with_privileges(volume: &Volume, attr: &Attr) -> Result<Access, FsError> {
        let (mode, xattrs) = match volume.xattrs(attr).await {
            // Another client has replaced it meanwhile. Without its ACL, its group's bits would allow too much.
            Err(error) if is_missing(&error) => (attr.mode_without_acl(), vec![]),
            xattrs => (attr.mode, xattrs?.iter().filter(|xattr| grants_access(&xattr.name)).cloned().collect()),
        };
        Ok(Access { mode, owner: (attr.uid, attr.gid), xattrs })
    }

    /// The inode loses any other ACL and capabilities.
    #[boxed]
    pub async fn give_to(&self, volume: &Volume, ino: Ino) -> Result<(), FsError> {
        let (mut attr, (uid, gid)) = (volume.getattr(ino).await?, self.owner);
        if (self.mode, uid, gid) != (attr.mode, attr.uid, attr.gid) {
            let change = SetAttr { mode: Some(self.mode), uid: Some(uid), gid: Some(gid), ..SetAttr::default() };
            attr = volume.setattr(ino, change).await?;
        }
        volume.replace_xattrs(&attr, &self.xattrs, grants_access).await
    }
}
