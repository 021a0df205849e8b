//! The covered types of `farshore-types`, part 2 of 2.

use crate::names::*;

// farshore_types

open_struct!(RegionRecord {
    id: RegionId, name: String, cluster: Option<ClusterId>, incarnation: Incarnation, bucket: Uuid, ledger: u32,
    workers_from: Vec<RegionId>, address: String, state: RegionState, former: Vec<FormerBucket>, writes_to: Option<RegionId>,
    nodes: Vec<String>, retired: Vec<ClusterId>,
});
implements!(RegionRecord: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn first(id: RegionId, name: &str, cluster: Option<ClusterId>, bucket: Uuid) -> RegionRecord {
        RegionRecord::first(id, name, cluster, bucket)
    }
    fn is_there(it: &RegionRecord) -> bool { RegionRecord::is_there(it) }
    fn has_stale_ledger(it: &RegionRecord) -> bool { RegionRecord::has_stale_ledger(it) }
};

open_struct!(Salvage { ino: Ino, chunk: u32, of: SliceId, id: SliceId, ranges: Vec<ChunkRange>, checksums: Vec<u32> });
implements!(Salvage: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

const _: fn(u64) -> Sequence = Sequence;
open_struct!(Sequence { 0: u64 });
implements!(Sequence: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);

const _: fn([u8; 16]) -> SessionId = SessionId;
open_struct!(SessionId { 0: [u8; 16] });
implements!(SessionId: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);
const _: () = {
    fn parse(text: &str) -> Option<SessionId> { SessionId::parse(text) }
};

open_struct!(SharedRange { chunk: u32, range: ChunkRange, slice: SliceId, offset: u32 });
implements!(SharedRange: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Slice { id: SliceId, size: u32, checksums: Vec<u32> });
implements!(Slice: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

const _: fn(u64) -> SliceId = SliceId;
open_struct!(SliceId { 0: u64 });
implements!(SliceId: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);
const _: () = {
    fn imported(hash: u64) -> SliceId { SliceId::imported(hash) }
    fn is_imported(it: SliceId) -> bool { SliceId::is_imported(it) }
    fn is_foreign_encoded(it: SliceId) -> bool { SliceId::is_foreign_encoded(it) }
    const _: SliceId = SliceId::HOLE;
};

open_struct!(SourceSlice { slice: Slice, added: LogIndex });
implements!(SourceSlice: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Sources { ino: Ino, slices: Vec<SourceSlice>, pieces: Vec<CopiedPiece> });
implements!(Sources: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(StagedData { directory: String, files: u64, bytes: u64, conflicts: Vec<String> });
implements!(StagedData: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(Timestamp { secs: i64, nanos: u32 });
implements!(Timestamp: Send + Sync + Copy + Debug + Default + DeserializeOwned + Hash + Ord + Serialize);
const _: () = {
    fn from_log_time(time: LogTime) -> Timestamp { Timestamp::from_log_time(time) }
    fn to_system_time(it: Timestamp) -> Option<SystemTime> { Timestamp::to_system_time(it) }
    fn to_log_time(it: Timestamp) -> Option<LogTime> { Timestamp::to_log_time(it) }
};

open_struct!(Token {
    id: TokenId, hash: [u8; 32], name: String, grant: Grant, subdir: String, from: Vec<String>, expires: Option<LogTime>,
});
implements!(Token: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn has_expired(it: &Token, now: LogTime) -> bool { Token::has_expired(it, now) }
};

const _: fn([u8; 8]) -> TokenId = TokenId;
open_struct!(TokenId { 0: [u8; 8] });
implements!(TokenId: Send + Sync + Copy + Debug + DeserializeOwned + Display + Hash + Ord + Serialize);
const _: () = {
    fn parse(text: &str) -> Option<TokenId> { TokenId::parse(text) }
};

const _: fn([u8; 16]) -> Uuid = Uuid;
open_struct!(Uuid { 0: [u8; 16] });
implements!(Uuid: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);
const _: () = {
    fn parse(text: &str) -> Option<Uuid> { Uuid::parse(text) }
};

open_struct!(VolumeRecord {
    name: String, uuid: Uuid, group: GroupId, block_size: u32, compression: Compression, encrypted: bool, trash_days: u32,
    revision: u32, regions: Vec<RegionRecord>,
});
implements!(VolumeRecord: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn region<'s>(it: &'s VolumeRecord, name: &str) -> Option<&'s RegionRecord> { VolumeRecord::region(it, name) }
    fn first_bucket_of<'s>(it: &'s VolumeRecord, name: &str) -> Option<&'s RegionRecord> {
        VolumeRecord::first_bucket_of(it, name)
    }
    fn present(it: &VolumeRecord) -> impl Iterator<Item = &RegionRecord> { send(VolumeRecord::present(it)) }
    fn region_by_id(it: &VolumeRecord, id: RegionId) -> Option<&RegionRecord> { VolumeRecord::region_by_id(it, id) }
    fn region_of(it: &VolumeRecord, cluster: ClusterId) -> Option<&RegionRecord> { VolumeRecord::region_of(it, cluster) }
    fn is_retired(it: &VolumeRecord, cluster: ClusterId) -> bool { VolumeRecord::is_retired(it, cluster) }
    fn data_regions(it: &VolumeRecord) -> impl Iterator<Item = &RegionRecord> { send(VolumeRecord::data_regions(it)) }
};

open_struct!(WrappedKey { fingerprint: [u8; 32], bytes: Vec<u8> });
implements!(WrappedKey: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn hex(fingerprint: &[u8]) -> String { WrappedKey::hex(fingerprint) }
    fn short(fingerprint: &[u8; 32]) -> String { WrappedKey::short(fingerprint) }
};

open_struct!(Xattr { name: Vec<u8>, value: Vec<u8> });
implements!(Xattr: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

same!(EndangeredCursor, (LogIndex, BlockKey));

// farshore_types::load

open_struct!(LoadPlan { id: Uuid, origin: BucketId, records: u64, next_ino: u64, next_slice: u64 });
implements!(LoadPlan: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(LoadState { plan: LoadPlan, position: u64 });
implements!(LoadState: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn is_finished(it: &LoadState) -> bool { LoadState::is_finished(it) }
};

// farshore_types::loss

open_enum!(LossRecord {
    Operation(LostOperation), Chunk(LostChunk), Tail(LostTail), Change(LostChange), Branch(LostBranch), Xattrs(LostXattrs),
});
implements!(LossRecord: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn since(it: &LossRecord) -> u32 { LossRecord::since(it) }
    fn downgrade(it: LossRecord, version: u32) -> Option<LossRecord> { LossRecord::downgrade(it, version) }
};

open_enum!(Verb {
    Create, Mkdir, Symlink, Link, Unlink, Rmdir, Rename, SetAttr, Truncate, Write, SetXattr, RemoveXattr, SetFlags, Whiteout,
    Clone,
});
implements!(Verb: Send + Sync + Copy + Debug + DeserializeOwned + Ord + Serialize);

open_struct!(ByteRange { offset: u64, length: u64 });
implements!(ByteRange: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(LostBranch { end: (Rank, LogIndex), common: LogIndex });
implements!(LostBranch: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(LostChange { epoch: EpochId, index: LogIndex, time: LogTime, action: String, detail: String });
implements!(LostChange: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(LostChunk { end: (Rank, LogIndex), attr: Attr, path: Option<Vec<u8>>, chunk: u32, extents: Vec<ExtentView> });
implements!(LostChunk: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(LostOperation {
    epoch: EpochId, index: LogIndex, time: LogTime, session: SessionId, sequence: Sequence, host: String, acknowledged: bool,
    verb: Verb, ino: Option<Ino>, path: Option<Vec<u8>>, to: Option<Vec<u8>>, ranges: Vec<ByteRange>,
});
implements!(LostOperation: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn bytes(it: &LostOperation) -> u64 { LostOperation::bytes(it) }
};

open_struct!(LostTail {
    lineage: Lineage, after: LogIndex, through: LogIndex, read_after: LogIndex, heard: LogIndex, files: u64,
    roster: Vec<ClusterId>,
});
implements!(LostTail: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(LostXattrs { end: (Rank, LogIndex), ino: Ino, path: Option<Vec<u8>>, xattrs: Vec<Xattr> });
implements!(LostXattrs: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

// farshore_types::quota

open_enum!(QuotaChange {
    Set { target: QuotaTarget, bytes: Option<u64>, inodes: Option<u64> }, Delete { target: QuotaTarget }, Recount,
});
implements!(QuotaChange: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn described(it: &QuotaChange) -> (&'static str, String) { QuotaChange::described(it) }
};

open_enum!(QuotaTarget { Volume, Directory(Ino), User(u32), Group(u32) });
implements!(QuotaTarget: Send + Sync + Copy + Debug + DeserializeOwned + Display + Ord + Serialize);
const _: () = {
    fn refusal(it: QuotaTarget) -> types::ErrorKind { QuotaTarget::refusal(it) }
};

open_struct!(types::quota::Amount { bytes: u64, inodes: u64 });
implements!(types::quota::Amount: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    const _: types::quota::Amount = types::quota::Amount::ZERO;
    fn of_inode(length: u64) -> types::quota::Amount { types::quota::Amount::of_inode(length) }
    fn plus(it: types::quota::Amount, other: types::quota::Amount) -> types::quota::Amount {
        types::quota::Amount::plus(it, other)
    }
    fn minus(it: types::quota::Amount, other: types::quota::Amount) -> types::quota::Amount {
        types::quota::Amount::minus(it, other)
    }
    fn covers(it: types::quota::Amount, other: types::quota::Amount) -> bool { types::quota::Amount::covers(it, other) }
};

open_struct!(Gauge { limit: u64, used: u64 });
implements!(Gauge: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn free(it: Gauge) -> u64 { Gauge::free(it) }
};

open_struct!(UsageView {
    has_quotas: bool, tree: Option<types::quota::Amount>, space: Option<Gauge>, inodes: Option<Gauge>,
    max_length: Option<(u64, types::ErrorKind)>,
});
implements!(UsageView: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

// farshore_types::snapshot

open_enum!(SnapshotChange {
    Create { name: String, path: String, nonce: u32 }, Delete { index: LogIndex }, Schedule(SnapshotRule),
    Unschedule { name: String }, Run { name: String },
});
implements!(SnapshotChange: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn described(it: &SnapshotChange) -> Option<(&'static str, String)> { SnapshotChange::described(it) }
};

open_enum!(SnapshotState { Taking, Ready, Deleting });
implements!(SnapshotState: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(SnapshotCatalog { directory: String, snapshots: Vec<TreeSnapshot>, schedules: Vec<SnapshotSchedule> });
implements!(SnapshotCatalog: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(SnapshotRule { name: String, path: String, every_seconds: u64, keep: u32 });
implements!(SnapshotRule: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(SnapshotSchedule { rule: SnapshotRule, last: Option<LogTime>, failure: Option<types::ErrorKind> });
implements!(SnapshotSchedule: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn is_due(it: &SnapshotSchedule, now: LogTime) -> bool { SnapshotSchedule::is_due(it, now) }
};

open_struct!(TreeSnapshot {
    index: LogIndex, time: LogTime, name: String, path: String, schedule: Option<String>, nonce: u32, state: SnapshotState,
    top: Ino, inodes: u64, bytes: u64,
});
implements!(TreeSnapshot: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

// farshore_types::topology

open_enum!(AutomaticFailover { Off, DryRun, On });
implements!(AutomaticFailover: Send + Sync + Copy + Debug + Eq);

open_enum!(types::topology::Credentials { Generated, File(PathBuf), Env(String), Chain, Token(PathBuf), None });
implements!(types::topology::Credentials: Send + Sync + Clone + Debug + Eq);

open_enum!(StandbyKind { Hot, Cold });
implements!(StandbyKind: Send + Sync + Copy + Debug + Eq);

open_struct!(AuditSpec { keep: Duration, limit: ByteCount, reads: bool });
implements!(AuditSpec: Send + Sync + Copy + Debug + Eq);

open_struct!(BackupSpec { every: Duration, keep: Duration, to: Vec<String> });
implements!(BackupSpec: Send + Sync + Clone + Debug + Eq);

open_struct!(BucketSpec {
    declared: BucketUrl, url: BucketUrl, embedded: Option<EmbeddedBucket>, credentials: types::topology::Credentials,
});
implements!(BucketSpec: Send + Sync + Clone + Debug + Eq);

open_struct!(EmbeddedBucket { name: String, listen: SocketAddr });
implements!(EmbeddedBucket: Send + Sync + Clone + Debug + Eq);

open_struct!(EncryptionSpec { key_file: Option<PathBuf> });
implements!(EncryptionSpec: Send + Sync + Clone + Debug + Eq);

open_struct!(LogLimits { checkpoint_entries: u64, retention: ByteCount });
implements!(LogLimits: Send + Sync + Copy + Debug + Eq);

open_struct!(MirrorSpec { region: String, rpo_metadata: Option<Duration>, rpo_data: Option<Duration> });
implements!(MirrorSpec: Send + Sync + Clone + Debug + Eq);

open_struct!(NodeInRegion<'static> { region: &'static RegionSpec, node: &'static NodeSpec });
implements!(NodeInRegion<'static>: Send + Sync + Copy + Debug);

open_struct!(NodeSpec { name: String, listen: SocketAddr, advertise: Option<String>, metrics: Option<SocketAddr> });
implements!(NodeSpec: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn address(it: &NodeSpec) -> String { NodeSpec::address(it) }
    fn host(it: &NodeSpec) -> String { NodeSpec::host(it) }
};

open_struct!(RaftTimes { heartbeat: Duration, election_min: Duration, election_max: Duration });
implements!(RaftTimes: Send + Sync + Copy + Debug + Eq);

open_struct!(RegionSpec {
    name: String, cluster: Option<ClusterId>, nodes: Vec<NodeSpec>, standby: Vec<StandbySpec>, bucket: BucketSpec,
    workers_from: Vec<String>,
});
implements!(RegionSpec: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn hot_standby(it: &RegionSpec) -> impl Iterator<Item = &NodeSpec> { send(RegionSpec::hot_standby(it)) }
    fn members(it: &RegionSpec) -> impl Iterator<Item = &NodeSpec> { send(RegionSpec::members(it)) }
    fn declared_nodes(it: &RegionSpec) -> impl Iterator<Item = &NodeSpec> { send(RegionSpec::declared_nodes(it)) }
    fn standby_kind(it: &RegionSpec, name: &str) -> Option<StandbyKind> { RegionSpec::standby_kind(it, name) }
};

open_struct!(StandbySpec { kind: StandbyKind, node: NodeSpec });
implements!(StandbySpec: Send + Sync + Clone + Debug + Eq);

open_struct!(TargetSpec { region: String, rpo_data: Option<Duration> });
implements!(TargetSpec: Send + Sync + Clone + Debug + Eq);

open_struct!(TlsFiles { ca: PathBuf, cert: PathBuf, key: PathBuf });
implements!(TlsFiles: Send + Sync + Clone + Debug + Eq);

sealed_struct!(Topology {
    name: String, origin: PathBuf, text: String, data_dir: Option<PathBuf>, console: Option<SocketAddr>, anonymous_api: bool,
    webhook: Option<PathBuf>, tls: Option<TlsFiles>, raft: RaftTimes, log: LogLimits, session_lease: Duration,
});
implements!(Topology: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn of_volume(world: &str, volume: &VolumeRecord, token: &Path) -> Result<Topology, BucketUrlError> {
        Topology::of_volume(world, volume, token)
    }
    fn members(it: &Topology) -> impl Iterator<Item = NodeInRegion<'_>> { send(Topology::members(it)) }
    fn declared_nodes(it: &Topology) -> impl Iterator<Item = NodeInRegion<'_>> { send(Topology::declared_nodes(it)) }
    fn only(it: &Topology, volume: &str) -> Option<Topology> { Topology::only(it, volume) }
    fn volumes_in<'a>(it: &'a Topology, region: &'a str) -> impl Iterator<Item = &'a VolumeSpec> {
        send(Topology::volumes_in(it, region))
    }
    fn regions(it: &Topology) -> &[RegionSpec] { Topology::regions(it) }
    fn number_clusters(it: &mut Topology, known: impl Fn(&str) -> Option<ClusterId>) { Topology::number_clusters(it, known) }
    fn clusters(it: &Topology) -> impl Iterator<Item = &RegionSpec> { send(Topology::clusters(it)) }
    fn region<'s>(it: &'s Topology, name: &str) -> Option<&'s RegionSpec> { Topology::region(it, name) }
    fn volumes(it: &Topology) -> &[VolumeSpec] { Topology::volumes(it) }
    fn volume<'s>(it: &'s Topology, name: &str) -> Option<&'s VolumeSpec> { Topology::volume(it, name) }
    fn witness(it: &Topology) -> Option<&WitnessSpec> { Topology::witness(it) }
    fn backup(it: &Topology) -> Option<(&BackupSpec, Vec<String>)> { Topology::backup(it) }
    fn nodes(it: &Topology) -> impl Iterator<Item = NodeInRegion<'_>> { send(Topology::nodes(it)) }
    fn node<'s>(it: &'s Topology, name: &str) -> Option<NodeInRegion<'s>> { Topology::node(it, name) }
    fn is_off_loopback(it: &Topology) -> bool { Topology::is_off_loopback(it) }
    fn base_dir(it: &Topology) -> &Path { Topology::base_dir(it) }
    fn record(it: &Topology, volume: &str, uuid: Uuid, bucket: impl FnMut(&RegionSpec) -> Uuid) -> Option<VolumeRecord> {
        Topology::record(it, volume, uuid, bucket)
    }
};

open_struct!(VolumeSpec {
    name: String, initial_primary: String, mirrors: Vec<MirrorSpec>, targets: Vec<TargetSpec>, full_sync_every: Duration,
    block_size: u32, compression: Compression, encryption: Option<EncryptionSpec>, trash_days: u32, declares_trash_days: bool,
    witness: Option<WitnessSpec>, backup: Option<BackupSpec>, audit: Option<AuditSpec>, delete_protection: bool,
});
implements!(VolumeSpec: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn uses(it: &VolumeSpec, region: &str) -> bool { VolumeSpec::uses(it, region) }
    fn declared_trash_days(it: &VolumeSpec) -> Option<u32> { VolumeSpec::declared_trash_days(it) }
};

open_struct!(WitnessSpec { bucket: BucketSpec, automatic_failover: AutomaticFailover, fails_over_at_data: bool });
implements!(WitnessSpec: Send + Sync + Clone + Debug + Eq);

// farshore_types::trash

open_struct!(TrashCursor { time: LogTime, ino: Ino });
implements!(TrashCursor: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(TrashEntry {
    ino: Ino, kind: NodeKind, size: u64, uid: u32, removed: LogTime, bin: Ino, parent: Ino, name: Vec<u8>, path: Option<Vec<u8>>,
});
implements!(TrashEntry: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(TrashPage { top: String, entries: Vec<TrashEntry>, next: Option<TrashCursor>, is_emptying: bool });
implements!(TrashPage: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);
