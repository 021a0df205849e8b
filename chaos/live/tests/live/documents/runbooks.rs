//! Each runbook is followed from its drill to its last line, in the README's deployment. Only `set-lost` needs a topology that is written by hand.

use super::drills::OnHosts;
use super::{PRIMARY, RUNBOOKS, WorldEnvironment, page};
use crate::first_hour::{json, soon};
use crate::handovers::refused;
use crate::invited::client_in;
use crate::keeping::now;
use crate::restart::get;
use crate::zones::{listed, pin, set, with_zones};
use farshore_live::document::{self, Runbook};
use farshore_live::play::{self, Environment};
use farshore_live::world::{MIRROR, SOON};
use farshore_live::{fuse, process, require_loop_disks, wait_for};
use std::path::Path;
use std::process::Command;

const NODES: &str = "use-a use-b use-c euw-a";

fn runbook(name: &str) -> Runbook {
    assert!(RUNBOOKS.contains(&name), "{name} is missing in the list of runbooks");
    fuse::require_fuse();
    let name = format!("runbooks/{name}.md");
    document::runbook(Path::new(&name), &page(&name)).unwrap_or_else(|failure| panic!("{failure}"))
}

/// Plays the first drill, then `cause` for what no drill can say, and then the page.
fn follow<E: Environment>(environment: &mut E, name: &str, cause: impl FnOnce(&mut E)) {
    let mut page = runbook(name);
    play::play(environment, &page.file, &std::mem::take(&mut page.drill)).unwrap_or_else(|failure| panic!("{failure}"));
    cause(environment);
    play::rehearse(environment, &page).unwrap_or_else(|failure| panic!("{failure}"));
}

fn rehearse_after(name: &str, cause: impl FnOnce(&mut OnHosts)) -> OnHosts {
    let mut hosts = OnHosts::found();
    follow(&mut hosts, name, cause);
    hosts
}

fn rehearse(name: &str) -> OnHosts {
    rehearse_after(name, |_| ())
}

/// The drill's mount still writes, and the volume has this text in the file `old`.
#[track_caller]
fn assert_goes_on(hosts: &OnHosts, old: &str) {
    soon(&hosts.deployment.machines, client_in(PRIMARY), "echo afterwards >/mnt/demo/after && sync /mnt/demo/after");
    assert_eq!(hosts.run("farshore cat demo:/old demo:/after"), format!("{old}\nafterwards\n"));
}

/// The drill's load has had no error, and a new mount shows all that it has written.
fn assert_load_is_kept(hosts: &mut OnHosts, before_reading: impl FnOnce(&OnHosts)) {
    let load = hosts.load.take().expect("the drill has a load");
    load.wait_for_more(3, 2 * SOON);
    let written = load.finish();
    before_reading(hosts);
    hosts.run("farshore mount demo /mnt/fresh --background");
    written.assert_in(&hosts.deployment.machines.path("use-a", "mnt/fresh"));
    assert_eq!(hosts.run("cat /mnt/fresh/old"), "old\n");
}

/// The primary's bucket alone has everything.
fn assert_bucket_has_changed(hosts: &mut OnHosts) {
    assert_load_is_kept(hosts, |hosts| {
        hosts.deployment.wait_recoverable("use-a");
        let compared = json(&hosts.deployment.machines, "use-a", "heal demo --dry-run");
        let missing = Vec::from_iter(compared["regions"].as_array().unwrap().iter().map(|region| region["missing"].as_u64()));
        assert_eq!(missing, [Some(0); 2], "{compared}");
        hosts.deployment.stop_bucket(MIRROR);
    });
}

/// Waits until the backup in the primary's bucket reaches from this moment or before to a later one.
fn wait_listed(hosts: &OnHosts, at_us: u64) {
    wait_for("the backup to list the moment", 3 * SOON, || {
        let windows = json(&hosts.deployment.machines, "use-a", "backup");
        let mut own = windows.as_array()?.iter().filter(|window| window["region"] == PRIMARY);
        own.any(|window| (window["from_us"].as_u64()..=window["until_us"].as_u64()).contains(&Some(at_us))).then_some(())
    });
}

#[test]
fn bucket_moved_works_and_takes_the_backups_along() {
    let mut moment = Default::default();
    let mut hosts = rehearse_after("bucket-moved", |hosts| {
        soon(&hosts.deployment.machines, "use-a", "farshore backup | grep us-east");
        hosts.run("echo removed | farshore cp - demo:/removed");
        moment = now();
        hosts.run("farshore rm demo:/removed && farshore trash empty demo --yes");
        wait_listed(hosts, moment.1);
    });
    hosts.deployment.stop_bucket(PRIMARY);
    wait_listed(&hosts, moment.1);
    wait_listed(&hosts, now().1);
    assert_bucket_has_changed(&mut hosts);
    hosts.run(&format!("farshore restore demo --at {} --as restored", moment.0));
    assert_eq!(hosts.run("cd restored && farshore cat restored:/removed"), "removed\n");
}

#[test]
fn bucket_replaced_works() {
    assert_bucket_has_changed(&mut rehearse("bucket-replaced"));
}

#[test]
fn bucket_lost_works() {
    let hosts = rehearse("bucket-lost");
    assert_goes_on(&hosts, "copied");
    assert!(!hosts.run("farshore status").contains("write to the bucket of"));
    let status = hosts.run("farshore config --all --bucket us-east=eu-west >/dev/null; farshore status");
    assert!(status.contains("the clients of us-east write to the bucket of eu-west"), "{status}");
}

#[test]
fn block_failing_works() {
    rehearse("block-failing");
}

#[test]
fn heal_works() {
    rehearse("heal");
}

#[test]
fn lag_growing_works() {
    rehearse("lag-growing");
}

#[test]
fn replication_stuck_works() {
    rehearse("replication-stuck");
}

#[test]
fn mirror_lost_works() {
    assert_goes_on(&rehearse("mirror-lost"), "copied");
}

#[test]
fn majority_lost_works() {
    let hosts = rehearse("majority-lost");
    hosts.run("farshore status --check");
    assert_goes_on(&hosts, "kept");
}

#[test]
fn node_lost_works() {
    let hosts = rehearse("node-lost");
    hosts.deployment.machines.power_off("use-b");
    assert_goes_on(&hosts, "kept");
}

#[test]
fn region_lost_works() {
    let hosts = rehearse("region-lost");
    let manifest = hosts.run("cat loss.jsonl");
    assert!(manifest.lines().any(|line| line.contains("\"write\"") && line.contains("new\"")), "{manifest}");
    assert!(!manifest.contains("\"absent\""), "{manifest}");
    assert_goes_on(&hosts, "copied");
}

#[test]
fn come_back_works() {
    let hosts = rehearse_after("come-back", |hosts| {
        let said = hosts.run("farshore config demo --bucket us-east=eu-west; until farshore failback --all --to us-east --dry-run 2>&1; do sleep 1; done");
        assert!(said.contains("the clients of us-east write to the bucket of eu-west"), "{said}");
        hosts.run("farshore config demo --bucket us-east=us-east");
    });
    assert_eq!(hosts.run("cat lost/epoch-1/new"), "lost\n");
    assert_goes_on(&hosts, "copied");
}

#[test]
fn older_copy_works() {
    let hosts = rehearse("older-copy");
    assert_eq!(json(&hosts.deployment.machines, "use-a", "lag")["primary"], PRIMARY);
    hosts.deployment.stop_bucket(MIRROR);
    assert_eq!(hosts.run("farshore cat demo:/later"), "kept\n");
}

#[test]
fn planned_move_works() {
    assert_load_is_kept(&mut rehearse("planned-move"), |_| ());
}

#[test]
fn two_primaries_works() {
    let hosts = rehearse("two-primaries");
    // The page ends with the choice of the old primary's history.
    assert_eq!(
        hosts.run("ssh euw-a farshore lag --json | grep -c '\"primary\": *\"us-east'; farshore cat demo:/new --token demo.token"),
        "1\nlost\n"
    );
}

#[test]
fn certificate_expired_works() {
    let hosts = rehearse_after("certificate-expired", |hosts| {
        // A node does not take a certificate that has expired already.
        hosts.run(&format!(
            "for node in {NODES}; do ssh $node farshore certificate node $node --expires 15s --out /var/lib/farshore/tls; done"
        ));
        soon(&hosts.deployment.machines, "use-a", "farshore status | grep 'euw-a.*its certificate expired at'");
    });
    assert_goes_on(&hosts, "kept");
}

#[test]
fn client_lost_works() {
    let hosts = rehearse_after("client-lost", |hosts| {
        let (deployment, client) = (&hosts.deployment, client_in(MIRROR));
        let cache = deployment.machines.hosts.dir(client).join("cache");
        hosts.run("mkdir lost && farshore cp -r lost demo:/lost");
        deployment.mount(client, &format!("--writeback --cache-dir {}", cache.display()));
        deployment.stop_bucket(MIRROR);
        deployment.machines.run(client, "echo kept back >/mnt/demo/lost/file");
        soon(&deployment.machines, "use-a", "farshore staged list --journals | grep ' 10 B'");
        deployment.machines.power_off(client);
        deployment.start_bucket(MIRROR);
        soon(&deployment.machines, "use-a", "farshore staged list --journals | grep -e away -e ended");
        hosts.variables += &format!("CACHE={}\n", cache.display());
    });
    assert_eq!(hosts.run("farshore cat demo:/lost/file"), "kept back\n");
    assert_goes_on(&hosts, "kept");
}

#[test]
fn disk_full_works() {
    require_loop_disks();
    let hosts = rehearse_after("disk-full", |hosts| {
        let machines = &hosts.deployment.machines;
        process::succeed(
            Command::new("mkfs.ext4").args(["-q", "-m0"]).arg(machines.hosts.dir("use-b").join("disk")).arg("400M"),
            SOON,
        );
        let directory = "/var/lib/farshore/nodes/use-b";
        let onto_disk =
            format!("mv {directory} former; mkdir {directory}; mount -o loop disk {directory}; rmdir {directory}/lost+found");
        machines.run("use-b", &format!("farshore down; {onto_disk}; cp -a former/. {directory}; farshore up"));
        soon(machines, "use-a", "farshore status");
        machines.run("use-b", &format!("cat /dev/zero >{directory}/ballast || true"));
        soon(machines, "use-a", "date | farshore cp - demo:/$(date +%s%N); farshore status | grep 'use-b.*down'");
    });
    assert_goes_on(&hosts, "kept");
}

/// `settings` are further keys of the volume.
fn lose_a_set(settings: impl FnOnce(&Path) -> String) {
    let mut environment = WorldEnvironment::new(1);
    follow(&mut environment, "set-lost", |WorldEnvironment { world, .. }| {
        let volume = format!("[volume.demo]\n{}", settings(&world.scratch("witness")));
        world.edit_topology(|text| with_zones(text, 2).replace("[volume.demo]\n", &volume) + "\n" + &set(PRIMARY, "use-s", 1));
        world.operate(PRIMARY, "apply --no-doctor").done();
        pin(world, "/placed", 1);
        world.wait_recoverable();
        world.lose_node("use-s");
        pin(world, "/unmirrored", 0);
        let said = refused(world, "node replace use-s --with use-s --timeout 2s", 1);
        assert!(said.contains("zone 1 in us-east") && said.contains("set-lost.md"), "{said}");
        let status = world.cli(&["status"]).text();
        assert!(status.contains("0 of 1 node can vote") && status.contains("set-lost.md"), "{status}");
        let said = refused(world, "failover demo --to eu-west --at metadata --confirm-dead us-east --timeout 5s", 1);
        assert!(said.contains("set-lost.md") && !said.contains("switchover"), "{said}");
        let said = refused(world, "failback demo --to us-east --timeout 1s", 1);
        assert!(said.contains("zone 1 of us-east has no leader") && said.contains("set-lost.md"), "{said}");
    });
    let world = &environment.world;
    assert_eq!(listed(world, "/clusters/0/leader")[1], "use-s");
    assert_eq!(listed(world, "/placed")[1][0], "/placed");
    std::fs::write(environment.mounts[0].join("new"), "written afterwards").unwrap();
    assert_eq!([get(world, "old"), get(world, "new")], [&b"kept\n"[..], b"written afterwards"]);
    assert_eq!(world.operate(PRIMARY, "plan").done().text(), "the deployment is as declared\n");
}

#[test]
fn set_lost_works() {
    lose_a_set(|_| String::new());
}

#[test]
fn set_lost_works_under_a_witness() {
    lose_a_set(|witness| format!("fencing = \"witness\"\nwitness = {{ url = \"file://{}\" }}\n", witness.display()));
}
