//! Answers the calls about files: their blocks, the presence of blocks in buckets, and the sizes of trees.

use super::regions::region_named;
use super::walk;
use super::{Admin, Failure};
use crate::machine::local;
use crate::zones::loans::BlockRequest;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::name::quoted;
use farshore_types::zone::{parse_top_name, split_first};
use farshore_types::{Attr, BlockKey, ErrorKind, Ino, LogIndex, NodeKind, Presence, Query, QueryReply, Role, SliceId};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::admin_client::NO_SUCH_PATH;
use farshore_wire::inventory::{FileBlocks, FilePage, PAGE_BLOCKS, TreeEntry, TreeView, WalkCursor};
use farshore_wire::zone::Crossing;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Most names of a directory that are shown with their sizes, and the time after which the counting ends.
const TREE_NAMES: u32 = 500;
const TREE_US: u64 = 2_000_000;
/// The pause after each page of a tree, in which the node serves its clients.
const TREE_PAUSE: Duration = Duration::from_millis(1);

fn missing(path: &[u8]) -> Failure {
    Failure::Message(format!("{NO_SUCH_PATH} {}; symbolic links are not followed here", quoted(path)))
}

fn file_page(
    kv: &dyn KvRead,
    (path, top): (&[u8], &Attr),
    after: Option<WalkCursor>,
    block_size: u32,
    crossings: &mut Vec<Crossing>,
) -> Result<FilePage, StorageError> {
    let (files, next) = walk::page(kv, top, after, Some(block_size), crossings)?;
    let file = |(names, attr, blocks): walk::Visit| {
        let path = [path.strip_suffix(b"/").unwrap_or(path).to_vec()].into_iter().chain(names).collect::<Vec<_>>();
        FileBlocks {
            path: path.join(&b'/'),
            size: attr.size,
            blocks,
            is_imported: attr.flags.has_any(farshore_types::InodeFlags::IMPORTED),
        }
    };
    Ok(FilePage { index: farshore_meta::header(kv)?.index, files: files.into_iter().map(file).collect(), next })
}

/// Follows a path for a caller who sees only the directory `root`, up to the first junction. The path begins at that directory, or with
/// the hidden name of a top below it. A top outside it is as missing as one that does not exist.
fn reach_within(kv: &dyn KvRead, path: &[u8], root: Ino) -> Result<Option<(Attr, Vec<u8>)>, StorageError> {
    let (top, below) = named_top(kv, path)?.filter(|_| root != Ino::ROOT).unwrap_or((root, path));
    if !farshore_meta::is_within(kv, top, root)? {
        return Ok(None);
    }
    Ok(farshore_meta::resolve_below(kv, top, below)?.ok())
}

/// The top with whose hidden name a path begins, and the rest of the path.
fn named_top<'p>(kv: &dyn KvRead, path: &'p [u8]) -> Result<Option<(Ino, &'p [u8])>, StorageError> {
    let has_zones = farshore_meta::header(kv)?.zones.is_some();
    Ok(split_first(path).filter(|_| has_zones).and_then(|(first, rest)| Some((parse_top_name(first)?.1, rest))))
}

/// Those slices of these blocks that no file below `root` has.
fn slices_outside(kv: &dyn KvRead, blocks: &[BlockKey], root: Ino) -> Result<BTreeSet<SliceId>, StorageError> {
    let mut outside = BTreeSet::from_iter(blocks.iter().map(|block| block.slice).filter(|_| root != Ino::ROOT));
    for slice in outside.clone() {
        for (ino, _) in farshore_meta::slice_owners_after(kv, slice, None, usize::MAX)? {
            if farshore_meta::is_within(kv, ino, root)? {
                outside.remove(&slice);
                break;
            }
        }
    }
    Ok(outside)
}

impl Admin<'_> {
    pub(super) fn inode_at(&self, path: &[u8]) -> Result<Attr, Failure> {
        self.own(self.reach(path)?.0, path)
    }

    /// Refuses a junction, which stands for a tree that this zone does not have.
    fn own(&self, found: Attr, path: &[u8]) -> Result<Attr, Failure> {
        let Some(zone) = self.state.read(|kv| farshore_meta::forward_of(kv, found.ino))? else { return Ok(found) };
        let what = format!("{} lies in zone {zone}", quoted(path));
        Err(Failure::Message(format!("{what}; use a farshore program that knows zones")))
    }

    /// The inode at a path, or the first junction with the rest of the path.
    pub(super) fn reach(&self, path: &[u8]) -> Result<(Attr, Vec<u8>), Failure> {
        self.state.read(|kv| farshore_meta::resolve_in_zone(kv, path))?.map_err(|_| missing(path))
    }

    /// The directory that the operator has named by `flag`. A refusal ends with `fix`.
    pub(super) fn directory_at(&self, flag: &str, path: &str, fix: &str) -> Result<Ino, Failure> {
        match self.state.read(|kv| farshore_meta::resolve_in_zone(kv, path.as_bytes()))? {
            Ok((attr, _)) if attr.kind == NodeKind::Directory => self.own(attr, path.as_bytes()).map(|attr| attr.ino),
            other => Err(Failure::Message(format!("{flag} {path}: {}; {fix}", other.err().unwrap_or(ErrorKind::NotDirectory)))),
        }
    }

    /// Refuses the call if this cluster's state is not a part of the primary's history.
    pub(super) fn check_history(&self) -> Result<(), Failure> {
        let is_apart = |kv: &dyn KvRead| Ok(local::diverged(kv)?.is_some() || crate::machine::history::fork(kv)?.is_some());
        if self.state.read(is_apart)? || matches!(self.state.role()?, Role::Fenced | Role::Retired) {
            return Err(Failure::Message(format!("{} does not follow the primary; see `farshore status`", self.config.region)));
        }
        Ok(())
    }

    pub(super) fn files(&self, path: &[u8], after: Option<WalkCursor>) -> Result<FilePage, Failure> {
        self.check_history()?;
        let (top, block_size) = (self.inode_at(path)?, self.volume()?.block_size);
        Ok(self.state.read(|kv| file_page(kv, (path, &top), after, block_size, &mut vec![]))?)
    }

    /// It finds the path and reads the page in one state, so no transfer comes between them (law 44). `root` is the directory of the caller's token.
    pub(super) fn walk(&self, path: &[u8], after: Option<WalkCursor>, root: Ino) -> Result<AdminAnswer, Failure> {
        self.check_history()?;
        let (block_size, mut crossings) = (self.volume()?.block_size, vec![]);
        let walked = self.state.read(|kv| {
            if let (Some(zone), None) = (farshore_meta::elsewhere(kv, root)?, named_top(kv, path)?) {
                let crossings = vec![Crossing { names: vec![], zone, within: path.to_vec(), after }];
                return Ok(Some(AdminAnswer::Walked { page: None, crossings }));
            }
            let Some((top, rest)) = reach_within(kv, path, root)? else { return Ok(None) };
            if let Some(mut crossing) = walk::crossing(kv, top.ino, vec![], after.clone())? {
                crossing.within.extend(rest);
                return Ok(Some(AdminAnswer::Walked { page: None, crossings: vec![crossing] }));
            }
            let page = Some(file_page(kv, (path, &top), after, block_size, &mut crossings)?);
            Ok(Some(AdminAnswer::Walked { page, crossings }))
        });
        walked?.ok_or_else(|| missing(path))
    }

    /// A mirror also answers for regions that have only a bucket, as of its last entry. A block that no file below `root` has gets the
    /// answer for one that does not exist.
    pub(super) async fn presence(
        &self,
        region: &str,
        index: LogIndex,
        blocks: &[BlockKey],
        root: Ino,
    ) -> Result<AdminAnswer, Failure> {
        self.check_history()?;
        if blocks.len() > PAGE_BLOCKS {
            return Err(Failure::Message(format!("ask for at most {PAGE_BLOCKS} blocks at once")));
        }
        let id = region_named(&self.volume()?, region)?.id;
        let is_behind = self.state.header()?.index < index;
        let outside = self.state.read(|kv| slices_outside(kv, blocks, root))?;
        let states = self.ask_ledgers(id, BlockRequest::Presence, blocks.to_vec()).await?;
        let of_block = |kv: &dyn KvRead, block: &BlockKey| match states.get(block).copied().unwrap_or(Presence::Dropped) {
            _ if outside.contains(&block.slice) => Ok(if is_behind { Presence::Owed } else { Presence::Dropped }),
            // In a mirror, the zone that has lent a slice may be behind this one.
            Presence::Dropped if is_behind || farshore_meta::slice_record(kv, block.slice)?.is_some() => Ok(Presence::Owed),
            presence => Ok(presence),
        };
        Ok(AdminAnswer::Presence { blocks: self.in_ledger(id, |kv| blocks.iter().map(|block| of_block(kv, block)).collect())? })
    }

    /// Counts a page of each subtree in turn, so that a large one leaves time for the others.
    pub(super) async fn tree(&self, path: &[u8], after: Option<Vec<u8>>) -> Result<AdminAnswer, Failure> {
        let top = self.inode_at(path)?;
        let (names, more) = self.state.read(|kv| walk::list(kv, top.ino, after, TREE_NAMES))?;
        let (mut entries, mut unfinished) = (vec![], VecDeque::new());
        for entry in names {
            let (is_directory, files) = (entry.attr.kind == NodeKind::Directory, u64::from(entry.attr.kind == NodeKind::File));
            let bytes = files * entry.attr.size;
            unfinished.extend(is_directory.then_some((entries.len(), entry.attr, None)));
            entries.push(TreeEntry { name: entry.name, is_directory, bytes, files, at_least: is_directory });
        }
        let end = self.host.boot_us() + TREE_US;
        while let Some((at, attr, after)) = unfinished.pop_front().filter(|_| self.host.boot_us() < end) {
            let (files, next) = self.state.read(|kv| walk::page(kv, &attr, after, None, &mut vec![]))?;
            let entry: &mut TreeEntry = &mut entries[at];
            entry.bytes = files.iter().fold(entry.bytes, |sum, (_, attr, _)| sum.saturating_add(attr.size));
            (entry.files, entry.at_least) = (entry.files + files.len() as u64, next.is_some());
            unfinished.extend(next.map(|next| (at, attr, Some(next))));
            self.host.sleep(TREE_PAUSE).await;
        }
        let usage = match self.state.read(|kv| farshore_meta::query(kv, &Query::Usage { ino: top.ino }))? {
            Ok(QueryReply::Usage(view)) => view.tree,
            _ => None,
        };
        Ok(AdminAnswer::Tree(TreeView { entries, more, usage }))
    }
}
