//! Snapshots and clones of trees that span zones (law 45).

use super::movers::Volume;
use super::moves::{ONE, TWO, nothing_is_left_once_all_is_removed, seen, with_file};
use super::*;
use farshore_types::snapshot::{SnapshotChange, SnapshotRule, SnapshotState, TreeSnapshot};

fn cloner() -> Cloner {
    Cloner { uid: 0, gid: 0, groups: vec![], umask: 0, preserve: true }
}

pub(super) fn create(name: &str, path: &str) -> Control {
    Control::Snapshot(SnapshotChange::Create { name: name.into(), path: path.into(), nonce: 0 })
}

/// What the leaders do.
impl Volume {
    fn snapshots(&self) -> Vec<TreeSnapshot> {
        self.read(ZoneId::FIRST, farshore_meta::snapshot_catalog).snapshots
    }

    /// One round of the jobs and of zone 0's leader, which repeats its steps. Returns whether there is more to do.
    pub(super) fn snapshot_round(&mut self) -> bool {
        let Some(index) = self.read(ZoneId::FIRST, farshore_meta::unswept_snapshot) else { return false };
        let (entry, mut all) = (|step| Control::Zone(ZoneChange::Snapshot(index, step)), vec![]);
        for above in self.zones() {
            self.zone(above).run_jobs();
            all.push(self.read(above, |kv| farshore_meta::snapshot_progress(kv, index)));
            for (below, top, depth) in all[usize::from(above.0)].crossings.repeat(2) {
                self.zone(below).control(entry(SnapshotStep::CopyTops { above, tops: vec![(top, depth)] })).unwrap();
                let copies = self.read(below, |kv| farshore_meta::copied_tops(kv, &[(top, depth)]));
                self.zone(above).control(entry(SnapshotStep::Attach(copies))).unwrap();
            }
        }
        let step = match all[0].is_taking {
            true if all.iter().any(|zone| zone.lacks_path) => SnapshotStep::Fail,
            true if all.iter().all(|zone| !zone.has_tasks && zone.crossings.is_empty()) => {
                SnapshotStep::Publish { inodes: 1, bytes: 2, withheld: vec![] }
            }
            false if all.iter().all(|zone| !zone.keeps_rows) => SnapshotStep::Swept,
            _ => return true,
        };
        self.govern(entry(step)).is_ok()
    }

    /// Runs the jobs, and settles the branches whose clones have ended.
    pub(super) fn settle(&mut self) {
        for zone in Vec::from_iter(self.zones()).repeat(8) {
            self.zone(zone).run_jobs();
            for branch in self.read(zone, |kv| farshore_meta::held_branches(kv, 999)) {
                let Some(is_kept) = self.read(branch.above, |kv| farshore_meta::branch_fate(kv, &branch)) else { continue };
                let change = ZoneChange::SettleBranches { after: LogIndex(u64::MAX), tops: vec![(branch.top, is_kept)] };
                self.zone(zone).control(Control::Zone(change)).unwrap();
            }
        }
    }

    /// Sends a request to the zone of an inode until it has its answer.
    fn ask(&mut self, session: SessionId, at: Ino, op: AnyOp) -> Result<CloneProgress, ErrorKind> {
        for _ in 0..8 {
            match self.attempt_at(session, at, op.clone()) {
                Err(Busy) => self.tally(),
                Ok(Reply::Cloning(progress)) => return Ok(progress),
                other => return Err(other.unwrap_err()),
            }
            for request in self.read(self.zone_of(at), farshore_meta::waiting_requests) {
                let (Some((top, Premise::Branch(branch, anchors))), None) = (request.premise, request.holds) else { continue };
                let holds =
                    self.at(top).control(Control::Zone(ZoneChange::AnchorBranch { top, session, branch, anchors })).is_ok();
                self.at(at).control(Control::Zone(ZoneChange::Confirm { session, since: request.since, holds })).unwrap();
            }
        }
        panic!("{op:?} gets no answer");
    }
}

fn part(step: CloneStep) -> AnyOp {
    ExtendedOp::Part(PartOp::Clone(step)).into()
}

/// What a client does.
impl Volume {
    /// Returns the trunk, and the clones that need steps.
    pub(super) fn begin_clone(&mut self, source: Ino, parent: Ino) -> (Ino, Vec<Ino>) {
        let (is_beside, cloner) = (self.zone_of(source) == self.zone_of(parent), cloner());
        let begin = if is_beside {
            Op::CloneTree(CloneAction::Begin { source, parent, cloner }).into()
        } else {
            part(CloneStep::Trunk { parent, cloner })
        };
        let trunk = self.ask(ALICE, parent, begin).unwrap().clone;
        (
            trunk,
            [trunk].into_iter().chain((!is_beside).then(|| self.branch(source, Branch { of: trunk, trunk }).unwrap())).collect(),
        )
    }

    fn branch(&mut self, source: Ino, branch: Branch) -> Result<Ino, ErrorKind> {
        let top = self.ask(ALICE, source, part(CloneStep::Branch { source, branch, cloner: cloner(), gid: None }))?.clone;
        self.ask(ALICE, branch.of, part(CloneStep::Attach { clone: branch.of, source, top })).map(|_| top)
    }

    pub(super) fn fill(&mut self, mut open: Vec<Ino>, mut meanwhile: impl FnMut(&mut Volume)) -> Result<(), ErrorKind> {
        while let Some(&clone) = open.last() {
            meanwhile(self);
            match self.ask(ALICE, clone, Op::CloneTree(CloneAction::Step { clone }).into())? {
                next if next.clone != clone => open.push(self.branch(next.clone, Branch { of: clone, trunk: open[0] })?),
                next => drop(open.pop_if(|_| next.is_complete)),
            }
        }
        Ok(())
    }

    pub(super) fn finish(&mut self, clone: Ino, parent: Ino) -> Outcome {
        let finish = Op::CloneTree(CloneAction::Finish { clone, parent, name: b"copy".into() });
        self.attempt(ALICE, finish.clone()).or_else(|_| {
            self.tally();
            self.attempt(ALICE, finish)
        })
    }

    /// Lets some directory go to some zone, if it can.
    fn stir(&mut self, dice: &mut impl FnMut(usize) -> usize) {
        let all = Vec::from_iter(self.tree().into_values().filter(|(attr, _)| attr.kind == NodeKind::Directory));
        let _ = self.transfer(all[dice(all.len())].0.ino, ZoneId(dice(3) as u16), Purpose::Visit);
    }

    fn work(&mut self, changes: usize, dice: &mut impl FnMut(usize) -> usize) {
        for _ in 0..changes {
            let tree = self.tree();
            let _ = self.change(&tree, [0; 4].map(|_| dice(1000)));
            self.stir(dice);
            self.tidy();
        }
    }
}

#[test]
fn law_45_a_snapshot_shows_one_moment_of_all_zones_while_programs_write_and_directories_move() {
    let (mut v, mut dice, mut taken, mut rounds) = (Volume::new(3), dice(), vec![], 0);
    for number in 0..6 {
        v.work(30, &mut dice);
        taken.push(v.tree());
        v.govern(create(&number.to_string(), "/")).unwrap();
        assert_eq!(v.govern(create("next", "/")), Err(Busy));
        while {
            v.work(10, &mut dice);
            v.snapshot_round()
        } {
            rounds += 1;
        }
        v.check();
    }
    assert!(rounds > 20, "few trees have spanned zones: {rounds}");
    for (snapshot, tree) in v.snapshots().iter().zip(&taken) {
        assert_eq!((snapshot.state, seen(&v.tree_at(snapshot.top))), (SnapshotState::Ready, seen(tree)));
    }
    v.govern(create("unfinished", "/")).unwrap();
    v.snapshot_round();
    for TreeSnapshot { index, .. } in v.snapshots() {
        v.govern(Control::Snapshot(SnapshotChange::Delete { index })).unwrap();
    }
    while v.snapshot_round() {}
    v.settle();
    nothing_is_left_once_all_is_removed(&mut v);
}

#[test]
fn law_45_a_schedule_follows_its_path_through_other_zones_and_fails_where_that_ends() {
    for path in ["/a/b", "/a/f", "/a/none"] {
        let (mut v, a, _) = with_file();
        v.make(a, "b", NewNode::Directory);
        let rule = SnapshotRule { name: "often".into(), path: path.into(), every_seconds: 60, keep: 1 };
        v.transfer(a, ONE, Purpose::Visit).unwrap();
        for change in [SnapshotChange::Schedule(rule), SnapshotChange::Run { name: "often".into() }] {
            assert_eq!(v.zone(ONE).control(Control::Snapshot(change.clone())), Err(NotPermitted));
            v.govern(Control::Snapshot(change)).unwrap();
        }
        assert!(v.zone(TWO).run_jobs().is_none(), "a zone that waits writes no entries");
        while v.snapshot_round() {}
        let paths = Vec::from_iter(v.snapshots().iter().flat_map(|snapshot| v.tree_at(snapshot.top).into_keys())).join(" ");
        let failure = v.read(ZoneId::FIRST, farshore_meta::snapshot_catalog).schedules[0].failure;
        assert_eq!((&*paths, failure), if path == "/a/b" { (" /a /a/b", None) } else { ("", Some(NotFound)) });
        v.check();
    }
}

#[test]
fn law_45_a_clone_appears_whole_or_leaves_nothing_while_directories_move() {
    let mut dice = dice();
    for round in 0..9 {
        let mut v = Volume::new(3);
        v.work(80, &mut dice);
        let q = v.make(ROOT, "q", NewNode::Directory);
        for target in [QuotaTarget::Directory(q), QuotaTarget::Volume] {
            v.govern(quota(target, 999)).unwrap();
        }
        v.settle();
        v.transfer(q, ZoneId(round % 3), Purpose::Visit).unwrap();
        let (tree, used, (clone, open)) = (v.tree(), v.used(), v.begin_clone(ROOT, q));
        v.fill(open, |v| {
            v.stir(&mut dice);
            v.settle();
        })
        .unwrap();
        assert_eq!(seen(&v.tree()), seen(&tree));
        if round < 6 {
            let copy = attr(v.finish(clone, q)).ino;
            v.settle();
            assert_eq!(seen(&v.tree_at(copy)), seen(&tree));
            assert_eq!(v.used()[&QuotaTarget::Directory(q)].inodes, tree.len() as u64);
        } else {
            v.attempt_at(ALICE, clone, Op::CloneTree(CloneAction::Cancel { clone }).into()).unwrap();
            v.settle();
            assert_eq!(v.used(), used);
        }
        v.check();
        nothing_is_left_once_all_is_removed(&mut v);
    }
}

#[test]
fn law_45_two_parts_of_one_zone_keep_their_hard_link_in_a_clone() {
    let (mut v, a, file) = with_file();
    let b = v.make(ROOT, "b", NewNode::Directory);
    v.op(link(file, b, "f")).unwrap();
    v.transfer(a, ONE, Purpose::Visit).unwrap();
    let (clone, open) = v.begin_clone(ROOT, ROOT);
    v.fill(open, |v| _ = v.transfer(b, ZoneId(3 - v.zone_of(b).0), Purpose::Visit)).unwrap();
    v.finish(clone, ROOT).unwrap();
    assert_eq!(v.tree()["/copy/a/f"].0.ino, v.tree()["/copy/b/f"].0.ino);
}

#[test]
fn law_43_a_branch_obeys_the_quota_of_its_destination_and_never_has_other_anchors() {
    let (mut v, a, _) = with_file();
    let q = v.make(ROOT, "q", NewNode::Directory);
    v.make(a, "g", NewNode::File);
    v.transfer(a, ONE, Purpose::Visit).unwrap();
    let (early, open) = v.begin_clone(a, q);
    v.fill(open, |_| ()).unwrap();
    v.govern(quota(QuotaTarget::Directory(q), 1)).unwrap();
    v.settle();
    assert_eq!(v.finish(early, q), Err(Changed));
    let (_, open) = v.begin_clone(a, q);
    assert_eq!(v.fill(open, |_| ()), Err(QuotaExceeded));
    v.govern(Control::Expire { session: ALICE }).unwrap();
    v.settle();
    assert_eq!(v.read(ONE, farshore_meta::inode_count), 4, "the zone's root, and the source");
    v.check();
}

#[test]
fn law_43_a_confined_token_attaches_only_its_own_branches_and_fills_them_only_afterwards() {
    let ((mut v, a, _), session) = (with_file(), SessionId([9; 16]));
    let (source, foreign) = (v.make(a, "own", NewNode::Directory), v.make(ROOT, "foreign", NewNode::Directory));
    v.govern(token(1, a)).unwrap();
    v.govern(Control::OpenSessionBy { session, info: info(), token: TokenId([1; 8]) }).unwrap();
    v.govern(Control::Zone(ZoneChange::Join { session, zone: ONE })).unwrap();
    [source, foreign].into_iter().for_each(|ino| v.transfer(ino, ONE, Purpose::Visit).unwrap());
    let (secret, clone) = (
        v.make(foreign, "secret", NewNode::Directory),
        v.ask(session, a, part(CloneStep::Trunk { parent: a, cloner: cloner() })).unwrap().clone,
    );
    let begin =
        |source, trunk| part(CloneStep::Branch { source, branch: Branch { of: clone, trunk }, cloner: cloner(), gid: None });
    assert_eq!(v.ask(session, foreign, begin(foreign, clone)), Err(Stale));
    let [own, of_another_trunk] = [clone, a].map(|trunk| v.ask(session, source, begin(source, trunk)).unwrap().clone);
    for (top, outcomes) in
        [(secret, [Err(Denied), Err(Stale)]), (of_another_trunk, [Err(Denied), Err(Stale)]), (own, [Ok(()); 2])]
    {
        let steps = [
            (clone, part(CloneStep::Attach { clone, source, top })),
            (top, Op::CloneTree(CloneAction::Step { clone: top }).into()),
        ];
        assert_eq!(steps.map(|(at, op)| v.ask(session, at, op).map(drop)), outcomes);
    }
}
