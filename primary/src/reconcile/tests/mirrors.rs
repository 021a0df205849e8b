//! What purges and deletions wait for, because clients of a mirror may still use it.

use super::*;
use crate::plant::{PurgeFault, set_purge_fault};
use crate::serve::orphans::MirrorOpens;
use farshore_syncer::plant::Plant;
use farshore_types::Lineage;
use farshore_wire::v1::{InoRange, OpenOrphans};

/// The primary's leader, with a mirror on the roster.
struct Leader {
    primary: Primary,
    memory: PlanState,
    reports: BTreeMap<ClusterId, MirrorOpens>,
    /// What Alice holds open at the primary.
    open: Vec<Ino>,
    inos: Vec<Ino>,
    /// The index of the last unlink.
    unlinked: LogIndex,
}

impl Leader {
    fn new(orphans: usize) -> Leader {
        let (mut primary, inos) = with_unlinked(orphans);
        let unlinked = primary.header().index;
        primary.control(Control::RosterAdd { cluster: EU });
        primary.control(Control::Version(2));
        Leader { primary, memory: PlanState::new(LED), reports: BTreeMap::new(), open: vec![], inos, unlinked }
    }

    /// Takes an acknowledgement. `held` is `None` if the mirror does not know what its clients hold open.
    fn hear(&mut self, now: LocalTime, applied: LogIndex, held: Option<&[Ino]>) {
        let lineage = self.primary.header().lineage;
        self.hear_on(lineage, now, applied, held);
    }

    fn hear_on(&mut self, lineage: Lineage, now: LocalTime, applied: LogIndex, held: Option<&[Ino]>) {
        let status = MirrorStatus { lineage, heard_us: now, ..mirror(applied, 2)[&EU].clone() };
        let open =
            held.map(|held| OpenOrphans { ranges: held.iter().map(|ino| InoRange { first: ino.0, last: ino.0 }).collect() });
        let report = MirrorOpens::new(self.reports.get(&EU), &self.primary.header(), &status, open.as_ref());
        self.reports.insert(EU, report);
    }

    /// The commands of a search for orphans.
    fn search(&mut self, now: LocalTime) -> Vec<Command> {
        let clients = FakeClients { open: self.open.iter().map(|ino| (*ino, vec![ALICE])).collect(), ..heard([(ALICE, now)]) };
        self.memory.orphan_hint = true;
        let observed = Observed { mirror_opens: self.reports.clone(), ..observed(now, &clients) };
        self.primary.due(plan::purge_orphans, &observed, &mut self.memory)
    }
}

#[test]
fn an_orphan_is_purged_when_the_mirror_has_applied_the_unlink_and_nobody_there_holds_it() {
    let mut leader = Leader::new(2);
    let (inos, unlinked, now) = (leader.inos.clone(), leader.unlinked, PAST_GRACE);
    assert_eq!(leader.search(now), [], "the mirror has not reported to this leader");
    leader.hear(now, LogIndex(unlinked.0 - 1), Some(&[]));
    assert_eq!(leader.search(now), [purge(&inos[..1])], "a client there can still open the second file");
    assert!(leader.memory.orphan_hint, "the next round looks again");
    leader.hear(now, unlinked, Some(&inos[1..]));
    assert_eq!(leader.search(now), [purge(&inos[..1])]);
    assert!(!leader.memory.orphan_hint, "a file may stay open for long");
    leader.hear(now, unlinked, None);
    assert_eq!(leader.search(now), [], "the mirror has a new leader");
    leader.hear(now, unlinked, Some(&[]));
    leader.open = vec![inos[1]];
    assert_eq!(leader.search(now), [purge(&inos[..1])], "the client has turned to the primary");
    leader.open.clear();
    assert_eq!(leader.search(now), [purge(&inos)]);
}

#[test]
fn a_purge_waits_for_every_mirror_on_the_roster() {
    let (mut leader, third) = (Leader::new(1), ClusterId(2));
    let (inos, unlinked) = (leader.inos.clone(), leader.unlinked);
    leader.primary.control(Control::RosterAdd { cluster: third });
    leader.hear(PAST_GRACE, unlinked, Some(&inos));
    let holding = leader.reports[&EU].clone();
    leader.reports.insert(third, holding);
    leader.hear(PAST_GRACE, unlinked, Some(&[]));
    assert_eq!(leader.search(PAST_GRACE), []);
    leader.primary.control(Control::RosterRemove { cluster: third });
    assert_eq!(leader.search(PAST_GRACE), [purge(&inos)]);
}

#[test]
fn a_late_mirror_is_waited_for_and_one_that_is_silent_or_stands_still_only_for_a_lease() {
    let mut leader = Leader::new(1);
    let (inos, level) = (leader.inos.clone(), leader.primary.header().index);
    assert_eq!(leader.search(LED + LEASE_US), []);
    assert_eq!(leader.search(LED + LEASE_US + 1), [purge(&inos)], "it was never heard");
    for (leases, applied, is_purged) in [(2, 1, false), (4, 2, false), (5, 2, false), (6, 2, true), (7, 3, false)] {
        leader.hear(LED + leases * LEASE_US, LogIndex(applied), Some(&[]));
        assert_eq!(leader.search(LED + leases * LEASE_US) == [purge(&inos)], is_purged, "after {leases} leases");
    }
    for leases in [8, 10] {
        leader.hear(LED + leases * LEASE_US, level, Some(&inos));
        assert_eq!(leader.search(LED + (leases + 1) * LEASE_US), [], "a mirror that has all entries does not stand still");
    }
    assert_eq!(leader.search(LED + 11 * LEASE_US + 1), [purge(&inos)], "what a silent mirror has held is freed too");
}

#[test]
fn a_report_to_an_earlier_leader_or_from_another_epoch_frees_nothing() {
    let mut leader = Leader::new(1);
    let (inos, farshore_meta::Header { index, mut lineage, .. }) = (leader.inos.clone(), leader.primary.header());
    leader.hear(LED - 1, index, Some(&[]));
    assert_eq!(leader.search(PAST_GRACE), []);
    let parent = lineage.head_id();
    lineage.0.push(Epoch { id: EpochId { number: 2, cluster: EU }, parent, start: index, ..Epoch::default() });
    leader.hear_on(lineage, PAST_GRACE, index.next(), Some(&[]));
    assert_eq!(leader.search(PAST_GRACE), []);
    leader.hear(PAST_GRACE, index, Some(&[]));
    assert_eq!(leader.search(PAST_GRACE), [purge(&inos)]);
}

#[test]
fn an_unnamed_file_that_had_a_name_meanwhile_needs_a_new_report() {
    let mut leader = Leader::new(0);
    let (parent, name) = (Ino::ROOT, b"brief".to_vec());
    leader.primary.request(1, Op::MakeUnnamed { parent, mode: 0o600, uid: 0, gid: 0 });
    let inos = farshore_meta::orphans(&*leader.primary.store.read().unwrap(), None, 9).unwrap();
    let created = leader.primary.header().index;
    leader.hear(PAST_GRACE, created, Some(&[]));
    leader.primary.request(2, Op::Link { ino: inos[0], new_parent: parent, new_name: name.clone() });
    leader.primary.request(3, Op::Unlink { parent, name });
    assert_eq!(leader.search(PAST_GRACE), [], "a client of the mirror may open it by that name");
    leader.hear(PAST_GRACE, LogIndex(created.0 + 2), Some(&[]));
    assert_eq!(leader.search(PAST_GRACE), [purge(&inos)]);
}

#[test]
fn the_orphans_that_have_gathered_behind_a_mirror_are_purged_without_pauses() {
    let mut leader = Leader::new(PURGE + 1);
    let (inos, unlinked) = (leader.inos.clone(), leader.unlinked);
    leader.hear(PAST_GRACE, unlinked, Some(&[]));
    for page in inos.chunks(PURGE) {
        let due = leader.search(PAST_GRACE);
        assert_eq!(due, [purge(page)]);
        assert!(leader.memory.orphan_hint);
        assert_eq!(leader.memory.pace.pause(Duration::from_millis(9)), Duration::from_millis(9), "as long as the round took");
        leader.primary.execute(due);
    }
    assert!(leader.search(PAST_GRACE).is_empty() && !leader.memory.orphan_hint);
}

#[test]
fn a_planted_fault_purges_what_a_client_of_the_mirror_holds_or_can_open() {
    for (fault, behind) in [(PurgeFault::RegionsIgnored, 0), (PurgeFault::UnlinkNotAwaited, 1)] {
        let mut leader = Leader::new(1);
        let (inos, applied) = (leader.inos.clone(), LogIndex(leader.unlinked.0 - behind));
        leader.hear(PAST_GRACE, applied, Some(if behind == 0 { &inos[..] } else { &inos[..0] }));
        let due = [Some(fault), None].map(|planted| {
            set_purge_fault(planted);
            leader.search(PAST_GRACE)
        });
        assert_eq!(due, [vec![purge(&inos)], vec![]], "{fault:?}");
    }
}

#[test]
fn law_14_the_lease_of_a_dropped_block_begins_when_a_late_mirror_passes_the_drop() {
    for planted in [Some(Plant::LeaseFromDrop), None] {
        farshore_syncer::plant::set(planted);
        let (mut primary, mut memory, nobody) = (Primary::new(), PlanState::new(LED), FakeClients::default());
        primary.control(Control::RosterAdd { cluster: EU });
        let farshore_meta::Header { index: dropped, lineage, .. } = primary.header();
        primary.execute(vec![Command::Ledger(LocalOp::CommitFloor { floor: dropped })]);
        let allowed = [Command::AllowDeletions(DeletionWindow { horizon: dropped, epoch: lineage.head_id() })];
        let mut is_allowed_after = |primary: &mut Primary, delta: u64| {
            primary.apply([Proposal::Local(LocalOp::Tick { delta: ControlTime(delta) })]);
            primary.due(plan::allow_deletions, &observed(LED, &nobody), &mut memory) == allowed
        };
        assert_eq!([1, 1, LEASE_US].map(|delta| is_allowed_after(&mut primary, delta)), [false; 3], "the mirror is late");
        primary.apply([Proposal::Local(LocalOp::KnownFloors(vec![(EU, dropped, lineage)]))]);
        let is_early = planted.is_some();
        let found = [1, 1, LEASE_US - 1, 1].map(|delta| is_allowed_after(&mut primary, delta));
        assert_eq!(found, [is_early, is_early, is_early, true]);
    }
}
