//! After all faults have ended, the world converges: all nodes are at one index, no block is owed or waits for deletion, and
//! recoverable equals the committed index.

use crate::world_state::WorldState;

/// Why the world has not converged yet. The simulator repeats this check within a bound of virtual time.
pub fn check(state: &WorldState<'_>) -> Result<(), String> {
    let last = state.model.last();
    for node in &state.nodes {
        let converged = node.running && node.index == last && node.data_synced == Some(last) && node.floor == last;
        if !converged || node.blocks_behind > 0 || node.deletions_held > 0 {
            return Err(format!("{node:?}, the history ends at {last}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::invariants::fixture::{EU, US, bent, buckets, model};
    use farshore_types::LogIndex;

    #[test]
    fn it_fires() {
        let (model, buckets) = (model(), buckets());
        let converged = |owed, held| {
            let mut state = bent(&model, &buckets, EU, |_| {});
            state.nodes.iter_mut().for_each(|node| node.floor = LogIndex(2));
            (state.nodes[1].blocks_behind, state.nodes[0].deletions_held) = (owed, held);
            super::check(&state)
        };
        assert_eq!(converged(0, 0), Ok(()));
        assert!(converged(1, 0).is_err());
        assert!(converged(0, 1).is_err());
        assert!(super::check(&bent(&model, &buckets, US, |node| node.index = LogIndex(1))).is_err());
    }
}
