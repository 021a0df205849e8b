//! Lists the operations of a history's last entries, newest first, without changing the state (law 22).
//!
//! An entry contains requests but not their outcomes. The outcomes are in the row of replies that the entry wrote, which is still
//! in the state or in a later entry's before-image. The walk uses the outcomes to skip failed and repeated requests.

mod transfers;

use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::parts::{JUNCTIONS, TOPS, TopRow, prefix};
use crate::paths::{Names, path_of, path_with};
use crate::query::session_id;
use crate::row::{Dentry, SessionRow, Window, decode, extent_key, key_id, key_number};
use crate::txn::SharedRead;
use crate::undo::{BeforeImage, images_of};
use farshore_types::loss::{ByteRange, LossRecord, LostChunk, LostOperation, LostXattrs, Verb};
use farshore_types::zone::top_name;
use farshore_types::{
    AnyOp, Attr, Control, Ino, LogIndex, NewNode, NewSlice, NodeKind, Op, Outcome, Query, QueryReply, Rank, RenameMode, Reply,
    Sequence, SessionId, SessionRequest, SharedBody, SharedEntry, SharedRange, SliceId, file_offset,
};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Most junctions whose paths are recorded, because a promotion waits for that. A manifest uses the present names of the others.
const JUNCTIONS_MAX: usize = 1 << 16;
/// Most former names that a walk remembers.
const NAMES_MAX: usize = 1 << 20;

/// A walk back through a history.
pub struct ReverseReplay {
    end: (Rank, LogIndex),
    /// The entry that comes next.
    next: LogIndex,
    /// Apply may continue during the walk. `rows` includes the before-images of new entries up to this index.
    absorbed: LogIndex,
    /// The last values of session rows that were deleted from the state. A row of replies is dropped once the walk has passed its
    /// entry.
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Sessions that their clients have ended.
    closed: BTreeSet<SessionId>,
    /// Names as they were before the last entry passed, where they differ from the state. Beyond [`NAMES_MAX`] names, paths show
    /// later names.
    former: Names,
    /// The files whose chunks were already returned.
    files: BTreeSet<Ino>,
    /// The inodes whose extended attributes were already returned.
    with_xattrs: BTreeSet<Ino>,
    /// The junctions that the entries passed have made or removed, and whether each existed before them.
    junctions: BTreeMap<Ino, bool>,
    /// What the transfers among them have done to paths.
    transfers: Vec<LostOperation>,
}

impl ReverseReplay {
    /// Begins at the last entry of the state with this header.
    pub fn new(header: &crate::Header) -> ReverseReplay {
        ReverseReplay {
            end: (header.lineage.rank(), header.index),
            next: header.index,
            absorbed: header.index,
            rows: BTreeMap::new(),
            closed: BTreeSet::new(),
            former: Names::new(),
            files: BTreeSet::new(),
            with_xattrs: BTreeSet::new(),
            junctions: BTreeMap::new(),
            transfers: Vec::new(),
        }
    }

    /// The index of the entry that [`ReverseReplay::pass`] needs.
    pub fn index(&self) -> LogIndex {
        self.next
    }

    /// Number of files whose chunks were returned.
    pub fn files(&self) -> u64 {
        self.files.len() as u64
    }

    /// The operations of the entry, and the chunks of the files that no later entry has changed. `None` if its before-images are gone.
    pub fn pass(&mut self, kv: &dyn KvRead, entry: &SharedEntry) -> Result<Option<Vec<LossRecord>>, StorageError> {
        while let Some(images) = images_of(kv, self.absorbed.next())? {
            self.absorb(&images)?;
            self.absorbed = self.absorbed.next();
        }
        let Some(images) = images_of(kv, self.next)? else { return Ok(None) };
        let Some(mut replies) = self.take_replies(kv, &images)? else { return Ok(None) };
        let mut records = match entry.body {
            SharedBody::Control(Control::Zone(_)) => self.pass_transfer(kv, entry, &images)?,
            _ => self.absorb(&images).map(|()| vec![])?,
        };
        for image in images.iter().filter(|image| image.key.starts_with(&[key::PART_TAG, JUNCTIONS])) {
            self.junctions.insert(Ino(key_id(image.key, 2)?), image.value.is_some());
        }
        match &entry.body {
            SharedBody::Control(Control::CloseSession { session }) => drop(self.closed.insert(*session)),
            SharedBody::Control(_) => {}
            SharedBody::Batch(requests) => {
                if requests.iter().any(|request| request.op.is_carry()) {
                    records.extend(self.arrivals(kv, &images)?);
                }
                let requests: Vec<_> = requests.iter().filter_map(|request| Some((request, listed_as(&request.op)?))).collect();
                let sizes = slice_sizes(&images, requests.iter().map(|(_, op)| &**op))?;
                for (request, op) in &requests {
                    let Some(Ok(reply)) = replies.remove(&(request.session, request.sequence)) else { continue };
                    let Some(mut operation) = self.describe(kv, entry, (request, op), &reply)? else { continue };
                    if let (Verb::Write | Verb::Truncate, Reply::Attr(attr)) = (operation.verb, &reply)
                        && !self.has_changed(&images, attr)?
                    {
                        continue;
                    }
                    operation.ranges = ranges(op, &reply, &sizes);
                    if let (Op::AppendSlices { .. }, Reply::Attr(attr)) = (&**op, &reply) {
                        // The cluster has chosen the place: the bytes are the file's last ones.
                        let length = operation.ranges.iter().map(|range| range.length).sum();
                        operation.ranges = vec![ByteRange { offset: attr.size.saturating_sub(length), length }];
                    }
                    // The first name of a file that was created without one brings all its content into view.
                    let is_first_name = operation.verb == Verb::Link && matches!(&reply, Reply::Attr(attr) if attr.nlink == 1);
                    let has_content =
                        is_first_name || matches!(operation.verb, Verb::Create | Verb::Write | Verb::Truncate | Verb::Clone);
                    if let Some(ino) = operation.ino.filter(|_| has_content) {
                        records.extend(self.chunks(kv, ino)?.into_iter().map(LossRecord::Chunk));
                    }
                    if let Some(ino) = operation.ino {
                        records.extend(self.xattrs(kv, ino)?.map(LossRecord::Xattrs));
                    }
                    records.push(LossRecord::Operation(operation));
                }
            }
        }
        self.next = LogIndex(self.next.0 - 1);
        Ok(Some(records))
    }

    /// Whether the entry with these images has given an inode the version in its attributes.
    fn has_changed(&self, images: &[BeforeImage<'_>], attr: &Attr) -> Result<bool, StorageError> {
        if !attr.flags.has_any(farshore_types::InodeFlags::MOVED) {
            return Ok(attr.version == self.next);
        }
        let key = key::inode(attr.ino);
        let Some(before) = images.iter().find(|image| image.key == &*key) else { return Ok(false) };
        // Without a row before, a carry has brought the file in this entry.
        before.value.map_or(Ok(true), |row| Ok(decode::<Inode>(&key, row)?.shown_version() < attr.version))
    }

    /// The paths that the junctions had before the entries passed, and what transfers have made of them. Another zone may have lost something
    /// below any of them.
    pub fn junctions(&mut self, kv: &dyn KvRead) -> Result<Vec<LossRecord>, StorageError> {
        let (mut all, mut records) =
            (self.junctions.clone(), Vec::from_iter(self.transfers.drain(..).map(LossRecord::Operation)));
        for row in SharedRead::rows(&kv, &prefix(JUNCTIONS), &prefix(JUNCTIONS).end())?.take(JUNCTIONS_MAX + all.len()) {
            all.entry(Ino(key_id(row?.0, 2)?)).or_insert(true);
        }
        for (ino, _) in all.into_iter().filter(|(_, existed)| *existed).take(JUNCTIONS_MAX) {
            let path = self.path(kv, ino, b"")?;
            records.push(LossRecord::Xattrs(LostXattrs { end: (self.end.0, self.next), ino, path, xattrs: vec![] }));
        }
        Ok(records)
    }

    fn absorb(&mut self, images: &[BeforeImage<'_>]) -> Result<(), StorageError> {
        for (key, value) in images.iter().filter_map(|image| Some((image.key, image.value?))) {
            match key.first() {
                Some(&(key::SESSION_TAG | key::WINDOW_TAG | key::REPLY_TAG)) => {
                    self.rows.entry(key.to_vec()).or_insert_with(|| value.to_vec());
                }
                Some(&key::PART_TAG) if key.get(1) == Some(&TOPS) => {
                    let top = Ino(key_id(key, 2)?);
                    self.name(top, Ino::ROOT, &top_name(decode::<TopRow>(key, value)?.above, top));
                }
                Some(&key::ENTRY_TAG) => {
                    let parent = Ino(key_id(key, 1)?);
                    self.name(decode::<Dentry>(key, value)?.ino, parent, &key[key::entries(parent).len()..]);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn name(&mut self, ino: Ino, parent: Ino, name: &[u8]) {
        if self.former.len() < NAMES_MAX {
            self.former.insert(ino, (parent, name.to_vec()));
        }
    }

    /// The last value that a session's row had.
    fn last<T: crate::row::Value>(&self, kv: &dyn KvRead, key: &[u8]) -> Result<Option<T>, StorageError> {
        kv.get(Space::Shared, key)?.or(self.rows.get(key).map(Vec::as_slice)).map(|bytes| decode(key, bytes)).transpose()
    }

    /// The outcomes of the requests that the entry with these images has carried out.
    fn take_replies(&mut self, kv: &dyn KvRead, images: &[BeforeImage<'_>]) -> Result<Option<Replies>, StorageError> {
        let mut all = Replies::new();
        for image in images.iter().filter(|image| image.value.is_none() && image.key.first() == Some(&key::REPLY_TAG)) {
            let Some(outcomes) = self.last::<Vec<Outcome>>(kv, image.key)? else { return Ok(None) };
            self.rows.remove(image.key);
            let session = session_id(image.key)?;
            let sequences = (0..=key_number(image.key, key::replies(session).len())?).rev();
            all.extend(sequences.map(|sequence| (session, Sequence(sequence))).zip(outcomes.into_iter().rev()));
        }
        Ok(Some(all))
    }

    /// Describes a request as a lost operation; `None` if it made no change that applications can see.
    fn describe(
        &mut self,
        kv: &dyn KvRead,
        entry: &SharedEntry,
        (request, op): (&SessionRequest, &Op),
        reply: &Reply,
    ) -> Result<Option<LostOperation>, StorageError> {
        let attr = if let Reply::Attr(attr) | Reply::Removed(attr) = reply { Some(attr) } else { None };
        let Some((verb, at, name)) = subject(op) else { return Ok(None) };
        let ino = attr.filter(|_| !matches!(verb, Verb::Rename | Verb::Whiteout)).map(|attr| attr.ino);
        if let (Verb::Create | Verb::Mkdir | Verb::Clone, Some(ino)) = (verb, ino) {
            self.name(ino, at, name);
        }
        let to = match op {
            Op::Rename { new_parent, new_name, .. } => self.path(kv, *new_parent, new_name)?,
            Op::SetXattr { name, .. } => Some(name.clone()),
            Op::SetFlags { flags, .. } => Some(request.op.rule().map_or(flags.letters().into_bytes(), |(_, rule)| rule.into())),
            Op::Make { node: NewNode::Symlink(target), .. } | Op::MakeAs { node: NewNode::Symlink(target), .. } => {
                Some(target.clone())
            }
            _ => None,
        };
        let SessionRequest { session, sequence, .. } = *request;
        let window: Window = self.last(kv, &key::window(session))?.unwrap_or_default();
        Ok(Some(LostOperation {
            epoch: entry.epoch,
            index: self.next,
            time: entry.time,
            session,
            sequence,
            host: self.last::<SessionRow>(kv, &key::session(session))?.map(|row| row.info.host).unwrap_or_default(),
            acknowledged: sequence <= window.acknowledged || self.closed.contains(&session),
            verb,
            ino,
            path: self.path(kv, at, name)?,
            to,
            ranges: vec![],
        }))
    }

    /// The path of a name in the directory `at`; with an empty name, that of `at` itself.
    fn path(&self, kv: &dyn KvRead, at: Ino, name: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let slash: &[u8] = if at == Ino::ROOT || name.is_empty() { b"" } else { b"/" };
        Ok(path_with(kv, &self.former, at)?.map(|path| [&path, slash, name].concat()))
    }

    /// The extended attributes of an inode that still has a name, unless it has none or they were returned before.
    fn xattrs(&mut self, kv: &dyn KvRead, ino: Ino) -> Result<Option<LostXattrs>, StorageError> {
        let inode = kv.row::<Inode>(&key::inode(ino))?.filter(|inode| inode.nlink > 0);
        let has_some = |inode: &Inode| inode.flags.has_any(farshore_types::InodeFlags::XATTRS);
        let Some(inode) = inode.filter(|inode| has_some(inode) && self.with_xattrs.insert(ino)) else { return Ok(None) };
        Ok(Some(LostXattrs { end: self.end, ino, path: path_of(kv, ino)?, xattrs: crate::xattrs::all(&kv, ino, &inode)? }))
    }

    /// The chunks of a file that still has a name, if only in the trash, unless they were returned before.
    fn chunks(&mut self, kv: &dyn KvRead, ino: Ino) -> Result<Vec<LostChunk>, StorageError> {
        let attr = kv.row::<Inode>(&key::inode(ino))?.map(|inode| inode.attr(ino));
        let Some(attr) = attr.filter(|attr| attr.kind == NodeKind::File && !attr.is_orphan() && self.files.insert(ino)) else {
            return Ok(vec![]);
        };
        let path = path_of(kv, ino)?;
        let (mut chunks, mut next) = (vec![], Some(0));
        while let Some(chunk) = next {
            if let Ok(QueryReply::Slices(extents)) = crate::query(kv, &Query::Slices { ino, chunk })?
                && (chunk == 0 || !extents.is_empty())
            {
                chunks.push(LostChunk { end: self.end, attr: attr.clone(), path: path.clone(), chunk, extents });
            }
            let row = kv.scan(Space::Shared, &key::chunk(ino, chunk).end(), Some(&key::extents(ino).end()))?.next();
            next = row.map(|row| extent_key(row?.0)).transpose()?.map(|(chunk, _)| chunk);
        }
        Ok(chunks)
    }
}

type Replies = BTreeMap<(SessionId, Sequence), Outcome>;

/// The operation that a manifest lists for a request. A rule of placement counts as a flag, as in the audit log.
fn listed_as(op: &AnyOp) -> Option<Cow<'_, Op>> {
    op.rule().map(|(ino, _)| Cow::Owned(Op::SetFlags { ino, flags: Default::default() })).or_else(|| op.effective())
}

/// An operation's verb and its target: a name in a directory, or an inode with an empty name.
fn subject(op: &Op) -> Option<(Verb, Ino, &[u8])> {
    Some(match op {
        Op::Make { parent, name, node, .. } | Op::MakeAs { parent, name, node, .. } => match node {
            NewNode::Directory => (Verb::Mkdir, *parent, name),
            NewNode::Symlink(_) => (Verb::Symlink, *parent, name),
            _ => (Verb::Create, *parent, name),
        },
        Op::Unlink { parent, name } | Op::UnlinkInode { parent, name, .. } | Op::UnlinkVersion { parent, name, .. } => {
            (Verb::Unlink, *parent, name)
        }
        Op::Rmdir { parent, name } => (Verb::Rmdir, *parent, name),
        Op::Rename { parent, name, mode: RenameMode::Whiteout { .. }, .. } => (Verb::Whiteout, *parent, name),
        Op::Rename { parent, name, .. } => (Verb::Rename, *parent, name),
        Op::Link { new_parent, new_name, .. } => (Verb::Link, *new_parent, new_name),
        Op::CloneTree(farshore_types::CloneAction::Finish { parent, name, .. }) => (Verb::Clone, *parent, name),
        Op::CloneTree(_) => return None,
        Op::SetAttr { ino, .. } => (Verb::SetAttr, *ino, b""),
        Op::SetXattr { ino, value: Some(_), .. } => (Verb::SetXattr, *ino, b""),
        Op::SetXattr { ino, value: None, .. } => (Verb::RemoveXattr, *ino, b""),
        Op::SetFlags { ino, .. } => (Verb::SetFlags, *ino, b""),
        Op::Truncate { ino, .. } | Op::Extend { ino, .. } => (Verb::Truncate, *ino, b""),
        Op::CommitSlices { ino, .. }
        | Op::CommitStaged { ino, .. }
        | Op::CommitAppend { ino, .. }
        | Op::AppendSlices { ino, .. }
        | Op::Punch { ino, .. }
        | Op::ShareSlices { ino, .. } => (Verb::Write, *ino, b""),
        Op::AllocSlices { .. }
        | Op::CloseSlices { .. }
        | Op::MakeUnnamed { .. }
        | Op::SetAtime { .. }
        | Op::AllocInos { .. }
        | Op::ReleaseLeases { .. }
        | Op::Recall { .. }
        | Op::Lock { .. }
        | Op::ReportStaged { .. }
        | Op::Journal { .. }
        | Op::Merge(_)
        | Op::Salvage(_)
        | Op::UseBucket { .. } => return None,
    })
}

fn slices(op: &Op) -> &[NewSlice] {
    match op {
        Op::CommitSlices { slices, .. } | Op::CommitStaged { slices, .. } | Op::AppendSlices { slices, .. } => slices,
        Op::CommitAppend { slice, .. } => std::slice::from_ref(slice),
        _ => &[],
    }
}

/// The sizes of all slices that an entry can have dropped.
fn slice_sizes<'a>(
    images: &[BeforeImage<'_>],
    ops: impl Iterator<Item = &'a Op>,
) -> Result<BTreeMap<SliceId, u32>, StorageError> {
    let added = ops.flat_map(slices);
    let mut sizes: BTreeMap<_, _> = added.map(|slice| (slice.id, slice.size)).collect();
    for image in images {
        sizes.extend(crate::rewind::slice_in(image.key, image.value)?.map(|slice| (slice.id, slice.size)));
    }
    Ok(sizes)
}

/// The bytes that an operation wrote. An append begins with bytes that the file had before. A punch counts as a write of zeros.
fn ranges(op: &Op, reply: &Reply, sizes: &BTreeMap<SliceId, u32>) -> Vec<ByteRange> {
    if let (&Op::Punch { offset, length, .. }, Reply::Attr(attr)) = (op, reply) {
        let length = length.min(attr.size.saturating_sub(offset));
        return Vec::from_iter((length > 0).then_some(ByteRange { offset, length }));
    }
    if let Op::ShareSlices { ranges, .. } = op {
        let in_file = |shared: &SharedRange| ByteRange {
            offset: file_offset(shared.chunk, shared.range.position),
            length: shared.range.length.into(),
        };
        return ranges.iter().map(in_file).collect();
    }
    let old: u32 =
        if let Op::CommitAppend { replaced, .. } = op { replaced.iter().filter_map(|id| sizes.get(id)).sum() } else { 0 };
    let range = |slice: &NewSlice| ByteRange {
        offset: file_offset(slice.chunk, slice.position + old),
        length: u64::from(slice.size - old),
    };
    slices(op).iter().filter(|slice| slice.size > old).map(range).collect()
}
