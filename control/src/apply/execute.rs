//! Takes one step of a change.

use super::groups::{self, call_each, members_of};
use super::{ApplyOptions, COPIES_WITHIN};
use crate::backup::moving::{move_backup, withdraw_moments};
use crate::caller::addresses;
use crate::deployment::running::Running;
use crate::deployment::steps::{Step, is_at};
use crate::deployment::storage;
use crate::enrollment::restart::present_run;
use crate::members::{change, restart};
use crate::progress::Task;
use crate::setup::{bootstrap, filling, hosts};
use crate::supervisor::Process;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_types::{BucketIdentity, RegionChange, RegionId, RegionRecord};
use farshore_wire::admin::AdminCall;
use std::time::Duration;

/// How long a mirror that is to leave may be without a leader; an election takes much less.
const RETIRE_WITHIN: Duration = Duration::from_secs(20);

pub(super) struct Executor<'a> {
    /// The part of the declared deployment that the step's volume uses, or the whole for a step that the volumes share.
    pub deployment: Deployment,
    pub running: &'a mut Running,
    pub options: &'a ApplyOptions,
    /// Whether no other volume shares the nodes.
    pub is_alone: bool,
}

impl Executor<'_> {
    #[boxed]
    pub async fn execute(&mut self, step: &Step, task: &Task) -> Result<(), Error> {
        match step {
            Step::AddRegion { region } => self.add_region(region).await,
            Step::AddMirror { region } => {
                self.add_region(region).await?;
                self.add_cluster(region).await
            }
            Step::AddCluster { region } => self.add_cluster(region).await,
            Step::RemoveCluster { region } => {
                self.remove_cluster(region).await?;
                self.remove_group(region).await
            }
            Step::SetBucketOptions { region, to } => {
                self.change_region(RegionChange::Address { region: self.id_of(region)?, address: to.clone() }).await
            }
            Step::ReplaceBucket { region, .. } => self.replace_bucket(region).await,
            Step::SetWorkers { region, from } => {
                let region = self.id_of(region)?;
                let from = from.iter().map(|name| self.id_of(name)).collect::<Result<_, _>>()?;
                self.change_region(RegionChange::Workers { region, from }).await
            }
            Step::SetCompression { compression } => {
                let compression =
                    farshore_types::Compression::named(compression).expect("the step has the name of a compression");
                self.running.call(&AdminCall::Compression { compression }).await.map(drop)
            }
            Step::SetTrashDays { days } => self.running.call(&AdminCall::TrashDays { days: *days }).await.map(drop),
            Step::MoveBackup { region } => Ok(move_backup(&self.deployment, &self.running.topology, region).await?),
            Step::AddNode { node, .. } | Step::AddStandby { node, .. } => change::add(&self.deployment, node).await.map(drop),
            Step::MoveNode { node, .. } => self.move_node(node).await,
            Step::RemoveNode { node, .. } => change::remove_if_member(&self.deployment, node).await.map(drop),
            Step::RestartNodes { .. } => {
                let runs = |region: &String| self.running.record.is_founded(region) && !self.options.destroyed.contains(region);
                let members: Vec<_> = self.deployment.topology.members().filter(|member| runs(&member.region.name)).collect();
                if self.deployment.dir.is_enrolled() {
                    // A node that is down reads the settings when it starts, and must not keep a lost host from being replaced.
                    let outdated = hosts::outdated(&self.deployment, &members).await?;
                    let (running, down): (Vec<_>, Vec<_>) = outdated.into_iter().partition(|(_, error)| error.is_none());
                    for (member, _) in down {
                        let name = &member.node.name;
                        self.deployment.context.note(&format!("{name} does not answer, and takes the settings when it starts"));
                    }
                    let running = Vec::from_iter(running.into_iter().map(|(member, _)| member));
                    crate::enrollment::exclusion::check_alone(&self.deployment, None).await?;
                    for member in &running {
                        task.set_message(&member.node.name);
                        restart::restart(&self.deployment, *member).await?;
                    }
                    return hosts::check_restarted(&self.deployment, &running).await;
                }
                if self.running.record.has_hosts() {
                    return hosts::check_restarted(&self.deployment, &members).await;
                }
                for member in members {
                    task.set_message(&member.node.name);
                    restart::restart(&self.deployment, member).await?;
                }
                Ok(())
            }
            Step::AddVolume { volume } => groups::add_volume(&self.deployment, volume).await,
            Step::RestartConsole => self.restart_console().await,
            Step::RemoveRegion { region } => self.remove_region(region, task).await,
        }
    }

    /// Other clusters learn of a move from the nodes that stay. If there are none, they must restart, and read it in the topology.
    async fn move_node(&self, name: &str) -> Result<(), Error> {
        change::add(&self.deployment, name).await?;
        let moved = self.deployment.node(name)?.region;
        let others = self.deployment.topology.members().filter(|other| moved.nodes.len() == 1 && other.region.name != moved.name);
        for other in Vec::from_iter(others) {
            if self.deployment.dir.is_enrolled() && present_run(&self.deployment, other.node).await.is_ok() {
                restart::restart(&self.deployment, other).await?;
            } else {
                self.deployment.context.note(&format!("{} finds {name} when it starts with this topology", other.node.name));
            }
        }
        Ok(())
    }

    /// Restarts the console, if it runs.
    async fn restart_console(&self) -> Result<(), Error> {
        let (supervisor, dir) = (self.deployment.supervisor_to("restart the console")?, &self.deployment.dir);
        if supervisor.runs(dir, &Process::Console) {
            supervisor.stop(dir, &Process::Console).await?;
            supervisor.start(&self.deployment, &[Process::Console]).await?;
        }
        Ok(())
    }

    fn region(&self, name: &str) -> &RegionSpec {
        self.deployment.topology.region(name).expect("the step is about a declared region")
    }

    fn id_of(&self, name: &str) -> Result<RegionId, Error> {
        let region = self.running.volume.region(name).map(|region| region.id);
        region.ok_or_else(|| Error::failed(format!("the volume has no region {name} yet"), "repeat the command"))
    }

    async fn change_region(&mut self, change: RegionChange) -> Result<(), Error> {
        self.running.call(&AdminCall::Region { change }).await?;
        self.running.refresh().await
    }

    /// The identity of the bucket that a region gets, with the uuid that was drawn for it.
    fn identity(&self, region: &str, incarnation: u32) -> Result<BucketIdentity, Error> {
        let name = &self.running.volume.name;
        let ids = self.running.record.ids(name).and_then(|(_, buckets)| buckets.get(region).copied());
        let bucket = ids.ok_or_else(|| Error::failed(format!("world.json has no id for the bucket of {region}"), ""))?;
        Ok(BucketIdentity { volume: self.running.volume.uuid, region: region.to_owned(), incarnation, bucket })
    }

    async fn mark(&mut self, region: &RegionSpec, identity: &BucketIdentity) -> Result<(), Error> {
        bootstrap::mark_bucket(&self.deployment, region, &self.running.volume.name, identity).await?;
        self.running.record.set_marked(region);
        self.running.record.save(&self.deployment.dir)
    }

    async fn add_region(&mut self, name: &str) -> Result<(), Error> {
        let region = self.region(name).clone();
        self.deployment.start_bucket(&region).await?;
        let identity = self.identity(name, 0)?;
        self.mark(&region, &identity).await?;
        let workers_from = region.workers_from.iter().filter_map(|name| self.id_of(name).ok()).collect();
        // With nodes, the volume would choose the cluster's number.
        let nodes = if self.is_alone { addresses(&region) } else { vec![] };
        let (name, address) = (region.name.clone(), region.bucket.url.to_string());
        self.change_region(RegionChange::Add { name, nodes, bucket: identity.bucket, address, workers_from }).await
    }

    /// Starts the region's cluster, or its group on nodes that serve other volumes. Then the mirror begins with a snapshot or the log.
    async fn add_cluster(&mut self, name: &str) -> Result<(), Error> {
        self.number_cluster(name).await?;
        let (region, is_founded) = (self.region(name).clone(), self.running.record.is_founded(name));
        if self.is_alone || !is_founded {
            self.deployment.start_region(&region).await?;
        } else {
            self.deployment.start_further_sets(&region).await?;
        }
        if !self.is_alone {
            call_each(&self.deployment, &members_of(&region), &AdminCall::GroupStart).await?;
        } else if !self.running.record.is_marked(&region) {
            self.mark(&region, &storage::identity_of(&self.running.volume, name)).await?;
        }
        let Running { record, volume, .. } = &mut *self.running;
        bootstrap::initialize(&self.deployment, &region, self.is_alone && is_founded).await?;
        crate::setup::zone_groups::form(&self.deployment, name, 1..self.deployment.topology.zones(&volume.name), false).await?;
        bootstrap::follow(&self.deployment, name, volume).await?;
        bootstrap::ready(&self.deployment, &region).await?;
        crate::setup::zone_groups::await_ready(&self.deployment, name, 1).await?;
        self.deployment.add_standby_nodes(&[&region]).await?;
        record.found(&[&region]);
        record.set_bootstrapped(&volume.name, name);
        record.save(&self.deployment.dir)
    }

    /// Adds the cluster to the volume's record. A cluster has one number in all volumes, with which its nodes start. So the deployment has
    /// chosen it, unless there is only one volume, which may be too old to be told.
    async fn number_cluster(&mut self, name: &str) -> Result<(), Error> {
        let (region, nodes) = (self.id_of(name)?, addresses(self.region(name)));
        if !self.is_alone {
            let cluster = self.region(name).cluster.expect("a region with nodes has a cluster");
            return self.change_region(RegionChange::AddNumberedCluster { region, nodes, cluster }).await;
        }
        self.change_region(RegionChange::AddCluster { region, nodes }).await?;
        let cluster = self.running.volume.region(name).and_then(|region| region.cluster);
        let cluster = cluster.ok_or_else(|| Error::failed(format!("somebody has removed {name} meanwhile"), ""))?;
        self.running.record.set_cluster(name, cluster);
        self.running.record.save(&self.deployment.dir)?;
        self.running.record.number(&mut self.deployment.topology);
        Ok(())
    }

    /// Removes the volume's group from the nodes of a region that stay for other volumes.
    async fn remove_group(&self, name: &str) -> Result<(), Error> {
        if self.is_alone || self.options.destroyed.iter().any(|destroyed| destroyed == name) {
            return Ok(());
        }
        let nodes = groups::holders(&self.running.topology, &self.running.record.declared(&self.deployment.dir)?, name);
        call_each(&self.deployment, &nodes, &AdminCall::GroupRemove { uuid: Some(self.running.volume.uuid) }).await
    }

    /// Takes a mirror off the roster after it has committed that it is out, or on the operator's word that it is destroyed (law 14).
    async fn remove_cluster(&mut self, name: &str) -> Result<(), Error> {
        let Some(RegionRecord { cluster: Some(cluster), nodes, .. }) = self.running.volume.region(name).cloned() else {
            return Ok(());
        };
        if !self.options.destroyed.iter().any(|destroyed| destroyed == name) {
            let nodes = self.running.topology.clusters().find(|region| region.name == name).map_or(nodes, addresses);
            let call = AdminCall::Retire { cluster: cluster.0 };
            let wait =
                self.deployment.context.wait(format!("the cluster of {name}"), self.deployment.context.limit(RETIRE_WITHIN));
            wait.retry(|| self.running.caller.client().call_leader(&nodes, &call)).await.map_err(|error| {
                let what = format!("{name} has not confirmed its removal, so deletions still wait for it: {error}");
                let fix = format!(
                    "repeat this when it answers; if its nodes will never run again: `farshore apply --destroyed {name}`"
                );
                Error::unavailable(what, fix)
            })?;
        }
        self.change_region(RegionChange::RetireCluster { cluster }).await
    }

    /// A bucket at another address is always a new incarnation, also if it has the present identity: it may be a copy that lacks the newest
    /// blocks (law 12).
    async fn replace_bucket(&mut self, name: &str) -> Result<(), Error> {
        let region = self.region(name).clone();
        if region.bucket.embedded.is_some() {
            self.deployment.stop_process(&Process::Bucket(name.to_owned())).await?;
        }
        self.deployment.start_bucket(&region).await?;
        let (address, present) = (region.bucket.url.to_string(), storage::identity_of(&self.running.volume, name));
        let is_in_place = self.running.volume.region(name).is_some_and(|record| is_at(record, &region.bucket.url));
        if is_in_place && self.running.has_present_bucket(&self.deployment.dir, &self.deployment.topology, name).await? {
            self.deployment.context.note(&format!(
                "{address} has the identity of the present bucket of {name}, so nothing is copied; `farshore heal` finds single losses"
            ));
            self.running.record.keep_bucket_of(&self.running.volume.name, name, present.bucket);
            self.mark(&region, &present).await?;
            return self.change_region(RegionChange::Address { region: self.id_of(name)?, address }).await;
        }
        let identity = self.identity(name, present.incarnation + 1)?;
        self.mark(&region, &identity).await?;
        // Nothing is believed of a new incarnation, also not what is left of a backup in it.
        withdraw_moments(&self.deployment, &region).await?;
        let region = name.to_owned();
        self.running.call(&AdminCall::ReplaceBucket { region, bucket: identity.bucket, address }).await?;
        self.running.refresh().await
    }

    async fn remove_region(&mut self, name: &str, task: &Task) -> Result<(), Error> {
        filling::remove_region(&self.deployment, self.running, name, task, COPIES_WITHIN).await?;
        self.running.refresh().await
    }
}
