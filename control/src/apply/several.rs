//! Applies a topology that has several volumes, or gains one.
//!
//! Each volume is compared with its own part of the topology. The steps of a volume run on that volume, and those of the processes run
//! once. New volumes come last, so that they begin on the declared nodes.

use super::shared_regions::{self, call_each, members_of};
use super::{Applied, ApplyOptions, COPIES_WITHIN, Change, check_destroyed, check_new_addresses, needs_supervisor};
use crate::backup::moving::withdraw_ended;
use crate::deployment::record::Record;
use crate::deployment::running::Running;
use crate::deployment::steps::Step;
use crate::deployment::{bootstrap, filling, hosts, secrets};
use crate::progress::Unit;
use crate::{Deployment, Error};
use farshore_types::Uuid;
use farshore_types::topology::Topology;
use farshore_wire::admin::AdminCall;

/// The difference between the running deployment and a declared one.
pub(crate) struct Several {
    deployment: Deployment,
    running: Topology,
    /// The volumes that run, each with its own steps.
    parts: Vec<(Deployment, Running, Vec<Step>)>,
    /// The steps that follow those of the volumes.
    shared: Vec<Step>,
}

/// Whether the declared or the running topology has more than one volume.
pub(crate) fn is_needed(deployment: &Deployment) -> Result<bool, Error> {
    let Some(record) = Record::load(&deployment.dir)? else { return Ok(false) };
    Ok(deployment.topology.volumes().len() > 1 || record.running(&deployment.dir)?.volumes().len() > 1)
}

/// Refuses a topology in which a volume is missing.
fn check(running: &Topology, declared: &Topology) -> Result<(), Error> {
    if let Some(gone) = running.volumes().iter().find(|volume| declared.volume(&volume.name).is_none()) {
        let what = format!("the topology lacks the volume {}, and `apply` deletes no volume", gone.name);
        return Err(Error::invalid(what, format!("bring it back into the file; `farshore destroy {}` deletes it", gone.name)));
    }
    Ok(())
}

impl Several {
    /// Changes nothing. The buckets of the regions in `lost` begin anew.
    pub async fn compare(deployment: &Deployment, lost: &[String]) -> Result<Several, Error> {
        let (dir, declared) = (&deployment.dir, &deployment.topology);
        let record = Record::load(dir)?.ok_or_else(|| crate::volumes::no_deployment(deployment))?;
        record.check_name(dir, declared)?;
        let running = record.running(dir)?;
        check(&running, declared)?;
        lost.iter().try_for_each(|region| deployment.region(region).map(drop))?;
        let (mut parts, mut shared, mut new) = (vec![], vec![], vec![]);
        let (mut restarts_for, mut restarts_console) = (Vec::<String>::new(), false);
        for spec in declared.volumes() {
            if running.volume(&spec.name).is_none() {
                if record.ids(&spec.name).is_some() && !record.is_changing() {
                    let what = format!("an earlier volume named {} is not destroyed completely", spec.name);
                    return Err(Error::refused(
                        what,
                        format!("take it out of the file, and repeat `farshore destroy {}`", spec.name),
                    ));
                }
                new.push(Step::AddVolume { volume: spec.name.clone() });
                continue;
            }
            let part = deployment.for_volume(Some(&spec.name))?;
            let (state, mut own) = (Running::load(&part).await?, vec![]);
            let lost: Vec<String> = lost.iter().filter(|region| spec.uses(region)).cloned().collect();
            for step in state.steps(&part, &lost)? {
                match step {
                    Step::RestartNodes { settings } => restarts_for.extend(settings),
                    Step::RestartConsole => restarts_console = true,
                    Step::AddNode { .. } | Step::AddStandby { .. } | Step::RemoveNode { .. } => {
                        if !shared.contains(&step) {
                            shared.push(step);
                        }
                    }
                    step => own.push(step),
                }
            }
            parts.push((part, state, own));
        }
        restarts_for.sort();
        restarts_for.dedup();
        shared.extend((!restarts_for.is_empty()).then_some(Step::RestartNodes { settings: restarts_for }));
        restarts_console |= !new.is_empty() && declared.console.is_some() && !record.has_hosts();
        shared.extend(new);
        let is_console = deployment.supervisor.as_ref().is_some_and(|supervisor| supervisor.is_called_by_console(dir));
        shared.extend((restarts_console && !is_console).then_some(Step::RestartConsole));
        Ok(Several { deployment: deployment.clone(), running, parts, shared })
    }

    /// All steps, in the order in which they are taken.
    pub fn steps(&self) -> Vec<Step> {
        self.parts.iter().flat_map(|(_, _, steps)| steps).chain(&self.shared).cloned().collect()
    }

    /// Checks what the steps depend on, and that the caller can start the processes. Changes nothing.
    pub async fn check(&self, options: &ApplyOptions) -> Result<(), Error> {
        let volumes: Vec<_> = self.parts.iter().map(|(part, running, _)| (part, running)).collect();
        check_destroyed(&self.deployment.topology, &volumes, options)?;
        // A node of an earlier release refuses a topology with a second volume, so it must not be able to come back.
        if let [(_, only, _)] = self.parts.as_slice()
            && only.status().await?.volume.is_some_and(|view| view.machine < 2)
        {
            let name = &only.volume.name;
            let what = format!("{name} must be at version 2 before the deployment gets a second volume");
            return Err(Error::refused(what, format!("run `farshore upgrade {name}` first")));
        }
        for (part, running, steps) in self.parts.iter().filter(|(_, _, steps)| !steps.is_empty()) {
            running.check_not_frozen().await?;
            shared_regions::check(part, running, steps).await?;
            let fresh: Vec<&str> = steps.iter().filter(|step| step.copies_everything()).filter_map(Step::region).collect();
            options.preflight.run(part, &part.regions(None)?, &fresh).await?;
        }
        for step in self.steps() {
            if let Step::AddVolume { volume } = &step {
                let part = self.deployment.for_volume(Some(volume))?;
                let fresh: Vec<&str> = part.topology.regions().iter().map(|region| region.name.as_str()).collect();
                options.preflight.run(&part, &part.regions(None)?, &fresh).await?;
            }
            if needs_supervisor(&step, &self.running, &self.deployment.topology) && !hosts::has_hosts(&self.deployment)? {
                self.deployment.supervisor_to(&format!("take the step \"{step}\""))?;
            }
        }
        check_new_addresses(&self.deployment, &self.running)
    }

    /// Records the declared topology, which nodes read when they start a group, and draws all new ids.
    fn begin(&self) -> Result<Record, Error> {
        let Deployment { topology, dir, .. } = &self.deployment;
        let _lock = dir.lock()?;
        let mut replaced: Vec<(&str, Uuid)> = vec![];
        for (_, running, steps) in &self.parts {
            let names = steps.iter().filter(|step| matches!(step, Step::ReplaceBucket { .. })).filter_map(Step::region);
            replaced.extend(names.filter_map(|name| running.volume.region(name)).map(|it| (it.name.as_str(), it.bucket)));
            // A region that comes back must not get the id of the bucket that it had.
            replaced.extend(running.volume.regions.iter().filter(|it| !it.is_there()).map(|it| (it.name.as_str(), it.bucket)));
        }
        let mut record = recorded(&self.deployment)?;
        record.begin_change(topology, &replaced, || Uuid(rand::random()));
        record.add_volumes(topology, || Uuid(rand::random()));
        let volumes: Vec<_> = self.parts.iter().map(|(_, running, _)| &running.volume).collect();
        shared_regions::number_new_clusters(&mut record, topology, &volumes);
        for (_, running, steps) in &self.parts {
            for step in steps {
                if let Step::AddMirror { region } | Step::AddCluster { region } = step {
                    record.set_new_in(&running.volume.name, region);
                }
            }
        }
        record.save(dir)?;
        topology.regions().iter().filter(|it| it.bucket.embedded.is_some()).try_for_each(|it| secrets::ensure(dir, &it.name))?;
        Ok(record)
    }

    /// Carries out the steps. The caller holds the lock on changes.
    pub async fn make(self, options: &ApplyOptions) -> Result<Applied, Error> {
        let done = self.steps();
        let begun = self.begin()?;
        let Several { mut deployment, running: before, parts, shared } = self;
        begun.number(&mut deployment.topology);
        let mut changes = vec![];
        for (_, running, steps) in parts {
            let deployment = deployment.for_volume(Some(&running.volume.name))?;
            let mut change = Change { deployment, running, steps: vec![], options: options.clone(), lock: None };
            for step in &steps {
                let what = format!("{}: {step}", change.running.volume.name);
                take(&mut change, step, what).await?;
            }
            changes.push((change, steps));
        }
        let (first, _) = changes.first_mut().expect("every topology has a volume");
        let part = std::mem::replace(&mut first.deployment, deployment.clone());
        for step in &shared {
            take(first, step, step.to_string()).await?;
        }
        first.deployment = part;
        let mut record = recorded(&deployment)?;
        shared_regions::tidy(&deployment, &before, &mut record).await?;
        for (change, _) in &changes {
            withdraw_ended(&change.deployment, &change.running.topology).await;
        }
        if record.has_hosts() {
            hosts::publish(&deployment).await?;
        }
        record.end_change();
        record.save(&deployment.dir)?;
        deployment.run_declared_workers().await?;
        for (change, steps) in changes.iter_mut().filter(|_| options.wait) {
            let changed: Vec<&str> = steps.iter().filter(|step| step.copies_everything()).filter_map(Step::region).collect();
            if !changed.is_empty() {
                filling::wait(&change.deployment, &mut change.running, &changed, COPIES_WITHIN).await?;
            }
        }
        Ok(Applied { bootstrapped: None, done })
    }
}

fn recorded(deployment: &Deployment) -> Result<Record, Error> {
    Record::load(&deployment.dir)?.ok_or_else(|| crate::volumes::no_deployment(deployment))
}

/// Takes one step. The record is read again first, because the steps of other volumes have changed it.
async fn take(change: &mut Change, step: &Step, what: String) -> Result<(), Error> {
    let context = change.deployment.context.clone();
    change.running.record = recorded(&change.deployment)?;
    let task = context.task(what.clone(), Unit::Nothing, None);
    Box::pin(change.execute_beside_others(step, &task)).await?;
    drop(task);
    context.next_step();
    context.done(&format!("done: {what}"));
    Ok(())
}

/// Starts a volume's group on the nodes of its regions, and bootstraps it. The other volumes go on meanwhile.
pub(super) async fn add_volume(deployment: &Deployment, name: &str) -> Result<(), Error> {
    let part = deployment.for_volume(Some(name))?;
    let (regions, mut record) = (part.regions(None)?, recorded(&part)?);
    for region in &regions {
        if !record.is_founded(&region.name) {
            part.start_region(region).await?;
        }
        call_each(&part, &members_of(&part.topology, &region.name), &AdminCall::GroupStart).await?;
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
    fn a_volume_may_come_but_apply_deletes_none() {
        let with = |more: &str| Topology::parse(&format!("{DEFAULT_TOPOLOGY}{more}"), "t").unwrap();
        let more = "[volume.more]\ninitial_primary = \"eu-west\"\n";
        check(&with(""), &with(more)).unwrap();
        assert!(check(&with(more), &with("")).unwrap_err().fix.contains("farshore destroy more"));
    }
}
