//! The operations that copy a tree as metadata (decision 0125).
//!
//! The order of the variants is part of the persisted and wire formats: append, never reorder.

use crate::Ino;
use serde::{Deserialize, Serialize};

/// Most supplementary groups of a [`Cloner`], inclusive.
pub const MAX_CLONER_GROUPS: usize = 1024;

/// The user for whom a tree is cloned, and what the copies keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cloner {
    /// A user other than 0 must be allowed to read everything in the tree.
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
    pub umask: u16,
    /// Whether the copies keep modes, times and ACLs, and for the user 0 also owners and all other extended attributes.
    pub preserve: bool,
}

/// What an [`Op::CloneTree`](crate::Op::CloneTree) does. Only the session that has begun a clone can act on it. All others get `Stale`, and
/// so does that session once the cluster has given the clone up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloneAction {
    /// Begins a hidden copy of `source`, which is meant for the directory `parent`. Answers with [`crate::Reply::Cloning`].
    Begin { source: Ino, parent: Ino, cloner: Cloner },
    /// Copies as much as the entry's budget allows. Answers with [`crate::Reply::Cloning`].
    Step { clone: Ino },
    /// Gives a complete copy its name, and answers with its inode. `parent` is the one that `Begin` has named.
    Finish {
        clone: Ino,
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    /// Gives the clone up. A job removes what was copied.
    Cancel { clone: Ino },
}

/// How far a clone has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloneProgress {
    /// Names the clone in later actions.
    pub clone: Ino,
    /// Copied inodes of all kinds. A file with several names counts once.
    pub inodes: u64,
    /// The sum of the copied files' lengths.
    pub bytes: u64,
    /// Entries and chunks that the cluster has passed. A step that does not raise it waits for another client's lease.
    pub items: u64,
    pub is_complete: bool,
}
