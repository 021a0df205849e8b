//! Judges quotas and anchors (law 43). It counts by walking the trees after each entry, and reads no figure of usage and no share.

use super::tenants::{Site, TREE_LIMIT, USER, USER_LIMIT};
use crate::scripted::truth::State;
use farshore_meta::MAX_READ_DIR;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::quota::QuotaTarget;
use farshore_types::zone::Premise;
use farshore_types::{Ino, InodeFlags, NodeKind, Query, QueryReply, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// What one zone has of the tenants' site, or what all have together.
#[derive(Default)]
pub struct Census {
    /// The directory of each name.
    parents: BTreeMap<Ino, Ino>,
    of_user: BTreeSet<Ino>,
    anchors: BTreeSet<Ino>,
    /// The anchors that each top lists; `None` if no place has that list.
    tops: BTreeMap<Ino, Option<Vec<Ino>>>,
    is_announcing: bool,
    /// A removed inode counts for its owner until it is purged.
    has_orphans: bool,
}

/// The inodes that count for a quota.
pub struct Usage {
    pub target: QuotaTarget,
    pub limit: usize,
    pub inodes: BTreeSet<Ino>,
}

impl Census {
    pub fn of_zone(kv: &dyn KvRead, tops: &BTreeSet<Ino>, site: &Site) -> Result<Census, StorageError> {
        let mut census = Census { is_announcing: !farshore_meta::unannounced(kv)?.is_empty(), ..Census::default() };
        let (is_own, mut pending) = (|ino: &Ino| matches!(farshore_meta::elsewhere(kv, *ino), Ok(None)), vec![]);
        let orphans = farshore_meta::orphans(kv, None, usize::MAX)?;
        census.has_orphans = !orphans.is_empty();
        for &ino in BTreeSet::from_iter(tops.iter().chain(&orphans).chain([&site.root]).filter(|ino| is_own(ino))) {
            if let Ok(QueryReply::Attr(attr)) = farshore_meta::query(kv, &Query::GetAttr { ino })? {
                // The directories of other programs have the group 0, and are large.
                pending.extend((attr.gid == USER).then_some(attr));
            }
        }
        while let Some(attr) = pending.pop() {
            census.of_user.extend((attr.uid == USER).then_some(attr.ino));
            let list = Query::ReadDir { ino: attr.ino, after: None, limit: MAX_READ_DIR };
            if attr.kind == NodeKind::Directory
                && let Ok(QueryReply::Entries { entries, .. }) = farshore_meta::query(kv, &list)?
            {
                census.parents.extend(entries.iter().map(|entry| (entry.attr.ino, attr.ino)));
                pending
                    .extend(entries.into_iter().map(|entry| entry.attr).filter(|attr| !attr.flags.has_any(InodeFlags::JUNCTION)));
            }
        }
        let (quotas, tokens) = (farshore_meta::quotas(kv)?.quotas, farshore_meta::tokens(kv)?);
        census.anchors.extend([site.tree, site.inner].into_iter().filter(is_own).filter(|ino| {
            quotas.iter().any(|it| it.target == QuotaTarget::Directory(*ino)) || tokens.iter().any(|it| it.grant.root == *ino)
        }));
        for top in tops {
            let is_listed = |list: &Vec<Ino>| {
                matches!(farshore_meta::premise_holds(kv, SessionId([0; 16]), *top, &Premise::Anchored(list.clone())), Ok(true))
            };
            let lists = [vec![], vec![site.tree], vec![site.inner, site.tree], vec![site.inner]];
            census.tops.insert(*top, lists.into_iter().find(is_listed));
        }
        Ok(census)
    }

    /// `None` until each zone has an entry from after the site was made.
    pub fn of_volume(volume: &[State]) -> Option<Census> {
        let mut all = Census::default();
        for state in volume {
            let one = state.facts().census.as_ref()?;
            all.parents.extend(&one.parents);
            all.of_user.extend(&one.of_user);
            all.anchors.extend(&one.anchors);
            all.tops.extend(one.tops.clone());
            all.is_announcing |= one.is_announcing;
            all.has_orphans |= one.has_orphans;
        }
        Some(all)
    }

    /// The nearest first.
    fn above(&self, ino: Ino) -> impl Iterator<Item = Ino> {
        std::iter::successors(Some(ino), |at| self.parents.get(at).copied()).skip(1)
    }

    /// Of the tree, and of the user.
    pub fn usage(&self, site: &Site) -> [Usage; 2] {
        let inodes = self.parents.keys().copied().filter(|ino| self.above(*ino).any(|at| at == site.tree)).collect();
        [
            Usage { target: QuotaTarget::Directory(site.tree), limit: TREE_LIMIT, inodes },
            Usage { target: QuotaTarget::User(USER), limit: USER_LIMIT, inodes: self.of_user.clone() },
        ]
    }

    /// A quota may have been set below its usage. So one that is exceeded must have nothing that it lacked at the cut before.
    pub fn check_quotas(&self, before: &Census, site: &Site) -> Result<(), String> {
        for (Usage { target, limit, inodes }, before) in self.usage(site).into_iter().zip(before.usage(site)) {
            if let Some(new) = inodes.difference(&before.inodes).next().filter(|_| inodes.len() > limit) {
                return Err(format!("quota: {target} has got {new}, and has {} of {limit} inodes", inodes.len()));
            }
        }
        Ok(())
    }

    pub fn check_anchors(&self) -> Result<(), String> {
        for (top, listed) in self.tops.iter().filter(|(top, _)| !self.is_announcing && self.parents.contains_key(top)) {
            let above: Vec<Ino> = self.above(*top).filter(|ino| self.anchors.contains(ino)).collect();
            if listed.as_ref() != Some(&above) {
                return Err(format!("anchor: the top {top} lists {listed:?}, and lies below {above:?}"));
            }
        }
        Ok(())
    }

    pub fn check_settled(&self) -> Result<(), String> {
        (!self.is_announcing).then_some(()).ok_or("a directory stays unannounced")?;
        Ok((!self.has_orphans).then_some(()).ok_or("a removed inode is not purged")?)
    }
}
