//! The path API: names, open files, streams, and files that are dropped.

use crate::server::BLOCK;
use crate::world::*;
use farshore_client::fs::{
    Caller, File, FileStream, FileSystem, OpenOptions, ReadDir, RenameMode, Result, TimeChange, Timestamp,
};
use farshore_types::{Control, Query, SharedBody};
use futures::{FutureExt, TryStreamExt};
use std::io::{ErrorKind, SeekFrom};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

pub async fn as_root(world: &World) -> FileSystem {
    FileSystem::new(world.client("us-east").await).as_caller(Caller::root())
}

/// The errno of a call, or 0.
pub fn errno<T>(result: Result<T>) -> i32 {
    result.map_or_else(|error| error.errno(), |_| 0)
}

async fn names(listing: Result<ReadDir>) -> Vec<String> {
    listing.unwrap().map_ok(|entry| entry.file_name().to_str().unwrap().to_owned()).try_collect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_and_attributes_behave_as_on_a_local_disk() {
    let world = World::start().await;
    let (fs, other) = (as_root(&world).await, as_root(&world).await);
    for _ in 0..2 {
        fs.create_dir_all("a/b/../b/c/").await.unwrap();
    }
    fs.write("/a/file", "a longer text").await.unwrap();
    fs.write("/a/file", "text").await.unwrap();
    fs.symlink("../file", "/a/b/link").await.unwrap();
    fs.hard_link("/a/file", "/a/second").await.unwrap();
    assert_eq!(other.read("/../a/b/link").await.unwrap(), b"text");
    assert_eq!(fs.read_link("/a/b/link").await.unwrap(), Path::new("../file"));
    assert!(fs.symlink_metadata("/a/b/link").await.unwrap().is_symlink());
    fs.set_len("/a/b/link", 6).await.unwrap();
    let time = Timestamp { secs: 1000, nanos: 7 };
    fs.set_times("/a/file", None, Some(TimeChange::At(time))).await.unwrap();
    let file = fs.metadata("/a/b/link").await.unwrap();
    assert_eq!((file.is_file(), file.mode, file.nlink, file.size, file.mtime), (true, 0o644, 2, 6, time));
    assert_eq!(fs.read("/a/second").await.unwrap(), b"text\0\0");
    // Creating follows a link that leads nowhere, unless the file must be new.
    fs.symlink("made", "/a/dangling").await.unwrap();
    assert_eq!(errno(fs.open_with("/a/dangling", OpenOptions::new().write(true).create_new(true)).await), libc::EEXIST);
    fs.write("/a/dangling", "").await.unwrap();
    fs.rename("/a/made", "/a/b/c/moved").await.unwrap();
    fs.remove_file("/a/dangling").await.unwrap();
    assert_eq!(names(fs.read_dir("/a").await).await, ["b", "file", "second"]);
    assert_eq!(names(fs.read_dir_after("/a", "c").await).await, ["file", "second"]);
    assert_eq!(errno(fs.remove_dir("/a/b/c").await), libc::ENOTEMPTY);
    fs.remove_file("/a/b/c/moved").await.unwrap();
    fs.remove_dir("/a/b/c/").await.unwrap();
    assert!(fs.statfs().await.unwrap().used_inodes >= 4);
    fs.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_paths_and_options_get_the_errno_of_linux() {
    let world = World::start().await;
    let fs = as_root(&world).await;
    fs.create_dir("/dir").await.unwrap();
    fs.write("/file", "kept").await.unwrap();
    fs.symlink("ring", "/ring").await.unwrap();
    let cases = [
        (errno(fs.metadata("").await), libc::ENOENT),
        (errno(fs.metadata("/ring").await), libc::ELOOP),
        (errno(fs.metadata("/file/").await), libc::ENOTDIR),
        (errno(fs.read_dir("/file").await), libc::ENOTDIR),
        (errno(fs.open("/dir").await), libc::EISDIR),
        (errno(fs.create("/missing/file").await), libc::ENOENT),
        (errno(fs.create("/new/").await), libc::EISDIR),
        (errno(fs.create_dir("/").await), libc::EEXIST),
        (errno(fs.create_dir("x".repeat(256)).await), libc::ENAMETOOLONG),
        (errno(fs.create_dir_all("/file/below").await), libc::ENOTDIR),
        (errno(fs.create_dir_all("/file").await), libc::EEXIST),
        (errno(fs.remove_dir("/dir/.").await), libc::EINVAL),
        (errno(fs.remove_file("/dir").await), libc::EISDIR),
        (errno(fs.read_link("/file").await), libc::EINVAL),
        (errno(fs.rename_with("/ring", "/file", RenameMode::NoReplace).await), libc::EEXIST),
        (errno(fs.open_with("/file", OpenOptions::new()).await), libc::EINVAL),
        (errno(fs.open_with("/file", OpenOptions::new().read(true).truncate(true)).await), libc::EINVAL),
        (errno(fs.open("/file").await.unwrap().write_at(0, "x").await), libc::EBADF),
        (errno(fs.open("/file").await.unwrap().set_len(0).await), libc::EBADF),
    ];
    assert_eq!(cases.map(|(found, _)| found), cases.map(|(_, expected)| expected));
    assert_eq!(fs.read("/file").await.unwrap(), b"kept");
    let error = std::io::Error::from(fs.read("/dir/\x1b").await.unwrap_err());
    assert!(error.kind() == ErrorKind::NotFound && error.to_string().starts_with("read '/dir/'$'\\033': "), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_of_several_pages_has_each_name_once() {
    let world = World::start().await;
    let fs = as_root(&world).await;
    let expected: Vec<String> = (0..1100).map(|number| format!("{number:04}")).collect();
    for some in expected.chunks(100) {
        futures::future::try_join_all(some.iter().map(|name| fs.create_dir(name))).await.unwrap();
    }
    assert_eq!(names(fs.read_dir("/").await).await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_read_write_and_seek_across_blocks() {
    let world = World::start().await;
    let (fs, other) = (as_root(&world).await, as_root(&world).await);
    let block = BLOCK as usize;
    // More than one write takes.
    let mut expected = pattern(1, (2 << 20) + 17);
    let options = OpenOptions::new().read(true).write(true).create_new(true);
    let mut stream = fs.open_with("/file", options).await.unwrap().into_stream();
    stream.write_all(&expected).await.unwrap();
    let patch = pattern(2, block + 10);
    stream.seek(SeekFrom::Start(block as u64 - 5)).await.unwrap();
    stream.write_all(&patch).await.unwrap();
    expected[block - 5..2 * block + 5].copy_from_slice(&patch);
    assert_eq!(stream.seek(SeekFrom::Current(-10)).await.unwrap(), 2 * block as u64 - 5);
    let mut read = [0; 20];
    stream.read_exact(&mut read).await.unwrap();
    assert_eq!(read, expected[2 * block - 5..2 * block + 15]);
    assert_eq!(stream.seek(SeekFrom::End(3)).await.unwrap(), expected.len() as u64 + 3);
    stream.write_all(b"end").await.unwrap();
    expected.extend(b"\0\0\0end");
    assert_eq!(stream.seek(SeekFrom::End(-(4 << 20))).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(stream.stream_position().await.unwrap(), expected.len() as u64);
    stream.shutdown().await.unwrap();
    assert!(other.read("/file").await.unwrap() == expected);
    stream.close().await.unwrap();

    let mut appender = fs.open_with("/file", OpenOptions::new().append(true)).await.unwrap().into_stream();
    appender.write_all(b"more").await.unwrap();
    appender.close().await.unwrap();
    expected.extend(b"more");
    let mut reader = other.open("/file").await.unwrap().into_stream();
    // A read that is abandoned moves nothing.
    let early = reader.read(&mut vec![0; 3 * block]).now_or_never().map_or(0, |read| read.unwrap());
    let mut rest = vec![];
    reader.read_to_end(&mut rest).await.unwrap();
    assert!(rest == expected[early..]);
    assert!(reader.write_all(b"x").await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_stream_commits_its_data_also_through_a_full_buffer() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.buffer_size = 8 * u64::from(BLOCK);
    let fs = FileSystem::new(farshore_client::Volume::connect(config).await.unwrap());
    let data = pattern(3, 2 << 20);
    let mut stream = fs.create("/file").await.unwrap().into_stream();
    stream.write_all(&data).await.unwrap();
    drop(stream);
    fs.wait_for_dropped_files().await.unwrap();
    assert!(as_root(&world).await.read("/file").await.unwrap() == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unlinked_file_lives_until_its_last_clone_is_dropped() {
    let world = World::start().await;
    let fs = as_root(&world).await;
    let file = fs.open_with("/file", OpenOptions::new().read(true).write(true).create(true)).await.unwrap();
    let ino = file.metadata().await.unwrap().ino;
    fs.remove_file("/file").await.unwrap();
    file.write_at(0, "still here").await.unwrap();
    file.clone().close().await.unwrap();
    assert_eq!(file.read_at(6, 100).await.unwrap(), "here");
    let is_closed = || world.cluster.state.asked.lock().unwrap().contains(&Query::Close { ino });
    assert!(!is_closed());
    // A thread outside the runtime may drop it.
    std::thread::spawn(move || drop(file)).join().unwrap();
    until("the cluster to hear of the close", is_closed).await;
    fs.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_that_cannot_be_committed_is_reported_once_by_close_or_else_by_the_file_system() {
    let world = World::start().await;
    let fs = as_root(&world).await;
    let purged = async |path: &str| {
        let file = fs.create(path).await.unwrap();
        let ino = file.metadata().await.unwrap().ino;
        fs.remove_file(path).await.unwrap();
        world.cluster.state.apply(SharedBody::Control(Control::Purge { inos: vec![ino] }));
        file.write_at(0, "lost").await.unwrap();
        file
    };
    assert_eq!(purged("/closed").await.close().await.unwrap_err().operation(), "close");
    fs.wait_for_dropped_files().await.unwrap();
    drop(purged("/dropped").await);
    assert_eq!(fs.wait_for_dropped_files().await.unwrap_err().path(), Path::new("/dropped"));
    fs.wait_for_dropped_files().await.unwrap();
    drop(purged("/last").await);
    assert_eq!(fs.shutdown().await.unwrap_err().path(), Path::new("/last"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_open_leaves_no_file_open() {
    let world = World::start().await;
    let fs = as_root(&world).await;
    drop(fs.create("/file").now_or_never());
    let asked = || world.cluster.state.asked.lock().unwrap().clone();
    until("the file to be closed", || asked().iter().any(|query| matches!(query, Query::Close { .. }))).await;
    assert!(fs.metadata("/file").await.unwrap().is_file());
}

/// Servers and bindings move these types and their futures between threads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_can_run_in_other_tasks() {
    let world = World::start().await;
    let fs = as_root(&world).await;
    let used = tokio::spawn(async move {
        let file: File = fs.create("/file").await?;
        file.write_at(0, "abc").await?;
        let stream: FileStream = file.into_stream();
        stream.close().await?;
        let entry = fs.read_dir("/").await?.try_next().await?.unwrap();
        fs.shutdown().await.map(|()| (entry.path(), entry.metadata().size))
    });
    assert_eq!(used.await.unwrap().unwrap(), ("/file".into(), 3));
    let missing = world.path("missing.token");
    let refused = tokio::spawn(farshore_client::connect("demo", missing)).await.unwrap().unwrap_err().to_string();
    assert!(refused.contains("missing.token") && refused.contains("farshore token create"), "{refused}");
}
