//! Files that grow by a few bytes at a time: they have few slices, whoever appends.

use crate::world::*;
use bytes::Bytes;
use farshore_client::Volume;
use farshore_client::internal::FileHandle;
use farshore_types::{ExtentView, Ino, Query, QueryReply};
use std::sync::Arc;
use std::sync::atomic::Ordering;

fn extents(world: &World, ino: Ino) -> Vec<ExtentView> {
    match world.cluster.state.query(Query::Slices { ino, chunk: 0 }) {
        Ok(QueryReply::Slices(slices)) => slices,
        other => panic!("{other:?}"),
    }
}

async fn appender(volume: &Volume, name: &str) -> FileHandle {
    let ino = volume.lookup(Ino::ROOT, name.as_bytes()).await.unwrap().ino;
    volume.open(ino, APPEND).await.unwrap().0
}

/// Appends a line, and flushes it as a program does that wants its log to survive a crash.
async fn log(volume: &Volume, handle: &FileHandle, line: &[u8]) {
    volume.write(handle, 0, Bytes::copy_from_slice(line)).await.unwrap();
    volume.fsync(handle).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_is_flushed_line_by_line_has_few_slices() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let handle = create(&volume, "log").await;
    let mut expected = Vec::new();
    for n in 0..300u64 {
        let line = pattern(n, 500);
        volume.write(&handle, expected.len() as u64, Bytes::copy_from_slice(&line)).await.unwrap();
        volume.fsync(&handle).await.unwrap();
        expected.extend(line);
    }
    assert_eq!(volume.counters().bucket_gets(), 0, "the client has the bytes that it takes in");
    let lengths: Vec<u32> = extents(&world, handle.ino()).iter().map(|extent| extent.slice.size).collect();
    assert_eq!(lengths, [128_000, 16_000, 4_000, 2_000], "each is longer than all that follow it");
    volume.release(handle).await.unwrap();
    assert!(read_all(&world.client("eu-west").await, "log").await == expected);
}

/// Another process, another mount: each opens the file for one line.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn so_has_one_to_which_two_clients_append_in_turn() {
    let world = World::start().await;
    let clients = [world.client("us-east").await, world.client("us-east").await];
    write_all(&clients[0], "log", b"").await;
    let mut expected = Vec::new();
    for n in 0..64u64 {
        let (volume, line) = (&clients[n as usize % 2], pattern(n, 100));
        let handle = appender(volume, "log").await;
        volume.write(&handle, 0, Bytes::copy_from_slice(&line)).await.unwrap();
        volume.release(handle).await.unwrap();
        expected.extend(line);
    }
    let ino = clients[0].lookup(Ino::ROOT, b"log").await.unwrap().ino;
    assert_eq!(extents(&world, ino).len(), 1);
    assert!(read_all(&clients[0], "log").await == expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_another_client_has_written_into_the_end_stays() {
    let world = World::start().await;
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    write_all(&one, "log", &[b'a'; 100]).await;
    let of_one = appender(&one, "log").await;
    log(&one, &of_one, &[b'b'; 50]).await;
    let overwrite = async |at: u64| {
        let of_two = open(&two, "log").await;
        two.write(&of_two, at, Bytes::from_static(b"two")).await.unwrap();
        two.release(of_two).await.unwrap();
    };
    overwrite(10).await;
    let objects = world.blocks("us-east").await.len();
    log(&one, &of_one, &[b'c'; 200]).await;
    assert_eq!(world.blocks("us-east").await.len(), objects + 1, "the refused upload is withdrawn");
    overwrite(120).await;
    two.truncate(of_one.ino(), 140).await.unwrap();
    // An open asks for the present end.
    let again = appender(&one, "log").await;
    log(&one, &again, &[b'd'; 200]).await;
    one.release(again).await.unwrap();
    one.release(of_one).await.unwrap();
    let mut expected = [vec![b'a'; 100], vec![b'b'; 40], vec![b'd'; 200]].concat();
    expected[10..13].copy_from_slice(b"two");
    expected[120..123].copy_from_slice(b"two");
    assert!(read_all(&world.client("us-east").await, "log").await == expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_that_is_refused_for_another_reason_leaves_no_object_either() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    write_all(&volume, "log", &[b'a'; 100]).await;
    let handle = appender(&volume, "log").await;
    let ino = handle.ino();
    // Its slice id is then of an older epoch.
    world.cluster.state.faults.older_epoch.store(1, Ordering::Relaxed);
    log(&volume, &handle, &[b'b'; 200]).await;
    volume.release(handle).await.unwrap();
    assert_eq!(world.blocks("us-east").await.len(), extents(&world, ino).len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_is_committed_also_if_the_bytes_before_it_cannot_be_read() {
    let world = World::start().await;
    write_all(&world.client("us-east").await, "log", b"lost").await;
    let bucket = world.bucket("us-east").await;
    for name in world.blocks("us-east").await {
        bucket.delete(&name).await.unwrap();
    }
    let volume: Arc<Volume> = world.client("us-east").await;
    let handle = appender(&volume, "log").await;
    log(&volume, &handle, b"there").await;
    volume.release(handle).await.unwrap();
    let reader = open(&volume, "log").await;
    assert_eq!(&volume.read(&reader, 4, 10).await.unwrap()[..], b"there");
    assert!(volume.read(&reader, 0, 4).await.is_err(), "unreadable is never shown as something else");
}
