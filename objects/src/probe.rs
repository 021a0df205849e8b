//! Finds out whether a service enforces conditional writes. A block that two clients write under one name is safe only if it does
//! (law 16).

use crate::{Bucket, BucketError};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Concurrent writers. Some services check the condition before the content has arrived, and let several of them pass.
const WRITERS: u8 = 8;
/// Google takes about one change of a name in a second, and throttles the others.
const THROTTLED_WAIT: Duration = Duration::from_secs(1);
/// Most retries of a throttled request. They suffice even if only one writer gets an answer each time.
const RETRIES_MAX: u8 = WRITERS;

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
/// that was never used; the object is removed afterwards. A writer that is throttled has neither won nor lost, and tries again.
pub async fn check_conditions(bucket: &Arc<dyn Bucket>, name: &str) -> Result<(), BucketError> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let (bucket, name, data) = (bucket.clone(), name.to_owned(), Bytes::from(vec![writer; 1000]));
        writers.spawn(async move {
            let crc32c = crc32c::crc32c(&data);
            patiently(|| bucket.put_new(&name, data.clone(), crc32c)).await
        });
    }
    let ends = writers.join_all().await;
    let removed = patiently(|| bucket.delete(name)).await;
    let mut created = 0;
    for end in ends {
        match end {
            Ok(_) => created += 1,
            Err(BucketError::Conflict { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    removed?;
    if created == 1 { Ok(()) } else { Err(BucketError::Unconditional { bucket: bucket.url().to_owned() }) }
}
