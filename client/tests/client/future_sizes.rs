//! The futures of the library stay small. An unoptimised program has several copies of each on its stack, which tokio limits to 2 MiB.

use crate::world::*;
use bytes::Bytes;
use farshore_client::internal::SetAttr;
use farshore_types::{Ino, NewNode, RenameMode};

const FUTURE_BYTES_MAX: usize = 16 << 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_common_call_has_a_large_future() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let (handle, root) = (create(&volume, "a").await, Ino::ROOT);
    let other = create(&volume, "b").await;
    let sizes = [
        ("lookup", size_of_val(&volume.lookup(root, b"a"))),
        ("open", size_of_val(&volume.open(handle.ino(), READ_WRITE))),
        ("make", size_of_val(&volume.make(root, b"b", NewNode::File, 0o644, 0, 0))),
        ("rename", size_of_val(&volume.rename(root, b"a", root, b"b", RenameMode::Replace))),
        ("setattr", size_of_val(&volume.setattr(handle.ino(), SetAttr::default()))),
        ("read", size_of_val(&volume.read(&handle, 0, 1))),
        ("write", size_of_val(&volume.write(&handle, 0, Bytes::new()))),
        ("truncate", size_of_val(&volume.truncate(handle.ino(), 0))),
        ("fsync", size_of_val(&volume.fsync(&handle))),
        ("release", size_of_val(&volume.release(other))),
    ];
    assert!(sizes.iter().all(|(_, size)| *size <= FUTURE_BYTES_MAX), "box a part of the large ones: {sizes:?}");
}
