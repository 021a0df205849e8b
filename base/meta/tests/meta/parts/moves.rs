//! Transfers of directories between zones (law 44).

use super::movers::Volume;
use super::*;
use farshore_meta::kv::Space;
use farshore_types::pack::PackedWrite;
use farshore_types::quota::Amount;
use std::collections::BTreeMap;

pub(super) const ONE: ZoneId = ZoneId(1);
pub(super) const TWO: ZoneId = ZoneId(2);

/// Each path with its inode, and with what programs see of that.
type Tree = BTreeMap<String, (Attr, String)>;

impl Volume {
    pub(super) fn tree(&mut self) -> Tree {
        self.tree_at(ROOT)
    }

    pub(super) fn tree_at(&mut self, top: Ino) -> Tree {
        let (mut tree, mut open) = (Tree::new(), vec![(String::new(), top)]);
        while let Some((path, ino)) = open.pop() {
            let attr = self.at(ino).attr(ino);
            let mut seen = format!("{:?} {} {} {:?}", attr.kind, attr.nlink, attr.size, self.at(ino).xattrs(ino));
            match self.at(ino).query(Query::ReadDir { ino, after: None, limit: 4096 }) {
                Ok(QueryReply::Entries { entries, .. }) => {
                    open.extend(entries.iter().map(|entry| (format!("{path}/{}", name::text(&entry.name)), entry.attr.ino)))
                }
                _ => seen += &self.content(ino),
            }
            tree.insert(path, (attr, seen));
        }
        tree
    }

    /// Also checks that the issuing zones have kept the slices.
    fn content(&mut self, ino: Ino) -> String {
        let views = self.at(ino).slices(ino, 0);
        for id in views.iter().map(|view| view.slice.id).filter(|id| *id != SliceId::HOLE) {
            assert!(self.read(ZoneId::of_id(id.0), |kv| farshore_meta::slice_record(kv, id)).is_some());
        }
        views.iter().map(|view| format!("{:?}", (&view.ranges, view.offset, view.slice.size))).collect()
    }

    fn write(&mut self, ino: Ino, position: u32, size: u32) -> Outcome {
        let id = self.at(ino).alloc(ALICE, 1);
        self.op(commit(ino, vec![slice(id, 0, position, size)]))
    }

    /// Makes the change that these numbers choose. A directory stays on its side of `/q`, whose quota would refuse some junctions.
    pub(super) fn change(&mut self, tree: &Tree, [kind, one, other, number]: [usize; 4]) -> Result<(), ErrorKind> {
        let directories = Vec::from_iter(tree.iter().filter(|(_, (attr, _))| attr.kind == NodeKind::Directory));
        let (path, &(Attr { ino, kind: node, .. }, _)) = tree.iter().nth(one % tree.len()).unwrap();
        let ((to_path, &(Attr { ino: to, .. }, _)), new) = (directories[other % directories.len()], (number % 5).to_string());
        let (parent, old) = path.rsplit_once('/').map_or((ROOT, "none"), |(above, name)| (tree[above].0.ino, name));
        let (is_file, is_beside) = (node == NodeKind::File, path.starts_with("/q") == to_path.starts_with("/q"));
        let op = match kind % 12 {
            0 | 1 => make(to, &new, NewNode::Directory),
            2 | 3 if is_file => return self.write(ino, number as u32 % 3 * 50, 1 + other as u32 * 9).map(drop),
            _ if path == "/q" => set_xattr(ino, b"user.q", new.as_bytes()),
            4..=6 if is_file || is_beside => moving(parent, old, to, &new),
            7 if is_beside => rename(parent, old, to, &new, RenameMode::Exchange),
            8 if is_file && number < 300 => link(ino, to, &new),
            9 if is_file => unlink(parent, old),
            9 => rmdir(parent, old),
            10 if is_file => set_xattr(ino, b"user.a", new.as_bytes()),
            11 if is_file => Op::Truncate { ino, size: number as u64 },
            _ => make(to, &new, NewNode::File),
        };
        self.op(op).map(drop)
    }

    /// The sums over all zones.
    pub(super) fn used(&self) -> BTreeMap<QuotaTarget, Amount> {
        let mut used = BTreeMap::<_, Amount>::new();
        for (target, line) in self.zones().flat_map(|zone| self.read(zone, |kv| farshore_meta::tally(kv, &BTreeMap::new())).lines)
        {
            let TallyLine::Held { holding, .. } = line else { panic!("{target:?} is gone") };
            used.insert(target, holding.used.plus(used.get(&target).copied().unwrap_or_default()));
        }
        used
    }
}

pub(super) fn seen(tree: &Tree) -> Vec<(&String, &String)> {
    tree.iter().map(|(path, (_, seen))| (path, seen)).collect()
}

#[test]
fn law_44_three_zones_answer_like_one_while_directories_move_at_random() {
    let mut dice = dice();
    for _ in 0..3 {
        let mut both = [3, 1].map(Volume::new);
        let quotas = both.each_mut().map(|v| {
            let q = v.make(ROOT, "q", NewNode::Directory);
            [quota(QuotaTarget::Directory(q), 20), quota(QuotaTarget::Volume, 999)]
                .map(|quota| v.govern(quota).map(|_| q).unwrap())[0]
        });
        let ([v, twin], mut moved) = (&mut both, 0);
        let purposes = [v.any_move(), Purpose::Visit];
        for _ in 0..200 {
            let (before, drawn) = (v.tree(), [0; 4].map(|_| dice(1000)));
            let directory = before.values().nth(dice(before.len())).unwrap().0.ino;
            moved += u32::from(v.transfer(directory, ZoneId(dice(3) as u16), purposes[dice(2)]).is_ok());
            let (tree, same) = (v.tree(), twin.tree());
            assert_eq!(seen(&tree), seen(&same));
            for ((path, (now, _)), (then, _)) in tree.iter().zip(before.values()) {
                assert!(now.version == then.version || (now.kind == NodeKind::Directory && now.version > then.version));
                assert_eq!((now.ino, now.ctime), (then.ino, then.ctime));
                let is_within = v.read(v.zone_of(now.ino), |kv| farshore_meta::is_within(kv, now.ino, quotas[0]));
                assert_eq!(
                    is_within,
                    tree.iter().any(|(path, (attr, _))| attr.ino == now.ino && path.starts_with("/q")),
                    "{path}"
                );
            }
            assert_eq!(v.change(&tree, drawn), twin.change(&same, drawn), "{drawn:?} in {:#?}", seen(&tree));
            assert!(
                v.used().values().eq(twin.used().values()),
                "{:?} in place of {:?} after {drawn:?} in {:#?}",
                v.used(),
                twin.used(),
                seen(&tree)
            );
            v.check();
            if dice(8) == 0 {
                v.tidy();
                twin.tidy();
            }
        }
        assert!(moved > 50);
        nothing_is_left_once_all_is_removed(v);
    }
}

pub(super) fn nothing_is_left_once_all_is_removed(v: &mut Volume) {
    let tree = v.tree();
    for (path, (attr, _)) in tree.iter().skip(1).rev() {
        let ((above, name), remove) = (path.rsplit_once('/').unwrap(), if attr.kind == NodeKind::File { unlink } else { rmdir });
        v.op(remove(tree[above].0.ino, name)).unwrap();
    }
    (0..4).for_each(|_| v.tidy());
    v.check();
    for zone in &v.0 {
        let left = zone
            .rows(Space::Shared)
            .into_iter()
            .filter(|(key, _)| matches!(key[..], [b's' | b'z' | b'c' | b'b' | b'n', ..] | [b'/', 0..=4 | 7..=9, ..] | [b'P', _, ..] | [b'>', 8..=10 | 12, ..]));
        assert_eq!(Vec::from_iter(left), []);
    }
}

/// Three zones, and `/a/f` with one slice.
pub(super) fn with_file() -> (Volume, Ino, Ino) {
    let mut v = Volume::new(3);
    let a = v.make(ROOT, "a", NewNode::Directory);
    let file = v.make(a, "f", NewNode::File);
    v.write(file, 0, 10).unwrap();
    (v, a, file)
}

#[test]
fn law_44_frozen_inodes_wait_for_the_decision_and_late_steps_are_refused() {
    let (mut v, a, file) = with_file();
    let (sub, id) = (v.make(a, "sub", NewNode::Directory), v.0[0].alloc(ALICE, 1));
    let (write, version) = (commit(file, vec![slice(id, 0, 5, 9)]), v.0[0].attr(file).version);
    let first = v.prepare(a, ONE, Purpose::Visit).unwrap();
    for op in [write.clone(), unlink(a, "f"), moving(ROOT, "a", ROOT, "b")] {
        assert_eq!(v.attempt(ALICE, op), Err(Busy));
    }
    v.attempt(BOB, make(sub, "free", NewNode::File)).unwrap();
    v.govern(token(1, a)).unwrap();
    assert_eq!(v.step(ZoneId::FIRST, first.clone()), Err(Changed), "its anchors are outdated");
    let second = v.prepare(a, ONE, Purpose::Visit).unwrap();
    assert_eq!(v.step(ZoneId::FIRST, first), Err(Changed));
    assert_eq!(v.step(ONE, MoveChange::Stage { number: 1, page: 0, cargo: vec![] }), Err(Changed));
    v.step(ZoneId::FIRST, second).unwrap();

    assert_eq!([v.0[0].op(write.clone()), v.0[0].op(unlink(a, "f")), v.op(write)], [Err(Stale), Err(Stale), Err(SliceConflict)]);
    let id = v.zone(ONE).alloc(ALICE, 1);
    assert!(attr(v.op(commit_staged(file, version, vec![slice(id, 0, 5, 9)]))).version > version);
    assert_eq!(v.at(file).slices(file, 0).last().unwrap().slice.id, id);
}

#[test]
fn law_33_locks_move_with_their_file_unless_their_session_has_ended() {
    let lock = FileLock { family: LockFamily::Record, mode: LockMode::Exclusive, owner: 1, pid: 1, start: 0, end: 9 };
    for ends in [false, true] {
        let (mut v, a, ino) = with_file();
        let [take, unlock] = [LockAction::Try, LockAction::Unlock].map(|action| Op::Lock { ino, lock, action });
        v.attempt(BOB, take.clone()).unwrap();
        let commit = v.prepare(a, TWO, Purpose::Visit).unwrap();
        assert_eq!(v.attempt(BOB, unlock.clone()), Err(Busy));
        ends.then(|| v.govern(Control::Expire { session: BOB }).unwrap());
        v.step(ZoneId::FIRST, commit).unwrap();
        assert_eq!(matches!(v.op(take.clone()), Ok(Reply::Attr(_))), ends);
        assert_eq!(v.attempt(BOB, unlock).is_ok(), !ends);
        attr(v.op(take));
    }
}

#[test]
fn law_44_a_directory_that_cannot_move_says_why() {
    let (mut v, a, file) = with_file();
    let leased = attr(v.op(make_as(ROOT, "leased", NewNode::Directory, None, true))).ino;
    assert_eq!(v.transfer(leased, ONE, Purpose::Visit), Err(Obstacle::Leased));
    let (journal, open) = (Uuid([1; 16]), JournalAction::Open { claim: 1, adopt: false, directory: "/j".into() });
    for action in [open, JournalAction::Lease { ino: file }] {
        v.0[0].apply_op(BOB, Op::Journal { journal, action }).outcomes.remove(0).unwrap();
    }
    assert_eq!(v.transfer(a, ONE, Purpose::Visit), Err(Obstacle::Leased));
    v.govern(Control::Expire { session: BOB }).unwrap();
    assert_eq!(v.transfer(a, ONE, Purpose::Visit), Err(Obstacle::Stranded));
    v.op(link(file, ROOT, "f")).unwrap();
    assert_eq!(v.transfer(a, ONE, Purpose::Visit), Err(Obstacle::Fixed));

    // Each of these files weighs a little more than 256, and they fill many pages.
    let large = v.make(ROOT, "large", NewNode::Directory);
    for count in 1..=MAX_TRANSFER_WEIGHT / 256 - 1 {
        let file = v.make(large, &count.to_string(), NewNode::File);
        v.op(set_xattr(file, b"user.a", &[7; 65_536])).unwrap();
    }
    v.transfer(large, ONE, Purpose::Visit).unwrap();
    v.op(set_xattr(large, b"user.a", &[7; 999])).unwrap();
    assert_eq!(v.transfer(large, TWO, Purpose::Visit), Err(Obstacle::TooLarge));
    v.check();
}

#[test]
fn law_44_a_permit_serves_one_rename_and_shows_a_loop_through_other_zones() {
    let (mut v, a, _) = with_file();
    let b = v.make(a, "b", NewNode::Directory);
    let (c, d) = (v.make(b, "c", NewNode::Directory), v.make(ROOT, "d", NewNode::Directory));
    [b, d].into_iter().for_each(|ino| v.transfer(ino, ONE, Purpose::Visit).unwrap());
    assert_eq!(v.attempt(ALICE, moving(ROOT, "a", c, "a")), Err(NEEDS_MEETING));
    v.permit(&[ROOT, c]);
    let outcomes =
        [moving(ROOT, "a", c, "a"), moving(ROOT, "d", c, "d"), moving(c, "d", ROOT, "d")].map(|op| v.attempt(ALICE, op));
    assert_eq!(outcomes, [Err(InvalidArgument), Ok(Reply::Done), Err(NEEDS_MEETING)]);
}

#[test]
fn law_44_a_visitor_returns_with_its_new_subdirectories_unless_it_has_got_a_hard_link() {
    let (mut v, a, file) = with_file();
    let placed = v.make(a, "placed", NewNode::Directory);
    [placed, a].into_iter().for_each(|ino| v.transfer(ino, ONE, Purpose::Visit).unwrap());
    let (new, back) = (v.make(a, "new", NewNode::Directory), Purpose::Return { since: LogTime(0) });
    let pinned = v.make(a, "pinned", NewNode::Directory);
    v.step(ONE, MoveChange::Pin(pinned)).unwrap();
    v.op(link(file, placed, "f")).unwrap();
    assert_eq!(v.transfer(a, ZoneId::FIRST, back), Err(Obstacle::Linked));
    v.op(unlink(placed, "f")).unwrap();
    v.transfer(a, ZoneId::FIRST, back).unwrap();
    assert_eq!([a, new, placed, pinned].map(|ino| v.zone_of(ino).0), [0, 0, 1, 1]);
}

#[test]
fn law_44_a_pack_lives_while_any_zone_has_a_file_of_it_and_only_its_issuer_tells_the_ledger() {
    let mut v = Volume::new(3);
    let pack = Slice { id: v.0[0].alloc(ALICE, 1), size: 20, checksums: vec![7] };
    let directories = [("a", 0), ("b", 10)].map(|(name, position)| {
        let directory = v.make(ROOT, name, NewNode::Directory);
        let (ino, part) = (v.make(directory, "f", NewNode::File), ChunkRange { position, length: 10 });
        v.attempt(ALICE, ExtendedOp::WritePacked(PackedWrite { ino, pack: pack.clone(), part, clear_set_id: false })).unwrap();
        directory
    });
    [(0, ONE), (1, ONE), (1, TWO)].into_iter().for_each(|(at, to)| v.transfer(directories[at], to, Purpose::Visit).unwrap());
    assert_eq!(v.read(ZoneId::FIRST, |kv| farshore_meta::packs_to_repack(kv, None, 9)), []);
    let live = |v: &Volume| {
        Vec::from_iter(v.zones().map(|it| v.read(it, |kv| Ok(farshore_meta::live_slices(kv, SliceId(0), None)?.count()))))
    };
    let borrowed = v.zone(TWO).header().index;
    for directory in directories {
        assert_eq!(live(&v), [1, 0, 0]);
        v.op(unlink(directory, "f")).unwrap();
        (0..3).for_each(|_| v.tidy());
        v.check();
    }
    assert_eq!(live(&v), [0; 3]);
    assert_eq!(farshore_meta::rewind(&mut *v.zone(TWO).store.write().unwrap(), borrowed).unwrap().added, []);
}

#[test]
fn law_43_a_removed_file_stays_within_its_token_when_its_directory_leaves() {
    let (mut v, a, file) = with_file();
    let (below, purpose) = (v.make(a, "below", NewNode::Directory), v.any_move());
    v.govern(token(1, a)).unwrap();
    v.op(moving(a, "f", below, "f")).and(v.op(unlink(below, "f"))).unwrap();
    v.transfer(a, ONE, purpose).unwrap();
    assert!(v.read(ZoneId::FIRST, |kv| farshore_meta::is_within(kv, file, a)));
}

#[test]
fn the_parts_of_an_upload_pass_the_trash_by_in_any_zone() {
    let mut v = Volume::new(3);
    v.govern(Control::TrashDays(1)).unwrap();
    let uploads = v.make(ROOT, ".farshore-uploads", NewNode::Directory);
    let upload = v.make(uploads, "id", NewNode::Directory);
    v.op(set_xattr(upload, trash::UPLOAD_XATTR, b"")).unwrap();
    for moved in [upload, uploads] {
        v.transfer(moved, ONE, Purpose::Visit).unwrap();
        v.make(upload, "00001", NewNode::File);
        v.op(unlink(upload, "00001")).unwrap();
    }
    let other = v.make(uploads, "other", NewNode::Directory);
    v.op(rmdir(uploads, "id")).and(v.op(rmdir(uploads, "other"))).unwrap();
    let kept = v.read(ONE, |kv| farshore_meta::trash_page(kv, TrashCursor::default(), 99)).entries;
    assert_eq!(Vec::from_iter(kept.iter().map(|entry| entry.ino)), [other]);
}

#[test]
fn a_pin_moves_with_its_directory_and_keeps_the_balancer_out_of_its_tree() {
    let (mut v, a, file) = with_file();
    let pinned = v.make(a, "pinned", NewNode::Directory);
    let below = v.make(pinned, "below", NewNode::Directory);
    v.attempt(ALICE, ExtendedOp::Part(PartOp::Pin { directory: pinned, on: true })).unwrap();
    assert_eq!([file, below].map(|ino| v.read(ZoneId::FIRST, |kv| farshore_meta::way_to(kv, ino))), [vec![a], vec![]]);
    let plan =
        MoveChange::Balance(vec![PlannedMove { directory: a, from: ZoneId::FIRST, to: ONE, measure: Measure::Size, amount: 2 }]);
    assert_eq!([plan.clone(), plan].map(|plan| v.step(ZoneId::FIRST, plan)), [Ok(Reply::Done), Err(Changed)]);
    v.transfer(a, ONE, Purpose::Balance(1)).unwrap();
    assert_eq!([a, pinned].map(|ino| v.zone_of(ino).0), [1, 0]);

    v.any_move();
    assert_eq!(v.read(ZoneId::FIRST, farshore_meta::moves)[0].end, Some(MoveEnd::Cancelled), "an operator comes first");
    v.transfer(pinned, TWO, Purpose::Move(2)).unwrap();
    assert_eq!(v.transfer(below, ONE, Purpose::Balance(2)), Err(Obstacle::Pinned));
    nothing_is_left_once_all_is_removed(&mut v);
}
