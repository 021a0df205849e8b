//! An *anchor* is a directory with a quota or a token. Each top lists the anchors above it, so that its zone can check both alone (law 43).
//!
//! `apply/parts/anchors.rs` changes the rows. When the anchors change at a directory with junctions below it, that directory is
//! *unannounced* until the leader has told all their tops, and those have told theirs.

use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::parts::{ANCHORS, JUNCTIONS, UNANNOUNCED, part_key, prefix};
use crate::quotas::delta::ancestry;
use crate::quotas::quota_key;
use crate::row::{decode, key_id};
use crate::txn::SharedRead;
use farshore_types::quota::QuotaTarget;
use farshore_types::{Ino, LogIndex, Token};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Of a top. An anchor of another zone has one too, because what its token removes here counts as lying directly in it.
/// So has a directory that has left the zone.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AnchorsRow {
    /// The entry that has written it.
    pub index: LogIndex,
    /// The nearest first.
    pub anchors: Vec<Ino>,
}

/// Empty for any other directory of this zone.
pub(crate) fn of_top(shared: &impl SharedRead, top: Ino) -> Result<Vec<Ino>, StorageError> {
    Ok(shared.row::<AnchorsRow>(&part_key(ANCHORS, top))?.unwrap_or_default().anchors)
}

/// Tells anchors from other directories. An expired token counts, because the volume's time can go back (law 6).
pub(crate) struct Anchors {
    with_tokens: BTreeSet<Ino>,
}

impl Anchors {
    pub fn read(shared: &impl SharedRead) -> Result<Anchors, StorageError> {
        let all = Key::tag(key::TOKEN_TAG);
        let tokens = shared.rows(&all, &all.end())?.map(|row| row.and_then(|(key, value)| decode::<Token>(key, value)));
        Ok(Anchors { with_tokens: tokens.map(|token| token.map(|token| token.grant.root)).collect::<Result<_, _>>()? })
    }

    pub fn contain(&self, shared: &impl SharedRead, ino: Ino) -> Result<bool, StorageError> {
        Ok(self.with_tokens.contains(&ino) || shared.bytes(&quota_key(QuotaTarget::Directory(ino)))?.is_some())
    }

    /// Those on a way up that ends just below the zone's root, and those in the parts above.
    pub fn along(&self, shared: &impl SharedRead, way: &[Ino]) -> Result<Vec<Ino>, StorageError> {
        let mut found = Vec::new();
        for ino in way {
            found.extend(self.contain(shared, *ino)?.then_some(*ino));
        }
        found.extend(way.last().map(|top| of_top(shared, *top)).transpose()?.unwrap_or_default());
        Ok(found)
    }
}

/// The unannounced directories, each with the entry of its last change.
pub fn unannounced(kv: &dyn KvRead) -> Result<BTreeMap<Ino, LogIndex>, StorageError> {
    let rows = SharedRead::rows(&kv, &prefix(UNANNOUNCED), &prefix(UNANNOUNCED).end())?;
    rows.map(|row| row.and_then(|(key, value)| Ok((Ino(key_id(key, 2)?), decode(key, value)?)))).collect()
}

/// The directories above a directory, without the zone's root.
pub(crate) fn way_above(shared: &impl SharedRead, directory: Ino) -> Result<Vec<Ino>, StorageError> {
    Ok(ancestry(shared, &BTreeMap::new(), directory)?.into_iter().skip(1).filter(|ino| *ino != Ino::ROOT).collect())
}

/// It looks at all junctions of the zone.
pub fn junctions_below(kv: &dyn KvRead, directory: Ino) -> Result<Vec<Ino>, StorageError> {
    let mut found = Vec::new();
    for row in SharedRead::rows(&kv, &prefix(JUNCTIONS), &prefix(JUNCTIONS).end())? {
        let junction = Ino(key_id(row?.0, 2)?);
        found.extend(way_above(&kv, junction)?.contains(&directory).then_some(junction));
    }
    Ok(found)
}

/// The anchors that the tops of these junctions must have. It leaves out a junction that is gone.
pub fn anchors_above(kv: &dyn KvRead, junctions: &[Ino]) -> Result<Vec<(Ino, Vec<Ino>)>, StorageError> {
    let (anchors, mut found) = (Anchors::read(&kv)?, Vec::new());
    for junction in junctions {
        if crate::has_junction(kv, *junction)? {
            found.push((*junction, anchors.along(&kv, &way_above(&kv, *junction)?)?));
        }
    }
    Ok(found)
}
