//! Looks for the inodes that a program is likely to change next, so that their leases come with the one that it waits for.
//!
//! These are the next files of the same directory. Once a program has removed a subdirectory, they also include the trees that follow it.

use super::journal::Journal;
use farshore_types::{Attr, DirEntry, Ino, Locked, NodeKind, Op, Query, QueryReply};
use farshore_wire::boot_us;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// The entries of one listing. A subdirectory with more is not leased ahead.
const PAGE: u32 = 1024;
/// Most directories that one search lists.
const LISTINGS_MAX: usize = 64;
/// A program waits meanwhile. So a search ends after this time, or after that for which changes gather.
const SEARCH_MAX: Duration = Duration::from_millis(500);
/// Most large directories in which the program's place is remembered. At this bound all are forgotten.
const CURSORS_MAX: usize = 64;

/// For each directory of several pages, the name after which the next listing begins.
#[derive(Default)]
pub(super) struct Cursors(Mutex<BTreeMap<Ino, Vec<u8>>>);

impl Journal {
    /// The inodes to lease together with `ino`, which this operation needs.
    pub async fn guess(&self, op: &Op, ino: Ino) -> Vec<Ino> {
        if matches!(op, Op::Make { .. }) {
            return Vec::new();
        }
        let (limit, mut found) = (self.state().missed(boot_us()), Vec::new());
        if limit > 0 {
            let patience = SEARCH_MAX.max(self.state().gather());
            if tokio::time::timeout(patience, self.search(op, ino, limit, &mut found)).await.is_err() && found.is_empty() {
                self.state().contended(boot_us());
            }
            self.state().guessed(found.len());
        }
        found
    }

    /// Adds inodes to `found` in the order in which `rm -r` meets them. It ends with `None` at a bound, and at any error.
    async fn search(&self, op: &Op, ino: Ino, limit: usize, found: &mut Vec<Ino>) -> Option<()> {
        let removed =
            if let Op::Unlink { parent, name } | Op::Rmdir { parent, name } = op { Some((*parent, name)) } else { None };
        let mut directory = match removed {
            Some((parent, _)) => parent,
            None => self.parent_of(ino).await?,
        };
        let is_start = |entry: &DirEntry| removed.map_or(entry.attr.ino == ino, |(_, name)| entry.name == *name);
        let (mut stack, mut listings) = (self.entries_from(directory, is_start).await?, LISTINGS_MAX);
        loop {
            let descends = removed.is_some() && self.state().is_being_emptied(directory);
            while let Some(attr) = stack.pop() {
                let is_directory = attr.kind == NodeKind::Directory;
                if !self.covers(attr.ino) || !self.state().may_guess(&attr) || (is_directory && !descends) {
                    continue;
                }
                if is_directory {
                    listings = listings.checked_sub(1)?;
                    let (entries, _) = self.peek(attr.ino, None).await.filter(|(_, more)| !more)?;
                    stack.extend(entries.into_iter().rev().map(|entry| entry.attr));
                }
                found.push(attr.ino);
                (found.len() < limit).then_some(())?;
            }
            listings = removed.and(listings.checked_sub(1))?;
            let parent = self.parent_of(directory).await?;
            (parent != directory && self.state().is_being_emptied(parent)).then_some(())?;
            stack = self.entries_from(parent, |entry| entry.attr.ino == directory).await?;
            directory = parent;
        }
    }

    async fn parent_of(&self, ino: Ino) -> Option<Ino> {
        let (reply, _) = self.journals.session.query_for_guess(Query::Parent { ino }).await.ok()?;
        if let QueryReply::Parent(parent) = reply { self.covers(parent).then_some(parent) } else { None }
    }

    /// One page of a directory, and whether more follow. Unlike [`Journal::page`], it recalls no lease of another client.
    async fn peek(&self, ino: Ino, after: Option<Vec<u8>>) -> Option<(Vec<DirEntry>, bool)> {
        let (reply, _) = self.journals.session.query_for_guess(Query::ReadDir { ino, after, limit: PAGE }).await.ok()?;
        if let QueryReply::Entries { entries, more } = reply { Some((entries, more)) } else { None }
    }

    /// The entries of one page from the program's place on, and then the earlier ones, as a stack. If the page lacks that place, the next
    /// search reads the next page.
    async fn entries_from(&self, directory: Ino, is_place: impl Fn(&DirEntry) -> bool) -> Option<Vec<Attr>> {
        let after = self.cursors.0.locked().remove(&directory);
        let is_first = after.is_none();
        let (mut entries, more) = self.peek(directory, after).await?;
        let place = entries.iter().position(is_place);
        let cursor = place.map_or(entries.last().filter(|_| more), |at| entries.get(at).filter(|_| more || !is_first));
        if let Some(entry) = cursor {
            let mut cursors = self.cursors.0.locked();
            if cursors.len() >= CURSORS_MAX {
                cursors.clear();
            }
            cursors.insert(directory, entry.name.clone());
        }
        entries.rotate_left(place?);
        Some(entries.into_iter().rev().map(|entry| entry.attr).collect())
    }
}
