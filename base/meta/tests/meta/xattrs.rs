//! Limits of extended attributes, ACLs, birth times, and the removal of attributes. The reference model has the other rules, and the flags.

use crate::support::*;
use farshore_meta::kv::{Memory, Space};
use farshore_meta::{WORK_BUDGET, encode_entry};
use farshore_mutate::hex;
use farshore_types::AclTag::*;
use farshore_types::xattr::*;
use farshore_types::*;

fn acl(owner: u16, named: u16, mask: u16) -> Vec<u8> {
    Acl::new([(Owner, owner), (User(7), named), (OwningGroup, 5), (Mask, mask), (Other, 0)]).unwrap().to_bytes()
}

fn chmod(ino: Ino, mode: u16) -> Op {
    Op::SetAttr { ino, mode: Some(mode), uid: None, gid: None, atime: None, mtime: None }
}

fn xattr_rows(h: &History<Memory>) -> Rows {
    h.rows(Space::Shared).into_iter().filter(|(key, _)| key[0] == b'a').collect()
}

#[test]
fn law_27_values_and_all_attributes_of_an_inode_are_bounded() {
    let mut h = History::in_memory();
    let [many, large] = ["many", "large"].map(|name| h.make(Ino::ROOT, name, NewNode::File));
    assert_eq!(h.op(set_xattr(many, b"user.a", b"")), Err(ErrorKind::Unsupported), "the volume is at version 1");
    h.raise();
    for n in 0..MAX_XATTRS {
        h.op(set_xattr(many, format!("user.{n:0250}").as_bytes(), b"")).unwrap();
    }
    assert_eq!(h.op(set_xattr(many, b"user.more", b"")), Err(ErrorKind::XattrsFull));
    h.op(set_xattr(many, format!("user.{:0250}", 0).as_bytes(), b"a value can still be replaced")).unwrap();
    assert_eq!(h.op(set_xattr(large, &[b'n'; 300], b"")), Err(ErrorKind::NameTooLong));
    let value = vec![7; MAX_XATTR_VALUE + 1];
    assert_eq!(h.op(set_xattr(large, b"user.0", &value)), Err(ErrorKind::XattrTooLarge));
    for name in [b"user.0", b"user.1", b"user.2"] {
        h.op(set_xattr(large, name, &value[1..])).unwrap();
    }
    let room = MAX_XATTR_BYTES - 3 * MAX_XATTR_VALUE - 4 * "user.0".len();
    assert_eq!(h.op(set_xattr(large, b"user.3", &value[..=room])), Err(ErrorKind::XattrsFull));
    h.op(set_xattr(large, b"user.3", &value[..room])).unwrap();
    let named = |count: u32| (0..count).map(|uid| (User(uid), 4)).chain([(Owner, 6), (OwningGroup, 4), (Mask, 4), (Other, 0)]);
    let mut set_acl = |count| h.op(set_xattr(Ino::ROOT, ACCESS_ACL, &Acl::new(named(count)).unwrap().to_bytes())).err();
    assert_eq!((set_acl(507), set_acl(508)), (None, Some(ErrorKind::XattrTooLarge)));
}

#[test]
fn law_27_a_purge_leaves_to_a_job_the_attributes_that_exceed_its_budget() {
    let mut h = History::newest();
    let inos = [("a", NewNode::File), ("b", NewNode::Fifo), ("c", NewNode::File)].map(|(name, node)| {
        let ino = h.make(Ino::ROOT, name, node);
        for n in 0..4 {
            h.op(set_xattr(ino, format!("trusted.{n}").as_bytes(), &vec![n; 60 << 10])).unwrap();
        }
        h.op(unlink(Ino::ROOT, name)).unwrap();
        ino
    });
    h.control(Control::Purge { inos: inos.to_vec() }).unwrap();
    let mut left = vec![xattr_rows(&h).len()];
    while h.run_jobs().is_some() {
        left.push(xattr_rows(&h).len());
    }
    assert_eq!((WORK_BUDGET, left), (1024, vec![7, 2, 0]), "each attribute is 241 units of work");
}

#[test]
fn an_access_acl_and_the_mode_follow_each_other() {
    let mut h = History::newest();
    let ino = h.make(Ino::ROOT, "file", NewNode::File);
    h.op(chmod(ino, 0o6644)).unwrap();
    h.op(set_xattr(ino, ACCESS_ACL, &acl(7, 6, 6))).unwrap();
    assert_eq!((h.attr(ino).mode, h.attr(ino).flags), (0o6760, InodeFlags::ACCESS_ACL));
    h.op(chmod(ino, 0o6410)).unwrap();
    assert_eq!(h.xattrs(ino), [(ACCESS_ACL.to_vec(), acl(4, 6, 1))]);
    let value = Some(Acl::new([(Owner, 7), (OwningGroup, 5), (Other, 1)]).unwrap().to_bytes());
    h.op(Op::SetXattr { ino, name: ACCESS_ACL.to_vec(), value, mode: XattrMode::Set, clear_set_gid: true }).unwrap();
    assert_eq!((h.attr(ino).mode, h.attr(ino).flags, xattr_rows(&h)), (0o4751, InodeFlags::NONE, vec![]), "the mode says it all");
    assert_eq!(h.op(set_xattr(ino, ACCESS_ACL, b"junk")), Err(ErrorKind::InvalidArgument));
    assert_eq!(h.op(set_xattr(ino, DEFAULT_ACL, &acl(7, 7, 7))), Err(ErrorKind::NotDirectory));
}

#[test]
fn new_inodes_inherit_the_default_acl_as_far_as_their_mode_allows() {
    let mut h = History::newest();
    h.op(set_xattr(Ino::ROOT, DEFAULT_ACL, &acl(7, 7, 7))).unwrap();
    let [file, dir, link] = [("file", NewNode::File), ("dir", NewNode::Directory), ("link", NewNode::Symlink(b"t".to_vec()))]
        .map(|(name, node)| h.make(Ino::ROOT, name, node));
    let Ok(Reply::Attr(unnamed)) = h.op(Op::MakeUnnamed { parent: dir, mode: 0o644, uid: 0, gid: 0 }) else { panic!() };
    let access = (ACCESS_ACL.to_vec(), acl(6, 7, 4));
    for ino in [file, unnamed.ino] {
        assert_eq!((h.attr(ino).mode, h.xattrs(ino)), (0o640, vec![access.clone()]));
    }
    assert_eq!(h.xattrs(dir), [access, (DEFAULT_ACL.to_vec(), acl(7, 7, 7))]);
    assert_eq!((h.attr(link).mode, h.xattrs(link)), (0o777, vec![]));
}

#[test]
fn the_birth_time_never_changes_and_costs_an_ordinary_file_two_bytes() {
    let ordinary = |mut h: History<Memory>| {
        let (ino, id) = (h.make(Ino::ROOT, "file", NewNode::File), h.alloc(ALICE, 1));
        let born = h.attr(ino);
        h.op(commit(ino, vec![slice(id, 0, 0, 100)])).unwrap();
        let bytes = h.rows(Space::Shared).into_iter().rfind(|(key, _)| key[0] == b'i').unwrap().1.len();
        (h, born, bytes)
    };
    let mut first = History::in_memory();
    // This entry takes the place of the one that raises the other history's version.
    first.alloc(ALICE, 1);
    let ((_, old, old_bytes), (mut h, born, bytes)) = (ordinary(first), ordinary(History::newest()));
    assert_eq!((old.btime, born.btime, bytes), (None, Some(born.ctime), old_bytes + 2));
    let (ino, at) = (born.ino, Some(TimeChange::At(Timestamp { secs: -5, nanos: 1 })));
    for op in [Op::SetAttr { ino, mode: None, uid: None, gid: None, atime: at, mtime: at }, link(ino, Ino::ROOT, "second")] {
        h.op(op).unwrap();
        assert!(h.attr(ino).ctime > born.ctime && h.attr(ino).btime == born.btime, "{:?}", h.attr(ino));
    }
}

#[test]
fn law_26_attributes_flags_and_birth_times_have_golden_bytes() {
    let mut h = History::newest();
    let ino = h.make(Ino::ROOT, "fifo", NewNode::Fifo);
    let inode = |h: &History<Memory>| hex(&h.rows(Space::Shared).into_iter().rfind(|(key, _)| key[0] == b'i').unwrap().1);
    let mut found = vec![inode(&h)];
    h.op(Op::SetAttr { ino, mode: None, uid: None, gid: None, atime: Some(TimeChange::Now), mtime: None }).unwrap();
    h.op(set_xattr(ino, b"trusted.a", b"v")).unwrap();
    h.op(Op::SetFlags { ino: Ino::ROOT, flags: InodeFlags::PROTECTIONS }).unwrap();
    found.push(inode(&h));
    found.extend(xattr_rows(&h).iter().map(|(key, value)| format!("{} {}", hex(key), hex(value))));
    found.extend(h.log[h.log.len() - 2..].iter().map(|entry| hex(&encode_entry(entry))));
    let text = found.join("\n") + "\n";
    assert!(text == include_str!("golden/xattrs.txt"), "rows or entries changed:\n{text}");
}
