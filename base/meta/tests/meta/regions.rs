//! The volume's regions, while it is in use.

use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_types::*;

fn add(name: &str, has_cluster: bool, id: u8) -> Control {
    let (name, bucket, address) = (name.to_owned(), Uuid([id; 16]), format!("file:///{id}"));
    let nodes = if has_cluster { vec!["host:1".to_owned()] } else { vec![] };
    Control::Region(RegionChange::Add { name, nodes, bucket, address, workers_from: vec![RegionId(0)] })
}

fn record(h: &History<Memory>) -> VolumeRecord {
    farshore_meta::volume(&*h.store.read().unwrap()).unwrap().unwrap()
}

#[test]
fn law_23_a_region_gets_numbers_that_none_has_had() {
    let mut h = History::in_memory();
    h.control(add("ap", true, 7)).unwrap();
    h.control(add("ap", true, 7)).unwrap();
    assert_eq!(h.control(add("ap", true, 8)), Err(ErrorKind::Exists), "another bucket is another region");
    h.control(add("gcp", false, 9)).unwrap();
    let numbers = |h: &_| record(h).present().map(|region| (region.id.0, region.cluster.map(|it| it.0))).collect::<Vec<_>>();
    assert_eq!(numbers(&h), [(0, Some(0)), (1, Some(1)), (2, Some(2)), (3, None)]);
    assert_eq!(record(&h).revision, 2, "what was there already changes nothing");
    for region in [RegionId(2), RegionId(3)] {
        h.control(Control::Region(RegionChange::Release { region })).unwrap();
        h.control(Control::Region(RegionChange::Remove { region, horizon: h.header().index })).unwrap();
    }
    h.control(add("gcp", true, 10)).unwrap();
    assert_eq!(numbers(&h)[2..], [(4, Some(3))]);
}

#[test]
fn a_bucket_is_let_go_only_when_nobody_writes_to_it_and_every_cluster_has_all_blocks() {
    let mut h = History::in_memory();
    h.control(add("gcp", false, 9)).unwrap();
    let region = RegionId(2);
    let bucket = Some(BucketId { region, incarnation: Incarnation(0) });
    let open = |session| Control::OpenSession { session, info: SessionInfo { bucket, ..info() } };
    h.control(open(BOB)).unwrap();
    let release = |region| Control::Region(RegionChange::Release { region });
    assert_eq!(h.control(release(RegionId(0))), Err(ErrorKind::Busy), "the primary's");
    h.control(Control::RosterAdd { cluster: EU }).unwrap();
    assert_eq!(h.control(release(RegionId(1))), Err(ErrorKind::Busy), "that of a mirror on the roster");
    let remove = |horizon| Control::Region(RegionChange::Remove { region, horizon });
    assert_eq!(h.control(remove(LogIndex(u64::MAX))), Err(ErrorKind::Busy), "it was not released");
    h.control(release(region)).unwrap();
    let since = h.header().index;
    h.control(release(region)).unwrap();
    assert_eq!(record(&h).region_by_id(region).unwrap().state, RegionState::Leaving { since });
    assert_eq!(h.control(open(SessionId([77; 16]))), Err(ErrorKind::InvalidArgument), "no new writer");
    assert_eq!(h.control(remove(since)), Err(ErrorKind::Busy), "one writes there");
    h.control(Control::CloseSession { session: BOB }).unwrap();
    let (released, since) = (since, h.header().index);
    assert_eq!(h.control(remove(released)), Err(ErrorKind::Busy), "the writer may have committed blocks after the release");
    assert_eq!(h.control(remove(LogIndex(since.0 - 1))), Err(ErrorKind::Busy), "law 14: a cluster may go back to before");
    h.control(remove(since)).unwrap();
    assert!(record(&h).region("gcp").is_none() && record(&h).region_by_id(region).is_some());
}

#[test]
fn law_12_a_session_that_goes_to_another_bucket_uploads_anew_what_it_has_not_committed() {
    let mut h = History::in_memory();
    let file = h.make(Ino::ROOT, "file", NewNode::File);
    let of = |region, incarnation| BucketId { region: RegionId(region), incarnation: Incarnation(incarnation) };
    let origins = |h: &History<Memory>| h.slices(file, 0).iter().map(|view| view.origin).collect::<Vec<_>>();
    let first = h.alloc(ALICE, 9);
    h.op(commit(file, vec![slice(first, 0, 0, 10)])).unwrap();
    let before = origins(&h)[0];
    h.op(Op::UseBucket { bucket: of(1, 0) }).unwrap();
    let late = commit(file, vec![slice(SliceId(first.0 + 1), 0, 10, 10)]);
    assert_eq!(h.op(late), Err(ErrorKind::SliceConflict), "its blocks are in the bucket of before");
    let next = h.alloc(ALICE, 9);
    h.op(commit(file, vec![slice(next, 0, 20, 10)])).unwrap();
    assert_eq!(origins(&h), [before, Some(of(1, 0))]);

    let replace = |incarnation| {
        let (bucket, address) = (Uuid([incarnation as u8; 16]), format!("file:///{incarnation}"));
        Control::ReplaceBucket { region: RegionId(1), incarnation: Incarnation(incarnation), bucket, address }
    };
    h.control(replace(1)).unwrap();
    let after = commit(file, vec![slice(SliceId(next.0 + 1), 0, 40, 10)]);
    assert_eq!(h.op(after), Err(ErrorKind::SliceOfOlderEpoch), "the bucket with its blocks may be lost");
    assert_eq!(h.op(Op::UseBucket { bucket: of(1, 0) }), Ok(Reply::Done), "it has changed nothing");
    assert_eq!(h.op(Op::UseBucket { bucket: of(0, 3) }), Err(ErrorKind::InvalidArgument));
    assert_eq!(h.op(Op::UseBucket { bucket: of(9, 0) }), Err(ErrorKind::NotFound));
    h.op(Op::UseBucket { bucket: of(1, 1) }).unwrap();
    let last = h.alloc(ALICE, 9);
    h.op(commit(file, vec![slice(last, 0, 40, 10)])).unwrap();
    assert_eq!(origins(&h).last(), Some(&Some(of(1, 1))));

    // The first bucket had no address in the record, so only the second one can still be read.
    let former = |h: &_| record(h).regions[1].former.iter().map(|former| former.address.clone()).collect::<Vec<_>>();
    assert!(former(&h).is_empty());
    h.control(replace(2)).unwrap();
    assert_eq!(former(&h), ["file:///1"]);
    let since = h.header().index;
    let let_go = |horizon| Control::Region(RegionChange::LetGo { region: RegionId(1), horizon });
    h.control(let_go(LogIndex(since.0 - 1))).unwrap();
    assert_eq!(former(&h).len(), 1, "not all of its blocks are elsewhere");
    h.control(let_go(since)).unwrap();
    assert!(former(&h).is_empty());
}

#[test]
fn clients_write_where_an_operator_sends_them_and_leave_a_region_that_leaves() {
    let mut h = History::in_memory();
    h.control(add("gcp", false, 9)).unwrap();
    let first = |h: &_, name| record(h).first_bucket_of(name).unwrap().id.0;
    let send = |region, to| Control::Region(RegionChange::WriteTo { region: RegionId(region), to: Some(RegionId(to)) });
    assert_eq!((first(&h, "us-east"), first(&h, "gcp")), (0, 2));
    h.control(send(0, 2)).unwrap();
    assert_eq!(first(&h, "us-east"), 2);
    assert_eq!(h.control(send(0, 7)), Err(ErrorKind::NotFound));
    h.control(Control::Region(RegionChange::Release { region: RegionId(2) })).unwrap();
    assert_eq!((first(&h, "us-east"), first(&h, "gcp")), (0, 0), "nobody writes to a region that leaves");
    assert_eq!(h.control(send(1, 2)), Err(ErrorKind::Busy));
    h.control(send(1, 0)).unwrap();
    h.control(send(1, 1)).unwrap();
    assert_eq!(record(&h).regions[1].writes_to, None, "its own");
}

#[test]
fn laws_14_and_23_a_retired_cluster_leaves_the_roster_for_good_and_keeps_its_number() {
    let mut h = History::in_memory();
    let (region, retire) = (RegionId(1), |cluster| Control::Region(RegionChange::RetireCluster { cluster }));
    h.control(Control::RosterAdd { cluster: EU }).unwrap();
    assert_eq!(h.control(retire(US)), Err(ErrorKind::InvalidArgument), "the primary");
    h.control(retire(EU)).unwrap();
    assert!(farshore_meta::roster(&*h.store.read().unwrap()).unwrap().is_empty());
    assert_eq!(h.control(Control::RosterAdd { cluster: EU }), Err(ErrorKind::InvalidArgument));
    assert_eq!(record(&h).data_regions().map(|region| region.id).collect::<Vec<_>>(), [region]);

    h.control(Control::Region(RegionChange::AddCluster { region, nodes: vec!["host:1".to_owned()] })).unwrap();
    h.control(retire(EU)).unwrap();
    assert_eq!(record(&h).regions[1].cluster, Some(ClusterId(2)), "a repeated call is not about the new cluster");
    assert_eq!(h.control(retire(ClusterId(2))), Err(ErrorKind::Busy), "a new ledger must not find rows of the last one");
    h.control(Control::Region(RegionChange::Sweep { region })).unwrap();
    h.control(retire(ClusterId(2))).unwrap();
}

#[test]
fn law_07_a_cluster_joins_with_a_given_number_unless_the_volume_has_used_it() {
    let mut h = History::newest();
    let nodes = vec!["host:1".to_owned()];
    let add = |cluster| Control::Region(RegionChange::AddNumberedCluster { region: RegionId(1), nodes: nodes.clone(), cluster });
    h.control(Control::Region(RegionChange::RetireCluster { cluster: EU })).unwrap();
    for (cluster, error) in [(US, ErrorKind::Exists), (EU, ErrorKind::Exists), (ClusterId(16), ErrorKind::NoSpace)] {
        assert_eq!(h.control(add(cluster)), Err(error));
    }
    h.control(add(ClusterId(5))).unwrap();
    h.control(add(ClusterId(5))).unwrap();
    assert_eq!((record(&h).regions[1].cluster, add(EU).since()), (Some(ClusterId(5)), 2));
}

#[test]
fn law_14_no_region_is_removed_on_the_floor_of_a_bucket_that_was_lost_since() {
    let mut h = History::in_memory();
    h.control(add("gcp", false, 9)).unwrap();
    h.control(Control::Region(RegionChange::Release { region: RegionId(2) })).unwrap();
    let (floor, remove) = (h.header().index, |horizon| Control::Region(RegionChange::Remove { region: RegionId(2), horizon }));
    let (incarnation, bucket) = (Incarnation(1), Uuid([8; 16]));
    h.control(Control::ReplaceBucket { region: RegionId(0), incarnation, bucket, address: String::new() }).unwrap();
    assert_eq!(h.control(remove(floor)), Err(ErrorKind::Busy));
    h.control(remove(h.header().index)).unwrap();
}
