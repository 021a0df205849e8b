//! The reference model: replays the volume's one history into a store of its own, without ledger, consensus or network.
//! Every node's state at an index must equal the reference's. The model also keeps the interval of every block, so that a
//! region's watermarks can be checked by brute force (law 13).

use crate::common::NEWEST_VERSION;
use farshore_changelog::extend;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{Event, Stamped};
use farshore_types::pack::{PackedWrite, Repack};
use farshore_types::{
    AnyOp, BlockKey, BucketId, Chain, Digest, ExtendedChange, ExtendedOp, Ino, LogIndex, NewSlice, Op, Outcome, Sequence,
    SessionId, SessionRequest, SharedBody, SliceId, blocks_of,
};
use std::collections::{BTreeMap, BTreeSet};

/// The size of a full block in the simulated volume, in bytes.
pub const BLOCK_SIZE: u32 = farshore_types::MIN_BLOCK_SIZE;

/// One entry of the history.
pub struct Known {
    pub canonical: Vec<u8>,
    pub chain: Chain,
    pub digest: Digest,
}

/// The interval in which a block is live, with its expected checksum and origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval {
    pub added: LogIndex,
    /// `None` if the block is live now.
    pub dropped: Option<LogIndex>,
    pub origin: Option<BucketId>,
    pub crc32c: u32,
}

impl Interval {
    pub fn lives_at(&self, index: LogIndex) -> bool {
        self.added <= index && self.dropped.is_none_or(|dropped| index < dropped)
    }

    /// Whether the block is live at any index at or above `index`.
    pub fn lives_from(&self, index: LogIndex) -> bool {
        self.dropped.is_none_or(|dropped| index < dropped)
    }
}

/// The reference model.
#[derive(Default)]
pub struct Model {
    pub store: Memory,
    pub history: Vec<Known>,
    pub blocks: BTreeMap<BlockKey, Interval>,
    /// The answer of each request's first and only application.
    pub outcomes: BTreeMap<(SessionId, Sequence), Outcome>,
    /// The inodes that have ever left for another zone.
    pub departed: BTreeSet<Ino>,
}

impl Model {
    /// The last index of the history.
    pub fn last(&self) -> LogIndex {
        LogIndex(self.history.len() as u64)
    }

    /// The entry at an index; the first index is 1.
    pub fn at(&self, index: LogIndex) -> Option<&Known> {
        self.history.get((index.0 as usize).checked_sub(1)?)
    }

    pub fn chain(&self, index: LogIndex) -> Option<Chain> {
        if index.0 == 0 { Some(Chain::default()) } else { self.at(index).map(|known| known.chain) }
    }

    /// Applies the next entry of the history.
    pub fn take(&mut self, canonical: Vec<u8>) -> Result<(), String> {
        let index = self.last().next();
        let chain = extend(&self.chain(self.last()).unwrap_or_default(), index, &canonical);
        let entry = farshore_meta::decode_entry(&canonical).map_err(|_| format!("entry {index} cannot be decoded"))?;
        let mut kv = self.store.write().map_err(|error| error.to_string())?;
        let header = farshore_meta::header(&*kv).map_err(|error| error.to_string())?;
        let known = NEWEST_VERSION;
        farshore_meta::admissible_to(known, &header, &entry).map_err(|why| format!("entry {index} was taken: {why:?}"))?;
        let stamped = Stamped { index, chain, entry: &entry, known };
        let ledgers = &mut farshore_syncer::RegionLedgers::default();
        let applied = farshore_meta::apply_shared_with(&mut *kv, &stamped, ledgers).map_err(|error| error.to_string())?;
        let digest = farshore_meta::digest(&*kv).map_err(|error| error.to_string())?;
        kv.commit().map_err(|error| error.to_string())?;
        self.note_outcomes(&entry.body, &applied.outcomes);
        self.departed.extend(
            applied.changes.events.iter().filter_map(|event| if let Event::Departed(ino) = event { Some(*ino) } else { None }),
        );
        let checksums = committed_by(&entry.body);
        for slice in &applied.changes.added {
            let crcs = checksums.get(&slice.id).cloned().unwrap_or_default();
            for (block, crc32c) in blocks_of(slice.id, slice.size, BLOCK_SIZE).zip(crcs) {
                let interval = Interval { added: slice.added, dropped: None, origin: slice.origin, crc32c };
                self.blocks.insert(block, interval);
            }
        }
        for slice in &applied.changes.dropped {
            for block in blocks_of(slice.id, slice.size, BLOCK_SIZE) {
                let interval = self.blocks.get_mut(&block).ok_or_else(|| format!("{block} was dropped and never added"))?;
                interval.dropped = Some(slice.dropped);
            }
        }
        self.history.push(Known { canonical, chain, digest });
        Ok(())
    }

    fn note_outcomes(&mut self, body: &SharedBody, outcomes: &[Outcome]) {
        let SharedBody::Batch(requests) = body else { return };
        for (request, outcome) in requests.iter().zip(outcomes) {
            let passes = outcome.as_ref().is_err_and(|kind| kind.is_retryable());
            if !passes {
                self.outcomes.entry((request.session, request.sequence)).or_insert_with(|| outcome.clone());
            }
        }
    }

    /// A new store with only the history up to an index replayed.
    pub fn replayed(&self, upto: LogIndex) -> Result<Memory, String> {
        let mut fresh = Model::default();
        for known in &self.history[..upto.0 as usize] {
            fresh.take(known.canonical.clone())?;
        }
        Ok(fresh.store)
    }
}

/// The slices that an operation commits, each with the checksums of its blocks.
pub fn checksums_of(op: &Op) -> Vec<(SliceId, Vec<u32>)> {
    let of = |slice: &NewSlice| (slice.id, slice.checksums.clone());
    match op {
        Op::CommitSlices { slices, .. } => slices.iter().map(of).collect(),
        Op::CommitAppend { slice, .. } => vec![of(slice)],
        Op::Merge(merge) => vec![(merge.id, merge.checksums.clone())],
        _ => vec![],
    }
}

fn committed_by(body: &SharedBody) -> BTreeMap<SliceId, Vec<u32>> {
    let SharedBody::Batch(requests) = body else { return BTreeMap::new() };
    let of = |request: &SessionRequest| match &request.op {
        AnyOp::Basic(op) => checksums_of(&op.effective()),
        AnyOp::Extended(
            ExtendedOp::Apply { change: ExtendedChange::WritePacked(PackedWrite { pack, .. }), .. }
            | ExtendedOp::WritePacked(PackedWrite { pack, .. })
            | ExtendedOp::Repack(Repack { to: pack, .. }),
        ) => vec![(pack.id, pack.checksums.clone())],
        AnyOp::Extended(
            ExtendedOp::Apply { change: ExtendedChange::Truncate { .. }, .. }
            | ExtendedOp::LeaseAhead { .. }
            | ExtendedOp::Part(_)
            | ExtendedOp::AsOwner { .. },
        ) => {
            vec![]
        }
    };
    requests.iter().flat_map(of).collect()
}
