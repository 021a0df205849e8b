//! The page about the clusters shows standby nodes and the logs of nodes, restarts them, and upgrades a volume.

use super::looks::assert_readable;
use super::scripts::Api;
use super::{ONE, browser, go, log_in};
use crate::standby::with_standby;
use farshore_live::world::PRIMARY;
use farshore_live::{World, WorldOptions, topology};
use farshore_types::MACHINE_VERSION;

#[test]
fn standby_roles_are_shown_to_all_and_a_node_s_log_only_to_operators() {
    let mut page = browser();
    let world = World::start_from(|| with_standby(&topology::without_mirror(ONE), &[("use-d", "hot"), ("use-e", "cold")]));
    let joins = "a node joins as a learner";
    assert!(world.cli(&["node", "logs", "use-a"]).done().text().contains(joins));
    let last = world.cli(&["node", "logs", "use-a", "--lines", "1", "--json"]).done().json();
    assert!(last["lines"].as_array().unwrap().len() == 1 && last["earlier"] != 0, "{last}");
    assert!(world.cli(&["node", "logs", "use-e"]).stderr.contains("cold standby node"));

    let status = |access: &str, node: &str| Api::with_token(&world, access).send(&format!("GET /api/v1/log?node={node}"), "").0;
    assert_eq!([status("--read-write", "use-a"), status("--operator", "use-x"), status("--operator", "use-a")], [403, 404, 200]);
    let refused = world.operate(PRIMARY, "node logs use-a --token script.token");
    assert!(refused.stderr.contains("not for the token of a volume"), "{}", refused.stderr);

    log_in(&mut page, &world, &["--operator"]);
    go(&mut page, "page=clusters&log=use-a");
    page.shows("main", &["2 of 2 nodes answer.", "hot-standby", "cold-standby", "No node that answers knows a later one."]);
    page.shows("#log", &["Log of use-a", joins]);
}

#[test]
fn the_page_raises_the_version_of_an_old_volume_after_its_plan() {
    let world = World::start_sample("5e5fe75/sample.tar.xz", "5e5fe75/topology.toml");
    // A sample has a network of its own.
    world.inside(PRIMARY, || raise_the_version(&world));
}

fn raise_the_version(world: &World) {
    let mut page = browser();
    let unplanned = Api::with_token(world, "--operator").send("POST /api/v1/actions", r#"{"action":"upgrade"}"#);
    assert_eq!(unplanned.0, 409, "{}", unplanned.1);
    log_in(&mut page, world, &["--operator"]);
    go(&mut page, "page=clusters");
    page.shows("#upgrade", &["The volume is at version 3.", &format!("Ready: every node knows version {MACHINE_VERSION}.")]);
    page.evaluate("document.querySelector('#upgrade button').click()");
    page.shows("#dialog", &[&format!("would be raised to version {MACHINE_VERSION}"), "This was a dry run"]);
    assert_eq!(world.status()["volumes"][0]["machine"], 3);
    page.evaluate("document.getElementById('confirm').click()");
    page.shows("#dialog", &[&format!("is at version {MACHINE_VERSION} now")]);
    assert_eq!(world.status()["volumes"][0]["machine"], MACHINE_VERSION);
}

#[test]
fn a_restart_that_waits_is_shown_on_every_page_keeps_a_second_one_out_and_is_cancelled() {
    let mut page = browser();
    let backup = format!("[volume.demo.backup]\nevery = \"1h\"\nkeep = \"1d\"\nto = [\"{PRIMARY}\"]\n");
    let world = World::start_from(|| topology::without_mirror(WorldOptions { nodes: 3, ..ONE }) + &backup);
    world.kill_node("use-c");
    log_in(&mut page, &world, &["--operator"]);
    go(&mut page, "page=clusters");
    for says in ["$ farshore node restart --all", "is running; wait for it, or cancel it"] {
        page.activate("Restart in turn");
        page.activate("Restart in turn");
        page.shows("dialog", &[says]);
        page.press("Escape");
    }
    go(&mut page, "page=backups");
    page.shows("#running, #backups", &["farshore node restart --all", PRIMARY, "brings back any moment"]);
    assert_readable(&mut page, "running");
    page.activate("Cancel farshore node restart --all");
    page.activate("Cancel");
    page.shows("dialog", &["It was broken off.", "repeat the action"]);
    page.until("no running action", |page| page.text("#running").is_empty());
    world.cli(&["node", "restart", "use-c"]).done();
}
