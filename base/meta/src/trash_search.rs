//! Finds what was removed at one path without reading the whole trash. A name in a bin begins with the number of the directory that the
//! inode was removed from, so each bin is an index by directory.

use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::reserved;
use crate::row::{Dentry, decode};
use crate::trash::origin;
use crate::txn::SharedRead;
use farshore_types::trash::TrashCursor;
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
}

/// The rows of the queue, in its order, for all that was removed at or below `path`, and for the directories above it. `None` if the whole
/// queue must be read: for the root, for a large tree, and with zones, where a path may lead through the trash of several.
pub(crate) fn queued_at(kv: &dyn KvRead, path: &[u8]) -> Result<Option<Vec<TrashCursor>>, StorageError> {
    if path.is_empty() || crate::header(kv)?.zones.is_some() {
        return Ok(None);
    }
    let mut search = Search { kv, bins: Vec::new(), steps_left: STEPS_MAX, found: BTreeSet::new() };
    match search.run(path) {
        Ok(()) => Ok(Some(search.found.into_iter().map(|(time, ino)| TrashCursor { time, ino }).collect())),
        Err(Stop::TooLarge) => Ok(None),
        Err(Stop::Failed(error)) => Err(error),
    }
}

impl Search<'_> {
    fn run(&mut self, path: &[u8]) -> Result<(), Stop> {
        let Some(top) = reserved::TRASH.directory(&self.kv)? else { return Ok(()) };
        for hour in self.entries(top, b"")? {
            let bins = self.entries(hour.ino, b"")?;
            self.bins.extend(bins.iter().map(|bin| bin.ino));
        }
        // Several directories may have had one path.
        let mut directories = vec![Ino::ROOT];
        for name in farshore_types::name::names_of(path) {
            for directory in std::mem::take(&mut directories) {
                let present =
                    if name.len() > farshore_types::MAX_NAME { None } else { self.kv.row(&key::entry(directory, name))? };
                directories.extend(subdirectories(present.into_iter().chain(self.removed_from(directory, Some(name))?)));
            }
        }
        while let Some(directory) = directories.pop() {
            let present = self.entries(directory, b"")?;
            directories.extend(subdirectories(present.into_iter().chain(self.removed_from(directory, None)?)));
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
        self.steps_left = self.steps_left.checked_sub(entries.len() + 1).ok_or(Stop::TooLarge)?;
        Ok(entries)
    }
}

fn subdirectories(entries: impl Iterator<Item = Dentry>) -> impl Iterator<Item = Ino> {
    entries.filter(|entry| entry.kind == NodeKind::Directory).map(|entry| entry.ino)
}
