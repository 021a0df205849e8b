//! Clears the set-user-id and set-group-id bits when a file is written, truncated or given to another owner.
//!
//! With `FUSE_HANDLE_KILLPRIV_V2` the kernel leaves this to the mount, and in return asks for a file's capabilities only before the first of
//! a series of writes. It marks the writes, truncations and changes of the owner that must clear the bits. It marks neither fallocate nor a
//! chown that names no ids. A kernel without that feature clears the bits itself, and the mount then finds none.
//!
//! A commit of data clears the bits too, which covers those that another client has just set.

use super::ROOT_UID;
use super::file::gone;
use super::shared::Shared;
use crate::volume::SetAttr;
use farshore_types::without_set_id;
use farshore_types::{Attr, Ino, NodeKind};
use fuser::Errno;
use std::sync::Arc;

/// The mode without its set-id bits; `None` if it has none to clear.
fn cleared(mode: u16) -> Option<u16> {
    Some(without_set_id(mode)).filter(|without| *without != mode)
}

impl Shared {
    /// False if the attributes that the kernel was sent last have no bits to clear.
    pub(super) fn may_have_set_id(&self, ino: Ino) -> bool {
        self.kernel.summaries.last(ino).is_none_or(|summary| cleared(summary.mode).is_some())
    }

    /// Adds the cleared mode to a truncation or to a change of the owner.
    pub(super) async fn clearing_set_id(&self, ino: Ino, change: SetAttr) -> Result<SetAttr, Errno> {
        // No commit follows a change of the owner, so that needs the present mode.
        let changes_owner = change.uid.is_some() || change.gid.is_some();
        if change.mode.is_some() || !(changes_owner || self.may_have_set_id(ino)) {
            return Ok(change);
        }
        Ok(SetAttr { mode: cleared(self.present_attr(ino).await?.mode), ..change })
    }

    /// Clears the bits before a write. The change goes on if the writer gives up, because it commits earlier writes first.
    pub(super) async fn clear_set_id(self: &Arc<Self>, ino: Ino) -> Result<(), Errno> {
        let shared = self.clone();
        let clear = async move {
            let attr = shared.commit_cleared(shared.present_attr(ino).await?).await?;
            shared.changed_aside(&attr).await;
            Ok(())
        };
        self.runtime.spawn(clear).await.unwrap_or(Err(Errno::EIO))
    }

    /// Clears the bits before a fallocate, unless root calls it.
    pub(super) async fn clear_set_id_for(self: &Arc<Self>, uid: u32, ino: Ino) -> Result<(), Errno> {
        if uid != ROOT_UID && self.may_have_set_id(ino) { self.clear_set_id(ino).await } else { Ok(()) }
    }

    /// Handles a setattr that names no change. It is either a chown without ids, which clears the bits, or it precedes a write, which decides
    /// for itself. The kernel lets any user send it, so only the owner and root change anything.
    pub(super) async fn set_nothing(&self, uid: u32, ino: Ino) -> Result<Attr, Errno> {
        let attr = self.present_attr(ino).await?;
        let may_clear = cleared(attr.mode).is_some() && attr.kind != NodeKind::Directory && (uid == ROOT_UID || uid == attr.uid);
        if may_clear && !self.files.any(|file| file.handle.ino() == ino && file.handle.flags().write) {
            return self.commit_cleared(attr).await;
        }
        Ok(attr)
    }

    async fn commit_cleared(&self, attr: Attr) -> Result<Attr, Errno> {
        match cleared(attr.mode) {
            None => Ok(attr),
            mode => self.volume.setattr(attr.ino, SetAttr { mode, ..SetAttr::default() }).await.map_err(gone),
        }
    }
}
