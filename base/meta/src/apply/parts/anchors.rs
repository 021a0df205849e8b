//! Keeps inside one zone what covers a whole tree. An *anchor* is a directory with a quota, a confined token or a schedule of snapshots.
//! No junction lies below one, and whichever of the two comes second fails with `Unsupported`.

use super::junctions::Place;
use crate::apply::{Apply, Fail};
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::parts::{junctions_at, top_named};
use crate::quotas::quota_key;
use crate::row::decode;
use crate::snapshots::{SCHEDULES, all};
use crate::txn::SharedRead;
use farshore_types::name::names_of;
use farshore_types::quota::QuotaTarget;
use farshore_types::snapshot::SnapshotSchedule;
use farshore_types::{ErrorKind, Ino, Token};
use std::collections::BTreeSet;

impl Apply<'_> {
    /// Refuses a tree that [`crate::spans_zones`].
    pub(in crate::apply) fn check_in_one_zone(&self, ino: Ino) -> Result<(), Fail> {
        if self.spans_zones(ino)? { Err(ErrorKind::Unsupported.into()) } else { Ok(()) }
    }

    fn spans_zones(&self, ino: Ino) -> Result<bool, StorageError> {
        Ok(self.header.zones.is_some() && (ino == Ino::ROOT || !self.header.owns(ino.0) || junctions_at(&self.txn, ino)? > 0))
    }

    /// Whether a directory of the way is an anchor. A schedule has a path, so it may also come to cover the junctions of a tree that is
    /// `placed` at a name. The work is bounded by the way, and by the most tokens and schedules of a volume.
    pub(super) fn is_anchored(&self, way: &[Ino], placed: Option<(Place, Ino)>) -> Result<bool, StorageError> {
        let (way, tokens) = (BTreeSet::from_iter(way.iter().copied()), Key::tag(key::TOKEN_TAG));
        for ino in &way {
            if self.txn.bytes(&quota_key(QuotaTarget::Directory(*ino)))?.is_some() {
                return Ok(true);
            }
        }
        for row in self.txn.rows(&tokens, &tokens.end())? {
            let token: Token = row.and_then(|(key, value)| decode(key, value))?;
            if way.contains(&token.grant.root) && !token.has_expired(self.header.time) {
                return Ok(true);
            }
        }
        for SnapshotSchedule { rule, .. } in all(&self.txn, SCHEDULES)? {
            if let Some(end) = self.follow(&rule.path, placed)?
                && (way.contains(&end) || self.spans_zones(end)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The inode at which a checked path would end or leave the zone, with an inode `placed` at a name.
    fn follow(&self, path: &str, placed: Option<(Place, Ino)>) -> Result<Option<Ino>, StorageError> {
        let mut at = Ino::ROOT;
        for name in names_of(path.as_bytes()) {
            let next = match placed {
                Some((place, ino)) if place == (at, name) => Some(ino),
                _ => self.dentry(at, name)?.map(|dentry| dentry.ino).or(top_named(&self.txn, at, name)?),
            };
            match next {
                Some(ino) if ino != Ino::ROOT && self.header.owns(ino.0) => at = ino,
                end => return Ok(end),
            }
        }
        Ok(Some(at))
    }
}
