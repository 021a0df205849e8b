//! Further sets of nodes in a region. Each runs the zones that it lists, of all volumes, and the region's own nodes run the rest.
//!
//! A set is shown as a [`RegionSpec`] that has only the set's nodes. So code that works on one Raft group need not know of sets.

use super::section::{Keys, Section};
use super::{NodeSpec, RegionSpec, Topology, TopologyError, TopologyErrorKind as Kind, VOLUMES_MAX, parse, remote, standby};
use crate::zone::ZoneId;

const SET: Keys = Keys { known: &["zones", "nodes", "standby"] };

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeSet {
    /// `None` for the region's own nodes, which come first and list no zones.
    name: Option<String>,
    zones: Vec<ZoneId>,
    pub region: RegionSpec,
}

/// A set with its name, which is `None` for the region's own nodes.
type Named<'a> = (Option<&'a str>, &'a RegionSpec);

impl NodeSet {
    fn own(region: &RegionSpec) -> NodeSet {
        NodeSet { name: None, zones: vec![], region: region.clone() }
    }

    fn named(&self) -> Named<'_> {
        (self.name.as_deref(), &self.region)
    }
}

#[doc(hidden)]
impl Topology {
    fn listed<'a>(&'a self, region: &'a RegionSpec) -> impl Iterator<Item = &'a NodeSet> {
        self.sets.iter().filter(|set| set.region.name == region.name)
    }

    /// A region's own nodes, and then its further sets.
    pub fn sets_of<'a>(&'a self, region: &'a RegionSpec) -> Vec<Named<'a>> {
        let listed: Vec<_> = self.listed(region).map(NodeSet::named).collect();
        if listed.is_empty() { vec![(None, region)] } else { listed }
    }

    /// The same without the sets that do not run, because no volume has one of their zones.
    pub fn running_sets_of<'a>(&'a self, region: &'a RegionSpec) -> Vec<Named<'a>> {
        let exists = |zone: &ZoneId| self.volumes_in(&region.name).any(|volume| zone.0 < self.zones(&volume.name));
        let further = self.listed(region).filter(|set| set.zones.iter().any(exists)).map(NodeSet::named);
        [self.set_of_zone(region, ZoneId::FIRST)].into_iter().chain(further).collect()
    }

    pub(super) fn running_sets(&self) -> impl Iterator<Item = &RegionSpec> {
        self.regions.iter().flat_map(|region| self.running_sets_of(region)).map(|(_, set)| set)
    }

    /// The set that runs a zone in a region.
    pub fn set_of_zone<'a>(&'a self, region: &'a RegionSpec, zone: ZoneId) -> Named<'a> {
        let set = self.listed(region).find(|set| set.zones.contains(&zone)).or_else(|| self.listed(region).next());
        set.map_or((None, region), NodeSet::named)
    }

    /// The name of the further set that has this node.
    pub fn set_of_node(&self, node: &str) -> Option<&str> {
        self.sets.iter().find(|set| set.region.declared_nodes().any(|it| it.name == node))?.name.as_deref()
    }

    /// The zones that each further set lists, after the names of its region and its own, in their order.
    pub fn placement(&self) -> Vec<(&str, &str, &[ZoneId])> {
        let sets = self.sets.iter().filter_map(|set| Some((set.region.name.as_str(), set.name.as_deref()?, &set.zones[..])));
        let mut sets: Vec<_> = sets.collect();
        sets.sort();
        sets
    }

    /// The same topology, in which each of [`Topology::regions`] has the nodes that run this zone.
    pub fn in_zone(&self, zone: ZoneId) -> Topology {
        let narrowed = |region: &RegionSpec| self.set_of_zone(region, zone).1.clone();
        Topology { regions: self.regions.iter().map(narrowed).collect(), ..self.clone() }
    }

    /// Tells a topology of [`Topology::of_volume`] the addresses of each further zone in a region, from zone 1 on.
    pub fn learn_zones(&mut self, region: &str, addresses: &[Vec<String>]) {
        let Some(own) = self.region(region).map(|it| self.set_of_zone(it, ZoneId::FIRST).1.clone()) else { return };
        self.sets.retain(|set| set.region.name != region);
        self.sets.push(NodeSet::own(&own));
        for (zone, addresses) in (1..=u16::MAX).map(ZoneId).zip(addresses).filter(|(_, addresses)| !addresses.is_empty()) {
            let region = RegionSpec { nodes: addresses.iter().cloned().map(remote::node_at).collect(), ..own.clone() };
            self.sets.push(NodeSet { name: Some(zone.to_string()), zones: vec![zone], region });
        }
    }

    /// Each node of all sets of a region, with its key.
    pub(super) fn keyed_nodes<'a>(&'a self, region: &'a RegionSpec) -> impl Iterator<Item = (String, &'a NodeSpec)> {
        self.sets_of(region).into_iter().flat_map(|(name, set)| set.keyed_nodes(name))
    }
}

pub(super) fn parse(top: &Section) -> Result<Vec<NodeSet>, TopologyError> {
    let (regions, mut all) = (top.named("region")?.expect("the regions are checked"), Vec::new());
    for region in regions.names() {
        let section = regions.section(region, &parse::REGION)?.expect("the name came from the table");
        let Some(named) = section.named("sets")? else { continue };
        let own = parse::region(&regions, region)?;
        if own.nodes.is_empty() {
            return Err(section.error(Kind::BadValue, "sets", "is for a region with nodes", "remove it, or add `nodes`"));
        }
        let mut sets = vec![NodeSet::own(&own)];
        for name in named.names() {
            let set = named.section(name, &SET)?.expect("the name came from the table");
            let nodes = Some(parse::nodes(&set)?).filter(|nodes| !nodes.is_empty()).ok_or_else(|| set.missing("nodes"))?;
            let region = RegionSpec { standby: standby::specs(&set, &nodes)?, nodes, ..own.clone() };
            sets.push(NodeSet { name: Some(name.to_owned()), zones: zones(&set, &sets)?, region });
        }
        all.extend(sets);
    }
    Ok(all)
}

fn zones(set: &Section, earlier: &[NodeSet]) -> Result<Vec<ZoneId>, TopologyError> {
    let mut zones = Vec::new();
    for item in set.array("zones")?.filter(|items| !items.is_empty()).ok_or_else(|| set.missing("zones"))? {
        let number = item.as_integer().and_then(|number| u16::try_from(number).ok());
        let Some(zone) = number.filter(|number| (1..VOLUMES_MAX).contains(&usize::from(*number))).map(ZoneId) else {
            let rule = format!("must have numbers from 1 to {}", VOLUMES_MAX - 1);
            return Err(set.error(Kind::BadValue, "zones", rule, "write for example [2, 3]; the region's own nodes run zone 0"));
        };
        if earlier.iter().flat_map(|other| &other.zones).chain(&zones).any(|taken| *taken == zone) {
            let rule = format!("has zone {zone}, which the region lists already");
            return Err(set.error(Kind::Duplicate, "zones", rule, "list each zone once"));
        }
        zones.push(zone);
    }
    zones.sort();
    Ok(zones)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three zones, and a set of one node for each list of zones with its port.
    fn with_sets(sets: &[(&str, u16)]) -> Result<Topology, TopologyError> {
        let mut text = include_str!("../../../../topology.toml").replace("[volume.demo]", "[volume.demo]\nzones = 3\n");
        for (at, (zones, port)) in sets.iter().enumerate() {
            text += &format!("\n[region.us-east.sets.s{at}]\nzones = [{zones}]\n");
            text += &format!("nodes = [{{ name = \"n{at}\", listen = \"127.0.0.1:{port}\" }}]\n");
        }
        Topology::parse(&text, "test")
    }

    #[test]
    fn each_zone_runs_on_one_set_and_a_set_without_a_zone_does_not_run() {
        let topology = with_sets(&[("1, 4", 9001), ("3", 9002)]).unwrap();
        assert_eq!(topology.groups_of("use-a"), ["demo", "demo@2"]);
        assert_eq!(topology.groups_of("n0"), ["demo@1"]);
        assert!(topology.groups_of("n1").is_empty());
        assert_eq!((topology.members().count(), topology.declared_nodes().count()), (7, 8));
        let of_zone = topology.in_zone(ZoneId(1));
        assert_eq!(of_zone.regions()[0].nodes[0].name, "n0");
        assert_eq!(of_zone.regions()[0].cluster, topology.regions()[0].cluster);
        assert_eq!(of_zone.regions()[1], topology.regions()[1]);
        assert_eq!(of_zone.in_zone(ZoneId::FIRST), topology);
    }

    #[test]
    fn zones_and_ports_are_given_once() {
        for zones in ["0", "1", "2, 2", "256", "\"2\"", ""] {
            assert_eq!(with_sets(&[("1", 9001), (zones, 9002)]).unwrap_err().key, "region.us-east.sets.s1.zones");
        }
        assert_eq!(with_sets(&[("1", 9001), ("2", 9001)]).unwrap_err().key, "region.us-east.sets.s1.nodes[0].listen");
    }
}
