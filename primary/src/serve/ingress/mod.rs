//! Serves clients, each on a stream of its own. Requests of all sessions share entries, and queries share quorum checks. Only the
//! leader answers; every other node names the leader.

mod admission;
mod away;
mod batcher;
mod cache_tracker;
mod client;
mod covers;
mod cuts;
mod far_reader;
mod grace;
mod history;
pub(crate) mod places;
mod postponed;
mod quotas;
mod reader;
mod recalls;
mod refuse;
mod registry;
mod renewals;
mod rights;
mod route;
mod session;
mod ticker;
mod traffic;
mod versions;

pub(crate) use admission::STILL_LOADING;
pub use batcher::Queued;
pub(crate) use batcher::is_put_off;
pub use client::Client;
pub(crate) use grace::{end_promises, end_promises_for};
pub use reader::QueuedQuery;
pub use refuse::{not_leader, refused};
pub use registry::{ClientRegistry, OpenInodes};
pub use route::Route;
pub(crate) use versions::shut_out;

use crate::node::Node;
use farshore_types::{LocalTime, Rank};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, mpsc};

/// Most requests, and most queries, that may wait. When a queue is full, sessions' streams are not read any further (law 27).
const QUEUE: usize = 8192;

/// The senders of the leader's queues.
pub struct Ingress {
    pub requests: mpsc::Sender<Queued>,
    pub queries: mpsc::Sender<QueuedQuery>,
    /// The queries of reading streams.
    far_queries: mpsc::Sender<QueuedQuery>,
    renewals: mpsc::Sender<renewals::QueuedRenewal>,
    /// Each query that waits for the recall of a lease has a clone.
    held_back: Arc<()>,
    /// The number of suspensions of promises whose outcome the state has.
    settled: AtomicU64,
    /// By when the mirrors' promises from before the volume's zones have expired. It holds for one epoch, because a failover can take the zones back.
    promises_end: Mutex<Option<(Rank, LocalTime)>>,
}

/// The receivers, for the tasks that [`spawn`] starts.
pub struct Queues {
    requests: mpsc::Receiver<Queued>,
    queries: mpsc::Receiver<QueuedQuery>,
    far_queries: mpsc::Receiver<QueuedQuery>,
    renewals: mpsc::Receiver<renewals::QueuedRenewal>,
}

impl Ingress {
    pub fn new() -> (Self, Queues) {
        let (requests, requests_in) = mpsc::channel(QUEUE);
        let (queries, queries_in) = mpsc::channel(QUEUE);
        let (far_queries, far_queries_in) = mpsc::channel(QUEUE);
        let (renewals, renewals_in) = mpsc::channel(QUEUE);
        let queues = Queues { requests: requests_in, queries: queries_in, far_queries: far_queries_in, renewals: renewals_in };
        let (held_back, settled, promises_end) = Default::default();
        (Ingress { requests, queries, far_queries, renewals, held_back, settled, promises_end }, queues)
    }
}

/// Starts the tasks that empty the queues. They end when the node is dropped. The log notifies `flushes` after each flush.
pub fn spawn(node: &Arc<Node>, queues: Queues, flushes: Arc<Notify>) {
    node.host.spawn(batcher::run(Arc::downgrade(node), queues.requests, flushes));
    node.host.spawn(reader::run(Arc::downgrade(node), queues.queries));
    node.host.spawn(far_reader::run(Arc::downgrade(node), node.registry.clone(), queues.far_queries));
    node.host.spawn(renewals::run(Arc::downgrade(node), queues.renewals));
    node.host.spawn(ticker::run(Arc::downgrade(node), node.registry.clone()));
}

impl Node {
    /// Serves one client's stream until either side ends it.
    pub async fn serve_session(
        self: &Arc<Self>,
        caller: farshore_wire::accept::Caller,
        input: mpsc::Receiver<farshore_wire::v1::ClientFrame>,
        output: mpsc::Sender<farshore_wire::v1::ServerFrame>,
    ) {
        session::serve(self, caller, input, output).await;
    }
}
