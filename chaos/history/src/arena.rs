//! Draws the operations of clients. A few groups of names are open at a time; each serves a bounded number of operations
//! and is then replaced by a new one.
//!
//! All clients of a history share one arena, so that they use the same names. The draws alone determine the next operation.
//! Every written value is unique, so that a stale read is detected.

use crate::{Answer, Call, NAMES, Name};
use farshore_types::RenameMode;

/// Groups that are open at the same time.
const OPEN: usize = 3;
/// The shortest lifetime of an ordinary group and of a long one, in operations; the drawn lifetime is less than twice as
/// long. One group in [`LONG_OF`] is long.
const SHORT: u64 = 40;
const LONG: u64 = 150;
const LONG_OF: u64 = 10;
/// Inodes of a group that queries may name by number: the ones seen last.
const INODES: usize = 6;
/// Changes without an answer after which a group gets only queries. Each of them may have happened at any later time or never, so
/// the time of the check doubles with each.
const LOST: u32 = 4;
/// The longest commit, in blocks.
const BLOCKS: u64 = 3;

struct Group {
    number: u64,
    left: u64,
    lost: u32,
    inodes: Vec<u64>,
}

/// The open groups. The `below` that the methods take draws a random number below its argument.
pub struct Arena {
    open: Vec<Group>,
    next_group: u64,
    unique: u32,
    commits: bool,
}

impl Arena {
    /// `first_group` is the first group's number; no earlier history of the volume may have used it or a later one. `commits`
    /// says whether to commit slices. The caller then uploads their blocks.
    pub fn new(first_group: u64, commits: bool) -> Self {
        Arena { open: vec![], next_group: first_group, unique: 0, commits }
    }

    /// The next operation and its group. A client that `asks_only` gets only queries.
    pub fn next(&mut self, asks_only: bool, below: &mut dyn FnMut(u64) -> u64) -> (u64, Call) {
        while self.open.len() < OPEN {
            let length = if below(LONG_OF) == 0 { LONG } else { SHORT };
            self.open.push(Group { number: self.next_group, left: length + below(length), lost: 0, inodes: vec![] });
            self.next_group += 1;
        }
        let at = below(OPEN as u64) as usize;
        let name = Name(below(u64::from(NAMES)) as u8);
        let inodes = &self.open[at].inodes;
        let ino = if inodes.is_empty() { None } else { Some(inodes[below(inodes.len() as u64) as usize]) };
        self.unique += 1;
        let asks_only = asks_only || self.open[at].lost >= LOST;
        let call = if asks_only { question(name, ino, below) } else { self.any(name, ino, below) };
        let group = &mut self.open[at];
        let number = group.number;
        group.left -= 1;
        if group.left == 0 {
            self.open.remove(at);
        }
        (number, call)
    }

    fn any(&self, name: Name, ino: Option<u64>, below: &mut dyn FnMut(u64) -> u64) -> Call {
        let unique = self.unique;
        let other = Name((name.0 + 1 + below(u64::from(NAMES) - 1) as u8) % NAMES);
        match (below(100), ino) {
            (0..16, _) => Call::Make { name, uid: unique },
            (16..25, _) => Call::Unlink { name },
            (25..35, _) => {
                let modes = [RenameMode::Replace, RenameMode::Replace, RenameMode::NoReplace, RenameMode::Exchange];
                Call::Rename { from: name, to: other, mode: modes[below(4) as usize] }
            }
            (35..40, Some(ino)) => Call::Link { ino, name },
            (40..52, Some(ino)) => Call::SetAttr { ino, mode: below(0o1000) as u16, uid: unique },
            (52..57, Some(ino)) => Call::Truncate { ino, size: u64::from(unique) },
            (57..62, Some(ino)) if self.commits => Call::Commit { ino, size: (1 + below(BLOCKS)) as u32 * crate::BLOCK },
            _ => question(name, ino, below),
        }
    }

    /// Records that a change got no answer.
    pub fn lost(&mut self, group: u64) {
        if let Some(group) = self.open.iter_mut().find(|open| open.number == group) {
            group.lost += 1;
        }
    }

    /// Records the inodes in an answer, so that later queries can name them.
    pub fn learn(&mut self, group: u64, answer: &Answer) {
        let Some(group) = self.open.iter_mut().find(|open| open.number == group) else { return };
        for seen in answer.inodes() {
            if !group.inodes.contains(&seen.ino) {
                group.inodes.push(seen.ino);
            }
        }
        let over = group.inodes.len().saturating_sub(INODES);
        group.inodes.drain(..over);
    }
}

fn question(name: Name, ino: Option<u64>, below: &mut dyn FnMut(u64) -> u64) -> Call {
    match (below(10), ino) {
        (0..4, Some(ino)) => Call::GetAttr { ino },
        (4..6, _) => Call::List,
        _ => Call::Lookup { name },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::InodeAttrs;
    use std::collections::BTreeMap;

    #[test]
    fn groups_are_left_for_fresh_ones_and_every_kind_of_operation_is_drawn() {
        let mut arena = Arena::new(0, true);
        let mut state = 1u64;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (state >> 33) % bound
        };
        let mut lengths: BTreeMap<u64, u64> = BTreeMap::new();
        let mut kinds: BTreeMap<String, u64> = BTreeMap::new();
        for at in 0..20_000 {
            let (group, call) = arena.next(false, &mut below);
            *lengths.entry(group).or_default() += 1;
            *kinds.entry(call.to_string().split(' ').next().unwrap().to_owned()).or_default() += 1;
            arena.learn(group, &Answer::Inode(InodeAttrs { ino: at, nlink: 1, mode: 0, uid: 0, size: 0 }));
            assert!(arena.next(true, &mut below).1.is_query());
        }
        assert_eq!(kinds.len(), 10, "{kinds:?}");
        assert!(lengths.len() > 100, "{} groups", lengths.len());
        assert!(lengths.values().all(|length| *length < 2 * LONG));
    }

    #[test]
    fn a_group_that_lost_many_answers_is_only_asked() {
        let mut arena = Arena::new(0, false);
        // The draws choose the first group, and for it a `make`.
        let mut first = |_| 0;
        let (group, call) = arena.next(false, &mut first);
        assert!(!call.is_query());
        (0..LOST).for_each(|_| arena.lost(group));
        assert!(arena.next(false, &mut first).1.is_query());
    }
}
