//! The checksums that S3 offers besides MD5.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use s3s::checksum::ChecksumHasher;
use s3s::crypto::{Checksum as _, Crc32, Crc32c, Crc64Nvme, Sha1, Sha256};
use s3s::dto::{ChecksumAlgorithm, ChecksumType};
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

/// In base64. That of a multipart upload may be one of its parts' checksums, and then ends in a dash and their number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksum {
    pub algorithm: Algorithm,
    pub value: String,
}

/// The five fields that each message with a checksum has, in the order of [`Algorithm::ALL`].
macro_rules! checksum_fields {
    ($message:expr) => {{
        let it = &mut $message;
        [
            &mut it.checksum_crc32,
            &mut it.checksum_crc32c,
            &mut it.checksum_crc64nvme,
            &mut it.checksum_sha1,
            &mut it.checksum_sha256,
        ]
    }};
}
pub(crate) use checksum_fields;

pub(crate) type Fields<'a> = [&'a mut Option<String>; 5];

impl Algorithm {
    pub const ALL: [Algorithm; 5] =
        [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme, Algorithm::Sha1, Algorithm::Sha256];

    pub fn name(self) -> &'static str {
        ["CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"][self as usize]
    }

    pub fn header(self) -> String {
        format!("x-amz-checksum-{}", self.name().to_lowercase())
    }

    pub fn named(name: Option<&ChecksumAlgorithm>) -> S3Result<Option<Algorithm>> {
        let find =
            |name: &ChecksumAlgorithm| Algorithm::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name.as_str()));
        name.map(|name| find(name).ok_or_else(|| s3_error!(InvalidRequest, "the checksum algorithm is not known"))).transpose()
    }

    fn digest_bytes(self) -> usize {
        [4, 4, 8, 20, 32][self as usize]
    }
}

impl Checksum {
    /// The checksum that a message has, if any.
    pub fn take(fields: Fields<'_>) -> S3Result<Option<Checksum>> {
        let mut given = Algorithm::ALL
            .into_iter()
            .zip(fields)
            .filter_map(|(algorithm, field)| Some(Checksum { algorithm, value: field.take()? }));
        match (given.next(), given.next()) {
            (_, Some(_)) => Err(s3_error!(InvalidRequest, "only one checksum may be given")),
            (Some(first), _) if first.digest().is_none() => {
                Err(s3_error!(InvalidRequest, "{} is no such checksum", first.algorithm.header()))
            }
            (first, None) => Ok(first),
        }
    }

    pub fn put(checksum: Option<&Checksum>, fields: Fields<'_>) {
        if let Some(checksum) = checksum {
            *fields[checksum.algorithm as usize] = Some(checksum.value.clone());
        }
    }

    /// Without the number of parts.
    pub fn digest(&self) -> Option<Vec<u8>> {
        STANDARD.decode(self.value.split('-').next()?).ok().filter(|digest| digest.len() == self.algorithm.digest_bytes())
    }

    pub fn kind(&self) -> ChecksumType {
        ChecksumType::from_static(if self.value.contains('-') { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT })
    }

    /// Fails unless this is what a client has claimed.
    pub fn verify(&self, claimed: &Checksum) -> S3Result<()> {
        match (self.algorithm, self.digest()) == (claimed.algorithm, claimed.digest()) {
            true => Ok(()),
            false => Err(s3_error!(BadDigest, "{} is {}, and not {}", self.algorithm.header(), self.value, claimed.value)),
        }
    }
}

pub(crate) struct Hasher(Algorithm, ChecksumHasher);

impl Hasher {
    pub fn new(algorithm: Algorithm) -> Hasher {
        let hasher = ChecksumHasher {
            crc32: (algorithm == Algorithm::Crc32).then(Crc32::new),
            crc32c: (algorithm == Algorithm::Crc32c).then(Crc32c::new),
            crc64nvme: (algorithm == Algorithm::Crc64Nvme).then(Crc64Nvme::new),
            sha1: (algorithm == Algorithm::Sha1).then(Sha1::new),
            sha256: (algorithm == Algorithm::Sha256).then(Sha256::new),
        };
        Hasher(algorithm, hasher)
    }

    pub fn update(&mut self, data: &[u8]) {
        self.1.update(data);
    }

    pub fn finish(self) -> Checksum {
        let mut found = self.1.finalize();
        Checksum { algorithm: self.0, value: checksum_fields!(found)[self.0 as usize].take().unwrap_or_default() }
    }
}
