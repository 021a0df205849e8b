//! Invariants that must hold after every step. Each has a file of its own, one sentence, and a test that violates it.

pub mod answered_once;
pub mod answers_kept;
pub mod chained;
pub mod converged;
pub mod deletion;
pub mod digest;
pub mod directories;
pub mod flushed;
pub mod mirror_order;
pub mod prefix;
pub mod primary_order;
pub mod promised;
pub mod resurrection;
pub mod synced;

use crate::world_state::WorldState;

/// Checks one invariant on the world at one instant.
pub type Check = fn(&WorldState<'_>) -> Result<(), String>;

/// All invariants that are checked after every step, with their names.
pub const ALL: [(&str, Check); 10] = [
    ("primary_order", primary_order::check),
    ("mirror_order", mirror_order::check),
    ("chained", chained::check),
    ("prefix", prefix::check),
    ("digest", digest::check),
    ("flushed", flushed::check),
    ("synced", synced::check),
    ("promised", promised::check),
    ("answered_once", answered_once::check),
    ("answers_kept", answers_kept::check),
];

/// Returns the first invariant that is violated.
pub fn check(state: &WorldState<'_>) -> Result<(), String> {
    ALL.iter().try_for_each(|(name, check)| check(state).map_err(|what| format!("{name}: {what}")))
}

#[cfg(test)]
pub(crate) mod fixture {
    //! A small correct world for the tests: one primary node and one mirror node at index 2 of a formatted volume.

    use crate::bucket::Bucket;
    use crate::model::{BLOCK_SIZE, Interval, Known, Model};
    use crate::world_state::{NodeState, WorldState};
    use farshore_types::{BlockKey, Chain, ClusterId, Digest, LogIndex, RaftIndex, SliceId};
    use std::collections::BTreeMap;

    pub const US: ClusterId = ClusterId(0);
    pub const EU: ClusterId = ClusterId(1);

    pub fn block(slice: u64) -> BlockKey {
        BlockKey { slice: SliceId(slice), index: 0, size: BLOCK_SIZE }
    }

    pub fn model() -> Model {
        let known = |byte| Known { canonical: vec![byte], chain: Chain([byte; 32]), digest: Digest(u128::from(byte)) };
        let mut model = Model { history: vec![known(1), known(2)], ..Model::default() };
        let interval = Interval { added: LogIndex(2), dropped: None, origin: None, crc32c: 7 };
        model.blocks.insert(block(1), interval);
        model
    }

    pub fn buckets() -> BTreeMap<ClusterId, Bucket> {
        let object = crate::bucket::Object { length: BLOCK_SIZE, crc32c: 7 };
        let full = || Bucket { objects: BTreeMap::from([(block(1), object)]), ..Bucket::default() };
        BTreeMap::from([(US, full()), (EU, full())])
    }

    fn node(name: &str, cluster: ClusterId) -> NodeState {
        let (index, chain) = (LogIndex(2), Chain([2; 32]));
        NodeState {
            name: name.to_owned(),
            cluster,
            running: true,
            index,
            chain,
            digest: Digest(2),
            fresh: vec![(LogIndex(1), Some(Chain([1; 32]))), (index, Some(chain))],
            data_synced: Some(index),
            floor: LogIndex(1),
            applied: RaftIndex(5),
            durable: RaftIndex(6),
            ..NodeState::default()
        }
    }

    /// The world state, after `bend` has changed one node.
    pub fn bent<'a>(
        model: &'a Model,
        buckets: &'a BTreeMap<ClusterId, Bucket>,
        which: ClusterId,
        bend: impl Fn(&mut NodeState),
    ) -> WorldState<'a> {
        let mut nodes = vec![node("us-1", US), node("eu-1", EU)];
        nodes.iter_mut().filter(|node| node.cluster == which).for_each(bend);
        let promised = nodes.iter().map(|node| (node.cluster, node.floor)).collect();
        WorldState { primary: US, nodes, model, buckets, answers: vec![], promised }
    }
}

#[cfg(test)]
mod tests {
    use super::fixture::{EU, US, bent, buckets, model};

    #[test]
    fn a_sound_world_passes_all() {
        let (model, buckets) = (model(), buckets());
        for which in [US, EU] {
            assert_eq!(super::check(&bent(&model, &buckets, which, |_| {})), Ok(()));
        }
    }
}
