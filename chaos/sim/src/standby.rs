//! Hot standby nodes. One follows each cluster without a vote. At a drawn step a voter is lost, and an operator repeats the command that
//! puts the standby node in its place. The lost node returns afterwards with its old disk, and must disturb nothing.

use crate::common::Common;
use crate::nodes::{self, Loss};
use crate::oracle::Place;
use crate::plant::{self, Fault};
use crate::scenario::Scenario;
use crate::world::look;
use farshore_types::ClusterId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::time::Duration;

/// How long the operator waits for an answer, and between two attempts.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);
/// The most pauses until a healed world has replaced its voters.
const FINISH_PAUSES: u64 = 600;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The standby node follows, at least until this step.
    Following(u64),
    /// The voter at this position is lost.
    Replacing(usize),
    Done,
}

/// The standby nodes of a world.
pub struct Standby {
    common: Arc<Common>,
    full_sync_every_us: u64,
    stages: Vec<(ClusterId, Stage)>,
}

/// The position of a cluster's standby node.
fn place(common: &Common, cluster: ClusterId) -> usize {
    common.net.places(cluster)[nodes::NODES as usize]
}

impl Standby {
    /// Takes the standby nodes into their clusters.
    pub async fn join(common: &Arc<Common>, scenario: &Scenario) -> Result<Standby, String> {
        let mut stages = vec![];
        for cluster in common.net.clusters() {
            let member = nodes::member(&common.net, place(common, cluster));
            let id = member.id;
            nodes::ask(common, cluster, AdminCall::MemberAdd { member, instead_of: None }).await?;
            if plant::is(Fault::StandbyVotes) {
                nodes::ask(common, cluster, AdminCall::MemberChange { add: Some(id), remove: None }).await?;
            }
            stages.push((cluster, Stage::Following(common.dice.between(scenario.steps / 4, scenario.steps * 3 / 4))));
        }
        Ok(Standby { common: common.clone(), full_sync_every_us: scenario.full_sync_every_us, stages })
    }

    /// Does what is due at this step.
    pub async fn step(&mut self, step: u64) -> Result<(), String> {
        for at in 0..self.stages.len() {
            let (cluster, stage) = self.stages[at];
            self.stages[at].1 = match stage {
                Stage::Following(until) => {
                    self.check_has_no_vote(cluster)?;
                    if step < until { stage } else { self.lose_voter(cluster)?.map_or(stage, Stage::Replacing) }
                }
                Stage::Replacing(lost) if self.common.oracle.storages()[lost].place == Place::Replaced => {
                    nodes::start(&self.common, lost, self.full_sync_every_us).await?;
                    Stage::Done
                }
                _ => stage,
            };
        }
        Ok(())
    }

    /// Waits until each standby node votes in a lost node's place. All other faults have ended.
    pub async fn finish(&mut self) -> Result<(), String> {
        for _ in 0..FINISH_PAUSES {
            self.step(u64::MAX).await?;
            if self.stages.iter().all(|(_, stage)| *stage == Stage::Done) {
                return Ok(());
            }
            SimRuntime::sleep(PAUSE).await;
            look(&self.common)?;
        }
        Err("liveness: a standby node does not take the place of a lost voter".to_owned())
    }

    fn check_has_no_vote(&self, cluster: ClusterId) -> Result<(), String> {
        let (net, standby) = (&self.common.net, place(&self.common, cluster));
        let name = net.name(standby);
        for (at, life) in net.places(cluster).into_iter().filter_map(|at| Some((at, net.life(at)?))) {
            let votes = life.node.consensus.members().iter().any(|member| member.name == name && member.voter);
            if votes || (at == standby && life.node.consensus.is_leader()) {
                return Err(format!("standby: {name} votes, and no operator has asked for that"));
            }
        }
        Ok(())
    }

    /// Kills a voter for good and starts the operator, unless the cluster could not survive that now.
    fn lose_voter(&self, cluster: ClusterId) -> Result<Option<usize>, String> {
        let common = &self.common;
        let leader = nodes::leader(&common.net, cluster).filter(|_| common.dice.chance(500));
        let lost = leader.unwrap_or_else(|| common.net.places(cluster)[common.dice.below(nodes::NODES) as usize]);
        let is_whole = common.oracle.storages()[lost].disk.is_whole();
        if common.net.life(lost).is_none() || !is_whole || !nodes::others_are_whole(common, lost) {
            return Ok(None);
        }
        nodes::kill(common, lost, Loss::Unflushed)?;
        common.oracle.storages()[lost].place = Place::Lost;
        drop(SimRuntime::spawn(replace(common.clone(), cluster, lost)));
        Ok(Some(lost))
    }
}

/// Repeats the operator's command at every node until one has carried it out.
async fn replace(common: Arc<Common>, cluster: ClusterId, lost: usize) {
    let (new, old) = (nodes::member(&common.net, place(&common, cluster)), nodes::member(&common.net, lost));
    let call = AdminCall::MemberChange { add: Some(new.id), remove: Some(old.id) };
    while !common.is_over() {
        for life in common.net.places(cluster).into_iter().filter_map(|at| common.net.life(at)) {
            let answer = SimRuntime::timeout(PATIENCE, life.node.admin(call.clone())).await;
            if matches!(answer, Ok(AdminAnswer::Done)) && !life.is_dead() {
                common.trace.say(format!("{} votes in place of {}", new.name, old.name));
                common.oracle.storages()[lost].place = Place::Replaced;
                return;
            }
        }
        SimRuntime::sleep(PAUSE).await;
    }
}
