//! Checksums of an object's parts. With them a reader verifies a part without the rest (law 16).
//!
//! A reader need not trust these checksums: combined, they give the checksum of the whole object, which a reader of blocks knows from
//! metadata. Buckets store them with each object that has more than one part. An object without them can only be read whole.

use std::ops::Range;

/// Length of a part, unless the object would have more than [`PARTS_MAX`] of them.
const PART_BYTES_MIN: u64 = 32 << 10;
/// Most parts of an object. Their checksums take 1 KiB as text, and S3 allows 2 KB of metadata.
const PARTS_MAX: u64 = 128;
/// The polynomial of CRC-32C without its highest term, with the lowest bit for the highest power.
const POLYNOMIAL: u32 = 0x82f6_3b78;
/// The polynomials 1 and x^8 in the same notation.
const ONE: u32 = 1 << 31;
const ONE_BYTE: u32 = 1 << 23;

/// Length of an object's parts in bytes. Only the last one may be shorter.
pub fn part_bytes(size: u64) -> u64 {
    let mut bytes = PART_BYTES_MIN;
    while size.div_ceil(bytes) > PARTS_MAX {
        bytes *= 2;
    }
    bytes
}

/// The checksums of an object's parts, in order.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PartSums {
    /// Length of the object in bytes.
    size: u64,
    sums: Box<[u32]>,
}

impl PartSums {
    /// Computes the checksums. The whole object's checksum then costs no further pass over its data.
    pub fn of(data: &[u8]) -> PartSums {
        let size = data.len() as u64;
        PartSums { size, sums: data.chunks(part_bytes(size) as usize).map(crc32c::crc32c).collect() }
    }

    /// Takes checksums that were stored. `None` if an object of `size` bytes has another number of parts.
    pub fn from_stored(size: u64, sums: Vec<u32>) -> Option<PartSums> {
        (sums.len() as u64 == size.div_ceil(part_bytes(size))).then(|| PartSums { size, sums: sums.into() })
    }

    /// Length of the object in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The checksum of each part.
    pub fn sums(&self) -> &[u32] {
        &self.sums
    }

    /// The checksum of the whole object.
    pub fn crc32c(&self) -> u32 {
        let Some((last, before)) = self.sums.split_last() else { return 0 };
        let part_bytes = part_bytes(self.size);
        let by_part = zeros(part_bytes);
        let start = before.iter().fold(0, |whole, sum| times(by_part, whole) ^ sum);
        times(zeros(self.size - before.len() as u64 * part_bytes), start) ^ last
    }

    /// Whether they belong to an object of this length and checksum, so that its reader can trust them.
    pub fn are_of(&self, size: u32, crc32c: u32) -> bool {
        self.size == u64::from(size) && self.crc32c() == crc32c
    }

    /// The bytes of all parts that `range` touches. It must lie inside the object.
    pub fn covering(&self, range: &Range<u64>) -> Range<u64> {
        covering(self.size, range)
    }

    /// Whether `data` is what the object has from `start` on. It must consist of whole parts.
    pub fn verify(&self, start: u64, data: &[u8]) -> bool {
        let part_bytes = part_bytes(self.size);
        let end = start + data.len() as u64;
        let is_whole = start.is_multiple_of(part_bytes) && (end.is_multiple_of(part_bytes) || end == self.size);
        if !is_whole || end > self.size {
            return false;
        }
        let sums = &self.sums[(start / part_bytes) as usize..];
        data.chunks(part_bytes as usize).zip(sums).all(|(part, sum)| crc32c::crc32c(part) == *sum)
    }

    /// The checksums as the text that is stored with an object: the length of a part, and eight hexadecimal digits for each. `None` if there
    /// is but one part, because its checksum is the object's.
    pub(crate) fn to_text(&self) -> Option<String> {
        if self.sums.len() < 2 {
            return None;
        }
        let mut text = format!("{}:", part_bytes(self.size));
        self.sums.iter().for_each(|sum| text.push_str(&format!("{sum:08x}")));
        Some(text)
    }

    /// Reads the stored text of an object of `size` bytes. `None` if it has been divided in another way.
    pub(crate) fn parse(text: &str, size: u64) -> Option<PartSums> {
        let (bytes, digits) = text.split_once(':')?;
        if bytes.parse() != Ok(part_bytes(size))
            || !digits.len().is_multiple_of(8)
            || !digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        {
            return None;
        }
        let sum = |at: usize| u32::from_str_radix(&digits[at..at + 8], 16).ok();
        PartSums::from_stored(size, (0..digits.len()).step_by(8).map(sum).collect::<Option<_>>()?)
    }
}

/// The bytes of all parts that `range` touches, in an object of `size` bytes. It must lie inside the object.
pub fn covering(size: u64, range: &Range<u64>) -> Range<u64> {
    let part_bytes = part_bytes(size);
    range.start / part_bytes * part_bytes..range.end.next_multiple_of(part_bytes).min(size)
}

/// The factor by which a checksum changes when as many zero bytes follow: x^(8 * `bytes`) modulo the polynomial.
fn zeros(mut bytes: u64) -> u32 {
    let (mut factor, mut power) = (ONE, ONE_BYTE);
    while bytes > 0 {
        if bytes % 2 == 1 {
            factor = times(factor, power);
        }
        power = times(power, power);
        bytes /= 2;
    }
    factor
}

/// Multiplies modulo the polynomial.
fn times(a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    for bit in (0..32).rev() {
        product ^= if a >> bit & 1 == 1 { b } else { 0 };
        b = b >> 1 ^ if b & 1 == 1 { POLYNOMIAL } else { 0 };
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(length: usize) -> Vec<u8> {
        (0..length).map(|at| (at as u8).wrapping_mul(31) ^ (at >> 8) as u8).collect()
    }

    #[test]
    fn law_16_the_sums_of_the_parts_make_the_sum_of_the_whole() {
        for length in [0, 1, 32 << 10, (32 << 10) + 1, 100_000, 4 << 20, (4 << 20) + 7, 16 << 20] {
            let data = data(length);
            assert_eq!(PartSums::of(&data).crc32c(), crc32c::crc32c(&data), "{length} bytes");
        }
    }

    #[test]
    fn the_text_fits_into_the_metadata_of_s3_and_comes_back() {
        for length in [(32 << 10) + 1, 4 << 20, (4 << 20) + 1, 16 << 20] {
            let sums = PartSums::of(&data(length));
            let text = sums.to_text().unwrap();
            assert!(text.len() < 1100, "S3 has 2 KB for all metadata, {length} bytes need {}", text.len());
            assert_eq!(PartSums::parse(&text, length as u64), Some(sums));
            assert_eq!(PartSums::parse(&text, length as u64 * 2), None, "another object's");
        }
        assert_eq!(PartSums::of(&data(32 << 10)).to_text(), None, "one part needs none");
        let odd = "65536:0000000100000002";
        for text in ["", "32768", "32768:", "32768:00000001", "32768:0000000g00000002", "32768:\u{e9}\u{e9}\u{e9}\u{e9}", odd] {
            assert_eq!(PartSums::parse(text, 65_536), None, "{text:?}");
        }
        assert!(PartSums::parse("32768:0000000100000002", 65_536).is_some());
    }

    #[test]
    fn law_16_a_part_is_verified_alone() {
        let data = data(100_000);
        let sums = PartSums::of(&data);
        let parts = sums.covering(&(40_000..70_000));
        assert_eq!((parts.clone(), sums.covering(&(99_999..100_000))), (32_768..98_304, 98_304..100_000));
        let mut read = data[32_768..98_304].to_vec();
        assert!(sums.verify(32_768, &read) && sums.verify(98_304, &data[98_304..]) && sums.verify(0, &data));
        assert!(!sums.verify(0, &read) && !sums.verify(32_768, &read[1..]), "other bytes");
        read[40_000] ^= 1;
        assert!(!sums.verify(32_768, &read));
        assert!(!sums.verify(98_304, &[data[98_304..].to_vec(), vec![0]].concat()), "nothing is behind the end");
    }
}
