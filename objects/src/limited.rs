//! A bucket with at most so many requests a second, and so many at a time. Services bill requests, and refuse what is too much.
//!
//! One call counts as one request, also if it is retried or lists more than one page. Whoever waits here is told apart from one whose
//! bucket is silent, by [`Transfer::hold`].

use crate::{Bucket, BucketError, BucketUrl, LifecycleRule, ListPage, ObjectMeta, PutOutcome, Tag, Transfer};
use async_trait::async_trait;
use bytes::Bytes;
use governor::clock::Clock;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

/// The bucket with the limits of its URL, or the bucket itself if there are none.
pub fn limited(url: &BucketUrl, bucket: Arc<dyn Bucket>) -> Arc<dyn Bucket> {
    let options = url.options();
    if options.requests.is_none() && options.in_flight.is_none() {
        return bucket;
    }
    Arc::new(Limited::new(bucket, options.requests, options.in_flight))
}

#[derive(Debug)]
struct Limited {
    bucket: Arc<dyn Bucket>,
    /// The lock serves the callers in turn.
    rate: Option<Mutex<DefaultDirectRateLimiter>>,
    in_flight: Option<Semaphore>,
}

impl Limited {
    fn new(bucket: Arc<dyn Bucket>, requests: Option<NonZeroU32>, in_flight: Option<NonZeroU32>) -> Limited {
        // Timers are coarse, so those of a tenth of a second may leave at once.
        let burst = |requests: NonZeroU32| NonZeroU32::new(requests.get() / 10).unwrap_or(NonZeroU32::MIN);
        let quota = |requests| Quota::per_second(requests).allow_burst(burst(requests));
        let rate = requests.map(|requests| Mutex::new(RateLimiter::direct(quota(requests))));
        Limited { bucket, rate, in_flight: in_flight.map(|most| Semaphore::new(most.get() as usize)) }
    }

    /// Waits until one more request may be sent. It is under way until the permit is dropped.
    async fn turn(&self) -> Option<SemaphorePermit<'_>> {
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
        let _turn = self.turn().await;
        self.bucket.get(name).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        let _turn = self.turn().await;
        self.bucket.get_range(name, range).await
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        let _turn = self.turn().await;
        self.bucket.head(name).await
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        let _turn = self.turn().await;
        self.bucket.put_new(name, data, crc32c).await
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        let _turn = self.turn().await;
        self.bucket.put_replace(name, data).await
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        let _turn = self.turn().await;
        self.bucket.put_if_same(name, data, was).await
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        let _turn = self.turn().await;
        self.bucket.delete(name).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        let _turn = self.turn().await;
        self.bucket.list(prefix, after, limit).await
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        let _turn = self.turn().await;
        self.bucket.lifecycle_rules().await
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
        let bucket = Limited::new(with(""), None, NonZeroU32::new(2));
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
}
