//! The changes that clients make, how one is drawn, and what it does to a [`Tree`].

use super::tree::{Access, Content, Node, Tree};
use farshore_live::Random;
use std::sync::Arc;

/// The owner of the files that root does not own, and the user whom ACLs name.
pub const USER: u32 = 1000;
pub const ACL_USER: u32 = 1002;
/// A tree with so many names gets no further one, which keeps each check short.
const NAMES_MAX: usize = 14;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Create,
    Write,
    Truncate,
    Put,
    Copy,
    Clone,
    Rename,
    /// A rename through WebDAV.
    Move,
    Link,
    Remove,
    MakeDirectory,
    Chmod,
    Chown,
    SetAcl,
    Bring,
}

#[derive(Clone, Debug)]
pub enum Change {
    Create {
        path: String,
        mode: u32,
        data: Content,
    },
    Write {
        path: String,
        offset: usize,
        data: Content,
    },
    Truncate {
        path: String,
        length: usize,
    },
    /// Puts a new file in the place of an old one, or of none, as S3 and WebDAV do.
    Put {
        path: String,
        data: Content,
    },
    Copy {
        from: String,
        to: String,
        /// A clone of a file with an ACL gives permissions only to its owner.
        is_clone: bool,
    },
    Rename {
        from: String,
        to: String,
    },
    /// Moves a file onto another, whose access it gets.
    Replace {
        from: String,
        to: String,
    },
    Link {
        from: String,
        to: String,
    },
    Remove {
        path: String,
    },
    MakeDirectory {
        path: String,
    },
    Chmod {
        path: String,
        mode: u32,
    },
    Chown {
        path: String,
    },
    /// Lets [`ACL_USER`] read.
    SetAcl {
        path: String,
    },
    /// Copies a private directory of [`USER`] with one file into the tree, with its permissions.
    Bring {
        directory: String,
        path: String,
        data: Content,
    },
}

fn data(random: &mut Random) -> Content {
    let longest = *random.pick(&[100, 5000, 200_000]);
    let length = 1 + random.below(longest) as usize;
    // Half of the data can be compressed.
    let unit = if random.below(2) == 0 { random.bytes(length) } else { random.bytes(251) };
    Content::Bytes(unit.into_iter().cycle().take(length).collect())
}

pub fn bytes(data: &Content) -> &[u8] {
    let Content::Bytes(bytes) = data else { panic!("a change has bytes") };
    bytes
}

impl Change {
    /// A change of this kind, or `None` if the tree allows none. `fresh` is a name that no file has ever had.
    pub fn draw(kind: Kind, tree: &Tree, fresh: &str, random: &mut Random) -> Option<Change> {
        let (files, directories): (Vec<_>, Vec<_>) = tree.iter().partition(|(_, node)| node.content != Content::Directory);
        let old =
            |random: &mut Random| (!files.is_empty()).then(|| *random.pick(&files)).map(|(path, node)| (path.clone(), node));
        let new = |random: &mut Random| {
            let parent = directories.get(random.below(2 * directories.len() as u64 + 1) as usize);
            (tree.len() < NAMES_MAX).then(|| parent.map_or(fresh.to_owned(), |(parent, _)| format!("{parent}/{fresh}")))
        };
        let place = |node: &Node, random: &mut Random| Some(random.below(node.bytes()?.len() as u64 + 1) as usize);
        Some(match kind {
            Kind::Create => Change::Create { path: new(random)?, mode: *random.pick(&[0o644, 0o600]), data: data(random) },
            Kind::Write => {
                let (path, node) = old(random)?;
                let offset = if random.below(2) == 0 { node.bytes()?.len() } else { place(node, random)? };
                Change::Write { path, offset, data: data(random) }
            }
            Kind::Truncate => {
                old(random).and_then(|(path, node)| Some(Change::Truncate { path, length: place(node, random)? }))?
            }
            Kind::Put if random.below(2) == 0 => Change::Put { path: new(random)?, data: data(random) },
            Kind::Put => Change::Put { path: old(random)?.0, data: data(random) },
            Kind::Copy | Kind::Clone => Change::Copy { from: old(random)?.0, to: new(random)?, is_clone: kind == Kind::Clone },
            Kind::Rename | Kind::Move => {
                let ((from, node), (to, replaced)) = (old(random)?, old(random)?);
                match node.inode != replaced.inode && random.below(2) == 0 {
                    true if kind == Kind::Move => Change::Replace { from, to },
                    true => Change::Rename { from, to },
                    false => Change::Rename { from, to: new(random)? },
                }
            }
            Kind::Link => Change::Link { from: old(random)?.0, to: new(random)? },
            Kind::Remove => Change::Remove { path: old(random)?.0 },
            Kind::MakeDirectory if directories.len() < 2 => Change::MakeDirectory { path: fresh.to_owned() },
            Kind::Chmod => Change::Chmod { path: old(random)?.0, mode: *random.pick(&[0o600, 0o640, 0o400]) },
            Kind::Chown => Change::Chown { path: old(random)?.0 },
            Kind::SetAcl => Change::SetAcl { path: old(random)?.0 },
            Kind::Bring if directories.len() < 5 => {
                Change::Bring { directory: format!("{fresh}d"), path: format!("{fresh}d/{fresh}"), data: data(random) }
            }
            Kind::MakeDirectory | Kind::Bring => return None,
        })
    }

    /// The paths at which the change shows.
    pub fn paths(&self) -> Vec<&str> {
        match self {
            Change::Rename { from, to } | Change::Replace { from, to } => vec![from, to],
            Change::Copy { to, .. } | Change::Link { to, .. } => vec![to],
            Change::Bring { directory, path, .. } => vec![directory, path],
            Change::Create { path, .. }
            | Change::Write { path, .. }
            | Change::Truncate { path, .. }
            | Change::Put { path, .. }
            | Change::Remove { path }
            | Change::MakeDirectory { path }
            | Change::Chmod { path, .. }
            | Change::Chown { path }
            | Change::SetAcl { path } => vec![path],
        }
    }

    /// Whether a disaster can leave a part of the change.
    pub fn has_steps(&self) -> bool {
        matches!(
            self,
            Change::Create { .. } | Change::Write { .. } | Change::Copy { .. } | Change::Bring { .. } | Change::Replace { .. }
        )
    }

    /// The tree after the change. One whose file is missing changes nothing.
    pub fn applied_to(&self, tree: &Tree) -> Tree {
        let mut after = tree.clone();
        let inode = tree.values().map(|node| node.inode + 1).max().unwrap_or(0);
        let mut add = |path: &str, inode, access, content: &Content| {
            after.insert(path.to_owned(), Node { inode, access, content: content.clone() });
        };
        match self {
            Change::Create { path, mode, data } => add(path, inode, Access::of_root(*mode), data),
            Change::Put { path, data } => add(path, inode, tree.get(path).map_or(Access::of_root(0o644), |old| old.access), data),
            Change::MakeDirectory { path } => add(path, inode, Access::of_root(0o755), &Content::Directory),
            Change::Bring { directory, path, data } => {
                add(directory, inode, Access { mode: 0o700, owner: USER, has_acl: false }, &Content::Directory);
                add(path, inode + 1, Access { mode: 0o600, owner: USER, has_acl: false }, data);
            }
            Change::Copy { from, to, is_clone } => {
                let mode = |old: &Node| if *is_clone && old.access.has_acl { old.access.mode & 0o700 } else { old.access.mode };
                tree.get(from).into_iter().for_each(|old| add(to, inode, Access::of_root(mode(old)), &old.content));
            }
            Change::Link { from, to } => after.extend(tree.get(from).map(|node| (to.clone(), node.clone()))),
            Change::Rename { from, to } => {
                let moved = after.remove(from);
                after.extend(moved.map(|node| (to.clone(), node)));
            }
            Change::Replace { from, to } => {
                if let Some(moved) = tree.get(from) {
                    let is_linked = tree.values().filter(|node| node.inode == moved.inode).count() > 1;
                    add(to, if is_linked { inode } else { moved.inode }, tree.get(to).unwrap_or(moved).access, &moved.content);
                    after.remove(from);
                }
            }
            Change::Remove { path } => drop(after.remove(path)),
            Change::Write { path, offset, data } => rewrite(&mut after, path, |old| {
                let end = offset + bytes(data).len();
                old.resize(old.len().max(end), 0);
                old[*offset..end].copy_from_slice(bytes(data));
            }),
            Change::Truncate { path, length } => rewrite(&mut after, path, |old| old.resize(*length, 0)),
            Change::Chmod { path, mode } => edit(&mut after, path, |node| node.access.mode = *mode),
            Change::Chown { path } => edit(&mut after, path, |node| node.access.owner = USER),
            Change::SetAcl { path } => edit(&mut after, path, |node| {
                node.access = Access { mode: node.access.mode & !0o070 | 0o040, has_acl: true, ..node.access };
            }),
        }
        after
    }
}

/// Changes a file under all its names.
fn edit(tree: &mut Tree, path: &str, change: impl FnOnce(&mut Node)) {
    let Some(mut changed) = tree.get(path).cloned() else { return };
    change(&mut changed);
    tree.values_mut().filter(|node| node.inode == changed.inode).for_each(|node| *node = changed.clone());
}

fn rewrite(tree: &mut Tree, path: &str, change: impl FnOnce(&mut Vec<u8>)) {
    edit(tree, path, |node| {
        let mut bytes = node.bytes().unwrap_or_default().to_vec();
        change(&mut bytes);
        node.content = Content::Bytes(Arc::from(bytes));
    });
}
