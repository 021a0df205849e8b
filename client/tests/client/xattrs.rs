//! Extended attributes, ACLs and flags through the library: who may do what, and which queries they cost.

use crate::fs::{as_root, errno};
use crate::world::*;
use farshore_client::Volume;
use farshore_client::fs::AclTag::*;
use farshore_client::fs::{Acl, Caller, InodeFlags, OpenOptions, XattrMode};
use farshore_client::internal::{Durable, SetAttr};
use farshore_types::xattr::{ACCESS_ACL, CAPABILITY, DEFAULT_ACL};
use farshore_types::{Control, Ino, MACHINE_VERSION, NewNode, Query, SharedBody};
use libc::{EACCES, ENODATA, EPERM};

async fn newest() -> World {
    let world = World::start().await;
    world.cluster.state.apply(SharedBody::Control(Control::Version(MACHINE_VERSION)));
    world
}

/// It lets the user 7 and the group 9 do everything, and shuts the user 8 out.
fn acl() -> Vec<u8> {
    Acl::new([(Owner, 7), (User(7), 7), (User(8), 0), (OwningGroup, 0), (Group(9), 7), (Mask, 7), (Other, 5)]).unwrap().to_bytes()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_are_checked_by_acls_namespaces_and_flags() {
    let world = newest().await;
    let root = as_root(&world).await;
    let [named, shut_out, member, stranger] =
        [(7, 1), (8, 9), (20, 9), (21, 2)].map(|(uid, gid)| root.as_caller(Caller::new(uid, gid).with_umask(0o077)));
    root.create_dir("d").await.unwrap();
    for name in [ACCESS_ACL, DEFAULT_ACL] {
        root.set_xattr("d", name, acl(), XattrMode::Set).await.unwrap();
    }
    named.write("d/f", "one").await.unwrap();
    assert_eq!(root.metadata("d/f").await.unwrap().mode, 0o664, "the default ACL takes the place of the umask");
    for (fs, expected) in [(&member, [0, 0, 0]), (&stranger, [0, EACCES, EACCES]), (&shut_out, [EACCES; 3])] {
        let set = fs.set_xattr("d/f", "user.a", "1", XattrMode::Set).await;
        assert_eq!([errno(fs.read("d/f").await), errno(fs.write("d/f", "two").await), errno(set)], expected, "{fs:?}");
    }
    named.set_permissions("d/f", 0o640).await.unwrap();
    assert_eq!([errno(member.read("d/f").await), errno(member.write("d/f", "").await)], [0, EACCES], "chmod sets the mask");

    root.set_xattr("d/f", "trusted.t", "2", XattrMode::Create).await.unwrap();
    assert_eq!(named.list_xattrs("d/f").await.unwrap(), [ACCESS_ACL, b"user.a"]);
    assert_eq!(
        (errno(named.xattr("d/f", "trusted.t").await), root.xattr("d/f", "trusted.t").await.unwrap()),
        (ENODATA, Some(vec![b'2']))
    );
    assert_eq!(errno(named.set_xattr("d/f", CAPABILITY, "", XattrMode::Set).await), EPERM);
    assert_eq!(
        [errno(member.remove_xattr("d/f", ACCESS_ACL).await), errno(named.remove_xattr("d/f", "user.b").await)],
        [EPERM, ENODATA]
    );

    assert_eq!(errno(named.set_flags("d/f", InodeFlags::APPEND_ONLY).await), EPERM);
    root.set_flags("d/f", InodeFlags::APPEND_ONLY).await.unwrap();
    assert_eq!([errno(root.write("d/f", "").await), errno(root.remove_file("d/f").await)], [EPERM; 2]);
    let log = named.open_with("d/f", OpenOptions::new().append(true)).await.unwrap();
    for line in ["+", "three"] {
        log.write_at(0, line).await.unwrap();
        log.sync_all().await.unwrap();
    }
    assert_eq!(root.read("d/f").await.unwrap(), b"two+three");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_inode_that_has_attributes_costs_a_query_and_one_for_each_version() {
    let world = newest().await;
    let (fs, other) = (as_root(&world).await, as_root(&world).await);
    let queries =
        || world.cluster.state.asked.lock().unwrap().iter().filter(|query| matches!(query, Query::Xattrs { .. })).count();
    fs.write("f", "").await.unwrap();
    fs.as_caller(Caller::new(5, 5)).read("f").await.unwrap();
    assert_eq!((fs.xattr("f", "user.a").await.unwrap(), fs.list_xattrs("f").await.unwrap().len(), queries()), (None, 0, 0));
    for (value, expected) in [("1", 1), ("2", 2)] {
        other.set_xattr("f", "user.a", value, XattrMode::Set).await.unwrap();
        assert_eq!((fs.xattr("f", CAPABILITY).await.unwrap(), queries()), (None, expected - 1));
        assert_eq!(fs.xattr("f", "user.a").await.unwrap(), Some(value.into()));
        assert_eq!((fs.list_xattrs("f").await.unwrap().len(), queries()), (1, expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_creations_and_changes_keep_their_order_with_acls_and_capabilities() {
    let world = newest().await;
    let mut config = world.config("us-east");
    config.durable = Durable::AtClose;
    let volume = Volume::connect(config).await.unwrap();
    let dir = volume.make(Ino::ROOT, b"d", NewNode::Directory, 0o755, 0, 0).await.unwrap().ino;
    let (early, _) = volume.create(dir, b"early", 0o755, (0, 0), READ_WRITE).await.unwrap();
    volume.write(&early, 0, "program".into()).await.unwrap();
    volume.setattr(early.ino(), SetAttr { uid: Some(3), ..SetAttr::default() }).await.unwrap();
    volume.set_xattr(dir, DEFAULT_ACL, &acl(), XattrMode::Set).await.unwrap();
    volume.set_xattr(early.ino(), CAPABILITY, b"caps", XattrMode::Set).await.unwrap();
    volume.release(early).await.unwrap();
    let found = volume.lookup(dir, b"early").await.unwrap();
    assert_eq!((found.size, found.uid, found.flags), (7, 3, InodeFlags::CAPABILITY));
    let (late, attr) = volume.create(dir, b"late", 0o666, (0, 0), READ_WRITE).await.unwrap();
    assert_eq!((attr.mode, attr.flags), (0o664, InodeFlags::ACCESS_ACL));
    let changed = volume.setattr(attr.ino, SetAttr { mode: Some(0o600), ..SetAttr::default() }).await.unwrap();
    let value = volume.xattr(&changed, ACCESS_ACL).await.unwrap().unwrap();
    assert_eq!(Acl::parse(&value).unwrap().get(Mask), Some(0));
    volume.release(late).await.unwrap();
}
