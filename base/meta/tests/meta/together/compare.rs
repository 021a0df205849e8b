//! Compares all that a store shows with the model.

use super::model::{Counting, Model, Removal, Tree, UNIT, Usage};
use super::{H, XATTR, lookup};
use crate::model::content;
use farshore_meta::kv::Store;
use farshore_meta::{TRASH_PAGE, live_slices, orphans, quotas, snapshot_catalog, trash_page};
use farshore_types::quota::{Amount, QuotaTarget};
use farshore_types::snapshot::SnapshotState;
use farshore_types::trash::TrashCursor;
use farshore_types::{Ino, NodeKind, Query, QueryReply, SliceId};
use std::collections::{BTreeMap, BTreeSet};

pub fn compare(h: &H, model: &Model) {
    for ino in model.tree.0.keys().copied() {
        assert!(compare_node(h, &model.tree, ino, ino).iter().all(|(named, stored)| named == stored), "entries of {ino}");
    }
    compare_removed(h, model);
    compare_quotas(h, model);
    compare_snapshots(h, model);
    compare_slices(h, model);
    crate::recount::assert_sound(&h.store);
}

/// Compares an inode of a tree with a stored one, and returns the pairs of their children.
fn compare_node(h: &H, tree: &Tree, ino: Ino, stored: Ino) -> Vec<(Ino, Ino)> {
    let (node, attr) = (&tree.0[&ino], h.attr(stored));
    assert_eq!(
        (attr.kind == NodeKind::Directory, (attr.uid, attr.gid), attr.nlink as usize),
        (node.is_directory, node.owner, tree.nlink(ino)),
        "kind, owner and links of {stored}"
    );
    let xattrs: Vec<_> = node.xattr.iter().map(|value| (XATTR.to_vec(), value.clone())).collect();
    assert_eq!(h.xattrs(stored), xattrs, "attributes of {stored}");
    if !node.is_directory {
        assert_eq!(attr.size, node.length, "length of {stored}");
        assert_eq!(content(h, stored, attr.size), node.bytes, "content of {stored}");
        return Vec::new();
    }
    let Ok(QueryReply::Entries { entries, .. }) = h.query(Query::ReadDir { ino: stored, after: None, limit: 4096 }) else {
        panic!("{stored} cannot be listed")
    };
    let names: Vec<String> = entries.iter().map(|entry| String::from_utf8(entry.name.clone()).unwrap()).collect();
    assert_eq!(names, node.names.keys().cloned().collect::<Vec<_>>(), "names of {stored}");
    node.names.values().copied().zip(entries.iter().map(|entry| entry.attr.ino)).collect()
}

fn compare_removed(h: &H, model: &Model) {
    let page = trash_page(&*h.store.read().unwrap(), TrashCursor::default(), TRASH_PAGE).unwrap();
    let mut trash = BTreeMap::new();
    for entry in page.entries {
        let name = String::from_utf8(entry.name).unwrap();
        trash.insert(entry.ino, Removal { time: entry.removed.0, parent: entry.parent, name });
    }
    assert_eq!(trash, model.trash, "the trash");
    // The other orphans were bins, or parts of snapshots.
    let mut waiting = orphans(&*h.store.read().unwrap(), None, usize::MAX).unwrap();
    waiting.retain(|ino| model.tree.0.contains_key(ino));
    assert_eq!(waiting, model.orphans(), "the orphans");
}

fn compare_quotas(h: &H, model: &Model) {
    let found = quotas(&*h.store.read().unwrap()).unwrap();
    let limits: BTreeMap<QuotaTarget, Usage> = found
        .quotas
        .iter()
        .map(|quota| (quota.target, [quota.limits.bytes.unwrap_or(0) / UNIT, quota.limits.inodes.unwrap_or(0)]))
        .collect();
    assert_eq!(limits, model.limits, "the limits");
    assert_eq!(found.is_counting, model.counting == Counting::Again && !limits.is_empty());
    if model.counting != Counting::On {
        return;
    }
    let expected = |target: QuotaTarget| {
        let [units, inodes] = model.tree.usage(target);
        Amount { bytes: units * UNIT, inodes }
    };
    for quota in &found.quotas {
        assert_eq!(quota.used, expected(quota.target), "usage of {}", quota.target);
    }
    // The root's totals include the trash.
    for (ino, _) in model.tree.0.iter().filter(|(ino, node)| node.is_directory && **ino != Ino::ROOT) {
        let Ok(QueryReply::Usage(view)) = h.query(Query::Usage { ino: *ino }) else { panic!("{ino} has no usage") };
        assert_eq!(view.tree, Some(expected(QuotaTarget::Directory(*ino))), "totals of {ino}");
    }
}

fn compare_snapshots(h: &H, model: &Model) {
    let listed = snapshot_catalog(&*h.store.read().unwrap()).unwrap().snapshots;
    assert_eq!(listed.len(), model.snapshots.len(), "{listed:?}");
    for (stored, snapshot) in listed.iter().zip(&model.snapshots) {
        assert_eq!((stored.index, stored.state), (snapshot.index, snapshot.state));
        let top = lookup(h, lookup(h, Ino::ROOT, ".snapshots").unwrap(), &stored.name);
        assert_eq!(top.is_some(), snapshot.state == SnapshotState::Ready, "only a complete snapshot has its name");
        let mut pairs: Vec<(Ino, Ino)> = top.into_iter().map(|top| (Ino::ROOT, top)).collect();
        while let Some((ino, copy)) = pairs.pop() {
            pairs.extend(compare_node(h, &snapshot.tree, ino, copy));
        }
    }
}

/// Law 13: a slice lives while a file, the trash, a clone or a snapshot shows it, also one that is not copied yet.
fn compare_slices(h: &H, model: &Model) {
    let kv = h.store.read().unwrap();
    let live: BTreeSet<SliceId> = live_slices(&*kv, SliceId(0), None).unwrap().map(|slice| slice.unwrap().0).collect();
    let kept = model.snapshots.iter().filter(|snapshot| snapshot.state != SnapshotState::Deleting);
    for (ino, node) in kept.map(|snapshot| &snapshot.tree).chain([&model.tree]).flat_map(|tree| &tree.0) {
        assert!(node.bytes.values().all(|(slice, _)| live.contains(slice)), "a slice of {ino} was dropped");
    }
}
