//! Files that are removed in the primary's region, while programs in a mirror's region hold them open.

use crate::locks::run;
use farshore_live::world::{MIRROR, SOON};
use farshore_live::{MountSpec, Shell, World, WorldOptions, fuse, wait_for};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

/// Waits until the volume has so many inodes, including those that are unlinked and not purged.
fn wait_inodes(shell: &mut Shell, count: u64) {
    wait_for(&format!("the volume to have {count} inodes"), SOON, || {
        let said = run(shell, "stat -f -c '%c %d' .");
        let (all, free) = said.split_once(' ').unwrap();
        (all.parse::<u64>().unwrap() - free.parse::<u64>().unwrap() == count).then_some(())
    });
}

/// Waits until the primary has purged a file that nobody holds open, and has left so many inodes.
fn wait_purge(shell: &mut Shell, left: u64) {
    run(shell, "echo x > unheld");
    wait_inodes(shell, left + 1);
    run(shell, "rm unheld");
    wait_inodes(shell, left);
}

#[test]
fn files_that_are_open_at_a_mirror_outlive_their_names_both_leaders_and_a_switchover() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, ..WorldOptions::default() });
    let mounts = [
        world.mount(MountSpec { name: "near", ..MountSpec::default() }),
        world.mount(MountSpec { name: "reader", region: Some(MIRROR), flags: &["--read-only"], ..MountSpec::default() }),
        world.mount(MountSpec { name: "writer", region: Some(MIRROR), ..MountSpec::default() }),
    ];
    let [mut near, mut reader, mut writer] = mounts.each_ref().map(|mount| Shell::start(mount.path()));
    run(&mut near, "echo one > read; echo two > written");
    wait_for("the mirror to have the files", SOON, || (reader.run("test -s written", SOON).unwrap().code == 0).then_some(()));
    run(&mut reader, "exec 3< read");
    run(&mut writer, "exec 3< written; exec 4>> written");
    run(&mut near, "rm read written");
    let unnamed = File::options().read(true).write(true).custom_flags(libc::O_TMPFILE).open(mounts[2].path()).unwrap();
    unnamed.write_all_at(b"three", 0).unwrap();
    unnamed.sync_all().unwrap();
    assert_eq!(fs::read_to_string(format!("/proc/self/fd/{}", unnamed.as_raw_fd())).unwrap(), "three");
    drop(unnamed);
    // The root and the two removed files stay.
    wait_purge(&mut near, 3);

    // The writer turns to the primary, and both leaders forget what is open.
    world.kill_node("euw-a");
    run(&mut writer, "echo more >&4; sync /proc/self/fd/4");
    world.kill_node("use-a");
    world.up();
    wait_purge(&mut near, 3);

    // Now `near` uses the other region, and the mirror's readers are those of a primary.
    world.operate(MIRROR, "switchover demo --to eu-west --timeout 2m").done();
    wait_purge(&mut near, 3);
    assert_eq!(run(&mut reader, "cat <&3; exec 3<&-"), "one");
    wait_inodes(&mut near, 2);
    assert_eq!(run(&mut writer, "cat <&3; exec 3<&- 4>&-"), "two\nmore");
    wait_inodes(&mut near, 1);
    drop((near, reader, writer));
    mounts.into_iter().for_each(|mount| mount.unmount());
}
