//! Finds the inode at a path, and the paths of many inodes, as bytes. An inode stores its parent but not its name, so this module scans each directory
//! once and caches the names. For a single message [`crate::path_of`] is cheaper, and gives up sooner.

use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::moves::places::name_elsewhere;
use crate::parts::{has_junction, top_named};
use crate::query::{MAX_PATH_DEPTH, a_parent, query};
use crate::row::{Dentry, decode};
use crate::txn::SharedRead;
use farshore_types::name::names_of;
use farshore_types::{Attr, ErrorKind, Ino, Query, QueryReply};
use std::collections::{BTreeMap, BTreeSet};

/// Most names that are remembered. At the bound all are forgotten, and directories are read again.
pub(crate) const NAMES_MAX: usize = 1 << 20;

/// One directory and name for each inode.
pub(crate) type Names = BTreeMap<Ino, (Ino, Vec<u8>)>;

/// The inode at a path from the root. It follows no symbolic link, because a client may have made it.
pub fn resolve(kv: &dyn KvRead, path: &[u8]) -> Result<Result<Attr, ErrorKind>, StorageError> {
    Ok(resolve_in_zone(kv, path)?.and_then(|(found, rest)| if rest.is_empty() { Ok(found) } else { Err(ErrorKind::NotFound) }))
}

/// An inode, and the path below it with a slash before each name.
type Reached = (Attr, Vec<u8>);

/// Like [`resolve`], but it stops at a junction.
pub fn resolve_in_zone(kv: &dyn KvRead, path: &[u8]) -> Result<Result<Reached, ErrorKind>, StorageError> {
    let mut names = names_of(path);
    let mut next = Query::GetAttr { ino: Ino::ROOT };
    loop {
        let found = match query(kv, &next)? {
            Ok(QueryReply::Attr(found)) => found,
            other => return Ok(Err(other.err().unwrap_or(ErrorKind::NotFound))),
        };
        let Some(name) = (if has_junction(kv, found.ino)? { None } else { names.next() }) else {
            return Ok(Ok((found, names.flat_map(|name| [b"/", name].concat()).collect())));
        };
        next = match top_named(&kv, found.ino, name)? {
            Some(ino) if kv.bytes(&key::entry(found.ino, name))?.is_none() => Query::GetAttr { ino },
            _ => Query::Lookup { parent: found.ino, name: name.to_vec() },
        };
    }
}

/// A cache of the names read from one state.
#[derive(Default)]
pub struct Paths {
    names: Names,
}

impl Paths {
    /// One path of an inode; `None` if it has none.
    pub fn of(&mut self, kv: &dyn KvRead, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
        self.with(kv, &Names::new(), ino)
    }

    /// One path of an inode in a state that changes between the calls. Checks cached names against the state. An unlinked inode
    /// keeps its last cached name.
    pub fn latest(&mut self, kv: &dyn KvRead, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
        up_to_root(ino, |ino| {
            let known = self.names.get(&ino).cloned();
            let entry = known.as_ref().map(|(parent, name)| kv.row::<Dentry>(&key::entry(*parent, name))).transpose()?.flatten();
            Ok(if entry.is_some_and(|entry| entry.ino == ino) { known } else { self.search(kv, ino)?.or(known) })
        })
    }

    /// Remembers the name of a new inode, which saves [`Paths::latest`] the reading of its directory.
    pub fn note(&mut self, ino: Ino, parent: Ino, name: &[u8]) {
        if self.names.len() >= NAMES_MAX / 2 {
            self.names.clear();
        }
        self.names.insert(ino, (parent, name[..name.len().min(farshore_types::MAX_NAME)].to_vec()));
    }

    /// Like [`Paths::of`], but the names in `instead` override those in the state.
    pub(crate) fn with(&mut self, kv: &dyn KvRead, instead: &Names, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
        up_to_root(ino, |ino| match instead.get(&ino).or(self.names.get(&ino)) {
            Some(known) => Ok(Some(known.clone())),
            None => self.search(kv, ino),
        })
    }

    fn search(&mut self, kv: &dyn KvRead, ino: Ino) -> Result<Option<(Ino, Vec<u8>)>, StorageError> {
        let Some(inode) = kv.row::<Inode>(&key::inode(ino))?.filter(|inode| inode.nlink > 0) else {
            return Ok(name_elsewhere(kv, ino)?.map(|name| (Ino::ROOT, name)));
        };
        let parent = a_parent(kv, ino, &inode)?;
        if let Some(name) = crate::reserved::name_of(&kv, parent, ino)? {
            return Ok(Some((parent, name)));
        }
        if self.names.len() >= NAMES_MAX / 2 {
            self.names.clear();
        }
        let all = key::entries(parent);
        for row in kv.scan(Space::Shared, &all, Some(&all.end()))? {
            let (key, value) = row?;
            let named = decode::<Dentry>(key, value)?.ino;
            // Callers mostly ask next for inodes created at about the same time, which have nearby numbers.
            if self.names.len() < NAMES_MAX / 4 || named.0.abs_diff(ino.0) < NAMES_MAX as u64 / 16 {
                self.names.insert(named, (parent, key[all.len()..].to_vec()));
            }
        }
        Ok(self.names.get(&ino).cloned())
    }
}

/// One path for each of these inodes that has one. Reads a directory at most once for all of them, up to the last name that it needs, and
/// keeps no other names. Reads at most `names_left` names in all; an inode that needs more gets no path.
pub fn paths_of(kv: &dyn KvRead, inos: &BTreeSet<Ino>, mut names_left: usize) -> Result<BTreeMap<Ino, Vec<u8>>, StorageError> {
    let mut wanted = BTreeMap::<Ino, BTreeSet<Ino>>::new();
    let mut names = Names::new();
    for mut at in inos.iter().copied() {
        while at != Ino::ROOT {
            let Some(inode) = kv.row::<Inode>(&key::inode(at))?.filter(|inode| inode.nlink > 0) else {
                names.extend(name_elsewhere(kv, at)?.map(|name| (at, (Ino::ROOT, name))));
                break;
            };
            let parent = a_parent(kv, at, &inode)?;
            if let Some(name) = crate::reserved::name_of(&kv, parent, at)? {
                names.insert(at, (parent, name));
                break;
            }
            if !wanted.entry(parent).or_default().insert(at) {
                break;
            }
            at = parent;
        }
    }
    for (parent, mut children) in wanted {
        let all = key::entries(parent);
        for row in kv.scan(Space::Shared, &all, Some(&all.end()))?.take(names_left) {
            let (key, value) = row?;
            let named = decode::<Dentry>(key, value)?.ino;
            names_left -= 1;
            if children.remove(&named) {
                names.insert(named, (parent, key[all.len()..].to_vec()));
            }
            if children.is_empty() {
                break;
            }
        }
    }
    let path = |ino: &Ino| up_to_root(*ino, |ino| Ok(names.get(&ino).cloned())).map(|path| path.map(|path| (*ino, path)));
    inos.iter().filter_map(|ino| path(ino).transpose()).collect()
}

/// Builds a path from the directory and name that `named` gives each inode on the way.
fn up_to_root(
    mut ino: Ino,
    mut named: impl FnMut(Ino) -> Result<Option<(Ino, Vec<u8>)>, StorageError>,
) -> Result<Option<Vec<u8>>, StorageError> {
    let mut names = vec![];
    while ino != Ino::ROOT {
        let Some((parent, name)) = named(ino)?.filter(|_| names.len() < MAX_PATH_DEPTH) else { return Ok(None) };
        names.push(name);
        ino = parent;
    }
    names.reverse();
    Ok(Some([b"/".to_vec(), names.join(&b'/')].concat()))
}
