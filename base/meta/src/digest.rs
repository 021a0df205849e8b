//! The digest of the shared state (law 2): the sum modulo 2^128 of a hash of each row, so that a change costs two hashes and
//! the order of changes does not matter. The row that keeps the digest is not part of it.
//!
//! The hash is XXH3 with 128 bits (<https://github.com/Cyan4973/xxHash/blob/dev/doc/xxhash_spec.md>). It detects accidental
//! damage and bugs, not attacks: whoever chooses the rows can make a sum of hashes collide, with any hash function (decision
//! 0040).

use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use farshore_types::Digest;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// Makes these hashes differ from other uses of XXH3.
const SEED: u64 = u64::from_be_bytes(*b"farshore");

/// Updates a digest as rows are added and removed.
pub(crate) struct RowHasher {
    sum: u128,
    row: Vec<u8>,
}

impl RowHasher {
    pub fn new(digest: Digest) -> RowHasher {
        RowHasher { sum: digest.0, row: Vec::with_capacity(256) }
    }

    pub fn digest(&self) -> Digest {
        Digest(self.sum)
    }

    /// Adds a row to the digest.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.sum = self.sum.wrapping_add(self.hash(key, value));
    }

    /// Removes a row from the digest.
    pub fn subtract(&mut self, key: &[u8], value: &[u8]) {
        self.sum = self.sum.wrapping_sub(self.hash(key, value));
    }

    fn hash(&mut self, key: &[u8], value: &[u8]) -> u128 {
        self.row.clear();
        self.row.extend_from_slice(&(key.len() as u32).to_be_bytes());
        self.row.extend_from_slice(key);
        self.row.extend_from_slice(value);
        xxh3_128_with_seed(&self.row, SEED)
    }
}

/// The digest computed afresh from every shared row.
pub fn digest_of(kv: &dyn KvRead) -> Result<Digest, StorageError> {
    let mut hasher = RowHasher::new(Digest::default());
    for row in kv.scan(Space::Shared, &[], None)? {
        let (key, value) = row?;
        if key != key::DIGEST {
            hasher.add(key, value);
        }
    }
    Ok(hasher.digest())
}
