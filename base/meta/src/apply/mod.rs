//! The shared state machine: applies a shared entry, and returns outcomes and changes. It is deterministic (law 4): time and ids
//! come from the entry and the header, iteration is in order of keys, and only [`SharedTxn`] gives access to the state.
//!
//! Every operation makes all its checks before its first write, so a failed operation changes nothing. After a storage error the
//! transaction is incomplete: the caller drops it and stops the node (law 5).

mod at_end;
mod atime;
mod clone;
mod clone_walk;
mod codecs;
mod content;
mod control;
mod copy;
mod handover;
mod holes;
mod imports;
mod issue;
mod jobs;
mod journal;
mod lease;
#[cfg(test)]
mod limits;
mod load;
mod locks;
mod merge;
mod meter;
mod moves;
mod op;
mod packs;
mod parts;
mod protect;
mod quotas;
mod region;
mod regions;
mod remove;
mod removed_links;
mod rename;
mod repair;
mod reservations;
mod savepoint;
mod session;
mod share;
mod snapshot_walk;
mod snapshots;
mod sources;
mod staged;
mod tokens;
mod trash;
mod tree;
mod truncate;
mod waste;
mod xattrs;
mod zones;

use crate::change::{Applied, Changes, Event, Scope, Touched};
use crate::fail::{Fail, outcome};
use crate::header::{Header, header};
use crate::inode::{Inode, Stamp};
use crate::key::{self, Key};
use crate::kv::{KvWrite, Space, StorageError};
use crate::row::{Usage, encode};
use crate::txn::{SharedRead, SharedTxn};
use farshore_types::{
    Chain, ErrorKind, Grant, Ino, LogIndex, Outcome, SET_TIME_SINCE, SessionId, SharedBody, SharedEntry, Timestamp, VolumeRecord,
};
use std::collections::{BTreeMap, BTreeSet};

pub use clone::CLONE_SILENCE_US;
pub use content::MAX_COMMIT_SLICES;
pub use control::{MAX_SESSION_TEXT, MAX_SESSIONS};
pub use handover::{dismissal, dismissed, last_sequences};
pub use imports::has_imports;
pub use issue::{IssuedSlices, MAX_ALLOC_SLICES, is_issued_to};
pub use jobs::WORK_BUDGET;
pub use journal::MAX_JOURNALS;
pub use lease::{MAX_ALLOC_INOS, MAX_RELEASED_LEASES};
pub use locks::MAX_LOCKED_FILES;
pub use merge::{MAX_MERGED, MAX_RANGES, MAX_REPLACED};
pub use op::MAX_LINKS;
pub use quotas::MAX_QUOTAS;
use region::NoLedgers;
pub use region::SharedLedgers;
pub use regions::{MAX_FORMER, MAX_SWEPT};
use session::SessionBatch;
pub use session::{MAX_ISSUED_RANGES, MAX_UNACKNOWLEDGED};
pub use staged::{MAX_LISTED_CONFLICTS, MAX_STAGED_REPORTS};
pub use tokens::{MAX_TOKENS, MAX_TOPOLOGY_BYTES};
pub use truncate::MAX_CUTS;

/// An entry with the position in the history that the judge assigned to it (laws 1 and 3).
#[derive(Clone, Copy, Debug)]
pub struct Stamped<'a> {
    /// The header's index + 1.
    pub index: LogIndex,
    /// The chain after this entry.
    pub chain: Chain,
    pub entry: &'a SharedEntry,
    /// The highest version of the state machine that the node knows.
    pub known: u32,
}

/// Invalidations of a typical request: a create changes a name and a directory.
const TOUCHED_BY_A_REQUEST: usize = 2;

/// Applies an entry without the ledgers of regions that have only a bucket, for models of the metadata alone. Otherwise it is
/// [`apply_shared_with`].
pub fn apply_shared(kv: &mut dyn KvWrite, stamped: &Stamped) -> Result<Applied, StorageError> {
    apply_shared_with(kv, stamped, &mut NoLedgers)
}

/// Applies the entry that follows the present header. Panics if the entry is not [`crate::admissible_to`] the state; the caller
/// checks that first.
pub fn apply_shared_with(
    kv: &mut dyn KvWrite,
    stamped: &Stamped,
    ledgers: &mut dyn SharedLedgers,
) -> Result<Applied, StorageError> {
    let header = header(kv)?;
    assert_eq!(stamped.index, header.index.next(), "law 1: LogIndex is dense");
    let admitted = crate::admissible_to(stamped.known, &header, stamped.entry);
    assert_eq!(admitted, Ok(()), "the caller asks `admissible_to` before it stamps an entry");
    let mut apply = Apply::new(kv, header, stamped)?;
    let outcomes = match &stamped.entry.body {
        SharedBody::Batch(requests) => {
            let mut outcomes = Vec::with_capacity(requests.len());
            apply.changes.touched.reserve(requests.len() * TOUCHED_BY_A_REQUEST);
            for request in requests {
                outcomes.push(apply.request(request)?);
            }
            outcomes
        }
        SharedBody::Control(control) => vec![outcome(apply.control(control, ledgers))?],
    };
    apply.finish(outcomes, ledgers)
}

/// One entry being applied.
pub(crate) struct Apply<'a> {
    pub txn: SharedTxn<'a>,
    pub header: Header,
    pub usage: Usage,
    pub volume: Option<VolumeRecord>,
    pub index: LogIndex,
    /// The timestamp for the present request's changes: the client's time, or else the volume's, which goes back only by an entry.
    pub now: Timestamp,
    /// The session whose request is being applied; `None` for a control entry.
    pub session: Option<SessionId>,
    /// The rights of that session; `None` also if its token is not valid any more.
    pub grant: Option<Grant>,
    /// Number of the next extent that this entry adds.
    pub sub: u16,
    /// The work that this entry may still do before it leaves the rest to jobs.
    pub budget: usize,
    /// Chunks whose list of extents this entry has changed, and whether merges planned from the earlier list must fail.
    pub changed_chunks: BTreeMap<(Ino, u32), bool>,
    /// Chunks in which this entry has put an extent over others.
    pub overwritten_chunks: BTreeSet<(Ino, u32)>,
    /// The sessions with requests in this entry, and the progress of each.
    pub session_batches: BTreeMap<SessionId, SessionBatch>,
    /// The positions of the written rows that the job of a snapshot has made, and of which it needs no old values.
    pub snapshot_rows: std::ops::Range<usize>,
    /// Whether the volume has any journal; `None` until that was read.
    pub has_journals: Option<bool>,
    pub meter: meter::Meter,
    pub changes: Changes,
}

impl<'a> Apply<'a> {
    fn new(kv: &'a mut dyn KvWrite, mut header: Header, stamped: &Stamped) -> Result<Self, StorageError> {
        let volume = crate::header::volume(kv)?;
        let mut txn = SharedTxn::new(kv);
        let usage = txn.row(key::USAGE)?.unwrap_or_default();
        let meter = meter::Meter::begin(&mut txn)?;
        header.index = stamped.index;
        header.chain = stamped.chain;
        header.time = header.time.max(stamped.entry.time);
        Ok(Apply {
            txn,
            volume,
            usage,
            meter,
            index: stamped.index,
            now: Timestamp::from_log_time(header.time),
            budget: jobs::budget_at(header.version),
            header,
            session: None,
            grant: None,
            sub: 0,
            changed_chunks: BTreeMap::new(),
            overwritten_chunks: BTreeSet::new(),
            session_batches: BTreeMap::new(),
            snapshot_rows: 0..0,
            has_journals: None,
            changes: Changes::default(),
        })
    }

    fn finish(mut self, outcomes: Vec<Outcome>, ledgers: &mut dyn SharedLedgers) -> Result<Applied, StorageError> {
        self.settle_usage()?;
        self.put_session_batches()?;
        self.mark_crowded()?;
        self.keep_rows_for_snapshot()?;
        if self.volume.is_some() {
            self.txn.put(key::USAGE, encode(&self.usage))?;
        }
        self.txn.put(key::HEADER, self.header.row())?;
        self.update_ledgers(ledgers)?;
        self.txn.finish(self.index, self.header.version)?;
        Ok(Applied { index: self.index, outcomes, changes: self.changes })
    }

    /// Changes the volume's usage by these differences. Nothing else changes [`Usage`].
    pub fn charge(&mut self, bytes: i64, inodes: i64) -> Result<(), StorageError> {
        let bytes = self.usage.bytes.checked_add_signed(bytes);
        let inodes = self.usage.inodes.checked_add_signed(inodes);
        let miscounted = || StorageError::damaged(Space::Shared, key::USAGE, "bytes or inodes were miscounted");
        let (bytes, inodes) = bytes.zip(inodes).ok_or_else(miscounted)?;
        self.usage = Usage { bytes, inodes };
        Ok(())
    }

    /// The stamp for the present request's changes.
    pub fn stamp(&self) -> Stamp {
        let clock = (self.header.version >= SET_TIME_SINCE).then(|| Timestamp::from_log_time(self.header.time));
        Stamp { time: self.now, version: self.index, clock }
    }

    pub fn touch(&mut self, what: Touched) {
        self.changes.touched.push((self.session, what));
    }

    pub fn event(&mut self, event: Event) {
        self.changes.events.push(event);
    }

    /// Whether no key starts with `prefix`.
    pub fn has_none(&self, prefix: &Key) -> Result<bool, StorageError> {
        Ok(self.txn.rows(prefix, &prefix.end())?.next().transpose()?.is_none())
    }

    /// Stores an inode whose number has just been issued.
    pub fn put_new_inode(&mut self, ino: Ino, inode: &Inode) -> Result<(), StorageError> {
        self.index_import(ino, inode)?;
        self.changes.made.push((inode.parent, ino));
        self.txn.put_new(&key::inode(ino), encode(inode))
    }

    pub fn put_inode(&mut self, ino: Ino, inode: &Inode) -> Result<(), StorageError> {
        self.affect(inode.scope(ino));
        self.index_import(ino, inode)?;
        self.txn.put(&key::inode(ino), encode(inode))
    }

    /// Sets the parent in the row of an inode that other clients may know.
    pub fn reparent(&mut self, ino: Ino, inode: &mut Inode, parent: Ino) {
        if inode.parent != parent {
            self.affect(Scope::Left { ino, directory: inode.parent });
            inode.parent = parent;
        }
    }

    fn affect(&mut self, scope: Scope) {
        match self.session {
            Some(session) => self.changes.scopes.push((session, scope)),
            None => self.changes.unawaited.push(scope),
        }
    }

    /// Reads an inode that another row refers to. Its absence is damage.
    pub fn named_inode(&self, ino: Ino) -> Result<Inode, StorageError> {
        crate::inode::named(&self.txn, ino)
    }

    /// Reads an inode that a client names by number. Fails with `Stale` if it does not exist any more.
    pub fn inode(&self, ino: Ino) -> Result<Inode, Fail> {
        Ok(self.txn.row(&key::inode(ino))?.ok_or(ErrorKind::Stale)?)
    }
}
