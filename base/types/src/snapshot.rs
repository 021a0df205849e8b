//! Snapshots of a volume's tree, and the schedules that take them (decision 0126).
//!
//! The order of fields and variants is part of the persisted format: append variants, never reorder.

use crate::{ErrorKind, Ino, LogIndex, LogTime, rfc3339};
use serde::{Deserialize, Serialize};

/// The version that introduced snapshots.
pub const SNAPSHOTS_SINCE: u32 = 2;
/// The version from which on the limit of a slice's references does not keep a snapshot from being restored.
pub const RESTORES_UNLIMITED_SINCE: u32 = 3;
/// The version from which on the leader deletes a schedule's old snapshots, when it knows that their time has passed (law 6).
pub const SCHEDULES_EXPIRE_SINCE: u32 = 3;
/// Most snapshots of one volume, inclusive. Each adds a reference to every slice that it shows.
pub const MAX_SNAPSHOTS: usize = 1024;
/// Most schedules of one volume, inclusive.
pub const MAX_SCHEDULES: usize = 64;
/// Longest name of a snapshot or a schedule in bytes, inclusive. A schedule appends a time to its name.
pub const MAX_SNAPSHOT_NAME: usize = 128;
/// Longest path of a snapshot's directory in bytes, inclusive.
pub const MAX_SNAPSHOT_PATH: usize = 4096;
/// The shortest period of a schedule.
pub const MIN_PERIOD_SECONDS: u64 = 60;

/// Whether an operator may give this name. Names that begin with a dot are those of unfinished work.
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=MAX_SNAPSHOT_NAME).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_allowed)
}

/// The name of a snapshot that is taken at this time, such as `daily-20261227T020000Z`.
pub fn timed_name(prefix: &str, time: LogTime) -> String {
    format!("{prefix}-{}", rfc3339(time.0).replace(['-', ':'], ""))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
    Taking,
    Ready,
    Deleting,
}

/// The record of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeSnapshot {
    /// The snapshot shows the state after this entry. The index also identifies it.
    pub index: LogIndex,
    pub time: LogTime,
    pub name: String,
    /// The directory that it covers, from the volume's root.
    pub path: String,
    /// The schedule that has taken it.
    pub schedule: Option<String>,
    /// Drawn by the caller, so that a repeated call is recognised.
    pub nonce: u32,
    pub state: SnapshotState,
    /// The copy of the volume's root.
    pub top: Ino,
    /// The inodes copied so far, and the sum of their lengths.
    pub inodes: u64,
    pub bytes: u64,
}

/// What an operator asks of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRule {
    pub name: String,
    pub path: String,
    pub every_seconds: u64,
    /// How many of its complete snapshots stay.
    pub keep: u32,
}

/// A schedule, with the outcome of its last run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotSchedule {
    pub rule: SnapshotRule,
    pub last: Option<LogTime>,
    /// Why the last run took no snapshot.
    pub failure: Option<ErrorKind>,
}

impl SnapshotSchedule {
    /// Periods count from 1970, so runs do not drift, and missed ones are not made up for. A run that a wrong clock has dated ahead
    /// holds none back.
    pub fn is_due(&self, now: LogTime) -> bool {
        let period = |time: LogTime| time.0 / 1_000_000 / self.rule.every_seconds.max(1);
        self.last.is_none_or(|last| period(last) < period(now) || crate::is_far_ahead(last.0, now.0))
    }
}

/// An entry that changes snapshots or schedules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotChange {
    /// Fails with `Busy` while another snapshot is being taken, and with `TooManyLinks` at [`MAX_SNAPSHOTS`].
    Create { name: String, path: String, nonce: u32 },
    /// Deletes a snapshot, also an unfinished one. Does nothing if there is none at this index.
    Delete { index: LogIndex },
    /// Adds or replaces a schedule.
    Schedule(SnapshotRule),
    /// Removes a schedule. Its snapshots stay.
    Unschedule { name: String },
    /// Takes the snapshot of a schedule, if that is due.
    Run { name: String },
}

impl SnapshotChange {
    /// The action in the words of the audit log, and its detail; `None` for what the cluster does by itself.
    pub fn described(&self) -> Option<(&'static str, String)> {
        Some(match self {
            SnapshotChange::Create { name, path, .. } => ("snapshot create", format!("{name} of {path}")),
            SnapshotChange::Delete { index } => ("snapshot delete", format!("that of index {index}")),
            SnapshotChange::Schedule(SnapshotRule { name, path, every_seconds, keep }) => {
                ("snapshot schedule", format!("{name} of {path} every {every_seconds} s, keeping {keep}"))
            }
            SnapshotChange::Unschedule { name } => ("snapshot unschedule", name.clone()),
            SnapshotChange::Run { .. } => return None,
        })
    }
}

/// All that a cluster knows about snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotCatalog {
    /// The name in the root under which the snapshots appear.
    pub directory: String,
    /// The oldest first.
    pub snapshots: Vec<TreeSnapshot>,
    pub schedules: Vec<SnapshotSchedule>,
}
