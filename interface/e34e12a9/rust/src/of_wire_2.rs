//! The covered types of `farshore-wire`, part 2 of 2.

use crate::names::*;

// farshore_wire::usage

open_struct!(Activity { changes: u64, queries: u64, written_bytes: u64, fetched_bytes_per_second: Option<f64> });
implements!(Activity: Send + Sync + Copy + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(NodeUsage {
    cpu: f64, memory_bytes: Option<u64>, disk_free_bytes: Option<u64>, disk_bytes: Option<u64>, log_bytes: u64,
    log_limit_bytes: u64,
});
implements!(NodeUsage: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(OperationStats {
    bucket: String, from: String, operation: String, requests: f64, throttled: f64, failed: f64, bytes: f64, durations: Vec<f64>,
});
implements!(OperationStats: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(SessionCount { region: String, kind: String, version: String, count: u64 });
implements!(SessionCount: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

// farshore_wire::view

open_struct!(wire::view::Amount { blocks: u64, bytes: u64 });
implements!(wire::view::Amount: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(BucketView { region: String, url: String, pid: Option<u32>, health: BucketHealth, operations: Vec<OperationStats> });
implements!(BucketView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(CatchUpView { entries_per_second: Option<f64>, snapshot_progress: Option<f64>, seconds_left: Option<f64> });
implements!(CatchUpView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(FullSyncView {
    region: String, running: bool, progress: Option<f64>, last_finished_us: Option<u64>, next_in_seconds: Option<u64>,
    listed: u64, missing: u64, repaired: u64, unknown: u64, damaged: u64, unrepairable: u64, findings: Vec<String>, runs: u64,
    interval_seconds: Option<u64>,
});
implements!(FullSyncView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(LagView {
    volume: String, observer: String, observed_at: String, stale: bool, epoch: u64, failovers: u32, primary: String,
    leader: Option<String>, regions: Vec<RegionLag>, verdicts: Vec<RegionVerdict>, journals: Vec<JournalView>, more_journals: u64,
    quotas: Vec<QuotaView>, is_encoded: bool, has_imports: bool,
});
implements!(LagView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(LedgerView {
    classes: BTreeMap<String, wire::view::Amount>, owed_bytes_total: u64, copied_bytes_total: u64,
    rejected_completions_total: u64, expired_leases_total: u64, limit: Option<LimitView>, deletion_held_bytes: u64,
    deletion_held_by: Option<String>, workers: BTreeMap<String, u64>, parts: Parts,
});
implements!(LedgerView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(LockView {
    inode: u64, path: Option<String>, kind: String, exclusive: bool, start: u64, end: Option<u64>, pid: u32, waiting: Option<u32>,
});
implements!(LockView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(NodeView {
    name: String, region: String, role: NodeRole, pid: Option<u32>, address: String, applied: Option<u64>,
    trouble: Option<String>, error: Option<String>, certificate_expires: Option<u64>, digest: Option<String>,
    machine: Option<u32>, version: Option<String>, clock_offset_seconds: Option<f64>, parts: Parts, usage: Option<NodeUsage>,
});
implements!(NodeView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(OwedBlock {
    block: String, path: Option<String>, inode: Option<u64>, added: u64, bytes: u64, class: String, reason: Option<String>,
    tries: u32,
});
implements!(OwedBlock: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(RegionFigures {
    region: String, applied: u64, data_synced: Option<u64>, recoverable: Option<u64>, recoverable_us: Option<u64>, floor: u64,
    blocks_behind: u64, bytes_behind: u64, oldest_owed_us: Option<u64>, oldest_owed_index: Option<u64>, blocks_failing: u64,
    blocks_damaged: u64, blocks_unverified: u64, blocks_written_off: u64, history_pending: bool, copied_blocks_total: u64,
    copied_bytes_total: u64, copy_bytes_per_second: Option<u64>, copy_seconds_left: Option<u64>, fallback_blocks_total: u64,
    workers: u64, deletions_held: u64, paused: bool, full_sync_last_us: Option<u64>, full_sync_next_in_seconds: Option<u64>,
    diverged: bool, failing: BTreeMap<String, u64>, pause: Option<PauseView>, buckets: Vec<BucketObservation>,
    clients: ClientTroubles, stopped: Parts,
});
implements!(RegionFigures: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(RegionLag {
    region: String, committed: Option<u64>, mirror_applied: Option<u64>, data_synced: Option<u64>, recoverable: Option<u64>,
    recoverable_us: Option<u64>, entries_behind: Option<u64>, metadata_seconds_behind: Option<f64>,
    data_seconds_behind: Option<f64>, blocks_behind: Option<u64>, bytes_behind: Option<u64>, at_least: bool,
    age_seconds: Option<f64>, role: RegionRole, closed: Option<String>, outage: Option<Outage>, failing_blocks: Option<u64>,
    diverged: bool, catch_up: Option<CatchUpView>, failing: BTreeMap<String, u64>, damaged_blocks: Option<u64>,
    written_off_blocks: Option<u64>, stopped: Parts, pause: Option<PauseView>, clients: ClientTroubles,
    buckets_seen: Vec<BucketObservation>, bucket: BucketHealth,
});
implements!(RegionLag: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);
const _: () = {
    fn has_own_history(it: &RegionLag) -> bool { RegionLag::has_own_history(it) }
};

open_struct!(ReplicationView {
    region: String, state: String, figures: RegionFigures, owed: Vec<OwedBlock>, more: bool, workers: Vec<WorkerView>,
    full_sync: FullSyncView, ledger: Option<LedgerView>,
});
implements!(ReplicationView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(SessionView {
    id: String, host: String, mount: String, region: String, options: String, kind: String, trouble: Option<String>,
    version: String, pid: u32, seen_seconds_ago: Option<f64>, activity: Option<Activity>, machine: Option<u32>,
    features: Vec<String>, locks: Vec<LockView>, more_locks: bool,
});
implements!(SessionView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(StagedView {
    id: String, host: String, mount: String, directory: String, files: u64, bytes: u64, since: String, conflicts: Vec<String>,
});
implements!(StagedView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(StatusView {
    nodes: Vec<NodeView>, buckets: Vec<BucketView>, volumes: Vec<VolumeView>, sessions: Vec<SessionView>, staged: Vec<StagedView>,
    journals: Vec<JournalView>, more_journals: u64, more_sessions: u64, session_counts: Vec<SessionCount>,
    old_clients: Vec<SessionView>, notices: Vec<String>, verdicts: Vec<RegionVerdict>, cache_groups: Vec<CacheGroupView>,
});
implements!(StatusView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(VolumeView {
    name: String, uuid: String, epoch: u64, failovers: u32, primary: String, mirrors: Vec<String>, replication: serde_json::Value,
    block_size: u32, log_index: u64, digest: String, used_bytes: u64, used_inodes: u64, machine: u32,
    required_features: Vec<String>, compression: Option<String>, encrypted: bool,
});
implements!(VolumeView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);

open_struct!(WorkerView {
    id: String, host: String, slots: u32, leases: u32, done: u64, rejected: u64, pid: u32, region: String, mount: String,
    state: String, done_bytes: u64, seen_seconds_ago: Option<f64>,
});
implements!(WorkerView: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);
