//! Slice ids, taken from the cluster in ranges. An id belongs to the session that it was issued to (law 17), so a new
//! session begins with a new range.
//!
//! An id also belongs to the current first bucket, since the session registers where its blocks are (law 12). Before the first id
//! for another bucket is issued, the session registers that bucket, and all earlier ids become void.
//!
//! Some ids are never committed, for example when a file is removed before its data is. The cluster keeps them in ranges of the
//! session, whose number is limited. So whenever this client takes a new range, it closes all ids below those that are in use.

use crate::session::{OpError, Session};
use farshore_types::{BucketId, ErrorKind, Op, Reply, SliceId};
use futures::future::{OptionFuture, join};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::Mutex;

/// Ids in one range.
const RANGE: u32 = 256;
/// The same for a client with write-back. All uploads pause for a round trip between two ranges, and a journal has many small files.
const LONG_RANGE: u32 = 2048;
/// Attempts to get an id while sessions end, before the caller gets an error.
const ATTEMPTS_MAX: u32 = 4;

/// An id, and the generation of the only session that may use it. The id stays open as long as this value exists.
#[derive(Clone, Debug)]
pub(crate) struct Issued {
    pub id: SliceId,
    pub generation: u64,
    /// How often the first bucket had changed when the id was issued.
    pub bucket_serial: u64,
    pub(super) _in_use: Arc<()>,
}

#[derive(Debug, Default)]
struct Range {
    next: u64,
    /// Exclusive.
    end: u64,
    generation: u64,
    /// Whether the session has registered the current first bucket.
    is_registered: bool,
    /// Ids that may still be committed, in order, and some that are not in use any more.
    issued: Vec<(u64, Weak<()>)>,
}

impl Range {
    /// The lowest id that may still be committed. Forgets the others.
    fn lowest_in_use(&mut self) -> u64 {
        self.issued.retain(|(_, in_use)| in_use.strong_count() > 0);
        self.issued.first().map_or(self.end, |(id, _)| *id)
    }
}

/// The ids of one session. A session must have only one `SliceIds`, because a new range closes the ids below those that are in use here.
#[derive(Debug)]
pub(crate) struct SliceIds {
    session: Arc<Session>,
    range: Mutex<Range>,
    range_length: AtomicU32,
    bucket_serial: AtomicU64,
}

impl SliceIds {
    /// `bucket_serial`: how often the first bucket has changed before.
    pub fn new(session: Arc<Session>, bucket_serial: u64) -> SliceIds {
        // The first session has registered its bucket when it opened.
        let range = Range { generation: session.generation(), is_registered: true, ..Range::default() };
        SliceIds {
            session,
            range: range.into(),
            range_length: AtomicU32::new(RANGE),
            bucket_serial: AtomicU64::new(bucket_serial),
        }
    }

    pub fn use_long_ranges(&self) {
        self.range_length.store(LONG_RANGE, Ordering::Release);
    }

    pub fn session(&self) -> &Arc<Session> {
        &self.session
    }

    /// Whether the present session may still commit the id.
    pub fn is_current(&self, issued: &Issued) -> bool {
        (issued.generation, issued.bucket_serial) == (self.session.generation(), self.bucket_serial.load(Ordering::Acquire))
    }

    /// Begins to issue ids for another bucket. `switch` gets the number of this change, and makes the bucket the first one.
    pub async fn use_bucket(&self, bucket: BucketId, switch: impl FnOnce(u64)) {
        let mut range = self.range.lock().await;
        let bucket_serial = self.bucket_serial.load(Ordering::Acquire) + 1;
        switch(bucket_serial);
        self.session.set_bucket(bucket);
        self.bucket_serial.store(bucket_serial, Ordering::Release);
        *range = Range::default();
    }

    /// Registers the current first bucket with the session, even if no id is needed.
    pub async fn register(&self) -> Result<(), OpError> {
        self.registered(&mut *self.range.lock().await).await.map(drop)
    }

    /// Registers the first bucket with the present session, whose generation it returns.
    async fn registered(&self, range: &mut Range) -> Result<u64, OpError> {
        let generation = self.session.generation();
        if range.generation != generation {
            *range = Range { generation, ..Range::default() };
        }
        if let Some(bucket) = self.session.bucket().filter(|_| !range.is_registered) {
            self.session.call(Op::UseBucket { bucket }).await?;
        }
        range.is_registered = true;
        Ok(generation)
    }

    /// Returns an id that was never used before.
    pub async fn next(&self) -> Result<Issued, OpError> {
        let mut range = self.range.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let generation = match self.registered(&mut range).await {
                Ok(generation) => generation,
                Err(OpError::SessionLost) => continue,
                // The region leaves, or its bucket was replaced. The volume's next record names the new bucket.
                Err(OpError::Refused(kind)) => {
                    tracing::debug!("the first bucket takes no new blocks: {kind}");
                    return Err(OpError::Unknown);
                }
                Err(error) => return Err(error),
            };
            if range.next < range.end {
                let (id, in_use) = (range.next, Arc::new(()));
                range.next += 1;
                range.issued.push((id, Arc::downgrade(&in_use)));
                return Ok(Issued {
                    id: SliceId(id),
                    generation,
                    bucket_serial: self.bucket_serial.load(Ordering::Acquire),
                    _in_use: in_use,
                });
            }
            let below = SliceId(range.lowest_in_use());
            let close = (range.end > 0).then(|| self.session.call(Op::CloseSlices { below }));
            let count = self.range_length.load(Ordering::Acquire);
            // If the close fails, these ids are closed with the next range.
            let (range_issued, _) = join(self.session.call(Op::AllocSlices { count }), OptionFuture::from(close)).await;
            match range_issued {
                Ok((Reply::Slices { first, count }, _)) => (range.next, range.end) = (first.0, first.0 + u64::from(count)),
                Ok(_) => return Err(OpError::Refused(ErrorKind::Io)),
                // The lost range was never used, so asking for a new one is safe.
                Err(OpError::SessionLost) => {}
                Err(error) => return Err(error),
            }
        }
        Err(OpError::SessionLost)
    }

    /// Discards the current range, because the cluster refuses its ids.
    pub async fn discard(&self) {
        let mut range = self.range.lock().await;
        range.next = range.end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_below_those_in_use_are_closed() {
        let in_use: Vec<Arc<()>> = (0..4).map(|_| Arc::new(())).collect();
        let issued = (10..).zip(&in_use).map(|(id, in_use)| (id, Arc::downgrade(in_use))).collect();
        let mut range = Range { next: 14, end: 20, generation: 1, is_registered: true, issued };
        assert_eq!(range.lowest_in_use(), 10);
        let mut in_use = in_use;
        in_use.remove(0);
        in_use.remove(1);
        assert_eq!((range.lowest_in_use(), range.issued.len()), (11, 2));
        drop(in_use);
        assert_eq!(range.lowest_in_use(), 20, "also those that were discarded");
    }
}
