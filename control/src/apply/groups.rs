//! Starts and removes the Raft groups of one volume, on nodes that serve others too.

use super::recorded;
use crate::deployment::record::Record;
use crate::setup::bootstrap;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::{ClusterId, VolumeRecord};
use farshore_wire::admin::AdminCall;
use std::time::Duration;

/// How long a node may take to start or remove a group, and how long it may be silent.
const GROUP_DEADLINE: Duration = Duration::from_secs(30);
const SILENT_MAX: Duration = Duration::from_secs(60);

/// Gives each cluster that has no number one that no volume has used.
pub(super) fn number_new_clusters(record: &mut Record, declared: &Topology, volumes: &[&VolumeRecord]) {
    let regions = volumes.iter().flat_map(|volume| &volume.regions);
    let used = regions.flat_map(|region| region.cluster.iter().chain(&region.retired).copied());
    let mut next = used.chain(record.clusters().into_iter().map(|(_, cluster)| cluster)).map(|it| it.0 + 1).max().unwrap_or(0);
    for region in declared.clusters() {
        if record.cluster_of(&region.name).is_none() {
            record.set_cluster(&region.name, ClusterId(next));
            next += 1;
        }
    }
}

/// The names and addresses of the members of zone 0 in a region.
pub(super) fn members_of(region: &RegionSpec) -> Vec<(String, String)> {
    region.members().map(|node| (node.name.clone(), node.address())).collect()
}

/// The same for all nodes that a region has `now` and that may have groups of a volume which leaves it. A set may have served only that one.
pub(crate) fn holders(before: &Topology, now: &Topology, region: &str) -> Vec<(String, String)> {
    let is_idle = |name: &str| now.set_of_node(name).is_some() && now.groups_of(name).is_empty();
    let all = now.members().chain(before.members().filter(|it| is_idle(&it.node.name)));
    all.filter(|it| it.region.name == region).map(|it| (it.node.name.clone(), it.node.address())).collect()
}

/// Starts or removes the group of the only volume of `part` on these nodes.
pub(crate) async fn call_each(part: &Deployment, nodes: &[(String, String)], call: &AdminCall) -> Result<(), Error> {
    let (client, volume) = (part.admin(GROUP_DEADLINE)?, part.group_name()?);
    let verb = if *call == AdminCall::GroupStart { "start" } else { "remove" };
    for (node, address) in nodes {
        let wait = part.context.wait_for_answer(format!("{node} to {verb} the volume {volume}"), SILENT_MAX);
        wait.retry(|| client.call(address, call)).await.map_err(|error| {
            let fix = "see that it runs this release and has the new topology, then repeat the command".to_owned();
            Error { what: format!("{node} does not {verb} the volume {volume}: {error}"), fix, ..Error::from(error) }
        })?;
    }
    Ok(())
}

/// Starts a volume's group on the nodes of its regions, and bootstraps it. The other volumes go on meanwhile.
#[boxed]
pub(super) async fn add_volume(deployment: &Deployment, name: &str) -> Result<(), Error> {
    let part = deployment.for_volume(Some(name))?;
    let (regions, mut record) = (part.regions(None)?, recorded(&part)?);
    for region in &regions {
        if !record.is_founded(&region.name) {
            part.start_region(region).await?;
        } else {
            part.start_further_sets(region).await?;
        }
        call_each(&part, &members_of(region), &AdminCall::GroupStart).await?;
    }
    bootstrap::bootstrap(&part, &mut record, &regions).await?;
    record.found(&regions);
    record.save(&part.dir)?;
    part.add_standby_nodes(&regions).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;

    #[test]
    fn law_23_a_new_cluster_gets_no_number_that_any_volume_has_retired() {
        let declared = Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap();
        let mut record = Record::draw(&declared, Default::default);
        record.forget_cluster("eu-west");
        let (plain, mut older) = (VolumeRecord::sample("a", &["us-east"]), VolumeRecord::sample("b", &["us-east"]));
        older.regions[0].retired.push(ClusterId(3));
        number_new_clusters(&mut record, &declared, &[&plain, &older]);
        assert_eq!(["us-east", "eu-west"].map(|region| record.cluster_of(region)), [Some(ClusterId(0)), Some(ClusterId(4))]);
    }
}
