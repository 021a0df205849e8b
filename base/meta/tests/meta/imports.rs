//! The list of imported files follows them through the trash, clones and snapshots.

use crate::recount::assert_sound;
use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{PlantedFault, expired_trash, has_imports, orphans, plant_fault, recount};
use farshore_types::snapshot::SnapshotChange;
use farshore_types::trash::HOUR_US;
use farshore_types::xattr::IMPORT_XATTR;
use farshore_types::*;

type H = History<Memory>;

/// A volume with the imported file `/file`. Bob is an operator.
fn imported() -> (H, Ino) {
    let (mut h, id) = (History::newest(), TokenId([9; 8]));
    let grant = Grant { access: Access::ReadWrite, root: Ino::ROOT, background_jobs: true, is_operator: true };
    let token = Token { id, hash: [1; 32], name: "n".into(), grant, subdir: "/".into(), from: vec![], expires: None };
    h.control(Control::AddToken(token)).unwrap();
    h.control(Control::OpenSessionBy { session: BOB, info: info(), token: id }).unwrap();
    let file = h.make(Ino::ROOT, "file", NewNode::File);
    h.op(Op::Truncate { ino: file, size: 100 }).unwrap();
    assert!(!is_listed(&h));
    h.apply_op(BOB, set_xattr(file, IMPORT_XATTR, b"reference")).outcomes.remove(0).unwrap();
    assert!(is_listed(&h));
    (h, file)
}

/// Also requires that a recount agrees.
fn is_listed(h: &H) -> bool {
    assert_sound(&h.store);
    has_imports(&*h.store.read().unwrap()).unwrap()
}

#[test]
fn an_imported_file_leaves_the_list_in_the_trash_and_its_expiry_drops_no_slice() {
    let (mut h, file) = imported();
    h.control(Control::TrashDays(1)).unwrap();
    h.op(unlink(Ino::ROOT, "file")).unwrap();
    assert!(!is_listed(&h));
    let entry = farshore_meta::trash_page(&*h.store.read().unwrap(), Default::default(), 1).unwrap().entries.remove(0);
    let name = trash::name_in_trash(Ino::ROOT, file, b"file");
    h.op(Op::Rename { parent: entry.bin, name, new_parent: Ino::ROOT, new_name: b"back".to_vec(), mode: RenameMode::Replace })
        .unwrap();
    assert!(is_listed(&h) && h.xattrs(file).len() == 1);

    h.op(unlink(Ino::ROOT, "back")).unwrap();
    let time = LogTime(h.header().time.0 + 26 * HOUR_US);
    let through = expired_trash(&*h.store.read().unwrap(), time).unwrap().unwrap();
    h.apply_entry(SharedEntry { time, ..h.entry(SharedBody::Control(Control::ExpireTrash { through })) });
    let inos = orphans(&*h.store.read().unwrap(), None, usize::MAX).unwrap();
    assert!(inos.contains(&file));
    assert!(h.apply(SharedBody::Control(Control::Purge { inos })).changes.dropped.is_empty());
    assert!(!is_listed(&h) && h.query(Query::GetAttr { ino: file }).is_err());
}

#[test]
fn a_snapshot_and_a_cancelled_clone_leave_nothing_in_the_list() {
    let (mut h, file) = imported();
    let begin = CloneAction::Begin { source: file, parent: Ino::ROOT, cloner: Default::default() };
    let Ok(Reply::Cloning(progress)) = h.op(Op::CloneTree(begin)) else { panic!() };
    h.op(Op::CloneTree(CloneAction::Step { clone: progress.clone })).unwrap();
    assert!(is_listed(&h));
    h.op(Op::CloneTree(CloneAction::Cancel { clone: progress.clone })).unwrap();
    h.control(Control::Snapshot(SnapshotChange::Create { name: "one".into(), path: "/".into(), nonce: 1 })).unwrap();
    assert!((0..100).any(|_| h.run_jobs().is_none()), "the jobs end");
    h.op(unlink(Ino::ROOT, "file")).unwrap();
    assert!(!is_listed(&h));
}

#[test]
fn a_wrong_list_is_found_and_repaired() {
    let file = imported().1;
    for fault in [PlantedFault::LostImport(file), PlantedFault::FalseImport(Ino::ROOT), PlantedFault::FalseImport(Ino(999))] {
        let (mut h, _) = imported();
        let mut kv = h.store.write().unwrap();
        plant_fault(&mut *kv, fault).and_then(|()| kv.commit()).unwrap();
        let found = recount(&*h.store.read().unwrap(), &|_| {}).unwrap();
        assert_eq!(Vec::from_iter(found.faults.iter().map(|fault| fault.kind)), [FaultKind::Imports], "{fault:?}");
        h.control(Control::Repair(found.repair(false).unwrap())).unwrap();
        assert!(is_listed(&h));
    }
}
