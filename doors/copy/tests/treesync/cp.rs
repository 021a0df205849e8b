//! What `cp` asks of the engine, between two local directories.

use crate::support::Tree;
use farshore_treesync::cp::{Cp, Item};
use farshore_treesync::{Counts, Directory, Monitor};
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

async fn cp(from: &Path, into: &Tree, name: &str) -> Counts {
    let ((source, entry), monitor) = (Directory::find(from, true).unwrap(), Arc::new(Monitor::new(|_| {})));
    let cp = Cp {
        destination: into.store(),
        ignores_times: false,
        preserves_modes: false,
        privileged: false,
        mounts: vec![],
        monitor: monitor.clone(),
    };
    cp.copy(&[Item { source: Arc::new(source), entry, name: Some(name.into()), path: vec![] }]).await.unwrap();
    monitor.counts()
}

#[tokio::test]
async fn a_hole_is_neither_read_nor_written() {
    const LENGTH: u64 = 1 << 40;
    let tree = Tree::of("");
    let file = fs::File::create(tree.path("from")).unwrap();
    file.write_all_at(b"begin", 0).unwrap();
    file.write_all_at(b"middle", LENGTH / 2).unwrap();
    file.set_len(LENGTH).unwrap();
    cp(&tree.path("from"), &tree, "to").await;
    assert_eq!(cp(&tree.path("from"), &tree, "to").await.skipped, 1);
    let (to, mut middle) = (fs::File::open(tree.path("to")).unwrap(), [0; 6]);
    to.read_exact_at(&mut middle, LENGTH / 2).unwrap();
    assert_eq!((to.metadata().unwrap().len(), &middle), (LENGTH, b"middle"));
    assert!(to.metadata().unwrap().blocks() * 512 <= 8 << 20);
}

#[tokio::test]
async fn a_file_with_the_size_and_the_time_of_its_copy_is_copied_if_its_bytes_differ() {
    let tree = Tree::of("from=new to=old");
    ["from", "to"].into_iter().for_each(|name| tree.touch(name, 1000));
    assert_eq!((cp(&tree.path("from"), &tree, "to").await.copied, tree.words().as_str()), (1, "from=new to=new"));
}

#[tokio::test]
async fn a_file_is_read_to_its_end_whatever_length_it_claims() {
    let tree = Tree::of("");
    cp(Path::new("/proc/version"), &tree, "version").await;
    assert_eq!(fs::read(tree.path("version")).unwrap(), fs::read("/proc/version").unwrap());
}

#[tokio::test]
async fn a_tree_gets_its_new_name_and_a_directory_that_cannot_be_made_fails_once() {
    let source = Tree::of("a/one=1 a/two=2 b/.farshore-own=3 b/link>nowhere empty/");
    let destination = Tree::of("copy/a=taken copy/other=stays");
    assert_eq!(cp(&source.path(""), &destination, "copy").await.failed, 1);
    assert_eq!(destination.words(), "copy/a=taken copy/b/.farshore-own=3 copy/b/link>nowhere copy/empty/ copy/other=stays");
    assert_eq!(cp(&source.path("b"), &destination, "again").await.failed, 0);
    assert_eq!(cp(&source.path("b"), &destination, "again").await.skipped, 1, "the file is there already");
}
