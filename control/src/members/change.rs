//! Changes a cluster's members step by step, as the leader's view requires.

use super::plan::{self, MemberChange, Step};
use super::{lost_join, majority, standby};
use crate::apply::groups::call_each;
use crate::caller::Caller;
use crate::deployment::running::has_hosts;
use crate::progress::{Task, Unit};
use crate::setup::hosts;
use crate::supervisor::Process;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use farshore_types::topology::{NodeInRegion, RegionSpec, StandbyKind, nearest};
use farshore_wire::admin::{AdminCall, MembersView, NewMember};
use farshore_wire::admin_client::{AdminClient, AdminError};
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// How long a new node may usually take to catch up.
const CHANGE_WITHIN: Duration = Duration::from_secs(3600);
const POLL_EVERY: Duration = Duration::from_millis(200);
/// How long one node may take to answer; a change of the voters waits for a majority's disks, twice.
const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// How long a cluster may be without a leader; an election takes much less.
const SILENT_MAX: Duration = Duration::from_secs(60);
/// How long a removed node of this machine may take to end by itself.
const ENDS_WITHIN: Duration = Duration::from_secs(20);
/// How often a new node is asked whether it has heard from the leader. It needs a second for each round if a voter's machine is silent.
const READY_POLLS_MAX: u32 = 15;

/// The result of a membership change.
#[derive(Debug, Serialize)]
pub struct MembersChanged {
    pub region: String,
    pub added: Option<String>,
    pub removed: Option<String>,
    /// The members afterwards.
    pub members: MembersView,
    /// A sentence that says whether the removed node's process has ended.
    #[serde(skip)]
    pub(super) ended: Option<String>,
}

impl Deployment {
    /// Adds a node that the topology declares to its region's cluster, and returns when it votes. A hot standby node joins without a
    /// vote.
    #[boxed]
    pub async fn add_node(&self, name: &str) -> Result<MembersChanged, Error> {
        majority::needed(self, name, async { add(&self.adopted().await?, name).await }).await
    }

    /// Removes a node from its cluster for good. The topology need not declare it any more. If the hosts share their topology, the node is
    /// taken out of that too, and a hot standby node gets the place of a voter. It also ends the join of a host that was lost.
    #[boxed]
    pub async fn remove_node(&self, name: &str) -> Result<MembersChanged, Error> {
        majority::needed(self, name, async { remove_for_good(&self.adopted().await?, name).await }).await
    }

    /// Puts the declared node `new` in the place of `old`. A node that has lost its directory replaces itself. If `new` is a
    /// standby node, it also gets the place of `old` in the file from which [`crate::Location::declared`] has read the topology.
    #[boxed]
    pub async fn replace_node(&self, old: &str, new: &str) -> Result<MembersChanged, Error> {
        majority::needed(self, new, async { replace(&self.adopted().await?, old, new).await }).await
    }
}

/// The last group of a node, and the others. Each zone of each volume is a group, whose members change by themselves.
async fn groups_of(deployment: &Deployment, node: &str) -> Result<(Deployment, Vec<Deployment>), Error> {
    let mut others = deployment.groups_on(declared(deployment, node)?).await?;
    if others.is_empty() && deployment.topology.set_of_node(node).is_some() {
        return Err(Error::refused(
            format!("the set of {node} runs no zone yet"),
            "`farshore apply` starts it with its first zone",
        ));
    }
    Ok((others.pop().unwrap_or_else(|| deployment.clone()), others))
}

pub(crate) async fn add(deployment: &Deployment, name: &str) -> Result<MembersChanged, Error> {
    let (last, others) = groups_of(deployment, name).await?;
    for part in &others {
        Box::pin(add_to_volume(part, name)).await?;
    }
    Box::pin(add_to_volume(&last, name)).await
}

async fn add_to_volume(deployment: &Deployment, name: &str) -> Result<MembersChanged, Error> {
    let new_node = declared(deployment, name)?;
    let is_standby = is_hot_standby(new_node)?;
    let cluster = Cluster::of(deployment, new_node.region)?;
    let change =
        MemberChange { add: Some(arrival(deployment, new_node, cluster.caller.client()).await?), remove: None, is_standby };
    cluster.execute(&change, None).await
}

async fn remove_for_good(deployment: &Deployment, name: &str) -> Result<MembersChanged, Error> {
    let Some(leaving) = deployment.topology.node(name).filter(|_| deployment.dir.is_enrolled()) else {
        return remove(deployment, name).await;
    };
    if let Some(undone) = Box::pin(lost_join::end(deployment, leaving)).await? {
        return Ok(undone);
    }
    if leaving.region.standby_kind(name).is_some() {
        return Box::pin(remove(&standby::undeclare(deployment, leaving)?, name)).await;
    }
    let Some(heir) = leaving.region.hot_standby().next() else {
        let what = format!(
            "the voters of {} are odd in number, and it has no hot standby node for the place of {name}",
            leaving.region.name
        );
        let fix = "let another host join first, with `farshore node invite`. To have two voters fewer, take them out of the topology, and run \
                   `farshore apply`; `farshore mirror remove` removes a whole mirror";
        return Err(Error::refused(what, fix));
    };
    Box::pin(replace(deployment, name, &heir.name)).await
}

/// The members of one volume's cluster in a region.
pub(super) async fn members_of(part: &Deployment, region: &str) -> Result<MembersView, Error> {
    Cluster::of(part, part.region(region)?)?.members().await
}

/// The outcome of [`remove_if_member`].
pub(crate) enum Removal {
    Done(MembersChanged),
    /// No cluster has the node. These are the members that they have.
    NoMember(MembersView),
}

async fn remove(deployment: &Deployment, name: &str) -> Result<MembersChanged, Error> {
    match remove_if_member(deployment, name).await? {
        Removal::Done(changed) => Ok(changed),
        Removal::NoMember(others) => Err(unknown_member(name, &others)),
    }
}

pub(crate) async fn remove_if_member(deployment: &Deployment, name: &str) -> Result<Removal, Error> {
    let parts = deployment.created_volumes(None)?.iter().map(Deployment::declared_zones).collect::<Result<Vec<_>, _>>()?.concat();
    let (mut found, mut others) = (vec![], MembersView::default());
    for part in &parts {
        match Cluster::with_member(part, name).await? {
            Ok(member) => found.push(member),
            Err(mut view) => {
                view.members.retain(|new| others.members.iter().all(|known| known.name != new.name));
                others.members.extend(view.members);
            }
        }
    }
    let Some((cluster, id)) = found.pop() else { return Ok(Removal::NoMember(others)) };
    // The node's process ends only when it has left its last volume.
    for (cluster, id) in found {
        cluster.execute(&MemberChange { add: None, remove: Some(id), is_standby: false }, None).await?;
    }
    cluster.execute(&MemberChange { add: None, remove: Some(id), is_standby: false }, Some(name)).await.map(Removal::Done)
}

async fn replace(deployment: &Deployment, old: &str, new: &str) -> Result<MembersChanged, Error> {
    let new_node = declared(deployment, new)?;
    if old == new || new_node.region.standby_kind(new).is_none() {
        return replace_as_declared(deployment, old, new).await;
    }
    standby::check_place(new_node, old)?;
    // The topology changes only when the cluster has a leader and the standby node answers.
    let (part, _) = groups_of(deployment, new).await?;
    let cluster = Cluster::of(&part, new_node.region)?;
    let members = cluster.members().await?;
    if !members.members.iter().any(|member| member.name == old || member.name == new) {
        return Err(unknown_member(old, &members));
    }
    arrival(&part, new_node, cluster.caller.client()).await?;
    let changed = standby::declare_as_voter(deployment, new_node, old)?;
    replace_as_declared(&changed, old, new).await
}

/// Whether the node joins without a vote. Refuses a cold standby node, which joins only in the place of a voter.
fn is_hot_standby(new_node: NodeInRegion<'_>) -> Result<bool, Error> {
    let name = &new_node.node.name;
    match new_node.region.standby_kind(name) {
        Some(StandbyKind::Cold) => Err(Error::invalid(
            format!("{name} is a cold standby node, which is no member of its cluster"),
            format!("give it kind = \"hot\", or a voter's place with `farshore node replace VOTER --with {name}`"),
        )),
        kind => Ok(kind.is_some()),
    }
}

async fn replace_as_declared(deployment: &Deployment, old: &str, new: &str) -> Result<MembersChanged, Error> {
    let (last, others) = groups_of(deployment, new).await?;
    for part in &others {
        Box::pin(replace_in_volume(part, old, new, false)).await?;
    }
    Box::pin(replace_in_volume(&last, old, new, true)).await
}

async fn replace_in_volume(deployment: &Deployment, old: &str, new: &str, is_last: bool) -> Result<MembersChanged, Error> {
    let new_node = declared(deployment, new)?;
    let is_standby = is_hot_standby(new_node)?;
    let cluster = Cluster::of(deployment, new_node.region)?;
    let arrives = arrival(deployment, new_node, cluster.caller.client()).await?;
    let members = cluster.members().await?;
    let goes = members.members.iter().find(|member| member.name == old && member.id != arrives.id).map(|member| member.id);
    if goes.is_none() && !members.members.iter().any(|member| member.id == arrives.id) {
        return Err(unknown_member(old, &members));
    }
    cluster.execute(&MemberChange { add: Some(arrives), remove: goes, is_standby }, is_last.then_some(old)).await
}

/// Finds the node in the topology. If the node is missing, the error says what to add.
fn declared<'w>(deployment: &'w Deployment, name: &str) -> Result<NodeInRegion<'w>, Error> {
    deployment.topology.node(name).ok_or_else(|| {
        let what = format!("{} declares no node {name:?}", deployment.topology.origin.display());
        let region = deployment.topology.clusters().next().map_or("REGION", |region| region.name.as_str());
        let near = nearest(name, deployment.topology.declared_nodes().map(|member| member.node.name.as_str()));
        let near = near.map(|near| format!("did you mean {near:?}? Else ")).unwrap_or_default();
        let line = format!("{{ name = {name:?}, listen = \"HOST:PORT\" }}");
        Error::invalid(
            what,
            format!("{near}add {line} to the nodes of its region, for example [region.{region}], and repeat the command"),
        )
    })
}

/// Asks the new node for its id. If this machine has the deployment, the node is started first.
async fn arrival(deployment: &Deployment, new_node: NodeInRegion<'_>, client: &AdminClient) -> Result<NewMember, Error> {
    let (name, address) = (&new_node.node.name, new_node.node.address());
    if has_hosts(deployment)? {
        hosts::await_node(deployment, new_node).await?;
    } else if deployment.dir.exists() {
        deployment.start_node(name).await?;
    }
    if !deployment.zone().is_first() {
        call_each(deployment, &[(name.clone(), address.clone())], &AdminCall::GroupStart).await?;
    }
    let health = client.health(&address).await.map_err(|error| {
        let fix = format!("start it there with `farshore node run {name}`, then repeat the command");
        Error::unavailable(format!("{name} does not answer: {error}"), fix)
    })?;
    if health.name != *name || new_node.region.cluster.is_none_or(|cluster| cluster.0 != health.cluster) {
        let what = format!("{address} is node {} of {}, not {name} of {}", health.name, health.region, new_node.region.name);
        return Err(Error::failed(what, "give each node an address of its own in the topology"));
    }
    await_ready(client, &address).await;
    Ok(NewMember { id: health.node, name: name.clone(), address })
}

/// Refuses to move a member while it still runs at its former address, because a copy of its disk would vote a second time.
pub(crate) async fn check_no_clone(client: &AdminClient, name: &str, addresses: [String; 2]) -> Result<(), Error> {
    let answers = client.health_of_all(&addresses).await;
    if matches!(&answers[..], [Ok(one), Ok(other)] if one.node == other.node && one.pid != other.pid) {
        let what = format!("{name} runs both at {}", addresses.join(" and at "));
        return Err(Error::refused(what, "stop the copy, and let its host join with an empty directory and another name"));
    }
    Ok(())
}

/// A node with an empty directory refuses its peers until a leader has told it that it never voted. At the bound the change goes on, and
/// the leader says what is wrong.
async fn await_ready(client: &AdminClient, address: &str) {
    for _ in 0..READY_POLLS_MAX {
        if !client.health(address).await.is_ok_and(|health| health.members.is_empty() && health.trouble.is_some()) {
            return;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

fn unknown_member(name: &str, members: &MembersView) -> Error {
    let names: Vec<&str> = members.members.iter().map(|member| member.name.as_str()).collect();
    let fix = match nearest(name, names.iter().copied()) {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("its nodes are {}", names.join(", ")),
    };
    Error::invalid(format!("the cluster has no node {name:?}"), fix)
}

/// A region's cluster, and the client that calls it.
struct Cluster<'w> {
    deployment: &'w Deployment,
    region: &'w RegionSpec,
    caller: Caller,
}

impl<'w> Cluster<'w> {
    fn of(deployment: &'w Deployment, region: &'w RegionSpec) -> Result<Cluster<'w>, Error> {
        Ok(Cluster { deployment, region, caller: deployment.caller(CALL_DEADLINE)? })
    }

    /// Finds the cluster with a member of this name, even if the topology no longer declares the node. If there is none,
    /// returns the members of all clusters.
    async fn with_member(deployment: &'w Deployment, name: &str) -> Result<Result<(Cluster<'w>, u64), MembersView>, Error> {
        let mut known = MembersView::default();
        for region in deployment.topology.clusters() {
            // Another set cannot have a declared node, and may lack its leader.
            let is_elsewhere =
                deployment.topology.node(name).is_some_and(|own| own.region.name == region.name && own.region != region);
            if is_elsewhere || !deployment.is_formed_in(&region.name).await? {
                continue;
            }
            let cluster = Cluster::of(deployment, region)?;
            let view = cluster.members().await?;
            if let Some(member) = view.members.iter().find(|member| member.name == name) {
                return Ok(Ok((cluster, member.id)));
            }
            known.members.extend(view.members);
        }
        Ok(Err(known))
    }

    /// Asks the leader for the members. Waits for a leader.
    async fn members(&self) -> Result<MembersView, Error> {
        let wait = self
            .deployment
            .context
            .wait(format!("the leader of {}", self.deployment.place(self.region)), self.deployment.context.patience(SILENT_MAX));
        Ok(wait.retry(|| self.ask_members()).await?)
    }

    async fn ask_members(&self) -> Result<MembersView, AdminError> {
        self.caller.ask(self.region, &AdminCall::Members).await?.try_into()
    }

    /// Takes steps until the change is complete. `old` is the name of the node that leaves.
    async fn execute(&self, change: &MemberChange, old: Option<&str>) -> Result<MembersChanged, Error> {
        if let Some(new) = &change.add
            && let Some(known) = self.members().await?.members.into_iter().find(|it| it.id == new.id && it.address != new.address)
        {
            check_no_clone(self.caller.client(), &new.name, [known.address, new.address.clone()]).await?;
        }
        let new = change.add.as_ref().map(|new| new.name.as_str());
        let task = self.deployment.context.task("changing the nodes", Unit::Nothing, None);
        let wait = self
            .deployment
            .context
            .wait(format!("the nodes of {} to change", self.region.name), self.deployment.context.limit(CHANGE_WITHIN))
            .quiet();
        let members = loop {
            let stepped = wait.attempt(self.step(change, &task)).await?;
            match stepped {
                Ok(Some(members)) => break members,
                Ok(None) => {}
                Err(error) if error.is_transient() => task.set_message(&error.to_string()),
                Err(error) => return Err(error.into()),
            }
            wait.pause(task.message(), POLL_EVERY).await?;
        };
        drop(task);
        hosts::publish_nodes(self.deployment).await?;
        let ended = match old {
            Some(old) if new != Some(old) => Some(self.removed_process_state(old).await),
            _ => None,
        };
        Ok(MembersChanged {
            region: self.region.name.clone(),
            added: new.map(str::to_owned),
            removed: old.map(str::to_owned),
            members,
            ended,
        })
    }

    /// Reads the members and takes the next step. Returns the members when no step is left.
    async fn step(&self, change: &MemberChange, task: &Task) -> Result<Option<MembersView>, AdminError> {
        let view = self.ask_members().await?;
        let call = match plan::next(&view, change) {
            Step::Done => return Ok(Some(view)),
            Step::CatchUp(behind) => {
                let entries = behind.map(|behind| format!(": {}", counted(behind, "entry"))).unwrap_or_default();
                task.set_message(&format!("the new node receives what it lacks{entries}"));
                return Ok(None);
            }
            Step::TakeIn => AdminCall::MemberAdd {
                member: change.add.clone().expect("only a wish with a new node takes one in"),
                instead_of: change.remove,
            },
            Step::Change => {
                let add = change.add.as_ref().filter(|_| !change.is_standby).map(|new| new.id);
                AdminCall::MemberChange { add, remove: change.remove }
            }
        };
        self.caller.ask(self.region, &call).await?;
        task.set_message("a step is done");
        Ok(None)
    }

    /// Says whether a removed node's process has ended. A node ends by itself when it learns that it was removed.
    async fn removed_process_state(&self, old: &str) -> String {
        let Deployment { dir, context, supervisor, .. } = self.deployment;
        let is_here = dir.exists() && !has_hosts(self.deployment).unwrap_or(true);
        let Some(supervisor) = supervisor.as_ref().filter(|_| is_here) else {
            return format!("{old} ends by itself when it learns of its removal");
        };
        match supervisor.await_end(dir, &Process::Node(old.to_owned()), context.at_most(ENDS_WITHIN)).await {
            true => format!("{old} has ended; {} can be removed", dir.node(old).display()),
            false => format!("{old} still runs; it ends by itself when it learns of its removal"),
        }
    }
}

impl fmt::Display for MembersChanged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let voters: Vec<&str> =
            self.members.members.iter().filter(|member| member.voter).map(|member| member.name.as_str()).collect();
        let did = match (&self.added, &self.removed) {
            (Some(new), _) if !voters.contains(&new.as_str()) => format!("{new} is a hot standby node of {}", self.region),
            (Some(new), Some(old)) => format!("{new} votes in {} in place of {old}", self.region),
            (Some(new), None) => format!("{new} votes in {}", self.region),
            (None, Some(old)) => format!("{old} was taken out of {}", self.region),
            (None, None) => String::new(),
        };
        let ended = self.ended.as_ref().map(|ended| format!("{ended}\n")).unwrap_or_default();
        write!(f, "{did}; its voters are {}\n{ended}", voters.join(", "))
    }
}
