//! The position of an open directory in its listing, which may be too long for memory. Pure.
//!
//! Positions count from 0: `.`, `..`, then the entries in byte order of names. The kernel continues from any position that it was
//! given before: mostly the next one, a few entries back when a reply did not fit the caller's buffer, or any other after seekdir.
//!
//! A position always resumes after the name that it was returned with, whatever has changed in the directory since. So the cursor remembers
//! the names that it has listed, but full entries only for the last [`ENTRIES_MAX`]. A seek costs one short query.

use farshore_types::DirEntry;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Entries that are read at once by a program that goes through the directory.
pub(super) const PAGE_ENTRIES: u32 = 1000;
/// Entries that are read after a jump. The next jump may need none of them.
const JUMP_ENTRIES: u32 = 200;
/// Most entries in memory. At the limit the cursor drops the first ones.
const ENTRIES_MAX: usize = 2 * PAGE_ENTRIES as usize;
/// Most names that are remembered. At the limit every other one is forgotten. A jump to a position without a name then begins at the
/// name before it.
const MARKS_MAX: usize = 1 << 17;
/// Positions of `.` and `..`.
pub(super) const DOTS: u64 = 2;

/// A name that was listed.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ListedName {
    /// The position behind it.
    next: u64,
    name: Box<[u8]>,
}

/// Entries that the caller must read before the cursor can continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PageRequest {
    /// The position of the first entry.
    first: u64,
    /// The name before the first entry (exclusive); `None`: the page is the first.
    pub after: Option<Vec<u8>>,
    pub limit: u32,
}

impl PageRequest {
    /// The first page, which every listing begins with.
    pub fn first() -> PageRequest {
        PageRequest { first: DOTS, after: None, limit: PAGE_ENTRIES }
    }
}

/// The cursor's result for a position: an entry, a page to read first, or the end.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum At<'a> {
    /// The entry, and the position behind it.
    Entry(&'a DirEntry, u64),
    Read(PageRequest),
    End,
}

#[derive(Debug)]
pub(super) struct Cursor {
    /// The entries in memory. The first one is at `first`, and the one after it at `second`, if the numbers of the positions had to
    /// change there.
    entries: VecDeque<DirEntry>,
    first: u64,
    second: u64,
    /// Whether no entry follows the last one in memory.
    is_end: bool,
    /// The remembered names, sorted by position. Only one position in `every` has its name here.
    marks: Vec<ListedName>,
    every: u64,
    /// The highest position that was given.
    top: u64,
}

impl Default for Cursor {
    fn default() -> Cursor {
        let (entries, marks) = Default::default();
        Cursor { entries, first: DOTS, second: DOTS + 1, is_end: false, marks, every: 1, top: DOTS }
    }
}

/// What the positions of a cursor mean. Another process can go on from each of them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Positions {
    marks: Vec<ListedName>,
    every: u64,
    top: u64,
}

impl Cursor {
    pub fn positions(&self) -> Positions {
        Positions { marks: self.marks.clone(), every: self.every, top: self.top }
    }

    pub fn with_positions(Positions { marks, every, top }: Positions) -> Cursor {
        Cursor { marks, every, top, ..Cursor::default() }
    }

    /// Forgets all entries, since a listing from position 0 shows the directory as it is now (rewinddir). Positions that were given
    /// before still lead to their names.
    pub fn rewind(&mut self) {
        self.entries.clear();
        (self.first, self.second, self.is_end) = (DOTS, DOTS + 1, false);
    }

    /// The position behind the last entry in memory.
    fn end(&self) -> u64 {
        if self.entries.is_empty() { self.first } else { self.second + self.entries.len() as u64 - 1 }
    }

    /// Looks up a position, which must not be that of `.` or `..`.
    pub fn at(&self, position: u64) -> At<'_> {
        assert!(position >= DOTS, "the dots are not in the listing");
        let index = if position == self.first { Some(0) } else { position.checked_sub(self.second).map(|index| index + 1) };
        if let Some((index, entry)) = index.and_then(|index| Some((index, self.entries.get(index as usize)?))) {
            return At::Entry(entry, self.second + index);
        }
        // Goes on from the last entry in memory, or from a remembered name that is nearer.
        let end = self.end();
        let mark = self.marks[..self.marks.partition_point(|mark| mark.next <= position)].last();
        if end > position || mark.is_some_and(|mark| mark.next > end) {
            return At::Read(mark.map_or_else(PageRequest::first, |mark| self.jump(mark)));
        }
        match self.entries.back() {
            _ if self.is_end => At::End,
            Some(last) => At::Read(PageRequest { first: end, after: Some(last.name.clone()), limit: PAGE_ENTRIES }),
            None => At::Read(PageRequest::first()),
        }
    }

    fn jump(&self, ListedName { next, name }: &ListedName) -> PageRequest {
        // More than lies between two remembered names, since the position may be anywhere between them.
        let limit = JUMP_ENTRIES.saturating_add(u32::try_from(self.every).unwrap_or(u32::MAX));
        PageRequest { first: *next, after: Some(name.to_vec()), limit }
    }

    /// Adds the entries of a page that was read. `more`: whether entries follow the last one.
    pub fn take(&mut self, wanted: &PageRequest, entries: Vec<DirEntry>, more: bool) {
        // A position that was returned with another name keeps that meaning, so these entries then get new positions.
        let second = if self.leads_to(wanted.first + 1, &entries) { wanted.first + 1 } else { self.top + 1 };
        if self.entries.is_empty() || wanted.first != self.end() || second != wanted.first + 1 {
            self.entries.clear();
            (self.first, self.second) = (wanted.first, second);
        }
        for (next, entry) in (second..).zip(&entries) {
            self.remember(next, &entry.name);
        }
        self.is_end = !more || entries.is_empty();
        self.entries.extend(entries);
        if let Some(excess) = self.entries.len().checked_sub(ENTRIES_MAX).filter(|excess| *excess > 0) {
            self.entries.drain(..excess);
            self.first = self.second + excess as u64 - 1;
            self.second = self.first + 1;
        }
    }

    /// Whether the positions from `next` on were returned with the names of these entries, or never returned. Assumes so once the cursor
    /// has forgotten names.
    fn leads_to(&self, next: u64, entries: &[DirEntry]) -> bool {
        let from = self.marks.partition_point(|mark| mark.next < next);
        self.every > 1 || self.marks[from..].iter().zip(entries).all(|(mark, entry)| *mark.name == *entry.name)
    }

    fn remember(&mut self, next: u64, name: &[u8]) {
        self.top = self.top.max(next);
        if !(next - DOTS).is_multiple_of(self.every) {
            return;
        }
        let mark = ListedName { next, name: name.into() };
        match self.marks.binary_search_by_key(&next, |mark| mark.next) {
            Ok(at) => self.marks[at] = mark,
            Err(at) => self.marks.insert(at, mark),
        }
        if self.marks.len() > MARKS_MAX {
            self.every *= 2;
            let every = self.every;
            self.marks.retain(|mark| (mark.next - DOTS).is_multiple_of(every));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Attr, Ino, NodeKind};
    use std::collections::BTreeSet;

    /// A directory that answers as the volume does, and counts the reads and the entries that they brought.
    struct Directory {
        names: BTreeSet<String>,
        reads: usize,
        read: usize,
    }

    impl Directory {
        fn new(count: usize) -> Self {
            Directory { names: (0..count).map(|n| format!("{n:06}")).collect(), reads: 0, read: 0 }
        }

        fn read(&mut self, wanted: &PageRequest) -> (Vec<DirEntry>, bool) {
            let after = wanted.after.as_ref().map(|after| String::from_utf8(after.clone()).unwrap());
            let rest = match &after {
                Some(after) => self.names.range::<String, _>((std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded)),
                None => self.names.range::<String, _>(..),
            };
            let entry = |name: &String| DirEntry { name: name.clone().into_bytes(), attr: Attr::zero(Ino(9), NodeKind::File) };
            let mut found: Vec<_> = rest.take(wanted.limit as usize + 1).map(entry).collect();
            let more = found.len() > wanted.limit as usize;
            found.truncate(wanted.limit as usize);
            self.reads += 1;
            self.read += found.len();
            (found, more)
        }
    }

    /// Lists up to `count` entries from a position. Returns each name with the position behind it.
    fn list(cursor: &mut Cursor, directory: &mut Directory, mut position: u64, count: usize) -> Vec<(String, u64)> {
        let mut listed = Vec::new();
        while listed.len() < count {
            let wanted = match cursor.at(position) {
                At::Entry(entry, next) => {
                    listed.push((String::from_utf8(entry.name.clone()).unwrap(), next));
                    position = next;
                    continue;
                }
                At::End => break,
                At::Read(wanted) => wanted,
            };
            let (entries, more) = directory.read(&wanted);
            cursor.take(&wanted, entries, more);
        }
        listed
    }

    fn names(listed: &[(String, u64)]) -> Vec<&str> {
        listed.iter().map(|(name, _)| name.as_str()).collect()
    }

    /// Positions in no particular order.
    fn jumps(count: u64) -> impl Iterator<Item = u64> {
        (0..200).map(move |n| n * 7919 % count)
    }

    #[test]
    fn a_long_directory_is_listed_once_with_one_read_a_page() {
        let (mut directory, mut cursor) = (Directory::new(100_000), Cursor::default());
        let listed = list(&mut cursor, &mut directory, DOTS, usize::MAX);
        assert_eq!(listed.len(), 100_000);
        assert!(listed.is_sorted());
        assert_eq!(listed.last().map(|(_, next)| *next), Some(DOTS + 100_000));
        assert_eq!((directory.reads, cursor.entries.len()), (100, ENTRIES_MAX));
    }

    #[test]
    fn an_empty_directory_ends_at_once() {
        let (mut directory, mut cursor) = (Directory::new(0), Cursor::default());
        for _ in 0..2 {
            assert_eq!(list(&mut cursor, &mut directory, DOTS, 5), []);
        }
        assert_eq!(directory.reads, 1);
        assert_eq!(list(&mut cursor, &mut directory, 5000, 5), [], "a position that was never given");
    }

    #[test]
    fn a_jump_costs_one_short_read_also_after_rewinding() {
        let (mut directory, mut cursor) = (Directory::new(100_000), Cursor::default());
        let listed = list(&mut cursor, &mut directory, DOTS, usize::MAX);
        cursor.rewind();
        let before = (directory.reads, directory.read);
        for at in jumps(99_990) {
            let (_, position) = listed[at as usize];
            assert_eq!(list(&mut cursor, &mut directory, position, 3), listed[at as usize + 1..][..3], "after entry {at}");
        }
        assert!(directory.reads - before.0 <= 200 && directory.read - before.1 <= 200 * (JUMP_ENTRIES as usize + 1));
    }

    #[test]
    fn a_step_back_reads_nothing_again() {
        let (mut directory, mut cursor) = (Directory::new(3000), Cursor::default());
        let listed = list(&mut cursor, &mut directory, DOTS, 1010);
        let reads = directory.reads;
        assert_eq!(list(&mut cursor, &mut directory, listed[989].1, 20), listed[990..]);
        assert_eq!(directory.reads, reads);
    }

    #[test]
    fn a_position_leads_behind_its_name_whatever_has_changed() {
        let (mut directory, mut cursor) = (Directory::new(5000), Cursor::default());
        let listed = list(&mut cursor, &mut directory, DOTS, usize::MAX);
        // A program removes what it has listed, as `rm -r` does, and others come in between.
        for at in (0..5000).step_by(2) {
            directory.names.remove(&format!("{at:06}"));
            directory.names.insert(format!("{at:06}-new"));
        }
        let all: Vec<String> = directory.names.iter().cloned().collect();
        let mut given = listed.clone();
        for at in jumps(4000) {
            for (name, position) in [listed[at as usize].clone(), given[given.len() - 1 - at as usize % 100].clone()] {
                let now = list(&mut cursor, &mut directory, position, 30);
                let expected: Vec<&str> = all.iter().filter(|other| **other > name).map(String::as_str).take(30).collect();
                assert_eq!(names(&now), expected, "after {name}");
                given.extend(now);
            }
        }
        cursor.rewind();
        assert_eq!(names(&list(&mut cursor, &mut directory, DOTS, usize::MAX)), all);
    }

    #[test]
    fn changes_during_the_listing_hide_and_repeat_no_entry_that_stayed() {
        let (mut directory, mut cursor) = (Directory::new(3000), Cursor::default());
        let mut seen = list(&mut cursor, &mut directory, DOTS, 1500);
        for name in ["000003", "001499", "002100"] {
            directory.names.remove(name);
        }
        directory.names.insert("000000a".into());
        seen.extend(list(&mut cursor, &mut directory, seen[1499].1, usize::MAX));
        let expected: Vec<_> = (0..3000).filter(|n| *n != 2100).map(|n| format!("{n:06}")).collect();
        assert_eq!(names(&seen), expected);
    }

    #[test]
    fn law_27_names_are_bounded_and_a_longer_directory_has_positions_as_well() {
        let count = 2 * MARKS_MAX + 1000;
        let (mut directory, mut cursor) = (Directory::new(count), Cursor::default());
        let listed = list(&mut cursor, &mut directory, DOTS, usize::MAX);
        assert!(listed.len() == count && cursor.marks.len() <= MARKS_MAX && cursor.every == 4);
        for at in jumps(count as u64 - 10) {
            let (_, position) = listed[at as usize];
            assert_eq!(list(&mut cursor, &mut directory, position, 3), listed[at as usize + 1..][..3]);
        }
    }
}
