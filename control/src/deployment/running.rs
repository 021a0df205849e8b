//! A running deployment, as `plan` and `apply` see it: the topology that its processes run on, and the volume's record.

use super::Directory;
use super::record::Record;
use super::steps::{Present, Step, steps};
use crate::caller::CALL_DEADLINE;
use crate::caller::Caller;
use crate::deployment::Deployment;
use crate::deployment::storage;
use crate::{Context, Error};
use farshore_macros::boxed;
use farshore_types::topology::Topology;
use farshore_types::{Role, VolumeRecord};
use farshore_wire::admin::{AdminAnswer, AdminCall, ClusterStatus};

pub struct Running {
    pub record: Record,
    pub topology: Topology,
    pub volume: VolumeRecord,
    /// The region that is primary now.
    pub primary: String,
    pub caller: Caller,
    context: Context,
    /// See [`Present::retired`].
    retired: Vec<String>,
}

impl Running {
    /// Reads the record in the declared deployment's directory, and asks the primary for the volume's record.
    #[boxed]
    pub async fn load(declared: &Deployment) -> Result<Running, Error> {
        Running::with(declared, recorded(declared)?).await
    }

    /// As [`Running::load`], with the record at hand.
    pub(crate) async fn with(declared: &Deployment, record: Record) -> Result<Running, Error> {
        let dir = &declared.dir;
        record.check_name(dir, &declared.topology)?;
        let mut topology = record.running(dir)?;
        // Files of credentials are named relative to the operator's file, and not to the deployment's copy.
        topology.origin.clone_from(&declared.topology.origin);
        let topology = topology.only(&declared.volume(None)?.name).unwrap_or(topology);
        let caller = as_reached(declared, &topology)?.caller(CALL_DEADLINE)?;
        let (primary, volume) = volume(&caller, &declared.context).await?;
        let mut retired = vec![];
        // Only an interrupted change leaves a retired cluster in the volume's record.
        for region in
            topology.clusters().filter(|region| record.is_changing() && declared.topology.region(&region.name).is_some())
        {
            if let Ok(AdminAnswer::Lag(lag)) = caller.ask(region, &AdminCall::Lag).await {
                let lines = lag.regions.into_iter().filter(|line| line.role == Role::Retired);
                retired.extend(lines.map(|line| line.region));
            }
        }
        Ok(Running { record, topology, volume, primary, caller, context: declared.context.clone(), retired })
    }

    /// Reads the volume's record again.
    pub async fn refresh(&mut self) -> Result<(), Error> {
        (self.primary, self.volume) = volume(&self.caller, &self.context).await?;
        Ok(())
    }

    /// Returns the steps that bring the deployment to its declared state. The buckets of the regions in `lost` begin anew.
    pub fn steps(&self, declared: &Deployment, lost: &[String]) -> Result<Vec<Step>, Error> {
        lost.iter().try_for_each(|region| declared.region(region).map(drop))?;
        let names = declared.topology.clusters().map(|region| region.name.clone());
        let is_new = |name: &str| !self.record.is_founded(name) || self.record.is_new_in(&self.volume.name, name);
        let unfounded: Vec<String> = names.filter(|name| is_new(name) && *name != self.primary).collect();
        let Running { topology, volume, primary, retired, .. } = self;
        let mut steps = steps(Present { topology, volume, primary, unfounded: &unfounded, retired, lost }, &declared.topology)?;
        if let Some(Step::MoveNode { region, node, .. }) =
            steps.iter().find(|step| matches!(step, Step::MoveNode { .. }) && !self.record.has_hosts())
        {
            let what = format!("node {node} of {region} has other addresses than the one that runs");
            return Err(Error::invalid(what, "bring them back, or give it another name: then a new node takes its place"));
        }
        // Only `up` starts consoles.
        steps.retain(|step| *step != Step::RestartConsole || !self.record.has_hosts());
        Ok(steps)
    }

    /// Whether the bucket that `topology` names for a region of the volume carries the region's present identity.
    pub async fn has_present_bucket(&self, dir: &Directory, topology: &Topology, name: &str) -> Result<bool, Error> {
        let Some(region) = topology.region(name) else { return Ok(false) };
        let found = storage::read_identity(&*storage::open_bucket(dir, topology, region).await?, region, &self.volume.name).await;
        Ok(found.map_err(|error| storage::bucket_error(region, &error))? == Some(storage::identity_of(&self.volume, name)))
    }

    /// Sends an idempotent call to the primary, and retries until it is answered.
    #[boxed]
    pub async fn call(&self, call: &AdminCall) -> Result<AdminAnswer, Error> {
        self.caller.call_primary(&self.context, call).await
    }

    /// Refuses while a switchover is not decided (law 21).
    pub async fn check_not_frozen(&self) -> Result<(), Error> {
        match self.call(&AdminCall::Health).await? {
            AdminAnswer::Health(health) if health.role == Role::Frozen => {
                let what = format!("{} is frozen, and nothing changes until its switchover is decided", health.region);
                Err(Error::refused(what, "see `farshore status` and runbooks/planned-move.md, then repeat the command"))
            }
            _ => Ok(()),
        }
    }

    /// Asks the primary's leader for the status of the volume and its clients.
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        Ok(self.call(&AdminCall::Status).await?.try_into()?)
    }
}

/// The deployment with the topology that runs. A node on a host of its own moves before that is applied, so it has its declared address.
pub(crate) fn as_reached(declared: &Deployment, running: &Topology) -> Result<Deployment, Error> {
    let mut reached = Deployment { topology: running.clone(), ..declared.clone() };
    if has_hosts(declared)? {
        reached.topology.take_addresses(&declared.topology);
    }
    Ok(reached)
}

/// The record in a deployment's directory, which must have one.
pub(crate) fn recorded(deployment: &Deployment) -> Result<Record, Error> {
    Record::load(&deployment.dir)?.ok_or_else(|| no_deployment(deployment))
}

/// The primary's region, and the volume's record there.
#[boxed]
async fn volume(caller: &Caller, context: &Context) -> Result<(String, VolumeRecord), Error> {
    let ask = || async {
        let primary = caller.primary().await?;
        Ok((primary.name.clone(), caller.ask(primary, &AdminCall::Volume).await?.try_into()?))
    };
    Ok(caller.wait_for_primary(context).retry(ask).await?)
}

pub(crate) fn no_deployment(deployment: &Deployment) -> Error {
    let what = format!("no deployment lives in {}", deployment.dir.root().display());
    Error::invalid(what, "`farshore up` makes it; name its directory with --dir or $FARSHORE_DIR")
}

/// Whether the deployment has several hosts. A deployment that `up` has made never counts as such, wherever its nodes listen.
pub fn has_hosts(deployment: &Deployment) -> Result<bool, Error> {
    Ok(Record::load(&deployment.dir)?
        .map_or_else(|| deployment.topology.is_off_loopback() || deployment.dir.is_enrolled(), |record| record.has_hosts()))
}
