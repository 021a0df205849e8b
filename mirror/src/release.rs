//! Decides when the tail proposes the entries that it holds, so that all zones of a mirror apply whole cuts (law 42).

use farshore_primary::zones::{Following, Held};
use farshore_primary::{Node, Proposal, Stopped};
use farshore_types::{LocalTime, LogIndex};

/// The next cut waits at most so many microseconds for the readers of the last one. Without that, a mirror that is catching up would never
/// be at a cut for long enough to answer them.
const READERS_US: u64 = 100_000;

pub struct Releaser<'a> {
    pub held: Held,
    following: &'a Following<'a>,
    /// Since when entries wait for readers.
    yields_since: Option<LocalTime>,
}

impl<'a> Releaser<'a> {
    pub fn new(held: Held, following: &'a Following<'a>) -> Releaser<'a> {
        Releaser { held, following, yields_since: None }
    }

    /// Takes the entries that are due. `is_last` says that the rest is about to be dropped.
    pub fn take(&mut self, node: &Node, is_last: bool) -> Result<Vec<(LogIndex, Proposal)>, Stopped> {
        if self.held.is_empty() {
            return Ok(vec![]);
        }
        let (zones, header, now) = (&node.observations.zones, node.state.header()?, node.host.boot_us());
        let may_yield = !is_last && zones.has_readers() && header.is_at_boundary() && self.held.has_whole_cut();
        let mut due = vec![];
        if !may_yield || now >= *self.yields_since.get_or_insert(now) + READERS_US {
            due = self.held.take(zones.release(node.config.zone(), &header, is_last), header.index);
            self.yields_since.take_if(|_| !due.is_empty());
        }
        self.following.received(self.held.received());
        Ok(due)
    }
}

impl Drop for Releaser<'_> {
    fn drop(&mut self) {
        self.following.received(Default::default());
    }
}
