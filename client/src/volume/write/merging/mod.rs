//! Merges the extents of chunks in the background, so that files built from small writes are read fast, and hidden bytes take no space.
//! The same task runs [`salvage`] and [`repack`].
//!
//! The cluster leases a chunk to this client until the client asks for the next one. The merged bytes are those of the list that
//! the client has read; the cluster refuses them if they would restore data that was truncated since. Writers are not disturbed: what
//! they write meanwhile lies above the merged extent. Uploads have connections of their own, whose packets give way to all
//! others.

mod plan;
mod quota;
mod repack;
mod salvage;

use super::buffer::{Committed, SliceStream, Uploads};
use crate::buckets::stores::Stores;
use crate::config::ClientConfig;
use crate::error::{ConnectError, FsError};
use crate::layout::{BlockRef, segments};
use crate::session::OpError;
use crate::volume::Volume;
use crate::volume::connect::write_options;
use crate::volume::names::entries::unexpected;
use crate::volume::read::blocks::{Access, BlockError};
use bytes::{Bytes, BytesMut};
use farshore_macros::boxed;
use farshore_types::zone::ZoneId;
use farshore_types::{ChunkRange, CrowdedChunk, ErrorKind, ExtentView, Ino, Merge, Op, Query, QueryReply, Reply, SliceId};
use futures::{StreamExt, TryStreamExt};
use quota::Quota;
use salvage::Attempts;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Pause after the cluster has named no chunk, or a merge has failed.
const POLL_EVERY: Duration = Duration::from_secs(10);
/// A leader names a pack only after it has seen for up to 40 s that the pack does not change.
const TIDY_FOR: Duration = Duration::from_secs(60);
/// How long a client leaves a slice alone of which it could save nothing. It also warns of failed salvages once in this time.
const SALVAGE_AGAIN_AFTER: Duration = Duration::from_secs(600);
/// Most blocks read at once; a merge of many blocks reads small ones. A limit below a writer's upload concurrency would let
/// merging fall behind.
const PARALLEL_MAX: usize = 64;

/// Merges until `stop` is true or the volume is gone.
///
/// A session depends on each zone that it has joined, so a client works only in those that it uses anyway. After a failover any zone may
/// need a salvage, and the client then works in all.
pub(in crate::volume) async fn run(volume: Weak<Volume>, mut stop: watch::Receiver<bool>) {
    let (mut uploader, mut attempts, mut attempts_since) = (Uploader::default(), Attempts::default(), Instant::now());
    let mut failovers = None;
    loop {
        let Some(of_round) = volume.upgrade() else { return };
        let has_failed_over = *failovers.get_or_insert(of_round.failovers()) != of_round.failovers();
        let (mut zones, used) = (Vec::from_iter(of_round.visible_zones()), of_round.session.used_zones());
        zones.retain(|zone| has_failed_over || of_round.session.may_lack_blocks() || used.contains(zone));
        // A zone that does not answer would hold up the work in all others.
        zones.retain(|zone| !of_round.session.is_silent(*zone));
        drop(of_round);
        if attempts_since.elapsed() >= SALVAGE_AGAIN_AFTER {
            (attempts, attempts_since) = (Attempts::default(), Instant::now());
        }
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            () = round(&volume, zones, &mut uploader, &mut attempts) => {}
        }
    }
}

/// Salvages in these zones, and then lets them take turns at merging. Returns when it is time to look at all of them again.
async fn round(volume: &Weak<Volume>, mut zones: Vec<ZoneId>, uploader: &mut Uploader, attempts: &mut Attempts) {
    for zone in &zones {
        let Some(volume) = volume.upgrade() else { return };
        if let Err(error) = volume.salvage_all(*zone, uploader, attempts).await
            && attempts.is_first_failure()
        {
            tracing::warn!("a salvage has failed, and is tried again; `farshore heal` tries it at once: {error}");
        }
    }
    let began = Instant::now();
    while began.elapsed() < POLL_EVERY {
        for zone in std::mem::take(&mut zones) {
            let Some(volume) = volume.upgrade() else { return };
            match volume.merge_or_repack(zone, uploader).await {
                Ok(true) => zones.push(zone),
                Ok(false) => {}
                Err(error) => tracing::debug!("extents were not merged: {error}"),
            }
        }
        if zones.is_empty() {
            return tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

/// One block's part of a merged slice.
struct CopyRange {
    at: usize,
    length: usize,
    inside: usize,
}

/// The uploads of merges and salvages. Their connections are opened when the first one needs them.
#[derive(Default)]
struct Uploader(Option<Arc<Uploads>>);

impl Uploader {
    async fn get(&mut self, volume: &Volume) -> Result<Arc<Uploads>, FsError> {
        let uploads = match &mut self.0 {
            Some(uploads) => uploads.clone(),
            none => none.insert(volume.uploads_behind_others().await.map_err(|error| FsError::io(error.to_string()))?).clone(),
        };
        uploads.follow_first(&volume.uploads).await;
        Ok(uploads)
    }
}

#[doc(hidden)]
impl Volume {
    /// Salvages now what mounts would salvage in the background. Returns the number of bytes that it has saved.
    #[boxed]
    pub async fn salvage_slices(&self) -> Result<u64, FsError> {
        let (mut uploader, mut saved) = (Uploader::default(), 0);
        for zone in self.visible_zones() {
            saved += self.salvage_all(zone, &mut uploader, &mut Attempts::default()).await?;
        }
        Ok(saved)
    }

    /// Merges now what mounts would merge in the background, until no chunk is left or a writer comes in between. It also ends while
    /// writers keep making new work, which is then left to the mounts. Returns the number of merges.
    #[boxed]
    pub async fn merge_chunks(&self) -> Result<u64, FsError> {
        let (mut uploader, mut merges) = (Uploader::default(), 0);
        for zone in self.visible_zones() {
            let mut quota = None;
            while let Some(chunk) = self.next_merge(zone).await? {
                let quota = quota.get_or_insert_with(|| Quota::new(self.session.in_zone(zone).highest_index()));
                if !quota.admits(chunk.since) || !self.merge(chunk, uploader.get(self).await?).await? {
                    break;
                }
                merges += 1;
            }
        }
        Ok(merges)
    }

    /// Merges and repacks in a zone, until it has had no such work for [`TIDY_FOR`]. A leader hands out work only to those who ask, so it polls.
    #[boxed]
    pub(crate) async fn tidy(&self, zone: ZoneId) {
        let (mut uploader, mut worked) = (Uploader::default(), Instant::now());
        while worked.elapsed() < TIDY_FOR {
            match self
                .merge_or_repack(zone, &mut uploader)
                .await
                .inspect_err(|error| tracing::debug!("a repack has failed: {error}"))
            {
                Ok(true) => worked = Instant::now(),
                Ok(false) | Err(_) => tokio::time::sleep(POLL_EVERY).await,
            }
        }
    }

    /// Does the next job of a zone. Returns whether one has succeeded.
    async fn merge_or_repack(&self, zone: ZoneId, uploader: &mut Uploader) -> Result<bool, FsError> {
        match self.next_merge(zone).await? {
            Some(chunk) => self.merge(chunk, uploader.get(self).await?).await,
            None => match self.session.in_zone(zone).take_leased_pack() {
                Some(pack) => self.repack_one(zone, pack, uploader.get(self).await?).await,
                None => Ok(false),
            },
        }
    }

    /// Asks a zone for a chunk to merge.
    async fn next_merge(&self, zone: ZoneId) -> Result<Option<CrowdedChunk>, FsError> {
        let context = || "merge extents".to_owned();
        match self.session.query_zone(zone, Query::NextMerge).await.map_err(|error| FsError::of_op(error, context()))? {
            QueryReply::Merge(chunk) => Ok(chunk),
            other => Err(unexpected(&other, context())),
        }
    }

    async fn uploads_behind_others(&self) -> Result<Arc<Uploads>, ConnectError> {
        let mut config: ClientConfig = self.config.clone();
        config.connections.background = true;
        let stores = Arc::new(Stores::open(&config, &self.counters).await?.limited(self.uploads.limiter().clone()));
        stores.keep_first();
        // The configuration names the buckets of this record. They may have been replaced since.
        stores.follow(self.record.clone()).await;
        let options = write_options(&config, u64::from(self.record.block_size));
        Ok(self.uploads.beside(stores, options))
    }

    /// Merges some of the chunk's extents. Returns whether it did.
    async fn merge(&self, of: CrowdedChunk, uploads: Arc<Uploads>) -> Result<bool, FsError> {
        let CrowdedChunk { ino, chunk, since, .. } = of;
        let context = || format!("merge extents of chunk {chunk} of inode {ino}");
        let generation = self.session.generation();
        let mut views = match self.ask_primary(Query::Slices { ino, chunk }, context).await? {
            QueryReply::Slices(views) => views,
            other => return Err(unexpected(&other, context())),
        };
        let run = plan::neighbours(&views);
        let ranges = plan::ranges(&views, &run, self.record.block_size);
        let ranges = ranges.map_err(|error| FsError::io(format!("{}: {error}", context())))?;
        let Some(last) = views.get(run.end.saturating_sub(1)) else { return Ok(false) };
        let (first, last) = (views[run.start].order, last.order);
        // What later extents hide becomes zeros, since a token for a directory cannot read it.
        views[run.end..].iter_mut().for_each(|later| later.slice.id = SliceId::HOLE);
        let mut stream = SliceStream::new(self.session.zone_of(ino.0), uploads);
        for block in blocks(&ranges, self.record.block_size) {
            match self.visible(&views, &block).await {
                Ok(data) => stream.push(data).await?,
                Err(error) => {
                    // No request has named this slice, and none will (law 17).
                    stream.withdraw().await;
                    return Err(FsError::io(format!("{}: {error}", context())));
                }
            }
        }
        // A failover may have undone those later extents. From here on it would end the session that has the slice's id.
        if self.session.generation() != generation {
            stream.withdraw().await;
            return Ok(false);
        }
        let op = |id, checksums| Op::Merge(Merge { ino, chunk, since, first, last, id, ranges, checksums });
        let is_merged = self.commit_copy(ino, stream, op, context).await?;
        if is_merged {
            tracing::debug!(%ino, chunk, extents = run.len(), "merged");
            self.counters.merged(run.len());
        }
        Ok(is_merged)
    }

    /// Commits the slice of a merge or a salvage. Returns false if the slice is empty, or if the file has changed meanwhile.
    async fn commit_copy(
        &self,
        ino: Ino,
        stream: SliceStream,
        op: impl FnOnce(SliceId, Vec<u32>) -> Op,
        context: impl Fn() -> String,
    ) -> Result<bool, FsError> {
        let Some((issued, checksums)) = stream.finish() else { return Ok(false) };
        match self.session.call(op(issued.id, checksums)).await {
            Ok((Reply::Attr(attr), index)) => {
                if let Some(inode) = self.open.get(ino) {
                    inode.committed(attr, index);
                }
                Ok(true)
            }
            Ok((other, _)) => Err(FsError::io(format!("{}: unexpected answer {other:?}", context()))),
            Err(OpError::Refused(kind)) => {
                stream.withdraw().await;
                if kind == ErrorKind::Changed { Ok(false) } else { Err(FsError::refused(kind, context())) }
            }
            Err(error) => Err(FsError::of_op(error, context())),
        }
    }

    /// The bytes in these ranges of a chunk that a reader with this list sees.
    async fn visible(&self, views: &[ExtentView], ranges: &[ChunkRange]) -> Result<Bytes, BlockError> {
        let mut visible = BytesMut::zeroed(ranges.iter().map(|range| range.length as usize).sum());
        // Hundreds of ranges may come from one block, which is read once for all of them.
        let (mut by_block, mut start) = (BTreeMap::<BlockRef, Vec<CopyRange>>::new(), 0);
        for range in ranges {
            let found = segments(views, range.position, range.end(), self.record.block_size);
            for segment in found.map_err(|error| BlockError::Failed(error.to_string()))? {
                if let Some((block, inside)) = segment.source {
                    let at = start + (segment.at - range.position) as usize;
                    by_block.entry(block).or_default().push(CopyRange {
                        at,
                        length: segment.length as usize,
                        inside: inside as usize,
                    });
                }
            }
            start += range.length as usize;
        }
        let read = |(block, ranges): (BlockRef, Vec<CopyRange>)| async move {
            let needed = Vec::from_iter(ranges.iter().map(|range| range.inside as u32..(range.inside + range.length) as u32));
            let (start, end) = needed.iter().fold((u32::MAX, 0), |(start, end), it| (start.min(it.start), end.max(it.end)));
            let data = self.blocks.read_needed((block, start..end), needed, Access::Sequential).await?;
            Ok::<_, BlockError>((start as usize, data, ranges))
        };
        let mut blocks = futures::stream::iter(by_block).map(read).buffer_unordered(PARALLEL_MAX);
        while let Some((start, data, ranges)) = blocks.try_next().await? {
            for CopyRange { at, length, inside } in ranges {
                visible[at..at + length].copy_from_slice(&data[inside - start..][..length]);
            }
        }
        Ok(visible.freeze())
    }
}

/// Cuts the ranges of a slice at the borders of its blocks.
fn blocks(ranges: &[ChunkRange], block_size: u32) -> Vec<Vec<ChunkRange>> {
    let (mut blocks, mut free) = (Vec::<Vec<ChunkRange>>::new(), 0);
    for range in ranges {
        let mut rest = *range;
        while rest.length > 0 {
            if free == 0 {
                blocks.push(Vec::new());
                free = block_size;
            }
            let length = rest.length.min(free);
            blocks.last_mut().expect("one was added").push(ChunkRange { length, ..rest });
            rest = ChunkRange { position: rest.position + length, length: rest.length - length };
            free -= length;
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_cut_into_full_blocks_and_a_rest() {
        let range = |position, length| ChunkRange { position, length };
        let found = blocks(&[range(5, 30), range(100, 90), range(300, 1)], 50);
        assert_eq!(found, [vec![range(5, 30), range(100, 20)], vec![range(120, 50)], vec![range(170, 20), range(300, 1)]]);
        assert_eq!(blocks(&[range(0, 50)], 50), [vec![range(0, 50)]]);
        assert!(blocks(&[], 50).is_empty());
    }
}
