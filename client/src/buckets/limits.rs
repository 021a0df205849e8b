//! The user's limits on one client's traffic with all buckets together. They lie above the adaptive limits of [`super::concurrency`].

use crate::config::TransferLimits;
use farshore_objects::{Bandwidth, Transfer};
use std::num::NonZeroU64;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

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
