//! The times of a file move with each write, and stay until the next one, whenever the client commits.

use crate::world::{READ_WRITE, World, create, until};
use bytes::Bytes;
use farshore_client::Volume;
use farshore_client::internal::{Durable, FileHandle, OpenFlags, SetAttr};
use farshore_types::{Attr, Ino, NewNode, Query, QueryReply, TimeChange, Timestamp};
use std::sync::Arc;
use std::time::Duration;

const THEN: Timestamp = Timestamp { secs: 1_000_000, nanos: 7 };

async fn client(world: &World, durable: Durable) -> Arc<Volume> {
    let mut config = world.config("us-east");
    config.durable = durable;
    Volume::connect(config).await.unwrap()
}

async fn write(volume: &Volume, file: &FileHandle, offset: u64) -> Attr {
    volume.write(file, offset, Bytes::from_static(b"data")).await.unwrap();
    volume.getattr(file.ino()).await.unwrap()
}

fn times(attr: &Attr) -> (Timestamp, Timestamp) {
    (attr.mtime, attr.ctime)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_moves_the_times_at_once_and_its_commit_does_not_move_them_again() {
    for durable in [Durable::AtCall, Durable::AtClose] {
        let world = World::start().await;
        let (one, two) = (client(&world, durable).await, world.client("us-east").await);
        let dir = one.make(Ino::ROOT, b"dir", NewNode::Directory, 0o755, 0, 0).await.unwrap().ino;
        for name in ["a", "b", "c"] {
            one.statfs().await.unwrap();
            let (file, made) = one.create(dir, name.as_bytes(), 0o644, (0, 0), READ_WRITE).await.unwrap();
            assert_eq!(times(&one.getattr(file.ino()).await.unwrap()), times(&made), "{durable:?}");
            let first = write(&one, &file, 0).await;
            assert!(first.mtime > made.mtime && first.mtime == first.ctime, "{durable:?}: {first:?}");
            let last = write(&one, &file, 4).await;
            assert!(last.mtime > first.mtime, "{durable:?}");
            one.fsync(&file).await.unwrap();
            assert_eq!(times(&one.getattr(file.ino()).await.unwrap()), times(&last), "{durable:?}: committed");
            one.release(file).await.unwrap();
            let closed = two.lookup(dir, name.as_bytes()).await.unwrap();
            assert_eq!(
                (times(&closed), closed.size, closed.atime),
                (times(&last), 8, made.atime),
                "{durable:?}: at another client"
            );
        }
        // An empty file has the time at which it was made, and so has its directory.
        one.statfs().await.unwrap();
        let (empty, made) = one.create(dir, b"empty", 0o644, (0, 0), READ_WRITE).await.unwrap();
        let parent = one.getattr(dir).await.unwrap();
        one.release(empty).await.unwrap();
        assert_eq!(times(&two.lookup(dir, b"empty").await.unwrap()), times(&made), "{durable:?}");
        assert_eq!((times(&two.getattr(dir).await.unwrap()), parent.mtime), (times(&parent), made.mtime), "{durable:?}");
    }
}

/// The commit of a short append replaces the slice before it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nor_does_the_commit_of_an_append_move_them() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let file = create(&volume, "a").await;
    write(&volume, &file, 0).await;
    volume.fsync(&file).await.unwrap();
    write(&volume, &file, 4).await;
    let last = write(&volume, &file, 8).await;
    volume.fsync(&file).await.unwrap();
    assert_eq!(times(&volume.getattr(file.ino()).await.unwrap()), times(&last));
    match world.cluster.state.query(Query::Slices { ino: file.ino(), chunk: 0 }) {
        Ok(QueryReply::Slices(slices)) => assert_eq!(slices.len(), 1),
        other => panic!("{other:?}"),
    }
    volume.release(file).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn times_stay_also_when_the_client_commits_by_itself() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let file = create(&volume, "a").await;
    let written = write(&volume, &file, 0).await;
    let (ino, shown) = (file.ino(), volume.clone());
    let watched = tokio::spawn(async move {
        loop {
            let attr = shown.getattr(ino).await.unwrap();
            assert_eq!((times(&attr), attr.size), (times(&written), 4));
            if shown.buffered_bytes() == 0 {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    until("the commit of old data", || volume.buffered_bytes() == 0).await;
    watched.await.unwrap();
    volume.release(file).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_a_time_that_is_set_and_a_write_the_later_one_counts() {
    for durable in [Durable::AtCall, Durable::AtClose] {
        let world = World::start().await;
        let (one, two) = (client(&world, durable).await, world.client("us-east").await);
        let file = create(&one, "a").await;
        let set = SetAttr { mtime: Some(TimeChange::At(THEN)), ..SetAttr::default() };
        let at_cluster = async || two.lookup(Ino::ROOT, b"a").await.unwrap();
        let written = write(&one, &file, 0).await;
        let changed = one.setattr(file.ino(), set).await.unwrap();
        assert!(changed.mtime == THEN && changed.ctime > written.ctime, "{durable:?}: {changed:?}");
        one.fsync(&file).await.unwrap();
        assert_eq!(times(&at_cluster().await), times(&changed), "{durable:?}");
        one.setattr(file.ino(), set).await.unwrap();
        let written = write(&one, &file, 0).await;
        assert!(written.mtime > changed.ctime, "{durable:?}");
        one.fsync(&file).await.unwrap();
        assert_eq!(times(&at_cluster().await), times(&written), "{durable:?}: the write came later");
        one.setattr(file.ino(), set).await.unwrap();
        let cut = one.truncate(file.ino(), 1).await.unwrap();
        one.release(file).await.unwrap();
        let closed = at_cluster().await;
        assert!(cut.mtime > written.mtime && closed.mtime == cut.mtime, "{durable:?}: {cut:?}, {closed:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_date_their_writes_by_the_clusters_clock() {
    let world = World::start().await;
    // The cluster's clock shows another year than this machine's.
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    let before = one.make(Ino::ROOT, b"before", NewNode::File, 0o644, 0, 0).await.unwrap();
    let file = create(&one, "a").await;
    let written = write(&one, &file, 0).await;
    one.release(file).await.unwrap();
    let after = two.make(Ino::ROOT, b"after", NewNode::File, 0o644, 0, 0).await.unwrap();
    assert!(before.mtime < written.mtime && written.mtime < after.mtime, "{before:?}, {written:?}, {after:?}");
    let append = OpenFlags { write: true, append: true, ..OpenFlags::default() };
    let (appender, _) = two.open(written.ino, append).await.unwrap();
    let appended = write(&two, &appender, 0).await;
    two.release(appender).await.unwrap();
    assert!(appended.mtime > after.mtime && appended.size == 8);
}
