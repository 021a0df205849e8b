//! Identifies the bucket with which a client starts (law 12).

use super::{Home, STAND_IN_AFTER, Stores};
use crate::backoff;
use crate::buckets::site::{check_identity, read_identity};
use crate::error::ConnectError;
use farshore_types::{BucketId, VolumeRecord};
use std::pin::pin;
use std::time::{Duration, Instant};

/// First and longest delay before the first bucket is asked for its identity again.
const IDENTITY_FIRST: Duration = Duration::from_millis(50);
const IDENTITY_MAX: Duration = Duration::from_secs(1);

impl Stores {
    /// As [`Stores::first_identity`], for a writer. If its bucket does not answer soon, it begins with the one that stands in.
    pub async fn writable_identity(&self, record: &VolumeRecord, wait: Duration) -> Result<BucketId, ConnectError> {
        let stand_in = self.known().stand_in().map(|(_, site)| site.clone());
        let Some(other) = stand_in.filter(|site| matches!(self.home, Home::Of(_)) && site.region != self.first().region) else {
            return self.first_identity(record, wait).await;
        };
        let standing_in = async {
            tokio::time::sleep(STAND_IN_AFTER).await;
            other.identity(|_| true).await.ok()
        };
        let (mut own, mut standing_in) = (pin!(self.first_identity(record, wait)), pin!(standing_in));
        let identity = tokio::select! {
            own = &mut own => match own {
                Err(ConnectError::Bucket { ref source, .. }) if source.is_transient() => match other.identity(|_| true).await {
                    Ok(identity) => identity,
                    Err(_) => return own,
                },
                own => return own,
            },
            Some(identity) = &mut standing_in => identity,
        };
        let bucket = check_identity(other.bucket.url(), &identity, record)?;
        tracing::warn!(
            "the bucket of {} does not answer, so new blocks go to that of {} meanwhile",
            self.first().region,
            other.region
        );
        self.keep_first();
        self.put_first(&other, self.first_with_serial().1 + 1);
        Ok(bucket)
    }

    /// Reads the identity object of the first bucket, and checks it (law 12). If the bucket does not answer, asks it again for as
    /// long as `wait`: it may start at the same time as this machine.
    pub async fn first_identity(&self, record: &VolumeRecord, wait: Duration) -> Result<BucketId, ConnectError> {
        let (site, began, mut failures) = (self.first(), Instant::now(), 0);
        loop {
            match read_identity(site.bucket.as_ref(), &record.name).await {
                Err(ConnectError::Bucket { source, .. }) if source.is_transient() && began.elapsed() < wait => {
                    if failures == 0 {
                        tracing::warn!("waiting for the first bucket, at most {} s: {source}", wait.as_secs());
                    }
                    tokio::time::sleep(backoff::delay(IDENTITY_FIRST, IDENTITY_MAX, failures)).await;
                    failures += 1;
                }
                identity => return check_identity(site.bucket.url(), &identity?, record),
            }
        }
    }
}
