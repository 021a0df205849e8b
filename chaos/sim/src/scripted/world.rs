//! What the tasks of a scripted world share: its mounts, the record of its programs, and the histories of its zones.

use super::script::Script;
use super::truth::Truth;
use crate::common::Common;
use crate::net::{Group, Life};
use crate::regions::Mounts;
use crate::zones::land::{Land, Sights};
use crate::zones::programs::{Program, Run};
use crate::zones::tenants::Site;
use farshore_types::zone::ZoneId;
use farshore_types::{AnyOp, ClusterId, Ino, Locked, LogIndex, Rank, Sequence, SessionId};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::handover::{At, HandoverCall, Standing};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

pub const ZONES: [ZoneId; 3] = [ZoneId(0), ZoneId(1), ZoneId(2)];
/// The time limit of an operator's call.
pub const CALL_PATIENCE: Duration = Duration::from_secs(2);

/// Names a request within its zone.
pub type RequestId = (SessionId, Sequence);

/// Names the epochs between two failovers by the first of them. Rival failovers have the same count, and still differ in this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct History(pub Rank);

pub struct Sent {
    pub op: AnyOp,
    pub sent_us: u64,
    /// When its client heard that, and in which history.
    pub succeeded: Option<(u64, History)>,
    /// As [`crate::zones::session::Session::lock`].
    pub lock: Option<(ZoneId, u64)>,
}

/// A numbered file, which its writer has begun after the turn before it had ended.
#[derive(Clone, Copy)]
pub struct Turn {
    pub parent: Ino,
    /// The history in which it was made; `None` without an answer.
    pub made: Option<History>,
}

/// What programs and operators have done and heard.
#[derive(Default)]
pub struct Record {
    pub requests: BTreeMap<(ZoneId, RequestId), Sent>,
    pub turns: Vec<Turn>,
    /// When each program in each region has last finished a round of its work.
    pub rounds_us: BTreeMap<(Program, ClusterId), u64>,
    /// The last grant of each zone's lock in each history: its index, and its holder.
    pub grants: BTreeMap<(History, ZoneId), (u64, SessionId)>,
    /// The secret of the newest token.
    pub secret: String,
    /// The secrets of revoked tokens, each with the history of its revocation.
    pub revoked: BTreeMap<String, History>,
    /// The failovers that operators have ordered, by their counts and targets.
    pub promotions: BTreeMap<(u32, ClusterId), At>,
    /// The history of each epoch that a zone 0 has begun.
    pub histories: BTreeMap<Rank, History>,
    /// Whether entries may be gone from all logs, so that a manifest can stay incomplete.
    pub has_lost_logs: bool,
    /// The zone that went back to older disks. No log may be left to tell what it has lost.
    pub reverted: Option<ZoneId>,
    /// The index of zone 0 at which the operator has heard that the quotas are exact, by its epoch.
    pub exact: BTreeMap<Rank, LogIndex>,
    /// What writers have heard of the land's inodes.
    pub sights: Sights,
    /// The sessions that have got the land's lock, and have not begun to give it back.
    pub keepers: BTreeSet<(History, SessionId)>,
    /// The kinds of events that have occurred.
    pub events: BTreeSet<&'static str>,
}

impl Record {
    pub fn history(&self, epoch: Rank) -> History {
        self.histories.get(&epoch).copied().unwrap_or_default()
    }

    /// Whether several histories have this count of failovers.
    pub fn has_rivals(&self, failovers: u32) -> bool {
        let mut having = self.histories.values().filter(|history| history.0.failovers == failovers);
        having.next().is_some_and(|first| having.any(|other| other != first))
    }

    /// Whether a failover that may end this history has begun or was ordered.
    pub fn is_challenged(&self, history: History) -> bool {
        self.promotions.keys().any(|(count, _)| *count > history.0.failovers)
            || self.histories.values().any(|other| *other != history && other.0.failovers >= history.0.failovers)
    }
}

pub struct World {
    pub common: Arc<Common>,
    pub script: Script,
    pub mounts: Mounts,
    /// The side channel through which writers take turns.
    pub baton: tokio::sync::Mutex<()>,
    /// The sessions in which a script itself writes, by their regions.
    pub scripted: Mutex<BTreeMap<ClusterId, Run>>,
    /// Whether the workers run.
    pub has_workers: watch::Sender<bool>,
    /// Empty in a world without tenants.
    pub site: OnceLock<Site>,
    /// Empty in a world without moves.
    pub land: OnceLock<Land>,
    record: Mutex<Record>,
    truth: Mutex<Truth>,
}

impl Script {
    pub(super) fn groups(&self) -> impl Iterator<Item = Group> {
        self.regions.iter().flat_map(|&cluster| ZONES[..self.last_zones.into()].iter().map(move |&zone| Group { cluster, zone }))
    }
}

impl World {
    pub fn new(common: Arc<Common>, script: Script) -> Arc<World> {
        Arc::new(World {
            common,
            script,
            mounts: Mounts::default(),
            baton: Default::default(),
            scripted: Mutex::default(),
            has_workers: watch::Sender::new(true),
            site: OnceLock::new(),
            land: OnceLock::new(),
            record: Mutex::default(),
            truth: Mutex::default(),
        })
    }

    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.locked()
    }

    /// The histories, with all that any node has applied by now. The caller must not hold the record.
    pub fn truth(&self) -> MutexGuard<'_, Truth> {
        let mut truth = self.truth.locked();
        self.judge(truth.read_disks(self));
        truth
    }

    pub fn judge(&self, checked: Result<(), String>) {
        if let Err(what) = checked {
            self.common.trace.broken(what);
        }
    }

    pub fn say(&self, line: String) {
        self.common.trace.say(line);
    }

    pub fn trace_nodes(&self) {
        let net = &self.common.net;
        for node in (0..net.count()).filter_map(|at| Some(net.life(at)?.node.clone())) {
            let (progress, tenure, stop) = (node.consensus.progress(), node.state.role(), node.registry.stop_reason());
            self.say(format!("{} is {tenure:?}, stopped by {stop:?}: {progress:?}", node.config.name));
        }
    }

    pub fn note(&self, event: &'static str) {
        self.record().events.insert(event);
    }

    /// Sleeps for a drawn number of milliseconds within these bounds.
    pub async fn dawdle(&self, low: u64, high: u64) {
        self.dawdle_us((low * 1000, high * 1000)).await;
    }

    pub async fn dawdle_us(&self, (low, high): (u64, u64)) {
        SimRuntime::sleep(Duration::from_micros(self.common.dice.between(low, high))).await;
    }

    /// Whether a failover has begun or was ordered.
    pub fn has_failed_over(&self) -> bool {
        drop(self.truth());
        self.record().is_challenged(History::default())
    }

    /// The highest epoch that any zone 0 has begun.
    pub fn rank(&self) -> Rank {
        self.truth().winner(ZoneId::FIRST).facts().rank
    }

    pub fn history(&self, epoch: Rank) -> History {
        drop(self.truth());
        self.record().history(epoch)
    }

    /// One of the nodes that believe to lead a group.
    pub fn leader(&self, group: Group) -> Option<Arc<Life>> {
        let net = &self.common.net;
        let lives = net.places(group).into_iter().filter_map(|at| net.life(at));
        net.dice.pick(&lives.filter(|life| life.node.consensus.is_leader()).collect::<Vec<_>>())
    }

    /// Sends an operator's call to a group's leader once; `None` without a leader or an answer.
    pub async fn call(&self, group: Group, call: AdminCall) -> Option<AdminAnswer> {
        let life = self.leader(group)?;
        SimRuntime::timeout(CALL_PATIENCE, life.node.admin(call)).await.ok().filter(|_| !life.is_dead())
    }

    /// The same, and `None` also if the call fails.
    pub async fn succeeded(&self, group: Group, call: AdminCall) -> Option<AdminAnswer> {
        let has_failed = |it: &AdminAnswer| {
            matches!(it, AdminAnswer::NotLeader { .. } | AdminAnswer::NotYet { .. } | AdminAnswer::Failed { .. })
        };
        self.call(group, call).await.filter(|answer| !has_failed(answer))
    }

    pub async fn hand_over(&self, group: Group, step: HandoverCall) -> Option<AdminAnswer> {
        self.call(group, AdminCall::Handover { step }).await
    }

    /// A group's standing, from a node that has proven its lead.
    pub async fn standing(&self, group: Group) -> Option<Standing> {
        let AdminAnswer::Standing(standing) = self.hand_over(group, HandoverCall::Standing { heard: None }).await? else {
            return None;
        };
        standing.leader.is_some().then_some(*standing)
    }
}
