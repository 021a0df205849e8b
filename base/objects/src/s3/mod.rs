//! Buckets in S3 and compatible services, through Amazon's own SDK.
//!
//! An object's checksum is in its metadata as `farshore-crc32c`, and those of its parts as `farshore-crc32c-parts`. An upload also sends
//! the first as `x-amz-checksum-crc32c`, or an MD5 (see `checksum`), so that the service verifies what it receives.
//!
//! The signature of an upload covers this checksum, and no SHA-256 of the content. That hash would be another and slower pass over the
//! data. It would only stop somebody on the line who changes the content so that its CRC stays the same. `https` excludes that. Over
//! `http` such a person could forge the answers to reads as well, which no signature covers, so that line must be trusted anyway.

mod checksum;
mod client;
mod clock;
mod copy;
mod failure;
mod headers;
mod lifecycle;
mod multipart;
mod presign;
mod region;
mod transport;

pub(crate) use checksum::content_md5;

use crate::keeper::Presigned;
use crate::parts::PartSums;
use crate::remote::paced::Paced;
use crate::remote::{
    self, Condition, Download, Failure, Listed, Listing, MTIME, Original, OwnSum, Service, SumNames, Target, TimeFormat, Upload,
    size_of_whole,
};
use crate::{
    Bucket, BucketError, BucketUrl, Connections, Credentials, Hold, LifecycleRule, ObjectMeta, OldVersions, Retention, Tag, Tier,
    Transfer, percent,
};
use async_trait::async_trait;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::operation::put_object::{PutObjectError, PutObjectOutput};
use aws_sdk_s3::primitives::{ByteStream, DateTime, SdkBody};
use aws_sdk_s3::types::{EncodingType, ObjectStorageClass, StorageClass};
use bytes::Bytes;
use checksum::Checksums;
use clock::BucketClock;
use farshore_types::Timestamp;
use region::Regional;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The end of the name of each of Amazon's directory buckets.
const DIRECTORY_BUCKET: &str = "--x-s3";
/// The classes in which Amazon bills each object for at least so many days.
const LEAST_DAYS: [(&str, u32); 3] = [("STANDARD_IA", 30), ("ONEZONE_IA", 30), ("GLACIER_IR", 90)];

/// Prepares the bucket without a request to it. With [`Credentials::chain`], the SDK looks for credentials at the first request.
pub(crate) async fn open(
    url: &BucketUrl,
    credentials: Credentials,
    connections: Connections,
) -> Result<Arc<dyn Bucket>, BucketError> {
    let service = S3::connect(url, &credentials, connections).await;
    remote::bucket(url, credentials, connections, service)
}

struct S3 {
    client: Regional,
    url: BucketUrl,
    connections: Connections,
    /// What the service verifies; unset until an upload has shown it.
    checksums: OnceLock<Checksums>,
    clock: BucketClock,
}

impl S3 {
    async fn connect(url: &BucketUrl, credentials: &Credentials, connections: Connections) -> Result<Arc<dyn Service>, String> {
        credentials.require_pair()?;
        let clock = BucketClock::default();
        let client =
            client::build(url, credentials, connections, (None, &clock)).await.map_err(|error| format!("TLS: {error}"))?;
        Ok(Arc::new(S3 { client: Regional::new(client, url), url: url.clone(), connections, checksums: OnceLock::new(), clock }))
    }

    async fn client(&self, target: Target<'_>) -> Result<&Client, Failure> {
        self.client.get(self.url.bucket(), target).await
    }

    async fn upload(
        &self,
        client: &Client,
        target: Target<'_>,
        upload: Upload<'_>,
        checksums: Checksums,
    ) -> Result<PutObjectOutput, SdkError<PutObjectError, HttpResponse>> {
        let request = client
            .put_object()
            .bucket(self.url.bucket())
            .key(target.key())
            .set_if_none_match((upload.condition == Condition::Absent).then(|| "*".to_owned()))
            .set_if_match(if let Condition::Same(tag) = upload.condition { Some(tag.0.clone()) } else { None })
            .set_checksum_crc32_c(checksums.crc32c(upload.parts.crc32c()))
            .set_content_md5(checksums.md5(upload.data))
            .set_metadata(Some(upload.metadata(&SumNames::USUAL, TimeFormat::Seconds)))
            .body(body(upload.data.clone()));
        request.customize().disable_payload_signing().send().await
    }
}

#[async_trait]
impl Service for S3 {
    async fn with_keys(&self, credentials: &Credentials) -> Result<Arc<dyn Service>, String> {
        credentials.require_pair()?;
        let rekeyed = |present: Client| async move {
            if !credentials.is_chain() {
                return Ok(client::rekey(&present, credentials));
            }
            // The SDK caches the chain's keys, so a new search needs a new client. The new client reuses the region, which a search during
            // an outage might not find.
            client::build(&self.url, credentials, self.connections, (present.config().region().cloned(), &self.clock)).await
        };
        let client = self.client.replaced(rekeyed).await.map_err(|error| format!("TLS: {error}"))?;
        Ok(Arc::new(S3 { client, url: self.url.clone(), checksums: self.checksums.clone(), clock: self.clock.clone(), ..*self }))
    }

    async fn fetch(&self, target: Target<'_>, range: Option<Range<u64>>) -> Result<(Bytes, ObjectMeta), Failure> {
        let inclusive = range.map(|range| format!("bytes={}-{}", range.start, range.end - 1));
        let request = self.client(target).await?.get_object().bucket(self.url.bucket()).key(target.key()).set_range(inclusive);
        let mut answer = request.send().await.map_err(|error| target.failure(&error))?;
        let length = bytes(answer.content_length());
        let size = answer.content_range().map_or(Some(length), size_of_whole).unwrap_or(0);
        let found = meta(target.object, size, answer.metadata(), answer.last_modified(), answer.e_tag());
        let found = ObjectMeta { tier: tier_of(answer.storage_class().map(StorageClass::as_str)), ..found };
        let mut download = Download::begin(length);
        while let Some(buf) = answer.body.try_next().await.map_err(|error| target.interrupted(&error))? {
            download.add(&buf).await;
        }
        Ok((download.end(), found.expecting(answer.metadata())))
    }

    async fn head(&self, target: Target<'_>) -> Result<ObjectMeta, Failure> {
        let request = self.client(target).await?.head_object().bucket(self.url.bucket()).key(target.key());
        let answer = request.send().await.map_err(|error| target.failure(&error))?;
        if SumNames::of_source(answer.metadata()).is_some() {
            match self.head_copy(target).await {
                // A caller that needs the checksum reads the object then.
                Err(Failure::Final(BucketError::Other { .. }) | Failure::Refused(..)) => {}
                confirmed => return confirmed,
            }
        }
        Ok(head_meta(target, &answer))
    }

    async fn own_sum(&self, target: Target<'_>) -> Result<Option<OwnSum>, Failure> {
        let answer = self.head_with_sum(target).await?;
        let stored = meta(target.object, bytes(answer.content_length()), answer.metadata(), None, None).crc32c;
        Ok(checksum::of_whole(&answer).or(stored.map(OwnSum::of_crc32c)))
    }

    async fn put(&self, target: Target<'_>, upload: Upload<'_>) -> Result<Tag, Failure> {
        let (client, checksums) = (self.client(target).await?, self.checksums.get().copied().unwrap_or(Checksums::Both));
        let stored = match self.upload(client, target, upload, checksums).await {
            Err(error) if checksums == Checksums::Both && checksum::may_be_refused(&error) => {
                self.upload(client, target, upload, Checksums::Md5).await
            }
            stored => stored,
        };
        let stored = stored.map_err(|error| match error.raw_response().map(|raw| raw.status().as_u16()) {
            Some(501) if upload.condition != Condition::Any => target.without_conditions(error.message(), self.url.options()),
            _ => target.failure(&error),
        })?;
        // A service that has verified the CRC repeats it in its answer.
        self.checksums.get_or_init(|| if stored.checksum_crc32_c().is_some() { Checksums::Crc32c } else { Checksums::Md5 });
        Ok(Tag(stored.e_tag().unwrap_or_default().to_owned()))
    }

    async fn copy(&self, target: Target<'_>, original: Original<'_>) -> Result<ObjectMeta, Failure> {
        self.copy_object(target, original).await
    }

    async fn put_probe(&self, target: Target<'_>, data: &Bytes) -> Result<(), Failure> {
        let upload = Upload { data, parts: &PartSums::of(data), condition: Condition::Any, mtime: None };
        self.upload(self.client(target).await?, target, upload, Checksums::Md5)
            .await
            .map(drop)
            .map_err(|error| target.failure(&error))
    }

    async fn delete(&self, target: Target<'_>) -> Result<(), Failure> {
        let request = self.client(target).await?.delete_object().bucket(self.url.bucket()).key(target.key());
        request.send().await.map(drop).map_err(|error| target.failure(&error))
    }

    async fn presign(&self, target: Target<'_>, upload: Option<&PartSums>, age: Duration) -> Result<Presigned, Failure> {
        let now = self.clock.now().ok_or_else(|| Failure::Final(target.unreachable("it has not answered yet".to_owned())))?;
        self.presign_request(target, upload, now - age).await
    }

    /// A page may be empty and still not the last one, for example where it holds only markers of deleted objects.
    async fn list(&self, target: Target<'_>, listing: Listing<'_>) -> Result<Listed, Failure> {
        if self.url.is_cloud() && self.url.bucket().ends_with(DIRECTORY_BUCKET) {
            let detail = "a directory bucket (S3 Express One Zone) lists its objects in no order and cannot begin at a name, but full \
                          syncs and backups need both: use a general purpose bucket";
            return Err(Failure::Final(target.other(detail)));
        }
        let list = self.client(target).await?.list_objects_v2().bucket(self.url.bucket()).prefix(target.key());
        let list = list.set_continuation_token(listing.token.map(str::to_owned));
        let list = list.set_start_after(listing.start().map(str::to_owned)).max_keys(listing.limit as i32);
        let answer = list.encoding_type(EncodingType::Url).send().await.map_err(|error| target.failure(&error))?;
        let encoded = answer.encoding_type() == Some(&EncodingType::Url);
        let mut objects = Vec::with_capacity(answer.contents().len());
        for object in answer.contents() {
            let key = object.key().unwrap_or_default();
            let key = if encoded { percent::decode_listed(key) } else { Some(key.to_owned()) };
            let key = key.ok_or_else(|| Failure::Final(target.other("the service lists a key that cannot be read")))?;
            let tier = match object.storage_class() {
                Some(ObjectStorageClass::IntelligentTiering) => Tier::Unknown,
                class => tier_of(class.map(ObjectStorageClass::as_str)),
            };
            objects.push(ObjectMeta { tier, ..meta(&key, bytes(object.size()), None, object.last_modified(), object.e_tag()) });
        }
        let next = answer.next_continuation_token().filter(|token| !token.is_empty()).map(str::to_owned);
        let next = next.filter(|_| answer.is_truncated() != Some(false));
        if answer.is_truncated() == Some(true) && next.is_none() {
            return Err(Failure::Final(target.other("the service cuts a listing short, and gives no token for the rest")));
        }
        Ok(Listed { objects, next, marks: HashMap::new() })
    }

    async fn begin_parts(&self, target: Target<'_>, mtime: Option<Timestamp>) -> Result<Option<String>, Failure> {
        self.create_upload(target, mtime).await.map(Some)
    }

    async fn put_part(&self, target: Target<'_>, id: &str, number: u16, data: &Bytes) -> Result<Tag, Failure> {
        self.upload_part(target, id, number, data).await
    }

    async fn stored_parts(&self, target: Target<'_>, id: &str) -> Result<Vec<(u16, Tag)>, Failure> {
        self.list_parts(target, id).await
    }

    async fn join_parts(&self, target: Target<'_>, id: &str, parts: &[Tag], _: Option<Timestamp>) -> Result<(), Failure> {
        self.complete_upload(target, id, parts).await
    }

    async fn drop_parts(&self, target: Target<'_>, id: &str) -> Result<(), Failure> {
        self.abort_upload(target, id).await
    }

    async fn lifecycle_rules(&self, target: Target<'_>) -> Result<Option<Vec<LifecycleRule>>, Failure> {
        lifecycle::rules(self.client(target).await?, &self.url, target).await
    }

    /// The object's own version tells of versioning without the right to read the bucket's settings.
    async fn retention(&self, target: Target<'_>) -> Result<Retention, Failure> {
        let request = self.client(target).await?.head_object().bucket(self.url.bucket()).key(target.key());
        let answer = request.send().await.map_err(|error| target.failure(&error))?;
        let class = answer.storage_class().and_then(|class| Hold::of_class(class.as_str(), &LEAST_DAYS));
        // Object Lock needs versioning.
        if !OldVersions::is_version(answer.version_id()) {
            return Ok(Retention { versions: OldVersions::Dropped, holds: Vec::from_iter(class) });
        }
        let (client, bucket) = (self.client(target).await?, self.url.bucket());
        let holds = lifecycle::lock(client, bucket).await.into_iter().chain(class).collect();
        Ok(Retention { versions: lifecycle::old_versions(client, bucket, target).await, holds })
    }
}

fn body(data: Bytes) -> ByteStream {
    if Transfer::current().is_paced() { ByteStream::new(SdkBody::from_body_1_x(Paced::new(data))) } else { data.into() }
}

fn bytes(length: Option<i64>) -> u64 {
    length.and_then(|length| u64::try_from(length).ok()).unwrap_or(0)
}

/// The tier of a storage class. `GLACIER_IR` is read at once.
pub(crate) fn tier_of(class: Option<&str>) -> Tier {
    if matches!(class, Some("GLACIER" | "DEEP_ARCHIVE")) { Tier::Archived } else { Tier::Online }
}

/// Only an answer to HEAD tells of the archive tiers of Intelligent-Tiering.
fn head_meta(target: Target<'_>, answer: &HeadObjectOutput) -> ObjectMeta {
    let of_class = tier_of(answer.storage_class().map(StorageClass::as_str));
    let found = meta(target.object, bytes(answer.content_length()), answer.metadata(), answer.last_modified(), answer.e_tag());
    ObjectMeta { tier: answer.archive_status().map_or(of_class, |_| Tier::Archived), ..found }
}

fn meta(
    name: &str,
    size: u64,
    metadata: Option<&HashMap<String, String>>,
    modified: Option<&DateTime>,
    tag: Option<&str>,
) -> ObjectMeta {
    let plain = ObjectMeta::plain(name, size, modified.map(DateTime::secs), tag);
    let stored = |name: &str| metadata?.get(name).map(String::as_str);
    SumNames::USUAL.read(plain, stored).with_mtime(stored(MTIME))
}
