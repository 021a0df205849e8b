//! Makes up the slices of an imported file. Pure.
//!
//! Nobody has read the object, so metadata has no checksums. A block's id and checksum come from a hash of the reference instead, and its
//! stored form ends in a seal: four bytes that give it this checksum. So every cache verifies it as usual, and takes no block of another
//! object or version for it (law 16).

use super::Reference;
use crate::layout::BlockRef;
use bytes::Bytes;
use farshore_objects::BucketUrl;
use farshore_types::xattr::IMPORT_XATTR;
use farshore_types::{CHUNK_SIZE, ChunkRange, ExtentOrder, ExtentView, Ino, Slice, SliceId, Xattr, blocks_of, file_offset};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

const SEAL_BYTES: u32 = 4;
/// The polynomial of CRC-32C, with its lowest power first.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// A chunk of an imported file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ChunkId {
    pub ino: Ino,
    pub chunk: u32,
}

#[derive(Debug)]
pub(crate) struct ImportedFile {
    pub ino: Ino,
    pub reference: Reference,
    pub url: BucketUrl,
    block_size: u32,
    digest: [u8; 32],
}

/// A chunk with its slice.
#[derive(Debug)]
pub(super) struct ImportedChunk {
    pub file: Arc<ImportedFile>,
    pub id: ChunkId,
    /// One extent, or none beyond the end of the file.
    pub views: Arc<[ExtentView]>,
}

impl ImportedFile {
    /// `None` unless the attributes have a valid reference. A server may resolve `..`, which would lead out of the URL.
    pub fn of(ino: Ino, xattrs: &[Xattr], block_size: u32) -> Option<ImportedFile> {
        let bytes = &xattrs.iter().find(|xattr| xattr.name == IMPORT_XATTR)?.value;
        let reference = Reference::parse(bytes).filter(|it| !it.key.split('/').any(|name| matches!(name, "." | "..")))?;
        let digest = *blake3::Hasher::new().update(&block_size.to_le_bytes()).update(bytes).finalize().as_bytes();
        Some(ImportedFile { ino, url: BucketUrl::parse(&reference.url).ok()?, reference, block_size, digest })
    }

    /// The id of a chunk's slice, and the source of its checksums.
    pub(super) fn slice(&self, chunk: u32) -> (SliceId, blake3::OutputReader) {
        let (mut hash, mut id) = (blake3::Hasher::new_keyed(&self.digest).update(&chunk.to_le_bytes()).finalize_xof(), [0; 8]);
        hash.fill(&mut id);
        (SliceId::imported(u64::from_le_bytes(id)), hash)
    }

    pub(super) fn chunk(self: &Arc<Self>, chunk: u32) -> ImportedChunk {
        let size = self.reference.size.saturating_sub(u64::from(chunk) * CHUNK_SIZE).min(CHUNK_SIZE) as u32;
        let (id, mut hash) = self.slice(chunk);
        let (checksums, stored_lengths) = blocks_of(id, size, self.block_size)
            .map(|key| {
                let mut checksum = [0; 4];
                hash.fill(&mut checksum);
                (u32::from_le_bytes(checksum), key.size + SEAL_BYTES)
            })
            .unzip();
        let whole = vec![ChunkRange { position: 0, length: size }];
        let view =
            ExtentView { stored_lengths, ..ExtentView::new(ExtentOrder::INLINE, whole, Slice { id, size, checksums }, None) };
        ImportedChunk {
            file: self.clone(),
            id: ChunkId { ino: self.ino, chunk },
            views: (size > 0).then_some(view).into_iter().collect(),
        }
    }
}

impl ImportedChunk {
    /// Where a block is in the object; `None` unless it is one of this chunk.
    pub fn place(&self, block: &BlockRef) -> Option<Range<u64>> {
        let (ExtentView { slice, stored_lengths, .. }, block_size) = (self.views.first()?, self.file.block_size);
        let key = blocks_of(slice.id, slice.size, block_size).nth(block.key.index as usize)?;
        let start = file_offset(self.id.chunk, key.index * block_size);
        (BlockRef::of_slice(key, &slice.checksums, stored_lengths)? == *block).then(|| start..start + u64::from(key.size))
    }
}

/// Appends the four bytes after which the CRC-32C of the whole is `checksum`.
pub(super) fn seal(data: &[u8], checksum: u32) -> Bytes {
    // Four more bytes are added to the register, which is then shifted 32 times. This undoes the shifts.
    let unshift = |register: u32, _| if register >> 31 == 1 { (register ^ POLYNOMIAL) << 1 | 1 } else { register << 1 };
    let seal = (0..u32::BITS).fold(!checksum, unshift) ^ !crc32c::crc32c(data);
    [data, &seal.to_le_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::chunk_fragments;

    const BLOCK: u32 = 16 << 20;

    fn file(key: &str, tag: &str) -> Option<Arc<ImportedFile>> {
        let reference = Reference { url: "s3://abc".into(), key: key.into(), size: CHUNK_SIZE + 5, tag: tag.into(), modified: 1 };
        ImportedFile::of(Ino(2), &[Xattr { name: IMPORT_XATTR.to_vec(), value: reference.to_bytes() }], BLOCK).map(Arc::new)
    }

    #[test]
    fn law_16_a_sealed_block_has_the_checksum_of_its_reference() {
        for (data, checksum) in [(&b"x"[..], 0), (b"some bytes", u32::MAX), (&[0; 1000], 0x1234_5678)] {
            let sealed = seal(data, checksum);
            assert_eq!((crc32c::crc32c(&sealed), &sealed[..data.len()]), (checksum, data));
        }
    }

    #[test]
    fn a_block_belongs_to_one_place_of_one_version() {
        let (old, new) = (file("k", "1").unwrap(), file("k", "2").unwrap());
        let last = old.chunk(1);
        let block = chunk_fragments(&last.views, 5, BLOCK).unwrap()[0].block;
        assert!(block.key.slice.is_imported() && block.key.slice.foreign().is_none());
        assert_eq!(last.place(&block), Some(CHUNK_SIZE..CHUNK_SIZE + 5));
        assert_eq!(last.place(&BlockRef { crc32c: !block.crc32c, ..block }), None);
        assert!([new.chunk(1), old.chunk(0), old.chunk(2)].iter().all(|other| other.place(&block).is_none()));
        assert!(file("a/../k", "1").is_none());
    }
}
