//! The metrics that a node shows on `/metrics`, with the names of the operators' page. An unknown figure is an absent series,
//! never 0 (law 28).

use crate::node::Node;
use farshore_types::Role;
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use std::time::Duration;

/// Parts of a node that report a heartbeat.
#[derive(Clone, Copy, Debug)]
pub enum Component {
    Reconciler,
    Dispatcher,
    Tailer,
    FullSync,
}

impl Component {
    fn label(self) -> &'static str {
        match self {
            Component::Reconciler => "reconciler",
            Component::Dispatcher => "dispatcher",
            Component::Tailer => "tailer",
            Component::FullSync => "fullsync",
        }
    }
}

/// Tells the recorder what each series of a node means.
pub fn describe_metrics() {
    describe_histogram!("farshore_log_fsync_duration_seconds", Unit::Seconds, "Time until appended entries were durable.");
    describe_histogram!(
        "farshore_raft_commit_duration_seconds",
        Unit::Seconds,
        "Time until requests were committed and applied."
    );
    describe_counter!("farshore_raft_leader_changes_total", Unit::Count, "How often this node began to lead.");
    describe_gauge!("farshore_component_heartbeat_timestamp_seconds", Unit::Seconds, "When each part was alive last.");
    describe_counter!(
        "farshore_changelog_sent_bytes_total",
        Unit::Bytes,
        "Bytes of entries sent to a mirror, without the transport's."
    );
    describe_gauge!("farshore_log_retained_bytes", Unit::Bytes, "Size of the log on this node's disk.");
    describe_gauge!("farshore_log_applied_index", Unit::Count, "LogIndex that this node has applied.");
    describe_gauge!("farshore_volume_epoch", Unit::Count, "Number of the volume's epoch.");
    describe_gauge!("farshore_volume_fenced", Unit::Count, "1 while this cluster takes no writes, because another one may.");
    describe_gauge!("farshore_node_has_vote", Unit::Count, "0 while this node has no vote, because it lacks part of its log.");
    describe_gauge!("farshore_node_leads", Unit::Count, "1 while this node leads its cluster.");
    describe_gauge!("farshore_tls_certificate_expiry_timestamp_seconds", Unit::Seconds, "When this node's certificate ends.");
    describe_gauge!(
        "farshore_backup_last_success_timestamp_seconds",
        Unit::Seconds,
        "Up to when a bucket's backup has all changes."
    );
    describe_counter!("farshore_audit_lost_records_total", Unit::Count, "Records that the disk of the audit log did not take.");
    describe_gauge!("farshore_sessions", Unit::Count, "Clients that are connected to this node.");
}

/// Records how long appended entries took to become durable.
pub fn flushed(after: Duration) {
    histogram!("farshore_log_fsync_duration_seconds").record(after.as_secs_f64());
}

/// Records how long a batch of requests took to be committed and applied.
pub fn committed(after: Duration) {
    histogram!("farshore_raft_commit_duration_seconds").record(after.as_secs_f64());
}

/// Records the last second in which a node's certificate is valid, since 1970.
pub fn certificate_expires(node: &str, at: u64) {
    gauge!("farshore_tls_certificate_expiry_timestamp_seconds", "node" => node.to_owned()).set(at as f64);
}

/// Records that the backup in a region's bucket has every change up to a time, in microseconds since 1970.
pub fn backed_up(region: &str, until_us: u64) {
    gauge!("farshore_backup_last_success_timestamp_seconds", "region" => region.to_owned()).set(until_us as f64 / 1e6);
}

/// Counts that this node began to lead.
pub fn began_to_lead() {
    counter!("farshore_raft_leader_changes_total").increment(1);
}

/// Counts the encoded bytes of entries that `node` sent to the mirror of the region `to`, without the transport's overhead.
pub fn changelog_sent(node: &str, to: &str, bytes: u64) {
    counter!("farshore_changelog_sent_bytes_total", "node" => node.to_owned(), "to" => to.to_owned()).increment(bytes);
}

impl Node {
    /// Updates the heartbeat of a part.
    pub fn alive(&self, component: Component) {
        let labels = [("component", component.label().to_owned()), ("node", self.config.name.clone())];
        gauge!("farshore_component_heartbeat_timestamp_seconds", &labels).set(self.host.wall_us() as f64 / 1e6);
    }

    /// Updates the figures of this node's disk and role.
    pub fn tell_metrics(&self) {
        let labels = [("node", self.config.name.clone()), ("region", self.config.region.clone())];
        gauge!("farshore_log_retained_bytes", &labels).set(self.log.retained_bytes() as f64);
        let own = self.config.cluster;
        let read = self.state.read(|kv| {
            Ok((farshore_meta::header(kv)?.index, crate::newest_lineage(kv)?.head().map(|epoch| epoch.id), crate::role(kv, own)?))
        });
        if let Ok((applied, epoch, role)) = read {
            gauge!("farshore_log_applied_index", &labels).set(applied.0 as f64);
            gauge!("farshore_volume_epoch", &labels).set(epoch.map_or(0, |epoch| epoch.number) as f64);
            gauge!("farshore_volume_fenced", &labels).set(f64::from(u8::from(matches!(role, Role::Frozen | Role::Fenced))));
        }
        gauge!("farshore_node_has_vote", &labels).set(f64::from(u8::from(self.healing.trouble().is_none())));
        gauge!("farshore_node_leads", &labels).set(f64::from(u8::from(self.consensus.is_leader())));
        let mut sessions = 0u32;
        self.registry.each(|_, _| sessions += 1);
        gauge!("farshore_sessions", &labels).set(f64::from(sessions));
    }
}
