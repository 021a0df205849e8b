//! Makes the operations of a [`Bucket`] from single attempts at a [`Service`].

use super::access::{Access, ClockRetry};
use super::watch::Watch;
use super::{Condition, Failure, Listing, PlainBucket, Service, Target, Upload, attempt};
use crate::bucket::{check_data, compare_existing, part_sums, resolve_version_mismatch};
use crate::parts::PartSums;
use crate::{
    Bucket, BucketError, BucketUrl, Connections, Credentials, LifecycleRule, ListPage, ObjectMeta, PutOutcome, Retention, Tag,
};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Most keys that are asked for at once. S3 lists no more in one answer.
const LIST_KEYS_MAX: usize = 1000;
/// Most attempts of a conditional write. It starts over if the existing object is deleted before its checksum is read.
const PUT_TRIES_MAX: u32 = 3;

/// Makes the bucket at `url` from a client that has `credentials`, or from the reason why there is no such client.
pub fn bucket(
    url: &BucketUrl,
    credentials: Credentials,
    connections: Connections,
    service: Result<Arc<dyn Service>, String>,
) -> Result<Arc<dyn Bucket>, BucketError> {
    let (address, url, prefix) = (url.clone(), url.to_string(), url.prefix().to_owned());
    let service = service.map_err(|why| Target { bucket: &url, prefix: "", object: "" }.other(why))?;
    let (access, silence) = (Access::new(service, credentials), connections.silence);
    Ok(Arc::new(RemoteBucket { access, address, prefix, url, silence, wants_bare_tags: AtomicBool::new(false) }))
}

pub(super) struct RemoteBucket {
    pub access: Access,
    pub address: BucketUrl,
    prefix: String,
    url: String,
    pub silence: Duration,
    /// Whether the last conditional replacement that succeeded had its tag without quotes.
    wants_bare_tags: AtomicBool,
}

impl std::fmt::Debug for RemoteBucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RemoteBucket({})", self.url)
    }
}

impl RemoteBucket {
    pub fn target<'a>(&'a self, name: &'a str) -> Target<'a> {
        Target { bucket: &self.url, prefix: &self.prefix, object: name }
    }

    /// Sends a request, again if that may help. `request` gets a client with the bucket's keys.
    async fn send<T, F>(&self, target: Target<'_>, request: impl Fn(Arc<dyn Service>) -> F) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        self.send_within(self.silence, target, request).await
    }

    /// As [`RemoteBucket::send`], for a request whose connection may be silent for this long.
    pub async fn send_within<T, F>(
        &self,
        silence: Duration,
        target: Target<'_>,
        request: impl Fn(Arc<dyn Service>) -> F,
    ) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (clock_retry, request) = (ClockRetry::default(), &request);
        let watched = |service: Arc<dyn Service>| async move {
            Watch::new(silence).during(request(service.clone())).await.unwrap_or_else(|| {
                service.fell_silent();
                Err(target.silent(silence))
            })
        };
        attempt::retried(|| self.access.attempt(&clock_retry, watched)).await
    }

    async fn fetch(&self, name: &str, range: Option<Range<u64>>) -> Result<(Bytes, ObjectMeta), BucketError> {
        let (target, range) = (self.target(name), &range);
        self.send(target, |service| async move { service.fetch(target, range.clone()).await }).await
    }

    /// Writes the object, and returns its tag. `None` if the condition does not hold.
    async fn put(&self, name: &str, data: Bytes, parts: &PartSums, condition: Condition<'_>) -> Result<Option<Tag>, BucketError> {
        let (target, upload) = (self.target(name), Upload { data: &data, parts, condition, mtime: None });
        let put = self.send(target, |service| async move {
            match service.put(target, upload).await {
                Err(Failure::Unmet(_)) if condition != Condition::Any => Ok(None),
                // Another attempt would send the whole body again at once. The caller backs off and lowers its concurrency instead.
                Err(Failure::Busy(error)) => Err(Failure::Final(error)),
                other => other.map(Some),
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
}

#[async_trait]
impl Bucket for RemoteBucket {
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
        let (data, meta) = self.fetch(name, Some(range.clone())).await?;
        if data.len() as u64 > range.end - range.start {
            return Err(self.target(name).other("the service answered more than the range asked for"));
        }
        Ok((data, meta))
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        let target = self.target(name);
        let head = self.send(target, |service| async move {
            match service.head(target).await {
                // An answer to HEAD has no body that could say more.
                Err(Failure::Bare404(_)) => Err(target.no_object()),
                other => other,
            }
        });
        head.await
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        let parts = part_sums(&self.url, name, &data, crc32c)?;
        for _ in 0..PUT_TRIES_MAX {
            if self.put(name, data.clone(), &parts, Condition::Absent).await?.is_some() {
                return Ok(PutOutcome::Created);
            }
            match self.existing(name).await {
                Ok((found, existing_crc32c)) => {
                    return compare_existing(&self.url, &found, existing_crc32c, &data, crc32c);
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

    /// Some services compare `If-Match` with a tag that lacks its quotes, and so refuse the very tag that they have issued. If the version
    /// is unchanged after a refusal, the other spelling is tried. Each attempt is conditional.
    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        let (parts, size) = (PartSums::of(&data), data.len() as u64);
        let mut spellings = vec![was.clone(), Tag(was.0.trim_matches('"').to_owned())];
        spellings.dedup();
        if self.wants_bare_tags.load(Ordering::Relaxed) {
            spellings.reverse();
        }
        for tag in &spellings {
            match self.put(name, data.clone(), &parts, Condition::Same(tag)).await {
                Ok(None) => {}
                Err(BucketError::NotFound { .. }) => break,
                Err(error) => return Err(error),
                stored => {
                    self.wants_bare_tags.store(tag != was, Ordering::Relaxed);
                    return stored;
                }
            }
            let found = self.head(name).await;
            let is_unchanged = found.as_ref().is_ok_and(|found| found.tag.as_ref() == Some(was));
            match resolve_version_mismatch(found, size, parts.crc32c()) {
                Ok(None) if is_unchanged => {}
                resolved => return resolved,
            }
        }
        Ok(None)
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        let target = self.target(name);
        match self.send(target, |service| async move { service.delete(target).await }).await {
            Ok(_) | Err(BucketError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        let (target, after) = (self.target(prefix), after.map(|after| self.target(after).key()));
        let mut page = ListPage { objects: Vec::new(), more: limit > 0 };
        let mut token: Option<String> = None;
        while page.more && page.objects.len() < limit {
            // A service that cannot begin at a key is passed through in large pages.
            let wanted = if token.is_some() && page.objects.is_empty() { LIST_KEYS_MAX } else { limit - page.objects.len() };
            let listing = Listing { after: after.as_deref(), token: token.as_deref(), limit: wanted.min(LIST_KEYS_MAX) };
            let listed = self.send(target, |service| async move { service.list(target, listing).await }).await?;
            if listed.next.is_some() && listed.next == token {
                return Err(target.other("the service lists the same page again and again"));
            }
            for object in listed.objects.into_iter().filter(|object| Some(&object.name) > after.as_ref()) {
                let name = object.name.strip_prefix(&self.prefix);
                let name = name.ok_or_else(|| target.other("the service lists a key that was not asked for"))?.to_owned();
                page.objects.push(ObjectMeta { name, tag: None, ..object });
            }
            token = listed.next;
            page.more = token.is_some() || page.objects.len() > limit;
        }
        page.objects.truncate(limit);
        Ok(page)
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        let target = self.target(LifecycleRule::SUBJECT);
        self.send(target, |service| async move { service.lifecycle_rules(target).await }).await
    }

    async fn retention(&self, name: &str) -> Result<Retention, BucketError> {
        let target = self.target(name);
        self.send(target, |service| async move { service.retention(target).await }).await
    }

    fn plain(self: Arc<Self>) -> Option<PlainBucket> {
        Some(PlainBucket {
            remote: self,
            limiter: None,
            late_retries: super::plain::LATE_RETRIES,
            etags_mislead: Arc::default(),
            mtime: None,
        })
    }

    fn url(&self) -> &str {
        &self.url
    }
}
