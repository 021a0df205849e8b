//! The zones of a volume, each of which is a Raft group in every cluster of the volume (decision 0145).

use super::section::Section;
use super::{Topology, TopologyError, TopologyErrorKind as Kind, VOLUMES_MAX, parse};
use crate::zone::ZoneId;

impl Topology {
    /// The volume's key `zones`, which is 1 if it is absent.
    pub fn zones(&self, volume: &str) -> u16 {
        self.zones.iter().find(|(name, _)| name == volume).map_or(1, |(_, count)| *count)
    }

    /// The names of the Raft groups that a node runs, for all volumes of its region.
    #[doc(hidden)]
    pub fn groups_of(&self, node: &str) -> Vec<String> {
        let volumes = self.node(node).into_iter().flat_map(|own| self.volumes_in(&own.region.name));
        volumes
            .flat_map(|volume| self.zones_on(node, &volume.name).into_iter().map(|zone| zone.group_name(&volume.name)))
            .collect()
    }

    /// The zones of a volume that a node of one of its regions runs.
    #[doc(hidden)]
    pub fn zones_on(&self, node: &str, volume: &str) -> Vec<ZoneId> {
        let Some(own) = self.node(node) else { return Vec::new() };
        let set = self.set_of_node(node);
        (0..self.zones(volume)).map(ZoneId).filter(|zone| self.set_of_zone(own.region, *zone).0 == set).collect()
    }
}

/// The volumes that have several zones. A zone costs a node as much as a volume, so both share one limit.
pub(super) fn counts(top: &Section) -> Result<Vec<(String, u16)>, TopologyError> {
    let Some(volumes) = top.named("volume")? else { return Ok(Vec::new()) };
    let (mut counts, mut spare) = (Vec::new(), VOLUMES_MAX.saturating_sub(volumes.names().count()));
    for name in volumes.names() {
        let section = volumes.section(name, &parse::VOLUME)?.expect("the name came from the table");
        let Some(declared) = section.integer("zones")? else { continue };
        let Some(count) = u16::try_from(declared).ok().filter(|count| (1..=spare + 1).contains(&usize::from(*count))) else {
            let mend = format!("write 1 to {}: all volumes together have at most {VOLUMES_MAX} zones", spare + 1);
            return Err(section.error(Kind::BadValue, "zones", format!("is {declared}"), mend));
        };
        spare -= usize::from(count - 1);
        counts.extend((count > 1).then(|| (name.to_owned(), count)));
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_zones(demo: i64, other: i64) -> Result<Topology, TopologyError> {
        let text =
            include_str!("../../../../topology.toml").replace("[volume.demo]", &format!("[volume.demo]\nzones = {demo}\n"));
        Topology::parse(&format!("{text}\n[volume.other]\ninitial_primary = \"us-east\"\nzones = {other}\n"), "test")
    }

    #[test]
    fn a_node_runs_every_zone_of_its_volumes() {
        let topology = with_zones(2, 3).unwrap();
        assert_eq!(topology.groups_of("use-a"), ["demo", "demo@1", "other", "other@1", "other@2"]);
        assert_eq!(topology.groups_of("euw-a"), ["demo", "demo@1"]);
        assert_eq!(topology.only("other").unwrap().zones("other"), 3);
    }

    #[test]
    fn the_volumes_share_the_limit_on_zones() {
        assert!(with_zones(200, 56).is_ok());
        assert_eq!(with_zones(200, 57).unwrap_err().key, "volume.other.zones");
        for count in [-1, 0, 256, 65_538] {
            assert_eq!(with_zones(count, 1).unwrap_err().key, "volume.demo.zones");
        }
    }
}
