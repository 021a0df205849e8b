//! Tells what a removed directory held when its removal began from what had left it earlier (decision 0123). Pure.

use farshore_types::trash::{TrashEntry, is_removal_mark};
use farshore_types::{Attr, Ino, LogTime, NodeKind, Timestamp};
use std::collections::HashMap;

/// A client with write-back dates its changes by its estimate of the cluster's clock. It is off by less than this.
const ESTIMATE_US: u64 = 10_000_000;

/// What matters of an inode's attributes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub changed: Timestamp,
    born: Option<Timestamp>,
    mark: Option<Timestamp>,
}

impl Times {
    /// A time after the inode's last change was set by a program or by a wrong clock, and says nothing.
    pub fn of(attr: &Attr) -> Times {
        let is_past = |time: &Timestamp| time.secs <= attr.ctime.secs.saturating_add((ESTIMATE_US / 1_000_000) as i64);
        let mark = Some(attr.atime).filter(|atime| attr.kind == NodeKind::Directory && is_removal_mark(*atime));
        Times { changed: attr.ctime, born: attr.btime.filter(|born| *born <= attr.ctime), mark: mark.filter(is_past) }
    }
}

/// For each directory that was removed, the time before which a removed entry is no part of its last state.
pub(super) struct Cuts(HashMap<Ino, Timestamp>);

impl Cuts {
    /// A directory keeps its mark when it is restored, so a repeated restore decides as the first one did. One without a mark was removed
    /// by a client that sets none. Then only this is certain: what was removed before its youngest entry was made is no part of it.
    pub fn of(entries: &[TrashEntry], times: &HashMap<Ino, Times>) -> Cuts {
        let removed = entries.iter().filter(|entry| entry.kind == NodeKind::Directory);
        let mut cuts: HashMap<Ino, Timestamp> = removed.map(|entry| (entry.ino, Timestamp::default())).collect();
        for entry in entries {
            if let (Some(cut), Some(born)) = (cuts.get_mut(&entry.parent), times.get(&entry.ino).and_then(|it| it.born)) {
                *cut = born.max(*cut);
            }
        }
        cuts.extend(times.iter().filter_map(|(ino, times)| Some((*ino, times.mark?))));
        Cuts(cuts)
    }

    /// Whether the directory was removed at some time.
    pub fn has(&self, directory: Ino) -> bool {
        self.0.contains_key(&directory)
    }

    /// `changed` is the inode's `ctime`. It is the time of the removal, unless a program has written to the open file afterwards.
    pub fn is_earlier(&self, entry: &TrashEntry, changed: Timestamp) -> bool {
        let at_latest = Timestamp::from_log_time(LogTime(entry.removed.0.saturating_add(ESTIMATE_US)));
        self.0.get(&entry.parent).is_some_and(|cut| changed.min(at_latest) < *cut)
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
            times.insert(ino, Times::of(&Attr { btime: Some(at(born)), ctime: at(changed), ..Attr::zero(ino, NodeKind::File) }));
        }
        let cuts = Cuts::of(&entries, &times);
        entries.iter().filter(|entry| cuts.is_earlier(entry, times[&entry.ino].changed)).map(|entry| entry.ino.0).collect()
    }

    #[test]
    fn what_was_removed_before_the_mark_is_earlier_even_if_it_was_committed_or_written_later() {
        let (kept, journal, kept_back, still_open) = ((1, 101, 101), (98, 99, 99), (98, 130, 99), (2, 3, 150));
        assert_eq!(earlier(removal_mark(LogTime(100_000_000)), &[kept, journal, kept_back, still_open]), [11, 12, 13]);
    }

    #[test]
    fn without_a_mark_only_what_never_met_the_youngest_entry_is_earlier() {
        let files = [(1, 101, 101), (5, 6, 6), (7, 8, 8), (500, 101, 101)];
        assert_eq!(earlier(Timestamp::default(), &files), [11]);
        assert_eq!(earlier(removal_mark(LogTime(900_000_000)), &files), [11], "a program has set a time that looks like a mark");
    }
}
