//! The tail: the mirror's leader reads the primary's changelog from a cursor, proposes each entry to its own Raft, and
//! acknowledges the entries that are committed there. Checks here are an optimisation; the judge in apply decides (law 3).

use crate::acknowledge::Acknowledgements;
use crate::clusters::{Clusters, hears_primary, running};
use crate::pace::Pace;
use crate::release::Releaser;
use crate::upstream::{Upstream, UpstreamError};
use crate::{divergence, revocations, snapshot};
use farshore_changelog::extend;
use farshore_primary::raft::types::{Refusal, Response};
use farshore_primary::zones::{Following, Held};
use farshore_primary::{Node, Pending, Proposal, ProposeError, Stopped, UpstreamStatus, handover, local};
use farshore_syncer::LocalOp;
use farshore_types::{Chain, ClusterId, Digest, Lineage, LogIndex, Role};
use farshore_wire::dial::STREAM_STALLED;
use farshore_wire::parts::Part;
use farshore_wire::v1::{
    self, ChangelogFrame, TailFrame, changelog_frame::Frame as In, tail_frame::Frame as Out, tail_refused::Kind as Why,
};
use farshore_wire::view::CatchUpView;
use farshore_wire::{BatchError, CodecError, decode, encode, header};
use futures::FutureExt;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;

/// The most proposals in flight. At the limit the tail waits for the oldest.
const IN_FLIGHT: usize = 512;
/// The longest wait for a frame before the tail checks its proposals and acknowledges.
const POLL: Duration = Duration::from_millis(100);
/// After its stream has ended, the tail keeps whole cuts for so many polls, because other zones may be applying them.
const LINGER_POLLS: usize = 5;
/// How often the tail checks whether another node leads the primary.
const SUCCESSOR_POLL: Duration = Duration::from_millis(500);
/// A mirror is far behind when it lacks an entry of this age, in milliseconds. Views then say how it catches up.
const FAR_BEHIND_MS: u64 = 10_000;
/// The pause between attempts to find the primary: the first one, and the upper bound.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// Why a tail ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error(transparent)]
    Upstream(#[from] UpstreamError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("refused: {text}")]
    Refused { kind: Why, text: String, leader: String },
    #[error("the primary has sent no whole message for {STREAM_STALLED:?}")]
    Stalled,
    #[error("the stream ended")]
    Closed,
    #[error("the judge refused entry {index}: {why:?}")]
    Judged { index: LogIndex, why: Refusal },
    #[error("this cluster differs from its primary at {index}")]
    Diverged { index: LogIndex, has_agreed: bool },
    #[error("the primary's message is malformed: {0}")]
    Malformed(&'static str),
}

/// Runs the tail. It is active while this node leads a cluster that follows another one.
pub async fn run(node: Weak<Node>, clusters: Arc<Clusters>) {
    let mut search = Search::default();
    while let Some(node) = running(&node) {
        let Some(primary) = source(&node) else {
            [Part::Tailer, Part::Digest].into_iter().for_each(|part| node.observations.heartbeats.forget(part));
            node.observations.catch_up().take();
            let pause = node.host.pause(PAUSE.0);
            drop(node);
            pause.await;
            continue;
        };
        // A connection to a region that is lost may hang for a minute.
        let moved = async {
            let mut known = primary;
            while let Some(now) = source(&node).filter(|now| known.is_none() || *now == known) {
                known = now;
                node.host.pause(POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = moved => search = Search::default(),
            () = attempt(&node, &clusters, primary, &mut search) => {}
        }
    }
}

/// The search for the primary's leader.
#[derive(Default)]
struct Search {
    at: usize,
    hint: Option<String>,
    pause: Duration,
    /// The node that the last attempt has found intact, like this one, although their digests differed.
    intact: Option<String>,
}

/// Follows one node of the primary until the stream ends, and then pauses.
async fn attempt(node: &Arc<Node>, clusters: &Clusters, primary: Option<ClusterId>, search: &mut Search) {
    node.begin(Part::Tailer).await;
    let asked =
        primary.map_or_else(|| clusters.config.others.iter().map(|(cluster, _)| *cluster).collect(), |primary| vec![primary]);
    let addresses: Vec<String> = asked.into_iter().flat_map(|cluster| clusters.addresses(node, cluster)).collect();
    let Some(address) = search.hint.take().or_else(|| addresses.get(search.at % addresses.len().max(1)).cloned()) else {
        return node.host.sleep(PAUSE.1).await;
    };
    let following = node.observations.zones.follow();
    if node.zone_may_follow() != Ok(true) {
        return;
    }
    let (began, upstream) = (node.host.boot_us(), &*clusters.upstream);
    let ended = tokio::select! {
        biased;
        ended = tail(node, upstream, &address, &following) => ended,
        leader = successor(node, clusters, &address) => Ended::Refused { kind: Why::NotLeader, text: "it is silent".to_owned(), leader },
    };
    tracing::debug!(%address, error = %ended, "the tail ended");
    let were_intact = search.intact.take().is_some_and(|intact| intact == address);
    match &ended {
        Ended::Refused { kind: Why::NotLeader, leader, .. } if !leader.is_empty() => search.hint = Some(leader.clone()),
        Ended::Refused { kind: Why::Fork, text, .. } if node.state.read(handover::fork) == Ok(None) || source(node).is_none() => {
            tracing::warn!(%text, "the histories of mirror and primary differ")
        }
        Ended::Refused { kind: Why::Trimmed | Why::Fork, .. } => {
            if let Err(error) = snapshot::take(node, upstream, &address).await {
                tracing::warn!(%error, "the primary's snapshot was not taken; trying again");
            }
        }
        Ended::Refused { kind: Why::Retired, text, .. } => {
            tracing::error!(%text, "this cluster is no longer a mirror: stop its nodes");
            // If the entry is lost, the next attempt is refused again.
            let _ = node.consensus.propose(&Proposal::Retire).await;
        }
        Ended::Diverged { index, has_agreed: false } if were_intact => divergence::record(node, *index).await,
        // The digests are compared once more, because the primary's node may have rebuilt its state before it was asked.
        Ended::Diverged { index, .. } => {
            search.intact = divergence::are_both_intact(node, upstream, &address, *index).await.then_some(address);
            search.hint.clone_from(&search.intact);
        }
        _ => search.at += 1,
    }
    if let Some(view) = &mut *node.observations.catch_up() {
        // Unknown until the next stream has run for a while.
        (view.entries_per_second, view.seconds_left) = (None, None);
    }
    // A stream that ran for over a second is followed by the next after the shortest pause; otherwise the pause doubles. It stays short
    // while far mounts read here, because a new leader of the primary lets its writers wait for this mirror.
    let is_short = node.host.boot_us() - began > 1_000_000 || node.registry.has_reading_streams();
    search.pause = if is_short { PAUSE.0 } else { (search.pause * 2).clamp(PAUSE.0, PAUSE.1) };
    node.host.sleep(search.pause).await;
}

/// Returns the primary's new leader once the node at this address is silent and has been replaced. The kernel of a node that hangs still
/// accepts connections, and waiting them out takes a minute.
async fn successor(node: &Node, clusters: &Clusters, address: &str) -> String {
    let mut since = node.host.boot_us();
    loop {
        node.host.pause(SUCCESSOR_POLL).await;
        if hears_primary(node) {
            since = node.host.boot_us();
        } else if let Some(leader) = clusters.other_leader(address, since) {
            return leader;
        }
    }
}

/// `None` unless this node has to follow now; else the primary's cluster, if it is known. A mirror with entries that the primary lacks
/// first records them and rewinds, and one that may have such entries first compares chains. A mirror that cannot rewind so far connects
/// anyway, to take a snapshot.
fn source(node: &Node) -> Option<Option<ClusterId>> {
    if !node.consensus.is_leader() || node.observations.handover().promotion.is_some() {
        return None;
    }
    if node.awaits_comparison() != Ok(false) || node.zone_may_follow() != Ok(true) {
        return None;
    }
    let source = node.state.read(|kv| {
        let is_ready = match handover::fork(kv)? {
            Some(fork) => farshore_meta::reachable_until(kv, fork)?.is_none() && handover::losses::is_recorded(kv, fork)?,
            None => true,
        };
        let follows =
            is_ready && farshore_primary::role(kv, node.config.cluster)? == Role::Mirror && local::diverged(kv)?.is_none();
        Ok(follows.then_some(local::followed(kv)?.head().map(|epoch| epoch.id.cluster)))
    });
    source.ok().flatten()
}

/// The state of one stream.
struct Stream<'a> {
    releaser: Releaser<'a>,
    acknowledgements: Acknowledgements,
    pace: Pace,
    /// The proposal that stores other clusters' floors, if one is in flight.
    floors: Option<Pending>,
    /// Proposals in flight, in order of their entries.
    pending: VecDeque<(LogIndex, Pending)>,
    /// The next expected entry. `chain` is the chain before it.
    next: LogIndex,
    chain: Chain,
    followed: Lineage,
    /// Whether a comparison of the digests has found them equal.
    has_agreed: bool,
}

async fn tail(node: &Arc<Node>, upstream: &dyn Upstream, address: &str, following: &Following<'_>) -> Ended {
    match follow(node, upstream, address, following).await {
        Ok(()) => Ended::Closed,
        Err(ended) => ended,
    }
}

async fn follow(node: &Arc<Node>, upstream: &dyn Upstream, address: &str, following: &Following<'_>) -> Result<(), Ended> {
    node.consensus.confirm_lead().await?;
    node.begin_tail();
    let (mut stream, frames) = start(node, following)?;
    let input = upstream.tail(address, frames).await?;
    let out = stream.acknowledgements.sender();
    let ended = tokio::select! {
        biased;
        stopped = request_marks(node, out) => Err(stopped.into()),
        ended = read(node, &mut stream, address, input) => ended,
    };
    for left in (0..LINGER_POLLS).rev() {
        if !stream.releaser.held.has_whole_cut() || matches!(ended, Err(Ended::Diverged { .. } | Ended::Judged { .. })) {
            break;
        }
        node.host.sleep(POLL).await;
        propose_due(node, &mut stream, left == 0).await?;
    }
    ended
}

/// Sends requests for marks, and the answers to recalls (law 34). Ends only if the node stops.
async fn request_marks(node: &Node, out: mpsc::Sender<TailFrame>) -> Stopped {
    loop {
        let Ok(frame) = node.next_for_primary().await else { return Stopped };
        if out.send(TailFrame { frame: Some(frame) }).await.is_err() {
            // The stream's other direction says why it has ended.
            return std::future::pending().await;
        }
    }
}

async fn read(
    node: &Arc<Node>,
    stream: &mut Stream<'_>,
    address: &str,
    mut input: mpsc::Receiver<ChangelogFrame>,
) -> Result<(), Ended> {
    let mut heard = node.host.boot_us();
    loop {
        node.begin(Part::Tailer).await;
        let news = node.observations.zones.news.notified();
        propose_due(node, stream, false).await?;
        let next = tokio::select! {
            biased;
            frame = input.recv() => Some(frame),
            () = news => None,
            () = node.host.sleep(POLL) => None,
        };
        match next {
            Some(Some(frame)) => {
                take_frame(node, stream, address, frame).await?;
                // Set after the frame is handled: time spent on this cluster's own disks does not count as silence of the primary.
                heard = node.host.boot_us();
                node.alive(Part::Tailer);
            }
            Some(None) => return Ok(()),
            // The stream ends by itself when its connection is silent.
            None if node.host.boot_us() - heard > STREAM_STALLED.as_micros() as u64 => return Err(Ended::Stalled),
            None => {}
        }
        // Proposals continue while the tail waits for the next frame.
        check_finished(stream)?;
        stream.acknowledgements.send_due(node)?;
    }
}

fn start<'a>(node: &Node, following: &'a Following<'a>) -> Result<(Stream<'a>, mpsc::Receiver<TailFrame>), Stopped> {
    let (position, followed, group) = node.state.read(|kv| {
        let group = local::home_volume(kv)?.map_or(0, |volume| volume.group.0);
        Ok((farshore_meta::header(kv)?, local::followed(kv)?, group))
    })?;
    let start = v1::TailStart {
        header: Some(header(&node.config.volume, group)),
        cluster: u32::from(node.config.cluster.0),
        cursor: position.index.0,
        chain: position.chain.0.to_vec().into(),
        lineage: encode(&position.lineage),
        nodes: node.consensus.member_addresses(),
    };
    let (acknowledgements, frames) = Acknowledgements::begin(Out::Start(start));
    let (next, chain) = (position.index.next(), position.chain);
    let (pace, floors, pending) = (Pace::default(), None, VecDeque::new());
    let held = Held::new(node.config.zone(), node.config.cluster, position.zones.unwrap_or_default().entered.cut);
    let releaser = Releaser::new(held, following);
    Ok((Stream { releaser, acknowledgements, pace, floors, pending, next, chain, followed, has_agreed: false }, frames))
}

async fn take_frame(node: &Arc<Node>, stream: &mut Stream<'_>, address: &str, frame: ChangelogFrame) -> Result<(), Ended> {
    match frame.frame {
        Some(In::Batch(batch)) => take_batch(node, stream, batch).await,
        Some(In::Beat(beat)) => take_beat(node, stream, address, beat).await,
        Some(In::Mark(mark)) => {
            node.take_mark(&mark);
            Ok(())
        }
        Some(In::Recall(recall)) => {
            node.take_recall(&recall);
            Ok(())
        }
        Some(In::Refused(refused)) => Err(Ended::Refused { kind: refused.kind(), text: refused.text, leader: refused.leader }),
        None => Err(Ended::Malformed("an empty frame")),
    }
}

async fn take_batch(node: &Arc<Node>, stream: &mut Stream<'_>, batch: v1::Batch) -> Result<(), Ended> {
    if batch.first != stream.next.0 || batch.chain[..] != stream.chain.0[..] {
        return Err(Ended::Malformed("a batch that does not follow the last one"));
    }
    for canonical in batch.entries()? {
        let index = stream.next;
        let epoch = farshore_meta::epoch_of_entry(&canonical).ok_or(Ended::Malformed("an entry of an unknown version"))?;
        let previous = stream.chain;
        stream.chain = extend(&previous, index, &canonical);
        stream.next = index.next();
        let proposal = Proposal::Mirrored { index, previous, epoch, canonical: canonical.to_vec() };
        stream.releaser.held.push(index, &canonical, &stream.followed, proposal);
    }
    propose_due(node, stream, false).await
}

async fn propose_due(node: &Node, stream: &mut Stream<'_>, is_last: bool) -> Result<(), Ended> {
    for (index, proposal) in stream.releaser.take(node, is_last)? {
        stream.pending.push_back((index, node.consensus.submit(&proposal).await?));
        while stream.pending.len() > IN_FLIGHT {
            let Some((index, pending)) = stream.pending.pop_front() else { break };
            judged(index, pending.await?)?;
        }
    }
    Ok(())
}

/// Checks the proposals that are already answered, without waiting.
fn check_finished(stream: &mut Stream<'_>) -> Result<(), Ended> {
    while let Some((index, pending)) = stream.pending.front_mut() {
        let Some(answer) = pending.as_mut().now_or_never() else { break };
        let index = *index;
        stream.pending.pop_front();
        judged(index, answer?)?;
    }
    Ok(())
}

fn judged(index: LogIndex, response: Response) -> Result<(), Ended> {
    match response {
        Response::Refused { why: Refusal::Duplicate, .. } | Response::Shared { .. } => Ok(()),
        Response::Refused { why, .. } => Err(Ended::Judged { index, why }),
        _ => Err(Ended::Malformed("a shared entry got the response of a local one")),
    }
}

async fn take_beat(node: &Arc<Node>, stream: &mut Stream<'_>, address: &str, beat: v1::Beat) -> Result<(), Ended> {
    let lineage: Lineage = decode(&beat.lineage)?;
    if lineage != stream.followed {
        node.consensus.propose(&Proposal::Follow { lineage: lineage.clone() }).await?;
        stream.followed = lineage;
    }
    // Ends the stream if this cluster knows a newer history, or has forked from the primary's. Digests of two histories are not compared.
    let (newest, fork) = node.state.read(|kv| Ok((farshore_primary::newest_lineage(kv)?, handover::fork(kv)?)))?;
    if newest != stream.followed || fork.is_some() {
        return Err(Ended::Closed);
    }
    learn_nodes(node, &stream.followed, &beat.nodes).await?;
    if let Some(proposal) = revocations::news_in(node, &beat)? {
        node.consensus.propose(&proposal).await?;
    }
    let figures = serde_json::from_slice(&beat.figures).map_err(|_| Ended::Malformed("figures"))?;
    *node.observations.upstream() = Some(UpstreamStatus {
        epoch: newest.head_id(),
        committed: LogIndex(beat.committed),
        behind_us: beat.behind_ms * 1000,
        figures,
        heard_us: node.host.boot_us(),
        now_us: beat.now_us,
        address: address.to_owned(),
    });
    let applied = node.state.header()?.index.0;
    stream.pace.mark(node.host.boot_us(), applied, beat.committed);
    *node.observations.catch_up() = (applied < beat.committed && beat.behind_ms > FAR_BEHIND_MS).then(|| CatchUpView {
        entries_per_second: stream.pace.per_second(),
        snapshot_progress: None,
        seconds_left: stream.pace.seconds_left(),
    });
    learn_floors(node, stream, &decode::<Vec<(ClusterId, LogIndex, Lineage)>>(&beat.floors)?).await?;
    compare_digest(node, stream, &beat)
}

/// Stores the addresses of the primary's nodes, so that the next leader of this cluster finds them.
async fn learn_nodes(node: &Node, followed: &Lineage, addresses: &[String]) -> Result<(), Ended> {
    let Some(primary) = followed.head().map(|epoch| epoch.id.cluster) else { return Ok(()) };
    if addresses.is_empty() || node.state.read(|kv| local::nodes_of(kv, primary))? == addresses {
        return Ok(());
    }
    node.consensus.propose(&Proposal::Nodes { cluster: primary, addresses: addresses.to_vec() }).await?;
    Ok(())
}

/// Stores the floors of the other clusters. They decide which objects this region may delete from its bucket (law 14). Does not wait
/// for the entry: the changelog would wait too, behind all entries that are in flight.
async fn learn_floors(node: &Arc<Node>, stream: &mut Stream<'_>, floors: &[(ClusterId, LogIndex, Lineage)]) -> Result<(), Ended> {
    if let Some(storing) = &mut stream.floors {
        let Some(stored) = storing.as_mut().now_or_never() else { return Ok(()) };
        stream.floors = None;
        stored?;
    }
    let news = node.state.read(|kv| {
        let mut news = vec![];
        for (cluster, floor, lineage) in floors.iter().filter(|(cluster, ..)| *cluster != node.config.cluster) {
            if *floor > farshore_syncer::binding_floor(kv, *cluster, lineage)? {
                news.push((*cluster, *floor, lineage.clone()));
            }
        }
        Ok(news)
    })?;
    if !news.is_empty() {
        stream.floors = Some(node.consensus.submit(&Proposal::Local(LocalOp::KnownFloors(news))).await?);
    }
    Ok(())
}

/// Compares this cluster's digest with the primary's (law 2). The primary names an index that this cluster has acknowledged, so there is
/// nothing to wait for.
fn compare_digest(node: &Node, stream: &mut Stream<'_>, beat: &v1::Beat) -> Result<(), Ended> {
    node.observations.heartbeats.expect(Part::Digest, node.host.boot_us());
    if Part::Digest.is_stopped_by_test() {
        return Ok(());
    }
    let theirs = <[u8; 16]>::try_from(&beat.digest[..]).ok().map(u128::from_be_bytes).map(Digest);
    let index = LogIndex(beat.digest_index);
    let ours = node.state.read(|kv| match farshore_meta::header(kv)?.index == index {
        true => Ok(Some(farshore_meta::digest(kv)?)),
        false => local::digest_at(kv, index),
    })?;
    let is_equal = ours.zip(theirs).map(|(ours, theirs)| ours == theirs);
    is_equal.inspect(|is_equal| node.compared_digest(index, *is_equal));
    // On a saturated link the next heartbeat may take long, which is not this part's fault.
    node.observations.heartbeats.rest(Part::Digest);
    stream.has_agreed |= is_equal == Some(true);
    if is_equal == Some(false) { Err(Ended::Diverged { index, has_agreed: stream.has_agreed }) } else { Ok(()) }
}
