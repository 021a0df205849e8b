//! S3's multipart uploads. Each part carries an MD5, which all services verify.

use super::checksum::Checksums;
use super::{S3, body};
use crate::remote::{Failure, Target, TimeFormat};
use crate::{Tag, Transfer};
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use bytes::Bytes;
use farshore_types::Timestamp;
use std::error::Error;

const NO_UPLOAD: &str = "NoSuchUpload";

fn failure<E: ProvideErrorMetadata + Error + 'static>(target: Target<'_>, error: &SdkError<E, HttpResponse>) -> Failure {
    if error.code() == Some(NO_UPLOAD) {
        return Failure::Final(target.other("the service no longer knows its multipart upload; copy it again"));
    }
    target.failure(error)
}

impl S3 {
    pub(super) async fn create_upload(&self, target: Target<'_>, mtime: Option<Timestamp>) -> Result<String, Failure> {
        let request = self
            .client(target)
            .await?
            .create_multipart_upload()
            .bucket(self.url.bucket())
            .key(target.key())
            .set_metadata(TimeFormat::Seconds.entry(mtime).map(|entry| [entry].into()));
        let answer = request.send().await.map_err(|error| target.failure(&error))?;
        answer.upload_id.ok_or_else(|| Failure::Final(target.other("the service gives a multipart upload no id")))
    }

    pub(super) async fn upload_part(&self, target: Target<'_>, id: &str, number: u16, data: &Bytes) -> Result<Tag, Failure> {
        // The MD5 of a part takes milliseconds, for which other tasks should not wait.
        let hashed = data.clone();
        let md5 = Transfer::current().hold(tokio::task::spawn_blocking(move || Checksums::Md5.md5(&hashed))).await;
        let md5 = md5.map_err(|error| Failure::Final(target.other(error.to_string())))?;
        let request = self.client(target).await?.upload_part().bucket(self.url.bucket()).key(target.key()).upload_id(id);
        let request = request.part_number(number.into()).set_content_md5(md5).body(body(data.clone()));
        let answer = request.customize().disable_payload_signing().send().await.map_err(|error| failure(target, &error))?;
        Ok(Tag(answer.e_tag.unwrap_or_default()))
    }

    pub(super) async fn list_parts(&self, target: Target<'_>, id: &str) -> Result<Vec<(u16, Tag)>, Failure> {
        let request = self.client(target).await?.list_parts().bucket(self.url.bucket()).key(target.key()).upload_id(id);
        let mut all: Vec<(u16, Tag)> = Vec::new();
        loop {
            let last = all.last().map(|(number, _)| *number);
            let page = request.clone().set_part_number_marker(last.map(|number| number.to_string())).send().await;
            let page = page.map_err(|error| failure(target, &error))?;
            let parts = page
                .parts()
                .iter()
                .filter_map(|part| Some((part.part_number()?.try_into().ok()?, Tag(part.e_tag()?.to_owned()))));
            all.extend(parts);
            if page.is_truncated() != Some(true) || all.last().map(|(number, _)| *number) <= last {
                return Ok(all);
            }
        }
    }

    pub(super) async fn complete_upload(&self, target: Target<'_>, id: &str, parts: &[Tag]) -> Result<(), Failure> {
        let parts = parts.iter().zip(1..).map(|(tag, number)| CompletedPart::builder().e_tag(&tag.0).part_number(number).build());
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts.collect())).build();
        let request =
            self.client(target).await?.complete_multipart_upload().bucket(self.url.bucket()).key(target.key()).upload_id(id);
        request.multipart_upload(parts).send().await.map(drop).map_err(|error| failure(target, &error))
    }

    pub(super) async fn abort_upload(&self, target: Target<'_>, id: &str) -> Result<(), Failure> {
        match self
            .client(target)
            .await?
            .abort_multipart_upload()
            .bucket(self.url.bucket())
            .key(target.key())
            .upload_id(id)
            .send()
            .await
        {
            Err(error) if error.code() != Some(NO_UPLOAD) => Err(target.failure(&error)),
            _ => Ok(()),
        }
    }
}
