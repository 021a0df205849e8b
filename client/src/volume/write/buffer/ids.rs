//! Slice ids, taken from each zone in ranges. An id belongs to the session that it was issued to (law 17), so a new
//! session begins with a new range.
//!
//! An id also belongs to the current first bucket, since the session registers where its blocks are (law 12). Before the first id
//! for another bucket is issued, the session registers that bucket, and all earlier ids become void.
//!
//! Some ids are never committed, for example when a file is removed before its data is. The cluster keeps them in ranges of the
//! session, whose number is limited. So whenever this client takes a new range, it closes all ids below those that are in use.

use crate::session::{OpError, Session};
use farshore_types::zone::ZoneId;
use farshore_types::{BucketId, ErrorKind, Locked, Op, Reply, SliceId};
use futures::future::{OptionFuture, join};
use std::collections::BTreeMap;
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
    /// The generation and the bucket serial to which the ids belong.
    of: (u64, u64),
    /// The count of [`SliceIds::discard`] at the last use.
    discards: u64,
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
    /// The generation of the session that has registered the current first bucket. Zone 0 tells the other zones.
    registered: Mutex<Option<u64>>,
    ranges: std::sync::Mutex<BTreeMap<ZoneId, Arc<Mutex<Range>>>>,
    discards: AtomicU64,
    range_length: AtomicU32,
    bucket_serial: AtomicU64,
}

impl SliceIds {
    /// `bucket_serial`: how often the first bucket has changed before.
    pub fn new(session: Arc<Session>, bucket_serial: u64) -> SliceIds {
        // The first session has registered its bucket when it opened.
        let registered = Some(session.generation()).into();
        SliceIds {
            session,
            registered,
            ranges: Default::default(),
            discards: AtomicU64::new(0),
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
        let mut registered = self.registered.lock().await;
        let bucket_serial = self.bucket_serial.load(Ordering::Acquire) + 1;
        switch(bucket_serial);
        self.session.set_bucket(bucket);
        self.bucket_serial.store(bucket_serial, Ordering::Release);
        *registered = None;
    }

    /// Registers the current first bucket with the session, even if no id is needed.
    pub async fn register(&self) -> Result<(), OpError> {
        self.registered().await.map(drop)
    }

    /// Registers the first bucket with the present session. Returns that session's generation, and the bucket's serial.
    async fn registered(&self) -> Result<(u64, u64), OpError> {
        let mut registered = self.registered.lock().await;
        let generation = self.session.generation();
        if let Some(bucket) = self.session.bucket().filter(|_| *registered != Some(generation)) {
            self.session.call(Op::UseBucket { bucket }).await?;
        }
        *registered = Some(generation);
        Ok((generation, self.bucket_serial.load(Ordering::Acquire)))
    }

    /// Returns an id that was never used before.
    pub async fn next(&self, zone: ZoneId) -> Result<Issued, OpError> {
        let range = self.ranges.locked().entry(zone).or_default().clone();
        let mut range = range.lock().await;
        let discards = self.discards.load(Ordering::Acquire);
        if std::mem::replace(&mut range.discards, discards) != discards {
            range.next = range.end;
        }
        for _ in 0..ATTEMPTS_MAX {
            let of @ (generation, bucket_serial) = match self.registered().await {
                Ok(of) => of,
                Err(OpError::SessionLost) => continue,
                // The region leaves, or its bucket was replaced. The volume's next record names the new bucket.
                Err(OpError::Refused(kind)) => {
                    tracing::debug!("the first bucket takes no new blocks: {kind}");
                    return Err(OpError::Unknown);
                }
                Err(error) => return Err(error),
            };
            if range.of != of {
                *range = Range { of, discards, ..Range::default() };
            }
            if range.next < range.end {
                let (id, in_use) = (range.next, Arc::new(()));
                range.next += 1;
                range.issued.push((id, Arc::downgrade(&in_use)));
                return Ok(Issued { id: SliceId(id), generation, bucket_serial, _in_use: in_use });
            }
            let (session, below) = (self.session.in_zone(zone), SliceId(range.lowest_in_use()));
            let close = (range.end > 0).then(|| session.call(Op::CloseSlices { below }));
            let count = self.range_length.load(Ordering::Acquire);
            // If the close fails, these ids are closed with the next range.
            let (range_issued, _) = join(session.call(Op::AllocSlices { count }), OptionFuture::from(close)).await;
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

    /// Discards the current ranges, because the cluster refuses their ids. It locks none, since a dead zone keeps its own locked.
    pub fn discard(&self) {
        self.discards.fetch_add(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_below_those_in_use_are_closed() {
        let in_use: Vec<Arc<()>> = (0..4).map(|_| Arc::new(())).collect();
        let issued = (10..).zip(&in_use).map(|(id, in_use)| (id, Arc::downgrade(in_use))).collect();
        let mut range = Range { next: 14, end: 20, of: (1, 0), discards: 0, issued };
        assert_eq!(range.lowest_in_use(), 10);
        let mut in_use = in_use;
        in_use.remove(0);
        in_use.remove(1);
        assert_eq!((range.lowest_in_use(), range.issued.len()), (11, 2));
        drop(in_use);
        assert_eq!(range.lowest_in_use(), 20, "also those that were discarded");
    }
}
