//! What one client has done since its tree was last checked, and whether a tree that is found can have come from that.
//!
//! A client makes one change after the other, and a volume keeps a prefix of them. Two things come on top of that: a part of the next
//! change, and the last change, which may have waited for a failover and then reached the new primary.

use super::change::Change;
use super::tree::{self, Content, Node, Tree};
use std::collections::BTreeSet;
use std::fmt::Write;

#[derive(Clone, Debug)]
pub struct Entry {
    pub change: Change,
    /// The error, if the client was not told that the change is made. Only the last entry can have one.
    pub error: Option<String>,
    /// Whether the client was also told that the change, and all before it, would survive the loss of its host.
    pub is_durable: bool,
}

#[derive(Clone)]
pub struct Journal {
    entries: Vec<Entry>,
    /// The tree before the first entry, and after each.
    trees: Vec<Tree>,
}

/// One way in which a tree can have come from a journal.
#[derive(Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The length of the prefix that is kept.
    pub kept: usize,
    /// The acknowledged entries that the tree lacks.
    pub lost: Vec<usize>,
}

/// The last part of a path. No two files have ever had the same, unless one has replaced the other.
pub fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap()
}

/// The words of a list of losses, among which are the names of its files.
pub fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split(|letter: char| !letter.is_alphanumeric())
}

impl Journal {
    pub fn after(tree: Tree) -> Journal {
        Journal { entries: vec![], trees: vec![tree] }
    }

    pub fn record(&mut self, entry: Entry) {
        self.trees.push(entry.change.applied_to(self.tree()));
        self.entries.push(entry);
    }

    pub fn tree(&self) -> &Tree {
        self.trees.last().unwrap()
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn error(&self) -> Option<&str> {
        self.entries.last()?.error.as_deref()
    }

    pub fn acknowledged(&self) -> usize {
        self.entries.len() - usize::from(self.error().is_some())
    }

    pub fn durable(&self) -> usize {
        self.entries.iter().rposition(|entry| entry.is_durable && entry.error.is_none()).map_or(0, |last| last + 1)
    }

    /// All explanations of a tree, the shortest prefix first. An unreadable file can stand for any content.
    pub fn explain(&self, found: &Tree) -> Vec<Explanation> {
        let (count, mut all) = (self.entries.len(), vec![]);
        for (kept, tree) in self.trees.iter().enumerate() {
            let mut versions = vec![tree.clone()];
            versions.extend(self.entries.get(kept).filter(|next| next.change.has_steps()).map(|_| self.trees[kept + 1].clone()));
            if is_between(found, &versions) {
                all.push(Explanation { kept, lost: (kept..self.acknowledged()).collect() });
            }
            let Some(last) = self.entries.last().filter(|_| kept + 1 < count) else { continue };
            // If the last change writes beyond the end of a file whose data is lost, it leaves a hole.
            versions.extend(versions.get(1).map(|next| with_new_files_empty(tree, next)));
            let mut on_top: Vec<Tree> = versions.iter().map(|tree| self.last_change_in(tree).applied_to(tree)).collect();
            if last.error.is_some() && last.change.has_steps() {
                on_top.extend(versions);
            }
            if is_between(found, &on_top) {
                all.push(Explanation { kept, lost: (kept..count - 1).collect() });
            }
        }
        all
    }

    /// The last change as it reaches an earlier tree. A call that has found its file still changes that file if a rename of it is lost.
    fn last_change_in(&self, tree: &Tree) -> Change {
        let last = self.entries.len() - 1;
        let mut change = self.entries[last].change.clone();
        if let Change::Write { path, .. }
        | Change::Truncate { path, .. }
        | Change::Chmod { path, .. }
        | Change::Chown { path }
        | Change::SetAcl { path } = &mut change
            && !tree.contains_key(path)
            && let Some(meant) = self.trees[last].get(path)
            && let Some((earlier, _)) = tree.iter().find(|(_, node)| node.inode == meant.inode)
        {
            path.clone_from(earlier);
        }
        change
    }

    /// Whether a tree has every acknowledged change, apart from the files of those that were not durable and that a list of losses names.
    pub fn lacks_only(&self, list: &str, found: &Tree) -> bool {
        let listed: BTreeSet<&str> = words(list).collect();
        let at_risk = (0..self.entries.len()).filter(|entry| !self.entries[*entry].is_durable || *entry == self.acknowledged());
        let lost: BTreeSet<&str> =
            at_risk.map(|entry| self.names_of(entry)).filter(|names| !names.is_disjoint(&listed)).flatten().collect();
        let rest = |tree: &Tree| -> Tree {
            tree.clone().into_iter().filter(|(path, _)| !path.split('/').any(|name| lost.contains(name))).collect()
        };
        is_between(&rest(found), &self.trees[self.acknowledged()..].iter().map(rest).collect::<Vec<_>>())
    }

    /// Whether an entry has left the tree as it was. A tool may not even send such a change.
    pub fn is_void(&self, entry: usize) -> bool {
        tree::differences(&self.trees[entry], &self.trees[entry + 1]).is_empty()
    }

    /// Every name that the files of an entry have had. A list of losses may use any of them.
    pub fn names_of(&self, entry: usize) -> BTreeSet<&str> {
        let paths = self.entries[entry].change.paths();
        let around = self.trees[entry..=entry + 1].iter();
        let inodes: BTreeSet<u64> =
            around.flat_map(|tree| paths.iter().filter_map(|path| Some(tree.get(*path)?.inode))).collect();
        self.trees.iter().flatten().filter(|(_, node)| inodes.contains(&node.inode)).map(|(path, _)| name_of(path)).collect()
    }

    /// Says how a tree differs from the most similar prefix, and lists the entries.
    pub fn describe(&self, found: &Tree) -> String {
        let compared = self.trees.iter().map(|tree| tree::differences(tree, found)).enumerate().rev();
        let (kept, differences) = compared.min_by_key(|(_, differences)| differences.len()).unwrap();
        let mut text =
            format!("compared with the tree after {kept} of {} changes, {}", self.entries.len(), differences.join("; "));
        for (number, Entry { change, error, .. }) in self.entries.iter().enumerate() {
            write!(text, "\n    {}: {change:?} {}", number + 1, error.as_deref().unwrap_or_default().trim()).unwrap();
        }
        text
    }
}

/// Whether each path has one of its versions, or a mixture of them if they differ.
fn is_between(found: &Tree, trees: &[Tree]) -> bool {
    let paths: BTreeSet<&String> = trees.iter().chain([found]).flat_map(Tree::keys).collect();
    paths.into_iter().all(|path| {
        let versions: Vec<Option<&Node>> = trees.iter().map(|tree| tree.get(path)).collect();
        let Some(node) = found.get(path) else { return versions.contains(&None) };
        let is_changing = versions.iter().any(|version| *version != versions[0]);
        let present: Vec<&Node> = versions.iter().flatten().copied().collect();
        // A new node may not have got its permissions yet.
        let has_access = present.iter().any(|it| it.access == node.access) || is_changing && versions.contains(&None);
        let has_byte =
            |(at, byte): (usize, &u8)| present.iter().any(|it| it.bytes().and_then(|bytes| bytes.get(at)) == Some(byte));
        has_access
            && match &node.content {
                Content::Unreadable => true,
                Content::Bytes(bytes) if is_changing => {
                    let is_long_enough =
                        |version: &Option<&Node>| version.and_then(Node::bytes).is_none_or(|it| it.len() <= bytes.len());
                    versions.iter().any(is_long_enough) && bytes.iter().enumerate().all(has_byte)
                }
                content => present.iter().any(|it| it.content == *content),
            }
    })
}

/// The tree `next` at the moment at which the files that `tree` lacks have their names, and no data yet.
fn with_new_files_empty(tree: &Tree, next: &Tree) -> Tree {
    let mut begun = next.clone();
    for (_, node) in begun.iter_mut().filter(|(path, node)| !tree.contains_key(*path) && node.bytes().is_some()) {
        node.content = Content::Bytes([].into());
    }
    begun
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: &[u8]) -> Content {
        Content::Bytes(bytes.into())
    }

    /// Creates `a`, overwrites it, renames it to `b`, and creates `c`.
    fn journal() -> Journal {
        let create = |path: &str| Change::Create { path: path.into(), mode: 0o600, data: text(b"old") };
        let write = Change::Write { path: "a".into(), offset: 0, data: text(b"newer") };
        let mut journal = Journal::after(Tree::new());
        for change in [create("a"), write, Change::Rename { from: "a".into(), to: "b".into() }, create("c")] {
            journal.record(Entry { change, error: None, is_durable: true });
        }
        journal
    }

    fn least_loss(files: &[(&str, &[u8], u32)]) -> Option<Vec<usize>> {
        let node = |bytes, mode| Node { inode: 0, access: tree::Access::of_root(mode), content: text(bytes) };
        let found = files.iter().map(|(path, bytes, mode)| ((*path).to_owned(), node(bytes, *mode))).collect();
        journal().explain(&found).into_iter().map(|it| it.lost).min_by_key(Vec::len)
    }

    #[test]
    fn a_prefix_is_explained_also_with_a_part_of_the_next_change_or_with_the_last_one() {
        assert_eq!(least_loss(&[("b", b"newer", 0o600), ("c", b"old", 0o600)]), Some(vec![]));
        assert_eq!(least_loss(&[("a", b"newer", 0o600)]), Some(vec![2, 3]));
        assert_eq!(least_loss(&[("a", b"ned", 0o600)]), Some(vec![1, 2, 3]));
        assert_eq!(least_loss(&[("a", b"old", 0o600), ("c", b"old", 0o600)]), Some(vec![1, 2]));
        assert_eq!(journal().names_of(1), BTreeSet::from(["a", "b"]));
    }

    #[test]
    fn a_list_excuses_only_the_files_that_it_names_and_no_durable_change() {
        let mut journal = journal();
        let mut found = journal.tree().clone();
        found.get_mut("b").unwrap().content = text(b"old");
        assert!(!journal.lacks_only("lost write\t/a", &found));
        journal.entries.iter_mut().for_each(|entry| entry.is_durable = false);
        assert!(journal.lacks_only("lost write\t/a", &found));
        assert!(!journal.lacks_only("lost write\t/c", &found));
    }

    #[test]
    fn the_last_write_follows_its_file_when_a_rename_is_lost() {
        let mut journal = journal();
        let change = Change::Write { path: "b".into(), offset: 5, data: text(b"!") };
        journal.record(Entry { change, error: None, is_durable: true });
        let found = Tree::from([("a".to_owned(), journal.tree()["b"].clone())]);
        assert_eq!(journal.explain(&found).pop(), Some(Explanation { kept: 2, lost: vec![2, 3] }));
    }

    #[test]
    fn the_last_write_leaves_a_hole_in_a_file_whose_data_is_lost() {
        let mut journal = journal();
        let change = Change::Write { path: "c".into(), offset: 2, data: text(b"!") };
        journal.record(Entry { change, error: None, is_durable: true });
        let explain = |bytes: &[u8]| {
            let mut found = journal.tree().clone();
            found.get_mut("c").unwrap().content = text(bytes);
            journal.explain(&found)
        };
        assert_eq!(explain(b"\0\0!"), [Explanation { kept: 3, lost: vec![3] }]);
        assert_eq!(explain(b"\0\0d"), []);
    }

    #[test]
    fn a_gap_half_a_rename_a_foreign_byte_and_a_wider_mode_are_not_explained() {
        assert_eq!(least_loss(&[("b", b"old", 0o600)]), None);
        assert_eq!(least_loss(&[("a", b"newer", 0o600), ("b", b"newer", 0o600)]), None);
        assert_eq!(least_loss(&[("a", b"n\0wer", 0o600)]), None);
        assert_eq!(least_loss(&[("b", b"newer", 0o644), ("c", b"old", 0o600)]), None);
    }
}
