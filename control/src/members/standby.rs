//! Takes hot standby nodes into their clusters, and declares a standby node in a voter's place (decision 0122).
//!
//! A hot standby node is a learner that nothing promotes by itself. The topology stays the source of truth: a promotion first moves the
//! node from `standby` to `nodes`, and is from then on an ordinary replacement, which `node replace` or `apply` finishes.

use super::change;
use crate::deployment::edit::{find_node, rewritten, take_standby};
use crate::deployment::running::has_hosts;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::{NodeInRegion, RegionSpec, Topology};
use toml_edit::TableLike;

impl Deployment {
    /// Makes the hot standby nodes of these regions members of their clusters, which must exist. Does not wait until they have caught up.
    #[boxed]
    pub async fn add_standby_nodes(&self, regions: &[&RegionSpec]) -> Result<(), Error> {
        let sets = regions.iter().flat_map(|region| self.topology.running_sets_of(region));
        let names: Vec<String> = sets.flat_map(|(_, set)| set.hot_standby()).map(|node| node.name.clone()).collect();
        for name in &names {
            // The zones of a new set may still wait for an `apply`.
            if self.topology.set_of_node(name).is_none() || !self.groups_on(self.node(name)?).await?.is_empty() {
                change::add(self, name).await?;
            }
        }
        Ok(())
    }
}

/// Refuses unless the topology declares `old` as a voter of the standby node's region.
pub(super) fn check_place(standby: NodeInRegion<'_>, old: &str) -> Result<(), Error> {
    let voters: Vec<&str> = standby.region.nodes.iter().map(|node| node.name.as_str()).collect();
    if voters.contains(&old) {
        return Ok(());
    }
    let what = format!("{} is a standby node of {}, which declares no voter {old:?}", standby.node.name, standby.region.name);
    let fix = format!("name one of {}; to exchange standby nodes, edit the topology and run `farshore apply`", voters.join(", "));
    Err(Error::invalid(what, fix))
}

/// Writes the standby node into the topology's file in place of the voter `old`, and returns the deployment as it is declared then.
pub(super) fn declare_as_voter(deployment: &Deployment, standby: NodeInRegion<'_>, old: &str) -> Result<Deployment, Error> {
    let mut changed = deployment.clone();
    changed.topology = with_voter(&deployment.topology, standby, old)?;
    let then = if has_hosts(deployment)? && !deployment.dir.is_enrolled() { "; copy it to the other hosts" } else { "" };
    deployment.write_topology(&changed.topology.text, &format!("declares {} in place of {old} now{then}", standby.node.name))?;
    Ok(changed)
}

/// Takes a standby node out of the topology's file, and returns the deployment as it is declared then.
pub(super) fn undeclare(deployment: &Deployment, standby: NodeInRegion<'_>) -> Result<Deployment, Error> {
    let (mut changed, name) = (deployment.clone(), &standby.node.name);
    changed.topology = edited(&deployment.topology, standby, |table| take_standby(table, name).map(drop))?;
    deployment.write_topology(&changed.topology.text, &format!("no longer declares {name}"))?;
    Ok(changed)
}

/// The topology in which the standby node has moved to the place of `old`.
fn with_voter(before: &Topology, standby: NodeInRegion<'_>, old: &str) -> Result<Topology, Error> {
    edited(before, standby, |table| move_entry(table, &standby.node.name, old))
}

/// Changes the table of a standby node's region. The rest of the text stays.
fn edited(
    before: &Topology,
    standby: NodeInRegion<'_>,
    edit: impl FnOnce(&mut dyn TableLike) -> Option<()>,
) -> Result<Topology, Error> {
    let mut after = rewritten(before, |document| {
        let region = &mut document["region"][standby.region.name.as_str()];
        let table = match before.set_of_node(&standby.node.name) {
            Some(set) => region["sets"][set].as_table_like_mut(),
            None => region.as_table_like_mut(),
        };
        table.and_then(edit).ok_or_else(|| {
            let what = format!("cannot take {} out of `standby` in {}", standby.node.name, before.origin.display());
            Error::failed(what, "make the change with an editor, and repeat the command")
        })
    })?;
    after.number_clusters(|name| before.region(name).and_then(|region| region.cluster));
    Ok(after)
}

fn move_entry(region: &mut dyn TableLike, new: &str, old: &str) -> Option<()> {
    let entry = take_standby(region, new)?;
    let (nodes, at) = find_node(region, "nodes", old)?;
    nodes.replace(at, entry);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "format = 1\nname = \"w\"\n[volume.v]\ninitial_primary = \"r\"\n# The only region.\n[region.r]\n\
                        bucket = { url = \"file:///b\" }\n";
    const INLINE: &str = "nodes = [{ name = \"a\", listen = \"127.0.0.1:1\" }]\n\
                          standby = [{ name = \"h\", listen = \"127.0.0.1:2\", kind = \"hot\" }]\n";
    const TABLES: &str = "[[region.r.nodes]]\nname = \"a\"\nlisten = \"127.0.0.1:1\"\n\
                          [[region.r.standby]]\nname = \"c\"\nkind = \"cold\"\nlisten = \"127.0.0.1:3\"\n\
                          [[region.r.standby]]\nname = \"h\"\nkind = \"hot\"\nlisten = \"127.0.0.1:2\"\n";

    #[test]
    fn a_standby_node_moves_to_the_place_of_a_voter_however_the_lists_are_written() {
        for (lists, left) in [(INLINE, 0), (TABLES, 1)] {
            let before = Topology::parse(&[HEAD, lists].concat(), "t").unwrap();
            let standby = before.node("h").unwrap();
            let after = with_voter(&before, standby, "a").unwrap();
            assert_eq!(after.regions()[0].nodes, std::slice::from_ref(standby.node));
            assert_eq!(after.regions()[0].standby.len(), left);
            assert!(after.text.contains("# The only region.\n"), "{}", after.text);
        }
    }

    #[test]
    fn a_standby_node_takes_only_a_voter_s_place() {
        let topology = Topology::parse(&[HEAD, TABLES].concat(), "t").unwrap();
        let standby = topology.node("h").unwrap();
        check_place(standby, "a").unwrap();
        assert!(check_place(standby, "c").unwrap_err().fix.starts_with("name one of a;"));
    }
}
