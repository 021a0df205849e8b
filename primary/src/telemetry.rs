//! The metrics that a node shows on `/metrics`, with the names of the operators' page. An unknown figure is an absent series,
//! never 0 (law 28).

mod volumes;

pub use volumes::{page_of_volumes, show_volume};

use crate::node::Node;
use farshore_types::{LogIndex, Role};
use farshore_wire::parts::Part;
use farshore_wire::usage::{self, NodeUsage};
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use std::path::Path;
use std::time::Duration;

/// Tells the recorder what each series of a node means.
pub fn describe_metrics() {
    describe_histogram!("farshore_log_fsync_duration_seconds", Unit::Seconds, "Time until appended entries were durable.");
    describe_histogram!(
        "farshore_raft_commit_duration_seconds",
        Unit::Seconds,
        "Time until requests were committed and applied."
    );
    describe_counter!("farshore_raft_leader_changes_total", Unit::Count, "How often this node began to lead.");
    describe_gauge!("farshore_component_heartbeat_timestamp_seconds", Unit::Seconds, "When each component was alive last.");
    describe_counter!(
        "farshore_changelog_sent_bytes_total",
        Unit::Bytes,
        "Bytes of entries sent to a mirror, without the transport's."
    );
    describe_gauge!(
        "farshore_log_retained_bytes",
        Unit::Bytes,
        "Size of a node's log; with `holder`, of what that mirror needs."
    );
    describe_gauge!("farshore_log_retention_limit_bytes", Unit::Bytes, "A mirror that needs more log must take a snapshot.");
    describe_gauge!("farshore_disk_free_bytes", Unit::Bytes, "Free space where the node has its directory.");
    describe_gauge!("farshore_disk_size_bytes", Unit::Bytes, "Size of the file system that has the node's directory.");
    describe_gauge!("farshore_mirror_digest_compared_index", Unit::Count, "LogIndex at which the digests were last equal.");
    describe_counter!(
        "farshore_mirror_digest_mismatches_total",
        Unit::Count,
        "How often the digest differed from the primary's."
    );
    describe_histogram!(
        "farshore_replication_close_to_copied_seconds",
        Unit::Seconds,
        "Time from the commit of a new block until its copy was reported."
    );
    describe_histogram!("farshore_promise_wait_seconds", Unit::Seconds, "Time for which replies to writers waited for a mirror.");
    describe_histogram!("farshore_recall_wait_seconds", Unit::Seconds, "Time for which replies to writers waited for a reader.");
    describe_histogram!("farshore_mark_wait_seconds", Unit::Seconds, "Time for which a query at a mirror waited for a mark.");
    describe_gauge!("farshore_log_applied_index", Unit::Count, "LogIndex that this node has applied.");
    describe_gauge!("farshore_volume_epoch", Unit::Count, "Number of the volume's epoch.");
    describe_gauge!("farshore_volume_fenced", Unit::Count, "1 while this cluster takes no writes, because another one may.");
    describe_gauge!("farshore_node_has_vote", Unit::Count, "0 while this node has no vote, because it lacks part of its log.");
    describe_counter!("farshore_node_repairs_total", Unit::Count, "How often this node has found its state or log damaged.");
    describe_gauge!("farshore_node_leads", Unit::Count, "1 while this node leads its cluster.");
    describe_gauge!("farshore_tls_certificate_expiry_timestamp_seconds", Unit::Seconds, "When this node's certificate expires.");
    describe_gauge!(
        "farshore_backup_last_success_timestamp_seconds",
        Unit::Seconds,
        "Up to when a bucket's backup has all changes."
    );
    describe_gauge!(
        "farshore_backup_verified_timestamp_seconds",
        Unit::Seconds,
        "When a scrub last read all of a bucket's backup."
    );
    describe_counter!("farshore_audit_lost_records_total", Unit::Count, "Records that the disk of the audit log did not take.");
    describe_gauge!("farshore_node_sessions", Unit::Count, "Clients that are connected to this node.");
}

/// The labels of a series about a volume and a region. In all series the volume is the first label.
fn of_region(volume: &str, region: &str) -> [(&'static str, String); 2] {
    [("volume", volume.to_owned()), ("region", region.to_owned())]
}

/// Records how long a batch of requests took to be committed and applied.
pub fn committed_in(volume: &str, after: Duration) {
    histogram!("farshore_raft_commit_duration_seconds", "volume" => volume.to_owned()).record(after.as_secs_f64());
}

/// Records the last second in which a node's certificate is valid, since 1970.
pub fn certificate_expires(node: &str, at: u64) {
    gauge!("farshore_tls_certificate_expiry_timestamp_seconds", "node" => node.to_owned()).set(at as f64);
}

/// Records that the backup in a region's bucket has every change up to a time, in microseconds since 1970.
pub fn backed_up_in(volume: &str, region: &str, until_us: u64) {
    gauge!("farshore_backup_last_success_timestamp_seconds", &of_region(volume, region)).set(until_us as f64 / 1e6);
}

/// Records when a scrub has last read all of the backup in a region's bucket, in microseconds since 1970.
pub fn backup_verified_in(volume: &str, region: &str, at_us: u64) {
    gauge!("farshore_backup_verified_timestamp_seconds", &of_region(volume, region)).set(at_us as f64 / 1e6);
}

/// Counts that this node began to lead.
pub fn began_to_lead_in(volume: &str) {
    counter!("farshore_raft_leader_changes_total", "volume" => volume.to_owned()).increment(1);
}

/// Counts the encoded bytes of entries that `node` sent to the mirror of the region `to`, without the transport's overhead.
pub fn changelog_sent_in(volume: &str, node: &str, to: &str, bytes: u64) {
    let labels = [("volume", volume.to_owned()), ("node", node.to_owned()), ("to", to.to_owned())];
    counter!("farshore_changelog_sent_bytes_total", &labels).increment(bytes);
}

/// Records how old a new block was when its copy into a region's bucket was reported.
pub(crate) fn copied(volume: &str, region: &str, age_us: u64) {
    histogram!("farshore_replication_close_to_copied_seconds", &of_region(volume, region)).record(age_us as f64 / 1e6);
}

/// Records how long replies to one writer waited for the mirror of a region.
pub(crate) fn waited_for_promise(volume: &str, region: &str, waited_us: u64) {
    histogram!("farshore_promise_wait_seconds", &of_region(volume, region)).record(waited_us as f64 / 1e6);
}

/// Records how long replies waited for a client that had a promise.
pub(crate) fn waited_for_recall(volume: &str, waited_us: u64) {
    histogram!("farshore_recall_wait_seconds", "volume" => volume.to_owned()).record(waited_us as f64 / 1e6);
}

/// Records how long a query at the mirror of a region waited for its mark.
pub(crate) fn waited_for_mark(volume: &str, region: &str, waited_us: u64) {
    histogram!("farshore_mark_wait_seconds", &of_region(volume, region)).record(waited_us as f64 / 1e6);
}

impl Node {
    fn labels(&self) -> [(&'static str, String); 3] {
        [("volume", self.config.volume.clone()), ("node", self.config.name.clone()), ("region", self.config.region.clone())]
    }

    /// Records a comparison of this mirror's digest with the primary's.
    pub fn compared_digest(&self, index: LogIndex, is_equal: bool) {
        counter!("farshore_mirror_digest_mismatches_total", &self.labels()).increment(u64::from(!is_equal));
        if is_equal {
            gauge!("farshore_mirror_digest_compared_index", &self.labels()).set(index.0 as f64);
        }
    }

    /// Counts the times that this node has stopped in order to repair its files.
    pub fn count_repairs(&self, repairs: u64) {
        counter!("farshore_node_repairs_total", &self.labels()).increment(repairs);
    }

    /// Measures what the process uses, and updates all gauges. To be called about every second, by a task that none of the parts can hold
    /// up. `directory` is the node's.
    pub fn update_metrics(&self, directory: &Path) {
        let (usage, labels) = (self.measure(directory), self.labels());
        self.count_repairs(0);
        gauge!("farshore_log_retained_bytes", &labels).set(usage.log_bytes as f64);
        gauge!("farshore_log_retention_limit_bytes", &labels).set(usage.log_limit_bytes as f64);
        if let Some((free, size)) = usage.disk_free_bytes.zip(usage.disk_bytes) {
            gauge!("farshore_disk_free_bytes", &labels).set(free as f64);
            gauge!("farshore_disk_size_bytes", &labels).set(size as f64);
        }
        let parts = self.observations.heartbeats.of_node(&*self.log, self.host.boot_us());
        for part in [Part::Disk, Part::Reconciler, Part::Dispatcher, Part::Tailer, Part::Digest] {
            // A series cannot be withdrawn, so a part that is not needed now counts as alive.
            let alive = self.host.wall_us() as f64 / 1e6 - parts.get(part.label()).unwrap_or(&0.0);
            let labels = [&labels[..], &[("component", part.label().to_owned())]].concat();
            gauge!("farshore_component_heartbeat_timestamp_seconds", &labels).set(alive);
        }
        for (holder, bytes) in self.state.read(|kv| crate::reconcile::log_needed_by_mirrors(self, kv)).unwrap_or_default() {
            gauge!("farshore_log_retained_bytes", &[&labels[..], &[("holder", holder)]].concat()).set(bytes as f64);
        }
        self.update_role_metrics(&labels);
    }

    fn measure(&self, directory: &Path) -> NodeUsage {
        let (disk, now) = (farshore_disk::usage(directory).ok(), (self.host.boot_us(), usage::cpu_seconds()));
        let before = self.observations.usage().as_ref().map(|(at, _)| *at);
        let usage = NodeUsage {
            cpu: before.map_or(0.0, |before| (now.1 - before.1) * 1e6 / (now.0 - before.0).max(1) as f64),
            memory_bytes: usage::memory_bytes(),
            disk_free_bytes: disk.map(|disk| disk.f_bavail * disk.f_frsize),
            disk_bytes: disk.map(|disk| disk.f_blocks * disk.f_frsize),
            log_bytes: self.log.retained_bytes(),
            log_limit_bytes: self.config.log_retention,
        };
        *self.observations.usage() = Some((now, usage.clone()));
        usage
    }

    fn update_role_metrics(&self, labels: &[(&'static str, String); 3]) {
        let own = self.config.cluster;
        let read = self.state.read(|kv| {
            Ok((farshore_meta::header(kv)?.index, crate::newest_lineage(kv)?.head().map(|epoch| epoch.id), crate::role(kv, own)?))
        });
        if let Ok((applied, epoch, role)) = read {
            gauge!("farshore_log_applied_index", labels).set(applied.0 as f64);
            gauge!("farshore_volume_epoch", labels).set(epoch.map_or(0, |epoch| epoch.number) as f64);
            gauge!("farshore_volume_fenced", labels).set(f64::from(u8::from(matches!(role, Role::Frozen | Role::Fenced))));
        }
        gauge!("farshore_node_has_vote", labels).set(f64::from(u8::from(self.healing.trouble().is_none())));
        gauge!("farshore_node_leads", labels).set(f64::from(u8::from(self.consensus.is_leader())));
        let mut sessions = 0u32;
        self.registry.each(|_, _| sessions += 1);
        gauge!("farshore_node_sessions", labels).set(f64::from(sessions));
    }
}
