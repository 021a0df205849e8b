//! Keeps what a sync without `--perms` finds in the destination from being more open than its source (law 36).
//!
//! If its source keeps the group or others from reading, a copy that exists allows them no more than the source. Other bits stay, because
//! their lack in the source may be the work of an earlier sync. A directory that stays as it is cannot protect its entries,
//! so these are closed in its place.

use crate::job::{Job, MODE_KEPT, acl};
use crate::store::TOP;
use crate::{Attributes, Entry, Error, ErrorKind, Event, Kind, Limit, Replace};
use farshore_client::internal::SetAttr;
use farshore_client::internal::copies::SHARED_BITS;
use farshore_types::name::quoted;

const STICKY: u16 = 0o1000;
/// The bits with which the group and others read a file, and search a directory.
const READ_BITS: u16 = 0o044;
pub(crate) const SEARCH_BITS: u16 = 0o011;

fn mode_of(entry: &Entry) -> u16 {
    entry.permissions.map_or(0, |it| it.mode)
}

/// The bits of a copy's mode beyond those that are `allowed`, for the classes of users who may not read its source.
fn beyond(there: &Entry, allowed: u16) -> u16 {
    let to_read = if there.kind == Kind::Directory { READ_BITS | SEARCH_BITS } else { READ_BITS };
    let kept_out: u16 = [0o070, 0o007].into_iter().filter(|class| class & to_read & !allowed != 0).sum();
    mode_of(there) & kept_out & !allowed
}

impl Job {
    pub fn limits_modes(&self) -> bool {
        !self.keeps_modes() && self.source.is_file_system() && self.destination.is_file_system()
    }

    /// The bits that a copy has although its source forbids them. The group's bits of a copy with an ACL are the mask of all its entries.
    async fn excess(&self, source: &Entry, there: &Entry) -> Result<u16, Error> {
        let both = source.permissions.zip(there.permissions);
        let Some((from, to)) = both.filter(|(_, to)| self.limits_modes() && to.mode & SHARED_BITS != 0) else { return Ok(0) };
        let is_protected_alike = match acl(&self.source.xattrs(source).await?) {
            None => true,
            own => from.gid == to.gid && own == acl(&self.destination.xattrs(there).await?),
        };
        let mode = if is_protected_alike { from.mode } else { 0 };
        Ok(beyond(there, Limit::new(mode, from.gid).and(source.within).with_group(to.gid)))
    }

    async fn take_bits(&self, there: &Entry, bits: u16) -> Result<(), Error> {
        if self.options.dry {
            return Ok(());
        }
        // Another file may have taken the name since the listing, and must not get set-id bits.
        let kept = if there.kind == Kind::Directory { u16::MAX } else { MODE_KEPT };
        let change = SetAttr { mode: Some(mode_of(there) & kept & !bits), ..SetAttr::default() };
        self.destination.set_attributes(&there.key, Attributes { change, ..Attributes::default() }).await
    }

    /// Closes a file that is not copied again, and says whether that has changed it. Only its owner can, so another user's file is an error
    /// only if too many can read it.
    pub async fn close_file(&self, source: &Entry, there: &Entry) -> Result<bool, Error> {
        let Some((from, to)) = source.permissions.zip(there.permissions) else { return Ok(false) };
        // A new ACL changes the ctime, so that of an unchanged file need not be read.
        let allowed = Limit::new(from.mode, from.gid).and(source.within).with_group(to.gid);
        if source.changed.secs < there.changed.secs && beyond(there, allowed) == 0 {
            return Ok(false);
        }
        let excess @ 1.. = self.excess(source, there).await? else { return Ok(false) };
        match self.take_bits(there, excess).await {
            Err(error) if error.kind == ErrorKind::Entry && excess & READ_BITS == 0 => Ok(false),
            Err(error) if error.kind == ErrorKind::Entry => {
                let message = format!("more users can read the copy of {} than its source: {error}", quoted(&source.key));
                Err(Error { message, ..error })
            }
            closed => closed.map(|()| true),
        }
    }

    /// Closes a file that is about to be replaced, because its successor takes its access over. Returns the successor's mode.
    pub async fn close_replaced(&self, source: &Entry, there: &Entry) -> Result<u16, Error> {
        let excess = self.excess(source, there).await?;
        if excess != 0
            && let Err(error) = self.take_bits(there, excess).await
            // The old ACL would bring the bits back.
            && (error.kind != ErrorKind::Entry || acl(&self.destination.xattrs(there).await?).is_some())
        {
            return Err(if error.kind == ErrorKind::Gone { Error { kind: ErrorKind::Again, ..error } } else { error });
        }
        Ok(mode_of(there) & MODE_KEPT & !excess)
    }

    /// Closes a directory that exists, and returns what its entries may allow. The top and a sticky directory stay as they are, because
    /// they are likely to hold what belongs to others.
    pub async fn close_directory(&self, source: &Entry, there: &Entry) -> Result<Limit, Error> {
        let excess @ 1.. = self.excess(source, there).await? else { return Ok(Limit::NONE) };
        let stays = source.key == TOP || mode_of(there) & STICKY != 0 || self.options.replace == Replace::Never;
        if !stays {
            match self.take_bits(there, excess).await {
                Ok(()) => {
                    self.monitor.report(Event::Updated(source));
                    return Ok(Limit::NONE);
                }
                Err(error) if error.ends_run() => return Err(error),
                Err(_) => {}
            }
        }
        Ok(if excess & SEARCH_BITS == 0 { Limit::NONE } else { self.limit(source).await?.of_entries() })
    }
}
