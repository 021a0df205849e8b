//! Today's program opens all that the release 5e5fe75 has stored (law 26). `chaos/samples/5e5fe75/make` describes the sample.

use crate::handovers::wait_until;
use crate::keeping::Beside;
use crate::xattrs::run;
use farshore_live::load::write_durably;
use farshore_live::sample::{self, NEW_AFTER_RESTORE};
use farshore_live::world::{MIRROR, PRIMARY, SOON, stand};
use farshore_live::{Caller, Mount, MountSpec, World, fuse, wait_for};
use farshore_types::{MACHINE_VERSION, PREVIOUS_VERSION};
use farshore_wire::v1::{hello::Kind, refused::Kind as Why};
use std::fs;

const ARCHIVE: &str = "5e5fe75/sample.tar.xz";
const LISTING: &str = "5e5fe75/listing.txt";

/// Mounts with the stored token, and with an empty cache.
fn mount(world: &World, name: &str, region: &str) -> Mount {
    let flags: &[&str] = if region == PRIMARY { &["--token", "app.token"] } else { &["--token", "app.token", "--read-only"] };
    world.mount(MountSpec { name, region: Some(region), flags, within: None })
}

/// Compares every file in both regions and in a restored backup, and uploads the staging directory of this round.
fn assert_whole(world: &World, round: u32, version: u32) {
    wait_version(world, version);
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

fn wait_version(world: &World, version: u32) {
    wait_until("the version", || world.status()["volumes"][0]["machine"].take(), |found| *found == version);
}

/// The raise waits for the clients of the previous release in both regions, or else ends their connections.
fn raise_beside_older_clients(world: &World) {
    let open = |region, client, session| {
        let address = world.address(&world.wait_leader(region)).unwrap();
        world.inside(region, || Caller::open_of_version(world, &world.identity(), &address, client, [session; 16]))
    };
    assert_eq!(open(PRIMARY, (Kind::Writer, PREVIOUS_VERSION - 1), 1).err(), Some(Why::Denied));
    let older = [(PRIMARY, Kind::Writer, 2), (MIRROR, Kind::Reader, 3)];
    let mut callers = older.map(|(region, kind, session)| open(region, (kind, PREVIOUS_VERSION), session).unwrap());
    let waited = world.operate(PRIMARY, "upgrade --yes --timeout 3s");
    assert!(!waited.status.success() && waited.stderr.contains("a reader on live, a writer on live"), "{}", waited.stderr);
    assert!(callers.iter_mut().all(|caller| caller.refusal().is_none()));

    assert_eq!(world.operate(PRIMARY, "upgrade --yes --force --json").done().json()["raised"], true);
    for caller in &mut callers {
        assert_eq!(wait_for("the older client to be shut out", SOON, || caller.refusal()), Why::Denied);
    }
    assert_eq!(open(MIRROR, (Kind::Reader, PREVIOUS_VERSION), 4).err(), Some(Why::Denied));
}

/// Mounts of both regions write a new file, and see each other's changes.
fn both_regions_write(world: &World, near: &Mount, far: &Mount, name: &str) {
    wait_for("the mount to read in its region", SOON, || {
        let said = world.operate(MIRROR, &format!("consistency {}", far.path().display())).done().text();
        said.contains("reads at: the region").then_some(())
    });
    run(far.path(), &format!("test ! -e {name}"));
    run(near.path(), &format!("echo near > {name}; setfattr -n user.a {name}"));
    assert_eq!(run(far.path(), &format!("cat {name}; echo far > {name}")), ["near"]);
    assert_eq!(run(near.path(), &format!("cat {name}")), ["far"]);
}

#[test]
fn law_26_the_sample_of_5e5fe75_is_whole_before_and_after_its_version_is_raised() {
    fuse::require_fuse();
    let world = World::start_sample(ARCHIVE, "5e5fe75/topology.toml");
    assert!(world.lag_of(MIRROR)["blocks_behind"].as_u64() > Some(0), "the sample owes blocks");
    assert!(
        world.operate(PRIMARY, "audit --since 2026-01-01T00:00:00Z --path /tree/late").done().text().contains("/tree/late/fifo")
    );
    assert_whole(&world, 1, PREVIOUS_VERSION);
    let across = mount(&world, "across", PRIMARY);
    let far = world.mount(MountSpec { name: "writer", region: Some(MIRROR), flags: &["--token", "app.token"], within: None });
    both_regions_write(&world, &across, &far, "before");
    raise_beside_older_clients(&world);
    both_regions_write(&world, &across, &far, "after");
    far.unmount();
    across.unmount();
    // The nodes must also start from what both versions have written.
    world.down();
    world.up();
    assert_whole(&world, 2, MACHINE_VERSION);
}

/// The sample with the nodes and the bucket of one region.
fn one_region(region: &str) -> World {
    fuse::require_fuse();
    let world = World::stopped_sample(ARCHIVE, "5e5fe75/topology.toml");
    world.operate(region, &format!("up --region {region}")).done();
    world
}

#[test]
fn law_26_a_volume_of_version_1_is_raised_and_served_without_its_mirror() {
    let world = one_region(PRIMARY);
    let near = mount(&world, "near", PRIMARY);
    sample::assert_listed(LISTING, &near.join("tree"), &[]);
    run(near.path(), "echo new > new; setfattr -n user.a new");
    wait_version(&world, PREVIOUS_VERSION);
}

#[test]
fn law_26_a_mirror_of_version_1_is_read_and_promoted_without_its_primary() {
    let world = one_region(MIRROR);
    let reader = mount(&world, "reader", MIRROR);
    assert_eq!(run(reader.path(), "cat tree/early/many/7"), ["7"]);
    reader.unmount();
    world.operate(MIRROR, &format!("failover demo --to {MIRROR} --at data --confirm-dead {PRIMARY}")).done();
    let far = world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &["--token", "app.token"], within: None });
    assert_eq!(run(far.path(), "cat tree/early/many/7; echo new > new; setfattr -n user.a new"), ["7"]);
}
