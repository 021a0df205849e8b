//! Walks a tree a page at a time, each page in one state. A cursor is a path, so it stays valid whatever changes between two pages.

use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::top_name;
use farshore_types::{Attr, BlockKey, DirEntry, Ino, InodeFlags, NodeKind, Query, QueryReply, SliceId, blocks_of};
use farshore_wire::inventory::{PAGE_BLOCKS, WalkCursor};
use farshore_wire::zone::Crossing;
use std::collections::VecDeque;

/// Most inodes that one page visits, and most chunks that it reads. Clients' requests wait meanwhile.
pub const PAGE_INODES: usize = 1024;
/// A page ends when its paths have so many bytes.
const PATH_BYTES: usize = 1 << 20;
/// Names that are read from a directory at once.
const NAMES: u32 = 64;

/// A regular file in a page: its path from where the walk began, and some of its blocks.
pub type Visit = (Vec<Vec<u8>>, Attr, Vec<BlockKey>);

/// A directory on the way from the top to the present inode.
struct Level {
    ino: Ino,
    /// The last name that was visited in it.
    after: Option<Vec<u8>>,
    unvisited: VecDeque<DirEntry>,
    more: bool,
}

impl Level {
    fn new(ino: Ino, after: Option<Vec<u8>>) -> Level {
        Level { ino, after, unvisited: VecDeque::new(), more: true }
    }

    fn next(&mut self, kv: &dyn KvRead) -> Result<Option<Attr>, StorageError> {
        if self.unvisited.is_empty() && self.more {
            let (entries, more) = list(kv, self.ino, self.after.clone(), NAMES)?;
            (self.unvisited, self.more) = (entries.into(), more);
        }
        let Some(entry) = self.unvisited.pop_front() else { return Ok(None) };
        self.after = Some(entry.name);
        Ok(Some(entry.attr))
    }
}

/// Some entries of a directory, and whether more follow.
pub fn list(kv: &dyn KvRead, ino: Ino, after: Option<Vec<u8>>, limit: u32) -> Result<(Vec<DirEntry>, bool), StorageError> {
    Ok(match farshore_meta::query(kv, &Query::ReadDir { ino, after, limit })? {
        Ok(QueryReply::Entries { entries, more }) => (entries, more),
        _ => (vec![], false),
    })
}

fn attributes(kv: &dyn KvRead, query: &Query) -> Result<Option<Attr>, StorageError> {
    Ok(if let Ok(QueryReply::Attr(attr)) = farshore_meta::query(kv, query)? { Some(attr) } else { None })
}

/// The way into the zone of a junction's top. `None` for any other inode.
pub fn crossing(
    kv: &dyn KvRead,
    junction: Ino,
    names: Vec<Vec<u8>>,
    after: Option<WalkCursor>,
) -> Result<Option<Crossing>, StorageError> {
    let within = [b"/", &top_name(farshore_meta::header(kv)?.zone(), junction)[..]].concat();
    Ok(farshore_meta::forward_of(kv, junction)?.map(|zone| Crossing { names, zone, within, after }))
}

/// The next regular files at and below `top`, and where the next page begins. Their blocks are listed if `block_size` is given.
/// `crossings` gets the trees that lie in other zones, each once in a walk.
pub fn page(
    kv: &dyn KvRead,
    top: &Attr,
    after: Option<WalkCursor>,
    block_size: Option<u32>,
    crossings: &mut Vec<Crossing>,
) -> Result<(Vec<Visit>, Option<WalkCursor>), StorageError> {
    let WalkCursor { names, mut within } = after.unwrap_or(WalkCursor { names: vec![], within: Some((0, 0)) });
    let (mut levels, mut at) = (vec![], Some(top.clone()));
    for (depth, name) in names.iter().enumerate() {
        let Some(directory) = at.take().filter(|attr| attr.kind == NodeKind::Directory) else { break };
        if directory.flags.has_any(InodeFlags::JUNCTION) {
            let rest = WalkCursor { names: names[depth..].to_vec(), within };
            crossings.extend(crossing(kv, directory.ino, names[..depth].to_vec(), Some(rest))?);
            break;
        }
        at = attributes(kv, &Query::Lookup { parent: directory.ino, name: name.clone() })?;
        levels.push(Level::new(directory.ino, Some(name.clone())));
    }
    let path = |levels: &[Level]| levels.iter().filter_map(|level| level.after.clone()).collect::<Vec<_>>();
    let (mut files, mut budget) = (vec![], PageBudget { reads: PAGE_INODES, blocks: PAGE_BLOCKS, bytes: PATH_BYTES });
    loop {
        match (at.take(), within.take()) {
            // If the page ends here, the next one begins with this directory.
            (Some(attr), _) if attr.flags.has_any(InodeFlags::JUNCTION) && budget.reads > 0 => {
                crossings.extend(crossing(kv, attr.ino, path(&levels), None)?);
            }
            (Some(attr), _) if attr.kind == NodeKind::Directory => levels.push(Level::new(attr.ino, None)),
            (Some(attr), Some(from)) if attr.kind == NodeKind::File => {
                let mut blocks = vec![];
                if let Some(block_size) = block_size {
                    within = budget.take_blocks(kv, attr.ino, from, block_size, &mut blocks)?;
                }
                let names = path(&levels);
                budget.bytes = budget.bytes.saturating_sub(names.iter().map(Vec::len).sum());
                files.push((names, attr, blocks));
            }
            _ => {}
        }
        if within.is_some() || budget.reads == 0 || budget.blocks == 0 || budget.bytes == 0 {
            return Ok((files, Some(WalkCursor { names: path(&levels), within })));
        }
        while at.is_none() {
            let Some(level) = levels.last_mut() else { return Ok((files, None)) };
            at = level.next(kv)?;
            levels.pop_if(|_| at.is_none());
        }
        (within, budget.reads) = (Some((0, 0)), budget.reads - 1);
    }
}

/// The remaining budget of a page.
struct PageBudget {
    reads: usize,
    blocks: usize,
    bytes: usize,
}

impl PageBudget {
    /// Adds a file's blocks, from a chunk and a number of its blocks on. Returns where to go on if the budget does not cover all.
    fn take_blocks(
        &mut self,
        kv: &dyn KvRead,
        ino: Ino,
        (mut chunk, mut skipped): (u32, usize),
        block_size: u32,
        blocks: &mut Vec<BlockKey>,
    ) -> Result<Option<(u32, usize)>, StorageError> {
        loop {
            let Ok(QueryReply::Slices(extents)) = farshore_meta::query(kv, &Query::Slices { ino, chunk })? else {
                return Ok(None);
            };
            let slices = extents.iter().map(|extent| &extent.slice).filter(|slice| slice.id != SliceId::HOLE);
            let all: Vec<BlockKey> = slices.flat_map(|slice| blocks_of(slice.id, slice.size, block_size)).skip(skipped).collect();
            // A position within a chunk means nothing once that is compacted. So only a chunk that is larger than a page is split.
            if all.len() > self.blocks && self.blocks < PAGE_BLOCKS {
                return Ok(Some((chunk, skipped)));
            }
            for block in all {
                if self.blocks == 0 {
                    return Ok(Some((chunk, skipped)));
                }
                blocks.push(block);
                (self.blocks, skipped) = (self.blocks - 1, skipped + 1);
            }
            let Some(next) = farshore_meta::next_chunk(kv, ino, chunk)? else { return Ok(None) };
            if self.reads == 0 {
                return Ok(Some((next, 0)));
            }
            (chunk, skipped, self.reads) = (next, 0, self.reads - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{NewNode, NewSlice, Op, RegionId, Reply};

    #[tokio::test]
    async fn pages_have_each_file_and_block_once_also_if_the_cursor_s_directory_is_removed() {
        let (node, _) = fake::node(0);
        let big = fake::write(&node, fake::volume(), RegionId(0), 1).await;
        let mut sequence = 3;
        let mut ask = async |op| {
            sequence += 1;
            fake::ask(&node, sequence, op).await
        };
        let make = |parent, name: String, node| Op::Make { parent, name: name.into(), node, mode: 0o755, uid: 0, gid: 0 };
        let Reply::Attr(directory) = ask(make(Ino::ROOT, "d".into(), NewNode::Directory)).await else { panic!() };
        for at in 0..PAGE_INODES {
            ask(make(directory.ino, format!("{at:04}"), NewNode::File)).await;
        }
        // Far behind its first chunk, the file has more blocks than a page, if a block has a byte.
        let Reply::Slices { first, .. } = ask(Op::AllocSlices { count: 1 }).await else { panic!() };
        let slices = vec![NewSlice { chunk: 1 << 30, position: 0, id: first, size: 5000, checksums: vec![7] }];
        ask(Op::CommitSlices { ino: big, slices, clear_set_id: false }).await;
        let next = |after| {
            node.state.read(|kv| page(kv, &farshore_meta::resolve(kv, b"/")?.unwrap(), after, Some(1), &mut vec![])).unwrap()
        };
        let (mut files, cursor) = next(None);
        let mut after = cursor.clone();
        while after.is_some() {
            let (more, next) = next(after);
            after = next;
            files.extend(more);
        }
        let small: Vec<_> = files.iter().filter(|(_, attr, _)| attr.ino != big).map(|(path, ..)| path.join(&b'/')).collect();
        assert_eq!(small, (0..PAGE_INODES).map(|at| format!("d/{at:04}").into_bytes()).collect::<Vec<_>>());
        let blocks: Vec<_> = files.iter().flat_map(|(_, _, blocks)| blocks).collect();
        assert!(blocks.len() == 5100 && blocks.is_sorted_by(|one, next| one < next), "{}", blocks.len());
        let (parent, mode) = (Ino::ROOT, farshore_types::RenameMode::Replace);
        ask(Op::Rename { parent, name: b"d".into(), new_parent: parent, new_name: b"a".into(), mode }).await;
        assert!(next(cursor).0.iter().map(|(_, attr, _)| attr.ino).eq([big]), "it goes on after the name that is gone");
    }
}
