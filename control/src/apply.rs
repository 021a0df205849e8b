//! Reconciles the running deployment with the declared topology, step by step. The operation can be interrupted and repeated at any
//! point, because it computes the remaining steps from what runs.

// `difference` finds the steps, `checks` refuses those that would fail halfway, `execute` takes one, and `tidy` ends the processes that
// it has left over. `Change` drives them, for any number of volumes.
mod checks;
mod difference;
mod execute;
pub(crate) mod groups;
mod tidy;

pub(crate) use difference::Difference;

use crate::backup::moving::withdraw_ended;
use crate::deployment::dir::DirectoryLock;
use crate::deployment::record::Record;
use crate::deployment::running::recorded;
use crate::deployment::secrets;
use crate::deployment::steps::Step;
use crate::doctor::Preflight;
use crate::packing::PackingChange;
use crate::progress::Unit;
pub use crate::setup::zones::ZonesChange;
use crate::setup::{filling, hosts};
use crate::{Deployment, Error};
use execute::Executor;
use farshore_macros::boxed;
use farshore_types::Uuid;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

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
    /// The changes of packing, which came after those steps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub packing: Vec<PackingChange>,
    /// The zones that volumes have gained.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<ZonesChange>,
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.bootstrapped {
            Some(volume) => {
                writeln!(f, "the clusters and the volume {volume} are bootstrapped")?;
                writeln!(f, "next: farshore token create {volume} --read-write --out FILE")
            }
            None if self.done.is_empty() && self.packing.is_empty() && self.zones.is_empty() => {
                writeln!(f, "the deployment is as declared")
            }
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
            return Change::plan(deployment, options.clone()).await?.make().await;
        }
        options.preflight.run(&deployment, &deployment.regions(None)?, &[]).await?;
        hosts::bootstrap(&deployment).await?;
        Ok(Applied { bootstrapped: Some(deployment.volume(None)?.name.clone()), done: vec![], packing: vec![], zones: vec![] })
    }
}

/// A change from what runs to what is declared, which was found possible.
pub(crate) struct Change {
    pub difference: Difference,
    /// The volume that the command has named. It then follows the copies of no other volume that has no step.
    pub subject: Option<String>,
    options: ApplyOptions,
    /// The lock on changes, held from planning until the steps are done.
    lock: Option<DirectoryLock>,
}

impl Change {
    /// Finds the steps, and checks all that they depend on. Changes nothing.
    #[boxed]
    pub async fn plan(deployment: Deployment, options: ApplyOptions) -> Result<Change, Error> {
        let lock = deployment.dir.exists().then(|| deployment.dir.lock_for_change()).transpose()?;
        let difference = Difference::of(deployment, &options.lost).await?;
        difference.check(&options).await?;
        Ok(Change { difference, subject: None, options, lock })
    }

    /// Carries out the steps.
    #[boxed]
    pub async fn make(mut self) -> Result<Applied, Error> {
        self.difference.check_supervised()?;
        let steps = self.difference.steps();
        // Nodes take a new volume and new settings only from the files of their own hosts.
        crate::enrollment::declaration::declare(&self.difference.deployment).await?;
        self.begin()?;
        self.difference.tidy(&steps).await?;
        for done in 0..steps.len() {
            self.take(done, &steps[done + 1..]).await?;
        }
        let Difference { deployment, volumes, packing, zones, .. } = &self.difference;
        for change in packing {
            deployment.set_packing(change).await?;
            deployment.context.done(&format!("done: {change}"));
        }
        for change in zones {
            let task = deployment.context.task(change.to_string(), Unit::Nothing, None);
            change.make(deployment).await?;
            drop(task);
            deployment.context.next_step();
            deployment.context.done(&format!("done: {change}"));
        }
        for running in volumes {
            withdraw_ended(&deployment.for_volume(Some(&running.volume.name))?, &running.topology).await;
        }
        let mut record = recorded(deployment)?;
        if record.has_hosts() {
            hosts::publish(deployment).await?;
        }
        record.end_change();
        record.save(&deployment.dir)?;
        deployment.run_declared_workers().await?;
        self.lock = None;
        self.follow_copies().await?;
        // Another command may have changed the deployment meanwhile, and then tidies up itself.
        let dir = &self.difference.deployment.dir;
        if self.options.wait
            && let Ok(_lock) = dir.lock_for_change()
            && Record::load(dir)? == Some(record)
        {
            self.difference.tidy(&[]).await?;
        }
        Ok(Applied { bootstrapped: None, done: steps, packing: self.difference.packing, zones: self.difference.zones })
    }

    /// Records the declared topology, which new processes read. Draws all new ids before anything is started.
    fn begin(&mut self) -> Result<(), Error> {
        let Difference { deployment, volumes, is_alone, .. } = &self.difference;
        let Deployment { topology, dir, .. } = deployment;
        let _lock = dir.lock()?;
        let (mut record, mut replaced) = (recorded(deployment)?, Vec::<(&str, Uuid)>::new());
        for (at, volume) in volumes.iter().map(|running| &running.volume).enumerate() {
            let names =
                self.difference.steps_of(at).filter(|step| matches!(step, Step::ReplaceBucket { .. })).filter_map(Step::region);
            // A region that comes back must not get the id of the bucket that it had.
            let removed = volume.regions.iter().filter(|region| !region.is_there());
            let regions = names.filter_map(|name| volume.region(name)).chain(removed);
            replaced.extend(regions.map(|region| (region.name.as_str(), region.bucket)));
        }
        record.begin_change(topology, &replaced, || Uuid(rand::random()));
        if !is_alone {
            record.add_volumes(topology, || Uuid(rand::random()));
            groups::number_new_clusters(&mut record, topology, &Vec::from_iter(volumes.iter().map(|running| &running.volume)));
            for (at, running) in volumes.iter().enumerate() {
                let joins =
                    self.difference.steps_of(at).filter(|step| matches!(step, Step::AddMirror { .. } | Step::AddCluster { .. }));
                joins.filter_map(Step::region).for_each(|region| record.set_new_in(&running.volume.name, region));
            }
        }
        record.save(dir)?;
        for region in topology.regions().iter().filter(|region| region.bucket.embedded.is_some()) {
            secrets::ensure(dir, &region.name)?;
        }
        record.number(&mut self.difference.deployment.topology);
        Ok(())
    }

    /// Takes the step at this position. `left` are those after it.
    async fn take(&mut self, position: usize, left: &[Step]) -> Result<(), Error> {
        let (owner, step) = self.difference.owned_steps[position].clone();
        let what = format!("{}{step}", owner.map(|at| self.difference.label(at)).unwrap_or_default());
        let Difference { deployment, volumes, is_alone, .. } = &mut self.difference;
        let (context, running) = (deployment.context.clone(), &mut volumes[owner.unwrap_or(0)]);
        // Earlier steps have changed the record.
        running.record = recorded(deployment)?;
        let part = if owner.is_some() { deployment.for_volume(Some(&running.volume.name))? } else { deployment.clone() };
        let task = context.task(what.clone(), Unit::Nothing, None);
        Executor { deployment: part, running, options: &self.options, is_alone: *is_alone }.execute(&step, &task).await?;
        recorded(deployment)?.number(&mut deployment.topology);
        self.difference.tidy(left).await?;
        drop(task);
        context.next_step();
        context.done(&format!("done: {what}"));
        Ok(())
    }

    /// Waits until new buckets have all data and no former one is needed, or says that this is still to come (law 37).
    async fn follow_copies(&mut self) -> Result<(), Error> {
        for at in 0..self.difference.volumes.len() {
            let (steps, label) = (Vec::from_iter(self.difference.steps_of(at).cloned()), self.difference.label(at));
            let (changed, running) = (filled_by(&steps), &mut self.difference.volumes[at]);
            if steps.is_empty() && self.subject.as_ref().is_some_and(|subject| *subject != running.volume.name) {
                continue;
            }
            let part = self.difference.deployment.for_volume(Some(&running.volume.name))?;
            if self.options.wait {
                let filled = filling::wait(&part, running, &changed, COPIES_WITHIN).await;
                for region in filled.map_err(|error| Error { what: format!("{label}{}", error.what), ..error })? {
                    part.context.done(&format!("{label}{region} has a copy of all data"));
                }
                continue;
            }
            for region in changed {
                let how = "`farshore replication status` shows how far it is";
                part.context.done(&format!("{label}{region} gets a copy of all data now: {how}"));
            }
            for region in running.volume.regions.iter().filter(|region| !region.former.is_empty()) {
                let (name, fix) = (&region.name, "`farshore apply --wait` ends when no region needs it");
                part.context
                    .note(&format!("{label}keep the former bucket of {name}, which may have the only copies of blocks; {fix}"));
            }
        }
        Ok(())
    }
}

/// The regions whose buckets these steps give a copy of all data.
fn filled_by(steps: &[Step]) -> Vec<&str> {
    steps.iter().filter(|step| step.copies_everything()).filter_map(Step::region).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_names_the_volume_only_after_a_bootstrap() {
        let json = |bootstrapped| {
            serde_json::to_string(&Applied { bootstrapped, done: vec![], packing: vec![], zones: vec![] }).unwrap()
        };
        assert_eq!([json(None), json(Some("v".into()))], [r#"{"done":[]}"#, r#"{"founded":"v","done":[]}"#]);
    }
}
