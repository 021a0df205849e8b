//! Write-back: calls return while the bucket takes nothing, and the journal is committed in order, by its own client or by another.

mod counts;
mod faults;
mod packs;
mod truncations;

use crate::server::BLOCK;
use crate::world::*;
use bytes::Bytes;
use farshore_client::internal::{MetadataChoice, OpenFlags, SetAttr, WriteBackOptions, list_journals};
use farshore_client::{Consistency, FsError, Volume};
use farshore_types::*;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

const ROOT: Ino = Ino::ROOT;

async fn keeping(world: &World, options: WriteBackOptions) -> Arc<Volume> {
    let mut config = world.config("us-east");
    (config.staging_dir, config.stalled_after) = (Some(world.cache_dir()), PATIENCE);
    let volume = Volume::connect(config).await.unwrap();
    volume.enable_writeback(options).unwrap();
    volume
}

/// Options under which no timer sends a change or releases a lease.
fn held_timers() -> WriteBackOptions {
    let mut options = WriteBackOptions::default();
    (options.gather, options.drain_max) = (60 * PATIENCE, 600 * PATIENCE);
    options
}

async fn packing_world(block_size: u32) -> World {
    let world = World::start_with(block_size).await;
    world.cluster.state.apply(SharedBody::Control(Control::Set(Setting::Packing(true))));
    world
}

/// Overwrites a file as a shell's `>` does.
async fn replace(volume: &Volume, ino: Ino, data: &[u8]) {
    let (handle, _) = volume.open(ino, OpenFlags { read: false, truncate: true, ..READ_WRITE }).await.unwrap();
    volume.write(&handle, 0, Bytes::copy_from_slice(data)).await.unwrap();
    volume.release(handle).await.unwrap();
}

async fn mkdir(volume: &Volume, parent: Ino, name: &str) -> Ino {
    volume.make(parent, name.as_bytes(), NewNode::Directory, 0o2755, 1, 2).await.unwrap().ino
}

/// Makes a file with the calls of tar.
async fn unpack(volume: &Volume, parent: Ino, name: &str, data: &[u8]) -> Ino {
    assert!(volume.lookup(parent, name.as_bytes()).await.is_err_and(|error| error.is(ErrorKind::NotFound)));
    let (handle, Attr { ino, .. }) = volume.create(parent, name.as_bytes(), 0o600, (0, 0), READ_WRITE).await.unwrap();
    volume.write(&handle, 0, Bytes::copy_from_slice(data)).await.unwrap();
    let (none, mtime) = (SetAttr::default(), Some(TimeChange::At(Timestamp { secs: 9, nanos: 1 })));
    let times = SetAttr { atime: Some(TimeChange::Now), mtime, ..none };
    for change in [times, SetAttr { uid: Some(5), ..none }, SetAttr { mode: Some(0o644), ..none }] {
        volume.setattr(ino, change).await.unwrap();
    }
    volume.release(handle).await.unwrap();
    ino
}

async fn overwrite(volume: &Volume, ino: Ino, offset: u64, data: &'static [u8]) -> Result<(), FsError> {
    let (handle, _) = volume.open(ino, READ_WRITE).await?;
    volume.write(&handle, offset, Bytes::from_static(data)).await?;
    volume.release(handle).await
}

async fn content(volume: &Volume, path: &str) -> Vec<u8> {
    let mut ino = ROOT;
    for name in path.split('/').filter(|name| !name.is_empty()) {
        ino = volume.lookup(ino, name.as_bytes()).await.unwrap().ino;
    }
    let (handle, _) = volume.open(ino, READ_WRITE).await.unwrap();
    let data = volume.read(&handle, 0, 1 << 20).await.unwrap();
    volume.release(handle).await.unwrap();
    data.to_vec()
}

/// The entries that the cluster has, without their versions.
fn committed(world: &World, ino: Ino) -> Vec<DirEntry> {
    match world.cluster.state.query(Query::ReadDir { ino, after: None, limit: 100 }) {
        Ok(QueryReply::Entries { entries, .. }) => without_versions(entries),
        _ => vec![],
    }
}

fn without_versions(mut entries: Vec<DirEntry>) -> Vec<DirEntry> {
    entries.iter_mut().for_each(|entry| entry.attr.version = LogIndex(0));
    entries
}

/// Ends a client as a crash does. Returns a cache directory with the journal that it leaves.
fn crash(world: &World, volume: Arc<Volume>) -> PathBuf {
    let [journal] = list_journals(&world.cache_dir()).unwrap().try_into().unwrap();
    let left = world.path("left");
    let copy = left.join(journal.path.strip_prefix(world.cache_dir()).unwrap());
    std::fs::create_dir_all(&copy).unwrap();
    for file in std::fs::read_dir(&journal.path).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), copy.join(file.file_name())).unwrap();
    }
    drop(volume);
    world.cluster.state.expire_all();
    left
}

fn has_no_journal(directory: &Path) -> bool {
    list_journals(directory).unwrap().is_empty()
}

#[tokio::test(flavor = "multi_thread")]
async fn law_10_a_tree_is_unpacked_without_the_bucket_and_committed_in_order_as_it_was_shown() {
    let world = World::start().await;
    let volume = keeping(&world, WriteBackOptions::default()).await;
    world.break_bucket("us-east");
    let top = mkdir(&volume, ROOT, "top").await;
    world.cluster.state.asked.lock().unwrap().clear();
    let mut large = pattern(1, 2 * BLOCK as usize + 7);
    let file = unpack(&volume, top, "large", &large).await;
    let (sub, _) = (mkdir(&volume, top, "sub").await, mkdir(&volume, top, "empty").await);
    unpack(&volume, top, "final", b"old").await;
    unpack(&volume, sub, "temporary", b"new").await;
    volume.rename(sub, b"temporary", top, b"final", RenameMode::Replace).await.unwrap();
    volume.rmdir(top, b"empty").await.unwrap();
    volume.link(file, top, b"second").await.unwrap();
    volume.unlink(top, b"large").await.unwrap();
    let link = volume.make(top, b"link", NewNode::Symlink(b"final".to_vec()), 0, 0, 0).await.unwrap().ino;
    overwrite(&volume, file, 3, b"over").await.unwrap();
    let (appender, _) = volume.open(file, APPEND).await.unwrap();
    volume.write(&appender, 0, Bytes::from_static(b"end")).await.unwrap();
    volume.release(appender).await.unwrap();
    large[3..7].copy_from_slice(b"over");
    large.extend_from_slice(b"end");
    unpack(&volume, top, "_SUCCESS", b"").await;

    assert!(content(&volume, "top/second").await == large);
    assert_eq!(volume.readlink(link).await.unwrap(), b"final");
    let shown = without_versions(volume.readdir(top, None, 100).await.unwrap().0);
    let asked = world.cluster.state.asked.lock().unwrap().clone();
    let is_of_root = |query: &Query| query.subject().is_none_or(|ino| ino == ROOT);
    assert!(asked.iter().all(is_of_root), "{asked:?}");
    until("the first name", || !committed(&world, top).is_empty()).await;
    let [first] = committed(&world, top).try_into().unwrap();
    assert_eq!((&first.name[..], first.attr.size), (&b"large"[..], 0), "nothing overtakes the first data");

    world.mend_bucket("us-east");
    volume.fsync_names(top).await.unwrap();
    assert_eq!((committed(&world, top), volume.kept_back()), (shown, KeptBack::default()));
    overwrite(&volume, file, 0, b"mix").await.unwrap();
    large[..3].copy_from_slice(b"mix");
    assert!(content(&volume, "top/second").await == large);
    volume.shutdown().await.unwrap();
    assert!(has_no_journal(&world.cache_dir()));
    let other = world.client("us-east").await;
    assert!(content(&other, "top/second").await == large && content(&other, "top/final").await == b"new");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_client_waits_for_the_data_and_a_full_journal_makes_writers_wait() {
    let world = World::start().await;
    let mut options = WriteBackOptions::default();
    options.bytes_max = 4;
    let (volume, other) = (keeping(&world, options).await, world.client("eu-west").await);
    world.break_bucket("us-east");
    write_all(&volume, "a", b"kept").await;
    let (keeper, asker) = (volume.clone(), other.clone());
    let beyond = tokio::spawn(async move { write_all(&keeper, "b", b"more").await });
    let batches = || world.cluster.state.faults.batches.load(Ordering::Relaxed);
    let before = batches();
    let recalls = tokio::spawn(async move { asker.rename(ROOT, b"a", ROOT, b"mine", RenameMode::Replace).await });
    until("several attempts", || batches() > before + 12).await;
    assert!(!beyond.is_finished() && !recalls.is_finished());
    assert_eq!(volume.kept_back().bytes, 4);
    world.mend_bucket("us-east");
    recalls.await.unwrap().unwrap();
    assert_eq!(read_all(&other, "mine").await, b"kept");
    beyond.await.unwrap();
    assert_eq!(read_all(&volume, "b").await, b"more");
}

#[tokio::test(flavor = "multi_thread")]
async fn law_10_the_next_client_commits_a_journal_or_saves_it_in_a_conflict_directory() {
    for has_conflict in [false, true] {
        let world = World::start().await;
        let volume = keeping(&world, WriteBackOptions::default()).await;
        let top = mkdir(&volume, ROOT, "top").await;
        let file = unpack(&volume, top, "a", b"old").await;
        unpack(&volume, top, "victim", b"stays").await;
        volume.commit_kept().await.unwrap();
        world.break_bucket("us-east");
        overwrite(&volume, file, 0, b"new").await.unwrap();
        unpack(&volume, top, "b", b"second").await;
        volume.unlink(top, b"victim").await.unwrap();
        let left = crash(&world, volume);
        world.mend_bucket("us-east");
        let other = world.client("us-east").await;
        if has_conflict {
            overwrite(&other, file, 0, b"theirs").await.unwrap();
            let [directory] = other.upload_journals(&left).await.unwrap().conflicts.try_into().unwrap();
            assert_eq!(content(&other, &format!("{directory}/{file}-a")).await, b"new");
            assert_eq!(content(&other, &format!("{directory}/{top}-top/b")).await, b"second");
            assert_eq!(world.cluster.state.staged()[0].data.conflicts, [directory]);
        } else {
            let mut config = world.config("us-east");
            config.staging_dir = Some(left.clone());
            assert_eq!(content(&Volume::connect(config).await.unwrap(), "top/b").await, b"second");
        }
        let names: Vec<Vec<u8>> = committed(&world, top).into_iter().map(|entry| entry.name).collect();
        let (data, last) = if has_conflict { ("theirs", "victim") } else { ("new", "b") };
        assert_eq!((content(&other, "top/a").await, names), (Vec::from(data), vec![b"a".to_vec(), Vec::from(last)]));
        assert!(has_no_journal(&left));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn law_10_a_client_whose_journal_was_adopted_applies_nothing_and_says_so() {
    let world = World::start().await;
    let (volume, other) = (keeping(&world, WriteBackOptions::default()).await, world.client("eu-west").await);
    world.break_bucket("us-east");
    let file = unpack(&volume, ROOT, "a", b"kept").await;
    let [journal] = list_journals(&world.cache_dir()).unwrap().try_into().unwrap();
    assert_eq!(other.upload_journals(&world.cache_dir()).await.unwrap().files, 0, "its client lives");
    let adopted = other.adopt_journal(&world.cache_dir(), journal.journal).await.unwrap();
    assert_eq!((adopted.files, adopted.bytes, read_all(&other, "a").await), (1, 4, b"kept".to_vec()));
    overwrite(&other, file, 0, b"newer").await.unwrap();
    let (synced, ()) = futures::future::join(volume.commit_kept(), async { world.mend_bucket("us-east") }).await;
    assert!(synced.is_err_and(|error| error.to_string().contains("/conflict-")));
    assert_eq!(read_all(&volume, "a").await, b"newer");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_kept_back_is_committed_after_all_that_was() {
    let world = World::start().await;
    let volume = keeping(&world, WriteBackOptions::default()).await;
    let size = |ino| match world.cluster.state.query(Query::GetAttr { ino }) {
        Ok(QueryReply::Attr(attr)) => Some(attr.size),
        _ => None,
    };
    let (locked, removed) = (create(&volume, "locked").await, create(&volume, "removed").await);
    let earlier = unpack(&volume, ROOT, "earlier", b"12").await;
    volume.lock(&locked, FileLock::whole(LockFamily::Flock, 1)).await.unwrap();
    volume.write(&locked, 0, Bytes::from_static(b"123")).await.unwrap();
    volume.flush(&locked).await.unwrap();
    assert_eq!((size(earlier), size(locked.ino())), (Some(2), Some(3)));
    volume.unlink(ROOT, b"removed").await.unwrap();
    assert!(world.cluster.state.asked.lock().unwrap().contains(&Query::Open { ino: removed.ino() }), "or it would be freed");
    volume.write(&removed, 0, Bytes::from_static(b"1234")).await.unwrap();
    volume.flush(&removed).await.unwrap();
    overwrite(&volume, earlier, 0, b"abcdef").await.unwrap();
    volume.truncate(earlier, 5).await.unwrap();
    assert_eq!((size(removed.ino()), size(earlier), read_all(&volume, "earlier").await), (Some(4), Some(5), b"abcde".to_vec()));
    volume.shutdown().await.unwrap();

    // A disk that takes no journal.
    let volume = keeping(&world, WriteBackOptions::default()).await;
    let journals = world.cache_dir().join("journals");
    std::fs::remove_dir_all(&journals).unwrap();
    std::fs::write(&journals, b"").unwrap();
    assert_eq!(size(unpack(&volume, ROOT, "direct", b"1234567").await), Some(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_sparse_file_keeps_its_holes() {
    const FAR: u64 = 1 << 20;
    let world = World::start().await;
    let volume = keeping(&world, WriteBackOptions::default()).await;
    let file = create(&volume, "sparse").await;
    let write = async |offset: u64| {
        volume.write(&file, offset, Bytes::from_static(b"data")).await.unwrap();
        volume.flush(&file).await.unwrap();
    };
    let seek = async |offset: u64, target: SeekTarget| volume.seek(&file, offset, target).await.unwrap();
    write(FAR).await;
    volume.commit_kept().await.unwrap();
    world.break_bucket("us-east");
    for offset in [0, FAR, 2 * FAR] {
        write(offset).await;
    }
    // The overwritten bytes count twice until the cluster has them.
    for allocated in [16, 12] {
        assert_eq!(volume.getattr(file.ino()).await.unwrap().allocated(), allocated);
        for (data, next) in [(0, Some(FAR)), (FAR, Some(2 * FAR)), (2 * FAR, None)] {
            assert_eq!((seek(data, SeekTarget::Hole).await, seek(data + 4, SeekTarget::Data).await), (Some(data + 4), next));
        }
        if allocated == 16 {
            world.mend_bucket("us-east");
            volume.commit_kept().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_the_consistency_of_a_region_reads_go_on_while_a_lease_cannot_go_back() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    (config.staging_dir, config.stalled_after) = (Some(world.cache_dir()), PATIENCE);
    config.metadata = MetadataChoice::Region { region: "us-east".to_owned(), consistency: Consistency::Region };
    let volume = Volume::connect(config).await.unwrap();
    volume.enable_writeback(WriteBackOptions::default()).unwrap();
    world.break_bucket("us-east");
    let file = unpack(&volume, ROOT, "a", b"kept").await;
    // The truncation recalls the lease. The primary then has nothing to say until the bucket is back.
    let mut truncate = std::pin::pin!(volume.truncate(file, 2));
    tokio::select! {
        biased;
        done = &mut truncate => panic!("the truncation has overtaken the data: {done:?}"),
        data = read_all(&volume, "a") => assert_eq!(data, b"kept"),
    }
    world.mend_bucket("us-east");
    assert_eq!(truncate.await.unwrap().size, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_of_an_adopted_journal_leaves_the_journal_of_its_adopter_alone() {
    let world = World::start().await;
    let volume = keeping(&world, WriteBackOptions::default()).await;
    let file = unpack(&volume, ROOT, "a", b"old").await;
    volume.commit_kept().await.unwrap();
    world.break_bucket("us-east");
    overwrite(&volume, file, 0, b"new").await.unwrap();
    let left = crash(&world, volume);
    world.mend_bucket("us-east");
    // The adopter must not find the original of the journal as well.
    let mut config = world.config("us-east");
    (config.staging_dir, config.stalled_after) = (Some(world.path("adopter")), PATIENCE);
    let adopter = Volume::connect(config).await.unwrap();
    adopter.enable_writeback(WriteBackOptions::default()).unwrap();
    adopter.truncate(file, 1).await.unwrap();
    unpack(&adopter, ROOT, "mine", b"own").await;
    let [directory] = adopter.upload_journals(&left).await.unwrap().conflicts.try_into().unwrap();
    assert_eq!(content(&adopter, &format!("{directory}/{file}-a")).await, b"new");
    adopter.unlink(ROOT, b"mine").await.unwrap();
    adopter.commit_kept().await.unwrap();
    assert!(committed(&world, ROOT).iter().all(|entry| entry.name != b"mine"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_close_on_another_client_comes_after_the_kept_writes_and_the_holder_sees_it() {
    let world = World::start().await;
    let (volume, other) = (keeping(&world, WriteBackOptions::default()).await, world.client("eu-west").await);
    let file = unpack(&other, ROOT, "a", b"first").await;
    let (handle, _) = other.open(file, READ_WRITE).await.unwrap();
    world.break_bucket("us-east");
    overwrite(&volume, file, 0, b"kept back").await.unwrap();
    other.write(&handle, 0, Bytes::from_static(b"last")).await.unwrap();
    let mtime = Timestamp { secs: 7, nanos: 0 };
    let batches = || world.cluster.state.faults.batches.load(Ordering::Relaxed);
    let (closer, before) = (other.clone(), batches());
    let closed = tokio::spawn(async move {
        closer.setattr(file, SetAttr { mtime: Some(TimeChange::At(mtime)), ..SetAttr::default() }).await?;
        closer.release(handle).await
    });
    until("several attempts", || closed.is_finished() || batches() > before + 12).await;
    assert!(!closed.is_finished(), "the close has passed the lease");
    mkdir(&other, ROOT, "not held up").await;
    world.mend_bucket("us-east");
    closed.await.unwrap().unwrap();
    assert_eq!(read_all(&volume, "a").await, b"last back");
    assert_eq!(volume.getattr(file).await.unwrap().mtime, mtime);
}
