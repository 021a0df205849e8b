//! The recount and the repair. Each planted fault is found, and a repair corrects it although writers have gone on.

use crate::support::random::{Play, step};
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{MAX_FAULTS, PlantedFault, WORK_BUDGET, encode_entry, orphans, plant_fault, recount, recount_within, rewind};
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::*;
use proptest::prelude::*;

type H = History<Memory>;

/// More rounds than any repair or job of these tests needs.
const ROUNDS_MAX: usize = 20;

fn counted(h: &H) -> Recount {
    recount(&*h.store.read().unwrap(), &|_| {}).unwrap()
}

/// Fails if a recount finds a fault.
pub fn assert_sound(store: &impl Store) {
    let found = recount(&*store.read().unwrap(), &|_| {}).unwrap();
    assert!(found.faults.is_empty() && !found.index_is_broken, "{found:#?}");
    let HeldBytes { files, snapshots, trash, unlinked, removing, leaked } = found.held;
    assert_eq!((files + snapshots + trash + unlinked + removing, leaked), (found.bytes, 0));
}

pub fn plant(h: &H, fault: PlantedFault) {
    let mut kv = h.store.write().unwrap();
    plant_fault(&mut *kv, fault).unwrap();
    kv.commit().unwrap();
}

fn kinds(found: &Recount) -> Vec<FaultKind> {
    let mut kinds: Vec<FaultKind> = found.faults.iter().map(|fault| fault.kind).collect();
    kinds.dedup();
    kinds
}

/// Repairs, purges and runs jobs, as the command and the leader do, until nothing is left to do.
fn repair_all(h: &mut H) {
    for _ in 0..ROUNDS_MAX {
        let Some(repair) = counted(h).repair(false) else { break };
        h.control(Control::Repair(repair)).unwrap();
    }
    let inos = orphans(&*h.store.read().unwrap(), None, usize::MAX).unwrap();
    h.control(Control::Purge { inos }).unwrap();
    assert!((0..ROUNDS_MAX).any(|_| h.run_jobs().is_none()), "the jobs end");
}

/// `/d/f` has a slice of 100 bytes and a second name `/g`. `/copy` refers to the slice. `/d/sub` is an empty directory.
struct Tree {
    d: Ino,
    f: Ino,
    copy: Ino,
    sub: Ino,
    id: SliceId,
}

fn tree() -> (H, Tree) {
    let mut h = History::newest();
    let d = h.make(Ino::ROOT, "d", NewNode::Directory);
    let (f, sub) = (h.make(d, "f", NewNode::File), h.make(d, "sub", NewNode::Directory));
    let (copy, id) = (h.make(Ino::ROOT, "copy", NewNode::File), h.alloc(ALICE, 1));
    h.op(commit(f, vec![slice(id, 0, 0, 100)])).unwrap();
    h.op(link(f, Ino::ROOT, "g")).unwrap();
    h.op(share(f, copy, vec![shared(0, 100, id, 0)])).unwrap();
    (h, Tree { d, f, copy, sub, id })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn no_state_of_a_random_history_has_a_fault(steps in prop::collection::vec(step(), 1..60)) {
        let mut play = Play::new(Memory::new());
        for step in &steps {
            play.play(step);
            assert_sound(&play.history.store);
        }
    }
}

#[test]
fn a_sound_tree_is_counted() {
    let found = counted(&tree().0);
    assert_eq!((found.inodes, found.names, found.slices, found.bytes, found.fault_count()), (5, 5, 1, 100, 0));
    assert_eq!(found.held, HeldBytes { files: 100, ..HeldBytes::default() });
}

#[test]
fn each_wrong_count_is_found_and_repaired_while_writers_go_on() {
    let Tree { d, f, copy, sub, id } = tree().1;
    for (fault, kind, path) in [
        (PlantedFault::Usage { bytes: 7, inodes: 1 }, FaultKind::Usage, None),
        (PlantedFault::Links(d, 9), FaultKind::Links, Some("/d")),
        (PlantedFault::Links(f, 3), FaultKind::Links, Some("/g")),
        (PlantedFault::Links(f, 1), FaultKind::Links, Some("/d/f")),
        (PlantedFault::Links(copy, 0), FaultKind::Links, None),
        (PlantedFault::LostEntry(d, "f"), FaultKind::Links, Some("/g")),
        (PlantedFault::Parent(copy, d), FaultKind::Links, None),
        (PlantedFault::Parent(sub, Ino::ROOT), FaultKind::Tree, None),
        (PlantedFault::References(id, 5), FaultKind::References, Some("/g")),
        (PlantedFault::References(id, 0), FaultKind::References, Some("/g")),
        (PlantedFault::LostReference(id), FaultKind::References, Some("/copy")),
        (PlantedFault::LostExtent(copy), FaultKind::References, Some("/copy")),
    ] {
        let (mut h, _) = tree();
        plant(&h, fault);
        let found = counted(&h);
        assert_eq!((kinds(&found), found.faults[0].path.as_deref()), (vec![kind], path), "{fault:?}: {found:#?}");
        let (later, new) = (h.make(d, "later", NewNode::File), h.alloc(ALICE, 1));
        h.op(commit(later, vec![slice(new, 0, 0, 10)])).unwrap();
        h.make(d, "later directory", NewNode::Directory);
        h.control(Control::Repair(found.repair(false).unwrap())).unwrap();
        assert_sound(&h.store);
    }
}

#[test]
fn a_wrong_usage_of_a_quota_is_found_and_counted_again() {
    let d = tree().1.d;
    for target in [QuotaTarget::Volume, QuotaTarget::Directory(d), QuotaTarget::User(10), QuotaTarget::Group(20)] {
        let (mut h, _) = tree();
        h.control(Control::Quota(QuotaChange::Set { target, bytes: Some(1 << 30), inodes: None })).unwrap();
        repair_all(&mut h);
        let sound = farshore_meta::quotas(&*h.store.read().unwrap()).unwrap();
        plant(&h, PlantedFault::Charge(target, 4096));
        let found = counted(&h);
        assert_eq!((found.quotas, kinds(&found)), (1, vec![FaultKind::Quota]), "{target:?}: {found:#?}");
        repair_all(&mut h);
        assert_sound(&h.store);
        assert_eq!(farshore_meta::quotas(&*h.store.read().unwrap()).unwrap(), sound);
    }
}

#[test]
fn a_repair_is_applied_once_and_only_in_its_epoch() {
    let (mut h, _) = tree();
    plant(&h, PlantedFault::Usage { bytes: 7, inodes: 0 });
    let repair = Control::Repair(counted(&h).repair(false).unwrap());
    h.control(repair.clone()).unwrap();
    assert_eq!(h.control(repair), Err(ErrorKind::Changed));
    assert_sound(&h.store);
    plant(&h, PlantedFault::Usage { bytes: 7, inodes: 0 });
    let repair = Control::Repair(counted(&h).repair(false).unwrap());
    h.start(EU, 0);
    assert_eq!(h.control(repair), Err(ErrorKind::Changed));
}

#[test]
fn the_names_of_a_file_that_has_changed_since_wait_for_the_next_recount() {
    let (mut h, Tree { f, .. }) = tree();
    plant(&h, PlantedFault::Links(f, 7));
    let repair = counted(&h).repair(false).unwrap();
    h.op(link(f, Ino::ROOT, "third")).unwrap();
    h.control(Control::Repair(repair)).unwrap();
    assert_eq!(h.attr(f).nlink, 8);
    repair_all(&mut h);
    assert_eq!(h.attr(f).nlink, 3);
    assert_sound(&h.store);
}

#[test]
fn law_20_a_rewind_undoes_a_repair() {
    let (mut h, Tree { f, id, .. }) = tree();
    plant(&h, PlantedFault::Links(f, 1));
    plant(&h, PlantedFault::References(id, 4));
    let (before, found) = (h.rows(Space::Shared), counted(&h));
    h.control(Control::Repair(found.repair(false).unwrap())).unwrap();
    assert_sound(&h.store);
    let mut kv = h.store.write().unwrap();
    rewind(&mut *kv, found.index).unwrap();
    kv.commit().unwrap();
    assert!(h.rows(Space::Shared) == before);
}

#[test]
fn law_26_a_repair_has_golden_bytes() {
    let (ino, slice, order) = (Ino(2), SliceId(3), ExtentOrder { index: LogIndex(4), sub: 5 });
    let corrections = vec![
        Correction::Usage { bytes: -1, inodes: 1 },
        Correction::Subdirectories { ino, by: 2 },
        Correction::Names { ino, parents: vec![(Ino(1), 2)] },
        Correction::Orphan { ino },
        Correction::Reclaim { ino },
        Correction::Reference { slice, ino, chunk: 6, order },
        Correction::References { slice, by: -2 },
        Correction::Quotas,
        Correction::Import { ino },
    ];
    let repair = Repair { epoch: EpochId { number: 1, cluster: US }, index: LogIndex(9), corrections };
    let bytes = encode_entry(&History::newest().entry(SharedBody::Control(Control::Repair(repair))));
    let golden = ["01000909", "000102", "010204", "0202010102", "0302", "0402", "050302060405", "060303", "07", "0802"].concat();
    assert!(farshore_mutate::hex(&bytes).ends_with(&golden), "{}", farshore_mutate::hex(&bytes));
}

#[test]
fn a_lost_name_or_slice_is_reported_and_nothing_is_freed_for_it() {
    let Tree { d, f, copy, .. } = tree().1;
    for (fault, kind) in [
        (PlantedFault::LostEntry(Ino::ROOT, "copy"), FaultKind::Tree),
        (PlantedFault::LostInode(f), FaultKind::Slices),
        (PlantedFault::LostInode(d), FaultKind::Tree),
    ] {
        let (mut h, _) = tree();
        plant(&h, fault);
        repair_all(&mut h);
        let found = counted(&h);
        assert!(found.faults.iter().any(|fault| fault.kind == kind && !fault.repairable), "{fault:?}: {found:#?}");
        assert_eq!((found.index_is_broken, h.attr(copy).size), (kind == FaultKind::Slices, 100));
    }
}

#[test]
fn a_directory_that_is_its_own_ancestor_is_found() {
    let (h, Tree { d, sub, .. }) = tree();
    plant(&h, PlantedFault::Parent(d, sub));
    assert!(counted(&h).faults.iter().any(|fault| fault.inode == Some(d) && fault.what.contains("no path leads to it")));
}

#[test]
fn a_node_whose_rows_do_not_have_their_digest_corrects_nothing() {
    let (h, Tree { d, .. }) = tree();
    plant(&h, PlantedFault::Links(d, 9));
    let (key, _) = h.rows(Space::Shared).into_iter().rfind(|(key, _)| key[0] == b'i').unwrap();
    let mut kv = h.store.write().unwrap();
    kv.put(Space::Shared, &key, &[0xff]).unwrap();
    kv.commit().unwrap();
    let found = counted(&h);
    assert!(kinds(&found).contains(&FaultKind::Store) && kinds(&found).contains(&FaultKind::Links), "{found:#?}");
    assert_eq!(found.repair(false), None);
}

#[test]
fn bytes_count_for_the_first_holder_that_needs_them() {
    let (mut h, Tree { d, .. }) = tree();
    h.op(unlink(d, "f")).unwrap();
    h.op(unlink(Ino::ROOT, "g")).unwrap();
    assert_eq!(counted(&h).held, HeldBytes { files: 100, ..HeldBytes::default() }, "the copy still shows the slice");
    h.control(Control::TrashDays(1)).unwrap();
    h.op(unlink(Ino::ROOT, "copy")).unwrap();
    assert_eq!(counted(&h).held, HeldBytes { trash: 100, ..HeldBytes::default() });
    assert_sound(&h.store);
    h.control(Control::EmptyTrash).unwrap();
    assert_eq!(counted(&h).held, HeldBytes { unlinked: 100, ..HeldBytes::default() });
    assert_sound(&h.store);
}

#[test]
fn a_snapshot_holds_the_bytes_that_no_file_shows_any_more() {
    let (mut h, Tree { f, copy, .. }) = tree();
    let create = farshore_types::snapshot::SnapshotChange::Create { name: "s".to_owned(), path: "/".to_owned(), nonce: 1 };
    h.control(Control::Snapshot(create)).unwrap();
    for ino in [f, copy] {
        h.op(Op::Truncate { ino, size: 0 }).unwrap();
        assert_sound(&h.store);
    }
    for _ in 0..ROUNDS_MAX {
        assert_eq!(counted(&h).held, HeldBytes { snapshots: 100, ..HeldBytes::default() });
        h.run_jobs();
        assert_sound(&h.store);
    }
}

/// Checks that so many bytes are reported as leaked, and that a repair frees them.
fn assert_leak_is_freed(mut h: H, bytes: u64) {
    let found = counted(&h);
    assert!(found.held.leaked == bytes && kinds(&found).contains(&FaultKind::Leak), "{found:#?}");
    repair_all(&mut h);
    assert_sound(&h.store);
    assert_eq!(counted(&h).bytes, found.bytes - bytes);
}

#[test]
fn law_13_an_orphan_that_no_purge_would_find_is_freed() {
    let (mut h, _) = tree();
    let (ino, id) = (h.make(Ino::ROOT, "leak", NewNode::File), h.alloc(ALICE, 1));
    h.op(commit(ino, vec![slice(id, 0, 0, 30)])).unwrap();
    h.op(unlink(Ino::ROOT, "leak")).unwrap();
    plant(&h, PlantedFault::LostOrphan(ino));
    assert_leak_is_freed(h, 30);
}

#[test]
fn law_13_a_detached_slice_that_nothing_refers_to_is_freed() {
    let (mut h, Tree { f, copy, .. }) = tree();
    h.op(Op::Truncate { ino: f, size: 0 }).unwrap();
    plant(&h, PlantedFault::LostExtent(copy));
    assert_leak_is_freed(h, 100);
}

#[test]
fn law_13_extents_whose_job_is_lost_are_freed() {
    let (mut h, _) = tree();
    let (ino, first) = (h.make(Ino::ROOT, "large", NewNode::File), h.alloc(ALICE, 3));
    // The blocks of each slice take the whole budget of an entry.
    let size = WORK_BUDGET as u32 * BLOCK;
    for chunk in 0..3 {
        h.op(commit(ino, vec![slice(SliceId(first.0 + u64::from(chunk)), chunk, 0, size)])).unwrap();
    }
    h.op(Op::Truncate { ino, size: 0 }).unwrap();
    assert_sound(&h.store);
    let removing = counted(&h).held.removing;
    assert!(removing > 0);
    plant(&h, PlantedFault::LostReclaim(ino));
    assert_leak_is_freed(h, removing);
}

#[test]
fn law_27_several_passes_count_as_one_does_and_further_faults_are_only_counted() {
    let (mut h, Tree { d, .. }) = tree();
    let files: Vec<Ino> = (0..6).map(|at| h.make(Ino::ROOT, &format!("f{at}"), NewNode::File)).collect();
    for (at, ino) in files.iter().enumerate() {
        h.op(link(*ino, d, &format!("l{at}"))).unwrap();
    }
    plant(&h, PlantedFault::Links(files[4], 5));
    let in_passes = recount_within(&*h.store.read().unwrap(), &|_| {}, 1).unwrap();
    assert_eq!((in_passes.fault_count(), &in_passes), (1, &counted(&h)));
    let names: Vec<String> = (0..=MAX_FAULTS).map(|at| at.to_string()).collect();
    for names in names.chunks(250) {
        h.acknowledged = h.used[&ALICE];
        let requests = names.iter().map(|name| h.request(ALICE, make(d, name, NewNode::File))).collect();
        h.apply(SharedBody::Batch(requests));
    }
    let mut kv = h.store.write().unwrap();
    let entries = rows(&*kv, Space::Shared).into_iter().filter(|(key, _)| key[0] == b'e');
    entries.for_each(|(key, _)| kv.delete(Space::Shared, &key).unwrap());
    kv.commit().unwrap();
    let found = counted(&h);
    assert!(found.faults.len() == MAX_FAULTS && found.more_faults > 0, "{}", found.fault_count());
}

#[test]
fn a_walk_to_the_root_reports_a_circle_at_once() {
    let (h, Tree { d, sub, .. }) = tree();
    plant(&h, PlantedFault::Parent(d, sub));
    // A thousand walks up to the greatest depth would take hours.
    assert!((0..1000).all(|_| farshore_meta::top_above(&*h.store.read().unwrap(), sub).is_err()));
}
