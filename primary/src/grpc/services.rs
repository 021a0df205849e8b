//! One listener for all services: peers, sessions, changelog, operators. Each call goes to the group that its header names.

use super::routes::{Group, GroupControl, OneGroup, Routes};
use super::shared_calls::CALLS_MAX;
use crate::admin::Admin;
use crate::consensus::raft::{APPENDS_UNDER_WAY, PeerCall};
use crate::node::Node;
use crate::serve::access::{self, Principal};
use crate::serve::audit;
use crate::serve::ingress::refused;
use farshore_macros::boxed;
use farshore_types::LogTime;
use farshore_wire::accept::Caller;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{KNOWS_ZONES, UNKNOWN_CALL};
use farshore_wire::audit::{Actor, AuditEvent};
use farshore_wire::check_header;
use farshore_wire::listen::{Listener, ServeError, Tokens};
use farshore_wire::tls::{Holder, Identity};
use farshore_wire::v1::{self, admin_server, changelog_server, peer_server, raft_request::Kind, session_server};
use futures::future::BoxFuture;
use std::future::Future;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Frames that may wait in each direction of a stream. When a queue is full, the peer waits, or a slow client is disconnected.
const FRAMES: usize = 1024;
/// Most chunks of a snapshot that may wait.
const CHUNKS: usize = 8;
/// A stream whose first frame takes longer is ended.
const FIRST_FRAME: Duration = Duration::from_secs(10);

/// A node's open listener, which serves nothing yet.
pub struct BoundNode(Listener);

/// Opens the listener, so that a port in use is found before anything is created.
pub async fn bind(address: SocketAddr) -> Result<BoundNode, ServeError> {
    Listener::bind(address).await.map(BoundNode)
}

impl BoundNode {
    /// Serves one node until `shutdown`. It cannot gain or lose a group.
    pub async fn serve(
        self,
        node: Arc<Node>,
        identity: Identity,
        settings: &str,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), ServeError> {
        let (routes, volume) = (Arc::new(Routes::default()), node.config.volume.clone());
        // Only the timer of resting groups uses a group's host, and it does not run here.
        routes.set(&volume, Ok(Group { node, host: Arc::default(), settings: settings.into() }));
        self.serve_groups(routes, Arc::new(OneGroup), identity, shutdown).await
    }

    /// Serves the groups of `routes` until `shutdown`.
    pub async fn serve_groups(
        self,
        routes: Arc<Routes>,
        control: Arc<dyn GroupControl>,
        identity: Identity,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), ServeError> {
        self.serve_until(NodeService { routes, control, identity }, Box::pin(shutdown)).await
    }

    #[boxed]
    async fn serve_until(self, service: NodeService, shutdown: BoxFuture<'_, ()>) -> Result<(), ServeError> {
        self.0.serve_groups(service.identity.clone(), service, shutdown).await
    }
}

/// All services of a node.
#[derive(Clone)]
struct NodeService {
    routes: Arc<Routes>,
    control: Arc<dyn GroupControl>,
    identity: Identity,
}

impl NodeService {
    /// The group's node for a call of a peer.
    fn for_peer(&self, header: Option<&v1::Header>, cluster: u32, target: u64) -> Result<Arc<Node>, Status> {
        let node = self.routes.find(header)?.node;
        check_header(header, &node.config.volume, 0).map_err(|error| Status::failed_precondition(error.to_string()))?;
        if cluster != u32::from(node.config.cluster.0) {
            let text = format!("this node is in cluster {}, not in {cluster}: check the topology", node.config.cluster);
            return Err(Status::failed_precondition(text));
        }
        let own = node.config.id;
        if target != 0 && target != own.0 {
            // A node that lost its directory may have a new id. It must not vote, or report its log, under the old one.
            return Err(Status::failed_precondition(format!("this is node {own}, the peer asks for node {target}")));
        }
        Ok(node)
    }

    async fn answer_peer(&self, request: v1::RaftRequest) -> Result<Vec<u8>, Status> {
        let node = self.for_peer(request.header.as_ref(), request.cluster, request.target)?;
        node.handle_peer(call_of(request.kind()), &request.body).await.map_err(|error| Status::unavailable(error.0))
    }

    /// The group's node for a mirror's stream, and all frames of the stream. `None` ends the stream, and the mirror tries again.
    async fn for_mirror(&self, mut stream: Streaming<v1::TailFrame>) -> Option<(Arc<Node>, mpsc::Receiver<v1::TailFrame>)> {
        let first = stream.message().await.ok()??;
        let header = match &first.frame {
            Some(v1::tail_frame::Frame::Start(start)) => start.header.as_ref(),
            Some(v1::tail_frame::Frame::Snapshot(request)) => request.header.as_ref(),
            _ => None,
        };
        let found = self.routes.find(header).inspect_err(|status| tracing::debug!(%status, "a mirror's stream has no group"));
        Some((found.ok()?.node, pump_after(Some(first), stream, FRAMES)))
    }

    async fn serve_session(self, caller: Caller, mut stream: Streaming<v1::ClientFrame>, output: mpsc::Sender<v1::ServerFrame>) {
        let first = tokio::time::timeout(FIRST_FRAME, stream.message()).await;
        let first = first.ok().and_then(Result::ok).flatten();
        let found = match first.as_ref().and_then(|first| first.frame.as_ref()) {
            Some(v1::client_frame::Frame::Hello(hello)) => self.routes.find(hello.header.as_ref()),
            _ => Err(Status::invalid_argument("a stream begins with Hello")),
        };
        match found {
            Ok(Group { node, .. }) => node.serve_session(caller, pump_after(first, stream, FRAMES), output).await,
            Err(status) => {
                let passes = status.code() == tonic::Code::Unavailable;
                let kind = if passes { v1::refused::Kind::NotReady } else { v1::refused::Kind::Invalid };
                let frame = Some(v1::server_frame::Frame::Refused(refused(kind, status.message())));
                // The send fails only if the client is gone.
                let _ = output.send(v1::ServerFrame { frame, now_us: 0 }).await;
            }
        }
    }

    /// Answers a call about the node's groups. They concern the whole deployment, so no volume's token allows them.
    async fn answer_about_groups(&self, caller: Caller, header: v1::Header, call: AdminCall) -> Result<AdminAnswer, Status> {
        if caller.holder == Holder::Client || !header.token.is_empty() {
            let fix = "use the token file of the deployment's operator";
            return Err(Status::permission_denied(format!("the token of a volume cannot list, start or remove volumes: {fix}")));
        }
        farshore_wire::common_protocol(Some(&header)).map_err(|error| Status::failed_precondition(error.to_string()))?;
        let done = match call {
            AdminCall::GroupStart => self.control.clone().start(header.volume).await,
            AdminCall::GroupRemove { uuid } => self.control.clone().remove(header.volume, uuid).await,
            _ => {
                let volumes = self.routes.serving().iter().map(|group| group.node.config.volume.clone()).collect();
                return Ok(AdminAnswer::Groups { volumes });
            }
        };
        Ok(done.map_or_else(|message| AdminAnswer::Failed { message }, |()| AdminAnswer::Done))
    }
}

impl Tokens for NodeService {
    /// The listener asks before it knows the volume, and only to bound its memory. The group checks the token again.
    fn is_valid(&self, caller: Caller, secret: &[u8]) -> bool {
        self.routes.serving().iter().any(|Group { node, .. }| {
            let now = LogTime(node.host.wall_us());
            matches!(node.state.read(|kv| access::authenticate(kv, caller, secret, now)), Ok(Ok(_)))
        })
    }
}

/// Feeds a gRPC stream into a channel with capacity `frames` until either side is gone. A stream whose reader is gone ends at once, also
/// if nothing arrives any more.
pub fn pump<T: Send + 'static>(stream: Streaming<T>, frames: usize) -> mpsc::Receiver<T> {
    pump_after(None, stream, frames)
}

/// As [`pump`], for a stream whose `first` message was read already.
fn pump_after<T: Send + 'static>(first: Option<T>, mut stream: Streaming<T>, frames: usize) -> mpsc::Receiver<T> {
    let (sender, receiver) = mpsc::channel(frames);
    tokio::spawn(async move {
        if let Some(first) = first
            && sender.send(first).await.is_err()
        {
            return;
        }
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
        Kind::Zone => PeerCall::Zone,
    }
}

#[tonic::async_trait]
impl v1::shared_peer_server::SharedPeer for NodeService {
    type SharedStream = Frames<v1::SharedReply>;

    async fn shared(&self, request: Request<v1::SharedRequests>) -> Result<Response<Self::SharedStream>, Status> {
        let requests = request.into_inner().requests;
        if requests.len() > CALLS_MAX {
            return Err(Status::invalid_argument(format!("a request has at most {CALLS_MAX} calls")));
        }
        let replies = futures::stream::FuturesUnordered::new();
        for (at, request) in (0u32..).zip(requests) {
            let service = self.clone();
            replies.push(async move {
                Ok::<_, Status>(match service.answer_peer(request).await {
                    Ok(body) => v1::SharedReply { at, body: body.into(), error: String::new() },
                    Err(status) => v1::SharedReply { at, body: Default::default(), error: status.to_string() },
                })
            });
        }
        Ok(Response::new(Box::pin(replies)))
    }
}

#[tonic::async_trait]
impl peer_server::Peer for NodeService {
    async fn raft(&self, request: Request<v1::RaftRequest>) -> Result<Response<v1::RaftReply>, Status> {
        let body = self.answer_peer(request.into_inner()).await?;
        Ok(Response::new(v1::RaftReply { body: body.into() }))
    }

    type AppendsStream = Frames<v1::RaftReply>;

    async fn appends(&self, request: Request<Streaming<v1::RaftRequest>>) -> Result<Response<Self::AppendsStream>, Status> {
        let service = self.clone();
        // An idle stream must not keep the files of a removed group open.
        let mut routed: Option<Weak<Node>> = None;
        let requests = request.into_inner().map(move |message| {
            let message = message?;
            if routed.is_none() {
                routed = Some(Arc::downgrade(&service.for_peer(message.header.as_ref(), message.cluster, message.target)?));
            }
            let node = routed.as_ref().and_then(Weak::upgrade).ok_or_else(|| Status::unavailable("the group has stopped"))?;
            let call = call_of(message.kind());
            if !matches!(call, PeerCall::Append | PeerCall::Confirm | PeerCall::Zone) {
                return Err(Status::invalid_argument(format!("{call:?} is no stream")));
            }
            Ok::<_, Status>((node, call, message.body))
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
        let node = self.for_peer(first.header.as_ref(), first.cluster, first.target)?;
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
        let body = node.handle_snapshot(&first.meta, Box::new(reader)).await;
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
        tokio::spawn(self.clone().serve_session(caller, request.into_inner(), output));
        Ok(frames(receiver))
    }
}

#[tonic::async_trait]
impl changelog_server::Changelog for NodeService {
    type TailStream = Frames<v1::ChangelogFrame>;
    type SnapshotStream = Frames<v1::SnapshotChunk>;

    async fn tail(&self, request: Request<Streaming<v1::TailFrame>>) -> Result<Response<Self::TailStream>, Status> {
        let (output, receiver) = mpsc::channel(CHUNKS);
        let (service, stream) = (self.clone(), request.into_inner());
        tokio::spawn(async move {
            if let Some((node, input)) = service.for_mirror(stream).await {
                node.serve_tail(input, output).await;
            }
        });
        Ok(frames(receiver))
    }

    async fn snapshot(&self, request: Request<Streaming<v1::TailFrame>>) -> Result<Response<Self::SnapshotStream>, Status> {
        let (output, receiver) = mpsc::channel(CHUNKS);
        let (service, stream) = (self.clone(), request.into_inner());
        tokio::spawn(async move {
            if let Some((node, input)) = service.for_mirror(stream).await {
                node.serve_shared_snapshot(input, output).await;
            }
        });
        Ok(frames(receiver))
    }
}

#[tonic::async_trait]
impl admin_server::Admin for NodeService {
    async fn call(&self, request: Request<v1::AdminRequest>) -> Result<Response<v1::AdminReply>, Status> {
        if !request.metadata().contains_key(KNOWS_ZONES) {
            return Err(Status::failed_precondition("this program is too old for the nodes: use one of their release"));
        }
        let (caller, request) = (Caller::of(&request)?, request.into_inner());
        let answer = match serde_json::from_slice(&request.call) {
            Ok(call @ (AdminCall::Groups | AdminCall::GroupStart | AdminCall::GroupRemove { .. })) => {
                serde_json::to_vec(&self.answer_about_groups(caller, request.header.unwrap_or_default(), call).await?)
            }
            Ok(call) => serde_json::to_vec(&self.answer_in_group(caller, request.header, call).await?),
            Err(_) if let Ok(call) = serde_json::from_slice(&request.call) => {
                // In a task of its own, so that a caller who hangs up does not prevent the record.
                let task = tokio::spawn(super::host::answer((self.routes.clone(), self.control.clone()), caller, call));
                task.await.map_err(|error| Status::internal(error.to_string()))?
            }
            Err(error) => return Err(Status::invalid_argument(format!("{UNKNOWN_CALL}: {error}"))),
        };
        let answer = answer.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::AdminReply { answer: answer.into() }))
    }
}

#[tonic::async_trait]
impl v1::keeper_server::Keeper for NodeService {
    async fn ask(&self, request: Request<v1::KeeperRequest>) -> Result<Response<v1::KeeperReply>, Status> {
        let (caller, request) = (Caller::of(&request)?, request.into_inner());
        let (Group { node, .. }, principal) = self.authenticate(caller, request.header.as_ref())?;
        super::keeper::answer(node, principal, request).await.map(Response::new)
    }
}

impl NodeService {
    /// The group that a call is for, and who the caller is there.
    fn authenticate(&self, caller: Caller, header: Option<&v1::Header>) -> Result<(Group, Result<Principal, String>), Status> {
        let group = self.routes.find(header)?;
        let Group { node, .. } = &group;
        let volume =
            node.state.read(crate::machine::local::known_volume).map_err(|stopped| Status::unavailable(stopped.to_string()))?;
        check_header(header, &node.config.volume, volume.map_or(0, |volume| volume.group.0))
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        let (secret, now) = (header.map_or(&[][..], |header| &header.token), LogTime(node.host.wall_us()));
        let principal = node.state.read(|kv| access::authenticate(kv, caller, secret, now));
        Ok((group, principal.map_err(|stopped| Status::unavailable(stopped.to_string()))?))
    }

    async fn answer_in_group(&self, caller: Caller, header: Option<v1::Header>, call: AdminCall) -> Result<AdminAnswer, Status> {
        let (Group { node, host, settings }, principal) = self.authenticate(caller, header.as_ref())?;
        let secret = header.unwrap_or_default().token;
        let permitted = access::permit(principal, &call);
        if permitted.is_ok() && (crate::admin::needs_tasks(&call) || audit::of_call(&call).is_some()) {
            host.wake();
        }
        let describe = |_| if permitted.is_ok() { audit::of_call_in(&node.state, &call) } else { audit::of_call(&call) };
        let answer = match (node.audit_log().and_then(describe), permitted) {
            // In a task of its own, so that a caller who hangs up does not prevent the record.
            (Some(event), permitted) => {
                let task = answer_audited(node.clone(), call, permitted, audit::actor(caller, &secret, None), event);
                tokio::spawn(task).await.map_err(|error| Status::internal(error.to_string()))?
            }
            (None, Err(why)) => Err(why),
            (None, Ok(principal)) => Ok(Admin(&node).answer(call, principal).await),
        };
        let mut answer = answer.map_err(Status::permission_denied)?;
        if let AdminAnswer::Health(health) = &mut answer {
            (health.certificate_expires, health.settings) = (Some(self.identity.expires()), settings.to_string());
        }
        Ok(answer)
    }
}

/// Answers a call, or passes on why it is denied, and records that.
async fn answer_audited(
    node: Arc<Node>,
    call: AdminCall,
    permitted: Result<Principal, String>,
    actor: Actor,
    event: AuditEvent,
) -> Result<AdminAnswer, String> {
    let answer = match permitted {
        Ok(principal) => Ok(Admin(&node).answer(call, principal).await),
        Err(why) => Err(why),
    };
    let event = match &answer {
        // A follower has only redirected the caller, so nothing is recorded.
        Ok(AdminAnswer::NotLeader { .. }) => None,
        Err(message) | Ok(AdminAnswer::Failed { message } | AdminAnswer::NotYet { message }) => {
            Some(AuditEvent { error: Some(message.clone()), ..event })
        }
        Ok(answer) => audit::completed(event, answer),
    };
    if let (Some(log), Some(event)) = (node.audit_log(), event) {
        log.record(node.host.wall_us(), [(&actor, event)]);
    }
    answer
}
