//! What the record says about each of several volumes.

use super::{Record, VolumeIds};
use farshore_types::topology::Topology;
use farshore_types::{Uuid, VolumeRecord};

impl Record {
    /// Draws the ids of the declared volumes that have none, and records that they are still to be bootstrapped.
    pub fn add_volumes(&mut self, topology: &Topology, mut draw: impl FnMut() -> Uuid) {
        for volume in topology.volumes() {
            if self.volumes.contains_key(&volume.name) {
                continue;
            }
            let names = || topology.regions().iter().map(|region| region.name.clone());
            let buckets = names().map(|region| (region, draw().to_string())).collect();
            let new_in = names().filter(|region| volume.uses(region)).collect();
            self.volumes.insert(volume.name.clone(), VolumeIds { uuid: draw().to_string(), buckets, new_in });
        }
        self.checksum = self.sum();
    }

    /// Whether the volume is still to be bootstrapped in a region, although other volumes may run there.
    pub fn is_new_in(&self, volume: &str, region: &str) -> bool {
        self.volumes.get(volume).is_some_and(|ids| ids.new_in.iter().any(|name| name == region))
    }

    /// Records that a running volume is about to get a cluster in a region.
    pub fn set_new_in(&mut self, volume: &str, region: &str) {
        if let Some(ids) = self.volumes.get_mut(volume).filter(|ids| ids.new_in.iter().all(|name| name != region)) {
            ids.new_in.push(region.to_owned());
        }
        self.checksum = self.sum();
    }

    /// Records that the volume runs in a region. Returns whether the record has changed.
    pub fn set_bootstrapped(&mut self, volume: &str, region: &str) -> bool {
        let was_new = self.is_new_in(volume, region);
        if let Some(ids) = self.volumes.get_mut(volume) {
            ids.new_in.retain(|name| name != region);
        }
        self.checksum = self.sum();
        was_new
    }

    /// Takes a running volume's ids, and the numbers of its clusters, on a host that did not draw them.
    pub fn take_volume(&mut self, volume: &VolumeRecord) {
        let buckets = volume.present().map(|region| (region.name.clone(), region.bucket.to_string())).collect();
        self.volumes.insert(volume.name.clone(), VolumeIds { uuid: volume.uuid.to_string(), buckets, new_in: vec![] });
        self.marked.extend(volume.present().map(|region| (region.name.clone(), region.address.clone())));
        self.clusters.extend(volume.present().filter_map(|region| Some((region.name.clone(), region.cluster?.0))));
        self.checksum = self.sum();
    }

    /// Takes a volume's ids from an earlier record, unless this one has them.
    pub fn keep_volume(&mut self, earlier: &Record, name: &str) {
        if let Some(ids) = earlier.volumes.get(name) {
            self.volumes.entry(name.to_owned()).or_insert_with(|| ids.clone());
        }
        self.checksum = self.sum();
    }

    /// Restores the id of one volume's present bucket, after a replacement has turned out to be unnecessary.
    pub fn keep_bucket_of(&mut self, volume: &str, region: &str, bucket: Uuid) {
        if let Some(id) = self.volumes.get_mut(volume).and_then(|ids| ids.buckets.get_mut(region)) {
            *id = bucket.to_string();
        }
        self.checksum = self.sum();
    }

    /// Records that nothing is left of a destroyed volume, so that its name is free.
    pub fn forget_volume(&mut self, volume: &str) {
        self.volumes.remove(volume);
        self.checksum = self.sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::record::Change;
    use crate::deployment::{DEFAULT_TOPOLOGY, Directory};

    #[test]
    fn a_further_volume_gets_its_ids_once_and_is_new_only_in_its_own_regions() {
        let mut record = Record::draw(&Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap(), || Uuid([1; 16]));
        let two = Topology::parse(&format!("{DEFAULT_TOPOLOGY}[volume.more]\ninitial_primary = \"eu-west\"\n"), "t").unwrap();
        record.declare(&two);
        record.add_volumes(&two, || Uuid([2; 16]));
        record.add_volumes(&two, || Uuid([3; 16]));
        let mut record = Record::from_json(&record.to_json()).unwrap();
        assert_eq!(["demo", "more"].map(|name| record.ids(name).unwrap().0), [Uuid([1; 16]), Uuid([2; 16])]);
        assert!(
            record.is_new_in("more", "eu-west") && !record.is_new_in("more", "us-east") && !record.is_new_in("demo", "eu-west")
        );
        assert!(record.set_bootstrapped("more", "eu-west") && !record.set_bootstrapped("more", "eu-west"));
        assert_eq!(record.change(&Directory::new("/w"), &two.only("more").unwrap()).unwrap(), Change::None);
    }
}
