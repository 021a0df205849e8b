//! Bounds the memory for blocks that are being fetched for readers, or wait to be copied to them.
//!
//! A fetch takes room for its whole block, in the order in which fetches ask. The room is free again when the last reader has
//! dropped the block. A reader copies what it needs of each block and drops it before it waits for the next one, so every reader
//! gets its blocks in the end. Blocks in the memory cache have a bound of their own.

use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Blocks that come from buckets at a time, in bytes. At a delay of 250 ms it fills a line of 500 MiB/s.
const BUCKET_BYTES: u32 = 256 << 20;

#[derive(Debug)]
pub(super) struct MemoryBudget {
    free: Arc<Semaphore>,
    bytes: u32,
}

/// Room for one block.
#[derive(Debug)]
pub(super) struct Taken {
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

    /// Waits for room. A block that is larger than all of it gets through alone.
    pub async fn take(&self, bytes: u32) -> Taken {
        let permit = self.free.clone().acquire_many_owned(bytes.min(self.bytes)).await;
        Taken { _permit: permit.expect("the semaphore is never closed") }
    }
}

impl Taken {
    /// The same bytes, which keep their room until the last clone is dropped.
    pub fn hold(self, data: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { data, _room: self })
    }
}

struct ReservedBytes {
    data: Bytes,
    _room: Taken,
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
        let room = MemoryBudget::new(10);
        let first = room.take(6).await.hold(Bytes::from_static(b"sixsix"));
        let second_reader = first.clone();
        let mut large = Box::pin(room.take(1000));
        assert!((&mut large).now_or_never().is_none());
        let mut small = Box::pin(room.take(1));
        assert!((&mut small).now_or_never().is_none(), "it does not overtake the large one");
        drop(first);
        assert!((&mut large).now_or_never().is_none(), "somebody still reads");
        assert_eq!(second_reader, "sixsix");
        drop(second_reader);
        drop(large.await);
        small.await;
    }
}
