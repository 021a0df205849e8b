//! Limits a bucket's request rate and concurrency, because services bill requests and throttle excess ones.
//!
//! One call counts as one request, also if it is retried or lists more than one page. [`Transfer::hold`] keeps a wait for this
//! limit from counting as the bucket's silence.
//!
//! All handles of a process that name the same bucket and the same limits share them. So a read may wait behind a slow copy.

use crate::{Bucket, BucketError, BucketUrl, LifecycleRule, ListPage, ObjectMeta, PutOutcome, Retention, Tag, Transfer};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_types::Locked;
use governor::clock::Clock;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

/// The limiters that handles of this process use, each with its bucket and its limits in words.
static LIMITERS: std::sync::Mutex<Vec<(String, Weak<Limiter>)>> = std::sync::Mutex::new(Vec::new());

/// The bucket with the limits of its URL, or the bucket itself if there are none.
pub fn limited(url: &BucketUrl, bucket: Arc<dyn Bucket>) -> Arc<dyn Bucket> {
    let options = url.options();
    if options.requests.is_none() && options.in_flight.is_none() {
        return bucket;
    }
    Arc::new(Limited { bucket, limiter: Limiter::shared(url) })
}

#[derive(Debug)]
struct Limited {
    bucket: Arc<dyn Bucket>,
    limiter: Arc<Limiter>,
}

#[derive(Debug)]
pub(crate) struct Limiter {
    /// The lock serves the callers in turn.
    rate: Option<Mutex<DefaultDirectRateLimiter>>,
    in_flight: Option<Semaphore>,
}

impl Limiter {
    fn shared(url: &BucketUrl) -> Arc<Limiter> {
        let (requests, in_flight) = (url.options().requests, url.options().in_flight);
        // A directory has no other name than its URL.
        let name = if url.bucket().is_empty() { url.to_string() } else { url.bucket().to_owned() };
        let key = format!("{:?}", (url.scheme().name, url.endpoint(), url.namespace(), name, requests, in_flight));
        let mut limiters = LIMITERS.locked();
        limiters.retain(|(_, limiter)| limiter.strong_count() > 0);
        if let Some(limiter) = limiters.iter().find(|(known, _)| *known == key).and_then(|(_, limiter)| limiter.upgrade()) {
            return limiter;
        }
        let limiter = Arc::new(Limiter::new(requests, in_flight));
        limiters.push((key, Arc::downgrade(&limiter)));
        limiter
    }

    fn new(requests: Option<NonZeroU32>, in_flight: Option<NonZeroU32>) -> Limiter {
        // Timers are coarse, so allow a burst of a tenth of a second's requests.
        let burst = |requests: NonZeroU32| NonZeroU32::new(requests.get() / 10).unwrap_or(NonZeroU32::MIN);
        let quota = |requests| Quota::per_second(requests).allow_burst(burst(requests));
        let rate = requests.map(|requests| Mutex::new(RateLimiter::direct(quota(requests))));
        Limiter { rate, in_flight: in_flight.map(|most| Semaphore::new(most.get() as usize)) }
    }

    /// Waits until one more request may be sent. The request counts as in flight until the permit is dropped.
    pub(crate) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        Transfer::current().hold(self.wait()).await
    }

    async fn wait(&self) -> Option<SemaphorePermit<'_>> {
        let permit = match &self.in_flight {
            Some(slots) => Some(slots.acquire().await.expect("nobody closes it")),
            None => None,
        };
        if let Some(rate) = &self.rate {
            let rate = rate.lock().await;
            while let Err(early) = rate.check() {
                tokio::time::sleep(early.wait_time_from(rate.clock().now())).await;
            }
        }
        permit
    }
}

#[async_trait]
impl Bucket for Limited {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.get(name).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.get_range(name, range).await
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.head(name).await
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.put_new(name, data, crc32c).await
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.put_replace(name, data).await
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.put_if_same(name, data, was).await
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.delete(name).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.list(prefix, after, limit).await
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.lifecycle_rules().await
    }

    async fn retention(&self, name: &str) -> Result<Retention, BucketError> {
        let _turn = self.limiter.turn().await;
        self.bucket.retention(name).await
    }

    #[cfg(feature = "s3")]
    fn plain(self: Arc<Self>) -> Option<crate::PlainBucket> {
        let mut plain = self.bucket.clone().plain()?;
        plain.limiter = Some(self.limiter.clone());
        Some(plain)
    }

    async fn prepare_read(&self, name: &str) {
        self.bucket.prepare_read(name).await;
    }

    fn url(&self) -> &str {
        self.bucket.url()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryBucket;
    use std::time::Duration;
    use tokio::time::timeout;

    fn with(options: &str) -> Arc<dyn Bucket> {
        let url = BucketUrl::parse(&format!("s3+http://h/data{options}")).unwrap();
        limited(&url, Arc::new(MemoryBucket::new("m")))
    }

    #[tokio::test]
    async fn law_27_only_so_many_requests_are_under_way() {
        let bucket = Limiter::new(None, NonZeroU32::new(2));
        let (first, _second) = (bucket.turn().await, bucket.turn().await);
        let transfer = Transfer::new(None);
        let mut third = Box::pin(transfer.run(bucket.turn()));
        assert!(timeout(Duration::ZERO, &mut third).await.is_err());
        assert!(transfer.is_held(), "it is no silence of the bucket");
        drop(first);
        assert!(third.await.is_some());
    }

    #[tokio::test]
    async fn law_27_requests_of_several_seconds_do_not_leave_at_once() {
        let bucket = with("?requests=1");
        let mut sent = 0;
        for _ in 0..5 {
            sent += u32::from(timeout(Duration::ZERO, bucket.head("x")).await.is_ok());
        }
        assert!((1..5).contains(&sent), "{sent}");
        assert!(format!("{:?}", with("")).starts_with("MemoryBucket"), "without limits nothing lies between");
    }

    #[tokio::test]
    async fn law_27_the_handles_of_a_bucket_share_its_limits() {
        let limiter = Limiter::shared(&BucketUrl::parse("s3+http://h/data?in_flight=1").unwrap());
        let turn = limiter.turn().await;
        let (same, other) = (with("/below?in_flight=1"), with("-other?in_flight=1"));
        assert!(timeout(Duration::ZERO, same.delete("x")).await.is_err());
        assert!(timeout(Duration::ZERO, other.delete("x")).await.is_ok());
        drop(turn);
        same.delete("x").await.unwrap();
    }
}
