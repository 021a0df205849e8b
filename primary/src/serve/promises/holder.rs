//! A mirror's side of marks and promises: what its leader has asked the primary, and what the answers prove about its state.
//!
//! Every proof counts from when the request was sent, never from when its answer arrived. An answer may have waited in a full link, or
//! while this process was stopped.

use super::{BUSY_US, DIRECTORIES_MAX, PROMISE_US};
use crate::plant::{self, PromiseFault};
use farshore_types::{Ino, LocalTime, LogIndex};
use farshore_wire::v1;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Time between two requests in microseconds, while there are reading streams.
pub(super) const RENEW_US: u64 = 100_000;
/// Replaces [`RENEW_US`] while a query waits for the next request, and fewer than [`HURRIED_MAX`] requests are unanswered.
pub(super) const HURRIED_US: u64 = 5_000;
const HURRIED_MAX: usize = 32;
/// Most unanswered requests, and most marks, that are remembered. The oldest is forgotten, and a later one serves in its place.
const REMEMBERED_MAX: usize = 256;
/// Most directories that wait for the next request, and most that are remembered as searched. Further ones are asked for at a later miss,
/// and are not searched.
const MISSED_MAX: usize = 1024;

#[derive(Clone, Copy, Debug)]
struct Request {
    stamp: u64,
    sent_us: LocalTime,
}

/// What the leader has to send to the primary.
#[derive(Debug, PartialEq)]
pub enum Due {
    /// A request for these directories, and for the directories below those in `search`. [`Holder::request`] makes it.
    Request {
        missed: Vec<Ino>,
        search: Vec<Ino>,
    },
    Reached(v1::Reached),
    /// Nothing, until so many microseconds have passed, or with `awaits_entry` until an entry is applied, or until there is other news.
    Nothing {
        for_us: Option<u64>,
        awaits_entry: bool,
    },
}

#[derive(Debug, Default)]
pub struct Holder {
    last: Option<Request>,
    unanswered: VecDeque<Request>,
    /// Answered requests with their marks, the oldest first.
    marks: VecDeque<(Request, LogIndex)>,
    series: u64,
    expires_us: LocalTime,
    /// The promised directories, each with the index from which its promise holds. The primary bounds them.
    promises: BTreeMap<Ino, LogIndex>,
    is_hurried: bool,
    missed: BTreeSet<Ino>,
    searched: BTreeMap<Ino, LocalTime>,
    /// The directory that was searched last, and its parent.
    last_searched: Option<(Ino, Ino)>,
    /// The serial and the index of the last recall, and the last report.
    recall: (u64, LogIndex),
    reported: v1::Reached,
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.len() >= REMEMBERED_MAX {
        queue.pop_front();
    }
    queue.push_back(item);
}

impl Holder {
    /// Begins a stream of the changelog. Stamps go on, because queries may wait for them.
    pub fn new_stream(&mut self) {
        *self = Holder { last: self.last, is_hurried: true, ..Holder::default() };
    }

    /// Forgets all marks and promises, and ignores the answers that are on their way. The stream may go on.
    pub fn new_epoch(&mut self) {
        *self = Holder { last: self.last, is_hurried: true, recall: self.recall, reported: self.reported, ..Holder::default() };
    }

    /// The stamp of the next request. Its mark, and every later one, serves the queries that have arrived by now.
    pub fn next_stamp(&self) -> u64 {
        self.last.map_or(1, |last| last.stamp + 1)
    }

    /// Whether the state at `applied` has every completed change of the directory. `now` is a time after the query's arrival.
    pub fn is_promised(&self, directory: Ino, applied: LogIndex, now: LocalTime) -> bool {
        (now < self.expires_us || plant::has(PromiseFault::AgeIgnored))
            && self.promises.get(&directory).is_some_and(|from| *from <= applied)
    }

    /// Records that a query waits for a mark, and the directory whose promise would have spared that.
    pub fn miss(&mut self, directory: Option<Ino>) {
        self.is_hurried = true;
        if self.missed.len() < MISSED_MAX {
            self.missed.extend(directory);
        }
    }

    fn newest_applied(&self, applied: LogIndex) -> Option<Request> {
        self.marks.iter().rev().find(|(_, index)| *index <= applied).map(|(request, _)| *request)
    }

    /// The highest stamp whose mark the state at `applied` has reached; 0 if there is none.
    pub fn marked(&self, applied: LogIndex) -> u64 {
        self.newest_applied(applied).map_or(0, |request| request.stamp)
    }

    /// The state at `applied` has all changes that the primary had answered so many microseconds ago.
    pub fn age_us(&self, applied: LogIndex, now: LocalTime) -> Option<u64> {
        self.newest_applied(applied).map(|request| now.saturating_sub(request.sent_us))
    }

    /// Takes what is to be sent next. Without reading streams the leader asks for nothing, and only answers recalls.
    pub fn due(&mut self, applied: LogIndex, has_readers: bool, now: LocalTime) -> Due {
        let pause = if self.is_hurried && self.unanswered.len() < HURRIED_MAX { HURRIED_US } else { RENEW_US };
        let for_us = has_readers.then(|| self.last.map_or(0, |last| (last.sent_us + pause).saturating_sub(now)));
        if for_us == Some(0) {
            let missed: Vec<Ino> = std::mem::take(&mut self.missed).into_iter().collect();
            let search = missed.iter().copied().filter(|directory| self.may_search(*directory, now)).collect();
            return Due::Request { missed, search };
        }
        let (recall, awaited) = self.recall;
        if self.reported.recall < recall || self.reported.applied < awaited.min(applied).0 {
            self.reported = v1::Reached { applied: applied.0, recall };
            return Due::Reached(self.reported);
        }
        Due::Nothing { for_us, awaits_entry: self.reported.applied < awaited.0 }
    }

    /// A busy directory is missed again and again, and is searched only once in the time for which it stays busy.
    fn may_search(&mut self, directory: Ino, now: LocalTime) -> bool {
        if self.searched.len() >= MISSED_MAX {
            self.searched.retain(|_, searched| now < *searched + BUSY_US);
        }
        let is_recent = self.searched.get(&directory).is_some_and(|searched| now < searched + BUSY_US);
        let may = !is_recent && self.searched.len() < MISSED_MAX;
        if may {
            self.searched.insert(directory, now);
        }
        may
    }

    /// Whether to search below the parent of a directory that is being searched. Two misses in a row below one promised parent show that a
    /// program walks a tree which the earlier search did not finish. Each further directory would cost it a round trip.
    pub fn may_search_siblings(&mut self, directory: Ino, parent: Ino, now: LocalTime) -> bool {
        let last = self.last_searched.replace((directory, parent));
        let is_walk = last.is_some_and(|(last, its_parent)| last != directory && its_parent == parent);
        is_walk && self.promises.contains_key(&parent) && self.may_search(parent, now)
    }

    /// Makes the next request, for those of `wanted` that are not promised yet.
    pub fn request(&mut self, wanted: Vec<Ino>, applied: LogIndex, now: LocalTime) -> v1::MarkRequest {
        let request = Request { stamp: self.next_stamp(), sent_us: now };
        (self.last, self.is_hurried) = (Some(request), false);
        push_bounded(&mut self.unanswered, request);
        let lacking = wanted.into_iter().filter(|directory| now >= self.expires_us || !self.promises.contains_key(directory));
        let directories = lacking.take(DIRECTORIES_MAX).map(|directory| directory.0).collect();
        v1::MarkRequest { stamp: request.stamp, directories, applied: applied.0 }
    }

    pub fn take_mark(&mut self, mark: &v1::Mark) {
        let Some(at) = self.unanswered.iter().position(|request| request.stamp == mark.stamp) else { return };
        let request = self.unanswered[at];
        self.unanswered.drain(..=at);
        let Some(index) = mark.index.map(LogIndex) else { return };
        push_bounded(&mut self.marks, (request, index));
        if mark.series == 0 {
            return;
        }
        if std::mem::replace(&mut self.series, mark.series) != mark.series {
            self.promises.clear();
        }
        self.expires_us = request.sent_us + PROMISE_US;
        self.promises.extend(mark.directories.iter().map(|directory| (Ino(*directory), index)));
    }

    pub fn take_recall(&mut self, recall: &v1::Recall) {
        for directory in &recall.directories {
            self.promises.remove(&Ino(*directory));
        }
        self.recall = (recall.serial, LogIndex(recall.index));
    }
}
