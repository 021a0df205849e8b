//! Holes and whiteouts, through the library.

use crate::fs::{as_root, errno};
use crate::world::*;
use farshore_client::fs::{Caller, File, OpenOptions, RenameMode};
use farshore_types::{Control, MACHINE_VERSION, SharedBody};

async fn newest() -> World {
    let world = World::start().await;
    world.cluster.state.apply(SharedBody::Control(Control::Version(MACHINE_VERSION)));
    world
}

/// The ranges of data, as pairs of start and end.
async fn data_of(file: &File) -> Vec<(u64, u64)> {
    let (mut found, mut end) = (vec![], 0);
    while let Some(start) = file.seek_data(end).await.unwrap() {
        end = file.seek_hole(start).await.unwrap().unwrap();
        found.push((start, end));
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seeks_and_the_allocated_bytes_follow_buffered_writes_commits_and_punches() {
    let world = newest().await;
    let (fs, other) = (as_root(&world).await, as_root(&world).await);
    let file = fs.open_with("/f", OpenOptions::new().read(true).write(true).create(true)).await.unwrap();
    file.write_at(100, vec![1; 100]).await.unwrap();
    file.sync_all().await.unwrap();
    for offset in [1 << 40, 200, 50] {
        file.write_at(offset, vec![2; 10]).await.unwrap();
    }
    let far = (1 << 40, (1 << 40) + 10);
    assert_eq!(data_of(&file).await, [(50, 60), (100, 210), far]);
    assert_eq!((file.metadata().await.unwrap().allocated(), file.seek_hole(far.1).await.unwrap()), (130, None));

    file.punch_hole(55, 150).await.unwrap();
    let reader = other.open("/f").await.unwrap();
    for file in [&file, &reader] {
        assert_eq!(data_of(file).await, [(50, 55), (205, 210), far]);
        assert_eq!(file.read_at(54, 152).await.unwrap(), [&[2][..], &[0; 150], &[2]].concat());
        assert_eq!(file.metadata().await.unwrap().allocated(), 20);
    }
    assert_eq!((errno(reader.punch_hole(0, 1).await), errno(file.punch_hole(0, 0).await)), (libc::EBADF, libc::EINVAL));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_leaves_only_whiteouts_of_their_own() {
    let world = newest().await;
    let root = as_root(&world).await;
    root.set_permissions("/", 0o777).await.unwrap();
    let user = root.as_caller(Caller::new(7, 8));
    user.write("/old", "text").await.unwrap();
    let of = |uid| RenameMode::Whiteout { replace: true, uid, gid: 8 };
    assert_eq!(errno(user.rename_with("/old", "/new", of(0)).await), libc::EPERM);
    user.rename_with("/old", "/new", of(7)).await.unwrap();
    assert_eq!((user.metadata("/old").await.unwrap().uid, user.read("/new").await.unwrap()), (7, b"text".to_vec()));
}
