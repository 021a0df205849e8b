//! One listener, four services: peers, sessions, changelog, operators.

use crate::node::Node;
use crate::raft::{APPENDS_UNDER_WAY, PeerCall};
use crate::{access, audit};
use farshore_types::LogTime;
use farshore_wire::accept::Caller;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::UNKNOWN_CALL;
use farshore_wire::audit::{Actor, AuditEvent};
use farshore_wire::check_header;
use farshore_wire::listen::{Listener, ServeError, Tokens};
use farshore_wire::tls::Identity;
use farshore_wire::v1::{self, admin_server, changelog_server, peer_server, raft_request::Kind, session_server};
use std::future::Future;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Frames that may wait in each direction of a stream. When a queue is full, the peer waits, or a slow client is disconnected.
const FRAMES: usize = 1024;
/// Most chunks of a snapshot that may wait.
const CHUNKS: usize = 8;

/// A node's open listener, which serves nothing yet.
pub struct BoundNode(Listener);

/// Opens the listener, so that a port in use is found before anything is created.
pub async fn bind(address: SocketAddr) -> Result<BoundNode, ServeError> {
    Listener::bind(address).await.map(BoundNode)
}

impl BoundNode {
    /// Serves a node until `shutdown`. `settings` is for [`farshore_wire::admin::Health::settings`].
    pub async fn serve(
        self,
        node: Arc<Node>,
        identity: Identity,
        settings: &str,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), ServeError> {
        self.0.serve(identity.clone(), NodeService { node, identity, settings: settings.into() }, shutdown).await
    }
}

/// All services of a node.
#[derive(Clone)]
struct NodeService {
    node: Arc<Node>,
    identity: Identity,
    settings: Arc<str>,
}

impl NodeService {
    fn check_peer(&self, header: Option<&v1::Header>, cluster: u32, target: u64) -> Result<(), Status> {
        check_header(header, &self.node.config.volume, 0).map_err(|error| Status::failed_precondition(error.to_string()))?;
        if cluster != u32::from(self.node.config.cluster.0) {
            let text = format!("this node is in cluster {}, not in {cluster}: check the topology", self.node.config.cluster);
            return Err(Status::failed_precondition(text));
        }
        let own = self.node.config.id;
        if target != 0 && target != own.0 {
            // A node that lost its directory may have a new id. It must not vote, or report its log, under the old one.
            return Err(Status::failed_precondition(format!("this is node {own}, the peer asks for node {target}")));
        }
        Ok(())
    }
}

impl Tokens for NodeService {
    fn is_valid(&self, caller: Caller, secret: &[u8]) -> bool {
        let now = LogTime(self.node.host.wall_us());
        matches!(self.node.state.read(|kv| access::authenticate(kv, caller, secret, now)), Ok(Ok(_)))
    }
}

/// Feeds a gRPC stream into a channel with capacity `frames` until either side is gone. A stream whose reader is gone ends at once, also
/// if nothing arrives any more.
pub fn pump<T: Send + 'static>(mut stream: Streaming<T>, frames: usize) -> mpsc::Receiver<T> {
    let (sender, receiver) = mpsc::channel(frames);
    tokio::spawn(async move {
        loop {
            let message = tokio::select! {
                message = stream.message() => message,
                () = sender.closed() => return,
            };
            let Ok(Some(message)) = message else { return };
            if sender.send(message).await.is_err() {
                return;
            }
        }
    });
    receiver
}

/// A channel's messages as a gRPC answer.
type Frames<T> = std::pin::Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;

fn frames<T: Send + 'static>(receiver: mpsc::Receiver<T>) -> Response<Frames<T>> {
    Response::new(Box::pin(ReceiverStream::new(receiver).map(Ok)))
}

fn call_of(kind: Kind) -> PeerCall {
    match kind {
        Kind::Append => PeerCall::Append,
        Kind::Vote => PeerCall::Vote,
        Kind::PreVote => PeerCall::PreVote,
        Kind::TransferLeader => PeerCall::TransferLeader,
        Kind::Heal => PeerCall::Heal,
        Kind::Found => PeerCall::Found,
        Kind::Standing => PeerCall::Standing,
        Kind::Entries => PeerCall::Entries,
        Kind::Confirm => PeerCall::Confirm,
    }
}

#[tonic::async_trait]
impl peer_server::Peer for NodeService {
    async fn raft(&self, request: Request<v1::RaftRequest>) -> Result<Response<v1::RaftReply>, Status> {
        let request = request.into_inner();
        self.check_peer(request.header.as_ref(), request.cluster, request.target)?;
        let body =
            self.node.handle_peer(call_of(request.kind()), &request.body).await.map_err(|error| Status::unavailable(error.0))?;
        Ok(Response::new(v1::RaftReply { body: body.into() }))
    }

    type AppendsStream = Frames<v1::RaftReply>;

    async fn appends(&self, request: Request<Streaming<v1::RaftRequest>>) -> Result<Response<Self::AppendsStream>, Status> {
        let service = self.clone();
        let mut checked = false;
        let requests = request.into_inner().map(move |message| {
            let message = message?;
            if !checked {
                service.check_peer(message.header.as_ref(), message.cluster, message.target)?;
                checked = true;
            }
            let call = call_of(message.kind());
            if !matches!(call, PeerCall::Append | PeerCall::Confirm) {
                return Err(Status::invalid_argument(format!("{call:?} is no stream")));
            }
            Ok::<_, Status>((service.node.clone(), call, message.body))
        });
        // Starts and answers the requests in order. The next one starts without waiting for the flush of the one before.
        let replies = futures::StreamExt::buffered(
            futures::StreamExt::map(requests, |request| async move {
                let (node, call, body) = request?;
                let body = node.handle_peer(call, &body).await.map_err(|error| Status::unavailable(error.0))?;
                Ok(v1::RaftReply { body: body.into() })
            }),
            APPENDS_UNDER_WAY,
        );
        Ok(Response::new(Box::pin(replies)))
    }

    async fn snapshot(&self, request: Request<Streaming<v1::SnapshotChunk>>) -> Result<Response<v1::RaftReply>, Status> {
        let mut chunks = request.into_inner();
        let first = chunks.message().await?.ok_or_else(|| Status::invalid_argument("a snapshot begins with its position"))?;
        self.check_peer(first.header.as_ref(), first.cluster, first.target)?;
        let (sender, receiver) = mpsc::channel(CHUNKS);
        tokio::spawn(async move {
            loop {
                let chunk = match chunks.message().await {
                    Ok(Some(chunk)) => chunk.plain().map_err(io::Error::other),
                    Ok(None) => return,
                    Err(status) => Err(io::Error::other(status.message().to_owned())),
                };
                let broken = chunk.is_err();
                if sender.send(chunk).await.is_err() || broken {
                    return;
                }
            }
        });
        let reader = ChunkReader { receiver, chunk: Default::default() };
        let body = self.node.handle_snapshot(&first.meta, Box::new(reader)).await;
        let body = body.map_err(|error| Status::unavailable(error.0))?;
        Ok(Response::new(v1::RaftReply { body: body.into() }))
    }
}

/// Reads a stream of chunks. A read blocks, so the reader needs its own thread.
struct ChunkReader {
    receiver: mpsc::Receiver<Result<prost::bytes::Bytes, io::Error>>,
    chunk: prost::bytes::Bytes,
}

impl Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.receiver.blocking_recv() {
                Some(chunk) => self.chunk = chunk?,
                None => return Ok(0),
            }
        }
        let length = out.len().min(self.chunk.len());
        out[..length].copy_from_slice(&self.chunk.split_to(length));
        Ok(length)
    }
}

#[tonic::async_trait]
impl session_server::Session for NodeService {
    type OpenStream = Frames<v1::ServerFrame>;

    async fn open(&self, request: Request<Streaming<v1::ClientFrame>>) -> Result<Response<Self::OpenStream>, Status> {
        let (output, receiver) = mpsc::channel(FRAMES);
        let caller = Caller::of(&request)?;
        let input = pump(request.into_inner(), FRAMES);
        let node = self.node.clone();
        tokio::spawn(async move { node.serve_session(caller, input, output).await });
        Ok(frames(receiver))
    }
}

#[tonic::async_trait]
impl changelog_server::Changelog for NodeService {
    type TailStream = Frames<v1::ChangelogFrame>;
    type SnapshotStream = Frames<v1::SnapshotChunk>;

    async fn tail(&self, request: Request<Streaming<v1::TailFrame>>) -> Result<Response<Self::TailStream>, Status> {
        let (output, receiver) = mpsc::channel(CHUNKS);
        let input = pump(request.into_inner(), FRAMES);
        let node = self.node.clone();
        tokio::spawn(async move { node.serve_tail(input, output).await });
        Ok(frames(receiver))
    }

    async fn snapshot(&self, request: Request<Streaming<v1::TailFrame>>) -> Result<Response<Self::SnapshotStream>, Status> {
        let (output, receiver) = mpsc::channel(CHUNKS);
        let input = pump(request.into_inner(), FRAMES);
        let node = self.node.clone();
        tokio::spawn(async move { node.serve_shared_snapshot(input, output).await });
        Ok(frames(receiver))
    }
}

#[tonic::async_trait]
impl admin_server::Admin for NodeService {
    async fn call(&self, request: Request<v1::AdminRequest>) -> Result<Response<v1::AdminReply>, Status> {
        let (caller, request) = (Caller::of(&request)?, request.into_inner());
        let volume =
            self.node.state.read(crate::local::known_volume).map_err(|stopped| Status::unavailable(stopped.to_string()))?;
        check_header(request.header.as_ref(), &self.node.config.volume, volume.map_or(0, |volume| volume.group.0))
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        let call: AdminCall = serde_json::from_slice(&request.call)
            .map_err(|error| Status::invalid_argument(format!("{UNKNOWN_CALL}: {error}")))?;
        let (secret, now) = (request.header.unwrap_or_default().token, LogTime(self.node.host.wall_us()));
        let principal = self.node.state.read(|kv| access::authenticate(kv, caller, &secret, now));
        let denied = access::objection(principal.map_err(|stopped| Status::unavailable(stopped.to_string()))?, &call);
        let answer = match (self.node.audit_log().and_then(|_| audit::of_call(&call)), denied) {
            // In a task of its own, so that a caller who hangs up does not prevent the record.
            (Some(event), denied) => {
                let task =
                    answer_audited(self.node.clone(), denied.map_or(Ok(call), Err), audit::actor(caller, &secret, None), event);
                tokio::spawn(task).await.map_err(|error| Status::internal(error.to_string()))?
            }
            (None, Some(why)) => Err(why),
            (None, None) => Ok(self.node.admin(call).await),
        };
        let mut answer = answer.map_err(Status::permission_denied)?;
        if let AdminAnswer::Health(health) = &mut answer {
            (health.certificate_expires, health.settings) = (Some(self.identity.expires()), self.settings.to_string());
        }
        let answer = serde_json::to_vec(&answer).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::AdminReply { answer: answer.into() }))
    }
}

/// Answers a call, or passes on why it is denied, and records that.
async fn answer_audited(
    node: Arc<Node>,
    call: Result<AdminCall, String>,
    actor: Actor,
    event: AuditEvent,
) -> Result<AdminAnswer, String> {
    let answer = match call {
        Ok(call) => Ok(node.admin(call).await),
        Err(why) => Err(why),
    };
    let error = match &answer {
        // A follower has only redirected the caller, so nothing is recorded.
        Ok(AdminAnswer::NotLeader { .. }) => return answer,
        Err(message) | Ok(AdminAnswer::Failed { message } | AdminAnswer::NotYet { message }) => Some(message.clone()),
        Ok(_) => None,
    };
    if let Some(log) = node.audit_log() {
        log.record(node.host.wall_us(), [(&actor, AuditEvent { error, ..event })]);
    }
    answer
}
