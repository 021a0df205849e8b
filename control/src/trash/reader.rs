//! Reads the trash of each zone, and gives its entries their paths in the volume.
//!
//! The directory that an entry was removed from may lie in another zone, and may be in the trash there.

use crate::zones::paths::{BeforeRemoval, Cluster, PathNames, is_unnamed};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::trash::{Reached, RemovedLink, TrashCursor, TrashEntry, TrashPage};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::AdminCall;

/// How often each zone is asked to go on with a search. A tree that keeps growing would never let it end.
const ROUNDS_MAX: usize = 16;

pub(crate) struct TrashReader {
    has_zones: bool,
    /// The path that the pages are narrowed to, or none.
    path: Vec<u8>,
    reached: Reached,
    names: PathNames<BeforeRemoval<Cluster>>,
}

impl TrashReader {
    pub fn new(zones: &[Deployment]) -> TrashReader {
        TrashReader {
            has_zones: zones.len() > 1,
            path: Vec::new(),
            reached: Reached::new(),
            names: PathNames::asking(BeforeRemoval(Cluster::new(&zones[0], None))),
        }
    }

    /// Lets later pages leave out what was removed neither at, below nor above `path`. They stay whole if a leader finds the tree too large.
    pub async fn narrow(&mut self, zones: &[Deployment], path: &[u8]) -> Result<(), Error> {
        let (mut known, mut unchanged) = (Reached::new(), 0);
        for zone in zones.iter().cycle().take(zones.len() * ROUNDS_MAX) {
            let Some(reached) = zone.trash_page(super::END, (path, &known)).await?.reached else { break };
            unchanged = if reached == known { unchanged + 1 } else { 1 };
            known = reached;
            if unchanged == zones.len() {
                (self.path, self.reached) = (path.to_vec(), known);
                break;
            }
        }
        Ok(())
    }

    pub async fn page(&mut self, zone: &Deployment, from: TrashCursor) -> Result<TrashPage, Error> {
        let mut page = zone.trash_page(from, (&self.path, &self.reached)).await?;
        for entry in &mut page.entries {
            self.complete(zone.zone(), entry).await?;
        }
        Ok(page)
    }

    /// A page of the removed links, and where the next one begins.
    pub async fn links(
        &mut self,
        zone: &Deployment,
        from: TrashCursor,
    ) -> Result<(Vec<RemovedLink>, Option<TrashCursor>), Error> {
        let (mut links, next): (Vec<RemovedLink>, _) = zone.call_primary(&AdminCall::RemovedLinks { from }).await?.try_into()?;
        for link in &mut links {
            self.complete(zone.zone(), &mut link.entry).await?;
        }
        Ok((links, next))
    }

    async fn complete(&mut self, zone: ZoneId, entry: &mut TrashEntry) -> Result<(), Error> {
        if let Some(within) = entry.path.as_ref().filter(|_| self.has_zones) {
            entry.path = self.path_of(zone, within).await?;
        }
        Ok(())
    }

    /// The volume's path for one within a zone; `None` if a directory on the way is gone for good.
    #[boxed]
    pub async fn path_of(&mut self, zone: ZoneId, within: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let path = self.names.of(zone, within).await;
        if is_unnamed(&path) { self.names.check().map(|()| None) } else { Ok(Some(path)) }
    }
}
