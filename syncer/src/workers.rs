//! The slots that workers offer, and a round-robin queue of the workers. No operation scans all workers, so a lease stays cheap
//! with ten thousand of them.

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

struct WorkerCapacity {
    slots: u32,
    /// That of its last copy.
    pace: Option<Pace>,
    /// The worker's key in the queue, while it is queued.
    turn: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Workers {
    offers: BTreeMap<SessionId, WorkerCapacity>,
    /// The workers that may have a free slot, in the order of service.
    queue: BTreeMap<u64, SessionId>,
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
            self.offers.entry(worker).or_insert(WorkerCapacity { slots, pace: None, turn: None }).slots = slots.min(SLOTS_MAX);
            self.wait(worker);
        }
    }

    pub fn pace(&self, worker: SessionId) -> Option<Pace> {
        self.offers.get(&worker)?.pace
    }

    pub fn set_pace(&mut self, worker: SessionId, pace: Pace) {
        self.offers.entry(worker).and_modify(|offer| offer.pace = Some(pace));
    }

    /// Puts a worker at the end of the queue, unless it is in it or offers nothing.
    pub fn wait(&mut self, worker: SessionId) {
        if let Some(offer) = self.offers.get_mut(&worker).filter(|offer| offer.turn.is_none()) {
            self.turns += 1;
            offer.turn = Some(self.turns);
            self.queue.insert(self.turns, worker);
        }
    }

    /// Takes the first worker out of the queue, and returns it with its slots.
    pub fn next(&mut self) -> Option<(SessionId, u32)> {
        let (_, worker) = self.queue.pop_first()?;
        let offer = self.offers.get_mut(&worker).expect("a worker in the queue has an offer");
        offer.turn = None;
        Some((worker, offer.slots))
    }
}
