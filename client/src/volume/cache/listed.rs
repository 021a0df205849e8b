//! Entries that this client has listed a moment ago. Programs often look up the names of a directory one after the other, for example
//! to remove a tree or to compare it with an index. Most of these lookups need no query of their own.
//!
//! Only names that exist are found here: only the cluster can say that a name is missing.

use super::changes::{ChangeSeq, ChangeTarget};
use super::{AGE_MAX, CacheTime, MetadataCache};
use farshore_types::{Attr, DirEntry, Ino, LogIndex};
use std::collections::HashMap;
use std::time::Instant;

/// Most entries of one directory. At the limit the next page replaces them.
const LISTING_MAX: usize = 4096;
/// Limits for the total number of entries and of directories. At the limit everything is forgotten (law 27).
pub(super) const ENTRIES_MAX: usize = 1 << 14;
const DIRECTORIES_MAX: usize = 1024;
/// After so many lookups in the order of names, the next names are listed.
pub(super) const IN_ORDER: u32 = 3;

/// Entries in the order of names, from one query or from several in a row.
#[derive(Debug)]
pub(super) struct Listing {
    entries: Vec<DirEntry>,
    /// When the first query was sent, and the lowest index of the answers.
    pub since: ChangeSeq,
    pub as_of: LogIndex,
    until: Instant,
}

impl Listing {
    pub fn new(entries: &[DirEntry], (since, as_of): (ChangeSeq, LogIndex), now: Instant) -> Listing {
        Listing { entries: entries.to_vec(), since, as_of, until: now + AGE_MAX }
    }

    /// Prepends the entries of an earlier listing, if it is still valid, not full, and its names sort first.
    fn follow(self, before: Listing, now: Instant) -> Listing {
        let is_behind = before.entries.last().map(|entry| &entry.name) < self.entries.first().map(|entry| &entry.name);
        if now > before.until || !is_behind || before.entries.len() >= LISTING_MAX {
            return self;
        }
        let mut entries = before.entries;
        entries.extend(self.entries);
        let (since, as_of) = (before.since.min(self.since), before.as_of.min(self.as_of));
        Listing { entries, since, as_of, until: before.until.min(self.until) }
    }
}

#[derive(Debug, Default)]
struct Directory {
    listing: Option<Listing>,
    /// The last name that was looked up and found, and the number of such lookups in the order of names.
    last: Vec<u8>,
    in_order: u32,
}

#[derive(Debug, Default)]
pub(super) struct Listed {
    directories: HashMap<Ino, Directory>,
    entries: usize,
}

impl Listed {
    pub fn add(&mut self, dir: Ino, mut listing: Listing, now: Instant) {
        if self.entries + listing.entries.len() > ENTRIES_MAX {
            self.clear();
        }
        let directory = self.directory(dir);
        if let Some(before) = directory.listing.take() {
            let count = before.entries.len();
            listing = listing.follow(before, now);
            self.entries -= count;
        }
        self.entries += listing.entries.len();
        self.directory(dir).listing = Some(listing);
    }

    fn directory(&mut self, dir: Ino) -> &mut Directory {
        if self.directories.len() >= DIRECTORIES_MAX && !self.directories.contains_key(&dir) {
            self.clear();
        }
        self.directories.entry(dir).or_default()
    }

    /// The attributes of a name, and the listing that they come from.
    pub fn find(&self, dir: Ino, name: &[u8], now: Instant) -> Option<(&Listing, &Attr)> {
        let listing = self.directories.get(&dir)?.listing.as_ref().filter(|listing| now <= listing.until)?;
        let at = listing.entries.binary_search_by(|entry| entry.name.as_slice().cmp(name)).ok()?;
        Some((listing, &listing.entries[at].attr))
    }

    /// Records that a program has looked up a name, and that it exists.
    pub fn looked_up(&mut self, dir: Ino, name: &[u8]) {
        let directory = self.directory(dir);
        directory.in_order = if name > directory.last.as_slice() { directory.in_order.saturating_add(1) } else { 0 };
        directory.last = name.to_vec();
    }

    /// If a program goes through the directory in the order of names, returns the last name looked up before `name`, after which
    /// the caller should list. Restarts the count of ordered lookups, so that a program which skips many names is not slowed
    /// down.
    pub fn list_after(&mut self, dir: Ino, name: &[u8]) -> Option<Vec<u8>> {
        let directory = self.directories.get_mut(&dir)?;
        if directory.in_order < IN_ORDER || name <= directory.last.as_slice() {
            return None;
        }
        directory.in_order = 0;
        Some(directory.last.clone())
    }

    pub fn forget(&mut self, dir: Ino) {
        if let Some(listing) = self.directories.get_mut(&dir).and_then(|directory| directory.listing.take()) {
            self.entries -= listing.entries.len();
        }
    }

    pub fn clear(&mut self) {
        *self = Listed::default();
    }
}

impl MetadataCache {
    /// Takes entries of a directory, from the state at the index `as_of`.
    pub fn entries_answered(&self, dir: Ino, entries: &[DirEntry], (since, as_of): (ChangeSeq, LogIndex), moment: CacheTime) {
        let mut state = self.state();
        if state.changes.is_untouched_since(dir, since) {
            state.listed.add(dir, Listing::new(entries, (since, as_of), moment.now), moment.now);
        }
    }

    /// The attributes of a name that this client has listed a moment ago.
    pub fn listed(&self, dir: Ino, name: &[u8], moment: CacheTime) -> Option<Attr> {
        let state = self.state();
        let (listing, attr) = state.listed.find(dir, name, moment.now).filter(|_| moment.has_recent_contact())?;
        let is_current = state.changes.includes_own_operations(moment.zone, listing.as_of)
            && state.is_unchanged_since(attr.ino, listing.since)
            && state.own.is_unchanged_since(&ChangeTarget::Name(dir, name.to_vec()), listing.since);
        is_current.then(|| attr.clone())
    }

    /// If the program goes through the names of the directory in order, returns the name after which the caller should list.
    /// Returns `None` if a recent listing has `name`.
    pub fn list_after(&self, dir: Ino, name: &[u8], moment: CacheTime) -> Option<Vec<u8>> {
        let mut state = self.state();
        if state.listed.find(dir, name, moment.now).is_some() { None } else { state.listed.list_after(dir, name) }
    }

    /// Records that a program has looked up a name, and that it exists.
    pub fn looked_up(&self, dir: Ino, name: &[u8]) {
        self.state().listed.looked_up(dir, name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::NodeKind;

    const DIR: Ino = Ino(7);

    fn listing(names: std::ops::Range<usize>, now: Instant) -> Listing {
        let entry = |at| DirEntry { name: name(at), attr: Attr::zero(Ino(100 + at as u64), NodeKind::File) };
        let entries: Vec<DirEntry> = names.map(entry).collect();
        Listing::new(&entries, (ChangeSeq::default(), LogIndex(1)), now)
    }

    fn name(at: usize) -> Vec<u8> {
        format!("{at:06}").into_bytes()
    }

    #[test]
    fn pages_in_a_row_are_one_listing_until_the_first_is_too_old() {
        let (mut listed, now) = (Listed::default(), Instant::now());
        listed.add(DIR, listing(0..10, now), now);
        listed.add(DIR, listing(10..20, now + AGE_MAX / 2), now + AGE_MAX / 2);
        let found = |listed: &Listed, at, now| listed.find(DIR, &name(at), now).map(|(_, attr)| attr.ino.0);
        assert_eq!((found(&listed, 3, now), found(&listed, 13, now), found(&listed, 20, now)), (Some(103), Some(113), None));
        let late = now + AGE_MAX * 5 / 4;
        assert_eq!((found(&listed, 3, late), found(&listed, 13, late)), (None, None));
        listed.add(DIR, listing(20..30, late), late);
        assert_eq!((found(&listed, 13, late), found(&listed, 23, late)), (None, Some(123)));
        listed.add(DIR, listing(0..5, late), late);
        assert_eq!((found(&listed, 3, late), found(&listed, 23, late)), (Some(103), None), "a step back begins anew");
        assert_eq!(listed.entries, 5);
        listed.forget(DIR);
        assert_eq!((found(&listed, 3, late), listed.entries), (None, 0));
    }

    #[test]
    fn names_are_listed_ahead_of_a_program_that_goes_through_them_in_order() {
        let mut listed = Listed::default();
        let mut go = |names: &[usize]| {
            let ahead = |at: &usize| {
                let after = listed.list_after(DIR, &name(*at));
                listed.looked_up(DIR, &name(*at));
                after.is_some()
            };
            names.iter().map(ahead).collect::<Vec<_>>()
        };
        assert_eq!(go(&[1, 2, 3, 4]), [false, false, false, true]);
        assert_eq!(go(&[5, 6, 7]), [false, false, true], "it counts anew");
        assert_eq!(go(&[9, 4, 8, 2, 7, 1, 6]), [false; 7], "no order");
    }

    #[test]
    fn law_27_what_is_listed_is_bounded() {
        let (mut listed, now) = (Listed::default(), Instant::now());
        for dir in 0..3 * DIRECTORIES_MAX as u64 {
            listed.add(Ino(dir), listing(0..50, now), now);
            assert!(listed.entries <= ENTRIES_MAX && listed.directories.len() <= DIRECTORIES_MAX);
        }
        for page in 0..20 {
            listed.add(DIR, listing(page * 1000..page * 1000 + 1000, now), now);
        }
        assert!(listed.directories[&DIR].listing.as_ref().is_some_and(|listing| listing.entries.len() < LISTING_MAX + 1000));
        for dir in 0..2 * DIRECTORIES_MAX as u64 {
            listed.looked_up(Ino(dir), b"a");
        }
        assert!(listed.directories.len() <= DIRECTORIES_MAX);
    }
}
