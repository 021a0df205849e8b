//! Buckets in S3 and compatible services, through Amazon's own SDK.
//!
//! An object's checksum is in its metadata as `farshore-crc32c`, and those of its parts as `farshore-crc32c-parts`. An upload also sends
//! the first as `x-amz-checksum-crc32c`, so that the service verifies what it receives.
//!
//! The signature of an upload covers this checksum, and no SHA-256 of the content. That hash would be another and slower pass over the
//! data. It would only stop somebody on the line who changes the content so that its CRC stays the same. `https` excludes that. Over
//! `http` such a person could forge the answers to reads as well, which no signature covers, so that line must be trusted anyway.
//!
//! A request may take as long as bytes move, and ends when its connection is silent ([`watch`]). The SDK's own timeouts and retries
//! are off; [`attempt`] retries a few times after a short backoff, where that may help. A refused connection is reported within a
//! second and a silent endpoint within some seconds. The caller decides what to do then.
//!
//! Keys may be exchanged, and the machine's clock may be wrong, while the bucket is used ([`access`]).

mod access;
mod attempt;
mod client;
mod connector;
mod lifecycle;
mod line;
mod paced;
mod watch;

use crate::bucket::{check_data, judge_existing, judge_other, part_sums};
use crate::parts::PartSums;
use crate::{
    Bucket, BucketError, BucketUrl, Connections, Credentials, LifecycleRule, ListPage, ObjectMeta, PutOutcome, Tag, percent,
};
use access::{Access, Retimed};
use async_trait::async_trait;
use attempt::{Failure, Target};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{EncodingType, ServerSideEncryption, StorageClass};
use bytes::Bytes;
use farshore_types::BucketOptions;
use std::collections::HashMap;
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use watch::Watch;

/// The checksum's name in an object's metadata.
const CRC_NAME: &str = "farshore-crc32c";
/// The name of the checksums of its parts.
const PARTS_NAME: &str = "farshore-crc32c-parts";
/// Most keys that S3 lists in one answer.
const LIST_KEYS_MAX: usize = 1000;
/// Most attempts of a conditional write. It starts over if the existing object is deleted before its checksum is read.
const PUT_TRIES_MAX: u32 = 3;

/// When an upload takes place.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition<'a> {
    /// Only if no object has the name.
    Absent,
    /// Always.
    Any,
    /// Only if the object is this version.
    Same(&'a Tag),
}

/// A bucket of a service that speaks S3.
#[derive(Clone)]
pub struct S3Bucket {
    access: Arc<Access>,
    bucket: String,
    prefix: String,
    options: BucketOptions,
    url: String,
    silence: Duration,
}

impl std::fmt::Debug for S3Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "S3Bucket({})", self.url)
    }
}

impl S3Bucket {
    /// Prepares the bucket without a request to it. With [`Credentials::chain`], the SDK looks for credentials at the first
    /// request.
    pub async fn open(url: &BucketUrl, credentials: Credentials, connections: Connections) -> Result<S3Bucket, BucketError> {
        let text = url.to_string();
        let access = Access::open(url, credentials, connections).await;
        let access = access.map_err(|error| Target { bucket: &text, object: "" }.other(format!("TLS: {error}")))?;
        let (bucket, prefix, options) = (url.bucket().to_owned(), url.prefix().to_owned(), url.options().clone());
        Ok(S3Bucket { access: Arc::new(access), bucket, prefix, options, url: text, silence: connections.silence })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn target<'a>(&'a self, name: &'a str) -> Target<'a> {
        Target { bucket: &self.url, object: name }
    }

    /// Sends a request, again if that may help. `request` gets a client with the bucket's present keys.
    async fn send<T, F>(&self, request: impl Fn(Client) -> F) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let retimed = Retimed::default();
        let sent = attempt::retried(|| async {
            let signer = self.access.signer().await;
            match request(signer.client.clone()).await {
                Err(Failure::Refused(error, why)) => Err(self.access.refused(&signer, error, why, &retimed).await),
                other => other,
            }
        });
        sent.await
    }

    /// The same for a request whose answer is small.
    async fn ask<T, E, F>(&self, target: Target<'_>, request: impl Fn(Client) -> F) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        self.send(|client| {
            let request = request(client);
            async move { target.answer(&mut Watch::new(self.silence), request).await }
        })
        .await
    }

    /// Reads the whole object, or `range`, which is the value of an HTTP `Range` header.
    async fn fetch(&self, name: &str, range: Option<String>) -> Result<(Bytes, ObjectMeta), BucketError> {
        let (target, range) = (self.target(name), &range);
        self.send(|client| async move {
            let request = client.get_object().bucket(&self.bucket).key(self.key(name)).set_range(range.clone());
            let mut watch = Watch::new(self.silence);
            let answer = target.answer(&mut watch, request.send()).await?;
            let length = answer.content_length().and_then(|length| u64::try_from(length).ok()).unwrap_or(0);
            let size = answer.content_range().map_or(answer.content_length(), size_of_whole);
            let found = meta(name, size, answer.metadata(), answer.last_modified(), answer.e_tag());
            let transfer = watch.transfer().clone();
            let body = watch.during(paced::receive(&transfer, answer.body, length)).await;
            let data = body.ok_or_else(|| target.silent(&watch))?.map_err(|error| target.interrupted(&error))?;
            Ok((data, found))
        })
        .await
    }

    /// Writes the object, and returns its tag. `None` if the condition does not hold.
    async fn put(&self, name: &str, data: Bytes, parts: &PartSums, condition: Condition<'_>) -> Result<Option<Tag>, BucketError> {
        let (target, data) = (self.target(name), &data);
        let crc32c = parts.crc32c();
        let sums = [(CRC_NAME, Some(format!("{crc32c:08x}"))), (PARTS_NAME, parts.to_text())];
        let metadata: HashMap<_, _> = sums.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?))).collect();
        let metadata = &metadata;
        let put = self.send(|client| async move {
            let mut watch = Watch::new(self.silence);
            let request = client
                .put_object()
                .bucket(&self.bucket)
                .key(self.key(name))
                .set_if_none_match((condition == Condition::Absent).then(|| "*".to_owned()))
                .set_if_match(if let Condition::Same(tag) = condition { Some(tag.0.clone()) } else { None })
                .set_storage_class(self.options.storage_class.as_deref().map(StorageClass::from))
                .set_server_side_encryption(self.options.kms_key.is_some().then_some(ServerSideEncryption::AwsKms))
                .set_ssekms_key_id(self.options.kms_key.clone())
                // Otherwise each block would cost a request to the service that has the key.
                .set_bucket_key_enabled(self.options.kms_key.is_some().then_some(true))
                .checksum_crc32_c(base64_of_crc(crc32c))
                .set_metadata(Some(metadata.clone()))
                .body(paced::send(watch.transfer(), data.clone()));
            match target.answer(&mut watch, request.customize().disable_payload_signing().send()).await {
                Err(Failure::Unmet(_)) if condition != Condition::Any => Ok(None),
                // Another attempt would send the whole body again at once. Whoever writes waits longer, and sends less at a time.
                Err(Failure::Busy(error)) => Err(Failure::Final(error)),
                other => other.map(|stored| Some(Tag(stored.e_tag().unwrap_or_default().to_owned()))),
            }
        });
        put.await
    }

    /// The attributes and checksum of an existing object. If no checksum is stored with it, it is computed from the content.
    async fn existing(&self, name: &str) -> Result<(ObjectMeta, u32), BucketError> {
        let found = self.head(name).await?;
        if let Some(crc32c) = found.crc32c {
            return Ok((found, crc32c));
        }
        let (data, found) = self.fetch(name, None).await?;
        Ok((found, crc32c::crc32c(&data)))
    }

    /// Requests one page of a listing: at most [`LIST_KEYS_MAX`] keys after `after`.
    async fn list_once(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        let target = self.target(prefix);
        let request = |client: Client| {
            let list = client.list_objects_v2().bucket(&self.bucket).prefix(self.key(prefix));
            let list = list.set_start_after(after.map(|after| self.key(after))).max_keys(limit.min(LIST_KEYS_MAX) as i32);
            list.encoding_type(EncodingType::Url).send()
        };
        let answer = self.ask(target, request).await?;
        let encoded = answer.encoding_type() == Some(&EncodingType::Url);
        let mut objects = Vec::with_capacity(answer.contents().len());
        for object in answer.contents() {
            let key = object.key().unwrap_or_default();
            let key = if encoded { percent::decode_listed(key) } else { Some(key.to_owned()) };
            let Some(name) = key.as_deref().and_then(|key| key.strip_prefix(&self.prefix)) else {
                return Err(target.other("the service lists a key that was not asked for or cannot be read"));
            };
            objects.push(meta(name, object.size(), None, object.last_modified(), None));
        }
        Ok(ListPage { objects, more: answer.is_truncated().unwrap_or(false) })
    }
}

#[async_trait]
impl Bucket for S3Bucket {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        let (data, meta) = self.fetch(name, None).await?;
        if let Some(crc32c) = meta.crc32c {
            check_data(&self.url, name, &data, crc32c)?;
        }
        Ok((data, meta))
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        if range.is_empty() {
            return Ok((Bytes::new(), self.head(name).await?));
        }
        let inclusive = format!("bytes={}-{}", range.start, range.end - 1);
        let (data, meta) = self.fetch(name, Some(inclusive)).await?;
        if data.len() as u64 > range.end - range.start {
            return Err(self.target(name).other("the service answered more than the range asked for"));
        }
        Ok((data, meta))
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        let target = self.target(name);
        let request = |client: Client| client.head_object().bucket(&self.bucket).key(self.key(name)).send();
        let answer = self.ask(target, request).await?;
        Ok(meta(name, answer.content_length(), answer.metadata(), answer.last_modified(), answer.e_tag()))
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        let parts = part_sums(&self.url, name, &data, crc32c)?;
        for _ in 0..PUT_TRIES_MAX {
            if self.put(name, data.clone(), &parts, Condition::Absent).await?.is_some() {
                return Ok(PutOutcome::Created);
            }
            match self.existing(name).await {
                Ok((found, existing_crc32c)) => {
                    return judge_existing(&self.url, &found, existing_crc32c, &data, crc32c);
                }
                Err(BucketError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Err(self.target(name).other("it was deleted each time while it was written"))
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let parts = PartSums::of(&data);
        self.put(name, data, &parts, Condition::Any).await.map(|_| ())
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        let (parts, size) = (PartSums::of(&data), data.len() as u64);
        match self.put(name, data, &parts, Condition::Same(was)).await {
            Ok(None) => judge_other(self.head(name).await, size, parts.crc32c()),
            Err(BucketError::NotFound { .. }) => Ok(None),
            stored => stored,
        }
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        let target = self.target(name);
        let request = |client: Client| client.delete_object().bucket(&self.bucket).key(self.key(name)).send();
        let deleted = self.ask(target, request).await;
        match deleted {
            Ok(_) | Err(BucketError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        let mut page = ListPage { objects: Vec::new(), more: limit > 0 };
        while page.more && page.objects.len() < limit {
            let last = page.objects.last().map(|object| object.name.clone());
            let next = self.list_once(prefix, last.as_deref().or(after), limit - page.objects.len()).await?;
            // A service that promises more keys and returns none would make this loop endless.
            page.more = next.more && !next.objects.is_empty();
            page.objects.extend(next.objects);
        }
        Ok(page)
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        let request = |client: Client| lifecycle::rules(client, &self.bucket, &self.prefix);
        self.ask(self.target(LifecycleRule::SUBJECT), request).await
    }

    fn url(&self) -> &str {
        &self.url
    }
}

fn meta(
    name: &str,
    size: Option<i64>,
    metadata: Option<&HashMap<String, String>>,
    modified: Option<&DateTime>,
    tag: Option<&str>,
) -> ObjectMeta {
    let text = |name: &str| metadata.and_then(|map| map.get(name));
    let size = size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0);
    ObjectMeta {
        name: name.to_owned(),
        size,
        crc32c: text(CRC_NAME).and_then(|text| u32::from_str_radix(text, 16).ok()),
        parts: text(PARTS_NAME).and_then(|text| PartSums::parse(text, size)),
        modified_unix_seconds: modified.and_then(|time| u64::try_from(time.secs()).ok()),
        tag: tag.map(|tag| Tag(tag.to_owned())),
    }
}

/// The size of the whole object in the header `Content-Range` of a part, such as `bytes 0-9/100`.
fn size_of_whole(range: &str) -> Option<i64> {
    range.rsplit_once('/')?.1.parse().ok()
}

/// A CRC as the header `x-amz-checksum-crc32c` wants it: its four bytes, big-endian, in base64.
fn base64_of_crc(crc32c: u32) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    // 32 bits are six digits of 6 bits, the last one padded with zeros, and two `=` for the missing bytes.
    let bits = u64::from(crc32c) << 4;
    let digits = (0..6).rev().map(|digit| char::from(ALPHABET[(bits >> (digit * 6) & 63) as usize]));
    digits.chain("==".chars()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_are_spelled_as_s3_does() {
        // The CRC-32C of "123456789" (the usual check value) and that of no bytes.
        assert_eq!(base64_of_crc(0xe306_9283), "4waSgw==");
        assert_eq!(base64_of_crc(0), "AAAAAA==");
    }

    #[test]
    fn the_size_of_an_object_is_read_from_a_part_of_it() {
        assert_eq!(size_of_whole("bytes 32768-65535/4194304"), Some(4_194_304));
        assert_eq!((size_of_whole("bytes 0-9/*"), size_of_whole("")), (None, None), "a service need not know it");
    }
}
