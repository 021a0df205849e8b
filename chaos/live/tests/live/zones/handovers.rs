//! All zones change hands together, and no effect survives whose cause was lost (laws 22, 42).

use super::{SMALL, pin, start, start_from, with_zones, zone_of};
use crate::handovers::{complete_manifest, mount_near, paths, run, wait_follows, wait_until, wait_writable};
use farshore_live::interface::Outputs;
use farshore_live::load::{Load, write_durably};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, from_env, fuse, topology, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The files that are written before the mirror is cut off, and again afterwards.
const FILES: usize = 12;

/// The file with this number. Neighbours lie in different zones.
fn name(round: u64, number: usize) -> String {
    format!("z{}/{round}-{number}", number % 3)
}

/// Writes a file that contains its name.
fn write(mount: &Mount, name: &str) {
    write_durably(&mount.join(name), name.as_bytes()).unwrap_or_else(|error| panic!("{name}: {error}"));
}

/// Lets two mounts take turns, and cuts the mirror off meanwhile. Returns the names in the order in which they were written.
fn write_through_a_cut(world: &World, mounts: [&Mount; 2], round: u64) -> Vec<String> {
    // The first value of `end` only stops the writer of a test that has failed.
    let (written, end) = (AtomicUsize::new(0), AtomicUsize::new(300 * FILES));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..).take_while(|number| *number < end.load(Ordering::Relaxed)) {
                write(mounts[number % 2], &name(round, number));
                written.store(number + 1, Ordering::Relaxed);
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        });
        wait_for("the first files", SOON, || (written.load(Ordering::Relaxed) >= FILES).then_some(()));
        world.operate(PRIMARY, "wait demo --region eu-west --data --timeout 60s").done();
        world.cut(&["use-a"], &["euw-a"]);
        end.store(written.load(Ordering::Relaxed) + FILES, Ordering::Relaxed);
    });
    (0..written.into_inner()).map(|number| name(round, number)).collect()
}

/// How many of the files are whole. Fails if there is more after them than one empty file.
fn unbroken_prefix(mount: &Mount, names: &[String]) -> usize {
    // The newest file is read first, so that a mirror which still catches up shows no gap.
    let mut sizes = Vec::from_iter(names.iter().rev().map(|name| mount.join(name).metadata().ok().map(|file| file.len())));
    sizes.reverse();
    let whole = sizes.iter().take_while(|size| **size > Some(0)).count();
    assert!(sizes.iter().skip(whole + 1).all(Option::is_none), "an effect is there without its cause: {sizes:?}");
    assert!((FILES..names.len()).contains(&whole), "{sizes:?}");
    names[..whole].iter().for_each(|name| assert_eq!(fs::read_to_string(mount.join(name)).unwrap(), *name));
    whole
}

fn assert_exported(world: &World, epoch: &Value, names: &[String]) {
    world.operate(MIRROR, "manifest export demo --manifest lost.jsonl --export lost").done();
    for name in names {
        assert_eq!(fs::read_to_string(world.scratch("lost").join(format!("epoch-{epoch}/{name}"))).ok().as_ref(), Some(name));
    }
}

/// Checks the keys that only the manifest of a volume with several zones has, after [`assert_exported`].
fn check_keys(world: &World) {
    let (mut outputs, added) = (Outputs::default(), |line: &Value| json!({ "zone": line.get("zone").unwrap() }));
    for command in ["manifest show", "manifest export"] {
        let line = added(&run(world, MIRROR, &format!("{command} demo"))["lines"][0]);
        outputs.record(command, &json!({ "lines": [line] }));
    }
    let file = fs::read_to_string(world.scratch("").join("lost.jsonl")).unwrap();
    let line: Value = serde_json::from_str(file.lines().find(|line| line.contains(r#""zone":2"#)).unwrap()).unwrap();
    outputs.record("the file of --manifest", &added(&line));
    outputs.check("json-zones-losses.txt");
}

fn fail_over_and_back(world: &World, mounts: [&Mount; 2], round: u64) {
    let mut names = write_through_a_cut(world, mounts, round);
    let reader = world.mount(MountSpec { name: "reader", region: Some(MIRROR), flags: &["--read-only"], within: None });
    let shown = unbroken_prefix(&reader, &names);
    reader.unmount();
    let junctions = [format!("z1/new-{round}"), format!("z1/new-{round}/inner")];
    junctions.iter().zip([2, 0]).for_each(|(path, zone)| pin(world, &format!("/{path}"), zone));
    names.push(format!("{}/file", junctions[1]));
    write(mounts[0], names.last().unwrap());

    world.kill_node("use-a");
    let at = ["metadata", "data"][round as usize % 2];
    let done = run(world, MIRROR, &format!("failover demo --to eu-west --at {at} --confirm-dead us-east"));
    assert_eq!(done["manifest"]["complete"], false, "{done}");
    mounts.into_iter().for_each(wait_writable);
    let survivor = mount_near(world, "survivor");
    let kept = unbroken_prefix(&survivor, &names);
    assert!(at == "data" || kept >= shown, "the mirror has shown {shown} files, and kept {kept}");
    survivor.unmount();

    world.mend_cuts();
    world.up();
    run(world, MIRROR, "fence demo --region us-east");
    let manifest = complete_manifest(world);
    assert_eq!(
        paths(&manifest["lines"]),
        names[kept..].iter().chain(&junctions).map(String::as_str).chain(["pin"]).collect(),
        "{manifest}"
    );
    assert_exported(world, &manifest["lines"][0]["epoch"], &names[kept..]);
    run(world, PRIMARY, "failback demo --to us-east --timeout 60s");
    mounts.into_iter().for_each(|mount| assert_eq!(unbroken_prefix(mount, &names), kept));
    run(world, PRIMARY, "manifest dismiss demo --yes");
    assert_eq!(complete_manifest(world)["operations"], 0);
}

#[test]
fn law_42_files_that_two_mounts_write_in_turn_survive_as_a_prefix_and_the_manifest_names_the_rest() {
    fuse::require_fuse();
    let world = World::start_with_faults_and(SMALL, "zones = 3\n");
    let mounts = ["one", "other"].map(|name| mount_near(&world, name));
    (0..3).for_each(|zone| pin(&world, &format!("/z{zone}"), zone));
    (0..from_env("FARSHORE_ZONE_FAILOVERS", 1)).for_each(|round| fail_over_and_back(&world, mounts.each_ref(), round));

    let loads =
        [("z1", &mounts[0]), ("z2", &mounts[1])].map(|(directory, mount)| (directory, Load::durable(&mount.join(directory))));
    for to in [MIRROR, PRIMARY] {
        loads.iter().for_each(|(_, load)| load.wait_for_more(2, SOON));
        assert_eq!(run(&world, PRIMARY, &format!("switchover demo --to {to} --timeout 60s"))["changed"], true);
    }
    let fresh = mount_near(&world, "fresh");
    loads.into_iter().for_each(|(directory, load)| load.finish().assert_in(&fresh.join(directory)));
    assert_eq!(complete_manifest(&world)["operations"], 0);
}

#[test]
fn law_22_a_block_that_one_zone_lacks_takes_all_zones_back_even_one_that_was_added_since() {
    fuse::require_fuse();
    let world = start(2);
    let near = mount_near(&world, "near");
    write(&near, "z1/kept");
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");
    write(&near, "z1/cause");
    write_durably(&near.join("effect"), b"").unwrap();
    wait_follows(&world, MIRROR, PRIMARY);
    let dry_run = || world.operate(PRIMARY, "switchover demo --to eu-west --dry-run --json").json();
    wait_until("zone 1 to hold a switchover up", dry_run, |plan| plan["waits_for"].to_string().contains("zone 1"));
    world.edit_topology(|text| with_zones(text, 3));
    world.operate(PRIMARY, "apply").done();
    pin(&world, "/z2", 2);
    write(&near, "z2/late");
    world.operate(PRIMARY, "quota set demo:/z2 --inodes 100").done();
    run(&world, PRIMARY, "zone pin demo:/z1 --spread");
    near.unmount();
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    world.kill_region(PRIMARY);

    let preview = run(&world, MIRROR, "failover demo --to eu-west --dry-run");
    assert!(
        paths(&preview["metadata"]["absent"]).contains("z1/cause") && paths(&preview["data"]["absent"]).is_empty(),
        "{preview}"
    );
    run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east");
    world.start_region(PRIMARY);
    let manifest = complete_manifest(&world);
    assert_eq!(
        paths(&manifest["lines"]),
        BTreeSet::from(["z1/cause", "effect", "z2", "z2/late", "z1", "spread", "pin"]),
        "{manifest}"
    );
    for (path, zone) in [("/z1", 1), ("/z2", 0), ("/z2/late", 2)] {
        assert_eq!(
            manifest["lines"].as_array().unwrap().iter().find(|line| line["path"] == path && line["to"] != "pin").unwrap()["zone"],
            zone,
            "{manifest}"
        );
    }
    assert_eq!(preview["data"]["operations_lost"], manifest["operations"], "{preview} {manifest}");
    for report in [&preview, &manifest].map(ToString::to_string) {
        assert!(report.contains("directory /z2") && !report.contains("/@"), "{report}");
    }
    assert_exported(&world, &1.into(), &["z1/cause".into(), "z2/late".into()]);
    check_keys(&world);

    run(&world, PRIMARY, "replication resume demo");
    run(&world, PRIMARY, "failback demo --to us-east --timeout 60s");
    world.operate(PRIMARY, "apply").done();
    pin(&world, "/z2", 2);
    let fresh = mount_near(&world, "fresh");
    write(&fresh, "z2/again");
    assert_eq!(zone_of(fresh.join("z2/again")), 2);
    assert!(fresh.join("z1/kept").exists() && !fresh.join("effect").exists() && !fresh.join("z2/late").exists());
    assert_eq!(complete_manifest(&world)["lines"], manifest["lines"]);
}

#[test]
fn law_22_the_manifest_and_its_export_follow_lost_renames_of_placed_directories() {
    fuse::require_fuse();
    let world = start(2);
    let near = mount_near(&world, "near");
    let rename = |from: &str, to: &str| fs::rename(near.join(from), near.join(to)).unwrap();
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");
    // The file with the first lost write may keep its name.
    write(&near, "first");
    write_durably(&near.join("z1/f"), b"moved/old/f").unwrap();
    fs::create_dir(near.join("parent")).unwrap();
    rename("z1", "parent/old");
    pin(&world, "/z1", 1);
    write(&near, "z1/f");
    rename("parent", "moved");
    write(&near, "moved/old/g");
    near.unmount();
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    world.kill_region(PRIMARY);
    run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east");
    world.start_region(PRIMARY);
    let manifest = complete_manifest(&world);
    let written = manifest["lines"].as_array().unwrap().iter().filter(|line| line["operation"] == "write");
    assert_eq!(
        Vec::from_iter(written.map(|line| line["path"].clone())),
        ["/first", "/z1/f", "/z1/f", "/moved/old/g"],
        "{manifest}"
    );
    let survivor = mount_near(&world, "survivor");
    fs::rename(survivor.join("z1"), survivor.join("later")).unwrap();
    assert_eq!(complete_manifest(&world)["lines"], manifest["lines"]);
    fs::remove_dir(survivor.join("later")).unwrap();
    assert_exported(&world, &1.into(), &["moved/old/f", "moved/old/g", "z1/f"].map(String::from));
}

#[test]
fn law_22_absent_blocks_of_a_further_zone_are_listed_and_written_off_by_the_volumes_paths() {
    fuse::require_fuse();
    let world = start(2);
    run(&world, PRIMARY, "replication pause demo");
    write(&mount_near(&world, "near"), "z1/absent");
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    world.kill_region(PRIMARY);
    assert_eq!(world.operate(MIRROR, "locate demo --only-in us-east").text(), "/z1/absent\n");
    let done = run(&world, MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east");
    assert_eq!(paths(&done["absent"]), BTreeSet::from(["z1/absent"]), "{done}");

    world.worker(MIRROR);
    run(&world, MIRROR, "replication resume demo --target eu-west");
    let failing = || run(&world, MIRROR, "replication status demo --failing --target eu-west");
    wait_until("the copy to fail", failing, |all| paths(&all[MIRROR]["blocks"]).contains("z1/absent"));
    assert_eq!(run(&world, MIRROR, "replication write-off demo:/z1/absent --target eu-west --reason lost")[0]["blocks"], 1);
    wait_until("the lag to count it", || world.lag_of(MIRROR), |line| line["written_off_blocks"] == 1);
}

#[test]
fn a_recovery_includes_the_group_of_a_zone_that_a_failover_has_taken_away() {
    fuse::require_fuse();
    let world = start_from(1, || topology::made(WorldOptions { nodes: 3, ..SMALL }));
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");
    let near = mount_near(&world, "near");
    write(&near, "cause");
    run(&world, PRIMARY, "zone add demo");
    pin(&world, "/z1", 1);
    write(&near, "z1/lost");
    near.unmount();
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    world.kill_region(PRIMARY);
    run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east");

    ["euw-b", "euw-c"].into_iter().for_each(|name| world.lose_node(name));
    run(&world, MIRROR, "node recover euw-a --confirm-dead euw-b,euw-c,us-east");
    let manifest = world.operate(MIRROR, "manifest show demo --json").json();
    assert!(paths(&manifest["lines"]).contains("z1/lost"), "{manifest}");
    run(&world, MIRROR, "zone add demo --to 2");
    pin(&world, "/z1", 1);
}
