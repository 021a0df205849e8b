//! The gateway, WebDAV and the commands that copy, on a tree with junctions. The servers' cases are in `protocols/zones_cases.py`.

use super::{SMALL, pin, start_from, zone_of};
use crate::protocols::{Server, cases};
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, fuse, process, topology, tree};
use std::fs;
use std::process::Command;

#[test]
fn every_door_sees_one_tree() {
    fuse::require_fuse();
    let world = start_from(2, || topology::with_trash(farshore_live::WorldOptions { block_size: "1MiB", ..SMALL }));
    let mount = world.mount(MountSpec { name: "a", flags: &["--no-bgjob"], ..MountSpec::default() });
    pin(&world, "/beside", 1);
    pin(&world, "/fixed", 1);
    let ballast = "import os\nfor name in range(128): os.setxattr(os.open(f'fixed/{name}', os.O_CREAT), 'user.a', bytes(65536))";
    process::succeed(Command::new("python3").args(["-c", ballast]).current_dir(mount.path()), SOON);
    for directory in ["spread", "copies"] {
        fs::create_dir(mount.join(directory)).unwrap();
        world.operate(PRIMARY, &format!("zone pin demo:/{directory} --spread")).done();
    }
    let servers = ["gateway", "webdav"].map(|verb| Server::start(&world, verb, PRIMARY, &[]));
    cases(&world, "zones_cases.py", "Zones", &servers.each_ref());

    tree::write(&world.scratch("tree/d0"), 4, 10_000, 1);
    tree::write(&world.scratch("tree/d1"), 4, 10_000, 2);
    for line in ["sync tree/ demo:/copies/", "sync demo:/copies/ demo:/z1/again/", "cp -r demo:/z1/again back"] {
        world.operate(PRIMARY, line).done();
    }
    assert_ne!(zone_of(mount.join("copies/d0")), zone_of(mount.join("copies/d1")));
    tree::assert_equal(&world.scratch("tree"), &world.scratch("back"));
    world.operate(PRIMARY, "rm -r demo:/copies/d0 demo:/copies/d1").done();
    world.operate(PRIMARY, "cp -r tree/d0 tree/d1 demo:/copies").done();
    world.operate(PRIMARY, "cp -r demo:/copies second").done();
    tree::assert_equal(&world.scratch("tree"), &world.scratch("second"));
}
