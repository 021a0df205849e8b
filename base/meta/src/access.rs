//! Reads tokens, and decides which inodes lie in a token's subdirectory.

use crate::anchors;
use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::query::MAX_PATH_DEPTH;
use crate::row::{decode, key_id};
use crate::trash::home;
use crate::txn::SharedRead;
use farshore_types::{Ino, SessionId, Token, TokenId};
use std::ops::Range;

/// Most directories that one search for an inode's ancestors reads, over all links. The search runs inside apply, so it must be short.
const MAX_STEPS: usize = 4 * MAX_PATH_DEPTH;

/// A token that was not revoked. It may have expired.
pub fn token(kv: &dyn KvRead, id: TokenId) -> Result<Option<Token>, StorageError> {
    kv.row(&key::token(id))
}

/// All tokens that were not revoked, in order of ids.
pub fn tokens(kv: &dyn KvRead) -> Result<Vec<Token>, StorageError> {
    let all = key::Key::tag(key::TOKEN_TAG);
    kv.scan(Space::Shared, &all, Some(&all.end()))?.map(|row| row.and_then(|(key, value)| decode(key, value))).collect()
}

/// The token that opened a session; `None` if a node's or an operator's certificate opened it.
pub fn token_of(kv: &dyn KvRead, session: SessionId) -> Result<Option<TokenId>, StorageError> {
    kv.row(&key::session_token(session))
}

/// The topology that `farshore apply` applied last, if the world has several hosts.
pub fn applied_topology(kv: &dyn KvRead) -> Result<Option<String>, StorageError> {
    kv.row(key::TOPOLOGY)
}

/// Whether the inode is `root` or has a name below it. An unlinked inode counts as being in its last directory, also in the trash.
/// The work grows with the inode's depth and links; after 16,384 steps the search gives up and returns `false`.
pub fn is_within(kv: &dyn KvRead, ino: Ino, root: Ino) -> Result<bool, StorageError> {
    within(&kv, ino, root)
}

pub(crate) fn within(state: &impl SharedRead, ino: Ino, root: Ino) -> Result<bool, StorageError> {
    Ok(root == Ino::ROOT || parent_within(state, ino, root)?.is_some())
}

/// A directory at or below `root` that names the inode. The root is its own parent, and that of a top is its zone's root.
pub(crate) fn parent_within(state: &impl SharedRead, ino: Ino, root: Ino) -> Result<Option<Ino>, StorageError> {
    if ino == root {
        return Ok(Some(root));
    }
    let Some(inode) = state.row::<Inode>(&key::inode(ino))? else { return Ok(None) };
    let steps = &mut (0..MAX_STEPS);
    if inode.is_directory() || inode.nlink <= 1 {
        let parent = home(state, ino, &inode)?;
        let nearest = if parent == Ino::ROOT { ino } else { parent };
        return Ok(descends_from(state, nearest, root, steps)?.then_some(parent));
    }
    let links = key::links(ino);
    for row in state.rows(&links, &links.end())? {
        let parent = Ino(key_id(row?.0, links.len())?);
        if descends_from(state, parent, root, steps)? {
            return Ok(Some(parent));
        }
        if steps.start == steps.end {
            break;
        }
    }
    Ok(None)
}

fn descends_from(state: &impl SharedRead, mut directory: Ino, root: Ino, steps: &mut Range<usize>) -> Result<bool, StorageError> {
    for _ in steps {
        if directory == root || directory == Ino::ROOT {
            return Ok(directory == root);
        }
        let inode = state.row::<Inode>(&key::inode(directory))?;
        match inode.map(|inode| home(state, directory, &inode)).transpose()? {
            Some(parent) if parent != Ino::ROOT => directory = parent,
            _ => return Ok(anchors::of_top(state, directory)?.contains(&root)),
        }
    }
    Ok(false)
}
