//! Bounds the memory for blocks that are being fetched for readers, or wait to be copied to them.
//!
//! A fetch takes a permit for its whole block, first come first served. The permit is released when the last reader has dropped the block.
//! A reader copies what it needs of each block and drops the block before it waits for the next one, so readers cannot deadlock. Blocks in
//! the memory cache have a separate limit.

use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Limit of the blocks in flight from buckets, in bytes. At a latency of 250 ms it fills a link of 500 MiB/s.
const BUCKET_BYTES: u32 = 256 << 20;

#[derive(Debug)]
pub(super) struct MemoryBudget {
    free: Arc<Semaphore>,
    bytes: u32,
}

/// One block's share of the budget.
#[derive(Debug)]
pub(super) struct BlockPermit {
    _permit: OwnedSemaphorePermit,
}

impl Default for MemoryBudget {
    fn default() -> MemoryBudget {
        MemoryBudget::new(BUCKET_BYTES)
    }
}

impl MemoryBudget {
    pub fn new(bytes: u32) -> MemoryBudget {
        MemoryBudget { free: Arc::new(Semaphore::new(bytes as usize)), bytes }
    }

    /// Waits until the budget has `bytes` free. A block that is larger than the budget takes all of it.
    pub async fn take(&self, bytes: u32) -> BlockPermit {
        let permit = self.free.clone().acquire_many_owned(bytes.min(self.bytes)).await;
        BlockPermit { _permit: permit.expect("the semaphore is never closed") }
    }
}

impl BlockPermit {
    /// Ties the permit to `data`, so that dropping the last clone releases the permit.
    pub fn hold(self, data: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { data, _permit: self })
    }
}

struct ReservedBytes {
    data: Bytes,
    _permit: BlockPermit,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn law_27_room_is_taken_until_the_last_reader_is_done_and_given_in_turn() {
        let budget = MemoryBudget::new(10);
        let first = budget.take(6).await.hold(Bytes::from_static(b"sixsix"));
        let second_reader = first.clone();
        let mut large = Box::pin(budget.take(1000));
        assert!((&mut large).now_or_never().is_none());
        let mut small = Box::pin(budget.take(1));
        assert!((&mut small).now_or_never().is_none(), "it does not overtake the large one");
        drop(first);
        assert!((&mut large).now_or_never().is_none(), "somebody still reads");
        assert_eq!(second_reader, "sixsix");
        drop(second_reader);
        drop(large.await);
        small.await;
    }
}
