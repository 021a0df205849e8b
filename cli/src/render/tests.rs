//! Golden text of each table.

use super::*;
use farshore_control::internal::observe::{RegionReplication, ReplicationStatus, region_verdicts};
use farshore_types::Role;
use farshore_types::topology::Topology;
use farshore_wire::health::*;
use farshore_wire::journal::{JournalState, JournalView};
use farshore_wire::roles::{NodeRole, RegionRole};
use farshore_wire::view::*;

/// The text of a view, after the verdict on it.
fn lag_text(view: &LagView) -> String {
    let topology = Topology::parse(farshore_control::internal::deployment::DEFAULT_TOPOLOGY, "t").unwrap();
    lag(&LagView { verdicts: region_verdicts(&topology, view), ..view.clone() })
}

fn lag_view() -> LagView {
    let primary = RegionLag {
        region: "us-east".into(),
        role: Role::Primary.into(),
        committed: Some(11377),
        data_synced: Some(11377),
        recoverable: Some(11377),
        data_seconds_behind: Some(0.0),
        blocks_behind: Some(0),
        bytes_behind: Some(0),
        age_seconds: Some(0.1),
        bucket: BucketHealth { state: BucketState::Well, ..BucketHealth::default() },
        ..RegionLag::default()
    };
    let mirror = RegionLag {
        region: "eu-west".into(),
        role: Role::Mirror.into(),
        mirror_applied: Some(11365),
        data_synced: Some(22),
        recoverable: Some(22),
        recoverable_us: Some(1_795_183_310_000_000),
        entries_behind: Some(12),
        metadata_seconds_behind: Some(0.1),
        data_seconds_behind: Some(41.2),
        blocks_behind: Some(3184),
        bytes_behind: Some(12_777_728_409),
        failing_blocks: Some(2),
        failing: [("no_source".to_owned(), 2)].into(),
        ..primary.clone()
    };
    LagView {
        volume: "demo".into(),
        observer: "us-east".into(),
        observed_at: "2026-11-20T14:02:31Z".into(),
        stale: false,
        epoch: 7,
        failovers: 0,
        primary: "us-east".into(),
        leader: Some("use-b".into()),
        regions: vec![primary, mirror],
        ..LagView::default()
    }
}

#[test]
fn lag_live() {
    let expected = "\
demo  epoch 7  primary us-east (leader use-b)  2026-11-20T14:02:31Z  asked us-east: live

REGION   ROLE     HEARD  META BEHIND  DATA BEHIND      OWED      RECOVERABLE TO
us-east  primary  yes    -            0 blk / 0.0 s    0 B       11377 now
eu-west  mirror   yes    12 / 0.1 s   3184 blk / 41 s  11.9 GiB  22 2026-11-20T14:01:50Z

REGION   VERDICT  WHY
us-east  ok       -
eu-west  FAILING  2 blocks cannot be copied (no_source): see `farshore replication status`
                  its data is 41.2 s behind, more than 10 s

If us-east were lost now, eu-west could go on: --at metadata loses 12 entries and 3184 blocks (11.9 GiB); --at data loses 11355 entries (to 22)
  With --at metadata, bytes that programs changed after entry 22 give EIO where no bucket that is left has their block.
  `farshore failover demo --to eu-west --dry-run` names the files that would give EIO.
";
    assert_eq!(lag_text(&lag_view()), expected);
}

#[test]
fn a_mirror_that_has_every_entry_still_loses_the_blocks_that_it_lacks() {
    let text = |change: fn(&mut RegionLag)| {
        let mut view = lag_view();
        view.regions[1].mirror_applied = Some(11377);
        change(&mut view.regions[1]);
        lag_text(&view)
    };
    let owed = text(|it| (it.blocks_behind, it.bytes_behind) = (Some(1), Some(4 << 20)));
    assert!(owed.contains("--at metadata loses 0 entries and 1 block (4.0 MiB);") && owed.contains("EIO"), "{owed}");
    let whole = text(|it| it.blocks_behind = Some(0));
    assert!(whole.contains("--at metadata loses 0 entries;") && !whole.contains("EIO"), "{whole}");
    assert!(text(|it| (it.blocks_behind, it.recoverable) = (Some(0), None)).contains("bytes of any file give EIO"));
    assert!(text(|it| (it.blocks_behind, it.damaged_blocks) = (Some(0), Some(2))).contains("lacks 2 older blocks"));
}

#[test]
fn a_region_that_has_only_a_bucket_is_recoverable_in_its_data_alone() {
    let mut view = lag_view();
    let data =
        RegionLag { region: "gcp-us".into(), role: RegionRole::Data, mirror_applied: Some(11377), ..view.regions[0].clone() };
    view.regions = vec![view.regions[0].clone(), data];
    let text = lag(&view);
    let expected = "gcp-us   data     yes    -            0 blk / 0.0 s  0 B   11377 now, data alone\n";
    assert!(text.contains(expected) && !text.contains("gcp-us could go on"), "{text}");
}

#[test]
fn nothing_is_promised_of_a_bucket_that_nobody_can_read() {
    let mut view = lag_view();
    view.regions[1].recoverable = Some(11377);
    assert!(lag_text(&view).contains("--at data loses 0 entries (to 11377)"));
    view.regions[1].bucket.state = BucketState::Down;
    let text = lag_text(&view);
    assert!(text.contains("--at data loses at least 0 entries (to 11377 at best: its bucket is down)"), "{text}");
    assert!(text.contains("11377?") && !text.contains("11.9 GiB  11377 now"), "{text}");
}

#[test]
fn law_28_lag_stale_and_unknown_shows_no_zero() {
    let mut view = lag_view();
    view.stale = true;
    view.observer = "eu-west".into();
    view.regions[0] = RegionLag { region: "us-east".into(), role: RegionRole::Unknown, ..RegionLag::default() };
    view.regions[1].at_least = true;
    view.regions[1].failing_blocks = None;
    let expected = "\
demo  epoch 7  primary us-east NOT HEARD  2026-11-20T14:02:31Z  asked eu-west: STALE

REGION   ROLE     HEARD  META BEHIND   DATA BEHIND        OWED      RECOVERABLE TO
us-east  unknown  never  -             -                  -         -
eu-west  mirror   yes    >=12 / 0.1 s  >=3184 blk / 41 s  11.9 GiB  22? 2026-11-20T14:01:50Z

REGION   VERDICT  WHY
us-east  UNKNOWN  was never heard; if it is lost, see runbooks/region-lost.md
                  no client tells how its bucket answers: mount the volume, or run `farshore worker`
eu-west  LATE     its data is 41.2 s behind, more than 10 s
                  the primary is not heard, so this region's lag is at least the figure shown

If us-east were lost now, eu-west could go on: --at metadata loses at least 12 entries and 3184 blocks (11.9 GiB); --at data loses at least 11355 entries (to 22)
  With --at metadata, bytes that programs changed after entry 22 give EIO where no bucket that is left has their block.
  `farshore failover demo --to eu-west --dry-run` names the files that would give EIO.
";
    assert_eq!(lag_text(&view), expected);
}

#[test]
fn status_table() {
    let node = |name: &str, role, pid| NodeView {
        name: name.into(),
        region: "us-east".into(),
        role,
        pid,
        address: "127.0.0.1:7411".into(),
        applied: pid.map(|_| 9),
        trouble: (role == NodeRole::Down).then(|| "no space left on the disk".to_owned()),
        digest: None,
        machine: pid.map(|_| 8),
        certificate_expires: pid.map(|_| 1_800_000_000),
        ..NodeView::default()
    };
    let mut view = StatusView {
        vacant: vec![],
        traffic: Default::default(),
        session_counts: vec![],
        old_clients: vec![],
        nodes: vec![node("use-a", NodeRole::Leader, Some(12)), node("use-b", NodeRole::Down, None)],
        buckets: vec![BucketView {
            region: "us-east".into(),
            url: "s3+http://127.0.0.1:7421/us-east".into(),
            health: BucketHealth { state: BucketState::Down, answered_seconds_ago: Some(40.0), seen: vec![] },
            ..BucketView::default()
        }],
        volumes: vec![VolumeView {
            name: "demo".into(),
            epoch: 1,
            primary: "us-east".into(),
            mirrors: vec!["eu-west".into()],
            log_index: 9,
            used_bytes: 4 << 20,
            used_inodes: 3,
            machine: 8,
            ..VolumeView::default()
        }],
        sessions: vec![SessionView {
            id: "0123456789abcdef".into(),
            kind: "writer".into(),
            host: "h".into(),
            ..SessionView::default()
        }],
        staged: vec![],
        journals: vec![],
        cache_groups: vec![],
        more_journals: 0,
        more_sessions: 7,
        notices: vec!["a loss manifest is open".into()],
        verdicts: vec![RegionVerdict { region: "us-east".into(), verdict: "ok".into(), ..RegionVerdict::default() }],
    };
    let expected = "\
demo  epoch 1  primary us-east  mirrors eu-west  index 9  4.0 MiB in 3 files
note: a loss manifest is open

REGION   VERDICT  WHY
us-east  ok       -

NODE   REGION   ROLE    APPLIED  PID  ADDRESS         CERTIFICATE ENDS
use-a  us-east  leader  9        12   127.0.0.1:7411  2027-01-15
use-b  us-east  down    -        -    127.0.0.1:7411  -

use-b: no space left on the disk

BUCKET   STATE  ANSWERED  VERIFIED  PID  URL
us-east  down   40 s ago  -         -    s3+http://127.0.0.1:7421/us-east

SESSION   KIND    HOST  REGION  MOUNT  OPTIONS
01234567  writer  h     -       -      -
and 7 more sessions
";
    assert_eq!(status(&view), expected);
    view.nodes[0].machine = Some(9);
    let with =
        |lines: &str| expected.replace("BUCKET", &format!("upgrade under way: the volume is at version 8; {lines}\n\nBUCKET"));
    assert_eq!(status(&view), with("`farshore upgrade` raises it to 9"));
    view.nodes[1].machine = Some(8);
    view.old_clients = vec![SessionView { pid: 77, version: "0.1.0".into(), machine: Some(1), ..view.sessions[0].clone() }];
    let lines = "these nodes do not know 9 yet: use-b
old clients:
HOST  PID  KIND    REGION  MOUNT  PROGRAM  KNOWS VERSION
h     77   writer  -       -      0.1.0    1";
    assert_eq!(status(&view), with(lines));
    assert!(status(&StatusView::default()).starts_with("no cluster tells of a volume"));
    view.sessions[0].trouble = Some("the cache directory /c is left alone".into());
    assert!(status(&view).ends_with("and 7 more sessions\nh:01234567: the cache directory /c is left alone\n"));
    view.staged = vec![StagedView { files: 1, ..StagedView::default() }];
    assert!(status(&view).contains("NOT COMMITTED"));
    view.journals = vec![JournalView::default()];
    assert!(status(&view).contains("KEPT BACK"));
}

#[test]
fn lag_says_that_no_watermark_covers_what_clients_keep_back() {
    let idle = JournalView { host: "gpu-1".into(), state: JournalState::Active, ..JournalView::default() };
    assert_eq!(lag_text(&LagView { journals: vec![idle.clone()], ..lag_view() }), lag_text(&lag_view()));
    let text = lag_text(&LagView { journals: vec![JournalView { changes: 3, ..idle }], ..lag_view() });
    assert!(text.contains("gpu-1") && text.ends_with("RECOVERABLE TO does not cover them.\n"), "{text}");
}

#[test]
fn replication_table() {
    let pause = Some(PauseView { by: "root".into(), reason: "link".into(), since_us: 0, until_us: 60_000_000 });
    let figures = RegionFigures {
        blocks_behind: 2,
        bytes_behind: 8 << 20,
        blocks_failing: 1,
        workers: 1,
        copy_bytes_per_second: Some(64 << 10),
        copy_seconds_left: Some(128),
        pause,
        ..RegionFigures::default()
    };
    let owed = OwedBlock {
        block: "chunks/0/0/7_0_4194304".into(),
        path: Some("/a/b".into()),
        bytes: 4 << 20,
        class: "live".into(),
        tries: 3,
        reason: Some("SourceAbsent".into()),
        ..OwedBlock::default()
    };
    let view = ReplicationView {
        region: "eu-west".into(),
        state: "running".into(),
        figures,
        owed: vec![owed],
        more: true,
        full_sync: FullSyncView { next_in_seconds: Some(7200), ..FullSyncView::default() },
        ..ReplicationView::default()
    };
    let silent =
        RegionReplication::Unknown { region: "us-east".into(), state: "unknown", figures: None, error: "no answer".into() };
    let status = ReplicationStatus { volume: "demo".into(), regions: vec![silent, RegionReplication::Known(Box::new(view))] };
    let expected = "\
TARGET   STATE    OWED blk  OWED     FAILING  DAMAGED  UNVERIFIED  WORKERS  COPIED  FALLBACK blk
us-east  unknown  -         -        -        -        -           -        -       -
eu-west  running  2         8.0 MiB  1        0        0           1        0 B     0

us-east  ! not heard: no answer

COPIES eu-west  64.0 KiB/s, 2m08s left

eu-west  paused by root at 1970-01-01T00:00:00Z until 1970-01-01T00:01:00Z: \"link\"

OWED     BLOCK                   BYTES    CLASS  TRIES  REASON        FILE
eu-west  chunks/0/0/7_0_4194304  4.0 MiB  live   3      SourceAbsent  /a/b
more are owed than listed; --limit N lists more

FULL SYNC eu-west  never finished yet; next in 2h00m
";
    assert_eq!(replication(&status), expected);
}
