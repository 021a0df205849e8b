//! One region's bucket: its identity, whether it answers, and the blocks in it.
//!
//! After a request could not reach a bucket, or another bucket was faster than one that was silent, a circuit breaker opens until
//! the bucket has answered another request. Readers then ask the other buckets first, since a bucket that hangs lets each request
//! wait for long. If no other bucket has the block, one reader per [`BREAKER_OPEN`] waits for this bucket, and the other readers
//! share a short probe before they fail. Meanwhile [`health::watch`](super::health::watch) asks the bucket whether it is back.
//!
//! The client identifies a bucket only by its identity object (law 12).
//!
//! Uploads need a slot, and the number of slots adapts to the link to the bucket. Reads need none, because programs wait for them.

use super::concurrency::{Slot, Slots};
use super::health::ObservedBucket;
use super::wanted::Wanted;
use crate::counters::Counters;
use crate::error::ConnectError;
use crate::layout::BlockRef;
use bytes::Bytes;
use farshore_objects::keeper::{Call, Keeper, Operation, Reply};
use farshore_objects::{Bucket, BucketError, PutOutcome};
use farshore_types::{BlockKey, BucketId, BucketIdentity, Incarnation, Locked, VolumeRecord};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long no reader asks a bucket that the client could not reach.
const BREAKER_OPEN: Duration = Duration::from_secs(5);
/// How long readers wait for the probe of a skipped bucket.
const PROBE_WITHIN: Duration = Duration::from_secs(1);
/// The pause after a failed probe, as a multiple of the time that it took. Reads fail at once during the pause, so a bucket that hangs
/// does not cost each of them [`PROBE_WITHIN`].
const PROBE_PAUSE_FACTOR: u32 = 2;
/// How long the client caches a bucket's identity object.
const IDENTITY_TTL: Duration = Duration::from_secs(30);
/// Most uploads to one bucket at once, on a line that is fast and far.
const UPLOADS_MAX: u32 = 64;

/// The name of a block's object in a bucket.
pub(crate) fn object_name(volume: &str, key: &BlockKey) -> String {
    format!("{volume}/{}", key.object_name())
}

/// Circuit breaker: the time until which requests skip an unreachable bucket. `None` after an answer.
#[derive(Debug, Default)]
struct Breaker(Mutex<Option<Instant>>);

impl Breaker {
    /// Whether a request may be sent. After [`BREAKER_OPEN`] only the first caller may send one, as a probe.
    fn allows(&self, now: Instant) -> bool {
        let mut until = self.0.locked();
        match *until {
            None => true,
            Some(instant) if now < instant => false,
            Some(_) => {
                *until = Some(now + BREAKER_OPEN);
                true
            }
        }
    }

    /// Whether the bucket was unreachable or silent, and has not answered since.
    fn is_open(&self) -> bool {
        self.0.locked().is_some()
    }

    /// Opens after a silence. Returns whether it was closed.
    fn open(&self, now: Instant) -> bool {
        let mut until = self.0.locked();
        let was_closed = until.is_none();
        until.get_or_insert(now + BREAKER_OPEN);
        was_closed
    }

    fn record<T>(&self, now: Instant, result: &Result<T, BucketError>) {
        let down = matches!(result, Err(BucketError::Unreachable { .. }));
        *self.0.locked() = down.then(|| now + BREAKER_OPEN);
    }
}

/// The time and the result of a read of a bucket's identity object.
type IdentityCheck = (Instant, Result<BucketIdentity, Arc<ConnectError>>);

/// One region's bucket.
#[derive(Debug)]
pub(crate) struct Site {
    /// The region's name, or that of a former bucket ([`Site::former_name`]).
    pub region: String,
    pub bucket: Arc<dyn Bucket>,
    uncounted: Arc<dyn Bucket>,
    volume: String,
    breaker: Breaker,
    /// When readers may probe the bucket again. Locked during their probe.
    next_probe: tokio::sync::Mutex<Option<Instant>>,
    identity: tokio::sync::Mutex<Option<IdentityCheck>>,
    uploads: Arc<Slots>,
    counters: Arc<Counters>,
}

/// Why a block could not be read from a bucket.
#[derive(Clone, Debug)]
pub(crate) enum SiteError {
    Absent,
    /// The token may read only a part of the block.
    Withheld,
    /// The client sent no request, because the bucket was unreachable shortly before.
    Skipped,
    /// The length or checksum differs from metadata (law 16).
    Damaged(String),
    /// The service has moved the object to an archive.
    Archived(String),
    /// A transient failure: the same request may succeed later.
    Unanswered(String),
    Failed(String),
}

impl Site {
    pub fn new(region: &str, bucket: Arc<dyn Bucket>, volume: &str, counters: Arc<Counters>) -> Site {
        let (uncounted, bucket) = (bucket.clone(), ObservedBucket::over(region, bucket, counters.clone()));
        let (region, volume) = (region.to_owned(), volume.to_owned());
        let (breaker, identity, uploads) = (Breaker::default(), Default::default(), Slots::new(UPLOADS_MAX));
        Site { region, bucket, uncounted, volume, breaker, next_probe: Default::default(), identity, uploads, counters }
    }

    /// The name under which this client counts the requests to a region's bucket after another one has replaced it. No region has
    /// such a name.
    pub fn former_name(region: &str, incarnation: Incarnation) -> String {
        format!("{region}#{}", incarnation.0)
    }

    /// The same bucket under another name.
    pub fn renamed(&self, name: &str) -> Site {
        Site::new(name, self.uncounted.clone(), &self.volume, self.counters.clone())
    }

    /// The same bucket, with `slots` upload slots from the start.
    #[cfg(test)]
    pub fn with_upload_slots(self, slots: u32) -> Site {
        Site { uploads: Slots::measured(slots), ..self }
    }

    /// Pretends that the last request failed with `error`, so long ago that a reader may ask the bucket again.
    #[cfg(test)]
    pub fn was_silent_long_ago(&self, error: BucketError) {
        self.breaker.record::<()>(Instant::now() - 2 * BREAKER_OPEN, &Err(error));
    }

    /// The block's stored bytes, verified against metadata (law 16).
    pub async fn get(&self, block: &BlockRef) -> Result<Bytes, SiteError> {
        let name = object_name(&self.volume, &block.key);
        let (data, meta) = self.read(self.bucket.get(&name)).await?.map_err(site_error)?;
        // The bucket has compared the bytes with the checksum that is stored with them.
        let crc32c = meta.crc32c.unwrap_or_else(|| crc32c::crc32c(&data));
        if data.len() == block.stored_length as usize && crc32c == block.crc32c {
            return Ok(data);
        }
        Err(SiteError::Damaged(format!("{} bytes of crc32c {crc32c:#010x}", data.len())))
    }

    /// Some stored bytes of the block, verified against metadata (law 16). `None` if that is impossible, because the object
    /// was stored without checksums of its parts, or the service gives no ranges: then the block must be read whole.
    pub async fn get_parts(&self, block: &BlockRef, wanted: &Wanted) -> Result<Option<Bytes>, SiteError> {
        let (name, range) = (object_name(&self.volume, &block.key), u64::from(wanted.bytes.start)..u64::from(wanted.bytes.end));
        let (data, meta) = match self.read(self.bucket.get_range(&name, range.clone())).await? {
            Err(BucketError::Other { .. }) => return Ok(None),
            answer => answer.map_err(site_error)?,
        };
        match wanted.verify(block, &data, meta.parts) {
            Some(false) => Err(SiteError::Damaged(format!("bytes {} to {} have another checksum", range.start, range.end - 1))),
            is_verified => Ok(is_verified.map(|_| data)),
        }
    }

    /// Has the reads of these blocks signed, if they need that.
    pub async fn prepare_reads(&self, blocks: &[BlockRef]) {
        let prepare = async |block: &BlockRef| self.bucket.prepare_read(&object_name(&self.volume, &block.key)).await;
        futures::future::join_all(blocks.iter().map(prepare)).await;
    }

    /// All that the token may read in a window of a block, from a node: where the pieces lie, and their bytes. They include the `needed` ones.
    pub async fn get_pieces(
        &self,
        keeper: &dyn Keeper,
        (block, window): &(BlockRef, Range<u32>),
        needed: &[Range<u32>],
    ) -> Result<(Vec<Range<u32>>, Bytes), SiteError> {
        let (bucket, object) = (self.bucket.url().to_owned(), object_name(&self.volume, &block.key));
        let operation =
            Operation::Pieces { object: (block.stored_length, block.crc32c), window: window.clone(), needed: needed.to_vec() };
        let call = Call { bucket, object, operation, wants_signature: false, ground: None };
        self.counters.bucket_get();
        match keeper.ask(call, Bytes::new()).await.map_err(SiteError::Failed)? {
            (Reply::Pieces(places), data) => Ok((places, data)),
            (Reply::Failed(error) | Reply::Refused(error), _) => Err(site_error(error)),
            (other, _) => Err(SiteError::Failed(format!("a node has answered {other:?}"))),
        }
    }

    /// Sends a request for a block, unless the bucket was unreachable shortly before.
    async fn read<T>(&self, request: impl Future<Output = Result<T, BucketError>>) -> Result<Result<T, BucketError>, SiteError> {
        if !self.breaker.allows(Instant::now()) {
            return Err(SiteError::Skipped);
        }
        self.counters.bucket_get();
        let result = request.await;
        self.breaker.record(Instant::now(), &result);
        Ok(result)
    }

    /// Returns the content of the identity object (law 12). Asks the bucket, unless a recent answer is `enough` and the bucket
    /// has not failed since. Concurrent callers share one request.
    pub async fn identity(&self, enough: impl Fn(&BucketIdentity) -> bool) -> Result<BucketIdentity, Arc<ConnectError>> {
        let (asked, is_failing) = (Instant::now(), self.is_failing());
        let mut last_check = self.identity.lock().await;
        if let Some((at, identity)) = &*last_check {
            let is_known = !is_failing && asked.duration_since(*at) < IDENTITY_TTL && identity.as_ref().is_ok_and(enough);
            if *at >= asked || is_known {
                return identity.clone();
            }
        }
        let identity = read_identity(self.bucket.as_ref(), &self.volume).await.map_err(Arc::new);
        *last_check = Some((Instant::now(), identity.clone()));
        identity
    }

    /// Whether the last request to the bucket failed, or the bucket still counts as failing.
    pub fn is_failing(&self) -> bool {
        self.counters.health.is_failing(&self.region)
    }

    /// Asks for an object's attributes. Any answer closes the circuit breaker.
    pub async fn probe(&self, name: &str) {
        let result = self.bucket.head(name).await;
        self.breaker.record(Instant::now(), &result);
    }

    /// Whether the bucket was unreachable or silent, and has not answered since.
    pub fn is_silent(&self) -> bool {
        self.breaker.is_open()
    }

    /// Counts a read that tries the other buckets first.
    pub fn skipped(&self) {
        self.counters.breaker_skip();
    }

    /// Records that another bucket was faster, while this one was silent. Returns whether this call opened the circuit breaker.
    pub fn fell_silent(&self) -> bool {
        self.breaker.open(Instant::now())
    }

    /// Asks for a block's attributes, to find out whether the bucket answers.
    pub async fn probe_block(&self, key: &BlockKey) {
        self.probe(&object_name(&self.volume, key)).await;
    }

    /// Whether the bucket answers that it has a block, and not in an archive. A silent one is not asked.
    pub async fn has(&self, key: &BlockKey) -> bool {
        !self.is_silent() && self.bucket.head(&object_name(&self.volume, key)).await.is_ok_and(|found| !found.is_archived())
    }

    /// Whether a bucket that a reader has skipped answers again. Concurrent readers share one probe.
    pub async fn is_back(&self, key: &BlockKey) -> bool {
        let asked = Instant::now();
        let mut next_probe = self.next_probe.lock().await;
        if self.is_silent() && next_probe.is_none_or(|at| at <= asked) {
            let began = Instant::now();
            let _ = tokio::time::timeout(PROBE_WITHIN, self.probe_block(key)).await;
            *next_probe = self.is_silent().then(|| Instant::now() + began.elapsed().min(PROBE_WITHIN) * PROBE_PAUSE_FACTOR);
        }
        !self.is_silent()
    }

    /// Whether a silent bucket will probably answer soon, because its silence is still short.
    pub fn is_soon_back(&self) -> bool {
        !self.counters.health.is_long_silent(&self.region)
    }

    /// Waits until one more upload to this bucket may run. Waiters are served in arrival order.
    pub async fn upload_slot(&self) -> Slot {
        self.uploads.take().await
    }

    /// Stores a block, in a slot of this bucket. If the object exists already, its content must be the same (law 16).
    pub async fn put(&self, slot: &Slot, key: &BlockKey, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        self.counters.bucket_put();
        let name = object_name(&self.volume, key);
        let result = slot.run(data.len() as u64, BucketError::is_transient, self.bucket.put_new(&name, data, crc32c)).await;
        self.breaker.record(Instant::now(), &result);
        if matches!(result, Err(BucketError::Conflict { .. })) {
            self.counters.health.conflict(*key);
        }
        result
    }

    /// Deletes a block that this client has uploaded. Its token need not allow that, so a refusal says nothing about the bucket's health.
    pub async fn withdraw(&self, key: &BlockKey) -> Result<(), BucketError> {
        self.uncounted.delete(&object_name(&self.volume, key)).await
    }
}

/// Why a read from a bucket failed.
fn site_error(error: BucketError) -> SiteError {
    match error {
        BucketError::NotFound { .. } => SiteError::Absent,
        BucketError::Withheld { .. } => SiteError::Withheld,
        BucketError::Corrupt { .. } | BucketError::Damaged { .. } => SiteError::Damaged(error.to_string()),
        BucketError::Archived { .. } => SiteError::Archived(error.to_string()),
        error if error.is_transient() => SiteError::Unanswered(error.to_string()),
        error => SiteError::Failed(error.to_string()),
    }
}

/// Reads the identity object of a bucket.
pub(crate) async fn read_identity(bucket: &dyn Bucket, volume: &str) -> Result<BucketIdentity, ConnectError> {
    let name = BucketIdentity::object_of(volume);
    let no_identity =
        |detail: String| ConnectError::NoIdentity { url: bucket.url().to_owned(), volume: volume.to_owned(), detail };
    match bucket.get(&name).await {
        Ok((data, _)) => serde_json::from_slice(&data).map_err(|error| no_identity(format!("`{name}` is damaged: {error}"))),
        Err(BucketError::NotFound { .. }) => Err(no_identity(format!("there is no object `{name}`"))),
        Err(source) => Err(ConnectError::Bucket { url: bucket.url().to_owned(), source }),
    }
}

/// Checks that the bucket belongs to this volume and is the current one of its region (law 12).
pub(crate) fn check_identity(url: &str, identity: &BucketIdentity, record: &VolumeRecord) -> Result<BucketId, ConnectError> {
    if identity.volume != record.uuid {
        return Err(ConnectError::WrongVolume {
            url: url.to_owned(),
            theirs: identity.volume.to_string(),
            ours: record.uuid.to_string(),
        });
    }
    let wrong = |detail: String| ConnectError::WrongIncarnation { url: url.to_owned(), region: identity.region.clone(), detail };
    let region = record.region(&identity.region).ok_or_else(|| wrong("the volume has no such region".to_owned()))?;
    if region.incarnation != Incarnation(identity.incarnation) || region.bucket != identity.bucket {
        let detail = format!(
            "its identity says incarnation {} ({}), metadata says {} ({})",
            identity.incarnation, identity.bucket, region.incarnation, region.bucket
        );
        return Err(wrong(detail));
    }
    Ok(BucketId { region: region.id, incarnation: region.incarnation })
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{RegionId, RegionRecord, Uuid};

    fn record() -> VolumeRecord {
        let region =
            RegionRecord { incarnation: Incarnation(2), ..RegionRecord::first(RegionId(0), "us-east", None, Uuid([7; 16])) };
        VolumeRecord { uuid: Uuid([1; 16]), regions: vec![region], ..VolumeRecord::sample("demo", &[]) }
    }

    #[test]
    fn law_12_a_bucket_is_believed_by_its_identity_only() {
        let good = BucketIdentity { volume: Uuid([1; 16]), region: "us-east".into(), incarnation: 2, bucket: Uuid([7; 16]) };
        let bucket = check_identity("x", &good, &record()).unwrap();
        assert_eq!(bucket, BucketId { region: RegionId(0), incarnation: Incarnation(2) });
        let stranger = BucketIdentity { volume: Uuid([2; 16]), ..good.clone() };
        assert!(matches!(check_identity("x", &stranger, &record()), Err(ConnectError::WrongVolume { .. })));
        let replaced = BucketIdentity { incarnation: 1, ..good.clone() };
        assert!(matches!(check_identity("x", &replaced, &record()), Err(ConnectError::WrongIncarnation { .. })));
        let elsewhere = BucketIdentity { region: "mars".into(), ..good };
        assert!(matches!(check_identity("x", &elsewhere, &record()), Err(ConnectError::WrongIncarnation { .. })));
    }

    #[tokio::test]
    async fn readers_that_wait_together_share_one_probe() {
        let dead = Arc::new(crate::buckets::fake_bucket::FakeBucket::dead());
        let site = Site::new("one", dead.clone(), "demo", Arc::new(Counters::new("one")));
        site.fell_silent();
        let key = BlockKey { slice: farshore_types::SliceId(1), index: 0, size: 1 };
        let gate = site.next_probe.lock().await;
        let answers = tokio::join!(site.is_back(&key), site.is_back(&key), async move { drop(gate) });
        assert_eq!((answers.0, answers.1, dead.unanswered()), (false, false, 1));
    }

    #[test]
    fn law_27_a_dead_bucket_is_left_alone_and_looked_at_by_one() {
        let (breaker, now) = (Breaker::default(), Instant::now());
        assert!(breaker.allows(now));
        let dead = BucketError::Unreachable { bucket: "b".into(), object: "o".into(), detail: "d".into() };
        breaker.record::<()>(now, &Err(dead));
        assert!(!breaker.allows(now));
        let later = now + BREAKER_OPEN;
        assert!(breaker.allows(later), "one looks");
        assert!(!breaker.allows(later), "the others wait for its word");
        breaker.record(later, &Ok(()));
        assert!(breaker.allows(later));
        assert!(breaker.open(later) && !breaker.open(later), "a silence is new once");
        assert!(!breaker.allows(later) && breaker.is_open());
        breaker.record(later, &Ok(()));
        breaker.record::<()>(later, &Err(BucketError::TooManyFiles { bucket: "b".into(), object: "o".into() }));
        assert!(breaker.allows(later), "it was not the bucket's fault");
    }
}
