//! Starts and stops the processes of a deployment. On several hosts the operator does that, and these steps wait for it.

use crate::deployment::record::{Change, Record};
use crate::deployment::running::has_hosts;
use crate::setup::hosts;
use crate::supervisor::{Process, Supervisor};
use crate::{Deployment, Error};
use farshore_types::topology::{NodeInRegion, RegionSpec};

impl Deployment {
    /// Refuses if there is no supervisor. `purpose` completes "cannot".
    pub(crate) fn supervisor_to(&self, purpose: &str) -> Result<&dyn Supervisor, Error> {
        self.supervisor.as_deref().ok_or_else(|| {
            let what = format!("this program cannot {purpose}, because it does not manage the processes on this machine");
            Error::refused(what, format!("use the `farshore` command with --dir {}", self.dir.root().display()))
        })
    }

    /// Starts a node that the topology declares, unless it runs, and waits until it answers. The topology may have changed its nodes
    /// since the deployment was created.
    pub(crate) async fn start_node(&self, name: &str) -> Result<(), Error> {
        let supervisor = self.supervisor_to(&format!("start {name}"))?;
        let _lock = self.dir.lock()?;
        if let Some(mut record) = Record::load(&self.dir)?
            && record.change(&self.dir, &self.topology)? == Change::Nodes
        {
            record.declare(&self.topology);
            record.save(&self.dir)?;
        }
        supervisor.start(self, &[Process::Node(name.to_owned())]).await
    }

    /// Starts the processes of one region that do not run yet, and waits until they answer. On several hosts it only waits.
    pub(crate) async fn start_region(&self, region: &RegionSpec) -> Result<(), Error> {
        self.start_set(region).await?;
        self.start_further_sets(region).await
    }

    /// The same for those further sets of a region that the change under way gives their first zone.
    pub(crate) async fn start_further_sets(&self, region: &RegionSpec) -> Result<(), Error> {
        for (_, set) in self.topology.running_sets_of(region).into_iter().skip(1) {
            let record = crate::deployment::running::recorded(self)?;
            let has_run = record.running(&self.dir)?.members().any(|member| set.nodes.contains(member.node));
            if !has_run || !record.is_founded(&region.name) {
                self.start_set(set).await?;
            }
        }
        Ok(())
    }

    async fn start_set(&self, region: &RegionSpec) -> Result<(), Error> {
        if has_hosts(self)? {
            for node in &region.nodes {
                hosts::await_node(self, NodeInRegion { region, node }).await?;
            }
            return Ok(());
        }
        let bucket = region.bucket.embedded.is_some().then(|| Process::Bucket(region.name.clone()));
        let processes: Vec<Process> =
            bucket.into_iter().chain(region.nodes.iter().map(|node| Process::Node(node.name.clone()))).collect();
        if processes.is_empty() {
            return Ok(());
        }
        self.supervisor_to(&format!("start the processes of {}", region.name))?.start(self, &processes).await
    }

    /// Like [`Deployment::start_region`], but only for the server of an embedded bucket.
    pub(crate) async fn start_bucket(&self, region: &RegionSpec) -> Result<(), Error> {
        self.start_set(&RegionSpec { nodes: vec![], ..region.clone() }).await
    }

    /// Stops a process of this machine. On several hosts there need be no supervisor, and the operator stops it.
    pub(crate) async fn stop_process(&self, process: &Process) -> Result<(), Error> {
        if self.supervisor.is_none() && has_hosts(self)? {
            return Ok(());
        }
        self.supervisor_to(&format!("stop {}", process.name()))?.stop(&self.dir, process).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;
    use crate::{Directory, ErrorKind};
    use farshore_types::topology::Topology;

    #[tokio::test]
    async fn without_a_supervisor_no_node_is_restarted_or_started_and_the_record_stays() {
        let temp = tempfile::tempdir().unwrap();
        let dir = Directory::new(temp.path());
        Record::draw(&Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap(), Default::default).save(&dir).unwrap();
        let before = Record::load(&dir).unwrap();
        let renamed = Topology::parse(&DEFAULT_TOPOLOGY.replace("use-c", "use-d"), "t").unwrap();
        let deployment = Deployment::new(renamed, dir.clone(), None);
        for refused in [deployment.restart_nodes(None).await.unwrap_err(), deployment.start_node("use-d").await.unwrap_err()] {
            assert_eq!(refused.kind, ErrorKind::Refused);
            assert!(refused.what.contains("does not manage the processes") && refused.fix.contains("--dir"), "{refused}");
        }
        assert_eq!(Record::load(&dir).unwrap(), before);
    }

    #[tokio::test]
    async fn no_restart_begins_beside_another_change() {
        let temp = tempfile::tempdir().unwrap();
        let deployment = Deployment::new(Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap(), Directory::new(temp.path()), None);
        Record::draw(&deployment.topology, Default::default).save(&deployment.dir).unwrap();
        let _other = deployment.dir.lock_for_change().unwrap();
        assert!(deployment.restart_nodes(None).await.unwrap_err().what.contains("is at work"));
    }
}
