//! The files of a staging directory (law 26). Pure.
//!
//! Each file: magic, version of its kind u32, crc32c u32 of all that follows, length of the record u32 (numbers little endian), the
//! record as postcard, and for a slice its bytes.

use bytes::Bytes;
use farshore_types::{Ino, LogIndex, LogTime, SliceId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

pub(super) const HEADER_BYTES: usize = 16;
/// The checksum covers everything from here.
const COVERED_FROM: usize = 12;
/// The [`FileRecord::version`] of data that a failover has stranded. No file ever has it.
pub(crate) const STRANDED: LogIndex = LogIndex(u64::MAX);
/// The [`FileRecord::version`] of data that only its own client may commit. No file ever has it, so any other makes a conflict copy.
pub(crate) const UNMATCHED: LogIndex = LogIndex(u64::MAX - 1);

/// A kind of record in a staging directory, with its magic and format version.
pub(crate) trait Record: Serialize + DeserializeOwned {
    const MAGIC: [u8; 4];
    const VERSION: u32;
}

/// A commit of a slice that the client may have sent. Metadata shows whether it took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sent {
    pub chunk: u32,
    pub id: SliceId,
}

/// A file with staged slices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileRecord {
    pub ino: Ino,
    /// The version of the file that the slices were written to.
    pub version: LogIndex,
    /// One of the file's paths, for messages; `None` if the cluster did not say.
    pub path: Option<String>,
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    /// Commits that may have been sent, by slice serial.
    pub sent: BTreeMap<u64, Sent>,
    /// A directory that contains the file; `None` if the cluster did not say.
    pub parent: Option<Ino>,
    /// The name of a new file that the cluster may not know yet. The cluster cannot resolve the path of such a file.
    pub created: Option<Vec<u8>>,
    /// When the client last wrote to the file, on the cluster's clock.
    pub modified: LogTime,
    /// How many failovers the volume had. After another one, `version` may name another state of the file.
    pub failovers: u32,
}

impl Record for FileRecord {
    const MAGIC: [u8; 4] = *b"FSTF";
    const VERSION: u32 = 3;
}

/// A slice that was not committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SliceRecord {
    pub ino: Ino,
    /// The order in which the slices of a file were written.
    pub serial: u64,
    pub chunk: u32,
    /// Offset inside the chunk, in bytes.
    pub position: u32,
    pub clear_set_id: bool,
}

impl Record for SliceRecord {
    const MAGIC: [u8; 4] = *b"FSTS";
    const VERSION: u32 = 1;
}

pub(crate) fn encode<R: Record>(record: &R, data: &[Bytes]) -> Vec<u8> {
    let record = farshore_wire::encode(record);
    let length = data.iter().map(Bytes::len).sum::<usize>();
    let mut file = Vec::with_capacity(HEADER_BYTES + record.len() + length);
    file.extend_from_slice(&R::MAGIC);
    file.extend_from_slice(&R::VERSION.to_le_bytes());
    file.extend_from_slice(&[0; 4]);
    file.extend_from_slice(&(record.len() as u32).to_le_bytes());
    file.extend_from_slice(&record);
    data.iter().for_each(|data| file.extend_from_slice(data));
    let crc32c = crc32c::crc32c(&file[COVERED_FROM..]);
    file[8..COVERED_FROM].copy_from_slice(&crc32c.to_le_bytes());
    file
}

/// The record and the bytes behind it. Fails with `InvalidData` if the file is damaged.
pub(crate) fn decode<R: Record>(file: &Bytes) -> io::Result<(R, Bytes)> {
    if file.get(..4) != Some(&R::MAGIC[..]) || number(file, 4) != Some(R::VERSION) {
        return Err(damaged("it does not begin as a staged file of this version"));
    }
    if file.len() >= HEADER_BYTES && number(file, 8) != Some(crc32c::crc32c(&file[COVERED_FROM..])) {
        return Err(damaged("its checksum is wrong"));
    }
    decode_unverified(file)
}

/// As [`decode`] without its checks, for a caller that can verify the result in another way.
pub(super) fn decode_unverified<R: Record>(file: &Bytes) -> io::Result<(R, Bytes)> {
    let length = number(file, COVERED_FROM).ok_or_else(|| damaged("it is too short"))? as usize;
    let record = file[HEADER_BYTES..].get(..length).ok_or_else(|| damaged("it is too short"))?;
    let record = farshore_wire::decode(record).map_err(|error| damaged(&error.to_string()))?;
    Ok((record, file.slice(HEADER_BYTES + length..)))
}

fn number(file: &[u8], at: usize) -> Option<u32> {
    file.get(at..at + 4).map(|bytes| u32::from_le_bytes(bytes.try_into().expect("four bytes")))
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_mutate::hex;

    fn slice() -> SliceRecord {
        SliceRecord { ino: Ino(300), serial: 7, chunk: 1, position: 5, clear_set_id: true }
    }

    #[test]
    fn law_26_staged_files_have_golden_bytes() {
        let sent = [(7, Sent { chunk: 1, id: SliceId(9) })].into();
        let file = FileRecord {
            ino: Ino(300),
            version: LogIndex(5),
            path: Some("/f".into()),
            mode: 0o640,
            uid: 1,
            gid: 2,
            sent,
            parent: Some(Ino(2)),
            created: Some(b"new".to_vec()),
            modified: LogTime(77),
            failovers: 3,
        };
        assert_eq!(hex(&encode(&file, &[])), GOLDEN_FILE);
        assert_eq!(hex(&encode(&slice(), &[Bytes::from_static(b"ab"), Bytes::from_static(b"c")])), GOLDEN_SLICE);
        assert_eq!(decode::<FileRecord>(&encode(&file, &[]).into()).unwrap().0, file);
        farshore_mutate::each(&encode(&file, &[]), |bytes| {
            if let Some((head, covered)) = bytes.split_at_mut_checked(COVERED_FROM) {
                head[8..].copy_from_slice(&crc32c::crc32c(covered).to_le_bytes());
            }
            decode::<FileRecord>(&bytes.to_vec().into()).is_ok()
        });
    }

    const GOLDEN_FILE: &str = "46535446030000000f5e1a9118000000ac020501022f66a003010201070109010201036e65774d03";
    const GOLDEN_SLICE: &str = "4653545301000000fce0e70706000000ac0207010501616263";

    #[test]
    fn damage_is_found_wherever_it_is() {
        let good = encode(&slice(), &[Bytes::from_static(b"data")]);
        assert_eq!(decode::<SliceRecord>(&good.clone().into()).unwrap(), (slice(), Bytes::from_static(b"data")));
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            assert!(decode::<SliceRecord>(&bad.into()).is_err(), "byte {at}");
            assert!(decode::<SliceRecord>(&good[..at].to_vec().into()).is_err(), "{at} bytes");
        }
        assert!(decode::<FileRecord>(&good.into()).is_err());
    }
}
