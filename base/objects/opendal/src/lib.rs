//! Further stores as buckets, through Apache OpenDAL. [`farshore_objects::remote`] has the contract.
//!
//! A service is taken only if OpenDAL advertises that it creates objects conditionally. OpenDAL builds and signs the requests
//! and reads the listings. This crate takes attributes and errors from the raw HTTP response, because OpenDAL reports too little of it.

mod alibaba;
mod path;
mod services;
mod transport;

use async_trait::async_trait;
use bytes::Bytes;
use farshore_objects::remote::{
    self, Condition, Failure, Http, Listed, Listing, MTIME, Service, SumNames, Target, TimeFormat, Upload, size_of_whole,
};
use farshore_objects::{BucketUrl, Credentials, LifecycleRule, ObjectMeta, OldVersions, Retention, Tag, Transfer};
use farshore_types::BucketKind;
use futures::TryStreamExt;
use http::HeaderMap;
use opendal::Operator;
use opendal::options::{ListOptions, WriteOptions};
use opendal::raw::Timestamp;
use services::check_capabilities;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::mpsc::Receiver;
use transport::{answer_of, outcome_of};

/// Most keys that the services list in one answer.
const PAGE_KEYS_MAX: usize = 1000;

/// Lets this process open `opendal://` buckets.
pub fn register() {
    farshore_objects::register(BucketKind::OpenDal, |url, credentials, connections| {
        Box::pin(async move {
            let service = Http::to(&url, connections).and_then(|http| Store::connect(&url, &credentials, http));
            remote::bucket(&url, credentials, connections, service)
        })
    });
}

#[derive(Clone)]
struct Store {
    operator: Operator,
    http: Http,
    url: BucketUrl,
    /// Whether keys are their paths as they are.
    is_verbatim: bool,
}

impl Store {
    fn connect(url: &BucketUrl, credentials: &Credentials, http: Http) -> Result<Arc<dyn Service>, String> {
        let context = transport::context(http.clone(), alibaba::Signer::of(url, credentials));
        let operator = services::operator(url, credentials)?.with_context(context);
        check_capabilities(url.namespace(), operator.info().capability())?;
        Ok(Arc::new(Store { operator, http, url: url.clone(), is_verbatim: false }))
    }

    fn path(&self, target: Target<'_>) -> Result<String, Failure> {
        if self.is_verbatim { path::verbatim(target) } else { path::of_object(target) }
    }

    /// Lists up to `limit` objects after a key. The token of the next page is the last key.
    async fn page(&self, prefix: &str, after: Option<&str>, limit: usize) -> opendal::Result<Listed> {
        let can = self.operator.info().capability();
        let start_after = after
            .filter(|_| can.list_with_start_after)
            .map(|after| if self.is_verbatim { after.to_owned() } else { path::of(after) });
        let page = (can.list_with_limit && can.list_with_start_after).then_some((limit + 1).min(PAGE_KEYS_MAX));
        let options = ListOptions { recursive: true, start_after, limit: page, ..Default::default() };
        let start = if self.is_verbatim { prefix.to_owned() } else { path::of_prefix(prefix) };
        let mut lister = self.operator.lister_options(&start, options).await?;
        let mut objects: Vec<ObjectMeta> = Vec::new();
        while let Some(entry) = lister.try_next().await? {
            let key = if self.is_verbatim { entry.path().to_owned() } else { path::key(entry.path()) };
            let about = entry.metadata();
            if about.is_dir() || !key.starts_with(prefix) || Some(key.as_str()) <= after {
                continue;
            }
            if objects.len() == limit {
                return Ok(Listed { next: objects.last().map(|last| last.name.clone()), objects, marks: Default::default() });
            }
            objects.push(ObjectMeta::plain(&key, about.content_length(), about.last_modified().map(seconds), about.etag()));
        }
        Ok(Listed { objects, next: None, marks: Default::default() })
    }
}

#[async_trait]
impl Service for Store {
    async fn with_keys(&self, credentials: &Credentials) -> Result<Arc<dyn Service>, String> {
        Store::connect(&self.url, credentials, self.http.clone())
    }

    async fn fetch(&self, target: Target<'_>, range: Option<Range<u64>>) -> Result<(Bytes, ObjectMeta), Failure> {
        let path = self.path(target)?;
        let read = self.operator.read_with(&path);
        let read = if let Some(range) = range { read.range(range) } else { read };
        let (head, data) = answer_of(target, read.into_future()).await?.into_parts();
        Ok((data, meta(target, &head.headers)))
    }

    async fn head(&self, target: Target<'_>) -> Result<ObjectMeta, Failure> {
        let answer = answer_of(target, self.operator.stat(&self.path(target)?)).await?;
        Ok(meta(target, answer.headers()))
    }

    async fn put(&self, target: Target<'_>, upload: Upload<'_>) -> Result<Tag, Failure> {
        // OpenDAL refuses a condition that the service does not advertise.
        let options = WriteOptions {
            if_not_exists: upload.condition == Condition::Absent,
            if_match: if let Condition::Same(tag) = upload.condition { Some(tag.0.clone()) } else { None },
            user_metadata: Some(upload.metadata(&SumNames::USUAL, TimeFormat::Seconds)),
            ..Default::default()
        };
        let path = self.path(target)?;
        let stored = outcome_of(target, self.operator.write_options(&path, upload.data.clone(), options)).await?;
        Ok(Tag(stored.etag().unwrap_or_default().to_owned()))
    }

    fn verbatim(&self) -> Option<Arc<dyn Service>> {
        Some(Arc::new(Store { is_verbatim: true, ..self.clone() }))
    }

    /// OpenDAL makes a multipart upload of it, and does not tell its id. So only this call can abort it.
    async fn put_streamed(
        &self,
        target: Target<'_>,
        size: u64,
        mut parts: Receiver<Bytes>,
        mtime: Option<farshore_types::Timestamp>,
    ) -> Result<(), Failure> {
        let user_metadata = TimeFormat::Seconds.entry(mtime).map(|entry| [entry].into());
        let options = WriteOptions { user_metadata, ..Default::default() };
        let mut writer = outcome_of(target, self.operator.writer_options(&self.path(target)?, options)).await?;
        let write = async {
            let mut written = 0;
            while written < size {
                let part = Transfer::current().hold(parts.recv()).await;
                let part = part.ok_or_else(|| Failure::Final(target.other("the upload was broken off")))?;
                written += part.len() as u64;
                outcome_of(target, writer.write(part)).await?;
            }
            outcome_of(target, writer.close()).await.map(drop)
        };
        let written = write.await;
        if written.is_err() {
            // The first failure is the one to report.
            let _ = outcome_of(target, writer.abort()).await;
        }
        written
    }

    async fn delete(&self, target: Target<'_>) -> Result<(), Failure> {
        outcome_of(target, self.operator.delete(&self.path(target)?)).await
    }

    async fn list(&self, target: Target<'_>, listing: Listing<'_>) -> Result<Listed, Failure> {
        outcome_of(target, self.page(&target.key(), listing.token.or(listing.after), listing.limit)).await
    }

    async fn retention(&self, target: Target<'_>) -> Result<Retention, Failure> {
        let answer = answer_of(target, self.operator.stat(&self.path(target)?)).await?;
        // Each service has its own name for this header, such as `x-oss-version-id`.
        let version = answer.headers().iter().find(|(name, _)| name.as_str().ends_with("-version-id"));
        let is_versioned = OldVersions::is_version(version.and_then(|(_, id)| id.to_str().ok()));
        Ok(if is_versioned { OldVersions::KeptUnlessRule } else { OldVersions::Dropped }.into())
    }

    /// OpenDAL has no request for such rules.
    async fn lifecycle_rules(&self, _: Target<'_>) -> Result<Option<Vec<LifecycleRule>>, Failure> {
        Ok(None)
    }
}

fn meta(target: Target<'_>, headers: &HeaderMap) -> ObjectMeta {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let size = header("content-range").map_or_else(|| header("content-length")?.parse().ok(), size_of_whole);
    let modified = header("last-modified").and_then(|text| Timestamp::parse_rfc2822(text).ok()).map(seconds);
    // Each service has its own prefix for metadata headers, such as `x-oss-meta-`.
    let stored = |name: &str| header(headers.keys().find(|key| key.as_str().ends_with(name))?.as_str());
    let plain = ObjectMeta::plain(target.object, size.unwrap_or(0), modified, header("etag"));
    SumNames::USUAL.read(plain, stored).with_mtime(stored(&format!("-meta-{MTIME}")))
}

fn seconds(time: Timestamp) -> i64 {
    time.into_inner().as_second()
}
