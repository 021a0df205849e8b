//! The checksum that follows each value in LMDB. It covers the key and the value, and the key of the row before (decision 0020).
//!
//! It is a CRC-32C whose halves are folded into two bytes, because four would add a tenth to the state. The polynomial of CRC-32C has the
//! factor x + 1, and folding keeps the parity. So every odd number of flipped bits is found. Other damage passes once in 32,768 cases at
//! most, and is left to the digest.

use super::{Hex, Row, StorageError};

fn fold(crc: u32) -> [u8; 2] {
    ((crc >> 16) as u16 ^ crc as u16).to_be_bytes()
}

fn checksum(before: &[u8], key: &[u8], value: &[u8]) -> [u8; 2] {
    fold(crc32c::crc32c(before) ^ crc32c::crc32c_append(crc32c::crc32c(key), value))
}

/// What a database stores about its last key, since no row follows that.
pub(super) fn end_after(last: &[u8]) -> [u8; 2] {
    fold(crc32c::crc32c(last))
}

/// The value and its checksum. `before` is empty for the first row of a database.
pub(super) fn sealed(before: &[u8], key: &[u8], value: &[u8]) -> Vec<u8> {
    [value, &checksum(before, key, value)].concat()
}

/// A stored row without its checksum, if that is right.
pub(super) fn verified<'a>(before: &[u8], (key, stored): (&'a [u8], &'a [u8])) -> Row<'a> {
    match stored.split_last_chunk() {
        Some((value, found)) if *found == checksum(before, key, value) => Ok((key, value)),
        _ => Err(StorageError::Corrupt(format!("the row {} has a wrong checksum", Hex(key)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_row_has_golden_bytes_and_no_flipped_bit_passes() {
        // The CRC-32C of these nine digits is e3069283, and that of 32 zeros is 8a9136aa.
        assert_eq!(sealed(b"", b"1234", b"56789"), b"56789\x71\x85");
        assert_eq!(sealed(&[0; 32], b"1234", b"56789"), b"56789\xcd\xbe");
        assert_eq!([end_after(b""), end_after(b"123456789")], [[0, 0], [0x71, 0x85]]);
        let mut rows = [b"kex", b"key", &sealed(b"kex", b"key", &[7; 2000])[..]].concat();
        assert_eq!(verified(&rows[..3], rows[3..].split_at(3)).unwrap().1, [7; 2000]);
        for bit in 0..8 * rows.len() {
            rows[bit / 8] ^= 1 << (bit % 8);
            assert!(verified(&rows[..3], rows[3..].split_at(3)).is_err(), "bit {bit}");
            rows[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
