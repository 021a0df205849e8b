//! What quotas count of the trash and of snapshots.

use super::{FULL, OWNER, chown, finish_jobs, resize, set, used, with_directory};
use crate::recount::assert_sound;
use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{TRASH_PAGE, expired_trash, orphans, snapshot_catalog, trash_page};
use farshore_types::quota::QuotaTarget;
use farshore_types::snapshot::SnapshotChange;
use farshore_types::trash::{HOUR_US, TrashCursor, name_in_trash};
use farshore_types::*;

/// The operation that brings an inode of the trash back to its place.
fn restore(h: &History<Memory>, ino: Ino) -> Op {
    let page = trash_page(&*h.store.read().unwrap(), TrashCursor::default(), TRASH_PAGE).unwrap();
    let entry = page.entries.into_iter().find(|entry| entry.ino == ino).unwrap();
    let name = name_in_trash(entry.parent, ino, &entry.name);
    Op::Rename { parent: entry.bin, name, new_parent: entry.parent, new_name: entry.name, mode: RenameMode::NoReplace }
}

fn purge_all(h: &mut History<Memory>) {
    let inos = orphans(&*h.store.read().unwrap(), None, usize::MAX).unwrap();
    h.control(Control::Purge { inos }).unwrap();
}

/// JuiceFS's issues 6729 and 6751.
#[test]
fn each_usage_is_exact_after_chown_deletion_into_the_trash_restore_and_expiry() {
    let (mut h, dir, directory) = with_directory(4, 0);
    let others = [QuotaTarget::Volume, QuotaTarget::Group(20), OWNER, QuotaTarget::User(11)];
    for target in others {
        set(&mut h, target, 100, 0);
    }
    // Each row has the directory's usage, and then that of `others`.
    let usage = |h: &History<Memory>| {
        assert_sound(&h.store);
        (used(h, directory), others.map(|target| used(h, target)))
    };
    h.control(Control::TrashDays(1)).unwrap();
    let below = h.make(dir, "below", NewNode::Directory);
    let file = h.make(below, "f", NewNode::File);
    h.op(resize(file, 3)).unwrap();
    h.op(chown(file, 11)).unwrap();
    let owned = [(5, 3), (5, 3), (2, 2), (3, 1)];
    assert_eq!(usage(&h), ((4, 2), owned));

    let remove = |h: &mut History<Memory>| {
        h.op(unlink(below, "f")).unwrap();
        h.op(rmdir(dir, "below")).unwrap();
    };
    remove(&mut h);
    assert_eq!(usage(&h), ((0, 0), owned), "the trash counts for its owners, and its own directories for nobody");

    h.make(dir, "other", NewNode::File);
    h.op(restore(&h, below)).unwrap();
    assert_eq!(h.op(restore(&h, file)), FULL, "a restore needs room");
    assert_eq!(usage(&h), ((2, 2), [(6, 4), (6, 4), (3, 3), (3, 1)]));
    set(&mut h, directory, 5, 0);
    h.op(restore(&h, file)).unwrap();
    assert_eq!(usage(&h), ((5, 3), [(6, 4), (6, 4), (3, 3), (3, 1)]));

    remove(&mut h);
    h.op(chown(file, 10)).unwrap();
    let removed = ((1, 1), [(6, 4), (6, 4), (6, 4), (0, 0)]);
    assert_eq!(usage(&h), removed, "a file that is still open can change its owner in the trash");

    let time = LogTime(h.header().time.0 + 26 * HOUR_US);
    let through = expired_trash(&*h.store.read().unwrap(), time).unwrap().unwrap();
    h.apply_entry(SharedEntry { time, ..h.entry(SharedBody::Control(Control::ExpireTrash { through })) });
    assert_eq!(usage(&h), removed, "an expired file counts until its purge, and an expired bin never does");
    purge_all(&mut h);
    assert_eq!(usage(&h), ((1, 1), [(2, 2), (2, 2), (2, 2), (0, 0)]));
}

#[test]
fn a_snapshot_counts_for_no_quota_and_none_refuses_it() {
    let (mut h, dir, directory) = with_directory(2, 1);
    let (file, id) = (h.make(dir, "f", NewNode::File), h.alloc(ALICE, 1));
    h.op(commit(file, vec![slice(id, 0, 0, 8192)])).unwrap();
    // All of them are full. The user 0 owns the snapshots' own inodes.
    let owners = [QuotaTarget::Volume, OWNER, QuotaTarget::Group(20)];
    for target in owners {
        set(&mut h, target, 3, 2);
    }
    set(&mut h, QuotaTarget::User(0), 1, 1);
    let assert_usage = |h: &History<Memory>, of_directory: (u64, u64), of_owners: (u64, u64)| {
        assert_sound(&h.store);
        assert_eq!((used(h, directory), used(h, QuotaTarget::User(0))), (of_directory, (0, 0)));
        assert_eq!(owners.map(|target| used(h, target)), [of_owners; 3]);
    };
    h.control(Control::Snapshot(SnapshotChange::Create { name: "one".to_owned(), path: "/".to_owned(), nonce: 1 })).unwrap();
    assert_usage(&h, (2, 1), (3, 2));
    finish_jobs(&mut h);
    let snapshot = snapshot_catalog(&*h.store.read().unwrap()).unwrap().snapshots.remove(0);
    assert_eq!((snapshot.inodes, snapshot.bytes), (3, 8192));
    assert_usage(&h, (2, 1), (3, 2));

    h.op(unlink(dir, "f")).unwrap();
    purge_all(&mut h);
    assert_usage(&h, (0, 0), (1, 1));
    let new = h.make(dir, "new", NewNode::File);
    h.op(resize(new, 2)).unwrap();

    h.control(Control::Snapshot(SnapshotChange::Delete { index: snapshot.index })).unwrap();
    finish_jobs(&mut h);
    assert_usage(&h, (2, 1), (3, 2));
    purge_all(&mut h);
    assert_usage(&h, (2, 1), (3, 2));
}
