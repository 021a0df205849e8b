//! Restarts nodes one after another: those of this machine, or of hosts that have joined by invitations. Each node hands over leadership before it stops, and must catch up before the next
//! node stops, so that no call fails.

use crate::deployment::running::has_hosts;
use crate::enrollment::restart as remote;
use crate::supervisor::Process;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::{NodeInRegion, StandbyKind};
use farshore_wire::admin::{AdminCall, MembersView};
use serde::Serialize;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_millis(100);
const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// How long a restarted node may take to catch up.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(600);

/// The outcome of [`Deployment::restart_nodes`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Restarts {
    pub restarted: Vec<Restarted>,
}

/// A node that has restarted and caught up.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Restarted {
    pub name: String,
    pub seconds: f64,
}

impl fmt::Display for Restarted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} restarted in {:.1} s", self.name, self.seconds)
    }
}

impl Deployment {
    /// Restarts the nodes with these names in this order; `None` means all, and on one machine then the declared workers. Each restart is reported as a step that is done.
    #[boxed]
    pub async fn restart_nodes(&self, names: Option<&[String]>) -> Result<Restarts, Error> {
        let has_hosts = has_hosts(self)?;
        if has_hosts && !self.dir.is_enrolled() {
            let fix =
                "run `systemctl restart farshore-node@NAME` on one host after another: a node hands over its leadership first";
            return Err(Error::invalid("the nodes of this deployment run on their own hosts", fix));
        }
        if !self.dir.exists() {
            let fix =
                "name the deployment's directory with --dir; elsewhere, `systemctl restart` does it: a node hands over first";
            return Err(Error { fix: fix.to_owned(), ..crate::deployment::running::no_deployment(self) });
        }
        // Two runs would each stop a node, and could take a cluster's majority.
        let _lock = self.dir.lock_for_change()?;
        if has_hosts {
            crate::enrollment::exclusion::check_alone(self, None).await?;
        }
        let members: Vec<NodeInRegion<'_>> = match names {
            Some(names) => names.iter().map(|name| self.node(name)).collect::<Result<_, _>>()?,
            None => self.topology.members().collect(),
        };
        if let Some(cold) = members.iter().find(|member| member.region.standby_kind(&member.node.name) == Some(StandbyKind::Cold))
        {
            let what = format!("{} is a cold standby node, which does not run", cold.node.name);
            return Err(Error::invalid(what, "leave it out; it reads the program and the topology when it is first started"));
        }
        let mut restarted = Vec::new();
        for member in members {
            let began = Instant::now();
            restart(self, member).await?;
            let done = Restarted { name: member.node.name.clone(), seconds: began.elapsed().as_secs_f64() };
            self.context.done(&done.to_string());
            restarted.push(done);
        }
        if names.is_none() && !has_hosts {
            self.supervisor_to("restart the workers")?.stop_workers(self).await?;
            self.run_declared_workers().await?;
        }
        Ok(Restarts { restarted })
    }
}

/// Restarts one node, once the other voters are healthy, and waits until the node has caught up.
pub(crate) async fn restart(deployment: &Deployment, member: NodeInRegion<'_>) -> Result<(), Error> {
    let name = &member.node.name;
    let volumes = deployment.groups_on(member).await?;
    if deployment.dir.is_enrolled() {
        let run = remote::present_run(deployment, member.node).await?;
        await_all(&volumes, member, Phase::Before).await?;
        remote::end_run(deployment, member.node, run).await?;
    } else {
        let (supervisor, process) = (deployment.supervisor_to(&format!("restart {name}"))?, Process::Node(name.clone()));
        // If the node is already down, restarting it cannot cost the quorum.
        if supervisor.runs(&deployment.dir, &process) {
            await_all(&volumes, member, Phase::Before).await?;
        }
        // In a task of its own, so that a caller who gives up does not leave the node stopped.
        let (deployment, name) = (deployment.clone(), name.clone());
        let turn = deployment.context.uninterrupted().await;
        let cycle = tokio::spawn(async move {
            let _turn = turn;
            deployment.stop_process(&process).await?;
            deployment.start_node(&name).await
        });
        cycle.await.map_err(|error| Error::failed(format!("the restart was broken off: {error}"), "repeat the command"))??;
    }
    await_all(&volumes, member, Phase::After).await?;
    deployment.context.next_step();
    Ok(())
}

async fn await_all(groups: &[Deployment], member: NodeInRegion<'_>, when: Phase) -> Result<(), Error> {
    for group in groups {
        await_voters(group, member, when).await?;
    }
    Ok(())
}

/// Before a node is stopped, or after it was started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Before,
    After,
}

/// Names of the unhealthy voters that the command must wait for: all other voters before the node stops, and the node itself after its
/// start.
fn missing(view: &MembersView, node: &str, when: Phase) -> Vec<String> {
    let names = view.unhealthy_voters().map(|member| member.name.clone());
    names.filter(|name| (name == node) == (when == Phase::After)).collect()
}

/// Waits until the voters of the node's cluster answer and have caught up. Otherwise stopping one node could cost the cluster its
/// quorum.
async fn await_voters(deployment: &Deployment, member: NodeInRegion<'_>, when: Phase) -> Result<(), Error> {
    let caller = deployment.caller(CALL_DEADLINE)?;
    let phase = if when == Phase::Before { "before" } else { "after" };
    let what = format!("the nodes of {} {phase} the restart of {}", member.region.name, member.node.name);
    let wait = deployment.context.wait(what, deployment.context.patience(CAUGHT_UP_WITHIN));
    loop {
        let missing = match wait.attempt(caller.ask(member.region, &AdminCall::Members)).await? {
            Ok(answer) => {
                let mut view: MembersView = answer.try_into()?;
                view.members.retain(|member| member.voter);
                // The leader counts a node as answering for some seconds after its death.
                let addresses = Vec::from_iter(view.members.iter().map(|member| member.address.clone()));
                for (member, health) in view.members.iter_mut().zip(caller.client().health_of_all(&addresses).await) {
                    member.answers = member.answers.filter(|_| health.is_ok());
                }
                missing(&view, &member.node.name, when)
            }
            Err(error) if error.is_transient() => vec![error.to_string()],
            Err(error) => return Err(error.into()),
        };
        if missing.is_empty() {
            return Ok(());
        }
        wait.pause(format!("missing or behind: {}", missing.join(", ")), POLL_EVERY).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::admin::MemberView;

    #[test]
    fn a_node_waits_for_each_of_the_others_and_then_for_itself() {
        let member = |name: &str, answers| MemberView {
            name: name.into(),
            voter: true,
            behind: Some(0),
            answers: Some(answers),
            ..MemberView::default()
        };
        let view =
            MembersView { members: vec![member("a", false), member("b", true), member("c", false)], ..MembersView::default() };
        assert_eq!(missing(&view, "a", Phase::Before), ["c"], "with two of three down, the third must stay up");
        assert_eq!(missing(&view, "b", Phase::Before), ["a", "c"]);
        assert_eq!(missing(&view, "a", Phase::After), ["a"]);
    }
}
