//! Copies do not depend on a mount being around.

use super::SINGLE;
use crate::backups::write;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, process, wait_for};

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
    assert!(!world.operate(PRIMARY, "doctor").done().text().contains("worker"));
    let worker = world.pids()["worker-eu-west"];
    process::signal(worker, libc::SIGKILL);
    process::wait_gone(worker, SOON);
    assert!(world.operate(PRIMARY, "doctor").text().contains("the declared worker of eu-west does not run"));
}

#[test]
fn law_41_up_apply_and_doctor_say_that_nobody_copies_until_a_worker_is_declared() {
    let world = World::start(SINGLE);
    let says_so = |verb: &str| {
        let said = world.operate(PRIMARY, &format!("{verb} --topology topology.toml")).done();
        (said.text() + &said.stderr).contains("no worker is declared or runs")
    };
    assert_eq!(["up", "apply", "doctor"].map(says_so), [true; 3]);
    world.edit_topology(|text| text.replacen("\nbucket = ", "\nworker = true\nbucket = ", 1));
    assert_eq!(["apply", "up", "doctor"].map(says_so), [false; 3]);
    let before = world.pids()["worker-us-east"];
    world.operate(PRIMARY, "node restart --all").done();
    assert_ne!(world.pids()["worker-us-east"], before);
    write(&world, "file");
    world.wait_recoverable();
    world.edit_topology(|text| text.replace("worker = true\n", ""));
    says_so("apply");
    assert!(!world.pids().contains_key("worker-us-east"));
}
