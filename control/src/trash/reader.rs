//! Reads the trash of each zone, and gives its entries their paths in the volume.
//!
//! A removed top has no junction any more. Its entry in the trash names the directory that it was removed from, which lies in another zone
//! and may be in the trash there. Those entries are searched only once, when a path needs them.

use crate::deployment::running::call_primary_extended;
use crate::zones::paths::{PathNames, Primary, is_unnamed, joined, paths_in};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::Ino;
use farshore_types::name::names_of;
use farshore_types::trash::{RemovedLink, TrashCursor, TrashEntry, TrashPage, is_reserved_name};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{ExtendedAnswer, ExtendedCall};
use std::collections::BTreeMap;

pub(crate) struct TrashReader {
    zones: Vec<Deployment>,
    names: PathNames,
    /// Where the search for removed tops begins, unless it is done.
    unsearched: Option<TrashCursor>,
}

impl TrashReader {
    /// For what was removed from `first` on. A directory is removed after its content, so no older entry matters.
    pub fn new(zones: &[Deployment], first: TrashCursor) -> TrashReader {
        TrashReader { zones: zones.to_vec(), names: PathNames::new(&zones[0]), unsearched: Some(first) }
    }

    pub async fn page(&mut self, zone: &Deployment, from: TrashCursor) -> Result<TrashPage, Error> {
        let mut page = zone.trash_page(from).await?;
        for entry in &mut page.entries {
            self.complete(zone.zone(), entry).await?;
        }
        Ok(page)
    }

    /// A page of the removed links, and where the next one begins. An earlier release has none.
    pub async fn links(
        &mut self,
        zone: &Deployment,
        from: TrashCursor,
    ) -> Result<(Vec<RemovedLink>, Option<TrashCursor>), Error> {
        let answer = call_primary_extended(zone, &ExtendedCall::RemovedLinks { from }).await?;
        let Some(ExtendedAnswer::RemovedLinks { mut links, next }) = answer else { return Ok((vec![], None)) };
        for link in &mut links {
            self.complete(zone.zone(), &mut link.entry).await?;
        }
        Ok((links, next))
    }

    async fn complete(&mut self, zone: ZoneId, entry: &mut TrashEntry) -> Result<(), Error> {
        if let Some(within) = entry.path.as_ref().filter(|_| self.zones.len() > 1) {
            entry.path = self.path_of(zone, within).await?;
        }
        Ok(())
    }

    /// The volume's path for one within a zone; `None` if a directory on the way is gone for good.
    #[boxed]
    pub async fn path_of(&mut self, zone: ZoneId, within: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        loop {
            let path = self.names.of(zone, within).await;
            if !is_unnamed(&path) {
                return Ok(Some(path));
            }
            self.names.check()?;
            let Some(first) = self.unsearched.take() else { return Ok(None) };
            self.name_removed_tops(first).await?;
        }
    }

    async fn name_removed_tops(&mut self, first: TrashCursor) -> Result<(), Error> {
        let mut tops = vec![];
        for zone in &self.zones {
            tops.extend(search(zone, first, &|entry| ZoneId::of_id(entry.parent.0) != zone.zone()).await?);
        }
        for zone in &self.zones {
            let own: Vec<&TrashEntry> = tops.iter().filter(|top| ZoneId::of_id(top.parent.0) == zone.zone()).collect();
            let parents: Vec<Ino> = own.iter().map(|top| top.parent).collect();
            let mut paths: BTreeMap<Ino, Option<Vec<u8>>> = parents.iter().map(|ino| (*ino, None)).collect();
            paths.extend(
                paths_in(&Primary(&self.zones), zone.zone(), &parents).await?.into_iter().map(|(ino, path)| (ino, Some(path))),
            );
            if paths.values().any(|path| path.as_ref().is_none_or(|path| names_of(path).next().is_some_and(is_reserved_name))) {
                let removed = search(zone, first, &|entry| paths.contains_key(&entry.ino)).await?;
                paths.extend(removed.into_iter().map(|entry| (entry.ino, entry.path)));
            }
            for top in own {
                if let Some(Some(above)) = paths.get(&top.parent) {
                    self.names.supply(top.ino, joined(above, &top.name));
                }
            }
        }
        Ok(())
    }
}

/// The wanted entries of one zone's trash, with their paths within the zone.
async fn search(
    zone: &Deployment,
    first: TrashCursor,
    is_wanted: &(dyn Fn(&TrashEntry) -> bool + Sync),
) -> Result<Vec<TrashEntry>, Error> {
    let (mut found, mut next) = (vec![], Some(first));
    while let Some(from) = next {
        let page = zone.trash_page(from).await?;
        found.extend(page.entries.into_iter().filter(is_wanted));
        next = page.next;
    }
    Ok(found)
}
