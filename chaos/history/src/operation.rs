//! The calls and answers of clients, reduced to the names of one group and their inodes.

use farshore_types::{ErrorKind, RenameMode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Names per group. Renames and hard links stay within the group, so that groups are independent objects.
pub const NAMES: u8 = 3;

/// A name of a group. The number is below [`NAMES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Name(pub u8);

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", char::from(b'a' + self.0))
    }
}

/// A client's call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// Creates a file. Fails if the name exists.
    Make {
        name: Name,
        uid: u32,
    },
    Unlink {
        name: Name,
    },
    Rename {
        from: Name,
        to: Name,
        mode: RenameMode,
    },
    Link {
        ino: u64,
        name: Name,
    },
    SetAttr {
        ino: u64,
        mode: u16,
        uid: u32,
    },
    Truncate {
        ino: u64,
        size: u64,
    },
    /// Commits a slice at the beginning of the file, which then has at least this length.
    Commit {
        ino: u64,
        size: u32,
    },
    Lookup {
        name: Name,
    },
    GetAttr {
        ino: u64,
    },
    /// Lists all names of the group, from one state.
    List,
}

impl Call {
    /// Whether the call is a query, which changes nothing.
    pub fn is_query(&self) -> bool {
        matches!(self, Call::Lookup { .. } | Call::GetAttr { .. } | Call::List)
    }

    /// The inode that the call names by number.
    pub fn ino(&self) -> Option<u64> {
        match self {
            Call::Link { ino, .. }
            | Call::SetAttr { ino, .. }
            | Call::Truncate { ino, .. }
            | Call::Commit { ino, .. }
            | Call::GetAttr { ino } => Some(*ino),
            Call::Make { .. } | Call::Unlink { .. } | Call::Rename { .. } | Call::Lookup { .. } | Call::List => None,
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Call::Make { name, uid } => write!(f, "make {name} uid {uid}"),
            Call::Unlink { name } => write!(f, "unlink {name}"),
            Call::Rename { from, to, mode } => write!(f, "rename {from} {to} {mode:?}"),
            Call::Link { ino, name } => write!(f, "link #{ino} {name}"),
            Call::SetAttr { ino, mode, uid } => write!(f, "set #{ino} mode {mode:o} uid {uid}"),
            Call::Truncate { ino, size } => write!(f, "truncate #{ino} {size}"),
            Call::Commit { ino, size } => write!(f, "commit #{ino} {size}"),
            Call::Lookup { name } => write!(f, "lookup {name}"),
            Call::GetAttr { ino } => write!(f, "stat #{ino}"),
            Call::List => write!(f, "list"),
        }
    }
}

/// The attributes of an inode in an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeAttrs {
    pub ino: u64,
    pub nlink: u32,
    pub mode: u16,
    pub uid: u32,
    pub size: u64,
}

impl fmt::Display for InodeAttrs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let InodeAttrs { ino, nlink, mode, uid, size } = self;
        write!(f, "#{ino} links {nlink} mode {mode:o} uid {uid} size {size}")
    }
}

/// The answer to a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    Done,
    Inode(InodeAttrs),
    /// The existing names, in order.
    Names(Vec<(Name, InodeAttrs)>),
    Refused(ErrorKind),
    /// An answer that the model does not allow in any state.
    Unexpected(String),
}

impl Answer {
    /// All inodes in the answer.
    pub fn inodes(&self) -> impl Iterator<Item = &InodeAttrs> {
        let (one, many) = match self {
            Answer::Inode(seen) => (Some(seen), &[][..]),
            Answer::Names(names) => (None, &names[..]),
            Answer::Done | Answer::Refused(_) | Answer::Unexpected(_) => (None, &[][..]),
        };
        one.into_iter().chain(many.iter().map(|(_, seen)| seen))
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Done => write!(f, "done"),
            Answer::Inode(seen) => write!(f, "{seen}"),
            Answer::Names(names) if names.is_empty() => write!(f, "no name"),
            Answer::Names(names) => {
                let each: Vec<String> = names.iter().map(|(name, seen)| format!("{name} = {seen}")).collect();
                write!(f, "{}", each.join(", "))
            }
            Answer::Refused(kind) => write!(f, "{kind:?}"),
            Answer::Unexpected(what) => write!(f, "{what}"),
        }
    }
}

/// An answer and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answered {
    pub at: u64,
    pub answer: Answer,
    /// The LogIndex in the answer, if any. The checker tries this order first, and does not depend on it.
    pub index: Option<u64>,
}

/// One operation of one client. Times are nanoseconds of one clock, and all times in a history differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub client: u32,
    pub group: u64,
    pub called: u64,
    pub call: Call,
    /// `None` if no answer came. It is then unknown whether and when the operation took effect.
    pub answered: Option<Answered>,
}

impl Operation {
    pub fn answer(&self) -> Option<&Answer> {
        self.answered.as_ref().map(|answered| &answered.answer)
    }

    /// Whether the operation changed nothing at any instant, because it is a query or was refused.
    pub(crate) fn changes_nothing(&self) -> bool {
        self.call.is_query() || matches!(self.answer(), Some(Answer::Refused(_)))
    }
}
