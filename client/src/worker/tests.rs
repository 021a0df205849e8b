//! The worker's tasks over buckets in memory.

use super::running::RunningTasks;
use super::task::{CopyBudget, Progress, Tasks};
use crate::buckets::fake_bucket::FakeBucket;
use crate::buckets::site::{Site, object_name};
use crate::buckets::stores::Stores;
use crate::counters::Counters;
use bytes::Bytes;
use farshore_objects::{Bucket, MemoryBucket};
use farshore_types::{BlockKey, BucketIdentity, RegionId, SliceId, VolumeRecord};
use farshore_wire::v1::{self, completion::Result as Done};
use std::sync::Arc;

const DATA: &[u8] = b"content";

fn record() -> VolumeRecord {
    VolumeRecord::sample("demo", &["one", "two", "three"])
}

pub(super) fn tasks(buckets: [Arc<dyn Bucket>; 3]) -> Arc<Tasks> {
    let (record, counters) = (record(), Arc::new(Counters::new("one")));
    let sites = record.regions.iter().zip(buckets);
    let sites = sites.map(|(region, bucket)| Site::new(&region.name, bucket, "demo", counters.clone())).collect();
    let memory = CopyBudget::new(64 << 20, record.block_size);
    let stores = Stores::new(sites, &counters).knowing(record.clone());
    Arc::new(Tasks::new("demo", record, Arc::new(stores), memory, None))
}

/// A bucket that says that it is this incarnation of the region's.
async fn bucket(region: usize, incarnation: u32) -> Arc<MemoryBucket> {
    let bucket = Arc::new(MemoryBucket::new("b"));
    mark(&*bucket, region, incarnation).await;
    bucket
}

pub(super) async fn mark(bucket: &dyn Bucket, region: usize, incarnation: u32) {
    let (volume, region) = (record().uuid, record().regions.remove(region));
    let identity = BucketIdentity { volume, region: region.name, incarnation, bucket: region.bucket };
    let name = BucketIdentity::object_of("demo");
    bucket.put_replace(&name, serde_json::to_vec(&identity).unwrap().into()).await.unwrap();
}

fn key(slice: u64) -> BlockKey {
    BlockKey { slice: SliceId(slice), index: 0, size: DATA.len() as u32 }
}

async fn store(bucket: &MemoryBucket, slice: u64) {
    bucket.put_new(&object_name("demo", &key(slice)), Bytes::from_static(DATA), crc32c::crc32c(DATA)).await.unwrap();
}

pub(super) fn copy(slice: u64, to: u32, from: &[u32]) -> v1::Lease {
    let BlockKey { slice, index, size } = key(slice);
    v1::Lease {
        task: vec![to as u8; 16].into(),
        block: Some(v1::Block { slice: slice.0, index, size }),
        target_region: to,
        source_regions: from.to_vec(),
        valid_ms: 60_000,
        target_incarnation: Some(0),
        ..Default::default()
    }
}

/// Executes a task. Returns the region that it copied from, or why it failed.
pub(super) async fn execute(tasks: &Tasks, lease: &v1::Lease) -> Result<u32, String> {
    match tasks.execute(lease, &Progress::new(lease, None)).await {
        Done::Copied(copied) => Ok(copied.from_region),
        Done::Failed(failure) => Err(failure.reason),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn law_12_a_worker_that_knows_a_regions_old_bucket_proves_nothing_and_asks_for_no_more() {
    let (source, target) = (bucket(0, 0).await, bucket(1, 0).await);
    store(&source, 7).await;
    let tasks = tasks([source, target.clone(), bucket(2, 0).await]);
    let replaced = v1::Lease { target_incarnation: Some(1), ..copy(7, 1, &[0]) };
    let (mut running, mut ended, _listed) = RunningTasks::new(tasks.clone(), 16);
    running.take(vec![replaced.clone()]);
    running.end(ended.recv().await.into_iter());
    let done = running.completions().remove(0).result.unwrap();
    assert!(matches!(&done, Done::Failed(failure) if failure.reason == "wrong_bucket"), "{done:?}");
    target.head(&object_name("demo", &key(7))).await.unwrap_err();
    let capacity = running.capacity();
    assert_eq!(capacity.slots_for(RegionId(1)), 0, "others may know the new bucket");
    assert!(capacity.slots_for(RegionId(2)) > 0);
    // The new one is at the same address.
    mark(&*target, 1, 1).await;
    assert_eq!(execute(&tasks, &replaced).await, Ok(0));
    assert!(running.capacity().slots_for(RegionId(1)) > 0);
    assert_eq!(
        execute(&tasks, &copy(7, 1, &[0])).await,
        Err("wrong_bucket".to_owned()),
        "nor does it take the new one for the old"
    );
}

#[tokio::test]
async fn a_bucket_that_does_not_answer_takes_no_slots_from_the_others() {
    let source = bucket(0, 0).await;
    let tasks = tasks([source.clone(), bucket(1, 0).await, Arc::new(FakeBucket::dead())]);
    let (mut running, mut ended, _listed) = RunningTasks::new(tasks, 16);
    let first = running.capacity().slots;
    for slice in 1..=4 {
        store(&source, slice).await;
        running.take(vec![copy(slice, 1, &[0]), copy(slice, 2, &[0])]);
        for _ in 0..2 {
            running.end(ended.recv().await.into_iter());
        }
        let mut done = running.completions();
        done.sort_by_key(|completion| completion.task.clone());
        let done: Vec<_> = done.into_iter().map(|completion| completion.result.unwrap()).collect();
        let [Done::Copied(_), Done::Failed(failure)] = done.as_slice() else { panic!("{done:?}") };
        assert_eq!(failure.reason, "target_unreachable");
    }
    let capacity = running.capacity();
    assert_eq!(capacity.slots_for(RegionId(2)), 1);
    assert!(first > 1 && capacity.slots_for(RegionId(1)) >= first, "{capacity:?}");
}

#[tokio::test]
async fn a_bucket_that_does_not_answer_is_the_last_source_and_costs_no_reads_as_a_target() {
    let (dead, source) = (Arc::new(FakeBucket::dead()), bucket(1, 0).await);
    store(&source, 1).await;
    store(&source, 2).await;
    let others = tasks([dead.clone(), source, bucket(2, 0).await]);
    assert_eq!(execute(&others, &copy(1, 2, &[0, 1])).await, Ok(1));
    assert_eq!(dead.unanswered(), 1);
    assert_eq!(execute(&others, &copy(2, 2, &[0, 1])).await, Ok(1));
    assert_eq!(dead.unanswered(), 1, "another one had the block");
    assert_eq!(execute(&others, &copy(3, 2, &[0, 1])).await, Err("source_unreachable".to_owned()));
    assert_eq!(dead.unanswered(), 2, "it may be the only one that has the block");
    let (source, target) = (Arc::new(FakeBucket::dead()), Arc::new(FakeBucket::dead()));
    let tasks = tasks([source.clone(), bucket(1, 0).await, target]);
    assert_eq!(execute(&tasks, &copy(1, 2, &[0])).await, Err("target_unreachable".to_owned()));
    assert_eq!(source.unanswered(), 0);
}

#[tokio::test]
async fn law_15_a_worker_reports_a_newer_bucket_and_takes_no_older_one_for_the_present() {
    let tasks = tasks([bucket(0, 0).await, bucket(1, 3).await, bucket(2, 0).await]);
    let identify = async |recorded| {
        let kind = v1::lease::Kind::Identify.into();
        let lease = v1::Lease { kind, target_region: 1, target_incarnation: Some(recorded), ..Default::default() };
        tasks.execute(&lease, &Progress::new(&lease, None)).await
    };
    assert!(matches!(identify(2).await, Done::Identified(found) if found.incarnation == 3));
    assert!(matches!(identify(4).await, Done::Failed(failure) if failure.reason == "wrong_bucket"));
}
