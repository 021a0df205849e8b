//! Snapshots and clones work inside a zone, and never come to span zones.

use super::*;
use farshore_types::snapshot::{SnapshotChange, SnapshotRule};

fn schedule(path: &str) -> Control {
    Control::Snapshot(SnapshotChange::Schedule(SnapshotRule {
        name: "daily".into(),
        path: path.into(),
        every_seconds: 60,
        keep: 1,
    }))
}

fn snapshot(path: &str) -> Control {
    Control::Snapshot(SnapshotChange::Create { name: "s".into(), path: path.into(), nonce: 0 })
}

#[test]
fn of_a_schedule_and_a_junction_below_it_the_second_is_refused() {
    let mut z = Zones::new();
    let d = z.mkdir(ROOT, "d");
    let (inner, carrier) = (z.mkdir(d, "inner"), z.mkdir(d, "carrier"));
    z.place(carrier, "a").unwrap();
    assert_eq!(z.govern(schedule("/d")), Err(Unsupported));
    z.op(moving(d, "carrier", ROOT, "carrier")).unwrap();
    z.step(inner, PartOp::Spread { directory: inner, on: true }).unwrap();
    assert_eq!([b"0", b"1"].map(|name| spread(name, 2).0), [0, 1]);
    z.mkdir(inner, "0");
    assert_eq!(z.op(make(inner, "1", NewNode::Directory)), Err(Changed));

    z.govern(schedule("/d")).unwrap();
    assert_eq!(z.place(inner, "1"), Err(Unsupported));
    z.mkdir(inner, "1");
    assert_eq!(z.step(d, PartOp::Spread { directory: d, on: true }), Err(Unsupported));
    for op in [
        moving(ROOT, "carrier", inner, "x"),
        moving(carrier, "a", d, "x"),
        rename(d, "inner", ROOT, "carrier", RenameMode::Exchange),
    ] {
        assert_eq!(z.op(op), Err(Unsupported));
    }
    // A schedule stays with its path.
    z.op(moving(ROOT, "d", ROOT, "e")).unwrap();
    assert_eq!(z.op(moving(ROOT, "carrier", ROOT, "d")), Err(Unsupported));
    assert_eq!(z.place(ROOT, "d"), Err(Unsupported));
    z.check();
}

#[test]
fn a_schedule_of_the_whole_volume_excludes_zones() {
    assert_eq!(Zones::new().0.map(|mut zone| zone.control(schedule("/"))), [Err(Unsupported), Err(Unsupported)]);
    let mut h = History::newest();
    h.control(schedule("/")).unwrap();
    assert_eq!(h.control(Control::Zone(ZoneChange::Add(ZoneId(1)))), Err(Unsupported));
}

#[test]
fn a_part_has_its_own_snapshots_and_clones() {
    let mut z = Zones::new();
    let d = z.mkdir(ROOT, "d");
    let a = z.place(d, "a").unwrap();
    let inner = z.mkdir(a, "inner");
    for path in ["/", "/d", "/d/a", "/d/a/inner"] {
        assert_eq!(z.govern(snapshot(path)), Err(Unsupported));
    }
    z.at(a).control(snapshot(&format!("/@0-{a}"))).unwrap();
    while z.at(a).run_jobs().is_some() {}
    let copy = |path: &str| z.read(1, |kv| farshore_meta::resolve(kv, path.as_bytes())).map(|it| (it.mode, it.uid));
    assert_eq!([copy("/.snapshots/s"), copy(&format!("/.snapshots/s/@0-{a}/inner"))], [Ok((0o500, 10)), Ok((0o644, 10))]);

    let cloner = Cloner { uid: 0, gid: 0, groups: vec![], umask: 0, preserve: true };
    let begin = |source, parent| Op::CloneTree(CloneAction::Begin { source, parent, cloner: cloner.clone() });
    assert_eq!(z.op(begin(d, ROOT)), Err(Unsupported));
    let b = z.place(ROOT, "b").unwrap();
    let Ok(Reply::Cloning(CloneProgress { clone, .. })) = z.op(begin(b, inner)) else { panic!("a top has no clone") };
    z.place(b, "late").unwrap();
    assert_eq!(z.at(b).op(Op::CloneTree(CloneAction::Step { clone })), Err(Unsupported));
    z.check();
}
