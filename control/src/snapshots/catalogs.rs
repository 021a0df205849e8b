//! Each zone keeps its own snapshots and schedules. Operators name them without a zone, so a name that another zone has is refused.
//!
//! Commands that run at the same time, and schedules, can still give two zones the same name. Operators then write `zone-N/NAME`.

use crate::zones::paths::{reserved_path, zone_named};
use crate::{Deployment, Error};
use farshore_types::snapshot::{SnapshotCatalog, SnapshotState, TreeSnapshot};
use farshore_types::zone::shown_name;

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
    pub fn snapshot(&self, name: &str) -> Result<Option<(&'z Deployment, TreeSnapshot)>, Error> {
        let find = |is_deleting: bool| {
            self.find(name, |catalog, name| {
                catalog
                    .snapshots
                    .iter()
                    .rfind(|it| it.name == name && (it.state == SnapshotState::Deleting) == is_deleting)
                    .cloned()
            })
        };
        find(false)?.map_or_else(|| find(true), |found| Ok(Some(found)))
    }

    /// The zone that has the schedule of this name, and its name there.
    pub fn schedule(&self, name: &str) -> Result<Option<(&'z Deployment, String)>, Error> {
        self.find(name, |catalog, name| catalog.schedules.iter().any(|it| it.rule.name == name).then(|| name.to_owned()))
    }

    /// Looks for `NAME` or `zone-N/NAME`, and refuses to choose between zones.
    fn find<T>(
        &self,
        name: &str,
        look: impl Fn(&SnapshotCatalog, &str) -> Option<T>,
    ) -> Result<Option<(&'z Deployment, T)>, Error> {
        let prefix = |zone: &Deployment| shown_name(zone.zone()) + "/";
        let mut found = vec![];
        for (zone, catalog) in &self.0 {
            found.extend(look(catalog, name.strip_prefix(&prefix(zone)).unwrap_or(name)).map(|it| (*zone, it)));
        }
        if found.len() > 1 {
            let names = Vec::from_iter(found.iter().map(|(zone, _)| prefix(zone) + name)).join(" or ");
            return Err(Error::refused(
                format!("several zones have the name {name}"),
                format!("write {names} to restore or remove one"),
            ));
        }
        Ok(found.pop())
    }

    /// Refuses a name that no new snapshot can have.
    pub fn check_free(&self, name: &str) -> Result<(), Error> {
        let what = match zone_named(name.as_bytes()).filter(|_| self.0.len() > 1) {
            Some(zone) => format!("{name} is the name of the directory with the snapshots of zone {zone}"),
            None if !matches!(self.snapshot(name), Ok(None)) => format!("there is a snapshot named {name} already"),
            None => return Ok(()),
        };
        Err(Error::refused(what, "choose another name"))
    }
}
