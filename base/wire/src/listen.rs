//! The server side of a node: one port for clients, other nodes and operators. The client side is [`crate::dial`].

use crate::accept::{self, Caller, Connection};
use crate::dial::{FAR_PONG, TOKEN_HEADER};
use crate::tls::{Holder, Identity};
use crate::v1::admin_server::{Admin, AdminServer};
use crate::v1::changelog_server::{Changelog, ChangelogServer};
use crate::v1::keeper_server::{Keeper, KeeperServer};
use crate::v1::peer_server::{Peer, PeerServer};
use crate::v1::session_server::{Session, SessionServer};
use crate::v1::shared_peer_server::{SharedPeer, SharedPeerServer};
use crate::{MAX_MESSAGE_BYTES, MAX_OBJECT_MESSAGE_BYTES};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::server::{Router, Server};
use tonic::{Request, Status};

/// A connection whose other end has sent nothing for so long gets a ping.
const PING: Duration = Duration::from_secs(5);
/// Most calls at a time on one connection. Further ones wait at the caller.
const STREAMS_MAX: u32 = 256;
/// Most bytes of a call's headers.
const HEADER_BYTES_MAX: u32 = 16 << 10;

/// The listener could not be opened, or failed.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("cannot listen on {address}: {error}")]
    Bind { address: SocketAddr, error: io::Error },
    #[error("the listener failed: {0}")]
    Serve(tonic::transport::Error),
}

/// Tells a listener which tokens are valid, before a call's body is decoded.
pub trait Tokens {
    /// Whether this caller may use a token with this secret now.
    fn is_valid(&self, caller: Caller, secret: &[u8]) -> bool;
}

/// An open port; nothing is served yet.
#[derive(Debug)]
pub struct Listener(TcpListener);

impl Listener {
    pub async fn bind(address: SocketAddr) -> Result<Listener, ServeError> {
        TcpListener::bind(address).await.map(Listener).map_err(|error| ServeError::Bind { address, error })
    }

    /// Serves `node` until `shutdown` resolves.
    pub async fn serve<N: Peer + Session + Changelog + Admin + Tokens + Clone>(
        self,
        identity: Identity,
        node: N,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), ServeError> {
        self.run(identity, services(node), shutdown).await
    }

    /// Like [`Listener::serve`], and also answers the calls that resting groups share, and those of clients without credentials for a bucket.
    pub async fn serve_groups<N: Peer + SharedPeer + Keeper + Session + Changelog + Admin + Tokens + Clone>(
        self,
        identity: Identity,
        node: N,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), ServeError> {
        let shared = InterceptedService::new(SharedPeerServer::new(node.clone()), of_a_node);
        let (keeper, tokens) =
            (KeeperServer::new(node.clone()).max_decoding_message_size(MAX_OBJECT_MESSAGE_BYTES), node.clone());
        let keeper = InterceptedService::new(keeper, move |request| within_budget(&tokens, request));
        self.run(identity, services(node).add_service(shared).add_service(keeper), shutdown).await
    }

    async fn run(
        self,
        identity: Identity,
        services: Router,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), ServeError> {
        services.serve_with_incoming_shutdown(accept::incoming(self.0, identity), shutdown).await.map_err(ServeError::Serve)
    }
}

fn services<N: Peer + Session + Changelog + Admin + Tokens + Clone>(node: N) -> Router {
    let tokens = node.clone();
    let within_budget = move |request| within_budget(&tokens, request);
    Server::builder()
        .max_concurrent_streams(STREAMS_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20)
        .http2_keepalive_interval(Some(PING))
        // A ping waits behind the data of its connection.
        .http2_keepalive_timeout(Some(FAR_PONG))
        .add_service(InterceptedService::new(
            PeerServer::new(node.clone())
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_MESSAGE_BYTES),
            of_a_node,
        ))
        .add_service(InterceptedService::new(
            SessionServer::new(node.clone())
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_MESSAGE_BYTES),
            within_budget.clone(),
        ))
        // Requests from mirrors and operators are small, so tonic's default limit of 4 MiB stays for them.
        .add_service(InterceptedService::new(
            ChangelogServer::new(node.clone()).max_encoding_message_size(MAX_MESSAGE_BYTES),
            of_a_node,
        ))
        .add_service(InterceptedService::new(AdminServer::new(node).max_encoding_message_size(MAX_MESSAGE_BYTES), within_budget))
}

/// Refuses everybody but nodes, before the body of the request is read.
fn of_a_node(request: Request<()>) -> Result<Request<()>, Status> {
    match Caller::of(&request)?.holder {
        Holder::Node => Ok(request),
        Holder::Operator | Holder::Client => Err(Status::permission_denied("this needs the certificate of a node")),
    }
}

/// Refuses a call whose connection has spent too much without a valid token, before the body of the request is read.
fn within_budget(tokens: &impl Tokens, request: Request<()>) -> Result<Request<()>, Status> {
    let secret = request.metadata().get_bin(TOKEN_HEADER).and_then(|value| value.to_bytes().ok()).unwrap_or_default();
    let may_begin = Connection::of(&request)?.begin_call(|caller| tokens.is_valid(caller, &secret));
    if may_begin { Ok(request) } else { Err(Status::unavailable("connections without a valid token use too much memory")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::{Authority, LIFETIME_MAX};
    use crate::dial::{self, DialError, Dialer};
    use crate::tls::Material;
    use crate::unauthenticated::{BUDGET, CALL_COST};
    use crate::v1::{self, client_frame, server_frame};
    use futures::stream;
    use std::sync::{Arc, Mutex};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tonic::codegen::BoxStream;
    use tonic::{Response, Streaming};

    /// More than tonic's default limit for a message.
    const BIG: usize = 5 << 20;

    /// Returns what it receives, or [`BIG`] bytes.
    #[derive(Clone)]
    struct Echo;

    impl Tokens for Echo {
        fn is_valid(&self, _: Caller, _: &[u8]) -> bool {
            false
        }
    }

    fn once<T: Send + 'static>(message: T) -> Result<Response<BoxStream<T>>, Status> {
        Ok(Response::new(Box::pin(stream::iter([Ok(message)]))))
    }

    #[tonic::async_trait]
    impl Peer for Echo {
        type AppendsStream = BoxStream<v1::RaftReply>;

        async fn raft(&self, request: Request<v1::RaftRequest>) -> Result<Response<v1::RaftReply>, Status> {
            Ok(Response::new(v1::RaftReply { body: request.into_inner().body }))
        }

        async fn appends(&self, _: Request<Streaming<v1::RaftRequest>>) -> Result<Response<Self::AppendsStream>, Status> {
            Err(Status::unimplemented("appends"))
        }

        async fn snapshot(&self, _: Request<Streaming<v1::SnapshotChunk>>) -> Result<Response<v1::RaftReply>, Status> {
            Err(Status::unimplemented("snapshot"))
        }
    }

    #[tonic::async_trait]
    impl Session for Echo {
        type OpenStream = BoxStream<v1::ServerFrame>;

        async fn open(&self, request: Request<Streaming<v1::ClientFrame>>) -> Result<Response<Self::OpenStream>, Status> {
            let first = request.into_inner().message().await?;
            let Some(client_frame::Frame::Hello(hello)) = first.and_then(|first| first.frame) else {
                return Err(Status::invalid_argument("no hello"));
            };
            let welcome = v1::Welcome { volume: hello.info, ..Default::default() };
            once(v1::ServerFrame { frame: Some(server_frame::Frame::Welcome(welcome)), now_us: 0 })
        }
    }

    #[tonic::async_trait]
    impl Changelog for Echo {
        type TailStream = BoxStream<v1::ChangelogFrame>;
        type SnapshotStream = BoxStream<v1::SnapshotChunk>;

        async fn tail(&self, _: Request<Streaming<v1::TailFrame>>) -> Result<Response<Self::TailStream>, Status> {
            Err(Status::unimplemented("tail"))
        }

        async fn snapshot(&self, _: Request<Streaming<v1::TailFrame>>) -> Result<Response<Self::SnapshotStream>, Status> {
            once(v1::SnapshotChunk { data: vec![0; BIG].into(), ..Default::default() })
        }
    }

    #[tonic::async_trait]
    impl Admin for Echo {
        async fn call(&self, _: Request<v1::AdminRequest>) -> Result<Response<v1::AdminReply>, Status> {
            Ok(Response::new(v1::AdminReply { answer: vec![0; BIG].into() }))
        }
    }

    fn node() -> Identity {
        Identity::sample(Holder::Node)
    }

    async fn echo(identity: Identity) -> String {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.0.local_addr().unwrap().to_string();
        tokio::spawn(listener.serve(identity, Echo, std::future::pending()));
        address
    }

    async fn raft(dialer: &Dialer, address: &str) -> Result<(), Status> {
        dialer.peer(address).unwrap().raft(v1::RaftRequest::default()).await.map(drop)
    }

    fn dialer(identity: Identity) -> Dialer {
        Dialer::of_operator(identity, Duration::from_secs(60))
    }

    #[tokio::test]
    async fn only_nodes_reach_consensus_and_the_changelog() {
        let address = echo(node()).await;
        for holder in [Holder::Operator, Holder::Client] {
            let identity = Identity::sample(holder);
            let changelog = dial::changelog(&identity, &address).await.unwrap().snapshot(stream::empty()).await.map(drop);
            for refused in [changelog, raft(&dialer(identity), &address).await] {
                assert_eq!(refused.unwrap_err().code(), tonic::Code::PermissionDenied);
            }
        }
    }

    #[tokio::test]
    async fn neither_end_talks_to_a_stranger() {
        let (ours, theirs) = (Authority::create("demo").unwrap(), Authority::create("demo").unwrap());
        let issue = |authority: &Authority, holder| authority.issue(holder, "one", LIFETIME_MAX).unwrap();
        let identity = |material| Identity::fixed(material).unwrap();
        let address = echo(identity(issue(&ours, Holder::Node))).await;
        raft(&dialer(identity(issue(&ours, Holder::Node))), &address).await.unwrap();
        // It trusts the node, so only the node can refuse.
        let trusting = Material { authority: theirs.certificate.clone() + &ours.certificate, ..issue(&theirs, Holder::Node) };
        raft(&dialer(identity(trusting)), &address).await.unwrap_err();
        let plain = tonic::transport::Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
        v1::peer_client::PeerClient::new(plain).raft(v1::RaftRequest::default()).await.unwrap_err();

        // An impostor on a node's port gets no token: not another world's node, nor a client of this one.
        let neighbour = Authority::create("prod").unwrap();
        let client = Material { authority: ours.certificate.clone() + &neighbour.certificate, ..issue(&ours, Holder::Client) };
        for impostor in [issue(&theirs, Holder::Node), issue(&neighbour, Holder::Node), issue(&ours, Holder::Client)] {
            let refused = dial::session(&identity(client.clone()), &echo(identity(impostor)).await, PING).await.unwrap_err();
            assert!(refused.to_string().contains("it is not trusted as a node of this deployment"), "{refused}");
        }
    }

    #[tokio::test]
    async fn a_changed_certificate_counts_for_new_connections_and_breaks_no_old_one() {
        let [old, new] = [(); 2].map(|()| Authority::create("demo").unwrap().issue(Holder::Node, "one", LIFETIME_MAX).unwrap());
        let source = Arc::new(Mutex::new(old.clone()));
        let read = source.clone();
        let identity = Identity::following("source".as_ref(), move || Ok(read.lock().unwrap().clone())).unwrap();
        let address = echo(identity.clone()).await;
        let of = |material: &Material| dialer(Identity::fixed(material.clone()).unwrap());
        let connected = of(&old);
        raft(&connected, &address).await.unwrap();
        source.lock().unwrap().clone_from(&new);
        let changed = async {
            while identity.material() != new {
                raft(&connected, &address).await.unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), changed).await.unwrap();
        raft(&connected, &address).await.unwrap();
        raft(&of(&new), &address).await.unwrap();
        raft(&of(&old), &address).await.unwrap_err();
    }

    #[tokio::test]
    async fn law_27_idle_and_babbling_strangers_keep_nobody_out() {
        let address = echo(node()).await;
        let mut idle = vec![];
        for _ in 0..accept::HANDSHAKES_MAX + 10 {
            idle.push(TcpStream::connect(&address).await.unwrap());
        }
        // Sooner than silence would end it.
        let ended = tokio::time::timeout(Duration::from_secs(30), idle[0].read(&mut [0])).await;
        assert_eq!(ended.expect("the oldest gives way").unwrap(), 0);
        for seed in 0..1000u32 {
            let mut noise = [0; 300];
            blake3::Hasher::new().update(&seed.to_be_bytes()).finalize_xof().fill(&mut noise);
            // Every other one begins like a handshake.
            noise[..6].copy_from_slice(&[22 + (seed % 2) as u8, 3, 1, 1, 39, 1]);
            let mut stranger = TcpStream::connect(&address).await.unwrap();
            stranger.write_all(&noise).await.unwrap();
            stranger.shutdown().await.unwrap();
            let mut answer = vec![];
            let _ = stranger.read_to_end(&mut answer).await;
            assert!(answer.len() <= 7, "more than an alert: {answer:?}");
        }
        raft(&dialer(node()), &address).await.unwrap();
    }

    #[tokio::test]
    async fn law_27_calls_that_never_show_a_token_are_cut_off() {
        let (address, identity) = (echo(node()).await, Identity::sample(Holder::Client));
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..=BUDGET / CALL_COST / u64::from(STREAMS_MAX) {
            let session = dial::session(&identity, &address, PING).await.unwrap();
            for mut session in vec![session; STREAMS_MAX as usize] {
                calls.spawn(async move { session.open(stream::pending()).await.map(drop) });
            }
        }
        tokio::time::timeout(Duration::from_secs(60), calls.join_next()).await.unwrap().unwrap().unwrap().unwrap_err();
        dialer(identity).admin(&address).unwrap().call(v1::AdminRequest::default()).await.unwrap();
    }

    #[tokio::test]
    async fn law_27_messages_and_headers_beyond_their_bounds_are_refused() {
        let (address, nodes) = (echo(node()).await, Dialer::of_node(node()));
        let call = async |body: usize, header: usize| {
            let mut request = Request::new(v1::RaftRequest { body: vec![0; body].into(), ..Default::default() });
            request.metadata_mut().insert("padding", "x".repeat(header).parse().unwrap());
            let mut peer =
                nodes.peer(&address).unwrap().max_encoding_message_size(usize::MAX).max_decoding_message_size(usize::MAX);
            peer.raft(request).await.map(drop).map_err(|status| status.message().to_owned())
        };
        let header_max = HEADER_BYTES_MAX as usize;
        call(MAX_MESSAGE_BYTES - 100, header_max - 1000).await.unwrap();
        assert!(call(MAX_MESSAGE_BYTES, 0).await.unwrap_err().contains("decoded message length too large"));
        call(0, header_max).await.unwrap_err();
    }

    #[tokio::test]
    async fn every_kind_of_caller_gets_its_big_messages_through() {
        let address = echo(node()).await;
        let big = || prost::bytes::Bytes::from(vec![0; BIG]);

        let nodes = Dialer::of_node(node());
        let reply = nodes.peer(&address).unwrap().raft(v1::RaftRequest { body: big(), ..Default::default() }).await.unwrap();
        assert_eq!(reply.into_inner().body.len(), BIG);
        let chunks = dial::changelog(&node(), &address).await.unwrap().snapshot(stream::empty()).await.unwrap();
        assert_eq!(chunks.into_inner().message().await.unwrap().unwrap().data.len(), BIG);

        let operators = Dialer::of_operator(node(), Duration::from_secs(5));
        let reply = operators.admin(&address).unwrap().call(v1::AdminRequest::default()).await.unwrap();
        assert_eq!(reply.into_inner().answer.len(), BIG);

        let hello = client_frame::Frame::Hello(v1::Hello { info: big(), ..Default::default() });
        let hello = stream::iter([v1::ClientFrame { frame: Some(hello) }]);
        let mut frames = dial::session(&node(), &address, PING).await.unwrap().open(hello).await.unwrap().into_inner();
        let Some(server_frame::Frame::Welcome(welcome)) = frames.message().await.unwrap().unwrap().frame else {
            panic!("no welcome")
        };
        assert_eq!(welcome.volume.len(), BIG);
    }

    #[tokio::test]
    async fn who_cannot_be_reached_or_bound_says_why() {
        let held = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = held.local_addr().unwrap();
        let taken = Listener::bind(address).await.unwrap_err();
        assert!(matches!(taken, ServeError::Bind { address: named, .. } if named == address), "{taken}");
        drop(held);
        let refused = dial::session(&node(), &address.to_string(), PING).await.unwrap_err();
        assert!(refused.to_string().contains("refused"), "{refused}");
        let wrong = dial::session(&node(), "no port and no host", PING).await.unwrap_err();
        assert!(matches!(wrong, DialError::Address { .. }), "{wrong}");
    }
}
