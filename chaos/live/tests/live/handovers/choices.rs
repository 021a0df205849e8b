//! Where a failover or a recovery continues, and what the operator is told before something is given up (laws 20, 22, 42).

use super::*;
use crate::zones;
use farshore_live::{LineSpec, fuse, process, topology};
use std::fs;
use std::time::Duration;

const AT_DATA: &str = "failover demo --to eu-west --at data --confirm-dead us-east";

fn exists(world: &World, name: &str) -> bool {
    world.operate(MIRROR, &format!("ls demo:/{name}")).status.success()
}

/// Loses the primary's region. The mirror has the entries of both files in this directory, and the block of `whole` alone.
fn lose_the_region(world: &World, directory: &str) {
    world.worker(MIRROR);
    put(world, PRIMARY, &format!("{directory}whole"));
    world.wait_recoverable();
    world.stop_workers();
    put(world, PRIMARY, &format!("{directory}absent"));
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    world.kill_region(PRIMARY);
}

#[test]
fn law_20_a_failover_is_at_data_by_default_and_its_lost_files_are_not_given_up_unasked() {
    let world = World::start(SINGLE);
    lose_the_region(&world, "");
    assert_eq!(run(&world, MIRROR, "failover demo --to eu-west --confirm-dead us-east")["at"], "data");
    assert_eq!(["whole", "absent"].map(|name| exists(&world, name)), [true, false]);
    assert_eq!(run(&world, MIRROR, AT_DATA)["changed"], false);

    wait_notice(&world, MIRROR, "save the lost files with `farshore manifest export demo");
    let is_asked = || {
        let said = refused(&world, "manifest dismiss demo --force", 2);
        assert!(["/absent", "manifest export demo", "--yes"].iter().all(|words| said.contains(words)), "{said}");
    };
    is_asked();
    refused(&world, "manifest export demo --export early", 1);
    is_asked();
    world.start_bucket(PRIMARY);
    world.operate(MIRROR, "manifest export demo --export lost").done();
    assert_eq!(run(&world, MIRROR, "manifest dismiss demo --force")["changed"], true);
}

/// A mount writes all the time.
fn go_back(world: &World, directory: &str) {
    let [whole, absent, later] = ["whole", "absent", "later"].map(|name| format!("{directory}{name}"));
    lose_the_region(world, directory);
    assert_eq!(paths(&run(world, MIRROR, FAILOVER)["absent"]), BTreeSet::from([absent.as_str()]));
    let mount = world.mount(MountSpec { name: "after", region: Some(MIRROR), ..MountSpec::default() });
    write_durably(&mount.join(&later), b"later").unwrap();
    let is_offered = |plan: &String| plan.contains("with --force") && plan.contains("--at data --accept-divergence --force");
    wait_until("the way back", || world.operate(MIRROR, "failover demo --to eu-west --dry-run").done().text(), is_offered);
    assert!(refused(world, AT_DATA, 1).contains("add --force"));
    assert!(exists(world, &later));

    let busy = mount.join(format!("{directory}busy"));
    let done = std::thread::scope(|scope| {
        let command = scope.spawn(|| run(world, MIRROR, &format!("{AT_DATA} --force")));
        while !command.is_finished() {
            // A call that is under way at a failover may fail.
            drop(write_durably(&busy, b"busy"));
            std::thread::sleep(Duration::from_millis(20));
        }
        command.join().unwrap()
    });
    assert!(done["changed"] == true && done["at"] == "data" && paths(&done["absent"]).is_empty(), "{done}");
    assert_has(world, MIRROR, &whole);
    assert_eq!([&absent, &later].map(|name| exists(world, name)), [false, false]);
    let manifest = run(world, MIRROR, "manifest show demo");
    assert!([&absent, &later].iter().all(|name| paths(&manifest["lines"]).contains(name.as_str())), "{manifest}");

    wait_writable(&mount);
    assert_eq!(run(world, MIRROR, &format!("{AT_DATA} --force"))["changed"], false);
    assert!(exists(world, "probe"));
    world.start_region(PRIMARY);
    run(world, PRIMARY, "failback demo --to us-east --export lost");
    for (epoch, name, content) in [(1, &absent, absent.as_str()), (2, &later, "later")] {
        let saved = [epoch, 2].map(|epoch| fs::read_to_string(world.scratch("lost").join(format!("epoch-{epoch}/{name}"))).ok());
        assert!(saved.contains(&Some(content.to_owned())), "{name}: {saved:?}");
    }
    assert_has(world, PRIMARY, &whole);
}

#[test]
fn law_20_after_a_failover_at_metadata_the_primary_can_go_back_to_recoverable() {
    fuse::require_fuse();
    go_back(&World::start(SINGLE), "");
}

#[test]
fn law_42_after_a_failover_at_metadata_all_zones_can_go_back_to_recoverable() {
    fuse::require_fuse();
    go_back(&zones::start_from(2, || topology::made(SINGLE)), "z1/");
}

#[test]
fn law_20_an_order_to_go_back_fails_once_no_file_has_an_absent_block() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    lose_the_region(&world, "");
    assert_eq!(paths(&run(&world, MIRROR, FAILOVER)["absent"]), BTreeSet::from(["absent"]));
    let mount = world.mount(MountSpec { name: "after", region: Some(MIRROR), ..MountSpec::default() });
    write_durably(&mount.join("absent"), b"overwritten").unwrap();
    let preview = || run(&world, MIRROR, "failover demo --to eu-west --dry-run --force");
    let is_late = |why: &str| why.contains("`recoverable` has passed its failover");
    wait_until("the way back to end", preview, |preview| preview["data"]["why_not"].as_str().is_some_and(is_late));
    for flags in ["", "--force"] {
        assert!(is_late(&refused(&world, &format!("{AT_DATA} {flags}"), 1)));
    }
    assert_eq!(run(&world, MIRROR, FAILOVER)["changed"], false);
}

#[test]
fn law_22_a_primary_behind_a_long_link_is_not_taken_for_dead() {
    let world = World::start_apart(SINGLE, LineSpec::default());
    wait_follows(&world, MIRROR, PRIMARY);
    world.line().set(LineSpec { delay: Duration::from_millis(250), ..LineSpec::default() });
    let said = world.operate(MIRROR, FAILOVER);
    assert!(said.status.code() == Some(1) && said.stderr.contains("it is not dead"), "{said:?}");
}

#[test]
fn law_42_a_mirror_whose_zones_cannot_agree_is_not_called_promotable() {
    let world = zones::start_from(2, || topology::made(SINGLE) + &zones::set(MIRROR, "euw-s", 1));
    let (disk, older) = (world.dir().join("nodes/euw-s"), world.scratch("older").join("disk"));
    world.worker(MIRROR);
    world.wait_recoverable();
    world.kill_node("euw-s");
    process::succeed(Command::new("cp").arg("-a").arg(&disk).arg(&older), SOON);
    world.up();
    for name in ["z1/first", "z1/second"] {
        put(&world, PRIMARY, name);
        world.wait_recoverable();
    }
    world.kill_region(PRIMARY);
    world.kill_node("euw-s");
    fs::remove_dir_all(&disk).and_then(|()| fs::rename(&older, &disk)).unwrap();
    world.start_region(MIRROR);

    let preview = || run(&world, MIRROR, "failover demo --to eu-west --dry-run --force");
    let knows = |preview: &Value| preview["metadata"]["why_not"].to_string().contains("one of its zones has lost entries");
    let preview = wait_until("the dry run to know", preview, knows);
    let why = preview["metadata"]["why_not"].as_str().unwrap();
    assert!(preview["metadata"]["possible"] == false && preview["data"]["possible"] == false, "{preview}");
    assert!(refused(&world, &format!("{FAILOVER} --force"), 1).contains(why));
    let lag = world.operate(MIRROR, "lag demo").text();
    assert!(lag.contains(&format!("eu-west could not go on: {why}")), "{lag}");
}

#[test]
fn law_42_a_recovery_says_what_it_undoes_in_the_healthy_zones() {
    let world = zones::start_from(2, || {
        let node = |name| format!("{{ name = \"use-{name}\", listen = \"127.0.0.1:{}\" }}", topology::free_port());
        let nodes = ["x", "y", "z"].map(node).join(", ");
        format!("{}[region.us-east.sets.more]\nzones = [1]\nnodes = [{nodes}]\n", topology::without_mirror(SINGLE))
    });
    fuse::require_fuse();
    let mount = mount_near(&world, "near");
    write_durably(&mount.join("z1/before"), b"before").unwrap();
    ["use-y", "use-z"].into_iter().for_each(|name| world.lose_node(name));
    write_durably(&mount.join("undone"), &[7; 1000]).unwrap();

    let plan = world.operate(PRIMARY, "node recover use-x --dry-run").done().text();
    assert!(plan.contains("also in the healthy ones") && plan.contains("operations, which wrote 1000 B"), "{plan}");
    let done = run(&world, PRIMARY, "node recover use-x --confirm-dead use-y,use-z");
    let manifest = run(&world, PRIMARY, "manifest show demo");
    let of_zone_0 = manifest["lines"].as_array().unwrap().iter().filter(|line| line["zone"] == 0).count();
    let undone = &done["undone"][0];
    assert!(undone["operations"] == of_zone_0 && undone["at_least"] == false, "{done} {manifest}");
    assert!(paths(&manifest["lines"]).contains("undone") && done["undone"][1]["entries"].is_u64(), "{done} {manifest}");
}
