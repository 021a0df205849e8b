//! Gives an invited node its place in a topology. Pure.

use super::calls::NewBucket;
use crate::Error;
use crate::deployment::edit::Edit;
use farshore_types::BucketUrl;
use farshore_types::topology::{NodeSpec, Topology, nearest};
use toml_edit::InlineTable;

/// The topology with this node. A region that gets its first node mirrors every volume. It can be repeated.
pub(crate) fn with_node(before: &Topology, node: &NodeSpec, region: &str, bucket: Option<&NewBucket>) -> Result<Topology, Error> {
    let known = before.region(region);
    if let Some((known, new)) = known.zip(bucket)
        && !BucketUrl::parse(&new.url).is_ok_and(|url| url.has_location_of(&known.bucket.declared))
    {
        return Err(Error::invalid(
            format!("{region} has the bucket {} already", known.bucket.declared),
            "invite the node without --bucket",
        ));
    }
    if let Some(member) = before.node(&node.name) {
        if member.region.name == region && member.node.address() == node.address() {
            return Ok(before.clone());
        }
        let what =
            format!("the deployment has a node {} already, in {} at {}", node.name, member.region.name, member.node.address());
        return Err(Error::invalid(what, "invite the new host under another name"));
    }
    check_address(before, node)?;
    let mut edit = Edit::of(before, &before.volumes()[0].name, region);
    match (known, bucket) {
        (Some(_), _) => {}
        (None, Some(NewBucket { url, credentials, .. })) => {
            let mut table = InlineTable::from_iter([("url", url)]);
            table.extend(credentials.clone().map(|source| ("credentials", InlineTable::from_iter([source]))));
            edit.set_bucket(table);
        }
        (None, None) => {
            let near = nearest(region, before.regions().iter().map(|region| region.name.as_str()));
            let near = near.map(|near| format!("did you mean {near:?}? Else ")).unwrap_or_default();
            return Err(Error::invalid(format!("{region} is a new region"), format!("{near}name its bucket with --bucket URL")));
        }
    }
    edit.add_node(node);
    edit.finish()
}

/// The check of the topology refuses the same, but names a key of a text that is never written.
fn check_address(before: &Topology, node: &NodeSpec) -> Result<(), Error> {
    let (host, port) = (node.host(), node.listen.port());
    if let Some(other) = before.nodes().find(|other| other.node.host().is_empty() != host.is_empty()) {
        let what =
            format!("--listen: {} is at {}, and either all nodes are on loopback or none", other.node.name, other.node.address());
        return Err(Error::invalid(what, "name an address of the same kind"));
    }
    let host_of = |process: &str| before.node(process).map(|member| member.node.host()).unwrap_or_default();
    match before.listeners().iter().find(|other| other.address.port() == port && host_of(&other.process) == host) {
        Some(other) => {
            let what = format!("--listen: {} has the port {port} on this machine already, at {}", other.process, other.address);
            Err(Error::invalid(what, "name another port, as HOST:PORT"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "format = 1\nname = \"w\"\n[region.r]\nnodes = [{ name = \"n1\", listen = \"10.0.0.1:1\" }] # ours\n\
                         bucket = { url = \"file:///r\" }\nworker = true\n[volume.v]\ninitial_primary = \"r\"\n[volume.more]\ninitial_primary = \"r\"\n";

    fn node(number: u8) -> NodeSpec {
        NodeSpec { name: format!("n{number}"), listen: ([10, 0, 0, number], 1).into(), advertise: None, metrics: None }
    }

    #[test]
    fn the_voters_stay_odd_in_number_and_a_node_that_is_left_over_stands_by() {
        let (mut topology, mut sizes) = (Topology::parse(FIRST, "t").unwrap(), vec![]);
        for number in 2..=9 {
            topology = with_node(&topology, &node(number), "r", None).unwrap();
            assert_eq!(with_node(&topology, &node(number), "r", None).unwrap(), topology);
            sizes.push((topology.regions()[0].nodes.len(), topology.regions()[0].hot_standby().count()));
        }
        assert_eq!(sizes, [(1, 1), (3, 0), (3, 1), (5, 0), (5, 1), (7, 0), (7, 1), (7, 2)]);
        assert!(topology.text.contains("# ours"));
        assert!(with_node(&topology, &NodeSpec { name: "n2".into(), ..node(20) }, "r", None).is_err());
    }

    #[test]
    fn a_new_region_needs_a_bucket_and_mirrors_all_volumes() {
        let first = Topology::parse(FIRST, "t").unwrap();
        assert!(with_node(&first, &node(2), "far", None).unwrap_err().fix.contains("--bucket"));
        let bucket = NewBucket { url: "s3://far".into(), credentials: Some(("file".into(), "far.keys".into())), keys: None };
        assert!(with_node(&first, &node(2), "r", Some(&bucket)).is_err());
        let two = with_node(&first, &node(2), "far", Some(&bucket)).unwrap();
        assert!(two.volumes_in("far").count() == 2 && two.has_worker("far"));
        assert_eq!(with_node(&two, &node(3), "far", Some(&bucket)).unwrap().region("far").unwrap().standby.len(), 1);
    }

    #[test]
    fn an_address_that_does_not_fit_is_refused_by_its_flag() {
        let first = Topology::parse(&FIRST.replace("10.0.0.1", "127.0.0.1"), "t").unwrap();
        let at = |listen: &str| with_node(&first, &NodeSpec { listen: listen.parse().unwrap(), ..node(2) }, "r", None);
        assert!(at("127.0.0.2:1").unwrap_err().what.starts_with("--listen: n1 has the port 1"));
        assert!(at("10.0.0.2:2").unwrap_err().what.starts_with("--listen: n1 is at 127.0.0.1:1"));
        at("127.0.0.2:2").unwrap();
    }
}
