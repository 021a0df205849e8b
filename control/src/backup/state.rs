//! Reads the states of all zones at a moment as one tree, in which each top stands in the place of its junction.

use crate::Error;
use crate::zones::paths::in_reserved;
use farshore_meta::kv::{KvRead, Lmdb, StorageError, Store};
use farshore_types::name::{names_of, quoted};
use farshore_types::zone::{Climb, ZoneId};
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, Query, QueryReply};
use std::collections::{BTreeMap, BTreeSet};

/// The store of each zone, from zone 0 on.
pub struct State(pub Vec<Lmdb>);

fn unreadable(why: impl std::fmt::Display) -> Error {
    Error::failed(format!("the backup's state cannot be read: {why}"), "")
}

impl State {
    pub fn zones(&self) -> impl Iterator<Item = ZoneId> + use<> {
        (0..self.0.len() as u16).map(ZoneId)
    }

    /// Follows the forwards. Those of a purged inode may form a loop, and any zone then says that it is gone.
    fn zone_of(&self, ino: Ino) -> Result<ZoneId, Error> {
        let mut zone = ZoneId::FIRST;
        for _ in 1..self.0.len() {
            let Some(next) = self.read(zone, |kv| farshore_meta::elsewhere(kv, ino))? else { break };
            zone = next;
        }
        Ok(zone)
    }

    /// Reads one zone. A transaction belongs to its thread, so none outlives the call.
    pub fn read<T>(&self, zone: ZoneId, look: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> Result<T, Error> {
        let store = self.0.get(usize::from(zone.0)).ok_or_else(|| unreadable(format!("it has no zone {zone}")))?;
        store.read().and_then(|kv| look(&*kv)).map_err(unreadable)
    }

    /// Runs a query that must succeed. `path` is for error messages.
    pub fn ask(&self, path: &[u8], query: &Query) -> Result<QueryReply, Error> {
        self.query(query)?.map_err(|kind| Error::failed(format!("{} in the backup: {kind}", quoted(path)), ""))
    }

    pub fn query(&self, query: &Query) -> Result<Result<QueryReply, ErrorKind>, Error> {
        self.query_in(self.zone_of(query.subject().unwrap_or(Ino::ROOT))?, query)
    }

    fn query_in(&self, zone: ZoneId, query: &Query) -> Result<Result<QueryReply, ErrorKind>, Error> {
        let mut answer = self.read(zone, |kv| farshore_meta::query(kv, query))?;
        match (query, &mut answer) {
            (Query::Lookup { name, .. }, Ok(QueryReply::Attr(attr))) => self.cross(name, attr)?,
            (_, Ok(QueryReply::Entries { entries, .. })) => {
                entries.iter_mut().try_for_each(|entry| self.cross(&entry.name, &mut entry.attr))?;
            }
            _ => {}
        }
        Ok(answer)
    }

    /// If an entry is a junction, replaces its attributes by those of its top.
    fn cross(&self, name: &[u8], attr: &mut Attr) -> Result<(), Error> {
        if attr.flags.has_any(InodeFlags::JUNCTION) {
            *attr = self.attr(attr.ino, name)?;
        }
        Ok(())
    }

    /// `path` is for error messages.
    pub fn attr(&self, ino: Ino, path: &[u8]) -> Result<Attr, Error> {
        match self.ask(path, &Query::GetAttr { ino })? {
            QueryReply::Attr(attr) => Ok(attr),
            other => unreachable!("attributes are answered by {other:?}"),
        }
    }

    /// The inode at a path of the volume. It follows no symbolic link.
    pub fn resolve(&self, path: &[u8]) -> Result<Option<Attr>, Error> {
        let reserved = in_reserved(path).filter(|(zone, _)| usize::from(zone.0) < self.0.len());
        let (mut zone, path) = reserved.unwrap_or((ZoneId::FIRST, path.to_vec()));
        let mut found = self.attr(Ino::ROOT, b"/")?;
        for name in names_of(&path) {
            let lookup = Query::Lookup { parent: found.ino, name: name.to_vec() };
            let Ok(QueryReply::Attr(next)) = self.query_in(zone, &lookup)? else { return Ok(None) };
            (zone, found) = (self.zone_of(next.ino)?, next);
        }
        Ok(Some(found))
    }

    /// A path in the volume for each of these inodes that has one.
    pub fn paths(&self, inos: &BTreeSet<Ino>) -> Result<BTreeMap<Ino, Vec<u8>>, Error> {
        let (mut all, mut junctions) = (BTreeMap::new(), BTreeMap::new());
        for &ino in inos {
            let zone = self.zone_of(ino)?;
            if let Some(path) = self.read(zone, |kv| farshore_meta::path_of(kv, ino))? {
                all.extend(self.climb(zone, path, &mut junctions)?.map(|path| (ino, path)));
            }
        }
        Ok(all)
    }

    /// Puts the paths of the junctions above it in front of a zone's path. `junctions` remembers them.
    fn climb(
        &self,
        zone: ZoneId,
        path: Vec<u8>,
        junctions: &mut BTreeMap<(ZoneId, Ino), Vec<u8>>,
    ) -> Result<Option<Vec<u8>>, Error> {
        if self.0.len() == 1 {
            return Ok(Some(path));
        }
        let mut climb = Climb::new(zone, path);
        while let Some((above, top)) = climb.junction() {
            if !junctions.contains_key(&(above, top)) {
                let found = self.read(above, |kv| farshore_meta::path_before_removal(kv, top))?;
                junctions.extend(found.map(|path| ((above, top), path)));
            }
            let Some(junction) = junctions.get(&(above, top)) else { break };
            climb.cross(junction);
        }
        Ok(climb.finish().ok())
    }
}
