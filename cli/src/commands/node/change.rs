//! `farshore node add | remove | replace`: changes a cluster's members step by step, as the leader's view requires.

use super::ChangeArgs;
use super::plan::{self, MemberChange, Step};
use crate::commands::up;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use crate::progress::{Progress, Unit};
use crate::world::process;
use farshore_control::Deployment;
use farshore_control::deployment::hosts;
use farshore_control::observe::addresses;
use farshore_types::counted;
use farshore_types::topology::{NodeInRegion, RegionSpec, nearest};
use farshore_wire::admin::{AdminAnswer, AdminCall, MembersView, NewMember};
use farshore_wire::admin_client::{AdminClient, AdminError, unexpected};
use serde::Serialize;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(200);
/// How long one node may take to answer; a change of the voters waits for a majority's disks, twice.
const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// How long a cluster may be without a leader; an election takes much less.
const SILENT_MAX: Duration = Duration::from_secs(60);
/// How long a removed node of this machine may take to end by itself.
const ENDS_WITHIN: Duration = Duration::from_secs(20);

/// The result of a membership change.
#[derive(Debug, Serialize)]
pub struct Report {
    region: String,
    added: Option<String>,
    removed: Option<String>,
    /// The members afterwards.
    members: MembersView,
    /// A sentence that says whether the removed node's process has ended.
    #[serde(skip)]
    ended: Option<String>,
}

impl Report {
    pub fn print(&self, json: bool) -> Done {
        if json {
            print_json(self);
        } else {
            print(&summary(self));
        }
        Ok(EXIT_DONE)
    }
}

pub async fn add(name: &str, args: &ChangeArgs) -> Result<Report, CliError> {
    let world = args.world.location().to_change().await?;
    let new_node = declared(&world, name)?;
    let cluster = Cluster::of(&world, new_node.region)?;
    let change = MemberChange { add: Some(arrival(&world, new_node, &cluster.client).await?), remove: None };
    cluster.execute(&change, (Some(name), None), args).await
}

pub async fn remove(name: &str, args: &ChangeArgs) -> Result<Report, CliError> {
    let world = args.world.location().to_change().await?;
    let (cluster, id) = Cluster::with_member(&world, name).await?;
    cluster.execute(&MemberChange { add: None, remove: Some(id) }, (None, Some(name)), args).await
}

pub async fn replace(old: &str, new: &str, args: &ChangeArgs) -> Result<Report, CliError> {
    let world = args.world.location().to_change().await?;
    let new_node = declared(&world, new)?;
    let cluster = Cluster::of(&world, new_node.region)?;
    let arrives = arrival(&world, new_node, &cluster.client).await?;
    let members = cluster.members().await?;
    let goes = members.members.iter().find(|member| member.name == old && member.id != arrives.id).map(|member| member.id);
    if goes.is_none() && !members.members.iter().any(|member| member.id == arrives.id) {
        return Err(unknown_member(old, &members));
    }
    cluster.execute(&MemberChange { add: Some(arrives), remove: goes }, (Some(new), Some(old)), args).await
}

/// Finds the node in the topology. If the node is missing, the error says what to add.
fn declared<'w>(world: &'w Deployment, name: &str) -> Result<NodeInRegion<'w>, CliError> {
    world.topology.node(name).ok_or_else(|| {
        let what = format!("{} declares no node {name:?}", world.topology.origin.display());
        let region = world.topology.clusters().next().map_or("REGION", |region| region.name.as_str());
        let near = nearest(name, world.topology.nodes().map(|member| member.node.name.as_str()));
        let near = near.map(|near| format!("did you mean {near:?}? Else ")).unwrap_or_default();
        let line = format!("{{ name = {name:?}, listen = \"HOST:PORT\" }}");
        CliError::usage(
            what,
            format!("{near}add {line} to the nodes of its region, for example [region.{region}], and repeat the command"),
        )
    })
}

/// Asks the new node for its id. If this machine has the world, the node is started first.
async fn arrival(world: &Deployment, new_node: NodeInRegion<'_>, client: &AdminClient) -> Result<NewMember, CliError> {
    let (name, address) = (&new_node.node.name, new_node.node.address());
    if hosts::has_hosts(world)? {
        hosts::await_node(world, new_node).await?;
    } else if world.dir.exists() {
        up::start_node(world, name).await?;
    }
    let health = client.health(&address).await.map_err(|error| {
        let mend = format!("start it there with `farshore node run {name}`, then repeat the command");
        CliError::failed(format!("{name} does not answer: {error}"), mend)
    })?;
    if health.name != *name || new_node.region.cluster.is_none_or(|cluster| cluster.0 != health.cluster) {
        let what = format!("{address} is node {} of {}, not {name} of {}", health.name, health.region, new_node.region.name);
        return Err(CliError::failed(what, "give each node an address of its own in the topology"));
    }
    Ok(NewMember { id: health.node, name: name.clone(), address })
}

fn unknown_member(name: &str, members: &MembersView) -> CliError {
    let names: Vec<&str> = members.members.iter().map(|member| member.name.as_str()).collect();
    let mend = match nearest(name, names.iter().copied()) {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("its nodes are {}", names.join(", ")),
    };
    CliError::usage(format!("the cluster has no node {name:?}"), mend)
}

/// A region's cluster, and the client that calls it.
struct Cluster<'w> {
    world: &'w Deployment,
    region: &'w RegionSpec,
    client: AdminClient,
}

impl<'w> Cluster<'w> {
    fn of(world: &'w Deployment, region: &'w RegionSpec) -> Result<Cluster<'w>, CliError> {
        Ok(Cluster { world, region, client: world.admin(CALL_DEADLINE)? })
    }

    /// Finds the cluster with a member of this name, even if the topology no longer declares the node.
    async fn with_member(world: &'w Deployment, name: &str) -> Result<(Cluster<'w>, u64), CliError> {
        let mut known = MembersView::default();
        for region in world.topology.clusters() {
            let cluster = Cluster::of(world, region)?;
            let view = cluster.members().await?;
            if let Some(member) = view.members.iter().find(|member| member.name == name) {
                return Ok((cluster, member.id));
            }
            known.members.extend(view.members);
        }
        Err(unknown_member(name, &known))
    }

    /// Asks the leader for the members. Waits for a leader.
    async fn members(&self) -> Result<MembersView, CliError> {
        let wait =
            self.world.context.wait(format!("the leader of {}", self.region.name), self.world.context.patience(SILENT_MAX));
        Ok(wait.retry(|| self.ask_members()).await?)
    }

    async fn ask_members(&self) -> Result<MembersView, AdminError> {
        match self.client.call_leader(&addresses(self.region), &AdminCall::Members).await? {
            (_, AdminAnswer::Members(view)) => Ok(view),
            (address, other) => Err(unexpected(&address, &other)),
        }
    }

    /// Takes steps until the change is complete.
    async fn execute(
        &self,
        change: &MemberChange,
        (new, old): (Option<&str>, Option<&str>),
        args: &ChangeArgs,
    ) -> Result<Report, CliError> {
        let progress = Progress::new(Unit::Nothing, args.json);
        progress.begin("changing the nodes", None);
        let wait = self
            .world
            .context
            .wait(format!("the nodes of {} to change", self.region.name), self.world.context.limit(args.timeout))
            .quiet();
        let members = loop {
            let stepped = wait.attempt(self.step(change, &progress)).await?;
            match stepped {
                Ok(Some(members)) => break members,
                Ok(None) => {}
                Err(error) if error.is_transient() => progress.set_message(&error.to_string()),
                Err(error) => return Err(error.into()),
            }
            wait.pause(progress.message(), POLL_EVERY).await?;
        };
        progress.finish();
        hosts::publish_nodes(self.world).await?;
        let ended = old.filter(|old| new != Some(*old)).map(|old| self.removed_process_state(old));
        Ok(Report {
            region: self.region.name.clone(),
            added: new.map(str::to_owned),
            removed: old.map(str::to_owned),
            members,
            ended,
        })
    }

    /// Reads the members and takes the next step. Returns the members when no step is left.
    async fn step(&self, change: &MemberChange, progress: &Progress) -> Result<Option<MembersView>, AdminError> {
        let view = self.ask_members().await?;
        let call = match plan::next(&view, change) {
            Step::Done => return Ok(Some(view)),
            Step::CatchUp(behind) => {
                let entries = behind.map(|behind| format!(": {}", counted(behind, "entry"))).unwrap_or_default();
                progress.set_message(&format!("the new node receives what it lacks{entries}"));
                return Ok(None);
            }
            Step::TakeIn => AdminCall::MemberAdd {
                member: change.add.clone().expect("only a wish with a new node takes one in"),
                instead_of: change.remove,
            },
            Step::Change => AdminCall::MemberChange { add: change.add.as_ref().map(|new| new.id), remove: change.remove },
        };
        self.client.call_leader(&addresses(self.region), &call).await?;
        progress.set_message("a step is done");
        Ok(None)
    }

    /// Says whether a removed node's process has ended. A node ends by itself when it learns that it was removed.
    fn removed_process_state(&self, old: &str) -> String {
        if !self.world.dir.exists() || hosts::has_hosts(self.world).unwrap_or(true) {
            return format!("{old} ends by itself when it learns of its removal");
        }
        match process::has_ended(&self.world.dir, old, self.world.context.at_most(ENDS_WITHIN)) {
            true => format!("{old} has ended; {} can be removed", self.world.dir.node(old).display()),
            false => format!("{old} still runs; it ends by itself when it learns of its removal"),
        }
    }
}

fn summary(report: &Report) -> String {
    let voters: Vec<&str> =
        report.members.members.iter().filter(|member| member.voter).map(|member| member.name.as_str()).collect();
    let did = match (&report.added, &report.removed) {
        (Some(new), Some(old)) => format!("{new} votes in {} in place of {old}", report.region),
        (Some(new), None) => format!("{new} votes in {}", report.region),
        (None, Some(old)) => format!("{old} was taken out of {}", report.region),
        (None, None) => String::new(),
    };
    let ended = report.ended.as_ref().map(|ended| format!("{ended}\n")).unwrap_or_default();
    format!("{did}; its voters are {}\n{ended}", voters.join(", "))
}
