//! The inodes that a client holds open in its present history, and whether a cluster may have heard of each.

use super::{Common, Session, Shared};
use farshore_types::{Ino, Locked};
use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::sync::atomic::Ordering;

#[derive(Debug, Default)]
struct Open {
    count: u32,
    /// A file that is opened and closed under a promise costs no message.
    needs_close: bool,
}

#[derive(Debug, Default)]
pub(super) struct Opens(BTreeMap<Ino, Open>);

impl Opens {
    pub fn count(&self, ino: Ino) -> u32 {
        self.0.get(&ino).map_or(0, |open| open.count)
    }

    /// Whether the inode is open. If so, a cluster may know that from now on.
    pub fn tell(&mut self, ino: Ino) -> bool {
        self.0.get_mut(&ino).map(|open| open.needs_close = true).is_some()
    }

    /// The same for all open inodes.
    pub fn tell_all(&mut self) -> impl Iterator<Item = Ino> {
        self.0.values_mut().for_each(|open| open.needs_close = true);
        self.0.keys().copied()
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}

impl Common {
    pub(super) fn opens(&self) -> MutexGuard<'_, Opens> {
        self.opens.locked()
    }

    pub(super) fn count_open(&self, ino: Ino, needs_close: bool) -> u64 {
        let mut opens = self.opens();
        let open = opens.0.entry(ino).or_default();
        open.count += 1;
        open.needs_close |= needs_close;
        self.history.load(Ordering::Acquire)
    }

    fn count_close(&self, ino: Ino, history: u64) -> bool {
        let mut opens = self.opens();
        let Some(open) = opens.0.get_mut(&ino).filter(|_| history == self.history.load(Ordering::Acquire)) else { return false };
        open.count -= 1;
        open.count == 0 && opens.0.remove(&ino).is_some_and(|open| open.needs_close)
    }
}

impl Shared {
    pub(super) fn end_open(&self, ino: Ino, history: u64) {
        if self.common.count_close(ino, history) {
            self.close_soon(ino);
        }
    }
}

impl Session {
    /// Adds an open of `ino` to the list that every connection starts with. Returns the present history.
    pub(crate) fn count_open(&self, ino: Ino) -> u64 {
        self.common.count_open(ino, true)
    }

    /// The same for an open that a journal's lease answers, or [`Session::read`].
    pub(crate) fn count_untold_open(&self, ino: Ino) -> u64 {
        self.common.count_open(ino, false)
    }

    /// Removes an open from that list. Returns whether it was the inode's last one in the present history, and the cluster may know of it.
    pub(crate) fn count_close(&self, ino: Ino, history: u64) -> bool {
        self.common.count_close(ino, history)
    }

    /// Removes an open from that list. If it was the inode's last one, the driver soon sends the close.
    pub(crate) fn closed(&self, ino: Ino, history: u64) {
        self.stream_of(ino.0).shared.end_open(ino, history);
    }
}
