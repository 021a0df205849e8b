//! The simulated network. Calls and streams are function calls into the target node, with seeded delays, losses and
//! partitions. A killed node neither receives nor sends. A cut link delays messages for a while and then breaks the stream,
//! as TCP does.

mod lines;

use crate::dice::Dice;
use crate::flips::Flippable;
use crate::plant::{self, Fault};
use crate::trace::Trace;
use farshore_primary::Node;
use farshore_primary::raft::snapshot::SnapshotBody;
use farshore_primary::raft::{PeerCall, PeerError, PeerTransport};
use farshore_types::zone::ZoneId;
use farshore_types::{ClusterId, Locked};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::checked;
use farshore_wire::v1::{RaftReply, RaftRequest};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;

/// Delays of messages in microseconds: an ordinary one, a slow one (see `SLOW_PERMILLE`), and the extra delay between regions.
const NEAR_US: (u64, u64) = (100, 2_000);
const SLOW_US: (u64, u64) = (5_000, 80_000);
const OCEAN_US: (u64, u64) = (15_000, 25_000);
const SLOW_PERMILLE: u64 = 20;
/// The longest delay of a call that arrives a second time, in microseconds.
const ECHO_US: u64 = 3_000_000;
/// How often a stream checks whether its link is cut.
const LOOK: Duration = Duration::from_millis(50);
/// A cut stream breaks after this many checks.
const PATIENCE: u64 = 60;
/// Of a thousand messages that a slow line carries for longer than [`LOOK`], so many break their stream instead.
const BREAKS_PERMILLE: u64 = 250;
/// The most frames in flight in one stream (law 27).
const FRAMES: usize = 1024;
/// The longest wait for the installation of a snapshot.
const SNAPSHOT: Duration = Duration::from_secs(10);

/// One life of a node: from its start to its kill.
pub struct Life {
    pub node: Arc<Node>,
    pub store: Flippable,
    dead: Arc<AtomicBool>,
}

impl Life {
    pub fn new(node: Arc<Node>, store: Flippable, dead: Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Life { node, store, dead })
    }

    pub fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    pub fn kill(&self) {
        self.dead.store(true, Ordering::Relaxed);
    }
}

/// A Raft group: one zone in one cluster. A cluster alone stands for its zone 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub cluster: ClusterId,
    pub zone: ZoneId,
}

impl From<ClusterId> for Group {
    fn from(cluster: ClusterId) -> Group {
        Group { cluster, zone: ZoneId::FIRST }
    }
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.zone.group_name(crate::nodes::region_of(self.cluster)))
    }
}

/// An endpoint of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// A node, by its position in the world.
    Node(usize),
    /// A client or worker in the region of this cluster.
    Client(ClusterId),
}

struct Site {
    name: String,
    cluster: ClusterId,
    zone: ZoneId,
    life: Option<Arc<Life>>,
    isolated: bool,
    /// Whether the node is cut off from all other nodes, while its clients still reach it.
    alone: bool,
    /// Whether the node is paused. Its messages in both directions wait, and none is lost.
    paused: bool,
}

pub struct Net {
    pub dice: Arc<Dice>,
    pub trace: Arc<Trace>,
    places: Mutex<Vec<Site>>,
    /// Pairs of clusters whose link is cut.
    cut: Mutex<BTreeSet<(ClusterId, ClusterId)>>,
    loss_permille: AtomicU64,
    flip_permille: AtomicU64,
    /// Bytes a second that a stream between regions may carry; 0 means any number.
    line_rate: AtomicU64,
    pub lines: lines::Lines,
}

fn pair(a: ClusterId, b: ClusterId) -> (ClusterId, ClusterId) {
    (a.min(b), a.max(b))
}

impl Net {
    /// The name of a further zone's node ends with `/ZONE`.
    pub fn new(dice: Arc<Dice>, trace: Arc<Trace>, names: Vec<(String, ClusterId)>) -> Arc<Self> {
        let places = names.into_iter().map(|(name, cluster)| Site {
            zone: ZoneId(name.split_once('/').and_then(|(_, zone)| zone.parse().ok()).unwrap_or(0)),
            name,
            cluster,
            life: None,
            isolated: false,
            alone: false,
            paused: false,
        });
        Arc::new(Net {
            dice,
            trace,
            places: Mutex::new(places.collect()),
            cut: Mutex::default(),
            loss_permille: AtomicU64::new(0),
            flip_permille: AtomicU64::new(0),
            line_rate: AtomicU64::new(0),
            lines: lines::Lines::default(),
        })
    }

    pub fn place_of(&self, address: &str) -> Option<usize> {
        self.places.locked().iter().position(|place| place.name == address)
    }

    pub fn name(&self, at: usize) -> String {
        self.places.locked()[at].name.clone()
    }

    pub fn cluster(&self, at: usize) -> ClusterId {
        self.places.locked()[at].cluster
    }

    pub fn group(&self, at: usize) -> Group {
        let Site { cluster, zone, .. } = self.places.locked()[at];
        Group { cluster, zone }
    }

    pub fn addresses(&self, group: Group) -> Vec<String> {
        self.places(group).into_iter().map(|at| self.name(at)).collect()
    }

    /// The number of nodes.
    pub fn count(&self) -> usize {
        self.places.locked().len()
    }

    /// All clusters, in order.
    pub fn clusters(&self) -> Vec<ClusterId> {
        let clusters: BTreeSet<ClusterId> = self.places.locked().iter().map(|place| place.cluster).collect();
        clusters.into_iter().collect()
    }

    /// The positions of a group's nodes, in order.
    pub fn places(&self, group: impl Into<Group>) -> Vec<usize> {
        let (Group { cluster, zone }, places) = (group.into(), self.places.locked());
        (0..places.len()).filter(|at| places[*at].cluster == cluster && places[*at].zone == zone).collect()
    }

    /// The running node at a position.
    pub fn life(&self, at: usize) -> Option<Arc<Life>> {
        self.places.locked()[at].life.clone()
    }

    pub fn set_life(&self, at: usize, life: Option<Arc<Life>>) {
        self.places.locked()[at].life = life;
    }

    pub fn isolate(&self, at: usize, isolated: bool) {
        self.places.locked()[at].isolated = isolated;
    }

    /// Cuts a node off from all other nodes but not from its clients. A leader may not notice for long that it has been deposed.
    pub fn cut_from_peers(&self, at: usize, alone: bool) {
        self.places.locked()[at].alone = alone;
    }

    /// Holds back or releases a node's messages in both directions. To all others the machine appears to stand still.
    pub fn pause(&self, at: usize, paused: bool) {
        self.places.locked()[at].paused = paused;
    }

    fn is_paused(&self, end: End) -> bool {
        matches!(end, End::Node(at) if self.places.locked()[at].paused)
    }

    /// Waits until neither end is paused.
    async fn until_awake(&self, a: End, b: End) {
        while self.is_paused(a) || self.is_paused(b) {
            SimRuntime::sleep(LOOK).await;
        }
    }

    pub fn set_cut(&self, a: ClusterId, b: ClusterId, cut: bool) {
        if cut {
            self.cut.locked().insert(pair(a, b))
        } else {
            self.cut.locked().remove(&pair(a, b))
        };
    }

    pub fn set_loss(&self, permille: u64) {
        self.loss_permille.store(permille, Ordering::Relaxed);
    }

    /// Sets how many of 1000 messages arrive with a flipped bit.
    pub fn set_flips(&self, permille: u64) {
        self.flip_permille.store(permille, Ordering::Relaxed);
    }

    /// Limits each stream between regions to so many bytes a second; 0 removes the limit.
    pub fn set_line_rate(&self, rate: u64) {
        self.line_rate.store(rate, Ordering::Relaxed);
    }

    /// Waits as long as the line between the two ends needs for a message. Returns whether the line has lasted.
    async fn pass(&self, a: End, b: End, message: &impl prost::Message) -> bool {
        let us = (message.encoded_len() as u64 * 1_000_000).checked_div(self.line_rate.load(Ordering::Relaxed));
        let Some(us) = us.filter(|_| self.side(a).0 != self.side(b).0) else { return true };
        let time = Duration::from_micros(us);
        SimRuntime::sleep(time).await;
        time <= LOOK || !self.dice.chance(BREAKS_PERMILLE)
    }

    /// Delivers a message. If bits may flip, encodes and decodes it as the real network does.
    fn carry<M: prost::Message + Default>(&self, message: M) -> Result<M, PeerError> {
        let permille = self.flip_permille.load(Ordering::Relaxed);
        if permille == 0 || !self.dice.chance(permille) {
            return Ok(message);
        }
        let mut bytes = vec![];
        checked::encode_checked(&message, &mut bytes);
        let bit = self.dice.below(bytes.len() as u64 * 8) as usize;
        bytes[bit / 8] ^= 1 << (bit % 8);
        self.trace.say("a bit flips on the way");
        if plant::is(Fault::FlippedBitsBelieved) {
            return M::decode(bytes.as_slice()).map_err(|error| PeerError(error.to_string()));
        }
        checked::decode_checked(bytes.into()).map_err(|broken| PeerError(broken.to_string()))
    }

    /// Ends all network faults.
    pub fn heal(&self) {
        self.cut.locked().clear();
        self.lines.heal();
        self.places.locked().iter_mut().for_each(|place| (place.isolated, place.alone, place.paused) = (false, false, false));
        self.set_loss(0);
        self.set_flips(0);
    }

    fn side(&self, end: End) -> (ClusterId, bool) {
        match end {
            End::Node(at) => {
                let places = self.places.locked();
                (places[at].cluster, places[at].isolated)
            }
            End::Client(cluster) => (cluster, false),
        }
    }

    /// Whether the link between the two ends is open.
    pub fn is_open(&self, a: End, b: End) -> bool {
        if let (End::Node(a), End::Node(b)) = (a, b) {
            let places = self.places.locked();
            if places[a].alone || places[b].alone || self.lines.is_severed(a, b) {
                return false;
            }
        }
        let ((a, a_isolated), (b, b_isolated)) = (self.side(a), self.side(b));
        !a_isolated && !b_isolated && !self.cut.locked().contains(&pair(a, b))
    }

    fn is_lost(&self) -> bool {
        let permille = self.loss_permille.load(Ordering::Relaxed);
        permille > 0 && self.dice.chance(permille)
    }

    /// Draws the time that a message takes, in microseconds.
    fn travel_us(&self, a: End, b: End) -> u64 {
        let (low, high) = if self.dice.chance(SLOW_PERMILLE) { SLOW_US } else { NEAR_US };
        let mut us = self.dice.between(low, high) + self.lines.stretch_us(a, b);
        if self.side(a).0 != self.side(b).0 {
            us += self.dice.between(OCEAN_US.0, OCEAN_US.1) + self.lines.detour_us();
        }
        us
    }

    async fn travel(&self, a: End, b: End) {
        SimRuntime::sleep(Duration::from_micros(self.travel_us(a, b))).await;
    }

    /// Waits until a message has arrived. Never completes if it is lost, or if its sender has died.
    pub async fn deliver(&self, from: End, to: End, sender_dead: &AtomicBool) {
        self.travel(from, to).await;
        self.until_awake(from, to).await;
        if sender_dead.load(Ordering::Relaxed) || self.is_lost() || !self.is_open(from, to) {
            std::future::pending::<()>().await;
        }
    }

    /// Makes an admin call; `None` if the node does not run. If call or answer is lost, only the caller's timeout ends the wait.
    pub async fn ask(&self, from: End, caller_dead: &AtomicBool, to: usize, call: &AdminCall) -> Option<AdminAnswer> {
        self.deliver(from, End::Node(to), caller_dead).await;
        let life = self.life(to)?;
        let answer = life.node.admin(call.clone()).await;
        self.deliver(End::Node(to), from, &life.dead).await;
        Some(answer)
    }

    /// Sends a call and returns the answer. If either is lost, the future never completes; the caller's timeout ends it.
    async fn exchange(&self, from: usize, me: &AtomicBool, to: usize, call: Exchange) -> Result<Vec<u8>, PeerError> {
        let (a, b) = (End::Node(from), End::Node(to));
        self.deliver(a, b, me).await;
        let Some(life) = self.life(to) else { return Err(PeerError("connection refused".to_owned())) };
        let answer = match call {
            Exchange::Raft(call, body) => match self.carry(RaftRequest { body: body.into(), ..Default::default() }) {
                Ok(request) => life.node.handle_peer(call, &request.body).await,
                Err(broken) => Err(broken),
            },
            Exchange::Snapshot(meta, body) => match body.open() {
                Ok(reader) => life.node.handle_snapshot(&meta, reader).await,
                Err(error) => Err(PeerError(error.to_string())),
            },
        };
        self.deliver(b, a, &life.dead).await;
        Ok(self.carry(RaftReply { body: answer?.into() })?.body.to_vec())
    }

    /// Opens a stream from one end to the other, which delivers frames in order and with delays. It ends when either side ends
    /// it, when one of its nodes is killed, or when the link is cut for long.
    pub fn stream<T: prost::Message + Default + 'static>(
        self: &Arc<Self>,
        (from, to): (End, End),
        lives: Vec<Arc<Life>>,
        input: mpsc::Receiver<T>,
    ) -> mpsc::Receiver<T> {
        let input = if self.lines.is_pipelined() { self.delayed(from, to, input) } else { input };
        let (output, receiver) = mpsc::channel(FRAMES);
        let net = self.clone();
        drop(SimRuntime::spawn(async move { net.pump(from, to, &lives, input, output).await }));
        receiver
    }

    async fn pump<T: prost::Message + Default>(
        &self,
        from: End,
        to: End,
        lives: &[Arc<Life>],
        mut input: mpsc::Receiver<T>,
        output: mpsc::Sender<T>,
    ) {
        let dead = || lives.iter().any(|life| life.is_dead()) || output.is_closed();
        loop {
            let next = SimRuntime::timeout(LOOK, input.recv()).await;
            if dead() {
                return;
            }
            let frame = match next {
                Err(_) => continue,
                Ok(None) => return,
                Ok(Some(frame)) => frame,
            };
            if !self.pass(from, to, &frame).await {
                return;
            }
            if !self.lines.is_pipelined() {
                self.travel(from, to).await;
            }
            self.until_awake(from, to).await;
            let mut patience = PATIENCE / 2 + self.dice.below(PATIENCE);
            while !self.is_open(from, to) && patience > 0 && !dead() {
                SimRuntime::sleep(LOOK).await;
                patience -= 1;
            }
            let Ok(frame) = self.carry(frame) else { return };
            if patience == 0 || dead() || output.send(frame).await.is_err() {
                return;
            }
        }
    }
}

enum Exchange {
    Raft(PeerCall, Vec<u8>),
    Snapshot(Vec<u8>, SnapshotBody),
}

/// The connection of a node to its peers, from the node's start to its kill.
pub struct SimTransport {
    pub net: Arc<Net>,
    pub from: usize,
    pub dead: Arc<AtomicBool>,
}

impl SimTransport {
    fn echo(&self, address: String, ttl: Duration, exchange: Exchange) {
        let again = SimTransport { net: self.net.clone(), from: self.from, dead: Arc::default() };
        drop(SimRuntime::spawn(async move {
            SimRuntime::sleep(Duration::from_micros(again.net.dice.below(ECHO_US))).await;
            drop(again.bounded(&address, ttl, exchange).await);
        }));
    }

    async fn bounded(&self, address: &str, ttl: Duration, exchange: Exchange) -> Result<Vec<u8>, PeerError> {
        let to = self.net.place_of(address).ok_or_else(|| PeerError(format!("no node is called {address}")))?;
        let answered = SimRuntime::timeout(ttl, self.net.exchange(self.from, &self.dead, to, exchange)).await;
        answered.unwrap_or_else(|_| Err(PeerError("no answer in time".to_owned())))
    }
}

impl PeerTransport for SimTransport {
    fn call<'a>(
        &'a self,
        _target: u64,
        address: &'a str,
        call: PeerCall,
        body: Vec<u8>,
        ttl: Duration,
    ) -> farshore_primary::raft::PeerFuture<'a> {
        if call == PeerCall::Zone && self.net.lines.is_echoing(self.net.cluster(self.from)) && !self.dead.load(Ordering::Relaxed)
        {
            self.echo(address.to_owned(), ttl, Exchange::Raft(call, body.clone()));
        }
        Box::pin(self.bounded(address, ttl, Exchange::Raft(call, body)))
    }

    fn snapshot<'a>(
        &'a self,
        _target: u64,
        address: &'a str,
        meta: Vec<u8>,
        body: SnapshotBody,
    ) -> farshore_primary::raft::PeerFuture<'a> {
        Box::pin(self.bounded(address, SNAPSHOT, Exchange::Snapshot(meta, body)))
    }
}
