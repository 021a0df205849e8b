//! The ledger of a region that has only a bucket.

use crate::fixture::*;
use farshore_meta::kv::{KvRead, Memory, Space, Store};
use farshore_meta::{DumpHeader, digest, digest_of, load_into, write_dump};
use farshore_syncer::*;
use farshore_types::*;

const AP: RegionId = RegionId(2);
const ONE: u32 = 1000;

fn shore() -> Shore {
    Shore::with(vec![RegionRecord::first(AP, "ap", None, Uuid([9; 16]))])
}

fn in_ledger<T>(shore: &Shore, look: impl FnOnce(&dyn KvRead) -> T) -> T {
    shore.read(|kv| look(&farshore_meta::region_view(kv, AP).unwrap().unwrap()))
}

/// How many blocks the region lacks, and up to which index it has all.
fn progress(shore: &Shore) -> (u64, Option<LogIndex>) {
    let header = shore.header();
    let marks = in_ledger(shore, |kv| watermarks(kv, header.index, &header.lineage).unwrap());
    (marks.blocks_behind, marks.data_synced)
}

fn copy(shore: &mut Shore, blocks: &[BlockKey]) -> LocalOutcome {
    shore.operate(AP, &LocalOp::Completions(blocks.iter().map(|block| proof(*block)).collect()))
}

fn rows(store: &Memory) -> Vec<(Vec<u8>, Vec<u8>)> {
    let kv = store.read().unwrap();
    let rows = kv.scan(Space::Shared, b"", None).unwrap().map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec())));
    rows.collect::<Result<_, _>>().unwrap()
}

#[test]
fn law_15_what_a_region_without_a_cluster_owes_is_shared_state() {
    let mut shore = shore();
    let before = shore.applied();
    let blocks = shore.add(HERE, 2 * BLOCK);
    let written = shore.applied();
    assert_eq!(progress(&shore), (2, Some(before)));
    assert_eq!(copy(&mut shore, &blocks).copied, 2);
    assert_eq!(progress(&shore), (0, Some(shore.applied())));
    shore.add(AP, ONE);
    assert_eq!(progress(&shore), (0, Some(shore.applied())), "law 12: its bucket had the block first");
    shore.drop_slice(&blocks);
    shore.rewind(written);
    assert_eq!(progress(&shore), (2, Some(before)), "law 20: it knows what was known at that index");
}

#[test]
fn law_15_replays_snapshots_and_rewinds_have_the_same_ledger_and_the_digest_covers_it() {
    let mut shore = shore();
    let (one, two) = (shore.add(HERE, 2 * BLOCK), shore.add(THERE, ONE));
    copy(&mut shore, &one[..1]);
    let middle = shore.applied();
    copy(&mut shore, &two);
    shore.drop_slice(&one);
    shore.operate(AP, &LocalOp::Damage { blocks: vec![(two[0], DamageKind::Rotten)] });
    let now = rows(&shore.store);
    assert!(now == rows(&Shore::replay(&shore.log).store), "a mirror has it");
    shore.read(|kv| assert_eq!(digest(kv).unwrap(), digest_of(kv).unwrap()));

    let (mut snapshot, spaces, mirror) = (Vec::new(), [Space::Shared], Memory::new());
    shore.read(|kv| {
        let header = DumpHeader::of(kv, GroupId(1), vec![], &spaces).unwrap();
        write_dump(kv, &spaces, &header, &mut snapshot).unwrap();
    });
    load_into(&mirror, &mut snapshot.as_slice()).unwrap();
    assert!(rows(&mirror) == now, "a mirror that begins with a snapshot has it");

    shore.rewind(middle);
    let then = rows(&shore.store);
    assert!(then != now && then == rows(&Shore::replay(&shore.log).store), "law 20");
}

#[test]
fn law_13_uncopied_intervals_are_forgotten_without_an_entry_of_their_own() {
    let mut shore = shore();
    let kept = shore.add(HERE, ONE);
    let before = LogIndex(shore.applied().0 - 1);
    let add_and_drop = |shore: &mut Shore| {
        let gone = shore.add(HERE, ONE);
        shore.drop_slice(&gone);
    };
    (0..300).for_each(|_| add_and_drop(&mut shore));
    let uncopied = |shore: &Shore| in_ledger(shore, |kv| counters(kv).unwrap().uncopied);
    assert_eq!((uncopied(&shore), progress(&shore)), (300, (1, Some(before))), "the watermark has passed none of them");
    copy(&mut shore, &kept);
    add_and_drop(&mut shore);
    assert_eq!((uncopied(&shore), progress(&shore)), (0, (0, Some(shore.applied()))));
}

#[test]
fn an_idle_volume_gets_no_entry_from_a_region_without_a_cluster() {
    let mut shore = shore();
    shore.add(HERE, ONE);
    let gone = shore.add(THERE, ONE);
    shore.drop_slice(&gone);
    let (written, epoch) = (shore.applied(), shore.header().lineage.head_id());
    let mut dispatcher = Dispatcher::new(1_000_000);
    dispatcher.offer(SessionId([1; 16]), 9);
    for second in 0..20_u8 {
        // Every entry raises the floors of all clusters.
        dispatcher.allow_deletions(DeletionWindow { horizon: shore.applied(), epoch });
        let mut drawn = 0;
        let mut draw = || {
            drawn += 1;
            TaskId([second, drawn, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0])
        };
        let now = LocalTime::from(second) * 1_000_000;
        let leases = in_ledger(&shore, |kv| dispatcher.next_leases(kv, now, &mut draw).unwrap());
        for (_, lease) in leases {
            dispatcher.done(lease.task);
            let (block, op) = match lease.kind {
                TaskKind::Copy { block, .. } => (block, LocalOp::Completions(vec![proof(block)])),
                TaskKind::Delete { block } => {
                    (block, LocalOp::Deleted { blocks: vec![block], incarnation: lease.bucket.incarnation })
                }
                TaskKind::List { .. } | TaskKind::Identify | TaskKind::Scrub { .. } => panic!("nobody wants that"),
            };
            assert!(shore.operate(AP, &op).done);
            dispatcher.release(block);
        }
    }
    assert_eq!(shore.applied().0, written.0 + 2, "one copy and one deletion");
}

#[test]
fn laws_12_and_13_a_region_that_joins_owes_all_that_is_live_and_leaves_no_rows_behind() {
    let mut shore = Shore::new();
    let (kept, gone) = (shore.add(HERE, 2 * BLOCK), shore.add(THERE, ONE));
    let (name, address) = ("ap".to_owned(), "file:///ap".to_owned());
    let add = RegionChange::Add { name, nodes: vec![], bucket: Uuid([9; 16]), address, workers_from: vec![] };
    shore.control(Control::Region(add));
    let joined = shore.applied();
    assert_eq!(progress(&shore), (0, None), "nobody knows yet what it lacks");
    let new = shore.add(HERE, ONE);
    shore.drop_slice(&gone);
    let page = LocalOp::OweHistory { cursor: None, limit: HISTORY_PAGE_MAX };
    assert_eq!(shore.operate(AP, &page).owed, 2);
    copy(&mut shore, &new);
    assert_eq!(progress(&shore), (2, None));
    copy(&mut shore, &kept);
    assert_eq!(progress(&shore), (0, Some(shore.applied())));
    assert!(shore.applied() > joined);

    shore.control(Control::Region(RegionChange::Release { region: AP }));
    let horizon = shore.applied();
    shore.control(Control::Region(RegionChange::Remove { region: AP, horizon }));
    assert!(shore.read(|kv| farshore_meta::region_view(kv, AP).unwrap().is_none()));
    shore.add(HERE, ONE);
    shore.control(Control::Region(RegionChange::Sweep { region: AP }));
    let ledgers = rows(&shore.store).into_iter().filter(|(key, _)| key.first() == Some(&b'B')).count();
    assert_eq!(ledgers, 0);
    assert!(rows(&shore.store) == rows(&Shore::replay(&shore.log).store), "a mirror does the same");
}

#[test]
fn law_27_a_page_of_the_history_in_shared_state_ends_after_1024_blocks() {
    let mut shore = shore();
    (0..3).for_each(|_| drop(shore.add(HERE, 600 * BLOCK)));
    shore.control(Control::ReplaceBucket {
        region: AP,
        incarnation: Incarnation(1),
        bucket: Uuid([8; 16]),
        address: String::new(),
    });
    let mut pages = vec![];
    while let History { pending: true, cursor, .. } = in_ledger(&shore, |kv| history(kv).unwrap()) {
        pages.push(shore.operate(AP, &LocalOp::OweHistory { cursor, limit: HISTORY_PAGE_MAX }).owed);
    }
    assert_eq!(pages, [1200, 600], "a slice is not divided");
}

#[test]
fn law_15_a_region_that_gains_or_loses_a_cluster_begins_with_every_block_unverified() {
    let mut shore = shore();
    let blocks = [shore.add(HERE, ONE), shore.add(AP, ONE)].concat();
    copy(&mut shore, &blocks);
    let page = LocalOp::OweHistory { cursor: None, limit: HISTORY_PAGE_MAX };
    shore.control(Control::Region(RegionChange::AddCluster { region: AP, nodes: vec!["host:1".to_owned()] }));
    assert!(shore.read(|kv| farshore_meta::region_view(kv, AP).unwrap().is_none()), "its cluster keeps the ledger");
    let cluster = shore.read(|kv| farshore_meta::volume(kv).unwrap().unwrap().regions[2].cluster);
    let mut mirror = Shore::replay(&[]);
    let home = Home { cluster, region: AP, incarnation: Incarnation(0), block_size: BLOCK };
    mirror.ledger(|txn| set_home(txn, &home).unwrap());
    shore.log.iter().for_each(|entry| drop(mirror.apply(entry)));
    mirror.local(page.clone());
    assert_eq!((mirror.marks().unverified, mirror.marks().data_synced), (2, None));

    shore.control(Control::Region(RegionChange::Sweep { region: AP }));
    shore.control(Control::Region(RegionChange::RetireCluster { cluster: cluster.unwrap() }));
    shore.operate(AP, &page);
    assert_eq!((in_ledger(&shore, |kv| counters(kv).unwrap().unverified), progress(&shore)), (2, (2, None)));
    copy(&mut shore, &blocks);
    assert_eq!(progress(&shore), (0, Some(shore.applied())));
}
