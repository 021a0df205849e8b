//! Compares each volume with its own part of the topology, and puts the steps of all volumes into one order.
//!
//! Several volumes share the processes. So the steps about nodes and the console run once, after those of the volumes, and new volumes begin
//! on the declared nodes. A deployment's only volume takes all steps itself, in their own order.

use super::recorded;
use crate::apply::ZonesChange;
use crate::deployment::running::{Running, as_reached};
use crate::deployment::steps::Step;
use crate::packing::PackingChange;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::Topology;

/// The difference between the running deployment and a declared one.
pub(crate) struct Difference {
    pub deployment: Deployment,
    pub(super) running: Topology,
    /// The volumes that run, in the order of the declared topology. There is at least one.
    pub volumes: Vec<Running>,
    /// Each step with the position of its volume, or with `None` if the volumes share it.
    pub owned_steps: Vec<(Option<usize>, Step)>,
    /// They come after the steps. [`Step`] is open, and so cannot have them.
    pub packing: Vec<PackingChange>,
    /// They come last, so that only the declared nodes get the new groups.
    pub zones: Vec<ZonesChange>,
    /// Whether the deployment has one volume, before the change and after it.
    pub is_alone: bool,
}

/// Refuses a topology in which a volume is missing.
fn check_none_gone(running: &Topology, declared: &Topology) -> Result<(), Error> {
    if let Some(gone) = running.volumes().iter().find(|volume| declared.volume(&volume.name).is_none()) {
        let what = format!("the topology lacks the volume {}, and `apply` deletes no volume", gone.name);
        return Err(Error::invalid(what, format!("bring it back into the file; `farshore destroy {}` deletes it", gone.name)));
    }
    Ok(())
}

/// Asks only the clusters that run. A new volume gets its setting when it is bootstrapped.
async fn packing_changes(declared: &Deployment, running: &Topology) -> Result<Vec<PackingChange>, Error> {
    let (present, mut changes) = (as_reached(declared, running)?, vec![]);
    for volume in running.volumes() {
        if let Some(packing) = declared.topology.packing(&volume.name) {
            changes.extend(present.packing_change(volume.name.clone(), packing).await?);
        }
    }
    Ok(changes)
}

impl Difference {
    /// Changes nothing. The buckets of the regions in `lost` begin anew.
    #[boxed]
    pub async fn of(deployment: Deployment, lost: &[String]) -> Result<Difference, Error> {
        let (record, dir, declared) = (recorded(&deployment)?, &deployment.dir, &deployment.topology);
        record.check_name(dir, declared)?;
        let running = record.running(dir)?;
        check_none_gone(&running, declared)?;
        lost.iter().try_for_each(|region| deployment.region(region).map(drop))?;
        let is_alone = declared.volumes().len() == 1;
        let (mut volumes, mut owned_steps, mut shared, mut new) = (vec![], vec![], vec![], vec![]);
        let (mut restarts_for, mut restarts_console, mut zones) = (Vec::<String>::new(), false, vec![]);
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
            let state = Running::with(&part, record.clone()).await?;
            let lost: Vec<String> = lost.iter().filter(|region| part.topology.region(region).is_some()).cloned().collect();
            zones.extend(ZonesChange::plan(&part, &state).await?);
            for step in state.steps(&part, &lost)? {
                match step {
                    Step::RestartConsole => restarts_console = true,
                    Step::RestartNodes { settings } if !is_alone => restarts_for.extend(settings),
                    Step::AddNode { .. } | Step::AddStandby { .. } | Step::RemoveNode { .. } | Step::MoveNode { .. }
                        if !is_alone =>
                    {
                        if !shared.contains(&step) {
                            shared.push(step);
                        }
                    }
                    step => owned_steps.push((Some(volumes.len()), step)),
                }
            }
            volumes.push(state);
        }
        restarts_for.sort();
        restarts_for.dedup();
        shared.extend((!restarts_for.is_empty()).then_some(Step::RestartNodes { settings: restarts_for }));
        restarts_console |= !new.is_empty() && declared.console.is_some() && !record.has_hosts();
        shared.extend(new);
        let is_console = deployment.supervisor.as_ref().is_some_and(|supervisor| supervisor.is_called_by_console(dir));
        shared.extend((restarts_console && !is_console).then_some(Step::RestartConsole));
        owned_steps.extend(shared.into_iter().map(|step| (None, step)));
        let packing = packing_changes(&deployment, &running).await?;
        Ok(Difference { deployment, running, volumes, owned_steps, packing, zones, is_alone })
    }

    /// All steps, in the order in which they are taken.
    pub fn steps(&self) -> Vec<Step> {
        self.owned_steps.iter().map(|(_, step)| step.clone()).collect()
    }

    /// Describes the first change that a command has not asked for. It has asked for more zones of the volume `zones_of`.
    pub fn other_change(&self, is_asked_for: impl Fn(&Step) -> bool, zones_of: Option<&str>) -> Option<String> {
        let step = self.steps().into_iter().find(|step| !is_asked_for(step));
        let is_other = |change: &&ZonesChange| !change.is_repetition() && zones_of != Some(&change.volume);
        let other = step.map(|step| step.to_string()).or_else(|| self.packing.first().map(PackingChange::to_string));
        other.or_else(|| self.zones.iter().find(is_other).map(ZonesChange::to_string))
    }

    pub fn first_volume(&self) -> &Running {
        &self.volumes[0]
    }

    pub(super) fn steps_of(&self, volume: usize) -> impl Iterator<Item = &Step> {
        self.owned_steps.iter().filter(move |(owner, _)| *owner == Some(volume)).map(|(_, step)| step)
    }

    /// What begins a message about one volume.
    pub(super) fn label(&self, volume: usize) -> String {
        if self.is_alone { String::new() } else { format!("{}: ", self.volumes[volume].volume.name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;

    #[test]
    fn a_volume_may_come_but_apply_deletes_none() {
        let with = |more: &str| Topology::parse(&format!("{DEFAULT_TOPOLOGY}{more}"), "t").unwrap();
        let more = "[volume.more]\ninitial_primary = \"eu-west\"\n";
        check_none_gone(&with(""), &with(more)).unwrap();
        assert!(check_none_gone(&with(more), &with("")).unwrap_err().fix.contains("farshore destroy more"));
    }
}
