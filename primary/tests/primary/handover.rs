//! Apply checks each step of a handover again, so one that is proposed late or out of turn changes nothing (laws 14, 19 to 22).

use crate::cluster::{Cluster, EU, FREEZE, US, history, primary, refusal, reset};
use farshore_primary::handover::steps::{self, DRAIN_US, FITS_US, Start, Step, StepInputs};
use farshore_primary::handover::{Recorder, losses};
use farshore_primary::raft::types::Refusal;
use farshore_primary::{Proposal, handover, keyring, local, newest_lineage, role};
use farshore_syncer::LocalOp;
use farshore_types::loss::LossRecord;
use farshore_types::*;
use farshore_wire::handover::{LeaderStanding, Standing};
use farshore_wire::view::RegionFigures;

const FIRST: EpochId = EpochId { number: 1, cluster: US };
/// The last index of [`pair`].
const COMMON: LogIndex = LogIndex(4);
const FAILOVER: Start = Start::Unplanned { after: COMMON, failovers: 1, above: 1 };

impl Cluster {
    fn role(&self) -> Role {
        self.read(|kv| role(kv, self.id))
    }

    #[track_caller]
    fn accepts(&mut self, proposal: &Proposal) {
        assert_eq!(refusal(&self.apply(proposal)), None);
    }

    #[track_caller]
    fn refuses(&mut self, proposal: &Proposal, why: Refusal) {
        let before = (self.rows(), self.read(local::decisions));
        assert_eq!(refusal(&self.apply(proposal)), Some(why));
        assert_eq!((self.rows(), self.read(local::decisions)), before);
    }

    fn hear(&mut self, of: &Cluster) {
        self.accepts(&Proposal::Follow { lineage: of.position().3 });
    }

    fn catch_up(&mut self, with: &Cluster) {
        self.hear(with);
        let applied = self.position().0;
        for proposal in &history(&with.log)[applied.0 as usize..] {
            self.accepts(proposal);
        }
        assert_eq!(self.rows(), with.rows());
    }

    fn start_entry(&self, how: Start) -> Proposal {
        self.read(|kv| steps::start(kv, self.id, how, LogTime(0))).unwrap()
    }

    fn due(&self, seen: &StepInputs) -> Option<Step> {
        self.read(|kv| steps::due(kv, self.id, seen))
    }

    /// Records the entries above `after`.
    fn record(&mut self, after: LogIndex) {
        self.record_from(after, after.0 as usize);
    }

    /// The same, with a log whose first `purged` entries are gone.
    fn record_from(&mut self, after: LogIndex, purged: usize) {
        let mut recorder = self.read(|kv| Recorder::new(kv, after, None));
        let mut records = self.read(|kv| recorder.read(kv, &self.log[purged..]));
        records.push(LossRecord::Tail(recorder.finish()));
        for proposal in recorder.proposals(records) {
            self.accepts(&proposal);
        }
    }
}

/// A primary, and its mirror with all entries.
fn pair() -> (Cluster, Cluster) {
    let (mut us, mut eu) = (primary(), Cluster::new(EU));
    us.shared(SharedBody::Control(Control::RosterAdd { cluster: EU }));
    eu.catch_up(&us);
    (us, eu)
}

fn frozen() -> (Cluster, Cluster) {
    let (mut us, mut eu) = pair();
    us.shared(SharedBody::Control(FREEZE));
    eu.catch_up(&us);
    (us, eu)
}

/// The mirror was promoted without the primary's last file. The primary has not heard of it.
fn failed_over() -> (Cluster, Cluster) {
    let (mut us, mut eu) = pair();
    us.make(1, "lost");
    eu.accepts(&eu.start_entry(FAILOVER));
    (us, eu)
}

#[test]
fn law_21_a_void_attempt_is_not_started_and_only_it_thaws_the_primary() {
    let (mut us, mut eu) = frozen();
    let (void, late) = (Proposal::Void { attempt: FIRST }, StepInputs { frozen_us: DRAIN_US, ..StepInputs::default() });
    assert_eq!(eu.due(&StepInputs::default()), None);
    assert_eq!(eu.due(&late), Some(Step::Propose(void.clone())));
    us.refuses(&void, Refusal::WrongEpoch);
    eu.accepts(&void);
    eu.refuses(&eu.start_entry(Start::Planned), Refusal::StaleStart);
    assert_eq!(us.due(&late), None, "no timeout thaws it");
    let Some(Step::Start(thaw)) = us.due(&StepInputs { voided: vec![FIRST], ..late }) else { panic!("the primary goes on") };
    us.accepts(&thaw);
    assert_eq!((us.role(), eu.role()), (Role::Primary, Role::Mirror));
}

#[test]
fn law_21_a_started_attempt_is_not_voided() {
    let (mut us, mut eu) = frozen();
    let Some(Step::Start(start)) = eu.due(&StepInputs { hears_primary: true, ..StepInputs::default() }) else {
        panic!("it has all")
    };
    eu.accepts(&start);
    eu.refuses(&Proposal::Void { attempt: FIRST }, Refusal::WrongEpoch);
    eu.refuses(&start, Refusal::StaleStart);
    us.hear(&eu);
    us.refuses(&us.start_entry(Start::Planned), Refusal::StaleStart);
    assert_eq!((us.role(), eu.role()), (Role::Mirror, Role::Primary));
}

#[test]
fn law_19_a_fenced_cluster_refuses_its_own_entries_and_no_older_lineage_frees_it() {
    let (mut us, eu) = failed_over();
    let before = us.position();
    us.hear(&eu);
    us.accepts(&Proposal::Follow { lineage: before.3.clone() });
    assert_eq!((us.role(), us.read(newest_lineage)), (Role::Fenced, eu.position().3));
    assert_eq!(refusal(&us.make(2, "late")), Some(Refusal::WrongEpoch));
    assert_eq!(us.position(), before);
    let promotion = |failovers| Start::Unplanned { after: before.0, failovers, above: 0 };
    us.refuses(&us.start_entry(promotion(1)), Refusal::StaleStart);
    us.accepts(&us.start_entry(promotion(2)));
    assert_eq!(us.role(), Role::Primary);
}

#[test]
fn law_22_a_fenced_cluster_rewinds_only_when_its_whole_tail_is_recorded() {
    let (mut us, eu) = failed_over();
    us.make(2, "lost too");
    us.hear(&eu);
    let rejoin = Proposal::Rejoin { chain: us.position().1 };
    us.refuses(&rejoin, Refusal::Fork);
    us.record(COMMON.next());
    us.refuses(&rejoin, Refusal::Fork);
    assert_eq!(us.due(&StepInputs::default()), Some(Step::Record { after: COMMON }));
    us.record(COMMON);
    assert_eq!(us.due(&StepInputs::default()), None, "it waits for the operator");
    us.refuses(&Proposal::Rejoin { chain: Chain::default() }, Refusal::Fork);
    us.accepts(&rejoin);
    assert_eq!((us.role(), us.position().0), (Role::Mirror, COMMON));
    us.catch_up(&eu);
}

#[test]
fn laws_14_and_22_a_start_rewinds_only_what_is_recorded_and_not_below_the_floor() {
    let recorded = |floor| {
        let (mut us, mut eu) = pair();
        us.make(1, "lost");
        eu.catch_up(&us);
        eu.accepts(&Proposal::Local(LocalOp::CommitFloor { floor }));
        eu.refuses(&eu.start_entry(FAILOVER), Refusal::StaleStart);
        eu.record(COMMON);
        eu
    };
    let mut eu = recorded(COMMON.next());
    eu.refuses(&eu.start_entry(FAILOVER), Refusal::StaleStart);
    let mut eu = recorded(COMMON);
    eu.accepts(&eu.start_entry(FAILOVER));
    assert_eq!(eu.rows(), failed_over().1.rows(), "as if it had never had the entry");
}

#[test]
fn law_20_a_failover_below_version_4_may_have_lacked_blocks_also_after_the_raise() {
    let version = |version| SharedBody::Control(Control::Version(version));
    let (mut us, mut eu) = (Cluster::new(US), Cluster::new(EU));
    us.start(1, Slot::of(US, 0).unwrap());
    us.shared(version(2));
    us.shared(SharedBody::Control(Control::Format(crate::cluster::volume())));
    us.shared(version(3));
    eu.catch_up(&us);
    eu.record(COMMON);
    eu.accepts(&eu.start_entry(FAILOVER));
    for (mut cluster, lacking) in [(us, None), (eu, Some(1))] {
        assert_eq!(cluster.read(farshore_syncer::lacking_failover), lacking);
        cluster.shared(version(4));
        assert_eq!(cluster.read(|kv| Ok(farshore_meta::header(kv)?.version)), 4);
        assert_eq!(cluster.read(farshore_syncer::lacking_failover), lacking);
    }
}

#[test]
fn law_20_a_promoted_cluster_keeps_the_newest_keyring_and_a_returning_one_does_not() {
    let keyring = |key: u8| {
        let wrapped = vec![WrappedKey { fingerprint: [key; 32], bytes: vec![key] }];
        Keyring { backup_key: [1; 32], wrapped, foreign_key: vec![] }
    };
    let set = |key| SharedBody::Control(Control::Set(Setting::Keyring(keyring(key))));
    for (version, kept) in [(2, 1), (3, 2)] {
        let (mut us, mut eu) = (Cluster::new(US), Cluster::new(EU));
        us.start(1, Slot::of(US, 0).unwrap());
        us.shared(SharedBody::Control(Control::Version(version)));
        us.shared(set(1));
        us.shared(SharedBody::Control(Control::Format(VolumeRecord { encrypted: true, ..crate::cluster::volume() })));
        assert_eq!(us.position().0, COMMON);
        us.shared(set(2));
        eu.catch_up(&us);
        eu.record(COMMON);
        eu.accepts(&eu.start_entry(FAILOVER));
        assert_eq!(eu.read(keyring::newest), Some(keyring(kept)));
        assert_eq!(eu.read(keyring::undone).is_some(), version == 3, "law 4");

        us.hear(&eu);
        us.record(COMMON);
        us.accepts(&Proposal::Rejoin { chain: us.position().1 });
        assert_eq!(us.read(keyring::newest), Some(keyring(1)));
        eu.shared(set(3));
        assert_eq!(eu.read(keyring::newest), Some(keyring(3)), "a later rotation is not undone");
    }
}

#[test]
fn law_19_a_snapshot_replaces_no_primary_and_a_fenced_one_only_after_it_has_rejoined() {
    let (mut us, eu) = failed_over();
    let (rows, digest) = (us.rows(), eu.position().2);
    us.record(COMMON);
    assert_eq!(refusal(&reset(&eu, digest, &mut us)), Some(Refusal::Fenced));
    us.hear(&eu);
    assert_eq!(refusal(&reset(&eu, digest, &mut us)), Some(Refusal::Fenced));
    us.accepts(&Proposal::Trim { below: COMMON.next() });
    us.accepts(&Proposal::Rejoin { chain: us.position().1 });
    assert_eq!(us.rows(), rows, "it cannot rewind so far");
    assert_eq!(refusal(&reset(&eu, digest, &mut us)), None);
    assert_eq!((us.role(), us.rows()), (Role::Mirror, eu.rows()));
}

#[test]
fn law_19_only_a_lineage_that_continues_this_volume_is_news() {
    let (mut us, eu) = failed_over();
    let is_news = |us: &Cluster, epochs: &[Epoch]| us.read(|kv| handover::is_news(kv, US, &Lineage(epochs.to_vec())));
    let Lineage(epochs) = eu.position().3;
    let (first, next) = (epochs[0], epochs[1]);
    assert!(is_news(&us, &epochs));
    for wrong in [
        vec![first],
        vec![next],
        vec![Epoch { chain: Chain([1; 32]), ..first }, next],
        vec![first, Epoch { parent: EpochId { number: 1, cluster: EU }, ..next }],
        vec![first, Epoch { start: first.start, ..next }],
        vec![first, Epoch { id: EpochId { number: 2, cluster: US }, ..next }],
    ] {
        assert!(!is_news(&us, &wrong), "{wrong:?}");
    }
    us.shared(SharedBody::Control(Control::Region(RegionChange::RetireCluster { cluster: EU })));
    assert!(!is_news(&us, &epochs), "a removed cluster fences nobody");
}

/// The former primary has recorded `rows` rows of losses. It rejoins, and they hold its deletions until no failover can lose their dismissal.
fn holds_deletions_until_the_dismissal(mut us: Cluster, mut eu: Cluster, rows: usize) {
    us.accepts(&Proposal::Rejoin { chain: us.position().1 });
    us.catch_up(&eu);
    let held = |us: &Cluster| (us.read(losses::deletion_limit), us.read(|kv| losses::page(kv, &[])).0.len());
    us.accepts(&Proposal::ForgetLosses);
    assert_eq!(held(&us), (COMMON, rows));
    eu.shared(SharedBody::Control(Control::DismissLosses));
    us.catch_up(&eu);
    let (floor, .., lineage) = us.position();
    us.accepts(&Proposal::Local(farshore_syncer::LocalOp::CommitFloor { floor }));
    assert_eq!(us.due(&StepInputs::default()), None, "a failover could still lose the dismissal");
    us.accepts(&Proposal::Local(farshore_syncer::LocalOp::KnownFloors(vec![(EU, floor, lineage)])));
    assert_eq!(us.due(&StepInputs::default()), Some(Step::Propose(Proposal::ForgetLosses)));
    us.accepts(&Proposal::ForgetLosses);
    assert_eq!(held(&us), (LogIndex(u64::MAX), 0));
}

#[test]
fn law_22_lost_files_hold_deletions_until_they_are_dismissed() {
    let (mut us, eu) = failed_over();
    us.hear(&eu);
    us.record(COMMON);
    // The rows are a chunk, an operation and the tail.
    holds_deletions_until_the_dismissal(us, eu, 3);
}

#[test]
fn law_14_lost_entries_that_a_cluster_cannot_read_hold_its_deletions() {
    let (mut us, eu) = failed_over();
    us.hear(&eu);
    us.record_from(COMMON, us.log.len());
    holds_deletions_until_the_dismissal(us, eu, 1);
}

#[test]
fn law_21_a_primary_freezes_only_if_the_rest_fits_into_the_stall() {
    let near = || RegionFigures {
        data_synced: Some(1),
        blocks_behind: 1,
        bytes_behind: 1000,
        copy_bytes_per_second: Some(1000),
        workers: 1,
        ..RegionFigures::default()
    };
    assert_eq!(steps::freeze_obstacle(&near(), (FITS_US, FITS_US), false), None);
    let idle = RegionFigures { data_synced: Some(1), paused: true, ..RegionFigures::default() };
    assert_eq!(steps::freeze_obstacle(&idle, (0, 0), false), None, "nothing needs a copy");
    for (target, behind_us, why, may_be_skipped) in [
        (RegionFigures { diverged: true, ..near() }, (0, 0), "differs", false),
        (near(), (FITS_US + 1, 0), "s behind", false),
        (near(), (0, FITS_US + 1), "the oldest", true),
        (RegionFigures { bytes_behind: 2000, ..near() }, (0, 0), "2000 bytes", true),
        (RegionFigures { bytes_behind: 1 << 30, copy_bytes_per_second: None, ..near() }, (0, 0), "bytes", true),
        (RegionFigures { paused: true, ..near() }, (0, 0), "paused", true),
        (RegionFigures { workers: 0, ..near() }, (0, 0), "nobody copies", true),
        (RegionFigures { blocks_damaged: 1, ..near() }, (0, 0), "damaged", true),
        (RegionFigures { data_synced: None, ..near() }, (0, 0), "being filled", true),
    ] {
        assert!(steps::freeze_obstacle(&target, behind_us, false).is_some_and(|said| said.contains(why)), "{why}");
        assert_eq!(steps::freeze_obstacle(&target, behind_us, true).is_none(), may_be_skipped, "{why}");
    }
}

#[test]
fn law_19_a_cluster_takes_over_by_itself_only_if_a_majority_is_idle_and_nobody_is_ahead() {
    let (_, eu) = pair();
    let here = Standing { leader: Some(LeaderStanding::default()), ..eu.read(|kv| handover::standing(kv, EU)) };
    let third = |applied: u64, leasing: bool| Standing {
        cluster: ClusterId(2),
        roster: vec![US, EU, ClusterId(2)],
        applied: LogIndex(applied),
        leader: Some(LeaderStanding { leasing, ..LeaderStanding::default() }),
        ..here.clone()
    };
    let is_vacant = |third: Standing, is_witness_idle| steps::is_vacant(&here, &[here.clone(), third], is_witness_idle, 3);
    assert!(is_vacant(third(COMMON.0 - 1, false), true));
    assert!(!is_vacant(third(COMMON.0 - 1, false), false), "the primary still reaches the witness");
    assert!(!is_vacant(third(COMMON.0 - 1, true), true), "the primary still reaches the third cluster");
    assert!(!is_vacant(third(COMMON.0 + 1, false), true), "the third cluster would keep more");
}
