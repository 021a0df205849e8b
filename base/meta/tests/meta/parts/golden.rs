//! Law 26 for the rows and entries of zones, and that a volume with one zone stores none of them.

use super::*;
use crate::golden::{self, mutate_entries};
use farshore_meta::encode_entry;
use farshore_meta::kv::Space;
use farshore_mutate::hex;
use farshore_types::zone::Notice;
use std::collections::BTreeSet;

const TAGS: &[u8] = b"@/>";
const EU_BUCKET: BucketId = BucketId { region: RegionId(1), ..US_BUCKET };

/// Two histories with every kind of entry, order, step and row.
fn every_row() -> Zones {
    let mut z = Zones::new();
    z.0[0].op(Op::UseBucket { bucket: EU_BUCKET }).unwrap();
    z.govern(Control::TrashDays(1)).unwrap();
    let [kept, revived] = ["kept", "revived"].map(|name| z.place(ROOT, name).unwrap());
    let carrier = z.mkdir(ROOT, "carrier");
    z.place(carrier, "carried").unwrap();
    z.step(kept, PartOp::Spread { directory: kept, on: true }).unwrap();
    every_row_of_quotas(&mut z, kept);
    z.detach(revived, rmdir(ROOT, "revived")).unwrap();
    z.step(revived, PartOp::Revive { top: revived, above: ZoneId::FIRST }).unwrap();
    let inherited = Inherited { gid: Some(7), default_acl: None };
    let abandoned = ExtendedOp::Part(PartOp::MakeTop { above: ZoneId::FIRST, inherited, mode: 0o700, uid: 10, gid: 20 });
    let top = attr(z.0[1].apply_op(BOB, abandoned).outcomes.remove(0)).ino;
    z.govern(Control::CloseSession { session: BOB }).unwrap();
    z.0[1]
        .control(Control::Zone(ZoneChange::Settle { top, session: BOB, has_junction: false, after: LogIndex(u64::MAX) }))
        .unwrap();
    for control in [Control::RosterAdd { cluster: EU }, Control::Zone(ZoneChange::Cut), Control::Zone(ZoneChange::Changed)] {
        z.govern(control).unwrap();
    }
    assert_eq!(z.attempt(1, ALICE, make(kept, "waits", NewNode::File)), Err(Busy));
    z.0[0].control(token(1, carrier)).unwrap();
    let attach = attach(carrier, "waits", revived);
    assert_eq!(z.attempt(0, ALICE, ExtendedOp::Part(attach)), Err(Busy));
    z.0[0].control(Control::Expire { session: ALICE }).unwrap();
    z.0[0].control(freeze(EU)).unwrap();
    let first = z.0[0].header();
    z.0[1].control(Control::Zone(ZoneChange::Enter { cut: first.zones.unwrap().entered.cut, freeze: first.frozen })).unwrap();
    z
}

/// Leaves a full quota on a directory of zone 1, with a part below it.
fn every_row_of_quotas(z: &mut Zones, directory: Ino) {
    let early = z.place(directory, "early").unwrap();
    z.govern(quota(QuotaTarget::Directory(directory), 3)).unwrap();
    z.place(directory, "late").unwrap();
    z.govern(quota(QuotaTarget::Directory(directory), 4)).unwrap();
    assert_eq!([early, directory].map(|directory| z.fill(directory, "f")), [2, 0]);
    z.govern(quota(QuotaTarget::Directory(Ino(directory.0 + 99)), 1)).unwrap();
}

/// Three more histories, with the entries and rows of moves.
fn every_row_of_moves() -> Vec<History<Memory>> {
    let (mut v, a, file) = moves::with_file();
    let [first, one, two] = [0, 1, 2].map(ZoneId);
    v.govern(quota(QuotaTarget::Volume, 99)).unwrap();
    v.make(a, "gone", NewNode::File);
    v.make(a, "stays", NewNode::Directory);
    v.op(set_xattr(file, b"user.a", b"b")).unwrap();
    let moved = v.any_move();
    [(one, Purpose::Visit), (first, Purpose::Return { since: LogTime(5) })]
        .into_iter()
        .for_each(|(to, why)| v.transfer(a, to, why).unwrap());
    v.tidy();
    [(one, moved), (two, Purpose::Visit)].into_iter().for_each(|(to, why)| v.transfer(a, to, why).unwrap());
    let gone = attr(v.op(unlink(a, "gone"))).ino;
    v.zone(two).control(Control::Purge { inos: vec![gone] }).unwrap();
    let stayed = vec![(ROOT, first, v.transfer(ROOT, one, moved).unwrap_err())];
    v.step(first, MoveChange::End { number: 1, end: MoveEnd::Done { stayed, more: 2 } }).unwrap();
    v.step(first, MoveChange::Stay(vec![gone])).unwrap();
    v.step(first, MoveChange::Notices { from: two, notices: vec![(9, Notice::Purged(Ino(99)))], overtakes: true }).unwrap();
    v.prepare(a, one, Purpose::Visit).unwrap();
    v.step(two, MoveChange::Permit { number: 6, ways: vec![vec![a]] }).unwrap();
    v.0
}

/// And three with those of snapshots, clones and the balancer.
fn every_row_of_copies() -> Vec<History<Memory>> {
    let ((mut v, a, _), [first, one]) = (moves::with_file(), [0, 1].map(ZoneId));
    let to = v.make(ROOT, "to", NewNode::Directory);
    v.govern(token(1, to)).unwrap();
    v.attempt(ALICE, ExtendedOp::Part(PartOp::Pin { directory: to, on: true })).unwrap();
    v.step(
        first,
        MoveChange::Balance(vec![PlannedMove { directory: a, from: first, to: one, measure: Measure::Size, amount: 2 }]),
    )
    .unwrap();
    v.transfer(a, one, Purpose::Balance(1)).unwrap();
    v.step(one, MoveChange::Pin(a)).and(v.step(first, MoveChange::Balancing(false))).unwrap();
    for (name, path) in [("failed", "/a/none"), ("ready", "/a")] {
        v.govern(copies::create(name, path)).unwrap();
        while v.snapshot_round() {}
    }
    let (clone, open) = v.begin_clone(a, to);
    v.fill(open, |_| ()).and_then(|()| v.finish(clone, to)).unwrap();
    v.begin_clone(a, to);
    v.govern(copies::create("unfinished", "/a")).unwrap();
    v.settle();
    v.0
}

/// And three with those of a carry into a quota, and of one that is ready.
fn every_row_of_carries() -> Vec<History<Memory>> {
    let (mut v, [a, b], _) = carries::two_directories();
    v.govern(quota(QuotaTarget::Directory(b), 9)).unwrap();
    assert_eq!([moving(a, "f", b, "g"), moving(a, "f", b, "g")].map(|rename| v.carry(&rename)), [Ok(Reply::Done), Err(NotFound)]);
    v.prepare_carry(&moving(b, "g", a, "f"));
    v.0
}

fn histories() -> impl Iterator<Item = History<Memory>> {
    every_row().0.into_iter().chain(every_row_of_moves()).chain(every_row_of_copies()).chain(every_row_of_carries())
}

fn is_of_zones(entry: &&SharedEntry) -> bool {
    match &entry.body {
        SharedBody::Control(control) => matches!(control, Control::Zone(_)),
        SharedBody::Batch(requests) => matches!(requests[0].op, AnyOp::Extended(ExtendedOp::Part(_))),
    }
}

#[test]
fn law_26_the_rows_and_entries_of_zones_have_golden_bytes() {
    let (mut text, mut kinds) = (String::new(), BTreeSet::new());
    for zone in histories() {
        let mut rows = zone.rows(Space::Shared);
        kinds.extend(rows.iter().filter(|(key, _)| TAGS.contains(&key[0])).map(|(key, _)| (key[0], key[1])));
        rows.retain(|(key, _)| TAGS.contains(&key[0]) || b"hiUPn".contains(&key[0]));
        text += &golden::text(&rows);
        text.extend(zone.log.iter().filter(is_of_zones).map(|entry| hex(&encode_entry(entry)) + "\n"));
    }
    assert_eq!(kinds.len(), 36, "a kind of row is missing: {kinds:?}");
    assert!(text == include_str!("../golden/zones.txt"), "rows or entries changed:\n{text}");
}

#[test]
fn law_26_the_zone_of_a_spread_name_never_changes() {
    assert_eq!([&b"ada"[..], b"project-2027", &[255; 255]].map(|name| spread(name, 1000).0), [550, 279, 794]);
}

#[test]
fn no_mutation_of_an_entry_of_zones_stops_apply() {
    histories().for_each(|zone| mutate_entries(&zone.log, farshore_mutate::count() / 4));
}

/// The history passes each place at which apply would write for zones. The golden bytes of version 1 fix the header without a field.
#[test]
fn law_26_a_single_zone_stores_nothing_of_zones_and_a_second_one_rewrites_no_file() {
    let mut h = History::newest();
    h.open(BOB);
    h.op(Op::UseBucket { bucket: EU_BUCKET }).unwrap();
    let [a, _] = ["a", "b"].map(|name| h.make(ROOT, name, NewNode::Directory));
    let (file, id) = (h.make(a, "f", NewNode::File), h.alloc(ALICE, 1));
    for op in [commit(file, vec![slice(id, 0, 3, 9)]), moving(ROOT, "b", a, "b"), rmdir(a, "b")] {
        h.op(op).unwrap();
    }
    for control in [Control::RosterAdd { cluster: EU }, Control::Expire { session: BOB }, freeze(EU)] {
        h.control(control).unwrap();
    }
    h.start(EU, 0);
    let alone = h.rows(Space::Shared);
    assert!(alone.iter().all(|(key, value)| !TAGS.contains(&key[0]) && (key[0] != b'h' || value[0] >> 4 == 1)), "{alone:?}");

    h.control(Control::Zone(ZoneChange::Add(ZoneId(1)))).unwrap();
    let (alone, first) = (BTreeSet::from_iter(alone), BTreeSet::from_iter(h.rows(Space::Shared)));
    let changed = BTreeSet::from_iter(alone.symmetric_difference(&first).map(|(key, _)| char::from(key[0])));
    assert_eq!(String::from_iter(changed), "@dgh", "only orders, the digest, the settings and the header change");
}
