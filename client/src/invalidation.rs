//! Invalidations, which tell the client's caches and the kernel's caches what to drop.
//!
//! Each subscriber has a bounded queue. When it is full, one [`Invalidation::Reset`] replaces its content: dropping too
//! much from a cache is safe, dropping too little is not (laws 27, 29).

use farshore_types::{Ino, Locked};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use tokio::sync::Notify;

/// Length limit of one subscriber's queue. Beyond it one reset replaces the queue's content.
const QUEUE_MAX: usize = 4096;

/// A change by another client, after which caches must drop something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// Attributes and content of an inode.
    Inode(Ino),
    /// The entry of this name in a directory.
    Entry { parent: Ino, name: Vec<u8> },
    /// The slices of a file whose attributes and content are the same. The kernel's caches keep what they have.
    Slices(Ino),
    /// Everything, because messages were lost, the session ended or history changed.
    Reset,
}

#[derive(Debug, Default)]
struct Queue {
    queued: Mutex<VecDeque<Invalidation>>,
    arrived: Notify,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Invalidation>> {
        self.queued.locked()
    }
}

/// The receiving end of one subscriber's queue.
#[derive(Debug)]
pub struct InvalidationStream {
    queue: Arc<Queue>,
}

impl InvalidationStream {
    /// Waits for the next invalidation. Only one task may call this at a time.
    pub async fn next(&self) -> Invalidation {
        loop {
            if let Some(next) = self.try_next() {
                return next;
            }
            self.queue.arrived.notified().await;
        }
    }

    /// Waits until something was published since the last call. Only one task may call this at a time.
    #[cfg(feature = "fuse")]
    pub(crate) async fn arrived(&self) {
        self.queue.arrived.notified().await;
    }

    /// The next invalidation, if one is queued.
    pub fn try_next(&self) -> Option<Invalidation> {
        self.queue.lock().pop_front()
    }
}

/// All subscribers of a client.
#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    queues: Mutex<Vec<Weak<Queue>>>,
}

impl Subscribers {
    pub fn subscribe(&self) -> InvalidationStream {
        let queue = Arc::new(Queue::default());
        self.lock().push(Arc::downgrade(&queue));
        InvalidationStream { queue }
    }

    pub fn publish(&self, items: &[Invalidation]) {
        self.lock().retain(|queue| {
            let Some(queue) = queue.upgrade() else { return false };
            let mut queued = queue.lock();
            if items.contains(&Invalidation::Reset) || queued.len() + items.len() > QUEUE_MAX {
                queued.clear();
                queued.push_back(Invalidation::Reset);
            } else {
                queued.extend(items.iter().cloned());
            }
            assert!(queued.len() <= QUEUE_MAX, "a subscriber's queue is bounded");
            drop(queued);
            queue.arrived.notify_one();
            true
        });
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Weak<Queue>>> {
        self.queues.locked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn law_27_an_overflow_becomes_one_reset() {
        let subscribers = Subscribers::default();
        let stream = subscribers.subscribe();
        subscribers.publish(&[Invalidation::Inode(Ino(7))]);
        assert_eq!(stream.next().await, Invalidation::Inode(Ino(7)));
        for ino in 0..=QUEUE_MAX as u64 {
            subscribers.publish(&[Invalidation::Inode(Ino(ino))]);
        }
        assert_eq!(stream.next().await, Invalidation::Reset);
        assert_eq!(stream.try_next(), None);
        subscribers.publish(&[Invalidation::Entry { parent: Ino(1), name: b"a".to_vec() }, Invalidation::Reset]);
        assert_eq!(stream.next().await, Invalidation::Reset);
        assert_eq!(stream.try_next(), None);
    }
}
