//! Keeps snapshots and clones inside one zone. No junction lies below the path of a schedule, and whichever of the two comes second fails
//! with `Unsupported`.

use super::junctions::Place;
use crate::apply::{Apply, Fail};
use crate::kv::StorageError;
use crate::parts::{junctions_at, top_named};
use crate::snapshots::{SCHEDULES, all};
use farshore_types::name::names_of;
use farshore_types::snapshot::SnapshotSchedule;
use farshore_types::{ErrorKind, Ino};

impl Apply<'_> {
    /// Refuses a tree that [`crate::spans_zones`].
    pub(in crate::apply) fn check_in_one_zone(&self, ino: Ino) -> Result<(), Fail> {
        if self.spans_zones(ino)? { Err(ErrorKind::Unsupported.into()) } else { Ok(()) }
    }

    fn spans_zones(&self, ino: Ino) -> Result<bool, StorageError> {
        Ok(self.header.zones.is_some() && (ino == Ino::ROOT || !self.header.owns(ino.0) || junctions_at(&self.txn, ino)? > 0))
    }

    /// Whether a schedule covers a directory of the way. It has a path, so it may also come to cover the junctions of a tree that is
    /// `placed` at a name.
    pub(super) fn is_scheduled(&self, way: &[Ino], placed: Option<(Place, Ino)>) -> Result<bool, StorageError> {
        for SnapshotSchedule { rule, .. } in all(&self.txn, SCHEDULES)? {
            if let Some(end) = self.follow(&rule.path, placed)?
                && (way.contains(&end) || self.spans_zones(end)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The inode at which a checked path would end or leave the zone, with an inode `placed` at a name.
    fn follow(&self, path: &str, placed: Option<(Place, Ino)>) -> Result<Option<Ino>, StorageError> {
        let mut at = Ino::ROOT;
        for name in names_of(path.as_bytes()) {
            let next = match placed {
                Some((place, ino)) if place == (at, name) => Some(ino),
                _ => self.dentry(at, name)?.map(|dentry| dentry.ino).or(top_named(&self.txn, at, name)?),
            };
            match next {
                Some(ino) if ino != Ino::ROOT && self.header.owns(ino.0) => at = ino,
                end => return Ok(end),
            }
        }
        Ok(Some(at))
    }
}
