//! What the users of a host, and those of a mount, are kept out of by default.

use super::{SINGLE, mount, shell};
use crate::keeping::Beside;
use farshore_live::{World, fuse};
use farshore_objects::store::{Condition, Sharing, Store};
use std::collections::BTreeMap;

#[test]
fn law_36_no_user_replaces_the_names_of_another_at_the_top_of_a_new_volume() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let mount = mount(&world, "a", &["--allow-other"]);
    let as_user = "setpriv --reuid 1001 --regid 1001 --clear-groups sh -c 'mkdir own; mv bin aside 2>/dev/null; mv own mine'";
    assert_eq!(shell(mount.path(), &format!("mkdir bin; {as_user}; stat -c %a .; ls")).trim(), "1777\nbin\nmine");
}

#[test]
fn law_36_other_users_read_neither_a_bucket_that_is_a_directory_nor_the_files_of_a_node() {
    let world = World::start(SINGLE);
    let single = Beside(&world, world.scratch("single"));
    shell(&single.1, "mkdir -m 755 bucket; echo secret >file; chmod 600 file");
    for line in ["format own --bucket bucket", "cp file own:/"] {
        let ended = single.run(line);
        assert!(ended.status.success(), "{line}: {}", ended.stderr);
    }
    assert_eq!(shell(&single.1, "grep -rq secret bucket; stat -c %a bucket").trim(), "700");
    assert_eq!(shell(&world.dir(), "find . -type d -name checkpoints -printf '%m\\n' | sort -u").trim(), "700");
}

#[test]
fn law_36_a_client_that_cannot_close_the_directory_of_a_bucket_closes_its_objects() {
    let directory = tempfile::tempdir().unwrap();
    shell(directory.path(), "chmod 777 .; install -m 664 -o 1001 /dev/null .lock");
    let put = || {
        // SAFETY: the call has no pointers, and changes only this thread.
        unsafe { libc::setfsuid(1001) };
        let store = Store::open(directory.path(), Sharing::Shared).unwrap();
        store.publish("key", store.write().unwrap(), None, BTreeMap::new(), 1, &Condition::Absent).unwrap();
    };
    std::thread::scope(|scope| drop(scope.spawn(put)));
    assert_eq!(shell(directory.path(), "find * -type f ! -perm /007 -printf %U"), "1001");
}
