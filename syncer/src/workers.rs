//! The slots that workers offer, and a round-robin queue of the workers. No operation scans all workers, so a lease stays cheap
//! with ten thousand of them.
//!
//! Workers beside the leader come first, because any other costs a further round trip for its task and its report. After a failure such a
//! worker takes its turns with the others until it has a success, because they may reach a bucket that it does not.

use farshore_types::{LocalTime, SessionId};
use std::collections::BTreeMap;

/// The most slots that one worker may offer. A larger offer counts as this.
pub const SLOTS_MAX: u32 = 1024;
/// The most workers with an offer. At the limit a further worker gets no tasks.
pub const WORKERS_MAX: usize = 16_384;

/// What the requests of a copy cost besides its bytes, as a number of bytes.
const COPY_COST: u64 = 256 << 10;

/// How long a copy has taken.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    pub bytes: u32,
    pub took_us: LocalTime,
}

impl Pace {
    /// How long a copy of so many bytes would take.
    pub fn expected_us(self, bytes: u32) -> LocalTime {
        self.took_us.saturating_mul(u64::from(bytes) + COPY_COST) / (u64::from(self.bytes) + COPY_COST)
    }
}

#[derive(Default)]
struct WorkerCapacity {
    slots: u32,
    /// That of its last copy.
    pace: Option<Pace>,
    is_near: bool,
    /// Whether its last task has failed.
    has_failed: bool,
    /// The worker's key in the queue, while it is queued.
    turn: Option<(Rank, u64)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Preferred,
    Other,
}

#[derive(Default)]
pub(crate) struct Workers {
    offers: BTreeMap<SessionId, WorkerCapacity>,
    /// The workers that may have a free slot, in the order of service.
    queue: BTreeMap<(Rank, u64), SessionId>,
    turns: u64,
}

impl Workers {
    pub fn len(&self) -> usize {
        self.offers.len()
    }

    /// The slots of the only worker.
    pub fn slots_if_alone(&self) -> Option<u32> {
        self.offers.values().next().filter(|_| self.len() == 1).map(|offer| offer.slots)
    }

    /// Sets how many tasks a worker holds at once. 0 withdraws its offer.
    pub fn offer(&mut self, worker: SessionId, slots: u32) {
        if slots == 0 {
            let turn = self.offers.remove(&worker).and_then(|offer| offer.turn);
            turn.and_then(|turn| self.queue.remove(&turn));
        } else if self.len() < WORKERS_MAX || self.offers.contains_key(&worker) {
            self.offers.entry(worker).or_default().slots = slots.min(SLOTS_MAX);
            self.wait(worker);
        }
    }

    pub fn pace(&self, worker: SessionId) -> Option<Pace> {
        self.offers.get(&worker)?.pace
    }

    pub fn set_pace(&mut self, worker: SessionId, pace: Pace) {
        self.offers.entry(worker).and_modify(|offer| offer.pace = Some(pace));
    }

    pub fn set_near(&mut self, worker: SessionId) {
        self.rank_anew(worker, |offer| !std::mem::replace(&mut offer.is_near, true));
    }

    pub fn set_failed(&mut self, worker: SessionId, has_failed: bool) {
        self.rank_anew(worker, |offer| std::mem::replace(&mut offer.has_failed, has_failed) != has_failed && offer.is_near);
    }

    /// `change` returns whether the worker has another rank now.
    fn rank_anew(&mut self, worker: SessionId, change: impl FnOnce(&mut WorkerCapacity) -> bool) {
        if let Some(offer) = self.offers.get_mut(&worker)
            && change(offer)
        {
            offer.turn.take().and_then(|turn| self.queue.remove(&turn));
            self.wait(worker);
        }
    }

    /// Puts a worker behind the others of its rank, unless it is in the queue or offers nothing.
    pub fn wait(&mut self, worker: SessionId) {
        if let Some(offer) = self.offers.get_mut(&worker).filter(|offer| offer.turn.is_none()) {
            self.turns += 1;
            let rank = if offer.is_near && !offer.has_failed { Rank::Preferred } else { Rank::Other };
            self.queue.insert(*offer.turn.insert((rank, self.turns)), worker);
        }
    }

    /// Takes the first worker of this rank or a later one out of the queue, and returns it with its rank and its slots.
    pub fn next(&mut self, from: Rank) -> Option<(SessionId, Rank, u32)> {
        let ((rank, _), worker) = self.queue.extract_if((from, 0).., |_, _| true).next()?;
        let offer = self.offers.get_mut(&worker).expect("a worker in the queue has an offer");
        offer.turn = None;
        Some((worker, rank, offer.slots))
    }
}
