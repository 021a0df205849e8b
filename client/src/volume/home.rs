//! Keeps the first bucket of a client that writes the one that the volume's record names for it: after the bucket of its region was replaced,
//! or an operator has sent the region's clients to another one.
//!
//! Programs go on writing meanwhile. Blocks on their way to the bucket of before are uploaded again, under ids that belong to the new one
//! (law 12).

use crate::error::ConnectError;
use crate::site::check_identity;
use crate::stores::Stores;
use crate::write::SliceIds;
use farshore_types::BucketIdentity;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between attempts while the new bucket cannot be used.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Runs until `stop` is true.
pub(super) async fn run(stores: Arc<Stores>, ids: Arc<SliceIds>, mut stop: watch::Receiver<bool>) {
    let mut is_told = false;
    loop {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            () = stores.changed.notified() => {}
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
        let gone = tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            gone = go_home(&stores, &ids) => gone,
        };
        if let Err(why) = &gone
            && !is_told
        {
            tracing::warn!("new blocks cannot go to the bucket that they should go to first: {why}");
        }
        is_told = gone.is_err();
    }
}

async fn go_home(stores: &Stores, ids: &SliceIds) -> Result<(), Arc<ConnectError>> {
    if let Some((site, bucket)) = stores.next_first()
        && let Some(record) = stores.record()
    {
        let checked = |identity: &BucketIdentity| check_identity(site.bucket.url(), identity, &record);
        let identity = site.identity(|identity| checked(identity).is_ok()).await?;
        checked(&identity)?;
        ids.use_bucket(bucket, |turn| stores.put_first(&site, turn)).await;
        tracing::info!(region = site.region, "new blocks go to the bucket of another region or incarnation first");
    }
    // Also a client that writes nothing now lets go of the bucket of before.
    if let Err(error) = ids.register().await {
        tracing::debug!("the session has not registered its first bucket yet: {error}");
    }
    Ok(())
}
