//! Searches for the primary in all clusters at once, and for a successor in the session's own, while the session's node does not answer.
//!
//! The session says hello to one node at a time, and each node of a lost region may hang. Discovery probes nodes with separate,
//! short-lived reader sessions. So it never opens the main session twice, and no refusal of a probe affects that session.

use super::driver::Driver;
use super::link::{self, CONNECT_MAX, Finder, LinkError};
use crate::backoff;
use farshore_types::{ClusterId, EpochId, Locked, Rank};
use farshore_wire::tls::Identity;
use farshore_wire::v1;
use futures::FutureExt;
use futures::future::{BoxFuture, select_all};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Most searches and silences end before this time, and need no discovery.
const BEGIN_AFTER: Duration = Duration::from_millis(250);
/// The search for a successor begins this much later, because an election takes time.
const SUCCESSOR_AFTER: Duration = Duration::from_secs(1);
/// First and longest pause between two probes of one node. The longest pause adds to the time of a failover.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A follower is asked once in this many rounds, while the leader that it has named answers.
const FOLLOWER_ROUNDS: u32 = 10;
/// A leader's answer counts for this long: a pause and the next probe.
const LEADS_FOR: Duration = PAUSE_MAX.saturating_mul(2);

/// A node that leads its cluster.
pub(super) struct Leader {
    node: String,
    welcome: v1::Welcome,
}

struct Discovery {
    identity: Identity,
    volume: String,
    group: u64,
    nodes: BTreeSet<String>,
    /// The newest rank that the client has seen. Nodes take the rank in a hello as proof that its epoch exists.
    newest_rank: Rank,
    /// The lowest acceptable rank. It is never sent, because an epoch of this rank need not exist.
    min_rank: Rank,
    accepts_mirror: bool,
    /// The node that the main session is connecting to.
    tried: watch::Receiver<String>,
    /// When each node has last answered as the leader of its cluster.
    leaders: Mutex<BTreeMap<String, Instant>>,
}

impl Discovery {
    async fn run(self) -> Leader {
        tokio::time::sleep(BEGIN_AFTER).await;
        let mut searches = Vec::new();
        for node in &self.nodes {
            searches.push(self.keep_asking(node).boxed());
        }
        select_all(searches).await.0
    }

    async fn keep_asking(&self, node: &str) -> Leader {
        let (mut failures, mut leader) = (0u32, String::new());
        loop {
            if !self.is_tried(node)
                && (failures.is_multiple_of(FOLLOWER_ROUNDS) || !self.leads(&leader))
                && let Some(found) = self.ask(node.to_owned(), &mut leader).await
                && !self.is_tried(&found.node)
            {
                return found;
            }
            tokio::time::sleep(backoff::delay(PAUSE_FIRST, PAUSE_MAX, failures)).await;
            failures = failures.saturating_add(1);
        }
    }

    fn is_tried(&self, node: &str) -> bool {
        *self.tried.borrow() == node
    }

    fn leads(&self, node: &str) -> bool {
        self.leaders.locked().get(node).is_some_and(|at| at.elapsed() < LEADS_FOR)
    }

    /// Records whether the node leads its cluster. Returns the leader that a follower names, or an empty text.
    fn record_answer(&self, node: &str, answer: Result<&v1::Welcome, &LinkError>) -> String {
        let mut leaders = self.leaders.locked();
        leaders.remove(node);
        match answer {
            Err(LinkError::Refused(refused)) if refused.kind() == v1::refused::Kind::NotLeader => refused.leader.clone(),
            Err(LinkError::Unreachable(_)) => String::new(),
            _ => {
                leaders.insert(node.to_owned(), Instant::now());
                String::new()
            }
        }
    }

    async fn ask(&self, mut node: String, leader: &mut String) -> Option<Leader> {
        let mut answer = link::probe(&self.identity, &node, CONNECT_MAX, (&self.volume, self.group), self.newest_rank).await;
        *leader = self.record_answer(&node, answer.as_ref());
        // The leader may have joined its cluster after the list was made.
        if let Err(LinkError::Refused(refused)) = &answer
            && !refused.leader.is_empty()
            && !self.nodes.contains(&refused.leader)
        {
            node.clone_from(&refused.leader);
            answer = link::probe(&self.identity, &node, CONNECT_MAX, (&self.volume, self.group), self.newest_rank).await;
        }
        let welcome = answer.ok()?;
        ((self.accepts_mirror || !welcome.mirror) && link::rank(&welcome) >= self.min_rank).then_some(Leader { node, welcome })
    }
}

impl Driver {
    /// Resolves when the session should move to another node. With `only_newer`, the present epoch's primary does not count.
    pub(super) fn discover(&self, only_newer: bool) -> BoxFuture<'static, Leader> {
        let Rank { failovers, epoch } = self.rank;
        let next = EpochId { cluster: ClusterId(epoch.cluster.0.saturating_add(1)), ..epoch };
        let min_rank = match &self.config.mirror {
            _ if !self.is_first() => return std::future::pending().boxed(),
            None if only_newer => Rank { failovers, epoch: next },
            None => self.rank,
            // A primary that a failover has replaced may never answer again to say that it is fenced.
            Some(own) if own.cluster == epoch.cluster => Rank { failovers: failovers + 1, ..Rank::default() },
            Some(_) => return std::future::pending().boxed(),
        };
        let mut nodes: BTreeSet<String> = self.config.nodes.iter().cloned().collect();
        nodes.extend(self.config.mirror.iter().flat_map(|mirror| mirror.others.clone()));
        if let Some(record) = self.config.stores.record() {
            nodes.extend(record.present().flat_map(|region| region.nodes.clone()));
            // The main session learns of a newer epoch of the present cluster.
            if min_rank > self.rank
                && let Some(present) = record.present().find(|region| region.cluster == Some(epoch.cluster))
            {
                nodes.retain(|node| !present.nodes.contains(node));
            }
        }
        if nodes.is_empty() {
            return std::future::pending().boxed();
        }
        Discovery { min_rank, accepts_mirror: false, ..self.any_leader(nodes, self.tried.subscribe()) }.run().boxed()
    }

    fn any_leader(&self, nodes: BTreeSet<String>, tried: watch::Receiver<String>) -> Discovery {
        Discovery {
            identity: self.config.identity.clone(),
            volume: self.config.volume.clone(),
            group: self.config.group,
            nodes,
            newest_rank: self.rank,
            min_rank: Rank::default(),
            accepts_mirror: true,
            tried,
            leaders: Mutex::default(),
        }
    }

    /// Resolves to another member of the group of `silent`, once that has proved its lead by a welcome. So a leader that is only slow keeps
    /// its clients.
    pub(super) fn successor_of(&self, silent: &str) -> BoxFuture<'static, String> {
        // Under an address that its group does not use, a node would pass for its own successor.
        if !self.members.contains(silent) {
            return std::future::pending().boxed();
        }
        let discovery = self.any_leader(self.members.clone(), watch::channel(silent.to_owned()).1);
        Box::pin(async move {
            tokio::time::sleep(SUCCESSOR_AFTER).await;
            discovery.run().await.node
        })
    }

    /// Sends the next hello to the node that discovery has found. No older epoch admits this client afterwards.
    pub(super) fn switch_to(&mut self, Leader { node, welcome }: Leader) {
        tracing::debug!(volume = self.config.volume, node, "the primary was found at another node");
        self.rank = self.rank.max(link::rank(&welcome));
        if self.config.mirror.as_ref().is_some_and(|own| u32::from(own.cluster.0) != welcome.cluster) {
            self.leave_mirror("a failover has replaced this region's cluster");
        }
        if !self.opened {
            // The hello that was given up may have opened a session.
            self.session = link::new_session_id();
        }
        self.finder.learn(&welcome.nodes);
        self.finder.point_to(node);
    }

    /// Makes the reader of one region's cluster a reader of the primary.
    pub(super) fn leave_mirror(&mut self, why: &str) {
        let Some(mirror) = self.config.mirror.take() else { return };
        tracing::warn!(volume = self.config.volume, "{why}: metadata comes from the primary now");
        self.config.nodes = [mirror.others, std::mem::take(&mut self.config.nodes)].concat();
        self.finder = Finder::new(self.config.nodes.clone());
    }
}
