//! Finds a leader that signs requests to buckets: that of the client's own region if it answers, and the primary's for what a mirror refuses.

use crate::backoff;
use crate::config::ClusterEndpoints;
use bytes::Bytes;
use farshore_types::{Locked, VolumeRecord};
use farshore_wire::tls::Identity;
use farshore_wire::v1::keeper_client::KeeperClient;
use farshore_wire::{dial, v1};
use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tonic::transport::Channel;

/// First and longest delay before a node is asked again whether it leads.
const AGAIN_FIRST: Duration = Duration::from_millis(50);
const AGAIN_MAX: Duration = Duration::from_secs(1);
/// A search begins anew after this time, with the nodes that are known by then.
const ROUND: Duration = Duration::from_secs(15);
/// How long a search asks only the nodes of the client's own region.
const OWN_FIRST: Duration = Duration::from_millis(500);

/// Which leader a call needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Nearest,
    Primary,
}

/// A connection to a node.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    address: String,
    client: KeeperClient<Channel>,
    opened: Instant,
}

/// A search, and then its result. Whoever waits for it drives it.
type Search = Shared<BoxFuture<'static, Connection>>;

/// The volume's nodes, and how to call them.
#[derive(Debug)]
pub(super) struct Nodes {
    identity: Identity,
    pub volume: String,
    region: String,
    clusters: Mutex<Vec<ClusterEndpoints>>,
    /// Whether the client uses no cluster but those that it has begun with.
    pub is_bound: bool,
    /// Why the last call has failed.
    pub trouble: Mutex<String>,
}

impl Nodes {
    pub fn new(identity: Identity, (volume, region): (&str, &str), clusters: Vec<ClusterEndpoints>, is_bound: bool) -> Nodes {
        let (volume, region, trouble) = (volume.to_owned(), region.to_owned(), "none has answered yet".to_owned().into());
        Nodes { identity, volume, region, clusters: clusters.into(), is_bound, trouble }
    }

    /// Adds the nodes of a record. Those of the configuration stay, because they may be another way to the same nodes.
    pub fn learn(&self, record: &VolumeRecord) {
        let mut clusters = self.clusters.locked();
        clusters.retain(|cluster| record.region(&cluster.region).is_some());
        for region in record.present().filter(|region| region.cluster.is_some()) {
            match clusters.iter_mut().find(|cluster| cluster.region == region.name) {
                Some(known) => {
                    known.nodes.extend(Vec::from_iter(region.nodes.iter().filter(|it| !known.nodes.contains(it)).cloned()))
                }
                None if self.is_bound => {}
                None => clusters.push(ClusterEndpoints { region: region.name.clone(), nodes: region.nodes.clone() }),
            }
        }
    }

    /// The nodes of the client's own region, and all others.
    fn addresses(&self) -> [Vec<String>; 2] {
        let clusters = self.clusters.locked();
        [true, false].map(|is_own| {
            clusters.iter().filter(|it| (it.region == self.region) == is_own).flat_map(|it| it.nodes.clone()).collect()
        })
    }

    pub async fn connect(&self, address: &str) -> Option<Connection> {
        let client = dial::keeper(&self.identity, address).await.map_err(|error| self.note(address, &error.to_string())).ok()?;
        Some(Connection { address: address.to_owned(), client, opened: Instant::now() })
    }

    /// Sends a request to a node's group of this name.
    pub async fn send(&self, to: &Connection, group: &str, call: Bytes, data: Bytes) -> Option<v1::KeeperReply> {
        let header = Some(v1::Header { token: self.identity.token(), ..farshore_wire::header(group, 0) });
        let reply = to.client.clone().ask(dial::request(&self.identity, v1::KeeperRequest { header, call, data })).await;
        reply.map(tonic::Response::into_inner).map_err(|status| self.note(&to.address, status.message())).ok()
    }

    pub fn note(&self, address: &str, trouble: &str) {
        *self.trouble.locked() = format!("{address}: {trouble}");
    }

    /// Returns when this node leads.
    async fn leading(&self, address: &str, wanted: Wanted) -> Connection {
        let (mut connection, mut failures) = (None, 0);
        loop {
            if connection.is_none() {
                connection = self.connect(address).await;
            }
            if let Some(connection) = &connection
                && let Some(reply) = self.send(connection, &self.volume, Bytes::new(), Bytes::new()).await
                && (reply.is_primary || wanted == Wanted::Nearest)
            {
                return connection.clone();
            }
            tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, failures)).await;
            failures += 1;
        }
    }

    /// One round of a search. The `later` nodes are asked after a delay.
    async fn round(&self, (first, later): (&[String], &[String]), wanted: Wanted) -> Option<Connection> {
        let delay = if first.is_empty() || wanted == Wanted::Primary { Duration::ZERO } else { OWN_FIRST };
        let mut asked = FuturesUnordered::new();
        for (address, delay) in first.iter().map(|it| (it, Duration::ZERO)).chain(later.iter().map(|it| (it, delay))) {
            asked.push(async move {
                tokio::time::sleep(delay).await;
                self.leading(address, wanted).await
            });
        }
        let found = async { if asked.is_empty() { std::future::pending().await } else { asked.next().await } };
        tokio::time::timeout(ROUND, found).await.ok()?
    }

    async fn search(self: Arc<Self>, wanted: Wanted) -> Connection {
        loop {
            let [own, others] = self.addresses();
            if let Some(found) = self.round((&own, &others), wanted).await {
                return found;
            }
        }
    }
}

/// The leaders that a client has found.
pub(super) struct Leaders {
    pub nodes: Arc<Nodes>,
    /// One for each of [`Wanted`].
    searches: [Mutex<Option<Search>>; 2],
    /// When the client has last begun to look for its own region's leader while it used another.
    looked_home: Mutex<Instant>,
}

impl Leaders {
    pub fn new(nodes: Nodes) -> Arc<Leaders> {
        Arc::new(Leaders { nodes: Arc::new(nodes), searches: Default::default(), looked_home: Instant::now().into() })
    }

    /// Waits without a limit. A caller that gives up loses no progress of the search.
    pub async fn find(self: &Arc<Self>, wanted: Wanted) -> Connection {
        let begin = || self.nodes.clone().search(wanted).boxed().shared();
        let search = self.searches[wanted as usize].locked().get_or_insert_with(begin).clone();
        let found = search.await;
        if wanted == Wanted::Nearest {
            self.look_home(&found);
        }
        found
    }

    /// Has the next call search again, unless another caller has found a leader since this one failed.
    pub fn forget(&self, wanted: Wanted, failed: &Connection) {
        self.searches[wanted as usize]
            .locked()
            .take_if(|search| search.peek().is_some_and(|found| found.opened == failed.opened));
    }

    /// Looks for the leader of the client's own region in the background, while calls go to that of another.
    fn look_home(self: &Arc<Self>, used: &Connection) {
        let mut looked = self.looked_home.locked();
        if looked.elapsed() < ROUND {
            return;
        }
        *looked = Instant::now();
        let ([own, _], leaders) = (self.nodes.addresses(), self.clone());
        if !own.is_empty() && !own.contains(&used.address) {
            tokio::spawn(async move {
                if let Some(found) = leaders.nodes.round((&own, &[]), Wanted::Nearest).await {
                    *leaders.searches[Wanted::Nearest as usize].locked() = Some(std::future::ready(found).boxed().shared());
                }
            });
        }
    }
}
