//! The dispatcher decides which worker copies what next. It lives in the leader's memory; losing it costs only duplicate copies.
//!
//! Order: slow copies of other workers (`stragglers`), blocks that readers wait for, owed blocks by add index (which advances the watermark) in turns with those of the `goal`, damaged blocks, deletions,
//! and then the listing. A cursor remembers which owed rows were handed out, so a lease costs O(log n) and never scans the
//! backlog. A block behind the cursor that needs a new lease (because its lease expired, or its backoff is over) waits in
//! `ready`. A block that keeps failing waits in `backoff`, and the others go on. While the bucket is down, only one task at a
//! time probes it (`outage`).
//!
//! While a new bucket is backfilled with its history, new writes are copied first, because the backfill may take weeks.

mod goal;
mod order;
mod steering;
mod stragglers;

pub use goal::GoalState;

use crate::backoff::{BACKOFF_MIN_US, Backoff};
use crate::cursor::Cursor;
use crate::failures::Failures;
use crate::home;
use crate::leases::{Grant, Lease, LeaseTable, LeaseTarget, TaskKind};
use crate::ledger::damage::damage;
use crate::ledger::deletions::DeletionWindow;
use crate::limit::{TokenBucket, limit};
use crate::local::{self, LocalOp};
use crate::outage::Outage;
use crate::workers::{Pace, Rank, Workers};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{AdaptiveLimit, BlockKey, BucketId, LocalTime, LogIndex, Reason, SessionId, TaskId};
use goal::Goal;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The most live leases. At the limit no worker gets a new one.
pub const LEASES_MAX: usize = 65_536;
/// The most blocks in the priority queue. At the limit further blocks are copied in the normal order.
pub const PRIORITY_MAX: usize = 4096;
/// The most copies at once that [`Dispatcher::look`] allows. The other leases are for copies that wait for their commit.
const COPIES_MAX: u32 = LEASES_MAX as u32 * 3 / 4;
/// How long the dispatcher waits before it looks again for damage or deletions after finding none.
const IDLE_US: LocalTime = 1_000_000;

type OwedKey = (LogIndex, BlockKey);

/// Hands out the tasks for one region's bucket.
pub struct Dispatcher {
    lease_us: LocalTime,
    workers: Workers,
    lease_table: LeaseTable,
    expired: u64,
    revoked: Vec<(SessionId, TaskId)>,
    rate_limiter: TokenBucket,
    /// The limit on concurrent copies; `None`, and so unlimited, before the first [`Dispatcher::look`].
    copies: Option<AdaptiveLimit>,
    /// Whether the limit in `copies` has delayed a copy since the last [`Dispatcher::look`].
    was_full: bool,
    /// Every owed block up to this cursor was leased, or waits in `ready` or `backoff`.
    cursor: Cursor,
    /// Runs ahead through the new writes while `cursor` is in the history.
    new_writes: Cursor,
    goal: Option<Goal>,
    priority: VecDeque<BlockKey>,
    prioritised: BTreeSet<BlockKey>,
    ready: BTreeSet<OwedKey>,
    backoff: Backoff,
    outage: Outage,
    damage_after: Option<BlockKey>,
    repairs: VecDeque<BlockKey>,
    repairs_idle_until: LocalTime,
    window: DeletionWindow,
    deletions: VecDeque<BlockKey>,
    deletions_idle_until: LocalTime,
    /// After a failed deletion all deletions wait until this time: they are not urgent, and the next one would probably fail too.
    deletions_backoff_until: LocalTime,
    failed_deletions: Failures,
    listing: Option<(u64, Option<String>)>,
    /// The bucket's identity is not read again before this time.
    identity_idle_until: LocalTime,
}

impl Dispatcher {
    /// `lease_us`: how long a worker keeps a task without progress.
    pub fn new(lease_us: LocalTime) -> Dispatcher {
        assert!(lease_us > 0, "a lease must have a duration");
        Dispatcher {
            lease_us,
            workers: Workers::default(),
            lease_table: LeaseTable::default(),
            expired: 0,
            revoked: Vec::new(),
            rate_limiter: TokenBucket::default(),
            copies: None,
            was_full: false,
            cursor: Cursor::default(),
            new_writes: Cursor::default(),
            goal: None,
            priority: VecDeque::new(),
            prioritised: BTreeSet::new(),
            ready: BTreeSet::new(),
            backoff: Backoff::default(),
            outage: Outage::default(),
            damage_after: None,
            repairs: VecDeque::new(),
            repairs_idle_until: 0,
            window: DeletionWindow::default(),
            deletions: VecDeque::new(),
            deletions_idle_until: 0,
            deletions_backoff_until: 0,
            failed_deletions: Failures::default(),
            listing: None,
            identity_idle_until: 0,
        }
    }

    /// Sets how many tasks a worker holds at once. 0 withdraws the offer and keeps its leases.
    pub fn offer(&mut self, worker: SessionId, capacity: u32) {
        self.workers.offer(worker, capacity);
    }

    /// Lets a worker that has an offer get tasks before the distant ones.
    pub fn prefer(&mut self, worker: SessionId) {
        self.workers.set_near(worker);
    }

    /// Sets this zone's part of the volume's limit, in bytes a second. With `None`, the ledger's own limit holds.
    pub fn set_share(&mut self, share: Option<u64>) {
        self.rate_limiter.share = share;
    }

    /// Whether the copies have lately used up what the limit allows.
    pub fn is_throttled(&self, now: LocalTime) -> bool {
        now < self.rate_limiter.throttled_until
    }

    /// Adapts the limit on concurrent copies. Call it about every second; `moved` is the total of bytes copied so far.
    ///
    /// A single worker adapts to its own link, and gets as many leases as it offers slots. Several workers may share one link:
    /// with one copy each, fifty mounts would leave the changelog a fiftieth of the bandwidth. So their common limit rises only
    /// while their total throughput rises.
    pub fn look(&mut self, now: LocalTime, moved: u64) {
        let was_full = std::mem::take(&mut self.was_full);
        let limit = self.copies.get_or_insert_with(|| AdaptiveLimit::new(COPIES_MAX));
        match self.workers.slots_if_alone() {
            // The limit for several workers starts at the number of slots that a lone worker has found.
            Some(slots) => *limit = AdaptiveLimit::beginning_with(slots, COPIES_MAX),
            _ if was_full => limit.look(Duration::from_micros(now), moved, true),
            // The workers' own limits are the bottleneck, so this interval says nothing about the common limit.
            _ => limit.interrupt(),
        }
    }

    /// Whether one more copy may begin.
    fn may_copy(&mut self) -> bool {
        if self.rate_limiter.is_spent() {
            return false;
        }
        let limit = self.copies.as_ref().filter(|_| self.workers.len() > 1);
        let is_full = limit.is_some_and(|limit| self.lease_table.unanswered_copies() >= limit.get());
        self.was_full |= is_full;
        !is_full
    }

    /// Removes a lost worker and makes its tasks available at once. Tasks that it has reported as done stay leased, as
    /// [`Dispatcher::done`] says.
    pub fn withdraw(&mut self, worker: SessionId) {
        self.offer(worker, 0);
        for grant in self.lease_table.end_unanswered_of(worker) {
            self.requeue(&grant);
        }
    }

    /// Gives a block priority because a reader waits for it, if it is owed and not leased.
    pub fn prioritise(&mut self, block: BlockKey) {
        if self.priority.len() < PRIORITY_MAX
            && !self.lease_table.is_leased(LeaseTarget::Copy(block))
            && self.prioritised.insert(block)
        {
            self.priority.push_back(block);
        }
    }

    /// Blocks became owed from this add index on, perhaps behind the cursor (after a rewind, for the history, or after an
    /// undone write-off).
    pub fn owed_again(&mut self, lowest: LogIndex) {
        if lowest <= self.cursor.index() {
            self.cursor.seek(lowest);
        }
    }

    /// Sets the limits of deletion ([`crate::DeletionDelay`], law 14).
    pub fn allow_deletions(&mut self, window: DeletionWindow) {
        if window != self.window {
            self.window = window;
            self.deletions.clear();
            self.deletions_idle_until = 0;
        }
    }

    /// Looks for damage at once, because some was just listed.
    pub fn damage_listed(&mut self) {
        self.repairs_idle_until = 0;
    }

    /// Requests the bucket's listing after a name, for a full sync: its run and the name. `None`: no listing is needed.
    pub fn want_listing(&mut self, listing: Option<(u64, Option<String>)>) {
        self.lease_table.release(LeaseTarget::List);
        self.listing = listing;
    }

    /// A worker's task has made progress: its lease begins anew. Returns `false` if the worker does not hold the task.
    pub fn progress(&mut self, worker: SessionId, task: TaskId, now: LocalTime) -> bool {
        self.lease_table.extend(worker, task, now.saturating_add(self.lease_us))
    }

    /// A worker reports a copy as [done](Dispatcher::done). Fast copies cannot congest a link, so they raise the limit a little.
    pub fn copied(&mut self, lease: &Lease, now: LocalTime) {
        let began = lease.deadline_us.saturating_sub(self.lease_us);
        let took = Duration::from_micros(now.saturating_sub(began));
        if let Some(limit) = &mut self.copies {
            // The leader paces nothing, so the size does not count.
            limit.succeeded(Duration::from_micros(now), (0, took), self.was_full);
        }
        if let TaskKind::Copy { block, .. } = lease.kind {
            self.backoff.succeeded(block);
            if let Some(grant) = self.lease_table.get(lease.task) {
                self.workers.set_pace(grant.worker, Pace { bytes: block.size, took_us: now.saturating_sub(began) });
            }
        }
        self.done(lease.task);
    }

    /// A worker reports a task as done, which frees its slot. The block stays leased until [`Dispatcher::release`] confirms
    /// that the completion was applied, or until the lease expires. Then it is leased again if it is still owed.
    pub fn done(&mut self, task: TaskId) -> bool {
        let Some(grant) = self.lease_table.answer(task) else { return false };
        self.outage.ended();
        self.workers.set_failed(grant.worker, false);
        if let LeaseTarget::Delete(_) = grant.target {
            self.failed_deletions = Failures::default();
        }
        true
    }

    /// Ends the task that read the bucket's identity. If the ledger still requires the check a little later, the task is leased again.
    pub fn identified(&mut self, task: TaskId) {
        self.done(task);
        self.lease_table.end(task);
    }

    /// Ends the leases of a block after a result for it was applied (copied, absent, deleted or rejected).
    pub fn release(&mut self, block: BlockKey) {
        let copy = self.release_copies(block);
        self.lease_table.release(LeaseTarget::Delete(block));
        self.backoff.forget(block);
        if let Some(grant) = copy {
            self.requeue(&grant);
        }
    }

    /// A task failed: its block goes into backoff. Returns the entry that makes the failure visible in state, at the first
    /// failure and whenever the number of attempts has doubled. For a ledger in shared state the caller drops that entry, because
    /// a bucket that is down must not fill the changelog; [`Dispatcher::failing`] has the figures instead.
    pub fn failed(&mut self, task: TaskId, reason: Reason, now: LocalTime) -> Option<LocalOp> {
        let grant = self.lease_table.end(task)?;
        self.outage.failed(reason, now);
        self.workers.set_failed(grant.worker, true);
        if let LeaseTarget::Delete(_) = grant.target {
            self.deletions_backoff_until = now.saturating_add(BACKOFF_MIN_US);
            self.failed_deletions = self.failed_deletions.and_one_at(now);
        }
        let LeaseTarget::Copy(block) = grant.target else { return None };
        let tries = self.backoff.fail(block, grant.added, reason, now);
        self.goal.iter_mut().for_each(|goal| goal.copy_failed(block, tries));
        tries.is_power_of_two().then_some(LocalOp::Failing { block, reason, tries })
    }

    /// Makes the block of a lease that ended without a result available again, in the order of its add index.
    fn requeue(&mut self, grant: &Grant) {
        if let LeaseTarget::Copy(block) = grant.target
            && grant.added.0 > 0
        {
            self.ready.insert((grant.added, block));
        }
    }

    /// Ends expired leases, and makes blocks available whose backoff is over.
    fn advance(&mut self, kv: &dyn KvRead, now: LocalTime) -> Result<(), StorageError> {
        while let Some(grant) = self.lease_table.expire_one(now) {
            self.expired += 1;
            self.workers.set_failed(grant.worker, true);
            self.requeue(&grant);
        }
        self.backoff.probe(now);
        while let Some((added, block)) = self.backoff.wake_one(now) {
            // A damaged block is not ordered by add index; `next_repair` finds it again.
            if added.0 > 0 {
                self.ready.insert((added, block));
            } else if damage(kv, block)?.is_none() {
                self.backoff.forget(block);
            }
        }
        self.goal.as_mut().map_or(Ok(()), |goal| goal.advance(kv))
    }

    /// Gives free slots their next tasks, one per worker in turn, so that a large offer does not starve a small one. `random`
    /// draws task ids (law 7). During a pause no worker gets a task.
    pub fn next_leases(
        &mut self,
        kv: &dyn KvRead,
        now: LocalTime,
        random: &mut dyn FnMut() -> TaskId,
    ) -> Result<Vec<(SessionId, Lease)>, StorageError> {
        self.advance(kv, now)?;
        self.lease_table.take_freed().into_iter().for_each(|worker| self.workers.wait(worker));
        let mut leases = Vec::new();
        let Some(home) = home::home(kv)? else { return Ok(leases) };
        if local::pause(kv)?.is_some() {
            return Ok(leases);
        }
        self.rate_limiter.refill(limit(kv)?.map(|limit| limit.bytes_per_second), now);
        let is_identity_due = home::is_identity_due(kv)?;
        let mut from = Rank::Preferred;
        while self.lease_table.len() < LEASES_MAX {
            let Some((worker, rank, slots)) = self.workers.next(from) else { break };
            if self.lease_table.unanswered_by(worker) >= slots {
                continue;
            }
            self.workers.wait(worker);
            let second = if is_identity_due { None } else { self.second_copy(kv, worker, now)? };
            let next = if second.is_some() { second } else { self.next_task(kv, is_identity_due, now)? };
            let Some((kind, target, added)) = next else {
                // Another worker may still have to take a slow copy over.
                from = Rank::Other;
                if rank == Rank::Preferred { continue } else { break }
            };
            if let LeaseTarget::Copy(block) = target {
                self.rate_limiter.spend(block.size);
            }
            leases.push((worker, self.grant(worker, home.bucket(), (kind, target, added), now, random)));
        }
        Ok(leases)
    }

    fn grant(
        &mut self,
        worker: SessionId,
        bucket: BucketId,
        task: (TaskKind, LeaseTarget, LogIndex),
        now: LocalTime,
        random: &mut dyn FnMut() -> TaskId,
    ) -> Lease {
        const DRAWS_MAX: u32 = 8;
        let (kind, target, added) = task;
        let deadline = now.saturating_add(self.lease_us);
        for _ in 0..DRAWS_MAX {
            let task = random();
            if self.lease_table.grant(task, Grant { worker, target, added, began: now, deadline, answered: false }) {
                return Lease { task, kind, bucket, deadline_us: deadline };
            }
        }
        unreachable!("{DRAWS_MAX} random ids of 128 bits were all taken: the source of randomness is broken");
    }
}
