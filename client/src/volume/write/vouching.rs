//! Looks for the blocks that a copy or an fsync vouches for, while the cluster says that some may be lost (law 35).
//!
//! Caches do not count, because only a bucket keeps a block. A healthy volume costs no request. Otherwise the cluster says
//! which chunks are in doubt, and only their blocks are looked for.

use crate::error::{FsError, FsErrorKind};
use crate::layout::{BlockRef, Fragment, segments};
use crate::session::Session;
use crate::volume::Volume;
use crate::volume::files::FileHandle;
use crate::volume::names::entries::unexpected;
use crate::volume::read::blocks::Access;
use crate::volume::read::blocks::BlockError;
use farshore_macros::boxed;
use farshore_types::{CHUNK_SIZE, ErrorKind, Ino, InodeFlags, Locked, NodeKind, Query, QueryReply};
use futures::StreamExt;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;

/// Most ranges that are remembered of a file. At the bound they become one, which also has the bytes between them.
const RANGES_MAX: usize = 1024;
/// Blocks that are looked for at once.
const AT_ONCE: usize = 16;

/// The ranges of an open file that were written since its last fsync.
#[derive(Debug, Default)]
pub(in crate::volume) struct Unsynced(Mutex<Written>);

#[derive(Debug, Default)]
struct Written {
    ranges: Vec<Range<u64>>,
    /// The number of all writes.
    count: u64,
    /// [`Session::warnings`] and [`Session::failovers`] at the first of the ranges.
    warnings: u64,
    failovers: u32,
    /// [`Session::warnings`] when the whole file was last found in the buckets.
    found_whole: Option<u64>,
}

impl Unsynced {
    pub fn add(&self, range: Range<u64>, session: &Session) {
        let mut written = self.0.locked();
        written.count += 1;
        if written.ranges.is_empty() {
            (written.warnings, written.failovers) = (session.warnings(), session.failovers());
        }
        match written.ranges.last_mut().filter(|last| last.start <= range.end && range.start <= last.end) {
            Some(last) => *last = last.start.min(range.start)..last.end.max(range.end),
            None => written.ranges.push(range),
        }
        if written.ranges.len() > RANGES_MAX {
            let all = written.ranges.drain(..).reduce(|all, next| all.start.min(next.start)..all.end.max(next.end));
            written.ranges.extend(all);
        }
    }

    pub fn count(&self) -> u64 {
        self.0.locked().count
    }

    /// Forgets the ranges, unless there were more than `count` writes.
    pub fn forget(&self, count: u64) {
        let mut written = self.0.locked();
        if written.count == count {
            written.ranges.clear();
        }
    }

    /// Whether the cluster has warned of lost blocks since the first of the writes, as after a failover.
    pub fn is_in_doubt(&self, session: &Session) -> bool {
        let written = self.0.locked();
        !written.ranges.is_empty() && session.may_lack_blocks() && session.warnings() != written.warnings
    }
}

#[doc(hidden)]
impl Volume {
    /// Fails if bytes that were written since the last fsync are committed, and no bucket has them.
    pub(in crate::volume) async fn vouch_for_writes(&self, handle: &FileHandle) -> Result<(), FsError> {
        let unsynced = &handle.inode().unsynced;
        if !unsynced.is_in_doubt(&self.session) {
            return Ok(());
        }
        let (ranges, failovers) = {
            let written = unsynced.0.locked();
            (written.ranges.clone(), written.failovers)
        };
        for range in ranges {
            self.vouch_for(handle.ino(), range, failovers).await?;
        }
        Ok(())
    }

    /// For the fsync of a file that nobody here has written to since it was opened. That can only mean what was written earlier, as in
    /// `sync FILE`, so it vouches for the whole file.
    pub(in crate::volume) async fn vouch_for_earlier_writes(&self, handle: &FileHandle) -> Result<(), FsError> {
        let (written, warnings) = (&handle.inode().unsynced.0, Some(self.session.warnings()));
        if self.session.may_lack_blocks() && written.locked().found_whole != warnings {
            self.vouch_for_tree(handle.ino()).await?;
            written.locked().found_whole = warnings;
        }
        Ok(())
    }

    /// Fails if a file at or below `top` has bytes that no bucket has. A snapshot is restored with whatever it has.
    #[boxed]
    pub(in crate::volume) async fn vouch_for_tree(&self, top: Ino) -> Result<(), FsError> {
        if !self.session.may_lack_blocks() {
            return Ok(());
        }
        if self.getattr(top).await?.flags.has_any(InodeFlags::SNAPSHOT) {
            return Ok(());
        }
        let mut tree = self.tree(top, Vec::new());
        while let Some((_, found)) = tree.next().await {
            let looked = match found {
                Ok(attr) if attr.kind == NodeKind::File => self.vouch_for(attr.ino, 0..attr.size, 0).await,
                other => other.map(drop),
            };
            // What was removed meanwhile is not copied.
            looked.or_else(|error| if error.is(ErrorKind::Stale) { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Whether the cluster says that some files may have blocks that no bucket has.
    pub fn may_have_lost_blocks(&self) -> bool {
        self.session.may_lack_blocks()
    }

    /// Whether a file has bytes that no bucket has. A tool must not take such a file for a finished copy.
    #[boxed]
    pub async fn has_lost_blocks(&self, file: Ino) -> Result<bool, FsError> {
        match self.vouch_for_tree(file).await {
            Err(error) if error.kind == FsErrorKind::Unreadable => Ok(true),
            looked => looked.map(|()| false),
        }
    }

    /// Fails if a failover may have undone a part of a new file, or has lost its blocks. A program that gives such a file its final name
    /// asks before and after that, since either may have waited for the failover. The file was begun after so many `failovers`.
    #[boxed]
    pub async fn vouch_for_draft(&self, handle: &FileHandle, failovers: u32) -> Result<(), FsError> {
        if self.session.failovers() == failovers {
            return Ok(());
        }
        if self.valid(handle).is_err() {
            return Err(FsError::refused(ErrorKind::SessionLost, "a failover may have undone a part of the new file"));
        }
        self.vouch_for_tree(handle.ino()).await
    }

    /// Whether a failover may have undone, or lost the blocks of, something that this client has written since it connected. The volume had
    /// so many `failovers` then.
    pub fn may_have_lost_writes(&self, failovers: u32) -> bool {
        self.session.failovers() != failovers && (self.session.has_left_history() || self.session.may_lack_blocks())
    }

    /// Whether a range of a chunk may be shared. Otherwise its bytes must be read, which finds them elsewhere or fails.
    pub(super) async fn may_share(&self, (ino, chunk): (Ino, u32), range: Range<u32>) -> Result<bool, FsError> {
        Ok(!self.session.may_lack_blocks()
            || self.lacking_here(&self.doubtful_fragments(ino, chunk, range).await?).await.is_empty())
    }

    /// The bytes were written after at least so many `failovers`. Only a later one makes a bucket that does not answer count as lost.
    #[boxed]
    async fn vouch_for(&self, ino: Ino, range: Range<u64>, failovers: u32) -> Result<(), FsError> {
        for chunk in range.start / CHUNK_SIZE..range.end.div_ceil(CHUNK_SIZE) {
            let start = chunk * CHUNK_SIZE;
            let inside = range.start.saturating_sub(start) as u32..(range.end - start).min(CHUNK_SIZE) as u32;
            let fragments = self.doubtful_fragments(ino, chunk as u32, inside).await?;
            for block in self.lacking_here(&fragments).await {
                if let Err(error) = self.blocks.fetch_uncached(&block).await
                    && (error == BlockError::Absent || self.session.failovers() > failovers)
                    && !self.has_sources(ino, block, &fragments).await
                {
                    let path = self.path_for_log(ino).await;
                    tracing::warn!(block = %block.key, path, "a copy or a flush fails, because a block is lost: {error}");
                    return Err(FsError::new(FsErrorKind::Unreadable, format!("{path}: block {} is lost: {error}", block.key)));
                }
            }
        }
        Ok(())
    }

    /// Whether the older slices that a block was copied from have the bytes of its fragments (law 32).
    async fn has_sources(&self, ino: Ino, block: BlockRef, fragments: &[Fragment]) -> bool {
        if self.sources_of(ino, block.key.slice, None).await.is_none() {
            return false;
        }
        let own = fragments.iter().filter(|fragment| fragment.block == block).map(|it| Fragment { at: it.inside, ..*it });
        self.gather(ino, own.collect(), &mut vec![0; block.key.size as usize], Access::Random).await.lost.is_empty()
    }

    /// The fragments in a range of a chunk; none if the cluster knows that a bucket has all blocks of the chunk.
    async fn doubtful_fragments(&self, ino: Ino, chunk: u32, range: Range<u32>) -> Result<Vec<Fragment>, FsError> {
        let (doubtful, context) = (Query::DoubtfulSlices { ino, chunk }, || format!("slices of chunk {chunk} of {ino}"));
        let query = if self.session.knows(doubtful.since()) { doubtful } else { Query::Slices { ino, chunk } };
        let views = match self.ask_primary(query, context).await? {
            QueryReply::Slices(views) => views,
            other => return Err(unexpected(&other, context())),
        };
        let found =
            segments(&views, range.start, range.end, self.record.block_size).map_err(|error| FsError::io(error.to_string()))?;
        Ok(found.iter().filter_map(|segment| segment.fragment(segment.at)).collect())
    }

    /// The blocks that this client's first bucket is not known to have.
    async fn lacking_here(&self, fragments: &[Fragment]) -> Vec<BlockRef> {
        let blocks: BTreeSet<BlockRef> = fragments.iter().map(|fragment| fragment.block).collect();
        let look = |block: BlockRef| {
            let blocks = self.blocks.clone();
            async move { (!blocks.is_in_first_bucket(&block).await).then_some(block) }
        };
        let looks: Vec<_> = blocks.into_iter().map(look).collect();
        futures::stream::iter(looks).buffer_unordered(AT_ONCE).filter_map(std::future::ready).collect().await
    }
}
