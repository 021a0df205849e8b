//! The checksum that follows each value in LMDB, and covers the key and the value (decision 0020).
//!
//! It is a CRC-32C whose halves are folded into two bytes, because four would add a tenth to the state. The polynomial of CRC-32C has the
//! factor x + 1, and folding keeps the parity. So every odd number of flipped bits is found. Other damage passes once in 32,768 cases at
//! most, and is left to the digest.

use super::{Hex, Row, StorageError};

fn checksum(key: &[u8], value: &[u8]) -> [u8; 2] {
    let crc = crc32c::crc32c_append(crc32c::crc32c(key), value);
    ((crc >> 16) as u16 ^ crc as u16).to_be_bytes()
}

/// Replaces the content of `stored` by the value and its checksum.
pub(super) fn seal(key: &[u8], value: &[u8], stored: &mut Vec<u8>) {
    stored.clear();
    stored.extend_from_slice(value);
    stored.extend_from_slice(&checksum(key, value));
}

/// A stored row without its checksum, if that is right.
pub(super) fn verified<'a>((key, stored): (&'a [u8], &'a [u8])) -> Row<'a> {
    match stored.split_last_chunk() {
        Some((value, found)) if *found == checksum(key, value) => Ok((key, value)),
        _ => Err(StorageError::Corrupt(format!("the row {} has a wrong checksum", Hex(key)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_row_has_golden_bytes_and_no_flipped_bit_passes() {
        let mut stored = vec![];
        // The CRC-32C of these nine digits is e3069283.
        seal(b"1234", b"56789", &mut stored);
        assert_eq!(stored, b"56789\x71\x85");
        seal(b"key", &[7; 2000], &mut stored);
        let mut row = [b"key", &stored[..]].concat();
        assert_eq!(verified(row.split_at(3)).unwrap().1, [7; 2000]);
        for bit in 0..8 * row.len() {
            row[bit / 8] ^= 1 << (bit % 8);
            assert!(verified(row.split_at(3)).is_err(), "bit {bit}");
            row[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
