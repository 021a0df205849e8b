//! The answers that a client keeps, by the directories whose promises cover them.
//!
//! A promise covers its directory's names and attributes, and its files with one name. A subdirectory's attributes need its own promise.

use super::Answer;
use farshore_types::trash::is_reserved_name;
use farshore_types::zone::parse_top_name;
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, InodeFlags, LogIndex, MAX_NAME, NodeKind, Query, QueryReply};
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

/// The entries of a page that is listed ahead, and the lookups between two such pages of one directory.
pub(super) const PAGE: u32 = 1024;
pub(super) const LOOKUPS_FOR_A_PAGE: u32 = 16;
/// After so many microseconds a page that has not come is asked for again.
const PAGE_US: u64 = 2_000_000;
/// Most entries of one answer, as in the cluster's.
const ENTRIES_MAX: u32 = 4096;
/// Estimated bytes of memory for a name without its text, for attributes, for a directory, and for a file with a name of usual length.
const NAME_BYTES: usize = 80;
const INODE_BYTES: usize = 192;
const DIRECTORY_BYTES: usize = 768;
const FILE_BYTES: usize = NAME_BYTES + 32 + INODE_BYTES;
/// A promise goes back when it was not used for so long, in microseconds, so that nobody waits for a client that has stopped reading there.
pub(super) const UNUSED_US: u64 = 600_000_000;
/// The same while memory is full. A program that reads more than fits then keeps a steady part, and does not list again and again.
pub(super) const CROWDED_US: u64 = 30_000_000;
/// Time between two searches for such promises.
const SEARCH_US: u64 = 5_000_000;

/// Up to where all names of a directory are known.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Listed {
    #[default]
    Nothing,
    Through(Vec<u8>),
    All,
}

impl Listed {
    fn includes(&self, name: &[u8]) -> bool {
        match self {
            Listed::Nothing => false,
            Listed::Through(last) => name <= last.as_slice(),
            Listed::All => true,
        }
    }
}

#[derive(Debug, Default)]
struct Directory {
    serial: u64,
    /// The index from which the promise holds.
    from: LogIndex,
    used_us: u64,
    /// `None` for a name that is missing.
    names: BTreeMap<Box<[u8]>, Option<Ino>>,
    listed: Listed,
    lookups_until_page: u32,
    /// Until then a page counts as on its way, unless one has arrived.
    page_due_us: u64,
    /// The inodes that were kept under this promise.
    inos: Vec<Ino>,
    targets: BTreeMap<Ino, Vec<u8>>,
    parent: Option<Ino>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Kept {
    directories: BTreeMap<Ino, Directory>,
    /// Each with the directory that covers it. The box keeps the table's free places small.
    inodes: HashMap<Ino, Box<(Ino, Attr)>>,
    serial: u64,
    capacity: usize,
    pub bytes: usize,
    pub bytes_elsewhere: usize,
    searched_us: u64,
}

/// Promises.
impl Kept {
    pub fn new(capacity: usize) -> Kept {
        Kept { capacity, ..Kept::default() }
    }

    pub fn serial(&self) -> u64 {
        self.serial
    }

    pub fn capacity(&self) -> usize {
        self.capacity
    }

    pub fn promises(&self) -> usize {
        self.directories.len()
    }

    pub fn is_promised(&self, directory: Ino) -> bool {
        self.directories.contains_key(&directory)
    }

    pub fn is_full(&self) -> bool {
        (self.bytes + self.bytes_elsewhere) / FILE_BYTES >= self.capacity
    }

    pub fn promise(&mut self, directory: Ino, from: LogIndex, used_us: u64) {
        self.forget(directory);
        self.serial += 1;
        self.bytes += DIRECTORY_BYTES;
        let new = Directory { serial: self.serial, from, used_us, bytes: DIRECTORY_BYTES, ..Directory::default() };
        self.directories.insert(directory, new);
    }

    pub fn forget(&mut self, directory: Ino) {
        let Some(Directory { inos, bytes, .. }) = self.directories.remove(&directory) else { return };
        self.bytes -= bytes;
        for ino in inos {
            self.inodes.remove(&ino);
        }
    }

    pub fn clear(&mut self) {
        self.resize(self.capacity);
    }

    /// Forgets all directories, and returns them.
    pub fn resize(&mut self, capacity: usize) -> Vec<Ino> {
        std::mem::replace(self, Kept { serial: self.serial, ..Kept::new(capacity) }).directories.into_keys().collect()
    }

    /// Forgets the directories that are not used any more, and returns them.
    pub fn make_room(&mut self, now_us: u64) -> Vec<Ino> {
        if now_us < self.searched_us + SEARCH_US {
            return Vec::new();
        }
        self.searched_us = now_us;
        let age_us = if self.is_full() { CROWDED_US } else { UNUSED_US };
        let unused: Vec<Ino> =
            self.directories.iter().filter(|(_, it)| now_us >= it.used_us + age_us).map(|(ino, _)| *ino).collect();
        unused.iter().for_each(|directory| self.forget(*directory));
        unused
    }
}

/// Questions.
impl Kept {
    /// The answer to a query, and the index of the promise for its inode.
    pub fn find(&mut self, query: &Query, now_us: u64) -> Option<(Result<QueryReply, ErrorKind>, LogIndex)> {
        let (inodes, subject) = (&self.inodes, query.subject()?);
        let attr = |ino: Ino| inodes.get(&ino).map(|kept| kept.1.clone());
        // A junction is covered by the directory that has it.
        let junction_in = inodes.get(&subject).filter(|kept| kept.1.flags.has_any(InodeFlags::JUNCTION)).map(|kept| kept.0);
        let is_of_directory =
            junction_in.is_none() && matches!(query, Query::Lookup { .. } | Query::ReadDir { .. } | Query::Parent { .. });
        let directory = self.directories.get_mut(if is_of_directory { &subject } else { &inodes.get(&subject)?.0 })?;
        let result = match query {
            Query::Parent { .. } => Ok(QueryReply::Parent(junction_in.or(directory.parent)?)),
            _ if junction_in.is_some() => return None,
            Query::Lookup { name, .. } if is_special(subject, name) => return None,
            Query::Lookup { name, .. } => match directory.names.get(name.as_slice()) {
                Some(Some(ino)) => Ok(QueryReply::Attr(attr(*ino)?)),
                None if !directory.listed.includes(name) => return None,
                Some(None) | None => Err(ErrorKind::NotFound),
            },
            Query::GetAttr { .. } => Ok(QueryReply::Attr(attr(subject)?)),
            Query::Open { .. } => Ok(QueryReply::Attr(attr(subject).filter(|attr| attr.kind == NodeKind::File)?)),
            Query::ReadDir { after, limit, .. } => Ok(directory.page(after.as_deref(), *limit, attr)?),
            Query::ReadLink { .. } => Ok(QueryReply::Target(directory.targets.get(&subject)?.clone())),
            _ => return None,
        };
        directory.used_us = now_us;
        Some((result, directory.from))
    }

    /// Counts a lookup that has missed. Returns the query for the directory's next page if it is due, and the source has `reached` the promise.
    pub fn next_page(&mut self, ino: Ino, reached: LogIndex, now_us: u64) -> Option<Query> {
        let is_full = self.is_full();
        let directory = self
            .directories
            .get_mut(&ino)
            .filter(|directory| !is_full && directory.from <= reached && now_us >= directory.page_due_us)?;
        directory.lookups_until_page = directory.lookups_until_page.saturating_sub(1);
        let after = match &directory.listed {
            Listed::Nothing if directory.lookups_until_page == 0 => None,
            Listed::Through(last) if directory.lookups_until_page == 0 => Some(last.clone()),
            _ => return None,
        };
        (directory.lookups_until_page, directory.page_due_us) = (LOOKUPS_FOR_A_PAGE, now_us + PAGE_US);
        Some(Query::ReadDir { ino, after, limit: PAGE })
    }
}

/// Whether only the cluster knows the answer to a lookup, although the directory has no such entry.
fn is_special(parent: Ino, name: &[u8]) -> bool {
    name.len() > MAX_NAME || (parent == Ino::ROOT && (is_reserved_name(name) || parse_top_name(name).is_some()))
}

impl Directory {
    fn page(&self, after: Option<&[u8]>, limit: u32, attr: impl Fn(Ino) -> Option<Attr>) -> Option<QueryReply> {
        if after.is_some_and(|name| name.len() > MAX_NAME) {
            return None;
        }
        let later = self.names.range::<[u8], _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let mut later = later.take_while(|(name, _)| self.listed.includes(name)).filter_map(|(name, ino)| Some((name, (*ino)?)));
        let page = later.by_ref().take(limit.min(ENTRIES_MAX) as usize);
        let entries: Vec<DirEntry> =
            page.map(|(name, ino)| Some(DirEntry { name: name.to_vec(), attr: attr(ino)? })).collect::<Option<_>>()?;
        let more = later.next().is_some();
        (more || self.listed == Listed::All).then_some(QueryReply::Entries { entries, more })
    }

    fn keep_name(&mut self, name: &[u8], ino: Option<Ino>) {
        if self.names.insert(name.into(), ino).is_none() {
            self.bytes += NAME_BYTES + name.len();
        }
    }

    /// Keeps all of an answer but attributes.
    fn keep(&mut self, answer: Answer<'_>) {
        match (answer.query, answer.result) {
            (Query::Lookup { parent, name }, _) if is_special(*parent, name) => {}
            (Query::Lookup { name, .. }, Ok(QueryReply::Attr(attr))) => self.keep_name(name, Some(attr.ino)),
            (Query::Lookup { name, .. }, Err(ErrorKind::NotFound)) => self.keep_name(name, None),
            (Query::ReadDir { after, .. }, Ok(QueryReply::Entries { entries, more })) => {
                self.page_due_us = 0;
                entries.iter().for_each(|entry| self.keep_name(&entry.name, Some(entry.attr.ino)));
                if after.as_ref().is_none_or(|after| self.listed.includes(after)) {
                    let through = entries.last().map_or(Listed::Nothing, |last| Listed::Through(last.name.clone()));
                    self.listed = std::mem::take(&mut self.listed).max(if *more { through } else { Listed::All });
                }
            }
            (Query::ReadLink { ino }, Ok(QueryReply::Target(target))) if !self.targets.contains_key(ino) => {
                self.targets.insert(*ino, target.clone());
                self.bytes += NAME_BYTES + target.len();
            }
            (Query::Parent { ino }, Ok(QueryReply::Parent(parent))) if answer.covers.first() == Some(&Some(*ino)) => {
                self.parent = Some(*parent);
            }
            _ => {}
        }
    }
}

/// Answers.
impl Kept {
    /// Keeps what the promises up to this serial cover. Returns whether one of them covers the query's inode.
    pub fn keep(&mut self, serial: u64, answer: Answer<'_>, now_us: u64) -> bool {
        let Some((of_subject, of_found)) = answer.covers.split_first().filter(|_| !self.is_full()) else { return false };
        let covers = |directory: &&mut Directory| directory.serial <= serial && directory.from <= answer.index;
        let found: Vec<(&Attr, &Option<Ino>)> = match (answer.query, answer.result) {
            (Query::Lookup { .. }, Ok(QueryReply::Attr(attr))) => std::iter::once(attr).zip(of_found).collect(),
            (_, Ok(QueryReply::Attr(attr))) => vec![(attr, of_subject)],
            (_, Ok(QueryReply::Entries { entries, .. })) => entries.iter().map(|entry| &entry.attr).zip(of_found).collect(),
            _ => Vec::new(),
        };
        for (attr, cover) in found.into_iter().filter_map(|(attr, cover)| Some((attr, (*cover)?))) {
            if let Some(directory) = self.directories.get_mut(&cover).filter(covers)
                && self.inodes.insert(attr.ino, Box::new((cover, attr.clone()))).is_none_or(|before| before.0 != cover)
            {
                directory.inos.push(attr.ino);
                directory.bytes += INODE_BYTES;
                self.bytes += INODE_BYTES;
            }
        }
        let Some(directory) = of_subject.and_then(|cover| self.directories.get_mut(&cover)).filter(covers) else { return false };
        let before = directory.bytes;
        directory.keep(answer);
        directory.used_us = now_us;
        self.bytes += directory.bytes - before;
        true
    }
}
