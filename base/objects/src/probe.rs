//! Finds out whether a service enforces conditional writes. A block that two clients write under one name is safe only if it does
//! (law 16).

use crate::{Bucket, BucketError, PutOutcome};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Concurrent writers. Some services check the condition before the content has arrived, and let several of them pass. More
/// writers would wait too long at SeaweedFS, where each that finds the name locked sleeps for 2 s and longer, and only one gets the lock each time.
const WRITERS: u8 = 4;
/// Google takes about one change of a name in a second, and throttles the others.
const THROTTLED_WAIT: Duration = Duration::from_secs(1);
/// Most retries of a throttled request. They suffice even if only one writer gets an answer each time.
const RETRIES_MAX: u8 = 2 * WRITERS;

/// Runs a request on a recently changed object, and retries while the service throttles it.
pub async fn patiently<T, F>(request: impl Fn() -> F) -> Result<T, BucketError>
where
    F: Future<Output = Result<T, BucketError>>,
{
    for _ in 0..RETRIES_MAX {
        match request().await {
            Err(BucketError::Throttled { .. }) => {}
            ended => return ended,
        }
        tokio::time::sleep(THROTTLED_WAIT).await;
    }
    request().await
}

/// Lets several writers create one object at the same time, and fails with the reason unless exactly one of them does. `name` must be one
/// that was never used; the object is removed afterwards.
///
/// A writer that is throttled has neither won nor lost, and tries again. So does one that got no answer while another did, because a busy
/// service may keep it waiting for a lock. It tries alone, and finds its own content if it had won. If writers are left without an
/// answer although the removal gets one, the service has only stalled, and the race is repeated once under another name.
pub async fn check_conditions(bucket: &Arc<dyn Bucket>, name: &str) -> Result<(), BucketError> {
    let (raced, removed) = (race(bucket, name).await, remove(&**bucket, name).await);
    if removed.is_err() || !matches!(raced, Err(BucketError::Unreachable { .. })) {
        return raced.and(removed);
    }
    let again = format!("{name}_again");
    let raced = race(bucket, &again).await;
    // The service may have stored an abandoned write since the first removal.
    raced.and(remove(&**bucket, &again).await).and(remove(&**bucket, name).await)
}

async fn race(bucket: &Arc<dyn Bucket>, name: &str) -> Result<(), BucketError> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let (bucket, name) = (bucket.clone(), name.to_owned());
        writers.spawn(async move { (writer, create(&*bucket, &name, writer).await) });
    }
    let is_unanswered = |end: &Result<_, _>| matches!(end, Err(BucketError::Unreachable { .. }));
    let mut ends = writers.join_all().await;
    if !ends.iter().all(|(_, end)| is_unanswered(end)) {
        for (writer, end) in ends.iter_mut().filter(|(_, end)| is_unanswered(end)) {
            *end = create(&**bucket, name, *writer).await;
            if is_unanswered(end) {
                break;
            }
        }
    }
    let mut created = 0;
    for (_, end) in ends {
        match end {
            Ok(_) => created += 1,
            Err(BucketError::Conflict { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    if created == 1 { Ok(()) } else { Err(BucketError::Unconditional { bucket: bucket.url().to_owned() }) }
}

async fn create(bucket: &dyn Bucket, name: &str, writer: u8) -> Result<PutOutcome, BucketError> {
    let data = Bytes::from(vec![writer; 1000]);
    let crc32c = crc32c::crc32c(&data);
    patiently(|| bucket.put_new(name, data.clone(), crc32c)).await
}

async fn remove(bucket: &dyn Bucket, name: &str) -> Result<(), BucketError> {
    patiently(|| bucket.delete(name)).await
}
