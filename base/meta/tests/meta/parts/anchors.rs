//! A token reaches its whole tree in all zones, and nothing else (law 43).

use super::*;

impl Zones {
    /// Makes a token, and a session of it in both zones.
    pub(super) fn confined(&mut self, id: u8, root: Ino) -> SessionId {
        let session = SessionId([10 + id; 16]);
        self.govern(token(id, root)).unwrap();
        self.govern(Control::OpenSessionBy { session, info: info(), token: TokenId([id; 8]) }).unwrap();
        self.join(session);
        session
    }

    fn reaches(&self, root: Ino, ino: Ino) -> bool {
        self.read(zone_of(ino), |kv| farshore_meta::is_within(kv, ino, root))
    }
}

#[test]
fn law_43_a_token_reaches_the_parts_below_its_directory_and_no_others() {
    let mut z = Zones::new();
    let d = z.mkdir(ROOT, "d");
    let (early, outside) = (z.place(d, "early").unwrap(), z.place(ROOT, "outside").unwrap());
    let back = z.place(early, "back").unwrap();
    let (outer, inner) = (z.confined(1, d), z.confined(2, early));
    let late = z.place(back, "late").unwrap();
    for (session, reached) in [(outer, 4), (inner, 3)] {
        for (at, directory) in [late, back, early, d, outside, ROOT].into_iter().enumerate() {
            let made = z.ask(zone_of(directory), session, make(directory, &reached.to_string(), NewNode::File));
            assert_eq!(made.err(), (at >= reached).then_some(Stale));
        }
    }
    let ask = |query| z.read(0, |kv| farshore_meta::query_within(kv, &query, d)).unwrap();
    assert_eq!(ask(Query::PathOf { ino: back }), QueryReply::Path(Some(format!("/@1-{back}"))));
    assert_eq!(ask(Query::Parent { ino: back }), QueryReply::Parent(parent_in(ZoneId(1))));

    z.step(d, PartOp::Spread { directory: d, on: true }).unwrap();
    assert_eq!(z.op(make(d, "1", NewNode::Directory)), Err(Changed));
    z.ask(0, outer, make(d, "1", NewNode::Directory)).unwrap();
    assert_eq!(z.ask(1, outer, ExtendedOp::Part(make_top(d))), Err(Denied));
    z.check();
}

#[test]
fn law_43_an_open_file_stays_within_an_outer_token_when_an_inner_one_removes_it() {
    let mut z = Zones::new();
    let (outer, other) = (z.mkdir(ROOT, "outer"), z.mkdir(ROOT, "other"));
    let inner = z.mkdir(outer, "inner");
    let top = z.place(inner, "top").unwrap();
    let file = z.at(top).make(top, "f", NewNode::File);
    let [session, ..] = [(1, inner), (2, outer), (3, other)].map(|(id, root)| z.confined(id, root));
    z.ask(1, session, unlink(top, "f")).unwrap();
    assert_eq!([inner, outer, other].map(|root| z.reaches(root, file)), [true, true, false]);
    z.check();
}

#[test]
fn law_43_a_part_leaves_a_directory_only_after_it_has_lost_that_anchor() {
    let mut z = Zones::new();
    let d = z.mkdir(ROOT, "d");
    let (inner, top) = (z.mkdir(d, "inner"), z.place(d, "top").unwrap());
    z.place(ROOT, "outside").unwrap();
    z.govern(token(1, d)).unwrap();
    let (late, leave) = (z.announcement(d), moving(inner, "top", ROOT, "top"));
    z.op(moving(d, "top", inner, "top")).and(z.op(moving(ROOT, "d", ROOT, "e"))).unwrap();
    assert_eq!([z.op(leave.clone()), z.op(moving(ROOT, "outside", d, "x"))], [Err(Unsupported), Err(Unsupported)]);

    z.0[0].control(Control::RevokeToken { id: TokenId([1; 8]) }).unwrap();
    assert_eq!(z.op(leave.clone()), Err(Leased));
    z.settle();
    z.op(leave).unwrap();
    assert_eq!(z.change(1, late), Err(Changed));
    assert!(!z.reaches(d, top));
    z.check();
}

#[test]
fn law_43_a_top_has_the_anchors_of_the_moment_at_which_it_gets_its_junction() {
    let mut z = Zones::new();
    let d = z.mkdir(ROOT, "d");
    z.govern(Control::TrashDays(1)).and(z.govern(token(1, d))).unwrap();
    let revived = z.place(d, "revived").unwrap();
    z.detach(revived, rmdir(d, "revived")).unwrap();
    z.step(revived, PartOp::Revive { top: revived, above: ZoneId::FIRST }).unwrap();
    z.attach(ROOT, "revived", revived).unwrap();
    assert!(!z.reaches(d, revived));

    let top = z.new_top(d);
    assert_eq!(z.attempt(0, ALICE, ExtendedOp::Part(attach(d, "top", top))), Err(Busy));
    z.govern(Control::RevokeToken { id: TokenId([1; 8]) }).unwrap();
    assert!(z.reaches(d, top));
    let taken = attach(ROOT, "d", top);
    assert_eq!(z.step(ROOT, taken), Err(Exists), "a refusal ends the request, and the next one must still know");
    z.attach(d, "top", top).unwrap();
    assert!(!z.reaches(d, top));
    z.check();
}

#[test]
fn law_43_a_top_that_comes_back_as_a_plain_directory_has_no_anchors() {
    let mut z = Zones::new();
    let outer = z.place(ROOT, "outer").unwrap();
    z.govern(Control::TrashDays(1)).and(z.govern(token(1, outer))).unwrap();
    let top = z.place(outer, "top").unwrap();
    z.detach(top, rmdir(outer, "top")).unwrap();
    let bin = z.read(0, |kv| farshore_meta::trash_page(kv, TrashCursor::default(), 9)).entries[0].bin;
    z.op(moving(bin, text(&Some(name_in_trash(outer, top, b"top"))), ROOT, "plain")).unwrap();
    assert!(!z.reaches(outer, top));
}

#[test]
fn law_43_a_confined_session_removes_a_top_only_by_steps_that_the_other_zone_confirms() {
    let mut z = Zones::new();
    let d = z.mkdir(ROOT, "d");
    let (top, outside) = (z.place(d, "top").unwrap(), z.place(ROOT, "outside").unwrap());
    let session = z.confined(1, d);
    let step = |z: &mut Zones, zone, step| z.ask(zone, session, ExtendedOp::Part(step)).map(drop);
    let (detach, release) =
        (|| PartOp::Detach { top, op: rmdir(d, "top") }, |has_junction| PartOp::Release { top, has_junction });
    assert_eq!(step(&mut z, 1, seal(ROOT, "outside", outside)), Err(NotFound));
    assert_eq!(step(&mut z, 0, detach()), Err(Denied));
    step(&mut z, 1, seal(ROOT, "top", top)).unwrap();
    assert_eq!([step(&mut z, 0, detach()), step(&mut z, 1, release(false))], [Err(Denied); 2]);
    step(&mut z, 1, release(true)).and(step(&mut z, 1, seal(d, "top", top))).unwrap();

    // The seal is confirmed, so it must stay until the junction's fate is decided.
    assert_eq!(z.attempt(0, session, ExtendedOp::Part(detach())), Err(Busy));
    z.settle();
    assert_eq!(step(&mut z, 1, release(true)), Err(Denied));
    step(&mut z, 0, detach()).and(step(&mut z, 1, release(false))).unwrap();
    assert!(z.0[1].attr(top).is_orphan());
    z.check();
}
