//! A mount that is suspended for longer than a session lease, as on a laptop that sleeps, or has lost its network. Its open files
//! go on, except for what others needed meanwhile (law 11).

use crate::locks::run;
use farshore_live::world::MIRROR;
use farshore_live::{LineSpec, MountSpec, Shell, World, WorldOptions, fuse, wait_for};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SHORT: &str = "[clients]\nsession_lease = \"1s\"\n";
/// Longer than the lease.
const SLEEP: Duration = Duration::from_secs(3);
/// Also longer than a connection may be silent.
const CUT: Duration = Duration::from_secs(10);

/// The number of inodes in the volume, with unlinked ones that are not freed yet.
fn inodes(shell: &mut Shell) -> u64 {
    let said = run(shell, "stat -f -c '%c %d' .");
    let (all, free) = said.split_once(' ').unwrap();
    all.parse::<u64>().unwrap() - free.parse::<u64>().unwrap()
}

/// The mount's first answer has the new length. But the kernel discards an answer that crosses the dropping of its pages, and a read then
/// finds the old end once more.
fn assert_sees_second_line(shell: &mut Shell) {
    assert_eq!(run(shell, "stat -L -c %s /proc/self/fd/4"), "one\ntwo\n".len().to_string());
    assert_eq!(
        wait_for("the kernel to take that length", SOON, || Some(run(shell, "cat <&4")).filter(|read| !read.is_empty())),
        "two"
    );
}

#[test]
fn law_11_a_mount_that_slept_goes_on_except_for_what_others_needed() {
    fuse::require_fuse();
    let world = World::start_apart_with(WorldOptions { nodes: 1, ..WorldOptions::default() }, SHORT, LineSpec::default());
    let sleeper = world.mount(MountSpec { name: "sleeper", flags: &["--durable", "close"], ..MountSpec::default() });
    let other = world.mount(MountSpec { name: "other", ..MountSpec::default() });
    // The shells hold the files open. This process must not: it could not start others while the mount sleeps.
    let (mut asleep, mut awake) = (Shell::start(sleeper.path()), Shell::start(other.path()));
    run(&mut asleep, "mkdir held; echo one > held/log; exec 3>> held/log; exec 4< held/log; cat <&4");
    run(&mut asleep, "exec 5> gone; exec 6< gone; exec 7< gone; rm gone; echo kept >&5");
    let count = inodes(&mut awake);
    assert_eq!(count, 4, "the root, held, held/log and gone");

    sleeper.pause();
    std::thread::sleep(SLEEP);
    run(&mut awake, "echo two >> held/log; echo x > free; rm free");
    // The cluster frees the unlinked file that nobody holds open, and keeps the one that the sleeper holds.
    wait_for("the other's file to be freed", SOON, || (inodes(&mut awake) == count).then_some(()));
    sleeper.resume();
    assert_sees_second_line(&mut asleep);
    run(&mut asleep, "echo three >&3; sync held/log");
    assert_eq!(run(&mut awake, "cat held/log"), "one\ntwo\nthree");
    assert_eq!(run(&mut asleep, "echo more >&5; sync /proc/self/fd/5; cat <&6"), "kept\nmore");

    sleeper.pause();
    std::thread::sleep(SLEEP);
    // The sleeper has a lease on the directory. Others need it, so the session ends, and its unlinked file is freed.
    run(&mut awake, "echo theirs > held/theirs");
    wait_for("the sleeper's unlinked file to be freed", SOON, || (inodes(&mut awake) == count).then_some(()));
    sleeper.resume();
    let gone = asleep.run("cat <&7", SOON).unwrap();
    assert!(gone.code != 0 && gone.lines[0].ends_with("Stale file handle"), "{gone:?}");
    assert_eq!(run(&mut asleep, "cat <&4"), "three");
    run(&mut asleep, "echo four >&3; sync held/log; echo mine > held/mine");
    assert_eq!(run(&mut awake, "tail -n 1 held/log; cat held/mine"), "four\nmine");
    drop(asleep);
    sleeper.unmount();
    // The connection outlives the shorter cut.
    lose_the_network(&world, &mut awake, SLEEP);
    lose_the_network(&world, &mut awake, CUT);
    drop(awake);
    other.unmount();
}

/// Cuts off a mount whose metadata is on the other side of the line. `near` is a shell in another mount.
fn lose_the_network(world: &World, near: &mut Shell, cut: Duration) {
    let mount = world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &["--flip"], ..MountSpec::default() });
    let mut far = Shell::start(mount.path());
    run(&mut far, "echo one > log; exec 3>> log; exec 4< log; cat <&4");
    run(&mut far, "exec 5> gone; exec 6< gone; rm gone; echo kept >&5");
    world.line().cut();
    std::thread::sleep(cut);
    run(near, "echo two >> log");
    world.line().mend();
    assert_sees_second_line(&mut far);
    run(&mut far, "echo three >&3; sync log");
    assert_eq!(run(near, "cat log"), "one\ntwo\nthree");
    assert_eq!(run(&mut far, "cat <&6"), "kept");
    drop(far);
    mount.unmount();
}
