//! Limits concurrent transfers of one kind to what the network link sustains ([`AdaptiveLimit`]).
//!
//! [`Slots`] serves a mount's own uploads, and its reads ahead. Workers have no slots: they ask for as many leases as their limit
//! allows. This module never bounds a transfer that a program waits for.

use farshore_objects::Transfer;
use farshore_types::{AdaptiveLimit, Locked, TRANSFER_COST};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Interval at which a waiting transfer checks whether the limit may rise.
const ADAPT_EVERY: Duration = Duration::from_secs(1);

/// A semaphore for transfers, whose size follows an [`AdaptiveLimit`].
#[derive(Debug)]
pub(crate) struct Slots {
    began: Instant,
    free: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    limit: AdaptiveLimit,
    /// Permits in existence, free or not. After the limit falls, permits are removed as they become free.
    permits: u32,
    running: Vec<Arc<Transfer>>,
    /// Work of the transfers that have ended.
    ended: u64,
}

impl State {
    fn work(&self) -> u64 {
        self.ended + self.running.iter().map(|transfer| transfer.received() + transfer.acknowledged()).sum::<u64>()
    }
}

impl Slots {
    /// At most `max` transfers will run at once.
    pub fn new(max: u32) -> Arc<Slots> {
        Slots::within(AdaptiveLimit::new(max))
    }

    /// Slots whose limit starts at its maximum, `limit`.
    #[cfg(test)]
    pub fn measured(limit: u32) -> Arc<Slots> {
        Slots::within(AdaptiveLimit::beginning_with(limit, limit))
    }

    fn within(limit: AdaptiveLimit) -> Arc<Slots> {
        let permits = limit.get();
        let state = Mutex::new(State { limit, permits, running: vec![], ended: 0 });
        Arc::new(Slots { began: Instant::now(), free: Arc::new(Semaphore::new(permits as usize)), state })
    }

    /// Changes the state, then adjusts the number of permits to the limit.
    fn update(&self, change: impl FnOnce(&mut State, Duration)) {
        let mut state: MutexGuard<'_, State> = self.state.locked();
        change(&mut state, self.began.elapsed());
        let limit = state.limit.get();
        if limit > state.permits {
            self.free.add_permits((limit - state.permits) as usize);
            state.permits = limit;
        } else {
            state.permits -= self.free.forget_permits((state.permits - limit) as usize) as u32;
        }
    }

    fn is_full(&self) -> bool {
        self.free.available_permits() == 0
    }

    fn adapt(&self) {
        let is_full = self.is_full();
        self.update(|state, now| {
            let work = state.work();
            state.limit.look(now, work, is_full);
        });
    }

    fn slot(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> Slot {
        let transfer = Transfer::new(None);
        self.update(|state, _| state.running.push(transfer.clone()));
        Slot { slots: self.clone(), transfer, permit: Some(permit) }
    }

    fn is_idle(&self) -> bool {
        self.state.locked().running.is_empty()
    }

    /// Takes a slot if one is free.
    pub fn try_take(self: &Arc<Self>) -> Option<Slot> {
        self.adapt();
        let permit = self.free.clone().try_acquire_owned().ok()?;
        Some(self.slot(permit))
    }

    /// Waits for a slot. Waiters are served in arrival order.
    pub async fn take(self: &Arc<Self>) -> Slot {
        let mut acquire = std::pin::pin!(self.free.clone().acquire_owned());
        loop {
            // A slot that is free for a moment does not end a measurement; a pause does.
            if self.is_full() || self.is_idle() {
                self.adapt();
            }
            if let Ok(permit) = tokio::time::timeout(ADAPT_EVERY, &mut acquire).await {
                return self.slot(permit.expect("the semaphore is never closed"));
            }
        }
    }
}

/// The permit for one transfer. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Arc<Slots>,
    transfer: Arc<Transfer>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Slot {
    pub fn transfer(&self) -> &Transfer {
        &self.transfer
    }

    /// Bytes that the other end has acknowledged of all attempts in this slot.
    pub fn acknowledged(&self) -> u64 {
        self.transfer.acknowledged()
    }

    /// Runs a transfer of `bytes` after the pacing delay, and adapts the limit to the result. `is_break` says whether the network
    /// caused an error. After an error the slot can be used for another attempt.
    pub async fn run<T, E>(
        &self,
        bytes: u64,
        is_break: impl FnOnce(&E) -> bool,
        transfer: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut wait = Duration::ZERO;
        self.slots.update(|state, now| wait = state.limit.pace(now, bytes));
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        let began = Instant::now();
        let result = self.transfer.run(transfer).await;
        let is_full = self.slots.is_full();
        self.slots.update(|state, now| match &result {
            Ok(_) => {
                state.ended += bytes + TRANSFER_COST;
                state.limit.succeeded(now, (bytes, began.elapsed()), is_full);
            }
            Err(error) if is_break(error) => state.limit.broke(now),
            Err(_) => {}
        });
        result
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let permit = self.permit.take();
        self.slots.update(|state, _| {
            state.running.retain(|transfer| !Arc::ptr_eq(transfer, &self.transfer));
            // The semaphore would hand a released permit straight to the next waiter, even above the limit.
            if let Some(permit) = permit.filter(|_| state.permits > state.limit.get()) {
                permit.forget();
                state.permits -= 1;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_break_halves_what_runs_also_while_others_wait() {
        let slots = Slots::new(8);
        let (broken, other) = (slots.take().await, slots.take().await);
        let mut next = std::pin::pin!(slots.take());
        assert!(futures::poll!(&mut next).is_pending());
        broken.run(1, |_| true, async { Err::<(), ()>(()) }).await.unwrap_err();
        drop(broken);
        assert!(futures::poll!(&mut next).is_pending());
        drop(other);
        assert!(futures::poll!(&mut next).is_ready());
    }

    #[tokio::test]
    async fn a_break_takes_slots_away_as_they_become_free_and_quick_transfers_bring_them_back() {
        let slots = Slots::new(4);
        let (one, two) = (slots.take().await, slots.take().await);
        assert!(slots.try_take().is_none(), "two run until the line was measured");
        assert!(one.run(9, |()| true, async { Err::<(), ()>(()) }).await.is_err());
        drop(one);
        assert!(slots.try_take().is_none(), "the limit is one, and one runs");
        drop(two);
        for expected in 2..=4 {
            let mut taken = vec![];
            taken.extend(std::iter::from_fn(|| slots.try_take()));
            assert_eq!(taken.len(), expected - 1);
            let last = taken.pop().expect("one is always free");
            last.run(9, |()| true, async { Ok::<(), ()>(()) }).await.expect("it succeeds");
        }
    }
}
