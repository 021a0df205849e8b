//! Encrypts the staged files and the journals of an encrypted volume (law 26). Pure.
//!
//! The record is wrapped in one of the kind [`Sealed`]. Its data follows in pages of 32 KiB, each with its tag, so that a part can be read
//! alone. Each record has a key of its own: the record is message 0, and the pages are the messages from 1 on.

use super::format::{self, Record};
use bytes::Bytes;
use farshore_codec::{Cipher, Salt, TAG_BYTES, VolumeKey};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::ops::Range;

const PAGE_BYTES: u64 = 32 << 10;
const SEALED_PAGE_BYTES: u64 = PAGE_BYTES + TAG_BYTES as u64;

#[derive(Serialize, Deserialize)]
struct Sealed {
    salt: Salt,
    record: Vec<u8>,
}

impl Record for Sealed {
    const MAGIC: [u8; 4] = *b"FSTE";
    const VERSION: u32 = 1;
}

fn changed() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "it is not what was encrypted")
}

fn wrap<R: Record>(key: &VolumeKey, record: &R) -> (Sealed, Cipher) {
    let (salt, mut record) = (rand::random(), format::encode(record, &[]));
    let cipher = key.of_staged(&salt);
    cipher.seal(0, &mut record, 0);
    (Sealed { salt, record }, cipher)
}

/// The bytes of a record that its data does not follow yet, and the cipher for that data.
pub(super) fn encode_head<R: Record>(key: Option<&VolumeKey>, record: &R) -> (Vec<u8>, Option<Cipher>) {
    match key.map(|key| wrap(key, record)) {
        Some((sealed, cipher)) => (format::encode(&sealed, &[]), Some(cipher)),
        None => (format::encode(record, &[]), None),
    }
}

/// As [`format::encode`], and encrypted if there is a key.
pub(super) fn encode<R: Record>(key: Option<&VolumeKey>, record: &R, data: &[Bytes]) -> Vec<u8> {
    match key.map(|key| wrap(key, record)) {
        Some((sealed, cipher)) => format::encode(&sealed, &[seal_pages(&cipher, data)]),
        None => format::encode(record, data),
    }
}

/// The record, the data in `file`, and the cipher of the record's data. Fails with `PermissionDenied` if a key is needed.
pub(super) fn decode<R: Record>(key: Option<&VolumeKey>, file: &Bytes) -> io::Result<(R, Bytes, Option<Cipher>)> {
    let Some(key) = key else {
        if format::decode::<Sealed>(file).is_ok() {
            return Err(io::Error::new(ErrorKind::PermissionDenied, "it is encrypted; name the key with --encrypt-rsa-key"));
        }
        return format::decode(file).map(|(record, data)| (record, data, None));
    };
    let (sealed, pages) = format::decode(file)?;
    let (record, cipher) = open_record(key, sealed)?;
    Ok((record, open_pages(&cipher, 0, pages.into())?.into(), Some(cipher)))
}

fn open_record<R: Record>(key: &VolumeKey, Sealed { salt, mut record }: Sealed) -> io::Result<(R, Cipher)> {
    let cipher = key.of_staged(&salt);
    let (record, _) = format::decode(&Bytes::copy_from_slice(cipher.open(0, &mut record).ok_or_else(changed)?))?;
    Ok((record, cipher))
}

/// Adjacent pages, and their offset in the data.
type Run = (u64, Vec<u8>);

/// The record of a damaged file, and each run of intact pages. Their tags verify them.
pub(super) fn salvage<R: Record>(key: &VolumeKey, file: &Bytes) -> io::Result<(R, Vec<Run>)> {
    let (sealed, pages) = format::decode_unverified(file)?;
    let ((record, cipher), mut runs) = (open_record(key, sealed)?, Vec::<Run>::new());
    for (number, page) in (0..).zip(pages.chunks(SEALED_PAGE_BYTES as usize)) {
        let Ok(data) = open_pages(&cipher, number, page.to_vec()) else { continue };
        match runs.last_mut() {
            Some((start, run)) if *start + run.len() as u64 == number * PAGE_BYTES => run.extend(data),
            _ => runs.push((number * PAGE_BYTES, data)),
        }
    }
    Ok((record, runs))
}

pub(super) fn seal_pages(cipher: &Cipher, data: &[Bytes]) -> Bytes {
    let data = data.concat();
    let mut sealed = Vec::with_capacity(sealed_length(data.len() as u64) as usize);
    for (number, page) in (1..).zip(data.chunks(PAGE_BYTES as usize)) {
        let from = sealed.len();
        sealed.extend_from_slice(page);
        cipher.seal(number, &mut sealed, from);
    }
    sealed.into()
}

/// How many bytes the pages of so much data take.
pub(super) fn sealed_length(length: u64) -> u64 {
    length + length.div_ceil(PAGE_BYTES) * TAG_BYTES as u64
}

/// Reads some of the `length` bytes of a record's data. `read` fills a buffer with its pages, from an offset on.
pub(super) fn read_pages(
    cipher: &Cipher,
    length: u64,
    wanted: Range<u64>,
    read: impl FnOnce(&mut [u8], u64) -> io::Result<()>,
) -> io::Result<Bytes> {
    if wanted.end > length {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    let first = wanted.start / PAGE_BYTES;
    let (start, end) = (first * SEALED_PAGE_BYTES, sealed_length(wanted.end.next_multiple_of(PAGE_BYTES).min(length)));
    let mut pages = vec![0; (end - start) as usize];
    read(&mut pages, start)?;
    let skipped = first * PAGE_BYTES;
    Ok(Bytes::from(open_pages(cipher, first, pages)?).slice((wanted.start - skipped) as usize..(wanted.end - skipped) as usize))
}

fn open_pages(cipher: &Cipher, first: u64, mut pages: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(pages.len());
    for (number, page) in (first + 1..).zip(pages.chunks_mut(SEALED_PAGE_BYTES as usize)) {
        data.extend_from_slice(cipher.open(number, page).ok_or_else(changed)?);
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::write::staging::SliceRecord;
    use farshore_types::Ino;

    const SLICE: SliceRecord = SliceRecord { ino: Ino(300), serial: 7, chunk: 1, position: 5, clear_set_id: true };

    #[test]
    fn law_26_a_sealed_file_opens_only_with_its_key() {
        let (key, other) = (VolumeKey::sample(1), VolumeKey::sample(2));
        let fresh = encode(Some(&key), &SLICE, &[Bytes::from_static(b"ab"), Bytes::from_static(b"c")]);
        let golden = "46535445010000002a3a97193700000001b5e1b77bf5cd7b6cf17b014c7247102650d28da147bb915b52c73809c41e1844694d05ffd3fd02bd\
            50639479272ac955a8b59000a29f18cd18c8b07968780eb1c2aa77265d8d3bced0";
        for file in [fresh, farshore_mutate::unhex(golden)].map(Bytes::from) {
            let opened =
                |key| decode::<SliceRecord>(key, &file).map(|(record, data, _)| (record, data)).map_err(|error| error.kind());
            assert_eq!(opened(Some(&key)), Ok((SLICE, Bytes::from_static(b"abc"))));
            assert_eq!([opened(Some(&other)), opened(None)], [Err(ErrorKind::InvalidData), Err(ErrorKind::PermissionDenied)]);
        }
    }

    #[test]
    fn any_range_of_the_data_is_read_from_its_pages() {
        let cipher = VolumeKey::sample(1).of_staged(&[0; 16]);
        let data: Bytes = (0..100_000u32).map(|at| (at % 251) as u8).collect();
        let mut pages = seal_pages(&cipher, &[data.slice(..7), data.slice(7..)]).to_vec();
        pages[70_000] ^= 1;
        let read = |wanted: Range<u64>| {
            let fill = |out: &mut [u8], at: u64| std::io::Read::read_exact(&mut &pages[at as usize..], out);
            read_pages(&cipher, 100_000, wanted, fill).map_err(|error| error.kind())
        };
        for range in [0..1, 32_767..32_769, 5..65_536, 98_304..100_000] {
            assert_eq!(read(range.start as u64..range.end as u64), Ok(data.slice(range)));
        }
        assert_eq!([read(65_536..65_537), read(99_999..100_001)], [Err(ErrorKind::InvalidData), Err(ErrorKind::UnexpectedEof)]);
    }
}
