//! Executes one task in the buckets, and builds its result.

mod repair;
mod scrub;

use super::meter::{CopyPhase, Position};
use crate::buckets::site::{Site, object_name, read_identity};
use crate::buckets::stores::Stores;
use crate::counters::Counters;
use crate::error::ConnectError;
use crate::volume::read::blocks::Reported;
use bytes::Bytes;
use farshore_codec::is_whole;
use farshore_objects::{Bandwidth, BucketError, ObjectMeta, Transfer};
use farshore_types::{BlockKey, BucketIdentity, Locked, Reason, RegionId, RegionRecord, SliceId, VolumeRecord};
use farshore_wire::v1;
use repair::Found;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::Instant;

/// Most objects in one page of a listing.
const LIST_PAGE: usize = 1000;
/// How long the worker asks for no tasks in a region after it has found that it has the wrong bucket for that region.
const LACKING_REST: Duration = Duration::from_secs(30);

/// Whether a task failed because of a bucket, so that the next task would probably fail too. False if the cause is the block itself, or
/// an unreachable source while some bucket has been down for long. `label` is that of a [`Reason`].
pub(super) fn is_bucket_failure(label: &str, is_source_down: bool) -> bool {
    let of_block = [Reason::NoSource, Reason::Archived, Reason::Checksum, Reason::Other];
    let of_source = is_source_down.then_some(Reason::SourceUnreachable);
    !of_block.into_iter().chain(of_source).any(|reason| reason.label() == label)
}

/// A failed task: the reason, and a message for people.
#[derive(Debug)]
pub(super) struct Failed(pub Reason, pub String);

impl Failed {
    pub fn message(self) -> v1::Failure {
        v1::Failure { reason: self.0.label().to_owned(), text: self.1 }
    }

    fn at_identity(error: &ConnectError) -> Failed {
        match error {
            ConnectError::Bucket { source, .. } => Failed::at_target(source),
            error => Failed(Reason::WrongBucket, error.to_string()),
        }
    }

    fn other_bucket(site: &Site, found: &BucketIdentity) -> Failed {
        let says = format!("incarnation {} of region {} in volume {}", found.incarnation, found.region, found.volume);
        Failed(Reason::WrongBucket, format!("{} is {says}, and not the present bucket of {}", site.bucket.url(), site.region))
    }

    fn at_source(error: &BucketError) -> Failed {
        let reason = match error {
            BucketError::NotFound { .. } => Reason::NoSource,
            BucketError::Unreachable { .. } | BucketError::Throttled { .. } => Reason::SourceUnreachable,
            BucketError::Denied { .. } | BucketError::Expired { .. } => Reason::Denied,
            BucketError::Corrupt { .. } | BucketError::Damaged { .. } => Reason::Checksum,
            BucketError::Archived { .. } => Reason::Archived,
            _ => Reason::Other,
        };
        Failed(reason, error.to_string())
    }

    fn at_target(error: &BucketError) -> Failed {
        let reason = match error {
            BucketError::Unreachable { .. } | BucketError::Throttled { .. } => Reason::TargetUnreachable,
            BucketError::Denied { .. } | BucketError::Expired { .. } => Reason::Denied,
            BucketError::Full { .. } => Reason::NoSpace,
            BucketError::Archived { .. } => Reason::Archived,
            BucketError::NoBucket { .. } | BucketError::WrongRegion { .. } => Reason::WrongBucket,
            BucketError::Conflict { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. } => Reason::Checksum,
            _ => Reason::Other,
        };
        Failed(reason, error.to_string())
    }
}

/// The memory budget for blocks that are being copied.
pub(super) struct CopyBudget {
    free: Semaphore,
    bytes: u32,
    block_size: u32,
}

impl CopyBudget {
    /// The budget is at least one block.
    pub fn new(bytes: u64, block_size: u32) -> CopyBudget {
        let bytes = bytes.clamp(u64::from(block_size), u64::from(u32::MAX >> 1)) as u32;
        CopyBudget { free: Semaphore::new(bytes as usize), bytes, block_size }
    }

    /// How many more blocks of full size fit into the budget.
    pub fn blocks(&self) -> usize {
        self.free.available_permits() / self.block_size as usize
    }

    async fn take(&self, bytes: u32) -> SemaphorePermit<'_> {
        self.free.acquire_many(bytes.min(self.bytes)).await.expect("the semaphore is never closed")
    }
}

/// A task's progress so far.
#[derive(Debug)]
pub(super) struct Progress {
    pub transfer: Arc<Transfer>,
    /// Size of the block that is copied; 0 for other tasks.
    size: u64,
    /// Whether the block is in memory, and is written now.
    writes: AtomicBool,
}

impl Progress {
    pub fn new(lease: &v1::Lease, bandwidth: Option<Arc<Bandwidth>>) -> Arc<Progress> {
        let copied = lease.block.as_ref().filter(|_| lease.kind() == v1::lease::Kind::Copy);
        let size = copied.map_or(0, |block| u64::from(block.size));
        Arc::new(Progress { transfer: Transfer::new(bandwidth), size, writes: AtomicBool::new(false) })
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn position(&self) -> Position {
        if self.writes.load(Ordering::Relaxed) {
            Position { phase: CopyPhase::Write, bytes: [self.size, self.transfer.acknowledged().min(self.size)] }
        } else {
            Position { phase: CopyPhase::Read, bytes: [self.transfer.received().min(self.size), 0] }
        }
    }
}

/// The state and resources that a worker's tasks share.
pub(super) struct Tasks {
    pub volume: String,
    /// The volume's record when the worker started. Only the regions change, and [`Stores`] has the current ones.
    pub record: VolumeRecord,
    pub stores: Arc<Stores>,
    pub memory: CopyBudget,
    #[cfg(feature = "s3")]
    pub by_service: super::by_service::ServiceCopies,
    pub bandwidth: Option<Arc<Bandwidth>>,
    /// Whether an operator has told the worker to take no more tasks.
    pub is_drained: AtomicBool,
    /// In a service: gets the zones that have packs for which nobody asks.
    pub to_repack: Option<tokio::sync::mpsc::Sender<farshore_types::zone::ZoneId>>,
    /// The regions for which the worker has the wrong bucket, and until when it asks for no tasks there.
    wrong: Mutex<BTreeMap<u32, Instant>>,
    /// The blocks that [`Tasks::look_elsewhere`] has read lately.
    looked_at: Reported,
}

impl Tasks {
    pub fn new(
        volume: &str,
        record: VolumeRecord,
        stores: Arc<Stores>,
        memory: CopyBudget,
        bandwidth: Option<Arc<Bandwidth>>,
    ) -> Tasks {
        Tasks {
            volume: volume.to_owned(),
            record,
            #[cfg(feature = "s3")]
            by_service: super::by_service::ServiceCopies::new(volume, stores.clone()),
            stores,
            memory,
            bandwidth,
            is_drained: AtomicBool::new(false),
            to_repack: None,
            wrong: Mutex::default(),
            looked_at: Reported::default(),
        }
    }

    fn wrong(&self) -> MutexGuard<'_, BTreeMap<u32, Instant>> {
        self.wrong.locked()
    }

    /// The regions in which this worker can do nothing now: it has no keys for the bucket, or a recent task found the wrong bucket.
    pub fn lacking(&self) -> Vec<u32> {
        let now = Instant::now();
        let wrong = self.wrong().iter().filter(|(_, until)| now < **until).map(|(region, _)| *region).collect::<Vec<_>>();
        let unknown = self.stores.lacking().into_iter().map(|region| u32::from(region.id.0));
        wrong.into_iter().chain(unknown).collect()
    }

    /// Executes any task but a listing.
    pub async fn execute(&self, lease: &v1::Lease, progress: &Progress) -> v1::completion::Result {
        use v1::completion::Result as Done;
        let done = match lease.kind() {
            v1::lease::Kind::Copy => self.copy(lease, progress).await,
            v1::lease::Kind::Delete => self.delete(lease).await.map(|()| Done::Deleted(true)),
            v1::lease::Kind::Identify => self.identify(lease).await.map(Done::Identified),
            v1::lease::Kind::Scrub => self.scrub(lease, progress).await,
            v1::lease::Kind::List => Err(Failed(Reason::Other, "a listing task has no completion".to_owned())),
        };
        done.unwrap_or_else(|failed| Done::Failed(failed.message()))
    }

    fn site(&self, region: u32) -> Result<Arc<Site>, Failed> {
        let record = self.stores.record();
        let record = u8::try_from(region).ok().and_then(|id| record.as_ref()?.region_by_id(RegionId(id)));
        let name = record.map_or_else(|| format!("region {region}"), |record| record.name.clone());
        let site = self.stores.of_region(&name);
        site.ok_or_else(|| Failed(Reason::Other, format!("this worker has no bucket of {name} in its configuration")))
    }

    /// The bucket to work on. After a region's bucket was replaced, this worker may still have the address of the old one, where a task
    /// would prove nothing. So the bucket's identity object must name what the lease names (law 12).
    async fn target(&self, lease: &v1::Lease) -> Result<Arc<Site>, Failed> {
        let target = self.find_target(lease).await;
        match &target {
            Ok(_) => {
                self.wrong().remove(&lease.target_region);
            }
            Err(Failed(Reason::WrongBucket, text)) => {
                let until = Instant::now() + LACKING_REST;
                if self.wrong().insert(lease.target_region, until).is_none() {
                    tracing::warn!("this worker leaves the blocks of a region to others: {text}");
                }
            }
            Err(_) => {}
        }
        target
    }

    /// Whether an identity is that of some incarnation of the site's region. A removed region may have had the same name.
    fn is_of_region(&self, site: &Site, identity: &BucketIdentity) -> bool {
        let is_namesake =
            |region: &RegionRecord| region.incarnation.0 == identity.incarnation && region.bucket != identity.bucket;
        let of_namesake = self.stores.record().is_some_and(|record| record.region(&site.region).is_some_and(is_namesake));
        identity.volume == self.record.uuid && identity.region == site.region && !of_namesake
    }

    async fn find_target(&self, lease: &v1::Lease) -> Result<Arc<Site>, Failed> {
        let site = self.site(lease.target_region).map_err(|Failed(_, text)| Failed(Reason::WrongBucket, text))?;
        let is_meant = |identity: &BucketIdentity| {
            self.is_of_region(&site, identity) && lease.target_incarnation.is_none_or(|meant| meant == identity.incarnation)
        };
        match site.identity(is_meant).await {
            Ok(identity) if is_meant(&identity) => Ok(site),
            Ok(identity) => Err(Failed::other_bucket(&site, &identity)),
            Err(error) => Err(Failed::at_identity(&error)),
        }
    }

    /// Reads the identity object of the region's bucket, which may be newer than the one that the lease names (law 15).
    async fn identify(&self, lease: &v1::Lease) -> Result<v1::Identified, Failed> {
        let site = self.site(lease.target_region)?;
        let found = read_identity(&*site.bucket, &self.volume).await.map_err(|error| Failed::at_identity(&error))?;
        if !self.is_of_region(&site, &found) || Some(found.incarnation) < lease.target_incarnation {
            return Err(Failed::other_bucket(&site, &found));
        }
        let (bucket, address) = (found.bucket.0.to_vec().into(), site.bucket.url().to_owned());
        Ok(v1::Identified { incarnation: found.incarnation, bucket, address })
    }

    async fn copy(&self, lease: &v1::Lease, progress: &Progress) -> Result<v1::completion::Result, Failed> {
        use v1::completion::Result as Done;
        let key = key_of(lease)?;
        // Checks the target first, so that a bucket that does not answer takes neither memory nor bandwidth from the others.
        let target = self.target(lease).await?;
        let name = object_name(&self.volume, &key);
        // The worker asks for no more leases than fit into memory, but its sessions with other clusters share the budget, so this may wait.
        let _permit = progress.transfer.hold(self.memory.take(key.size)).await;
        let found = match lease.expected_crc32c {
            Some(expected) => repair::examine(&target, &name, expected).await.map_err(|error| Failed::at_target(&error))?,
            None if lease.head_first => self.evidence(&target, &name, lease.stored_length.unwrap_or(key.size)).await?,
            None => Found::Nothing,
        };
        if let Found::Intact { length, crc32c } = found {
            self.look_elsewhere(lease, &name, key).await;
            return Ok(Done::Copied(v1::Copied { length, crc32c, from_region: lease.target_region }));
        }
        #[cfg(feature = "s3")]
        if let Some(copied) = self.copy_by_service(lease, &target, &key).await {
            return Ok(Done::Copied(copied));
        }
        let fetched = match (self.fetch(lease, &target, &name, &key).await, found) {
            (Err(Failed(Reason::NoSource, _)), Found::Archived(error)) => Err(Failed::at_target(&error)),
            (fetched, _) => fetched,
        };
        if let Err(Failed(Reason::NoSource, _)) = fetched {
            self.stores.counters().health.absent(key);
        }
        let (data, crc32c, from_region) = match fetched {
            Ok(fetched) => fetched,
            // The target does not have the block. For the ledger this matters more than why the block cannot be copied (law 20).
            // For a repair, the ledger knows that already.
            Err(failed) if lease.head_first && lease.expected_crc32c.is_none() => {
                tracing::warn!(block = %name, why = %failed.1, "a block is not in its bucket and cannot be copied now");
                return Ok(Done::Absent(true));
            }
            Err(failed) => return Err(failed),
        };
        progress.writes.store(true, Ordering::Relaxed);
        let length = data.len() as u32;
        let put = match lease.expected_crc32c {
            // `examine` has found no object that is of use, and `fetch` has compared the new bytes with metadata (law 16).
            Some(_) => farshore_objects::replace(&*target.bucket, &name, data).await,
            None => repair::store(&target, &name, data, crc32c).await,
        };
        put.map_err(|error| Failed::at_target(&error))?;
        Ok(Done::Copied(v1::Copied { length, crc32c, from_region }))
    }

    /// Reports a block that was to be repaired and is intact, if another bucket has it damaged or archived. A reader tells only the
    /// cluster of its session, which repairs only its own buckets, whereas a worker tells all clusters (law 15).
    async fn look_elsewhere(&self, lease: &v1::Lease, name: &str, key: BlockKey) {
        // The report comes back as another such task.
        let Some(expected) = lease.expected_crc32c.filter(|_| self.looked_at.is_due(key, Instant::now().into_std())) else {
            return;
        };
        for site in lease.source_regions.iter().filter_map(|region| self.site(*region).ok()) {
            if !self.stores.counters().health.is_silent(&site.region) && repair::is_spoiled(&site, name, expected).await {
                return self.stores.counters().health.damaged(key);
            }
        }
    }

    /// Has the target's service copy the block, if a source is there too. A repair is left to the worker, which compares bytes first.
    #[cfg(feature = "s3")]
    async fn copy_by_service(&self, lease: &v1::Lease, to: &Site, key: &BlockKey) -> Option<v1::Copied> {
        if lease.expected_crc32c.is_some() {
            return None;
        }
        for (from_region, site) in self.sources(lease) {
            if let Some(from) = site.ok().filter(|site| !site.is_failing())
                && let Some((length, crc32c)) = Box::pin(self.by_service.copy(&from, to, key)).await
            {
                return Some(v1::Copied { length, crc32c, from_region });
            }
        }
        None
    }

    /// The object in the target, by its attributes. A corrupt or archived one counts as none, and a wrong length is an error.
    async fn evidence(&self, target: &Site, name: &str, length: u32) -> Result<Found, Failed> {
        let meta = match target.bucket.head(name).await {
            Err(BucketError::NotFound { .. }) => return Ok(Found::Nothing),
            Ok(meta) if meta.is_archived() => return Ok(Found::Nothing),
            head => head.map_err(|error| Failed::at_target(&error))?,
        };
        let crc32c = match meta.crc32c {
            Some(crc32c) => crc32c,
            None => match target.bucket.get(name).await {
                Err(BucketError::Corrupt { .. }) => return Ok(Found::Nothing),
                read => crc32c::crc32c(&read.map_err(|error| Failed::at_target(&error))?.0),
            },
        };
        if meta.size != u64::from(length) {
            let text = format!("{name} has {} bytes in the target, and must have {length}", meta.size);
            return Err(Failed(Reason::Checksum, text));
        }
        Ok(Found::Intact { length, crc32c })
    }

    /// The sources by their regions: healthy ones first, then failing ones, then replaced buckets.
    fn sources(&self, lease: &v1::Lease) -> Vec<(u32, Result<Arc<Site>, Failed>)> {
        let mut sources = lease.source_regions.clone();
        sources.sort_by_key(|region| self.site(*region).is_ok_and(|site| site.is_failing()));
        let sources = sources.into_iter().map(|region| (region, self.site(region)));
        let former = self.stores.former().into_iter().map(|(region, site)| (u32::from(region.0), Ok(site)));
        sources.chain(former).collect()
    }

    /// Reads the block from the first source that has it. If none has, returns the last failure other than a 404, or else a 404.
    async fn fetch(&self, lease: &v1::Lease, to: &Site, name: &str, key: &BlockKey) -> Result<(Bytes, u32, u32), Failed> {
        let mut worst: Option<Failed> = None;
        for (region, site) in self.sources(lease) {
            let site = match site {
                Ok(site) => site,
                Err(failed) => {
                    worst = Some(failed);
                    continue;
                }
            };
            let failed = match site.bucket.get(name).await {
                Ok((data, meta)) => {
                    let crc32c = crc32c::crc32c(&data);
                    let known = [meta.crc32c, lease.expected_crc32c];
                    let right =
                        is_whole(key, data.len() as u64, &data) && known.into_iter().flatten().all(|known| known == crc32c);
                    if right {
                        Counters::crossed(&site.region, &to.region, "copy", data.len() as u64);
                        return Ok((data, crc32c, region));
                    }
                    let text = format!("{name} in {} has other bytes than it was stored with", site.region);
                    Failed(Reason::Checksum, text)
                }
                Err(error) => Failed::at_source(&error),
            };
            if matches!(failed.0, Reason::Checksum | Reason::Archived) {
                self.stores.counters().health.damaged(*key);
            }
            // A 404 does not replace the failure of another source, which may have the block.
            if failed.0 != Reason::NoSource || worst.is_none() {
                worst = Some(failed);
            }
        }
        Err(worst.unwrap_or_else(|| Failed(Reason::NoSource, format!("{name}: the lease names no source"))))
    }

    async fn delete(&self, lease: &v1::Lease) -> Result<(), Failed> {
        let key = key_of(lease)?;
        let target = self.target(lease).await?;
        let deleted = target.bucket.delete(&object_name(&self.volume, &key)).await;
        deleted.map_err(|error| Failed::at_target(&error))
    }

    /// Sends the names of a bucket's blocks to `out`, page by page. If the listing fails, the last page has the error.
    pub async fn list(&self, lease: &v1::Lease, progress: &Progress, out: &mpsc::Sender<v1::Listing>) {
        let page = |objects, last, failed| v1::Listing { task: lease.task.clone(), objects, last, failed };
        let failed = match self.list_pages(lease, progress, out).await {
            Ok(()) => String::new(),
            Err(Failed(reason, text)) => format!("{}: {text}", reason.label()),
        };
        let _ = progress.transfer.hold(out.send(page(Vec::new(), true, failed))).await;
    }

    async fn list_pages(&self, lease: &v1::Lease, progress: &Progress, out: &mpsc::Sender<v1::Listing>) -> Result<(), Failed> {
        let target = self.target(lease).await?;
        let below = format!("{}/", self.volume);
        let prefix = format!("{below}chunks/");
        let mut after = (!lease.list_after.is_empty()).then(|| format!("{below}{}", lease.list_after));
        loop {
            let listed = target.bucket.list(&prefix, after.as_deref(), LIST_PAGE).await;
            let listed = listed.map_err(|error| Failed::at_target(&error))?;
            after = listed.objects.last().map(|object| object.name.clone());
            let relative = |name: &str| name.strip_prefix(&below).unwrap_or(name).to_owned();
            let objects = repair::with_tiers(&target, listed.objects).await.map_err(|error| Failed::at_target(&error))?;
            let size = |it: &ObjectMeta| if it.is_archived() { v1::ListedObject::ARCHIVED } else { it.size };
            let entry = |it: &ObjectMeta| v1::ListedObject { name: relative(&it.name), size: size(it) };
            let objects = Vec::from_iter(objects.iter().map(entry));
            if !objects.is_empty() {
                let listing = v1::Listing { task: lease.task.clone(), objects, last: false, failed: String::new() };
                let gone = |_| Failed(Reason::Other, "the session ended".to_owned());
                // The cluster may be slow to take pages. That wait does not count as a stall.
                progress.transfer.hold(out.send(listing)).await.map_err(gone)?;
            }
            if !listed.more || after.is_none() {
                return Ok(());
            }
        }
    }
}

fn key_of(lease: &v1::Lease) -> Result<BlockKey, Failed> {
    let block = lease.block.as_ref().filter(|block| block.size > 0);
    let block = block.ok_or_else(|| Failed(Reason::Other, "the lease names no block".to_owned()))?;
    Ok(BlockKey { slice: SliceId(block.slice), index: block.index, size: block.size })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_bucket_is_named_as_the_reason() {
        let full = BucketError::Full { bucket: "b".to_owned(), object: "o".to_owned(), detail: "d".to_owned() };
        assert_eq!(Failed::at_target(&full).message().reason, "no_space");
    }
}
