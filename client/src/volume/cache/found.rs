//! The attributes of inodes that this client has just looked up or listed.
//!
//! The kernel's answer to a lookup has no room for the birth time. So if a program asks for that, as every program in Rust does, the kernel
//! asks again at once. These attributes answer it without a second query.

use super::changes::ChangeSeq;
use super::{ATTRIBUTE_TTL, CacheTime, MetadataCache};
use farshore_types::{Attr, Ino, LogIndex};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Most inodes. At the limit all are forgotten (law 27).
const FOUND_MAX: usize = 1 << 13;

/// For each inode: its attributes, when their query was sent, the index of its answer, and when that arrived.
#[derive(Debug, Default)]
pub(super) struct Found(HashMap<Ino, (Attr, ChangeSeq, LogIndex, Instant)>);

impl MetadataCache {
    /// Takes the attributes in the answer to a lookup or a listing, from the state at the index `as_of`.
    pub fn found<'a>(&self, all: impl IntoIterator<Item = &'a Attr>, (since, as_of): (ChangeSeq, LogIndex), moment: CacheTime) {
        let mut state = self.state();
        for attr in all {
            if state.found.0.len() >= FOUND_MAX {
                state.found.0.clear();
            }
            state.found.0.insert(attr.ino, (attr.clone(), since, as_of, moment.now));
        }
    }

    /// Returns such attributes once, with their age, unless the inode may have changed since.
    pub fn take_found(&self, ino: Ino, moment: CacheTime) -> Option<(Attr, Duration)> {
        let mut state = self.state();
        let (attr, since, as_of, at) = state.found.0.remove(&ino)?;
        let age = moment.now.saturating_duration_since(at);
        let is_current = state.changes.includes_own_operations(moment.zone, as_of) && state.is_unchanged_since(ino, since);
        (is_current && age < ATTRIBUTE_TTL).then_some((attr, age))
    }
}
