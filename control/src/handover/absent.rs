//! Lists the files whose blocks a region's bucket lacks. Such a block is absent if no bucket that answers has it (law 22).

use super::bounded;
use super::clusters::{Clusters, NEEDED};
use crate::Deployment;
use crate::buckets::Buckets;
use crate::text::{bytes, known};
use farshore_macros::boxed;
use farshore_types::loss::ByteRange;
use farshore_types::topology::RegionSpec;
use farshore_types::{BlockKey, Epoch, LogIndex, VolumeRecord, counted, name};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminError, unexpected};
use farshore_wire::handover::{LackingBlock, LackingCursor};
use futures::stream::{self, StreamExt};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Most blocks that are looked up concurrently.
const AT_ONCE: usize = 32;
/// Most ranges in a cell of a table.
const RANGES_SHOWN: usize = 3;

/// The bytes that one file lacks.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Gaps {
    /// `None` if the file lies too deep for a path.
    pub path: Option<String>,
    pub inode: u64,
    pub bytes: u64,
    pub ranges: Vec<ByteRange>,
}

/// The files with blocks that were added `before` an epoch or else at any time, and are neither in the region's bucket nor `elsewhere`.
/// Returns `None` instead of an error if the cluster cannot list them, because the command has done its main work by then.
pub async fn list(
    clusters: &Clusters,
    region: &RegionSpec,
    before: Option<&Epoch>,
    elsewhere: Option<&Buckets<'_>>,
) -> Option<Vec<Gaps>> {
    let start = |epoch: Option<&Epoch>| epoch.map_or(LogIndex(u64::MAX), |epoch| epoch.start);
    let mut all = blocks(clusters, region, start(before), elsewhere).await?;
    for zone in or_remark(clusters, clusters.further_zones(region).await)? {
        let lineage = or_remark(clusters, zone.standing(region).await.map_err(|error| error.what))?.lineage;
        // A zone may have skipped the epoch.
        let own = before.and_then(|before| lineage.0.iter().find(|epoch| epoch.rank() >= before.rank()));
        all.extend(blocks(&zone, region, start(own), elsewhere).await?);
    }
    Some(by_file(all))
}

fn or_remark<T>(clusters: &Clusters, found: Result<T, impl std::fmt::Display>) -> Option<T> {
    found.inspect_err(|error| clusters.remark(&format!("it is not known which files lack blocks: {error}"))).ok()
}

impl Deployment {
    /// Names the files at or below a path that have absent blocks.
    #[boxed]
    pub(crate) async fn note_absent(&self, record: &VolumeRecord, path: &str) {
        let Ok(clusters) = Clusters::of(self, None) else { return };
        let Ok(observer) = self.observer(None) else { return };
        let Ok(primary) = observer.caller.primary().await else { return };
        let mut files = list(&clusters, primary, None, Some(&Buckets::new(self, record))).await.unwrap_or_default();
        files.retain(|file| file.path.as_ref().is_some_and(|file| name::is_at_or_below(file.as_bytes(), path.as_bytes())));
        if let Some(first) = files.first().and_then(|file| file.path.as_deref()) {
            clusters.remark(&format!(
                "{} at {path} cannot be read whole, because no bucket has some of the blocks; the first is {first}",
                counted(files.len(), "file")
            ));
        }
    }
}

/// Like [`list`], but returns the blocks that one zone has added up to its entry `through` (inclusive).
pub async fn blocks(
    clusters: &Clusters,
    region: &RegionSpec,
    through: LogIndex,
    elsewhere: Option<&Buckets<'_>>,
) -> Option<Vec<LackingBlock>> {
    let mut found = or_remark(clusters, Box::pin(search(clusters, region, through, elsewhere)).await)?;
    let mut names = clusters.observer.path_names(region);
    names.learn_tops(clusters.deployment.zone(), found.iter().filter_map(|block| block.path.as_deref()).collect()).await;
    for block in &mut found {
        if let Some(path) = &mut block.path {
            *path = names.of(clusters.deployment.zone(), path).await;
        }
    }
    Some(found)
}

async fn search(
    clusters: &Clusters,
    region: &RegionSpec,
    through: LogIndex,
    elsewhere: Option<&Buckets<'_>>,
) -> Result<Vec<LackingBlock>, AdminError> {
    let progress = clusters.spinner(&format!("looking for the blocks that {} lacks", region.name));
    let (mut from, mut checked, mut lacking) = (None, 0, vec![]);
    loop {
        let (mut page, next) = lacking_page(clusters, region, from).await?;
        let is_damaged = matches!(from, Some(LackingCursor::Damaged(_) | LackingCursor::WrittenOff(_)));
        let check = |block: BlockKey| async move {
            let is_there = match elsewhere {
                // A damaged object still exists, so only reading it shows whether it is intact.
                Some(buckets) if is_damaged => buckets.has_intact(block).await,
                Some(buckets) => buckets.has(block).await,
                None => false,
            };
            is_there.then_some(block)
        };
        checked += keys_of(&page).len();
        page.retain(|lacking| lacking.added <= through);
        let found: BTreeSet<_> = stream::iter(keys_of(&page)).map(check).buffer_unordered(AT_ONCE).boxed().collect().await;
        page.retain(|lacking| !found.contains(&Some(lacking.block)));
        let fewer = match elsewhere.filter(|_| !page.is_empty()) {
            Some(buckets) => Box::pin(without_found_sources(clusters, region, buckets, &page)).await,
            None => None,
        };
        lacking.extend(fewer.unwrap_or(page));
        progress.set_message(&format!("{} so far", counted(checked, "block")));
        if next.is_none() {
            return Ok(lacking);
        }
        from = next;
    }
}

/// Each block once, however many files have it.
fn keys_of(page: &[LackingBlock]) -> Vec<BlockKey> {
    page.iter().map(|lacking| lacking.block).collect::<BTreeSet<_>>().into_iter().collect()
}

/// A page of the blocks that a region may lack, with all their files, and where the next one begins.
async fn lacking_page(
    clusters: &Clusters,
    region: &RegionSpec,
    from: Option<LackingCursor>,
) -> Result<(Vec<LackingBlock>, Option<LackingCursor>), AdminError> {
    let answer = clusters.ask_with_retry(region, &AdminCall::LackingPage { from }, NEEDED).await?;
    let AdminAnswer::LackingPage { mut blocks, undescribed, next } = answer else { return Err(unexpected(&answer)) };
    if !undescribed.is_empty() {
        blocks.extend(described(clusters, region, &undescribed, vec![]).await?.0);
    }
    Ok((blocks, next))
}

/// What files lack of these blocks, if some blocks of their sources were `found`. Also returns the blocks that are worth a look.
async fn described(
    clusters: &Clusters,
    region: &RegionSpec,
    blocks: &[BlockKey],
    found: Vec<BlockKey>,
) -> Result<(Vec<LackingBlock>, BTreeSet<BlockKey>), AdminError> {
    let (mut lacking, mut sources, mut after) = (vec![], BTreeSet::new(), None);
    loop {
        let call = AdminCall::Lacking { blocks: blocks.to_vec(), found: found.clone(), after };
        let answer = clusters.ask_with_retry(region, &call, NEEDED).await?;
        let AdminAnswer::Lacking { blocks, unproven, next } = answer else { return Err(unexpected(&answer)) };
        lacking.extend(blocks);
        sources.extend(unproven);
        if next.is_none() {
            return Ok((lacking, sources));
        }
        after = next;
    }
}

/// What is left of a page if the buckets are asked for the sources of its blocks too, as a reader does (law 32). `None` if they have no
/// further one, or if the cluster cannot say.
async fn without_found_sources(
    clusters: &Clusters,
    region: &RegionSpec,
    buckets: &Buckets<'_>,
    page: &[LackingBlock],
) -> Option<Vec<LackingBlock>> {
    let blocks = keys_of(page);
    let ask = async |found| described(clusters, region, &blocks, found).await.ok();
    let looks = ask(vec![]).await?.1.into_iter().map(|block| async move { buckets.has(block).await.then_some(block) });
    let found: Vec<_> = stream::iter(looks).buffer_unordered(AT_ONCE).boxed().collect().await;
    let found: Vec<BlockKey> = found.into_iter().flatten().collect();
    if found.is_empty() { None } else { Some(ask(found).await?.0) }
}

pub fn by_file(blocks: Vec<LackingBlock>) -> Vec<Gaps> {
    let gaps = |block: LackingBlock| Gaps {
        path: block.path.as_deref().map(name::text),
        inode: block.ino.number(),
        bytes: 0,
        ranges: block.ranges,
    };
    united(blocks.into_iter().map(gaps))
}

/// Lists each file once. Several zones may have issued the slices of one that has moved.
pub fn united(all: impl IntoIterator<Item = Gaps>) -> Vec<Gaps> {
    let mut files: BTreeMap<u64, Gaps> = BTreeMap::new();
    for gaps in all {
        let file = files.entry(gaps.inode).or_default();
        (file.inode, file.path) = (gaps.inode, gaps.path);
        file.ranges.extend(gaps.ranges);
    }
    let finish = |file: Gaps| {
        let ranges = joined(file.ranges);
        Gaps { bytes: ranges.iter().map(|range| range.length).sum(), ranges, ..file }
    };
    files.into_values().map(finish).collect()
}

/// Sorts the ranges, and merges those that overlap or touch.
pub fn joined(mut ranges: Vec<ByteRange>) -> Vec<ByteRange> {
    ranges.sort_by_key(|range| range.offset);
    ranges.dedup_by(|next, last| {
        let touches = next.offset <= last.offset + last.length;
        if touches {
            last.length = last.length.max(next.offset + next.length - last.offset);
        }
        touches
    });
    ranges
}

/// `0+4096, 8192+10`: offsets and lengths.
pub fn render_ranges(ranges: &[ByteRange]) -> String {
    let shown = ranges.iter().take(RANGES_SHOWN).map(|range| format!("{}+{}", range.offset, range.length));
    let more = (ranges.len() > RANGES_SHOWN).then(|| format!("and {} more", ranges.len() - RANGES_SHOWN));
    shown.chain(more).collect::<Vec<_>>().join(", ")
}

/// `2 (8.0 MiB)`.
pub fn count(files: Option<&[Gaps]>) -> String {
    match files {
        None => "unknown".to_owned(),
        Some([]) => "0".to_owned(),
        Some(files) => format!("{} ({})", files.len(), bytes(files.iter().map(|file| file.bytes).sum())),
    }
}

/// Renders the first files. `all` names the command or option that lists all of them.
pub fn table(files: Option<&[Gaps]>, all: &str) -> String {
    bounded(&["INODE", "LACKS", "OFFSET+LENGTH", "PATH"], files.unwrap_or_default(), all, |file| {
        vec![file.inode.to_string(), bytes(file.bytes), render_ranges(&file.ranges), known(file.path.as_deref(), str::to_owned)]
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{BlockKey, Ino, SliceId};

    fn block(ino: u64, offset: u64) -> LackingBlock {
        LackingBlock {
            block: BlockKey { slice: SliceId(1), index: 0, size: 10 },
            added: LogIndex(1),
            ino: Ino(ino),
            path: Some(b"/a\n\x1b[2J\xff".to_vec()),
            ranges: vec![ByteRange { offset, length: 10 }],
        }
    }

    #[test]
    fn a_file_is_listed_once_and_each_byte_counts_once() {
        let files = by_file(vec![block(2, 50), block(3, 0), block(2, 10), block(2, 0), block(2, 10)]);
        assert_eq!(render_ranges(&files[0].ranges), "0+20, 50+10");
        assert_eq!([count(Some(&files)), count(None)], ["2 (40 B)", "unknown"]);
    }

    #[test]
    fn a_long_table_is_cut_and_its_names_are_escaped() {
        let text = table(Some(&by_file((0..100).map(|ino| block(ino, 0)).collect())), "--json");
        assert_eq!(text.lines().count(), 42);
        assert!(text.ends_with("/a\\n\\033[2J\\377\n... and 60 more; --json lists all\n"), "{text}");
    }
}
