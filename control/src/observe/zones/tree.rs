//! Lists a directory with the sizes of its trees. A zone counts only down to its junctions, so the parts below are added.

use super::{ClusterZones, named, with_path};
use crate::Error;
use crate::observe::Observer;
use crate::zones::paths::ATTEMPTS_MAX;
use crate::zones::trees::{Subtree, subtrees_with};
use farshore_macros::boxed;
use farshore_types::name::names_of;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use farshore_wire::inventory::TreeView;
use futures::future::join_all;

/// Most parts whose sizes are added. With more, the sizes are lower bounds.
const COUNTED_MAX: usize = 32;

impl Observer {
    /// The first names of a directory, or those that follow `after`, with the sizes of their trees.
    #[boxed]
    pub async fn tree(&self, cluster: &RegionSpec, path: &[u8], after: Option<&[u8]>) -> Result<TreeView, Error> {
        let (zones, count) = (ClusterZones(self, cluster), self.zones(cluster).await?.len());
        let (mut subtrees, mut attempts) = (subtrees_with(&zones, count, path).await?, 1..ATTEMPTS_MAX);
        loop {
            let mut view = self.sum(cluster, path, after, &subtrees).await;
            // A directory that has changed its zone meanwhile is missing, or counted twice.
            let before = std::mem::replace(&mut subtrees, subtrees_with(&zones, count, path).await?);
            let has_changed = before != subtrees;
            if has_changed && attempts.next().is_some() {
                continue;
            }
            for entry in view.iter_mut().flat_map(|view| &mut view.entries) {
                entry.at_least |= has_changed && entry.is_directory;
            }
            return view;
        }
    }

    async fn sum(
        &self,
        cluster: &RegionSpec,
        path: &[u8],
        after: Option<&[u8]>,
        subtrees: &[Subtree],
    ) -> Result<TreeView, Error> {
        let asked: Vec<_> = subtrees
            .iter()
            .take(1 + COUNTED_MAX)
            .enumerate()
            .map(|(at, tree)| self.listing(cluster, tree, after.filter(|_| at == 0)))
            .collect();
        let mut listings = join_all(asked).await.into_iter();
        let mut all = listings.next().expect("the directory itself is a subtree")?;
        for tree in &subtrees[1..] {
            let (listing, name) = (listings.next().and_then(Result::ok), names_of(&tree.path).nth(names_of(path).count()));
            all.usage = None;
            let Some(sum) = all.entries.iter_mut().find(|entry| Some(&entry.name[..]) == name) else { continue };
            sum.at_least |= listing.as_ref().is_none_or(|listing| listing.more);
            for entry in listing.into_iter().flat_map(|listing| listing.entries) {
                (sum.bytes, sum.files) = (sum.bytes.saturating_add(entry.bytes), sum.files + entry.files);
                sum.at_least |= entry.at_least;
            }
        }
        Ok(all)
    }

    async fn listing(&self, cluster: &RegionSpec, tree: &Subtree, after: Option<&[u8]>) -> Result<TreeView, AdminError> {
        let answer = self
            .ask_in(tree.zone, cluster, &AdminCall::Tree { path: tree.within.clone(), after: after.map(<[u8]>::to_vec) })
            .await;
        answer.map_err(|error| named(tree.zone, with_path(error, &tree.within, &tree.path)))?.try_into()
    }
}
