//! Finds out by which checksum a service verifies uploads, and which one it keeps of an object.
//!
//! The CRC-32C of an object is known anyway, so it costs nothing. But some services refuse its header, and others ignore it. All of them
//! know `Content-MD5`, which takes another pass over the data. So uploads carry both until the service has shown what it does.

use crate::remote::{OwnSum, SumKind};
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::types::{ChecksumType, ServerSideEncryption};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};

/// The codes for content that was changed on its way.
pub(super) const MISMATCHES: [&str; 2] = ["BadDigest", "XAmzContentChecksumMismatch"];

/// The checksums that an upload carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Checksums {
    Both,
    Crc32c,
    Md5,
}

impl Checksums {
    /// The value of `x-amz-checksum-crc32c`: the four bytes of the CRC, big-endian.
    pub fn crc32c(self, crc32c: u32) -> Option<String> {
        (self != Checksums::Md5).then(|| BASE64_STANDARD.encode(crc32c.to_be_bytes()))
    }

    /// The value of `Content-MD5`.
    pub fn md5(self, data: &[u8]) -> Option<String> {
        (self != Checksums::Crc32c).then(|| content_md5(data))
    }
}

pub(crate) fn content_md5(data: &[u8]) -> String {
    BASE64_STANDARD.encode(Md5::digest(data))
}

/// The inverse of [`Checksums::crc32c`].
pub(super) fn parse_crc32c(text: &str) -> Option<u32> {
    Some(u32::from_be_bytes(BASE64_STANDARD.decode(text).ok()?.try_into().ok()?))
}

/// The checksum of all bytes that an answer has. The ETag comes first if it is an MD5, because listings have that too.
pub(super) fn of_whole(answer: &HeadObjectOutput) -> Option<OwnSum> {
    let has_own_key = answer.sse_customer_algorithm().is_some()
        || answer.server_side_encryption().is_some_and(|kind| *kind != ServerSideEncryption::Aes256);
    let etag = answer.e_tag().unwrap_or_default();
    let is_of_whole = answer.checksum_type().map_or(!etag.contains('-'), |kind| *kind == ChecksumType::FullObject);
    let sums = [
        (SumKind::Crc64Nvme, answer.checksum_crc64_nvme()),
        (SumKind::Crc32c, answer.checksum_crc32_c()),
        (SumKind::Crc32, answer.checksum_crc32()),
        (SumKind::Sha256, answer.checksum_sha256()),
        (SumKind::Sha1, answer.checksum_sha1()),
    ];
    let other = sums.into_iter().filter(|_| is_of_whole).find_map(|(kind, text)| OwnSum::of_base64(kind, text?));
    OwnSum::of_etag(etag).filter(|_| !has_own_key).or(other)
}

/// Whether the service may have refused the header of the CRC. A 501 often does not say which header it means.
pub(super) fn may_be_refused<E: ProvideErrorMetadata>(error: &SdkError<E, HttpResponse>) -> bool {
    let is_named = error.message().is_some_and(|message| message.to_lowercase().contains("checksum"));
    match error.raw_response().map(|raw| raw.status().as_u16()) {
        Some(400) => is_named && !MISMATCHES.contains(&error.code().unwrap_or_default()),
        status => status == Some(501),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_are_spelled_as_s3_does() {
        // The usual check value: the CRC-32C of "123456789".
        assert_eq!(Checksums::Both.crc32c(0xe306_9283).unwrap(), "4waSgw==");
        assert_eq!(Checksums::Both.md5(b"").unwrap(), "1B2M2Y8AsgTpgAmY7PhCfg==");
    }
}
