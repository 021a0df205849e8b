//! The banner covers all volumes.

use super::{browser, log_in};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, World, WorldOptions};

#[test]
fn the_banner_of_a_well_volume_names_another_one_that_is_late() {
    let late = "[volume.more]\ninitial_primary = \"us-east\"\nmirrors = { eu-west = { rpo_data = \"1s\" } }\n";
    let world = World::start_with(WorldOptions { nodes: 1, block_size: "64KiB" }, late);
    world.worker(MIRROR);
    std::fs::write(world.scratch("sources").join("file"), "text").unwrap();
    world.operate(PRIMARY, "cp sources/file more:/").done();
    let mut browser = browser();
    log_in(&mut browser, &world, &[]);
    browser.shows("#banner", &["The volume more needs attention", "eu-west", "Show more"]);
    let findings = world.operate(PRIMARY, "doctor --json").json();
    assert!(findings["findings"].as_array().unwrap().iter().any(|it| it["subject"] == "volume more"), "{findings}");
}

#[test]
fn the_banner_names_a_node_that_only_another_volume_has() {
    let world = crate::volumes::with_a_node_down_that_only_the_second_volume_has();
    let ([_first, _second], mut browser) = (
        ["demo", "more"].map(|volume| world.mount_volume(volume, MountSpec { name: volume, ..MountSpec::default() })),
        browser(),
    );
    log_in(&mut browser, &world, &[]);
    browser.shows("#banner", &["The volume more needs attention", "The node euw-c does not answer"]);
    world.up();
    browser.shows("#banner", &["All is well"]);
}
