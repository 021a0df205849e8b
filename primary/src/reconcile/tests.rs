//! Tests which commands are due, on states that entries have made, without a cluster.

mod backup;
mod disk;
mod handover;
mod mirrors;

use super::plan::{
    self, Clients, Command, Observed, PURGE, PURGE_SCAN_US, PlanState, Reconciler, SILENT_MAX, SILENT_MAX_US, TICK_US, TRIM,
};
use crate::apply;
use crate::machine::local;
use crate::serve::orphans::{PINNED_MAX, PURGE_GRACE_US};
use crate::zones::ZoneMemory;
use crate::{ApplyContext, MACHINE_VERSION, MirrorStatus, Proposal};
use farshore_meta::kv::{self, Store};
use farshore_syncer::{DeletionWindow, HISTORY_PAGE_MAX, LocalOp};
use farshore_types::{
    ClusterId, Control, ControlTime, Epoch, EpochId, Incarnation, Ino, LocalTime, LogIndex, LogTime, NewNode, Op, RaftIndex,
    RegionChange, RegionId, Sequence, SessionId, SessionInfo, SessionRequest, SharedBody, SharedEntry, Slot, Uuid, VolumeRecord,
};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

const US: ClusterId = ClusterId(0);
const EU: ClusterId = ClusterId(1);
const ALICE: SessionId = SessionId([1; 16]);
const BOB: SessionId = SessionId([2; 16]);
/// When the leadership began.
pub(super) const LED: LocalTime = 1 << 40;
const LEASE_US: u64 = 60_000_000;
/// Between two full syncs.
const WEEK_US: u64 = 7 * 86_400_000_000;

/// A leader's knowledge of clients: when it last heard each, and the holders of open inodes.
#[derive(Clone, Default)]
pub(super) struct FakeClients {
    heard: BTreeMap<SessionId, LocalTime>,
    open: BTreeMap<Ino, Vec<SessionId>>,
    presumed: BTreeMap<Ino, Vec<SessionId>>,
}

impl Clients for FakeClients {
    fn last_heard(&self, session: SessionId) -> Option<LocalTime> {
        self.heard.get(&session).copied()
    }

    fn holders(&self, inos: &[Ino]) -> BTreeMap<Ino, Vec<SessionId>> {
        self.open.iter().filter(|(ino, _)| inos.contains(ino)).map(|(ino, of)| (*ino, of.clone())).collect()
    }

    fn presumed_holders(&self, _: &[Ino]) -> BTreeMap<Ino, Vec<SessionId>> {
        self.presumed.clone()
    }
}

fn heard(clients: impl IntoIterator<Item = (SessionId, LocalTime)>) -> FakeClients {
    FakeClients { heard: clients.into_iter().collect(), ..FakeClients::default() }
}

fn expire(session: SessionId, heard: LocalTime) -> Command {
    Command::Expire { session, heard }
}

pub(super) fn observed(now: LocalTime, clients: &FakeClients) -> Observed<'_> {
    static ALONE: LazyLock<ZoneMemory> = LazyLock::new(ZoneMemory::default);
    let session_lease = Duration::from_micros(LEASE_US);
    Observed {
        zones: &ALONE,
        now,
        cluster: US,
        session_lease,
        mirrors: BTreeMap::new(),
        mirror_opens: BTreeMap::new(),
        purged: None,
        full_sync: None,
        full_sync_every: ControlTime(WEEK_US),
        clients,
    }
}

fn mirror(applied: LogIndex, machine: u32) -> BTreeMap<ClusterId, MirrorStatus> {
    let seen = MirrorStatus {
        applied,
        machine,
        floor: LogIndex(0),
        lineage: Default::default(),
        figures: Default::default(),
        catch_up: None,
        heard_us: LED,
        connected: true,
    };
    BTreeMap::from([(EU, seen)])
}

/// The state of a primary whose volume was just formatted.
struct Primary {
    store: kv::Memory,
    raft: u64,
}

impl Primary {
    fn new() -> Primary {
        let mut primary = Primary { store: kv::Memory::new(), raft: 0 };
        let epoch = Epoch { id: EpochId { number: 1, cluster: US }, ..Epoch::default() };
        let start = Control::Start { epoch, slot: Slot::of(US, 0).unwrap() };
        primary.shared(epoch.id, vec![SharedBody::Control(start)]);
        primary.control(Control::Format(VolumeRecord::sample("v", &["r0", "r1"])));
        primary
    }

    fn header(&self) -> farshore_meta::Header {
        farshore_meta::header(&*self.store.read().unwrap()).unwrap()
    }

    /// Applies proposals in one transaction.
    fn apply(&mut self, proposals: impl IntoIterator<Item = Proposal>) {
        let mut kv = self.store.write().unwrap();
        for proposal in proposals {
            self.raft += 1;
            let own = ApplyContext { cluster: US, machine: MACHINE_VERSION };
            apply(&mut *kv, own, RaftIndex(self.raft), &proposal.encode(), None).unwrap();
        }
        kv.commit().unwrap();
    }

    fn shared(&mut self, epoch: EpochId, bodies: Vec<SharedBody>) {
        let before = self.header();
        let entries = (1..).zip(bodies).map(|(at, body)| SharedEntry { epoch, time: LogTime(before.time.0 + at), body });
        self.apply(entries.map(|entry| Proposal::Shared(farshore_meta::encode_entry(&entry))));
        assert!(self.header().index > before.index, "the entries were taken");
    }

    fn control(&mut self, control: Control) {
        self.shared(self.header().lineage.head_id(), vec![SharedBody::Control(control)]);
    }

    fn open(&mut self, session: SessionId) {
        let info = SessionInfo { host: "h".into(), mount: String::new(), options: String::new(), bucket: None };
        self.control(Control::OpenSession { session, info });
    }

    fn request(&mut self, sequence: u64, op: Op) {
        let request =
            SessionRequest { session: ALICE, sequence: Sequence(sequence), acknowledged: Sequence(0), at: None, op: op.into() };
        self.shared(self.header().lineage.head_id(), vec![SharedBody::Batch(vec![request])]);
    }

    fn due(&self, reconciler: Reconciler, observed: &Observed<'_>, memory: &mut PlanState) -> Vec<Command> {
        reconciler(&*self.store.read().unwrap(), observed, memory).unwrap()
    }

    /// The commands that are due by the state alone.
    fn due_by_state(&self, reconciler: Reconciler) -> Vec<Command> {
        self.due(reconciler, &observed(LED, &FakeClients::default()), &mut PlanState::new(LED))
    }

    /// Carries commands out as a leader does.
    fn execute(&mut self, commands: Vec<Command>) {
        assert!(!commands.is_empty(), "something is due");
        for command in commands {
            match command {
                Command::Propose(proposal) => self.apply([proposal]),
                Command::Ledger(op) => self.apply([Proposal::Local(op)]),
                Command::Control(control) => self.control(control),
                other => panic!("{other:?} is no entry"),
            }
        }
    }
}

#[test]
fn law_6_a_tick_is_as_long_as_the_leader_measured() {
    let (primary, nobody, mut memory) = (Primary::new(), FakeClients::default(), PlanState::new(LED));
    let mut due = |now| primary.due(plan::tick, &observed(now, &nobody), &mut memory);
    assert_eq!(due(LED + TICK_US - 1), []);
    assert_eq!(due(LED + TICK_US + 7), [Command::Ledger(LocalOp::Tick { delta: ControlTime(TICK_US + 7) })]);
    assert_eq!(due(LED + TICK_US + 8), []);
}

#[test]
fn law_13_the_history_of_a_new_bucket_is_owed_before_a_floor_is_promised() {
    let mut primary = Primary::new();
    assert_eq!(primary.due_by_state(plan::owe_history), []);
    primary.control(Control::ReplaceBucket {
        region: RegionId(0),
        incarnation: Incarnation(1),
        bucket: Uuid([8; 16]),
        address: String::new(),
    });
    let page = primary.due_by_state(plan::owe_history);
    assert_eq!(page, [Command::Ledger(LocalOp::OweHistory { cursor: None, limit: HISTORY_PAGE_MAX })]);
    assert_eq!(primary.due_by_state(plan::commit_floor), []);
    primary.execute(page);
    assert_eq!(primary.due_by_state(plan::owe_history), []);
    let floor = primary.header().index;
    assert_eq!(primary.due_by_state(plan::commit_floor), [Command::Ledger(LocalOp::CommitFloor { floor })]);
}

#[test]
fn law_14_a_replaced_bucket_is_let_go_once_all_its_blocks_are_elsewhere() {
    let mut primary = Primary::new();
    primary.control(Control::RosterAdd { cluster: EU });
    for number in [1, 2] {
        let (incarnation, bucket, address) = (Incarnation(number), Uuid([8; 16]), format!("file:///{number}"));
        primary.control(Control::ReplaceBucket { region: RegionId(0), incarnation, bucket, address });
    }
    assert_eq!(primary.due_by_state(plan::forget_former_buckets), [], "the new bucket is empty");
    primary.execute(primary.due_by_state(plan::owe_history));
    primary.execute(primary.due_by_state(plan::commit_floor));
    assert_eq!(primary.due_by_state(plan::forget_former_buckets), [], "the mirror may come back to a state of before");
    let horizon = primary.header().index;
    primary.apply([Proposal::Local(LocalOp::KnownFloors(vec![(EU, horizon, primary.header().lineage)]))]);
    let let_go = RegionChange::LetGo { region: RegionId(0), horizon };
    assert_eq!(primary.due_by_state(plan::forget_former_buckets), [Command::Control(Control::Region(let_go))]);
    primary.execute(primary.due_by_state(plan::forget_former_buckets));
    assert_eq!(primary.due_by_state(plan::forget_former_buckets), []);
}

#[test]
fn law_14_a_floor_is_committed_once_and_by_no_cluster_that_diverged() {
    let mut primary = Primary::new();
    let floor = primary.due_by_state(plan::commit_floor);
    primary.execute(floor);
    assert_eq!(primary.due_by_state(plan::commit_floor), []);
    primary.open(ALICE);
    assert_eq!(primary.due_by_state(plan::commit_floor).len(), 1);
    primary.apply([Proposal::Diverged { index: LogIndex(1) }]);
    assert_eq!(primary.due_by_state(plan::commit_floor), []);
}

#[test]
fn law_20_what_every_floor_of_the_roster_has_passed_is_trimmed_in_large_parts() {
    let mut primary = Primary::new();
    let ticks = vec![SharedBody::Control(Control::Tick(ControlTime(1))); TRIM as usize];
    primary.shared(primary.header().lineage.head_id(), ticks);
    assert_eq!(primary.due_by_state(plan::trim), [], "no floor is committed yet");
    primary.execute(primary.due_by_state(plan::commit_floor));
    let below = LogIndex(1 + TRIM);
    let trim = [Command::Propose(Proposal::Trim { below })];
    assert_eq!(primary.due_by_state(plan::trim), trim);
    primary.control(Control::RosterAdd { cluster: EU });
    assert_eq!(primary.due_by_state(plan::trim), [], "the mirror may come back to any index");
    let lineage = primary.header().lineage;
    primary.apply([Proposal::Local(LocalOp::KnownFloors(vec![(EU, below, lineage)]))]);
    assert_eq!(primary.due_by_state(plan::trim), trim);
    primary.execute(trim.into());
    assert_eq!(primary.due_by_state(plan::trim), []);
}

#[test]
fn law_18_full_syncs_are_scheduled_and_start_when_they_are_due() {
    let (mut primary, nobody) = (Primary::new(), FakeClients::default());
    let due = |primary: &Primary, full_sync| {
        primary.due(plan::full_sync, &Observed { full_sync, ..observed(LED, &nobody) }, &mut PlanState::new(LED))
    };
    let scheduled = [Command::Ledger(LocalOp::FullSyncSchedule { interval: ControlTime(WEEK_US) })];
    assert_eq!(due(&primary, None), scheduled);
    primary.execute(scheduled.into());
    assert_eq!(due(&primary, None), [], "the first run is a week away");
    primary.apply([Proposal::Local(LocalOp::Tick { delta: ControlTime(WEEK_US) })]);
    let begin = primary.header().index;
    assert_eq!(due(&primary, None), [Command::StartFullSync { begin }]);
    assert_eq!(due(&primary, Some(0)), [], "a dry run is under way");
    primary.apply([Proposal::Local(LocalOp::FullSyncStart { begin })]);
    assert_eq!(due(&primary, Some(1)), [], "this leader compares the listing");
}

#[test]
fn a_full_sync_that_was_lost_with_its_leader_starts_again() {
    let mut primary = Primary::new();
    let begin = primary.header().index;
    let start = Proposal::Local(LocalOp::FullSyncStart { begin });
    primary.apply([Proposal::Local(LocalOp::FullSyncSchedule { interval: ControlTime(WEEK_US) }), start]);
    let lost = Command::Ledger(LocalOp::FullSyncFinish { run: 1, listed: 0, partial: true });
    assert_eq!(primary.due_by_state(plan::full_sync), [lost, Command::StartFullSync { begin }]);
}

#[test]
fn law_25_the_roster_says_which_mirror_needs_a_snapshot() {
    let mut primary = Primary::new();
    primary.control(Control::RosterAdd { cluster: EU });
    let nobody = FakeClients::default();
    let due = |primary: &Primary, purged, mirrors| {
        let observed = Observed { purged, mirrors, ..observed(LED, &nobody) };
        primary.due(plan::mark_roster, &observed, &mut PlanState::new(LED))
    };
    let needs = |needs| [Command::Control(Control::RosterNeedsSnapshot { cluster: EU, needs })];
    let entry = local::position(&*primary.store.read().unwrap(), LogIndex(1)).unwrap().unwrap().raft;
    assert_eq!(due(&primary, None, BTreeMap::new()), []);
    let lacking = [Command::MarkUnlessPeerHas { mirror: EU, entry }];
    assert_eq!(due(&primary, Some(entry), BTreeMap::new()), lacking, "other members may hold the entry");
    assert_eq!(due(&primary, Some(entry), mirror(LogIndex(1), 0)), [], "the mirror has the entry");
    primary.apply([Proposal::Trim { below: LogIndex(2) }]);
    assert_eq!(due(&primary, None, BTreeMap::new()), needs(true), "nobody knows where the entry was");
    primary.execute(needs(true).into());
    assert_eq!(due(&primary, None, BTreeMap::new()), []);
    assert_eq!(due(&primary, None, mirror(primary.header().index, 0)), needs(false));
}

#[test]
fn law_11_a_silent_session_ends_when_others_want_its_directories_or_after_a_day() {
    let mut primary = Primary::new();
    primary.open(ALICE);
    primary.open(BOB);
    let mut memory = PlanState::new(LED);
    let mut due = |now, clients: &FakeClients, recalled: &[SessionId]| {
        memory.recalled.extend(recalled);
        primary.due(plan::expire_sessions, &observed(now, clients), &mut memory)
    };
    let (nobody, connected) = (FakeClients::default(), heard([(ALICE, LED + 5), (BOB, LED - LEASE_US)]));
    let both = [ALICE, BOB];
    assert_eq!(due(LED, &connected, &both), []);
    assert_eq!(due(LED + LEASE_US, &connected, &both), [], "the lease begins anew with the leader");
    assert_eq!(
        due(LED + LEASE_US + 5, &nobody, &both),
        [expire(BOB, LED)],
        "what was heard of Alice counts after her connection"
    );
    assert_eq!(due(LED + LEASE_US + 6, &nobody, &both), [expire(BOB, LED), expire(ALICE, LED + 5)]);
    assert_eq!(due(LED + SILENT_MAX_US, &nobody, &[]), [], "nobody needs what they hold");
    assert_eq!(due(LED + SILENT_MAX_US + 1, &nobody, &[]), [expire(BOB, LED)]);
}

#[test]
fn law_11_a_new_session_is_not_silent_before_it_could_speak() {
    let (mut primary, mut memory, now) = (Primary::new(), PlanState::new(LED), LED + 9 * LEASE_US);
    let nobody = FakeClients::default();
    primary.open(ALICE);
    for (at, expected) in [(now, vec![]), (now + LEASE_US, vec![]), (now + LEASE_US + 1, vec![expire(ALICE, now)])] {
        memory.recalled.insert(ALICE);
        assert_eq!(primary.due(plan::expire_sessions, &observed(at, &nobody), &mut memory), expected);
    }
}

#[test]
fn law_27_of_too_many_silent_sessions_those_that_are_silent_for_the_longest_end() {
    let mut primary = Primary::new();
    let session = |n: usize| SessionId((n as u128).to_be_bytes());
    let info = SessionInfo { host: "h".into(), mount: String::new(), options: String::new(), bucket: None };
    let opens = (0..SILENT_MAX + 3).map(|n| Control::OpenSession { session: session(n), info: info.clone() });
    primary.shared(primary.header().lineage.head_id(), opens.map(SharedBody::Control).collect());
    // One of them is not silent. The higher its number, the longer ago each was heard.
    let at = |n: usize| LED + LEASE_US - n as u64;
    let clients = heard((0..SILENT_MAX + 3).map(|n| (session(n), if n == 5 { LED + 2 * LEASE_US } else { at(n) })));
    let mut memory = PlanState::new(LED);
    assert_eq!(primary.due(plan::expire_sessions, &observed(LED, &clients), &mut memory), []);
    let ended = primary.due(plan::expire_sessions, &observed(LED + 2 * LEASE_US + 1, &clients), &mut memory);
    assert_eq!(ended, [SILENT_MAX + 2, SILENT_MAX + 1].map(|n| expire(session(n), at(n))));
}

/// A primary with so many unlinked inodes, in order of their numbers.
fn with_unlinked(count: usize) -> (Primary, Vec<Ino>) {
    let mut primary = Primary::new();
    primary.open(ALICE);
    let (parent, node) = (Ino::ROOT, NewNode::File);
    for n in 0..count as u64 {
        let name = n.to_string().into_bytes();
        let make = Op::Make { parent, name: name.clone(), node: node.clone(), mode: 0o644, uid: 0, gid: 0 };
        primary.request(2 * n + 1, make);
        primary.request(2 * n + 2, Op::Unlink { parent, name });
    }
    let inos = farshore_meta::orphans(&*primary.store.read().unwrap(), None, usize::MAX).unwrap();
    assert_eq!(inos.len(), count);
    (primary, inos)
}

fn purge(inos: &[Ino]) -> Command {
    Command::Control(Control::Purge { inos: inos.to_vec() })
}

const PAST_GRACE: LocalTime = LED + PURGE_GRACE_US + 1;

#[test]
fn unlinked_inodes_are_freed_once_nobody_can_hold_them_open() {
    let (primary, inos) = with_unlinked(1);
    let mut memory = PlanState::new(LED);
    let alice = heard([(ALICE, LED)]);
    let due =
        |now, clients: &FakeClients, memory: &mut PlanState| primary.due(plan::purge_orphans, &observed(now, clients), memory);
    assert_eq!(due(PAST_GRACE - 1, &alice, &mut memory), [], "clients have yet to say what they hold open");
    assert_eq!(due(PAST_GRACE, &alice, &mut memory), [purge(&inos)]);
    assert_eq!(due(PAST_GRACE + PURGE_SCAN_US, &alice, &mut memory), [], "it has looked a moment ago");
    memory.orphan_hint = true;
    assert_eq!(due(PAST_GRACE + PURGE_SCAN_US, &alice, &mut memory), [purge(&inos)]);
    let holding = |session| FakeClients { open: BTreeMap::from([(inos[0], vec![session])]), ..heard([(ALICE, LED), (BOB, LED)]) };
    let lease_ends = LED + LEASE_US;
    assert_eq!(due(lease_ends, &holding(BOB), &mut memory), [], "a reader has it open, whose session is not in the state");
    assert_eq!(due(lease_ends + 9 * PURGE_SCAN_US, &holding(BOB), &mut memory), [purge(&inos)], "he was silent for too long");
    assert_eq!(due(lease_ends + 18 * PURGE_SCAN_US, &holding(ALICE), &mut memory), [], "her session is still there");
}

#[test]
fn law_11_a_session_that_this_leader_never_heard_ends_when_something_waits_to_be_freed() {
    let (primary, inos) = with_unlinked(1);
    let (mut memory, nobody) = (PlanState::new(LED), FakeClients::default());
    assert_eq!(primary.due(plan::expire_sessions, &observed(LED, &nobody), &mut memory), []);
    let mut due = |now, clients: &FakeClients| primary.due(plan::purge_orphans, &observed(now, clients), &mut memory);
    assert_eq!(due(LED + LEASE_US, &nobody), [], "Alice may come back with the inode open");
    let later = LED + LEASE_US + 2 * PURGE_SCAN_US;
    assert_eq!(due(later, &nobody), [expire(ALICE, LED)]);
    assert_eq!(due(later + 1, &heard([(ALICE, later)])), [purge(&inos)], "she came back without it");
}

#[test]
fn law_27_a_silent_session_keeps_a_bounded_number_of_unlinked_inodes() {
    let (primary, inos) = with_unlinked(PINNED_MAX + 2);
    let due = |held: usize| {
        let open = inos[..held].iter().map(|ino| (*ino, vec![ALICE])).collect();
        let clients = FakeClients { open, ..heard([(ALICE, LED)]) };
        primary.due(plan::purge_orphans, &observed(LED + LEASE_US + 1, &clients), &mut PlanState::new(LED))
    };
    assert_eq!(due(PINNED_MAX), [purge(&inos[PINNED_MAX..])], "and nothing that others have unlinked waits for her");
    assert_eq!(due(PINNED_MAX + 1), [expire(ALICE, LED), purge(&inos[PINNED_MAX + 1..])]);
}

#[test]
fn law_27_presumed_opens_cost_a_silent_client_neither_its_session_nor_its_open_files() {
    let (primary, inos) = with_unlinked(PINNED_MAX + 1);
    let due = |presumed: usize, now| {
        let [open, presumed] = [1, presumed].map(|count| inos[..count].iter().map(|ino| (*ino, vec![ALICE])).collect());
        let clients = FakeClients { open, presumed, ..heard([(ALICE, LED)]) };
        primary.due(plan::purge_orphans, &observed(now, &clients), &mut PlanState::new(LED))
    };
    assert_eq!(due(PINNED_MAX + 1, LED + LEASE_US), [], "she is not silent yet");
    assert_eq!(due(PINNED_MAX, LED + LEASE_US + 1), [purge(&inos[PINNED_MAX..])]);
    assert_eq!(due(PINNED_MAX + 1, LED + LEASE_US + 1), [purge(&inos[1..])]);
}

#[test]
fn a_full_search_of_open_inodes_does_not_keep_the_others_from_being_freed() {
    let (primary, inos) = with_unlinked(PURGE + 1);
    let open = inos[..PURGE].iter().map(|ino| (*ino, vec![ALICE])).collect();
    let (clients, mut memory) = (FakeClients { open, ..heard([(ALICE, PAST_GRACE)]) }, PlanState::new(LED));
    let mut due = |now| primary.due(plan::purge_orphans, &observed(now, &clients), &mut memory);
    assert_eq!(due(PAST_GRACE), []);
    assert_eq!(due(PAST_GRACE + PURGE_SCAN_US + 1), [purge(&inos[PURGE..])]);
}

#[test]
fn law_14_deletions_follow_the_floors_by_a_lease_of_control_time() {
    let mut primary = Primary::new();
    let floor = primary.header().index;
    primary.execute(vec![Command::Ledger(LocalOp::CommitFloor { floor })]);
    let (mut memory, nobody) = (PlanState::new(LED), FakeClients::default());
    let mut allowed = vec![];
    for delta in [1, 1, LEASE_US - 1, 1] {
        primary.apply([Proposal::Local(LocalOp::Tick { delta: ControlTime(delta) })]);
        allowed.extend(primary.due(plan::allow_deletions, &observed(LED, &nobody), &mut memory));
    }
    let epoch = primary.header().lineage.head_id();
    let window = |horizon| Command::AllowDeletions(DeletionWindow { horizon, epoch });
    assert_eq!(allowed, [window(LogIndex(0)), window(LogIndex(0)), window(LogIndex(0)), window(floor)]);
}

#[test]
fn the_leader_finishes_a_change_of_members_that_its_caller_has_left() {
    let (mut memory, late) = (PlanState::new(0), plan::JOINT_CONFIG_MAX_US + 1);
    let rounds =
        [(true, 10, false), (true, 9 + late, false), (true, 10 + late, true), (false, 2 * late, false), (true, 9 * late, false)];
    for (is_joint, now, is_due) in rounds {
        assert_eq!(memory.must_finish_membership_change(is_joint, now), is_due, "at {now}");
    }
}
