//! Groups that [rest](farshore_primary::rest): their shared timer, and a time without clients.

use crate::common::Common;
use crate::faults::Faults;
use crate::net::Life;
use crate::nodes::{self, EU, HEARTBEAT, Loss, US};
use crate::plant::{self, Fault};
use crate::scenario::Scenario;
use crate::world::{look, step};
use farshore_primary::host::Host;
use farshore_primary::raft::types::Vote;
use farshore_primary::rest::GroupHost;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two checks.
const LOOK: Duration = Duration::from_millis(250);
/// The most checks until all groups of a healed world rest.
const SETTLE_LOOKS: u64 = 240;
/// The checks during which nothing must disturb a resting group. They span several ticks of control time.
const CALM_LOOKS: u64 = 60;
/// The most checks until a resting group has replaced a dead leader. They allow for some split votes.
const ELECTION_LOOKS: u64 = 20;

/// The timer of a process that also runs other groups.
pub async fn run_timer(group: Arc<GroupHost>, life: Arc<Life>) {
    for turn in 0.. {
        SimRuntime::sleep(HEARTBEAT).await;
        let fault = if life.node.consensus.is_leader() { Fault::RestingLeaderForgotten } else { Fault::RestingFollowerForgotten };
        if life.is_dead() || (group.is_resting() && plant::is(fault)) {
            return;
        }
        group.beat(&life.node, HEARTBEAT, true, turn).await;
    }
}

/// Runs a world without clients: in calm, while its leaders die, and among faults. All groups rest at the end.
pub async fn idle(common: &Arc<Common>, faults: &mut Faults, scenario: &Scenario) -> Result<(), String> {
    settle(common).await?;
    let before = votes(common);
    if wait(common, CALM_LOOKS, || votes(common) != before).await? {
        return Err("rest: a group that nothing disturbed has held an election".to_owned());
    }
    for cluster in [US, EU] {
        settle(common).await?;
        let leader = nodes::leader(&common.net, cluster).ok_or("rest: a group rests without a leader")?;
        nodes::kill(common, leader, Loss::Unflushed)?;
        if !wait(common, ELECTION_LOOKS, || nodes::leader(&common.net, cluster).is_some()).await? {
            return Err(format!("rest: cluster {cluster} does not replace its dead leader"));
        }
        nodes::start(common, leader, scenario.full_sync_every_us).await?;
    }
    settle(common).await?;
    for _ in 0..scenario.steps / 2 {
        step(common, faults).await?;
    }
    faults.heal().await?;
    settle(common).await
}

fn lives(common: &Common) -> impl Iterator<Item = Arc<Life>> {
    (0..common.net.count()).filter_map(|at| common.net.life(at))
}

fn votes(common: &Common) -> Vec<Vote> {
    lives(common).map(|life| life.node.consensus.progress().vote).collect()
}

/// Waits until the groups of all nodes rest.
pub async fn settle(common: &Common) -> Result<(), String> {
    if !wait(common, SETTLE_LOOKS, || lives(common).all(|life| life.node.host.is_resting())).await? {
        return Err("rest: an idle group does not come to rest".to_owned());
    }
    common.trace.say("all groups rest");
    Ok(())
}

/// Whether `is` becomes true within so many checks.
async fn wait(common: &Common, looks: u64, is: impl Fn() -> bool) -> Result<bool, String> {
    for _ in 0..looks {
        if is() {
            return Ok(true);
        }
        SimRuntime::sleep(LOOK).await;
        look(common)?;
    }
    Ok(false)
}
