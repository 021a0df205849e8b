//! What the further links of a file, and the depth of a tree, cost while usage is counted.

use super::*;

/// Counts the reads of some changes of a file that has a link in each of so many directories.
fn reads_beside(links: usize) -> [usize; 6] {
    let (mut h, dir, target) = with_directory(0, 1 << 20);
    let file = h.make(dir, "f", NewNode::File);
    let others = h.make_many((0..links).map(|number| (dir, format!("d{number}"))), NewNode::Directory);
    h.apply_many(others.iter().map(|other| link(file, *other, "f")));
    h.apply_many([resize(file, 2)]);
    let reads = [
        Op::SetAttr { ino: file, mode: Some(0o600), uid: None, gid: None, atime: None, mtime: None },
        chown(file, 11),
        Op::Truncate { ino: file, size: SPACE_UNIT + 1 },
        link(file, dir, "g"),
        rename(dir, "g", others[0], "g", RenameMode::NoReplace),
        unlink(others[1], "f"),
    ]
    .map(|op| h.apply_many([op]));
    let links = links as u64;
    assert_eq!(used(&h, target), (links + 2 * (links + 1), links + links + 1));
    reads
}

#[test]
fn law_27_a_change_that_keeps_a_files_space_costs_the_same_with_any_number_of_links() {
    assert_eq!(reads_beside(3000), reads_beside(3));
}

#[test]
fn law_27_the_count_of_a_deep_tree_costs_no_more_than_its_directories() {
    let reads = |depth: usize| {
        let (mut h, dir, target) = with_directory(0, 1 << 20);
        h.nest(dir, "d", depth);
        let kv = crate::support::large::Counting::new(h.store.write().unwrap());
        assert_eq!(farshore_meta::miscounts(&kv).unwrap(), []);
        let reads = kv.reads.get();
        drop(kv);
        assert_eq!(used(&h, target).1, depth as u64);
        reads
    };
    assert!(reads(500) <= 10 * reads(50));
}
