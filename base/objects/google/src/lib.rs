//! Buckets of Google Cloud Storage, through Google's own SDK. [`farshore_objects::remote`] has the contract.
//!
//! The SDK moves contents over HTTP, and does everything else over gRPC. It makes its own connections for both, so `progress` measures
//! them from outside. An object's tag is its generation. Its checksums are in its metadata, and an upload also names its CRC-32C to the
//! service, which verifies what it receives.

mod backlog;
mod failure;
mod identity;
mod lifecycle;
mod progress;
mod rewrite;

use async_trait::async_trait;
use bytes::Bytes;
use failure::failed;
use farshore_objects::remote::{
    self, Condition, Download, Failure, Listed, Listing, MTIME, Original, OwnSum, Service, SumNames, Target, TimeFormat, Upload,
    causes,
};
use farshore_objects::{BucketError, BucketUrl, Credentials, LifecycleRule, ObjectMeta, OldVersions, Retention, Tag};
use farshore_types::{BucketKind, Locked, Timestamp};
use google_cloud_auth::credentials::Credentials as Identity;
use google_cloud_gax::exponential_backoff::ExponentialBackoffBuilder;
use google_cloud_gax::retry_policy::{NeverRetry, RetryPolicyExt};
use google_cloud_storage::client::{Storage, StorageControl};
use google_cloud_storage::model::Object;
use google_cloud_storage::model_ext::ReadRange;
use google_cloud_storage::read_resume_policy::NeverResume;
use google_cloud_storage::retry_policy::RetryableErrors;
use google_cloud_wkt::FieldMask;
use progress::{Receiving, Relay, Source};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::mpsc::Receiver;

const ENDPOINT: &str = "https://storage.googleapis.com";
/// Most keys of a page, which then has about 20 KB. The watch sees no progress within an answer over gRPC, so each must be small.
const PAGE_KEYS_MAX: usize = 250;
/// Most attempts of the upload of a large object. Each goes on where the last one has ended.
const UPLOAD_ATTEMPTS_MAX: u32 = 10;
/// The longest pause between them, which the watch must not take for silence.
const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Asks for whichever generation of an object is the present one.
const LATEST: i64 = 0;

/// Lets this process open `gs://` buckets.
pub fn register() {
    // The SDK uses the process's default TLS provider. An error only says that ring is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    farshore_objects::register(BucketKind::Gcs, |url, credentials, connections| {
        Box::pin(async move {
            let service = Google::connect(&url, &credentials).await;
            remote::bucket(&url, credentials, connections, service)
        })
    });
}

struct Google {
    data: Storage,
    /// The client for gRPC, whose requests share one connection; `None` until it is needed.
    control: Mutex<Option<StorageControl>>,
    identity: Identity,
    /// The bucket's name as the SDK wants it.
    bucket: String,
    port: u16,
    url: BucketUrl,
}

impl Google {
    async fn connect(url: &BucketUrl, credentials: &Credentials) -> Result<Arc<dyn Service>, String> {
        let endpoint = url.endpoint().unwrap_or(ENDPOINT);
        let identity = identity::of(credentials, endpoint)?;
        let data = Storage::builder()
            .with_endpoint(endpoint)
            .with_credentials(identity.clone())
            .with_retry_policy(NeverRetry)
            .with_read_resume_policy(NeverResume)
            // A resumable upload would cost each block another round trip.
            .with_resumable_upload_threshold(usize::MAX)
            .with_grpc_subchannel_count(1);
        let data = data.build().await.map_err(|error| causes(&error))?;
        let port = endpoint.rsplit(':').next().and_then(|port| port.parse().ok());
        let port = port.unwrap_or(if endpoint.starts_with("https") { 443 } else { 80 });
        let bucket = format!("projects/_/buckets/{}", url.bucket());
        Ok(Arc::new(Google { data, control: Mutex::new(None), identity, bucket, port, url: url.clone() }))
    }

    fn cached_control(&self) -> MutexGuard<'_, Option<StorageControl>> {
        self.control.locked()
    }

    async fn control(&self, target: Target<'_>) -> Result<StorageControl, Failure> {
        if let Some(control) = self.cached_control().clone() {
            return Ok(control);
        }
        let builder = StorageControl::builder().with_endpoint(self.url.endpoint().unwrap_or(ENDPOINT));
        let built = builder.with_credentials(self.identity.clone()).with_retry_policy(NeverRetry).build().await;
        Ok(self.cached_control().get_or_insert(built.map_err(|error| target.broken(&error))?).clone())
    }

    async fn attributes(&self, target: Target<'_>, generation: i64) -> Result<Object, Failure> {
        let request = self.control(target).await?.get_object().set_bucket(&self.bucket).set_object(target.key());
        request.set_generation(generation).send().await.map_err(failed(target))
    }
}

#[async_trait]
impl Service for Google {
    async fn with_keys(&self, credentials: &Credentials) -> Result<Arc<dyn Service>, String> {
        Google::connect(&self.url, credentials).await
    }

    async fn fetch(&self, target: Target<'_>, range: Option<Range<u64>>) -> Result<(Bytes, ObjectMeta), Failure> {
        let wanted = range.as_ref().map_or(u64::MAX, |range| range.end - range.start);
        let range = range.map_or(ReadRange::all(), |range| ReadRange::segment(range.start, wanted));
        // The caller verifies the content, so the SDK need not.
        let request = self.data.read_object(&self.bucket, target.key()).set_read_range(range).compute_crc32c(false);
        let mut answer = request.send().await.map_err(failed(target))?;
        let about = answer.object();
        let found = meta(target, about.size, about.generation, &about.metadata).expecting(Some(&about.metadata));
        let (receiving, mut download) = (Receiving::watched(), Download::begin(found.size.min(wanted)));
        let content = async {
            while let Some(buf) = answer.next().await.transpose().map_err(|error| target.interrupted(&error))? {
                receiving.add(buf.len());
                download.add(&buf).await;
            }
            Ok(download.end())
        };
        // Google does not promise an object's metadata with its content.
        let attributes = async {
            if found.crc32c.is_some() {
                return Ok(found);
            }
            let found = self.attributes(target, about.generation).await.map_err(|failure| match failure {
                Failure::Final(BucketError::NotFound { .. }) => {
                    Failure::Again(target.unreachable("it was replaced while it was read".to_owned()))
                }
                other => other,
            })?;
            Ok(meta(target, found.size, found.generation, &found.metadata).expecting(Some(&found.metadata)))
        };
        tokio::try_join!(content, attributes)
    }

    async fn head(&self, target: Target<'_>) -> Result<ObjectMeta, Failure> {
        let found = self.attributes(target, LATEST).await?;
        let stored = meta(target, found.size, found.generation, &found.metadata);
        Ok(if stored.crc32c.is_some() { stored } else { confirmed(target, &found) })
    }

    async fn own_sum(&self, target: Target<'_>) -> Result<Option<OwnSum>, Failure> {
        let request = self.control(target).await?.get_object().set_bucket(&self.bucket).set_object(target.key());
        let found = request.send().await.map_err(failed(target))?;
        Ok(found.checksums.and_then(|sums| sums.crc32c).map(OwnSum::of_crc32c))
    }

    async fn put(&self, target: Target<'_>, upload: Upload<'_>) -> Result<Tag, Failure> {
        let options = self.url.options();
        let request = self
            .data
            .write_object(&self.bucket, target.key(), Source::watched(upload.data.clone(), self.port))
            .with_known_crc32c(upload.parts.crc32c())
            .set_metadata(upload.metadata(&SumNames::USUAL, TimeFormat::Rfc3339))
            .set_storage_class(options.storage_class.clone().unwrap_or_default())
            .set_kms_key(options.kms_key.clone().unwrap_or_default());
        let request = match upload.condition {
            Condition::Any => request,
            Condition::Absent => request.set_if_generation_match(0),
            Condition::Same(tag) => match tag.0.parse::<i64>() {
                Ok(generation @ 1..) => request.set_if_generation_match(generation),
                _ => return Err(Failure::Unmet(target.other("the version is no generation"))),
            },
        };
        let stored = Box::pin(request.send_unbuffered()).await.map_err(failed(target))?;
        Ok(Tag(stored.generation.to_string()))
    }

    /// A resumable upload. Google drops one that is not completed within a week, and does not charge for it.
    async fn put_streamed(
        &self,
        target: Target<'_>,
        size: u64,
        parts: Receiver<Bytes>,
        mtime: Option<Timestamp>,
    ) -> Result<(), Failure> {
        let (options, pauses) =
            (self.url.options(), ExponentialBackoffBuilder::new().with_maximum_delay(UPLOAD_PAUSE_MAX).clamp());
        let request = self
            .data
            .write_object(&self.bucket, target.key(), Relay::watched(size, parts, self.port))
            .with_resumable_upload_threshold(0_usize)
            .with_retry_policy(RetryableErrors.with_attempt_limit(UPLOAD_ATTEMPTS_MAX))
            .with_backoff_policy(pauses)
            .set_metadata(TimeFormat::Rfc3339.entry(mtime))
            .set_storage_class(options.storage_class.clone().unwrap_or_default())
            .set_kms_key(options.kms_key.clone().unwrap_or_default());
        Box::pin(request.with_checksum_precomputation(false).send_unbuffered()).await.map(drop).map_err(failed(target))
    }

    async fn copy(&self, target: Target<'_>, original: Original<'_>) -> Result<ObjectMeta, Failure> {
        self.rewrite(target, original).await
    }

    async fn delete(&self, target: Target<'_>) -> Result<(), Failure> {
        let request = self.control(target).await?.delete_object().set_bucket(&self.bucket).set_object(target.key());
        request.send().await.map_err(failed(target))
    }

    async fn list(&self, target: Target<'_>, listing: Listing<'_>) -> Result<Listed, Failure> {
        let request = self
            .control(target)
            .await?
            .list_objects()
            .set_parent(&self.bucket)
            .set_prefix(target.key())
            .set_lexicographic_start(listing.after.unwrap_or_default())
            .set_page_token(listing.token.unwrap_or_default())
            // Google lists the key that it starts from, too.
            .set_page_size(listing.limit.min(PAGE_KEYS_MAX) as i32 + 1)
            .set_read_mask(FieldMask::default().set_paths(["name", "size", "create_time", "generation"]));
        let page = request.send().await.map_err(failed(target))?;
        let next = Some(page.next_page_token).filter(|token| !token.is_empty());
        Ok(Listed { objects: page.objects.iter().map(listed).collect(), next, marks: HashMap::new() })
    }

    async fn lifecycle_rules(&self, target: Target<'_>) -> Result<Option<Vec<LifecycleRule>>, Failure> {
        let bucket = self.control(target).await?.get_bucket().set_name(&self.bucket).send().await.map_err(failed(target))?;
        Ok(Some(lifecycle::harmful(bucket.lifecycle.unwrap_or_default(), target.prefix)))
    }

    async fn retention(&self, target: Target<'_>) -> Result<Retention, Failure> {
        let bucket = self.control(target).await?.get_bucket().set_name(&self.bucket).send().await.map_err(failed(target))?;
        let holds = lifecycle::holds(&bucket, self.url.options().storage_class.as_deref());
        let versions = match bucket.versioning.is_some_and(|versioning| versioning.enabled) {
            true => lifecycle::old_versions(bucket.lifecycle.unwrap_or_default(), &target.directory()),
            false => OldVersions::Dropped,
        };
        Ok(Retention { versions, holds })
    }

    fn fell_silent(&self) {
        *self.cached_control() = None;
    }
}

/// The SDK's reads do not report an object's modification time. So only listings have that time, and `head` agrees with `get`.
fn meta(target: Target<'_>, size: i64, generation: i64, metadata: &HashMap<String, String>) -> ObjectMeta {
    let plain = ObjectMeta::plain(target.object, size.try_into().unwrap_or(0), None, Some(&generation.to_string()));
    let stored = |name: &str| metadata.get(name).map(String::as_str);
    SumNames::USUAL.read(plain, stored).with_mtime(stored(MTIME))
}

/// The attributes of an object that the service has copied.
fn confirmed(target: Target<'_>, copy: &Object) -> ObjectMeta {
    let computed = copy.checksums.as_ref().and_then(|sums| sums.crc32c);
    meta(target, copy.size, copy.generation, &copy.metadata).confirmed(Some(&copy.metadata), computed)
}

fn listed(object: &Object) -> ObjectMeta {
    let (created, generation) = (object.create_time.map(|time| time.seconds()), object.generation.to_string());
    ObjectMeta::plain(&object.name, object.size.try_into().unwrap_or(0), created, Some(&generation))
}
