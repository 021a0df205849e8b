//! A mount's statistics since its start, for `farshore stats` and `farshore profile`.

use crate::Volume;
use crate::timer::Timed;
use farshore_wire::usage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// Totals, except for memory and buffer. The bucket totals exclude the copies that the mount makes as a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MountStats {
    pub cpu_seconds: f64,
    pub memory_bytes: Option<u64>,
    /// Written, and not committed yet.
    pub buffered_bytes: u64,
    /// The kernel's requests, by their kind, and the bytes of its reads and writes.
    pub operations: BTreeMap<String, Timed>,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Calls to the metadata cluster that somebody waited for.
    pub metadata: Timed,
    pub cache_read_bytes: u64,
    pub cache_written_bytes: u64,
    pub bucket_read_bytes: u64,
    pub bucket_written_bytes: u64,
}

impl MountStats {
    /// Collects all statistics except those of the kernel's requests.
    pub fn of(volume: &Volume) -> MountStats {
        let counters = volume.counters();
        MountStats {
            cpu_seconds: usage::cpu_seconds(),
            memory_bytes: usage::memory_bytes(),
            buffered_bytes: volume.buffered_bytes(),
            metadata: volume.session().calls.total(),
            cache_read_bytes: counters.cache_read_bytes.load(Ordering::Relaxed),
            cache_written_bytes: counters.cache_written_bytes.load(Ordering::Relaxed),
            bucket_read_bytes: counters.health.bytes_of("get"),
            bucket_written_bytes: counters.health.bytes_of("put"),
            ..MountStats::default()
        }
    }
}
