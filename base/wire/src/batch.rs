//! Compresses batches of the changelog and chunks of snapshots, each as one LZ4 block, because traffic between regions costs money and
//! time, and entries of one session and rows of one directory are mostly alike.

use crate::codec::MAX_MESSAGE_BYTES;
use crate::v1;
use bytes::Bytes;
use prost::Message;

/// The entries of a batch, or the bytes of a chunk, cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BatchError {
    #[error("compressed data claims {0} bytes, more than a message may have")]
    TooLong(usize),
    #[error("compressed data is damaged")]
    Damaged,
}

fn unpack(packed: &[u8], unpacked_bytes: u32) -> Result<Bytes, BatchError> {
    let length = unpacked_bytes as usize;
    if length > MAX_MESSAGE_BYTES {
        return Err(BatchError::TooLong(length));
    }
    let plain = lz4_flex::block::decompress(packed, length).map_err(|_| BatchError::Damaged)?;
    if plain.len() == length { Ok(plain.into()) } else { Err(BatchError::Damaged) }
}

impl v1::SnapshotChunk {
    /// A chunk with these bytes.
    pub fn new(plain: &[u8]) -> v1::SnapshotChunk {
        let data = lz4_flex::block::compress(plain).into();
        v1::SnapshotChunk { data, unpacked_bytes: plain.len() as u32, ..Default::default() }
    }

    /// Unpacks the chunk's bytes. A chunk without data has none.
    pub fn plain(&self) -> Result<Bytes, BatchError> {
        if self.data.is_empty() { Ok(Bytes::new()) } else { unpack(&self.data, self.unpacked_bytes) }
    }
}

impl v1::Batch {
    /// Packs `entries`, which are canonical bytes and begin at index `first`. `chain` is the chain hash before `first`.
    pub fn new(first: u64, chain: Bytes, entries: Vec<Bytes>) -> v1::Batch {
        let plain = v1::BatchEntries { entries }.encode_to_vec();
        v1::Batch { first, chain, packed: lz4_flex::block::compress(&plain).into(), unpacked_bytes: plain.len() as u32 }
    }

    /// Unpacks the entries.
    pub fn entries(&self) -> Result<Vec<Bytes>, BatchError> {
        let plain = unpack(&self.packed, self.unpacked_bytes)?;
        Ok(v1::BatchEntries::decode(plain).map_err(|_| BatchError::Damaged)?.entries)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "these are tests")]

    use super::*;

    /// Entries 1 to 3, as lz4_flex 0.13 packs them.
    const GOLDEN: &str = "f5220a39612073657373696f6e2773207369787465656e2062797465732c20616e6420746865206e616d652066696c652d303002001f313b00271f323b002260303030303033";

    fn entry(number: u32, length: usize) -> Bytes {
        let name = format!("a session's sixteen bytes, and the name file-{number:012}");
        name.bytes().cycle().take(length.max(name.len())).collect()
    }

    fn batch(entries: &[Bytes]) -> v1::Batch {
        v1::Batch::new(7, Bytes::from_static(&[9; 32]), entries.to_vec())
    }

    #[test]
    fn the_entries_of_a_batch_come_back() {
        let batches: [Vec<Bytes>; 6] = [
            vec![entry(1, 0)],
            vec![],
            vec![Bytes::new()],
            (0..500).map(|number| entry(number, 0)).collect(),
            vec![entry(3, 100_000)],
            vec![Bytes::from((0..=255u8).collect::<Vec<_>>()), Bytes::from_static(b"x")],
        ];
        for entries in batches {
            assert_eq!(batch(&entries).entries().unwrap(), entries);
        }
    }

    #[test]
    fn entries_that_are_alike_are_short() {
        let entries: Vec<Bytes> = (0..20).map(|number| entry(number, 0)).collect();
        let (packed, plain) = (batch(&entries).packed.len(), entries.iter().map(Bytes::len).sum::<usize>());
        assert!(packed * 4 < plain, "{packed} of {plain}");
    }

    #[test]
    fn the_bytes_of_a_chunk_come_back_and_take_little_room() {
        let plain: Vec<u8> = (0..500).flat_map(|number| entry(number, 0)).collect();
        let chunk = v1::SnapshotChunk::new(&plain);
        assert!(chunk.data.len() * 4 < plain.len(), "{} of {}", chunk.data.len(), plain.len());
        assert_eq!(chunk.plain().unwrap(), plain);
        assert_eq!(v1::SnapshotChunk::default().plain().unwrap(), Bytes::new());
        let damaged = v1::SnapshotChunk { unpacked_bytes: 7, ..chunk };
        assert!(matches!(damaged.plain(), Err(BatchError::Damaged)));
    }

    #[test]
    fn a_damaged_batch_is_refused() {
        let good = batch(&[entry(1, 0), entry(2, 0)]);
        let claims = |unpacked_bytes| v1::Batch { unpacked_bytes, ..good.clone() };
        assert!(matches!(claims(MAX_MESSAGE_BYTES as u32 + 1).entries(), Err(BatchError::TooLong(_))));
        for other in [good.unpacked_bytes - 1, good.unpacked_bytes + 1, 0] {
            assert!(matches!(claims(other).entries(), Err(BatchError::Damaged)), "{other}");
        }
        let cut = v1::Batch { packed: good.packed.slice(..good.packed.len() - 1), ..good.clone() };
        assert!(matches!(cut.entries(), Err(BatchError::Damaged)));
    }

    #[test]
    fn law_26_batches_that_were_packed_are_read_for_ever() {
        let packed = farshore_mutate::unhex(GOLDEN);
        let entries = [entry(1, 0), entry(2, 0), entry(3, 0)];
        let batch = v1::Batch { packed: packed.clone().into(), ..batch(&entries) };
        assert_eq!(batch.entries().unwrap(), entries);
        farshore_mutate::each(&packed, |packed| v1::Batch { packed: packed.to_vec().into(), ..batch.clone() }.entries().is_ok());
    }
}
