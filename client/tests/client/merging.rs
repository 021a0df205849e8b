//! Files built from small writes: clients merge their extents in the background, which changes only the speed of reads.

use crate::world::*;
use bytes::Bytes;
use farshore_client::Volume;
use farshore_client::internal::{FileHandle, Invalidation};
use farshore_types::{CHUNK_SIZE, ExtentView, Ino, Query, QueryReply};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::sync::Arc;

const SIZE: usize = 400_000;

/// A client that merges.
async fn merger(world: &World) -> Arc<Volume> {
    let mut config = world.config("us-east");
    config.background_jobs = true;
    Volume::connect(config).await.unwrap()
}

fn extents(world: &World, ino: Ino) -> Vec<ExtentView> {
    match world.cluster.state.query(Query::Slices { ino, chunk: 0 }) {
        Ok(QueryReply::Slices(slices)) => slices,
        other => panic!("{other:?}"),
    }
}

fn is_crowded(world: &World) -> bool {
    match world.cluster.state.query(Query::NextMerge) {
        Ok(QueryReply::Merge(chunk)) => chunk.is_some(),
        other => panic!("{other:?}"),
    }
}

/// Makes small writes all over the file, each with a commit of its own.
async fn scribble(volume: &Volume, handle: &FileHandle, content: &mut [u8], seed: u64, count: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    for n in 0..count {
        let at = random.random_range(0..content.len() - 1000);
        let data = pattern(seed * 10_000 + n, random.random_range(1..1000));
        content[at..at + data.len()].copy_from_slice(&data);
        volume.write(handle, at as u64, data.into()).await.unwrap();
        volume.fsync(handle).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_writes_are_merged_and_readers_with_the_file_open_find_the_new_slices() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let mut content = pattern(1, SIZE);
    write_all(&volume, "a", &content).await;
    let handle = open(&volume, "a").await;
    scribble(&volume, &handle, &mut content, 2, 100).await;
    assert!(is_crowded(&world) && extents(&world, handle.ino()).len() > 60);
    let reader = world.client("us-east").await;
    let early = open(&reader, "a").await;
    assert!(reader.read(&early, 0, SIZE as u32).await.unwrap() == content);
    let version = reader.getattr(early.ino()).await.unwrap().version;
    let invalidations = reader.subscribe();
    let merger = merger(&world).await;
    until("the merge", || !is_crowded(&world)).await;
    assert_eq!(reader.getattr(early.ino()).await.unwrap().version, version, "the file is the same");
    let invalidations: Vec<_> = std::iter::from_fn(|| invalidations.try_next()).collect();
    assert!(
        invalidations.iter().all(|what| *what == Invalidation::Slices(early.ino())),
        "the kernel keeps its pages: {invalidations:?}"
    );
    // Blocks that no file refers to any more are deleted.
    let bucket = world.bucket("us-east").await;
    let live: Vec<String> = extents(&world, handle.ino()).iter().map(|extent| format!("/{}_", extent.slice.id)).collect();
    for name in world.blocks("us-east").await {
        if !live.iter().any(|id| name.contains(id)) {
            bucket.delete(&name).await.unwrap();
        }
    }
    assert!(reader.read(&early, 0, SIZE as u32).await.unwrap() == content);
    assert!(read_all(&world.client("us-east").await, "a").await == content);
    merger.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_while_others_merge_and_none_is_lost() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let mut content = pattern(3, SIZE);
    write_all(&volume, "a", &content).await;
    let handle = open(&volume, "a").await;
    scribble(&volume, &handle, &mut content, 4, 50).await;
    // Two merge the same chunk, since this cluster leases nothing.
    let mergers = [merger(&world).await, merger(&world).await];
    for round in 5..9 {
        scribble(&volume, &handle, &mut content, round, 40).await;
        content.truncate(SIZE - 1000 * round as usize);
        volume.truncate(handle.ino(), content.len() as u64).await.unwrap();
        content.resize(SIZE, 0);
        volume.truncate(handle.ino(), SIZE as u64).await.unwrap();
    }
    for merger in mergers {
        merger.shutdown().await.unwrap();
    }
    assert!(read_all(&world.client("us-east").await, "a").await == content);
    let last = merger(&world).await;
    until("the last merge", || !is_crowded(&world)).await;
    assert!(read_all(&world.client("eu-west").await, "a").await == content);
    last.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_never_written_takes_no_block_after_a_merge_either() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let handle = create(&volume, "sparse").await;
    let far = CHUNK_SIZE / 64;
    for n in 0..60 {
        volume.write(&handle, n * far, Bytes::from_static(b"island")).await.unwrap();
        volume.fsync(&handle).await.unwrap();
    }
    let merger = merger(&world).await;
    until("the merge", || !is_crowded(&world)).await;
    merger.shutdown().await.unwrap();
    let bytes: u32 = extents(&world, handle.ino()).iter().map(|extent| extent.slice.size).sum();
    assert_eq!(bytes, 60 * 6);
    let reader = world.client("us-east").await;
    let found = open(&reader, "sparse").await;
    assert_eq!(&reader.read(&found, 7 * far - 2, 10).await.unwrap()[..], b"\0\0island\0\0");
}
