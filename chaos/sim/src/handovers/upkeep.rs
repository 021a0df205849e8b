//! Clients that append, merge and salvage, and the check of law 32.
//!
//! In these worlds all writes are whole pages of chunk 0. The content of a page is the id of the slice with which a program wrote it, and
//! 0 for zeros. A client copies the contents that it reads, so the contents never depend on the sources that apply records.

use super::world::{BLOCK_SIZE, DATA_REGION, REGIONS, World};
use super::{Checked, Fault};
use farshore_meta::kv::{KvRead, Store};
use farshore_types::{
    BlockKey, ChunkRange, EndangeredSlice, ExtentView, Ino, LogIndex, Merge, Op, Provenance, Query, QueryReply, Salvage, Slice,
    SliceId, blocks_of, visible_spans,
};
use std::collections::{BTreeMap, BTreeSet};

pub const PAGE: u32 = BLOCK_SIZE / 4;
/// Writes begin in so many first pages of a file.
const PAGES: u64 = 12;
pub const ZEROS: SliceId = SliceId::HOLE;

/// The content of each page of each slice that was ever uploaded.
pub type Contents = BTreeMap<SliceId, Vec<SliceId>>;

pub fn extents(kv: &dyn KvRead, ino: Ino) -> Checked<Vec<ExtentView>> {
    Ok(if let Ok(QueryReply::Slices(views)) = farshore_meta::query(kv, &Query::Slices { ino, chunk: 0 })? {
        views
    } else {
        vec![]
    })
}

/// The pages that these extents show of slices: the number of each in the file, its slice, and its offset in the slice.
pub fn pages(views: &[ExtentView]) -> Vec<(u32, &Slice, u32)> {
    let spans = visible_spans(views).into_iter().filter(|span| views[span.extent].slice.id != SliceId::HOLE);
    let each = spans.flat_map(|span| (0..span.range.length / PAGE).map(move |n| (span, n)));
    each.map(|(span, n)| (span.range.position / PAGE + n, &views[span.extent].slice, span.offset + n * PAGE)).collect()
}

/// Joins the numbers of pages, which are in order, to ranges.
fn ranges(pages: impl IntoIterator<Item = u32>) -> Vec<ChunkRange> {
    let mut ranges: Vec<ChunkRange> = vec![];
    for position in pages.into_iter().map(|page| page * PAGE) {
        match ranges.last_mut() {
            Some(last) if last.end() == position => last.length += PAGE,
            _ => ranges.push(ChunkRange { position, length: PAGE }),
        }
    }
    ranges
}

impl World {
    /// Uploads a salvage, a merge, an append or a write, and returns its commit.
    pub fn write_pages(&mut self, region: usize, kv: &dyn KvRead, ino: Ino, id: SliceId) -> Checked<Op> {
        if let Some(op) = self.salvage(region, kv, id)? {
            return Ok(op);
        }
        if let Some(op) = self.merge(region, kv, id)? {
            return Ok(op);
        }
        let newest =
            extents(kv, ino)?.pop().filter(|last| last.slice.id != SliceId::HOLE && last.ranges.len() == 1 && !last.is_partial());
        if let Some(last) = newest.filter(|_| self.dice.chance(400)) {
            let content = [self.contents[&last.slice.id].as_slice(), &[id]].concat();
            let slice = self.upload_pages(region, id, last.ranges[0].position, content);
            return Ok(Op::CommitAppend { ino, slice, replaced: vec![last.slice.id], clear_set_id: false });
        }
        let (position, content) = (self.dice.below(PAGES) as u32 * PAGE, vec![id; self.dice.between(1, PAGES) as usize]);
        Ok(Op::CommitSlices { ino, slices: vec![self.upload_pages(region, id, position, content)], clear_set_id: false })
    }

    /// Uploads a page that the cluster puts at the file's end, and returns its commit.
    pub fn append_page(&mut self, region: usize, ino: Ino, id: SliceId) -> Op {
        Op::AppendSlices { ino, slices: vec![self.upload_pages(region, id, 0, vec![id])], clear_set_id: false }
    }

    pub fn upload_pages(&mut self, region: usize, id: SliceId, position: u32, content: Vec<SliceId>) -> farshore_types::NewSlice {
        let size = content.len() as u32 * PAGE;
        self.contents.insert(id, content);
        self.upload(region, id, (0, position), size)
    }

    /// Merges the extents of a marked chunk up to a random one, with the gaps between them.
    fn merge(&mut self, region: usize, kv: &dyn KvRead, id: SliceId) -> Checked<Option<Op>> {
        let Some(marked) = self.dice.pick(&farshore_meta::crowded_chunks(kv, None, usize::MAX)?) else { return Ok(None) };
        let mut views = extents(kv, marked.ino)?;
        views.truncate(views.len() - usize::from(views.len() > 2 && self.dice.chance(300)));
        let shown: BTreeMap<u32, SliceId> = pages(&views)
            .into_iter()
            .map(|(page, slice, offset)| (page, self.contents[&slice.id][(offset / PAGE) as usize]))
            .collect();
        let (Some(first), Some(last)) = (shown.keys().next().copied(), shown.keys().last().copied()) else { return Ok(None) };
        let content = (first..=last).map(|page| shown.get(&page).copied().unwrap_or(ZEROS)).collect();
        let checksums = self.upload_pages(region, id, 0, content).checksums;
        let (ranges, first, last) = (ranges(first..=last), views[0].order, views[views.len() - 1].order);
        Ok(Some(Op::Merge(Merge { ino: marked.ino, chunk: 0, since: marked.since, first, last, id, ranges, checksums })))
    }

    /// Copies the pages of an endangered slice that the client's own bucket gives.
    fn salvage(&mut self, region: usize, kv: &dyn KvRead, id: SliceId) -> Checked<Option<Op>> {
        let Some(EndangeredSlice { ino, slice: of, .. }) =
            self.dice.pick(&farshore_primary::sources::endangered(kv, None, Ino::ROOT)?.0)
        else {
            return Ok(None);
        };
        let (views, mut saved) = (extents(kv, ino)?, BTreeMap::new());
        for (page, slice, offset) in pages(&views).into_iter().filter(|(_, slice, _)| slice.id == of) {
            saved.extend(self.read_page(region, kv, slice, offset)?.map(|content| (page, content)));
        }
        if saved.is_empty() {
            return Ok(None);
        }
        let checksums = self.upload_pages(region, id, 0, saved.values().copied().collect()).checksums;
        Ok(Some(Op::Salvage(Salvage { ino, chunk: 0, of, id, ranges: ranges(saved.into_keys()), checksums })))
    }

    /// What a reader gets for a page of a live slice from one bucket alone; `None` is EIO.
    pub fn read_page(&self, region: usize, kv: &dyn KvRead, slice: &Slice, mut offset: u32) -> Checked<Option<SliceId>> {
        let mut slice = slice.clone();
        let mut added = farshore_meta::slice_record(kv, slice.id)?.ok_or("a file shows a slice that is not live")?.added;
        loop {
            let block: Option<BlockKey> = blocks_of(slice.id, slice.size, BLOCK_SIZE).nth((offset / BLOCK_SIZE) as usize);
            if self.buckets[region].objects.contains(&block.ok_or("law 32: a source is too short")?) {
                return Ok(Some(self.contents[&slice.id][(offset / PAGE) as usize]));
            }
            let sources = farshore_meta::sources(kv, slice.id, added)?.filter(|sources| match self.fault {
                Some(Fault::SourcesIgnored) => false,
                Some(Fault::RepackWithoutSources) => sources.ino != Ino::ROOT,
                _ => true,
            });
            let Some(sources) = sources else { return Ok(None) };
            match sources.split(offset..offset + PAGE)[0].1 {
                Provenance::Original => return Ok(None),
                Provenance::Zeros => return Ok(Some(ZEROS)),
                Provenance::Copied(source, at) => (slice, added, offset) = (source.slice.clone(), source.added, at),
            }
        }
    }

    /// Reads every file as if each region were promoted now, at its metadata and with its own bucket alone.
    pub fn check_upkeep(&mut self) -> Checked {
        for region in 0..REGIONS {
            let Some(recoverable) = self.synced_entry(region)? else { continue };
            let cluster = &self.clusters[if region == DATA_REGION { self.oracle.winner.author() } else { region }];
            let until = cluster.log.iter().take_while(|entry| entry.index <= recoverable.index);
            let old: BTreeSet<SliceId> = until.flat_map(|entry| entry.added.iter().copied()).collect();
            let (store, head) = (cluster.store.clone(), cluster.head());
            let kv = store.read()?;
            for ino in head.paths.keys() {
                for (page, slice, offset) in pages(&extents(&*kv, *ino)?) {
                    let content = self.contents[&slice.id][(offset / PAGE) as usize];
                    let place = || format!("page {page} of inode {ino} at {head} in @{region}");
                    match self.read_page(region, &*kv, slice, offset)? {
                        Some(read) if read != content => return Err(format!("law 32: {} shows older bytes", place()).into()),
                        None if old.contains(&content) => {
                            return Err(format!("law 32: {} is unchanged since {recoverable}, and unreadable", place()).into());
                        }
                        None => self.report.events.insert("changed page unreadable"),
                        Some(_) if self.has_all_of(region, slice) => false,
                        Some(_) if region == DATA_REGION => self.report.events.insert("page from a source in the data region"),
                        Some(_) => self.report.events.insert("page from a source"),
                    };
                }
            }
        }
        Ok(())
    }

    fn has_all_of(&self, region: usize, slice: &Slice) -> bool {
        blocks_of(slice.id, slice.size, BLOCK_SIZE).all(|block| self.buckets[region].objects.contains(&block))
    }

    /// The limit that sources put on deletions, unless a fault lifts it.
    pub fn sources_limit(&self, kv: &dyn KvRead) -> Checked<LogIndex> {
        let is_lifted = self.fault == Some(Fault::SourcesDeleted);
        Ok(if is_lifted { LogIndex(u64::MAX) } else { farshore_primary::sources::deletion_limit(kv)? })
    }
}
