//! copy_file_range(2) between two files of a mount.

use super::shared::{Shared, errno};
use fuser::{Errno, FileHandle, ReplyWrite, Request};
use std::sync::Arc;

impl Shared {
    /// Before the request the kernel writes back the dirty pages of both ranges, and after it the kernel drops the target's pages. After
    /// EOPNOTSUPP it copies the bytes itself, and still asks the next time.
    pub(super) fn copy_range(
        self: &Arc<Self>,
        request: &Request,
        (source, from): (FileHandle, u64),
        (target, to): (FileHandle, u64),
        length: u64,
        reply: ReplyWrite,
    ) {
        let (shared, (uid, _)) = (self.clone(), self.ids(request));
        let work = async move {
            let (source, target) = (shared.file(source)?, shared.file(target)?);
            // The kernel refuses a target with O_APPEND, so this handle has lost the flag by fcntl(2).
            if target.handle.flags().append {
                return Ok(None);
            }
            shared.clear_set_id_for(uid, target.handle.ino()).await?;
            let done = shared.volume.share_range((&source.handle, from), (&target.handle, to), length).await;
            shared.kernel.changed(target.handle.ino());
            done.map_err(errno)
        };
        // Leaving the copy to the kernel is not counted as a failure.
        self.answer(request, reply, work, |reply, done: Option<u64>| match done {
            Some(bytes) => reply.written(u32::try_from(bytes).expect("one call shares at most 1 GiB")),
            None => reply.error(Errno::ENOTSUP),
        });
    }
}
