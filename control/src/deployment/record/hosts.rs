//! The record on one host of several, which is derived from the volume's record.

use super::{EARLIER_MAX, Record, VolumeIds};
use farshore_types::topology::Topology;
use farshore_types::{ClusterId, RegionRecord, VolumeRecord};

impl Record {
    pub fn on_hosts(mut self) -> Record {
        self.hosts = true;
        self.checksum = self.sum();
        self
    }

    /// The record of a running volume to which this topology was applied last. `known` is this host's previous record.
    pub fn of_volume(applied: &Topology, volume: &VolumeRecord, known: Option<Record>) -> Record {
        let mut record = Record::draw(applied, || volume.uuid);
        let by_region =
            |value: fn(&RegionRecord) -> String| volume.present().map(move |region| (region.name.clone(), value(region)));
        let buckets = by_region(|region| region.bucket.to_string()).collect();
        record.volumes = [(volume.name.clone(), VolumeIds { uuid: volume.uuid.to_string(), buckets, new_in: vec![] })].into();
        record.marked = by_region(|region| region.address.clone()).collect();
        // A cluster that the volume has and the applied topology lacks comes from an interrupted `apply`.
        record.founded = applied.clusters().map(|region| region.name.clone()).collect();
        if let Some(known) = known {
            // An unfinished `destroy` needs the ids of its volume.
            record.volumes.extend(known.volumes.into_iter().filter(|(name, _)| applied.volume(name).is_none()));
            record.earlier = known.earlier;
            record.earlier.extend(Some(known.topology).filter(|text| *text != applied.text));
            record.earlier.drain(..record.earlier.len().saturating_sub(EARLIER_MAX));
        }
        record.take_clusters(volume);
        record.on_hosts()
    }

    /// Takes the numbers of the clusters from the volume.
    pub fn take_clusters(&mut self, volume: &VolumeRecord) {
        // Other volumes may have other regions.
        if self.volumes.len() == 1 {
            self.clusters.clear();
        }
        self.clusters.extend(volume.present().filter_map(|region| Some((region.name.clone(), region.cluster?.0))));
        self.checksum = self.sum();
    }

    pub fn has_hosts(&self) -> bool {
        self.hosts
    }

    /// Whether any cluster was created.
    pub fn was_founded(&self) -> bool {
        !self.founded.is_empty()
    }

    pub fn cluster_of(&self, region: &str) -> Option<ClusterId> {
        self.clusters.get(region).copied().map(ClusterId)
    }
}
