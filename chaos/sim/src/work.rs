//! The operations of a writer in its directory. The writer knows their results in advance, because the names of an
//! unanswered operation are not used by any other.

use crate::client_reports::{Directory, FileKnown};
use crate::common::Common;
use crate::dice::Dice;
use crate::model::BLOCK_SIZE;
use farshore_meta::kv::Store;
use farshore_types::{
    ChunkRange, ClusterId, ErrorKind, Ino, Merge, NewNode, NewSlice, Op, Outcome, Query, QueryReply, RenameMode, Reply, SliceId,
    blocks_of,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of slice ids per request.
const SLICES: u32 = 64;
/// The number of slices in a commit that makes a chunk crowded.
const MANY: usize = farshore_meta::CROWDED + 4;
/// Longest file, in bytes.
const LONGEST: u64 = 3 * BLOCK_SIZE as u64;
/// Names in a directory.
const NAMES: u64 = 12;
/// The number of inode numbers per request.
const INOS: u32 = 6;

/// The name of the file that a hot writer overwrites.
const PAGE: &str = "page";

/// A request and its effect.
#[derive(Clone, Debug)]
pub struct PlannedOp {
    pub op: Op,
    pub effect: Effect,
}

/// The effect of an answered operation on the directory.
#[derive(Clone, Debug)]
pub enum Effect {
    Directory,
    Slices,
    Numbers,
    /// Recalls a directory that another session has leased.
    Recall,
    Make {
        name: String,
    },
    Commit {
        name: String,
        slice: SliceId,
        size: u32,
    },
    Merge {
        name: String,
    },
    Unlink {
        name: String,
    },
    Rename {
        from: String,
        to: String,
    },
    Exchange {
        a: String,
        b: String,
    },
    Truncate {
        name: String,
        size: u64,
    },
}

impl Effect {
    fn names(&self) -> Vec<String> {
        match self {
            Effect::Directory | Effect::Slices | Effect::Numbers | Effect::Recall => vec![],
            Effect::Make { name }
            | Effect::Commit { name, .. }
            | Effect::Merge { name }
            | Effect::Unlink { name }
            | Effect::Truncate { name, .. } => vec![name.clone()],
            Effect::Rename { from, to } => vec![from.clone(), to.clone()],
            Effect::Exchange { a, b } => vec![a.clone(), b.clone()],
        }
    }
}

/// A writer's directory, and the ids for its next operations.
pub struct Work {
    directory: Directory,
    bucket: ClusterId,
    /// Whether it only overwrites one page.
    is_hot: bool,
    common: Arc<Common>,
    slices: Vec<SliceId>,
    /// The newest extent of each file, if it is a slice from the file's first byte on: its id and size.
    newest: BTreeMap<Ino, (SliceId, u32)>,
    busy: BTreeSet<String>,
    asked_directory: bool,
    asked_slices: bool,
    /// Leased inode numbers, the lowest last, and whether a request for more is in flight.
    numbers: Vec<Ino>,
    asked_numbers: bool,
    /// Unanswered creations with leased inode numbers.
    numbered: usize,
}

impl Work {
    pub fn new(directory: Directory, bucket: ClusterId, is_hot: bool, common: Arc<Common>) -> Self {
        let (slices, busy, asked_directory, asked_slices) = Default::default();
        let (numbers, asked_numbers, numbered, newest) = Default::default();
        Work {
            directory,
            bucket,
            is_hot,
            common,
            slices,
            newest,
            busy,
            asked_directory,
            asked_slices,
            numbers,
            asked_numbers,
            numbered,
        }
    }

    /// The next operation; `None` if every possible one has to wait for an answer.
    pub fn next_planned(&mut self, dice: &Dice) -> Option<PlannedOp> {
        let Some(parent) = self.directory.ino else {
            if std::mem::replace(&mut self.asked_directory, true) {
                return None;
            }
            let name = self.directory.name.clone().into_bytes();
            let (parent, node, mode, uid, gid) = (Ino::ROOT, NewNode::Directory, 0o755, 0, 0);
            let op = match dice.chance(500) {
                true => Op::MakeAs { parent, name, node, mode, uid, gid, ino: None, lease: true },
                false => Op::Make { parent, name, node, mode, uid, gid },
            };
            return Some(PlannedOp { op, effect: Effect::Directory });
        };
        if self.slices.len() < 4 && !self.asked_slices {
            self.asked_slices = true;
            return Some(PlannedOp { op: Op::AllocSlices { count: SLICES }, effect: Effect::Slices });
        }
        if let Some(planned) = self.planned_of_leases(dice) {
            return Some(planned);
        }
        let name = if self.is_hot { PAGE.to_owned() } else { format!("f{}", dice.below(NAMES)) };
        let other = format!("f{}", dice.below(NAMES));
        if self.busy.contains(&name) || self.busy.contains(&other) || name == other {
            return None;
        }
        let planned = self.planned(dice, parent, name, other)?;
        self.busy.extend(planned.effect.names());
        Some(planned)
    }

    fn planned_of_leases(&mut self, dice: &Dice) -> Option<PlannedOp> {
        // A new lease of numbers voids unanswered creations with the old ones.
        if self.numbers.is_empty() && self.numbered == 0 && !self.asked_numbers && dice.chance(300) {
            self.asked_numbers = true;
            return Some(PlannedOp { op: Op::AllocInos { count: INOS }, effect: Effect::Numbers });
        }
        if !dice.chance(20) {
            return None;
        }
        let directories = self.common.reports.directories();
        let name = dice.pick(&directories)?.name.clone().into_bytes();
        Some(PlannedOp { op: Op::Recall { dir: Ino::ROOT, name, take: dice.chance(500) }, effect: Effect::Recall })
    }

    fn planned(&mut self, dice: &Dice, parent: Ino, name: String, other: String) -> Option<PlannedOp> {
        let bytes = |name: &str| name.as_bytes().to_vec();
        let Some(file) = self.directory.files.get(&name).cloned() else {
            let (of, node, mode, uid, gid) = (bytes(&name), NewNode::File, 0o644, 0, 0);
            let op = match self.numbers.pop() {
                Some(ino) => {
                    self.numbered += 1;
                    Op::MakeAs { parent, name: of, node, mode, uid, gid, ino: Some(ino), lease: false }
                }
                None => Op::Make { parent, name: of, node, mode, uid, gid },
            };
            return Some(PlannedOp { op, effect: Effect::Make { name } });
        };
        if self.is_hot {
            let slice = self.slice(dice, 0, BLOCK_SIZE)?;
            let effect = Effect::Commit { name, slice: slice.id, size: BLOCK_SIZE };
            return Some(PlannedOp { op: Op::CommitSlices { ino: file.ino, slices: vec![slice], clear_set_id: false }, effect });
        }
        let there = self.directory.files.contains_key(&other);
        let rename = |mode| Op::Rename { parent, name: bytes(&name), new_parent: parent, new_name: bytes(&other), mode };
        match dice.below(100) {
            0..50 => self.planned_commit(dice, name, file.ino),
            50..70 => Some(PlannedOp { op: Op::Unlink { parent, name: bytes(&name) }, effect: Effect::Unlink { name } }),
            70..80 => Some(PlannedOp { op: rename(RenameMode::Replace), effect: Effect::Rename { from: name, to: other } }),
            80..88 if there => {
                Some(PlannedOp { op: rename(RenameMode::Exchange), effect: Effect::Exchange { a: name, b: other } })
            }
            _ => {
                let size = if dice.chance(400) { 0 } else { dice.below(LONGEST) };
                Some(PlannedOp { op: Op::Truncate { ino: file.ino, size }, effect: Effect::Truncate { name, size } })
            }
        }
    }

    fn slice(&mut self, dice: &Dice, position: u32, size: u32) -> Option<NewSlice> {
        let id = self.slices.pop()?;
        let checksums = blocks_of(id, size, BLOCK_SIZE).map(|_| dice.next() as u32).collect();
        Some(NewSlice { chunk: 0, position, id, size, checksums })
    }

    /// A write from the file's first byte on, an append that takes in the newest slice, many small slices, or a merge of these.
    fn planned_commit(&mut self, dice: &Dice, name: String, ino: Ino) -> Option<PlannedOp> {
        if let Some(planned) = self.planned_merge(dice, &name, ino) {
            return Some(planned);
        }
        let clear_set_id = false;
        if self.slices.len() >= MANY && dice.chance(20) {
            let slices: Option<Vec<NewSlice>> = (0..MANY as u32).map(|n| self.slice(dice, 2 * n, 1)).collect();
            let (slices, size) = (slices?, 2 * MANY as u32 - 1);
            let effect = Effect::Commit { name, slice: slices[0].id, size };
            return Some(PlannedOp { op: Op::CommitSlices { ino, slices, clear_set_id }, effect });
        }
        let newest = self.newest.get(&ino).copied().filter(|(_, size)| u64::from(*size) < LONGEST && dice.chance(400));
        let shortest = newest.map_or(1, |(_, size)| u64::from(size) + 1);
        let size = dice.between(shortest, LONGEST) as u32;
        let slice = self.slice(dice, 0, size)?;
        let effect = Effect::Commit { name, slice: slice.id, size };
        let op = match newest {
            Some((replaced, _)) => Op::CommitAppend { ino, slice, replaced: vec![replaced], clear_set_id },
            None => Op::CommitSlices { ino, slices: vec![slice], clear_set_id },
        };
        Some(PlannedOp { op, effect })
    }

    /// Merges all extents of a file whose chunk is crowded, as far as the reference model has heard of it.
    fn planned_merge(&mut self, dice: &Dice, name: &str, ino: Ino) -> Option<PlannedOp> {
        let (of, views) = {
            let model = self.common.oracle.model();
            let kv = model.store.read().ok()?;
            let of = farshore_meta::crowded_chunks(&*kv, None, usize::MAX).ok()?.into_iter().find(|of| of.ino == ino)?;
            match farshore_meta::query(&*kv, &Query::Slices { ino, chunk: of.chunk }) {
                Ok(Ok(QueryReply::Slices(views))) => (of, views),
                _ => return None,
            }
        };
        let length = views.iter().flat_map(|view| &view.ranges).map(|range| range.end()).max()?;
        let NewSlice { id, checksums, .. } = self.slice(dice, 0, length)?;
        let ranges = vec![ChunkRange { position: 0, length }];
        let (first, last) = (views.first()?.order, views.last()?.order);
        let merge = Merge { ino, chunk: of.chunk, since: of.since, first, last, id, ranges, checksums };
        Some(PlannedOp { op: Op::Merge(merge), effect: Effect::Merge { name: name.to_owned() } })
    }

    /// Uploads the blocks, which must happen before the metadata is committed.
    pub fn upload(&self, planned: &PlannedOp) {
        for (id, checksums) in crate::model::checksums_of(&planned.op) {
            let size = match &planned.op {
                Op::Merge(merge) => merge.ranges.iter().map(|range| range.length).sum(),
                Op::CommitAppend { slice, .. } => slice.size,
                Op::CommitSlices { slices, .. } => slices.iter().find(|slice| slice.id == id).map_or(0, |slice| slice.size),
                _ => 0,
            };
            for (block, crc) in blocks_of(id, size, BLOCK_SIZE).zip(checksums) {
                self.common.buckets.put(self.bucket, block, crc);
            }
        }
    }

    /// Handles an answer. The operation must have been applied exactly once.
    pub fn done(&mut self, planned: PlannedOp, outcome: Outcome) {
        let number = if let Op::MakeAs { ino, .. } = &planned.op { *ino } else { None };
        // An operation that an earlier session left unanswered (law 10) was not counted by this one.
        self.numbered = self.numbered.saturating_sub(usize::from(number.is_some()));
        let reply = match outcome {
            Ok(reply) => reply,
            // An epoch has started since the numbers were issued, so the file was not created.
            Err(ErrorKind::Stale) if number.is_some() => {
                self.numbers.clear();
                self.busy.retain(|name| !planned.effect.names().contains(name));
                return;
            }
            // The chunk was merged or cut since the model has heard of it.
            Err(ErrorKind::Changed) if matches!(planned.effect, Effect::Merge { .. }) => {
                self.busy.retain(|name| !planned.effect.names().contains(name));
                return;
            }
            Err(kind) => {
                let what = format!("law 10: {:?} in {} was answered {kind:?}", planned.op, self.directory.name);
                return self.common.trace.broken(what);
            }
        };
        for name in planned.effect.names() {
            self.busy.remove(&name);
        }
        let files = &mut self.directory.files;
        match (planned.effect, reply) {
            (Effect::Directory, Reply::Attr(attr)) => self.directory.ino = Some(attr.ino),
            (Effect::Slices, Reply::Slices { first, count }) => {
                self.asked_slices = false;
                self.slices.extend((0..u64::from(count)).rev().map(|at| SliceId(first.0 + at)));
            }
            (Effect::Numbers, Reply::Inos { first, count }) => {
                self.asked_numbers = false;
                self.numbers = (0..u64::from(count)).rev().map(|at| Ino(first.0 + at)).collect();
            }
            (Effect::Recall, Reply::Done) => {}
            (Effect::Make { name }, Reply::Attr(attr)) if number.is_none_or(|number| number == attr.ino) => {
                files.insert(name, FileKnown { ino: attr.ino, size: 0, slice: None });
            }
            (Effect::Commit { name, slice, size }, Reply::Attr(attr)) => {
                if let Some(file) = files.get_mut(&name) {
                    file.size = file.size.max(u64::from(size));
                    file.slice = Some(slice);
                }
                match &planned.op {
                    Op::CommitSlices { slices, .. } if slices.len() > 1 => drop(self.newest.remove(&attr.ino)),
                    _ => drop(self.newest.insert(attr.ino, (slice, size))),
                }
            }
            (Effect::Merge { name }, Reply::Attr(attr)) => {
                self.newest.remove(&attr.ino);
                if let Some(file) = files.get_mut(&name) {
                    file.slice = None;
                }
            }
            (Effect::Unlink { name }, _) => drop(files.remove(&name)),
            (Effect::Rename { from, to }, _) => {
                if let Some(file) = files.remove(&from) {
                    files.insert(to, file);
                }
            }
            (Effect::Exchange { a, b }, _) => {
                let (first, second) = (files.remove(&a), files.remove(&b));
                files.extend(first.map(|file| (b, file)));
                files.extend(second.map(|file| (a, file)));
            }
            (Effect::Truncate { name, size }, Reply::Attr(attr)) => {
                self.newest.remove(&attr.ino);
                if let Some(file) = files.get_mut(&name) {
                    file.size = size;
                    file.slice = file.slice.filter(|_| size > 0);
                }
            }
            (effect, reply) => self.common.trace.broken(format!("law 10: {effect:?} was answered {reply:?}")),
        }
    }

    /// The session has ended. The results of its unanswered operations stay unknown.
    pub fn lost(&mut self, doubts: &[PlannedOp]) {
        for planned in doubts {
            self.directory.unknown.extend(planned.effect.names());
        }
        self.publish();
    }

    /// Reports the expected contents of the directory.
    pub fn publish(&self) {
        if self.directory.ino.is_some() {
            self.common.reports.publish(&self.directory);
        }
    }
}
