//! Begins passes, leases their reads at a bounded rate, and judges the answers. Reads have leases apart from the dispatcher's, because
//! they go to other workers and must take no slot from a copy.

use super::readers::{Reader, Readers};
use super::window::{Outcome, Step, Window};
use super::{SCRUB_SINCE, Scrub, stored};
use crate::home::{self, Home};
use crate::leases::{Lease, TaskKind};
use crate::ledger::counters::{Class, counters};
use crate::ledger::damage::DamageKind;
use crate::ledger::history::history;
use crate::limit::TokenBucket;
use crate::local::{LocalOp, control_time, pause};
use crate::presence::presence;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::topology::ScrubSpec;
use farshore_types::{LocalTime, Presence, SessionId, TaskId};

const SECOND_US: LocalTime = 1_000_000;
/// How long an operator's wish lasts.
pub const HURRY_US: LocalTime = 10 * SECOND_US;
/// How long a region may be without a worker before one in another region reads its bucket: in the background, and in a hurry.
const FAR_AFTER_US: LocalTime = 600 * SECOND_US;
const HURRIED_FAR_AFTER_US: LocalTime = 5 * SECOND_US;
/// The most reads at once: in the background, in a hurry for each worker, and in a hurry for all.
const READS_MAX: usize = 4;
const HURRIED_READS_EACH: usize = 16;
const HURRIED_READS_MAX: usize = 128;
/// A block is unreadable after so many refusals, which are this far apart.
const REFUSALS_MAX: u32 = 3;
const REFUSED_PAUSE_US: LocalTime = SECOND_US;
/// The pause of all reads after the bucket has not answered.
const SILENT_PAUSE_US: LocalTime = 5 * SECOND_US;
/// How often the position is stored. Every cluster stores the entries of a shared ledger, so those are rare.
const STORE_EVERY_US: LocalTime = 5 * SECOND_US;
const SHARED_STORE_EVERY_US: LocalTime = 300 * SECOND_US;

/// What a worker has got for a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The worker has computed both from the bytes (law 16).
    Bytes {
        length: u32,
        crc32c: u32,
    },
    Damage(DamageKind),
    /// The bucket answers other requests, and gives this reason for not giving the object.
    Refused(String),
    /// The bucket does not answer, or is not the region's. That says nothing about the block.
    Silent(String),
}

/// Why a pass does not get on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Paused,
    /// The ledger does not know yet which blocks the bucket has.
    Unsettled,
    NoReader,
    Bucket(String),
}

/// The leader's memory of one bucket's scrub.
#[derive(Default)]
pub struct Scrubber {
    /// `None` until [`Scrubber::open`].
    spec: Option<ScrubSpec>,
    opened_us: LocalTime,
    scrub: Scrub,
    /// What was stored last, and when.
    saved: (Scrub, LocalTime),
    window: Window,
    readers: Readers,
    rate_limiter: TokenBucket,
    /// Until when the pass hurries, and its limit.
    hurry: Option<(LocalTime, Option<u64>)>,
    silent_until: LocalTime,
    obstacle: Option<Obstacle>,
    /// The bucket's last reason for an unreadable block of this pass.
    refusal: Option<String>,
}

impl Scrubber {
    /// Goes on from the stored state, unless it has done so for this bucket. The leader must have applied its predecessors' entries.
    pub fn open(&mut self, kv: &dyn KvRead, spec: ScrubSpec, now: LocalTime) -> Result<(), StorageError> {
        let scrub = stored(kv)?;
        if self.spec.is_none() || self.scrub.incarnation != scrub.incarnation {
            let readers = std::mem::take(&mut self.readers);
            *self = Scrubber { spec: Some(spec), opened_us: now, scrub, saved: (scrub, now), readers, ..Scrubber::default() };
        }
        Ok(())
    }

    /// The present state, which may be ahead of the stored one.
    pub fn state(&self, kv: &dyn KvRead) -> Result<Scrub, StorageError> {
        let stored = stored(kv)?;
        Ok(if self.spec.is_some() && self.scrub.incarnation == stored.incarnation { self.scrub } else { stored })
    }

    pub fn obstacle(&self) -> Option<&Obstacle> {
        self.obstacle.as_ref().filter(|_| self.scrub.is_running)
    }

    pub fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    /// Records whether a worker can read the bucket. Its leases stay.
    pub fn offer(&mut self, worker: SessionId, reader: Option<Reader>) {
        self.readers.set(worker, reader);
    }

    /// Removes a disconnected worker, and ends its leases.
    pub fn withdraw(&mut self, worker: SessionId) {
        self.offer(worker, None);
        self.window.end_leases(|holder, _| holder == worker);
    }

    /// Lifts the background's limits for some seconds, and begins this pass unless it or a later one has begun.
    pub fn hurry(
        &mut self,
        kv: &dyn KvRead,
        pass: u64,
        bytes_per_second: Option<u64>,
        (now, wall_us): (LocalTime, u64),
    ) -> Result<(), StorageError> {
        self.hurry = Some((now + HURRY_US, bytes_per_second));
        if self.scrub.pass < pass { self.begin(kv, pass, wall_us) } else { Ok(()) }
    }

    fn begin(&mut self, kv: &dyn KvRead, pass: u64, began_us: u64) -> Result<(), StorageError> {
        let (Scrub { incarnation, verified_us, .. }, begin) = (self.scrub, farshore_meta::header(kv)?.index);
        self.scrub = Scrub { incarnation, verified_us, pass, is_running: true, began_us, begin, ..Scrub::default() };
        (self.window, self.refusal) = (Window::default(), None);
        Ok(())
    }

    /// Whether a pass begins by itself now. One would skip most blocks of a bucket that is being filled.
    fn is_due(&self, kv: &dyn KvRead, spec: ScrubSpec, (now, wall_us): (LocalTime, u64)) -> Result<bool, StorageError> {
        let age_us = control_time(kv)?.0.max(now.saturating_sub(self.opened_us));
        let is_time = spec.is_time((self.scrub.pass > 0).then_some(self.scrub.began_us), age_us, wall_us);
        Ok(is_time && !history(kv)?.pending && counters(kv)?.owed.get(&Class::History).is_none_or(|owed| owed.blocks == 0))
    }

    /// Begins, advances and ends passes, and leases the reads that are due, each for `lease_us`.
    pub fn next_leases(
        &mut self,
        kv: &dyn KvRead,
        (now, wall_us): (LocalTime, u64),
        lease_us: LocalTime,
        random: &mut dyn FnMut() -> TaskId,
    ) -> Result<Vec<(SessionId, Lease)>, StorageError> {
        let Some(spec) = self.spec else { return Ok(vec![]) };
        self.hurry.take_if(|(until, _)| *until <= now);
        let readers = self.readers.count(now, if self.hurry.is_some() { HURRIED_FAR_AFTER_US } else { FAR_AFTER_US });
        // The operator's command must still see the counts of its own pass.
        if !self.scrub.is_running && spec.enabled && self.hurry.is_none() && self.is_due(kv, spec, (now, wall_us))? {
            self.begin(kv, self.scrub.pass + 1, wall_us)?;
        }
        if !self.scrub.is_running || (!spec.enabled && self.hurry.is_none()) {
            return Ok(vec![]);
        }
        let home = home::require(kv)?;
        let is_unsettled = home.incarnation != self.scrub.incarnation || history(kv)?.pending || home::is_identity_due(kv)?;
        if !is_unsettled && !self.window.advance(kv, &mut self.scrub, home.block_size)? {
            self.scrub.is_running = false;
            self.scrub.verified_us = if self.scrub.unreadable.blocks == 0 { Some(wall_us) } else { self.scrub.verified_us };
            return Ok(vec![]);
        }
        let obstacles =
            [(pause(kv)?.is_some(), Obstacle::Paused), (is_unsettled, Obstacle::Unsettled), (readers == 0, Obstacle::NoReader)];
        if let Some((_, obstacle)) = obstacles.into_iter().find(|(is_there, _)| *is_there) {
            self.obstacle = Some(obstacle);
            return Ok(vec![]);
        }
        self.obstacle.take_if(|obstacle| !matches!(obstacle, Obstacle::Bucket(_)));
        let (rate, most) = match self.hurry {
            Some((_, rate)) => (rate, (readers * HURRIED_READS_EACH).min(HURRIED_READS_MAX)),
            None => (Some(spec.bytes_per_second), READS_MAX),
        };
        let zones = farshore_meta::header(kv)?.zones.map_or(1, |zones| u64::from(zones.count.max(1)));
        self.rate_limiter.refill(rate.map(|rate| rate.div_ceil(zones)), now);
        let free = most.saturating_sub(self.window.end_leases(|_, deadline| deadline <= now));
        self.lease(kv, home, if now < self.silent_until { 0 } else { free }, (now, now + lease_us), random)
    }

    fn lease(
        &mut self,
        kv: &dyn KvRead,
        home: Home,
        most: usize,
        (now, deadline): (LocalTime, LocalTime),
        random: &mut dyn FnMut() -> TaskId,
    ) -> Result<Vec<(SessionId, Lease)>, StorageError> {
        let mut leases = vec![];
        for read in self.window.reads.iter_mut().filter(|read| matches!(read.step, Step::Waiting { until } if until <= now)) {
            if leases.len() == most || self.rate_limiter.is_spent() {
                break;
            }
            if let Some(outcome) = excuse(presence(kv, read.block)?) {
                read.step = Step::Ended(outcome);
            } else if let Some(worker) = self.readers.next() {
                let (task, kind) = (random(), TaskKind::Scrub { block: read.block });
                read.step = Step::Leased { task, worker, deadline };
                self.rate_limiter.spend(read.expected.0.max(ScrubSpec::COST_MIN));
                leases.push((worker, Lease { task, kind, bucket: home.bucket(), deadline_us: deadline }));
            }
        }
        Ok(leases)
    }

    /// Moves the deadline of a read that has made progress.
    pub fn progress(&mut self, task: TaskId, until: LocalTime) {
        if let Some(Step::Leased { deadline, .. }) = self.window.leased(task).map(|read| &mut read.step) {
            *deadline = until;
        }
    }

    /// Whether this is the id of a read's lease.
    pub fn has_leased(&mut self, task: TaskId) -> bool {
        self.window.leased(task).is_some()
    }

    /// Takes the answer to a lease.
    pub fn answer(&mut self, task: TaskId, answer: Answer, now: LocalTime) {
        let Some(read) = self.window.leased(task) else { return };
        self.obstacle = None;
        read.step = match answer {
            Answer::Bytes { length, .. } if length != read.expected.0 => Step::Found(DamageKind::WrongSize),
            Answer::Bytes { crc32c, .. } if Some(crc32c) != read.expected.1 => Step::Found(DamageKind::Rotten),
            Answer::Bytes { .. } => Step::Ended(Outcome::Intact),
            Answer::Damage(kind) => Step::Found(kind),
            Answer::Refused(_) if read.refusals + 1 < REFUSALS_MAX => {
                read.refusals += 1;
                Step::Waiting { until: now + REFUSED_PAUSE_US }
            }
            Answer::Refused(why) => {
                self.refusal = Some(why);
                Step::Ended(Outcome::Unreadable)
            }
            Answer::Silent(why) => {
                (self.obstacle, self.silent_until) = (Some(Obstacle::Bucket(why)), now + SILENT_PAUSE_US);
                Step::Waiting { until: 0 }
            }
        };
    }

    /// The entry that the leader must propose next. It is due until [`Scrubber::applied`] confirms it.
    pub fn due_entry(&mut self, kv: &dyn KvRead, now: LocalTime) -> Result<Option<LocalOp>, StorageError> {
        let mut blocks = vec![];
        for read in &mut self.window.reads {
            let Step::Found(kind) = read.step else { continue };
            // The block may have been dropped and deleted since it was leased (law 17).
            match excuse(presence(kv, read.block)?) {
                Some(outcome) => read.step = Step::Ended(outcome),
                None => blocks.push((read.block, kind)),
            }
        }
        if !blocks.is_empty() {
            return Ok(Some(LocalOp::Damage { blocks }));
        }
        let (scrub, (saved, at)) = (self.scrub, self.saved);
        if scrub == saved || farshore_meta::header(kv)?.version < SCRUB_SINCE {
            return Ok(None);
        }
        let every = if home::require(kv)?.cluster.is_some() { STORE_EVERY_US } else { SHARED_STORE_EVERY_US };
        let is_due = (scrub.pass, scrub.is_running) != (saved.pass, saved.is_running) || now.saturating_sub(at) >= every;
        Ok(is_due.then_some(LocalOp::Scrub(scrub)))
    }

    /// Records that the ledger has applied an entry of [`Scrubber::due_entry`].
    pub fn applied(&mut self, entry: &LocalOp, now: LocalTime) {
        match entry {
            LocalOp::Scrub(scrub) => self.saved = (*scrub, now),
            LocalOp::Damage { blocks } => {
                let found = self.window.reads.iter_mut().filter(|read| matches!(read.step, Step::Found(_)));
                for read in found.filter(|read| blocks.iter().any(|(block, _)| *block == read.block)) {
                    read.step = Step::Ended(Outcome::Damaged);
                }
            }
            _ => {}
        }
    }
}

/// Why the bucket need not have a block; `None` if it must.
fn excuse(presence: Presence) -> Option<Outcome> {
    match presence {
        Presence::Present | Presence::Damaged => None,
        Presence::Owed | Presence::WrittenOff => Some(Outcome::Skipped),
        Presence::Dropped => Some(Outcome::Passing),
    }
}
