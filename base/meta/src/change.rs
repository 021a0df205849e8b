//! The changes that an applied entry made, for the ledger, the invalidations and the leader's client registry.

use farshore_types::{BucketId, ClusterId, Ino, Lineage, LogIndex, LogTime, Outcome, SessionId, SliceId};

/// A slice that became live: its blocks live from `added` on (law 13).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SliceAdded {
    pub id: SliceId,
    /// Length in bytes.
    pub size: u32,
    pub added: LogIndex,
    pub time: LogTime,
    /// The bucket that the session uploaded its blocks to (law 12).
    pub origin: Option<BucketId>,
}

/// A slice that no file names any more: its blocks lived in `[added, dropped)`.
/// One entry may add a slice and drop it again. Then the slice is in both lists, and its interval is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SliceDropped {
    pub id: SliceId,
    pub size: u32,
    pub added: LogIndex,
    pub dropped: LogIndex,
    pub origin: Option<BucketId>,
    /// As in its [`SliceRecord`](crate::SliceRecord).
    pub checksums: Vec<u32>,
    pub stored_lengths: Vec<u32>,
}

/// Metadata that changed, so that other clients must drop it from their caches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Touched {
    /// Attributes or content of an inode.
    Inode(Ino),
    /// The entry of this name in a directory.
    Entry { parent: Ino, name: Vec<u8> },
    /// A merge changed the file's slices, but not its attributes or content.
    Slices(Ino),
    /// The turn of a waiting request for a lock on the file has come. Only the waiter gets this, after [`Event::LockReady`].
    Locks(Ino),
}

impl Touched {
    /// The inode, or the directory of the entry.
    pub fn ino(&self) -> Ino {
        match self {
            Touched::Inode(ino) | Touched::Slices(ino) | Touched::Locks(ino) | Touched::Entry { parent: ino, .. } => *ino,
        }
    }
}

/// Which opens and lookups a change may affect. A leader decides by this which promises it recalls, and whether a reply waits for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The inode has changed. `directory` is the inode itself if it is a directory, and else the parent in its row.
    Changed { ino: Ino, directory: Ino },
    /// The inode's row names this parent no longer.
    Left { ino: Ino, directory: Ino },
}

/// A change that other parts of the node react to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    SessionOpened(SessionId),
    SessionEnded(SessionId),
    /// An unlinked inode waits for a purge.
    Orphaned(Ino),
    /// Another session recalled the holder's lease on this directory, or a journal's on any inode. The leader notifies the holder by an invalidation, whatever
    /// the holder has cached.
    Recalled {
        holder: SessionId,
        directory: Ino,
    },
    /// An epoch started, or a rewind was applied. Carries the new lineage.
    Lineage(Lineage),
    Roster {
        cluster: ClusterId,
        on: bool,
    },
    Formatted,
    /// A switchover has begun.
    Frozen,
    RegionAdded(farshore_types::RegionId),
    /// A region has gained or lost a cluster, so its ledger restarts, in local or in shared state (law 15).
    LedgerMoved(farshore_types::RegionId),
    BucketReplaced(farshore_types::RegionId),
    TokenRevoked,
    /// The inode has gone to another zone.
    Departed(Ino),
    /// A lock of this session, or its place in a queue, was in the way of another session.
    LockContended {
        holder: SessionId,
    },
    /// The turn of this session's request for a lock has come.
    LockReady {
        waiter: SessionId,
        ino: Ino,
    },
}

/// A new name that leads out of its directory's scope: that of a directory, a symbolic link or a hard link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passage {
    pub directory: Ino,
    /// `None` for a link.
    pub subdirectory: Option<Ino>,
}

/// A quota has refused a request. Its outcome cannot say which one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaRefusal {
    pub session: SessionId,
    pub target: farshore_types::quota::QuotaTarget,
    /// Whether other zones may have the room, and the request has waited for it in vain.
    pub has_given_up: bool,
}

/// Everything that one entry changed. After a rewind, `added` has the slices that are live again, and `removed` those whose
/// commit was undone. After an ordinary entry, `removed` is empty and `rewound` is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub added: Vec<SliceAdded>,
    pub dropped: Vec<SliceDropped>,
    /// Slices whose commit was undone by a rewind.
    pub removed: Vec<SliceAdded>,
    /// Each change with the session that caused it. That session receives no invalidation for it (law 29).
    pub touched: Vec<(Option<SessionId>, Touched)>,
    pub scopes: Vec<(SessionId, Scope)>,
    /// The scopes of changes for which no reply waits: those of no session, and access times.
    pub unawaited: Vec<Scope>,
    /// The new inodes, each after its directory.
    pub made: Vec<(Ino, Ino)>,
    pub passages: Vec<Passage>,
    pub events: Vec<Event>,
    pub refusals: Vec<QuotaRefusal>,
    /// Set by a rewind: the index that is now the last one.
    pub rewound: Option<LogIndex>,
}

/// The result of applying one shared entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    pub index: LogIndex,
    /// One for each request of a batch; exactly one for a control entry.
    pub outcomes: Vec<Outcome>,
    pub changes: Changes,
}
