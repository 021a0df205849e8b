//! Target regions are added and removed on the page, and a volume without a mirror is judged by its copies.

use super::looks::{assert_accessible, assert_banner};
use super::{ONE, browser, console_metrics, go, log_in};
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, World, blocks, tree, wait_for};
use std::fs;

#[test]
fn a_target_is_added_and_removed_on_the_page_after_its_plan() {
    let mut page = browser();
    let world = World::start(ONE);
    world.operate(PRIMARY, "mirror remove --region eu-west").done();
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    tree::write(&mount.join("tree"), 5, 200_000, 1);
    let (file, bucket) = (world.scratch("").join("topology.toml"), world.scratch("").join("far"));
    let declared = || fs::read_to_string(&file).unwrap();
    let before = declared();
    log_in(&mut page, &world, &["--operator"]);
    page.shows("#promote", &["No: the volume has one region."]);
    assert_banner(&mut page, "one-region", "ok", &["It has no other region."]);

    page.activate("Add a target region");
    page.fill("region", "far");
    page.fill("bucket", "s3://key:canary@bucket");
    page.activate("Show the plan");
    page.shows("#outcome", &["it carries credentials"]);
    page.fill("bucket", bucket.to_str().unwrap());
    let is_disabled = "document.getElementById('confirm').disabled";
    assert_eq!(page.evaluate(is_disabled), true, "there is no plan yet");
    page.activate("Show the plan");
    page.shows("dialog", &["does not exist, and is made", "1. add region far", "KiB in about", "nothing has changed"]);
    assert_eq!((declared(), bucket.exists()), (before, false));
    assert_accessible(&mut page, "plan");
    page.activate("Add a target region");
    page.shows("#outcome", &["Done."]);
    page.press("Escape");
    assert!(declared().contains("[region.far]"), "the operator's own file has the change");
    assert!(world.operate(PRIMARY, "plan").done().text().starts_with("the deployment is as declared\n"));
    page.shows("#promote .answer.ok", &["Yes: every block is in far."]);
    assert_banner(&mut page, "only-a-target", "ok", &["far is within its objectives"]);
    assert!(blocks::blocks(&bucket).keys().eq(world.blocks(PRIMARY).keys()));
    let objective = "farshore_replication_rpo_target_seconds{volume=\"demo\",region=\"far\",kind=\"data\"} 900";
    assert!(console_metrics(&world).lines().any(|line| line == objective));
    page.shows("#changed", &["region change add far with the bucket file://"]);
    go(&mut page, "page=volume");
    page.shows("#clients p", &["1 client:"]);
    page.activate("Lag");

    page.activate("Limit");
    page.fill("bandwidth", "100");
    page.fill("reason", "a slip");
    page.press("Enter");
    page.shows("dialog", &["write 100MiB/s or 100Mbit/s", "failed"]);
    page.press("Escape");

    page.activate("Remove");
    page.shows("dialog", &["1. remove region far", "nothing has changed"]);
    page.activate("Remove");
    page.shows("#outcome", &["Done."]);
    page.press("Escape");
    page.shows("#regions", &["No other region has a copy"]);
    assert!(!declared().contains("region.far") && !blocks::blocks(&bucket).is_empty(), "its objects stay");
    wait_for("`status` to be content", SOON, || world.cli(&["status"]).status.success().then_some(()));
    assert!(!fs::read_to_string(world.dir().join("logs/console.log")).unwrap().contains("canary"));
}

#[test]
fn each_headline_answers_from_the_points_of_its_own_graph() {
    let mut page = browser();
    let world = World::start(ONE);
    log_in(&mut page, &world, &[]);
    let mut answer = |call: &str, columns: &str| {
        page.evaluate(&format!(
            "import('/assets/trends.js').then(it => (history => it.{call})({{ step: 1, columns: {columns} }}).join('|'))"
        ))
    };
    let draining = "{ data_seconds: [4, 5, 6, 7, 8, 9], owed_bytes: [900, 800, 700, 600, 500, 400] }";
    assert_eq!(answer("lagTrend(history, { data: 5 })", draining), "late|Yes: data is 9.0 s behind, 5.0 s more than 5.0 s ago.");
    assert_eq!(answer("lagTrend(history, { data: 900 })", draining), "|Yes: data is 9.0 s behind, 5.0 s more than 5.0 s ago.");
    assert_eq!(answer("backlogTrend(history, 4)", draining), "|Yes: 400 B owed, copied in 4.0 s.");
    assert_eq!(
        answer("lagTrend(history, { data: 5 })", "{ data_seconds: [30, 20] }"),
        "late|No: data is 20 s behind, and catching up."
    );
    assert_eq!(answer("backlogTrend(history)", "{ owed_bytes: [7, 7, null] }"), "late|No: it stands at 7 B.");
    let gap = "{ owed_bytes: [0, 0, null, null, null, null, null, null] }";
    assert_eq!(answer("backlogTrend(history)", gap), "grey|Unknown: there are no recent figures.");
}
