//! The topology file: regions with their metadata nodes and buckets, volumes with their mirrors and targets, and the console.
//!
//! [`Topology::parse`] is the only constructor, so every value of this type keeps all rules: names, ports and buckets
//! are unique, only nodes listen off loopback, clusters have odd sizes, mirrors name regions that have nodes, and targets those that
//! have only a bucket. Nothing in the file is silently ignored (law 28).
//! Every error names the key, the rule and the correction (law 30), and no error repeats a secret (law 31).

mod bucket;
mod check;
mod error;
mod fencing;
mod keeping;
mod nearest;
mod parse;
mod remote;
mod rewrite;
mod scrub;
mod secrets;
mod section;
mod sets;
mod standby;
#[cfg(test)]
mod tests;
pub mod units;
mod volumes;
mod zones;

pub use error::{TopologyError, TopologyErrorKind};
pub use fencing::{AutomaticFailover, WitnessSpec};
pub use keeping::{AuditSpec, BackupSpec};
pub use nearest::nearest;
pub use scrub::ScrubSpec;
pub use standby::{STANDBY_MAX, StandbyKind, StandbySpec};
pub use volumes::VOLUMES_MAX;

use crate::{BucketUrl, ByteCount, ClusterId, Compression, GroupId, RegionId, RegionRecord, SLOT_STRIPES, Uuid, VolumeRecord};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Version of the file's format.
pub const FORMAT: i64 = 1;
/// Most clusters: each owns a stripe of the id space (law 7).
pub const CLUSTERS_MAX: usize = SLOT_STRIPES as usize;
/// Most regions: a region's number is one byte.
pub const REGIONS_MAX: usize = 1 << u8::BITS;
/// Most nodes of one cluster.
pub const NODES_MAX: usize = 7;
/// Longest accepted file, in bytes.
pub const TEXT_BYTES_MAX: usize = 1 << 20;

/// A checked topology.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    /// The world's name.
    pub name: String,
    /// The path of the file, or a label for text that comes from no file.
    pub origin: PathBuf,
    /// The text of the file.
    pub text: String,
    /// The data directory of `farshore up`, relative to the file's directory; `None`: the caller's default.
    pub data_dir: Option<PathBuf>,
    pub console: Option<SocketAddr>,
    /// Whether the console answers `lag`, `status` and `replication` of its API to this machine without a login.
    pub anonymous_api: bool,
    /// The file with the URL to which the console posts its events, relative to the topology's directory.
    pub webhook: Option<PathBuf>,
    /// `None`: the files are in the world's directory.
    pub tls: Option<TlsFiles>,
    pub raft: RaftTimes,
    pub log: LogLimits,
    /// How long a client may be silent. After that it uses nothing from its caches, its session may end, and deleted blocks are
    /// gone (laws 11, 14).
    pub session_lease: Duration,
    /// In the order of the file.
    regions: Vec<RegionSpec>,
    volumes: Vec<VolumeSpec>,
    /// The regions that have a worker.
    workers: Vec<String>,
    /// The volumes that have the key `packing`, with its value.
    packing: Vec<(String, bool)>,
    /// The volumes that have several zones, with their number.
    zones: Vec<(String, u16)>,
    /// The sets of nodes of the regions that have several.
    sets: Vec<sets::NodeSet>,
}

/// The files of PEM on each node's host, relative to the topology's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// How long every node's log may grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLimits {
    /// Entries between two checkpoints. A node purges its log up to the older of its two checkpoints (law 25).
    pub checkpoint_entries: u64,
    /// Most log that is kept for a mirror that is behind. Beyond it the log is purged, and the mirror needs a snapshot (law 25).
    pub retention: ByteCount,
}

/// Times of every cluster's Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimes {
    pub heartbeat: Duration,
    /// Shortest and longest time without a heartbeat until a follower stands for election.
    pub election_min: Duration,
    pub election_max: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionSpec {
    pub name: String,
    /// The cluster's number; a running world takes it from its record ([`Topology::number_clusters`]). `None`: the region has only a
    /// bucket.
    pub cluster: Option<ClusterId>,
    /// The voters, odd in number. Empty if the region has only a bucket.
    pub nodes: Vec<NodeSpec>,
    /// Nodes without a vote, which can take a voter's place.
    pub standby: Vec<StandbySpec>,
    pub bucket: BucketSpec,
    /// If the region has only a bucket: the regions whose clients copy into it, besides its own. Otherwise empty.
    pub workers_from: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSpec {
    /// Unique in the whole topology.
    pub name: String,
    /// Serves peers, clients, mirrors and operators.
    pub listen: SocketAddr,
    /// `HOST:PORT` that others dial, if it differs from `listen`.
    pub advertise: Option<String>,
    /// Serves `/metrics`.
    pub metrics: Option<SocketAddr>,
}

impl NodeSpec {
    /// `host:port` that others dial.
    pub fn address(&self) -> String {
        self.advertise.clone().unwrap_or_else(|| self.listen.to_string())
    }

    /// The host in that address; empty if the node listens on loopback.
    pub fn host(&self) -> String {
        let address = Some(self.address()).filter(|_| !self.listen.ip().is_loopback()).unwrap_or_default();
        address.rsplit_once(':').map(|(host, _)| host.to_owned()).unwrap_or_default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketSpec {
    /// The URL in the file.
    pub declared: BucketUrl,
    /// The URL that clients open, with what other keys say about the bucket, for example `s3+http://127.0.0.1:7421/us-east`.
    pub url: BucketUrl,
    /// For an embedded bucket, its name and the address of its server.
    pub embedded: Option<EmbeddedBucket>,
    pub credentials: Credentials,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmbeddedBucket {
    pub name: String,
    pub listen: SocketAddr,
}

/// Where a bucket's keys come from; never the keys themselves (law 31).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// `farshore up` generates the keys and stores them in its data directory.
    Generated,
    /// A file with the keys; relative to the topology's directory.
    File(PathBuf),
    /// The variables `PREFIX_ACCESS_KEY` and `PREFIX_SECRET_KEY`.
    Env(String),
    /// The credentials that the cloud's own tools use on the machine: variables, profiles, or the machine's role.
    Chain,
    /// A token file, which has keys by the URLs of buckets. Only [`Topology::of_volume`] has this.
    Token(PathBuf),
    /// No credentials: a directory relies on file permissions.
    None,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeSpec {
    pub name: String,
    /// The primary region at `format`; ignored afterwards (law 23).
    pub initial_primary: String,
    pub mirrors: Vec<MirrorSpec>,
    pub targets: Vec<TargetSpec>,
    /// Interval between two full syncs of each region's bucket.
    pub full_sync_every: Duration,
    pub scrub: ScrubSpec,
    /// Bytes in a full block.
    pub block_size: u32,
    pub compression: Compression,
    /// `None` unless the volume is encrypted.
    pub encryption: Option<EncryptionSpec>,
    /// What a new volume begins with: the declared value, or else the default.
    pub trash_days: u32,
    /// Whether the topology has the key `trash_days` for this volume. If not, an existing volume keeps the value that it has.
    pub declares_trash_days: bool,
    /// `None` under `fencing = "operator"`.
    pub witness: Option<WitnessSpec>,
    pub backup: Option<BackupSpec>,
    pub audit: Option<AuditSpec>,
    /// Whether `farshore destroy` refuses the volume.
    pub delete_protection: bool,
}

/// The encryption of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionSpec {
    /// The file of the RSA key, which only clients read. `None` in the topology that a client makes of the volume's record.
    pub key_file: Option<PathBuf>,
}

/// A mirror of a volume, with its recovery point objectives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorSpec {
    pub region: String,
    pub rpo_metadata: Option<Duration>,
    pub rpo_data: Option<Duration>,
}

/// A region that has only a bucket, which gets a copy of the volume's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetSpec {
    pub region: String,
    pub rpo_data: Option<Duration>,
}

/// The recovery point objectives of a region: how far its metadata and its data may be behind the primary. `None` where
/// there is nothing to measure, such as the metadata of a region that has only a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Objectives {
    pub metadata: Option<Duration>,
    pub data: Option<Duration>,
}

impl Objectives {
    /// The objectives of a region that declares none.
    pub const METADATA_DEFAULT: Duration = Duration::from_secs(60);
    pub const DATA_DEFAULT: Duration = Duration::from_secs(15 * 60);
}

impl VolumeSpec {
    /// The `trash_days` that an existing volume is to have; `None` if it keeps its own.
    pub fn declared_trash_days(&self) -> Option<u32> {
        self.declares_trash_days.then_some(self.trash_days)
    }

    /// The declared objectives of a region, or else the defaults. A region that is no part of the volume has none.
    pub fn objectives(&self, region: &str) -> Objectives {
        let of_cluster = |metadata: Option<Duration>, data: Option<Duration>| Objectives {
            metadata: metadata.or(Some(Objectives::METADATA_DEFAULT)),
            data: data.or(Some(Objectives::DATA_DEFAULT)),
        };
        let of_mirror = |mirror: &MirrorSpec| of_cluster(mirror.rpo_metadata, mirror.rpo_data);
        let of_target = |target: &TargetSpec| Objectives { metadata: None, ..of_cluster(None, target.rpo_data) };
        let mirror = self.mirrors.iter().find(|mirror| mirror.region == region).map(of_mirror);
        let target = self.targets.iter().find(|target| target.region == region).map(of_target);
        let initial = (region == self.initial_primary).then(|| of_cluster(None, None));
        // A client that has only a token does not know what is declared.
        let assumed = self.initial_primary.is_empty().then(|| Objectives { metadata: None, ..of_cluster(None, None) });
        mirror.or(target).or(initial).or(assumed).unwrap_or_default()
    }

    /// A region's objectives while `primary` is the primary. The initial primary has the objectives of the mirror that has replaced it.
    pub fn objectives_under(&self, primary: &str, region: &str) -> Objectives {
        let is_replaced = region == self.initial_primary && self.mirrors.iter().any(|mirror| mirror.region == primary);
        self.objectives(if is_replaced { primary } else { region })
    }
}

/// A node and its region. If the region has several sets of nodes, `region` lists only those of the node's own set.
#[derive(Clone, Copy, Debug)]
pub struct NodeInRegion<'a> {
    pub region: &'a RegionSpec,
    pub node: &'a NodeSpec,
}

impl Topology {
    /// Reads a topology; `origin` names the text in errors and anchors relative paths.
    pub fn parse(text: &str, origin: impl AsRef<Path>) -> Result<Topology, TopologyError> {
        let mut topology = parse::parse(text, origin.as_ref())?;
        topology.number_clusters(|_| None);
        check::check(&topology)?;
        Ok(topology)
    }

    /// In the order of the file.
    pub fn regions(&self) -> &[RegionSpec] {
        &self.regions
    }

    /// Numbers the clusters: each keeps the number that `known` says, and the others get the next ones, in the order of the file. The
    /// number of a running cluster never changes, and none is given twice (law 23).
    pub fn number_clusters(&mut self, known: impl Fn(&str) -> Option<ClusterId>) {
        let highest = self.regions.iter().filter_map(|region| known(&region.name)).map(|cluster| cluster.0).max();
        let mut next = (highest.map_or(0, |highest| highest + 1)..).map(ClusterId);
        for region in self.regions.iter_mut().filter(|region| !region.nodes.is_empty()) {
            region.cluster = known(&region.name).or_else(|| next.next());
            self.sets.iter_mut().filter(|set| set.region.name == region.name).for_each(|set| set.region.cluster = region.cluster);
        }
    }

    /// Gives each node the addresses of its namesake in `other`. The text stays as it is.
    #[doc(hidden)]
    pub fn take_addresses(&mut self, other: &Topology) {
        for region in self.regions.iter_mut().chain(self.sets.iter_mut().map(|set| &mut set.region)) {
            for node in region.nodes.iter_mut().chain(region.standby.iter_mut().map(|standby| &mut standby.node)) {
                if let Some(namesake) = other.node(&node.name) {
                    (node.listen, node.advertise) = (namesake.node.listen, namesake.node.advertise.clone());
                }
            }
        }
    }

    /// The regions that have metadata nodes, in the order of the file. The others have only a bucket.
    pub fn clusters(&self) -> impl Iterator<Item = &RegionSpec> {
        self.regions.iter().filter(|region| !region.nodes.is_empty())
    }

    pub fn region(&self, name: &str) -> Option<&RegionSpec> {
        self.regions.iter().find(|region| region.name == name)
    }

    /// Whether a worker is to run in this region, whatever is mounted there.
    pub fn has_worker(&self, region: &str) -> bool {
        self.workers.iter().any(|name| name == region)
    }

    pub fn volumes(&self) -> &[VolumeSpec] {
        &self.volumes
    }

    pub fn volume(&self, name: &str) -> Option<&VolumeSpec> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// The volume's key `packing`, which says whether small files go into [packs](crate::pack). `None` if it is absent.
    pub fn packing(&self, volume: &str) -> Option<bool> {
        self.packing.iter().find(|(name, _)| name == volume).map(|(_, packing)| *packing)
    }

    /// The witness of the first volume, as in [`Topology::only`]; `None` under `fencing = "operator"`.
    pub fn witness(&self) -> Option<&WitnessSpec> {
        self.volumes.first()?.witness.as_ref()
    }

    /// The backup of the first volume, as in [`Topology::only`], with the URLs of its buckets.
    pub fn backup(&self) -> Option<(&BackupSpec, Vec<String>)> {
        let backup = self.volumes.first()?.backup.as_ref()?;
        Some((backup, backup.to.iter().filter_map(|name| Some(self.region(name)?.bucket.url.to_string())).collect()))
    }

    /// The voters of all regions, in the order of the file.
    pub fn nodes(&self) -> impl Iterator<Item = NodeInRegion<'_>> {
        self.running_sets().flat_map(|region| region.nodes.iter().map(move |node| NodeInRegion { region, node }))
    }

    /// The voter or standby node of this name, and its region. The topology has no node numbers: each is drawn when the node's
    /// directory is created.
    pub fn node(&self, name: &str) -> Option<NodeInRegion<'_>> {
        self.declared_nodes().find(|member| member.node.name == name)
    }

    /// Whether any node can be reached from another machine.
    pub fn is_off_loopback(&self) -> bool {
        self.nodes().any(|member| !member.node.listen.ip().is_loopback())
    }

    /// The directory that relative paths in the file start from.
    pub fn base_dir(&self) -> &Path {
        self.origin.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    /// The volume record that `format` writes: regions numbered in the order of the file, clusters as here, first incarnations.
    /// `bucket` gives the uuid in each region's identity object. `None` for a volume that is not declared.
    pub fn record(&self, volume: &str, uuid: Uuid, mut bucket: impl FnMut(&RegionSpec) -> Uuid) -> Option<VolumeRecord> {
        let spec = self.volume(volume)?;
        let number = |at: usize| RegionId(u8::try_from(at).expect("there are at most REGIONS_MAX regions"));
        let id_of = |name: &String| {
            number(
                self.regions.iter().position(|region| region.name == *name).expect("every region in `workers_from` is declared"),
            )
        };
        let regions = self.regions.iter().enumerate().map(|(at, region)| RegionRecord {
            workers_from: region.workers_from.iter().map(id_of).collect(),
            address: region.bucket.url.to_string(),
            nodes: region.nodes.iter().map(NodeSpec::address).collect(),
            ..RegionRecord::first(number(at), &region.name, region.cluster, bucket(region))
        });
        Some(VolumeRecord {
            name: spec.name.clone(),
            uuid,
            group: group_of(uuid),
            block_size: spec.block_size,
            compression: spec.compression,
            encrypted: spec.encryption.is_some(),
            trash_days: spec.trash_days,
            revision: 0,
            regions: regions.collect(),
        })
    }

    /// The same topology with every listen address replaced by `address(old)`, for several worlds on one machine. Comments in the
    /// text are lost.
    pub fn readdressed(&self, address: impl FnMut(SocketAddr) -> SocketAddr) -> Result<Topology, TopologyError> {
        rewrite::readdress(self, address)
    }

    /// Every listener, with its key and its process.
    pub fn listeners(&self) -> Vec<Listener> {
        check::listeners(self)
    }
}

/// The group of a volume: the first half of its uuid, never 0 (0 means "not known yet" on the wire).
pub fn group_of(uuid: Uuid) -> GroupId {
    let mut half = [0u8; 8];
    half.copy_from_slice(&uuid.0[..8]);
    GroupId(u64::from_be_bytes(half).max(1))
}

/// An address that a process of the world listens on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// For example `region.us-east.nodes[0].listen`.
    pub key: String,
    /// The process: a node's name, `bucket-REGION`, or `console`.
    pub process: String,
    pub address: SocketAddr,
}

/// Whether the text is `HOST:PORT`, with a port that can be dialled.
pub fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0))
}

/// The name of the process that serves a region's embedded bucket.
pub fn bucket_process(region: &str) -> String {
    format!("bucket-{region}")
}

/// The name of the process that is a region's declared worker.
pub fn worker_process(region: &str) -> String {
    format!("worker-{region}")
}

/// The name of the console's process.
pub const CONSOLE_PROCESS: &str = "console";
