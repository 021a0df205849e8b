//! Lets regions join and leave one of several volumes.
//!
//! A region's cluster has one number in all volumes, so the deployment chooses it and names it to the volume. A region's processes may
//! serve other volumes, so they end only when no volume is left there.

use super::{Change, check_relied_buckets};
use crate::deployment::bootstrap;
use crate::deployment::record::Record;
use crate::deployment::running::Running;
use crate::deployment::steps::Step;
use crate::supervisor::Process;
use crate::{Deployment, Error, io_error};
use farshore_types::topology::Topology;
use farshore_types::{ClusterId, RegionChange, VolumeRecord};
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

/// Refuses steps that would fail halfway, or remove a region while the bucket that must hold its blocks does not work (law 12).
pub(super) async fn check(part: &Deployment, running: &Running, steps: &[Step]) -> Result<(), Error> {
    let volume = &running.volume;
    for step in steps {
        let (Step::AddMirror { region } | Step::AddCluster { region }) = step else { continue };
        if running.record.cluster_of(region).is_some_and(|cluster| volume.is_retired(cluster)) {
            let what =
                format!("{region} has left {}, and cannot mirror it again while its nodes serve other volumes", volume.name);
            return Err(Error::refused(what, "declare another region, with nodes and a bucket of its own"));
        }
        if running.status().await?.volume.is_some_and(|view| view.machine < 2) {
            let what = format!("{} must be at version 2 to gain a mirror beside other volumes", volume.name);
            return Err(Error::refused(what, format!("run `farshore upgrade {}` first", volume.name)));
        }
    }
    check_relied_buckets(part, running, steps).await
}

/// The names and addresses of the members of a region's cluster.
pub(crate) fn members_of(topology: &Topology, region: &str) -> Vec<(String, String)> {
    topology.members().filter(|it| it.region.name == region).map(|it| (it.node.name.clone(), it.node.address())).collect()
}

/// Starts or removes the group of the only volume of `part` on these nodes.
pub(crate) async fn call_each(part: &Deployment, nodes: &[(String, String)], call: &AdminCall) -> Result<(), Error> {
    let (client, volume) = (part.admin(GROUP_DEADLINE)?, &part.volume(None)?.name);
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

impl Change {
    /// Takes a step of one of several volumes. The steps that are about a cluster differ from those of a deployment's only volume.
    pub(super) async fn execute_beside_others(&mut self, step: &Step, task: &crate::progress::Task) -> Result<(), Error> {
        match step {
            Step::AddMirror { region } => {
                self.add_region_with(region, vec![]).await?;
                self.join(region).await
            }
            Step::AddCluster { region } => self.join(region).await,
            Step::RemoveCluster { region } => {
                self.remove_cluster(region).await?;
                let declared = self.running.record.declared(&self.deployment.dir)?;
                let nodes = if self.options.destroyed.contains(region) { vec![] } else { members_of(&declared, region) };
                call_each(&self.deployment, &nodes, &AdminCall::GroupRemove { uuid: Some(self.running.volume.uuid) }).await
            }
            step => self.execute(step, task).await,
        }
    }

    /// Makes a region of the volume a mirror, on nodes that may serve other volumes already.
    async fn join(&mut self, name: &str) -> Result<(), Error> {
        let (region, volume) = (self.region(name).clone(), self.running.volume.name.clone());
        let cluster = region.cluster.expect("a region with nodes has a cluster");
        let nodes = crate::observe::addresses(&region);
        self.change_region(RegionChange::AddNumberedCluster { region: self.id_of(name)?, nodes, cluster }).await?;
        if !self.running.record.is_founded(name) {
            self.deployment.start_region(&region).await?;
        }
        call_each(&self.deployment, &members_of(&self.deployment.topology, name), &AdminCall::GroupStart).await?;
        bootstrap::initialize(&self.deployment, &region, false).await?;
        bootstrap::follow(&self.deployment, name, &self.running.volume).await?;
        bootstrap::ready(&self.deployment, &region).await?;
        self.deployment.add_standby_nodes(&[&region]).await?;
        self.running.record.found(&[&region]);
        self.running.record.set_bootstrapped(&volume, name);
        self.running.record.save(&self.deployment.dir)
    }
}

/// Ends the processes of regions that no volume uses any more. A node's directory is put aside, so that a new node can have its name.
pub(super) async fn tidy(deployment: &Deployment, running: &Topology, record: &mut Record) -> Result<(), Error> {
    let Deployment { topology, dir, .. } = deployment;
    for region in running.regions() {
        let declared = topology.region(&region.name);
        if let Some(cluster) = region.cluster.filter(|_| declared.is_none_or(|declared| declared.nodes.is_empty())) {
            for (node, _) in members_of(running, &region.name) {
                deployment.stop_process(&Process::Node(node.clone())).await?;
                let (used, aside) = (dir.node(&node), dir.node(&format!("{node}.retired-{cluster}")));
                if used.exists() {
                    std::fs::rename(&used, aside).map_err(|error| io_error("rename", &used, &error))?;
                }
            }
            record.forget_cluster(&region.name);
        }
        if declared.is_none() && region.bucket.embedded.is_some() {
            deployment.stop_process(&Process::Bucket(region.name.clone())).await?;
        }
    }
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
