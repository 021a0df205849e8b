//! The rows of the journals in which clients keep changes back, and of their leases (law 10). `apply/journal.rs` changes them.
//!
//! A lease is *in force* while the owner of its journal has an open session, and has not reported a stall. A lease that is not in force
//! stops nobody. It stays, and records whether somebody else has changed the inode, until its journal ends or another one takes it.

use crate::key::{self, Key};
use crate::kv::{KvRead, Space, StorageError};
use crate::plant::{self, MetaFault};
use crate::row::{InoRange, decode};
use crate::txn::SharedRead;
use farshore_types::{Attr, ErrorKind, Ino, KeptBack, NodeKind, Query, QueryReply, SessionId, Uuid, Withheld};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JournalRow {
    pub owner: SessionId,
    /// Tells the owner's process, which may have several sessions in turn, from a former owner.
    pub claim: u64,
    /// The directory that the journal's records call the root.
    pub root: Ino,
    /// Sequence of the last applied record; the first record has 1.
    pub applied: u64,
    /// Inode numbers that are not used yet, the lowest first.
    pub inos: Vec<InoRange>,
    pub kept: KeptBack,
    pub is_stalled: bool,
    /// `host`, `mount` and `directory` are those of the last owner.
    pub host: String,
    pub mount: String,
    pub directory: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseRow {
    pub journal: Uuid,
    /// Whether the inode was changed without the journal's owner learning of it.
    pub is_changed: bool,
}

/// A journal, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalRecord {
    pub id: Uuid,
    pub owner: SessionId,
    /// Whether the owner's session is open. If it is not, the journal waits for its client to return, or for another one to adopt it.
    pub is_owner_open: bool,
    pub host: String,
    pub mount: String,
    /// The journal's directory on that host.
    pub directory: String,
    /// Sequence of the last applied record.
    pub applied: u64,
    /// The owner's last report.
    pub kept: KeptBack,
    /// Whether the owner has given up its leases, because its commits made no progress.
    pub is_stalled: bool,
}

impl JournalRecord {
    /// `None` if its client is known to keep nothing back.
    pub fn withheld(&self) -> Option<Withheld> {
        let JournalRecord { host, mount, kept, is_owner_open, .. } = self;
        (kept.changes > 0 || !is_owner_open).then(|| Withheld { host: host.clone(), mount: mount.clone(), changes: kept.changes })
    }
}

/// All journals, in order of ids.
pub fn journals(kv: &dyn KvRead) -> Result<Vec<JournalRecord>, StorageError> {
    records(&kv)
}

pub(crate) fn records(shared: &impl SharedRead) -> Result<Vec<JournalRecord>, StorageError> {
    let (all, mut found) = (Key::tag(key::JOURNAL_TAG), Vec::new());
    for row in shared.rows(&all, &all.end())? {
        let (key, value) = row?;
        let id = key[1..].try_into().map_err(|_| StorageError::damaged(Space::Shared, key, "the key names no journal"))?;
        let JournalRow { owner, applied, kept, is_stalled, host, mount, directory, .. } = decode(key, value)?;
        let is_owner_open = is_open(shared, owner)?;
        found.push(JournalRecord { id: Uuid(id), owner, is_owner_open, host, mount, directory, applied, kept, is_stalled });
    }
    Ok(found)
}

/// The session that has a lease in force on this inode, through its journal.
pub fn lease_holder(kv: &dyn KvRead, ino: Ino) -> Result<Option<SessionId>, StorageError> {
    match kv.row::<LeaseRow>(&key::journal_lease(ino))? {
        Some(lease) => holder(&kv, lease.journal),
        None => Ok(None),
    }
}

/// A lease that makes an answer unreliable, because its holder may keep changes of the inode back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseInTheWay {
    pub ino: Ino,
    /// Whether only the attributes of a directory depend on it, and no name or content. Every path through the directory needs these.
    pub is_on_the_path: bool,
}

/// The leases of other sessions that are in the way of this answer to a session's query. A journal removes or moves a name only with
/// leases on both the directory and the inode, so an inode without a lease still has the name under which it was found.
pub fn leases_in_the_way(
    kv: &dyn KvRead,
    session: SessionId,
    query: &Query,
    answer: &Result<QueryReply, ErrorKind>,
) -> Result<Vec<LeaseInTheWay>, StorageError> {
    let (Query::Lookup { parent: subject, .. }
    | Query::GetAttr { ino: subject }
    | Query::Open { ino: subject }
    | Query::ReadDir { ino: subject, .. }) = query
    else {
        return Ok(Vec::new());
    };
    let all = Key::tag(key::JOURNAL_TAG);
    if *answer == Err(ErrorKind::Stale) || SharedRead::rows(&kv, &all, &all.end())?.next().transpose()?.is_none() {
        return Ok(Vec::new());
    }
    let is_leased = |ino| Ok::<_, StorageError>(lease_holder(kv, ino)?.is_some_and(|holder| holder != session));
    let (found, needs_subject): (Vec<&Attr>, bool) = match (query, answer) {
        (Query::Lookup { .. }, Ok(QueryReply::Attr(attr))) => (vec![attr], is_leased(attr.ino)?),
        (Query::Open { .. }, _) if plant::has(MetaFault::OpenNotHeld) => (Vec::new(), false),
        (_, Ok(QueryReply::Attr(attr))) => (vec![attr], false),
        (_, Ok(QueryReply::Entries { entries, .. })) => (entries.iter().map(|entry| &entry.attr).collect(), true),
        _ => (Vec::new(), true),
    };
    let may_lack_names = needs_subject && is_leased(*subject)?;
    let mut leased = Vec::from_iter(may_lack_names.then_some(LeaseInTheWay { ino: *subject, is_on_the_path: false }));
    for Attr { ino, kind, .. } in found {
        if is_leased(*ino)? {
            leased.push(LeaseInTheWay { ino: *ino, is_on_the_path: *kind == NodeKind::Directory && !may_lack_names });
        }
    }
    Ok(leased)
}

/// The owner of a journal whose leases are in force.
pub(crate) fn holder(shared: &impl SharedRead, journal: Uuid) -> Result<Option<SessionId>, StorageError> {
    match shared.row::<JournalRow>(&key::journal(journal))? {
        Some(row) if !row.is_stalled && is_open(shared, row.owner)? => Ok(Some(row.owner)),
        _ => Ok(None),
    }
}

fn is_open(shared: &impl SharedRead, session: SessionId) -> Result<bool, StorageError> {
    Ok(shared.bytes(&key::window(session))?.is_some())
}
