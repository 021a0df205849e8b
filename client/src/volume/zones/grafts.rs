//! Each zone has its own trash and its own snapshots. Those of a further zone are *grafted* into zone 0's, as `zone-N`.

use crate::error::{FsError, OpError};
use crate::volume::Volume;
use crate::volume::names::entries::unexpected;
use farshore_macros::boxed;
use farshore_types::trash::{SNAPSHOTS_NAMES, TRASH_NAMES};
use farshore_types::zone::{ZoneId, shown_name};
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, InodeFlags, Locked, Query, QueryReply};
use futures::future::try_join_all;
use std::sync::Mutex;

/// The names in a zone's root, and the flag that tells the directory from a user's of the same name.
const KINDS: [([&str; 2], InodeFlags); 2] = [(TRASH_NAMES, InodeFlags::TRASH_DIRECTORY), (SNAPSHOTS_NAMES, InodeFlags::SNAPSHOT)];

/// Zone 0's directory of each kind, with its history, once it was looked up.
#[derive(Default)]
pub(in crate::volume) struct Grafts(Mutex<[Option<(u64, Ino)>; 2]>);

#[cfg(feature = "fuse")]
impl Grafts {
    /// The directories of this history. A takeover passes them on, because the kernel does not look up again what programs hold.
    pub fn known_in(&self, history: u64) -> [Option<Ino>; 2] {
        self.0.locked().map(|known| known.filter(|(of, _)| *of == history).map(|(_, ino)| ino))
    }

    pub fn adopt(&self, history: u64, known: [Option<Ino>; 2]) {
        *self.0.locked() = known.map(|ino| Some((history, ino?)));
    }
}

impl Volume {
    /// The index in [`KINDS`], if the directory has grafts.
    fn grafts_in(&self, directory: Ino) -> Option<usize> {
        self.grafts.0.locked().iter().position(|known| *known == Some((self.session.history(), directory)))
    }

    async fn graft(&self, kind: usize, zone: ZoneId) -> Result<Option<DirEntry>, FsError> {
        let name = KINDS[kind].0[0];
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
            Ok(attr) if parent == Ino::ROOT => {
                for ((names, flag), known) in KINDS.iter().zip(&mut *self.grafts.0.locked()) {
                    if attr.flags.has_any(*flag) && names.iter().any(|own| own.as_bytes() == name) {
                        *known = Some((self.session.history(), attr.ino));
                    }
                }
            }
            Err(error) if error.is(ErrorKind::NotFound) => {
                if let Some(kind) = self.grafts_in(parent)
                    && let Some(zone) = self.visible_zones().skip(1).find(|zone| shown_name(*zone).as_bytes() == name)
                {
                    // A removal that is kept back may make that zone's trash.
                    self.wait_for_kept().await?;
                    return self.graft(kind, zone).await?.map_or(found, |graft| Ok(graft.attr));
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
        let Some(kind) = self.grafts_in(directory) else { return Ok(more) };
        let mut grafts = Vec::new();
        for zone in self.visible_zones().skip(1) {
            let name = shown_name(zone).into_bytes();
            let is_on_page = page.binary_search_by(|entry| entry.name.cmp(&name)).is_err_and(|at| at < page.len() || !more);
            if is_on_page && after < Some(name) {
                grafts.push(self.graft(kind, zone));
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
        let flags = self.getattr(directory).await?.flags;
        let Some(([usual, spare], flag)) = KINDS.into_iter().find(|(_, flag)| flags.has_any(*flag)) else { return Ok(None) };
        let found = self.lookup(Ino::ROOT, usual.as_bytes()).await?;
        Ok(Some(if found.flags.has_any(flag) { found.ino } else { self.lookup(Ino::ROOT, spare.as_bytes()).await?.ino }))
    }
}
