//! Streams shared entries to a mirror's leader from its cursor, sends heartbeats, and receives acknowledgements. Only the
//! primary's leader does this, and it sends only applied entries, which are committed.

mod marks;
mod read;
#[cfg(test)]
mod tests;

use super::observe::{Figures, MirrorStatus, Observations};
use super::snapshot_feed::MirrorSnapshots;
use crate::config::NodeConfig;
use crate::consensus::NodeDeps;
use crate::consensus::peers::Peers;
use crate::consensus::raft::Consensus;
use crate::consensus::raft::log::RaftLog;
use crate::consensus::raft::snapshot::Checkpoints;
use crate::host::SharedHost;
use crate::machine::history::chain_at;
use crate::machine::proposal::Proposal;
use crate::machine::state::{State, Stopped};
use crate::machine::{local, revocations};
use crate::serve::ingress::ClientRegistry;
use crate::serve::orphans::{MirrorOpens, RANGES_MAX};
use crate::serve::promises::FeedId;
use crate::telemetry;
use crate::zones::window::Window;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::LocalOp;
use farshore_types::{ClusterId, Digest, EpochId, Lineage, LogIndex, SessionId};
use farshore_wire::v1::{
    self, Acknowledge, ChangelogFrame, TailFrame, TailRefused, TailStart, changelog_frame::Frame as Out, tail_frame::Frame as In,
    tail_refused::Kind as Why,
};
use farshore_wire::{check_header, decode, encode};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Most entries in one batch.
const BATCH: u64 = 512;
/// Pause between heartbeats. A heartbeat is about a kilobyte, and the link may be slow.
const BEAT: Duration = Duration::from_millis(500);
/// A batch with at least so many bytes of entries is full.
const FULL_BYTES: usize = 64 << 10;
/// First and longest pause after a batch that is not full. Entries that are applied during the pause go into one batch, because
/// each frame, and each entry that arrives alone, costs every node of the mirror extra work.
///
/// The pause doubles while entries keep coming, and starts again when the stream is idle. A lone change is not delayed, and a
/// stream of changes costs a third to a half less. An entry for which a far mount or a held reply waits ends the pause.
const GATHER: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(20));
/// Most acknowledgements that wait for the loop. At the bound the mirror's stream is not read any further.
const REPORTS_MAX: usize = 64;

fn refused(kind: Why, text: impl Into<String>) -> TailRefused {
    TailRefused { kind: kind.into(), text: text.into(), leader: String::new() }
}

impl From<Stopped> for TailRefused {
    fn from(stopped: Stopped) -> Self {
        refused(Why::NotLeader, stopped.to_string())
    }
}

/// A mirror that is being fed.
struct MirrorFeed {
    id: FeedId,
    cluster: ClusterId,
    /// Name of its region.
    region: String,
    /// The count of failovers when the stream began. After a failover the cursor may name another entry.
    failovers: u32,
    cursor: LogIndex,
    acknowledged: LogIndex,
    window: Window,
    /// The number of the first revocation that no heartbeat has named.
    next_revocation: u64,
}

/// The feed from the primary's leader to mirrors: the changelog here, and snapshots in `snapshot_feed`.
pub struct Feed {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) state: State,
    pub(crate) host: SharedHost,
    pub(crate) registry: Arc<ClientRegistry>,
    log: Arc<dyn RaftLog>,
    pub(crate) checkpoints: Arc<Checkpoints>,
    peers: Arc<Peers>,
    observations: Arc<Observations>,
    figures: Arc<Figures>,
    pub(crate) mirror_snapshots: MirrorSnapshots,
}

impl Feed {
    pub(crate) fn new(
        deps: &NodeDeps,
        registry: Arc<ClientRegistry>,
        peers: Arc<Peers>,
        figures: Arc<Figures>,
        observations: Arc<Observations>,
    ) -> Feed {
        Feed {
            config: deps.config.clone(),
            consensus: deps.consensus.clone(),
            state: deps.state.clone(),
            host: deps.host.clone(),
            registry,
            log: deps.log.clone(),
            checkpoints: deps.checkpoints.clone(),
            peers,
            observations,
            figures,
            mirror_snapshots: MirrorSnapshots::default(),
        }
    }

    /// Feeds one mirror until either side ends the stream.
    pub async fn serve_tail(&self, mut input: mpsc::Receiver<TailFrame>, output: mpsc::Sender<ChangelogFrame>) {
        let refusal = match input.recv().await {
            Some(TailFrame { frame: Some(In::Start(start)) }) => match self.tail_start(start).await {
                Ok(mut tail) => {
                    let ((reports, mut reported), began) = (mpsc::channel(REPORTS_MAX), (tail.id, tail.failovers));
                    let result = tokio::select! {
                        biased;
                        ended = self.serve_marks(began, input, reports, &output) => ended,
                        ended = self.feed(&mut tail, &mut reported, &output) => ended,
                    };
                    if let Some(status) = self.observations.mirrors().get_mut(&tail.cluster) {
                        status.connected = false;
                    }
                    result.err()
                }
                Err(refusal) => Some(refusal),
            },
            _ => Some(refused(Why::Invalid, "a tail begins with TailStart")),
        };
        if let Some(refusal) = refusal {
            // The send fails only if the mirror is gone.
            let _ = output.send(ChangelogFrame { frame: Some(Out::Refused(refusal)) }).await;
        }
    }

    async fn tail_start(&self, start: TailStart) -> Result<MirrorFeed, TailRefused> {
        let volume = self.state.read(farshore_meta::volume)?;
        let group = volume.as_ref().map_or(0, |volume| volume.group.0);
        check_header(start.header.as_ref(), &self.config.volume, group)
            .map_err(|error| refused(Why::Unsupported, error.to_string()))?;
        if self.consensus.confirm_lead().await.is_err() {
            let leader = self.consensus.leader_address().await.unwrap_or_default();
            return Err(TailRefused { leader, ..refused(Why::NotLeader, "this node does not lead") });
        }
        let tenure = self.state.tenure()?;
        if !tenure.role.is_primary() {
            return Err(refused(Why::Fenced, "this cluster is not the primary"));
        }
        let cluster = ClusterId(u8::try_from(start.cluster).map_err(|_| refused(Why::Invalid, "no such cluster"))?);
        if volume.as_ref().is_some_and(|volume| volume.is_retired(cluster)) {
            return Err(refused(Why::Retired, "an operator has removed this mirror as destroyed"));
        }
        let theirs: Lineage = decode(&start.lineage).map_err(|error| refused(Why::Invalid, error.to_string()))?;
        let cursor = LogIndex(start.cursor);
        if let Some(refusal) = self.state.read(|kv| refusal_at(kv, cursor, &start.chain, &theirs))? {
            return Err(refusal);
        }
        let known = self.state.read(|kv| local::nodes_of(kv, cluster))?;
        if !known.is_empty() && start.nodes.iter().any(|node| !known.contains(node)) {
            // If this fails, the mirror's next answer to this cluster has the addresses too.
            let _ = self.consensus.submit(&Proposal::Nodes { cluster, addresses: start.nodes }).await;
        }
        let region = volume.as_ref().and_then(|volume| volume.region_of(cluster));
        let region = region.map_or_else(|| cluster.to_string(), |region| region.name.clone());
        let id = self.registry.open_feed(cluster, &region);
        Ok(MirrorFeed {
            id,
            cluster,
            region,
            failovers: tenure.rank.failovers,
            cursor,
            acknowledged: cursor,
            window: Window::default(),
            next_revocation: 0,
        })
    }

    async fn feed(
        &self,
        tail: &mut MirrorFeed,
        input: &mut mpsc::Receiver<TailFrame>,
        output: &mpsc::Sender<ChangelogFrame>,
    ) -> Result<(), TailRefused> {
        let mut last_beat: Option<(u64, EpochId)> = None;
        let mut pause = GATHER.0;
        loop {
            while let Ok(frame) = input.try_recv() {
                self.on_frame(tail, frame)?;
            }
            if !self.consensus.is_leader() || self.registry.stop_reason().is_some() {
                return Err(refused(Why::NotLeader, "this node does not lead any more"));
            }
            let tenure = self.state.tenure()?;
            if !tenure.role.is_primary() || tenure.rank.failovers != tail.failovers {
                return Err(refused(Why::Fenced, "the volume has changed hands"));
            }
            // Sends the heartbeat first, because the mirror must know the lineage before it judges an entry of a new epoch.
            let (now, head) = (self.host.boot_us(), tenure.rank.epoch);
            if last_beat.is_none_or(|(last, announced)| now - last >= BEAT.as_micros() as u64 || announced != head) {
                last_beat = Some((now, head));
                let beat = self.beat(tail)?;
                if !self.send(tail, input, output, ChangelogFrame { frame: Some(Out::Beat(beat)) }).await? {
                    return Ok(());
                }
            }
            // Registers before the state is read, so that entries applied in between wake this loop.
            let moved = self.registry.changed.notified();
            let next = self.next_batch(tail).await?;
            let idle = next.is_none();
            if let Some((batch, unpacked)) = next {
                let full = unpacked >= FULL_BYTES;
                let frame = ChangelogFrame { frame: Some(Out::Batch(batch)) };
                let bytes = frame.encoded_len() as u64;
                if !self.send(tail, input, output, frame).await? {
                    return Ok(());
                }
                telemetry::changelog_sent_in(&self.config.volume, &self.config.name, &tail.region, bytes);
                if !full {
                    self.gather(tail.id, tail.cursor, pause).await;
                    pause = (pause * 2).min(GATHER.1);
                }
            }
            if idle {
                pause = GATHER.0;
                let next = async {
                    tokio::select! {
                        biased;
                        frame = input.recv() => Some(frame),
                        _ = moved => None,
                    }
                };
                match self.host.timeout(BEAT, next).await {
                    Some(Some(Some(frame))) => self.on_frame(tail, frame)?,
                    Some(Some(None)) => return Ok(()),
                    Some(None) | None => {}
                }
            }
        }
    }

    /// Sends a frame once the queue has capacity, and handles the mirror's acknowledgements while it waits. Returns whether the mirror is
    /// still there.
    async fn send(
        &self,
        tail: &mut MirrorFeed,
        input: &mut mpsc::Receiver<TailFrame>,
        output: &mpsc::Sender<ChangelogFrame>,
        frame: ChangelogFrame,
    ) -> Result<bool, TailRefused> {
        loop {
            tokio::select! {
                biased;
                permit = output.reserve() => return Ok(permit.map(|permit| permit.send(frame)).is_ok()),
                heard = input.recv() => match heard {
                    Some(heard) => self.on_frame(tail, heard)?,
                    None => return Ok(false),
                },
            }
        }
    }

    /// Returns the next entries after the cursor and their size in bytes, or `None` if the mirror has all, or has no room for more.
    async fn next_batch(&self, tail: &mut MirrorFeed) -> Result<Option<(v1::Batch, usize)>, TailRefused> {
        if tail.window.is_full() && self.state.header()?.zones.is_some() {
            return Ok(None);
        }
        let Some((chain, entries)) = self.read_after(tail.cursor, BATCH).await? else { return Ok(None) };
        let first = tail.cursor.next();
        tail.cursor = LogIndex(tail.cursor.0 + entries.len() as u64);
        let bytes = entries.iter().map(|entry| entry.len()).sum();
        tail.window.sent(tail.cursor, bytes);
        Ok(Some((v1::Batch::new(first.0, chain.0.to_vec().into(), entries), bytes)))
    }

    fn beat(&self, tail: &mut MirrorFeed) -> Result<v1::Beat, Stopped> {
        let (beat, revoked) =
            self.state.read(|kv| Ok((self.beat_of(kv, tail)?, revocations::take_news(kv, &mut tail.next_revocation)?)))?;
        let revoked_tokens = revoked.iter().map(|id| id.0.to_vec().into()).collect();
        let figures = serde_json::to_vec(&self.figures.own()?).expect("figures always serialise").into();
        Ok(v1::Beat { figures, revoked_tokens, ..beat })
    }

    /// Builds the heartbeat without its figures and revocations.
    fn beat_of(&self, kv: &dyn KvRead, tail: &MirrorFeed) -> Result<v1::Beat, StorageError> {
        let header = farshore_meta::header(kv)?;
        let (digest_index, digest) = digest_to_compare(kv, tail.acknowledged, header.index)?;
        let mut floors = vec![(self.config.cluster, farshore_syncer::floor(kv, &header.lineage)?, header.lineage.clone())];
        for cluster in crate::machine::role::roster(kv)?.into_iter().filter(|cluster| *cluster != self.config.cluster) {
            floors.push((cluster, farshore_syncer::binding_floor(kv, cluster, &header.lineage)?, header.lineage.clone()));
        }
        Ok(v1::Beat {
            committed: header.index.0,
            behind_ms: self.figures.behind_us(kv, tail.acknowledged, header.index)? / 1000,
            lineage: encode(&header.lineage),
            digest_index: digest_index.0,
            digest: digest.map(|digest| digest.0.to_be_bytes().to_vec()).unwrap_or_default().into(),
            floors: encode(&floors),
            now_us: self.host.wall_us(),
            nodes: self.consensus.member_addresses(),
            ..Default::default()
        })
    }

    fn on_frame(&self, tail: &mut MirrorFeed, frame: TailFrame) -> Result<(), TailRefused> {
        let Some(In::Acknowledge(acknowledge)) = frame.frame else {
            return Err(refused(Why::Invalid, "a mirror sends acknowledgements"));
        };
        tail.acknowledged = LogIndex(acknowledge.applied);
        tail.window.acknowledged(tail.acknowledged);
        for id in acknowledge.blocking_sessions.iter().filter_map(|id| id[..].try_into().ok()) {
            self.registry.needs_end_of(SessionId(id));
        }
        self.record_ack(tail.cluster, &acknowledge)
    }

    /// Records a mirror's report, and stores its floor.
    pub(crate) fn record_ack(&self, cluster: ClusterId, acknowledge: &Acknowledge) -> Result<(), TailRefused> {
        let status = self.mirror_status(acknowledge)?;
        let floor = (status.floor, status.lineage.clone());
        let applied = self.state.header()?.lineage.reach(status.applied, &status.lineage);
        self.record_opens(cluster, &status, acknowledge.open_orphans.as_ref())?;
        self.observations.mirrors().insert(cluster, status);
        // Releases the snapshot only after the status is stored, because one of the two must retain the log that the mirror needs.
        self.mirror_snapshots.applied(cluster, applied);
        let known = self.state.read(|kv| farshore_syncer::binding_floor(kv, cluster, &floor.1))?;
        if floor.0 > known {
            let consensus = self.consensus.clone();
            self.host.spawn(async move {
                let op = LocalOp::KnownFloors(vec![(cluster, floor.0, floor.1)]);
                if let Err(error) = consensus.propose(&Proposal::Local(op)).await {
                    tracing::debug!(%error, "a reported floor was not stored; the mirror reports it again");
                }
            });
        }
        Ok(())
    }

    /// Records which orphans the mirror's clients hold open.
    fn record_opens(&self, cluster: ClusterId, status: &MirrorStatus, open: Option<&v1::OpenOrphans>) -> Result<(), TailRefused> {
        if open.is_some_and(|open| open.ranges.len() > RANGES_MAX) {
            return Err(refused(Why::Invalid, format!("a mirror reports at most {RANGES_MAX} ranges of open inodes")));
        }
        let header = self.state.header()?;
        let mut reports = self.observations.mirror_opens();
        let report = MirrorOpens::new(reports.get(&cluster), &header, status, open);
        reports.insert(cluster, report);
        Ok(())
    }

    fn mirror_status(&self, acknowledge: &Acknowledge) -> Result<MirrorStatus, TailRefused> {
        let invalid = |error: String| refused(Why::Invalid, error);
        let json = |error: serde_json::Error| invalid(error.to_string());
        let catch_up = Some(&acknowledge.catch_up).filter(|view| !view.is_empty());
        Ok(MirrorStatus {
            applied: LogIndex(acknowledge.applied),
            floor: LogIndex(acknowledge.floor),
            lineage: decode(&acknowledge.lineage).map_err(|error| invalid(error.to_string()))?,
            figures: serde_json::from_slice(&acknowledge.figures).map_err(json)?,
            catch_up: catch_up.map(|view| serde_json::from_slice(view)).transpose().map_err(json)?,
            machine: acknowledge.machine,
            heard_us: self.host.boot_us(),
            connected: true,
        })
    }
}

/// Returns why a mirror cannot continue after `cursor`, where its chain is `chain`: its history has forked from this one, or the
/// log no longer holds the next entries.
fn refusal_at(kv: &dyn KvRead, cursor: LogIndex, chain: &[u8], theirs: &Lineage) -> Result<Option<TailRefused>, StorageError> {
    let header = farshore_meta::header(kv)?;
    if cursor > header.index || header.lineage.fork_index(theirs).is_some_and(|fork| fork < cursor) {
        return Ok(Some(refused(Why::Fork, format!("the mirror is at {cursor} of another history"))));
    }
    let own = chain_at(kv, cursor)?;
    if own.is_some_and(|own| own.0[..] != *chain) {
        return Ok(Some(refused(Why::Fork, format!("the mirror's chain at {cursor} differs"))));
    }
    if own.is_none() || (cursor < header.index && local::position(kv, cursor.next())?.is_none()) {
        let first = local::first_position(kv)?.unwrap_or(header.index);
        return Ok(Some(refused(Why::Trimmed, format!("the log begins at {first}, the mirror is at {cursor}"))));
    }
    Ok(None)
}

/// Returns the newest digest that a mirror at `acknowledged` can compare with its own.
fn digest_to_compare(
    kv: &dyn KvRead,
    acknowledged: LogIndex,
    index: LogIndex,
) -> Result<(LogIndex, Option<Digest>), StorageError> {
    if acknowledged == index {
        return Ok((index, Some(farshore_meta::digest(kv)?)));
    }
    let point = local::digest_point(acknowledged);
    Ok((point, local::digest_at(kv, point)?))
}
