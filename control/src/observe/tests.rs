use super::*;
use farshore_types::Role;
use farshore_wire::admin::{ClusterStatus, Health, MemberView};
use farshore_wire::health::{BucketObservation, Level, OutageKind};
use farshore_wire::roles::{NodeRole, RegionRole};
use farshore_wire::view::{RegionLag, SessionView, VolumeView};

fn topology() -> Topology {
    Topology::parse(include_str!("../../../topology.toml"), "topology.toml").unwrap()
}

/// The same with a third region, which has only a bucket.
pub fn with_data_region() -> Topology {
    const REGION: &str = include_str!("../../../base/types/src/topology/data-region.toml");
    Topology::parse(&format!("{}{REGION}", include_str!("../../../topology.toml")), "topology.toml").unwrap()
}

fn line(region: &str, applied: Option<u64>, age: f64) -> RegionLag {
    RegionLag {
        region: region.into(),
        committed: Some(100),
        mirror_applied: applied,
        data_synced: Some(80),
        recoverable: Some(80),
        entries_behind: applied.map(|applied| 100 - applied),
        metadata_seconds_behind: Some(0.2),
        data_seconds_behind: Some(4.0),
        blocks_behind: Some(3),
        bytes_behind: Some(12),
        age_seconds: Some(age),
        buckets_seen: ["us-east", "eu-west"].map(well).into(),
        ..RegionLag::default()
    }
}

/// A bucket that answers.
fn well(bucket: &str) -> BucketObservation {
    BucketObservation { bucket: bucket.into(), from: "us-east".into(), clients: 2, answered: 9, ..BucketObservation::default() }
}

fn view(observer: &str, stale: bool, age: f64) -> LagView {
    LagView {
        volume: "demo".into(),
        observer: observer.into(),
        stale,
        epoch: 1,
        primary: "us-east".into(),
        regions: vec![line("us-east", None, age), line("eu-west", Some(90), age)],
        ..LagView::default()
    }
}

fn merge_lag(topology: &Topology, volume: &str, answers: &[LagAnswer], now_us: u64) -> LagView {
    lag::merge_with_outages(topology, volume, answers, &BTreeMap::new(), now_us)
}

fn answer(region: &str, stale: bool, line_age: f64, seconds: u64) -> LagAnswer {
    LagAnswer { region: region.into(), view: view(region, stale, line_age), age: Duration::from_secs(seconds) }
}

#[test]
fn the_primary_is_believed_and_a_newer_line_of_the_region_itself_wins() {
    let mut mirror = answer("eu-west", false, 0.1, 0);
    mirror.view.regions[1].mirror_applied = Some(97);
    let merged = merge_lag(&topology(), "demo", &[mirror, answer("us-east", false, 0.5, 0)], 0);
    assert_eq!((merged.observer.as_str(), merged.stale), ("us-east", false));
    assert_eq!((merged.regions[1].mirror_applied, merged.regions[1].entries_behind), (Some(97), Some(3)));
}

#[test]
fn law_28_without_the_primary_a_mirror_is_believed_and_marked_stale() {
    let merged = merge_lag(&topology(), "demo", &[answer("eu-west", false, 0.1, 0)], 0);
    assert_eq!((merged.observer.as_str(), merged.stale), ("eu-west", true));
    let merged = merge_lag(&topology(), "demo", &[answer("us-east", false, 0.1, 60), answer("eu-west", false, 0.1, 0)], 0);
    assert_eq!((merged.observer.as_str(), merged.stale), ("eu-west", true));
}

#[test]
fn law_28_without_any_answer_every_figure_is_null() {
    let merged = merge_lag(&topology(), "demo", &[], 0);
    assert!(merged.stale && merged.regions.len() == 2);
    for (line, verdict) in merged.regions.iter().zip(&merged.verdicts) {
        assert_eq!((line.committed, line.blocks_behind, line.data_seconds_behind, line.age_seconds), (None, None, None, None));
        assert_eq!((verdict.verdict.as_str(), verdict.level), ("UNKNOWN", Level::Unknown));
    }
}

#[test]
fn law_28_silence_ages_figures_and_never_shows_as_zero() {
    let merged = merge_lag(&topology(), "demo", &[answer("us-east", false, 0.5, 40)], 0);
    let mirror = &merged.regions[1];
    assert!(merged.stale && mirror.at_least);
    assert_eq!((mirror.age_seconds, mirror.data_seconds_behind), (Some(40.5), Some(44.0)));
    assert_eq!((merged.verdicts[1].verdict.as_str(), overall(&merged)), ("UNKNOWN", Level::Unknown));
}

#[test]
fn a_mirror_s_leader_is_not_shown_as_the_primary_s() {
    let mut mirror = answer("eu-west", false, 0.1, 0);
    mirror.view.leader = Some("euw-a".into());
    assert_eq!(merge_lag(&topology(), "demo", &[mirror.clone()], 0).leader, None);
    let mut primary = answer("us-east", false, 0.1, 0);
    primary.view.leader = Some("use-a".into());
    assert_eq!(merge_lag(&topology(), "demo", &[mirror, primary], 0).leader.as_deref(), Some("use-a"));
}

#[test]
fn silent_nodes_are_down_and_the_primary_tells_of_the_volume() {
    let topology = topology();
    let health = |name: &str, is_leader, mirror| {
        let address = topology.node(name).unwrap().node.address();
        let (initialized, role) = (true, if mirror { Role::Mirror } else { Role::Primary });
        (address, Health { name: name.into(), is_leader, role, initialized, pid: 7, applied: 5, ..Health::default() })
    };
    let status = |primary: &str, used_bytes, sessions: &[&str]| ClusterStatus {
        volume: Some(VolumeView { name: "demo".into(), epoch: 1, primary: primary.into(), used_bytes, ..VolumeView::default() }),
        sessions: sessions.iter().map(|id| SessionView { id: (*id).into(), ..SessionView::default() }).collect(),
        ..ClusterStatus::default()
    };
    let mut probes = [
        RegionProbe {
            region: "eu-west".into(),
            health: [health("euw-a", true, true), health("euw-b", false, true)].into(),
            status: Some(status("us-east", 1, &["a", "b"])),
            ..RegionProbe::default()
        },
        RegionProbe {
            region: "us-east".into(),
            health: [health("use-b", true, false)].into(),
            status: Some(status("us-east", 2, &["a"])),
            ..RegionProbe::default()
        },
    ];
    let connected = &mut probes[1].status.as_mut().unwrap().sessions[0];
    connected.trouble = Some("its disk fails".into());
    let lag = merge_lag(&topology, "demo", &[answer("us-east", false, 0.1, 0)], 0);
    let merged = merge_status(&topology, &probes, &lag, |name| (name == "bucket-eu-west").then_some(9), 0);
    let roles: Vec<&str> = merged.nodes.iter().map(|node| node.role.label()).collect();
    assert_eq!(roles, ["down", "leader", "down", "mirror-leader", "mirror-follower", "down"]);
    assert_eq!((merged.nodes[0].pid, merged.nodes[0].applied), (None, None));
    assert_eq!((merged.buckets[0].pid, merged.buckets[1].pid), (None, Some(9)));
    assert_eq!(merged.volumes[0].used_bytes, 2);
    let troubles: Vec<_> = merged.sessions.iter().map(|session| session.trouble.as_deref()).collect();
    assert_eq!(troubles, [Some("its disk fails"), None], "the cluster that the client is connected to knows it");
    assert_eq!(merged.buckets.iter().map(|bucket| bucket.health.state.word()).collect::<Vec<_>>(), ["ok", "ok"]);
    assert_eq!(merged.verdicts, lag.verdicts);
}

#[test]
fn a_region_that_has_only_a_bucket_has_a_line_by_the_word_of_a_cluster() {
    let topology = with_data_region();
    let mut primary = answer("us-east", false, 0.5, 0);
    let silent = merge_lag(&topology, "demo", &[primary.clone()], 0);
    let last = |view: &LagView| (view.regions[2].region.clone(), view.regions[2].role.to_string(), view.regions[2].recoverable);
    assert_eq!(last(&silent), ("gcp-us".into(), "data".into(), None));
    assert_eq!((silent.verdicts[2].verdict.as_str(), overall(&silent)), ("UNKNOWN", Level::Unknown));
    primary.view.regions.push(RegionLag { role: RegionRole::Data, ..line("gcp-us", None, 0.1) });
    let merged = merge_lag(&topology, "demo", &[primary], 0);
    assert_eq!(last(&merged), ("gcp-us".into(), "data".into(), Some(80)));
    let status = merge_status(&topology, &[], &merged, |name| (name == "bucket-gcp-us").then_some(9), 0);
    assert!(status.nodes.iter().all(|node| node.region != "gcp-us"));
    assert_eq!((status.buckets[2].region.as_str(), status.buckets[2].pid), ("gcp-us", Some(9)));
}

#[tokio::test]
async fn a_probe_does_not_wait_for_nodes_that_their_leader_does_not_hear() {
    // They take connections, and never answer.
    let hanging = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let silent = hanging.each_ref().map(|listener| listener.local_addr().unwrap());
    let member = |address: std::net::SocketAddr| {
        let (name, address) = (String::new(), address.to_string());
        MemberView { id: 0, name, address, voter: true, behind: None, answers: Some(false) }
    };
    let health = Health { is_leader: true, members: silent.map(member).into(), ..Health::default() };
    let nodes = [crate::fake_nodes::serve(health, Default::default()).await, silent[0], silent[1]];
    let declared = topology().region("us-east").unwrap().nodes.clone();
    let topology = topology().readdressed(|old| declared.iter().position(|node| node.listen == old).map_or(old, |at| nodes[at]));
    let caller = Caller::new(crate::fake_nodes::operator(), topology.unwrap(), "demo", Duration::from_secs(24 * 3600));
    let observer = Observer::of(caller);
    let probe = observer.probe(observer.topology().region("us-east").unwrap()).await;
    assert_eq!(probe.health.len(), 1);
    assert_eq!(Vec::from_iter(probe.errors.into_values()), ["no answer, and its leader does not hear it"; 2]);
}

#[tokio::test]
async fn a_world_that_is_down_is_shown_as_down() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut port = closed.port();
    let topology = with_data_region().readdressed(|mut address| {
        address.set_port(port);
        port = if port > 1100 { port - 1 } else { 65_000 };
        address
    });
    let observer =
        Observer::new(farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator), topology.unwrap(), "demo");
    assert!(observer.poll_lag().await.stale);
    let heard = observer.heard_seconds();
    assert!(heard.len() == 2 && heard.iter().all(|(_, age)| age.is_none()), "one for each cluster: {heard:?}");
    assert!(observer.status(|_| None).await.nodes.iter().all(|node| node.role == NodeRole::Down));
    let replication = observer.replication(5).await;
    let json = serde_json::to_value(&replication).unwrap();
    assert_eq!(json["regions"][0]["state"], "unknown");
    assert!(json["regions"][0]["figures"].is_null());
    assert_eq!(json["regions"][2]["region"], "gcp-us");
}

#[test]
fn nodes_that_come_and_go_are_shown_beside_the_declared_ones() {
    let member = |id, name: &str, voter| MemberView { id, name: name.into(), voter, ..MemberView::default() };
    let members = vec![member(1, "use-a", true), member(4, "use-d", false)];
    let health = |node, name: &str, address: &str| {
        let (name, members) = (name.to_owned(), members.clone());
        (address.to_owned(), Health { node, name, members, initialized: true, ..Health::default() })
    };
    let listed = ["use-a", "use-d"].map(|name| Member { name: name.into(), address: format!("{name}:1") });
    let health = [health(1, "use-a", "127.0.0.1:7411"), health(9, "use-b", "127.0.0.1:7412"), health(4, "use-d", "use-d:1")];
    let probe = |members: Option<&[Member]>| RegionProbe {
        region: "us-east".into(),
        health: health.clone().into(),
        errors: BTreeMap::new(),
        clock_offsets: BTreeMap::new(),
        status: None,
        members: members.map(<[Member]>::to_vec),
    };
    let roles = |probe: RegionProbe| -> Vec<(String, String)> {
        let merged = merge_status(&topology(), &[probe], &LagView::default(), |_| None, 0);
        let here = merged.nodes.into_iter().filter(|node| node.region == "us-east");
        here.map(|node| (node.name, node.role.label().to_owned())).collect()
    };
    let expected = |roles: &[(&str, &str)]| roles.iter().map(|(name, role)| ((*name).into(), (*role).into())).collect::<Vec<_>>();
    // `use-c` was replaced by `use-d`, and has ended.
    assert_eq!(roles(probe(Some(&listed))), expected(&[("use-a", "follower"), ("use-b", "no-member"), ("use-d", "learner")]));
    assert_eq!(roles(probe(None)), expected(&[("use-a", "follower"), ("use-b", "no-member"), ("use-c", "down")]));
}

#[test]
fn law_8_a_failover_outranks_an_old_primary_that_has_gone_further() {
    let (mut old, mut new) = (answer("us-east", false, 0.0, 0), answer("eu-west", false, 0.0, 0));
    let own =
        |region: &str, index| vec![RegionLag { role: Role::Primary.into(), committed: Some(index), ..line(region, None, 0.0) }];
    (old.view.epoch, old.view.regions) = (5, own("us-east", 900));
    new.view = LagView { epoch: 2, failovers: 1, primary: "eu-west".into(), regions: own("eu-west", 100), ..new.view };
    let merged = merge_lag(&topology(), "demo", &[new, old], 0);
    assert_eq!((merged.primary.as_str(), merged.regions[1].committed), ("eu-west", Some(100)));
    assert_eq!((merged.verdicts[0].verdict.as_str(), merged.regions[0].recoverable), ("SPLIT", None));
}

#[test]
fn law_8_a_mirror_that_has_not_heard_of_a_failover_has_no_index_in_the_new_history() {
    let (mut primary, mut mirror) = (answer("us-east", false, 9.0, 0), answer("eu-west", false, 0.0, 0));
    (primary.view.epoch, primary.view.failovers, mirror.view.regions[1].role) = (2, 1, Role::Mirror.into());
    let line = &merge_lag(&topology(), "demo", &[primary, mirror], 0).regions[1];
    assert_eq!((line.mirror_applied, line.recoverable, line.age_seconds), (None, None, Some(0.0)));
}

#[test]
fn law_8_two_primaries_that_answer_in_turn_are_a_split_and_one_that_has_not_answered_since_is_not() {
    let observer = Observer::new(Identity::sample(farshore_wire::tls::Holder::Operator), topology(), "demo");
    let record_lag = |region: &str, epoch| {
        let regions = vec![RegionLag { role: Role::Primary.into(), ..line(region, None, 0.0) }];
        let view = LagView { epoch, failovers: epoch as u32, primary: region.into(), regions, ..view(region, false, 0.0) };
        observer.record_lag(observer.topology().region(region).unwrap(), Ok(view), Instant::now());
        observer.lag().verdicts[0].verdict.clone()
    };
    record_lag("us-east", 1);
    assert_eq!([record_lag("eu-west", 2), record_lag("us-east", 1), record_lag("eu-west", 2)], ["UNKNOWN", "SPLIT", "SPLIT"]);
}

#[test]
fn status_shows_a_fenced_cluster_and_what_its_leader_says() {
    let (role, notices) = (Role::Fenced, vec!["us-east is fenced".to_owned()]);
    let leader = Health { name: "use-a".into(), initialized: true, is_leader: true, role, notices, ..Health::default() };
    let health = [("127.0.0.1:7411".to_owned(), leader)].into();
    let probe = RegionProbe { region: "us-east".into(), health, ..RegionProbe::default() };
    let merged = merge_status(&topology(), &[probe], &LagView::default(), |_| None, 0);
    assert_eq!(merged.nodes[0].role, NodeRole::Fenced);
    assert_eq!(merged.notices, ["us-east is fenced"]);
}

#[test]
fn a_certificate_is_named_in_its_last_month() {
    const DAY: u64 = 86_400;
    let node = |name: &str, certificate_expires| farshore_wire::view::NodeView {
        name: name.into(),
        certificate_expires,
        ..Default::default()
    };
    let nodes = [node("late", Some(130 * DAY)), node("soon", Some(130 * DAY - 1)), node("over", Some(DAY)), node("down", None)];
    let notices = super::status::ending_certificates(&nodes, 100 * DAY);
    let said: Vec<_> = notices.iter().map(|notice| notice.split_once(';').unwrap().0).collect();
    assert_eq!(said, ["the certificate of soon expires in 29 days", "the certificate of over expired at 1970-01-02T00:00:00Z"]);
}

#[test]
fn law_28_a_primary_that_fails_its_observer_is_not_well_by_the_word_of_a_mirror() {
    let (topology, region) = (topology(), "us-east".to_owned());
    let judged = |kind, answers: &[LagAnswer]| {
        let outages = [(region.clone(), Outage { kind, cause: "the cause".into() })].into();
        let view = lag::merge_with_outages(&topology, "demo", answers, &outages, 0);
        (view.verdicts[0].verdict.clone(), why_not_serving(&view))
    };
    let mirror = answer("eu-west", false, 0.1, 0);
    for (kind, word, may_be_lost) in [
        (OutageKind::Unreachable, "UNKNOWN", true),
        (OutageKind::Refused, "UNKNOWN", false),
        (OutageKind::Untrusted, "UNTRUSTED", false),
        (OutageKind::NoLeader, "DOWN", false),
    ] {
        let (verdict, why) = judged(kind, std::slice::from_ref(&mirror));
        let why = why.unwrap();
        assert_eq!(
            (verdict.as_str(), why.contains("the cause"), why.contains("region-lost")),
            (word, true, may_be_lost),
            "{why}"
        );
    }
    let election = judged(OutageKind::NoLeader, &[mirror, answer("us-east", false, 0.0, 2)]);
    assert_eq!(election, ("ok".to_owned(), None), "its own last answer is fresh");
}
