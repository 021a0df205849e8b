//! The scheduler of one region: the leader's memory around the pure dispatcher of `farshore-syncer`. It knows who copies into the
//! region's bucket, and how fast that goes. Events in one scheduler do not hold up the others.

#[cfg(test)]
mod tests;

use super::listing::Listings;
use super::scrubbing::answer_of;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::scrub::{Reader, Scrubber};
use farshore_syncer::{Class, Completion, CopyRate, Dispatcher, Forecast, Lease, LocalOp, Sample, TaskKind};
use farshore_types::{
    BlockKey, Control, Incarnation, LocalTime, Reason, RegionId, RegionRecord, SessionId, TRANSFER_COST, TaskId, Uuid,
};
use farshore_wire::parts::{Part, Parts};
use farshore_wire::v1::{self, completion::Result as Done, hello::Scrubs};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a worker keeps a task without progress.
pub const LEASE: Duration = Duration::from_secs(30);

/// A connected worker's capacity, and the region that it is in.
#[derive(Clone, Debug)]
pub struct WorkerOffer {
    pub region: RegionId,
    pub capacity: v1::Capacity,
    pub scrubs: Scrubs,
}

/// Counters of one worker, for status views.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkerTally {
    pub slots: u32,
    pub done: u64,
    pub done_bytes: u64,
    pub rejected: u64,
}

/// A leader's memory of the tasks for one region's bucket.
pub(crate) struct Scheduler {
    region: RegionId,
    /// The other regions whose workers copy into the bucket; empty means all regions.
    workers_from: Vec<RegionId>,
    /// Whether the ledger is shared state.
    is_shared: bool,
    pub dispatcher: Dispatcher,
    tasks: BTreeMap<TaskId, Lease>,
    /// The bytes moved by each copy that is not in the ledger yet.
    moved: BTreeMap<TaskId, u64>,
    rate: CopyRate,
    /// Whether the ledger is still entering the history, so that it does not know yet how much is owed.
    is_counting: bool,
    workers: BTreeMap<SessionId, WorkerTally>,
    /// Since when there is work for workers, and none has moved or answered anything.
    waits_since: Option<LocalTime>,
    pub listings: Listings,
    pub scrubber: Scrubber,
}

impl Scheduler {
    pub fn new(region: &RegionRecord) -> Scheduler {
        Scheduler {
            region: region.id,
            workers_from: region.workers_from.clone(),
            is_shared: region.cluster.is_none(),
            dispatcher: Dispatcher::new(LEASE.as_micros() as u64),
            tasks: BTreeMap::new(),
            moved: BTreeMap::new(),
            rate: CopyRate::default(),
            is_counting: false,
            workers: BTreeMap::new(),
            waits_since: None,
            listings: Listings::default(),
            scrubber: Scrubber::default(),
        }
    }

    /// Updates the regions whose workers copy into the bucket. Returns whether they changed; the caller must then repeat all offers.
    pub fn follow(&mut self, region: &RegionRecord) -> bool {
        let has_changed = self.workers_from != region.workers_from;
        self.workers_from.clone_from(&region.workers_from);
        has_changed
    }

    /// Records how many tasks a worker takes for this bucket: none if it is in a region that does not copy into it.
    pub fn offer(&mut self, worker: SessionId, offer: &WorkerOffer) {
        let of_bucket = self.workers_from.is_empty() || offer.region == self.region || self.workers_from.contains(&offer.region);
        let slots = if of_bucket { offer.capacity.slots_for(self.region) } else { 0 };
        self.workers.entry(worker).or_default().slots = slots;
        self.dispatcher.offer(worker, slots);
        if offer.region == self.region && !self.is_shared {
            self.dispatcher.prefer(worker);
        }
        let reader = Reader { is_far: offer.region != self.region, is_stopgap: offer.scrubs == Scrubs::AsStopgap };
        self.scrubber.offer(worker, (slots > 0 && offer.scrubs != Scrubs::Never).then_some(reader));
    }

    /// Removes a disconnected worker.
    pub fn withdraw(&mut self, worker: SessionId) {
        self.dispatcher.withdraw(worker);
        self.scrubber.withdraw(worker);
        self.workers.remove(&worker);
    }

    /// All workers that may copy into this bucket, with their counters and number of leases.
    pub fn workers(&self) -> impl Iterator<Item = (SessionId, WorkerTally, u32)> {
        let used = self
            .workers
            .iter()
            .filter(|(worker, tally)| **tally != WorkerTally::default() || self.dispatcher.leased_to(**worker) > 0);
        used.map(move |(worker, tally)| (*worker, *tally, self.dispatcher.leased_to(*worker)))
    }

    /// How long each part of the copying has made no progress.
    pub fn parts(&self, now: LocalTime) -> Parts {
        let waits = [
            (Part::Workers, self.waits_since),
            (Part::Deleter, self.dispatcher.deletions_fail_since(now)),
            (Part::FullSync, self.listings.fails_since(now)),
        ];
        waits.into_iter().map(|(part, since)| crate::heartbeats::entry(part, since, now)).collect()
    }

    /// How fast copies go, and when they will be done.
    pub fn forecast(&self) -> Forecast {
        let forecast = self.rate.forecast();
        Forecast { seconds_left: forecast.seconds_left.filter(|_| !self.is_counting), ..forecast }
    }

    /// The number of blocks that cannot be copied now, by reason, if the ledger does not say so.
    pub fn failing(&self) -> BTreeMap<Reason, u64> {
        if self.is_shared { self.dispatcher.failing() } else { BTreeMap::new() }
    }

    /// Keeps the lease of a task that has moved `bytes` in all, if the worker holds it here.
    pub fn progress(&mut self, worker: SessionId, task: TaskId, bytes: u64, now: LocalTime) {
        if !self.dispatcher.progress(worker, task, now) {
            return self.scrubber.progress(task, now + LEASE.as_micros() as u64);
        }
        self.waits_since = None;
        if let Some(Lease { kind: TaskKind::Copy { block, .. }, .. }) = self.tasks.get(&task) {
            self.moved.insert(task, bytes.min(u64::from(block.size)));
        }
    }

    /// Gives free slots their next tasks. `ledger` is the region's.
    pub fn next_leases(
        &mut self,
        ledger: &dyn KvRead,
        now: LocalTime,
        random: &mut dyn FnMut() -> TaskId,
    ) -> Result<Vec<(SessionId, Lease)>, StorageError> {
        self.sample(ledger, now)?;
        let leases = self.dispatcher.next_leases(ledger, now, random)?;
        self.tasks.extend(leases.iter().map(|(_, lease)| (lease.task, lease.clone())));
        // No worker answers a task whose lease has ended.
        if self.tasks.len() > 2 * self.dispatcher.leases() + 1024 {
            let Scheduler { dispatcher, tasks, .. } = self;
            tasks.retain(|task, _| dispatcher.holder(*task).is_some());
        }
        Ok(leases)
    }

    /// Takes a sample of the ledger's figures when it is time, and tells the dispatcher what all copies have moved.
    fn sample(&mut self, ledger: &dyn KvRead, now: LocalTime) -> Result<(), StorageError> {
        if !self.rate.is_due(now) {
            return Ok(());
        }
        // A completed copy stays leased until it is in the ledger, so its bytes are counted once.
        let Scheduler { dispatcher, moved, .. } = self;
        moved.retain(|task, _| dispatcher.holder(*task).is_some());
        let running: u64 = moved.values().sum();
        let counters = farshore_syncer::counters(ledger)?;
        let copied = counters.copied.bytes.0 + running;
        self.dispatcher.look(now, copied + counters.copied.blocks * TRANSFER_COST);
        // The history becomes owed all at once, which says nothing about how fast programs write.
        if std::mem::replace(&mut self.is_counting, farshore_syncer::history(ledger)?.pending) && !self.is_counting {
            self.rate = CopyRate::default();
        }
        let owed = counters.owed_total().bytes.0 + counters.damaged.bytes.0;
        let is_paused = farshore_syncer::pause(ledger)?.is_some();
        let lacks_workers = self.dispatcher.offering() == 0 && (owed > 0 || self.dispatcher.has_upkeep(ledger)?);
        let waits = !is_paused && (self.dispatcher.awaits_answers() || lacks_workers);
        self.waits_since = waits.then(|| self.waits_since.unwrap_or(now));
        let (owed, owed_ever) = (owed.saturating_sub(running), counters.owed_ever.bytes.0);
        self.rate.note(Sample { at: now, copied, owed, owed_ever, is_paused });
        Ok(())
    }

    /// The entry that records a newer bucket, if one of these answers names one. To be called before [`Scheduler::answer`].
    pub fn newer_bucket(&self, completions: &[v1::Completion]) -> Option<Control> {
        completions.iter().find_map(|completion| {
            let Some(Done::Identified(found)) = &completion.result else { return None };
            let lease = self.tasks.get(&task_id(&completion.task)?).filter(|lease| lease.kind == TaskKind::Identify)?;
            let (incarnation, bucket) = (Incarnation(found.incarnation), Uuid(found.bucket[..].try_into().ok()?));
            let replacement = Control::ReplaceBucket { region: self.region, incarnation, bucket, address: found.address.clone() };
            (incarnation > lease.bucket.incarnation).then_some(replacement)
        })
    }

    /// Takes a worker's answers to the tasks of this scheduler, and returns the changes of the ledger that follow from them.
    pub fn answer(&mut self, worker: SessionId, completions: &[v1::Completion], now: LocalTime) -> Vec<LocalOp> {
        let mut answered = CompletionBatch::default();
        for completion in completions {
            if let Some((task, done)) = task_id(&completion.task).zip(completion.result.as_ref())
                && self.scrubber.has_leased(task)
            {
                self.scrubber.answer(task, answer_of(done), now);
            }
            let Some(lease) = task_id(&completion.task).and_then(|task| self.tasks.remove(&task)) else { continue };
            let Some(done) = &completion.result else { continue };
            self.waits_since = None;
            if let (TaskKind::Copy { block, .. }, Done::Copied(_)) = (&lease.kind, done) {
                self.moved.insert(lease.task, u64::from(block.size));
            }
            answered.add(&mut self.dispatcher, &lease, done, now);
        }
        if let Some(tally) = self.workers.get_mut(&worker) {
            tally.done += answered.copied.len() as u64;
            tally.done_bytes += answered.copied.iter().map(|copy| u64::from(copy.block.size)).sum::<u64>();
        }
        if self.is_shared {
            // Every cluster stores the entries of a shared ledger. A bucket that is down for a week must not fill their logs.
            answered.failing.clear();
        }
        answered.ops()
    }

    /// Records that the ledger has applied or refused a worker's results. The blocks are leased again if they are still owed.
    pub fn applied(&mut self, worker: SessionId, blocks: &[BlockKey], rejected: usize) {
        blocks.iter().for_each(|block| self.dispatcher.release(*block));
        if let Some(tally) = self.workers.get_mut(&worker) {
            tally.rejected += rejected as u64;
        }
    }
}

pub(crate) fn task_id(bytes: &[u8]) -> Option<TaskId> {
    bytes.try_into().ok().map(TaskId)
}

/// The completions of one frame, grouped by the entries that they become. Leases from before and after a bucket was replaced may come
/// in one frame, so blocks are grouped by the incarnation that their worker saw (law 12).
#[derive(Default)]
struct CompletionBatch {
    copied: Vec<Completion>,
    absent: BTreeMap<Incarnation, Vec<BlockKey>>,
    deleted: BTreeMap<Incarnation, Vec<BlockKey>>,
    failing: Vec<LocalOp>,
    identified: Option<LocalOp>,
}

impl CompletionBatch {
    fn add(&mut self, dispatcher: &mut Dispatcher, lease: &Lease, done: &Done, now: LocalTime) {
        let incarnation = lease.bucket.incarnation;
        match (&lease.kind, done) {
            (_, Done::Failed(failure)) => self.failing.extend(dispatcher.failed(lease.task, reason_of(&failure.reason), now)),
            (TaskKind::Copy { block, .. }, Done::Copied(copied)) => {
                dispatcher.copied(lease, now);
                let v1::Copied { length, crc32c, .. } = *copied;
                self.copied.push(Completion { task: lease.task, block: *block, length, crc32c, incarnation });
            }
            // A damaged block is known to be missing here. The answer `Absent` says that no source has it either.
            (TaskKind::Copy { class: Class::Repair, .. }, Done::Absent(_)) => {
                self.failing.extend(dispatcher.failed(lease.task, Reason::NoSource, now));
            }
            (TaskKind::Copy { block, .. }, Done::Absent(_)) => {
                dispatcher.done(lease.task);
                self.absent.entry(incarnation).or_default().push(*block);
            }
            (TaskKind::Delete { block }, Done::Deleted(_)) => {
                dispatcher.done(lease.task);
                self.deleted.entry(incarnation).or_default().push(*block);
            }
            (TaskKind::Identify, Done::Identified(found)) => {
                dispatcher.identified(lease.task);
                self.identified = (found.incarnation == incarnation.0).then_some(LocalOp::Identified { incarnation });
            }
            (kind, done) => tracing::warn!(?kind, ?done, "a worker's answer does not fit its task"),
        }
    }

    fn ops(self) -> Vec<LocalOp> {
        let CompletionBatch { copied, absent, deleted, failing, identified } = self;
        let mut ops = failing;
        ops.extend(identified);
        if !copied.is_empty() {
            ops.push(LocalOp::Completions(copied));
        }
        ops.extend(absent.into_iter().map(|(incarnation, blocks)| LocalOp::Absent { blocks, incarnation }));
        ops.extend(deleted.into_iter().map(|(incarnation, blocks)| LocalOp::Deleted { blocks, incarnation }));
        ops
    }
}

/// Parses a worker's reason. One that this node does not know counts as `Other`.
fn reason_of(label: &str) -> Reason {
    Reason::ALL.iter().copied().find(|reason| reason.label() == label).unwrap_or(Reason::Other)
}
