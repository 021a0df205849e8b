//! The checksum that a service keeps of a whole object, and the comparison of a copy with it.

use aws_smithy_checksums::ChecksumAlgorithm;
use aws_smithy_checksums::http::HttpChecksum;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SumKind {
    Md5,
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

/// A checksum of all bytes of an object. A CRC is big-endian.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnSum {
    kind: SumKind,
    digest: Vec<u8>,
}

impl OwnSum {
    pub fn of_crc32c(crc32c: u32) -> OwnSum {
        OwnSum { kind: SumKind::Crc32c, digest: crc32c.to_be_bytes().into() }
    }

    /// `None` for the checksum of the parts' checksums, which ends in a dash and their number.
    pub fn of_base64(kind: SumKind, text: &str) -> Option<OwnSum> {
        Some(OwnSum { kind, digest: BASE64_STANDARD.decode(text).ok()? })
    }

    /// The MD5 that an ETag seems to be. That of an object under a key of the customer's has the same form, and is none.
    pub fn of_etag(etag: &str) -> Option<OwnSum> {
        Some(OwnSum { kind: SumKind::Md5, digest: hex::decode(etag.trim_matches('"')).ok().filter(|digest| digest.len() == 16)? })
    }
}

enum State {
    Md5(Md5),
    Other(Box<dyn HttpChecksum>),
}

/// Takes the bytes of an object in their order. [`super::PlainBucket::verify`] ends it.
pub struct Verifier {
    expected: OwnSum,
    /// Whether `expected` is only what an ETag seems to be.
    pub(super) is_guess: bool,
    state: State,
}

impl Verifier {
    pub(super) fn new(expected: OwnSum, is_guess: bool) -> Verifier {
        let of = |algorithm: ChecksumAlgorithm| State::Other(algorithm.into_impl());
        let state = match expected.kind {
            SumKind::Md5 => State::Md5(Md5::new()),
            SumKind::Crc32 => of(ChecksumAlgorithm::Crc32),
            SumKind::Crc32c => of(ChecksumAlgorithm::Crc32c),
            SumKind::Crc64Nvme => of(ChecksumAlgorithm::Crc64Nvme),
            SumKind::Sha1 => of(ChecksumAlgorithm::Sha1),
            SumKind::Sha256 => of(ChecksumAlgorithm::Sha256),
        };
        Verifier { expected, is_guess, state }
    }

    pub fn update(&mut self, data: &[u8]) {
        match &mut self.state {
            State::Md5(md5) => md5.update(data),
            State::Other(other) => other.update(data),
        }
    }

    /// The expected checksum, if the bytes have another one.
    pub(super) fn missed(self) -> Option<OwnSum> {
        let found = match self.state {
            State::Md5(md5) => md5.finalize().to_vec(),
            State::Other(other) => other.finalize().to_vec(),
        };
        (found != self.expected.digest).then_some(self.expected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_accepts_its_check_value_and_finds_a_changed_byte() {
        let sums = [
            OwnSum::of_etag("\"25f9e794323b453885f5181f1b624d0b\""),
            OwnSum::of_base64(SumKind::Crc32, "y/Q5Jg=="),
            Some(OwnSum::of_crc32c(0xe306_9283)),
            OwnSum::of_base64(SumKind::Crc64Nvme, "rosUhgp5mIg="),
            OwnSum::of_base64(SumKind::Sha1, "98O8HYCOBHMq32eZZczDTKeuNEE="),
            OwnSum::of_base64(SumKind::Sha256, "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU="),
        ];
        for sum in sums.map(Option::unwrap) {
            let is_missed = |end: &[u8]| {
                let mut verifier = Verifier::new(sum.clone(), false);
                [b"1234", end].into_iter().for_each(|part| verifier.update(part));
                verifier.missed().is_some()
            };
            assert_eq!([b"56789", b"56780"].map(|end| is_missed(end)), [false, true], "{sum:?}");
        }
        assert_eq!(
            OwnSum::of_etag("25f9e794323b453885f5181f1b624d0b-2").or(OwnSum::of_base64(SumKind::Crc32, "y/Q5Jg==-2")),
            None
        );
    }
}
