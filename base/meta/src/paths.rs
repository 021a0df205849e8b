//! Finds the inode at a path, and the path of an inode, as bytes. An inode's row has its directory, and the store's index has its name
//! there (decision 0150). So a path costs a few reads for each of its names, however large the directories are.

use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::moves::places::name_elsewhere;
use crate::packed::{self, Unpack};
use crate::parts::{has_junction, top_named};
use crate::query::{MAX_PATH_DEPTH, a_parent, query};
use crate::row::Dentry;
use crate::txn::SharedRead;
use farshore_types::name::names_of;
use farshore_types::{Attr, ErrorKind, Ino, MAX_NAME, Query, QueryReply};
use std::collections::BTreeMap;

/// The longest path that fits into a message beside others. [`Query::PathOf`] fails for a longer one, and [`path_of`] gives its beginning.
pub const MAX_PATH_BYTES: usize = MAX_PATH_DEPTH * (MAX_NAME + 1);
/// Most names that [`LastPaths`] remembers. At the bound it forgets them all.
const REMEMBERED_MAX: usize = 1 << 19;

/// A directory, and a name in it.
pub(crate) type Link = (Ino, Vec<u8>);
/// One link for each inode.
pub(crate) type Names = BTreeMap<Ino, Link>;

/// The inode at a path from the root. It follows no symbolic link, because a client may have made it.
pub fn resolve(kv: &dyn KvRead, path: &[u8]) -> Result<Result<Attr, ErrorKind>, StorageError> {
    Ok(resolve_in_zone(kv, path)?.and_then(|(found, rest)| if rest.is_empty() { Ok(found) } else { Err(ErrorKind::NotFound) }))
}

/// An inode, and the path below it with a slash before each name.
type Reached = (Attr, Vec<u8>);

/// Like [`resolve`], but it stops at a junction.
pub fn resolve_in_zone(kv: &dyn KvRead, path: &[u8]) -> Result<Result<Reached, ErrorKind>, StorageError> {
    resolve_below(kv, Ino::ROOT, path)
}

/// Like [`resolve_in_zone`], for a path that begins at the directory `top`. It finds nothing outside that directory.
pub fn resolve_below(kv: &dyn KvRead, top: Ino, path: &[u8]) -> Result<Result<Reached, ErrorKind>, StorageError> {
    let mut names = names_of(path);
    let mut next = Query::GetAttr { ino: top };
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

/// One path of an inode; `None` only if no path leads to it. The path of an inode in another zone is its hidden name.
pub fn path_of(kv: &dyn KvRead, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
    path_with(kv, &Names::new(), ino)
}

/// A page of [`all_paths`]. `next` is the number of links before the next one.
pub struct PathPage {
    pub paths: Vec<(Ino, Vec<u8>)>,
    pub next: Option<usize>,
}

/// The paths of all links that these inodes have in this zone, after the first `skipped` links. A page ends at [`MAX_PATH_BYTES`].
pub fn all_paths(kv: &dyn KvRead, inos: &[Ino], skipped: usize) -> Result<PathPage, StorageError> {
    let (mut paths, mut passed, mut bytes) = (vec![], 0, 0);
    for &ino in inos {
        // The keys of the index are `ino parent name`.
        let prefix = packed::id(ino.0);
        for row in kv.scan(Space::Names, &prefix, None)? {
            let Some(mut link) = row?.0.strip_prefix(&*prefix).map(Unpack) else { break };
            if bytes >= MAX_PATH_BYTES {
                return Ok(PathPage { paths, next: Some(passed) });
            }
            passed += 1;
            let (Some(parent), name) = (link.id().map(Ino).filter(|_| passed > skipped), link.rest()) else { continue };
            if is_named(kv, (parent, name), ino)?
                && let Some(path) = path_with(kv, &Names::from([(ino, (parent, name.to_vec()))]), ino)?
            {
                bytes += path.len() + size_of::<(Ino, Vec<u8>)>();
                paths.push((ino, path));
            }
        }
    }
    Ok(PathPage { paths, next: None })
}

/// Like [`path_of`], but the names in `instead` override those in the state.
pub(crate) fn path_with(kv: &dyn KvRead, instead: &Names, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
    let named = |ino| instead.get(&ino).map_or_else(|| link_of(kv, ino), |known| Ok(Some(known.clone())));
    Ok(up_to(Ino::ROOT, ino, named)?.map(cut))
}

/// Leaves at most [`MAX_PATH_BYTES`] of a path. Its beginning still says in which trees the inode lies.
pub(crate) fn cut(mut path: Vec<u8>) -> Vec<u8> {
    path.truncate(MAX_PATH_BYTES);
    path
}

/// One link of an inode.
pub(crate) fn link_of(kv: &dyn KvRead, ino: Ino) -> Result<Option<Link>, StorageError> {
    let Some(inode) = kv.row::<Inode>(&key::inode(ino))?.filter(|inode| inode.nlink > 0) else {
        return Ok(name_elsewhere(kv, ino)?.map(|name| (Ino::ROOT, name)));
    };
    let parent = a_parent(kv, ino, &inode)?;
    Ok(name_in(kv, parent, ino)?.map(|name| (parent, name)))
}

/// A name that an inode has in a directory. The entry must confirm the index, so that damage to either gives no wrong path.
pub(crate) fn name_in(kv: &dyn KvRead, parent: Ino, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
    if let Some(name) = crate::reserved::name_of(&kv, parent, ino)? {
        return Ok(Some(name));
    }
    let Some(name) = crate::kv::name_in(kv, parent, ino)? else { return Ok(None) };
    Ok(is_named(kv, (parent, &name), ino)?.then_some(name))
}

fn is_named(kv: &dyn KvRead, (parent, name): (Ino, &[u8]), ino: Ino) -> Result<bool, StorageError> {
    Ok(name.len() <= MAX_NAME && kv.row::<Dentry>(&key::entry(parent, name))?.is_some_and(|entry| entry.ino == ino))
}

/// The path from `top` or from the root, whichever comes first, by the link that `named` gives each inode on the way. `None` if one has none,
/// or if the links form a circle, as those of different moments can.
pub(crate) fn up_to(
    top: Ino,
    mut ino: Ino,
    mut named: impl FnMut(Ino) -> Result<Option<Link>, StorageError>,
) -> Result<Option<Vec<u8>>, StorageError> {
    let (mut way, mut names) = (vec![], vec![]);
    while ino != top && ino != Ino::ROOT {
        // In a circle, the walk meets the inode that it had reached after half as many steps (Floyd's method).
        let Some((parent, name)) = named(ino)?.filter(|_| way.get(way.len() / 2) != Some(&ino)) else { return Ok(None) };
        way.push(std::mem::replace(&mut ino, parent));
        names.push(name);
    }
    names.reverse();
    Ok(Some([b"/".to_vec(), names.join(&b'/')].concat()))
}

/// Paths in a state that changes between the calls. It remembers the names that it has seen, for inodes that lose them.
#[derive(Default)]
pub struct LastPaths {
    names: Names,
}

impl LastPaths {
    /// One path of an inode, by the remembered name if that is still right or the inode has no other. Changes wait for this call, so it
    /// gives `None` below [`MAX_PATH_DEPTH`] directories.
    pub fn of(&mut self, kv: &dyn KvRead, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
        let mut steps = 0..MAX_PATH_DEPTH;
        up_to(Ino::ROOT, ino, |ino| if steps.next().is_some() { self.link(kv, ino) } else { Ok(None) })
    }

    fn link(&mut self, kv: &dyn KvRead, ino: Ino) -> Result<Option<Link>, StorageError> {
        let known = self.names.get(&ino).cloned();
        if known.as_ref().map_or(Ok(false), |(parent, name)| is_named(kv, (*parent, name), ino))? {
            return Ok(known);
        }
        Ok(link_of(kv, ino)?.inspect(|(parent, name)| self.note(ino, *parent, name)).or(known))
    }

    /// Remembers a name that an inode has got or lost.
    pub fn note(&mut self, ino: Ino, parent: Ino, name: &[u8]) {
        if self.names.len() >= REMEMBERED_MAX {
            self.names.clear();
        }
        self.names.insert(ino, (parent, name[..name.len().min(MAX_NAME)].to_vec()));
    }
}
