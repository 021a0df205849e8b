//! Decides which nodes move, join and leave a running cluster, so that it has the declared voters and hot standby nodes. Pure.
//!
//! Nodes join before others leave, so that the cluster never has fewer copies of its log than before. A cold standby node needs no step.

use super::steps::Step;
use crate::error::Error;
use farshore_types::topology::{NodeSpec, RegionSpec, Topology};

fn has<'a>(mut nodes: impl Iterator<Item = &'a NodeSpec>, node: &NodeSpec) -> bool {
    nodes.any(|other| other.name == node.name)
}

/// The steps for each set of nodes that runs in a region.
pub(super) fn steps_of_sets(running: &Topology, declared: &Topology, region: &RegionSpec) -> Result<Vec<Step>, Error> {
    let (now, mut steps) = (running.region(&region.name).map(|now| running.running_sets_of(now)).unwrap_or_default(), vec![]);
    for (name, set) in declared.running_sets_of(region) {
        steps.extend(node_steps(now.iter().find(|(other, _)| *other == name).map(|(_, set)| *set), set)?);
    }
    Ok(steps)
}

fn node_steps(running: Option<&RegionSpec>, declared: &RegionSpec) -> Result<Vec<Step>, Error> {
    // An `apply` that was interrupted has made this cluster.
    let Some(now) = running.filter(|region| !region.nodes.is_empty()) else { return Ok(vec![]) };
    check(now, declared)?;
    let region = || declared.name.clone();
    let voters = declared.nodes.iter().filter(|node| !has(now.nodes.iter(), node));
    let standby = declared.hot_standby().filter(|node| !has(now.members(), node));
    let gone = now.members().filter(|node| !has(declared.members(), node));
    let has_moved =
        |old: &NodeSpec, new: &NodeSpec| old.name == new.name && (old.listen, old.address()) != (new.listen, new.address());
    let moved = declared.members().filter(|node| now.members().any(|old| has_moved(old, node)));
    let mut steps =
        Vec::from_iter(moved.map(|node| Step::MoveNode { region: region(), node: node.name.clone(), to: node.address() }));
    steps.extend(voters.map(|node| Step::AddNode { region: region(), node: node.name.clone() }));
    steps.extend(standby.map(|node| Step::AddStandby { region: region(), node: node.name.clone() }));
    steps.extend(gone.map(|node| Step::RemoveNode { region: region(), node: node.name.clone() }));
    Ok(steps)
}

fn check(now: &RegionSpec, declared: &RegionSpec) -> Result<(), Error> {
    let name = &declared.name;
    if let Some(voter) = declared.hot_standby().find(|node| has(now.nodes.iter(), node)) {
        let what = format!("node {} of {name} votes, and cannot become a hot standby node", voter.name);
        return Err(Error::invalid(
            what,
            "give the standby node another name and address: it then joins with an empty directory",
        ));
    }
    if !declared.nodes.iter().any(|node| has(now.members(), node)) {
        let fix = "replace them in two steps, so that those that stay can tell the new ones what they know";
        return Err(Error::invalid(format!("no node of {name} stays"), fix));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::topology::Topology;

    /// A region whose nodes are named by one letter each.
    fn region(voters: &str, hot: &str, cold: &str) -> RegionSpec {
        let list = |names: &str, kind: &str| -> Vec<String> {
            let node = |name: char| format!("{{ name = \"{name}\", {kind} listen = \"127.0.0.1:{}\" }}", u32::from(name));
            names.chars().map(node).collect()
        };
        let nodes = list(voters, "").join(", ");
        let standby = [list(hot, "kind = \"hot\","), list(cold, "kind = \"cold\",")].concat().join(", ");
        let rest = "bucket = { url = \"file:///b\" }\n[volume.v]\ninitial_primary = \"r\"\n";
        let text = format!("format = 1\nname = \"w\"\n[region.r]\nnodes = [{nodes}]\nstandby = [{standby}]\n{rest}");
        Topology::parse(&text, "t").unwrap().regions()[0].clone()
    }

    #[test]
    fn standby_nodes_come_go_and_are_promoted_but_no_voter_is_demoted() {
        let now = region("abc", "h", "k");
        let steps = |declared: RegionSpec| {
            let steps = node_steps(Some(&now), &declared).unwrap();
            steps.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(steps(region("abc", "h", "lm")), "");
        assert_eq!(steps(region("abc", "k", "h")), "add the hot standby node k to r; remove node h from r");
        assert_eq!(steps(region("abh", "", "k")), "add node h to r; remove node c from r");
        assert_eq!(steps(region("abk", "h", "")), "add node k to r; remove node c from r");
        assert!(node_steps(Some(&now), &region("abh", "c", "")).unwrap_err().what.contains("c of r votes"));
    }
}
