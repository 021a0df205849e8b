//! Renames of files that a transfer carries into another zone (law 44).

use super::movers::Volume;
use super::moves::{ONE, TWO, nothing_is_left_once_all_is_removed, seen};
use super::*;

const FIRST: ZoneId = ZoneId::FIRST;

impl Volume {
    fn ask_for_carry(&mut self, rename: &Op) -> Outcome {
        self.attempt_at(ALICE, ROOT, ExtendedOp::Part(PartOp::Carry(rename.clone())).into())
    }

    /// Sends the request, and does what zone 0's leader does for it.
    pub(super) fn prepare_carry(&mut self, rename: &Op) {
        assert_eq!(self.ask_for_carry(rename), Err(Busy));
        let request = self.read(FIRST, farshore_meta::waiting_requests).remove(0);
        let Some((_, Premise::Carried(carry))) = request.premise else { panic!("{request:?}") };
        let [from, to] = rename.carried_names().unwrap().0.map(|(parent, _)| self.zone_of(parent));
        let number = self.begin(from, to);
        let half = |v: &mut Volume, zone| {
            v.step(zone, MoveChange::Carry { number, carry: carry.clone() }).unwrap();
            let prepared = v.read(zone, |kv| farshore_meta::prepared(kv, number)).unwrap();
            match prepared.obstacles[..] {
                [] => Ok(prepared.waybill),
                [(_, Obstacle::Refused(refusal))] => Err(refusal),
                _ => Err(Unsupported),
            }
        };
        let outcome = half(self, from).and_then(|waybill| {
            let cargo = self.read(from, |kv| farshore_meta::cargo_page(kv, number, &(waybill.members[0], vec![]), LogIndex(0)));
            self.step(to, MoveChange::Stage { number, page: 0, cargo: cargo.unwrap().bytes }).unwrap();
            Ok(ReadyCarry { number, waybill, growth: half(self, to)?.usage })
        });
        self.step(FIRST, MoveChange::Ready { session: ALICE, since: request.since, outcome }).unwrap();
    }

    /// Repeats the request until it has an answer, and then ends the transfer.
    fn finish_carry(&mut self, rename: &Op) -> Outcome {
        let attempts = (0..8).map(|_| (self.tally(), self.ask_for_carry(rename)).1);
        let outcome = { attempts }.find(|outcome| *outcome != Err(Busy)).unwrap();
        let (Transfer { number, .. }, _) = self.read(FIRST, farshore_meta::last_transfer).unwrap();
        assert!(self.step(FIRST, MoveChange::Abort { number }).is_err() || outcome.is_err());
        outcome
    }

    pub(super) fn carry(&mut self, rename: &Op) -> Outcome {
        self.prepare_carry(rename);
        self.finish_carry(rename)
    }
}

fn with_carries(zones: u16) -> Volume {
    let mut v = Volume::new(zones);
    v.govern(Control::Version(CARRIES_SINCE)).map(|_| v).unwrap()
}

/// `/a` in zone 1 and `/b` in zone 2, each with a file `f`.
pub(super) fn two_directories() -> (Volume, [Ino; 2], [Ino; 2]) {
    let mut v = with_carries(3);
    let directories = ["a", "b"].map(|name| v.make(ROOT, name, NewNode::Directory));
    let (files, moved) = (directories.map(|directory| v.make(directory, "f", NewNode::File)), v.any_move());
    directories.into_iter().zip([ONE, TWO]).for_each(|(directory, zone)| v.transfer(directory, zone, moved).unwrap());
    (v, directories, files)
}

#[test]
fn law_44_carried_files_are_renamed_as_in_one_zone_with_quotas_and_a_trash() {
    let (mut dice, mut outcomes) = (dice(), vec![]);
    for trash_days in [0, 0, 1] {
        let mut both = [3, 1].map(with_carries);
        for v in &mut both {
            let q = v.make(ROOT, "q", NewNode::Directory);
            for control in [quota(QuotaTarget::Directory(q), 6), quota(QuotaTarget::Volume, 999), Control::TrashDays(trash_days)]
            {
                v.govern(control).unwrap();
            }
        }
        let [v, twin] = &mut both;
        let moved = v.any_move();
        for _ in 0..250 {
            let (tree, same) = (v.tree(), twin.tree());
            assert_eq!(seen(&tree), seen(&same));
            let paths = |kind| Vec::from_iter(tree.iter().filter(|(_, (attr, _))| attr.kind == kind).map(|(path, _)| path));
            let (files, directories) = (paths(NodeKind::File), paths(NodeKind::Directory));
            let (path, to) =
                (files.get(dice(files.len() + 1)).map_or("/none", |path| path), directories[dice(directories.len())]);
            let ((from, old), new) = (path.rsplit_once('/').unwrap(), dice(5).to_string());
            let mode = [RenameMode::Replace, RenameMode::Replace, RenameMode::NoReplace][dice(3)];
            let [op, other] = [&tree, &same].map(|tree| rename(tree[from].0.ino, old, tree[to].0.ino, &new, mode));
            let is_apart = v.zone_of(tree[from].0.ino) != v.zone_of(tree[to].0.ino);
            if is_apart && tree.get(path).is_none_or(|(attr, _)| attr.nlink == 1) && dice(2) == 0 {
                let outcome = v.carry(&op).map(drop);
                assert_eq!(outcome, twin.op(other).map(drop), "{op:?} in {:#?}", seen(&tree));
                if let (Ok(()), Some((before, _))) = (outcome, tree.get(path)) {
                    assert!(v.at(before.ino).attr(before.ino).version > before.version);
                }
                outcomes.push(outcome);
            } else {
                let drawn = [0; 4].map(|_| dice(1000));
                assert_eq!(v.change(&tree, drawn), twin.change(&same, drawn));
                let _ = v.transfer(tree[to].0.ino, ZoneId(dice(3) as u16), moved);
            }
            assert!(v.used().values().eq(twin.used().values()), "{:?} in place of {:?}", v.used(), twin.used());
            v.check();
        }
        if trash_days == 0 {
            nothing_is_left_once_all_is_removed(v);
        }
    }
    for expected in [Ok(()), Err(Exists), Err(NotFound), Err(IsDirectory), Err(QuotaExceeded)] {
        assert!(outcomes.contains(&expected), "no carry has ended with {expected:?}");
    }
}

#[test]
fn law_44_what_a_carry_has_checked_does_not_change_before_its_commit() {
    let (_, [a, b], [file, replaced]) = two_directories();
    let protect = |ino| Op::SetFlags { ino, flags: InodeFlags::IMMUTABLE };
    for op in [unlink(a, "f"), link(file, a, "g"), protect(replaced), protect(b), make(b, "g", NewNode::File)] {
        let (mut v, ..) = two_directories();
        v.prepare_carry(&moving(a, "f", b, "f"));
        assert_eq!(v.attempt(ALICE, op.clone()), Err(Busy), "{op:?}");
        assert_eq!(v.finish_carry(&moving(a, "f", b, "f")), Ok(Reply::Done));
        assert_eq!((v.zone_of(file), v.at(b).attr(replaced).nlink), (TWO, 0));
    }
}

#[test]
fn law_44_a_carry_whose_transfer_was_aborted_changes_nothing() {
    let (mut v, [a, b], _) = two_directories();
    let (before, rename) = (v.tree(), moving(a, "f", b, "g"));
    v.prepare_carry(&rename);
    v.govern(token(1, b)).unwrap();
    assert_eq!(v.finish_carry(&rename), Err(NEEDS_MEETING));
    assert_eq!(v.tree(), before);
    assert!(!v.read(FIRST, farshore_meta::has_ready_carry));
}

#[test]
fn law_31_each_zone_checks_its_half_of_a_carry_against_the_directory_of_the_token() {
    let (mut v, [a, b], _) = two_directories();
    let number = v.begin(ONE, TWO);
    v.step(ONE, MoveChange::Carry { number, carry: Carry { rename: moving(a, "f", b, "g"), root: b } }).unwrap();
    assert_eq!(v.read(ONE, |kv| farshore_meta::prepared(kv, number)).unwrap().obstacles, [(a, Obstacle::Refused(Stale))]);
}

#[test]
fn law_44_neither_a_directory_nor_a_file_with_two_names_is_carried() {
    let (mut v, [a, b], [file, _]) = two_directories();
    v.make(a, "d", NewNode::Directory);
    v.op(link(file, a, "g")).unwrap();
    assert_eq!(["d", "f"].map(|name| v.carry(&moving(a, name, b, "new"))), [Err(Unsupported), Err(Unsupported)]);
}

#[test]
fn law_4_a_volume_of_version_3_carries_nothing() {
    assert_eq!(Volume::new(2).ask_for_carry(&moving(ROOT, "f", Ino(9), "f")), Err(Unsupported));
}

#[test]
fn law_22_a_lost_tail_has_the_content_of_a_file_that_was_carried_into_any_zone() {
    for is_to_root in [true, false] {
        let (mut v, [a, b], [file, _]) = two_directories();
        let (id, to) = (v.at(file).alloc(ALICE, 1), if is_to_root { ROOT } else { b });
        v.op(commit(file, vec![slice(id, 0, 0, 9)])).unwrap();
        let (first, before) = (v.zone(FIRST).header().index, v.at(to).header().index);
        v.carry(&moving(a, "f", to, "new")).unwrap();
        let [chunk] = &tail(v.at(to), before).1[..] else { panic!("no content") };
        assert!(text(&chunk.path).ends_with("/new") && chunk.extents[0].slice.id == id, "{chunk:?}");
        let [rename] = &tail(v.zone(FIRST), first).0[..] else { panic!("no rename") };
        assert_eq!([text(&rename.path), text(&rename.to)], ["/a/f", if is_to_root { "/new" } else { "/b/new" }]);
    }
}

#[test]
fn law_44_a_file_that_a_carry_replaces_is_frozen_under_all_its_names() {
    let (mut v, [a, b], [_, replaced]) = two_directories();
    v.op(link(replaced, a, "second")).unwrap();
    let c = v.make(ROOT, "c", NewNode::Directory);
    v.make(c, "f", NewNode::File);
    v.prepare_carry(&moving(c, "f", b, "f"));
    assert_eq!(v.attempt(ALICE, Op::SetFlags { ino: replaced, flags: InodeFlags::IMMUTABLE }), Err(Busy));
}
