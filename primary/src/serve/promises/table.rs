//! The promises that the primary has given on one stream of the changelog, and the changes that wait because of them.
//!
//! The table has every promise that the mirror's leader may trust: a promise is recorded before it is sent, and removed after the mirror
//! has obeyed its recall.

use super::{BUSY_US, DIRECTORIES_MAX};
use crate::plant::{self, PromiseFault};
use farshore_meta::{Changes, Passage, Scope};
use farshore_types::{Ino, LocalTime, LogIndex, SessionId};
use std::collections::{BTreeMap, VecDeque};

/// Most directories that are promised or busy. At the bound the mirror gets no further promise, and takes marks.
pub(super) const PROMISES_MAX: usize = 1 << 16;
/// A promise is recalled at this age, in microseconds, so that nobody waits for a region which has stopped reading the directory.
pub(super) const AGE_MAX_US: u64 = 600_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    GivenAt(LocalTime),
    Recalling,
}

/// A change that the mirror must apply before its session gets a reply.
#[derive(Clone, Copy, Debug)]
struct Hold {
    index: LogIndex,
    since_us: LocalTime,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub series: u64,
    pub expires_us: LocalTime,
    promises: BTreeMap<Ino, Promise>,
    /// Recalls that are not sent yet, and those that are, by their serial.
    unsent: Vec<Ino>,
    sent: VecDeque<(u64, Vec<Ino>)>,
    /// The recalls for which a request waits, each with the time since which it does.
    awaited: BTreeMap<Ino, LocalTime>,
    /// When another region last changed each directory that has lost its promise.
    busy: BTreeMap<Ino, LocalTime>,
    /// Inodes that have left a promised directory, by an entry that the mirror has not applied. The mirror still finds them there.
    moved: BTreeMap<Ino, LogIndex>,
    /// New directories whose paths the mirror takes for missing, under the promise for this ancestor, until it has applied this entry.
    unseen: BTreeMap<Ino, (Ino, LogIndex)>,
    /// Each session's holds, the oldest first; `None` has those of all sessions. The table expires soon after a hold has grown old, which
    /// bounds them, `moved` and `unseen`.
    holds: BTreeMap<Option<SessionId>, VecDeque<Hold>>,
    swept_us: LocalTime,
}

impl Table {
    pub fn new(series: u64) -> Table {
        Table { series, ..Table::default() }
    }

    /// Promises a directory if that is allowed, and returns whether it is.
    pub fn give(&mut self, directory: Ino, now: LocalTime) -> bool {
        let is_busy = self.busy.get(&directory).is_some_and(|changed| now < changed + BUSY_US);
        let gives = match self.promises.get(&directory) {
            Some(promise) => *promise != Promise::Recalling,
            None => !is_busy && self.promises.len() + self.busy.len() < PROMISES_MAX,
        };
        if gives {
            self.promises.insert(directory, Promise::GivenAt(now));
        }
        gives
    }

    /// Records an entry's new paths, and returns whether the mirror may take one for missing. Any client can write through such a path, in a
    /// directory without a promise.
    pub fn note_passages(&mut self, index: LogIndex, changes: &Changes, now: LocalTime) -> bool {
        let mut is_covered = false;
        for &Passage { directory, subdirectory } in changes.passages.iter().filter(|_| !plant::has(PromiseFault::NewPathsNotHeld))
        {
            let own = self.promises.contains_key(&directory).then_some((directory, index));
            let Some((promised, until)) = own.or(self.unseen.get(&directory).copied()) else { continue };
            is_covered = true;
            if let Some(new) = subdirectory.filter(|ino| changes.made.contains(&(directory, *ino))) {
                self.unseen.insert(new, (promised, until));
                continue;
            }
            // A link or a moved directory may lead anywhere. It gets here only if its request was checked against a state that has changed since.
            self.hold(None, index, now);
            self.withdraw(promised, now);
        }
        is_covered
    }

    /// Records a change, and returns whether a promise covers it. `is_own` says that a mount of the mirror's region made it.
    pub fn changed(&mut self, index: LogIndex, scope: Scope, is_own: bool, now: LocalTime) -> bool {
        match scope {
            Scope::Left { ino, directory } => {
                if self.promises.contains_key(&directory) {
                    self.moved.insert(ino, index);
                }
                false
            }
            Scope::Changed { ino, directory } => {
                let is_promised = self.promises.contains_key(&directory);
                if !is_own {
                    self.withdraw(directory, now);
                }
                let is_covered = is_promised || self.moved.contains_key(&ino) || self.unseen.contains_key(&directory);
                is_covered && !(is_own && plant::has(PromiseFault::OwnRepeatNotHeld))
            }
        }
    }

    /// Whether the mirror may still take a new name of the directory for missing, although [`Self::withdraw_ahead`] was called.
    pub fn awaits(&self, directory: Ino) -> bool {
        self.promises.get(&directory) == Some(&Promise::Recalling) || self.unseen.contains_key(&directory)
    }

    /// As [`Self::withdraw`], for a request that waits for the answer. That wait has the same bound as a hold.
    pub fn withdraw_ahead(&mut self, directory: Ino, now: LocalTime) {
        self.withdraw(directory, now);
        if self.promises.contains_key(&directory) {
            self.awaited.entry(directory).or_insert(now);
        }
    }

    /// Recalls the promise for a directory, and gives none while it is busy.
    fn withdraw(&mut self, directory: Ino, now: LocalTime) {
        if self.promises.contains_key(&directory) || self.busy.contains_key(&directory) {
            self.busy.insert(directory, now);
        }
        if let Some(promise @ Promise::GivenAt(_)) = self.promises.get_mut(&directory) {
            *promise = Promise::Recalling;
            self.unsent.push(directory);
        }
    }

    pub fn hold(&mut self, session: Option<SessionId>, index: LogIndex, now: LocalTime) {
        let holds = self.holds.entry(session).or_default();
        if holds.back().is_none_or(|last| last.index < index) {
            holds.push_back(Hold { index, since_us: now });
        }
    }

    /// Whether a change up to `index` (inclusive) holds the session's replies.
    pub fn holds(&self, session: SessionId, index: LogIndex) -> bool {
        [Some(session), None].iter().filter_map(|of| self.holds.get(of)?.front()).any(|first| first.index <= index)
    }

    pub fn drop_holds(&mut self, session: SessionId) {
        self.holds.remove(&Some(session));
    }

    /// The age of the oldest hold or awaited recall in microseconds; 0 if there is none.
    pub fn longest_wait(&self, now: LocalTime) -> u64 {
        let held = self.holds.values().filter_map(VecDeque::front).map(|hold| &hold.since_us);
        held.chain(self.awaited.values()).map(|since| now.saturating_sub(*since)).max().unwrap_or(0)
    }

    /// Ends the holds of the entries that the mirror has applied.
    pub fn reached(&mut self, applied: LogIndex) {
        self.moved.retain(|_, index| *index > applied);
        self.unseen.retain(|_, (_, index)| *index > applied);
        self.holds.retain(|_, holds| {
            holds.retain(|hold| hold.index > applied);
            !holds.is_empty()
        });
    }

    /// Takes the directories for the recall with this serial.
    pub fn take_recalled(&mut self, serial: u64) -> Vec<Ino> {
        let directories = self.unsent.split_off(self.unsent.len().saturating_sub(DIRECTORIES_MAX));
        if !directories.is_empty() {
            self.sent.push_back((serial, directories.clone()));
        }
        directories
    }

    /// Forgets the promises of the recalls up to this serial (inclusive).
    pub fn obeyed(&mut self, serial: u64) {
        let count = self.sent.iter().take_while(|(sent, _)| *sent <= serial).count();
        for directory in self.sent.drain(..count).flat_map(|(_, directories)| directories) {
            self.promises.remove(&directory);
            self.awaited.remove(&directory);
        }
    }

    /// Recalls old promises, and forgets directories that are no longer busy. Does so only once in [`BUSY_US`].
    pub fn sweep(&mut self, now: LocalTime) {
        if now < self.swept_us + BUSY_US {
            return;
        }
        self.swept_us = now;
        self.busy.retain(|_, changed| now < *changed + BUSY_US);
        for (directory, promise) in &mut self.promises {
            if matches!(*promise, Promise::GivenAt(given) if now >= given + AGE_MAX_US) {
                *promise = Promise::Recalling;
                self.unsent.push(*directory);
            }
        }
    }
}
