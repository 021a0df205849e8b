//! Adds volumes to a running deployment, and destroys them. Each change edits the topology file, which so remains the source of truth.

mod blocks;
mod destroy;
mod single;

pub use crate::observe::{VolumeSummary, VolumeVerdict};
pub use blocks::BlockOptions;
pub use destroy::{DestroyOptions, Destroyed};
pub use single::Storage;

use crate::apply::{ApplyOptions, Change};
use crate::deployment::record::Record;
use crate::deployment::rewritten;
use crate::deployment::running::no_deployment;
use crate::deployment::steps::Step;
use crate::deployment::storage;
use crate::doctor::Preflight;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::{Topology, nearest};
use farshore_types::zone::ZoneId;
use farshore_types::{Keyring, VolumeRecord};
use std::path::PathBuf;
use toml_edit::{Array, InlineTable, Item, Table, Value, value};

/// The options of [`Deployment::add_volume`].
#[derive(Clone, Debug, Default)]
pub struct NewVolume {
    pub name: String,
    /// The region that is its first primary. It may be `None` if only one region has nodes.
    pub primary: Option<String>,
    pub mirrors: Vec<String>,
    pub blocks: BlockOptions,
    pub preflight: Preflight,
}

/// The topology with one more volume. If it has the volume already, that must be the one which is asked for.
fn with_volume(before: &Topology, new: &NewVolume) -> Result<Topology, Error> {
    if let Some(known) = before.volume(&new.name) {
        let has_primary = new.primary.as_ref().is_none_or(|primary| *primary == known.initial_primary);
        if has_primary && new.mirrors.iter().all(|region| known.mirrors.iter().any(|mirror| mirror.region == *region)) {
            return Ok(before.clone());
        }
        let what = format!("the topology declares the volume {} already, with other regions", new.name);
        return Err(Error::invalid(what, "choose another name; `farshore switchover` moves a primary"));
    }
    let clusters: Vec<&str> = before.clusters().map(|region| region.name.as_str()).collect();
    let primary = match (&new.primary, clusters.as_slice()) {
        (Some(primary), _) => primary.as_str(),
        (None, [only]) => *only,
        (None, _) => {
            let what = format!("the topology declares no volume {:?}", new.name);
            let near = nearest(&new.name, before.volumes().iter().map(|volume| volume.name.as_str()));
            let near = near.map(|near| format!("did you mean {near:?}? Else ")).unwrap_or_default();
            return Err(Error::invalid(what, format!("{near}name its region with --primary: {}", clusters.join(", "))));
        }
    };
    let mut table = Table::new();
    table.insert("initial_primary", value(primary));
    if !new.mirrors.is_empty() {
        let mirrors: InlineTable = new.mirrors.iter().map(|region| (region.as_str(), Value::from(InlineTable::new()))).collect();
        table.insert("mirrors", value(mirrors));
    }
    edited(before, &new.name, Some(table))
}

/// Gives a volume the audit log and the backup that the first one has, and its refusal of packs. The backup goes to those of its regions that
/// the volume uses.
fn with_records_of_first(before: &Topology, volume: &str) -> Result<Topology, Error> {
    let (first, uses) = (&before.volumes()[0], |region: &str| before.volume(volume).is_some_and(|it| it.uses(region)));
    let to = Array::from_iter(first.backup.iter().flat_map(|backup| &backup.to).filter(|region| uses(region)));
    rewritten(before, |document| {
        for key in ["audit"].into_iter().chain((!to.is_empty()).then_some("backup")) {
            if let Some(table) = document["volume"][&first.name].get(key).cloned().and_then(|table| table.into_value().ok()) {
                document["volume"][volume][key] = value(table);
            }
        }
        if before.packing(&first.name) == Some(false) {
            document["volume"][volume]["packing"] = value(false);
        }
        if !to.is_empty() {
            document["volume"][volume]["backup"]["to"] = value(to);
        }
        Ok(())
    })
}

/// Sets or removes a volume's table. Comments and the order of the rest stay.
fn edited(before: &Topology, volume: &str, table: Option<Table>) -> Result<Topology, Error> {
    rewritten(before, |document| {
        let volumes = document["volume"].as_table_like_mut().expect("a checked topology has volumes");
        match table {
            Some(table) => drop(volumes.insert(volume, Item::Table(table))),
            None => drop(volumes.remove(volume)),
        }
        Ok(())
    })
}

impl Deployment {
    /// Declares a volume in the file from which [`crate::Location::declared`] has read the topology, and creates it on the nodes that run.
    /// The other volumes go on meanwhile. It can be repeated. Returns the volume's record.
    #[boxed]
    pub async fn add_volume(&self, new: &NewVolume) -> Result<VolumeRecord, Error> {
        self.add_volume_as(new, self.with_new_volume(new)?, None).await
    }

    /// The topology that [`Deployment::add_volume`] would declare.
    #[doc(hidden)]
    pub fn with_new_volume(&self, new: &NewVolume) -> Result<Topology, Error> {
        self.check_found(&new.name)?;
        new.blocks.check(&self.topology, &new.name)?;
        let topology = with_volume(&self.topology, new)?;
        if self.topology.volume(&new.name).is_some() {
            return Ok(topology);
        }
        let topology = if self.dir.is_enrolled() { with_records_of_first(&topology, &new.name)? } else { topology };
        new.blocks.declared(&topology, &new.name)
    }

    /// Adds the volume as `topology` declares it. An encrypted one gets this keyring, or else a new one.
    #[doc(hidden)]
    #[boxed]
    pub async fn add_volume_as(
        &self,
        new: &NewVolume,
        topology: Topology,
        keyring: Option<Keyring>,
    ) -> Result<VolumeRecord, Error> {
        let mut declared = self.adopted().await?;
        declared.keyring = keyring;
        let record = Record::load(&self.dir)?.ok_or_else(|| no_deployment(self))?;
        declared.topology = topology;
        record.number(&mut declared.topology);
        if record.running(&self.dir)?.volume(&new.name).is_some() {
            return Box::pin(declared.create_volume(&new.name, new.preflight)).await;
        }
        let options = ApplyOptions { preflight: new.preflight, ..ApplyOptions::default() };
        let change = Change::plan(declared.clone(), options).await?;
        let is_asked_for = |step: &Step| *step == Step::RestartConsole || *step == Step::AddVolume { volume: new.name.clone() };
        if let Some(other) = change.difference.other_change(is_asked_for, None) {
            let what = format!("the topology has another change that is not applied: {other}");
            return Err(Error::invalid(what, "run `farshore plan` and `farshore apply` first, or take that change back"));
        }
        change.difference.check_supervised()?;
        Box::pin(declared.for_volume(Some(&new.name))?.check_name_in_buckets(&new.name)).await?;
        self.write_topology(&declared.topology.text, "is changed")?;
        change.make().await?;
        declared.for_volume(Some(&new.name))?.volume_record().await
    }

    /// Refuses a name of JuiceFS before the volume is declared. A bucket that does not answer is asked again when it is marked.
    async fn check_name_in_buckets(&self, volume: &str) -> Result<(), Error> {
        for region in self.topology.regions() {
            let Ok(shards) = storage::open_juicefs(&self.dir, &self.topology, region).await else { continue };
            if let Ok(Some(refusal)) = storage::taken_by_juicefs(&shards, region, volume).await {
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// The directory in which the console keeps a volume's history and events; `None` means the first volume.
    #[doc(hidden)]
    pub fn console_directory(&self, volume: Option<&str>) -> Result<PathBuf, Error> {
        let name = &self.volume(volume)?.name;
        Ok(if *name == self.volume(None)?.name { self.dir.console() } else { self.dir.console().join("volumes").join(name) })
    }

    /// One deployment for each volume that has been created, as by [`Deployment::for_volume`]. With a region, only those that use it.
    #[doc(hidden)]
    pub fn created_volumes(&self, region: Option<&str>) -> Result<Vec<Deployment>, Error> {
        let record = Record::load(&self.dir)?.filter(|_| self.topology.volumes().len() > 1);
        let is_created = |volume: &str, primary: &str| {
            record.as_ref().is_none_or(|record| record.ids(volume).is_some() && !record.is_new_in(volume, primary))
        };
        let volumes = self.topology.volumes().iter().filter(|volume| region.is_none_or(|region| volume.uses(region)));
        volumes
            .filter(|it| is_created(&it.name, &it.initial_primary))
            .map(|it| self.for_volume(Some(&it.name))?.for_zone(ZoneId::FIRST))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;

    #[test]
    fn a_volume_comes_and_goes_and_the_file_is_as_it_was() {
        let plain = Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap();
        let unplaced = NewVolume { name: "more".into(), ..NewVolume::default() };
        assert!(with_volume(&plain, &unplaced).unwrap_err().fix.contains("--primary"));
        let new = NewVolume { primary: Some("eu-west".into()), mirrors: vec!["us-east".into()], ..unplaced };
        let two = with_volume(&plain, &new).unwrap();
        assert_eq!(two.volume("more").unwrap().mirrors[0].region, "us-east");
        assert_eq!(with_volume(&two, &new).unwrap().text, two.text);
        assert!(with_volume(&two, &NewVolume { primary: Some("us-east".into()), ..new }).is_err());
        assert_eq!(edited(&two, "more", None).unwrap().text, DEFAULT_TOPOLOGY);
    }
}
