//! Reads the trash of each zone, and gives its entries their paths in the volume.
//!
//! The directory that an entry was removed from may lie in another zone, and may be in the trash there.

use crate::zones::paths::{BeforeRemoval, Cluster, PathNames, is_unnamed};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::name::is_at_or_below;
use farshore_types::trash::{RemovedLink, TrashCursor, TrashEntry, TrashPage};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::AdminCall;

pub(crate) struct TrashReader {
    has_zones: bool,
    reads_all: bool,
    names: PathNames<BeforeRemoval<Cluster>>,
}

impl TrashReader {
    pub fn new(zones: &[Deployment]) -> TrashReader {
        TrashReader {
            has_zones: zones.len() > 1,
            reads_all: false,
            names: PathNames::asking(BeforeRemoval(Cluster::new(&zones[0], None))),
        }
    }

    /// A page that has at least the entries at, below and above `path`.
    pub async fn page(&mut self, zone: &Deployment, from: TrashCursor, path: &[u8]) -> Result<TrashPage, Error> {
        let mut page = zone.trash_page(from, if self.reads_all { b"" } else { path }).await?;
        // The leader has not narrowed this page, and its search would fail for each later one too.
        let is_unrelated = |other: &Vec<u8>| !is_at_or_below(other, path) && !is_at_or_below(path, other);
        self.reads_all |= page.entries.iter().filter_map(|entry| entry.path.as_ref()).any(is_unrelated);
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
