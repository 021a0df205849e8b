//! Draws blocks that the ledger believes to be in this cluster's bucket, so that a command can see whether they are.

use super::{Admin, Failure};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, Presence, SliceId, blocks_of};
use farshore_wire::admin::AdminAnswer;
use std::collections::BTreeSet;

/// A sample has one block from each of `RUN` consecutive slices, at each of `POINTS` evenly spaced slice ids. Most issued ids are never
/// used, so single points would often find the same slice.
const POINTS: u64 = 8;
const RUN: usize = 8;

impl Admin<'_> {
    pub(super) fn sample(&self) -> Result<AdminAnswer, Failure> {
        let random = u128::from_le_bytes(self.host.random()) as u64;
        Ok(AdminAnswer::Sample { blocks: self.state.read(|kv| draw(kv, random))?.into_iter().collect() })
    }
}

fn draw(kv: &dyn KvRead, random: u64) -> Result<BTreeSet<BlockKey>, StorageError> {
    let (header, mut sample) = (farshore_meta::header(kv)?, BTreeSet::new());
    let Some(home) = farshore_syncer::home(kv)? else { return Ok(sample) };
    let spacing = header.next_slice.div_ceil(POINTS);
    for point in 0..POINTS {
        // The first point is the first id, so that a volume with any block has a sample.
        let counter = (point * spacing).saturating_sub(random % spacing);
        let slot = header.slots.iter().rfind(|(_, first)| *first <= counter);
        let from = slot.map_or(SliceId::HOLE, |(slot, _)| SliceId(slot.id(counter)));
        for slice in farshore_meta::live_slices(kv, from, None)?.take(RUN) {
            let (id, record) = slice?;
            let index = (random as usize) % record.checksums.len().max(1);
            if let Some(block) = blocks_of(id, record.size, home.block_size).nth(index)
                && farshore_syncer::presence(kv, block)? == Presence::Present
            {
                sample.insert(block);
            }
        }
    }
    Ok(sample)
}
