//! The banner covers all volumes.

use super::{browser, log_in};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{World, WorldOptions};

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
