//! Tests of limits and versions that a test cannot reach by entries alone.

#![allow(clippy::unwrap_used)]

use super::op::MAX_LINKS;
use super::region::NoLedgers;
use super::{Apply, Stamped, outcome};
use crate::header::Header;
use crate::inode::{Body, Inode};
use crate::kv::{KvWrite, Memory, Store};
use crate::row::{Dentry, Window};
use farshore_types::*;

const FULL: Ino = Ino(50);
const FILE: Ino = Ino(51);
const FREEZE: Freeze = Freeze { to: ClusterId(1), allow_behind: false };
const SESSION: SessionId = SessionId([1; 16]);

fn inode(body: Body, nlink: u32) -> Inode {
    let ctime = Timestamp::default();
    Inode {
        body,
        mode: 0,
        uid: 0,
        gid: 0,
        nlink,
        parent: Ino::ROOT,
        version: LogIndex(1),
        ctime,
        mtime: None,
        atime: None,
        btime: None,
        flags: InodeFlags::NONE,
        cuts: Vec::new(),
        holes: 0,
        unnamed: None,
        moved: None,
    }
}

/// Runs `test` while an entry is being applied, on a tree with a directory and a file that have the most links possible.
fn with_full_inodes(kv: &mut dyn KvWrite, test: impl FnOnce(&mut Apply)) {
    let body = SharedBody::Control(Control::Freeze(FREEZE));
    let entry = SharedEntry { epoch: EpochId::default(), time: LogTime(1), body };
    let stamped = Stamped { index: LogIndex(1), chain: Chain::default(), entry: &entry, known: MACHINE_VERSION };
    let mut apply = Apply::new(kv, Header::default(), &stamped).unwrap();
    for (ino, inode) in [
        (Ino::ROOT, inode(Body::Directory { lease: None }, 4)),
        (Ino(49), inode(Body::Directory { lease: None }, 2)),
        (FULL, inode(Body::Directory { lease: None }, MAX_LINKS)),
        (FILE, inode(Body::File { size: 0, inline: None }, MAX_LINKS)),
    ] {
        apply.put_inode(ino, &inode).unwrap();
    }
    for (name, ino, kind) in
        [("dir", Ino(49), NodeKind::Directory), ("full", FULL, NodeKind::Directory), ("file", FILE, NodeKind::File)]
    {
        apply.put_entry(Ino::ROOT, name.as_bytes(), Dentry { ino, kind }).unwrap();
    }
    apply.put_entry(FULL, b"inside", Dentry { ino: FILE, kind: NodeKind::File }).unwrap();
    apply.grant = Some(farshore_types::Grant::ALL);
    test(&mut apply);
}

fn fails(apply: &mut Apply, op: Op) -> Option<ErrorKind> {
    outcome(apply.op(SESSION, &op.into(), &mut Window::default())).unwrap().err()
}

fn rename(name: &str, new_name: &str, mode: RenameMode) -> Op {
    Op::Rename { parent: Ino::ROOT, name: name.into(), new_parent: FULL, new_name: new_name.into(), mode }
}

fn make(parent: Ino, node: NewNode) -> Op {
    Op::Make { parent, name: b"new".to_vec(), node, mode: 0, uid: 0, gid: 0 }
}

#[test]
fn links_to_one_inode_are_bounded() {
    with_full_inodes(&mut *Memory::new().write().unwrap(), |apply| {
        let link = Op::Link { ino: FILE, new_parent: Ino::ROOT, new_name: b"more".to_vec() };
        let full = Some(ErrorKind::TooManyLinks);
        assert_eq!(fails(apply, link), full);
        assert_eq!(fails(apply, make(FULL, NewNode::Directory)), full);
        assert_eq!(fails(apply, rename("dir", "new", RenameMode::Replace)), full);
        assert_eq!(fails(apply, rename("dir", "inside", RenameMode::Exchange)), full);
        assert_eq!(fails(apply, make(FULL, NewNode::File)), None, "a file in it is no link to it");
    });
}

#[test]
fn law_4_a_volume_refuses_operations_of_later_versions() {
    with_full_inodes(&mut *Memory::new().write().unwrap(), |apply| {
        apply.header.version = FIRST_VERSION - 1;
        let recall = Op::Recall { dir: Ino::ROOT, name: b"new".to_vec(), take: false };
        let ops =
            [make(Ino::ROOT, NewNode::File), Op::AllocInos { count: 1 }, Op::ReleaseLeases { dirs: vec![Ino::ROOT] }, recall];
        for op in ops {
            assert_eq!(fails(apply, op), Some(ErrorKind::Unsupported));
        }
        apply.header.version = FIRST_VERSION;
        assert_eq!(fails(apply, make(Ino::ROOT, NewNode::File)), None);
    });
}

#[test]
fn law_4_a_volume_refuses_control_entries_of_later_versions() {
    with_full_inodes(&mut *Memory::new().write().unwrap(), |apply| {
        let freeze = |apply: &mut Apply| outcome(apply.control(&Control::Freeze(FREEZE), &mut NoLedgers)).unwrap();
        apply.header.version = FIRST_VERSION - 1;
        assert_eq!((freeze(apply), apply.header.frozen), (Err(ErrorKind::Unsupported), None));
        apply.header.version = FIRST_VERSION;
        assert_eq!((freeze(apply), apply.header.frozen), (Ok(Reply::Done), Some(FREEZE)));
    });
}

#[test]
#[should_panic = "law 4: a row is no newer than its volume"]
fn law_4_a_row_of_a_later_version_is_never_stored() {
    let store = Memory::new();
    let mut kv = store.write().unwrap();
    let mut txn = crate::txn::SharedTxn::new(&mut *kv);
    let flagged = Inode { flags: InodeFlags::PARTIAL_SLICES, ..inode(Body::Fifo, 1) };
    txn.put(&crate::key::inode(FILE), crate::row::encode(&flagged)).unwrap();
    txn.finish(LogIndex(1), FIRST_VERSION).unwrap();
}

#[test]
fn law_7_a_slot_that_is_used_up_gives_no_more_ids() {
    with_full_inodes(&mut *Memory::new().write().unwrap(), |apply| {
        let last = (1 << COUNTER_BITS) - 1;
        apply.header.next_ino = last;
        apply.header.next_slice = last;
        assert_eq!(fails(apply, Op::AllocSlices { count: 2 }), Some(ErrorKind::NoSpace));
        assert_eq!(fails(apply, Op::AllocSlices { count: 1 }), None);
        assert_eq!(fails(apply, Op::AllocSlices { count: 1 }), Some(ErrorKind::NoSpace));
        assert_eq!(fails(apply, make(Ino::ROOT, NewNode::File)), None);
        assert_eq!(fails(apply, make(Ino(49), NewNode::File)), Some(ErrorKind::NoSpace));
    });
}
