//! Each zone keeps its own snapshots and schedules. Operators name them without a zone, so a name is used only once in the volume.

use crate::zones::paths::{reserved_path, zone_named};
use crate::{Deployment, Error};
use farshore_types::snapshot::{SnapshotCatalog, SnapshotState, TreeSnapshot};

/// The catalog of each zone, that of zone 0 first.
pub(super) struct Catalogs<'z>(pub Vec<(&'z Deployment, SnapshotCatalog)>);

impl<'z> Catalogs<'z> {
    pub async fn read(zones: &'z [Deployment]) -> Result<Catalogs<'z>, Error> {
        let mut all = vec![];
        for zone in zones {
            all.push((zone, super::catalog(zone).await?));
        }
        Ok(Catalogs(all))
    }

    /// Where the volume shows a zone's snapshots.
    pub fn directory_of(&self, zone: &Deployment) -> String {
        reserved_path(&self.0[0].1.directory, zone.zone())
    }

    /// The snapshot of this name, with its zone. One that is being deleted counts only if there is no other.
    pub fn snapshot(&self, name: &str) -> Option<(&'z Deployment, TreeSnapshot)> {
        let all = self.0.iter().flat_map(|(zone, catalog)| catalog.snapshots.iter().map(|snapshot| (*zone, snapshot)));
        let (zone, snapshot) = all.filter(|(_, it)| it.name == name).max_by_key(|(_, it)| it.state != SnapshotState::Deleting)?;
        Some((zone, snapshot.clone()))
    }

    /// The zone that has the schedule of this name.
    pub fn schedule(&self, name: &str) -> Option<&'z Deployment> {
        self.0.iter().find(|(_, catalog)| catalog.schedules.iter().any(|it| it.rule.name == name)).map(|(zone, _)| *zone)
    }

    /// Refuses a name that no new snapshot can have.
    pub fn check_free(&self, name: &str) -> Result<(), Error> {
        let what = match zone_named(name.as_bytes()).filter(|_| self.0.len() > 1) {
            Some(zone) => format!("{name} is the name of the directory with the snapshots of zone {zone}"),
            None if self.snapshot(name).is_some() => format!("there is a snapshot named {name} already"),
            None => return Ok(()),
        };
        Err(Error::refused(what, "choose another name"))
    }
}
