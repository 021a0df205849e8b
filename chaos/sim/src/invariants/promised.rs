//! A region's bucket has every block that is live at the cluster's committed floor, and no cluster believes that another
//! one has promised a higher floor than it has (law 14).

use crate::world_state::WorldState;
use farshore_types::{BlockKey, ClusterId, LogIndex};
use std::collections::BTreeSet;

/// The first block that is live at an index and missing or wrong in the region's bucket. Damage does not count (law 15).
pub fn first_absent(state: &WorldState<'_>, region: ClusterId, index: LogIndex) -> Option<BlockKey> {
    let bucket = state.buckets.get(&region);
    let holds = |block: &BlockKey, crc: u32| {
        bucket
            .is_some_and(|bucket| bucket.damaged.contains(block) || bucket.objects.get(block).is_some_and(|it| it.crc32c == crc))
    };
    let mut living = state.model.blocks.iter().filter(|(_, interval)| interval.lives_at(index));
    living.find(|(block, interval)| !holds(block, interval.crc32c)).map(|(block, _)| *block)
}

pub fn check(state: &WorldState<'_>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for node in &state.nodes {
        // A node that lags behind has an older floor of its cluster. Only the newest floor counts.
        let newest = node.floor == state.floor(node.cluster) && seen.insert((node.cluster, node.floor));
        if let Some(block) = newest.then(|| first_absent(state, node.cluster, node.floor)).flatten() {
            return Err(format!("{}: the floor is {}, where {block} lives, which its bucket lacks", node.name, node.floor));
        }
        for (other, known) in &node.known_floors {
            let floor = state.promised.get(other).copied().unwrap_or_default();
            if *known > floor {
                return Err(format!("{}: believes that cluster {other} promised {known}, which has promised {floor}", node.name));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::invariants::fixture::{EU, US, bent, buckets, model};
    use farshore_types::*;

    #[test]
    fn it_fires() {
        let (model, mut buckets) = (model(), buckets());
        assert_eq!(super::check(&bent(&model, &buckets, EU, |_| {})), Ok(()));
        assert!(super::check(&bent(&model, &buckets, EU, |node| node.known_floors.push((US, LogIndex(2))))).is_err());
        if let Some(bucket) = buckets.get_mut(&EU) {
            bucket.objects.clear();
        }
        assert!(super::check(&bent(&model, &buckets, EU, |node| node.floor = LogIndex(2))).is_err());
    }
}
