//! Salvages the slices that a merge or an append made and that no bucket gives any more: what their sources have is committed again
//! (law 32). After that no block is owed for bytes that were never lost, and the sources may be deleted.
//!
//! Nothing is leased. If two clients salvage the same slice, apply refuses the second.

use super::{Uploader, plan};
use crate::error::FsError;
use crate::layout::fragments_of;
use crate::volume::Volume;
use crate::volume::names::entries::unexpected;
use crate::volume::read::blocks::Access;
use crate::volume::write::buffer::SliceStream;
use bytes::BytesMut;
use farshore_types::pack::SparsePack;
use farshore_types::zone::ZoneId;
use farshore_types::{
    ChunkRange, EndangeredSlice, Ino, Op, Query, QueryReply, Salvage, Slice, Span, join_checksums, visible_spans,
};
use std::collections::BTreeSet;
use std::ops::Range;

/// Most ranges of one salvage. The cluster takes no more, and lists the slice again for the rest.
const RANGES_MAX: usize = 8192;
/// Most slices that a client remembers to have tried in vain. Further ones are tried again in each round.
const TRIED_MAX: usize = 65_536;

/// What a client remembers of its recent salvages.
#[derive(Default)]
pub(super) struct Attempts {
    /// The slices of which nothing could be saved or had to be.
    tried: BTreeSet<EndangeredSlice>,
    has_failed: bool,
}

impl Attempts {
    /// Records that a salvage has failed. Returns whether none has failed before.
    pub fn is_first_failure(&mut self) -> bool {
        !std::mem::replace(&mut self.has_failed, true)
    }

    fn remember(&mut self, slice: EndangeredSlice) {
        if self.tried.len() < TRIED_MAX {
            self.tried.insert(slice);
        }
    }
}

impl Volume {
    /// Salvages a zone's endangered slices that were not tried in vain before. Returns the number of bytes that it has saved.
    pub(super) async fn salvage_all(
        &self,
        zone: ZoneId,
        uploader: &mut Uploader,
        attempts: &mut Attempts,
    ) -> Result<u64, FsError> {
        let context = || "look for slices to salvage".to_owned();
        let (mut from, mut saved) = (None, 0);
        loop {
            let (slices, next) = match self
                .session
                .query_zone(zone, Query::Endangered { from })
                .await
                .map_err(|error| FsError::of_op(error, context()))?
            {
                QueryReply::Endangered { slices, next } => (slices, next),
                other => return Err(unexpected(&other, context())),
            };
            for chunks in slices.chunk_by(|one, next| one.slice == next.slice) {
                let mut untried: Vec<_> = chunks.iter().filter(|chunk| !attempts.tried.contains(chunk)).collect();
                // Each zone that has files in a pack gets its own copy.
                while let Some(&first) = untried.first()
                    && let Some(bytes) = self.salvage_pack(*first, uploader).await?
                {
                    saved += bytes;
                    untried = self.outside_zone_of(first.ino, &untried[1..]).await;
                }
                for chunk in untried {
                    let bytes = self.salvage(*chunk, uploader).await?;
                    if bytes == 0 {
                        attempts.remember(*chunk);
                    }
                    saved += bytes;
                }
            }
            if next.is_none() {
                return Ok(saved);
            }
            from = next;
        }
    }

    /// The chunks whose files lie in another zone than this one.
    async fn outside_zone_of<'a>(&self, file: Ino, chunks: &[&'a EndangeredSlice]) -> Vec<&'a EndangeredSlice> {
        let (zone, mut others) = (self.session.zone_of(file.0), Vec::new());
        for &chunk in chunks {
            // The answer tells the session where the file lies now.
            if self.session.sees_zones()
                && self.session.query(Query::GetAttr { ino: chunk.ino }).await.is_ok()
                && self.session.zone_of(chunk.ino.0) != zone
            {
                others.push(chunk);
            }
        }
        others
    }

    /// Replaces the result of a repack by one copy, so that its files, clones and snapshots go on sharing their bytes. `None` if the slice
    /// must be salvaged file by file.
    async fn salvage_pack(&self, first: EndangeredSlice, uploader: &mut Uploader) -> Result<Option<u64>, FsError> {
        let (EndangeredSlice { ino, chunk, slice }, grant) = (first, self.session.grant());
        let ask = |query| self.ask_primary(query, || format!("salvage the pack {slice}"));
        // The reader's cache of sources must not get this answer, or `gather` would not try the pack itself.
        let sources = ask(Query::Sources { ino, slice, added: None }).await;
        let is_pack = matches!(sources, Ok(QueryReply::Sources(Some(sources))) if sources.ino == Ino::ROOT);
        if !is_pack || grant.is_confined() || !grant.background_jobs {
            return Ok(None);
        }
        let Ok(QueryReply::Slices(views)) = ask(Query::Slices { ino, chunk }).await else { return Ok(None) };
        let Some(view) = views.iter().find(|view| view.slice.id == slice) else { return Ok(None) };
        let size = view.slice.size;
        let pack = Slice { id: slice, size, checksums: join_checksums(&view.slice.checksums, &view.stored_lengths) };
        let Some(fragments) = fragments_of(&pack, 0, 0..size, self.record.block_size) else { return Ok(None) };
        let mut content = vec![0; size as usize];
        let gathered = self.gather(ino, fragments, &mut content, Access::Sequential).await;
        if !gathered.fell_back || !gathered.lost.is_empty() {
            return Ok(None);
        }
        let whole = SparsePack { pack, live: vec![ChunkRange { position: 0, length: size }] };
        if !self.replace_pack(self.session.zone_of(ino.0), whole, content.into(), uploader.get(self).await?).await? {
            return Ok(Some(0));
        }
        tracing::info!(%slice, bytes = size, "salvaged from an older pack");
        Ok(Some(size.into()))
    }

    /// Copies all readable bytes that the chunk shows of the slice, so that the slice is dropped unless some are lost.
    async fn salvage(
        &self,
        EndangeredSlice { ino, chunk, slice }: EndangeredSlice,
        uploader: &mut Uploader,
    ) -> Result<u64, FsError> {
        let context = || format!("salvage slice {slice} of inode {ino}");
        // The file may be gone by now.
        let Ok(QueryReply::Slices(views)) = self.ask_primary(Query::Slices { ino, chunk }, context).await else { return Ok(0) };
        let spans: Vec<Span> = visible_spans(&views).into_iter().filter(|span| views[span.extent].slice.id == slice).collect();
        let mut fragments = Vec::new();
        for Span { range, extent, offset } in &spans {
            let found = fragments_of(&views[*extent].slice, *offset, range.position..range.end(), self.record.block_size);
            fragments.extend(found.ok_or_else(|| FsError::io(format!("{}: an extent is longer than its slice", context())))?);
        }
        let mut content = vec![0; spans.last().map_or(0, |span| span.range.end() as usize)];
        let gathered = self.gather(ino, fragments, &mut content, Access::Sequential).await;
        let mut ranges = without(&spans, gathered.lost);
        if !gathered.fell_back || ranges.is_empty() {
            return Ok(0);
        }
        ranges.truncate(RANGES_MAX);
        let mut stream = SliceStream::new(self.session.zone_of(ino.0), uploader.get(self).await?);
        for block in super::blocks(&ranges, self.record.block_size) {
            let mut data = BytesMut::new();
            block.iter().for_each(|range| data.extend_from_slice(&content[range.position as usize..range.end() as usize]));
            stream.push(data.freeze()).await?;
        }
        let bytes = ranges.iter().map(|range| u64::from(range.length)).sum();
        let op = |id, checksums| Op::Salvage(Salvage { ino, chunk, of: slice, id, ranges, checksums });
        if !self.commit_copy(ino, stream, op, context).await? {
            return Ok(0);
        }
        tracing::info!(%ino, chunk, %slice, bytes, "salvaged from older slices");
        Ok(bytes)
    }
}

/// The bytes of the spans that are not lost, in ranges that lie apart from each other. Each lost range lies within one span.
fn without(spans: &[Span], mut lost: Vec<Range<u32>>) -> Vec<ChunkRange> {
    lost.sort_unstable_by_key(|range| range.start);
    let (mut lost, mut kept) = (lost.into_iter().peekable(), Vec::new());
    for span in spans {
        let mut position = span.range.position;
        while let Some(gap) = lost.next_if(|gap| gap.start < span.range.end()) {
            kept.push(ChunkRange { position, length: gap.start - position });
            position = gap.end;
        }
        kept.push(ChunkRange { position, length: span.range.end() - position });
    }
    kept.retain(|range| range.length > 0);
    plan::joined(kept, 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::SliceId;

    #[test]
    fn law_27_the_memory_of_attempts_is_bounded_and_only_the_first_failure_is_news() {
        let mut attempts = Attempts::default();
        (0..=TRIED_MAX as u64).for_each(|id| attempts.remember(EndangeredSlice { ino: Ino(2), chunk: 0, slice: SliceId(id) }));
        assert_eq!(attempts.tried.len(), TRIED_MAX);
        assert_eq!([attempts.is_first_failure(), attempts.is_first_failure()], [true, false]);
    }

    #[test]
    fn lost_bytes_are_left_out_and_neighbours_are_joined() {
        let range = |position, length| ChunkRange { position, length };
        let spans = [range(0, 10), range(10, 10), range(30, 10)].map(|range| Span { range, extent: 0, offset: 0 });
        assert_eq!(without(&spans, vec![38..40, 0..2, 15..16, 16..18]), [range(2, 13), range(18, 2), range(30, 8)]);
    }
}
