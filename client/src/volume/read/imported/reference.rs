//! What an imported file knows of its object. It has no secret (law 31).
//!
//! The bytes are the magic `FSIM`, the version 1, the fields in postcard, and the CRC-32C of all that, little endian (law 26).

use serde::{Deserialize, Serialize};

const HEAD: &[u8; 5] = b"FSIM\x01";

/// One version of an object. The order of the fields is part of the persisted format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The URL that was imported.
    pub url: String,
    /// The object's name below it.
    pub key: String,
    pub size: u64,
    /// Its ETag or generation, without quotes.
    pub tag: String,
    /// When it was written, in seconds since 1970.
    pub modified: i64,
}

impl Reference {
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = [&HEAD[..], &farshore_wire::encode(self)].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// `None` if the bytes are damaged, or of a later version.
    pub fn parse(bytes: &[u8]) -> Option<Reference> {
        let (body, checksum) = bytes.split_last_chunk()?;
        let fields = body.strip_prefix(HEAD).filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*checksum))?;
        farshore_wire::decode(fields).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_reference_has_golden_bytes() {
        let reference = Reference { url: "s3://abc".into(), key: "k".into(), size: 300, tag: "t".into(), modified: 1 };
        let bytes = reference.to_bytes();
        assert_eq!(farshore_mutate::hex(&bytes), "4653494d010873333a2f2f616263016bac02017402e7afcf3c");
        farshore_mutate::each(&bytes, |bytes| Reference::parse(bytes).inspect(|read| assert_eq!(*read, reference)).is_some());
    }
}
