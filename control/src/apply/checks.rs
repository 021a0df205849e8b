//! Refuses a change that would fail halfway or lose data, before its first step.

use super::{ApplyOptions, Difference, filled_by};
use crate::caller::CALL_DEADLINE;
use crate::deployment::running::Running;
use crate::deployment::running::has_hosts;
use crate::deployment::steps::{Step, relied_on};
use crate::members::change::check_no_clone;
use crate::setup::hosts;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::Topology;
use std::time::Duration;

impl Difference {
    /// Changes nothing.
    #[boxed]
    pub(super) async fn check(&self, options: &ApplyOptions) -> Result<(), Error> {
        let part = |running: &Running| self.deployment.for_volume(Some(&running.volume.name));
        let parts = self.volumes.iter().map(part).collect::<Result<Vec<_>, _>>()?;
        let volumes = Vec::from_iter(parts.iter().zip(&self.volumes));
        check_destroyed(&self.deployment.topology, &volumes, options)?;
        for (at, (part, running)) in volumes.into_iter().enumerate() {
            self.check_zones(part, running).await?;
            let steps = Vec::from_iter(self.steps_of(at).cloned());
            if !self.is_alone {
                if steps.is_empty() {
                    continue;
                }
                check_joins(running, &steps)?;
            }
            running.check_not_frozen().await?;
            check_relied_buckets(part, running, &steps).await?;
            options.preflight.run(part, &part.regions(None)?, &filled_by(&steps)).await?;
        }
        for step in self.steps() {
            if let Step::MoveNode { node, .. } = &step {
                self.check_move(node).await?;
            }
            let Step::AddVolume { volume } = &step else { continue };
            let part = self.deployment.for_volume(Some(volume))?;
            // A volume that is half made would keep every other change waiting, also the replacement of the node that it waits for.
            for member in part.topology.members().filter(|member| self.running.node(&member.node.name).is_some()) {
                let fix = format!("a new volume needs all its nodes: bring {} back, or replace it", member.node.name);
                // A node answers only for a volume that it has.
                let served = self.running.volumes_in(&member.region.name).next().map(|volume| volume.name.as_str());
                hosts::await_node(&self.deployment.for_volume(served)?, member).await.map_err(|error| Error { fix, ..error })?;
            }
            let fresh: Vec<&str> = part.topology.regions().iter().map(|region| region.name.as_str()).collect();
            options.preflight.run(&part, &part.regions(None)?, &fresh).await?;
        }
        check_new_addresses(&self.deployment, &self.running)
    }

    /// Makes the check of the move before any host gets the new topology.
    async fn check_move(&self, name: &str) -> Result<(), Error> {
        let (Some(old), new) = (self.running.node(name), self.deployment.node(name)?) else { return Ok(()) };
        let Some(group) = self.deployment.groups_on(new).await?.pop() else { return Ok(()) };
        check_no_clone(&group.admin(CALL_DEADLINE)?, name, [old.node.address(), new.node.address()]).await
    }

    async fn check_zones(&self, part: &Deployment, running: &Running) -> Result<(), Error> {
        let Some(change) = self.zones.iter().find(|change| change.volume == running.volume.name) else {
            return Ok(());
        };
        running.check_not_frozen().await?;
        change.check_nodes(part, running).await
    }

    /// Refuses if a step starts or stops a process of this machine, and the caller has no supervisor.
    pub fn check_supervised(&self) -> Result<(), Error> {
        let step = self.steps().into_iter().find(|step| needs_supervisor(step, &self.running, &self.deployment.topology));
        match step.filter(|_| !self.first_volume().record.has_hosts()) {
            Some(step) => self.deployment.supervisor_to(&format!("take the step \"{step}\"")).map(drop),
            None => Ok(()),
        }
    }
}

/// Refuses a cluster that cannot join one of several volumes.
fn check_joins(running: &Running, steps: &[Step]) -> Result<(), Error> {
    let volume = &running.volume;
    for step in steps {
        let (Step::AddMirror { region } | Step::AddCluster { region }) = step else { continue };
        if running.record.cluster_of(region).is_some_and(|cluster| volume.is_retired(cluster)) {
            let what =
                format!("{region} has left {}, and cannot mirror it again while its nodes serve other volumes", volume.name);
            return Err(Error::refused(what, "declare another region, with nodes and a bucket of its own"));
        }
    }
    Ok(())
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
        Step::SetCompression { .. } | Step::SetTrashDays { .. } | Step::AddVolume { .. } | Step::MoveNode { .. } => false,
        Step::SetBucketOptions { .. } | Step::SetWorkers { .. } | Step::RemoveNode { .. } | Step::MoveBackup { .. } => false,
    }
}

/// Refuses if a process that would be new on this machine cannot have its address.
fn check_new_addresses(declared: &Deployment, running: &Topology) -> Result<(), Error> {
    let Some(supervisor) = &declared.supervisor else { return Ok(()) };
    if has_hosts(declared)? {
        return Ok(());
    }
    let known = running.listeners();
    let names = declared.topology.listeners().into_iter().map(|listener| listener.process);
    let new: Vec<String> = names.filter(|name| known.iter().all(|listener| listener.process != *name)).collect();
    supervisor.check_addresses(&declared.dir, &declared.topology, &new)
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
}
