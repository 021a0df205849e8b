//! Programs that go through a directory name by name, such as `rm -r`, cost hardly more requests than they make changes. They still see
//! at once what they do themselves, and what others did before the cluster's last answer.

use crate::world::{PATIENCE, World};
use farshore_client::Volume;
use farshore_types::{ErrorKind, Ino, NewNode, RenameMode};
use std::sync::atomic::Ordering::Relaxed;

const NAMES: usize = 600;

fn name(at: usize) -> Vec<u8> {
    format!("{at:04}").into_bytes()
}

fn queries(world: &World) -> usize {
    world.cluster.state.faults.queries.load(Relaxed) as usize
}

async fn filled(volume: &Volume) -> Ino {
    let dir = volume.make(Ino::ROOT, b"dir", NewNode::Directory, 0o755, 0, 0).await.unwrap().ino;
    for at in 0..NAMES {
        volume.make(dir, &name(at), NewNode::File, 0o644, 0, 0).await.unwrap();
    }
    dir
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tree_of_others_is_removed_with_few_questions() {
    let world = World::start().await;
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    let dir = filled(&two).await;
    let before = queries(&world);
    let (entries, more) = one.readdir(dir, None, 4096).await.unwrap();
    assert!(entries.len() == NAMES && !more);
    for entry in &entries {
        // The kernel makes these two requests before it removes a name.
        let parent = one.getattr(dir).await.unwrap();
        assert_eq!(one.lookup(dir, &entry.name).await.unwrap().ino, entry.attr.ino);
        one.unlink(dir, &entry.name).await.unwrap();
        assert!(one.getattr(dir).await.unwrap().mtime > parent.mtime);
        assert!(one.lookup(dir, &entry.name).await.unwrap_err().is(ErrorKind::NotFound));
    }
    // Each removed name was asked for once.
    assert!(queries(&world) - before < NAMES + NAMES / 2, "{} questions", queries(&world) - before);
    assert_eq!(one.getattr(dir).await.unwrap(), two.getattr(dir).await.unwrap());
    one.rmdir(Ino::ROOT, b"dir").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_that_are_looked_up_in_order_are_listed_ahead() {
    let world = World::start().await;
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    let dir = filled(&two).await;
    let before = queries(&world);
    for at in 0..NAMES {
        one.lookup(dir, &name(at)).await.unwrap();
    }
    assert!(queries(&world) - before < NAMES / 2, "{} questions", queries(&world) - before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_listed_ahead_is_not_older_than_the_last_answer() {
    let world = World::start().await;
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    let dir = filled(&two).await;
    one.readdir(dir, None, 4096).await.unwrap();
    let invalidations = one.subscribe();
    two.rename(dir, &name(1), dir, &name(2), RenameMode::Replace).await.unwrap();
    tokio::time::timeout(PATIENCE, invalidations.next()).await.unwrap();
    assert!(one.lookup(dir, &name(1)).await.unwrap_err().is(ErrorKind::NotFound));
    assert_eq!(one.lookup(dir, &name(2)).await.unwrap(), two.lookup(dir, &name(2)).await.unwrap());
    // Own changes count at once, also those of another name of the same file.
    one.readdir(dir, None, 4096).await.unwrap();
    one.link(one.lookup(dir, &name(5)).await.unwrap().ino, dir, b"link").await.unwrap();
    assert_eq!(one.lookup(dir, &name(5)).await.unwrap().nlink, 2);
    one.readdir(dir, None, 4096).await.unwrap();
    one.unlink(dir, b"link").await.unwrap();
    assert_eq!(one.lookup(dir, &name(5)).await.unwrap().nlink, 1);
    one.rename(dir, &name(5), dir, &name(6), RenameMode::Exchange).await.unwrap();
    assert_eq!(one.lookup(dir, &name(6)).await.unwrap(), two.lookup(dir, &name(6)).await.unwrap());
}
