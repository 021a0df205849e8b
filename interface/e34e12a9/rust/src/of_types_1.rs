//! The covered types of `farshore-types`, part 1 of 2.

use crate::names::*;

// farshore_types

open_enum!(Access { ReadOnly, Append, ReadWrite });
implements!(Access: Send + Sync + Copy + Debug + DeserializeOwned + Display + Eq + Serialize);

open_enum!(AclTag { Owner, User(u32), OwningGroup, Group(u32), Mask, Other });
implements!(AclTag: Send + Sync + Copy + Debug + Ord);

open_enum!(types::Change {
    Make { parent: Ino, name: Vec<u8>, node: NewNode, mode: u16, uid: u32, gid: u32, ino: Ino },
    Unlink { parent: Ino, name: Vec<u8> }, Rmdir { parent: Ino, name: Vec<u8> },
    Rename { parent: Ino, name: Vec<u8>, new_parent: Ino, new_name: Vec<u8> },
    Link { ino: Ino, new_parent: Ino, new_name: Vec<u8> },
    SetAttr { ino: Ino, mode: Option<u16>, uid: Option<u32>, gid: Option<u32>, atime: Option<Timestamp>,
        mtime: Option<Timestamp> },
    Write { ino: Ino, slices: Vec<NewSlice>, is_append: bool, clear_set_id: bool },
});
implements!(types::Change: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn op(it: &types::Change) -> Op { types::Change::op(it) }
    fn slices(it: &types::Change) -> &[NewSlice] { types::Change::slices(it) }
};

open_enum!(CloneAction {
    Begin { source: Ino, parent: Ino, cloner: Cloner }, Step { clone: Ino }, Finish { clone: Ino, parent: Ino, name: Vec<u8> },
    Cancel { clone: Ino },
});
implements!(CloneAction: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(Compression { None, Lz4, Zstd });
implements!(Compression: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    const _: [Compression; 3] = Compression::ALL;
    fn name(it: Compression) -> &'static str { Compression::name(it) }
    fn named(name: &str) -> Option<Compression> { Compression::named(name) }
};

open_enum!(Correction {
    Usage { bytes: i64, inodes: i64 }, Subdirectories { ino: Ino, by: i64 }, Names { ino: Ino, parents: Vec<(Ino, u32)> },
    Orphan { ino: Ino }, Reclaim { ino: Ino }, Reference { slice: SliceId, ino: Ino, chunk: u32, order: ExtentOrder },
    References { slice: SliceId, by: i64 }, Quotas, Import { ino: Ino },
});
implements!(Correction: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn rows(it: &Correction) -> usize { Correction::rows(it) }
};

open_enum!(types::ErrorKind {
    NotFound, Exists, NotDirectory, IsDirectory, NotEmpty, InvalidArgument, NameTooLong, TooManyLinks, NotPermitted, FileTooLarge,
    ReadOnly, Stale, NoSpace, SliceConflict, SliceOfOlderEpoch, SessionLost, SequenceGap, NotLeader, Fenced, Unsupported,
    Unavailable, Busy, Io, Leased, Changed, Denied, TooManyLocks, NoXattr, XattrTooLarge, XattrsFull, Protected, QuotaExceeded,
});
implements!(types::ErrorKind: Send + Sync + Copy + DeserializeOwned + Eq + Hash + Serialize + std::error::Error);
const _: () = {
    fn is_retryable(it: types::ErrorKind) -> bool { types::ErrorKind::is_retryable(it) }
    fn since(it: types::ErrorKind) -> u32 { types::ErrorKind::since(it) }
};

open_enum!(FaultKind { Store, Tree, Links, Slices, References, Usage, Quota, Leak, Imports });
implements!(FaultKind: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn name(it: FaultKind) -> &'static str { FaultKind::name(it) }
};

open_enum!(JournalAction {
    Open { claim: u64, adopt: bool, directory: String }, AllocInos { count: u32 }, Lease { ino: Ino }, Release { inos: Vec<Ino> },
    Apply { first: u64, last: u64, change: types::Change }, Report { kept: KeptBack, is_stalled: bool }, Close,
});
implements!(JournalAction: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(LockAction { Try, Wait, Cancel, Unlock, Test });
implements!(LockAction: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(LockFamily { Flock, Record });
implements!(LockFamily: Send + Sync + Copy + Debug + DeserializeOwned + Hash + Ord + Serialize);

open_enum!(LockMode { Shared, Exclusive });
implements!(LockMode: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(NewNode { File, Directory, Symlink(Vec<u8>), Fifo, Socket, CharDevice(u32), BlockDevice(u32) });
implements!(NewNode: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn kind(it: &NewNode) -> NodeKind { NewNode::kind(it) }
};

open_enum!(NodeKind { File, Directory, Symlink, Fifo, Socket, CharDevice, BlockDevice });
implements!(NodeKind: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Hash + Serialize);

open_enum!(Op {
    Make { parent: Ino, name: Vec<u8>, node: NewNode, mode: u16, uid: u32, gid: u32 }, Unlink { parent: Ino, name: Vec<u8> },
    Rmdir { parent: Ino, name: Vec<u8> },
    Rename { parent: Ino, name: Vec<u8>, new_parent: Ino, new_name: Vec<u8>, mode: RenameMode },
    Link { ino: Ino, new_parent: Ino, new_name: Vec<u8> },
    SetAttr { ino: Ino, mode: Option<u16>, uid: Option<u32>, gid: Option<u32>, atime: Option<TimeChange>,
        mtime: Option<TimeChange> },
    Truncate { ino: Ino, size: u64 }, CommitSlices { ino: Ino, slices: Vec<NewSlice>, clear_set_id: bool },
    AllocSlices { count: u32 }, CloseSlices { below: SliceId },
    MakeAs { parent: Ino, name: Vec<u8>, node: NewNode, mode: u16, uid: u32, gid: u32, ino: Option<Ino>, lease: bool },
    AllocInos { count: u32 }, ReleaseLeases { dirs: Vec<Ino> }, Recall { dir: Ino, name: Vec<u8>, take: bool },
    CommitStaged { ino: Ino, version: LogIndex, slices: Vec<NewSlice>, clear_set_id: bool },
    ReportStaged { staging: Uuid, data: Option<StagedData> },
    CommitAppend { ino: Ino, slice: NewSlice, replaced: Vec<SliceId>, clear_set_id: bool }, Merge(Merge),
    Extend { ino: Ino, size: u64 }, UseBucket { bucket: BucketId },
    ShareSlices { source: Ino, ino: Ino, ranges: Vec<SharedRange>, clear_set_id: bool }, Salvage(Salvage),
    Punch { ino: Ino, offset: u64, length: u64, extend: bool, clear_set_id: bool },
    MakeUnnamed { parent: Ino, mode: u16, uid: u32, gid: u32 }, Lock { ino: Ino, lock: FileLock, action: LockAction },
    AppendSlices { ino: Ino, slices: Vec<NewSlice>, clear_set_id: bool },
    SetXattr { ino: Ino, name: Vec<u8>, value: Option<Vec<u8>>, mode: XattrMode, clear_set_gid: bool },
    SetFlags { ino: Ino, flags: InodeFlags }, SetAtime { ino: Ino }, Journal { journal: Uuid, action: JournalAction },
    CloneTree(CloneAction), UnlinkInode { parent: Ino, name: Vec<u8>, ino: Ino },
});
implements!(Op: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn waits_for_leases(it: &Op) -> bool { Op::waits_for_leases(it) }
    fn effective(it: &Op) -> Cow<'_, Op> { Op::effective(it) }
    fn names(it: &Op) -> Vec<(Ino, &[u8])> { Op::names(it) }
    const _: usize = Op::VERBS;
    fn verb(it: &Op) -> usize { Op::verb(it) }
    fn subjects(it: &Op) -> impl Iterator<Item = Ino> { send(Op::subjects(it)) }
    fn translated(it: Op, grant: &Grant) -> Op { Op::translated(it, grant) }
    fn since(it: &Op) -> u32 { Op::since(it) }
};

open_enum!(Presence { Present, Owed, Damaged, WrittenOff, Dropped });
implements!(Presence: Send + Sync + Copy + Debug + DeserializeOwned + Ord + Serialize);

open_enum!(Query {
    Lookup { parent: Ino, name: Vec<u8> }, GetAttr { ino: Ino }, Open { ino: Ino }, Close { ino: Ino }, ReadLink { ino: Ino },
    ReadDir { ino: Ino, after: Option<Vec<u8>>, limit: u32 }, Slices { ino: Ino, chunk: u32 }, StatFs, Parent { ino: Ino },
    PathOf { ino: Ino }, NextMerge, Sources { ino: Ino, slice: SliceId, added: Option<LogIndex> },
    Endangered { from: Option<EndangeredCursor> }, Seek { ino: Ino, offset: u64, target: SeekTarget }, Xattrs { ino: Ino },
    Usage { ino: Ino },
});
implements!(Query: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn subject(it: &Query) -> Option<Ino> { Query::subject(it) }
    fn translated(it: Query, grant: &Grant) -> Query { Query::translated(it, grant) }
    fn since(it: &Query) -> u32 { Query::since(it) }
};

open_enum!(QueryReply {
    Done, Attr(Attr), Target(Vec<u8>), Entries { entries: Vec<types::DirEntry>, more: bool }, Slices(Vec<ExtentView>),
    StatFs { used_bytes: u64, used_inodes: u64, block_size: u32 }, Parent(Ino), Path(Option<String>), Merge(Option<CrowdedChunk>),
    Sources(Option<Sources>), Endangered { slices: Vec<EndangeredSlice>, next: Option<EndangeredCursor> }, Seek(SeekResult),
    Xattrs { version: LogIndex, xattrs: Vec<Xattr> }, Usage(UsageView),
});
implements!(QueryReply: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn translated(it: QueryReply, grant: &Grant) -> QueryReply { QueryReply::translated(it, grant) }
};

open_enum!(RegionChange {
    Add { name: String, nodes: Vec<String>, bucket: Uuid, address: String, workers_from: Vec<RegionId> },
    Workers { region: RegionId, from: Vec<RegionId> }, Address { region: RegionId, address: String },
    WriteTo { region: RegionId, to: Option<RegionId> }, LetGo { region: RegionId, horizon: LogIndex },
    Release { region: RegionId }, Remove { region: RegionId, horizon: LogIndex }, Sweep { region: RegionId },
    AddCluster { region: RegionId, nodes: Vec<String> }, RetireCluster { cluster: ClusterId },
    AddNumberedCluster { region: RegionId, nodes: Vec<String>, cluster: ClusterId },
});
implements!(RegionChange: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(RegionState { Active, Leaving { since: LogIndex }, Removed });
implements!(RegionState: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_enum!(RenameMode {
    Replace, NoReplace, Exchange, Whiteout { replace: bool, uid: u32, gid: u32 }, ReplaceVersion { ino: Ino, version: LogIndex },
});
implements!(RenameMode: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn keeps_target(it: RenameMode) -> bool { RenameMode::keeps_target(it) }
};

open_enum!(Reply {
    Done, Attr(Attr), Slices { first: SliceId, count: u32 }, Inos { first: Ino, count: u32 }, Removed(Attr), Locked(FileLock),
    Journal { applied: u64 }, Cloning(CloneProgress), Reserved { applied: u64, room: types::quota::Amount },
});
implements!(Reply: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn translated(it: Reply, grant: &Grant) -> Reply { Reply::translated(it, grant) }
};

open_enum!(Role { Unassigned, Primary, Frozen, Fenced, Mirror, Retired });
implements!(Role: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Eq + Serialize);
const _: () = {
    fn is_primary(it: Role) -> bool { Role::is_primary(it) }
};

open_enum!(SeekResult { Found(u64), NotBefore(u64), Nothing });
implements!(SeekResult: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(SeekTarget { Data, Hole });
implements!(SeekTarget: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(TimeChange { Now, At(Timestamp) });
implements!(TimeChange: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(XattrMode { Set, Create, Replace });
implements!(XattrMode: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

implements!(Acl: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn new(entries: impl IntoIterator<Item = (AclTag, u16)>) -> Option<Acl> { Acl::new(entries) }
    fn parse(value: &[u8]) -> Option<Acl> { Acl::parse(value) }
    fn to_bytes(it: &Acl) -> Vec<u8> { Acl::to_bytes(it) }
    fn entries(it: &Acl) -> &[(AclTag, u16)] { Acl::entries(it) }
    fn get(it: &Acl, tag: AclTag) -> Option<u16> { Acl::get(it, tag) }
    fn is_minimal(it: &Acl) -> bool { Acl::is_minimal(it) }
    fn over_mode(it: &Acl, mode: u16) -> u16 { Acl::over_mode(it, mode) }
    fn with_mode(it: Acl, mode: u16) -> Acl { Acl::with_mode(it, mode) }
    fn allows(it: &Acl, wanted: u16, attr: &Attr, uid: u32, is_member: impl Fn(u32) -> bool) -> bool {
        Acl::allows(it, wanted, attr, uid, is_member)
    }
};

open_struct!(Attr {
    ino: Ino, kind: NodeKind, mode: u16, uid: u32, gid: u32, nlink: u32, size: u64, holes: u64, rdev: u32, atime: Timestamp,
    mtime: Timestamp, ctime: Timestamp, version: LogIndex, flags: InodeFlags, btime: Option<Timestamp>,
});
implements!(Attr: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn serialize<__S>(it: &Attr, serializer: __S) -> Result<__S::Ok, __S::Error> where __S: Serializer {
        Attr::serialize::<__S>(it, serializer)
    }
    fn deserialize<'de, __D>(argument_0: __D) -> Result<Attr, __D::Error> where __D: Deserializer<'de> {
        Attr::deserialize::<__D>(argument_0)
    }
    fn is_orphan(it: &Attr) -> bool { Attr::is_orphan(it) }
    fn allocated(it: &Attr) -> u64 { Attr::allocated(it) }
    fn mode_without_acl(it: &Attr) -> u16 { Attr::mode_without_acl(it) }
    fn zero(ino: Ino, kind: NodeKind) -> Attr { Attr::zero(ino, kind) }
};

open_struct!(BlockKey { slice: SliceId, index: u32, size: u32 });
implements!(BlockKey: Send + Sync + Copy + Debug + DeserializeOwned + Display + Hash + Ord + Serialize);
const _: () = {
    fn object_name(it: &BlockKey) -> String { BlockKey::object_name(it) }
};

open_struct!(BucketId { region: RegionId, incarnation: Incarnation });
implements!(BucketId: Send + Sync + Copy + Debug + DeserializeOwned + Hash + Ord + Serialize);

open_struct!(BucketIdentity { volume: Uuid, region: String, incarnation: u32, bucket: Uuid });
implements!(BucketIdentity: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    const _: &'static str = BucketIdentity::OBJECT;
    fn object_of(volume: &str) -> String { BucketIdentity::object_of(volume) }
};

implements!(BucketUrl: Send + Sync + Clone + Debug + Display + Eq + FromStr<Err = BucketUrlError>);
const _: () = {
    fn parse(text: &str) -> Result<BucketUrl, BucketUrlError> { BucketUrl::parse(text) }
    fn below(it: &BucketUrl, prefix: &str) -> Result<BucketUrl, BucketUrlError> { BucketUrl::below(it, prefix) }
    fn shards(it: &BucketUrl) -> Vec<BucketUrl> { BucketUrl::shards(it) }
    fn check_shards(it: &BucketUrl) -> Result<(), BucketUrlError> { BucketUrl::check_shards(it) }
    fn has_location_of(it: &BucketUrl, other: &BucketUrl) -> bool { BucketUrl::has_location_of(it, other) }
    fn is_plain_http(it: &BucketUrl) -> bool { BucketUrl::is_plain_http(it) }
    fn endpoint(it: &BucketUrl) -> Option<&str> { BucketUrl::endpoint(it) }
    fn region(it: &BucketUrl) -> &str { BucketUrl::region(it) }
    fn is_cloud(it: &BucketUrl) -> bool { BucketUrl::is_cloud(it) }
    fn namespace(it: &BucketUrl) -> &str { BucketUrl::namespace(it) }
    fn bucket(it: &BucketUrl) -> &str { BucketUrl::bucket(it) }
    fn prefix(it: &BucketUrl) -> &str { BucketUrl::prefix(it) }
    fn directory(it: &BucketUrl) -> Option<PathBuf> { BucketUrl::directory(it) }
};

open_struct!(BucketUrlError { url: String, rule: &'static str, fix: String });
implements!(BucketUrlError: Send + Sync + Clone + Eq + std::error::Error);

const _: fn(u64) -> ByteCount = ByteCount;
open_struct!(ByteCount { 0: u64 });
implements!(ByteCount: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);

const _: fn([u8; 32]) -> Chain = Chain;
open_struct!(Chain { 0: [u8; 32] });
implements!(Chain: Send + Sync + Copy + Debug + Default + DeserializeOwned + Hash + Ord + Serialize);

open_struct!(ChunkRange { position: u32, length: u32 });
implements!(ChunkRange: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn end(it: ChunkRange) -> u32 { ChunkRange::end(it) }
};

open_struct!(CloneProgress { clone: Ino, inodes: u64, bytes: u64, items: u64, is_complete: bool });
implements!(CloneProgress: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Cloner { uid: u32, gid: u32, groups: Vec<u32>, umask: u16, preserve: bool });
implements!(Cloner: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

const _: fn(u8) -> ClusterId = ClusterId;
open_struct!(ClusterId { 0: u8 });
implements!(ClusterId: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);

open_struct!(CopiedPiece { at: u32, length: u32, from: Option<(u32, u32)> });
implements!(CopiedPiece: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(CrowdedChunk { ino: Ino, chunk: u32, since: LogIndex, bucket: Option<BucketId> });
implements!(CrowdedChunk: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(types::DirEntry { name: Vec<u8>, attr: Attr });
implements!(types::DirEntry: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(EndangeredSlice { ino: Ino, chunk: u32, slice: SliceId });
implements!(EndangeredSlice: Send + Sync + Copy + Debug + DeserializeOwned + Ord + Serialize);

open_struct!(Epoch { id: EpochId, parent: EpochId, start: LogIndex, chain: Chain, planned: bool, failovers: u32 });
implements!(Epoch: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn rank(it: &Epoch) -> Rank { Epoch::rank(it) }
};

open_struct!(EpochId { number: u64, cluster: ClusterId });
implements!(EpochId: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);

open_struct!(ExtentOrder { index: LogIndex, sub: u16 });
implements!(ExtentOrder: Send + Sync + Copy + Debug + DeserializeOwned + Ord + Serialize);
const _: () = {
    const _: ExtentOrder = ExtentOrder::INLINE;
};

open_struct!(ExtentView {
    order: ExtentOrder, ranges: Vec<ChunkRange>, slice: Slice, origin: Option<BucketId>, offset: u32, stored_lengths: Vec<u32>,
});
implements!(ExtentView: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn new(order: ExtentOrder, ranges: Vec<ChunkRange>, slice: Slice, origin: Option<BucketId>) -> ExtentView {
        ExtentView::new(order, ranges, slice, origin)
    }
    fn length(it: &ExtentView) -> u64 { ExtentView::length(it) }
    fn is_partial(it: &ExtentView) -> bool { ExtentView::is_partial(it) }
    fn needed_features(it: &ExtentView) -> Features { ExtentView::needed_features(it) }
};

const _: fn(u64) -> Features = Features;
open_struct!(Features { 0: u64 });
implements!(Features: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Eq + FromStr + Serialize);
const _: () = {
    const _: Features = Features::NONE;
    const _: Features = Features::SHARED_SLICES;
    const _: Features = Features::COMPRESSION;
    const _: Features = Features::SUPPORTED;
    fn is_empty(it: Features) -> bool { Features::is_empty(it) }
    fn with(it: Features, other: Features) -> Features { Features::with(it, other) }
    fn without(it: Features, other: Features) -> Features { Features::without(it, other) }
    fn contains(it: Features, other: Features) -> bool { Features::contains(it, other) }
    fn names(it: Features) -> Vec<String> { Features::names(it) }
};

open_struct!(FileLock { family: LockFamily, owner: u64, pid: u32, mode: LockMode, start: u64, end: u64 });
implements!(FileLock: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn whole(family: LockFamily, owner: u64) -> FileLock { FileLock::whole(family, owner) }
    fn overlaps(it: &FileLock, other: &FileLock) -> bool { FileLock::overlaps(it, other) }
};

open_struct!(FormerBucket { incarnation: Incarnation, address: String, since: LogIndex });
implements!(FormerBucket: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Freeze { to: ClusterId, allow_behind: bool });
implements!(Freeze: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(Grant { access: Access, root: Ino, background_jobs: bool, is_operator: bool });
implements!(Grant: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    const _: Grant = Grant::ALL;
    fn is_confined(it: &Grant) -> bool { Grant::is_confined(it) }
    fn may_work(it: &Grant) -> bool { Grant::may_work(it) }
    fn translate(it: &Grant, ino: Ino) -> Ino { Grant::translate(it, ino) }
};

const _: fn(u64) -> GroupId = GroupId;
open_struct!(GroupId { 0: u64 });
implements!(GroupId: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);

open_struct!(HeldBytes { files: u64, snapshots: u64, trash: u64, unlinked: u64, removing: u64, leaked: u64 });
implements!(HeldBytes: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

const _: fn(u32) -> Incarnation = Incarnation;
open_struct!(Incarnation { 0: u32 });
implements!(Incarnation: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);

const _: fn(u64) -> Ino = Ino;
open_struct!(Ino { 0: u64 });
implements!(Ino: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);
const _: () = {
    const _: Ino = Ino::ROOT;
};

const _: fn(u32) -> InodeFlags = InodeFlags;
open_struct!(InodeFlags { 0: u32 });
implements!(InodeFlags: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    const _: InodeFlags = InodeFlags::NONE;
    const _: InodeFlags = InodeFlags::PARTIAL_SLICES;
    const _: InodeFlags = InodeFlags::IMMUTABLE;
    const _: InodeFlags = InodeFlags::APPEND_ONLY;
    const _: InodeFlags = InodeFlags::ACCESS_ACL;
    const _: InodeFlags = InodeFlags::DEFAULT_ACL;
    const _: InodeFlags = InodeFlags::CAPABILITY;
    const _: InodeFlags = InodeFlags::OTHER_XATTRS;
    const _: InodeFlags = InodeFlags::IMPORTED;
    const _: InodeFlags = InodeFlags::TRASHED;
    const _: InodeFlags = InodeFlags::TRASH_DIRECTORY;
    const _: InodeFlags = InodeFlags::TRASH;
    const _: InodeFlags = InodeFlags::SNAPSHOT;
    const _: InodeFlags = InodeFlags::PROTECTIONS;
    const _: InodeFlags = InodeFlags::XATTRS;
    const fn with(it: InodeFlags, other: InodeFlags) -> InodeFlags { InodeFlags::with(it, other) }
    fn has_any(it: InodeFlags, flags: InodeFlags) -> bool { InodeFlags::has_any(it, flags) }
    fn protections(it: InodeFlags) -> InodeFlags { InodeFlags::protections(it) }
    fn letters(it: InodeFlags) -> String { InodeFlags::letters(it) }
    fn allow_write(it: InodeFlags, appends: bool) -> bool { InodeFlags::allow_write(it, appends) }
    fn is_empty(it: &InodeFlags) -> bool { InodeFlags::is_empty(it) }
    fn set(it: &mut InodeFlags, flag: InodeFlags, on: bool) { InodeFlags::set(it, flag, on) }
    fn needed_features(it: InodeFlags) -> Features { InodeFlags::needed_features(it) }
    fn of_xattr(name: &[u8]) -> InodeFlags { InodeFlags::of_xattr(name) }
};

open_struct!(KeptBack { changes: u64, bytes: u64, oldest: Option<LogTime> });
implements!(KeptBack: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(Keyring { backup_key: [u8; 32], wrapped: Vec<WrappedKey>, foreign_key: Vec<u8> });
implements!(Keyring: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn is_valid(it: &Keyring) -> bool { Keyring::is_valid(it) }
    fn described(it: &Keyring) -> String { Keyring::described(it) }
};

const _: fn(Vec<Epoch>) -> Lineage = Lineage;
open_struct!(Lineage { 0: Vec<Epoch> });
implements!(Lineage: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn head(it: &Lineage) -> Option<&Epoch> { Lineage::head(it) }
    fn head_id(it: &Lineage) -> EpochId { Lineage::head_id(it) }
    fn rank(it: &Lineage) -> Rank { Lineage::rank(it) }
    fn is_related_to(it: &Lineage, other: &Lineage) -> bool { Lineage::is_related_to(it, other) }
    fn has(it: &Lineage, epoch: EpochId, index: LogIndex) -> bool { Lineage::has(it, epoch, index) }
    fn at(it: &Lineage, index: LogIndex) -> Option<&Epoch> { Lineage::at(it, index) }
    fn fork_index(it: &Lineage, other: &Lineage) -> Option<LogIndex> { Lineage::fork_index(it, other) }
    fn reach(it: &Lineage, figure: LogIndex, of: &Lineage) -> LogIndex { Lineage::reach(it, figure, of) }
    fn cuts_off(it: &Lineage, cluster: ClusterId, applied: LogIndex, of: &Lineage) -> bool {
        Lineage::cuts_off(it, cluster, applied, of)
    }
};

const _: fn(u64) -> LogIndex = LogIndex;
open_struct!(LogIndex { 0: u64 });
implements!(LogIndex: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);
const _: () = {
    fn next(it: LogIndex) -> LogIndex { LogIndex::next(it) }
};

const _: fn(u64) -> LogTime = LogTime;
open_struct!(LogTime { 0: u64 });
implements!(LogTime: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);

open_struct!(Merge {
    ino: Ino, chunk: u32, since: LogIndex, first: ExtentOrder, last: ExtentOrder, id: SliceId, ranges: Vec<ChunkRange>,
    checksums: Vec<u32>,
});
implements!(Merge: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(MetadataFault {
    kind: FaultKind, inode: Option<Ino>, path: Option<String>, what: String, repairable: bool, correction: Option<Correction>,
});
implements!(MetadataFault: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(NewSlice { chunk: u32, position: u32, id: SliceId, size: u32, checksums: Vec<u32> });
implements!(NewSlice: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Rank { failovers: u32, epoch: EpochId });
implements!(Rank: Send + Sync + Copy + Debug + Default + DeserializeOwned + Hash + Ord + Serialize);

open_struct!(Recount {
    epoch: EpochId, index: LogIndex, inodes: u64, names: u64, slices: u64, quotas: u64, bytes: u64, held: HeldBytes,
    index_is_broken: bool, faults: Vec<MetadataFault>, more_faults: u64,
});
implements!(Recount: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn fault_count(it: &Recount) -> u64 { Recount::fault_count(it) }
};

const _: fn(u8) -> RegionId = RegionId;
open_struct!(RegionId { 0: u8 });
implements!(RegionId: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Hash + Ord + Serialize);
