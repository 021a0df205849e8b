//! Decides which volumes a node's page of metrics shows. Every series about a volume is recorded with `volume` as its first label.

use farshore_types::Locked;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The volumes that this process has run, each with whether it still has them.
static VOLUMES: Mutex<BTreeMap<String, bool>> = Mutex::new(BTreeMap::new());

/// Says whether the series of a volume are shown from now on.
pub fn show_volume(volume: &str, is_shown: bool) {
    VOLUMES.locked().insert(volume.to_owned(), is_shown);
}

/// Makes the page to serve from a recorder's page in Prometheus' text format.
///
/// It leaves out the series of removed volumes, which a recorder cannot withdraw, and whose old values would raise alerts. While there is
/// only one volume it also leaves out the label, because queries for earlier releases match series by their exact labels.
pub fn page_of_volumes(recorded: String) -> String {
    let volumes = VOLUMES.locked().clone();
    page_of(&volumes, &recorded)
}

fn page_of(volumes: &BTreeMap<String, bool>, recorded: &str) -> String {
    let labels = |wanted: bool| -> Vec<String> {
        volumes.iter().filter(|(_, is_shown)| **is_shown == wanted).map(|(name, _)| format!("{{volume=\"{name}\"")).collect()
    };
    let removed = labels(false);
    let page: String = recorded.split_inclusive('\n').filter(|line| !removed.iter().any(|label| line.contains(label))).collect();
    match labels(true).as_slice() {
        [only] => page.replace(&format!("{only},"), "{").replace(&format!("{only}}}"), ""),
        _ => page,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::{began_to_lead_in, changelog_sent_in};

    #[test]
    fn series_name_their_volume_only_beside_another_and_those_of_a_removed_one_are_hidden() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            ["a", "a-b", "a-b"].into_iter().for_each(began_to_lead_in);
            changelog_sent_in("a-b", "n", "r", 7);
        });
        let series = |has_a: bool| {
            let page = page_of(&[("a".to_owned(), has_a), ("a-b".to_owned(), true)].into(), &recorder.handle().render());
            let mut lines: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("farshore_")).map(str::to_owned).collect();
            lines.sort();
            lines
        };
        let both = [
            r#"changelog_sent_bytes_total{volume="a-b",node="n",to="r"} 7"#,
            r#"raft_leader_changes_total{volume="a"} 1"#,
            r#"raft_leader_changes_total{volume="a-b"} 2"#,
        ];
        assert_eq!(series(true), both);
        assert_eq!(series(false), [r#"changelog_sent_bytes_total{node="n",to="r"} 7"#, "raft_leader_changes_total 2"]);
    }
}
