//! Holes of open files: punching them, and seeking data and holes. A seek sees this client's buffered writes, and commits nothing.

use crate::error::FsError;
use crate::volume::Volume;
use crate::volume::files::FileHandle;
use crate::volume::names::entries::unexpected;
use farshore_macros::boxed;
use farshore_types::{Attr, Op, Query, QueryReply, SeekResult, SeekTarget};

#[doc(hidden)]
impl Volume {
    /// Makes `length` bytes from `offset` on a hole, after earlier writes were committed. With `extend`, a file that ends before them
    /// grows to their end.
    #[boxed]
    pub async fn punch(&self, handle: &FileHandle, offset: u64, length: u64, extend: bool) -> Result<(), FsError> {
        let ino = handle.ino();
        self.check_write(handle, 0, 0)?;
        let op = Op::Punch { ino, offset, length, extend, clear_set_id: !handle.flags().keep_set_id };
        self.resize(handle.inode(), op, || format!("punch {length} bytes at {offset} of {ino}")).await.map(drop)
    }

    /// The first byte of data, or of a hole, at or after `offset`. The end of the file counts as a hole. `None` if `offset` is not inside
    /// the file, or if no data follows it.
    #[boxed]
    pub async fn seek(&self, handle: &FileHandle, offset: u64, target: SeekTarget) -> Result<Option<u64>, FsError> {
        self.valid(handle)?;
        // The buffer comes first and the journal second, because bytes may move on towards the cluster at any time.
        let mut buffered = handle.inode().writer.dirty_ranges();
        let kept = self.kept_ranges(handle.ino(), offset);
        let mut attr = self.attr_of(handle.inode()).await?;
        if let Some((committed_size, ranges)) = kept {
            attr.size = committed_size;
            buffered.extend(ranges);
            buffered.sort_unstable_by_key(|range| range.start);
        }
        if offset >= buffered.iter().map(|range| range.end).fold(attr.size, u64::max) {
            return Ok(None);
        }
        let found = match target {
            SeekTarget::Data => {
                let next = buffered.iter().find(|range| range.end > offset).map(|range| range.start.max(offset));
                let committed = if next == Some(offset) { None } else { self.seek_committed(&attr, offset, target).await? };
                next.into_iter().chain(committed).min()
            }
            SeekTarget::Hole => {
                let mut at = offset;
                // Each round but the last passes a buffered range.
                loop {
                    let hole = self.seek_committed(&attr, at, target).await?.unwrap_or(at);
                    at = buffered.iter().fold(hole, |at, range| if range.contains(&at) { range.end } else { at });
                    if at == hole {
                        break Some(hole);
                    }
                }
            }
        };
        // A query that waits through a failover is answered from the new history (law 9).
        self.valid(handle)?;
        Ok(found)
    }

    /// Seeks in the committed content. A file without known holes needs no query.
    async fn seek_committed(&self, attr: &Attr, mut offset: u64, target: SeekTarget) -> Result<Option<u64>, FsError> {
        let ino = attr.ino;
        if attr.holes == 0 || offset >= attr.size {
            return Ok(match target {
                SeekTarget::Data => (offset < attr.size).then_some(offset),
                SeekTarget::Hole => Some(offset.max(attr.size)),
            });
        }
        let context = || format!("seek in {ino}");
        loop {
            match self.ask(Query::Seek { ino, offset, target }, context).await? {
                QueryReply::Seek(SeekResult::Found(found)) if found >= offset => return Ok(Some(found)),
                QueryReply::Seek(SeekResult::NotBefore(next)) if next > offset => offset = next,
                QueryReply::Seek(SeekResult::Nothing) => return Ok(None),
                other => return Err(unexpected(&other, context())),
            }
        }
    }
}
