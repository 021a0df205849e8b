//! The first page and the banner cover all volumes.

use super::looks::assert_readable;
use super::{browser, go, log_in};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, World, WorldOptions};

#[test]
fn a_volume_that_is_late_comes_first_and_the_banner_of_a_well_one_names_it() {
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
    let listed = world.operate(PRIMARY, "volume list").done().text();
    let starts = Vec::from_iter(listed.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace().take(4)).join(" ")));
    assert_eq!(starts, ["more late us-east us-east,eu-west", "demo ok us-east us-east,eu-west"], "{listed}");

    go(&mut browser, "");
    browser.shows("#volumes tbody tr:first-child", &["more", "late", "us-east, eu-west", "4 B"]);
    browser.shows("#volumes tbody tr:last-child", &["demo", "ok"]);
    assert_readable(&mut browser, "volumes");
    go(&mut browser, "page=trash");
    browser.shows("#trash", &["0 entries"]);
    browser.evaluate("document.querySelector('#switch summary').click()");
    browser.activate("more");
    browser.shows("#switch summary, #trash", &["more", "Trash"]);

    log_in(&mut browser, &world, &["--operator"]);
    go(&mut browser, "page=volumes");
    browser.activate("Create a volume");
    browser.fill("primary", PRIMARY);
    for (name, outcome) in [("more", "the volume more exists"), ("third", "Done.")] {
        browser.fill("name", name);
        browser.press("Enter");
        browser.shows("dialog", &[outcome]);
    }
    browser.press("Escape");
    world.operate(PRIMARY, "replication pause demo --reason repairs").done();
    browser.shows("#volumes", &["third", "paused", "repairs"]);
    browser.shows("#destroy", &["Show the buttons"]);
    browser.evaluate("document.querySelector('#destroy summary').click()");
    browser.activate("Destroy more");
    browser.fill("confirm", "more");
    browser.press("Enter");
    browser.shows("#outcome", &["Done."]);
    assert!(!world.operate(PRIMARY, "volume list").done().text().contains("more"));

    browser.evaluate("location = '/?volume=third'");
    browser.shows("#switch summary", &["third"]);
    world.operate(PRIMARY, "destroy third --confirm third").done();
    browser.shows("main", &["no such volume"]);
    browser.shows("main a[href='/']", &["All volumes"]);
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
    let refused = world.operate(PRIMARY, "format third --primary eu-west --timeout 2s").stderr;
    assert!(refused.contains("a new volume needs all its nodes: bring euw-c back"), "{refused}");
    world.up();
    browser.shows("#banner", &["All is well"]);
}
