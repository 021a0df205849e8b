//! Containers of Azure Blob Storage as buckets, through Microsoft's own SDK. [`farshore_objects::remote`] has the contract.
//!
//! An object is a block blob that one request writes and one request reads. Its checksums are in its metadata. Azure knows no CRC-32C, so
//! an upload also carries an MD5, with which the service verifies what it receives.

mod failure;
mod identity;
mod name;
mod retention;
mod shared_key;
mod transport;

use async_trait::async_trait;
use azure_core::http::headers::{HeaderName, Headers};
use azure_core::http::{Etag, Url};
use azure_core::time::parse_rfc7231;
use azure_storage_blob::models::{
    AccessTier, BlobClientDownloadOptions, BlobContainerClientListBlobsOptions, BlobItem, BlockBlobClientCommitBlockListOptions,
    BlockBlobClientStageBlockOptions, BlockBlobClientUploadOptions, BlockListType, BlockLookupList, ListBlobsIncludeItem,
};
use azure_storage_blob::{
    BlobClient, BlobContainerClient, BlobContainerClientOptions, BlobServiceClient, BlobServiceClientOptions,
};
use bytes::Bytes;
use farshore_objects::remote::{
    self, Condition, Failure, Http, Listed, Listing, MTIME, Mark, OwnSum, Service, SumKind, SumNames, Target, TimeFormat, Upload,
    part_name, size_of_whole,
};
use farshore_objects::{BucketUrl, Credentials, LifecycleRule, ObjectMeta, Retention, Tag, Tier, Transfer};
use farshore_types::{BucketKind, Timestamp};
use futures::TryStreamExt;
use identity::Identity;
use md5::{Digest, Md5};
use std::num::NonZero;
use std::ops::Range;
use std::sync::Arc;
use transport::Signing;

/// Azure allows no dashes in the names of metadata.
const SUMS: SumNames = SumNames { whole: "farshorecrc32c", parts: "farshoreparts" };
/// The SDK splits larger transfers across tasks that the silence watch cannot see. No object of Farshore's comes near this size.
const REQUEST_BYTES_MAX: u32 = 1 << 30;

/// Lets this process open `az://` buckets.
pub fn register() {
    farshore_objects::register(BucketKind::Azure, |url, credentials, connections| {
        Box::pin(async move {
            let service = Http::to(&url, connections).and_then(|http| Azure::connect(&url, &credentials, http));
            remote::bucket(&url, credentials, connections, service)
        })
    });
}

#[derive(Clone)]
struct Azure {
    container: Arc<BlobContainerClient>,
    signing: Arc<Signing>,
    url: BucketUrl,
    /// Whether keys are the names of their blobs as they are.
    is_verbatim: bool,
}

impl Azure {
    fn connect(url: &BucketUrl, credentials: &Credentials, http: Http) -> Result<Arc<dyn Service>, String> {
        let (account, name) = (url.namespace(), url.bucket());
        let address = match url.endpoint() {
            None => format!("https://{account}.blob.core.windows.net/{name}"),
            Some(endpoint) if url.is_cloud() => format!("{endpoint}/{name}"),
            Some(server) => format!("{server}/{account}/{name}"),
        };
        let address = Url::parse(&address).map_err(|error| error.to_string())?;
        let signing = Arc::new(Signing::new(Identity::of(url, credentials, &http)?, http));
        let options = BlobContainerClientOptions { client_options: transport::options(signing.clone()), ..Default::default() };
        let container = BlobContainerClient::new(address, None, Some(options)).map_err(|error| error.to_string())?;
        Ok(Arc::new(Azure { container: Arc::new(container), signing, url: url.clone(), is_verbatim: false }))
    }

    fn blob(&self, target: Target<'_>) -> BlobClient {
        self.container.blob_client(&self.name(&target.key()))
    }

    fn name(&self, key: &str) -> String {
        if self.is_verbatim { key.to_owned() } else { name::of(key) }
    }

    fn listed(&self, blob: BlobItem) -> ObjectMeta {
        let mtime = listed_metadata(&blob, MTIME).map(str::to_owned);
        let (name, about) = (blob.name.unwrap_or_default(), blob.properties.unwrap_or_default());
        let (modified, tag) = (about.last_modified.map(|time| time.unix_timestamp()), about.etag.map(|tag| tag.to_string()));
        let key = if self.is_verbatim { name } else { name::key(&name) };
        let tier = if about.access_tier == Some(AccessTier::Archive) { Tier::Archived } else { Tier::Online };
        let plain = ObjectMeta::plain(&key, about.content_length.unwrap_or(0), modified, tag.as_deref());
        ObjectMeta { tier, ..plain }.with_mtime(mtime.as_deref())
    }

    fn failed(&self, target: Target<'_>) -> impl Fn(azure_core::Error) -> Failure {
        move |error| failure::of(target, &error, self.signing.has_expired())
    }
}

#[async_trait]
impl Service for Azure {
    async fn with_keys(&self, credentials: &Credentials) -> Result<Arc<dyn Service>, String> {
        Azure::connect(&self.url, credentials, self.signing.http.clone())
    }

    async fn fetch(&self, target: Target<'_>, range: Option<Range<u64>>) -> Result<(Bytes, ObjectMeta), Failure> {
        let (is_part, partition_size) = (range.is_some(), NonZero::new(REQUEST_BYTES_MAX as usize));
        let options = BlobClientDownloadOptions {
            range: range.map(Into::into),
            partition_size,
            parallel: NonZero::new(1),
            ..Default::default()
        };
        let answer = self.blob(target).download(Some(options)).await.map_err(self.failed(target))?;
        let mut bufs: Vec<Bytes> = answer.body.try_collect().await.map_err(self.failed(target))?;
        // The transport returns a single buffer, which needs no copy.
        let data = if bufs.len() == 1 { bufs.remove(0) } else { bufs.concat().into() };
        if is_part && data.is_empty() {
            return Err(Failure::Final(target.other("the range starts at or after the object's end")));
        }
        Ok((data, meta(target, &answer.headers)))
    }

    async fn head(&self, target: Target<'_>) -> Result<ObjectMeta, Failure> {
        let answer = self.blob(target).get_properties(None).await.map_err(self.failed(target))?;
        Ok(meta(target, answer.headers()))
    }

    async fn own_sum(&self, target: Target<'_>) -> Result<Option<OwnSum>, Failure> {
        let answer = self.blob(target).get_properties(None).await.map_err(self.failed(target))?;
        let md5 = answer.headers().get_optional_str(&HeaderName::from_static("content-md5"));
        let stored = meta(target, answer.headers()).crc32c.map(OwnSum::of_crc32c);
        Ok(stored.or_else(|| OwnSum::of_base64(SumKind::Md5, md5.filter(|text| !text.is_empty())?)))
    }

    async fn put(&self, target: Target<'_>, upload: Upload<'_>) -> Result<Tag, Failure> {
        let options = BlockBlobClientUploadOptions {
            if_none_match: (upload.condition == Condition::Absent).then(|| Etag::from("*")),
            if_match: if let Condition::Same(tag) = upload.condition { Some(Etag::from(tag.0.as_str())) } else { None },
            metadata: Some(upload.metadata(&SUMS, TimeFormat::Rfc3339)),
            encryption_scope: self.url.options().kms_key.clone(),
            tier: self.url.options().storage_class.as_ref().and_then(|tier| tier.parse().ok()),
            partition_size: NonZero::new(REQUEST_BYTES_MAX.into()),
            parallel: NonZero::new(1),
            ..Default::default()
        };
        let stored = self.blob(target).upload(upload.data.clone().into(), Some(options)).await.map_err(self.failed(target))?;
        Ok(Tag(stored.etag.map(|tag| tag.to_string()).unwrap_or_default()))
    }

    async fn delete(&self, target: Target<'_>) -> Result<(), Failure> {
        self.blob(target).delete(None).await.map(drop).map_err(self.failed(target))
    }

    async fn list(&self, target: Target<'_>, listing: Listing<'_>) -> Result<Listed, Failure> {
        let prefix = target.key();
        let options = BlobContainerClientListBlobsOptions {
            start_from: listing.start().filter(|after| after.starts_with(&prefix)).map(|after| self.name(after)),
            prefix: Some(self.name(&prefix)).filter(|prefix| !prefix.is_empty()),
            marker: listing.token.map(str::to_owned),
            // Azure lists the key that it starts from, too.
            maxresults: Some(listing.limit as i32 + 1),
            include: self.is_verbatim.then(|| vec![ListBlobsIncludeItem::Metadata]),
            ..Default::default()
        };
        let mut pages = self.container.list_blobs(Some(options)).map_err(self.failed(target))?.into_pages();
        let page = pages.try_next().await.map_err(self.failed(target))?;
        let page = page.ok_or_else(|| Failure::Final(target.other("the listing has no page")))?;
        let page = page.into_model().map_err(self.failed(target))?;
        let next = page.next_marker.filter(|marker| !marker.is_empty());
        let marks =
            page.blob_items.iter().filter_map(|blob| mark(blob).and_then(|mark| Some((blob.name.clone()?, mark)))).collect();
        Ok(Listed { objects: page.blob_items.into_iter().map(|blob| self.listed(blob)).collect(), next, marks })
    }

    fn verbatim(&self) -> Option<Arc<dyn Service>> {
        Some(Arc::new(Azure { is_verbatim: true, ..self.clone() }))
    }

    /// Parts are uncommitted blocks, which are named by their content, so an upload needs no id. Azure drops them at the blob's next write,
    /// or after a week.
    async fn begin_parts(&self, _: Target<'_>, _: Option<Timestamp>) -> Result<Option<String>, Failure> {
        Ok(Some("blocks".to_owned()))
    }

    async fn stored_parts(&self, target: Target<'_>, _: &str) -> Result<Vec<(u16, Tag)>, Failure> {
        let blob = self.blob(target).block_blob_client();
        let listed = blob.get_block_list(BlockListType::Uncommitted, None).await.and_then(|answer| answer.into_model());
        let blocks = listed.map_err(self.failed(target))?.uncommitted_blocks.into_iter().flatten();
        let names = blocks.filter_map(|block| String::from_utf8(block.name?).ok());
        Ok(names.filter_map(|name| Some((name.get(name.len().checked_sub(5)?..)?.parse().ok()?, Tag(name)))).collect())
    }

    async fn put_part(&self, target: Target<'_>, _: &str, number: u16, data: &Bytes) -> Result<Tag, Failure> {
        let hashed = data.clone();
        let md5 = Transfer::current().hold(tokio::task::spawn_blocking(move || Md5::digest(&hashed))).await;
        let md5 = md5.map_err(|error| Failure::Final(target.other(error.to_string())))?;
        let (blob, block) = (self.blob(target).block_blob_client(), part_name(&md5, number));
        let encryption_scope = self.url.options().kms_key.clone();
        let options = BlockBlobClientStageBlockOptions { encryption_scope, ..Default::default() };
        let staged = blob.stage_block(block.as_bytes(), data.len() as u64, data.clone().into(), Some(options));
        staged.await.map_err(self.failed(target))?;
        Ok(Tag(block))
    }

    async fn join_parts(&self, target: Target<'_>, _: &str, parts: &[Tag], mtime: Option<Timestamp>) -> Result<(), Failure> {
        let blocks =
            BlockLookupList { latest: Some(parts.iter().map(|block| block.0.clone().into()).collect()), ..Default::default() };
        let options = BlockBlobClientCommitBlockListOptions {
            metadata: TimeFormat::Rfc3339.entry(mtime).map(|entry| [entry].into()),
            encryption_scope: self.url.options().kms_key.clone(),
            tier: self.url.options().storage_class.as_ref().and_then(|tier| tier.parse().ok()),
            ..Default::default()
        };
        let (blob, blocks) = (self.blob(target).block_blob_client(), blocks.try_into().map_err(self.failed(target))?);
        blob.commit_block_list(blocks, Some(options)).await.map(drop).map_err(self.failed(target))
    }

    async fn retention(&self, target: Target<'_>) -> Result<Retention, Failure> {
        let answer = self.blob(target).get_properties(None).await.map_err(self.failed(target))?;
        // A signature for a container may not read its properties. A lock shows anyway, when the probe cannot be deleted.
        let container = self.container.get_properties(None).await.ok();
        let address = self.container.url().join(".").map_err(|error| Failure::Final(target.other(error.to_string())))?;
        let options = BlobServiceClientOptions { client_options: transport::options(self.signing.clone()), ..Default::default() };
        let account = BlobServiceClient::new(address, None, Some(options)).map_err(self.failed(target))?;
        Ok(retention::of(answer.headers(), container.as_ref().map(|answer| answer.headers()), &account).await)
    }

    /// Azure keeps lifecycle rules in its Resource Manager, which a container's keys cannot access.
    async fn lifecycle_rules(&self, _: Target<'_>) -> Result<Option<Vec<LifecycleRule>>, Failure> {
        Ok(None)
    }
}

fn listed_metadata<'a>(blob: &'a BlobItem, name: &str) -> Option<&'a str> {
    let mut metadata = blob.metadata.iter().flat_map(|metadata| metadata.values.iter().flatten());
    metadata.find(|(its, _)| its.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
}

/// Azure's own directories and those of Hadoop's driver are empty blobs with the metadata `hdi_isfolder`.
fn mark(blob: &BlobItem) -> Option<Mark> {
    listed_metadata(blob, "hdi_isfolder")?.eq_ignore_ascii_case("true").then_some(Mark::Directory)
}

fn meta(target: Target<'_>, headers: &Headers) -> ObjectMeta {
    let header = |name: &str| headers.get_optional_str(&HeaderName::from(name.to_owned()));
    let size = header("content-range").map_or_else(|| header("content-length")?.parse().ok(), size_of_whole);
    let modified = header("last-modified").and_then(|text| parse_rfc7231(text).ok()).map(|time| time.unix_timestamp());
    let plain = ObjectMeta::plain(target.object, size.unwrap_or(0), modified, header("etag"));
    let stored = |name: &str| header(&format!("x-ms-meta-{name}"));
    let tier = if header("x-ms-access-tier") == Some("Archive") { Tier::Archived } else { Tier::Online };
    SUMS.read(ObjectMeta { tier, ..plain }, stored).with_mtime(stored(MTIME))
}
