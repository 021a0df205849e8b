//! Lets the idle groups of a node rest, so that many volumes cost little (decision 0120).
//!
//! A group rests on a node while it has a leader, no client and no new entries but the ticks of control time. Its loops then poll once a
//! second, and its Raft timer is parked. One timer for all groups takes its place: it makes leaders send heartbeats, less often but within
//! their lease, and gives a follower its own timer back before an election can be due. The heartbeats are Raft's own, so no rule of
//! consensus changes. A node's only group never rests.

use crate::grpc::Routes;
use crate::host::{Host, OsHost, SharedHost, Task, Work, Worker};
use crate::node::Node;
use farshore_macros::boxed;
use farshore_types::{LocalTime, Locked};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

/// A group rests after so long without activity. Two ticks of control time are further apart.
const IDLE_US: u64 = 3_000_000;
/// The loops of resting groups run at the multiples of this time, so that their calls to peers leave together.
const ROUND_US: u64 = 1_000_000;
/// The part of a leader's lease, in percent, that may pass between two heartbeats of a resting group.
const LEASE_PERCENT: u128 = 60;

/// What a group has done lately.
#[derive(Debug, Default)]
struct Activity {
    active_us: LocalTime,
    /// The last applied entry of the Raft log, and when it was first seen.
    applied: (u64, LocalTime),
    /// The last applied shared entry.
    shared: u64,
}

impl Activity {
    /// Records a newly applied entry of the Raft log. One local entry alone is a tick, and no activity.
    fn applied(&mut self, now: LocalTime, applied: u64, shared: u64) {
        let is_alone = applied == self.applied.0 + 1 && now.saturating_sub(self.applied.1) >= IDLE_US;
        if !is_alone || shared != self.shared {
            self.active_us = now;
        }
        (self.applied, self.shared) = ((applied, now), shared);
    }

    fn is_idle(&self, now: LocalTime) -> bool {
        now.saturating_sub(self.active_us) >= IDLE_US
    }
}

/// The machine, for one of the groups of a process.
pub struct GroupHost {
    machine: SharedHost,
    resting: watch::Sender<bool>,
    activity: Mutex<Activity>,
}

impl Default for GroupHost {
    fn default() -> Self {
        GroupHost::on(Arc::new(OsHost))
    }
}

impl std::fmt::Debug for GroupHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupHost").field("resting", &self.is_resting()).finish_non_exhaustive()
    }
}

impl GroupHost {
    /// A group that is awake.
    pub fn on(machine: SharedHost) -> Self {
        let activity = Mutex::new(Activity { active_us: machine.boot_us(), ..Activity::default() });
        GroupHost { machine, resting: watch::Sender::new(false), activity }
    }

    /// One beat of the timer that all groups of a process share. It comes every `heartbeat`, and `turn` grows by one each time.
    pub async fn beat(&self, node: &Node, heartbeat: Duration, may_rest: bool, turn: usize) {
        let rests = self.observe(node, may_rest);
        node.consensus.run_timer(!rests);
        if rests && node.consensus.is_leader() {
            // A heartbeat that got no majority is repeated at once, while the lease still lasts.
            let stride = stride(heartbeat, node.config.election.1);
            let is_turn = turn.is_multiple_of(stride as usize);
            node.consensus.send_heartbeats((!is_turn).then(|| heartbeat * stride + heartbeat / 2)).await;
        }
    }

    /// Ends the group's rest, and the pauses of its loops.
    pub fn wake(&self) {
        self.activity.locked().active_us = self.boot_us();
        self.set_resting(false);
    }

    fn set_resting(&self, rests: bool) {
        self.resting.send_if_modified(|resting| std::mem::replace(resting, rests) != rests);
    }

    /// Decides whether the group rests now.
    fn observe(&self, node: &Node, may_rest: bool) -> bool {
        let (now, progress, mut has_clients) = (self.boot_us(), node.consensus.progress(), false);
        node.registry.each(|_, _| has_clients = true);
        // A follower cannot stand for election before the lease of its leader has ended.
        let has_leader = progress.leads || u128::from(node.peers.silence_us(now)) < node.config.election.1.as_micros();
        let applied = progress.applied.map_or(0, |id| id.index);
        let mut activity = self.activity.locked();
        if applied != activity.applied.0 {
            activity.applied(now, applied, node.state.header().map_or(0, |header| header.index.0));
        }
        if has_clients || !has_leader || !may_rest {
            activity.active_us = now;
        }
        let rests = activity.is_idle(now);
        self.set_resting(rests);
        rests
    }
}

impl Host for GroupHost {
    fn wall_us(&self) -> u64 {
        self.machine.wall_us()
    }

    fn boot_us(&self) -> u64 {
        self.machine.boot_us()
    }

    fn random(&self) -> [u8; 16] {
        self.machine.random()
    }

    fn run(&self, work: Work) {
        self.machine.run(work);
    }

    fn worker(&self, name: &str) -> Box<dyn Worker> {
        self.machine.worker(name)
    }

    fn start(&self, task: Task) {
        self.machine.start(task);
    }

    fn sleep(&self, time: Duration) -> Task {
        self.machine.sleep(time)
    }

    fn pause(&self, time: Duration) -> Task {
        if !self.is_resting() {
            return self.sleep(time);
        }
        let (mut resting, until_round) = (self.resting.subscribe(), Duration::from_micros(ROUND_US - self.boot_us() % ROUND_US));
        let machine = self.machine.clone();
        Box::pin(async move {
            let woken = async move { resting.wait_for(|rests| !*rests).await.is_ok() };
            // The round and the end of the rest both end the pause.
            machine.timeout(until_round, woken).await;
        })
    }

    fn is_resting(&self) -> bool {
        *self.resting.borrow()
    }
}

/// After how many intervals a resting leader sends the next heartbeat.
fn stride(heartbeat: Duration, lease: Duration) -> u32 {
    let intervals = lease.as_micros() * LEASE_PERCENT / 100 / heartbeat.as_micros().max(1);
    u32::try_from(intervals).unwrap_or(u32::MAX).max(1)
}

/// The timer of all resting groups. `heartbeat` is the interval of Raft's heartbeats. Runs until it is aborted.
#[boxed]
pub async fn run(routes: Arc<Routes>, heartbeat: Duration) {
    let mut interval = tokio::time::interval(heartbeat);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for round in 0usize.. {
        interval.tick().await;
        let groups = routes.serving();
        for (at, group) in groups.iter().enumerate() {
            // The groups take turns.
            group.host.beat(&group.node, heartbeat, groups.len() > 1, round + at).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn a_tick_leaves_a_group_idle_and_any_other_entry_does_not() {
        let idle_after = |entries: &[(u64, u64, u64)]| {
            let mut activity = Activity::default();
            entries.iter().for_each(|&(at, applied, shared)| activity.applied(at * SECOND, applied, shared));
            activity.is_idle(11 * SECOND)
        };
        assert!(idle_after(&[(5, 1, 0), (10, 2, 0)]), "two ticks");
        assert!(!idle_after(&[(5, 1, 0), (10, 2, 1)]), "a shared entry");
        assert!(!idle_after(&[(5, 1, 0), (10, 3, 0)]), "two entries at once");
        assert!(!idle_after(&[(9, 1, 0), (10, 2, 0)]), "one entry soon after another");
        assert!(idle_after(&[(5, 7, 7)]), "long ago");
    }

    #[test]
    fn a_resting_leader_has_time_to_repeat_a_heartbeat_within_its_lease() {
        let stride = |heartbeat, lease| stride(Duration::from_millis(heartbeat), Duration::from_millis(lease));
        assert_eq!([stride(75, 400), stride(100, 201), stride(10, 1000)], [3, 1, 60]);
    }

    #[tokio::test]
    async fn waking_a_group_ends_the_pauses_of_its_loops() {
        let host = GroupHost::default();
        assert!(host.pause(Duration::from_secs(3600)).now_or_never().is_none());
        host.set_resting(true);
        let pause = host.pause(Duration::from_secs(3600));
        host.wake();
        assert!(pause.now_or_never().is_some() && !host.is_resting());
    }
}
