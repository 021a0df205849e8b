//! One volume's part of a topology that has several.
//!
//! Code that works on one volume is given [`Topology::only`], in which that volume is the only one and each region takes part in it.

use super::{RegionSpec, Topology, VolumeSpec};

/// Most volumes of one deployment. Each costs every node of its regions a log, a store and their threads.
pub const VOLUMES_MAX: usize = 256;

impl VolumeSpec {
    /// Whether the region is the volume's initial primary, a mirror or a target.
    pub fn uses(&self, region: &str) -> bool {
        self.initial_primary == region
            || self.mirrors.iter().any(|mirror| mirror.region == region)
            || self.targets.iter().any(|target| target.region == region)
    }
}

impl Topology {
    /// The same topology without the other volumes, and without the regions that only they use. Clusters keep their numbers, and the text
    /// stays that of the whole file. `None` for a volume that is not declared.
    pub fn only(&self, volume: &str) -> Option<Topology> {
        let spec = self.volume(volume)?;
        let mut only = self.clone();
        if self.volumes.len() > 1 {
            let narrowed = |region: &RegionSpec| RegionSpec {
                workers_from: region.workers_from.iter().filter(|from| spec.uses(from)).cloned().collect(),
                ..region.clone()
            };
            only.regions = self.regions.iter().filter(|region| spec.uses(&region.name)).map(narrowed).collect();
            only.volumes = vec![spec.clone()];
            only.packing.retain(|(name, _)| name == volume);
            only.zones.retain(|(name, _)| name == volume);
        }
        Some(only)
    }

    /// The volumes in which a region takes part, in the order of the file.
    pub fn volumes_in<'a>(&'a self, region: &'a str) -> impl Iterator<Item = &'a VolumeSpec> {
        self.volumes.iter().filter(move |volume| volume.uses(region))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterId;

    const TEXT: &str = include_str!("../../../../topology.toml");
    const DATA_REGION: &str = include_str!("data-region.toml");
    const MORE: &str = "\n[volume.more]\ninitial_primary = \"eu-west\"\n";

    fn refused_key(text: &str) -> String {
        Topology::parse(text, "t").unwrap_err().key
    }

    #[test]
    fn a_volume_has_only_its_own_regions_and_their_numbers_stay() {
        let topology = Topology::parse(&format!("{TEXT}{MORE}delete_protection = true\n"), "t").unwrap();
        let more = topology.only("more").unwrap();
        let regions: Vec<_> = more.regions().iter().map(|region| (region.name.as_str(), region.cluster)).collect();
        assert_eq!(regions, [("eu-west", Some(ClusterId(1)))]);
        assert!(more.volumes().len() == 1 && more.volumes()[0].delete_protection);
        assert!(!topology.only("demo").unwrap().volumes()[0].delete_protection);
        assert_eq!(["us-east", "eu-west"].map(|region| topology.volumes_in(region).count()), [1, 2]);
        assert_eq!(topology.only("other"), None);
    }

    #[test]
    fn what_a_volume_names_must_be_among_its_own_regions() {
        let backup = "backup = { every = \"1h\", keep = \"1d\", to = [\"us-east\"] }\n";
        assert_eq!(refused_key(&format!("{TEXT}{MORE}{backup}")), "volume.more.backup.to");
        let witness = "fencing = \"witness\"\nwitness = { url = \"file:///third\" }\n";
        assert_eq!(refused_key(&format!("{TEXT}{MORE}{witness}")), "volume.more.witness");
        let far = "\n[region.far]\nbucket = { url = \"file:///far\" }\nworkers_from = [\"us-east\"]\n";
        assert_eq!(refused_key(&format!("{TEXT}{far}{MORE}targets = {{ far = {{}} }}\n")), "volume.more.targets.far");
        Topology::parse(&format!("{TEXT}{DATA_REGION}{MORE}"), "t").unwrap();
    }

    #[test]
    fn law_27_the_number_of_volumes_is_bounded() {
        let with = |count: usize| (1..count).fold(TEXT.to_owned(), |text, at| text + &MORE.replace("more", &format!("v{at}")));
        assert_eq!(Topology::parse(&with(VOLUMES_MAX), "t").unwrap().volumes().len(), VOLUMES_MAX);
        assert_eq!(refused_key(&with(VOLUMES_MAX + 1)), "volume");
    }
}
