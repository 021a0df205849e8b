//! Tells what a removed directory held when its removal began from what had left it earlier (decision 0123). Pure.

use farshore_types::trash::{TrashEntry, is_removal_mark};
use farshore_types::{Attr, Ino, LogIndex, LogTime, NodeKind, Timestamp};
use std::collections::HashMap;

/// A client with write-back dates its changes by its estimate of the cluster's clock. It is off by less than this.
const ESTIMATE_US: u64 = 10_000_000;

/// What matters of an inode's attributes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub changed: Timestamp,
    pub version: LogIndex,
    born: Option<Timestamp>,
    mark: Option<Timestamp>,
}

impl Times {
    /// A time after the inode's last change was set by a program or by a wrong clock, and says nothing.
    pub fn of(attr: &Attr) -> Times {
        let is_past = |time: &Timestamp| time.secs <= attr.ctime.secs.saturating_add((ESTIMATE_US / 1_000_000) as i64);
        let mark = Some(attr.atime).filter(|atime| attr.kind == NodeKind::Directory && is_removal_mark(*atime));
        Times {
            changed: attr.ctime,
            version: attr.version,
            born: attr.btime.filter(|born| *born <= attr.ctime),
            mark: mark.filter(is_past),
        }
    }

    /// The index at which the inode was removed, unless a program has written to the open file afterwards.
    pub fn index_of(&self, entry: &TrashEntry) -> Option<LogIndex> {
        (removed_at(entry, self.changed) == self.changed).then_some(self.version)
    }
}

/// Where the last state of a directory begins.
#[derive(Clone, Copy, Default)]
struct Cut {
    /// What was removed before it is no part of that state.
    time: Timestamp,
    /// The directory's last change, if a mark gives the time. A removal that seems far later was dated by a wrong clock.
    end: Option<Timestamp>,
    /// The version of the first entry that was removed after `time`, among those whose times are right.
    first: Option<LogIndex>,
}

/// The cuts of the directories that were removed.
pub(super) struct Cuts(HashMap<Ino, Cut>);

/// When an entry was removed. `changed` is the inode's `ctime`, which is that time unless a program has written to the open file afterwards.
fn removed_at(entry: &TrashEntry, changed: Timestamp) -> Timestamp {
    changed.min(Timestamp::from_log_time(LogTime(entry.removed.0.saturating_add(ESTIMATE_US))))
}

impl Cut {
    fn is_misdated(&self, entry: &TrashEntry, changed: Timestamp) -> bool {
        self.end.is_some_and(|end| changed.min(Timestamp::from_log_time(entry.removed)).is_far_ahead_of(end))
    }
}

impl Cuts {
    /// A directory keeps its mark when it is restored, so a repeated restore decides as the first one did. One without a mark was removed
    /// by a client that sets none. Then only this is certain: what was removed before its youngest entry was made is no part of it.
    pub fn of(entries: &[TrashEntry], times: &HashMap<Ino, Times>) -> Cuts {
        let removed = entries.iter().filter(|entry| entry.kind == NodeKind::Directory);
        let mut cuts: HashMap<Ino, Cut> = removed.map(|entry| (entry.ino, Cut::default())).collect();
        for entry in entries {
            if let (Some(cut), Some(born)) = (cuts.get_mut(&entry.parent), times.get(&entry.ino).and_then(|it| it.born)) {
                cut.time = born.max(cut.time);
            }
        }
        cuts.extend(
            times
                .iter()
                .filter_map(|(ino, times)| Some((*ino, Cut { time: times.mark?, end: Some(times.changed), first: None }))),
        );
        for entry in entries {
            if let (Some(cut), Some(Times { changed, version, .. })) = (cuts.get_mut(&entry.parent), times.get(&entry.ino))
                && removed_at(entry, *changed) >= cut.time
                && !cut.is_misdated(entry, *changed)
            {
                cut.first = Some(cut.first.map_or(*version, |first| first.min(*version)));
            }
        }
        Cuts(cuts)
    }

    /// Whether the directory was removed at some time.
    pub fn has(&self, directory: Ino) -> bool {
        self.0.contains_key(&directory)
    }

    /// Whether it is known when the removal of the directory began.
    pub fn is_marked(&self, directory: Ino) -> bool {
        self.0.get(&directory).is_some_and(|cut| cut.end.is_some())
    }

    /// `changed` and `version` are those of the inode.
    pub fn is_earlier(&self, entry: &TrashEntry, changed: Timestamp, version: LogIndex) -> bool {
        self.0.get(&entry.parent).is_some_and(|cut| match cut.is_misdated(entry, changed) {
            true => cut.first.is_none_or(|first| version < first),
            false => removed_at(entry, changed) < cut.time,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::trash::removal_mark;

    const DIRECTORY: Ino = Ino(100);

    /// The files of a removed directory that count as earlier. Each has the seconds of its birth, its removal and its last change.
    fn earlier(atime: Timestamp, files: &[(i64, u64, i64)]) -> Vec<u64> {
        let at = |secs| Timestamp { secs, nanos: 0 };
        let entry = |ino, kind, parent, removed: u64| {
            let (removed, name) = (LogTime(removed * 1_000_000), Vec::new());
            TrashEntry { ino, kind, size: 0, uid: 0, removed, bin: Ino(9), parent, name, path: None }
        };
        let directory = Attr { atime, ctime: at(200), ..Attr::zero(DIRECTORY, NodeKind::Directory) };
        let mut entries = vec![entry(DIRECTORY, NodeKind::Directory, Ino::ROOT, 200)];
        let mut times = HashMap::from([(DIRECTORY, Times::of(&directory))]);
        for (ino, (born, removed, changed)) in (10..).map(Ino).zip(files.iter().copied()) {
            entries.push(entry(ino, NodeKind::File, DIRECTORY, removed));
            times.insert(
                ino,
                Times::of(&Attr {
                    btime: Some(at(born)),
                    ctime: at(changed),
                    version: LogIndex(ino.0),
                    ..Attr::zero(ino, NodeKind::File)
                }),
            );
        }
        let cuts = Cuts::of(&entries, &times);
        entries
            .iter()
            .filter(|entry| cuts.is_earlier(entry, times[&entry.ino].changed, LogIndex(entry.ino.0)))
            .map(|entry| entry.ino.0)
            .collect()
    }

    #[test]
    fn what_was_removed_before_the_mark_is_earlier_even_if_it_was_committed_or_written_later() {
        let (kept, journal, kept_back, still_open) = ((1, 101, 101), (98, 99, 99), (98, 130, 99), (2, 3, 150));
        assert_eq!(earlier(removal_mark(LogTime(100_000_000)), &[kept, journal, kept_back, still_open]), [11, 12, 13]);
    }

    #[test]
    fn law_6_the_order_of_the_log_places_a_removal_that_a_wrong_clock_has_dated() {
        let (misdated, first) = ((1, 9000, 9000), (1, 101, 101));
        assert_eq!(earlier(removal_mark(LogTime(100_000_000)), &[misdated, first, misdated]), [10]);
        assert_eq!(earlier(removal_mark(LogTime(100_000_000)), &[misdated]), [10]);
    }

    #[test]
    fn without_a_mark_only_what_never_met_the_youngest_entry_is_earlier() {
        let files = [(1, 101, 101), (5, 6, 6), (7, 8, 8), (500, 101, 101)];
        assert_eq!(earlier(Timestamp::default(), &files), [11]);
        assert_eq!(earlier(removal_mark(LogTime(900_000_000)), &files), [11], "a program has set a time that looks like a mark");
    }
}
