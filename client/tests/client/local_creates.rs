//! Files that a client creates in directories on which it has a lease. The cluster learns of them later.
//! Programs notice only that there are fewer requests, and that close may return the error of a failed creation.

use crate::world::{PATIENCE, READ_WRITE, World, until};
use bytes::Bytes;
use farshore_client::Volume;
use farshore_client::internal::{Durable, FileHandle, OpenFlags, SetAttr};
use farshore_types::*;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

async fn holder_with_timers(world: &World) -> Arc<Volume> {
    let mut config = world.config("us-east");
    config.durable = Durable::AtClose;
    Volume::connect(config).await.unwrap()
}

async fn holder(world: &World) -> Arc<Volume> {
    let volume = holder_with_timers(world).await;
    volume.session().hold_timers();
    volume
}

async fn directory(volume: &Volume, parent: Ino, name: &str) -> Ino {
    volume.make(parent, name.as_bytes(), NewNode::Directory, 0o755, 0, 0).await.unwrap().ino
}

/// Starts a client that has a lease on a directory.
async fn holding() -> (World, Arc<Volume>, Ino) {
    let world = World::start().await;
    let one = holder(&world).await;
    let dir = directory(&one, Ino::ROOT, "dir").await;
    (world, one, dir)
}

/// Creates a file that the cluster does not know of yet.
async fn create_locally(world: &World, volume: &Volume, dir: Ino, name: &str) -> FileHandle {
    let (file, attr) = volume.create(dir, name.as_bytes(), 0o640, (5, 6), READ_WRITE).await.unwrap();
    assert_eq!((attr.ino, attr.mode, attr.uid, attr.gid, attr.size), (file.ino(), 0o640, 5, 6, 0));
    assert_eq!(at_cluster(world, dir, name), None, "{name} is not held");
    file
}

fn at_cluster(world: &World, dir: Ino, name: &str) -> Option<Attr> {
    match world.cluster.state.query(Query::Lookup { parent: dir, name: name.as_bytes().to_vec() }) {
        Ok(QueryReply::Attr(attr)) => Some(attr),
        Err(ErrorKind::NotFound) => None,
        other => panic!("{other:?}"),
    }
}

fn batches(world: &World) -> u64 {
    world.cluster.state.faults.batches.load(Relaxed)
}

async fn read(volume: &Arc<Volume>, ino: Ino) -> Vec<u8> {
    let (file, _) = volume.open(ino, READ_WRITE).await.unwrap();
    let data = volume.read(&file, 0, 100).await.unwrap();
    volume.release(file).await.unwrap();
    data.to_vec()
}

// With one thread, requests that the session gets without a wait in between go into one frame.
#[tokio::test]
async fn a_file_in_a_held_directory_is_made_written_and_closed_in_one_step() {
    let world = World::start().await;
    let (one, two) = (holder(&world).await, world.client("us-east").await);
    let dir = directory(&one, Ino::ROOT, "dir").await;
    let first = create_locally(&world, &one, dir, "first").await;
    one.write(&first, 0, Bytes::from_static(b"data")).await.unwrap();
    one.release(first).await.unwrap();
    let before = batches(&world);
    for name in ["a", "b", "c"] {
        let file = create_locally(&world, &one, dir, name).await;
        one.write(&file, 0, Bytes::from(name.to_owned())).await.unwrap();
        let mtime = Some(TimeChange::At(Timestamp { secs: 77, nanos: 0 }));
        one.setattr(file.ino(), SetAttr { mode: Some(0o604), mtime, ..SetAttr::default() }).await.unwrap();
        one.release(file.clone()).await.unwrap();
        let seen = two.lookup(dir, name.as_bytes()).await.unwrap();
        assert_eq!((seen.ino, seen.mode, seen.uid, seen.gid), (file.ino(), 0o604, 5, 6));
        assert_eq!((seen.size, seen.mtime.secs, seen.nlink), (1, 77, 1));
        assert_eq!(read(&two, seen.ino).await, name.as_bytes());
    }
    assert_eq!(batches(&world), before + 3, "one for each");
    let empty = create_locally(&world, &one, dir, "empty").await;
    one.release(empty).await.unwrap();
    assert_eq!(at_cluster(&world, dir, "empty").map(|attr| attr.size), Some(0));
    assert_eq!(one.getattr(dir).await.unwrap(), two.getattr(dir).await.unwrap());
}

// With one worker thread, as on two processors, tokio first runs the task that was woken last. So the client handles
// the answers of one log entry out of order.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_was_committed_with_a_creation_is_not_undone_by_its_answer() {
    let (world, one, dir) = holding().await;
    let one = one.clone();
    let work = async move {
        for n in 0..20 {
            let file = create_locally(&world, &one, dir, &n.to_string()).await;
            one.write(&file, 0, Bytes::from_static(b"data")).await.unwrap();
            one.setattr(file.ino(), SetAttr { mode: Some(0o604), ..SetAttr::default() }).await.unwrap();
            one.fsync(&file).await.unwrap();
            let attr = one.getattr(file.ino()).await.unwrap();
            assert_eq!((attr.size, attr.mode), (4, 0o604));
            assert_eq!(one.read(&file, 0, 100).await.unwrap(), Bytes::from_static(b"data"));
            let append = OpenFlags { append: true, ..READ_WRITE };
            let (again, _) = one.open(file.ino(), append).await.unwrap();
            one.write(&again, 0, Bytes::from_static(b"more")).await.unwrap();
            one.release(again).await.unwrap();
            one.release(file.clone()).await.unwrap();
            assert_eq!(read(&one, file.ino()).await, b"datamore");
            let cut = create_locally(&world, &one, dir, &format!("cut-{n}")).await;
            assert_eq!(one.truncate(cut.ino(), 7).await.unwrap().size, 7);
            one.fsync(&cut).await.unwrap();
            assert_eq!(one.getattr(cut.ino()).await.unwrap().size, 7);
        }
    };
    tokio::spawn(work).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_file_comes_to_the_cluster_by_itself() {
    let world = World::start().await;
    let one = holder_with_timers(&world).await;
    let (dir, mut files) = (directory(&one, Ino::ROOT, "dir").await, Vec::new());
    for name in (0..100).map(|number| number.to_string()) {
        // The client creates a file locally only right after a message from the cluster, which a busy machine can prevent.
        one.statfs().await.unwrap();
        let (file, _) = one.create(dir, name.as_bytes(), 0o600, (0, 0), READ_WRITE).await.unwrap();
        files.extend(at_cluster(&world, dir, &name).is_none().then_some((name, file)));
        if files.len() == 2 {
            break;
        }
    }
    assert_eq!(files.len(), 2, "no files are held");
    until("both files", || files.iter().all(|(name, _)| at_cluster(&world, dir, name).is_some())).await;
    for (_, file) in files {
        one.write(&file, 0, Bytes::from_static(b"late")).await.unwrap();
        one.fsync(&file).await.unwrap();
        assert_eq!(read(&one, file.ino()).await, b"late");
        one.release(file).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_file_is_sent_by_the_fsync_of_its_directory_and_by_a_shutdown() {
    let (world, one, dir) = holding().await;
    // The fsync of a directory waits only for files that were created in it.
    let other = directory(&one, Ino::ROOT, "other").await;
    create_locally(&world, &one, other, "elsewhere").await;
    let here = create_locally(&world, &one, dir, "here").await;
    one.fsync_names(dir).await.unwrap();
    assert!(at_cluster(&world, dir, "here").is_some());
    one.release(here).await.unwrap();
    // A client sends everything before it shuts down.
    let file = create_locally(&world, &one, dir, "last").await;
    one.write(&file, 0, Bytes::from_static(b"end")).await.unwrap();
    let empty = create_locally(&world, &one, dir, "empty").await;
    one.shutdown().await.unwrap();
    assert_eq!(at_cluster(&world, dir, "last").map(|attr| attr.size), Some(3));
    assert!(at_cluster(&world, dir, "empty").is_some());
    drop((file, empty));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_client_sees_a_held_file_as_any_other() {
    let (world, one, dir) = holding().await;
    let ino = create_locally(&world, &one, dir, "a").await.ino();
    assert_eq!(one.lookup(dir, b"a").await.unwrap().ino, ino);
    create_locally(&world, &one, dir, "b").await;
    let (entries, more) = one.readdir(dir, None, 10).await.unwrap();
    assert_eq!((entries.iter().map(|entry| entry.name.as_slice()).collect::<Vec<_>>(), more), (vec![&b"a"[..], b"b"], false));
    let file = create_locally(&world, &one, dir, "c").await;
    let attr = one.getattr(file.ino()).await.unwrap();
    assert_eq!((attr.ino, attr.mode, attr.size), (file.ino(), 0o640, 0));
    one.write(&file, 0, Bytes::from_static(b"abc")).await.unwrap();
    assert_eq!(one.getattr(file.ino()).await.unwrap().size, 3);
    assert_eq!(one.read(&file, 1, 10).await.unwrap(), Bytes::from_static(b"bc"));
    assert_eq!(at_cluster(&world, dir, "c"), None, "known here");
    // Opens a locally created file again. Truncates, links, renames, unlinks and replaces others.
    let (again, _) = one.open(file.ino(), READ_WRITE).await.unwrap();
    one.release(again).await.unwrap();
    let file = create_locally(&world, &one, dir, "d").await;
    one.write(&file, 0, Bytes::from_static(b"abc")).await.unwrap();
    assert_eq!(one.truncate(file.ino(), 2).await.unwrap().size, 2);
    let file = create_locally(&world, &one, dir, "e").await;
    assert_eq!(one.link(file.ino(), Ino::ROOT, b"second").await.unwrap().nlink, 2);
    let file = create_locally(&world, &one, dir, "f").await;
    one.rename(dir, b"f", Ino::ROOT, b"moved", RenameMode::Replace).await.unwrap();
    assert_eq!(one.lookup(Ino::ROOT, b"moved").await.unwrap().ino, file.ino());
    let file = create_locally(&world, &one, dir, "g").await;
    one.unlink(dir, b"g").await.unwrap();
    one.write(&file, 0, Bytes::from_static(b"unlinked")).await.unwrap();
    one.fsync(&file).await.unwrap();
    assert_eq!(one.read(&file, 0, 100).await.unwrap(), Bytes::from_static(b"unlinked"));
    let replaced = create_locally(&world, &one, dir, "replaced").await;
    one.rename(Ino::ROOT, b"moved", dir, b"replaced", RenameMode::Replace).await.unwrap();
    one.write(&replaced, 0, Bytes::from_static(b"kept")).await.unwrap();
    one.fsync(&replaced).await.unwrap();
    // A node refuses to open an inode without a name. So it must have known before the unlink that the client has the file open.
    let asked = world.cluster.state.asked.lock().unwrap().clone();
    for ino in [file.ino(), replaced.ino()] {
        assert!(!asked.contains(&Query::Open { ino }), "{ino} was opened too late");
    }
    create_locally(&world, &one, dir, "h").await;
    assert!(one.rmdir(Ino::ROOT, b"dir").await.unwrap_err().is(ErrorKind::NotEmpty));
    let taken = one.create(dir, b"h", 0o600, (0, 0), READ_WRITE).await;
    assert!(taken.unwrap_err().is(ErrorKind::Exists));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_others_want_in_a_held_directory_comes_after_what_was_made_there() {
    let world = World::start().await;
    let (one, two) = (holder(&world).await, world.client("us-east").await);
    two.make(Ino::ROOT, b"file", NewNode::File, 0o600, 0, 0).await.unwrap();
    for (n, verb) in ["make", "create", "unlink", "rmdir", "rename", "link", "replace"].into_iter().enumerate() {
        let name = format!("dir-{n}");
        let dir = directory(&one, Ino::ROOT, &name).await;
        let file = create_locally(&world, &one, dir, "taken").await;
        let refused = match verb {
            "make" => two.make(dir, b"taken", NewNode::Directory, 0o755, 0, 0).await.map(drop),
            "create" => two.create(dir, b"taken", 0o600, (0, 0), READ_WRITE).await.map(drop),
            "unlink" => two.unlink(dir, b"taken").await.and(two.unlink(dir, b"taken").await),
            "rmdir" => two.rmdir(Ino::ROOT, name.as_bytes()).await,
            "rename" => two.rename(dir, b"none", dir, b"taken", RenameMode::Replace).await,
            "link" => two.link(at_cluster(&world, Ino::ROOT, "file").unwrap().ino, dir, b"taken").await.map(drop),
            _ => {
                directory(&two, Ino::ROOT, "empty").await;
                two.rename(Ino::ROOT, b"empty", Ino::ROOT, name.as_bytes(), RenameMode::Replace).await
            }
        };
        let expected = match verb {
            "make" | "create" | "link" => ErrorKind::Exists,
            "unlink" | "rename" => ErrorKind::NotFound,
            _ => ErrorKind::NotEmpty,
        };
        assert!(refused.as_ref().is_err_and(|error| error.is(expected)), "{verb}: {refused:?}");
        assert_eq!(at_cluster(&world, dir, "taken").is_some(), verb != "unlink", "{verb}");
        one.write(&file, 0, Bytes::from_static(b"x")).await.unwrap();
        one.release(file).await.unwrap();
        // No client has a lease on the directory any more.
        let before = batches(&world);
        let theirs = two.create(dir, b"theirs", 0o600, (0, 0), READ_WRITE).await.unwrap().1;
        assert_eq!(batches(&world), before + 1, "{verb}");
        assert_eq!(one.lookup(dir, b"theirs").await.unwrap().ino, theirs.ino);
        let (mine, _) = one.create(dir, b"mine", 0o600, (0, 0), READ_WRITE).await.unwrap();
        assert!(at_cluster(&world, dir, "mine").is_some(), "it is not held any more");
        one.release(mine).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_that_is_cut_off_loses_the_directory_after_a_second_and_says_so_at_the_close() {
    let (world, one, dir) = holding().await;
    let (first, other) = (create_locally(&world, &one, dir, "first").await, create_locally(&world, &one, dir, "other").await);
    let session = world.cluster.state.only_session();
    *world.cluster.state.faults.deaf_to.lock().unwrap() = Some(session);
    one.write(&first, 0, Bytes::from_static(b"lost")).await.unwrap();
    one.write(&other, 0, Bytes::from_static(b"kept")).await.unwrap();
    let two = world.client("us-east").await;
    // The cluster's clock nearly stands still. The waiting client measures.
    world.cluster.state.faults.clock_stands.store(true, Relaxed);
    let (began, theirs) = (Instant::now(), two.create(dir, b"first", 0o600, (0, 0), READ_WRITE).await);
    assert!(began.elapsed() >= Duration::from_secs(1), "the holder has a second");
    *world.cluster.state.faults.deaf_to.lock().unwrap() = None;
    let theirs = theirs.unwrap().1.ino;
    // The name belongs to the other client's file, even if this client still uses it for its own.
    assert!(one.unlink(dir, b"first").await.unwrap_err().is(ErrorKind::Exists));
    let error = one.release(first).await.unwrap_err();
    assert!(error.is(ErrorKind::Exists), "{error}");
    assert!(error.to_string().contains("make first in"), "{error}");
    one.release(other).await.unwrap();
    assert_eq!(read(&two, theirs).await, b"");
    let kept = two.lookup(dir, b"other").await.unwrap();
    assert_eq!(read(&two, kept.ino).await, b"kept");
    assert_eq!(one.lookup(dir, b"first").await.unwrap().ino, theirs);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_10_a_held_file_is_made_once_whatever_becomes_of_the_connection() {
    let (world, one, dir) = holding().await;
    let file = create_locally(&world, &one, dir, "a").await;
    one.write(&file, 0, Bytes::from_static(b"data")).await.unwrap();
    world.cluster.state.faults.drop_after_apply.store(2, Relaxed);
    one.release(file.clone()).await.unwrap();
    assert_eq!(at_cluster(&world, dir, "a").map(|attr| (attr.ino, attr.size)), Some((file.ino(), 4)));
    // The client has a new connection, and may have missed a recall before it.
    one.statfs().await.unwrap();
    let (file, _) = one.create(dir, b"b", 0o600, (0, 0), READ_WRITE).await.unwrap();
    assert!(at_cluster(&world, dir, "b").is_some(), "no lease of an earlier connection is relied on");
    one.release(file).await.unwrap();
    // A locally created file while the connection is lost, with an inode number from before.
    let dir = directory(&one, Ino::ROOT, "other").await;
    let file = create_locally(&world, &one, dir, "c").await;
    world.cluster.state.cut_all();
    one.write(&file, 0, Bytes::from_static(b"data")).await.unwrap();
    one.release(file).await.unwrap();
    assert_eq!(at_cluster(&world, dir, "c").map(|attr| attr.size), Some(4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_9_a_held_file_ends_with_its_session() {
    let (world, one, dir) = holding().await;
    let file = create_locally(&world, &one, dir, "a").await;
    one.write(&file, 0, Bytes::from_static(b"data")).await.unwrap();
    world.cluster.state.expire_all();
    let error = one.release(file).await.unwrap_err();
    assert!(error.to_string().contains("make a in"), "{error}");
    assert_eq!(at_cluster(&world, dir, "a"), None);
    // Everything works in the next session.
    let (file, _) = one.create(dir, b"a", 0o600, (0, 0), READ_WRITE).await.unwrap();
    one.release(file).await.unwrap();
    let dir = directory(&one, Ino::ROOT, "next").await;
    let file = create_locally(&world, &one, dir, "b").await;
    one.release(file).await.unwrap();
    assert!(at_cluster(&world, dir, "b").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn numbers_of_an_older_epoch_are_refused_at_the_close() {
    let (world, one, dir) = holding().await;
    let file = create_locally(&world, &one, dir, "a").await;
    crate::server::start_epoch(&world.cluster.state, 1);
    assert!(one.release(file).await.unwrap_err().is(ErrorKind::Stale));
    assert_eq!(at_cluster(&world, dir, "a"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_file_has_the_group_that_the_cluster_gives_it() {
    let (world, one, dir) = holding().await;
    one.setattr(dir, SetAttr { mode: Some(0o2775), gid: Some(42), ..SetAttr::default() }).await.unwrap();
    one.statfs().await.unwrap();
    let (file, attr) = one.create(dir, b"a", 0o640, (5, 6), READ_WRITE).await.unwrap();
    assert_eq!(at_cluster(&world, dir, "a"), None);
    one.release(file).await.unwrap();
    assert_eq!((attr.gid, at_cluster(&world, dir, "a").map(|attr| attr.gid)), (42, Some(42)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_holds_nothing_open_is_asked_to() {
    let world = World::start().await;
    world.cluster.state.faults.opens_nothing.store(true, Relaxed);
    let one = holder(&world).await;
    let dir = directory(&one, Ino::ROOT, "dir").await;
    let file = create_locally(&world, &one, dir, "a").await;
    one.fsync(&file).await.unwrap();
    let asked = world.cluster.state.faults.queries.load(Relaxed);
    one.release(file).await.unwrap();
    until("the close to be told", || world.cluster.state.faults.queries.load(Relaxed) > asked).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_held_where_the_mount_does_not_say_so() {
    let world = World::start().await;
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    let dir = directory(&one, Ino::ROOT, "dir").await;
    one.statfs().await.unwrap();
    one.create(dir, b"a", 0o600, (0, 0), READ_WRITE).await.unwrap();
    assert!(at_cluster(&world, dir, "a").is_some());
    let before = batches(&world);
    two.create(dir, b"b", 0o600, (0, 0), READ_WRITE).await.unwrap();
    assert_eq!(batches(&world), before + 1, "no lease stands in the way");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_writers_in_one_held_directory_use_up_several_ranges_of_numbers() {
    const WRITERS: usize = 8;
    const FILES: usize = 80;
    let (_world, one, dir) = holding().await;
    let writer = |n: usize| {
        let one = one.clone();
        async move {
            for file in 0..FILES {
                let name = format!("{n}-{file}");
                let (file, _) = one.create(dir, name.as_bytes(), 0o600, (0, 0), READ_WRITE).await.unwrap();
                one.write(&file, 0, Bytes::from(name.clone())).await.unwrap();
                one.release(file).await.unwrap();
            }
        }
    };
    let all = futures::future::join_all((0..WRITERS).map(|n| tokio::spawn(writer(n))));
    for done in tokio::time::timeout(PATIENCE, all).await.unwrap() {
        done.unwrap();
    }
    let (entries, _) = one.readdir(dir, None, 10_000).await.unwrap();
    assert_eq!(entries.len(), WRITERS * FILES);
    for entry in entries {
        assert_eq!(read(&one, entry.attr.ino).await, entry.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_wants_one_directory_gets_all_that_their_holder_does_not_use() {
    let world = World::start().await;
    let (one, two) = (holder(&world).await, world.client("us-east").await);
    let mut dirs = vec![];
    for n in 0..5 {
        dirs.push(directory(&one, Ino::ROOT, &n.to_string()).await);
    }
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let used = dirs.pop().unwrap();
    let file = create_locally(&world, &one, used, "a").await;
    let mut asked = vec![];
    for dir in dirs {
        let before = batches(&world);
        two.create(dir, b"theirs", 0o600, (0, 0), READ_WRITE).await.unwrap();
        asked.push(batches(&world) - before);
    }
    assert!(asked[0] > 1 && asked[1..] == [1, 1, 1], "{asked:?}");
    let other = create_locally(&world, &one, used, "b").await;
    one.release(file).await.unwrap();
    one.release(other).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_leases_that_are_recalled_at_once_hold_nobody_up() {
    const DIRS: usize = 300;
    let world = World::start().await;
    let (one, two) = (holder(&world).await, world.client("us-east").await);
    let mut dirs = vec![];
    for n in 0..DIRS {
        dirs.push(directory(&one, Ino::ROOT, &n.to_string()).await);
    }
    let last = *dirs.last().unwrap();
    let file = create_locally(&world, &one, last, "mine").await;
    let touch = |dir: Ino| {
        let two = two.clone();
        async move { two.setattr(dir, SetAttr { mode: Some(0o700), ..SetAttr::default() }).await.map(drop) }
    };
    let touched = tokio::spawn(futures::future::join_all(dirs.iter().map(|dir| touch(*dir)).collect::<Vec<_>>()));
    let refused = two.create(last, b"mine", 0o600, (0, 0), READ_WRITE).await;
    assert!(refused.unwrap_err().is(ErrorKind::Exists), "the holder was heard in time");
    assert!(touched.await.unwrap().into_iter().all(|done| done.is_ok()));
    one.release(file).await.unwrap();
}
