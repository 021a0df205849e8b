//! Today's program opens all that the release 5e5fe75 has stored (law 26). `chaos/samples/5e5fe75/make` describes the sample.

use crate::keeping::Beside;
use crate::space::{rename_with_whiteout, unnamed};
use crate::xattrs::{run, wait_until_shown};
use farshore_live::load::write_durably;
use farshore_live::sample::{self, NEW_AFTER_RESTORE};
use farshore_live::world::{MIRROR, PRIMARY, SOON, stand};
use farshore_live::{Mount, MountSpec, World, fuse, wait_for};
use std::fs;

const ARCHIVE: &str = "5e5fe75/sample.tar.xz";
const LISTING: &str = "5e5fe75/listing.txt";

/// Mounts with the stored token, and with an empty cache.
fn mount(world: &World, name: &str, region: &str) -> Mount {
    let flags: &[&str] = if region == PRIMARY { &["--token", "app.token"] } else { &["--token", "app.token", "--read-only"] };
    world.mount(MountSpec { name, region: Some(region), flags, within: None })
}

/// Compares every file in both regions and in a restored backup, and uploads the staging directory with the number of the volume's version.
fn assert_whole(world: &World, round: u32, version: u32) {
    assert_eq!(world.status()["volumes"][0]["machine"], version);
    world.operate(PRIMARY, &format!("staged upload demo --cache-dir staging-{round} --token app.token")).done();
    let near = mount(world, &format!("near-{round}"), PRIMARY);
    sample::assert_listed(LISTING, &near.join("tree"), &[]);
    write_durably(&near.join(format!("new-{round}")), b"new").unwrap();
    // The mount copies the blocks that the release still owed to the mirror.
    world.wait_recoverable();
    near.unmount();

    world.kill_bucket(PRIMARY);
    let far = mount(world, &format!("far-{round}"), MIRROR);
    sample::assert_listed(LISTING, &far.join("tree"), &[]);
    for number in 1..=round {
        let read = |name: &str| fs::read_to_string(far.join(format!("{name}-{number}"))).unwrap();
        assert_eq!([read("staged"), read("new")], [&format!("committed, and staged by mount {number}\n"), "new"]);
    }
    far.unmount();
    world.start_bucket(PRIMARY);

    wait_for("all nodes to have one digest", SOON, || {
        let status = world.status();
        (stand(&status, PRIMARY, 3)? == stand(&status, MIRROR, 1)?).then_some(())
    });

    let (name, moment) = (format!("restored-{round}"), fs::read_to_string(world.scratch("").join("moment")).unwrap());
    let restored = Beside(world, world.scratch("").join(&name));
    world.operate(PRIMARY, &format!("restore demo --at {moment} --path /tree --as {name}")).done();
    let (point, _watchdog) = restored.mount(&name);
    sample::assert_listed(LISTING, &point, &NEW_AFTER_RESTORE);
}

fn a_mount_of_version_1_has_nothing_new(mount: &Mount) {
    let script = "umask 027; echo one > old; echo two >> old; cp -a old copy; truncate -s 1M copy
        for command in 'setfattr -n user.a' 'getfattr -n user.a' 'setfacl -m u:7:r' 'fallocate -p -l 1'; do
            refused supported $command old
        done
        refused '' chattr +i old; exec 3< old; flock 3; refused '' flock -n old true; cat old; stat -c '%a %b %W' copy";
    assert_eq!(run(mount.path(), script), ["one", "two", "640 2048 0"]);
    assert_eq!(unnamed(mount.path(), b"").unwrap_err().raw_os_error(), Some(libc::EOPNOTSUPP));
    assert_eq!(rename_with_whiteout(&mount.join("old"), &mount.join("moved")).unwrap_err().raw_os_error(), Some(libc::EINVAL));
}

/// The kernel must not have remembered the refusals.
fn the_same_mount_has_it_after_the_upgrade(mount: &Mount) {
    wait_until_shown(mount.path(), "setfattr -n user.a old || true", &[]);
    run(mount.path(), "getfattr -n user.a old; setfacl -m u:7:r old; fallocate -p -l 1 old; chattr +i copy; chattr -i copy");
    unnamed(mount.path(), b"new").unwrap();
    rename_with_whiteout(&mount.join("old"), &mount.join("moved")).unwrap();
}

/// Mounts of both regions write, and see each other's changes. Waits first until the mirror's mount reads at `source`.
fn both_regions_write(world: &World, near: &Mount, far: &Mount, source: &str) {
    wait_for(&format!("the mount to read at the {source}"), SOON, || {
        let said = world.operate(MIRROR, &format!("consistency {}", far.path().display())).done().text();
        said.contains(&format!("reads at: the {source}")).then_some(())
    });
    run(far.path(), &format!("test ! -e {source}"));
    run(near.path(), &format!("echo near > {source}"));
    assert_eq!(run(far.path(), &format!("cat {source}; echo far > {source}")), ["near"]);
    assert_eq!(run(near.path(), &format!("cat {source}")), ["far"]);
}

#[test]
fn law_26_the_sample_of_5e5fe75_is_whole_before_and_after_its_version_is_raised() {
    fuse::require_fuse();
    let world = World::start_sample(ARCHIVE, "5e5fe75/topology.toml");
    assert!(world.lag_of(MIRROR)["blocks_behind"].as_u64() > Some(0), "the sample owes blocks");
    assert!(
        world.operate(PRIMARY, "audit --since 2026-01-01T00:00:00Z --path /tree/late").done().text().contains("/tree/late/fifo")
    );
    assert_whole(&world, 1, 1);
    let across = mount(&world, "across", PRIMARY);
    a_mount_of_version_1_has_nothing_new(&across);
    let far = world.mount(MountSpec { name: "writer", region: Some(MIRROR), flags: &["--token", "app.token"], within: None });
    both_regions_write(&world, &across, &far, "primary");
    wait_for("status to say why", SOON, || world.status()["sessions"].to_string().contains("version is too old").then_some(()));
    let second = world.operate(PRIMARY, &format!("format more --primary {PRIMARY}"));
    assert!(second.stderr.contains("before the deployment gets a second volume"), "{}", second.stderr);
    assert_eq!(world.operate(PRIMARY, "upgrade --yes --json").done().json()["raised"], true);
    the_same_mount_has_it_after_the_upgrade(&across);
    both_regions_write(&world, &across, &far, "region");
    far.unmount();
    across.unmount();
    // The nodes must also start from what both versions have written.
    world.down();
    world.up();
    assert_whole(&world, 2, farshore_types::MACHINE_VERSION);
}
