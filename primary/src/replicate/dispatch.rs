//! Leases copies, deletions and listings to clients that offered capacity: a [`Scheduler`] for each region whose ledger this cluster
//! keeps. A lost lease costs one duplicate copy, nothing else.

#[cfg(test)]
mod tests;

use super::ledgers::{self, Ledgers};
use super::scheduler::{LEASE, Scheduler, WorkerOffer, WorkerTally, task_id};
use crate::consensus::NodeDeps;
use crate::consensus::raft::types::LocalAnswer;
use crate::host::SharedHost;
use crate::machine::state::{State, Stopped};
use crate::node::Node;
use crate::serve::ingress::ClientRegistry;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::{Class, DeletionWindow, Lease, LocalOp, TaskKind};
use farshore_types::topology::ScrubSpec;
use farshore_types::{BlockKey, LocalTime, LogIndex, Reason, RegionId, RegionRecord, SessionId, SliceId, TaskId, VolumeRecord};
use farshore_wire::parts::{Part, Parts};
use farshore_wire::v1::{self, lease::Kind, server_frame::Frame};
use farshore_wire::view::RegionFigures;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

/// Longest pause between two searches for work.
const POLL: Duration = Duration::from_millis(100);

/// A region's totals of copies and fallback reads since this node started, whether it led or not.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    copied_blocks: u64,
    copied_bytes: u64,
    /// Blocks that readers fetched from another region.
    fallback_blocks: u64,
}

#[derive(Default)]
pub(crate) struct Inner {
    /// The offers of the connected clients. A client sends its offer only once, and a scheduler may open later.
    offers: BTreeMap<SessionId, WorkerOffer>,
    schedulers: BTreeMap<RegionId, Scheduler>,
    totals: BTreeMap<RegionId, Totals>,
}

/// The dispatcher of one node.
pub struct Dispatch {
    memory: Mutex<Inner>,
    pub(crate) ledgers: Arc<Ledgers>,
    pub(crate) state: State,
    pub(super) host: SharedHost,
    pub(crate) registry: Arc<ClientRegistry>,
    /// Without it, no scrub begins by itself.
    pub(crate) scrub: OnceLock<ScrubSpec>,
}

impl Dispatch {
    pub(crate) fn new(deps: &NodeDeps, registry: Arc<ClientRegistry>, ledgers: Arc<Ledgers>) -> Self {
        let (state, host) = (deps.state.clone(), deps.host.clone());
        Dispatch { memory: Mutex::default(), ledgers, state, host, registry, scrub: OnceLock::new() }
    }

    pub(crate) fn inner(&self) -> MutexGuard<'_, Inner> {
        self.memory.lock().expect("no one panics while holding the dispatcher")
    }

    /// Closes all schedulers, when this node begins or ceases to lead. They open again with the offers of the connected clients.
    pub fn reset(&self) {
        self.inner().schedulers.clear();
    }

    /// Records what a client offers.
    pub fn offer(&self, worker: SessionId, offer: WorkerOffer) {
        let mut inner = self.inner();
        inner.schedulers.values_mut().for_each(|scheduler| scheduler.offer(worker, &offer));
        inner.offers.insert(worker, offer);
    }

    /// Keeps the leases of tasks that made progress.
    pub fn progress(&self, worker: SessionId, tasks: &[v1::TaskProgress], now: LocalTime) {
        let mut inner = self.inner();
        for progress in tasks {
            let Some(task) = task_id(&progress.task) else { continue };
            inner.schedulers.values_mut().for_each(|scheduler| scheduler.progress(worker, task, progress.bytes, now));
        }
    }

    /// Removes a disconnected client.
    pub fn forget(&self, worker: SessionId) {
        let mut inner = self.inner();
        inner.schedulers.values_mut().for_each(|scheduler| scheduler.withdraw(worker));
        inner.offers.remove(&worker);
    }

    /// Copies these blocks into a region's bucket first, because a reader there had to fetch them from another one.
    pub fn prioritise(&self, region: RegionId, blocks: &[v1::Block]) {
        let mut inner = self.inner();
        let Inner { schedulers, totals, .. } = &mut *inner;
        let Some(scheduler) = schedulers.get_mut(&region) else { return };
        totals.entry(region).or_default().fallback_blocks += blocks.len() as u64;
        blocks.iter().for_each(|block| scheduler.dispatcher.prioritise(key_of(block)));
    }

    /// Records that blocks from the index `lowest` on became owed in a region.
    pub fn owed_again(&self, region: RegionId, lowest: LogIndex) {
        if let Some(scheduler) = self.inner().schedulers.get_mut(&region) {
            scheduler.dispatcher.owed_again(lowest);
        }
    }

    /// Restarts the schedulers' scans after a rewind: blocks that the schedulers have passed already may be owed again.
    pub fn rewound(&self) {
        self.inner().schedulers.values_mut().for_each(|scheduler| scheduler.dispatcher.owed_again(LogIndex(0)));
    }

    /// Sets the limits of deletion, which are the same for all buckets (law 14).
    pub fn allow_deletions(&self, window: DeletionWindow) {
        self.inner().schedulers.values_mut().for_each(|scheduler| scheduler.dispatcher.allow_deletions(window));
    }

    /// The workers that copy into a region's bucket, with their counters and number of leases, for status views.
    pub fn workers(&self, region: RegionId) -> Vec<(SessionId, WorkerTally, u32)> {
        self.inner().schedulers.get(&region).map(|scheduler| scheduler.workers().collect()).unwrap_or_default()
    }

    /// The number of blocks that cannot be copied into a region's bucket now, by reason, if the ledger does not say so.
    pub fn failing(&self, region: RegionId) -> BTreeMap<Reason, u64> {
        self.inner().schedulers.get(&region).map(Scheduler::failing).unwrap_or_default()
    }

    /// How long each part of the copying into a region's bucket has got nothing done. Only the leader has any.
    pub fn parts(&self, region: RegionId) -> Parts {
        self.inner().schedulers.get(&region).map(|scheduler| scheduler.parts(self.host.boot_us())).unwrap_or_default()
    }

    /// Adds to a region's figures what only the leader knows.
    pub fn add_figures(&self, region: RegionId, figures: &mut RegionFigures) {
        let inner = self.inner();
        let Totals { copied_blocks, copied_bytes, fallback_blocks } = inner.totals.get(&region).copied().unwrap_or_default();
        figures.copied_blocks_total = copied_blocks;
        figures.copied_bytes_total = copied_bytes;
        figures.fallback_blocks_total = fallback_blocks;
        let Some(scheduler) = inner.schedulers.get(&region) else { return };
        let forecast = scheduler.forecast();
        figures.copy_bytes_per_second = forecast.bytes_per_second;
        figures.copy_seconds_left = forecast.seconds_left;
        figures.workers = scheduler.dispatcher.offering() as u64;
        for (reason, count) in scheduler.failing() {
            figures.blocks_failing += count;
            *figures.failing.entry(reason.label().to_owned()).or_default() += count;
        }
    }
}

impl Inner {
    /// The scheduler of a region whose ledger this cluster keeps. Opens it if there is none.
    pub fn scheduler(&mut self, region: &RegionRecord) -> &mut Scheduler {
        let Inner { offers, schedulers, .. } = self;
        let is_new = !schedulers.contains_key(&region.id);
        let scheduler = schedulers.entry(region.id).or_insert_with(|| Scheduler::new(region));
        if scheduler.follow(region) || is_new {
            offers.iter().for_each(|(worker, offer)| scheduler.offer(*worker, offer));
        }
        scheduler
    }

    /// The open scheduler of a region.
    pub fn open_scheduler(&mut self, region: RegionId) -> Option<&mut Scheduler> {
        self.schedulers.get_mut(&region)
    }

    /// The region whose scheduler has leased this task.
    pub fn region_of(&self, task: TaskId) -> Option<RegionId> {
        self.schedulers.iter().find(|(_, scheduler)| scheduler.dispatcher.holder(task).is_some()).map(|(region, _)| *region)
    }
}

fn key_of(block: &v1::Block) -> BlockKey {
    BlockKey { slice: SliceId(block.slice), index: block.index, size: block.size }
}

/// Hands out leases while this node leads. Ends when the node is dropped.
pub async fn run(node: Weak<Node>) {
    loop {
        let Some(strong) = node.upgrade() else { return };
        if strong.registry.stop_reason().is_some() {
            return;
        }
        strong.begin(Part::Dispatcher).await;
        if strong.consensus.is_leader() && strong.dispatch.hand_out().is_err() {
            return;
        }
        strong.alive(Part::Dispatcher);
        let (host, registry) = (strong.host.clone(), strong.registry.clone());
        drop(strong);
        // New work wakes this loop. The timeout finds tasks whose backoff or lease has ended.
        tokio::select! {
            biased;
            () = registry.work.notified() => {}
            () = host.pause(POLL) => {}
        }
    }
}

impl Dispatch {
    fn hand_out(&self) -> Result<(), Stopped> {
        let by_worker = self.state.read(|kv| {
            let mut by_worker: BTreeMap<SessionId, Vec<v1::Lease>> = BTreeMap::new();
            let Some(volume) = farshore_meta::volume(kv)? else { return Ok(by_worker) };
            for (worker, lease) in self.next_leases(kv)? {
                by_worker.entry(worker).or_default().push(message(kv, &volume, &lease)?);
            }
            Ok(by_worker)
        })?;
        for (worker, leases) in by_worker {
            self.registry.send(worker, Frame::Leases(v1::Leases { leases }));
        }
        Ok(())
    }

    /// Gives free slots their next tasks, from each scheduler in turn.
    pub(crate) fn next_leases(&self, kv: &dyn KvRead) -> Result<Vec<(SessionId, Lease)>, StorageError> {
        let now = self.host.boot_us();
        let regions = self.ledgers.regions(kv)?;
        let mut inner = self.inner();
        inner.schedulers.retain(|open, _| regions.iter().any(|region| region.id == *open));
        let mut leases = vec![];
        for region in &regions {
            let scheduler = inner.scheduler(region);
            let mut random = || TaskId(self.host.random());
            let next = ledgers::read(kv, region.id, |ledger| scheduler.next_leases(ledger, now, &mut random))?;
            leases.extend(next.into_iter().flatten());
            let (scrubber, times) = (&mut scheduler.scrubber, (now, self.host.wall_us()));
            let reads = |ledger: &dyn KvRead| scrubber.next_leases(ledger, times, LEASE.as_micros() as u64, &mut random);
            leases.extend(ledgers::read(kv, region.id, reads)?.into_iter().flatten());
        }
        Ok(leases)
    }

    /// Proposes a worker's completions as changes of the ledgers.
    pub async fn complete(self: &Arc<Self>, worker: SessionId, completions: Vec<v1::Completion>) {
        let now = self.host.boot_us();
        let mut changes: Vec<(RegionId, LocalOp)> = vec![];
        for (region, scheduler) in &mut self.inner().schedulers {
            if let Some(replacement) = scheduler.newer_bucket(&completions) {
                let ledgers = self.ledgers.clone();
                self.host.spawn(async move { ledgers.adopt(replacement).await });
            }
            changes.extend(scheduler.answer(worker, &completions, now).into_iter().map(|op| (*region, op)));
        }
        // The worker's slots are free. Its next leases need not wait until the results are committed.
        self.registry.work.notify_one();
        for (region, op) in changes {
            let dispatch = self.clone();
            self.host.spawn(async move { dispatch.apply_completions(worker, region, op).await });
        }
    }

    async fn apply_completions(self: Arc<Self>, worker: SessionId, region: RegionId, op: LocalOp) {
        let blocks = blocks_of(&op);
        if matches!(op, LocalOp::Completions(_)) {
            // The read fails only while the node is stopping.
            let _ = self.state.read(|kv| self.record_ages(kv, region, &blocks));
        }
        // A lost or refused completion has done nothing. Its blocks are leased again.
        let answer = self.ledgers.propose(region, op).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "a completion was not applied");
            LocalAnswer::default()
        });
        let rejected = answer.rejected.len();
        if rejected > 0 {
            tracing::error!(%worker, count = rejected, "a worker's evidence contradicts the metadata");
        }
        let mut inner = self.inner();
        let totals = inner.totals.entry(region).or_default();
        totals.copied_blocks += answer.copied;
        totals.copied_bytes += answer.copied_bytes;
        if let Some(scheduler) = inner.schedulers.get_mut(&region) {
            scheduler.applied(worker, &blocks, rejected);
            answer.lowest_owed.into_iter().for_each(|lowest| scheduler.dispatcher.owed_again(lowest));
        }
        let revoked = inner.schedulers.get_mut(&region).map(|scheduler| scheduler.dispatcher.take_revoked());
        drop(inner);
        for (slower, task) in revoked.into_iter().flatten() {
            self.registry.send(slower, Frame::Revoked(v1::Revoked { tasks: vec![task.0.to_vec().into()] }));
        }
        self.registry.work.notify_one();
    }

    /// Records how long these copied blocks were owed. Skips blocks of the history, which were old from the start.
    fn record_ages(&self, kv: &dyn KvRead, region: RegionId, blocks: &[BlockKey]) -> Result<(), StorageError> {
        let (volume, now) = (farshore_meta::volume(kv)?, self.host.wall_us());
        let Some(volume) = volume else { return Ok(()) };
        let Some(record) = volume.region_by_id(region) else { return Ok(()) };
        let rows = |ledger: &dyn KvRead| blocks.iter().map(|block| farshore_syncer::owed(ledger, *block)).collect();
        let rows: Vec<_> = ledgers::read(kv, region, rows)?.unwrap_or_default();
        for (_, row) in rows.into_iter().flatten().filter(|(_, row)| row.class == Class::Live) {
            crate::telemetry::copied(&volume.name, &record.name, now.saturating_sub(row.time.0));
        }
        Ok(())
    }
}

fn blocks_of(op: &LocalOp) -> Vec<BlockKey> {
    match op {
        LocalOp::Completions(items) => items.iter().map(|item| item.block).collect(),
        LocalOp::Absent { blocks, .. } | LocalOp::Deleted { blocks, .. } => blocks.clone(),
        _ => vec![],
    }
}

/// Whether the copy of a block has met other bytes, and the block is from before a failover. A history that has ended may have issued its
/// id too, so the copy becomes a repair, which replaces the object (law 16). An object with an id of the present slots is never replaced
/// in this way: this cluster may be the one that has lost entries.
fn is_name_taken(kv: &dyn KvRead, region: RegionId, block: BlockKey) -> Result<bool, StorageError> {
    let row = ledgers::read(kv, region, |ledger| farshore_syncer::owed(ledger, block))?.flatten();
    let has_met_other_bytes = row.is_some_and(|(_, row)| matches!(row.reason, Some(Reason::Checksum | Reason::Evidence)));
    Ok(has_met_other_bytes && !farshore_meta::header(kv)?.slot_is_open(block.slice.slot()))
}

/// Encodes a lease for its worker, which tries the sources in order, the origin first (law 16).
fn message(kv: &dyn KvRead, volume: &VolumeRecord, lease: &Lease) -> Result<v1::Lease, StorageError> {
    let mut message = v1::Lease {
        task: lease.task.0.to_vec().into(),
        target_region: u32::from(lease.bucket.region.0),
        target_incarnation: Some(lease.bucket.incarnation.0),
        valid_ms: LEASE.as_millis() as u32,
        ..Default::default()
    };
    let block = match &lease.kind {
        TaskKind::Copy { block, head_first, class } => {
            message.kind = Kind::Copy.into();
            message.head_first = *head_first;
            if *head_first {
                let slice = farshore_meta::slice_record(kv, block.slice)?;
                message.stored_length = slice.and_then(|slice| slice.stored_lengths.get(block.index as usize).copied());
            }
            if *class == Class::Repair || is_name_taken(kv, lease.bucket.region, *block)? {
                let slice = farshore_meta::slice_record(kv, block.slice)?;
                message.expected_crc32c = slice.and_then(|slice| slice.checksums.get(block.index as usize).copied());
            }
            message.source_regions = sources(kv, volume, *block, lease.bucket.region)?;
            *block
        }
        TaskKind::Delete { block } => {
            message.kind = Kind::Delete.into();
            *block
        }
        TaskKind::Scrub { block } => {
            message.kind = Kind::Scrub.into();
            *block
        }
        TaskKind::Identify => {
            message.kind = Kind::Identify.into();
            return Ok(message);
        }
        TaskKind::List { after, .. } => {
            message.kind = Kind::List.into();
            message.list_after = after.clone().unwrap_or_default();
            return Ok(message);
        }
    };
    message.block = Some(v1::Block { slice: block.slice.0, index: block.index, size: block.size });
    Ok(message)
}

fn sources(kv: &dyn KvRead, volume: &VolumeRecord, block: BlockKey, target: RegionId) -> Result<Vec<u32>, StorageError> {
    let origin = farshore_meta::slice_record(kv, block.slice)?.and_then(|record| record.origin).map(|bucket| bucket.region);
    let mut regions: Vec<RegionId> = volume.present().map(|region| region.id).filter(|id| *id != target).collect();
    regions.sort_by_key(|id| Some(*id) != origin);
    Ok(regions.into_iter().map(|id| u32::from(id.0)).collect())
}
