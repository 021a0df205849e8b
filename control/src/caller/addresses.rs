//! The addresses of nodes, as a topology declares them and as a cluster reports them.

use farshore_types::topology::{RegionSpec, Topology};

/// A node that a cluster lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub address: String,
}

/// Addresses at which others reach a region's voters, in the order of the topology.
pub fn addresses(region: &RegionSpec) -> Vec<String> {
    region.nodes.iter().map(|node| node.address()).collect()
}

/// Addresses at which a region's leader is looked for. A hot standby node leads if its cluster was recovered from it.
pub fn member_addresses(region: &RegionSpec) -> Vec<String> {
    region.members().map(|node| node.address()).collect()
}

/// The [`member_addresses`] of all regions.
pub fn all_addresses(topology: &Topology) -> Vec<String> {
    topology.clusters().flat_map(member_addresses).collect()
}
