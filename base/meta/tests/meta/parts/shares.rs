//! A quota over two zones is never exceeded, and all of it can be used from either (law 43).

use super::*;
use farshore_meta::kv::Space;
use farshore_types::quota::{Gauge, SPACE_UNIT};

impl Zones {
    /// Makes files until a quota refuses one, and returns their number.
    pub(super) fn fill(&mut self, directory: Ino, prefix: &str) -> u64 {
        let is_full = |n: &u64| match self.op(make(directory, &format!("{prefix}{n}"), NewNode::File)) {
            Err(QuotaExceeded | NoSpace) => true,
            made => made.map(|_| false).unwrap(),
        };
        (0..100).find(is_full).unwrap()
    }

    /// The used inodes of each quota that any zone lists.
    fn listed(&mut self) -> Vec<u64> {
        self.settle();
        (0..2).flat_map(|zone| self.read(zone, farshore_meta::quotas).quotas).map(|quota| quota.used.inodes).collect()
    }
}

/// A directory of zone 0, a part below it, and a part of zone 0 below that.
fn tree() -> (Zones, [Ino; 3]) {
    let mut z = Zones::new();
    let d = z.mkdir(ROOT, "d");
    let top = z.place(d, "top").unwrap();
    let back = z.place(top, "back").unwrap();
    (z, [d, top, back])
}

#[test]
fn law_43_each_kind_of_quota_is_filled_exactly_from_any_part() {
    for kind in 0..4 {
        let (mut z, [d, top, back]) = tree();
        z.mkdir(back, "earlier");
        let target = [QuotaTarget::Directory(d), QuotaTarget::Volume, QuotaTarget::User(10), QuotaTarget::Group(20)][kind];
        z.govern(quota(target, 24)).unwrap();
        let late = z.place(back, "late").unwrap();
        assert_eq!(z.fill(top, "f"), if kind == 0 { 20 } else { 19 });
        for (n, directory) in [d, back, late].into_iter().enumerate() {
            assert_eq!(z.fill(directory, "f"), 0);
            let inos = vec![attr(z.op(unlink(top, &format!("f{n}")))).ino];
            z.at(top).control(Control::Purge { inos }).unwrap();
            assert_eq!(z.fill(directory, "f"), 1);
        }
        let placed = if kind == 0 { z.place(d, "more").err() } else { z.ask(1, ALICE, ExtendedOp::Part(make_top(d))).err() };
        assert_eq!((placed, z.listed()), (Some(target.refusal()), vec![24]));
        z.op(moving(back, "f0", d, "moved")).unwrap();
        let Ok(QueryReply::Usage(view)) = z.at(late).query(Query::Usage { ino: late }) else { panic!("no view") };
        assert_eq!(view.inodes, (kind < 2).then_some(Gauge { limit: 24, used: 24 }));
        z.check();
    }
}

#[test]
fn law_43_nothing_grows_in_any_zone_while_the_usage_is_above_a_limit() {
    let (mut z, [d, top, back]) = tree();
    let target = QuotaTarget::Directory(d);
    z.govern(quota(target, 10)).unwrap();
    assert_eq!(z.fill(top, "f"), 8);
    z.govern(Control::Quota(QuotaChange::Set { target, bytes: Some(20 * SPACE_UNIT), inodes: Some(9) })).unwrap();
    z.op(unlink(top, "f0")).unwrap();
    assert_eq!([top, back].map(|directory| z.fill(directory, "g")), [0, 0]);
    z.op(unlink(top, "f1")).unwrap();
    let ino = attr(z.op(make(back, "large", NewNode::File))).ino;
    assert_eq!([13, 12].map(|units| z.op(Op::Truncate { ino, size: units * SPACE_UNIT }).err()), [Some(QuotaExceeded), None]);
    z.govern(Control::Quota(QuotaChange::Recount)).unwrap();
    z.0.iter_mut().for_each(|zone| while zone.run_jobs().is_some() {});
    assert_eq!((z.listed(), z.fill(top, "g")), (vec![9], 0));
    z.check();
}

#[test]
fn law_43_a_new_zone_gets_only_what_the_first_has_left() {
    let mut z = Zones::after(|first| {
        first.control(quota(QuotaTarget::Volume, 5)).unwrap();
        first.make(ROOT, "earlier", NewNode::File);
    });
    let top = z.place(ROOT, "top").unwrap();
    assert_eq!(z.fill(top, "f"), 3);
}

#[test]
fn a_quota_within_one_zone_needs_no_other_and_ends_with_its_directory() {
    let mut z = Zones::new();
    let top = z.place(ROOT, "top").unwrap();
    z.govern(quota(QuotaTarget::Directory(top), 1)).unwrap();
    assert_eq!(["a", "b"].map(|name| z.attempt(1, ALICE, make(top, name, NewNode::File)).err()), [None, Some(QuotaExceeded)]);
    z.op(unlink(top, "a")).and(z.detach(top, rmdir(ROOT, "top"))).unwrap();
    assert_eq!(z.listed(), [0]);
    z.at(top).control(Control::Purge { inos: vec![top] }).unwrap();
    z.settle();
    for zone in 0..2 {
        while z.0[zone].run_jobs().is_some() {}
        assert!(!z.read(zone, farshore_meta::counts_usage));
        assert!(!z.0[zone].rows(Space::Shared).iter().any(|(key, _)| matches!(key[..], [b'@', 4..=6, ..])));
    }
}

#[test]
fn law_43_a_dead_zone_keeps_only_its_share_and_a_request_waits_for_that_for_thirty_seconds() {
    let (mut z, [d, ..]) = tree();
    z.govern(quota(QuotaTarget::Directory(d), 22)).unwrap();
    let mut made = 0;
    for _ in 0..40 {
        made += u32::from(z.attempt(0, ALICE, make(d, &made.to_string(), NewNode::File)).is_ok());
        if let Some(tally) = z.tally(0) {
            z.change(0, tally).unwrap();
        }
    }
    assert!((15..20).contains(&made), "{made}");
    let pipeline = SharedBody::Batch(["a", "b"].map(|name| z.0[0].request(BOB, make(d, name, NewNode::File))).into());
    let outcomes = Vec::from_iter((0..=30).map(|_| after_a_second(&mut z.0[0], pipeline.clone())));
    assert_eq!(outcomes[..30], vec![[Err(Busy), Err(SequenceGap)]; 30]);
    assert_eq!(outcomes[30], [Err(QuotaExceeded), Err(QuotaExceeded)]);
}

fn after_a_second(zone: &mut History<Memory>, body: SharedBody) -> Vec<Outcome> {
    zone.apply_entry(SharedEntry { time: LogTime(zone.header().time.0 + 1_000_000), ..zone.entry(body) }).outcomes
}

#[test]
fn law_43_granted_room_is_kept_for_a_waiting_request_while_its_client_asks() {
    let (mut z, [d, top, _]) = tree();
    z.govern(quota(QuotaTarget::Directory(d), 3)).unwrap();
    assert_eq!(z.attempt(0, BOB, make(d, "last", NewNode::File)), Err(Busy));
    for filled in [0, 0, 0, 1] {
        assert_eq!(z.fill(top, "f"), filled);
        after_a_second(&mut z.0[0], SharedBody::Control(Control::Zone(ZoneChange::Changed)));
    }
}

#[test]
fn law_43_late_and_repeated_tallies_and_late_orders_neither_exceed_a_quota_nor_lose_room() {
    const ROOM: usize = 12;
    let ((mut z, [d, top, _]), mut draw) = (tree(), dice());
    z.govern(quota(QuotaTarget::Directory(d), ROOM as u64 + 2)).unwrap();
    let (mut files, mut tallies, mut refused) = ([0, 0], vec![], 0);
    for _ in 0..1500 {
        let zone = draw(2);
        let directory = [d, top][zone];
        match draw(12) {
            0..=3 => match z.attempt(zone, ALICE, make(directory, &files[zone].to_string(), NewNode::File)) {
                Ok(_) => files[zone] += 1,
                Err(kind) => refused += usize::from(kind == QuotaExceeded),
            },
            4 if files[zone] > 0 => {
                files[zone] -= 1;
                z.attempt(zone, BOB, unlink(directory, &files[zone].to_string())).unwrap();
            }
            5 => drop(z.obey()),
            6..=8 => tallies.extend(z.tally(zone)),
            _ => drop(tallies.iter().rev().nth(draw(3) * draw(3)).map(|tally| z.change(0, tally.clone()).unwrap())),
        }
        assert!(files[0] + files[1] <= ROOM, "{files:?}");
    }
    // The first two rounds answer the requests that have been waiting.
    let rest: u64 = [(d, "a"), (top, "a"), (top, "b")].iter().map(|(directory, prefix)| z.fill(*directory, prefix)).sum();
    assert!(refused > 3 && files[0] + files[1] + rest as usize == ROOM, "{refused} {files:?} {rest}");
}
