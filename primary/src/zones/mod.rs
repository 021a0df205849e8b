//! Ties the zones of one cluster together (law 42, decision 0145). Between clusters, each zone talks only to its own counterparts.
//!
//! The leader of each further zone sends zone 0 a report, and gets a directive in return. Before each entry it also asks which cut is open.
//!
//! | decides | runs it |
//! |---|---|
//! | `board`: the volume's watermarks, from the reports | `governor`, and `answers`, in zone 0 |
//! | `steps`: what a further zone reports and commits | `member`, and `link` |
//! | `steering`: each zone's pause, and its share of a limit | `governor`, and `member` |
//! | `held`: which entries a mirror may apply | the tail in `farshore-mirror` |
//! | `window`: how much a mirror may have to hold | the feed |
//! | `farshore-meta`: holds, anchors and the shares of quotas | `errands` |
//! | `farshore-meta`: what a transfer takes along | `moves`, in zone 0 |
//! | `farshore-meta`: the parts of snapshots and clones | `copies` |
//! | `balance::plan`: which trees leave a heavy zone | `balance`, in zone 0 |

mod answers;
mod balance;
mod board;
pub(crate) mod claims;
mod copies;
pub(crate) mod errand;
mod errands;
#[cfg(test)]
mod golden;
mod governor;
mod held;
pub(crate) mod link;
pub(crate) mod loans;
mod member;
mod memory;
mod messages;
mod moves;
mod notices;
mod proofs;
#[cfg(test)]
mod scale;
mod steering;
mod steps;
pub(crate) mod window;

use crate::machine::boundaries;
pub use crate::machine::boundaries::index_at;
pub use held::{Held, Release};
pub use link::{ZoneLinks, ask_open_cut};
pub use memory::{Following, Whole, ZoneMemory};

use crate::Node;
use std::sync::Arc;
use std::time::Duration;

/// A further zone serves for so many microseconds after zone 0 has vouched for it.
pub(crate) const LEASE_US: u64 = 3_000_000;
/// Zone 0 answers a report after this time at the latest.
const POLL: Duration = Duration::from_secs(1);

impl Node {
    /// Lets this node reach the other zones of its cluster. To be called before it serves; the first links stay.
    pub fn set_zone_links(self: &Arc<Self>, links: Arc<dyn ZoneLinks>) {
        if self.shared_log.link.links.set(links).is_err() {
            return;
        }
        if self.config.zone().is_first() {
            self.host.spawn(governor::run(Arc::downgrade(self)));
        } else {
            self.host.spawn(member::run(Arc::downgrade(self)));
        }
    }

    /// The Raft term in which this node believes that it leads.
    fn term(&self) -> Option<u64> {
        let progress = self.consensus.progress();
        progress.leads.then_some(progress.vote.leader_id.term)
    }
}
