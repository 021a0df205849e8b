//! The attributes of a directory and of its restored copy while they exchange their entries, and afterwards.
//!
//! Meanwhile each has entries of both trees. So nobody may reach one through a directory whose own tree would have refused it (law 36).

use crate::Deployment;
use farshore_client::copies::{Attributes, OWNER_BITS, SHARED_BITS};
use farshore_client::{FsError, SetAttr, Volume};
use farshore_types::name::quoted;
use farshore_types::xattr::ACCESS_ACL;
use farshore_types::{Attr, ErrorKind, Ino, TimeChange, Xattr};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Other clients may use names and attributes that are one second old, and the rest is a margin.
const STALE_FOR: Duration = Duration::from_millis(1500);
const GROUP_BITS: u16 = 0o070;
const STICKY: u16 = 0o1000;

/// A directory with its extended attributes.
type Described = (Attr, Arc<[Xattr]>);
/// A present directory, and its restored copy.
pub(super) type Pair = (Described, Described);
/// A new user and a new group; `None` keeps the present one.
type Owners = (Option<u32>, Option<u32>);

pub(super) async fn describe(client: &Volume, attr: Attr) -> Result<Described, FsError> {
    let xattrs = client.xattrs(&attr).await?;
    Ok((attr, xattrs))
}

fn acl((_, xattrs): &Described) -> Option<&Xattr> {
    xattrs.iter().find(|xattr| xattr.name == ACCESS_ACL)
}

/// Closes the copies, narrows the present directories, and waits until all clients know. `narrowed` gets the present ones that have changed,
/// as they were.
pub(super) async fn narrow<'a>(
    client: &Volume,
    pairs: &'a [Pair],
    narrowed: &mut BTreeMap<Ino, &'a Attr>,
) -> Result<(), FsError> {
    narrow_once(client, pairs, narrowed).await?;
    settle(pairs).await;
    // Until a former owner's mount had learnt of the new owner, it still allowed a chmod.
    if pairs.iter().any(|(present, restored)| present.0.uid != restored.0.uid) && narrow_once(client, pairs, narrowed).await? {
        settle(pairs).await;
    }
    Ok(())
}

/// Returns whether anything had to change.
async fn narrow_once<'a>(client: &Volume, pairs: &'a [Pair], narrowed: &mut BTreeMap<Ino, &'a Attr>) -> Result<bool, FsError> {
    // An owner could widen the mode again, so root has both directories unless they belong to the same user.
    let change = |(present, restored): &Pair, now: &Attr, mode: u16| {
        let uid = (present.0.uid != restored.0.uid && now.uid != 0).then_some(0);
        (uid.is_some() || mode != now.mode).then(|| SetAttr { mode: Some(mode), uid, ..SetAttr::default() })
    };
    let mut has_changed = false;
    // The copies come first, because nothing need be taken back if root has no room for them.
    for pair @ (_, (copy, _)) in pairs {
        let now = client.getattr(copy.ino).await?;
        if let Some(change) = change(pair, &now, now.mode & !SHARED_BITS) {
            has_changed = true;
            client.setattr(now.ino, change).await?;
        }
    }
    for pair @ ((present, _), restored) in pairs {
        let now = describe(client, client.getattr(present.ino).await?).await?;
        if let Some(change) = change(pair, &now.0, mode_for_both(&now, restored)) {
            has_changed = true;
            narrowed.insert(present.ino, present);
            client.setattr(present.ino, change).await?;
        }
    }
    Ok(has_changed)
}

/// The mode of a present directory while it has entries of both trees. It grants only what the restored directory grants too.
fn mode_for_both(present: &Described, restored: &Described) -> u16 {
    let (own, other) = (&present.0, &restored.0);
    let allowed = if own.gid == other.gid && acl(present) == acl(restored) {
        other.mode & SHARED_BITS
    } else {
        // What the restored directory grants to any user, as the bits of both the group and others.
        ((other.mode_without_acl() >> 3) & other.mode & 0o7) * 0o011
    };
    let mode = (own.mode & (allowed | !SHARED_BITS)) | (other.mode & STICKY);
    // Linux passes over an ACL whose mask is empty, so the users whom it shuts out would count as others.
    if acl(present).is_some() && mode & GROUP_BITS == 0 { mode & !SHARED_BITS } else { mode }
}

/// If the two trees admit different users, waits until no client combines a directory's earlier mode with its later entries, or the reverse.
pub(super) async fn settle(pairs: &[Pair]) {
    let access = |Attr { mode, uid, gid, .. }: &Attr| (*mode, *uid, *gid);
    if pairs.iter().any(|(present, restored)| access(&present.0) != access(&restored.0) || acl(present) != acl(restored)) {
        tokio::time::sleep(STALE_FOR).await;
    }
}

/// Takes [`narrow`] back after a failure, which stays the error to report.
pub(super) async fn reopen(deployment: &Deployment, client: &Volume, narrowed: BTreeMap<Ino, &Attr>) {
    for Attr { ino, mode, uid, .. } in narrowed.into_values() {
        // An owner that is above its quota does not take the directory back, which must not keep the mode narrow.
        let opened = client.setattr(*ino, SetAttr { mode: Some(*mode), ..SetAttr::default() }).await;
        let owned = client.setattr(*ino, SetAttr { uid: Some(*uid), ..SetAttr::default() }).await;
        if let Err(error) = opened.and(owned) {
            let path = client.path_of(*ino).await.ok().flatten();
            let shown = path.map_or_else(|| format!("directory {ino}"), |path| quoted(path.as_bytes()));
            deployment.context.note(&format!(
                "{shown} could not get back its owner {uid} or its mode {mode:o} ({error}); remove the cause, and use chown and chmod"
            ));
        }
    }
}

/// A group whose quota is full must give one directory up before it gets the other. So root's group has the copy meanwhile.
pub(super) async fn exchange_attributes(client: &Volume, present: &Described, restored: &Described) -> Result<(), FsError> {
    let (copy, Attr { uid, gid, .. }) = (restored.0.ino, &restored.0);
    let former = (Some(present.0.uid).filter(|former| former != uid), Some(present.0.gid).filter(|former| former != gid));
    chown_if_room(client, copy, (None, former.1.and(Some(0)))).await?;
    take_attributes(client, present.0.ino, restored, (Some(*uid), Some(*gid))).await?;
    chown_if_room(client, copy, former).await?;
    let (mut attr, mut xattrs) = present.clone();
    // Another group would get the rights of the present one, whose members would get those of all others.
    if client.getattr(copy).await?.gid != attr.gid {
        attr.mode &= OWNER_BITS;
        xattrs = xattrs.iter().filter(|xattr| xattr.name != ACCESS_ACL).cloned().collect();
    }
    take_attributes(client, copy, &(attr, xattrs), (None, None)).await
}

/// Gives an inode to a user and to a group, each of which takes it only if its quota has room.
async fn chown_if_room(client: &Volume, ino: Ino, (uid, gid): Owners) -> Result<(), FsError> {
    let nothing = SetAttr::default();
    for change in [SetAttr { uid, ..nothing }, SetAttr { gid, ..nothing }].into_iter().filter(|change| *change != nothing) {
        match client.setattr(ino, change).await {
            Err(error) if !error.is(ErrorKind::QuotaExceeded) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

async fn take_attributes(client: &Volume, ino: Ino, (attr, xattrs): &Described, (uid, gid): Owners) -> Result<(), FsError> {
    let (atime, mtime) = (Some(TimeChange::At(attr.atime)), Some(TimeChange::At(attr.mtime)));
    let change = SetAttr { mode: Some(attr.mode), uid, gid, atime, mtime, size: None };
    Attributes { change, xattrs: xattrs.to_vec(), replaces: Some(|_| true) }.give_to(client, &client.getattr(ino).await?).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{InodeFlags, NodeKind};

    fn directory(mode: u16, gid: u32, acl: Option<&str>) -> Described {
        let flags = if acl.is_some() { InodeFlags::ACCESS_ACL } else { InodeFlags::default() };
        let xattrs = acl.map(|value| Xattr { name: ACCESS_ACL.into(), value: value.into() });
        (Attr { mode, gid, flags, ..Attr::zero(Ino::ROOT, NodeKind::Directory) }, xattrs.into_iter().collect())
    }

    #[test]
    fn law_36_a_directory_with_entries_of_both_trees_admits_only_those_whom_both_admit() {
        let (plain, with_acl) = (directory(0o2775, 1, None), directory(0o775, 1, Some("ours")));
        for (present, restored, expected) in [
            (&plain, directory(0o777, 1, None), 0o2775),
            (&plain, directory(0o750, 1, None), 0o2750),
            (&plain, directory(0o1777, 1, None), 0o3775),
            // Another group. In the last case, its members would count as others.
            (&plain, directory(0o770, 2, None), 0o2700),
            (&plain, directory(0o775, 2, None), 0o2755),
            (&plain, directory(0o705, 2, None), 0o2700),
            // The restored ACL may shut out a user, and the present one may admit one.
            (&plain, directory(0o775, 1, Some("theirs")), 0o2700),
            (&with_acl, directory(0o775, 1, Some("theirs")), 0o700),
            (&with_acl, directory(0o770, 1, None), 0o700),
            (&with_acl, directory(0o775, 1, Some("ours")), 0o775),
            (&directory(0o741, 1, Some("ours")), directory(0o711, 1, None), 0o700),
        ] {
            assert_eq!(mode_for_both(present, &restored), expected, "{present:?} {restored:?}");
        }
    }
}
