//! Prometheus text. A figure that is not known is an absent series, never 0 (law 28).

mod cache_groups;
mod journals;
mod ledgers;
mod quotas;
mod usage;

use crate::observe::Observer;
use crate::poller::Snapshot;
use farshore_control::internal::observe::has_only_time;
use farshore_types::Role;
use farshore_types::topology::Topology;
use farshore_wire::parts::Part;
use farshore_wire::view::{LagView, RegionLag, StatusView};
use farshore_wire::wall_us;
use std::fmt::Write;

/// Figures older than this are left out. Their age is still reported (`farshore_observation_age_seconds`).
const FIGURE_SECONDS_MAX: f64 = 60.0;

/// A metric that comes from a region's line of the lag view: its name, its help text and its figure.
type Figure = fn(&RegionLag) -> Option<f64>;
const LINE_FAMILIES: [(&str, &str, Figure); 9] = [
    ("farshore_volume_fenced", "1 while the region's cluster takes no writes, because another one may.", |line| {
        Some(f64::from(u8::from(line.role == Role::Fenced || line.role == Role::Frozen)))
    }),
    ("farshore_log_committed_index", "LogIndex committed at the primary.", |line| index(line.committed)),
    ("farshore_mirror_applied_index", "LogIndex applied by the mirror.", |line| index(line.mirror_applied)),
    ("farshore_data_synced_index", "LogIndex up to which the region's bucket has all blocks.", |line| index(line.data_synced)),
    ("farshore_recoverable_index", "LogIndex that the region can be recovered to; data alone if it has only a bucket.", |line| {
        index(line.recoverable)
    }),
    ("farshore_replication_entries_behind", "Entries not applied by the mirror.", |line| index(line.entries_behind)),
    ("farshore_stream_connected", "1 while the mirror hears the primary's changelog.", |line| {
        (line.role == Role::Mirror).then_some(f64::from(u8::from(!line.at_least)))
    }),
    ("farshore_replication_written_off_blocks", "Blocks of files that are declared lost for the region.", |line| {
        index(line.written_off_blocks)
    }),
    ("farshore_replication_damaged_blocks", "Blocks that the region's bucket had and has lost.", |line| {
        index(line.damaged_blocks)
    }),
];

type Labels = Vec<(&'static str, String)>;

fn index(figure: Option<u64>) -> Option<f64> {
    figure.map(|figure| figure as f64)
}

/// Renders everything that `/metrics` shows.
pub fn render(observer: &Observer, snapshot: &Snapshot) -> String {
    let mut text = Text::default();
    text.family("farshore_build_info", "Version of this process.", &[(vec![("version", env!("CARGO_PKG_VERSION"))], 1.0)]);
    let view = observer.lag();
    lag(&mut text, &view);
    health(&mut text, &view);
    journals::render(&mut text, &view);
    quotas::render(&mut text, &view);
    targets(&mut text, observer.topology(), &view.primary);
    heartbeats(&mut text, observer, snapshot);
    let of_volume = |more: (&'static str, &str)| vec![("volume", view.volume.clone()), (more.0, more.1.to_owned())];
    let events: Vec<_> = snapshot.event_counts.iter().map(|(kind, count)| (of_volume(("kind", kind)), *count as f64)).collect();
    text.family("farshore_events_total", "Events that this console has recorded since its start.", &events);
    let problems =
        snapshot.problems.iter().map(|(what, problem)| (of_volume(("what", what)), f64::from(u8::from(problem.is_some()))));
    text.family(
        "farshore_console_failing",
        "1 while the console cannot record or send what it sees.",
        &problems.collect::<Vec<_>>(),
    );
    // The snapshot of a stopped poller is stale, so its figures are left out.
    if snapshot.age_seconds() <= FIGURE_SECONDS_MAX {
        nodes(&mut text, observer.topology(), &view.volume, &snapshot.status);
        cache_groups::render(&mut text, &view.volume, &snapshot.status.cache_groups);
        usage::render(&mut text, &view.volume, &snapshot.status);
        ledgers::render(&mut text, &view, &snapshot.replication);
    }
    text.0
}

/// The lines whose figures are not too old.
fn shown(view: &LagView) -> impl Iterator<Item = &RegionLag> {
    view.regions.iter().filter(|line| line.age_seconds.is_some_and(|age| age <= FIGURE_SECONDS_MAX))
}

fn labels_of(view: &LagView, region: &str, more: &[(&'static str, &str)]) -> Labels {
    let common = [("volume", view.volume.as_str()), ("region", region), ("observer", view.observer.as_str())];
    common.iter().chain(more).map(|(key, value)| (*key, (*value).to_owned())).collect()
}

fn lag(text: &mut Text, view: &LagView) {
    let shown = || shown(view);
    let labels = |line: &RegionLag| labels_of(view, &line.region, &[]);
    for (name, help, figure) in LINE_FAMILIES {
        let samples: Vec<_> = shown().filter_map(|line| Some((labels(line), figure(line)?))).collect();
        text.family(name, help, &samples);
    }
    let mut seconds = Vec::new();
    for line in shown() {
        // The data is never less behind than the metadata. A region has no recoverable lag until its history is copied.
        let (metadata, data) = (line.metadata_seconds_behind, line.data_seconds_behind);
        for (kind, figure) in [
            ("metadata", metadata),
            ("data", data),
            ("recoverable", data.filter(|_| line.recoverable.is_some() || has_only_time(line))),
        ] {
            if let Some(figure) = figure {
                let mut labels = labels(line);
                labels.push(("kind", kind.to_owned()));
                seconds.push((labels, figure));
            }
        }
    }
    text.family("farshore_replication_lag_seconds", "Age of the oldest entry not applied, or not recoverable.", &seconds);
    let ages: Vec<_> = view.regions.iter().filter_map(|line| Some((labels(line), line.age_seconds?))).collect();
    text.family("farshore_observation_age_seconds", "Seconds since the region's figures were observed.", &ages);
    if view.observer != "none" {
        let labels = vec![("volume", view.volume.clone()), ("observer", view.observer.clone())];
        text.family("farshore_volume_epoch", "Number of the volume's epoch.", &[(labels.clone(), view.epoch as f64)]);
        text.family("farshore_volume_stale", "1 while the primary is not heard.", &[(labels, f64::from(u8::from(view.stale)))]);
    }
}

/// Whether each region is well, and if not, why.
fn health(text: &mut Text, view: &LagView) {
    let with = |region: &str, more: &[(&'static str, &str)]| labels_of(view, region, more);
    let (mut verdicts, mut concerns) = (Vec::new(), Vec::new());
    for verdict in &view.verdicts {
        verdicts.push((with(&verdict.region, &[("verdict", &verdict.verdict.to_ascii_lowercase())]), 1.0));
        for it in &verdict.concerns {
            concerns.push((with(&verdict.region, &[("concern", &it.concern), ("level", it.level.word())]), 1.0));
        }
    }
    text.family("farshore_volume_verdict_info", "How each region stands.", &verdicts);
    text.family("farshore_volume_concern_info", "Why a region is not well; an operator need not act on the level ok.", &concerns);
    let (mut states, mut answers, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    let now = wall_us() as f64 / 1e6;
    for line in &view.regions {
        states.push((with(&line.region, &[("state", line.bucket.state.word())]), 1.0));
        answers.extend(line.bucket.answered_seconds_ago.map(|ago| (with(&line.region, &[]), now - ago)));
        for seen in &line.bucket.seen {
            let labels = |reason: &String| with(&line.region, &[("from", &seen.from), ("reason", reason)]);
            failed.extend(seen.failed.iter().map(|(reason, count)| (labels(reason), *count as f64)));
        }
    }
    text.family("farshore_bucket_state_info", "How the region's bucket answers its clients.", &states);
    text.family("farshore_bucket_answered_timestamp_seconds", "When the region's bucket last answered a client.", &answers);
    text.family("farshore_bucket_failed_requests", "Requests that failed since the clients' reports before the last.", &failed);
    problems(text, view);
}

fn problems(text: &mut Text, view: &LagView) {
    let (mut failing, mut writes, mut reads, mut pauses, mut ends) = (vec![], vec![], vec![], vec![], vec![]);
    for line in shown(view) {
        let labels = |more: &[(&'static str, &str)]| labels_of(view, &line.region, more);
        let by_reason = line.failing.iter().filter(|(_, count)| **count > 0);
        failing.extend(by_reason.map(|(reason, count)| (labels(&[("reason", reason)]), *count as f64)));
        if line.failing_blocks == Some(0) {
            failing.push((labels(&[]), 0.0));
        }
        if line.clients.sessions > 0 {
            writes.push((labels(&[("state", "waiting")]), line.clients.waiting_writes as f64));
            writes.push((labels(&[("state", "failed")]), line.clients.failed_writes as f64));
            reads.push((labels(&[]), line.clients.absent_reads as f64));
        }
        if let Some(pause) = &line.pause {
            pauses.push((labels(&[("by", &pause.by), ("reason", &pause.reason)]), 1.0));
            ends.push((labels(&[]), pause.until_us as f64 / 1e6));
        }
    }
    text.family("farshore_replication_failing_blocks", "Owed or damaged blocks whose copies fail, by reason.", &failing);
    text.family("farshore_client_troubled_uploads", "Uploads of written data that wait for a bucket or failed lately.", &writes);
    text.family("farshore_client_absent_reads", "Reads that failed lately because no bucket has a block.", &reads);
    text.family("farshore_replication_pause_info", "Who has paused copying to the region, and why.", &pauses);
    text.family("farshore_replication_pause_expires_timestamp_seconds", "When the pause expires.", &ends);
}

/// When each part last got something done, or had nothing to do.
fn heartbeats(text: &mut Text, observer: &Observer, snapshot: &Snapshot) {
    let (now, polled) = (wall_us() as f64 / 1e6, snapshot.polled_us as f64 / 1e6);
    let labels = |part: &str, region: &str, node: &str| -> Labels {
        let all = [("volume", observer.volume()), ("component", part), ("region", region), ("node", node)];
        all.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key, value.to_owned())).collect()
    };
    let mut samples = vec![(labels(Part::Console.label(), "", ""), snapshot.polled_us.max(snapshot.started_us) as f64 / 1e6)];
    samples
        .extend(observer.heard_seconds().iter().filter_map(|(region, age)| Some((labels("leader", region, ""), now - (*age)?))));
    for node in &snapshot.status.nodes {
        samples.extend(node.parts.iter().map(|(part, age)| (labels(part, &node.region, &node.name), polled - age)));
    }
    for view in snapshot.replication.iter().filter_map(|region| region.known()) {
        let parts = view.ledger.iter().flat_map(|ledger| &ledger.parts);
        samples.extend(parts.map(|(part, age)| (labels(part, &view.region, ""), polled - age)));
    }
    text.family("farshore_component_heartbeat_timestamp_seconds", "When each component was alive last.", &samples);
}

fn targets(text: &mut Text, topology: &Topology, primary: &str) {
    let mut samples = Vec::new();
    for volume in topology.volumes() {
        for region in topology.regions() {
            let wanted = volume.objectives_under(primary, &region.name);
            for (kind, target) in [("metadata", wanted.metadata), ("data", wanted.data)] {
                if let Some(target) = target {
                    let labels =
                        vec![("volume", volume.name.clone()), ("region", region.name.clone()), ("kind", kind.to_owned())];
                    samples.push((labels, target.as_secs_f64()));
                }
            }
        }
    }
    text.family("farshore_replication_rpo_target_seconds", "The declared recovery point objective.", &samples);
}

fn nodes(text: &mut Text, topology: &Topology, volume: &str, status: &StatusView) {
    let (mut roles, mut offsets) = (vec![], vec![]);
    for node in &status.nodes {
        let mut labels = vec![("volume", volume), ("node", &node.name), ("region", &node.region), ("role", node.role.label())];
        labels.extend(topology.set_of_node(&node.name).map(|set| ("set", set)));
        roles.push((labels, 1.0));
        offsets.extend(node.clock_offset_seconds.map(|offset| (vec![("peer", &node.name)], offset)));
    }
    text.family("farshore_node_role_info", "The role of each node.", &roles);
    text.family("farshore_clock_offset_seconds", "How far a node's clock is at least ahead of the console's.", &offsets);
    let sessions = status.session_counts.iter().map(|it| {
        (vec![("volume", volume), ("region", &it.region), ("mode", &it.kind), ("version", &it.version)], it.count as f64)
    });
    text.family("farshore_sessions", "Sessions that are connected to the region's cluster.", &sessions.collect::<Vec<_>>());
}

#[derive(Default)]
struct Text(String);

impl Text {
    /// Writes one family, or nothing if it has no samples. A name that ends in `_total` is a counter's.
    fn family<V: AsRef<str>>(&mut self, name: &str, help: &str, samples: &[(Vec<(&str, V)>, f64)]) {
        if samples.is_empty() {
            return;
        }
        let (out, kind) = (&mut self.0, if name.ends_with("_total") { "counter" } else { "gauge" });
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, figure) in samples {
            let labels: Vec<String> = labels.iter().map(|(key, value)| format!("{key}=\"{}\"", escape(value.as_ref()))).collect();
            let _ = writeln!(out, "{name}{{{}}} {figure}", labels.join(","));
        }
    }
}

fn escape(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::health::{BucketHealth, BucketObservation, BucketState, PauseView};

    #[test]
    fn law_28_unknown_figures_are_absent_series() {
        let known = RegionLag {
            region: "us-east".into(),
            role: Role::Fenced.into(),
            committed: Some(7),
            written_off_blocks: Some(0),
            age_seconds: Some(0.5),
            ..RegionLag::default()
        };
        let old = RegionLag { region: "eu-west".into(), committed: Some(7), age_seconds: Some(90.0), ..RegionLag::default() };
        let view =
            LagView { volume: "de\"mo".into(), observer: "us-east".into(), regions: vec![known, old], ..LagView::default() };
        let mut text = Text::default();
        lag(&mut text, &view);
        let has = |line: &str| text.0.lines().any(|l| l == line);
        assert!(has(r#"farshore_log_committed_index{volume="de\"mo",region="us-east",observer="us-east"} 7"#), "{}", text.0);
        assert!(has(r#"farshore_replication_written_off_blocks{volume="de\"mo",region="us-east",observer="us-east"} 0"#));
        assert!(has(r#"farshore_volume_fenced{volume="de\"mo",region="us-east",observer="us-east"} 1"#));
        assert!(has(r#"farshore_observation_age_seconds{volume="de\"mo",region="eu-west",observer="us-east"} 90"#));
        assert!(!text.0.contains("farshore_recoverable_index") && !text.0.contains("lag_seconds"), "{}", text.0);
        assert!(!text.0.lines().any(|l| l.starts_with("farshore_log_committed_index") && l.contains("eu-west")));
    }

    #[test]
    fn targets_come_from_the_topology() {
        let topology = Topology::parse(include_str!("../../../../topology.toml"), "topology.toml").unwrap();
        let mut text = Text::default();
        targets(&mut text, &topology, "us-east");
        assert!(text.0.contains(r#"{volume="demo",region="eu-west",kind="data"} 10"#), "{}", text.0);
    }

    #[test]
    fn every_family_has_one_type_line_and_every_line_parses() {
        let topology = Topology::parse(include_str!("../../../../topology.toml"), "topology.toml").unwrap();
        let observer =
            Observer::new(farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator), topology, "demo");
        let text = render(&observer, &Snapshot::default());
        let types: Vec<&str> = text.lines().filter(|line| line.starts_with("# TYPE")).collect();
        let unique: std::collections::BTreeSet<&&str> = types.iter().collect();
        assert_eq!(types.len(), unique.len());
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (series, figure) = line.rsplit_once(' ').unwrap();
            assert!(series.starts_with("farshore_") && series.ends_with('}'), "{line}");
            assert!(figure.parse::<f64>().is_ok(), "{line}");
        }
    }

    #[test]
    fn what_is_wrong_has_a_series_with_its_reason() {
        let pause = PauseView { by: "root".into(), reason: "link".into(), since_us: 1_000_000, until_us: 9_000_000 };
        let seen = BucketObservation {
            from: "eu-west".into(),
            failed: [("denied".to_owned(), 4)].into(),
            ..BucketObservation::default()
        };
        let bucket = BucketHealth { state: BucketState::Down, answered_seconds_ago: None, seen: vec![seen] };
        let line = RegionLag {
            region: "us-east".into(),
            age_seconds: Some(0.1),
            failing_blocks: Some(2),
            failing: [("no_source".to_owned(), 2), ("denied".to_owned(), 0)].into(),
            pause: Some(pause),
            bucket,
            ..RegionLag::default()
        };
        let mut view = LagView { volume: "demo".into(), observer: "us-east".into(), regions: vec![line], ..LagView::default() };
        view.verdicts =
            crate::observe::region_verdicts(&Topology::parse(include_str!("../../../../topology.toml"), "t").unwrap(), &view);
        let mut text = Text::default();
        health(&mut text, &view);
        for expected in [
            r#"farshore_volume_verdict_info{V,verdict="failing"} 1"#,
            r#"farshore_volume_concern_info{V,concern="bucket_down",level="late"} 1"#,
            r#"farshore_volume_concern_info{V,concern="paused",level="ok"} 1"#,
            r#"farshore_bucket_state_info{V,state="down"} 1"#,
            r#"farshore_bucket_failed_requests{V,from="eu-west",reason="denied"} 4"#,
            r#"farshore_replication_failing_blocks{V,reason="no_source"} 2"#,
            r#"farshore_replication_pause_info{V,by="root",reason="link"} 1"#,
            r#"farshore_replication_pause_expires_timestamp_seconds{V} 9"#,
        ] {
            let expected = expected.replace('V', r#"volume="demo",region="us-east",observer="us-east""#);
            assert!(text.0.lines().any(|line| line == expected), "no {expected} in\n{}", text.0);
        }
        assert!(!text.0.contains("answered_timestamp"), "it never answered: no series, not 0");
    }
}
