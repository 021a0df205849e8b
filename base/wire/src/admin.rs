//! The calls that operators' tools make to a node, and their answers. They travel as JSON, so that an older tool understands a
//! newer node.

mod extended;
mod members;
mod status;

pub use extended::{ExtendedAnswer, ExtendedCall, OWED_MAX, OwedCursor};
pub use members::{MemberView, MembersView, NewMember};
pub use status::{CallView, ClusterStatus, Health};

use crate::base64::Base64;
use crate::cache_group::{CacheAnswer, CacheCall};
use crate::doctor::Finding;
use crate::handover::{HandoverCall, Preview, Standing};
use crate::inventory::{FilePage, TreeView, WalkCursor};
use crate::view::{FullSyncView, OwedBlock, ReplicationView, SessionView};
use farshore_types::load::{LoadPlan, LoadState};
use farshore_types::loss::LossRecord;
use farshore_types::{
    BlockKey, BucketIdentity, Compression, Keyring, LogIndex, Presence, RegionChange, Sequence, SessionId, Token, TokenId, Uuid,
    VolumeRecord,
};
use serde::{Deserialize, Serialize};

/// A call to one node. Calls that change something answer `NotLeader` with the leader's address on a follower.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum AdminCall {
    /// Asks a node about itself. Any node answers.
    Health,
    /// Creates the cluster from these nodes; repeating it is no error.
    Initialize {
        members: Vec<NewMember>,
    },
    /// Lists the cluster's members. The leader answers.
    Members,
    /// Adds a node as a learner, which does not vote yet; repeating it is no error.
    MemberAdd {
        member: NewMember,
        /// Id of the member that the node will replace. Both may have the same name and address.
        instead_of: Option<u64>,
    },
    /// Makes a caught-up learner a voter and removes another member, in one step; repeating it is no error.
    MemberChange {
        add: Option<u64>,
        remove: Option<u64>,
    },
    /// Asks a node what a recovery from it would keep. Any node answers.
    Survivor,
    /// Makes the called node the only member of its cluster, and the volume's primary. The caller has claimed the generation in the
    /// buckets. Answers `NotYet` until the new epoch has begun; repeating it is no error.
    Recover {
        generation: u32,
    },
    /// Draws some blocks that the ledger believes to be in the cluster's own bucket.
    Sample,
    /// Writes the first entry of a volume, at its initial primary; repeating it with the same uuid is no error.
    Format {
        volume: VolumeRecord,
    },
    /// Tells a mirror's cluster which volume it follows; repeating it is no error.
    Follow {
        volume: VolumeRecord,
    },
    /// Adds a mirror's cluster to the roster; repeating it is no error.
    RosterAdd {
        cluster: u8,
    },
    Status,
    Lag,
    ReplicationStatus {
        /// Most owed blocks to list. With 0 it lists no workers and no findings either.
        limit: u32,
        /// The region whose ledger to use; `None`: the cluster's own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        region: Option<String>,
    },
    ReplicationPause {
        seconds: Option<u64>,
        reason: String,
        by: String,
        /// The region whose ledger to use; `None`: the cluster's own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        region: Option<String>,
    },
    ReplicationResume {
        /// The region whose ledger to use; `None`: the cluster's own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        region: Option<String>,
    },
    /// Bounds what all workers together copy into a bucket, for a while; without `bytes_per_second` it ends the limit.
    ReplicationLimit {
        bytes_per_second: Option<u64>,
        seconds: Option<u64>,
        reason: String,
        by: String,
        /// Here and in the next three calls: the region whose ledger to use; `None`: the cluster's own.
        region: Option<String>,
    },
    /// Ends the backoff of the blocks whose last copy failed, or of those with this reason. Answers `Count`.
    ReplicationRetry {
        reason: Option<String>,
        region: Option<String>,
    },
    /// Lists blocks that are damaged or whose last copy failed. Answers `Blocks`.
    ReplicationFailing {
        limit: u32,
        region: Option<String>,
    },
    /// Declares the failing blocks of a file lost for a region, or undoes that. Answers `Count`.
    WriteOff {
        path: Vec<u8>,
        undo: bool,
        reason: String,
        by: String,
        region: Option<String>,
    },
    /// Lists all sessions, also those whose clients are disconnected.
    Sessions,
    /// Ends a session and its connection. Answers `Count`: 0 if there is no such session.
    SessionEvict {
        session: SessionId,
    },
    /// Tells a connected worker to finish its tasks and to take no more. Answers `Count`: 0 if there is no such worker.
    WorkerDrain {
        session: SessionId,
    },
    /// Returns a page of the files at and below a path, with their blocks.
    Files {
        path: Vec<u8>,
        after: Option<WalkCursor>,
    },
    /// Reports for each block whether the region's bucket has it. The blocks were live at `index`.
    Presence {
        region: String,
        index: LogIndex,
        blocks: Vec<BlockKey>,
    },
    /// Lists a directory with the sizes of its subtrees.
    Tree {
        path: Vec<u8>,
    },
    /// Starts a full sync of the region's bucket now; `dry_run` only reports.
    FullSyncStart {
        dry_run: bool,
        /// The region whose ledger to use; `None`: the cluster's own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        region: Option<String>,
    },
    FullSyncStatus {
        /// The region whose ledger to use; `None`: the cluster's own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        region: Option<String>,
    },
    /// Returns a path of the file that the slice belongs to. `ReplicationStatus` lists the paths of owed blocks.
    Locate {
        slice: u64,
    },
    /// Begins a recount of the metadata, which the caller names. Repeating the call asks how far it is.
    Recount {
        run: Uuid,
    },
    /// Corrects what a finished recount has found, at the primary. Answers `Count`; a repetition corrects nothing.
    Repair {
        run: Uuid,
        leaks_only: bool,
    },
    /// Adds up a page of the blocks that were dropped up to `through`, or else up to now, and whose objects are not deleted yet.
    Garbage {
        /// The region whose ledger to use; `None`: the cluster's own.
        region: Option<String>,
        through: Option<LogIndex>,
        after: Option<crate::garbage::GarbageCursor>,
    },
    /// Transfers leadership to another node, before a planned stop.
    StepDown,
    /// Rewinds a mirror to an index that its before-images still cover. The mirror then follows the primary from there.
    #[cfg(feature = "planted-faults")]
    Rewind {
        to: u64,
    },
    /// Returns the identity that the region's bucket must carry (law 12).
    Identity {
        region: String,
    },
    /// Returns the volume's present record.
    Volume,
    /// Changes the volume's regions, at the primary; repeating it is no error.
    Region {
        change: RegionChange,
    },
    /// Replaces a region's bucket with an empty one, at the primary; repeating it with the same uuid is no error.
    ReplaceBucket {
        region: String,
        bucket: Uuid,
        address: String,
    },
    /// Takes a region out of the volume, at the primary. Answers `NotYet` while its bucket is still needed.
    RegionRemove {
        region: String,
    },
    /// Lets the mirror cluster with this number commit its own retirement (law 14); repeating it is no error.
    Retire {
        cluster: u8,
    },
    /// Asks a node for its wall clock. Any node answers.
    Clock,
    /// Runs the checks of `farshore doctor` on a node's machine. Any node answers.
    Examine,
    /// A step of a switchover, failover or failback, or a question about one.
    Handover {
        step: HandoverCall,
    },
    /// Adds a token, at the primary, which finds its root by its `subdir`; repeating it is no error.
    TokenAdd {
        token: Token,
    },
    /// Revokes a token, at the primary; repeating it is no error.
    TokenRevoke {
        id: TokenId,
    },
    /// Lists the tokens that this cluster has.
    Tokens,
    /// Returns a page of the trash.
    Trash {
        from: farshore_types::trash::TrashCursor,
    },
    /// Sets `trash_days`, at the primary; repeating it is no error.
    TrashDays {
        days: u32,
    },
    /// Begins to evict all that is in the trash now, at the primary.
    TrashEmpty,
    /// Lists the quotas.
    Quotas,
    /// Finds what a quota on the directory at this path limits.
    QuotaTarget {
        path: String,
    },
    /// Changes the quotas, at the primary; repeating it is no error.
    Quota {
        change: farshore_types::quota::QuotaChange,
    },
    /// Returns the text of the topology that was applied last in a world of several hosts.
    Topology,
    /// Replaces that text, at the primary.
    TopologyApplied {
        text: String,
    },
    /// Reads the next page of a node's audit log: the records from a time on (inclusive), and with `below` only those about that path. Any
    /// node answers.
    Audit {
        at: crate::audit::AuditCursor,
        since_us: u64,
        below: Option<String>,
    },
    /// Returns the last lines of a node's own log. Any node answers, but not to a token of one volume.
    NodeLog {
        lines: u32,
    },
    /// Raises the volume to this version, at the primary; repeating it is no error. Answers `NotYet` unless every node of every cluster on
    /// the roster is known to know that version (law 4).
    Upgrade {
        to: u32,
    },
    /// Lists the volumes for which a node runs a Raft group. Any node answers this call and the next two, but not to a token.
    Groups,
    /// Makes a node read its topology file again, and start the group of the volume that the call's header names; repeating it is no error.
    GroupStart,
    /// Stops the group of the volume that the call's header names, and deletes its files on the node; repeating it is no error. A group
    /// whose volume has another uuid than the given one stays.
    GroupRemove {
        uuid: Option<Uuid>,
    },
    /// Lists the snapshots and schedules that this cluster has.
    Snapshots,
    /// Takes, deletes or schedules snapshots, at the primary; repeating it is no error.
    Snapshot {
        change: farshore_types::snapshot::SnapshotChange,
    },
    /// As `Format`, for a volume that is encrypted.
    FormatEncrypted {
        volume: VolumeRecord,
        keyring: Keyring,
    },
    /// Sets `compression`, at the primary; repeating it is no error.
    Compression {
        compression: Compression,
    },
    /// Returns the keyring as this cluster has it.
    Keyring,
    /// Replaces the keyring by one of the same key, at the primary; repeating it is no error.
    KeyringSet {
        keyring: Keyring,
    },
    /// A call of a client that takes part in a cache group. Any token may make it.
    Cache {
        step: CacheCall,
    },
    /// Asks how far the volume's load is. This call and the next two answer `Load`.
    LoadState,
    /// Begins a load, at the primary; repeating it is no error.
    LoadBegin {
        plan: LoadPlan,
    },
    /// Adds records to the load `id`, at the primary, if it has exactly `position` of them.
    LoadAdd {
        id: Uuid,
        position: u64,
        records: Base64,
    },
    /// Reads a dump of the volume, which the caller names. Offset 0 begins it.
    Dump {
        run: Uuid,
        offset: u64,
    },
}

/// Most entries that a learner may lack when it becomes a voter. It is not 0, because some entries are always in flight.
pub const CAUGHT_UP: u64 = 1024;

/// Most sessions in one answer to [`AdminCall::Status`].
pub const SESSIONS_SHOWN: usize = 1000;

/// The answer to a call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum AdminAnswer {
    Done,
    Health(Health),
    Status(ClusterStatus),
    Members(MembersView),
    Survivor(Box<crate::recovery::Survivor>),
    Sample {
        blocks: Vec<BlockKey>,
    },
    Lag(crate::view::LagView),
    Replication(ReplicationView),
    FullSync(FullSyncView),
    Audit(crate::audit::AuditPage),
    NodeLog(crate::node_log::NodeLog),
    Files(FilePage),
    Tree(TreeView),
    Trash(farshore_types::trash::TrashPage),
    Quotas(crate::quota::QuotaList),
    QuotaTarget {
        target: farshore_types::quota::QuotaTarget,
    },
    /// `recount` is `None` until it is finished; `rows` says how far it is.
    Recount {
        rows: u64,
        recount: Option<Box<farshore_types::Recount>>,
    },
    Garbage(crate::garbage::GarbagePage),
    /// One for each block that was asked for, in order.
    Presence {
        blocks: Vec<Presence>,
    },
    Blocks {
        blocks: Vec<OwedBlock>,
        more: bool,
    },
    Sessions {
        sessions: Vec<SessionView>,
    },
    /// How many things the call has changed.
    Count {
        count: u64,
    },
    Path {
        path: Option<String>,
    },
    Identity {
        identity: BucketIdentity,
    },
    Volume {
        volume: VolumeRecord,
    },
    Clock {
        /// Microseconds since 1970.
        wall_us: u64,
    },
    Examined {
        findings: Vec<Finding>,
    },
    Standing(Box<Standing>),
    Preview(Preview),
    /// `next` is where the next page begins; `null` after the last one.
    Losses {
        records: Vec<LossRecord>,
        next: Option<Vec<u8>>,
    },
    /// `chain` is `None` if the cluster no longer has it. `floor` is the last floor that the asking cluster has reported to it.
    Chain {
        chain: Option<farshore_types::Chain>,
        floor: farshore_types::LogIndex,
    },
    LastSequences {
        sessions: Vec<(SessionId, Sequence)>,
    },
    Tokens {
        tokens: Vec<Token>,
        /// How old the list may be: 0 at the primary, `null` at a mirror that has not heard from its primary since its leader began.
        age_seconds: Option<f64>,
    },
    Topology {
        text: Option<String>,
    },
    Groups {
        volumes: Vec<String>,
    },
    Snapshots {
        catalog: farshore_types::snapshot::SnapshotCatalog,
    },
    /// `None` if the volume is not encrypted.
    Keyring {
        keyring: Option<Keyring>,
    },
    Cache {
        cache: CacheAnswer,
    },
    /// `None` if no load has begun.
    Load {
        state: Option<LoadState>,
    },
    /// `bytes` is `None` if the leader does not have that dump. `length` is that of the whole dump, once it is written.
    Dump {
        bytes: Option<Base64>,
        length: Option<u64>,
    },
    NotLeader {
        leader: Option<String>,
    },
    /// Not done yet. The caller repeats the same call until it is.
    NotYet {
        message: String,
    },
    /// Failed. The message says what went wrong and how to fix it.
    Failed {
        message: String,
    },
}
