//! The measurements of a caller that names no volume. Their label `volume` is empty, which Prometheus takes for no label.

use std::time::Duration;

/// As [`super::flushed_in`].
pub fn flushed(after: Duration) {
    super::flushed_in("", after);
}

/// As [`super::committed_in`].
pub fn committed(after: Duration) {
    super::committed_in("", after);
}

/// As [`super::backed_up_in`].
pub fn backed_up(region: &str, until_us: u64) {
    super::backed_up_in("", region, until_us);
}

/// As [`super::began_to_lead_in`].
pub fn began_to_lead() {
    super::began_to_lead_in("");
}

/// As [`super::changelog_sent_in`].
pub fn changelog_sent(node: &str, to: &str, bytes: u64) {
    super::changelog_sent_in("", node, to, bytes);
}
