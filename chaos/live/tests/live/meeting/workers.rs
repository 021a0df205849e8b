//! Copies do not depend on a mount being around.

use super::SINGLE;
use crate::backups::write;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, process, topology, wait_for};

#[test]
fn law_41_the_shipped_topology_copies_every_volume_without_a_mount() {
    let world = World::start_shipped(1);
    write(&world, "file");
    world.wait_recoverable();
    world.operate(PRIMARY, "format more --primary us-east --mirror eu-west --topology topology.toml").done();
    world.operate(PRIMARY, "cp source/file more:/").done();
    let copies = world.bucket_dir(MIRROR).join("more/chunks");
    wait_for("the new volume's block to be copied", SOON, || copies.exists().then_some(()));
    // A declared worker is no reason to keep a volume.
    world.operate(PRIMARY, "destroy more --confirm more --topology topology.toml").done();
    wait_for("the workers to be back", SOON, || (!world.operate(PRIMARY, "doctor").text().contains("worker")).then_some(()));
    let worker = world.pids()["worker-eu-west"];
    wait_for("the worker to be drained", SOON, || {
        let listed = world.operate(PRIMARY, "worker list --json").done().json();
        let own = listed[MIRROR].as_array()?.iter().find(|it| it["pid"] == worker);
        own.inspect(|it| drop(world.operate(PRIMARY, &format!("worker drain {}:{worker}", it["host"].as_str().unwrap()))));
        (!process::is_alive(worker)).then_some(())
    });
    assert!(world.operate(PRIMARY, "doctor").text().contains("the declared worker of eu-west does not run"));
}

#[test]
fn law_41_a_region_has_a_worker_unless_the_topology_says_otherwise_and_no_check_is_content_without_one() {
    let world = World::start(SINGLE);
    let run = |verb: &str| world.operate(PRIMARY, &format!("{verb} --topology topology.toml"));
    let says_so = |verb: &str| {
        let said = run(verb).done();
        (said.text() + &said.stderr).contains("no worker is declared or runs")
    };
    assert_eq!(["up", "apply", "doctor"].map(says_so), [true; 3]);
    write(&world, "file");
    wait_for("`status` to fail", SOON, || (run("status").status.code() == Some(1)).then_some(()));
    let examined = run("doctor");
    assert!(examined.status.code() == Some(1) && examined.text().contains("eu-west lacks 1 block"), "{examined:?}");

    world.edit_topology(|text| text.replace(topology::NO_WORKER, ""));
    assert_eq!(["apply", "up"].map(says_so), [false; 2]);
    world.wait_recoverable();
    assert!(!says_so("doctor"));
    run("status").done();
    let before = world.pids()["worker-us-east"];
    world.operate(PRIMARY, "node restart --all").done();
    assert_ne!(world.pids()["worker-us-east"], before);
    world.edit_topology(|text| text.replace("\nbucket = ", "\nworker = false\nbucket = "));
    run("apply").done();
    assert!(!world.pids().contains_key("worker-us-east"));
}

/// The test runs the unit's command line, because it has no systemd.
#[test]
fn law_41_the_unit_beside_a_node_runs_its_regions_worker() {
    let unit =
        |name: &str| std::fs::read_to_string(format!("{}/../packaging/{name}@.service", env!("CARGO_MANIFEST_DIR"))).unwrap();
    assert!(unit("farshore-node").lines().any(|line| line.starts_with("Wants=") && line.contains("farshore-node-worker@%i")));
    let world = World::start_shipped(1);
    for worker in world.pids().into_iter().filter(|(name, _)| name.starts_with("worker-")) {
        process::signal(worker.1, libc::SIGKILL);
        process::wait_gone(worker.1, SOON);
    }
    let text = unit("farshore-node-worker").replace("%i", "euw-a").replace("/var/lib/farshore", world.dir().to_str().unwrap());
    let text = text.replace("/etc/farshore/topology.toml", "topology.toml");
    let line = text.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/farshore ")).unwrap();
    write(&world, "file");
    let mut worker = world.command(&Vec::from_iter(line.split(' '))).spawn().unwrap();
    world.wait_recoverable();
    worker.kill().and_then(|()| worker.wait()).unwrap();
}
