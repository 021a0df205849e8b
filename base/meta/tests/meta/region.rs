//! Ledgers of regions that have only a bucket.

use crate::support::*;
use farshore_meta::kv::{KvRead, KvWrite, Memory, Order, Space, StorageError, Store};
use farshore_meta::{Changes, Header, SharedLedgers, region_view, rewind};
use farshore_types::*;

const AP: RegionId = RegionId(2);

/// A volume with a region that has no cluster.
fn with_data_region() -> VolumeRecord {
    let mut volume = volume();
    volume.regions.push(RegionRecord::first(AP, "ap", None, Uuid([2; 16])));
    volume
}

fn history() -> History<Memory> {
    let mut h = History::empty(Memory::new());
    h.control(Control::Format(with_data_region())).unwrap();
    h.start(US, 0);
    h.open(ALICE);
    h
}

fn operate(h: &mut History<Memory>, region: RegionId, op: &[u8]) -> Outcome {
    h.control(Control::Ledger { region, op: op.to_vec() })
}

/// The keys of a ledger.
fn keys(ledger: &dyn KvRead, order: Order) -> Vec<Vec<u8>> {
    ledger.range(Space::Local, b"", None, order).unwrap().map(|row| row.unwrap().0.to_vec()).collect()
}

#[test]
fn law_15_the_ledger_of_a_region_without_a_cluster_is_shared_state() {
    let mut h = history();
    operate(&mut h, AP, b"first").unwrap();
    let (early, index) = (h.rows(Space::Shared), h.header().index);
    let file = h.make(Ino::ROOT, "file", NewNode::File);
    let id = h.alloc(ALICE, 1);
    h.op(commit(file, vec![slice(id, 0, 0, 100)])).unwrap();
    operate(&mut h, AP, b"last").unwrap();

    let below = [b"B", &[AP.0][..], &1u32.to_be_bytes()].concat();
    let expected = [(&id.0.to_be_bytes()[..], &b"added"[..]), (b"op", b"last")];
    let stored: Rows = h.rows(Space::Shared).into_iter().filter(|(key, _)| key.starts_with(b"B")).collect();
    assert_eq!(stored, expected.map(|(key, value)| ([&below, key].concat(), value.to_vec())), "law 26: the keys are fixed");
    assert_eq!(h.rows(Space::Local), [], "law 2");
    let kv = h.store.read().unwrap();
    let ledger = region_view(&*kv, AP).unwrap().unwrap();
    assert_eq!(ledger.get(Space::Local, b"op").unwrap(), Some(&b"last"[..]));
    let mut found = keys(&ledger, Order::Ascending);
    assert_eq!(found, expected.map(|(key, _)| key.to_vec()));
    found.reverse();
    assert_eq!(keys(&ledger, Order::Descending), found);
    assert!(region_view(&*kv, RegionId(0)).unwrap().is_none(), "its cluster keeps its ledger");
    drop(kv);

    let mut kv = h.store.write().unwrap();
    rewind(&mut *kv, index).unwrap();
    assert_eq!(rows(&*kv, Space::Shared), early, "law 20");
}

/// Tries what a ledger can do while an entry is applied.
struct Prober;

impl SharedLedgers for Prober {
    fn changed(&mut self, _: &mut dyn KvWrite, _: &RegionRecord, _: &Changes, _: &Header) -> Result<(), StorageError> {
        Ok(())
    }

    fn operate(&mut self, rows: &mut dyn KvWrite, _: &[u8], _: &Header) -> Result<(), StorageError> {
        rows.put(Space::Local, b"b", b"new")?;
        rows.put(Space::Local, b"a", b"new")?;
        rows.delete(Space::Local, b"op")?;
        assert_eq!(keys(rows, Order::Ascending), [b"a", b"b"]);
        assert_eq!(keys(rows, Order::Descending), [b"b", b"a"]);
        let before_b = rows.scan(Space::Local, b"a", Some(b"b"))?.count();
        assert_eq!(before_b, 1);
        assert!(farshore_meta::volume(rows)?.is_some(), "shared state can be read");
        for space in [Space::Shared, Space::Undo] {
            assert!(rows.put(space, b"a", b"").is_err() && rows.delete(space, b"a").is_err() && rows.clear(space).is_err());
        }
        assert!(rows.get(Space::Undo, b"a").is_err());
        Ok(())
    }
}

#[test]
fn law_2_a_region_s_ledger_writes_only_its_own_rows() {
    let mut h = history();
    operate(&mut h, AP, b"before").unwrap();
    let entry = h.entry(SharedBody::Control(Control::Ledger { region: AP, op: vec![] }));
    h.apply_entry_with(entry, &mut Prober).outcomes.remove(0).unwrap();
}

#[test]
fn law_15_only_a_region_without_a_cluster_has_its_ledger_in_shared_state() {
    let mut h = history();
    for region in [RegionId(0), RegionId(9)] {
        assert_eq!(operate(&mut h, region, b"x"), Err(ErrorKind::NotFound));
    }
    let changes: [fn(&mut RegionRecord); 3] = [
        |region| region.ledger = 0,
        |region| region.cluster = Some(ClusterId(5)),
        |region| region.workers_from = vec![RegionId(9)],
    ];
    for change in changes {
        let mut volume = with_data_region();
        change(&mut volume.regions[2]);
        assert_eq!(History::empty(Memory::new()).control(Control::Format(volume)), Err(ErrorKind::InvalidArgument));
    }
}
