//! How large a volume is, how much it is used, and with which tokens.

use super::Text;
use farshore_wire::view::StatusView;
use std::collections::BTreeMap;

pub(super) fn render(text: &mut Text, volume: &str, status: &StatusView) {
    if let Some(view) = status.volumes.first() {
        let sample = |figure: u64| [(vec![("volume", volume)], figure as f64)];
        text.family("farshore_volume_used_bytes", "Data that one bucket stores, before compression.", &sample(view.used_bytes));
        text.family("farshore_volume_used_inodes", "Files, directories and links of the volume.", &sample(view.used_inodes));
    }
    let (mut requests, mut written) = (vec![], vec![]);
    for (region, traffic) in &status.traffic {
        for (kind, rate) in [("change", traffic.changes), ("query", traffic.queries)] {
            requests.push((vec![("volume", volume), ("region", region), ("kind", kind)], rate));
        }
        written.push((vec![("volume", volume), ("region", region)], traffic.written_bytes));
    }
    text.family("farshore_volume_requests_per_second", "Requests of clients to the region's cluster.", &requests);
    text.family("farshore_volume_written_bytes_per_second", "Data that clients commit to the region's cluster.", &written);
    let fetched =
        status.buckets.iter().filter(|bucket| status.traffic.contains_key(&bucket.region) || !bucket.operations.is_empty());
    let fetched = fetched.map(|bucket| {
        let gets = bucket.operations.iter().filter(|stats| stats.operation == "get");
        (vec![("volume", volume), ("region", &bucket.region)], gets.fold(0.0, |sum, stats| sum + stats.bytes))
    });
    let help = "Data that clients and workers read from the region's bucket.";
    text.family("farshore_volume_read_bytes_per_second", help, &Vec::from_iter(fetched));
    // A list that is cut short would give counts that are too low.
    let mut sessions = BTreeMap::<&str, f64>::new();
    for session in status.sessions.iter().filter(|_| status.more_sessions == 0) {
        *sessions.entry(session.token.as_deref().unwrap_or("none")).or_default() += 1.0;
    }
    let sessions = sessions.into_iter().map(|(token, count)| (vec![("volume", volume), ("token", token)], count));
    text.family("farshore_token_sessions", "Connected sessions, by the id of their token.", &Vec::from_iter(sessions));
}
