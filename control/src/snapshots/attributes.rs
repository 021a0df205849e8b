//! Gives directories the attributes of others during a restore in place, without opening one to more users than the other admits (law 36).

use super::aside::MARK;
use farshore_client::internal::SetAttr;
use farshore_client::internal::copies::{Attributes, OWNER_BITS};
use farshore_client::{FsError, Volume};
use farshore_types::xattr::ACCESS_ACL;
use farshore_types::{Attr, ErrorKind, Ino, TimeChange, Xattr};
use std::sync::Arc;

/// A directory with its extended attributes.
pub(super) type Described = (Attr, Arc<[Xattr]>);

pub(super) async fn describe(client: &Volume, ino: Ino) -> Result<Described, FsError> {
    let attr = client.getattr(ino).await?;
    let xattrs = client.xattrs(&attr).await?;
    Ok((attr, xattrs))
}

/// Gives other attributes to directories that stay in place. No mount combines their former access with later entries, or the new one with
/// former entries (law 36), so nothing has to wait.
pub(super) async fn switch(client: &Volume, directories: &[(Ino, &Described)]) -> Result<(), FsError> {
    for (ino, wanted) in directories {
        give(client, *ino, wanted, (Some(wanted.0.uid), Some(wanted.0.gid))).await?;
    }
    Ok(())
}

/// Gives a copy to root, so that the quotas of its owners have room for the directory that takes its place.
pub(super) async fn close(client: &Volume, copy: Ino) -> Result<(), FsError> {
    client.setattr(copy, SetAttr { mode: Some(OWNER_BITS), ..SetAttr::default() }).await?;
    chown_if_room(client, copy, (0, 0)).await
}

/// Makes a new directory like the one whose entries it has taken, as far as the quotas of its owners allow.
pub(super) async fn imitate(client: &Volume, ino: Ino, former: &Described) -> Result<(), FsError> {
    let (mut attr, mut xattrs) = former.clone();
    chown_if_room(client, ino, (attr.uid, attr.gid)).await?;
    // Another group would get the rights of the former one, whose members would get those of all others.
    if client.getattr(ino).await?.gid != attr.gid {
        attr.mode &= OWNER_BITS;
        xattrs = xattrs.iter().filter(|xattr| xattr.name != ACCESS_ACL).cloned().collect();
    }
    give(client, ino, &(attr, xattrs), (None, None)).await
}

/// Gives an inode to a user and to a group, each of which takes it only if its quota has room.
async fn chown_if_room(client: &Volume, ino: Ino, (uid, gid): (u32, u32)) -> Result<(), FsError> {
    let nothing = SetAttr::default();
    for change in [SetAttr { uid: Some(uid), ..nothing }, SetAttr { gid: Some(gid), ..nothing }] {
        match client.setattr(ino, change).await {
            Err(error) if !error.is(ErrorKind::QuotaExceeded) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// `None` keeps the user or the group. A mark is neither given nor taken.
async fn give(
    client: &Volume,
    ino: Ino,
    (attr, xattrs): &Described,
    (uid, gid): (Option<u32>, Option<u32>),
) -> Result<(), FsError> {
    let [atime, mtime] = [attr.atime, attr.mtime].map(|time| Some(TimeChange::At(time)));
    let change = SetAttr { mode: Some(attr.mode), uid, gid, size: None, atime, mtime };
    let xattrs = xattrs.iter().filter(|xattr| xattr.name != MARK).cloned().collect();
    Attributes { change, xattrs, replaces: Some(|name| name != MARK) }.give_to(client, &client.getattr(ino).await?).await
}
