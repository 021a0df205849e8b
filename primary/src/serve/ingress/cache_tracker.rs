//! Tracks which clients may have cached an inode, so that only they get its invalidations. If all clients got them, each change
//! would cost as much as there are clients, most of which have never seen the directory (decision 0038).
//!
//! A client caches an answer for a second at most. It caches for longer what it holds open, and the directories that it created,
//! because it knows all names in them. So the tracker forgets answers after [`KEPT_US`] to twice that time, and the others when
//! the client releases them or disconnects. A client with too much to track gets all invalidations (law 27).

use farshore_types::{Ino, LogIndex, SessionId};
use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

/// Shortest time for which an answer to a client is remembered, in microseconds. It is longer than the client caches the answer,
/// to allow for the time that the answer takes to arrive.
const KEPT_US: u64 = 10_000_000;
/// Most pairs of an inode and a client in each table.
const WATCHED_MAX: usize = 1 << 18;
/// Replaces [`KEPT_US`] while the table of new answers is full.
const KEPT_FULL_US: u64 = 2_000_000;
/// Most recent changes that are remembered for answers in flight.
const RECENT_MAX: usize = 1 << 13;

/// The clients that may have cached one inode, usually only one.
#[derive(Debug)]
enum CachingClients {
    One(SessionId),
    Some(Vec<SessionId>),
}

impl CachingClients {
    fn all(&self) -> &[SessionId] {
        match self {
            CachingClients::One(session) => std::slice::from_ref(session),
            CachingClients::Some(sessions) => sessions,
        }
    }

    /// Adds a client that is not in the set yet.
    fn add(&mut self, session: SessionId) {
        match self {
            CachingClients::One(first) => *self = CachingClients::Some(vec![*first, session]),
            CachingClients::Some(sessions) => sessions.push(session),
        }
    }
}

#[derive(Debug, Default)]
struct Table {
    of: HashMap<Ino, CachingClients>,
    pairs: usize,
    /// Clients that get all invalidations, because the table was full.
    everything: BTreeSet<SessionId>,
}

impl Table {
    fn add(&mut self, ino: Ino, session: SessionId) {
        if self.everything.contains(&session) || self.has_pair(ino, session) {
            return;
        }
        if self.pairs >= WATCHED_MAX {
            self.everything.insert(session);
            return;
        }
        self.of.entry(ino).and_modify(|watchers| watchers.add(session)).or_insert(CachingClients::One(session));
        self.pairs += 1;
    }

    fn remove(&mut self, ino: Ino, session: SessionId) {
        if !self.has_pair(ino, session) {
            return;
        }
        self.pairs -= 1;
        match self.of.get_mut(&ino) {
            Some(CachingClients::Some(sessions)) if sessions.len() > 1 => sessions.retain(|watcher| *watcher != session),
            _ => drop(self.of.remove(&ino)),
        }
    }

    fn has_pair(&self, ino: Ino, session: SessionId) -> bool {
        self.of.get(&ino).is_some_and(|watchers| watchers.all().contains(&session))
    }

    fn collect(&self, ino: Ino, to: &mut Vec<SessionId>) {
        to.extend(self.of.get(&ino).into_iter().flat_map(CachingClients::all));
        to.extend(&self.everything);
    }

    fn clear(&mut self) {
        self.of.clear();
        self.everything.clear();
        self.pairs = 0;
    }
}

/// The inodes that each client of a node may have cached.
#[derive(Debug, Default)]
pub(super) struct CacheTracker {
    /// Answers since `rotated_us`, and in the period before that.
    now: Table,
    before: Table,
    rotated_us: u64,
    /// Inodes that clients hold open, and directories that they created.
    lasting: Table,
    /// Recent changes: the index, the session that made the change, and the inode.
    recent: VecDeque<(LogIndex, Option<SessionId>, Ino)>,
    /// `recent` holds all changes after this index.
    recent_behind: LogIndex,
}

impl CacheTracker {
    /// Records that a client gets an answer about these inodes, read at `index`. Returns those that others changed after `index`
    /// and whose invalidation the client did not get, because it was not tracked yet.
    pub fn record_cached(
        &mut self,
        session: SessionId,
        inos: impl IntoIterator<Item = Ino>,
        index: LogIndex,
        now_us: u64,
    ) -> Vec<Ino> {
        self.rotate(now_us);
        let gets_all = self.gets_all(session);
        let behind = self.recent.iter().rev().take_while(|(at, ..)| *at > index).filter(|(_, by, _)| *by != Some(session));
        let changed: HashSet<Ino> = behind.map(|(.., ino)| *ino).collect();
        let mut missed = Vec::new();
        for ino in inos {
            let may_have_changed = index < self.recent_behind || changed.contains(&ino);
            if may_have_changed && !gets_all && !self.tables().iter().any(|table| table.has_pair(ino, session)) {
                missed.push(ino);
            }
            self.now.add(ino, session);
        }
        missed
    }

    /// Whether the client gets all invalidations, because a table was full.
    pub fn gets_all(&self, session: SessionId) -> bool {
        self.tables().iter().any(|table| table.everything.contains(&session))
    }

    /// Records that the client caches the inode until it releases it or disconnects.
    pub fn pin(&mut self, session: SessionId, ino: Ino) {
        self.lasting.add(ino, session);
    }

    /// Returns the clients that have pinned the inode.
    pub fn pinned_by(&self, ino: Ino) -> Vec<SessionId> {
        self.lasting.of.get(&ino).map_or_else(Vec::new, |watchers| watchers.all().to_vec())
    }

    /// Whether the client gets all invalidations until it disconnects. Then its inodes need not be tracked.
    pub fn tracks_everything(&self, session: SessionId) -> bool {
        self.lasting.everything.contains(&session)
    }

    /// Undoes [`CacheTracker::pin`]. The client may still cache its last answer for a while, so the inode stays tracked for that
    /// time.
    pub fn unpin(&mut self, session: SessionId, ino: Ino) {
        self.lasting.remove(ino, session);
        self.now.add(ino, session);
    }

    /// Removes a disconnected client, which had pinned the inodes `kept`.
    pub fn left<'a>(&mut self, session: SessionId, kept: impl IntoIterator<Item = &'a Ino>) {
        kept.into_iter().for_each(|ino| self.lasting.remove(*ino, session));
        self.lasting.everything.remove(&session);
    }

    /// Records that the entry at `index` changed the inode. The session `by` made the change and has cached it.
    pub fn changed(&mut self, index: LogIndex, by: Option<SessionId>, ino: Ino, now_us: u64) {
        self.rotate(now_us);
        if let Some(by) = by {
            self.now.add(ino, by);
        }
        if self.recent.len() >= RECENT_MAX
            && let Some((index, ..)) = self.recent.pop_front()
        {
            self.recent_behind = index;
        }
        self.recent.push_back((index, by, ino));
    }

    /// Forgets all recent changes, because those up to `index` were not recorded here or belong to another history.
    pub fn skips_to(&mut self, index: LogIndex) {
        self.recent.clear();
        self.recent_behind = index;
    }

    /// Fills `to` with the clients that may have cached the inode, each once.
    pub fn watchers(&self, ino: Ino, to: &mut Vec<SessionId>) {
        to.clear();
        self.tables().iter().for_each(|table| table.collect(ino, to));
        to.sort_unstable();
        to.dedup();
    }

    fn tables(&self) -> [&Table; 3] {
        [&self.now, &self.before, &self.lasting]
    }

    fn rotate(&mut self, now_us: u64) {
        let kept = if self.now.pairs >= WATCHED_MAX { KEPT_FULL_US } else { KEPT_US };
        if now_us.saturating_sub(self.rotated_us) >= kept {
            std::mem::swap(&mut self.now, &mut self.before);
            self.now.clear();
            self.rotated_us = now_us;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALICE: SessionId = SessionId([1; 16]);
    const BOB: SessionId = SessionId([2; 16]);
    const CAROL: SessionId = SessionId([3; 16]);
    const DIR: Ino = Ino(7);
    const ALL: LogIndex = LogIndex(u64::MAX);

    fn watchers(cache_tracker: &CacheTracker, ino: Ino) -> BTreeSet<SessionId> {
        let mut all = vec![];
        cache_tracker.watchers(ino, &mut all);
        all.into_iter().collect()
    }

    #[test]
    fn who_was_told_is_forgotten_after_one_to_two_times() {
        let mut cache_tracker = CacheTracker::default();
        cache_tracker.record_cached(ALICE, [DIR], ALL, KEPT_US);
        cache_tracker.record_cached(BOB, [DIR, Ino(8)], ALL, 2 * KEPT_US - 1);
        cache_tracker.changed(LogIndex(1), Some(CAROL), DIR, 2 * KEPT_US);
        assert_eq!(watchers(&cache_tracker, DIR), [ALICE, BOB, CAROL].into());
        assert_eq!(watchers(&cache_tracker, Ino(8)), [BOB].into());
        cache_tracker.record_cached(BOB, [DIR], ALL, 3 * KEPT_US);
        assert_eq!(watchers(&cache_tracker, DIR), [BOB, CAROL].into(), "Alice was told long ago");
        cache_tracker.record_cached(BOB, [], ALL, 5 * KEPT_US);
        assert_eq!(watchers(&cache_tracker, DIR), [BOB].into());
    }

    #[test]
    fn what_is_kept_lasts_until_it_is_dropped() {
        let mut cache_tracker = CacheTracker::default();
        for session in [ALICE, BOB, CAROL] {
            cache_tracker.pin(session, DIR);
            cache_tracker.pin(session, DIR);
        }
        cache_tracker.record_cached(CAROL, [], ALL, 9 * KEPT_US);
        cache_tracker.unpin(BOB, DIR);
        cache_tracker.unpin(BOB, DIR);
        assert_eq!(watchers(&cache_tracker, DIR), [ALICE, BOB, CAROL].into(), "a client may use for a while what it was told");
        cache_tracker.record_cached(CAROL, [], ALL, 19 * KEPT_US);
        cache_tracker.record_cached(CAROL, [], ALL, 29 * KEPT_US);
        assert_eq!(watchers(&cache_tracker, DIR), [ALICE, CAROL].into());
        cache_tracker.left(ALICE, &[DIR, Ino(8)]);
        assert_eq!((watchers(&cache_tracker, DIR), cache_tracker.lasting.pairs), ([CAROL].into(), 1));
        cache_tracker.unpin(ALICE, DIR);
        cache_tracker.unpin(CAROL, DIR);
        cache_tracker.record_cached(CAROL, [], ALL, 39 * KEPT_US);
        cache_tracker.record_cached(CAROL, [], ALL, 49 * KEPT_US);
        assert_eq!((watchers(&cache_tracker, DIR), cache_tracker.lasting.pairs), ([].into(), 0));
        assert!(cache_tracker.lasting.of.is_empty());
    }

    #[test]
    fn law_27_who_knows_too_much_hears_everything() {
        let mut cache_tracker = CacheTracker::default();
        cache_tracker.record_cached(BOB, [DIR], ALL, 0);
        cache_tracker.record_cached(ALICE, (1..=WATCHED_MAX as u64).map(|n| Ino(100 + n)), ALL, 0);
        assert_eq!(watchers(&cache_tracker, Ino(9)), [ALICE].into());
        cache_tracker.record_cached(BOB, [DIR], ALL, 0);
        assert_eq!(watchers(&cache_tracker, Ino(9)), [ALICE].into(), "he knows no more than before");
        (1..=WATCHED_MAX as u64 + 1).for_each(|n| cache_tracker.pin(CAROL, Ino(n)));
        cache_tracker.record_cached(BOB, [], ALL, KEPT_US);
        cache_tracker.record_cached(BOB, [], ALL, 2 * KEPT_US);
        assert_eq!(watchers(&cache_tracker, Ino(0)), [CAROL].into());
        cache_tracker.left(CAROL, &(1..=WATCHED_MAX as u64).map(Ino).collect::<Vec<_>>());
        assert_eq!((watchers(&cache_tracker, Ino(0)), cache_tracker.lasting.pairs), ([].into(), 0));
    }

    #[test]
    fn what_fills_the_table_is_forgotten_sooner_and_burdens_nobody_else() {
        let mut cache_tracker = CacheTracker::default();
        cache_tracker.record_cached(ALICE, (1..=WATCHED_MAX as u64).map(|n| Ino(100 + n)), ALL, KEPT_US);
        cache_tracker.record_cached(BOB, [DIR], ALL, KEPT_US + KEPT_FULL_US);
        assert_eq!(watchers(&cache_tracker, Ino(9)), [].into());
        assert_eq!((watchers(&cache_tracker, DIR), watchers(&cache_tracker, Ino(101))), ([BOB].into(), [ALICE].into()));
    }

    #[test]
    fn what_others_changed_behind_a_read_was_missed_by_who_did_not_know_it_yet() {
        let mut cache_tracker = CacheTracker::default();
        cache_tracker.changed(LogIndex(4), Some(BOB), DIR, 0);
        cache_tracker.changed(LogIndex(5), Some(ALICE), Ino(8), 0);
        cache_tracker.changed(LogIndex(6), None, Ino(9), 0);
        assert_eq!(cache_tracker.record_cached(CAROL, [DIR, Ino(9)], LogIndex(4), 0), [Ino(9)]);
        assert_eq!(cache_tracker.record_cached(ALICE, [DIR, Ino(8), Ino(9)], LogIndex(3), 0), [DIR, Ino(9)]);
        assert_eq!(cache_tracker.record_cached(ALICE, [DIR, Ino(9)], LogIndex(3), 0), [], "she has heard of it since");
        for n in 0..=RECENT_MAX as u64 {
            cache_tracker.changed(LogIndex(7 + n), Some(BOB), Ino(1000 + n), 0);
        }
        assert_eq!(cache_tracker.record_cached(ALICE, [Ino(10)], LogIndex(6), 0), [Ino(10)], "too long ago to remember");
        cache_tracker.skips_to(LogIndex(6));
        assert_eq!(cache_tracker.record_cached(ALICE, [Ino(11)], LogIndex(6), 0), []);
    }
}
