//! The trash, quotas, clones and snapshots from a mount that is 80 ms away from the primary.

use super::*;

#[test]
fn a_far_mount_uses_the_trash_a_quota_clones_and_snapshots() {
    fuse::require_fuse();
    let line = LineSpec { delay: Duration::from_millis(40), ..LineSpec::default() };
    let world = World::start_apart_from(|| farshore_live::topology::with_trash(SINGLE), line);
    let mut far = Site::new(&world, "far", MIRROR, &[]);
    far.wait_reading(IN_REGION);
    far.run("mkdir team; echo first > team/file; cp team/file team/copy");
    for line in ["snapshot create demo one", "clone demo:/team demo:/second", "quota set demo --path /team --inodes 2"] {
        world.operate(MIRROR, line).done();
    }
    assert!(far.fails("mkdir team/third"));
    far.run("echo changed > team/file; rm team/file; mkdir team/third");
    assert_eq!(far.run("cat .trash/*/0/*-file .snapshots/one/team/file second/copy"), "changed\nfirst\nfirst");
    assert!(!world.operate(MIRROR, "trash restore demo:/team/file").status.success(), "the quota is full");
    far.run("rmdir team/third");
    world.operate(MIRROR, "trash restore demo:/team/file").done();
    assert_eq!(far.run("cat team/file"), "changed");
}
