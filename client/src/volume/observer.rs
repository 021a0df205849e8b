//! Passes the session's invalidations to the metadata cache first, and then to subscribers.

use super::cache::MetadataCache;
use super::table::OpenInodes;
use crate::invalidation::{Invalidation, InvalidationStream, Subscribers};
use crate::session::Observer;
use farshore_types::Ino;
use farshore_types::promise::FoundSlices;
use std::sync::{Arc, Weak};

pub(crate) struct CacheObserver {
    pub(super) metadata: Arc<MetadataCache>,
    subscribers: Subscribers,
    /// Weak, because the open inodes hold the session, whose driver holds this observer.
    open: Weak<OpenInodes>,
}

impl CacheObserver {
    pub fn new(open: Arc<OpenInodes>) -> CacheObserver {
        CacheObserver { metadata: open.cache.clone(), subscribers: Subscribers::default(), open: Arc::downgrade(&open) }
    }

    pub fn subscribe(&self) -> InvalidationStream {
        self.subscribers.subscribe()
    }
}

impl Observer for CacheObserver {
    fn invalidated(&self, items: Vec<Invalidation>) {
        items.iter().for_each(|item| self.metadata.invalidated(item));
        if let Some(open) = self.open.upgrade()
            && let Some(writeback) = open.writeback.get()
        {
            writeback.invalidated(&items);
        }
        self.subscribers.publish(&items);
    }

    fn reset(&self) {
        self.invalidated(vec![Invalidation::Reset]);
        if let Some(open) = self.open.upgrade() {
            open.locked.reconnected.notify_waiters();
        }
    }

    fn lock_ready(&self, ino: Ino) {
        if let Some(inode) = self.open.upgrade().and_then(|open| open.get(ino)) {
            inode.locks.ready.notify_waiters();
        }
    }

    fn found_slices(&self, found: FoundSlices) {
        self.metadata.found_slices(found);
    }

    fn is_fenced(&self) -> bool {
        self.open.upgrade().is_some_and(|open| open.locked.is_fenced())
    }

    fn history_left(&self) {
        if let Some(open) = self.open.upgrade() {
            open.strand(|_| true);
        }
    }

    fn session_lost(&self) {
        if let Some(open) = self.open.upgrade() {
            open.locked.session_lost(&open);
        }
        self.reset();
        self.metadata.session_lost();
    }
}
