//! Reads the bytes of a slice that no bucket gives from the older slices that it was copied from (law 32).
//!
//! A source may be a copy itself, so the search goes back level by level. Bytes that a program wrote with an unreadable slice have no
//! source. They are reported as lost, and never filled with what lay there before.

use super::blocks::Access;
use crate::layout::{BlockRead, Fragment, by_block};
use crate::volume::Volume;
use farshore_types::{Ino, LogIndex, Query, QueryReply, SliceId, Sources};
use futures::StreamExt;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

/// Most slices whose sources are remembered. Those that were not used lately are asked for again (law 27).
const SLICES_MAX: usize = 256;
/// Most blocks read at once. Sources are mostly small.
const PARALLEL_MAX: usize = 16;

/// The sources of the slices of which a block could not be read. Readers go to these first, since a dead bucket is slow to fail.
#[derive(Debug)]
pub(in crate::volume) struct KnownSources(quick_cache::sync::Cache<SliceId, Arc<Sources>>);

impl Default for KnownSources {
    fn default() -> KnownSources {
        KnownSources(quick_cache::sync::Cache::new(SLICES_MAX))
    }
}

impl KnownSources {
    pub fn has_any_of(&self, fragments: &[Fragment]) -> bool {
        fragments.iter().any(|fragment| self.0.contains_key(&fragment.block.key.slice))
    }
}

/// The result of [`Volume::gather`].
#[derive(Debug, Default)]
pub(in crate::volume) struct Gathered {
    /// The ranges of the buffer that could not be filled, in no order.
    pub lost: Vec<Range<u32>>,
    /// Whether some bytes came from sources.
    pub fell_back: bool,
}

impl Volume {
    /// The sources of a slice that cannot be read. `added` is given if the slice is a source itself. `None` also without an answer.
    pub(in crate::volume) async fn sources_of(&self, ino: Ino, slice: SliceId, added: Option<LogIndex>) -> Option<Arc<Sources>> {
        if let Some(known) = self.sources.0.get(&slice) {
            return Some(known);
        }
        let found = |reply| if let QueryReply::Sources(sources) = reply { sources } else { None };
        let (mut sources, issuer) =
            (found(self.session.query(Query::Sources { ino, slice, added }).await.ok()?), self.session.issuer_of(slice));
        // The zone of a moved file may have forgotten what the issuer still keeps for a region without a cluster. `added` may be of either.
        for added in [None, added].into_iter().take(1 + usize::from(added.is_some())) {
            if sources.is_none() && issuer != self.session.zone_of(ino.0) && !self.session.grant().is_confined() {
                sources = found(self.session.query_zone(issuer, Query::Sources { ino: Ino::ROOT, slice, added }).await.ok()?);
            }
        }
        let sources = Arc::new(sources?);
        self.uploads.stores().keeper.learn_sources(slice, &sources);
        self.sources.0.insert(slice, sources.clone());
        Some(sources)
    }

    /// Copies the fragments into `out`, which holds zeros, from their blocks or from their sources.
    pub(in crate::volume) async fn gather(&self, ino: Ino, fragments: Vec<Fragment>, out: &mut [u8], access: Access) -> Gathered {
        let first = self.gather_with(ino, fragments.clone(), out, (access, true)).await;
        if first.lost.is_empty() {
            return first;
        }
        // Sources are deleted once their copy has arrived, and a copy may be there whose sources never were.
        let second = self.gather_with(ino, fragments.clone(), out, (access, false)).await;
        if second.lost.is_empty() && !second.fell_back {
            fragments.iter().for_each(|fragment| drop(self.sources.0.remove(&fragment.block.key.slice)));
        }
        second
    }

    /// With `skips_failed`, a slice whose sources are known is not read itself.
    async fn gather_with(&self, ino: Ino, mut level: Vec<Fragment>, out: &mut [u8], how: (Access, bool)) -> Gathered {
        let (access, skips_failed) = how;
        let (mut gathered, mut added) = (Gathered::default(), HashMap::new());
        // A source is older than its copy, so this ends.
        while !level.is_empty() {
            level.sort_unstable();
            let (mut failed, mut older) = (Vec::new(), Vec::new());
            let wanted: Vec<BlockRead<'_>> = by_block(&level).collect();
            let read = |(number, of): (usize, &BlockRead<'_>)| {
                let (blocks, block, range) = (self.blocks.clone(), of.block, of.range.clone());
                let needed = of.needed();
                let is_skipped = skips_failed && self.sources.0.contains_key(&block.key.slice);
                async move { (number, if is_skipped { None } else { blocks.read_needed((block, range), needed, access).await.ok() }) }
            };
            let reads: Vec<_> = wanted.iter().enumerate().map(read).collect();
            let mut reads = futures::stream::iter(reads).buffer_unordered(PARALLEL_MAX);
            while let Some((number, data)) = reads.next().await {
                match data {
                    Some(data) => wanted[number].copy(&data, out),
                    None => failed.push(number),
                }
            }
            for number in failed {
                let slice = wanted[number].block.key.slice;
                let sources = self.sources_of(ino, slice, added.get(&slice).copied()).await;
                added.extend(sources.iter().flat_map(|it| &it.slices).map(|source| (source.slice.id, source.added)));
                for fragment in wanted[number].fragments() {
                    let (found, lost) = fragment.trace(sources.as_deref(), self.record.block_size);
                    gathered.fell_back |= lost.iter().map(Range::len).sum::<usize>() < fragment.length as usize;
                    gathered.lost.extend(lost);
                    older.extend(found);
                }
            }
            level = older;
        }
        gathered
    }
}
