//! An operator sees and steers all zones as one volume (law 28).

use super::{SMALL, pin, start, start_from};
use crate::console::{address, console_metrics, log_in, scrape};
use crate::handovers::{mount_near, paths, refused, run, wait_until};
use crate::interface::metrics::series;
use crate::lag::console;
use farshore_live::browser::Browser;
use farshore_live::interface::{self, Difference, Entries};
use farshore_live::load::write_durably;
use farshore_live::topology::{self, DATA};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, World, fuse};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminClient;
use std::collections::BTreeSet;
use std::fs::{self, File};

const FILES: [&str; 2] = ["z1/a", "z2/b"];

/// Makes one call to a zone on a node.
pub fn call_zone(world: &World, node: &str, zone: u16, call: &AdminCall) -> AdminAnswer {
    let (client, address) =
        (AdminClient::new(world.identity(), "demo", SOON).for_zone(ZoneId(zone)), world.address(node).unwrap());
    tokio::runtime::Runtime::new().unwrap().block_on(client.call(&address, call)).unwrap()
}

fn the_labels_of_zones_and_sets_stay(world: &World) {
    let listed = interface::listed("metrics-zones.txt");
    let compare = || {
        let mut found =
            &series("node", &scrape(&address(world, "\"use-a\"", "metrics"))) | &series("console", &console_metrics(world));
        found.retain(|entry| entry.ends_with("{zone}") || entry.ends_with("{set}"));
        Difference::between(&listed, &found)
    };
    let Difference { gone, new, .. } = wait_until("each listed label", compare, |difference| difference.gone.is_empty());
    Difference { gone, new: Entries::new(), perhaps_new: new }.conclude("metrics-zones.txt");
}

fn owed_blocks_are_added_up_and_waited_for(world: &World, mount: &Mount) {
    world.operate(PRIMARY, &format!("wait demo --region {DATA} --data --timeout 60s")).done();
    run(world, PRIMARY, "replication pause demo");
    FILES.iter().for_each(|name| write_durably(&mount.join(name), &[7; 1000]).unwrap());
    for region in [MIRROR, DATA] {
        let line = wait_until("both blocks to be owed", || world.lag_of(region), |line| line["bytes_behind"] == 2000);
        assert_ne!(line["recoverable"], line["committed"]);
        assert_eq!(paths(&world.replication_of(region)["owed"]), BTreeSet::from(FILES));
        for place in ["demo", "demo:/z2"] {
            assert!(refused(world, &format!("wait {place} --region {region} --data --timeout 60s"), 3).contains("paused"));
        }
    }
    run(world, PRIMARY, "replication limit demo --bandwidth 1MiB/s");
    assert_eq!(world.replication_of(MIRROR)["ledger"]["limit"]["bytes_per_second"], 1 << 20);
    run(world, PRIMARY, "replication resume demo");
    for region in [MIRROR, DATA] {
        world.operate(PRIMARY, &format!("wait demo --region {region} --data --timeout 60s")).done();
        assert_eq!(world.blocks(region).len(), FILES.len());
    }
}

fn clients_and_files_are_shown_once(world: &World, mount: &Mount) {
    let locked = File::open(mount.join("z2/b")).unwrap();
    locked.lock().unwrap();
    let sessions = run(world, PRIMARY, "session list demo");
    let writers =
        Vec::from_iter(sessions.as_array().unwrap().iter().filter(|it| it["kind"] == "writer" && it["pid"] == mount.pid()));
    assert!(writers.len() == 1 && paths(&writers[0]["locks"]).contains("z2/b"), "{sessions}");
    assert_eq!(world.replication_of(MIRROR)["workers"].as_array().unwrap().len(), 1);
    let status = run(world, PRIMARY, "status demo");
    // The root, its directory for the trash, and two directories with a file each.
    assert_eq!(["used_bytes", "used_inodes"].map(|key| status["volumes"][0][key].clone()), [2000, 6]);
    let tree = console(world, "/api/v1/tree");
    assert_eq!(tree.matches(r#""bytes":1000"#).count(), 2, "{tree}");
    assert!(console(world, "/api/v1/tree?path=7a32").contains(r#""name":"b""#));
}

fn the_console_lists_the_locks_of_the_other_zones(world: &World) {
    let listed = console(world, "/api/v1/sessions");
    assert!(listed.contains(r#""path":"/z1/a""#) && listed.contains("zone 2: "), "{listed}");
}

fn a_zone_without_a_leader_is_named(world: &World, mount: &Mount) {
    assert!(world.leads("use-x"));
    world.operate(PRIMARY, "node logs use-x").done();
    pin(world, "/z2/inner", 1);
    let token = run(world, PRIMARY, "token create demo --read-only --out app.token");
    let revoke = format!("token revoke demo {}", token["id"].as_str().unwrap());
    let list = || world.operate(PRIMARY, "ls demo:/ --token app.token --region eu-west --consistency region");
    list().done();
    let mut page = Browser::start();
    log_in(&mut page, world, &[]);
    let locked = File::open(mount.join("z1/a")).unwrap();
    locked.lock().unwrap();
    world.kill_node("use-x");
    the_console_lists_the_locks_of_the_other_zones(world);
    let source = world.scratch("sources").join("file");
    fs::write(&source, "").unwrap();
    // With this timeout, a call to the dead zone would outlast the scenario.
    world.operate(PRIMARY, &format!("cp {} demo:/beside --timeout 1h", source.display())).done();
    let status = world.operate(PRIMARY, "status demo");
    assert!(status.status.code() == Some(1) && status.text().contains("has no leader in zone 2: use-x"), "{}", status.text());
    assert_eq!(world.node("use-x").unwrap()["role"], "down");
    refused(world, "lag demo", 1);
    std::thread::scope(|scope| {
        for (line, part) in [
            ("lag demo", "primary us-east LACKS A ZONE"),
            ("failover demo --to eu-west --dry-run", "start the nodes of zone 2 of us-east"),
            ("wait demo --region eu-west --metadata --timeout 5s", "no leader in zone 2"),
            ("fsck demo --timeout 5s", "zone 2 of the primary"),
            ("trash list demo --timeout 5s", "zone 2 of the primary"),
            ("zone list demo", "its path is not known"),
            (&revoke, "eu-west has not confirmed"),
        ] {
            scope.spawn(move || {
                let output = world.operate(PRIMARY, line);
                let said = format!("{}{}", output.text(), output.stderr);
                assert!(said.contains(part) && !said.contains("switchover"), "{line}: {said}");
            });
        }
    });
    wait_until("the mirror to refuse the token", || list().stderr, |said| said.contains("revoked"));
    let is_told = |text: &String| text.contains(r#"concern="no_leader""#) && text.contains(r#"role="down",set="more""#);
    wait_until("the metrics to tell", || console_metrics(world), is_told);
    page.shows("#banner", &["The primary us-east has no leader in zone 2", "In zone 2: use-x"]);
    let banner = page.text("#banner");
    assert!(!banner.contains(&format!("{DATA} does not answer")), "{banner}");
    drop(page);
    assert!(world.operate(PRIMARY, "replication pause demo --target us-east").done().stderr.contains("zone 2 has not confirmed"));
    world.up();
    wait_until("zone 2 to follow the pause", || is_paused(world, "use-x", 2), |is_paused| *is_paused);
    run(world, PRIMARY, "replication resume demo");
}

#[test]
fn law_28_figures_lists_and_verdicts_cover_all_zones() {
    fuse::require_fuse();
    let world = start_from(3, || {
        let node = format!("{{ name = \"use-x\", listen = \"127.0.0.1:{}\" }}", topology::free_port());
        format!("{}{}[region.us-east.sets.more]\nzones = [2]\nnodes = [{node}]\n", topology::made(SMALL), topology::data_region())
    });
    let mount = mount_near(&world, "near");
    owed_blocks_are_added_up_and_waited_for(&world, &mount);
    clients_and_files_are_shown_once(&world, &mount);
    the_labels_of_zones_and_sets_stay(&world);

    world.blocks(MIRROR).values().for_each(|block| fs::remove_file(block).unwrap());
    let healed = run(&world, PRIMARY, "heal demo");
    let report = healed["regions"].as_array().unwrap().iter().find(|report| report["region"] == MIRROR).unwrap();
    assert!(report["repaired"] == 2 && report["unknown"] == 0 && world.blocks(MIRROR).len() == 2, "{healed}");

    a_zone_without_a_leader_is_named(&world, &mount);
    world.operate(PRIMARY, &format!("replication disable demo --target {DATA} --timeout 60s")).done();
    world.operate(PRIMARY, "mirror remove demo --region eu-west --timeout 60s").done();
    wait_until("the volume to be well", || world.operate(PRIMARY, "status demo --check"), |status| status.status.success());
}

fn is_paused(world: &World, node: &str, zone: u16) -> bool {
    let answer = call_zone(world, node, zone, &AdminCall::ReplicationStatus { limit: 0, region: None });
    matches!(answer, AdminAnswer::Replication(view) if view.figures.paused)
}

#[test]
fn new_zones_obey_an_earlier_pause_and_limit() {
    fuse::require_fuse();
    let world = start(1);
    run(&world, PRIMARY, "replication pause demo");
    run(&world, PRIMARY, "replication limit demo --bandwidth 1KiB/s");
    run(&world, PRIMARY, "zone add demo --to 24");

    pin(&world, "/busy", 4);
    let mount = mount_near(&world, "near");
    write_durably(&mount.join("busy/file"), &vec![7; 5 << 18]).unwrap();
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    assert!(is_paused(&world, "euw-a", 4) && world.blocks(MIRROR).is_empty());
    run(&world, PRIMARY, "replication resume demo");
    // The limit lets the first of the twenty blocks pass, and then one a minute.
    wait_until("the first block", || world.blocks(MIRROR).len(), |copied| *copied > 0);
    assert!(!world.operate(PRIMARY, "wait demo --region eu-west --data --timeout 2s").status.success());
    assert!(world.blocks(MIRROR).len() < 20);
    // The rest takes five seconds if the share follows the load. An even share would need more than the timeout.
    run(&world, PRIMARY, "replication limit demo --bandwidth 256KiB/s");
    world.operate(PRIMARY, "wait demo --region eu-west --data --timeout 60s").done();
}
