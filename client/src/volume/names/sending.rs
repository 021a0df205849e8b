//! Sends an operation on names or attributes: to the journal or to the cluster, past leases and across zones. The cache hears of its outcome.

use super::entries::unexpected;
use crate::error::{FsError, FsErrorKind};
use crate::session::{Done, OpError};
use crate::volume::Volume;
use crate::volume::cache::Outcome;
use crate::volume::write::writeback::Way;
use crate::volume::zones::may_remove_junction;
use farshore_types::zone::MeetingKind;
use farshore_types::{AnyOp, Attr, ErrorKind, ExtendedOp, Ino, InodeFlags, Op, Reply};
use futures::TryFutureExt;

impl Volume {
    /// Sends an operation on names, or on attributes of an inode that is not open. If it `is_of_directory` it first looks what the
    /// operation would remove, because a refused attempt takes a commit and shows in the audit log.
    pub(super) async fn change(
        &self,
        op: &Op,
        owner: Option<u32>,
        is_of_directory: bool,
        context: impl Fn() -> String,
    ) -> Result<Reply, FsError> {
        let _direct = match self.way_of(op, &context).await? {
            Way::Kept(reply) => return Ok(reply),
            Way::Direct(direct) => direct,
        };
        let since = self.cache().begin(op);
        let expects_junction = is_of_directory && may_remove_junction(op);
        // A directory whose parent left would become a junction, which cannot be renamed everywhere.
        let kind = if is_of_directory { MeetingKind::AtFirst } else { MeetingKind::Anywhere };
        let attempt = || async {
            match if expects_junction { Err(OpError::Refused(ErrorKind::Changed)) } else { self.call_as(op, owner, false).await }
            {
                Err(OpError::Refused(ErrorKind::Changed)) if may_remove_junction(op) => self.remove_junction(op, context()).await,
                done => done.map(|done| done.reply).map_err(|error| self.error_of(op, error, context())),
            }
        };
        let send = |()| async {
            let can_carry = self.session.sees_zones() && self.session.knows(MeetingKind::IfSmall.since());
            if can_carry && !is_of_directory && op.carried_names().is_some() {
                Box::pin(self.together_or_carried(op, &context, &attempt)).await
            } else {
                self.together((op, kind), &context, &attempt).await
            }
        };
        let done = self.creations.wait_for_names(op).and_then(send).await;
        self.cache().end(op, since, outcome(done.as_ref()), self.cache_time(subject_of(op)));
        if matches!(op, Op::Unlink { .. } | Op::UnlinkInode { .. } | Op::UnlinkVersion { .. } | Op::Rename { .. }) && done.is_ok()
        {
            self.stall_monitor.name_removed();
        }
        done
    }

    /// As [`Session::call_to`], but sends the zone's waiting creations first. If another client has a lease on a directory,
    /// recalls it and tries again.
    ///
    /// [`Session::call_to`]: crate::session::Session::call_to
    pub(in crate::volume) async fn call(&self, op: &Op, open: bool) -> Result<Done, OpError> {
        self.call_as(op, None, open).await
    }

    async fn call_as(&self, op: &Op, owner: Option<u32>, open: bool) -> Result<Done, OpError> {
        let as_owner = owner.map(|uid| ExtendedOp::AsOwner { uid, op: op.clone() }).filter(|it| self.session.knows(it.since()));
        let attempt = || async {
            self.creations.send_in(self.session.zone_of(subject_of(op).0)).await?;
            // This is asked only here, because each wait before it may have outlasted a failover (law 9).
            if matches!(op, Op::Link { ino, .. } if self.open.is_stranded_unnamed(*ino)) {
                return Err(OpError::SessionLost);
            }
            self.session.call_to(as_owner.clone().map_or_else(|| op.clone().into(), AnyOp::Extended), open).await
        };
        self.session.recalling(&op.names(), attempt).await
    }

    pub(in crate::volume) async fn change_attr(&self, op: Op, context: impl Fn() -> String) -> Result<Attr, FsError> {
        self.change_attr_as(op, None, context).await
    }

    /// With an `owner`, the cluster refuses unless the inode still belongs to that user. A volume before version 4 does not compare them.
    pub(super) async fn change_attr_as(&self, op: Op, owner: Option<u32>, context: impl Fn() -> String) -> Result<Attr, FsError> {
        let attr = match self.change(&op, owner, false, &context).await? {
            Reply::Attr(attr) => attr,
            other => return Err(unexpected(&other, context())),
        };
        let shown = self.with_local(attr.clone());
        // A commit in the same log entry may have been applied later, and has then left the buffer without showing in this answer.
        let is_tied = self.cache().last_known(attr.ino).is_some_and(|known| known.version == attr.version && known != attr);
        if is_tied { self.getattr(attr.ino).await } else { Ok(shown) }
    }
}

/// An inode in the zone of an operation on names or attributes.
pub(in crate::volume) fn subject_of(op: &Op) -> Ino {
    op.subjects().next().unwrap_or(Ino::ROOT)
}

pub(super) fn outcome<'a>(done: Result<&'a Reply, &FsError>) -> Outcome<'a> {
    match done {
        // A junction does not have the attributes of its top, so the cache forgets the name as it does after a refusal.
        Ok(Reply::Attr(attr)) if attr.flags.has_any(InodeFlags::JUNCTION) => Outcome::Refused,
        Ok(reply) => Outcome::Done(reply),
        Err(FsError { kind: FsErrorKind::Unknown, .. }) => Outcome::Unknown,
        Err(_) => Outcome::Refused,
    }
}
