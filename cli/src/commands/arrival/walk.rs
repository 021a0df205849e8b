//! Reads the files below a path from one cluster, zone by zone, and asks the ledgers about their blocks.

use crate::error::{CliError, EXIT_DONE, EXIT_UNKNOWN};
use crate::output::note;
use farshore_control::internal::Subtree;
use farshore_control::internal::observe::Observer;
use farshore_control::internal::silence;
use farshore_control::{Deployment, Error};
use farshore_types::name::text;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::{ZoneId, split_top};
use farshore_types::{BlockKey, LogIndex, Presence};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminError, unexpected};
use farshore_wire::inventory::{FileBlocks, FilePage, WalkCursor};
use farshore_wire::zone::Crossing;
use futures::future::join_all;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often a tree is looked for from the root, because its top may have moved. The zones of a mirror apply a transfer a moment apart.
const SEARCHES_MAX: usize = 5;
const SEARCH_AGAIN: Duration = Duration::from_millis(100);

/// Where a page begins.
#[derive(Clone, Default)]
pub struct Cursor {
    /// How many of the walk's first subtrees were begun.
    begun: usize,
    /// The trees that were met and are not finished, the next one last.
    open: Vec<(Subtree, Option<WalkCursor>)>,
}

/// Some files of one zone, with their paths in the volume.
#[derive(Default)]
pub struct Page {
    pub zone: ZoneId,
    /// The zone's own index at which they were read.
    pub index: LogIndex,
    pub files: Vec<FileBlocks>,
    pub next: Option<Cursor>,
}

pub struct Walk<'a> {
    /// One for each zone.
    observers: Vec<Observer>,
    source: &'a RegionSpec,
    /// Where it begins. There is at least one.
    pub subtrees: Vec<Subtree>,
    /// Regions that have failed to answer. [`Walk::presences`] does not ask them again.
    silent: RefCell<BTreeSet<String>>,
    /// See [`farshore_wire::view::LagView::is_encoded`].
    pub is_encoded: bool,
}

impl<'a> Walk<'a> {
    /// Reads the deployment's only volume from the cluster of `source`.
    pub async fn at(world: &Deployment, source: &'a RegionSpec, path: &[u8]) -> Result<Walk<'a>, Error> {
        let (zones, subtrees) = world.first_subtrees(&source.name, path).await?;
        let observers = zones.iter().map(|zone| zone.observer(None)).collect::<Result<_, _>>()?;
        Ok(Walk { observers, source, subtrees, silent: RefCell::default(), is_encoded: false })
    }

    pub fn zones(&self) -> impl ExactSizeIterator<Item = ZoneId> + use<> {
        (0..self.observers.len() as u16).map(ZoneId)
    }

    /// Reads from the primary. If the primary does not answer, reads from a mirror and prints a note.
    pub async fn begin(world: &Deployment, observer: &'a Observer, path: &[u8]) -> Result<Walk<'a>, CliError> {
        let view = observer.poll_lag().await;
        let Some(source) = observer.topology().region(&view.observer) else { return Err(silence::cause(observer).await.into()) };
        let silent = BTreeSet::from_iter(view.stale.then(|| view.primary.clone()).filter(|primary| *primary != source.name));
        if view.stale {
            note(&format!("the primary is not heard: these are the files that {} knows", source.name));
        }
        Ok(Walk { silent: silent.into(), is_encoded: view.is_encoded, ..Walk::at(world, source, path).await? })
    }

    async fn ask(&self, zone: ZoneId, region: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        let added = || AdminError::Failed { address: String::new(), message: format!("zone {zone} is new; repeat the command") };
        let observer = self.observers.get(usize::from(zone.0)).ok_or_else(added)?;
        observer.ask(region, call).await
    }

    /// Each page names the junctions that it has met, so the walk misses no file while directories change their zones (law 44).
    pub async fn page(&self, Cursor { mut begun, mut open }: Cursor) -> Result<Page, AdminError> {
        let (mut tree, after) = open.pop().unwrap_or_else(|| {
            begun += 1;
            (self.subtrees[begun - 1].clone(), None)
        });
        let (FilePage { index, mut files, next, .. }, crossings) = match self.read(&mut tree, after).await {
            Ok(read) => read,
            Err(error) if tree.is_optional && error.is_missing_path() => Default::default(),
            Err(mut error) => {
                if let AdminError::Failed { message, .. } = &mut error {
                    *message = message.replace(&text(&tree.within), &text(&tree.path));
                }
                return Err(error);
            }
        };
        files.iter_mut().for_each(|file| file.path = tree.path_of(&file.path));
        open.extend(next.map(|next| (tree.clone(), Some(next))));
        for Crossing { names, zone, within, after } in crossings.into_iter().rev() {
            let path = [tree.path.strip_suffix(b"/").unwrap_or(&tree.path), &names.join(&b'/')].join(&b'/');
            open.push((Subtree { zone, within, path, is_optional: true }, after));
        }
        let next = (begun < self.subtrees.len() || !open.is_empty()).then_some(Cursor { begun, open });
        Ok(Page { zone: tree.zone, index, files, next })
    }

    /// Reads a page of a tree, and corrects the tree's place if it has moved.
    async fn read(&self, tree: &mut Subtree, after: Option<WalkCursor>) -> Result<(FilePage, Vec<Crossing>), AdminError> {
        let mut searches = 0..SEARCHES_MAX;
        loop {
            let is_in_part = split_top(tree.zone, &tree.within).is_some();
            (tree.zone, tree.within) = match self
                .ask(tree.zone, self.source, &AdminCall::Walk { path: tree.within.clone(), after: after.clone() })
                .await
            {
                Ok(AdminAnswer::Walked { page: Some(page), crossings }) => return Ok((page, crossings)),
                Ok(AdminAnswer::Walked { crossings, .. }) if !crossings.is_empty() => {
                    (crossings[0].zone, crossings[0].within.clone())
                }
                Ok(other) => return Err(unexpected(&other)),
                Err(error) if error.is_missing_path() && is_in_part && searches.next().is_some() => {
                    tokio::time::sleep(SEARCH_AGAIN).await;
                    (ZoneId::FIRST, tree.path.clone())
                }
                Err(error) => return Err(error),
            };
        }
    }

    /// The presence of each block of the page in one region, in order.
    pub async fn presence(&self, region: &RegionSpec, page: &Page) -> Result<Vec<Presence>, AdminError> {
        let blocks: Vec<BlockKey> = page.files.iter().flat_map(|file| file.blocks.iter().copied()).collect();
        let (count, call) = (blocks.len(), AdminCall::Presence { region: region.name.clone(), index: page.index, blocks });
        match self.ask(page.zone, if region.nodes.is_empty() { self.source } else { region }, &call).await? {
            AdminAnswer::Presence { blocks } if blocks.len() == count => Ok(blocks),
            other => Err(unexpected(&other)),
        }
    }

    /// The presence of the page's blocks in several regions; `None` for a region that does not answer.
    pub async fn presences(&self, regions: &[&RegionSpec], page: &Page) -> Vec<Option<Vec<Presence>>> {
        let ask = async |region: &&RegionSpec| {
            let is_silent = self.silent.borrow().contains(&region.name);
            let answer = if is_silent { return None } else { self.presence(region, page).await };
            let silence = |error: &AdminError| {
                note(&format!("it is not known what {} has: {error}", region.name));
                self.silent.borrow_mut().insert(region.name.clone());
            };
            answer.inspect_err(silence).ok()
        };
        join_all(regions.iter().map(ask)).await
    }

    /// Passes on the path of each file with a block that none of these regions has.
    pub async fn files_lacking(&self, regions: &[&RegionSpec], mut found: impl FnMut(&[u8])) -> Result<(), AdminError> {
        let (mut cursor, mut last) = (Some(Cursor::default()), None);
        while let Some(after) = cursor {
            let page = self.page(after).await?;
            let presences: Vec<_> = self.presences(regions, &page).await.into_iter().flatten().collect();
            let mut blocks = 0..;
            for file in page.files {
                // A block that was dropped in the meantime has a successor, of which nothing is known.
                let alone = blocks
                    .by_ref()
                    .take(file.blocks.len())
                    .filter(|at| presences.iter().all(|all| all[*at] != Presence::Present));
                if alone.count() > 0 && last.replace(file.path.clone()).as_ref() != Some(&file.path) {
                    found(&file.path);
                }
            }
            cursor = page.next;
        }
        Ok(())
    }

    pub fn exit_code(&self) -> u8 {
        if self.silent.borrow().is_empty() { EXIT_DONE } else { EXIT_UNKNOWN }
    }
}
