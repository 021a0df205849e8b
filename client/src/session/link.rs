//! Connects to one node (dial, hello, welcome), and searches for the node that leads.

use crate::backoff;
use crate::error::ConnectError;
use bytes::Bytes;
use farshore_types::{
    BlockKey, Capabilities, ClusterId, EpochId, ErrorKind, Grant, PREVIOUS_VERSION, Query, QueryReply, Rank, SessionId,
    SessionInfo, VolumeRecord,
};
use farshore_wire::health::REPORT_EVERY;
use farshore_wire::tls::Identity;
use farshore_wire::v1::{self, client_frame::Frame as Send, server_frame::Frame as Recv};
use farshore_wire::{decode, dial, encode, header};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Most frames that wait for the transport. Further ones stay in the driver's outbox.
const OUTGOING_MAX: usize = 16;
/// How long a node may take to accept a connection. A slower node is usually down. If no node answers at all, the line may be slow
/// and full, and each attempt takes twice as long as the last round's, up to `CONNECT_MAX`.
const CONNECT_FIRST: Duration = Duration::from_secs(2);
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(10);
/// How long a node may take to answer a hello. A leader answers after one commit.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after each round in which no node served. It grows from `RETRY_FIRST` to `RETRY_SOON` during the first
/// `SOON_ROUNDS` rounds, since an election may be going on, and then to `RETRY_MAX`.
const RETRY_FIRST: Duration = Duration::from_millis(25);
const RETRY_SOON: Duration = Duration::from_millis(100);
const SOON_ROUNDS: u32 = 40;
const RETRY_MAX: Duration = Duration::from_secs(2);
/// Most nodes that the client remembers in addition to those of the configuration.
const LEARNED_MAX: usize = 16;
/// Shortest session lease that a client assumes, also when a welcome names none.
const LEASE_MIN: Duration = Duration::from_secs(1);
/// Most leader hints in a row that are followed without a delay. With more, the nodes only refer to each other.
const HINTS_MAX: u32 = 4;
/// Time limit for sending the goodbye, for the end of the stream after it, and for a welcome that is under way when the session closes.
pub(super) const GOODBYE_TIMEOUT: Duration = Duration::from_secs(2);

/// An established stream.
pub(crate) struct Link {
    pub out: mpsc::Sender<v1::ClientFrame>,
    pub inbound: Streaming<v1::ServerFrame>,
    pub welcome: v1::Welcome,
    pub grant: Grant,
    /// The leader's clock when it sent the welcome.
    pub now_us: u64,
}

impl Link {
    /// The session lease that the cluster gives.
    pub fn lease(&self) -> Duration {
        Duration::from_millis(u64::from(self.welcome.lease_ms)).max(LEASE_MIN)
    }

    /// Ticks when the session is to be renewed.
    pub fn renewals(&self) -> Interval {
        let mut renewals = tokio::time::interval(renewed_every(self.lease()));
        renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
        renewals
    }
}

/// The interval between renewals. Renewals also carry health reports, so even a long lease is renewed every [`REPORT_EVERY`].
fn renewed_every(lease: Duration) -> Duration {
    (lease / 3).min(REPORT_EVERY)
}

/// Why a node did not open a stream.
#[derive(Debug)]
pub(crate) enum LinkError {
    Refused(v1::Refused),
    /// No connection, or an invalid answer.
    Unreachable(String),
}

impl LinkError {
    /// The error as a message for people.
    pub fn text(&self, node: &str) -> String {
        match self {
            LinkError::Refused(refused) => format!("{node}: {:?}: {}", refused.kind(), refused.text),
            LinkError::Unreachable(text) => format!("{node}: {text}"),
        }
    }
}

pub(crate) fn frame(frame: Send) -> v1::ClientFrame {
    v1::ClientFrame { frame: Some(frame) }
}

/// The report that a reader in `region` had to fetch these blocks from another region.
pub(super) fn prioritise(blocks: impl Iterator<Item = BlockKey>, region: u32) -> v1::ClientFrame {
    let blocks = blocks.map(|block| v1::Block { slice: block.slice.0, index: block.index, size: block.size }).collect();
    frame(Send::Prioritise(v1::Prioritise { blocks, region: Some(region) }))
}

/// Dials `node`, which may take as long as `connect_timeout`, sends `hello` and waits for the welcome.
pub(crate) async fn open(
    identity: &Identity,
    node: &str,
    connect_timeout: Duration,
    mut hello: v1::Hello,
) -> Result<Link, LinkError> {
    let unreachable = |error: &dyn std::fmt::Display| LinkError::Unreachable(error.to_string());
    let mut client = dial::session(identity, node, connect_timeout).await.map_err(|error| unreachable(&error))?;
    let (out, outgoing) = mpsc::channel(OUTGOING_MAX);
    hello.header.get_or_insert_default().token = identity.token();
    out.try_send(frame(Send::Hello(hello))).expect("the queue is new and empty");
    let shake = async {
        let mut inbound = client
            .open(dial::request(identity, ReceiverStream::new(outgoing)))
            .await
            .map_err(|status| unreachable(&status))?
            .into_inner();
        let first = inbound.message().await.map_err(|status| unreachable(&status))?;
        let now_us = first.as_ref().map_or(0, |message| message.now_us);
        match first.and_then(|message| message.frame) {
            Some(Recv::Welcome(welcome)) => Ok((inbound, welcome, now_us)),
            Some(Recv::Refused(refused)) => Err(LinkError::Refused(refused)),
            Some(_) => Err(LinkError::Unreachable("the node did not begin with a welcome".to_owned())),
            None => Err(LinkError::Unreachable("the node closed the stream".to_owned())),
        }
    };
    let (inbound, welcome, now_us) = tokio::time::timeout(HELLO_TIMEOUT, shake)
        .await
        .map_err(|_| LinkError::Unreachable(format!("no welcome within {} s", HELLO_TIMEOUT.as_secs())))??;
    if !farshore_wire::PROTOCOLS.contains(&welcome.protocol) {
        let text = format!("the node speaks protocol {}, this client {}", welcome.protocol, farshore_wire::PROTOCOL);
        return Err(LinkError::Unreachable(text));
    }
    // A leader of the previous release still serves older versions. A mirror's version follows that of its primary.
    if welcome.machine < PREVIOUS_VERSION && !welcome.mirror {
        let text = format!("the volume is at version {}: restart its nodes with this program, which raises it", welcome.machine);
        return Err(LinkError::Refused(v1::Refused { kind: v1::refused::Kind::Unsupported.into(), text, ..Default::default() }));
    }
    let grant = grant(&welcome).map_err(|error| unreachable(&error))?;
    Ok(Link { out, inbound, welcome, grant, now_us })
}

/// Tells the cluster to end the session now, and not when its lease expires.
pub(crate) async fn say_goodbye(mut link: Link) {
    let goodbye = link.out.send(frame(Send::Goodbye(v1::Goodbye {})));
    let _ = tokio::time::timeout(GOODBYE_TIMEOUT, goodbye).await;
    drop(link.out);
    // Other frames may come first. A process that ended on one of those would lose its goodbye.
    let ended = async { while let Ok(Some(_)) = link.inbound.message().await {} };
    let _ = tokio::time::timeout(GOODBYE_TIMEOUT, ended).await;
}

/// Decides which node to try next: first a hint, then all nodes in turn. The nodes that the cluster reported last come
/// before those of the configuration.
#[derive(Debug)]
pub(crate) struct Finder {
    nodes: Vec<String>,
    /// Number of nodes from the configuration. They are at the end of `nodes`.
    configured: usize,
    at: usize,
    hint: Option<String>,
    hints: u32,
    failures: u32,
    /// Attempts in a row to which no node has answered anything.
    unanswered: u32,
}

impl Finder {
    pub fn new(nodes: Vec<String>) -> Finder {
        assert!(!nodes.is_empty(), "a session is only started with nodes to try");
        let configured = nodes.len();
        Finder { nodes, configured, at: 0, hint: None, hints: 0, failures: 0, unanswered: 0 }
    }

    /// Adds the nodes that the cluster reports, since all nodes of the configuration may be gone by now.
    pub fn learn(&mut self, addresses: &[String]) {
        if addresses.is_empty() {
            return;
        }
        let now = self.node();
        let configured = self.nodes.split_off(self.nodes.len() - self.configured);
        self.nodes = addresses.iter().take(LEARNED_MAX).filter(|node| !configured.contains(node)).cloned().collect();
        self.nodes.extend(configured);
        match self.nodes.iter().position(|known| *known == now) {
            Some(at) => self.at = at,
            None => (self.at, self.hint) = (0, Some(now)),
        }
    }

    /// Makes `node` the next node to try.
    pub fn point_to(&mut self, node: String) {
        (self.hint, self.hints, self.failures) = (Some(node), 0, 0);
    }

    pub fn nodes(&self) -> &[String] {
        &self.nodes
    }

    /// The node to try now.
    pub fn node(&self) -> String {
        self.hint.clone().unwrap_or_else(|| self.nodes[self.at].clone())
    }

    /// How long it may take to connect to [`Finder::node`].
    pub fn connect_timeout(&self) -> Duration {
        let rounds = self.unanswered / self.nodes.len() as u32;
        CONNECT_FIRST.saturating_mul(1 << rounds.min(8)).min(CONNECT_MAX)
    }

    /// Records that the node served. It will be tried first next time.
    pub fn served(&mut self) {
        (self.hints, self.failures, self.unanswered) = (0, 0, 0);
        let node = self.node();
        if let Some(at) = self.nodes.iter().position(|known| *known == node) {
            self.at = at;
            self.hint = None;
        }
    }

    /// Records that the node did not serve, and which leader it named. Returns the delay before the next attempt.
    pub fn failed(&mut self, leader: Option<&str>) -> Duration {
        let was_hint = self.hint.take();
        let new_hint = leader.filter(|leader| !leader.is_empty() && was_hint.as_deref() != Some(*leader));
        if let Some(leader) = new_hint
            && self.hints < HINTS_MAX
        {
            self.hints += 1;
            self.hint = Some(leader.to_owned());
            return Duration::ZERO;
        }
        // Moves on also after a hint that failed. The node that gave it, perhaps a mirror's follower, would give the
        // same hint again.
        self.at = (self.at + 1) % self.nodes.len();
        self.hints = 0;
        self.failures = self.failures.saturating_add(1);
        let (rounds, into) = (self.failures / self.nodes.len() as u32, self.failures % self.nodes.len() as u32);
        match rounds.checked_sub(1) {
            Some(waited) if into == 0 && waited < SOON_ROUNDS => backoff::delay(RETRY_FIRST, RETRY_SOON, waited),
            Some(waited) if into == 0 => backoff::delay(RETRY_SOON, RETRY_MAX, waited - SOON_ROUNDS),
            _ => Duration::ZERO,
        }
    }

    /// As [`Finder::failed`], after an attempt to open a stream.
    pub fn not_opened(&mut self, error: &LinkError) -> Duration {
        match error {
            LinkError::Refused(refused) => {
                self.unanswered = 0;
                self.failed(Some(&refused.leader))
            }
            LinkError::Unreachable(_) => {
                self.unanswered = self.unanswered.saturating_add(1);
                self.failed(None)
            }
        }
    }
}

/// A random id (law 7).
pub(crate) fn new_session_id() -> SessionId {
    SessionId(rand::random())
}

/// The hello of a new session.
pub(crate) fn hello(volume: &str, group: u64, session: SessionId, kind: v1::hello::Kind, info: Bytes) -> v1::Hello {
    v1::Hello {
        header: Some(header(volume, group)),
        session: session.0.to_vec().into(),
        kind: kind.into(),
        info,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        machine: Capabilities::CURRENT.version,
        features: Capabilities::CURRENT.features.0,
        ..Default::default()
    }
}

/// The rights that a welcome gives.
pub(crate) fn grant(welcome: &v1::Welcome) -> Result<Grant, farshore_wire::CodecError> {
    if welcome.grant.is_empty() { Ok(Grant::ALL) } else { decode(&welcome.grant) }
}

/// The rank of the epoch in which a node has welcomed a client.
pub(crate) fn rank(welcome: &v1::Welcome) -> Rank {
    let epoch = EpochId { number: welcome.epoch_number, cluster: ClusterId(welcome.epoch_cluster as u8) };
    Rank { failovers: welcome.failovers, epoch }
}

/// The hello of a reader's session that ends at once.
fn visitor(volume: &str, group: u64, min_rank: Rank) -> v1::Hello {
    let info = SessionInfo { host: String::new(), mount: String::new(), options: String::new(), bucket: None };
    v1::Hello { rank: encode(&min_rank), ..hello(volume, group, new_session_id(), v1::hello::Kind::Reader, encode(&info)) }
}

/// Gets a node's answer to one query, through a reader's session that ends at once.
pub(super) async fn ask_once(
    identity: &Identity,
    node: &str,
    connect_timeout: Duration,
    (volume, group): (&str, u64),
    query: &Query,
) -> Result<QueryReply, LinkError> {
    let mut link = open(identity, node, connect_timeout, visitor(volume, group, Rank::default())).await?;
    let queries = vec![v1::QueryRequest { id: 1, query: encode(query), ..Default::default() }];
    let ask = async {
        link.out.send(frame(Send::Queries(v1::Queries { queries }))).await.ok()?;
        loop {
            if let Some(Recv::Answers(all)) = link.inbound.message().await.ok()??.frame {
                return decode::<Result<QueryReply, ErrorKind>>(&all.answers.first()?.result).ok()?.ok();
            }
        }
    };
    let reply = tokio::time::timeout(HELLO_TIMEOUT, ask).await.ok().flatten();
    tokio::spawn(say_goodbye(link));
    reply.ok_or_else(|| LinkError::Unreachable("the node did not answer the query".to_owned()))
}

/// Gets a node's welcome, through a reader's session that ends at once. A cluster below the rank `min_rank` refuses.
pub(super) async fn probe(
    identity: &Identity,
    node: &str,
    connect_timeout: Duration,
    (volume, group): (&str, u64),
    min_rank: Rank,
) -> Result<v1::Welcome, LinkError> {
    let link = open(identity, node, connect_timeout, visitor(volume, group, min_rank)).await?;
    let _ = link.out.send(frame(Send::Goodbye(v1::Goodbye {}))).await;
    Ok(link.welcome)
}

/// Gets the volume's record from any of `nodes` that serves, or from the `spare` nodes if the cluster of `nodes` is fenced.
pub(super) async fn fetch_record(
    identity: &Identity,
    volume: &str,
    nodes: &[String],
    mut spare: &[String],
    min_rank: Rank,
    limit: Duration,
) -> Result<(VolumeRecord, v1::Welcome), ConnectError> {
    if nodes.is_empty() {
        return Err(ConnectError::NoNodes { what: format!("volume `{volume}`") });
    }
    let mut finder = Finder::new(nodes.to_vec());
    let mut last = "nothing yet".to_owned();
    let search = async {
        loop {
            let node = finder.node();
            match probe(identity, &node, finder.connect_timeout(), (volume, 0), min_rank).await {
                Err(LinkError::Refused(refused)) if refused.kind() == v1::refused::Kind::Fenced && !spare.is_empty() => {
                    finder = Finder::new(std::mem::take(&mut spare).to_vec());
                }
                Ok(welcome) => {
                    match decode::<VolumeRecord>(&welcome.volume) {
                        Ok(record) => return Ok((record, welcome)),
                        Err(error) => last = format!("{node}: {error}"),
                    }
                    tokio::time::sleep(finder.failed(None)).await;
                }
                Err(error) => {
                    last = error.text(&node);
                    if let LinkError::Refused(refused) = &error
                        && matches!(
                            refused.kind(),
                            v1::refused::Kind::Invalid | v1::refused::Kind::Unsupported | v1::refused::Kind::Denied
                        )
                    {
                        return Err(ConnectError::Refused { volume: volume.to_owned(), text: last.clone() });
                    }
                    let wait = finder.not_opened(&error);
                    tokio::time::sleep(wait).await;
                }
            }
        }
    };
    match tokio::time::timeout(limit, search).await {
        Ok(found) => found,
        Err(_) => Err(ConnectError::NoLeader { volume: volume.to_owned(), seconds: limit.as_secs(), last }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_hints_are_followed_at_once_but_not_in_a_ring() {
        let mut finder = Finder::new(vec!["a".into(), "b".into()]);
        assert_eq!(finder.node(), "a");
        assert_eq!(finder.failed(Some("c")), Duration::ZERO);
        assert_eq!(finder.node(), "c");
        finder.failed(None);
        assert_eq!(finder.node(), "b", "a hint that failed is dropped, and another node is asked");
        let ring = (0..20).map(|n| finder.failed(Some(if n % 2 == 0 { "x" } else { "y" }))).max();
        assert!(ring > Some(Duration::ZERO), "a ring of hints ends in a wait");
        while finder.node() != "b" {
            finder.failed(None);
        }
        finder.served();
        assert_eq!(finder.node(), "b", "who served is tried first again");
    }

    #[test]
    fn all_nodes_are_asked_before_each_wait_and_an_election_is_not_slept_through() {
        let mut finder = Finder::new(["a", "b", "c"].map(String::from).to_vec());
        let mut waits = vec![];
        for attempt in 1..=3 * (SOON_ROUNDS + 8) {
            let wait = finder.failed(None);
            assert_eq!(wait > Duration::ZERO, attempt % 3 == 0, "attempt {attempt}");
            waits.extend((attempt % 3 == 0).then_some(wait));
        }
        assert!(waits[..SOON_ROUNDS as usize].iter().all(|wait| *wait <= RETRY_SOON));
        assert!(waits.last() > Some(&(RETRY_MAX / 4)), "a cluster that is away for long is asked seldom");
    }

    #[test]
    fn law_27_a_dead_node_is_given_up_soon_and_a_line_that_answers_nothing_gets_more_time() {
        let refusal = LinkError::Refused(v1::Refused::default());
        let silence = LinkError::Unreachable("no connection".into());
        let mut finder = Finder::new(["a", "b"].map(String::from).to_vec());
        for _ in 0..20 {
            finder.not_opened(&silence);
            finder.not_opened(&refusal);
            assert_eq!(finder.connect_timeout(), CONNECT_FIRST, "one node answers, and elections take a while");
        }
        let connect_timeout: Vec<_> = (0..8).map(|_| (finder.connect_timeout(), finder.not_opened(&silence)).0).collect();
        assert!(connect_timeout.is_sorted() && connect_timeout[7] == CONNECT_MAX, "{connect_timeout:?}");
        finder.served();
        assert_eq!(finder.connect_timeout(), CONNECT_FIRST);
    }

    #[test]
    fn a_cluster_whose_nodes_were_all_replaced_is_still_found() {
        let tried = |finder: &mut Finder| {
            (0..4).map(|_| (finder.node(), finder.failed(None)).0).collect::<std::collections::BTreeSet<_>>()
        };
        let mut finder = Finder::new(vec!["a".into(), "b".into()]);
        finder.failed(None);
        finder.learn(&["b".into(), "c".into()]);
        assert_eq!(finder.node(), "b", "whom it talks to stays the first");
        assert_eq!(tried(&mut finder), ["a", "b", "c"].map(String::from).into());
        finder.learn(&["c".into(), "d".into()]);
        assert_eq!(tried(&mut finder), ["a", "b", "c", "d"].map(String::from).into());
        finder.learn(&[]);
        assert_eq!(tried(&mut finder).len(), 4, "a node that does not say takes nothing away");
    }

    #[test]
    fn a_mirror_whose_follower_names_its_leader_does_not_keep_a_writer_from_the_primary() {
        let mut finder = Finder::new(["p-1", "p-2", "m-1", "m-2"].map(String::from).to_vec());
        finder.failed(None);
        finder.failed(None);
        assert_eq!(finder.node(), "m-1");
        for _ in 0..7 {
            match finder.node().as_str() {
                "m-1" => drop(finder.failed(Some("m-2"))),
                "m-2" => drop(finder.failed(None)),
                _ => break,
            }
        }
        assert!(finder.node().starts_with("p-"), "it went round in the mirror, at {}", finder.node());
    }

    #[test]
    fn a_client_with_a_long_lease_reports_as_often_as_the_others() {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        assert_eq!(renewed_every(Duration::from_secs(6)), Duration::from_secs(2));
        assert_eq!([1, 5, 60].map(|lease| renewed_every(minutes(lease))), [REPORT_EVERY; 3]);
    }
}
