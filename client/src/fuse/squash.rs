//! Root squash: the user 0 acts as another user.
//!
//! The kernel checks permissions, and lets root pass. So the mount checks root's requests once more, by the rules of the path API
//! ([`crate::fs::Caller`]). Requests of other users, and those of a mount without root squash, cost nothing more.

use super::ROOT_UID;
use super::file::gone;
use super::shared::{Shared, errno_of_names};
use crate::Volume;
use crate::fs::{Caller, Cause, Need};
use fuser::{Errno, Owner, Request};
use std::sync::Arc;

/// The check that a request must pass before its work begins.
#[must_use]
pub(super) struct Permit(Option<Box<(Arc<Volume>, Caller, Need)>>);

impl Permit {
    pub async fn check(self) -> Result<(), Errno> {
        let Some(asked) = self.0 else { return Ok(()) };
        let (volume, caller, need) = *asked;
        let errno = if matches!(need, Need::Open { .. } | Need::Change { .. }) { gone } else { errno_of_names };
        // The box keeps the check out of the futures of all other requests.
        Box::pin(caller.check_need(&volume, need)).await.map_err(|cause| match cause {
            Cause::Volume(error) => errno(error),
            cause => Errno::from_i32(cause.errno()),
        })
    }
}

impl Shared {
    /// The user and the group as which a request acts.
    pub(super) fn ids(&self, request: &Request) -> (u32, u32) {
        self.squashed(request).unwrap_or_else(|| super::caller::ids(request))
    }

    /// The user and the group of what a request creates. With mapped ids, the kernel's choice differs from the caller's own.
    pub(super) fn owner(&self, request: &Request, owner: Owner) -> (u32, u32) {
        self.squashed(request).unwrap_or((owner.uid, owner.gid))
    }

    /// The ids that replace those of the request, if it is root's.
    pub(super) fn squashed(&self, request: &Request) -> Option<(u32, u32)> {
        self.settings.root_squash.filter(|_| request.uid() == Some(ROOT_UID))
    }

    pub(super) fn permit(&self, request: &Request, need: impl FnOnce() -> Need) -> Permit {
        Permit(self.squashed(request).map(|(uid, gid)| Box::new((self.volume.clone(), Caller::new(uid, gid), need()))))
    }
}
