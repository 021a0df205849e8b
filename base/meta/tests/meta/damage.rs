//! Bits flip in the file of an open store. A read gives the right answer or an error.

use farshore_meta::kv::{KvRead, Lmdb, Order, Space, StorageError, Store, verify_state};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

/// Enough for several pages, and for a page that leads to them.
const ROWS: usize = 120;
const PAGE: usize = 4096;

fn key(number: usize) -> Vec<u8> {
    format!("key-{number:04}").into_bytes()
}

fn value(number: usize) -> Vec<u8> {
    format!("value-{number:0120}").into_bytes()
}

/// A store, its file, and that file's bytes.
fn filled(directory: &tempfile::TempDir) -> (Lmdb, File, Vec<u8>) {
    let store = Lmdb::open(directory.path()).unwrap();
    let mut kv = store.write().unwrap();
    (0..ROWS).for_each(|number| kv.put(Space::Local, &key(number), &value(number)).unwrap());
    kv.commit().unwrap();
    let path = directory.path().join("data.mdb");
    (store, File::options().write(true).open(&path).unwrap(), fs::read(&path).unwrap())
}

fn places(bytes: &[u8], of: &[u8]) -> Vec<usize> {
    (0..bytes.len()).filter(|at| bytes[*at..].starts_with(of)).collect()
}

/// Asserts that no read near a row is wrong. Returns how many of them failed.
fn failed_reads(kv: &dyn KvRead, near: usize) -> usize {
    let mut errors = vec![];
    for number in near.saturating_sub(20)..ROWS.min(near + 20) {
        errors.extend(kv.get(Space::Local, &key(number)).map(|found| assert_eq!(found, Some(&value(number)[..]))).err());
        for order in [Order::Ascending, Order::Descending] {
            let rows = kv.range(Space::Local, &key(number), Some(&key(number + 1)), order);
            let rows = rows.and_then(|rows| rows.collect::<Result<Vec<_>, _>>());
            errors.extend(rows.map(|rows| assert_eq!(rows, [(&key(number)[..], &value(number)[..])])).err());
        }
    }
    assert!(errors.iter().all(|error| StorageError::is_corruption(&error.to_string())), "{errors:?}");
    errors.len()
}

#[test]
fn law_5_a_flipped_bit_in_a_key_or_a_value_gives_no_wrong_answer() {
    let directory = tempfile::tempdir().unwrap();
    let (store, file, bytes) = filled(&directory);
    let keys = places(&bytes, b"key-");
    assert!(keys.len() > ROWS, "some keys lead to pages");
    for start in keys {
        let number: usize = str::from_utf8(&bytes[start + 4..start + 8]).unwrap().parse().unwrap();
        let is_row = bytes[start + 8..].starts_with(b"value-");
        for (at, bit) in (start + 6..start + if is_row { 9 } else { 8 }).flat_map(|at| [0, 1, 4, 6].map(|bit| (at, bit))) {
            file.write_all_at(&[bytes[at] ^ (1 << bit)], at as u64).unwrap();
            let kv = store.read().unwrap();
            assert!(failed_reads(&*kv, number) > 0 || !is_row, "row {number}");
            file.write_all_at(&[bytes[at]], at as u64).unwrap();
        }
    }
}

#[test]
fn law_5_a_name_whose_key_is_damaged_is_not_free() {
    let directory = tempfile::tempdir().unwrap();
    let (store, file, bytes) = filled(&directory);
    file.write_all_at(b"o", places(&bytes, &[key(50), value(50)].concat())[0] as u64).unwrap();
    let mut kv = store.write().unwrap();
    assert!(matches!(kv.put_absent(Space::Local, &key(50), b"second"), Err(StorageError::Corrupt(_))));
    assert!(matches!(kv.delete(Space::Local, &key(50)), Err(StorageError::Corrupt(_))));
}

/// The offsets of the page that leads to the rows, and of those that have them.
fn pages(bytes: &[u8]) -> BTreeSet<usize> {
    places(bytes, b"key-").into_iter().map(|at| at / PAGE * PAGE).collect()
}

/// Reads around every row and through all of them. Asserts that no answer is wrong, and returns whether any read failed.
fn is_noticed(kv: &dyn KvRead) -> bool {
    let scans = [Order::Ascending, Order::Descending].map(|order| {
        let rows = kv.range(Space::Local, &[], None, order).and_then(|rows| rows.collect::<Result<Vec<_>, _>>());
        rows.map(|rows| assert_eq!(rows.len(), ROWS)).is_err()
    });
    (20..ROWS).step_by(40).map(|near| failed_reads(kv, near)).sum::<usize>() > 0 || scans.contains(&true)
}

#[test]
fn law_5_rows_that_have_vanished_from_their_page_are_not_absent() {
    let directory = tempfile::tempdir().unwrap();
    let (store, file, bytes) = filled(&directory);
    assert!(!is_noticed(&*store.read().unwrap()));
    for page in pages(&bytes) {
        // Two bytes of a page's header say where its list of rows ends. That list has two bytes for each row, from byte 16 on.
        let end = u16::from_le_bytes([bytes[page + 12], bytes[page + 13]]);
        let shorter = (page + 12, (end - 2).to_le_bytes().to_vec());
        let doubled = (page + 16..page + usize::from(end) - 2).step_by(2).map(|at| (at, bytes[at + 2..at + 4].to_vec()));
        for (at, damage) in doubled.chain([shorter]) {
            file.write_all_at(&damage, at as u64).unwrap();
            let kv = store.read().unwrap();
            assert!(is_noticed(&*kv) && verify_state(&*kv, &mut || true).is_err(), "byte {at}");
            file.write_all_at(&bytes[at..at + 2], at as u64).unwrap();
        }
    }
}
