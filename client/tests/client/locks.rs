//! Locks through the library, what a client does when it loses one, and appends of several clients (law 33).

use crate::fs::{as_root, errno};
use crate::world::*;
use bytes::Bytes;
use farshore_client::fs::{Caller, File, FileSystem, LockMode, OpenOptions};
use farshore_client::internal::{MetadataChoice, list_staged};
use farshore_client::{HARD, Volume};
use farshore_types::{CHUNK_SIZE, FileLock, LockFamily};
use std::sync::atomic::Ordering;
use std::time::Duration;

async fn both_ways(fs: &FileSystem, path: &str) -> File {
    fs.open_with(path, OpenOptions::new().read(true).write(true).create(true)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_33_a_release_commits_and_the_next_holder_revalidates() {
    let world = World::start().await;
    let state = &world.cluster.state;
    let (one, two) = (as_root(&world).await, as_root(&world).await);
    let (mine, theirs) = (both_ways(&one, "f").await, both_ways(&two, "f").await);
    assert!(theirs.read_at(0, 10).await.unwrap().is_empty());
    state.faults.silent_invalidations.store(true, Ordering::Relaxed);
    mine.lock().await.unwrap();
    mine.write_at(0, "first").await.unwrap();
    assert!(!theirs.try_lock_shared().await.unwrap());
    assert!(theirs.try_lock_range(.., LockMode::Exclusive).await.unwrap(), "the two kinds do not conflict");
    assert_eq!(errno(theirs.try_lock_range(5..5, LockMode::Shared).await), libc::EINVAL);

    let ino = mine.metadata().await.unwrap().ino;
    let gives_up = tokio::spawn({
        let theirs = theirs.clone();
        async move { theirs.lock().await }
    });
    until("the request to wait", || state.locks(ino).waiting.len() == 1).await;
    gives_up.abort();
    until("the request to leave the queue", || state.locks(ino).waiting.is_empty()).await;

    let (released, taken) = tokio::join!(mine.unlock(), theirs.lock_shared());
    released.and(taken).unwrap();
    assert_eq!(theirs.read_at(0, 10).await.unwrap(), "first");
    theirs.close().await.unwrap();
    assert!(state.locks(ino).is_empty(), "a close releases both kinds");
    let batches = state.faults.batches.load(Ordering::Relaxed);
    mine.unlock().await.unwrap();
    both_ways(&two, "f").await.close().await.unwrap();
    assert_eq!(state.faults.batches.load(Ordering::Relaxed), batches, "without a lock, an unlock and a close send nothing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_33_a_client_that_only_reads_waits_for_a_writer_and_then_keeps_its_version() {
    let world = World::start().await;
    let writer = both_ways(&as_root(&world).await, "f").await;
    writer.lock().await.unwrap();
    writer.write_at(0, "old").await.unwrap();
    let mut config = world.config("us-east");
    config.metadata = MetadataChoice::Mirror { region: "us-east".to_owned() };
    let fs = FileSystem::new(Volume::connect(config).await.unwrap()).as_caller(Caller::root());
    let reader = fs.open("f").await.unwrap();
    assert_eq!((errno(reader.try_lock().await), reader.try_lock_shared().await.unwrap()), (libc::ENOLCK, false));
    writer.unlock().await.unwrap();
    assert!(reader.try_lock_shared().await.unwrap());
    writer.write_at(3, " and new").await.unwrap();
    writer.sync_all().await.unwrap();
    assert_eq!(fs.read("f").await.unwrap(), b"old");
    reader.unlock().await.unwrap();
    assert_eq!(fs.read("f").await.unwrap(), b"old and new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_33_after_the_loss_of_an_exclusive_lock_nothing_is_committed_until_it_is_released() {
    for is_failover in [false, true] {
        let world = World::start().await;
        let (state, volume) = (&world.cluster.state, world.client("us-east").await);
        let fs = FileSystem::new(volume.clone()).as_caller(Caller::root());
        fs.write("other", "read").await.unwrap();
        let (lock, journal) = (both_ways(&fs, "lock").await, both_ways(&fs, "journal").await);
        lock.lock().await.unwrap();
        world.break_bucket("us-east");
        journal.write_at(0, "stale").await.unwrap();
        state.faults.other_history.store(is_failover, Ordering::Relaxed);
        let connections = volume.session().connections();
        state.expire_all();
        until("the next session", || volume.session().connections() > connections).await;
        world.mend_bucket("us-east");
        assert_eq!([errno(journal.sync_all().await), errno(lock.try_lock().await)], [libc::ESTALE; 2]);
        assert_eq!([errno(fs.remove_file("journal").await), errno(fs.write("new", "x").await)], [libc::EIO; 2]);
        assert_eq!(fs.read("other").await.unwrap(), b"read");
        lock.unlock().await.unwrap();
        fs.write("new", "x").await.unwrap();
        assert_eq!(errno(journal.close().await), libc::ESTALE);
        assert!(fs.read("journal").await.unwrap().is_empty());
        assert!(both_ways(&fs, "lock").await.try_lock().await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_a_shared_lock_ends_only_its_file() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let fs = FileSystem::new(volume.clone()).as_caller(Caller::root());
    let (locked, other) = (both_ways(&fs, "locked").await, both_ways(&fs, "other").await);
    locked.lock_shared().await.unwrap();
    other.write_at(0, "kept").await.unwrap();
    let connections = volume.session().connections();
    world.cluster.state.expire_all();
    until("the next session", || volume.session().connections() > connections).await;
    assert_eq!(errno(locked.read_at(0, 1).await), libc::ESTALE);
    other.close().await.unwrap();
    assert_eq!(fs.read("other").await.unwrap(), b"kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_33_data_that_was_staged_under_a_lock_becomes_a_conflict_copy() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    (config.call_timeout, config.stalled_after) = (HARD, Duration::from_millis(200));
    config.staging_dir = Some(world.cache_dir());
    let volume = Volume::connect(config).await.unwrap();
    let handle = create(&volume, "a").await;
    volume.lock(&handle, FileLock::whole(LockFamily::Flock, 1)).await.unwrap();
    world.break_bucket("us-east");
    volume.write(&handle, 0, Bytes::from_static(b"stale")).await.unwrap();
    volume.shutdown().await.unwrap_err();
    assert_eq!(list_staged(&world.cache_dir()).unwrap().len(), 1);
    world.mend_bucket("us-east");
    let next = world.client("us-east").await;
    assert_eq!(next.upload_staged(&world.cache_dir()).await.unwrap().conflicts.len(), 1, "although nobody has changed the file");
    assert!(read_all(&next, "a").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_of_two_clients_follow_each_other_also_across_chunks() {
    let world = World::start().await;
    let (one, two) = (as_root(&world).await, as_root(&world).await);
    // Each record fits into the chunk where it is buffered. One that fills a chunk would be committed at once.
    let start = CHUNK_SIZE - 12;
    both_ways(&one, "log").await.set_len(start).await.unwrap();
    let options = OpenOptions::new().read(true).append(true);
    let (mine, theirs) = (one.open_with("log", options).await.unwrap(), two.open_with("log", options).await.unwrap());
    mine.write_at(0, "mine,mine,").await.unwrap();
    theirs.write_at(0, "they,").await.unwrap();
    theirs.sync_all().await.unwrap();
    // An open asks for the present length, and the read then finds that the buffered bytes are displaced.
    let read = one.open("log").await.unwrap().read_at(start, 100).await.unwrap();
    assert_eq!(read, "they,mine,mine,");
    theirs.write_at(0, "last").await.unwrap();
    theirs.close().await.unwrap();
    assert_eq!(one.open("log").await.unwrap().read_at(start, 100).await.unwrap(), "they,mine,mine,last");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_10_an_append_whose_answer_is_lost_with_the_session_is_there_once() {
    let world = World::start().await;
    let fs = as_root(&world).await;
    let log = fs.open_with("log", OpenOptions::new().append(true).create(true)).await.unwrap();
    // The first record makes the client take slice ids. The second is committed alone, and the third with the bytes before it.
    for (record, loses) in [("first,", 0), ("2,", 1), ("the third and longest", 1)] {
        fs.write("other", "takes slice ids").await.unwrap();
        log.write_at(0, record).await.unwrap();
        world.cluster.state.faults.end_after_apply.store(loses, Ordering::Relaxed);
        log.sync_all().await.unwrap();
    }
    assert_eq!(fs.read("log").await.unwrap(), b"first,2,the third and longest");
}

/// On one thread, tasks run in the order in which they were spawned.
#[tokio::test]
async fn law_33_the_end_of_a_handle_releases_no_lock_of_another_handle_and_leaves_none_of_its_own() {
    let world = World::start().await;
    let (state, volume) = (&world.cluster.state, world.client("us-east").await);
    let (first, second, third) = (create(&volume, "a").await, open(&volume, "a").await, open(&volume, "a").await);
    let (ino, lock) = (first.ino(), FileLock::whole(LockFamily::Record, 1));
    volume.lock(&first, lock).await.unwrap();
    let (taken, released) = tokio::join!(biased; volume.lock(&second, lock), volume.release(first));
    taken.and(released).unwrap();
    assert_eq!(state.locks(ino).held.len(), 1, "the owner was told that it has the lock");

    let ends = async {
        until("the request to wait", || state.locks(ino).waiting.len() == 1).await;
        volume.release(third.clone()).await.and(volume.release(second).await)
    };
    let (late, released) = tokio::join!(volume.lock(&third, FileLock { owner: 2, ..lock }), ends);
    assert_eq!((late.unwrap_err().errno(), released), (libc::EBADF, Ok(())));
    until("the lock to be given back", || state.locks(ino).is_empty()).await;

    let reader = FileSystem::new(volume.clone()).as_caller(Caller::root()).open("a").await.unwrap();
    reader.lock().await.unwrap();
    reader.close().await.unwrap();
    assert!(state.locks(ino).is_empty(), "a reader's lock is free when its close returns");
}
