//! Queries between nodes of a cluster besides Raft: a node's standing, and entries that the asking node's log no longer has.
//!
//! The leader regularly asks all members which version of the state machine they know, and announces the lowest (law 4). A node
//! that hears no leader for a while asks the others whether it is still a member, because it may have been removed while it was
//! away. If its cluster was recovered without it, any answer of the new generation removes it, even while it leads (decision 0099).

use super::raft::log::RaftLog;
use super::raft::{Consensus, PeerCall, PeerError, PeerTransport, generation_of_term, stored};
use super::voting::vote_of;
use crate::consensus::NodeDeps;
use crate::host::SharedHost;
use crate::machine::local;
use crate::machine::state::{State, Stopped};
use farshore_types::{LocalTime, Locked, NodeId, RaftIndex, Rank};
use farshore_wire::admin::MemberView;
use farshore_wire::recovery::first_epoch;
use farshore_wire::v1::{self, standing::Member as Belongs};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a peer may take to answer.
const ASK: Duration = Duration::from_millis(500);
/// Pause between two rounds of queries.
const ASK_EVERY_US: u64 = 1_000_000;
/// The same for a group that rests. Its loop runs once a second, so it asks in every fourth round.
const ASK_EVERY_RESTING_US: u64 = 3_500_000;
const _: () = assert!(2 * ASK_EVERY_RESTING_US < VERSION_VALID_US, "an answer outlasts one round that fails");
/// After so long without a leader, a node asks whether it is still a member.
const ORPHANED_US: u64 = 3_000_000;
/// A node that did not run for so long asks its peers before it serves again.
const AWAY_US: u64 = 5_000_000;
/// How long the peers may take to answer such a node, which has to connect first.
const ASK_ON_RETURN: Duration = Duration::from_secs(2);
/// Pause between two records that this node runs.
const AWAKE_EVERY: Duration = Duration::from_millis(500);
/// How long a member's answer is valid.
const VERSION_VALID_US: u64 = 10_000_000;
/// Largest answer with entries, in bytes (law 27).
const ENTRIES_BYTES: usize = 1 << 20;
/// Name of the small durable value that marks a removed node.
pub const REMOVED: &str = "removed";

/// Asks the other members, and answers them, besides Raft.
pub struct Peers {
    own: NodeId,
    /// The highest version of the state machine that this node knows (law 4).
    machine: u32,
    /// Addresses of the peers in the topology.
    topology: Vec<String>,
    consensus: Arc<dyn Consensus>,
    state: State,
    log: Arc<dyn RaftLog>,
    transport: Arc<dyn PeerTransport>,
    /// When a leader was heard last, on this node's boot clock.
    heard_us: AtomicU64,
    asked_us: AtomicU64,
    /// From this time on the node counts as having been away.
    away_us: AtomicU64,
    /// The version that each member knows, and when it answered.
    versions: Mutex<BTreeMap<u64, (u32, LocalTime)>>,
    stopping: AtomicBool,
    removed: AtomicBool,
}

impl From<Stopped> for PeerError {
    fn from(stopped: Stopped) -> Self {
        PeerError(stopped.to_string())
    }
}

impl Peers {
    pub(crate) fn new(deps: &NodeDeps) -> Self {
        Peers {
            own: deps.config.id,
            machine: deps.config.machine,
            topology: deps.config.peers.clone(),
            consensus: deps.consensus.clone(),
            state: deps.state.clone(),
            log: deps.log.clone(),
            transport: deps.transport.clone(),
            heard_us: AtomicU64::new(deps.host.boot_us()),
            asked_us: AtomicU64::new(0),
            away_us: AtomicU64::new(u64::MAX),
            versions: Mutex::default(),
            stopping: AtomicBool::new(false),
            removed: AtomicBool::new(false),
        }
    }

    /// Records that a leader was heard.
    pub fn heard(&self, now: LocalTime) {
        self.heard_us.store(now, Ordering::Relaxed);
    }

    /// Microseconds since a leader was heard.
    pub(crate) fn silence_us(&self, now: LocalTime) -> u64 {
        now.saturating_sub(self.heard_us.load(Ordering::Relaxed))
    }

    /// Tells peers from now on not to hand the leadership to this node, which is about to stop.
    pub fn begin_stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Whether the cluster has removed this node.
    pub fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Relaxed)
    }

    /// Answers a query of another node of this cluster.
    pub fn answer(&self, call: PeerCall, body: &[u8]) -> Result<Vec<u8>, PeerError> {
        let malformed = |error: prost::DecodeError| PeerError(format!("a query cannot be decoded: {error}"));
        match call {
            PeerCall::Entries => self.entries_for(v1::EntriesAsk::decode(body).map_err(malformed)?),
            _ => self.standing_for(v1::StandingAsk::decode(body).map_err(malformed)?),
        }
    }

    fn standing_for(&self, ask: v1::StandingAsk) -> Result<Vec<u8>, PeerError> {
        let removed = self.state.read(|kv| local::removed(kv, NodeId(ask.node)))?.is_some();
        let member = match removed {
            true => Belongs::Removed,
            false if self.consensus.members().iter().any(|member| member.id == ask.node) => Belongs::Member,
            false => Belongs::Unknown,
        };
        let stopping = self.stopping.load(Ordering::Relaxed);
        let generation = self.consensus.generation();
        Ok(v1::Standing { member: member.into(), stopping, machine: self.machine, generation }.encode_to_vec())
    }

    /// Returns entries of this node's log, but only applied ones, because others may still be truncated.
    fn entries_for(&self, ask: v1::EntriesAsk) -> Result<Vec<u8>, PeerError> {
        // Reads the index from the state, because openraft's metrics lag behind.
        let applied = self.state.read(local::applied)?;
        let to = RaftIndex(ask.to.min(applied.log_id.map_or(0, |id| stored(id.index).0)));
        let records = self.state.or_stop(self.log.read(RaftIndex(ask.from), to, ENTRIES_BYTES))?;
        let entries = records.into_iter().map(|(index, bytes)| v1::LogEntry { index: index.0, bytes: bytes.to_vec().into() });
        Ok(v1::Entries { entries: entries.collect() }.encode_to_vec())
    }

    /// Asks the node with this id and address for its standing, and whether it knows this node as a member.
    pub async fn standing_at(&self, id: u64, address: &str) -> Result<v1::Standing, PeerError> {
        self.standing_within(id, address, ASK).await
    }

    async fn standing_within(&self, id: u64, address: &str, within: Duration) -> Result<v1::Standing, PeerError> {
        let body = v1::StandingAsk { node: self.own.0 }.encode_to_vec();
        let answer = self.transport.call(id, address, PeerCall::Standing, body, within).await?;
        v1::Standing::decode(&answer[..]).map_err(|error| PeerError(format!("the answer cannot be decoded: {error}")))
    }

    /// Fetches the entries `from` to `to` (inclusive) from another member's log. Returns none if no member has the first of them.
    pub async fn entries(&self, from: RaftIndex, to: RaftIndex) -> Vec<(RaftIndex, Vec<u8>)> {
        let body = v1::EntriesAsk { from: from.0, to: to.0 }.encode_to_vec();
        for other in self.consensus.other_members() {
            let answer = self.transport.call(other.id, &other.address, PeerCall::Entries, body.clone(), ASK * 4).await;
            let Ok(answer) = answer.and_then(|bytes| v1::Entries::decode(&bytes[..]).map_err(|e| PeerError(e.to_string())))
            else {
                continue;
            };
            if answer.entries.first().is_some_and(|entry| entry.index == from.0) {
                return answer.entries.into_iter().map(|entry| (RaftIndex(entry.index), entry.bytes.to_vec())).collect();
            }
        }
        vec![]
    }

    /// Sends a round of queries if one is due. A leader asks for the standing of all members, and a node without a leader asks
    /// whether it is still a member.
    pub async fn poll_members(&self, now: LocalTime, is_resting: bool) {
        let leads = self.consensus.is_leader();
        if leads {
            self.heard(now);
        }
        let orphaned = now.saturating_sub(self.heard_us.load(Ordering::Relaxed)) > ORPHANED_US;
        let every_us = if is_resting { ASK_EVERY_RESTING_US } else { ASK_EVERY_US };
        let due = now.saturating_sub(self.asked_us.load(Ordering::Relaxed)) > every_us;
        if !due || !(leads || orphaned) {
            return;
        }
        self.asked_us.store(now, Ordering::Relaxed);
        let others = self.consensus.other_members();
        let asked = others.iter().map(|other| async { (other.id, self.standing_at(other.id, &other.address).await) });
        for (id, standing) in futures::future::join_all(asked).await {
            let Ok(standing) = standing else { continue };
            let mut versions = self.versions.locked();
            versions.insert(id, (standing.machine, now));
            drop(versions);
            if self.is_removed_by(&standing, leads) {
                return self.record_removed();
            }
        }
    }

    /// Whether a peer's answer says that this node is no member any more.
    fn is_removed_by(&self, standing: &v1::Standing, leads: bool) -> bool {
        // A node without a term is new, or has lost its directory. It belongs to no generation yet.
        let term = || vote_of(&*self.log).ok().flatten().map(|vote| vote.leader_id.term).filter(|term| *term > 0);
        let is_superseded = standing.generation > 0 && term().is_some_and(|term| generation_of_term(term) < standing.generation);
        is_superseded || (standing.member() == Belongs::Removed && !leads)
    }

    /// From now on this node asks its peers before it serves: at once, and after each pause of its process. Otherwise two nodes that
    /// return together would serve beside the cluster that was recovered without them.
    pub fn ask_on_return(self: &Arc<Self>, host: &SharedHost) {
        self.away_us.store(0, Ordering::Relaxed);
        let (peers, clock) = (Arc::downgrade(self), host.clone());
        host.spawn(async move {
            while let Some(peers) = peers.upgrade().filter(|peers| !peers.is_removed()) {
                let now = clock.boot_us();
                // A node without members is not covered by `poll_members`.
                if now >= peers.away_us.load(Ordering::Relaxed) || peers.consensus.members().is_empty() {
                    peers.ask_all_addresses().await;
                }
                peers.away_us.store(now + AWAY_US, Ordering::Relaxed);
                drop(peers);
                clock.pause(AWAKE_EVERY).await;
            }
        });
    }

    /// Asks whichever node has a peer's address now, because the recovered cluster may have replaced all nodes that this one knows.
    async fn ask_all_addresses(&self) {
        let members = self.consensus.other_members().into_iter().map(|member| member.address);
        let addresses: BTreeSet<String> = members.chain(self.topology.iter().cloned()).collect();
        let answers = addresses.iter().map(|address| self.standing_within(0, address, ASK_ON_RETURN));
        let answers = futures::future::join_all(answers).await;
        if answers.iter().flatten().any(|standing| self.is_removed_by(standing, self.consensus.is_leader())) {
            self.record_removed();
        }
    }

    /// Why this node must not answer as the primary of this epoch now, as far as its own cluster is concerned; `None` if it may.
    pub(crate) fn closed(&self, now: LocalTime, epoch: Rank) -> Option<&'static str> {
        if self.is_removed() || now >= self.away_us.load(Ordering::Relaxed) {
            return Some("it was away, and asks its peers whether it is still a member");
        }
        (epoch.epoch.number < first_epoch(self.consensus.generation())).then_some("its recovery has not started an epoch yet")
    }

    /// Asks the other members which version they know. Returns their names, each with `None` if it does not answer.
    pub async fn ask_versions(&self) -> Vec<(String, Option<u32>)> {
        let ask = async |other: MemberView| {
            let standing = self.standing_at(other.id, &other.address).await;
            (other.name, standing.ok().map(|standing| standing.machine))
        };
        futures::future::join_all(self.consensus.other_members().into_iter().map(ask)).await
    }

    /// Records that this node was removed, so that it stops now and refuses every later start.
    fn record_removed(&self) {
        if let Err(error) = self.log.store_small(REMOVED, b"1") {
            tracing::warn!(%error, "could not record that this node was removed; it will ask again");
        }
        self.removed.store(true, Ordering::Relaxed);
    }

    /// The highest version of the state machine that every member knows; `None` while a member has not answered lately.
    pub fn machine_of_all(&self, now: LocalTime) -> Option<u32> {
        let mut others = self.consensus.other_members();
        let versions = self.versions.locked();
        let heard =
            |id: u64| versions.get(&id).filter(|(_, at)| now.saturating_sub(*at) < VERSION_VALID_US).map(|(machine, _)| *machine);
        let all: Option<Vec<u32>> = others.drain(..).map(|other| heard(other.id)).collect();
        all.map(|all| all.into_iter().chain([self.machine]).min().unwrap_or(self.machine))
    }
}
