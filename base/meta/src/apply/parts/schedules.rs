//! Keeps snapshots and clones inside one zone. No junction lies below the path of a schedule, and whichever of the two comes second fails
//! with `Unsupported`.

use super::junctions::Place;
use crate::anchors::way_above;
use crate::apply::{Apply, Fail};
use crate::kv::StorageError;
use crate::parts::{junctions_at, top_named};
use crate::snapshots::{SCHEDULES, all};
use farshore_types::name::names_of;
use farshore_types::snapshot::SnapshotSchedule;
use farshore_types::{ErrorKind, Ino};

pub(in crate::apply) struct ScheduledWay {
    /// The inodes of this zone on a path.
    passed: Vec<Ino>,
    /// That at which it ends or leaves the zone.
    end: Option<Ino>,
}

impl Apply<'_> {
    /// Refuses a tree that [`crate::spans_zones`].
    pub(in crate::apply) fn check_in_one_zone(&self, ino: Ino) -> Result<(), Fail> {
        if self.spans_zones(ino)? { Err(ErrorKind::Unsupported.into()) } else { Ok(()) }
    }

    fn spans_zones(&self, ino: Ino) -> Result<bool, StorageError> {
        Ok(self.header.zones.is_some() && (ino == Ino::ROOT || !self.is_local(ino)? || junctions_at(&self.txn, ino)? > 0))
    }

    /// Whether a schedule covers a directory of the way. It has a path, so it may also come to cover the junctions of a tree that is
    /// `placed` at a name.
    pub(super) fn is_scheduled(&self, way: &[Ino], placed: Option<(Place, Ino)>) -> Result<bool, StorageError> {
        for SnapshotSchedule { rule, .. } in all(&self.txn, SCHEDULES)? {
            if let Some(end) = self.follow(&rule.path, placed)?.end
                && (way.contains(&end) || self.spans_zones(end)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The paths of all schedules.
    pub(in crate::apply) fn scheduled_ways(&self) -> Result<Vec<ScheduledWay>, StorageError> {
        all(&self.txn, SCHEDULES)?.into_iter().map(|SnapshotSchedule { rule, .. }| self.follow(&rule.path, None)).collect()
    }

    /// Whether a directory must keep its zone and its part, because one of these paths leads through it or ends above it.
    pub(in crate::apply) fn is_tied(&self, ways: &[ScheduledWay], ino: Ino) -> Result<bool, StorageError> {
        let above = if ways.is_empty() { Vec::new() } else { way_above(&self.txn, ino)? };
        Ok(ways.iter().any(|way| way.passed.contains(&ino) || way.end.is_some_and(|end| above.contains(&end))))
    }

    /// Follows a checked path as if an inode were `placed` at a name.
    fn follow(&self, path: &str, placed: Option<(Place, Ino)>) -> Result<ScheduledWay, StorageError> {
        let (mut at, mut passed) = (Ino::ROOT, Vec::new());
        for name in names_of(path.as_bytes()) {
            let next = match placed {
                Some((place, ino)) if place == (at, name) => Some(ino),
                _ => self.dentry(at, name)?.map(|dentry| dentry.ino).or(top_named(&self.txn, at, name)?),
            };
            match next {
                Some(ino) if ino != Ino::ROOT && self.is_local(ino)? => at = ino,
                end => return Ok(ScheduledWay { passed, end }),
            }
            passed.push(at);
        }
        Ok(ScheduledWay { passed, end: Some(at) })
    }
}
