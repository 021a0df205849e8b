//! Configuration of a client: the volume, its clusters and buckets, and the bounds of its buffers.

use crate::hints::HintFile;
use farshore_codec::KeyFile;
use farshore_objects::{BucketUrl, Connections, Credentials};
use farshore_types::Rank;
use farshore_wire::tls::Identity;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroU64};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Default size limit of the write buffer, which has data that is written and not yet committed, in bytes.
pub const DEFAULT_BUFFER_SIZE: u64 = 300 << 20;
/// Default bound of the disk cache, in bytes.
pub const DEFAULT_CACHE_SIZE: u64 = 10 << 30;
/// The disk space that the disk cache leaves free by default.
pub const DEFAULT_CACHE_FREE: FreeSpace = FreeSpace::Share(0.1);
/// Default time limit of a call. The outcome of a call without an answer by then is unknown (law 10).
pub const DEFAULT_CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit of a client that waits until a bucket or the cluster answers, as a hard NFS mount does.
pub const HARD: Duration = Duration::MAX;
/// Default time without any progress after which written data counts as stalled.
pub const DEFAULT_STALLED_AFTER: Duration = Duration::from_secs(10);

/// The metadata nodes of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterEndpoints {
    pub region: String,
    /// Each `host:port`.
    pub nodes: Vec<String>,
}

/// The bucket of one region.
#[derive(Clone, Debug)]
pub struct RegionBucket {
    pub region: String,
    pub url: BucketUrl,
    /// `None`: the cloud's own credential chain (law 31).
    pub credentials: Option<Credentials>,
}

/// Finds the keys of buckets that a volume gets while a client runs. No cluster hands keys out (law 31).
pub trait KeySource: fmt::Debug + Send + Sync {
    /// The keys for the bucket at `url`, which may be one that was replaced; `None` if this machine has none.
    fn keys(&self, url: &BucketUrl) -> Option<Credentials>;
}

/// A client without keys for later buckets.
#[derive(Clone, Copy, Debug)]
struct NoKeys;

impl KeySource for NoKeys {
    fn keys(&self, _: &BucketUrl) -> Option<Credentials> {
        None
    }
}

/// Which cluster a client reads metadata from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataChoice {
    /// The primary cluster, wherever it is.
    Primary,
    /// The cluster of this region, read-only, also while it is the primary.
    Mirror { region: String },
    /// The cluster of this region, for a client that writes. Its changes go to the primary, and return when the region has them. It reads at
    /// the primary while the region is late.
    Region { region: String, consistency: Consistency },
}

impl MetadataChoice {
    /// Whether the client works while its region cannot reach the primary. Then the region need not be in the newest epoch either.
    pub fn reads_without_primary(&self) -> bool {
        matches!(self, MetadataChoice::Mirror { .. } | MetadataChoice::Region { consistency: Consistency::Region, .. })
    }
}

/// When changes to a file's attributes and the creation of its name become durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durable {
    /// When each call returns.
    #[default]
    AtCall,
    /// When the file's next close or fsync returns, or after a second at the latest. The client sends attributes that
    /// are set while the file is open for writing together with its data. It does the same with the creation of a new
    /// file, if it holds a lease on the directory.
    AtClose,
}

/// Space that stays free on a disk.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FreeSpace {
    Bytes(u64),
    /// This part of the disk's bytes and inodes, from 0.0 to 1.0.
    Share(f64),
}

/// Limits on a client's traffic with the buckets. The default limits nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferLimits {
    /// Most blocks of written and of merged data that are uploaded at once. The copies of the client's worker do not count.
    pub uploads: Option<NonZeroU32>,
    /// Bytes a second to all buckets together, including the copies of the client's worker.
    pub upload_rate: Option<NonZeroU64>,
    /// Bytes a second from all buckets together, including the copies of the client's worker.
    pub download_rate: Option<NonZeroU64>,
}

/// Configuration of a client.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The certificate and the token that the client presents to nodes.
    pub identity: Identity,
    /// The volume's name; also the prefix of its objects in each bucket.
    pub volume: String,
    pub clusters: Vec<ClusterEndpoints>,
    pub buckets: Vec<RegionBucket>,
    /// The region whose bucket is written and read first.
    pub region: String,
    pub metadata: MetadataChoice,
    /// The newest epoch that is known to have started. The client uses no cluster that is in an older one (law 9).
    pub rank: Rank,
    pub read_only: bool,
    pub durable: Durable,
    /// Replaces the region's own bucket for this client only.
    pub first_bucket: Option<(BucketUrl, Option<Credentials>)>,
    /// Keys of the buckets that the volume gets later.
    pub keys: Arc<dyn KeySource>,
    /// Gets the volume's nodes whenever they change.
    pub hints: HintFile,
    /// How connections to buckets behave.
    pub connections: Connections,
    pub limits: TransferLimits,
    /// Directories in which blocks are cached on disk. Without any, blocks are cached in memory only.
    pub cache_dirs: Vec<PathBuf>,
    /// Bound of the disk cache in bytes; 0: no disk cache. Each directory has an equal part of it.
    pub cache_size: u64,
    /// The space that the disk cache leaves free on the disk of each directory.
    pub cache_free: FreeSpace,
    /// Whether the disk cache stores full-size blocks that this client writes. Shorter blocks are always cached.
    pub cache_writes: bool,
    /// Bound of data written and not yet committed, in bytes.
    pub buffer_size: u64,
    /// `host`, `mount` and `options` are shown to operators.
    pub host: String,
    pub mount: String,
    pub options: String,
    /// Whether the client also runs a worker, which copies and deletes blocks for the clusters' ledgers.
    pub background_jobs: bool,
    /// After this time without an answer a call's outcome is unknown. An operation that waits for a bucket fails when nothing has moved
    /// for as long.
    /// [`HARD`]: never.
    pub call_timeout: Duration,
    /// How long a client that writes waits for its first bucket while it connects. The time for which it has waited for the cluster
    /// counts too.
    pub bucket_wait: Duration,
    /// Where to keep written data that cannot be committed for a while; `None`: in memory only.
    pub staging_dir: Option<PathBuf>,
    /// After this time without any progress, written data counts as stalled.
    pub stalled_after: Duration,
    /// An RSA key of an encrypted volume. Any other volume refuses a client that has one.
    pub encryption_key: Option<KeyFile>,
    /// Whether the client connects to an encrypted volume also without a key. It then reads and writes no file's content.
    pub key_is_optional: bool,
    /// The cache group that the client takes part in.
    pub cache_group: Option<CacheGroupOptions>,
    /// A new client first commits the journals that others have left in its directories, which can take long. While they move, it calls
    /// this about once a second.
    pub on_progress: fn(),
}

impl ClientConfig {
    /// A client of `volume` that writes to the bucket of `region` first, with default bounds.
    pub fn new(
        identity: Identity,
        volume: &str,
        region: &str,
        clusters: Vec<ClusterEndpoints>,
        buckets: Vec<RegionBucket>,
    ) -> ClientConfig {
        ClientConfig {
            identity,
            volume: volume.to_owned(),
            clusters,
            buckets,
            region: region.to_owned(),
            metadata: MetadataChoice::Primary,
            rank: Rank::default(),
            read_only: false,
            durable: Durable::default(),
            first_bucket: None,
            keys: Arc::new(NoKeys),
            hints: HintFile::default(),
            connections: Connections::default(),
            limits: TransferLimits::default(),
            cache_dirs: vec![],
            cache_size: DEFAULT_CACHE_SIZE,
            cache_free: DEFAULT_CACHE_FREE,
            cache_writes: false,
            buffer_size: DEFAULT_BUFFER_SIZE,
            host: String::new(),
            mount: String::new(),
            options: String::new(),
            background_jobs: true,
            call_timeout: DEFAULT_CALL_TIMEOUT,
            bucket_wait: Duration::ZERO,
            staging_dir: None,
            stalled_after: DEFAULT_STALLED_AFTER,
            encryption_key: None,
            key_is_optional: false,
            cache_group: None,
            on_progress: || (),
        }
    }

    /// Whether the client refuses all changes. A client of a mirror is always read-only.
    pub fn is_read_only(&self) -> bool {
        self.read_only || matches!(self.metadata, MetadataChoice::Mirror { .. })
    }

    /// The nodes that a session of this client may try, in turn.
    pub(crate) fn session_nodes(&self) -> Vec<String> {
        self.clusters.iter().filter(|cluster| self.uses(cluster)).flat_map(|cluster| cluster.nodes.clone()).collect()
    }

    /// The nodes of all other clusters.
    pub(crate) fn other_nodes(&self) -> Vec<String> {
        self.clusters.iter().filter(|cluster| !self.uses(cluster)).flat_map(|cluster| cluster.nodes.clone()).collect()
    }

    /// Whether a session of this client may try the cluster.
    pub(crate) fn uses(&self, cluster: &ClusterEndpoints) -> bool {
        match &self.metadata {
            MetadataChoice::Primary | MetadataChoice::Region { .. } => true,
            MetadataChoice::Mirror { region } => cluster.region == *region,
        }
    }
}

/// What a client that writes in a mirror's region sees of the changes in other regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    /// An open sees all that was closed before, in any region. Names and attributes are at most a second old.
    #[default]
    CloseToOpen,
    /// An open sees all that was closed before in this region. Changes from other regions appear as the region applies them, so reads go on
    /// without the primary.
    Region,
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Consistency::CloseToOpen => "close-to-open",
            Consistency::Region => "region",
        })
    }
}

/// How a client takes part in a cache group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheGroupOptions {
    pub name: String,
    /// Whether the client is a member. Otherwise it only reads from the members.
    pub is_sharing: bool,
    /// Where a member listens. `None`: on a free port of the address from which it reaches its cluster.
    pub listen: Option<SocketAddr>,
    /// A member's share of the blocks is proportional to this.
    pub weight: u32,
    /// How long a member that has stopped keeps its share.
    pub grace: Duration,
}

impl CacheGroupOptions {
    /// A member with a weight of 100 and a grace period of a minute.
    pub fn new(name: impl Into<String>) -> CacheGroupOptions {
        CacheGroupOptions { name: name.into(), is_sharing: true, listen: None, weight: 100, grace: Duration::from_secs(60) }
    }
}
