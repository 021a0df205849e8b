//! Quotas: what they count, what they refuse, and that usage always equals a recount.

mod links;
mod removed;
mod scopes;

use crate::support::random::{Play, step};
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{Event, WORK_BUDGET, miscounts, quotas, rewind};
use farshore_types::quota::{Amount, Gauge, QuotaChange, QuotaTarget, SPACE_UNIT, UsageView, WHOLE_JOURNAL};
use farshore_types::*;
use proptest::prelude::*;

/// The owner of what the helpers make.
const OWNER: QuotaTarget = QuotaTarget::User(10);
const FULL: Outcome = Err(ErrorKind::QuotaExceeded);

/// Limits space, in units, and inodes; 0 means no limit.
fn setting(target: QuotaTarget, units: u64, inodes: u64) -> Control {
    Control::Quota(QuotaChange::Set { target, bytes: Some(units * SPACE_UNIT), inodes: Some(inodes) })
}

fn set(h: &mut History<Memory>, target: QuotaTarget, units: u64, inodes: u64) {
    h.control(setting(target, units, inodes)).unwrap();
}

/// The units and the inodes that a quota uses, after a comparison of all usage with a recount.
fn used(h: &History<Memory>, target: QuotaTarget) -> (u64, u64) {
    let kv = h.store.read().unwrap();
    assert_eq!(miscounts(&*kv).unwrap(), []);
    let quota = quotas(&*kv).unwrap().quotas.into_iter().find(|quota| quota.target == target).unwrap();
    (quota.used.bytes / SPACE_UNIT, quota.used.inodes)
}

fn view(h: &History<Memory>, ino: Ino) -> UsageView {
    let Ok(QueryReply::Usage(view)) = h.query(Query::Usage { ino }) else { panic!("no usage") };
    view
}

fn resize(ino: Ino, units: u64) -> Op {
    Op::Truncate { ino, size: units * SPACE_UNIT }
}

fn chown(ino: Ino, uid: u32) -> Op {
    Op::SetAttr { ino, mode: None, uid: Some(uid), gid: None, atime: None, mtime: None }
}

fn with_directory(units: u64, inodes: u64) -> (History<Memory>, Ino, QuotaTarget) {
    let mut h = History::newest();
    let dir = h.make(Ino::ROOT, "d", NewNode::Directory);
    set(&mut h, QuotaTarget::Directory(dir), units, inodes);
    (h, dir, QuotaTarget::Directory(dir))
}

fn finish_jobs(h: &mut History<Memory>) {
    assert!((0..100).any(|_| h.run_jobs().is_none()), "the jobs end");
}

/// The reference model: adds up listings, and compares each directory's totals with them.
fn listed(h: &History<Memory>, ino: Ino) -> Amount {
    let Ok(QueryReply::Entries { entries, .. }) = h.query(Query::ReadDir { ino, after: None, limit: 4096 }) else { panic!() };
    let mut total = Amount::ZERO;
    for DirEntry { attr, .. } in entries {
        total = total.plus(Amount::of_inode(if attr.kind == NodeKind::File { attr.size } else { 0 }));
        if attr.kind == NodeKind::Directory {
            total = total.plus(listed(h, attr.ino));
        }
    }
    assert_eq!(view(h, ino).tree, Some(total));
    total
}

#[test]
fn a_refused_write_changes_nothing_and_the_data_before_it_stays() {
    let (mut h, dir, target) = with_directory(2, 0);
    let (file, first) = (h.make(dir, "f", NewNode::File), h.alloc(ALICE, 2));
    assert_eq!(view(&h, file).max_length, Some((8192, ErrorKind::QuotaExceeded)));
    h.op(commit(file, vec![slice(first, 0, 0, 8192)])).unwrap();
    let (more, before) = (commit(file, vec![slice(SliceId(first.0 + 1), 0, 8192, 1)]), h.attr(file));
    let refused = h.apply_op(ALICE, more.clone());
    assert_eq!(refused.outcomes, [FULL]);
    assert!(refused.changes.added.is_empty() && refused.changes.touched.is_empty());
    assert_eq!((h.attr(file), h.slices(file, 0).len(), used(&h, target)), (before, 1, (2, 1)));
    assert_eq!(view(&h, dir).space, Some(Gauge { limit: 8192, used: 8192 }));
    set(&mut h, target, 3, 0);
    h.op(more).unwrap();
}

#[test]
fn the_requests_of_one_entry_never_overshoot() {
    let (mut h, dir, target) = with_directory(0, 7);
    let requests = (0..10).map(|n| h.request(ALICE, make(dir, &format!("f{n}"), NewNode::File))).collect();
    let outcomes = h.apply(SharedBody::Batch(requests)).outcomes;
    assert_eq!(outcomes[7..], [FULL; 3]);
    assert_eq!((used(&h, target), listed(&h, dir).inodes), ((7, 7), 7));
}

#[test]
fn a_directory_counts_each_name_and_an_owner_each_inode() {
    let (mut h, dir, target) = with_directory(6, 0);
    set(&mut h, OWNER, 100, 0);
    let file = h.make(dir, "f", NewNode::File);
    h.op(resize(file, 3)).unwrap();
    h.op(link(file, dir, "g")).unwrap();
    assert_eq!((used(&h, target), used(&h, OWNER)), ((6, 2), (4, 2)));
    assert_eq!(h.op(link(file, dir, "h")), FULL);
    h.op(unlink(dir, "f")).unwrap();
    assert_eq!((used(&h, target), used(&h, OWNER)), ((3, 1), (4, 2)));
}

#[test]
fn a_tree_moves_in_only_if_it_fits_and_the_full_volume_has_no_space() {
    let (mut h, dir, target) = with_directory(4, 0);
    let tree = h.make(Ino::ROOT, "t", NewNode::Directory);
    let file = h.make(tree, "f", NewNode::File);
    h.op(resize(file, 4)).unwrap();
    let inward = rename(Ino::ROOT, "t", dir, "t", RenameMode::Replace);
    assert_eq!(h.op(inward.clone()), FULL);
    h.op(resize(file, 3)).unwrap();
    h.op(inward).unwrap();
    h.op(rename(tree, "f", dir, "f", RenameMode::Replace)).unwrap();
    assert_eq!((used(&h, target), listed(&h, Ino::ROOT).inodes), ((4, 2), 3));
    set(&mut h, QuotaTarget::Volume, 0, 3);
    assert_eq!(h.op(make(Ino::ROOT, "x", NewNode::File)), Err(ErrorKind::NoSpace));
}

#[test]
fn a_file_that_is_unlinked_or_replaced_while_open_is_credited_once() {
    let (mut h, dir, target) = with_directory(100, 0);
    set(&mut h, OWNER, 100, 0);
    let [unlinked, replaced, _] = ["a", "b", "c"].map(|name| h.make(dir, name, NewNode::File));
    h.op(unlink(dir, "a")).unwrap();
    h.op(rename(dir, "c", dir, "b", RenameMode::Replace)).unwrap();
    h.op(resize(unlinked, 5)).unwrap();
    assert_eq!((used(&h, target), used(&h, OWNER)), ((1, 1), (8, 4)));
    for _ in 0..2 {
        h.control(Control::Purge { inos: vec![unlinked, replaced] }).unwrap();
        assert_eq!((used(&h, target), used(&h, OWNER)), ((1, 1), (2, 2)));
    }
}

#[test]
fn a_quota_that_is_set_while_an_unlinked_file_is_open_is_right_after_its_close() {
    let mut h = History::newest();
    let dir = h.make(Ino::ROOT, "d", NewNode::Directory);
    let [file, _] = ["a", "b"].map(|name| h.make(dir, name, NewNode::File));
    h.op(unlink(dir, "a")).unwrap();
    set(&mut h, QuotaTarget::Directory(dir), 100, 0);
    set(&mut h, OWNER, 100, 0);
    h.control(Control::Purge { inos: vec![file] }).unwrap();
    assert_eq!((used(&h, QuotaTarget::Directory(dir)), used(&h, OWNER)), ((1, 1), (2, 2)));
}

#[test]
fn usage_equals_a_recount_after_chown_trash_restore_and_eviction() {
    let (mut h, dir, target) = with_directory(2, 0);
    let (other, file) = (QuotaTarget::User(11), h.make(dir, "f", NewNode::File));
    h.control(Control::TrashDays(1)).unwrap();
    h.op(resize(file, 2)).unwrap();
    set(&mut h, other, 1, 0);
    assert_eq!(h.op(chown(file, 11)), FULL);
    set(&mut h, other, 2, 0);
    h.op(chown(file, 11)).unwrap();
    h.op(unlink(dir, "f")).unwrap();
    assert_eq!((used(&h, target), used(&h, other)), ((0, 0), (2, 1)));
    let Ok(QueryReply::Parent(bin)) = h.query(Query::Parent { ino: file }) else { panic!("not in the trash") };
    let name = trash::name_in_trash(dir, file, b"f");
    h.op(Op::Rename { parent: bin, name, new_parent: dir, new_name: b"f".to_vec(), mode: RenameMode::NoReplace }).unwrap();
    assert_eq!((used(&h, target), used(&h, other)), ((2, 1), (2, 1)));
    h.op(unlink(dir, "f")).unwrap();
    h.control(Control::EmptyTrash).unwrap();
    finish_jobs(&mut h);
    h.control(Control::Purge { inos: vec![file] }).unwrap();
    assert_eq!((used(&h, target), used(&h, other)), ((0, 0), (0, 0)));
}

#[test]
fn writers_go_on_while_usage_is_counted_and_the_last_quota_leaves_no_row() {
    let mut h = History::newest();
    let [dir, other] = ["d", "e"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    let mut files = Vec::new();
    for n in 0..WORK_BUDGET + 50 {
        h.acknowledged = n as u64;
        files.push(h.make(dir, &format!("f{n}"), NewNode::File));
    }
    let target = QuotaTarget::Directory(other);
    set(&mut h, target, 1 << 20, 0);
    assert!(quotas(&*h.store.read().unwrap()).unwrap().is_counting);
    h.op(resize(files[0], 2)).unwrap();
    h.op(resize(files[WORK_BUDGET + 49], 3)).unwrap();
    h.op(rename(Ino::ROOT, "d", other, "d", RenameMode::Replace)).unwrap();
    finish_jobs(&mut h);
    let inodes = files.len() as u64 + 1;
    assert_eq!(used(&h, target), (inodes + 3, inodes));
    h.control(Control::Quota(QuotaChange::Recount)).unwrap();
    finish_jobs(&mut h);
    assert_eq!(used(&h, target), (inodes + 3, inodes));
    h.control(Control::Quota(QuotaChange::Delete { target })).unwrap();
    finish_jobs(&mut h);
    assert!(!h.rows(Space::Shared).iter().any(|(key, _)| b"qUV".contains(&key[0])));
}

#[test]
fn a_journal_keeps_what_it_has_reserved_and_a_new_limit_recalls_it() {
    let (mut h, dir, target) = with_directory(8000, 0);
    let of_journal = |action| Op::Journal { journal: Uuid([7; 16]), action };
    let opened = h.op(of_journal(JournalAction::Open { claim: 1, adopt: false, directory: "/j".into() }));
    let Ok(Reply::Reserved { room, .. }) = opened else { panic!("no reservation") };
    assert_eq!(room.bytes, 1000 * SPACE_UNIT);
    let file = h.make(dir, "f", NewNode::File);
    h.op(resize(file, 10)).unwrap();
    let recalled = h.apply(SharedBody::Control(setting(target, 7000, 0))).changes.events;
    assert_eq!(recalled, [Event::Recalled { holder: ALICE, directory: WHOLE_JOURNAL }]);
    assert_eq!(quotas(&*h.store.read().unwrap()).unwrap().recalled_journals, 1);
    assert_eq!(h.op(of_journal(JournalAction::Lease { ino: dir })), Err(ErrorKind::Protected));
    assert_eq!(h.op(resize(file, 6001)), FULL);
    h.op(of_journal(JournalAction::Close)).unwrap();
    h.op(resize(file, 7000)).unwrap();
}

#[test]
fn law_20_a_rewind_takes_quotas_and_usage_back() {
    let (mut h, dir, _) = with_directory(10, 0);
    let (index, rows) = (h.header().index, h.rows(Space::Shared));
    h.make(dir, "f", NewNode::File);
    set(&mut h, OWNER, 5, 5);
    let mut kv = h.store.write().unwrap();
    rewind(&mut *kv, index).unwrap();
    assert_eq!(crate::support::rows(&*kv, Space::Shared), rows);
}

#[test]
fn law_26_the_rows_of_quotas_have_golden_bytes() {
    let mut h = History::newest();
    h.make(Ino::ROOT, "f", NewNode::File);
    set(&mut h, OWNER, 1, 2);
    let rows = h.rows(Space::Shared);
    let value = |wanted: &[u8]| rows.iter().find(|(key, _)| key == wanted).map(|(_, value)| farshore_mutate::hex(value));
    let values = [value(b"q\x02\x01\x0a"), value(b"U\x02\x01\x0a"), value(b"V")];
    assert_eq!(values.map(Option::unwrap), ["100180200102", "10802001", "1002000000"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn usage_equals_the_listings_and_stays_within_the_limits(steps in proptest::collection::vec(step(), 1..80)) {
        let mut play = Play::new(Memory::new());
        play.history.raise();
        set(&mut play.history, QuotaTarget::Volume, 1 << 15, 8);
        for step in &steps {
            play.play(step);
            let (units, inodes) = used(&play.history, QuotaTarget::Volume);
            prop_assert!(units <= 1 << 15 && inodes <= 8);
        }
        listed(&play.history, Ino::ROOT);
    }
}
