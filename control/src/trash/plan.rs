//! Decides which entries of the trash a restore moves back, and in which order. Pure.
//!
//! An entry goes back into the very directory that it was removed from, and never into another one of the same name. That one may belong
//! to somebody else, who would get files that a closed directory used to shield.

use super::TrashFilter;
use crate::Error;
use farshore_types::name::{is_at_or_below, quoted};
use farshore_types::trash::{TrashCursor, TrashEntry};
use farshore_types::{Ino, LogIndex, LogTime, NodeKind, is_far_ahead};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A checked [`TrashFilter`].
pub(super) struct Selection {
    /// A slash before each name, so it is empty for the root.
    path: Vec<u8>,
    since: LogTime,
}

/// A name that was removed.
pub(super) struct Removal {
    pub entry: TrashEntry,
    /// Whether its inode had another name then.
    pub is_link: bool,
    /// Whether it comes back only if it is asked for by its own path.
    pub is_earlier: bool,
    /// The index of the entry that removed it, if its inode has not changed since.
    pub index: Option<LogIndex>,
    /// The zone in whose log that index counts.
    pub zone: u16,
}

/// Nothing was removed far later than what follows it in the log. Takes the later time for such an entry, which a wrong clock has dated (law 6).
fn correct_times(removals: &mut [Removal]) {
    removals.sort_by_key(|removal| Reverse(removal.index));
    let mut earliest = LogTime(u64::MAX);
    for Removal { entry, .. } in removals.iter_mut().filter(|removal| removal.index.is_some()) {
        if is_far_ahead(entry.removed.0, earliest.0) {
            entry.removed = earliest;
        }
        earliest = earliest.min(entry.removed);
    }
}

/// The renames and links of a restore.
#[derive(Default)]
pub(super) struct Plan {
    /// The entries by their depth, the topmost first. Those of one level do not depend on each other.
    pub levels: Vec<Vec<TrashEntry>>,
    /// The selected entries that stay, because a newer one has their path or that of their directory.
    pub older: u64,
    /// The selected entries that stay, because they had left their directory before its removal.
    pub earlier: u64,
    /// The further names of files. They follow all levels.
    pub links: Vec<TrashEntry>,
}

fn depth_of(path: &[u8]) -> usize {
    path.split(|byte| *byte == b'/').count()
}

impl Selection {
    pub fn of(filter: &TrashFilter) -> Result<Selection, Error> {
        let mut path = Vec::new();
        for name in farshore_types::name::names_of(&filter.path) {
            if matches!(name, b"." | b"..") {
                let what = format!("{} has `.` or `..` in it", quoted(&filter.path));
                return Err(Error::invalid(what, "write the path from the volume's root, such as /projects/ada"));
            }
            path.push(b'/');
            path.extend_from_slice(name);
        }
        Ok(Selection { path, since: LogTime(filter.since_us) })
    }

    pub fn path(&self) -> &[u8] {
        &self.path
    }

    /// Where the listing of the trash begins.
    pub fn first(&self) -> TrashCursor {
        TrashCursor { time: self.since, ino: Ino(0) }
    }

    /// Whether the entry is selected. One without a path is selected only with the whole volume.
    pub fn has(&self, entry: &TrashEntry) -> bool {
        entry.path.as_ref().map_or(self.path.is_empty(), |path| is_at_or_below(path, &self.path))
    }

    /// Whether a restore may move the entry: it is selected, is a directory above the selection, or may lie too deep in it for a path.
    pub fn may_need(&self, entry: &TrashEntry) -> bool {
        let is_above = |path: &[u8]| entry.kind == NodeKind::Directory && is_at_or_below(&self.path, path);
        entry.path.as_deref().is_none_or(|path| self.has(entry) || is_above(path))
    }

    /// The depth of each selected directory among the candidates. One without a path is selected with the directory that it was in.
    fn depths(&self, candidates: &[Removal]) -> BTreeMap<Ino, usize> {
        let (mut depths, mut open, mut pathless) = (BTreeMap::new(), Vec::new(), BTreeMap::<Ino, Vec<Ino>>::new());
        for Removal { entry, .. } in candidates.iter().filter(|removal| removal.entry.kind == NodeKind::Directory) {
            match &entry.path {
                Some(path) => open.extend(self.has(entry).then(|| (entry.ino, depth_of(path)))),
                None => pathless.entry(entry.parent).or_default().push(entry.ino),
            }
        }
        while let Some((directory, depth)) = open.pop() {
            depths.insert(directory, depth);
            open.extend(pathless.remove(&directory).into_iter().flatten().map(|below| (below, depth + 1)));
        }
        depths
    }

    /// `candidates` are the entries that [`Selection::may_need`] accepts.
    pub fn plan(&self, mut candidates: Vec<Removal>) -> Plan {
        let stays = |removal: &Removal| removal.is_earlier && removal.entry.path.as_ref() != Some(&self.path);
        let depths = self.depths(&candidates);
        candidates.retain(|Removal { entry, .. }| entry.path.is_some() || depths.contains_key(&entry.parent));
        let depth = |entry: &TrashEntry| entry.path.as_deref().map_or_else(|| depths[&entry.parent] + 1, depth_of);
        candidates.sort_by_key(|removal| removal.zone);
        candidates.chunk_by_mut(|one, next| one.zone == next.zone).for_each(correct_times);
        candidates.sort_by_cached_key(|it| (depth(&it.entry), stays(it), Reverse((it.entry.removed, it.index, it.entry.ino))));
        let entries = || candidates.iter().map(|removal| &removal.entry);
        let directories = entries().filter(|entry| entry.kind == NodeKind::Directory);
        let parents: BTreeMap<Ino, Ino> = directories.map(|entry| (entry.ino, entry.parent)).collect();
        let mut planned = BTreeSet::<Ino>::new();
        // The directories above the selection come back only if its top was in them.
        let mut above = entries().find(|entry| entry.path.as_ref() == Some(&self.path)).map(|top| top.parent);
        while let Some(directory) = above.filter(|directory| parents.contains_key(directory) && !planned.contains(directory)) {
            planned.insert(directory);
            above = parents.get(&directory).copied();
        }
        let (mut plan, mut levels, mut taken) = (Plan::default(), BTreeMap::<usize, Vec<TrashEntry>>::new(), BTreeSet::new());
        for removal in candidates {
            let (stays, Removal { entry, is_link, .. }) = (stays(&removal), removal);
            let has_directory = !parents.contains_key(&entry.parent) || planned.contains(&entry.parent);
            if entry.path.is_some() && !self.has(&entry) {
                if planned.contains(&entry.ino) {
                    levels.entry(depth(&entry)).or_default().push(entry);
                }
            } else if is_link && stays {
                // A link that stays takes no room in the trash, so it is not counted.
            } else if !has_directory || !taken.insert((entry.parent, entry.name.clone())) {
                plan.older += u64::from(!is_link);
            } else if stays {
                plan.earlier += 1;
            } else if is_link {
                plan.links.push(entry);
            } else {
                planned.insert(entry.ino);
                levels.entry(depth(&entry)).or_default().push(entry);
            }
        }
        Plan { levels: levels.into_values().collect(), ..plan }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tree `/a` was removed twice. The inodes are numbered in the order of their removal.
    fn planned(path: &str) -> (Vec<Vec<u64>>, u64) {
        let (file, directory) = (NodeKind::File, NodeKind::Directory);
        let removed = [
            (10, 12, "/a/only-old", file),
            (11, 12, "/a/f", file),
            (12, 1, "/a", directory),
            (20, 23, "/a/f", file),
            (21, 23, "/a/f", file),
            (22, 1, "/ab", file),
            (23, 1, "/a", directory),
        ];
        let entries = removed.into_iter().map(|(ino, parent, path, kind): (u64, u64, &str, NodeKind)| TrashEntry {
            ino: Ino(ino),
            kind,
            size: 0,
            uid: 0,
            removed: LogTime(ino),
            bin: Ino(9),
            parent: Ino(parent),
            name: path.rsplit('/').next().unwrap().into(),
            path: Some(path.into()),
        });
        let selection = Selection::of(&TrashFilter { path: path.into(), ..TrashFilter::default() }).unwrap();
        let needed = entries.filter(|entry| selection.may_need(entry));
        let plan = selection.plan(
            needed.map(|entry| Removal { zone: 0, is_earlier: entry.ino.0 == 10, is_link: false, index: None, entry }).collect(),
        );
        (plan.levels.iter().map(|level| level.iter().map(|entry| entry.ino.0).collect()).collect(), plan.older)
    }

    #[test]
    fn the_newest_version_of_a_tree_comes_back_from_the_top_down() {
        assert_eq!(planned("/a/"), (vec![vec![23], vec![21]], 4));
        assert_eq!(planned("/"), (vec![vec![23, 22], vec![21]], 4));
    }

    #[test]
    fn law_6_the_version_that_was_removed_last_comes_back_whatever_the_clock_showed() {
        const MONTH: u64 = 30 * 86_400_000_000;
        for times in [[2 * MONTH, MONTH], [MONTH, 0], [MONTH, MONTH + 1]] {
            let removal = |(ino, removed): (u64, u64)| {
                let (name, path, removed) = (b"f".to_vec(), Some(b"/f".to_vec()), LogTime(removed));
                let (ino, kind, parent) = (Ino(ino), NodeKind::File, Ino::ROOT);
                let entry = TrashEntry { ino, kind, size: 0, uid: 0, removed, bin: Ino(9), parent, name, path };
                Removal { zone: 0, entry, is_link: false, is_earlier: false, index: Some(LogIndex(100 - ino.0)) }
            };
            let selection = Selection::of(&TrashFilter { path: "/f".into(), ..TrashFilter::default() }).unwrap();
            let plan = selection.plan([11, 10].into_iter().zip(times).map(removal).collect());
            assert_eq!((plan.levels[0][0].ino, plan.older), (Ino(10), 1), "{times:?}");
        }
    }

    #[test]
    fn law_40_entries_that_lie_too_deep_for_a_path_come_back_with_their_directories() {
        let (file, directory) = (NodeKind::File, NodeKind::Directory);
        // The last two were removed from another tree.
        let removed =
            [(10, 11, file), (11, 12, directory), (12, 13, directory), (13, 1, directory), (20, 21, file), (21, 22, directory)];
        let entries = removed.map(|(ino, parent, kind)| {
            let (path, name, removed) = ((ino == 13).then(|| b"/a".to_vec()), b"a".to_vec(), LogTime(ino));
            TrashEntry { ino: Ino(ino), kind, size: 0, uid: 0, removed, bin: Ino(9), parent: Ino(parent), name, path }
        });
        for path in ["/a", "/"] {
            let selection = Selection::of(&TrashFilter { path: path.into(), ..TrashFilter::default() }).unwrap();
            let needed = entries.iter().filter(|entry| selection.may_need(entry)).cloned();
            let plan = selection
                .plan(needed.map(|entry| Removal { zone: 0, is_earlier: false, is_link: false, index: None, entry }).collect());
            let levels = Vec::from_iter(plan.levels.iter().map(|level| Vec::from_iter(level.iter().map(|entry| entry.ino.0))));
            assert_eq!(levels, [[13], [12], [11], [10]], "{path}");
        }
    }

    #[test]
    fn a_file_brings_back_the_directory_that_it_was_in_and_no_other() {
        assert_eq!(planned("/a/only-old"), (vec![vec![12], vec![10]], 0));
        assert!(planned("/a/none").0.is_empty());
        assert!(Selection::of(&TrashFilter { path: "/a/../b".into(), ..TrashFilter::default() }).is_err());
    }
}
