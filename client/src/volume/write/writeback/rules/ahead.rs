//! Decides how many leases a journal asks for ahead of a program that changes one older file after the other (decision 0141).
//!
//! Such a lease is like any other, so a wrong guess costs only time. As with readahead, the guesses grow while they are right: the journal
//! earns credit with each lease that a program needs, and spends it on those that it asks for ahead.

use super::WriteBackState;
use farshore_types::quota::QuotaTarget;
use farshore_types::{Attr, Ino, NodeKind};

/// The credit for one lease that a program has needed. A lease ahead costs 1.
const EARNED: usize = 2;
/// The credit with which a search for further inodes begins, and the least that the search costs.
const CREDIT_MIN: usize = 16;
const SEARCH_COST: usize = 8;
/// Most leases ahead at a time. With the one that is needed they fill an entry.
const CREDIT_MAX: usize = 255;
/// How long a journal asks only for the leases that it needs, after it has met another client.
const CONTENDED_US: u64 = 60_000_000;

#[derive(Debug, Default)]
pub(super) struct Ahead {
    credit: usize,
    /// The credit that the next search needs besides [`CREDIT_MIN`]. It doubles while searches find nothing.
    backoff: usize,
    contended_us: Option<u64>,
}

#[doc(hidden)]
impl WriteBackState {
    /// Records that a program waits for a lease. Returns how many further ones the driver may look for.
    pub fn missed(&mut self, now_us: u64) -> usize {
        let earned = EARNED * (1 + self.tree.take_right_guesses());
        let is_contended = self.ahead.contended_us.is_some_and(|at| now_us.saturating_sub(at) < CONTENDED_US);
        self.ahead.credit = if is_contended || self.has_no_room() { 0 } else { (self.ahead.credit + earned).min(CREDIT_MAX) };
        if self.ahead.credit >= CREDIT_MIN + self.ahead.backoff { self.ahead.credit } else { 0 }
    }

    /// Records that the driver has looked for further inodes, and asks for so many leases.
    pub fn guessed(&mut self, count: usize) {
        let Ahead { credit, backoff, .. } = &mut self.ahead;
        *backoff = if count == 0 { (2 * *backoff).clamp(1, CREDIT_MAX - CREDIT_MIN) } else { 0 };
        *credit = credit.saturating_sub(count.max(SEARCH_COST) + *backoff);
    }

    /// Records that another client uses the same inodes.
    pub fn contended(&mut self, now_us: u64) {
        self.ahead = Ahead { contended_us: Some(now_us), ..Ahead::default() };
    }

    /// Whether an inode is worth a guess. One of another owner, or with a name elsewhere, could fall under further quotas.
    pub fn may_guess(&self, attr: &Attr) -> bool {
        let is_known =
            [QuotaTarget::User(attr.uid), QuotaTarget::Group(attr.gid)].iter().all(|owner| self.owners.contains(owner));
        is_known && (attr.nlink == 1 || attr.kind == NodeKind::Directory) && !self.concerns(attr.ino)
    }

    /// Records that a lease which was just [granted](WriteBackState::granted) is a guess.
    pub fn mark_guess(&mut self, ino: Ino) {
        self.tree.mark_guess(ino);
    }

    /// Whether the lease on an inode is a guess that no program has needed yet.
    pub fn is_guess(&self, ino: Ino) -> bool {
        self.tree.get(ino).is_some_and(|node| node.is_guess)
    }

    /// Whether a program seems to remove this directory with all that is below it.
    pub fn is_being_emptied(&self, ino: Ino) -> bool {
        self.tree.get(ino).is_some_and(|node| node.is_being_emptied)
    }
}
