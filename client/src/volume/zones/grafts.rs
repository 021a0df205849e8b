//! Each zone has its own trash. That of a further zone is *grafted* into zone 0's, as `zone-N`.

use crate::error::{FsError, OpError};
use crate::volume::Volume;
use crate::volume::names::entries::unexpected;
use farshore_macros::boxed;
use farshore_types::trash::TRASH_NAMES;
use farshore_types::zone::{ZoneId, shown_name};
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, InodeFlags, Locked, Query, QueryReply};
use futures::future::try_join_all;
use std::sync::Mutex;

/// Zone 0's trash, with its history, once it was looked up.
#[derive(Default)]
pub(in crate::volume) struct Grafts(Mutex<Option<(u64, Ino)>>);

#[cfg(feature = "fuse")]
impl Grafts {
    /// The directory of this history. A takeover passes it on, because the kernel does not look up again what programs hold.
    pub fn known_in(&self, history: u64) -> Option<Ino> {
        self.0.locked().filter(|(of, _)| *of == history).map(|(_, ino)| ino)
    }

    pub fn adopt(&self, history: u64, known: Option<Ino>) {
        *self.0.locked() = known.map(|ino| (history, ino));
    }
}

impl Volume {
    fn has_grafts(&self, directory: Ino) -> bool {
        *self.grafts.0.locked() == Some((self.session.history(), directory))
    }

    async fn graft(&self, zone: ZoneId) -> Result<Option<DirEntry>, FsError> {
        let name = TRASH_NAMES[0];
        let context = format!("look up {name} of zone {zone}");
        match self.session.query_zone(zone, Query::Lookup { parent: Ino::ROOT, name: name.into() }).await {
            Ok(QueryReply::Attr(attr)) => Ok(Some(DirEntry { name: shown_name(zone).into(), attr })),
            Ok(other) => Err(unexpected(&other, context)),
            Err(OpError::Refused(ErrorKind::NotFound)) => Ok(None),
            Err(error) => Err(FsError::of_op(error, context)),
        }
    }

    /// Completes a lookup that has found no junction.
    pub(super) async fn lookup_graft(&self, parent: Ino, name: &[u8], found: Result<Attr, FsError>) -> Result<Attr, FsError> {
        match &found {
            Ok(attr) if parent == Ino::ROOT && attr.flags.has_any(InodeFlags::TRASH_DIRECTORY) => {
                *self.grafts.0.locked() = Some((self.session.history(), attr.ino));
            }
            Err(error) if error.is(ErrorKind::NotFound) => {
                if self.has_grafts(parent)
                    && let Some(zone) = self.visible_zones().skip(1).find(|zone| shown_name(*zone).as_bytes() == name)
                {
                    // A removal that is kept back may make that zone's trash.
                    self.wait_for_kept().await?;
                    return self.graft(zone).await?.map_or(found, |graft| Ok(graft.attr));
                }
            }
            _ => {}
        }
        found
    }

    /// Adds the grafts that belong on a page of a directory. Returns whether more entries follow the page then.
    #[boxed]
    pub(in crate::volume) async fn list_grafts(
        &self,
        directory: Ino,
        (after, limit): (Option<Vec<u8>>, u32),
        page: &mut Vec<DirEntry>,
        more: bool,
    ) -> Result<bool, FsError> {
        if !self.has_grafts(directory) {
            return Ok(more);
        }
        let mut grafts = Vec::new();
        for zone in self.visible_zones().skip(1) {
            let name = shown_name(zone).into_bytes();
            let is_on_page = page.binary_search_by(|entry| entry.name.cmp(&name)).is_err_and(|at| at < page.len() || !more);
            if is_on_page && after < Some(name) {
                grafts.push(self.graft(zone));
            }
        }
        page.extend(try_join_all(grafts).await?.into_iter().flatten());
        page.sort_by(|one, other| one.name.cmp(&other.name));
        let is_cut = page.len() > limit.max(1) as usize;
        page.truncate(limit.max(1) as usize);
        Ok(more || is_cut)
    }

    /// The directory that shows this one, whose parent lies in another zone. `None` for a top.
    pub(super) async fn parent_of_graft(&self, directory: Ino) -> Result<Option<Ino>, FsError> {
        let ([usual, spare], flag) = (TRASH_NAMES, InodeFlags::TRASH_DIRECTORY);
        if !self.getattr(directory).await?.flags.has_any(flag) {
            return Ok(None);
        }
        let found = self.lookup(Ino::ROOT, usual.as_bytes()).await?;
        Ok(Some(if found.flags.has_any(flag) { found.ino } else { self.lookup(Ino::ROOT, spare.as_bytes()).await?.ino }))
    }
}
