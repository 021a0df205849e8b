//! The cache on disk is filled before anybody reads.

use crate::server::BLOCK;
use crate::world::*;
use farshore_client::Volume;
use farshore_client::internal::{CacheAction, CacheReport, CacheRequest, CacheStart, CacheTarget, CacheWork};
use farshore_types::{Ino, NewNode, Query};
use std::sync::Arc;
use std::time::Duration;

async fn client(world: &World) -> Arc<Volume> {
    let mut config = world.config("us-east");
    config.cache_dirs = vec![world.cache_dir()];
    Volume::connect(config).await.unwrap()
}

fn target(ino: Ino, path: &str) -> CacheRequest {
    CacheRequest { target: Some(CacheTarget { ino: ino.0, path: path.to_owned() }), start: None }
}

fn start(action: CacheAction) -> CacheRequest {
    CacheRequest { target: None, start: Some(CacheStart { action, threads: 4, background: false }) }
}

/// Does the work on the whole volume. Returns the last report, with all errors.
pub async fn all(volume: &Arc<Volume>, action: CacheAction) -> CacheReport {
    let mut work = CacheWork::default();
    work.ask(volume, target(Ino::ROOT, "/"));
    let mut report = work.ask(volume, start(action));
    let mut errors = report.errors.clone();
    while !report.ended {
        tokio::time::sleep(Duration::from_millis(2)).await;
        report = work.ask(volume, CacheRequest::default());
        errors.extend(report.errors.clone());
    }
    CacheReport { errors, ..report }
}

/// Bytes of all files, and those of them that were in the cache.
fn bytes(report: &CacheReport) -> (u64, u64) {
    assert_eq!((&report.errors, &report.failure), (&vec![], &None));
    (report.figures.bytes, report.figures.cached_bytes)
}

async fn fill(world: &World) -> Vec<(String, Vec<u8>)> {
    let writer = world.client("us-east").await;
    let dir = writer.make(Ino::ROOT, b"d", NewNode::Directory, 0o755, 0, 0).await.unwrap();
    let files: Vec<_> = (0..5).map(|n| (format!("f{n}"), pattern(n, BLOCK as usize * n as usize + 7))).collect();
    for (name, data) in &files {
        write_all(&writer, name, data).await;
    }
    writer.link(writer.lookup(Ino::ROOT, b"f4").await.unwrap().ino, dir.ino, b"again").await.unwrap();
    let hole = create(&writer, "hole").await;
    writer.extend(&hole, 200 << 20).await.unwrap();
    writer.release(hole).await.unwrap();
    writer.shutdown().await.unwrap();
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_warm_up_everything_is_read_without_a_bucket() {
    let world = World::start().await;
    let files = fill(&world).await;
    let volume = client(&world).await;
    let of_files: u64 = files.iter().map(|(_, data)| data.len() as u64).sum();
    let (twice, hole) = (files[4].1.len() as u64, 200 << 20);
    let total = of_files + twice + hole;
    let (checked, cached) = bytes(&all(&volume, CacheAction::Check).await);
    assert_eq!((checked, cached, volume.counters().bucket_gets()), (total, hole, 0));
    let warmed = all(&volume, CacheAction::Fill).await;
    assert_eq!((warmed.figures.files, bytes(&warmed).0), (7, total));
    assert_eq!(bytes(&all(&volume, CacheAction::Check).await), (total, total));
    drop(volume);

    let volume = client(&world).await;
    assert_eq!(bytes(&all(&volume, CacheAction::Fill).await), (total, total), "another client finds it");
    world.break_bucket("us-east");
    world.break_bucket("eu-west");
    world.cluster.state.asked.lock().unwrap().clear();
    for (name, data) in &files {
        assert!(read_all(&volume, name).await == *data, "{name}");
    }
    assert_eq!(volume.counters().bucket_gets(), 0);
    let asked = world.cluster.state.asked.lock().unwrap().clone();
    assert!(!asked.iter().any(|query| matches!(query, Query::Slices { .. })), "metadata is warm as well: {asked:?}");
    world.mend_bucket("us-east");
    world.mend_bucket("eu-west");
    assert_eq!(bytes(&all(&volume, CacheAction::Evict).await).0, total);
    assert_eq!(bytes(&all(&volume, CacheAction::Check).await), (total, hole));
    assert!(read_all(&volume, "f4").await == files[4].1);
    assert_eq!(volume.counters().bucket_gets(), 5, "nothing of it was left in memory either");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_27_a_warm_up_asks_nothing_about_the_holes_of_a_file() {
    let mut queries = vec![];
    for length in [1u64 << 36, 10 << 36] {
        let world = World::start().await;
        let writer = world.client("us-east").await;
        let file = create(&writer, "sparse").await;
        for offset in [5, length / 2] {
            writer.write(&file, offset, "data".into()).await.unwrap();
        }
        writer.extend(&file, length).await.unwrap();
        writer.release(file).await.unwrap();
        writer.shutdown().await.unwrap();
        let volume = client(&world).await;
        assert_eq!(bytes(&all(&volume, CacheAction::Check).await), (length, length - 8));
        let asked = world.cluster.state.asked.lock().unwrap().clone();
        queries.push(asked.iter().filter(|query| matches!(query, Query::Slices { .. } | Query::Seek { .. })).count());
    }
    assert!(queries.iter().all(|count| *count < 10), "{queries:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_what_a_client_writes_only_short_blocks_are_cached_unless_all_are_wanted() {
    for cache_writes in [false, true] {
        let world = World::start().await;
        let mut config = world.config("us-east");
        (config.cache_dirs, config.cache_writes) = (vec![world.cache_dir()], cache_writes);
        let volume = Volume::connect(config).await.unwrap();
        write_all(&volume, "whole", &pattern(1, BLOCK as usize)).await;
        write_all(&volume, "short", b"short").await;
        let expected = if cache_writes { u64::from(BLOCK) + 5 } else { 5 };
        let cached = async {
            while bytes(&all(&volume, CacheAction::Check).await).1 != expected {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(PATIENCE, cached).await.unwrap_or_else(|_| panic!("{expected} bytes were never cached"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_cannot_be_read_is_named_and_the_others_are_fetched() {
    let world = World::start().await;
    let files = fill(&world).await;
    let bucket = world.bucket("us-east").await;
    // Only one file has five blocks.
    let lost = world.blocks("us-east").await.into_iter().find(|name| name.contains("_4_")).unwrap();
    bucket.delete(&lost).await.unwrap();
    let volume = client(&world).await;
    let warmed = all(&volume, CacheAction::Fill).await;
    assert_eq!((warmed.figures.files, warmed.figures.failed, &warmed.failure), (5, 2, &None));
    assert!(warmed.errors.iter().any(|error| error.starts_with("/f4: ")), "{:?}", warmed.errors);
    assert!(warmed.errors.iter().any(|error| error.starts_with("/d/again: ")), "{:?}", warmed.errors);
    world.break_bucket("us-east");
    for (name, data) in &files[..4] {
        assert!(read_all(&volume, name).await == *data, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_work_ends_with_its_command_and_says_why_it_cannot_begin() {
    let world = World::start().await;
    fill(&world).await;
    let volume = client(&world).await;
    let mut work = CacheWork::default();
    work.ask(&volume, target(Ino::ROOT, "/"));
    work.ask(&volume, start(CacheAction::Fill));
    drop(work);
    until("the work to let the volume go", || Arc::strong_count(&volume) == 1).await;

    let without = world.client("us-east").await;
    let mut work = CacheWork::default();
    work.ask(&without, target(Ino::ROOT, "/"));
    let refused = work.ask(&without, start(CacheAction::Fill));
    assert!(refused.ended && refused.failure.unwrap().contains("--cache-dir"));
}
