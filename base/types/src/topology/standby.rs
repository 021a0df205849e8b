//! A region's standby nodes, which are declared beside its voters so that one can take a voter's place (decision 0122).

use super::error::{TopologyError, TopologyErrorKind as Kind};
use super::section::{Keys, Section, echo, error_at};
use super::{NodeInRegion, NodeSpec, RegionSpec, Topology, parse};
use toml::Value;

/// Most standby nodes of one region. The leader sends its whole log to each hot one.
pub const STANDBY_MAX: usize = 4;
const STANDBY: Keys = Keys { known: &["name", "kind", "listen", "advertise", "metrics"] };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandbyKind {
    /// The node runs, and follows its cluster's log without a vote.
    Hot,
    /// The node is only declared. It does not run, and has no state.
    Cold,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbySpec {
    pub kind: StandbyKind,
    pub node: NodeSpec,
}

impl RegionSpec {
    /// The standby nodes that run.
    pub fn hot_standby(&self) -> impl Iterator<Item = &NodeSpec> {
        self.standby.iter().filter(|standby| standby.kind == StandbyKind::Hot).map(|standby| &standby.node)
    }

    /// The nodes that are to be members of the cluster: the voters, and then the hot standby nodes.
    pub fn members(&self) -> impl Iterator<Item = &NodeSpec> {
        self.nodes.iter().chain(self.hot_standby())
    }

    /// The voters, and then all standby nodes.
    pub fn declared_nodes(&self) -> impl Iterator<Item = &NodeSpec> {
        self.nodes.iter().chain(self.standby.iter().map(|standby| &standby.node))
    }

    /// `None` if the region has no standby node of this name.
    pub fn standby_kind(&self, name: &str) -> Option<StandbyKind> {
        self.standby.iter().find(|standby| standby.node.name == name).map(|standby| standby.kind)
    }

    /// Each declared node with its key, such as `region.us-east.standby[0]`.
    pub(super) fn keyed_nodes<'a>(&'a self, set: Option<&'a str>) -> impl Iterator<Item = (String, &'a NodeSpec)> {
        let key = move |list: &str, at: usize| match set {
            Some(set) => format!("region.{}.sets.{set}.{list}[{at}]", self.name),
            None => format!("region.{}.{list}[{at}]", self.name),
        };
        let voters = self.nodes.iter().enumerate().map(move |(at, node)| (key("nodes", at), node));
        voters.chain(self.standby.iter().enumerate().map(move |(at, standby)| (key("standby", at), &standby.node)))
    }
}

impl Topology {
    /// The nodes that run: the voters and the hot standby nodes of all regions.
    pub fn members(&self) -> impl Iterator<Item = NodeInRegion<'_>> {
        self.running_sets().flat_map(|region| region.members().map(move |node| NodeInRegion { region, node }))
    }

    /// The voters and all standby nodes of all regions.
    pub fn declared_nodes(&self) -> impl Iterator<Item = NodeInRegion<'_>> {
        self.regions
            .iter()
            .flat_map(|region| self.sets_of(region))
            .flat_map(|(_, region)| region.declared_nodes().map(move |node| NodeInRegion { region, node }))
    }
}

/// Parses the key `standby` of a region that has these voters.
pub(super) fn specs(region: &Section, voters: &[NodeSpec]) -> Result<Vec<StandbySpec>, TopologyError> {
    let items = region.array("standby")?.unwrap_or_default();
    if voters.is_empty() && !items.is_empty() {
        return Err(region.error(Kind::BadValue, "standby", "is for a region with nodes", "remove it, or add `nodes`"));
    }
    if items.len() > STANDBY_MAX {
        let (rule, mend) = (format!("has {} nodes", items.len()), format!("use at most {STANDBY_MAX}"));
        return Err(region.error(Kind::BadValue, "standby", rule, mend));
    }
    items.iter().enumerate().map(|(at, item)| spec(region, at, item)).collect()
}

fn spec(region: &Section, at: usize, item: &Value) -> Result<StandbySpec, TopologyError> {
    let key = format!("{}[{at}]", region.key("standby"));
    let Some(table) = item.as_table() else {
        let rule = format!("is a {}", item.type_str());
        return Err(error_at(region.origin, Kind::WrongType, key, rule, "write { name = ..., kind = \"hot\", listen = ... }"));
    };
    let section = Section::open(region.origin, key, table, &STANDBY)?;
    let kind = match section.required_text("kind")? {
        "hot" => StandbyKind::Hot,
        "cold" => StandbyKind::Cold,
        other => {
            let mend = "write \"hot\" for a node that follows its cluster, or \"cold\" for one that does not run yet";
            return Err(section.error(Kind::BadValue, "kind", format!("is neither hot nor cold{}", echo(other)), mend));
        }
    };
    Ok(StandbySpec { kind, node: parse::node_of(&section)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "nodes = [{ name = \"a\", listen = \"127.0.0.1:1\" }]\n";

    fn text() -> String {
        let standby = "standby = [{ name = \"h\", kind = \"hot\", listen = \"127.0.0.1:2\" }, \
                       { name = \"c\", kind = \"cold\", listen = \"127.0.0.1:3\" }]\n";
        let rest = "bucket = { url = \"file:///b\" }\n[volume.v]\ninitial_primary = \"r\"\n";
        format!("format = 1\nname = \"w\"\n[region.r]\n{NODES}{standby}{rest}")
    }

    fn names<'a>(nodes: impl Iterator<Item = NodeInRegion<'a>>) -> String {
        nodes.map(|member| member.node.name.as_str()).collect()
    }

    #[test]
    fn a_standby_node_is_no_voter_and_only_a_hot_one_is_a_member() {
        let topology = Topology::parse(&text(), "t").unwrap();
        assert_eq!([names(topology.nodes()), names(topology.members()), names(topology.declared_nodes())], ["a", "ah", "ahc"]);
        let region = topology.node("c").unwrap().region;
        assert_eq!(
            ["a", "h", "c"].map(|name| region.standby_kind(name)),
            [None, Some(StandbyKind::Hot), Some(StandbyKind::Cold)]
        );
    }

    #[test]
    fn each_mistake_in_a_standby_node_is_named_by_its_key() {
        for (right, wrong, key) in [
            ("\"hot\"", "\"warm\"", "region.r.standby[0].kind"),
            ("kind = \"cold\", ", "", "region.r.standby[1].kind"),
            ("name = \"c\"", "name = \"a\"", "region.r.standby[1].name"),
            ("127.0.0.1:3", "127.0.0.1:1", "region.r.standby[1].listen"),
            ("127.0.0.1:3", "10.0.0.1:3", "region.r.nodes[0].listen"),
            (NODES, "", "region.r.standby"),
        ] {
            assert_eq!(Topology::parse(&text().replace(right, wrong), "t").unwrap_err().key, key);
        }
    }
}
