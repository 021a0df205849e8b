//! Copies within the service, by CopyObject.

use super::{S3, checksum, head_meta};
use crate::remote::{Failure, Original, Target};
use crate::{ObjectMeta, percent};
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::types::{ChecksumAlgorithm, ChecksumMode, MetadataDirective};

impl S3 {
    pub(super) async fn copy_object(&self, target: Target<'_>, original: Original<'_>) -> Result<ObjectMeta, Failure> {
        let request = self
            .client(target)
            .await?
            .copy_object()
            .bucket(self.url.bucket())
            .key(target.key())
            .copy_source(percent::encode_listed(&format!("{}/{}", original.bucket, original.key)))
            .if_none_match("*")
            .checksum_algorithm(ChecksumAlgorithm::Crc32C)
            .metadata_directive(MetadataDirective::Replace)
            .set_metadata(Some(original.metadata()));
        request.send().await.map_err(|error| target.failure(&error))?;
        // The answer to a copy has no length.
        self.head_copy(target).await
    }

    /// Also asks for the service's own checksum. Other HEADs do not, because some services refuse that, and Amazon asks KMS for it.
    pub(super) async fn head_with_sum(&self, target: Target<'_>) -> Result<HeadObjectOutput, Failure> {
        let request = self.client(target).await?.head_object().bucket(self.url.bucket()).key(target.key());
        request.checksum_mode(ChecksumMode::Enabled).send().await.map_err(|error| target.failure(&error))
    }

    pub(super) async fn head_copy(&self, target: Target<'_>) -> Result<ObjectMeta, Failure> {
        let answer = self.head_with_sum(target).await?;
        Ok(head_meta(target, &answer).confirmed(answer.metadata(), answer.checksum_crc32_c().and_then(checksum::parse_crc32c)))
    }
}
