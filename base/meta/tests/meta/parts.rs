//! Directories in another zone than their parents, on two histories that the tests drive as a client and the leaders do.

mod anchors;
mod carries;
mod copies;
mod golden;
mod leaders;
mod loans;
mod movers;
mod moves;
mod shares;

use crate::retrace::{tail, text};
use crate::support::*;
use farshore_meta::kv::{KvRead, Memory, StorageError, Store};
use farshore_meta::{Event, PartRole, PlantedFault, ReverseReplay};
use farshore_types::ErrorKind::*;
use farshore_types::loss::{LossRecord, LostXattrs, Verb};
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::trash::{TrashCursor, name_in_trash};
use farshore_types::zone::*;
use farshore_types::*;

const ROOT: Ino = Ino::ROOT;

struct Zones([History<Memory>; 2]);

fn zone_of(ino: Ino) -> usize {
    ZoneId::of_id(ino.0).0.into()
}

fn attr(outcome: Outcome) -> Attr {
    match outcome {
        Ok(Reply::Attr(attr) | Reply::Removed(attr)) => attr,
        other => panic!("{other:?}"),
    }
}

fn moving(from: Ino, name: &str, to: Ino, new_name: &str) -> Op {
    rename(from, name, to, new_name, RenameMode::Replace)
}

fn make_top(parent: Ino) -> PartOp {
    PartOp::MakeTop { above: ZoneId::of_id(parent.0), inherited: Inherited::default(), mode: 0o755, uid: 10, gid: 20 }
}

fn attach(parent: Ino, name: &str, top: Ino) -> PartOp {
    PartOp::Attach { parent, name: name.into(), top, zone: ZoneId::of_id(top.0), uid: 10 }
}

fn seal(parent: Ino, name: &str, top: Ino) -> PartOp {
    PartOp::Seal { top, parent, name: name.into() }
}

/// Draws numbers below a bound.
fn dice() -> impl FnMut(usize) -> usize {
    let mut seed = 1u64;
    move |below| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % below
    }
}

fn quota(target: QuotaTarget, inodes: u64) -> Control {
    Control::Quota(QuotaChange::Set { target, bytes: None, inodes: Some(inodes) })
}

pub fn token(id: u8, root: Ino) -> Control {
    let (grant, name, subdir) = (Grant { root, ..Grant::ALL }, String::new(), String::new());
    Control::AddToken(Token { id: TokenId([id; 8]), hash: [id; 32], name, grant, subdir, from: vec![], expires: None })
}

impl Zones {
    fn new() -> Zones {
        Zones::after(|_| ())
    }

    /// Adds the second zone after `prepare` has used the first.
    fn after(prepare: impl FnOnce(&mut History<Memory>)) -> Zones {
        let mut z = Zones([History::in_memory(), History::empty(Memory::new())]);
        z.0[1].start(US, 0);
        for zone in &mut z.0 {
            zone.control(Control::Version(ZONES_SINCE)).unwrap();
        }
        prepare(&mut z.0[0]);
        z.0[1].control(Control::Zone(ZoneChange::Found(ZoneId(1)))).unwrap();
        z.govern(Control::Zone(ZoneChange::Add(ZoneId(1)))).unwrap();
        z.0[0].open(BOB);
        z.join(ALICE);
        z.join(BOB);
        z
    }

    fn join(&mut self, session: SessionId) {
        self.govern(Control::Zone(ZoneChange::Join { session, zone: ZoneId(1) })).unwrap();
    }

    fn read<T>(&self, zone: usize, read: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> T {
        read(&*self.0[zone].store.read().unwrap()).unwrap()
    }

    fn at(&mut self, ino: Ino) -> &mut History<Memory> {
        &mut self.0[zone_of(ino)]
    }

    fn op(&mut self, op: Op) -> Outcome {
        let ino = op.subjects().next().unwrap();
        self.ask(zone_of(ino), ALICE, op)
    }

    fn step(&mut self, at: Ino, op: PartOp) -> Outcome {
        self.ask(zone_of(at), ALICE, ExtendedOp::Part(op))
    }

    fn mkdir(&mut self, parent: Ino, name: &str) -> Ino {
        attr(self.op(make(parent, name, NewNode::Directory))).ino
    }

    fn new_top(&mut self, parent: Ino) -> Ino {
        attr(self.ask(1 - zone_of(parent), ALICE, ExtendedOp::Part(make_top(parent)))).ino
    }

    fn attach(&mut self, parent: Ino, name: &str, top: Ino) -> Result<Ino, ErrorKind> {
        let outcome = self.step(parent, attach(parent, name, top));
        self.step(top, PartOp::Release { top, has_junction: outcome.is_ok() }).unwrap();
        outcome.map(|_| top)
    }

    /// Makes a directory in the other zone.
    fn place(&mut self, parent: Ino, name: &str) -> Result<Ino, ErrorKind> {
        let top = self.new_top(parent);
        self.attach(parent, name, top)
    }

    fn detach(&mut self, top: Ino, op: Op) -> Outcome {
        let (parent, name) = op.names().pop().unwrap();
        self.step(top, PartOp::Seal { top, parent, name: name.into() })?;
        let outcome = self.step(parent, PartOp::Detach { top, op });
        outcome.clone().and(self.step(top, PartOp::Release { top, has_junction: outcome.is_err() }))
    }

    /// Recounts both zones, and matches their junctions and tops.
    fn check(&self) {
        for zone in 0..2 {
            assert_eq!(self.read(zone, |kv| farshore_meta::recount(kv, &|_| ())).faults, []);
            let with = |zone, role| {
                Vec::from_iter(
                    self.read(zone, |kv| farshore_meta::parts(kv, None, 1000))
                        .into_iter()
                        .filter(|it| it.1 == role)
                        .map(|it| it.0),
                )
            };
            assert_eq!(
                with(zone, PartRole::Junction),
                with(1 - zone, PartRole::Top { above: ZoneId(zone as u16), is_held: false })
            );
        }
    }
}

#[test]
fn paths_lead_through_parts_and_no_lookup_finds_a_top() {
    let mut z = Zones::new();
    let used = |z: &Zones| (0..2).map(|zone| z.read(zone, |kv| farshore_meta::recount(kv, &|_| ())).inodes).sum::<u64>();
    let before = used(&z);
    let a = z.place(ROOT, "a").unwrap();
    let b = z.place(a, "b").unwrap();
    let c = z.mkdir(b, "c");
    assert_eq!(used(&z), before + 3);
    let resolve =
        |zone, path: &str| z.read(zone, |kv| farshore_meta::resolve_in_zone(kv, path.as_bytes())).map(|it| (it.0.ino, it.1));
    assert_eq!(resolve(0, "/a/b/c"), Ok((a, b"/b/c".into())));
    assert_eq!(resolve(1, &format!("/@0-{a}/b/c")), Ok((b, b"/c".into())));
    assert_eq!(resolve(0, &format!("/@1-{b}/c")), Ok((c, vec![])));
    assert!(resolve(0, "/.trash").is_ok());
    assert_eq!(z.0[0].query(Query::PathOf { ino: c }), Ok(QueryReply::Path(Some(format!("/@1-{b}/c")))));
    assert_eq!(z.0[0].query(Query::Parent { ino: b }), Ok(QueryReply::Parent(parent_in(ZoneId(1)))));
    assert_eq!(z.0[1].query(Query::Parent { ino: b }), Ok(QueryReply::Parent(a)));
    assert_eq!(z.0[0].query(Query::Lookup { parent: ROOT, name: top_name(ZoneId(1), b) }), Err(NotFound));
    assert_eq!(z.op(make(ROOT, &format!("@1-{b}"), NewNode::File)), Err(InvalidArgument));
    assert_eq!(z.read(0, |kv| farshore_meta::parts(kv, Some(b), 1)), [(a, PartRole::Junction)]);
    assert_eq!(z.place(ROOT, "a"), Err(Exists));
    z.check();
}

#[test]
fn a_top_inherits_what_any_directory_does() {
    let mut z = Zones::new();
    let entries = [(1u16, 7u16, u32::MAX), (2, 7, 5), (4, 5, u32::MAX), (16, 5, u32::MAX), (32, 0, u32::MAX)];
    let entries = entries.map(|(tag, bits, id)| [&tag.to_le_bytes()[..], &bits.to_le_bytes(), &id.to_le_bytes()].concat());
    let acl = [2u32.to_le_bytes().to_vec(), entries.concat()].concat();
    z.op(Op::SetAttr { ino: ROOT, mode: Some(0o2777), uid: None, gid: Some(7), atime: None, mtime: None }).unwrap();
    z.op(set_xattr(ROOT, xattr::DEFAULT_ACL, &acl)).unwrap();
    let plain = attr(z.op(make(ROOT, "d", NewNode::Directory)));
    let with = |acl| {
        ExtendedOp::Part(PartOp::MakeTop {
            above: ZoneId::FIRST,
            inherited: Inherited { gid: Some(7), default_acl: Some(acl) },
            mode: 0o644,
            uid: 10,
            gid: 20,
        })
    };
    let top = attr(z.0[1].op(with(acl)));
    assert_eq!((top.mode, top.gid, top.flags), (0o2640, 7, plain.flags.with(InodeFlags::TOP)));
    assert_eq!(z.0[1].xattrs(top.ino), z.0[0].xattrs(plain.ino));
    assert_eq!(z.0[1].op(with(vec![1])), Err(InvalidArgument));
}

#[test]
fn no_plain_operation_changes_a_junction_or_makes_a_loop() {
    let mut z = Zones::new();
    let (d, e) = (z.mkdir(ROOT, "d"), z.mkdir(ROOT, "e"));
    let a = z.place(d, "a").unwrap();
    let b = z.place(a, "b").unwrap();
    z.at(b).make(b, "f", NewNode::File);
    for (op, refusal) in [
        (make(a, "x", NewNode::File), Stale),
        (set_xattr(a, b"user.x", b"1"), Stale),
        (moving(ROOT, "e", a, "e"), Stale),
        (unlink(d, "a"), IsDirectory),
        (moving(b, "f", d, "a"), IsDirectory),
        (rmdir(d, "a"), Changed),
        (moving(ROOT, "e", d, "a"), Changed),
        (moving(ROOT, "d", b, "d"), NEEDS_MEETING),
        (moving(d, "a", b, "a"), NEEDS_MEETING),
        (rename(b, "f", ROOT, "d", RenameMode::Exchange), NEEDS_MEETING),
    ] {
        assert_eq!(z.0[0].op(op.clone()), Err(refusal), "{op:?}");
    }
    assert_eq!(z.0[1].op(make(ROOT, "x", NewNode::File)), Err(Protected));
    for top in [a, e, ZoneId(1).root(), Ino(ZoneId(2).root().0 + 1)] {
        assert_eq!(z.step(e, attach(e, "x", top)), Err(InvalidArgument));
    }
    assert_eq!(z.detach(b, rmdir(a, "b")), Err(NotEmpty));
    z.op(moving(b, "f", e, "f")).unwrap();
    z.mkdir(a, "other");
    assert_eq!(z.detach(b, rmdir(a, "other")), Err(Changed));
    assert_eq!(z.detach(b, moving(a, "b", a, "b")), Err(Changed));
    assert!(attr(z.detach(b, moving(a, "other", a, "b"))).is_orphan());
    z.check();
}

#[test]
fn law_33_a_hold_has_one_holder_and_is_settled_after_its_session() {
    let mut z = Zones::new();
    z.govern(Control::TrashDays(1)).unwrap();
    let [sealed, detached] = ["sealed", "detached"].map(|name| {
        let top = z.place(ROOT, name).unwrap();
        z.step(top, seal(ROOT, name, top)).unwrap();
        top
    });
    z.step(ROOT, PartOp::Detach { top: detached, op: rmdir(ROOT, "detached") }).unwrap();
    let (attached, unattached) = (z.new_top(ROOT), z.new_top(ROOT));
    z.step(ROOT, attach(ROOT, "attached", attached)).unwrap();
    z.0[1].apply_op(BOB, ExtendedOp::Part(PartOp::Release { top: sealed, has_junction: false }));
    let lease = Op::Journal { journal: Uuid([1; 16]), action: JournalAction::Lease { ino: sealed } };
    for op in
        [AnyOp::from(make(sealed, "f", NewNode::File)), lease.into(), ExtendedOp::Part(seal(ROOT, "attached", attached)).into()]
    {
        let applied = z.0[1].apply_op(BOB, op);
        assert_eq!((applied.outcomes, applied.changes.events), (vec![Err(Leased)], vec![Event::LockContended { holder: ALICE }]));
    }
    assert!(z.0[1].apply_op(BOB, make(attached, "f", NewNode::File)).outcomes[0].is_ok());
    let abandoned = |z: &Zones| z.read(1, |kv| farshore_meta::abandoned_holds(kv, 10));
    assert_eq!(abandoned(&z), []);
    z.govern(Control::Expire { session: ALICE }).unwrap();
    for (top, session, above) in abandoned(&z) {
        let has_junction = z.read(above.0.into(), |kv| farshore_meta::has_junction(kv, top));
        z.0[1].control(Control::Zone(ZoneChange::Settle { top, session, has_junction, after: LogIndex(u64::MAX) })).unwrap();
    }
    assert_eq!(abandoned(&z), []);
    assert!(z.0[1].attr(unattached).is_orphan() && z.0[1].attr(detached).flags.has_any(InodeFlags::TRASHED));
    assert!(z.0[1].apply_op(BOB, make(sealed, "f", NewNode::File)).outcomes[0].is_ok());
    z.check();
}

#[test]
fn the_steps_recall_the_leases_of_journals() {
    let mut z = Zones::new();
    let top = z.place(ROOT, "a").unwrap();
    for ino in [ROOT, top] {
        for action in [JournalAction::Open { claim: 1, adopt: false, directory: "/j".into() }, JournalAction::Lease { ino }] {
            z.at(ino).apply_op(BOB, Op::Journal { journal: Uuid([1; 16]), action }).outcomes.remove(0).unwrap();
        }
    }
    let attach = attach(ROOT, "b", z.new_top(ROOT));
    let (detach, spread) = (PartOp::Detach { top, op: rmdir(ROOT, "a") }, PartOp::Spread { directory: top, on: true });
    for (directory, op) in [(ROOT, attach), (ROOT, detach), (top, seal(ROOT, "a", top)), (top, spread)] {
        let applied = z.at(directory).apply_op(ALICE, ExtendedOp::Part(op));
        assert_eq!(
            (applied.outcomes, applied.changes.events),
            (vec![Err(Leased)], vec![Event::Recalled { holder: BOB, directory }])
        );
    }
}

#[test]
fn law_22_a_tree_over_two_zones_is_listed_as_programs_saw_it_and_comes_back_from_the_trash() {
    let mut z = Zones::new();
    z.govern(Control::TrashDays(1)).unwrap();
    let before = [0, 1].map(|zone| z.0[zone].header().index);
    let a = z.place(ROOT, "a").unwrap();
    let b = z.place(a, "b").unwrap();
    let c = z.mkdir(b, "c");
    z.op(rmdir(b, "c")).unwrap();
    z.detach(b, rmdir(a, "b")).unwrap();
    z.detach(a, rmdir(ROOT, "a")).unwrap();
    z.check();
    let (of_b, of_c) = (format!("/@0-{a}/b"), format!("/@1-{b}/c"));
    let lost = [0, 1].map(|zone| tail(&z.0[zone], before[zone]).0).concat();
    assert_eq!(
        Vec::from_iter(lost.iter().map(|op| (op.verb, op.ino.unwrap(), text(&op.path)))),
        [
            (Verb::Mkdir, a, "/a"),
            (Verb::Mkdir, c, &of_c),
            (Verb::Rmdir, c, &of_c),
            (Verb::Rmdir, a, "/a"),
            (Verb::Mkdir, b, &of_b),
            (Verb::Rmdir, b, &of_b)
        ]
    );

    let trash = |z: &Zones| {
        [0, 1].map(|zone| z.read(zone, |kv| farshore_meta::trash_page(kv, TrashCursor::default(), 99)).entries).concat()
    };
    let removed = trash(&z);
    assert_eq!(
        Vec::from_iter(removed.iter().map(|it| (it.parent, it.name[0], text(&it.path).to_owned()))),
        [(b, b'c', format!("/@1-{a}/b/c")), (a, b'b', format!("/@1-{a}/b")), (ROOT, b'a', "/a".to_owned())]
    );
    let search = |zone, path: &[u8], reached: &_| {
        let page = z.read(zone, |kv| farshore_meta::trash_page_at(kv, (path, reached), TrashCursor::default(), 99));
        (Vec::from_iter(page.entries.iter().map(|it| it.ino)), page.reached.unwrap())
    };
    assert_eq!(search(1, b"/other", &Default::default()).0, []);
    let (found, reached) = search(1, b"/a", &Default::default());
    assert_eq!((found, search(0, b"/a", &Default::default()).0, search(0, b"/a", &reached).0), (vec![a], vec![], vec![c, b]));
    z.step(b, PartOp::Revive { top: b, above: ZoneId::of_id(a.0) }).unwrap();
    assert_eq!(z.attach(a, "b", b), Err(NotFound));
    assert_eq!(trash(&z), removed);
    for (parent, name, top) in [(ROOT, "a", a), (a, "b", b)] {
        z.step(top, PartOp::Revive { top, above: ZoneId::of_id(parent.0) }).unwrap();
        z.attach(parent, name, top).unwrap();
    }
    z.op(moving(removed[0].bin, text(&Some(name_in_trash(b, c, b"c"))), b, "c")).unwrap();
    assert_eq!(trash(&z), []);
    z.check();
}

#[test]
fn random_changes_keep_one_tree_with_exact_counts() {
    let (mut z, mut draw, mut detached) = (Zones::new(), dice(), 0);
    z.govern(Control::TrashDays(1)).unwrap();
    for _ in 0..400 {
        let (mut all, mut next) = (vec![ROOT], 0);
        while let Some(&ino) = all.get(next) {
            let Ok(QueryReply::Entries { entries, .. }) = z.at(ino).query(Query::ReadDir { ino, after: None, limit: 9 }) else {
                panic!("{ino}")
            };
            all.extend(entries.iter().map(|entry| entry.attr.ino));
            next += 1;
        }
        let parts = [0, 1].map(|zone| z.read(zone, |kv| farshore_meta::parts(kv, None, 1000))).concat();
        assert!(parts.iter().all(|(ino, _)| all.contains(ino)), "a part has left the tree");
        let (from, name, new_name) = (all[draw(all.len())], ["a", "b"][draw(2)], ["a", "b"][draw(2)]);
        all.retain(|ino| zone_of(*ino) == zone_of(from));
        let op = match draw(12) {
            0 => {
                assert!(matches!(z.place(from, name), Ok(_) | Err(Exists)));
                continue;
            }
            1 | 2 => make(from, name, NewNode::Directory),
            3..=5 => rmdir(from, name),
            kind => rename(from, name, all[draw(all.len())], new_name, [RenameMode::Replace, RenameMode::Exchange][kind % 2]),
        };
        if z.op(op.clone()) == Err(Changed) {
            let (parent, name) = op.names().pop().unwrap();
            let Ok(QueryReply::Attr(top)) = z.at(parent).query(Query::Lookup { parent, name: name.into() }) else {
                panic!("{op:?}")
            };
            detached += usize::from(z.detach(top.ino, op).is_ok());
        }
        z.check();
    }
    assert!(detached > 3, "{detached}");
}

#[test]
fn law_22_a_tail_records_the_junctions_as_they_were_before_it() {
    let mut z = Zones::new();
    let d = z.mkdir(ROOT, "d");
    let [kept, gone] = ["kept", "gone"].map(|name| z.place(d, name).unwrap());
    let before = z.0[0].header();
    z.detach(gone, rmdir(d, "gone")).unwrap();
    z.op(moving(ROOT, "d", ROOT, "e")).unwrap();
    z.place(d, "new").unwrap();
    let mut retrace = ReverseReplay::new(&z.0[0].header());
    for entry in z.0[0].log[before.index.0 as usize..].iter().rev() {
        z.read(0, |kv| retrace.pass(kv, entry)).unwrap();
    }
    let end = (before.lineage.rank(), before.index);
    let record = |ino, path: &str| LossRecord::Xattrs(LostXattrs { end, ino, path: Some(path.into()), xattrs: vec![] });
    assert_eq!(z.read(0, |kv| retrace.junctions(kv)), [record(kept, "/d/kept"), record(gone, "/d/gone")]);
}

#[test]
fn wrong_counts_of_junctions_are_repaired_although_writers_have_gone_on() {
    let mut z = Zones::new();
    let [low, high, removed] = ["low", "high", "removed"].map(|name| z.mkdir(ROOT, name));
    z.place(low, "a").and(z.place(low, "b")).unwrap();
    for ino in [low, high, removed] {
        crate::recount::plant(&z.0[0], PlantedFault::Junctions(ino, 1));
    }
    z.op(rmdir(ROOT, "removed")).unwrap();
    let repair = z.read(0, |kv| farshore_meta::recount(kv, &|_| ())).repair(false).unwrap();
    assert_eq!(repair.corrections.len(), 3);
    z.place(low, "c").unwrap();
    z.0[0].control(Control::Repair(repair)).unwrap();
    z.check();
}
