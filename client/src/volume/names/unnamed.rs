//! Files that are created without a name, as with `O_TMPFILE`.

use super::attributes::commit;
use super::entries::unexpected;
use crate::error::FsError;
use crate::session::Done;
use crate::volume::Volume;
use crate::volume::files::{FileHandle, OpenFlags};
use farshore_macros::boxed;
use farshore_types::{Attr, ErrorKind, Ino, Op, Reply};
use std::sync::atomic::Ordering;

#[doc(hidden)]
impl Volume {
    /// Creates a file without a name, and opens it. It inherits from the directory `parent` what a named file would. It is freed after
    /// its last close or with this client's session, unless [`Volume::link`] has given it a name.
    #[boxed]
    pub async fn create_unnamed(
        &self,
        parent: Ino,
        mode: u16,
        (uid, gid): (u32, u32),
        flags: OpenFlags,
    ) -> Result<(FileHandle, Attr), FsError> {
        let context = || format!("create a file without a name in {parent}");
        self.writable(context)?;
        self.wait_for_kept().await?;
        let done = self.session.call_to(Op::MakeUnnamed { parent, mode, uid, gid }, true).await;
        match done.map_err(|error| FsError::of_op(error, context()))? {
            Done { reply: Reply::Attr(attr), index, opened: Some(history) } => {
                let inode = self.open.enter(attr.ino);
                inode.is_unnamed.store(true, Ordering::Release);
                self.cache().created(&attr, index, self.cache_time(parent));
                Ok((FileHandle::new(inode, flags, history), attr))
            }
            // The session ended before the cluster had answered, and the file with it.
            Done { reply: Reply::Attr(_), .. } => Err(FsError::refused(ErrorKind::SessionLost, context())),
            Done { reply, .. } => Err(unexpected(&reply, context())),
        }
    }

    pub(super) fn mark_named(&self, ino: Ino) {
        if let Some(inode) = self.open.get(ino) {
            inode.is_unnamed.store(false, Ordering::Release);
        }
    }

    /// Commits the writes to a file that is about to get its first name, so that no client finds the name without the content.
    pub(super) async fn commit_unnamed(&self, ino: Ino) -> Result<(), FsError> {
        let is_unnamed = self.cache().last_known(ino).is_some_and(|attr| attr.nlink == 0);
        match self.open.get(ino).filter(|_| is_unnamed) {
            Some(inode) => commit(&inode, &self.session).await,
            None => Ok(()),
        }
    }
}
