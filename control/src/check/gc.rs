//! Shows what takes space although no file of the tree needs it, and frees what nothing holds. It deletes nothing itself: the clusters
//! lease deletions to workers by their usual rules (laws 14, 17), and this operation supplies workers and waits.

use super::juicefs::{Unadopted, was_loaded};
use super::zones::recount_all;
use super::{Repairs, SILENT_MAX, not_compared};
use crate::observe::Observer;
use crate::progress::Unit;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::pack::PackTotals;
use farshore_types::topology::RegionSpec;
use farshore_types::{HeldBytes, LogIndex, counted};
use farshore_wire::admin::AdminCall;
use farshore_wire::garbage::{Garbage, GarbagePage, Holder};
use farshore_wire::view::{Amount, FullSyncView};
use futures::future::{join_all, try_join_all};
use serde::Serialize;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_millis(500);
/// How long the cluster of a region may be silent whose bucket was not listed. The operation has failed there already.
const UNLISTED_SILENT_MAX: Duration = Duration::from_secs(3);
/// How long a region may hold blocks before it counts as late, and is no longer waited for.
const REGION_STILL_MAX: Duration = Duration::from_secs(10);
/// How long free blocks may stay, beyond the session lease for which they wait.
const DELETIONS_STILL_MAX: Duration = Duration::from_secs(30);
/// How long the operation's workers may take to return their leases.
const WORKERS_STOP_MAX: Duration = Duration::from_secs(10);

/// The garbage of a volume.
#[derive(Debug, Serialize)]
pub struct Collected {
    pub volume: String,
    /// Whether the operation was to free what it could.
    pub delete: bool,
    /// The bytes that the metadata names, by what keeps them.
    pub held: HeldBytes,
    /// The number of faults in the metadata, which `fsck` lists.
    pub faults: u64,
    pub regions: Vec<RegionGarbage>,
    /// Why regions are not listed, or were not freed of their garbage.
    #[serde(skip)]
    pub errors: Vec<Error>,
}

/// The garbage in one region's bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RegionGarbage {
    pub region: String,
    /// The dropped blocks that are still there.
    #[serde(flatten)]
    pub garbage: Garbage,
    /// The objects that were deleted while the operation waited.
    pub deleted: Amount,
    /// Objects that are neither live nor known to be dropped: uploads that are not committed, and foreign objects. `None` if the bucket was
    /// not listed.
    pub unknown_objects: Option<u64>,
}

impl Deployment {
    /// Finds what could be freed, and what holds it. With `delete` it also frees what nothing holds, and waits for that.
    #[boxed]
    pub async fn gc(&self, volume: Option<&str>, delete: bool) -> Result<Collected, Error> {
        Ok(self.gc_with_packs(volume, delete).await?.0)
    }

    /// Also returns the packs' totals.
    #[doc(hidden)]
    #[boxed]
    pub async fn gc_with_packs(&self, volume: Option<&str>, delete: bool) -> Result<(Collected, PackTotals), Error> {
        let observer = self.observer(volume)?;
        let zones = self.for_volume(volume)?.zones().await?;
        let (first, repaired) = recount_all(&zones, delete.then_some(Repairs::Leaks)).await?;
        let zones = zones.iter().map(|zone| zone.observer(None)).collect::<Result<Vec<_>, _>>()?;
        let counted = repaired.unwrap_or(first);
        let is_sound = !counted.index_is_broken;
        let (listings, mut errors) = if is_sound {
            let healed = self.compare_buckets(&observer, !delete).await?;
            (healed.regions, healed.errors)
        } else {
            (vec![], vec![not_compared()])
        };
        let repacked = if delete && is_sound { self.repack(volume).await.map_err(|error| errors.push(error)).ok() } else { None };
        let packs = match repacked {
            Some(totals) => totals,
            None => self.packs(volume).await.map_err(|error| errors.push(error)).unwrap_or_default(),
        };
        let is_loaded = was_loaded(self, &observer).await?;
        // A heal that is not run is a set of workers, one for each bucket.
        let workers = if delete && is_sound { Some(self.begin_heal(volume).await?) } else { None };
        let queues = observer.topology().regions().iter().map(|region| {
            let listing = listings.iter().find(|listing| listing.region == region.name);
            let silent_max = if listing.is_some() || !is_sound { SILENT_MAX } else { UNLISTED_SILENT_MAX };
            Queue { deployment: self, volume: observer.volume(), zones: &zones, region, is_loaded, silent_max }
                .collect(listing, delete)
        });
        let mut regions = vec![];
        for outcome in join_all(queues).await {
            match outcome {
                Ok(Outcome { garbage, stuck }) => {
                    regions.push(garbage);
                    errors.extend(stuck);
                }
                Err(error) => errors.push(error),
            }
        }
        if let Some(mut workers) = workers {
            workers.stop_workers(WORKERS_STOP_MAX).await;
        }
        let volume = observer.volume().to_owned();
        Ok((Collected { volume, delete, held: counted.held, faults: counted.fault_count(), regions, errors }, packs))
    }
}

/// The deletion queue of one region.
struct Queue<'a> {
    deployment: &'a Deployment,
    volume: &'a str,
    /// Each zone keeps its own part of the queue.
    zones: &'a [Observer],
    region: &'a RegionSpec,
    /// Whether the volume may have blocks of JuiceFS.
    is_loaded: bool,
    /// How long the cluster that keeps the queue may be silent.
    silent_max: Duration,
}

/// The blocks of a queue that were dropped up to some point.
#[derive(Default)]
struct Dropped {
    garbage: Garbage,
    /// That point in each zone.
    through: Vec<LogIndex>,
    lease_seconds: u64,
}

/// What has become of one region's queue.
struct Outcome {
    garbage: RegionGarbage,
    /// Is set if free blocks were to be deleted and are still there.
    stuck: Option<Error>,
}

impl Queue<'_> {
    async fn collect(self, listing: Option<&FullSyncView>, delete: bool) -> Result<Outcome, Error> {
        // A bucket that could not be listed takes no deletions either.
        let waits = delete && listing.is_some();
        let unadopted = if self.is_loaded && listing.is_some() { self.unadopted().await } else { None };
        let foreign = unadopted.as_ref().map(|bucket| bucket.ids.clone());
        let own = match unadopted.filter(|_| waits) {
            Some(bucket) => Some((bucket.own_blocks().await?, bucket)),
            None => None,
        };
        let first = self.read(&[]).await?;
        let garbage = if waits { self.drained(&first).await? } else { first.garbage.clone() };
        let (before, after) = (first.garbage.dropped, garbage.dropped);
        let mut deleted = decrease(before, after);
        if let Some((own_before, bucket)) = own {
            // Blocks that were written meanwhile make this too small, and never too large.
            let gone = decrease(own_before, bucket.own_blocks().await?);
            deleted = Amount { blocks: deleted.blocks.min(gone.blocks), bytes: deleted.bytes.min(gone.bytes) };
        }
        // A dry run counts the objects of dropped blocks among the unknown ones.
        let unknown_objects = listing.map(|listing| listing.unknown.saturating_sub(if delete { 0 } else { before.blocks }));
        let garbage = match foreign {
            Some(ids) => self.read_own(&first.through, ids).await?,
            None => garbage,
        };
        let region = self.region.name.clone();
        let stuck = (waits && garbage.free.blocks > 0).then(|| {
            let fix = "`farshore replication status` shows whether the region is paused or its bucket refuses deletions";
            Error::failed(format!("the objects that nothing holds in {region} are not being deleted"), fix)
        });
        Ok(Outcome { garbage: RegionGarbage { region, garbage, deleted, unknown_objects }, stuck })
    }

    /// The region's bucket, if blocks of JuiceFS stay in it. Tells the operator so.
    async fn unadopted(&self) -> Option<Unadopted<'_>> {
        let found = Unadopted::of(self.deployment, self.region, self.volume).await;
        let (region, volume) = (&self.region.name, self.volume);
        self.deployment.context.note(&match &found {
            Ok(None) => return None,
            Ok(Some(_)) => format!("{region}: the objects of JuiceFS stay until `farshore adopt {volume}`"),
            Err(error) => format!("{region}: the figures may count objects of JuiceFS that stay: {}", error.what),
        });
        found.ok().flatten()
    }

    /// Waits while the blocks of `first` are deleted. Later drops are left out, so that the wait ends on a busy volume too.
    async fn drained(&self, first: &Dropped) -> Result<Garbage, Error> {
        let what = format!("the deletions in {}", self.region.name);
        let progress = self.deployment.context.task(&what, Unit::Steps, Some(first.garbage.dropped.blocks));
        let wait = self.deployment.context.wait(what, self.deployment.context.limit(Duration::MAX));
        let lease = Duration::from_secs(first.lease_seconds);
        let (mut garbage, mut moved) = (first.garbage.clone(), Instant::now());
        while moved.elapsed() < patience(&garbage, lease) {
            wait.pause(reason(&garbage, lease), POLL_EVERY).await?;
            let now = self.read(&first.through).await?.garbage;
            if (now.dropped, now.free) != (garbage.dropped, garbage.free) {
                moved = Instant::now();
            }
            progress.set_position(first.garbage.dropped.blocks.saturating_sub(now.dropped.blocks));
            garbage = now;
        }
        Ok(garbage)
    }

    /// Adds up all pages of the queue, of the blocks that were dropped up to `through`, or else up to now.
    async fn read(&self, through: &[LogIndex]) -> Result<Dropped, Error> {
        let reads: Vec<_> =
            self.zones.iter().enumerate().map(|(at, zone)| self.read_zone(zone, through.get(at).copied())).collect();
        let mut all = Dropped::default();
        for page in try_join_all(reads).await? {
            all.garbage.absorb(page.garbage);
            all.through.push(page.through);
            all.lease_seconds = page.lease_seconds;
        }
        Ok(all)
    }

    async fn read_zone(&self, zone: &Observer, through: Option<LogIndex>) -> Result<GarbagePage, Error> {
        let mut all = self.page(zone, move |region| AdminCall::Garbage { region, through, after: None }).await?;
        while all.next.is_some() {
            let (through, after) = (Some(all.through), all.next);
            let page = self.page(zone, move |region| AdminCall::Garbage { region, through, after }).await?;
            all.garbage.absorb(page.garbage);
            all.next = page.next;
        }
        Ok(all)
    }

    /// The same without the slices of JuiceFS.
    async fn read_own(&self, through: &[LogIndex], foreign: Range<u64>) -> Result<Garbage, Error> {
        let (mut all, mut at, mut after) = (Garbage::default(), 0, None);
        while let Some(zone) = self.zones.get(at) {
            let (through, foreign) = (Some(through[at]), &foreign);
            let page =
                self.page(zone, move |region| AdminCall::OwnGarbage { region, through, after, foreign: foreign.clone() }).await?;
            all.absorb(page.garbage);
            after = page.next;
            at += usize::from(after.is_none());
        }
        Ok(all)
    }

    async fn page(&self, zone: &Observer, call: impl Fn(Option<String>) -> AdminCall + Copy) -> Result<GarbagePage, Error> {
        let keeper = format!("the cluster that keeps the ledger of {}", self.region.name);
        let wait = self.deployment.context.wait_for_answer(keeper, self.silent_max);
        Ok(wait.retry(|| zone.caller.ask_keeper(self.region, call)).await?.try_into()?)
    }
}

fn decrease(before: Amount, after: Amount) -> Amount {
    Amount { blocks: before.blocks.saturating_sub(after.blocks), bytes: before.bytes.saturating_sub(after.bytes) }
}

/// Why the blocks of a queue are still there.
fn reason(garbage: &Garbage, lease: Duration) -> String {
    let why = match garbage.free.blocks {
        0 => "a region has yet to catch up; see `farshore lag`".to_owned(),
        _ => format!("a free block stays for one session lease ({} s), because clients may still read it", lease.as_secs()),
    };
    format!("{} left; {why}", counted(garbage.dropped.blocks, "block"))
}

/// How long a queue with this garbage may stay as it is before the wait for it ends.
fn patience(garbage: &Garbage, lease: Duration) -> Duration {
    if garbage.free.blocks > 0 {
        lease + DELETIONS_STILL_MAX
    } else if garbage.holds.iter().any(|hold| matches!(hold.holder, Holder::Region | Holder::Sources)) {
        REGION_STILL_MAX
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::garbage::Hold;

    #[test]
    fn only_free_blocks_and_regions_are_waited_for() {
        let (amount, lease) = (Amount { blocks: 1, bytes: 5 }, Duration::from_secs(60));
        let held =
            |holder| Garbage { dropped: amount, free: Amount::default(), holds: vec![Hold { holder, region: None, amount }] };
        assert_eq!(patience(&held(Holder::Backups), lease), Duration::ZERO);
        assert_eq!(patience(&held(Holder::Region), lease), REGION_STILL_MAX);
        assert!(patience(&Garbage { free: amount, ..held(Holder::Backups) }, lease) > lease);
        assert!(reason(&held(Holder::Region), lease).starts_with("1 block left; a region"));
        assert!(reason(&Garbage { free: amount, ..held(Holder::Region) }, lease).contains("session lease (60 s)"));
    }
}
