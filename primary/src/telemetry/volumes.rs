//! Decides which volumes a node's page of metrics shows. Every series about a volume is recorded with `volume` as its first label.
//! That label has the name of the group, which the page splits into `volume` and, for a further zone, `zone`.

use farshore_types::Locked;
use farshore_types::zone::ZoneId;
use std::collections::{BTreeMap, BTreeSet};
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

fn page_of(groups: &BTreeMap<String, bool>, recorded: &str) -> String {
    let shown = groups.iter().filter(|(_, is_shown)| **is_shown);
    let volumes = BTreeSet::from_iter(shown.map(|(group, _)| ZoneId::of_group(group).0));
    let relabel = |line: &str| {
        let parts = line.split_once("{volume=\"").and_then(|(name, rest)| Some((name, rest.split_once('"')?)));
        let Some((name, (group, rest))) = parts else { return line.to_owned() };
        let (volume, zone) = ZoneId::of_group(group);
        let rest = if zone.is_first() { rest.to_owned() } else { format!(",zone=\"{zone}\"{rest}") };
        match (groups.get(group), rest.strip_prefix(',')) {
            (Some(false), _) => String::new(),
            (Some(true), Some(labels)) if volumes.len() == 1 => format!("{name}{{{labels}"),
            (Some(true), None) if volumes.len() == 1 => format!("{name}{}", rest.trim_start_matches('}')),
            _ => format!("{name}{{volume=\"{volume}\"{rest}"),
        }
    };
    recorded.split_inclusive('\n').map(relabel).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::{began_to_lead_in, changelog_sent_in};

    #[test]
    fn a_further_zone_has_the_labels_of_its_volume_and_its_number() {
        let recorded = "x{volume=\"a\"} 1\nx{volume=\"a@2\"} 2\n";
        let page = |has_b| page_of(&[("a".into(), true), ("a@2".into(), true), ("b".into(), has_b)].into(), recorded);
        assert_eq!(page(false), "x 1\nx{zone=\"2\"} 2\n");
        assert_eq!(page(true), "x{volume=\"a\"} 1\nx{volume=\"a\",zone=\"2\"} 2\n");
    }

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
