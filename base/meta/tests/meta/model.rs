//! Compares the namespace and file content with a simple reference model. In it, names are maps, link counts are counted from the
//! names, and content is a map of bytes.

mod attributes;
mod space;

use crate::support::random::{RandomOp, random_op, to_op, vary, version_of};
use crate::support::{ALICE, BLOCK, History, Rows};
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::live_slices;
use farshore_types::*;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use std::collections::{BTreeMap, BTreeSet};

type Names = BTreeMap<Vec<u8>, Ino>;

#[derive(Clone, Debug)]
enum Node {
    Directory(Names),
    /// Length and content.
    File(u64, Bytes),
    Other(NodeKind),
}

#[derive(Clone, Debug, Default)]
struct Model {
    nodes: BTreeMap<Ino, Node>,
    attributes: BTreeMap<Ino, attributes::Attributes>,
    /// The files that have never had a name.
    unnamed: BTreeSet<Ino>,
}

/// For each position that was written: the slice, and the offset in it.
pub type Bytes = BTreeMap<u64, (SliceId, u64)>;

type Verdict = Result<(), ErrorKind>;

impl Model {
    fn new() -> Model {
        Model { nodes: [(Ino::ROOT, Node::Directory(Names::new()))].into(), ..Model::default() }
    }

    fn parents_of(&self, ino: Ino) -> Vec<Ino> {
        let names =
            |node: &Node| if let Node::Directory(names) = node { names.values().filter(|to| **to == ino).count() } else { 0 };
        self.nodes.iter().flat_map(|(parent, node)| std::iter::repeat_n(*parent, names(node))).collect()
    }

    fn nlink(&self, ino: Ino) -> u32 {
        let names = self.parents_of(ino).len() as u32;
        match &self.nodes[&ino] {
            Node::Directory(_) if names == 0 && ino != Ino::ROOT => 0,
            Node::Directory(names) => 2 + names.values().filter(|child| self.is_directory(**child)).count() as u32,
            _ => names,
        }
    }

    fn is_directory(&self, ino: Ino) -> bool {
        matches!(self.nodes[&ino], Node::Directory(_))
    }

    /// The names of a directory, or the error of an operation that would change them.
    fn names(&self, ino: Ino) -> Result<&Names, ErrorKind> {
        match self.nodes.get(&ino).ok_or(ErrorKind::Stale)? {
            Node::Directory(_) if self.nlink(ino) == 0 => Err(ErrorKind::NotFound),
            Node::Directory(names) => Ok(names),
            _ => Err(ErrorKind::NotDirectory),
        }
    }

    fn set(&mut self, parent: Ino, name: &[u8], to: Option<Ino>) {
        let Some(Node::Directory(names)) = self.nodes.get_mut(&parent) else { panic!("not a directory") };
        match to {
            Some(ino) => names.insert(name.to_vec(), ino),
            None => names.remove(name),
        };
    }

    fn is_empty(&self, ino: Ino) -> Verdict {
        match &self.nodes[&ino] {
            Node::Directory(names) if !names.is_empty() => Err(ErrorKind::NotEmpty),
            _ => Ok(()),
        }
    }

    fn below(&self, ino: Ino, top: Ino) -> bool {
        ino == top || self.parents_of(ino).iter().any(|parent| self.below(*parent, top))
    }

    /// Applies the operation if it is valid. `made` is the number that the state machine gave to a new inode.
    fn apply(&mut self, op: &Op, made: Option<Ino>) -> Verdict {
        match op {
            Op::Make { parent, name, node, .. } | Op::MakeAs { parent, name, node, .. } => {
                if self.names(*parent)?.contains_key(name) {
                    return Err(ErrorKind::Exists);
                }
                let made = made.expect("a make that is done has a number");
                let node = match node.kind() {
                    NodeKind::Directory => Node::Directory(Names::new()),
                    NodeKind::File => Node::File(0, BTreeMap::new()),
                    kind => Node::Other(kind),
                };
                assert!(self.nodes.insert(made, node).is_none(), "law 7: an inode number is used once");
                self.set(*parent, name, Some(made));
            }
            Op::Unlink { parent, name } | Op::UnlinkInode { parent, name, .. } | Op::UnlinkVersion { parent, name, .. } => {
                let ino = *self.names(*parent)?.get(name).ok_or(ErrorKind::NotFound)?;
                if self.is_directory(ino) {
                    return Err(ErrorKind::IsDirectory);
                }
                self.set(*parent, name, None);
            }
            Op::Rmdir { parent, name } => {
                let ino = *self.names(*parent)?.get(name).ok_or(ErrorKind::NotFound)?;
                if !self.is_directory(ino) {
                    return Err(ErrorKind::NotDirectory);
                }
                self.is_empty(ino)?;
                self.set(*parent, name, None);
            }
            Op::Rename { parent, name, new_parent, new_name, mode } => {
                return self.rename((*parent, name), (*new_parent, new_name), *mode);
            }
            Op::Link { ino, new_parent, new_name } => {
                if matches!(self.nodes.get(ino).ok_or(ErrorKind::Stale)?, Node::Directory(_)) {
                    return Err(ErrorKind::NotPermitted);
                }
                if self.names(*new_parent)?.contains_key(new_name) {
                    return Err(ErrorKind::Exists);
                }
                if self.nlink(*ino) == 0 && !self.unnamed.remove(ino) {
                    return Err(ErrorKind::NotFound);
                }
                self.set(*new_parent, new_name, Some(*ino));
            }
            Op::SetAttr { ino, .. } | Op::SetAtime { ino } => drop(self.nodes.get(ino).ok_or(ErrorKind::Stale)?),
            Op::SetXattr { ino, name, value, mode, .. } => self.set_xattr(*ino, name, value.as_ref(), *mode)?,
            Op::SetFlags { ino, flags } => self.set_flags(*ino, *flags)?,
            Op::Truncate { ino, size } => {
                let (length, bytes) = self.file(*ino)?;
                bytes.retain(|at, _| at < size);
                *length = *size;
            }
            Op::Extend { ino, size } => {
                let (length, _) = self.file(*ino)?;
                *length = (*length).max(*size);
            }
            Op::CommitSlices { ino, slices, .. } | Op::CommitStaged { ino, slices, .. } => self.commit(*ino, slices)?,
            Op::CommitAppend { ino, slice, .. } => self.commit(*ino, std::slice::from_ref(slice))?,
            Op::ShareSlices { ino, ranges, .. } => self.share(*ino, ranges)?,
            Op::Punch { ino, offset, length, extend, .. } => self.punch(*ino, *offset..offset + length, *extend)?,
            Op::MakeUnnamed { parent, .. } => self.make_unnamed(*parent, made)?,
            Op::AppendSlices { ino, slices, .. } => {
                let (length, bytes) = self.file(*ino)?;
                for slice in slices {
                    bytes.extend((0..u64::from(slice.size)).map(|at| (*length + at, (slice.id, at))));
                    *length += u64::from(slice.size);
                }
            }
            // The model of `locks.rs` has their ranges.
            Op::Lock { action: LockAction::Unlock | LockAction::Cancel, .. } => {}
            Op::Lock { ino, .. } => return self.file(*ino).map(drop),
            Op::CloneTree(_) => unreachable!("the model of `together.rs` has clones"),
            Op::Merge(_) => unreachable!("`merge` does it"),
            Op::Salvage(_) => unreachable!("the model of `merge.rs` has salvages"),
            Op::AllocSlices { .. }
            | Op::CloseSlices { .. }
            | Op::AllocInos { .. }
            | Op::ReleaseLeases { .. }
            | Op::Recall { .. }
            | Op::ReportStaged { .. }
            | Op::Journal { .. }
            | Op::UseBucket { .. } => {}
        }
        Ok(())
    }

    fn commit(&mut self, ino: Ino, slices: &[NewSlice]) -> Verdict {
        let (length, bytes) = self.file(ino)?;
        for slice in slices {
            let start = u64::from(slice.chunk) * CHUNK_SIZE + u64::from(slice.position);
            bytes.extend((0..u64::from(slice.size)).map(|at| (start + at, (slice.id, at))));
            *length = (*length).max(start + u64::from(slice.size));
        }
        Ok(())
    }

    fn share(&mut self, ino: Ino, ranges: &[SharedRange]) -> Verdict {
        let (length, bytes) = self.file(ino)?;
        for SharedRange { chunk, range, slice, offset } in ranges {
            let start = u64::from(*chunk) * CHUNK_SIZE + u64::from(range.position);
            for at in 0..u64::from(range.length) {
                match *slice {
                    SliceId::HOLE => bytes.remove(&(start + at)),
                    slice => bytes.insert(start + at, (slice, u64::from(*offset) + at)),
                };
            }
            *length = (*length).max(start + u64::from(range.length));
        }
        Ok(())
    }

    /// The merged slice is visible where no extent above it is. `views` has the chunk's list before.
    fn merge(&mut self, merge: &Merge, views: &[ExtentView]) -> Verdict {
        let above: Vec<ChunkRange> =
            views.iter().filter(|view| view.order > merge.last).flat_map(|view| view.ranges.clone()).collect();
        let is_hidden = |at: u32| above.iter().any(|range| (range.position..range.end()).contains(&at));
        let (length, bytes) = self.file(merge.ino)?;
        let positions = merge.ranges.iter().flat_map(|range| range.position..range.end());
        for (offset, position) in (0..).zip(positions).filter(|(_, position)| !is_hidden(*position)) {
            let at = u64::from(merge.chunk) * CHUNK_SIZE + u64::from(position);
            if at < *length {
                bytes.insert(at, (merge.id, offset));
            }
        }
        Ok(())
    }

    fn file(&mut self, ino: Ino) -> Result<(&mut u64, &mut Bytes), ErrorKind> {
        match self.nodes.get_mut(&ino).ok_or(ErrorKind::Stale)? {
            Node::File(length, bytes) => Ok((length, bytes)),
            Node::Directory(_) => Err(ErrorKind::IsDirectory),
            Node::Other(_) => Err(ErrorKind::InvalidArgument),
        }
    }

    fn rename(&mut self, old: (Ino, &[u8]), new: (Ino, &[u8]), mode: RenameMode) -> Verdict {
        self.names(old.0)?;
        let target = self.names(new.0)?.get(new.1).copied();
        let source = *self.names(old.0)?.get(old.1).ok_or(ErrorKind::NotFound)?;
        if self.is_directory(source) && self.below(new.0, source) {
            return Err(ErrorKind::InvalidArgument);
        }
        let Some(target) = target else {
            if mode == RenameMode::Exchange {
                return Err(ErrorKind::NotFound);
            }
            self.set(old.0, old.1, None);
            self.set(new.0, new.1, Some(source));
            return Ok(());
        };
        match mode {
            RenameMode::NoReplace => return Err(ErrorKind::Exists),
            _ if source == target => return Ok(()),
            RenameMode::Exchange if self.is_directory(target) && self.below(old.0, target) => {
                return Err(ErrorKind::InvalidArgument);
            }
            RenameMode::Exchange => self.set(old.0, old.1, Some(target)),
            RenameMode::Replace | RenameMode::Whiteout { .. } | RenameMode::ReplaceVersion { .. } => {
                match (self.is_directory(source), self.is_directory(target)) {
                    (true, false) => return Err(ErrorKind::NotDirectory),
                    (false, true) => return Err(ErrorKind::IsDirectory),
                    _ => self.is_empty(target)?,
                }
                self.set(old.0, old.1, None);
            }
        }
        self.set(new.0, new.1, Some(source));
        Ok(())
    }

    fn purge(&mut self) -> Vec<Ino> {
        let gone: Vec<Ino> = self.nodes.keys().copied().filter(|ino| self.nlink(*ino) == 0).collect();
        self.nodes.retain(|ino, _| !gone.contains(ino));
        gone
    }
}

/// The content that a reader of the file sees, computed from its extents.
pub fn content(h: &History<Memory>, ino: Ino, size: u64) -> Bytes {
    let mut bytes = BTreeMap::new();
    for chunk in 0..3 {
        for view in h.slices(ino, chunk) {
            let start = u64::from(chunk) * CHUNK_SIZE;
            let ranges = view.ranges.iter().map(|range| start + u64::from(range.position)..start + u64::from(range.end()));
            match view.slice.id {
                SliceId::HOLE => ranges.for_each(|range| bytes.retain(|at, _| !range.contains(at))),
                id => bytes.extend(ranges.flatten().zip((u64::from(view.offset)..).map(|offset| (id, offset)))),
            }
        }
    }
    bytes.retain(|at, _| *at < size);
    bytes
}

fn compare_node(h: &History<Memory>, model: &Model, ino: Ino, node: &Node) {
    let attr = h.attr(ino);
    assert_eq!(attr.nlink, model.nlink(ino), "links of {ino}");
    model.compare_attributes(h, ino);
    match node {
        Node::Directory(names) => {
            let QueryReply::Entries { entries, more: false } = h.query(Query::ReadDir { ino, after: None, limit: 99 }).unwrap()
            else {
                panic!()
            };
            assert!(
                names.iter().map(|(name, ino)| (name, *ino)).eq(entries.iter().map(|entry| (&entry.name, entry.attr.ino))),
                "names of {ino}"
            );
            assert_eq!(attr.kind, NodeKind::Directory);
        }
        Node::File(size, bytes) => {
            assert_eq!((attr.kind, attr.size), (NodeKind::File, *size), "file {ino}");
            assert!(content(h, ino, *size) == *bytes, "content of {ino}");
            assert!(attr.allocated() >= bytes.len() as u64, "`st_blocks` of {ino} is too low");
        }
        Node::Other(kind) => assert_eq!(attr.kind, *kind),
    }
    match model.parents_of(ino).first().copied().or((ino == Ino::ROOT).then_some(ino)) {
        Some(parent) => assert_eq!(h.query(Query::Parent { ino }), Ok(QueryReply::Parent(parent)), "{ino}"),
        None if attr.kind == NodeKind::Directory => {}
        None => assert_eq!(h.query(Query::Parent { ino }), Err(ErrorKind::Stale), "{ino}"),
    }
    let QueryReply::Path(path) = h.query(Query::PathOf { ino }).unwrap() else { panic!() };
    assert_eq!(path.is_some(), model.nlink(ino) > 0, "{ino} has a path as long as it has a name");
    if let Some(path) = path {
        let found =
            path.split('/').filter(|name| !name.is_empty()).fold(Ino::ROOT, |at, name| model.names(at).unwrap()[name.as_bytes()]);
        assert_eq!(found, ino, "{path}");
    }
}

/// Checks that usage, live slices and extents agree with each other and with the changes that apply returned.
fn compare_slices(h: &History<Memory>, model: &Model, live: &BTreeSet<SliceId>) {
    let kv = h.store.read().unwrap();
    let records: Vec<_> = live_slices(&*kv, SliceId(0), None).unwrap().map(|row| row.unwrap()).collect();
    assert!(records.iter().map(|(id, _)| *id).eq(live.iter().copied()), "law 13: added and dropped tell what lives");
    let used_bytes = records.iter().map(|(_, record)| u64::from(record.size)).sum();
    let used_inodes = model.nodes.len() as u64;
    assert_eq!(h.query(Query::StatFs), Ok(QueryReply::StatFs { used_bytes, used_inodes, block_size: BLOCK }));
    let mut owners: BTreeMap<SliceId, BTreeSet<(Ino, u32)>> = BTreeMap::new();
    for (ino, _) in model.nodes.iter().filter(|(_, node)| matches!(node, Node::File(..))) {
        for chunk in 0..3 {
            for view in h.slices(*ino, chunk).iter().filter(|view| view.slice.id != SliceId::HOLE) {
                let is_first = owners.entry(view.slice.id).or_default().insert((*ino, chunk));
                assert!(h.header().version > 1 || (is_first && owners[&view.slice.id].len() == 1), "version 1 shares no slice");
            }
        }
    }
    assert!(owners.keys().eq(live), "a slice lives exactly while an extent shows it");
    for ((id, record), owners) in records.iter().zip(owners.values()) {
        assert!(farshore_meta::slice_owners(&*kv, *id).unwrap().iter().eq(owners), "owners of {id}");
        assert!(owners.contains(&(record.ino, record.chunk)), "the record of {id} names an owner");
    }
}

/// Splits off a packed id whose slot is below 31.
fn packed(bytes: &[u8]) -> (Ino, &[u8]) {
    let (slot, length) = (bytes[0] >> 3, usize::from(bytes[0] & 7));
    assert!(slot < 31);
    let counter = bytes[1..=length].iter().fold(0, |counter, byte| counter << 8 | u64::from(*byte));
    (Ino(Slot(slot.into()).id(counter)), &bytes[1 + length..])
}

/// Checks that exactly the inodes with several names have link rows, one for each of their directories.
fn compare_links(h: &History<Memory>, model: &Model) {
    let of_several = model.nodes.keys().filter(|ino| !model.is_directory(**ino) && model.nlink(**ino) > 1);
    let pairs: BTreeSet<(Ino, Ino)> =
        of_several.flat_map(|ino| model.parents_of(*ino).into_iter().map(|parent| (*ino, parent))).collect();
    let rows = h.rows(Space::Shared).into_iter().filter(|(key, _)| key[0] == b'l').map(|(key, _)| {
        let (ino, rest) = packed(&key[1..]);
        let (parent, rest) = packed(rest);
        assert!(rest.is_empty());
        (ino, parent)
    });
    assert_eq!(rows.collect::<BTreeSet<_>>(), pairs);
}

/// The rows that a failed operation must not change: all but the header, the digest and the session's own.
fn untouchable(h: &History<Memory>) -> Rows {
    h.rows(Space::Shared).into_iter().filter(|(key, _)| !b"hdRW".contains(&key[0])).collect()
}

/// Applies one operation to the state machine and to the model; returns whether it succeeded.
fn play(h: &mut History<Memory>, model: &mut Model, live: &mut BTreeSet<SliceId>, op: Op) -> bool {
    let before = untouchable(h);
    let views = if let Op::Merge(merge) = &op { h.slices(merge.ino, merge.chunk) } else { vec![] };
    let is_changed =
        matches!(&op, Op::CommitStaged { ino, version, .. } if version_of(h, *ino).is_some_and(|now| now != *version));
    let applied = h.apply_op(ALICE, op.clone());
    let outcome = &applied.outcomes[0];
    let made = match outcome {
        Ok(Reply::Attr(attr)) => Some(attr.ino),
        _ => None,
    };
    let written = model.loses_capability(&op).filter(|ino| outcome.is_ok() && h.attr(*ino).version == applied.index);
    written.into_iter().for_each(|ino| model.clear_capability(ino));
    let known = model.nodes.keys().copied().collect();
    let expected = match &op {
        _ if model.forbids(&op) => Err(outcome.clone().err().unwrap_or(ErrorKind::Protected)),
        _ if is_changed => Err(ErrorKind::Changed),
        Op::Merge(merge) => model.merge(merge, &views),
        Op::Rename { parent, name, new_parent, new_name, mode: RenameMode::Whiteout { replace, .. } } => {
            model.whiteout(h, (*parent, name), (*new_parent, new_name), *replace)
        }
        op => model.apply(op, made),
    };
    assert_eq!(outcome.as_ref().map(|_| ()).map_err(|kind| *kind), expected, "{op:?}");
    model.inherit(&op, &known);
    if outcome.is_err() {
        assert!(untouchable(h) == before && applied.changes == Default::default(), "{op:?} failed and did something");
    }
    follow(live, &applied.changes);
    outcome.is_ok()
}

fn follow(live: &mut BTreeSet<SliceId>, changes: &farshore_meta::Changes) {
    for added in &changes.added {
        assert!(live.insert(added.id), "{} was added twice", added.id);
    }
    for dropped in &changes.dropped {
        assert!(live.remove(&dropped.id) && dropped.added <= dropped.dropped, "{} was dropped and did not live", dropped.id);
    }
}

/// Plays all operations (`None`: purge) and compares after each; returns which verbs succeeded. The first half meets a volume of version 1.
fn run(ops: &[Option<RandomOp>]) -> BTreeSet<String> {
    let mut h = History::in_memory();
    let mut ids = h.alloc(ALICE, 40 * ops.len() as u32);
    let (mut model, mut live, mut done) = (Model::new(), BTreeSet::new(), BTreeSet::new());
    for (at, op) in ops.iter().enumerate() {
        if at == ops.len() / 2 {
            h.raise();
        }
        let Some(random) = op else {
            let gone = model.purge();
            let kept = model.nodes.keys().copied();
            let changes =
                h.apply(SharedBody::Control(Control::Purge { inos: kept.chain(gone.iter().copied()).collect() })).changes;
            follow(&mut live, &changes);
            continue;
        };
        // Only verbs of the file system: the session got its slice ids above, and the model has no ranges of inode numbers.
        let random = RandomOp { verb: random.verb % 22, ..random.clone() };
        let inos: Vec<Ino> = model.nodes.keys().copied().chain([Ino(99_999)]).collect();
        let op = to_op(&random, &inos, &mut ids);
        let op = vary(&h, &random, op, &mut ids);
        h.acknowledged = h.used[&ALICE];
        let name = format!("{op:?}").split(' ').next().unwrap_or_default().to_owned();
        if play(&mut h, &mut model, &mut live, op) {
            done.insert(name);
        }
        for (ino, node) in &model.nodes {
            compare_node(&h, &model, *ino, node);
        }
        compare_slices(&h, &model, &live);
        compare_links(&h, &model);
        crate::recount::assert_sound(&h.store);
    }
    done
}

fn ops(length: usize) -> impl Strategy<Value = Vec<Option<RandomOp>>> {
    prop::collection::vec(prop::option::weighted(0.95, random_op()), 1..length)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn random_operations_match_the_model(ops in ops(80)) {
        run(&ops);
    }
}

#[test]
fn random_operations_reach_every_verb() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut done = BTreeSet::new();
    for _ in 0..8 {
        done.extend(run(&ops(200).new_tree(&mut runner).unwrap().current()));
    }
    assert_eq!(
        done.into_iter().collect::<Vec<_>>().join(" "),
        "AppendSlices CommitAppend CommitSlices CommitStaged Extend Link Lock Make MakeAs MakeUnnamed Merge(Merge Punch Recall Rename Rmdir SetAttr SetFlags SetXattr ShareSlices Truncate Unlink"
    );
}
