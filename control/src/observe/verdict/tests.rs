use super::super::tests::with_data_region;
use super::*;
use farshore_wire::health::{BucketHealth, PauseView};
use farshore_wire::roles::RegionRole;

/// A region that is well: idle, with everything copied.
fn well(region: &str) -> RegionLag {
    RegionLag {
        region: region.into(),
        committed: Some(100),
        recoverable: Some(100),
        metadata_seconds_behind: Some(0.0),
        data_seconds_behind: Some(0.0),
        failing_blocks: Some(0),
        damaged_blocks: Some(0),
        age_seconds: Some(0.1),
        bucket: BucketHealth { state: BucketState::Well, ..BucketHealth::default() },
        ..RegionLag::default()
    }
}

fn bucket(state: BucketState) -> BucketHealth {
    let failed = [("unreachable".to_owned(), 5)].into();
    let seen = BucketObservation { from: "us-east".into(), clients: 2, down: 2, failed, ..BucketObservation::default() };
    BucketHealth { state, answered_seconds_ago: Some(40.0), seen: vec![seen] }
}

fn paused(line: &mut RegionLag) {
    line.pause = Some(PauseView { by: "root".into(), reason: "link".into(), since_us: 0, until_us: 3_600_000_000 });
}

/// The verdict on `us-east` (the primary) and `eu-west`, and the level of the whole, after a change of both lines.
fn judged(change: impl Fn(&mut RegionLag, &mut RegionLag)) -> (Vec<RegionVerdict>, Level) {
    let topology = Topology::parse(include_str!("../../../../topology.toml"), "topology.toml").unwrap();
    let (mut primary, mut mirror) = (well("us-east"), well("eu-west"));
    change(&mut primary, &mut mirror);
    let regions = vec![primary, mirror];
    let mut view = LagView { volume: "demo".into(), primary: "us-east".into(), regions, ..LagView::default() };
    view.verdicts = region_verdicts(&topology, &view);
    let level = overall(&view);
    (view.verdicts, level)
}

#[test]
fn each_state_of_the_regions_has_its_verdict() {
    type Change = fn(&mut RegionLag, &mut RegionLag);
    let table: [(&str, Change, [&str; 2], Level); 20] = [
        ("idle and healthy", |_, _| (), ["ok", "ok"], Level::Well),
        ("the primary's bucket is down", |us, _| us.bucket = bucket(BucketState::Down), ["FAILING", "ok"], Level::Late),
        (
            "a mirror's bucket fails some requests",
            |_, eu| eu.bucket = bucket(BucketState::Failing),
            ["ok", "FAILING"],
            Level::Late,
        ),
        ("nobody to ask about a bucket", |_, eu| eu.bucket = BucketHealth::default(), ["ok", "UNKNOWN"], Level::Unknown),
        (
            "both buckets emptied",
            |us, eu| [us, eu].into_iter().for_each(|it| it.damaged_blocks = Some(27)),
            ["DAMAGED"; 2],
            Level::Late,
        ),
        ("a read found no copy", |us, _| us.clients.absent_reads = 1, ["FAILING", "ok"], Level::Late),
        ("a write failed", |us, _| us.clients.failed_writes = 1, ["FAILING", "ok"], Level::Late),
        ("a write waits", |us, _| us.clients.waiting_writes = 1, ["FAILING", "ok"], Level::Late),
        ("paused with an end", |_, eu| paused(eu), ["ok", "PAUSED"], Level::Well),
        (
            "late because it is paused",
            |_, eu| {
                paused(eu);
                eu.data_seconds_behind = Some(900.0)
            },
            ["ok", "PAUSED"],
            Level::Well,
        ),
        (
            "metadata late during a pause",
            |_, eu| {
                paused(eu);
                eu.metadata_seconds_behind = Some(9.0)
            },
            ["ok", "LATE"],
            Level::Late,
        ),
        ("metadata late", |_, eu| eu.metadata_seconds_behind = Some(1.5), ["ok", "LATE"], Level::Late),
        ("data late", |_, eu| eu.data_seconds_behind = Some(10.5), ["ok", "LATE"], Level::Late),
        ("history is copied", |_, eu| eu.recoverable = None, ["ok", "INIT"], Level::Late),
        ("diverged", |_, eu| eu.diverged = true, ["ok", "DIVERGED"], Level::Late),
        ("no figure is not 0", |_, eu| eu.metadata_seconds_behind = None, ["ok", "UNKNOWN"], Level::Unknown),
        ("a mirror that is not heard", |_, eu| eu.age_seconds = Some(40.0), ["ok", "UNKNOWN"], Level::Unknown),
        (
            "damage is known, a mirror is not heard",
            |us, eu| {
                us.damaged_blocks = Some(1);
                eu.age_seconds = None
            },
            ["DAMAGED", "UNKNOWN"],
            Level::Unknown,
        ),
        (
            "a copy failed once",
            |_, eu| {
                eu.failing_blocks = Some(1);
                eu.data_seconds_behind = Some(1.0)
            },
            ["ok", "ok"],
            Level::Well,
        ),
        (
            "a copy fails for long",
            |us, _| {
                us.failing_blocks = Some(1);
                us.data_seconds_behind = Some(60.0)
            },
            ["FAILING", "ok"],
            Level::Late,
        ),
    ];
    for (what, change, words, level) in table {
        let (verdicts, all) = judged(change);
        let found: Vec<&str> = verdicts.iter().map(|verdict| verdict.verdict.as_str()).collect();
        assert_eq!((found.as_slice(), all), (&words[..], level), "{what}: {verdicts:?}");
    }
}

/// The verdict on `gcp-us`, which has only a bucket, after a change of its line.
fn judged_data(change: impl Fn(&mut RegionLag)) -> RegionVerdict {
    let topology = with_data_region();
    let mut line = RegionLag { role: RegionRole::Data, metadata_seconds_behind: None, ..well("gcp-us") };
    change(&mut line);
    let view = LagView { volume: "demo".into(), primary: "us-east".into(), regions: vec![line], ..LagView::default() };
    region_verdicts(&topology, &view).remove(0)
}

#[test]
fn a_region_that_has_only_a_bucket_is_judged_by_its_data() {
    type Change = fn(&mut RegionLag);
    let table: [(&str, Change, &str); 8] = [
        ("idle and healthy, and nobody expects metadata there", |_| (), "ok"),
        ("late, but within its objective", |it| it.data_seconds_behind = Some(3599.0), "ok"),
        ("late", |it| it.data_seconds_behind = Some(3601.0), "LATE"),
        ("history is copied", |it| it.recoverable = None, "INIT"),
        ("its bucket is down", |it| it.bucket = bucket(BucketState::Down), "FAILING"),
        ("paused", paused, "PAUSED"),
        ("no figure is not 0", |it| it.data_seconds_behind = None, "UNKNOWN"),
        ("its ledger is not heard of", |it| it.age_seconds = None, "UNKNOWN"),
    ];
    for (what, change, word) in table {
        let verdict = judged_data(change);
        assert_eq!(verdict.verdict, word, "{what}: {verdict:?}");
    }
    let verdict = judged_data(|it| (it.recoverable, it.blocks_behind) = (Some(90), Some(3)));
    assert_eq!(verdict.outlook, "has data alone, recoverable to 90; it lacks 3 blocks");
    assert_eq!((verdict.rpo_metadata_seconds, verdict.rpo_data_seconds), (None, Some(3600.0)));
}

#[test]
fn the_concerns_say_what_why_and_where() {
    let (verdicts, _) = judged(|us, eu| {
        us.bucket = bucket(BucketState::Down);
        paused(eu);
    });
    let [down] = verdicts[0].concerns.as_slice() else { panic!("{verdicts:?}") };
    assert_eq!(down.text, "its bucket is down: unreachable, for all clients in us-east; last answer 40 s ago");
    let (refused, _) = judged(|us, _| {
        us.bucket = bucket(BucketState::Failing);
        us.bucket.seen[0].failed = [("denied".to_owned(), 5), ("full".to_owned(), 5)].into();
    });
    let told = "its bucket fails some requests: it refuses their credentials, it is full, for all clients in us-east";
    assert_eq!(refused[0].concerns[0].text, told);
    let [pause] = verdicts[1].concerns.as_slice() else { panic!("{verdicts:?}") };
    assert_eq!(pause.text, "copying is paused by root until 1970-01-01T01:00:00Z: \"link\"");
}

#[test]
fn what_is_recoverable_is_in_doubt_unless_the_bucket_is_known_to_be_well() {
    let doubt = |change: fn(&mut RegionLag)| judged(|_, eu| change(eu)).0.remove(1).doubt;
    assert_eq!(doubt(|_| ()), None);
    assert_eq!(doubt(|eu| eu.bucket = bucket(BucketState::Down)).as_deref(), Some("its bucket is down"));
    assert_eq!(doubt(|eu| eu.damaged_blocks = Some(3)).as_deref(), Some("blocks in its bucket are damaged"));
    assert!(doubt(|eu| eu.bucket = BucketHealth::default()).unwrap().starts_with("no client"));
}

#[test]
fn the_outlook_says_what_would_be_lost_and_when_that_is_only_the_least() {
    let outlook = |change: fn(&mut RegionLag)| {
        let behind = |line: &mut RegionLag| (line.recoverable, line.blocks_behind) = (Some(90), Some(3));
        let change = |_: &mut RegionLag, eu: &mut RegionLag| {
            behind(eu);
            change(eu);
        };
        judged(change).0.remove(1).outlook
    };
    assert_eq!(outlook(|_| ()), "recoverable to 90; as primary it would now lack 10 entries and 3 blocks");
    assert!(outlook(|eu| eu.recoverable_us = Some(0)).starts_with("recoverable to 90 (committed 1970-01-01T00:00:00Z); "));
    let least = "as primary it would now lack at least 10 entries and at least 3 blocks";
    assert_eq!(outlook(|eu| eu.at_least = true), format!("recoverable to 90; {least}"));
    let down = outlook(|eu| eu.bucket = bucket(BucketState::Down));
    assert_eq!(down, format!("recoverable to 90 at best, as its bucket is down; {least}"));
    let unknown = outlook(|eu| (eu.committed, eu.blocks_behind) = (None, None));
    assert!(unknown.ends_with("lack an unknown number of entries and an unknown number of blocks"), "{unknown}");
    assert_eq!(outlook(|eu| eu.diverged = true), "nothing is recoverable here");
    assert_eq!(outlook(|eu| eu.recoverable = None), "nothing is recoverable here");
    assert_eq!(outlook(|eu| eu.age_seconds = None), "never heard");
    assert_eq!(judged(|_, _| ()).0[0].outlook, "the primary");
    let stale = LagView { stale: true, primary: "us-east".into(), ..LagView::default() };
    assert!(super::outlook(&stale, &well("eu-west"), None).contains("at least 0 entries"), "the primary may be further");
}

#[test]
fn a_broken_region_is_distinguished_from_a_late_one() {
    let broken = |change: fn(&mut RegionLag)| is_broken(&judged(|_, eu| change(eu)).0);
    assert!(!broken(|_| ()));
    assert!(!broken(|eu| (eu.metadata_seconds_behind, eu.data_seconds_behind) = (Some(99.0), Some(99.0))));
    assert!(!broken(|eu| eu.recoverable = None), "its history is being copied");
    assert!(!broken(|eu| eu.bucket = BucketHealth::default()), "nobody knows");
    assert!(!broken(paused));
    assert!(broken(|eu| eu.damaged_blocks = Some(1)));
    assert!(broken(|eu| eu.clients.waiting_writes = 1));
    assert!(broken(|eu| eu.clients.failed_writes = 1));
    assert!(broken(|eu| eu.clients.absent_reads = 1));
    assert!(broken(|eu| eu.bucket = bucket(BucketState::Failing)));
    let late_and_broken = |eu: &mut RegionLag| (eu.metadata_seconds_behind, eu.diverged) = (Some(99.0), true);
    assert!(broken(late_and_broken));
}

#[test]
fn without_the_primary_nothing_is_well() {
    let (verdicts, level) = judged(|_, _| ());
    assert_eq!(level, Level::Well);
    assert_eq!(overall(&LagView { stale: true, verdicts, ..LagView::default() }), Level::Unknown);
    assert_eq!(overall(&LagView::default()), Level::Unknown);
}

#[test]
fn law_28_an_unfinished_handover_is_not_well_and_says_where_to_look() {
    type Change = fn(&mut RegionLag, &mut RegionLag);
    let table: [(Change, &str, Level); 6] = [
        (|us, _| us.role = Role::Frozen.into(), "planned-move", Level::Late),
        (|us, _| us.closed = Some("it has no leases".into()), "it has no leases", Level::Late),
        (|us, _| us.age_seconds = Some(40.0), "region-lost", Level::Unknown),
        (|_, eu| eu.role = Role::Fenced.into(), "come-back", Level::Late),
        (|_, eu| eu.role = Role::Primary.into(), "two-primaries", Level::Late),
        (|_, eu| (eu.role, eu.age_seconds) = (Role::Primary.into(), Some(5.0)), "has not answered", Level::Unknown),
    ];
    for (change, says, expected) in table {
        let (verdicts, level) = judged(change);
        assert_eq!(level, expected, "{says}");
        assert!(verdicts.iter().flat_map(|verdict| &verdict.concerns).any(|it| it.text.contains(says)), "{verdicts:?}");
    }
}

#[test]
fn after_a_handover_the_initial_primary_can_be_late() {
    let regions = vec![RegionLag { data_seconds_behind: Some(10.5), ..well("us-east") }];
    let view = LagView { volume: "demo".into(), primary: "eu-west".into(), regions, ..LagView::default() };
    assert_eq!(region_verdicts(&with_data_region(), &view)[0].verdict, "LATE");
}

#[test]
fn law_28_a_region_that_declares_no_objectives_is_late_after_a_minute_or_a_quarter_of_an_hour() {
    let declared =
        with_data_region().text.replace("rpo_metadata = \"1s\", rpo_data = \"10s\"", "").replace("rpo_data = \"1h\"", "");
    let topology = Topology::parse(&declared, "topology.toml").unwrap();
    let words = |metadata, data| {
        let behind = |name| RegionLag { metadata_seconds_behind: Some(metadata), data_seconds_behind: Some(data), ..well(name) };
        let regions = ["us-east", "eu-west", "gcp-us"].map(behind).into();
        let view = LagView { volume: "demo".into(), primary: "us-east".into(), regions, ..LagView::default() };
        region_verdicts(&topology, &view).into_iter().map(|verdict| verdict.verdict).collect::<Vec<_>>()
    };
    assert_eq!(words(60.0, 900.0), ["ok"; 3]);
    assert_eq!(words(61.0, 900.0), ["ok", "LATE", "ok"]);
    assert_eq!(words(60.0, 901.0), ["LATE"; 3]);
}

#[test]
fn a_lost_client_with_a_journal_is_named_in_the_verdict_of_the_primary() {
    use farshore_wire::journal::JournalState::{Active, Away, Ended, Stalled};
    let topology = Topology::parse(include_str!("../../../../topology.toml"), "topology.toml").unwrap();
    for (state, age, word) in
        [(Active, Some(9.0), "ok"), (Stalled, Some(9.0), "ok"), (Away, Some(9.0), "FAILING"), (Ended, None, "FAILING")]
    {
        let (regions, journals) = (vec![well("us-east"), well("eu-west")], vec![journals::tests::journal("gpu-1", state, age)]);
        let view = LagView { volume: "demo".into(), primary: "us-east".into(), regions, journals, ..LagView::default() };
        let verdicts = region_verdicts(&topology, &view);
        assert_eq!([verdicts[0].verdict.as_str(), verdicts[1].verdict.as_str()], [word, "ok"], "{state:?}");
        assert_eq!(verdicts[0].concerns.iter().any(|it| it.text.contains("on gpu-1:/data: see")), state.is_lost());
    }
}
