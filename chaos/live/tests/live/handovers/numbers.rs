//! The numbers of inodes whose ids have passed 2^53.

use super::*;
use crate::writeback::shell;
use farshore_live::{fuse, topology};
use std::fs::{self, File};
use std::os::unix::fs::{DirEntryExt, FileExt, MetadataExt};

#[test]
fn law_7_inode_numbers_stay_below_2_to_the_53_after_handovers_and_are_the_same_everywhere() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    for (to, from) in [(MIRROR, PRIMARY), (PRIMARY, MIRROR)].repeat(2) {
        wait_follows(&world, to, from);
        run(&world, to, &format!("switchover demo --to {to} --timeout 2m"));
    }
    let (mut one, other) = (mount_near(&world, "one"), mount_near(&world, "other"));
    shell(&one, "mkdir d; echo old > d/f; ln d/f d/link; touch d/g");
    let number = |path: &str| other.join(path).metadata().unwrap().ino();
    let [directory, file, empty] = ["d", "d/f", "d/g"].map(number);
    assert!([directory, file, empty].iter().all(|number| *number < 1 << 53), "{directory} {file} {empty}");
    assert!(Ino::from_number(file).0 >= 1 << 53, "the handovers have not led to large ids");
    let listed = Vec::from_iter(fs::read_dir(one.join("d")).unwrap().map(|entry| entry.unwrap().ino()));
    assert_eq!(listed, [file, empty, file]);
    assert_eq!(run(&world, PRIMARY, "stat demo:/d/f")["ino"], file);
    assert_eq!(run(&world, PRIMARY, "quota set demo:/d --inodes 9")["id"], directory);
    assert_eq!(run(&world, PRIMARY, "quota list demo")["quotas"][0]["id"], directory);
    assert_eq!(run(&world, PRIMARY, "clone demo:/d demo:/copy")["ino"], number("copy"));

    // The kernel's notifications, its locks and a new process all mean the same inode.
    let held = File::open(one.join("d/f")).unwrap();
    held.lock_shared().unwrap();
    let sessions = run(&world, PRIMARY, "session list demo");
    assert!(sessions.as_array().unwrap().iter().any(|session| session["locks"][0]["inode"] == file), "{sessions}");
    one.take_over(&world, MountSpec { name: "one", region: None, flags: &["--cache-size", "0"], within: Some(15 * SOON) });
    let read = || {
        let mut text = [0; 3];
        held.read_exact_at(&mut text, 0).map(|()| text).unwrap()
    };
    assert_eq!((read(), held.metadata().unwrap().ino()), (*b"old", file));
    shell(&other, "printf new | dd of=d/f conv=notrunc,fsync status=none");
    wait_until("the open file to change", read, |text| text == b"new");
    drop(held);

    world.operate(PRIMARY, "rm -r demo:/d").done();
    run(&world, PRIMARY, "trash restore demo:/d");
    assert_eq!(run(&world, PRIMARY, "stat demo:/d/link")["ino"], file);
}
