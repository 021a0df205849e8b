//! Finds what was removed at one path without reading the whole trash. A name in a bin begins with the number of the directory that the
//! inode was removed from, so each bin is an index by directory.

use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::reserved;
use crate::row::{Dentry, decode};
use crate::trash::origin;
use crate::txn::SharedRead;
use farshore_types::trash::{Reached, TrashCursor};
use farshore_types::{Ino, NodeKind};
use std::collections::BTreeSet;

/// Most scans and rows of one search. A larger tree is found by reading the queue.
const STEPS_MAX: usize = 1 << 16;

enum Stop {
    TooLarge,
    Failed(StorageError),
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Stop {
        Stop::Failed(error)
    }
}

struct Search<'a> {
    kv: &'a dyn KvRead,
    bins: Vec<Ino>,
    steps_left: usize,
    found: BTreeSet<(farshore_types::LogTime, Ino)>,
    reached: Reached,
}

/// The rows of the queue, in its order, for all that was removed at or below `path`, and for the directories above it. The search begins at
/// the root, and where other zones have `reached`. `None` if the whole queue must be read: for the root, and for a large tree.
pub(crate) fn queued_at(
    kv: &dyn KvRead,
    path: &[u8],
    reached: &Reached,
) -> Result<Option<(Vec<TrashCursor>, Reached)>, StorageError> {
    if path.is_empty() {
        return Ok(None);
    }
    let mut search = Search { kv, bins: Vec::new(), steps_left: STEPS_MAX, found: BTreeSet::new(), reached: Reached::new() };
    match search.run(path, reached) {
        Ok(()) => Ok(Some((search.found.into_iter().map(|(time, ino)| TrashCursor { time, ino }).collect(), search.reached))),
        Err(Stop::TooLarge) => Ok(None),
        Err(Stop::Failed(error)) => Err(error),
    }
}

impl Search<'_> {
    fn run(&mut self, path: &[u8], reached: &Reached) -> Result<(), Stop> {
        if let Some(top) = reserved::TRASH.directory(&self.kv)? {
            for hour in self.entries(top, b"")? {
                let bins = self.entries(hour.ino, b"")?;
                self.bins.extend(bins.iter().map(|bin| bin.ino));
            }
        }
        let names = Vec::from_iter(farshore_types::name::names_of(path));
        // Several directories may have had one path.
        let mut open = Vec::from_iter(reached.iter().copied().chain([(Ino::ROOT, 0)]));
        while let Some((directory, depth)) = open.pop() {
            if !self.reached.insert((directory, depth)) {
                continue;
            }
            self.take_steps(1)?;
            let name = names.get(depth).copied();
            let present = match name {
                Some(name) if name.len() > farshore_types::MAX_NAME => continue,
                Some(name) => Vec::from_iter(self.kv.row::<Dentry>(&key::entry(directory, name))?),
                None => self.entries(directory, b"")?,
            };
            let entries = present.into_iter().chain(self.removed_from(directory, name)?);
            let below = depth + usize::from(name.is_some());
            open.extend(entries.filter(|entry| entry.kind == NodeKind::Directory).map(|entry| (entry.ino, below)));
        }
        Ok(())
    }

    /// Adds what was removed from a directory, under this name or under any, and returns it.
    fn removed_from(&mut self, directory: Ino, name: Option<&[u8]>) -> Result<Vec<Dentry>, Stop> {
        let (prefix, mut removed) = (format!("{}-", directory.0), Vec::new());
        for at in 0..self.bins.len() {
            for entry in self.entries(self.bins[at], prefix.as_bytes())? {
                let origin = origin(&self.kv, entry.ino)?;
                if name.is_none_or(|name| name == origin.name) {
                    self.found.insert((origin.time, entry.ino));
                    removed.push(entry);
                }
            }
        }
        Ok(removed)
    }

    /// The entries of a directory whose names begin with `prefix`.
    fn entries(&mut self, directory: Ino, prefix: &[u8]) -> Result<Vec<Dentry>, Stop> {
        let all = key::entries(directory).with(prefix);
        let rows = self.kv.rows(&all, &all.end())?.take(self.steps_left);
        let entries = rows.map(|row| row.and_then(|(key, value)| decode(key, value))).collect::<Result<Vec<Dentry>, _>>()?;
        self.take_steps(entries.len() + 1).map(|()| entries)
    }

    fn take_steps(&mut self, steps: usize) -> Result<(), Stop> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(Stop::TooLarge)?;
        Ok(())
    }
}
