//! The user's limits on one client's traffic with all buckets together. They lie above the adaptive limits of [`super::concurrency`].

use farshore_objects::{Bandwidth, Transfer};
use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Limits on a client's traffic with the buckets, for [`Volume::connect_with`](crate::Volume::connect_with). The default limits nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransferLimits {
    /// Most blocks of written and of merged data that are uploaded at once. The copies of the client's worker do not count.
    pub uploads: Option<NonZeroU32>,
    /// Bytes a second to all buckets together, including the copies of the client's worker.
    pub upload_rate: Option<NonZeroU64>,
    /// Bytes a second from all buckets together, including the copies of the client's worker.
    pub download_rate: Option<NonZeroU64>,
}

/// Enforces [`TransferLimits`]. Clones share the limits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Limiter {
    uploads: Option<Arc<Semaphore>>,
    pub bandwidth: Option<Arc<Bandwidth>>,
}

impl Limiter {
    pub fn new(limits: TransferLimits) -> Limiter {
        let (down, up) = (limits.download_rate.map(NonZeroU64::get), limits.upload_rate.map(NonZeroU64::get));
        Limiter {
            uploads: limits.uploads.map(|most| Arc::new(Semaphore::new(most.get() as usize))),
            bandwidth: down.or(up).map(|_| Arc::new(Bandwidth::by_direction(down, up))),
        }
    }

    /// Waits until one more upload may run. It counts until the permit is dropped. Waiters are served in arrival order.
    pub async fn upload_turn(&self) -> Option<SemaphorePermit<'_>> {
        Some(self.uploads.as_ref()?.acquire().await.expect("the semaphore is never closed"))
    }

    /// Makes a transfer keep to the rates.
    pub fn pace(&self, transfer: &Transfer) {
        if let Some(bandwidth) = &self.bandwidth {
            transfer.limit(bandwidth);
        }
    }
}
