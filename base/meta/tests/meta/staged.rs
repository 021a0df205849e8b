//! Data that a client could not commit for a while: its report, and its commit by a later client.

use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{MAX_LISTED_CONFLICTS, MAX_STAGED_REPORTS, staged_reports};
use farshore_types::*;

fn reports(h: &History<Memory>) -> Vec<farshore_meta::StagedReport> {
    staged_reports(&*h.store.read().unwrap()).unwrap()
}

fn report(staging: u8, data: StagedData) -> Op {
    Op::ReportStaged { staging: Uuid([staging; 16]), data: Some(data) }
}

#[test]
fn staged_data_is_committed_only_to_the_version_that_it_was_written_to() {
    let mut h = History::in_memory();
    let file = h.make(Ino::ROOT, "f", NewNode::File);
    let id = h.alloc(ALICE, 9).0;
    let written_to = h.attr(file).version;
    let staged = |n: u64, version| commit_staged(file, version, vec![slice(SliceId(id + n), 0, 0, 10)]);
    let Ok(Reply::Attr(committed)) = h.op(staged(0, written_to)) else { panic!() };
    assert_eq!((committed.size, committed.version), (10, h.header().index));
    h.op(commit(file, vec![slice(SliceId(id + 1), 0, 5, 10)])).unwrap();
    assert_eq!(h.op(staged(2, committed.version)), Err(ErrorKind::Changed), "another client wrote since");
    h.op(staged(0, written_to)).unwrap();
    assert_eq!(h.slices(file, 0).len(), 2, "law 10: the same slice again is no new commit");
    h.op(unlink(Ino::ROOT, "f")).unwrap();
    h.control(Control::Purge { inos: vec![file] }).unwrap();
    assert_eq!(h.op(staged(3, h.header().index)), Err(ErrorKind::Stale));
}

#[test]
fn a_report_outlives_its_session_until_someone_ends_it() {
    let mut h = History::in_memory();
    h.open(BOB);
    h.apply_op(BOB, report(1, staged_data())).outcomes.remove(0).unwrap();
    let since = h.header().time;
    let more = StagedData { files: 5, conflicts: vec!["/f.conflict".to_owned(), "/g.conflict".to_owned()], ..staged_data() };
    h.apply_op(BOB, report(1, more)).outcomes.remove(0).unwrap();
    h.control(Control::Expire { session: BOB }).unwrap();
    let [kept] = reports(&h).try_into().unwrap();
    assert_eq!((kept.host.as_str(), kept.mount.as_str(), kept.since, kept.data.files), ("host", "/mnt", since, 5));
    assert_eq!(kept.data.conflicts, ["/f.conflict", "/g.conflict"], "each once");
    for _ in 0..2 {
        h.op(Op::ReportStaged { staging: Uuid([1; 16]), data: None }).unwrap();
        assert_eq!(reports(&h), []);
    }
}

#[test]
fn law_27_reports_are_bounded() {
    let mut h = History::in_memory();
    let many = StagedData { conflicts: (0..MAX_LISTED_CONFLICTS + 1).map(|n| n.to_string()).collect(), ..staged_data() };
    assert_eq!(h.op(report(1, many)), Err(ErrorKind::InvalidArgument));
    let numbered = |n: usize| {
        let mut staging = [0; 16];
        staging[..8].copy_from_slice(&n.to_be_bytes());
        Op::ReportStaged { staging: Uuid(staging), data: Some(StagedData::default()) }
    };
    for first in (0..MAX_STAGED_REPORTS).step_by(256) {
        h.acknowledged = h.used[&ALICE];
        let requests = (first..first + 256).map(|n| h.request(ALICE, numbered(n))).collect();
        assert!(h.apply(SharedBody::Batch(requests)).outcomes.iter().all(|outcome| outcome.is_ok()));
    }
    h.acknowledged = h.used[&ALICE];
    assert_eq!(h.op(numbered(MAX_STAGED_REPORTS)), Err(ErrorKind::NoSpace));
    assert_eq!(h.op(numbered(0)), Ok(Reply::Done), "one that is there can change");
}
