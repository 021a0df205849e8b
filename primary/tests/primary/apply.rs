//! Applies one cluster's log, entry by entry, to a store in memory (laws 1, 3, 7, 8, 19, 20).

use crate::cluster::{Cluster, EU, FREEZE, US, history, primary, refusal, reset, volume};
use farshore_meta::kv::{Space, Store};
use farshore_primary::raft::types::{Refusal, Response};
use farshore_primary::{Proposal, local, newest_lineage, role};
use farshore_syncer::LocalOp;
use farshore_types::*;

fn entries() -> Vec<SharedEntry> {
    let id = EpochId { number: 1, cluster: US };
    let epoch = Epoch { id, ..Epoch::default() };
    let bodies = [
        SharedBody::Control(Control::Start { epoch, slot: Slot::of(US, 0).unwrap() }),
        SharedBody::Control(Control::Format(volume())),
        SharedBody::Control(FREEZE),
    ];
    bodies.into_iter().enumerate().map(|(at, body)| SharedEntry { epoch: id, time: LogTime(at as u64 + 1), body }).collect()
}

fn lineage_of_entries() -> Lineage {
    let id = EpochId { number: 1, cluster: US };
    Lineage(vec![Epoch { id, ..Epoch::default() }])
}

#[test]
fn law_1_indices_are_dense_and_only_shared_entries_have_one() {
    let mut us = primary();
    assert_eq!(us.position().0, LogIndex(3));
    us.apply(&Proposal::Follow { lineage: us.position().3 });
    us.apply(&Proposal::Trim { below: LogIndex(0) });
    assert_eq!(us.position().0, LogIndex(3), "local entries take none");
    assert!(matches!(us.make(1, "a"), Response::Shared { index: LogIndex(4), .. }));
    let kv = us.store.read().unwrap();
    let at = local::position(&*kv, LogIndex(4)).unwrap().unwrap();
    assert_eq!((at.raft, at.chain), (RaftIndex(6), us.position().1), "its place in the Raft log is remembered");
}

#[test]
fn law_3_the_judge_in_apply_lets_each_entry_in_once_and_only_in_order() {
    let (entries, mut eu) = (entries(), Cluster::new(EU));
    let proposals = history(&entries);
    assert_eq!(refusal(&eu.apply(&proposals[0])), Some(Refusal::Fenced), "nothing is followed yet");
    eu.apply(&Proposal::Follow { lineage: lineage_of_entries() });
    assert_eq!(refusal(&eu.apply(&proposals[1])), Some(Refusal::Gap));
    assert_eq!(refusal(&eu.apply(&proposals[0])), None);
    assert_eq!(refusal(&eu.apply(&proposals[0])), Some(Refusal::Duplicate), "law 3: a second leader proposes it again");
    assert_eq!(refusal(&eu.apply(&proposals[1])), None);
    let Proposal::Mirrored { index, epoch, canonical, .. } = proposals[2].clone() else { unreachable!() };
    let forked = Proposal::Mirrored { index, previous: Chain([1; 32]), epoch, canonical: canonical.clone() };
    assert_eq!(refusal(&eu.apply(&forked)), Some(Refusal::Fork));
    let previous = eu.position().1;
    let other = EpochId { number: 1, cluster: EU };
    let fenced = Proposal::Mirrored { index, previous, epoch: other, canonical };
    assert_eq!(refusal(&eu.apply(&fenced)), Some(Refusal::Fenced), "law 8: the same number of another cluster");
    let before = eu.rows();
    assert_eq!(refusal(&eu.apply(&proposals[0])), Some(Refusal::Duplicate));
    assert_eq!(eu.rows(), before, "a refused entry changes nothing");
}

#[test]
fn a_mirror_applies_to_the_same_state_and_digest() {
    let mut eu = Cluster::new(EU);
    let entries = entries();
    eu.apply(&Proposal::Follow { lineage: lineage_of_entries() });
    for proposal in history(&entries) {
        assert_eq!(refusal(&eu.apply(&proposal)), None);
    }
    let mut us = Cluster::new(US);
    for entry in &entries {
        us.apply(&Proposal::Shared(farshore_meta::encode_entry(entry)));
    }
    assert_eq!(us.position(), eu.position());
    assert_eq!(us.rows(), eu.rows());
}

#[test]
fn law_15_an_entry_changes_the_ledger_of_a_region_without_a_cluster_and_says_what_it_did() {
    let (mut us, ap) = (Cluster::new(US), RegionId(2));
    us.start(1, Slot::of(US, 0).unwrap());
    let mut volume = volume();
    volume.regions.push(RegionRecord::first(ap, "ap", None, Uuid([9; 16])));
    us.shared(SharedBody::Control(Control::Format(volume)));
    let pause = LocalOp::Pause { until: ControlTime(5), reason: "r".into(), by: "b".into() };
    let response = us.shared(SharedBody::Control(Control::Ledger { region: ap, op: pause.encode() }));
    assert!(matches!(response, Response::Shared { ledger: Some(answer), .. } if answer.done));
    let kv = us.store.read().unwrap();
    let ledger = farshore_meta::region_view(&*kv, ap).unwrap().unwrap();
    assert!(farshore_syncer::pause(&ledger).unwrap().is_some());
    assert_eq!(farshore_syncer::pause(&*kv).unwrap(), None, "the cluster's own region goes on");
}

#[test]
fn law_7_a_start_needs_the_next_slot_and_a_higher_number() {
    let mut us = primary();
    let slot = |start| Slot::of(US, start).unwrap();
    assert_eq!(refusal(&us.start(2, slot(0))), Some(Refusal::StaleStart), "a used slot");
    assert_eq!(refusal(&us.start(1, slot(1))), Some(Refusal::StaleStart), "a number that was heard");
    assert_eq!(refusal(&us.start(2, slot(1))), None);
    assert_eq!(us.position().3.head_id(), EpochId { number: 2, cluster: US });
}

#[test]
fn law_8_a_cluster_that_is_not_the_head_writes_nothing() {
    let mut eu = Cluster::new(EU);
    eu.apply(&Proposal::Follow { lineage: lineage_of_entries() });
    for proposal in history(&entries()[..2]) {
        eu.apply(&proposal);
    }
    let before = eu.rows();
    assert_eq!(refusal(&eu.shared(SharedBody::Control(FREEZE))), Some(Refusal::WrongEpoch));
    assert_eq!(eu.rows(), before);
}

#[test]
fn laws_19_and_21_a_cluster_s_role_is_what_its_state_says() {
    let role = |cluster: &Cluster| role(&*cluster.store.read().unwrap(), cluster.id).unwrap();
    let mut eu = Cluster::new(EU);
    assert_eq!(role(&eu), Role::Unassigned);
    eu.apply(&Proposal::Home { volume: volume() });
    eu.apply(&Proposal::Follow { lineage: lineage_of_entries() });
    assert_eq!(role(&eu), Role::Mirror, "before its first entry");
    let newest = |cluster: &Cluster| cluster.read(newest_lineage).head().map(|epoch| (epoch.id.number, epoch.id.cluster));
    assert_eq!(newest(&eu), Some((1, US)), "it knows whom it follows");
    let mut us = Cluster::new(US);
    let mut roles = vec![];
    for (entry, mirrored) in entries().iter().zip(history(&entries())) {
        us.apply(&Proposal::Shared(farshore_meta::encode_entry(entry)));
        eu.apply(&mirrored);
        roles.push((role(&us), role(&eu)));
    }
    let (primary, mirror) = (Role::Primary, Role::Mirror);
    assert_eq!(roles, [(primary, mirror), (primary, mirror), (Role::Frozen, mirror)]);
    let (start, chain, _, mut lineage) = us.position();
    let (id, parent) = (EpochId { number: 2, cluster: EU }, lineage.head_id());
    lineage.0.push(Epoch { id, parent, start, chain, planned: true, failovers: 0 });
    assert_eq!(newest(&us), Some((1, US)));
    us.apply(&Proposal::Follow { lineage: lineage.clone() });
    assert_eq!((role(&us), newest(&us)), (Role::Mirror, Some((2, EU))), "it has nothing to undo");
    let (id, start) = (EpochId { number: 3, cluster: EU }, LogIndex(2));
    let chain = us.read(|kv| farshore_meta::chain_at(kv, start)).unwrap();
    lineage.0[1] = Epoch { id, parent, start, chain, planned: false, failovers: 1 };
    us.apply(&Proposal::Follow { lineage });
    assert_eq!((role(&us), newest(&us)), (Role::Fenced, Some((3, EU))), "the newest history lacks its last entry");
    assert!([Role::Primary, Role::Frozen].into_iter().all(Role::is_primary));
    assert!(![Role::Unassigned, Role::Fenced, Role::Mirror].into_iter().any(Role::is_primary));
}

#[test]
fn law_21_frozen_it_takes_no_request_until_the_next_start() {
    let mut us = primary();
    assert_eq!(refusal(&us.shared(SharedBody::Control(FREEZE))), None);
    assert_eq!(refusal(&us.make(1, "a")), Some(Refusal::Frozen));
    assert_eq!(refusal(&us.start(2, Slot::of(US, 1).unwrap())), None);
    assert_eq!(refusal(&us.make(1, "a")), None);
}

#[test]
fn law_20_a_rewind_goes_back_to_what_was_and_numbers_are_not_used_again() {
    let mut us = primary();
    let (rows, position) = (us.rows(), us.position());
    us.make(1, "a");
    us.make(2, "b");
    us.start(2, Slot::of(US, 1).unwrap());
    let lineage = position.3.clone();
    assert!(matches!(us.apply(&Proposal::Rewind { to: position.0, lineage }), Response::Shared { .. }));
    assert_eq!((us.rows(), us.position()), (rows, position.clone()));
    assert!(local::position(&*us.store.read().unwrap(), position.0.next()).unwrap().is_none());
    let again = us.start(2, Slot::of(US, 1).unwrap());
    assert_eq!(refusal(&again), Some(Refusal::StaleStart), "law 7: the counters were not rewound");
    assert_eq!(refusal(&us.start(3, Slot::of(US, 2).unwrap())), None);
    let above = Proposal::Rewind { to: LogIndex(99), lineage: Lineage::default() };
    assert_eq!(refusal(&us.apply(&above)), Some(Refusal::Gap));
}

#[test]
fn law_20_below_the_trimmed_before_images_there_is_no_rewind() {
    let mut us = primary();
    us.make(1, "a");
    us.apply(&Proposal::Trim { below: LogIndex(3) });
    let rows = us.rows();
    let refused = us.apply(&Proposal::Rewind { to: LogIndex(1), lineage: us.position().3 });
    assert_eq!(refusal(&refused), Some(Refusal::CannotRewind));
    assert_eq!(us.rows(), rows);
}

#[test]
fn law_19_a_snapshot_takes_effect_whole_or_not_at_all() {
    let mut us = primary();
    us.make(1, "a");
    let digest = us.position().2;
    let mut eu = Cluster::new(EU);
    assert_eq!(refusal(&reset(&us, Digest(digest.0 ^ 1), &mut eu)), Some(Refusal::Fork), "another digest");
    assert_eq!(eu.position().0, LogIndex(0));
    assert_eq!(refusal(&reset(&us, digest, &mut eu)), None);
    assert_eq!((eu.rows(), eu.position()), (us.rows(), us.position()));
    let kv = eu.store.read().unwrap();
    assert_eq!(farshore_syncer::home(&*kv).unwrap().unwrap().region, RegionId(1), "it keeps its own region's ledger now");
    assert!(farshore_syncer::history(&*kv).unwrap().pending, "law 13: the history is owed");
    assert_eq!(kv.scan(Space::Local, b"Z", Some(b"[")).unwrap().count(), 0, "nothing is left staged");
}
