//! The open connections: a bounded number of them, each in a slot.
//!
//! Clients keep connections open for their next requests. If a new connection finds no free slot, the one that has been idle for the
//! longest time is closed. A connection whose request is being answered ends only after the answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// A connection counts as idle after this time without a request. Until then, a new connection may be about to send its first request.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// How long a new connection waits for a slot before it evicts another idle connection.
const EVICT_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Connections {
    max: u32,
    free: Arc<Semaphore>,
    open: Mutex<BTreeMap<u64, Open>>,
}

#[derive(Debug)]
struct Open {
    /// When the connection became idle; `None` during a request.
    idle_since: Option<Instant>,
    /// Tells the connection to end.
    end: Arc<Notify>,
    is_ending: bool,
}

/// The slot of one connection, free again when this is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    connections: Arc<Connections>,
    number: u64,
    end: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

impl Connections {
    pub fn new(max: u32) -> Arc<Connections> {
        Arc::new(Connections { max, free: Arc::new(Semaphore::new(max as usize)), open: Mutex::default() })
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<u64, Open>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a slot. Closes idle connections until there is one.
    pub async fn slot(self: &Arc<Self>) -> Slot {
        let mut turn = std::pin::pin!(self.free.clone().acquire_owned());
        let permit = loop {
            if self.free.available_permits() == 0 {
                self.end_longest_idle(Instant::now());
            }
            if let Ok(permit) = tokio::time::timeout(EVICT_EVERY, &mut turn).await {
                break permit.expect("the semaphore is never closed");
            }
        };
        let end = Arc::new(Notify::new());
        let mut open = self.open();
        let number = open.last_key_value().map_or(0, |(last, _)| last + 1);
        open.insert(number, Open { idle_since: Some(Instant::now()), end: end.clone(), is_ending: false });
        drop(open);
        Slot { connections: self.clone(), number, end, _permit: permit }
    }

    fn end_longest_idle(&self, now: Instant) {
        let mut open = self.open();
        let idle = open.values_mut().filter(|open| !open.is_ending).filter_map(|open| Some((open.idle_since?, open)));
        let longest = idle.min_by_key(|(since, _)| *since).filter(|(since, _)| now.duration_since(*since) >= IDLE_AFTER);
        if let Some((_, open)) = longest {
            open.is_ending = true;
            open.end.notify_one();
        }
    }

    /// Ends all connections, and waits until they have ended.
    pub async fn end_all(&self) {
        for open in self.open().values_mut() {
            open.is_ending = true;
            open.end.notify_one();
        }
        let all = self.free.acquire_many(self.max).await;
        drop(all.expect("the semaphore is never closed"));
    }
}

impl Slot {
    /// Returns when the connection is to end.
    pub async fn ended(&self) {
        self.end.notified().await;
    }

    pub fn is_busy(&self) -> bool {
        self.connections.open().get(&self.number).is_some_and(|open| open.idle_since.is_none())
    }

    /// Marks the connection busy when a request arrives, and idle when the response is ready.
    pub fn set_busy(&self, is_busy: bool) {
        if let Some(open) = self.connections.open().get_mut(&self.number) {
            open.idle_since = (!is_busy).then(Instant::now);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.connections.open().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn is_asked_to_end(slot: &Slot) -> bool {
        tokio::time::timeout(Duration::ZERO, slot.ended()).await.is_ok()
    }

    #[tokio::test]
    async fn law_27_the_longest_idle_connection_makes_room_and_a_busy_one_never() {
        let connections = Connections::new(3);
        let (busy, first, second) = (connections.slot().await, connections.slot().await, connections.slot().await);
        for slot in [&busy, &second, &first] {
            slot.set_busy(true);
        }
        second.set_busy(false);
        first.set_busy(false);
        connections.end_longest_idle(Instant::now());
        assert!(!is_asked_to_end(&second).await, "it may be about to send a request");
        connections.end_longest_idle(Instant::now() + IDLE_AFTER);
        assert!(is_asked_to_end(&second).await && !is_asked_to_end(&first).await);
        connections.end_longest_idle(Instant::now() + IDLE_AFTER);
        assert!(is_asked_to_end(&first).await, "the other ends already");
        connections.end_longest_idle(Instant::now() + 9 * IDLE_AFTER);
        assert!(!is_asked_to_end(&busy).await);
        drop(second);
        let next = connections.slot().await;
        assert_eq!(connections.open().len(), 3);
        drop((busy, first, next));
        connections.end_all().await;
        assert!(connections.open().is_empty());
    }
}
