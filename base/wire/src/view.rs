//! The JSON views that `--json`, the console and scripts show. An unknown figure is `null`, never 0 (law 28). Keys are stable;
//! new ones may be added.

mod watermarks;

use crate::health::{BucketHealth, BucketObservation, ClientTroubles, LimitView, Outage, PauseView, RegionVerdict};
use crate::journal::JournalView;
use crate::parts::Parts;
use crate::roles::{NodeRole, RegionRole};
use crate::usage::{Activity, NodeUsage, OperationStats, SessionCount, Traffic};
use farshore_types::Role;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Figures of one region as its own cluster computes them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RegionFigures {
    pub region: String,
    /// Shared entries applied in this region's cluster.
    pub applied: u64,
    pub data_synced: Option<u64>,
    pub recoverable: Option<u64>,
    /// As in [`RegionLag`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recoverable_us: Option<u64>,
    pub floor: u64,
    pub blocks_behind: u64,
    pub bytes_behind: u64,
    /// Entry time (microseconds since 1970, primary's clock) of the oldest owed block.
    pub oldest_owed_us: Option<u64>,
    /// The index of the same entry. It gives the entry's age even if the primary's clock was wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_owed_index: Option<u64>,
    pub blocks_failing: u64,
    pub blocks_damaged: u64,
    pub blocks_unverified: u64,
    pub blocks_written_off: u64,
    pub history_pending: bool,
    pub copied_blocks_total: u64,
    pub copied_bytes_total: u64,
    /// Bytes a second that were copied in the last half minute, while there was something to copy.
    pub copy_bytes_per_second: Option<u64>,
    /// When everything owed will be copied. `null` also if blocks come faster than they are copied.
    pub copy_seconds_left: Option<u64>,
    pub fallback_blocks_total: u64,
    pub workers: u64,
    pub deletions_held: u64,
    pub paused: bool,
    pub full_sync_last_us: Option<u64>,
    pub full_sync_next_in_seconds: Option<u64>,
    /// As in [`BucketView`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_us: Option<u64>,
    pub diverged: bool,
    /// `blocks_failing` by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failing: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
    /// The reports of this cluster's clients about the buckets of all regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<BucketObservation>,
    #[serde(default, skip_serializing_if = "ClientTroubles::is_none")]
    pub clients: ClientTroubles,
    /// The parts of the leader, and of this region's copying, that have stopped.
    #[serde(default, skip_serializing_if = "Parts::is_empty")]
    pub stopped: Parts,
}

/// One region's line of `lag --json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RegionLag {
    pub region: String,
    pub committed: Option<u64>,
    /// `null` in the primary's own region.
    pub mirror_applied: Option<u64>,
    pub data_synced: Option<u64>,
    pub recoverable: Option<u64>,
    /// The time of the entry `recoverable`: microseconds since 1970 on the primary's clock. Absent if the log no longer has that entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recoverable_us: Option<u64>,
    pub entries_behind: Option<u64>,
    pub metadata_seconds_behind: Option<f64>,
    pub data_seconds_behind: Option<f64>,
    pub blocks_behind: Option<u64>,
    pub bytes_behind: Option<u64>,
    /// Whether the seconds are a lower bound, because the region or the primary has been silent for a while.
    pub at_least: bool,
    /// Seconds since these figures were observed; `null` when never.
    pub age_seconds: Option<f64>,
    pub role: RegionRole,
    /// Why the region does not serve although its role is `primary`. Only its own leader knows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed: Option<String>,
    /// The leader of a copy of the region's cluster, such as a cloned host, that uses the same bucket. Only its own leader knows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<String>,
    /// Why the region's own cluster does not answer the observer. The figures, if there are any, are older or from another cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<Outage>,
    pub failing_blocks: Option<u64>,
    pub diverged: bool,
    /// Why the mirror cannot be promoted. Only its own leader knows that.
    #[serde(default, skip_serializing_if = "crate::handover::Refusals::is_empty")]
    pub refusals: crate::handover::Refusals,
    /// How a mirror that is far behind catches up; `null` if it is not, or if that is unknown.
    #[serde(default)]
    pub catch_up: Option<CatchUpView>,
    /// `failing_blocks` by reason.
    #[serde(default)]
    pub failing: BTreeMap<String, u64>,
    /// Blocks that were in the bucket and are lost or rotten.
    #[serde(default)]
    pub damaged_blocks: Option<u64>,
    /// Blocks of files that an operator has declared lost for this region. `recoverable` does not wait for them.
    #[serde(default)]
    pub written_off_blocks: Option<u64>,
    /// As in [`BucketView`].
    #[serde(default)]
    pub verified_us: Option<u64>,
    /// The parts that have stopped.
    #[serde(default)]
    pub stopped: Parts,
    /// The pause of copying into this region's bucket, if there is one.
    #[serde(default)]
    pub pause: Option<PauseView>,
    #[serde(default)]
    pub clients: ClientTroubles,
    /// The reports of the clients of this region's cluster about all buckets. `bucket` combines the reports from all clusters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets_seen: Vec<BucketObservation>,
    /// How this region's bucket answers.
    #[serde(default)]
    pub bucket: BucketHealth,
}

impl RegionLag {
    /// Whether the region's indexes count entries that it has written itself. They say nothing about another primary's history.
    pub fn has_own_history(&self) -> bool {
        self.role == Role::Primary || self.role == Role::Fenced
    }
}

/// How fast a mirror comes closer to its primary, as the mirror measures it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CatchUpView {
    /// Entries of the changelog that the mirror applies a second; `null` while it takes a snapshot.
    pub entries_per_second: Option<f64>,
    /// The part of the primary's snapshot that has arrived, 0.0 to 1.0; `null` while the mirror follows the changelog.
    pub snapshot_progress: Option<f64>,
    /// `null` while that is unknown, and when the mirror does not come closer.
    pub seconds_left: Option<f64>,
}

/// `lag --json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LagView {
    pub volume: String,
    /// The region whose cluster answered.
    pub observer: String,
    /// RFC 3339, UTC.
    pub observed_at: String,
    /// Whether the primary has been silent for a while.
    pub stale: bool,
    pub epoch: u64,
    /// The epoch's failover count, which outranks its number ([`farshore_types::Rank`]).
    #[serde(default)]
    pub failovers: u32,
    pub primary: String,
    /// The leader of the primary's cluster; `null` while the observer has no contact with it.
    pub leader: Option<String>,
    pub regions: Vec<RegionLag>,
    /// The verdict for each region, in the order of `regions`. A node's own answer has none.
    #[serde(default)]
    pub verdicts: Vec<RegionVerdict>,
    /// The journals in which clients keep changes back: those of lost clients first, then the oldest.
    #[serde(default)]
    pub journals: Vec<JournalView>,
    /// Journals that are not listed, because there are too many.
    #[serde(default)]
    pub more_journals: u64,
    /// The quotas that are closest to a limit, the fullest first. It is left out for a volume without any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<crate::quota::QuotaView>,
    /// Whether the volume has been compressed or encrypted. All figures count bytes before that, and so differ from what buckets hold.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_encoded: bool,
    /// Whether the volume has imported files. Their bytes are not replicated, and no figure counts them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_imports: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeView {
    pub name: String,
    pub region: String,
    pub role: NodeRole,
    pub pid: Option<u32>,
    pub address: String,
    pub applied: Option<u64>,
    /// The node's problem. If it runs: why it has no vote. If it is down: why it ended, if this machine knows.
    #[serde(default)]
    pub trouble: Option<String>,
    /// Why the observer has no answer from a node that is down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The last second in which its certificate is valid, since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires: Option<u64>,
    /// Digest of the shared state at `applied`; equal on all nodes that have applied the same index.
    #[serde(default)]
    pub digest: Option<String>,
    /// The highest state machine version that the node supports; `null` if the node does not report it.
    #[serde(default)]
    pub machine: Option<u32>,
    /// The version of its program.
    #[serde(default)]
    pub version: Option<String>,
    /// Seconds by which its clock is at least ahead of the observer's; negative if it is behind.
    #[serde(default)]
    pub clock_offset_seconds: Option<f64>,
    #[serde(default)]
    pub parts: Parts,
    #[serde(default)]
    pub usage: Option<NodeUsage>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BucketView {
    pub region: String,
    pub url: String,
    pub pid: Option<u32>,
    /// The bucket's health, as clients report it.
    #[serde(default)]
    pub health: BucketHealth,
    /// When a scrub has last read the whole bucket, in microseconds since 1970; `null` if none has, or if that is unknown.
    #[serde(default)]
    pub verified_us: Option<u64>,
    /// Statistics of the clients' recent requests to this bucket.
    #[serde(default)]
    pub operations: Vec<OperationStats>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct VolumeView {
    pub name: String,
    pub uuid: String,
    pub epoch: u64,
    /// The epoch's failover count, which outranks its number ([`farshore_types::Rank`]).
    #[serde(default)]
    pub failovers: u32,
    pub primary: String,
    pub mirrors: Vec<String>,
    pub replication: serde_json::Value,
    pub block_size: u32,
    pub log_index: u64,
    pub digest: String,
    pub used_bytes: u64,
    pub used_inodes: u64,
    /// The volume's state machine version, which every node of every cluster supports; 0 from a node that does not report it.
    #[serde(default)]
    pub machine: u32,
    /// How new blocks are compressed; absent if they are not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// By region: the other region to whose bucket an operator has sent its clients.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub redirected: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SessionView {
    pub id: String,
    pub host: String,
    pub mount: String,
    pub region: String,
    pub options: String,
    pub kind: String,
    /// The problem on the client's machine, such as a cache directory on a disk that fails; `null` if there is none.
    #[serde(default)]
    pub trouble: Option<String>,
    /// Version and process of the client's program; empty and 0 if the client is disconnected or does not report them.
    #[serde(default)]
    pub version: String,
    #[serde(default)]
    pub pid: u32,
    /// Seconds since the leader last heard from the client; `null` if it never did.
    #[serde(default)]
    pub seen_seconds_ago: Option<f64>,
    /// `null` while the client is disconnected.
    #[serde(default)]
    pub activity: Option<Activity>,
    /// The highest version of the volume whose answers the client can decode; `null` if that is not known.
    #[serde(default)]
    pub machine: Option<u32>,
    /// The id of the token that the client has shown; absent if it has a certificate instead, or is disconnected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The locks that the session holds or waits for. Only the list of sessions has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locks: Vec<LockView>,
    /// Whether the session has locks that are not listed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more_locks: bool,
}

/// A lock on a file that a session holds or waits for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LockView {
    pub inode: u64,
    /// One path of the file; `null` if it has no name, or the search for it would take long.
    pub path: Option<String>,
    /// `flock` or `fcntl`.
    pub kind: String,
    pub exclusive: bool,
    /// The first and the last byte, both inclusive. `end` is `null` for a lock that reaches to the end of the file.
    pub start: u64,
    pub end: Option<u64>,
    /// The process that asked, on the client's machine; 0 if it is not known.
    pub pid: u32,
    /// The request's place in the file's queue, from 1; `null` if the lock is held.
    pub waiting: Option<u32>,
}

/// Data that a client could not commit for a while. It is shown also after the client's session has ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StagedView {
    /// Id of the client's staging directory.
    pub id: String,
    pub host: String,
    pub mount: String,
    /// Where the data lies on the host; empty if it is only in the client's memory.
    pub directory: String,
    pub files: u64,
    pub bytes: u64,
    /// RFC 3339, UTC.
    pub since: String,
    /// Paths of the copies that were made beside files that had been changed or removed.
    pub conflicts: Vec<String>,
}

/// `status --json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StatusView {
    pub nodes: Vec<NodeView>,
    pub buckets: Vec<BucketView>,
    pub volumes: Vec<VolumeView>,
    pub sessions: Vec<SessionView>,
    #[serde(default)]
    pub staged: Vec<StagedView>,
    /// As in [`LagView`].
    #[serde(default)]
    pub journals: Vec<JournalView>,
    #[serde(default)]
    pub more_journals: u64,
    /// Sessions that are not listed, because there are too many.
    #[serde(default)]
    pub more_sessions: u64,
    /// All connected sessions of each cluster.
    #[serde(default)]
    pub session_counts: Vec<SessionCount>,
    /// The connected sessions whose clients are older than the leader of their cluster.
    #[serde(default)]
    pub old_clients: Vec<SessionView>,
    /// The notices of the clusters' leaders about handovers and fencing, as sentences.
    #[serde(default)]
    pub notices: Vec<String>,
    /// The declared voters that are no members of their clusters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vacant: Vec<String>,
    /// By region: what clients have lately asked of its cluster. A region whose figure is not known is absent.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub traffic: BTreeMap<String, Traffic>,
    /// The verdict for each region.
    #[serde(default)]
    pub verdicts: Vec<RegionVerdict>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cache_groups: Vec<crate::cache_group::CacheGroupView>,
}

/// A block that still has to be copied to a region's bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OwedBlock {
    pub block: String,
    /// A path of its file; `null` when it has none any more.
    pub path: Option<String>,
    /// The number of its file's inode; `null` when the file is gone.
    #[serde(default)]
    pub inode: Option<u64>,
    pub added: u64,
    pub bytes: u64,
    pub class: String,
    pub reason: Option<String>,
    pub tries: u32,
}

/// `replication status --json`, one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplicationView {
    pub region: String,
    /// running, paused, history, unknown.
    pub state: String,
    pub figures: RegionFigures,
    /// The oldest owed blocks, at most as many as asked for.
    pub owed: Vec<OwedBlock>,
    /// Whether more are owed than listed.
    pub more: bool,
    pub workers: Vec<WorkerView>,
    pub full_sync: FullSyncView,
    /// `null` from a node that does not scrub.
    #[serde(default)]
    pub scrub: Option<crate::scrub::ScrubView>,
    /// `null` from a node that does not say.
    #[serde(default)]
    pub ledger: Option<LedgerView>,
}

/// A number of blocks, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub blocks: u64,
    pub bytes: u64,
}

/// The figures of a ledger that do not travel with each heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LedgerView {
    /// The blocks and bytes that the bucket lacks, by class: `live`, `history` and `repair`.
    pub classes: BTreeMap<String, Amount>,
    /// Totals since the ledger began.
    pub owed_bytes_total: u64,
    pub copied_bytes_total: u64,
    pub rejected_completions_total: u64,
    /// Since this node began to lead.
    pub expired_leases_total: u64,
    pub limit: Option<LimitView>,
    /// Bytes of dropped blocks whose objects still exist, and the region whose floor they wait for, if it is another one's.
    pub deletion_held_bytes: u64,
    pub deletion_held_by: Option<String>,
    /// All workers by their state, also those that are not listed.
    pub workers: BTreeMap<String, u64>,
    pub parts: Parts,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WorkerView {
    pub id: String,
    pub host: String,
    pub slots: u32,
    pub leases: u32,
    pub done: u64,
    pub rejected: u64,
    #[serde(default)]
    pub pid: u32,
    /// The region that it is in.
    #[serde(default)]
    pub region: String,
    /// The mount that it is part of; empty for `farshore worker`.
    #[serde(default)]
    pub mount: String,
    /// `active`, `idle`, or `drained` if it offers no slots.
    #[serde(default)]
    pub state: String,
    /// Bytes of the copies in `done`.
    #[serde(default)]
    pub done_bytes: u64,
    #[serde(default)]
    pub seen_seconds_ago: Option<f64>,
}

/// State and last report of the full sync of one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FullSyncView {
    pub region: String,
    pub running: bool,
    /// 0.0 to 1.0 while running: the number of names listed so far, divided by the expected number.
    pub progress: Option<f64>,
    pub last_finished_us: Option<u64>,
    pub next_in_seconds: Option<u64>,
    pub listed: u64,
    pub missing: u64,
    /// The missing blocks whose objects the bucket has moved to an archive.
    #[serde(default)]
    pub archived: u64,
    pub repaired: u64,
    pub unknown: u64,
    pub damaged: u64,
    pub unrepairable: u64,
    /// The first findings, each "kind name".
    pub findings: Vec<String>,
    /// Number of full syncs that have finished.
    pub runs: u64,
    /// The interval between full syncs.
    #[serde(default)]
    pub interval_seconds: Option<u64>,
}
