//! Reads tokens, and decides which inodes lie in a token's subdirectory.

use crate::anchors;
use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::row::{decode, key_id};
use crate::trash::home;
use crate::txn::SharedRead;
use farshore_types::{Ino, SessionId, Token, TokenId, WHOLE_SEARCH_SINCE};
use std::collections::BTreeSet;
use std::ops::Range;

/// Most steps of a search inside apply before [`WHOLE_SEARCH_SINCE`]. Nodes of earlier releases give up there, and all must decide alike.
const FORMER_STEPS: usize = 16_384;

/// How far a search through the ancestors of an inode's names goes.
enum Search {
    /// It enters each directory once, and these already.
    Whole(BTreeSet<Ino>),
    /// It has these steps left.
    Limited(Range<usize>),
}

impl Search {
    fn enters(&mut self, directory: Ino) -> bool {
        match self {
            Search::Whole(entered) => entered.insert(directory),
            Search::Limited(steps) => steps.next().is_some(),
        }
    }
}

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
/// It reads each directory above the inode's names at most once.
pub fn is_within(kv: &dyn KvRead, ino: Ino, root: Ino) -> Result<bool, StorageError> {
    within(&kv, ino, root)
}

pub(crate) fn within(state: &impl SharedRead, ino: Ino, root: Ino) -> Result<bool, StorageError> {
    Ok(root == Ino::ROOT || parent_within(state, ino, root)?.is_some())
}

/// Like [`within`], as apply decides it on a volume of this version.
pub(crate) fn within_at(version: u32, state: &impl SharedRead, ino: Ino, root: Ino) -> Result<bool, StorageError> {
    if version >= WHOLE_SEARCH_SINCE || root == Ino::ROOT {
        return within(state, ino, root);
    }
    Ok(find_parent(state, ino, root, &mut Search::Limited(0..FORMER_STEPS))?.is_some())
}

/// A directory at or below `root` that names the inode. The root is its own parent, and that of a top is its zone's root.
pub(crate) fn parent_within(state: &impl SharedRead, ino: Ino, root: Ino) -> Result<Option<Ino>, StorageError> {
    find_parent(state, ino, root, &mut Search::Whole(BTreeSet::new()))
}

fn find_parent(state: &impl SharedRead, ino: Ino, root: Ino, search: &mut Search) -> Result<Option<Ino>, StorageError> {
    if ino == root {
        return Ok(Some(root));
    }
    let Some(inode) = state.row::<Inode>(&key::inode(ino))? else { return Ok(None) };
    if inode.is_directory() || inode.nlink <= 1 {
        let parent = home(state, ino, &inode)?;
        let nearest = if parent == Ino::ROOT { ino } else { parent };
        return Ok(descends_from(state, nearest, root, search)?.then_some(parent));
    }
    let links = key::links(ino);
    for row in state.rows(&links, &links.end())? {
        let parent = Ino(key_id(row?.0, links.len())?);
        if descends_from(state, parent, root, search)? {
            return Ok(Some(parent));
        }
        if matches!(search, Search::Limited(steps) if steps.start == steps.end) {
            break;
        }
    }
    Ok(None)
}

fn descends_from(state: &impl SharedRead, mut directory: Ino, root: Ino, search: &mut Search) -> Result<bool, StorageError> {
    while search.enters(directory) {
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
