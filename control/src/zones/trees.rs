//! Finds the zones over which a tree of the volume extends, for the operations that walk it.

use super::paths::{AskZone, Cluster, is_trash_name, joined, locate_with, paths_in, reserved_path};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::name::{is_at_or_below, names_of, text};
use farshore_types::trash::SNAPSHOTS_NAMES;
use farshore_types::zone::{ZoneId, split_top, top_name};
use farshore_wire::admin::AdminCall;
use farshore_wire::zone::{JunctionView, PartPage};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// A file or a directory, with all below it down to the next junctions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subtree {
    pub zone: ZoneId,
    /// Its path within the zone.
    pub within: Vec<u8>,
    /// Its path in the volume.
    pub path: Vec<u8>,
    /// Whether it may not exist. The caller has not named it, so it counts as empty then.
    pub is_optional: bool,
}

impl Subtree {
    /// What a zone's root has under a reserved name, such as `.trash`.
    pub fn reserved(zone: ZoneId, name: &str) -> Subtree {
        Subtree { zone, within: format!("/{name}").into(), path: reserved_path(name, zone).into(), is_optional: true }
    }

    /// The volume's path for one that the zone reports in this subtree.
    pub fn path_of(&self, within: &[u8]) -> Vec<u8> {
        let below = within.strip_prefix(self.within.as_slice()).filter(|_| self.within != self.path);
        below.map_or_else(|| within.to_vec(), |below| joined(&self.path, below))
    }
}

impl Deployment {
    /// The volume's zones, and the subtrees at which a walk of a path begins in a region's cluster. The first one is at that path.
    #[doc(hidden)]
    #[boxed]
    pub async fn first_subtrees(&self, region: &str, path: &[u8]) -> Result<(Vec<Deployment>, Vec<Subtree>), Error> {
        let cluster = Cluster::new(self, Some(region));
        let zones = cluster.zones().await?.to_vec();
        let found = first_subtrees_with(&cluster, zones.len(), path).await?;
        Ok((zones, found))
    }
}

/// Only the trash has several.
async fn first_subtrees_with(cluster: &dyn AskZone, count: usize, path: &[u8]) -> Result<Vec<Subtree>, Error> {
    let (zone, within) = locate_with(cluster, count, path).await?;
    let mut found = vec![Subtree { zone, within, path: path.to_vec(), is_optional: false }];
    if let Some(name) = joined(b"", path).get(1..).filter(|name| count > 1 && is_trash_name(name)) {
        found[0].is_optional = true;
        found.extend((1..count as u16).map(|zone| Subtree::reserved(ZoneId(zone), &text(name))));
    }
    Ok(found)
}

/// All subtrees that make up the tree at a path, in a volume with `count` zones. The first one is at that path. Any transfer can outdate them.
pub(crate) async fn subtrees_with(cluster: &dyn AskZone, count: usize, path: &[u8]) -> Result<Vec<Subtree>, Error> {
    let mut found = first_subtrees_with(cluster, count, path).await?;
    if count == 1 {
        return Ok(found);
    }
    let with_snapshots = names_of(path).next().is_some_and(|first| SNAPSHOTS_NAMES.iter().any(|name| name.as_bytes() == first));
    // Each junction is used once, so this ends even if renames meanwhile make them seem to form a loop.
    let (mut unused, mut done) = (BTreeMap::new(), 0);
    while let Some(above) = found.get(done).cloned() {
        let junctions = match unused.entry(above.zone) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Junctions::read(cluster, above.zone, with_snapshots).await?),
        };
        found.extend(junctions.take_below(&above).into_iter().map(|(junction, path)| Subtree {
            zone: junction.below,
            within: joined(b"", &top_name(above.zone, junction.ino)),
            path,
            is_optional: true,
        }));
        done += 1;
    }
    Ok(found)
}

/// The junctions of one zone, by their paths within it.
struct Junctions(BTreeMap<Vec<u8>, JunctionView>);

impl Junctions {
    async fn read(cluster: &dyn AskZone, zone: ZoneId, with_snapshots: bool) -> Result<Junctions, Error> {
        let PartPage { junctions: mut wanted, in_snapshots, .. } = parts(cluster, zone).await?;
        wanted.retain(|junction| with_snapshots || in_snapshots.binary_search(&junction.ino).is_err());
        let mut named = paths_in(cluster, zone, &Vec::from_iter(wanted.iter().map(|junction| junction.ino))).await?;
        // A directory without a path was usually removed between the two calls.
        if named.len() < wanted.len()
            && let Some(JunctionView { ino, .. }) =
                parts(cluster, zone).await?.junctions.iter().find(|it| !named.contains_key(&it.ino) && wanted.contains(it))
        {
            let what =
                format!("zone {zone} does not find the path of the directory with the inode {ino}, which leads to another zone");
            return Err(Error::failed(what, "run `farshore fsck`"));
        }
        Ok(Junctions(wanted.into_iter().filter_map(|junction| Some((named.remove(&junction.ino)?, junction))).collect()))
    }

    /// Removes those in a subtree, and returns them with their paths in the volume.
    fn take_below(&mut self, tree: &Subtree) -> Vec<(JunctionView, Vec<u8>)> {
        let top = joined(b"", &tree.within);
        // The root's own tree does not include the zone's parts.
        let is_hidden = |path: &[u8]| top.is_empty() && split_top(tree.zone, path).is_some();
        let near = self.0.range(top.clone()..).map(|(path, _)| path).take_while(|path| path.starts_with(&top));
        let below = Vec::from_iter(near.filter(|path| is_at_or_below(path, &top) && !is_hidden(path)).cloned());
        below.into_iter().filter_map(|path| Some((self.0.remove(&path)?, tree.path_of(&path)))).collect()
    }
}

/// All of a zone's junctions, tops, and directories with rules.
pub(crate) async fn parts(cluster: &dyn AskZone, zone: ZoneId) -> Result<PartPage, Error> {
    let (mut all, mut next) = (PartPage::default(), Some(None));
    while let Some(after) = next {
        let page: PartPage = cluster.ask_zone(zone, AdminCall::Parts { after }).await?.try_into()?;
        all.junctions.extend(page.junctions);
        all.tops.extend(page.tops);
        all.spreading.extend(page.spreading);
        all.pinned.extend(page.pinned);
        all.in_snapshots.extend(page.in_snapshots);
        all.unfinished.extend(page.unfinished);
        all.visitors.extend(page.visitors);
        next = page.next.map(Some);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Ino, LogIndex};

    #[test]
    fn a_subtree_has_only_the_junctions_below_it() {
        let junction = |ino| JunctionView { ino: Ino(ino), below: ZoneId(1), changed: LogIndex(1) };
        let mut junctions =
            Junctions(["/a/x", "/a-b/y", "/@1-7/z"].map(Vec::from).into_iter().zip([2, 3, 4].map(junction)).collect());
        let mut take = |within: &str, path: &str| {
            junctions.take_below(&Subtree { zone: ZoneId::FIRST, within: within.into(), path: path.into(), is_optional: false })
        };
        assert_eq!(take("/a/", "/a/"), [(junction(2), b"/a/x".into())]);
        assert_eq!(take("/", "/"), [(junction(3), b"/a-b/y".into())]);
        assert_eq!(take("/@1-7", "/a/x/back"), [(junction(4), b"/a/x/back/z".into())]);
    }
}
