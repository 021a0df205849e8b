//! The truth: every entry that any primary has committed, as a tree, and the answers that clients have received. It comes from requests
//! and their outcomes at the time of the commit. It reads no lineage, before-image, ledger or record of losses.

use super::Checked;
use super::journals::Journals;
use super::world::BLOCK_SIZE;
use farshore_meta::Changes;
use farshore_primary::Proposal;
use farshore_types::loss::{ByteRange, Verb};
use farshore_types::{
    BlockKey, CHUNK_SIZE, Chain, Control, EpochId, ErrorKind, Ino, LogIndex, LogTime, NewNode, NewSlice, Op, Outcome, Rank,
    RenameMode, Reply, Sequence, SessionId, SessionRequest, SharedBody, SharedEntry, SliceId, blocks_of,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

/// A request that succeeded, and changed what a program sees.
pub struct Operation {
    pub request: (SessionId, Sequence),
    pub verb: Verb,
    pub is_append: bool,
    pub ino: Option<Ino>,
    pub path: Option<String>,
    pub to: Option<String>,
    pub ranges: Vec<ByteRange>,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation { request: (session, sequence), verb, path, to, ranges, .. } = self;
        write!(f, "{:02x}{:02x}#{sequence} {verb:?} {path:?} {to:?} {ranges:?}", session.0[0], session.0[1])
    }
}

/// An entry, and the state after it. The default is the empty history.
#[derive(Default)]
pub struct Entry {
    pub rank: Rank,
    /// The last unplanned epoch of this history. Only another failover may fork what follows it (law 21).
    pub unplanned: EpochId,
    pub index: LogIndex,
    pub time: LogTime,
    pub previous: Chain,
    pub chain: Chain,
    pub canonical: Vec<u8>,
    pub operations: Vec<Operation>,
    /// The last request that this history has carried out, of each session that it ever had.
    pub sequences: BTreeMap<SessionId, Sequence>,
    pub journals: Journals,
    /// Of all inodes with a name, except whiteouts. Clients make no hard links and move no directories.
    pub paths: BTreeMap<Ino, String>,
    /// Each with the index that added it.
    pub live: BTreeMap<BlockKey, LogIndex>,
    /// The slices that this entry has added.
    pub added: Vec<SliceId>,
    /// Whether a backup keeps this moment.
    pub is_kept: bool,
    /// Entries that were lost when this history dismissed its losses. Its manifest does not have to name them.
    pub dismissed: Rc<BTreeSet<Chain>>,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.rank.epoch, self.index)
    }
}

impl Entry {
    /// The cluster that committed it as primary.
    pub fn author(&self) -> usize {
        usize::from(self.rank.epoch.cluster.0)
    }

    /// Whether this history has carried out a request, with whatever outcome.
    pub fn has_done(&self, (session, sequence): (SessionId, Sequence)) -> bool {
        self.sequences.get(&session).is_some_and(|last| sequence <= *last)
    }

    pub fn path(&self, directory: Ino, name: &[u8]) -> String {
        format!("{}/{}", self.paths.get(&directory).map_or("", String::as_str), String::from_utf8_lossy(name))
    }

    fn add(&mut self, operation: Operation) {
        match (operation.verb, operation.ino, &operation.path, &operation.to) {
            (Verb::Create | Verb::Mkdir | Verb::Link | Verb::Clone, Some(ino), Some(path), _) => {
                self.paths.insert(ino, path.clone());
            }
            (Verb::Unlink, _, Some(gone), _) => self.paths.retain(|_, path| *path != *gone),
            (Verb::Rename | Verb::Whiteout, _, Some(from), Some(to)) => {
                self.paths.retain(|_, path| *path != *to);
                self.paths.values_mut().filter(|path| **path == *from).for_each(|path| path.clone_from(to));
            }
            _ => {}
        }
        self.operations.push(operation);
    }
}

#[derive(Default)]
pub struct Oracle {
    pub entries: BTreeMap<Chain, Rc<Entry>>,
    /// The last entry of the epoch with the highest rank.
    pub winner: Rc<Entry>,
    /// Sessions whose opening was answered.
    pub opened: BTreeSet<SessionId>,
    /// Requests whose clients have heard that they succeeded.
    pub answered: BTreeSet<(SessionId, Sequence)>,
    /// The last unplanned epoch and the index of each entry.
    pub places: BTreeSet<(EpochId, LogIndex)>,
    /// The proposed starts that promise a bucket with all blocks.
    pub starts_with_data: Vec<Proposal>,
    /// The files that were created without a name.
    pub unnamed: BTreeSet<Ino>,
    inos: BTreeSet<Ino>,
    slices: BTreeSet<SliceId>,
    sizes: BTreeMap<SliceId, u32>,
}

impl Oracle {
    pub fn entry(&self, chain: Chain) -> Checked<Rc<Entry>> {
        match self.entries.get(&chain) {
            Some(entry) => Ok(entry.clone()),
            None if chain == Chain::default() => Ok(Rc::default()),
            None => Err(format!("law 3: no primary has committed {chain:?}").into()),
        }
    }

    /// Adds the entry that a primary has committed after `parent`.
    pub fn commit(
        &mut self,
        parent: &Entry,
        shared: &SharedEntry,
        outcomes: &[Outcome],
        changes: &Changes,
    ) -> Checked<Rc<Entry>> {
        let (index, canonical) = (parent.index.next(), farshore_meta::encode_entry(shared));
        let mut entry = Entry {
            rank: parent.rank,
            unplanned: parent.unplanned,
            index,
            time: shared.time,
            previous: parent.chain,
            chain: farshore_changelog::extend(&parent.chain, index, &canonical),
            canonical,
            operations: vec![],
            sequences: parent.sequences.clone(),
            journals: parent.journals.clone(),
            paths: parent.paths.clone(),
            live: parent.live.clone(),
            added: changes.added.iter().map(|slice| slice.id).collect(),
            is_kept: parent.is_kept,
            dismissed: parent.dismissed.clone(),
        };
        for slice in &changes.added {
            self.sizes.insert(slice.id, slice.size);
            entry.live.extend(blocks_of(slice.id, slice.size, BLOCK_SIZE).map(|block| (block, index)));
        }
        entry.live.retain(|block, _| changes.dropped.iter().all(|slice| slice.id != block.slice));
        match &shared.body {
            SharedBody::Control(Control::Start { epoch, .. }) => {
                entry.rank = epoch.rank();
                entry.unplanned = if epoch.planned { parent.unplanned } else { epoch.id };
            }
            SharedBody::Control(Control::DismissLosses) => entry.dismissed = Rc::new(self.dismissible(parent)),
            // A later hold replaces the earlier one, and ends its moments.
            SharedBody::Control(Control::KeepBlocks { from }) => entry.is_kept = from.is_some() && !parent.is_kept,
            SharedBody::Control(_) => {}
            SharedBody::Batch(requests) => {
                for (request, outcome) in requests.iter().zip(outcomes) {
                    self.carry_out(parent, &mut entry, request, outcome)?;
                }
            }
        }
        let entry = Rc::new(entry);
        self.entries.insert(entry.chain, entry.clone());
        if entry.rank >= self.winner.rank {
            self.winner = entry.clone();
        }
        Ok(entry)
    }

    /// The entries that the history which ends with `last` lacks.
    pub fn lost(&self, last: &Entry) -> Vec<Rc<Entry>> {
        let history = std::iter::successors(Some(last.chain), |chain| self.entries.get(chain).map(|entry| entry.previous));
        let kept: BTreeSet<Chain> = history.collect();
        self.entries.values().filter(|entry| !kept.contains(&entry.chain)).cloned().collect()
    }

    /// Whether a later entry has ended the backup of this moment. That entry may be lost by now, but the deletions that it allowed stay.
    pub fn is_released(&self, moment: &Entry) -> bool {
        let parent = |entry: &Rc<Entry>| self.entries.get(&entry.previous).filter(|parent| parent.index < entry.index);
        let mut releases = self.entries.values().filter(|entry| !entry.is_kept && parent(entry).is_some_and(|it| it.is_kept));
        releases.any(|release| std::iter::successors(Some(release), |entry| parent(entry)).any(|it| it.chain == moment.chain))
    }

    fn dismissible(&self, last: &Entry) -> BTreeSet<Chain> {
        self.lost(last).iter().filter(|entry| entry.rank < last.rank).map(|entry| entry.chain).collect()
    }

    fn carry_out(&mut self, before: &Entry, entry: &mut Entry, request: &SessionRequest, outcome: &Outcome) -> Checked {
        if entry.has_done((request.session, request.sequence)) || *outcome == Err(ErrorKind::SessionLost) {
            return Ok(());
        }
        let last = entry.sequences.insert(request.session, request.sequence).unwrap_or_default();
        if request.sequence.0 != last.0 + 1 {
            return Err(format!("law 9: {entry} has {request:?} after sequence {last}").into());
        }
        let (Ok(reply), Some(op)) = (outcome, request.op.effective()) else { return Ok(()) };
        entry.journals.carry_out(&request.op)?;
        let is_new = match (&*op, reply) {
            (Op::Make { .. }, Reply::Attr(attr)) => self.inos.insert(attr.ino),
            // A clone that began before a fork may be finished in both histories.
            (Op::CloneTree(farshore_types::CloneAction::Begin { .. }), Reply::Cloning(begun)) => self.inos.insert(begun.clone),
            (Op::MakeUnnamed { .. }, Reply::Attr(attr)) => self.inos.insert(attr.ino) && self.unnamed.insert(attr.ino),
            (_, Reply::Slices { first, count }) => (0..u64::from(*count)).all(|at| self.slices.insert(SliceId(first.0 + at))),
            _ => true,
        };
        if !is_new {
            return Err(format!("law 7: {entry} issues an id for the second time: {reply:?}").into());
        }
        if let Op::UnlinkInode { ino, .. } = *op
            && !matches!(reply, Reply::Removed(attr) if attr.ino == ino)
        {
            return Err(format!("{entry} was to remove only inode {ino}, and answers {reply:?}").into());
        }
        if let Some(operation) = self.describe(before, request, reply) {
            entry.add(operation);
        }
        Ok(())
    }

    /// A file that a request names by its inode has the path that it had before the entry.
    fn describe(&self, before: &Entry, request: &SessionRequest, reply: &Reply) -> Option<Operation> {
        let ino = if let Reply::Attr(attr) | Reply::Removed(attr) = reply { Some(attr.ino) } else { None };
        let key = (request.session, request.sequence);
        let plain = |verb, path| Operation { request: key, verb, is_append: false, ino, path, to: None, ranges: vec![] };
        let of_file = |verb: Verb, ino: &Ino| plain(verb, before.paths.get(ino).cloned());
        let written = |slice: &NewSlice, old: u32| ByteRange {
            offset: u64::from(slice.chunk) * CHUNK_SIZE + u64::from(slice.position + old),
            length: u64::from(slice.size - old),
        };
        Some(match &*request.op.effective()? {
            Op::Make { parent, name, node: NewNode::Directory, .. } => plain(Verb::Mkdir, Some(before.path(*parent, name))),
            Op::Make { parent, name, .. } => plain(Verb::Create, Some(before.path(*parent, name))),
            Op::Unlink { parent, name } | Op::UnlinkInode { parent, name, .. } | Op::UnlinkVersion { parent, name, .. } => {
                plain(Verb::Unlink, Some(before.path(*parent, name)))
            }
            Op::Rename { parent, name, new_parent, new_name, mode } => {
                let verb = if matches!(mode, RenameMode::Whiteout { .. }) { Verb::Whiteout } else { Verb::Rename };
                let to = Some(before.path(*new_parent, new_name));
                Operation { ino: None, to, ..plain(verb, Some(before.path(*parent, name))) }
            }
            Op::Link { new_parent, new_name, .. } => plain(Verb::Link, Some(before.path(*new_parent, new_name))),
            Op::CloneTree(farshore_types::CloneAction::Finish { parent, name, .. }) => {
                plain(Verb::Clone, Some(before.path(*parent, name)))
            }
            Op::SetXattr { ino, name, .. } => {
                Operation { to: Some(farshore_types::name::text(name)), ..of_file(Verb::SetXattr, ino) }
            }
            Op::SetFlags { ino, flags } => Operation { to: Some(flags.letters()), ..of_file(Verb::SetFlags, ino) },
            Op::Truncate { ino, .. } => of_file(Verb::Truncate, ino),
            Op::Punch { ino, offset, length, .. } => {
                Operation { ranges: vec![ByteRange { offset: *offset, length: *length }], ..of_file(Verb::Write, ino) }
            }
            Op::CommitSlices { ino, slices, .. } => {
                Operation { ranges: slices.iter().map(|slice| written(slice, 0)).collect(), ..of_file(Verb::Write, ino) }
            }
            Op::AppendSlices { ino, slices, .. } => {
                let Reply::Attr(attr) = reply else { return None };
                let length: u64 = slices.iter().map(|slice| u64::from(slice.size)).sum();
                Operation { ranges: vec![ByteRange { offset: attr.size - length, length }], ..of_file(Verb::Write, ino) }
            }
            Op::CommitAppend { ino, slice, replaced, .. } => {
                let old: u32 = replaced.iter().map(|id| self.sizes[id]).sum();
                Operation { ranges: vec![written(slice, old)], is_append: true, ..of_file(Verb::Write, ino) }
            }
            _ => return None,
        })
    }
}
