//! The ledger entries that a worker's answers become.

use super::*;
use farshore_types::{BucketId, SliceId};

#[test]
fn law_12_a_frame_from_before_and_after_a_buckets_replacement_is_two_entries() {
    let lease = |task: u8, incarnation| {
        let block = BlockKey { slice: SliceId(u64::from(task)), index: 0, size: 1 };
        let bucket = BucketId { region: RegionId(0), incarnation: Incarnation(incarnation) };
        (block, Lease { task: TaskId([task; 16]), kind: TaskKind::Delete { block }, bucket, deadline_us: 0 })
    };
    let ((old, before), (new, after)) = (lease(1, 0), lease(2, 1));
    let (mut dispatcher, mut batch) = (Dispatcher::new(1), CompletionBatch::default());
    batch.add(&mut dispatcher, &before, &Done::Deleted(true), 0);
    batch.add(&mut dispatcher, &after, &Done::Deleted(true), 0);
    let deleted = |block, incarnation| LocalOp::Deleted { blocks: vec![block], incarnation: Incarnation(incarnation) };
    assert_eq!(batch.ops(), [deleted(old, 0), deleted(new, 1)]);
}
