//! Asks the nodes for what a client without a bucket's credentials needs of it (law 31), and tells them on what ground.
//!
//! A call waits for a leader as long as any other call of the client does. So an election is not taken for a failure of the bucket.

use super::leaders::{Connection, Leaders, Nodes, Wanted};
use crate::backoff;
use crate::config::{ClientConfig, MetadataChoice};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_objects::BucketError;
use farshore_objects::keeper::{Call, Ground, Keeper, Operation, Reply};
use farshore_types::{BlockKey, Locked, SessionId, SliceId, Sources, VolumeRecord};
use farshore_wire::{decode, encode, v1};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// First and longest delay before a call is repeated.
const AGAIN_FIRST: Duration = Duration::from_millis(20);
const AGAIN_MAX: Duration = Duration::from_secs(1);
/// How long a call that a mirror has not settled waits for the primary, before the mirror is asked again.
const PRIMARY_WITHIN: Duration = Duration::from_secs(2);
/// Most older slices for which the client remembers the slice of a file that was merged from them.
const SOURCES_MAX: usize = 16_384;

tokio::task_local! {
    /// The session for which the calling task uploads a block.
    pub(crate) static UPLOADER: Option<SessionId>;
    /// The leader that has leased the calling task to a worker.
    pub(crate) static LESSOR: Arc<Lessor>;
}

/// The leader of a zone, which alone knows the leases that it has given.
#[derive(Debug, Default)]
pub(crate) struct Lessor {
    address: String,
    group: String,
    connection: OnceCell<Connection>,
}

impl Lessor {
    pub fn new(address: &str, group: &str) -> Arc<Lessor> {
        Arc::new(Lessor { address: address.to_owned(), group: group.to_owned(), connection: OnceCell::new() })
    }
}

/// The volume's nodes as the [`Keeper`] of its buckets. It connects at its first call.
pub struct NodeKeeper {
    leaders: Arc<Leaders>,
    patience: Duration,
    copies: quick_cache::sync::Cache<SliceId, SliceId>,
}

impl fmt::Debug for NodeKeeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeKeeper({})", self.leaders.nodes.volume)
    }
}

impl NodeKeeper {
    pub fn of(config: &ClientConfig) -> Arc<NodeKeeper> {
        let clusters = config.clusters.iter().filter(|cluster| config.uses(cluster)).cloned().collect();
        let is_bound = matches!(config.metadata, MetadataChoice::Mirror { .. });
        let nodes = Nodes::new(config.identity.clone(), (&config.volume, &config.region), clusters, is_bound);
        Arc::new(NodeKeeper {
            leaders: Leaders::new(nodes),
            patience: config.call_timeout,
            copies: quick_cache::sync::Cache::new(SOURCES_MAX),
        })
    }

    pub(crate) fn follow(&self, record: &VolumeRecord) {
        self.leaders.nodes.learn(record);
    }

    /// Remembers that `slice` was merged from these older ones. A narrow token reads those only for the sake of a slice that a file has.
    pub(crate) fn learn_sources(&self, slice: SliceId, sources: &Sources) {
        let of_file = self.copies.get(&slice).unwrap_or(slice);
        sources.slices.iter().for_each(|source| self.copies.insert(source.slice.id, of_file));
    }

    fn ground(&self, call: &Call) -> Option<Ground> {
        if let Operation::Create { .. } = call.operation {
            return UPLOADER.try_get().ok()?.map(Ground::Session);
        }
        let block = BlockKey::parse(call.object.split_once('/')?.1).ok()?;
        self.copies.get(&block.slice).map(Ground::SourceOf)
    }

    /// The worker drops a task whose lease has ended, so this needs no second attempt.
    async fn ask_lessor(&self, lessor: &Lessor, call: &Call, data: Bytes) -> Option<(Reply, Bytes)> {
        let nodes = &self.leaders.nodes;
        let connection =
            lessor.connection.get_or_try_init(|| async { nodes.connect(&lessor.address).await.ok_or(()) }).await.ok()?;
        Some(reply_of(call, nodes.send(connection, &lessor.group, encode(call), data).await?))
    }

    /// Asks the nearest leader, and the primary's if that may decide otherwise. `None` if the time is over.
    async fn ask_leaders(&self, call: &Call, data: Bytes) -> Option<(Reply, Bytes)> {
        let (nodes, began, encoded) = (&self.leaders.nodes, Instant::now(), encode(call));
        let (mut wanted, mut failures) = (Wanted::Nearest, 0);
        loop {
            let left = self.patience.checked_sub(began.elapsed())?;
            let within = if wanted == Wanted::Primary { left.min(PRIMARY_WITHIN) } else { left };
            let Ok(leader) = tokio::time::timeout(within, self.leaders.find(wanted)).await else {
                wanted = Wanted::Nearest;
                continue;
            };
            let answer = nodes.send(&leader, &nodes.volume, encoded.clone(), data.clone()).await;
            let is_last_word = nodes.is_bound || answer.as_ref().is_some_and(|answer| answer.is_primary);
            let turns_to_primary = wanted == Wanted::Nearest && answer.is_some() && !is_last_word;
            if answer.is_none() || (wanted == Wanted::Primary && !is_last_word) {
                self.leaders.forget(wanted, &leader);
            }
            match answer.map(|answer| reply_of(call, answer)) {
                Some((Reply::Undecided(why), _)) => nodes.note("a leader", &why),
                Some((Reply::Refused(why), _)) if !is_last_word => nodes.note("a mirror", &why.to_string()),
                Some(settled) => return Some(settled),
                None => {}
            }
            wanted = if turns_to_primary { Wanted::Primary } else { Wanted::Nearest };
            if !turns_to_primary {
                tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, failures)).await;
                failures += 1;
            }
        }
    }
}

fn reply_of(call: &Call, answer: v1::KeeperReply) -> (Reply, Bytes) {
    let refusal =
        |detail| Reply::Refused(BucketError::Other { bucket: call.bucket.clone(), object: call.object.clone(), detail });
    let reply = if answer.denied.is_empty() {
        decode(&answer.reply).unwrap_or_else(|error| refusal(error.to_string()))
    } else {
        refusal(answer.denied)
    };
    (reply, answer.data)
}

#[async_trait]
impl Keeper for NodeKeeper {
    async fn ask(&self, call: Call, data: Bytes) -> Result<(Reply, Bytes), String> {
        let call = Call { ground: self.ground(&call), ..call };
        let answer = match LESSOR.try_get().ok().filter(|_| matches!(call.operation, Operation::Delete | Operation::Replace)) {
            Some(lessor) => self.ask_lessor(&lessor, &call, data).await,
            None => self.ask_leaders(&call, data).await,
        };
        answer.ok_or_else(|| {
            format!("no node that keeps its credentials has answered; the last one was {}", self.leaders.nodes.trouble.locked())
        })
    }
}
