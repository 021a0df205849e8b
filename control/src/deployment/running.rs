//! A running deployment, as `plan` and `apply` see it: the topology that its processes run on, and the volume's record.

use super::record::Record;
use super::steps::{Present, Step, steps};
use super::{Directory, bootstrap};
use crate::deployment::Deployment;
use crate::observe::{self, member_addresses};
use crate::wait::Wait;
use crate::{Context, Error};
use farshore_macros::boxed;
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::zone::ZoneId;
use farshore_types::{Role, VolumeRecord};
use farshore_wire::admin::{AdminAnswer, AdminCall, ClusterStatus, ExtendedAnswer, ExtendedCall};
use farshore_wire::admin_client::{AdminClient, AdminError, unexpected};
use std::time::Duration;

/// How long one node may take; a change waits for a majority's disks.
pub(crate) const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// How long the volume may be without a primary that answers; an election takes much less.
const SILENT_MAX: Duration = Duration::from_secs(60);

pub struct Running {
    pub record: Record,
    pub topology: Topology,
    pub volume: VolumeRecord,
    /// The region that is primary now.
    pub primary: String,
    pub client: AdminClient,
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
        let topology = record.running(dir)?;
        let topology = topology.only(&declared.volume(None)?.name).unwrap_or(topology);
        let client = declared.admin(CALL_DEADLINE)?;
        let (primary, volume) = patiently(&declared.context, || volume(&client, &topology)).await?;
        let mut retired = vec![];
        // Only an interrupted change leaves a retired cluster in the volume's record.
        for region in
            topology.clusters().filter(|region| record.is_changing() && declared.topology.region(&region.name).is_some())
        {
            if let Ok((_, AdminAnswer::Lag(lag))) = client.call_leader(&member_addresses(region), &AdminCall::Lag).await {
                let lines = lag.regions.into_iter().filter(|line| line.role == Role::Retired);
                retired.extend(lines.map(|line| line.region));
            }
        }
        Ok(Running { record, topology, volume, primary, client, context: declared.context.clone(), retired })
    }

    /// Reads the volume's record again.
    pub async fn refresh(&mut self) -> Result<(), Error> {
        (self.primary, self.volume) = patiently(&self.context, || volume(&self.client, &self.topology)).await?;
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
        // Only `up` starts consoles.
        steps.retain(|step| *step != Step::RestartConsole || !self.record.has_hosts());
        Ok(steps)
    }

    /// Whether the bucket that `topology` names for a region of the volume carries the region's present identity.
    pub async fn has_present_bucket(&self, dir: &Directory, topology: &Topology, name: &str) -> Result<bool, Error> {
        let Some(region) = topology.region(name) else { return Ok(false) };
        let found =
            bootstrap::read_identity(&*bootstrap::open_bucket(dir, topology, region).await?, region, &self.volume.name).await;
        Ok(found.map_err(|error| bootstrap::bucket_error(region, &error))? == Some(bootstrap::identity_of(&self.volume, name)))
    }

    /// Makes a call to the primary once.
    #[boxed]
    pub async fn ask(&self, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        ask_primary(&self.client, &self.topology, call).await
    }

    /// Sends an idempotent call to the primary, and retries until it is answered.
    #[boxed]
    pub async fn call(&self, call: &AdminCall) -> Result<AdminAnswer, Error> {
        patiently(&self.context, || self.ask(call)).await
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
    #[boxed]
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        match self.call(&AdminCall::Status).await? {
            AdminAnswer::Status(status) => Ok(status),
            other => Err(unexpected(&self.primary, &other).into()),
        }
    }
}

/// The record in a deployment's directory, which must have one.
pub(crate) fn recorded(deployment: &Deployment) -> Result<Record, Error> {
    Record::load(&deployment.dir)?.ok_or_else(|| crate::volumes::no_deployment(deployment))
}

pub(crate) async fn ask_primary(client: &AdminClient, topology: &Topology, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
    client.call_leader(&member_addresses(primary(client, topology).await?), call).await.map(|(_, answer)| answer)
}

/// Sends an idempotent call to the present primary, and retries until it is answered.
pub async fn call_primary(deployment: &Deployment, call: &AdminCall) -> Result<AdminAnswer, Error> {
    let client = deployment.admin(CALL_DEADLINE)?;
    Ok(wait_for_primary(&deployment.context, deployment.zone())
        .retry(|| ask_primary(&client, &deployment.topology, call))
        .await?)
}

/// As [`call_primary`].
#[boxed]
pub(crate) async fn call_primary_extended(deployment: &Deployment, call: &ExtendedCall) -> Result<ExtendedAnswer, Error> {
    let client = deployment.admin(CALL_DEADLINE)?;
    let ask =
        || async { client.call_leader_extended(&member_addresses(primary(&client, &deployment.topology).await?), call).await };
    Ok(wait_for_primary(&deployment.context, deployment.zone()).retry(ask).await?)
}

impl Deployment {
    /// Whether the caller has an operator's rights at a volume, and not only those of a client's token.
    #[boxed]
    pub async fn is_operator(&self, volume: Option<&str>) -> Result<bool, Error> {
        let (deployment, client) = self.for_volume(volume).and_then(|it| it.admin(CALL_DEADLINE).map(|client| (it, client)))?;
        let ask = || async {
            match ask_primary(&client, &deployment.topology, &AdminCall::Lag).await {
                Err(error) if error.is_for_operators() => Ok(false),
                answer => answer.map(|_| true),
            }
        };
        patiently(&self.context, ask).await
    }
}

pub(crate) async fn primary<'t>(client: &AdminClient, topology: &'t Topology) -> Result<&'t RegionSpec, AdminError> {
    let nodes = observe::all_addresses(topology);
    observe::primary(client, topology, &nodes).await
}

/// The primary's region, and the volume's record there.
#[boxed]
pub async fn volume(client: &AdminClient, topology: &Topology) -> Result<(String, VolumeRecord), AdminError> {
    let primary = primary(client, topology).await?;
    match client.call_leader(&member_addresses(primary), &AdminCall::Volume).await? {
        (_, AdminAnswer::Volume { volume }) => Ok((primary.name.clone(), volume)),
        (address, other) => Err(unexpected(&address, &other)),
    }
}

/// Asks again while the deployment has no primary that answers, usually for `SILENT_MAX`.
pub async fn patiently<T, F: Future<Output = Result<T, AdminError>>>(context: &Context, ask: impl Fn() -> F) -> Result<T, Error> {
    Ok(wait_for_primary(context, ZoneId::FIRST).retry(ask).await?)
}

/// Begins a wait for the leader of one of the primary's zones.
pub(crate) fn wait_for_primary(context: &Context, zone: ZoneId) -> Wait {
    let what = if zone.is_first() { "the primary".to_owned() } else { format!("zone {zone} of the primary") };
    context.wait_for_answer(what, SILENT_MAX)
}

/// Asks again while the same call may still succeed, for `patience` or until the timeout.
pub async fn ask_for<T, F: Future<Output = Result<T, AdminError>>>(
    context: &Context,
    patience: Duration,
    ask: impl Fn() -> F,
) -> Result<T, Error> {
    Ok(context.wait_for_answer("a cluster to answer", patience).retry(ask).await?)
}

/// Repeats a step while it may still succeed, usually for a minute. `what` completes "waiting for".
pub(crate) async fn retry<T, F: Future<Output = Result<T, AdminError>>>(
    deployment: &Deployment,
    what: &str,
    step: impl Fn() -> F,
) -> Result<T, Error> {
    let fix = "see `farshore status` and the logs in the deployment's directory, then repeat the command";
    deployment.context.wait_for_answer(what, bootstrap::STEP_MAX).retry(step).await.map_err(|error| match error.is_transient() {
        true => Error::timed_out(error.to_string(), fix),
        false => Error::refused(format!("cannot get {what}: {error}"), fix),
    })
}
