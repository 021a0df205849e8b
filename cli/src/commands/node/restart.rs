//! `farshore node restart`: restarts nodes of this machine one after another. Each node hands over leadership before it stops, and must
//! catch up before the next node stops, so that no call fails.

use super::RestartArgs;
use crate::commands::up;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use crate::world::process;
use farshore_control::Deployment;
use farshore_control::deployment::hosts;
use farshore_control::observe::addresses;
use farshore_types::topology::NodeInRegion;
use farshore_wire::admin::{AdminAnswer, AdminCall, MembersView};
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_millis(100);
const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// How long a restarted node may take to catch up.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(600);

#[derive(Debug, Serialize)]
struct Restarted {
    name: String,
    seconds: f64,
}

pub async fn run(args: &RestartArgs) -> Done {
    let world = args.world.location().running()?;
    if hosts::has_hosts(&world)? {
        let mend = "run `systemctl restart farshore-node@NAME` on one host after another: a node hands over its leadership first";
        return Err(CliError::usage("the nodes of this world run on their own hosts", mend));
    }
    if !world.dir.exists() {
        let what = format!("no world lives in {}", world.dir.root().display());
        return Err(CliError::usage(
            what,
            "name the world's directory with --dir; elsewhere, `systemctl restart` does it: a node hands over first",
        ));
    }
    let names: Vec<String> = match args.all {
        true => world.topology.nodes().map(|member| member.node.name.clone()).collect(),
        false => args.names.clone(),
    };
    let mut members = Vec::new();
    for name in &names {
        let member = world.topology.node(name);
        members
            .push(member.ok_or_else(|| CliError::usage(format!("the topology has no node {name:?}"), "see `farshore status`"))?);
    }
    let mut done = Vec::new();
    for member in members {
        let began = Instant::now();
        restart(&world, member).await?;
        let restarted = Restarted { name: member.node.name.clone(), seconds: began.elapsed().as_secs_f64() };
        if !args.json {
            print(&format!("{} restarted in {:.1} s\n", restarted.name, restarted.seconds));
        }
        done.push(restarted);
    }
    if args.json {
        print_json(&serde_json::json!({ "restarted": done }));
    }
    Ok(EXIT_DONE)
}

/// Restarts one node, once the other voters are healthy, and waits until the node has caught up.
pub async fn restart(world: &Deployment, member: NodeInRegion<'_>) -> Result<(), CliError> {
    // If the node is already down, restarting it cannot cost the quorum.
    if process::alive(&world.dir, &member.node.name).is_some() {
        await_voters(world, member, Phase::Before).await?;
    }
    process::stop_one(&world.dir, &member.node.name)?;
    up::start_node(world, &member.node.name).await?;
    await_voters(world, member, Phase::After).await?;
    world.context.next_step();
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
async fn await_voters(world: &Deployment, member: NodeInRegion<'_>, when: Phase) -> Result<(), CliError> {
    let client = world.admin(CALL_DEADLINE)?;
    let addresses = addresses(member.region);
    let phase = if when == Phase::Before { "before" } else { "after" };
    let what = format!("the nodes of {} {phase} the restart of {}", member.region.name, member.node.name);
    let wait = world.context.wait(what, world.context.patience(CAUGHT_UP_WITHIN));
    loop {
        let answer = wait.attempt(client.call_leader(&addresses, &AdminCall::Members)).await?;
        let missing = match answer {
            Ok((_, AdminAnswer::Members(view))) => missing(&view, &member.node.name, when),
            Ok((address, other)) => return Err(farshore_wire::admin_client::unexpected(&address, &other).into()),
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
