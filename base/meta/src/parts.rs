//! The rows of the directories at which a zone meets others (decision 0145). `apply/parts/` changes them.
//!
//! A top is like a [`crate::reserved`] directory: its parent is the zone's root, which has no entry for it. Paths show it under its
//! [`top_name`], but no lookup finds it there, so no program gets around the directories above its junction. A junction is an empty
//! directory with the number of its top. Each directory counts the junctions below it, so one row says whether a tree spans zones.

use std::collections::BTreeMap;

use crate::key::{self, Key};
use crate::kv::{KvRead, Space, StorageError};
use crate::quotas::delta::ancestry;
use crate::row::{decode, key_id};
use crate::trash::Origin;
use crate::txn::SharedRead;
use farshore_types::zone::{ZoneId, parse_top_name, top_name};
use farshore_types::{Ino, LogIndex, SessionId};
use serde::{Deserialize, Serialize};

/// The kinds of rows, each the second byte of their keys.
pub(crate) const TOPS: u8 = 0;
pub(crate) const JUNCTIONS: u8 = 1;
pub(crate) const SPREADING: u8 = 2;
pub(crate) const COUNTS: u8 = 3;
const HOLDS: u8 = 4;
pub(crate) const ANCHORS: u8 = 5;
pub(crate) const UNANNOUNCED: u8 = 6;
pub(crate) const PINS: u8 = 7;
pub(crate) const BRANCHES: u8 = 8;
pub(crate) const TRUNKS: u8 = 9;

/// What stands for one junction in [`farshore_types::Correction::Subdirectories`].
pub(crate) const CORRECTED_JUNCTION: i64 = 1 << 32;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct TopRow {
    /// The zone of its junction.
    pub above: ZoneId,
    /// The entry that has written this row.
    pub since: LogIndex,
    pub hold: Option<Hold>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Hold {
    pub session: SessionId,
    /// What the trash remembers of a sealed top that is left without a junction; `None` for a new top.
    pub seal: Option<Origin>,
}

/// Why a directory matters to other zones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartRole {
    Top { above: ZoneId, is_held: bool },
    Junction,
    Spreading,
    Pinned,
}

pub(crate) fn prefix(kind: u8) -> Key {
    Key::tag(key::PART_TAG).with(&[kind])
}

pub(crate) fn part_key(kind: u8, ino: Ino) -> Key {
    prefix(kind).with(&crate::packed::id(ino.0))
}

pub(crate) fn hold_key(session: SessionId, top: Ino) -> Key {
    prefix(HOLDS).with(&session.0).with(&crate::packed::id(top.0))
}

pub(crate) fn top_row(shared: &impl SharedRead, ino: Ino) -> Result<Option<TopRow>, StorageError> {
    shared.row(&part_key(TOPS, ino))
}

/// The name that paths show for an inode, if it is a top.
pub(crate) fn name_of_top(shared: &impl SharedRead, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
    Ok(top_row(shared, ino)?.map(|row| top_name(row.above, ino)))
}

/// The top that a path means by a name which no entry of `parent` has. Its junction may have changed its zone since the path was made.
pub(crate) fn top_named(shared: &impl SharedRead, parent: Ino, name: &[u8]) -> Result<Option<Ino>, StorageError> {
    let Some((_, top)) = parse_top_name(name).filter(|_| parent == Ino::ROOT) else { return Ok(None) };
    Ok(top_row(shared, top)?.map(|_| top))
}

/// The number of junctions at and below an inode other than the root.
pub(crate) fn junctions_at(shared: &impl SharedRead, ino: Ino) -> Result<u64, StorageError> {
    Ok(shared.row(&part_key(COUNTS, ino))?.unwrap_or_default())
}

/// Whether this zone has the junction of a top.
pub fn has_junction(kv: &dyn KvRead, top: Ino) -> Result<bool, StorageError> {
    Ok(kv.bytes(&part_key(JUNCTIONS, top))?.is_some())
}

/// Whether some of the tree at an inode lies in another zone. The root of a volume with several zones always counts as such a tree.
pub fn spans_zones(kv: &dyn KvRead, ino: Ino) -> Result<bool, StorageError> {
    Ok(if ino == Ino::ROOT { crate::header(kv)?.zones.is_some() } else { junctions_at(&kv, ino)? > 0 })
}

/// The first `limit` roles of the directories after `after`, in order of numbers, and all further ones of the last directory. A
/// directory keeps its rules until it is purged.
pub fn parts(kv: &dyn KvRead, after: Option<Ino>, limit: usize) -> Result<Vec<(Ino, PartRole)>, StorageError> {
    let mut found = Vec::new();
    for kind in [TOPS, JUNCTIONS, SPREADING, PINS] {
        let from = after.map_or(prefix(kind), |after| part_key(kind, after).end());
        for row in SharedRead::rows(&kv, &from, &prefix(kind).end())?.take(limit) {
            let (key, value) = row?;
            let role = match kind {
                TOPS => decode(key, value).map(|TopRow { above, hold, .. }| PartRole::Top { above, is_held: hold.is_some() })?,
                JUNCTIONS => PartRole::Junction,
                SPREADING => PartRole::Spreading,
                _ => PartRole::Pinned,
            };
            found.push((Ino(key_id(key, 2)?), role));
        }
    }
    found.sort_by_key(|(ino, _)| *ino);
    if let Some(&(last, _)) = found.get(limit.saturating_sub(1)) {
        found.retain(|(ino, _)| *ino <= last);
    }
    Ok(found)
}

/// At most `limit` holds whose sessions have ended, each with the zone of its junction. It reads one hold of each open session.
pub fn abandoned_holds(kv: &dyn KvRead, limit: usize) -> Result<Vec<(Ino, SessionId, ZoneId)>, StorageError> {
    let (mut found, mut from) = (Vec::new(), prefix(HOLDS));
    while found.len() < limit
        && let Some((key, _)) = SharedRead::rows(&kv, &from, &prefix(HOLDS).end())?.next().transpose()?
    {
        let session = crate::query::session_id(&key[1..])?;
        let of_session = prefix(HOLDS).with(&session.0);
        if kv.bytes(&key::window(session))?.is_some() {
            from = of_session.end();
            continue;
        }
        let top = Ino(key_id(key, of_session.len())?);
        let row = top_row(&kv, top)?.ok_or_else(|| StorageError::damaged(Space::Shared, key, "a hold names no top"))?;
        found.push((top, session, row.above));
        from = hold_key(session, top).end();
    }
    Ok(found)
}

/// Whether a directory, or one above it in its part, is pinned.
pub fn is_pinned(kv: &dyn KvRead, directory: Ino) -> Result<bool, StorageError> {
    pinned(&kv, directory)
}

pub(crate) fn pinned(shared: &impl SharedRead, directory: Ino) -> Result<bool, StorageError> {
    for ino in ancestry(shared, &BTreeMap::new(), directory)? {
        if shared.bytes(&part_key(PINS, ino))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
