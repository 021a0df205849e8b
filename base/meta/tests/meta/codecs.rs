//! Compressed and encrypted volumes, as far as metadata knows of them.

use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_types::*;

fn keyring(volume: u8, key: u8) -> Control {
    let wrapped = vec![WrappedKey { fingerprint: [key; 32], bytes: vec![key] }];
    Control::Set(Setting::Keyring(Keyring { backup_key: [volume; 32], wrapped, foreign_key: vec![] }))
}

fn settings(h: &History<Memory>) -> Settings {
    farshore_meta::settings(&*h.store.read().unwrap()).unwrap()
}

/// Commits a slice of 100 bytes with these checksums to a new file. Returns the stored lengths that a reader gets.
fn stored_lengths(h: &mut History<Memory>, checksums: &[u32]) -> Result<Vec<u32>, ErrorKind> {
    let (ino, id) = (h.make(Ino::ROOT, &format!("{checksums:?}"), NewNode::File), h.alloc(ALICE, 1));
    let op = commit(ino, vec![NewSlice { checksums: checksums.to_vec(), ..slice(id, 0, 0, 100) }]);
    h.op(op.clone())?;
    assert!(h.op(op).is_ok(), "a repeated commit is the same slice");
    Ok(h.slices(ino, 0).remove(0).stored_lengths)
}

#[test]
fn a_slice_has_a_stored_length_for_each_block_or_for_none_and_the_volume_records_that() {
    assert_eq!(stored_lengths(&mut History::in_memory(), &[7, 60]), Err(ErrorKind::InvalidArgument), "version 1 has none");
    let mut h = History::newest();
    h.control(Control::Compression(Compression::Zstd)).unwrap();
    h.control(Control::Compression(Compression::None)).unwrap();
    assert_eq!(settings(&h).required_features, Features::COMPRESSION);
    assert_eq!([stored_lengths(&mut h, &[7]), stored_lengths(&mut h, &[7, 60])], [Ok(vec![]), Ok(vec![60])]);
    for wrong in [&[][..], &[7, 0], &[7, 60, 60]] {
        assert_eq!(stored_lengths(&mut h, wrong), Err(ErrorKind::InvalidArgument), "{wrong:?}");
    }
    assert_eq!(h.control(keyring(1, 1)), Err(ErrorKind::InvalidArgument), "only a new volume can be encrypted");
}

#[test]
fn an_encrypted_volume_keeps_its_key_and_takes_no_plain_block() {
    let mut h = History::empty(Memory::new());
    h.start(US, 0);
    h.raise();
    let format = Control::Format(VolumeRecord { encrypted: true, ..volume() });
    assert_eq!(h.control(format.clone()), Err(ErrorKind::InvalidArgument), "it needs a keyring");
    h.control(keyring(1, 1)).and_then(|_| h.control(format)).unwrap();
    h.open(ALICE);
    assert_eq!(h.control(keyring(2, 2)), Err(ErrorKind::InvalidArgument), "that is another volume's");
    h.control(keyring(1, 2)).unwrap();
    assert_eq!(settings(&h).keyring.unwrap().wrapped[0].bytes, [2]);
    assert_eq!(stored_lengths(&mut h, &[7, 145]), Ok(vec![145]));
    assert_eq!([stored_lengths(&mut h, &[7]), stored_lengths(&mut h, &[7, 100])], [const { Err(ErrorKind::InvalidArgument) }; 2]);
}
