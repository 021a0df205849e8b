//! The space of files: fallocate, and the seeks for data and holes.

use super::shared::{Answer, Shared, errno};
use farshore_types::SeekTarget;
use fuser::{Errno, FileHandle, ReplyEmpty, ReplyLseek, Request};
use futures::TryFutureExt;
use std::sync::Arc;

/// What a call of fallocate does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Allocation {
    /// Makes the file longer if `extend` is set. There is nothing to reserve, but if the mount refused, the C library would write a byte
    /// into every 4 KiB instead.
    Reserve {
        extend: bool,
    },
    Punch {
        extend: bool,
    },
}

fn allocation(mode: i32) -> Option<Allocation> {
    let extend = mode & libc::FALLOC_FL_KEEP_SIZE == 0;
    match mode & !libc::FALLOC_FL_KEEP_SIZE {
        0 => Some(Allocation::Reserve { extend }),
        libc::FALLOC_FL_PUNCH_HOLE if !extend => Some(Allocation::Punch { extend }),
        libc::FALLOC_FL_ZERO_RANGE => Some(Allocation::Punch { extend }),
        _ => None,
    }
}

impl Shared {
    /// Before a punch the kernel writes back the range's dirty pages, and after it the kernel drops the range's pages.
    pub(super) fn fallocate(
        self: &Arc<Self>,
        request: &Request,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let Some(allocation) = allocation(mode) else { return reply.fail(Errno::ENOTSUP) };
        let (shared, (uid, _)) = (self.clone(), self.ids(request));
        let work = async move {
            let (file, volume) = (shared.file(handle)?, &shared.volume);
            shared.clear_set_id_for(uid, file.handle.ino()).await?;
            let done = match allocation {
                Allocation::Reserve { extend: true } => volume.extend(&file.handle, offset.saturating_add(length)).await,
                Allocation::Reserve { extend: false } => volume.extend(&file.handle, 0).await,
                Allocation::Punch { extend } => volume.punch(&file.handle, offset, length, extend).await,
            };
            shared.kernel.changed(file.handle.ino());
            done.map_err(errno)
        };
        self.answer(request, reply, work, |reply, ()| reply.ok());
    }

    /// The kernel handles all other kinds of seeks itself.
    pub(super) fn lseek(self: &Arc<Self>, request: &Request, handle: FileHandle, offset: i64, whence: i32, reply: ReplyLseek) {
        let target = match whence {
            libc::SEEK_DATA => SeekTarget::Data,
            libc::SEEK_HOLE => SeekTarget::Hole,
            _ => return reply.fail(Errno::EINVAL),
        };
        let Ok(offset) = u64::try_from(offset) else { return reply.fail(Errno::ENXIO) };
        let shared = self.clone();
        let work = async move { shared.seek(&shared.file(handle)?.handle, offset, target).await };
        // The end of the data is an answer, and is not counted as a failure.
        self.answer(request, reply, work, |reply, found: Option<u64>| match found {
            Some(found) => reply.offset(found as i64),
            None => reply.error(Errno::ENXIO),
        });
    }

    /// A shared mapping may have dirty pages inside a hole, which the kernel does not write back for a seek. A program that copies the
    /// file would skip them. So if the file may be mapped, they are written back before a hole is reported.
    async fn seek(&self, file: &crate::volume::FileHandle, offset: u64, target: SeekTarget) -> Result<Option<u64>, Errno> {
        let seek = |offset, target| self.volume.seek(file, offset, target).map_err(errno);
        let (ino, found) = (file.ino(), seek(offset, target).await?);
        let start = if target == SeekTarget::Hole { found } else { (found != Some(offset)).then_some(offset) };
        let Some(start) = start else { return Ok(found) };
        if !self.files.any(|open| open.handle.ino() == ino && open.is_mappable()) {
            return Ok(found);
        }
        let next_data = if target == SeekTarget::Hole { seek(start, SeekTarget::Data).await? } else { found };
        if let Some(attributes) = self.attributes.get() {
            attributes.forget_with_range(ino, start, next_data.map(|end| end - start)).await;
        }
        seek(offset, target).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libc::{FALLOC_FL_COLLAPSE_RANGE, FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE, FALLOC_FL_ZERO_RANGE};

    #[test]
    fn the_modes_of_fallocate_are_honoured_or_refused() {
        assert_eq!(allocation(0), Some(Allocation::Reserve { extend: true }));
        assert_eq!(allocation(FALLOC_FL_ZERO_RANGE), Some(Allocation::Punch { extend: true }));
        for mode in [FALLOC_FL_PUNCH_HOLE, FALLOC_FL_ZERO_RANGE] {
            assert_eq!(allocation(mode | FALLOC_FL_KEEP_SIZE), Some(Allocation::Punch { extend: false }));
        }
        for mode in [FALLOC_FL_PUNCH_HOLE, FALLOC_FL_COLLAPSE_RANGE, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE] {
            assert_eq!(allocation(mode), None);
        }
    }
}
