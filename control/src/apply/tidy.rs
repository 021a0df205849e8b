//! Ends the processes on this machine that no volume needs any more.

use super::{Difference, recorded};
use crate::deployment::steps::Step;
use crate::supervisor::Process;
use crate::{Error, io_error};
use farshore_macros::boxed;
use farshore_types::{ClusterId, VolumeRecord};
use std::collections::BTreeSet;

impl Difference {
    /// Ends the nodes of clusters that have left, and the servers of embedded buckets from which nothing is read any more. A node's
    /// directory is put aside, so that a new node can have its name. `left` are the steps that are still to come.
    #[boxed]
    pub(super) async fn tidy(&self, left: &[Step]) -> Result<(), Error> {
        let (deployment, dir) = (&self.deployment, &self.deployment.dir);
        let mut record = recorded(deployment)?;
        // No step of this change has left such a process. What an earlier change has left waits for a caller with a supervisor.
        if deployment.supervisor.is_none() && !record.has_hosts() {
            return Ok(());
        }
        for (region, cluster) in record.clusters().into_iter().filter(|(region, cluster)| self.has_left(region, *cluster)) {
            // Only an earlier topology has the nodes of a mirror that was half added.
            let known = [vec![self.running.clone()], record.topologies(dir)].concat();
            let topology = known.iter().find(|topology| topology.clusters().any(|spec| spec.name == region));
            let declared = topology.into_iter().flat_map(|topology| topology.declared_nodes());
            let nodes: Vec<_> = declared.filter(|it| it.region.name == region).map(|it| it.node).collect();
            for node in nodes {
                deployment.stop_process(&Process::Node(node.name.clone())).await?;
                let (used, aside) = (dir.node(&node.name), dir.node(&format!("{}.retired-{cluster}", node.name)));
                if used.exists() {
                    std::fs::rename(&used, aside).map_err(|error| io_error("rename", &used, &error))?;
                }
            }
            record.forget_cluster(&region);
            record.save(dir)?;
        }
        let names = BTreeSet::from_iter(self.records().flat_map(|volume| &volume.regions).map(|region| &region.name));
        for name in names {
            if self.is_bucket_unused(name) && !left.contains(&Step::MoveBackup { region: name.clone() }) {
                deployment.stop_process(&Process::Bucket(name.clone())).await?;
            }
        }
        Ok(())
    }

    fn records(&self) -> impl Iterator<Item = &VolumeRecord> {
        self.volumes.iter().map(|running| &running.volume)
    }

    /// Nodes that are still declared may serve other volumes. Those of an only volume begin anew, because a retired cluster never follows again.
    fn has_left(&self, region: &str, cluster: ClusterId) -> bool {
        if self.is_alone {
            return self.first_volume().volume.is_retired(cluster);
        }
        let is_used = self.records().flat_map(VolumeRecord::present).any(|region| region.cluster == Some(cluster));
        !is_used && self.deployment.topology.clusters().all(|declared| declared.name != region)
    }

    fn is_bucket_unused(&self, region: &str) -> bool {
        let recorded = Vec::from_iter(self.records().filter_map(|volume| volume.region(region)));
        let Some(declared) = self.deployment.topology.region(region) else { return recorded.is_empty() };
        let url = declared.bucket.url.to_string();
        let is_replaced = !recorded.is_empty() && recorded.iter().all(|it| it.address == url && it.former.is_empty());
        is_replaced && declared.bucket.embedded.is_none()
    }
}
