//! The pages in each state of a world, used by keyboard alone.

use super::looks::{act, assert_accessible, assert_banner, assert_readable, violations};
use super::{ONE, browser, go, log_in};
use farshore_live::browser::Browser;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Crowd, MountSpec, World, WorldOptions, topology, tree, wait_for};
use farshore_meta::kv::{Lmdb, Store};
use farshore_meta::{PlantedFault, plant_fault};
use std::fs;

/// Waits until each of these columns has a cell with this text.
#[track_caller]
fn assert_figures(browser: &mut Browser, columns: &[(&str, &str)]) {
    for (heading, text) in columns {
        let has = format!(
            "[...document.querySelectorAll('thead th')].filter(it => it.textContent === {heading:?})
               .some(it => [...it.closest('table').tBodies[0].rows].some(row => row.cells[it.cellIndex]?.textContent.includes({text:?})))"
        );
        browser.until(&format!("a figure under {heading}"), |browser| browser.evaluate(&has) == true);
    }
}

fn with_objectives(options: WorldOptions) -> String {
    topology::made(options).replace("= { } }", "= { rpo_metadata = \"5s\", rpo_data = \"5s\" } }")
}

#[test]
fn the_page_shows_a_world_that_is_well_paused_late_and_without_its_leader() {
    let mut page = browser();
    let world = World::start_from(|| with_objectives(WorldOptions { nodes: 3, ..ONE }) + &topology::data_region());
    let mount = world.mount(MountSpec { name: "a", flags: &["--soft", "10m"], ..MountSpec::default() });
    tree::write(&mount.join("<img src=x onerror=alert(1)>/inner"), 5, 200_000, 1);
    log_in(&mut page, &world, &[]);
    page.shows("#promote", &["Yes: eu-west would lose nothing."]);
    page.shows("main", &["Nobody.", "Nothing is owed.", "us-east is the primary in epoch 1", "dispatcher", "tailer"]);
    assert_banner(&mut page, "well", "ok", &["All is well", "eu-west and gcp-us are within their objectives"]);
    page.shows("#regions", &["Metadata up to date", "Data nothing owed"]);
    let questions = [
        "All is well",
        "Regions",
        "Safe to promote?",
        "What would eu-west lose?",
        "Is eu-west falling behind?",
        "Who is stuck in eu-west?",
        "What changed?",
    ];
    assert_eq!(page.text("h2"), questions.join("\n"));
    assert_eq!(page.text("button"), "Sign out", "who may only look has no other buttons");

    log_in(&mut page, &world, &["--operator"]);
    act(&mut page, "Pause", &[], &[("length", "10m"), ("reason", "the line is repaired")]);
    tree::write(&mount.join("owed"), 30, 400_000, 2);
    page.shows("#stuck", &["paused by console until", "the line is repaired"]);
    page.shows("#promote", &["PAUSED", "With loss: eu-west would lack"]);
    page.shows("#lost", &["live: ", "entries", "(committed 20"]);
    assert_banner(&mut page, "paused", "late", &["eu-west gets no copies", "the line is repaired", "Resume copies to eu-west"]);

    act(&mut page, "Limit", &[], &[("bandwidth", "128KiB/s"), ("reason", "backup runs")]);
    act(&mut page, "Resume", &[], &[]);
    page.shows(
        "main",
        &["LATE", "128.0 KiB/s by console", "backup runs", "over: copying is paused", "active", "owed, copied in"],
    );
    assert!(page.evaluate("document.querySelector('.uplot').dataset.marks > 2") == true, "events are marks on the graphs");
    page.shows("#answer-lag.late", &["Yes: data is"]);
    assert_banner(&mut page, "late", "late", &["eu-west is late", "limited to 128.0 KiB/s", "Runbook: lag-growing"]);
    page.prefer("dark");
    page.resize(360, 740);
    page.until("that it fits a phone", |page| page.evaluate("document.documentElement.scrollWidth <= 360") == true);
    assert_accessible(&mut page, "dark-phone");
    page.evaluate("document.querySelector('header').after(document.createElement('input'))");
    assert!(violations(&mut page).contains("label"), "the check finds a planted fault");
    page.evaluate("document.querySelector('body > input').remove()");
    page.resize(1440, 900);
    act(&mut page, "Limit", &[], &[("bandwidth", "none"), ("reason", "it has ended")]);

    // An operator stays one after a restart of the console, and sees the past events and graphs.
    page.shows("#growing", &["Nothing is owed."]);
    world.kill_node("console");
    page.shows("#state", &["STALE: the console does not answer"]);
    assert_banner(&mut page, "console-lost", "grey", &["These figures are not of now"]);
    world.up();
    page.shows("header", &["live", "operator"]);
    page.shows("#changed", &["the line is repaired", "it has seen nothing since"]);
    let peak = "document.querySelector('#chart-owed canvas').ariaLabel";
    page.until("the peak of the past", |page| page.evaluate(peak).as_str().is_some_and(|label| label.ends_with("MiB")));

    page.activate("7 d");
    page.shows("#growing [aria-current]", &["7 d"]);
    page.until("the same in the week's graph", |page| page.evaluate(peak).as_str().is_some_and(|label| label.ends_with("MiB")));
    page.activate("5 min");

    let leader = world.wait_leader(PRIMARY);
    world.kill_node(&leader);
    go(&mut page, "region=us-east");
    page.shows("main", &[&format!("{leader} does not answer"), &format!("{leader}: is down: connection refused")]);
    assert_banner(&mut page, "node-lost", "late", &[&format!("The node {leader} in us-east"), "Connection refused", "node-lost"]);
    let codes = || ["lag", "status"].map(|verb| world.cli(&[verb, "--check"]).status.code());
    wait_for("only `status --check` to count the node", SOON, || (codes() == [Some(0), Some(3)]).then_some(()));
    page.shows("#changed", &[&format!("{} leads its cluster", world.wait_leader(PRIMARY))]);
    page.activate("Clusters");
    page.shows("main", &["5 of 6 nodes answer.", "down", "mirror-leader", "MiB", env!("CARGO_PKG_VERSION")]);
    assert_figures(&mut page, &[("CPU", "%"), ("Memory", "iB"), ("Disk free", "iB of "), ("Log", "B of "), ("Clock", " s")]);
    assert_accessible(&mut page, "clusters");
    page.activate("Buckets");
    assert_figures(&mut page, &[("Requests", "/s"), ("Errors", "%"), ("Throttled", "%"), ("Median", "< "), ("99 %", "< ")]);
    page.activate("Volume");
    page.shows("#clients", &["1 client:", "mount-a", "writer, worker", "soft=10m", env!("CARGO_PKG_VERSION")]);
    page.activate("<img src=x onerror=alert(1)>/");
    page.shows("#tree", &["/ <img src=x", "inner/", "KiB"]);
    assert_accessible(&mut page, "volume");
}

#[test]
fn the_page_shows_a_lost_bucket_and_a_lost_region_and_hands_the_volume_over() {
    let mut page = browser();
    let world = World::start_from(|| with_objectives(ONE));
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    world.worker(MIRROR);
    world.wait_recoverable();
    log_in(&mut page, &world, &["--operator"]);
    world.kill_bucket(MIRROR);
    fs::write(mount.join("report.pdf"), [7; 100_000]).unwrap();
    // The table has the requests of the last reports, and copies that fail become rare.
    page.activate("Buckets");
    page.shows("main", &["down", "unreachable", "put"]);
    assert_accessible(&mut page, "buckets");
    page.activate("Lag");
    page.shows("#promote", &["FAILING", "With loss"]);
    page.shows("#stuck", &["its bucket is down", "Failing blocks", "/report.pdf", "unreachable"]);
    assert_banner(&mut page, "bucket-lost", "bad", &["eu-west has a bucket that is down", "Unreachable, for all clients"]);
    page.shows("#regions .lane.bad", &["Data stopped"]);
    act(&mut page, "Write off", &["/report.pdf"], &[("reason", "nobody needs it")]);
    page.shows("#lost", &["Written off"]);
    world.start_bucket(MIRROR);
    world.operate(PRIMARY, "replication write-off --target eu-west --file /report.pdf --undo").done();
    act(&mut page, "Retry", &[], &[]);
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause --target eu-west").done();
    farshore_live::load::write_durably(&mount.join("never copied"), &[8; 100_000]).unwrap();
    world.kill_bucket(PRIMARY);
    let cause = ["The primary us-east has a bucket that is down", "has not been copied to eu-west"];
    assert_banner(&mut page, "primary-bucket-lost", "bad", &cause);
    let lag = world.operate(PRIMARY, "lag").text();
    assert!(lag.contains("--at metadata loses 0 entries and 2 blocks (97.7 KiB)") && lag.contains("give EIO"), "{lag}");
    page.activate("Runbook: bucket-lost");
    page.shows("#runbook", &["A bucket errs or is gone", "farshore status demo"]);
    assert_accessible(&mut page, "runbook");
    page.activate("Lag");
    world.start_bucket(PRIMARY);
    mount.unmount();

    world.kill_region(PRIMARY);
    page.shows("#state", &["STALE: the primary is not heard"]);
    page.shows("#promote", &["With loss: eu-west may lack", "UNKNOWN", "≥"]);
    assert_eq!(page.text("#promote .ok"), "", "nothing is green");
    let cause = ["The primary us-east does not answer", "use-a: connection refused", "region-lost", "Fail over to eu-west"];
    assert_banner(&mut page, "region-lost", "bad", &cause);
    page.activate("Failover");
    page.shows("dialog", &["nothing has changed", "--at metadata", "refuses connections"]);
    for (dead, outcome) in [("us-eats", "It has failed"), (PRIMARY, "Done.")] {
        page.fill("dead", dead);
        page.activate("Failover");
        page.shows("#outcome", &[outcome]);
    }
    page.press("Escape");
    page.until("one primary", |page| page.text("#regions .title .grey").lines().filter(|role| *role == "primary").count() == 1);
    page.shows("body", &["epoch 2, primary eu-west", "eu-west is the primary in epoch 2", "live"]);
    page.shows("#notices", &["save the lost files with", "manifest export"]);
    page.activate("See what was lost");
    page.shows("#losses", &["not complete until the former primary answers", "/never copied"]);
    assert_readable(&mut page, "losses");
    page.activate("Dismiss");
    page.activate("Dismiss");
    page.shows("dialog", &["is not complete, so it is not dismissed", "failed"]);
    page.press("Escape");
    page.activate("Lag");

    world.operate(MIRROR, "replication resume --target eu-west").done();
    world.start_region(PRIMARY);
    go(&mut page, "region=us-east");
    assert_banner(&mut page, "fenced", "bad", &["us-east was replaced", "Runbook: come-back", "Fail back to us-east"]);
    act(&mut page, "Failback", &["nothing has changed"], &[]);
    page.shows("#epoch", &["primary us-east"]);
    page.activate("Losses");
    let saved = world.scratch("saved");
    act(&mut page, "Export", &[], &[("directory", saved.to_str().unwrap())]);
    assert!(fs::read_to_string(saved.join("manifest.jsonl")).unwrap().contains("/never copied"));
    assert_eq!(fs::read(saved.join("epoch-1/never copied")).unwrap(), [8; 100_000]);
    act(&mut page, "Dismiss", &[], &[]);
    page.shows("#losses", &["No loss manifest is open."]);
    go(&mut page, "region=eu-west");
    act(&mut page, "Switchover", &["nothing has changed"], &[]);
    page.shows("#epoch", &["primary eu-west"]);
    let before = world.pids();
    page.activate("Clusters");
    act(&mut page, "Restart in turn", &[], &[]);
    assert!(["use-a", "euw-a"].iter().all(|node| world.pids()[*node] != before[*node]));
}

/// Gives the mirror a wrong count and the digest that goes with it, as a bug in apply would.
fn spoil_mirror(world: &World) {
    world.kill_node("euw-a");
    let store = Lmdb::open(&world.dir().join("nodes/euw-a/state")).unwrap();
    let mut kv = store.write().unwrap();
    plant_fault(&mut *kv, PlantedFault::Usage { bytes: 1, inodes: 0 }).unwrap();
    kv.commit().unwrap();
    drop(store);
    world.cli(&["up"]);
}

#[test]
fn the_page_forbids_a_mirror_that_has_diverged() {
    let mut page = browser();
    let world = World::start(ONE);
    log_in(&mut page, &world, &["--operator"]);
    world.wait_recoverable();
    spoil_mirror(&world);
    wait_for("the mirror to diverge", SOON, || (world.lag_of(MIRROR)["diverged"] == true).then_some(()));
    page.shows("#promote", &["No: there is no mirror that may be promoted.", "DIVERGED"]);
    assert_banner(&mut page, "diverged", "bad", &["eu-west has diverged"]);
    page.activate("Switchover");
    page.shows("#outcome", &["It has failed"]);
    assert_eq!(page.evaluate("document.getElementById('confirm').disabled"), true, "a dry run that fails allows nothing");
    assert_accessible(&mut page, "refused");
    let mismatches = "farshore_mirror_digest_mismatches_total{node=\"euw-a\",region=\"eu-west\"} 2";
    assert!(super::scrape(&super::address(&world, "\"euw-a\"", "metrics")).contains(mismatches));
}

#[test]
fn the_page_has_the_worst_of_fifty_regions_first_and_lists_a_thousand_clients() {
    let mut page = browser();
    let buckets = tempfile::tempdir().unwrap();
    let region = |number| {
        let (name, root) = (format!("far-{number}"), buckets.path().display());
        fs::create_dir(buckets.path().join(&name)).unwrap();
        format!(
            "[region.{name}]\nbucket = {{ url = \"file://{root}/{name}\" }}\nworkers_from = [\"{PRIMARY}\"]\n[volume.demo.targets.{name}]\n"
        )
    };
    let world = World::start_with(ONE, &(0..48).map(region).collect::<String>());
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    world.operate(PRIMARY, "replication pause --target far-31 --reason audit").done();
    farshore_live::load::write_durably(&mount.join("file"), &[1; 100_000]).unwrap();
    log_in(&mut page, &world, &[]);
    page.until("49 regions that are well", |page| page.text("#promote b.ok").lines().count() == 49);
    page.shows("#promote tbody tr:first-child", &["far-31", "PAUSED"]);
    assert_banner(&mut page, "fifty-regions", "late", &["far-31 gets no copies"]);
    let _crowd = Crowd::open(&world, &world.address("euw-a").unwrap(), 1000);
    go(&mut page, "page=volume");
    page.shows("#clients p", &["1,0", "1,000 of unknown"]);
    page.activate("Next");
    assert_eq!(page.evaluate("document.querySelectorAll('#clients tbody tr').length"), 100);
    page.shows("#clients .pager", &["101 to 200 of 1,0"]);
    page.fill("volume-client-has", "MOUNT-A");
    page.press("Enter");
    page.shows("#clients", &["1 to 1 of 1", "mount-a"]);
    assert_readable(&mut page, "clients");
    (0..600).for_each(|number| drop(fs::File::create(mount.join(format!("name-{number}"))).unwrap()));
    mount.unmount();
    page.evaluate("location.reload()");
    page.shows("#tree .pager", &["1 to 100 of 500"]);
    page.activate("Further names");
    page.shows("#tree .pager", &["1 to 100 of 101"]);
    wait_for("the metric of sessions", SOON, || {
        super::console_metrics(&world).contains("mode=\"reader\",version=\"\"} 1000").then_some(())
    });
}
