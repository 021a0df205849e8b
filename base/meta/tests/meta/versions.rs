//! Law 4: a volume writes only what its version knows, and raising the version rewrites nothing.

use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_types::*;

const REQUIRED: Control = Control::Set(Setting::RequiredFeatures(Features::SHARED_SLICES));

fn open_bob() -> Control {
    Control::OpenSessionWith {
        session: BOB,
        info: info(),
        token: None,
        fields: vec![SessionField::Capabilities(Capabilities::CURRENT)],
    }
}

fn with_files(count: usize) -> History<Memory> {
    let mut h = History::in_memory();
    for some in (0..count).collect::<Vec<_>>().chunks(250) {
        h.acknowledged = h.used[&ALICE];
        let requests = some.iter().map(|n| h.request(ALICE, make(Ino::ROOT, &n.to_string(), NewNode::File))).collect();
        assert!(h.apply(SharedBody::Batch(requests)).outcomes.iter().all(Result::is_ok));
    }
    h
}

#[test]
fn law_4_raising_the_version_writes_only_the_header_however_many_files_there_are() {
    for count in [10, 2000] {
        let mut h = with_files(count);
        let before = h.rows(Space::Shared);
        h.raise();
        let after = h.rows(Space::Shared);
        let changed: Vec<_> = before.iter().zip(&after).filter(|(was, is)| was != is).map(|(was, _)| was.0.as_slice()).collect();
        assert_eq!((changed, after.len()), (vec![&b"d"[..], b"h"], before.len()));
    }
}

#[test]
fn a_plain_file_has_the_same_rows_in_every_version_except_for_its_birth_time() {
    let rows = |raise: Control| {
        let mut h = History::in_memory();
        h.control(raise).unwrap();
        let (ino, id) = (h.make(Ino::ROOT, "file", NewNode::File), h.alloc(ALICE, 1));
        h.op(commit(ino, vec![slice(id, 0, 0, 4000)])).unwrap();
        // The kept replies have the birth time too.
        h.rows(Space::Shared).into_iter().filter(|(key, _)| !b"dhR".contains(&key[0])).collect::<Vec<_>>()
    };
    let mut expected = rows(Control::Tick(ControlTime(1)));
    let (_, inode) = expected.iter_mut().rfind(|(key, _)| key[0] == b'i').unwrap();
    *inode = [&[0x20, 1, 6], &inode[1..]].concat();
    assert_eq!(rows(Control::Version(MACHINE_VERSION)), expected);
}

#[test]
fn law_4_what_version_2_has_added_is_refused_until_the_volume_has_reached_it() {
    let mut h = History::in_memory();
    let ino = h.make(Ino::ROOT, "file", NewNode::File);
    for expected in [Err(ErrorKind::Unsupported), Ok(())] {
        for control in [REQUIRED, open_bob(), Control::RunJobs { from: JobId::Reclaim(ino) }] {
            assert_eq!(h.control(control).map(drop), expected);
        }
        assert_eq!(h.op(share(ino, ino, vec![shared(0, 1, SliceId::HOLE, 0)])).map(drop), expected);
        h.control(Control::Version(2)).ok();
    }
}

#[test]
fn settings_change_and_a_session_keeps_its_capabilities_when_it_changes_its_bucket() {
    let mut h = History::newest();
    let required = |h: &History<Memory>| farshore_meta::settings(&*h.store.read().unwrap()).unwrap().required_features;
    assert_eq!(required(&h), Features::NONE);
    h.control(REQUIRED).unwrap();
    assert_eq!(required(&h), Features::SHARED_SLICES);
    h.control(Control::Set(Setting::RequiredFeatures(Features::NONE))).unwrap();
    assert_eq!(required(&h), Features::NONE);
    h.control(open_bob()).unwrap();
    let bucket = BucketId { region: RegionId(1), incarnation: Incarnation(0) };
    h.apply_op(BOB, Op::UseBucket { bucket }).outcomes.remove(0).unwrap();
    let sessions = farshore_meta::sessions(&*h.store.read().unwrap()).unwrap();
    let found: Vec<_> = sessions.iter().map(|session| (session.info.bucket, session.capabilities)).collect();
    assert_eq!(found, [(Some(US_BUCKET), None), (Some(bucket), Some(Capabilities::CURRENT))]);
}
