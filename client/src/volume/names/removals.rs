//! Marks a directory that is removed with the time at which its removal began, so that a restore can tell its content from what had been
//! removed from it earlier (decision 0123).
//!
//! A program that removes a tree lists each directory first. So the removal began with the first name that went after that listing. Where
//! this is in doubt, an earlier listing is chosen: the restore then brings back too much, and never too little.

use super::attributes::SetAttr;
use crate::volume::Volume;
use farshore_types::trash::removal_mark;
use farshore_types::{Attr, Ino, Locked, LogTime, Op, Reply, TimeChange, Timestamp};
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Most directories whose listings are remembered. At the bound those are forgotten from which nothing was removed, or else all.
const DIRECTORIES_MAX: usize = 1 << 16;
/// Most listings of one directory. At the bound a new one replaces the last.
const LISTINGS_MAX: usize = 8;
/// A thread that lists a directory again begins anew only if it has removed nothing for so long. Some programs list again after each batch.
const QUIET: Duration = Duration::from_secs(60);
/// A file that is removed so many seconds after its creation at most was a temporary one.
const TEMPORARY_SECONDS: i64 = 2;

/// The thread of a program that lists or removes.
#[derive(Clone, Copy)]
pub(crate) struct Remover {
    pub thread: u32,
    /// The process of a living thread. It may block.
    pub process_of: fn(u32) -> Option<u32>,
}

impl Remover {
    /// The program that this client is a library of.
    pub const OWN: Remover = Remover { thread: 0, process_of: |_| None };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Listing {
    thread: u32,
    /// By the last listing; `None` until there is one. Some programs first remove the names that they know, and then look for others.
    is_empty: Option<bool>,
    /// The earliest time of a removal since.
    first_removal: Option<Timestamp>,
    /// Whether this client has made a name in the directory since.
    is_outdated: bool,
}

#[derive(Default)]
struct Known {
    /// The oldest first.
    listings: HashMap<Ino, Vec<Listing>>,
    /// By thread.
    last_removals: HashMap<u32, Instant>,
}

impl Known {
    /// The listings of a directory, with room for one more.
    fn with_room(&mut self, directory: Ino) -> &mut Vec<Listing> {
        if self.listings.len() >= DIRECTORIES_MAX {
            self.listings.retain(|_, listings| listings.iter().any(|it| it.first_removal.is_some() && it.is_empty.is_some()));
            if self.listings.len() >= DIRECTORIES_MAX / 2 {
                self.listings.clear();
            }
        }
        self.listings.entry(directory).or_default()
    }
}

/// The listings with which removals may have begun.
#[derive(Default)]
pub(in crate::volume) struct Removals(Mutex<Known>);

impl Removals {
    pub fn listed(&self, directory: Ino, thread: u32, is_empty: bool) {
        let known = &mut *self.0.locked();
        let is_removing = known.last_removals.get(&thread).is_some_and(|at| at.elapsed() < QUIET);
        let listings = known.with_room(directory);
        let is_full = listings.len() == LISTINGS_MAX;
        let is_spare = |old: &Listing| is_full && (old.is_outdated || old.is_empty.is_none());
        listings.retain(|old| if old.thread == thread { is_removing && !old.is_outdated } else { !is_spare(old) });
        if let Some(own) = listings.iter_mut().find(|old| old.thread == thread) {
            own.is_empty = Some(is_empty);
        } else {
            listings.truncate(LISTINGS_MAX - 1);
            listings.push(Listing { thread, is_empty: Some(is_empty), first_removal: None, is_outdated: false });
        }
    }

    pub fn created_in(&self, directory: Ino) {
        self.0.locked().listings.get_mut(&directory).into_iter().flatten().for_each(|listing| listing.is_outdated = true);
    }

    /// Takes an operation on names that has succeeded.
    pub fn changed(&self, op: &Op, reply: &Reply, thread: u32) {
        match (op, reply) {
            (
                Op::Unlink { parent, .. }
                | Op::UnlinkInode { parent, .. }
                | Op::UnlinkVersion { parent, .. }
                | Op::Rmdir { parent, .. },
                Reply::Removed(attr),
            ) => {
                let mut known = self.0.locked();
                if known.last_removals.len() >= DIRECTORIES_MAX {
                    known.last_removals.retain(|_, at| at.elapsed() < QUIET / 8);
                }
                known.last_removals.insert(thread, Instant::now());
                let listings = known.with_room(*parent);
                let is_temporary = attr.btime.is_some_and(|born| attr.ctime.secs.saturating_sub(born.secs) <= TEMPORARY_SECONDS);
                if !is_temporary && listings.len() < LISTINGS_MAX && listings.iter().all(|old| old.thread != thread) {
                    listings.push(Listing { thread, is_empty: None, first_removal: None, is_outdated: false });
                }
                for Listing { first_removal, .. } in listings {
                    // After a clock has gone back, no time tells the removals apart.
                    let earliest =
                        |first: Timestamp| if first.is_far_ahead_of(attr.ctime) { Timestamp::default() } else { first };
                    *first_removal = Some(first_removal.map_or(attr.ctime, earliest).min(attr.ctime));
                }
            }
            _ => op.names().last().into_iter().for_each(|(directory, _)| self.created_in(*directory)),
        }
    }

    fn take(&self, directory: Ino) -> Vec<Listing> {
        let mut listings = self.0.locked().listings.remove(&directory).unwrap_or_default();
        listings.retain(|listing| listing.is_empty.is_some());
        listings
    }
}

/// The listing with which a removal has begun. Without one of its own, the process may have got the names from another, as `rm *` does.
fn beginning(listings: &[Listing], is_own: impl Fn(u32) -> bool) -> Option<Listing> {
    let (own, others): (Vec<Listing>, Vec<Listing>) = listings.iter().partition(|listing| is_own(listing.thread));
    let current = |listings: &[Listing]| listings.iter().find(|listing| !listing.is_outdated).copied();
    current(&own).or(own.last().copied()).or(current(&others))
}

#[doc(hidden)]
impl Volume {
    pub(super) fn has_trash(&self) -> bool {
        self.uploads.stores().record().is_some_and(|record| record.trash_days > 0)
    }

    /// Says that no listing of a directory so far has begun its removal. The next one does, and without one the directory gets no mark.
    pub fn forget_listings(&self, directory: Ino) {
        self.removals.take(directory);
    }

    /// Write-back cannot keep a change of a removed directory back. So a directory that is known to be empty is marked before its removal.
    pub(super) async fn mark_before_removal(&self, parent: Ino, name: &[u8], remover: Remover) {
        if self.open.writeback.get().is_none() || !self.has_trash() {
            return;
        }
        let Ok(directory) = self.lookup(parent, name).await else { return };
        let is_empty = match self.leased_entries(directory.ino, None, 1).await {
            Ok(Some((entries, _))) => entries.is_empty(),
            _ => self
                .removals
                .0
                .locked()
                .listings
                .get(&directory.ino)
                .is_some_and(|all| all.iter().any(|it| it.is_empty == Some(true))),
        };
        if is_empty {
            self.mark_removal(&directory, remover).await;
        }
    }

    /// A directory that gets no mark, for example because another client has evicted it, is restored as one of an older client.
    pub(super) async fn mark_removal(&self, directory: &Attr, Remover { thread, process_of }: Remover) {
        let listings = self.removals.take(directory.ino);
        let listing = if listings.len() < 2 && listings.iter().all(|it| it.thread == thread || !it.is_outdated) {
            listings.first().copied()
        } else {
            let is_own = move |other| other == thread || process_of(other).is_some_and(|its| Some(its) == process_of(thread));
            tokio::task::spawn_blocking(move || beginning(&listings, is_own)).await.ok().flatten()
        };
        let earlier = match listing {
            Some(Listing { first_removal: Some(first), .. }) => first.to_log_time().map(|time| LogTime(time.0.saturating_sub(1))),
            Some(Listing { is_empty: Some(true), .. }) => directory.mtime.to_log_time().max(Some(self.session.now())),
            _ => None,
        };
        let Some(earlier) = earlier else { return };
        let mark = SetAttr { atime: Some(TimeChange::At(removal_mark(earlier))), ..SetAttr::default() };
        if let Err(error) = self.setattr(directory.ino, mark).await {
            tracing::debug!(ino = %directory.ino, "a removed directory has no mark: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::NodeKind;

    const DIRECTORY: Ino = Ino(5);
    const REMOVER: u32 = 7;

    /// Plays a list of steps: a digit is a listing by that thread, `+` a creation, `-` a removal by the remover and `~` one by another thread.
    /// The time of a removal is its position.
    fn first_removal(steps: &str) -> Option<i64> {
        let removals = Removals::default();
        for (secs, step) in (0..).zip(steps.chars()) {
            let removed = Attr { ctime: Timestamp { secs, nanos: 0 }, ..Attr::zero(Ino(6), NodeKind::File) };
            match step.to_digit(10) {
                Some(thread) => removals.listed(DIRECTORY, thread, false),
                None if step == '+' => removals.created_in(DIRECTORY),
                None => {
                    let thread = if step == '-' { REMOVER } else { 0 };
                    removals.changed(&Op::Unlink { parent: DIRECTORY, name: vec![] }, &Reply::Removed(removed), thread)
                }
            }
        }
        Some(beginning(&removals.take(DIRECTORY), |thread| thread == REMOVER)?.first_removal?.secs)
    }

    #[test]
    fn a_removal_begins_with_the_listing_by_the_program_that_ends_it() {
        assert_eq!(first_removal("1~7--"), Some(3), "ls; rm old; rm -r");
        assert_eq!(first_removal("7-1-2-"), Some(1), "others look on");
        assert_eq!(first_removal("7--7--7"), Some(1), "it lists again after each batch");
        assert_eq!(first_removal("7+-7-"), Some(4), "it has removed a temporary file of its own before");
        assert_eq!(first_removal("7-+--"), Some(1), "another program makes and removes a file meanwhile");
        assert_eq!(first_removal("1+2~3~"), Some(3), "rm *; rmdir");
        assert_eq!(first_removal("--7-7"), Some(0), "it removes the names that it knows, and then looks for others");
        assert_eq!(first_removal("1+-"), None);
    }
}
