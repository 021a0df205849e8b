//! Shows the parts of all zones as one tree (decision 0145).
//!
//! The session routes each request by its inode. This module does what needs two zones: it shows a top in place of its junction, and brings
//! the inodes of an operation together. `tops` makes and removes tops, `carries` renames files, and `grafts` shows the further zones' trash.

mod carries;
mod grafts;
mod tops;

pub(super) use grafts::Grafts;

use std::time::Instant;

use super::Volume;
use super::names::entries::unexpected;
use crate::error::{FsError, OpError};
use farshore_macros::boxed;
use farshore_types::zone::{MeetingKind, NEEDS_MEETING, ZoneId, parent_in};
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, InodeFlags, NodeKind, Op, Query, QueryReply, RenameMode};
use futures::future::try_join_all;

/// How often a call begins again because another client has changed its name meanwhile. It then fails with `ESTALE`.
pub(super) const ATTEMPTS_MAX: usize = 8;

/// Whether an entry lies in the zone of its directory.
pub(super) fn is_beside(entry: &Attr) -> bool {
    !entry.flags.has_any(InodeFlags::JUNCTION.with(InodeFlags::TOP))
}

/// Whether the operation gets `Changed` if it would remove a junction. A conditional rename has its own reason for that answer.
pub(super) fn may_remove_junction(op: &Op) -> bool {
    match op {
        Op::Rename { mode: RenameMode::ReplaceVersion { .. } | RenameMode::Exchange, .. } => false,
        Op::Rename { parent, name, new_parent, new_name, mode } => {
            !mode.keeps_target() && (parent, name) != (new_parent, new_name)
        }
        other => matches!(other, Op::Rmdir { .. }),
    }
}

#[doc(hidden)]
impl Volume {
    /// The number of the volume's zones, as far as this client has heard.
    pub fn zone_count(&self) -> u16 {
        self.session.zone_count()
    }

    /// The zone that has an inode, as far as this client has heard. A directory's files lie in its own zone.
    pub fn zone_of(&self, ino: Ino) -> u16 {
        self.session.zone_of(ino.0).0
    }

    /// The zone of an inode, and the highest index in any of its answers.
    #[cfg(feature = "fuse")]
    pub(crate) fn zone_index(&self, ino: Ino) -> (u16, farshore_types::LogIndex) {
        let contact = self.session.contact_for(ino);
        (contact.zone.0, contact.index)
    }

    /// The zones that this client's tree is known to reach. Most confined tokens have only one, and must not depend on the others.
    pub(super) fn visible_zones(&self) -> impl Iterator<Item = ZoneId> + use<> {
        let (own, used) = (self.zone_of(Ino::ROOT), self.is_confined().then(|| self.session.used_zones()));
        (0..self.zone_count())
            .map(ZoneId)
            .filter(move |zone| zone.0 == own || used.as_ref().is_none_or(|used| used.contains(zone)))
    }

    /// Runs an operation, after a meeting of its inodes if it needs one. The `kind` is only preferred for a rename.
    pub(super) async fn together<T, F: Future<Output = Result<T, FsError>>>(
        &self,
        (op, mut kind): (&Op, MeetingKind),
        context: impl Fn() -> String,
        attempt: impl Fn() -> F,
    ) -> Result<T, FsError> {
        let (mut subjects, began, history) = (op.subjects(), Instant::now(), self.session.history());
        let pair = subjects.next().zip(subjects.next());
        let is_apart = || pair.is_some_and(|(first, second)| self.zone_of(first) != self.zone_of(second));
        let (is_rename, mut met, mut gatherings) = (matches!(op, Op::Rename { .. }), None, 0..ATTEMPTS_MAX);
        loop {
            if !is_apart() {
                match attempt().await {
                    Err(error) if error.is(NEEDS_MEETING) && pair.is_some() && self.session.sees_zones() => {
                        if !is_apart() && is_rename {
                            kind = MeetingKind::WithPermit;
                        }
                    }
                    Err(error) if error.crosses_zones() && gatherings.next().is_some() => {
                        kind = self.gathering_for(op).await?.ok_or(error)?
                    }
                    done => return done,
                }
            }
            drop(met.take());
            let Some(inos) = pair.filter(|_| began.elapsed() < self.config.call_timeout) else {
                return Err(FsError::across_zones(context()));
            };
            match Box::pin(self.session.meet(inos.into(), kind)).await {
                Ok(meeting) => met = Some(meeting),
                Err(OpError::Refused(ErrorKind::Unsupported)) if is_rename && kind == MeetingKind::AtFirst => {
                    kind = MeetingKind::Anywhere
                }
                // The operation itself was not sent.
                Err(OpError::Unknown) => return Err(FsError::across_zones(context())),
                Err(error) => return Err(self.error_of(op, error, context())),
            }
            if self.session.history() != history {
                return Err(FsError::of_op(OpError::SessionLost, context()));
            }
        }
    }

    /// The meeting for a rename that would take a junction past an anchor; `None` if the operation renames no directory.
    #[boxed]
    async fn gathering_for(&self, op: &Op) -> Result<Option<MeetingKind>, FsError> {
        let Op::Rename { mode, .. } = op else { return Ok(None) };
        let mut trees = Vec::new();
        for (parent, name) in op.names().into_iter().take(if *mode == RenameMode::Exchange { 2 } else { 1 }) {
            let renamed = self.lookup_current(parent, name).await?;
            trees.extend((renamed.kind == NodeKind::Directory).then_some(renamed.ino));
        }
        Ok(trees.first().map(|first| MeetingKind::WithTrees(*first, trees.get(1).copied())))
    }

    /// The zones refuse as unsupported what they cannot do together.
    pub(super) fn error_of(&self, op: &Op, error: OpError, context: String) -> FsError {
        let may_span = self.zone_count() > 1 && matches!(op, Op::Rename { .. } | Op::Link { .. } | Op::CloneTree(_));
        match error {
            OpError::Refused(ErrorKind::Unsupported) if may_span => FsError::across_zones(context),
            error => FsError::of_op(error, context),
        }
    }

    /// Whether the result of a lookup needs [`Volume::leave_zone`].
    pub(super) fn may_leave_zone(&self, found: &Result<Attr, FsError>) -> bool {
        let is_special = |attr: &Attr| attr.flags.has_any(InodeFlags::TRASH_DIRECTORY);
        self.session.sees_zones() || found.as_ref().is_ok_and(|attr| is_special(attr) || !is_beside(attr))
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
                Ok(attr) if attr.flags.has_any(InodeFlags::JUNCTION) => attr.ino,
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
    pub(super) async fn show_tops(&self, entries: &mut [DirEntry], asks: bool) -> Result<(), FsError> {
        let mut shown = Vec::new();
        for DirEntry { attr, .. } in entries {
            match attr.flags.has_any(InodeFlags::JUNCTION) {
                true if asks => shown.push(self.show_top(attr)),
                true => *attr = Attr { flags: InodeFlags::JUNCTION, ..Attr::zero(attr.ino, attr.kind) },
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

    /// Completes the answer that the zone of an inode has given about its parent. A top knows only the zone of its junction.
    #[boxed]
    pub(super) async fn parent_across_zones(&self, ino: Ino, mut parent: Ino) -> Result<Ino, FsError> {
        let context = format!("parent of {ino}");
        if parent == Ino::ROOT && !self.is_confined() && self.zone_of(ino) != 0 {
            return Ok(self.parent_of_graft(ino).await?.unwrap_or(parent));
        }
        for _ in 0..ATTEMPTS_MAX {
            let above = ZoneId::of_id(parent.0);
            if parent != parent_in(above) {
                return Ok(parent);
            }
            if let Some(Ok((QueryReply::Parent(kept), _))) = self.session.promised_in(above, &Query::Parent { ino }).await {
                parent = kept;
                continue;
            }
            let answer = match self.session.query_zone(above, Query::Parent { ino }).await {
                // The junction has left that zone.
                Err(OpError::Refused(_)) => self.session.query(Query::Parent { ino }).await,
                answer => answer,
            };
            parent = match answer.map_err(|error| FsError::of_op(error, context.clone()))? {
                QueryReply::Parent(parent) => parent,
                other => return Err(unexpected(&other, context)),
            };
        }
        Err(FsError::refused(ErrorKind::Stale, context))
    }
}
