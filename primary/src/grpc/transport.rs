//! Connections to other nodes: opened when first used, kept, and given a deadline at every call.

use super::SharedCalls;
use super::query_stream::QueryStream;
use crate::consensus::raft::snapshot::SnapshotBody;
use crate::consensus::raft::{Answers, AppendStreams, Bodies, PeerCall, PeerError, PeerStream, PeerTransport};
use crate::host::SharedHost;
use farshore_types::{ClusterId, Locked};
use farshore_wire::dial::{self, Dialer};
use farshore_wire::header;
use farshore_wire::tls::Identity;
use farshore_wire::v1::{self, peer_client::PeerClient, raft_request::Kind};
use futures::StreamExt;
use std::collections::BTreeMap;
use std::future::Future;
use std::io::Read;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// Bytes of a snapshot in one message.
const CHUNK: usize = 512 << 10;
/// Most messages of a snapshot that may wait.
const CHUNKS: usize = 4;

/// Raft's messages over gRPC.
pub struct GrpcTransport {
    dialer: Dialer,
    volume: String,
    cluster: ClusterId,
    query_streams: Mutex<BTreeMap<(Kind, u64, String), Arc<QueryStream>>>,
    /// The connections for the time in which the group of this host rests.
    shared: Option<(Arc<SharedCalls>, SharedHost)>,
}

impl GrpcTransport {
    pub fn new(identity: Identity, volume: String, cluster: ClusterId) -> Self {
        GrpcTransport { dialer: Dialer::of_node(identity), volume, cluster, query_streams: Mutex::default(), shared: None }
    }

    /// Sends heartbeats and queries of standing together with those of other groups, while the group of this host rests.
    pub fn sharing(self, calls: Arc<SharedCalls>, host: SharedHost) -> Self {
        GrpcTransport { shared: Some((calls, host)), ..self }
    }

    fn shared_calls(&self) -> Option<&Arc<SharedCalls>> {
        self.shared.as_ref().filter(|(_, host)| host.is_resting()).map(|(calls, _)| calls)
    }

    fn client(&self, address: &str) -> Result<PeerClient<Channel>, PeerError> {
        self.dialer.peer(address).map_err(|error| PeerError(error.to_string()))
    }
}

impl GrpcTransport {
    async fn ask_on_stream(
        &self,
        kind: Kind,
        target: u64,
        address: &str,
        body: Vec<u8>,
        ttl: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        let query_stream = {
            let mut query_streams = self.query_streams.locked();
            query_streams.entry((kind, target, address.to_owned())).or_default().clone()
        };
        let open = |bodies| {
            let first = self.first(target);
            appends(self.client(address), AppendRequests { kind, bodies: Box::pin(bodies), first })
        };
        let answer = tokio::time::timeout(ttl, query_stream.ask(body, open)).await;
        answer.unwrap_or_else(|_| Err(PeerError("no answer in time".to_owned())))
    }

    /// A broken stream opens again only after a pause, for which no writer should wait.
    async fn ask_open_cut(&self, target: u64, address: &str, body: Vec<u8>, ttl: Duration) -> Result<Vec<u8>, PeerError> {
        let began = tokio::time::Instant::now();
        let answer = self.ask_on_stream(Kind::Zone, target, address, body.clone(), ttl).await;
        match ttl.checked_sub(began.elapsed()) {
            Some(left) if answer.is_err() => self.call(target, address, PeerCall::Zone, body, left).await,
            _ => answer,
        }
    }

    /// Returns what only the first request of a stream carries.
    fn first(&self, target: u64) -> Option<First> {
        Some((header(&self.volume, 0), u32::from(self.cluster.0), target))
    }
}

fn failed(status: tonic::Status) -> PeerError {
    PeerError(format!("{}: {}", status.code(), status.message()))
}

type Answer<'a> = Pin<Box<dyn Future<Output = Result<Vec<u8>, PeerError>> + Send + 'a>>;

impl PeerTransport for GrpcTransport {
    fn call<'a>(&'a self, target: u64, address: &'a str, call: PeerCall, body: Vec<u8>, ttl: Duration) -> Answer<'a> {
        let kind = match call {
            PeerCall::Append => Kind::Append,
            PeerCall::Vote => Kind::Vote,
            PeerCall::PreVote => Kind::PreVote,
            PeerCall::TransferLeader => Kind::TransferLeader,
            PeerCall::Heal => Kind::Heal,
            PeerCall::Found => Kind::Found,
            PeerCall::Snapshot => return Box::pin(async { Err(PeerError("a snapshot is a stream".to_owned())) }),
            PeerCall::Standing => Kind::Standing,
            PeerCall::Entries => Kind::Entries,
            PeerCall::Zone => Kind::Zone,
            PeerCall::OpenCut => return Box::pin(self.ask_open_cut(target, address, body, ttl)),
            PeerCall::Confirm => return Box::pin(self.ask_on_stream(Kind::Confirm, target, address, body, ttl)),
        };
        Box::pin(async move {
            let request = v1::RaftRequest {
                header: Some(header(&self.volume, 0)),
                cluster: u32::from(self.cluster.0),
                kind: kind.into(),
                body: body.into(),
                target,
            };
            if let Some(calls) = self.shared_calls().filter(|_| matches!(call, PeerCall::Append | PeerCall::Standing)) {
                match tokio::time::timeout(ttl, calls.call(address, request.clone())).await {
                    Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {}
                    Ok(answer) => return answer.map_err(failed),
                    Err(_) => return Err(PeerError("no answer in time".to_owned())),
                }
            }
            let mut request = tonic::Request::new(request);
            request.set_timeout(ttl);
            let reply = self.client(address)?.raft(request).await.map_err(failed)?;
            Ok(reply.into_inner().body.to_vec())
        })
    }

    fn shares_heartbeats(&self) -> bool {
        self.shared_calls().is_some()
    }

    fn streams(&self) -> Option<&dyn AppendStreams> {
        Some(self)
    }

    fn snapshot<'a>(&'a self, target: u64, address: &'a str, meta: Vec<u8>, body: SnapshotBody) -> Answer<'a> {
        Box::pin(async move {
            let (chunks, stream) = mpsc::channel(CHUNKS);
            let first = v1::SnapshotChunk {
                header: Some(header(&self.volume, 0)),
                cluster: u32::from(self.cluster.0),
                meta: meta.into(),
                target,
                ..Default::default()
            };
            let mut client =
                dial::snapshot(self.dialer.identity(), address).await.map_err(|error| PeerError(error.to_string()))?;
            let read = body.clone();
            let reader = std::thread::spawn(move || read_chunks(first, &read, &chunks));
            // No deadline: as long as the peer answers pings, the snapshot is on its way, or the peer loads it.
            let reply = client.snapshot(ReceiverStream::new(stream)).await.map_err(failed);
            if reply.is_err() && reader.is_finished() {
                tracing::warn!(address, "the peer did not accept a snapshot");
            }
            // Until here the checkpoint is in use, and the log after it is kept for the peer.
            drop(body);
            Ok(reply?.into_inner().body.to_vec())
        })
    }
}

impl AppendStreams for GrpcTransport {
    fn open<'a>(&'a self, target: u64, address: &'a str, bodies: Bodies) -> PeerStream<'a> {
        let first = self.first(target);
        Box::pin(appends(self.client(address), AppendRequests { kind: Kind::Append, bodies, first }))
    }
}

/// Header, cluster, and id of the target node.
type First = (v1::Header, u32, u64);

/// Turns bodies into requests. Only the first one carries the header, cluster and target.
struct AppendRequests {
    kind: Kind,
    bodies: Bodies,
    first: Option<First>,
}

impl futures::Stream for AppendRequests {
    type Item = v1::RaftRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<v1::RaftRequest>> {
        let body = ready!(self.bodies.as_mut().poll_next(context));
        let kind = self.kind;
        Poll::Ready(body.map(|body| {
            let request = v1::RaftRequest { kind: kind.into(), body: body.into(), ..Default::default() };
            match self.first.take() {
                Some((header, cluster, target)) => v1::RaftRequest { header: Some(header), cluster, target, ..request },
                None => request,
            }
        }))
    }
}

async fn appends(client: Result<PeerClient<Channel>, PeerError>, requests: AppendRequests) -> Result<Answers, PeerError> {
    let answers = client?.appends(requests).await.map_err(failed)?.into_inner();
    Ok(Box::pin(answers.map(body_of)))
}

fn body_of(reply: Result<v1::RaftReply, tonic::Status>) -> Result<Vec<u8>, PeerError> {
    reply.map(|reply| reply.body.to_vec()).map_err(failed)
}

/// Sends the body in chunks, until its end or until the receiver is gone.
fn read_chunks(first: v1::SnapshotChunk, body: &SnapshotBody, chunks: &mpsc::Sender<v1::SnapshotChunk>) {
    if chunks.blocking_send(first).is_err() {
        return;
    }
    let mut reader = match body.open() {
        Ok(reader) => reader,
        Err(error) => return tracing::error!(%error, "a checkpoint cannot be read"),
    };
    loop {
        let mut data = Vec::with_capacity(CHUNK);
        match reader.by_ref().take(CHUNK as u64).read_to_end(&mut data) {
            Ok(0) => return,
            Ok(_) => {
                if chunks.blocking_send(v1::SnapshotChunk::new(&data)).is_err() {
                    return;
                }
            }
            Err(error) => return tracing::error!(%error, "a checkpoint cannot be read"),
        }
    }
}
