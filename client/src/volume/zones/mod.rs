//! Shows the parts of all zones as one tree (decision 0145).
//!
//! The session routes each request by its inode. This module does what needs two zones: it shows a top in place of its junction, and refuses
//! what would span zones. `tops` makes and removes tops, and `grafts` shows the further zones' trash and snapshots.

mod grafts;
mod tops;

pub(super) use grafts::Grafts;

use super::Volume;
use super::names::entries::unexpected;
use crate::error::{FsError, OpError};
use farshore_macros::boxed;
use farshore_types::zone::ZoneId;
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, InodeFlags, NodeKind, Op, Query, QueryReply};
use futures::future::try_join_all;

/// How often a call begins again because another client has changed its name meanwhile. It then fails with `ESTALE`.
const ATTEMPTS_MAX: usize = 8;

impl Volume {
    /// The number of the volume's zones, as far as this client has heard.
    pub fn zone_count(&self) -> u16 {
        self.session.zone_count()
    }

    /// The zone that has an inode. A directory's files lie in its own zone.
    pub fn zone_of(&self, ino: Ino) -> u16 {
        self.session.zone_of(ino.0).0
    }

    /// The zones that this client's tree is known to reach. Most confined tokens have only one, and must not depend on the others.
    pub(super) fn visible_zones(&self) -> impl Iterator<Item = ZoneId> + use<> {
        let (own, used) = (self.zone_of(Ino::ROOT), self.is_confined().then(|| self.session.used_zones()));
        (0..self.zone_count())
            .map(ZoneId)
            .filter(move |zone| zone.0 == own || used.as_ref().is_none_or(|used| used.contains(zone)))
    }

    pub(super) fn check_one_zone(&self, op: &Op, context: impl Fn() -> String) -> Result<(), FsError> {
        let mut zones = op.subjects().map(|ino| self.zone_of(ino));
        let first = zones.next();
        if zones.all(|zone| Some(zone) == first) { Ok(()) } else { Err(FsError::across_zones(context())) }
    }

    /// A zone refuses as unsupported the renames and clones that would span parts.
    pub(super) fn error_of(&self, op: &Op, error: OpError, context: String) -> FsError {
        let may_span = self.zone_count() > 1 && matches!(op, Op::Rename { .. } | Op::CloneTree(_));
        match error {
            OpError::Refused(ErrorKind::Unsupported) if may_span => FsError::across_zones(context),
            error => FsError::of_op(error, context),
        }
    }

    /// Whether an entry of a directory is certainly no junction.
    pub(super) fn is_beside(&self, parent: Ino, entry: &Attr) -> bool {
        entry.kind != NodeKind::Directory || ZoneId::of_id(entry.ino.0).0 == self.zone_of(parent)
    }

    async fn is_junction(&self, parent: Ino, entry: &Attr) -> Result<bool, FsError> {
        if self.is_beside(parent, entry) {
            return Ok(false);
        }
        let found = self.session.is_junction(parent, entry.ino).await;
        found.map_err(|error| FsError::of_op(error, format!("find the zone of {}", entry.ino)))
    }

    /// Whether the result of a lookup needs [`Volume::leave_zone`].
    pub(super) fn may_leave_zone(&self, found: &Result<Attr, FsError>) -> bool {
        let is_special = |attr: &Attr| attr.flags.has_any(InodeFlags::TRASH_DIRECTORY.with(InodeFlags::SNAPSHOT));
        self.session.sees_zones() || found.as_ref().is_ok_and(|attr| is_special(attr) || !self.is_beside(Ino::ROOT, attr))
    }

    /// Completes a lookup that the zone of `parent` has answered.
    #[boxed]
    pub(super) async fn leave_zone(
        &self,
        parent: Ino,
        name: &[u8],
        mut found: Result<Attr, FsError>,
        is_current: bool,
    ) -> Result<Attr, FsError> {
        let context = || format!("look up {} in {parent}", farshore_types::name::quoted(name));
        for _ in 0..ATTEMPTS_MAX {
            let ino = match &found {
                Ok(attr) if self.is_junction(parent, attr).await? => attr.ino,
                _ => return self.lookup_graft(parent, name, found).await,
            };
            let top = if is_current { self.ask_attr(Query::GetAttr { ino }, context).await } else { self.getattr(ino).await };
            match top {
                Err(error) if error.is_gone() => found = self.lookup_current_in_zone(parent, name).await,
                top => return top,
            }
        }
        Err(FsError::refused(ErrorKind::Stale, context()))
    }

    /// Gives the junctions of a listing the attributes of their tops. Without `asks` they keep only their numbers and kinds.
    #[boxed]
    pub(super) async fn show_tops(&self, directory: Ino, entries: &mut [DirEntry], asks: bool) -> Result<(), FsError> {
        let mut shown = Vec::new();
        for DirEntry { attr, .. } in entries {
            match self.is_junction(directory, attr).await? {
                true if asks => shown.push(self.show_top(attr)),
                true => *attr = Attr::zero(attr.ino, attr.kind),
                false => {}
            }
        }
        try_join_all(shown).await.map(drop)
    }

    async fn show_top(&self, junction: &mut Attr) -> Result<(), FsError> {
        match self.getattr(junction.ino).await {
            // It was removed after the listing, whose next page may begin behind its name.
            Err(error) if error.is_gone() => Ok(()),
            top => top.map(|top| *junction = top),
        }
    }

    /// A top knows only the zone of its junction, which is that of `above`.
    #[boxed]
    pub(super) async fn parent_of_top(&self, top: Ino, above: Ino) -> Result<Ino, FsError> {
        let context = format!("parent of {top}");
        if let Some(parent) = self.parent_of_graft(top).await? {
            return Ok(parent);
        }
        match self.session.query_zone(self.session.zone_of(above.0), Query::Parent { ino: top }).await {
            Ok(QueryReply::Parent(parent)) => Ok(parent),
            Ok(other) => Err(unexpected(&other, context)),
            Err(error) => Err(FsError::of_op(error, context)),
        }
    }
}
