//! Checks a whole history, group by group, and that the groups are independent.

use crate::Operation;
use crate::search::{SearchResult, search};
use crate::witness::{self, Witness};
use std::collections::BTreeMap;

/// The size of a checked history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    pub operations: usize,
    /// Operations without an answer.
    pub unanswered: usize,
    pub groups: usize,
    /// The number of operations in the largest group.
    pub largest: usize,
    /// The number of configurations visited in all groups.
    pub configurations: usize,
}

/// Why a history fails the check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// Some groups are not linearizable. `witness` shows the one with the fewest operations.
    #[error("not linearizable: {bad} of {groups} groups have no linearization; the smallest:\n{witness}")]
    Violation { bad: usize, groups: usize, witness: Witness },
    /// The search reached a bound without a result. This counts as a failure (law 27).
    #[error("not decided: group {group} needs more than {bound} {what}; ask for shorter groups or fewer clients:\n{whole}")]
    Undecided { group: u64, what: &'static str, bound: usize, whole: Witness },
    /// Two groups contain the same inode. The groups are then not independent, and checking each of them proves nothing about
    /// the whole.
    #[error("inode #{ino} was seen in group {first} and in group {second}: no number is issued twice (law 7)")]
    Shared { ino: u64, first: u64, second: u64 },
    /// An operation was answered before it was called.
    #[error("the history is damaged: in group {group} client {client} was answered before it called, at {called}")]
    Damaged { group: u64, client: u32, called: u64 },
}

/// Whether the history is linearizable.
pub fn check(history: &[Operation]) -> Result<Checked, Failure> {
    let mut groups: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
    let mut homes: BTreeMap<u64, u64> = BTreeMap::new();
    let mut checked = Checked { operations: history.len(), ..Checked::default() };
    for operation in history {
        let group = operation.group;
        groups.entry(group).or_default().push(operation);
        let Some(answered) = &operation.answered else {
            checked.unanswered += 1;
            continue;
        };
        if answered.at <= operation.called {
            return Err(Failure::Damaged { group, client: operation.client, called: operation.called });
        }
        for seen in answered.answer.inodes() {
            let first = *homes.entry(seen.ino).or_insert(group);
            if first != group {
                return Err(Failure::Shared { ino: seen.ino, first, second: group });
            }
        }
    }
    checked.groups = groups.len();
    let mut bad: Vec<&[&Operation]> = vec![];
    let mut undecided = None;
    for (group, operations) in &groups {
        checked.largest = checked.largest.max(operations.len());
        match search(operations.iter().copied()) {
            SearchResult::Linearizable { configurations } => checked.configurations += configurations,
            SearchResult::Violation => bad.push(operations),
            SearchResult::Undecided(what, bound) => {
                undecided = Some(Failure::Undecided { group: *group, what, bound, whole: Witness::whole(operations) })
            }
        }
    }
    match bad.iter().min_by_key(|operations| operations.len()) {
        Some(smallest) => Err(Failure::Violation { bad: bad.len(), groups: groups.len(), witness: witness::of(smallest) }),
        None => undecided.map_or(Ok(checked), Err),
    }
}
