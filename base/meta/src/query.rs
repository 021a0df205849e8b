//! Answers queries from one consistent state.

use crate::access::{parent_within, within};
use crate::crowded::crowded_chunks;
use crate::fail::{Fail, outcome};
use crate::header::volume;
use crate::inode::take_content;
use crate::inode::{Body, InlineExtent, Inode};
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::moves::places::name_elsewhere;
use crate::paths::{MAX_PATH_BYTES, name_in, up_to};
use crate::row::{Dentry, Extent, Reference, SessionRow, StagedRow, StoredSlice, Usage, Window, decode, extent_key, key_id};
use crate::slice_index::{ExtentKey, SliceRecord, find, not_indexed, slice_record};
use crate::txn::SharedRead;
use farshore_types::{
    Attr, Capabilities, DirEntry, ErrorKind, ExtentOrder, ExtentView, Ino, LogTime, MAX_NAME, Query, QueryReply, Sequence,
    SessionField, SessionId, SessionInfo, Slice, SliceId, StagedData, Uuid,
};

/// Most entries of one [`Query::ReadDir`] reply; a larger `limit` is cut to this.
pub const MAX_READ_DIR: u32 = 4096;
/// Most directories that a clone or the audit log follows from the root.
pub const MAX_PATH_DEPTH: usize = 4096;

/// Answers a query. `Open` is answered like `GetAttr`, `Close` like `Done`, and `NextMerge` by the first crowded chunk: only the
/// leader's memory knows which inodes are open and which chunks are leased. `Endangered` lists nothing and `DoubtfulSlices` everything,
/// since they need the ledger.
pub fn query(kv: &dyn KvRead, query: &Query) -> Result<Result<QueryReply, ErrorKind>, StorageError> {
    query_within(kv, query, Ino::ROOT)
}

/// Like [`query()`], for a client confined to the directory `root`. An inode outside `root` is treated as nonexistent, and only
/// `NextMerge` may return one.
pub fn query_within(kv: &dyn KvRead, query: &Query, root: Ino) -> Result<Result<QueryReply, ErrorKind>, StorageError> {
    outcome(answer(kv, query, root))
}

fn answer(kv: &dyn KvRead, query: &Query, root: Ino) -> Result<QueryReply, Fail> {
    if let Some(ino) = query.subject() {
        within(&kv, ino, root)?.then_some(()).ok_or(ErrorKind::Stale)?;
    }
    match query {
        Query::Lookup { parent, name } => lookup(kv, *parent, name).map(QueryReply::Attr),
        Query::GetAttr { ino } | Query::Open { ino } => Ok(QueryReply::Attr(inode(kv, *ino)?.attr(*ino))),
        Query::Close { .. } => Ok(QueryReply::Done),
        Query::ReadLink { ino } => match inode(kv, *ino)?.body {
            Body::Symlink { target } => Ok(QueryReply::Target(target)),
            _ => Err(ErrorKind::InvalidArgument.into()),
        },
        Query::Xattrs { ino } => {
            let inode = inode(kv, *ino)?;
            Ok(QueryReply::Xattrs { version: inode.shown_version(), xattrs: crate::xattrs::all(&kv, *ino, &inode)? })
        }
        Query::ReadDir { ino, after, limit } => read_dir(kv, *ino, after.as_deref(), *limit),
        Query::Slices { ino, chunk } | Query::DoubtfulSlices { ino, chunk } => slices(kv, *ino, *chunk),
        Query::Seek { ino, offset, target } => {
            let inode = inode(kv, *ino)?;
            let (size, _) = take_content(&mut inode.clone())?;
            Ok(QueryReply::Seek(crate::holes::seek(&kv, (*ino, &inode), *offset..size, *target)?))
        }
        Query::Usage { ino } => {
            let mut view = crate::quotas::usage_view(&kv, *ino, &inode(kv, *ino)?)?;
            if view.tree.is_some() && crate::spans_zones(kv, *ino)? {
                view.tree = None;
            }
            Ok(QueryReply::Usage(view))
        }
        Query::TestLock { ino, lock } => {
            let version = inode(kv, *ino)?.shown_version();
            let against = crate::locks::held_against(kv, *ino, *lock)?.first().map(|held| held.lock.anonymous());
            Ok(QueryReply::TestLock { against, version })
        }
        Query::StatFs => {
            let volume = volume(kv)?.ok_or(ErrorKind::NotFound)?;
            let usage: Usage = kv.row(key::USAGE)?.unwrap_or_default();
            Ok(QueryReply::StatFs { used_bytes: usage.bytes, used_inodes: usage.inodes, block_size: volume.block_size })
        }
        Query::Parent { ino } => match kv.row::<Inode>(&key::inode(*ino))?.ok_or(ErrorKind::Stale)? {
            inode if has_no_name(&inode, root) && !inode.is_directory() => Err(ErrorKind::Stale.into()),
            inode => Ok(QueryReply::Parent(match crate::parts::top_row(&kv, *ino)? {
                Some(top) if *ino != root => farshore_types::zone::parent_in(top.above),
                _ => a_parent_within(kv, *ino, &inode, root)?,
            })),
        },
        Query::PathOf { ino } => Ok(QueryReply::Path(path_within(kv, *ino, root)?)),
        Query::NextMerge => Ok(QueryReply::Merge(crowded_chunks(kv, None, 1)?.pop())),
        Query::Sources { ino, .. } if crate::forward_of(kv, *ino)?.is_some() => Err(ErrorKind::Stale.into()),
        Query::Sources { ino, slice, added } => {
            let added = if added.is_some() { *added } else { slice_record(kv, *slice)?.map(|record| record.added) };
            Ok(QueryReply::Sources(match added.map(|added| crate::sources(kv, *slice, added)).transpose()?.flatten() {
                // The sources of a pack belong to no file, and any file may have come from it.
                Some(sources) if sources.ino == Ino::ROOT => Some(sources),
                Some(sources) if sources.ino == *ino || within(&kv, sources.ino, root)? => Some(sources),
                Some(sources) if refers_to(kv, *ino, *slice)? => Some(sources),
                _ => None,
            }))
        }
        Query::Endangered { .. } => Ok(QueryReply::Endangered { slices: Vec::new(), next: None }),
    }
}

/// Whether a file shares a slice that another one has committed, which may lie outside the client's directory.
fn refers_to(kv: &dyn KvRead, ino: Ino, slice: SliceId) -> Result<bool, StorageError> {
    let all = key::references_in(slice, ino);
    Ok(SharedRead::rows(&kv, &all, &all.end())?.next().transpose()?.is_some())
}

/// A junction answers only for its name.
fn inode(kv: &dyn KvRead, ino: Ino) -> Result<Inode, Fail> {
    Ok(kv.row::<Inode>(&key::inode(ino))?.filter(|inode| !inode.is_junction()).ok_or(ErrorKind::Stale)?)
}

fn directory(kv: &dyn KvRead, ino: Ino) -> Result<Inode, Fail> {
    let inode = inode(kv, ino)?;
    if inode.is_directory() { Ok(inode) } else { Err(ErrorKind::NotDirectory.into()) }
}

fn named(kv: &dyn KvRead, dentry: &Dentry) -> Result<Attr, StorageError> {
    Ok(crate::inode::named(&kv, dentry.ino)?.attr(dentry.ino))
}

fn lookup(kv: &dyn KvRead, parent: Ino, name: &[u8]) -> Result<Attr, Fail> {
    directory(kv, parent)?;
    if name.len() > MAX_NAME {
        return Err(ErrorKind::NameTooLong.into());
    }
    let Some(dentry) = kv.row::<Dentry>(&key::entry(parent, name))? else {
        let ino = crate::reserved::lookup(&kv, parent, name)?.ok_or(ErrorKind::NotFound)?;
        return Ok(inode(kv, ino)?.attr(ino));
    };
    Ok(named(kv, &dentry)?)
}

fn read_dir(kv: &dyn KvRead, ino: Ino, after: Option<&[u8]>, limit: u32) -> Result<QueryReply, Fail> {
    directory(kv, ino)?;
    let all = key::entries(ino);
    let from = match after {
        Some(name) if name.len() > MAX_NAME => return Err(ErrorKind::NameTooLong.into()),
        Some(name) => key::entry(ino, name),
        None => all,
    };
    let after = after.map(|_| &*from);
    let mut rows =
        SharedRead::rows(&kv, &from, &all.end())?.filter(|row| row.as_ref().map_or(true, |(key, _)| Some(*key) != after));
    let mut entries = Vec::new();
    while entries.len() < limit.min(MAX_READ_DIR) as usize {
        let Some(row) = rows.next() else {
            return Ok(QueryReply::Entries { entries, more: false });
        };
        let (key, value) = row?;
        let dentry: Dentry = decode(key, value)?;
        entries.push(DirEntry { name: key[all.len()..].to_vec(), attr: named(kv, &dentry)? });
    }
    Ok(QueryReply::Entries { entries, more: rows.next().transpose()?.is_some() })
}

fn slices(kv: &dyn KvRead, ino: Ino, chunk: u32) -> Result<QueryReply, Fail> {
    let mut inode = inode(kv, ino)?;
    let views = chunk_views(&kv, ino, &inode, chunk)?;
    take_content(&mut inode)?;
    Ok(QueryReply::Slices(views))
}

/// The extents of a chunk that a reader sees, in order.
pub(crate) fn chunk_views(
    shared: &impl SharedRead,
    ino: Ino,
    inode: &Inode,
    chunk: u32,
) -> Result<Vec<ExtentView>, StorageError> {
    let all = key::chunk(ino, chunk);
    let mut views = Vec::new();
    if let Body::File { inline: Some(InlineExtent { length, slice, .. }), .. } = &inode.body
        && chunk == 0
    {
        views.push(view(shared, ExtentOrder::INLINE, Extent::new(0, *length, Some(slice.clone())))?);
    }
    for row in shared.rows(&all, &all.end())? {
        let (key, value) = row?;
        let (order, extent) = (extent_key(key)?.1, decode(key, value)?);
        if !inode.has_cut_off(ExtentKey { chunk, order }, &extent) {
            views.push(view(shared, order, extent)?);
        }
    }
    Ok(views)
}

/// The first chunk of a file after `chunk` that has rows of extents. A sparse file may have few among billions.
pub fn next_chunk(kv: &dyn KvRead, ino: Ino, chunk: u32) -> Result<Option<u32>, StorageError> {
    let mut rows = kv.scan(Space::Shared, &key::chunk(ino, chunk).end(), Some(&key::extents(ino).end()))?;
    rows.next().map(|row| Ok(extent_key(row?.0)?.0)).transpose()
}

fn view(shared: &impl SharedRead, order: ExtentOrder, extent: Extent) -> Result<ExtentView, StorageError> {
    let (ranges, size) = (extent.ranges(), extent.size());
    let (slice, origin, offset, stored_lengths) = match (extent.slice, extent.reference) {
        (Some(StoredSlice { id, origin, checksums, stored_lengths, .. }), _) => {
            (Slice { id, size, checksums }, origin, 0, stored_lengths)
        }
        (None, Some(Reference { slice: id, offset })) => {
            let (SliceRecord { size, origin, checksums, stored_lengths, .. }, _) =
                find(shared, id)?.ok_or_else(|| not_indexed(id))?;
            (Slice { id, size, checksums }, origin, offset, stored_lengths)
        }
        (None, None) => (Slice { id: SliceId::HOLE, size, checksums: Vec::new() }, None, 0, Vec::new()),
    };
    Ok(ExtentView { order, ranges, slice, origin, offset, stored_lengths })
}

/// One path from `root` to an inode within it. In a part below `root`, the path begins at the top. Clients decide by this answer, so it is
/// `None` only if no path leads to the inode.
fn path_within(kv: &dyn KvRead, ino: Ino, root: Ino) -> Result<Option<String>, Fail> {
    let path = up_to(root, ino, |at| {
        let Some(inode) = kv.row::<Inode>(&key::inode(at))? else {
            return Ok(name_elsewhere(kv, at)?.map(|name| (Ino::ROOT, name)));
        };
        if has_no_name(&inode, root) {
            return Ok(None);
        }
        let parent = if at == ino { a_parent_within(kv, at, &inode, root)? } else { inode.parent };
        let unnamed = || StorageError::damaged(Space::Shared, &key::inode(at), "its directory does not name it");
        Ok(Some((parent, name_in(kv, parent, at)?.ok_or_else(unnamed)?)))
    })?;
    if path.as_ref().is_some_and(|path| path.len() > MAX_PATH_BYTES) {
        return Err(ErrorKind::NameTooLong.into());
    }
    let root_is_there = kv.bytes(&key::inode(Ino::ROOT))?.is_some();
    Ok(path.filter(|_| root_is_there).map(|path| farshore_types::name::text(&path)))
}

/// Whether a client with this root can reach the inode by no name. The trash lies outside every subdirectory.
fn has_no_name(inode: &Inode, root: Ino) -> bool {
    if root == Ino::ROOT { inode.nlink == 0 } else { inode.is_removed() }
}

fn a_parent_within(kv: &dyn KvRead, ino: Ino, inode: &Inode, root: Ino) -> Result<Ino, StorageError> {
    if root == Ino::ROOT { a_parent(kv, ino, inode) } else { Ok(parent_within(&kv, ino, root)?.unwrap_or(root)) }
}

/// A directory that names the inode; of several, the one with the lowest number.
pub(crate) fn a_parent(kv: &dyn KvRead, ino: Ino, inode: &Inode) -> Result<Ino, StorageError> {
    if inode.is_directory() || inode.nlink == 1 {
        return Ok(inode.parent);
    }
    let all = key::links(ino);
    match SharedRead::rows(&kv, &all, &all.end())?.next() {
        Some(row) => Ok(Ino(key_id(row?.0, all.len())?)),
        None => Err(StorageError::damaged(Space::Shared, &all, "an inode of several links has no link rows")),
    }
}

/// An open session, and how far its requests have been applied and acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRecord {
    pub id: SessionId,
    pub info: SessionInfo,
    /// What its client can do; `None` if the session was opened while the volume was at version 1.
    pub capabilities: Option<Capabilities>,
    /// Replies up to this one (inclusive) are dropped.
    pub acknowledged: Sequence,
    /// The last request that was applied.
    pub high: Sequence,
}

/// All open sessions in order of ids.
pub fn sessions(kv: &dyn KvRead) -> Result<Vec<SessionRecord>, StorageError> {
    let all = session_ids(kv)?.into_iter().map(|id| session(kv, id));
    all.filter_map(Result::transpose).collect()
}

/// The ids of all open sessions, in order.
pub fn session_ids(kv: &dyn KvRead) -> Result<Vec<SessionId>, StorageError> {
    let all = key::Key::tag(key::SESSION_TAG);
    kv.scan(Space::Shared, &all, Some(&all.end()))?.map(|row| session_id(row?.0)).collect()
}

/// One session, if it is open.
pub fn session(kv: &dyn KvRead, id: SessionId) -> Result<Option<SessionRecord>, StorageError> {
    let Some(SessionRow { info, fields }) = kv.row(&key::session(id))? else { return Ok(None) };
    let capabilities = fields.into_iter().map(|SessionField::Capabilities(capabilities)| capabilities).next();
    let window_key = key::window(id);
    let window: Option<Window> = kv.row(&window_key)?;
    let Window { acknowledged, high, .. } =
        window.ok_or_else(|| StorageError::damaged(Space::Shared, &window_key, "a session lacks its window"))?;
    Ok(Some(SessionRecord { id, info, capabilities, acknowledged, high }))
}

pub(crate) fn session_id(key: &[u8]) -> Result<SessionId, StorageError> {
    random_id(key).map(SessionId)
}

/// The random id in a key that has one right after its tag.
fn random_id(key: &[u8]) -> Result<[u8; 16], StorageError> {
    let id = key.get(1..17).and_then(|id| id.try_into().ok());
    id.ok_or_else(|| StorageError::damaged(Space::Shared, key, "the key has no id"))
}

/// A client's report about data that it could not commit for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedReport {
    pub staging: Uuid,
    pub host: String,
    pub mount: String,
    /// Time of the first report.
    pub since: LogTime,
    pub data: StagedData,
}

/// All reports of staged data, in order of ids.
pub fn staged_reports(kv: &dyn KvRead) -> Result<Vec<StagedReport>, StorageError> {
    let all = key::Key::tag(key::STAGED_TAG);
    let mut reports = Vec::new();
    for row in kv.scan(Space::Shared, &all, Some(&all.end()))? {
        let (key, value) = row?;
        let StagedRow { host, mount, since, data } = decode(key, value)?;
        reports.push(StagedReport { staging: Uuid(random_id(key)?), host, mount, since, data });
    }
    Ok(reports)
}

/// Unlinked inodes that wait for a purge, at most `limit`, in order of numbers, after the number `after` (exclusive).
pub fn orphans(kv: &dyn KvRead, after: Option<Ino>, limit: usize) -> Result<Vec<Ino>, StorageError> {
    let all = key::Key::tag(key::ORPHAN_TAG);
    let from = after.map_or(all, key::orphan);
    let rows = kv.scan(Space::Shared, &from, Some(&all.end()))?;
    let inos = rows.map(|row| -> Result<Ino, StorageError> { Ok(Ino(key_id(row?.0, 1)?)) });
    inos.filter(|ino| !matches!(ino, Ok(ino) if Some(*ino) == after)).take(limit).collect()
}
