//! Signs a single request in its URL, for a client without credentials.

use super::S3;
use super::checksum::Checksums;
use crate::keeper::{Presigned, SIGNATURE_LIFETIME};
use crate::parts::PartSums;
use crate::remote::{Failure, SumNames, Target};
use aws_sdk_s3::presigning::PresigningConfig;
use std::time::SystemTime;

/// MinIO and SeaweedFS accept an unsigned `x-amz-copy-source`, which turns an upload into a copy of any object. With this signed header they
/// refuse the copy, because no object has that tag. Amazon refuses all unsigned headers of that kind.
const NO_COPY: (&str, &str) = ("x-amz-copy-source-if-match", "\"farshore-copies-nothing\"");

impl S3 {
    pub(super) async fn presign_request(
        &self,
        target: Target<'_>,
        upload: Option<&PartSums>,
        at: SystemTime,
    ) -> Result<Presigned, Failure> {
        // Amazon verifies the CRC, and refuses a `Content-MD5` that is not signed.
        let usual = if self.url.is_cloud() { Checksums::Crc32c } else { Checksums::Md5 };
        let (client, checksums) = (self.client(target).await?, self.checksums.get().copied().unwrap_or(usual));
        let config = PresigningConfig::builder().start_time(at).expires_in(SIGNATURE_LIFETIME).build();
        let config = config.expect("the lifetime is below a week");
        let request = match upload {
            None => {
                let get = client.get_object().bucket(self.url.bucket()).key(target.key());
                get.presigned(config).await.map_err(|error| target.failure(&error))?
            }
            Some(parts) => {
                let put = client
                    .put_object()
                    .bucket(self.url.bucket())
                    .key(target.key())
                    .if_none_match("*")
                    .content_length(parts.size() as i64)
                    .set_checksum_crc32_c(checksums.crc32c(parts.crc32c()))
                    .set_metadata(Some(SumNames::USUAL.metadata(parts)));
                let guard = (!self.url.is_cloud()).then_some(NO_COPY);
                let put = put.customize().mutate_request(move |request| {
                    if let Some((name, value)) = guard {
                        request.headers_mut().insert(name, value);
                    }
                });
                put.presigned(config).await.map_err(|error| target.failure(&error))?
            }
        };
        let headers = request.headers().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Ok(Presigned { url: request.uri().to_owned(), headers, wants_md5: upload.is_some() && checksums == Checksums::Md5 })
    }
}
