//! Tokens: who may do what in a volume. They are shared state, so every cluster checks them by itself (decision 0092).
//!
//! The order of fields and variants is part of the persisted and wire formats: append, never reorder.

use crate::{Change, Ino, JournalAction, LogTime, Merge, Op, Query, QueryReply, Reply};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Names a token. It is random, and no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenId(pub [u8; 8]);

impl TokenId {
    /// Reads the 16 hexadecimal digits of [`fmt::Display`].
    pub fn parse(text: &str) -> Option<TokenId> {
        let is_hex = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        Some(TokenId(u64::from_str_radix(text, 16).ok().filter(|_| is_hex)?.to_be_bytes()))
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// A client's level of access to files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    ReadOnly,
    /// Reads, makes new names, and writes behind the end of files, as Linux's append-only attribute allows.
    Append,
    ReadWrite,
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Access::ReadOnly => "read-only",
            Access::Append => "append",
            Access::ReadWrite => "read-write",
        })
    }
}

/// The rights of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub access: Access,
    /// The directory that the client sees as its root. The client can access only inodes with a name below this directory.
    pub root: Ino,
    /// Whether the client may merge small writes, and be a worker if [`Grant::may_work`] says so.
    pub background_jobs: bool,
    /// Whether the client may make operators' calls.
    pub is_operator: bool,
}

impl Grant {
    /// The rights of a node's or an operator's certificate.
    pub const ALL: Grant = Grant { access: Access::ReadWrite, root: Ino::ROOT, background_jobs: true, is_operator: true };

    /// Whether the client sees only a subdirectory.
    pub fn is_confined(&self) -> bool {
        self.root != Ino::ROOT
    }

    /// Whether the client may copy and delete blocks. A worker's reports affect all files, so it needs write access to the whole volume.
    pub fn may_work(&self) -> bool {
        self.background_jobs && self.access == Access::ReadWrite && !self.is_confined()
    }

    /// Translates an inode number between the volume's and the client's, in either direction. The client's root has the number
    /// [`Ino::ROOT`], as the kernel demands, and all other numbers that it may use stay as they are.
    pub fn translate(&self, ino: Ino) -> Ino {
        match ino {
            Ino::ROOT => self.root,
            ino if ino == self.root => Ino::ROOT,
            ino => ino,
        }
    }
}

/// A token as the clusters keep it, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub id: TokenId,
    /// BLAKE3 of the secret.
    pub hash: [u8; 32],
    /// The token's purpose, in the operator's words.
    pub name: String,
    pub grant: Grant,
    /// The path that `grant.root` had when the token was made. The token follows the directory if that is moved.
    pub subdir: String,
    /// Networks in CIDR notation from which it may be used; empty: any.
    pub from: Vec<String>,
    /// It is valid before this time (exclusive), on the wall clock of the leader that checks it; `None`: until it is revoked.
    pub expires: Option<LogTime>,
}

impl Token {
    pub fn has_expired(&self, now: LogTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

/// The existing inodes that an operation reads or changes, as references of the same kind as `$op`.
macro_rules! subjects {
    ($op:expr) => {
        match $op {
            // A session may give up a lock also after the file has left its directory.
            Op::Lock { action: crate::LockAction::Unlock | crate::LockAction::Cancel, .. } => [None, None],
            Op::Make { parent: ino, .. }
            | Op::MakeAs { parent: ino, .. }
            | Op::MakeUnnamed { parent: ino, .. }
            | Op::Unlink { parent: ino, .. }
            | Op::UnlinkInode { parent: ino, .. }
            | Op::UnlinkVersion { parent: ino, .. }
            | Op::Rmdir { parent: ino, .. }
            | Op::SetAttr { ino, .. }
            | Op::SetAtime { ino }
            | Op::SetXattr { ino, .. }
            | Op::SetFlags { ino, .. }
            | Op::Truncate { ino, .. }
            | Op::Punch { ino, .. }
            | Op::CommitSlices { ino, .. }
            | Op::CommitStaged { ino, .. }
            | Op::CommitAppend { ino, .. }
            | Op::AppendSlices { ino, .. }
            | Op::Lock { ino, .. }
            | Op::Extend { ino, .. }
            | Op::Recall { dir: ino, .. }
            | Op::Salvage(crate::Salvage { ino, .. })
            | Op::Merge(Merge { ino, .. }) => [Some(ino), None],
            Op::Rename { parent: ino, new_parent, .. } | Op::Link { ino, new_parent, .. } => [Some(ino), Some(new_parent)],
            Op::ShareSlices { source, ino, .. } => [Some(source), Some(ino)],
            Op::CloneTree(action) => match action {
                crate::CloneAction::Begin { source, parent, .. } => [Some(source), Some(parent)],
                crate::CloneAction::Finish { parent, .. } => [Some(parent), None],
                crate::CloneAction::Step { .. } | crate::CloneAction::Cancel { .. } => [None, None],
            },
            Op::Journal { action, .. } => match action {
                JournalAction::Lease { ino } => [Some(ino), None],
                JournalAction::Apply { change, .. } => match change {
                    Change::Make { parent: ino, .. }
                    | Change::Unlink { parent: ino, .. }
                    | Change::Rmdir { parent: ino, .. }
                    | Change::SetAttr { ino, .. }
                    | Change::Write { ino, .. } => [Some(ino), None],
                    Change::Rename { parent: ino, new_parent, .. } | Change::Link { ino, new_parent, .. } => {
                        [Some(ino), Some(new_parent)]
                    }
                },
                _ => [None, None],
            },
            // These concern only what the session was given.
            Op::AllocSlices { .. }
            | Op::CloseSlices { .. }
            | Op::AllocInos { .. }
            | Op::ReleaseLeases { .. }
            | Op::ReportStaged { .. }
            | Op::UseBucket { .. } => [None, None],
        }
    };
}

/// The same for a query.
macro_rules! subject {
    ($query:expr) => {
        match $query {
            Query::Lookup { parent: ino, .. }
            | Query::GetAttr { ino }
            | Query::Open { ino }
            | Query::ReadLink { ino }
            | Query::Xattrs { ino }
            | Query::Usage { ino }
            | Query::ReadDir { ino, .. }
            | Query::Slices { ino, .. }
            | Query::DoubtfulSlices { ino, .. }
            | Query::TestLock { ino, .. }
            | Query::Seek { ino, .. }
            | Query::Sources { ino, .. }
            | Query::Parent { ino }
            | Query::PathOf { ino } => Some(ino),
            Query::Close { .. } | Query::StatFs | Query::NextMerge | Query::Endangered { .. } => None,
        }
    };
}

impl Op {
    /// The existing inodes that the operation reads or changes.
    pub fn subjects(&self) -> impl Iterator<Item = Ino> {
        subjects!(self).into_iter().flatten().copied()
    }

    /// Applies [`Grant::translate`] to its inode numbers.
    pub fn translated(mut self, grant: &Grant) -> Op {
        match &mut self {
            Op::ReleaseLeases { dirs: inos } | Op::Journal { action: JournalAction::Release { inos }, .. } => {
                inos.iter_mut().for_each(|ino| *ino = grant.translate(*ino))
            }
            op => subjects!(op).into_iter().flatten().for_each(|ino| *ino = grant.translate(*ino)),
        }
        self
    }
}

impl Query {
    /// The inode that the query reads.
    pub fn subject(&self) -> Option<Ino> {
        subject!(self).copied()
    }

    /// Applies [`Grant::translate`] to its inode number.
    pub fn translated(mut self, grant: &Grant) -> Query {
        let ino = match &mut self {
            Query::Close { ino } => Some(ino),
            query => subject!(query),
        };
        ino.into_iter().for_each(|ino| *ino = grant.translate(*ino));
        self
    }
}

impl Reply {
    /// Applies [`Grant::translate`] to the inode that may be the client's root.
    pub fn translated(mut self, grant: &Grant) -> Reply {
        if let Reply::Attr(attr) = &mut self {
            attr.ino = grant.translate(attr.ino);
        }
        self
    }
}

impl QueryReply {
    /// The attributes that it shows.
    #[doc(hidden)]
    pub fn attrs(&self) -> impl Iterator<Item = &crate::Attr> {
        let (attr, entries) = match self {
            QueryReply::Attr(attr) => (Some(attr), &[][..]),
            QueryReply::Entries { entries, .. } => (None, entries.as_slice()),
            _ => (None, &[][..]),
        };
        attr.into_iter().chain(entries.iter().map(|entry| &entry.attr))
    }

    /// Applies [`Grant::translate`] to the inode that may be the client's root.
    pub fn translated(mut self, grant: &Grant) -> QueryReply {
        match &mut self {
            QueryReply::Attr(attr) => attr.ino = grant.translate(attr.ino),
            QueryReply::Parent(ino) => *ino = grant.translate(*ino),
            _ => {}
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_as_it_is_printed() {
        let id = TokenId([0, 1, 2, 3, 4, 5, 6, 0xff]);
        assert_eq!(TokenId::parse(&id.to_string()), Some(id));
        assert_eq!(["", "+0010203040506ff", "00010203040506ff0"].map(TokenId::parse), [None; 3]);
    }

    #[test]
    fn the_root_of_a_subdirectory_is_number_one_for_its_client() {
        let grant = Grant { root: Ino(7), ..Grant::ALL };
        let link = |ino, new_parent| Op::Link { ino, new_parent, new_name: vec![] };
        assert_eq!(link(Ino(9), Ino::ROOT).translated(&grant), link(Ino(9), Ino(7)));
        assert_eq!(QueryReply::Parent(Ino(7)).translated(&grant), QueryReply::Parent(Ino::ROOT));
        assert_eq!(Query::Close { ino: Ino::ROOT }.translated(&Grant::ALL), Query::Close { ino: Ino::ROOT });
    }
}
