//! A region that has only a bucket.

use crate::server::BLOCK;
use crate::worker::lease;
use crate::world::*;
use farshore_client::internal::{Worker, WorkerOptions};
use farshore_types::BlockKey;
use farshore_wire::v1::{completion::Result as Done, lease::Kind};
use std::sync::atomic::Ordering;
use tokio::sync::watch;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_mount_writes_to_its_own_bucket_and_reads_from_the_others_at_once() {
    let world = World::start_with_data_region().await;
    let (here, there) = (world.client("us-east").await, world.client("gcp-us").await);
    write_all(&here, "a", b"from us-east").await;
    write_all(&there, "b", b"from gcp-us").await;
    let blocks = async |region| world.blocks(region).await.len();
    assert_eq!((blocks("us-east").await, blocks("eu-west").await, blocks("gcp-us").await), (1, 0, 1));
    assert_eq!(read_all(&there, "a").await, b"from us-east");
    assert_eq!(read_all(&here, "b").await, b"from gcp-us");
    assert_eq!((here.counters().fallback_blocks(), there.counters().fallback_blocks()), (1, 1));
    // Each names the region whose bucket lacks the block.
    let prioritised = &world.cluster.state.prioritised;
    until("both reports", || prioritised.lock().unwrap().len() == 2).await;
    let mut regions: Vec<_> = prioritised.lock().unwrap().iter().map(|prioritise| prioritise.region).collect();
    regions.sort();
    assert_eq!(regions, [Some(0), Some(2)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_says_where_it_is_and_copies_one_block_to_two_regions_at_once() {
    let world = World::start_with_data_region().await;
    write_all(&world.client("us-east").await, "a", &pattern(6, BLOCK as usize)).await;
    let name = world.blocks("us-east").await.remove(0);
    let key = BlockKey::parse(name.strip_prefix("demo/").unwrap()).unwrap();
    let (_stop, stopped) = watch::channel(false);
    tokio::spawn(Worker::run(world.config("gcp-us"), WorkerOptions::default(), stopped));
    let state = world.cluster.state.clone();
    until("the worker's offer", || state.capacity.load(Ordering::Relaxed) > 0).await;
    assert_eq!(*state.workers_in.lock().unwrap(), [Some(2)]);
    state.lease(vec![lease(1, Kind::Copy, Some(key), 1, &[0]), lease(2, Kind::Copy, Some(key), 2, &[0])]);
    until("both completions", || state.completions.lock().unwrap().len() == 2).await;
    let done = std::mem::take(&mut *state.completions.lock().unwrap());
    assert!(done.iter().all(|completion| matches!(completion.result, Some(Done::Copied(_)))), "{done:?}");
    for region in ["eu-west", "gcp-us"] {
        assert_eq!(world.blocks(region).await, std::slice::from_ref(&name), "{region}");
    }
}
