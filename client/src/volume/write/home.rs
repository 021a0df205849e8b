//! Switches a writer's first bucket to the one that the volume's record assigns. The assignment changes when the region's bucket
//! is replaced, or an operator sends the region's clients to another bucket. Another bucket also stands in for one that is unreachable.
//!
//! Programs go on writing meanwhile. Blocks in flight to the old bucket are uploaded again, under ids that belong to the new bucket
//! (law 12).

use super::buffer::SliceIds;
use crate::buckets::site::check_identity;
use crate::buckets::stores::Stores;
use crate::error::ConnectError;
use farshore_types::BucketIdentity;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between attempts while the new bucket cannot be used.
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// Runs until `stop` is true.
pub(in crate::volume) async fn run(stores: Arc<Stores>, ids: Arc<SliceIds>, mut stop: watch::Receiver<bool>) {
    let mut has_warned = false;
    loop {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            () = stores.changed.notified() => {}
            () = tokio::time::sleep(RETRY_EVERY) => {}
        }
        let switched = tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            switched = switch_first_bucket(&stores, &ids) => switched,
        };
        if let Err(why) = &switched
            && !has_warned
        {
            tracing::warn!("new blocks cannot go to their preferred bucket: {why}");
        }
        has_warned = switched.is_err();
    }
}

async fn switch_first_bucket(stores: &Stores, ids: &SliceIds) -> Result<(), Arc<ConnectError>> {
    if let Some((site, bucket)) = stores.next_first()
        && let Some(record) = stores.record()
    {
        let checked = |identity: &BucketIdentity| check_identity(site.bucket.url(), identity, &record);
        let identity = site.identity(|identity| checked(identity).is_ok()).await?;
        checked(&identity)?;
        ids.use_bucket(bucket, |bucket_serial| stores.put_first(&site, bucket_serial)).await;
        tracing::info!(region = site.region, "new blocks go to the bucket of another region or incarnation first");
    }
    // Registers the new bucket now, so that an idle client also releases the old one.
    if let Err(error) = ids.register().await {
        tracing::debug!("the session has not registered its first bucket yet: {error}");
    }
    Ok(())
}
