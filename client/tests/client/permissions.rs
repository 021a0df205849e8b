//! What each caller may do through the path API.

use crate::fs::{as_root, errno};
use crate::world::*;
use farshore_client::fs::{Caller, FileSystem, OpenOptions, TimeChange, Timestamp};
use libc::{EACCES, EPERM};

const OWNER: u32 = 1000;
const GROUP: u32 = 100;
/// A further group of the owner.
const SECOND_GROUP: u32 = 101;

#[derive(Clone, Copy, Debug)]
enum Action {
    Stat,
    Read,
    Write,
    Truncate,
    List,
    Create,
    Mkdir,
    Remove,
    RenameAway,
    Replace,
    MoveDirectory,
    Link,
    Chmod,
    Chown,
    Chgrp(u32),
    Touch,
    SetTimes,
}

/// The action, the modes of a directory and of the file in it, and the errno for the owner of both, a member of their group, and a stranger.
/// Root may always.
const TABLE: [(Action, u16, u16, [i32; 3]); 23] = [
    (Action::Stat, 0o710, 0o000, [0, 0, EACCES]),
    (Action::Read, 0o755, 0o640, [0, 0, EACCES]),
    (Action::Read, 0o755, 0o044, [EACCES, 0, 0]),
    (Action::Read, 0o766, 0o666, [0, EACCES, EACCES]),
    (Action::Write, 0o755, 0o646, [0, EACCES, 0]),
    (Action::Truncate, 0o755, 0o464, [EACCES, 0, EACCES]),
    (Action::List, 0o751, 0o644, [0, 0, EACCES]),
    (Action::Create, 0o575, 0o644, [EACCES, 0, EACCES]),
    (Action::Mkdir, 0o755, 0o644, [0, EACCES, EACCES]),
    (Action::Remove, 0o775, 0o000, [0, 0, EACCES]),
    (Action::Remove, 0o1777, 0o666, [0, EPERM, EPERM]),
    (Action::RenameAway, 0o775, 0o000, [0, 0, EACCES]),
    (Action::RenameAway, 0o1777, 0o666, [0, EPERM, EPERM]),
    (Action::Replace, 0o775, 0o000, [0, 0, EACCES]),
    (Action::Replace, 0o1777, 0o666, [0, EPERM, EPERM]),
    (Action::MoveDirectory, 0o757, 0o644, [0, EACCES, 0]),
    (Action::Link, 0o755, 0o064, [0, 0, EPERM]),
    (Action::Chmod, 0o777, 0o666, [0, EPERM, EPERM]),
    (Action::Chown, 0o777, 0o666, [EPERM, EPERM, EPERM]),
    (Action::Chgrp(SECOND_GROUP), 0o777, 0o666, [0, EPERM, EPERM]),
    (Action::Chgrp(7), 0o777, 0o666, [EPERM, EPERM, EPERM]),
    (Action::Touch, 0o755, 0o464, [0, 0, EACCES]),
    (Action::SetTimes, 0o777, 0o666, [0, EPERM, EPERM]),
];

/// Acts on `dir` or its file. `outside` is a free name in the root, which everybody may write to.
async fn act(fs: &FileSystem, action: Action, dir: &str) -> i32 {
    let (file, outside) = (format!("{dir}/file"), format!("{dir}-outside"));
    match action {
        Action::Stat => errno(fs.metadata(file).await),
        Action::Read => errno(fs.read(file).await),
        Action::Write => errno(fs.write(file, "").await),
        Action::Truncate => errno(fs.set_len(file, 0).await),
        Action::List => errno(fs.read_dir(dir).await),
        Action::Create => errno(fs.write(format!("{dir}/new"), "").await),
        Action::Mkdir => errno(fs.create_dir_all(format!("{dir}/new/below")).await),
        Action::Remove => errno(fs.remove_file(file).await),
        Action::RenameAway => errno(fs.rename(file, outside).await),
        Action::Replace => {
            fs.write(&outside, "").await.unwrap();
            errno(fs.rename(outside, file).await)
        }
        Action::MoveDirectory => {
            fs.create_dir(&outside).await.unwrap();
            errno(fs.rename(dir, format!("{outside}/moved")).await)
        }
        Action::Link => errno(fs.hard_link(file, outside).await),
        Action::Chmod => errno(fs.set_permissions(file, 0o600).await),
        Action::Chown => errno(fs.set_owner(file, Some(7), None).await),
        Action::Chgrp(gid) => errno(fs.set_owner(file, None, Some(gid)).await),
        Action::Touch => errno(fs.set_times(file, Some(TimeChange::Now), Some(TimeChange::Now)).await),
        Action::SetTimes => errno(fs.set_times(file, None, Some(TimeChange::At(Timestamp::default()))).await),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_caller_may_do_what_the_table_says_and_a_refusal_changes_nothing() {
    let world = World::start().await;
    let root = as_root(&world).await;
    let owner = Caller::new(OWNER, GROUP).with_groups([SECOND_GROUP]);
    let callers = [owner.clone(), Caller::new(1001, 200).with_groups([GROUP]), Caller::new(1002, 300), Caller::root()];
    let owner = root.as_caller(owner);
    for (row, (action, dir_mode, file_mode, expected)) in TABLE.into_iter().enumerate() {
        for (caller, expected) in callers.iter().zip(expected.into_iter().chain([0])) {
            let dir = format!("/{row}-{}", caller.uid());
            let file = format!("{dir}/file");
            owner.create_dir(&dir).await.unwrap();
            owner.write(&file, "").await.unwrap();
            owner.set_permissions(&file, file_mode).await.unwrap();
            owner.set_permissions(&dir, dir_mode).await.unwrap();
            let before = root.metadata(&file).await.unwrap();
            let case = format!("{action:?} by {} in {dir_mode:o} of {file_mode:o}", caller.uid());
            assert_eq!(act(&root.as_caller(caller.clone()), action, &dir).await, expected, "{case}");
            if expected != 0 {
                let after = root.metadata(&file).await.unwrap();
                assert_eq!((after.ino, after.version), (before.ino, before.version), "{case}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_files_get_their_owner_group_and_mode_and_set_id_bits_are_cleared() {
    let world = World::start().await;
    let root = as_root(&world).await;
    let user = root.as_caller(Caller::new(OWNER, GROUP).with_umask(0o027));
    let shown = async |path: &str| root.metadata(path).await.map(|attr| (attr.uid, attr.gid, attr.mode)).unwrap();
    let create = async |path: &str, mode| {
        user.open_with(path, OpenOptions::new().write(true).create(true).mode(mode)).await.unwrap().close().await.unwrap();
    };
    create("/own", 0o6777).await;
    assert_eq!(shown("/own").await, (OWNER, GROUP, 0o6750));
    user.set_len("/own", 1).await.unwrap();
    assert_eq!(shown("/own").await, (OWNER, GROUP, 0o750));
    user.set_permissions("/own", 0o6750).await.unwrap();
    root.set_owner("/own", None, Some(7)).await.unwrap();
    assert_eq!(shown("/own").await, (OWNER, 7, 0o750));
    user.set_permissions("/own", 0o2750).await.unwrap();
    assert_eq!(shown("/own").await, (OWNER, 7, 0o750), "the owner is not in the file's group");

    root.create_dir("/shared").await.unwrap();
    root.set_permissions("/shared", 0o3777).await.unwrap();
    root.set_owner("/shared", None, Some(7)).await.unwrap();
    user.create_dir("/shared/dir").await.unwrap();
    create("/shared/file", 0o2777).await;
    assert_eq!([shown("/shared/dir").await, shown("/shared/file").await], [(OWNER, 7, 0o2750), (OWNER, 7, 0o750)]);
    // In a sticky directory of another user, the owner of a file may remove it.
    user.remove_file("/shared/file").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_link_nor_a_parent_leads_through_a_directory_that_may_not_be_searched() {
    let world = World::start().await;
    let root = as_root(&world).await;
    root.create_dir_all("/closed/open").await.unwrap();
    root.write("/closed/open/file", "secret").await.unwrap();
    root.set_permissions("/closed", 0o700).await.unwrap();
    let user = root.as_caller(Caller::new(OWNER, GROUP));
    user.symlink("/closed/open/file", "/link").await.unwrap();
    for path in ["/link", "/closed/open/file", "/closed/missing", "/closed/.."] {
        assert_eq!(errno(user.metadata(path).await), EACCES, "{path}");
    }
    assert_eq!(root.read("/link").await.unwrap(), b"secret");
}
