//! The connection to a primary's nodes: gRPC, or in the simulator a function call with a delay.

use farshore_primary::grpc::pump;
use farshore_primary::{Node, State, local};
use farshore_types::Locked;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminClient, AdminError};
use farshore_wire::dial;
use farshore_wire::tls::Identity;
use farshore_wire::v1::{ChangelogFrame, SnapshotChunk, TailFrame, changelog_client::ChangelogClient};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

/// The most frames in a stream's queue. When it is full, the primary waits.
const FRAMES: usize = 8;
/// The longest wait for a connection and its stream to open. On a saturated link each packet may wait for seconds. A dead node is
/// detected before this timeout.
const OPEN: Duration = Duration::from_secs(60);

/// A node of the primary did not open a stream.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{address}: {text}")]
pub struct UpstreamError {
    pub address: String,
    pub text: String,
}

/// The future of a stream that is being opened.
pub type UpstreamFuture<'a, T> = Pin<Box<dyn Future<Output = Result<mpsc::Receiver<T>, UpstreamError>> + Send + 'a>>;

/// The future of a node's answer.
pub type AnswerFuture<'a> = Pin<Box<dyn Future<Output = Result<AdminAnswer, UpstreamError>> + Send + 'a>>;

/// Opens streams to nodes of other clusters. A stream has ended when its receiver has.
pub trait Upstream: Send + Sync + 'static {
    fn tail<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, ChangelogFrame>;
    fn snapshot<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, SnapshotChunk>;
    /// Makes one call. The caller bounds its time.
    fn ask<'a>(&'a self, address: &'a str, call: &'a AdminCall) -> AnswerFuture<'a>;
}

/// Streams over gRPC, each on a connection of its own.
pub struct GrpcUpstream {
    identity: Identity,
    volume: String,
    state: State,
    /// The connections whose last call was answered, by address. Other connections are dropped, because TCP's retransmission backoff
    /// would delay their next call.
    idle: Mutex<BTreeMap<String, AdminClient>>,
}

impl GrpcUpstream {
    pub fn new(identity: Identity, node: &Node) -> GrpcUpstream {
        GrpcUpstream { identity, volume: node.config.volume.clone(), state: node.state.clone(), idle: Mutex::default() }
    }
}

/// Connects to a node, and opens a stream with `call`.
async fn open<T, F>(
    identity: &Identity,
    address: &str,
    call: impl FnOnce(ChangelogClient<Channel>) -> F + Send,
) -> Result<mpsc::Receiver<T>, UpstreamError>
where
    T: Send + 'static,
    F: Future<Output = Result<Response<Streaming<T>>, Status>> + Send,
{
    let failed = |text: String| UpstreamError { address: address.to_owned(), text };
    let opening = async {
        let client = dial::changelog(identity, address).await.map_err(|error| failed(error.to_string()))?;
        call(client).await.map_err(|status| failed(status.message().to_owned()))
    };
    let opened = tokio::time::timeout(OPEN, opening).await.map_err(|_| failed(format!("no answer within {OPEN:?}")))?;
    Ok(pump(opened?.into_inner(), FRAMES))
}

impl Upstream for GrpcUpstream {
    fn ask<'a>(&'a self, address: &'a str, call: &'a AdminCall) -> AnswerFuture<'a> {
        let idle = || self.idle.locked();
        let client = idle().remove(address).unwrap_or_else(|| AdminClient::new(self.identity.clone(), &self.volume, OPEN));
        // Sends the group id, so that a leftover cluster of an earlier volume with this name fences nobody (law 19).
        let client = client.of_group(self.state.read(local::known_volume).ok().flatten().map_or(0, |volume| volume.group.0));
        Box::pin(async move {
            let answer = match client.call(address, call).await {
                Ok(answer) => answer,
                Err(AdminError::NotLeader { leader, .. }) => AdminAnswer::NotLeader { leader },
                Err(AdminError::Failed { message, .. }) => AdminAnswer::Failed { message },
                Err(error) => return Err(UpstreamError { address: address.to_owned(), text: error.to_string() }),
            };
            idle().insert(address.to_owned(), client);
            Ok(answer)
        })
    }

    fn tail<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, ChangelogFrame> {
        Box::pin(open(&self.identity, address, |mut client| async move { client.tail(ReceiverStream::new(frames)).await }))
    }

    fn snapshot<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, SnapshotChunk> {
        Box::pin(open(&self.identity, address, |mut client| async move { client.snapshot(ReceiverStream::new(frames)).await }))
    }
}
