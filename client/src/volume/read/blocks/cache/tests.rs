//! The cache as a whole, on real directories.

use super::usage::occupied;
use super::*;
use crate::config::FreeSpace;
use farshore_types::SliceId;
use std::fs::{self, File, FileTimes};
use std::path::PathBuf;
use std::time::SystemTime;

const DATA: [u8; 1000] = [7; 1000];

fn block(slice: u64) -> BlockRef {
    let key = BlockKey { slice: SliceId(slice), index: 0, size: DATA.len() as u32 };
    BlockRef::plain(key, crc32c::crc32c(&DATA))
}

/// A size with room for so many blocks.
fn room_for(blocks: u64) -> u64 {
    blocks * occupied(&block(0).key)
}

async fn open(paths: &[PathBuf], volume: u8, size: u64, free: FreeSpace) -> Arc<BlockCache> {
    let mut config = ClientConfig::new(
        farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator),
        "demo",
        "us-east",
        vec![],
        vec![],
    );
    (config.cache_dirs, config.cache_size, config.cache_free) = (paths.to_vec(), size, free);
    BlockCache::open(&config, Uuid([volume; 16]), &Arc::default()).await.unwrap().unwrap()
}

async fn open_one(path: &Path, volume: u8, size: u64) -> Arc<BlockCache> {
    open(&[path.to_owned()], volume, size, FreeSpace::Bytes(0)).await
}

/// A cache for tests of others, which knows that it has room.
pub async fn with_room(path: &Path) -> Arc<BlockCache> {
    let cache = open_one(path, 1, 1 << 30).await;
    cache.directories[0].check().await;
    cache
}

async fn store(cache: &Arc<BlockCache>, slice: u64) -> Result<(), String> {
    cache.store(block(slice), &Bytes::from_static(&DATA)).await
}

async fn load(cache: &BlockCache, slice: u64) -> Option<Bytes> {
    cache.read(block(slice), 0..DATA.len() as u32).await
}

/// The files of all blocks below a directory.
fn files(directory: &Path) -> Vec<PathBuf> {
    let below = |path: PathBuf| if path.is_dir() { files(&path) } else { vec![path] };
    let entries = fs::read_dir(directory).unwrap().flat_map(|entry| below(entry.unwrap().path()));
    entries.filter(|path| path.to_string_lossy().ends_with("_1000")).collect()
}

#[tokio::test]
async fn law_27_the_size_limit_holds_for_all_clients_and_volumes_in_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (one, two) = (open_one(dir.path(), 1, room_for(40)).await, open_one(dir.path(), 2, room_for(40)).await);
    for slice in 0..100 {
        store(&one, slice).await.unwrap();
        store(&two, slice).await.unwrap();
        assert!(files(dir.path()).len() <= 40);
    }
    assert!(files(dir.path()).len() > 30, "no more is removed than necessary");
    assert!(two.has(block(99).key).await);
    let third = open_one(dir.path(), 2, room_for(40)).await;
    assert_eq!(load(&third, 99).await.as_deref(), Some(&DATA[..]), "clients of one volume share its blocks");
    let smaller = open_one(dir.path(), 1, room_for(10)).await;
    smaller.directories[0].check().await;
    assert!(files(dir.path()).len() <= 10, "a smaller limit is honoured at once");
    assert!(store(&open_one(dir.path(), 1, 100).await, 5).await.is_err(), "a block is larger than the limit");
}

#[tokio::test]
async fn what_any_client_has_used_lately_stays() {
    let dir = tempfile::tempdir().unwrap();
    let (one, two) = (open_one(dir.path(), 1, room_for(40)).await, open_one(dir.path(), 1, room_for(40)).await);
    for slice in 0..40 {
        store(&one, slice).await.unwrap();
    }
    let long_ago = SystemTime::now() - Duration::from_secs(7200);
    for file in files(dir.path()) {
        File::open(file).unwrap().set_times(FileTimes::new().set_accessed(long_ago)).unwrap();
    }
    assert!(load(&two, 7).await.is_some());
    for slice in 40..70 {
        store(&one, slice).await.unwrap();
    }
    assert!(one.has(block(7).key).await);
}

#[tokio::test]
async fn staged_data_counts_and_is_never_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let cache = open_one(dir.path(), 1, room_for(40)).await;
    for slice in 0..40 {
        store(&cache, slice).await.unwrap();
    }
    let staging = crate::volume::write::staging::root(dir.path(), Uuid([1; 16])).join(Uuid([3; 16]).to_string());
    fs::create_dir_all(&staging).unwrap();
    fs::write(staging.join("5-1.slice"), vec![1; room_for(30) as usize]).unwrap();
    cache.directories[0].check().await;
    assert!((1..=10).contains(&files(dir.path()).len()));
    assert!(staging.join("5-1.slice").exists());
}

#[tokio::test]
async fn data_that_cannot_be_fetched_again_gets_room_on_its_own_disk() {
    let dir = tempfile::tempdir().unwrap();
    let cache = open_one(dir.path(), 1, room_for(40)).await;
    for slice in 0..20 {
        store(&cache, slice).await.unwrap();
    }
    let freed = cache.free(&dir.path().join("not/there/yet"), room_for(5)).await;
    assert!(freed >= room_for(5));
    assert_eq!(room_for(files(dir.path()).len() as u64), room_for(20) - freed);
    assert_eq!(cache.free(Path::new("/proc/self"), u64::MAX).await, 0, "that is another disk");
    assert_eq!(cache.free(dir.path(), u64::MAX).await, room_for(20) - freed);
    assert_eq!(files(dir.path()), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_full_cache_has_no_room_whatever_it_has_just_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let cache = open_one(dir.path(), 1, room_for(40)).await;
    cache.directories[0].check().await;
    assert!(cache.has_space(&block(0).key));
    for slice in 0..100 {
        store(&cache, slice).await.unwrap();
        assert!(slice < 39 || !cache.has_space(&block(0).key), "{slice}");
    }
}

#[tokio::test]
async fn law_16_a_damaged_block_is_dropped_and_counted() {
    let dir = tempfile::tempdir().unwrap();
    let cache = open_one(dir.path(), 1, room_for(40)).await;
    store(&cache, 1).await.unwrap();
    let file = files(dir.path()).remove(0);
    let mut bytes = fs::read(&file).unwrap();
    bytes[0] ^= 1;
    fs::write(&file, bytes).unwrap();
    assert_eq!(load(&cache, 1).await, None);
    assert!(!file.exists());
    assert_eq!((cache.counters.damaged_cache_blocks(), cache.problem()), (1, None), "the disk is well");
    store(&cache, 1).await.unwrap();
    assert!(load(&cache, 1).await.is_some());
}

#[tokio::test]
async fn law_28_a_disk_without_enough_free_space_takes_no_blocks_and_that_is_said() {
    let dir = tempfile::tempdir().unwrap();
    store(&open_one(dir.path(), 1, room_for(40)).await, 1).await.unwrap();
    let cache = open(&[dir.path().to_owned()], 1, room_for(40), FreeSpace::Bytes(u64::MAX)).await;
    assert!(store(&cache, 2).await.unwrap_err().contains("leave no room"));
    cache.directories[0].check().await;
    assert_eq!(files(dir.path()), Vec::<PathBuf>::new());
    assert!(cache.problem().unwrap().contains("has no room"));
}

#[test]
fn a_new_directory_takes_over_its_share_and_moves_no_other_block() {
    let paths: Vec<PathBuf> = (1..=5).map(|number| format!("/disk{number}/cache").into()).collect();
    let directory_of =
        |paths: &[PathBuf], slice| paths.iter().max_by_key(|path| score(name_hash(path), &block(slice).key)).cloned();
    let mut moved = 0;
    for slice in 0..10_000 {
        let (before, after) = (directory_of(&paths[..4], slice), directory_of(&paths, slice));
        if before != after {
            moved += 1;
            assert_eq!(after.as_ref(), paths.last());
        }
    }
    assert!((1800..2200).contains(&moved), "{moved} of 10,000 moved to the fifth directory");
}

#[tokio::test]
async fn law_28_a_disk_that_fails_is_left_alone_and_used_again_when_it_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let paths = ["a", "b"].map(|name| dir.path().join(name));
    let cache = open(&paths, 1, 2 * room_for(100), FreeSpace::Bytes(0)).await;
    for slice in 0..50 {
        store(&cache, slice).await.unwrap();
    }
    let on_first = files(&paths[0]).len();
    assert!((10..=40).contains(&on_first), "{on_first} of 50 are in the first directory");
    let (blocks, away) = (paths[0].join(Uuid([1; 16]).to_string()), dir.path().join("away"));
    fs::rename(&blocks, &away).unwrap();
    fs::write(&blocks, "no directory").unwrap();
    let mut found = 0;
    for slice in 0..50 {
        found += usize::from(load(&cache, slice).await.is_some());
    }
    assert_eq!(found, 50 - on_first, "the others are read as before");
    let problem = cache.problem().unwrap();
    assert!(problem.contains("/a is left alone: Not a directory"), "{problem}");
    for slice in 50..100 {
        store(&cache, slice).await.unwrap();
    }
    fs::remove_file(&blocks).unwrap();
    fs::rename(&away, &blocks).unwrap();
    let failed = cache.directories.iter().find(|directory| directory.path == paths[0]).unwrap();
    failed.check().await;
    assert!(!failed.may_read(), "it is not tried at once");
    failed.end_pause();
    failed.check().await;
    assert_eq!(cache.problem(), None);
    for slice in 0..50 {
        assert!(load(&cache, slice).await.is_some());
    }
}

#[tokio::test]
async fn a_directory_that_was_emptied_is_used_again() {
    let dir = tempfile::tempdir().unwrap();
    let cache = open_one(dir.path(), 1, room_for(40)).await;
    store(&cache, 1).await.unwrap();
    for entry in fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()) {
        if entry.is_dir() { fs::remove_dir_all(entry).unwrap() } else { fs::remove_file(entry).unwrap() }
    }
    assert_eq!(load(&cache, 1).await, None);
    cache.directories[0].check().await;
    store(&cache, 1).await.unwrap();
    assert!(load(&cache, 1).await.is_some());
}

#[tokio::test]
async fn a_client_starts_if_any_of_its_directories_works() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), "").unwrap();
    let broken = dir.path().join("file/cache");
    let cache = open(&[broken.clone(), dir.path().join("good")], 1, 1 << 20, FreeSpace::Bytes(0)).await;
    store(&cache, 1).await.unwrap();
    assert!(cache.problem().unwrap().contains("file/cache is left alone"));
    let mut config = ClientConfig::new(
        farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator),
        "demo",
        "us-east",
        vec![],
        vec![],
    );
    config.cache_dirs = vec![broken];
    let refused = BlockCache::open(&config, Uuid([1; 16]), &Arc::default()).await.unwrap_err();
    assert!(refused.to_string().contains("file/cache cannot be used"), "{refused}");
}
