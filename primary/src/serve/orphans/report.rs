//! The mirror's side: finds the orphans that its clients hold open. A report may cover more than these, but never fewer.

use super::{PINNED_MAX, PURGE_GRACE_US, RANGES_MAX, patience_us};
use crate::consensus::raft::types::Vote;
use crate::machine::role::{self, Tenure};
use crate::node::Node;
use crate::plant::{self, PurgeFault};
use crate::serve::ingress::OpenInodes;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Ino, LocalTime};
use farshore_wire::v1::{InoRange, OpenOrphans};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Bound;

/// Most seeks in the state for one report. The open inodes that they do not reach count as orphans.
const SEEKS_MAX: usize = 4096;

/// Measures the time that clients have had to connect to a mirror's leader. They connect again after each election and in each epoch.
#[derive(Debug, Default)]
pub struct Grace {
    lead: Option<(Vote, Tenure)>,
    since_us: LocalTime,
}

impl Grace {
    pub(super) fn is_over(&mut self, lead: (Vote, Tenure), now: LocalTime) -> bool {
        if self.lead.replace(lead) != Some(lead) {
            self.since_us = now;
        }
        now.saturating_sub(self.since_us) > PURGE_GRACE_US || plant::has_purge_fault(PurgeFault::NoGrace)
    }
}

impl Node {
    /// The orphans of the state `kv` that this node's clients hold open; `None` if the node cannot know them. `now` is a time of its boot
    /// clock.
    pub fn open_orphans(&self, kv: &dyn KvRead, now: LocalTime) -> Result<Option<OpenOrphans>, StorageError> {
        let header = farshore_meta::header(kv)?;
        let is_wanted = self.registry.has_heard(header.index);
        // An open is registered before its own read. So the registry has every open that found its inode with a name before `kv`.
        let clients = match farshore_meta::orphans(kv, None, 1)?.pop() {
            Some(first) if is_wanted => self.registry.opens_from(first),
            _ => vec![],
        };
        // Checks the lead after the registry was read, because a node that has lost it forgets its clients.
        let (progress, tenure) = (self.consensus.progress(), role::tenure(kv, self.config.cluster)?);
        let is_leading = progress.leads && self.consensus.hears_quorum();
        if !(is_leading && self.observations.grace().is_over((progress.vote, tenure), now) && is_wanted) {
            return Ok(None);
        }
        let held = held_orphans(kv, clients, now.saturating_sub(patience_us(self.config.session_lease)))?;
        Ok(Some(OpenOrphans { ranges: ranges_of(&held) }))
    }
}

/// The orphans that these clients keep. A client that was last heard before `silent_before` keeps them only while it has a session at
/// the primary. Beyond [`PINNED_MAX`], presumed opens go first, and then those of the clients that have been silent longest.
fn held_orphans(kv: &dyn KvRead, mut clients: Vec<OpenInodes>, silent_before: LocalTime) -> Result<BTreeSet<Ino>, StorageError> {
    let open: BTreeSet<Ino> = clients.iter().flat_map(|client| client.inos.iter().copied()).collect();
    let orphans = orphans_among(kv, &open, SEEKS_MAX)?;
    clients.sort_by_key(|client| (client.is_presumed, Reverse(client.heard_us)));
    let (mut held, mut pinned) = (BTreeSet::new(), 0);
    for OpenInodes { session, heard_us, mut inos, .. } in clients {
        inos.retain(|ino| orphans.contains(ino));
        if heard_us < silent_before && !inos.is_empty() {
            if pinned + inos.len() > PINNED_MAX || farshore_meta::session(kv, session)?.is_none() {
                continue;
            }
            pinned += inos.len();
        }
        held.extend(inos);
    }
    Ok(held)
}

/// Intersects the open inodes with the orphans. Each side skips to the other's next inode, so the smaller side bounds the work.
pub(super) fn orphans_among(kv: &dyn KvRead, open: &BTreeSet<Ino>, seeks: usize) -> Result<BTreeSet<Ino>, StorageError> {
    let (mut found, mut rest) = (BTreeSet::new(), (Bound::<Ino>::Unbounded, Bound::<Ino>::Unbounded));
    for _ in 0..seeks {
        let Some(next) = open.range(rest).next() else { return Ok(found) };
        let Some(orphan) = farshore_meta::orphans(kv, next.0.checked_sub(1).map(Ino), 1)?.pop() else { return Ok(found) };
        if open.contains(&orphan) {
            found.insert(orphan);
        }
        rest.0 = Bound::Excluded(orphan);
    }
    found.extend(open.range(rest).copied());
    Ok(found)
}

/// Covers the inodes with at most [`RANGES_MAX`] ranges, which leave out the widest gaps.
pub(super) fn ranges_of(held: &BTreeSet<Ino>) -> Vec<InoRange> {
    let inos: Vec<u64> = held.iter().map(|ino| ino.0).collect();
    let step_to = |at: usize| inos[at] - inos[at - 1];
    let mut starts: Vec<usize> = (1..inos.len()).filter(|at| step_to(*at) > 1).collect();
    starts.sort_by_key(|at| Reverse(step_to(*at)));
    starts.truncate(RANGES_MAX - 1);
    starts.sort_unstable();
    let mut ranges: Vec<InoRange> = vec![];
    for (at, &ino) in inos.iter().enumerate() {
        match ranges.last_mut() {
            Some(range) if starts.binary_search(&at).is_err() => range.last = ino,
            _ => ranges.push(InoRange { first: ino, last: ino }),
        }
    }
    ranges
}
