//! Compares a bucket's listing with metadata (laws 15, 17).
//!
//! A worker lists the objects in the order of their names and delivers the names in pages. The comparer collects them by
//! directory `chunks/A/B/`, which holds the blocks of 1,000 slice ids. It reads metadata only after a directory was listed,
//! so that an object that was committed during the listing is not reported as unknown. Directories are contiguous in the
//! order of names, but that order is not numeric (`10` comes before `2`). The comparer therefore remembers finished
//! directories as ranges. Live slices outside of the ranges have no object at all, and [`Comparer::sweep`] finds them
//! afterwards.
//!
//! Memory holds one directory, the ranges, the owed blocks and one page, each with a bound. If a bound is exceeded, the run is partial, and
//! nothing beyond the bound is reported as missing.

use super::state::Finding;
use crate::ledger::history::history;
use crate::ledger::owed::{owed_from, owed_since};
use crate::ledger::writeoff::is_written_off;
use crate::slices::{self, LiveSlice};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, BucketIdentity, LogIndex, SliceId};
use std::collections::{BTreeMap, BTreeSet};

/// Slice ids per directory.
pub const GROUP_SLICES: u64 = 1000;
/// The most objects kept for one directory: 1,000 slices of 64 MiB in the smallest blocks. A larger directory is not compared.
pub const GROUP_OBJECTS_MAX: usize = 1000 * 1024;
/// The most names in one page.
pub const PAGE_NAMES_MAX: usize = 10_000;
/// The most ranges of finished directories. Beyond it the comparer does not look for directories without objects.
pub const RANGES_MAX: usize = 1 << 20;
/// The most owed blocks that a run remembers. They are the oldest, which are copied first. A later one that arrives during the listing may
/// be reported as missing, and is then repaired without need.
const OWED_MAX: usize = 65_536;

/// The name and the size of one object of a listing. An archived object has no size, because none of its bytes can be read.
pub type Listed = (String, Option<u64>);

/// Why a page was refused. The listing restarts after [`Comparer::resume_after`].
#[derive(Debug, thiserror::Error)]
pub enum CompareError {
    #[error("the listing names `{name}` after `{after}`: it is not in order")]
    OutOfOrder { name: String, after: String },
    #[error("a page of {0} names is larger than {PAGE_NAMES_MAX}")]
    PageTooLarge(usize),
    #[error("the listing continues after its end")]
    AfterEnd,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

struct Group {
    directory: u64,
    objects: Vec<(BlockKey, Option<u64>)>,
    overflowed: bool,
}

/// The comparison of one run, in the leader's memory.
pub struct Comparer {
    begin: LogIndex,
    block_size: u32,
    /// The blocks that were owed when the run began.
    owed: BTreeSet<BlockKey>,
    last: Option<String>,
    group: Option<Group>,
    /// Finished directories: first -> last, inclusive. The ranges are disjoint.
    finished: BTreeMap<u64, u64>,
    listed: u64,
    partial: bool,
    ended: bool,
    /// The slice id from which the sweep continues; `None` when it is done.
    sweep_from: Option<SliceId>,
}

impl Comparer {
    /// For the run that began at `begin`. Blocks that were added later are not reported as missing.
    pub fn new(begin: LogIndex, block_size: u32) -> Comparer {
        assert!(block_size > 0, "a volume's block size is never 0");
        Comparer {
            begin,
            block_size,
            owed: BTreeSet::new(),
            last: None,
            group: None,
            finished: BTreeMap::new(),
            listed: 0,
            partial: false,
            ended: false,
            sweep_from: Some(SliceId(0)),
        }
    }

    /// Remembers the blocks that the ledger is owed now, before the listing begins. Such a block may arrive after its page was listed and
    /// before that page is compared, so it is never reported as missing.
    pub fn excusing_owed(self, kv: &dyn KvRead) -> Result<Comparer, StorageError> {
        let owed = owed_from(kv, (LogIndex(0), None), OWED_MAX)?;
        Ok(Comparer { owed: owed.into_iter().map(|(_, block, _)| block).collect(), ..self })
    }

    /// The name after which another worker continues the listing if the first one is lost.
    pub fn resume_after(&self) -> Option<&str> {
        self.last.as_deref()
    }

    /// The number of objects seen, without those of other zones.
    pub fn listed(&self) -> u64 {
        self.listed
    }

    /// The number of ranges of finished directories, at most [`RANGES_MAX`].
    pub fn ranges(&self) -> usize {
        self.finished.len()
    }

    /// Whether a bound was exceeded, so that something was not compared.
    pub fn is_partial(&self) -> bool {
        self.partial
    }

    /// Takes a page. `end` marks the last one. `kv` must have been read after the page was delivered. A refused page changes
    /// nothing.
    pub fn page(&mut self, kv: &dyn KvRead, page: &[Listed], end: bool) -> Result<Vec<Finding>, CompareError> {
        self.check_page(page)?;
        let mut findings = Vec::new();
        let header = farshore_meta::header(kv)?;
        for (name, size) in page {
            let block = BlockKey::parse(name);
            // All zones share the bucket. Each object counts in one of them, and one that is no block counts in zone 0.
            if !block.as_ref().map_or(header.zone().is_first(), |block| header.owns_slice(block.slice)) {
                continue;
            }
            self.listed += 1;
            match block {
                Ok(block) => self.object(kv, block, *size, &mut findings)?,
                Err(_) if name == BucketIdentity::OBJECT => {}
                Err(_) => findings.push(Finding::Foreign { name: name.clone(), size: size.unwrap_or(0) }),
            }
        }
        if let Some((name, _)) = page.last() {
            self.last = Some(name.clone());
        }
        if end {
            self.finish_group(kv, &mut findings)?;
            self.ended = true;
        }
        Ok(findings)
    }

    fn check_page(&self, page: &[Listed]) -> Result<(), CompareError> {
        if self.ended {
            return Err(CompareError::AfterEnd);
        }
        if page.len() > PAGE_NAMES_MAX {
            return Err(CompareError::PageTooLarge(page.len()));
        }
        let mut after = self.last.as_deref();
        for (name, _) in page {
            if let Some(after) = after.filter(|after| *after >= name.as_str()) {
                return Err(CompareError::OutOfOrder { name: name.clone(), after: after.to_owned() });
            }
            after = Some(name);
        }
        Ok(())
    }

    fn object(
        &mut self,
        kv: &dyn KvRead,
        block: BlockKey,
        size: Option<u64>,
        findings: &mut Vec<Finding>,
    ) -> Result<(), StorageError> {
        let directory = block.slice.0 / GROUP_SLICES;
        if self.group.as_ref().is_some_and(|group| group.directory != directory) {
            self.finish_group(kv, findings)?;
        }
        let group = self.group.get_or_insert_with(|| Group { directory, objects: Vec::new(), overflowed: false });
        if group.objects.len() < GROUP_OBJECTS_MAX {
            group.objects.push((block, size));
        } else {
            group.overflowed = true;
        }
        Ok(())
    }

    fn finish_group(&mut self, kv: &dyn KvRead, findings: &mut Vec<Finding>) -> Result<(), StorageError> {
        let Some(mut group) = self.group.take() else { return Ok(()) };
        self.remember(group.directory);
        if group.overflowed {
            self.partial = true;
            return Ok(());
        }
        group.objects.sort_unstable();
        self.compare(kv, group.directory, &group.objects, findings)
    }

    /// Marks a directory as finished, and joins its range with its neighbours.
    fn remember(&mut self, directory: u64) {
        let mut range = (directory, directory);
        if let Some((&first, &last)) = self.finished.range(..=directory).next_back() {
            if last >= directory {
                return;
            }
            if last + 1 == directory {
                range.0 = first;
            }
        }
        if let Some(last) = directory.checked_add(1).and_then(|next| self.finished.remove(&next)) {
            range.1 = last;
        }
        if self.finished.len() >= RANGES_MAX && !self.finished.contains_key(&range.0) {
            self.partial = true;
            return;
        }
        self.finished.insert(range.0, range.1);
    }

    /// Compares one directory's objects, in order of blocks, with the live slices of its ids.
    fn compare(
        &self,
        kv: &dyn KvRead,
        directory: u64,
        objects: &[(BlockKey, Option<u64>)],
        findings: &mut Vec<Finding>,
    ) -> Result<(), StorageError> {
        let (from, to) = group_bounds(directory);
        let mut objects = objects.iter().peekable();
        for slice in slices::live_slices_in(kv, from, to, GROUP_SLICES as usize)? {
            for block in slice.blocks(self.block_size) {
                while let Some((other, found)) = objects.next_if(|(other, _)| *other < block) {
                    findings.push(Finding::Unknown { block: *other, found: found.unwrap_or(0) });
                }
                match objects.next_if(|(other, _)| *other == block) {
                    Some((_, Some(found))) if *found == u64::from(slice.stored_length(block)) => {}
                    Some((_, Some(found))) => findings.push(Finding::WrongSize { block, found: *found }),
                    _ if !self.is_missing(kv, &slice, block)? => {}
                    Some((_, None)) => findings.push(Finding::Archived(block)),
                    None => findings.push(Finding::Missing(block)),
                }
            }
        }
        findings.extend(objects.map(|(block, found)| Finding::Unknown { block: *block, found: found.unwrap_or(0) }));
        Ok(())
    }

    /// Whether an unlisted or archived block should be in the bucket. Apply checks this again ([`crate::LocalOp::FullSyncFindings`]).
    fn is_missing(&self, kv: &dyn KvRead, slice: &LiveSlice, block: BlockKey) -> Result<bool, StorageError> {
        let was_due = slice.added <= self.begin && !self.owed.contains(&block);
        let expected = was_due && owed_since(kv, block)?.is_none() && !is_written_off(kv, block)?;
        Ok(expected && !history(kv)?.hides(slice.id, slice.added))
    }

    /// After the end of the listing, checks at most `groups` more directories without any object. Returns `None` when it is
    /// done. If a bound was exceeded it reports nothing, since unknown objects are not missing ones.
    pub fn sweep(&mut self, kv: &dyn KvRead, groups: usize) -> Result<Option<Vec<Finding>>, StorageError> {
        assert!(self.ended, "the sweep comes after the end of the listing");
        if self.partial {
            self.sweep_from = None;
        }
        if self.sweep_from.is_none() {
            return Ok(None);
        }
        let mut findings = Vec::new();
        for _ in 0..groups.max(1) {
            let Some(from) = self.sweep_from else { break };
            let Some(slice) = slices::live_slices_in(kv, from, None, 1)?.pop() else {
                self.sweep_from = None;
                break;
            };
            let directory = slice.id.0 / GROUP_SLICES;
            let covered = self.finished.range(..=directory).next_back().filter(|(_, last)| **last >= directory);
            let through = match covered {
                Some((_, last)) => *last,
                None => {
                    self.compare(kv, directory, &[], &mut findings)?;
                    directory
                }
            };
            self.sweep_from = group_bounds(through).1;
        }
        Ok(Some(findings))
    }
}

/// The slice ids of a directory: from (inclusive), to (exclusive). `to` is `None` for the last directory.
fn group_bounds(directory: u64) -> (SliceId, Option<SliceId>) {
    let from = directory * GROUP_SLICES;
    (SliceId(from), from.checked_add(GROUP_SLICES).map(SliceId))
}
