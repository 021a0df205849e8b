//! `farshore webdav` with rclone, and with the requests that Windows and macOS send. The cases are in `webdav_cases.py`.

use super::{ONE_NODE, Server, cases, make_tokens, run_example, write_through_mishaps};
use crate::compression::metric;
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, World, fuse};

const CASES: &str = "webdav_cases.py";

#[test]
fn servers_in_two_regions_and_a_mount_agree_on_files_properties_and_locks() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    std::fs::create_dir(mount.join("team")).unwrap();
    make_tokens(&world, &[("team", "--read-write --subdir /team"), ("reader", "--read-only")]);
    world.operate(PRIMARY, "quota set demo --path /team --capacity 1MiB").done();
    let [here, there] = [PRIMARY, MIRROR].map(|region| Server::start(&world, "webdav", region, &["--tokens", "tokens"]));
    cases(&world, CASES, "Share", &[&here, &there]);
    assert!(metric(&here.metrics, &["farshore_server_requests_total", "protocol=\"webdav\"", "method=\"LOCK\""]) > 0);
    cases(&world, CASES, "Killed", &[&here, &there]);
}

#[test]
fn a_killed_server_a_killed_leader_and_a_switchover_lose_no_acknowledged_file() {
    write_through_mishaps("webdav", CASES);
}

#[test]
fn the_example_of_the_page_runs() {
    run_example("access/WEBDAV.md", "9007");
}
