//! Connects to nodes: for client sessions, from other nodes, and for operators.
//!
//! All connections are made here, so that TLS, timeouts, flow-control windows and message sizes are set in one place. The server side
//! is [`crate::listen`].
//!
//! A line between regions may be slow, and full of block copies. So a connection between regions times out only when it makes no progress
//! ([`crate::silence`]), never because it is slow.

use crate::silence::Watched;
use crate::tls::Identity;
use crate::v1::admin_client::AdminClient;
use crate::v1::changelog_client::ChangelogClient;
use crate::v1::keeper_client::KeeperClient;
use crate::v1::peer_client::PeerClient;
use crate::v1::session_client::SessionClient;
use crate::v1::shared_peer_client::SharedPeerClient;
use crate::{MAX_MESSAGE_BYTES, MAX_OBJECT_MESSAGE_BYTES};
use farshore_types::Locked;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint, Uri};

/// How long another node of the cluster may take to accept a connection.
const CONNECT: Duration = Duration::from_secs(2);
/// The same for a node in another region.
const FAR_CONNECT: Duration = Duration::from_secs(10);
/// Interval of keepalive pings on a [`Use::Far`].
const FAR_PING: Duration = Duration::from_secs(3);
/// Timeout of a keepalive ping. It never fires in practice, because a silent connection is closed earlier ([`crate::silence`]).
pub(crate) const FAR_PONG: Duration = Duration::from_secs(24 * 3600);
/// Flow-control window of a [`Use::Far`]: the most bytes that lie between sender and receiver. It allows 6 MiB/s at a round trip of
/// 160 ms. A ping waits behind these bytes, and so does its answer.
const FAR_WINDOW: u32 = 1 << 20;
/// Most uncompressed bytes in one message between regions, unless one entry alone has more. The next heartbeat waits behind it.
pub const STREAM_MESSAGE_BYTES: usize = 128 << 10;
/// A mirror leaves a node that has sent no whole message for so long, although its connection lives: the node's disk may hang. A message
/// crosses any line in this time that gives the stream 220 bytes a second.
pub const STREAM_STALLED: Duration = Duration::from_secs(600);
/// Interval of the checks for silence on a [`Use::Far`].
const FAR_CHECK_EVERY: Duration = Duration::from_secs(1);
/// The same for other connections. These rely on the deadlines of their calls.
const RARE_CHECK_EVERY: Duration = Duration::from_secs(3600);
/// Most connections that a [`Dialer`] keeps. At the limit it drops them all and connects again when needed. A world has at most
/// 16 clusters of 7 nodes.
const CHANNELS_MAX: usize = 128;

/// The gRPC header that carries a token's secret.
pub(crate) const TOKEN_HEADER: &str = "farshore-token-bin";

/// Builds the request of a session or an operator. Its header repeats the token of its first message, so that the node can authenticate the
/// caller before it decodes anything.
pub fn request<T>(identity: &Identity, message: T) -> tonic::Request<T> {
    let (mut request, mut secret) = (tonic::Request::new(message), tonic::metadata::MetadataValue::from_bytes(&identity.token()));
    secret.set_sensitive(true);
    request.metadata_mut().insert_bin(TOKEN_HEADER, secret);
    request
}

/// Why a connection was not made.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("`{address}` is no host:port: {detail}")]
    Address { address: String, detail: String },
    #[error("cannot connect: {0}")]
    Connect(String),
}

/// A peer whose certificate is not that of a node of this world.
#[derive(Debug, thiserror::Error)]
#[error("{}", distrust(.0))]
struct Untrusted(rustls::CertificateError);

fn distrust(why: &rustls::CertificateError) -> String {
    let date = |time: &rustls::pki_types::UnixTime| farshore_types::rfc3339(time.as_secs().saturating_mul(1_000_000));
    match why {
        rustls::CertificateError::ExpiredContext { not_after, .. } => {
            format!(
                "its certificate expired at {}; replace its files, for example by `farshore certificate node`",
                date(not_after)
            )
        }
        rustls::CertificateError::NotValidYetContext { not_before, .. } => {
            format!("its certificate is valid only from {}; check the clock of this machine", date(not_before))
        }
        why => format!(
            "it is not trusted as a node of this deployment ({why}); does the token or the CA belong to another deployment?"
        ),
    }
}

/// What kept a call from reaching a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The node's host says that nothing listens on the port.
    Refused,
    /// The peer is not a node of this world.
    Untrusted,
    /// A timeout or a broken connection: the node may be running.
    Other,
}

impl Obstacle {
    pub(crate) fn of(error: &(dyn Error + 'static)) -> Obstacle {
        let causes = std::iter::successors(Some(error), |&error| error.source());
        match causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).last() {
            Some(error) if error.kind() == io::ErrorKind::ConnectionRefused => Obstacle::Refused,
            Some(error) if error.get_ref().is_some_and(|inner| inner.is::<Untrusted>()) => Obstacle::Untrusted,
            _ => Obstacle::Other,
        }
    }
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug)]
enum Use {
    /// Carries a client's session, or one long stream between nodes: the changelog, or a snapshot. Sends keepalive pings even when idle: a
    /// mount that only waits for invalidations must notice that its node is gone.
    Far { patience: Duration },
    /// Carries Raft's calls within a cluster, which have deadlines of their own. Its flow-control windows let entries follow each other.
    Node,
    /// Makes few and small calls, each with a deadline, which also bounds connecting.
    Operator { deadline: Duration },
}

impl Use {
    fn endpoint(self, address: &str) -> Result<Endpoint, DialError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| DialError::Address { address: address.to_owned(), detail: innermost(&error) })?;
        Ok(match self {
            Use::Far { .. } => endpoint
                .http2_keep_alive_interval(FAR_PING)
                .keep_alive_timeout(FAR_PONG)
                .keep_alive_while_idle(true)
                .initial_stream_window_size(FAR_WINDOW)
                .initial_connection_window_size(FAR_WINDOW),
            Use::Node => endpoint
                .connect_timeout(CONNECT)
                .http2_keep_alive_interval(Duration::from_secs(2))
                .keep_alive_timeout(Duration::from_secs(4))
                .initial_stream_window_size(4 << 20)
                .initial_connection_window_size(16 << 20),
            Use::Operator { deadline } => endpoint.connect_timeout(deadline),
        })
    }
}

/// Makes connections to one `host:port`.
#[derive(Clone, Debug)]
struct Connector {
    address: String,
    identity: Identity,
    of: Use,
    progress: LastProgress,
}

/// When a peer has last accepted a connection, or has finished a handshake.
type LastProgress = Arc<Mutex<Option<Instant>>>;

impl Connector {
    async fn connect(self) -> io::Result<TokioIo<TlsStream<Watched>>> {
        let connecting = TcpStream::connect(&self.address);
        let (stream, check_every) = match self.of {
            // The handshake may wait behind copies, so only silence ends it.
            Use::Far { patience } => (tokio::time::timeout(patience, connecting).await??, FAR_CHECK_EVERY),
            Use::Node | Use::Operator { .. } => (connecting.await?, RARE_CHECK_EVERY),
        };
        *self.progress.locked() = Some(Instant::now());
        stream.set_nodelay(true)?;
        let loaded = self.identity.loaded();
        let negotiated =
            TlsConnector::from(loaded.client.clone()).connect(loaded.node_name.clone(), Watched::new(stream, check_every)).await;
        *self.progress.locked() = Some(Instant::now());
        negotiated.map(TokioIo::new).map_err(|error| match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(why)) => io::Error::other(Untrusted(why.clone())),
            _ => error,
        })
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<Watched>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().connect())
    }
}

/// Makes a connection that ends when nothing moves on it. Connecting may take as long as `patience`.
// Boxed and never inlined, so that HTTP/2 is compiled here and not in each crate that connects.
#[inline(never)]
pub fn far<'a>(identity: &'a Identity, address: &'a str, patience: Duration) -> BoxFuture<'a, Result<Channel, DialError>> {
    let of = Use::Far { patience };
    let connector = Connector { address: address.to_owned(), identity: identity.clone(), of, progress: LastProgress::default() };
    Box::pin(async move {
        let connected = of.endpoint(address)?.connect_with_connector(connector).await;
        connected.map_err(|error| DialError::Connect(innermost(&error)))
    })
}

/// Connects a client's session to `address`, a `host:port`, which may take as long as `patience`. Each session has its own connection,
/// so that dropping one that hangs does not break others.
pub async fn session(identity: &Identity, address: &str, patience: Duration) -> Result<SessionClient<Channel>, DialError> {
    let channel = far(identity, address, patience).await?;
    Ok(SessionClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES))
}

/// Connects a client that lacks the credentials of a bucket. Blocks may cross this connection, so no session shares it (law 39).
pub async fn keeper(identity: &Identity, address: &str) -> Result<KeeperClient<Channel>, DialError> {
    Ok(KeeperClient::new(far(identity, address, FAR_CONNECT).await?).max_decoding_message_size(MAX_OBJECT_MESSAGE_BYTES))
}

/// Connects a mirror to a node of its primary, for one stream. After a silence the next stream begins on a fresh connection: TCP
/// would repeat lost packets of the old one ever more rarely.
pub async fn changelog(identity: &Identity, address: &str) -> Result<ChangelogClient<Channel>, DialError> {
    let channel = far(identity, address, FAR_CONNECT).await?;
    Ok(ChangelogClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES))
}

/// Connects to another node of the cluster, to send it a snapshot. Heartbeats have another connection and do not wait behind it.
pub async fn snapshot(identity: &Identity, address: &str) -> Result<PeerClient<Channel>, DialError> {
    let channel = far(identity, address, FAR_CONNECT).await?;
    Ok(PeerClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES))
}

/// Keeps one connection for each address. It connects at the first use, and again after the connection breaks.
#[derive(Debug)]
pub struct Dialer {
    of: Use,
    identity: Identity,
    channels: Mutex<BTreeMap<String, Channel>>,
    progress: LastProgress,
}

impl Dialer {
    /// For calls of a node to others in its cluster.
    pub fn of_node(identity: Identity) -> Dialer {
        Dialer { of: Use::Node, identity, channels: Mutex::default(), progress: LastProgress::default() }
    }

    /// For calls of the command line or the console. `deadline` bounds connecting; the caller bounds the call itself.
    pub fn of_operator(identity: Identity, deadline: Duration) -> Dialer {
        Dialer { of: Use::Operator { deadline }, identity, channels: Mutex::default(), progress: LastProgress::default() }
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns when no new connection has made progress for so long. Each step takes one round trip, so a distant node delays this, and one
    /// that is stopped or switched off does not.
    pub(crate) async fn stalled_for(&self, pause: Duration) {
        let mut since = Some(Instant::now());
        while let Some(last) = since {
            tokio::time::sleep_until(last + pause).await;
            since = self.progress.locked().filter(|newer| *newer > last);
        }
    }

    /// For Raft's messages.
    pub fn peer(&self, address: &str) -> Result<PeerClient<Channel>, DialError> {
        Ok(PeerClient::new(self.channel(address)?)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// For the calls that resting groups share.
    pub fn shared_peer(&self, address: &str) -> Result<SharedPeerClient<Channel>, DialError> {
        Ok(SharedPeerClient::new(self.channel(address)?))
    }

    /// For an operator's calls.
    pub fn admin(&self, address: &str) -> Result<AdminClient<Channel>, DialError> {
        Ok(AdminClient::new(self.channel(address)?)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    fn channel(&self, address: &str) -> Result<Channel, DialError> {
        let mut channels = self.channels.locked();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let connector = Connector {
            address: address.to_owned(),
            identity: self.identity.clone(),
            of: self.of,
            progress: self.progress.clone(),
        };
        let channel = self.of.endpoint(address)?.connect_with_connector_lazy(connector);
        if channels.len() >= CHANNELS_MAX {
            channels.clear();
        }
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}

/// The innermost cause: "connection refused" says more than "transport error".
pub(crate) fn innermost(error: &dyn Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
