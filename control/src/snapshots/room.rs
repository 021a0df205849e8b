//! Foresees whether the quotas have room for the copy that a restore makes.

use crate::quotas::{QuotaView, Summary, walk};
use farshore_client::{FsError, Volume};
use farshore_types::quota::QuotaTarget;
use farshore_types::{Attr, Ino, NodeKind, SET_GID};
use std::collections::BTreeSet;

fn exceeds(quota: &QuotaView, added: Summary) -> bool {
    let is_over = |used: u64, added: u64, max: Option<u64>| added > 0 && max.is_some_and(|max| used.saturating_add(added) > max);
    is_over(quota.used_bytes, added.bytes, quota.max_bytes) || is_over(quota.used_inodes, added.inodes, quota.max_inodes)
}

/// One of the quotas that would refuse a clone of `top`, whose totals are `size`, at the end of the directories `way`. Reads the tree only if
/// a quota of the volume, a user or a group lacks room for all of it.
pub(super) async fn full_quota(
    client: &Volume,
    mut quotas: Vec<QuotaView>,
    (top, size): (&Attr, Summary),
    way: &[Attr],
) -> Result<Option<QuotaView>, FsError> {
    let names = if top.kind == NodeKind::Directory { size.with(top) } else { size };
    let is_above = |quota: &QuotaView| way.iter().any(|directory| quota.is_of(QuotaTarget::Directory(directory.ino)));
    if let Some(quota) = quotas.iter().find(|quota| is_above(quota) && exceeds(quota, names)) {
        return Ok(Some(quota.clone()));
    }
    // A clone grows in a hidden directory of its maker, which takes the group of a parent with the set-group-ID bit.
    let parent = client.getattr(way.last().map_or(Ino::ROOT, |parent| parent.ino)).await?;
    let holder = Attr { uid: 0, gid: if parent.mode & SET_GID == 0 { 0 } else { parent.gid }, ..parent };
    quotas.retain(|quota| quota.kind != "directory" && exceeds(quota, names.with(&holder)));
    if quotas.is_empty() {
        return Ok(None);
    }
    let (mut added, mut linked) = (vec![Summary::EMPTY; quotas.len()], BTreeSet::new());
    let mut add = |attr: &Attr| {
        if attr.kind != NodeKind::Directory && attr.nlink > 1 && !linked.insert(attr.ino) {
            return;
        }
        let targets = [QuotaTarget::Volume, QuotaTarget::User(attr.uid), QuotaTarget::Group(attr.gid)];
        for (_, sum) in quotas.iter().zip(&mut added).filter(|(quota, _)| targets.iter().any(|target| quota.is_of(*target))) {
            *sum = sum.with(attr);
        }
    };
    add(&holder);
    add(top);
    if top.kind == NodeKind::Directory {
        walk(client, top.ino, add).await?;
    }
    Ok(quotas.into_iter().zip(added).find(|(quota, added)| exceeds(quota, *added)).map(|(quota, _)| quota))
}
