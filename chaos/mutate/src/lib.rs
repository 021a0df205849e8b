//! Feeds a reader of some format with mutations of valid bytes, on the stable toolchain. A reader may accept or refuse each, and must not
//! panic. The mutations depend only on the valid bytes, so a failure comes again.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Mutations for each format, unless `FARSHORE_MUTATIONS` has another number.
const USUAL: usize = 100_000;
/// Bytes that end or extend numbers, and that begin or end the parts of texts.
const NOTABLE: &[u8] = b"\x00\x01\x7f\x80\xff\n \"'=[]{},.-09";

/// How many mutations each format gets.
pub fn count() -> usize {
    std::env::var("FARSHORE_MUTATIONS").map_or(USUAL, |text| text.parse().expect("FARSHORE_MUTATIONS is a number"))
}

/// Calls `accepts` with [`count`] mutations of `golden`, and returns how many it has accepted. It must accept `golden` itself.
pub fn each(golden: &[u8], accepts: impl FnMut(&mut [u8]) -> bool) -> usize {
    some(count(), golden, accepts)
}

/// The same with a given number of mutations, for one of several samples of a format. `accepts` may mend a checksum in place, so that the
/// reader gets past it.
pub fn some(count: usize, golden: &[u8], mut accepts: impl FnMut(&mut [u8]) -> bool) -> usize {
    assert!(accepts(&mut golden.to_vec()), "the reader refuses the bytes that are not mutated");
    let mut feed = |mut bytes: Vec<u8>| {
        catch_unwind(AssertUnwindSafe(|| accepts(&mut bytes))).unwrap_or_else(|panic| {
            eprintln!("the input was {}", hex(&bytes));
            resume_unwind(panic)
        })
    };
    mutations(golden).take(count).map(&mut feed).filter(|is_accepted| *is_accepted).count()
}

/// Endless mutations, each of one to three changes, and none equal to `golden`.
pub fn mutations(golden: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut state = golden.iter().fold(1_u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(*byte)));
    // The upper bits of Knuth's generator for MMIX.
    let mut below = move |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    let mutated = std::iter::repeat_with(move || {
        let mut bytes = golden.to_vec();
        (0..=below(3)).for_each(|_| change(&mut bytes, &mut below));
        bytes
    });
    mutated.filter(move |bytes| bytes != golden)
}

fn change(bytes: &mut Vec<u8>, below: &mut impl FnMut(usize) -> usize) {
    let at = below(bytes.len() + 1);
    let (next, end) = (bytes.len().min(at + 1), bytes.len().min(at + 1 + below(8)));
    let (range, new) = match below(9) {
        0 | 1 => (at..next, bytes[at..next].iter().map(|byte| byte ^ (1 << below(8))).collect()),
        2 => (at..next, vec![below(256) as u8]),
        3 => (at..next, vec![NOTABLE[below(NOTABLE.len())]]),
        4 => (at..end, vec![[0, 0xff][below(2)]; end - at]),
        // The largest number of 16, 32 or 64 bits in a varint, in place of a small one.
        5 => (
            at..next,
            [&b"\xff\xff\x03"[..], b"\xff\xff\xff\xff\x0f", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"][below(3)].to_vec(),
        ),
        6 => (at..end, vec![]),
        7 => (at..at, bytes[at..end].to_vec()),
        _ => (at..bytes.len(), vec![]),
    };
    bytes.splice(range, new);
}

/// The bytes of a golden text in hexadecimal.
pub fn unhex(text: &str) -> Vec<u8> {
    hex::decode(text).expect("the text is hexadecimal")
}

/// Bytes as a golden text.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "out of range")]
    fn a_reader_that_believes_a_length_is_found() {
        super::some(100, b"\x03abc", |bytes| {
            bytes.split_first().is_some_and(|(length, rest)| rest[..usize::from(*length)].is_ascii())
        });
    }
}
