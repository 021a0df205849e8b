//! The calls that operators' tools make to a node.

use super::{NewMember, OwedCursor};
use crate::base64::Base64;
use crate::cache_group::CacheCall;
use crate::garbage::GarbageCursor;
use crate::handover::{HandoverCall, LackingCursor};
use crate::inventory::WalkCursor;
use crate::scrub::Hurry;
use crate::zone::Loan;
use farshore_types::load::LoadPlan;
use farshore_types::trash::{Reached, TrashCursor};
use farshore_types::zone::{Cut, ZoneId};
use farshore_types::{
    BlockKey, Compression, Ino, Keyring, LogIndex, RegionChange, SessionId, SliceId, Token, TokenId, Uuid, VolumeRecord,
};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A call to one node. A follower answers `NotLeader` with the leader's address, unless the call says that any node answers it.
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
        /// The last name of the page before.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        after: Option<Vec<u8>>,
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
        after: Option<GarbageCursor>,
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
    /// Returns a page of the trash. It may leave out what has nothing to do with `path`.
    Trash {
        from: TrashCursor,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        path: Vec<u8>,
        #[serde(default, skip_serializing_if = "Reached::is_empty")]
        reached: Reached,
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
    /// Returns a page of the hard links that the trash remembers.
    RemovedLinks {
        from: TrashCursor,
    },
    /// Evicts what was removed from the directory of the caller's token, among a page of the trash. A read-write token for a subdirectory
    /// may make this call, at the primary; repeating it is no error. It leaves the entries whose way to that directory changes its zone fewer
    /// than `crossings` times, because the ways of other entries may lead through them.
    TrashEvict {
        from: TrashCursor,
        crossings: u32,
    },
    /// Looks from an inode on for one that still counts in a quota, although it has lost its last name by the entry `through` and
    /// nobody holds it open. `None` means the last entry. Who may evict may also make this call.
    Unpurged {
        from: Ino,
        through: Option<LogIndex>,
    },
    /// Lists the clients whose changes the snapshots lack.
    Withheld,
    /// Describes some blocks of a page of lacking ones again, for a page of their files and chunks. The caller has `found` these blocks of
    /// their sources in a bucket.
    Lacking {
        blocks: Vec<BlockKey>,
        found: Vec<BlockKey>,
        after: Option<(BlockKey, (Ino, u32))>,
    },
    /// A page of the live blocks that this cluster's bucket may lack. It only names the blocks that have more files than one answer takes.
    LackingPage {
        from: Option<LackingCursor>,
    },
    /// Says whether clients write small files into packs, after it has changed that to `set`.
    Packing {
        set: Option<bool>,
    },
    /// Returns a page of the packs.
    Packs {
        after: Option<SliceId>,
    },
    /// As [`AdminCall::Garbage`], without the blocks of the slices whose ids are `foreign`.
    OwnGarbage {
        region: Option<String>,
        through: Option<LogIndex>,
        after: Option<GarbageCursor>,
        foreign: Range<u64>,
    },
    /// Describes the zone that is called.
    Zone,
    /// As `Zone`, but fails if something in the volume rules further zones out.
    ZonesCheck,
    /// Lets the primary's zone 0 add zones until the volume has so many. Their groups must run in every cluster.
    ZonesAdd {
        count: u16,
    },
    /// Returns a page of the called zone's junctions, tops, and directories with rules.
    Parts {
        after: Option<Ino>,
    },
    /// Returns the paths that these inodes have within the called zone.
    Paths {
        inos: Vec<Ino>,
    },
    /// Follows a path within the called zone, up to its end or to the first junction.
    Resolve {
        path: Vec<u8>,
    },
    /// As `Paths`, but an inode in the trash has the path that it was removed from.
    PathsBeforeRemoval {
        inos: Vec<Ino>,
    },
    /// As [`AdminCall::Files`], and also returns the junctions that the page has met.
    Walk {
        path: Vec<u8>,
        after: Option<WalkCursor>,
    },
    /// Returns a page of the slices that the called zone has borrowed. The first one begins at 0.
    Loans {
        from: u64,
    },
    /// Returns those of a zone's loans that the called zone, which is their lender, does not know.
    UnknownLoans {
        borrower: ZoneId,
        loans: Vec<Loan>,
    },
    /// As [`AdminCall::Dump`], for the called zone at a cut. The answer also has no bytes if the zone has forgotten that cut.
    DumpAt {
        run: Uuid,
        cut: Cut,
        offset: u64,
    },
    /// Lets the called zone carry out its orders, and answers whether all parts below a directory of it know their quotas and tokens.
    Announced {
        directory: Ino,
    },
    /// Lets the called zone exchange its usage of quotas with zone 0 now, and answers whether it could.
    Tally,
    /// Lets the primary's zone 0 queue a move, which is then the last one of its answer.
    Move {
        directory: Ino,
        to: ZoneId,
        pins: bool,
    },
    /// Ends a move where it is.
    MoveCancel {
        number: u64,
    },
    /// Asks zone 0 for the last moves.
    Moves,
    /// Lets the balancer make a plan at once, and queue it unless this is a `dry_run`. The call is repeated until it returns that plan.
    Balance {
        run: u64,
        dry_run: bool,
    },
    /// Says whether the balancer acts by itself.
    Balancing {
        on: bool,
    },
    /// Asks zone 0 for the directories that have a quota, in whichever zone they are.
    QuotaDirectories,
    /// Returns a page of the blocks that a region's bucket is owed in the called zone, with a line for each of their files.
    Owed {
        region: Option<String>,
        from: OwedCursor,
    },
    /// As `Paths`, with one for each hard link. A page begins after `skipped` links.
    AllPaths {
        inos: Vec<Ino>,
        skipped: usize,
    },
    /// As [`AdminCall::Lag`], with only what shows how far the regions have come. Every token may make this call.
    Watermarks,
    /// Describes the scrub of a region's bucket in the called zone.
    Scrub {
        region: Option<String>,
        hurry: Option<Hurry>,
    },
    /// The same for the backup in a region's bucket, which the primary scrubs.
    ScrubBackup {
        region: String,
        hurry: Option<Hurry>,
    },
}
