//! Reconciles the running deployment with the declared topology, step by step. The operation can be interrupted and repeated at any
//! point, because it computes the remaining steps from what runs.

pub(crate) mod several;
pub(crate) mod shared_regions;

use crate::backup::moving::{move_backup, withdraw_ended, withdraw_moments};
use crate::deployment::dir::DirectoryLock;
use crate::deployment::record::Record;
use crate::deployment::running::Running;
use crate::deployment::steps::{Step, is_at, relied_on};
use crate::deployment::{bootstrap, filling, hosts, secrets};
use crate::doctor::Preflight;
use crate::members::{change, restart};
use crate::observe::addresses;
use crate::plan::Preview;
use crate::progress::{Task, Unit};
use crate::supervisor::Process;
use crate::{Deployment, Error, io_error};
use farshore_macros::boxed;
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::{BucketIdentity, RegionChange, RegionId, RegionRecord, Uuid};
use farshore_wire::admin::AdminCall;
use rand::Rng;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// How long a mirror that is to leave may be without a leader; an election takes much less.
const RETIRE_WITHIN: Duration = Duration::from_secs(20);
/// How long a step may usually wait for copies.
const COPIES_WITHIN: Duration = Duration::from_secs(3600);

/// The options of [`Deployment::apply`].
#[derive(Clone, Debug, Default)]
pub struct ApplyOptions {
    /// The regions whose buckets have lost their content, and are to begin anew at the same URL.
    pub lost: Vec<String>,
    /// The mirrors whose nodes will never run again, so that they are removed without being asked.
    pub destroyed: Vec<String>,
    /// Return only when each region that was added, or got another bucket, has a copy of all data.
    pub wait: bool,
    pub preflight: Preflight,
}

/// The outcome of a change. Its text leaves out the steps, because each was reported when it was done.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Applied {
    /// The name of the volume, if the operation has created it and its clusters.
    #[serde(rename = "founded", skip_serializing_if = "Option::is_none")]
    pub bootstrapped: Option<String>,
    pub done: Vec<Step>,
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.bootstrapped {
            Some(volume) => {
                writeln!(f, "the clusters and the volume {volume} are bootstrapped")?;
                writeln!(f, "next: farshore token create {volume} --read-write --out FILE")
            }
            None if self.done.is_empty() => writeln!(f, "the deployment is as declared"),
            None => Ok(()),
        }
    }
}

impl Deployment {
    /// Carries out the steps of [`Deployment::plan`]. If the nodes run on their own hosts and have no volume yet, it bootstraps them.
    #[boxed]
    pub async fn apply(&self, options: &ApplyOptions) -> Result<Applied, Error> {
        let mut deployment = self.clone();
        if hosts::adopt(&mut deployment).await? {
            if several::is_needed(&deployment)? {
                let _lock = deployment.dir.lock_for_change()?;
                let change = Box::pin(several::Several::compare(&deployment, &options.lost)).await?;
                Box::pin(change.check(options)).await?;
                return Box::pin(change.make(options)).await;
            }
            return Change::plan(deployment, options.clone()).await?.make().await;
        }
        options.preflight.run(&deployment, &deployment.regions(None)?, &[]).await?;
        hosts::bootstrap(&deployment).await?;
        Ok(Applied { bootstrapped: Some(deployment.volume(None)?.name.clone()), done: vec![] })
    }
}

/// Whether a step starts or stops a process, if the deployment runs on one machine.
fn needs_supervisor(step: &Step, running: &Topology, declared: &Topology) -> bool {
    match step {
        Step::AddRegion { region } | Step::ReplaceBucket { region, .. } | Step::RemoveRegion { region } => {
            [running, declared].iter().any(|topology| topology.region(region).is_some_and(|it| it.bucket.embedded.is_some()))
        }
        Step::AddMirror { .. }
        | Step::AddCluster { .. }
        | Step::RemoveCluster { .. }
        | Step::AddNode { .. }
        | Step::AddStandby { .. }
        | Step::RestartNodes { .. }
        | Step::RestartConsole => true,
        Step::SetCompression { .. } | Step::SetTrashDays { .. } | Step::AddVolume { .. } => false,
        Step::SetBucketOptions { .. } | Step::SetWorkers { .. } | Step::RemoveNode { .. } | Step::MoveBackup { .. } => false,
    }
}

/// Refuses if a process that would be new on this machine cannot have its address.
fn check_new_addresses(declared: &Deployment, running: &Topology) -> Result<(), Error> {
    let Some(supervisor) = &declared.supervisor else { return Ok(()) };
    if hosts::has_hosts(declared)? {
        return Ok(());
    }
    let known = running.listeners();
    let names = declared.topology.listeners().into_iter().map(|listener| listener.process);
    let new: Vec<String> = names.filter(|name| known.iter().all(|listener| listener.process != *name)).collect();
    supervisor.check_addresses(&declared.dir, &declared.topology, &new)
}

/// The change from what runs to what is declared, in a deployment that has one volume.
pub(crate) struct Change {
    deployment: Deployment,
    running: Running,
    pub steps: Vec<Step>,
    options: ApplyOptions,
    /// The lock on changes, held from planning until the steps are done.
    lock: Option<DirectoryLock>,
}

/// Refuses `--destroyed` for a region whose nodes are still declared. `volumes` has each volume as it is declared and as it runs.
fn check_destroyed(declared: &Topology, volumes: &[(&Deployment, &Running)], options: &ApplyOptions) -> Result<(), Error> {
    // The witness must be dropped before a lost cluster can be removed, so the restart that drops the witness skips that cluster.
    let drops_witness =
        volumes.iter().any(|(part, running)| running.topology.witness().is_some() && part.topology.witness().is_none());
    let may_stay = |name: &String| drops_witness && volumes.iter().all(|(_, running)| running.primary != *name);
    let Some(stays) = declared.clusters().find(|it| options.destroyed.contains(&it.name) && !may_stay(&it.name)) else {
        return Ok(());
    };
    let what = format!("--destroyed: the topology still declares nodes in {}", stays.name);
    Err(Error::invalid(what, "remove them from the file first"))
}

/// Refuses to remove a region while a bucket that must hold its blocks does not work. The floors do not reflect that a bucket was emptied,
/// so its identity is checked (law 12).
async fn check_relied_buckets(deployment: &Deployment, running: &Running, steps: &[Step]) -> Result<(), Error> {
    for region in relied_on(steps, &running.primary) {
        let wait = deployment.context.wait(format!("the bucket of {region}"), deployment.context.patience(Duration::MAX));
        let why = match wait.attempt(running.has_present_bucket(&deployment.dir, &running.topology, region)).await? {
            Ok(true) => continue,
            Ok(false) => "it has lost its identity".to_owned(),
            Err(error) => error.what,
        };
        let what = format!("a region is removed only while the bucket of {region} works: {why}");
        return Err(Error::refused(what, "fix or replace that bucket first, as runbooks/bucket-replaced.md says"));
    }
    Ok(())
}

impl Change {
    /// Finds the steps, and checks all that they depend on. Changes nothing.
    #[boxed]
    pub async fn plan(deployment: Deployment, options: ApplyOptions) -> Result<Change, Error> {
        let lock = deployment.dir.exists().then(|| deployment.dir.lock_for_change()).transpose()?;
        let running = Running::load(&deployment).await?;
        running.check_not_frozen().await?;
        let mut steps = running.steps(&deployment, &options.lost)?;
        if deployment.supervisor.as_ref().is_some_and(|supervisor| supervisor.is_called_by_console(&deployment.dir)) {
            steps.retain(|step| *step != Step::RestartConsole);
        }
        check_destroyed(&deployment.topology, &[(&deployment, &running)], &options)?;
        check_relied_buckets(&deployment, &running, &steps).await?;
        let fresh: Vec<&str> = steps.iter().filter(|step| step.copies_everything()).filter_map(Step::region).collect();
        options.preflight.run(&deployment, &deployment.regions(None)?, &fresh).await?;
        check_new_addresses(&deployment, &running.topology)?;
        Ok(Change { deployment, running, steps, options, lock })
    }

    /// The steps with their costs.
    pub async fn preview(&self) -> Result<Preview, Error> {
        let volume = self.running.status().await?.volume;
        Ok(Preview::new(&self.steps, &self.deployment.topology, volume.as_ref()))
    }

    /// Refuses if a step starts or stops a process of this machine, and the caller has no supervisor.
    pub fn check_supervised(&self) -> Result<(), Error> {
        let step = self.steps.iter().find(|step| needs_supervisor(step, &self.running.topology, &self.deployment.topology));
        match step.filter(|_| !self.running.record.has_hosts()) {
            Some(step) => self.deployment.supervisor_to(&format!("take the step \"{step}\"")).map(drop),
            None => Ok(()),
        }
    }

    /// Carries out the steps.
    #[boxed]
    pub async fn make(mut self) -> Result<Applied, Error> {
        self.check_supervised()?;
        let context = self.deployment.context.clone();
        let steps = std::mem::take(&mut self.steps);
        self.begin(&steps)?;
        self.tidy(&steps).await?;
        for (done, step) in steps.iter().enumerate() {
            let task = context.task(step.to_string(), Unit::Nothing, None);
            self.execute(step, &task).await?;
            self.tidy(&steps[done + 1..]).await?;
            drop(task);
            context.next_step();
            context.done(&format!("done: {step}"));
        }
        withdraw_ended(&self.deployment, &self.running.topology).await;
        if self.running.record.has_hosts() {
            hosts::publish(&self.deployment).await?;
        }
        self.running.record.end_change();
        self.running.record.save(&self.deployment.dir)?;
        self.deployment.run_declared_workers().await?;
        self.lock = None;
        let changed: Vec<&str> = steps.iter().filter(|step| step.copies_everything()).filter_map(Step::region).collect();
        if self.options.wait {
            for region in filling::wait(&self.deployment, &mut self.running, &changed, COPIES_WITHIN).await? {
                context.done(&format!("{region} has a copy of all data"));
            }
            // Another command may have changed the deployment meanwhile, and then tidies up itself.
            if let Ok(_lock) = self.deployment.dir.lock_for_change()
                && Record::load(&self.deployment.dir)?.as_ref() == Some(&self.running.record)
            {
                self.tidy(&[]).await?;
            }
        } else {
            for region in changed {
                context.done(&format!("{region} gets a copy of all data now: `farshore replication status` shows how far it is"));
            }
            for region in self.running.volume.regions.iter().filter(|region| !region.former.is_empty()) {
                let (name, fix) = (&region.name, "`farshore apply --wait` ends when no region needs it");
                context.note(&format!("keep the former bucket of {name}, which may have the only copies of blocks; {fix}"));
            }
        }
        Ok(Applied { bootstrapped: None, done: steps })
    }

    /// Records the declared topology, which new processes read. Draws the ids of new buckets before anything is started.
    fn begin(&mut self, steps: &[Step]) -> Result<(), Error> {
        let Deployment { topology, dir, .. } = &self.deployment;
        let _lock = dir.lock()?;
        let replaced = steps.iter().filter(|step| matches!(step, Step::ReplaceBucket { .. })).filter_map(Step::region);
        let volume = &self.running.volume;
        // A region that comes back must not get the id of the bucket that it had.
        let removed = volume.regions.iter().filter(|region| !region.is_there());
        let replaced = replaced.filter_map(|name| volume.region(name)).chain(removed);
        let replaced: Vec<(&str, Uuid)> = replaced.map(|region| (region.name.as_str(), region.bucket)).collect();
        self.running.record.begin_change(topology, &replaced, || Uuid(rand::rng().random()));
        self.running.record.save(dir)?;
        for region in topology.regions().iter().filter(|region| region.bucket.embedded.is_some()) {
            secrets::ensure(dir, &region.name)?;
        }
        Ok(())
    }

    async fn execute(&mut self, step: &Step, task: &Task) -> Result<(), Error> {
        match step {
            Step::AddRegion { region } => self.add_region(region).await,
            Step::AddMirror { region } => {
                self.add_region(region).await?;
                self.add_cluster(region).await
            }
            Step::AddCluster { region } => self.add_cluster(region).await,
            Step::RemoveCluster { region } => self.remove_cluster(region).await,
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
            Step::RemoveNode { node, .. } => change::remove(&self.deployment, node).await.map(drop),
            Step::RestartNodes { .. } => {
                let runs = |region: &String| self.running.record.is_founded(region) && !self.options.destroyed.contains(region);
                let members: Vec<_> = self.deployment.topology.members().filter(|member| runs(&member.region.name)).collect();
                if self.running.record.has_hosts() {
                    return hosts::check_restarted(&self.deployment, &members).await;
                }
                for member in members {
                    task.set_message(&member.node.name);
                    restart::restart(&self.deployment, member).await?;
                }
                Ok(())
            }
            Step::AddVolume { volume } => Box::pin(several::add_volume(&self.deployment, volume)).await,
            Step::RestartConsole => self.restart_console().await,
            Step::RemoveRegion { region } => self.remove_region(region, task).await,
        }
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
        self.add_region_with(name, addresses(self.region(name))).await
    }

    /// Without `nodes` the region has only its bucket at first.
    async fn add_region_with(&mut self, name: &str, nodes: Vec<String>) -> Result<(), Error> {
        let region = self.region(name).clone();
        self.deployment.start_bucket(&region).await?;
        let identity = self.identity(name, 0)?;
        self.mark(&region, &identity).await?;
        let workers_from = region.workers_from.iter().filter_map(|name| self.id_of(name).ok()).collect();
        let (name, address) = (region.name.clone(), region.bucket.url.to_string());
        self.change_region(RegionChange::Add { name, nodes, bucket: identity.bucket, address, workers_from }).await
    }

    /// The volume gives the new cluster its number, with which its nodes start. Then the mirror begins with a snapshot or the log.
    async fn add_cluster(&mut self, name: &str) -> Result<(), Error> {
        self.change_region(RegionChange::AddCluster { region: self.id_of(name)?, nodes: addresses(self.region(name)) }).await?;
        let cluster = self.running.volume.region(name).and_then(|region| region.cluster);
        let cluster = cluster.ok_or_else(|| Error::failed(format!("somebody has removed {name} meanwhile"), ""))?;
        self.running.record.set_cluster(name, cluster);
        self.running.record.save(&self.deployment.dir)?;
        self.running.record.number(&mut self.deployment.topology);
        let region = self.region(name).clone();
        self.deployment.start_region(&region).await?;
        if !self.running.record.is_marked(&region) {
            self.mark(&region, &bootstrap::identity_of(&self.running.volume, name)).await?;
        }
        let Running { record, volume, .. } = &mut self.running;
        bootstrap::initialize(&self.deployment, &region, record.is_founded(name)).await?;
        bootstrap::follow(&self.deployment, name, volume).await?;
        bootstrap::ready(&self.deployment, &region).await?;
        self.deployment.add_standby_nodes(&[&region]).await?;
        record.found(&[&region]);
        record.save(&self.deployment.dir)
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
            wait.retry(|| self.running.client.call_leader(&nodes, &call)).await.map_err(|error| {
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
        let (address, present) = (region.bucket.url.to_string(), bootstrap::identity_of(&self.running.volume, name));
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
        filling::remove_region(&self.deployment, &self.running, name, task, COPIES_WITHIN).await?;
        self.running.refresh().await
    }

    /// Ends the processes on this machine that the volume no longer needs: nodes of retired clusters, and servers of embedded buckets
    /// from which nothing is read any more. A retired node's directory is put aside, so that a new node can have its name.
    /// `left` are the steps that are still to come.
    async fn tidy(&mut self, left: &[Step]) -> Result<(), Error> {
        // No step of this change has left such a process. What an earlier change has left waits for a caller with a supervisor.
        if self.deployment.supervisor.is_none() && !self.running.record.has_hosts() {
            return Ok(());
        }
        let (dir, Running { record, volume, topology, .. }) = (&self.deployment.dir, &mut self.running);
        for (region, cluster) in record.clusters().into_iter().filter(|(_, cluster)| volume.is_retired(*cluster)) {
            // Only an earlier topology has the nodes of a mirror that was half added.
            let known = [vec![topology.clone()], record.topologies(dir)].concat();
            let spec = known.iter().flat_map(|topology| topology.clusters()).find(|spec| spec.name == region);
            let nodes: Vec<_> = spec.map(|spec| spec.members().collect()).unwrap_or_default();
            for node in nodes {
                self.deployment.stop_process(&Process::Node(node.name.clone())).await?;
                let (used, aside) = (dir.node(&node.name), dir.node(&format!("{}.retired-{cluster}", node.name)));
                if used.exists() {
                    std::fs::rename(&used, aside).map_err(|error| io_error("rename", &used, &error))?;
                }
            }
            record.forget_cluster(&region);
            record.save(dir)?;
        }
        for RegionRecord { name, .. } in &volume.regions {
            let is_unused = match (self.deployment.topology.region(name), volume.region(name)) {
                (Some(declared), Some(recorded)) => {
                    let is_replaced = declared.bucket.embedded.is_none() && recorded.address == declared.bucket.url.to_string();
                    is_replaced && recorded.former.is_empty()
                }
                (declared, recorded) => declared.is_none() && recorded.is_none(),
            };
            if is_unused && !left.contains(&Step::MoveBackup { region: name.clone() }) {
                self.deployment.stop_process(&Process::Bucket(name.clone())).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;

    #[test]
    fn a_step_about_a_bucket_needs_a_supervisor_only_if_the_bucket_is_embedded() {
        let topology = Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap();
        let needs = |step| needs_supervisor(&step, &topology, &topology);
        assert!(needs(Step::RemoveRegion { region: "eu-west".into() }) && needs(Step::RestartConsole));
        assert!(!needs(Step::RemoveRegion { region: "in-a-cloud".into() }));
        assert!(!needs(Step::SetWorkers { region: "eu-west".into(), from: vec![] }));
    }

    #[test]
    fn the_json_names_the_volume_only_after_a_bootstrap() {
        let json = |bootstrapped| serde_json::to_string(&Applied { bootstrapped, done: vec![] }).unwrap();
        assert_eq!([json(None), json(Some("v".into()))], [r#"{"done":[]}"#, r#"{"founded":"v","done":[]}"#]);
    }
}
