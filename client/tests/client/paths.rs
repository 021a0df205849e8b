//! Operations on paths: names of any bytes, rings of links, and the removal of trees.

use crate::world::*;
use farshore_client::Volume;
use farshore_client::internal::paths::{self, PathError, Removal};
use farshore_types::{ErrorKind, Ino, NewNode};

async fn directory(volume: &Volume, parent: Ino, name: &[u8]) -> Ino {
    volume.make(parent, name, NewNode::Directory, 0o755, 0, 0).await.unwrap().ino
}

async fn names(volume: &Volume) -> Vec<Vec<u8>> {
    volume.readdir(Ino::ROOT, None, 100).await.unwrap().0.into_iter().map(|entry| entry.name).collect()
}

/// Removes a tree. Returns the number of removed names.
async fn removed(volume: &Volume, path: &[u8]) -> u64 {
    let mut count = 0;
    let report = |removal| match removal {
        Removal::Removed => count += 1,
        Removal::Left(error) => panic!("{error}"),
    };
    paths::remove(volume, path, true, report).await.unwrap();
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_is_any_bytes_and_an_error_shows_it_escaped() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let odd = directory(&volume, Ino::ROOT, b"caf\xe9").await;
    let file = volume.make(odd, b"\x1b[2J", NewNode::File, 0o644, 0, 0).await.unwrap().ino;
    assert_eq!(paths::resolve(&volume, b"/caf\xe9/../caf\xe9/\x1b[2J", true).await.unwrap().ino, file);
    let error = paths::resolve(&volume, b"/caf\xe9/\x1b[3J", true).await.unwrap_err().to_string();
    assert!(error.contains("'/caf'$'\\351''/'$'\\033''[3J'") && !error.contains('\u{1b}'), "{error}");
    assert_eq!(removed(&volume, b"/caf\xe9").await, 2);
    assert!(names(&volume).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paths_end_at_rings_of_links_and_at_the_root() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    for n in 0..3 {
        let target = format!("/l{}", (n + 1) % 3).into_bytes();
        volume.make(Ino::ROOT, format!("l{n}").as_bytes(), NewNode::Symlink(target), 0o777, 0, 0).await.unwrap();
    }
    let ring = paths::resolve(&volume, b"/l0", true).await.unwrap_err();
    assert!(matches!(ring, PathError::TooManyLinks { .. }), "{ring}");
    for root in [&b"/"[..], b"//", b"", b"/x/.."] {
        assert!(matches!(paths::remove(&volume, root, true, |_| {}).await, Err(PathError::Root)));
    }
}

/// The tree is deeper than the path of any file may be long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tree_of_any_depth_is_removed_whole() {
    const DEPTH: u64 = 1500;
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let (top, other) = (directory(&volume, Ino::ROOT, b"top").await, directory(&volume, Ino::ROOT, b"other").await);
    let mut here = top;
    for level in 0..DEPTH {
        if level % 100 == 0 {
            volume.make(here, b"file", NewNode::File, 0o644, 0, 0).await.unwrap();
            directory(&volume, here, b"beside").await;
        }
        here = directory(&volume, here, b"down").await;
    }
    assert_eq!(removed(&volume, b"/top").await, 1 + DEPTH + 2 * DEPTH / 100);
    assert_eq!(names(&volume).await, [b"other".to_vec()]);
    assert_eq!(volume.getattr(other).await.unwrap().nlink, 2);
    let missing = paths::remove(&volume, b"/top", true, |_| {}).await.unwrap_err();
    assert!(matches!(missing, PathError::Volume { source, .. } if source.is(ErrorKind::NotFound)));
}

/// Each pass of a removal finds what another client has made since the last one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_that_others_add_meanwhile_are_removed_as_well() {
    let world = World::start().await;
    let (volume, other) = (world.client("us-east").await, world.client("us-east").await);
    let top = directory(&volume, Ino::ROOT, b"top").await;
    volume.make(top, b"z", NewNode::File, 0o644, 0, 0).await.unwrap();
    let mut late = Some(other);
    let report = |_| {
        if let Some(other) = late.take() {
            // The listing has passed this name.
            let added = other.make(top, b"a", NewNode::File, 0o644, 0, 0);
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(added)).unwrap();
        }
    };
    paths::remove(&volume, b"/top", true, report).await.unwrap();
    assert!(names(&volume).await.is_empty());
}
