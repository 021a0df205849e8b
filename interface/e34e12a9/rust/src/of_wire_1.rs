//! The covered types of `farshore-wire`, part 1 of 2.

use crate::names::*;

// farshore_wire::admin

open_enum!(AdminAnswer {
    Done, Health(Health), Status(ClusterStatus), Members(MembersView), Survivor(Box<Survivor>), Sample { blocks: Vec<BlockKey> },
    Lag(LagView), Replication(ReplicationView), FullSync(FullSyncView), Audit(AuditPage), NodeLog(NodeLog), Files(FilePage),
    Tree(TreeView), Trash(TrashPage), Quotas(QuotaList), QuotaTarget { target: QuotaTarget },
    Recount { rows: u64, recount: Option<Box<Recount>> }, Garbage(GarbagePage), Presence { blocks: Vec<Presence> },
    Blocks { blocks: Vec<OwedBlock>, more: bool }, Sessions { sessions: Vec<SessionView> }, Count { count: u64 },
    Path { path: Option<String> }, Identity { identity: BucketIdentity }, Volume { volume: VolumeRecord }, Clock { wall_us: u64 },
    Examined { findings: Vec<Finding> }, Standing(Box<Standing>), Preview(wire::handover::Preview),
    Losses { records: Vec<LossRecord>, next: Option<Vec<u8>> }, Chain { chain: Option<Chain>, floor: LogIndex },
    LastSequences { sessions: Vec<(SessionId, Sequence)> }, Lacking { blocks: Vec<LackingBlock>, next: Option<LackingCursor> },
    Tokens { tokens: Vec<Token>, age_seconds: Option<f64> }, Topology { text: Option<String> }, Groups { volumes: Vec<String> },
    Snapshots { catalog: SnapshotCatalog }, Keyring { keyring: Option<Keyring> }, Cache { cache: CacheAnswer },
    Load { state: Option<LoadState> }, Dump { bytes: Option<Base64>, length: Option<u64> }, NotLeader { leader: Option<String> },
    NotYet { message: String }, Failed { message: String },
});
implements!(AdminAnswer: Send + Sync + Clone + Debug + DeserializeOwned + PartialEq + Serialize);

sealed_enum!(AdminCall {
    Health, Initialize { members: Vec<NewMember> }, Members, MemberAdd { member: NewMember, instead_of: Option<u64> },
    MemberChange { add: Option<u64>, remove: Option<u64> }, Survivor, Recover { generation: u32 }, Sample,
    Format { volume: VolumeRecord }, Follow { volume: VolumeRecord }, RosterAdd { cluster: u8 }, Status, Lag,
    ReplicationStatus { limit: u32, region: Option<String> },
    ReplicationPause { seconds: Option<u64>, reason: String, by: String, region: Option<String> },
    ReplicationResume { region: Option<String> },
    ReplicationLimit { bytes_per_second: Option<u64>, seconds: Option<u64>, reason: String, by: String, region: Option<String> },
    ReplicationRetry { reason: Option<String>, region: Option<String> },
    ReplicationFailing { limit: u32, region: Option<String> },
    WriteOff { path: Vec<u8>, undo: bool, reason: String, by: String, region: Option<String> }, Sessions,
    SessionEvict { session: SessionId }, WorkerDrain { session: SessionId }, Files { path: Vec<u8>, after: Option<WalkCursor> },
    Presence { region: String, index: LogIndex, blocks: Vec<BlockKey> }, Tree { path: Vec<u8> },
    FullSyncStart { dry_run: bool, region: Option<String> }, FullSyncStatus { region: Option<String> }, Locate { slice: u64 },
    Recount { run: Uuid }, Repair { run: Uuid, leaks_only: bool },
    Garbage { region: Option<String>, through: Option<LogIndex>, after: Option<GarbageCursor> }, StepDown,
    Identity { region: String }, Volume, Region { change: RegionChange },
    ReplaceBucket { region: String, bucket: Uuid, address: String }, RegionRemove { region: String }, Retire { cluster: u8 },
    Clock, Examine, Handover { step: HandoverCall }, TokenAdd { token: Token }, TokenRevoke { id: TokenId }, Tokens,
    Trash { from: TrashCursor }, TrashDays { days: u32 }, TrashEmpty, Quotas, QuotaTarget { path: String },
    Quota { change: QuotaChange }, Topology, TopologyApplied { text: String },
    Audit { at: AuditCursor, since_us: u64, below: Option<String> }, NodeLog { lines: u32 }, Upgrade { to: u32 },
    RequireFeature { feature: String, required: bool }, Groups, GroupStart, GroupRemove { uuid: Option<Uuid> }, Snapshots,
    Snapshot { change: SnapshotChange }, FormatEncrypted { volume: VolumeRecord, keyring: Keyring },
    Compression { compression: Compression }, Keyring, KeyringSet { keyring: Keyring }, Cache { step: CacheCall }, LoadState,
    LoadBegin { plan: LoadPlan }, LoadAdd { id: Uuid, position: u64, records: Base64 }, Dump { run: Uuid, offset: u64 },
});
/// The feature `planted-faults` adds the variant `Rewind`. Where it exists, the inner import hides the outer one.
fn admin_call_has_no_other_variant(call: AdminCall) {
    use AdminCall::Health as Rewind;
    {
        use AdminCall::*;
        match call {
            Health { .. } | Initialize { .. } | Members { .. } | MemberAdd { .. } | MemberChange { .. } | Survivor { .. }
            | Recover { .. } | Sample { .. } | Format { .. } | Follow { .. } | RosterAdd { .. } | Status { .. } | Lag { .. }
            | ReplicationStatus { .. } | ReplicationPause { .. } | ReplicationResume { .. } | ReplicationLimit { .. }
            | ReplicationRetry { .. } | ReplicationFailing { .. } | WriteOff { .. } | Sessions { .. } | SessionEvict { .. }
            | WorkerDrain { .. } | Files { .. } | Presence { .. } | Tree { .. } | FullSyncStart { .. } | FullSyncStatus { .. }
            | Locate { .. } | Recount { .. } | Repair { .. } | Garbage { .. } | StepDown { .. } | Identity { .. } | Volume { .. }
            | Region { .. } | ReplaceBucket { .. } | RegionRemove { .. } | Retire { .. } | Clock { .. } | Examine { .. }
            | Handover { .. } | TokenAdd { .. } | TokenRevoke { .. } | Tokens { .. } | Trash { .. } | TrashDays { .. }
            | TrashEmpty { .. } | Quotas { .. } | QuotaTarget { .. } | Quota { .. } | Topology { .. } | TopologyApplied { .. }
            | Audit { .. } | NodeLog { .. } | Upgrade { .. } | RequireFeature { .. } | Groups { .. } | GroupStart { .. }
            | GroupRemove { .. } | Snapshots { .. } | Snapshot { .. } | FormatEncrypted { .. } | Compression { .. }
            | Keyring { .. } | KeyringSet { .. } | Cache { .. } | LoadState { .. } | LoadBegin { .. } | LoadAdd { .. }
            | Dump { .. } | Rewind { .. } => {}
        }
    }
}
implements!(AdminCall: Send + Sync + Clone + Debug + DeserializeOwned + PartialEq + Serialize);

open_struct!(CallView { time_us: u64, action: String, detail: String });
implements!(CallView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(ClusterStatus {
    nodes: Vec<NodeView>, volume: Option<VolumeView>, sessions: Vec<SessionView>, staged: Vec<StagedView>, more_sessions: u64,
    figures: Option<RegionFigures>, session_counts: Vec<SessionCount>, old_clients: Vec<SessionView>,
    operations: Vec<OperationStats>, calls: Vec<CallView>, cache_groups: Vec<CacheGroupView>,
});
implements!(ClusterStatus: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(Health {
    name: String, region: String, cluster: u8, node: u64, pid: u32, initialized: bool, formatted: bool, leader: Option<u64>,
    leader_address: Option<String>, is_leader: bool, ready: bool, volume: Option<String>, applied: u64, epoch: u64,
    failovers: u32, role: Role, notices: Vec<String>, primary: Option<String>, trouble: Option<String>, digest: Option<String>,
    members: Vec<MemberView>, machine: u32, certificate_expires: Option<u64>, settings: String, version: String, wall_us: u64,
    parts: Parts, usage: Option<NodeUsage>, is_resting: bool,
});
implements!(Health: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(MemberView { id: u64, name: String, address: String, voter: bool, behind: Option<u64>, answers: Option<bool> });
implements!(MemberView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(MembersView { leader: u64, changing: bool, members: Vec<MemberView>, removed: Vec<u64> });
implements!(MembersView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn unhealthy_voters(it: &MembersView) -> impl Iterator<Item = &MemberView> { send(MembersView::unhealthy_voters(it)) }
};

open_struct!(NewMember { id: u64, name: String, address: String });
implements!(NewMember: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

// farshore_wire::admin_client

open_enum!(AdminError {
    Unreachable { address: String, obstacle: Obstacle, detail: String }, NotLeader { address: String, leader: Option<String> },
    NoLeader { asked: String, detail: String }, NoPrimary { asked: String, detail: String },
    NotYet { address: String, message: String }, Failed { address: String, message: String },
    Malformed { address: String, detail: String },
});
implements!(AdminError: Send + Sync + Clone + Eq + std::error::Error);
const _: () = {
    fn is_unknown_call(it: &AdminError) -> bool { AdminError::is_unknown_call(it) }
    fn is_transient(it: &AdminError) -> bool { AdminError::is_transient(it) }
};

implements!(AdminClient: Send + Sync + Debug);
const _: () = {
    fn new(identity: Identity, volume: impl Into<String>, deadline: Duration) -> AdminClient {
        AdminClient::new(identity, volume, deadline)
    }
    fn identity(it: &AdminClient) -> &Identity { AdminClient::identity(it) }
    fn of_group(it: AdminClient, group: u64) -> AdminClient { AdminClient::of_group(it, group) }
    async fn call(it: &AdminClient, address: &str, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        send(AdminClient::call(it, address, call)).await
    }
    async fn health(it: &AdminClient, address: &str) -> Result<Health, AdminError> {
        send(AdminClient::health(it, address)).await
    }
    async fn health_of_all(it: &AdminClient, addresses: &[String]) -> Vec<Result<Health, AdminError>> {
        send(AdminClient::health_of_all(it, addresses)).await
    }
    async fn call_leader(it: &AdminClient, addresses: &[String], call: &AdminCall) -> Result<(String, AdminAnswer), AdminError> {
        send(AdminClient::call_leader(it, addresses, call)).await
    }
    async fn primary(it: &AdminClient, addresses: &[String], reader: Option<&str>) -> Result<String, AdminError> {
        send(AdminClient::primary(it, addresses, reader)).await
    }
    async fn discover(it: &AdminClient, addresses: &[String], reader: Option<&str>) -> Result<Discovery, AdminError> {
        send(AdminClient::discover(it, addresses, reader)).await
    }
};

// farshore_wire::audit

open_struct!(Actor { holder: String, token: Option<String>, address: IpAddr, host: String, mount: String });
implements!(Actor: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(AuditCursor { file: u64, offset: u64 });
implements!(AuditCursor: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(AuditEvent { action: String, path: Option<String>, to: Option<String>, detail: String, error: Option<String> });
implements!(AuditEvent: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn is_below(it: &AuditEvent, top: &str) -> bool { AuditEvent::is_below(it, top) }
};

open_struct!(AuditPage { records: Vec<AuditRecord>, next: AuditCursor, more: bool });
implements!(AuditPage: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(AuditRecord { time_us: u64, actor: Actor, event: AuditEvent });
implements!(AuditRecord: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

// farshore_wire::base64

const _: fn(Vec<u8>) -> Base64 = Base64;
open_struct!(Base64 { 0: Vec<u8> });
implements!(Base64: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

// farshore_wire::cache_group

open_enum!(CacheAnswer {
    Members { members: Option<Vec<wire::cache_group::Member>>, digest: u64, is_complete: bool },
    Verdict { verdict: Option<Verdict> },
});
implements!(CacheAnswer: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(CacheCall {
    Heartbeat { group: GroupName, fingerprint: Fingerprint, offer: Option<Offer>, known: Option<u64> },
    Check { group: GroupName, reader: Fingerprint, slice: u64, file: Option<u64> },
});
implements!(CacheCall: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(Verdict { AllSlices, ThisSlice, NotThisSlice, Nothing });
implements!(Verdict: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(CacheGroupView { region: String, name: String, members: Vec<CacheMemberView>, readers: u64 });
implements!(CacheGroupView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn total(it: &CacheGroupView) -> MemberFigures { CacheGroupView::total(it) }
};

open_struct!(CacheMemberView {
    host: String, mount: String, address: String, weight: u32, is_away: bool, figures: MemberFigures,
});
implements!(CacheMemberView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(GroupName { region: String, name: String });
implements!(GroupName: Send + Sync + Clone + Debug + DeserializeOwned + Ord + Serialize);

open_struct!(wire::cache_group::Member { id: u64, weight: u32, address: SocketAddr, fingerprint: Fingerprint, is_away: bool });
implements!(wire::cache_group::Member: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(MemberFigures { size_bytes: u64, used_bytes: u64, hits: u64, misses: u64, served_bytes: u64, spared_bytes: u64 });
implements!(MemberFigures: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(Offer {
    member: wire::cache_group::Member, grace_seconds: u64, host: String, mount: String, figures: MemberFigures,
});
implements!(Offer: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

// farshore_wire::dial

open_enum!(Obstacle { Refused, Untrusted, Other });
implements!(Obstacle: Send + Sync + Copy + Debug + Eq);

// farshore_wire::doctor

open_enum!(Severity { Ok, Unknown, Warning, Failed, Danger });
implements!(Severity: Send + Sync + Copy + Debug + DeserializeOwned + Ord + Serialize);

open_struct!(Finding { subject: String, check: String, severity: Severity, found: String, mend: String });
implements!(Finding: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

// farshore_wire::garbage

open_enum!(wire::garbage::Holder { Region, Backups, Losses, Sources });
implements!(wire::garbage::Holder: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Garbage { dropped: wire::view::Amount, free: wire::view::Amount, holds: Vec<Hold> });
implements!(Garbage: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn absorb(it: &mut Garbage, more: Garbage) { Garbage::absorb(it, more) }
};

open_struct!(GarbagePage { garbage: Garbage, through: LogIndex, next: Option<GarbageCursor>, lease_seconds: u64 });
implements!(GarbagePage: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Hold { holder: wire::garbage::Holder, region: Option<String>, amount: wire::view::Amount });
implements!(Hold: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

same!(GarbageCursor, (LogIndex, BlockKey));

// farshore_wire::handover

open_enum!(At { Metadata, Data });
implements!(At: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(HandoverCall {
    Standing { heard: Option<Lineage> }, Freeze { epoch: EpochId, freeze: Freeze, dry_run: bool },
    Promote(wire::handover::Failover), Preview, Rejoin, Losses { from: Vec<u8>, machine: u32 }, LastSequences, Writers,
    Dismiss { epoch: EpochId }, Lacking { from: Option<LackingCursor> }, Lease { failovers: u32 }, Vote(Ballot),
    Chain { epoch: EpochId, index: LogIndex, asker: ClusterId }, ForcePromote(wire::handover::Failover),
});
implements!(HandoverCall: Send + Sync + Clone + Debug + DeserializeOwned + PartialEq + Serialize);

open_enum!(LackingCursor { Owed(LogIndex, BlockKey), Damaged(Option<BlockKey>), WrittenOff(Option<BlockKey>) });
implements!(LackingCursor: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Ballot { failovers: u32, cluster: ClusterId });
implements!(Ballot: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn after(it: Ballot, bid: Ballot) -> Ballot { Ballot::after(it, bid) }
    fn allows(it: Ballot, failovers: u32) -> bool { Ballot::allows(it, failovers) }
};

open_struct!(wire::handover::Failover { at: At, above: Rank });
implements!(wire::handover::Failover: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(LackingBlock { block: BlockKey, added: LogIndex, ino: Ino, path: Option<Vec<u8>>, ranges: Vec<ByteRange> });
implements!(LackingBlock: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(LeaderStanding {
    address: String, heard: Option<LogIndex>, silent_seconds: Option<f64>, leasing: bool, outbid: bool,
});
implements!(LeaderStanding: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(wire::handover::Preview {
    operations: u64, bytes: u64, since: Option<LogTime>, at_least: bool, changes: Vec<LostChange>,
});
implements!(wire::handover::Preview: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(Standing {
    cluster: ClusterId, role: Role, lineage: Lineage, applied: LogIndex, chain: Option<Chain>, common: Option<LogIndex>,
    halted: bool, newest: Lineage, recoverable: Option<LogIndex>, copied_through: Option<LogIndex>, frozen: Option<Freeze>,
    first_start: Option<u64>, voided: Option<EpochId>, unrecorded: bool, dismissed: Rank, roster: Vec<ClusterId>, diverged: bool,
    promised: Ballot, blocks_behind: u64, bytes_behind: u64, owed_bytes_total: u64, copied_bytes_total: u64, nodes: Vec<String>,
    leader: Option<LeaderStanding>,
});
implements!(Standing: Send + Sync + Clone + Debug + DeserializeOwned + PartialEq + Serialize);
const _: () = {
    fn common_index(it: &Standing, newest: &Lineage) -> LogIndex { Standing::common_index(it, newest) }
    fn keeps(it: &Standing, lineage: &Lineage, at: At) -> Option<LogIndex> { Standing::keeps(it, lineage, at) }
    fn obstacle(it: &Standing) -> Option<&'static str> { Standing::obstacle(it) }
    fn is_behind<'a>(it: &Standing, others: &'a [Standing], newest: &Lineage, at: At) -> Option<&'a Standing> {
        Standing::is_behind(it, others, newest, at)
    }
    fn is_fenced(it: &Standing, newest: &Lineage) -> bool { Standing::is_fenced(it, newest) }
    fn objection(it: &Standing, others: &[Standing], newest: &Lineage, at: At, name: impl Fn(ClusterId) -> String)
        -> Option<String> {
        Standing::objection(it, others, newest, at, name)
    }
};

// farshore_wire::health

open_enum!(BucketState { Well, Failing, Down, Unknown });
implements!(BucketState: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn word(it: BucketState) -> &'static str { BucketState::word(it) }
};

open_enum!(Level { Well, Late, Unknown });
implements!(Level: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn word(it: Level) -> &'static str { Level::word(it) }
};

open_enum!(OutageKind { Unreachable, Untrusted, Refused, NoLeader });
implements!(OutageKind: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_enum!(Promotion { Lossless, Lossy, Impossible, Unknown });
implements!(Promotion: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(BucketHealth { state: BucketState, answered_seconds_ago: Option<f64>, seen: Vec<BucketObservation> });
implements!(BucketHealth: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(BucketObservation {
    bucket: String, from: String, clients: u64, down: u64, answered: u64, failed: BTreeMap<String, u64>,
    answered_seconds_ago: Option<f64>,
});
implements!(BucketObservation: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(ClientTroubles { sessions: u64, waiting_writes: u64, failed_writes: u64, absent_reads: u64 });
implements!(ClientTroubles: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn is_none(it: &ClientTroubles) -> bool { ClientTroubles::is_none(it) }
};

open_struct!(ConcernView { concern: String, level: Level, text: String });
implements!(ConcernView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(LimitView { bytes_per_second: u64, by: String, reason: String, until_us: u64 });
implements!(LimitView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(Outage { kind: OutageKind, cause: String });
implements!(Outage: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(PauseView { by: String, reason: String, since_us: u64, until_us: u64 });
implements!(PauseView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(RegionVerdict {
    region: String, verdict: String, level: Level, concerns: Vec<ConcernView>, doubt: Option<String>, outlook: String,
    promotion: Promotion, rpo_metadata_seconds: Option<f64>, rpo_data_seconds: Option<f64>,
});
implements!(RegionVerdict: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

// farshore_wire::inventory

open_struct!(FileBlocks { path: Vec<u8>, size: u64, blocks: Vec<BlockKey>, is_imported: bool });
implements!(FileBlocks: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(FilePage { index: LogIndex, files: Vec<FileBlocks>, next: Option<WalkCursor> });
implements!(FilePage: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(TreeEntry { name: Vec<u8>, is_directory: bool, bytes: u64, files: u64, at_least: bool });
implements!(TreeEntry: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(TreeView { entries: Vec<TreeEntry>, more: bool, usage: Option<types::quota::Amount> });
implements!(TreeView: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(WalkCursor { names: Vec<Vec<u8>>, within: Option<(u32, usize)> });
implements!(WalkCursor: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

// farshore_wire::journal

open_enum!(JournalState { Active, Stalled, Away, Ended, Unknown });
implements!(JournalState: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn word(it: JournalState) -> &'static str { JournalState::word(it) }
    fn is_lost(it: JournalState) -> bool { JournalState::is_lost(it) }
};

open_struct!(JournalView {
    id: String, session: String, host: String, mount: String, cache_dir: String, state: JournalState, changes: u64, bytes: u64,
    oldest_seconds: Option<f64>,
});
implements!(JournalView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);
const _: () = {
    fn is_idle(it: &JournalView) -> bool { JournalView::is_idle(it) }
    fn client(it: &JournalView) -> String { JournalView::client(it) }
};

// farshore_wire::node_log

open_struct!(NodeLog { node: String, lines: Vec<String>, earlier: u64 });
implements!(NodeLog: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

// farshore_wire::parts

same!(Parts, BTreeMap<String, f64>);

// farshore_wire::pinned

const _: fn([u8; 32]) -> Fingerprint = Fingerprint;
open_struct!(Fingerprint { 0: [u8; 32] });
implements!(Fingerprint: Send + Sync + Copy + Debug + DeserializeOwned + Hash + Ord + Serialize);

// farshore_wire::primary

open_struct!(Discovery { primary: String, rank: Rank, responsive: Vec<String> });
implements!(Discovery: Send + Sync + Clone + Debug + Eq);

// farshore_wire::quota

open_struct!(QuotaList {
    quotas: Vec<QuotaView>, is_counting: bool, reserved_bytes: u64, reserved_inodes: u64, recalled_journals: u64,
});
implements!(QuotaList: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(QuotaView {
    kind: String, id: u64, path: Option<String>, used_bytes: u64, used_inodes: u64, max_bytes: Option<u64>,
    max_inodes: Option<u64>,
});
implements!(QuotaView: Send + Sync + Clone + Debug + DeserializeOwned + PartialEq + Serialize);
const _: () = {
    fn name_of(target: QuotaTarget) -> (&'static str, u64) { QuotaView::name_of(target) }
    fn is_of(it: &QuotaView, target: QuotaTarget) -> bool { QuotaView::is_of(it, target) }
    fn subject(it: &QuotaView) -> String { QuotaView::subject(it) }
    fn fullness(it: &QuotaView) -> f64 { QuotaView::fullness(it) }
};

const _: f64 = wire::quota::NEARLY_FULL;

// farshore_wire::recovery

open_struct!(Survivor {
    standing: Standing, time: LogTime, volume: VolumeRecord, others: Vec<MemberView>, has_majority: bool, generation: u32,
    is_unfinished: bool, highest_generation: u32,
});
implements!(Survivor: Send + Sync + Clone + Debug + DeserializeOwned + PartialEq + Serialize);

// farshore_wire::roles

open_enum!(NodeRole { Leader, Follower, MirrorLeader, MirrorFollower, Fenced, Learner, HotStandby, ColdStandby, NoMember, Down });
implements!(NodeRole: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn of_member(cluster: Role, votes: bool, leads: bool) -> NodeRole { NodeRole::of_member(cluster, votes, leads) }
    fn leads(it: NodeRole) -> bool { NodeRole::leads(it) }
    fn label(it: NodeRole) -> &'static str { NodeRole::label(it) }
};

open_enum!(RegionRole { Unknown, Data, Cluster(Role) });
implements!(RegionRole: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Eq + Serialize + From<Role>
    + PartialEq<Role>);

// farshore_wire::tls

open_enum!(wire::tls::Holder { Node, Operator, Client });
implements!(wire::tls::Holder: Send + Sync + Copy + Debug + Eq);
const _: () = {
    fn name(it: wire::tls::Holder, world: &str) -> String { wire::tls::Holder::name(it, world) }
};

implements!(Identity: Send + Sync + Clone + Debug);
const _: () = {
    fn holder(it: &Identity) -> wire::tls::Holder { Identity::holder(it) }
    fn expires(it: &Identity) -> u64 { Identity::expires(it) }
    fn token(it: &Identity) -> Bytes { Identity::token(it) }
};

// farshore_wire::token

open_struct!(BucketKeys { url: String, keys: Option<String> });
implements!(BucketKeys: Send + Sync + Clone + DeserializeOwned + Eq + Serialize);

sealed_struct!(TokenFile {
    world: String, nodes: Vec<String>, access: Option<Access>, background_jobs: Option<bool>, buckets: Vec<BucketKeys>,
});
implements!(TokenFile: Send + Sync + Clone + Default + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn text(it: &TokenFile) -> String { TokenFile::text(it) }
    fn access_keys(it: &TokenFile) -> Option<(String, String)> { TokenFile::access_keys(it) }
    fn has_secret(it: &TokenFile) -> bool { TokenFile::has_secret(it) }
};
